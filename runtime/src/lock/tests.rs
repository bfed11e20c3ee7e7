use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use futures::FutureExt;
use http::{Method, Request, Response};
use http_body_util::BodyExt;
use kube::client::Body;
use serde_json::{Value, json};

use super::*;
use crate::port::{Clock, Shell, Shells};

mod random_owners;

/// Tokio's paused clock, with an offset that simulates a wrong clock.
struct Leaping(tokio::time::Instant, u64);

#[async_trait]
impl Clock for Leaping {
    fn now(&self) -> Duration {
        self.0.elapsed()
    }
    fn wall(&self) -> Duration {
        Duration::from_secs(1_800_000_000 + self.1) + self.0.elapsed()
    }
    async fn sleep(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }
}

struct NoShells;
impl Shells for NoShells {
    fn on(&self, _: &str) -> Arc<dyn Shell> {
        Arc::new(crate::real::LocalHost)
    }
    fn here(&self) -> Arc<dyn Shell> {
        Arc::new(crate::real::LocalHost)
    }
}

/// A simulated API with at most one lease.
#[derive(Clone, Default)]
struct Cluster(Arc<Mutex<Store>>);

#[derive(Default)]
struct Store {
    lease: Option<Value>,
    version: u64,
    down: bool,
    start: Option<tokio::time::Instant>,
}

impl Store {
    fn answer(&mut self, method: &Method, body: Value) -> (u16, Value) {
        let status = |code: u16| {
            let reason = if code == 404 { "NotFound" } else { "" };
            (
                code,
                json!({"kind": "Status", "status": "Failure", "code": code, "message": "no", "reason": reason}),
            )
        };
        let lease = match (method, body) {
            _ if self.down => return status(503),
            (&Method::GET, _) => return self.lease.clone().map_or(status(404), |l| (200, l)),
            (&Method::POST, _) if self.lease.is_some() => return status(409),
            (&Method::POST, body) => body,
            (&Method::PATCH, body) if body.is_object() => {
                let Some(mut lease) = self.lease.clone() else { return status(404) };
                if body["metadata"]["resourceVersion"] != lease["metadata"]["resourceVersion"] {
                    return status(409);
                }
                crate::merge_patch::strategic(&mut lease, &body);
                lease
            }
            (&Method::PATCH, body) => {
                let Some(mut lease) = self.lease.clone() else { return status(404) };
                for op in body.as_array().unwrap() {
                    let path = op["path"].as_str().unwrap();
                    let value = &op["value"];
                    match op["op"].as_str().unwrap() {
                        "test" if lease.pointer(path) != Some(value) => return status(422),
                        "test" => {}
                        _ => *lease.pointer_mut(path).unwrap() = value.clone(),
                    }
                }
                lease
            }
            _ => return status(405),
        };
        self.version += 1;
        let lease = self.lease.insert(lease);
        lease["metadata"]["resourceVersion"] = json!(self.version.to_string());
        (200, lease.clone())
    }
}

impl Cluster {
    fn ports(&self, ahead: u64) -> Ports {
        let store = self.0.clone();
        let start = *store.lock().unwrap().start.get_or_insert_with(tokio::time::Instant::now);
        let api = tower::service_fn(move |request: Request<Body>| {
            let store = store.clone();
            async move {
                let method = request.method().clone();
                let bytes = request.into_body().collect().await.unwrap().to_bytes();
                let body = serde_json::from_slice(&bytes).unwrap_or_default();
                let (code, answer) = store.lock().unwrap().answer(&method, body);
                let date = lease::timestamp(Leaping(start, 0).wall()).strftime("%a, %d %b %Y %H:%M:%S GMT");
                let answer = Response::builder()
                    .status(code)
                    .header("date", date.to_string())
                    .body(Body::from(answer.to_string().into_bytes()));
                Ok::<_, std::convert::Infallible>(answer.unwrap())
            }
        });
        let kube = Some(kube::Client::new(api, "default"));
        crate::cluster_clock::follow(Ports {
            kube,
            server: String::new(),
            shells: Arc::new(NoShells),
            clock: Arc::new(Leaping(start, ahead)),
            http: None,
            context: String::new(),
            http_mock: None,
            recent_passes: Arc::default(),
        })
    }

    fn spec(&self) -> Value {
        self.0.lock().unwrap().lease.as_ref().unwrap()["spec"].clone()
    }

    fn down(&self, down: bool) {
        self.0.lock().unwrap().down = down;
    }
}

