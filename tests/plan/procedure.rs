//! The procedure in a change request and in the details of a plan has the plan's own steps, in their order.

use std::collections::BTreeMap;

use crate::support::Kup;

const TWO_VERSIONS: &str = "v1.37.4 --sim 1+2@v1.35.8 --set container_runtime=auto";

const REPEATS: &str = r#"playbook "Reboot twice"
stage reboots {
  each node in workers {
    drain
    reboot always=true
    if node.name == "w2" { restart kubelet }
    reboot always=true
    wait healthy
    uncordon
  }
}
"#;

/// The steps of each node's lanes. Those outside the lanes have an empty key.
type Sequences = BTreeMap<String, Vec<String>>;

fn is_node(name: &str) -> bool {
    ["cp1", "cp2", "cp3", "w1", "w2", "w3"].contains(&name)
}

/// Returns the verbs of the steps that will run.
fn planned(kup: &Kup, job: &str) -> Sequences {
    let plan = kup.run(&format!("plan {job} --json")).exits(0).json().remove(0);
    let mut all = Sequences::new();
    for step in plan["steps"].as_array().unwrap() {
        if step["work"] == "change" || step["work"] == "runs" {
            let mut scopes = step["step"].as_str().unwrap().split(|c: char| !c.is_alphanumeric());
            let node = scopes.find(|name| is_node(name)).unwrap_or_default();
            let label = match step["action"].as_str().unwrap() {
                "try node" => "node test",
                "record workloads" => "workload baseline",
                verb => verb,
            };
            all.entry(node.to_string()).or_default().push(label.to_string());
        }
    }
    all
}

/// Reads the procedure from a plan or a change request.
fn shown(text: &str) -> Sequences {
    let lines = text.lines().skip_while(|line| !line.trim_start_matches(['*', ' ']).starts_with("1. "));
    let mut all = Sequences::new();
    for line in lines.take_while(|line| !line.starts_with('#')) {
        let Some(item) = line.trim_start().strip_prefix("- ") else { continue };
        let (nodes, steps) = item.split_once(": ").unwrap_or(("", item));
        for node in nodes.split(", ").filter(|node| *node != "order") {
            all.entry(node.to_string()).or_default().extend(steps.split("; ").map(String::from));
        }
    }
    all
}

#[test]
fn every_node_has_the_steps_of_the_plan_in_their_order() {
    let kup = Kup::new().with("p.kup", REPEATS);
    for job in [
        "v1.37.4 --sim 3+2@v1.36.8 --set etcd_patch=3.6.11",
        TWO_VERSIONS,
        "std/os-patch --sim 1+2@v1.36.8",
        "std/k3s --set target=v1.34.2+k3s1 --sim 1+2@v1.33.13+k3s1",
        "p.kup --sim 1+3@v1.36.8",
    ] {
        let planned = planned(&kup, job);
        for line in [format!("plan {job}"), format!("plan {job} --markdown")] {
            let shown = shown(&kup.run(&line).exits(0).stdout);
            assert!(shown.keys().eq(planned.keys()), "{line}: {shown:?}");
            for (node, verbs) in &planned {
                let steps = &shown[node];
                let is_same = steps.iter().zip(verbs).all(|(step, verb)| step.starts_with(verb));
                assert!(is_same && steps.len() == verbs.len(), "{line}: {node}:\n{steps:?}\n{verbs:?}");
            }
        }
    }
}

#[test]
fn every_version_is_a_phase_and_equal_nodes_share_a_line() {
    let request = Kup::new().run(&format!("plan {TWO_VERSIONS} --markdown")).exits(0);
    request
        .prints(" v1.36.8**\n")
        .prints("; kubeadm upgrade apply to=v1.36.8; ")
        .prints("; kubeadm upgrade apply to=v1.37.4; ")
        .prints("\n  - w1, w2: ");
}

#[test]
fn the_stage_table_keeps_repeated_steps() {
    let plan = Kup::new().with("p.kup", REPEATS).run("plan p.kup --sim 1+3@v1.36.8").exits(0);
    plan.prints("  drain, reboot, restart kubelet, reboot, uncordon\n");
}

#[test]
fn an_os_patch_plan_names_the_packages() {
    for form in ["", " --markdown"] {
        let plan = Kup::new().run(&format!("plan std/os-patch --sim 1+2@v1.36.8{form}")).exits(0);
        plan.prints(" w1: 2 outdated packages (libssl3, openssl)\n")
            .prints(" w2: 3 outdated packages (linux-image-");
    }
}
