//! Tests verbs on the simulated cluster, for example drains: pods take time to end, disruption
//! budgets apply, and replacements start on other nodes.

use std::time::Duration;

use dsl::value::Value;
use engine::inventory::PackageManager;
use engine::problem::Failure;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{Api, DynamicObject, ListParams, Patch, PatchParams, PostParams};
use kube::core::{ApiResource, GroupVersionKind};
use runtime::action::{Check, Context};
use serde_json::{Value as Json, json};
use sim::{Cluster, Fault, Shape};

use crate::inventory;
use crate::testing::{finish, with};

/// A simulated cluster, and the wait reasons that its steps reported.
struct Scenario {
    cluster: Cluster,
    reasons: Vec<String>,
}

/// Runs a test on the simulated cluster `3+5@v1.33.4`.
fn simulate<F: Future<Output = ()>>(faults: &[&str], scenario: impl FnOnce(Scenario) -> F) {
    sim::runtime().block_on(async {
        let faults = faults.iter().map(|fault| Fault::parse(fault).unwrap()).collect();
        let cluster = Cluster::start(Shape::parse("3+5@v1.33.4").unwrap(), 7, faults);
        scenario(Scenario { cluster, reasons: Vec::new() }).await;
    });
}

impl Scenario {
    async fn context(&self, node: &str, args: &[(&str, Value)]) -> Context {
        let ports = self.cluster.ports();
        let inventory = inventory::read(&ports, None, &[]).await.unwrap();
        with(ports, inventory, node, args)
    }

    /// Runs a verb as the driver does, with a timeout of ten minutes.
    async fn run(&mut self, verb: &str, node: &str, args: &[(&str, Value)]) -> Result<Value, Failure> {
        let actions = crate::actions();
        let action = actions.get(verb).unwrap();
        let cx = self.context(node, args).await;
        let before = match action.check(&cx).await? {
            Check::Done(text) => return Ok(Value::Text(text.to_string())),
            Check::Needs { undo_state: before, .. } => before,
        };
        let end = cx.ports.clock.now() + Duration::from_secs(600);
        let waits = |reason: &str| {
            if self.reasons.last().is_none_or(|last| last != reason) {
                self.reasons.push(reason.to_string());
            }
            cx.ports.clock.now() < end
        };
        if let Some(value) = finish(&**action, &cx, &before, waits).await? {
            return Ok(value);
        }
        action.undo(&cx, &before).await?;
        Err(Failure::last("it took too long"))
    }

    async fn node(&self, name: &str) -> Node {
        Api::<Node>::all(self.cluster.client()).get(name).await.unwrap()
    }

    async fn cordoned(&self, name: &str) -> bool {
        self.node(name).await.spec.unwrap().unschedulable.unwrap_or_default()
    }

    /// Returns the number of pods in the namespace `shop` on a node.
    async fn shop(&self, node: &str) -> usize {
        let api = Api::<Pod>::namespaced(self.cluster.client(), "shop");
        let params = ListParams::default().fields(&format!("spec.nodeName={node}"));
        api.list(&params).await.unwrap().items.len()
    }
}

#[test]
fn the_inventory_of_a_simulated_cluster_is_complete() {
    simulate(&[], |s| async move {
        let inventory = inventory::read(&s.cluster.ports(), None, &[]).await.unwrap();
        let names: Vec<&str> = inventory.nodes.keys().map(String::as_str).collect();
        assert_eq!(names, ["cp1", "cp2", "cp3", "w1", "w2", "w3", "w4", "w5"]);
        assert!(!inventory.cluster.is_empty());
        assert_eq!(inventory.version, Some("v1.33.4".parse().unwrap()));
        for node in inventory.nodes.values() {
            let control_plane = node.name.starts_with("cp");
            assert_eq!((node.control_plane, node.etcd), (control_plane, control_plane), "{}", node.name);
            assert!(node.ready && node.packages == Some(PackageManager::Apt), "{}", node.name);
        }
    });
}

