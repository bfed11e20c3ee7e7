//! Tests that `tests/scripts/lint-scripts.sh` refuses mistakes in new shell and Python files, with the real linters.

use std::fs;
use std::process::Command;

use crate::support::{repository, tool};

const UNQUOTED: &str = "#!/usr/bin/env bash\nrm -r $1/cache\n";
const UNUSED_IMPORT: &str = "#!/usr/bin/env python3\nimport json\n";
const WITHOUT_TYPES: &str = "def double(number):\n    return number * 2\n";

/// Lints a repository that has only this file. Returns the output if the file is refused.
fn refusal(path: &str, text: &str) -> Option<String> {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join(path);
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(file, text).unwrap();
    assert!(Command::new("git").args(["init", "--quiet"]).current_dir(&folder).status().unwrap().success());
    let ran = Command::new(repository().join("tests/scripts/lint-scripts.sh"))
        .current_dir(&folder)
        .output()
        .unwrap();
    let output = String::from_utf8_lossy(&[ran.stdout, ran.stderr].concat()).into_owned();
    (!ran.status.success()).then_some(output)
}

#[test]
fn new_scripts_are_linted_and_older_ones_are_exempt() {
    for linter in ["shellcheck", "ruff", "mypy"] {
        if tool::pinned(&format!("conda/bin/{linter}")).is_none() {
            return;
        }
    }
    for (path, text, finding) in [
        ("packaging/new.sh", UNQUOTED, "SC2086"),
        ("tests/no ending", UNQUOTED, "SC2086"),
        ("tests/new.py", UNUSED_IMPORT, "F401"),
        ("tests/lab/new", UNUSED_IMPORT, "F401"),
        ("packaging/new.py", WITHOUT_TYPES, "no-untyped-def"),
    ] {
        let output = refusal(path, text).unwrap_or_else(|| panic!("{path} was accepted"));
        assert!(output.contains(finding), "{path}: {output}");
    }
    assert_eq!(refusal("tests/new.py", WITHOUT_TYPES), None, "a test needs no types");
    assert_eq!(refusal("packaging/deb.sh", UNQUOTED), None, "this file is older than the linters");
}
