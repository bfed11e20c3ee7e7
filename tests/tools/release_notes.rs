//! The script that takes the notes of a release from the changelog.

use std::process::{Command, Output};

use crate::support::repository;

const CHANGELOG: &str =
    "# Changelog\n\n## 0.6.0 (not released yet)\nnext\n## 0.5.0\nthis\n### More\n## 0.4.0\nold\n";

fn notes(version: &str) -> Output {
    let mut shell = Command::new("sh");
    shell.args(["-c", r#"printf %s "$1" | packaging/notes.sh "$2""#, "sh", CHANGELOG, version]);
    shell.current_dir(repository()).output().unwrap()
}

#[test]
fn only_a_released_version_has_notes() {
    assert_eq!(String::from_utf8_lossy(&notes("0.5.0").stdout), "this\n### More\n");
    assert_eq!(notes("0.6.0").status.code(), Some(1));
    assert_eq!(notes("0.7.0").status.code(), Some(1));
}
