//! Tests which tests run for a change (`tests/scripts/select.sh`), and which points of a sweep run in CI.

use std::process::Command;

use crate::support::{Kup, repository, tier};

fn selected(paths: &str) -> String {
    let script = repository().join("tests/scripts/select.sh");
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
fn source_code_selects_its_crate_and_the_tests_with_its_name() {
    let filter = selected("engine/src/scheduler/decide/hooks.rs stdlib/providers/src/eks.rs");
    for part in [
        "package(kup-engine)",
        "package(kup-providers)",
        r"|simulator)::(\w+::)?hook\w*::|",
        "|cli::upgrade::",
    ] {
        assert!(filter.contains(part), "{part} is not in {filter}");
    }
}

#[test]
fn a_changed_test_selects_itself() {
    let filter = selected("tests/cli/why.rs tests/simulator/contract/mod.rs");
    assert!(filter.contains("(architecture::|cli::why::|simulator::contract::)"), "{filter}");
}

#[test]
fn seven_successive_offsets_cover_a_whole_sweep() {
    for count in [0, 1, 3, 4, 11, 28, 1100] {
        let points = Vec::from_iter(0..count);
        let mut tried = std::collections::BTreeSet::new();
        for offset in 4711..4718 {
            let sample = tier::strided(points.clone(), 4, offset);
            assert!((count.min(4)..=count / 7 + 7).contains(&sample.len()), "{sample:?}");
            tried.extend(sample);
        }
        assert_eq!(Vec::from_iter(tried), points);
    }
}
