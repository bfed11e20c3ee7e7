//! Checks the documentation: every kup code block must be valid, kup must accept every command line, and every example
//! must have the current output.
//!
//! Commands for real clusters are in `sh` blocks. Examples are in `console` blocks, which [`console`] describes.

mod commands;
mod console;
mod examples;
mod help;
mod language;
mod settings;
mod versions;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::terminal::Terminal;
use crate::support::{Kup, binary, repository};

#[test]
fn every_shipped_playbook_is_valid() {
    for file in fs::read_dir(repository().join("playbooks")).unwrap() {
        let path = file.unwrap().path();
        if path.extension().is_some_and(|e| e == "kup") {
            let ran = Kup::new().run_args(&["check", path.to_str().unwrap()]).exits(0);
            assert_eq!(ran.stderr, "", "{}: a shipped playbook must have no warnings", path.display());
        }
    }
}

#[test]
fn every_shipped_playbook_and_module_is_formatted() {
    let folders = ["stdlib", "playbooks"].map(|f| repository().join(f).display().to_string());
    let ran = Kup::new().run_args(&["fmt", "--check", &folders[0], &folders[1]]);
    assert_eq!(ran.code, 0, "run `kup fmt stdlib playbooks`:\n{}{}", ran.stdout, ran.stderr);
}

#[test]
fn every_playbook_in_the_documents_is_valid() {
    for (place, language, text) in blocks() {
        // A block without a playbook is a fragment. The tests of the language check those.
        if language == "kup" && text.lines().any(|l| l.starts_with("playbook ")) {
            let ran = Kup::new().with("block.kup", &text).run("check block.kup");
            assert_eq!(ran.code, 0, "{place}:\n{text}\n{}", ran.stderr);
        }
    }
}

#[test]
fn every_hosts_file_in_the_documents_is_valid() {
    let blocks =
        blocks().into_iter().filter(|(_, language, text)| language == "toml" && text.contains("[[host]]"));
    let read = blocks
        .map(|(place, _, text)| stdlib::hosts::parse(&text).map(|_| place.clone()).map_err(|e| (place, e)));
    let read: Result<Vec<String>, _> = read.collect();
    assert!(read.as_ref().is_ok_and(|places| !places.is_empty()), "{read:?}");
}

#[test]
fn every_command_line_in_the_documents_is_valid() {
    let kup = Kup::new();
    for (place, language, text) in blocks() {
        for line in text.lines() {
            let line = match language.as_str() {
                "console" => line.strip_prefix("$ ").unwrap_or_default(),
                "sh" | "bash" => line,
                _ => continue,
            };
            // Only kup runs, and not the other commands of the line.
            let ends = [" #", " | ", " > ", " < ", " && "].iter().filter_map(|mark| line.find(mark));
            let line = &line[..ends.min().unwrap_or(line.len())];
            if line.starts_with("kup ") {
                // Even with `--help` at the end, clap rejects unknown options.
                let script = format!("kup() {{ \"{}\" \"$@\" --help; }}\n{line}", binary());
                let ran = kup.output(Command::new("bash").args(["-c", &script]));
                assert_eq!(ran.code, 0, "{place}: `{line}`\n{}", ran.stderr);
            }
        }
    }
}

#[test]
fn every_link_in_the_documents_leads_to_a_file_and_its_heading() {
    for page in documents() {
        let text = fs::read_to_string(&page).unwrap();
        let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains("://")) {
            let (path, heading) = link.split_once('#').unwrap_or((link, ""));
            let file = if path.is_empty() { page.clone() } else { page.parent().unwrap().join(path) };
            let is_there = file.exists() && (heading.is_empty() || has_heading(&file, heading));
            assert!(is_there, "{} links to `{link}`", page.display());
        }
    }
}

/// Returns whether a page has the heading that a link names after its `#`.
fn has_heading(page: &Path, anchor: &str) -> bool {
    let text = fs::read_to_string(page).unwrap().to_lowercase().replace(['`', ',', ':'], "");
    let mut headings = text.lines().filter(|line| line.starts_with('#'));
    headings.any(|line| line.trim_start_matches(['#', ' ']).replace(' ', "-") == anchor)
}

/// Returns the fenced code blocks of all documents: the place, the language and the text.
fn blocks() -> Vec<(String, String, String)> {
    documents().iter().flat_map(|page| blocks_of(page)).collect()
}

fn blocks_of(page: &Path) -> Vec<(String, String, String)> {
    let mut found = Vec::new();
    let text = fs::read_to_string(page).unwrap();
    let mut open: Option<(usize, String, String)> = None;
    for (i, line) in text.lines().enumerate() {
        match (&mut open, line.trim_start().strip_prefix("```")) {
            (None, Some(language)) => open = Some((i + 1, language.trim().to_string(), String::new())),
            (Some(_), Some(_)) => {
                if let Some((start, language, text)) = open.take() {
                    found.push((format!("{}:{start}", page.display()), language, text));
                }
            }
            (Some((.., text)), None) => text.push_str(&format!("{line}\n")),
            (None, None) => {}
        }
    }
    found
}

