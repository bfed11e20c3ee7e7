//! `update etcd servers`: keeps a lasting list of the members of a stacked etcd in `--etcd-servers` true, or removes it. kubeadm
//! does not change this list when a member joins or leaves. `graceful_shutdown=true` of kup 0.4.0 has added such a list.

use std::collections::BTreeSet;
use std::net::IpAddr;

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::{Advice, Failure, Remedy};
use k8s_openapi::api::core::v1::Pod;
use runtime::action::{Action, Check, Context, Progress};
use serde_json::Value as Json;

use crate::checks::Findings;
use crate::components::component::SERVER;
use crate::components::configuration::{CLUSTER, set_flag};
use crate::components::etcd::cluster::{EtcdClient, ListedMember};
use crate::components::settings;
use crate::components::yaml::yaml;
use crate::finding::ETCD_SERVERS;
use crate::host::{Host, flags};
use crate::kubeadm::expected_pod;
use crate::kubeadm::manifest::{self, POLL_INTERVAL};
use crate::kubeadm::patches::KubeadmPatches;
use crate::kubeadm::upgrade::{self, ControlPlanePod};
use crate::node::service::member_list;
use crate::verb::{Result, done, needs, pending, read_text};
use crate::{api, args, document};

/// The name of the flag.
pub(crate) const FLAG: &str = "etcd-servers";

/// Returns the addresses of the members that serve clients, as the member of a host lists them.
async fn members(host: &Host) -> Result<Vec<String>> {
    Ok(urls(&EtcdClient::on(host).await?.members().await?))
}

fn urls(members: &[ListedMember]) -> Vec<String> {
    let voters = members.iter().filter(|member| !member.is_learner);
    let urls = voters.filter_map(|member| member.urls.iter().find(|url| !is_loopback(url)));
    urls.cloned().collect::<BTreeSet<String>>().into_iter().collect()
}

fn address(url: &str) -> Option<IpAddr> {
    let (host, _port) = url.split_once("://")?.1.rsplit_once(':')?;
    host.trim_matches(['[', ']']).parse().ok()
}

fn is_loopback(url: &str) -> bool {
    address(url).is_some_and(|address| address.is_loopback()) || url.contains("://localhost:")
}

/// Returns whether a value of the flag is a list of these members that is not true any more. A list with host names or with the
/// local address is the user's own choice.
fn is_stale(value: &str, members: &[String]) -> bool {
    let listed: BTreeSet<&str> = flags::listed(value).collect();
    let members: BTreeSet<&str> = members.iter().map(String::as_str).collect();
    let has_addresses = listed.iter().all(|url| address(url).is_some() && !is_loopback(url));
    has_addresses && !listed.is_disjoint(&members) && listed != members
}

fn is_list(value: &str) -> bool {
    flags::listed(value).count() > 1
}

/// Returns the list in a ClusterConfiguration. That of an external etcd belongs to the user.
fn configured(cluster: &Json) -> Option<String> {
    expected_pod::given(SERVER, cluster).remove(FLAG).filter(|_| !cluster["etcd"]["external"].is_object())
}

/// Adds the lists of a cluster to the findings of a check. A member that does not exist prevents an upgrade.
pub(crate) async fn judge(
    cx: &Context,
    members: &[ListedMember],
    is_upgrade: bool,
    findings: &mut Findings,
) -> Result<()> {
    let kube = api::client(&cx.ports)?;
    let Some(kept) = CLUSTER.find(&kube).await?.and_then(|kept| configured(&kept.value)) else {
        return Ok(());
    };
    if is_list(&kept) {
        let text = format!(
            "--{FLAG} in the ClusterConfiguration lists several etcd members, as set by `graceful_shutdown=true` \
             in kup 0.4.0. One hung member can stall all API servers for about 40 seconds"
        );
        let hint = Advice::new(
            "point each API server back to its local member: ",
            Remedy::run("std/etcd-servers", &[("members", "own")]),
            "",
        );
        findings.warn(ETCD_SERVERS.here(text).with_hint(hint));
    }

    let of_pod = |pod: &Pod| {
        let (_, value) = flags::pairs(api::command_words(pod).cloned()).find(|(name, _)| name == FLAG)?;
        Some((format!("the API server on {}", api::node_name(pod)?), value))
    };
    let pods = api::static_pods(&kube).await?;
    let servers = pods.iter().filter(|pod| api::component(pod) == Some(SERVER)).filter_map(of_pod);
    let members = urls(members);
    let mut lists = std::iter::once(("the ClusterConfiguration".to_string(), kept)).chain(servers);
    let Some((place, list)) = lists.find(|(_, list)| is_stale(list, &members)) else { return Ok(()) };
    let gone = flags::listed(&list).find(|url| !members.iter().any(|member| member == url));
    let text = match gone {
        Some(url) => format!("--{FLAG} of {place} lists {url}, which is not an etcd member"),
        None => format!("--{FLAG} of {place} does not list all etcd members: {}", members.join(", ")),
    };
    let finding = ETCD_SERVERS.here(text).with_hint(Advice::new(
        "update the list: ",
        Remedy::run("std/etcd-servers", &[]),
        "",
    ));
    findings.put(is_upgrade && gone.is_some(), finding);
    Ok(())
}

