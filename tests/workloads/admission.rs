//! kup evicts no pod whose replacement the API server would refuse.

use serde_json::json;
use sim::world::ServiceBackend;

use super::*;

const FINDING: &str = "webhook@certs-w1.shop.io";
const CAUSE: &str = "x509: certificate has expired";

/// Returns a reboot whose webhook has expired after the plan.
async fn expired(given: Given) -> Trial {
    Trial::prepared(&shape(2, &[]), given, |_| ()).await.with_faults("F74@w1").await
}

fn set_webhook(world: &mut World, backend: ServiceBackend) {
    let annotations = json!({ (ServiceBackend::ANNOTATION): backend });
    patch(world, "services", "default/certs-w1", json!({ "metadata": { "annotations": annotations } }));
}

fn set_quota(world: &mut World, pods: &str) {
    let metadata = json!({ "name": "team", "namespace": "shop" });
    world.store.create(
        json!({ "kind": "ResourceQuota", "metadata": metadata, "spec": { "hard": { "pods": pods } } }),
    );
}

#[test]
fn a_refusal_blocks_only_a_plan_that_evicts_the_pod() {
    let plan = "plan std/node-reboot --set always=true --sim 1+2@v1.33.4 --fault F74@w1";
    let kup = Kup::new();
    kup.run(plan).exits(4).says("rejects new pods for Deployment default/login-w1").says(CAUSE).says(FINDING);
    for option in
        ["--set which=w2", "--set turn_off=admission_test", "--accept webhook@certs-w1.shop.io --why known"]
    {
        kup.run(&format!("{plan} {option}")).exits(0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_refusal_keeps_the_node_in_service_until_its_repair() {
    let trial = expired(&[]).await;
    let lowest = trial.lowest("login-w1");
    assert_eq!([trial.begin().await, trial.resume().await], [Outcome::Paused; 2]);
    assert_eq!((lowest(), trial.world(|world| is_cordoned(world, "w1"))), (1, false));
    trial.status_has(&["default/login-w1", CAUSE]);

    trial.run.cluster.repair("w1");
    trial.expect(trial.resume().await, Outcome::Done);
}

#[tokio::test(start_paused = true)]
async fn without_the_test_the_pause_shows_failed_create_and_proposes_no_rollback() {
    let trial = expired(&[("turn_off", "admission_test")]).await;
    trial.expect(trial.begin().await, Outcome::Paused);
    assert_eq!(trial.world(|world| ready(world, "login-w1")), 0);
    trial.status_has(&["FailedCreate", CAUSE]);
    trial.status_lacks("kup rollback");

    trial.run.cluster.repair("w1");
    tokio::time::sleep(Duration::from_secs(1000)).await;
    trial.expect(trial.resume().await, Outcome::Done);
}

#[tokio::test(start_paused = true)]
async fn the_pause_for_a_statefulset_shows_its_event() {
    let trial = Trial::new(&shape(2, &[r#"name = "db", kind = "StatefulSet", replicas = 2"#])).await;
    trial.at_cordon("w1", |world| set_quota(world, "1"));
    trial.expect(trial.begin().await, Outcome::Paused);
    trial.status_has(&["FailedCreate", "exceeded quota: team"]);
    trial.status_lacks("kup rollback");
}

#[tokio::test(start_paused = true)]
async fn a_full_quota_and_the_claims_of_a_statefulset_are_no_refusal() {
    let database = r#"name = "db", kind = "StatefulSet", local_volumes = ["w1"]"#;
    let trial = Trial::prepared(&shape(2, &[r#"name = "web", replicas = 2"#, database]), &[], |world| {
        set_quota(world, "3");
        world.store.update("statefulsets", "shop", "db", |set| {
            let claim = set["spec"]["volumeClaimTemplates"][0]["metadata"]["name"].clone();
            set["spec"]["template"]["spec"]["containers"][0]["volumeMounts"] =
                json!([{ "name": claim, "mountPath": "/data" }]);
        });
    })
    .await;
    trial.expect(trial.begin().await, Outcome::Done);
    trial.status_lacks("admission was not tested");
}

#[tokio::test(start_paused = true)]
async fn a_quota_that_the_eviction_does_not_free_is_a_refusal() {
    let trial =
        Trial::prepared(&shape(2, &[r#"name = "web", replicas = 2"#]), &[], |world| set_quota(world, "1"))
            .await;
    trial.expect(trial.begin().await, Outcome::Paused);
    assert_eq!(trial.world(|world| ready(world, "web")), 2);
    trial.status_has(&["exceeded quota: team", "admission@shop/Deployment/web"]);
}

#[tokio::test(start_paused = true)]
async fn a_policy_that_admits_only_the_pods_of_controllers_is_no_refusal() {
    let trial = expired(&[]).await;
    trial.world(|world| set_webhook(world, ServiceBackend::OnlyControllers));
    trial.expect(trial.begin().await, Outcome::Done);
}

#[tokio::test(start_paused = true)]
async fn a_required_webhook_can_leave_the_only_worker_with_its_client() {
    let trial = Trial::new(&shape(1, &[])).await.with_faults("F74@w1").await;
    trial.world(|world| set_webhook(world, ServiceBackend::Accepts));
    trial.expect(trial.begin().await, Outcome::Done);
    assert_eq!(trial.world(|world| ready(world, "login-w1")), 1);
}

#[tokio::test(start_paused = true)]
async fn a_policy_that_exempts_administrators_is_a_refusal() {
    let trial = expired(&[]).await;
    trial.world(|world| set_webhook(world, ServiceBackend::OnlyAdministrators));
    trial.expect(trial.begin().await, Outcome::Paused);
    assert_eq!(trial.world(|world| ready(world, "login-w1")), 1);
    trial.status_has(&["the label `team` is required"]);
}

#[tokio::test(start_paused = true)]
async fn without_impersonation_a_policy_about_the_creator_is_a_gap() {
    let mut trial = expired(&[]).await;
    trial.world(|world| set_webhook(world, ServiceBackend::OnlyControllers));
    permissions::refuse(&mut trial, &["/selfsubjectreviews"]);
    trial.expect(trial.begin().await, Outcome::Done);
    trial.status_has(&["rejects pods from kup's user", "`impersonate`"]);
}

#[tokio::test(start_paused = true)]
async fn a_failed_self_review_does_not_change_the_result() {
    for (policy, outcome) in [
        (ServiceBackend::OnlyAdministrators, Outcome::Paused),
        (ServiceBackend::OnlyControllers, Outcome::Done),
    ] {
        let mut trial = expired(&[]).await;
        trial.world(|world| set_webhook(world, policy));
        permissions::refuse_if(&mut trial, http::StatusCode::SERVICE_UNAVAILABLE, |address| {
            address.contains("/selfsubjectreviews")
        });
        trial.expect(trial.begin().await, outcome);
        assert_eq!(trial.world(|world| ready(world, "login-w1")), 1);
        trial.status_lacks("admission was not tested");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_lists_all_refused_workloads_of_its_node() {
    let workloads = [r#"name = "web", replicas = 2"#, r#"name = "api", replicas = 2"#];
    let trial = Trial::prepared(&shape(1, &workloads), &[], |world| set_quota(world, "1")).await;
    trial.expect(trial.begin().await, Outcome::Paused);
    trial.status_has(&[
        "also blocking the drain: Deployment shop/",
        "shop/Deployment/web",
        "shop/Deployment/api",
    ]);
}

#[tokio::test(start_paused = true)]
async fn a_scale_down_just_before_the_recovery_timeout_ends_the_wait() {
    let trial = Trial::prepared(
        &shape(2, &[r#"name = "web", replicas = 2"#]),
        &[("recovery_timeout", "15s")],
        |_| (),
    )
    .await;
    trial.at_cordon("w1", |world| set_quota(world, "1"));
    let world = trial.run.cluster.world.clone();
    tokio::spawn(async move {
        // The wait begins with the uncordon.
        for cordoned in [true, false] {
            while is_cordoned(&lock(&world), "w1") != cordoned {
                tokio::time::sleep(MOMENT).await;
            }
        }
        tokio::time::sleep(Duration::from_secs(12)).await;
        patch(&mut lock(&world), "deployments", "shop/web", json!({ "spec": { "replicas": 0 } }));
    });
    trial.expect(trial.begin().await, Outcome::Done);
}
