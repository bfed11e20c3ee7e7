//! Shared code for upgrades by a cloud provider: of a control plane, a node group or an add-on. The provider's command on the
//! local machine starts the upgrade, which then takes minutes to hours at the provider. Any kup process can follow it to its end.
//!
//! ```text
//! check: version and state       start: follow what runs, then start the upgrade     poll: the operation by its ID, or the state
//! undo: wait for a running upgrade, and return the part to its old version
//! ```

use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use async_trait::async_trait;
use dsl::value::{Value, Version};
use engine::problem::{Failure, Note};
use runtime::action::{Action, Check, Context, Progress};
use runtime::port::Command;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use stdlib::checks::{Findings, nameless};
use stdlib::host::{Host, failure};
use stdlib::verb::{Result, done, needs_with, pending};
use stdlib::{args, handle, node};

/// How often an operation is polled. It takes minutes, and providers limit the rate of requests.
const POLL_INTERVAL: Duration = Duration::from_secs(20);

/// How long EKS and GKE can return a control plane to its previous minor version.
const ROLLBACK_WINDOW: Duration = Duration::from_secs(7 * 24 * 3600);

/// How long requests to the provider may fail before the step fails. The upgrade itself continues at the provider.
const LONGEST_SILENCE: Duration = Duration::from_secs(15 * 60);

/// A part of a cluster that a provider upgrades.
#[async_trait]
pub(crate) trait ManagedPart: Send + Sync {
    /// Returns the current version, in the provider's format, and the target version.
    async fn versions(&self, cx: &Context) -> Result<PartVersions>;

    /// Returns the ID of a running upgrade, or of another operation that must end before one can start.
    async fn running(&self, cx: &Context) -> Result<Option<String>>;

    /// Starts the upgrade and returns its ID.
    async fn begin(&self, cx: &Context) -> Result<String>;

    /// Returns the state of an upgrade.
    async fn follow(&self, cx: &Context, id: &str) -> Result<OperationState>;

    /// Returns the name of the node group whose nodes the provider drains for this part.
    fn drained_group<'c>(&self, cx: &'c Context) -> Option<&'c str>;

    /// Returns the result of a finished upgrade.
    async fn result(&self, _: &Context) -> Result<Value> {
        Ok(Value::None)
    }

    /// Starts to return the part to its old version, and returns the ID of this operation. It is called only for verbs
    /// whose header says `undo itself`.
    async fn go_back(&self, cx: &Context, old: &str) -> Result<String> {
        Err(Failure::last(format!("{}: cannot roll back to {old}", cx.key)))
    }
}

/// The current and the target version of a part.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PartVersions {
    /// The current version.
    pub(crate) now: String,
    /// The target version.
    pub(crate) wanted: String,
    /// Why nothing needs to be done although the versions differ; otherwise empty.
    pub(crate) settled: String,
    /// The state of an upgrade that has not succeeded, because a provider may show the new version
    /// from the start. Empty if there is no problem.
    pub(crate) unfinished: String,
}

impl PartVersions {
    /// Returns the versions of a part. `unfinished` is empty if there is no problem.
    pub(crate) fn new(now: &str, wanted: &str, unfinished: &str) -> PartVersions {
        let [now, wanted, unfinished] = [now, wanted, unfinished].map(String::from);
        PartVersions { now, wanted, unfinished, settled: String::new() }
    }

    /// Returns why nothing needs to be done, or `None` if the part needs an upgrade.
    pub(crate) fn done(&self) -> Option<String> {
        if !self.settled.is_empty() {
            return Some(self.settled.clone());
        }
        (self.now == self.wanted && self.unfinished.is_empty()).then(|| format!("already at {}", self.now))
    }

    /// Returns the current version, with the state if there is a problem: `1.34.2 (Failed)`.
    pub(crate) fn shown(&self) -> String {
        match self.unfinished.as_str() {
            "" => self.now.clone(),
            state => format!("{} ({state})", self.now),
        }
    }
}

/// The state of an operation.
pub(crate) enum OperationState {
    /// The operation is running. Contains a description for the user.
    Runs(String),
    /// The operation has succeeded.
    Done,
    /// The operation has failed.
    Failed(Failure),
}

/// The action that upgrades a part of a cluster.
pub(crate) struct UpgradePart<M>(pub(crate) M);

#[async_trait]
impl<M: ManagedPart> Action for UpgradePart<M> {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let seen = self.0.versions(cx).await?;
        if let Some(why) = seen.done() {
            return Ok(done(why));
        }

