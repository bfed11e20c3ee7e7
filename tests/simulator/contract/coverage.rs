//! Checks that the contract is complete. Runs all playbooks for kubeadm clusters on simulated clusters, rolls
//! them back, and records the commands and requests. The contract must contain every kind of them.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use dsl::value::Value;
use futures::FutureExt;
use runtime::port::{Command, Encryption, Output, Ports, Shell, ShellError, Shells};

use super::{Entry, entries, files, perform};

/// The kinds of commands and requests that were sent.
type Recorded = Arc<Mutex<BTreeSet<String>>>;

/// A playbook with its parameters. `HERE` is replaced by a directory of the test, and `SNAPSHOT` by the last
/// saved snapshot.
type Job = (&'static str, &'static [(&'static str, &'static str)]);

/// The playbooks to run. Each list has a separate cluster and is rolled back at the end.
const JOBS: &[&[Job]] = &[
    &[
        ("preflight", &[("target", "v1.34.4"), ("baseline", "HERE")]),
        ("kubeadm-minor", &[("target", "v1.34.4"), ("snapshots", "HERE"), ("etcd_patch", "3.5.32")]),
    ],
    &[
        ("kubeadm-minor", &[("target", "v1.34.4"), ("snapshots", "HERE")]),
        ("validate", &[]),
        ("release", &[]),
        ("rollback-worker", &[("to", "v1.33.13")]),
        ("workers-only", &[("move_once", "true")]),
    ],
    &[
        ("os-patch", &[]),
        ("certs-renew", &[("left", "400d")]),
        ("kubeadm-config", &[("from", "HERE/kubeadm.yaml"), ("snapshots", "HERE")]),
        ("node-reboot", &[("always", "true")]),
        ("etcd-move-leader", &[("off", "cp1")]),
        ("etcd-servers", &[]),
        ("etcd-defrag", &[("waste", "1%")]),
        ("node-replace", &[("old", "w1")]),
    ],
    &[("etcd-backup", &[("into", "HERE")]), ("etcd-restore", &[("from", "SNAPSHOT")])],
    &[("rollback-control-plane", &[("to", "v1.33.12"), ("snapshots", "HERE")])],
];

/// Modules for clusters that were not set up by kubeadm, and for Windows workers. The cluster of the contract has none of them, and
/// no second release of its runtime: the lab's row `whole-node` has one.
const ELSEWHERE: [&str; 8] =
    ["std/aks", "std/binaries", "std/eks", "std/gke", "std/k3s", "std/rke2", "std/runtime", "std/windows"];

/// Verbs that the contract cannot cover: helm runs on the user's computer, and the only member of an etcd
/// cluster cannot be removed. `wait applications` needs the notes of a run; the lab's row `applications` covers it.
/// `try node` needs them too, and has the row `node-faults`.
/// The verbs for a user's own files, secrets, services, packages and objects have the row `runbook`.
/// `wait renewal` has the row `neglected`. The lab's `key-rotation.sh` covers the verbs of std/encryption.
/// `begin maintenance` and `wait approval` send nothing.
const ALONE: [&str; 22] = [
    "begin maintenance",
    "wait approval",
    "check encryption keys",
    "rewrite encrypted objects",
    "wait renewal",
    "check release",
    "helm upgrade",
    "wait release",
    "etcd remove member",
    "wait applications",
    "try node",
    "try new node",
    "ensure annotation",
    "ensure field",
    "ensure label",
    "ensure line",
    "ensure packages",
    "ensure service",
    "read secret",
    "require",
    "restart service",
    "restore kept files",
];

