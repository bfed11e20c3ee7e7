//! Copies a cluster into a shape file, so that `--sim` can simulate a similar one. This reads nodes, pods, persistent volumes and
//! disruption budgets through the API. It never reads Secrets, and logs in to no node.

mod anonymous;
mod nodes;
mod text;
mod workloads;

use std::collections::{BTreeMap, BTreeSet};

use engine::problem::{Class, Failure};
use k8s_openapi::api::core::v1::{Node, Pod};
use sim::Shape;
use stdlib::drain_forecast::Volumes;
use stdlib::inventory::{each_object, guess};

pub use self::anonymous::hide_names;
pub(crate) use self::nodes::shape;
pub(crate) use self::text::text;
use self::workloads::Pods;
use super::shortened;

/// How many names a note contains.
const MAX_NAMES: usize = 5;

/// The Node objects by name.
type Nodes = BTreeMap<String, Node>;

/// A copy of a cluster.
#[derive(Debug)]
pub struct Copied {
    /// The copy.
    pub shape: Shape,
    /// How the copy differs from the cluster.
    pub differences: Differences,
}

/// The differences between a cluster and its copy, each with the nodes or workloads.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Differences(BTreeMap<&'static str, BTreeSet<String>>);

impl Differences {
    fn add(&mut self, difference: &'static str, name: impl Into<String>) {
        self.0.entry(difference).or_default().insert(name.into());
    }

    /// Returns one sentence for each difference.
    pub fn sentences(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|(difference, names)| {
            format!("{difference}: {}", shortened(names.iter().cloned(), MAX_NAMES).join(", "))
        })
    }
}

/// Copies a cluster.
pub(crate) async fn copy(kube: &kube::Client) -> Result<Copied, Failure> {
    let inventory = guess(kube).await?;
    let mut nodes = BTreeMap::new();
    let mut budgets = Vec::new();
    let mut differences = Differences::default();
    each_object("list the nodes", kube, |mut node: Node| {
        // The copy has no cordoned nodes.
        node.spec.get_or_insert_default().unschedulable = None;
        nodes.insert(node.metadata.name.clone().unwrap_or_default(), node);
    })
    .await?;
    each_object("list the PDBs", kube, |budget| budgets.push(budget)).await?;
    let volumes = match Volumes::read(kube).await {
        Err(failure) if failure.class == Class::Final => {
            differences.add("the copy has no local volumes", failure.message);
            Volumes::default()
        }
        volumes => volumes?,
    };

    let mut pods = Pods::new(budgets, volumes);
    each_object("list the pods", kube, |pod: Pod| pods.add(pod, &nodes, &mut differences)).await?;
    let mut shape = nodes::shape(&inventory, &nodes, pods.etcd_servers.len(), &mut differences)?;
    pods.describe(&mut shape, &nodes, &mut differences);
    Ok(Copied { shape, differences })
}

#[cfg(test)]
mod tests {
    use sim::Cluster;

    use super::*;

    fn copied(shape: &str) -> Copied {
        let shape = match shape.contains('=') {
            true => Shape::from_toml(shape),
            false => Shape::parse(shape),
        };
        sim::runtime().block_on(async {
            let cluster = Cluster::start(shape.unwrap(), 7, Vec::new());
            copy(&cluster.client()).await.unwrap()
        })
    }

    /// Nodes with and without default names, and workloads with everything that matters for a drain.
    const CLUSTER: &str = r#"# A copy of a cluster, from `kup capture`. `kup doc shapes` explains the fields.
version = "v1.33.4"
control_plane = 3
control_plane_nodes = ["master-a", "master-b", "master-c"]

[[pool]]
name = "gpu"
count = 2
cpu = "31850m"
memory = "120Gi"
taints = ["nvidia.com/gpu=present:NoSchedule"]
gpu = 8
version = "v1.32.9"

[[pool]]
name = "web"
count = 4
nodes = ["node-17.example.com", "node-18.example.com", "node-20.example.com", "node-21.example.com"]
labels = { "example.com/team" = "shop" }
zones = ["a", "b"]

[[workload]]
name = "agent"
namespace = "monitoring"
kind = "DaemonSet"
cpu = "100m"
memory = "128Mi"
pools = ["gpu", "web"]

[[workload]]
name = "llm"
namespace = "shop"
replicas = 2
gpu = 8
pools = ["gpu"]
startup = "2m"

[[workload]]
name = "queue"
namespace = "shop"
kind = "StatefulSet"
replicas = 3
cpu = "1500m"
memory = "2Gi"
one_per_node = true
emptydir = true
local_volumes = ["node-21.example.com", "node-17.example.com", "node-18.example.com"]
grace_period = "5m"

[[workload]]
name = "shell"
namespace = "shop"
kind = "Pod"

[[workload]]
name = "web"
namespace = "shop"
replicas = 4

[[budget]]
name = "all"
namespace = "shop"
workloads = ["llm", "web"]
min_available = "75%"

[[budget]]
name = "queue"
namespace = "shop"
max_unavailable = 1
"#;

    #[test]
    fn a_copy_of_a_simulated_cluster_has_the_same_shape() {
        let copy = copied(CLUSTER);
        assert_eq!(text(&copy.shape), CLUSTER);
        assert_eq!(copy.shape, Shape::from_toml(CLUSTER).unwrap());
        assert_eq!(copy.differences, Differences::default());
    }

    #[test]
    fn a_copy_of_the_default_cluster_has_its_shop() {
        for shape in
            ["3+5@v1.33.4", "1+2@v1.33.4+k3s1", "3+1@v1.33.4+rke2r1", "0+3@v1.33.4-eks", "1+0@v1.34.2"]
        {
            let first = text(&copied(shape).shape);
            assert!(
                first.contains("name = \"db\"\nnamespace = \"shop\"\nkind = \"StatefulSet\"\nreplicas = 3\n"),
                "{first}"
            );
            assert_eq!(text(&copied(&first).shape), first, "{shape}");
        }
        let external = "version = \"v1.33.4\"\ncontrol_plane = 1\netcd = { hosts = 3 }\n";
        assert!(text(&copied(external).shape).contains("etcd = { hosts = 3, packages = \"apt\" }\n"));
    }

    #[test]
    fn an_anonymous_copy_has_no_names() {
        let mut shape = copied(CLUSTER).shape;
        hide_names(&mut shape);
        let hidden = text(&shape);
        for name in ["master", "node-17", "example.com", "web", "llm", "queue", "monitoring", "shop"] {
            assert!(!hidden.contains(name), "{name} is in\n{hidden}");
        }
        let copy = Shape::from_toml(&hidden).unwrap();
        assert_eq!((copy.workers(), copy.budgets[0].workloads.len()), (6, 2));
    }

    #[test]
    fn differences_are_named() {
        let mut differences = Differences::default();
        (1..=7).for_each(|number| differences.add("cordoned", format!("w{number}")));
        let sentences: Vec<String> = differences.sentences().collect();
        assert_eq!(sentences, ["cordoned: w1, w2, w3, w4, w5, 2 more"]);
    }
}
