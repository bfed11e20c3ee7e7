//! `check versions`: checks that every kubelet, every control plane component and kube-proxy run the version.

use dsl::value::Version;
use engine::problem::{Failure, Note, RootCause};
use k8s_openapi::api::core::v1::Pod;
use runtime::action::Context;

use crate::api::{self, LiveNode};
use crate::args::{self, KubeadmUpgradeArgs, VerbArgs};
use crate::kubeadm::installer;
use crate::verb::{Result, count};
use crate::workloads::WorkloadWatch;

/// The components whose image tag is the version of Kubernetes.
const COMPONENTS: [&str; 3] = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"];

/// Implements `check versions`.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let target = args::version(cx, "are")?;
    let kube = api::client(&cx.ports)?;
    let (nodes, pods, proxy) =
        futures::try_join!(api::live_nodes(&kube), api::static_pods(&kube), api::proxy_image(&kube))?;

    let mut excluded = cx.inventory.excluded.clone();
    if args::is(cx, "windows", "exclude") {
        let windows = cx.inventory.nodes.values().filter(|node| node.windows);
        excluded.extend(windows.map(|node| node.name.clone()));
    }
    let is_included = |node: &&LiveNode| !excluded.contains(&node.name) && cx.inventory.is_chosen(&node.name);
    let mut nodes: Vec<&LiveNode> = nodes.iter().filter(is_included).collect();
    // An autoscaler can add a node before its template has the new version. The nodes that the run adds itself must have it.
    let adds_nodes = WorkloadWatch::of(cx).is_none_or(WorkloadWatch::replaces_nodes);
    let joined = Vec::from_iter(
        nodes.extract_if(.., |node| !adds_nodes && !cx.inventory.nodes.contains_key(&node.name)),
    );

    let kubelet = |node: &&LiveNode| other_kubelet(cx, node, &target);
    let mut others: Vec<String> = nodes.iter().filter_map(kubelet).collect();
    others.extend(pods.iter().filter_map(|pod| component(pod, &target)));
    let mut old_proxy = proxy
        .and_then(|image| other_on_provider(cx, "kube-proxy", api::tag(&image).unwrap_or_default(), &target));
    others.extend(old_proxy.take_if(|_| !skips_proxy(cx)));
    if cx.inventory.hides_control_plane() {
        let shown = api::call("read the API server version", kube.apiserver_version()).await?;
        others.extend(other_on_provider(cx, "the API server", &shown.git_version, &target));
    }

    if !others.is_empty() {
        return Err(Failure::last(format!("not at {target}: {}", others.join(", ")))
            .blaming(root_cause(cx, &nodes, &target).lasting())
            .with_hint("upgrade them, or add the missing steps to your playbook"));
    }

    let nodes = count(nodes.len(), "node");
    let mut text = format!("{nodes} and the control plane run {target}");
    if !excluded.is_empty() {
        text += &format!("; excluded: {}", excluded.join(", "));
    }
    let skipped = old_proxy
        .map(|proxy| format!("{proxy} was not upgraded because of `skip_phases`; upgrade it yourself"));
    let left = joined
        .iter()
        .filter_map(kubelet)
        .map(|old| format!("{old} joined during the run, and is left to upgrade"));
    Ok(Note::from(text)
        .with_warnings(left)
        .with_warnings(skipped)
        .with_warnings(installer::reminder(&cx.inventory, &target)))
}

/// Blames the first node with another kubelet version. If no worker has the target version, no single node is at fault.
fn root_cause(cx: &Context, nodes: &[&LiveNode], target: &Version) -> RootCause {
    let is_worker = |name: &String| cx.inventory.nodes.get(name).is_some_and(|known| !known.control_plane);
    let has_target = |node: &LiveNode| other_kubelet(cx, node, target).is_none();
    let has_good_worker = nodes.iter().any(|node| is_worker(&node.name) && has_target(node));

    match nodes.iter().find(|node| !has_target(node)) {
        Some(node) if has_good_worker => RootCause::node(&node.name),
        Some(_) | None => RootCause::cluster(),
    }
}

