//! Checks that the shipped modules and playbooks and all examples in the reference have no errors.

use super::{Files, PRELUDE, STD, draw, line, run};
use crate::vocabulary;

#[test]
fn every_shipped_module_has_no_diagnostics() {
    for (path, _) in STD {
        let crate::CheckedModule { sources, tasks, diagnostics: found, .. } =
            crate::check_module(path, &Files(&[]), &PRELUDE);
        let drawn: String = found.iter().map(|d| line(&sources, d)).collect();
        assert_eq!(drawn, "", "{path}");
        assert!(!tasks.is_empty() || path == "std/schedule", "{path}");
        assert!(tasks.iter().all(|t| t.module == path && !t.doc.is_empty()), "{path}");
    }
}

#[test]
fn the_shipped_playbook_has_no_diagnostics() {
    let text = include_str!("../../../playbooks/kubeadm-minor.kup");
    let checked = run(&[("playbooks/kubeadm-minor.kup", text)]);
    assert_eq!(draw(&checked), "ok\n");
}

#[test]
fn every_example_of_the_reference_has_no_diagnostics() {
    let reference = include_str!("../../reference.md");
    let blocks: Vec<&str> =
        reference.split("```kup\n").skip(1).filter_map(|b| b.split("```").next()).collect();
    assert!(blocks.len() > 3);
    for block in blocks {
        assert_eq!(draw(&run(&[("example.kup", block)])), "ok\n", "{block}");
    }
}

#[test]
fn the_reference_names_all_types_facts_functions_and_laws() {
    let reference = include_str!("../../reference.md");
    let all =
        vocabulary::type_names().chain(vocabulary::LAWS.iter().copied()).chain(vocabulary::fact_names());
    let missing: Vec<_> = all.filter(|name| !reference.contains(&format!("`{name}`"))).collect();
    assert!(missing.is_empty(), "{missing:?}");
    assert!(vocabulary::function_names().all(|name| reference.contains(&format!("`{name}("))));
}
