//! Commands with which a user changes a run, both while it is paused and while it is running.

use std::io::{BufRead, BufReader, Read};
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::cli::{run_dir, run_id, with_playbook};
use crate::support::Kup;
use crate::support::sshd::{Hosts, OPTIONS};

/// A playbook that fails in its second stage.
const FAILS: &str = r#"
use std/validate
playbook "Touch and fail"
stage one { each node in workers { cordon } }
stage two { check versions are=v1.99.0 }
stage three { each node in workers { uncordon } }
"#;

fn paused() -> Kup {
    let kup = Kup::new().with("app.kup", FAILS);
    kup.run("run app.kup --yes --sim 1+2@v1.33.4 --accept rehearsal-failure@check-versions --why test")
        .exits(3);
    kup
}

#[test]
fn a_failed_step_can_be_skipped_with_a_reason() {
    let kup = paused();
    kup.run_args(&["skip", "check-versions", "--why", " "]).exits(2).says("is empty");
    kup.run_args(&["skip", "check-versions", "--why", "..."])
        .exits(2)
        .says("`--why` still contains the placeholder `...`");
    kup.run_args(&["skip", "chek-versions", "--why", "x"]).exits(2).says("has no step `chek-versions`");
    kup.run_args(&["skip", "cordon", "--why", "x"]).exits(2).says("matches 2 steps");
    kup.run_args(&["skip", "one/w1/cordon", "--why", "x"])
        .exits(2)
        .says("it is too late for `one/w1/cordon`")
        .says("kup status");
    kup.run_args(&["skip", "check-versions", "--why", "looked at by hand"]).exits(0).says("next: kup resume");
    kup.run_args(&["skip", "check-versions", "--why", "again"])
        .exits(2)
        .says("already finished or been skipped");
    let ran = kup.run("resume --yes").exits(0);
    ran.prints("skipped").prints("looked at by hand");
    let name = run_id(&kup);
    let shown = kup.run(&format!("show {name}")).exits(0);
    shown.prints("skipped check versions are=v1.99.0: by tester@");
}

#[test]
fn a_failed_step_can_be_retried() {
    let kup = paused();
    kup.run("retry uncordon").exits(2).says("matches 2 steps");
    kup.run("retry three/w1/uncordon").exits(2).says("has not run yet").says("kup resume");
    let ran = kup.run_args(&["retry", "check-versions", "--why", "mended"]).exits(3);
    ran.prints("retry check versions are=v1.99.0: requested by tester@").prints("mended").prints("attempt 2");
}

#[test]
fn a_retry_cancels_an_earlier_skip() {
    let kup = paused();
    for step in ["check-versions", "three/w1/uncordon"] {
        kup.run_args(&["skip", step, "--why", "a mistake"]).exits(0);
    }
    kup.run("status").exits(0).prints("to be skipped: three/w1/uncordon by tester@");
    let ran = kup.run("retry three/w1/uncordon").exits(0).says("next: kup resume ");
    ran.says("`three/w1/uncordon` will no longer be skipped");
    kup.run("retry check-versions").exits(3).prints("attempt 2");
    let status = kup.run("status").exits(0).stdout;
    assert!(!status.contains("to be skipped"), "{status}");
}

#[test]
fn a_continued_run_reports_that_its_playbook_or_a_module_has_changed() {
    let app = format!("use ./lib\n{FAILS}");
    let lib = "## Greets.\ntask greet () { run command \"echo hello\" on=local }\n";
    let kup = Kup::new().with("app.kup", &app).with("lib.kup", lib);
    let run = "run app.kup --yes --sim 1+2@v1.33.4 --accept rehearsal-failure@check-versions --why test";
    kup.run(run).exits(3);
    let commands = ["resume --yes", "retry check-versions"];
    for line in commands {
        let said = kup.run(line).exits(3).stderr;
        assert!(!said.contains("has changed"), "{line}: {said}");
    }
    let note = "note: `app.kup` or one of its modules has changed since this run started";
    let kup = kup.with("lib.kup", lib.replace("hello", "bye"));
    kup.run("resume --yes").exits(3).says(note);
    let kup = kup.with("lib.kup", lib).with("app.kup", app.replace("v1.99.0", "v1.33.4"));
    for line in commands {
        kup.run(line).exits(3).says(note).says("a new run instead: `kup run app.kup --sim run:");
    }
    kup.run(run).exits(0);
}

