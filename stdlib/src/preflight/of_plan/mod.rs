//! The checks that follow from the steps of a plan. No playbook has to ask for them, so those of users get them too: a node must
//! come back after a reboot or a restart, `os upgrade` needs holds, and new pods must be admitted. They also
//! say what the test of a node will leave out.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use dsl::program::{ArgumentRole, Effect, VerbKind, VerbProperty};
use dsl::value::{Value, Version};
use engine::claim::ClaimName;
use engine::inventory::{Inventory, Node};
use engine::plan::effects::HostChange::Start;
use engine::plan::effects::{Certainty, HostChange, HostEffects};
use engine::plan::{Plan, Step, StepId};
use engine::problem::{Failure, Finding};
use engine::version_skew::versioned;
use indexmap::IndexMap;
use runtime::action::Context;
use runtime::failed_read::{if_available, retried};
use runtime::local_files;
use runtime::session::Session;

use crate::args::{InstallRuntimeArgs, OsUpgradeArgs, VerbArgs};
use crate::checks::{Findings, nameless};
use crate::components::settings::KubeletSettings;
use crate::container_runtime::{cgroup_driver, configuration};
use crate::etcd::restore_checks;
use crate::finding::{BROKEN_CONFIGURATION, LOST_AT_BOOT, NOT_ENABLED, RUNTIME, SWAP, UNHELD_PACKAGES};
use crate::host::facts::has_swap;
use crate::host::{Host, failure, runtimes, together};
use crate::inventory::other_tools;
use crate::kubeadm::kubelet_certificate::{self, SOON};
use crate::os::holds;
use crate::packages::of_plan;
use crate::scheduling::webhooks;
use crate::sudo::node_of;
use crate::verb::Result;
use crate::workloads::pre_cordon::admission_dry_runs;
use crate::{document, node_test};

mod bypass_pdbs;
pub mod certificates;
mod edited_files;
mod excluded_kubelets;
pub(super) mod kubelet_start;
mod l2_announcements;
pub(super) mod lost_at_boot;
pub mod rehearsal;
mod removed_nodes;
mod swap;
pub mod unfinished_runs;

pub use crate::node_test::relaxed::notes as relaxed_tests;

/// A finding, with the first step that it concerns.
pub struct StepFinding {
    /// The step.
    pub step: StepId,
    /// Whether it prevents the run. Otherwise it is a warning.
    pub refuses: bool,
    /// The finding.
    pub finding: Finding,
}

/// What a plan does with one node.
#[derive(Default)]
struct NodeSteps {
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
    /// What the user's steps do until the node boots.
    earlier: HostEffects,
    /// An unknown binary before the first restart, if the run checks the node before each one.
    unknown_binary: Option<String>,
    /// Whether one of kup's verbs replaces the kubelet's configuration.
    configures_kubelet: bool,
    /// Whether the plan's new settings for all kubelets decide about swap.
    configures_swap: bool,
}

