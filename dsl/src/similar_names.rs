//! Finds the name that the user probably meant, for "did you mean" hints and automatic fixes.

/// The signs that can separate the words of a name. For a comparison, they are the same.
const SEPARATORS: [char; 3] = [' ', '_', '-'];

/// The number of characters of a name that are compared. A longer comparison would be slow.
const LONGEST: usize = 64;

/// Returns whether a text begins with the words of a name, whatever separates them: `run_command` for `run command`.
pub(crate) fn begins_with(text: &str, name: &str) -> bool {
    let mut words = text.split(SEPARATORS);
    name.split(SEPARATORS).all(|word| words.next() == Some(word))
}

/// Returns whether a text begins with exactly these words, and has a space before any further word.
pub(crate) fn starts_with_words(text: &str, words: &str) -> bool {
    text.strip_prefix(words).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
}

/// Returns the candidate that is most similar to `word`, if any is similar enough. A candidate that starts
/// with `word` and has more words is preferred if there is only one. Otherwise the candidate with the
/// smallest edit distance is returned.
pub fn nearest<'c>(word: &str, candidates: impl IntoIterator<Item = &'c str>) -> Option<&'c str> {
    let candidates: Vec<&str> = candidates.into_iter().collect();
    if let Some(current) = current_name(word, &candidates) {
        return Some(current);
    }

    let continues = |c: &&str| c.strip_prefix(word).is_some_and(|rest| rest.starts_with(' '));
    let mut longer = candidates.iter().copied().filter(continues);
    if let (Some(one), None) = (longer.next(), longer.next()) {
        return Some(one);
    }
    let limit = (word.chars().count() / 3).clamp(1, 4);
    candidates
        .into_iter()
        .map(|c| (distance(word, c), c))
        .filter(|(d, c)| *d <= limit && *d < c.chars().count())
        .min_by_key(|(d, _)| *d)
        .map(|(_, c)| c)
}

/// Returns the candidate for an automatic fix. It must be one small typo away from `word`, and no other
/// candidate can be as similar. Digits must match, because `node3` is not a typo of `node1`.
pub(crate) fn certain<'c>(word: &str, candidates: impl IntoIterator<Item = &'c str>) -> Option<&'c str> {
    let candidates: Vec<&str> = candidates.into_iter().collect();
    if let Some(current) = current_name(word, &candidates) {
        return Some(current);
    }

    let digits = |w: &str| w.bytes().filter(u8::is_ascii_digit).collect::<Vec<u8>>();
    let limit = match word.chars().count() {
        0..3 => return None,
        3..6 => 1,
        6.. => 2,
    };
    let mut near: Vec<(usize, &str)> =
        candidates.into_iter().map(|c| (distance(word, c), c)).filter(|(d, _)| *d <= limit).collect();
    near.sort_unstable();
    near.dedup();
    match near.as_slice() {
        [(_, one)] => Some(*one),
        [(first, one), (second, _), ..] if first < second => Some(*one),
        _ => None,
    }
    .filter(|one| digits(one) == digits(word))
}

/// Returns the candidate whose former name is `word`.
fn current_name(word: &str, candidates: &[&str]) -> Option<&'static str> {
    // `windows` is more often a typo of `window`.
    crate::former_names::current(word).filter(|current| word != "windows" && candidates.contains(current))
}

/// Computes the edit distance: insertions, deletions, replacements and swaps of adjacent characters. Another separator is
/// not an edit.
fn distance(a: &str, b: &str) -> usize {
    let plain = |name: &str| name.chars().take(LONGEST).collect::<String>().replace(SEPARATORS, " ");
    strsim::osa_distance(&plain(a), &plain(b))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_swapped_letters_are_one_edit() {
        assert_eq!(nearest("drian", ["cordon", "drain", "uncordon"]), Some("drain"));
        assert_eq!(nearest("wait helthy", ["wait healthy"]), Some("wait healthy"));
        assert_eq!(nearest("frobnicate", ["cordon", "drain"]), None);
        assert_eq!(nearest("x", ["y"]), None);
    }

    #[test]
    fn another_separator_between_words_is_not_a_mistake() {
        assert_eq!(nearest("check_dns", ["check aks", "check dns"]), Some("check dns"));
        assert_eq!(certain("control-plane", ["control_plane", "control_planes"]), Some("control_plane"));
        assert!(begins_with("drain_node", "drain") && begins_with("run-command", "run command"));
        assert!(!begins_with("run", "run command") && !begins_with("drained", "drain"));
    }

    #[test]
    fn the_start_of_a_verb_suggests_the_whole_verb() {
        let verbs = ["check dns", "check nodes ready", "wait healthy", "wait gpus"];
        assert_eq!(nearest("check nodes", verbs), Some("check nodes ready"));
        assert_eq!(nearest("wait", verbs), None);
    }

    #[test]
    fn a_candidate_is_certain_only_if_no_other_is_as_similar() {
        assert_eq!(certain("drian", ["cordon", "drain", "uncordon"]), Some("drain"));
        assert_eq!(certain("node3", ["node1"]), None);
        assert_eq!(certain("bat", ["bad", "cat"]), None);
        assert_eq!(certain("targt", ["target", "targets"]), Some("target"));
        assert_eq!(certain("os", ["oss"]), None);
    }
}
