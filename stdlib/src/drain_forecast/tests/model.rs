//! What the model reads from pods, and when it doubts itself.

use super::*;

/// Returns two workers with 8 CPUs, each with two pods that have this spec. Their PDB lets one be missing.
fn four_pods(spec: &Json) -> Table {
    let mut table = Table::new();
    table.pods.push(pod("web-4", "w2"));
    table.pods.iter_mut().for_each(|pod| json_patch::merge(&mut pod["spec"], spec));
    table.budgets = vec![budget("web", json!({ "maxUnavailable": 1 }), 4)];
    table
}

fn container(name: &str, cpu: &str) -> Json {
    json!({ "name": name, "resources": { "requests": { "cpu": cpu } } })
}

fn cpus(cpu: &str) -> Json {
    json!({ "containers": [container("main", cpu)] })
}

fn with(mut spec: Json, more: &Json) -> Json {
    json_patch::merge(&mut spec, more);
    spec
}

fn other(name: &str, node: &str, spec: &Json) -> Json {
    with(pod(name, node), &json!({ "spec": spec }))
}

fn apart_from(workload: &str, more: &Json) -> Json {
    let rule = json!({ "labelSelector": { "matchLabels": { "app": workload } }, "topologyKey": "kubernetes.io/hostname" });
    json!({ "affinity": { "podAntiAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": [with(rule, more)] } } })
}

fn is_blocked(cluster: &ForecastCluster) -> bool {
    let drain = DrainStep { timeout: u64::MAX, ..DrainStep::default() };
    cluster.forecast(&turns_of(&[&["w1"]], &drain))[0].verdict == DrainVerdict::Blocked
}

fn unchecked(cluster: &ForecastCluster) -> String {
    cluster.unchecked_room(&HashSet::from(["w1"]), &[]).join("; ")
}

fn first_pod_fits_on_w2(table: &Table) -> bool {
    let cluster = table.cluster();
    cluster.placement.fits(&cluster.pods[0].demand, cluster.placement.node("w2").unwrap())
}

#[test]
fn all_kinds_of_requests_fill_a_node() {
    let sidecar = with(container("proxy", "2"), &json!({ "restartPolicy": "Always" }));
    let init = container("init", "2");
    let rows = [
        (cpus("4"), true),
        (cpus("2"), false),
        (with(cpus("2"), &json!({ "overhead": { "cpu": "2" } })), true),
        (json!({ "resources": { "requests": { "cpu": "4" } } }), true),
        (json!({ "resources": { "limits": { "cpu": "4" } } }), true),
        (with(cpus("2"), &json!({ "resources": { "requests": { "cpu": "2" } } })), false),
        (with(cpus("2"), &json!({ "resources": { "limits": { "cpu": "4" } } })), false),
        (json!({ "initContainers": [sidecar, init] }), true),
        (json!({ "initContainers": [init, sidecar] }), false),
    ];
    for (spec, is_full) in rows {
        let cluster = four_pods(&spec).cluster();
        assert_eq!((is_blocked(&cluster), unchecked(&cluster).as_str()), (is_full, ""), "{spec}");
    }
}

#[test]
fn a_constraint_that_running_pods_violate_blocks_nothing() {
    let main = |key: &str, value: Json| json!({ "containers": [{ "name": "main", key: value }] });
    let rows = [
        (main("resources", json!({ "limits": { "nvidia.com/gpumem": "3000" } })), "`nvidia.com/gpumem`"),
        (cpus("5"), "allocatable `cpu`"),
        (main("ports", json!([{ "containerPort": 80, "hostPort": 80 }])), "share host port 80/TCP"),
        (apart_from("web", &json!({})), "violate their anti-affinity"),
        (
            apart_from("web", &json!({ "namespaceSelector": { "matchLabels": { "a": "b" } } })),
            "`namespaceSelector`",
        ),
        (with(cpus("4"), &json!({ "schedulerName": "volcano" })), "the scheduler `volcano`"),
        (with(cpus("4"), &json!({ "resourceClaims": [{ "name": "gpu" }] })), "resource claims"),
    ];
    for (spec, why) in rows {
        let cluster = four_pods(&spec).cluster();
        let said = unchecked(&cluster);
        assert!(said.starts_with("room for shop/web was not checked") && said.contains(why), "{said}");
        assert!(!is_blocked(&cluster), "{spec}");
    }
}

#[test]
fn the_other_constraints_still_block() {
    let requests = json!({ "requests": { "cpu": "4", "nvidia.com/gpumem": "3000" } });
    assert!(is_blocked(
        &four_pods(&json!({ "containers": [{ "name": "main", "resources": requests }] })).cluster()
    ));

    // Another workload overfills a third node.
    let mut table = four_pods(&cpus("4"));
    table.nodes.push(node("w3"));
    table.pods.push(other("batch-1", "w3", &cpus("9")));
    assert!(is_blocked(&table.cluster()));

    // The taints came after the pods.
    let mut table = four_pods(&json!({ "schedulerName": "volcano" }));
    for node in &mut table.nodes {
        node["spec"]["taints"] = json!([{ "key": "old", "effect": "NoSchedule" }]);
    }
    assert!(is_blocked(&table.cluster()));
}

