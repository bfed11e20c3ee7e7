//! Virtual addresses, and the programs that hold them. keepalived and kube-vip release their address when they stop, and
//! another node takes it.

use std::fmt;
use std::net::IpAddr;

use runtime::action::Context;
use runtime::address::Address;
use runtime::failed_read::if_available;
use runtime::port::Command;
use runtime::step_warnings::warn_in_step;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::components::configuration::CLUSTER;
use crate::components::etcd::member::{MANIFESTS, STOPPED};
use crate::components::{component, settings};
use crate::document;
use crate::host::containers::{self, Container};
use crate::host::{Host, flags};
use crate::verb::Result;

/// The systemd unit of keepalived.
const UNIT: &str = "keepalived";

/// The names of the manifests of the static pods, without their ending.
/// <https://github.com/kubernetes/kubeadm/blob/main/docs/ha-considerations.md>
const PODS: [&str; 2] = [KUBE_VIP, "keepalived"];

pub(crate) const KUBE_VIP: &str = "kube-vip";

/// A program that can hold a virtual IP (VIP).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum VipHolder {
    /// keepalived as a systemd service.
    Unit,
    /// A static pod, with the name of its manifest file.
    Pod(String),
}

/// What a holder is set up for, as far as kup knows.
pub(super) struct HolderDuties {
    /// The addresses of the API.
    pub(super) api: Vec<String>,
    /// Whether it also holds the addresses of Services.
    pub(super) has_services: bool,
}

impl fmt::Display for VipHolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            VipHolder::Unit => UNIT,
            VipHolder::Pod(file) => pod_of(file).unwrap_or_default(),
        })
    }
}

/// Returns the pod of a manifest file, if it is one of a holder. Kubespray uses the ending `.yml`.
fn pod_of(file: &str) -> Option<&'static str> {
    let stem = file.strip_suffix(".yaml").or_else(|| file.strip_suffix(".yml"))?;
    PODS.into_iter().find(|pod| *pod == stem)
}

/// Returns the running container of kube-vip's static pod.
pub(crate) async fn kube_vip(host: &Host) -> Result<Option<Container>> {
    let mut files = host.files("-A", MANIFESTS).await?.into_iter();
    let Some(file) = files.find(|file| pod_of(file) == Some(KUBE_VIP)) else { return Ok(None) };
    VipHolder::Pod(file).container(host).await
}

impl VipHolder {
    /// Returns the programs that run on a host.
    pub(super) async fn running_on(host: &Host) -> Result<Vec<VipHolder>> {
        let files = host.files("-A", MANIFESTS).await?.into_iter();
        let mut running = Vec::new();
        for holder in files.filter(|file| pod_of(file).is_some()).map(VipHolder::Pod).chain([VipHolder::Unit])
        {
            if holder.runs(host).await? {
                running.push(holder);
            }
        }
        Ok(running)
    }

    pub(super) async fn runs(&self, host: &Host) -> Result<bool> {
        if *self == VipHolder::Unit {
            return Ok(host.run(Command::read(["systemctl", "is-active", UNIT])).await?.ok());
        }

        Ok(self.container(host).await?.is_some())
    }

    /// Returns the running container of a static pod. A DaemonSet of kube-vip has a container with the same name.
    async fn container(&self, host: &Host) -> Result<Option<Container>> {
        let usual = self.to_string();
        let manifest = self.manifest(host).await?;
        let pod = manifest["metadata"]["name"].as_str().unwrap_or(&usual);
        let container = settings::container(&usual, &manifest)["name"].as_str().unwrap_or(&usual);
        containers::of_pod(host, pod, container).await
    }

    /// Reads the manifest of a static pod, also if it is stopped. It is `null` if there is none.
    async fn manifest(&self, host: &Host) -> Result<Json> {
        let VipHolder::Pod(file) = self else { return Ok(Json::Null) };
        for folder in [MANIFESTS, STOPPED] {
            if let Some(text) = host.read(&format!("{folder}/{file}")).await? {
                return Ok(document::object(&text).unwrap_or_default());
            }
        }
        Ok(Json::Null)
    }

    /// Reads what kube-vip is set up for. kup does not read the configuration of keepalived.
    /// <https://kube-vip.io/docs/installation/flags/>
    pub(super) async fn duties(&self, host: &Host) -> Result<HolderDuties> {
        let manifest = self.manifest(host).await?;
        let container = settings::container(&self.to_string(), &manifest);
        let flags = flags::of_container(container);
        let setting = |variable: &str, flag: &str| {
            let mut variables = container["env"].as_array().into_iter().flatten();
            let found = variables.find(|one| one["name"] == variable).and_then(|one| one["value"].as_str());
            found.map(str::to_string).or_else(|| flags.get(flag).cloned())
        };

        let addresses = setting("address", "address").or_else(|| setting("vip_address", "vip"));
        Ok(HolderDuties {
            api: flags::listed(&addresses.unwrap_or_default()).filter_map(normalized).collect(),
            has_services: setting("svc_enable", "services").and_then(|value| flags::truth(&value))
                == Some(true),
        })
    }

