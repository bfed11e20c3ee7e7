//! The records that each released version has left on clusters and nodes, byte for byte. `tests/released/*/README.md` lists
//! them. A stored simulated run cannot show them, because today's kup rebuilds its cluster.

use super::*;
use crate::support::{Kup, snapshot};

const RUN: &str = "20261121-120305-4f2a";
const SMALL: &str = "1+2@v1.33.4";
const REBOOT: Job = Job { playbook: "node-reboot", given: &[("always", "true")], shape: SMALL };

fn add_lease(run: &SimulatedRun, name: &str, annotations: Value, spec: Value) {
    let metadata = json!({ "name": name, "namespace": "kube-system", "annotations": annotations });
    lock(&run.cluster.world).store.insert("leases", json!({ "metadata": metadata, "spec": spec }));
}

/// Returns the plan of a command on the workers as text, with its warnings and blockers.
async fn review(run: &SimulatedRun) -> String {
    let program = shipped(REBOOT.playbook, "\nstage own { each node in workers { run command \"true\" } }\n");
    let plan = planned(&run.cluster, &run.ports, &program, &[], &[], Path::new("/job")).await;
    format!("{:?} {:?} {}", plan.failed.blockers, plan.failed.risks, json!(*plan.plan))
}

#[tokio::test(start_paused = true)]
async fn the_member_list_of_0_5_0_is_removed() {
    const MANIFEST: &str = "/etc/kubernetes/manifests/kube-apiserver.yaml";
    const FLAG: &str = "--etcd-servers=https://10.0.0.11:2379,https://10.0.0.13:2379";
    let run = untouched("3+1@v1.33.4").await;
    let before = state(&run);
    let shell = run.ports.shells.on("cp2");
    let manifest = async || String::from_utf8(shell.read(MANIFEST).await.unwrap().unwrap()).unwrap();

    let old = manifest().await;
    let own = old.lines().find(|line| line.contains("--etcd-servers=")).unwrap();
    write(&run, "cp2", MANIFEST, &old.replace(own, &format!("{own}\n    - {FLAG}"))).await;
    let mark = format!(r#"{{"addresses":[],"balancer":false,"holders":[],"members":"{FLAG}"}}"#);
    write(&run, "cp2", "/var/lib/kup/out-of-service", &mark).await;
    run.ports.clock.sleep(LOCK).await;

    assert_eq!(
        refusals_of_validate(&run).await,
        ["cp2: out of service (its API server uses all etcd members)"]
    );
    assert_eq!(release(&run, &[]).await.0, Outcome::Done);
    assert_eq!((left(&before, &run), manifest().await), (Vec::new(), old));
}

#[tokio::test(start_paused = true)]
async fn the_missing_after_of_0_5_0_is_named() {
    let run = untouched(SMALL).await;
    let record = r#"{"attachment":"lb.kup at outage","node":"w2"}"#;
    add_lease(&run, "kup-unfinished", json!({ "kup.dev/after-0123456789ab": record }), json!({}));

    let named = refusals_of_validate(&run).await.concat();
    assert!(named.starts_with("w2: ") && named.contains("lb.kup at outage"), "{named}");
}

#[tokio::test(start_paused = true)]
async fn the_test_annotations_of_0_6_0_and_0_7_0_and_the_taint_of_0_8_0_are_removed() {
    let run = untouched(SMALL).await;
    let before = state(&run);
    let facts = r#"{"limit":{"open-files":"1048576 1048576"}}"#;
    let annotations = json!({ "kup.dev/cordoned": RUN, "kup.dev/baseline": facts, "kup.dev/lost": facts });
    patch(&run, "w1", json!({ "metadata": { "annotations": annotations } })).await;
    let taint = json!({ "key": "kup.dev/old", "value": "canary", "effect": "PreferNoSchedule" });
    patch(&run, "w2", json!({ "spec": { "taints": [taint] } })).await;

    assert_eq!(refusals_of_validate(&run).await.len(), 2);
    assert_eq!(release(&run, &[]).await.0, Outcome::Done);
    assert_eq!(left(&before, &run), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn the_regression_of_0_7_0_and_the_crash_loop_of_0_8_0_are_read() {
    let run = untouched(SMALL).await;
    let records = json!({
        "kup.dev/regressions": r#"{"playbook":"Reboot the nodes","facts":{}}"#,
        "kup.dev/crashing": r#"{"until":1799564202,"nodes":{"shop/DaemonSet/agent":["w1"]}}"#,
    });
    add_lease(&run, "kup-unfinished", records, json!({}));

    let root = tempfile::tempdir().unwrap();
    let store = RunStore::new(root.path());
    let reboot = run.only(&[], &REBOOT, &shipped(REBOOT.playbook, "")).await;
    assert_eq!(reboot.begin(&store, None).await, Some(Outcome::Done));
    let events = format!("{:?}", reboot.events(&store));
    assert!(!events.contains("cannot parse"), "{events}");
}

#[tokio::test(start_paused = true)]
async fn the_pending_changes_of_0_7_0_to_0_9_0_are_named() {
    let entry = format!(r#""run":"{RUN}","position":3,"key":"s/w1/run-command","restarts":[],"paths":[]"#);
    let records =
        [RUN.to_string(), format!("[{{{entry}}}]"), format!(r#"[{{{entry},"undo":["run command"]}}]"#)];

    for record in records {
        let run = untouched(SMALL).await;
        assert!(!review(&run).await.contains(RUN));
        write(&run, "w1", "/var/lib/kup/pending-0123456789ab", &record).await;
        assert!(review(&run).await.contains(RUN), "{record}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_expired_lock_of_0_10_0_is_taken_and_the_notes_stay() {
    let run = untouched(SMALL).await;
    let note = r#"{"run":"20261121-120305-4f2a","title":"Reboot the nodes","by":"ops","time":1795262585000,"control_plane":false,"workers":[],"has_more_workers":false}"#;
    let spec = json!({
        "holderIdentity": format!("{RUN}@laptop (ops)"),
        "leaseDurationSeconds": 60,
        "acquireTime": "2020-11-21T12:03:05.000000Z",
        "renewTime": "2020-11-21T12:03:05.000000Z",
        "leaseTransitions": 4,
    });
    add_lease(&run, "kup", json!({ format!("runs.kup.dev/{RUN}"): note }), spec);

    assert_eq!(elsewhere(&run, &REBOOT, &shipped(REBOOT.playbook, "")).await.0, Outcome::Done);
    let notes = runtime::lock::notes::read(&run.ports).await.unwrap();
    let read: operations::record::superseded::ChangingRun = serde_json::from_str(&notes[RUN]).unwrap();
    assert_eq!(read.run, RUN);
    let world = lock(&run.cluster.world);
    assert!(world.store.get("leases", "kube-system", "kup").unwrap()["spec"]["leaseTransitions"] != 4);
}

#[tokio::test(start_paused = true)]
async fn the_workloads_of_0_3_0_are_compared() {
    let run = untouched(SMALL).await;
    let cluster =
        lock(&run.cluster.world).store.get("namespaces", "", "kube-system").unwrap()["metadata"]["uid"]
            .clone();
    let workload = json!({ "kind": "StatefulSet", "name": "shop/gone", "wanted": 3, "ready": 3 });
    let saved =
        json!({ "cluster": cluster, "run": RUN, "at": "2026-11-21T12:03:05Z", "workloads": [workload] });
    run.ports.shells.here().write("/workloads.json", saved.to_string().as_bytes(), 0o600).await.unwrap();

    let root = tempfile::tempdir().unwrap();
    let store = RunStore::new(root.path());
    let job = Job { playbook: "validate", given: &[("before", "/workloads.json")], shape: SMALL };
    let validation = run.only(&[], &job, &shipped(job.playbook, "")).await;
    validation.begin(&store, None).await;
    assert!(format!("{:?}", validation.events(&store)).contains("shop/gone"));
}

/// Such a snapshot has no file with its origin, but its name begins with the UID of its cluster.
#[test]
fn a_snapshot_of_0_10_0_is_restored_once_its_other_cluster_is_accepted() {
    let name = format!("731c9a12-0000-4000-8000-000000000001-{RUN}-cp1-backup-etcd-snapshot.db");
    let kup = Kup::new().with(&name, snapshot());
    let plan = format!("plan std/etcd-restore --sim 1+1@v1.33.4 --set from={name}");

    kup.run(&plan).exits(4).says("foreign-snapshot");
    kup.run(&format!("{plan} --accept foreign-snapshot --why rebuilt")).exits(0);
}