#[test]
fn the_contract_has_every_command_and_request_for_kubeadm_clusters() {
    let recorded = Recorded::default();
    let mut verbs = BTreeSet::new();
    for jobs in JOBS {
        sim::runtime().block_on(run_and_undo(jobs, recorded.clone(), &mut verbs));
    }
    let entries = Vec::from_iter(entries().into_iter().chain(super::replacements::entries()));
    let through = Recorded::default();
    sim::runtime().block_on(async {
        let cluster = sim::Cluster::start(sim::Shape::parse("1+1@v1.33.13").expect("a shape"), 1, Vec::new());
        let ports = recording(cluster.ports(), through.clone());
        for entry in &entries {
            if let Entry::Perform(text) = entry {
                let all = perform::perform(&ports, files().path(), text, &[]).await;
                verbs.extend(all.into_iter().map(|step| step.verb));
            }
        }
        // These checks send the same requests as others, or none. The lab's `edits.sh` covers those for kube-proxy's role.
        let text = "use std/kubeadm, std/os, std/preflight, std/validate\nplaybook \"p\"\nstage s {\n  check rollback window to=v1.34.4\n  \
                    check os script file=\"patch.sh\"\n  \
                    each node in workers { crio repository minor=v1.34 }\n  \
                    begin attachment \"a\"\n  end attachment \"a\"\n  \
                    check evictions\n  check drains to=v1.34.4\n  check requests\n  check events\n  \
                    check kubeadm options to=v1.34.4\n  \
                    check apis manifests=\"workloads.yaml\" to=v1.34.4\n  check addresses url=[]\n  \
                    check containerd release=\"2.1.4\" package=\"containerd.io\"\n}\n";
        let all = perform::perform(&ports, files().path(), text, &[]).await;
        verbs.extend(all.into_iter().map(|step| step.verb));
    });
    let excluded: BTreeSet<&str> = operations::library::modules()
        .iter()
        .filter(|(module, _)| ELSEWHERE.contains(module))
        .flat_map(|(_, text)| {
            text.lines().filter_map(|line| line.strip_prefix("native task ")?.split(" (").next())
        })
        .chain(ALONE)
        .collect();
    let all: BTreeSet<&str> =
        operations::library::actions().names().filter(|verb| !excluded.contains(verb)).collect();
    let never: Vec<&&str> = all.iter().filter(|verb| !verbs.contains(**verb)).collect();
    assert!(never.is_empty(), "the tests do not use these verbs: {never:?}");
    let mut asked: BTreeSet<String> = entries.iter().flat_map(kinds).collect();
    asked.extend(through.lock().expect("nobody panicked").clone());
    let recorded = recorded.lock().expect("nobody panicked").clone();
    let never: Vec<&String> = recorded.difference(&asked).collect();
    assert!(never.is_empty(), "stdlib sends these, but they are not in the contract: {never:#?}");
}

/// Runs playbooks one after the other. Then undoes the steps whose verbs can undo themselves.
async fn run_and_undo(jobs: &[Job], recorded: Recorded, verbs: &mut BTreeSet<String>) {
    let cluster = sim::Cluster::start(sim::Shape::parse("3+2@v1.33.13").expect("a shape"), 1, Vec::new());
    let ports = recording(cluster.ports(), recorded);
    let folder = files();
    let here = folder.path().display().to_string();
    let mut done = Vec::new();
    let mut snapshot = String::new();
    for (playbook, given) in jobs {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("playbooks/{playbook}.kup"));
        let text = std::fs::read_to_string(path).expect("a playbook");
        let with = |value: &str| value.replace("HERE", &here).replace("SNAPSHOT", &snapshot);
        let given: Vec<_> = given.iter().map(|(name, value)| (*name, with(value))).collect();
        let performed = perform::perform(&ports, folder.path(), &text, &given).await;
        let saved = performed.iter().rfind(|step| step.verb == "etcd backup");
        if let Some(Ok(Some(gave))) = saved.map(|step| &step.result) {
            snapshot = gave.get("path").and_then(Value::as_text).expect("a path").to_string();
        }
        verbs.extend(performed.iter().map(|step| step.verb.clone()));
        done.extend(performed);
    }
    perform::undo_all(done).await;
}

/// Returns the same ports, but records what is sent through them.
fn recording(ports: Ports, recorded: Recorded) -> Ports {
    let client = ports.kube.clone().expect("a cluster");
    let recorder = recorded.clone();
    let service = tower::service_fn(move |request: http::Request<kube::client::Body>| {
        recorder
            .lock()
            .expect("nobody panicked")
            .insert(request_kind(request.method().as_str(), request.uri().path()));
        let client = client.clone();
        async move { client.send(request).await }.boxed()
    });
    let kube = Some(kube::Client::new(service, "default"));
    Ports { kube, shells: Arc::new(RecordingShells(ports.shells, recorded)), ..ports }
}

