//! Runs the commands that kup suggests. kup must accept every `next:` line in the directory where it was
//! printed. One of them must continue the run, or a hint must say what to repair manually.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use super::playbooks::{REHEARSALS, Rehearsal};
use crate::support::simulation::{CONFIG_MAP, CONFIGURATION};
use crate::support::{Kup, Ran, binary, side_by_side, snapshot, tier};

/// One case in this number is tested, unless `KUP_NEXT` contains another number; 1 tests all. Because the
/// number is a prime, all playbooks and faults are covered.
const STEP: usize = 31;

/// The faults to test, each on both kinds of nodes.
const FAULTS: [&str; 25] = [
    "F02", "F03", "F10", "F11", "F12", "F13", "F14", "F16", "F23", "F26", "F32", "F33", "F37", "F39", "F40",
    "F41", "F43", "F44", "F52", "F53", "F54", "F55", "F56", "F57", "F58",
];

/// A playbook on a cluster with a fault.
struct Case {
    rehearsal: &'static Rehearsal,
    fault: String,
}

impl Case {
    /// Returns the environment, and the command that starts the run.
    fn begin(&self) -> (Kup, Vec<String>) {
        let shape = self.rehearsal.shapes[0].0;
        let kup = Kup::new().with("c.yaml", CONFIGURATION).with("config-map.yaml", CONFIG_MAP);
        let kup = kup.with("s.db", snapshot()).with("shape.toml", shape);
        let mut words =
            vec!["run".to_string(), format!("std/{}", self.rehearsal.playbook), "--yes".to_string()];
        let shape = if shape.contains('=') { "shape.toml" } else { shape };
        words.extend(["--sim".to_string(), shape.to_string(), "--fault".to_string(), self.fault.clone()]);
        for (name, value) in self.rehearsal.given() {
            words.extend(["--set".to_string(), format!("{name}={value}")]);
        }
        (kup, words)
    }

    /// Runs all suggested commands, and returns the errors.
    fn wrong(&self) -> Vec<String> {
        let (kup, words) = self.begin();
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        let ran = kup.run_args(&words);
        if ran.code == 0 || ran.stderr.contains("the cluster has no node") {
            return Vec::new();
        }
        let status = kup.run("status");
        let why = kup.run("why");
        let said = format!("{}\n{}\n{}", ran.stderr, status.stdout, why.stdout);
        let mut wrong = Vec::new();
        let mut leads = said.lines().any(|line| line.trim_start().starts_with("hint: "));
        let proposed: BTreeSet<&str> =
            said.lines().filter_map(|line| line.trim_start().strip_prefix("next: ")).collect();
        for command in &proposed {
            let (typed, after) = type_it(&kup, command);
            match typed.code {
                0 => leads = true,
                3..=6 => leads |= after != failures(&status),
                code => wrong.push(format!("`{command}` ends with {code}: {}", last(&typed.stderr))),
            }
        }
        for value in values(&said) {
            if !proposed.iter().any(|command| command.contains(&value)) {
                wrong.push(format!("no command takes `{value}`"));
            }
        }
        if !leads {
            wrong.push(format!("nothing leads on: {}", last(&said)));
        }
        wrong
            .iter()
            .map(|wrong| format!("{} with {}: {wrong}", self.rehearsal.playbook, self.fault))
            .collect()
    }
}

/// Runs a command on a copy of the stored runs. Also returns the steps that have failed afterwards.
fn type_it(kup: &Kup, command: &str) -> (Ran, Vec<String>) {
    let copy = tempfile::tempdir().unwrap();
    let to = copy.path().display().to_string();
    if kup.state().exists() {
        copy_folder(&kup.state(), copy.path());
    }
    let asks = ["run", "resume", "rollback", "takeover"];
    let yes =
        if asks.iter().any(|verb| command.starts_with(&format!("kup {verb} "))) { " --yes" } else { "" };
    let line = format!("{}{yes} --state-dir {to}", command.replacen("kup", &binary(), 1));
    let typed = kup.output(Command::new("sh").args(["-c", &line]));
    let status = kup.output(Command::new(binary()).args(["status", "--state-dir", &to]));
    (typed, failures(&status))
}

fn copy_folder(from: &Path, to: &Path) {
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() {
            std::fs::create_dir_all(&to).unwrap();
            copy_folder(&from, &to);
        } else if from.is_file() {
            std::fs::copy(&from, &to).unwrap();
        }
    }
}

/// Returns the lines of a status that report failed steps.
fn failures(status: &Ran) -> Vec<String> {
    status.stdout.lines().filter(|line| line.contains('✗')).map(str::to_string).collect()
}

/// Returns the values that hints suggest, such as `emptydir=delete`.
fn values(said: &str) -> BTreeSet<String> {
    let hints = said.lines().filter_map(|line| line.trim_start().strip_prefix("hint: "));
    let words = hints.flat_map(|hint| hint.split(|c: char| c.is_whitespace() || "`,;()".contains(c)));
    let is_value = |word: &&str| {
        let plain = |text: &str| !text.is_empty() && text.chars().all(|c| c.is_ascii_lowercase() || c == '_');
        word.split_once('=').is_some_and(|(name, value)| plain(name) && plain(value))
    };
    words.filter(is_value).map(str::to_string).collect()
}

fn last(text: &str) -> String {
    let lines: Vec<&str> = text.lines().filter(|line| !line.is_empty()).collect();
    lines[lines.len().saturating_sub(4)..].join(" / ")
}

#[test]
fn every_suggested_command_works_and_continues_the_run() {
    let mut cases: Vec<Case> = Vec::new();
    for rehearsal in &REHEARSALS {
        for (i, fault) in FAULTS.iter().enumerate() {
            let node = ["w1", "cp1", "cp2"][i % 3];
            cases.push(Case { rehearsal, fault: format!("{fault}@{node}") });
        }
    }
    let cases = match std::env::var("KUP_NEXT").ok().and_then(|step| step.parse::<usize>().ok()) {
        Some(step) => cases.into_iter().step_by(step.max(1)).collect(),
        None => tier::sample(cases.into_iter().step_by(STEP), 6),
    };
    let wrong = side_by_side(&cases, Case::wrong);
    assert!(wrong.is_empty(), "{} of {} cases:\n{}", wrong.len(), cases.len(), wrong.join("\n"));
}

#[test]
fn a_run_without_a_worker_suggests_commands_that_finish_it() {
    let begin = "run std/kubeadm-minor --sim 3+2@v1.33.4 --set target=v1.34.2 --yes --fault";
    // The new kube-proxy does not start on w1, so the run pauses before the workers. Without w1, it reaches them.
    let kup = Kup::new();
    kup.run(&format!("{begin} F52@w1")).exits(3);
    kup.run("resume --without w1 --yes").prints("w2 begins drain");
    // w1 stays cordoned, so there is no room to drain w2.
    let kup = Kup::new();
    kup.run(&format!("{begin} F23@w1")).exits(3);
    let ran = kup.run("resume --without w1 --yes").exits(3);
    let mut suggested = ran.stderr.lines().filter_map(|line| line.strip_prefix("next: kup "));
    let next = suggested.find(|command| command.ends_with("--without w2"));
    let next = next.unwrap_or_else(|| panic!("{}", last(&ran.stderr)));
    kup.run(&format!("{next} --yes")).exits(0);
    // An autoscaler has deleted w2, so the run has nothing left to do there.
    let kup = Kup::new();
    kup.run(&format!("{begin} F57@w2")).exits(3);
    kup.run("resume --without w1 --yes").exits(0).prints("w2 is no longer in the cluster");
}
