//! The lines about the root causes of a run, about nodes that have left the cluster, about nodes, static pods and steps that a run has not returned to a normal
//! state, and about steps with an unknown outcome or with warnings.

use std::collections::{BTreeMap, BTreeSet};

use dsl::program::{ArgumentRole, Effect};
use dsl::value::Value;
use engine::event::Outcome;
use engine::law;
use engine::plan::Step;
use engine::scheduler::{RunMode, Scheduler, StepState};
use engine::version_skew::versioned;
use indexmap::IndexMap;
use operations::one_line;
use operations::plan::rollback_options;
use operations::record::root_causes;
use operations::record::run_record::RunRecord;
use operations::record::summary::RunSummary;
use operations::wording::{count, first_of};
use stdlib::packages;

/// The changes that a rollback has not undone.
#[derive(Default)]
struct NotRolledBack {
    /// The nodes on which it has undone only a part, or has failed.
    half_undone: BTreeSet<String>,
    /// The nodes on which it could not start, because kup had no connection.
    unreachable: BTreeSet<String>,
    /// The nodes whose turn has not come.
    not_started: BTreeSet<String>,
    /// The steps without a node, as short texts.
    steps: Vec<String>,
}

/// Describes each attachment whose `before` has run, but not its `after`.
pub(super) fn unfinished_pairs(scheduler: &Scheduler) -> Vec<String> {
    let mut texts = Vec::new();
    for after in scheduler.unfinished_pairs() {
        let place = &scheduler.plan().attachments[after.attachment].place;
        texts.push(format!("{}: {place} ran its `before` block but not its `after` block", after.subject));
    }
    texts
}

/// Describes what the playbook has switched off, and how to switch it on again. Nodes with the same commands share a line.
pub(super) fn switched_off(scheduler: &Scheduler) -> Vec<String> {
    let plan = scheduler.plan();
    let command = |id| plan.step(id).text_arg(ArgumentRole::Command).unwrap_or(&plan.step(id).text);
    let mut groups: IndexMap<(&str, &str), BTreeSet<String>> = IndexMap::new();
    for (start, end) in scheduler.switched_off() {
        groups.entry((command(start), command(end))).or_default().extend(plan.step(end).node.clone());
    }

    let mut texts = Vec::new();
    for ((start, end), nodes) in groups {
        let place = if nodes.is_empty() { String::new() } else { format!(" on {}", names(&nodes)) };
        texts.push(format!("`{start}` is still in effect; the playbook ends it with `{end}`{place}"));
    }
    texts
}

/// Returns the nodes that a drain has marked for load balancers and autoscalers, with the keys of their marks.
pub(super) fn marks(saved: &RunRecord) -> IndexMap<String, Vec<String>> {
    let notes = &saved.state().workloads;
    let mut marked = notes.excluded_marks.clone();
    marked.retain(|node, _| saved.summary().cordoned.contains(node));
    for (node, note) in notes.nodes.iter().filter(|(_, note)| !note.is_back) {
        marked.entry(node.clone()).or_default().extend(note.marks.iter().cloned());
    }

    marked.retain(|_, marks| !marks.is_empty());
    marked.into_iter().map(|(node, marks)| (node, Vec::from_iter(marks))).collect()
}

