//! On a small, healthy cluster, the plan is a promise: the run finishes, or kup refuses and its printed command finishes. The files
//! in `default_installs/` describe popular add-ons with their default values.

use std::collections::BTreeMap;

use fastrand::Rng;
use serde::Deserialize;
use serde_json::json;

use super::*;
use crate::support::{repository, side_by_side, tier};

/// The numbers of control plane nodes and of workers.
const SHAPES: [(usize, usize); 4] = [(1, 0), (1, 1), (3, 0), (1, 2)];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Addon {
    source: String,
    namespace: String,
    workload: Vec<Workload>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Workload {
    name: String,
    kind: Option<String>,
    replicas: Option<usize>,
    one_per_node: bool,
    on_control_plane: bool,
    emptydir: bool,
    pdb: Option<Value>,
    /// The API version of the PDB's controller.
    pdb_owner: Option<String>,
    webhook: Option<Value>,
}

impl Workload {
    fn objects(&self, namespace: &str) -> Vec<Value> {
        let metadata = json!({ "name": self.name, "namespace": namespace });
        let labels = json!({ "app": self.name, "app.kubernetes.io/part-of": namespace });
        let selector = json!({ "matchLabels": labels });
        let apart = json!([{ "topologyKey": "kubernetes.io/hostname", "labelSelector": selector }]);
        let pod = json!({
            "containers": [{ "name": "main", "image": "main:1" }],
            "volumes": self.emptydir.then(|| json!([{ "name": "tmp", "emptyDir": {} }])),
            "tolerations": self.on_control_plane.then(|| json!([{ "key": "node-role.kubernetes.io/control-plane", "operator": "Exists" }])),
            "affinity": self.one_per_node.then(|| json!({ "podAntiAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": apart } })),
        });
        let template = json!({ "metadata": { "labels": labels, "annotations": null }, "spec": pod });
        let mut all = vec![json!({
            "apiVersion": "apps/v1", "kind": self.kind.as_deref().unwrap_or("Deployment"), "metadata": metadata,
            "spec": { "replicas": self.replicas.unwrap_or(1), "selector": selector, "template": template },
        })];

        if let Some(limit) = &self.pdb {
            let mut pdb = json!({ "apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": metadata, "spec": limit });
            pdb["spec"]["selector"] = selector;
            let owner = |api| json!([{ "apiVersion": api, "kind": "Instance", "name": "default", "uid": "1", "controller": true }]);
            pdb["metadata"]["ownerReferences"] = json!(self.pdb_owner.as_ref().map(owner));
            all.push(pdb);
        }
        if let Some(webhook) = &self.webhook {
            all.push(json!({ "apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": { "selector": labels } }));
            let others = json!({ "key": "kubernetes.io/metadata.name", "operator": "NotIn", "values": [namespace, "kube-system"] });
            all.push(json!({
                "apiVersion": "admissionregistration.k8s.io/v1",
                "kind": format!("{}WebhookConfiguration", webhook["kind"].as_str().unwrap()),
                "metadata": { "name": self.name },
                "webhooks": [{
                    "name": format!("{}.example.org", self.name), "failurePolicy": webhook["policy"], "sideEffects": "None",
                    "admissionReviewVersions": ["v1"], "clientConfig": { "service": metadata },
                    "namespaceSelector": { "matchExpressions": [others] }, "objectSelector": {},
                    "rules": [{ "apiGroups": ["*"], "apiVersions": ["*"], "operations": ["CREATE"], "resources": [webhook["resource"]] }],
                }],
            }));
        }
        all
    }

    /// Returns whether its PDB can never be met on so few nodes. Such a cluster is not healthy.
    fn lacks_nodes(&self, nodes: usize) -> bool {
        self.one_per_node && self.pdb.is_some() && self.replicas.unwrap_or(1) > nodes
    }
}

fn addons() -> BTreeMap<String, Addon> {
    let mut all = BTreeMap::new();
    for file in std::fs::read_dir(repository().join("tests/workloads/default_installs")).unwrap() {
        let path = file.unwrap().path();
        let addon: Addon = toml::from_str(&std::fs::read_to_string(&path).unwrap()).unwrap();
        assert!(addon.source.starts_with("https://"), "{path:?}");
        all.insert(path.file_stem().unwrap().to_string_lossy().into_owned(), addon);
    }
    all
}

/// Returns a cluster with some add-ons, and with a database whose client exits without it.
fn cluster(addons: &[&Addon], (control_plane, workers): (usize, usize)) -> Kup {
    let mut objects = Vec::new();
    for addon in addons {
        let nodes = if workers == 0 { control_plane } else { workers };
        let healthy = addon.workload.iter().filter(|workload| !workload.lacks_nodes(nodes));
        objects.extend(healthy.flat_map(|workload| workload.objects(&addon.namespace)));
    }

    let objects = json!({ "apiVersion": "v1", "kind": "List", "items": objects });
    let pool =
        if workers > 0 { format!("pool = [{{ name = \"w\", count = {workers} }}]\n") } else { String::new() };
    let shop = r#"[{ name = "db", kind = "StatefulSet", startup = "1m" }, { name = "wiki", needs = "db" }]"#;
    let text = format!(
        "version = \"v1.36.7\"\ncontrol_plane = {control_plane}\nworkload = {shop}\n{pool}objects = '''\n{objects}\n'''\n"
    );
    Kup::new().with("c.toml", text)
}

