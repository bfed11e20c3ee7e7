//! Virtual addresses. keepalived and kube-vip release their address when they stop, and another node takes it. kup does not
//! read their configuration: each address that the node loses must appear on another control plane node.

use std::fmt;

use serde::Serialize;

use super::other_servers;
use crate::components::etcd::member::{MANIFESTS, STOPPED};
use crate::host::containers;
use crate::verb::*;

/// The systemd unit of keepalived.
const UNIT: &str = "keepalived";

/// The names of the static pods, and of their containers.
/// <https://github.com/kubernetes/kubeadm/blob/main/docs/ha-considerations.md>
const PODS: [&str; 2] = ["kube-vip", "keepalived"];

/// A program that can hold a virtual address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Holder {
    /// keepalived as a systemd service.
    Unit,
    /// A static pod, with the name of its manifest file.
    Pod(String),
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Holder::Unit => UNIT,
            Holder::Pod(file) => pod_of(file).unwrap_or_default(),
        })
    }
}

/// Returns the pod of a manifest file, if it is one of a holder. Kubespray uses the ending `.yml`.
fn pod_of(file: &str) -> Option<&'static str> {
    let stem = file.strip_suffix(".yaml").or_else(|| file.strip_suffix(".yml"))?;
    PODS.into_iter().find(|pod| *pod == stem)
}

impl Holder {
    /// Returns the programs that run on a host.
    pub(super) async fn running_on(host: &Host) -> Result<Vec<Holder>> {
        let files = host.files("-A", MANIFESTS).await?.into_iter();
        let mut running = Vec::new();
        for holder in files.filter(|file| pod_of(file).is_some()).map(Holder::Pod).chain([Holder::Unit]) {
            if holder.runs(host).await? {
                running.push(holder);
            }
        }
        Ok(running)
    }

    pub(super) async fn runs(&self, host: &Host) -> Result<bool> {
        match self {
            Holder::Unit => Ok(host.run(Command::read(["systemctl", "is-active", UNIT])).await?.ok()),
            Holder::Pod(_) => Ok(containers::container(host, &self.to_string()).await?.is_some()),
        }
    }

    /// Returns whether another control plane node certainly runs the same program.
    pub(super) async fn runs_elsewhere(&self, cx: &Context, host: &Host) -> bool {
        for other in other_servers(cx, host) {
            if self.runs(&Host::named(cx, other)).await == Ok(true) {
                return true;
            }
        }
        false
    }

    pub(super) async fn stop(&self, host: &Host) -> Result<()> {
        match self {
            Holder::Unit => host.change(&["systemctl", "stop", UNIT]).await,
            Holder::Pod(file) => {
                host.make_folder(STOPPED).await?;
                move_manifest(host, file, MANIFESTS, STOPPED).await
            }
        }
    }

    pub(super) async fn start(&self, host: &Host) -> Result<()> {
        match self {
            Holder::Unit => host.change(&["systemctl", "start", UNIT]).await,
            Holder::Pod(file) => move_manifest(host, file, STOPPED, MANIFESTS).await,
        }
    }
}

/// Moves a manifest, unless an earlier attempt has moved it.
async fn move_manifest(host: &Host, file: &str, from: &str, to: &str) -> Result<()> {
    if !host.files("-A", from).await?.iter().any(|found| found == file) {
        return Ok(());
    }
    host.change(&["mv", "-f", "-T", &format!("{from}/{file}"), &format!("{to}/{file}")]).await
}

/// Returns the addresses of a host that can move to another one.
pub(super) async fn of(host: &Host) -> Result<Vec<String>> {
    Ok(parse(&host.ask(Command::read(["ip", "-o", "address", "show", "scope", "global"]).as_root()).await?))
}

/// Reads the output of `ip -o address`. The addresses of Services and those from DHCP can disappear by themselves.
fn parse(said: &str) -> Vec<String> {
    let address = |line: &str| match line.split_whitespace().collect::<Vec<_>>().as_slice() {
        [_, device, _, address, rest @ ..] if *device != "kube-ipvs0" && !rest.contains(&"dynamic") => {
            address.split('/').next().map(str::to_string)
        }
        _ => None,
    };
    said.lines().filter_map(address).collect()
}

/// Returns what is missing until the stopped holders have ended, and other nodes have the addresses that this one had `before`.
pub(super) async fn handover(
    cx: &Context,
    host: &Host,
    holders: &[Holder],
    before: &[String],
) -> Result<Problem> {
    if holders.is_empty() {
        return Ok(None);
    }
    for holder in holders {
        if holder.runs(host).await? {
            return Ok(Some(format!("waiting for {holder} of {} to end", host.name).into()));
        }
    }
    let mut found = of(host).await?;
    for other in other_servers(cx, host) {
        // A node that does not answer is no evidence, so the wait continues.
        found.extend(of(&Host::named(cx, other)).await.unwrap_or_default());
    }
    let lost = before.iter().find(|address| !found.contains(address));
    Ok(lost.map(|address| format!("waiting for another node to take the address {address}").into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_that_can_move_count() {
        let said = "\
2: eth0    inet 192.0.2.11/24 brd 192.0.2.255 scope global dynamic eth0\\       valid_lft 812sec preferred_lft 812sec
2: eth0    inet 192.0.2.100/32 scope global eth0\\       valid_lft forever preferred_lft forever
2: eth0    inet6 2001:db8::100/128 scope global nodad deprecated \\       valid_lft forever preferred_lft 0sec
5: kube-ipvs0    inet 10.96.0.1/32 scope global kube-ipvs0\\       valid_lft forever preferred_lft forever
";
        assert_eq!(parse(said), ["192.0.2.100", "2001:db8::100"]);
    }

    #[test]
    fn only_the_manifests_of_holders_are_moved() {
        let files = ["kube-vip.yaml", "kube-vip.yml", "keepalived.yaml", "haproxy.yaml", "../kube-vip.yaml"];
        assert_eq!(files.map(pod_of), [Some("kube-vip"), Some("kube-vip"), Some("keepalived"), None, None]);
    }
}
