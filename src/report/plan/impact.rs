//! What the users of a cluster may notice during a run.

use dsl::program::{Effect, VerbKind};
use dsl::value::Value;
use engine::claim::ClaimName;
use engine::inventory::Inventory;
use engine::law::{Law, all_workers_leave};
use engine::plan::{ExpectedWork, Plan, Step};
use indexmap::IndexSet;
use operations::one_line;
use operations::plan::estimate::{about, rounded};
use operations::plan::forecast::Forecast;
use operations::plan::forecast::nodes_without_pods;
use operations::plan::issue::{Affected, PlanIssue, Topic};
use operations::plan::review::PlanReview;
use operations::wording::{count, first_of};
use stdlib::drain_forecast::{LossDecision, LossKind, ProviderDefaults, ReplacedNodes, WorkloadImpact};

use crate::layout::Layout;

/// How many workloads a list in a plan has. It counts the others.
pub(super) const MOST_WORKLOADS: usize = 40;

/// Says where to find the workloads that a list leaves out.
pub(super) const COMPLETE_LIST: &str = "`--json` lists all";

/// The headings for [`row`].
pub(super) const COLUMNS: [&str; 4] = ["workload", "min ready pods", "total time", "first at"];

/// Describes the impact on a workload.
pub(super) fn row(impact: &WorkloadImpact) -> [String; 4] {
    let WorkloadImpact {
        workload,
        before,
        at_worst,
        at_best,
        node,
        at,
        ms,
        stays,
        lowest,
        until_back,
        balancer,
    } = impact;
    let ready = match (at_worst, at_best) {
        (0, 0) => format!("0 of {before}: down"),
        _ if at_worst == at_best => format!("{at_worst} of {before}"),
        _ => format!("{at_worst} to {at_best} of {before}, likely {lowest}"),
    };
    let time = match (stays, until_back) {
        (true, _) => "longer than the run".to_string(),
        (false, true) => format!("{}, until its node is back", about(*ms)),
        (false, false) => about(*ms),
    };
    let name = one_line(workload) + if *balancer { " (load balancer)" } else { "" };
    [name, ready, time, format!("{}, after {}", one_line(node), rounded(*at))]
}

/// Returns the table of some workloads, with its headings.
pub(super) fn rows(all: &[WorkloadImpact]) -> Vec<[String; 4]> {
    [COLUMNS.map(String::from)].into_iter().chain(all.iter().map(row)).collect()
}

/// Describes the losses of data that the user has chosen, and the waits that may prevent one. The others are warnings.
pub(super) fn chosen_losses(review: &PlanReview) -> Vec<String> {
    let mut losses = review.forecast.drains.losses.with(LossDecision::Allowed);
    losses.retain(|loss| loss.is_chosen_in(&review.plan));
    let chosen = losses.iter().map(|loss| format!("data loss in {}: {}", loss.workload, loss.details()));
    let awaited = review.forecast.drains.losses.with(LossDecision::Awaited);
    shortened(
        chosen.chain(awaited.iter().map(|loss| format!("{}: {}", loss.workload, loss.details()))).collect(),
    )
}

/// Returns a table of the workloads that suffer most.
pub(crate) fn workload_lines(all: &[WorkloadImpact], most: usize) -> Vec<String> {
    if all.is_empty() {
        return Vec::new();
    }

    let (shown, more) = all.split_at(most.min(all.len()));
    let table = Layout::UNLIMITED.table("", &rows(shown), 0);
    let rest = count_of_rest(more).map(|rest| format!("{rest}; see the plan"));
    table.lines().map(str::to_string).chain(rest).collect()
}

/// Counts the workloads that a table leaves out, if there are any.
pub(super) fn count_of_rest(rest: &[WorkloadImpact]) -> Option<String> {
    let down = rest.iter().filter(|workload| workload.at_worst == 0).count();
    let down = if down == 0 { "none".to_string() } else { down.to_string() };
    (!rest.is_empty()).then(|| format!("{}, {down} of them down", count(rest.len(), "more workload")))
}

/// Describes the workloads of an issue, first those that stand out.
pub(super) fn entry_lines(issue: &PlanIssue) -> Vec<String> {
    shortened(issue.entries.iter().map(Affected::line).collect())
}

/// Cuts a list with one line for each workload.
fn shortened(mut lines: Vec<String>) -> Vec<String> {
    if lines.len() > MOST_WORKLOADS {
        let rest = lines.split_off(MOST_WORKLOADS);
        lines.push(format!("{}; {COMPLETE_LIST}", count(rest.len(), "more workload")));
    }
    lines
}

/// One sentence about the impact of a run, for the summary.
pub(super) struct ImpactHeadline {
    pub(super) text: String,
    /// The workloads that it is about, the most affected one first.
    pub(super) names: Vec<String>,
    /// Whether something stops or is lost.
    pub(super) is_disruptive: bool,
}

