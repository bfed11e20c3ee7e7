//! Generates `docs/commands.md` from the help of the program.

use expect_test::expect_file;

use super::help::{List, actions, groups, help_of, lists};
use crate::support::Kup;

const START: &str = "# Commands

<!-- tests/docs/commands.rs generates this page from the help of kup. -->

This page lists each command with its options. `kup COMMAND --help` prints the same text for one command. All commands \
also take the [global options](#global-options). [Troubleshooting](troubleshooting.md#exit-codes) explains the exit codes.
";

#[test]
fn the_reference_has_each_command_and_option_of_the_program() {
    let kup = Kup::new();
    let mut overview = String::from("\n| group | commands |\n| --- | --- |\n");
    let mut sections = String::new();
    for List { title, rows } in &groups(&kup) {
        let title = if title == "Commands" { "Main commands" } else { title };
        let links: Vec<String> = rows.iter().map(|(name, _)| format!("[{name}](#kup-{name})")).collect();
        overview += &format!("| {title} | {} |\n", links.join(", "));
        sections += &format!("\n## {title}\n");
        sections.extend(rows.iter().map(|(name, _)| section(&kup, &format!("kup {name}"))));
    }
    let global = table(&lists(&help_of(&kup, "kup status", "--help")), &["Global options"]);
    let page = format!("{START}{overview}{sections}\n## Global options\n{global}");
    expect_file!["../../docs/commands.md"].assert_eq(&page);
}

/// Describes a command, and then each of its actions.
fn section(kup: &Kup, command: &str) -> String {
    let help = help_of(kup, command, "--help");
    let (about, rest) = help.split_once("\n\nExamples:\n").unwrap();
    let (examples, rest) = rest.split_once("\n\nUsage: ").unwrap();

    let about = about.replace('\n', " ");
    let usage = rest.lines().next().unwrap();
    let examples: String = examples.lines().map(|line| format!("{}\n", line.trim_start())).collect();
    let options = table(&lists(rest), &["Arguments", "Options"]);

    let mut text = format!("\n### {command}\n\n{about}.\n\n```text\n{usage}\n\n{examples}```\n{options}");
    text.extend(actions(kup, command).iter().map(|action| section(kup, action)));
    text
}

fn table(lists: &[List], titles: &[&str]) -> String {
    let rows = lists.iter().filter(|list| titles.contains(&list.title.as_str())).flat_map(|list| &list.rows);
    let mut text = String::new();
    for (name, about) in rows.filter(|(name, _)| name != "-h, --help") {
        assert!(!about.is_empty(), "`{name}` has no help");
        text += &format!("| `{}` | {}. |\n", name.replace('|', "\\|"), about.replace('|', "\\|"));
    }
    if text.is_empty() { text } else { format!("\n| argument or option | meaning |\n| --- | --- |\n{text}") }
}
