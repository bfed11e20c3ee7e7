//! Runs on plain hosts over real ssh, without a cluster: the changes, a second run, and the state after kup
//! was interrupted, killed or asked to roll back.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::cli::{run_id, with_playbook};
use crate::support::sshd::{CLOSED_PORT, Hosts, OPTIONS};
use crate::support::terminal::Terminal;
use crate::support::tool;
use crate::support::{Kup, Ran, binary};

fn run(kup: &Kup, file: &str) -> Ran {
    kup.run(&format!("run {file} --yes {OPTIONS}"))
}

fn wait_for(path: &Path) {
    let since = Instant::now();
    while !path.exists() {
        assert!(since.elapsed() < Duration::from_secs(60), "{} was not created", path.display());
        std::thread::sleep(Duration::from_millis(20));
    }
}

fn signal(child: &std::process::Child, name: &str) {
    let sent = tool::kill().args([&format!("-{name}"), &child.id().to_string()]).status();
    assert!(sent.unwrap().success());
}

const MARKS: &str = r#"playbook "Marks"

param script: path = "./patch.sh"

stage prepare {
  run command "mkdir HERE/marks" on=local unless="test -d HERE/marks"
}

stage hosts {
  each node in nodes batch=50% {
    run command "touch HERE/marks/${node}" unless="test -f HERE/marks/${node}" {
      name "mark ${node}"
      timeout 1m
      retry 2 backoff 1s..5s
    }
    if node.name == "b" {
      run script file=script unless="test -f HERE/marks/script"
    }
  }
}

stage after {
  parallel {
    run command "touch HERE/marks/one" on=local unless="test -f HERE/marks/one"
    run command "touch HERE/marks/two" on=local unless="test -f HERE/marks/two"
  }
}
"#;

#[test]
fn a_second_run_changes_nothing() {
    let kup = with_playbook(Kup::new(), "books/marks.kup", MARKS);
    let script = format!("#!/bin/sh\ntouch {}\n", kup.path("marks/script").display());
    let kup = kup.with("books/patch.sh", &script).with("mine.sh", script.replace("script", "mine"));
    let Some(_hosts) = Hosts::start(&kup, &["a", "b"]) else { return };
    let plan = kup.run(&format!("plan --steps books/marks.kup {OPTIONS}")).exits(0).prints("mark a");
    plan.says("next: kup run books/marks.kup --hosts hosts.toml --ssh-config ssh/config --plan ");
    assert!(!kup.path("marks").exists(), "a plan changes nothing");
    run(&kup, "books/marks.kup").exits(0).says("done: 6 changes");
    for mark in ["a", "b", "script", "one", "two"] {
        assert!(kup.path("marks").join(mark).exists(), "{mark}");
    }
    run(&kup, "books/marks.kup").exits(0).says("nothing to change").says("done: 0 changes");
    // A path on the command line is relative to the current directory, not to the playbook.
    fs::remove_file(kup.path("marks/script")).unwrap();
    run(&kup, "books/marks.kup --set script=./mine.sh").exits(0).says("done: 1 change");
    assert!(kup.path("marks/mine").exists());
}

#[test]
fn a_local_script_is_found_next_to_the_playbook() {
    let text = "playbook \"Here\"\nstage here {\n  run script \"here.sh\" on=local unless=\"test -e HERE/here\"\n}\n\
                stage bad { run script \"bad.sh\" on=local }\n";
    let kup = with_playbook(Kup::new(), "books/here.kup", text);
    let script = format!("#!/bin/sh\necho \"$SSH_CONNECTION\" > {}\n", kup.path("here").display());
    let kup = kup.with("books/here.sh", script).with("books/bad.sh", "echo no room >&2\nexit 3\n");
    let Some(_hosts) = Hosts::start(&kup, &["a"]) else { return };
    let ran = run(&kup, "books/here.kup").exits(3);
    ran.prints("failed run script bad.sh").prints("no room");
    assert_eq!(fs::read_to_string(kup.path("here")).unwrap(), "\n", "the script must run without ssh");
}

