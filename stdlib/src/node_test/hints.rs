//! Says where to look after each kind of regression.

use engine::inventory::Node;

use super::compare::NodeRegression;
use super::facts::{
    ADDRESS, API, CLOCK, CONFINEMENT, CSI, CSI_SOCKET, DEVICE, DNS, FROM_OTHER_NODE, HANDLER, HOST,
    HOST_PORT, KUBELET, LARGE_PACKETS, LIMIT, LOGS, MOUNT, MTU, NAME_SERVER, NODE_PORT, POD, PORT,
    REACHED_PORT, REGISTRY, RESOURCE, ROUTE, RUNTIME, SECOND_ADDRESS, SERVICE, SERVICE_UPDATES, TEST,
    TO_OTHER_NODE,
};

/// More hints would push the next commands off the screen.
const MOST_HINTS: usize = 3;

/// Returns the hint for the regressions of a node.
pub(super) fn of_node(node: &Node, regressions: &[NodeRegression]) -> String {
    let is_cut_off = regressions.iter().any(|regression| {
        regression.fact.0 == TEST && matches!(&*regression.fact.1, TO_OTHER_NODE | FROM_OTHER_NODE)
    });

    let mut places = Vec::new();
    for NodeRegression { fact: (group, name), .. } in regressions {
        // Without a pod network, no Service works either.
        let is_symptom = is_cut_off
            && *group == TEST
            && matches!(&**name, API | DNS | NAME_SERVER | LARGE_PACKETS | SERVICE_UPDATES);
        let place = place(node, group, name);
        if !is_symptom && !places.contains(&place) && places.len() < MOST_HINTS {
            places.push(place);
        }
    }
    format!("on {}, check {}", node.name, places.join("; check "))
}

/// Returns the hint for tests that fail on other nodes too.
pub(super) fn of_cluster(regressions: &[NodeRegression]) -> &'static str {
    if regressions.iter().all(|regression| regression.fact.1 == DNS) {
        "check cluster DNS: `kubectl -n kube-system get pods -l k8s-app=kube-dns -o wide`"
    } else {
        "check the CNI, kube-proxy and API server pods: `kubectl get pods -A -o wide`"
    }
}

/// Returns what to check for one fact.
fn place(node: &Node, group: &str, name: &str) -> String {
    let runtime = runtime_unit(node);
    match (group, name) {
        (TEST, POD) => format!("`journalctl -u {runtime} -u kubelet` and the CNI pod's log"),
        (TEST, API | SERVICE_UPDATES) => "the log of kube-proxy, or of the CNI pod that replaces it".into(),
        (TEST, DNS) => "the kubelet's `clusterDNS`, the kube-proxy log and firewall rules for port 53".into(),
        (TEST, TO_OTHER_NODE | FROM_OTHER_NODE | SECOND_ADDRESS) => {
            "the CNI pod's log, `ip route`, IP forwarding and the firewall (`nft list ruleset`)".into()
        }
        (TEST, LARGE_PACKETS) | (MTU, _) => "the MTU in `ip link` and in the CNI configuration".into(),
        (TEST, NAME_SERVER) => "the masquerading of pod traffic (`iptables -t nat -S POSTROUTING`)".into(),
        (TEST, LOGS) => {
            "the kubelet's serving certificate, its client CA and firewall rules for port 10250".into()
        }
        (TEST, CLOCK) => "`timedatectl`".into(),
        (ADDRESS, _) => format!("the {name} settings in /etc/cni/net.d and the CNI pod's log"),
        (LIMIT, "open-files") => format!("`systemctl show {runtime} -p LimitNOFILE`"),
        (LIMIT, _) => format!("`systemctl show {runtime} | grep ^Limit`"),
        (CONFINEMENT, _) => format!("the {name} settings in /proc/cmdline and `crictl info`"),
        (RESOURCE, _) if name.starts_with("hugepages") => {
            "`grep Huge /proc/meminfo` and /proc/cmdline".into()
        }
        (RESOURCE, _) if !name.contains('/') => {
            "the kubelet's `kubeReserved`, `systemReserved` and `maxPods`".into()
        }
        (RESOURCE | DEVICE, _) => format!("`dmesg` and the log of the pod that provides {name}"),
        (HANDLER, _) => format!("the runtime handler {name} in `crictl info`"),
        (CSI | CSI_SOCKET, _) => format!("the log of the CSI node pod for {name}"),
        (MOUNT, _) => format!("`findmnt {name}`, /etc/fstab and `dmesg`"),
        (PORT, _) => format!("the bind address for port {name} (`ss -ltnp`)"),
        (REACHED_PORT, _) => format!("firewall rules for port {name} (`nft list ruleset`)"),
        (HOST_PORT, _) => format!(
            "firewall rules for port {name} (`nft list ruleset`) and the log of the pod that serves it"
        ),
        (NODE_PORT, _) => {
            "firewall rules for NodePorts (`nft list ruleset`) and kube-proxy's `nodePortAddresses`".into()
        }
        (ROUTE, _) => format!("whether the network configuration restores the route to {name} at boot"),
        (SERVICE, _) => format!("`systemctl status {name}`, and whether the unit is enabled"),
        (KUBELET, _) => "the flags and drop-ins in `systemctl cat kubelet`".into(),
        (RUNTIME, _) => "`containerd config dump` against /etc/containerd/config.toml".into(),
        (REGISTRY, _) => {
            format!("the registry mirrors, credentials and proxy of {runtime} (`journalctl -u {runtime}`)")
        }
        (HOST, _) => "sudo, free disk space and `journalctl -b -p warning`".into(),
        _ => "`journalctl -b -p warning`".into(),
    }
}

/// Returns the systemd unit that starts the containers of a node.
fn runtime_unit(node: &Node) -> &'static str {
    let kubelet = node.kubelet.as_ref().map(ToString::to_string).unwrap_or_default();
    match node.runtime.split(':').next() {
        Some("cri-o") => "crio",
        Some("docker") => "docker",
        _ if kubelet.contains("+k3s") => "'k3s*'",
        _ if kubelet.contains("+rke2") => "'rke2-*'",
        _ => "containerd",
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn hint(facts: &[(&'static str, &str)]) -> String {
        let node = Node { name: "w1".into(), runtime: "cri-o://1.33.2".into(), ..Node::default() };
        let mut regressions = Vec::new();
        for (group, name) in facts {
            let fact = (*group, name.to_string());
            regressions.push(NodeRegression {
                name: String::new(),
                text: String::new(),
                fact,
                patience: Duration::ZERO,
            });
        }
        of_node(&node, &regressions)
    }

    #[test]
    fn a_hint_names_the_runtime_of_the_node() {
        assert_eq!(hint(&[(LIMIT, "open-files")]), "on w1, check `systemctl show crio -p LimitNOFILE`");
    }

    #[test]
    fn a_dead_pod_network_has_one_hint() {
        let all = [API, DNS, FROM_OTHER_NODE, TO_OTHER_NODE].map(|test| (TEST, test));
        assert_eq!(hint(&all), hint(&[(TEST, TO_OTHER_NODE)]));
        assert_ne!(hint(&all), hint(&[(TEST, DNS)]));
    }
}
