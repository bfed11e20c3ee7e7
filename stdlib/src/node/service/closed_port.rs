//! Rejects the API connections of the only control plane node while kubeadm replaces its etcd. The kubelet deletes etcd's mirror
//! pod before it starts the new etcd. Without etcd, that request hangs for 34 seconds, but a rejected one fails at once.
//! kubernetes/kubernetes: pkg/kubelet/kubelet.go, `tryReconcileMirrorPods`.
//!
//! The rules match outgoing packets, so they also work if the kubelet uses a load balancer or a VIP, and affect no other host.
//! They only save time, so only a failure to remove them stops a step.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use dsl::value::{Value, Version};
use engine::problem::FailureClass;
use runtime::failed_read::OrLog;
use runtime::port::Command;
use runtime::session::Session;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::firewall::{self, FirewallRule};
use super::vip_holders::{ControlPlaneEndpoint, port_of};
use crate::args::KubeadmApplyArgs;
use crate::components::configuration::CLUSTER;
use crate::components::etcd::member::MANIFESTS;
use crate::components::settings;
use crate::host::{Host, failure, flags};
use crate::release::{RELEASES, numbers};
use crate::verb::Result;
use crate::{api, document, handle, scripts};

const KUBECONFIG: &str = "/etc/kubernetes/kubelet.conf";

/// A unit's `PATH`. That of a login user may lack iptables.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// For how many seconds the rules stay at most. The old etcd has 30 seconds to exit, and kubeadm rolls back after five minutes.
const LONGEST: &str = "45";

/// The firewall rules for one upgrade.
pub(crate) struct ClosedPort {
    /// A rule for each address of the kubelet's server.
    rules: BTreeSet<FirewallRule>,
    etcd_port: u16,
}

/// The field that the rules have in the handle of a step.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Handle {
    /// Whether kup has yet to verify their removal.
    has_firewall_rules: bool,
}

impl ClosedPort {
    /// Returns the rules, if they can shorten this upgrade. The plan and the run both ask here.
    pub(crate) async fn find(session: &Session, host: &Host, apply: &KubeadmApplyArgs) -> Option<ClosedPort> {
        let servers = session.inventory.nodes.values().filter(|node| node.control_plane).count();
        let node = host.node.as_deref()?;
        if !apply.closes_port || apply.emulate || servers > 1 || !node.stacked() {
            return None;
        }

        let manifest = read(host, &format!("{MANIFESTS}/etcd.yaml")).await?;
        let etcd = settings::container("etcd", &manifest);
        let cluster = CLUSTER.read(session.ports.kube.as_ref()?).await.or_log()?.value;
        if !replaces_etcd(api::tag(etcd["image"].as_str()?)?, &cluster, node.apiserver.as_ref()?, &apply.to) {
            return None;
        }

        let flags = flags::of_container(etcd);
        let etcd_port = flags::listed(flags.get("listen-client-urls")?).find_map(port_of)?;
        Some(ClosedPort { rules: rules(host).await?, etcd_port })
    }

    /// Starts the unit beside kubeadm's. Returns the next handle.
    pub(crate) async fn begin(&self, host: &Host, kubeadm_unit: &str, handle: &Value) -> Value {
        let mut script =
            scripts::CLOSED_PORT.argv(&[kubeadm_unit, MANIFESTS, &self.etcd_port.to_string(), LONGEST]);
        script.extend(firewall::additions(&self.rules));
        firewall::start_unit(host, &self.rules, &[], &script).await.or_log();
        handle::add(handle, &Handle { has_firewall_rules: true })
    }
}

