//! Nodes on which sudo asks for a password, with a real systemd:
//! `cargo test --test lab sudo:: -- --nocapture`.

use std::fs;

use crate::support::Lab;

const PASSWORD: &str = "correct horse";

/// A playbook that needs root in different ways: to fetch a file, to run a command with input, and to run a
/// command in a systemd unit.
const ROOT: &str = r#"use std/etcd

playbook "Root by a sudo that asks"

param token: secret = env("TOKEN")

stage backup { etcd snapshot into="./snapshots" }
stage nodes {
  each node in nodes {
    run command "cat > /root/token" stdin=token unless="test -s /root/token"
    run command "systemctl is-active kubelet && id -u > /root/who" unless="test -s /root/who" { long }
  }
}
"#;

#[test]
fn kup_works_as_root_on_nodes_with_a_sudo_password() {
    let lab = Lab::up("cp1", "w1");
    for node in ["cp1", "w1"] {
        lab.on(
            node,
            &format!(
                "useradd --create-home --shell /bin/sh ops && echo 'ops:{PASSWORD}' | chpasswd && \
                 echo 'ops ALL=(ALL) ALL' > /etc/sudoers.d/ops && chmod 0440 /etc/sudoers.d/ops && \
                 install -d -m 0700 -o ops /home/ops/.ssh && \
                 install -m 0600 -o ops /root/.ssh/authorized_keys /home/ops/.ssh/authorized_keys"
            ),
        );
    }
    let at = |name: &str| lab.folder.path().join(name);
    let config = fs::read_to_string(lab.ssh_config()).expect("the configuration for ssh");
    fs::write(at("ssh_config"), config.replace("User root", "User ops")).expect("another one");
    fs::write(at("root.kup"), ROOT).expect("a playbook");
    let kup = |words: &str| {
        let mut kup = lab.op(&Lab::binary());
        kup.args(words.split(' ')).arg(at("root.kup")).arg("--ssh-config").arg(at("ssh_config"));
        kup.arg("--state-dir").arg(at("state")).env("TOKEN", "a token").env("SUDO", PASSWORD);
        kup.output().expect("kup starts")
    };
    let plan = kup("plan");
    let said = String::from_utf8_lossy(&plan.stderr).into_owned();
    assert!(plan.status.code() == Some(8) && said.contains("sudo requires a password on cp1, w1"), "{said}");
    let run = kup("run --yes --sudo-password env(SUDO)");
    assert!(run.status.success(), "{}", String::from_utf8_lossy(&run.stderr));
    for node in ["cp1", "w1"] {
        assert_eq!(lab.on(node, "cat /root/who /root/token"), "0\na token", "{node}");
        // Neither the systemd journal nor the files of kup contain the password.
        let found = "journalctl --no-pager | grep -c 'correct hors[e]'; grep -rc 'correct hors[e]' /run/kup /var/lib/kup | grep -v ':0'; true";
        assert_eq!(lab.on(node, found), "0\n", "{node}");
    }
}
