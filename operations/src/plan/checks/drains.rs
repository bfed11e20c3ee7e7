//! Describes the forecast of the drains: which nodes are slow or blocked, why, and what to change.

use dsl::program::VerbKind;
use engine::inventory::Inventory;
use engine::plan::{self, Plan};
use engine::problem::{Advice, Failure, Finding, Remedy};
use indexmap::{IndexMap, IndexSet};
use stdlib::drain_forecast::{
    BetterOrder, DangerKind, DrainForecast, DrainVerdict, ForecastShortage, PlanForecast, PredictedDanger,
    WorkloadImpact, for_the_run, is_refusal, is_repair,
};

use stdlib::checks::nameless;
use stdlib::finding::{
    DISRUPTION_BUDGET, NO_OTHER_NODE, PREDICTED_PAUSE, SHARED_BUDGET, blocks_drains, is_about_budget,
};
use stdlib::preflight::of_plan::StepFinding;

use super::in_place;
use crate::plan::failed_checks::FailedChecks;
use crate::plan::issue::{PlanIssue, Topic};
use crate::plan::review::PlanReview;
use crate::wording::first_of;

/// Several nodes whose drains are described in one line.
#[derive(Default)]
struct DrainGroup<'f> {
    nodes: IndexSet<&'f str>,
    pods: IndexSet<&'f str>,
    budgets: IndexSet<&'f str>,
    fix: Advice,
    is_certain: bool,
    /// The workloads that are short of pods after the proposed change, each at its worst moment.
    then: IndexMap<&'f str, &'f ForecastShortage>,
}

impl DrainGroup<'_> {
    /// Returns what helps, and what it costs.
    fn advice(&self) -> Advice {
        let fix = for_the_run(&self.fix);
        match cost(self) {
            Some(cost) => fix.reworded(format!("{fix}. After that change, {cost}")),
            None => fix,
        }
    }

    fn is_found_by(&self, finding: &Finding) -> bool {
        self.budgets.iter().any(|budget| is_about_budget(finding, budget))
    }
}

/// Returns what else can disturb the drains, and what the forecast could not read.
pub(super) fn other_findings(review: &PlanReview) -> Vec<PlanIssue> {
    let PlanForecast { warnings, unknown, .. } = &review.forecast.drains;
    let found = warnings.iter().map(|finding| PlanIssue::of_finding(Topic::Drains, "drains", finding));
    found.chain(unknown.iter().map(|why| PlanIssue::new(Topic::Drains, "drain forecast", why))).collect()
}

/// Returns the advice for each cause at which the run must pause, or for which a check refuses it.
pub(crate) fn certain_pauses(review: &PlanReview) -> Vec<&Advice> {
    let forecast = &review.forecast.drains;
    let is_refused =
        |budget: &String| review.issues.blocking_findings().any(|finding| is_about_budget(finding, budget));
    let causes =
        forecast.causes().filter(|cause| cause.stops.is_some() || cause.budgets.iter().any(is_refused));
    let pauses = forecast.dangers.iter().filter(|danger| danger.stops.is_some());
    causes.map(|cause| &cause.fix).chain(pauses.map(|danger| &danger.fix)).collect()
}

/// Returns a finding for each cause that is certain to stop the run.
pub(crate) fn certain_failures(
    plan: &Plan,
    inventory: &Inventory,
    drains: &PlanForecast,
) -> Vec<StepFinding> {
    let skips_budgets = plan.acceptance("check-disruption-budgets").is_some();
    let has_check = plan.steps.iter().any(|step| step.kind == VerbKind::DrainCheck);
    if let Some(why) = &drains.failure
        && (has_check && !skips_budgets && !is_repair(plan, inventory))
        && let Some(step) = plan.ids().find(|id| plan.step(*id).drains() && plan.step(*id).changes())
    {
        let mut finding = nameless(format!("kup cannot tell whether the drains will finish: {why}"));
        finding.kind = "check-disruption-budgets".into();
        let hint =
            "try again, or check the PDBs yourself and add `--accept check-disruption-budgets --why \"...\"`";
        return vec![StepFinding { step, refuses: true, finding: finding.with_hint(hint) }];
    }

    let is_accepted = |budget: &str| plan.acceptance(&NO_OTHER_NODE.at(budget, "").name()).is_some();
    let mut all = IndexMap::new();
    for (drain, cause) in
        drains.drains.iter().flat_map(|drain| drain.causes.iter().map(move |cause| (drain, cause)))
    {
        // The drain's own probe reports the pods that it refuses.
        let Some(step) = cause.stops.filter(|_| !is_refusal(&cause.fix)) else { continue };
        let text = format!("the drain of {} cannot finish: {}", drain.node, cause.text);
        let finding = match &cause.budgets[..] {
            [] => PREDICTED_PAUSE.at(&drain.node, text).with_hint(&cause.fix),
            [budget, ..] if skips_budgets || is_accepted(budget) => continue,
            [budget] => DISRUPTION_BUDGET.at(budget, text),
            [budget, ..] => SHARED_BUDGET.at(budget.split('/').next().unwrap_or_default(), text),
        };
        all.entry(finding.name()).or_insert(StepFinding { step, refuses: true, finding });
    }

    // A check already shows the acceptances that it has used.
    all.retain(|name, _| !plan.acceptance(name).is_some_and(|accepted| accepted.found));
    let pauses = drains.dangers.iter().filter_map(|danger| Some((danger.stops?, of_danger(danger))));
    all.into_values()
        .chain(pauses.map(|(step, finding)| StepFinding { step, refuses: true, finding }))
        .collect()
}

