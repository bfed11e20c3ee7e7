//! F10 and F59: images that a node cannot pull.

use crate::release::Release;
use crate::world::{FaultKind, Node};

/// Returns the error of the container runtime for an image that it cannot pull. No registry has the images of
/// a release that does not exist.
pub(crate) fn error(node: &mut Node, image: &str) -> Option<String> {
    if let Some(release) = Release::of_image(image).filter(|_| image.contains("/kube-"))
        && let Some(running) = Release::parse(&node.kubelet_running)
        && (!release.exists() || (release > running && node.fault_occurs(FaultKind::MissingImage)))
    {
        return Some(not_found(image));
    }
    node.fault_occurs(FaultKind::ImagePull).then(|| too_many_requests(image))
}

fn not_found(image: &str) -> String {
    format!(
        "rpc error: code = NotFound desc = failed to pull and unpack image \"{image}\": failed \
         to resolve reference \"{image}\": {image}: not found"
    )
}

fn too_many_requests(image: &str) -> String {
    format!(
        "failed to pull image {image}: failed to pull image {image}: rpc error: code = Unknown \
         desc = failed to pull and unpack image \"{image}\": failed to resolve image: \
         unexpected status from HEAD request: 429 Too Many Requests"
    )
}
