//! The maintenance windows of a plan. The driver reports their state to the scheduler before the run starts,
//! and whenever one opens or closes.

use std::collections::BTreeSet;
use std::time::Duration;

use dsl::maintenance_window::MaintenanceWindow;

use engine::plan::Plan;
use engine::scheduler::{Input, Scheduler};

/// The interval at which the time of day is checked while something waits for a window. kup is not notified
/// when the host was suspended or its clock was set.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

/// The windows of a plan.
pub struct MaintenanceWindows {
    all: Vec<(String, MaintenanceWindow)>,
    /// The time span in which no window changes: from the last check until one opens or closes.
    quiet: std::ops::Range<Duration>,
}

impl MaintenanceWindows {
    /// Collects the windows. A window that this version of kup cannot parse stays closed.
    pub fn of(plan: &Plan) -> MaintenanceWindows {
        let texts: BTreeSet<&String> = plan.windows.values().collect();
        let read = |text: &String| Some((text.clone(), MaintenanceWindow::parse(text).ok()?));
        MaintenanceWindows {
            all: texts.into_iter().filter_map(read).collect(),
            quiet: Duration::ZERO..Duration::ZERO,
        }
    }

    /// Reports the state of the windows to the scheduler if it may have changed. `wall` is the time since the
    /// Unix epoch.
    pub fn tell(&mut self, scheduler: &mut Scheduler, now: u64, wall: Duration) {
        if self.quiet.contains(&wall) {
            return;
        }
        self.quiet = wall..Duration::MAX;
        let seconds = i64::try_from(wall.as_secs()).unwrap_or(i64::MAX);
        for (text, window) in &self.all {
            let standing = window.at(seconds);
            let until = Duration::from_secs(u64::try_from(standing.until).unwrap_or_default());
            self.quiet.end = self.quiet.end.min(until);
            let until = window.local_time(standing.until);
            scheduler.handle(now, Input::Window { window: text.clone(), open: standing.open, until });
        }
    }

    /// Returns the time until the next check, for a run that waits for a window.
    pub fn rest(&self, wall: Duration) -> Duration {
        self.quiet.end.saturating_sub(wall).min(POLL_INTERVAL)
    }
}
