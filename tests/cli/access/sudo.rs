//! Nodes on which sudo asks for a password, with a real sshd and a real sudo.

use std::fs;
use std::process::Command;

use crate::cli::with_playbook;
use crate::support::Kup;
use crate::support::sshd::{Hosts, OPTIONS, PASSWORD};
use crate::support::terminal::Terminal;

const ASKS: &str = "ops ALL=(ALL) ALL";
const FREE: &str = "ops ALL=(ALL) NOPASSWD: ALL";

/// A playbook that writes the user ID of each host to a file in the test's directory. Only root can write there.
const WHO: &str = r#"playbook "Who am I"

stage s {
  each node in nodes batch=100% {
    run command "id -u > HERE/who-${node}" unless="test -f HERE/who-${node}" { allow undo-or-say-so "a file" }
  }
}
"#;

fn kup() -> Kup {
    with_playbook(Kup::new(), "who.kup", WHO)
}

/// Returns whether any file in a directory contains the password.
fn holds_password(folder: &std::path::Path) -> bool {
    let found = Command::new("grep").args(["-rqF", PASSWORD]).arg(folder).status().unwrap();
    assert!(found.code() != Some(2), "grep cannot read {}", folder.display());
    found.success()
}

#[test]
fn the_plan_reports_the_nodes_that_need_a_sudo_password() {
    let kup = kup();
    let Some(_hosts) = Hosts::start_with_sudo(&kup, &[("w1", FREE), ("w2", ASKS), ("w3", ASKS)]) else {
        return;
    };
    let told = "sudo requires a password on w2, w3\n";
    let plan = format!("plan who.kup {OPTIONS}");
    let ran = kup.run(&plan).exits(8).says(told);
    ran.says(&format!("hint: to be prompted for it once: kup {plan} --ask-sudo-password\n"))
        .says("--sudo-password 'env(NAME)'");
    kup.run(&format!("run who.kup --yes {OPTIONS}")).exits(8).says(told);
    assert!(!kup.state().join("runs").exists(), "the run must not start");
    // kup does not ask for the password if no step needs root.
    let kup =
        kup.with("here.kup", "playbook \"x\"\nstage s { run command \"true\" on=local unless=\"false\" }\n");
    kup.run(&format!("plan here.kup {OPTIONS}")).exits(0);
}

#[test]
fn a_sudo_password_is_read_from_its_source_and_never_stored() {
    let kup = kup().env("SUDO", PASSWORD).env("KUP_LOG", "trace");
    let Some(_hosts) = Hosts::start_with_sudo(&kup, &[("w1", ASKS), ("w2", FREE)]) else { return };
    let options = format!("{OPTIONS} --sudo-password env(SUDO)");
    let plan = kup.run(&format!("plan who.kup {options}")).exits(0);
    let plan = plan.says("--ssh-config ssh/config --sudo-password 'env(SUDO)' --plan ");
    let ran = kup.run(&format!("run who.kup --yes --json {options}")).exits(0).says("done: 2 changes");
    for node in ["w1", "w2"] {
        assert_eq!(fs::read_to_string(kup.path(&format!("who-{node}"))).unwrap(), "0\n");
    }
    for said in [&plan.stdout, &plan.stderr, &ran.stdout, &ran.stderr] {
        assert!(!said.contains(PASSWORD), "{said}");
    }
    assert!(!holds_password(&kup.path("")));
    // The option takes the source of the password. If it contains the password itself, the error message must
    // not repeat it.
    let ran = kup.run(&format!("plan who.kup {OPTIONS} --sudo-password hunter2")).exits(2);
    assert!(!ran.says("env(NAME)").stderr.contains("hunter2"));
    kup.run(&format!("plan who.kup {OPTIONS} --sudo-password env(NONE)")).exits(8).says("$NONE is not set");
    kup.run(&format!("plan who.kup {OPTIONS} --ask-sudo-password")).exits(2).says("without a terminal");
}

#[test]
fn a_sudo_password_is_typed_once_and_not_shown() {
    let kup = kup();
    let Some(_hosts) = Hosts::start_with_sudo(&kup, &[("w1", ASKS), ("w2", ASKS)]) else { return };
    let line = format!("kup run who.kup --yes {OPTIONS} --ask-sudo-password");
    let Some(terminal) = Terminal::open(&kup, (100, 30), &line) else { return };
    terminal.shows("sudo password for the nodes:");
    terminal.types(&format!("x\u{15}{PASSWORD}"));
    terminal.shows("exit 0");
    let all = terminal.scrolled();
    assert!(all.contains("Done: 2 changes") && !all.contains("horse"), "{all}");
}

