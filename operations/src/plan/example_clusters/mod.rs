//! Judges a playbook without a cluster: plans it for small example clusters, and looks for schedules that break a law.
//! This needs no file and no network.

mod selection;

use std::collections::{HashMap, HashSet};

use dsl::diagnostic::{Diagnostic, Severity};
use dsl::program::{ArgumentRole, Effect, Param, ParamRole, Program, TaskBody, VerbKind};
use dsl::span::Span;
use dsl::value::{Minor, Type, Value, Version};
use engine::claim::ClaimName;
use engine::inventory::{Inventory, Node, PackageManager};
use engine::law::{self, Law};
use engine::params::{self, GivenValue};
use engine::plan::effects::{Certainty, HostChange, HostEffects};
use engine::plan::{self, Plan, Step};
use engine::pool_labels::GROUPS;
use engine::upgrade_path::ReleaseTable;
use engine::version_skew::KUBELET_SKEW;
use indexmap::IndexMap;
use stdlib::args::{UpgradeRange, VerbArgs, VersionSkewArgs};

use self::selection::NodeSelection;
use crate::plan::laws;
use crate::wording::count;

/// The numbers of nodes of an example cluster.
struct ExampleShape {
    /// Nodes with an API server. They also have etcd, unless it is external.
    control_plane: usize,
    /// Workers without GPUs.
    workers: usize,
    /// Workers with GPUs.
    gpu_workers: usize,
    /// Hosts of an external etcd.
    etcd: usize,
}

/// The clusters for which `kup check` plans a playbook. The smallest one comes first, because it has the shortest
/// schedules.
const SHAPES: [ExampleShape; 5] = [
    ExampleShape { control_plane: 1, workers: 1, gpu_workers: 0, etcd: 0 },
    ExampleShape { control_plane: 3, workers: 2, gpu_workers: 0, etcd: 0 },
    ExampleShape { control_plane: 3, workers: 2, gpu_workers: 2, etcd: 0 },
    ExampleShape { control_plane: 3, workers: 2, gpu_workers: 0, etcd: 3 },
    ExampleShape { control_plane: 5, workers: 2, gpu_workers: 0, etcd: 0 },
];

/// The cluster for playbooks that upgrade a managed control plane, which has no nodes.
const MANAGED: [ExampleShape; 1] = [ExampleShape { control_plane: 0, workers: 3, gpu_workers: 0, etcd: 0 }];

/// The modules for managed clusters.
const PROVIDERS: [&str; 3] = ["std/aks", "std/eks", "std/gke"];

/// The module whose verbs bring a cluster back to an older version.
const ROLLBACK: &str = "std/rollback";

/// The target version for playbooks that do not name one.
const TARGET: Version = Version { major: 1, minor: 34, patch: 4, pre: String::new(), vendor: String::new() };

/// The value of a text parameter without a default.
const TEXT: &str = "example";

/// The beginning of the names of control plane nodes.
const SERVER: &str = "cp";

/// The folders with the package repositories of apt and dnf.
const SOURCES: [&str; 2] = ["/etc/apt/sources.list", "/etc/yum.repos.d"];

/// The number of steps after which no further cluster is planned.
const MAX_STEPS: usize = 20_000;

/// The laws that do not compare versions.
const OUTAGE_LAWS: [Law; 3] = [Law::OneControlPlaneAtATime, Law::DrainFirst, Law::Budget];

/// The code of a plan that is too large. Another cluster would not help.
const TOO_LARGE: &str = "K0609";

