//! At a terminal, kup asks for a missing decision instead of refusing the run.

use crate::support::Kup;
use crate::support::terminal::Terminal;

const CLUSTER: &str =
    "version = \"v1.36.8\"\ncontrol_plane = 1\netcd_patch = \"3.6.11\"\n[[pool]]\nname = \"w\"\ncount = 2\n";

const UPGRADE: &str = "kup upgrade v1.37.3 --sim c.toml";

const DELETE: &str = "Delete the data in these emptyDirs?";

const CONFIRM: &str = "[d]etails or [y/N]";

/// Returns a cluster whose workloads have an emptyDir. The first one also has a budget that never releases its only pod.
fn kup(kind: &str, workloads: usize) -> Kup {
    let mut shape = CLUSTER.to_string();
    for number in 1..=workloads {
        shape += &format!("[[workload]]\nname = \"app{number:02}\"\nkind = \"{kind}\"\nemptydir = true\n");
    }
    shape += "[[budget]]\nname = \"app01\"\nmin_available = 1\n";
    Kup::new().with("c.toml", shape)
}

#[test]
fn a_yes_covers_what_was_listed_and_shows_the_option_for_the_next_time() {
    // `surge` is only offered if it doubles no other workload.
    let kup = kup("Deployment", 2);
    let shape = std::fs::read_to_string(kup.path("c.toml")).unwrap();
    let kup = kup.with("c.toml", shape.replace("\"app02\"\n", "\"app02\"\nreplicas = 2\n"));
    let Some(terminal) = Terminal::open(&kup, (80, 24), UPGRADE) else { return };
    terminal.shows("Start a surge pod before each eviction?");
    terminal.types("y");
    let screen = terminal.shows(DELETE);
    assert!(screen.contains("Next time, pass `--set surge=true` to skip this question."), "{screen}");
    assert!(screen.contains("\n  default/app02  "), "{screen}");

    terminal.types("y");
    let screen = terminal.shows(CONFIRM);
    assert!(terminal.scrolled().contains("--accept data-loss@default/app02"), "{screen}");
    assert!(screen.contains("2 workloads will lose emptyDir data"), "{screen}");
    assert!(!kup.state().join("runs").exists(), "an answer must not start the run");

    terminal.types("y");
    terminal.shows("exit 0");
    kup.run("show --json").prints("\"drain surge=true");
    kup.run("status").prints("accepted: data-loss@default/app02 by tester").prints("confirmed at the prompt");
}

#[test]
fn only_the_answer_all_covers_future_workloads() {
    let kup = kup("Deployment", 1);
    let Some(terminal) = Terminal::open(&kup, (100, 40), &format!("{UPGRADE} --set surge=true")) else {
        return;
    };
    terminal.shows(&format!("{DELETE} [a]ll (also future workloads) or [y/N]"));
    terminal.types("all");
    assert!(terminal.shows(CONFIRM).contains("`--set emptydir=delete`"));

    terminal.types("y");
    terminal.shows("exit 0");
    kup.run("show --json").prints("drain emptydir=delete surge=true");
}

#[test]
fn an_offer_that_settles_a_warning_comes_below_the_plan() {
    let kup = Kup::new();
    let Some(terminal) = Terminal::open(&kup, (80, 40), "kup upgrade v1.37.3 --sim 3+2@v1.36.8") else {
        return;
    };
    let screen = terminal.shows("Patch etcd to 3.6.11 first");
    assert!(screen.contains("! etcd 3.6.8") && screen.contains("\nImpact "), "{screen}");

    terminal.types("y");
    let screen = terminal.shows(CONFIRM);
    let (_, new_plan) = screen.split_once("Next time, pass `--set etcd_patch=3.6.11`").unwrap();
    assert!(new_plan.contains("Settings  etcd_patch=") && !new_plan.contains("! etcd"), "{screen}");
}

#[test]
fn a_long_list_comes_on_request_and_a_no_refuses_the_run() {
    let kup = kup("Deployment", 12);
    let Some(terminal) = Terminal::open(&kup, (80, 50), &format!("{UPGRADE} --set surge=true")) else {
        return;
    };
    let screen = terminal.shows("[l]ist, [a]ll (also future workloads) or [y/N]");
    assert!(screen.contains("12 workloads") && !screen.contains("app12"), "{screen}");

    terminal.types("l");
    assert!(terminal.shows("default/app12").contains(DELETE));
    terminal.types("n");
    terminal.shows("nothing was changed\nexit 4");
    let next = "kup upgrade v1.37.3 --set surge=true --sim c.toml --accept data-loss@default/app01";
    assert!(terminal.scrolled().contains(next), "{}", terminal.scrolled());
}

#[test]
fn kup_neither_asks_nor_assumes_if_the_user_has_decided_or_an_answer_cannot_help() {
    let cases = [
        ("Deployment", "--yes"),
        ("Deployment", "--dry-run"),
        ("Deployment", "--set emptydir=refuse"),
        ("StatefulSet", ""),
    ];
    for (kind, options) in cases {
        let kup = kup(kind, 1);
        let Some(terminal) = Terminal::open(&kup, (80, 24), &format!("{UPGRADE} {options}")) else { return };
        terminal.shows("exit 4");
        let all = terminal.scrolled();
        assert!(all.contains("blocked: ") && !all.contains("[y/N]"), "{kind} {options}:\n{all}");
    }
}

#[test]
fn the_list_of_versions_knows_that_only_decisions_are_missing() {
    let kup = kup("Deployment", 1);
    kup.run("upgrade --sim c.toml")
        .exits(0)
        .says("(surge=true): kup plan v1.37.")
        .says("--set surge=true --sim c.toml --accept data-loss@default/app01 --why \"...\"\n");

    let Some(terminal) = Terminal::open(&kup, (80, 24), "kup upgrade --sim c.toml") else { return };
    let screen = terminal.shows("exit 0");
    assert!(
        screen.contains("1 minor   ready after 2 questions") && screen.contains(" --sim c.toml\nexit 0"),
        "{screen}"
    );
}