/// Returns whether the run skips kubeadm's kube-proxy phase.
fn skips_proxy(cx: &Context) -> bool {
    let steps = WorkloadWatch::of(cx).into_iter().flat_map(|watch| &watch.plan.steps);
    let mut phases = steps.filter_map(|step| KubeadmUpgradeArgs::of_step(step)?.skip_phases).flatten();
    phases.any(|phase| phase == "addon" || phase == "addon/kube-proxy")
}

fn component(pod: &Pod, target: &Version) -> Option<String> {
    let component = api::component(pod).filter(|name| COMPONENTS.contains(name))?;
    let image = pod.spec.as_ref()?.containers.iter().find(|c| c.name == component)?.image.as_deref()?;
    let name = pod.metadata.name.as_deref().unwrap_or(component);
    other(name, api::tag(image).unwrap_or_default(), target)
}

fn other_kubelet(cx: &Context, node: &LiveNode, target: &Version) -> Option<String> {
    other_on_provider(cx, &format!("kubelet on {}", node.name), &node.kubelet_version, target)
}

/// Like [`other`], but accepts any patch on EKS, which chooses the patch of each part itself.
fn other_on_provider(cx: &Context, what: &str, version: &str, target: &Version) -> Option<String> {
    let is_eks = cx.inventory.version.as_ref().is_some_and(|version| version.vendor.starts_with("-eks"));
    let has_minor = version.parse::<Version>().is_ok_and(|version| version.minor() == target.minor());
    if is_eks && has_minor { None } else { other(what, version, target) }
}

/// Returns a text if a component does not have the target version. Vendor suffixes are ignored.
fn other(what: &str, version: &str, target: &Version) -> Option<String> {
    match version.parse::<Version>() {
        Ok(version) if version.release() == target.release() => None,
        _ if version.is_empty() => Some(format!("{what} (unknown)")),
        _ => Some(format!("{what} ({version})")),
    }
}

#[cfg(test)]
mod tests {
    use dsl::value::Value;
    use serde_json::json;

    use super::*;
    use crate::testing::{Cluster, context, named};

    #[tokio::test]
    async fn names_all_components_with_another_version() {
        let cluster = Cluster::new();
        cluster.node("cp1", "v1.34.4", true);
        cluster.node("w1", "v1.33.4", false);
        cluster.control_plane("cp1", "v1.34.4");
        let proxy = |tag: &str| {
            let image = format!("registry.k8s.io/kube-proxy:{tag}");
            let template = json!({ "spec": { "containers": [{ "name": "kube-proxy", "image": image }] } });
            let spec = json!({ "selector": {}, "template": template });
            let set = json!({ "metadata": named("kube-system", "kube-proxy"), "spec": spec });
            cluster.put("/apis/apps/v1/namespaces/kube-system/daemonsets/kube-proxy", set);
        };
        proxy("v1.33.4");
        let cx = context(&cluster, "", &[("are", Value::Version("v1.34.4".parse().unwrap()))]).await;
        let failure = check(&cx).await.unwrap_err();
        assert_eq!(failure.message, "not at v1.34.4: kubelet on w1 (v1.33.4), kube-proxy (v1.33.4)");
        proxy("v1.34.4");
        cluster.node("w1", "v1.34.4", false);
        assert_eq!(check(&cx).await.unwrap(), "2 nodes and the control plane run v1.34.4");
    }

    #[tokio::test]
    async fn windows_workers_can_be_excluded() {
        let cluster = Cluster::new();
        cluster.node("cp1", "v1.34.4", true);
        cluster.node("win1", "v1.33.4", false);
        cluster.control_plane("cp1", "v1.34.4");
        let are = ("are", Value::Version("v1.34.4".parse().unwrap()));
        for (word, is_excluded) in [("include", false), ("exclude", true)] {
            let windows = ("windows", Value::Word(word.to_string()));
            let mut cx = context(&cluster, "", &[are.clone(), windows]).await;
            let mut inventory = (*cx.inventory).clone();
            inventory.nodes["win1"].windows = true;
            cx.inventory = std::sync::Arc::new(inventory);
            match check(&cx).await {
                Ok(said) => {
                    assert!(is_excluded);
                    assert_eq!(said, "1 node and the control plane run v1.34.4; excluded: win1");
                }
                Err(failure) => assert!(!is_excluded, "{failure:?}"),
            }
        }
    }
}