fn of_danger(PredictedDanger { workload, text, fix, .. }: &PredictedDanger) -> Finding {
    PREDICTED_PAUSE.at(workload, format!("{workload}: {text}")).with_hint(fix)
}

/// Gives each budget that a check refuses the advice of the forecast, which has tried it in the whole run.
pub(crate) fn advise_on_budgets(
    FailedChecks { blockers, fails_now, .. }: &mut FailedChecks,
    plan: &Plan,
    inventory: &Inventory,
    forecast: &PlanForecast,
) {
    // The forecast finds again what a check has found. One that runs again later stops the run before the drain.
    let checks = blockers.iter().chain(&*fails_now).filter(|(step, _)| !plan.step(*step).changes());
    let checked: Vec<String> = checks.flat_map(|(_, failure)| &failure.findings).map(Finding::name).collect();
    let is_repeat = |finding: &Finding| blocks_drains(finding) && checked.contains(&finding.name());
    blockers.retain(|(step, failure)| !plan.step(*step).changes() || !failure.findings.iter().any(is_repeat));

    let groups = groups(&forecast.drains, DrainVerdict::Blocked);
    let without_drain = Advice::from(in_place::alternative(plan, inventory));
    for (_, failure) in blockers {
        let mut is_changed = false;
        for finding in &mut failure.findings {
            let advice: Vec<Advice> =
                groups.values().filter(|group| group.is_found_by(finding)).map(DrainGroup::advice).collect();
            if !advice.is_empty() {
                finding.hint = Advice::join(advice.iter().chain([&without_drain]));
                is_changed = true;
            }
        }
        if is_changed {
            failure.hint = Failure::of(failure.findings.clone()).hint;
        }
    }
}

/// Returns a warning for each cause that keeps drains from finishing, unless it blocks the plan already.
pub(super) fn blocked_drains(review: &PlanReview) -> Vec<PlanIssue> {
    blocked(&review.forecast.drains, &Vec::from_iter(review.issues.blocking_findings()))
}

fn blocked(forecast: &PlanForecast, refused: &[&Finding]) -> Vec<PlanIssue> {
    let has_refusal = forecast.losses.refusal().is_some();
    let provider = forecast.replacement.as_ref().and_then(|replacement| replacement.provider);

    let mut all = Vec::new();
    for ((text, _), group) in groups(&forecast.drains, DrainVerdict::Blocked) {
        // `certain_failures` reports a cause without a PDB for the node of its drain.
        let is_certain_pause = |finding: &Finding| {
            let is_at_node = finding.places.iter().any(|place| group.nodes.contains(place.as_str()));
            PREDICTED_PAUSE.is(finding) && is_at_node && group.is_certain && group.budgets.is_empty()
        };
        if (has_refusal && is_refusal(&group.fix))
            || refused.iter().any(|finding| group.is_found_by(finding) || is_certain_pause(finding))
        {
            continue;
        }

        let pods: Vec<String> = group.pods.iter().map(|pod| pod.to_string()).collect();
        let (topic, result) = match provider.filter(|provider| provider.deletes_pods) {
            Some(provider) => {
                (Topic::Pause, format!("cannot finish, so {} will delete the pods", provider.name))
            }
            None if group.is_certain => (Topic::Pause, "cannot finish, so the run will pause".into()),
            None => (Topic::PossiblePause, "may not finish, so the run may pause".into()),
        };
        let text = format!("{result}: {text}: {}", first_of(&pods));
        all.push(
            PlanIssue::new(topic, format!("drain of {}", node_names(&group)), text).with_fix(group.advice()),
        );
    }
    all
}

