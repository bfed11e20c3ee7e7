//! Lets nodes join and leave the cluster at the times that its shape gives.

use super::hosts::add_worker;
use crate::node::kubelet_sync::write_later;
use crate::node::power::power_off;
use crate::node::registration::join_node;
use crate::shape::{Join, Leave};
use crate::world::{SharedWorld, lock};

/// Lets the nodes of the shape join and leave at their times.
pub(super) fn start(shared: &SharedWorld) {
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
    use std::time::Duration;

    use runtime::port::{Command, Shells};

    use super::*;
    use crate::Cluster;
    use crate::command::shells::NodeShells;
    use crate::shape::scenario::LOCAL;
    use crate::shape::{Answer, Shape};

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
            (join("10.example.com"), "`10.example.com` cannot join: set its `pool`"),
            ("[[leave]]\nnode = \"w9\"\n".to_string(), "unknown node `w9`"),
            ("[[answer]]\nline = \"date\"\nnode = \"w9\"\n".to_string(), "unknown node `w9`"),
            (pool.replace("[[leave]]\nnode = \"w1\"\n", &join("w1")), "does not leave first"),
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
                let ready = world.store.list("nodes").filter(|node| crate::object::pod::ready(node));
                ready.map(|node| crate::object::name(node).to_string()).collect::<Vec<_>>().join(" ")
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
