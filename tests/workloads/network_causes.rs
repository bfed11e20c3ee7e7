//! kup names what the API knows about a failed network test.

use serde_json::json;
use sim::world::{ActiveFault, FaultKind};

use super::*;

pub(super) fn drop_packets(world: &mut World, node: &str) {
    let fault = ActiveFault { kind: FaultKind::Firewall, occurrences: 0, since: Some(Duration::ZERO) };
    world.nodes[node].faults.push(fault);
}

fn set_address(world: &mut World, address: &str) {
    let annotations = json!({ "projectcalico.org/IPv4Address": address });
    let status = json!({ "addresses": [{ "type": "InternalIP", "address": world.nodes["w1"].address }, { "type": "ExternalIP", "address": address }] });
    patch(world, "nodes", "w1", json!({ "metadata": { "annotations": annotations }, "status": status }));
}

#[tokio::test(start_paused = true)]
async fn only_a_failed_node_shows_its_changed_annotations_and_addresses() {
    for (faults, outcome) in [("F69@w1", Outcome::Paused), ("", Outcome::Done)] {
        let trial = Trial::prepared(&shape(2, &[]), &[], |world| set_address(world, "192.0.2.1")).await;
        let trial = trial.with_faults(faults).await;
        trial.at_cordon("w1", |world| set_address(world, "192.0.2.99"));
        trial.expect(trial.begin().await, outcome);

        let journal = trial.journal();
        for name in ["ExternalIP", "annotation projectcalico.org/IPv4Address"] {
            let text = format!("its {name} changed from 192.0.2.1 to 192.0.2.99");
            assert_eq!(journal.contains(&text), outcome == Outcome::Paused, "{text}");
        }
        assert!(!journal.contains("network tests already fail"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_blocked_test_pod_is_reported_before_the_first_change() {
    for (namespace, policy) in [("kube-system", "NetworkPolicy kube-system/deny"), ("shop", "Calico")] {
        let block = |world: &mut World| {
            for node in ["cp1", "w1", "w2"] {
                drop_packets(world, node);
            }
            let spec = json!({ "podSelector": {}, "policyTypes": ["Egress"] });
            let metadata = json!({ "namespace": namespace, "name": "deny" });
            world.store.create(json!({ "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": metadata, "spec": spec }));
        };
        let trial = Trial::prepared(&shape(2, &[]), &[], block).await;
        trial.expect(trial.begin().await, Outcome::Done);

        let journal = trial.journal();
        let (before, _) = journal.split_once("work_found").unwrap();
        assert!(before.contains(policy) && before.contains("the label kup.dev/node-test"), "{before}");
        assert_eq!(journal.matches("network tests already fail").count(), 1);
    }
}

#[test]
fn the_plan_warns_of_a_default_deny_until_a_policy_allows_the_test_pod() {
    let allow =
        "podSelector: { matchExpressions: [{ key: kup.dev/node-test, operator: Exists }] }, egress: [{}]";
    let mut policies = String::new();
    for (name, spec) in [("deny", "podSelector: {}"), ("allow", allow)] {
        policies += &format!(
            "---\napiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {{ name: {name}, namespace: kube-system }}\n\
             spec: {{ policyTypes: [Egress], {spec} }}\n"
        );
        let playbook =
            "use std/addon\nplaybook \"Policies\"\nstage all { apply manifest \"policies.yaml\" }\n";
        let kup = Kup::new().with("policies.yaml", &policies).with("p.kup", playbook);
        kup.run("run p.kup --sim 1+2@v1.33.4 --yes").exits(0);

        let cluster = crate::recovery::leftovers::commands::same_cluster(&kup);
        let plan = kup.run(&format!("plan std/node-reboot --set always=true {cluster}"));
        let shown = plan.stdout + &plan.stderr;
        assert_eq!(shown.contains("kube-system/deny blocks the test pod"), name == "deny", "{shown}");
    }
}