#[test]
fn an_unchecked_pod_without_room_takes_none_from_others() {
    let mut table = four_pods(&cpus("1"));
    table.pods.push(other("train-1", "w1", &with(cpus("6"), &json!({ "schedulerName": "volcano" }))));
    table.pods.push(other("db-1", "w2", &cpus("2")));
    assert!(!is_blocked(&table.cluster()));
}

#[test]
fn only_a_pod_that_preempts_gets_the_room_of_placeholders() {
    for (policy, expected) in [("PreemptLowerPriority", false), ("Never", true)] {
        let mut table = four_pods(&with(cpus("2"), &json!({ "preemptionPolicy": policy })));
        let placeholder = with(cpus("4"), &json!({ "priority": -10 }));
        table.pods.extend([other("spare-1", "w1", &placeholder), other("spare-2", "w2", &placeholder)]);
        assert_eq!(is_blocked(&table.cluster()), expected, "{policy}");
    }
}

#[test]
fn host_ports_conflict_only_on_the_same_address() {
    let on = |address: &str| json!({ "containers": [{ "name": "main", "ports": [{ "containerPort": 80, "hostPort": 80, "hostIP": address }] }] });
    let rows = [
        ("10.0.0.1", "10.0.0.2", true),
        ("10.0.0.1", "10.0.0.1", false),
        ("10.0.0.1", "0.0.0.0", false),
        ("", "10.0.0.1", false),
    ];
    for (own, others, fits) in rows {
        let table = Table {
            pods: vec![other("web-1", "w1", &on(own)), other("db-1", "w2", &on(others))],
            ..Table::new()
        };
        assert_eq!(first_pod_fits_on_w2(&table), fits, "{own} beside {others}");
    }
}

#[test]
fn only_an_empty_namespace_selector_is_known() {
    for (selector, fits) in [(json!({}), false), (json!({ "matchLabels": { "team": "a" } }), true)] {
        let web = other("web-1", "w1", &apart_from("db", &json!({ "namespaceSelector": selector })));
        let table = Table { pods: vec![web, pod("db-1", "w2")], ..Table::new() };
        assert_eq!(first_pod_fits_on_w2(&table), fits, "{selector}");
    }
}

#[test]
fn a_resized_pod_returns_with_the_requests_of_its_template() {
    // Each row has the metadata and the CPUs of the pods on w1, and their template. w2 has 3 free CPUs.
    let none = json!({ "containers": [{ "name": "main" }] });
    let rows = [
        (json!({ "generation": 2 }), "4", cpus("1"), false),
        (json!({}), "4", cpus("1"), false),
        (json!({ "generation": 2 }), "1", cpus("4"), true),
        // Admission has set the requests, and will do so again.
        (json!({ "generation": 2 }), "4", none, true),
        (json!({ "generation": 1 }), "4", cpus("1"), true),
        (json!({ "generation": 2, "annotations": { "vpaUpdates": "cpu" } }), "4", cpus("1"), true),
        (json!({ "generation": 1 }), "1", cpus("4"), false),
        (json!({}), "1", cpus("4"), false),
    ];
    for (metadata, cpu, template, expected) in rows {
        let mut table = Table::new();
        for pod in &mut table.pods {
            let cpu = if pod["spec"]["nodeName"] == "w1" { cpu } else { "5" };
            json_patch::merge(pod, &json!({ "metadata": metadata, "spec": cpus(cpu) }));
        }
        let mut cluster = table.cluster();
        let controller =
            Controller::new(&json!({ "spec": { "replicas": 3, "template": { "spec": template } } }));
        cluster.expect_waits(true, HashMap::from([("shop/Deployment/web".to_string(), controller)]));
        assert_eq!(is_blocked(&cluster), expected, "{metadata} {cpu} {template}");
    }
}

#[test]
fn the_pod_of_a_daemon_set_can_be_preempted() {
    for (cpu, priority, expected) in [("4", 0, 1), ("2", 0, 0), ("4", 1000, 0)] {
        let mut table = Table { pods: Vec::new(), budgets: Vec::new(), ..Table::new() };
        for node in ["w1", "w2"] {
            table.pods.push(other(
                &format!("web-{node}"),
                node,
                &with(cpus(cpu), &json!({ "priority": 1000 })),
            ));
            let mut agent =
                other(&format!("logs-{node}"), node, &with(cpus(cpu), &json!({ "priority": priority })));
            json_patch::merge(
                &mut agent["metadata"]["ownerReferences"][0],
                &json!({ "kind": "DaemonSet", "name": "logs" }),
            );
            table.pods.push(agent);
        }
        let daemon_sets = BTreeSet::from(["shop/logs".to_string()]);
        let cluster = table.with_pods(ForecastObjects {
            nodes: read(&table.nodes),
            daemon_sets,
            ..ForecastObjects::default()
        });
        let seen =
            cluster.play(&turns_of(&[&["w1"]], &DrainStep { timeout: u64::MAX, ..DrainStep::default() }));
        assert_eq!(seen.preemptions.len(), expected, "{cpu} CPUs, priority {priority}");
    }
}
