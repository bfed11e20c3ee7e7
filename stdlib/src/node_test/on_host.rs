//! Reads the facts of a node that only its host has, and what the host offers to the test.

use std::collections::BTreeMap;
use std::net::IpAddr;

use engine::node_test::NodeTestFacts;
use runtime::action::Context;
use runtime::port::Command;
use serde_json::Value as Json;

use super::cluster_cache;
use super::facts::{self, HOST, MOUNT, PORT, ROUTE, SERVICE, SERVICE_UPDATES, TEST_POD};
use super::observation::{NodeObservation, untested};
use crate::host::Host;
use crate::verb::Result;
use crate::{api, scripts};

/// The programs whose ports count, as the kernel names them. The user's workloads come and go with their pods.
const OF_EACH_NODE: [&str; 4] = ["kubelet", "kube-proxy", "containerd", "crio"];
const OF_CONTROL_PLANE: [&str; 4] = ["etcd", "kube-apiserver", "kube-controller", "kube-scheduler"];

/// The seconds that a change may wait for kube-proxy. It usually syncs within one.
const SYNC_LIMIT: f64 = 10.0;

/// The programs and images that the test can use on a host.
#[derive(Default)]
pub(super) struct HostTools {
    /// Why kup cannot run its scripts there.
    no_shell: Option<String>,
    /// The same, if the reason is a failed command.
    pub(super) error: Option<String>,
    /// The programs that it lacks.
    missing: Vec<String>,
    /// Its pause images.
    images: Vec<String>,
    /// The image of its sandboxes, if it has no pause image.
    sandbox: Option<String>,
}

impl HostTools {
    /// Asks a host.
    pub(super) async fn of(host: &Host) -> Result<HostTools> {
        let without_shell =
            |why: &str| Ok(HostTools { no_shell: Some(why.to_string()), ..HostTools::default() });
        if host.is_windows() {
            return without_shell("it runs Windows");
        }
        if !host.has_systemd() {
            return without_shell("this run does not use SSH");
        }
        let said = match host.ask(Command::read(scripts::TEST_TOOLS.argv(&[])).as_root()).await {
            Ok(said) => said,
            Err(failure) if failure.is_outage() => return Err(failure),
            Err(failure) => {
                let error = Some(failure.message);
                return Ok(HostTools { no_shell: error.clone(), error, ..HostTools::default() });
            }
        };

        let mut tools = HostTools::default();
        for (kind, name) in said.lines().filter_map(|line| line.split_once(' ')) {
            match kind {
                "lacks" => tools.missing.push(name.to_string()),
                "image" if is_pause(name) => tools.images.push(name.to_string()),
                "sandbox" => tools.sandbox = Some(name.to_string()),
                _ => {}
            }
        }
        Ok(tools)
    }

    /// Returns whether kup can read the host.
    pub(super) fn reads_host(&self) -> bool {
        self.no_shell.is_none() && self.lacks(&["awk"]).is_none()
    }

    /// Returns whether kup can use the network of a pod.
    pub(super) fn enters_pods(&self) -> bool {
        self.cannot_enter_pods().is_none()
    }

    /// Returns why kup cannot use the network of a pod.
    pub(super) fn cannot_enter_pods(&self) -> Option<String> {
        self.no_shell.clone().or(self.lacks(&["awk", "bash", "nsenter", "timeout"]))
    }

    /// Says which of these programs the host lacks.
    fn lacks(&self, programs: &[&str]) -> Option<String> {
        let missing = self.missing.iter().find(|name| programs.contains(&name.as_str()))?;
        Some(format!("the node has no `{missing}`"))
    }

    /// Returns what kup cannot test with these tools.
    pub(super) fn untested(&self) -> Vec<String> {
        if let Some(why) = self.no_shell.clone().or(self.lacks(&["awk"])) {
            return vec![untested("the host and pod networking", &why)];
        }
        let network = self.cannot_enter_pods().map(|why| untested("pod networking", &why));
        let ports = self.lacks(&["ss"]).map(|why| untested("listening ports", &why));
        let routes = self.lacks(&["ip"]).map(|why| untested("routes", &why));
        network.into_iter().chain(ports).chain(routes).collect()
    }

