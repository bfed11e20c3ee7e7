//! Ports that record each command that may change a host, and each write to the API. They see what is really sent, so no verb can
//! forget to report a command. A record has no output and no content of a file or an object: only the command log gets the output.
//! Each call, also a read, is an event of the debug log.

use std::collections::{HashMap, HashSet};
use std::fmt::Display;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use engine::sent_commands::{Port, SentCommand, SentResult};
use http::{Method, Request};
use kube::client::Body;

use crate::command_line::{cleaned, describe, quoted};
use crate::logs::{CommandLog, LogEntry};
use crate::port::{Command, Encryption, OnceOutput, Output, Ports, Shell, ShellError, Shells};
use crate::readonly::only_reads;
use crate::session::Session;
use crate::step_warnings;

/// A command that takes longer also gets an entry for its start, so that a follower or a kill does not hide it.
const SLOW: Duration = Duration::from_secs(1);

/// Returns the ports of a session, which now pass each record to `send`. This must be called within a tokio runtime.
pub(crate) fn ports(
    session: &Session,
    log: Option<Arc<CommandLog>>,
    send: impl Fn(SentCommand) + Send + Sync + 'static,
) -> Ports {
    let recorder = Arc::new(CommandRecorder {
        session: session.clone(),
        nodes: session.inventory.nodes.values().map(|node| (node.ssh.clone(), node.name.clone())).collect(),
        seen: Mutex::default(),
        log,
        send: Box::new(send),
    });

    let ports = session.ports.clone();
    let kube = ports.kube.map(|client| recording_client(client, recorder.clone()));
    Ports { kube, shells: Arc::new(RecordingShells { inner: ports.shells, recorder }), ..ports }
}

struct CommandRecorder {
    session: Session,
    /// The name of each node, by its name for ssh.
    nodes: HashMap<String, String>,
    seen: Mutex<SeenCommands>,
    log: Option<Arc<CommandLog>>,
    send: Box<dyn Fn(SentCommand) + Send + Sync>,
}

#[derive(Default)]
struct SeenCommands {
    /// The command of each unit that this process has started. `None` after its end.
    units: HashMap<String, Option<String>>,
    /// The writes that the API has refused, each with its status.
    refused: HashSet<(String, i32)>,
}

impl CommandRecorder {
    fn seen(&self) -> MutexGuard<'_, SeenCommands> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a record without a result. `ssh` is `None` for the local shell.
    fn of_shell(&self, ssh: Option<&str>, command: String) -> SentCommand {
        let node = ssh.map(|ssh| self.nodes.get(ssh).map_or(ssh, String::as_str).to_string());
        let port = if ssh.is_some() { Port::Ssh } else { Port::Local };
        SentCommand {
            port,
            node,
            command,
            root: false,
            unit: String::new(),
            result: SentResult::Unknown,
            code: None,
            step: step_warnings::current_step(),
        }
    }

    /// Records a change. `output` is the part of its log entry that the record lacks.
    fn record(&self, sent: SentCommand, output: LogEntry) {
        if let Some(log) = &self.log {
            log.change(entry(&sent, output));
        }
        (self.send)(sent);
    }
}

/// Returns the log entry for a record and its output.
fn entry(sent: &SentCommand, output: LogEntry) -> LogEntry {
    LogEntry {
        host: Some(sent.place().to_string()),
        text: sent.command.clone(),
        result: sent.outcome(),
        failed: matches!(sent.result, SentResult::Failed | SentResult::Unknown),
        ..output
    }
}

/// Returns how a call has ended, for the debug log.
fn outcome<T>(ended: &Result<T, impl Display>, describe: impl FnOnce(&T) -> String) -> String {
    ended.as_ref().map_or_else(ToString::to_string, describe)
}

/// A command that is on its way. It is recorded when this is dropped, also if its step is cancelled.
struct OpenCommand<'r> {
    recorder: &'r CommandRecorder,
    /// `None` if the command has not started.
    sent: Option<SentCommand>,
    output: LogEntry,
}

