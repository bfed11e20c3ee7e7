//! Asks the registries of a node's pods through its runtime. A new runtime can lose their certificates, mirrors and passwords, and
//! the pods that are left have their images already.

use std::collections::BTreeMap;

use engine::inventory::Node;
use engine::problem::Failure;
use runtime::action::Context;
use runtime::failed_read::OrLog;
use runtime::port::Command;

use super::facts::{self, FAILED, OK, REGISTRY};
use super::observation::NodeObservation;
use super::on_host::HostTools;
use super::other_nodes;
use crate::api::{self, ListSource, registry_of};
use crate::host::{Host, failure};
use crate::scripts;
use crate::verb::Result;
use crate::workloads::pre_cordon::pull::demands_credentials;

/// The answer of a registry that wants a password. It is between [`OK`] and [`FAILED`].
pub(super) const LOGIN: &str = "login";

/// The script's mark for a registry whose own answer a mirror can hide.
const MIRRORED: &str = "[mirrored]";

/// The maximum number of registries for one node.
const MOST: usize = 8;

/// Returns one repository for each registry of a node's pods.
pub(super) async fn of_pods(cx: &Context, node: &Node) -> Result<Vec<String>> {
    let pods = api::pods_of(&api::client(&cx.ports)?, &node.name, ListSource::Cache).await?;
    let containers = pods.iter().flat_map(|pod| &pod.spec).flat_map(|spec| &spec.containers);
    let mut repositories = BTreeMap::new();
    for repository in containers.filter_map(|container| container.image.as_deref()).map(api::without_tag) {
        repositories.entry(registry_of(repository)).or_insert(repository);
    }
    Ok(repositories.into_values().take(MOST).map(str::to_string).collect())
}

/// Asks the registry of each repository.
pub(super) async fn ask(
    cx: &Context,
    node: &Node,
    tools: &HostTools,
    repositories: &[String],
) -> Result<NodeObservation> {
    let mut observation = NodeObservation::default();
    if repositories.is_empty() || !tools.reads_host() {
        return Ok(observation);
    }
    let Some(errors) = observation.unless_unknown(REGISTRY, errors(cx, node, repositories).await)? else {
        return Ok(observation);
    };

    for (repository, error) in errors {
        let answer = answer_in(&error);
        facts::set(&mut observation.facts, REGISTRY, &repository, answer);
        if answer != OK {
            observation
                .details
                .insert(repository, last_cause(error.trim_start_matches(MIRRORED).trim_start()));
        } else if error.starts_with(MIRRORED) && observation.untested.is_empty() {
            observation.cannot_test(
                "the registries behind a mirror",
                "containerd 2 reports only the mirror's answer",
            );
        }
    }
    Ok(observation)
}

/// Says why a worse answer for a repository need not be the fault of this node.
pub(super) async fn excuse(
    cx: &Context,
    node: &Node,
    repository: &str,
    observation: &NodeObservation,
) -> Option<&'static str> {
    let answer = facts::get(&observation.facts, REGISTRY, repository)?;
    let Some(other) = other_nodes(cx, node, 1).pop() else {
        // A registry that wants a password, or shows a certificate, is running.
        let error = observation.details.get(repository)?;
        let is_running = answer == LOGIN || error.contains("certificate") || error.contains("HTTPS client");
        return if is_running { None } else { Some("it is unreachable, and the drain may have evicted it") };
    };

    // Without an answer of the other node, the regression stands.
    let errors = errors(cx, other, &[repository.to_string()]).await.or_log()?;
    let fails_there = errors.iter().any(|(_, error)| rank(answer_in(error)) <= rank(answer));
    if fails_there { Some("it fails on other nodes too") } else { None }
}

/// Returns what the runtime of a node says for each repository.
async fn errors(cx: &Context, node: &Node, repositories: &[String]) -> Result<Vec<(String, String)>> {
    let args: Vec<&str> = repositories.iter().map(String::as_str).collect();
    let output =
        Host::named(cx, node).run(Command::read(scripts::TEST_REGISTRIES.argv(&args)).as_root()).await?;
    if failure::is_missing(&output) {
        return Err(Failure::last("the node has no `crictl`"));
    }
    if !output.ok() {
        return Err(Failure::last(format!("`crictl pull` exited with {}", output.code)));
    }
    let lines = output.stdout.lines().filter_map(|line| line.split_once(' '));
    Ok(lines.map(|(repository, error)| (repository.to_string(), error.to_string())).collect())
}

fn answer_in(error: &str) -> &'static str {
    let error = error.to_lowercase();
    let has = |words: &[&str]| words.iter().any(|word| error.contains(word));
    if demands_credentials(&error) {
        LOGIN
    } else if has(&[
        "not found",
        "manifest unknown",
        "too many requests",
        "toomanyrequests",
        "image is up to date",
    ]) {
        OK
    } else {
        FAILED
    }
}

/// Returns how good an answer is.
pub(super) fn rank(answer: &str) -> u8 {
    match answer {
        OK => 2,
        LOGIN => 1,
        _ => 0,
    }
}

/// Returns the end of an error of the runtime, which has the cause after several long names.
fn last_cause(error: &str) -> String {
    let parts: Vec<&str> = error.trim_end_matches(['"', ' ']).split(": ").collect();
    let cause = parts[parts.len().saturating_sub(2)..].join(": ");
    if cause.is_empty() { "no response".to_string() } else { cause }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tells_a_missing_tag_from_a_missing_password_and_from_no_connection() {
        let start = "pulling image: failed to resolve reference \"hub.example/shop:kup-node-test\"";
        let answer = |end: &str| answer_in(&format!("{start}: {end}"));
        assert_eq!(answer("hub.example/shop:kup-node-test: not found"), OK);
        assert_eq!(
            answer("pull access denied, repository does not exist or may require authorization"),
            LOGIN
        );
        assert_eq!(
            answer("tls: failed to verify certificate: x509: certificate signed by unknown authority"),
            FAILED
        );
        assert_eq!(answer_in(""), FAILED);
    }

    #[test]
    fn finds_the_registry_of_a_repository() {
        let all = ["nginx", "bitnami/redis", "hub.example:5000/a/b", "localhost/a"].map(registry_of);
        assert_eq!(all, ["docker.io", "docker.io", "hub.example:5000", "localhost"]);
    }
}
