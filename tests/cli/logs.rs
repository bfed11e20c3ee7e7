//! `kup logs` and the debug log: after a failure, the directory of a run explains it without ssh.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use crate::cli::run::run_key::wait_for;
use crate::cli::{run_dir, run_id, with_playbook};
use crate::support::sshd::{Hosts, OPTIONS};
use crate::support::{Kup, binary, tool};

const UPGRADE: &str = "upgrade v1.34.2 --sim 1+2@v1.33.4 --yes";

/// Returns a playbook with these steps on each host.
fn on_hosts(steps: &str) -> Kup {
    let text = format!(
        "playbook \"Logs\"\nparam token: secret = env(\"TOKEN\")\nstage one {{ each node in nodes {{\n{steps}\n}} }}\n"
    );
    with_playbook(Kup::new().env("TOKEN", "canary-4711"), "p.kup", &text)
}

#[track_caller]
fn assert_order(text: &str, pieces: &[&str]) {
    let mut rest = text;
    for piece in pieces {
        rest =
            rest.split_once(piece).unwrap_or_else(|| panic!("`{piece}` is missing or early in:\n{text}")).1;
    }
}

#[test]
fn a_failed_kubelet_has_its_commands_and_its_journal() {
    let kup = Kup::new();
    let ran = kup.run(&format!("{UPGRADE} --fault F23@w2")).exits(3);
    ran.says(&format!("logs: kup logs {} w2", run_id(&kup)));

    let w2 = kup.run("logs w2").exits(0).stdout;
    assert_order(
        &w2,
        &[
            "w2$ kubeadm upgrade node",
            "  | [upgrade] ",
            "== w2 restart kubelet",
            "w2$ systemctl restart kubelet",
            "w2$ journalctl -u kubelet",
            "unknown flag: --pod-infra-container-image",
            " failed: kubelet on w2 ",
        ],
    );
    assert!(!w2.contains("== w1") && !w2.contains("cp1$"), "{w2}");

    // The output of kubeadm also stays after a success.
    assert_order(
        &kup.run("logs").exits(0).stdout,
        &["cp1$ ", "SUCCESS!", "w1$ kubeadm upgrade node", "w2$ journalctl"],
    );
    kup.run("report").exits(0).prints("<h2>Output of failed steps</h2>").prints("w2$ journalctl -u kubelet");

    kup.run("rollback --node w2 --yes");
    assert_order(&kup.run("logs w2").exits(0).stdout, &[" failed: kubelet on w2 ", "== w2 undo "]);
}

#[test]
fn a_failed_kubeadm_has_the_output_of_each_attempt() {
    let kup = Kup::new();
    kup.run(&format!("{UPGRADE} --fault F37@w1")).exits(0);

    let entries = kup.run("logs w1 --json").exits(0).json();
    let is_kubeadm =
        |entry: &&serde_json::Value| entry["text"].as_str().unwrap().starts_with("kubeadm upgrade node");
    let ends: Vec<_> = entries
        .iter()
        .filter(is_kubeadm)
        .filter(|entry| entry["result"].as_str().unwrap().starts_with("exit"))
        .collect();
    let results: Vec<&str> = ends.iter().map(|entry| entry["result"].as_str().unwrap()).collect();
    assert_eq!(results, ["exit code 1", "exit code 1", "exit code 0"]);
    assert!(ends[0]["stderr"].as_str().unwrap().contains("kubelet-config"), "{}", ends[0]);
    assert!(!run_dir(&kup).join("logs/debug.log").exists(), "only real runs have a debug log");
}

#[test]
fn a_failure_without_a_command_adds_the_journals_of_its_node() {
    let kup = Kup::new();
    kup.run(&format!("{UPGRADE} --fault F70@w1")).exits(3);
    let log = kup.run("logs w1").exits(0).stdout;
    assert_order(
        &log,
        &["== w1 try node", "w1$ journalctl -u containerd", "w1$ journalctl -u kubelet", " failed: "],
    );
}

#[test]
fn a_failed_service_and_a_crashed_system_pod_add_their_logs() {
    for (fault, command) in
        [("F73@w1", "w1$ journalctl -u iscsid "), ("F35@w1", "$ kup-pod-log kube-system_coredns-")]
    {
        let kup = Kup::new();
        kup.run(&format!("{UPGRADE} --fault {fault}")).exits(3);
        kup.run("logs").exits(0).prints(command).prints(" -- paused: ");
    }
}