/// Checks a plan. The session must be that for probes.
#[runtime::boxed]
pub async fn check(plan: &Plan, session: Session) -> Vec<StepFinding> {
    let cx = context(session);
    let configures_swap = uploads_swap_setting(&cx, plan).await;

    let mut asks = Vec::new();
    let mut reboots = Vec::new();
    for (name, mut turn) in turns(&cx, plan) {
        let Some(node) = cx.inventory.nodes.get(name) else { continue };
        if Host::named(&cx, node).has_systemd() {
            turn.configures_swap = configures_swap;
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
        merge(&mut all, StepFinding { step, refuses: false, finding });
    }
    for found in
        edited_files::check(&cx, plan).await.into_iter().chain(unfinished_runs::check(&cx, plan).await)
    {
        merge(&mut all, found);
    }

    if let Some((step, findings)) = restore_checks::check(&cx, plan).await {
        all.extend(findings.named.into_iter().map(|finding| StepFinding { step, refuses: true, finding }));
        all.extend(findings.warnings.into_iter().map(|finding| StepFinding {
            step,
            refuses: false,
            finding,
        }));
    }
    all.extend(too_deep(&cx, plan));
    all.extend(other_tool(plan, &cx.inventory));
    all.extend(runtime_excluded(plan, &cx.inventory));
    all.extend(excluded_kubelets::check(&cx, plan).await);
    all.extend(l2_announcements::warning(&cx, plan).await);
    all.extend(refused_pods(&cx, plan).await);
    all.extend(bypass_pdbs::check(&cx, plan).await);
    all.extend(removed_nodes::check(&cx, plan).await);
    for (step, refuses, finding) in of_plan::check(&cx, plan).await {
        all.push(StepFinding { step, refuses, finding });
    }
    let untested = node_test::of_plan::warnings(&cx, plan).await;
    for (step, finding) in untested.into_iter().chain(node_test::relaxed::warnings(&cx, plan).await) {
        all.push(StepFinding { step, refuses: false, finding });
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
        workloads: None,
        node_tests: None,
    }
}

/// Returns whether a step is certain to run into a problem that exists now. An earlier command of the user could fix it.
pub fn is_inevitable(plan: &Plan, id: StepId) -> bool {
    let is_command = |step: &Step| step.kind == VerbKind::Command && step.work.is_wanted();
    !plan.step(id).maybe && !plan.steps[..id.0 as usize].iter().any(is_command)
}

/// Returns a finding if kup cannot read all commands of a step, because the other checks would miss what they do.
fn too_deep(cx: &Context, plan: &Plan) -> Option<StepFinding> {
    let step = plan.ids().find(|id| local_files::effects(plan.step(*id), &cx.playbook_dir).is_too_deep())?;
    let finding = nameless("its shell commands are nested too deeply to check; use variables".to_string());
    Some(StepFinding { step, refuses: true, finding })
}

/// Returns a finding if the plan changes a version on a node that another tool owns.
fn other_tool(plan: &Plan, inventory: &Inventory) -> Option<StepFinding> {
    for (id, step) in plan.ids().zip(&plan.steps).filter(|(_, step)| step.changes()) {
        let changed: Vec<&str> = versioned(step).collect();
        if let Some(finding) = other_tools::cluster_api(inventory, &changed) {
            return Some(StepFinding { step: id, refuses: true, finding });
        }
    }
    None
}

/// Returns a finding if `container_runtime` is set, and the playbook upgrades a kubelet without its runtime. The copy of an older
/// playbook does this.
fn runtime_excluded(plan: &Plan, inventory: &Inventory) -> Option<StepFinding> {
    plan.steps.iter().find(|step| step.action == "check runtime")?;
    let upgraded: BTreeSet<&str> =
        plan.steps.iter().filter(|step| InstallRuntimeArgs::is_of(step)).filter_map(node_of).collect();

    let mut excluded = Vec::new();
    let mut first = None;
    for (id, step) in plan.ids().zip(&plan.steps) {
        let Some(name) = ClaimName::KubeletInstalled.subject_in(&step.ensures) else { continue };
        let is_linux = inventory.nodes.get(name).is_some_and(|node| !node.windows);
        if is_linux && !upgraded.contains(name) {
            first.get_or_insert(id);
            excluded.push(name.to_string());
        }
    }

    let text = "`container_runtime` is set, but this playbook does not upgrade the runtime here";
    let hint = "add `use std/runtime`, and `upgrade runtime to=target` after the `drain` of these nodes";
    let finding = Finding { places: excluded, ..RUNTIME.on("", text).with_hint(hint) };
    Some(StepFinding { step: first?, refuses: true, finding })
}

/// Returns what the steps with work do with each node.
fn turns<'p>(cx: &Context, plan: &'p Plan) -> IndexMap<&'p str, NodeSteps> {
    let inventory = &cx.inventory;
    let mut turns: IndexMap<&str, NodeSteps> = IndexMap::new();
    for (id, step) in plan.ids().zip(&plan.steps).filter(|(_, step)| step.touches_cluster()) {
        let Some(name) = node_of(step) else { continue };
        let Some(node) = inventory.nodes.get(name) else { continue };
        let turn = turns.entry(name).or_default();
        turn.installs_kubelet |= ClaimName::KubeletInstalled.is_in(&step.ensures);
        if !step.work.is_wanted() {
            continue;
        }

        // Only the verb that disrupts its node also restarts the kubelet.
        let writes_settings =
            step.has(VerbProperty::ConfiguresKubelet) && step.effect == Effect::DisruptsNode;
        turn.configures_kubelet |= writes_settings || ClaimName::KubeletConfigured.is_in(&step.ensures);

        // An unknown binary does not count as a restart, or each script would get these checks.
        let effects = local_files::effects(step, &cx.playbook_dir);
        let starts =
            |unit| step.kind == VerbKind::Command && effects.does_to(Start, Some(unit)) == Certainty::Yes;
        let boots =
            effects.does(HostChange::Reboot) == Certainty::Yes || ClaimName::Kernel.is_in(&step.ensures);
        let restarts_runtime = step.kind == VerbKind::Restart && step.has(VerbProperty::RestartsRuntime);
        let starts_runtime = boots || restarts_runtime || runtimes::units(node).into_iter().any(starts);
        if starts_runtime || writes_settings || node_test::restarts_kubelet(step, &effects) {
            if *turn.restart.get_or_insert(id) == id {
                turn.unknown_binary = turn.earlier.unknown_binary().map(str::to_string);
            }
            turn.unknown_binary.take_if(|_| writes_settings || !effects.only_restart() || !node.ready);
        }
        if !turn.boots {
            turn.earlier.append(effects);
        }
        turn.boots |= boots;
        turn.starts_runtime |= starts_runtime;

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
    ClaimName::Repository.is_in(&step.ensures) && minor != node.kubelet.as_ref().map(Version::minor)
}