/// Returns a warning for each pause that is accepted, or only possible.
pub(super) fn pauses(review: &PlanReview) -> Vec<PlanIssue> {
    let mut all = Vec::new();
    for danger in review.forecast.drains.dangers.iter().filter(|danger| danger.kind == DangerKind::Pause) {
        if review.issues.blocking_findings().any(|finding| finding.text == of_danger(danger).text) {
            continue;
        }
        let topic = if danger.certain { Topic::Pause } else { Topic::PossiblePause };
        all.push(PlanIssue::new(topic, &danger.workload, &danger.text).with_fix(&danger.fix));
    }
    all
}

/// Returns the workloads with several replicas that lose all of them.
pub(super) fn stopped_workloads(review: &PlanReview) -> Vec<PlanIssue> {
    let forecast = &review.forecast.drains;
    let fix = if forecast.replacement.is_some() {
        "add a PDB for each of them, or notify their owners"
    } else if review.session.inventory.nodes.len() == 1 && review.session.inventory.excluded.is_empty() {
        "downtime is expected on a single-node cluster, so notify their owners"
    } else {
        "make room for their pods on another node and keep `health=wait`, or notify their owners"
    };
    let fix =
        Advice::join(&[fix.into(), in_place::alternative(&review.plan, &review.session.inventory).into()]);
    let stopped = forecast
        .workloads
        .iter()
        .filter(|workload| workload.at_worst == 0 && workload.before > 1 && !workload.stays);
    let (certain, possible): (Vec<&WorkloadImpact>, Vec<&WorkloadImpact>) =
        stopped.partition(|workload| workload.lowest == 0);

    let mut all = Vec::new();
    for (workloads, verb) in [(certain, "will lose"), (possible, "may lose")] {
        let names: Vec<String> = workloads.iter().map(|workload| workload.workload.clone()).collect();
        if !names.is_empty() {
            let text = format!("these workloads {verb} their last ready pod: {}", first_of(&names));
            all.push(PlanIssue::new(Topic::Outage, "drains", text).with_fix(&fix));
        }
    }
    all
}

/// Returns a line for each reason why drains are slow.
pub fn slow_lines(forecast: &PlanForecast) -> Vec<String> {
    let groups = groups(&forecast.drains, DrainVerdict::Slow);
    groups.iter().map(|((text, _), group)| format!("{}: {text}", node_names(group))).collect()
}

/// Returns the nodes that stay cordoned although some pods need them, each with these pods' workloads and what to do.
pub(super) fn cordoned_nodes(review: &PlanReview) -> Vec<PlanIssue> {
    let drains = &review.forecast.drains.drains;
    let mut workloads_of: IndexMap<&str, IndexSet<String>> = IndexMap::new();
    for short in drains.iter().flat_map(|drain| &drain.short).filter(|short| !short.cordoned.is_empty()) {
        workloads_of.entry(&short.cordoned).or_default().insert(short.workload.clone());
    }

    let mut all = Vec::new();
    for (node, workloads) in workloads_of {
        let workloads = first_of(&Vec::from_iter(workloads));
        let text = format!(
            "{node} was cordoned before the run and stays cordoned, so some pods will stay Pending: {workloads}"
        );
        let fix = Advice::new("", Remedy::shell(&["kubectl", "uncordon", node]), "");
        all.push(PlanIssue::new(Topic::Outage, format!("drain of {node}"), text).with_fix(fix));
    }
    all
}

/// Proposes another order, with what it improves.
pub fn order_line(order: &BetterOrder) -> String {
    let BetterOrder { first, planned, then } = order;
    let numbers = [
        ("blocked drains", planned.blocked, then.blocked),
        ("periods with degraded workloads", planned.short, then.short),
    ];
    let better = numbers.into_iter().filter(|(_, planned, then)| then < planned);
    let better = better.map(|(what, planned, then)| format!("{then} {what} instead of {planned}"));
    let better = better.collect::<Vec<_>>().join(", ");
    format!("`--set first_workers={}` gives a better node order: {better}", first.join(","))
}

/// Groups the causes of the drains with a verdict, by their text and by what to do.
fn groups(drains: &[DrainForecast], verdict: DrainVerdict) -> IndexMap<(&str, &str), DrainGroup<'_>> {
    let mut groups: IndexMap<_, DrainGroup<'_>> = IndexMap::new();
    for drain in drains.iter().filter(|drain| drain.verdict == verdict) {
        for cause in &drain.causes {
            let group = groups.entry((cause.text.as_str(), &*cause.fix)).or_default();
            group.fix.clone_from(&cause.fix);
            group.is_certain |= cause.stops.is_some();
            group.budgets.extend(cause.budgets.iter().map(String::as_str));
            group.nodes.insert(&drain.node);
            group.pods.extend(cause.pods.iter().map(String::as_str));
            for short in &cause.then {
                let worst = group.then.entry(&short.workload).or_insert(short);
                if short.ready < worst.ready {
                    *worst = short;
                }
            }
        }
    }
    groups
}

