//! Tests verbs on the simulated cluster: how they change its nodes, and how they handle its faults.
//! The tests use a small driver; the scheduler has separate tests.

#![allow(clippy::unwrap_used, clippy::print_stdout, clippy::print_stderr, reason = "test code")]

use std::cell::Cell;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use dsl::program::TaskBody;
use dsl::source::{LoadError, Loader};
use dsl::value::Value;
use engine::inventory::Inventory;
use engine::problem::{Failure, FailureClass};
use kup_stdlib as stdlib;
use runtime::action::{Actions, Check, Context, Progress};
use runtime::port::Ports;
use runtime::session::Session;
use sim::{Cluster, Fault, Shape};

fn modules() -> impl Iterator<Item = &'static (&'static str, &'static str)> {
    stdlib::MODULES.iter().chain(providers::MODULES)
}

struct Shipped;

impl Loader for Shipped {
    fn load(&self, path: &str) -> Result<String, LoadError> {
        let text = modules().find(|(known, _)| *known == path).map(|(_, text)| text.to_string());
        text.ok_or(LoadError::NotFound)
    }
}

/// A cluster during an upgrade to v1.34.4.
struct Scenario {
    ports: Ports,
    inventory: Arc<Inventory>,
    actions: Actions,
    /// Whether each verb runs detached, according to its header.
    long: HashMap<String, bool>,
    /// The failures of attempts that were retried.
    retried: Vec<Failure>,
    /// The longest time that one `check`, `start` or `poll` has taken.
    longest_call: Cell<Duration>,
}

fn simulate<F: Future<Output = ()>>(shape: &str, faults: &[&str], act: impl FnOnce(Scenario) -> F) {
    sim::runtime().block_on(async {
        let faults = faults.iter().map(|fault| Fault::parse(fault).unwrap()).collect();
        let cluster = Cluster::start(Shape::parse(shape).unwrap(), 7, faults);
        let ports = cluster.ports();
        let inventory = stdlib::inventory::read(&ports, None, &[]).await.unwrap();
        let mut long = HashMap::new();
        for (path, _) in modules() {
            let tasks = dsl::check_module(path, &Shipped, stdlib::PRELUDE).tasks;
            let native = tasks.into_iter().filter(|task| matches!(task.body, TaskBody::Native));
            long.extend(native.map(|task| (task.name, task.header.long)));
        }
        let actions = providers::verbs().into_iter().fold(stdlib::actions(), Actions::with);
        act(Scenario {
            ports,
            inventory: Arc::new(inventory),
            actions,
            long,
            retried: Vec::new(),
            longest_call: Cell::default(),
        })
        .await;
    });
}

impl Scenario {
    fn context(&self, verb: &str, node: &str, args: &[(&str, Value)], attempt: u32) -> Context {
        let given = args.iter().map(|(name, value)| (name.to_string(), value.clone()));
        Context {
            session: Arc::new(Session {
                run_id: "scenario".into(),
                playbook_dir: "/scenario".into(),
                ports: self.ports.clone(),
                inventory: self.inventory.clone(),
                secrets: Arc::new(runtime::secret::Secrets::closed()),
            }),
            key: format!("{node}/{verb}/{args:?}"),
            attempt,
            node: self.inventory.nodes.get(node).cloned().map(Arc::new),
            args: Arc::new(given.chain([("node".to_string(), Value::Node(node.to_string()))]).collect()),
            timeout: std::time::Duration::MAX,
            long: self.long[verb],
            gives: false,
            result_use: Default::default(),
            again: false,
            has_new_settings: false,
            has_backups: true,
            repairs_node: false,
            accepted: Vec::new(),
            workloads: None,
            node_tests: None,
        }
    }

    /// Runs a step with three attempts, as a run does. Returns the current and the desired state that its check reported.
    async fn run(
        &mut self,
        verb: &str,
        node: &str,
        args: &[(&str, Value)],
    ) -> Result<Option<Value>, Failure> {
        for attempt in 1.. {
            let cx = self.context(verb, node, args, attempt);
            match self.attempt(verb, &cx).await {
                Err(failure) if failure.class != FailureClass::Final && attempt < 4 => {
                    self.ports.clock.sleep(Duration::from_secs(20)).await;
                    self.retried.push(failure);
                }
                ended => return ended,
            }
        }
        unreachable!("the fourth attempt returns")
    }