impl OpenCommand<'_> {
    fn new(recorder: &CommandRecorder, sent: Option<SentCommand>) -> OpenCommand<'_> {
        OpenCommand { recorder, sent, output: LogEntry::default() }
    }

    /// Awaits the end of a shell command.
    async fn awaiting<T>(&mut self, work: impl Future<Output = T>) -> T {
        let (Some(sent), Some(log)) = (&self.sent, &self.recorder.log) else { return work.await };
        self.output.stderr =
            "kup stopped waiting for it. Only a `long` step keeps the output of an unfinished command."
                .to_string();

        let mut work = std::pin::pin!(work);
        let ended = match tokio::time::timeout(SLOW, &mut work).await {
            Ok(ended) => ended,
            Err(_) => {
                log.change(LogEntry {
                    result: "started".to_string(),
                    failed: false,
                    ..entry(sent, LogEntry::default())
                });
                work.await
            }
        };
        self.output.stderr.clear();
        ended
    }

    fn end(mut self, result: SentResult, code: Option<i32>) {
        if let Some(sent) = &mut self.sent {
            (sent.result, sent.code) = (result, code);
        }
    }

    fn forget(mut self) {
        self.sent = None;
    }

    fn exited(mut self, command: &Command, output: &Output) {
        if self.sent.is_some() && self.recorder.log.is_some() {
            self.output = LogEntry::of_output(output, command.sensitive);
        }

        let code = output.code;
        match &self.sent {
            Some(SentCommand { unit, command, .. }) if code == 0 && !unit.is_empty() => {
                self.recorder.seen().units.insert(unit.clone(), Some(command.clone()));
                self.end(SentResult::Started, None);
            }
            _ => self.end(result_of(code), Some(code)),
        }
    }

    fn failed(mut self, error: &ShellError) {
        self.output.stderr = error.to_string();
        match error {
            ShellError::Unreachable { .. } => self.forget(),
            ShellError::Lost { .. } => self.end(SentResult::Unknown, None),
            ShellError::Refused(_) => self.end(SentResult::Failed, None),
        }
    }
}

impl Drop for OpenCommand<'_> {
    fn drop(&mut self) {
        if let Some(sent) = self.sent.take() {
            self.recorder.record(sent, std::mem::take(&mut self.output));
        }
    }
}

fn result_of(exit_code: i32) -> SentResult {
    if exit_code == 0 { SentResult::Ok } else { SentResult::Failed }
}

