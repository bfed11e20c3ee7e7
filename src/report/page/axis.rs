//! The time axis of the report page. A run can wait for days for a window, an approval or a pod, but work only for
//! minutes. Long periods without a change are therefore shortened and marked.

use operations::record::summary::RunSummary;

/// A period without any active step is shortened if it is longer than this, in milliseconds...
const MIN_IDLE_MS: u64 = 60_000;
/// ...and longer than the total working time divided by this number.
const IDLE_DIVISOR: u64 = 4;
/// A period in which all steps stay as they are is shortened if it is longer than this, in milliseconds...
const MIN_STILL_MS: u64 = 3_600_000;
/// ...and longer than the rest of the run multiplied by this number.
const STILL_FACTOR: u64 = 4;
/// The width of a shortened period, as a fraction of the total working time.
const NARROW: f64 = 0.04;

/// Converts times to positions, in percent of the page width.
pub(super) struct TimeAxis {
    pieces: Vec<AxisSegment>,
}

/// A segment of the axis that is drawn at a constant scale.
#[derive(Debug)]
struct AxisSegment {
    from: u64,
    to: u64,
    left: f64,
    width: f64,
    is_short: bool,
}

impl TimeAxis {
    /// Creates the axis for a run.
    pub(super) fn of(run: &RunSummary) -> TimeAxis {
        let end = run.end.max(1);
        let periods = run.steps.values().flat_map(|step| &step.periods);
        TimeAxis::new(periods.map(|period| (period.from, period.to.unwrap_or(end))).collect(), end)
    }

    /// Creates the axis from 0 to `end`. `work` has the start and the end of each period in which a step was active.
    fn new(work: Vec<(u64, u64)>, end: u64) -> TimeAxis {
        // Long periods in which nothing happens are drawn short.
        let mut short = [idle_periods(&work, end), still_periods(&work, end)].concat();
        short.sort_unstable();
        short.dedup();

        // The periods at full scale lie between the short ones. Each entry is `(from, to, is_short)`.
        let mut periods = Vec::new();
        let mut at = 0;
        for &(from, to) in &short {
            if from > at {
                periods.push((at, from, false));
            }
            periods.push((from, to, true));
            at = to;
        }
        if end > at {
            periods.push((at, end, false));
        }

        // All short periods count as equally long. Each period then gets its share of the width, in percent.
        let at_full_scale = end - total(&short);
        let short_length = (at_full_scale as f64 * NARROW).max(1.0);
        let total_length = at_full_scale as f64 + short_length * short.len() as f64;
        let mut pieces = Vec::new();
        let mut left = 0.0;
        for (from, to, is_short) in periods {
            let length = if is_short { short_length } else { (to - from) as f64 };
            let width = length * 100.0 / total_length;
            pieces.push(AxisSegment { from, to, left, width, is_short });
            left += width;
        }
        TimeAxis { pieces }
    }

    /// Returns the position of a time.
    pub(super) fn position(&self, at: u64) -> f64 {
        let next = self.pieces.partition_point(|piece| piece.to < at).min(self.pieces.len() - 1);
        let piece = &self.pieces[next];
        let part = at.clamp(piece.from, piece.to) - piece.from;
        piece.left + piece.width * part as f64 / (piece.to - piece.from) as f64
    }

    /// Returns the CSS that places a period, with this number of decimals.
    pub(super) fn style(&self, from: u64, to: u64, decimals: usize) -> String {
        let left = self.position(from);
        format!("left:{left:.decimals$}%;width:{:.decimals$}%", self.position(to) - left)
    }

    /// Returns the start and the end of each shortened period.
    pub(super) fn short(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        self.pieces.iter().filter(|piece| piece.is_short).map(|piece| (piece.from, piece.to))
    }

