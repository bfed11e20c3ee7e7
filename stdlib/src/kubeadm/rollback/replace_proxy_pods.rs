//! `replace kube-proxy pods`: finishes a rollout of kube-proxy that its controller does not continue. An apiserver must not
//! go back while a newer kube-proxy runs.

use std::collections::HashSet;
use std::time::Duration;

use async_trait::async_trait;
use dsl::value::{Value, Version};
use engine::problem::{Failure, Reason};
use k8s_openapi::api::core::v1::Pod;
use runtime::action::{Action, Check, Context, Progress};
use serde::{Deserialize, Serialize};

use crate::node::drain::evict_request::{self, EvictionResult, EvictionTarget};
use crate::verb::{Result, count, done, needs, next_poll, pending};
use crate::{api, args, handle};

const PROXY: &str = "kube-proxy";

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How long the replacement of one pod may take.
const POD_TIMEOUT: Duration = Duration::from_secs(5 * 60);

pub(crate) struct ReplaceProxyPods;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Handle {
    /// The node whose pod is being replaced.
    node: String,
    /// When this began, in seconds since the Unix epoch.
    since: u64,
}

#[async_trait]
impl Action for ReplaceProxyPods {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let to = args::version(cx, "to")?.release();
        let pods = ProxyPods::read(&api::client(&cx.ports)?).await?;
        Ok(match pods.newer(&to).count() {
            0 => done(format!("no kube-proxy pod is newer than {to}")),
            newer => needs(count(newer, "newer pod"), to.to_string()),
        })
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let to = args::version(cx, "to")?.release();
        let image = api::proxy_image(&api::client(&cx.ports)?).await?.unwrap_or_default();
        if api::tag(&image).and_then(|tag| tag.parse::<Version>().ok()).is_some_and(|tag| tag.release() > to)
        {
            let text = format!("the kube-proxy DaemonSet still uses the image {image}");
            return Err(Failure::last(text)
                .with_hint(format!("add `set kube-proxy version to={to}` before this step")));
        }
        self.poll(cx, &Value::None).await
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let to = args::version(cx, "to")?.release();
        let kube = api::client(&cx.ports)?;
        let pods = ProxyPods::read(&kube).await?;
        let now = cx.ports.clock.wall();

        let known: Handle = handle::read(handle)?;
        let last = known.node.as_str();
        let is_replaced =
            |pod: &Pod| api::node_name(pod) == Some(last) && !is_newer(pod, &to) && api::is_ready(pod);
        let node = if pods.nodes.contains(last) && !pods.all.iter().any(is_replaced) {
            if now.saturating_sub(Duration::from_secs(known.since)) > POD_TIMEOUT {
                let hint = format!(
                    "`kubectl -n kube-system get pods --field-selector spec.nodeName={last}` shows its state"
                );
                return Err(Failure::last(format!("{last} has no Ready kube-proxy {to} pod")).with_hint(hint));
            }
            last
        } else if let Some(next) = pods.newer(&to).next() {
            api::node_name(next).unwrap_or_default()
        } else {
            return Ok(Progress::Done(Value::None));
        };

        let mut reason = Reason::from(format!("waiting for kube-proxy {to} on {node}"));
        let stays =
            |pod: &&Pod| api::node_name(pod) == Some(node) && pod.metadata.deletion_timestamp.is_none();
        let targets: Vec<EvictionTarget> = pods.newer(&to).filter(stays).map(target).collect();
        for target in targets {
            match evict_request::evict(&kube, &target, None, None).await {
                EvictionResult::Accepted | EvictionResult::Gone => {}
                EvictionResult::Later(why, _) | EvictionResult::Held(_, why, _) => {
                    reason = reason.because(why)
                }
                EvictionResult::Refused(failure) => return Err(failure),
            }
        }

        let next = handle::write(&Handle { node: node.to_string(), since: now.as_secs() });
        Ok(pending(if node == last { handle } else { &next }, reason, next_poll(cx, POLL_INTERVAL)))
    }
}

/// The nodes that are Ready, and their pods of kube-proxy. The kubelet of another node could not replace its pod.
struct ProxyPods {
    nodes: HashSet<String>,
    all: Vec<Pod>,
}

impl ProxyPods {
    async fn read(kube: &kube::Client) -> Result<ProxyPods> {
        let (nodes, pods) = futures::try_join!(api::live_nodes(kube), api::other_system_pods(kube))?;
        let ready = nodes.iter().filter(|node| node.is_ready());
        let nodes: HashSet<String> = ready.map(|node| node.name.clone()).collect();
        let is_own = |pod: &&Pod| {
            api::controller(&pod.metadata)
                .is_some_and(|owner| owner.kind == "DaemonSet" && owner.name == PROXY)
                && api::node_name(pod).is_some_and(|node| nodes.contains(node))
        };
        let all = pods.iter().filter(is_own).cloned().collect();
        Ok(ProxyPods { nodes, all })
    }

    fn newer<'p>(&'p self, to: &'p Version) -> impl Iterator<Item = &'p Pod> {
        self.all.iter().filter(|pod| is_newer(pod, to))
    }
}

fn is_newer(pod: &Pod, to: &Version) -> bool {
    api::image_version(pod, PROXY).is_some_and(|version| version.release() > *to)
}

fn target(pod: &Pod) -> EvictionTarget {
    EvictionTarget {
        uid: pod.metadata.uid.clone().unwrap_or_default(),
        namespace: api::SYSTEM.to_string(),
        name: api::name(&pod.metadata).to_string(),
    }
}
