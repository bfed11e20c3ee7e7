//! The cause of each fault of the simulator is in every view of its run. `faults.txt` has the table, and describes its format.

use std::fs;
use std::path::PathBuf;

use sim::Fault;
use sim::faults::FaultKind;

use crate::cli::watch::live_page;
use crate::support::{Kup, repository, side_by_side, tier};

/// The height of a small terminal.
const SCREEN: usize = 24;

/// A row of the table.
struct Row {
    command: String,
    fault: Fault,
    end: String,
    /// Empty unless a step fails.
    root_cause: String,
    cause: String,
}

fn folder() -> PathBuf {
    repository().join("tests/recovery/causes")
}

fn rows() -> Vec<Row> {
    let table = fs::read_to_string(folder().join("faults.txt")).unwrap();
    let mut command = "";
    let mut rows = Vec::new();
    for line in table.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some(next) = line.strip_prefix("kup ") {
            command = next;
            continue;
        }
        let mut words = line.split_whitespace();
        let fault = Fault::parse(words.next().unwrap()).unwrap();
        let end = words.next().unwrap().to_string();
        let root_cause = if end == "fails" { words.next().unwrap() } else { "" }.to_string();
        let cause = words.collect::<Vec<&str>>().join(" ");
        rows.push(Row { command: format!("{command} --fault {fault} --yes"), fault, end, root_cause, cause });
    }
    rows
}

/// Returns the text of the first section of a page. A reader must not have to search in its log.
fn top(page: &str) -> String {
    let entities = [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&amp;", "&")];
    let section = page.split_once("<body>").unwrap().1.split_once("</section>").unwrap().0;
    entities.iter().fold(section.to_string(), |text, (entity, plain)| text.replace(entity, plain))
}

/// Returns what is wrong with the root cause of a run, or with the time until it has failed.
fn wrong_root_cause(kup: &Kup, row: &Row) -> Option<String> {
    if row.root_cause.is_empty() {
        return None;
    }
    let status = kup.run("status --json").json().remove(0);
    let cause = &status["culprits"][0];
    let name = cause["name"].as_str().filter(|name| !name.is_empty()).or(cause["kind"].as_str());
    let named =
        format!("{}{}", name.unwrap_or_default(), if cause["waiting_helps"] == false { "!" } else { "" });
    if named != row.root_cause.trim_end_matches('*') {
        return Some(format!("the culprit is {named}, and not {}", row.root_cause));
    }

    let events = kup.run("show --json").json();
    let failed = events.iter().find(|event| event["type"] == "step_failed")?;
    let start =
        events.iter().find(|event| event["type"] == "attempt_started" && event["step"] == failed["step"])?;
    let seconds = (failed["at"].as_u64()? - start["at"].as_u64()?) / 1000;
    (row.root_cause.ends_with('!') && seconds > 120)
        .then(|| format!("waiting cannot help, but the step has waited for {seconds}s"))
}

/// Runs a row, and returns what is wrong.
fn mistakes(row: &Row, exit: i32) -> Vec<String> {
    let kup = Kup::new();
    for file in fs::read_dir(folder()).unwrap().map(Result::unwrap) {
        fs::copy(file.path(), kup.path("").join(file.file_name())).unwrap();
    }
    let ran = kup.run(&row.command);
    let lines: Vec<&str> = ran.stderr.lines().collect();
    let screen = lines[lines.len().saturating_sub(SCREEN)..].join("\n");
    if ran.code != exit || ran.stderr.contains(&format!("{} did not occur", row.fault)) {
        return vec![format!("kup {}: exit code {}\n{screen}", row.command, ran.code)];
    }
    if let Some(mistake) = wrong_root_cause(&kup, row) {
        return vec![format!("{}: {mistake}\n{screen}", row.fault)];
    }
    let views = match row.end.as_str() {
        "fails" | "loses" => vec![
            ("the last screen", screen),
            ("kup status", kup.run("status").stdout),
            ("kup why", kup.run("why").stdout),
            ("the report", top(&kup.run("report").stdout)),
            ("the live page", top(&live_page(&kup))),
        ],
        "passes" => vec![("the log", ran.stderr + &ran.stdout)],
        _ => vec![("the last screen", screen)],
    };
    let lacking = views.iter().filter(|(_, text)| !text.contains(&row.cause));
    lacking
        .map(|(view, text)| format!("{}: `{}` is not in {view}:\n{text:.3000}", row.fault, row.cause))
        .collect()
}

#[track_caller]
fn check(end: &str, exit: i32) {
    let mut rows = rows();
    rows.retain(|row| row.end == end);
    let rows = tier::sample(rows, 4);
    let wrong = side_by_side(&rows, |row| mistakes(row, exit));
    assert!(!rows.is_empty() && wrong.is_empty(), "{}", wrong.join("\n\n"));
}

#[test]
fn every_fault_has_a_row() {
    let rows = rows();
    let missing: Vec<FaultKind> =
        FaultKind::all().filter(|kind| rows.iter().all(|row| row.fault.kind != *kind)).collect();
    assert!(missing.is_empty(), "add {missing:?} to tests/recovery/causes/faults.txt");
    for Row { fault, end, cause, .. } in &rows {
        assert!(
            ["fails", "loses", "blocks", "refuses", "passes", "crashes"].contains(&end.as_str()),
            "{fault}"
        );
        assert!(!cause.is_empty(), "{fault}");
    }
}

#[test]
fn the_cause_of_a_failed_step_or_a_lost_node_is_in_every_view() {
    check("fails", 3);
    check("loses", 0);
}

#[test]
fn the_cause_of_a_run_that_does_not_start_or_crashes_is_on_the_last_screen() {
    check("blocks", 4);
    check("refuses", 8);
    check("crashes", 3);
}

#[test]
fn a_run_gets_past_the_other_faults() {
    check("passes", 0);
}

#[test]
fn kup_why_ends_with_the_line_of_the_log_also_if_the_run_has_continued() {
    let kup = Kup::new();
    let run = "upgrade v1.37.3 --sim 1+3@v1.36.8 --set failures=1 --set batch=2 --fault F23@w2 --with std/chat --yes";
    let cause = "<- last error: failed to parse kubelet flag: unknown flag: --pod-infra-container-image";
    let ran = kup.run(run).exits(3).says(cause);
    let message =
        ran.stdout.lines().find(|line| line.contains("kup waits: `workers/w2` failed, and no other"));
    assert!(message.is_some_and(|message| message.contains(cause)), "{}", ran.stdout);
    kup.run("why w2").exits(0).prints(&format!("{cause}\nhint: "));
}