impl ImpactHeadline {
    fn risk(text: String, names: Vec<String>) -> ImpactHeadline {
        ImpactHeadline { text, names, is_disruptive: true }
    }

    fn remark(text: String) -> ImpactHeadline {
        ImpactHeadline { text, names: Vec::new(), is_disruptive: false }
    }
}

/// Returns a sentence for each kind of impact, the worst first. Their number does not grow with the cluster.
pub(super) fn headlines(review: &PlanReview) -> Vec<ImpactHeadline> {
    let PlanReview { plan, session, forecast: Forecast { drains, .. }, .. } = review;
    let mut all = Vec::new();
    if let Some(restore) = plan.steps.iter().find(|step| step.changes() && step.kind == VerbKind::Restore) {
        all.push(ImpactHeadline::risk(
            "all writes to etcd since the snapshot will be lost".into(),
            Vec::new(),
        ));
        if let ExpectedWork::Change { desired, .. } = &restore.work
            && !desired.is_empty()
        {
            all.push(ImpactHeadline::remark(format!("the snapshot: {desired}")));
        }
    }

    // Without a forecast of the drains, kup cannot name workloads, and only describes the interruptions.
    if drains.cluster.is_none() {
        all.extend(interruptions(review).into_iter().map(ImpactHeadline::remark));
    } else {
        all.extend(of_workloads(&drains.workloads));
        all.extend(of_emptydirs(review));
        all.extend(of_bare_pods(review));
        all.extend(of_jobs(review));
        if stops_the_api(review) {
            all.push(ImpactHeadline::risk(
                "the API will be down while the API server restarts".into(),
                Vec::new(),
            ));
        }
        if !drains.surged.is_empty() {
            let text = format!("{} will briefly run a second pod", count(drains.surged.len(), "workload"));
            all.push(ImpactHeadline { names: drains.surged.clone(), ..ImpactHeadline::remark(text) });
        }
        all.extend(drains.replacement.iter().flat_map(of_provider).map(ImpactHeadline::remark));
        let others = unsafe_moves(plan, &session.inventory).into_iter().chain(changed_settings(plan));
        all.extend(others.map(ImpactHeadline::remark));
    }

    if plan.steps.iter().any(|step| step.changes() && step.kind == VerbKind::Command) {
        all.push(ImpactHeadline::remark("the impact of your own commands is unknown".into()));
    }
    if all.is_empty() {
        all.push(ImpactHeadline::remark("no disruption expected".into()));
    }
    all
}

/// Says what protects the workloads while a provider replaces the nodes.
fn of_provider(replacement: &ReplacedNodes) -> Vec<String> {
    let name = replacement.provider.map_or("the provider", |provider| provider.name);
    let nodes = count(replacement.nodes().count(), "node");
    let mut lines =
        vec![format!("{name} replaces {nodes}; within a node group, only PDBs protect workloads")];

    if let Some(ProviderDefaults { patience, deletes_pods, .. }) = replacement.provider {
        let result = if deletes_pods { "deletes its pods" } else { "gives up and the run pauses" };
        lines.push(format!("if a PDB blocks a drain for {}, {name} {result}", rounded(patience)));
    }
    lines.push(if replacement.waits_between_groups {
        "the next group starts once workloads have recovered".to_string()
    } else {
        "the next group does not wait for workloads to recover".to_string()
    });
    lines
}

/// Sums up the workloads that stop, and counts the others.
fn of_workloads(all: &[WorkloadImpact]) -> Vec<ImpactHeadline> {
    // Each workload is in the first group that fits: it lacks pods even after the run (`lasting`), has no ready pod for a
    // while (`stopped`), has none only with bad luck (`unlucky`), or always keeps some (`weakened`).
    let (lasting, passing): (Vec<&WorkloadImpact>, Vec<&WorkloadImpact>) =
        all.iter().partition(|workload| workload.stays);
    let (at_risk, weakened): (Vec<&WorkloadImpact>, Vec<&WorkloadImpact>) =
        passing.into_iter().partition(|workload| workload.at_worst == 0);
    let (stopped, unlucky): (Vec<&WorkloadImpact>, Vec<&WorkloadImpact>) =
        at_risk.into_iter().partition(|workload| workload.lowest == 0);

    let mut lines = Vec::new();
    if !lasting.is_empty() {
        let text = format!("{} will stay degraded after the run", count(lasting.len(), "workload"));
        lines.push(ImpactHeadline::risk(text, names_of(&lasting)));
    }
    if let Some(longest) = stopped.iter().map(|workload| workload.ms).max() {
        let text = format!(
            "{} will be down for up to {}",
            count(stopped.len(), "workload"),
            rounded(longest.max(1))
        );
        lines.push(ImpactHeadline::risk(text, names_of(&stopped)));
    }
    if !unlucky.is_empty() {
        let text = format!("{} may go down in the worst case", count(unlucky.len(), "workload"));
        lines.push(ImpactHeadline::risk(text, names_of(&unlucky)));
    }

    let is_harmless = lines.is_empty();
    let text = match (is_harmless, weakened.len()) {
        (true, 0) => "no workload downtime".to_string(),
        (true, 1) => "no workload downtime; 1 will be temporarily degraded".to_string(),
        (true, some) => format!("no workload downtime; {some} will be temporarily degraded"),
        (false, 0) => return lines,
        (false, 1) => "1 other will be temporarily degraded".to_string(),
        (false, some) => format!("{some} others will be temporarily degraded"),
    };
    lines.push(ImpactHeadline::remark(text));
    lines
}

