//! Creates the objects for the workloads and disruption budgets of a shape.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::fixed_objects::{self, workload};
use super::initial_objects::system_workloads;
use crate::node::symptoms::operator_budget::MANAGED;
use crate::object;
use crate::shape::{self, Budget, OperatingSystem, Provider, Shape, Spread, Workload, WorkloadKind};

impl Budget {
    fn object(&self) -> Value {
        let names = json!([{"key": "app", "operator": "In", "values": self.selected()}]);
        let mut spec = json!({"selector": {"matchExpressions": names}});
        // The merge leaves out the limit that the budget does not have.
        let limits = json!({"minAvailable": self.min_available, "maxUnavailable": self.max_unavailable});
        json_patch::merge(&mut spec, &limits);
        let mut object = fixed_objects::budget(&self.namespace, &self.name, spec);
        if let Some(domain) = &self.operator {
            object["metadata"]["labels"][format!("{domain}{MANAGED}")] = json!("true");
        }
        object
    }
}

impl Workload {
    fn object(&self, shape: &Shape) -> Value {
        let image = self.image.clone().unwrap_or_else(|| format!("{}:1", self.name));
        let mut object = workload(&format!("{:?}", self.kind), &self.namespace, &self.name, "app", &image);
        if matches!(self.kind, WorkloadKind::Deployment | WorkloadKind::StatefulSet) {
            object["spec"]["replicas"] = json!(self.replicas);
        }
        if self.kind == WorkloadKind::StatefulSet {
            object["spec"]["serviceName"] = json!(self.name);
        }
        self.add_pod_settings(shape, &mut object["spec"]["template"]["spec"]);
        self.mount_local_volumes(&mut object);
        if self.kind == WorkloadKind::Pod {
            let spec = object["spec"]["template"]["spec"].take();
            let status = json!({"phase": "Pending"});
            return json!({"apiVersion": "v1", "kind": "Pod", "metadata": object["metadata"], "spec": spec, "status": status});
        }
        object
    }

    fn add_pod_settings(&self, shape: &Shape, spec: &mut Value) {
        spec["terminationGracePeriodSeconds"] = json!(self.grace_period.as_secs());
        if self.emptydir {
            spec["volumes"] = json!([{"name": "data", "emptyDir": {}}]);
        }
        if self.one_per_node {
            let same = json!({"matchLabels": {"app": self.name}});
            spec["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] =
                json!([{"labelSelector": same, "topologyKey": "kubernetes.io/hostname"}]);
        }
        if let Some(spread) = self.spread {
            spec["topologySpreadConstraints"] = json!([{
                "maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule",
                "labelSelector": {"matchLabels": {"app": self.name}},
                "nodeTaintsPolicy": if spread == Spread::Hosts { "Ignore" } else { "Honor" },
            }]);
        }
        self.select_pools(shape, spec);
        let container = &mut spec["containers"][0];
        for (resource, amount) in [("cpu", &self.cpu), ("memory", &self.memory)] {
            if let Some(amount) = amount {
                container["resources"]["requests"][resource] = json!(amount);
            }
        }
        if self.gpu > 0 {
            container["resources"]["limits"]["nvidia.com/gpu"] = json!(self.gpu.to_string());
        }
        if !self.startup.is_zero() {
            container["startupProbe"]["initialDelaySeconds"] = json!(self.startup.as_secs());
        }
    }

    /// Lets the pods run on the nodes of their pools only, and tolerate the taints there.
    fn select_pools(&self, shape: &Shape, spec: &mut Value) {
        let pools: Vec<_> = shape.pools.iter().filter(|pool| self.pools.contains(&pool.name)).collect();
        if pools.is_empty() {
            return;
        }
        // The nodes of Karpenter have only its own label.
        let mut labels = vec![
            shape.managed.map_or("node.kubernetes.io/pool", Provider::pool_label),
            "karpenter.sh/nodepool",
        ];
        if pools.iter().any(|pool| pool.group.is_some()) {
            labels.push(shape::POOL_LABEL);
        }
        let term = |key| json!({"matchExpressions": [{"key": key, "operator": "In", "values": self.pools}]});
        let terms: Value = labels.into_iter().map(term).collect();
        spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] =
            json!({"nodeSelectorTerms": terms});
        if pools.iter().all(|pool| pool.os == OperatingSystem::Windows) {
            spec["nodeSelector"] = json!({"kubernetes.io/os": "windows"});
        }
        let taints = pools.iter().flat_map(|pool| &pool.taints);
        let keys: BTreeSet<&str> = taints.filter_map(|taint| taint.split(['=', ':']).next()).collect();
        if !keys.is_empty() {
            let tolerations = keys.into_iter().map(|key| json!({"key": key, "operator": "Exists"}));
            spec["tolerations"] = tolerations.collect();
        }
    }
}

impl Shape {
    /// Returns the namespaces and names of the workloads that belong to Kubernetes. The simulated cluster has them anyway.
    pub fn system_workloads(&self) -> BTreeSet<(String, String)> {
        system_workloads(self).iter().map(object::key).collect()
    }
}

/// Returns the objects of some workloads and of the budgets of a shape, with their namespaces.
pub(super) fn objects(shape: &Shape, workloads: &[Workload]) -> Vec<Value> {
    let namespaces: BTreeSet<&str> = workloads.iter().map(|workload| workload.namespace.as_str()).collect();
    let objects = namespaces.into_iter().map(fixed_objects::namespace);
    let objects = objects.chain(workloads.iter().flat_map(Workload::volume_objects));
    let objects = objects.chain(workloads.iter().map(|workload| workload.object(shape)));
    objects.chain(shape.budgets.iter().map(Budget::object)).collect()
}

