//! Divides the time of a run into its work and its waits. A step that waits, such as a drain, counts as work.

use engine::plan::ScopeId;
use engine::scheduler::{RunMode, Scheduler};
use serde::{Deserialize, Serialize};

use crate::wording::took;

/// A wait is only named from this length on, in milliseconds.
const SHORTEST: u64 = 1000;

/// The parts of the time of a run, in milliseconds. Each moment belongs to one of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimeSpent {
    /// A step, an undo or a hook was running.
    pub work: u64,
    /// The run only waited for a maintenance window.
    pub window: u64,
    /// The run only waited for an approval.
    pub approval: u64,
    /// The run only let time pass, so that problems can show.
    pub soak: u64,
    /// The run was paused, or its process had ended.
    pub pause: u64,
}

impl TimeSpent {
    /// Adds the time until `now`, in which the state of the scheduler has not changed.
    pub(super) fn advance(&mut self, scheduler: &Scheduler, now: u64) {
        let from = self.work + self.window + self.approval + self.soak + self.pause;
        if now <= from {
            return;
        }
        let state = scheduler.state();
        let part = match state.mode {
            RunMode::Finished(_) => &mut self.pause,
            RunMode::RollingBack | RunMode::Paused | RunMode::Stopping => &mut self.work,
            RunMode::Going if scheduler.is_at_work() => &mut self.work,
            RunMode::Going if state.running > 0 || canary_soaks(scheduler, from).next().is_some() => {
                &mut self.soak
            }
            RunMode::Going if !state.open_approvals.is_empty() => &mut self.approval,
            RunMode::Going if !state.awaited_windows.is_empty() => &mut self.window,
            RunMode::Going => &mut self.work,
        };
        *part += now - from;
    }

    /// Returns whether the run has spent time on anything but work.
    pub fn has_waited(&self) -> bool {
        self.waits().next().is_some()
    }

    /// Returns a text such as `48m10s of work, 20h59m waiting for the window`.
    pub fn text(&self) -> String {
        let parts = [(self.work, "of work")].into_iter().chain(self.waits());
        parts.map(|(time, what)| format!("{} {what}", took(time))).collect::<Vec<String>>().join(", ")
    }

    fn waits(&self) -> impl Iterator<Item = (u64, &'static str)> {
        let all = [
            (self.window, "waiting for the window"),
            (self.approval, "waiting for approval"),
            (self.soak, "of soak time"),
            (self.pause, "paused"),
        ];
        all.into_iter().filter(|(time, _)| *time >= SHORTEST)
    }
}

/// Returns each `each` that is in the soak after its canaries at a time of the run, with the end of this soak.
pub fn canary_soaks(scheduler: &Scheduler, at: u64) -> impl Iterator<Item = (ScopeId, u64)> {
    let plan = scheduler.plan();
    plan.scope_ids().filter_map(move |id| {
        let each = scheduler.state().scope(id);
        let lanes = plan.lanes(id).filter(|lanes| lanes.canary > 0 && each.missing_canaries(lanes) == 0)?;
        let end = each.canaries_done.saturating_add(lanes.soak);
        if !each.closed && at < end { Some((id, end)) } else { None }
    })
}