    async fn attempt(&self, verb: &str, cx: &Context) -> Result<Option<Value>, Failure> {
        let action = self.actions.get(verb).unwrap();
        let Check::Needs { undo_state: before, .. } = self.timed(action.check(cx)).await? else {
            return Ok(None);
        };
        let mut progress = self.timed(action.start(cx, &before)).await?;
        let deadline = self.ports.clock.now() + Duration::from_secs(1800);
        loop {
            match progress {
                Progress::Done(_) | Progress::Noted(_) => return Ok(Some(before)),
                Progress::Pending { reason, .. } if self.ports.clock.now() > deadline => {
                    return Err(Failure::transient(format!("out of time: {reason}")));
                }
                Progress::Pending { handle, again, .. } => {
                    self.ports.clock.sleep(again).await;
                    progress = self.timed(action.poll(cx, &handle)).await?;
                }
            }
        }
    }

    async fn timed<T>(&self, call: impl Future<Output = T>) -> T {
        let start = self.ports.clock.now();
        let answer = call.await;
        self.longest_call.set(self.longest_call.get().max(self.ports.clock.now() - start));
        answer
    }

    /// Installs kubeadm of the new minor release on a node.
    async fn install_kubeadm(&mut self, node: &str) -> Result<(), Failure> {
        self.run("package repository", node, &[("minor", Value::Minor("v1.34".parse().unwrap()))]).await?;
        self.run("install", node, &packages(&["kubeadm"])).await?;
        Ok(())
    }

    /// Upgrades a node in the official order, without a drain.
    async fn upgrade(&mut self, node: &str) -> Result<(), Failure> {
        self.install_kubeadm(node).await?;
        if node == "cp1" {
            self.run("kubeadm upgrade plan", node, &[to()]).await?;
            self.run("kubeadm upgrade apply", node, &[to()]).await?;
        } else {
            self.run("kubeadm upgrade node", node, &[]).await?;
        }
        self.run("install", node, &packages(&["kubelet", "kubectl"])).await?;
        self.run("restart kubelet", node, &[]).await?;
        Ok(())
    }

    async fn versions(&self) -> Vec<String> {
        let inventory = stdlib::inventory::read(&self.ports, None, &[]).await.unwrap();
        let of = |node: &engine::inventory::Node| {
            let apiserver = node.apiserver.as_ref().map_or(String::new(), |v| format!(" {v}"));
            format!("{} {}{apiserver}", node.name, node.kubelet.as_ref().unwrap())
        };
        inventory.nodes.values().map(of).collect()
    }
}

fn to() -> (&'static str, Value) {
    ("to", Value::Version("v1.34.4".parse().unwrap()))
}

