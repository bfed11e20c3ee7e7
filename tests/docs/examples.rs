//! Runs each example in the help, at a terminal. An example for a real cluster gets `--sim`.

use std::collections::BTreeSet;

use operations::options::sim::{EXAMPLE_TARGET, EXAMPLE_VERSION};

use super::console::at_terminal;
use super::help::{all_commands, help_of};
use crate::support::{Kup, side_by_side, tool};

/// The commands that would read the cluster of the kubeconfig.
const WITH_CLUSTER: [&str; 6] = ["upgrade", "plan", "run", "rehearse", "rbac", "capture"];

/// The beginnings of the examples that ask before they change something.
const ASKING: [&str; 10] = [
    "upgrade v",
    "run ",
    "resume",
    "rollback",
    "approve",
    "abort",
    "takeover",
    "fleet run",
    "update s",
    "remove",
];

/// The beginnings of some examples, and the function of `scenes.sh` that prepares them. The first match counts.
const SCENES: [(&[&str], &str); 17] = [
    (&["resume --without", "rollback --node", "skip", "abort"], "broken_worker"),
    (&["runs unpack"], "packed_run"),
    (&["status", "why", "logs", "watch", "report", "show", "runs"], "broken_worker"),
    (&["resume", "retry"], "repaired_worker"),
    (&["takeover"], "unpacked_run"),
    (&["rollback", "approve"], "open_rollback_window"),
    (&["pause"], "running_run"),
    (&["hosts"], "inventory"),
    (&["check-apis"], "manifests"),
    (&["run playbook", "check", "fmt", "test"], "playbook"),
    (&["fleet manifests"], "fleet_with_jobs"),
    (&["fleet open"], "closed_wave"),
    (&["fleet"], "fleet"),
    (&["add"], "repository"),
    (&["update", "remove"], "package"),
    (&["lsp"], "editor"),
    (&["mcp"], "agent"),
];

#[test]
fn every_example_in_the_help_succeeds() {
    if !tool::has(&["script"]) {
        return;
    }
    let kup = Kup::new();
    let mut examples = BTreeSet::new();
    for command in all_commands(&kup) {
        examples.extend(examples_of(&kup, &command));
    }

    let wrong = side_by_side(&Vec::from_iter(examples), |example| Vec::from_iter(failure(example)));

    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

/// Returns the examples with which the help of a command begins, without `kup` and their comments.
fn examples_of(kup: &Kup, command: &str) -> Vec<String> {
    let help = help_of(kup, command, "-h");
    let rows = help.split("\n\n").nth(1).and_then(|paragraph| paragraph.strip_prefix("Examples:\n"));
    let rows = rows.unwrap_or_else(|| panic!("add examples for `{command}` to src/cli/help.toml"));

    let mut examples = Vec::new();
    for row in rows.lines() {
        let (line, _) = row.trim().split_once("  # ").expect(row);
        assert!(line.starts_with(command), "`{line}` is not an example of `{command}`");
        examples.push(line["kup ".len()..].trim_end().to_string());
    }
    examples
}

/// Runs an example in its scene. Returns the output unless it succeeds.
fn failure(example: &str) -> Option<String> {
    let shape = format!("1+2@{EXAMPLE_VERSION}");
    let kup = Kup::new()
        .with("scenes.sh", include_str!("scenes.sh"))
        .env("SHAPE", &shape)
        .env("TARGET", EXAMPLE_TARGET);
    let begins_with = |starts: &[&str]| starts.iter().any(|start| example.starts_with(start));
    let scene = SCENES.iter().find(|(starts, _)| begins_with(starts)).map_or("true", |(_, scene)| scene);

    let mut line = format!("kup {example}");
    if WITH_CLUSTER.contains(&example.split(' ').next()?) && !example.contains("--sim") {
        line += &format!(" --sim {shape}");
    }

    let script = format!(". ./scenes.sh\nset -e\n{scene}\n{line}");
    let (code, output) = at_terminal(&kup, &script, usize::from(begins_with(&ASKING)));
    if code == 0 { None } else { Some(format!("`{line}` exits with {code} after `{scene}`:\n{output}")) }
}
