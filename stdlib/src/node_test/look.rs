//! One look at a node: all its tests and facts. The parts run at the same time, because the node is out of service meanwhile.

use std::collections::{BTreeMap, BTreeSet};

use engine::node_test::Facts;

use super::facts::{self, FAILED, OK, TEST};
use super::{in_api, network, on_host, pod, registries, settings};
use crate::verb::*;

/// What kup has seen of a node.
#[derive(Default)]
pub(super) struct Look {
    pub(super) facts: Facts,
    /// What kup has seen of each test or registry that has failed.
    pub(super) details: BTreeMap<String, String>,
    /// The tests that fail on other nodes too.
    pub(super) fails_elsewhere: BTreeSet<String>,
    /// What kup could not test, each with the reason.
    pub(super) untested: Vec<String>,
    /// The folders in which the kubelet, the runtime and etcd have their data.
    pub(super) folders: Vec<String>,
}

impl Look {
    /// Notes the result of a test, or what kup has seen of its failure.
    pub(super) fn tested(&mut self, test: &str, result: Result<(), String>) {
        facts::set(&mut self.facts, TEST, test, if result.is_ok() { OK } else { FAILED });
        if let Err(detail) = result {
            self.details.insert(test.to_string(), detail);
        }
    }

    /// Notes that kup cannot test something.
    pub(super) fn cannot_test(&mut self, what: &str, why: &str) {
        self.untested.push(untested(what, why));
    }

    /// Returns the result of a part, or notes why the part cannot run. An outage ends the look, so that the step tries again.
    pub(super) fn unless_refused<T>(&mut self, what: &str, result: Result<T>) -> Result<Option<T>> {
        match result {
            Ok(value) => Ok(Some(value)),
            Err(failure) if failure.is_outage() => Err(failure),
            Err(failure) => {
                self.cannot_test(what, &failure.message);
                Ok(None)
            }
        }
    }

    pub(super) fn failed_tests(&self) -> impl Iterator<Item = &str> {
        let results = self.facts.get(TEST).into_iter().flatten();
        results.filter(|(_, result)| *result == FAILED).map(|(test, _)| test.as_str())
    }

    fn add(&mut self, other: Look) {
        facts::add(&mut self.facts, other.facts);
        self.details.extend(other.details);
        self.fails_elsewhere.extend(other.fails_elsewhere);
        self.untested.extend(other.untested);
        self.folders.extend(other.folders);
    }
}

/// Says what kup cannot test, and why.
pub(super) fn untested(what: &str, why: &str) -> String {
    format!("{what}, because {why}")
}

/// Looks at a node. `before` has its earlier facts. `repositories` are those whose registries it asks. A test pod that is still
/// starting stays for the next look, so the caller must remove it in the end.
pub(super) async fn at(cx: &Context, node: &Node, before: &Facts, repositories: &[String]) -> Result<Look> {
    let kube = api::client(&cx.ports)?;
    let host = Host::named(cx, node);
    let (object, tools) = futures::try_join!(in_api::node(&kube, &node.name), on_host::Tools::of(&host))?;

    // The name servers of the node are among its facts, and the tests of the pod need them.
    let (name_servers_out, name_servers) = futures::channel::oneshot::channel();
    let of_host = async {
        let mut look = Look::default();
        let servers = on_host::read(&host, &tools, &mut look).await?;
        let usable =
            async { name_servers_out.send(network::usable_name_servers(&host, servers, before).await) };
        drop(futures::join!(usable, network::try_ports(cx, node, &mut look)));
        Ok(look)
    };
    let of_pod = async {
        let mut look = Look::default();
        let image = tools.image(&object, before);
        if let Some(running) = pod::launch(cx, node, &object, image, &mut look).await? {
            let name_servers = name_servers.await.unwrap_or_default();
            let tried = network::try_pod(cx, node, &running, &tools, &name_servers, before, &mut look).await;
            // The network of a pod is set up once, so the next look needs a new pod.
            pod::remove(cx, &node.name).await;
            tried?;
        }
        Ok(look)
    };
    let (mut look, of_host, of_pod, settings, registries) = futures::try_join!(
        in_api::read(cx, &kube, &object),
        of_host,
        of_pod,
        settings::read(cx, node, &tools),
        registries::ask(cx, node, &tools, repositories),
    )?;

    for part in [of_host, of_pod, settings, registries] {
        look.add(part);
    }
    look.untested.extend(tools.untested());
    Ok(look)
}