fn packages(names: &[&str]) -> [(&'static str, Value); 2] {
    let words = names.iter().map(|name| Value::Word(name.to_string())).collect();
    [("packages", Value::List(words)), ("version", to().1)]
}

#[test]
fn backs_up_and_upgrades_a_cluster_and_a_second_run_changes_nothing() {
    simulate("3+1@v1.33.13", &[], |mut scenario| async move {
        let into = [
            ("into", Value::Path("snapshots".into())),
            ("encrypt_to", Value::List(Vec::new())),
            ("tested", Value::Bool(false)),
        ];
        scenario.run("etcd snapshot", "cp1", &into).await.unwrap();
        assert_eq!(scenario.run("etcd snapshot", "cp1", &into).await, Ok(None));
        for node in ["cp1", "cp2", "cp3", "w1"] {
            scenario.upgrade(node).await.unwrap();
        }
        assert_eq!(
            scenario.versions().await,
            ["cp1 v1.34.4 v1.34.4", "cp2 v1.34.4 v1.34.4", "cp3 v1.34.4 v1.34.4", "w1 v1.34.4"]
        );
        assert_eq!(scenario.retried, []);
        scenario.run("wait healthy", "cp1", &[("scope", Value::Word("cluster".into()))]).await.unwrap();
        for (verb, node, args) in [
            ("package repository", "w1", vec![("minor", Value::Minor("v1.34".parse().unwrap()))]),
            ("install", "cp2", packages(&["kubelet", "kubectl"]).to_vec()),
            ("kubeadm upgrade apply", "cp1", vec![to()]),
            ("kubeadm upgrade node", "cp3", vec![]),
            ("kubeadm upgrade node", "w1", vec![]),
            ("restart kubelet", "w1", vec![]),
        ] {
            assert_eq!(scenario.run(verb, node, &args).await, Ok(None), "{verb} {node}");
        }
    });
}

#[test]
fn long_work_continues_on_the_node_between_short_calls() {
    const SHORT: Duration = Duration::from_secs(30);
    simulate("1+1@v1.33.13", &[], |mut scenario| async move {
        scenario.install_kubeadm("cp1").await.unwrap();
        let start = scenario.ports.clock.now();
        scenario.run("kubeadm upgrade apply", "cp1", &[to()]).await.unwrap();
        assert!(scenario.ports.clock.now() - start > SHORT, "this test needs long work");
        scenario.run("install", "cp1", &packages(&["kubelet", "kubectl"])).await.unwrap();
        scenario.run("restart kubelet", "cp1", &[]).await.unwrap();
        scenario.upgrade("w1").await.unwrap();
        let longest = scenario.longest_call.get();
        assert!(longest <= SHORT, "a call has blocked for {longest:?}");
    });
}

#[test]
fn undo_restores_the_old_version_of_a_worker() {
    simulate("1+1@v1.33.13", &[], |mut scenario| async move {
        scenario.upgrade("cp1").await.unwrap();
        let minor = [("minor", Value::Minor("v1.34".parse().unwrap()))];
        let steps: [(&str, Vec<(&str, Value)>); 5] = [
            ("package repository", minor.to_vec()),
            ("install", packages(&["kubeadm"]).to_vec()),
            ("kubeadm upgrade node", vec![]),
            ("install", packages(&["kubelet", "kubectl"]).to_vec()),
            ("restart kubelet", vec![]),
        ];
        let mut done = Vec::new();
        for (verb, args) in &steps {
            done.push((verb, args, scenario.run(verb, "w1", args).await.unwrap().unwrap()));
        }
        assert_eq!(scenario.versions().await[1], "w1 v1.34.4");
        for (verb, args, before) in done.into_iter().rev().filter(|(verb, ..)| **verb != "restart kubelet") {
            let cx = scenario.context(verb, "w1", args, 1);
            scenario.actions.get(verb).unwrap().undo(&cx, &before).await.unwrap();
        }
        scenario.ports.clock.sleep(Duration::from_secs(30)).await;
        assert_eq!(scenario.versions().await[1], "w1 v1.33.13");
        let file =
            scenario.ports.shells.on("w1").read("/etc/apt/sources.list.d/kubernetes.list").await.unwrap();
        assert!(String::from_utf8(file.unwrap()).unwrap().contains("/v1.33/"));
    });
}

#[test]
fn an_installation_that_was_undone_can_be_repeated() {
    simulate("1+1@v1.33.13", &[], |mut scenario| async move {
        let kubeadm = packages(&["kubeadm"]);
        let minor = [("minor", Value::Minor("v1.34".parse().unwrap()))];
        scenario.run("package repository", "cp1", &minor).await.unwrap();
        let before = scenario.run("install", "cp1", &kubeadm).await.unwrap().unwrap();
        let cx = scenario.context("install", "cp1", &kubeadm, 1);
        scenario.actions.get("install").unwrap().undo(&cx, &before).await.unwrap();
        let again = scenario.context("install", "cp1", &kubeadm, 2);
        assert_eq!(scenario.attempt("install", &again).await, Ok(Some(before)));
    });
}

#[test]
fn runs_a_command_and_a_script_once() {
    simulate("1+1@v1.33.13", &[], |mut scenario| async move {
        let here = scenario.ports.shells.here();
        here.write("/scenario/mark.sh", b"#!/bin/sh\nmkdir -p /var/lib/mark\n", 0o644).await.unwrap();
        let file = [("file", Value::Path("mark.sh".into())), ("args", Value::List(Vec::new()))];
        scenario.run("run script", "w1", &file).await.unwrap().unwrap();
        let line = [("line", Value::Text("exit 3".into()))];
        let failure = scenario.run("run command", "w1", &line).await.unwrap_err();
        assert_eq!((failure.class, failure.message.as_str()), (FailureClass::Transient, "exit code 3"));
    });
}

/// Upgrades a control plane node and a worker while a fault is active. Passes the result and the retried failures to `then`.
fn with_fault(fault: &str, then: impl FnOnce(Result<(), Failure>, Vec<Failure>, Vec<String>)) {
    simulate("1+1@v1.33.13", &[fault], |mut scenario| async move {
        let mut ended = scenario.upgrade("cp1").await;
        if ended.is_ok() {
            ended = scenario.upgrade("w1").await;
        }
        let versions = scenario.versions().await;
        then(ended, scenario.retried, versions);
    });
}

const NEW: [&str; 2] = ["cp1 v1.34.4 v1.34.4", "w1 v1.34.4"];

#[test]
fn a_lost_connection_neither_skips_nor_repeats_a_step() {
    for fault in ["F40@cp1", "F40@w1"] {
        with_fault(fault, |ended, _, versions| {
            assert_eq!(ended, Ok(()), "{fault}");
            assert_eq!(versions, NEW, "{fault}");
        });
    }
}

#[test]
fn checks_a_node_again_after_it_reboots_during_a_step() {
    for fault in ["F41@cp1", "F41@w1"] {
        with_fault(fault, |ended, _, versions| {
            assert_eq!(ended, Ok(()), "{fault}");
            assert_eq!(versions, NEW, "{fault}");
        });
    }
}

#[test]
fn waits_for_the_package_lock_and_names_its_process() {
    with_fault("F02@w1", |ended, retried, versions| {
        assert_eq!(ended, Ok(()));
        assert_eq!(versions, NEW);
        let messages: Vec<&str> = retried.iter().map(|failure| failure.message.as_str()).collect();
        for command in ["apt-get update", "apt-mark unhold kubeadm"] {
            let text =
                format!("`{command}`: another process holds the package lock: unattended-upgr, process 4242");
            assert!(messages.contains(&text.as_str()), "{messages:?}");
        }
        assert!(retried.iter().all(|failure| failure.busy), "{retried:?}");
    });
}

#[test]
fn retries_failures_that_resolve_themselves() {
    for (fault, message) in [
        ("F10@cp1", "the registry is temporarily unavailable"),
        ("F11@cp1", "kubeadm restored the old manifests"),
        ("F37@w1", "not yet allowed to read"),
    ] {
        with_fault(fault, |ended, retried, versions| {
            assert_eq!(ended, Ok(()), "{fault}");
            assert_eq!(versions, NEW, "{fault}");
            assert!(retried.iter().any(|failure| failure.message.contains(message)), "{fault}: {retried:?}");
        });
    }
}

#[test]
fn failures_that_need_a_fix_are_final_and_have_a_hint() {
    for (fault, message) in
        [("F03@w1", "no package repository"), ("F23@w1", "the kubelet was started with an unknown flag")]
    {
        with_fault(fault, |ended, _, _| {
            let failure = ended.unwrap_err();
            assert_eq!(failure.class, FailureClass::Final, "{fault}: {failure:?}");
            assert!(failure.message.contains(message), "{fault}: {failure:?}");
            assert!(!failure.hint.is_empty(), "{fault}");
        });
    }
}

#[test]
fn finds_the_package_repository_in_any_file() {
    simulate("1+1@v1.33.13", &[], |mut scenario| async move {
        let shell = scenario.ports.shells.on("w1");
        let folder = "/etc/apt/sources.list.d";
        let old = shell.read(&format!("{folder}/kubernetes.list")).await.unwrap().unwrap();
        let mv = ["mv", &format!("{folder}/kubernetes.list"), &format!("{folder}/company.list")];
        shell.run(&runtime::port::Command::change(mv)).await.unwrap();
        scenario.install_kubeadm("w1").await.unwrap();
        let new = shell.read(&format!("{folder}/company.list")).await.unwrap().unwrap();
        assert!(String::from_utf8(new).unwrap().contains("/v1.34/"));
        shell.write(&format!("{folder}/old.list"), &old, 0o644).await.unwrap();
        // One of the two has the version, so kup need not choose a file.
        scenario.install_kubeadm("w1").await.unwrap();
        assert_eq!(shell.read(&format!("{folder}/old.list")).await.unwrap(), Some(old));
    });
}

#[test]
fn downloads_through_the_proxy_of_the_login() {
    simulate("1+1@v1.33.4+k3s1", &[], |mut scenario| async move {
        let shell = scenario.ports.shells.on("w1");
        shell
            .write("/etc/environment", b"https_proxy=http://proxy:3128\nno_proxy=10.0.0.0/8\n", 0o644)
            .await
            .unwrap();
        let from = Value::Text("https://github.com/k3s-io/k3s/releases/download".into());
        let args = [("version", Value::Version("v1.33.5+k3s1".parse().unwrap())), ("from", from)];
        scenario.run("k3s install", "w1", &args).await.unwrap().unwrap();
        assert_eq!(scenario.retried, []);
    });
}
