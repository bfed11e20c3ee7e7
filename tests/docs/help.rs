//! The help of the command line: its first screen, the short and the long help of each command, and its whole text.

use expect_test::expect_file;

use crate::support::Kup;

/// A list in the help, such as the options. Each row has a name and its description.
pub(super) struct List {
    pub(super) title: String,
    pub(super) rows: Vec<(String, String)>,
}

/// Returns what a command, such as `kup runs prune`, prints with an option.
pub(super) fn help_of(kup: &Kup, command: &str, option: &str) -> String {
    let words: Vec<&str> = command.split(' ').skip(1).chain([option]).collect();
    kup.run_args(&words).exits(0).stdout
}

/// Returns the lists of a help, without its examples.
pub(super) fn lists(help: &str) -> Vec<List> {
    help.split("\n\n").filter_map(list).filter(|list| list.title != "Examples").collect()
}

fn list(paragraph: &str) -> Option<List> {
    /// The further lines of a description are indented more than any name.
    const CONTINUED: &str = "       ";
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
}

/// Returns the groups of commands.
pub(super) fn groups(kup: &Kup) -> Vec<List> {
    lists(&kup.run("help --all").exits(0).stdout)
        .into_iter()
        .take_while(|list| list.title != "Options")
        .collect()
}

/// Returns the actions of a command, such as `kup runs prune` for `kup runs`.
pub(super) fn actions(kup: &Kup, command: &str) -> Vec<String> {
    let lists = lists(&help_of(kup, command, "--help"));
    let rows = lists.iter().filter(|list| list.title == "Commands").flat_map(|list| &list.rows);
    rows.filter(|(name, _)| name != "help").map(|(name, _)| format!("{command} {name}")).collect()
}

/// Returns `kup`, and each command with its actions.
pub(super) fn all_commands(kup: &Kup) -> Vec<String> {
    let mut commands = vec!["kup".to_string()];
    for (name, _) in groups(kup).iter().flat_map(|group| &group.rows) {
        let command = format!("kup {name}");
        let actions = actions(kup, &command);
        commands.push(command);
        commands.extend(actions);
    }
    commands
}

fn at_80_columns() -> Kup {
    Kup::new().env("COLUMNS", "80")
}

#[test]
fn the_first_screen_has_three_examples_and_the_commands_of_an_upgrade() {
    let kup = Kup::new();
    let help = kup.run("--help").exits(0).stdout;

    let names: Vec<String> =
        lists(&help).into_iter().flat_map(|list| list.rows).map(|(name, _)| name).collect();
    assert_eq!(names, ["upgrade", "plan", "run", "status", "why", "logs", "resume", "rollback", "doc"]);
    assert_eq!(help.matches("\n  kup ").count(), 3, "{help}");

    assert_eq!(kup.run("-h").exits(0).stdout, help);
    assert_eq!(kup.run("help").exits(0).stdout, help);
    // A script that has lost its command must still fail.
    assert_eq!(kup.run("").exits(2).stderr, help);
}

#[test]
fn each_short_help_fits_on_one_screen_with_the_prompt() {
    let kup = at_80_columns();
    for command in all_commands(&kup) {
        let help = help_of(&kup, &command, "-h");
        assert!(help.lines().count() < 24 && help.lines().all(|row| row.len() <= 80), "{help}");
    }
}

#[test]
fn the_long_help_has_the_options_that_the_short_one_omits() {
    let kup = Kup::new();
    let short = help_of(&kup, "kup upgrade", "-h");
    let long = help_of(&kup, "kup upgrade", "--help");

    for option in ["--ticket", "--fault", "--key", "--state-dir"] {
        assert!(long.contains(option) && !short.contains(option), "{option}");
    }
    for line in ["help upgrade", "help upgrade --all", "upgrade -h --all"] {
        assert_eq!(kup.run(line).exits(0).stdout, long, "{line}");
    }
    assert_eq!(kup.run("--help --all").exits(0).stdout, kup.run("help --all").exits(0).stdout);
    kup.run("help upgrad --all").exits(2).says("upgrad");
}

/// `commands.md` has the options of the long help.
#[test]
fn the_help_has_the_expected_text() {
    let kup = at_80_columns();
    let mut text = format!("--- kup help --all ---\n{}", kup.run("help --all").exits(0).stdout);
    for command in all_commands(&kup) {
        text += &format!("\n--- {command} -h ---\n{}", help_of(&kup, &command, "-h"));
    }
    expect_file!["help.txt"].assert_eq(&text);
}