struct RecordingShells(Arc<dyn Shells>, Recorded);

impl Shells for RecordingShells {
    fn on(&self, ssh: &str) -> Arc<dyn Shell> {
        Arc::new(RecordingShell(self.0.on(ssh), self.1.clone()))
    }

    fn here(&self) -> Arc<dyn Shell> {
        self.0.here()
    }
}

struct RecordingShell(Arc<dyn Shell>, Recorded);

#[async_trait]
impl Shell for RecordingShell {
    async fn run(&self, command: &Command) -> Result<Output, ShellError> {
        self.1.lock().expect("nobody panicked").extend(command_kinds(&command.argv));
        self.0.run(command).await
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        self.0.read(path).await
    }

    async fn write(&self, path: &str, content: &[u8], mode: u32) -> Result<(), ShellError> {
        self.0.write(path, content, mode).await
    }

    async fn fetch(
        &self,
        path: &str,
        into: &Path,
        encryption: Option<&dyn Encryption>,
    ) -> Result<u64, ShellError> {
        self.0.fetch(path, into, encryption).await
    }
}

/// Returns the kinds of commands and requests in an entry of the contract.
fn kinds(entry: &Entry) -> Vec<String> {
    match entry {
        Entry::Command(case) | Entry::Etcd(case) => command_kinds(&case.argv),
        Entry::Switch(_) | Entry::Settle | Entry::Perform(_) | Entry::Write(..) => Vec::new(),
        Entry::Request(request) => {
            vec![request_kind(request.method, request.path.split('?').next().unwrap_or(""))]
        }
    }
}

/// Returns the program with its subcommands. If it runs another program, returns that too.
fn command_kinds(argv: &[String]) -> Vec<String> {
    let words: Vec<&str> = argv.iter().map(String::as_str).collect();
    match words.as_slice() {
        ["env", rest @ ..] => {
            let rest: Vec<String> =
                rest.iter().skip_while(|w| w.contains('=')).map(|w| w.to_string()).collect();
            command_kinds(&rest)
        }
        ["crictl", "exec", _, rest @ ..] => {
            command_kinds(&rest.iter().map(|w| w.to_string()).collect::<Vec<_>>())
        }
        ["systemd-run", rest @ ..] => {
            let inner: Vec<String> =
                rest.iter().skip_while(|w| **w != "--").skip(1).map(|w| w.to_string()).collect();
            let mut kinds = vec!["systemd-run".to_string()];
            kinds.extend(if inner.is_empty() { Vec::new() } else { command_kinds(&inner) });
            kinds
        }
        [program, rest @ ..] => {
            let depth = match *program {
                "kubeadm" | "etcdctl" | "etcdutl" => 2,
                "apt-get" | "apt-mark" | "apt-cache" | "systemctl" | "crictl" | "/usr/lib/apt/apt-helper" => {
                    1
                }
                _ => 0,
            };
            let named = |w: &str| w.starts_with(|c: char| c == '-' || c == '/' || c.is_ascii_digit());
            let sub = rest.iter().filter(|w| !named(w)).take(depth);
            vec![std::iter::once(program).chain(sub).copied().collect::<Vec<_>>().join(" ")]
        }
        [] => Vec::new(),
    }
}

/// Returns the method and the path, with `*` in place of names.
fn request_kind(method: &str, path: &str) -> String {
    let mut parts: Vec<&str> = path.trim_matches('/').split('/').collect();
    let group = match parts.first() {
        Some(&"api") => 2,
        Some(&"apis") => 3,
        _ => return format!("{method} {path}"),
    };
    let rest = parts.split_off(group.min(parts.len()));
    let rest = match rest.as_slice() {
        ["namespaces", _, kind, tail @ ..] => [&["*", kind][..], tail].concat(),
        all => [&["*"][..], all].concat(),
    };
    let named = rest.iter().enumerate().map(|(i, w)| if i == 2 { "*" } else { w });
    format!("{method} {}/{}", parts.join("/"), named.collect::<Vec<_>>().join("/"))
}
