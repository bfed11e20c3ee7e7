//! Simulated runs after kup was killed: `kup resume` restores the simulated cluster.

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use crate::cli::run::operator_commands::TOUCH;
use crate::cli::{changes, run_dir, run_id};
use crate::support::terminal::Terminal;
use crate::support::{Kup, binary, tool};

const RUN: &str = "run up.kup --yes --json --sim 1+1@v1.33.4 --set target=v1.34.2";

pub(crate) fn journal(folder: &Path) -> String {
    fs::read_to_string(folder.join("journal.jsonl")).unwrap()
}

/// Truncates the journal, as if kup had been killed after this number of records.
pub(crate) fn killed_after(folder: &Path, records: usize) {
    let kept: String = journal(folder).split_inclusive('\n').take(records + 1).collect();
    fs::write(folder.join("journal.jsonl"), kept).unwrap();
}

/// Starts a run, and sends a signal when its output contains `mark`.
fn signalled(kup: &Kup, line: &str, mark: &str, signal: &str) -> String {
    stopped(kup.begin(line), mark, &[signal])
}

fn stopped(mut child: Child, mark: &str, signals: &[&str]) -> String {
    let mut said = BufReader::new(child.stdout.take().unwrap());
    let mut text = String::new();
    while !text.contains(mark) {
        text.clear();
        assert_ne!(said.read_line(&mut text).unwrap(), 0, "kup ended before `{mark}`");
    }
    // kup is still running, because its remaining output does not fit into a pipe.
    for signal in signals {
        assert!(tool::kill().args([*signal, &child.id().to_string()]).status().unwrap().success());
    }
    let mut rest = String::new();
    said.read_to_string(&mut rest).unwrap();
    child.wait().unwrap();
    rest
}

#[test]
fn a_simulated_run_can_be_resumed_after_a_kill_at_any_point() {
    let kup = Kup::new().with_main_job();
    kup.run(RUN).exits(0);
    let folder = run_dir(&kup);
    let whole = journal(&folder);
    let kept = fs::read_to_string(folder.join("simulation.jsonl")).unwrap();
    let records = whole.lines().count() - 1;
    let killed_at_first = |killed: usize| {
        fs::write(folder.join("journal.jsonl"), &whole).unwrap();
        fs::write(folder.join("simulation.jsonl"), &kept).unwrap();
        killed_after(&folder, killed);
    };
    for killed in [1, records / 3, records / 2] {
        killed_at_first(killed);
        kup.run("status").exits(0).prints("interrupted").prints("next: kup resume");
        // kup is killed a second time, during `resume`.
        kup.run("resume --yes").exits(0);
        killed_after(&folder, (killed + journal(&folder).lines().count() - 1) / 2);
        let ran = kup.run("resume --yes --json").exits(0);
        assert_eq!(ran.json().last().unwrap()["outcome"], "done", "killed after {killed}");
    }
    // Steps that are already done do not run again.
    killed_at_first(records - 1);
    let again = kup.run("resume --yes --json").exits(0);
    assert!(!again.stdout.contains("work_began"), "{}", again.stdout);
}

#[test]
fn after_the_end_of_a_killed_run_the_status_names_steps_with_an_unknown_outcome() {
    for end in ["abort --yes --why lost", "rollback --yes"] {
        let kup = Kup::new().with_main_job();
        kup.run(RUN).exits(0);
        let folder = run_dir(&kup);
        let is_started = |line: &str| line.contains("work_found") && line.contains("download-packages");
        killed_after(&folder, journal(&folder).lines().position(is_started).unwrap());
        kup.run("status").exits(0).prints("was running; kup will get the result from the node on resume");
        let ended = kup.run(end).exits(0);
        let status = kup.run("status").exits(0).prints("\noutcome unknown: download packages on ");
        let line = status.stdout.lines().find(|line| line.starts_with("outcome unknown: ")).unwrap();
        assert!(
            line.ends_with("; check on the node whether it is still running: systemctl list-units 'kup-*'")
        );
        assert!(!status.stdout.contains("will get the result"), "{}", status.stdout);
        if end.starts_with("abort") {
            ended.says(line);
        }
    }
}

