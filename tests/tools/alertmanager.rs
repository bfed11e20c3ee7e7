//! Tests the silences of a run with a real Alertmanager.

use std::fs;
use std::process::Command;

use serde_json::Value;

use super::{Server, wait_for};
use crate::support::sshd::{Hosts, OPTIONS, OUT_OF_SERVICE, free_port};
use crate::support::{Kup, tool};

/// Takes a host out of service until there is a file.
const PLAYBOOK: &str = r#"
playbook "Patch"

stage patch {
  each node in nodes {
    take out
    wait until "test -e HERE/patched" every=1s { timeout 5m }
    bring back
  }
}
"#;

#[test]
fn a_real_alertmanager_is_silent_as_long_as_a_node_is_out_of_service() {
    if !tool::has(&["prometheus-alertmanager"]) {
        return;
    }
    let kup = Kup::new();
    let port = free_port();
    let here = kup.path("").display().to_string();
    let kup = kup
        .with("alertmanager.yml", "route: { receiver: none }\nreceivers: [{ name: none }]\n")
        .with("notify.toml", format!("[alertmanager]\nurl = \"http://127.0.0.1:{port}\"\n"))
        .with("patch.kup", PLAYBOOK.replace("HERE/", &here) + OUT_OF_SERVICE);
    let mut command = Command::new("prometheus-alertmanager");
    command
        .arg(format!("--config.file={}", kup.path("alertmanager.yml").display()))
        .arg(format!("--storage.path={}", kup.path("data").display()))
        .arg(format!("--web.listen-address=127.0.0.1:{port}"))
        .arg("--cluster.listen-address=");
    let alertmanager = Server::start(&mut command, port);
    let Some(_hosts) = Hosts::start(&kup, &["a"]) else { return };
    let silences = || alertmanager.get("/api/v2/silences").as_array().unwrap().clone();
    let with_state = |state: &str| {
        wait_for(state, || silences().into_iter().find(|silence| silence["status"]["state"] == state))
    };

    let mut run = kup.begin(&format!("run patch.kup --yes --plain {OPTIONS} --notify notify.toml"));
    let first = with_state("active");
    let matcher = &first["matchers"][0];
    assert_eq!((&matcher["name"], &matcher["value"]), (&"node".into(), &"a".into()));
    assert_eq!(first["createdBy"], "kup");

    // A killed kup leaves its silence. The resumed run finds it, and gives it a later end.
    run.kill().unwrap();
    run.wait().unwrap();
    let resumed = kup.begin("resume --yes --plain --ssh-config ssh/config");
    let updated = |silence: &Value| silence["updatedAt"].as_str().unwrap().to_string();
    wait_for("a renewed silence", || (updated(&silences()[0]) > updated(&first)).then_some(()));
    fs::write(kup.path("patched"), "").unwrap();
    kup.ended(resumed).exits(0);
    let last = with_state("expired");
    assert_eq!(last["id"], first["id"]);
    assert_eq!(silences().len(), 1, "none was created twice");
}
