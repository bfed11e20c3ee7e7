//! Pulls one workload image on a node. kup uses only `crictl`: `ctr` ignores the mirrors and credentials of the kubelet's runtime.

use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use runtime::action::Context;
use runtime::port::Command;

use crate::document;
use crate::host::{Host, failure};
use crate::verb::duration_value;

/// How long a drain waits for one image. A registry reports a missing one at once.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The directories in which the runtimes store images.
const STORES: [&str; 4] =
    ["/var/lib/containerd", "/var/lib/containers", "/var/lib/rancher", "/var/lib/kubelet"];

/// The size of an image that its node does not report.
const USUAL_SIZE: u64 = 300 << 20;

/// With less free space, the kubelet deletes images and evicts pods.
const FREE_PERCENT: u64 = 15;

/// Whether a node can get an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PullResult {
    Present,
    NotFound,
    /// The registry demands credentials.
    Denied,
    /// The warning that says why kup cannot tell.
    Untested(String),
}

fn untested(image: &str, why: &str) -> String {
    format!("image {image} was not tested: {why}")
}

/// Returns the size of an image, if a node reports it. A node lists only its 50 largest images, with their registries.
pub(super) fn size_on(node: &Node, image: &str) -> Option<u64> {
    let is_meant =
        |name: &String| name.strip_suffix(image).is_some_and(|rest| rest.is_empty() || rest.ends_with('/'));
    let images = node.status.as_ref()?.images.as_ref()?;
    let found = images.iter().find(|one| one.names.iter().flatten().any(is_meant))?;
    found.size_bytes.map(i64::unsigned_abs)
}

/// Looks for an image on a node, without asking its registry.
pub(super) async fn find_copy(host: &Host, image: &str) -> PullResult {
    let is_absent =
        |error: &str| error.is_empty() || error.contains("no such image") || error.contains("not found");
    crictl(host, Command::read(["crictl", "inspecti", "-q", image]).as_root(), image, is_absent).await
}

/// Pulls an image if the node has room for it. `size` is that of its compressed layers.
pub(super) async fn pull(
    cx: &Context,
    host: &Host,
    node: &Node,
    image: &str,
    size: Option<u64>,
) -> PullResult {
    let mut conditions =
        node.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default().iter();
    if conditions.any(|condition| condition.type_ == "DiskPressure" && condition.status == "True") {
        return PullResult::Untested(untested(image, &format!("{} has DiskPressure", host.name)));
    }
    // containerd keeps the layers both compressed and unpacked.
    let needs = size.unwrap_or(USUAL_SIZE).saturating_mul(4).saturating_add(reserve(node).unwrap_or(0));
    if let Err(failure) = host.expect_room(&STORES, needs, "its layers and the kubelet's reserve").await {
        return PullResult::Untested(untested(image, &failure.message));
    }

    tokio::select! {
        biased;
        result = crictl(host, Command::change(["crictl", "pull", image]), image, is_not_found) => result,
        () = cx.ports.clock.sleep(TIMEOUT) => {
            PullResult::Untested(untested(image, &format!("the pull timed out after {}", duration_value(TIMEOUT))))
        }
    }
}

/// Returns how many bytes must stay free on a node.
fn reserve(node: &Node) -> Option<u64> {
    let capacity = node.status.as_ref()?.capacity.as_ref()?.get("ephemeral-storage")?;
    Some(document::thousandths(&capacity.0)?.unsigned_abs() / 1000 / 100 * FREE_PERCENT)
}

async fn crictl(host: &Host, command: Command, image: &str, is_missing: fn(&str) -> bool) -> PullResult {
    // The pod's author chooses the name, and crictl runs as root.
    let is_plain = image.chars().all(|c| c.is_ascii_alphanumeric() || "._-/:@[]".contains(c));
    if image.starts_with('-') || !is_plain {
        return PullResult::Untested(untested(&image.escape_debug().to_string(), "its name is invalid"));
    }

    let output = match host.run(command).await {
        Ok(output) => output,
        Err(failure) => return PullResult::Untested(untested(image, &failure.message)),
    };
    let error = output.stderr.trim().lines().next_back().unwrap_or_default();
    if output.ok() {
        PullResult::Present
    } else if failure::is_missing(&output) {
        PullResult::Untested("image pulls are not tested on nodes without `crictl`".to_string())
    } else if is_missing(error) {
        PullResult::NotFound
    } else if demands_credentials(error) {
        PullResult::Denied
    } else {
        let cause = error.trim_end_matches('"').rsplit(": ").next().unwrap_or_default();
        PullResult::Untested(untested(image, &format!("`crictl` failed on {}: {cause}", host.name)))
    }
}

/// Returns whether a registry has denied a pull.
pub(crate) fn demands_credentials(error: &str) -> bool {
    let error = error.to_lowercase();
    let phrases = [
        "unauthorized",
        "forbidden",
        "access denied",
        "resource is denied",
        "authorization failed",
        "authentication required",
        "no basic auth",
    ];
    phrases.iter().any(|phrase| error.contains(phrase))
}

/// Returns whether the registry itself has said that it lacks the image.
fn is_not_found(error: &str) -> bool {
    let error = error.to_lowercase();
    let has = |phrases: &[&str]| phrases.iter().any(|phrase| error.contains(phrase));
    has(&[": not found", "manifest unknown", "name unknown"])
        && !has(&[
            "unauthorized",
            "denied",
            "authorization failed",
            "no match for platform",
            "content digest",
        ])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_answer_of_the_registry_means_that_an_image_is_gone() {
        assert!(is_not_found("failed to resolve reference \"docker.io/a/b:1\": docker.io/a/b:1: not found"));
        assert!(is_not_found("reading manifest 1 in docker.io/a/b: manifest unknown"));
        for error in [
            "pull access denied, repository does not exist or may require authorization",
            "429 Too Many Requests",
            "dial tcp: lookup hub.example: no such host",
            "no match for platform in manifest: not found",
            "",
        ] {
            assert!(!is_not_found(error), "{error}");
        }
    }

    #[test]
    fn reads_the_images_and_the_disk_of_a_node() {
        let images = json!([{ "names": ["docker.io/library/redis:7"], "sizeBytes": 40 }]);
        let status = json!({ "images": images, "capacity": { "ephemeral-storage": "100Ki" } });
        let node: Node = serde_json::from_value(json!({ "status": status })).unwrap();
        assert_eq!((size_on(&node, "redis:7"), size_on(&node, "dis:7")), (Some(40), None));
        assert_eq!(reserve(&node), Some(15 << 10));
    }
}
