use std::collections::BTreeSet;

use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};

use super::*;

mod certainty;
mod model;
mod speed;
mod webhooks;
mod workloads;

/// The objects of a small cluster.
#[derive(Clone)]
struct Table {
    nodes: Vec<Json>,
    pods: Vec<Json>,
    budgets: Vec<Json>,
    volumes: Vec<Json>,
}

fn node(name: &str) -> Json {
    json!({
        "metadata": { "name": name, "labels": { "kubernetes.io/hostname": name } },
        "spec": {},
        "status": {
            "conditions": [{ "type": "Ready", "status": "True" }],
            "allocatable": { "cpu": "8", "memory": "16Gi", "pods": "110" },
        },
    })
}

/// Returns a Ready pod `NAME-1` of the workload `NAME`.
fn pod(name: &str, node: &str) -> Json {
    let workload = name.split('-').next().unwrap();
    json!({
        "metadata": {
            "namespace": "shop", "name": name, "labels": { "app": workload, "pod-template-hash": "5d4f" },
            "ownerReferences": [
                { "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": format!("{workload}-5d4f"), "uid": workload, "controller": true },
            ],
        },
        "spec": { "nodeName": node, "containers": [{ "name": "main" }] },
        "status": { "phase": "Running", "conditions": [{ "type": "Ready", "status": "True" }] },
    })
}

fn budget(workload: &str, spec: Json, expected: usize) -> Json {
    let mut spec = spec;
    spec["selector"] = json!({ "matchLabels": { "app": workload } });
    let status = json!({ "expectedPods": expected });
    json!({ "metadata": { "namespace": "shop", "name": workload }, "spec": spec, "status": status })
}

fn read<T: DeserializeOwned>(objects: &[Json]) -> Vec<T> {
    objects.iter().map(|object| serde_json::from_value(object.clone()).unwrap()).collect()
}

impl Table {
    /// Returns two nodes. The first one has two of three pods, and their budget lets one of them be missing.
    fn new() -> Table {
        Table {
            nodes: ["w1", "w2"].map(node).into(),
            pods: [("web-1", "w1"), ("web-2", "w1"), ("web-3", "w2")].map(|(name, on)| pod(name, on)).into(),
            budgets: vec![budget("web", json!({ "maxUnavailable": 1 }), 3)],
            volumes: Vec::new(),
        }
    }

    fn cluster(&self) -> ForecastCluster {
        let nodes = read(&self.nodes);
        let budgets = read(&self.budgets);
        let volumes = Volumes::new(read(&self.volumes));
        self.with_pods(ForecastObjects { nodes, budgets, volumes, ..ForecastObjects::default() })
    }

    fn with_pods(&self, objects: ForecastObjects) -> ForecastCluster {
        let mut cluster = ForecastCluster::new(objects);
        for pod in read::<Pod>(&self.pods) {
            cluster.add(&pod, &DrainedPod::of(&pod));
        }
        cluster.connect();
        cluster
    }

    /// Forecasts the drains of some batches. The nodes of a batch are drained together, and return before the next batch.
    fn drains(&self, batches: &[&[&str]]) -> Vec<DrainForecast> {
        self.cluster().forecast(&turns_of(batches, &DrainStep { timeout: u64::MAX, ..DrainStep::default() }))
    }

    /// Returns what blocks the drain of `w1`, and checks that its fix helps.
    #[track_caller]
    fn blocked(&self) -> (String, String) {
        let forecast = self.drains(&[&["w1"]]).remove(0);
        assert_eq!(forecast.verdict, DrainVerdict::Blocked, "{forecast:?}");
        let [DelayCause { text, fix, .. }] = &forecast.causes[..] else { panic!("{forecast:?}") };
        let mut fixed = self.clone();
        fix.split(" && ").for_each(|command| fixed.run(command));
        let after = fixed.drains(&[&["w1"]]).remove(0);
        assert_ne!(after.verdict, DrainVerdict::Blocked, "{fix}: {after:?}");
        (text.clone(), fix.to_string())
    }

    /// Returns the commands that the forecast of a plan proposes, each once.
    fn proposed(&self, batches: &[&[&str]]) -> BTreeSet<String> {
        let causes = self.drains(batches).into_iter().flat_map(|drain| drain.causes);
        let fixes: Vec<String> =
            causes.map(|cause| cause.fix.to_string()).filter(|fix| !fix.is_empty()).collect();
        fixes.iter().flat_map(|fix| fix.split(" && ")).map(str::to_string).collect()
    }

