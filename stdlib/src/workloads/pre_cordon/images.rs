//! Pulls the images of a workload's only pod on a node that can take it. This finds an image that its registry has deleted, and
//! the scheduler prefers the node that has the images, so the pod is down for less time.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use engine::problem::{Awaited, Finding, Reason};
use futures::StreamExt;
use k8s_openapi::api::core::v1::{Container, Node, Pod};
use runtime::action::Context;
use runtime::failed_read::{OrLog, if_available};
use runtime::workloads::OnWait;
use tokio::sync::OnceCell;

use super::pull::{self, PullResult};
use super::pull_credentials;
use crate::api::{self, ListSource};
use crate::finding::MISSING_IMAGE;
use crate::host::Host;
use crate::scheduling::may_take;
use crate::scheduling::volumes::Volumes;
use crate::verb::{Result, rest_in_parens};
use crate::workloads::admission::dry_run;
use crate::workloads::admission::replacement::{ReplacementPod, SamplePod, samples};
use crate::workloads::controller::{parts, title};
use crate::workloads::watch::{WorkloadWatch, lock};

/// How many pods are tested at the same time.
const AT_ONCE: usize = 3;

/// How many nodes kup reads to find one that is in service.
const MOST_CANDIDATES: usize = 8;

/// How long kup uses its lists of the nodes and the volumes.
const LAYOUT_AGE: Duration = Duration::from_secs(30 * 60);

/// A shorter wait is not worth a line.
const QUIET: Duration = Duration::from_secs(5);

/// Tests that the images of a node's single pods can still be pulled.
pub(crate) struct ImageTests {
    watch: Arc<WorkloadWatch>,
    known: Mutex<ImageTestResults>,
}

/// What the tests of all drains have found so far.
#[derive(Default)]
struct ImageTestResults {
    layout: Option<Arc<ClusterLayout>>,
    /// The one pull of each image.
    pulls: HashMap<String, Arc<OnceCell<PullResult>>>,
    /// The registries that kup no longer asks, each with whether this applies to pods with or without `imagePullSecrets`.
    private: HashSet<(String, bool)>,
    /// The workloads that may leave a node, each after this node.
    tested: HashSet<(String, String)>,
}

/// The nodes and volumes, which decide where a pod can run.
struct ClusterLayout {
    nodes: Vec<Node>,
    volumes: Volumes,
    read_at: Duration,
}

impl ImageTests {
    pub(crate) fn new(watch: Arc<WorkloadWatch>) -> ImageTests {
        ImageTests { watch, known: Mutex::default() }
    }

    fn untested_pods(&self, node: &str) -> Vec<SamplePod> {
        let mut samples = samples(&self.watch.state().pods, [node]);
        let tested = &lock(&self.known).tested;
        samples
            .retain(|one| one.is_on_one_node && !tested.contains(&(node.to_string(), one.workload.clone())));
        samples
    }

    /// Keeps the next check at a node from repeating the test.
    pub(crate) fn note_images_tested(&self, node: &str) {
        let samples = self.untested_pods(node);
        lock(&self.known).tested.extend(samples.into_iter().map(|one| (node.to_string(), one.workload)));
    }

    /// Returns a finding for each workload that has all its pods on a node, and could not get an image again.
    pub(crate) async fn missing_images(
        &self,
        cx: &Context,
        node: &str,
        waiting: OnWait<'_>,
    ) -> Result<Vec<Finding>> {
        let samples = self.untested_pods(node);
        if samples.is_empty() {
            return Ok(Vec::new());
        }

        let mut tests = Box::pin(self.test_pods(cx, node, &samples));
        tokio::select! {
            biased;
            findings = &mut tests => return findings,
            () = cx.ports.clock.sleep(QUIET) => {}
        }
        let text =
            format!("pulling the images of {}{}", title(&samples[0].workload), rest_in_parens(samples.len()));
        waiting(Reason::from(text).awaiting(Awaited::Workloads));
        let findings = tests.await;
        // The pulls do not count towards the time that workloads have to recover.
        self.watch.begin_wait(node);
        findings
    }

    async fn test_pods(&self, cx: &Context, node: &str, samples: &[SamplePod]) -> Result<Vec<Finding>> {
        let pods = api::pods_of(&self.watch.kube, node, ListSource::Cache).await?;
        let mut tests = Vec::new();
        for sample in samples {
            let name = format!("{}/{}", parts(&sample.workload).0, sample.pod);
            if let Some(pod) = pods.iter().find(|pod| api::full_name(&pod.metadata) == name) {
                tests.push(self.test_pod(cx, node, sample, pod));
            }
        }
        let results: Vec<_> = futures::stream::iter(tests).buffered(AT_ONCE).collect().await;
        results.into_iter().filter_map(Result::transpose).collect()
    }

