//! `kup runs` reads no journal that has not changed, and never shows an outdated state.

use std::fs;

use super::*;

const UPGRADE: &str = "upgrade v1.34.2 --sim 1+2@v1.33.4 --yes";

/// Returns the state of each run, and how many journals kup has read for the list.
fn listed(kup: &Kup) -> (Vec<String>, usize) {
    let ran = kup.run("runs").exits(0);
    let states = ran.stdout.lines().map(|line| line.split_whitespace().nth(1).unwrap().to_string());
    (states.collect(), ran.stderr.matches("reading the journal").count())
}

#[test]
fn the_list_follows_each_change_of_a_run() {
    let kup = Kup::new().env("KUP_LOG", "kup_runtime::journal=debug");
    kup.run(UPGRADE).exits(0);
    kup.run(&format!("{UPGRADE} --fault F23@w2")).exits(3);
    assert_eq!(listed(&kup), (vec!["done".into(), "paused".into()], 0));

    kup.run("abort --why test --yes").exits(0);
    assert_eq!(listed(&kup).0, ["done", "failed"]);
    assert_eq!(listed(&kup).1, 0);

    let first = kup.run("runs").stdout.split_whitespace().next().unwrap().to_string();
    let folder = kup.state().join("runs").join(first);
    fs::write(folder.join("listing.json"), "{\"source\":").unwrap();
    assert_eq!(listed(&kup), (vec!["done".into(), "failed".into()], 1));

    // The damage keeps the size of the file.
    let journal = fs::read_to_string(folder.join("journal.jsonl")).unwrap();
    fs::write(folder.join("journal.jsonl"), journal.replacen("run_started", "run_stopped", 1)).unwrap();
    assert_eq!(listed(&kup).0, ["unreadable", "failed"]);
}
