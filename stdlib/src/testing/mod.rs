//! Test doubles for the tests of verbs: an API server that stores plain JSON, shells with prepared
//! answers, and a clock that the test controls. The crate `sim` has the complete simulated cluster.

use std::collections::HashMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use dsl::value::Value;
use engine::event::Failure;
use engine::inventory::Inventory;
use runtime::action::{Action, Context, Progress};
use runtime::port::{Clock, Command, Encryption, Output, Ports, Shell, ShellError, Shells};
use runtime::session::Session;
use sha2::{Digest, Sha256};

pub(crate) mod bench;
mod cluster;

pub(crate) use cluster::{Cluster, named};

/// The Unix time of all tests: 2026-11-21 12:00 UTC.
pub(crate) const NOW: u64 = 1_795_262_400;

/// Returns a snapshot as `etcdctl snapshot save` writes it.
pub(crate) fn snapshot() -> Vec<u8> {
    let database = vec![7_u8; 4096];
    let hash = Sha256::digest(&database);
    [&database[..], &hash[..]].concat()
}

/// A clock that only moves when a test moves it.
#[derive(Default)]
pub(crate) struct Still(Mutex<Duration>);

impl Still {
    /// Moves the clock forward.
    pub(crate) fn advance(&self, time: Duration) {
        *self.0.lock().unwrap() += time;
    }
}

#[async_trait]
impl Clock for Still {
    fn now(&self) -> Duration {
        *self.0.lock().unwrap()
    }

    fn wall(&self) -> Duration {
        Duration::from_secs(NOW) + self.now()
    }

    async fn sleep(&self, time: Duration) {
        self.advance(time);
    }
}

/// Shells with prepared answers, by ssh name. Hosts without answers are unreachable.
#[derive(Clone, Default)]
pub(crate) struct Scripted {
    machines: HashMap<String, Vec<(String, Output)>>,
    files: HashMap<(String, String), Vec<u8>>,
    sent: Arc<Mutex<Vec<String>>>,
}

impl Scripted {
    /// Sets the standard output of a command on a host.
    pub(crate) fn says(mut self, ssh: &str, line: &str, stdout: &str) -> Scripted {
        let output = Output { stdout: stdout.to_string(), ..Output::default() };
        self.machines.entry(ssh.to_string()).or_default().push((line.to_string(), output));
        self
    }

    /// Sets the exit code and the standard error of a command on a host.
    pub(crate) fn ends(mut self, ssh: &str, line: &str, code: i32, stderr: &str) -> Scripted {
        let output = Output { code, stderr: stderr.to_string(), ..Output::default() };
        self.machines.entry(ssh.to_string()).or_default().push((line.to_string(), output));
        self
    }

    /// Stores a file on a host.
    pub(crate) fn file(mut self, ssh: &str, path: &str, content: &str) -> Scripted {
        self.files.insert((ssh.to_string(), path.to_string()), content.into());
        self
    }

    /// Returns the commands that were run, as `host: command`.
    pub(crate) fn sent(&self) -> Vec<String> {
        self.sent.lock().unwrap().clone()
    }
}

/// Returns the output of `ls -A` for a folder. A folder without files does not exist.
pub(crate) fn listed<'f>(files: impl Iterator<Item = &'f String>, folder: &str) -> Output {
    let mut names: Vec<&str> =
        files.filter_map(|path| path.strip_prefix(folder)?.strip_prefix('/')?.split('/').next()).collect();
    names.sort_unstable();
    names.dedup();
    match names.is_empty() {
        true => Output {
            code: 2,
            stderr: format!("ls: {folder}: No such file or directory"),
            ..Output::default()
        },
        false => Output { stdout: names.join("\n") + "\n", ..Output::default() },
    }
}

struct Machine(String, Scripted);

impl Shells for Scripted {
    fn on(&self, ssh: &str) -> Arc<dyn Shell> {
        Arc::new(Machine(ssh.to_string(), self.clone()))
    }

    fn here(&self) -> Arc<dyn Shell> {
        self.on("here")
    }
}

