//! The downtime of a run on the page: its rows in the timeline, and its table.

use std::fmt::Write;

use engine::downtime_totals::{Reading, WORKLOADS};
use engine::plan::Plan;
use operations::wording::took;

use super::axis::Axis;
use super::history::History;
use super::{line, table};
use crate::report::downtime::DowntimeLine;

/// The maximum number of workloads in the timeline. The table has all.
const MOST_ROWS: usize = 20;

/// Draws a row for the API, for each address, and for the workloads that have lacked the most pods.
pub(super) fn rows(out: &mut String, history: &History, axis: &Axis) {
    let downtime = &history.summary.downtime;
    for (address, _) in downtime.outages() {
        row(out, history, axis, address);
    }
    if downtime.periods.contains_key(WORKLOADS) {
        row(out, history, axis, WORKLOADS);
    }
    for (workload, _) in downtime.lowest().into_iter().take(MOST_ROWS) {
        row(out, history, axis, workload);
    }
}

/// Draws the readings of an address or a workload as a row of the timeline. A workload only gets bars while it lacks pods.
fn row(out: &mut String, history: &History, axis: &Axis, name: &str) {
    let downtime = &history.summary.downtime;
    let is_workload = name.contains('/') && !name.contains("://");

    // The end of a name tells more than its beginning.
    let short = match name.split_once("://") {
        Some((_, rest)) => rest,
        None => name.rsplit('/').next().unwrap_or(name),
    };
    let _ = write!(out, "<div class=\"row\"><b title=\"{}\">{}</b><div>", line(name), line(short));

    for period in &downtime.periods[name] {
        let (class, what) = match period.state {
            Reading::Ok if is_workload => continue,
            Reading::Ok => ("measured", "measured".to_string()),
            Reading::Failed => ("outage", "failed".to_string()),
            Reading::Low { ready: 0, .. } => ("outage", "no ready pods".to_string()),
            Reading::Low { ready, before } | Reading::Short { ready, before } => {
                ("few-pods", format!("{ready} of {before} pods ready"))
            }
            Reading::NotMeasured => continue,
        };

        let length = downtime.length(period);
        let title = line(&format!("{name}: {what} ({} from {})", took(length), history.clock(period.from)));
        let place = axis.style(period.from, period.from + length, 3);
        let _ = write!(out, "<i class=\"{class}\" style=\"{place}\" title=\"{title}\"></i>");
    }
    out.push_str("</div></div>\n");
}

/// Returns the entries of the legend for these rows.
pub(super) fn legend(history: &History) -> &'static str {
    if history.summary.downtime.periods.is_empty() {
        return "";
    }
    concat!(
        "<span><i class=\"measured\"></i>measured</span><span><i class=\"outage\"></i>outage</span>",
        "<span><i class=\"few-pods\"></i>degraded</span>",
    )
}

/// Lists the totals.
pub(super) fn totals(out: &mut String, plan: &Plan, history: &History) {
    let rows = DowntimeLine::of(plan, &history.summary, usize::MAX).map_or(Vec::new(), |line| line.rows());
    table(
        out,
        "Availability",
        &["target", "result"],
        rows.iter().map(|(name, text)| vec![line(name), line(text)]).collect(),
    );
}
