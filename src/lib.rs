//! The `kup` command: parses the command line, calls the crate `operations`, and shows the results. All output of kup is
//! printed by this crate.

#![allow(clippy::print_stderr, clippy::disallowed_methods, reason = "this crate owns the terminal")]

mod cli;
mod commands;
mod debug_log;
mod doc;
mod layout;
mod lsp;
mod mcp;
mod report;
mod run;
mod style;
mod terminal;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;

use clap::Parser;
use operations::{Exit, escape};
use runtime::secret::without_secrets;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::cli::args::{Args, Command, FleetAction};
use crate::cli::{Cli, help, usage, values};
use crate::terminal::{Console, console};

/// Runs the command of this process.
pub fn start() -> ExitCode {
    let args = match Args::try_parse() {
        Ok(args) => args,
        Err(error) => return explain_arguments(error).into(),
    };

    // Dependencies enable two crypto providers in rustls. Without an explicit choice, the first connection
    // would panic.
    runtime::tls::provider().install_default().expect("only this line installs a provider");
    report_panics();

    let Args { mut global, mut command } = args;
    let executes = executes_a_run(&command);
    debug_log::install(executes);
    let typed = Cli::new(&global, global.options(&command));
    match catch_unwind(AssertUnwindSafe(|| values::apply(&typed, &mut global, &mut command))) {
        Ok(Ok(())) => {}
        Ok(Err(error)) => {
            typed.console.error(&error);
            return error.exit.into();
        }
        Err(_) => return Exit::Bug.into(),
    }

    let context = Cli::new(&global, global.options(&command)).context;
    if catch_unwind(AssertUnwindSafe(|| command.choose_shape(&context))).is_err() {
        return Exit::Bug.into();
    }
    // The options for proposed commands now have the chosen shape.
    let cli = Cli::new(&global, global.options(&command));

    allow_many_files();
    let exit = match catch_unwind(AssertUnwindSafe(|| commands::perform(&cli, command))) {
        Ok(Ok(exit)) => exit,
        Ok(Err(error)) => {
            tracing::error!(exit = ?error.exit, "{}", error.message);
            cli.console.error(&error);
            error.exit
        }
        // The panic hook has already printed a message.
        Err(_) => Exit::Bug,
    };

    // The exit code of a run must say how the run has ended, also if its output is lost.
    let Some(error) = console::lost_output() else { return exit.into() };
    cli.console.error(&error);
    if exit == Exit::Done && !executes { error.exit.into() } else { exit.into() }
}

/// Prints the mistake in the arguments, or the text for `--help` or `--version`, which clap also returns as an error.
fn explain_arguments(error: clap::Error) -> Exit {
    let words: Vec<String> =
        std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
    let mut error = help::instead_of(error, &words);
    let hint = usage::explain(&mut error, &words);

    if !error.use_stderr() {
        console::to_stdout(|| error.print());
        let Some(lost) = console::lost_output() else { return Exit::Done };
        eprintln!("error: {}", lost.message);
        return lost.exit;
    }

    // The error quotes the wrong argument.
    anstream::eprint!("{}", without_secrets(&error.render().ansi().to_string()));
    if let Some(hint) = hint {
        eprintln!("hint: {}", without_secrets(&hint));
    }
    Exit::Usage
}

/// Returns whether the exit code of a command reports the state of the cluster. It stays the same if output is lost,
/// because the journal has all events.
fn executes_a_run(command: &Command) -> bool {
    if let Command::Upgrade(args) = command {
        let is_list = args.run.args.options().file.is_none() && !args.needs_version();
        return !args.dry_run && !args.form.is_set() && !is_list;
    }
    matches!(
        command,
        Command::Run(_)
            | Command::Resume(_)
            | Command::Rollback { .. }
            | Command::Approve(_)
            | Command::Retry { .. }
            | Command::Takeover { .. }
            | Command::Fleet { action: FleetAction::Run { .. } | FleetAction::Apply { .. } }
    )
}

/// Reports every panic as a bug in kup. The journal of a run is already on disk at this point.
fn report_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let text = without_secrets(&panic.to_string());
        let text = escape::printable(&text);
        tracing::error!("{text}");
        Console::bug(&format!(
            "this is a bug in kup {}: {text}\nhint: you can continue an interrupted run with `kup resume`\n\
             hint: please report it with the lines above; for a run, attach the file from `kup runs pack`",
            env!("CARGO_PKG_VERSION"),
        ));
    }));
}

/// Raises the limit of open files. Each connection needs about five files. The default limit is 1,024 files
/// on Linux and 256 on macOS, which is too low for many nodes. macOS does not allow more than OPEN_MAX
/// (sys/syslimits.h), even if it reports no limit.
fn allow_many_files() {
    const WANTED: u64 = 65_536;
    const OPEN_MAX: u64 = 10_240;
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    for wanted in [WANTED, OPEN_MAX].map(|wanted| maximum.map_or(wanted, |most| most.min(wanted))) {
        let is_enough = current.is_none_or(|current| current >= wanted);
        if is_enough || setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum }).is_ok() {
            return;
        }
    }
}