/// Returns whether the new settings that the plan gives to all kubelets have `failSwapOn`.
async fn uploads_swap_setting(cx: &Context, plan: &Plan) -> bool {
    let Some(file) = plan.steps.iter().find_map(|step| step.text_arg(ArgumentRole::KubeletConfiguration))
    else {
        return false;
    };
    // The step itself reports a file that it cannot read.
    let Ok(path) = engine::local_path(&cx.playbook_dir, file) else { return false };
    let text = document::read(cx, &path.display().to_string()).await;
    text.ok().flatten().is_some_and(|settings| settings.contains("failSwapOn"))
}

async fn check_node(cx: &Context, plan: &Plan, node: &Node, turn: NodeSteps) -> Vec<StepFinding> {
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
        for mut finding in findings.named {
            // A node that is down has nothing to lose, and the plan may be its repair.
            let refuses = (node.ready || node.outside_cluster) && !may_repair(&turn, node, &mut finding);
            all.push(StepFinding { step, refuses, finding });
        }
        all.extend(findings.warnings.into_iter().map(|finding| StepFinding {
            step,
            refuses: false,
            finding,
        }));
    }
    all
}

/// Reads a node, and finds what would keep it from working after its restart.
async fn comes_back(cx: &Context, node: &Node, turn: &NodeSteps) -> Result<Findings> {
    let host = Host::named(cx, node);
    let mut queries = kubelet_start::queries();
    queries.push(kubelet_certificate::query());
    queries.extend(kubelet_start::other_queries(node));
    if turn.boots {
        queries.extend(lost_at_boot::queries(&host, node));
        queries.extend(swap::queries());
    }
    let mut kubelet = KubeletSettings::read(cx, node, queries).await?;

    let mut findings = Findings::default();
    if kubelet_start::has_own_kubelet(node) {
        kubelet_start::kubelet(&kubelet, &mut findings);
        findings.extend(kubelet_certificate::check(cx, &mut kubelet, SOON, true).await?);
        if !turn.installs_kubelet {
            kubelet_start::installed_version(&kubelet.facts, &cx.inventory, &mut findings);
        }
        if turn.starts_runtime {
            configuration::check_start(&kubelet.facts, &mut findings);
            cgroup_driver::check(&kubelet, &mut findings);
        }
        // Swap that is on has its own finding.
        if turn.boots && !has_swap(&kubelet.facts) {
            swap::at_boot(cx, &mut kubelet, &mut findings).await?;
        }
    }
    if turn.boots {
        lost_at_boot::judge(cx, &host, &mut kubelet.facts, &mut findings).await?;
    }
    Ok(findings)
}

/// Fails if swap or a missing disk would keep a node from returning. The run asks this just before a restart or a reboot, because
/// the plan cannot tell what the user's steps achieve, or what changes during an approval.
pub(crate) async fn check_restart(cx: &Context, node: &Node, (boots, ends_swap): (bool, bool)) -> Result<()> {
    let queries =
        [kubelet_start::queries(), lost_at_boot::queries(&Host::named(cx, node), node), swap::queries()];
    // Without the permission to read this, the plan has warned.
    let read = if_available(KubeletSettings::read(cx, node, queries.concat()).await)?;
    let Some(mut kubelet) = read else { return Ok(()) };
    let mut findings = Findings::default();
    // A step may have given the kubelet a flag that systemd does not show yet.
    let is_known = kubelet_start::has_own_kubelet(node) && !kubelet.is_outdated();
    if is_known && boots {
        swap::at_boot(cx, &mut kubelet, &mut findings).await?;
    }
    if is_known && !ends_swap && findings.named.is_empty() {
        kubelet_start::kubelet(&kubelet, &mut findings);
    }
    if boots {
        lost_at_boot::mounts(cx, &mut kubelet.facts, &mut findings).await?;
    }

    // A step whose findings are all accepted would count as done, without its restart.
    findings.named.retain(|found| !cx.accepted.contains(&found.name()));
    if findings.named.is_empty() { Ok(()) } else { Err(Failure::of(findings.named)) }
}

