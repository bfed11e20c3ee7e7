//! The sentences that say how a run has ended or how far it is, for its last screen and for `kup status`.

use std::collections::{HashMap, HashSet};

use dsl::program::OnFailure;
use dsl::value::Version;
use engine::event::Outcome;
use engine::plan::USUAL_ADVICE;
use engine::scheduler::{RunMode, StepState};
use indexmap::{IndexMap, IndexSet};
use operations::one_line;
use operations::plan::estimate::about;
use operations::plan::unpatched;
use operations::record::cluster_summary::ClusterSummary;
use operations::record::node_progress::{self, NodeProgress, NodeState};
use operations::record::run_record::RunRecord;
use operations::wording::{count, first_of, took};

use super::RunSnapshot;
use super::downtime::{downtime_sentences, health_sentence};
use crate::style::{BOLD, GREEN, RED, RESET, YELLOW};

/// The kubelet that a run has given to some nodes.
struct NewKubelet {
    version: Version,
    is_older: bool,
    /// The number of nodes that the run has changed to it.
    nodes: usize,
    /// The number of all nodes, also of those that were left out.
    all: usize,
}

/// Returns the result of a run, or its state. `left` is the estimated time until its end.
pub(crate) fn headline(run: &RunSnapshot<'_>, left: Option<u64>) -> String {
    let saved = run.saved;
    let time = took(if saved.is_stopped() { saved.summary().end } else { run.now });
    let (color, text) = match saved.state().mode {
        RunMode::Finished(Outcome::Done) => return done(saved),
        RunMode::Finished(Outcome::Compensated) => return rolled_back(saved),
        RunMode::Finished(Outcome::Failed) if saved.state().rollback_started => {
            (RED, "The rollback failed, and some changes remain.".to_string())
        }
        RunMode::Finished(Outcome::Failed) if saved.state().aborted => {
            let has_undone = saved.plan().ids().any(|id| saved.state().step(id).state == StepState::Undone);
            let undone = if has_undone { "Some steps were undone." } else { "Nothing was undone." };
            (RED, format!("Aborted after {time}. {undone}"))
        }
        RunMode::Finished(Outcome::Failed) => (RED, format!("Failed after {time}, and some changes remain.")),
        RunMode::Finished(Outcome::Paused) | RunMode::Paused => (YELLOW, format!("Paused after {time}.")),
        _ if !run.alive => (YELLOW, format!("Interrupted after {time}: its kup process exited.")),
        RunMode::Stopping => (YELLOW, format!("Stopping after {time}: waiting for running steps to finish.")),
        RunMode::RollingBack => (YELLOW, "Rolling back.".to_string()),
        RunMode::Going => (GREEN, format!("Running for {time}.")),
    };

    let mut sentences = vec![format!("{BOLD}{color}{text}{RESET}")];
    sentences.extend(progress(saved));
    sentences.extend(left.map(|left| format!("Time left: {}.", about(left))));
    sentences.join(" ")
}

/// Returns the line with the versions of the whole cluster. The journal cannot know what has happened after its run.
pub(crate) fn versions(saved: &RunRecord) -> Option<String> {
    let summary = ClusterSummary::of_run(saved);
    let label = if saved.is_over() { "versions after this run" } else { "versions" };
    summary.has_versions().then(|| format!("{label}: {summary}"))
}

/// Returns whether the headline already gives the version of every node.
pub(crate) fn headline_has_versions(saved: &RunRecord) -> bool {
    saved.outcome() == Some(Outcome::Done)
        && new_kubelet(saved, &node_progress::of_run(saved)).is_some_and(|new| new.nodes == new.all)
        && ClusterSummary::of_run(saved).is_uniform()
}

