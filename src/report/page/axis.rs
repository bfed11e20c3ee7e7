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
pub(super) struct Axis {
    pieces: Vec<Piece>,
}

/// A period that is drawn at a constant scale.
#[derive(Debug)]
struct Piece {
    from: u64,
    to: u64,
    left: f64,
    width: f64,
    is_short: bool,
}

impl Axis {
    /// Creates the axis for a run.
    pub(super) fn of(run: &RunSummary) -> Axis {
        let end = run.end.max(1);
        let periods = run.steps.values().flat_map(|step| &step.periods);
        Axis::new(periods.map(|period| (period.from, period.to.unwrap_or(end))).collect(), end)
    }

    fn new(mut work: Vec<(u64, u64)>, end: u64) -> Axis {
        work.sort_unstable();
        let mut changes: Vec<u64> = work.iter().flat_map(|(from, to)| [*from, *to]).chain([0, end]).collect();
        changes.sort_unstable();
        // The periods without work: before the first step, between steps, and after the last one.
        let mut quiet = Vec::new();
        let mut reached = 0;
        for (from, to) in work.into_iter().chain([(end, end)]) {
            if from > reached {
                quiet.push((reached, from));
            }
            reached = reached.max(to);
        }
        let busy = end - quiet.iter().map(|(from, to)| to - from).sum::<u64>().min(end);
        quiet.retain(|(from, to)| to - from > MIN_IDLE_MS.max(busy / IDLE_DIVISOR));
        let still = changes.windows(2).map(|pair| (pair[0], pair[1]));
        let still: Vec<(u64, u64)> = still.filter(|(from, to)| to - from > MIN_STILL_MS).collect();
        let rest = end - still.iter().map(|(from, to)| to - from).sum::<u64>();
        quiet.extend(still.into_iter().filter(|(from, to)| (1..(to - from) / STILL_FACTOR).contains(&rest)));
        quiet.sort_unstable();
        quiet.dedup();
        let shown = end - quiet.iter().map(|(from, to)| to - from).sum::<u64>();
        let narrow = (shown as f64 * NARROW).max(1.0);
        let whole = shown as f64 + narrow * quiet.len() as f64;
        let mut pieces = Vec::with_capacity(2 * quiet.len() + 1);
        let mut at = 0;
        let mut left = 0.0;
        let mut add = |from: u64, to: u64, is_short: bool| {
            let width = if is_short { narrow } else { (to - from) as f64 } * 100.0 / whole;
            pieces.push(Piece { from, to, left, width, is_short });
            left += width;
        };
        for (from, to) in quiet {
            if from > at {
                add(at, from, false);
            }
            add(from, to, true);
            at = to;
        }
        if end > at {
            add(at, end, false);
        }
        Axis { pieces }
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
        let mut ticks: Vec<u64> = Vec::new();
        for piece in self.pieces.iter().filter(|piece| !piece.is_short) {
            let number = (piece.width / 25.0).round().max(1.0) as u64;
            ticks.extend((0..=number).map(|tick| piece.from + (piece.to - piece.from) * tick / number));
        }
        // Remove labels that would overlap.
        let mut last = f64::NEG_INFINITY;
        ticks.retain(|at| {
            let is_free = self.position(*at) - last >= 10.0;
            last = if is_free { self.position(*at) } else { last };
            is_free
        });
        ticks
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    const HOUR: u64 = 3_600_000;

    #[test]
    fn a_run_without_long_waits_has_one_scale() {
        let axis = Axis::new(vec![(0, 40), (50, 100)], 100);
        assert_eq!(axis.position(25), 25.0);
        assert_eq!(axis.ticks(), [0, 25, 50, 75, 100]);
        assert_eq!(axis.short().count(), 0);
    }

    #[test]
    fn a_wait_of_days_leaves_the_work_wide() {
        let axis = Axis::new(vec![(0, HOUR), (70 * HOUR, 71 * HOUR)], 71 * HOUR);
        assert_eq!(axis.short().collect::<Vec<_>>(), [(HOUR, 70 * HOUR)]);
        assert!((48.0..49.0).contains(&axis.position(HOUR)), "{}", axis.position(HOUR));
        assert!((51.0..52.0).contains(&axis.position(70 * HOUR)), "{}", axis.position(70 * HOUR));
        assert_eq!(axis.position(71 * HOUR).round(), 100.0);
    }

    #[test]
    fn a_step_that_waits_for_days_leaves_the_others_wide() {
        let half = HOUR / 2;
        let work = vec![(0, half), (half, 70 * HOUR), (70 * HOUR, 70 * HOUR + half)];
        let axis = Axis::new(work, 70 * HOUR + half);
        assert_eq!(axis.short().collect::<Vec<_>>(), [(half, 70 * HOUR)]);
        assert!((48.0..49.0).contains(&axis.position(half)), "{}", axis.position(half));
        // One of several hours keeps its length, because the others are long, too.
        let axis = Axis::new(vec![(0, HOUR), (HOUR, 4 * HOUR)], 4 * HOUR);
        assert_eq!((axis.short().count(), axis.position(HOUR)), (0, 25.0));
    }

    #[test]
    fn a_run_that_only_waited_has_an_axis() {
        let axis = Axis::new(vec![], 5 * HOUR);
        assert!((0.0..=100.0).contains(&axis.position(HOUR)));
        assert!(axis.ticks().is_empty());
    }
}
