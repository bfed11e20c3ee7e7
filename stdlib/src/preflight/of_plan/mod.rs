//! The checks that follow from the steps of a plan. No playbook has to ask for them, so those of users get them too: a node must
//! come back after a reboot or a restart, `os upgrade` needs holds, and new pods must be admitted. They also
//! say what the test of a node will leave out.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use dsl::program::{Effect, Kind, Property, Role};
use engine::claim::Name;
use engine::component::versioned;
use engine::plan::{Plan, Step, StepId};
use indexmap::IndexMap;
use runtime::session::Session;

use crate::applications::pre_cordon::admission_tests;
use crate::components::settings::Kubelet;
use crate::container_runtime::{cgroup_driver, configuration};
use crate::finding::{BROKEN_CONFIGURATION, LOST_AT_BOOT, NOT_ENABLED, RUNTIME, SWAP, UNHELD_PACKAGES};
use crate::host::{runtimes, together};
use crate::inventory::other_tools;
use crate::kubeadm::kubelet_certificate::{self, SOON};
use crate::node_test;
use crate::os::holds;
use crate::scheduling::webhooks;
use crate::sudo::node_of;
use crate::verb::*;

pub(super) mod boot;
mod bypass;
pub mod certificates;
mod excluded_kubelets;
mod l2_announcements;
pub(super) mod start;
mod swap;
mod unfinished_runs;

/// What a command or a script of the user does on its node.
#[derive(Default)]
pub struct OwnWork {
    /// Whether it stops the node, which then has to boot.
    pub reboots: bool,
    /// The units that it starts or restarts, without `.service`.
    pub started_units: Vec<String>,
    /// Its words, which show what it can repair.
    pub text: String,
}

/// A finding, with the first step that it concerns.
pub struct Found {
    /// The step.
    pub step: StepId,
    /// Whether it prevents the run. Otherwise it is a warning.
    pub refuses: bool,
    /// The finding.
    pub finding: Finding,
}

/// What a plan does with one node.
#[derive(Default)]
struct Turn {
    /// The first step that starts the kubelet or the runtime again.
    restart: Option<StepId>,
    boots: bool,
    starts_runtime: bool,
    /// Whether the plan chooses the version of the kubelet.
    installs_kubelet: bool,
    /// The first step that upgrades the operating system.
    os_upgrade: Option<StepId>,
    /// Whether the node has another package repository by then.
    changes_repository: bool,
    /// The commands and the files of the earlier steps, in lowercase.
    earlier: String,
}

/// The folder in which kubeadm writes the configuration of a kubelet.
const KUBELET_FOLDER: &str = "/var/lib/kubelet";

/// Checks a plan. `own` has the work of the user's commands. The session must be that for probes.
#[runtime::boxed]
pub async fn check(plan: &Plan, session: Session, own: &HashMap<StepId, OwnWork>) -> Vec<Found> {
    let cx = context(session);
    let uploaded = uploaded_settings(&cx, plan).await;

    let mut asks = Vec::new();
    let mut reboots = Vec::new();
    for (name, mut turn) in turns(plan, &cx.inventory, own) {
        let Some(node) = cx.inventory.nodes.get(name) else { continue };
        if Host::named(&cx, node).has_systemd() {
            turn.earlier += &uploaded;
            if turn.boots && node.ready {
                reboots.extend(turn.restart.map(|step| (step, node)));
            }
            asks.push(check_node(&cx, plan, node, turn));
        }
    }
    let mut all = Vec::new();
    for found in together(asks).await.into_iter().flatten() {
        merge(&mut all, found);
    }
    for (step, finding) in node_test::of_plan::lost_at_boot(&cx, &reboots).await {
        merge(&mut all, Found { step, refuses: false, finding });
    }
    for found in unfinished_runs::check(&cx, plan).await {
        merge(&mut all, found);
    }

    all.extend(other_tool(plan, &cx.inventory));
    all.extend(runtime_left_out(plan, &cx.inventory));
    all.extend(excluded_kubelets::check(&cx, plan).await);
    all.extend(l2_announcements::warning(&cx, plan, own).await);
    all.extend(refused_pods(&cx, plan).await);
    all.extend(bypass::check(&cx, plan).await);
    for (step, refuses, finding) in crate::packages::of_plan::check(&cx, plan).await {
        all.push(Found { step, refuses, finding });
    }
    for (step, finding) in node_test::of_plan::warnings(&cx, plan).await {
        all.push(Found { step, refuses: false, finding });
    }
    all
}

