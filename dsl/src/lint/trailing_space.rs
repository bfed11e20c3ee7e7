//! The lint for invisible whitespace that changes the value of a multi-line string.

use crate::lexer::tokens;
use crate::messages::PlaybookProblem;
use crate::span::Span;

use super::{LintSubject, LintWarnings};

const QUOTES: &str = "\"\"\"";

/// K1027: only whitespace follows the opening quotes. There is no automatic fix, because it could change a deployed file.
pub(super) fn check(subject: &LintSubject<'_>, found: &mut LintWarnings) {
    let text = subject.sources.text(subject.file);
    let mut is_script = false;
    for token in tokens(text, 0..text.len()) {
        if !is_script && has_trailing_space(token.text) {
            let start = token.start as u32;
            let quotes = Span { file: subject.file, start, end: start + QUOTES.len() as u32 };
            found.push(PlaybookProblem::SpaceAfterQuotes.at(quotes));
        }
        // Rhai ignores indentation.
        is_script = token.is("script");
    }
}

fn has_trailing_space(token: &str) -> bool {
    let first_line = token.strip_prefix(QUOTES).and_then(|body| body.lines().next());
    first_line.is_some_and(|line| !line.is_empty() && line.trim().is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_first_line_of_whitespace_is_reported() {
        let is_reported = |body: &str| has_trailing_space(&format!("{QUOTES}{body}{QUOTES}"));
        assert_eq!([" \n  a\n", "\t\r\n  a\r\n"].map(is_reported), [true; 2]);
        assert_eq!(["\n  a\n", "\r\n  a\r\n", " a\n  b", " "].map(is_reported), [false; 4]);
    }
}
