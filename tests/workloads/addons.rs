//! An add-on that breaks the cluster stops the run before the first worker, and can be undone alone.

use serde_json::json;

use super::*;

const BROKEN: &str = include_str!("../recovery/causes/flannel.yaml");

/// The undo deletes this workload, so a run without the add-on must not wait for it.
const NEW_WORKLOAD: &str = "---
apiVersion: apps/v1
kind: Deployment
metadata: { name: controller, namespace: kube-flannel }
spec:
  replicas: 1
  selector: { matchLabels: { app: controller } }
  template:
    metadata: { labels: { app: controller } }
    spec: { containers: [{ name: controller, image: example.com/controller }] }
";

const ONLY_MANIFEST: &str = "use std/addon\nplaybook \"CNI\"\nstage cni { upgrade addon \"cni.yaml\" }\n";

const CHART: &str = r#"
use std/addon
playbook "Install Cilium"
stage cni { upgrade release "cilium" "cilium/cilium" version="1.18.2" namespace="kube-system" }
stage workers { each node in workers { run command "true" } }
"#;

const UPGRADE: &str = "upgrade v1.34.2 --sim 1+2@v1.33.4 --set addons=cni.yaml --yes";
const UNDO: &str = "rollback --step apply-manifest --yes";

fn has_chart_pods(world: &World) -> bool {
    world.store.list("pods").any(|pod| pod["metadata"]["name"].as_str().unwrap().contains("cilium"))
}

/// Cuts the journal after the first record with a text, as a kill would.
fn kill_at(kup: &Kup, text: &str) {
    let run = std::fs::read_dir(kup.state().join("runs")).unwrap().next().unwrap().unwrap();
    let path = run.path().join("journal.jsonl");
    let journal = std::fs::read_to_string(&path).unwrap();
    let start = journal.find(text).unwrap();
    let end = start + journal[start..].find('\n').unwrap();
    std::fs::write(&path, &journal[..=end]).unwrap();
}

fn paused(faults: &str) -> Kup {
    let kup = Kup::new().with("cni.yaml", format!("{BROKEN}{NEW_WORKLOAD}"));
    let ran = kup.run(&format!("{UPGRADE} {faults}")).exits(3).says("cni.yaml").says("is the likely cause");
    assert!(!ran.stdout.contains("w1 changes drain"), "{}", ran.stdout);

    let first = ran.stderr.lines().find(|line| line.starts_with("next: ")).unwrap();
    assert!(first.starts_with("next: kup rollback") && first.contains("--step apply-manifest"), "{first}");
    kup
}

#[test]
fn the_upgrade_ends_with_a_corrected_manifest() {
    let kup = paused("--fault F82@cp1 --fault F82@w1 --fault F82@w2");
    kup.run("rollback --yes").exits(4).says("--step apply-manifest");
    kup.run("rollback --step cp1/drain --yes").exits(4).says("cannot be undone alone");
    kup.run(UNDO).exits(0).prints("was undone");
    kup.run(UNDO).exits(0).says("already undone");

    std::fs::write(kup.path("cni.yaml"), BROKEN.replace("FLANNELD_IFACE", "POD_NAME")).unwrap();
    kup.run("resume --yes").exits(0).prints("changes apply manifest");
    kup.run(UNDO).exits(4).says("may depend on it");
}

#[test]
fn the_upgrade_ends_without_a_manifest_that_breaks_one_node() {
    let kup = paused("--fault F82@w1");
    kup.run(UNDO).exits(0);
    kup.run("resume --yes").exits(3).says("is the likely cause");
    kup.run(UNDO).exits(0).says("kup skip apply-manifest");

    kup.run("skip apply-manifest --why broken").exits(0);
    kup.run("resume --yes").exits(0);
}

#[test]
fn a_resume_says_that_a_correction_needs_the_undo() {
    let kup = paused("--fault F82@w1").with("cni.yaml", BROKEN.replace("eth1", "eth2"));
    kup.run("resume --yes").exits(3).says("ignores later edits");
}

#[test]
fn one_broken_node_of_many_stops_the_run() {
    let upgrade = UPGRADE.replace("1+2", "1+7");
    let kup = Kup::new().with("cni.yaml", BROKEN);
    kup.run(&format!("{upgrade} --fault F82@w2")).exits(3).says("tests fail on w2").says("--step");
}

