//! Checks that each script that kup sends to nodes is a file with a test. `tests/scripts/lint-scripts.sh` finds these files.

use std::collections::BTreeSet;
use std::path::Path;

use super::code;

/// The code that sends commands to nodes.
const SENDERS: [&str; 3] = ["runtime/src/real/ssh/", "stdlib/src/", "stdlib/providers/src/"];

/// The files that start a shell without a `ShellScript`, and what this shell runs.
const OTHER_SHELLS: [(&str, &str); 5] = [
    ("runtime/src/real/ssh/quote.rs", "the persistent shell, and the functions of two files"),
    ("stdlib/src/host/facts.rs", "the commands that the checks of a plan ask for"),
    ("stdlib/src/host/quote.rs", "quoted lists of arguments"),
    ("stdlib/src/packages/zypper.rs", "nothing"),
    ("stdlib/src/sudo.rs", "nothing"),
];

#[test]
fn only_the_listed_files_start_a_shell_without_a_script_file() {
    let mut found = BTreeSet::new();
    for (file, _, line) in SENDERS.map(code).concat() {
        let names_shell = line.contains("\"sh\"") || line.contains("\"bash\"");
        if names_shell && line.contains("\"-c\"") {
            found.insert(file);
        }
    }

    let listed = BTreeSet::from(OTHER_SHELLS.map(|(file, _)| file.to_string()));
    assert_eq!(found, listed, "put the script in a file, as stdlib/src/scripts.rs describes");
}

#[test]
fn each_script_file_has_a_test_in_real_shells() {
    let tests = [
        include_str!("../tools/scripts/archive.rs"),
        include_str!("../tools/scripts/certificates.rs"),
        include_str!("../tools/scripts/node_test.rs"),
        include_str!("../tools/scripts/old_packages.rs"),
        include_str!("../tools/scripts/ssh.rs"),
        include_str!("../tools/scripts/verbs.rs"),
    ]
    .concat();

    let mut scripts = Vec::new();
    for (file, _, line) in SENDERS.map(code).concat() {
        let Some((_, rest)) = line.split_once("include_str!(\"") else { continue };
        if let Some((name, _)) = rest.split_once(".sh\")") {
            scripts.push(Path::new(&file).with_file_name(format!("{name}.sh")).display().to_string());
        }
    }
    assert!(!scripts.is_empty());

    scripts.retain(|script| !tests.contains(script.as_str()));
    assert!(scripts.is_empty(), "add tests to tests/tools/scripts/ for {scripts:?}");
}
