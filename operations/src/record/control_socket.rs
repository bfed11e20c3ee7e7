//! The control socket of a run that is active, or whose process waits for an answer. Each request and each reply is one
//! line of JSON. Only users with access to the folder of the run can connect. An active run has carried out a request when
//! its event is in the journal.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use engine::event::Event;
use engine::plan::{Gate, NewSettings, Plan, StepId};
use engine::problem::AcceptedFinding;
use engine::scheduler::Input;
use engine::stop::StopCause;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use runtime::journal::JournalRecords;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader as AsyncReader};
use tokio::net::{UnixListener, UnixStream as Connection};
use tokio::sync::mpsc::Sender;
use tokio::task::JoinHandle;

use crate::record::run_location::RunLocation;
use crate::record::run_record::RunRecord;
use crate::{Error, Exit, Result};

const SOCKET: &str = "control.sock";
/// The error for a request to a run that has just ended or paused.
const OVER: &str = "the run is over";
/// The error for a request to pause a paused run.
pub const PAUSED: &str = "the run is already paused";
/// The maximum length of a request in bytes.
const MAX_REQUEST: usize = 64 * 1024;
/// How long to wait for a run to carry out a request. A run handles requests between two events.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A request to the process of a run. `by` is the user, `when` the time, and `why` the reason. Steps and gates have their keys.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "snake_case")]
#[expect(missing_docs, reason = "the comment of the type describes the fields that its variants share")]
pub enum ControlRequest {
    /// Start no new steps.
    Pause {
        by: String,
        #[serde(default)]
        why: String,
        #[serde(default)]
        cause: StopCause,
    },
    /// Roll back the run.
    Rollback { by: String, why: String },
    /// Roll back one node.
    RollbackNode { node: String, by: String, why: String },
    /// Roll back one add-on.
    RollbackStep { step: String, by: String, why: String },
    /// End the run permanently.
    Abort { by: String, why: String },
    /// Skip a step.
    Skip { step: String, by: String, why: String },
    /// Retry a step.
    Retry { step: String, by: String, why: String },
    /// Give the approval that a step or a scope waits for.
    Approve {
        gate: String,
        by: String,
        when: String,
        #[serde(default)]
        why: String,
    },
    /// Continue a paused run.
    Resume {
        by: String,
        why: String,
        /// The nodes to leave out.
        without: Vec<String>,
        accepted: Vec<AcceptedFinding>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        settings: Option<Box<NewSettings>>,
    },
}

#[derive(Debug, Serialize, Deserialize)]
struct ControlReply {
    /// The reason why the request was rejected. `None` if it was passed on to the run.
    #[serde(default)]
    error: Option<String>,
    /// Whether the run was paused. It then continues later, after it has connected to its nodes again.
    #[serde(default)]
    was_paused: bool,
}

impl ControlRequest {
    /// Returns the inputs for the run.
    pub(crate) fn inputs(self, plan: &Plan, is_paused: bool) -> Result<Vec<Input>, String> {
        let step = |key: &str| {
            let step = plan.ids().find(|id| plan.step(*id).key == key);
            step.ok_or_else(|| format!("unknown step `{key}`"))
        };
        let input = match self {
            // If the process of the run has ended, the next one continues it anyway, but cannot leave out nodes or change
            // settings.
            ControlRequest::Resume { without, settings, .. }
                if !is_paused && (!without.is_empty() || settings.is_some()) =>
            {
                return Err("the run is not paused".to_string());
            }
            ControlRequest::Resume { by, why, without, accepted, settings } => {
                let exclude = |node| Input::ExcludeNode { node, by: by.clone(), why: why.clone() };
                let mut inputs: Vec<Input> = without.into_iter().map(exclude).collect();
                inputs.extend(settings.map(Input::ChangeSettings));
                inputs.extend(accepted.into_iter().map(Input::Accept));
                inputs.push(Input::StartRun { by, why });
                return Ok(inputs);
            }
            ControlRequest::Pause { by, why, cause } => Input::Pause { cause, by, why },
            ControlRequest::Rollback { by, why } => Input::Rollback { by, why },
            ControlRequest::RollbackNode { node, by, why } => Input::RollbackNode { node, by, why },
            ControlRequest::RollbackStep { .. } if !is_paused => {
                return Err("the run is not paused".to_string());
            }
            ControlRequest::RollbackStep { step: key, by, why } => {
                Input::RollbackStep { step: step(&key)?, by, why }
            }
            ControlRequest::Abort { by, why } => Input::Abort { by, why },
            ControlRequest::Skip { step: key, by, why } => Input::Skip { step: step(&key)?, by, why },
            ControlRequest::Retry { step: key, by, why } => Input::Retry { step: step(&key)?, by, why },
            ControlRequest::Approve { gate, by, when, why } => {
                let asked = plan.approvals.keys().find(|g| plan.gate_key(**g) == gate);
                let gate: Gate = *asked.ok_or(format!("`{gate}` does not require approval"))?;
                Input::Approval { gate, yes: true, by, when, why }
            }
        };
        Ok(vec![input])
    }