#[test]
fn a_daemon_set_that_matches_no_node_stops_the_run() {
    let manifest = BROKEN.replace("hostNetwork: true", "nodeSelector: { os: linus }");
    let kup = Kup::new().with("cni.yaml", manifest).with("p.kup", ONLY_MANIFEST);
    kup.run("run p.kup --sim 1+2@v1.33.4 --yes").exits(3).says("matches no node");
    kup.run(UNDO).exits(0);
}

#[test]
fn a_killed_undo_continues() {
    let kup = paused("--fault F82@w2");
    kup.run(UNDO).exits(0);
    for event in ["undo_done", "undo_started"] {
        kill_at(&kup, event);
        kup.run(UNDO).exits(0).prints("was undone");
    }
}

#[test]
fn a_harmless_manifest_does_not_stop_the_run() {
    Kup::new().with("cni.yaml", BROKEN).run(UPGRADE).exits(0);
}

#[tokio::test(start_paused = true)]
async fn the_undo_of_a_chart_fails_until_the_cluster_has_recovered() {
    let trial = Trial::of(CHART, &shape(2, &[]), &[], |_| ()).await;
    trial.when(has_chart_pods, |world| network_causes::drop_packets(world, "w1"));
    trial.expect(trial.begin().await, Outcome::Paused);
    trial.status_has(&["after `helm upgrade", "--step helm-upgrade"]);

    let plan = &trial.run.stored.plan;
    let step = plan.ids().find(|id| plan.step(*id).action == "helm upgrade").unwrap();
    let undo = Input::RollbackStep { step, by: "ann".into(), why: String::new() };
    trial.run.resume(&trial.store, &ann(), undo.clone()).await;
    trial.status_has(&["the cluster has not recovered", "--step helm-upgrade"]);

    trial.world(|world| world.nodes["w1"].faults.clear());
    trial.run.resume(&trial.store, &ann(), undo).await;
    trial.status_has(&["was undone"]);
    trial.status_lacks("regressed");
}

#[test]
fn an_interrupted_rollout_can_be_undone() {
    let kup = Kup::new().with("cni.yaml", BROKEN).with("p.kup", ONLY_MANIFEST);
    kup.run("run p.kup --sim 1+2@v1.33.4 --yes").exits(0);
    kill_at(&kup, "checking the rollout");

    let status = kup.run("status").stdout;
    let next = Vec::from_iter(status.lines().filter_map(|line| line.strip_prefix("next: kup ")));
    assert!(next[0].starts_with("resume") && next[1].ends_with("--step apply-manifest"), "{status}");
    kup.run(&format!("{} --yes", next[1])).exits(0).prints("was undone");
}

#[test]
fn an_on_delete_daemon_set_is_reported_as_untested_without_a_wait() {
    let manifest = BROKEN.replace("\nspec:", "\nspec:\n  updateStrategy: { type: OnDelete }");
    let kup = Kup::new().with("cni.yaml", manifest).with("p.kup", ONLY_MANIFEST);
    let ran = kup.run("run p.kup --sim 1+2@v1.33.4 --yes").exits(0).says("its update strategy is OnDelete");
    assert!(!ran.stdout.contains("still rolling out"), "{}", ran.stdout);
}

#[tokio::test(start_paused = true)]
async fn the_checkpoint_waits_for_a_daemon_set_that_an_operator_updates() {
    for (faults, outcome) in [("", Outcome::Done), ("F82@w5", Outcome::Paused)] {
        let trial = Trial::of(CHART, &shape(5, &[]), &[], |_| ()).await.with_faults(faults).await;
        trial.when(has_chart_pods, |world| {
            world.store.update("daemonsets", "kube-flannel", "kube-flannel-ds", |set| {
                set["spec"]["template"]["spec"]["containers"][0]["env"] =
                    json!([{ "name": "FLANNELD_IFACE", "value": "eth1" }]);
            });
        });
        trial.expect(trial.begin().await, outcome);

        if outcome == Outcome::Done {
            assert!(trial.journal().contains("kube-flannel-ds is still rolling out"), "{}", trial.journal());
            trial.status_lacks("not fully tested");
        } else {
            trial.status_has(&["after `helm upgrade", "--step helm-upgrade"]);
        }
    }
}