#[cfg(test)]
mod tests {

    use crate::world::lock;
    use crate::{Cluster, Shape, runtime};

    const POOLS: &str = "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 2\ncpu = \"2\"\n\
        [[pool]]\nname = \"db\"\ncount = 2\ntaints = [\"team=db:NoSchedule\"]\n";

    /// Returns the nodes of all pods of an app, in order. The name of an unscheduled pod's node is empty.
    fn nodes(workload: &str) -> Vec<String> {
        let shape = Shape::from_toml(&format!("{POOLS}[[workload]]\nname = \"app\"\n{workload}")).unwrap();
        runtime().block_on(async {
            let cluster = Cluster::start(shape, 7, Vec::new());
            let world = lock(&cluster.world);
            assert_eq!(world.store.list_in("deployments", "shop").count(), 0, "the shop is not there");
            let pods = world.store.list_in("pods", "default");
            let mut nodes: Vec<String> = pods.map(|pod| crate::object::pod::node(pod).to_string()).collect();
            nodes.sort();
            nodes
        })
    }

    #[test]
    fn pods_run_where_their_workload_allows_it() {
        assert_eq!(nodes("replicas = 4\n"), ["w1", "w1", "w2", "w2"]);
        assert_eq!(nodes("replicas = 2\npools = [\"db\"]\n"), ["db1", "db2"]);
        assert_eq!(nodes("kind = \"DaemonSet\"\n"), ["w1", "w2"]);
        assert_eq!(nodes("kind = \"Pod\"\npools = [\"db\"]\n"), ["db1"]);
    }

    #[test]
    fn pods_run_on_the_nodes_of_their_local_volumes() {
        let set = "kind = \"StatefulSet\"\nreplicas = 3\nlocal_volumes = [\"w2\", \"w2\", \"w1\"]\n";
        assert_eq!(nodes(set), ["w1", "w2", "w2"]);
        assert_eq!(nodes("replicas = 2\nlocal_volumes = [\"w2\"]\n"), ["w2", "w2"]);
    }

    #[test]
    fn pods_without_room_are_not_scheduled() {
        assert_eq!(nodes("replicas = 3\none_per_node = true\n"), ["", "w1", "w2"]);
        assert_eq!(nodes("replicas = 3\ncpu = \"1500m\"\n"), ["", "w1", "w2"]);
        assert_eq!(nodes("replicas = 3\ncpu = \"1\"\n"), ["w1", "w1", "w2"]);
    }

    #[test]
    fn a_budget_counts_the_pods_of_its_workloads() {
        let text = "[[workload]]\nname = \"a\"\nreplicas = 3\n[[workload]]\nname = \"b\"\n\
            [[budget]]\nname = \"a\"\nmin_available = \"50%\"\n[[budget]]\nname = \"all\"\nworkloads = [\"a\", \"b\"]\nmax_unavailable = 1\n";
        let shape = Shape::from_toml(&format!("{POOLS}{text}")).unwrap();
        runtime().block_on(async {
            let cluster = Cluster::start(shape, 7, Vec::new());
            let world = lock(&cluster.world);
            let counts = |name: &str| {
                let status = &world.store.get("poddisruptionbudgets", "default", name).unwrap()["status"];
                (status["expectedPods"].as_u64().unwrap(), status["disruptionsAllowed"].as_u64().unwrap())
            };
            assert_eq!((counts("a"), counts("all")), ((3, 1), (4, 1)));
        });
    }

    #[test]
    fn mistakes_are_named() {
        for (wrong, why) in [
            ("[[workload]]\n", "needs a `name`"),
            (
                "[[workload]]\nname = \"a\"\n[[workload]]\nname = \"a\"\n",
                "two workloads are named `default/a`",
            ),
            ("[[workload]]\nname = \"a\"\nkind = \"Pod\"\nreplicas = 6\n", "`default/a` is a single pod"),
            ("[[workload]]\nname = \"a\"\ncpu = \"much\"\n", "`much` is not a valid quantity"),
            ("[[workload]]\nname = \"a\"\npools = [\"x\"]\n", "unknown pool `x`"),
            ("[[workload]]\nname = \"a\"\nlocal_volumes = [\"w9\"]\n", "unknown node `w9`"),
            (
                "[[workload]]\nname = \"a\"\nlocal_volumes = [\"w1\", \"w2\"]\n",
                "`local_volumes` needs one node",
            ),
            ("[[budget]]\nname = \"a\"\nmin_available = 1\n", "unknown workload `default/a`"),
            ("[[pool]]\nname = \"x\"\ncount = 2\nnodes = [\"a\"]\n", "2 nodes cannot have 1 names"),
            ("[[pool]]\nname = \"x\"\ncount = 1\nnodes = [\"A\"]\n", "`A` is not a valid node name"),
            (
                "[[workload]]\nname = \"a\"\n[[budget]]\nname = \"a\"\nmin_available = -1\n",
                "expected a number of at least 0, or a percentage such as \"25%\"",
            ),
            (
                "[[workload]]\nname = \"a\"\n[[budget]]\nname = \"a\"\n",
                "either `min_available` or `max_unavailable`",
            ),
        ] {
            let error = Shape::from_toml(&format!("{POOLS}{wrong}")).unwrap_err().to_string();
            assert!(error.contains(why), "{wrong}: {error}");
        }
    }
}
