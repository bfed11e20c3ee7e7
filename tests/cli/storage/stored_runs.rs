//! Stored runs: deleting old ones, and exporting a run to another computer.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, SystemTime};

use crate::cli::run_id;
use crate::support::Kup;
use crate::support::terminal::Terminal;

const APP: &str = r#"
use std/validate
playbook "Touch and fail"
stage one { each node in workers { cordon } }
stage two { check versions are=v1.99.0 }
"#;

const GOOD: &str = "playbook \"Look\"\nstage one { each node in workers { cordon } }\n";

fn mode(path: impl AsRef<std::path::Path>) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn a_terminal_gets_a_table_of_runs_and_a_pipe_gets_plain_rows() {
    let playbook =
        "playbook \"Look\"\nparam note: string\nstage s { read command \"echo ${note}\" on=local }\n";
    let kup = Kup::new().with("look.kup", playbook.replace("Look", &"Look again ".repeat(12)));
    kup.run("run look.kup --yes --set note=x --sim 1+1@v1.33.4").exits(0);
    let listed = &kup.run("runs --json").json()[0];
    assert_eq!(listed["from_version"], "v1.33.4");
    assert!(listed["started"].as_str().unwrap().ends_with('Z'), "{listed}");
    let (run, user) = (listed["run"].as_str().unwrap(), listed["user"].as_str().unwrap());
    let piped = kup.run("runs").stdout;
    assert!(piped.starts_with(run) && piped.lines().count() == 1, "{piped}");

    let Some(terminal) = Terminal::open(&kup, (200, 20), "kup runs") else { return };
    let screen = terminal.shows("exit 0");
    let rows: Vec<Vec<&str>> = screen.lines().map(|row| row.split_whitespace().collect()).collect();
    assert_eq!(rows[0], ["RUN", "STATE", "CLUSTER", "PLAYBOOK", "FROM", "USER"]);
    assert!(rows[1].starts_with(&[run, "done"]) && rows[1].ends_with(&["v1.33.4", user]), "{screen}");
    assert!(!screen.contains("note=x") && screen.lines().all(|row| row.chars().count() <= 120), "{screen}");
}

#[test]
fn a_report_on_a_terminal_goes_to_a_new_file() {
    let kup = Kup::new();
    kup.run("run std/etcd-backup --yes --sim 1+1@v1.33.4").exits(0);
    let name = format!("kup-report-{}", kup.run("runs --json").json()[0]["run"].as_str().unwrap());
    let kup = kup.with(&format!("{name}.html"), "mine");

    let Some(terminal) = Terminal::open(&kup, (100, 20), "kup report") else { return };
    assert_eq!(terminal.shows("exit 0"), format!("saved the report to {name}-2.html\nexit 0\n"));
    let read = |file: String| fs::read_to_string(kup.path(&file)).unwrap();
    assert_eq!(read(format!("{name}.html")), "mine");
    assert_eq!(read(format!("{name}-2.html")), kup.run("report").prints("</html>").stdout);
}

#[test]
fn a_packed_run_can_continue_on_another_machine() {
    let kup = Kup::new().with("app.kup", APP);
    kup.run("run app.kup --yes --sim 1+2@v1.33.4 --accept rehearsal-failure@check-versions --why test")
        .exits(3);
    let name = run_id(&kup);
    kup.run(&format!("runs pack {name} run.kuprun")).exits(0).says("continue the run on one machine only");
    kup.run(&format!("runs pack {name} run.kuprun")).exits(8).says("run.kuprun");
    assert_eq!(mode(kup.path("run.kuprun")), 0o600);
    kup.run("runs unpack run.kuprun").exits(2).says("already exists");

    let packed = fs::read(kup.path("run.kuprun")).unwrap();
    let other = Kup::new().with("run.kuprun", &packed);
    other.run("runs unpack run.kuprun").exits(0).says(&format!("next: kup takeover {name}"));
    let folder = other.state().join("runs").join(&name);
    assert_eq!(mode(&folder), 0o700);
    for file in ["plan.json", "journal.jsonl", "simulation.jsonl"] {
        assert_eq!(mode(folder.join(file)), 0o600, "{file}");
    }
    other.run("status").exits(0).prints("state: paused");
    other.run_args(&["skip", "check-versions", "--why", "seen"]).exits(0);
    other.run(&format!("takeover {name} --yes")).exits(0);
}

