//! The groups of a node's facts, and the names of its tests. They are in journals, so they never change.

use engine::node_test::NodeTestFacts;
pub(super) use engine::node_test::{OK, TEST};

/// The result of a test in which only some connections have failed.
pub(super) const FLAKY: &str = "flaky";
pub(super) const FAILED: &str = "failed";

/// The families in which the test pod has an address.
pub(super) const ADDRESS: &str = "address";
/// The soft and the hard value of each limit of the pod's process.
pub(super) const LIMIT: &str = "limit";
/// What confines this process, such as seccomp.
pub(super) const CONFINEMENT: &str = "confinement";
/// The size of packets for `pods`, and for each network device of the node.
pub(super) const MTU: &str = "mtu";
/// The allocatable resources.
pub(super) const RESOURCE: &str = "resource";
/// The number of devices that each driver offers through DRA.
pub(super) const DEVICE: &str = "device";
/// The handlers of the runtime.
pub(super) const HANDLER: &str = "handler";
/// The CSI drivers.
pub(super) const CSI: &str = "csi";
/// Those of them that listen on a socket.
pub(super) const CSI_SOCKET: &str = "csi-socket";
/// The file system of each mount.
pub(super) const MOUNT: &str = "mount";
/// The mount points in fstab and in mount units. Those that a boot is certain to mount are `enabled`, or [`DISK`] for a local disk in
/// fstab. The name `swap` says that something turns swap on at a boot.
pub(super) const AT_BOOT: &str = "at-boot";
pub(super) const DISK: &str = "disk";
/// The mounts just before the first reboot of a node that the user's steps change. Only a baseline has them.
pub(super) const AT_REBOOT: &str = "at-reboot";
/// The destination of each route: `static` or `dynamic`.
pub(super) const ROUTE: &str = "route";
/// The program that listens on each port.
pub(super) const PORT: &str = "port";
/// Whether another node reaches each of these ports, with the results of a test.
pub(super) const REACHED_PORT: &str = "reached-port";
/// The same for NodePorts.
pub(super) const NODE_PORT: &str = "node-port";
/// The same for the host ports of DaemonSets.
pub(super) const HOST_PORT: &str = "host-port";
/// The state of each systemd service: `running`, `starting`, [`FAILED`], `active` if it can stop by itself, or `idle` if a socket
/// will start it.
pub(super) const SERVICE: &str = "service";
/// The services that run, and that no boot starts.
pub(super) const NOT_ENABLED: &str = "not-enabled";
/// The settings of the kubelet.
pub(super) const KUBELET: &str = "kubelet";
/// The file of each of these settings, if the user has written it.
pub(super) const OWN_KUBELET: &str = "own-kubelet";
/// The settings in the file of containerd that it uses. The value is [`OWN`] if they are not its defaults.
pub(super) const RUNTIME: &str = "runtime";
pub(super) const OWN: &str = "own";
/// The answer for a repository of each registry.
pub(super) const REGISTRY: &str = "registry";
/// Versions and settings whose change is no loss.
pub(super) const SYSTEM: &str = "system";
/// The addresses and short annotations of the Node object. Their changes only help to explain a failure.
pub(super) const NODE_OBJECT: &str = "node-object";
/// The image of the test pod, under the name `image`. The name [`FULL`] says that the node had no room for it.
pub(super) const TEST_POD: &str = "test-pod";
pub(super) const FULL: &str = "full";

// The tests.
pub(super) const POD: &str = "pod";
pub(super) const API: &str = "api";
pub(super) const DNS: &str = "dns";
pub(super) const TO_OTHER_NODE: &str = "to-other-node";
pub(super) const LARGE_PACKETS: &str = "large-packets";
pub(super) const FROM_OTHER_NODE: &str = "from-other-node";
/// The same for the second address of a pod.
pub(super) const SECOND_ADDRESS: &str = "second-address";
pub(super) const NAME_SERVER: &str = "name-server";
pub(super) const LOGS: &str = "logs";
pub(super) const CLOCK: &str = "clock";
pub(super) const SERVICE_UPDATES: &str = "service-updates";
/// Only cluster checkpoints have this test.
pub(super) const SCHEDULER: &str = "scheduler";

/// The tests that must pass even without a baseline.
pub(super) const ESSENTIAL: [&str; 3] = [POD, API, DNS];

