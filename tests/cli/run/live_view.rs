//! The live view during a run, in a real terminal. The test compares the screen as text.

use std::fs;
use std::io::{BufRead, BufReader};
use std::time::{Duration, Instant};

use expect_test::{Expect, expect};

use crate::cli::with_playbook;
use crate::support::Kup;
use crate::support::sshd::{Hosts, OPTIONS};
use crate::support::terminal::{Terminal, timeless};

/// All hosts share a file system with kup. The first stage waits for the file `HERE/go`, the second for `HERE/on`.
const PATCH: &str = r#"playbook "Patch all hosts"

stage prepare {
  run command "true" on=local { name "look around" }
}

stage hosts {
  each node in nodes batch=3 {
    run command "until test -f HERE/go || ! test -d HERE/; do sleep 0.2; done" { name "patch ${node}" }
  }
}

stage gpu {
  approve "May the GPU host go, too?"
  run command "until test -f HERE/on || ! test -d HERE/; do sleep 0.2; done" on=local { name "patch the GPU host" }
}
"#;

fn kup() -> Kup {
    with_playbook(Kup::new(), "patch.kup", PATCH)
}

fn command() -> String {
    format!("kup run patch.kup --yes {OPTIONS}")
}

/// Compares the screen from the first row with a text on. The spinner and the times differ from run to run.
#[track_caller]
fn looks_like(screen: &str, first: &str, expected: Expect) {
    let start = screen.find(first).unwrap_or_else(|| panic!("no `{first}` in:\n{screen}"));
    let screen = screen[start..].replace(|c: char| ('⠁'..='⣿').contains(&c), "*");
    expected.assert_eq(&timeless(&screen));
}

