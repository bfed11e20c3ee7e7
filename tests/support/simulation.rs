//! Runs shipped playbooks on simulated clusters within the test process: completely, or killed at a point,
//! resumed and rolled back. Also returns the final state of the cluster.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use dsl::program::Program;
use dsl::source::{LoadError, Loader};
use dsl::value::Secret;
use engine::event::{Event, Outcome};
use engine::inventory::Inventory;
use engine::params::GivenValue;
use engine::scheduler::{Input, Scheduler};
use operations::plan::planning::{PlanRequest, ProbedPlan};
use runtime::driver::{self, Run, RunError};
use runtime::journal::{Journal, JournalHeader, JournalStorage, PlanKeys, RunStore, StoredPlan};
use runtime::lock::{Lock, LockOwner};
use runtime::port::Ports;
use runtime::secret::{SecretSource, Secrets};
use runtime::session::Session;
use sim::{Cluster, Fault, Shape};
use tokio::sync::mpsc;

use super::crash_injection::ChangeLimit;
use super::{repository, service_hosts, snapshot};

/// The IDs of the first and the second run on a cluster.
const FIRST: &str = "20261121-120305-4f2a";
const SECOND: &str = "20261122-120305-4f2b";

/// The parameters of a playbook, with their values.
pub(crate) type Given = &'static [(&'static str, &'static str)];

/// A playbook with its parameters and the shape of its cluster.
#[derive(Clone, Copy)]
pub(crate) struct Job {
    pub(crate) playbook: &'static str,
    pub(crate) given: Given,
    pub(crate) shape: &'static str,
}

/// The file `c.yaml`, which every job can use.
pub(crate) const CONFIGURATION: &str = "kind: ClusterConfiguration\nscheduler: { extraArgs: [{ name: v, value: \"4\" }] }\n\
    ---\nkind: KubeletConfiguration\nmaxPods: 150\n";

/// Completes the shape of a cluster: its apiservers encrypt Secrets.
macro_rules! encrypted {
    ($shape:literal) => {
        concat!(
            $shape,
            "[[answer]]\nline = \"grep -q -e --encryption-provider-config=/etc/kubernetes/enc.yaml ...\"\n"
        )
    };
}
pub(crate) use encrypted;

/// The file `config-map.yaml`, which every job can use as a manifest, and as the values of a chart.
pub(crate) const CONFIG_MAP: &str =
    "apiVersion: v1\nkind: ConfigMap\nmetadata: { name: cilium-default, namespace: kube-system }\n";