#[test]
fn at_a_terminal_kup_asks_for_a_missing_sudo_password_unless_it_has_a_yes() {
    let kup = kup();
    let Some(_hosts) = Hosts::start_with_sudo(&kup, &[("w1", ASKS), ("w2", FREE)]) else { return };
    let Some(terminal) = Terminal::open(&kup, (100, 30), &format!("kup run who.kup --yes {OPTIONS}")) else {
        return;
    };
    let screen = terminal.shows("exit 8");
    assert!(!screen.contains("sudo password for"), "{screen}");

    let Some(terminal) = Terminal::open(&kup, (100, 30), &format!("kup run who.kup {OPTIONS}")) else {
        return;
    };
    let screen = terminal.shows("sudo password for the nodes:");
    let (_, notice) = screen.rsplit_once("sudo requires a password on w1.").expect(&screen);
    assert!(notice.contains("`--sudo-password") && !notice.contains("--ask-sudo-password"), "{screen}");
    terminal.types(PASSWORD);
    terminal.shows("[y/N]");
    terminal.types("y");
    terminal.shows("exit 0");
    assert_eq!(fs::read_to_string(kup.path("who-w1")).unwrap(), "0\n");
    assert!(!holds_password(&kup.path("")));
}

#[test]
fn a_wrong_sudo_password_is_reported_with_its_node() {
    let kup = kup().env("SUDO", "wrong").env("RIGHT", PASSWORD);
    let Some(_hosts) = Hosts::start_with_sudo(&kup, &[("w1", ASKS), ("w2", ASKS)]) else { return };
    let tries = |node: &str| {
        let log = fs::read_to_string(kup.path(&format!("ssh/{node}.ops/sudo.log"))).unwrap_or_default();
        log.matches("incorrect password").count()
    };
    let ran = kup.run(&format!("plan who.kup {OPTIONS} --sudo-password env(SUDO)")).exits(8);
    assert!(ran.stderr.contains(": sudo rejected the password\n"), "{}", ran.stderr);
    assert_eq!(tries("w1") + tries("w2"), 1);
    let hosts = "[[host]]\nname = \"w1\"\n[[host]]\nname = \"w2\"\nsudo_password = { env = \"SUDO\" }\n";
    fs::write(kup.path("hosts.toml"), hosts).unwrap();
    let ran = kup.run(&format!("plan who.kup {OPTIONS} --sudo-password env(RIGHT)")).exits(8);
    ran.says("w2: sudo rejected the password");
    fs::write(kup.path("hosts.toml"), hosts.replace("SUDO", "RIGHT")).unwrap();
    kup.run(&format!("plan who.kup {OPTIONS} --sudo-password env(RIGHT)")).exits(0);
}

#[test]
fn the_nodes_on_which_a_wrong_sudo_password_was_not_tried_are_one_line() {
    let kup = kup().env("SUDO", "wrong");
    let Some(_hosts) = Hosts::start_with_sudo(&kup, &[("w1", ASKS), ("w2", ASKS), ("w3", ASKS)]) else {
        return;
    };
    let ran = kup.run(&format!("plan who.kup {OPTIONS} --sudo-password env(SUDO)")).exits(8);
    let errors: Vec<&str> = ran.stderr.lines().filter(|line| line.starts_with("error: ")).collect();
    assert!(errors.len() == 2 && errors[0].ends_with("sudo rejected the password"), "{errors:?}");
}

#[test]
fn a_run_with_a_sudo_password_can_be_resumed() {
    let kup = kup().env("SUDO", PASSWORD);
    let text = "playbook \"x\"\nstage s { each node in nodes { run command \"test -f HERE/ready\" unless=\"false\" } }\n";
    let kup = with_playbook(kup, "wait.kup", text);
    let Some(_hosts) = Hosts::start_with_sudo(&kup, &[("w1", ASKS)]) else { return };
    kup.run(&format!("run wait.kup --yes {OPTIONS} --sudo-password env(SUDO)")).exits(3);
    let status = kup.run("status").exits(0);
    let next = status.stdout.lines().find_map(|line| line.strip_prefix("next: kup resume ")).unwrap();
    assert!(next.ends_with("--ssh-config ssh/config --sudo-password 'env(SUDO)'"), "{next}");
    let kup = kup.with("ready", "");
    let ran = kup.run("resume --yes --ssh-config ssh/config").exits(8).says("sudo requires a password on w1");
    ran.says("kup resume --yes --ssh-config ssh/config --ask-sudo-password");
    kup.run("resume --yes --ssh-config ssh/config --sudo-password env(SUDO)").exits(0).says("done: 1 change");
}