#[test]
fn an_aborted_run_cannot_be_resumed_but_rolled_back() {
    let kup = paused();
    kup.run_args(&["abort", "--why", "another way"]).exits(2).says("cannot prompt without a terminal");
    let next = format!(
        "a new run checks every step again and does whatever is still needed; a rollback undoes this run's changes\n\
         next: kup run app.kup --sim run:{0} --accept rehearsal-failure@check-versions --why test\nnext: kup rollback {0}\n",
        run_id(&kup)
    );
    kup.run_args(&["abort", "--why", "another way", "--yes"]).exits(0).says(&next);
    kup.run("status").exits(0).prints("state: failed").prints(&next);
    // These commands do not ask for `--yes` first.
    kup.run("resume").exits(2).says("was aborted").says("kup rollback");
    kup.run_args(&["abort", "--why", "again"]).exits(2).says("was not changed");
    kup.run("rollback --yes").exits(0).says("rolled back");
    kup.run("status").exits(0).prints("state: rolled back");
}

#[test]
fn after_the_abort_of_a_run_with_a_rollback_window_the_next_command_finishes_the_upgrade() {
    let kup = Kup::new();
    let run = "run std/kubeadm-minor --set rollback_window=1h --set target=v1.34.2 --sim 1+1@v1.33.4";
    kup.run(&format!("{run} --yes")).exits(3);
    let new = "next: kup run std/kubeadm-minor --set target=v1.34.2 --set rollback_window=0s --sim run:";
    let next = format!("{new}{0}\nnext: kup rollback {0}\n", run_id(&kup));
    kup.run("abort --yes --why tested").exits(0).says(&next);
    kup.run("status").exits(0).prints(&next);
}

#[test]
fn a_command_without_an_id_never_changes_an_earlier_run() {
    let kup =
        paused().with("look.kup", "use std/preflight\nplaybook \"Look\"\nstage one { check nodes ready }\n");
    let name = run_id(&kup);
    // The runs of one second have no order.
    while !kup.run("runs").exits(0).stdout.lines().last().is_some_and(|run| run.contains("Look")) {
        kup.run("run look.kup --yes --sim 1+1@v1.33.4").exits(0);
    }
    for (command, of_earlier) in [
        ("resume --yes --without w1", "resume RUN --without w1"),
        ("approve", "approve RUN"),
        ("pause", "pause RUN"),
        ("skip check-versions --why seen", "skip check-versions RUN --why seen"),
        ("retry check-versions", "retry check-versions RUN"),
        ("takeover --yes", "takeover RUN"),
        ("abort --yes --why seen", "abort RUN --why seen"),
    ] {
        let hint = format!("for an earlier run, pass its ID: `kup {}`", of_earlier.replace("RUN", &name));
        kup.run(command).exits(2).says("the latest run has already finished: 2").says(&hint);
    }
    kup.run(&format!("status {name}")).exits(0).prints("state: paused");
    kup.run_args(&["abort", &name, "--yes", "--why", "not needed"])
        .exits(0)
        .says("was aborted and cannot be resumed");
}

#[test]
fn a_run_cannot_be_paused_twice() {
    let kup = paused();
    kup.run("pause").exits(0);
    kup.run("pause").exits(2).says("is not running");
}

#[test]
fn a_takeover_with_a_free_lock_continues_the_run() {
    let kup = paused();
    kup.run_args(&["takeover", "--force", "", "--yes"]).exits(2).says("`--force` is empty");
    kup.run_args(&["skip", "check-versions", "--why", "by hand"]).exits(0);
    kup.run("takeover --yes").exits(0);
}

#[test]
fn a_finished_run_cannot_be_continued() {
    let kup = Kup::new().with("app.kup", FAILS.replace("v1.99.0", "v1.33.4"));
    kup.run("run app.kup --yes --sim 1+1@v1.33.4").exits(0);
    let name = run_id(&kup);
    kup.run(&format!("takeover {name} --yes")).exits(0).says("is done: there is nothing left to do");
    kup.run(&format!("resume {name} --yes")).exits(0).says("is done");
    kup.run(&format!("rollback {name} --yes")).exits(0);
    kup.run(&format!("rollback {name} --yes")).exits(0).says("is already rolled back");
    kup.run(&format!("resume {name} --yes")).exits(5).says("was rolled back and cannot be resumed");
    let kup = paused();
    kup.run_args(&["abort", "--why", "enough", "--yes"]).exits(0);
    kup.run("retry check-versions").exits(2).says("was aborted").says("kup rollback");
}

