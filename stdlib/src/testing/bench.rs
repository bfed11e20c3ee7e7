//! Test doubles for verbs: nodes with prepared responses, the fake API server of `testing`, and a
//! clock that only moves during a sleep. Tests compare the commands that a verb sent, line by line.

use std::collections::{HashMap, VecDeque};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use dsl::value::{Secret, Value};
use engine::event::Failure;
use engine::inventory::{Inventory, Node, PackageManager};
use indexmap::IndexMap;
use runtime::action::{Action, Check, Context};
use runtime::port::{Clock, Command, Encryption, Output, Ports, Shell, ShellError, Shells, encrypt};
use runtime::secret::{SecretSource, Secrets};

use crate::testing::{Cluster, finish, listed, with};

/// The environment of a verb in a test.
#[derive(Clone, Default)]
pub(crate) struct Bench {
    world: Arc<Mutex<World>>,
    /// The cluster that the fake API server serves.
    pub(crate) cluster: Cluster,
}

#[derive(Default)]
struct World {
    /// The responses by command. The last response of a command is repeated.
    answers: HashMap<String, VecDeque<Result<Output, ShellError>>>,
    files: HashMap<String, Vec<u8>>,
    sent: Vec<String>,
    now: Duration,
}

impl World {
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
            Some(("ls", rest)) => listed(self.files.keys(), rest.trim_start_matches("-A ")).stdout,
            _ => String::new(),
        }
    }
}

impl Bench {
    /// Adds the response of a successful command. Several responses to one command are returned in order.
    pub(crate) fn says(self, command: &str, stdout: &str) -> Bench {
        self.ends(command, 0, stdout, "")
    }

    /// Adds the response of a command with its exit code, standard output and standard error.
    pub(crate) fn ends(self, command: &str, code: i32, stdout: &str, stderr: &str) -> Bench {
        let output = Output { code, stdout: stdout.to_string(), stderr: stderr.to_string() };
        self.answer(command, Ok(output))
    }

    /// Adds a command during which the connection is lost.
    pub(crate) fn loses(self, command: &str) -> Bench {
        self.answer(command, Err(ShellError::Lost { host: "n1".into(), reason: "broken pipe".into() }))
    }

    /// Adds a command that fails because the node is unreachable.
    pub(crate) fn misses(self, command: &str) -> Bench {
        self.answer(
            command,
            Err(ShellError::Unreachable {
                host: "n1".into(),
                reason: "timed out".into(),
                by_hand: "ssh n1".into(),
            }),
        )
    }

    fn answer(self, command: &str, answer: Result<Output, ShellError>) -> Bench {
        self.world.lock().unwrap().answers.entry(command.to_string()).or_default().push_back(answer);
        self
    }

    /// Adds the responses of another bench for commands that this one does not have.
    pub(crate) fn beside(self, other: Bench) -> Bench {
        let others = std::mem::take(&mut other.world.lock().unwrap().answers);
        let mut world = self.world.lock().unwrap();
        for (command, answers) in others {
            world.answers.entry(command).or_insert(answers);
        }
        drop(world);
        self
    }

    /// Adds a file to every host.
    pub(crate) fn file(self, path: &str, content: &str) -> Bench {
        self.bytes(path, content.as_bytes())
    }

    /// Adds a file that is not text to every host.
    pub(crate) fn bytes(self, path: &str, content: &[u8]) -> Bench {
        self.world.lock().unwrap().files.insert(path.to_string(), content.to_vec());
        self
    }

    /// Returns the current content of a file.
    pub(crate) fn content(&self, path: &str) -> Option<String> {
        let world = self.world.lock().unwrap();
        world.files.get(path).map(|bytes| String::from_utf8(bytes.clone()).unwrap())
    }

    /// Returns the commands that were sent since the last call, one per line.
    pub(crate) fn sent(&self) -> String {
        let lines = std::mem::take(&mut self.world.lock().unwrap().sent);
        lines.iter().map(|line| format!("{line}\n")).collect()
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
        let (shells, clock) = (Arc::new(self.clone()), Arc::new(self.clone()));
        let ports =
            Ports { kube: Some(self.cluster.client()), server: String::new(), shells, clock, http: None };
        let mut cx = with(ports, inventory, "n1", args);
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

impl Shells for Bench {
    fn on(&self, _: &str) -> Arc<dyn Shell> {
        Arc::new(Machine { bench: self.clone(), mark: "" })
    }

    fn here(&self) -> Arc<dyn Shell> {
        Arc::new(Machine { bench: self.clone(), mark: "here: " })
    }
}

#[async_trait]
impl Clock for Bench {
    fn now(&self) -> Duration {
        self.world.lock().unwrap().now
    }

    fn wall(&self) -> Duration {
        Duration::from_secs(1_800_000_000) + self.now()
    }

    async fn sleep(&self, time: Duration) {
        self.world.lock().unwrap().now += time;
    }
}

struct Machine {
    bench: Bench,
    mark: &'static str,
}

impl Machine {
    fn world(&self, sent: String) -> std::sync::MutexGuard<'_, World> {
        let mut world = self.bench.world.lock().unwrap();
        world.sent.push(format!("{}{sent}", self.mark));
        world
    }
}

#[async_trait]
impl Shell for Machine {
    async fn run(&self, command: &Command) -> Result<Output, ShellError> {
        let line = command.argv.join(" ");
        let mut world = self.world(line.clone());
        if let Some(queue) = world.answers.get_mut(&line) {
            let answer = if queue.len() > 1 { queue.pop_front() } else { queue.front().cloned() };
            return answer.expect("a script has at least one answer");
        }
        match command.argv[0].as_str() {
            "sh" if line.starts_with("sh -c echo '== ") => {
                let stdout = command.argv[2].split("; ").map(|part| world.output(part)).collect();
                Ok(Output { stdout, ..Output::default() })
            }
            "mkdir" | "systemd-run" | "rm" | "tail" | "env" => Ok(Output::default()),
            "systemctl" if command.argv[1] != "show" => Ok(Output::default()),
            "ls" => Ok(listed(world.files.keys(), &command.argv[command.argv.len() - 1])),
            _ => Ok(Output { code: 127, stderr: format!("{line}: not scripted"), ..Output::default() }),
        }
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        Ok(self.bench.world.lock().unwrap().files.get(path).cloned())
    }

    async fn write(&self, path: &str, content: &[u8], mode: u32) -> Result<(), ShellError> {
        let mut world = self.world(format!("write {path} {mode:o}"));
        world.files.insert(path.to_string(), content.to_vec());
        Ok(())
    }

    async fn fetch(
        &self,
        path: &str,
        into: &Path,
        encryption: Option<&dyn Encryption>,
    ) -> Result<u64, ShellError> {
        let how = if encryption.is_some() { "fetch sealed" } else { "fetch" };
        let mut world = self.world(format!("{how} {path} {}", into.display()));
        let mut content = world.files.get(path).cloned().unwrap_or_default();
        if let Some(encryption) = encryption {
            content = encrypt(encryption, &content).map_err(|e| ShellError::Refused(e.to_string()))?;
        }
        let size = content.len() as u64;
        world.files.insert(into.display().to_string(), content);
        Ok(size)
    }
}
