//! `wait renewal`: waits for a control plane node after `certs renew`, without the API. Such a run knows only the nodes that
//! the user has listed, so this also asks etcd for the others.

use async_trait::async_trait;
use dsl::value::Value;
use engine::inventory::Node;
use engine::problem::{Failure, Note};
use runtime::action::{Action, Check, Context, Progress};
use runtime::failed_read::OrLog;
use runtime::port::Command;
use serde::Deserialize;

use crate::document;
use crate::health::probe;
use crate::host::flags::{self, Flags};
use crate::host::{Host, containers, failure};
use crate::hosts::ssh_list;
use crate::kubeadm::manifest::{self, POLL_INTERVAL};
use crate::verb::{Result, needs, pending, read_number};

/// After this many polls, a restarted etcd member has had time to rejoin its quorum.
const POLLS_FOR_QUORUM: i64 = 20;

pub(crate) struct WaitRenewal;

/// A member, as etcd's peer port lists it.
#[derive(Deserialize)]
struct Peer {
    /// Empty if the member has never started.
    #[serde(default)]
    name: String,
    #[serde(rename = "peerURLs")]
    urls: Vec<String>,
}

#[async_trait]
impl Action for WaitRenewal {
    async fn check(&self, _: &Context) -> Result<Check> {
        Ok(needs("", ""))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        self.poll(cx, &Value::Number(0)).await
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let Some(node) = host.node.as_deref() else {
            return Err(Failure::last("`wait renewal` needs a control plane node"));
        };

        let Some(problem) = problem(&host, node).await? else {
            let mut warnings = Vec::new();
            let last = cx
                .inventory
                .nodes
                .values()
                .rfind(|one| one.control_plane && cx.inventory.is_chosen(&one.name));
            if last.is_some_and(|last| last.name == node.name) {
                warnings = remaining_work(cx, &host, node).await;
            }
            return Ok(Progress::Noted(Note::from("the API server is ready").with_warnings(warnings)));
        };

        let polls = read_number(Some(handle)) + 1;
        if polls % POLLS_FOR_QUORUM == 0
            && let Some((names, command)) = unlisted(cx, &host, node).await.or_log().flatten()
            && probe::member(host.clone()).await.is_err()
        {
            return Err(Failure::last(format!("etcd has no quorum, and this run does not include {names}"))
                .with_hint(format!(
                    "run `kup abort {} --why 'more nodes'`, then renew all nodes that are up: `{command}`",
                    cx.run_id
                )));
        }
        Ok(pending(&Value::Number(polls), problem, POLL_INTERVAL))
    }
}

/// Returns why the control plane of a node does not work yet.
async fn problem(host: &Host, node: &Node) -> Result<Option<String>> {
    let name = &host.name;
    for component in ["kube-apiserver", "kube-controller-manager", "kube-scheduler"] {
        if containers::container(host, component).await?.is_none() {
            return Ok(Some(format!(
                "{component} is not running on {name}; CrashLoopBackOff lasts up to 5 minutes, see `journalctl -u kubelet`"
            )));
        }
    }
    let is_ready = probe::api_server(host, node).await.is_ok();
    Ok((!is_ready).then(|| format!("kube-apiserver on {name} is not ready; it needs an etcd quorum")))
}

/// Returns the warnings about everything that the run has not renewed.
async fn remaining_work(cx: &Context, host: &Host, node: &Node) -> Vec<String> {
    let mut warnings = vec![format!(
        "kup does not renew your kubeconfig. If it has expired, run \
         `(umask 077; ssh {} sudo cat /etc/kubernetes/admin.conf > renewed.conf)`, and use `--kubeconfig renewed.conf`",
        node.ssh
    )];
    // kubernetes/kubernetes: cmd/kubeadm/app/phases/certs/renewal/manager.go
    warnings.push(
        "without the API, kubeadm issues RSA-2048 certificates for one year; if your ClusterConfiguration sets \
         `encryptionAlgorithm` or `certificateValidityPeriod`, they apply again from the next renewal or upgrade"
            .to_string(),
    );
    match unlisted(cx, host, node).await {
        Ok(None) => {}
        Ok(Some((names, command))) => {
            warnings.push(format!(
                "kup did not check the certificates on {names}; if they are running, include them with `{command}`"
            ));
        }
        Err(failure) => {
            warnings.push(format!(
                "kup cannot tell whether there are more control plane nodes: {}",
                failure.message
            ));
        }
    }
    warnings
}

/// Returns the names of the etcd members that the run does not include, and the command that includes them.
async fn unlisted(cx: &Context, host: &Host, node: &Node) -> Result<Option<(String, String)>> {
    let mut peers = peers(host).await?;
    let mut destinations = Vec::new();
    for listed in cx.inventory.nodes.values().filter(|listed| listed.control_plane) {
        let flags = etcd_flags(&Host::named(cx, listed)).await?;
        peers.retain(|peer| !peer.name.is_empty() && flags.get("name") != Some(&peer.name));
        destinations.push(listed.ssh.clone());
    }
    if peers.is_empty() {
        return Ok(None);
    }

    for peer in &peers {
        let url = peer.urls.first().map_or("", String::as_str);
        destinations.extend(ssh_list::sibling(&node.ssh, &peer.name, url));
    }
    let names: Vec<String> = peers.iter().map(|peer| failure::printable(&peer.name)).collect();
    Ok(Some((
        names.join(", "),
        format!("kup run std/certs-renew --no-cluster --ssh {}", destinations.join(",")),
    )))
}

/// Lists the members of a stacked etcd. Unlike `etcdctl member list`, the peer port responds without a quorum
/// (etcd: server/etcdserver/api/etcdhttp/peer.go).
async fn peers(host: &Host) -> Result<Vec<Peer>> {
    let flags = etcd_flags(host).await?;
    let flag = |name: &str| flags.get(name).map_or("", String::as_str);
    let Some(own) = flag("initial-advertise-peer-urls").split(',').find(|url| !url.is_empty()) else {
        return Err(Failure::last("etcd is not a static pod"));
    };

    let url = format!("{own}/members");
    // The peer port negotiates HTTP/2, but does not serve it.
    let mut curl =
        vec!["curl", "-sSf", "--http1.1", "--max-time", "5", "--cacert", flag("peer-trusted-ca-file")];
    curl.extend(["--cert", flag("peer-cert-file"), "--key", flag("peer-key-file"), url.as_str()]);
    let said = host.ask(Command::read(curl).as_root().with_env("no_proxy", "*")).await?;
    serde_json::from_str(&said).map_err(|error| failure::unreadable("curl", error, &said))
}

async fn etcd_flags(host: &Host) -> Result<Flags> {
    let text = host.read(&manifest::path("etcd")).await?.unwrap_or_default();
    let pod = document::object(&text).unwrap_or_default();
    Ok(flags::of_container(&pod["spec"]["containers"][0]))
}