#[test]
fn a_simulated_run_can_be_resumed_after_kill_9() {
    let kup = Kup::new().with_main_job();
    signalled(&kup, &RUN.replace("1+1", "3+9"), "kubeadm upgrade apply", "-9");
    kup.run("status").exits(0).prints("interrupted");
    let ran = kup.run("resume --yes --json").exits(0);
    assert_eq!(ran.json()[0]["type"], "run_resumed");
    assert_eq!(ran.json().last().unwrap()["outcome"], "done");
}

#[test]
fn a_simulated_run_can_be_resumed_after_ctrl_c() {
    let kup = Kup::new().with_main_job();
    let rest = signalled(&kup, &RUN.replace("1+1", "3+9"), "kubeadm upgrade apply", "-INT");
    assert!(rest.contains("run_paused"), "{rest}");
    kup.run("status").exits(0).prints("state: paused");
    kup.run("resume --yes").exits(0);
}

#[test]
fn a_run_pauses_when_its_terminal_closes() {
    if !tool::has(&["env"]) {
        return;
    }
    let kup = Kup::new().with_main_job();
    // The tests may have been started with SIGHUP ignored, so this restores the default.
    let mut hearing = Command::new("env");
    hearing.args(["--default-signal=HUP", &binary()]).args(RUN.replace("1+1", "3+9").split(' '));
    let rest = stopped(kup.speak(&mut hearing), "kubeadm upgrade apply", &["-HUP"]);
    assert!(rest.contains("\"type\":\"stopping\",\"by\":\"the terminal's hang-up\""), "{rest}");
    let status = kup.run("status").exits(0).prints("state: paused");
    status.prints("paused: interrupted by the terminal's hang-up").prints("next: kup resume");
    let ran = kup.run("resume --yes --json").exits(0);
    assert_eq!(ran.json().last().unwrap()["outcome"], "done");
}

#[test]
fn a_run_with_nohup_continues_when_its_terminal_closes() {
    let kup = Kup::new().with_main_job();
    // This is how `nohup` starts a program.
    let script = format!("trap '' HUP; exec \"$0\" {}", RUN.replace("1+1", "3+9"));
    let child = kup.speak(Command::new("sh").args(["-c", &script, &binary()]));
    let rest = stopped(child, "kubeadm upgrade apply", &["-HUP", "-HUP"]);
    assert!(rest.contains("\"outcome\":\"done\"") && !rest.contains("stopping"), "{rest}");
}

#[test]
fn a_rejected_canary_can_be_rolled_back() {
    let kup = Kup::new();
    let line = "kup upgrade v1.34.2 --yes --sim 1+2@v1.33.4 --set canary_question=Healthy";
    let Some(terminal) = Terminal::open(&kup, (120, 40), line) else { return };
    terminal.shows("Healthy [y/N]");
    terminal.types("n");
    terminal.shows("exit 3");
    kup.run("status").prints("--node w1");
    kup.run("rollback --node w1 --yes").prints("w1");
    assert!(!kup.run("status").stdout.contains("--node w1"));
}

#[test]
fn closing_the_terminal_does_not_refuse_an_approval() {
    let kup = Kup::new().with(
        "app.kup",
        "playbook \"Ask\"\nstage one {\n  approve \"is it well?\"\n  run command \"true\" on=local {\n\
         \x20   allow undo-or-say-so \"it does nothing\"\n  }\n}\n",
    );
    let Some(terminal) = Terminal::open(&kup, (80, 24), "kup run app.kup --yes --sim 1+1@v1.33.4") else {
        return;
    };
    terminal.shows("is it well? [y/N]");
    // This is the same as closing the terminal window.
    drop(terminal);
    let since = Instant::now();
    while !kup.run("status").exits(0).stdout.contains("state: paused") {
        assert!(since.elapsed() < Duration::from_secs(60), "{}", kup.run("status").stdout);
        std::thread::sleep(Duration::from_millis(50));
    }
    let journal = journal(&run_dir(&kup));
    assert!(!journal.contains("approval_refused"), "the approval must not be refused:\n{journal}");
    let name = run_id(&kup);
    let ran = kup.run_args(&["approve", &name, "--why", "it looks well", "--json"]).exits(0);
    let given = ran.json().into_iter().find(|e| e["type"] == "approval_given").unwrap();
    assert_eq!(given["why"], "it looks well");
}

