//! The course of a simulation, as a test or a shape file describes it: the answers of commands that the simulator does not
//! know, and the nodes that join or leave the cluster.

use std::time::Duration;

use dsl::playbook_test;
use serde::{Deserialize, Serialize};

use super::validation::{invalid, is_node_name, is_pool_name};
use super::{Pool, Shape, ShapeError, minor};

/// The computer that runs kup, as playbooks name it.
pub(crate) const LOCAL: &str = "local";

/// The answer to a command line of a playbook. The line does not run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Answer {
    /// The command line, a line of a shell script, or the HTTP request of a Rhai script.
    pub line: String,
    /// The node, or `local` for the computer that runs kup. `None` for all of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The output. If the command fails, it is printed as an error.
    #[serde(default)]
    pub output: String,
    /// The exit code, or the HTTP status.
    #[serde(default)]
    pub code: i32,
    /// From when on the command has this answer. Of several answers, the last one in the list counts.
    #[serde(default, with = "jiff::fmt::serde::unsigned_duration::friendly::compact::required")]
    pub after: Duration,
}

impl Answer {
    /// Returns whether this answers an HTTP request.
    pub fn is_http(&self) -> bool {
        playbook_test::is_http_request(&self.line)
    }

    /// Returns whether this is the answer to a command line. In [`Answer::line`], `...` stands for any text.
    pub fn fits(&self, line: &str) -> bool {
        let mut parts = self.line.trim().split("...").collect::<Vec<&str>>().into_iter();
        let Some(mut rest) = line.trim().strip_prefix(parts.next().unwrap_or_default()) else { return false };
        let Some(last) = parts.next_back() else { return rest.is_empty() };
        for part in parts {
            let Some((_, after)) = rest.split_once(part) else { return false };
            rest = after;
        }
        // A script has an answer for each of its lines.
        rest.ends_with(last) && (!line.trim().contains('\n') || self.line.contains('\n'))
    }
}

/// A worker that joins the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Join {
    /// The name of the node.
    pub node: String,
    /// The pool of the node. By default, the name of the node without its domain and its number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
    /// The version of the kubelet, if it differs from that of the pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// When the node joins, since the start of the simulation.
    #[serde(default, with = "jiff::fmt::serde::unsigned_duration::friendly::compact::required")]
    pub after: Duration,
}

/// A node that leaves the cluster: its host is lost, and its Node object is deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Leave {
    /// The name of the node.
    pub node: String,
    /// When the node leaves, since the start of the simulation.
    #[serde(default, with = "jiff::fmt::serde::unsigned_duration::friendly::compact::required")]
    pub after: Duration,
}

impl Join {
    /// Returns the name of the pool.
    pub(crate) fn pool(&self) -> &str {
        let named = self.host().trim_end_matches(|c: char| c.is_ascii_digit());
        self.pool.as_deref().unwrap_or(named)
    }

    /// Returns the index of the node in its pool, starting at 0.
    pub(crate) fn index(&self) -> usize {
        let number = self.host().trim_start_matches(|c: char| !c.is_ascii_digit()).parse().unwrap_or(1_usize);
        number.saturating_sub(1)
    }

    /// Returns the name of the node without its domain.
    fn host(&self) -> &str {
        self.node.split('.').next().unwrap_or(&self.node)
    }
}

/// Checks the answers, and the nodes that join or leave. Adds the pools that only joining nodes have.
pub(super) fn check(shape: &mut Shape) -> Result<(), ShapeError> {
    let exists = |name: &String| shape.has_node(name) || shape.joins.iter().any(|join| join.node == *name);
    let answers = shape.answers.iter().filter_map(|answer| answer.node.as_ref());
    let leaves = shape.leaves.iter().map(|leave| &leave.node);
    if let Some(name) = answers.filter(|name| *name != LOCAL).chain(leaves).find(|name| !exists(name)) {
        return invalid(format!("unknown node `{name}`"));
    }
    for join in &shape.joins {
        let name = &join.node;
        let require = |is_true: bool, why: &str| {
            if is_true { Ok(()) } else { invalid(format!("`{}` cannot join: {why}", name.escape_debug())) }
        };
        require(is_node_name(name), "use lowercase letters, digits, `-` and `.`")?;
        require(join.pool.is_some() || is_pool_name(join.pool()), "set its `pool`")?;
        require(join.pool() != "cp", "a control plane node joins with `kubeadm join`")?;
        let is_version = join.version.as_ref().is_none_or(|version| minor(version).is_some());
        require(is_version, "its version must look like `v1.33.4`")?;
        let has_left = shape.leaves.iter().any(|leave| leave.node == *name && leave.after < join.after);
        let is_free = has_left || !shape.has_node(name);
        require(is_free, "a node with this name already exists and does not leave first")?;
        let keeps_pool = shape.first_pool_of(name).is_none_or(|(pool, _)| pool.name == join.pool());
        require(keeps_pool, "a node must rejoin its original pool")?;
    }
    for join in shape.joins.clone() {
        if shape.pools.iter().all(|pool| pool.name != join.pool()) {
            shape.pools.push(Pool { name: join.pool().to_string(), ..Pool::default() });
        }
    }
    Ok(())
}