#[test]
fn all_unreachable_hosts_are_reported_together() {
    let config = format!("Host *\n HostName 127.0.0.1\n Port {CLOSED_PORT}\n");
    let kup = with_playbook(Kup::new(), "marks.kup", MARKS)
        .with("ssh/config", config)
        .with("hosts.toml", "[[host]]\nname = \"a\"\n[[host]]\nname = \"b\"\n");
    if !tool::has(&["ssh"]) {
        return;
    }
    let ran = run(&kup, "marks.kup").exits(8);
    let ran = ran.says("cannot reach a, b: ").says("hint: try `ssh -F ssh/config a true` from this machine");
    ran.says("`--without a` excludes a worker");
    assert!(!kup.path("marks").exists() && !kup.state().join("runs").exists());
}

#[test]
fn an_unknown_host_key_of_a_bastion_is_reported_without_a_prompt() {
    let kup = with_playbook(Kup::new(), "marks.kup", MARKS);
    let Some(_hosts) = Hosts::start(&kup, &["a"]) else { return };
    let config = fs::read_to_string(kup.path("ssh/config")).unwrap();
    let known = kup.path("ssh/known").display().to_string();
    let jump =
        config.replace("Host a", "Host jump").replace(&known, &kup.path("ssh/nobody").display().to_string());
    fs::write(kup.path("ssh/config"), format!("{jump}{config} ProxyJump jump\n")).unwrap();
    let line = format!("kup plan marks.kup {OPTIONS}");
    let Some(terminal) = Terminal::open(&kup, (200, 20), &line) else { return };
    let screen = terminal.shows("exit 8");
    assert!(screen.contains("Host key verification failed") && !screen.contains("(yes/no"), "{screen}");
}

const TOUCH: &str = r#"playbook "Touch"
stage s {
  each node in nodes batch=50% {
    run command "touch HERE/at-${node}" unless="test -f HERE/at-${node}" { allow undo-or-say-so "a file" }
  }
}
"#;

#[test]
fn an_unreachable_host_can_be_excluded() {
    let kup = with_playbook(Kup::new(), "touch.kup", TOUCH);
    let Some(_hosts) = Hosts::start(&kup, &["a"]) else { return };
    let hosts = fs::read_to_string(kup.path("hosts.toml")).unwrap();
    let kup = kup.with("hosts.toml", hosts + "[[host]]\nname = \"z\"\n");
    let config = fs::read_to_string(kup.path("ssh/config")).unwrap();
    let away = format!("Host z\n HostName 127.0.0.1\n Port {CLOSED_PORT}\n");
    let kup = kup.with("ssh/config", away + &config);
    run(&kup, "touch.kup").exits(8).says("cannot reach z: ").says("`--without z` excludes a worker");
    let plan = kup.run(&format!("plan touch.kup {OPTIONS} --without z")).exits(0).prints("excluded: z");
    plan.says("next: kup run touch.kup --without z --hosts hosts.toml --ssh-config ssh/config --plan ");
    let ran = kup
        .run(&format!("run touch.kup --yes {OPTIONS} --without z"))
        .exits(0)
        .says("done, except z: 1 change ");
    ran.says("next: kup run touch.kup --only z --hosts hosts.toml --ssh-config ssh/config\n");
    assert!(kup.path("at-a").exists() && !kup.path("at-z").exists());
}

const SLOW: &str = r#"playbook "Slow"

stage s {
  each node in nodes {
    run command "touch HERE/begun-${node}; until test -f HERE/go || ! test -d HERE/; do sleep 0.2; done; touch HERE/done-${node}" unless="test -f HERE/done-${node}" {
      undo { run command "rm HERE/done-${node}; echo ${node} >> HERE/undone" }
    }
  }
}
"#;