    /// Returns an image for the test pod that needs no registry. If the node has lost its pause image, the pod must show that.
    pub(super) fn image(&self, node: &Json, before: &NodeTestFacts) -> Option<String> {
        let reported = node["status"]["images"].as_array().into_iter().flatten();
        let reported = reported.flat_map(|image| image["names"].as_array().into_iter().flatten());
        let reported = reported.filter_map(Json::as_str).filter(|name| is_pause(name));

        let stored = self.images.iter().map(String::as_str).max_by_key(|name| release_of(name));
        let known = || self.sandbox.as_deref().or(facts::get(before, TEST_POD, "image"));
        stored.or_else(known).or_else(|| reported.max_by_key(|name| release_of(name))).map(str::to_string)
    }
}

/// Returns whether an image with a tag is the pause image. kup must never start another one, such as `shop/pause-orders`.
fn is_pause(image: &str) -> bool {
    let name = api::without_tag(image).rsplit('/').next().unwrap_or_default();
    matches!(name, "pause" | "mirrored-pause" | "pause-amd64" | "pause-arm64") && api::tag(image).is_some()
}

/// Returns the numbers in the tag of an image.
fn release_of(image: &str) -> Vec<u32> {
    api::tag(image).unwrap_or_default().split('.').filter_map(|number| number.parse().ok()).collect()
}

/// Returns all that the script for hosts prints.
pub(super) async fn ask(host: &Host) -> Result<NodeTestFacts> {
    Ok(facts::read(&host.ask(Command::read(scripts::TEST_HOST.argv(&[])).as_root()).await?))
}

/// Adds the facts of a host to a look. Returns the name servers that its pods can use.
pub(super) async fn read(
    cx: &Context,
    host: &Host,
    node: &Json,
    tools: &HostTools,
    observation: &mut NodeObservation,
) -> Result<Vec<IpAddr>> {
    if !tools.reads_host() {
        return Ok(Vec::new());
    }
    let Some(mut read) = observation.unless_unknown(HOST, ask(host).await)? else { return Ok(Vec::new()) };
    for (group, program) in [(MOUNT, "awk"), (PORT, "ss"), (SERVICE, "systemctl"), (ROUTE, "ip")] {
        if !read.contains_key(group) && tools.lacks(&[program]).is_none() {
            observation.cannot_read(group, &format!("`{program}` failed"));
        }
    }

    let has_servers = host.node.as_ref().is_some_and(|node| node.control_plane || node.etcd);
    let counts = |program: &str| {
        OF_EACH_NODE.contains(&program) || (has_servers && OF_CONTROL_PLANE.contains(&program))
    };
    if let Some(ports) = read.get_mut(PORT) {
        ports.retain(|_, program| counts(program));
    }

    // The route to the pods of another node leaves with that node. The network tests cover these routes.
    if let Some(routes) = read.get_mut(ROUTE)
        && routes.keys().any(|destination| destination != "default")
    {
        let networks = cluster_cache::pod_networks(cx).await?;
        routes.retain(|destination, _| !networks.contains(destination));
    }

    let has_proxy = read.get(PORT).is_some_and(|ports| ports.values().any(|program| program == "kube-proxy"));
    match read.remove("proxy") {
        Some(times) => observation.tested(SERVICE_UPDATES, is_synced(&times, &ip_families(node))),
        None if has_proxy => {
            observation.cannot_read(SERVICE_UPDATES, "cannot read kube-proxy metrics from port 10249")
        }
        None => {}
    }

    let servers = read.remove("name-server").unwrap_or_default();
    facts::add(&mut observation.facts, read);
    Ok(servers.keys().filter_map(|server| server.parse().ok()).filter(is_remote).collect())
}

/// Returns the IP families of a node's internal addresses.
fn ip_families(node: &Json) -> Vec<&'static str> {
    let mut families = Vec::new();
    for address in node["status"]["addresses"].as_array().into_iter().flatten() {
        if address["type"] == "InternalIP"
            && let Some(ip) = address["address"].as_str()
        {
            families.push(if ip.contains(':') { "IPv6" } else { "IPv4" });
        }
    }
    families
}