/// Returns the context for reads that belong to no step.
fn context(session: Session) -> Context {
    Context {
        session: Arc::new(session),
        key: String::new(),
        attempt: 1,
        node: None,
        args: Arc::default(),
        timeout: Duration::ZERO,
        long: false,
        gives: false,
        result_use: Default::default(),
        again: false,
        has_new_settings: false,
        has_backups: true,
        repairs_node: false,
        accepted: Vec::new(),
        applications: None,
        node_tests: None,
    }
}

/// Returns whether a step is certain to run into a problem that exists now. An earlier command of the user could fix it.
pub fn is_inevitable(plan: &Plan, id: StepId) -> bool {
    let is_command = |step: &Step| step.kind == Kind::Command && step.work.is_wanted();
    !plan.step(id).maybe && !plan.steps[..id.0 as usize].iter().any(is_command)
}

/// Returns a finding if the plan changes a version on a node that another tool owns.
fn other_tool(plan: &Plan, inventory: &Inventory) -> Option<Found> {
    for (id, step) in plan.ids().zip(&plan.steps).filter(|(_, step)| step.changes()) {
        let changed: Vec<&str> = versioned(step).collect();
        if let Some(finding) = other_tools::cluster_api(inventory, &changed) {
            return Some(Found { step: id, refuses: true, finding });
        }
    }
    None
}

/// Returns a finding if `container_runtime` is set, and the playbook upgrades a kubelet without its runtime. The copy of an older
/// playbook does this.
fn runtime_left_out(plan: &Plan, inventory: &Inventory) -> Option<Found> {
    plan.steps.iter().find(|step| step.action == "check runtime")?;
    let upgraded: BTreeSet<&str> =
        plan.steps.iter().filter(|step| InstallRuntimeArgs::is_of(step)).filter_map(node_of).collect();

    let mut left_out = Vec::new();
    let mut first = None;
    for (id, step) in plan.ids().zip(&plan.steps) {
        let Some(name) = Name::KubeletInstalled.subject_in(&step.ensures) else { continue };
        let is_linux = inventory.nodes.get(name).is_some_and(|node| !node.windows);
        if is_linux && !upgraded.contains(name) {
            first.get_or_insert(id);
            left_out.push(name.to_string());
        }
    }

    let text = "`container_runtime` is set, but this playbook does not upgrade the runtime here";
    let hint = "add `use std/runtime`, and `upgrade runtime to=target` after the `drain` of these nodes";
    let finding = Finding { places: left_out, ..RUNTIME.on("", text).with_hint(hint) };
    Some(Found { step: first?, refuses: true, finding })
}

