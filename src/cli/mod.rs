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

use self::args::{Color, GlobalArgs};
use crate::style::Style;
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
            Color::Auto => ColorChoice::Auto,
            Color::Always => ColorChoice::AlwaysAnsi,
            Color::Never => ColorChoice::Never,
        }
        .write_global();
        let style = match (args.json, args.plain) {
            (true, _) => Style::Json,
            (false, false) if std::io::stdout().is_terminal() => Style::Human,
            (false, _) => Style::Plain,
        };
        Cli::with_style(style, args.quiet, args.verbose, global)
    }

    /// Creates a console, and a context that reports to it.
    pub(crate) fn with_style(style: Style, quiet: bool, verbose: bool, global: GlobalOptions) -> Cli {
        let console = Console::new(style, quiet, verbose, &global);
        Cli {
            context: Context { global, listener: Arc::new(console), passwords: Arc::new(console) },
            console,
        }
    }
}
