//! Reads the shape and the faults of a simulated cluster, and refuses one that is too large.

use std::path::Path;

use sim::{Fault, Pool, Shape};

use crate::files::loader;
use crate::options::sim::{DEFAULT_NODES, EXAMPLE_ETCD, EXAMPLE_VERSION, is_shape_file};
use crate::{Error, Result};

/// The maximum cluster size that Kubernetes supports. <https://kubernetes.io/docs/setup/best-practices/cluster-large/>
const MAX_NODES: usize = 5000;

const MAX_PODS: usize = 150_000;

const PODS_PER_NODE: usize = 110;

/// The maximum number of control plane nodes, and of etcd hosts. Each of them knows all others, so many are very slow.
const MAX_MEMBERS: usize = 100;

/// The maximum number of pods for which the nodes have no room.
const MAX_PENDING: usize = 5000;

pub(super) fn parse_shape(text: &str) -> Result<Shape> {
    let mut shape = match is_shape_file(text) {
        true => Shape::from_toml(&loader::read(Path::new(text), "cluster spec")?)
            .map_err(|e| Error::usage(format!("`{text}`: {}", loader::in_plain_words(&e.to_string()))))?,
        false => Shape::parse(text).map_err(|e| {
            Error::usage(format!("`--sim {text}`: {e}"))
                .hint(format!(
                    "use a cluster spec such as `{DEFAULT_NODES}@{EXAMPLE_VERSION}`, or a .toml file"
                ))
                .hint("to reuse the simulated cluster from an earlier run, use `--sim run:ID`")
        })?,
    };
    if text.split_once('@') == Some((DEFAULT_NODES, EXAMPLE_VERSION)) {
        shape.etcd_patch = Some(EXAMPLE_ETCD.to_string());
    }

    let Some((count, what, hint)) = exceeded_limit(&shape) else { return Ok(shape) };
    Err(Error::usage(format!("`--sim {text}`: too many {what} ({count})")).hint(hint))
}

/// Returns how many of which things a shape has, if they are too many, and a hint.
fn exceeded_limit(shape: &Shape) -> Option<(usize, &'static str, String)> {
    let sum = |counts: &mut dyn Iterator<Item = usize>| counts.fold(0, usize::saturating_add);
    let etcd = shape.external_etcd().map_or(0, |etcd| etcd.hosts);
    let others = [shape.control_plane, etcd, shape.hosts.len(), shape.joins.len()];
    let nodes = sum(&mut shape.pools.iter().map(|pool| pool.count).chain(others));
    if nodes > MAX_NODES {
        let hint = format!("Kubernetes and the simulator support at most {MAX_NODES} nodes");
        return Some((nodes, "nodes", hint));
    }
    for (count, what) in [(shape.control_plane, "control plane nodes"), (etcd, "etcd hosts")] {
        if count > MAX_MEMBERS {
            return Some((count, what, format!("kup simulates at most {MAX_MEMBERS}")));
        }
    }
    let pods = shape.pod_count();
    let room = |pool: &Pool| pool.count.saturating_mul(pool.pods.map_or(PODS_PER_NODE, |pods| pods as usize));
    let most =
        sum(&mut shape.pools.iter().map(room).chain([shape.control_plane * PODS_PER_NODE, MAX_PENDING]))
            .min(MAX_PODS);
    (pods > most).then(|| (pods, "pods", format!("kup simulates at most {most} pods on these nodes")))
}

pub(super) fn parse_fault(text: &str, shape: &Shape) -> Result<Fault> {
    let wrong = |why: String| Error::usage(format!("`--fault {text}`: {why}"));
    let fault =
        Fault::parse(text).map_err(|e| wrong(e).hint("use a fault code and a node, such as `F26@w2`"))?;
    must_have_node(shape, &fault.node, wrong)?;
    if !shape.has_cluster() {
        fault.check_host().map_err(wrong)?;
    }
    Ok(fault)
}

/// Fails if a shape lacks a node or a host. `wrong` makes the error from its reason.
pub(super) fn must_have_node(shape: &Shape, node: &str, wrong: impl Fn(String) -> Error) -> Result<()> {
    if shape.has_node(node) {
        return Ok(());
    }
    if !shape.has_cluster() {
        let hint = format!("the hosts are `{}`", shape.hosts.join("`, `"));
        return Err(wrong(format!("unknown host `{node}`")).hint(hint));
    }
    let groups = [shape.control_plane_names(), shape.etcd_hosts()].into_iter();
    let range = |names: Vec<String>| match names.as_slice() {
        [] => None,
        [name] => Some(format!("`{name}`")),
        [first, .., last] => Some(format!("`{first}` to `{last}`")),
    };
    let nodes: Vec<String> = groups.chain(shape.pools.iter().map(Pool::names)).filter_map(range).collect();
    Err(wrong(format!("the cluster has no node `{node}`"))
        .hint(format!("its nodes are {}", nodes.join(", "))))
}