fn names_of(workloads: &[&WorkloadImpact]) -> Vec<String> {
    workloads.iter().map(|impact| impact.workload.clone()).collect()
}

/// Sums up the emptyDirs that the drains delete.
fn of_emptydirs(review: &PlanReview) -> Option<ImpactHeadline> {
    let losses = &review.forecast.drains.losses;
    let mut deleted = [losses.with(LossDecision::Allowed), losses.with(LossDecision::Accepted)].concat();
    deleted.retain(|loss| loss.kind == LossKind::EmptyDirs);
    if deleted.is_empty() {
        return None;
    }

    deleted.sort_by_key(|loss| !loss.stands_out());
    let text = format!("{} will lose emptyDir data", count(deleted.len(), "workload"));
    Some(ImpactHeadline::risk(text, deleted.iter().map(|loss| loss.workload.clone()).collect()))
}

/// Sums up the pods without a controller whose loss the user has chosen. The others are warnings.
fn of_bare_pods(review: &PlanReview) -> Option<ImpactHeadline> {
    let mut deleted = review.forecast.drains.losses.with(LossDecision::Allowed);
    deleted.retain(|loss| loss.kind == LossKind::BarePod && loss.is_chosen_in(&review.plan));
    let names: Vec<String> = deleted.iter().map(|loss| loss.workload.clone()).collect();
    (!names.is_empty())
        .then(|| ImpactHeadline::risk("pods without a controller will not be recreated".to_string(), names))
}

/// Sums up the Jobs for which drains wait.
fn of_jobs(review: &PlanReview) -> Option<ImpactHeadline> {
    let awaited = review.forecast.drains.losses.with(LossDecision::Awaited);
    let longest = awaited.iter().map(|loss| loss.wait).max()?;
    let text = format!("drains wait up to {} for running Jobs", Value::Duration(longest.as_millis() as u64));
    Some(ImpactHeadline {
        names: awaited.iter().map(|loss| loss.workload.clone()).collect(),
        ..ImpactHeadline::remark(text)
    })
}

/// Returns the open point for workloads that stop because they have only one pod.
pub(super) fn single_replicas(review: &PlanReview) -> Option<PlanIssue> {
    let single = review.forecast.drains.workloads.iter().filter(|impact| impact.before == 1);
    let names: Vec<String> = single.map(|impact| impact.workload.clone()).collect();
    if names.is_empty() {
        return None;
    }

    let mut fix = "notify the owners or add a replica".to_string();
    if review.plan.params.get("surge") == Some(&Value::Bool(false))
        && review.forecast.drains.replacement.is_none()
    {
        fix += ". For a Deployment, `--set surge=true` starts the new pod first";
    }
    Some(
        PlanIssue::new(Topic::Outage, first_of(&names), "down while its only replica is rescheduled")
            .with_fix(fix),
    )
}

/// Returns whether the API does not answer at some time.
pub(super) fn stops_the_api(review: &PlanReview) -> bool {
    !restarted_servers(review).is_empty() && !outage_of_api(&review.session.inventory).is_empty()
}

/// Returns the nodes whose API server may restart.
fn restarted_servers(review: &PlanReview) -> Vec<&str> {
    let nodes = &review.session.inventory.nodes;
    nodes_with_step(&review.plan, |step, node| {
        let is_control_plane = nodes.get(node).is_some_and(|node| node.control_plane);
        let disrupts = step.effect == Effect::DisruptsNode && !step.prepares;
        // A drain moves pods, and a restart of the kubelet leaves them running. But a restart of k3s or RKE2 also
        // restarts the API server.
        is_control_plane
            && disrupts
            && (ensures(step, ClaimName::ApiServer, node) || !ensures(step, ClaimName::Kubelet, node))
    })
}

fn ensures(step: &Step, name: ClaimName, node: &str) -> bool {
    step.ensures.iter().any(|claim| claim.is(name, node))
}

