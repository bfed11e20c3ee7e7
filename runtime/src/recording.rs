//! Ports that record each command that may change a host, and each write to the API. They see what is really sent, so no verb can
//! forget to report a command. A record has no output and no content of a file or an object, because these can hold secrets.

use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use engine::sent::{Port, Sent, SentResult};
use engine::text::shell_word;
use http::{Method, Request};
use kube::client::Body;

use crate::port::{Command, Encryption, OnceOutput, Output, Ports, Shell, ShellError, Shells};
use crate::readonly::only_reads;
use crate::secret::Secrets;
use crate::session::Session;

/// The most characters of a command in a record. The plan has the whole text of a user's command.
const LONGEST: usize = 2000;

/// Returns the ports of a session, which now pass each record to `send`. This must be called within a tokio runtime.
pub(crate) fn ports(session: &Session, send: impl Fn(Sent) + Send + Sync + 'static) -> Ports {
    let recorder = Arc::new(Recorder {
        run: session.run_id.clone(),
        secrets: session.secrets.clone(),
        nodes: session.inventory.nodes.values().map(|node| (node.ssh.clone(), node.name.clone())).collect(),
        seen: Mutex::default(),
        send: Box::new(send),
    });

    let ports = session.ports.clone();
    let kube = ports.kube.map(|client| recording_client(client, recorder.clone()));
    Ports { kube, shells: Arc::new(RecordingShells { inner: ports.shells, recorder }), ..ports }
}

struct Recorder {
    run: String,
    secrets: Arc<Secrets>,
    /// The name of each node, by its name for ssh.
    nodes: HashMap<String, String>,
    seen: Mutex<Seen>,
    send: Box<dyn Fn(Sent) + Send + Sync>,
}

#[derive(Default)]
struct Seen {
    /// The command of each unit that this process has started. `None` after its end.
    units: HashMap<String, Option<String>>,
    /// The writes that the API has refused, each with its status.
    refused: HashSet<(String, i32)>,
}

impl Recorder {
    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a record without a result. `ssh` is `None` for the local shell.
    fn of_shell(&self, ssh: Option<&str>, command: String) -> Sent {
        let node = ssh.map(|ssh| self.nodes.get(ssh).map_or(ssh, String::as_str).to_string());
        let port = if ssh.is_some() { Port::Ssh } else { Port::Local };
        Sent {
            port,
            node,
            command,
            root: false,
            unit: String::new(),
            result: SentResult::Unknown,
            code: None,
            step: crate::step_warnings::current_step(),
        }
    }

    /// Masks secrets, and replaces the ID of the run. So two equal runs have equal journals.
    fn cleaned(&self, text: &str) -> String {
        let text = self.secrets.mask(text.to_string());
        if self.run.is_empty() { text } else { text.replace(&self.run, "RUN") }
    }

    /// Returns a command as one line, and the unit in which it runs.
    fn describe(&self, command: &Command) -> (String, String) {
        let mut variables: Vec<String> =
            command.env.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let mut words = command.argv.clone();
        let mut unit = String::new();

        // The options of systemd-run are the same for each unit.
        if words.first().is_some_and(|program| program == "systemd-run")
            && let Some(end) = words.iter().position(|word| word == "--")
        {
            for option in words.drain(..=end) {
                if let Some(name) = option.strip_prefix("--unit=") {
                    unit = self.cleaned(name);
                }
                let variable =
                    option.strip_prefix("--setenv=").filter(|set| !matches!(*set, "HOME=/root" | "LC_ALL=C"));
                variables.extend(variable.map(str::to_string));
            }
            words.iter_mut().for_each(|word| *word = word.replace("$$", "$"));
        }

        // One of kup's scripts appears by its name, without the shell and the code before it.
        let is_script = |four: &[String]| {
            matches!(four[0].as_str(), "sh" | "bash") && four[1] == "-c" && four[3].starts_with("kup-")
        };
        if let Some(at) = words.windows(4).position(is_script) {
            words.drain(at..at + 3);
        }

        // Quotes can hide a secret, so each word is masked before it gets them. An option and its password are two words.
        let quoted: Vec<String> =
            variables.iter().chain(&words).map(|word| quoted(&self.cleaned(word))).collect();
        let mut line = self.secrets.mask(quoted.join(" "));
        if let Some((end, _)) = line.char_indices().nth(LONGEST) {
            line.replace_range(end.., " ...");
        }
        if !command.stdin.is_empty() {
            line += &format!(" < ({} bytes)", command.stdin.len());
        }
        (line, unit)
    }
}

/// Quotes a word. Its line breaks stay readable.
fn quoted(word: &str) -> String {
    if word.contains(['\n', '\t']) { format!("'{}'", word.replace('\'', "'\\''")) } else { shell_word(word) }
}

/// A command that is on its way. It is recorded when this is dropped, also if its step is cancelled.
struct Open<'r> {
    recorder: &'r Recorder,
    /// `None` if the command has not started.
    sent: Option<Sent>,
}