#[test]
fn kup_asks_again_after_a_wrong_sudo_password_but_only_twice() {
    let text = "playbook \"x\"\nstage s { each node in nodes { run command \"test -f HERE/ready\" unless=\"false\" } }\n";
    let kup = with_playbook(kup(), "wait.kup", text);
    let Some(_hosts) =
        Hosts::start_with_sudo(&kup, &[("w1", ASKS), ("w2", ASKS), ("w3", ASKS), ("w4", ASKS)])
    else {
        return;
    };
    let typed = |command: &str, passwords: &[&str], exit: &str| {
        let terminal = Terminal::open(&kup, (100, 50), &format!("kup {command} --ask-sudo-password"))?;
        let prompt = "sudo password for the nodes:";
        let mut screen = String::new();
        for password in passwords {
            terminal.shows(&format!("{screen}{prompt}"));
            terminal.types(password);
            screen += &format!("{prompt}\nsudo rejected the password, try again\n");
        }
        Some(terminal.shows(exit))
    };
    let run = format!("run wait.kup --yes {OPTIONS}");
    let Some(screen) = typed(&run, &["bad1", "bad2", "bad3"], "exit 8") else { return };
    assert!(screen.contains("Run the command again") && !screen.contains("bad"), "{screen}");
    typed(&run, &["bad1", PASSWORD], "exit 3");
    fs::write(kup.path("ready"), "").unwrap();
    typed("resume --yes --ssh-config ssh/config", &["bad1", PASSWORD], "exit 0");
}

#[test]
fn a_run_that_continues_at_a_terminal_asks_for_its_password_again() {
    let text = "playbook \"x\"\nstage s { each node in nodes { run command \"test -f HERE/ready\" unless=\"false\" } }\n";
    let kup = with_playbook(kup().env("SUDO", PASSWORD), "wait.kup", text);
    let Some(_hosts) = Hosts::start_with_sudo(&kup, &[("w1", ASKS)]) else { return };
    kup.run(&format!("run wait.kup --yes {OPTIONS} --sudo-password env(SUDO)")).exits(3);
    let kup = kup.with("ready", "");
    let Some(terminal) = Terminal::open(&kup, (100, 30), "kup resume --yes") else { return };
    terminal.shows("sudo password for the nodes:");
    terminal.types(PASSWORD);
    terminal.shows("exit 0");
}

#[test]
fn no_node_refuses_sudo_twice_in_one_command() {
    let kup = kup();
    let Some(_hosts) = Hosts::start_with_sudo(&kup, &[("w1", ASKS), ("w2", ASKS), ("w3", ASKS)]) else {
        return;
    };
    let refusals = || {
        ["w1", "w2", "w3"].map(|node| {
            let log = fs::read_to_string(kup.path(&format!("ssh/{node}.ops/sudo.log"))).unwrap_or_default();
            log.matches("incorrect password").count() + log.matches("a password is required").count()
        })
    };

    let typed = |passwords: [&str; 2], exit: &str| {
        let terminal = Terminal::open(&kup, (100, 50), &format!("kup plan who.kup {OPTIONS}"))?;
        let prompt = "sudo password for the nodes:";
        let mut screen = String::new();
        for password in passwords {
            terminal.shows(&format!("{screen}{prompt}"));
            terminal.types(password);
            screen += &format!("{prompt}\nsudo rejected the password, try again\n");
        }
        Some(terminal.shows(exit))
    };

    let Some(_) = typed(["bad1", "bad2"], "exit 8") else { return };
    assert_eq!(refusals(), [1, 1, 1]);
    typed(["bad1", PASSWORD], "exit 0");
    assert_eq!(refusals(), [2, 2, 1]);
    kup.run(&format!("plan who.kup {OPTIONS}")).exits(8).says("sudo requires a password on w1\n");
    assert_eq!(refusals(), [3, 2, 1]);
}