/// Returns the laws that a playbook breaks on an example cluster, once for each line and law. A playbook that cannot be
/// planned for a cluster is not judged there.
pub fn judge(program: &Program) -> Vec<Diagnostic> {
    if !law::applies_to(program) {
        return Vec::new();
    }

    // A first plan for the cluster of medium size shows which versions the playbook needs.
    let shapes = shapes(program);
    let middle = shapes.len() / 2;
    let first = ExampleVersions::first();
    let plan = plan_without_probes(program, &shapes[middle].inventory(&first), &first.target);
    let versions = match &plan {
        Ok(plan) => ExampleVersions::new(program, plan),
        Err(found) if found.iter().any(|d| d.code == TOO_LARGE) => return Vec::new(),
        Err(_) => first.clone(),
    };
    // A playbook without a target version often keeps the first versions. Then this plan is used again.
    let mut middle_plan = if versions == first { Some(plan) } else { None };

    // If the playbook names nodes, the cluster of medium size is judged again with them.
    let selection = NodeSelection::of(program);
    let mut clusters: Vec<_> = shapes.iter().map(|shape| (shape, false)).collect();
    if !selection.nodes.is_empty() {
        clusters.push((&shapes[middle], true));
    }

    // Plan the playbook for each cluster, until the plans together have too many steps.
    let mut found: Vec<Diagnostic> = Vec::new();
    let mut steps: usize = 0;
    // The lines that also fit hosts outside of Kubernetes.
    let mut on_hosts = HashSet::new();
    for (i, (shape, has_named_nodes)) in clusters.into_iter().enumerate() {
        if steps > MAX_STEPS {
            break;
        }

        let mut inventory = shape.inventory(&versions);
        if has_named_nodes {
            selection.add_nodes(&mut inventory);
        }
        let reused = if i == middle { middle_plan.take() } else { None };
        let plan = reused.unwrap_or_else(|| plan_without_probes(program, &inventory, &versions.target));
        let Ok(plan) = plan else { continue };
        steps += plan.steps.len();

        if selection.has_conditions {
            // Only the real cluster shows whether a condition leaves some workers. So other nodes take the pods here.
            for node in inventory.nodes.values_mut() {
                node.taints.clear();
            }
        }
        on_hosts.extend(lines_for_hosts(&plan, &inventory, &selection));

        for violation in law::violations(&plan, &inventory) {
            // A playbook that names nodes can name all of them. The other nodes of the example then keep their versions.
            if has_named_nodes && !OUTAGE_LAWS.contains(&violation.law) {
                continue;
            }
            let mut broken = laws::diagnostic(&plan, &violation);

            // Only the first cluster that shows a mistake reports it.
            if !found.iter().any(|known| (known.code, known.span) == (broken.code, broken.span)) {
                let named_nodes = if has_named_nodes { ", plus the nodes named in the playbook" } else { "" };
                if !OUTAGE_LAWS.contains(&violation.law) {
                    broken.hints.extend(assumption(&plan, &versions));
                }
                broken.hints.push(format!("{}{named_nodes}", shape.describe(&versions)));
                found.push(broken);
            }
        }
    }

    soften_for_hosts(&mut found, &on_hosts);
    found
}

/// Makes a missing drain only a warning on the lines that also fit hosts outside of Kubernetes.
fn soften_for_hosts(found: &mut [Diagnostic], on_hosts: &HashSet<Span>) {
    for broken in found.iter_mut().filter(|broken| broken.code == Law::DrainFirst.code()) {
        if broken.span.is_some_and(|line| on_hosts.contains(&line)) {
            broken.severity = Severity::Warning;
            let hint =
                "a host that is not a Kubernetes node needs no drain; `kup plan` knows which hosts are nodes";
            broken.hints.push(hint.to_string());
        }
    }
}

fn shapes(program: &Program) -> &'static [ExampleShape] {
    let is_managed = program.tasks.iter().any(|task| PROVIDERS.contains(&task.module.as_str()));
    if is_managed { &MANAGED } else { &SHAPES }
}

/// The plan of a playbook for an example cluster.
pub struct ExamplePlan {
    /// The cluster in words.
    pub description: String,
    /// Its nodes.
    pub inventory: Inventory,
    /// The plan, or the reason why there is none.
    pub plan: Result<Plan, String>,
}

/// Plans a playbook for each example cluster. The first one has all kinds of nodes, and those that the playbook names.
pub fn plans(program: &Program) -> Vec<ExamplePlan> {
    let shapes = shapes(program);
    let first = ExampleVersions::first();
    let selection = NodeSelection::of(program);
    let example = |shape: &ExampleShape, has_named: bool, versions: &ExampleVersions| {
        let mut inventory = shape.inventory(versions);
        if has_named {
            selection.add_nodes(&mut inventory);
        }
        let plan = plan_without_probes(program, &inventory, &versions.target).map_err(|found| {
            found.first().map_or("a parameter has no value".to_string(), |error| error.message.clone())
        });
        ExamplePlan { description: shape.describe(versions), inventory, plan }
    };
    let middle = &shapes[shapes.len() / 2];
    let versions =
        example(middle, true, &first).plan.map_or(first, |plan| ExampleVersions::new(program, &plan));
    let all = [(middle, true)].into_iter().chain(shapes.iter().map(|shape| (shape, false)));
    all.map(|(shape, has_named)| example(shape, has_named, &versions)).collect()
}

