//! The fixture for the tests of verbs: hosts with prepared responses, the fake API server, and a clock that
//! only moves during a sleep. Tests compare the commands that a verb sent, line by line.

use std::collections::{HashMap, VecDeque};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;
use dsl::value::{Secret, Value};
use engine::inventory::{Inventory, Node, PackageManager};
use engine::problem::Failure;
use indexmap::IndexMap;
use runtime::action::{Action, Check, Context};
use runtime::port::{Clock, Command, Encryption, Output, Ports, Shell, ShellError, Shells, encrypt};
use runtime::secret::{SecretSource, Secrets};

use crate::testing::{Cluster, NOW, finish, with};

/// The name of the machine on which kup itself runs.
const HERE: &str = "here";

/// The environment of a verb in a test. Clones share their responses, files and clock.
///
/// In `Fixture::default().says(..)`, every ssh name leads to the same host. Routine commands such as `mkdir`
/// succeed there without a prepared response.
///
/// In `Fixture::default().on("w1").says(..)`, only the named hosts are reachable. They are strict: every
/// command except `ls` needs a prepared response, and a verb cannot write or fetch their files.
#[derive(Clone, Default)]
pub(crate) struct Fixture {
    world: Arc<Mutex<World>>,
    /// The ssh name from the last call of `on`.
    selected: String,
    /// The cluster that the fake API server serves in a `step`.
    pub(crate) cluster: Cluster,
}

#[derive(Default)]
struct World {
    /// The only host of a fixture without named hosts.
    any: Host,
    named: Option<HashMap<String, Host>>,
    sent: Vec<String>,
    now: Duration,
}

impl World {
    /// Returns the host with this ssh name, or `None` if it is unreachable.
    fn host(&mut self, ssh: &str) -> Option<&mut Host> {
        self.named.as_mut().map_or(Some(&mut self.any), |named| named.get_mut(ssh))
    }
}

#[derive(Default)]
struct Host {
    /// The responses by command. The last response of a command is repeated.
    answers: HashMap<String, VecDeque<Result<Output, ShellError>>>,
    files: HashMap<String, Vec<u8>>,
}

impl Host {
    /// Returns the output of one command in a script of `host::facts`: its response without quotes, or the files.
    fn output(&self, command: &str) -> String {
        let command = command.replace('\'', "");
        let text = |path: &str| {
            String::from_utf8_lossy(self.files.get(path).map_or(&[], Vec::as_slice)).into_owned()
        };
        if let Some(Ok(output)) = self.answers.get(&command).and_then(VecDeque::front) {
            return output.stdout.clone();
        }
        if let Some((first, words)) = command.split_once(" | grep ") {
            let is_wanted = |line: &&str| words.split("\\|").any(|word| line.contains(word));
            return self.output(first).split_inclusive('\n').filter(is_wanted).collect();
        }
        if let Some(folder) = command.strip_prefix("grep -Ra  ") {
            let paths = self.files.keys().filter(|path| path.starts_with(&format!("{folder}/")));
            let lines =
                |path: &String| text(path).lines().map(|line| format!("{path}:{line}\n")).collect::<Vec<_>>();
            return paths.flat_map(lines).collect();
        }
        match command.split_once(' ') {
            Some(("echo", words)) => format!("{words}\n"),
            Some(("cat", path)) => text(path),
            Some(("ls", rest)) => self.list(rest.trim_start_matches("-A ")).stdout,
            _ => String::new(),
        }
    }

    /// Returns the output of `ls -A` for a folder. A folder without files does not exist.
    fn list(&self, folder: &str) -> Output {
        let mut names: Vec<&str> = self
            .files
            .keys()
            .filter_map(|path| path.strip_prefix(folder)?.strip_prefix('/')?.split('/').next())
            .collect();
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
}

impl Fixture {
    /// Creates a fixture in which no host is reachable.
    pub(crate) fn unreachable() -> Fixture {
        let world = World { named: Some(HashMap::new()), ..World::default() };
        Fixture { world: Arc::new(Mutex::new(world)), ..Fixture::default() }
    }

    /// Names a host. The responses and files that follow are only for this host.
    pub(crate) fn on(self, ssh: &str) -> Fixture {
        self.world.lock().unwrap().named.get_or_insert_default().entry(ssh.to_string()).or_default();
        Fixture { selected: ssh.to_string(), ..self }
    }

    fn with_host<T>(&self, act: impl FnOnce(&mut Host) -> T) -> T {
        act(self.world.lock().unwrap().host(&self.selected).expect("name a host with `on` first"))
    }