#[test]
fn a_paused_simulated_run_can_be_rolled_back() {
    let kup = Kup::new().with(
        "up.kup",
        "use std/validate\nplaybook \"Touch and fail\"\nstage one { each node in workers { cordon } }\n\
         stage two { check versions are=v1.99.0 }\n",
    );
    let ran =
        kup.run("run up.kup --yes --sim 1+2@v1.33.4 --accept rehearsal-failure@check-versions --why test");
    assert_eq!(ran.code, 3, "{ran:?}");
    kup.run("status").exits(0).prints("next: kup rollback");
    kup.run("rollback --yes").exits(0).says("rolled back");
    kup.run("status").exits(0).prints("state: rolled back");
}

/// Returns a playbook `app.kup` and a cluster `shape.toml`. A command fails on w7 while kup only checks the next step on some
/// other workers, such as w3.
pub(crate) fn fails_during_checks(on_failure: &str) -> Kup {
    let book = format!(
        "playbook \"Configure\"\nstage one {{\n  each node in workers batch=100% {{\n    \
         run command \"configure ${{node}}\" {{ undo {{ run command \"clean\" }} }}\n    \
         write file \"/etc/app.conf\" text=\"a\"\n  }}\n}}\non failure {{ {on_failure} }}\n"
    );
    let shape = "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 20\n\
                 [[answer]]\nline = \"configure w7\"\ncode = 1\n";
    Kup::new().with("app.kup", book).with("shape.toml", shape)
}

#[test]
fn a_resumed_rollback_ends_as_if_it_had_not_been_killed() {
    let fails = format!("use std/validate\n{TOUCH}stage two {{ check versions are=v1.99.0 }}\n");
    for (book, code, resumed, outcome) in
        [(TOUCH, 0, 0, " rolled back in "), (fails.as_str(), 3, 5, " failed, and rolled back in ")]
    {
        let kup = Kup::new().with("app.kup", book);
        kup.run("run app.kup --yes --sim 1+2@v1.33.4 --accept rehearsal-failure@check-versions --why test")
            .exits(code);
        kup.run("rollback --yes").exits(0).says(" rolled back in ");
        let folder = run_dir(&kup);
        let name = run_id(&kup);
        let undone = journal(&folder).lines().position(|line| line.contains("undo_done")).unwrap();
        killed_after(&folder, undone);
        kup.run("status").exits(0).prints("interrupted while rolling back");
        kup.run("resume --yes").exits(resumed).says(&format!("run {name}{outcome}"));
        let why = if resumed == 0 { "was rolled back" } else { "failed, and was rolled back" };
        kup.run("why").exits(0).prints(&format!("run {name} {why}\n"));
    }
}

#[test]
fn steps_that_kup_has_only_checked_before_the_run_stopped_have_not_started() {
    for (on_failure, code, of_w3) in [
        ("rollback", 5, "w3 was undone\n"),
        ("pause \"look\"", 3, "w3 is waiting to start `write file /etc/app.conf text=a`\n"),
    ] {
        let kup = fails_during_checks(on_failure);
        let events = kup.run("run app.kup --yes --json --sim shape.toml").exits(code).json();
        let of_file = events.iter().filter(|e| e["node"] == "w3" && e["action"] == "write file");
        let types: Vec<&str> = of_file.map(|e| e["type"].as_str().unwrap()).collect();
        assert_eq!(types, ["attempt_started"], "the run has stopped during the check");
        for command in ["status", "why", "report"] {
            let ran = kup.run(command).exits(0);
            // The table of pools uses the same words for nodes.
            let pool_table = ["nodes: ", "kubelets", ".t-pools", "in progress: w"];
            let mut lines = ran.stdout.lines().filter(|line| !pool_table.iter().any(|s| line.contains(s)));
            let is_running =
                lines.any(|line| line.contains("in progress")) || ran.stdout.contains("was running");
            assert!(!is_running, "{command}: {}", ran.stdout);
        }
        kup.run("why w3").exits(0).prints(of_w3);
        assert_eq!(kup.run("status --json").exits(0).json()[0]["steps"]["running"], 0);
    }
}