/// Returns the lines that may be written for hosts outside of Kubernetes: those for the members of an external etcd, and all lines
/// of a playbook that uses nothing of a cluster.
fn lines_for_hosts(plan: &Plan, inventory: &Inventory, selection: &NodeSelection) -> Vec<Span> {
    let is_about_node = |step: &Step| {
        // `wait healthy` asks the API.
        let asks = step.effect == Effect::Reads && step.node.is_some() && !step.follows.is_empty();
        asks || step.effect == Effect::ChangesCluster
    };
    let has_kubelet = |step: &Step| {
        ClaimName::Kubelet.is_in(&step.ensures) || ClaimName::KubeletInstalled.is_in(&step.ensures)
    };
    let keeps_out = |step: &Step| law::kept_out(step).is_some();
    let may_be_on_etcd = |step: &Step| step.node.as_ref().is_none_or(|node| inventory.nodes[node].etcd);
    if plan.steps.iter().any(|step| keeps_out(step) && may_be_on_etcd(step)) {
        return Vec::new();
    }
    let needs_cluster = |step: &Step| is_about_node(step) || has_kubelet(step) || keeps_out(step);
    let is_plain = !selection.has_roles && !plan.steps.iter().any(needs_cluster);
    let is_outside =
        |step: &Step| step.node.as_ref().is_some_and(|node| inventory.nodes[node].outside_cluster);
    plan.steps.iter().filter(|step| is_plain || is_outside(step)).map(|step| step.span).collect()
}

/// Plans a playbook without asking any node. All steps count as work, except those that no other step needs. The error
/// has no diagnostics if a parameter has no value.
fn plan_without_probes(
    program: &Program,
    inventory: &Inventory,
    target: &Version,
) -> Result<Plan, Vec<Diagnostic>> {
    let none = IndexMap::new();
    let mut nodes = example_nodes(inventory);
    let mut value = |param: &Param| match param.role {
        Some(ParamRole::Window) => "daily 00:00-24:00 UTC".to_string(),
        Some(ParamRole::Failures | ParamRole::Timeout) | None => example(&param.ty, &mut nodes, target),
    };
    let given: IndexMap<String, GivenValue> = params::open(program, &none)
        .map(|param| (param.name.clone(), GivenValue::set(value(param))))
        .collect();
    let values = params::resolve(program, &given, inventory).map_err(|_| Vec::new())?;

    // Nothing runs here, so each reading gets an example too.
    let mut inventory = inventory.clone();
    for (param, _) in program.readings() {
        let example = GivenValue::set(value(param)).value(&param.ty).map_err(|_| Vec::new())?;
        inventory.inputs.readings.insert(param.name.clone(), example);
    }
    let mut plan = plan::build(program, &inventory, &values)?;
    plan::expect_work(&mut plan, &HashMap::new());
    Ok(plan)
}

/// Returns nodes for the parameters of a playbook, beginning with a worker and a control plane node. Two parameters mostly
/// mean different nodes.
fn example_nodes(inventory: &Inventory) -> impl Iterator<Item = &str> {
    let names = |control_plane: bool| {
        let nodes = inventory.nodes.values().filter(move |node| node.control_plane == control_plane);
        nodes.filter(|node| !node.outside_cluster).map(|node| node.name.as_str())
    };
    // The GPU workers come last.
    let pairs = names(false).rev().zip(names(true)).flat_map(|(worker, server)| [worker, server]);
    pairs.chain(names(false)).cycle()
}