#[test]
fn a_killed_run_can_be_resumed_and_rolled_back() {
    let kup = with_playbook(Kup::new(), "slow.kup", SLOW);
    let Some(_hosts) = Hosts::start(&kup, &["a", "b"]) else { return };
    let mut child = kup.begin(&format!("run slow.kup --yes {OPTIONS}"));
    wait_for(&kup.path("begun-a"));

    // A second run is refused. The message names the run that holds the lock.
    let ran = run(&kup, "slow.kup").exits(7);
    let ran = ran.says("the cluster has been locked by `").says("hint: check that run with `kup status`");
    ran.says("` since 20").says(&run_id(&kup)).says(&format!("process {}", child.id()));
    kup.run("status").exits(0).prints("state: running");
    kup.run("runs").exits(0).prints("running");
    kup.run("resume --yes").exits(7).says("is in use by another kup process");

    child.kill().unwrap();
    child.wait().unwrap();
    fs::write(kup.path("go"), "").unwrap();
    let status = kup.run("status").exits(0).prints("state: interrupted while running");
    status
        .prints("was running; kup will get the result from the node")
        .prints(&format!("kup resume {}", run_id(&kup)));
    kup.run("runs").exits(0).prints("interrupted");
    kup.run("resume --ssh-config ssh/config").exits(2).says("review `kup status` first");
    kup.run("resume --yes --ssh-config ssh/config").exits(0).says("done: 2 changes");
    assert!(kup.path("done-a").exists() && kup.path("done-b").exists());

    kup.run("rollback --yes --ssh-config ssh/config").exits(0).says(" rolled back in ");
    assert!(!kup.path("done-a").exists() && !kup.path("done-b").exists());
    assert_eq!(fs::read_to_string(kup.path("undone")).unwrap(), "b\na\n", "in reverse order");
    kup.run("status").exits(0).prints("state: rolled back").prints("2 undone");
}

#[test]
fn a_run_is_not_resumed_on_another_machine_with_the_same_name() {
    let text = "playbook \"Wait\"\nstage s { each node in nodes { run command \"test -f HERE/go\" } }\n";
    let more = format!("{text}stage here {{ run command \"true\" on=local }}\n");
    let kup = with_playbook(Kup::new(), "wait.kup", &more).with("id", "0123\n");
    let kup = with_playbook(kup, "only.kup", text);
    if !tool::can_mount() {
        return;
    }
    // Each login sees the id of the machine that the file has.
    let bind = format!("mount --bind {} /etc/machine-id", kup.path("id").display());
    let login =
        format!("#!/bin/sh\nexec unshare --mount sh -c '{bind} && exec sh -c \"$SSH_ORIGINAL_COMMAND\"'\n");
    let kup = kup.with("login", login);
    let program = format!("sh {}", kup.path("login").display());
    let Some(_hosts) = Hosts::start_with(&kup, &["a"], Some(&program)) else { return };
    run(&kup, "wait.kup").exits(3);
    fs::write(kup.path("go"), "").unwrap();
    fs::write(kup.path("id"), "4567\n").unwrap();
    let ran = kup.run("resume --yes --ssh-config ssh/config").exits(8);
    let ran = ran.says("ssh a does not reach the machine that was node a in run");
    ran.says(&format!("kup resume {} --without a --ssh-config ssh/config", run_id(&kup)));
    fs::write(kup.path("id"), "0123\n").unwrap();
    kup.run("resume --yes --ssh-config ssh/config").exits(0).says("done: 2 changes");
    // Without the machine, this run has nothing to do.
    fs::remove_file(kup.path("go")).unwrap();
    run(&kup, "only.kup").exits(3);
    fs::write(kup.path("id"), "4567\n").unwrap();
    let ran = kup.run("resume --yes --ssh-config ssh/config").exits(8);
    ran.says("if a machine was replaced, start a new run, which checks every step again");
}

#[test]
fn after_ctrl_c_running_steps_finish() {
    interrupted(&["INT"], |kup, ran| {
        ran.says("stopping: running steps will finish, and no new ones will start")
            .says("after 1 change ")
            .says("next: kup resume ")
            .says(" --ssh-config ssh/config\n");
        assert!(kup.path("done-a").exists() && !kup.path("begun-b").exists());
    });
}

#[test]
fn after_sigterm_running_steps_finish() {
    interrupted(&["TERM"], |kup, ran| {
        ran.says("stopping: no new steps will start").says("after 1 change ");
        assert!(kup.path("done-a").exists() && !kup.path("begun-b").exists());
    });
}

#[test]
fn a_second_ctrl_c_cancels_running_steps() {
    interrupted(&["INT", "INT"], |_, ran| {
        ran.says("canceling running steps where safe").says("after 0 changes");
    });
}

