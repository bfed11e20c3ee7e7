//! `--ssh USER@InternalIP` leads to nodes whose names do not resolve, and a failure of ssh names the one thing to do.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use crate::cli::new_templates::with_cluster;
use crate::support::sshd::Hosts;
use crate::support::web::{LockLease, Web};
use crate::support::{Kup, Ran};

/// The resolver refuses a name with an empty part, and asks no server.
const NODE: &str = "n1..lab";

const SSH: &str = "--ssh root@InternalIP --ssh-config ssh/config";

const PLAYBOOK: &str = r#"playbook "Mark"
stage mark {
  each node in nodes {
    run command "touch HERE/mark" { undo { run command "rm HERE/mark" } }
    read command "test -f HERE/ready"
  }
}
"#;

/// Starts the API server of a cluster with one node at 127.0.0.1.
fn api(labels: &'static str) -> Web {
    let lease = LockLease::default();
    Web::answering(move |came| {
        let status = r#"{"addresses":[{"type":"InternalIP","address":"127.0.0.1"}],"conditions":[{"type":"Ready","status":"True"}]}"#;
        let node = format!(r#"{{"metadata":{{"name":"{NODE}","labels":{{{labels}}}}},"status":{status}}}"#);
        if let Some(answer) = lease.answer(came) {
            return answer;
        }
        let (method, path) = came.what.split_once(' ').unwrap();
        match (method, path.split('?').next().unwrap().trim_start_matches("/api/v1/")) {
            (_, "/version") => (200, r#"{"major":"1","minor":"33","gitVersion":"v1.33.4","gitCommit":"","gitTreeState":"","buildDate":"","goVersion":"","compiler":"","platform":""}"#.to_string()),
            (_, "nodes") => (200, format!(r#"{{"kind":"NodeList","apiVersion":"v1","metadata":{{}},"items":[{node}]}}"#)),
            (_, path) if path.strip_prefix("nodes/") == Some(NODE) => (200, node),
            (_, "namespaces/kube-system/pods") => (200, r#"{"kind":"PodList","apiVersion":"v1","metadata":{},"items":[]}"#.to_string()),
            (_, "namespaces/kube-system") => (200, r#"{"metadata":{"name":"kube-system","uid":"one"}}"#.to_string()),
            ("POST" | "PUT" | "PATCH", _) => (200, came.body.clone()),
            _ => (404, r#"{"kind":"Status","apiVersion":"v1","metadata":{},"status":"Failure","message":"none","reason":"NotFound","code":404}"#.to_string()),
        }
    })
}

/// Starts the sshd of the node. The configuration of ssh has only its port and the keys, and neither its name nor a user.
fn with_node(api: &Web) -> Option<(Kup, Hosts)> {
    let kup = with_cluster(api);
    let hosts = Hosts::start(&kup, &["a"])?;
    let config = fs::read_to_string(kup.path("ssh/config")).unwrap();
    let config = config.replace("Host a\n", "Host 127.0.0.1\n").replace(" User root\n", "");
    let playbook = PLAYBOOK.replace("HERE", &kup.path("").display().to_string());
    Some((kup.with("ssh/config", config).with("mark.kup", playbook), hosts))
}

/// Returns the only hint of a refusal.
fn hint(ran: Ran) -> String {
    let ran = ran.exits(8).says(&format!("cannot reach {NODE}: "));
    let hints: Vec<&str> = ran.stderr.lines().filter_map(|line| line.trim().strip_prefix("hint: ")).collect();
    assert_eq!(hints.len(), 1, "{}", ran.stderr);
    hints[0].to_string()
}

/// Enters the command of a hint, and answers its question with yes.
fn follow(kup: &Kup, hint: &str) {
    let yes = kup.path("yes");
    fs::write(&yes, "#!/bin/sh\necho yes\n").unwrap();
    fs::set_permissions(&yes, fs::Permissions::from_mode(0o755)).unwrap();

    let mut shell = Command::new("sh");
    shell.args(["-c", hint.split('`').nth(1).unwrap()]).current_dir(kup.path(""));
    let done = shell.env("SSH_ASKPASS", yes).env("SSH_ASKPASS_REQUIRE", "force").output().unwrap();
    assert!(done.status.success(), "{hint}: {done:?}");
}

#[test]
fn a_run_keeps_the_destination_to_its_end() {
    let api = api("");
    let Some((kup, _hosts)) = with_node(&api) else { return };
    kup.run(&format!("plan mark.kup {SSH}")).exits(0).says(&format!("kup run mark.kup {SSH} "));

    kup.run(&format!("run mark.kup {SSH} --yes")).exits(3);
    assert!(kup.path("mark").exists());
    kup.run("rollback --yes").exits(0);
    assert!(!kup.path("mark").exists());

    kup.run(&format!("run mark.kup {SSH} --yes")).exits(3);
    kup.with("ready", "").run("resume --yes").exits(0);
}

#[test]
fn a_name_that_does_not_resolve_leads_to_the_option() {
    let api = api(r#""node-role.kubernetes.io/control-plane":"""#);
    let Some((kup, _hosts)) = with_node(&api) else { return };

    for command in ["upgrade", "upgrade v1.34.2 --dry-run"] {
        let hint = hint(kup.run(&format!("{command} --ssh-config ssh/config")));
        assert!(hint.contains("add `--ssh USER@InternalIP`"), "{hint}");
    }
    kup.run("upgrade v1.34.2 --dry-run --ssh root").exits(8).says("use `--ssh USER@InternalIP`");
}

#[test]
fn the_hint_for_an_unknown_or_changed_host_key_works_as_it_is_printed() {
    let api = api("");
    let Some((kup, _hosts)) = with_node(&api) else { return };
    let plan = format!("plan mark.kup {SSH}");
    let known = fs::read_to_string(kup.path("ssh/known")).unwrap();
    let other_key = fs::read_to_string(kup.path("ssh/user.pub")).unwrap();
    let changed = format!("{} {other_key}", known.split(' ').next().unwrap());

    for (known, advice) in
        [("", "verify the host key fingerprint"), (changed.as_str(), "only if the host was reinstalled")]
    {
        fs::write(kup.path("ssh/known"), known).unwrap();
        let hint = hint(kup.run(&plan));
        assert!(hint.contains(advice), "{hint}");

        follow(&kup, &hint);
        kup.run(&plan).exits(0);
    }
}

#[test]
fn a_missing_key_is_named() {
    let api = api("");
    let Some((kup, _hosts)) = with_node(&api) else { return };
    fs::remove_file(kup.path("ssh/user")).unwrap();

    let hint = hint(kup.run(&format!("plan mark.kup {SSH}")));

    assert!(hint.contains("`ssh-add FILE`") && hint.contains("root@127.0.0.1 true`"), "{hint}");
}

#[test]
fn hosts_that_take_only_a_password_get_one_command_for_the_key() {
    let kup = Kup::new()
        .with("hosts.toml", "[[host]]\nname = \"a\"\n[[host]]\nname = \"b\"\n")
        .with("mark.kup", PLAYBOOK)
        .with("bin/ssh", "#!/bin/sh\necho 'ann@a: Permission denied (publickey,password).' >&2\nexit 255\n");
    fs::set_permissions(kup.path("bin/ssh"), fs::Permissions::from_mode(0o755)).unwrap();
    let path = format!("{}:/usr/bin:/bin", kup.path("bin").display());

    let ran = kup.env("PATH", path).run("plan mark.kup --hosts hosts.toml --no-cluster");

    ran.exits(8).says("install your key: `for host in a b; do ssh-copy-id $host; done`");
}

#[test]
fn proposals_keep_the_command_and_the_destination() {
    let kup = Kup::new();
    let typed = "upgrade v1.34 --failures 1 --sim 1+2@v1.33.4 --ssh ops@InternalIP";
    kup.run(&format!("{typed} --dry-run")).exits(0).says(&format!("next: kup {typed} "));

    let request = kup.run(&format!("{typed} --markdown")).exits(0).stdout;
    assert!(request.contains("    kup upgrade v1.34.13 --failures 1 "), "{request}");
    let downgrade = request.lines().find(|line| line.contains("kup run std/rollback-worker")).unwrap();
    assert!(downgrade.contains(" --ssh ops@InternalIP"), "{downgrade}");

    kup.run(&format!("{typed} --without w2 --yes")).exits(0);
    let status = kup.run("status --json").json().remove(0);
    let next = status["next"][0].as_str().unwrap();
    assert!(next.starts_with("kup upgrade v1.34.13 --failures 1 --only w2 "), "{next}");
    assert!(next.ends_with(" --ssh ops@InternalIP"), "{next}");
}

#[test]
fn a_values_file_leads_to_the_nodes() {
    let api = api("");
    let Some((kup, _hosts)) = with_node(&api) else { return };
    let kup = kup.with("ready", "").with("ssh/v.toml", "ssh = 'root@InternalIP'\nssh_config = 'config'\n");
    kup.run("run mark.kup --yes --values ssh/v.toml").exits(0);
    assert!(kup.path("mark").exists());

    let kup = kup
        .with("ssh/hosts.toml", "[[host]]\nname = 'a'\nssh = 'root@127.0.0.1'\n")
        .with("ssh/v.toml", "hosts = 'hosts.toml'\nssh = 'root@InternalIP'\nssh_config = 'config'\n");
    for options in ["", " --ssh root@127.0.0.1"] {
        fs::remove_file(kup.path("mark")).unwrap();
        kup.run(&format!("run mark.kup --yes --values ssh/v.toml --no-cluster{options}")).exits(0);
    }
}
