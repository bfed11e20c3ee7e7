//! One look at a node: all its tests and facts. The parts run at the same time, because the node is out of service meanwhile.

use std::collections::{BTreeMap, BTreeSet};

use engine::inventory::Node;
use engine::node_test::NodeTestFacts;
use runtime::action::Context;

use super::facts::{self, CSI, CSI_SOCKET, FAILED, HOST_PORT, NODE_PORT, OK, REACHED_PORT, REGISTRY, TEST};
use super::host_ports::HostPort;
use super::ports::{self, NodePort};
use super::reach::Reachability;
use super::{in_api, network, on_host, pod, registries, settings};
use crate::api;
use crate::host::Host;
use crate::verb::Result;

/// What kup has seen of a node.
#[derive(Default)]
pub(super) struct NodeObservation {
    pub(super) facts: NodeTestFacts,
    /// What kup has seen of each test or registry that has failed.
    pub(super) details: BTreeMap<String, String>,
    /// The tests that fail on other nodes too.
    pub(super) fails_elsewhere: BTreeSet<String>,
    /// What kup cannot test on this node, each with the reason.
    pub(super) untested: Vec<String>,
    /// The tests and groups without a result because a command has failed, each with the error.
    pub(super) unknown: BTreeMap<String, String>,
    /// The folders in which the kubelet, the runtime and etcd have their data.
    pub(super) folders: Vec<String>,
    /// Those of them in which pods and containers have their mounts.
    pub(super) container_folders: Vec<String>,
}

/// What an observation tests besides the node itself.
#[derive(Default)]
pub(super) struct ExtraTests {
    /// A repository of each registry.
    pub(super) repositories: Vec<String>,
    pub(super) node_ports: Vec<NodePort>,
    pub(super) host_ports: Vec<HostPort>,
}

impl NodeObservation {
    /// Notes the result of a test, or what kup has seen of its failure.
    pub(super) fn tested(&mut self, test: &str, result: Result<(), String>) {
        facts::set(&mut self.facts, TEST, test, if result.is_ok() { OK } else { FAILED });
        if let Err(detail) = result {
            self.details.insert(test.to_string(), detail);
        }
    }

    /// Notes the result of a test with several connections.
    pub(super) fn reached(&mut self, test: &str, reached: Reachability) {
        facts::set(&mut self.facts, TEST, test, reached.result);
        if reached.result != OK {
            self.details.insert(test.to_string(), reached.detail);
        }
    }

    /// Notes that a test or a group should have a result, and has none.
    pub(super) fn cannot_read(&mut self, fact: &str, why: &str) {
        self.unknown.insert(fact.to_string(), why.to_string());
    }

    /// Notes that kup cannot test something.
    pub(super) fn cannot_test(&mut self, what: &str, why: &str) {
        self.untested.push(untested(what, why));
    }

    /// Returns the result of a part, or notes that its test or group is unknown. An outage ends the look.
    pub(super) fn unless_unknown<T>(&mut self, fact: &str, result: Result<T>) -> Result<Option<T>> {
        match result {
            Ok(value) => Ok(Some(value)),
            Err(failure) if failure.is_outage() => Err(failure),
            Err(failure) => {
                self.cannot_read(fact, &failure.message);
                Ok(None)
            }
        }
    }

    pub(super) fn failed_tests(&self) -> impl Iterator<Item = &str> {
        let results = self.facts.get(TEST).into_iter().flatten();
        results.filter(|(_, result)| *result != OK).map(|(test, _)| test.as_str())
    }

    /// Returns whether a second look could have better results.
    pub(super) fn has_doubts(&self) -> bool {
        let mut results = [TEST, NODE_PORT].into_iter().filter_map(|group| self.facts.get(group)).flatten();
        !self.unknown.is_empty() || results.any(|(_, result)| result != OK)
    }

