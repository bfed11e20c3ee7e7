//! The simulated cluster of a run, or the simulated hosts without a cluster. Its parameters are stored next to the
//! journal, so that another kup process can continue the run, or start another run on the same cluster.

mod history;
mod shape;

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dsl::value::Value;
use engine::plan::Plan;
use runtime::journal::{JournalError, RunDir, RunStore};
use runtime::port::Ports;
use serde::{Deserialize, Serialize};
use sim::faults::FaultKind;
use sim::{Answer, Cluster, ComponentLayout, Fault, Join, Leave, Shape};
use stdlib::hosts::{HostEntry, HostRole};

use self::history::SimulationHistory;
use self::shape::{must_have_node, parse_fault, parse_shape};
use crate::error::reason;
use crate::options::RunOptions;
use crate::options::sim::{OF_RUN, SIMULATION_FILE};
use crate::record::run_location::store_of;
use crate::record::run_record::RunRecord;
use crate::{Context, Error, Exit, Notice, Result};

pub(crate) use self::history::runs_on_cluster;

const VERSION: u32 = 1;

/// The parameters of a simulated cluster.
#[derive(Clone, Debug)]
pub struct Simulation {
    shape: Shape,
    /// The seed for random events.
    pub(crate) seed: u64,
    faults: Vec<Fault>,
    /// Whether the run reaches only the control plane nodes, and not the API.
    pub(super) no_cluster: bool,
    /// The cluster of the run, after its start.
    started: OnceLock<Cluster>,
    /// The runs on the cluster. A new cluster gets them when its first run is saved. A clone shares them, and their lock.
    history: Arc<OnceLock<Arc<SimulationHistory>>>,
}

/// The first line of the file. The other lines belong to [`SimulationHistory`].
#[derive(Serialize, Deserialize)]
struct HeaderLine {
    kup: String,
    v: u32,
    by: String,
    shape: Shape,
    seed: u64,
    faults: Vec<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    no_cluster: bool,
    /// The run that created the cluster, if it is another one. The faults and answers are then those that this run adds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    first_run: Option<String>,
}

impl Simulation {
    /// Reads the options of a simulation. `sim` is a shape, or names the cluster of a run.
    pub(crate) fn read(cx: &Context, sim: &str, args: &RunOptions) -> Result<Simulation> {
        let Some(run) = sim.strip_prefix(OF_RUN) else {
            return Simulation::parse(sim, args.seed.unwrap_or(0), &args.fault)?.with_answers(&args.answer);
        };
        let hint = "use `--sim run:ID` with the ID of a simulated run; list runs with `kup runs`";
        if run.is_empty() {
            return Err(Error::usage(format!("`--sim {sim}` is missing a run ID")).hint(hint));
        }
        let saved = RunRecord::open(cx, Some(run))?;
        if !saved.is_simulated() {
            let message = format!("`--sim {sim}`: run {} is not simulated", saved.id());
            return Err(Error::usage(message).hint(hint));
        }
        let mut simulation = Simulation::load(&saved.folder)?;
        if args.seed.is_some_and(|seed| seed != simulation.seed) {
            let message = format!("the cluster from run {} uses seed {}", saved.id(), simulation.seed);
            return Err(Error::usage(message).hint("omit `--seed`"));
        }
        let faults = args.fault.iter().map(|fault| parse_fault(fault, &simulation.shape));
        simulation.faults = faults.collect::<Result<_, _>>()?;
        simulation.shape.answers.clear();
        simulation.with_answers(&args.answer)
    }

