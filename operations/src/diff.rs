//! Computes the difference between two texts, line by line.

use std::time::{Duration, Instant};

use similar::{Algorithm, capture_diff_slices_deadline, group_diff_ops};

/// The number of unchanged lines to show around a change.
const AROUND: usize = 2;

/// How long to search for the shortest difference. After that it is longer, but still correct.
const SEARCH_TIME: Duration = Duration::from_secs(2);

/// Formats the difference between two texts. Each part begins with the number of its first line in the new text.
pub fn diff(old: &str, new: &str) -> String {
    let old: Vec<&str> = old.lines().collect();
    let new: Vec<&str> = new.lines().collect();
    let edits =
        capture_diff_slices_deadline(Algorithm::Myers, &old, &new, Some(Instant::now() + SEARCH_TIME));
    let mut out = String::new();
    for part in group_diff_ops(edits, AROUND) {
        out.push_str(&format!("@@ line {} @@\n", part[0].new_range().start + 1));
        for line in part.iter().flat_map(|edit| edit.iter_changes(&old, &new)) {
            out.push_str(format!("{}{}", line.tag(), line.value()).trim_end());
            out.push('\n');
        }
    }
    out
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