/// A playbook with a change that can be undone.
pub(crate) const TOUCH: &str = r#"
playbook "Touch"
stage one { each node in workers { run command "touch /a" { undo { run command "rm /a" } } } }
"#;

#[test]
fn a_rollback_without_an_id_never_undoes_an_earlier_run() {
    let kup = Kup::new()
        .with("touch.kup", TOUCH)
        .with("look.kup", "use std/preflight\nplaybook \"Look\"\nstage one { check nodes ready }\n");
    let refused = || {
        let ran = kup.run("rollback --yes").exits(2).says("the latest run has nothing to roll back: 2");
        let ran = ran.says("an earlier run, pass its ID; list runs with `kup runs`");
        assert!(!ran.stderr.contains("kup rollback"), "{}", ran.stderr);
    };
    kup.run("run look.kup --yes --sim 1+1@v1.33.4").exits(0);
    kup.run("rollback --yes").exits(0).says(": Look\n");
    refused();
    for _ in 0..2 {
        kup.run("run touch.kup --yes --sim 1+1@v1.33.4").exits(0).says("done: 1 change in");
    }
    kup.run("rollback --yes").exits(0).says(" rolled back in ");
    refused();
    // This run changes nothing.
    kup.run("run look.kup --yes --sim 1+1@v1.33.4").exits(0);
    refused();
    let runs = kup.run("runs --json").exits(0).json();
    let states: Vec<_> = runs.iter().map(|run| run["state"].as_str().unwrap()).collect();
    assert_eq!(states, ["compensated", "done", "compensated", "done"]);
}

#[test]
fn a_rollback_without_an_id_ends_a_paused_run_that_has_only_downloaded() {
    let kup = Kup::new().with("touch.kup", TOUCH);
    kup.run("run touch.kup --yes --sim 1+1@v1.33.4").exits(0);
    let earlier = run_id(&kup);
    let run = "run std/kubeadm-minor --set target=v1.34.2 --sim 1+2@v1.33.4 --fault F56@w2 --yes";
    let ran = kup.run(run).exits(3);
    let proposed = ran.stderr.lines().find_map(|line| line.strip_prefix("next: kup rollback "));
    let paused = proposed.expect("kup proposes to roll back the paused run");
    kup.run("rollback --yes").exits(0).says(&format!("rolling back run {paused}: "));
    kup.run(&format!("status {paused}")).exits(0).prints("state: rolled back");
    kup.run(&format!("status {earlier}")).exits(0).prints("state: done");
}

#[test]
fn a_run_can_continue_without_a_broken_worker() {
    let kup = Kup::new().with("c.toml", crate::support::stateless(3, 3));
    let run = "run std/kubeadm-minor --set target=v1.34.2 --sim c.toml --fault F56@w2 --yes";
    let ran = kup.run(run).exits(3);
    let name = run_id(&kup);
    let next = format!("kup resume {name} --without w2");
    ran.says(&format!("next: {next}"));
    kup.run("status").exits(0).prints(&format!("next: {next}"));
    kup.run("resume --yes --without cp2")
        .exits(2)
        .says("cannot be excluded")
        .says(&format!("gone=true --sim run:{name}`"));
    kup.run("resume --yes --without w22").exits(2).says("did you mean `w2`?");
    let ran = kup.run_args(&["resume", "--yes", "--without", "w2", "--why", "its disk is broken"]).exits(0);
    let ran =
        ran.prints("w2 was excluded by tester@").prints("its disk is broken").says(" done, except w2: ");
    ran.says(&format!("next: kup run std/kubeadm-minor --set target=v1.34.2 --only w2 --sim run:{name}\n"));
    kup.run("status").exits(0).prints("\nexcluded: w2; once repaired, ").prints(" failed, excluded: ");
    kup.run("status").exits(0).prints("  ! wait healthy cluster: DaemonSet kube-system/kube-proxy: ");
    kup.run("why w3").exits(0).prints("w3 is done");
}