impl Open<'_> {
    fn end(mut self, result: SentResult, code: Option<i32>) {
        if let Some(sent) = &mut self.sent {
            (sent.result, sent.code) = (result, code);
        }
    }

    fn forget(mut self) {
        self.sent = None;
    }

    fn exited(self, code: i32) {
        match &self.sent {
            Some(Sent { unit, command, .. }) if code == 0 && !unit.is_empty() => {
                self.recorder.seen().units.insert(unit.clone(), Some(command.clone()));
                self.end(SentResult::Started, None);
            }
            _ => self.end(result_of(code), Some(code)),
        }
    }

    fn failed(self, error: &ShellError) {
        match error {
            ShellError::Unreachable { .. } => self.forget(),
            ShellError::Lost { .. } => self.end(SentResult::Unknown, None),
            ShellError::Refused(_) => self.end(SentResult::Failed, None),
        }
    }
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        if let Some(sent) = self.sent.take() {
            (self.recorder.send)(sent);
        }
    }
}

fn result_of(exit_code: i32) -> SentResult {
    if exit_code == 0 { SentResult::Ok } else { SentResult::Failed }
}

fn recording_client(client: kube::Client, recorder: Arc<Recorder>) -> kube::Client {
    let namespace = client.default_namespace().to_string();
    let service = tower::service_fn(move |request: Request<Body>| {
        let (client, recorder) = (client.clone(), recorder.clone());
        async move {
            if request.method() == Method::GET || only_reads(request.method(), request.uri()) {
                return client.send(request).await;
            }

            let path = request.uri().path();
            let node = path
                .strip_prefix("/api/v1/nodes/")
                .and_then(|rest| rest.split('/').next())
                .map(str::to_string);
            let command = recorder.cleaned(&format!("{} {path}", request.method()));
            let sent = Sent { port: Port::Api, node, ..recorder.of_shell(None, command.clone()) };
            let open = Open { recorder: &recorder, sent: Some(sent) };

            let answer = client.send(request).await?;
            let status = i32::from(answer.status().as_u16());
            if answer.status().is_success() {
                open.end(SentResult::Ok, Some(status));
            } else if recorder.seen().refused.insert((command, status)) {
                open.end(SentResult::Failed, Some(status));
            } else {
                // A drain asks again and again while a budget refuses an eviction.
                open.forget();
            }
            Ok(answer)
        }
    });
    kube::Client::new(service, namespace)
}

struct RecordingShells {
    inner: Arc<dyn Shells>,
    recorder: Arc<Recorder>,
}

impl Shells for RecordingShells {
    fn on(&self, ssh: &str) -> Arc<dyn Shell> {
        Arc::new(RecordingShell {
            inner: self.inner.on(ssh),
            ssh: Some(ssh.to_string()),
            recorder: self.recorder.clone(),
        })
    }

    fn here(&self) -> Arc<dyn Shell> {
        Arc::new(RecordingShell { inner: self.inner.here(), ssh: None, recorder: self.recorder.clone() })
    }

    fn refuse_earlier(&self, run: &str, number: u64) {
        self.inner.refuse_earlier(run, number);
    }

    fn unit_has_ended(&self, ssh: &str, unit: &str, code: i32) {
        let unit = self.recorder.cleaned(unit);
        let command = match self.recorder.seen().units.insert(unit.clone(), None) {
            Some(Some(command)) => command,
            Some(None) => return,
            // An earlier process has started it.
            None => format!("the command of {unit}"),
        };
        let sent = self.recorder.of_shell(Some(ssh), command);
        (self.recorder.send)(Sent { root: true, unit, result: result_of(code), code: Some(code), ..sent });
    }
}

struct RecordingShell {
    inner: Arc<dyn Shell>,
    ssh: Option<String>,
    recorder: Arc<Recorder>,
}

impl RecordingShell {
    fn open(&self, command: &Command) -> Open<'_> {
        let sent = command.changes.then(|| {
            let (line, unit) = self.recorder.describe(command);
            Sent { root: command.root, unit, ..self.recorder.of_shell(self.ssh.as_deref(), line) }
        });
        Open { recorder: &self.recorder, sent }
    }
}

#[async_trait]
impl Shell for RecordingShell {
    async fn run(&self, command: &Command) -> Result<Output, ShellError> {
        let open = self.open(command);
        let ended = self.inner.run(command).await;
        match &ended {
            Ok(output) => open.exited(output.code),
            Err(error) => open.failed(error),
        }
        ended
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        self.inner.read(path).await
    }

    async fn write(&self, path: &str, content: &[u8], mode: u32) -> Result<(), ShellError> {
        let line = format!("write {} (mode {mode:o})", quoted(&self.recorder.cleaned(path)));
        let sent = Sent { root: self.ssh.is_some(), ..self.recorder.of_shell(self.ssh.as_deref(), line) };
        let open = Open { recorder: &self.recorder, sent: Some(sent) };

        let ended = self.inner.write(path, content, mode).await;
        match &ended {
            Ok(()) => open.end(SentResult::Ok, None),
            Err(error) => open.failed(error),
        }
        ended
    }

    async fn fetch(
        &self,
        path: &str,
        into: &Path,
        encryption: Option<&dyn Encryption>,
    ) -> Result<u64, ShellError> {
        self.inner.fetch(path, into, encryption).await
    }

    async fn once(&self, command: &Command, marker: &str) -> Result<OnceOutput, ShellError> {
        let open = self.open(command);
        let ended = self.inner.once(command, marker).await;
        match &ended {
            Ok(OnceOutput::Ran(output)) => open.exited(output.code),
            Ok(OnceOutput::StartedBefore(_)) => open.forget(),
            Err(error) => open.failed(error),
        }
        ended
    }
}
