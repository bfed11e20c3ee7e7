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

/// A command of `--steps`.
struct Listed<'t> {
    place: &'t str,
    /// The step above it, or the heading of its list.
    step: &'t str,
    command: &'t str,
}

fn listed(text: &str) -> Vec<Listed<'_>> {
    let is_node = |word: &str| ["cp1", "cp2", "cp3", "w1", "w2"].contains(&word);
    let mut all = Vec::new();
    let mut lane = "";
    let mut step = "";
    for line in text.lines().map(str::trim) {
        if let Some(command) = line.strip_prefix("$ ") {
            let is_place = |word| is_node(word) || ["API", "local", "<other node>"].contains(&word);
            let (place, command) =
                command.split_once(": ").filter(|(word, _)| is_place(word)).unwrap_or((lane, command));
            all.push(Listed { place, step, command });
        } else if is_node(line) {
            lane = line;
        } else {
            step = line.trim_start_matches(['+', '?', '~', ' ']);
        }
    }
    all
}

/// Replaces the IDs of containers and steps, as a plan does.
fn without_ids(command: &str) -> String {
    let words = command.split(|c: char| !c.is_ascii_alphanumeric());
    let ids = words.filter(|word| word.len() >= 8 && word.chars().all(|c| c.is_ascii_hexdigit()));
    ids.fold(command.to_string(), |text, id| text.replace(id, "<id>"))
}

#[test]
fn each_command_is_under_its_step_in_the_order_of_the_run() {
    let kup = Kup::new().with("c.toml", SHAPE);
    let steps = kup.run(&format!("plan {JOB} --steps")).exits(0).stdout;
    let (bookkeeping, commands): (Vec<_>, Vec<_>) =
        listed(&steps).into_iter().partition(|one| one.step.starts_with("bookkeeping"));
    assert!(!bookkeeping.is_empty() && bookkeeping.iter().all(|one| one.command.contains("kup")), "{steps}");
    assert!(!steps.contains("commands unknown") && !steps.contains("outside of steps"), "{steps}");

    let events = kup.run(&format!("run {JOB} --yes --json")).exits(0).json();
    for node in ["cp1", "w1"] {
        // Collect what the node has received, with the verb that was running on it.
        let mut recorded = Vec::new();
        let mut verb = "";
        for event in events.iter().filter(|event| event["node"] == node) {
            if event["type"] == "attempt_started" {
                verb = event["action"].as_str().unwrap();
            }
            let is_end_of_unit =
                event["unit"].as_str().is_some_and(|unit| !unit.is_empty()) && event["result"] != "started";
            if event["type"] != "command_sent" || event["port"] != "ssh" || is_end_of_unit {
                continue;
            }
            let command = without_ids(event["command"].as_str().unwrap());
            // The drain of another node pulls these images.
            if !command.starts_with("crictl pull") && !bookkeeping.iter().any(|one| one.command == command) {
                recorded.push((verb, command));
            }
        }

        let own: Vec<&Listed<'_>> = commands.iter().filter(|one| one.place == node).collect();
        assert_eq!(
            Vec::from_iter(own.iter().map(|one| one.command)),
            Vec::from_iter(recorded.iter().map(|(_, command)| command.as_str()))
        );
        for (one, (verb, _)) in own.iter().zip(&recorded) {
            assert!(one.step.starts_with(verb), "`{}` is under `{}`, not `{verb}`", one.command, one.step);
        }
    }

    // The second control plane node has another kubeadm command, which comes before its new kubelet too.
    let at = |text: &str| {
        commands.iter().position(|one| one.place == "cp2" && one.command.contains(text)).unwrap()
    };
    assert!(at("systemctl stop keepalived") < at("kubeadm upgrade node"));
    assert!(at("kubeadm upgrade node") < at("apt-mark unhold kubelet"));
    assert!(commands.iter().any(|one| one.step.starts_with("drain") && one.command.ends_with("/eviction")));

    let request = kup.run(&format!("plan {JOB} --markdown --steps")).exits(0).stdout;
    let rows = |text| Vec::from_iter(listed(text).iter().map(|one| (one.place, one.step, one.command)));
    assert_eq!(rows(&request), rows(&steps));
}

#[test]
fn a_worker_outside_the_rehearsal_gets_the_commands_of_a_similar_one() {
    let playbook = "playbook \"Mark\"\n\nstage mark {\n  each node in workers {\n    \
                    run command \"echo ${node}\" on=local\n    run command \"touch /tmp/mark\"\n  }\n}\n";
    let kup = Kup::new().with("book.kup", playbook);
    kup.run("plan book.kup --sim 1+12@v1.36.8 --steps")
        .exits(0)
        .prints("$ local: sh -c 'echo w1'")
        .prints("$ sh -c 'touch /tmp/mark'\n  w2 .. w12 (11): same as w1\n");
}

#[test]
fn both_sides_of_a_condition_have_their_commands() {
    let playbook = "playbook \"Mark\"\n\nstage mark {\n  each node in workers {\n    \
                    let host = read command \"hostname\"\n    when host == \"db\" {\n      run command \"touch /tmp/db\"\n    \
                    } else {\n      run command \"touch /tmp/web\"\n    }\n  }\n}\n";
    let kup = Kup::new().with("book.kup", playbook);
    kup.run("plan book.kup --sim 1+1@v1.36.8 --steps")
        .exits(0)
        .prints("$ sh -c 'touch /tmp/db'")
        .prints("$ sh -c 'touch /tmp/web'");
}

#[test]
fn a_change_that_fails_in_the_rehearsal_is_marked() {
    let playbook =
        "playbook \"Edit\"\n\nstage edit {\n  each node in workers {\n    run command \"false\"\n  }\n}\n";
    let kup = Kup::new().with("book.kup", playbook);
    kup.run("plan book.kup --sim 1+1@v1.36.8 --steps")
        .prints("(commands unknown: the rehearsal did not complete this change)");
}

#[test]
fn a_plan_and_its_request_say_that_kup_stops_keepalived() {
    let kup = Kup::new().with("c.toml", SHAPE);
    kup.run(&format!("plan {JOB}")).exits(0).prints("Extras    kup stops keepalived, moves the etcd leader");
    kup.run(&format!("plan {JOB} --steps")).exits(0).prints("kubeadm upgrade apply v1.37.4");
    let request = kup.run(&format!("plan {JOB} --markdown --steps")).exits(0).prints("kup stops keepalived");
    request.prints("$ systemctl stop keepalived");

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
        .prints(include_str!("../../stdlib/src/kubeadm/upgrade/pull.sh").lines().last().unwrap());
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