#[test]
fn a_step_that_kup_checked_when_it_was_killed_has_not_started() {
    let book =
        "playbook \"Configure\"\nstage one { write file \"/etc/app.conf\" text=\"a\" on=first(workers) }\n";
    let kup = Kup::new().with("app.kup", book);
    kup.run("run app.kup --yes --sim 1+1@v1.33.4").exits(0);
    let folder = run_dir(&kup);
    let started = journal(&folder).lines().position(|line| line.contains("attempt_started")).unwrap();
    killed_after(&folder, started);
    kup.run("status").exits(0).prints("interrupted while running").prints("steps: 1 step (1 pending)\n");
    assert_eq!(kup.run("why").exits(0).prints("was interrupted").stdout.lines().count(), 3, "no cause");
    kup.run("resume --yes").exits(0).says("done: 1 change in ");
}

#[test]
fn a_resumed_simulation_repeats_the_commands_of_users() {
    let kup = Kup::new().with_main_job();
    let mut child = kup.begin("run up.kup --yes --json --sim 3+9@v1.33.4 --set target=v1.34.2");
    let mut said = BufReader::new(child.stdout.take().unwrap());
    let mut text = String::new();
    while !text.contains("\"node\":\"w2\"") {
        text.clear();
        assert_ne!(said.read_line(&mut text).unwrap(), 0, "kup ended too early");
    }
    // The run blocks until the test reads its output, because the output does not fit into a pipe.
    let skip = kup.begin("skip w9/uncordon --why later");
    let rest = std::thread::spawn(move || {
        let mut rest = String::new();
        said.read_to_string(&mut rest).map(|_| rest)
    });
    let skipped = kup.ended(skip);
    let rest = rest.join().unwrap().unwrap();
    child.wait().unwrap();
    assert_eq!(skipped.code, 0, "{skipped:?}");
    assert!(rest.contains("step_waived") && rest.contains("skipped by tester@"), "{rest}");
    // `resume` restores the same cluster, with the same skip command at the same time.
    let folder = run_dir(&kup);
    let whole = journal(&folder);
    killed_after(&folder, whole.lines().count() - 20);
    kup.run("resume --yes").exits(0);
    kup.run("why w9").exits(0).prints("w9 is done");
}

#[test]
fn a_rollback_drains_a_worker_before_it_changes_the_kubelet() {
    let shape = "version = \"v1.34.2\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 3\nversion = \"v1.33.4\"\n";
    let kup = Kup::new().with("shape.toml", shape);
    kup.run("run std/workers-only --yes --sim shape.toml").exits(0);
    let ran = kup.run("rollback --yes --json").exits(0);
    let events = ran.json();
    let of_w1 = |kind: &str, action: &str| {
        let is = |e: &serde_json::Value| e["type"] == kind && e["node"] == "w1" && e["action"] == action;
        events.iter().position(is).unwrap_or_else(|| panic!("no {kind} of {action}"))
    };
    // The undo of an uncordon is a drain, and the undo of a drain is an uncordon.
    let drained = of_w1("undo_done", "uncordon");
    assert!(
        events[drained]["at"].as_u64() > events[of_w1("undo_started", "uncordon")]["at"].as_u64(),
        "the drain takes time"
    );
    assert!(
        drained < of_w1("undo_started", "install"),
        "the node must be drained before the kubelet changes"
    );
    assert!(of_w1("undo_done", "install") < of_w1("undo_started", "drain"));
    assert_eq!(events.last().unwrap()["outcome"], "compensated");
    kup.run("rollback --yes").exits(2);
}

/// A cluster with old workers and without workloads.
const OLD_WORKERS: &str = "version = \"v1.34.2\"\ncontrol_plane = 1\nworkload = []\n\
    [[pool]]\nname = \"w\"\ncount = 3\nversion = \"v1.33.4\"\n";

