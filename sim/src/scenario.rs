//! The course of a simulation, as a test or a shape file describes it: the answers of commands that the simulator does not
//! know, and the nodes that join or leave the cluster.

use std::time::Duration;

use runtime::port::Output;
use serde::{Deserialize, Serialize};

use crate::cli::{failure, success};
use crate::cluster::add_worker;
use crate::initial_objects::join_node;
use crate::kubelet_sync::write_later;
use crate::node::power_off;
use crate::shape::{Pool, Shape, ShapeError, invalid, is_node_name, is_pool_name, minor};
use crate::world::{Shared, World, lock};

/// The computer that runs kup, as playbooks name it.
pub(crate) const LOCAL: &str = "local";

/// The answer to a command line of a playbook. The line does not run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Answer {
    /// The command line, or a line of a shell script.
    pub line: String,
    /// The node, or `local` for the computer that runs kup. `None` for all of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The output. If the command fails, it is printed as an error.
    #[serde(default)]
    pub output: String,
    /// The exit code.
    #[serde(default)]
    pub code: i32,
    /// From when on the command has this answer. Of several answers, the last one in the list counts.
    #[serde(default, with = "jiff::fmt::serde::unsigned_duration::friendly::compact::required")]
    pub after: Duration,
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
pub(crate) fn check(shape: &mut Shape) -> Result<(), ShapeError> {
    let exists = |name: &String| shape.has_node(name) || shape.joins.iter().any(|join| join.node == *name);
    let answers = shape.answers.iter().filter_map(|answer| answer.node.as_ref());
    let leaves = shape.leaves.iter().map(|leave| &leave.node);
    if let Some(name) = answers.filter(|name| *name != LOCAL).chain(leaves).find(|name| !exists(name)) {
        return invalid(format!("there is no node `{name}`"));
    }
    for join in &shape.joins {
        let name = &join.node;
        let require = |is_true: bool, why: &str| {
            if is_true { Ok(()) } else { invalid(format!("`{}` cannot join: {why}", name.escape_debug())) }
        };
        require(is_node_name(name), "write lowercase letters, digits, `-` and `.`")?;
        require(join.pool.is_some() || is_pool_name(join.pool()), "name its `pool`")?;
        require(join.pool() != "cp", "a control plane node joins with `kubeadm join`")?;
        let is_version = join.version.as_ref().is_none_or(|version| minor(version).is_some());
        require(is_version, "its version must look like `v1.33.4`")?;
        let has_left = shape.leaves.iter().any(|leave| leave.node == *name && leave.after < join.after);
        let is_free = has_left || !shape.has_node(name);
        require(is_free, "a node with this name exists, and does not leave before")?;
        let keeps_pool = shape.first_pool_of(name).is_none_or(|(pool, _)| pool.name == join.pool());
        require(keeps_pool, "a node that returns stays in its pool")?;
    }
    for join in shape.joins.clone() {
        if shape.pools.iter().all(|pool| pool.name != join.pool()) {
            shape.pools.push(Pool { name: join.pool().to_string(), ..Pool::default() });
        }
    }
    Ok(())
}

/// Returns the answer to a command line on a node, if there is one now.
pub(crate) fn answer(world: &World, node: &str, line: &str) -> Option<Output> {
    let now = world.now();
    let fits = |answer: &&Answer| {
        let is_here = answer.node.as_deref().is_none_or(|wanted| wanted == node);
        is_here && answer.after <= now && answer.line.trim() == line.trim()
    };
    let answer = world.shape.answers.iter().rfind(fits)?;
    let mut text = answer.output.clone();
    if !text.is_empty() && !text.ends_with('\n') {
        text.push('\n');
    }
    Some(if answer.code == 0 { success(text) } else { failure(answer.code, text) })
}

/// Lets the nodes of the shape join and leave at their times.
pub(crate) fn start(shared: &Shared) {
    let joins = lock(shared).shape.joins.clone();
    let leaves = lock(shared).shape.leaves.clone();
    for Join { node, version, after, .. } in joins {
        write_later(shared, after, move |world| {
            let boots = world.nodes.get(&node).map_or(0, |old| old.boots);
            add_worker(world, &node, version.as_deref());
            // A process of an earlier host with this name has ended.
            if let Some(new) = world.nodes.get_mut(&node) {
                new.boots += boots;
            }
            join_node(world, &node);
        });
    }
    for Leave { node, after } in leaves {
        write_later(shared, after, move |world| {
            power_off(world, &node);
            world.store.remove("nodes", "", &node);
        });
    }
}

#[cfg(test)]
mod tests {
    use runtime::port::{Command, Shells};

    use super::*;
    use crate::Cluster;
    use crate::node::NodeShells;

