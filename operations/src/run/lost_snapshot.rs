//! Checks that a resumed run still has its snapshot. `git clean` may have deleted it, or the run may be on another machine now.

use dsl::program::VerbKind;
use engine::check::Check;
use engine::claim::ClaimName;
use engine::plan::StepId;
use engine::scheduler::{Input, StepState};
use runtime::driver;
use runtime::failed_read::OrLog;
use runtime::session::Session;
use stdlib::etcd::destination::is_copied;
use stdlib::host::Host;

use crate::record::run_record::RunRecord;
use crate::{Context, Notice, library};

/// Returns the input that repeats the run's last snapshot, if it is gone and a remaining step relies on it.
pub(super) async fn input(cx: &Context, saved: &RunRecord, session: &Session) -> Option<Input> {
    let (step, path) =
        saved.last_snapshot().filter(|(step, _)| saved.state().step(*step).state == StepState::Done)?;
    if is_copied(&Host::local(&session.ports), path).await.or_log() == Some(true) {
        return None;
    }
    // In another checkout, the file has another path.
    let plan = saved.scheduler().plan();
    let probes = driver::probe_again(plan, vec![step], &library::actions(), session).await;
    if matches!(probes.get(&step), Some(Ok(Check::Done(_)))) {
        return None;
    }

    // A snapshot that no step needs is for all changes after it. Once a restore has begun, etcd cannot take another one.
    let needs = |id: StepId| ClaimName::Snapshot.is_in(&plan.step(id).needs);
    let is_for_all = !plan.ids().any(needs) && plan.steps.iter().all(|step| step.kind != VerbKind::Restore);
    let is_over = |id: StepId| matches!(saved.state().step(id).state, StepState::Done | StepState::Skipped);
    let mut open = plan.ids().filter(|id| *id > step && !is_over(*id));
    if open.any(|id| plan.step(id).changes() && (needs(id) || is_for_all && plan.step(id).touches_cluster()))
    {
        return Some(Input::WorkUndone { step, now: format!("{path} is missing or has changed") });
    }
    cx.report(Notice::SnapshotLost { path });
    None
}
