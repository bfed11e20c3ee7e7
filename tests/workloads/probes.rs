//! Dry runs and test pods meet slow webhooks and strict policies, which the simulator lacks.

use http::{Request, Response};
use kube::client::Body;
use serde_json::json;
use sim::world::FaultKind;
use tokio::time::Instant;

use super::node_test::with_fault;
use super::*;
use crate::support::simulation::session;

/// A delay, and the response that replaces the simulator's.
type Answer = (Duration, Option<(u16, Value)>);

/// Shows the body of each POST request for a path to `answer`.
fn intercept(trial: &mut Trial, path: &'static str, answer: impl FnMut(&Value) -> Answer + Send + 'static) {
    let client = trial.run.ports.kube.clone().unwrap();
    let answer = Arc::new(Mutex::new(answer));
    let service = tower::service_fn(move |request: Request<Body>| {
        let (client, answer) = (client.clone(), answer.clone());
        async move {
            if request.method() != http::Method::POST || !request.uri().path().ends_with(path) {
                return client.send(request).await;
            }
            let (head, body) = request.into_parts();
            let body = body.collect_bytes().await?;
            let (delay, response) = lock(&answer)(&serde_json::from_slice(&body).unwrap());
            tokio::time::sleep(delay).await;
            match response {
                Some((code, body)) => Ok(Response::builder()
                    .status(code)
                    .body(Body::from(body.to_string().into_bytes()))
                    .unwrap()),
                None => client.send(Request::from_parts(head, Body::from(body))).await,
            }
        }
    });
    trial.run.ports.kube = Some(kube::Client::new(service, "default"));
}

fn error(code: u16, message: &str) -> (u16, Value) {
    (code, json!({ "kind": "Status", "status": "Failure", "code": code, "message": message }))
}

async fn with_workloads(count: usize) -> Trial {
    let workloads = Vec::from_iter((0..count).map(|number| format!("name = \"app{number:02}\"")));
    let shape = shape(4, &Vec::from_iter(workloads.iter().map(String::as_str)));
    Trial::prepared(&shape, &[("batch", "2")], |_| ()).await
}

#[tokio::test(start_paused = true)]
async fn a_slow_webhook_gets_one_dry_run_at_a_time_and_every_workload_is_tested() {
    const WORK: Duration = Duration::from_secs(6);
    let mut trial = with_workloads(16).await;
    let calls = Arc::new(Mutex::new(Vec::new()));
    let seen = calls.clone();
    intercept(&mut trial, "/shop/pods", move |pod| {
        lock(&seen).push((Instant::now(), pod["metadata"]["labels"]["app"].to_string()));
        (WORK, None)
    });
    trial.expect(trial.begin().await, Outcome::Done);

    let calls = lock(&calls);
    assert!(calls.windows(2).all(|pair| pair[1].0 >= pair[0].0 + WORK));
    assert_eq!(std::collections::BTreeSet::from_iter(calls.iter().map(|(_, app)| app)).len(), 16);
}

#[tokio::test(start_paused = true)]
async fn a_webhook_that_always_times_out_blocks_the_drain() {
    let mut trial = with_workloads(16).await;
    let message = "failed calling webhook \"verifier\": context deadline exceeded";
    intercept(&mut trial, "/shop/pods", move |_| (Duration::from_secs(10), Some(error(500, message))));
    trial.expect(trial.begin().await, Outcome::Paused);
    assert_eq!(trial.drained(), [""; 0]);
    trial.status_has(&["webhook@verifier"]);
}

#[tokio::test(start_paused = true)]
async fn a_denial_under_other_groups_is_one_warning() {
    for (group, outcome, warnings) in
        [("admins", Outcome::Done, 1), ("system:serviceaccounts", Outcome::Paused, 0)]
    {
        let mut trial = with_workloads(4).await;
        intercept(&mut trial, "/selfsubjectreviews", move |_| {
            let user = json!({ "username": "system:serviceaccount:kube-system:replicaset-controller", "groups": [group] });
            (Duration::ZERO, Some((201, json!({ "status": { "userInfo": user } }))))
        });
        intercept(&mut trial, "/shop/pods", |pod| {
            let message = format!(
                "admission webhook \"gitops\" denied the request: {} is managed",
                pod["metadata"]["name"]
            );
            (Duration::ZERO, Some(error(400, &message)))
        });
        trial.expect(trial.begin().await, outcome);
        assert_eq!(
            trial.journal().lines().filter(|line| line.contains("admission was not tested")).count(),
            warnings
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_test_pod_meets_ordinary_policies_and_limits() {
    for cpu in [json!("0"), json!("100m"), Value::Null] {
        let mut trial = with_fault(FaultKind::Firewall, &["w1"]).await;
        intercept(&mut trial, "/kube-system/pods", move |pod| {
            let container = &pod["spec"]["containers"][0];
            let is_admitted = pod["metadata"]["labels"]["app.kubernetes.io/name"].is_string()
                && container["readinessProbe"].is_object()
                && container["livenessProbe"].is_object()
                && container["resources"]["requests"]["cpu"] == cpu;
            (Duration::ZERO, (!is_admitted).then(|| error(403, "minimum cpu usage per Container")))
        });
        trial.expect(trial.begin().await, Outcome::Paused);
        trial.status_has(&["w1 failed its node test", "DNS lookups from pods fail"]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_plan_shows_the_exemption_for_a_rejected_test_pod() {
    let mut trial = with_workloads(1).await;
    intercept(&mut trial, "/kube-system/pods", |_| {
        (Duration::ZERO, Some(error(400, "admission webhook \"teams\" denied the request: no team")))
    });
    let session = session(trial.run.run, &trial.kup.path(""), &trial.run.ports, &trial.run.stored.inventory);
    let found = stdlib::preflight::of_plan::check(&trial.run.stored.plan, session.for_probes()).await;
    let warning = found.iter().find(|one| one.finding.text.starts_with("NO TEST POD")).unwrap();
    assert!(!warning.refuses && json!(warning.finding).to_string().contains("key: kup.dev/node-test"));
}