    /// Adds the response of a successful command. Several responses to one command are returned in order.
    pub(crate) fn says(self, command: &str, stdout: &str) -> Fixture {
        self.ends(command, 0, stdout, "")
    }

    /// Adds the response of a command with its exit code, standard output and standard error.
    pub(crate) fn ends(self, command: &str, code: i32, stdout: &str, stderr: &str) -> Fixture {
        let output = Output { code, stdout: stdout.to_string(), stderr: stderr.to_string() };
        self.answer(command, Ok(output))
    }

    /// Adds a command during which the connection is lost.
    pub(crate) fn loses(self, command: &str) -> Fixture {
        self.answer(command, Err(ShellError::Lost { host: "n1".into(), reason: "broken pipe".into() }))
    }

    /// Adds a command that fails because the node is unreachable.
    pub(crate) fn misses(self, command: &str) -> Fixture {
        self.answer(
            command,
            Err(ShellError::Unreachable {
                host: "n1".into(),
                reason: "timed out".into(),
                by_hand: "ssh n1".into(),
                obstacle: runtime::port::Obstacle::NoAnswer,
            }),
        )
    }

    fn answer(self, command: &str, answer: Result<Output, ShellError>) -> Fixture {
        self.with_host(|host| host.answers.entry(command.to_string()).or_default().push_back(answer));
        self
    }

    /// Adds the responses of another fixture for commands that this one does not have.
    pub(crate) fn beside(self, other: Fixture) -> Fixture {
        let mut answers = other.with_host(|host| std::mem::take(&mut host.answers));
        self.with_host(|host| {
            answers.extend(host.answers.drain());
            host.answers = answers;
        });
        self
    }

    /// Adds a file.
    pub(crate) fn file(self, path: &str, content: &str) -> Fixture {
        self.bytes(path, content.as_bytes())
    }

    /// Adds a file that is not text.
    pub(crate) fn bytes(self, path: &str, content: &[u8]) -> Fixture {
        self.with_host(|host| host.files.insert(path.to_string(), content.to_vec()));
        self
    }

    /// Returns the current content of a file.
    pub(crate) fn content(&self, path: &str) -> Option<String> {
        self.with_host(|host| host.files.get(path).map(|bytes| String::from_utf8(bytes.clone()).unwrap()))
    }

    /// Returns the commands that were sent since the last call, one per line. The line of a named host
    /// begins with its name, as in `w1: uname -m`.
    pub(crate) fn sent(&self) -> String {
        let lines = std::mem::take(&mut self.world.lock().unwrap().sent);
        lines.iter().map(|line| format!("{line}\n")).collect()
    }

    /// Returns ports with the hosts and the clock of this fixture, and with the API of a cluster.
    pub(crate) fn ports(&self, cluster: Option<&Cluster>) -> Ports {
        let shells = Arc::new(self.clone());
        let clock = Arc::new(self.clone());
        Ports { kube: cluster.map(Cluster::client), server: String::new(), shells, clock, http: None }
    }

    /// Returns the context of a step on the node `n1`, which uses apt.
    pub(crate) fn step(&self, args: &[(&str, Value)]) -> Context {
        let node = Node {
            name: "n1".into(),
            ssh: "n1".into(),
            packages: Some(PackageManager::Apt),
            ..Node::default()
        };
        let inventory = Inventory {
            cluster: "c0ffee".into(),
            nodes: IndexMap::from([("n1".to_string(), node)]),
            ..Inventory::default()
        };
        let mut cx = with(self.ports(Some(&self.cluster)), inventory, "n1", args);
        cx.key = "workers/n1/step".into();
        cx.run_id = "r1".into();
        cx.playbook_dir = "/playbooks".into();
        cx.secrets = Arc::new(Secrets::new(Arc::new(Token)));
        cx
    }
}

/// Returns the node of a step, so that the test can change it.
pub(crate) fn node(cx: &mut Context) -> &mut Node {
    Arc::make_mut(cx.node.as_mut().unwrap())
}

/// Returns the same content for every secret.
struct Token;

#[async_trait]
impl SecretSource for Token {
    async fn read(&self, _: &Secret) -> Result<String, String> {
        Ok("hunter2".to_string())
    }
}

/// Runs an action as the driver does: check, start, and poll until it ends.
pub(crate) async fn perform(action: &dyn Action, cx: &Context) -> Result<Value, Failure> {
    let before = match action.check(cx).await? {
        Check::Done(why) => return Ok(Value::Text(why.to_string())),
        Check::Needs { undo_state: before, .. } => before,
    };
    let mut polls = 0..100;
    Ok(finish(action, cx, &before, |_| polls.next().is_some()).await?.expect("it never ends"))
}

impl Shells for Fixture {
    fn on(&self, ssh: &str) -> Arc<dyn Shell> {
        Arc::new(Machine { fixture: self.clone(), ssh: ssh.to_string() })
    }