    /// Parses the shape and the faults of a cluster.
    pub(crate) fn parse<'f>(
        shape: &str,
        seed: u64,
        faults: impl IntoIterator<Item = &'f String>,
    ) -> Result<Simulation> {
        let shape = parse_shape(shape)?;
        let faults = faults.into_iter().map(|fault| parse_fault(fault, &shape)).collect::<Result<_, _>>()?;
        Ok(Simulation {
            shape,
            seed,
            faults,
            no_cluster: false,
            started: OnceLock::new(),
            history: Arc::default(),
        })
    }

    /// Adds the answers of commands, and the nodes that join or leave. Fails if a node does not exist.
    pub(crate) fn with(
        self,
        answers: Vec<Answer>,
        joins: Vec<Join>,
        leaves: Vec<Leave>,
    ) -> Result<Simulation> {
        let shape = self.shape.with(answers, joins, leaves).map_err(|e| Error::usage(e.to_string()))?;
        Ok(Simulation { shape, ..self })
    }

    /// Adds the answers of `--answer LINE=TEXT`. The last `=` ends the line, because options of commands often have one.
    fn with_answers(mut self, pairs: &[String]) -> Result<Simulation> {
        for pair in pairs {
            let wrong =
                || Error::usage(format!("`--answer {pair}` has no `=`")).hint("use `--answer 'LINE=TEXT'`");
            let (line, output) = pair.rsplit_once('=').ok_or_else(wrong)?;
            let line = line.to_string();
            let output = output.to_string();
            self.shape.answers.push(Answer { line, node: None, output, code: 0, after: Duration::ZERO });
        }
        Ok(self)
    }

    /// Warns of each answer that fits no command of a plan. An answer can be for a line of a script file or a reading, which the plan
    /// does not have.
    pub fn warn_of_unused_answers(&self, cx: &Context, plan: &Plan) {
        let undos = plan.steps.iter().flat_map(|step| step.undo.steps());
        let others =
            undos.chain(plan.hooks.iter().flat_map(|hook| &hook.steps)).flat_map(|step| step.args.values());
        let args = plan.steps.iter().flat_map(|step| step.args.values()).chain(others);
        let lines = args.filter_map(Value::as_text).flat_map(|text| text.lines().chain([text]));
        let has_all_lines = plan.files.hashes.is_empty() && plan.readings.is_empty();
        for answer in self.shape.answers.iter().filter(|_| has_all_lines) {
            if !answer.is_http() && !lines.clone().any(|line| answer.fits(line)) {
                cx.report(Notice::UnusedAnswer { line: &answer.line });
            }
        }
    }

    /// Leaves the applications out of a new cluster. Earlier runs and faults may depend on them.
    pub(super) fn remove_applications(&mut self) {
        if self.history.get().is_none() && self.faults.is_empty() {
            self.shape.remove_applications();
        }
    }

    /// Starts the cluster. This must be called inside the runtime of a simulation.
    pub fn start(&self) -> Cluster {
        let cluster = self.cluster(self.seed, self.faults.clone());
        // With another seed, kup crashes at the same change as in the rehearsal with this seed.
        if self.seed == 0 {
            cluster.crash_at_first_change();
        }
        cluster
    }

    /// Starts the cluster for a command, and repeats all earlier runs on it. `own` is the saved run that the command
    /// continues. If the simulated machine with kup crashes (fault F42), kup ends at once.
    pub async fn connect(&self, cx: &Context, own: Option<&RunRecord>) -> Result<Ports> {
        let cluster = match self.history.get() {
            Some(history) => history.rebuild(cx, self, own).await?,
            None => self.start(),
        };
        // A run connects only once.
        let _ = self.started.set(cluster.clone());
        let cx = cx.clone();
        cluster.on_crash(move || {
            cx.report(Notice::SimulatedCrash);
            std::process::exit(i32::from(Exit::Paused.code()));
        });
        Ok(self.ports(&cluster))
    }

    fn ports(&self, cluster: &Cluster) -> Ports {
        let ports = cluster.ports();
        if self.no_cluster { Ports { kube: None, ..ports } } else { ports }
    }

    /// Notes that a saved run works on the cluster from now on. Returns its name on the nodes.
    pub(crate) fn enter(&self, saved: &RunRecord) -> Result<String> {
        self.history.get().expect("a run is saved or loaded before it is executed").enter(saved)
    }

    /// Lets other commands use the cluster.
    pub(crate) fn unlock(&self) {
        self.history.get().inspect(|history| history.unlock());
    }

    /// Warns of each fault of this run that has not occurred.
    pub(crate) fn warn_of_missed_faults(&self, cx: &Context) {
        let missed = self.started().map(|cluster| cluster.missed_faults_among(&self.faults));
        missed.iter().flatten().for_each(|why| cx.report(Notice::MissedFault { why }));
    }

    /// Returns the cluster of the run, after its start.
    pub fn started(&self) -> Option<&Cluster> {
        self.started.get()
    }

    /// Starts the cluster with another seed and other faults.
    pub fn cluster(&self, seed: u64, faults: Vec<Fault>) -> Cluster {
        Cluster::start(self.shape.clone(), seed, faults)
    }

    /// Returns the shape of the cluster.
    pub fn shape(&self) -> &Shape {
        &self.shape
    }

    /// Returns the hosts file. For a cluster, it contains the members of an external etcd. Without a cluster, it contains
    /// all hosts.
    pub(crate) fn hosts(&self) -> Vec<HostEntry> {
        if !self.no_cluster || !self.shape.hosts.is_empty() {
            return Simulation::hosts_of(&self.shape);
        }
        let host = |name: String| HostEntry {
            ssh: name.clone(),
            name,
            roles: vec![HostRole::ControlPlane],
            ..HostEntry::default()
        };
        self.shape.control_plane_names().into_iter().map(host).collect()
    }

    /// Returns the hosts file of a shape. It also has the control plane hosts that are not nodes.
    pub(crate) fn hosts_of(shape: &Shape) -> Vec<HostEntry> {
        let is_outside = shape.components == ComponentLayout::HardWay;
        let servers = shape.control_plane_names().into_iter().filter(|_| is_outside);
        let etcd = shape.etcd_services().into_iter().map(|name| (name, Some(HostRole::Etcd)));
        let plain = shape.hosts.iter().map(|name| (name.clone(), None));
        let mut roles: indexmap::IndexMap<String, Vec<HostRole>> = indexmap::IndexMap::new();
        for (name, role) in servers.map(|name| (name, Some(HostRole::ControlPlane))).chain(etcd).chain(plain)
        {
            roles.entry(name).or_default().extend(role);
        }
        let host =
            |(name, roles): (String, _)| HostEntry { ssh: name.clone(), name, roles, ..HostEntry::default() };
        roles.into_iter().map(host).collect()
    }

    /// Stores the parameters in the folder of a new run.
    pub(crate) fn save(&self, folder: &RunDir) -> Result<()> {
        let line = HeaderLine {
            kup: "simulation".to_string(),
            v: VERSION,
            by: env!("CARGO_PKG_VERSION").to_string(),
            shape: self.shape.clone(),
            seed: self.seed,
            faults: self.faults.iter().map(ToString::to_string).collect(),
            no_cluster: self.no_cluster,
            first_run: self.history.get().map(|history| history.first.run().to_string()),
        };
        let text = serde_json::to_string(&line).map_err(|e| JournalError::Content(e.to_string()))?;
        let path = folder.path().join(SIMULATION_FILE);
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
        file.and_then(|mut file| file.write_all(format!("{text}\n").as_bytes()))
            .map_err(|source| JournalError::NotStarted { path, source })?;
        self.history.get_or_init(|| SimulationHistory::new(folder.clone())).lock()
    }

    /// Loads the parameters from the folder of a run.
    pub(crate) fn load(folder: &RunDir) -> Result<Simulation> {
        let path = folder.path().join(SIMULATION_FILE);
        let unreadable = |why: &str| {
            Error::environment(format!("cannot read `{}`: {why}", path.display()))
                .hint("run the playbook again")
                .in_run(folder)
        };
        let text = std::fs::read_to_string(&path).map_err(|e| match e.kind() {
            std::io::ErrorKind::NotFound => Error::environment("its simulated cluster was not saved")
                .hint("view the run with `kup show`, or run the playbook again")
                .in_run(folder),
            _ => unreadable(&reason(&e)),
        })?;
        let first = text.lines().next().unwrap_or_default();
        let line: serde_json::Value =
            serde_json::from_str(first).map_err(|_| unreadable("its first line is corrupt"))?;
        if line["v"] != VERSION {
            let why = format!("it has format version {}, but this kup reads version {VERSION}", line["v"]);
            return Err(unreadable(&why));
        }
        let line: HeaderLine = serde_json::from_value(line).map_err(|e| unreadable(&e.to_string()))?;
        let faults = line.faults.iter().map(|fault| Fault::parse(fault)).collect::<Result<_, _>>();
        let mut faults: Vec<Fault> = faults.map_err(|why| unreadable(&why))?;
        // This machine crashes only once, and the cluster is rebuilt without this crash.
        faults.retain(|fault| fault.kind != FaultKind::Crash);
        let first = line.first_run.map_or_else(|| Ok(folder.clone()), |run| other_run(folder, &run))?;
        let history = Arc::new(SimulationHistory::new(first).into());
        Ok(Simulation {
            shape: line.shape,
            seed: line.seed,
            faults,
            no_cluster: line.no_cluster,
            started: OnceLock::new(),
            history,
        })
    }
}