/// Returns a line for each unusual state in which the run has left nodes, such as `cordoned by this run: w1`.
/// `alive` is true if a process executes the run.
pub(crate) fn node_lines(saved: &RunRecord, alive: bool) -> Vec<String> {
    let scheduler = saved.scheduler();
    let summary = saved.summary();
    let left = not_rolled_back(scheduler, summary);

    let downgrade = rollback_options::after_regression(saved);
    let label = match downgrade.as_ref().and_then(|phase| phase.permissions.as_ref()) {
        Some(permissions) => format!("to downgrade, and {permissions}"),
        None => "to downgrade".to_string(),
    };
    let mut lines = root_causes::lines(saved);
    lines.extend(downgrade.and_then(|phase| Some((label.as_str(), phase.command?))));
    lines.extend([
        ("left the cluster", names(&summary.gone)),
        ("restored", restored_servers(saved)),
        ("before the point of no return", harmless_failure(scheduler).unwrap_or_default()),
        ("cordoned by this run", names(&summary.cordoned)),
        ("back in service", returned(scheduler)),
        ("stopped by this run", stopped_pods(scheduler)),
        ("taken out of service by this run", out_of_rotation(scheduler)),
        ("rolled back, will be redone", rolled_back(scheduler)),
        ("partly undone", names(&left.half_undone)),
        ("unreachable, so not rolled back", names(&left.unreachable)),
        ("NotReady at the start, and unchanged", names(&unready_and_unchanged(saved))),
    ]);
    for node in scheduler.rolled_back_nodes() {
        let kept = scheduler.kept_changes(node).into_iter();
        let steps = Vec::from_iter(kept.map(|(id, _)| format!("`{}` on {node}", saved.plan().step(id).text)));
        lines.push(("not rolled back", steps.join(", ")));
    }
    for (node, marks) in marks(saved) {
        lines.push(("labeled or annotated by this run", format!("{node} has {}", marks.join(", "))));
    }
    for text in unfinished_pairs(scheduler) {
        lines.push(("unfinished", text));
    }
    if !alive || scheduler.state().mode != RunMode::Going {
        lines.extend(switched_off(scheduler).into_iter().map(|text| ("unfinished", text)));
    }

    if scheduler.state().rollback_started {
        lines.extend(saved.kept_certificates().map(|text| ("not rolled back", text)));
    }
    for text in released_holds(saved) {
        lines.push(("possibly unheld", text));
    }

    // Until the rollback ends, these nodes and steps only wait for their turn.
    if scheduler.state().mode == RunMode::Finished(Outcome::Failed) {
        if !left.not_started.is_empty() {
            lines.push(("not rolled back yet", count(left.not_started.len(), "node")));
        }
        lines.push(("not rolled back yet", first_of(&left.steps)));
    }

    // A run that can still go forward finds out these results when it continues.
    if !alive && !scheduler.state().can_go_forward() {
        lines.extend(unknown_outcomes(scheduler).into_iter().map(|text| ("outcome unknown", text)));
    }

    lines.retain(|(_, text)| !text.is_empty());
    lines.into_iter().map(|(what, text)| format!("{what}: {}", one_line(&text))).collect()
}

/// Describes a failed step that has changed nothing, if the run can still be rolled back.
fn harmless_failure(scheduler: &Scheduler) -> Option<String> {
    let id = scheduler.plan().ids().find(|id| scheduler.state().step(*id).has_failed_harmlessly())?;
    let text = format!("`{}` failed without changing anything", scheduler.plan().step(id).short_text());
    scheduler.point_of_no_return().is_none().then_some(text)
}

/// Describes the holds of packages whose installation was skipped after its start. An automatic update could change them now.
fn released_holds(saved: &RunRecord) -> Vec<String> {
    let plan = saved.plan();
    let mut texts = Vec::new();
    for id in plan.ids() {
        let record = saved.state().step(id);
        let (Some(before), Some(node)) = (&record.undo_state, &plan.step(id).node) else { continue };
        if record.state != StepState::Skipped || saved.summary().gone.contains(node) {
            continue;
        }

        let held = packages::released_holds(before);
        if !held.is_empty() {
            texts.push(format!("{} on {node}; std/release restores the package hold", held.join(" and ")));
        }
    }
    texts
}

fn names(nodes: &BTreeSet<String>) -> String {
    nodes.iter().map(String::as_str).collect::<Vec<&str>>().join(", ")
}

/// Returns the warnings of the steps. The same warning for several nodes is one line.
pub(crate) fn warning_lines(saved: &RunRecord) -> Vec<String> {
    let mut nodes_of: IndexMap<String, Vec<&str>> = IndexMap::new();
    for (id, summary) in &saved.summary().steps {
        let step = saved.plan().step(*id);
        // The plan already has the warnings of the checks before the run.
        if step.preflight {
            continue;
        }
        for warning in summary.outcome.warnings() {
            nodes_of.entry(format!("{}: {warning}", step.text)).or_default().extend(step.node.as_deref());
        }
    }

    let mut lines = Vec::new();
    for (text, nodes) in nodes_of {
        lines.push(one_line(&format!("{} {text}", nodes.join(", "))));
    }
    for (node, id) in saved.scheduler().changes_for_excluded_nodes() {
        let step = &saved.plan().step(id).text;
        lines.push(one_line(&format!("{node} is excluded, but the change made by `{step}` remains")));
    }
    lines
}

