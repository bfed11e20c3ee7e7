//! A plan warns if it reboots the machine that kup is running on. These tests only plan, because their host is this machine.

use std::fs;

use crate::support::sshd::{Hosts, OPTIONS, OUT_OF_SERVICE};
use crate::support::{Kup, tool};

const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
const MACHINE_ID: &str = "/etc/machine-id";
const WARNING: &str = "kup is running on this node, and will reboot it";

fn plan(kup: &Kup, step: &str) -> String {
    let lane = format!("each node in nodes {{\ntake out\n{step}\nbring back\n}}");
    fs::write(kup.path("p.kup"), format!("playbook \"Reboot\"\nstage s {{\n{lane}\n}}\n{OUT_OF_SERVICE}"))
        .unwrap();
    kup.run(&format!("plan p.kup --json {OPTIONS}")).prints("\"verdict\"").stdout
}

#[test]
fn a_reboot_of_this_machine_comes_with_the_command_to_continue() {
    let kup = Kup::new();
    let Some(_hosts) = Hosts::start(&kup, &["a"]) else { return };
    for step in ["reboot always=true", "run command \"systemctl reboot\""] {
        let plan = plan(&kup, step);
        assert!(plan.contains(WARNING) && plan.contains("`kup resume --ssh-config ssh/config`"), "{plan}");
    }
    assert!(!plan(&kup, "run command \"true\"").contains("kup is running"));
}

#[test]
fn a_clone_or_a_container_is_another_machine() {
    for file in [BOOT_ID, MACHINE_ID] {
        if !tool::can_mount() || fs::read(file).unwrap_or_default().is_empty() {
            continue;
        }

        let kup = Kup::new().with("id", "0123\n");
        let bind = format!("mount --bind {} {file}", kup.path("id").display());
        let kup = kup.with(
            "login",
            format!("exec unshare --mount sh -c '{bind} && exec sh -c \"$SSH_ORIGINAL_COMMAND\"'\n"),
        );
        let login = format!("sh {}", kup.path("login").display());
        let Some(_hosts) = Hosts::start_with(&kup, &["a"], Some(&login)) else { return };
        assert!(!plan(&kup, "reboot always=true").contains(WARNING), "{file}");
    }
}
