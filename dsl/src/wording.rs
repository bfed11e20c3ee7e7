//! Shortens long lists in the messages of all crates.

use std::borrow::Borrow;

/// Returns `and 3 more` for a list of `total` items that is cut after `shown`, or `None` if all are shown.
pub fn and_more(total: usize, shown: usize) -> Option<String> {
    (total > shown).then(|| format!("and {} more", total - shown))
}

/// Joins the first names of a list, and counts the rest: `a, b and 3 more`.
pub fn first_of(names: &[impl Borrow<str>], most: usize) -> String {
    let shown = names[..names.len().min(most)].join(", ");
    match and_more(names.len(), most) {
        Some(more) => format!("{shown} {more}"),
        None => shown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_list_that_is_cut_counts_the_rest() {
        assert_eq!(first_of(&["a", "b"], 2), "a, b");
        assert_eq!(first_of(&["a", "b", "c"], 2), "a, b and 1 more");
        assert_eq!(and_more(1, 2), None);
    }
}