fn done(saved: &RunRecord) -> String {
    let cluster = saved.cluster().bare();
    let time = took(saved.summary().end);
    let exceptions = saved.exceptions();
    let mut except = String::new();
    if !exceptions.is_empty() {
        except += &format!(", {}", one_line(&exceptions.text()));
    }
    let regressions = saved.summary().regressions.len();
    if regressions > 0 {
        except += &format!(", with {}", count(regressions, "accepted regression"));
    }
    let changes = saved.plan().ids().filter(|id| saved.state().step(*id).changed).count();

    let text = match new_kubelet(saved, &node_progress::of_run(saved)) {
        Some(NewKubelet { version, is_older, nodes, all }) => {
            let verb = if is_older { "Downgraded" } else { "Upgraded" };
            let some = if nodes < all { format!("{nodes} of {all} nodes of ") } else { String::new() };
            format!("{verb} {some}{cluster} to {version} in {time}{except}.")
        }
        None if changes == 0 && skips_control_plane(saved) => {
            format!("Done in {time}{except}. Nothing was changed on {cluster}.")
        }
        None if changes == 0 => format!("Done in {time}{except}. No changes were needed on {cluster}."),
        None => format!("Done{except}: {} on {cluster} in {time}.", count(changes, "change")),
    };
    format!("{BOLD}{}{text}{RESET}", if except.is_empty() { GREEN } else { YELLOW })
}

/// Returns whether a run cannot claim that the whole cluster is up to date.
pub(crate) fn skips_control_plane(saved: &RunRecord) -> bool {
    !unpatched::nodes(saved.plan(), &saved.stored.inventory).is_empty()
}

fn rolled_back(saved: &RunRecord) -> String {
    let (color, after) =
        if saved.summary().has_failed() { (YELLOW, " after a failure") } else { (GREEN, "") };
    format!("{BOLD}{color}Rolled back the run on {}{after}.{RESET}", saved.cluster().bare())
}

/// Says how many nodes the run has finished.
fn progress(saved: &RunRecord) -> Option<String> {
    let mut progress = node_progress::of_run(saved);
    if let Some(NewKubelet { version, is_older, nodes, all }) = new_kubelet(saved, &progress) {
        let verb = if is_older { "downgraded" } else { "upgraded" };
        return Some(format!("{nodes} of {} {verb} to {version}.", count(all, "node")));
    }

    // A node that needs no change is done from the start.
    let plan = saved.plan();
    let changes = plan.ids().filter(|id| plan.step(*id).changes() && !plan.step(*id).only_downloads());
    let changed: HashSet<&str> = changes.filter_map(|id| plan.subject(id)).collect();
    progress.retain(|node| changed.contains(node.node.as_str()));

    let done = progress.iter().filter(|node| node.state == NodeState::Done).count();
    if done == 0 {
        return None;
    }
    Some(format!(
        "{done} of {} {} done.",
        count(progress.len(), "node"),
        if done == 1 { "is" } else { "are" }
    ))
}

/// Returns the highest version to which the run has changed a kubelet, and on how many nodes.
fn new_kubelet(saved: &RunRecord, progress: &[NodeProgress]) -> Option<NewKubelet> {
    let inventory = &saved.stored.inventory;
    let mut current: HashMap<&str, Version> = HashMap::new();
    // A failed node is not upgraded yet, even if its new kubelet runs.
    for node in progress.iter().filter(|node| node.state != NodeState::Failed) {
        if let Some(version) = node.version.as_ref().and_then(|version| version.parse().ok()) {
            current.insert(node.node.as_str(), version);
        }
    }

    // Pair the old and the current release of each kubelet, without the suffix that a provider adds.
    let mut versions = Vec::new();
    for node in inventory.nodes.values() {
        if let Some(old) = &node.kubelet {
            versions.push((old.release(), current.get(node.name.as_str()).unwrap_or(old).release()));
        }
    }

    let (old, new) = versions.iter().filter(|(old, new)| old != new).max_by_key(|(_, new)| new)?;
    Some(NewKubelet {
        version: new.clone(),
        is_older: new < old,
        nodes: versions.iter().filter(|(before, now)| now == new && before != now).count(),
        all: versions.len() + inventory.excluded.len(),
    })
}