#[test]
fn a_node_that_leaves_the_cluster_during_a_download_is_skipped() {
    let shape = format!("{OLD_WORKERS}[[leave]]\nnode = \"w3\"\nafter = \"10m\"\n");
    let kup = Kup::new().with("shape.toml", shape);
    // The download to w3 takes hours, and its timeout is 30 minutes.
    let ran = kup.run("run std/workers-only --yes --json --sim shape.toml --fault F60@w3").exits(0);
    let events = ran.json();
    let skipped = events.iter().find(|e| e["type"] == "step_waived").expect("kup skips the steps of w3");
    assert!(skipped["node"] == "w3" && skipped["action"] == "download packages", "{skipped}");
    assert!(skipped["at"].as_u64().unwrap() < 15 * 60_000, "{skipped}");
    kup.run("status").exits(0).prints("\nleft the cluster: w3\n");
}

#[test]
fn a_node_that_only_does_not_answer_pauses_the_run_at_a_download() {
    let kup = Kup::new().with("shape.toml", OLD_WORKERS);
    let ran = kup.run("run std/workers-only --yes --json --sim shape.toml --fault F56@w3").exits(3);
    let failed = ran.json().into_iter().find(|e| e["type"] == "step_failed").expect("a step fails");
    assert!(failed["node"] == "w3" && failed["action"] == "download packages", "{failed}");
    assert!(failed["failure"].to_string().contains("timed out"), "{failed}");
}

#[test]
fn checks_and_waits_ignore_a_node_that_has_left_the_cluster() {
    let shape = format!("{OLD_WORKERS}[[leave]]\nnode = \"w3\"\nafter = \"1h\"\n");
    // `check machines` asks all nodes, and `wait healthy` asks only the API.
    let book = "use std/preflight\nplaybook \"Wait and check\"\nstage one {\n  each node in workers {\n    \
                run command \"mkdir /srv/app\" { undo { run command \"rmdir /srv/app\" } }\n  }\n}\n\
                stage two {\n  soak 2h\n  check machines to=v1.34.2\n  each node in workers { wait healthy }\n}\n";
    let kup = Kup::new().with("wait.kup", book).with("shape.toml", shape);
    kup.run("run wait.kup --yes --sim shape.toml").exits(0);
    kup.run("status").exits(0).prints("\nleft the cluster: w3\n");
}

/// A cluster with old workers. After an hour, w3 leaves it, so one pod has no node, and the budget allows no eviction.
const BLOCKED: &str = "version = \"v1.34.2\"\ncontrol_plane = 1\n\
    [[pool]]\nname = \"w\"\ncount = 3\nversion = \"v1.33.4\"\nupdates = []\n\
    [[workload]]\nname = \"db\"\nreplicas = 3\none_per_node = true\n\
    [[budget]]\nname = \"db\"\nmax_unavailable = 1\n[[leave]]\nnode = \"w3\"\nafter = \"1h\"\n";

#[test]
fn a_rollback_names_the_pod_that_blocks_a_drain() {
    let restart = "playbook \"Restart\"\nstage workers {\n  each node in workers {\n    drain\n    \
                   run command \"restart\" { undo { run command \"restart\" } }\n    \
                   uncordon { undo { drain } }\n  }\n}\nstage wait { soak 2h }\n";
    let kup = Kup::new().with("restart.kup", restart).with("shape.toml", BLOCKED);
    kup.run("run restart.kup --yes --sim shape.toml").exits(0);
    let ran = kup.run("rollback --yes").exits(6);
    assert!(ran.stdout.contains(" w2 waits uncordon: pod default/db-"), "{}", ran.stdout);
    let reason = "w2 uncordon cannot be undone: timed out after 15m, waiting for pod default/db-";
    let status = kup.run("status").exits(0).prints(reason).prints("PDB default/db allows no disruptions");
    let status = status.prints("failed: w2; lost: w3\n");
    status.prints("\ncordoned by this run: w2\npartly undone: w2\nnot rolled back yet: 1 node\n");
    kup.run("why w1").exits(0).prints("w1 is not rolled back yet\n  <- w2 cannot be undone\n");
    // The undo of w3 cannot succeed again, because w3 has left the cluster. The files of the playbook are not the cause.
    let again = kup.run("rollback --yes").exits(6);
    assert!(!again.stderr.contains("failed on replay"), "{}", again.stderr);
}

