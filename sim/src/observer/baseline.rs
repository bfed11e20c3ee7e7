//! The state of a simulated cluster before a run. It shows afterwards what the run has not cleaned up, has lost or has done
//! twice. It reads only the simulation, and nothing that kup reports.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::cluster::Cluster;
use crate::object;
use crate::world::etcd::MemberData;
use crate::world::{Node, World, lock};

/// The objects with data that nothing can create again.
const DATA_RESOURCES: [&str; 5] =
    ["configmaps", "namespaces", "persistentvolumeclaims", "persistentvolumes", "secrets"];

/// The files of a node that nothing can create again: keys, kubeconfigs, patches, and the backups of kubeadm. The manifests
/// in it move while static pods are stopped.
const FILES: &str = "/etc/kubernetes";
const MANIFESTS: &str = "/etc/kubernetes/manifests/";

/// The kinds of leftovers that remain after a run.
#[derive(Clone, Copy)]
enum LeftoverKind {
    LeftTainted,
    LeftHeld,
    LeftUnheld,
    LeftCordoned,
    LeftUncordoned,
    LostData,
    DoneTwice,
}

impl LeftoverKind {
    /// Returns the line that reports this mistake.
    fn line(self, reason: String) -> String {
        let name = match self {
            LeftoverKind::LeftTainted => "left-tainted",
            LeftoverKind::LeftHeld => "left-held",
            LeftoverKind::LeftUnheld => "left-unheld",
            LeftoverKind::LeftCordoned => "left-cordoned",
            LeftoverKind::LeftUncordoned => "left-uncordoned",
            LeftoverKind::LostData => "lost-data",
            LeftoverKind::DoneTwice => "done-twice",
        };
        format!("{name}: {reason}")
    }
}

/// The state before a run.
pub struct ObserverBaseline {
    nodes: BTreeMap<String, NodeState>,
    /// The objects with data, by resource, namespace and name. Each volume and namespace has its UID, because a new one is
    /// empty.
    data: Vec<(&'static str, String, String, Option<String>)>,
    etcd: MemberData,
}

/// The parts of a node that a run can change, but must restore.
struct NodeState {
    /// The UID of the Node object. A replaced node has another one.
    uid: Option<String>,
    is_cordoned: bool,
    taints: BTreeSet<String>,
    /// The packages that `apt-mark` or dnf's versionlock keeps.
    held: BTreeSet<String>,
    files: BTreeSet<String>,
    /// Whether the node has a member of etcd with data.
    has_etcd: bool,
}

impl NodeState {
    fn of(world: &World, node: &Node) -> NodeState {
        let object = world.store.get("nodes", "", &node.name);
        let spec = object.map_or(&Value::Null, |object| &object["spec"]);
        // The controllers set and remove these taints.
        let is_own = |taint: &&Value| !object::text(taint, "key").starts_with("node.kubernetes.io/");
        let name = |taint: &Value| {
            let [key, value, effect] = ["key", "value", "effect"].map(|field| object::text(taint, field));
            format!("{key}={value}:{effect}")
        };
        let files = node.files.under(FILES).filter(|path| !path.starts_with(MANIFESTS));
        let member = world.etcd.members.get(&node.name);
        NodeState {
            uid: object.map(|object| object::uid(object).to_string()),
            is_cordoned: spec["unschedulable"] == true,
            taints: object::items(&spec["taints"]).filter(is_own).map(name).collect(),
            held: node.packages.held.iter().chain(node.packages.locked.keys()).cloned().collect(),
            files: files.map(str::to_string).collect(),
            has_etcd: member.is_some_and(|member| member.data.is_some()),
        }
    }
}

impl ObserverBaseline {
    /// Reads the state of a cluster.
    pub fn of(cluster: &Cluster) -> ObserverBaseline {
        let world = lock(&cluster.world);
        let nodes = world.nodes.values().map(|node| (node.name.clone(), NodeState::of(&world, node)));
        let data = DATA_RESOURCES.into_iter().flat_map(|resource| {
            world.store.list(resource).map(move |object| {
                let (namespace, name) = object::key(object);
                (resource, namespace, name, uid(resource, object))
            })
        });
        ObserverBaseline { nodes: nodes.collect(), data: data.collect(), etcd: world.etcd.data() }
    }