#[test]
fn a_check_that_fails_for_all_workers_does_not_propose_to_leave_them_out() {
    let kup = Kup::new();
    let ran = kup.run("run std/validate --set target=v1.34.2 --sim 1+3@v1.33.4 --yes").exits(3);
    let ran = ran.says(&format!("next: kup resume {}\n", run_id(&kup)));
    assert!(!ran.stderr.contains("--without"), "{}", ran.stderr);
    // Another worker has the right version, so the run can continue without the old one.
    let shape = "version = \"v1.34.2\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 1\n\
                 [[pool]]\nname = \"old\"\ncount = 1\nversion = \"v1.33.4\"\n";
    let kup = Kup::new().with("cluster.toml", shape);
    let ran = kup.run("run std/validate --set target=v1.34.2 --sim cluster.toml --yes").exits(3);
    ran.says(&format!("next: kup resume {} --without old1\n", run_id(&kup)));
}

#[test]
fn a_user_who_skips_a_drain_has_to_drain_the_node() {
    let kup = Kup::new();
    kup.run("run std/kubeadm-minor --set target=v1.34.2 --sim 1+2@v1.33.4 --fault F56@w2 --yes").exits(3);
    let skipped = kup.run_args(&["skip", "workers/w1/drain", "--why", "by hand"]).exits(0);
    skipped.says("`workers/w1/install#2` depends on this step: drain w1 yourself first");
}

#[test]
fn a_user_who_skips_the_upgrade_of_an_api_server_has_to_upgrade_it() {
    let kup = Kup::new();
    let upgrade = "run std/kubeadm-minor --set target=v1.34.2 --sim 3+3@v1.33.4 --fault F36@cp2 --yes";
    kup.run(&format!("{upgrade} --accept kubeadm-preflight@cp2 --why test")).exits(3);
    let step = "control_plane/cp2/kubeadm-upgrade-node";
    let skipped = kup.run_args(&["skip", step, "--why", "by hand"]).exits(0);
    skipped.says(
        "`control_plane/cp2/install#2` and 3 more cannot start before the API server on cp2 is upgraded: \
         upgrade it yourself first",
    );
    let ran = kup.run("resume --yes").exits(3);
    ran.prints(&format!(
        "`{step}` was skipped: perform `kubeadm upgrade node` on cp2 manually, then run `kup resume`"
    ));
}

#[test]
fn the_status_names_cordoned_nodes_and_steps_to_skip() {
    let kup = Kup::new();
    kup.run("run std/kubeadm-minor --set target=v1.34.2 --sim 1+2@v1.33.4 --fault F23@w2 --yes").exits(3);
    kup.run("status").exits(0).prints("\ncordoned by this run: w2\n");
    kup.run_args(&["skip", "w2/restart-kubelet", "--why", "by hand"]).exits(0);
    let status = kup.run("status").exits(0).prints("\nto be skipped: workers/w2/restart-kubelet by tester@");
    status.prints(": by hand\n");
    kup.run("resume --yes --without w2").exits(0).says("\ncordoned by this run: w2\n");
    // kup no longer takes care of this node, so a user has to know that it takes no pods.
    kup.run("status").exits(0).prints("\ncordoned by this run: w2\n").prints(" failed, skipped: ");
    kup.run("why w1").exits(0).prints("w1 is done");
}

#[test]
fn an_abort_names_cordoned_nodes() {
    let kup = Kup::new();
    kup.run("run std/kubeadm-minor --set target=v1.34.2 --sim 1+2@v1.33.4 --fault F23@w2 --yes").exits(3);
    kup.run("abort --yes --why enough").exits(0).says("\ncordoned by this run: w2\n");
}