    pub(super) async fn stop(&self, host: &Host) -> Result<()> {
        match self {
            VipHolder::Unit => host.change(&["systemctl", "stop", UNIT]).await,
            VipHolder::Pod(file) => {
                host.make_folder(STOPPED).await?;
                move_manifest(host, file, MANIFESTS, STOPPED).await
            }
        }
    }

    /// Returns the command that starts a stopped program.
    pub(super) fn start_command(&self) -> Vec<String> {
        match self {
            VipHolder::Unit => ["systemctl", "start", UNIT].map(String::from).to_vec(),
            VipHolder::Pod(file) => {
                let from = format!("{STOPPED}/{file}");
                let to = format!("{MANIFESTS}/{file}");
                ["mv", "-f", "-T", from.as_str(), to.as_str()].map(String::from).to_vec()
            }
        }
    }

    pub(super) async fn start(&self, host: &Host) -> Result<()> {
        match self {
            VipHolder::Unit => host.change(&["systemctl", "start", UNIT]).await,
            VipHolder::Pod(file) => move_manifest(host, file, STOPPED, MANIFESTS).await,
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
    Ok(parse(&list(host).await?))
}

async fn list(host: &Host) -> Result<String> {
    host.ask(Command::read(["ip", "-o", "address", "show", "scope", "global"]).as_root()).await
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

/// Writes an IP address as `ip` does. Returns `None` for a name.
pub(super) fn normalized(address: &str) -> Option<String> {
    address.parse::<IpAddr>().ok().map(|address| address.to_string())
}

/// Returns the port of a URL, if it names one.
pub(super) fn port_of(url: &str) -> Option<u16> {
    Address(url).server().rsplit_once(':')?.1.parse().ok()
}

/// The `controlPlaneEndpoint` of a cluster.
pub(super) struct ControlPlaneEndpoint {
    /// Its addresses, as a host resolves them.
    pub(super) addresses: Vec<String>,
    /// Its port, unless it is that of the API servers.
    port: Option<u16>,
}

impl ControlPlaneEndpoint {
    /// Returns `None` if the cluster names no endpoint, if kup may not read it, or if its name does not resolve.
    pub(super) async fn of(cx: &Context, host: &Host) -> Result<Option<ControlPlaneEndpoint>> {
        let Some(kube) = &cx.ports.kube else { return Ok(None) };
        let Some(cluster) = if_available(CLUSTER.find(kube).await)? else {
            let gap = "kup cannot read kubeadm-config, so it cannot check that the control plane endpoint fails over";
            warn_in_step(gap.into());
            return Ok(None);
        };
        let Some(cluster) = cluster else { return Ok(None) };
        let Some(endpoint) = cluster.value["controlPlaneEndpoint"].as_str() else { return Ok(None) };
        ControlPlaneEndpoint::resolve(host, &format!("https://{endpoint}")).await
    }

    /// Resolves the server of a URL on a host.
    pub(super) async fn resolve(host: &Host, url: &str) -> Result<Option<ControlPlaneEndpoint>> {
        let name = Address(url).host();
        let port = port_of(url);
        if let Some(address) = normalized(name) {
            return Ok(Some(ControlPlaneEndpoint { addresses: vec![address], port }));
        }
        if name.is_empty() || name.starts_with('-') {
            return Ok(None);
        }

        let said = host.ask(Command::read(["getent", "ahosts", name])).await;
        let Some(said) = if_available(said)? else { return Ok(None) };
        let addresses = said.lines().filter_map(|line| normalized(line.split_whitespace().next()?));
        Ok(Some(ControlPlaneEndpoint { addresses: addresses.collect(), port }))
    }

    /// Returns whether all clients come straight to the API server of a host, which has these flags.
    pub(super) async fn is_server_of(&self, host: &Host, flags: &flags::Flags) -> Result<bool> {
        // Another port belongs to a load balancer on the host.
        if self.addresses.is_empty() || self.port.is_some_and(|port| port != component::server_port(flags)) {
            return Ok(false);
        }
        let said = list(host).await?;
        Ok(self.addresses.iter().all(|address| said.contains(&format!(" {address}/"))))
    }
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