    /// Returns whether a newer journal of a run confirms that the request was carried out.
    pub(crate) fn is_confirmed(&self, saved: &RunRecord, newer: &JournalRecords) -> bool {
        let mut new = newer.events.iter().skip(saved.recorded.events.len());
        new.any(|(_, event)| self.is_confirmed_by(saved.plan(), event))
    }

    fn is_confirmed_by(&self, plan: &Plan, event: &Event) -> bool {
        let is = |id: &StepId, key: &String| plan.step(*id).key == *key;
        match (self, event) {
            (
                ControlRequest::Pause { by, .. } | ControlRequest::Rollback { by, .. },
                Event::Stopping { by: who, .. },
            ) => by == who,
            (ControlRequest::Rollback { .. }, Event::RollbackStarted { .. })
            | (
                ControlRequest::RollbackNode { .. },
                Event::NodeRollbackStarted { .. } | Event::RunResumed { .. },
            )
            | (
                ControlRequest::RollbackStep { .. },
                Event::StepRollbackStarted { .. } | Event::RunResumed { .. },
            )
            | (ControlRequest::Abort { .. }, Event::RunAborted { .. })
            | (ControlRequest::Resume { .. }, Event::RunResumed { .. }) => true,
            (ControlRequest::Skip { step, .. }, Event::StepWaived { step: id, .. }) => is(id, step),
            (ControlRequest::Retry { step, .. }, Event::RetryAsked { step: id, .. }) => is(id, step),
            (ControlRequest::Approve { gate, .. }, Event::ApprovalGiven { gate: given, .. }) => {
                plan.gate_key(*given) == gate
            }
            _ => false,
        }
    }
}

/// The control socket of a run. Dropping it removes the socket file.
pub(crate) struct ControlSocket {
    path: PathBuf,
    accepting: JoinHandle<()>,
}

impl ControlSocket {
    /// Closes the socket and its connections. Only dropping it would not be enough, because [`Environment::block_on`] keeps
    /// its runtime: a command that has just connected would wait for a reply in vain.
    ///
    /// [`Environment::block_on`]: crate::environment::Environment::block_on
    pub(crate) async fn close(mut self) {
        self.accepting.abort();
        let _ = (&mut self.accepting).await;
    }
}

impl Drop for ControlSocket {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.path);
    }
}

/// Starts to accept requests for a run, which can be active or paused. Fails if the socket cannot be created, for example
/// because the path is too long or the file system does not support sockets.
pub(crate) fn listen(
    saved: &RunRecord,
    inputs: Sender<Input>,
    is_paused: bool,
) -> Result<ControlSocket, String> {
    let path = saved.folder.path().join(SOCKET);
    // Remove the socket of a kup process that was killed. This is safe, because we hold the lock of the
    // journal.
    let _ = std::fs::remove_file(&path);
    let listener = UnixListener::bind(&path).map_err(|e| e.to_string())?;
    if let Err(e) = std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)) {
        let _ = std::fs::remove_file(&path);
        return Err(e.to_string());
    }

    let plan = saved.scheduler().plan().clone();
    let accepting = tokio::spawn(async move {
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                accepted = listener.accept() => match accepted {
                    Ok((connection, _)) => connections.push(answer(connection, &plan, &inputs, is_paused)),
                    Err(_) => return,
                },
                Some(()) = connections.next() => {}
            }
        }
    });
    Ok(ControlSocket { path, accepting })
}