#[test]
fn a_refused_rollback_changes_nothing() {
    let kup = Kup::new();
    kup.run("run std/kubeadm-minor --set target=v1.34.2 --sim 1+1@v1.33.4 --yes").exits(0);
    let ran = kup.run("rollback --yes").exits(4);
    ran.says("cannot be rolled back: `control_plane/cp1/kubeadm-upgrade-apply` has no undo")
        .says("std/rollback-control-plane");
    kup.run("status").exits(0).prints("state: done after");
    // The run still waits for its approval, and the commands that kup suggests work.
    let text =
        std::fs::read_to_string(crate::support::repository().join("playbooks/kubeadm-minor.kup")).unwrap();
    let kup =
        Kup::new().with("up.kup", text.replace("stage workers {", "stage workers {\n  approve \"well?\""));
    let ran = kup.run("run up.kup --set target=v1.34.2 --sim 1+1@v1.33.4 --yes").exits(3);
    assert!(!ran.stderr.contains("next: kup rollback"), "{}", ran.stderr);
    kup.run("rollback --yes").exits(4);
    let name = run_id(&kup);
    kup.run(&format!("approve {name}")).exits(0);
}

#[test]
fn commands_reach_a_running_run_through_its_socket() {
    let playbook = "playbook \"Wait here\"\nstage one {\n\
         \x20 run command \"touch HERE/begun; until test -f HERE/go || ! test -d HERE/; do sleep 0.2; done\" on=local\n\
         \x20 run command \"touch HERE/second\" on=local\n  run command \"touch HERE/third\" on=local\n}\n";
    let kup = with_playbook(Kup::new(), "app.kup", playbook);
    let Some(_hosts) = Hosts::start(&kup, &["a"]) else { return };
    let mut child = kup.begin(&format!("run app.kup --yes --json {OPTIONS}"));
    let mut said = BufReader::new(child.stdout.take().unwrap());
    let mut line = String::new();
    while !line.contains("work_found") {
        line.clear();
        assert_ne!(said.read_line(&mut line).unwrap(), 0, "kup ended too early");
    }
    let folder = run_dir(&kup);
    let mode = std::fs::metadata(folder.join("control.sock")).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600, "other users must not send commands");
    kup.run_args(&["skip", "one/run-command#2", "--why", "not today"]).exits(0);
    kup.run_args(&["skip", "one/run-command", "--why", "it runs"]).exits(2).says("it has no effect now");
    kup.run("pause").exits(0);
    std::fs::write(kup.path("go"), "").unwrap();
    let mut rest = String::new();
    said.read_to_string(&mut rest).unwrap();
    let ran = kup.ended(child);
    assert_eq!(ran.code, 3, "{rest}\n{}", ran.stderr);
    assert!(rest.contains("step_waived") && rest.contains("stopping"), "{rest}");
    assert!(!folder.join("control.sock").exists());
    kup.run("resume --yes --ssh-config ssh/config").exits(0);
    assert!(!kup.path("second").exists() && kup.path("third").exists());
}

/// A playbook whose output does not fit into a pipe. It takes some time, waits for an approval, and retries a
/// failing step.
const LIVE: &str = r#"playbook "Live"
stage one {
  parallel {
    each node in workers {
      run command "mkdir /srv/app" { undo { run command "rmdir /srv/app" } }
      run command "systemctl restart app" { undo { run command "systemctl restart app" } }
    }
    run command "true" on=local {
      approve "is it well?"
      allow undo-or-say-so "it does nothing"
    }
    run command "false" on=local {
      retry 2 backoff 10h..10h
      allow undo-or-say-so "it does nothing"
    }
  }
}
"#;

/// How long the slow reader takes for each of the 4,800 lines.
const PACE: Duration = Duration::from_millis(2);

/// A command for a running run, and its expected effect.
struct Told {
    order: &'static [&'static str],
    /// The exit code of the command, and its expected output.
    exits: i32,
    says: &'static str,
    /// The exit code of the run, and the expected event in its journal.
    run: i32,
    event: &'static str,
}