/// Returns one sentence for each kind of interruption. An empty list does not mean that there is none, because kup
/// does not know what commands do.
pub(super) fn interruptions(review: &PlanReview) -> Vec<String> {
    let PlanReview { plan, session, forecast: Forecast { drains, .. }, .. } = review;
    let inventory = &session.inventory;

    let mut found = Vec::new();
    if !drains.surged.is_empty() {
        found.push(format!("a second pod runs briefly in {}", drains.surged.join(", ")));
    }
    if !drains.starting.is_empty() {
        let starting = first_of(&drains.starting);
        found.push(format!(
            "pods of {starting} are still starting; the forecast assumes that they become Ready"
        ));
    }
    for gate in &drains.gates {
        found.push(format!("gate {gate}"));
    }

    // The drain of a node without pods interrupts nothing.
    let empty = nodes_without_pods(drains);
    let drained =
        nodes_with_step(plan, |step, node| !empty.contains(node) && ensures(step, ClaimName::Drained, node));
    if !drained.is_empty() {
        let again = where_pods_start(inventory);
        found.push(format!("pods on {} are evicted and rescheduled {again}", name_or_count(&drained)));
    }
    found.extend(unsafe_moves(plan, inventory));

    let servers = restarted_servers(review);
    if !servers.is_empty() {
        let outage = outage_of_api(inventory);
        found.push(format!("the API server on {} may restart{outage}", name_or_count(&servers)));
    }

    let steps = plan.steps.iter().filter(|step| step.effect == Effect::ChangesCluster && step.changes());
    let verbs: IndexSet<&str> = steps.map(|step| step.action.as_str()).collect();
    if !verbs.is_empty() {
        found.push(format!("cluster-wide steps: {}", Vec::from_iter(verbs).join(", ")));
    }
    found.extend(changed_settings(plan));
    found
}

/// Describes what can stop pods besides an ordinary drain.
fn unsafe_moves(plan: &Plan, inventory: &Inventory) -> Vec<String> {
    let mut found = Vec::new();
    if all_workers_leave(plan, inventory) {
        found.push(
            "all schedulable workers are deleted; kup waits for a new worker before deleting the last one"
                .to_string(),
        );
    }

    let undrained = nodes_with_step(plan, |step, _| step.changes() && step.allows(Law::DrainFirst));
    if !undrained.is_empty() {
        found.push(format!("pods on {} may be interrupted without a drain", name_or_count(&undrained)));
    }
    found
}

/// Returns a sentence for each configuration of kubeadm that changes, with all its changes.
fn changed_settings(plan: &Plan) -> Vec<String> {
    let mut found = Vec::new();
    for step in &plan.steps {
        let kind = if ensures_of_cluster(step, "configured") {
            "ClusterConfiguration"
        } else if ensures_of_cluster(step, "kubelets_configured") {
            "KubeletConfiguration"
        } else {
            continue;
        };

        if let ExpectedWork::Change { desired, .. } = &step.work
            && !desired.is_empty()
        {
            found.push(format!("in the {kind}: {desired}"));
        }
    }
    found
}

fn ensures_of_cluster(step: &Step, fact: &str) -> bool {
    step.ensures.iter().any(|claim| claim.parts() == (fact, "cluster"))
}

/// Returns the nodes on which such a step has work, in the order of the plan.
fn nodes_with_step(plan: &Plan, is_meant: impl Fn(&Step, &str) -> bool) -> Vec<&str> {
    let mut nodes = IndexSet::new();
    for step in &plan.steps {
        let Some(node) = step.node.as_deref() else { continue };
        if step.work.is_wanted() && is_meant(step, node) {
            nodes.insert(node);
        }
    }
    nodes.into_iter().collect()
}

/// Returns the end of a sentence that says where the pods of a drained node start again.
fn where_pods_start(inventory: &Inventory) -> &'static str {
    // A node that the user has left out still takes pods.
    let members = inventory.nodes.values().filter(|node| !node.outside_cluster).count();
    match members + inventory.excluded.len() {
        1 => "once it is uncordoned, because there is no other node",
        _ => "on other nodes",
    }
}

/// Returns the end of a sentence that says why the API is down while one server restarts. It is empty if the API stays up.
fn outage_of_api(inventory: &Inventory) -> &'static str {
    if inventory.nodes.values().filter(|node| node.control_plane).count() == 1 {
        return "; it is the only one, so the API will be down during the restart";
    }

    let members: Vec<_> = inventory.nodes.values().filter(|node| node.etcd).collect();
    let has_two_members = inventory.excluded.is_empty() && members.len() == 2;
    if has_two_members && members.iter().any(|node| node.control_plane) {
        return "; a two-member etcd cluster loses quorum, so the API will be down during the restart";
    }
    ""
}

/// The plan names the nodes already, so their number is enough.
fn name_or_count(nodes: &[&str]) -> String {
    match nodes {
        [node] => node.to_string(),
        nodes => format!("{} nodes", nodes.len()),
    }
}
