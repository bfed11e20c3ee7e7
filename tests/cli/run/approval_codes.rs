//! `kup run --approval-codes`: a program can approve only with a code that it got from a person.

use std::process::Command;

use crate::cli::run_id;
use crate::support::{Kup, binary};

const PLAYBOOK: &str = r#"
playbook "Two questions"

stage first {
  approve "restart the app?"
  run command "restart" on=local { allow undo-or-say-so "it is over when it is done" }
}

stage second {
  approve "tell everybody?"
  run command "tell" on=local { allow undo-or-say-so "it only says so" }
}
"#;

#[test]
fn each_approval_needs_its_own_code_or_a_terminal() {
    let kup = Kup::new().with("app.kup", PLAYBOOK);
    let ran = kup.run("run app.kup --sim --yes --approval-codes").exits(3);
    let code = |question: &str| {
        let line = ran.stderr.lines().find(|line| line.contains(&format!(" approves: {question}")));
        line.unwrap_or_else(|| panic!("{}", ran.stderr)).split(' ').nth(1).unwrap().to_string()
    };
    let (first, second) = (code("restart the app?"), code("tell everybody?"));
    let run = run_id(&kup);
    kup.run(&format!("approve {run}")).exits(2).says("requires a terminal or an approval code");
    kup.run(&format!("resume {run} --yes")).exits(3);
    for wrong in ["0000", second.as_str()] {
        kup.run(&format!("approve {run} --code {wrong}")).exits(2).says("does not match any approval above");
    }
    let ran = kup.run(&format!("approve {run} --code {}", first.to_lowercase())).exits(3);
    ran.prints("approved first").prints("asks second: tell everybody?");
    kup.run(&format!("approve {run} --code {first}")).exits(2);
    // At a terminal, kup asks, even if the run is named.
    let script = format!("printf 'y\\n' | script -qefc '{} approve {run}' /dev/null", binary());
    let ran = kup.output(Command::new("sh").args(["-c", &script])).exits(0);
    ran.prints("Approve and continue run").prints("Done: ");
}

#[test]
fn a_run_still_needs_its_codes_on_another_machine() {
    let kup = Kup::new().with("app.kup", PLAYBOOK);
    kup.run("run app.kup --sim --yes --approval-codes").exits(3);
    let run = run_id(&kup);
    kup.run(&format!("runs pack {run} run.kuprun")).exits(0);
    let other = Kup::new().with("run.kuprun", std::fs::read(kup.path("run.kuprun")).unwrap());
    other.run("runs unpack run.kuprun").exits(0);
    other.run(&format!("approve {run}")).exits(2).says("requires a terminal or an approval code");
}

#[test]
fn a_run_without_codes_accepts_none() {
    let kup = Kup::new().with("app.kup", PLAYBOOK);
    kup.run("run app.kup --sim --yes").exits(3);
    let run = run_id(&kup);
    kup.run(&format!("approve {run} --code 7F3K")).exits(2).says("was started without approval codes");
    kup.run(&format!("approve {run}")).exits(3);
}
