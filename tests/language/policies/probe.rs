//! Runs a playbook on one simulated host. Commands and requests that contain the word `probe` fail or hang on demand.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use dsl::CheckedProgram;
use dsl::program::Program;
use engine::event::{Event, Outcome};
use engine::plan::Plan;
use operations::plan::planning::{PlanRefusal, PlanRequest, plan};
use runtime::journal::RunStore;
use runtime::port::{Command, Encryption, HttpMock, Output, Ports, Shell, ShellError, Shells};
use runtime::script::ScriptAnswer;

use crate::support::service_hosts;
use crate::support::simulation::{Job, SimulatedRun};

const SHAPE: &str = "hosts:a";

/// How the probe responds.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Mode {
    Works,
    /// It fails this many times, and then works.
    Fails(usize),
    Hangs,
}

/// Records the commands and requests that contain `probe` or `mark`.
#[derive(Clone)]
pub(super) struct Probe {
    mode: Mode,
    ports: Ports,
    log: Arc<Mutex<Vec<String>>>,
}

impl Probe {
    /// Returns the commands and requests so far.
    pub(super) fn log(&self) -> Vec<String> {
        self.log.lock().unwrap().clone()
    }

    /// Returns how often the probe was called.
    pub(super) fn calls(&self) -> usize {
        self.log().iter().filter(|line| line.contains("probe")).count()
    }

    /// Records a call, and returns whether it fails.
    fn fails(&self, line: String) -> bool {
        self.log.lock().unwrap().push(line);
        matches!(self.mode, Mode::Fails(times) if self.calls() <= times)
    }
}

impl HttpMock for Probe {
    fn answer(&self, method: &str, url: &str, _: Option<&str>) -> Option<ScriptAnswer> {
        let usual = if self.mode == Mode::Hangs { 202 } else { 200 };
        let status = if self.fails(format!("{method} {url}")) { 503 } else { usual };
        Some(ScriptAnswer { status, ..ScriptAnswer::default() })
    }
}

impl Shells for Probe {
    fn on(&self, ssh: &str) -> Arc<dyn Shell> {
        Arc::new(Host(self.ports.shells.on(ssh), self.clone()))
    }

    fn here(&self) -> Arc<dyn Shell> {
        self.ports.shells.here()
    }
}

struct Host(Arc<dyn Shell>, Probe);

#[async_trait]
impl Shell for Host {
    async fn run(&self, command: &Command) -> Result<Output, ShellError> {
        let Host(shell, probe) = self;
        let line = command.argv.join(" ");
        if line.ends_with("echo mark") {
            probe.log.lock().unwrap().push(line);
        } else if line.ends_with("echo probe") || line.ends_with("restart -- probe") {
            if probe.fails(line) {
                // A built-in verb retries only the errors that `failures.toml` lists as transient.
                let stderr = "dpkg was interrupted".to_string();
                return Ok(Output { code: 1, stdout: String::new(), stderr });
            }
            if probe.mode == Mode::Hangs {
                probe.ports.clock.sleep(Duration::from_secs(45)).await;
            }
        }
        shell.run(command).await
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        self.0.read(path).await
    }

    async fn write(&self, path: &str, content: &[u8], mode: u32) -> Result<(), ShellError> {
        self.0.write(path, content, mode).await
    }

    async fn fetch(&self, path: &str, into: &Path, key: Option<&dyn Encryption>) -> Result<u64, ShellError> {
        self.0.fetch(path, into, key).await
    }
}

pub(super) fn check(text: &str) -> CheckedProgram {
    operations::playbook::compile::check(Path::new("p.kup"), text, &[])
}

/// Returns the code with which `kup plan` refuses a playbook.
pub(super) fn refusal(program: &Program) -> Option<&'static str> {
    sim::runtime().block_on(async {
        let cluster = sim::Cluster::start(sim::Shape::parse(SHAPE).unwrap(), 7, Vec::new());
        let hosts = service_hosts(&cluster);
        let request = PlanRequest {
            program,
            playbook_dir: "/job".into(),
            given: &Default::default(),
            hosts: hosts.as_deref(),
            without: &[],
            only: &[],
            accepted: &[],
            needs_sudo: false,
        };
        match plan(&cluster.ports(), request).await.err()? {
            PlanRefusal::Playbook(found) => Some(found[0].code),
            other => panic!("{other:?}"),
        }
    })
}

/// Plans a playbook, and connects its run to a probe.
pub(super) async fn prepare(program: &Program, mode: Mode) -> (SimulatedRun, Probe) {
    let mut run = SimulatedRun::new(&Job { playbook: "", given: &[], shape: SHAPE }, program).await;
    let probe = Probe { mode, ports: run.ports.clone(), log: Arc::default() };
    run.ports.shells = Arc::new(probe.clone());
    run.ports.http_mock = Some(Arc::new(probe.clone()));
    (run, probe)
}

/// A finished run.
pub(super) struct Ran {
    pub(super) plan: Plan,
    pub(super) outcome: Outcome,
    pub(super) events: Vec<Event>,
    pub(super) probe: Probe,
}

impl Ran {
    /// Returns whether an event contains a text.
    pub(super) fn says(&self, text: &str) -> bool {
        self.events.iter().any(|event| format!("{event:?}").contains(text))
    }
}

pub(super) fn run(program: &Program, mode: Mode) -> Ran {
    sim::runtime().block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let store = RunStore::new(folder.path());
        let (run, probe) = prepare(program, mode).await;
        let outcome = run.begin(&store, None).await.unwrap();
        Ran { outcome, events: run.events(&store), plan: run.stored.plan, probe }
    })
}