    #[test]
    fn nodes_that_join_have_a_pool() {
        let with =
            |text: &str| Shape::from_toml(&format!("version = \"v1.33.4\"\ncontrol_plane = 1\n{text}"));
        let join = |node: &str| format!("[[join]]\nnode = \"{node}\"\nafter = \"10m\"\n");
        let shape = with(&join("web-new2")).unwrap();
        assert_eq!(shape.joins[0].after, Duration::from_secs(600));
        assert_eq!(
            shape.pool_of("web-new2").map(|(pool, place)| (pool.name.as_str(), place)),
            Some(("web-new", 1))
        );
        assert!(!shape.has_node("web-new2"));
        let shape = with(&join("w9.example.com")).unwrap();
        assert_eq!(
            shape.pool_of("w9.example.com").map(|(pool, place)| (pool.name.as_str(), place)),
            Some(("w", 8))
        );
        let saved = serde_json::to_string(&shape).unwrap();
        assert_eq!(serde_json::from_str::<Shape>(&saved).unwrap(), shape);
        let pool = "[[pool]]\nname = \"w\"\ncount = 1\n[[leave]]\nnode = \"w1\"\n";
        assert!(with(&format!("{pool}{}", join("w1"))).is_ok());
        for (wrong, why) in [
            (join("cp2"), "`kubeadm join`"),
            (join("10.example.com"), "`10.example.com` cannot join: name its `pool`"),
            ("[[leave]]\nnode = \"w9\"\n".to_string(), "there is no node `w9`"),
            ("[[answer]]\nline = \"date\"\nnode = \"w9\"\n".to_string(), "there is no node `w9`"),
            (pool.replace("[[leave]]\nnode = \"w1\"\n", &join("w1")), "does not leave before"),
        ] {
            let error = with(&wrong).unwrap_err().to_string();
            assert!(error.contains(why), "{wrong}: {error}");
        }
    }

    #[test]
    fn a_command_has_the_last_answer_that_fits_now() {
        crate::runtime().block_on(async {
            let answer = |node: Option<&str>, output: &str, minutes: u64| Answer {
                line: "app status".to_string(),
                node: node.map(str::to_string),
                output: output.to_string(),
                code: 0,
                after: Duration::from_secs(60 * minutes),
            };
            let down = Answer { code: 7, ..answer(Some("w2"), "away", 0) };
            let answers = vec![answer(None, "old", 0), answer(None, "new", 10), down];
            let shape = Shape::parse("1+2@v1.33.4").unwrap().with(answers, Vec::new(), Vec::new()).unwrap();
            let shells = NodeShells(Cluster::start(shape, 7, Vec::new()).world);
            let ask = async |node: &str| {
                let shell = if node == LOCAL { shells.here() } else { shells.on(node) };
                let output = shell.run(&Command::read(["sh", "-c", " app status"]).as_root()).await.unwrap();
                format!("{} {}{}", output.code, output.stdout, output.stderr)
            };
            for node in ["w1", LOCAL] {
                assert_eq!(ask(node).await, "0 old\n", "{node}");
            }
            tokio::time::sleep(Duration::from_secs(600)).await;
            assert_eq!((ask("w1").await, ask("w2").await), ("0 new\n".to_string(), "7 away\n".to_string()));
        });
    }

    #[test]
    fn nodes_leave_and_join_at_their_times() {
        crate::runtime().block_on(async {
            let join = |node: &str, minutes: u64| Join {
                node: node.to_string(),
                pool: None,
                version: None,
                after: Duration::from_secs(60 * minutes),
            };
            let leave = Leave { node: "w2".to_string(), after: Duration::from_secs(300) };
            let shape = Shape::parse("1+2@v1.33.4").unwrap();
            let shape = shape.with(Vec::new(), vec![join("w2", 19), join("new1", 10)], vec![leave]).unwrap();
            let cluster = Cluster::start(shape, 7, Vec::new());
            let nodes = || {
                let world = lock(&cluster.world);
                let ready = world.store.list("nodes").filter(|node| crate::pod::ready(node));
                ready.map(|node| crate::pod::name(node).to_string()).collect::<Vec<_>>().join(" ")
            };
            let first = lock(&cluster.world).nodes["w2"].machine_id.clone();
            for wanted in ["cp1 w1 w2", "cp1 w1", "cp1 new1 w1", "cp1 new1 w1 w2"] {
                assert_eq!(nodes(), wanted);
                tokio::time::sleep(Duration::from_secs(400)).await;
            }
            let world = lock(&cluster.world);
            assert_ne!(world.nodes["w2"].machine_id, first);
            let pool = &world.store.get("nodes", "", "new1").unwrap()["metadata"]["labels"];
            assert_eq!(pool["node.kubernetes.io/pool"], "new");
            // The pods of DaemonSets run on the new nodes too.
            assert!(world.store.pods_on("new1").count() >= 2 && world.store.pods_on("w2").count() >= 2);
        });
    }
}
