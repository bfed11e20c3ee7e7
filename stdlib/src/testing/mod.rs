//! The test doubles of the crate `fixtures`, and those that need the standard library itself.

use dsl::value::Value;
use fixtures::fixture::Fixture;
use runtime::action::Context;

pub(crate) mod servers;

pub(crate) use fixtures::*;

/// Creates the context of a step for a node of a cluster. No host is reachable.
pub(crate) async fn context(cluster: &Cluster, node: &str, args: &[(&str, Value)]) -> Context {
    let ports = Fixture::unreachable().ports(Some(cluster));
    let inventory = crate::inventory::cluster(ports.kube.as_ref().unwrap()).await.unwrap();
    with(ports, inventory, node, args)
}
