//! F10, F59 and F75: images that a node cannot pull.

use serde_json::Value;

use crate::object::{self, pod};
use crate::release::Release;
use crate::world::{FaultKind, Node, PullFailure, World};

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

/// Returns the error of a pull without credentials. The runtime asks the registry even if the node has a copy.
pub(crate) fn anonymous_error(world: &World, image: &str) -> Option<String> {
    Some(match world.withheld_images.get(image)? {
        PullFailure::Deleted | PullFailure::Hidden => not_found(image),
        PullFailure::Private => format!(
            "failed to pull and unpack image \"{image}\": failed to resolve reference \"{image}\": pull access denied, \
             repository does not exist or may require authorization: authorization failed: no basic auth credentials"
        ),
    })
}

/// Returns the message of a kubelet that needs a deleted image for a pod.
pub(super) fn back_off(world: &World, new: &Value) -> Option<String> {
    let node = world.nodes.get(pod::node(new))?;
    let spec = &new["spec"];
    for container in object::items(&spec["initContainers"]).chain(object::items(&spec["containers"])) {
        let image = object::text(container, "image");
        let needs_pull = container["imagePullPolicy"] == "Always" || !node.images.contains(image);
        if needs_pull && world.withheld_images.get(image) == Some(&PullFailure::Deleted) {
            return Some(format!("Back-off pulling image \"{image}\": ErrImagePull: {}", not_found(image)));
        }
    }
    None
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