#[async_trait]
impl Shell for Machine {
    async fn run(&self, command: &Command) -> Result<Output, ShellError> {
        let line = command.argv.join(" ");
        self.1.sent.lock().unwrap().push(format!("{}: {line}", self.0));
        let Some(answers) = self.1.machines.get(&self.0) else {
            let reason = "connection refused".to_string();
            return Err(ShellError::Unreachable {
                host: self.0.clone(),
                reason,
                by_hand: format!("ssh {}", self.0),
            });
        };
        if let ["ls", "-A", folder] = command.argv.iter().map(String::as_str).collect::<Vec<_>>()[..]
            && !answers.iter().any(|(wanted, _)| *wanted == line)
        {
            let files = self.1.files.keys().filter(|(machine, _)| *machine == self.0);
            return Ok(listed(files.map(|(_, path)| path), folder));
        }
        let known = answers.iter().find(|(wanted, _)| *wanted == line).map(|(_, output)| output.clone());
        let unknown = Output { code: 127, stderr: format!("no answer for: {line}"), ..Output::default() };
        Ok(known.unwrap_or(unknown))
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        Ok(self.1.files.get(&(self.0.clone(), path.to_string())).cloned())
    }

    async fn write(&self, path: &str, _: &[u8], _: u32) -> Result<(), ShellError> {
        Err(ShellError::Refused(format!("a test wrote {path}")))
    }

    async fn fetch(&self, path: &str, _: &Path, _: Option<&dyn Encryption>) -> Result<u64, ShellError> {
        Err(ShellError::Refused(format!("a test fetched {path}")))
    }
}

/// Creates the ports for a test.
pub(crate) fn ports(cluster: Option<&Cluster>, shells: &Scripted, clock: &Arc<Still>) -> Ports {
    Ports {
        kube: cluster.map(Cluster::client),
        server: String::new(),
        shells: Arc::new(shells.clone()),
        clock: clock.clone(),
        http: None,
    }
}

/// Creates the context of a step for a node of a cluster.
pub(crate) async fn context(cluster: &Cluster, node: &str, args: &[(&str, Value)]) -> Context {
    let ports = ports(Some(cluster), &Scripted::default(), &Arc::default());
    let inventory = crate::inventory::cluster(ports.kube.as_ref().unwrap()).await.unwrap();
    with(ports, inventory, node, args)
}

/// Creates the context of a step from ports and an inventory.
pub(crate) fn with(ports: Ports, inventory: Inventory, node: &str, args: &[(&str, Value)]) -> Context {
    Context {
        node: inventory.nodes.get(node).cloned().map(Arc::new),
        session: Arc::new(Session {
            run_id: "run-1".into(),
            playbook_dir: ".".into(),
            ports,
            inventory: Arc::new(inventory),
            secrets: Arc::new(runtime::secret::Secrets::closed()),
        }),
        key: "key".to_string(),
        attempt: 1,
        args: Arc::new(args.iter().map(|(name, value)| (name.to_string(), value.clone())).collect()),
        timeout: Duration::MAX,
        long: false,
        gives: false,
        again: false,
        has_new_settings: false,
    }
}

/// Starts an action as the driver does, and polls it until it ends. `before` is the state that its check has found. `waits`
/// gets each reason for waiting. If it returns false, the result is `None`.
pub(crate) async fn finish(
    action: &dyn Action,
    cx: &Context,
    before: &Value,
    mut waits: impl FnMut(&str) -> bool,
) -> Result<Option<Value>, Failure> {
    let mut progress = action.start(cx, before).await?;
    loop {
        match progress {
            Progress::Done(value) => return Ok(Some(value)),
            Progress::Noted(note) => return Ok(Some(Value::Text(note.to_string()))),
            Progress::Pending { ref reason, .. } if !waits(reason) => return Ok(None),
            Progress::Pending { handle, again, .. } => {
                cx.ports.clock.sleep(again).await;
                progress = action.poll(cx, &handle).await?;
            }
        }
    }
}