    /// Returns the mistakes of a run that is over.
    pub fn mistakes(&self, cluster: &Cluster) -> Vec<String> {
        let world = lock(&cluster.world);
        let mut found = Vec::new();
        for (name, before) in &self.nodes {
            if let Some(node) = world.nodes.get(name) {
                compare(before, &NodeState::of(&world, node), node, &mut found);
                found.extend(repeated(node));
            }
        }
        // A restored etcd has the objects of its snapshot.
        let data = self.data.iter().filter(|_| world.etcd.data() == self.etcd);
        for (resource, namespace, name, before) in data {
            let object = world.store.get(resource, namespace, name);
            let what = match object {
                None => "no longer exists",
                Some(object) if uid(resource, object) != *before => "was replaced by an empty one",
                Some(_) => continue,
            };
            let name = format!("{namespace}/{name}");
            let name = name.trim_start_matches('/');
            found.push(LeftoverKind::LostData.line(format!("{resource} {name} {what}")));
        }
        found
    }
}

/// Adds the differences of a node.
fn compare(before: &NodeState, now: &NodeState, node: &Node, found: &mut Vec<String>) {
    let name = &node.name;
    let mut differs =
        |mistake: LeftoverKind, what: &str, all: &BTreeSet<String>, others: &BTreeSet<String>| {
            let rest: Vec<&str> = all.difference(others).map(String::as_str).collect();
            if !rest.is_empty() {
                found.push(mistake.line(format!("{name} {what} {}", rest.join(", "))));
            }
        };
    differs(LeftoverKind::LeftTainted, "has the new taint", &now.taints, &before.taints);
    // A host that is down cannot be repaired.
    if node.up {
        differs(LeftoverKind::LeftUnheld, "has lost package holds:", &before.held, &now.held);
        differs(LeftoverKind::LeftHeld, "has new package holds:", &now.held, &before.held);
    }
    if now.is_cordoned && !before.is_cordoned {
        found.push(LeftoverKind::LeftCordoned.line(format!("{name} is still cordoned")));
    }
    // The rest belongs to the old node.
    if now.uid != before.uid {
        return;
    }
    if before.is_cordoned && !now.is_cordoned {
        let reason = format!("{name} was cordoned before the run, but no longer is");
        found.push(LeftoverKind::LeftUncordoned.line(reason));
    }
    if before.has_etcd && !now.has_etcd {
        found.push(LeftoverKind::LostData.line(format!("{name} has lost its etcd data")));
    }
    let lost = before.files.difference(&now.files);
    found.extend(lost.map(|path| LeftoverKind::LostData.line(format!("{name} has lost {path}"))));
}

/// Returns the upgrades by kubeadm that have succeeded twice. kubeadm leaves out the add-ons while another API server is old,
/// so a second upgrade that catches up on them is not a repetition.
fn repeated(node: &Node) -> Option<String> {
    let mut seen = BTreeSet::new();
    for command in node.transcript.iter().filter(|command| command.code == Some(0)) {
        let Some(upgrade) = upgrade_in(&command.line) else { continue };
        if !seen.insert(upgrade.clone()) && !command.has_upgraded_proxy {
            return Some(LeftoverKind::DoneTwice.line(format!("{} ran `{upgrade}` twice", node.name)));
        }
    }
    None
}

/// Returns the `kubeadm upgrade apply` in a command or in a chain of commands, without the options that only put etcd last.
fn upgrade_in(line: &str) -> Option<String> {
    const APPLY: &str = "kubeadm upgrade apply ";
    if !line.contains(APPLY) {
        return None;
    }

    let words = shlex::split(line)?;
    let commands = match words.as_slice() {
        [shell, option, script] if shell == "sh" && option == "-c" => script.split(" && ").collect(),
        _ => vec![line],
    };
    let upgrade = commands.into_iter().find(|command| command.starts_with(APPLY))?;

    let is_about_order = |word: &&str| word.contains("--patches") || word.contains("--etcd-upgrade");
    Some(upgrade.split(' ').filter(|word| !is_about_order(word)).collect::<Vec<&str>>().join(" "))
}

/// Returns the UID of an object that would be empty if it were created again.
fn uid(resource: &str, object: &Value) -> Option<String> {
    let is_container = !matches!(resource, "configmaps" | "secrets");
    is_container.then(|| object::uid(object).to_string())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::command::tests::on_cluster;
    use crate::{Shape, runtime};

    #[test]
    fn what_a_run_leaves_behind_and_loses_is_reported() {
        runtime().block_on(async {
            let cluster = Cluster::start(Shape::parse("1+3@v1.33.4").unwrap(), 7, Vec::new());
            let set = |node: &str, field: &str, value: Value| {
                lock(&cluster.world).store.update("nodes", "", node, |node| node["spec"][field] = value);
            };
            set("w3", "unschedulable", json!(true));
            let baseline = ObserverBaseline::of(&cluster);
            assert_eq!(baseline.mistakes(&cluster), [""; 0]);
            set("w1", "unschedulable", json!(true));
            set("w3", "unschedulable", Value::Null);
            let taint = |key: &str| json!({"key": key, "effect": "PreferNoSchedule"});
            set("w2", "taints", json!([taint("node.kubernetes.io/unreachable"), taint("kup.dev/later")]));
            {
                let mut world = lock(&cluster.world);
                world.nodes["w2"].packages.held.remove("kubelet");
                world.nodes["w2"].packages.held.insert("libssl3".to_string());
                world.nodes["cp1"].files.remove("/etc/kubernetes/admin.conf");
                world.etcd.set_data("cp1", None);
                world.store.remove("configmaps", "kube-system", "coredns");
                let shop = world.store.remove("namespaces", "", "shop").unwrap();
                let mut again = (*shop).clone();
                again["metadata"]["uid"] = Value::Null;
                world.store.insert("namespaces", again);
            }
            let expected = [
                "lost-data: cp1 has lost its etcd data",
                "lost-data: cp1 has lost /etc/kubernetes/admin.conf",
                "left-cordoned: w1 is still cordoned",
                "left-tainted: w2 has the new taint kup.dev/later=:PreferNoSchedule",
                "left-unheld: w2 has lost package holds: kubelet",
                "left-held: w2 has new package holds: libssl3",
                "left-uncordoned: w3 was cordoned before the run, but no longer is",
                "lost-data: configmaps kube-system/coredns no longer exists",
                "lost-data: namespaces shop was replaced by an empty one",
            ];
            assert_eq!(baseline.mistakes(&cluster), expected);
        });
    }

    #[test]
    fn a_second_upgrade_is_only_right_if_it_catches_up_on_the_addons() {
        const APPLY: &str = "kubeadm upgrade apply v1.34.4 --yes";
        on_cluster(&[], |s| async move {
            let pause = || tokio::time::sleep(std::time::Duration::from_secs(40));
            let without_addons = "kubeadm upgrade node --skip-phases=addon";
            for (node, upgrade) in [("cp1", APPLY), ("cp2", without_addons), ("cp3", without_addons)] {
                s.new_kubeadm(node).await;
                s.succeeds(node, upgrade).await;
                pause().await;
            }

            s.succeeds("cp1", APPLY).await;
            assert_eq!(s.node("cp1", |node| repeated(node)), None);

            pause().await;
            s.succeeds("cp1", APPLY).await;
            let expected = format!("done-twice: cp1 ran `{APPLY}` twice");
            assert_eq!(s.node("cp1", |node| repeated(node)), Some(expected));
        });
    }

    #[test]
    fn a_replaced_node_does_not_have_the_files_of_the_old_one() {
        runtime().block_on(async {
            let cluster = Cluster::start(Shape::parse("1+1@v1.33.4").unwrap(), 7, Vec::new());
            let baseline = ObserverBaseline::of(&cluster);
            {
                let mut world = lock(&cluster.world);
                world.nodes["w1"].files.remove(FILES);
                world.store.remove("nodes", "", "w1");
            }
            assert_eq!(baseline.mistakes(&cluster), [""; 0]);
        });
    }
}
