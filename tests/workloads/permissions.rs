//! A run works with the rights that `kup rbac` of 0.3.0 printed, and warns of what it cannot watch.

use http::{Request, Response, StatusCode};
use kube::client::Body;
use serde_json::json;

use super::*;
use crate::support::simulation::{planned, shipped};

/// Refuses the requests whose address contains one of these texts. Returns the addresses of all requests.
pub(super) fn refuse(trial: &mut Trial, refused: &'static [&str]) -> Arc<Mutex<Vec<String>>> {
    refuse_if(trial, StatusCode::FORBIDDEN, move |address| refused.iter().any(|text| address.contains(text)))
}

pub(super) fn refuse_if(
    trial: &mut Trial,
    code: StatusCode,
    is_refused: impl Fn(&str) -> bool + Send + 'static,
) -> Arc<Mutex<Vec<String>>> {
    let client = trial.run.ports.kube.clone().unwrap();
    let all = Arc::new(Mutex::new(Vec::new()));
    let sent = all.clone();
    let service = tower::service_fn(move |request: Request<Body>| {
        let client = client.clone();
        let address = request.uri().to_string();
        lock(&sent).push(address.clone());
        let is_refused = is_refused(&address);
        async move {
            if !is_refused {
                return client.send(request).await;
            }
            let status = json!({ "kind": "Status", "status": "Failure", "reason": code.canonical_reason(), "code": code.as_u16(), "message": "forbidden" });
            Ok(Response::builder().status(code).body(Body::from(status.to_string().into_bytes())).unwrap())
        }
    });
    trial.run.ports.kube = Some(kube::Client::new(service, "default"));
    all
}

