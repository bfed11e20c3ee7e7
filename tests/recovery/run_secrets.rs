//! Tests of runs in Secrets, with the simulated API server: another machine continues a run, answers of the API are lost,
//! and a process is cut off or replaced.

use std::path::Path;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, ListParams};
use kube::client::Body;
use runtime::journal::{RunSecrets, RunStore, SecretWriter, SecretsError, WaitReport};
use sim::{Cluster, Shape};
use tower::{BoxError, service_fn};

use crate::support::repository;

/// The state of a connection to the API.
const WORKS: u8 = 0;
const IS_CUT: u8 = 1;
/// The next request arrives, but its answer does not.
const LOSES_AN_ANSWER: u8 = 2;
/// The user has no right to delete.
const MAY_NOT_DELETE: u8 = 3;

/// A connection of one machine to the API.
struct Line {
    state: Arc<AtomicU8>,
    client: kube::Client,
}

impl Line {
    fn new(cluster: &Cluster) -> Line {
        let state = Arc::new(AtomicU8::new(WORKS));
        let client = cluster.client();
        let line = state.clone();
        let service = service_fn(move |request: http::Request<Body>| {
            let client = client.clone();
            let line = line.clone();
            async move {
                let lost = || BoxError::from("connection reset by peer");
                match line.load(Ordering::Relaxed) {
                    IS_CUT => return Err(lost()),
                    MAY_NOT_DELETE if request.method() == http::Method::DELETE => return Ok(forbidden()),
                    _ => {}
                }
                let answer = client.send(request).await.map_err(BoxError::from)?;
                let loses =
                    line.compare_exchange(LOSES_AN_ANSWER, WORKS, Ordering::Relaxed, Ordering::Relaxed);
                if loses.is_ok() { Err(lost()) } else { Ok(answer) }
            }
        });
        Line { state, client: kube::Client::new(service, "default") }
    }

    fn set(&self, state: u8) {
        self.state.store(state, Ordering::Relaxed);
    }

    fn run(&self) -> RunSecrets {
        RunSecrets::new(self.client.clone(), "default", "dev-1")
    }
}

fn forbidden() -> http::Response<Body> {
    let status = br#"{"kind":"Status","status":"Failure","message":"secrets is forbidden","reason":"Forbidden","code":403}"#;
    http::Response::builder().status(403).body(Body::from(status.to_vec())).unwrap()
}

/// A finished run: its ID, its packed files, and the lines of its journal.
struct Recorded {
    run: String,
    packed: Vec<u8>,
    lines: Vec<Vec<u8>>,
}

impl Recorded {
    fn new() -> Recorded {
        let packed =
            std::fs::read(repository().join("tests/released/0.1.0/runs/done-kubeadm.kuprun")).unwrap();
        let root = tempfile::tempdir().unwrap();
        let folder = RunStore::new(root.path()).unpack(&packed).unwrap();
        let journal = journal(folder.path());
        let lines = journal.split_inclusive(|byte| *byte == b'\n').map(<[u8]>::to_vec).collect();
        Recorded { run: folder.run().to_string(), packed, lines }
    }

    async fn begin(&self, line: &Line, me: &str) -> Result<SecretWriter, SecretsError> {
        line.run().begin(&self.run, &self.packed, &self.lines[0], me, silent()).await
    }
}

fn journal(folder: &Path) -> Vec<u8> {
    std::fs::read(folder.join("journal.jsonl")).unwrap()
}

fn silent() -> WaitReport {
    Arc::new(|_: &str| {})
}

/// Runs a test in virtual time, with the API of a small cluster.
fn with_api(test: impl AsyncFnOnce(Cluster)) {
    sim::runtime().block_on(async {
        test(Cluster::start(Shape::parse("1+0@v1.33.4").unwrap(), 7, Vec::new())).await;
    });
}

