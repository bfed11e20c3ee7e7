//! Workloads stay as healthy as before a drain. These tests change a simulated cluster around a run, and judge the run only
//! by what they see in the cluster.

mod addons;
mod admission;
mod blocked_drains;
mod busy_clusters;
mod bypass;
mod checkpoints;
mod crashes;
mod default_installs;
mod downtime;
mod drain_plans;
mod eviction_order;
mod failed_node_test;
mod failed_reads;
mod forecast;
mod gates;
mod health;
mod images;
mod injectors;
mod jobs;
mod l2_announcements;
mod last_pod;
mod last_wait;
mod network_causes;
mod next_node;
mod node_evidence;
mod node_marks;
mod node_test;
mod only_server;
mod outages;
mod permissions;
mod placement;
mod predicted_pauses;
mod probes;
mod random_administrators;
mod random_predictions;
mod random_shapes;
mod random_timelines;
mod recovery;
mod room;
mod soak;
mod status;
mod surge;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use engine::event::{Event, Outcome};
use engine::problem::AcceptedFinding;
use engine::scheduler::Input;
use runtime::journal::RunStore;
use serde_json::Value;
use sim::world::{World, lock};
use sim::{AvailabilityObserver, Cluster, Fault, Shape};

use crate::support::Kup;
use crate::support::simulation::{Given, Job, Point, Repository, SimulatedRun, ann};

/// A playbook of a user, which says nothing about workloads.
const REBOOT: &str = r#"
playbook "Reboot the workers"

param batch: batch = 1

stage workers {
  each node in workers batch=batch {
    drain
    reboot always=true
    wait healthy
    uncordon
  }
}
"#;

/// How often a test looks at the cluster.
const MOMENT: Duration = Duration::from_millis(250);

/// Returns the shape of a cluster with one control plane node, and with these workloads in the namespace `shop`.
fn shape(workers: usize, workloads: &[&str]) -> String {
    let workloads: Vec<String> =
        workloads.iter().map(|keys| format!("{{ namespace = \"shop\", {keys} }}")).collect();
    format!(
        "version = \"v1.33.4\"\ncontrol_plane = 1\npool = [{{ name = \"w\", count = {workers} }}]\nworkload = [{}]\n",
        workloads.join(", ")
    )
}

/// Returns a cluster whose second worker joins after the pods of a workload have started on the first one.
fn crowded(workload: &str) -> String {
    format!("{}join = [{{ node = \"w2\", after = \"10s\" }}]\n", shape(1, &[workload]))
}

/// Returns the arguments of the command that a refused plan proposes, with a reason for its acceptances.
fn printed_command(said: &str) -> Option<String> {
    let line = said.lines().find(|line| line.starts_with("next: ") || line.starts_with("to accept "))?;
    Some(line.split_once(": kup ")?.1.replace("\"...\"", "reviewed"))
}

/// A run on a simulated cluster.
struct Trial {
    kup: Kup,
    store: RunStore,
    run: SimulatedRun,
    availability: AvailabilityObserver,
}

impl Trial {
    /// Plans [`REBOOT`] for a cluster, one node at a time.
    async fn new(shape: &str) -> Trial {
        Trial::prepared(shape, &[], |_| ()).await
    }

    /// The same with settings, after a change of the cluster.
    async fn prepared(shape: &str, given: Given, prepare: impl FnOnce(&mut World)) -> Trial {
        Trial::of(REBOOT, shape, given, prepare).await
    }

    /// The same for any playbook.
    async fn of(playbook: &str, shape: &str, given: Given, prepare: impl FnOnce(&mut World)) -> Trial {
        let kup = Kup::new().with("p.kup", playbook);
        let checked = dsl::check(kup.path("p.kup").to_str().unwrap(), &Repository(""), stdlib::PRELUDE);
        let program = checked.program.unwrap_or_else(|| panic!("{:?}", checked.diagnostics));
        let cluster = Cluster::start(Shape::from_toml(shape).unwrap(), 7, Vec::new());
        prepare(&mut lock(&cluster.world));
        // The controllers need a moment for the change.
        tokio::time::sleep(Duration::from_secs(120)).await;
        let availability = AvailabilityObserver::start(&cluster);
        let job = Job { playbook: "node-reboot", given, shape: "" };
        let run = SimulatedRun::on(cluster, &job, &program).await;
        Trial { store: RunStore::new(kup.state()), kup, run, availability }
    }

    /// Adds faults such as `F74@w1` after the plan, so that the run must find them.
    async fn with_faults(self, faults: &str) -> Trial {
        let faults: Vec<Fault> =
            faults.split_whitespace().map(|fault| Fault::parse(fault).unwrap()).collect();
        self.run.cluster.add(&faults, &[]);
        tokio::time::sleep(Duration::from_secs(120)).await;
        self
    }

    /// Reads the cluster as a plan does.
    async fn forecast(&self) -> stdlib::drain_forecast::PlanForecast {
        stdlib::drain_forecast::of_plan(&self.run.cluster.ports(), &self.run.stored.plan, &[], None).await
    }

    async fn begin(&self) -> Outcome {
        self.run.begin(&self.store, None).await.unwrap()
    }

    /// Begins the run, and kills kup after some changes. Returns false if the run has ended before.
    async fn is_killed_after(&self, changes: usize) -> bool {
        self.run.begin(&self.store, Some(Point::Change(changes))).await.is_none()
    }