        // A running upgrade must be followed, whatever it deletes.
        if let Some(group) = self.0.drained_group(cx)
            && let Err(refusal) = node::refuse_losses_in_group(cx, group).await
            && self.0.running(cx).await?.is_none()
        {
            return Err(refusal);
        }
        Ok(needs_with(seen.shown(), seen.wanted, Value::Text(seen.now)))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        // The provider performs one operation at a time. A running one can be the upgrade that an earlier kup process has started.
        Ok(match self.0.running(cx).await? {
            Some(id) => following(&id, true, "a provider operation is already in progress"),
            None => following(&self.0.begin(cx).await?, false, "the provider operation has started"),
        })
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let UpgradeHandle { operation, was_found, .. } = handle::read(handle)?;
        let id = operation.as_str();
        let has_ended = was_found && id.is_empty();

        match if has_ended { Ok(OperationState::Done) } else { self.0.follow(cx, id).await } {
            Ok(OperationState::Runs(reason)) => Ok(following(id, was_found, &reason)),
            Ok(OperationState::Failed(failure)) => Err(failure),
            Ok(OperationState::Done) => match self.0.versions(cx).await {
                Ok(seen) if seen.done().is_some() => Ok(self.finish(cx).await),
                Ok(_) if has_ended => self.start(cx, &Value::None).await,
                // The operation was for something else, or the provider shows the new version a little later.
                Ok(_) if was_found => Ok(following("", true, "another operation has finished")),
                Ok(seen) => {
                    let text = format!("operation {id} finished, but the version is still {}", seen.shown());
                    Err(Failure::transient(text)
                        .with_hint("check the result of the operation; a retry starts a new one"))
                }
                Err(failure) => unanswered(cx, handle, failure),
            },
            Err(failure) => unanswered(cx, handle, failure),
        }
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        let old =
            before.as_text().ok_or_else(|| Failure::last("the journal does not record the old version"))?;
        // The provider performs one operation at a time. It does not matter how this one ends, because the version shows it.
        while let Some(id) = self.0.running(cx).await? {
            drop(self.wait(cx, &id).await);
        }
        if self.0.versions(cx).await?.now == old {
            return Ok(());
        }
        let id = self.0.go_back(cx, old).await?;
        self.wait(cx, &id).await
    }
}

impl<M: ManagedPart> UpgradePart<M> {
    /// Ends the step with its result. The provider has done its work, so a missing result is only a warning.
    async fn finish(&self, cx: &Context) -> Progress {
        match self.0.result(cx).await {
            Ok(result) => Progress::Done(result),
            Err(failure) => {
                let warning = format!("cannot read the version of the new nodes: {}", failure.message);
                Progress::Noted(Note::from("the provider operation has finished").with_warnings([warning]))
            }
        }
    }

    /// Waits until an operation has succeeded.
    async fn wait(&self, cx: &Context, id: &str) -> Result<()> {
        let mut handle = Value::None;
        loop {
            handle = match self.0.follow(cx, id).await {
                Ok(OperationState::Done) => return Ok(()),
                Ok(OperationState::Failed(failure)) => return Err(failure),
                Ok(OperationState::Runs(_)) => Value::None,
                Err(failure) => note_silence(cx, &handle, failure)?,
            };
            cx.ports.clock.sleep(POLL_INTERVAL).await;
        }
    }
}

/// The handle of an upgrade by a provider.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct UpgradeHandle {
    /// The ID of the operation.
    operation: String,
    /// Whether this attempt has not started the operation.
    #[serde(rename = "found", skip_serializing_if = "std::ops::Not::not")]
    was_found: bool,
    /// Since when the provider does not answer, in seconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    unanswered: Option<u64>,
}

fn following(id: &str, was_found: bool, reason: &str) -> Progress {
    let handle = handle::write(&UpgradeHandle { operation: id.to_string(), was_found, unanswered: None });
    Progress::Pending { handle, reason: reason.into(), again: POLL_INTERVAL }
}

/// Continues to wait although the provider did not answer. An upgrade takes hours, so short network errors
/// must not stop it, and the user can renew an expired login.
fn unanswered(cx: &Context, handle: &Value, failure: Failure) -> Result<Progress> {
    let reason = format!("cannot query the provider: {}", failure.message);
    Ok(pending(&note_silence(cx, handle, failure)?, reason, POLL_INTERVAL))
}

/// Returns the handle with the time at which the errors started, or the failure if they last too long.
fn note_silence(cx: &Context, handle: &Value, failure: Failure) -> Result<Value> {
    let known: UpgradeHandle = handle::read(handle)?;
    let now = cx.ports.clock.wall().as_secs();
    let since = known.unanswered.unwrap_or(now);
    if now.abs_diff(since) >= LONGEST_SILENCE.as_secs() {
        return Err(failure);
    }
    Ok(handle::write(&UpgradeHandle { unanswered: Some(since), ..known }))
}