/// Says why a run is paused, unless its failures do. Then it returns the advice of the playbook, if this has its own.
pub(crate) fn reason_of_pause(saved: &RunRecord) -> Option<String> {
    let reason = saved.pause()?;
    // Rolled-back nodes have their own line.
    let rolled_back = reason.strip_suffix(" was rolled back");
    if rolled_back.is_some_and(|node| saved.scheduler().rolled_back_nodes().contains(&node)) {
        return None;
    }

    if !saved.unsolved_failures().iter().any(|(_, failed)| reason.contains(&failed.failure.message)) {
        return Some(format!("reason: {}", one_line(reason)));
    }

    let plan = saved.plan();
    let (failed, _) = *saved.unsolved_failures().first()?;
    match plan.on_failure_in(plan.step(failed).scope) {
        OnFailure::Pause(advice) if !advice.is_empty() && advice != USUAL_ADVICE => Some(one_line(advice)),
        _ => None,
    }
}

/// Returns the sentences about the effects of a run on the users of its cluster, and whether they are real. `past` says when
/// its measurements ended, unless they are current.
pub(crate) fn effects(saved: &RunRecord, past: Option<&str>) -> Vec<String> {
    let mut sentences = downtime_sentences(saved.summary(), saved.is_over(), past);
    sentences.extend(caveats(saved));
    sentences
}

/// Returns the result of a run for a log. The list of measurements that follows it says what was down.
pub(crate) fn log_paragraph(saved: &RunRecord) -> String {
    let mut sentences = vec![headline(&RunSnapshot::stopped(saved), None)];
    sentences.extend(health_sentence(saved.summary(), saved.is_over(), None));
    sentences.extend(caveats(saved));
    sentences.join(" ")
}

/// Says what the measurements of a run do not prove.
fn caveats(saved: &RunRecord) -> Vec<String> {
    let mut sentences = Vec::new();
    if saved.is_over() && !saved.summary().regressions.is_empty() {
        sentences.push(
            "Check your workloads: a pod can be Ready and still fail because of a regression.".to_string(),
        );
    }

    // A node without access to a registry is usual, so only `kup status --verbose` and the report name it.
    let mut gaps = saved.summary().untested.clone();
    gaps.retain(|gap, _| !gap.starts_with("the registry "));
    sentences.extend(omissions(saved, &gaps));
    if saved.is_simulated() {
        sentences.push("All times are simulated.".to_string());
    }
    sentences
}

/// Says which tests and safeguards a run had to leave out. Without this, the end of a run would promise more than kup has seen.
pub(crate) fn untested(saved: &RunRecord) -> Vec<String> {
    omissions(saved, &saved.summary().untested)
}

fn omissions(saved: &RunRecord, gaps: &IndexMap<String, IndexSet<String>>) -> Vec<String> {
    let mut sentences = gap_sentences(gaps);
    for (warning, nodes) in &saved.summary().warnings {
        let mut label = "Warning".to_string();
        if !nodes.is_empty() {
            label += &format!(" for {}", first_of(&Vec::from_iter(nodes.iter().cloned())));
        }
        sentences.push(one_line(&format!("{label}: {}.", warning.trim_end_matches('.'))));
    }
    sentences
}

/// Describes the gaps in the node tests, with one sentence for each reason.
fn gap_sentences(gaps: &IndexMap<String, IndexSet<String>>) -> Vec<String> {
    // The journal stores a gap as `WHAT, because WHY`.
    let mut by_reason: IndexMap<&str, Vec<(&str, String)>> = IndexMap::new();
    for (gap, nodes) in gaps {
        let gap = gap.trim_end_matches('.');
        let (what, why) = gap.split_once(", because ").unwrap_or((gap, ""));
        by_reason.entry(why).or_default().push((what, first_of(&Vec::from_iter(nodes.iter().cloned()))));
    }

    let mut sentences = Vec::new();
    for (why, subjects) in by_reason {
        let first_nodes = &subjects[0].1;
        let has_same_nodes = subjects.iter().all(|(_, nodes)| nodes == first_nodes);
        let mut names = Vec::new();
        for (what, nodes) in &subjects {
            names.push(if has_same_nodes { what.to_string() } else { format!("{what} (on {nodes})") });
        }

        let place = if has_same_nodes { format!("On {first_nodes}, ") } else { String::new() };
        let because = match why.strip_prefix("it ") {
            Some(rest) if names.len() > 1 => format!(", because each {rest}"),
            None if why.is_empty() => String::new(),
            Some(_) | None => format!(", because {why}"),
        };
        sentences.push(one_line(&format!("{place}kup did not test {}{because}.", names.join(" or "))));
    }
    sentences
}

