//! A command that continues a run uses the options of the run, and tests its access before the first change.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use super::kubeconfig::{NOWHERE, api};
use crate::cli::{run_dir, run_id, with_playbook};
use crate::simulator::simulation::journal;
use crate::support::Kup;
use crate::support::sshd::{CLOSED_PORT, Hosts, OPTIONS};
use crate::support::web::Web;

/// Changes each host, asks, and changes each host again.
const TWICE: &str = r#"playbook "Twice"
stage one {
  each node in nodes {
    run command "touch HERE/one-${node}" {
      retry 5 backoff 1s..1s
      undo { run command "rm HERE/one-${node}" }
    }
  }
}
stage two {
  approve "is it well?"
  each node in nodes {
    run command "touch HERE/two-${node}" { undo { run command "rm HERE/two-${node}" } }
  }
}
"#;

/// Fails until the file `ready` exists, and writes down its context.
const LOCAL: &str = "playbook \"x\"\nstage s { run command \"sh tool && test -f ready\" on=local }\n";

/// Returns a run on two hosts that waits for its approval.
fn paused() -> Option<(Kup, Hosts)> {
    let kup = with_playbook(Kup::new(), "app.kup", TWICE);
    let hosts = Hosts::start(&kup, &["a", "b"])?;
    kup.run(&format!("run app.kup --yes --key dev-1 {OPTIONS}")).exits(3);
    Some((kup, hosts))
}

/// Gives hosts another setting of ssh. The first value of a setting counts.
fn configure(kup: &Kup, hosts: &str, setting: &str) {
    let config = fs::read_to_string(kup.path("ssh/config")).unwrap();
    fs::write(kup.path("ssh/config"), format!("Host {hosts}\n {setting}\n{config}")).unwrap();
}

#[test]
fn each_command_uses_the_ssh_configuration_of_the_run() {
    let Some((kup, _hosts)) = paused() else { return };
    for command in ["resume --yes", "takeover --yes", "run app.kup --yes --key dev-1 --hosts hosts.toml"] {
        kup.run(command).exits(3).says("using the run's options: --ssh-config ssh/config\n");
    }
    kup.run("approve dev-1").exits(0);
    assert!(kup.path("two-b").exists());
    kup.run("rollback --yes").exits(0);
    assert!(!kup.path("one-a").exists());
}

#[test]
fn an_option_replaces_the_stored_one_once_it_has_worked() {
    let Some((kup, _hosts)) = paused() else { return };
    fs::rename(kup.path("ssh/config"), kup.path("ssh/moved")).unwrap();
    kup.run("rollback --yes").exits(8).says("cannot reach a: ").says("`--ssh-config FILE`");
    kup.run("resume --yes --ssh-config ssh/moved").exits(3);
    kup.run("resume --yes --ssh-config ssh/none").exits(8);
    kup.run("rollback --yes").exits(0);
}

#[test]
fn a_refused_host_key_or_login_on_one_node_stops_each_command_before_its_first_change() {
    for (setting, reason) in [
        ("UserKnownHostsFile /dev/null", "set `UserKnownHostsFile` to a real file"),
        ("UserKnownHostsFile ssh/empty", "hint: connect once"),
        ("User nobody-at-all", "Permission denied"),
    ] {
        let Some((kup, _hosts)) = paused() else { return };
        configure(&kup, "a", setting);
        let before = journal(&run_dir(&kup));
        kup.run("rollback --yes").exits(8).says("cannot reach a: ").says(reason);
        kup.run("approve dev-1")
            .exits(8)
            .says(reason)
            .says(&format!("kup resume {} --without a", run_id(&kup)));
        assert_eq!(journal(&run_dir(&kup)), before);
        kup.run("resume --yes --without a").exits(3);
    }
}

#[test]
fn a_rollback_starts_without_a_silent_node_only_if_a_person_names_it() {
    let Some((kup, _hosts)) = paused() else { return };
    configure(&kup, "a", &format!("Port {CLOSED_PORT}"));
    let command = format!("`kup rollback {} --unreachable a --ssh-config ssh/config`", run_id(&kup));
    kup.run("rollback --yes").exits(8).says("Connection refused").says(&command);
    assert!(kup.path("one-b").exists());
    kup.run("rollback --yes --unreachable c").exits(2).says("the run has no node `c`");
    // A run that goes forward can wait for a node.
    kup.run("resume --yes").exits(3);
    configure(&kup, "b", &format!("Port {CLOSED_PORT}"));
    kup.run("resume --yes").exits(8).says("cannot reach b: ");
}

#[test]
fn a_refused_host_key_is_not_retried_and_its_node_is_not_half_undone() {
    let kup = with_playbook(Kup::new(), "app.kup", TWICE);
    let Some(_hosts) = Hosts::start(&kup, &["a", "b"]) else { return };
    let roles = |name: &str| format!("[[host]]\nname = \"{name}\"\nroles = [\"control-plane\"]\n");
    let kup = kup.with("hosts.toml", roles("a") + &roles("b"));
    kup.run(&format!("run app.kup --yes {OPTIONS}")).exits(3);
    configure(&kup, "b", "UserKnownHostsFile /dev/null");
    let lines = "\nunreachable, so not rolled back: b\nnot rolled back yet: 1 node\n";
    let ran = kup.run("rollback --yes --unreachable b").exits(6).says(lines);
    assert!(!ran.stderr.contains("partly undone"), "{}", ran.stderr);
    assert_eq!(journal(&run_dir(&kup)).matches("undo_started").count(), 1);
    assert!(kup.path("one-a").exists(), "the other control plane node stays as it is");
    kup.run("status").exits(0).prints(lines);
}

