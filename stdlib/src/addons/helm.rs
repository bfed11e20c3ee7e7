//! Reads a Helm release: its history, its values and its rendered manifest. kup uses the `helm` of
//! the local machine, with the same user and kubeconfig as kup.

use engine::problem::Failure;
use runtime::action::Context;
use runtime::port::{Command, Output};
use serde::Deserialize;
use serde_json::Value as Json;

use crate::args;
use crate::host::{Host, failure};
use crate::verb::Result;

/// A revision of a release, as `helm history` prints it.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
pub(crate) struct Revision {
    /// The revision number.
    pub(crate) revision: i64,
    /// The status: `deployed`, `superseded`, `failed`, `pending-upgrade`, ...
    pub(crate) status: String,
    /// The name of the chart with its version: `cilium-1.18.2`.
    pub(crate) chart: String,
    /// The time of the revision.
    #[serde(default)]
    pub(crate) updated: String,
    /// The operation that created the revision.
    #[serde(default)]
    pub(crate) description: String,
}

/// Runs a Helm command in the namespace of the step.
async fn run(cx: &Context, words: &[&str], changes: bool) -> Result<Output> {
    let namespace = args::text(cx, "namespace")?;
    let argv = [&["helm"][..], words, &["--namespace", namespace][..]].concat();
    let output = Host::here(cx).run(Command { changes, ..Command::read(argv) }).await?;
    if output.code == 127 {
        return Err(Failure::last("helm is not installed on this machine")
            .with_hint("install it (https://helm.sh/docs/intro/install), or add it to your PATH"));
    }
    Ok(output)
}

/// Runs a Helm command and returns its output. Fails if the command fails.
pub(crate) async fn ask(cx: &Context, words: &[&str], changes: bool) -> Result<String> {
    Ok(failure::expect(&format!("helm {}", words[0]), run(cx, words, changes).await?)?.stdout)
}

/// Returns the revisions of the release, the oldest first; empty if the release does not exist.
pub(crate) async fn history(cx: &Context) -> Result<Vec<Revision>> {
    let release = args::text(cx, "release")?;
    let output = run(cx, &["history", release, "--max", "20", "--output", "json"], false).await?;
    if !output.ok() && output.stderr.contains("release: not found") {
        return Ok(Vec::new());
    }
    let output = failure::expect("helm history", output)?;
    let mut revisions: Vec<Revision> = serde_json::from_str(&output.stdout).map_err(|error| {
        Failure::last(format!("cannot read the output of `helm history`: {error}"))
            .with_output(failure::tail(&output.stdout))
    })?;
    revisions.sort_by_key(|revision| revision.revision);
    Ok(revisions)
}

/// Returns the values that users set for the release.
pub(crate) async fn values(cx: &Context) -> Result<Json> {
    let release = args::text(cx, "release")?;
    let text = ask(cx, &["get", "values", release, "--output", "json"], false).await?;
    // The output is not shown, because it may contain passwords.
    serde_json::from_str(&text).map_err(|_| Failure::last("cannot read the output of `helm get values`"))
}

/// Returns the rendered manifest of the release.
pub(crate) async fn manifest(cx: &Context) -> Result<String> {
    ask(cx, &["get", "manifest", args::text(cx, "release")?], false).await
}
