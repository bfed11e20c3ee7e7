//! An API server uses the other members of etcd only during the turn of its node.

use super::*;

const MEMBERS: &str = "https://10.77.0.11:2379,https://10.77.0.12:2379,https://10.77.0.13:2379";

fn manifest(world: &World, node: &str) -> String {
    world.nodes[node].files.text(MANIFEST).unwrap()
}

fn has_list(world: &World, node: &str) -> bool {
    manifest(world, node).contains(":2379,")
}

fn is_out_of_service(world: &World, node: &str) -> bool {
    world.nodes[node].files.exists("/var/lib/kup/out-of-service")
}

/// Describes each API server that has the list outside of its turn, or that has only its own member while this one restarts.
fn misplaced_lists(world: &World) -> Vec<String> {
    let mut found = Vec::new();
    for node in NODES {
        if has_list(world, node) && !is_out_of_service(world, node) {
            found.push(format!("{node} has the list in service"));
        }
        if world.component_up(node, "kube-apiserver") && !world.etcd.is_up(node) && !has_list(world, node) {
            found.push(format!("{node} hangs"));
        }
    }
    found
}

/// Returns the manifests of all API servers.
fn manifests(cluster: &Cluster) -> [String; 3] {
    NODES.map(|node| manifest(&lock(&cluster.world), node))
}

#[test]
fn by_default_no_server_waits_for_its_member_and_nothing_of_the_list_stays() {
    sim::runtime().block_on(async {
        let cluster = cluster("");
        let before = manifests(&cluster);
        let misplaced = watch(&cluster, misplaced_lists);
        run(&cluster, MINOR, &[TARGET]).await;

        assert_eq!(*misplaced.lock().unwrap(), BTreeSet::new());
        assert_eq!(manifests(&cluster), before.map(|text| text.replace("v1.33.4", "v1.34.2")));
        assert!(!configuration(&cluster).contains("etcd-servers"));
        for node in NODES {
            // The list goes while the static pods are stopped anyway.
            let all = commands(&cluster, node);
            assert!(all.lines().any(is_etcd_last), "{all}");
            assert!(!all.lines().any(|line| line.starts_with("mv ") && line.ends_with(MANIFEST)), "{all}");

            let world = lock(&cluster.world);
            assert!(world.nodes[node].etcd_certificates > Duration::from_hours(24 * 365), "{node}");
            assert!(world.etcd.members[node].version.starts_with("3.6."));
            assert!(!world.nodes[node].files.exists("/run/kup/patches"));
        }
    });
}

#[test]
fn without_the_graceful_stop_the_list_goes_before_the_node_returns() {
    sim::runtime().block_on(async {
        let cluster = cluster("");
        let misplaced = watch(&cluster, misplaced_lists);
        let disturbed = watch(&cluster, disturbed_clients);
        run(&cluster, MINOR, &[TARGET, LEAVE, JOIN, ("turn_off", "graceful_stop")]).await;

        assert!(!misplaced.lock().unwrap().iter().any(|text| text.contains("in service")));
        assert_eq!(*disturbed.lock().unwrap(), BTreeSet::new());
        assert_eq!(NODES.map(|node| flag(&cluster, node, "etcd-servers")), [[OWN_MEMBER]; 3]);
        let all = commands(&cluster, "cp2");
        assert!(all.lines().any(is_etcd_last) && !all.contains("systemctl stop kubelet"), "{all}");
    });
}

#[test]
fn a_patch_release_two_members_and_the_setting_keep_the_order_of_kubeadm() {
    let jobs: [(&str, &str, Given); 3] = [
        ("3+0@v1.33.4", "kubeadm-patch", &[("target", "v1.33.5")]),
        ("2+0@v1.33.4", MINOR, &[TARGET]),
        ("3+0@v1.33.4", MINOR, &[TARGET, ("turn_off", "member_list")]),
    ];
    for (shape, playbook, given) in jobs {
        sim::runtime().block_on(async {
            let cluster = Cluster::start(Shape::parse(shape).unwrap(), 7, Vec::new());
            run(&cluster, playbook, given).await;
            let all = commands(&cluster, "cp2");
            assert!(all.contains("kubeadm upgrade node") && !all.contains("--etcd-upgrade"), "{all}");
        });
    }
}