#[test]
fn an_invalid_packed_run_is_refused() {
    let kup = Kup::new().with("app.kup", APP);
    kup.run("run app.kup --yes --sim 1+1@v1.33.4 --accept rehearsal-failure@check-versions --why test")
        .exits(3);
    let name = run_id(&kup);
    kup.run(&format!("runs pack {name} good")).exits(0);
    let good = fs::read(kup.path("good")).unwrap();
    let text = String::from_utf8(good.clone()).unwrap();
    let other = Kup::new()
        .with("short", &good[..good.len() - 1])
        .with("changed", text.replacen("Touch and fail", "Touch and file", 1))
        .with("outside", text.replacen(&name, "../../etc", 1))
        .with("stranger", text.replacen("\"plan.json\"", "\"../x.json\"", 1))
        .with("later", text.replacen("\"v\":1", "\"v\":2", 1))
        .with("text", "hello\nworld\n");
    for (file, why) in [
        ("short", "it is truncated"),
        ("changed", "does not match its checksum"),
        ("outside", "its run ID is invalid"),
        ("stranger", "it contains the unexpected file `../x.json`"),
        ("later", "it has format version 2"),
        ("text", "its header is unreadable"),
    ] {
        other.run(&format!("runs unpack {file}")).exits(2).says(why);
    }
    other.run("runs").exits(0).says("no runs yet");
}

#[test]
fn the_last_of_two_runs_of_one_second_is_known_by_its_plan() {
    let kup = Kup::new().with("app.kup", APP).with("good.kup", GOOD);
    let paused = "20261121-120305-ffff";
    let done = "20261121-120305-0000";
    let saved = |run: &str, ms: u64| {
        let plan = fs::File::open(kup.state().join("runs").join(run).join("plan.json")).unwrap();
        plan.set_modified(SystemTime::UNIX_EPOCH + Duration::from_millis(1_795_262_585_000 + ms)).unwrap();
    };
    for (playbook, code, run, ms) in [("app.kup", 3, paused, 200), ("good.kup", 0, done, 700)] {
        kup.run(&format!(
            "run {playbook} --yes --sim 1+1@v1.33.4 --accept rehearsal-failure@check-versions --why test"
        ))
        .exits(code);
        let mut folders =
            fs::read_dir(kup.state().join("runs")).unwrap().map(|folder| folder.unwrap().path());
        let folder = folders.find(|folder| !folder.ends_with(paused)).unwrap();
        fs::rename(&folder, folder.with_file_name(run)).unwrap();
        saved(run, ms);
    }
    let listed = kup.run("runs --json").exits(0).json();
    assert_eq!([&listed[0]["run"], &listed[1]["run"]], [paused, done]);
    kup.run("status").exits(0).prints("state: done");
    saved(paused, 900);
    kup.run("status").exits(0).prints("state: paused");
    // Nothing shows which run is the last one.
    saved(paused, 700);
    for command in ["status", "why", "why w1", "resume --yes", "rollback --yes"] {
        kup.run(command).exits(2).says(paused).says(done).says("hint: specify a run ID");
    }
    kup.run(&format!("rollback {paused} --yes")).exits(0);
    kup.run(&format!("status {done}")).exits(0).prints("state: done");
}

#[test]
fn prune_removes_only_old_finished_runs() {
    let kup = Kup::new().with("app.kup", APP).with("good.kup", GOOD);
    kup.run("run app.kup --yes --sim 1+1@v1.33.4 --accept rehearsal-failure@check-versions --why test")
        .exits(3);
    for _ in 0..3 {
        kup.run("run good.kup --yes --sim 1+1@v1.33.4").exits(0);
    }
    let runs = |kup: &Kup| kup.run("runs").exits(0).stdout.lines().count();
    assert_eq!(runs(&kup), 4);
    kup.run("runs prune").exits(0).says("0 runs removed");
    let ran = kup.run("runs prune --keep 1").exits(0).says("2 runs removed");
    assert_eq!(ran.stdout.matches("removed 20").count(), 2);
    assert_eq!(runs(&kup), 2);
    kup.run("runs prune --keep 0").exits(0).says("1 run removed");
    kup.run("runs").exits(0).prints("paused");
    let left = || fs::read_dir(kup.state().join("runs")).unwrap().count();
    assert_eq!(left(), 1, "the directories must be deleted");
    // These directories remain if kup is killed before its run has started.
    for (run, age) in [("20990101-000000-0000", 0), ("20990101-000000-0001", 120)] {
        let folder = kup.state().join("runs").join(run);
        fs::create_dir(&folder).unwrap();
        fs::write(folder.join("journal.jsonl"), "").unwrap();
        let then = SystemTime::now() - Duration::from_secs(age);
        fs::File::open(&folder).unwrap().set_modified(then).unwrap();
    }
    kup.run("status").exits(0).prints("state: paused");
    kup.run("runs prune").exits(0);
    assert_eq!(left(), 2, "a new directory can belong to a run that is starting");
}