    async fn resume(&self) -> Outcome {
        self.run.resume(&self.store, &ann(), Input::StartRun { by: "ann".into(), why: String::new() }).await
    }

    async fn roll_back(&self) -> Outcome {
        self.run.resume(&self.store, &ann(), Input::Rollback { by: "ann".into(), why: String::new() }).await
    }

    /// Records what `kup resume --accept` does, and resumes the run.
    async fn accept(&self, finding: &str) -> Outcome {
        let accepted =
            AcceptedFinding { finding: finding.into(), by: "ann".into(), why: "test".into(), found: false };
        self.record(Event::FindingAccepted(accepted));
        self.resume().await
    }

    /// Adds the decision of a user to the journal.
    fn record(&self, event: Event) {
        let (mut journal, _) =
            self.store.open(Some(self.run.run)).unwrap().resume(&self.run.stored, false).unwrap();
        let at = journal.last_at();
        journal.append(&[(at, event)]).unwrap();
    }

    /// Reads or changes the cluster.
    fn world<T>(&self, access: impl FnOnce(&mut World) -> T) -> T {
        access(&mut lock(&self.run.cluster.world))
    }

    /// Calls a function again and again from now on. Collects each of its results that differs from the one before.
    fn follow<T: PartialEq + Send + 'static>(
        &self,
        mut look: impl FnMut(&mut World) -> T + Send + 'static,
    ) -> Arc<Mutex<Vec<T>>> {
        let world = self.run.cluster.world.clone();
        let all = Arc::new(Mutex::new(Vec::new()));
        let seen = all.clone();
        tokio::spawn(async move {
            loop {
                let now = look(&mut lock(&world));
                if lock(&seen).last() != Some(&now) {
                    lock(&seen).push(now);
                }
                tokio::time::sleep(MOMENT).await;
            }
        });
        all
    }

    /// Follows the number of ready pods of a workload. Returns a function for the lowest one so far.
    fn lowest(&self, app: &'static str) -> impl Fn() -> usize + use<> {
        let seen = self.follow(move |world| ready(world, app));
        move || *lock(&seen).iter().min().unwrap()
    }

    /// Changes the cluster once, as soon as a node is cordoned.
    fn at_cordon(&self, node: &'static str, change: impl FnOnce(&mut World) + Send + 'static) {
        self.when(move |world| is_cordoned(world, node), change);
    }

    /// Changes the cluster once, as soon as a condition holds.
    fn when(
        &self,
        holds: impl Fn(&World) -> bool + Send + 'static,
        change: impl FnOnce(&mut World) + Send + 'static,
    ) {
        let mut change = Some(change);
        self.follow(move |world| {
            let is_due = holds(world);
            change.take_if(|_| is_due).into_iter().for_each(|change| change(world));
        });
    }

    /// Returns the nodes whose drain has ended.
    fn drained(&self) -> Vec<String> {
        let changed = self.run.changed(&self.store);
        changed
            .iter()
            .filter_map(|key| Some(key.strip_suffix("/drain")?.rsplit('/').next()?.to_string()))
            .collect()
    }

    /// Asserts that `kup status` prints all these texts.
    #[track_caller]
    fn status_has(&self, texts: &[&str]) {
        texts.iter().fold(self.kup.run("status"), |status, text| status.prints(text));
    }

    #[track_caller]
    fn status_lacks(&self, text: &str) {
        let status = self.kup.run("status");
        let shown = status.stdout + &status.stderr;
        assert!(!shown.contains(text), "{shown}");
    }

    /// Asserts the outcome of the run, and shows `kup status` if it differs.
    #[track_caller]
    fn expect(&self, outcome: Outcome, expected: Outcome) {
        assert_eq!(outcome, expected, "{}", self.kup.run("status").stdout);
    }

    /// Returns the journal as text.
    fn journal(&self) -> String {
        std::fs::read_to_string(self.store.root().join("runs").join(self.run.run).join("journal.jsonl"))
            .unwrap()
    }
}

/// Returns the pods of a workload that are not ending.
fn pods(world: &World, app: &str) -> Vec<Arc<Value>> {
    let own = world.store.list("pods").filter(|pod| pod["metadata"]["labels"]["app"] == app);
    own.filter(|pod| pod["metadata"]["deletionTimestamp"].is_null()).cloned().collect()
}

fn ready(world: &World, app: &str) -> usize {
    let is_ready = |condition: &Value| condition["type"] == "Ready" && condition["status"] == "True";
    let conditions = pods(world, app).into_iter().map(|pod| pod["status"]["conditions"].clone());
    conditions.filter(|all| all.as_array().is_some_and(|all| all.iter().any(is_ready))).count()
}

fn node(world: &World, name: &str) -> Arc<Value> {
    world.store.get("nodes", "", name).unwrap().clone()
}

fn is_cordoned(world: &World, name: &str) -> bool {
    node(world, name)["spec"]["unschedulable"] == true
}

/// Applies a merge patch to an object. `name` is `NAMESPACE/NAME`, or the name of a node.
fn patch(world: &mut World, resource: &str, name: &str, patch: Value) {
    let (namespace, name) = name.split_once('/').unwrap_or(("", name));
    world.store.update(resource, namespace, name, |object| json_patch::merge(object, &patch)).expect(name);
}
