//! A Deployment with one replica gets its new pod before the old one is evicted, if the user asks for it.

use serde_json::json;

use super::*;
use crate::support::tier;

const SINGLE: &str = r#"name = "web", startup = "20s""#;
const SURGE: Given = &[("surge", "true"), ("batch", "1")];

/// Returns what a run must not change: the `spec` and the generation of the Deployment, and the owners of its pods.
fn deployment(world: &mut World) -> Value {
    let object = world.store.get("deployments", "shop", "web").unwrap();
    let owners: Vec<Value> =
        pods(world, "web").iter().map(|pod| pod["metadata"]["ownerReferences"].clone()).collect();
    json!([object["spec"], object["metadata"]["generation"], owners])
}

/// Returns the lowest number of ready pods during a run, after a patch of the Deployment.
async fn lowest(given: Given, change: Value) -> usize {
    let prepare = |world: &mut World| {
        for (name, mode) in [("alone", "ReadWriteOnce"), ("shared", "ReadWriteMany")] {
            let metadata = json!({ "namespace": "shop", "name": name });
            let claim = json!({ "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": { "accessModes": [mode] } });
            world.store.create(claim);
        }
        patch(world, "deployments", "shop/web", change);
    };
    let trial = Trial::prepared(&shape(2, &[SINGLE]), given, prepare).await;
    let before = trial.world(deployment);
    let lowest = trial.lowest("web");
    assert_eq!(trial.begin().await, Outcome::Done);
    assert_eq!(trial.world(deployment), before);
    lowest()
}

#[tokio::test(start_paused = true)]
async fn a_setting_or_an_annotation_asks_for_it() {
    let annotation = |value: &str| json!({ "metadata": { "annotations": { "kup.dev/surge": value } } });
    assert_eq!(lowest(&[], json!({})).await, 0);
    assert_eq!(lowest(SURGE, json!({})).await, 1);
    assert_eq!(lowest(&[], annotation("true")).await, 1);
    assert_eq!(lowest(SURGE, annotation("false")).await, 0);
    assert_eq!(lowest(&[], annotation("True")).await, 1);
    assert_eq!(lowest(SURGE, annotation("No")).await, 0);
}

#[tokio::test(start_paused = true)]
async fn two_pods_never_run_if_the_workload_cannot_have_this() {
    let volume = |claim: &str| {
        let volumes = json!([{ "name": "data", "persistentVolumeClaim": { "claimName": claim } }]);
        json!({ "spec": { "template": { "spec": { "volumes": volumes } } } })
    };
    assert_eq!(
        lowest(SURGE, json!({ "spec": { "strategy": { "type": "Recreate", "rollingUpdate": null } } })).await,
        0
    );
    assert_eq!(lowest(SURGE, volume("alone")).await, 0);
    assert_eq!(lowest(SURGE, volume("shared")).await, 1);
}

#[tokio::test(start_paused = true)]
async fn the_deployment_is_as_it_was_after_a_kill_at_any_change() {
    let points = tier::sweep(1..=400, 100);
    for (changes, goes_back) in points.into_iter().flat_map(|changes| [(changes, false), (changes, true)]) {
        let trial = Trial::prepared(&shape(2, &[SINGLE]), SURGE, |_| ()).await;
        let before = trial.world(deployment);
        let lowest = trial.lowest("web");
        if !trial.is_killed_after(changes).await {
            return assert!(changes > 8);
        }
        let outcome = if goes_back { trial.roll_back().await } else { trial.resume().await };
        tokio::time::sleep(Duration::from_secs(60)).await;
        let case = format!("{outcome:?} after {changes} changes");
        assert_eq!(outcome, if goes_back { Outcome::Compensated } else { Outcome::Done }, "{case}");
        assert_eq!((trial.world(deployment), lowest()), (before, 1), "{case}");
    }
    panic!("the run makes more changes than the sweep covers");
}

#[tokio::test(start_paused = true)]
async fn the_old_pod_stays_if_the_new_one_never_works() {
    let trial = Trial::prepared(&shape(2, &[r#"name = "web", startup = "720h""#]), SURGE, |_| ()).await;
    let before = trial.world(deployment);
    let lowest = trial.lowest("web");
    assert_eq!(trial.begin().await, Outcome::Paused);
    assert_eq!(trial.roll_back().await, Outcome::Compensated);
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!((trial.world(deployment), lowest()), (before, 1));
}

#[test]
fn a_run_can_continue_directly_after_a_surge_has_failed() {
    let kup = Kup::new().with("p.kup", REBOOT).with("c.toml", shape(2, &[SINGLE]));
    let paused = kup.run("run p.kup --sim c.toml --set surge=true --fault F52@w2 --yes").exits(3);
    assert!(!paused.stderr.contains("dropped to 0 of 1"), "{}", paused.stderr);

    let resumed = kup.run("resume --yes").exits(3).prints("is starting a surge pod");
    assert!(!resumed.stdout.contains("no controller"), "{}", resumed.stdout);
}

#[tokio::test(start_paused = true)]
async fn a_plan_warns_of_an_annotation_without_an_effect() {
    for (key, value, warning) in [
        ("kup.dev/surge", "False", None),
        ("kup.dev/health", "Ignore", None),
        ("kup.dev/surge", "never", Some("is neither `true` nor `false`")),
        ("kup.dev/health", "skip", Some("the only value is `ignore`")),
        ("kup.dev/Surge", "true", Some("did you mean `kup.dev/surge`")),
    ] {
        let annotate = |world: &mut World| {
            patch(world, "deployments", "shop/web", json!({ "metadata": { "annotations": { key: value } } }));
        };
        let warnings = Trial::prepared(&shape(2, &[SINGLE]), SURGE, annotate).await.forecast().await.warnings;
        assert_eq!(warnings.len(), usize::from(warning.is_some()), "{key}: {warnings:?}");
        assert!(
            warning
                .is_none_or(|text| warnings[0].text.contains(text) && warnings[0].text.contains("shop/web"))
        );
    }
}