/// Lists the accepted regressions, with at most so many nodes each. Those of the same nodes share a line.
pub(crate) fn regressions(saved: &RunRecord, most_nodes: usize) -> Vec<String> {
    let mut by_nodes: IndexMap<Vec<&str>, Vec<&str>> = IndexMap::new();
    for (regression, nodes) in &saved.summary().regressions {
        by_nodes.entry(nodes.iter().map(String::as_str).collect()).or_default().push(regression);
    }

    let mut lines = Vec::new();
    for (nodes, regressions) in by_nodes {
        let mut names = dsl::wording::first_of(&nodes, most_nodes);
        if nodes.len() > most_nodes {
            names += " (see `kup report`)";
        }
        lines.push(one_line(&format!("accepted on {names}: {}", regressions.join("; "))));
    }
    lines
}

/// Lists the hooks that have failed or were cut off, although the run does not depend on them. Their message may be lost.
pub(crate) fn failed_hooks(saved: &RunRecord, alive: bool) -> Vec<String> {
    let mut lines = Vec::new();
    for (event, reasons) in &saved.summary().failed_hooks {
        let times = if reasons.len() > 1 { format!(" {} times", reasons.len()) } else { String::new() };
        lines.extend(reasons.last().map(|why| format!("the hook `on {event}` failed{times}: {why}")));
    }

    let mut cut_off = IndexMap::new();
    for open in saved.state().open_hooks().filter(|_| !alive) {
        let hook = &saved.plan().hooks[open.fired.hook as usize];
        if !hook.is_about_progress() || !saved.scheduler().is_gate(open.fired) {
            cut_off.insert(&hook.text, &open.waits);
        }
    }
    for (event, waits) in cut_off {
        let detail = if waits.is_empty() { String::new() } else { format!(", waiting for {waits}") };
        lines.push(format!("the hook `on {event}` had not finished when kup exited{detail}"));
    }
    lines.iter().map(|line| one_line(line)).collect()
}

/// Names the gates that have stopped the run, and the ways past them.
pub(crate) fn stopped_gates(saved: &RunRecord) -> Vec<String> {
    let plan = saved.plan();
    let mut nodes_of: IndexMap<&str, Vec<String>> = IndexMap::new();
    for open in saved.state().open_hooks().filter(|open| open.stopped && saved.state().can_go_forward()) {
        let nodes = nodes_of.entry(&plan.hooks[open.fired.hook as usize].text).or_default();
        nodes.extend(plan.lane_node(open.fired.scope).map(str::to_string));
    }

    let mut lines = Vec::new();
    for (event, nodes) in nodes_of {
        let subject = if nodes.is_empty() { String::new() } else { format!(" for {}", first_of(&nodes)) };
        let skip = saved.options.complete(&format!("kup skip 'on {event}' {} --why \"...\"", saved.id()));
        lines.push(one_line(&format!(
            "`on {event}` runs again{subject} on resume; to continue without it: {skip}"
        )));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sentences(gaps: &[(&str, &str)]) -> Vec<String> {
        let mut all: IndexMap<String, IndexSet<String>> = IndexMap::new();
        for (node, gap) in gaps {
            all.entry(gap.to_string()).or_default().insert(node.to_string());
        }
        gap_sentences(&all)
    }

    #[test]
    fn gaps_with_the_same_reason_share_a_sentence() {
        let quay = "quay.io, because it was unreachable";
        let ghcr = "ghcr.io, because it was unreachable";
        assert_eq!(
            sentences(&[("w1", quay), ("w1", "routes, because `ip` failed"), ("w1", ghcr), ("w2", "mounts")]),
            [
                "On w1, kup did not test quay.io or ghcr.io, because each was unreachable.",
                "On w1, kup did not test routes, because `ip` failed.",
                "On w2, kup did not test mounts.",
            ]
        );
        assert_eq!(
            sentences(&[("w1", quay), ("w2", quay), ("w2", ghcr)]),
            ["kup did not test quay.io (on w1, w2) or ghcr.io (on w2), because each was unreachable."]
        );
    }
}