/// Returns whether the plan makes a change that can repair a finding. kup cannot tell whether it succeeds, so it only warns.
fn may_repair(turn: &NodeSteps, node: &Node, finding: &mut Finding) -> bool {
    if (turn.configures_swap && SWAP.is(finding))
        || (turn.configures_kubelet && BROKEN_CONFIGURATION.is(finding))
    {
        return true;
    }

    let mut repairs = vec![
        (SWAP, HostChange::Swap, None),
        (BROKEN_CONFIGURATION, HostChange::Kubelet, None),
        (BROKEN_CONFIGURATION, HostChange::Runtime, None),
        (LOST_AT_BOOT, HostChange::Disks, None),
        (UNHELD_PACKAGES, HostChange::Holds, None),
        (NOT_ENABLED, HostChange::Enable, Some("kubelet")),
    ];
    repairs
        .extend(runtimes::units(node).into_iter().map(|unit| (NOT_ENABLED, HostChange::Enable, Some(unit))));
    repairs.extend(turn.boots.then_some((SWAP, HostChange::Disks, None)));

    repairs.retain(|(kind, ..)| kind.is(finding));
    let best = repairs.iter().max_by_key(|(_, change, subject)| turn.earlier.does_to(*change, *subject));
    let Some(&(_, change, subject)) = best else { return false };
    let cause = turn.earlier.cause(change, subject).map(|command| command.binary());
    // The run checks these itself, so any unknown binary may be the repair.
    let doubt = turn.unknown_binary.as_deref().filter(|_| SWAP.is(finding) || LOST_AT_BOOT.is(finding));
    let Some(binary) = cause.or(doubt) else { return false };
    finding.text += &match turn.earlier.does_to(change, subject) {
        Certainty::Yes => "; this is only a warning, because an earlier step may fix it".to_string(),
        Certainty::Unknown | Certainty::No => doubt_about(binary),
    };
    true
}

/// Says that a finding is only a warning because of an unknown binary.
fn doubt_about(binary: &str) -> String {
    let binary = failure::printable(binary);
    format!("; this is only a warning, because kup does not know whether `{binary}` fixes it")
}

/// Adds a finding. Equal ones of several nodes become one.
fn merge(all: &mut Vec<StepFinding>, new: StepFinding) {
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
async fn refused_pods(cx: &Context, plan: &Plan) -> Vec<StepFinding> {
    let tested = admission_dry_runs::test_plan(cx, plan).await;
    let dead = dead_webhooks(cx, plan, &tested.admitted).await;

    let mut all = Vec::new();
    for (step, refuses, finding) in tested.findings {
        if dead.iter().any(|known| known.refuses && known.finding.name() == finding.name()) {
            continue;
        }
        // A manifest or a chart before the first drain may be the repair. The drain tests again.
        let is_addon = |step: &Step| step.changes() && step.has(VerbProperty::InstallsAddon);
        let may_be_repaired =
            plan.step(step).drains() && plan.ids().any(|id| id < step && is_addon(plan.step(id)));
        all.push(StepFinding { step, refuses: refuses && !may_be_repaired, finding });
    }
    all.extend(dead);
    all
}

/// Returns the webhooks without which the pods of the drained nodes cannot be created again.
async fn dead_webhooks(cx: &Context, plan: &Plan, admitted: &BTreeSet<String>) -> Vec<StepFinding> {
    let drains = || plan.ids().zip(&plan.steps).filter(|(_, step)| step.changes() && step.drains());
    let (Some((step, _)), Some(kube)) = (drains().next(), &cx.ports.kube) else { return Vec::new() };
    let nodes: BTreeSet<&str> =
        drains().filter_map(|(_, drain)| ClaimName::Drained.subject_in(&drain.ensures)).collect();

    match retried(&cx.ports, || webhooks::dead_for_pods_of(kube, &nodes, admitted)).await {
        Ok(dead) => dead.into_iter().map(|finding| StepFinding { step, refuses: true, finding }).collect(),
        Err(failure) => {
            let finding = nameless(format!("kup cannot check the admission webhooks: {failure}"));
            vec![StepFinding { step, refuses: false, finding: finding.with_hint(failure.hint) }]
        }
    }
}