/// Returns a plausible value for a parameter without a default, as after `--set NAME=`.
/// `nodes` has the names that are still free for a node, and `target` is the value for a version.
fn example(ty: &Type, nodes: &mut dyn Iterator<Item = &str>, target: &Version) -> String {
    let mut example_of = |ty: &Type| example(ty, nodes, target);
    match ty {
        Type::Bool => "false".to_string(),
        Type::Number | Type::Batch => "1".to_string(),
        Type::Text => TEXT.to_string(),
        Type::Path => "./example".to_string(),
        Type::Duration => "1m".to_string(),
        Type::Share => "10%".to_string(),
        Type::Size => "1GiB".to_string(),
        Type::Version => target.to_string(),
        Type::Minor => target.minor().to_string(),
        Type::Word(words) => words.first().cloned().unwrap_or_default(),
        Type::Node | Type::Nodes => nodes.next().unwrap_or_default().to_string(),
        Type::Secret => "env(EXAMPLE)".to_string(),
        Type::List(item) if matches!(**item, Type::Record(_)) => format!("[{}]", example_of(item)),
        Type::List(item) | Type::Optional(item) => example_of(item),
        Type::Record(fields) => {
            let mut value = |ty: &Type| match ty {
                // Inside braces, a path must be quoted.
                Type::Path => format!("{:?}", example_of(ty)),
                ty => example_of(ty),
            };
            let fields: Vec<String> =
                fields.iter().map(|(name, ty)| format!("{name}: {}", value(ty))).collect();
            format!("{{ {} }}", fields.join(", "))
        }
    }
}

/// Returns whether a plan returns to an older version.
fn goes_back(program: &Program, plan: &Plan) -> bool {
    if plan.steps.iter().any(Step::may_downgrade) {
        return true;
    }

    let mut rollback_verbs: Vec<&str> = Vec::new();
    for task in &program.tasks {
        // kube-proxy and the ClusterConfiguration can also get a newer version.
        if task.module == ROLLBACK && matches!(task.body, TaskBody::Native) && !task.name.starts_with("set ")
        {
            rollback_verbs.push(task.name.as_str());
        }
    }
    plan.steps.iter().any(|step| rollback_verbs.contains(&step.action.as_str()))
}

/// Returns whether a check of a plan refuses another minor version.
fn allows_only_patches(plan: &Plan) -> bool {
    plan.steps.iter().filter_map(VersionSkewArgs::of_step).any(|check| check.within == UpgradeRange::Patch)
}

/// The versions of an example cluster, and the version to which the playbook brings it.
#[derive(Clone, PartialEq, Eq)]
struct ExampleVersions {
    control_plane: Version,
    workers: Version,
    target: Version,
}

impl ExampleVersions {
    /// Returns the versions for the first plan, which shows what the playbook does.
    fn first() -> ExampleVersions {
        let before = other_minor(&TARGET, -1);
        ExampleVersions { control_plane: before.clone(), workers: before, target: TARGET }
    }

    /// Chooses versions with which the playbook has work: a cluster one minor version before the first version that the
    /// playbook names. If it upgrades no API server, its control plane has that version already. The workers can stay on an
    /// older version than the control plane.
    fn new(program: &Program, plan: &Plan) -> ExampleVersions {
        let undos = plan.steps.iter().flat_map(|step| step.undo.steps());
        let undo_args = undos.flat_map(|undo| undo.args.values());
        let target = first_version(plan.steps.iter()).or_else(|| lowest(undo_args)).unwrap_or(TARGET);

        // A playbook that goes back needs a cluster that is newer than its target.
        if goes_back(program, plan) {
            let newer = other_minor(&target, 1);
            return ExampleVersions { control_plane: newer.clone(), workers: newer, target };
        }

        // Stay in the minor version if the playbook refuses another one, or cannot get its packages.
        if allows_only_patches(plan) || keeps_repository(plan) {
            let older = Version { patch: target.patch.saturating_sub(1), ..target.clone() };
            return ExampleVersions { control_plane: older.clone(), workers: older, target };
        }

        let older = other_minor(&target, -1);
        let mut upgrades = plan.steps.iter().filter(|step| upgrades_api_server(step)).peekable();
        let control_plane = match upgrades.peek() {
            Some(_) => first_version(upgrades).map_or(older.clone(), |first| other_minor(&first, -1)),
            // The laws are stricter with an older control plane.
            None if plan.steps.iter().any(|step| upgrades_by_command(step, &target) != Certainty::No) => {
                older.clone()
            }
            None => target.clone(),
        };
        ExampleVersions { control_plane, workers: older, target }
    }
}

