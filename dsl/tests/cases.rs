//! Checks every case in `dsl/cases/`. The diagnostics must match the expectations in the case exactly.
//! `dsl/cases/README.md` explains how to add a case.

#![allow(clippy::unwrap_used, clippy::print_stdout, clippy::print_stderr, reason = "test code")]

mod case;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use case::{Case, cases, folder};
use expect_test::expect_file;
use kup_dsl::explanation::explanations;

/// Runs all cases of a folder. If `UPDATE_EXPECT` is set, writes the current diagnostics to the files
/// instead.
fn run(group: &str) {
    let mut wrong = Vec::new();
    for (file, cases) in cases(group) {
        if std::env::var_os("UPDATE_EXPECT").is_some() {
            let text: String = cases.iter().map(Case::annotated).collect();
            fs::write(&file, text).unwrap();
            continue;
        }
        for case in &cases {
            wrong.extend(
                case.differences().into_iter().map(|d| format!("{}: {}: {d}", file.display(), case.name)),
            );
        }
    }
    assert!(
        wrong.is_empty(),
        "{}\n(UPDATE_EXPECT=1 writes the current diagnostics into the cases)",
        wrong.join("\n")
    );
}

macro_rules! groups {
    ($($name:ident)*) => {
        const GROUPS: &[&str] = &[$(stringify!($name)),*];
        $(#[test] fn $name() { run(stringify!($name)); })*
    };
}

// There is one group for each folder. Add new folders here.
groups! { each expressions files handlers foreign_syntax modules names natives params policy results scripts stages steps syntax tasks tests texts warnings }

#[test]
fn every_folder_is_a_group() {
    let mut folders: Vec<String> = fs::read_dir(folder())
        .unwrap()
        .map(|entry| entry.unwrap())
        .filter(|entry| entry.file_type().unwrap().is_dir())
        .map(|entry| entry.file_name().into_string().unwrap())
        .collect();
    folders.sort();
    let mut groups = GROUPS.to_vec();
    groups.sort_unstable();
    assert_eq!(folders, groups);
}

#[test]
fn case_names_are_unique_in_their_file() {
    let mut names = Vec::new();
    for group in GROUPS {
        let all = cases(group);
        names.extend(all.iter().flat_map(|(file, cases)| {
            let stem = file.file_stem().unwrap().to_string_lossy().into_owned();
            cases.iter().map(move |c| format!("{group}/{stem}: {}", c.name))
        }));
    }
    let count = names.len();
    names.sort();
    names.dedup();
    assert_eq!(names.len(), count, "two cases of a file have the same name");
    assert!(count >= 300, "there are only {count} cases");
}

/// The beginnings of codes that need no case. They depend on a file that is missing or is not text, or on a
/// cluster. Lints (K10) have their tests beside their code.
const WITHOUT_CASE: [&str; 9] = ["K0113", "K0114", "K0116", "K0316", "K0318", "K06", "K08", "K0902", "K10"];

#[test]
fn every_code_has_a_case_and_an_example_in_messages_txt() {
    let mut messages: BTreeMap<String, String> = BTreeMap::new();
    for group in GROUPS {
        for (_, cases) in cases(group) {
            for case in cases {
                // Checks are slow, so only cases with a new code are checked again.
                if case.codes().all(|code| messages.contains_key(code)) {
                    continue;
                }
                for (code, drawn) in case.drawn() {
                    messages.entry(code).or_insert(drawn);
                }
            }
        }
    }
    let has_case =
        |code: &str| messages.contains_key(code) || WITHOUT_CASE.iter().any(|start| code.starts_with(start));
    let missing: Vec<&str> =
        explanations().iter().map(|page| page.code).filter(|code| !has_case(code)).collect();
    assert!(missing.is_empty(), "there is no case for {missing:?}");
    let text: Vec<String> = messages.into_values().collect();
    expect_file![Path::new(folder()).join("messages.txt")].assert_eq(&text.join("\n"));
}