/// Returns what the steps with work do with each node.
fn turns<'p>(
    plan: &'p Plan,
    inventory: &Inventory,
    own: &HashMap<StepId, OwnWork>,
) -> IndexMap<&'p str, Turn> {
    let mut turns: IndexMap<&str, Turn> = IndexMap::new();
    let no_work = OwnWork::default();
    for (id, step) in plan.ids().zip(&plan.steps).filter(|(_, step)| step.touches_cluster()) {
        let Some(name) = node_of(step) else { continue };
        let Some(node) = inventory.nodes.get(name) else { continue };
        let turn = turns.entry(name).or_default();
        turn.installs_kubelet |= Name::KubeletInstalled.is_in(&step.ensures);
        if !step.work.is_wanted() {
            continue;
        }

        let work = own.get(&id).unwrap_or(&no_work);
        // Only the verb that disrupts its node also restarts the kubelet.
        let writes_settings = step.has(Property::ConfiguresKubelet) && step.effect == Effect::DisruptsNode;
        let file = step.written_file().unwrap_or_default();
        let has_own_text = !work.text.is_empty() || !file.is_empty();
        if has_own_text && !turn.boots {
            turn.earlier += &format!(" {} {file}", work.text).to_lowercase();
        }
        if writes_settings || Name::KubeletConfigured.is_in(&step.ensures) {
            turn.earlier += KUBELET_FOLDER;
        }

        let starts = |units: &[&str]| work.started_units.iter().any(|unit| units.contains(&unit.as_str()));
        let boots = work.reboots || Name::Kernel.is_in(&step.ensures);
        let restarts_runtime = step.kind == Kind::Restart && step.has(Property::RestartsRuntime);
        let starts_runtime = boots || restarts_runtime || starts(&runtimes::units(node));
        let starts_kubelet =
            writes_settings || starts(&["kubelet"]) || Name::KubeletRestarted.is_in(&step.ensures);
        turn.boots |= boots;
        turn.starts_runtime |= starts_runtime;
        if starts_runtime || starts_kubelet {
            turn.restart.get_or_insert(id);
        }

        if turn.os_upgrade.is_none() {
            turn.changes_repository |= changes_minor(step, node);
            if OsUpgradeArgs::is_of(step) {
                turn.os_upgrade = Some(id);
            }
        }
    }
    turns.retain(|_, turn| turn.restart.is_some() || turn.os_upgrade.is_some());
    turns
}

/// Returns whether a step gives a node the packages of another minor version than that of its kubelet.
fn changes_minor(step: &Step, node: &Node) -> bool {
    let minor = step.args.values().find_map(|value| match value {
        Value::Minor(minor) => Some(*minor),
        Value::Version(version) => Some(version.minor()),
        _ => None,
    });
    Name::Repository.is_in(&step.ensures) && minor != node.kubelet.as_ref().map(Version::minor)
}

/// Returns the new settings that the plan gives to all kubelets, in lowercase.
async fn uploaded_settings(cx: &Context, plan: &Plan) -> String {
    let Some(file) = plan.steps.iter().find_map(|step| step.text_arg(Role::KubeletConfiguration)) else {
        return String::new();
    };
    // The step itself reports a file that it cannot read.
    let Ok(path) = engine::local_path(&cx.playbook_dir, file) else { return String::new() };
    let text = document::read(cx, &path.display().to_string()).await;
    text.ok().flatten().unwrap_or_default().to_lowercase()
}

async fn check_node(cx: &Context, plan: &Plan, node: &Node, turn: Turn) -> Vec<Found> {
    let mut results = Vec::new();
    if let Some(step) = turn.restart {
        let result = retried(&cx.ports, || comes_back(cx, node, &turn)).await;
        results.push((step, "whether the node can restart", result));
    }
    if let Some(step) = turn.os_upgrade {
        let cx = Context { args: plan.step(step).args.clone(), ..cx.clone() };
        let result = retried(&cx.ports, || holds::check(&cx, node, turn.changes_repository)).await;
        results.push((step, "the package holds", result));
    }

    let mut all = Vec::new();
    for (step, subject, result) in results {
        let findings = result.unwrap_or_else(|failure| {
            let text = format!("kup cannot check {subject}: {}", failure.message);
            Findings { warnings: vec![nameless(text).with_hint(failure.hint)], ..Findings::default() }
        });
        for finding in findings.named {
            // A node that is down has nothing to lose, and the plan may be its repair.
            let works = node.ready || node.outside_cluster;
            all.push(Found { step, refuses: works && !may_repair(&turn.earlier, &finding), finding });
        }
        all.extend(findings.warnings.into_iter().map(|finding| Found { step, refuses: false, finding }));
    }
    all
}

