//! Restarts that depend on `.changed`: in a second run, and after a run that has ended between an edit and its restart.

use std::time::Duration;

use dsl::source::{LoadError, Loader};
use engine::event::Outcome;
use engine::scheduler::Input;
use runtime::journal::RunStore;

use super::examples::{Run, SLOW, answer, enter, lost_on_w1, run, workers};
use crate::support::read_injection::failing_reads;
use crate::support::side_by_side;
use crate::support::simulation::{Job, Point, Repository, SimulatedRun, ann};

const FILE: &str = r#"write file "/etc/app.conf" text="a""#;
const LABEL: &str = r#"ensure label "example.com/app" "a""#;

/// Starts a new run on the cluster as the last run has left it.
fn next_run(last: Run, stages: &str, exit: i32) -> Run {
    let id = last.kup.run("status --json").json().remove(0)["run"].as_str().unwrap().to_string();
    let kup = last.kup.with("p.kup", format!("playbook \"p\"\n{stages}"));
    enter(kup, &format!("run p.kup --sim run:{id} --yes"), exit)
}

fn changes(run: &Run) -> Vec<&str> {
    let changed = run.events.iter().filter(|event| event["changed"] == true);
    changed.filter_map(|event| event["step"].as_str()).collect()
}

fn reboot_after(edit: &str) -> String {
    format!("drain; let edit = {edit}; when edit.changed {{ reboot always=true }}; uncordon")
}

