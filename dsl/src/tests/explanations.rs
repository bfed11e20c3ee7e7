//! Checks the documentation page of each code: the wrong example must have exactly this code, and the
//! corrected example must have no diagnostics.

use std::collections::BTreeSet;

use super::{Files, PRELUDE, line};
use crate::explanation::{Explanation, explanations};

/// The beginnings of codes that a short example cannot show, because they depend on a file, on the length of a text,
/// on a plan or on a run. The tests of the command check the examples of the laws.
const WITHOUT_EXAMPLE: [&str; 10] =
    ["K0109", "K0113", "K0114", "K0116", "K0316", "K0318", "K06", "K08", "K0902", "K1021"];

/// Returns whether a page has no example that this test can check.
fn is_without_example(page: &Explanation) -> bool {
    WITHOUT_EXAMPLE.iter().any(|code| page.code.starts_with(code))
}

/// Returns the files of an example. `kind` is `wrong` or `right`, and the playbook is the first file.
fn files<'p>(page: &'p Explanation, kind: &str) -> Vec<(&'p str, &'p str)> {
    let mark = format!("```kup {kind}");
    let blocks = page.text.split(mark.as_str()).skip(1);
    let whole = blocks.map(|b| b.split("```").next().unwrap_or_default());
    whole
        .map(|b| b.split_once('\n').expect("a block has lines"))
        .map(|(name, text)| (if name.is_empty() { "example.kup" } else { name.trim() }, text))
        .collect()
}

/// Returns the codes of all diagnostics, and the diagnostics as text.
fn codes(files: &[(&str, &str)]) -> (BTreeSet<&'static str>, String) {
    // An example with a test and without a playbook is a module.
    let is_module = files[0].1.contains("\ntest ") && !files[0].1.contains("playbook ");
    let check = if is_module { crate::check_any } else { crate::check };
    let checked = check(files[0].0, &Files(files), &PRELUDE);
    let found = checked.diagnostics.iter().map(|d| line(&checked.sources, d)).collect();
    (checked.diagnostics.iter().map(|d| d.code).collect(), found)
}

#[test]
fn the_wrong_example_has_only_the_code_of_its_page() {
    for page in explanations().iter().filter(|page| !is_without_example(page)) {
        let files = files(page, "wrong");
        assert!(!files.is_empty(), "{} has no wrong example", page.code);
        let (codes, found) = codes(&files);
        assert_eq!(codes, BTreeSet::from([page.code]), "{}:\n{found}", page.code);
    }
}

#[test]
fn the_right_example_has_no_diagnostics() {
    for page in explanations() {
        let files = files(page, "right");
        assert!(!files.is_empty() || is_without_example(page), "{} has no right example", page.code);
        if !files.is_empty() {
            assert_eq!(codes(&files).1, "", "{}", page.code);
        }
    }
}

#[test]
fn a_page_has_a_heading_and_a_short_text() {
    let mut before = "";
    for page in explanations() {
        assert!(before < page.code, "{} is out of order", page.code);
        before = page.code;
        let heading = format!("# {}: {}\n\n", page.code, page.title());
        assert!(page.text.starts_with(&heading), "{}: {heading}", page.code);
        let last = page.text.rsplit("```").next().unwrap_or_default().trim();
        assert!(last.len() > 20, "{} does not give the reason", page.code);
        assert!(page.text.len() < 2500, "{} is too long", page.code);
    }
}