/// Reads a request, passes it on to the run, and replies.
async fn answer(connection: Connection, plan: &Plan, inputs: &Sender<Input>, is_paused: bool) {
    let (reader, mut writer) = connection.into_split();
    let mut line = String::new();
    let mut reader = AsyncReader::new(tokio::io::AsyncReadExt::take(reader, MAX_REQUEST as u64));
    if reader.read_line(&mut line).await.is_err() {
        return;
    }

    let request = serde_json::from_str::<ControlRequest>(&line).map_err(|e| e.to_string());
    // The process may have just received a decision that continues the run. The pause replaces it.
    let stays_paused = is_paused && matches!(request, Ok(ControlRequest::Pause { .. }));
    let mut error = None;
    match request.and_then(|request| request.inputs(plan, is_paused)) {
        Ok(all) => {
            for input in all {
                error = inputs.send(input).await.err().map(|_| OVER.to_string());
            }
        }
        Err(why) => error = Some(why),
    }
    if stays_paused {
        error.get_or_insert_with(|| PAUSED.to_string());
    }

    let reply = serde_json::to_string(&ControlReply { error, was_paused: is_paused }).unwrap_or_default();
    let _ = writer.write_all(format!("{reply}\n").as_bytes()).await;
}

/// Sends requests to the process of a run. Waits until the journal of an active run confirms them.
pub fn send(saved: &RunRecord, requests: &[ControlRequest]) -> Result<()> {
    if let RunLocation::Elsewhere(elsewhere) = &saved.place {
        return elsewhere.leave(saved, requests);
    }
    requests.iter().try_for_each(|request| send_one(saved, request))
}

/// Returns the error for a request that a run has received, but that its journal does not confirm.
pub(crate) fn without_effect(run: &str) -> Error {
    Error::usage(format!("run {run} received the request, but it has no effect now"))
        .hint(format!("check it with `kup status {run}`; if it has just paused, repeat the command"))
}

/// Sends a request to a socket, and reads the reply.
fn ask(path: &Path, request: &ControlRequest) -> std::io::Result<ControlReply> {
    let mut stream = UnixStream::connect(path)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(format!("{}\n", serde_json::to_string(request)?).as_bytes())?;
    let mut line = String::new();
    BufReader::new(&stream).read_line(&mut line)?;
    Ok(serde_json::from_str(&line)?)
}

fn send_one(saved: &RunRecord, request: &ControlRequest) -> Result<()> {
    let name = saved.id();
    let path = saved.folder.path().join(SOCKET);
    let unheard = |why: String| {
        let message = format!("run {name} is still running, but its control socket does not respond: {why}");
        Error::new(Exit::Locked, message)
            .hint("press Ctrl-C in its terminal to pause it, then repeat the command")
    };

    let start = Instant::now();
    let reply = loop {
        let reply = ask(&path, request);
        let is_over = reply.as_ref().map_or(true, |reply| reply.error.as_deref() == Some(OVER));
        // If the process of a paused run stays, it opens another socket.
        let may_open = saved.is_paused() && saved.is_alive() && start.elapsed() < TIMEOUT;
        if !is_over || !may_open {
            break reply.map_err(|e| unheard(e.to_string()))?;
        }
        std::thread::sleep(Duration::from_millis(100));
    };

    if let Some(error) = reply.error {
        return Err(Error::usage(error).see_status(name));
    }
    if reply.was_paused {
        return Ok(());
    }
    await_confirmation(saved, request)
}

/// Waits until the journal of an active run shows the effect of a request.
fn await_confirmation(saved: &RunRecord, request: &ControlRequest) -> Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        // Check this before reading the journal. A run that ends because of the request confirms it in its last
        // events.
        let is_late = Instant::now() > deadline || !saved.is_alive();
        if request.is_confirmed(saved, &saved.folder.read(&saved.stored)?) {
            return Ok(());
        }
        if is_late {
            return Err(without_effect(saved.id()));
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}
