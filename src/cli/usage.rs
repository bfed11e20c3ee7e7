//! The hints for a command line that clap refuses.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use dsl::written::WantedVersion;
use operations::library::shipped;
use operations::playbook::compile;
use operations::shell_word;

use crate::cli::args::VERSION_OR_FILE;

/// Words that other tools use for a command of kup.
const FOREIGN_WORDS: [(&str, &str); 9] = [
    ("undo", "rollback"),
    ("revert", "rollback"),
    ("apply", "run"),
    ("validate", "check"),
    ("lint", "check"),
    ("dry-run", "plan"),
    ("list", "runs"),
    ("ls", "runs"),
    ("backup", "run std/etcd-backup"),
];

/// Corrects the tips of clap, and returns a hint of kup if there is one. `words` are those after `kup`.
pub(crate) fn explain(error: &mut clap::Error, words: &[String]) -> Option<String> {
    // Only the first word counts: an action such as `kup runs undo` has other words.
    let foreign = FOREIGN_WORDS.iter().find(|(word, _)| words.first().is_some_and(|first| first == word));
    if error.kind() == ErrorKind::InvalidSubcommand
        && let Some((_, command)) = foreign
    {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(vec![command.to_string()]));
    }
    if error.kind() == ErrorKind::MissingRequiredArgument && lacks_version(error) {
        let command = planning_command(words)?;
        return Some(format!(
            "specify a version, as in `kup {command} v1.37`, or a playbook; `kup upgrade` lists the \
             available versions"
        ));
    }

    // A stray word lands in the place of the target version.
    let argument = error.get(ContextKind::InvalidArg)?.to_string();
    let word = match error.kind() {
        ErrorKind::UnknownArgument => argument,
        ErrorKind::ValueValidation if argument == "[TARGET]" => {
            error.get(ContextKind::InvalidValue)?.to_string()
        }
        _ => return None,
    };
    if word.starts_with("--") {
        let hint = for_option(&word, words)?;
        error.remove(ContextKind::Suggested);
        error.remove(ContextKind::SuggestedArg);
        Some(hint)
    } else if let Some(version) = words.iter().find(|word| WantedVersion::read(word).is_ok())
        && (word.ends_with(".kup") || word.starts_with("std/"))
    {
        let command = planning_command(words)?.replace("upgrade", "run");
        Some(format!("put the playbook first: `kup {command} {} {}`", shell_word(&word), shell_word(version)))
    } else if words.iter().any(|word| word.starts_with('=')) {
        Some("remove the spaces around `=`: --set NAME=VALUE".to_string())
    } else {
        let is_pair = word.contains('=') && !word.starts_with('-');
        is_pair.then(|| format!("to set a parameter: --set {}", shell_word(&word)))
    }
}

/// Returns the command, if it is one that takes a version or a playbook.
fn planning_command(words: &[String]) -> Option<&String> {
    words.iter().find(|word| ["upgrade", "plan", "run", "rehearse", "rbac"].contains(&word.as_str()))
}

/// Returns whether the command has neither a version nor a playbook.
fn lacks_version(error: &clap::Error) -> bool {
    error.get(ContextKind::InvalidArg).is_some_and(|missing| missing.to_string().contains(VERSION_OR_FILE))
}

/// Returns the hint for an unknown option that is a parameter of a shipped playbook, such as `--target v1.34.2`.
fn for_option(option: &str, words: &[String]) -> Option<String> {
    if option == "--auto-approve" {
        return Some("`--yes` skips the confirmation".to_string());
    }
    let command = planning_command(words)?;
    if option == "--dry-run" && command == "run" {
        return Some("`kup plan` shows what a run would do".to_string());
    }
    let name = option.trim_start_matches('-').replace('-', "_");
    shipped::all().find(|playbook| compile::has_param(playbook, &name))?;
    let joined = words.iter().find_map(|word| word.strip_prefix(option)?.strip_prefix('='));
    let next = words.iter().skip_while(|word| *word != option).nth(1).filter(|word| !word.starts_with('-'));
    let value = joined.or(next.map(String::as_str)).unwrap_or("VALUE");
    Some(format!("to set a parameter: --set {}", shell_word(&format!("{name}={value}"))))
}