/// Returns whether a playbook installs the package of the kubelet, and nothing that leads to another minor version. Each minor
/// version has its own package repository, which a step or a command would have to change.
fn keeps_repository(plan: &Plan) -> bool {
    let installs = |step: &Step| {
        step.arg(ArgumentRole::Packages).is_some() && ClaimName::KubeletInstalled.is_in(&step.ensures)
    };
    let changes_minor = |step: &Step| {
        let is_source = |value: &Value| SOURCES.iter().any(|folder| value.to_string().contains(folder));
        ClaimName::Repository.is_in(&step.ensures)
            || upgrades_api_server(step)
            || step.args.values().any(is_source)
    };
    plan.steps.iter().any(installs) && !plan.steps.iter().any(changes_minor)
}

/// Returns whether a command or a script upgrades a control plane node. If kup does not know its programs, it may do so as
/// soon as it is given the target version.
fn upgrades_by_command(step: &Step, target: &Version) -> Certainty {
    let is_on_server = step.node.as_ref().is_some_and(|node| node.starts_with(SERVER));
    if step.kind != VerbKind::Command || !is_on_server {
        return Certainty::No;
    }
    let release = format!("{}.{}.{}", target.major, target.minor, target.patch);
    let mut given = step.args_with(ArgumentRole::Command).chain(step.args_with(ArgumentRole::Content));
    let has_release = given.any(|value| value.to_string().contains(&release));
    match HostEffects::of(step, None).does(HostChange::ControlPlane) {
        Certainty::Unknown if !has_release => Certainty::No,
        answer => answer,
    }
}

/// Returns the hint that the versions of an example cluster rest on a command that kup does not know.
fn assumption(plan: &Plan, versions: &ExampleVersions) -> Option<String> {
    let answers = plan.steps.iter().map(|step| (upgrades_by_command(step, &versions.target), step));
    let (answer, step) = answers.max_by_key(|(answer, _)| *answer)?;
    let decides = answer == Certainty::Unknown && !plan.steps.iter().any(upgrades_api_server);
    decides.then(|| {
        format!("kup does not know what `{}` does, and assumes that it upgrades the control plane", step.text)
    })
}

/// Returns a version of the same kind with a higher or lower minor version.
fn other_minor(version: &Version, by: i32) -> Version {
    Version { minor: version.minor.saturating_add_signed(by), ..version.clone() }
}

/// Returns the first version that some steps install: the newest patch of the lowest minor version.
fn first_version<'p>(steps: impl Iterator<Item = &'p Step>) -> Option<Version> {
    lowest(steps.filter(|step| step.touches_cluster()).flat_map(|step| step.args.values()))
}

/// Returns the newest patch of the lowest minor version among some values.
fn lowest<'p>(values: impl Iterator<Item = &'p Value>) -> Option<Version> {
    let versions = values.filter_map(|value| match value {
        Value::Version(version) => Some(version.clone()),
        Value::Minor(Minor { major, minor }) => {
            Some(Version { major: *major, minor: *minor, patch: 0, ..TARGET })
        }
        _ => None,
    });
    let versions: Vec<Version> = versions.collect();
    let lowest = versions.iter().map(Version::minor).min()?;
    versions.into_iter().filter(|version| version.minor() == lowest).max()
}

fn upgrades_api_server(step: &Step) -> bool {
    ClaimName::ApiServer.is_in(&step.ensures)
}

impl ExampleShape {
    /// Returns the inventory of the cluster, as kup would read it.
    fn inventory(&self, versions: &ExampleVersions) -> Inventory {
        let names = |prefix: &'static str, n: usize| (1..=n).map(move |i| format!("{prefix}{i}"));
        let control_plane = names(SERVER, self.control_plane).map(|name| Node {
            control_plane: true,
            etcd: self.etcd == 0,
            apiserver: Some(versions.control_plane.clone()),
            taints: vec!["node-role.kubernetes.io/control-plane=:NoSchedule".to_string()],
            ..node(name, Some(&versions.control_plane))
        });
        let etcd =
            names("e", self.etcd).map(|name| Node { etcd: true, outside_cluster: true, ..node(name, None) });

        // The nodes of a managed cluster belong to a node group.
        let groups = if self.control_plane == 0 { GROUPS.as_slice() } else { &[] };
        let labels: IndexMap<String, String> =
            groups.iter().map(|label| (label.to_string(), "group".to_string())).collect();
        let workers = names("w", self.workers)
            .map(|name| Node { labels: labels.clone(), ..node(name, Some(&versions.workers)) });
        let gpu_workers =
            names("gpu", self.gpu_workers).map(|name| Node { gpu: 8, ..node(name, Some(&versions.workers)) });

        let nodes = control_plane.chain(etcd).chain(workers).chain(gpu_workers);
        let releases = (0..=10).map(|by| other_minor(&versions.control_plane, by).release()).collect();
        Inventory {
            cluster: "example".to_string(),
            version: Some(versions.control_plane.clone()),
            releases: ReleaseTable { releases, kubelet_skew: KUBELET_SKEW, kubelet_stops: Vec::new() },
            nodes: nodes.map(|node| (node.name.clone(), node)).collect(),
            ..Inventory::default()
        }
    }