#[test]
fn the_preflight_checks_pass_on_a_fresh_cluster() {
    simulate(&[], |mut s| async move {
        let to = |version: &str| Value::Version(version.parse().unwrap());
        let text = s.run("check nodes ready", "", &[]).await.unwrap();
        assert_eq!(text, Value::Text("8 nodes Ready".into()));
        let text = s.run("check disruption budgets", "", &[]).await.unwrap();
        assert_eq!(text, Value::Text("2 PDBs can be satisfied".into()));
        let args = [("to", to("v1.34.4")), ("within", Value::Word("minor".into()))];
        let text = s.run("check version skew", "", &args).await.unwrap().to_string();
        assert!(text.starts_with("v1.33.4 to v1.34.4, a minor upgrade"), "{text}");
        let text = s.run("check versions", "", &[("are", to("v1.33.4"))]).await.unwrap();
        assert_eq!(text, Value::Text("8 nodes and the control plane run v1.33.4".into()));
        let text = s.run("check packages", "", &[("version", to("v1.34.4"))]).await.unwrap();
        assert_eq!(text, Value::Text("v1.34.4 packages are available on 8 nodes".into()));
        let failure = s.run("check packages", "", &[("version", to("v1.34.99"))]).await.unwrap_err();
        assert!(failure.message.contains("no packages for v1.34.99; the newest is v1.34."), "{failure:?}");
    });
}

#[test]
fn a_fresh_cluster_is_healthy_in_every_scope() {
    simulate(&[], |mut s| async move {
        for scope in ["node", "control_plane", "cluster"] {
            for node in ["cp2", "w1"] {
                let value = s.run("wait healthy", node, &[("scope", Value::Word(scope.into()))]).await;
                assert!(value.is_ok_and(|value| value.to_string().ends_with("healthy")), "{:?}", s.reasons);
            }
        }
        assert!(
            s.reasons.iter().all(|r| r.starts_with("checking the") || r.contains("stable")),
            "{:?}",
            s.reasons
        );
    });
}

#[test]
fn a_drain_with_budgets_evicts_in_rounds() {
    simulate(&[], |mut s| async move {
        for node in ["w1", "w2", "w3"] {
            assert!(s.shop(node).await > 0, "{node}");
            let value = s.run("drain", node, &[]).await.unwrap();
            assert!(value.to_string().contains("evicted"), "{value}");
            assert_eq!(s.shop(node).await, 0, "{node}");
            assert!(s.cordoned(node).await, "{node}");
        }
        s.run("uncordon", "w1", &[]).await.unwrap();
        assert!(!s.cordoned("w1").await);
        assert!(s.cordoned("w2").await);
    });
}

#[test]
fn a_blocked_drain_is_reported_and_undone() {
    simulate(&["F26@w1"], |mut s| async move {
        let failure = s.run("check disruption budgets", "", &[]).await.unwrap_err();
        assert_eq!(failure.message, "PDB default/stubborn-w1 allows 0 pods to be unavailable");
        let failure = s.run("drain", "w1", &[]).await.unwrap_err();
        assert_eq!(failure.message, "it took too long");
        let last = s.reasons.last().unwrap();
        let why = "PDB default/stubborn-w1 allows no disruptions: 1 healthy, 1 required <- it never allows its only pod to be evicted";
        assert_eq!(last, &format!("pod default/stubborn-w1-0 <- {why}"));
        assert_eq!(s.shop("w1").await, 0);
        assert!(!s.cordoned("w1").await);
    });
}

#[test]
fn a_node_that_a_user_cordoned_stays_cordoned() {
    simulate(&[], |mut s| async move {
        let api = Api::<Node>::all(s.cluster.client());
        let patch = json!({ "spec": { "unschedulable": true } });
        api.patch("w1", &PatchParams::default(), &Patch::Strategic(&patch)).await.unwrap();
        s.run("drain", "w1", &[]).await.unwrap();
        assert_eq!(s.shop("w1").await, 0);
        let text = s.run("uncordon", "w1", &[]).await.unwrap();
        assert!(
            text.to_string()
                .contains("; warning: w1 stays unschedulable until you run `kubectl uncordon w1`"),
            "{text}"
        );
        assert!(s.cordoned("w1").await);
    });
}

/// A manifest file with one DaemonSet, and its API.
struct Release {
    file: tempfile::NamedTempFile,
    daemons: Api<DynamicObject>,
}