/// The only add-on for which kup prints no command: its PDBs need a second pod, which takes a kubectl annotation.
const NEEDS_KUBECTL: &str = "knative-serving";

/// Follows the kubectl hints for that add-on. Returns whether there were any.
fn annotate(kup: &Kup, said: &str) -> bool {
    let old = std::fs::read_to_string(kup.path("c.toml")).unwrap();
    let mut text = old.clone();
    for name in ["activator", "webhook"] {
        if said
            .contains(&format!("`kubectl annotate deployment {name} -n {NEEDS_KUBECTL} kup.dev/surge=true"))
        {
            let start = r#""kind":"Deployment","metadata":{"#;
            let own = format!(r#""name":"{name}","namespace":"{NEEDS_KUBECTL}""#);
            let annotated = format!(r#"{start}"annotations":{{"kup.dev/surge":"true"}},{own}"#);
            text = text.replace(&format!("{start}{own}"), &annotated);
        }
    }
    std::fs::write(kup.path("c.toml"), &text).unwrap();
    text != old
}

/// Upgrades a cluster as a user would. Returns how the promise was broken.
fn broken_promise(kup: &Kup) -> Option<String> {
    let mut line = "upgrade v1.37.4 --sim c.toml".to_string();
    let mut ran = kup.run(&format!("{line} --yes"));
    for _ in 0..2 {
        if ran.code != 4 || kup.state().join("runs").exists() {
            break;
        }
        match (annotate(kup, &ran.stderr), printed_command(&ran.stderr)) {
            (_, Some(printed)) => line = printed.replace(" --yes", ""),
            (true, None) => {}
            (false, None) => break,
        }
        ran = kup.run(&format!("{line} --yes"));
    }
    (ran.code != 0).then(|| ran.stdout + &ran.stderr)
}

#[test]
fn each_addon_keeps_the_promise_on_each_small_cluster() {
    let addons = addons();
    assert!(addons.len() >= 12);
    let cases = tier::sample(addons.iter().flat_map(|addon| SHAPES.map(|shape| (addon, shape))), 15);
    let broken = side_by_side(&cases, |((name, addon), shape)| {
        Vec::from_iter(
            broken_promise(&cluster(&[addon], *shape)).map(|said| format!("{name} on {shape:?}: {said}")),
        )
    });
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn addons_keep_the_promise_together() {
    let addons = addons();
    let broken = side_by_side(&tier::seeds(35), |seed| {
        let mut random = Rng::with_seed(*seed);
        let (names, chosen): (Vec<&String>, Vec<&Addon>) =
            addons.iter().filter(|_| random.usize(..3) == 0).unzip();
        let shape = random.choice(SHAPES).unwrap();
        let said = broken_promise(&cluster(&chosen, shape));
        Vec::from_iter(said.map(|said| format!("KUP_SEED={seed}: {names:?} on {shape:?}: {said}")))
    });
    assert!(broken.is_empty(), "{}", broken.join("\n"));
}

#[test]
fn a_pdb_that_its_owner_never_lifts_blocks_the_plan_of_a_single_node() {
    let kup = cluster(&[&addons()["calico"]], (1, 0));
    let bypass = "--set bypass_pdbs=calico-system/calico-apiserver";
    let minor = kup.run("plan v1.37.4 --sim c.toml").exits(4).says(bypass);
    assert!(
        !minor.stderr.contains("in_place") && !minor.stderr.contains("kubectl patch"),
        "{}",
        minor.stderr
    );

    kup.run("plan v1.36.8 --sim c.toml").exits(4).says("--set in_place=true");
    kup.run("upgrade v1.36.8 --sim c.toml --set in_place=true --yes").exits(0);
}

#[test]
fn the_printed_command_allows_only_the_listed_emptydirs() {
    let kup = cluster(&[&addons()["traefik"]], (1, 1));
    let plan =
        kup.run("plan v1.37.4 --sim c.toml").exits(4).says("hint: `--accept data-loss@traefik/traefik --why");
    let line = printed_command(&plan.stderr).unwrap();
    assert!(line.contains("--accept data-loss@traefik/traefik") && !line.contains("emptydir"), "{line}");
}

#[test]
fn a_webhook_may_cover_its_own_pods_and_an_object_may_have_a_generated_name() {
    let kup = cluster(&[&addons()["kyverno"]], (1, 2));
    let text = std::fs::read_to_string(kup.path("c.toml")).unwrap();
    let job = r#""items":[{"apiVersion":"batch/v1","kind":"Job","metadata":{"generateName":"hook-"}},"#;
    let text =
        text.replace(r#"["kyverno","kube-system"]"#, r#"["kube-system"]"#).replace(r#""items":["#, job);
    let plan = kup.with("c.toml", text).run("plan v1.37.4 --sim c.toml --set emptydir=delete");
    assert!(matches!(plan.code, 0 | 4) && !plan.all().contains("no ready endpoint"), "{}", plan.stderr);
}

#[test]
fn kubeadm_leaves_a_replaced_addon_alone() {
    let proxy = |selector| {
        format!(
            "{{ apiVersion: apps/v1, kind: DaemonSet, metadata: {{ name: kube-proxy, namespace: kube-system }}, spec: {{ template: {{ spec: {{ nodeSelector: {{ {selector} }} }} }} }} }}"
        )
    };
    let dns = "{ apiVersion: apps/v1, kind: Deployment, metadata: { name: coredns, namespace: kube-system }, spec: { \
        selector: { matchLabels: { chart: coredns } }, template: { metadata: { labels: { chart: coredns } } } } }";
    for (object, options, said) in [
        (proxy("non-calico: yes-please"), "", Some("skips the addon/kube-proxy phase")),
        (dns.to_string(), "", Some("skips the addon/coredns phase")),
        (
            proxy("kubernetes.io/os: linux"),
            "--set skip_phases=addon/kube-proxy",
            Some("was not upgraded because of"),
        ),
        (proxy("kubernetes.io/os: linux"), "", None),
    ] {
        let kup = Kup::new().with("c.toml", format!("{}objects = '{object}'\n", shape(1, &[])));
        let ran = kup.run(&format!("upgrade v1.34.2 --sim c.toml --yes {options}")).exits(0);
        let all = ran.stdout + &ran.stderr;
        assert!(said.map_or(!all.contains("skips the addon"), |said| all.contains(said)), "{object}: {all}");
    }
}

#[test]
fn without_workers_each_hop_has_a_canary() {
    let job = "std/kubeadm-hops --set target=v1.37.4 --set canary_question=Healthy? --yes";
    let upgrades = |ran: &crate::support::Ran| -> Vec<String> {
        let is_upgrade = |event: &&Value| {
            let action = event["action"].as_str().unwrap_or_default();
            event["type"] == "step_done" && event["changed"] == true && action.starts_with("kubeadm upgrade")
        };
        ran.json().iter().filter(is_upgrade).map(|event| event["node"].as_str().unwrap().into()).collect()
    };

    let kup = Kup::new();
    assert_eq!(upgrades(&kup.run(&format!("run {job} --sim 3+0@v1.35.3 --json")).exits(3)), ["cp1"]);
    let approve = format!("approve {} --yes --json", crate::cli::run_id(&kup));
    assert_eq!(upgrades(&kup.run(&approve).exits(3)), ["cp2", "cp3", "cp1"]);

    // With workers, one of them is the canary.
    let ran = Kup::new().run(&format!("run {job} --sim 3+2@v1.35.3 --json")).exits(3);
    assert_eq!(upgrades(&ran), ["cp1", "cp2", "cp3", "cp1", "cp2", "cp3", "w1"]);
}

#[test]
fn without_workers_the_first_control_plane_node_is_the_canary() {
    let settings = "--set soak=30m --set canary_question=Healthy? --set canary_pods=true";
    for job in [
        "std/kubeadm-minor --set target=v1.37.4 --sim 3+0@v1.36.8",
        "std/kubeadm-patch --set target=v1.36.8 --sim 3+0@v1.36.7",
        "std/node-reboot --set always=true --sim 3+0@v1.36.8",
        "std/k3s --set target=v1.37.4+k3s1 --sim 3+0@v1.36.8+k3s1",
    ] {
        let kup = Kup::new();
        let ran = kup.run(&format!("run {job} {settings} --yes")).exits(3);
        let all = ran.stdout + &ran.stderr;
        assert!(all.contains("soaking for 30m") && all.contains("Healthy?"), "{job}: {all}");
        assert!(!all.contains("cp2 changes drain") && !all.contains("has no effect"), "{job}: {all}");
    }

    for shape in ["1+0", "1+1"] {
        let plan = Kup::new().run(&format!("plan v1.37.4 --sim {shape}@v1.36.8 {settings}")).exits(0);
        let all = plan.stdout + &plan.stderr;
        assert_eq!(all.matches("has no effect, because no node follows a canary").count(), 3, "{all}");
    }
}

#[test]
fn a_plan_without_a_forecast_is_not_ready() {
    let object = "{ apiVersion: apps/v1, kind: Deployment, metadata: { name: web, namespace: shop }, \
        spec: { template: { spec: { tolerations: unreadable } } } }";
    let text = format!("{}objects = '{object}'\n", shape(2, &[r#"name = "web""#]));
    let kup = Kup::new().with("c.toml", text);
    let blocker = "kup cannot tell whether the drains will finish";
    let plan = kup.run("plan v1.34.2 --sim c.toml").exits(4).says(blocker);

    let accepted = kup.run(&printed_command(&plan.stderr).unwrap());
    assert!(matches!(accepted.code, 0 | 4) && !accepted.stderr.contains(blocker), "{}", accepted.stderr);
}
