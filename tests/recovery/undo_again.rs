//! Steps that are undone more than once, and undos whose outcome is unknown.

use crate::cli::run_id;
use crate::support::Kup;

/// Installs something on each worker. On w1, the first attempt fails, and a second removal fails.
const INSTALL: &str = "playbook \"Install\"\nstage one {\n  each node in workers {\n    \
    run command \"install-app\" { undo { run command \"remove-app\" } }\n  }\n}\non failure { pause \"look\" }\n";

fn answer(line: &str, code: i32, after: &str) -> String {
    format!("[[answer]]\nline = \"{line}\"\nnode = \"w1\"\ncode = {code}\nafter = \"{after}\"\n")
}

#[test]
fn a_step_that_did_its_work_again_is_undone_again() {
    let shape = "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 2\n".to_string();
    let answers =
        [answer("install-app", 1, "0s"), answer("install-app", 0, "2s"), answer("remove-app", 9, "2500ms")];
    let kup = Kup::new().with("app.kup", INSTALL).with("shape.toml", shape + &answers.concat());
    kup.run("run app.kup --yes --sim shape.toml").exits(3).prints("w1 undone run command install-app");
    kup.run("resume --yes").exits(0);
    // The result of the first removal does not count for the second one.
    let ran =
        kup.run("rollback --yes").exits(6).prints("w1 undo-failed run command install-app: exit code 9");
    // If the undo fails each time, a user can undo the step by hand.
    let run = run_id(&kup);
    let step = "one/w1/run-command";
    ran.says(&format!("\nnext: kup rollback {run}\nnext: kup skip {step} {run} --why 'undone manually'\n"));
    kup.run_args(&["skip", step, &run, "--why", "undone by hand"]).exits(0).says("counts as undone");
    kup.run("rollback --yes").exits(0).says(" rolled back in ");
}

#[test]
fn a_user_decides_about_an_undo_with_an_unknown_outcome() {
    let book = "playbook \"Patch\"\nstage one {\n  run command \"patch\" on=local {\n    \
                undo { run command \"restore\" on=first(workers) }\n  }\n}\n";
    let unclear = || {
        let kup = Kup::new().with("app.kup", book);
        kup.run("run app.kup --yes --sim 1+1@v1.33.4 --fault F40@w1").exits(0);
        let run = run_id(&kup);
        // Without a decision, the command does not run again.
        for _ in 0..2 {
            let ran = kup
                .run("rollback --yes")
                .exits(6)
                .prints("the command was started on w1, but its outcome is unknown");
            ran.says(&format!("next: kup retry one/run-command {run}\n"))
                .says(&format!("next: kup skip one/run-command {run} --why 'done manually'\n"));
        }
        kup.run("status").exits(0).prints("hint: check what it did: `kup retry` runs it again");
        kup
    };
    let kup = unclear();
    kup.run("retry one/run-command").exits(0).prints("undone run command").says(" rolled back in ");
    let kup = unclear();
    let skip = ["skip", "one/run-command", "--why", "done by hand"];
    kup.run_args(&skip).exits(0).says("`one/run-command` counts as undone").says("next: kup rollback 2");
    kup.run_args(&skip).exits(2).says("it is too late for `one/run-command`");
    kup.run("rollback --yes").exits(0).says(" rolled back in ");
    kup.run("status").exits(0).prints("state: rolled back");
}

#[test]
fn a_user_can_run_a_command_with_an_unknown_outcome_again() {
    let book = "playbook \"Patch\"\nstage one { run command \"patch\" on=first(workers) }\n";
    let kup = Kup::new().with("app.kup", book);
    let run = "run app.kup --yes --sim 1+1@v1.33.4 --fault F40@w1";
    kup.run(run).exits(3).prints("its outcome is unknown").says("next: kup retry one/run-command 2");
    kup.run("resume --yes").exits(3).prints("its outcome is unknown");
    kup.run("retry one/run-command").exits(0).says(" done: 1 change in ");
    // The hint of the failure then has this option too.
    let ran = kup.run(&format!("{run} --state-dir runs")).exits(3);
    ran.says("next: kup retry one/run-command 2").says(" --state-dir runs\n");
}

#[test]
fn after_an_abort_no_hint_proposes_to_retry_or_skip_a_step() {
    let book = "playbook \"Patch\"\nstage one { run command \"patch\" on=first(workers) }\n";
    let kup = Kup::new().with("app.kup", book);
    kup.run("run app.kup --yes --sim 1+1@v1.33.4 --fault F40@w1").exits(3);
    for command in ["status", "why", "status --json", "why --json", "report"] {
        kup.run(command).exits(0).prints("its outcome is unknown").prints("`kup retry` runs it again");
    }
    kup.run("abort --yes --why enough").exits(0);
    for command in ["status", "why", "status --json", "why --json"] {
        let ran = kup.run(command).exits(0).prints("its outcome is unknown");
        assert!(!ran.stdout.contains("kup retry") && !ran.stdout.contains("kup skip"), "{}", ran.stdout);
    }
    // The log in the report still has the hint of that time.
    let report = kup.run("report").exits(0).stdout;
    assert!(!report.contains("<span class=\"hint\">"), "{report}");
}