fn who(host: &str) -> LockOwner {
    LockOwner { host: host.into(), user: "ann".into() }
}

/// Requests the lock from a different host each time, so that only the lease can prevent it.
async fn ask(cluster: &Cluster, run: &str, ahead: u64) -> Result<Lock, LockError> {
    let root = tempfile::tempdir().unwrap();
    Lock::acquire(&cluster.ports(ahead), root.path(), "u-1", run, &who(run)).await
}

async fn wait(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

#[tokio::test(start_paused = true)]
async fn a_second_run_is_told_who_holds_the_lock() {
    let cluster = Cluster::default();
    let lock = ask(&cluster, "one", 0).await.unwrap();
    assert_eq!(lock.fencing(), 1);
    wait(40).await;
    let error = ask(&cluster, "two", 0).await.err().unwrap();
    assert_eq!(
        error.to_string(),
        "the cluster has been locked by `one@one (ann)` since 2027-01-15T08:00:00Z; if it has crashed, its lease \
         expires in 50 s\nhint: check that run with `kup status`, and try again when it finishes\nhint: if its \
         host is gone, repeat this command once the lease expires"
    );
    lock.release().await;
    assert_eq!(cluster.spec()["holderIdentity"], "");
    assert_eq!(ask(&cluster, "two", 0).await.unwrap().fencing(), 2);
}

#[tokio::test(start_paused = true)]
async fn an_abandoned_lease_is_watched_for_its_duration_and_then_taken() {
    let cluster = Cluster::default();
    drop(ask(&cluster, "one", 0).await.unwrap());
    assert!(matches!(ask(&cluster, "two", 0).await, Err(LockError::Held { .. })));
    wait(61).await;
    let ports = cluster.ports(0);
    let root = tempfile::tempdir().unwrap();
    let begun = tokio::time::Instant::now();
    let mut told = Vec::new();
    let mut tell = |text: &str| told.push(text.to_string());
    let lock = Lock::acquire_with(&ports, root.path(), "u-1", "two", &who("b"), OnConflict::Fail, &mut tell)
        .await
        .unwrap();
    assert_eq!((lock.fencing(), begun.elapsed().as_secs()), (2, 60));
    assert!(told[0].contains("watching it for 60 s"), "{told:?}");
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_has_long_expired_is_taken_within_seconds() {
    let cluster = Cluster::default();
    drop(ask(&cluster, "one", 0).await.unwrap());
    wait(3600).await;
    let begun = tokio::time::Instant::now();
    assert_eq!((ask(&cluster, "two", 0).await.unwrap().fencing(), begun.elapsed().as_secs()), (2, 3));
}

#[tokio::test(start_paused = true)]
async fn a_wrong_clock_cannot_steal_a_lease_that_is_renewed() {
    let cluster = Cluster::default();
    let lock = ask(&cluster, "one", 0).await.unwrap();
    for ahead in [3600, 86_400] {
        assert!(matches!(ask(&cluster, "two", ahead).await, Err(LockError::Held { .. })));
    }
    assert_eq!(lock.fencing(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_new_run_takes_the_lease_of_a_killed_one_only_on_the_same_host() {
    for (host, is_taken) in [("laptop", true), ("desktop", false)] {
        let ports = Cluster::default().ports(0);
        let root = tempfile::tempdir().unwrap();
        drop(Lock::acquire(&ports, root.path(), "u-1", "one", &who("laptop")).await.unwrap());
        assert_eq!(Lock::acquire(&ports, root.path(), "u-1", "two", &who(host)).await.is_ok(), is_taken);
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_that_is_resumed_takes_its_own_lease_at_once() {
    let cluster = Cluster::default();
    drop(ask(&cluster, "one", 0).await.unwrap());
    let begun = tokio::time::Instant::now();
    assert_eq!(ask(&cluster, "one", 0).await.unwrap().fencing(), 2);
    assert_eq!(begun.elapsed().as_secs(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_run_on_another_machine_keeps_its_lease_until_it_is_taken_over() {
    let cluster = Cluster::default();
    let root = tempfile::tempdir().unwrap();
    let first = ask(&cluster, "one", 0).await.unwrap();
    let ports = cluster.ports(0);
    let me = who("elsewhere");
    // A copy of the run's directory does not give access to its lock.
    let copied = Lock::acquire(&ports, root.path(), "u-1", "one", &me).await;
    assert!(matches!(copied, Err(LockError::Held { .. })));
    let mut tell = |_: &str| {};
    let renewed =
        Lock::acquire_with(&ports, root.path(), "u-1", "one", &me, OnConflict::Wait, &mut tell).await;
    assert!(matches!(renewed, Err(LockError::Held { .. })), "its holder is alive");
    let forced = Lock::acquire_with(&ports, root.path(), "u-1", "one", &me, OnConflict::TakeOver, &mut tell)
        .await
        .unwrap();
    assert_eq!((forced.taken_from(), forced.fencing()), (Some("one@one (ann)"), 2));
    assert_eq!(first.taken().await, "one@elsewhere (ann)");
    drop((first, forced));
    let begun = tokio::time::Instant::now();
    let third = who("third");
    let last = Lock::acquire_with(&ports, root.path(), "u-1", "one", &third, OnConflict::Wait, &mut tell)
        .await
        .unwrap();
    assert_eq!(last.taken_from(), Some("one@elsewhere (ann)"));
    assert!((60..=121).contains(&begun.elapsed().as_secs()), "watched for as long as it lasts");
}

#[tokio::test(start_paused = true)]
async fn the_pod_that_replaces_another_one_has_its_host_name_but_not_its_lock() {
    let cluster = Cluster::default();
    let ask = async |run: &str, pod: &str, on_conflict: OnConflict| {
        let ports = cluster.ports(0);
        let root = tempfile::tempdir().unwrap();
        let who = who(&format!("dev-0/{pod}"));
        Lock::acquire_with(&ports, root.path(), "u-1", run, &who, on_conflict, &mut |_: &str| {}).await
    };
    let first = ask("one", "a", OnConflict::Fail).await.unwrap();
    assert!(matches!(ask("one", "b", OnConflict::Fail).await, Err(LockError::Held { .. })));
    let second = ask("one", "b", OnConflict::TakeOwn).await.unwrap();
    assert_eq!((second.taken_from(), second.fencing()), (None, 2));
    assert_eq!(first.taken().await, "one@dev-0/b (ann)");
    let other = ask("two", "c", OnConflict::TakeOwn).await;
    assert!(matches!(other, Err(LockError::Held { .. })), "only the own run is taken over");
    // The run may have broken the API, so its next pod must be able to repair it.
    drop((first, second));
    cluster.down(true);
    assert!(matches!(ask("one", "c", OnConflict::Wait).await, Err(LockError::Api(_))));
    let third = ask("one", "c", OnConflict::TakeOwn).await.unwrap();
    cluster.down(false);
    wait(20).await;
    assert_eq!(cluster.spec()["holderIdentity"], "one@dev-0/c (ann)");
    assert!(third.fencing() == 3 && third.taken().now_or_never().is_none());
}

#[tokio::test(start_paused = true)]
async fn an_api_that_goes_away_does_not_lose_the_lease() {
    let cluster = Cluster::default();
    let lock = ask(&cluster, "one", 0).await.unwrap();
    wait(20).await;
    cluster.down(true);
    wait(600).await;
    cluster.down(false);
    wait(20).await;
    assert!(matches!(ask(&cluster, "two", 0).await, Err(LockError::Held { .. })));
    // The lease was deleted, and its holder creates it again.
    cluster.0.lock().unwrap().lease = None;
    wait(20).await;
    assert_eq!(cluster.spec()["holderIdentity"], "one@one (ann)");
    assert_eq!(lock.fencing(), 1);
}

#[tokio::test(start_paused = true)]
async fn who_lost_the_lease_is_told_who_took_it() {
    let cluster = Cluster::default();
    let lock = ask(&cluster, "one", 0).await.unwrap();
    cluster.down(true);
    wait(60).await;
    let spec = json!({"holderIdentity": "two@b (bob)", "leaseTransitions": 2, "leaseDurationSeconds": 60});
    cluster.0.lock().unwrap().lease.as_mut().unwrap()["spec"] = spec;
    cluster.down(false);
    assert_eq!(lock.taken().await, "two@b (bob)");
    lock.release().await;
    assert_eq!(cluster.spec()["holderIdentity"], "two@b (bob)");
}

#[tokio::test(start_paused = true)]
async fn the_run_that_broke_the_only_api_may_mend_it() {
    let cluster = Cluster::default();
    let root = tempfile::tempdir().unwrap();
    let ask = async |run: &str| Lock::acquire(&cluster.ports(0), root.path(), "u-1", run, &who("a")).await;
    drop(ask("one").await.unwrap());
    cluster.down(true);
    let lock = ask("one").await.unwrap();
    cluster.down(false);
    wait(20).await;
    assert_eq!((lock.fencing(), cluster.spec()["leaseTransitions"].clone()), (2, json!(2)));
    drop(lock);
    cluster.down(true);
    assert!(matches!(ask("two").await, Err(LockError::Api(_))));
}

#[tokio::test(start_paused = true)]
async fn a_run_takes_the_lease_back_after_a_restore_of_etcd() {
    let cluster = Cluster::default();
    let old = ask(&cluster, "old", 0).await.unwrap();
    let saved = cluster.0.lock().unwrap().lease.clone();
    old.release().await;

    let lock = ask(&cluster, "one", 0).await.unwrap();
    cluster.0.lock().unwrap().lease = saved;
    wait(20).await;
    assert_eq!(cluster.spec()["holderIdentity"], "one@one (ann)");
    assert_eq!(cluster.spec()["leaseTransitions"], json!(2), "the number never falls");
    assert!(lock.taken().now_or_never().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_run_that_began_without_the_api_leaves_the_lease_of_another_one_alone() {
    let cluster = Cluster::default();
    let root = tempfile::tempdir().unwrap();
    let resume = async || Lock::acquire(&cluster.ports(0), root.path(), "u-1", "one", &who("a")).await;
    resume().await.unwrap().release().await;
    let _other = ask(&cluster, "two", 0).await.unwrap();

    cluster.down(true);
    let lock = resume().await.unwrap();
    cluster.down(false);
    assert_eq!(lock.taken().await, "two@two (ann)");
    assert_eq!(cluster.spec()["holderIdentity"], "two@two (ann)");
}

#[tokio::test(start_paused = true)]
async fn a_free_lease_with_a_higher_number_is_lost() {
    let cluster = Cluster::default();
    let lock = ask(&cluster, "one", 0).await.unwrap();
    cluster.0.lock().unwrap().lease.as_mut().unwrap()["spec"] =
        json!({"holderIdentity": "", "leaseTransitions": 2});
    assert_eq!(lock.taken().await, "another run");
}

#[tokio::test(start_paused = true)]
async fn on_one_machine_the_file_is_enough() {
    let root = tempfile::tempdir().unwrap();
    let ports = Ports { kube: None, ..Cluster::default().ports(0) };
    let lock = Lock::acquire(&ports, root.path(), "", "one", &who("a")).await.unwrap();
    let error = Lock::acquire(&ports, root.path(), "", "two", &who("a")).await.err().unwrap().to_string();
    assert!(error.starts_with("the cluster has been locked by `one@a (ann), process "), "{error}");
    assert!(Lock::acquire(&ports, root.path(), "../x", "two", &who("a")).await.is_ok());
    lock.release().await;
    assert!(Lock::acquire(&ports, root.path(), "", "two", &who("a")).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_somebody_only_looks_at_or_is_just_giving_back_is_free() {
    let root = tempfile::tempdir().unwrap();
    let ports = Ports { kube: None, ..Cluster::default().ports(0) };
    let lock = Lock::acquire(&ports, root.path(), "", "one", &who("a")).await.unwrap();
    lock.release().await;
    let file = std::fs::File::open(root.path().join("locks/hosts.lock")).unwrap();
    file.lock_shared().unwrap();
    let look = std::thread::spawn(move || {
        std::thread::sleep(Duration::from_millis(100));
        drop(file);
    });
    assert!(Lock::acquire(&ports, root.path(), "", "two", &who("a")).await.is_ok());
    look.join().unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_abort_releases_only_the_lease_of_its_dead_run() {
    let cluster = Cluster::default();
    let ports = cluster.ports(0);
    let [here, copy] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let frees = async |root: &Path, run: &str, owns_run: bool| {
        Lock::release_abandoned(&ports, root, "u-1", run, owns_run).await.unwrap();
        cluster.spec()["holderIdentity"] == ""
    };

    let lock = Lock::acquire(&ports, here.path(), "u-1", "one", &who("a")).await.unwrap();
    assert!(!frees(here.path(), "one", false).await, "the run is alive");
    assert!(!frees(copy.path(), "one", false).await, "a copy cannot tell");
    drop(lock);
    assert!(!frees(here.path(), "on", true).await, "another run holds it");
    assert!(frees(here.path(), "one", false).await);

    let elsewhere = ask(&cluster, "one", 0).await.unwrap();
    assert!(!frees(here.path(), "one", false).await, "another host has taken the run over");
    drop(elsewhere);
    assert!(frees(copy.path(), "one", true).await);
}