/// Judges the times in the metrics of kube-proxy. Since v1.33, it has them for each IP family.
/// kubernetes/kubernetes: pkg/proxy/metrics/metrics.go
fn is_synced(times: &BTreeMap<String, String>, used_families: &[&str]) -> Result<(), String> {
    let time = |name: &str| times.get(name).and_then(|time| time.parse::<f64>().ok()).unwrap_or(0.0);
    let families = ["all", "IPv4", "IPv6"]
        .map(|family| (time(&format!("synced-{family}")), time(&format!("queued-{family}"))));
    if families.iter().all(|(synced, _)| *synced == 0.0) {
        return Err("it has not synced its rules since it started".to_string());
    }

    // kube-proxy also runs for a family that the node lacks. That one proves nothing, and may never sync.
    for family in used_families {
        if time("synced-all") == 0.0 && time(&format!("synced-{family}")) == 0.0 {
            return Err(format!("it has not synced its {family} rules since it started"));
        }
    }

    for (synced, queued) in families {
        let age = time("now") - synced;
        if synced > 0.0 && queued > synced && age > SYNC_LIMIT {
            return Err(format!("changes are pending, and its last sync was {age:.0}s ago"));
        }
    }
    Ok(())
}

/// Returns whether an address is not that of the node itself, or of its link. The metadata service of a cloud is on the link.
fn is_remote(address: &IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => {
            !address.is_loopback() && !address.is_link_local() && !address.is_unspecified()
        }
        IpAddr::V6(address) => !address.is_loopback() && !address.is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn takes_the_newest_pause_image_and_no_workload() {
        let names = [
            "registry.k8s.io/pause:3.9",
            "registry.k8s.io/pause:3.10",
            "shop/pause-orders:9",
            "x/pause@sha256:1",
        ];
        let node = json!({"status": {"images": [{"names": names}]}});
        assert_eq!(
            HostTools::default().image(&node, &NodeTestFacts::new()).as_deref(),
            Some("registry.k8s.io/pause:3.10")
        );
    }

    #[test]
    fn a_node_that_has_lost_its_image_gets_a_pod_with_it() {
        let before = facts::read("test-pod image mirror.example/pause:3.10");
        assert_eq!(
            HostTools::default().image(&json!({}), &before).as_deref(),
            Some("mirror.example/pause:3.10")
        );
    }

    #[test]
    fn kube_proxy_must_have_synced_the_last_change() {
        let passes = |times: &str| {
            is_synced(&facts::read(&format!("proxy now 1000\n{times}"))["proxy"], &["IPv4"]).is_ok()
        };
        assert!(passes("proxy synced-IPv4 5.1e+02\nproxy queued-IPv4 5e+02\nproxy queued-IPv6 900"));
        assert!(passes("proxy synced-all 998\nproxy queued-all 999"));
        assert!(!passes("proxy synced-all 500\nproxy queued-all 900"));
        assert!(!passes("proxy synced-all 0"));
    }

    #[test]
    fn kube_proxy_must_have_synced_the_ip_family_of_the_node() {
        let times = facts::read(
            "proxy now 1000\nproxy queued-IPv4 900\nproxy queued-IPv6 900\nproxy synced-IPv6 901",
        );
        for (address, passes) in [("10.0.0.1", false), ("fd00::1", true)] {
            let node = json!({"status": {"addresses": [{"type": "InternalIP", "address": address}]}});
            assert_eq!(is_synced(&times["proxy"], &ip_families(&node)).is_ok(), passes, "{address}");
        }
    }

    #[test]
    fn names_what_a_missing_program_excludes() {
        let tools = HostTools { missing: vec!["nsenter".to_string()], ..HostTools::default() };
        assert!(tools.reads_host() && !tools.enters_pods());
        assert_eq!(tools.untested(), ["pod networking, because the node has no `nsenter`"]);
    }
}