    /// Returns the proposed commands. Checks that no drain is blocked after all of them, and that each is necessary.
    #[track_caller]
    fn proposals(&self, batches: &[&[&str]]) -> Vec<String> {
        let all: Vec<String> = self.proposed(batches).into_iter().collect();
        let proposed_without = |excluded: Option<&String>| {
            let mut changed = self.clone();
            let others = all.iter().filter(|command| Some(*command) != excluded);
            others.for_each(|command| changed.run(command));
            changed.proposed(batches)
        };
        assert_eq!(proposed_without(None), BTreeSet::new());
        // A real budget can have an old status after the deletion of another one. The forecast always counts the pods.
        for command in all.iter().filter(|command| !command.contains("kup.dev/counted")) {
            assert!(!proposed_without(Some(command)).is_empty(), "this is not necessary: {command}");
        }
        all
    }

    /// Runs a command that a forecast proposes.
    #[track_caller]
    fn run(&mut self, command: &str) {
        match command.split(' ').collect::<Vec<&str>>()[..] {
            ["kubectl", "delete", "pdb", name, "-n", "shop", "--ignore-not-found"] => {
                self.budgets.retain(|budget| budget["metadata"]["name"] != name);
            }
            ["kubectl", "patch", "pdb", name, "-n", "shop", "--type=merge", "-p", patch] => {
                let mut budgets = self.budgets.iter_mut();
                let budget = budgets.find(|budget| budget["metadata"]["name"] == name).unwrap();
                json_patch::merge(budget, &serde_json::from_str(patch.trim_matches('\'')).unwrap());
            }
            ["kubectl", "uncordon", name] => {
                let node = self.nodes.iter_mut().find(|node| node["metadata"]["name"] == name).unwrap();
                node["spec"]["unschedulable"] = json!(false);
            }
            _ => panic!("the forecast proposes `{command}`"),
        }
    }
}

fn turns_of(batches: &[&[&str]], drain: &DrainStep) -> Vec<AvailabilityChange> {
    let mut availability_changes = Vec::new();
    for (at, batch) in (0..).zip(batches) {
        for drain in [Some(drain), None] {
            let availability_change = |node: &&str| AvailabilityChange {
                at,
                node: node.to_string(),
                drain: drain.cloned(),
                is_new: false,
            };
            availability_changes.extend(batch.iter().map(availability_change));
        }
    }
    availability_changes
}

/// Returns the verdicts, each with the number of rounds.
fn verdicts(forecasts: &[DrainForecast]) -> Vec<(DrainVerdict, usize)> {
    forecasts.iter().map(|forecast| (forecast.verdict, forecast.rounds)).collect()
}

#[test]
fn a_budget_releases_its_pods_in_rounds() {
    let mut table = Table::new();
    let forecast = table.drains(&[&["w1"]]).remove(0);
    assert_eq!((forecast.verdict, forecast.pods, forecast.rounds), (DrainVerdict::Slow, 2, 2));
    assert_eq!(forecast.ms, 33_000, "a start of 3 seconds, and the grace period of 30 seconds");
    assert_eq!(forecast.causes[0].text, "PDB shop/web needs 2 of its 3 pods");
    table.budgets.clear();
    assert_eq!(verdicts(&table.drains(&[&["w1"]])), [(DrainVerdict::Ok, 1)]);
}

