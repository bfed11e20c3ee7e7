//! Runs the `console` blocks of the manual on simulated clusters. `UPDATE_EXPECT=1` rewrites their output.
//!
//! - Lines that start with `$ ` are commands. A page's commands run in order, in one directory, in a terminal.
//! - The lines below a command are its complete output. `[y/N] y` answers a question.
//! - A command that fails needs `$ echo $?` after it.
//! - A `kup`, `toml` or `yaml` block whose first line is a comment with a file name, such as `# restart.kup`, is a file
//!   in that directory.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::Command;

use regex::{Captures, Regex};

use super::{blocks_of, documents};
use crate::support::{Kup, binary, side_by_side, snapshot, tool};

/// The manual shows this directory instead of the test's temporary one.
const DIRECTORY: &str = "/srv/upgrade";

#[test]
fn every_example_in_the_documents_has_the_current_output() {
    if !tool::has(&["script"]) {
        return;
    }
    let wrong = side_by_side(&documents(), |page| wrong_examples(page));
    assert!(wrong.is_empty(), "{}\n`UPDATE_EXPECT=1` rewrites outdated output", wrong.join("\n\n"));
}

/// Runs the examples of a page, and describes those with outdated output or an unexpected exit code.
fn wrong_examples(page: &Path) -> Vec<String> {
    // The snapshot is for examples that restore etcd, because a simulated cluster writes no files to this machine.
    let mut kup = Kup::new().env("NO_COLOR", "1").env("LANG", "C.UTF-8").with("etcd.db", snapshot());
    let mut wrong = Vec::new();
    let mut code = 0;

    for (place, language, block) in blocks_of(page) {
        if language != "console" {
            let name = block.lines().next().and_then(|line| line.strip_prefix("# "));
            if let Some(name) = name.filter(|name| is_file_name(name)) {
                kup = kup.with(name, &block);
            }
            continue;
        }

        assert!(block.starts_with("$ "), "{place}: the first line must be a command");
        let examples: Vec<&str> = block[2..].split("\n$ ").collect();
        let mut current = String::new();
        for (i, example) in examples.iter().enumerate() {
            let (command, shown) = example.split_once('\n').unwrap_or((example, ""));
            let line = format!("(exit {code})\n{command}");
            let output;
            (code, output) = at_terminal(&kup, &line, shown.matches("[y/N] y").count());
            if code != 0 && !examples.get(i + 1).is_some_and(|next| next.starts_with("echo $?")) {
                wrong.push(format!("{place}: `{command}` exits with {code}:\n{output}"));
            }
            current += format!("$ {command}\n{}", without_dated_warnings(&output)).trim_end();
            current.push('\n');
        }

        if comparable(&current) == comparable(&block) {
            continue;
        }
        if std::env::var_os("UPDATE_EXPECT").is_some() {
            let fenced = |text: &str| format!("```console\n{text}```");
            let text = fs::read_to_string(page).unwrap();
            fs::write(page, text.replacen(&fenced(&block), &fenced(&current), 1)).unwrap();
        } else {
            wrong.push(format!("{place}: the output is now:\n{current}"));
        }
    }
    wrong
}

/// Removes the warnings that appear as the built-in tables age, so that the test passes on any date.
fn without_dated_warnings(output: &str) -> String {
    let warning = Regex::new(r"(?m)^warning: .*\n(?: {3,}\S.*\n)*").unwrap();
    let kept = warning.replace_all(output, |found: &Captures| {
        let text = found[0].split_whitespace().collect::<Vec<_>>().join(" ");
        let is_dated = text.contains("support ended") || text.contains("`kup tables`");
        if is_dated { String::new() } else { found[0].to_string() }
    });
    kept.into_owned()
}

/// Masks what differs between runs: run IDs, dates, clock times and hashes. These also move the line breaks.
fn comparable(output: &str) -> String {
    let varying = Regex::new(
        r"(?x) \d{8}-\d{6}-[0-9a-f]{4} | \d{4}-\d\d-\d\d | \d\d:\d\d(:\d\d)? | \b[0-9a-f]{8,}\b
        | \b(Mon|Tue|Wed|Thu|Fri|Sat|Sun)\b",
    );
    varying.unwrap().replace_all(output, "*").split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn only_ids_and_dates_may_differ_from_the_manual() {
    let shown = "run 20261121-120305-4f2a paused at 12:03\nw1 done 3s\n";
    let same = |output: &str| comparable(&without_dated_warnings(output)) == comparable(shown);

    assert!(same("run 20270101-090000-0b1c paused at 09:00\nw1 done 3s\n"));
    assert!(same(&format!("warning: v1.37: its support\n         ended on 2027-10-28\n{shown}")));
    assert!(!same(&format!("warning: w1 is cordoned\n{shown}")));
    assert!(!same("run 20261121-120305-4f2a paused at 12:03\nw1 done 4s\n"));
    assert!(!same("run 20261121-120305-4f2a paused at 12:03\n...\n"));
}

fn is_file_name(text: &str) -> bool {
    !text.contains(' ') && [".kup", ".toml", ".yaml"].iter().any(|ending| text.ends_with(ending))
}

/// Runs shell commands at a terminal, where `kup` is the tested binary, and answers some questions with yes. Returns the
/// exit code and the output. The terminal has no size, so there is no live view.
pub(super) fn at_terminal(kup: &Kup, commands: &str, answers: usize) -> (i32, String) {
    let script = format!("kup() {{ \"{}\" \"$@\"; }}\n{commands}\n", binary());
    fs::write(kup.path(".commands"), script).unwrap();
    let options = ["-E", "never", "-qec", "bash .commands", "/dev/null"];
    let mut child = kup.speak(Command::new("script").args(options));
    child.stdin.take().unwrap().write_all("y\n".repeat(answers).as_bytes()).unwrap();
    let ran = kup.ended(child);
    // The terminal does not show the answers.
    let shown = ran.stdout.replace("[y/N] ", "[y/N] y\n");
    let shown = shown.replace(kup.path("").to_str().unwrap().trim_end_matches('/'), DIRECTORY);
    let lines: Vec<&str> = shown.trim_end().lines().map(str::trim_end).collect();
    (ran.code, lines.join("\n"))
}