/// Loads files from the repository: `std/NAME.kup` is a playbook, `std/NAME` is a module, and every other
/// path is a file. The field is a text that is appended to each playbook.
pub(crate) struct Repository(pub(crate) &'static str);

impl Loader for Repository {
    fn load(&self, path: &str) -> Result<String, LoadError> {
        if let Some(text) = operations::library::module(path) {
            return Ok(text.to_string());
        }
        let (path, more) = match path.strip_prefix("std/") {
            Some(name) => (repository().join("playbooks").join(name), self.0),
            None => (repository().join(path), ""),
        };
        let text = std::fs::read_to_string(path).map_err(|e| LoadError::Io(e.to_string()))?;
        Ok(text + more)
    }
}

/// Returns a shipped playbook with an appended text.
pub(crate) fn shipped(name: &str, more: &'static str) -> Program {
    let checked = dsl::check(&format!("std/{name}.kup"), &Repository(more), stdlib::PRELUDE);
    checked.program.unwrap_or_else(|| panic!("{name}: {:?}", checked.diagnostics))
}

/// The commands of a load balancer. A node is out of it while this machine has a file with its name.
pub(crate) const LEAVE: (&str, &str) = ("api_leave", "touch");
pub(crate) const JOIN: (&str, &str) = ("api_join", "rm -f");

/// The user who starts every run.
pub(crate) fn ann() -> LockOwner {
    LockOwner { host: "laptop".into(), user: "ann".into() }
}

/// Approves every approval that a run waits for.
pub(crate) fn agree(event: &Event, people: &mpsc::Sender<Input>) {
    if let Event::ApprovalAsked { gate, .. } = event {
        let by = "ann".into();
        let when = String::new();
        let why = String::new();
        people.try_send(Input::Approval { gate: *gate, yes: true, by, when, why }).unwrap();
    }
}

/// Plans a playbook for a simulated cluster, or for some of its nodes.
pub(crate) async fn planned(
    cluster: &Cluster,
    ports: &Ports,
    program: &Program,
    given: &[(&str, &str)],
    only: &[&str],
    playbook_dir: &Path,
) -> ProbedPlan {
    let given = given.iter().map(|(name, value)| (name.to_string(), GivenValue::set(*value))).collect();
    let hosts = service_hosts(cluster);
    let only: Vec<String> = only.iter().map(|name| name.to_string()).collect();
    let request = PlanRequest {
        program,
        playbook_dir: playbook_dir.into(),
        given: &given,
        hosts: hosts.as_deref(),
        without: &[],
        only: &only,
        accepted: &[],
        needs_sudo: false,
    };
    operations::plan::planning::plan(ports, request).await.unwrap()
}

/// Returns the place of each secret as its content, or the text after `echo`.
struct Places;

#[async_trait]
impl SecretSource for Places {
    async fn read(&self, secret: &Secret) -> Result<String, String> {
        let (Secret::Env(place) | Secret::File(place) | Secret::Command(place)) = secret else {
            return Err("it is on a host".to_string());
        };
        Ok(place.trim_start_matches("echo ").to_string())
    }
}

/// Returns secrets that every run can read.
pub(crate) fn secrets() -> Arc<Secrets> {
    Arc::new(Secrets::new(Arc::new(Places)))
}

/// The session of a run.
pub(crate) fn session(run_id: &str, playbook_dir: &Path, ports: &Ports, inventory: &Inventory) -> Session {
    Session {
        run_id: run_id.into(),
        playbook_dir: playbook_dir.into(),
        ports: ports.clone(),
        inventory: Arc::new(inventory.clone()),
        secrets: secrets(),
    }
}

/// The point at which kup is killed.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Point {
    /// After this number of records, either before or after the effects that follow them have started.
    Record { written: usize, before_the_effects: bool },
    /// After this number of changes, before kup gets the response to the last one.
    Change(usize),
}

/// A journal that stops at a certain point, as if its writer had been killed.
struct CrashingStorage {
    file: File,
    left: Option<usize>,
    before_the_effects: bool,
    writes: Arc<Mutex<Vec<usize>>>,
}

impl JournalStorage for CrashingStorage {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let records = bytes.iter().filter(|byte| **byte == b'\n').count();
        self.writes.lock().unwrap().push(records);
        let Some(left) = &mut self.left else { return self.file.write_all(bytes) };
        if records < *left || (records == *left && !self.before_the_effects) {
            *left -= records;
            return self.file.write_all(bytes);
        }
        let kept: Vec<u8> =
            bytes.split_inclusive(|byte| *byte == b'\n').take(*left).flatten().copied().collect();
        self.file.write_all(&kept)?;
        Err(io::Error::other("killed"))
    }

    fn sync(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The result of a run: the state of the cluster, the commands that ran on the nodes, and the number of
/// records and changes.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct End {
    pub(crate) state: Vec<String>,
    pub(crate) begun: Vec<String>,
    pub(crate) records: usize,
    pub(crate) changes: usize,
    /// The number of records in each write of the journal.
    pub(crate) writes: Vec<usize>,
}

/// A simulated cluster, and the plan of a job for it.
pub(crate) struct SimulatedRun {
    pub(crate) cluster: Cluster,
    pub(crate) ports: Ports,
    pub(crate) stored: StoredPlan,
    /// The ID of the run.
    pub(crate) run: &'static str,
    /// Whether the run measures which workloads are down, as the command does.
    pub(crate) measures: bool,
    /// Whether a user is present, who approves everything. Otherwise the run pauses at an approval.
    pub(crate) is_attended: bool,
    limit: ChangeLimit,
    /// The time of the cluster at which a process has last begun to drive the run.
    driven_since: Mutex<Duration>,
    writes: Arc<Mutex<Vec<usize>>>,
}

impl SimulatedRun {
    /// Creates the cluster and its plan. They are always the same.
    pub(crate) async fn new(job: &Job, program: &Program) -> SimulatedRun {
        SimulatedRun::with(Vec::new(), job, program).await
    }

    /// Creates a cluster with faults, and its plan.
    pub(crate) async fn with(faults: Vec<Fault>, job: &Job, program: &Program) -> SimulatedRun {
        let shape = match job.shape.contains('=') {
            true => Shape::from_toml(job.shape).unwrap(),
            false => Shape::parse(job.shape).unwrap(),
        };
        SimulatedRun::on(Cluster::start(shape, 7, faults), job, program).await
    }