#[test]
fn nodes_leave_a_rebuilt_cluster_at_the_same_moment_of_the_run() {
    let shape = "version = \"v1.34.2\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 3\nversion = \"v1.33.4\"\n\
                 [[leave]]\nnode = \"w1\"\nafter = \"5s\"\n[[leave]]\nnode = \"w3\"\nafter = \"45s\"\n";
    let kup = Kup::new().with("shape.toml", shape);
    let all = changes(&kup.run("run std/workers-only --yes --json --sim shape.toml"));
    assert!(all.iter().any(|one| one == "drain on w2"), "{all:?}");
    // If w3 left before the repeated drain of w2, its pods would have no other node.
    let ran = kup.run("rollback --yes --json");
    assert!(ran.stdout.contains("undo_started"), "{}{}", ran.stdout, ran.stderr);
    assert!(!ran.stderr.contains("failed on replay"), "{}", ran.stderr);
}

#[test]
fn a_connection_that_breaks_in_another_command_does_not_change_the_rebuilt_cluster() {
    let kup = Kup::new();
    let upgrade = "run std/kubeadm-and-os --set target=v1.37.3 --sim 1+2@v1.36.8 --seed 5 --yes";
    kup.run(&format!("{upgrade} --fault F40@w1")).exits(0);

    // kup is killed after the downloads of w1.
    let run = fs::read_dir(kup.state().join("runs")).unwrap().next().unwrap().unwrap();
    let path = run.path().join("journal.jsonl");
    let journal = fs::read_to_string(&path).unwrap();
    let records: Vec<&str> = journal.split_inclusive('\n').collect();
    let is_end = |record: &&str| record.contains("scope_closed") && record.contains("downloads/w1\"");
    let last = records.iter().position(is_end).unwrap();
    fs::write(&path, records[..=last].concat()).unwrap();

    let ran = kup.run("resume --yes").exits(0);
    assert!(!ran.stderr.contains("failed on replay"), "{}", ran.stderr);
}

#[test]
fn a_failed_rollback_names_the_nodes_to_look_at_and_the_next_one_continues() {
    let upgrade = "playbook \"Upgrade\"\nstage first {\n  each node in control_plane {\n    \
                   run command \"first\" { undo { run command \"first-back\" } }\n  }\n}\n\
                   stage workers {\n  each node in workers {\n    package repository minor=v1.34\n    drain\n    \
                   install kubelet, kubectl version=v1.34.2\n    restart kubelet\n    uncordon\n  }\n}\n\
                   stage fails {\n  soak 2h\n  read command \"false\" on=local { retry 0 }\n}\non failure { rollback }\n";
    // Without a2, the last pod of `db` is on a1. The new node a3 ends this.
    let shape = "version = \"v1.34.2\"\ncontrol_plane = 1\n\
                 [[pool]]\nname = \"a\"\ncount = 2\nversion = \"v1.33.4\"\nupdates = []\n\
                 [[pool]]\nname = \"b\"\ncount = 1\nversion = \"v1.33.4\"\nupdates = []\n\
                 [[workload]]\nname = \"db\"\nreplicas = 2\none_per_node = true\npools = [\"a\"]\n\
                 [[budget]]\nname = \"db\"\nmax_unavailable = 1\n\
                 [[leave]]\nnode = \"a2\"\nafter = \"1h\"\n[[join]]\nnode = \"a3\"\nafter = \"2h15m\"\n";
    let kup = Kup::new().with("upgrade.kup", upgrade).with("shape.toml", shape);
    let ran = kup.run("run upgrade.kup --yes --sim shape.toml").exits(6);
    let nodes =
        "\nleft the cluster: a2\ncordoned by this run: a1\npartly undone: a1\nnot rolled back yet: 1 node\n";
    ran.says(&format!("{nodes}next: kup rollback {}\n", run_id(&kup))).says("kup.dev/health=ignore");
    kup.run("status").exits(0).prints(nodes);
    kup.run("why cp1").exits(0).prints("cp1 is not rolled back yet\n  <- a1 cannot be undone\n");
    kup.run("why b1").exits(0).prints("b1 was undone\n");
    kup.run("rollback --yes").exits(0).says(" rolled back in ");
    kup.run("status").exits(0).prints("\nleft the cluster: a2\n").prints("\n  ✗ read command false ");
}