/// Each test with its subject, and with what it means that it fails.
const WORDS: [(&str, &str, &str); 12] = [
    (SCHEDULER, "the scheduler", "the scheduler is not scheduling pods"),
    (POD, "pod startup and networking", "pods fail to start"),
    (API, "API access from pods", "pods cannot reach the `kubernetes` Service"),
    (DNS, "cluster DNS", "DNS lookups from pods fail"),
    (TO_OTHER_NODE, "pod traffic to other nodes", "pods cannot reach pods on other nodes"),
    (LARGE_PACKETS, "large packets", "large packets from pods do not reach other nodes"),
    (FROM_OTHER_NODE, "pod traffic from other nodes", "other nodes cannot reach its pods"),
    (SECOND_ADDRESS, "secondary pod IPs", "other nodes cannot reach its pods' secondary IPs"),
    (NAME_SERVER, "pod egress", "pods cannot reach the node's upstream DNS servers"),
    (LOGS, "logs and exec", "the API server cannot reach the kubelet, so `kubectl logs` fails"),
    (CLOCK, "the clock", "its clock is out of sync with this machine"),
    (SERVICE_UPDATES, "Service updates", "kube-proxy is not applying Service changes"),
];

/// Stands for all facts that need a shell, if they are unknown.
pub(super) const HOST: &str = "host";

/// The groups that a look can miss as a whole, each with its subject.
pub(super) const GROUPS: [(&str, &str); 9] = [
    (LIMIT, "pod ulimits and networking"),
    (MOUNT, "mounts"),
    (SERVICE, "systemd services"),
    (ROUTE, "routes"),
    (PORT, "listening ports"),
    (REACHED_PORT, "port access from other nodes"),
    (KUBELET, "the kubelet settings"),
    (RUNTIME, "the containerd settings"),
    (REGISTRY, "registry access"),
];

pub(super) fn is_test(name: &str) -> bool {
    WORDS.iter().any(|(test, ..)| *test == name)
}

/// Returns whether a test result is worse than another one.
pub(super) fn is_worse(result: &str, other: &str) -> bool {
    matches!((result, other), (FLAKY | FAILED, OK) | (FAILED, FLAKY))
}

/// Says what a test tries, or what a group contains.
pub(super) fn subject_of(fact: &str) -> &str {
    let mut all =
        WORDS.iter().map(|(name, subject, _)| (*name, *subject)).chain(GROUPS).chain([(HOST, "the host")]);
    all.find(|(name, _)| *name == fact).map_or(fact, |(_, subject)| subject)
}

/// Says what it means that a test fails.
pub(super) fn failure_of(test: &str) -> &str {
    WORDS.iter().find(|(name, ..)| *name == test).map_or(test, |(.., failure)| failure)
}

/// Returns one fact.
pub(super) fn get<'f>(facts: &'f NodeTestFacts, group: &str, name: &str) -> Option<&'f str> {
    facts.get(group)?.get(name).map(String::as_str)
}

/// Returns whether the facts have a group, or a result for a test.
pub(super) fn has(facts: &NodeTestFacts, fact: &str) -> bool {
    facts.contains_key(if fact == HOST { MOUNT } else { fact }) || get(facts, TEST, fact).is_some()
}

/// Sets one fact.
pub(super) fn set(facts: &mut NodeTestFacts, group: &str, name: &str, value: impl Into<String>) {
    facts.entry(group.to_string()).or_default().insert(name.to_string(), value.into());
}

/// Removes one fact.
pub(super) fn remove(facts: &mut NodeTestFacts, group: &str, name: &str) {
    if let Some(values) = facts.get_mut(group) {
        values.remove(name);
    }
}

/// Adds other facts, which replace those of the same name.
pub(super) fn add(facts: &mut NodeTestFacts, others: NodeTestFacts) {
    for (group, values) in others {
        facts.entry(group).or_default().extend(values);
    }
}

/// Reads the lines "GROUP NAME VALUE" of a script. A line with only a group makes this group known.
pub(super) fn read(said: &str) -> NodeTestFacts {
    let mut facts = NodeTestFacts::new();
    for line in said.lines().filter(|line| !line.is_empty()) {
        let mut words = line.splitn(3, ' ');
        let group = facts.entry(words.next().unwrap_or_default().to_string()).or_default();
        if let Some(name) = words.next() {
            group.insert(name.to_string(), words.next().unwrap_or_default().trim().to_string());
        }
    }
    facts
}
