//! Every long-running command must end soon after SIGTERM, SIGINT or SIGHUP, whatever it is waiting for.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use crate::support::sshd::{Hosts, OPTIONS};
use crate::support::terminal::Terminal;
use crate::support::{Kup, binary, tool};

/// Supervisors such as Kubernetes kill a process after 30 seconds.
const SOON: Duration = Duration::from_secs(25);

fn signal(pid: u32, name: &str) {
    assert!(tool::kill().args([name, &pid.to_string()]).status().unwrap().success());
}

/// Sends a signal. Returns the exit code, or the number of the signal that ended the process.
#[track_caller]
fn ended_by(mut child: Child, name: &str) -> Result<i32, i32> {
    signal(child.id(), name);
    let since = Instant::now();
    loop {
        if let Some(status) = child.try_wait().unwrap() {
            return status.code().ok_or_else(|| status.signal().unwrap());
        }
        if since.elapsed() > SOON {
            child.kill().unwrap();
            panic!("it ignores {name}");
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Waits until a condition is true, such as the start of a run.
fn wait_for(is_there: impl Fn() -> bool) {
    let since = Instant::now();
    while !is_there() {
        assert!(since.elapsed() < Duration::from_secs(60), "it does not start");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Returns whether this process ignores a signal, and so does kup. A shell starts its background jobs in this way.
fn is_ignored(signal: i32) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.is_some_and(|mask| u64::from_str_radix(mask.trim(), 16).unwrap() >> (signal - 1) & 1 == 1)
}

#[test]
fn a_plan_that_waits_for_the_api_ends_immediately() {
    // This server accepts connections but never responds.
    let api = TcpListener::bind("127.0.0.1:0").unwrap();
    let config = format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: c\ncontexts: [{{ name: c, context: {{ cluster: c, user: u }} }}]\n\
         clusters: [{{ name: c, cluster: {{ server: \"http://{}\" }} }}]\nusers: [{{ name: u, user: {{}} }}]\n",
        api.local_addr().unwrap()
    );
    let kup = Kup::new().with("config", config);
    for (name, number) in [("-TERM", 15), ("-INT", 2)] {
        if is_ignored(number) {
            continue;
        }
        let mut ends = (0..3).map(|_| {
            let child = kup.begin("plan std/etcd-backup --kubeconfig config");
            let (_connection, _) = api.accept().unwrap();
            ended_by(child, name)
        });
        // Exit code 8: kup has waited for 15 seconds before a busy machine sent the signal.
        assert_eq!(ends.find(|end| *end != Ok(8)), Some(Err(number)));
    }
}

#[test]
fn the_language_server_ends_immediately() {
    let kup = Kup::new();
    let mut child = kup.speak(Command::new(binary()).arg("lsp"));
    // The first byte of the response shows that the server runs.
    let request = r#"{"jsonrpc":"2.0","id":1,"method":"initialize","params":{"capabilities":{}}}"#;
    write!(child.stdin.as_mut().unwrap(), "Content-Length: {}\r\n\r\n{request}", request.len()).unwrap();
    child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    assert_eq!(ended_by(child, "-TERM"), Err(15));
}

#[test]
fn a_run_with_a_very_long_step_pauses_after_sigterm() {
    let kup = Kup::new();
    let mark = kup.path("begun").display().to_string();
    let playbook =
        format!("playbook \"Wait\"\nstage one {{ run command \"touch {mark}; sleep 3600\" on=local }}\n");
    let kup = kup.with("app.kup", playbook);
    let Some(_hosts) = Hosts::start(&kup, &["a"]) else { return };
    let child = kup.begin(&format!("run app.kup --yes {OPTIONS}"));
    wait_for(|| kup.path("begun").exists());
    assert_eq!(ended_by(child, "-TERM"), Ok(3));
    kup.run("status").exits(0).prints("state: paused").prints("interrupted by SIGTERM");
}

#[test]
fn a_run_with_a_blocked_output_ends_after_the_third_signal() {
    let kup = Kup::new();
    // The output does not fit into a pipe, so kup blocks until the test reads it.
    let child = kup.begin("run std/kubeadm-minor --set target=v1.34.2 --yes --json --sim 3+30@v1.33.4");
    let is_there = || kup.state().join("runs").read_dir().is_ok_and(|mut runs| runs.next().is_some());
    wait_for(is_there);
    std::thread::sleep(Duration::from_secs(2));
    signal(child.id(), "-INT");
    std::thread::sleep(Duration::from_millis(200));
    signal(child.id(), "-INT");
    std::thread::sleep(Duration::from_millis(200));
    assert_eq!(ended_by(child, "-INT"), Ok(3));
}

#[test]
fn a_run_that_waits_for_an_approval_pauses_after_ctrl_c() {
    let playbook =
        "playbook \"Ask\"\nstage one {\n  approve \"is it well?\"\n  run command \"true\" on=local\n}\n";
    let kup = Kup::new().with("app.kup", playbook);
    let Some(terminal) = Terminal::open(&kup, (100, 30), "kup run app.kup --yes --sim 1+1@v1.33.4") else {
        return;
    };
    terminal.shows("is it well? [y/N]");
    terminal.types("C-c");
    terminal.shows("exit 3");
}