    async fn test_pod(
        &self,
        cx: &Context,
        node: &str,
        sample: &SamplePod,
        pod: &Pod,
    ) -> Result<Option<Finding>> {
        let Some(spec) = &pod.spec else { return Ok(None) };
        let mut containers: Vec<&Container> =
            spec.init_containers.iter().flatten().chain(&spec.containers).collect();
        // Of several pods, the last one leaves without a successor only if they must all return to this node.
        containers.retain(|container| sample.is_only_pod || has_policy(container, "Always"));
        containers.retain(|container| {
            let pull = lock(&self.known).pulls.get(image_of(container)).cloned().unwrap_or_default();
            pull.get().is_none_or(|pull| *pull == PullResult::NotFound)
        });
        if containers.is_empty() {
            return Ok(None);
        }

        let layout = self.layout().await?;
        let Some(own) = layout.nodes.iter().find(|one| api::name(&one.metadata) == node) else {
            return Ok(None);
        };
        let mut others = candidates(&layout, own, pod);
        others.retain(|other| !stays_out_of_service(cx, other));
        let other = self.node_in_service(cx, others.clone(), pod, &containers).await?;
        if other.is_none() {
            // The pod starts on the first node that returns. Its own node asks the registry for those that have no copy.
            containers.retain(|container| {
                let lacks_copy =
                    others.iter().any(|other| pull::size_on(other, image_of(container)).is_none());
                has_policy(container, "Always") || (lacks_copy && !has_policy(container, "Never"))
            });
        }
        let target = other.as_ref().unwrap_or(own);
        let has_secrets = spec.image_pull_secrets.as_ref().is_some_and(|all| !all.is_empty());

        for container in containers {
            let image = image_of(container);
            match self.get_image(cx, own, target, container, has_secrets).await {
                PullResult::Present => {}
                PullResult::Untested(why) => self.watch.state().warn(why),
                PullResult::Denied => self.watch.state().warn(format!(
                    "private images from {} were not tested: kup pulls without imagePullSecrets or kubelet credentials",
                    api::registry_of(image)
                )),
                PullResult::NotFound => {
                    if self.is_still_used(sample, container).await? {
                        // A resumed drain asks the registry again.
                        lock(&self.known).pulls.remove(image);
                        return Ok(Some(finding(sample, image, api::name(&target.metadata))));
                    }
                }
            }
        }
        Ok(None)
    }

    /// Does what the kubelet of `node` would do for a container that now runs on `own`.
    async fn get_image(
        &self,
        cx: &Context,
        own: &Node,
        node: &Node,
        container: &Container,
        has_secrets: bool,
    ) -> PullResult {
        let image = image_of(container);
        let Some(host) = host_of(cx, node) else {
            return PullResult::Untested(
                "image pulls are not tested without SSH access to a Linux node".to_string(),
            );
        };
        if !has_policy(container, "Always") && node.metadata.name != own.metadata.name {
            let copy = pull::find_copy(&host, image).await;
            if copy != PullResult::NotFound || has_policy(container, "Never") {
                return copy;
            }
        }

        let registry = api::registry_of(image);
        let access = (registry.to_string(), has_secrets);
        if lock(&self.known).private.contains(&access) {
            return PullResult::Denied;
        }

        let size = pull::size_on(own, image);
        let once = lock(&self.known).pulls.entry(image.to_string()).or_default().clone();
        let result = once.get_or_init(|| pull::pull(cx, &host, node, image, size)).await.clone();

        // A registry or its mirror can answer "not found" for an image that the kubelet's credentials would reveal.
        if matches!(result, PullResult::NotFound | PullResult::Denied)
            && (has_secrets
                || pull_credentials::kubelet_has(cx, &host, registry).await.or_log() == Some(true))
        {
            lock(&self.known).private.insert(access);
            return PullResult::Denied;
        }
        result
    }

    async fn layout(&self) -> Result<Arc<ClusterLayout>> {
        let _lock = self.watch.reads.lock().await;
        if let Some(layout) = &lock(&self.known).layout
            && self.watch.now() < layout.read_at + LAYOUT_AGE
        {
            return Ok(layout.clone());
        }

        let nodes = api::nodes(&self.watch.kube).await?;
        let volumes = if_available(Volumes::read(&self.watch.kube).await)?.unwrap_or_default();
        Ok(lock(&self.known)
            .layout
            .insert(Arc::new(ClusterLayout { nodes, volumes, read_at: self.watch.now() }))
            .clone())
    }