impl Release {
    /// Installs the old release as `kubectl apply` does, with the same field manager and annotation.
    async fn installed(s: &Scenario, old: &Json) -> Release {
        let kind = ApiResource::from_gvk(&GroupVersionKind::gvk("apps", "v1", "DaemonSet"));
        let daemons = Api::namespaced_with(s.cluster.client(), "shop", &kind);
        let mut object = old.clone();
        object["metadata"]["annotations"] =
            json!({ "kubectl.kubernetes.io/last-applied-configuration": old.to_string() });
        let params =
            PostParams { field_manager: Some("kubectl-client-side-apply".into()), ..PostParams::default() };
        daemons.create(&params, &serde_json::from_value(object).unwrap()).await.unwrap();
        Release { file: tempfile::NamedTempFile::new().unwrap(), daemons }
    }

    /// Writes another release to the file, and returns the arguments for `apply manifest`.
    fn args(&self, new: &Json, conflicts: &str) -> [(&'static str, Value); 3] {
        std::fs::write(self.file.path(), new.to_string()).unwrap();
        [
            ("file", Value::Path(self.file.path().display().to_string())),
            ("namespace", Value::Text("shop".into())),
            ("conflicts", Value::Word(conflicts.into())),
        ]
    }

    async fn spec(&self) -> Json {
        self.daemons.get("cni").await.unwrap().data["spec"]["template"]["spec"].clone()
    }
}

fn cni(spec: Json) -> Json {
    let labels = json!({ "app": "cni" });
    json!({ "apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": { "name": "cni" },
        "spec": { "selector": { "matchLabels": labels }, "template": { "metadata": { "labels": labels }, "spec": spec } } })
}

#[test]
fn apply_removes_fields_of_an_older_file_and_undo_restores_them() {
    simulate(&[], |mut s| async move {
        let old = json!({ "hostNetwork": true, "containers": [{ "name": "old", "image": "cni:1" }] });
        let new = json!({ "containers": [{ "name": "new", "image": "cni:2" }] });
        let release = Release::installed(&s, &cni(old.clone())).await;
        let args = release.args(&cni(new.clone()), "refuse");
        let changes =
            "can be applied: DaemonSet shop/cni (removes hostNetwork, containers[old]; adds containers[new])";
        assert_eq!(s.run("check manifest", "", &args).await.unwrap().to_string(), changes);

        let actions = crate::actions();
        let cx = s.context("", &args).await;
        let apply = actions.get("apply manifest").unwrap();
        let Ok(Check::Needs { undo_state: before, .. }) = apply.check(&cx).await else {
            panic!("it has work")
        };
        s.run("apply manifest", "", &args).await.unwrap();
        assert_eq!(release.spec().await, new);
        let again = s.run("apply manifest", "", &args).await.unwrap();
        assert_eq!(again, Value::Text("DaemonSet shop/cni matches the manifest".into()));

        apply.undo(&cx, &before).await.unwrap();
        assert_eq!(release.spec().await, old);
        s.run("apply manifest", "", &args).await.unwrap();
        assert_eq!(release.spec().await, new, "also after an undo");
    });
}

#[test]
fn a_field_of_another_manager_is_a_conflict() {
    simulate(&[], |mut s| async move {
        let pod = |image: &str| cni(json!({ "containers": [{ "name": "main", "image": image }] }));
        let release = Release::installed(&s, &pod("cni:1")).await;
        let params = PatchParams { field_manager: Some("kubectl-set".into()), ..PatchParams::default() };
        let patch = json!({ "spec": { "template": { "spec": { "containers": [{ "name": "main", "image": "cni:mine" }] } } } });
        release.daemons.patch("cni", &params, &Patch::Strategic(&patch)).await.unwrap();
        let args = release.args(&pod("cni:2"), "refuse");
        let failure = s.run("check manifest", "", &args).await.unwrap_err();
        assert_eq!(
            failure.message,
            "fields of DaemonSet shop/cni conflict with other field managers: \
             .spec.template.spec.containers[name=\"main\"].image (\"kubectl-set\" using apps/v1)"
        );
        let args = release.args(&pod("cni:2"), "take");
        s.run("apply manifest", "", &args).await.unwrap();
        assert_eq!(release.spec().await["containers"][0]["image"], "cni:2");
    });
}
