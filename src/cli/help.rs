//! The help of the command line. `kup --help` and `kup COMMAND -h` have what most people need, on one screen.
//! `kup help --all` and `kup COMMAND --help` have the rest.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use clap::error::ErrorKind;
use clap::{Arg, Command, CommandFactory};
use operations::Exit;
use serde::Deserialize;

use crate::cli::args::Args;
use crate::layout::{Layout, padded};
use crate::style::{BOLD, DIM, RESET};

/// The width of the list of commands. clap does not wrap a template.
const COLUMNS: usize = 80;

/// The groups of `kup help --all`, each with its commands. `kup --help` has only the first one.
const GROUPS: [(&str, &str); 7] = [
    ("Commands", "upgrade plan run status why logs resume rollback doc"),
    ("Prepare and rehearse", "hosts rbac check-apis rehearse capture tables"),
    ("Control a run", "approve pause retry skip abort takeover"),
    ("Inspect runs", "watch report show runs"),
    ("Upgrade multiple clusters", "fleet"),
    ("Write playbooks", "new check fmt test add update remove explain"),
    ("Shells, editors and agents", "completion man lsp mcp"),
];

/// The entries of `help.toml` by their commands, such as `kup runs prune`.
static ENTRIES: LazyLock<BTreeMap<String, HelpEntry>> =
    LazyLock::new(|| toml::from_str(include_str!("help.toml")).expect("a test reads it"));

/// What the help of a command has besides its options. `help.toml` describes the fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HelpEntry {
    examples: Vec<(String, String)>,
    usual: Option<Vec<String>>,
}

/// Replaces the help of clap by that of kup, and returns other errors as they are. `words` are those after `kup`.
///
/// kup reads the command line a second time for this, so that no other command spends time on the help.
pub(crate) fn instead_of(error: clap::Error, words: &[String]) -> clap::Error {
    let has = |word: &str| words.iter().any(|other| other == word);
    let is_help =
        matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand);
    // The command `help` of clap has no options, so it takes `--all` for the name of a command.
    let wants_all = has("--all") && (is_help || has("help") && error.kind() == ErrorKind::InvalidSubcommand);
    if !is_help && !wants_all {
        return error;
    }

    let mut kup = Args::command();
    // This gives the global options to each command.
    kup.build();
    let template = if wants_all { all_commands(&kup) } else { first_screen(&kup) };
    let is_short = has("-h") && !wants_all;
    let kup = kup.help_template(template).mut_subcommands(|command| with_help(command, "kup", is_short));

    let words = words.iter().map(String::as_str).filter(|word| *word != "--all");
    kup.try_get_matches_from(std::iter::once("kup").chain(words)).err().unwrap_or(error)
}

/// Returns the template of `kup --help`.
fn first_screen(kup: &Command) -> String {
    format!(
        "{}\n{}\n\
         Use `kup COMMAND -h` for a command's examples and common options.\n\
         Use `kup help --all` for all commands, global options and exit codes.",
        beginning("kup"),
        group(kup, GROUPS[0])
    )
}

/// Returns the template of `kup help --all`.
fn all_commands(kup: &Command) -> String {
    let groups = GROUPS.map(|one| group(kup, one)).join("\n");
    let exit_codes = Layout::new(COLUMNS, false).line(&Exit::table());
    format!("{}\n{groups}\n{BOLD}Options:{RESET}\n{{options}}\n\n{exit_codes}", beginning("kup"))
}

/// Lists the commands of a group, because clap has no groups for commands.
fn group(kup: &Command, (title, names): (&str, &str)) -> String {
    let mut text = format!("{BOLD}{title}:{RESET}\n");
    for command in names.split(' ').filter_map(|name| kup.find_subcommand(name)) {
        let about = command.get_about().cloned().unwrap_or_default();
        let name = format!("  {BOLD}{:<10}{RESET}  ", command.get_name());
        text += &(Layout::new(COLUMNS, false).wrap(&name, &about.to_string()) + "\n");
    }
    text
}

/// Returns the beginning of each template: the purpose of the command, its examples and its usage.
fn beginning(name: &str) -> String {
    let examples = &ENTRIES[name].examples;
    let width = examples.iter().map(|(line, _)| line.len()).max().unwrap_or(0);

    let mut text = format!("{{about}}\n\n{BOLD}Examples:{RESET}\n");
    for (line, purpose) in examples {
        // The purpose is a comment, so that a person can copy the whole row.
        text += &format!("  {}  {DIM}# {purpose}{RESET}\n", padded(line, width));
    }
    text + "\n{usage-heading} {usage}\n"
}

/// Gives its help to a command and to its actions. `parent` has the words before its name.
fn with_help(mut command: Command, parent: &str, is_short: bool) -> Command {
    let name = format!("{parent} {}", command.get_name());
    // Only the command `help` of clap has no entry.
    let Some(entry) = ENTRIES.get(&name) else { return command };

    let mut template = beginning(&name) + "\n{all-args}";
    if is_short {
        command = command.mut_args(|arg| shortened(arg, entry));
        template += &format!("\n\nUse `{name} --help` for all options.");
    }
    command.help_template(template).mut_subcommands(|action| with_help(action, &name, is_short))
}

/// Adapts an option to `-h`, which has only the usual ones, each with the first part of its description.
fn shortened(mut arg: Arg, entry: &HelpEntry) -> Arg {
    if arg.is_positional() && arg.get_id() == "target" {
        return arg.hide(true);
    }
    let Some(long) = arg.get_long() else { return arg };
    let is_usual = match &entry.usual {
        Some(usual) => usual.iter().any(|name| name == long),
        None => !arg.is_global_set() && long != "help",
    };
    if !is_usual {
        return arg.hide(true);
    }

    // A global option joins those of the command, at their end.
    if arg.is_global_set() {
        arg = arg.help_heading(None).display_order(usize::MAX);
    }
    let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
    arg.help(first_part(&help).to_string())
}

/// Returns a description up to its first semicolon, its second sentence or its default.
fn first_part(help: &str) -> &str {
    let mut end = help.len();
    for mark in ["; ", ". ", " [default"] {
        let mut places = help.match_indices(mark).map(|(place, _)| place);
        if let Some(place) = places.find(|place| !help[..*place].ends_with("e.g")) {
            end = end.min(place);
        }
    }
    &help[..end]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_in_one_group() {
        for name in Args::command().get_subcommands().map(Command::get_name) {
            let found = GROUPS.iter().flat_map(|(_, names)| names.split(' ')).filter(|one| *one == name);
            assert_eq!(found.count(), 1, "add `{name}` to one of the GROUPS");
        }
    }

    #[test]
    fn every_entry_names_a_command_and_its_options() {
        let mut kup = Args::command();
        kup.build();
        for (name, entry) in ENTRIES.iter() {
            let mut words = name.split(' ').skip(1);
            let command = words.try_fold(&kup, |command, word| command.find_subcommand(word)).expect(name);
            for option in entry.usual.iter().flatten() {
                let is_known = command.get_arguments().any(|arg| arg.get_long() == Some(option));
                assert!(is_known, "`{name}` has no option `--{option}`");
            }
        }
    }

    #[test]
    fn an_example_does_not_end_the_first_part_of_a_description() {
        assert_eq!(first_part("Adds a fault, e.g. F26@w2. Can be repeated"), "Adds a fault, e.g. F26@w2");
        assert_eq!(first_part("The port [default: a free one; or none]"), "The port");
    }
}
