//! Reads the fields of Kubernetes objects that many verbs need. Most of them are optional in the types of the API.

use dsl::value::Version;
use k8s_openapi::api::core::v1::{ContainerStatus, Node, Pod, PodCondition, PodTemplateSpec};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, OwnerReference};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::api::ObjectMeta;

/// The annotation that a kubelet sets on the mirror of a static pod.
pub(crate) const MIRROR: &str = "kubernetes.io/config.mirror";

/// The label and the annotation of a test pod of kup. Their value stands for the run.
pub(crate) const TEST_POD: &str = "kup.dev/node-test";

/// The annotation in which `kubectl apply` stores the applied file.
pub(crate) const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Returns a number of pods. A percentage is rounded up, as the API does it.
pub(crate) fn pod_count(value: &IntOrString, of: i32) -> Option<i32> {
    match value {
        IntOrString::Int(count) => Some(*count),
        IntOrString::String(share) => {
            let share: i64 = share.strip_suffix('%')?.parse().ok()?;
            if of == 0 && share > 0 {
                return None;
            }
            i32::try_from((share * i64::from(of) + 99) / 100).ok()
        }
    }
}

/// Returns whether a node is Ready.
pub(crate) fn is_node_ready(node: &Node) -> bool {
    let conditions = node.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    conditions.iter().any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// Removes the longest parts of a node, for a model that keeps it.
pub(crate) fn trim_node(node: &mut Node) {
    node.metadata.managed_fields = None;
    if let Some(status) = &mut node.status {
        status.images = None;
    }
}

/// Returns whether a node is cordoned.
pub(crate) fn is_cordoned(node: &Node) -> bool {
    node.spec.as_ref().and_then(|spec| spec.unschedulable).unwrap_or_default()
}

/// Returns the kubelet version that a node reports; empty if it is unknown.
pub fn kubelet_version(node: &Node) -> &str {
    let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
    info.map_or("", |info| info.kubelet_version.as_str())
}

/// Returns the owner reference of an object's controller, if it has one.
pub(crate) fn controller(meta: &ObjectMeta) -> Option<&OwnerReference> {
    meta.owner_references.as_ref()?.iter().find(|owner| is_controller(owner))
}

/// Returns whether an owner of an object is its controller.
pub(crate) fn is_controller(owner: &OwnerReference) -> bool {
    owner.controller == Some(true)
}

/// Returns the value of an annotation.
pub(crate) fn annotation<'a>(meta: &'a ObjectMeta, key: &str) -> Option<&'a str> {
    meta.annotations.as_ref()?.get(key).map(String::as_str)
}

/// Returns the value of a label.
pub fn label<'a>(meta: &'a ObjectMeta, key: &str) -> Option<&'a str> {
    meta.labels.as_ref()?.get(key).map(String::as_str)
}

/// Returns the name of an object.
pub fn name(meta: &ObjectMeta) -> &str {
    meta.name.as_deref().unwrap_or_default()
}

/// Returns the namespace of an object; empty if it has none.
pub(crate) fn namespace(meta: &ObjectMeta) -> &str {
    meta.namespace.as_deref().unwrap_or_default()
}

/// Returns `namespace/name`.
pub fn full_name(meta: &ObjectMeta) -> String {
    match namespace(meta) {
        "" => name(meta).to_string(),
        namespace => format!("{namespace}/{}", name(meta)),
    }
}

/// Returns the selector of a disruption budget. Without one, it selects no pod.
pub fn budget_selector(budget: &PodDisruptionBudget) -> Option<&LabelSelector> {
    budget.spec.as_ref()?.selector.as_ref()
}

/// Returns the node of a pod, if it has one.
pub(crate) fn node_name(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref()
}

/// Returns the component that a static pod of the control plane runs, such as `etcd`.
pub(crate) fn component(pod: &Pod) -> Option<&str> {
    label(&pod.metadata, "component")
}

/// Returns a condition of a pod.
pub(crate) fn condition<'p>(pod: &'p Pod, kind: &str) -> Option<&'p PodCondition> {
    pod.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == kind)
}

/// Returns the states of a pod's containers, without its init containers.
pub(crate) fn statuses(pod: &Pod) -> &[ContainerStatus] {
    pod.status.as_ref().and_then(|status| status.container_statuses.as_deref()).unwrap_or_default()
}

/// Returns the commands and the arguments of a pod's containers.
pub(crate) fn command_words(pod: &Pod) -> impl DoubleEndedIterator<Item = &String> {
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    containers.flat_map(|container| container.command.iter().chain(&container.args)).flatten()
}

/// Returns whether the controller of a pod has this kind.
pub(crate) fn is_owned_by(pod: &Pod, kind: &str) -> bool {
    controller(&pod.metadata).is_some_and(|owner| owner.kind == kind)
}

/// Returns whether the pod is the mirror of a static pod.
pub(crate) fn is_static(pod: &Pod) -> bool {
    annotation(&pod.metadata, MIRROR).is_some()
}

/// Returns whether all containers of the pod have ended.
pub(crate) fn is_finished(pod: &Pod) -> bool {
    has_ended(pod.status.as_ref().and_then(|status| status.phase.as_deref()))
}

/// Returns whether all containers of a pod in this phase have ended.
pub(crate) fn has_ended(phase: Option<&str>) -> bool {
    matches!(phase, Some("Succeeded" | "Failed"))
}

/// Returns whether the pod is Ready and is not being deleted.
pub fn is_ready(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_none()
        && condition(pod, "Ready").is_some_and(|ready| ready.status == "True")
}

/// Returns the image tag of one of the pod's containers, as a version.
pub(crate) fn image_version(pod: &Pod, container: &str) -> Option<Version> {
    let containers = &pod.spec.as_ref()?.containers;
    let image = containers.iter().find(|c| c.name == container)?.image.as_deref()?;
    tag(image)?.parse().ok()
}

/// Returns the tag of an image, without a digest.
pub(crate) fn tag(image: &str) -> Option<&str> {
    let image = image.split('@').next().unwrap_or(image);
    let name = image.rsplit('/').next().unwrap_or(image);
    name.split_once(':').map(|(_, tag)| tag)
}

/// Returns the name of an image without its tag and its digest.
pub(crate) fn without_tag(image: &str) -> &str {
    let tagged = image.split('@').next().unwrap_or(image);
    tag(tagged).map_or(tagged, |tag| &tagged[..tagged.len() - tag.len() - 1])
}

/// Returns the registry of an image. <https://github.com/distribution/reference/blob/main/normalize.go>
pub(crate) fn registry_of(image: &str) -> &str {
    match image.split_once('/') {
        Some((host, _)) if host.contains(['.', ':']) || host == "localhost" => host,
        _ => "docker.io",
    }
}

/// Returns the images of the containers in a template.
pub(crate) fn images_of(template: &PodTemplateSpec) -> impl Iterator<Item = &String> {
    template.spec.iter().flat_map(|spec| &spec.containers).flat_map(|container| &container.image)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_tag_of_an_image() {
        assert_eq!(tag("registry.k8s.io/kube-apiserver:v1.34.2"), Some("v1.34.2"));
        assert_eq!(tag("10.0.0.1:5000/kube-proxy:v1.34.2@sha256:abc"), Some("v1.34.2"));
        assert_eq!(tag("10.0.0.1:5000/kube-proxy"), None);
    }
}