/// Verifies that the rules in a handle are gone, once their unit or kubeadm has ended. Returns the next handle.
pub(crate) async fn verify_open(host: &Host, handle: &Value, has_kubeadm_ended: bool) -> Result<Value> {
    if !handle::read::<Handle>(handle)?.has_firewall_rules {
        return Ok(handle.clone());
    }
    if !has_kubeadm_ended && firewall::is_active(host).await.or_log() != Some(false) {
        return Ok(handle.clone());
    }

    match firewall::remove(host).await {
        Ok(()) => Ok(handle::add(handle, &Handle { has_firewall_rules: false })),
        // A lost connection must not cost kubeadm an attempt. The next poll tries again.
        Err(failure) if failure.class != FailureClass::Final && !has_kubeadm_ended => Ok(handle.clone()),
        Err(failure) => Err(failure),
    }
}

/// Returns whether kubeadm may replace an etcd with this image tag. It never downgrades etcd.
fn replaces_etcd(tag: &str, cluster: &Json, from: &Version, to: &Version) -> bool {
    let bundled =
        RELEASES.of(to.minor()).filter(|release| release.knows(to)).map(|release| release.etcd_of(to));
    let Some(next) = cluster["etcd"]["local"]["imageTag"].as_str().or(bundled) else { return from != to };
    match numbers(next).cmp(&numbers(tag)) {
        Ordering::Less => false,
        // A minor release can also change etcd's flags and probes.
        Ordering::Equal => next != tag || from.minor() != to.minor(),
        Ordering::Greater => true,
    }
}

/// Returns `None` if the kubelet's server is unknown, or iptables is missing.
async fn rules(host: &Host) -> Option<BTreeSet<FirewallRule>> {
    let kubeconfig = read(host, KUBECONFIG).await?;
    let url = kubeconfig["clusters"][0]["cluster"]["server"].as_str()?;
    let port = port_of(url).unwrap_or(443);

    let mut rules = BTreeSet::new();
    for address in BTreeSet::from_iter(ControlPlaneEndpoint::resolve(host, url).await.or_log()??.addresses) {
        let binary = firewall::binary(address.parse().ok());
        let version = host.run(Command::read([binary, "--version"]).with_env("PATH", PATH)).await.or_log()?;
        if !failure::is_missing(&version) {
            rules.insert(FirewallRule {
                binary,
                parent: "OUTPUT",
                packets: format!("-d {address} -p tcp --dport {port}"),
            });
        }
    }
    (!rules.is_empty()).then_some(rules)
}

async fn read(host: &Host, path: &str) -> Option<Json> {
    Some(document::object(&host.read(path).await.or_log()??).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::Fixture;

    #[tokio::test]
    async fn rejects_each_address_of_the_kubelets_server() {
        for (server, has_iptables, wanted) in [
            ("192.0.2.1:6443", true, &["iptables OUTPUT -d 192.0.2.1 -p tcp --dport 6443"][..]),
            ("[fd00::1]:8443/", true, &["ip6tables OUTPUT -d fd00::1 -p tcp --dport 8443"]),
            (
                "lb",
                true,
                &[
                    "ip6tables OUTPUT -d fd00::9 -p tcp --dport 443",
                    "iptables OUTPUT -d 192.0.2.9 -p tcp --dport 443",
                ],
            ),
            ("192.0.2.1:6443", false, &[]),
        ] {
            let (code, error) =
                if has_iptables { (0, "") } else { (127, "env: 'iptables': No such file or directory") };
            let fixture = Fixture::default()
                .file(KUBECONFIG, &format!("clusters:\n- cluster:\n    server: https://{server}\n"))
                .says("getent ahosts lb", "192.0.2.9 STREAM lb\n192.0.2.9 DGRAM\nfd00::9 STREAM\n")
                .says("ip6tables --version", "")
                .ends("iptables --version", code, "", error);
            let found = rules(&Host::of(&fixture.step(&[])).unwrap()).await.unwrap_or_default();
            let found = found
                .iter()
                .map(|FirewallRule { binary, parent, packets }| format!("{binary} {parent} {packets}"));
            assert_eq!(Vec::from_iter(found), wanted);
        }
    }
}