#[test]
fn a_hook_that_stops_the_run_has_its_output() {
    let text = "playbook \"Hook\"\nstage one { each node in workers { cordon } }\n\
                on stage one done { read command \"echo not now; exit 5\" on=local }\n";
    let kup = Kup::new().with("p.kup", text);
    kup.run("run p.kup --yes --sim 1+1@v1.33.4").exits(3).says("logs: kup logs ");
    assert_order(
        &kup.run("logs").exits(0).stdout,
        &["  | not now", "hook `stage one done` failed: ", " -- paused: "],
    );
}

#[test]
fn a_kill_does_not_hide_a_running_command() {
    let kup = on_hosts(
        r#"run command "true" { allow no-undo "it only advances the journal's clock" }
           run command "until test -e HERE/go; do sleep 0.05; done" unless="false" { allow no-undo "it only waits" }"#,
    );
    let Some(_hosts) = Hosts::start(&kup, &["a"]) else { return };
    let mut run = kup.begin(&format!("run p.kup --yes {OPTIONS}"));
    wait_for(|| kup.run("logs").stdout.contains("done'  [started]"));
    run.kill().unwrap();
    run.wait().unwrap();

    fs::write(kup.path("go"), "").unwrap();
    kup.run("resume --yes --ssh-config ssh/config").exits(0);
    let log = kup.run("logs a").exits(0).stdout;
    assert_order(&log, &["[started]", "process was interrupted", "-- resumed by ", "done'  [exit code 0]"]);
}

#[test]
fn the_last_lines_of_an_output_keep_no_private_key_and_no_password() {
    let kup = on_hosts(
        r#"run command "cat HERE/key" { allow no-undo "it only prints" }
           run command "cat HERE/key; exit 1" { allow no-undo "it only prints" }"#,
    );
    let body = "MIIEsecret+/\n".repeat(25);
    let kup = kup.with(
        "key",
        format!(
            "-----BEGIN PRIVATE KEY-----\n{body}-----END PRIVATE KEY-----\nhttps://bob:MIIEsecret@a.example\n"
        ),
    );
    let Some(_hosts) = Hosts::start(&kup, &["a"]) else { return };
    kup.run(&format!("run p.kup --yes {OPTIONS}")).exits(3);

    kup.run(&format!("runs pack {} run.kuprun", run_id(&kup))).exits(0);
    let packed = fs::read_to_string(kup.path("run.kuprun")).unwrap();
    assert!(packed.contains("END PRIVATE KEY") && !packed.contains("MIIEsecret"), "{packed}");
}

#[test]
fn a_command_that_cannot_start_a_service_adds_its_journal() {
    let kup = on_hosts(
        r#"run command "echo Job for haproxy.service failed because it exited; exit 1" { allow no-undo "it only prints" }"#,
    );
    kup.run("run p.kup --yes --sim 1+0@v1.33.4");
    let log = kup.run("logs").exits(0).prints("cp1$ journalctl -u haproxy ").stdout;
    assert!(!log.contains("kubelet"), "{log}");
}

#[test]
fn a_long_command_that_times_out_has_its_output_so_far() {
    let kup = on_hosts(
        r#"run command "kubeadm upgrade plan v1.33.4; sleep 600" {
             long
             timeout 20s
             allow no-undo "it only prints"
           }"#,
    );
    kup.run("run p.kup --yes --sim 1+0@v1.33.4");
    assert_order(
        &kup.run("logs").exits(0).stdout,
        &["[started as ", "cp1$ cat /run/kup/", "  | [upgrade] Reading", " failed: "],
    );
}