/// Returns the nodes, and the steps without a node, whose changes a rollback has not undone. It is empty before a rollback.
fn not_rolled_back(scheduler: &Scheduler, summary: &RunSummary) -> NotRolledBack {
    let plan = scheduler.plan();
    let state = scheduler.state();
    let mut left = NotRolledBack::default();
    if !state.rollback_started {
        return left;
    }

    // How far has the rollback come on each node?
    let mut begun: BTreeSet<&str> = BTreeSet::new();
    let mut unreachable: BTreeSet<&str> = BTreeSet::new();
    for id in plan.ids() {
        let was_not_reached = summary.steps.get(&id).is_some_and(|step| step.has_only_unreachable_undos());
        let nodes = match state.step(id).state {
            StepState::Undoing | StepState::UndoFailed if was_not_reached => &mut unreachable,
            StepState::Undoing | StepState::UndoFailed | StepState::Undone => &mut begun,
            _ => continue,
        };
        nodes.extend(plan.step(id).node.as_deref());
    }

    // Each change that remains puts its node into one of three groups.
    for id in plan.ids().filter(|id| scheduler.can_undo(*id)) {
        let step = plan.step(id);
        let Some(node) = &step.node else {
            left.steps.push(step.short_text());
            continue;
        };
        let nodes = if begun.contains(node.as_str()) {
            &mut left.half_undone
        } else if unreachable.contains(node.as_str()) {
            &mut left.unreachable
        } else {
            &mut left.not_started
        };
        nodes.insert(node.clone());
    }
    left
}

/// Returns the nodes that may still be broken although the run is done or rolled back, because it had no work on them.
fn unready_and_unchanged(saved: &RunRecord) -> BTreeSet<String> {
    let mut nodes = BTreeSet::new();
    if !matches!(saved.state().mode, RunMode::Finished(Outcome::Done | Outcome::Compensated)) {
        return nodes;
    }

    let exceptions = saved.exceptions();
    for node in saved.stored.inventory.nodes.values() {
        if node.kubelet.is_some() && !node.ready && exceptions.of(&node.name).is_none() {
            nodes.insert(node.name.clone());
        }
    }
    for id in saved.plan().ids().filter(|id| saved.state().step(*id).changed) {
        for node in saved.plan().nodes_of(id) {
            nodes.remove(node);
        }
    }
    nodes
}

/// Names the nodes that the run has returned after a failure.
fn returned(scheduler: &Scheduler) -> String {
    let state = scheduler.state();
    let mut texts = Vec::new();
    if !state.node_tests.returned.is_empty() {
        let nodes = names(&state.node_tests.returned);
        texts.push(format!("{nodes}, despite the failed node test, because workloads were down"));
    }

    let mut unfinished = scheduler.returned_nodes();
    unfinished.retain(|node| state.can_go_forward() && state.exceptions.of(node).is_none());
    if !unfinished.is_empty() {
        let others = unfinished.iter().filter(|node| !state.node_tests.returned.contains(**node));
        texts.extend(others.map(ToString::to_string));
        texts.push("`kup resume` repeats the drain".to_string());
    }
    texts.join("; ")
}

/// Names the nodes that have gone back alone, if a resumed run would change them again.
fn rolled_back(scheduler: &Scheduler) -> String {
    let state = scheduler.state();
    let mut nodes = scheduler.rolled_back_nodes();
    nodes.retain(|node| state.can_go_forward() && state.exceptions.of(node).is_none());
    nodes.join(", ")
}

/// Describes the control plane nodes on which kup has undone an installation by itself. The failure still says that they are down.
fn restored_servers(saved: &RunRecord) -> String {
    let state = saved.state();
    if state.goes_back() {
        return String::new();
    }

    let mut texts = Vec::new();
    for (id, summary) in &saved.summary().steps {
        let step = saved.plan().step(*id);
        let Some(node) = step.node.as_ref().and_then(|name| saved.stored.inventory.nodes.get(name)) else {
            continue;
        };

        // Only an undo that no user has asked for is news, and only that of a new version.
        let is_restored = state.step(*id).state == StepState::Undone && !summary.failed;
        let was_asked = saved.scheduler().rolled_back_nodes().contains(&node.name.as_str());
        if is_restored && !was_asked && node.control_plane && versioned(step).next().is_some() {
            texts.push(format!(
                "kup undid `{}` on {}, so its control plane is running again",
                step.short_text(),
                node.name
            ));
        }
    }
    texts.join("; ")
}

