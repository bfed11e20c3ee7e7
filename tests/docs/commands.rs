//! Generates `docs/commands.md` from the help of the program.

use expect_test::expect_file;

use crate::support::Kup;

const START: &str = "# Commands

<!-- tests/docs/commands.rs generates this page from the help of kup. -->

This page lists each command with its options. `kup COMMAND --help` prints the same text for one command. All commands \
also take the [global options](#global-options). [Troubleshooting](troubleshooting.md#exit-codes) explains the exit codes.
";

/// A list in the help, such as the options. Each row has a name and its description.
struct List {
    title: String,
    rows: Vec<(String, String)>,
}

#[test]
fn the_reference_has_each_command_and_option_of_the_program() {
    let kup = Kup::new();
    let mut overview = String::from("\n| group | commands |\n| --- | --- |\n");
    let mut sections = String::new();
    for List { title, rows } in lists(&help(&kup, "kup")).iter().take_while(|list| list.title != "Options") {
        let title = if title == "Commands" { "Main commands" } else { title };
        let links: Vec<String> = rows.iter().map(|(name, _)| format!("[{name}](#kup-{name})")).collect();
        overview += &format!("| {title} | {} |\n", links.join(", "));
        sections += &format!("\n## {title}\n");
        sections.extend(rows.iter().map(|(name, _)| section(&kup, &format!("kup {name}"))));
    }
    let global = table(&lists(&help(&kup, "kup status")), &["Global options"]);
    let page = format!("{START}{overview}{sections}\n## Global options\n{global}");
    expect_file!["../../docs/commands.md"].assert_eq(&page);
}

fn help(kup: &Kup, command: &str) -> String {
    let words: Vec<&str> = command.split(' ').skip(1).chain(["-h"]).collect();
    kup.run_args(&words).exits(0).stdout
}

/// Describes a command, and then each of its actions.
fn section(kup: &Kup, command: &str) -> String {
    let help = help(kup, command);
    let (about, rest) = help.split_once("\n\nUsage: ").unwrap();
    let about = about.replace('\n', " ");
    let usage = rest.lines().next().unwrap();
    let lists = lists(rest);
    let options = table(&lists, &["Arguments", "Options"]);
    let mut text = format!("\n### {command}\n\n{about}.\n\n```text\n{usage}\n```\n{options}");
    let actions = lists.iter().filter(|list| list.title == "Commands").flat_map(|list| &list.rows);
    for (action, _) in actions.filter(|(name, _)| name != "help") {
        text += &section(kup, &format!("{command} {action}"));
    }
    text
}

fn table(lists: &[List], titles: &[&str]) -> String {
    let rows = lists.iter().filter(|list| titles.contains(&list.title.as_str())).flat_map(|list| &list.rows);
    let mut text = String::new();
    for (name, about) in rows.filter(|(name, _)| name != "-h, --help") {
        assert!(!about.is_empty(), "`{name}` has no help");
        text += &format!("| `{name}` | {}. |\n", about.replace('|', "\\|"));
    }
    if text.is_empty() { text } else { format!("\n| argument or option | meaning |\n| --- | --- |\n{text}") }
}

fn lists(help: &str) -> Vec<List> {
    /// The further lines of a description are indented more than any name.
    const CONTINUED: &str = "       ";
    let list = |paragraph: &str| {
        let (title, lines) = paragraph.split_once(":\n")?;
        let mut rows: Vec<(String, String)> = Vec::new();
        for line in lines.lines() {
            let text = line.trim();
            if line.starts_with(CONTINUED) {
                let (_, about) = rows.last_mut().unwrap();
                *about = format!("{about} {text}").trim().to_string();
            } else {
                let (name, about) = text.split_once("  ").unwrap_or((text, ""));
                rows.push((name.to_string(), about.trim().to_string()));
            }
        }
        Some(List { title: title.to_string(), rows })
    };
    help.split("\n\n").filter_map(list).collect()
}
