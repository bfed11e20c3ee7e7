//! Runs, scripts and playbooks of each released version must keep working. `README.md` describes the recorded data.

use std::process::Command;

use crate::support::{binary, repository, tool};

/// Runs one of the scripts. It exits with 0 only if nothing has changed for users.
#[track_caller]
fn check(script: &str) {
    if !cfg!(target_os = "linux") {
        return tool::skip("Linux");
    }
    if !tool::has(&["python3"]) {
        return;
    }
    let path = repository().join("tests/released").join(script);
    let ran = Command::new("python3").arg("-B").arg(path).arg(binary()).output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(ran.status.success(), "{}{}", text(&ran.stdout), text(&ran.stderr));
}

#[test]
fn runs_of_released_versions_can_be_opened_and_continued() {
    check("check.py");
}

#[test]
fn commands_fields_and_playbooks_of_released_versions_still_work() {
    check("surface.py");
}