async fn wait(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

/// Claims the run, and returns the journal that a new machine gets.
async fn claimed(line: &Line, me: &str, ended: &str) -> Result<(SecretWriter, Vec<u8>), SecretsError> {
    let (writer, copy) = line.run().claim(me, ended, silent()).await?.expect("a run");
    let root = tempfile::tempdir().unwrap();
    let folder = copy.restore(&RunStore::new(root.path())).unwrap();
    // The run can be restored again over an older copy.
    let again = copy.restore(&RunStore::new(root.path())).unwrap();
    assert_eq!(folder.path(), again.path());
    let stored = again.load().unwrap();
    assert_eq!(again.read(&stored).unwrap().incomplete, None);
    Ok((writer, journal(again.path())))
}

#[test]
fn another_machine_continues_after_each_record_at_which_kup_was_killed() {
    with_api(async |cluster| {
        let line = Line::new(&cluster);
        let recorded = Recorded::new();
        assert!(line.run().read().await.unwrap().is_none());
        let mut writer = recorded.begin(&line, "0").await.unwrap();
        let mut me = "0".to_string();
        let found = async |run: &str| RunSecrets::of_run(line.client.clone(), "default", run).await.unwrap();
        assert!(found(&recorded.run).await.unwrap().read().await.unwrap().unwrap().is_alive());
        assert!(found("20200101-000000-0000").await.is_none());
        for (number, record) in recorded.lines.iter().enumerate().skip(1) {
            writer.append(record);
            writer.write(Duration::ZERO).await.unwrap();
            if number % 50 == 0 || number + 1 == recorded.lines.len() {
                // A record that was not written yet is lost, and its effect has not started.
                writer.append(b"never written");
                let (next, journal) = claimed(&line, &number.to_string(), &me).await.unwrap();
                assert!(journal == recorded.lines[..=number].concat(), "after record {number}");
                (writer, me) = (next, number.to_string());
            }
        }
    });
}

#[test]
fn a_lost_answer_is_resolved_by_reading() {
    with_api(async |cluster| {
        let line = Line::new(&cluster);
        let recorded = Recorded::new();
        line.set(LOSES_AN_ANSWER);
        let writer = recorded.begin(&line, "one").await.unwrap();
        for record in &recorded.lines[1..20] {
            line.set(LOSES_AN_ANSWER);
            writer.append(record);
            writer.write(Duration::from_secs(60)).await.unwrap();
        }
        writer.release().await;
        let (_, journal) = claimed(&line, "two", "").await.unwrap();
        assert!(journal == recorded.lines[..20].concat());
    });
}

#[test]
fn a_process_that_is_cut_off_writes_nothing_and_its_replacement_stops_it() {
    with_api(async |cluster| {
        let old = Line::new(&cluster);
        let new = Line::new(&cluster);
        let recorded = Recorded::new();
        let writer = recorded.begin(&old, "old").await.unwrap();
        old.set(IS_CUT);
        writer.append(&recorded.lines[1]);
        let error = writer.write(Duration::from_secs(600)).await.unwrap_err();
        assert!(matches!(&error, SecretsError::Unavailable { .. }), "{error}");
        assert!(error.to_string().contains("default/kup-dev-1"), "{error}");
        let begun = tokio::time::Instant::now();
        let (next, journal) = claimed(&new, "new", "").await.unwrap();
        assert!(next.number() > writer.number(), "the nodes can tell them apart");
        assert!((45..60).contains(&begun.elapsed().as_secs()), "{:?}", begun.elapsed());
        assert!(journal == recorded.lines[0], "the record did not arrive");
        old.set(WORKS);
        let error = writer.write(Duration::from_secs(600)).await.unwrap_err();
        assert!(matches!(&error, SecretsError::TakenOver { writer, .. } if writer == "new"), "{error}");
        assert_eq!(writer.lost().await, Some(error));
        next.append(&recorded.lines[1]);
        next.write(Duration::ZERO).await.unwrap();
    });
}

#[test]
fn a_run_has_one_living_process() {
    with_api(async |cluster| {
        let line = Line::new(&cluster);
        let recorded = Recorded::new();
        let writer = Arc::new(recorded.begin(&line, "one").await.unwrap());
        let error = recorded.begin(&line, "two").await.err().unwrap();
        assert!(matches!(&error, SecretsError::Busy { writer, .. } if writer == "one"), "{error}");
        tokio::spawn(SecretWriter::keep_alive(Arc::downgrade(&writer)));
        let said = Arc::new(Mutex::new(Vec::new()));
        let heard = said.clone();
        let report: WaitReport = Arc::new(move |text: &str| heard.lock().unwrap().push(text.to_string()));
        let error = line.run().claim("two", "", report).await.err().unwrap();
        assert!(matches!(&error, SecretsError::Busy { writer, .. } if writer == "one"), "{error}");
        assert_eq!(said.lock().unwrap().concat(), "waiting for `one` to release this run");
        // Records that only inform are written together with the next sign of life.
        writer.append(&recorded.lines[1]);
        wait(20).await;
        let other = async {
            wait(30).await;
            writer.release().await;
        };
        let begun = tokio::time::Instant::now();
        let ((_, journal), ()) = tokio::join!(async { claimed(&line, "two", "").await.unwrap() }, other);
        assert!(begun.elapsed().as_secs() < 40, "a released run can be claimed at once");
        assert!(journal == recorded.lines[..2].concat());
    });
}

#[test]
fn a_process_that_was_killed_long_ago_does_not_count_as_alive() {
    with_api(async |cluster| {
        let line = Line::new(&cluster);
        let recorded = Recorded::new();
        recorded.begin(&line, "one").await.unwrap();
        let is_alive = async || line.run().read().await.unwrap().unwrap().is_alive();
        assert!(is_alive().await);
        {
            let mut world = sim::world::lock(&cluster.world);
            world.store.update("secrets", "default", "kup-dev-1", |secret| {
                let head = BASE64_STANDARD.decode(secret["data"]["head"].as_str().unwrap()).unwrap();
                let mut head: serde_json::Value = serde_json::from_slice(&head).unwrap();
                head["at"] = serde_json::json!(head["at"].as_u64().unwrap() - 300);
                secret["data"]["head"] = serde_json::json!(BASE64_STANDARD.encode(head.to_string()));
            });
        }
        assert!(!is_alive().await);
    });
}

#[test]
fn a_long_journal_has_many_small_secrets_and_each_write_sends_only_its_end() {
    with_api(async |cluster| {
        let line = Line::new(&cluster);
        let recorded = Recorded::new();
        let writer = recorded.begin(&line, "one").await.unwrap();
        // This data cannot be packed.
        let mut random = fastrand::Rng::with_seed(7);
        let mut written = recorded.lines[0].clone();
        for size in (0..100).map(|_| 10_000).chain([2 << 20]) {
            let record: Vec<u8> = (0..size).map(|_| random.u8(..)).collect();
            writer.append(&record);
            writer.write(Duration::ZERO).await.unwrap();
            written.extend(record);
            let world = sim::world::lock(&cluster.world);
            let head = world.store.get("secrets", "default", "kup-dev-1").unwrap();
            assert!(head["data"]["end"].as_str().unwrap().len() < 200_000, "each write sends the end again");
        }
        let secrets: Api<Secret> = Api::namespaced(line.client.clone(), "default");
        let list = secrets.list(&ListParams::default().labels("kup.dev/key=dev-1")).await.unwrap();
        for secret in &list.items {
            let size: usize = secret.data.iter().flatten().map(|(_, value)| value.0.len()).sum();
            assert!(size <= 1 << 20, "{:?} has {size} bytes", secret.metadata.name);
        }
        let (_, copy) = line.run().claim("two", "one", silent()).await.unwrap().unwrap();
        let root = tempfile::tempdir().unwrap();
        let folder = copy.restore(&RunStore::new(root.path())).unwrap();
        assert!(journal(folder.path()) == written);
    });
}

#[test]
fn an_answer_is_taken_once() {
    with_api(async |cluster| {
        let line = Line::new(&cluster);
        let person = Line::new(&cluster);
        assert_eq!(line.run().take_answer().await.unwrap(), None);
        person.run().leave_answer("yes").await.unwrap();
        let error = person.run().leave_answer("no").await.unwrap_err().to_string();
        assert!(error.contains("an earlier response is still pending"), "{error}");
        assert!(person.run().has_answer().await.unwrap());
        line.set(MAY_NOT_DELETE);
        let error = line.run().take_answer().await.unwrap_err().to_string();
        assert!(
            error.contains("default/kup-dev-1.answer") && error.contains("grant this permission"),
            "{error}"
        );
        line.set(WORKS);
        assert_eq!(line.run().take_answer().await.unwrap().as_deref(), Some("yes"));
        assert!(!person.run().has_answer().await.unwrap());
        assert_eq!(line.run().take_answer().await.unwrap(), None);
    });
}

#[test]
fn a_missing_namespace_or_a_damaged_secret_is_reported() {
    with_api(async |cluster| {
        let line = Line::new(&cluster);
        let recorded = Recorded::new();
        let elsewhere = RunSecrets::new(line.client.clone(), "nowhere", "dev-1");
        let begun = elsewhere.begin(&recorded.run, &recorded.packed, b"", "one", silent()).await;
        let error = begun.err().unwrap().to_string();
        assert!(error.contains("`nowhere/kup-dev-1.") && error.contains("404"), "{error}");
        recorded.begin(&line, "one").await.unwrap();
        {
            let mut world = sim::world::lock(&cluster.world);
            world.store.update("secrets", "default", "kup-dev-1", |secret| {
                secret["data"]["end"] = serde_json::json!("bm90IGd6aXA=");
            });
        }
        let error = line.run().read().await.err().unwrap().to_string();
        assert!(error.starts_with("the Secret `default/kup-dev-1` is corrupt"), "{error}");
    });
}