#[test]
fn a_budget_that_can_never_be_met_blocks_each_node_with_its_pods() {
    for (spec, why, fix) in [
        (json!({ "maxUnavailable": 0 }), "allows 0 pods to be unavailable", r#"{"maxUnavailable":1}"#),
        (json!({ "minAvailable": "100%" }), "requires 100% of 3 pods", r#"{"minAvailable":2}"#),
        (json!({ "minAvailable": 3 }), "requires 3 of 3 pods", r#"{"minAvailable":2}"#),
    ] {
        let mut table = Table::new();
        table.budgets = vec![budget("web", spec, 3)];
        let command = format!(r#"kubectl patch pdb web -n shop --type=merge -p '{{"spec":{fix}}}'"#);
        assert_eq!(table.blocked(), (format!("PDB shop/web {why}"), command));
        let both = table.drains(&[&["w1"], &["w2"]]);
        assert!(both.iter().all(|forecast| forecast.verdict == DrainVerdict::Blocked), "{both:?}");
        assert_eq!(both[1].causes[0].pods, ["shop/web-3"], "a pod counts only once");
    }
}

/// Returns a budget for the pods of a workload, or for all pods if `workload` is empty.
fn other_budget(name: &str, workload: &str, spec: Json) -> Json {
    let mut budget = budget(name, spec, 3);
    let labels = if workload.is_empty() { json!({}) } else { json!({ "matchLabels": { "app": workload } }) };
    budget["spec"]["selector"] = labels;
    budget
}

fn delete(budget: &str) -> String {
    format!("kubectl delete pdb {budget} -n shop --ignore-not-found")
}

fn patch(budget: &str, change: &str) -> String {
    format!("kubectl patch pdb {budget} -n shop --type=merge -p '{change}'")
}

/// Returns the command after which the disruption controller counts the pods of a budget again.
fn count_again(budget: &str, times: u32) -> String {
    patch(budget, &format!(r#"{{"metadata":{{"annotations":{{"kup.dev/counted":"{times}"}}}}}}"#))
}

#[test]
fn two_budgets_for_a_pod_block_it_and_the_better_one_stays() {
    let mut table = Table::new();
    table.budgets.push(other_budget("all", "", json!({ "maxUnavailable": 0 })));
    let text = "more than one PDB selects them: shop/web, shop/all".to_string();
    assert_eq!(table.blocked(), (text, format!("{} && {}", delete("all"), count_again("web", 1))));
}

#[test]
fn of_three_budgets_for_a_pod_one_stays() {
    let mut table = Table::new();
    table.budgets[0]["metadata"]["annotations"] = json!({ "kup.dev/counted": "1" });
    table.budgets.push(other_budget("all", "", json!({ "maxUnavailable": 0 })));
    table.budgets.push(other_budget("more", "web", json!({ "minAvailable": 1 })));
    let expected = [delete("all"), delete("more"), count_again("web", 2)];
    assert_eq!(table.proposals(&[&["w1"], &["w2"]]), expected);
}

#[test]
fn a_budget_that_overlaps_with_two_others_is_deleted_instead_of_them() {
    let mut table = Table::new();
    table.pods.extend([pod("db-1", "w1"), pod("db-2", "w2")]);
    table.budgets.push(budget("db", json!({ "maxUnavailable": 1 }), 2));
    table.budgets.push(other_budget("all", "", json!({ "minAvailable": 1 })));
    let expected = [delete("all"), count_again("db", 1), count_again("web", 1)];
    assert_eq!(table.proposals(&[&["w1"], &["w2"]]), expected);
}

#[test]
fn a_budget_that_its_operator_creates_again_is_not_deleted() {
    let mut table = Table::new();
    let owner =
        json!([{ "apiVersion": "kubevirt.io/v1", "kind": "VirtualMachine", "name": "vm", "uid": "vm" }]);
    table.budgets.push(other_budget("more", "web", json!({ "minAvailable": 1 })));
    table.budgets[1]["metadata"]["ownerReferences"] = owner.clone();
    assert_eq!(table.proposals(&[&["w1"]]), [delete("web")]);
    table.budgets[0]["metadata"]["ownerReferences"] = owner;
    let drain = table.drains(&[&["w1"]]).remove(0);
    let why = "no known fix, because KubeVirt recreates PDB shop/more";
    assert_eq!((drain.verdict, &*drain.causes[0].fix), (DrainVerdict::Blocked, why));
}

#[test]
fn nodes_that_are_drained_together_need_one_change_of_their_budget() {
    let mut table = Table::new();
    table.pods.push(pod("web-4", "w2"));
    table.budgets = vec![budget("web", json!({ "maxUnavailable": 0 }), 4)];
    assert_eq!(table.proposals(&[&["w1", "w2"]]), [patch("web", r#"{"spec":{"maxUnavailable":4}}"#)]);
}

#[test]
fn the_drain_that_has_begun_first_gets_the_spare_pod_of_a_budget() {
    let table = Table::new();
    assert_eq!(table.drains(&[&["w1", "w2"]])[0].verdict, DrainVerdict::Blocked);
    assert!(table.proposed(&[&["w2", "w1"]]).is_empty());
}

#[test]
fn a_budget_has_the_same_change_for_all_nodes() {
    let rows = [
        (json!({ "maxUnavailable": 0 }), r#"{"spec":{"maxUnavailable":2}}"#),
        (json!({ "maxUnavailable": "20%" }), r#"{"spec":{"maxUnavailable":2}}"#),
        (json!({ "minAvailable": "50%" }), r#"{"spec":{"minAvailable":1}}"#),
    ];
    for (spec, change) in rows {
        // No pod can move. There are two on w1, and one on w2.
        let mut table = Table::new();
        for pod in &mut table.pods {
            pod["spec"]["nodeSelector"] = json!({ "kubernetes.io/hostname": pod["spec"]["nodeName"] });
        }
        table.budgets = vec![budget("web", spec, 3)];
        assert_eq!(table.proposals(&[&["w2"], &["w1"]]), [patch("web", change)]);
    }
}

#[test]
fn a_waiting_pod_can_take_the_room_of_a_returned_node() {
    let mut table = Table::new();
    table.nodes[0]["status"]["allocatable"]["pods"] = json!("2");
    let pods = [("web-1", "w1"), ("db-1", "w1"), ("web-2", "w2"), ("web-3", "w2"), ("job-1", "w2")];
    table.pods = pods.map(|(name, on)| pod(name, on)).into();
    table.budgets =
        vec![budget("web", json!({ "minAvailable": 2 }), 3), budget("db", json!({ "maxUnavailable": 0 }), 1)];
    // If db-1 and job-1 get the room on w1, no pod of web has a node before w2 is empty.
    let expected =
        [patch("db", r#"{"spec":{"maxUnavailable":1}}"#), patch("web", r#"{"spec":{"minAvailable":0}}"#)];
    assert_eq!(table.proposals(&[&["w1", "w2"]]), expected);
}

#[test]
fn a_policy_for_sick_pods_is_only_proposed_if_no_pod_stays_healthy() {
    let mut table = Table::new();
    table.pods[1]["status"]["conditions"] = json!([{ "type": "Ready", "status": "False" }]);
    table.budgets = vec![budget("web", json!({ "minAvailable": 3 }), 3)];
    assert_eq!(table.proposals(&[&["w1"]]), [patch("web", r#"{"spec":{"minAvailable":1}}"#)]);
    table.pods.remove(2);
    table.nodes[1]["spec"]["unschedulable"] = json!(true);
    let change = r#"{"spec":{"minAvailable":0,"unhealthyPodEvictionPolicy":"AlwaysAllow"}}"#;
    assert_eq!(table.proposals(&[&["w1"]]), [patch("web", change)]);
}

#[test]
fn a_pod_that_finds_no_other_node_blocks_the_others() {
    let no_node = "no other node can run it because of taints, node selectors or volumes";
    let rule = json!({ "labelSelector": { "matchLabels": { "size": "large" } }, "topologyKey": "kubernetes.io/hostname" });
    let apart = json!({ "podAntiAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": [rule] } });
    let container = |key: &str, value: Json| json!([{ "name": "main", key: value }]);
    let rows = [
        ("nodeSelector", json!({ "kubernetes.io/hostname": "w1" }), no_node),
        ("affinity", apart, "its affinity or topology spread constraints rule out every node with room"),
        (
            "containers",
            container("resources", json!({ "requests": { "cpu": "4500m" } })),
            "no other node has enough free cpu for it",
        ),
        (
            "containers",
            container("resources", json!({ "limits": { "nvidia.com/gpu": "1" } })),
            "no other node has enough free nvidia.com/gpu for it",
        ),
        (
            "containers",
            container("ports", json!([{ "containerPort": 80, "hostPort": 80 }])),
            "no other node has enough free host port 80/TCP for it",
        ),
    ];
    let fix = r#"kubectl patch pdb web -n shop --type=merge -p '{"spec":{"maxUnavailable":2}}'"#;
    let expected = |why: &str| (format!("PDB shop/web needs 2 pods <- {why}"), fix.to_string());
    for (field, value, why) in rows {
        let mut table = Table::new();
        // Running pods must fit where they are, so the second one on w1 has no needs.
        for index in [0, 2] {
            table.pods[index]["spec"][field] = value.clone();
        }
        table.pods[0]["metadata"]["labels"]["size"] = json!("large");
        table.pods[2]["metadata"]["labels"]["size"] = json!("large");
        table.nodes.iter_mut().for_each(|node| node["status"]["allocatable"]["nvidia.com/gpu"] = json!("1"));
        assert_eq!(table.blocked(), expected(why));
    }
    let mut table = Table::new();
    table.nodes[1]["spec"]["taints"] = json!([{ "key": "gpu", "effect": "NoSchedule" }]);
    assert_eq!(table.blocked(), expected(no_node));
    let mut table = Table::new();
    table.nodes[1]["spec"]["unschedulable"] = json!(true);
    let (why, _) = expected("all other nodes that can run it are out of service");
    assert_eq!(table.blocked(), (why, "kubectl uncordon w2".to_string()));
    let mut table = Table::new();
    table.nodes[1]["status"]["allocatable"]["pods"] = json!("1");
    assert_eq!(table.blocked(), expected("every other node is at its pod limit"));
    let mut table = Table::new();
    for pod in &mut table.pods {
        pod["spec"]["volumes"] =
            json!([{ "name": "data", "persistentVolumeClaim": { "claimName": "data" } }]);
    }
    let host = json!({ "key": "kubernetes.io/hostname", "operator": "In", "values": ["w1"] });
    table.volumes.push(json!({
        "metadata": { "name": "local" },
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "claimRef": { "namespace": "shop", "name": "data" },
            "nodeAffinity": { "required": { "nodeSelectorTerms": [{ "matchExpressions": [host] }] } },
        },
    }));
    assert_eq!(table.blocked(), expected(no_node));
}

#[test]
fn a_cordoned_node_returns_before_a_budget_gets_weaker() {
    let mut table = Table::new();
    table.nodes[1]["spec"]["unschedulable"] = json!(true);
    assert_eq!(table.blocked().1, "kubectl uncordon w2");
}

#[test]
fn a_sick_pod_uses_up_the_budget() {
    let unready = json!([{ "type": "Ready", "status": "False" }]);
    let mut table = Table::new();
    table.pods[2]["status"]["conditions"] = unready.clone();
    let why = "PDB shop/web needs all its 2 healthy pods <- pod shop/web-3 on w2 is not Ready";
    let fix = |spec: &str| format!("kubectl patch pdb web -n shop --type=merge -p '{{\"spec\":{spec}}}'");
    assert_eq!(table.blocked(), (why.to_string(), fix("{\"maxUnavailable\":2}")));
    // Only sick pods are on the node, and the budget protects them too.
    for pod in &mut table.pods[..2] {
        pod["status"]["conditions"] = unready.clone();
    }
    let why = "PDB shop/web needs 2 healthy pods and has 0 <- pod shop/web-1 on w1 is not Ready";
    assert_eq!(table.blocked(), (why.to_string(), fix("{\"unhealthyPodEvictionPolicy\":\"AlwaysAllow\"}")));
    // Enough other pods are healthy.
    let mut table = Table::new();
    table.pods[0]["status"]["conditions"] = unready;
    table.pods.remove(1);
    table.pods.push(pod("web-4", "w2"));
    assert_eq!(verdicts(&table.drains(&[&["w1"]])), [(DrainVerdict::Ok, 1)]);
}

/// Returns a shortage of the workload with three pods. It lasts 5 seconds until the drain ends, and 3 more for the start.
fn web(ready: usize, why: &str, cordoned: &str) -> ForecastShortage {
    let why = why.to_string();
    let lasts_ms = if cordoned.is_empty() { 8000 } else { 0 };
    let cordoned = cordoned.to_string();
    ForecastShortage { workload: "shop/web".to_string(), ready, wanted: 3, why, ms: 0, lasts_ms, cordoned }
}

#[test]
fn a_proposed_change_of_a_budget_can_cause_an_outage() {
    let mut table = Table::new();
    let then = |table: &Table| table.drains(&[&["w1"]]).remove(0).causes.remove(0).then;
    // The other node has room, so the pods move one after another.
    table.budgets = vec![budget("web", json!({ "maxUnavailable": 0 }), 3)];
    assert!(then(&table).is_empty());
    table.nodes.truncate(1);
    table.pods[2]["spec"]["nodeName"] = json!("w1");
    let why = "no other node can run it because of taints, node selectors or volumes";
    assert_eq!(then(&table), [web(0, why, "")]);
    table.nodes[0]["spec"]["unschedulable"] = json!(true);
    assert_eq!(then(&table), [web(0, why, "w1")]);
}

#[test]
fn a_node_that_a_person_has_cordoned_takes_no_pods_after_the_run() {
    let mut table = Table::new();
    table.budgets.clear();
    table.nodes[0]["spec"]["unschedulable"] = json!(true);
    // The other node has room.
    assert!(table.drains(&[&["w1"]]).remove(0).short.is_empty());
    // It only has room after its own drain, and returns then.
    let together = table.drains(&[&["w1", "w2"]]).remove(0).short;
    assert_eq!(together, [web(0, "all other nodes that can run it are out of service", "")]);
    table.nodes.truncate(1);
    table.pods[2]["spec"]["nodeName"] = json!("w1");
    let why = "no other node can run it because of taints, node selectors or volumes";
    let forecast = table.drains(&[&["w1"]]).remove(0);
    assert_eq!(forecast.short, [web(0, why, "w1")]);
    assert_eq!(forecast.verdict, DrainVerdict::Slow);
    assert_eq!(forecast.causes[0].text, format!("some pods cannot be rescheduled <- {why}"));
    // A new node with the same name is not cordoned.
    let mut availability_changes =
        turns_of(&[&["w1"]], &DrainStep { timeout: u64::MAX, ..DrainStep::default() });
    availability_changes[1].is_new = true;
    assert_eq!(table.cluster().forecast(&availability_changes).remove(0).short, [web(0, why, "")]);
    // kup uncordons a node that another run of kup has cordoned.
    table.nodes[0]["metadata"]["annotations"] = json!({ "kup.dev/cordoned": "run-0" });
    assert_eq!(table.drains(&[&["w1"]]).remove(0).short, [web(0, why, "")]);
}

#[test]
fn nodes_that_are_drained_together_share_budgets_and_room() {
    let mut table = Table::new();
    table.nodes.push(node("w3"));
    table.pods[1]["spec"]["nodeName"] = json!("w3");
    let both = |table: &Table| verdicts(&table.drains(&[&["w1", "w2"]]));
    assert_eq!(both(&table), [(DrainVerdict::Ok, 1), (DrainVerdict::Slow, 2)]);
    // The third node has no room, so the second drain continues when the first node is back.
    table.nodes[2]["status"]["allocatable"]["pods"] = json!("1");
    assert_eq!(both(&table), [(DrainVerdict::Slow, 1), (DrainVerdict::Slow, 2)]);
    let short = table.drains(&[&["w1", "w2"]]).remove(0).short;
    let without_room = web(2, "every other node is at its pod limit", "");
    assert_eq!(short, [without_room]);
}

#[test]
fn an_operator_lifts_its_budget_unless_there_is_only_one_instance() {
    let of = |api: &str, instances: usize| {
        let mut table = Table::new();
        let owner =
            json!([{ "apiVersion": api, "kind": "Cluster", "name": "db", "uid": "db", "controller": true }]);
        table.pods = ["w1", "w2"].map(|on| pod(&format!("db-{on}"), on))[..instances].to_vec();
        table.pods.iter_mut().for_each(|pod| pod["metadata"]["ownerReferences"] = owner.clone());
        table.pods[0]["metadata"]["labels"]["role"] = json!("primary");
        table.budgets = vec![budget("db", json!({ "minAvailable": 1 }), 1)];
        table.budgets[0]["metadata"]["ownerReferences"] = owner;
        table.budgets[0]["spec"]["selector"] = json!({ "matchLabels": { "role": "primary" } });
        let forecast = table.drains(&[&["w1"]]).remove(0);
        (forecast.verdict, forecast.causes[0].text.clone(), forecast.causes[0].fix.clone())
    };
    let (verdict, text, _) = of("kubevirt.io/v1", 1);
    assert_eq!(verdict, DrainVerdict::Slow);
    assert!(text.starts_with("PDB shop/db: KubeVirt migrates the virtual machine"), "{text}");
    assert_eq!(of("postgresql.cnpg.io/v1", 2).0, DrainVerdict::Slow);
    let (verdict, text, fix) = of("postgresql.cnpg.io/v1", 1);
    assert_eq!(verdict, DrainVerdict::Blocked);
    assert_eq!(text, "PDB shop/db requires 1 of 1 pods, and CloudNativePG has no instance on another node");
    assert!(fix.contains("enablePDB"), "{fix}");
}

#[test]
fn a_drain_refuses_some_pods_unless_the_playbook_allows_it() {
    let mut table = Table::new();
    table.budgets.clear();
    table.pods[0]["spec"]["volumes"] = json!([{ "name": "tmp", "emptyDir": {} }]);
    table.pods[1]["metadata"]["ownerReferences"] = json!([]);
    let forecast = table.drains(&[&["w1"]]).remove(0);
    assert_eq!(forecast.verdict, DrainVerdict::Blocked);
    let causes =
        forecast.causes.iter().map(|cause| (cause.pods[0].as_str(), cause.fix.split('`').nth(1).unwrap()));
    assert_eq!(
        causes.collect::<Vec<_>>(),
        [("shop/web-1", "--set emptydir=delete"), ("shop/web-2", "--set unmanaged=delete")]
    );
    let drain = DrainStep {
        emptydir: true,
        unmanaged: true,
        grace: Some(5),
        timeout: u64::MAX,
        step: "w1/drain".into(),
        ..DrainStep::default()
    };
    let forecast = table.cluster().forecast(&turns_of(&[&["w1"]], &drain)).remove(0);
    assert_eq!((forecast.verdict, forecast.ms, forecast.step.as_str()), (DrainVerdict::Ok, 5000, "w1/drain"));
}

#[test]
fn names_workloads_without_pods() {
    let mut table = Table::new();
    table.pods.push(pod("cache-1", "w1"));
    let short = table.drains(&[&["w1"]]).remove(0).short;
    let cache =
        ForecastShortage { workload: "shop/cache".into(), wanted: 1, lasts_ms: 3000, ..web(0, "", "") };
    assert_eq!(short, [cache]);
}

#[test]
fn a_deleted_pod_without_a_controller_does_not_come_back() {
    let mut table = Table::new();
    table.budgets.clear();
    let mut alone = pod("debug", "w1");
    alone["metadata"]["ownerReferences"] = json!([]);
    table.pods.push(alone);
    for (unmanaged, verdict, deleted) in
        [(true, DrainVerdict::Ok, vec!["shop/debug"]), (false, DrainVerdict::Blocked, Vec::new())]
    {
        let drain = DrainStep { unmanaged, timeout: u64::MAX, ..DrainStep::default() };
        let forecast = table.cluster().forecast(&turns_of(&[&["w1"]], &drain)).remove(0);
        assert_eq!(forecast.verdict, verdict);
        assert_eq!(forecast.deleted, deleted);
        assert!(forecast.short.is_empty(), "{forecast:?}");
    }
}

#[test]
fn a_spread_constraint_also_counts_drained_nodes() {
    let mut table = Table::new();
    table.budgets.clear();
    table.pods.remove(1);
    let rule = json!({
        "maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": { "matchLabels": { "app": "web" } },
    });
    table.pods.iter_mut().for_each(|pod| pod["spec"]["topologySpreadConstraints"] = json!([rule]));
    let short = |table: &Table| table.drains(&[&["w1"]]).remove(0).short.len();
    assert_eq!(short(&table), 1, "w1 has no pod any more, so w2 must not have two");
    table
        .pods
        .iter_mut()
        .for_each(|pod| pod["spec"]["topologySpreadConstraints"][0]["nodeTaintsPolicy"] = json!("Honor"));
    assert_eq!(short(&table), 0);
}

#[test]
fn a_slow_start_can_exceed_the_timeout_of_a_drain() {
    let mut table = Table::new();
    for pod in &mut table.pods {
        pod["status"]["conditions"] = json!([
            { "type": "PodScheduled", "status": "True", "lastTransitionTime": "2026-11-21T09:00:00Z" },
            { "type": "Ready", "status": "True", "lastTransitionTime": "2026-11-21T10:00:00Z" },
        ]);
    }
    let drain = DrainStep { timeout: 45 * 60_000, ..DrainStep::default() };
    let forecast = table.cluster().forecast(&turns_of(&[&["w1"]], &drain)).remove(0);
    assert_eq!((forecast.verdict, forecast.ms), (DrainVerdict::Slow, 3_633_000));
    assert!(forecast.causes[1].text.contains("its 45m timeout"), "{forecast:?}");
}

#[test]
fn a_long_grace_period_slows_a_drain_down() {
    let mut table = Table::new();
    table.budgets.clear();
    table.pods[0]["spec"]["terminationGracePeriodSeconds"] = json!(7200);
    let forecast = table.drains(&[&["w1"]]).remove(0);
    assert_eq!((forecast.verdict, forecast.ms), (DrainVerdict::Slow, 7_200_000));
    assert_eq!(forecast.causes[0].text, "pods may take 2h to terminate");
    let drain = DrainStep { timeout: 45 * 60_000, ..DrainStep::default() };
    let forecast = table.cluster().forecast(&turns_of(&[&["w1"]], &drain)).remove(0);
    assert!(forecast.causes[1].text.contains("its 45m timeout"), "{forecast:?}");
}

/// Returns a better order than w1, w2, w3 for the drains of a table.
fn better_order(table: &Table) -> Option<BetterOrder> {
    let worker =
        |name: &str| (name.to_string(), engine::inventory::Node { name: name.into(), ..Default::default() });
    let nodes = ["w1", "w2", "w3"].map(worker).into_iter().collect();
    let inventory = Inventory { nodes, ..Inventory::default() };
    let drain = DrainStep { timeout: u64::MAX, ..DrainStep::default() };
    let availability_changes = turns_of(&[&["w1"], &["w2"], &["w3"]], &drain);
    order::better(
        &table.cluster(),
        &inventory,
        &[],
        &availability_changes,
        &table.cluster().forecast(&availability_changes),
    )
}

#[test]
fn a_large_pod_finds_room_if_smaller_ones_move_first() {
    let mut table = Table::new();
    table.budgets.clear();
    table.nodes.push(node("w3"));
    let pods = [("db-1", "w1", "6"), ("a-1", "w2", "1500m"), ("b-1", "w2", "1500m"), ("c-1", "w3", "1500m")];
    let pods = pods.into_iter().chain([("d-1", "w3", "1500m")]).map(|(name, on, cpu)| {
        let mut pod = pod(name, on);
        pod["spec"]["containers"][0]["resources"] = json!({ "requests": { "cpu": cpu } });
        pod
    });
    table.pods = pods.collect();
    let BetterOrder { first, planned, then } = better_order(&table).unwrap();
    assert_eq!(first, ["w2", "w3"]);
    assert_eq!((planned.short, then.short), (1, 0), "{planned:?} {then:?}");
    // All pods find room in any order.
    table.pods.remove(0);
    assert_eq!(better_order(&table), None);
}

/// Returns three nodes with one pod of a workload each, and drains with a minute between them. A pod needs `start` seconds until
/// it is Ready.
fn slow_pods(start: i64) -> (Table, Vec<AvailabilityChange>) {
    let mut table = Table::new();
    // The last node is empty, so no two pods meet.
    table.nodes.extend(["w3", "w4"].map(node));
    table.pods = [("web-1", "w1"), ("web-2", "w2"), ("web-3", "w3")].map(|(name, on)| pod(name, on)).into();
    let time = |seconds: i64| jiff::Timestamp::from_second(1_800_000_000 + seconds).unwrap().to_string();
    for pod in &mut table.pods {
        pod["status"]["conditions"] = json!([
            { "type": "PodScheduled", "status": "True", "lastTransitionTime": time(0) },
            { "type": "Ready", "status": "True", "lastTransitionTime": time(start) },
        ]);
    }
    let drain = DrainStep { timeout: 900_000, ..DrainStep::default() };
    let mut availability_changes = turns_of(&[&["w1"], &["w2"], &["w3"]], &drain);
    availability_changes.iter_mut().for_each(|availability_change| availability_change.at *= 60_000);
    (table, availability_changes)
}

#[test]
fn a_workload_that_starts_slowly_is_missing_after_some_drains() {
    let ready = |start: i64| {
        let (mut table, availability_changes) = slow_pods(start);
        table.budgets.clear();
        let short: Vec<(String, usize, u64)> = table
            .cluster()
            .forecast(&availability_changes)
            .into_iter()
            .flat_map(|drain| {
                drain.short.into_iter().map(move |short| (drain.node.clone(), short.ready, short.ms))
            })
            .collect();
        short
    };
    assert_eq!(ready(50), []);
    assert_eq!(ready(300), [("w3".to_string(), 0, 300_000)]);
    // This is more likely the end of an outage than that of a start.
    assert_eq!(ready(90_000), []);
}

#[test]
fn a_drain_waits_for_the_pods_of_the_one_before_it() {
    let verdicts = |start: i64| {
        let (table, availability_changes) = slow_pods(start);
        table.cluster().forecast(&availability_changes)
    };
    let quick: Vec<DrainVerdict> = verdicts(50).into_iter().map(|drain| drain.verdict).collect();
    assert_eq!(quick, [DrainVerdict::Ok; 3]);
    let slow = verdicts(1200);
    assert_eq!(slow[0].verdict, DrainVerdict::Ok);
    for drain in &slow[1..] {
        assert_eq!(drain.verdict, DrainVerdict::Slow);
        assert!(drain.ms > 900_000, "{drain:?}");
        assert!(drain.causes[1].text.starts_with("it may exceed its"), "{drain:?}");
    }
}

#[test]
fn a_budget_that_cannot_count_its_pods_blocks_them() {
    let no_controller = "only counts pods with a controller";
    for (spec, why) in [
        (json!({ "maxUnavailable": 1 }), no_controller),
        (json!({ "minAvailable": "50%" }), no_controller),
        (json!({}), "has neither `minAvailable` nor `maxUnavailable`"),
        (json!({ "minAvailable": 1 }), ""),
    ] {
        let mut table = Table::new();
        table.budgets = vec![budget("web", spec, 0)];
        table.pods.iter_mut().for_each(|pod| pod["metadata"]["ownerReferences"] = json!([]));
        let drain = DrainStep { unmanaged: true, timeout: u64::MAX, ..DrainStep::default() };
        let forecast = table.cluster().forecast(&turns_of(&[&["w1"]], &drain)).remove(0);
        assert_eq!(forecast.verdict == DrainVerdict::Blocked, !why.is_empty(), "{forecast:?}");
        if !why.is_empty() {
            assert!(forecast.causes[0].text.contains(why), "{forecast:?}");
            assert!(forecast.causes[0].fix.contains(r#""minAvailable":"#), "{forecast:?}");
        }
    }
}

#[test]
fn the_room_of_a_pod_with_a_negative_priority_is_free() {
    let has_room = |priority: i32| {
        let mut table = Table::new();
        let mut placeholder = pod("spare-1", "w2");
        placeholder["spec"]["priority"] = json!(priority);
        table.pods.push(placeholder);
        table.nodes[1]["status"]["allocatable"]["pods"] = json!("2");

        let cluster = table.cluster();
        cluster.placement.fits(&cluster.pods[0].demand, cluster.placement.node("w2").unwrap())
    };
    assert!(has_room(-10) && !has_room(0));
}