#[test]
fn after_a_third_ctrl_c_the_run_can_be_resumed() {
    interrupted(&["INT", "INT", "INT"], |_, _| {});
}

/// Sends signals while the first of two hosts is being changed. The run must pause, and must complete after `resume`.
fn interrupted(signals: &[&str], then: impl FnOnce(&Kup, Ran)) {
    let kup = with_playbook(Kup::new(), "slow.kup", SLOW);
    let Some(_hosts) = Hosts::start(&kup, &["a", "b"]) else { return };
    let child = kup.begin(&format!("run slow.kup --yes {OPTIONS}"));
    wait_for(&kup.path("begun-a"));
    for name in signals {
        signal(&child, name);
        std::thread::sleep(Duration::from_millis(30));
    }
    // After this time, kup has received the last signal. It no longer waits for running steps if the signals
    // ask for that.
    std::thread::sleep(Duration::from_millis(500));
    fs::write(kup.path("go"), "").unwrap();
    let ran = kup.ended(child).exits(3);
    then(&kup, ran);
    kup.run("status").exits(0).prints("state: paused").prints("kup resume");
    kup.run("resume --yes --ssh-config ssh/config").exits(0).says("done: ");
    assert!(kup.path("done-a").exists() && kup.path("done-b").exists());
}

#[test]
fn a_failed_step_is_retried_and_then_rolled_back() {
    let text = r#"playbook "Fails"
stage s {
  run command "touch HERE/mark" on=local { undo { run command "rm HERE/mark" on=local } }
  each node in nodes where name == "b" {
    run command "echo x >> HERE/tries; sleep 60" unless="false" {
      timeout 1s
      retry 1 backoff 1s..1s
      undo { run command "echo undone >> HERE/tries" }
    }
  }
}
on failure { rollback }
"#;
    let kup = with_playbook(Kup::new(), "fails.kup", text);
    let Some(_hosts) = Hosts::start(&kup, &["a", "b"]) else { return };
    run(&kup, "fails.kup").exits(5).prints("b failed").says("failed, and rolled back");
    assert_eq!(fs::read_to_string(kup.path("tries")).unwrap(), "x\nx\nundone\n");
    assert!(!kup.path("mark").exists());
    kup.run("status").exits(0).prints("undone");
}

#[test]
fn a_long_command_without_systemd_fails_with_a_hint() {
    if Path::new("/run/systemd/system").exists() {
        return tool::skip("a machine without systemd");
    }
    let text = "playbook \"Long\"\nstage s { each node in nodes { run command \"true\" unless=\"false\" { long } } }\n";
    let kup = with_playbook(Kup::new(), "long.kup", text);
    let Some(_hosts) = Hosts::start(&kup, &["a"]) else { return };
    run(&kup, "long.kup").exits(3).prints("systemd");
    kup.run("status").exits(0).prints("remove `long`");
}

#[test]
fn kup_raises_its_limit_for_open_files_when_there_are_many_hosts() {
    let kup = with_playbook(
        Kup::new(),
        "up.kup",
        "playbook \"Look\"\nstage s { each node in nodes { read command \"true\" } }\n",
    );
    let names: Vec<String> = (1..=16).map(|n| format!("h{n}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let Some(_hosts) = Hosts::start(&kup, &names) else { return };
    let line = format!("ulimit -Sn 64 && exec {} run up.kup --yes {OPTIONS}", binary());
    kup.output(Command::new("sh").args(["-c", &line])).exits(0);
}

#[test]
fn a_large_file_is_copied_once() {
    let text =
        "playbook \"P\"\nstage s { each node in nodes { write file \"HERE/copy\" from=\"./large\" } }\n";
    let content = b"kubeadm\0".repeat(9 << 20);
    let kup = with_playbook(Kup::new().with("large", &content), "p.kup", text);
    let Some(_hosts) = Hosts::start(&kup, &["a"]) else { return };

    run(&kup, "p.kup").exits(0);
    assert!(fs::read(kup.path("copy")).unwrap() == content);

    let modified = || fs::metadata(kup.path("copy")).unwrap().modified().unwrap();
    let first = modified();
    run(&kup, "p.kup").exits(0);
    assert_eq!(modified(), first);
}