    /// Plans a job for a cluster that a test has prepared.
    pub(crate) async fn on(cluster: Cluster, job: &Job, program: &Program) -> SimulatedRun {
        SimulatedRun::planned(cluster, job, program, &[], FIRST).await
    }

    /// Plans a job again for the current state of the cluster.
    pub(crate) async fn again(self, job: &Job, program: &Program) -> SimulatedRun {
        SimulatedRun::planned(self.cluster, job, program, &[], SECOND).await
    }

    /// Plans a job for some nodes of the same cluster.
    pub(crate) async fn only(&self, nodes: &[&str], job: &Job, program: &Program) -> SimulatedRun {
        SimulatedRun::planned(self.cluster.clone(), job, program, nodes, SECOND).await
    }

    async fn planned(
        cluster: Cluster,
        job: &Job,
        program: &Program,
        only: &[&str],
        run: &'static str,
    ) -> SimulatedRun {
        let ports = cluster.ports();
        let cni = include_bytes!("../runbooks/samples/kube-flannel.yaml");
        let files: [(&str, &[u8]); 4] = [
            ("c.yaml", CONFIGURATION.as_bytes()),
            ("cni.yaml", cni),
            ("config-map.yaml", CONFIG_MAP.as_bytes()),
            ("s.db", &snapshot()),
        ];
        for (name, content) in files {
            ports.shells.here().write(&format!("/job/{name}"), content, 0o600).await.unwrap();
        }
        let folder = Path::new("/job");
        let planned = planned(&cluster, &ports, program, job.given, only, folder).await;
        let digest = operations::plan::hash::of(&planned.plan, &planned.paths);
        let ProbedPlan { plan, session, .. } = planned;
        let playbook_dir = folder.into();
        let inventory = Inventory::clone(&session.inventory);
        let limit = ChangeLimit::default();
        let ports = limit.ports(&ports);
        SimulatedRun {
            cluster,
            ports,
            stored: StoredPlan {
                digest,
                playbook_digest: String::new(),
                playbook: None,
                playbook_dir,
                plan: Arc::unwrap_or_clone(plan),
                inventory,
            },
            run,
            measures: false,
            is_attended: true,
            limit,
            driven_since: Mutex::default(),
            writes: Arc::default(),
        }
    }

    /// Starts the run and kills it at a point, or runs it to its end. Returns `None` if it was killed.
    pub(crate) async fn begin(&self, store: &RunStore, point: Option<Point>) -> Option<Outcome> {
        let folder = store.create(self.run).unwrap();
        folder.save(&self.stored).unwrap();
        let header = JournalHeader {
            run: self.run.into(),
            cluster: self.stored.inventory.cluster.clone(),
            host: "laptop".into(),
            user: "ann".into(),
            started: "2026-11-21T12:03:05Z".into(),
            plan: self.stored.digest.clone(),
            seed: 7,
            ..JournalHeader::default()
        };
        drop(folder.begin(&header, &self.stored.plan, false).unwrap());
        self.continue_until(store, Input::StartRun { by: "ann".into(), why: String::new() }, point).await
    }

    /// Does the same for a run that exists. `on` says how it continues. A point counts only the new records, but all changes.
    pub(crate) async fn continue_until(
        &self,
        store: &RunStore,
        on: Input,
        point: Option<Point>,
    ) -> Option<Outcome> {
        let folder = store.open(Some(self.run)).unwrap();
        let path = folder.path().join("journal.jsonl");
        let (left, before_the_effects) = match point {
            Some(Point::Record { written, before_the_effects }) => (Some(written), before_the_effects),
            Some(Point::Change(_)) | None => (None, false),
        };
        let file = File::options().append(true).open(&path).unwrap();
        let deadly = CrashingStorage { file, left, before_the_effects, writes: self.writes.clone() };
        let recorded = folder.read(&self.stored).unwrap();
        let keys = PlanKeys::new(&self.stored.plan);
        let mut journal = Journal::new(Box::new(deadly), path, keys, &recorded, false);
        let mut scheduler = Scheduler::replay(Arc::new(self.stored.plan.clone()), 7, recorded.events);
        if let Some(Point::Change(last)) = point {
            self.limit.stop_after(last);
        }
        let who = ann();
        let ended = tokio::select! {
            ended = self.drive(store, &mut scheduler, &mut journal, &who, on) => ended,
            () = self.limit.reached() => {
                self.limit.clear();
                return None;
            }
        };
        match ended {
            Ok(outcome) => Some(outcome),
            Err(RunError::Journal(_)) => None,
            Err(error) => panic!("{point:?}: {error}"),
        }
    }

