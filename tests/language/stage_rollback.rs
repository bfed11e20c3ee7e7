//! A stage's own `on failure`.

use super::logged_run::LoggedRun;
use crate::cli::run_dir;
use crate::simulator::simulation::{journal, killed_after};
use crate::support::Kup;

const OPERATORS: &str = r#"
stage migrate { run command "LOG migrate" on=local }
stage operators {
  on failure { rollback }
  each node in nodes { CHANGE(${node}) }
  read command "LOG test" on=local { retry 0 }
}
stage last { CHANGE(last) }
"#;

#[test]
fn only_the_stage_is_rolled_back_as_often_as_it_fails() {
    let Some(run) = LoggedRun::new(OPERATORS) else { return };
    run.write("broken", "test");

    run.run().exits(3).prints("stage `operators` was rolled back");
    assert_eq!(run.log(), "migrate, a, b, test, undo b, undo a");
    run.kup.run("resume --yes").exits(3);
    assert_eq!(run.log(), "a, b, test, undo b, undo a");

    run.write("broken", "");
    run.kup.run("resume --yes").exits(0);
    assert_eq!(run.log(), "a, b, test, last");
}

#[test]
fn a_resume_completes_the_rollback_before_it_repeats_the_stage() {
    let Some(run) = LoggedRun::new(OPERATORS) else { return };
    run.write("broken", "test\nundo a");
    run.run().exits(3).prints("the rollback of stage `operators` is incomplete");
    assert_eq!(run.log(), "migrate, a, b, test, undo b, undo a");

    run.write("broken", "");
    run.kup.run("resume --yes").exits(3);
    assert_eq!(run.log(), "undo a");
    run.kup.run("resume --yes").exits(0);
    assert_eq!(run.log(), "a, b, test, last");
}

#[test]
fn a_kill_during_an_undo_loses_none() {
    let Some(run) = LoggedRun::new(OPERATORS) else { return };
    run.write("broken", "test");
    run.run_until(5);
    assert_eq!(run.log(), "migrate, a, b, test, undo b");

    run.kup.run("resume --yes").exits(3).prints("is incomplete").prints("outcome is unknown");
    run.kup.run("retry operators/b/run-command").exits(3).prints("was rolled back");
    assert_eq!(run.log(), "undo a, undo b");
}

#[test]
fn a_rollback_of_the_run_undoes_no_step_twice() {
    let Some(run) =
        LoggedRun::new(&OPERATORS.replace("run command \"LOG migrate\" on=local", "CHANGE(first)"))
    else {
        return;
    };
    run.write("broken", "test");
    run.run().exits(3);
    run.kup.run("rollback --yes").exits(0);
    assert_eq!(run.log(), "first, a, b, test, undo b, undo a, undo first");
}

#[test]
fn a_change_without_an_undo_prevents_the_rollback_of_its_stage() {
    let text = "stage s {\non failure { rollback }\nCHANGE(a)\nrun command \"LOG b\" on=local\nread command \"false\" on=local\n}";
    let Some(run) = LoggedRun::new(text) else { return };
    run.run().exits(3).prints("cannot roll back stage `s`");
    assert_eq!(run.log(), "a, b");
}

#[test]
fn other_stages_keep_the_handler_of_the_playbook() {
    let Some(run) = LoggedRun::new(OPERATORS) else { return };
    run.write("broken", "last");
    run.run().exits(3);
    assert!(!run.log().contains("undo b"));
}

#[test]
fn a_drained_stage_is_rolled_back_after_a_kill_at_any_record() {
    let playbook = r#"playbook "p"
stage first { run command "touch /etc/first" on=first(workers) }
stage patch {
  on failure { rollback }
  each node in workers {
    drain
    write file "/etc/app.conf" text="new"
    restart kubelet
    wait healthy
    uncordon
  }
  run command "false" on=local { allow no-undo "a test" }
}"#;
    let kup = Kup::new().with("p.kup", playbook);
    kup.run("run p.kup --sim 1+2@v1.34.2 --yes").exits(3);

    let directory = run_dir(&kup);
    let whole = journal(&directory);
    let simulation = std::fs::read(directory.join("simulation.jsonl")).unwrap();
    let position = |event: &str| whole.lines().position(|line| line.contains(event)).unwrap();
    for records in position("stage_rollback_started") - 3..position("stage_rolled_back") {
        std::fs::write(directory.join("journal.jsonl"), &whole).unwrap();
        std::fs::write(directory.join("simulation.jsonl"), &simulation).unwrap();
        killed_after(&directory, records);

        kup.run("resume --yes").exits(3).prints("stage `patch` was rolled back");
        let journal = journal(&directory);
        let is_undone =
            |step: &str| journal.lines().any(|line| line.contains("undo_done") && line.contains(step));
        assert!(is_undone("w1/write-file") && is_undone("w2/write-file"), "{records}");
        assert_eq!(journal.matches("stage_rolled_back").count(), 1, "{records}");
    }
}

#[test]
fn a_repeated_command_continues_the_run() {
    let Some(run) = LoggedRun::new(OPERATORS) else { return };
    run.write("broken", "test");
    run.run().exits(3);
    run.log();

    run.write("broken", "");
    run.run().exits(0);
    assert_eq!(run.log(), "a, b, test, last");
}

#[test]
fn a_step_whose_undo_was_left_out_runs_again_with_its_stage() {
    let text = r#"stage s {
  on failure { rollback }
  CHANGE(a)
  let id = run command "LOG open" on=local { undo { run command "LOG cancel ${id}" on=local } }
}"#;
    let Some(run) = LoggedRun::new(text) else { return };
    run.run_until(2);
    run.kup.run("resume --yes").exits(3).prints("no result");
    run.kup.run("resume --yes").exits(0);
    assert_eq!(run.log(), "a, open, undo a, a, open");
}

#[test]
fn past_the_point_of_no_return_the_workers_go_back_to_their_version() {
    let playbook = r#"playbook "p"
param target: version
stage backup { etcd snapshot into="./snapshots" }
stage control_plane { upgrade control planes to=target }
stage workers {
  on failure { rollback }
  each node in workers { upgrade worker to=target }
}"#;
    let kup = Kup::new().with("p.kup", playbook);
    let versions = "versions: control plane v1.34.2, 3 workers v1.33.4";
    kup.run("run p.kup v1.34.2 --sim 1+3@v1.33.4 --fault F23@w3 --yes").exits(3).says(versions);
    assert!(!kup.run("status").stdout.contains("2 in progress"));
}
