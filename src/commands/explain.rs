//! `kup explain [CODE]`: prints the documentation of a diagnostic code, or lists all codes.

use dsl::explanation::{Explanation, explanations};
use operations::{Error, Exit, Result, library};

use crate::style::{BOLD, GREEN, RED, RESET};
use crate::terminal::Console;

/// The number of suggestions for an unknown code.
const MAX_SUGGESTIONS: usize = 3;

/// Prints one page, or all titles.
pub(crate) fn explain(console: Console, code: Option<&str>) -> Result<Exit> {
    let Some(code) = code else {
        for page in explanations() {
            console.result(&format!("{BOLD}{}{RESET}  {}", page.code, page.title()));
        }
        return Ok(Exit::Done);
    };

    let wanted = code.trim().to_uppercase();
    if let Some(page) = explanations().iter().find(|page| page.code == wanted) {
        console.result(&page_text(page));
        return Ok(Exit::Done);
    }

    if is_finding(code) {
        return Err(Error::usage(format!("`{code}` is a finding, not an error code"))
            .hint("`kup doc findings` explains the findings"));
    }
    Err(Error::usage(format!("unknown error code `{code}`"))
        .hint(format!("did you mean one of `{}`?", near(&wanted).join("`, `")))
        .hint("`kup explain` lists them all"))
}

/// Returns whether a text is the name of a finding, such as `disk-space` or `disk-space@w3`.
fn is_finding(text: &str) -> bool {
    let name = text.split('@').next().unwrap_or_default().trim();
    library::finding_kinds().iter().any(|kind| kind.name == name)
}

/// Returns the most similar codes. Codes with more matching digits come first, and then those with the
/// nearest number.
fn near(wanted: &str) -> Vec<&'static str> {
    let digits: String = wanted.chars().filter(char::is_ascii_digit).collect();
    // Codes have four digits, and users often omit the leading zero.
    let digits = format!("{digits:0>4}");
    let number: u64 = digits.parse().unwrap_or(0);
    let mut codes: Vec<&str> = explanations().iter().map(|page| page.code).collect();
    codes.sort_by_key(|code| {
        let own = &code[1..];
        let different = own.bytes().zip(digits.bytes()).filter(|(a, b)| a != b).count();
        (different + own.len().abs_diff(digits.len()), own.parse().unwrap_or(0u64).abs_diff(number), *code)
    });
    codes.into_iter().take(MAX_SUGGESTIONS).collect()
}

/// Formats a page for a terminal.
fn page_text(page: &Explanation) -> String {
    let mut out = format!("{BOLD}{}: {}{RESET}", page.code, page.title());
    let mut inside = false;
    for line in page.text.lines().skip(1) {
        out.push('\n');
        match (line.strip_prefix("```"), inside) {
            (Some(_), true) => {
                inside = false;
                out.pop();
            }
            (Some(kind), false) => {
                inside = true;
                let kind =
                    kind.trim_start_matches("kup ").replace("wrong ", "wrong, ").replace("right ", "right, ");
                let colour = if kind.starts_with("wrong") { RED } else { GREEN };
                out.push_str(&format!("{colour}{kind}{RESET}:"));
            }
            (None, true) if line.is_empty() => {}
            (None, true) => out.push_str(&format!("    {line}")),
            (None, false) => out.push_str(line),
        }
    }
    out
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_code_that_is_none_is_answered_with_the_nearest_ones() {
        assert_eq!(near("K0200"), ["K0201", "K0202", "K0203"]);
        assert_eq!(near("E203")[0], "K0203");
        assert_eq!(near("K9301")[0], "K0301");
        assert_eq!(near("").len(), MAX_SUGGESTIONS);
    }
}