    /// Continues the run from its directory. `wanted` says how, for example with a rollback.
    pub(crate) async fn resume(&self, store: &RunStore, who: &LockOwner, wanted: Input) -> Outcome {
        self.try_to_resume(store, who, wanted).await.unwrap()
    }

    /// The same, where the run may refuse what is wanted.
    pub(crate) async fn try_to_resume(
        &self,
        store: &RunStore,
        who: &LockOwner,
        wanted: Input,
    ) -> Result<Outcome, RunError> {
        let folder = store.open(Some(self.run)).unwrap();
        let stored = folder.load().unwrap();
        let (mut journal, recorded) = folder.resume(&stored, false).unwrap();
        let mut scheduler = Scheduler::replay(Arc::new(stored.plan.clone()), 7, recorded.events);
        self.drive(store, &mut scheduler, &mut journal, who, wanted).await
    }

    async fn drive(
        &self,
        store: &RunStore,
        scheduler: &mut Scheduler,
        journal: &mut Journal,
        who: &LockOwner,
        wanted: Input,
    ) -> Result<Outcome, RunError> {
        let cluster = &self.stored.inventory.cluster;
        let lock = Lock::acquire(&self.ports, store.root(), cluster, self.run, who).await.unwrap();
        let (people, inputs) = mpsc::channel(8);
        people.send(wanted).await.unwrap();
        if self.is_attended {
            scheduler.set_attended();
        }
        let mut told = |_, event: &Event| {
            if self.is_attended {
                agree(event, &people);
            }
        };
        let actions = operations::library::actions();
        let run = Run {
            scheduler,
            journal,
            actions: if self.measures { actions.measuring_downtime() } else { actions },
            session: session(self.run, &self.stored.playbook_dir, &self.ports, &self.stored.inventory),
        };
        *self.driven_since.lock().unwrap() = self.cluster.clock().now();
        let outcome = driver::drive(run, inputs, &mut told).await;
        match outcome {
            Ok(_) => lock.release().await,
            // A killed kup does not release its lock.
            Err(_) => drop(lock),
        }
        outcome
    }

    /// Returns the time of the cluster at which the last process got the lock. The times in a journal leave out all time
    /// without a process.
    pub(crate) fn driven_since(&self) -> Duration {
        *self.driven_since.lock().unwrap()
    }

    /// Returns the final state of the cluster, without details that depend on the time.
    pub(crate) async fn end(&self, store: &RunStore) -> End {
        // Waits until the cluster is stable, because a kubelet reports its version a little later.
        self.ports.clock.sleep(Duration::from_secs(300)).await;
        let (state, begun) = self.state().await;
        let writes = self.writes.lock().unwrap().clone();
        End { state, begun, records: self.events(store).len(), changes: self.limit.changes(), writes }
    }

    /// Stores the command that started the run, as `kup run` does.
    pub(crate) fn store_command(&self, store: &RunStore, job: &Job) {
        let set: Vec<String> = job.given.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let command = serde_json::json!({
            "file": format!("std/{}", job.playbook), "set": set, "set_file": [], "values": null, "path": [], "hosts": null,
            "no_cluster": false, "without": [], "accept": [], "why": [], "sim": null, "fault": [], "seed": 0
        });
        let path = store.root().join("runs").join(self.run).join("command.json");
        std::fs::write(path, command.to_string()).unwrap();
    }

    /// Returns the events of the run from its journal.
    pub(crate) fn events(&self, store: &RunStore) -> Vec<Event> {
        let recorded = store.open(Some(self.run)).unwrap().read(&self.stored).unwrap();
        recorded.events.into_iter().map(|(_, event)| event).collect()
    }

    /// Returns the keys of the steps that changed something.
    pub(crate) fn changed(&self, store: &RunStore) -> Vec<String> {
        let changed = self.events(store).into_iter().filter_map(|event| match event {
            Event::StepDone { step, changed: true, .. } => Some(self.stored.plan.step(step).key.clone()),
            _ => None,
        });
        changed.collect()
    }

