//! The command line: arguments, settings, the files of the user, the console and errors.

pub(crate) mod args;
pub(crate) mod atomic_write;
pub(crate) mod cluster_kind;
pub(crate) mod compile;
pub(crate) mod config;
pub(crate) mod connection_options;
pub(crate) mod console;
pub(crate) mod diagnostics;
pub(crate) mod diff;
pub(crate) mod environment;
pub(crate) mod error;
pub(crate) mod escape;
pub(crate) mod exit;
pub(crate) mod fix;
pub(crate) mod hint;
pub(crate) mod loader;
pub(crate) mod next_command;
pub(crate) mod shipped;
pub(crate) mod sudo;
pub(crate) mod tool_env;
pub(crate) mod usage;

// Almost every command needs these names.
pub(crate) use args::{Global, RunArgs};
pub(crate) use config::Cli;
pub(crate) use console::Console;
pub(crate) use error::{Error, Result};
pub(crate) use escape::{one_line, printable, shell_word};
pub(crate) use exit::Exit;
