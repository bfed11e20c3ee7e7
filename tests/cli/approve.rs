//! `approve "question"`: a run pauses at an approval in the playbook until a user approves it.

use std::process::Command;

use super::{run_dir, run_id};
use crate::support::{Kup, Ran, binary};

const PLAYBOOK: &str = r#"
playbook "Restart the app on all workers"

stage restart {
  each node in workers batch=2 canary=1 soak=5m {
    approve "has the canary been well? then ${node} is next"
    run command "systemctl restart app" {
      allow undo-or-say-so "a restart is over when it is done"
    }
  }
}

stage note {
  approve "tell everybody?"
  run command "echo done" on=local {
    allow undo-or-say-so "it only says so"
  }
}
"#;

const RUN: &str = "run app.kup --sim 1+3@v1.33.4";

fn kup() -> Kup {
    Kup::new().with("app.kup", PLAYBOOK)
}

/// Runs kup in a terminal and types the given text.
fn on_a_terminal(kup: &Kup, line: &str, typed: &str) -> Ran {
    let command = format!("{} {line} --color never", binary());
    let script = format!("printf '{typed}' | script -qefc '{command}' /dev/null");
    kup.output(Command::new("sh").args(["-c", &script]))
}

#[test]
fn a_run_without_a_terminal_pauses_at_each_approval_and_kup_approve_continues_it() {
    let kup = kup();
    let plan = kup.run("plan --steps app.kup --sim 1+3@v1.33.4").exits(0);
    plan.prints("needs approval after the canaries: has the canary been well? then w2 is next")
        .prints("needs approval: tell everybody?")
        .prints("excludes approvals: the run asks 2 times");
    let ran = kup.run(&format!("{RUN} --yes")).exits(3);
    let ran = ran.says("the playbook asks 2 times during the run, and `--yes` does not cover approvals");
    let ran = ran.prints("asks restart/each: has the canary been well?").says("next: kup approve 2");
    assert_eq!(ran.stdout.matches(" done ").count(), 1, "only the canary must change:\n{}", ran.stdout);
    kup.run("status")
        .exits(0)
        .prints("restart/each needs approval: has the canary")
        .prints("next: kup approve 2");
    // `resume` does not count as an approval.
    kup.run("resume --yes").exits(3).says("asked: has the canary");
    kup.run("approve").exits(2).says("no run ID was given");
    let name = run_id(&kup);
    let refused = kup.run("approve --yes").exits(2).says("`--yes` requires a run ID");
    refused.says(&format!("hint: kup approve {name}"));
    let ran = kup.run(&format!("approve {name}")).exits(3);
    ran.prints("approved restart/each: by tester@").prints("asks note: tell everybody?");
    let ran = kup.run(&format!("approve {name} --json")).exits(0);
    assert!(ran.json().iter().any(|e| e["type"] == "approval_given" && e["gate"] == "note"));
    kup.run(&format!("approve {name}")).exits(2).says("is not waiting for approval");
    kup.run(&format!("show {name}")).exits(0).prints("approved note: by tester@");
    kup.run("approve").exits(2).says("there is no run to continue");
}

#[test]
fn an_aborted_run_needs_no_approval_and_does_not_hide_an_earlier_run() {
    let kup = kup();
    kup.run(&format!("{RUN} --yes")).exits(3);
    let earlier = run_id(&kup);
    let ran = kup.run(&format!("{RUN} --yes")).exits(3);
    let next = ran.stderr.lines().find_map(|line| line.strip_prefix("next: kup approve "));
    let aborted = next.expect("the run waits for an approval");
    kup.run("abort --yes --why enough")
        .exits(0)
        .says(&format!("run {aborted} was aborted and cannot be resumed"));
    let status = kup.run("status").exits(0).prints(&format!("run {aborted}\n")).prints("state: failed");
    assert!(!status.stdout.contains("needs approval: "), "{}", status.stdout);
    let refused = kup.run(&format!("approve {aborted}")).exits(2);
    refused.says(&format!("run {aborted} was aborted")).says(&format!("`kup rollback {aborted}`"));
    // Without an ID, kup names the command for the earlier run, but does not change this run.
    kup.run("approve").exits(2).says(&format!("pass its ID: `kup approve {earlier}`"));
    kup.run("resume --yes").exits(2).says(&format!("pass its ID: `kup resume {earlier}`"));
    kup.run(&format!("status {earlier}")).exits(0).prints("state: paused");
    kup.run("rollback --yes").exits(0).says(&format!("rolling back run {aborted}: "));
    kup.run(&format!("approve {earlier}")).exits(3).prints("approved restart/each: by tester@");
    kup.run(&format!("abort {earlier} --yes --why enough")).exits(0);
    // No other run can continue, and the last one was rolled back.
    kup.run("approve").exits(2).says("there is no run to continue");
}

#[test]
fn an_approval_can_be_given_on_the_terminal() {
    let kup = kup();
    let ran = on_a_terminal(&kup, &format!("{RUN} --yes"), "y\\ny\\n");
    assert_eq!(ran.code, 0, "{}", ran.stdout);
    assert!(ran.stdout.contains("then w2 is next [y/N]"), "{}", ran.stdout);
    // A resumed simulation also restores the approvals that were given before.
    let folder = run_dir(&kup);
    let journal = std::fs::read_to_string(folder.join("journal.jsonl")).unwrap();
    let kept: Vec<&str> = journal.split_inclusive('\n').collect();
    std::fs::write(folder.join("journal.jsonl"), kept[..kept.len() - 2].concat()).unwrap();
    kup.run("resume --yes").exits(0);
}

#[test]
fn the_question_before_a_resume_names_the_run_without_its_settings() {
    let params = "param size: number = 1\nparam color: string = \"red\"\n\nstage restart";
    let kup = Kup::new().with("app.kup", PLAYBOOK.replace("stage restart", params));
    kup.run(&format!("{RUN} --set size=2 --yes")).exits(3);
    let asked = on_a_terminal(&kup, "resume", "n\\n").stdout;
    let question = format!("Continue run {} (Restart the app on all workers) on", run_id(&kup));
    assert!(asked.contains(&question), "{asked}");
}

#[test]
fn a_refused_approval_on_the_terminal_pauses_the_run() {
    let kup = kup();
    let ran = on_a_terminal(&kup, &format!("{RUN} --yes"), "n\\n");
    assert_eq!(ran.code, 3, "{}", ran.stdout);
    assert!(ran.stdout.contains("declined: has the canary"), "{}", ran.stdout);
    kup.run("resume --yes").exits(3).prints("asks restart/each");
}