#[test]
fn each_kind_of_change_triggers_its_reboot_only_once() {
    for edit in [
        FILE,
        LABEL,
        r#"ensure line "/etc/app.conf" "a""#,
        r#"ensure packages "app""#,
        r#"ensure service "app" enabled=false"#,
        r#"run command "touch /etc/done" unless="test -e /etc/done""#,
    ] {
        let stages = workers(r#"where name == "w1""#, &reboot_after(edit));
        let first = run(&stages, "", 0);
        assert!(changes(&first).contains(&"workers/w1/reboot"), "{edit}");
        assert_eq!(changes(&next_run(first, &stages, 0)), [""; 0], "{edit}");
    }
}

#[test]
fn a_node_with_nothing_to_change_is_not_drained_after_another_one() {
    let steps = reboot_after(&format!("{FILE}; {LABEL}"));
    let first = run(&workers(r#"where name != "w1""#, &steps), "", 0);

    let second = next_run(first, &workers("", &steps), 0);

    assert!(changes(&second).contains(&"workers/w1/reboot"));
    assert!(changes(&second).iter().all(|step| step.starts_with("workers/w1/")), "{:?}", changes(&second));
}

#[test]
fn a_change_that_the_plan_did_not_show_gets_its_drain_and_its_reboot() {
    let edit = r#"run command "configure" unless="is-configured""#;
    let inside = format!("let edit = {edit}; when edit.changed {{; drain; reboot always=true; uncordon; }}");
    for (steps, wanted) in [
        (reboot_after(edit), ["drain", "run-command", "reboot", "uncordon"]),
        (inside, ["run-command", "drain", "reboot", "uncordon"]),
    ] {
        let ran = run(&format!("{SLOW}{}", workers("", &steps)), &lost_on_w1("is-configured"), 0);
        assert_eq!(changes(&ran)[1..], wanted.map(|step| format!("workers/w1/{step}")));
    }
}

#[test]
fn the_else_branch_runs_without_a_change() {
    let steps = r#"let edit = run command "configure" unless="is-configured"
                   when edit.changed { restart service "app" } else { ensure packages "app" }"#;
    let ran = run(&workers(r#"where name == "w1""#, steps), &answer("is-configured", ""), 0);
    assert_eq!(changes(&ran), ["workers/w1/ensure-packages"]);
}

/// Returns a stage for w1 with some steps between an edit and its restart.
fn restart_after(edit: &str, between: &str) -> String {
    let steps = format!(r#"let edit = {edit}; {between}; when edit.changed {{ restart service "app" }}"#);
    workers(r#"where name == "w1""#, &steps)
}

const FAILS: &str = r#"read command "cat /missing""#;

#[test]
fn a_new_run_makes_up_for_the_restart_of_an_aborted_one() {
    for edit in [FILE, LABEL] {
        let aborted = run(&restart_after(edit, FAILS), "", 3);
        aborted.kup.run("abort --why typo --yes").exits(0);

        let corrected = next_run(aborted, &restart_after(edit, ""), 0);
        assert!(corrected.events.iter().any(|event| event.to_string().contains("by an unfinished run")));
        assert!(changes(&corrected).contains(&"workers/w1/restart-service"), "{edit}");
        assert_eq!(changes(&next_run(corrected, &restart_after(edit, ""), 0)), [""; 0], "{edit}");
    }
}

#[test]
fn an_adopted_change_is_rolled_back_only_by_the_run_that_adopted_it() {
    let id = |run: &Run| run.kup.run("status --json").json()[0]["run"].as_str().unwrap().to_string();
    for (edit, next_edit, exit) in [(FILE, FILE, 4), (LABEL, LABEL, 4), (FILE, LABEL, 0)] {
        let aborted = run(&restart_after(edit, FAILS), "", 3);
        aborted.kup.run("abort --why typo --yes").exits(0);
        let first = id(&aborted);
        let next = next_run(aborted, &restart_after(next_edit, ""), 0);
        let second = id(&next);

        let ran = next.kup.run(&format!("rollback {first} --yes")).exits(exit);
        if exit == 4 {
            ran.says("adopted its change").says(&format!("`kup rollback {second}`"));
            next.kup.run(&format!("rollback {first} --node w1 --yes")).exits(4);
            next.kup.run(&format!("rollback {second} --yes")).exits(0);
        }
    }
}

#[test]
fn an_undone_change_is_not_pending() {
    let undone = run(&restart_after(LABEL, FAILS), "", 3);
    undone.kup.run("rollback --yes").exits(0);

    let as_before = restart_after(r#"ensure label "example.com/app" none"#, "");
    assert_eq!(changes(&next_run(undone, &as_before, 0)), [""; 0]);
}

fn on_w1(steps: &str) -> String {
    workers(r#"where name == "w1""#, steps)
}

fn abort(run: Run) -> Run {
    run.kup.run("abort --why typo --yes").exits(0);
    run
}

#[test]
fn a_new_run_repeats_the_check_that_the_canary_has_failed() {
    for restart in [r#"restart service "app""#, ""] {
        let steps =
            format!("drain; let edit = {FILE}; when edit.changed {{; {restart}; {FAILS}; }}; uncordon");
        let stages = workers("canary=1", &steps);
        let second = next_run(abort(run(&stages, "", 3)), &stages, 3);
        let is_held = |step: &&str| step.starts_with("workers/w1/") && !step.ends_with("uncordon");
        assert!(changes(&second).iter().all(is_held), "{:?}", changes(&second));
    }
}

#[test]
fn a_rollback_restores_the_state_before_the_aborted_runs() {
    let file = r#"write file "/etc/app.conf" text="VALUE\n""#;
    let label = r#"ensure label "example.com/app" "VALUE""#;
    let lines = r#"ensure line "/etc/app.conf" "VALUE"; ensure line "/etc/app.conf" "more""#;
    let command = r#"run command "echo x >> /etc/app.conf" keeps="/etc/app.conf""#;
    let guarded = format!(r#"{command} unless="cat /etc/app.conf | grep x""#);
    let original = on_w1(&format!("{file}; {label}").replace("VALUE", "old"));

    for (edit, last) in [(label, "two"), (lines, "three"), (command, ""), (guarded.as_str(), "")] {
        let mut ran = run(&original, "", 0);
        for value in ["one", "two"] {
            ran = abort(next_run(ran, &restart_after(&edit.replace("VALUE", value), FAILS), 3));
        }

        // The correction also changes the keys of the file steps.
        let corrected =
            restart_after(&edit.replace("VALUE", last), "").replace("stage workers", "stage fixed");
        let ran = next_run(ran, &corrected, 0);
        ran.kup.run("rollback --yes").exits(0);
        assert_eq!(changes(&next_run(ran, &original, 0)), [""; 0], "{edit}");
    }
}

#[test]
fn a_rollback_keeps_an_edit_between_two_runs() {
    let aborted = abort(run(&on_w1(&format!("{FILE}; {FAILS}")), "", 3));
    let edited = next_run(aborted, &on_w1(r#"run command "echo repair > /etc/app.conf""#), 0);
    let second = next_run(edited, &on_w1(FILE), 0);
    second.kup.run("rollback --yes").exits(0).prints("was edited");
    next_run(second, &on_w1(r#"read command "cat /etc/app.conf | grep repair""#), 0);
}

#[test]
fn a_rollback_undoes_the_edits_of_all_stages_before_an_adopted_one() {
    let file = r#"write file "/etc/app.conf" text="VALUE\n""#;
    let label = r#"ensure label "example.com/app" "VALUE""#;
    let append = r#"run command "echo VALUE >> /etc/app.conf" keeps="/etc/app.conf""#;
    for (early, late) in [(file, file), (file, append), (label, label)] {
        let first = on_w1(&early.replace("VALUE", "one")).replace("stage workers", "stage first");
        let stages = format!("{first}\n{}", restart_after(&late.replace("VALUE", "two"), FAILS));
        let second = next_run(abort(run(&stages, "", 3)), &stages, 3);
        second.kup.run("rollback --yes").exits(0);

        // The first file stays pending until the restart, but nothing tracks the first label.
        let is_undone = !changes(&next_run(second, &first, 0)).is_empty();
        assert_eq!(is_undone, early == file, "{late}");
    }
}

#[test]
fn a_rollback_undoes_a_later_edit_that_only_the_aborted_run_has_reached() {
    let [a, b] = ["a", "b"].map(|line| format!(r#"ensure line "/etc/app.conf" "{line}""#));
    let aborted = abort(run(&on_w1(&format!("{a}; {b}; {FAILS}")), "", 3));
    let second = next_run(aborted, &on_w1(&format!("{a}; {FAILS}; {b}")), 3);
    second.kup.run("rollback --yes").exits(0);
    next_run(second, &on_w1(r#"read command "cat /etc/app.conf""#), 3);
}

#[test]
fn a_rollback_repeats_a_restart_only_if_the_aborted_run_has_reached_it() {
    let restart = r#"drain; restart service "app"; wait healthy; uncordon"#;
    let early = on_w1(&format!("{FILE}; {FAILS}; {restart}"));
    let late = on_w1(&format!("{FILE}; {restart}; {FAILS}"));
    let all =
        ["write-file", "restart-service", "wait-healthy", "drain"].map(|step| format!("workers/w1/{step}"));

    let without_restart = [all[0].clone(), all[2].clone()];
    for (first, wanted) in [(&late, &all[..]), (&early, &without_restart[..])] {
        let second = next_run(abort(run(first, "", 3)), &early, 3);
        let events = second.kup.run("rollback --yes --json").json();
        let undos = events.iter().filter(|event| event["type"] == "undo_done");
        let undone: Vec<String> = undos.map(|event| event["step"].as_str().unwrap().to_string()).collect();
        assert_eq!(undone, wanted);

        let says = |text: &str| events.iter().any(|event| event.to_string().contains(text));
        assert_eq!(says("another drain"), *first == late);
        assert_eq!(says("did not reach `restart service"), *first == early);
    }
}

#[test]
fn an_adopted_change_is_not_undone_with_a_result_from_after_it() {
    let steps = r#"let old = read command "echo a"
                   run command "touch /etc/a" unless="test -e /etc/a" { undo { run command "echo ${old}" } }"#;
    let second = next_run(abort(run(&on_w1(&format!("{steps}; {FAILS}")), "", 3)), &on_w1(steps), 0);
    second.kup.run("rollback --yes").prints("does not know the state before it");
}

const ORIGINAL: &str = r#"write file "/etc/app.conf" text="old\n""#;
const BAD_FILE: &str = r#"write file "/etc/app.conf" text="bad\n""#;
const BAD_LINE: &str = r#"ensure line "/etc/app.conf" "bad""#;
const BAD_COMMAND: &str = r#"run command "echo bad > /etc/app.conf" keeps="/etc/*.conf""#;

/// Returns a stage whose check fails if the last edit has changed w1.
fn canary(edits: &str) -> String {
    on_w1(&format!("drain; {edits}; when edit.changed {{ {FAILS} }}; uncordon"))
}

fn plan_after(last: Run, stages: &str, exit: i32) -> (Run, String) {
    let id = last.kup.run("status --json").json().remove(0)["run"].as_str().unwrap().to_string();
    let kup = last.kup.with("p.kup", format!("playbook \"p\"\n{stages}"));
    let text = kup.run(&format!("plan p.kup --sim run:{id} --json")).exits(exit).stdout.clone();
    (Run { kup, events: last.events }, text)
}

#[test]
fn any_step_for_the_same_path_repeats_the_failed_check() {
    let kept = r#"ensure line "/etc/app.conf" "old""#;
    for (wrong, corrected) in [
        (format!("let first = {kept}; when first.changed {{ {FAILS} }}; let edit = {BAD_LINE}"), kept),
        (format!("let edit = {BAD_COMMAND}"), BAD_LINE),
    ] {
        let aborted = abort(next_run(run(&on_w1(ORIGINAL), "", 0), &canary(&wrong), 3));
        let second = next_run(aborted, &canary(&format!("let edit = {corrected}")), 3);
        assert!(!changes(&second).contains(&"workers/w1/uncordon"), "{wrong}");
    }
}

#[test]
fn the_rollback_of_a_corrected_playbook_restores_the_original_file() {
    let apply = |check: &str| {
        on_w1(&format!(r#"restart service "app"; {check}"#)).replace("stage workers", "stage apply")
    };
    for (wrong, corrected) in [(BAD_LINE, BAD_FILE), (BAD_FILE, BAD_COMMAND), (BAD_COMMAND, BAD_COMMAND)] {
        let aborted =
            abort(next_run(run(&on_w1(ORIGINAL), "", 0), &(on_w1(wrong) + apply(FAILS).as_str()), 3));
        let second = next_run(aborted, &(on_w1(&corrected.replace("bad", "good")) + apply("").as_str()), 0);
        second.kup.run("rollback --yes").exits(0);
        assert_eq!(changes(&next_run(second, &on_w1(ORIGINAL), 0)), [""; 0], "{wrong}");
    }
}

#[test]
fn a_change_that_no_step_adopts_is_named_and_keeps_its_node_cordoned() {
    let other = BAD_FILE.replace("app.conf", "app.conf.local");
    let aborted = abort(next_run(run(&on_w1(ORIGINAL), "", 0), &canary(&format!("let edit = {other}")), 3));
    let corrected = canary(&format!("let edit = {ORIGINAL}"));
    let blocked = operations::Exit::Blocked as i32;

    let (aborted, text) = plan_after(aborted, &corrected, blocked);
    assert!(text.contains("would uncordon it without `read command"), "{text}");

    // An unrelated playbook only warns.
    let (aborted, text) = plan_after(aborted, &on_w1(FILE), 0);
    assert!(text.contains("change to /etc/app.conf.local") && text.contains("kup rollback "), "{text}");

    // The cordon alone is enough, because older versions left no record.
    let repaired = next_run(aborted, &on_w1(r#"run command "rm /etc/app.conf.local""#), 0);
    let (repaired, text) = plan_after(repaired, &corrected, blocked);
    assert!(!text.contains("pending change"), "{text}");

    let uncordoned = next_run(repaired, &on_w1("uncordon"), 0);
    assert_eq!(changes(&next_run(uncordoned, &corrected, 0)), [""; 0]);
}

#[test]
fn the_undo_of_a_replaced_command_is_named() {
    let undo = r#"{ undo { run command "rm -f /etc/app.flag" } }"#;
    let unrecorded = format!(r#"run command "touch /etc/app.flag" {undo}"#);
    let keeping = format!("{BAD_COMMAND} {undo}");
    for (wrong, corrected, is_lost) in [
        (&keeping, ORIGINAL, true),
        (&unrecorded, ORIGINAL, true),
        (&keeping, &keeping.replace("bad", "good"), false),
        (&unrecorded, &unrecorded, false),
    ] {
        let aborted = abort(run(&on_w1(&format!("{wrong}; {FAILS}")), "", 3));
        let (aborted, text) = plan_after(aborted, &on_w1(corrected), 0);
        assert_eq!(text.contains("a rollback will not run `run command"), is_lost, "{text}");

        let rollback = next_run(aborted, &on_w1(corrected), 0).kup.run("rollback --yes").exits(0);
        let is_named = (rollback.stdout + &rollback.stderr).contains("also had the undo");
        assert_eq!(is_named, is_lost && *wrong == keeping, "{wrong}");
    }
}

#[test]
fn an_earlier_stage_does_not_uncordon_the_failed_canary() {
    let reboot = on_w1("drain; reboot always=true; uncordon").replace("stage workers", "stage reboot");
    let blocked = operations::Exit::Blocked as i32;
    for check in [
        canary(&format!("let edit = {FILE}")),
        on_w1(&format!("drain; reboot always=true; {FAILS}; uncordon")),
    ] {
        let stages = format!("{reboot}\n{check}");
        let (_, text) = plan_after(abort(run(&stages, "", 3)), &stages, blocked);
        assert!(text.contains("would uncordon it before it"), "{text}");

        // The check comes first, so it is repeated in time.
        let stages = format!("{check}\n{reboot}");
        plan_after(abort(run(&stages, "", 3)), &stages, 0);
    }
}

#[test]
fn a_rollback_explains_the_cordon_of_the_aborted_run() {
    let stages = canary(&format!("let edit = {FILE}"));
    let second = next_run(abort(run(&stages, "", 3)), &stages, 3);
    let rollback = second.kup.run("rollback --yes");
    let text = format!("{}{}", rollback.stdout, rollback.stderr);
    assert!(
        text.contains("w1: cordoned, as it was before this run") && text.contains("std/release"),
        "{text}"
    );
}

struct Playbook(String);

impl Loader for Playbook {
    fn load(&self, path: &str) -> Result<String, LoadError> {
        if path == "p.kup" { Ok(format!("playbook \"p\"\n{}", self.0)) } else { Repository("").load(path) }
    }
}

#[test]
fn no_kill_loses_a_restart_with_or_without_the_journal() {
    let shape = "version = \"v1.36.8\"\ncontrol_plane = 1\npool = [{ name = \"w\", count = 1 }]\n";
    let job = Job { playbook: "p", given: &[], shape };
    let program = dsl::check("p.kup", &Playbook(restart_after(FILE, "")), stdlib::PRELUDE).program.unwrap();

    let lost = side_by_side(&[true, false], |resumes| {
        sim::runtime().block_on(async {
            let mut lost = Vec::new();
            for change in 1..100 {
                let root = tempfile::tempdir().unwrap();
                let store = RunStore::new(root.path());
                let mut run = SimulatedRun::new(&job, &program).await;
                let has_restarted = |run: &SimulatedRun| {
                    run.changed(&store).iter().any(|key| key.ends_with("restart-service"))
                };
                run.begin(&store, Some(Point::Change(change))).await;
                if has_restarted(&run) {
                    break;
                }

                // The lock of the killed process expires.
                run.ports.clock.sleep(Duration::from_secs(61)).await;
                let outcome = if *resumes {
                    run.resume(&store, &ann(), Input::StartRun { by: "ann".into(), why: String::new() }).await
                } else {
                    run = run.again(&job, &program).await;
                    run.begin(&store, None).await.unwrap()
                };
                if outcome != Outcome::Done || !has_restarted(&run) {
                    lost.push(format!("change {change}, resumes {resumes}: {outcome:?}"));
                }
            }
            lost
        })
    });
    assert!(lost.is_empty(), "{lost:#?}");
}

#[test]
fn an_unreadable_record_pauses_the_run_and_loses_no_restart() {
    let shape = "version = \"v1.36.8\"\ncontrol_plane = 1\npool = [{ name = \"w\", count = 1 }]\n";
    let job = Job { playbook: "p", given: &[], shape };
    let [failing, corrected] = [FAILS, ""].map(|between| {
        dsl::check("p.kup", &Playbook(restart_after(FILE, between)), stdlib::PRELUDE).program.unwrap()
    });
    let root = tempfile::tempdir().unwrap();
    let store = RunStore::new(root.path());

    sim::runtime().block_on(async {
        let first = SimulatedRun::new(&job, &failing).await;
        assert_eq!(first.begin(&store, None).await, Some(Outcome::Paused));
        first.ports.clock.sleep(Duration::from_secs(61)).await;

        let mut second = first.again(&job, &corrected).await;
        let ports = second.ports.clone();
        second.ports = failing_reads(&ports, |read| read.contains("/pending-"));
        assert_eq!(second.begin(&store, None).await, Some(Outcome::Paused));

        second.ports = ports;
        let resume = Input::StartRun { by: "ann".into(), why: String::new() };
        assert_eq!(second.resume(&store, &ann(), resume).await, Outcome::Done);
        assert!(second.changed(&store).iter().any(|key| key.ends_with("restart-service")));
    });
}