#[test]
fn a_paused_rollback_does_not_suggest_to_leave_a_node_out() {
    let book = "playbook \"Many\"\nstage one {\n  each node in workers {\n    \
                run command \"mkdir /srv/app\" { undo { run command \"rmdir /srv/app\" } }\n  }\n}\n\
                stage two { read command \"false\" on=local { retry 0 } }\n";
    let shape = "version = \"v1.33.4\"\ncontrol_plane = 1\nworkload = []\n[[pool]]\nname = \"w\"\ncount = 400\n\
                 [[answer]]\nline = \"rmdir /srv/app\"\nnode = \"w400\"\ncode = 1\n";
    let kup = Kup::new().with("many.kup", book).with("shape.toml", shape);
    kup.run("run many.kup --yes --sim shape.toml").exits(3);
    signalled(&kup, "rollback --yes --json", "undo_failed", "-INT");
    let name = run_id(&kup);
    let status = kup.run("status").exits(0).prints("state: paused").prints("\npartly undone: w400\n");
    status.prints(&format!("\nnext: kup resume {name}\nnext: kup rollback {name}\n"));
}

#[test]
fn a_rollback_repeats_a_blocked_drain_only_if_the_playbook_says_so() {
    let restart = "run command \"restart\" { undo { run command \"restart\" } }";
    let kubelet = "package repository minor=v1.34\ninstall kubelet, kubectl version=v1.34.2\nrestart kubelet";
    let own = "uncordon {\nretry 1 backoff 1s..1s\nundo { drain }\n}";
    // The undo of a kubelet has 15 minutes for another drain, and 15 minutes for itself.
    for (steps, uncordon, undone, attempts, minutes) in [
        (restart, "uncordon { undo { drain } }", "uncordon", 1, 15),
        (restart, own, "uncordon", 2, 30),
        (kubelet, "uncordon", "install", 1, 30),
    ] {
        let playbook = format!(
            "playbook \"Restart\"\nstage workers {{\neach node in workers {{\ndrain\n{steps}\n{uncordon}\n}}\n}}\n\
             stage wait {{ soak 2h }}\n"
        );
        let kup = Kup::new().with("restart.kup", playbook).with("shape.toml", BLOCKED);
        kup.run("run restart.kup --yes --sim shape.toml").exits(0);
        let events = kup.run("rollback --yes --json").exits(6).json();
        let times = |kind: &str| -> Vec<u64> {
            let is = |e: &&serde_json::Value| e["type"] == kind && e["node"] == "w2" && e["action"] == undone;
            events.iter().filter(is).map(|e| e["at"].as_u64().unwrap()).collect()
        };
        let started = times("undo_started");
        let failed = times("undo_failed");
        assert_eq!((started.len(), failed.len()), (attempts, 1), "{uncordon}");
        assert_eq!((failed[0] - started[0]) / 60_000, minutes, "{uncordon}");
    }
}

#[test]
fn a_playbook_can_be_tried_on_hosts_without_a_cluster() {
    let book = "playbook \"Restart the database\"\nstage databases {\n  each node in nodes {\n    \
                run command \"systemctl restart postgresql\" { allow undo-or-say-so \"a restart has no undo\" }\n    \
                read command \"systemctl is-active postgresql\"\n  }\n}\n";
    let kup = Kup::new().with("db.kup", book);
    kup.run("run db.kup --sim hosts:db1,db2 --yes").exits(0).says("done: 2 changes");
    kup.run("run db.kup --sim hosts:db1,db2 --yes --fault F56@db2").exits(3);
    kup.run("plan db.kup --sim hosts:db1 --fault F56@db2").exits(2).says("unknown host `db2`");
    kup.run("plan db.kup --sim hosts:db1 --fault F26@db1").exits(2).says("F26 needs a cluster");
}

#[test]
fn a_simulated_run_without_its_cluster_file_cannot_be_resumed() {
    let kup = Kup::new().with_main_job();
    kup.run(RUN).exits(0);
    let folder = run_dir(&kup);
    killed_after(&folder, 60);
    let path = folder.join("simulation.jsonl");
    let before = journal(&folder);
    fs::write(&path, "{}\n").unwrap();
    kup.run("resume --yes").exits(8).says("simulation.jsonl");
    fs::remove_file(&path).unwrap();
    kup.run("resume --yes").exits(8).says("its simulated cluster was not saved");
    assert_eq!(journal(&folder), before, "nothing was changed");
}

