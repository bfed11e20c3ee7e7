//! Computes the difference between two texts, line by line.

use std::ops::Range;
use std::time::{Duration, Instant};

use similar::{Algorithm, DiffOp, capture_diff_slices_deadline, group_diff_ops};

/// The number of unchanged lines to show around a change.
const AROUND: usize = 2;

/// The same for a unified diff, as in `diff -u`.
const CONTEXT: usize = 3;

/// How long to search for the shortest difference. After that it is longer, but still correct.
const SEARCH_TIME: Duration = Duration::from_secs(2);

/// Formats the difference between two texts. Each part begins with the number of its first line in the new text.
pub fn diff(old: &str, new: &str) -> String {
    let old: Vec<&str> = old.lines().collect();
    let new: Vec<&str> = new.lines().collect();
    let mut out = String::new();
    for part in hunks(&old, &new, AROUND) {
        out.push_str(&format!("@@ line {} @@\n", part[0].new_range().start + 1));
        for line in part.iter().flat_map(|edit| edit.iter_changes(&old, &new)) {
            out.push_str(format!("{}{}", line.tag(), line.value()).trim_end());
            out.push('\n');
        }
    }
    out
}

/// A line of a unified diff.
pub(crate) struct DiffLine<'t> {
    /// The real line, with its line break.
    pub(crate) compared: &'t str,
    /// The text that the diff prints for it.
    pub(crate) shown: String,
}

/// Formats the hunks of a unified diff. The unchanged lines are shown as in `new`.
pub(crate) fn unified(old: &[DiffLine<'_>], new: &[DiffLine<'_>]) -> String {
    let from: Vec<&str> = old.iter().map(|line| line.compared).collect();
    let to: Vec<&str> = new.iter().map(|line| line.compared).collect();

    let mut out = String::new();
    for hunk in hunks(&from, &to, CONTEXT) {
        out +=
            &format!("@@ -{} +{} @@\n", extent(&hunk, DiffOp::old_range), extent(&hunk, DiffOp::new_range));
        for change in hunk.iter().flat_map(|edit| edit.iter_changes(&from, &to)) {
            let line = match (change.old_index(), change.new_index()) {
                (_, Some(at)) => &new[at],
                (Some(at), None) => &old[at],
                (None, None) => continue,
            };
            out += &format!("{}{}\n", change.tag(), line.shown);
            if !line.compared.ends_with('\n') {
                out += "\\ No newline at end of file\n";
            }
        }
    }
    out
}

/// Returns the first line and the length of one side of a hunk.
fn extent(hunk: &[DiffOp], side: fn(&DiffOp) -> Range<usize>) -> String {
    let ranges: Vec<Range<usize>> = hunk.iter().map(side).filter(|range| !range.is_empty()).collect();
    let first = ranges.first().map_or(0, |range| range.start + 1);
    let length: usize = ranges.iter().map(|range| range.len()).sum();
    if length == 1 { first.to_string() } else { format!("{first},{length}") }
}

fn hunks(old: &[&str], new: &[&str], context: usize) -> Vec<Vec<DiffOp>> {
    let deadline = Some(Instant::now() + SEARCH_TIME);
    group_diff_ops(capture_diff_slices_deadline(Algorithm::Myers, old, new, deadline), context)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_diff_shows_what_changes_and_what_stands_around_it() {
        let old = "a\nb\nc\nd\ne\nf\ng\nx\n";
        let new = "a\nb\nc\nD\ne\nf\ng\n\nx\n";
        assert_eq!(diff(old, new), "@@ line 2 @@\n b\n c\n-d\n+D\n e\n f\n g\n+\n x\n");
        assert_eq!(diff("a\n", "a\n"), "");
        assert_eq!(diff("", "a\n"), "@@ line 1 @@\n+a\n");
    }

    #[test]
    fn a_long_insertion_does_not_show_the_lines_after_it_as_changed() {
        let inserted = "x\n".repeat(200);
        let expected = format!("@@ line 1 @@\n a\n{} b\n", "+x\n".repeat(200));
        assert_eq!(diff("a\nb\n", &format!("a\n{inserted}b\n")), expected);
    }
}
