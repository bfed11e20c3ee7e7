//! The command line: its arguments, and the context and the console that result from them.

pub(crate) mod args;
pub(crate) mod help;
pub(crate) mod stdin;
pub(crate) mod usage;
pub(crate) mod values;

use std::io::IsTerminal;
use std::sync::Arc;

use anstream::ColorChoice;
use operations::Context;
use operations::options::GlobalOptions;

use self::args::{ColorMode, GlobalArgs};
use crate::style::OutputStyle;
use crate::terminal::Console;

/// What each command gets: the context for its operations, and the console for their results.
#[derive(Clone)]
pub(crate) struct Cli {
    pub(crate) context: Context,
    pub(crate) console: Console,
}

impl Cli {
    /// Chooses the format from the arguments, and from whether stdout is a terminal.
    pub(crate) fn new(args: &GlobalArgs, global: GlobalOptions) -> Cli {
        match args.color {
            ColorMode::Auto => ColorChoice::Auto,
            ColorMode::Always => ColorChoice::AlwaysAnsi,
            ColorMode::Never => ColorChoice::Never,
        }
        .write_global();
        let style = match (args.json, args.plain) {
            (true, _) => OutputStyle::Json,
            (false, false) if std::io::stdout().is_terminal() => OutputStyle::Human,
            (false, _) => OutputStyle::Plain,
        };
        Cli::with_style(style, args.quiet, args.verbose, global)
    }

    /// Creates a console, and a context that reports to it.
    pub(crate) fn with_style(style: OutputStyle, quiet: bool, verbose: bool, global: GlobalOptions) -> Cli {
        let console = Console::new(style, quiet, verbose, &global);
        Cli {
            context: Context { global, listener: Arc::new(console), passwords: Arc::new(console) },
            console,
        }
    }
}
