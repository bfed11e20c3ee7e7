//! Keeps the manual small. It consists of the README, and of all Markdown files in `docs` and `src/doc`.

use std::fs;
use std::path::{Path, PathBuf};

use crate::support::repository;

const MAX_PAGES: usize = 20;
const MAX_WORDS: usize = 30_000;

/// Returns the Markdown files in a folder, and in the folders below it.
fn pages_in(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let files = paths.flat_map(|path| if path.is_dir() { pages_in(&path) } else { vec![path] });
    files.filter(|path| path.extension().is_some_and(|ending| ending == "md")).collect()
}

fn manual() -> Vec<PathBuf> {
    let mut pages = vec![repository().join("README.md")];
    for folder in ["docs", "src/doc"] {
        pages.extend(pages_in(&repository().join(folder)));
    }
    pages
}

#[test]
fn the_manual_has_few_pages() {
    let pages = manual();
    assert!(pages.iter().any(|page| page.ends_with("guides/roll-back.md")), "{pages:#?}");
    assert!(pages.len() <= MAX_PAGES, "merge some of these {} pages: {pages:#?}", pages.len());
}

/// Counts as `wc -w` does, so code and the bars of tables are words too.
#[test]
fn the_manual_has_few_words() {
    let count = |page: &PathBuf| fs::read_to_string(page).unwrap().split_whitespace().count();
    let words: usize = manual().iter().map(count).sum();
    assert!(words <= MAX_WORDS, "the manual has {words} words; remove {}", words - MAX_WORDS);
}