#[test]
fn the_live_view_is_below_the_output_and_hidden_during_an_approval() {
    let kup = kup();
    let Some(_hosts) = Hosts::start(&kup, &["a", "b", "c", "d"]) else { return };
    let Some(terminal) = Terminal::open(&kup, (80, 24), &command()) else { return };
    looks_like(
        &terminal.shows("patch c"),
        "✓ prepare",
        expect![[r#"
            ✓ prepare    look around TIME

            * a          patch a TIME
            * b          patch b TIME
            * c          patch c TIME

            ━━━━──────────────────────  0 of 4 nodes
        "#]],
    );

    fs::write(kup.path("go"), "").unwrap();
    let screen = terminal.shows("[y/");
    assert!(screen.ends_with("\nMay the GPU host go, too? [y/N]\n"), "{screen}");
    assert!(!screen.contains('─'), "the view must be hidden during the approval:\n{screen}");
    terminal.types("y");
    let screen = terminal.shows(" patch the GPU host  ");
    assert!(
        screen.contains("✓ gpu        approved by tester@") && screen.ends_with("  4 of 4 nodes\n"),
        "{screen}"
    );

    fs::write(kup.path("on"), "").unwrap();
    let screen = terminal.shows("exit 0");
    assert!(!screen.contains('─'), "the view must be removed:\n{screen}");
    let all = terminal.scrolled();
    for node in ["a", "b", "c", "d"] {
        let times = all.matches(&format!("{node}          patch {node}")).count();
        assert_eq!(times, 1, "each node has one row, {node}:\n{all}");
    }
    let status = kup.run("status --json").exits(0).json().remove(0);
    assert!(status["spent"]["approval"].as_u64() > Some(0), "the wait for the answer is not work: {status}");
}

#[test]
fn the_live_view_leaves_nothing_behind_after_a_change_of_the_terminal_size() {
    let kup = kup();
    let Some(_hosts) = Hosts::start(&kup, &["a", "b"]) else { return };
    let Some(terminal) = Terminal::open(&kup, (100, 24), &command()) else { return };
    terminal.shows("patch b");
    for size in [(60, 24), (40, 16), (200, 60), (70, 24)] {
        terminal.resize(size);
        std::thread::sleep(Duration::from_millis(400));
    }
    terminal.shows("0 of 2 nodes");

    fs::write(kup.path("go"), "").unwrap();
    terminal.shows("[y/");
    terminal.types("n");
    terminal.shows("exit 3");
    let all = terminal.scrolled();
    assert!(!all.contains('─') && all.contains("✓ prepare"), "{all}");
    assert_eq!(all.matches("a          patch a").count(), 1, "{all}");
}

#[test]
fn ctrl_c_ends_with_the_command_that_continues_the_run() {
    let kup = kup();
    let Some(_hosts) = Hosts::start(&kup, &["a", "b", "c", "d"]) else { return };
    let Some(terminal) = Terminal::open(&kup, (60, 24), &format!("trap : INT\n{}", command())) else {
        return;
    };
    terminal.shows("patch c");
    terminal.presses("C-c");
    terminal.shows("stopping, 0 of 4 nodes");

    fs::write(kup.path("go"), "").unwrap();
    let screen = terminal.shows("exit 3");
    assert!(screen.contains("3 of 4 nodes are done.\nreason: interrupted by Ctrl-C\n"), "{screen}");
    assert!(screen.contains("continue the run") && screen.contains("kup resume --ssh-config"), "{screen}");
    assert!(!screen.contains("^C") && !screen.contains('─'), "{screen}");
}

#[test]
fn a_log_gets_the_line_of_a_wait_that_lasts_although_no_event_follows() {
    let playbook =
        "playbook \"Wait\"\nstage s {\n  each node in nodes { run command \"true\" }\n  soak 15s\n}\n";
    let kup = with_playbook(Kup::new(), "wait.kup", playbook);
    let Some(_hosts) = Hosts::start(&kup, &["a"]) else { return };
    let mut child = kup.begin(&format!("run wait.kup --yes {OPTIONS}"));

    let mut times = Vec::new();
    for line in BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap) {
        if line.contains(" soak 15s") {
            times.push((line, Instant::now()));
        }
    }
    kup.ended(child).exits(0);

    let [_, (waits, waited), (_, ended)] = &times[..] else { panic!("{times:?}") };
    assert!(waits.contains(" waits soak 15s: the end of the soak"), "{waits}");
    assert!(*ended - *waited > Duration::from_secs(1), "the line must not wait for the end: {times:?}");
}

#[test]
fn a_small_or_dumb_terminal_has_no_live_view() {
    let kup = kup();
    let Some(_hosts) = Hosts::start(&kup, &["a"]) else { return };
    fs::write(kup.path("go"), "").unwrap();
    let dumb = format!("TERM=dumb {}", command());
    for (size, line) in [((80, 24), &dumb), ((29, 24), &command())] {
        let Some(terminal) = Terminal::open(&kup, size, line) else { return };
        let screen = terminal.shows("[y/");
        assert!(!screen.contains('─'), "{screen}");
        terminal.types("n");
        terminal.shows("exit 3");
    }
}

/// kup must not read from its terminal in the background, because the kernel would stop it.
#[test]
fn a_run_continues_in_the_background_of_a_shell() {
    let kup = kup();
    let Some(_hosts) = Hosts::start(&kup, &["a"]) else { return };
    let line = format!("set -m\n{} < /dev/null &\nwait $!", command());
    let Some(terminal) = Terminal::open(&kup, (80, 24), &line) else { return };
    std::thread::sleep(Duration::from_millis(300));
    fs::write(kup.path("go"), "").unwrap();
    let screen = terminal.shows("exit 3");
    assert!(!screen.contains('─'), "{screen}");
}

#[test]
fn the_cause_of_a_failure_stays_in_view_while_other_nodes_continue() {
    let playbook = r#"playbook "Patch all hosts"

stage hosts {
  each node in nodes batch=2 {
    read command "test ${node} != a || { echo 'Error: no mirror'; echo bye; exit 1; }" { retry 0 }
    run command "until test -f HERE/go || ! test -d HERE/; do sleep 0.2; done" { name "patch ${node}" }
  }
}

on failure { continue failures=1 }
"#;
    let kup = with_playbook(Kup::new(), "patch.kup", playbook);
    let Some(_hosts) = Hosts::start(&kup, &["a", "b", "c"]) else { return };
    let Some(terminal) = Terminal::open(&kup, (100, 24), &command()) else { return };
    terminal.shows("✗ a          output: no mirror");
    fs::write(kup.path("go"), "").unwrap();
    let screen = terminal.shows("exit 3");
    assert!(screen.contains("<- output: no mirror"), "{screen}");
}