#[test]
fn after_a_kill_the_plan_names_the_list_and_each_next_run_removes_it() {
    let next_runs: [(&str, Given); 2] = [("release", &[]), (MINOR, &[TARGET])];
    for (playbook, given) in next_runs {
        sim::runtime().block_on(async {
            let cluster = cluster("");
            let root = tempfile::tempdir().unwrap();
            let store = RunStore::new(root.path());
            let job = Job { playbook: MINOR, given: &[TARGET], shape: "" };
            let killed = SimulatedRun::on(cluster.clone(), &job, &shipped(MINOR, "")).await;
            tokio::select! {
                outcome = killed.begin(&store, None) => panic!("{outcome:?}"),
                () = until(&cluster, |world| has_list(world, "cp2")) => {}
            }
            // kubeadm ends by itself, and the lock expires.
            tokio::time::sleep(Duration::from_secs(600)).await;
            assert!(has_list(&lock(&cluster.world), "cp2"));
            assert!(said(&cluster, MINOR, &[TARGET]).await.contains("its API server uses all etcd members"));
            assert_eq!(blockers(&cluster, MINOR, &[TARGET]).await, "");

            let job = Job { playbook, given, shape: "" };
            let next = killed.again(&job, &shipped(playbook, "")).await;
            assert_eq!(next.begin(&store, None).await, Some(Outcome::Done), "{playbook}");
            assert_eq!(
                NODES.map(|node| flag(&cluster, node, "etcd-servers")),
                [[OWN_MEMBER]; 3],
                "{playbook}"
            );
            let world = lock(&cluster.world);
            assert!(world.component_up("cp2", "kube-apiserver") && !is_out_of_service(&world, "cp2"));
        });
    }
}

#[test]
fn an_upgrade_that_has_ended_before_etcd_is_not_done() {
    sim::runtime().block_on(async {
        let cluster = cluster("");
        run(&cluster, MINOR, &[TARGET]).await;
        lock(&cluster.world).nodes["cp2"].files.write("/var/lib/kup/etcd-is-last", "", 0o600);
        let changed = run(&cluster, MINOR, &[TARGET]).await;
        assert!(changed.contains(&"control_plane/cp2/kubeadm-upgrade-node".to_string()), "{changed:?}");
        assert_eq!(run(&cluster, MINOR, &[TARGET]).await, [""; 0]);
    });
}

/// Returns a cluster that has the list as kup 0.4.0 has left it.
async fn with_lasting_list() -> Cluster {
    let cluster = cluster("");
    let list = format!("apiServer:\n  extraArgs:\n  - name: etcd-servers\n    value: {MEMBERS}");
    edit_configuration(&cluster, "apiServer: {}", &list);
    run(&cluster, MINOR, &[TARGET]).await;
    assert_eq!(NODES.map(|node| flag(&cluster, node, "etcd-servers")), [[MEMBERS]; 3]);
    assert!(commands(&cluster, "cp2").lines().any(is_etcd_last));
    cluster
}

#[test]
fn a_lasting_list_gets_a_warning_whose_command_removes_it() {
    const PATCH: Given = &[("target", "v1.34.3")];
    const OWN: Given = &[("members", "own"), LEAVE, JOIN];
    const HINT: &str = "`kup run std/etcd-servers --set members=own`";
    sim::runtime().block_on(async {
        let cluster = with_lasting_list().await;
        assert!(said(&cluster, MINOR, PATCH).await.contains(HINT));
        assert_eq!(blockers(&cluster, MINOR, PATCH).await, "");

        let disturbed = watch(&cluster, disturbed_clients);
        run(&cluster, "etcd-servers", OWN).await;
        assert_eq!(*disturbed.lock().unwrap(), BTreeSet::new());
        assert_eq!(NODES.map(|node| flag(&cluster, node, "etcd-servers")), [[OWN_MEMBER]; 3]);
        assert!(!configuration(&cluster).contains("etcd-servers"));

        assert!(!said(&cluster, MINOR, PATCH).await.contains(HINT));
        assert_eq!(blockers(&cluster, MINOR, PATCH).await, "");
        assert_eq!(run(&cluster, "etcd-servers", OWN).await, [""; 0]);
    });
}

/// Lets the list of members have an address that no member has, as after the replacement of cp3.
fn make_list_stale(cluster: &Cluster) {
    edit_configuration(cluster, "10.77.0.13", "10.77.0.99");
    for node in NODES {
        let mut world = lock(&cluster.world);
        let text = world.nodes[node].files.text(MANIFEST).unwrap();
        let stale = text.replace("https://10.77.0.13:2379", "https://10.77.0.99:2379");
        world.nodes[node].files.write(MANIFEST, stale + "# stale\n", 0o600);
    }
}

#[test]
fn preflight_finds_a_stale_list_and_a_playbook_repairs_it() {
    const PATCH: Given = &[("target", "v1.34.3")];
    let repairs: [(&str, Given); 2] = [("etcd-servers", &[]), ("node-replace", &[("old", "cp3")])];
    for (playbook, given) in repairs {
        sim::runtime().block_on(async {
            let cluster = with_lasting_list().await;
            make_list_stale(&cluster);
            let said = blockers(&cluster, MINOR, PATCH).await;
            assert!(said.contains("lists https://10.77.0.99:2379, which is not an etcd member"), "{said}");
            assert!(said.contains("`kup run std/etcd-servers`"), "{said}");

            run(&cluster, playbook, given).await;
            assert_eq!(NODES.map(|node| flag(&cluster, node, "etcd-servers")), [[MEMBERS]; 3], "{playbook}");
            assert_eq!(blockers(&cluster, MINOR, PATCH).await, "");
        });
    }
}