/// A playbook whose first command could create the files of the next steps. So the plan cannot report that
/// they are missing.
const REPAIRED: &str = r#"use std/addon, std/run
playbook "Repair a file, then resume"
stage one {
  run command "true" on=local { allow undo-or-say-so "it does nothing" }
  apply manifest "./m.yaml"
  run script "./s.sh" on=local { allow undo-or-say-so "it does nothing" }
}
"#;

#[test]
fn a_run_continues_after_a_missing_or_invalid_file_was_repaired() {
    let map = "apiVersion: v1\nkind: ConfigMap\nmetadata: { name: a, namespace: default }\n";
    let kup = Kup::new().with("a.kup", REPAIRED).with("m.yaml", map.replace("metadata", "  metadata"));
    kup.run("run a.kup --sim 1+1@v1.33.4 --yes").exits(3);
    let kup = kup.with("m.yaml", map);
    kup.run("resume --yes").exits(3).prints("apply manifest");
    let kup = kup.with("s.sh", "#!/bin/sh\ntrue\n");
    kup.run("resume --yes").exits(0).says("done");
}

#[test]
fn a_simulated_run_with_an_approval_and_a_hook_can_be_resumed() {
    let playbook = r#"use std/notify
playbook "Ask and tell" { hosts "hooks.slack.com" }
stage one {
  approve "is it well?"
  run command "true" on=local { allow undo-or-say-so "it does nothing" }
}
stage two { run command "true" on=local { allow undo-or-say-so "it does nothing" } }
on stage done { notify slack "done" webhook=env("SLACK_WEBHOOK") }
"#;
    let kup = Kup::new().with("a.kup", playbook);
    let Some(terminal) = Terminal::open(&kup, (120, 40), "kup run a.kup --yes --sim 1+1@v1.33.4") else {
        return;
    };
    terminal.shows("is it well? [y/N]");
    terminal.types("?");
    terminal.shows("please answer");
    terminal.types("n");
    terminal.shows("exit 3");
    let name = run_id(&kup);
    // A refused approval can be given later.
    kup.run("resume --yes").exits(3).prints("asks one");
    kup.run(&format!("approve {name}")).exits(0);
}

#[test]
fn an_option_gives_the_answer_of_a_command_and_an_unused_answer_gets_a_warning() {
    let kup = Kup::new()
        .with("p.kup", "playbook \"p\"\nstage s { read command \"app --show=version\" on=local }\n");
    let run = |answer| kup.run_args(&["run", "p.kup", "--yes", "--sim", "1+1@v1.33.4", "--answer", answer]);
    let ran = run("app --show=version=2.3.0").exits(0).prints("2.3.0");
    assert!(!ran.stderr.contains("matches no command"), "{}", ran.stderr);
    assert_ne!(run("app=2.3.0").says("the answer for `app` matches no command in the plan").code, 0);
    run("app").exits(2).says("`--answer app` has no `=`");
}

#[test]
fn kubelets_that_return_in_the_same_moment_work_in_the_same_order() {
    let pods = || {
        sim::runtime().block_on(async {
            let faults = ["F21@w1", "F21@w2", "F21@w3"].map(|fault| sim::Fault::parse(fault).unwrap());
            let cluster = sim::Cluster::start(sim::Shape::parse("3+3@v1.33.4").unwrap(), 7, faults.to_vec());
            tokio::time::sleep(Duration::from_secs(1)).await;
            sim::node::reboot(&cluster.world, "cp3");
            let pods = kube::Api::<k8s_openapi::api::core::v1::Pod>::namespaced(cluster.client(), "shop");
            for pod in pods.list(&Default::default()).await.unwrap() {
                pods.delete(&pod.metadata.name.unwrap(), &Default::default()).await.unwrap();
            }
            tokio::time::sleep(Duration::from_mins(20)).await;
            let world = sim::world::lock(&cluster.world);
            world.store.list("pods").map(|pod| pod.to_string()).collect::<Vec<_>>()
        })
    };
    let first = pods();
    assert!((0..3).all(|_| pods() == first));
}
