//! `kup completion SHELL`: prints the script with which a shell completes the commands and options of kup.

use clap::CommandFactory;
use clap_complete::Shell;
use operations::{Exit, Result};

use crate::cli::args::Args;
use crate::terminal::Console;

/// Prints the script for a shell.
pub(crate) fn completion(console: Console, shell: Shell) -> Result<Exit> {
    console.text(&script(shell));
    Ok(Exit::Done)
}

fn script(shell: Shell) -> String {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Args::command(), "kup", &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;

    #[test]
    fn every_shell_completes_commands_and_options() {
        for shell in Shell::value_variants() {
            let script = script(*shell);
            assert!(script.contains("rollback") && script.contains("kubeconfig"), "{shell}:\n{script}");
        }
    }
}