fn recording_client(client: kube::Client, recorder: Arc<CommandRecorder>) -> kube::Client {
    let namespace = client.default_namespace().to_string();
    let service = tower::service_fn(move |request: Request<Body>| {
        let (client, recorder) = (client.clone(), recorder.clone());
        async move {
            if request.method() == Method::GET || only_reads(request.method(), request.uri()) {
                return send(&client, request).await;
            }

            let path = request.uri().path();
            let node = path
                .strip_prefix("/api/v1/nodes/")
                .and_then(|rest| rest.split('/').next())
                .map(str::to_string);
            let command = cleaned(&recorder.session, &format!("{} {path}", request.method()));
            let sent = SentCommand { port: Port::Api, node, ..recorder.of_shell(None, command.clone()) };
            let open = OpenCommand::new(&recorder, Some(sent));

            let answer = send(&client, request).await?;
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

/// Sends a request, and reports it to the debug log.
async fn send(client: &kube::Client, request: Request<Body>) -> kube::Result<http::Response<Body>> {
    let (method, uri) = (request.method().clone(), request.uri().clone());
    let start = Instant::now();
    let answer = client.send(request).await;

    let status = |answer: &http::Response<Body>| format!("status {}", answer.status().as_u16());
    tracing::debug!(target: "kup::api", took = ?start.elapsed(), "{method} {uri}: {}", outcome(&answer, status));
    answer
}

struct RecordingShells {
    inner: Arc<dyn Shells>,
    recorder: Arc<CommandRecorder>,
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

    fn refuse_earlier(&self, file: &str, mark: &str) {
        self.inner.refuse_earlier(file, mark);
    }

    fn unit_has_ended(&self, ssh: &str, unit: &str, output: &Output) {
        if let Some(log) = &self.recorder.log {
            log.unit_has_ended(unit);
        }

        let unit = cleaned(&self.recorder.session, unit);
        let command = match self.recorder.seen().units.insert(unit.clone(), None) {
            Some(Some(command)) => command,
            Some(None) => return,
            // An earlier process has started it.
            None => format!("the command in {unit}"),
        };
        let sent = self.recorder.of_shell(Some(ssh), command);
        let sent =
            SentCommand { root: true, unit, result: result_of(output.code), code: Some(output.code), ..sent };
        self.recorder.record(sent, LogEntry::of_output(output, false));
    }
}

struct RecordingShell {
    inner: Arc<dyn Shell>,
    ssh: Option<String>,
    recorder: Arc<CommandRecorder>,
}

impl RecordingShell {
    fn sent(&self, command: &Command) -> SentCommand {
        let (line, unit) = describe(&self.recorder.session, command);
        SentCommand { root: command.root, unit, ..self.recorder.of_shell(self.ssh.as_deref(), line) }
    }

    fn open(&self, command: &Command) -> OpenCommand<'_> {
        OpenCommand::new(&self.recorder, command.changes.then(|| self.sent(command)))
    }

    /// Offers a failed read to the command log. Without any output, its exit code is only an answer.
    fn log_read(&self, command: &Command, output: &Output) {
        let Some(log) = &self.recorder.log else { return };
        if command.changes || output.ok() || (output.stdout.is_empty() && output.stderr.is_empty()) {
            return;
        }
        let sent = SentCommand { result: SentResult::Failed, code: Some(output.code), ..self.sent(command) };
        log.failed_read(entry(&sent, LogEntry::of_output(output, command.sensitive)));
    }

    /// Reports a call to the debug log. The text is built only if that log is enabled.
    fn trace(&self, start: Instant, text: impl FnOnce() -> String) {
        let host = || self.recorder.of_shell(self.ssh.as_deref(), String::new()).place().to_string();
        tracing::debug!(target: "kup::shell", host = %host(), took = ?start.elapsed(), "{}", text());
    }

    fn trace_command(&self, start: Instant, command: &Command, outcome: impl FnOnce() -> String) {
        self.trace(start, || format!("{}: {}", self.sent(command).command.replace('\n', "\\n"), outcome()));
    }

    async fn record_write(
        &self,
        path: &str,
        mode: u32,
        write: impl Future<Output = Result<(), ShellError>>,
    ) -> Result<(), ShellError> {
        let line = format!("write {} (mode {mode:o})", quoted(&cleaned(&self.recorder.session, path)));
        let sent =
            SentCommand { root: self.ssh.is_some(), ..self.recorder.of_shell(self.ssh.as_deref(), line) };
        let open = OpenCommand::new(&self.recorder, Some(sent));
        let start = Instant::now();
        let ended = write.await;

        self.trace(start, || format!("write {path}: {}", outcome(&ended, |()| "done".to_string())));
        match &ended {
            Ok(()) => open.end(SentResult::Ok, None),
            Err(error) => open.failed(error),
        }
        ended
    }
}

fn exit_code(output: &Output) -> String {
    format!("exit code {}", output.code)
}

#[async_trait]
impl Shell for RecordingShell {
    async fn run(&self, command: &Command) -> Result<Output, ShellError> {
        let mut open = self.open(command);
        let start = Instant::now();
        let ended = open.awaiting(self.inner.run(command)).await;

        self.trace_command(start, command, || outcome(&ended, exit_code));
        match &ended {
            Ok(output) => {
                self.log_read(command, output);
                open.exited(command, output);
            }
            Err(error) => open.failed(error),
        }
        ended
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        let start = Instant::now();
        let ended = self.inner.read(path).await;

        let size = |content: &Option<Vec<u8>>| match content {
            Some(content) => format!("{} bytes", content.len()),
            None => "not found".to_string(),
        };
        self.trace(start, || format!("read {path}: {}", outcome(&ended, size)));
        ended
    }

    async fn write(&self, path: &str, content: &[u8], mode: u32) -> Result<(), ShellError> {
        self.record_write(path, mode, self.inner.write(path, content, mode)).await
    }

    async fn upload(&self, from: &Path, path: &str, mode: u32) -> Result<(), ShellError> {
        self.record_write(path, mode, self.inner.upload(from, path, mode)).await
    }

    async fn fetch(
        &self,
        path: &str,
        into: &Path,
        encryption: Option<&dyn Encryption>,
    ) -> Result<u64, ShellError> {
        let start = Instant::now();
        let ended = self.inner.fetch(path, into, encryption).await;
        self.trace(start, || format!("fetch {path}: {}", outcome(&ended, |size| format!("{size} bytes"))));
        ended
    }

    async fn once(&self, command: &Command, marker: &str) -> Result<OnceOutput, ShellError> {
        let mut open = self.open(command);
        let start = Instant::now();
        let ended = open.awaiting(self.inner.once(command, marker)).await;

        let result = |once: &OnceOutput| match once {
            OnceOutput::Ran(output) => exit_code(output),
            OnceOutput::StartedBefore(_) => "already started".to_string(),
        };
        self.trace_command(start, command, || outcome(&ended, result));
        match &ended {
            Ok(OnceOutput::Ran(output)) => open.exited(command, output),
            Ok(OnceOutput::StartedBefore(_)) => open.forget(),
            Err(error) => open.failed(error),
        }
        ended
    }
}