#[test]
fn a_real_run_keeps_whole_outputs_privately_and_without_secrets() {
    let kup = on_hosts(
        r#"read command "echo hidden-$((6*7)); test -e HERE/p.kup" sensitive=true
           run command "echo hidden-$((6*7))" sensitive=true { allow no-undo "it only prints" }
           run command "echo no headers; seq 40; cat >&2; exit 1" stdin=token { allow no-undo "it only prints" }"#,
    );
    let Some(_hosts) = Hosts::start(&kup, &["a"]) else { return };
    kup.run(&format!("run p.kup --yes {OPTIONS}")).exits(3);

    let log = kup.run("logs a").exits(0).stdout;
    assert_order(
        &log,
        &["  | (sensitive output)", "[exit code 1]\n  | no headers\n  | 1\n", "  | 40\n  ! ***\n"],
    );
    let directory = run_dir(&kup).join("logs");
    let debug = fs::read_to_string(directory.join("debug.log")).unwrap();
    assert_order(
        &debug,
        &[
            "run p.kup --yes",
            "step{key=one/a/read-command",
            "kup::shell: sh -c",
            "exit code 0 host=a",
            "failed: exit code 1",
        ],
    );
    for file in ["commands.jsonl", "debug.log"].map(|name| directory.join(name)) {
        let text = fs::read_to_string(&file).unwrap();
        assert!(!text.contains("canary-4711") && !text.contains("hidden-42"), "{text}");
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }

    // A packed run brings both logs to another machine.
    kup.run(&format!("runs pack {} run.kuprun", run_id(&kup))).exits(0);
    let other = Kup::new().with("run.kuprun", fs::read(kup.path("run.kuprun")).unwrap());
    other.run("runs unpack run.kuprun").exits(0);
    assert_eq!(other.run("logs a").exits(0).stdout, log);
    assert_eq!(fs::read_to_string(run_dir(&other).join("logs/debug.log")).unwrap(), debug);
}

#[test]
fn a_failed_read_is_logged_only_if_its_step_fails() {
    let kup = on_hosts(
        r#"run command "true" unless="echo not-yet-$((6*7)); false" { allow no-undo "it changes nothing" }
           read command "echo first line; seq 40; exit 7""#,
    );
    let Some(_hosts) = Hosts::start(&kup, &["a"]) else { return };
    kup.run(&format!("run p.kup --yes {OPTIONS}"));

    let log = kup.run("logs").exits(0).prints("[exit code 7]\n  | first line\n").stdout;
    assert!(!log.contains("not-yet-42"), "{log}");
}

#[test]
fn following_prints_each_command_when_it_ends_and_stops_with_the_run() {
    let kup = on_hosts(
        r#"run command "echo early; touch HERE/started" { allow no-undo "it is harmless" }
           run command "until test -e HERE/go; do sleep 0.05; done; echo late" { allow no-undo "it only prints" }"#,
    );
    let Some(_hosts) = Hosts::start(&kup, &["a"]) else { return };
    let run = kup.begin(&format!("run p.kup --yes {OPTIONS}"));
    wait_for(|| kup.path("started").exists());

    let mut follower = kup.begin("logs -f");
    let mut lines = BufReader::new(follower.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.any(|line| line == "  | early"));
    fs::write(kup.path("go"), "").unwrap();
    assert_eq!(lines.filter(|line| line.starts_with("  | ")).collect::<Vec<_>>(), ["  | late"]);
    kup.ended(run).exits(0);
    kup.ended(follower).exits(0).says(": done");
}

#[test]
fn logs_never_fill_the_disk_of_the_journal() {
    let kup = on_hosts(r#"run command "yes | head -c 900000" { allow no-undo "it only prints" }"#)
        .with("state/here", "");
    let Some(_hosts) = Hosts::start(&kup, &["a", "b"]) else { return };
    let on_small_disk = |script: &str| {
        let mut command = Command::new("unshare");
        let script = format!("mount -t tmpfs -o size=1m tmpfs state && {script}");
        kup.output(command.args(["-rm", "sh", "-c", &script, &binary()]))
    };
    if on_small_disk("true").code != 0 {
        return tool::skip("a user namespace that can mount");
    }

    let ran = on_small_disk(&format!("\"$0\" run p.kup --yes {OPTIONS} && \"$0\" logs")).exits(0);
    ran.says("this run's logs are incomplete: less than 32 MiB")
        .prints("entries are missing: the disk was full");
}

#[test]
fn a_run_without_logs_and_an_unknown_node_are_explained() {
    let old = fs::read(crate::support::repository().join("tests/released/0.1.0/runs/asks.kuprun")).unwrap();
    let kup = Kup::new().with("old.kuprun", old);
    kup.run("runs unpack old.kuprun").exits(0);
    kup.run("logs").exits(0).says("this run has no logs").says("--verbose` prints its journal");
    kup.run("logs w99").exits(2).says("no steps on node `w99`");
}