    /// Returns the state of the cluster, and the commands on its nodes that must not run twice.
    pub(crate) async fn state(&self) -> (Vec<String>, Vec<String>) {
        let hosts = service_hosts(&self.cluster);
        let inventory = stdlib::inventory::read(&self.ports, hosts.as_deref(), &[]).await.unwrap();
        let nodes: kube::Api<k8s_openapi::api::core::v1::Node> =
            kube::Api::all(self.ports.kube.clone().unwrap());
        let objects = nodes.list(&kube::api::ListParams::default()).await.unwrap();
        let world = sim::world::lock(&self.cluster.world);
        let mut state = Vec::new();
        let mut begun = Vec::new();
        for node in world.nodes.values() {
            // The control plane of a provider is not a node of the cluster.
            let Some(api) = inventory.nodes.get(&node.name) else { continue };
            let spec = objects.items.iter().find(|o| o.metadata.name.as_ref() == Some(&node.name));
            // A host outside the cluster, such as one of an external etcd, has no Node object.
            let spec = spec.and_then(|object| object.spec.clone()).unwrap_or_default();
            state.push(format!(
                "{} kubelet {:?} apiserver {:?} runs {} active {} installed {:?} {:?} held {:?} locked {:?} broken {}",
                node.name,
                api.kubelet,
                api.apiserver,
                node.kubelet_running,
                node.kubelet_active,
                node.packages.installed,
                node.packages.others,
                node.packages.held,
                node.packages.locked,
                node.packages.broken,
            ));
            state.push(format!(
                "{} unschedulable {:?} taints {:?}",
                node.name,
                spec.unschedulable.unwrap_or_default(),
                spec.taints.unwrap_or_default(),
            ));
            state.push(format!(
                "{} {:?}",
                node.name,
                node.files.text("/etc/apt/sources.list.d/kubernetes.list")
            ));
            let configured = [
                "/usr/local/bin/kube-apiserver",
                "/usr/local/bin/kubelet",
                "/usr/local/bin/kubelet.previous",
                "/var/lib/kubelet/config.yaml",
                "/var/lib/kup/reflects-kubelet-config",
                "/var/lib/kup/out-of-service",
                "/var/lib/kup/etcd-is-last",
                "/etc/kubernetes/enc.yaml",
                "/k/kubelet.exe",
                "/k/kubelet.previous.exe",
            ];
            state.extend(configured.map(|path| format!("{} {path} {:?}", node.name, node.files.text(path))));
            let paths = node.files.under("/etc/kubernetes/manifests");
            state.extend(paths.map(|path| format!("{} {path} {:?}", node.name, node.files.text(path))));
            let keepalived = node.services.get("keepalived").map(|unit| unit.active);
            let is_out = world.local_files.exists(&node.name);
            state.push(format!("{} keepalived {keepalived:?} out of the load balancer {is_out}", node.name));
            let member = world.etcd.members.get(&node.name);
            state.push(format!("{} etcd {:?}", node.name, member.map(|m| (m.up, &m.version, m.data))));
            let pods = world.static_pods.iter().filter(|((on, _), _)| *on == node.name);
            state.extend(pods.map(|((on, what), pod)| format!("{on} {what} {} {}", pod.image, pod.up)));
            // No unit is running or still loaded in systemd, and no file of a unit is left on the disk.
            let left: Vec<&str> = node.files.under("/run/kup").collect();
            state.push(format!("{} has the units {:?} and {left:?}", node.name, node.units.keys()));
            // These commands of kubeadm, etcd and dpkg must not be started a second time.
            let once = |line: &str| {
                let unit = line.contains("systemd-run");
                let what = ["kubeadm upgrade", "kubeadm reset", "kubeadm join", "apt-get", "install"];
                line.contains(" member remove ") || unit && what.iter().any(|what| line.contains(what))
            };
            let ran = node.transcript.iter().filter(|ran| once(&ran.line) && ran.code != Some(1));
            begun.extend(ran.map(|ran| {
                let command = ran.line.split(" -- ").last().unwrap_or(&ran.line);
                let command = command.find("member remove").map_or(command, |at| &command[at..]);
                format!("{} {command}", node.name)
            }));
        }
        begun.extend(world.managed.iter().flat_map(|managed| managed.started_operations()));
        begun.sort();
        (state, begun)
    }
}
