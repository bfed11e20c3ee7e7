//! Judges the workloads whose pods a drain has moved to other nodes.

use std::time::Duration;

use engine::problem::Note;

use crate::checks::MOST_NAMED;
use crate::verb::{count, first_of};
use crate::workloads::controller::title;
use crate::workloads::health::attribution::without_unrelated;
use crate::workloads::health::evidence::watched_evidence;
use crate::workloads::health::{MissingPodExcuse, WorkloadEvidence, WorkloadHealth, judge};
use crate::workloads::watch::WorkloadWatch;
use crate::workloads::watch::pod_cache::WorkloadId;
use crate::workloads::watch::state::WatchState;

/// Returns the evidence for each workload that the drain of a node has moved.
fn moved_from(state: &WatchState, node: &str, now: Duration) -> Vec<(WorkloadId, WorkloadEvidence)> {
    let Some(note) = state.notes.nodes.get(node) else { return Vec::new() };

    let mut moved = Vec::new();
    for name in note.takes.keys() {
        let Some(index) = state.pods.id_of(name) else { continue };
        // The node has its own `health` setting.
        let mut evidence = WorkloadEvidence { unawaited_on: None, ..watched_evidence(state, index, now) };
        // The pods that it lacked before the drain can be the ones that are excused anyway.
        let excused =
            evidence.excluded + evidence.had() - without_unrelated(state, index, evidence.had(), now);
        let lacked = note.lacked.get(name).map_or(0, |lacked| lacked.saturating_sub(excused));
        evidence.awaited_elsewhere = lacked + state.taken_by_others(index, node, 0);
        moved.push((index, evidence));
    }
    moved
}

/// Returns the workloads for which a node waits after its drain.
pub(crate) fn recovering_workloads(state: &WatchState, node: &str, now: Duration) -> Vec<WorkloadId> {
    let moved = moved_from(state, node, now).into_iter();
    moved.filter(|(_, evidence)| evidence.is_degraded()).map(|(index, _)| index).collect()
}

/// Returns the result of `wait applications`.
pub(crate) fn recovery_summary(watch: &WorkloadWatch, node: &str) -> Note {
    let state = &mut *watch.state();
    let mut warnings = state.new_warnings();
    let Some(note) = state.notes.nodes.get(node) else {
        return Note::from("no pods were recorded before the drain").with_warnings(warnings);
    };

    let mut short = Vec::new();
    for (index, mut evidence) in moved_from(state, node, watch.now()) {
        evidence.now.ready = state.pods.workloads[index].available();
        if matches!(
            judge(&evidence),
            WorkloadHealth::Degraded | WorkloadHealth::Excused(MissingPodExcuse::Excluded)
        ) {
            short.push(title(state.pods.name(index)));
        }
    }
    if !short.is_empty() {
        warnings.push(format!("kup does not wait for the pods of {}", first_of(&short, MOST_NAMED)));
    }

    let mut text = if watch.settings.only_warns_at(node) {
        "`health` is `warn`".to_string()
    } else {
        format!("{} as healthy as before", count(note.takes.len() + note.stay.len(), "workload"))
    };
    let ended: Vec<String> = note.ends.iter().map(|name| title(name)).collect();
    if !ended.is_empty() {
        text += &format!("; evicted without waiting for a replacement: {}", first_of(&ended, MOST_NAMED));
    }
    Note::from(text).with_warnings(warnings)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workloads::watch::tests::{NOW, drain, see, state_with, web};

    #[test]
    fn a_node_waits_until_the_replacements_of_its_own_pods_are_steady() {
        for (drained, changes, waits) in [
            ("w1", "a:deleted", true),
            ("w1", "a:deleted d@w3:starting", true),
            ("w1", "a:deleted d@w3:fresh", true),
            ("w1", "a:deleted d@w3", false),
            ("w1 w2", "a:deleted d@w3 b:deleted", false),
        ] {
            let mut state = state_with("a@w1 b@w2 c@w3");
            web(&mut state, 3);
            drained.split(' ').for_each(|node| drain(&mut state, node));
            see(&mut state, changes);

            assert_eq!(!recovering_workloads(&state, "w1", NOW).is_empty(), waits, "{changes}");
        }
    }
}