    /// Returns a node in service that can take a pod.
    async fn node_in_service(
        &self,
        cx: &Context,
        mut candidates: Vec<&Node>,
        pod: &Pod,
        containers: &[&Container],
    ) -> Result<Option<Node>> {
        candidates.retain(|node| !self.watch.state().pods.is_reserved(api::name(&node.metadata)));
        // The scheduler can choose any of them, and a node with a copy proves nothing about the others.
        candidates.sort_by_cached_key(|node| {
            let has_copies = containers.iter().all(|one| pull::size_on(node, image_of(one)).is_some());
            (host_of(cx, node).is_none(), has_copies, api::is_cordoned(node))
        });

        candidates.truncate(MOST_CANDIDATES);
        for candidate in candidates {
            if let Some(node) = api::find_node(&self.watch.kube, api::name(&candidate.metadata)).await?
                && api::is_node_ready(&node)
                && may_take(&node, pod)
            {
                return Ok(Some(node));
            }
        }
        Ok(None)
    }

    /// Returns whether the next pod has the image of a running container. Its template or its injector may be newer.
    async fn is_still_used(&self, sample: &SamplePod, container: &Container) -> Result<bool> {
        let Some(mut new) = ReplacementPod::read(&self.watch.kube, sample).await? else { return Ok(false) };
        // Only a pod with an unused name is returned.
        if let Some(metadata) = new.pod["metadata"].as_object_mut() {
            metadata.remove("name");
        }
        let _alone = self.watch.dry_runs.lock().await;
        let admitted = api::call("create a pod (dry run)", dry_run(&self.watch.kube, sample, &new.pod, None))
            .await
            .or_log();

        let spec = &admitted.as_ref().unwrap_or(&new.pod)["spec"];
        let all =
            ["initContainers", "containers"].into_iter().filter_map(|list| spec[list].as_array()).flatten();
        // A webhook can put a mirror before the name in the template.
        Ok(all.filter_map(|one| one["image"].as_str()).any(|image| image_of(container).ends_with(image)))
    }
}

fn image_of(container: &Container) -> &str {
    container.image.as_deref().unwrap_or_default()
}

fn has_policy(container: &Container, policy: &str) -> bool {
    container.image_pull_policy.as_deref() == Some(policy)
}

/// Returns whether a node was cordoned or down before the run, and still is.
fn stays_out_of_service(cx: &Context, node: &Node) -> bool {
    let Some(before) = cx.inventory.nodes.get(api::name(&node.metadata)) else { return false };
    (before.unschedulable && api::is_cordoned(node)) || !(before.ready || api::is_node_ready(node))
}

/// Returns the shell of a node, unless the run does not log in to it.
fn host_of(cx: &Context, node: &Node) -> Option<Host> {
    let known = cx.inventory.nodes.get(api::name(&node.metadata))?;
    let host = Host::named(cx, known);
    (host.has_systemd() && !cx.inventory.excluded.contains(&known.name)).then_some(host)
}

/// Returns the other nodes that a pod may use. The list goes backwards from its own node, so that the drains spread their pulls.
fn candidates<'l>(layout: &'l ClusterLayout, own: &Node, pod: &Pod) -> Vec<&'l Node> {
    let fits = |node: &&Node| {
        let is_equal = |key: &&str| api::label(&node.metadata, key) == api::label(&own.metadata, key);
        ["kubernetes.io/os", "kubernetes.io/arch"].iter().all(is_equal) && layout.volumes.may_run(node, pod)
    };
    let sides = layout.nodes.split(|node| node.metadata.name == own.metadata.name);
    sides.flat_map(|side| side.iter().rev()).filter(fits).collect()
}

fn finding(sample: &SamplePod, image: &str, node: &str) -> Finding {
    let workload = &sample.workload;
    let pods = if sample.is_only_pod { "only pod" } else { "pods" };
    let text = format!(
        "the {pods} of {} would not restart: image {image} was not found when pulled on {node}",
        title(workload)
    );
    let hint = format!(
        "push the image again, or change it in the workload; check with `crictl pull {image}` on {node}"
    );
    MISSING_IMAGE.at(workload, text).with_hint(hint)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_node_that_can_run_the_pod_pulls_its_images() {
        let nodes = json!([
            { "metadata": { "name": "cp1" }, "spec": { "taints": [{ "key": "reserved", "effect": "NoSchedule" }] } },
            { "metadata": { "name": "w1" } },
            { "metadata": { "name": "w2" } },
            { "metadata": { "name": "w3", "labels": { "kubernetes.io/arch": "arm64" } } },
            { "metadata": { "name": "w4" } },
        ]);
        let nodes = serde_json::from_value(nodes).unwrap();
        let layout = ClusterLayout { nodes, volumes: Volumes::default(), read_at: Duration::ZERO };
        let pod: Pod = serde_json::from_value(json!({ "spec": { "containers": [] } })).unwrap();

        let found = candidates(&layout, &layout.nodes[2], &pod);
        assert_eq!(Vec::from_iter(found.iter().map(|node| api::name(&node.metadata))), ["w1", "w4"]);
    }
}
