//! The downtime of a run on the page: its rows in the timeline, and its table.

use engine::downtime_totals::{MeasuredState, WORKLOADS};
use engine::plan::Plan;
use maud::{Html, html};
use operations::one_line;
use operations::wording::took;

use super::axis::TimeAxis;
use super::history::RunHistory;
use super::table;
use crate::report::downtime::DowntimeLine;

/// The maximum number of workloads in the timeline. The table has all.
const MOST_ROWS: usize = 20;

/// The legend for these rows: each class with its meaning.
pub(super) const LEGEND: [(&str, &str); 3] =
    [("measured", "measured"), ("outage", "outage"), ("few-pods", "degraded")];

/// Draws a row for the API, for each address, and for the workloads that have lacked the most pods.
pub(super) fn rows(history: &RunHistory, axis: &TimeAxis) -> Html {
    let downtime = &history.summary.downtime;
    html! {
        @for (address, _) in downtime.outages() { (row(history, axis, address)) }
        @if downtime.periods.contains_key(WORKLOADS) { (row(history, axis, WORKLOADS)) }
        @for (workload, _) in downtime.lowest().into_iter().take(MOST_ROWS) { (row(history, axis, workload)) }
    }
}

/// Draws the readings of an address or a workload as a row of the timeline. A workload only gets bars while it lacks pods.
fn row(history: &RunHistory, axis: &TimeAxis, name: &str) -> Html {
    let downtime = &history.summary.downtime;
    let is_workload = name.contains('/') && !name.contains("://");

    // The end of a name tells more than its beginning.
    let short = match name.split_once("://") {
        Some((_, rest)) => rest,
        None => name.rsplit('/').next().unwrap_or(name),
    };

    let mut bars = Vec::new();
    for period in &downtime.periods[name] {
        let (class, what) = match period.state {
            MeasuredState::Ok if is_workload => continue,
            MeasuredState::Ok => ("measured", "measured".to_string()),
            MeasuredState::Failed => ("outage", "failed".to_string()),
            MeasuredState::Low { ready: 0, .. } => ("outage", "no ready pods".to_string()),
            MeasuredState::Low { ready, before } | MeasuredState::Short { ready, before } => {
                ("few-pods", format!("{ready} of {before} pods ready"))
            }
            MeasuredState::NotMeasured => continue,
        };

        let length = downtime.length(period);
        let title =
            one_line(&format!("{name}: {what} ({} from {})", took(length), history.clock(period.from)));
        let place = axis.style(period.from, period.from + length, 3);
        bars.push(html! { i class=(class) style=(place) title=(title) {} });
    }
    html! {
        div class="row" { b title=(one_line(name)) { (one_line(short)) } div { @for bar in bars { (bar) } } } "\n"
    }
}

/// Lists the totals.
pub(super) fn totals(plan: &Plan, history: &RunHistory) -> Html {
    let rows = DowntimeLine::of(plan, &history.summary, usize::MAX).map_or(Vec::new(), |line| line.rows());
    let rows = Vec::from_iter(rows.iter().map(|(name, text)| [one_line(name), one_line(text)]));
    table("Availability", ["target", "result"], &rows)
}