    /// Returns the times of the labels. Only periods at full scale have labels.
    pub(super) fn ticks(&self) -> Vec<u64> {
        let mut ticks = Vec::new();
        let mut last = f64::NEG_INFINITY;
        for piece in self.pieces.iter().filter(|piece| !piece.is_short) {
            let number = (piece.width / 25.0).round().max(1.0) as u64;
            for tick in 0..=number {
                let at = piece.from + (piece.to - piece.from) * tick / number;
                // Labels that are closer would overlap.
                if self.position(at) - last >= 10.0 {
                    last = self.position(at);
                    ticks.push(at);
                }
            }
        }
        ticks
    }
}

/// Returns the long periods without work: before the first step, between steps, and after the last one.
fn idle_periods(work: &[(u64, u64)], end: u64) -> Vec<(u64, u64)> {
    let mut work = work.to_vec();
    work.sort_unstable();
    work.push((end, end));

    let mut idle = Vec::new();
    let mut reached = 0;
    for (from, to) in work {
        if from > reached {
            idle.push((reached, from));
        }
        reached = reached.max(to);
    }

    let busy = end.saturating_sub(total(&idle));
    idle.retain(|(from, to)| to - from > MIN_IDLE_MS.max(busy / IDLE_DIVISOR));
    idle
}

/// Returns the long periods in which no step begins or ends.
fn still_periods(work: &[(u64, u64)], end: u64) -> Vec<(u64, u64)> {
    let mut changes: Vec<u64> = work.iter().flat_map(|(from, to)| [*from, *to]).chain([0, end]).collect();
    changes.sort_unstable();

    let mut still: Vec<(u64, u64)> = changes.windows(2).map(|pair| (pair[0], pair[1])).collect();
    still.retain(|(from, to)| to - from > MIN_STILL_MS);

    // Without a rest, there is nothing to make room for.
    let rest = end - total(&still);
    still.retain(|(from, to)| rest > 0 && rest < (to - from) / STILL_FACTOR);
    still
}

fn total(periods: &[(u64, u64)]) -> u64 {
    periods.iter().map(|(from, to)| to - from).sum()
}

#[cfg(test)]
mod tests {

    use super::*;

    const HOUR: u64 = 3_600_000;

    #[test]
    fn a_run_without_long_waits_has_one_scale() {
        let axis = TimeAxis::new(vec![(0, 40), (50, 100)], 100);
        assert_eq!(axis.position(25), 25.0);
        assert_eq!(axis.ticks(), [0, 25, 50, 75, 100]);
        assert_eq!(axis.short().count(), 0);
    }

    #[test]
    fn a_wait_of_days_leaves_the_work_wide() {
        let axis = TimeAxis::new(vec![(0, HOUR), (70 * HOUR, 71 * HOUR)], 71 * HOUR);
        assert_eq!(axis.short().collect::<Vec<_>>(), [(HOUR, 70 * HOUR)]);
        assert!((48.0..49.0).contains(&axis.position(HOUR)), "{}", axis.position(HOUR));
        assert!((51.0..52.0).contains(&axis.position(70 * HOUR)), "{}", axis.position(70 * HOUR));
        assert_eq!(axis.position(71 * HOUR).round(), 100.0);
    }

    #[test]
    fn a_step_that_waits_for_days_leaves_the_others_wide() {
        let half = HOUR / 2;
        let work = vec![(0, half), (half, 70 * HOUR), (70 * HOUR, 70 * HOUR + half)];
        let axis = TimeAxis::new(work, 70 * HOUR + half);
        assert_eq!(axis.short().collect::<Vec<_>>(), [(half, 70 * HOUR)]);
        assert!((48.0..49.0).contains(&axis.position(half)), "{}", axis.position(half));
        // One of several hours keeps its length, because the others are long, too.
        let axis = TimeAxis::new(vec![(0, HOUR), (HOUR, 4 * HOUR)], 4 * HOUR);
        assert_eq!((axis.short().count(), axis.position(HOUR)), (0, 25.0));
    }

    #[test]
    fn a_run_that_only_waited_has_an_axis() {
        let axis = TimeAxis::new(vec![], 5 * HOUR);
        assert!((0.0..=100.0).contains(&axis.position(HOUR)));
        assert!(axis.ticks().is_empty());
    }
}
