//! Tests `tests/select.sh`, which chooses the tests for a change.

use std::process::Command;

use crate::support::{Kup, repository};

fn selected(paths: &str) -> String {
    let script = repository().join("tests/select.sh");
    let mut command = Command::new("bash");
    command.args(["-c", "printf '%s\\n' $1 | \"$0\""]).arg(script).arg(paths);
    Kup::new().output(&mut command).exits(0).stdout
}

#[test]
fn a_page_selects_no_unit_tests() {
    assert_eq!(
        selected("docs/getting-started.md"),
        "(binary_id(kup::kup) & test(/^(architecture::|docs::)/))\n"
    );
}

#[test]
fn source_code_selects_the_users_of_its_crate_and_the_tests_with_its_name() {
    let filter = selected("engine/src/scheduler/decide/hooks.rs stdlib/providers/src/eks.rs");
    for part in ["rdeps(kup-engine)", "rdeps(kup-providers)", r"|cli::(\w+::)?hook\w*::|", "|cli::upgrade::"]
    {
        assert!(filter.contains(part), "{part} is not in {filter}");
    }
}

#[test]
fn a_changed_test_selects_itself() {
    let filter = selected("tests/cli/why.rs tests/contract/mod.rs");
    assert!(filter.contains("(architecture::|cli::why::|contract::)"), "{filter}");
}
