//! The live view during a run, in a real terminal. The test compares the screen as text.

use std::fs;
use std::time::Duration;

use expect_test::{Expect, expect};

use super::with_playbook;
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

#[track_caller]
fn looks_like(screen: &str, expected: Expect) {
    expected.assert_eq(&timeless(screen));
}

#[test]
fn the_live_view_is_below_the_output_and_hidden_during_an_approval() {
    let kup = kup();
    let Some(_hosts) = Hosts::start(&kup, &["a", "b", "c", "d"]) else { return };
    let Some(terminal) = Terminal::open(&kup, (80, 24), &command()) else { return };
    looks_like(
        &terminal.shows("a .. c (3)"),
        expect![[r#"
            cluster: hosts.toml, 4 hosts without Kubernetes
            warning[K1021]: the playbook asks once during the run, and `--yes` does not answ
            er that
              --> patch.kup:14:11
               |
            14 |   approve "May the GPU host go, too?"
               |           ^^^^^^^^^^^^^^^^^^^^^^^^^^^ asked during the run
               |
               = help: stay at the terminal, or answer a paused run with `kup approve`

            Patch all hosts

            prepare
              ✓ -            look around TIME

            hosts
            goes well  16%  hh:mm:ss  Patch all hosts
            hosts  0 of 4 nodes done
              ▸ a .. c (3) TIME  patch *
        "#]],
    );
    fs::write(kup.path("go"), "").unwrap();
    let screen = terminal.shows("[y/");
    assert!(screen.ends_with("\nMay the GPU host go, too? [y/N]\n"), "{screen}");
    assert!(!screen.contains("hosts  "), "the view must be hidden during the approval:\n{screen}");
    terminal.types("y");
    let screen = terminal.shows("▸");
    let view = screen.find("goes well").unwrap_or_default();
    looks_like(
        &screen[view..],
        expect![[r#"
        goes well  83%  hh:mm:ss  Patch all hosts
        gpu
          ▸ TIME  patch the GPU host
    "#]],
    );
    fs::write(kup.path("on"), "").unwrap();
    let screen = terminal.shows("exit 0");
    assert!(!screen.contains('▸') && !screen.contains("goes well"), "the view must be removed:\n{screen}");
    let all = terminal.scrolled();
    for node in ["a", "b", "c", "d"] {
        let times = all.matches(&format!("patch {node}  ")).count();
        assert_eq!(times, 1, "each step is printed once, {node}:\n{all}");
    }
    let status = kup.run("status --json").exits(0).json().remove(0);
    assert!(status["spent"]["approval"].as_u64() > Some(0), "the wait for the answer is not work: {status}");
}

#[test]
fn a_large_terminal_shows_the_same_view() {
    let kup = kup();
    let Some(_hosts) = Hosts::start(&kup, &["a", "b", "c", "d"]) else { return };
    let Some(terminal) = Terminal::open(&kup, (200, 60), &command()) else { return };
    looks_like(
        &terminal.shows("a .. c (3)"),
        expect![[r#"
            cluster: hosts.toml, 4 hosts without Kubernetes
            warning[K1021]: the playbook asks once during the run, and `--yes` does not answer that
              --> patch.kup:14:11
               |
            14 |   approve "May the GPU host go, too?"
               |           ^^^^^^^^^^^^^^^^^^^^^^^^^^^ asked during the run
               |
               = help: stay at the terminal, or answer a paused run with `kup approve`

            Patch all hosts

            prepare
              ✓ -            look around TIME

            hosts
            goes well  16%  hh:mm:ss  Patch all hosts
            hosts  0 of 4 nodes done
              ▸ a .. c (3) TIME  patch *
        "#]],
    );
}

#[test]
fn the_live_view_survives_a_change_of_the_terminal_size() {
    let kup = kup();
    let Some(_hosts) = Hosts::start(&kup, &["a", "b"]) else { return };
    let Some(terminal) = Terminal::open(&kup, (80, 24), &command()) else { return };
    terminal.shows("a, b");
    for size in [(40, 12), (20, 5), (120, 40)] {
        terminal.resize(size);
        std::thread::sleep(Duration::from_millis(400));
    }
    terminal.shows("goes well");
    fs::write(kup.path("go"), "").unwrap();
    terminal.shows("[y/");
    terminal.types("n");
    terminal.shows("exit 3");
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
        assert!(!screen.contains("goes well"), "{screen}");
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
    assert!(!screen.contains("goes well"), "{screen}");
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
    terminal.shows("✗ a            its output: no mirror");
    fs::write(kup.path("go"), "").unwrap();
    let screen = terminal.shows("exit 3");
    assert!(screen.contains("<- its output: no mirror"), "{screen}");
}
