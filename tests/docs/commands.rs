//! Generates `docs/commands.md` from the help of the program.

use expect_test::expect_file;

use super::help::{List, actions, all_commands, groups, help_of, lists};
use crate::support::Kup;

const START: &str = "# Commands

<!-- tests/docs/commands.rs generates this page from the help of kup. -->

This page lists every command and its options. Options that several commands accept are described once, under \
[shared options](#shared-options), and all commands accept the [global options](#global-options). \
`kup COMMAND --help` describes everything for one command. See also the [exit codes](troubleshooting.md#exit-codes).
";

/// The name of an argument or option, and its description.
type Row = (String, String);

/// The rows that several commands have in common, each with the names of those commands.
type Shared = Vec<(Row, Vec<String>)>;

#[test]
fn the_reference_has_each_command_and_option_of_the_program() {
    let kup = Kup::new();
    let shared = shared_rows(&kup);
    let mut overview = String::from("\n| group | commands |\n| --- | --- |\n");
    let mut sections = String::new();
    for List { title, rows } in &groups(&kup) {
        let title = if title == "Commands" { "Main commands" } else { title };
        let links: Vec<String> = rows.iter().map(|(name, _)| format!("[{name}](#kup-{name})")).collect();
        overview += &format!("| {title} | {} |\n", links.join(", "));
        sections += &format!("\n## {title}\n");
        sections.extend(rows.iter().map(|(name, _)| section(&kup, &format!("kup {name}"), &shared)));
    }
    let shared = shared_table(&shared);
    let global = table(&rows_of(&help_of(&kup, "kup status", "--help"), &["Global options"]));
    let page =
        format!("{START}{overview}{sections}\n## Shared options\n{shared}\n## Global options\n{global}");
    expect_file!["../../docs/commands.md"].assert_eq(&page);
}

/// Finds the arguments and options that have the same name and description in several commands.
fn shared_rows(kup: &Kup) -> Shared {
    let mut all = Shared::new();
    for command in all_commands(kup) {
        let Some(name) = command.strip_prefix("kup ") else { continue };
        for row in rows_of(&help_of(kup, &command, "--help"), &["Arguments", "Options"]) {
            match all.iter().position(|(known, _)| *known == row) {
                Some(index) => all[index].1.push(name.to_string()),
                None => all.push((row, vec![name.to_string()])),
            }
        }
    }
    all.retain(|(_, commands)| commands.len() > 1);
    all
}

/// Describes a command, and then each of its actions. Shared options are only listed by name.
fn section(kup: &Kup, command: &str, shared: &Shared) -> String {
    let help = help_of(kup, command, "--help");
    let (about, rest) = help.split_once("\n\nExamples:\n").unwrap();
    let (examples, rest) = rest.split_once("\n\nUsage: ").unwrap();

    let about = about.replace('\n', " ");
    let usage = rest.lines().next().unwrap();
    let examples: String = examples.lines().map(|line| format!("{}\n", line.trim_start())).collect();
    let (common, own): (Vec<Row>, Vec<Row>) = rows_of(rest, &["Arguments", "Options"])
        .into_iter()
        .partition(|row| shared.iter().any(|(known, _)| known == row));
    let options = table(&own);

    let mut text = format!("\n### {command}\n\n{about}.\n\n```text\n{usage}\n\n{examples}```\n{options}");
    if !common.is_empty() {
        let names: Vec<String> = common.iter().map(|(name, _)| format!("`{name}`")).collect();
        text += &format!("\n[Shared options](#shared-options): {}.\n", names.join(", "));
    }
    text.extend(actions(kup, command).iter().map(|action| section(kup, action, shared)));
    text
}

/// Returns the rows of the help lists with these titles.
fn rows_of(help: &str, titles: &[&str]) -> Vec<Row> {
    let wanted = lists(help).into_iter().filter(|list| titles.contains(&list.title.as_str()));
    wanted.flat_map(|list| list.rows).filter(|(name, _)| name != "-h, --help").collect()
}

fn table(rows: &[Row]) -> String {
    let text: String = rows.iter().map(|row| cells(row) + "\n").collect();
    if text.is_empty() { text } else { format!("\n| argument or option | meaning |\n| --- | --- |\n{text}") }
}

fn shared_table(shared: &Shared) -> String {
    let mut text = String::from("\n| argument or option | meaning | commands |\n| --- | --- | --- |\n");
    for (row, commands) in shared {
        text += &format!("{} {} |\n", cells(row), commands.join(", "));
    }
    text
}

fn cells((name, about): &Row) -> String {
    assert!(!about.is_empty(), "`{name}` has no help");
    format!("| `{}` | {}. |", name.replace('|', "\\|"), about.replace('|', "\\|"))
}