/// Repairs a node in the simulated cluster of a run, for all later commands. See [`sim::Cluster::repair`].
pub fn repair(cx: &Context, saved: &RunRecord, node: &str) -> Result<()> {
    if !saved.is_simulated() {
        let error = Error::usage(format!("run {} is not simulated", saved.id()));
        return Err(
            error.hint(format!("kup can only repair simulated nodes; `kup why {node}` shows the cause"))
        );
    }

    let simulation = Simulation::load(&saved.folder)?;
    must_have_node(&simulation.shape, node, Error::usage)?;
    simulation.history.get().map_or(Ok(()), |history| history.repair(cx, node))
}

/// Returns the nodes that have got a fault in a simulated run.
pub fn faulty_nodes(saved: &RunRecord) -> Vec<String> {
    let faults = Simulation::load(&saved.folder).map(|simulation| simulation.faults).unwrap_or_default();
    faults.into_iter().map(|fault| fault.node).collect()
}

/// Returns the folder of another run on the same simulated cluster.
fn other_run(folder: &RunDir, run: &str) -> Result<RunDir> {
    store_of(folder).and_then(|root| RunStore::new(root).get(run)).ok_or_else(|| {
        let message =
            format!("the simulated cluster for run {} depends on run {run}, which is missing", folder.run());
        Error::environment(message)
            .hint("import it with `kup runs unpack FILE`, or start over on a new simulated cluster")
    })
}

#[cfg(test)]
mod tests {
    use dsl::value::Secret;

    use crate::environment::secrets;

    #[test]
    fn a_runtime_without_io_reads_secrets_from_files_and_commands() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("token"), "only-in-this-simulation\n").unwrap();
        let secrets = secrets(folder.path());
        sim::runtime_without_io().block_on(async {
            for secret in [Secret::File("token".into()), Secret::Command("cat token".into())] {
                assert_eq!(secrets.reveal(&secret).await, Ok("only-in-this-simulation".into()));
            }
        });
    }
}