    fn here(&self) -> Arc<dyn Shell> {
        Shells::on(self, HERE)
    }
}

#[async_trait]
impl Clock for Fixture {
    fn now(&self) -> Duration {
        self.world.lock().unwrap().now
    }

    fn wall(&self) -> Duration {
        Duration::from_secs(NOW) + self.now()
    }

    async fn sleep(&self, time: Duration) {
        self.world.lock().unwrap().now += time;
    }
}

/// The shell for one ssh name.
struct Machine {
    fixture: Fixture,
    ssh: String,
}

impl Machine {
    /// Records what a verb sent, and returns the world.
    fn record(&self, sent: &str) -> MutexGuard<'_, World> {
        let mut world = self.fixture.world.lock().unwrap();
        let has_name = world.named.is_some() || self.ssh == HERE;
        world.sent.push(if has_name { format!("{}: {sent}", self.ssh) } else { sent.to_string() });
        world
    }

    /// Records the transfer of a file, which named hosts refuse.
    fn transfer(&self, sent: &str) -> Result<MutexGuard<'_, World>, ShellError> {
        let world = self.record(sent);
        if world.named.is_some() {
            Err(ShellError::Refused(format!("a test sent `{sent}`")))
        } else {
            Ok(world)
        }
    }
}

#[async_trait]
impl Shell for Machine {
    async fn run(&self, command: &Command) -> Result<Output, ShellError> {
        // The node keeps each package.
        if command.argv.get(3).is_some_and(|name| name == "kup-keep") {
            drop(self.record(&format!("kup-keep {}", command.argv[7..].join(" "))));
            return Ok(Output::default());
        }
        let line = command.argv.join(" ");
        let mut world = self.record(&line);
        let is_strict = world.named.is_some();
        let host = world.host(&self.ssh).ok_or_else(|| ShellError::Unreachable {
            host: self.ssh.clone(),
            reason: "connection refused".into(),
            by_hand: format!("ssh {}", self.ssh),
            obstacle: runtime::port::Obstacle::NoAnswer,
        })?;
        // A fixture has only the containers of static pods, so its responses need not name the pod.
        let asked = line.split(" --label io.kubernetes.pod.name=").next().unwrap_or_default();
        if let Some(queue) = host.answers.get_mut(asked) {
            let answer = if queue.len() > 1 { queue.pop_front() } else { queue.front().cloned() };
            return answer.expect("a script has at least one answer");
        }
        let unknown = Output { code: 127, stderr: format!("{line}: not scripted"), ..Output::default() };
        match command.argv[0].as_str() {
            "ls" => Ok(host.list(&command.argv[command.argv.len() - 1])),
            _ if is_strict => Ok(unknown),
            "sh" if line.starts_with("sh -c echo '== ") => {
                let stdout = command.argv[2].split("; ").map(|part| host.output(part)).collect();
                Ok(Output { stdout, ..Output::default() })
            }
            "mkdir" | "systemd-run" | "rm" | "tail" | "env" => Ok(Output::default()),
            "systemctl" if command.argv[1] != "show" => Ok(Output::default()),
            _ => Ok(unknown),
        }
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        Ok(self.fixture.world.lock().unwrap().host(&self.ssh).and_then(|host| host.files.get(path).cloned()))
    }

    async fn write(&self, path: &str, content: &[u8], mode: u32) -> Result<(), ShellError> {
        let mut world = self.transfer(&format!("write {path} {mode:o}"))?;
        world.any.files.insert(path.to_string(), content.to_vec());
        Ok(())
    }

    async fn fetch(
        &self,
        path: &str,
        into: &Path,
        encryption: Option<&dyn Encryption>,
    ) -> Result<u64, ShellError> {
        let how = if encryption.is_some() { "fetch sealed" } else { "fetch" };
        let mut world = self.transfer(&format!("{how} {path} {}", into.display()))?;
        let mut content = world.any.files.get(path).cloned().unwrap_or_default();
        if let Some(encryption) = encryption {
            content = encrypt(encryption, &content).map_err(|e| ShellError::Refused(e.to_string()))?;
        }
        let size = content.len() as u64;
        world.any.files.insert(into.display().to_string(), content);
        Ok(size)
    }
}