#[test]
fn every_command_to_a_running_run_is_in_its_journal_with_user_and_reason() {
    let table = [
        Told {
            order: &["pause", "--why", "lunch"],
            exits: 0,
            says: "pause requested",
            run: 3,
            event: r#""type":"stopping","by":"BY","why":"lunch""#,
        },
        Told {
            order: &["rollback", "--yes", "--why", "the wrong cluster"],
            exits: 0,
            says: "rollback requested",
            run: 5,
            event: r#""type":"rollback_started","by":"BY","why":"the wrong cluster""#,
        },
        Told {
            order: &["abort", "--yes", "--why", "another way"],
            exits: 0,
            says: "abort requested",
            run: 6,
            event: r#""type":"run_aborted","by":"BY","why":"another way""#,
        },
        Told {
            order: &["retry", "one/run-command#2", "--why", "mended"],
            exits: 0,
            says: "will be retried",
            run: 3,
            event: r#""by":"BY","why":"mended""#,
        },
        Told {
            order: &["skip", "w600/run-command", "--why", "not this one"],
            exits: 0,
            says: "will be skipped",
            run: 3,
            event: r#""by":"BY","why":"not this one""#,
        },
        Told {
            order: &["approve", "RUN", "--why", "it looks well"],
            exits: 0,
            says: "approved",
            run: 3,
            event: r#""type":"approval_given","gate":"one/run-command","by":"BY","#,
        },
        // The run is already running.
        Told {
            order: &["resume", "--yes", "--why", "no reason"],
            exits: 7,
            says: "is in use by another kup process",
            run: 3,
            event: r#""type":"run_finished","outcome":"paused""#,
        },
    ];
    for told in table {
        let kup = Kup::new().with("live.kup", LIVE);
        let mut child = kup.begin("run live.kup --yes --json --sim 1+600@v1.33.4");
        let mut said = BufReader::new(child.stdout.take().unwrap());
        let mut line = String::new();
        while !line.contains("step_done") {
            line.clear();
            assert_ne!(said.read_line(&mut line).unwrap(), 0, "kup ended too early");
        }
        let name = run_id(&kup);
        let order: Vec<&str> =
            told.order.iter().map(|word| if *word == "RUN" { name.as_str() } else { word }).collect();
        // The output is read slowly, for ten seconds or until the command has finished. This keeps the run
        // active, because it cannot write faster than the output is read. If a sleep takes too long, the next
        // ones are shorter, because the command waits for all earlier output.
        let sent = kup.speak(std::process::Command::new(crate::support::binary()).args(&order));
        let heard = Arc::new(AtomicBool::new(false));
        let hurry = heard.clone();
        let rest = std::thread::spawn(move || {
            let mut rest = String::new();
            let begun = Instant::now();
            for line in 1.. {
                if said.read_line(&mut rest).unwrap() == 0 {
                    break;
                }
                if !hurry.load(Ordering::Relaxed) {
                    std::thread::sleep((line * PACE).saturating_sub(begun.elapsed()));
                }
            }
            rest
        });
        let sent = kup.ended(sent);
        heard.store(true, Ordering::Relaxed);
        let rest = rest.join().unwrap();
        let ran = kup.ended(child);
        assert_eq!(sent.code, told.exits, "{order:?}: {sent:?}");
        assert!(format!("{}{}", sent.stdout, sent.stderr).contains(told.says), "{order:?}: {sent:?}");
        assert_eq!(ran.code, told.run, "{order:?}: {}", ran.stderr);
        let (before, after) = told.event.split_once("BY").unwrap_or((told.event, ""));
        let held = rest.lines().find(|line| line.contains(before) && line.contains(after));
        let held = held.unwrap_or_else(|| panic!("{order:?} is not in:\n{rest}"));
        assert!(!told.event.contains("BY") || held.contains("\"by\":\"tester@"), "{held}");
        if let (0, Some(why)) = (told.exits, order.iter().position(|word| *word == "--why")) {
            // `show` and `report` contain the reason.
            let shown = kup.run(&format!("show {name}")).exits(0);
            assert!(shown.stdout.contains(order[why + 1]), "{order:?} is not in:\n{}", shown.stdout);
            let page = kup.run(&format!("report {name}")).exits(0);
            assert!(page.stdout.contains(order[why + 1]), "{order:?} is not in the report");
        }
    }
}

#[test]
fn resume_and_rollback_record_their_reason() {
    let kup = paused();
    kup.run_args(&["resume", "--yes", "--why", " "]).exits(2).says("`--why` is empty");
    let ran = kup.run_args(&["resume", "--yes", "--why", "the mirror is back"]).exits(3);
    ran.prints("resumed by tester@").prints(": the mirror is back");
    kup.run("status").exits(0).prints("state: paused");
    let ran = kup.run_args(&["rollback", "--yes", "--why", "given up"]).exits(0);
    ran.prints("rollback requested by tester@").prints(": given up");
    kup.run("status").exits(0).prints("rolled back by tester@").prints(": given up");
}