#[test]
fn a_packed_run_names_the_option_that_it_had() {
    let Some((kup, _hosts)) = paused() else { return };
    let packed = kup.path("run.kuprun").display().to_string();
    kup.run(&format!("runs pack dev-1 {packed}")).exits(0);
    // The hosts have no address without the configuration.
    let other =
        Kup::new().with("nowhere/ssh", "#!/bin/sh\necho 'Could not resolve hostname' >&2\nexit 255\n");
    other.run(&format!("runs unpack {packed}")).exits(0);
    let without_ssh = without_addresses(other);
    without_ssh
        .run("rollback --yes")
        .exits(8)
        .says("hint: the run was started with `--ssh-config`; add the equivalent");
    assert!(kup.path("one-b").exists());
    let other = without_ssh.env("PATH", std::env::var_os("PATH").unwrap());
    other.run(&format!("rollback --yes --ssh-config {}", kup.path("ssh/config").display())).exits(0);
}

/// Replaces ssh by the program in the folder `nowhere`, so that the test asks no name server.
fn without_addresses(kup: Kup) -> Kup {
    fs::set_permissions(kup.path("nowhere/ssh"), fs::Permissions::from_mode(0o755)).unwrap();
    let path = format!("{}:{}", kup.path("nowhere").display(), std::env::var("PATH").unwrap());
    kup.env("PATH", path)
}

/// Returns a kubeconfig with the contexts `blue` and `red`.
fn two_contexts(current: &str, blue: &Web, red: &Web) -> String {
    format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: {current}\n\
         clusters: [{{name: blue, cluster: {{server: 'http://{}'}}}}, {{name: red, cluster: {{server: 'http://{}'}}}}]\n\
         contexts: [{{name: blue, context: {{cluster: blue}}}}, {{name: red, context: {{cluster: red}}}}]\n",
        blue.host(),
        red.host()
    )
}

fn with_local_step() -> Kup {
    Kup::new().with("x.kup", LOCAL).with("tool", "echo $HELM_KUBECONTEXT ${KUBECONFIG##*/} > said\n")
}

fn said(kup: &Kup) -> String {
    fs::read_to_string(kup.path("said")).unwrap()
}

#[test]
fn a_run_keeps_its_kubeconfig_and_its_context() {
    let blue = api("one");
    let red = api("two");
    let kup = with_local_step().with("config", two_contexts("blue", &blue, &red));
    kup.run("run x.kup --yes --kubeconfig config").exits(3);
    let kup = kup.with("config", two_contexts("red", &blue, &red)).with("ready", "");
    let kup = kup.with("other", two_contexts("blue", &blue, &red)).env("KUBECONFIG", "other");
    kup.run("resume --yes").exits(0);
    assert_eq!(said(&kup), "blue config\n");
    assert!(red.came().is_empty(), "{:?}", red.came());
}

#[test]
fn the_environment_replaces_its_kubeconfig_only_by_one_for_the_same_cluster() {
    let blue = api("one");
    let red = api("two");
    let config = |api: &Web| NOWHERE.replace("127.0.0.1:1", &api.host());
    let kup = with_local_step().with("first", config(&blue)).with("second", config(&blue));
    let kup = kup.with("red", config(&red)).env("KUBECONFIG", "first");
    let run = crate::simulator::drill::id(&kup.run("run x.kup --yes").exits(3));
    let kup = kup.env("KUBECONFIG", "red");
    kup.run("rollback --yes").exits(2).says("$KUBECONFIG now selects a different cluster").says(&run);
    kup.run(&format!("resume {run} --yes")).exits(3);
    assert_eq!(said(&kup), "lab first\n");
    let kup = kup.env("KUBECONFIG", "second");
    kup.run("resume --yes").exits(3);
    assert_eq!(said(&kup), "lab second\n");
}

#[test]
fn a_path_that_another_machine_has_stored_is_only_named() {
    let api = api("one");
    let kup = with_local_step().with("config", NOWHERE.replace("127.0.0.1:1", &api.host()));
    kup.run("run x.kup --yes --kubeconfig config").exits(3);
    let file = run_dir(&kup).join("options.json");
    let mut stored: serde_json::Value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    stored["machine"] = "another machine".into();
    fs::write(&file, stored.to_string()).unwrap();
    let requests = api.came().len();
    let hint = format!(
        "hint: the run was started with `--kubeconfig {}`; add the equivalent",
        kup.path("config").display()
    );
    kup.run("resume --yes").exits(8).says(&hint);
    assert_eq!(api.came().len(), requests);
    kup.run("resume --yes --kubeconfig config").exits(3);
    kup.with("ready", "").run("resume --yes").exits(0);
}

#[test]
fn a_csh_login_is_refused_before_the_first_change() {
    for (shell, exit) in [("/bin/tcsh", 8), ("/usr/bin/bsd-csh", 8), ("/usr/bin/zsh", 3)] {
        let kup = with_playbook(Kup::new(), "app.kup", TWICE);
        let login = format!("SHELL={shell} sh -c \"$SSH_ORIGINAL_COMMAND\"");
        let Some(_hosts) = Hosts::start_with(&kup, &["a", "b"], Some(&login)) else { return };

        let ran = kup.run(&format!("run app.kup --yes {OPTIONS}")).exits(exit);

        assert_eq!(ran.stderr.contains("chsh -s /bin/bash"), exit == 8, "{}", ran.stderr);
        assert_eq!(kup.path("one-a").exists(), exit == 3);
    }
}
