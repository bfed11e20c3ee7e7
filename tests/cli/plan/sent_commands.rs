//! The commands that a plan lists, and those that its run records.

use std::collections::BTreeSet;

use serde_json::Value as Json;

use crate::cli::run_id;
use crate::support::Kup;

const JOB: &str = "std/kubeadm-minor --set target=v1.37.4 --sim c.toml";

const SHAPE: &str = r#"version = "v1.36.8"
control_plane = 3
etcd_patch = "3.6.11"
virtual_address = "keepalived"
pool = [{ name = "w", count = 2 }]
"#;

/// Returns the program of a command with its next word, or the method of a request with the kind of its object.
fn kind(command: &str) -> String {
    let mut words = command.split(' ').filter(|word| !word.contains('='));
    let (first, second) = (words.next().unwrap(), words.next().unwrap_or_default());
    if first.chars().all(|c| c.is_ascii_uppercase()) {
        let known = ["eviction", "pods", "nodes", "configmaps", "daemonsets", "deployments"];
        return format!("{first} {}", known.iter().find(|kind| second.contains(*kind)).unwrap_or(&second));
    }
    let is_subcommand = second.chars().all(|c| c.is_ascii_lowercase() || c == '-');
    format!("{first} {}", if is_subcommand { second } else { "" })
}

fn sent(events: &[Json]) -> Vec<&Json> {
    events.iter().filter(|event| event["type"] == "command_sent").collect()
}

#[test]
fn a_plan_lists_the_commands_that_its_run_sends() {
    let kup = Kup::new().with("c.toml", SHAPE);
    let plan = kup.run(&format!("plan {JOB} --json")).exits(0).json().remove(0);
    let mut listed = BTreeSet::new();
    for place in plan["commands"].as_array().unwrap() {
        for command in place["commands"].as_array().unwrap() {
            listed.insert((place["on"].as_str().unwrap(), kind(command.as_str().unwrap())));
        }
    }
    assert!(listed.contains(&("control plane", "kubeadm upgrade".to_string())), "{listed:#?}");
    assert!(listed.contains(&("API", "POST eviction".to_string())), "{listed:#?}");

    let events = kup.run(&format!("run {JOB} --yes --json")).exits(0).json();
    let mut recorded = BTreeSet::new();
    for event in sent(&events) {
        let place = match (event["port"].as_str().unwrap(), event["node"].as_str().unwrap_or_default()) {
            ("api", _) => "API",
            ("local", _) => "local",
            (_, node) if node.starts_with("cp") => "control plane",
            _ => "workers",
        };
        recorded.insert((place, kind(event["command"].as_str().unwrap())));
    }
    assert_eq!(listed, recorded);
}

#[test]
fn a_plan_and_its_request_say_that_kup_stops_keepalived() {
    let kup = Kup::new().with("c.toml", SHAPE);
    kup.run(&format!("plan {JOB}")).exits(0).prints("extras: kup stops keepalived, moves etcd's leader");
    kup.run(&format!("plan {JOB} --steps")).exits(0).prints("kubeadm upgrade apply v1.37.4");
    let request = kup.run(&format!("plan {JOB} --markdown")).exits(0).prints("kup stops keepalived");
    request.prints("**On workers**").prints("kubeadm upgrade node");

    let without = kup.run(&format!("plan {JOB} --set turn_off=handover")).exits(0).stdout;
    assert!(!without.contains("stops keepalived"), "{without}");
}

#[test]
fn a_run_shows_each_command_with_its_node_and_its_result() {
    let kup = Kup::new().with("c.toml", SHAPE);
    let events = kup.run(&format!("run {JOB} --yes --json")).exits(0).json();
    let is_install = |event: &&Json| {
        let command = event["command"].as_str().unwrap();
        event["node"] == "w1" && command.contains("apt-get") && command.contains("kubelet=1.37.4")
    };
    let install = sent(&events).into_iter().rfind(is_install).unwrap();
    assert_eq!(
        (&install["root"], &install["result"], &install["code"]),
        (&true.into(), &"ok".into(), &0.into())
    );
    assert!(install["time"].is_string(), "{install}");

    let show = format!("show {}", run_id(&kup));
    assert!(!kup.run(&show).stdout.contains("apt-get"));
    kup.run(&format!("{show} --verbose")).prints("PATCH /api/v1/nodes/w1  [status 200]").prints("apt-get");
    kup.run("report").exits(0).prints("<code>PATCH /api/v1/nodes/w1</code>");

    // A script appears by its name.
    assert!(sent(&events).iter().any(|event| event["command"].as_str().unwrap().starts_with("kup-pull ")));
    kup.run("doc kup-pull")
        .exits(0)
        .prints(include_str!("../../../stdlib/src/kubeadm/upgrade/pull.sh").lines().last().unwrap());
}

#[test]
fn the_record_of_a_command_has_no_secret() {
    let playbook = "playbook \"Register\"\n\nparam token: secret = env(\"TOKEN\")\n\n\
                    stage register {\n  each node in workers {\n    \
                    run command \"register --password hunter2222\" stdin=token\n  }\n}\n";
    let kup = Kup::new().with("book.kup", playbook).env("TOKEN", "a-long-token");
    let ran = kup.run("run book.kup --sim 1+1@v1.36.8 --yes --json").exits(0);
    let events = ran.json();
    let commands: Vec<&str> = sent(&events).iter().map(|event| event["command"].as_str().unwrap()).collect();
    assert!(commands.iter().any(|command| command.contains("register --password ***")), "{commands:#?}");
    assert!(!commands.concat().contains("hunter2222") && !commands.concat().contains("a-long-token"));
}
