//! `kup run --key`, `--stay` and `--journal`: a run that is begun once, and continues in any process.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;
use std::process::{Child, ChildStderr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use runtime::journal::{RunSecrets, RunStore};

use super::operator_commands::TOUCH;
use crate::cli::{run_dir, run_id};
use crate::simulator::simulation::{fails_during_checks, journal, killed_after};
use crate::support::sshd::{Hosts, OPTIONS};
use crate::support::{Kup, Ran, repository, tool};

const GOOD: &str =
    "playbook \"Look\"\nparam size: number = 1\nstage one { each node in workers batch=1 { cordon } }\n";

/// A playbook that asks, and then fails.
const ASKS: &str = r#"
use std/validate
playbook "Ask and fail"
stage one {
  approve "is it well?"
  run command "announce done" on=local { allow undo-or-say-so "it only says so" }
}
stage two { check versions are=v1.99.0 }
"#;

/// A playbook that changes a node, and then asks.
const TOUCHES_AND_ASKS: &str = r#"
playbook "Touch and ask"
stage one { each node in workers { run command "touch /a" { undo { run command "rm /a" } } } }
stage two {
  approve "is it well?"
  run command "x" on=local { undo { run command "y" on=local } }
}
"#;

const APPROVE: &str = r#"{"do":"approve","gate":"two","by":"ann","when":"2026-11-21T12:03:05Z"}"#;
const RESUME: &str = r#"{"do":"resume","by":"ann","why":"","without":[],"accepted":[]}"#;
const RETRY: &str = r#"{"do":"retry","step":"two/check-versions","by":"ann","why":""}"#;
const PAUSE: &str = r#"{"do":"pause","by":"ann"}"#;
const ROLLBACK: &str = r#"{"do":"rollback","by":"ann","why":""}"#;
const ABORT: &str = r#"{"do":"abort","by":"ann","why":"enough"}"#;

const RUN: &str = "run app.kup --yes --sim 1+1@v1.33.4 --key dev-1";

pub(crate) fn wait_for(is_there: impl Fn() -> bool) {
    let since = Instant::now();
    while !is_there() {
        assert!(since.elapsed() < Duration::from_secs(60), "it does not happen");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Waits until a run has paused this many times, and its process waits for an answer.
fn wait_for_pause(kup: &Kup, number: usize) {
    wait_for(|| {
        let ran = kup.run("status dev-1 --json");
        let waits =
            |ran: &Ran| ran.json().iter().any(|line| line["state"] == "paused" && line["alive"] == true);
        let journal = || std::fs::read_to_string(run_dir(kup).join("journal.jsonl")).unwrap();
        ran.code == 0 && waits(&ran) && journal().matches(r#"{"type":"run_paused""#).count() == number
    });
}

/// Starts a run whose process stays. Returns the process and its messages after the run has paused.
fn begin_and_wait(kup: &Kup) -> (Child, BufReader<ChildStderr>) {
    let mut child = kup.begin(&format!("{RUN} --stay"));
    let mut messages = BufReader::new(child.stderr.take().unwrap());
    wait_for_message(&mut messages);
    (child, messages)
}

/// Reads the messages of a process until it waits for a person.
fn wait_for_message(messages: &mut impl BufRead) {
    let mut line = String::new();
    while !line.contains("waiting for a command") {
        line.clear();
        assert_ne!(messages.read_line(&mut line).unwrap(), 0, "kup ended and did not wait");
    }
}

/// Sends a request to a process that waits for a person, and returns its reply. On a slow machine, two commands can take
/// longer than the second in which the process collects decisions.
fn send(kup: &Kup, request: &str) -> String {
    let socket = run_dir(kup).join("control.sock");
    wait_for(|| UnixStream::connect(&socket).is_ok());
    let mut stream = UnixStream::connect(&socket).unwrap();
    writeln!(stream, "{request}").unwrap();
    let mut reply = String::new();
    BufReader::new(stream).read_line(&mut reply).unwrap();
    reply
}

pub(super) fn terminate(child: &Child) {
    assert!(tool::kill().args(["-TERM", &child.id().to_string()]).status().unwrap().success());
}

#[test]
fn a_key_begins_a_run_once_and_then_says_how_it_ended() {
    let kup = Kup::new().with("app.kup", GOOD);
    kup.run(RUN).exits(0);
    let name = run_id(&kup);
    kup.run(RUN).exits(0).says(&format!("run {name} has already finished: done"));
    kup.run("status dev-1").exits(0).prints(&format!("run {name}"));
    let other = |line: &str, difference: &str| {
        kup.run(line)
            .exits(2)
            .says(&format!("run {name} has the key `dev-1`, but {difference}"))
            .says("--key");
    };
    other(&format!("{RUN} --set size=2"), "`size` has changed from unset to `2` since it started");
    other(&format!("{RUN} --only w1"), "`--only` has changed from unset to `w1` since it started");
    other(
        &RUN.replace("1+1", "1+2"),
        "`--sim` has changed from `1+1@v1.33.4` to `1+2@v1.33.4` since it started",
    );
    std::fs::write(kup.path("app.kup"), GOOD.replace("Look", "Look again")).unwrap();
    other(RUN, "its playbook `app.kup` has changed since it started");
    other("run std/node-reboot --yes --sim --key dev-1", "its playbook is `app.kup`, not `std/node-reboot`");
    assert_eq!(run_id(&kup), name, "there is only one run");
    kup.run(&RUN.replace("dev-1", "dev-2")).exits(0);
}

#[test]
fn a_run_that_failed_keeps_its_exit_code() {
    for (on_failure, code) in [("rollback", 5), ("abort", 6)] {
        let fails = "use std/validate\nplaybook \"Fails\"\n\
             stage a { run command \"x\" on=local { undo { run command \"y\" on=local } } }\n\
             stage b { check versions are=v1.99.0 }\n";
        let kup = Kup::new().with("app.kup", format!("{fails}on failure {{ {on_failure} }}\n"));
        kup.run(RUN).exits(code);
        kup.run(RUN).exits(code).says("has already finished: failed");
        run_id(&kup);
    }
}

#[test]
fn a_run_that_a_person_has_rolled_back_does_not_count_as_done() {
    let kup = Kup::new().with("app.kup", TOUCH);
    kup.run(RUN).exits(0);
    kup.run("rollback dev-1 --yes").exits(0);
    kup.run(RUN).exits(5).says("has already finished: rolled back\n");
    // kup was killed during the rollback, and the next process of the key continues it.
    let folder = run_dir(&kup);
    killed_after(&folder, journal(&folder).lines().position(|line| line.contains("undo_started")).unwrap());
    kup.run(RUN).exits(5).says(" rolled back in ");
}

#[test]
fn a_paused_run_continues_with_its_key() {
    let kup = Kup::new().with("app.kup", ASKS.replace("  approve \"is it well?\"\n", ""));
    kup.run(RUN).exits(3);
    let name = run_id(&kup);
    kup.run(RUN).exits(3).prints("resumed by tester@");
    kup.run_args(&["skip", "check-versions", "dev-1", "--why", "seen"]).exits(0);
    kup.run(RUN).exits(0);
    assert_eq!(run_id(&kup), name);
}

#[test]
fn the_proposed_commands_of_a_blocked_run_have_its_key() {
    let kup = Kup::new();
    let blocked = |fault: &str, options: &str| {
        let run =
            format!("run std/kubeadm-minor --set target=v1.34.2 --sim 1+3@v1.33.4 --fault {fault} {options}");
        (kup.run(&run).exits(4), run)
    };
    let (ran, _) = blocked("F14@w3", "--key prod --stay --yes");
    ran.says(" --fault F14@w3 --key prod --stay --yes --accept disk-space@w3 --why");
    let (ran, _) = blocked("F28@w1", "--key prod --yes");
    let next = ran.stderr.lines().find(|line| line.starts_with("to accept ")).expect("a command");
    assert!(next.contains("=delete ") && next.contains(" --fault F28@w1 --key prod --accept "), "{next}");
    let (ran, run) = blocked("F14@w3", "--key prod --yes");
    let accepts = format!("{run} --accept disk-space@w3 --why");
    ran.says(&format!("to accept disk-space@w3: kup {accepts} \"...\"\n"));
    kup.run(&format!("{accepts} later")).exits(0);
    // The first command then finds this run, and starts no other one.
    kup.run(&run).exits(0).says(&format!("run {} has already finished: done", run_id(&kup)));
}

#[test]
fn a_new_run_with_a_new_text_is_proposed_without_the_old_key() {
    let text = ASKS.replace("  approve \"is it well?\"\n", "");
    let kup = Kup::new().with("app.kup", &text);
    kup.run(RUN).exits(3);
    let kup = kup.with("app.kup", text.replace("announce done", "announce over"));
    let resumed = kup.run("resume dev-1 --yes").exits(3);
    resumed.says("start a new run instead: `kup run app.kup --sim run:");
    kup.run(RUN).exits(2).says("its playbook `app.kup` has changed since it started");
}

#[test]
fn other_hosts_need_another_key() {
    let kup = Kup::new().with("app.kup", "playbook \"Look\"\nstage one { run command \"true\" on=local }\n");
    let Some(_hosts) = Hosts::start(&kup, &["a"]) else { return };
    let run = format!("run app.kup --yes --key web {OPTIONS}");
    kup.run(&run).exits(0);
    kup.run(&run).exits(0).says("has already finished: done");
    std::fs::write(kup.path("hosts.toml"), "[[host]]\nname = \"b\"\n").unwrap();
    kup.run(&run).exits(2).says("but `--hosts` has changed from `a file with the hash ");
}

#[test]
fn an_invalid_key_is_refused() {
    let kup = Kup::new().with("app.kup", GOOD);
    for key in ["Dev", "a/b", "..", "-a", "a_b"] {
        kup.run(&format!("run app.kup --yes --sim --key={key}")).exits(2).says("is not a valid key");
    }
    kup.run("run app.kup --yes --sim --stay").exits(2).says("--key");
    kup.run("run app.kup --yes --sim --journal fleet").exits(2).says("`--journal` requires `--key`");
}

#[test]
fn a_process_that_stays_continues_when_a_person_answers() {
    let kup = Kup::new().with("app.kup", ASKS);
    let child = kup.begin(&format!("{RUN} --stay"));
    wait_for_pause(&kup, 1);
    kup.run(RUN).exits(7).says("the key `dev-1` is in use by another kup process").says("kup status dev-1");
    kup.run("pause dev-1").exits(2).says("the run is already paused");
    kup.run("status dev-1").exits(0).prints("next: kup approve");
    kup.run_args(&["approve", "dev-1", "--why", "it is"]).exits(0).says("approved");
    wait_for_pause(&kup, 2);
    kup.run("resume dev-1 --yes").exits(0).says("the waiting kup process will continue the run");
    wait_for_pause(&kup, 3);
    kup.run_args(&["skip", "check-versions", "dev-1", "--why", "seen"]).exits(0);
    kup.run("resume dev-1 --yes").exits(0);
    let ran = kup.ended(child).exits(0);
    ran.prints("approved one: by tester@").prints(": it is").prints("skipped");
}

#[test]
fn a_process_that_stays_takes_new_settings() {
    let kup = Kup::new().with("app.kup", crate::recovery::resume_settings::DRAINS);
    let child = kup.begin("run app.kup --yes --sim 1+2@v1.36.8 --fault F28@w2 --key dev-1 --stay");
    wait_for_pause(&kup, 1);
    kup.run("resume dev-1 --set emptydir=delete --set unmanaged=delete --yes").exits(0);
    kup.ended(child).exits(0).prints("w2 done drain");
}

#[test]
fn a_process_also_stays_if_the_run_has_stopped_during_checks() {
    let kup = fails_during_checks("pause \"look\"");
    let child = kup.begin("run app.kup --yes --sim shape.toml --key dev-1 --stay");
    wait_for_pause(&kup, 1);
    kup.run_args(&["abort", "dev-1", "--why", "enough", "--yes"]).exits(0);
    kup.ended(child).exits(6).says("waiting for a command");
}

#[test]
fn the_last_of_two_decisions_counts() {
    let cases = [
        ([RESUME, ROLLBACK], 5, "state: rolled back"),
        ([RESUME, ABORT], 6, "state: failed"),
        ([APPROVE, ABORT], 6, "state: failed"),
    ];
    for (requests, code, state) in cases {
        let kup = Kup::new().with("app.kup", TOUCHES_AND_ASKS);
        let (child, mut messages) = begin_and_wait(&kup);
        for decision in requests {
            let reply = send(&kup, decision);
            assert!(reply.contains(r#""error":null"#), "{decision}: {reply}");
        }
        kup.ended(child).exits(code);
        let mut rest = String::new();
        messages.read_to_string(&mut rest).unwrap();
        assert!(!rest.contains("error: "), "{requests:?}: {rest}");
        kup.run("status dev-1").exits(0).prints(state);
    }
}

#[test]
fn a_run_stays_paused_if_a_pause_follows_an_approval() {
    let kup = Kup::new().with("app.kup", TOUCHES_AND_ASKS);
    let (child, mut messages) = begin_and_wait(&kup);
    assert!(send(&kup, APPROVE).contains(r#""error":null"#));
    assert!(send(&kup, PAUSE).contains("the run is already paused"));
    wait_for_message(&mut messages);
    // The approval is valid.
    kup.run("status dev-1").exits(0).prints("state: paused").prints("next: kup resume");
    kup.run("resume dev-1 --yes").exits(0);
    kup.ended(child).exits(0);
}

#[test]
fn a_retry_after_a_resume_is_carried_out() {
    let kup = Kup::new().with("app.kup", ASKS.replace("  approve \"is it well?\"\n", ""));
    let (child, mut messages) = begin_and_wait(&kup);
    for decision in [RESUME, RETRY] {
        assert!(send(&kup, decision).contains(r#""error":null"#));
    }
    wait_for_message(&mut messages);
    let text = journal(&run_dir(&kup));
    let asked = text.find(r#""type":"retry_asked""#).expect("the journal has the retry");
    assert!(text[asked..].contains(r#""type":"run_resumed""#), "{text}");
    kup.run_args(&["abort", "dev-1", "--why", "enough", "--yes"]).exits(0);
    kup.ended(child).exits(6);
}

#[test]
fn after_a_signal_the_next_process_waits_for_the_same_answer() {
    let kup = Kup::new().with("app.kup", ASKS);
    let first = kup.begin(&format!("{RUN} --stay"));
    wait_for_pause(&kup, 1);
    terminate(&first);
    kup.ended(first).exits(3);
    let second = kup.begin(&format!("{RUN} --stay"));
    wait_for_pause(&kup, 1);
    kup.run_args(&["abort", "dev-1", "--why", "enough", "--yes"]).exits(0);
    kup.ended(second).exits(6).says("next: kup approve");
}

/// Starts a cluster for the Secrets of runs. Returns it with its kubeconfig.
pub(super) async fn management_cluster() -> (sim::Cluster, String) {
    let cluster = sim::Cluster::start(sim::Shape::parse("1+0@v1.33.4").unwrap(), 7, Vec::new());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(sim::api::serve(cluster.world.clone(), listener));
    let config = format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: m\ncontexts: [{{ name: m, context: {{ cluster: m, user: m }} }}]\n\
         clusters: [{{ name: m, cluster: {{ server: \"{url}\" }} }}]\nusers: [{{ name: m, user: {{}} }}]\n"
    );
    (cluster, config)
}

/// Three machines use the Secrets of a cluster: the first begins a run, the second continues it, and a person answers on
/// the third.
#[tokio::test(flavor = "multi_thread")]
async fn a_run_in_secrets_continues_on_any_machine() {
    let (cluster, config) = management_cluster().await;
    let machine = || {
        let playbook =
            ASKS.replace("stage two { check versions are=v1.99.0 }\n", "").replace("announce", "echo");
        let kup = Kup::new().with("app.kup", playbook).with("management", &config);
        kup.env("KUP_JOURNAL_KUBECONFIG", "management")
    };
    let first = machine();
    let second = machine();
    let person = machine();
    let run = format!("{RUN} --journal default");
    first.run(&run).exits(3);
    let name = run_id(&first);
    let child = second.begin(&format!("{run} --stay"));
    wait_for(|| {
        let ran = person.run("status dev-1 --journal default --json").exits(0);
        ran.json().iter().any(|line| line["state"] == "paused" && line["alive"] == true)
    });
    assert_eq!(run_id(&second), name);
    let shown = person.run("status dev-1 --journal default").exits(0);
    shown.prints("is it well?").prints(&format!("next: kup approve {name} --journal default"));
    person.run(&format!("approve {name} --journal default --why fine")).exits(0).says("approved");
    second.ended(child).exits(0).prints(": fine");
    // An answer that comes too late changes nothing, also if it was left just before the end.
    let abort = "abort dev-1 --journal default --why late --yes";
    person.run(abort).exits(2).says("it is too late for this");
    let secrets = RunSecrets::new(cluster.client(), "default", "dev-1");
    secrets.leave_answer(r#"[{"do":"abort","by":"ann","why":"late"}]"#).await.unwrap();
    first.run(&run).exits(0).says("it is too late for this decision");
    first.run(&run).exits(0).says(&format!("run {name} has already finished: done"));
    person.run("status dev-1 --journal default").exits(0).prints("state: done");
    // Each machine keeps the logs of its own part, also after it has fetched the run again.
    second.run(&run).exits(0);
    second.run("logs dev-1 --journal default").exits(0).prints("  | done").says("only the part of the run");
    person.run("logs dev-1 --journal default").exits(2).says("logs are not stored in Secrets");
    person.run("watch dev-1 --journal default").exits(2).says("does not work with `--journal`");
    person.run("status dev-9 --journal default").exits(2).says("no run with key `dev-9`");
    for command in ["status", "resume --yes", "rollback --yes"] {
        first.run(&format!("{command} --journal default")).exits(2).says("requires a run name");
    }
    first.run(RUN).exits(2).says("`--journal` has changed from `default`");
    let blocked = "run std/kubeadm-minor --set target=v1.34.2 --sim 1+3@v1.33.4 --fault F14@w3 --yes";
    let ran = first.run(&format!("{blocked} --key dev-2 --journal default")).exits(4);
    ran.says(" --fault F14@w3 --key dev-2 --journal default --yes --accept disk-space@w3 --why");
    first.run("status dev-1").exits(0).prints("only a copy of the run; add `--journal default`");
    let left = person.state().join("copies").read_dir().unwrap().count();
    assert_eq!(left, 0, "copies must be deleted");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_decision_that_is_lost_because_the_run_pauses_is_reported() {
    let (cluster, config) = management_cluster().await;
    let person = Kup::new().with("management", config).env("KUP_JOURNAL_KUBECONFIG", "management");
    let packed = std::fs::read(repository().join("tests/released/0.1.0/runs/asks.kuprun")).unwrap();
    let folder = RunStore::new(person.path("other")).unpack(&packed).unwrap();
    let text = journal(folder.path());
    let pause = text.find(r#""type":"run_paused""#).expect("the run pauses");
    let (active, pause) = text.split_at(text[..pause].rfind('\n').unwrap() + 1);
    let secrets = RunSecrets::new(cluster.client(), "default", "dev-1");
    let begun = secrets.begin(folder.run(), &packed, active.as_bytes(), "a pod", Arc::new(|_: &str| {}));
    let writer = begun.await.unwrap();
    let child = person.begin("approve dev-1 --journal default");
    let since = Instant::now();
    while secrets.take_answer().await.unwrap().is_none() {
        assert!(since.elapsed() < Duration::from_secs(60), "there is no answer");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    // The process has taken the answer, but the run pauses, and the process ends.
    writer.append(pause.as_bytes());
    writer.release().await;
    let lost = person.ended(child).exits(2).says("it has no effect now");
    lost.says("if it has just paused, repeat the command");
    let again = person.run("approve dev-1 --journal default").exits(0);
    again.says("the next `kup run --key` will apply this request");
    assert!(secrets.has_answer().await.unwrap());
}