/// The lists that must change for a node.
struct StaleLists {
    /// The new value for the API server.
    members: String,
    /// Whether the list in the ClusterConfiguration must change.
    configuration: bool,
    /// The list in the manifest of the node, if it must change.
    manifest: Option<String>,
}

/// Returns whether the step removes the lists.
fn removes(cx: &Context) -> bool {
    args::is(cx, "members", "own")
}

impl StaleLists {
    /// Returns `None` if the cluster has no list of members.
    async fn of(cx: &Context, host: &Host) -> Result<Option<StaleLists>> {
        let kept = CLUSTER.read(&api::client(&cx.ports)?).await?;
        if removes(cx) {
            return StaleLists::to_remove(host, kept.value).await;
        }

        let Some(list) = configured(&kept.value) else { return Ok(None) };
        let members = members(host).await?;
        let pod = document::object(&manifest::read(host, SERVER).await?).unwrap_or_default();
        let manifest = settings::flags_of(SERVER, &pod).remove(FLAG).filter(|own| is_stale(own, &members));
        Ok(Some(StaleLists {
            configuration: is_stale(&list, &members),
            manifest,
            members: members.join(","),
        }))
    }

    /// Returns the lists of a node that has its own member. Its API server gets the value that kubeadm would write.
    async fn to_remove(host: &Host, mut cluster: Json) -> Result<Option<StaleLists>> {
        if cluster["etcd"]["external"].is_object() || !host.node.as_ref().is_some_and(|node| node.stacked()) {
            return Ok(None);
        }
        let configuration = configured(&cluster).is_some_and(|list| is_list(&list));
        if configuration {
            set_flag(&mut cluster, "apiServer", FLAG, None);
        }

        let text = member_list::original(host, &manifest::read(host, SERVER).await?).await?;
        let pod = document::object(&text).unwrap_or_default();
        let manifest = settings::flags_of(SERVER, &pod).remove(FLAG).filter(|own| is_list(own));
        if !configuration && manifest.is_none() {
            return Ok(None);
        }

        let mut written = expected_pod::after_upgrade(SERVER, &pod, &cluster, &KubeadmPatches::default())
            .map_err(Failure::last)?;
        let members = written.remove(&format!("--{FLAG}")).unwrap_or_default();
        Ok(Some(StaleLists { members, configuration, manifest }))
    }
}

pub(crate) struct UpdateEtcdServers;

#[async_trait]
impl Action for UpdateEtcdServers {
    async fn check(&self, cx: &Context) -> Result<Check> {
        Ok(match StaleLists::of(cx, &Host::of(cx)?).await? {
            None => done("the API servers use no etcd member list"),
            Some(StaleLists { configuration: false, manifest: None, .. }) => {
                done("the etcd member list is up to date")
            }
            Some(StaleLists { members, manifest, .. }) => needs(manifest.unwrap_or_default(), members),
        })
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let kube = api::client(&cx.ports)?;
        let Some(stale) = StaleLists::of(cx, &host).await? else { return Ok(Progress::Done(Value::None)) };
        if stale.configuration {
            let mut kept = CLUSTER.read(&kube).await?;
            let list = if removes(cx) { None } else { Some(stale.members.as_str()) };
            set_flag(&mut kept.value, "apiServer", FLAG, list);
            CLUSTER.write(&kube, &yaml(&kept.value), kept.annotation.as_deref()).await?;
        }

        let Some(old) = stale.manifest else { return Ok(Progress::Done(Value::None)) };
        let pods = upgrade::components(&kube, &host.name).await?;
        let hash = pods.into_iter().find(|pod| pod.name == SERVER).map(|pod| pod.hash).unwrap_or_default();
        // Only this flag changes, so that the manifest keeps its patches and all changes by hand.
        let text = manifest::read(&host, SERVER).await?;
        if !manifest::replace(&host, SERVER, &text.replace(&old, &stale.members)).await? {
            let text = format!("cannot find {old} in {} on {}", manifest::path(SERVER), host.name);
            return Err(Failure::last(text).with_hint(format!("set --{FLAG}={} in that file", stale.members)));
        }
        Ok(pending(&Value::Text(hash), format!("waiting for {SERVER} on {}", host.name), POLL_INTERVAL))
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let is_new = |pod: &ControlPlanePod| pod.hash != read_text(Some(handle));
        let new = format!("{SERVER} with the new list");
        Ok(match manifest::missing(cx, &Host::of(cx)?, SERVER, &new, is_new).await {
            Some(reason) => pending(handle, reason, POLL_INTERVAL),
            None => Progress::Done(Value::None),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_list_of_members_can_be_stale() {
        let members = ["https://192.0.2.1:2379", "https://[2001:db8::2]:2379"].map(String::from);
        for (list, stale) in [
            ("https://[2001:db8::2]:2379,https://192.0.2.1:2379", false),
            ("https://192.0.2.1:2379", true),
            ("https://192.0.2.1:2379,https://192.0.2.9:2379", true),
            ("https://127.0.0.1:2379", false),
            ("https://127.0.0.1:2379,https://192.0.2.1:2379", false),
            ("https://etcd.example:2379,https://192.0.2.1:2379", false),
            ("https://192.0.2.100:2379", false),
        ] {
            assert_eq!(is_stale(list, &members), stale, "{list}");
        }
    }
}