fn documents() -> Vec<PathBuf> {
    let mut found = Vec::new();
    for folder in ["", "docs", "dsl"] {
        let entries = fs::read_dir(repository().join(folder)).unwrap();
        found.extend(entries.map(|e| e.unwrap().path()).filter(|p| p.extension().is_some_and(|e| e == "md")));
    }
    found
}

#[test]
fn the_playbooks_in_the_readme_and_the_guide_change_nothing_in_a_second_run() {
    for page in ["README.md", "docs/write-a-playbook.md"] {
        let mut playbooks = blocks_of(&repository().join(page));
        // A command without a guard is a change in every run.
        playbooks.retain(|(_, language, text)| {
            language == "kup" && text.contains("\nplaybook ") && !text.contains("run command")
        });
        assert!(!playbooks.is_empty(), "{page}");

        for (place, _, text) in playbooks {
            let kup = Kup::new().with("p.kup", &text);
            let mut first = kup.run("run p.kup --sim 1+3@v1.36.8 --yes --json");
            let run = kup.run("status --json").json().remove(0)["run"].as_str().unwrap().to_string();
            if text.contains("approve") {
                first = kup.run(&format!("approve {run} --yes --json"));
            }
            assert!(first.exits(0).json().iter().any(|event| event["changed"] == true), "{place}");

            let second = kup.run(&format!("run p.kup --sim run:{run} --yes --json")).exits(0).json();
            assert_eq!(second.iter().find(|event| event["changed"] == true), None, "{place}");
        }
    }
}

#[test]
fn the_guide_shows_every_step_of_a_new_upgrade() {
    let guide = fs::read_to_string(repository().join("docs/write-a-playbook.md")).unwrap();
    let template = fs::read_to_string(repository().join("src/commands/new/upgrade.kup")).unwrap();
    let stages = &template[template.find("\nstage ").unwrap()..template.find("\non failure ").unwrap()];

    let mut rest = guide.as_str();
    for line in stages.lines() {
        let code = line.split_once('#').map_or(line, |(code, _)| code).trim();
        rest = rest.split_once(code).unwrap_or_else(|| panic!("the guide lacks `{code}`")).1;
    }
}

#[test]
fn the_first_command_in_the_readme_upgrades_the_simulated_cluster_without_a_warning() {
    let blocks = blocks_of(&repository().join("README.md"));
    let commands: Vec<&str> = blocks[0].2.lines().collect();
    assert_eq!(commands[1], "tests/run.sh");
    let arguments = commands[0].strip_prefix("cargo run --release --locked -- ").expect("one command");
    let playbook = "playbooks/kubeadm-minor.kup";
    assert!(arguments.starts_with(&format!("run {playbook} ")), "{arguments}");
    let kup = Kup::new().with(playbook, fs::read(repository().join(playbook)).unwrap());

    let ran = kup.run(arguments).exits(0).prints("w5 done uncordon");

    assert!(!ran.stderr.contains("warning") && !ran.stderr.contains("newer patch"), "{}", ran.stderr);
}

#[test]
fn the_picture_in_the_readme_shows_the_current_output() {
    let svg = fs::read_to_string(repository().join("docs/run.svg")).unwrap();
    let mut rows: Vec<String> = Vec::new();
    for line in svg.lines().filter(|line| line.starts_with("<text ")) {
        let pieces = line.split('<').map(|piece| piece.split_once('>').map_or(piece, |(_, text)| text));
        let text: String = pieces.collect();
        rows.push(text.replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "&"));
    }

    let kup = Kup::new().with("prod-eu.toml", include_str!("prod-eu.toml"));
    let command = rows[0].strip_prefix("$ ").expect("a command");
    let Some(terminal) = Terminal::open(&kup, (80, 24), command) else { return };
    terminal.shows("[y/N]");
    terminal.types("y");
    terminal.shows("exit 3");

    // Dates, times and the names of runs differ, and with them the ends of the rows.
    let words = |rows: &[String]| {
        let all = rows.iter().flat_map(|row| row.split_whitespace());
        all.filter(|word| !word.contains(|c: char| c.is_ascii_digit())).collect::<Vec<_>>().join(" ")
    };
    let pictured = format!("{} exit", words(&rows[1..]));
    assert_eq!(pictured, words(&terminal.rows()), "`tests/docs/picture.py` draws the picture again");
}

#[test]
fn every_path_in_the_developer_documents_exists() {
    for path in ["ARCHITECTURE.md", "CONTRIBUTING.md"].map(|name| repository().join(name)) {
        let page = path.display();
        let text = fs::read_to_string(&path).unwrap();
        let quoted = text.split('`').skip(1).step_by(2);
        let is_path =
            |w: &&str| w.contains('/') && w.chars().all(|c| c.is_alphanumeric() || "/_.-".contains(c));
        let places: Vec<&str> = quoted.filter(is_path).collect();
        assert!(!places.is_empty(), "{page} names places");
        for place in places {
            assert!(repository().join(place).exists(), "{page} names `{place}`, which does not exist");
        }
    }
}