    /// Adds the facts of a second look, and keeps the better result of each test.
    pub(super) fn improve(&mut self, mut second: NodeObservation) {
        for group in [TEST, REACHED_PORT, NODE_PORT, HOST_PORT, REGISTRY] {
            let Some(results) = second.facts.get_mut(group) else { continue };
            results.retain(|name, new| {
                facts::get(&self.facts, group, name).is_none_or(|old| !facts::is_worse(new, old))
            });
        }
        facts::add(&mut self.facts, second.facts);
        self.unknown.extend(second.unknown);
        self.unknown.retain(|fact, _| !facts::has(&self.facts, fact));
    }

    /// Keeps the sockets of the CSI drivers, and names the drivers that have never had one.
    fn match_csi_sockets(&mut self, before: &NodeTestFacts) {
        let drivers = self.facts.get(CSI).cloned().unwrap_or_default();
        let Some(sockets) = self.facts.get_mut(CSI_SOCKET) else { return };
        let had_socket = |driver: &str| facts::get(before, CSI_SOCKET, driver).is_some();

        sockets.retain(|name, _| drivers.contains_key(name) || had_socket(name));
        for driver in drivers.keys().filter(|driver| !sockets.contains_key(*driver) && !had_socket(driver)) {
            self.untested.push(untested(&format!("the CSI driver {driver}"), "its socket was not found"));
        }
    }

    fn add(&mut self, other: NodeObservation) {
        facts::add(&mut self.facts, other.facts);
        self.details.extend(other.details);
        self.fails_elsewhere.extend(other.fails_elsewhere);
        self.untested.extend(other.untested);
        self.unknown.extend(other.unknown);
        self.folders.extend(other.folders);
        self.container_folders.extend(other.container_folders);
    }
}

/// Says what kup cannot test, and why.
pub(super) fn untested(what: &str, why: &str) -> String {
    format!("{what}, because {why}")
}

/// Looks at another node than that of the step, and leaves no pod there.
pub(super) async fn once(cx: &Context, node: &Node) -> Result<NodeObservation> {
    let observation = at(cx, node, &NodeTestFacts::new(), &ExtraTests::default()).await;
    pod::remove(cx, &node.name).await;
    observation
}

/// Looks at a node. `before` has its earlier facts. A test pod that is still starting stays for the next look, so the caller must
/// remove it in the end.
#[runtime::boxed]
pub(super) async fn at(
    cx: &Context,
    node: &Node,
    before: &NodeTestFacts,
    extras: &ExtraTests,
) -> Result<NodeObservation> {
    let kube = api::client(&cx.ports)?;
    let host = Host::named(cx, node);
    let (object, tools) = futures::try_join!(in_api::node(&kube, &node.name), on_host::HostTools::of(&host))?;

    // The name servers of the node are among its facts, and the tests of the pod need them.
    let (name_servers_out, name_servers) = futures::channel::oneshot::channel();
    let of_host = async {
        let mut observation = NodeObservation::default();
        let servers = on_host::read(cx, &host, &object, &tools, &mut observation).await?;
        let usable =
            async { name_servers_out.send(network::usable_name_servers(&host, servers, before).await) };
        let (_, tried) = futures::join!(usable, ports::try_all(cx, node, extras, &mut observation));
        tried?;
        Ok(observation)
    };
    let of_pod = async {
        let mut observation = NodeObservation::default();
        let image = tools.image(&object, before);
        if let Some(running) = pod::launch(cx, node, &object, image, &mut observation).await? {
            let name_servers = name_servers.await.unwrap_or_default();
            let tried =
                network::try_pod(cx, node, &running, &tools, &name_servers, before, &mut observation).await;
            // The network of a pod is set up once, so the next look needs a new pod.
            pod::remove(cx, &node.name).await;
            tried?;
        }
        Ok(observation)
    };
    let (mut observation, of_host, of_pod, settings, registries) = futures::try_join!(
        in_api::read(cx, &kube, &object),
        of_host,
        of_pod,
        settings::read(cx, node, &tools),
        registries::ask(cx, node, &tools, &extras.repositories),
    )?;

    for part in [of_host, of_pod, settings, registries] {
        observation.add(part);
    }
    observation.match_csi_sockets(before);
    match &tools.error {
        Some(error) => observation.cannot_read(facts::HOST, error),
        None => observation.untested.extend(tools.untested()),
    }
    Ok(observation)
}
