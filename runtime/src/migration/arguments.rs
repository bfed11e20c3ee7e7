//! The arguments that verbs have gained, with the values that make a stored step do what its user has reviewed.

use serde_json::{Value as Json, json};

/// Adds the arguments that a call in a plan of version 1 lacks.
pub(super) fn add_missing(call: &mut Json) {
    let verb = call["action"].as_str().unwrap_or_default();
    let (on, off) = switches(verb);
    let mut added = Vec::from_iter(other_values(verb, &call["args"]));
    added.extend(on.iter().map(|name| (*name, json!({ "bool": true }))));
    added.extend(off.iter().map(|name| (*name, json!({ "bool": false }))));

    for (name, value) in added {
        if call["args"].get(name).is_none() && call["later"].get(name).is_none() {
            call["args"][name] = value;
        }
    }
}

/// Returns the switches for what a verb always did, and for what it never did.
fn switches(verb: &str) -> (&[&'static str], &[&'static str]) {
    match verb {
        "drain" => (
            &["marks_for_balancers", "marks_for_autoscalers"],
            &["surge", "repairs_kubelet", "tests_admission", "pulls_images", "orders_injectors"],
        ),
        "try node" => (&["tests"], &["tries_node_ports"]),
        "leave service" => (&["hands_over", "moves_leader"], &[]),
        "kubeadm upgrade apply" => (&["ends_old_server"], &["lists_members", "emulate", "closes_port"]),
        "kubeadm upgrade node" => (&["ends_old_server"], &["lists_members", "emulate"]),
        "restart kubelet" | "install" => (&["stops_gracefully"], &[]),
        "restart component" => (&["closes_port"], &[]),
        "install runtime" => (&["keeps_limits"], &[]),
        "certs renew" => (&["restart"], &[]),
        "helm upgrade" => (&[], &["must_exist"]),
        _ => (&[], &[]),
    }
}

fn other_values(verb: &str, args: &Json) -> Vec<(&'static str, Json)> {
    let empty = json!({ "list": [] });
    let delete = json!({ "word": "delete" });
    match verb {
        "run script" => vec![("args", empty)],
        "k3s snapshot" | "rke2 snapshot" => vec![("encrypt_to", empty)],
        "upload cluster configuration" | "upload kubelet configuration" => {
            vec![("omitted", json!({ "word": "refuse" }))]
        }
        "aks upgrade node pool" | "eks upgrade node group" | "gke upgrade node pool" => {
            vec![("emptydir", delete.clone()), ("unmanaged", delete)]
        }
        // The step does not know which errors the upgrade ignores.
        "download packages" if args.get("ignore_preflight_errors").is_none() => {
            vec![("skip_phases", json!({ "list": [{ "text": "preflight" }] }))]
        }
        _ => Vec::new(),
    }
}
