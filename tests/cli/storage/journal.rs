//! Journals that are damaged, belong to another run or cannot be written, and locks that are held.

use std::fs;
use std::path::PathBuf;

use crate::cli::{run_dir, run_id};
use crate::support::Kup;

/// Creates an environment with one finished run. Returns the environment, the directory of the run and its ID.
fn finished() -> (Kup, PathBuf, String) {
    let kup = Kup::new().with_main_job();
    kup.run("run up.kup --yes --sim 1+1@v1.33.4 --set target=v1.34.2").exits(0);
    let folder = run_dir(&kup);
    let run = run_id(&kup);
    (kup, folder, run)
}

#[test]
fn a_changed_journal_is_refused_with_the_damaged_position() {
    let (kup, folder, run) = finished();
    let path = folder.join("journal.jsonl");
    let text = fs::read_to_string(&path).unwrap();
    fs::write(&path, text.replacen("\"attempt\":1", "\"attempt\":2", 1)).unwrap();
    for verb in ["status", "show", "resume", "rollback"] {
        kup.run(&format!("{verb} {run}")).exits(8).says("corrupt at byte").says(&run);
    }
    // The list still contains the run.
    kup.run("runs").exits(0).prints(&run).prints("unreadable");
}

#[test]
fn a_journal_of_another_run_is_refused() {
    let (kup, folder, run) = finished();
    let other = Kup::new().with_main_job();
    other.run("run up.kup --yes --sim 1+2@v1.33.4 --set target=v1.34.2").exits(0);
    fs::copy(run_dir(&other).join("journal.jsonl"), folder.join("journal.jsonl")).unwrap();
    for verb in ["status", "show", "resume"] {
        kup.run(&format!("{verb} {run}")).exits(8).says("the journal belongs to another run");
    }
}

#[test]
fn an_incomplete_last_record_is_ignored_and_reported() {
    let (kup, folder, run) = finished();
    let path = folder.join("journal.jsonl");
    let bytes = fs::read(&path).unwrap();
    fs::write(&path, &bytes[..bytes.len() - 20]).unwrap();
    kup.run(&format!("show {run}")).exits(0).says("were ignored");
    kup.run(&format!("status {run}")).exits(0).prints("interrupted");
}

#[test]
fn an_unknown_run_is_reported() {
    let kup = Kup::new();
    kup.run("status").exits(2).says("no runs yet; start one with `kup upgrade`");
    kup.run("show nope").exits(2).says("run `nope` not found");
    kup.run("resume").exits(2);
}

#[test]
fn a_run_does_not_start_if_its_state_directory_cannot_be_written() {
    let kup = Kup::new().with_main_job().with("file", "not a folder");
    let ran = kup.run("run up.kup --yes --sim --set target=v1.34.2 --state-dir file");
    ran.exits(8).says("`");
    assert!(!kup.path("snapshots").exists(), "the run must not start");
}

#[test]
fn a_run_that_another_kup_process_executes_is_not_changed() {
    // Only workers are upgraded, so that the run can be rolled back.
    let shape = "version = \"v1.34.2\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 1\nversion = \"v1.33.4\"\n";
    let kup = Kup::new().with("old-workers.toml", shape);
    kup.run("run std/workers-only --yes --sim old-workers.toml").exits(0);
    let path = run_dir(&kup);
    let run = run_id(&kup);
    let journal = fs::File::open(path.join("journal.jsonl")).unwrap();
    let before = fs::read(path.join("journal.jsonl")).unwrap();
    journal.lock().unwrap();
    kup.run(&format!("resume {run} --yes"))
        .exits(7)
        .says("is in use by another kup process")
        .says("kup status");
    kup.run(&format!("rollback {run} --yes")).exits(7).says(&run);
    // Looking is always allowed.
    kup.run(&format!("status {run}")).exits(0).prints("state: done");
    assert_eq!(fs::read(path.join("journal.jsonl")).unwrap(), before, "the journal must not change");
    // Without the other kup process, the rollback works.
    journal.unlock().unwrap();
    kup.run(&format!("rollback {run} --yes")).exits(0);
    kup.run(&format!("status {run}")).exits(0).prints("state: rolled back");
}

#[test]
fn an_empty_journal_or_plan_is_reported_and_other_runs_are_still_listed() {
    for file in ["journal.jsonl", "plan.json"] {
        let (kup, folder, run) = finished();
        fs::write(folder.join(file), "").unwrap();
        for verb in ["status", "show", "resume", "rollback"] {
            kup.run(&format!("{verb} {run}")).exits(8).says(&run);
        }
        kup.run("runs").exits(0).prints(&run).prints("unreadable");
    }
}

#[test]
fn a_command_reads_the_journal_once_and_once_more_under_each_lock() {
    let playbook = "playbook \"p\"\nstage s {\n  approve \"now?\"\n  run command \"true\" on=local\n}\n";
    let kup = Kup::new().with("p.kup", playbook).env("KUP_LOG", "kup_runtime::journal=debug");
    kup.run("run p.kup --yes --sim 1+1@v1.33.4").exits(3);
    let approve = format!("approve {}", run_id(&kup));
    // A simulated cluster has a second lock, because several runs can share it.
    for (line, code, reads) in
        [("status", 0, 1), ("why", 0, 1), ("report", 0, 1), ("resume --yes", 3, 3), (&approve, 0, 3)]
    {
        let ran = kup.run(line).exits(code);
        assert_eq!(ran.stderr.matches("reading the journal").count(), reads, "{line}: {}", ran.stderr);
    }
}

#[test]
fn without_the_variable_user_a_run_has_the_name_of_the_account() {
    let kup = Kup::new()
        .with("p.kup", "playbook \"p\"\nstage s { run command \"true\" on=local }\n")
        .env("USER", "");
    kup.run("run p.kup --yes --sim 1+1@v1.33.4").exits(0);
    let account = kup.output(std::process::Command::new("id").arg("-un"));
    let name = if account.code == 0 { account.stdout.trim() } else { "uid-" };
    kup.run("status").prints(&format!(" by {name}"));
}
