//! Laws on the command line: where a broken law is reported, and how a playbook lifts one. `tests/plan/laws/` tests the laws
//! themselves.

use crate::support::Kup;
use crate::support::editor::Editor;

/// Reboots workers that are not drained. `POLICY` is the policy of the `each`.
const REBOOT: &str = "playbook \"Reboot\"\n\nstage workers {\n  each node in workers {\n    POLICY\n    reboot always=true\n    \
                      wait healthy\n  }\n}\n";

fn reboot(policy: &str) -> String {
    REBOOT.replace("POLICY", policy)
}

#[test]
fn a_broken_law_is_reported_with_its_line_and_a_schedule_by_check_plan_and_run() {
    let kup = Kup::new().with("my.kup", reboot("timeout 30m"));
    for (command, exit) in
        [("check my.kup", 2), ("plan my.kup --sim 1+2@v1.33.4", 4), ("run my.kup --sim 1+2@v1.33.4 --yes", 4)]
    {
        let ran = kup.run(command).exits(exit).says("error[K0806]").says("my.kup:6:5");
        ran.says("law: drain-first - ").says("schedule: w1: reboot").says("`kup explain K0806`");
    }
    assert!(!kup.state().join("runs").exists(), "a refused run must not be stored");
    kup.run("explain K0806").exits(0).prints("K0806: drain-first");
}

#[test]
fn the_json_output_of_a_plan_has_the_broken_laws() {
    let kup = Kup::new().with("my.kup", reboot("timeout 30m"));
    let plan = kup.run("plan my.kup --sim 1+2@v1.33.4 --json").exits(4).json().remove(0);
    let broken = &plan["violations"][0];
    assert_eq!((&broken["code"], &broken["law"]), (&"K0806".into(), &"drain-first".into()));
    assert_eq!((&broken["file"], &broken["line"]), (&"my.kup".into(), &6.into()));
    assert_eq!(broken["forbids_run"], true);
}

#[test]
fn plan_and_report_show_a_lifted_law_with_its_reason() {
    let kup = Kup::new().with("my.kup", reboot("allow drain-first \"the nodes are empty\""));
    kup.run("check my.kup").exits(0);
    kup.run("plan my.kup --sim 1+2@v1.33.4").exits(0).prints("allowed: drain-first: the nodes are empty");
    kup.run("run my.kup --sim 1+2@v1.33.4 --yes").exits(0);
    kup.run("report").exits(0).prints("drain-first: the nodes are empty");
}

#[test]
fn a_plan_names_the_lines_that_kup_cannot_judge() {
    let text = "playbook \"p\"\n\nstage s {\n  each node in workers { run command \"date\" }\n}\n";
    let kup = Kup::new().with("my.kup", text);
    let ran = kup.run("plan my.kup --sim 1+2@v1.33.4").exits(0);
    let lines: Vec<&str> = ran
        .stdout
        .lines()
        .filter(|line| line.trim_start().starts_with("- safety rules cannot verify"))
        .collect();
    assert!(
        lines.len() == 1 && lines[0].contains(": my.kup:4; test them against faults with `kup rehearse`"),
        "{}",
        ran.stdout
    );
    let ran = kup.run("plan std/node-reboot --sim 3+5@v1.33.4").exits(0);
    assert!(!ran.stdout.contains("cannot verify") && !ran.stdout.contains("allowed: "), "{}", ran.stdout);
}

#[test]
fn an_editor_shows_a_broken_law() {
    let kup = Kup::new();
    let uri = format!("file://{}", kup.path("my.kup").display());
    let mut editor = Editor::new(&kup);
    editor.open(&uri, &reboot("timeout 30m"));
    let found = editor.found(&uri);
    assert!(found.len() == 1 && found[0].starts_with("5:4-") && found[0].contains(" K0806 "), "{found:?}");
    assert_eq!(editor.close(), 0);
}

#[test]
fn a_test_of_a_playbook_is_judged_and_a_test_of_single_steps_is_not() {
    let tests = "\ntest \"the playbook\" {\n  on sim(1+2@v1.33.4)\n  expect refused K0806\n}\n\n\
                 test \"a step\" {\n  on sim(1+2@v1.33.4)\n  reboot first(workers) always=true\n  expect done\n}\n";
    let kup = Kup::new().with("my.kup", reboot("timeout 30m") + tests);
    kup.run("test my.kup").exits(0).says("2 passed");
}