    /// Describes the cluster in a hint.
    fn describe(&self, versions: &ExampleVersions) -> String {
        let workers = count(self.workers + self.gpu_workers, "worker");
        let workers = format!("{workers} on {}", versions.workers);
        let nodes = match self.control_plane {
            0 => workers,
            n => format!("{} on {}, {workers}", count(n, "control plane node"), versions.control_plane),
        };
        let etcd = if self.etcd > 0 { ", external etcd" } else { "" };
        format!("example: {nodes}{etcd}")
    }
}

fn node(name: String, kubelet: Option<&Version>) -> Node {
    Node {
        ssh: name.clone(),
        name,
        kubelet: kubelet.cloned(),
        ready: true,
        os: "Debian GNU/Linux 12 (bookworm)".to_string(),
        arch: "amd64".to_string(),
        kernel: "6.12.0".to_string(),
        runtime: "containerd://1.7.27".to_string(),
        cgroup: "v2".to_string(),
        packages: Some(PackageManager::Apt),
        internal_ip: Some("10.0.0.1".to_string()),
        external_ip: Some("203.0.113.1".to_string()),
        ..Node::default()
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use dsl::explanation::explanations;

    use super::*;
    use crate::library::shipped;
    use crate::playbook::compile;

    fn program(text: &str) -> Program {
        let checked = compile::check(Path::new("example.kup"), text, &[]);
        checked.program.unwrap_or_else(|| panic!("{text}\n{:?}", checked.diagnostics))
    }

    /// Returns the codes of the laws that a playbook breaks.
    fn codes(text: &str) -> Vec<&'static str> {
        judge(&program(text)).iter().map(|broken| broken.code).collect()
    }

    /// Returns the version of the control plane, of the workers and the target for a playbook with one stage.
    fn versions(uses: &str, steps: &str) -> [String; 3] {
        let program = program(&format!("use {uses}\nplaybook \"p\"\nstage s {{\n{steps}\n}}\n"));
        let first = ExampleVersions::first();
        let plan = plan_without_probes(&program, &SHAPES[1].inventory(&first), &first.target).unwrap();
        let ExampleVersions { control_plane, workers, target } = ExampleVersions::new(&program, &plan);
        [control_plane, workers, target].map(|version| version.to_string())
    }

    #[test]
    fn the_shipped_playbooks_keep_the_laws() {
        for playbook in shipped::all() {
            assert_eq!(codes(playbook.text), Vec::<&str>::new(), "{}", playbook.name);
        }
    }

    #[test]
    fn the_wrong_example_of_each_law_breaks_it_and_the_right_one_breaks_none() {
        let pages: Vec<_> = explanations().iter().filter(|page| page.code.starts_with("K08")).collect();
        assert_eq!(pages.len(), law::Law::ALL.len());
        for page in pages {
            let example = |kind: &str| {
                let block = page.text.split(&format!("```kup {kind}\n")).nth(1).expect("an example");
                codes(block.split("```").next().unwrap_or_default())
            };
            assert!(example("wrong").contains(&page.code), "{}: {:?}", page.code, example("wrong"));
            assert_eq!(example("right"), Vec::<&str>::new(), "{}", page.code);
        }
    }

    #[test]
    fn the_example_cluster_is_one_minor_version_before_the_playbook() {
        let upgrade = versions("std/kubeadm", "upgrade control planes to=v1.31.2");
        assert_eq!(upgrade, ["v1.30.2", "v1.30.2", "v1.31.2"]);
        let workers = versions("std/kubeadm", "upgrade workers to=v1.31.2");
        assert_eq!(workers, ["v1.31.2", "v1.30.2", "v1.31.2"], "the control plane is upgraded already");
        let behind =
            versions("std/kubeadm", "upgrade control planes to=v1.32.1\n upgrade workers to=v1.31.2");
        assert_eq!(behind, ["v1.31.1", "v1.30.2", "v1.31.2"], "the workers stay on an older version");
        let back = versions("std/rollback", "each node in workers { downgrade kubelet to=v1.31.2 }");
        assert_eq!(back, ["v1.32.2", "v1.32.2", "v1.31.2"]);
        let proxy = versions(
            "std/kubeadm, std/rollback",
            "upgrade control planes to=v1.31.2\n set kube-proxy version to=v1.31.2",
        );
        assert_eq!(proxy, ["v1.30.2", "v1.30.2", "v1.31.2"]);
    }

    #[test]
    fn the_programs_of_a_command_decide_whether_the_control_plane_is_old() {
        let found = |line: &str| {
            judge(&program(&format!(
                "use std/kubeadm\nplaybook \"p\"\nstage servers {{ each node in control_plane {{ run command {line:?} }} }}\n\
                 stage workers {{ upgrade workers to=v1.34.2 }}\n"
            )))
        };
        assert!(found("echo run kubeadm upgrade apply v1.34.2 first").is_empty());
        assert_eq!(found("kubeadm --v=5 upgrade apply v1.34.2")[0].code, "K0801");
        let unknown = found("own-upgrade 1.34.2");
        assert!(unknown[0].hints.iter().any(|hint| hint.contains("assumes that it upgrades")), "{unknown:?}");
    }

    #[test]
    fn a_law_that_is_broken_on_one_example_cluster_is_reported_with_this_cluster() {
        for (target, version) in [("v1.34.4", "v1.33.4"), ("v1.31.2", "v1.30.2")] {
            let text = format!(
                "use std/etcd, std/kubeadm\nplaybook \"p\"\nparam target: version = {target}\n\
                 stage servers {{ etcd snapshot into=\"./s\"\n upgrade control planes to=target }}\n\
                 stage workers {{ each node in workers where gpu > 0 {{ install kubelet version=target }} }}\n"
            );
            let found = judge(&program(&text));
            assert_eq!(found.iter().map(|broken| broken.code).collect::<Vec<_>>(), ["K0806"]);
            let cluster = format!("example: 3 control plane nodes on {version}, 4 workers on {version}");
            assert_eq!(found[0].hints.last(), Some(&cluster));
        }
    }

    #[test]
    fn two_parameters_are_two_nodes() {
        let text = "playbook \"p\"\nparam server: node\nparam worker: node\nstage s { parallel {\n\
                    reboot drained server\n reboot drained worker\n} }\n";
        assert_eq!(codes(text), Vec::<&str>::new());
    }

    #[test]
    fn an_example_cluster_has_the_nodes_that_a_condition_names() {
        for condition in [
            "pool == \"web\"",
            "pool == wanted and zone in [\"a\", \"b\"]",
            "\"db-7\" == name",
            "label(\"rack\") == \"r1\"",
        ] {
            let text = |steps: &str| {
                format!(
                    "playbook \"p\"\nparam wanted: string = \"db\"\nstage s {{ each node in workers where {condition} {{ {steps} }} }}\n"
                )
            };
            assert_eq!(codes(&text("reboot")), ["K0806"], "{condition}");
            assert_eq!(codes(&text("reboot drained")), Vec::<&str>::new(), "{condition}");
        }
    }

    #[test]
    fn named_control_plane_nodes_are_not_taken_for_workers() {
        let both = |a: &str, b: &str| {
            let [a, b] = [a, b].map(|name| format!("reboot drained first(nodes where name == \"{name}\")"));
            codes(&format!("playbook \"p\"\nstage s {{ parallel {{\n{a}\n{b}\n}} }}\n"))
        };
        assert_eq!(both("master-1", "node-1"), Vec::<&str>::new());
        assert!(both("master-1", "master-2").contains(&"K0802"));
        assert!(both("node-1", "node-2").contains(&"K0807"));
    }

    #[test]
    fn a_playbook_that_fits_no_example_cluster_is_not_refused() {
        let text = "playbook \"p\"\nstage s { each node in workers where arch == \"arm64\" { reboot } }\n";
        assert_eq!(codes(text), Vec::<&str>::new());
    }
}