/// Reads a node, and finds what would keep it from working after its restart.
async fn comes_back(cx: &Context, node: &Node, turn: &Turn) -> Result<Findings> {
    let host = Host::named(cx, node);
    let mut queries = start::queries();
    queries.push(kubelet_certificate::query());
    queries.extend(start::other_queries(node));
    if turn.boots {
        queries.extend(boot::queries(&host, node));
        queries.extend(swap::queries());
    }
    let mut kubelet = Kubelet::read(cx, node, queries).await?;

    let mut findings = Findings::default();
    if start::has_own_kubelet(node) {
        start::kubelet(&kubelet, &mut findings);
        findings.extend(kubelet_certificate::check(cx, &mut kubelet, SOON, true).await?);
        if !turn.installs_kubelet {
            start::installed_version(&kubelet.facts, &cx.inventory, &mut findings);
        }
        if turn.starts_runtime {
            configuration::check_start(&kubelet.facts, &mut findings);
            cgroup_driver::check(&kubelet, &mut findings);
        }
        if turn.boots {
            swap::at_boot(cx, &mut kubelet, &mut findings).await?;
        }
    }
    if turn.boots {
        boot::judge(cx, &host, &mut kubelet.facts, &mut findings).await?;
    }
    Ok(findings)
}

/// Returns whether the earlier steps are about the subject of a finding. kup cannot tell whether they succeed, so it only warns.
fn may_repair(earlier: &str, finding: &Finding) -> bool {
    let subjects: [(_, &[&str]); 5] = [
        (SWAP, &["swap", "fstab"]),
        (NOT_ENABLED, &["systemctl enable", "systemctl unmask"]),
        (BROKEN_CONFIGURATION, &[KUBELET_FOLDER, "/etc/containerd"]),
        (LOST_AT_BOOT, &["fstab", "mkfs"]),
        (UNHELD_PACKAGES, &["apt-mark hold", "versionlock", "exclude"]),
    ];
    subjects.iter().any(|(kind, words)| kind.is(finding) && words.iter().any(|word| earlier.contains(word)))
}

/// Adds a finding. Equal ones of several nodes become one.
fn merge(all: &mut Vec<Found>, new: Found) {
    for known in all.iter_mut().filter(|known| known.refuses == new.refuses && known.finding.leads) {
        let Finding { kind, text, hint, places, .. } = &mut known.finding;
        if *kind == new.finding.kind && *text == new.finding.text && *hint == new.finding.hint {
            places.extend(new.finding.places);
            return;
        }
    }
    all.push(new);
}

/// Returns why the evicted pods could not be created again.
async fn refused_pods(cx: &Context, plan: &Plan) -> Vec<Found> {
    let tested = admission_tests::test_plan(cx, plan).await;
    let dead = dead_webhooks(cx, plan, &tested.admitted).await;

    let mut all = Vec::new();
    for (step, refuses, finding) in tested.findings {
        if dead.iter().any(|known| known.refuses && known.finding.name() == finding.name()) {
            continue;
        }
        // A manifest or a chart before the first drain may be the repair. The drain tests again.
        let is_addon = |step: &Step| step.changes() && step.has(Property::InstallsAddon);
        let may_be_repaired =
            plan.step(step).drains() && plan.ids().any(|id| id < step && is_addon(plan.step(id)));
        all.push(Found { step, refuses: refuses && !may_be_repaired, finding });
    }
    all.extend(dead);
    all
}

/// Returns the webhooks without which the pods of the drained nodes cannot be created again.
async fn dead_webhooks(cx: &Context, plan: &Plan, admitted: &BTreeSet<String>) -> Vec<Found> {
    let drains = || plan.ids().zip(&plan.steps).filter(|(_, step)| step.changes() && step.drains());
    let (Some((step, _)), Some(kube)) = (drains().next(), &cx.ports.kube) else { return Vec::new() };
    let nodes: BTreeSet<&str> =
        drains().filter_map(|(_, drain)| Name::Drained.subject_in(&drain.ensures)).collect();

    match retried(&cx.ports, || webhooks::dead_for_pods_of(kube, &nodes, admitted)).await {
        Ok(dead) => dead.into_iter().map(|finding| Found { step, refuses: true, finding }).collect(),
        Err(failure) => {
            let finding = nameless(format!("kup cannot check the admission webhooks: {failure}"));
            vec![Found { step, refuses: false, finding: finding.with_hint(failure.hint) }]
        }
    }
}
