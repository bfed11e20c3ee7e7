//! Prints what a user can do next with a run, and which of its files have changed.

use operations::options::RunOptions;
use operations::options::stored::load_run_options;
use operations::plan::accept::commands;
use operations::playbook::compile::{self, own_digest};
use operations::record::next_command::{explanation, for_run};
use operations::record::run_record::RunRecord;
use operations::record::{earlier_run, remaining};
use operations::{one_line, printable};

use crate::cli::Cli;
use crate::report::{last_failures, node_lines, state_text};
use crate::style::{CYAN, RESET, YELLOW};
use crate::terminal::Console;

/// Prints the commands that accept findings.
pub(crate) fn print_how_to_accept(console: Console, names: &[String], command: &str) {
    for (what, command) in commands(names, command) {
        console.alarm(&format!("{CYAN}to accept {}{RESET}: {}", printable(&what), printable(&command)));
    }
}

/// Prints the next commands for a run that no process works on.
pub(crate) fn print_next_commands(cli: &Cli, saved: &RunRecord) {
    for_run(&cli.context, saved, false).iter().for_each(|command| cli.console.next(command));
}

/// Warns that a run is done with exceptions.
pub(crate) fn print_exceptions(console: Console, saved: &RunRecord) {
    if saved.is_done_with_exceptions() {
        console.alarm(&format!("run {} is {YELLOW}{}{RESET}", printable(saved.id()), state_text(saved)));
    }
}

/// Prints the failures and the nodes that need attention after a run has stopped, and the next commands.
pub(crate) fn print_with_nodes(cli: &Cli, saved: &RunRecord) {
    let failures = last_failures(saved);
    if !failures.is_empty() {
        cli.console.say(&format!("\n{}", failures.join("\n")));
    }
    node_lines(saved, false).iter().for_each(|line| cli.console.say(line));
    remaining::lines(&cli.context, saved)
        .iter()
        .for_each(|line| cli.console.say(&format!("{YELLOW}{line}{RESET}")));
    explanation(saved).iter().for_each(|text| cli.console.say(text));
    print_next_commands(cli, saved);
}

/// Leads back to the run that has waited for a repair.
pub(crate) fn print_unfinished_run(cli: &Cli, repair: &RunRecord) {
    let Some(saved) = earlier_run::unfinished_before(&cli.context, repair) else { return };
    let text = one_line(&format!("run {} ({}) is not finished", saved.id(), saved.description()));
    cli.console.say(&format!("{YELLOW}{text}{RESET}"));
    print_next_commands(cli, &saved);
}

/// Reports the local files of the steps that have changed since the run started.
pub(crate) fn report_changed_files(cli: &Cli, saved: &RunRecord) {
    for path in saved.changed_files() {
        let path = one_line(path);
        cli.console.alarm(&format!("{YELLOW}note{RESET}: `{path}` has changed since this run started"));
    }
}

/// Reports that the playbook of a run has changed since the run started, and proposes a new run with the new text.
pub(crate) fn report_changed_playbook(cli: &Cli, saved: &RunRecord) {
    report_changed_files(cli, saved);
    let Some(args) = load_run_options(&saved.folder).map(RunOptions::corrected) else { return };
    // A pipe cannot be read again.
    let Some(file) = args.file.as_deref().filter(|file| file.is_file() || !args.with.is_empty()) else {
        return;
    };
    let Ok(now) = compile::read(file, &args.path, &args.with) else { return };
    let before = &saved.stored.playbook_digest;
    if before.is_empty() || own_digest(&now.sources) == *before {
        return;
    }
    let name = one_line(&file.to_string_lossy());
    let text = format!("`{name}` or one of its modules has changed since this run started");
    cli.console.note(&format!("{text}, and the run keeps its old plan"));
    // A new run cannot continue a rollback, and does not know the commands that still run after a crash.
    if saved.is_stopped() && !saved.state().rollback_started {
        let command = saved.options.complete(&args.words("run"));
        cli.console
            .say(&format!("{CYAN}hint{RESET}: to use the new text, start a new run instead: `{command}`"));
    }
}
