//! The plain output of `kup resume` says at once what the run waits for.

use crate::cli::run_dir;
use crate::simulator::simulation::{journal, killed_after};
use crate::support::Kup;

const TOUCH: &str = "run command \"touch /tmp/mark\"";

/// Runs a playbook whose workers have this body, and kills kup after the first journal record that contains `text`.
fn killed_at(each: &str, options: &str, text: &str) -> Kup {
    let playbook = format!("playbook \"Wait\"\n\nstage work {{\n  each node in workers {each}\n}}\n");
    let kup = Kup::new().with("book.kup", playbook);
    let ran = kup.run(&format!("run book.kup --sim 1+2@v1.36.8 --yes {options}"));
    let folder = run_dir(&kup);
    let record = journal(&folder).lines().position(|line| line.contains(text));
    killed_after(&folder, record.unwrap_or_else(|| panic!("no `{text}`:\n{}{}", ran.stdout, ran.stderr)));
    kup
}

/// Checks that a line with this text follows the resume within two seconds, and returns it.
#[track_caller]
fn said_at_once(output: &str, text: &str) -> String {
    let find = |text| {
        output.lines().find(|line| line.contains(text)).unwrap_or_else(|| panic!("no `{text}`:\n{output}"))
    };
    let second =
        |line: &str| line[11..19].split(':').fold(0, |sum, part| sum * 60 + part.parse::<u32>().unwrap());
    assert!(second(find(text)) <= second(find(" resumed ")) + 2, "{output}");
    find(text).to_string()
}

#[test]
fn a_resumed_drain_repeats_what_blocks_it() {
    for options in ["", "--verbose"] {
        let kup = killed_at(
            "{\n drain\n reboot always=true\n wait healthy\n uncordon\n }",
            "--fault F29@w1",
            "step_slow",
        );
        let resumed = kup.run(&format!("resume --yes {options}")).exits(3);
        let line = said_at_once(&resumed.stdout, "w1 waits drain: ");
        assert!(line.contains("it has finalizers") && line.ends_with("(last known reason)"), "{line}");

        // The line has no event, because the recorded events of released runs must not change.
        assert!(!journal(&run_dir(&kup)).contains("last known"));
    }
}

#[test]
fn a_resumed_soak_says_when_it_ends() {
    let kup = killed_at(&format!("{{\n {TOUCH}\n soak 20m\n }}"), "", "the end of the soak");
    said_at_once(&kup.run("resume --yes").exits(0).stdout, "waits soak 20m: the end of the soak at ");
}

#[test]
fn a_resumed_canary_soak_says_when_it_ends_unless_the_run_is_rolled_back() {
    let each = format!("canary=1 soak=30m {{\n {TOUCH} {{ undo {{ run command \"rm /tmp/mark\" }} }}\n }}");
    let closed = r#""scope_closed","scope":"work/w1""#;
    let resumed = killed_at(&each, "", closed).run("resume --yes").exits(0);
    said_at_once(&resumed.stdout, "- waits work/each: the canary soak ends in 30m");

    let rolled_back = killed_at(&each, "", closed).run("rollback --yes").exits(0);
    assert!(!rolled_back.stdout.contains("canary soak"), "{}", rolled_back.stdout);
}

#[test]
fn a_resumed_retry_says_when_it_starts() {
    let kup = killed_at(
        "{\n read command \"cat /etc/missing\" { retry 2 backoff 5m..5m }\n }",
        "",
        "attempt_failed",
    );
    said_at_once(&kup.run("resume --yes").stdout, "the next attempt, in ");
}

#[test]
fn a_resumed_run_repeats_its_window_and_its_approval() {
    let kup =
        killed_at(&format!("{{\n window \"daily 02:00-03:00 UTC\"\n {TOUCH}\n }}"), "", "window_awaited");
    said_at_once(
        &kup.run("resume --yes").exits(0).stdout,
        "waits work/w1: for the maintenance window daily 02:00-03:00 UTC",
    );

    let kup = killed_at(&format!("{{\n {TOUCH} {{ approve \"ready?\" }}\n }}"), "", "approval_asked");
    said_at_once(&kup.run("resume --yes").exits(3).stdout, "ready?");
}