/// Describes the changes that were running when kup ended: `package repository on w1, w2`.
fn unknown_outcomes(scheduler: &Scheduler) -> Vec<String> {
    let plan = scheduler.plan();
    let state = scheduler.state();

    // Group the nodes by the text of the step, and by whether it is a long command.
    let mut nodes_of: BTreeMap<(String, bool), Vec<&str>> = BTreeMap::new();
    for id in plan.ids() {
        let step = plan.step(id);
        let record = state.step(id);
        // A step gets its `undo_state` before its first change.
        let has_started = matches!(record.state, StepState::Running { .. }) && record.undo_state.is_some();
        if has_started && step.effect != Effect::Reads {
            nodes_of.entry((step.short_text(), step.long)).or_default().extend(step.node.as_deref());
        }
    }

    let mut texts = Vec::new();
    for ((mut text, is_long), nodes) in nodes_of {
        if !nodes.is_empty() {
            text += &format!(" on {}", nodes.join(", "));
            // Only long commands continue without kup.
            if is_long {
                text += "; check on the node whether it is still running: systemctl list-units 'kup-*'";
            }
        }
        texts.push(text);
    }
    texts
}

/// Describes the static pods that the run has stopped, and has not started since: `etcd on cp1, cp2; kube-apiserver on cp3`.
fn stopped_pods(scheduler: &Scheduler) -> String {
    let plan = scheduler.plan();
    let state = scheduler.state();

    // Follow the plan: a step that stops pods adds them to their node, and one that has started them removes them.
    let mut pods_of: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for id in plan.ids() {
        let step = plan.step(id);
        let record = state.step(id);
        // A step that has failed may have stopped its pods.
        let has_changed = record.undo_state.is_some() && record.state != StepState::Undone;
        if has_changed && let Some(node) = law::stopped(step) {
            pods_of.entry(node).or_default().extend(static_pods(step));
        } else if record.state == StepState::Done
            && let Some(node) = law::started(step)
            && let Some(pods) = pods_of.get_mut(node)
        {
            let started = static_pods(step);
            pods.retain(|pod| !started.contains(pod));
            // `delete node` names no pods, and ends all of them.
            if started.is_empty() || pods.is_empty() {
                pods_of.remove(node);
            }
        }
    }

    // Nodes with the same pods share a text.
    let mut nodes_of: BTreeMap<BTreeSet<&str>, Vec<&str>> = BTreeMap::new();
    for (node, pods) in pods_of {
        nodes_of.entry(pods).or_default().push(node);
    }

    let mut texts = Vec::new();
    for (pods, nodes) in nodes_of {
        let pods = Vec::from_iter(pods).join(", ");
        let nodes = nodes.join(", ");
        // A task of the user can stop a node without naming pods.
        texts.push(if pods.is_empty() { nodes } else { format!("{pods} on {nodes}") });
    }
    texts.join("; ")
}

/// Names the API servers whose clients the run has sent away, and has not brought back.
fn out_of_rotation(scheduler: &Scheduler) -> String {
    let plan = scheduler.plan();
    let state = scheduler.state();
    let mut nodes: BTreeSet<&str> = BTreeSet::new();
    for id in plan.ids() {
        let step = plan.step(id);
        let record = state.step(id);
        // A step that has failed may have done a part of its work.
        let has_changed = record.undo_state.is_some() && record.state != StepState::Undone;
        if has_changed && let Some(node) = law::rotated_out(step) {
            nodes.insert(node);
        } else if record.state == StepState::Done
            && let Some(node) = law::rotated_in(step)
        {
            nodes.remove(node);
        }
    }
    nodes.into_iter().collect::<Vec<&str>>().join(", ")
}

/// Returns the static pods that a step names.
fn static_pods(step: &Step) -> BTreeSet<&str> {
    let Some(Value::List(pods)) = step.arg(ArgumentRole::StaticPods) else { return BTreeSet::new() };
    pods.iter().filter_map(Value::as_text).collect()
}