/// Returns the rollback window, which is zero for a verb without one.
pub(crate) fn rollback_window(cx: &Context) -> Duration {
    args::duration(cx, "rollback_window").unwrap_or_default()
}

/// Refuses a way back that is longer than the provider keeps it open.
pub(crate) fn check_rollback_window(cx: &Context, provider: &str, findings: &mut Findings) {
    if rollback_window(cx) > ROLLBACK_WINDOW {
        let text =
            format!("{provider} limits the rollback window to 7 days: set a shorter `rollback_window`");
        findings.refuse_text(text);
    }
}

/// Returns the finding for a node group whose kubelets would be too old for the control plane.
pub(crate) fn too_old(what: &str, name: &str, version: impl Display, to: impl Display) -> String {
    format!("{what} {name} runs {version}, which is too old for {to}: upgrade it first")
}

/// Warns that the provider did not say which versions it offers.
pub(crate) fn warn_of_unknown_offer(provider: &str, wanted: &str, why: &str, findings: &mut Findings) {
    let text = format!("cannot check whether {provider} offers {wanted}: {why}");
    findings.warn(nameless(text).with_hint("if it does not, the run stops before it changes any version"));
}

/// Parses the version of a cluster.
pub(crate) fn cluster_version<V: FromStr>(name: &str, text: &str) -> Result<V> {
    format!("v{text}")
        .parse()
        .map_err(|_| Failure::last(format!("cluster {name} reports an invalid version `{text}`")))
}

/// Runs a read-only provider command on the local machine and parses its JSON output. In the line, `{cluster}` is an argument of the
/// step, and `{}` is the next text of `more`.
pub(crate) async fn ask(cx: &Context, line: &str, more: &[&str]) -> Result<Json> {
    run(cx, Command::read(words(cx, line, more)?)).await
}

/// Runs a provider command that changes something on the local machine, and parses its JSON output. Returns `null` if it prints nothing.
pub(crate) async fn change(cx: &Context, line: &str, more: &[&str]) -> Result<Json> {
    run(cx, Command::change(words(cx, line, more)?)).await
}

fn words(cx: &Context, line: &str, more: &[&str]) -> Result<Vec<String>> {
    let mut more = more.iter();
    let word = |word: &str| match word.strip_prefix('{').and_then(|word| word.strip_suffix('}')) {
        None => Ok(word.to_string()),
        Some("") => Ok(more.next().copied().unwrap_or_default().to_string()),
        Some(name) => args::text(cx, name).map(str::to_string),
    };
    line.split(' ').map(word).collect()
}

async fn run(cx: &Context, command: Command) -> Result<Json> {
    let what = command.argv.iter().take(3).cloned().collect::<Vec<_>>().join(" ");
    let output = Host::here(cx).run(command).await?;
    if output.code == 127 {
        let program = what.split(' ').next().unwrap_or_default().to_string();
        return Err(Failure::last(format!("`{program}` is not installed on this machine")).with_hint(
            "install the provider's CLI, log in, and test it with the commands that `kup plan` shows",
        ));
    }
    let output = failure::expect(&what, output)?;
    if output.stdout.trim().is_empty() {
        return Ok(Json::Null);
    }
    serde_json::from_str(&output.stdout).map_err(|error| {
        Failure::last(format!("`{what}` did not print valid JSON: {error}"))
            .with_output(failure::tail(&output.stdout))
    })
}

/// Returns the target version of a step, also in the format of GKE and AKS, without `v`: `1.34.2-gke.1036000`.
pub(crate) fn target(cx: &Context) -> Result<(Version, String)> {
    let version = args::version(cx, "to")?;
    Ok((version.clone(), version.bare()))
}

/// Parses a version in this format.
pub(crate) fn version(text: &str) -> Option<Version> {
    format!("v{text}").parse().ok()
}

/// Returns the items of a list in a JSON response; none if it does not exist.
pub(crate) fn items<'a>(answer: &'a Json, pointer: &str) -> impl Iterator<Item = &'a Json> {
    answer.pointer(pointer).and_then(Json::as_array).into_iter().flatten()
}

/// Returns a text in a JSON response; empty if it does not exist.
pub(crate) fn text<'a>(answer: &'a Json, pointer: &str) -> &'a str {
    answer.pointer(pointer).and_then(Json::as_str).unwrap_or_default()
}