#[tokio::test(start_paused = true)]
async fn without_the_new_rights_a_run_still_keeps_the_last_pod() {
    let database = r#"name = "db", kind = "StatefulSet", replicas = 2, startup = "90s""#;
    let mut trial = Trial::prepared(&shape(2, &[database]), &[("batch", "2")], |_| ()).await;
    refuse(
        &mut trial,
        &["watch=true", "/deployments", "/statefulsets", "/replicasets", "/services", "/configmaps"],
    );
    assert_eq!(trial.begin().await, Outcome::Done);
    assert_eq!(trial.availability.stopped(), [""; 0]);
    for warning in [
        "kup is not allowed to watch pods",
        "kup is not allowed to list statefulsets.apps",
        "kup is not allowed to list Services, so it does not remove nodes from load balancers",
    ] {
        assert_eq!(trial.journal().lines().filter(|line| line.contains(warning)).count(), 1, "{warning}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_api_server_that_refuses_requests_after_its_start_does_not_end_the_watch() {
    let database = r#"name = "db", kind = "StatefulSet", replicas = 2, startup = "90s""#;
    let mut trial = Trial::prepared(&shape(2, &[database]), &[("batch", "2")], |_| ()).await;

    // It refuses the first watch, and the two requests after it. The real client reports this as 503.
    let refusals = Arc::new(Mutex::new(0));
    let counted = refusals.clone();
    refuse_if(&mut trial, StatusCode::SERVICE_UNAVAILABLE, move |address| {
        let mut refusals = lock(&counted);
        let is_of_all_pods = address.contains("/api/v1/pods?") && !address.contains("Selector");
        let is_refused = is_of_all_pods && *refusals < 3 && (*refusals > 0 || address.contains("watch=true"));
        *refusals += usize::from(is_refused);
        is_refused
    });

    assert_eq!(trial.begin().await, Outcome::Done);
    assert_eq!(*lock(&refusals), 3);
    assert_eq!(trial.availability.stopped(), [""; 0]);
    assert!(!trial.journal().contains("kup is not allowed to"));
}

#[tokio::test(start_paused = true)]
async fn the_requests_grow_with_the_nodes_and_not_with_their_pods() {
    let requests = async |workers: usize| {
        let web = format!("name = \"web\", replicas = {}, startup = \"20s\"", 5 * workers);
        let mut trial = Trial::prepared(&shape(workers, &[&web]), &[("batch", "10%")], |_| ()).await;
        let sent = refuse(&mut trial, &[]);
        assert_eq!(trial.begin().await, Outcome::Done);
        let sent = lock(&sent).clone();
        let is_of_all_pods = |address: &&String| {
            address.contains("/api/v1/pods?") && !address.contains("Selector") && !address.contains("watch")
        };
        (sent.len(), sent.iter().filter(is_of_all_pods).count())
    };
    let (few, _) = requests(10).await;
    let (many, lists) = requests(100).await;
    assert!(many <= 12 * few && lists <= 2, "{few} and {many} requests, {lists} lists");
}

#[tokio::test(start_paused = true)]
async fn a_drain_that_waits_reads_its_pods_from_the_watch() {
    let mut trial = Trial::new(&crowded(r#"name = "web", replicas = 2, startup = "5m""#)).await;
    let sent = refuse(&mut trial, &[]);
    assert_eq!(trial.begin().await, Outcome::Done);
    let lists = lock(&sent).iter().filter(|address| address.contains("spec.nodeName%3Dw1")).count();
    assert!((1..20).contains(&lists), "{lists} lists in a drain of five minutes");
}

#[tokio::test(start_paused = true)]
async fn the_requests_of_a_plan_do_not_grow_with_its_nodes() {
    let requests = async |workers: usize| {
        let program = shipped("kubeadm-minor", "");
        let mut trial = Trial::new(&shape(workers, &[r#"name = "web", replicas = 20"#])).await;
        let sent = refuse(&mut trial, &[]);
        let given = &[("target", "v1.34.2")];
        planned(&trial.run.cluster, &trial.run.ports, &program, given, &[], &trial.kup.path("")).await;
        lock(&sent).clone()
    };
    let (few, many) = (requests(5).await, requests(50).await);
    assert!(many.len() <= few.len() + 5, "{} requests for few nodes, but for many: {many:#?}", few.len());
}

#[tokio::test(start_paused = true)]
async fn a_role_without_dry_runs_and_cluster_lists_works_and_the_run_names_the_gaps() {
    let mut trial = Trial::new(&shape(2, &[r#"name = "db""#])).await;
    refuse(&mut trial, &["dryRun", "/apiservices", "/deployments", "/mutatingwebhookconfigurations"]);
    trial.expect(trial.begin().await, Outcome::Done);
    trial.status_has(&[
        "pod admission was not tested",
        "not allowed to list APIServices",
        "not allowed to list mutating webhooks",
    ]);
}

#[tokio::test(start_paused = true)]
async fn dry_runs_and_checkpoints_do_not_grow_with_the_nodes() {
    let requests = async |workers: usize| {
        // Each node has a pod of each workload.
        let workloads = ["a", "b", "c", "d"].map(|name| format!("name = \"{name}\", replicas = {workers}"));
        let mut trial = Trial::new(&shape(workers, &workloads.each_ref().map(String::as_str))).await;
        let sent = refuse(&mut trial, &[]);
        trial.expect(trial.begin().await, Outcome::Done);
        let sent = lock(&sent).clone();
        ["/shop/pods?dryRun", "/apis/apps/v1/statefulsets"]
            .map(|text| sent.iter().filter(|address| address.contains(text)).count())
    };
    let (few, many) = (requests(3).await, requests(15).await);
    assert!(few[0] >= 4 && many[0] <= few[0] && many[1] <= few[1] + 1, "{few:?} and {many:?}");
}

#[tokio::test(start_paused = true)]
async fn an_eks_upgrade_warns_of_each_list_that_it_may_not_read() {
    let shape =
        "version = \"v1.33.4\"\ncontrol_plane = 0\nmanaged = \"eks\"\npool = [{ name = \"w\", count = 2 }]\n";
    let given = &[("cluster", "sim"), ("target", "v1.34")];
    let mut trial = Trial::of(include_str!("../../playbooks/eks.kup"), shape, given, |_| ()).await;
    refuse(
        &mut trial,
        &[
            "/v1/deployments",
            "/statefulsets",
            "/replicasets",
            "/customresourcedefinitions",
            "/certificatesigningrequests",
        ],
    );

    assert_eq!(trial.begin().await, Outcome::Done);
    for warning in [
        "CRDs",
        "CertificateSigningRequests",
        "StatefulSets, so this check",
        "Deployments, so it does not wait",
    ] {
        assert!(trial.journal().contains(&format!("kup is not allowed to list the {warning}")), "{warning}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_strict_check_fails_without_its_permission() {
    let playbook = "use std/preflight\nplaybook \"Check\"\nstage all { check certificate requests }\n";
    let mut trial = Trial::of(playbook, &shape(1, &[]), &[], |_| ()).await;
    refuse(&mut trial, &["/certificatesigningrequests"]);
    assert_ne!(trial.begin().await, Outcome::Done);
}