/// Describes the workloads that are short of pods after the proposed change, or returns `None` if there are none.
fn cost(group: &DrainGroup<'_>) -> Option<String> {
    let describe = |short: &&ForecastShortage| {
        let ForecastShortage { workload, ready, wanted, why, cordoned, .. } = short;
        let until = match (why.as_str(), cordoned.as_str()) {
            ("", _) => "a replacement starts".to_string(),
            (_, "") => "the node is back".to_string(),
            (_, node) => format!("you uncordon {node}"),
        };
        format!("{workload} runs {ready} of {wanted} replicas until {until}")
    };
    let workloads: Vec<String> = group.then.values().map(describe).collect();
    (!workloads.is_empty()).then(|| first_of(&workloads))
}

fn node_names(group: &DrainGroup<'_>) -> String {
    plan::names(&group.nodes.iter().copied().collect::<Vec<&str>>())
}

#[cfg(test)]
mod tests {
    use stdlib::drain_forecast::DelayCause;

    use super::*;

    fn drain(node: &str, verdict: DrainVerdict, causes: Vec<DelayCause>) -> DrainForecast {
        DrainForecast { node: node.to_string(), verdict, causes, ..DrainForecast::default() }
    }

    fn cause(text: &str, pod: &str, fix: &str) -> DelayCause {
        let fix = Advice::with_remedies(fix, vec![engine::problem::Remedy::Shell { command: fix.into() }]);
        DelayCause {
            text: text.into(),
            pods: vec![pod.into()],
            fix,
            stops: Some(plan::StepId(0)),
            ..DelayCause::default()
        }
    }

    #[test]
    fn a_proposed_change_has_a_cost() {
        let short = |ready, why: &str, cordoned: &str| ForecastShortage {
            workload: "shop/web".to_string(),
            ready,
            wanted: 4,
            why: why.to_string(),
            ms: 0,
            lasts_ms: 0,
            cordoned: cordoned.to_string(),
        };
        let forecast = |shortages: Vec<ForecastShortage>| {
            let blocked = |(index, short): (usize, ForecastShortage)| {
                let mut cause = cause("budget shop/web allows 0 pods", "shop/web-1", "kubectl patch pdb web");
                cause.then.push(short);
                drain(&format!("w{index}"), DrainVerdict::Blocked, vec![cause])
            };
            let drains = shortages.into_iter().enumerate().map(blocked).collect();
            PlanForecast { drains, ..PlanForecast::default() }
        };
        let full = "all nodes are full";
        for (shortages, cost) in [
            (vec![short(3, full, ""), short(1, full, "")], "1 of 4 replicas until the node is back"),
            (vec![short(0, full, "w0")], "0 of 4 replicas until you uncordon w0"),
            (vec![short(0, "", "")], "0 of 4 replicas until a replacement starts"),
        ] {
            let forecast = forecast(shortages);
            let fix = format!(
                "`kubectl patch pdb web`, and revert this after the run. After that change, shop/web runs {cost}"
            );
            assert_eq!(*super::blocked(&forecast, &[])[0].fix, fix);
        }
    }

    #[test]
    fn nodes_with_the_same_cause_share_a_line() {
        let held = |pod: &str| vec![cause("budget shop/web allows 0 pods", pod, "kubectl patch pdb web")];
        let drains = vec![
            drain("w1", DrainVerdict::Slow, vec![cause("budget shop/db needs 2 of its 3 pods", "", "")]),
            drain("w2", DrainVerdict::Blocked, held("shop/web-1")),
            drain("w3", DrainVerdict::Ok, Vec::new()),
            drain("w4", DrainVerdict::Blocked, held("shop/web-2")),
        ];
        let forecast = PlanForecast { drains, ..PlanForecast::default() };
        assert_eq!(slow_lines(&forecast), ["w1: budget shop/db needs 2 of its 3 pods"]);
        let expected = [
            "drain of w2, w4: cannot finish, so the run will pause: budget shop/web allows 0 pods: shop/web-1, shop/web-2. \
             Fix: `kubectl patch pdb web`, and revert this after the run",
        ];
        assert_eq!(blocked(&forecast, &[]).iter().map(PlanIssue::line).collect::<Vec<String>>(), expected);
    }
}
