//! Generates `docs/commands.md` from the help of the program.

use expect_test::expect_file;

use super::help::{List, actions, all_commands, groups, help_of, lists};
use crate::support::Kup;

const START: &str = "# Commands

<!-- tests/docs/commands.rs generates this page from the help of kup. -->

This page lists every command and its options. Options that several commands accept are described once, under \
[shared options](#shared-options), and all commands accept the [global options](#global-options). \
`kup COMMAND --help` describes everything for one command, with examples. \
See also the [exit codes](troubleshooting.md#exit-codes).
";

/// The name of an argument or option, and its description.
type Row = (String, String);

#[test]
fn the_reference_has_each_command_and_option_of_the_program() {
    let kup = Kup::new();
    let shared = shared_rows(&kup);
    let mut sections = String::new();
    for List { title, rows } in &groups(&kup) {
        let title = if title == "Commands" { "Main commands" } else { title };
        sections += &format!("\n## {title}\n");
        sections.extend(rows.iter().map(|(name, _)| section(&kup, &format!("kup {name}"), &shared)));
    }
    let shared = list(&shared);
    let global = list(&rows_of(&help_of(&kup, "kup status", "--help"), &["Global options"]));
    let page = format!("{START}{sections}\n## Shared options\n{shared}\n## Global options\n{global}");
    expect_file!["../../docs/commands.md"].assert_eq(&page);
}

/// Finds the arguments and options that have the same name and description in several commands.
fn shared_rows(kup: &Kup) -> Vec<Row> {
    let mut counted: Vec<(Row, usize)> = Vec::new();
    for command in all_commands(kup) {
        if !command.starts_with("kup ") {
            continue;
        }
        for row in rows_of(&help_of(kup, &command, "--help"), &["Arguments", "Options"]) {
            match counted.iter().position(|(known, _)| *known == row) {
                Some(index) => counted[index].1 += 1,
                None => counted.push((row, 1)),
            }
        }
    }
    counted.into_iter().filter(|(_, commands)| *commands > 1).map(|(row, _)| row).collect()
}

/// Describes a command, and then each of its actions. Shared options are only listed by name.
fn section(kup: &Kup, command: &str, shared: &[Row]) -> String {
    let help = help_of(kup, command, "--help");
    let (about, rest) = help.split_once("\n\nExamples:\n").unwrap();
    let (_examples, rest) = rest.split_once("\n\nUsage: ").unwrap();

    let about = about.replace('\n', " ");
    let usage = rest.lines().next().unwrap();
    let (common, own): (Vec<Row>, Vec<Row>) =
        rows_of(rest, &["Arguments", "Options"]).into_iter().partition(|row| shared.contains(row));
    let options = list(&own);

    let mut text = format!("\n### {command}\n\n{about}.\n\n```text\n{usage}\n```\n{options}");
    if !common.is_empty() {
        let names: Vec<String> =
            common.iter().map(|(name, _)| format!("`{}`", without_value(name))).collect();
        text += &format!("\n[Shared options](#shared-options): {}.\n", names.join(", "));
    }
    text.extend(actions(kup, command).iter().map(|action| section(kup, action, shared)));
    text
}

/// Returns `--set` for `--set <NAME=VALUE>`, and `--yes` for `-y, --yes`. An argument keeps its name.
fn without_value(name: &str) -> &str {
    name.split(' ').find(|word| word.starts_with("--")).unwrap_or(name)
}

/// Returns the rows of the help lists with these titles.
fn rows_of(help: &str, titles: &[&str]) -> Vec<Row> {
    let wanted = lists(help).into_iter().filter(|list| titles.contains(&list.title.as_str()));
    wanted.flat_map(|list| list.rows).filter(|(name, _)| name != "-h, --help").collect()
}

fn list(rows: &[Row]) -> String {
    let text: String = rows.iter().map(|row| item(row) + "\n").collect();
    if text.is_empty() { text } else { format!("\n{text}") }
}

/// Returns a list item, as on the page of settings.
fn item((name, about): &Row) -> String {
    assert!(!about.is_empty(), "`{name}` has no help");
    format!("- `{name}`: {about}.")
}
