//! `kup man DIR`: writes the manual pages, one for each command.

use std::fs;
use std::path::Path;

use clap::CommandFactory;
use operations::{Error, Exit, Result};

use crate::cli::args::Args;

/// Writes the pages to a folder, which is created if necessary.
pub(crate) fn man(folder: &Path) -> Result<Exit> {
    fs::create_dir_all(folder)
        .and_then(|()| clap_mangen::generate_to(Args::command(), folder))
        .map_err(|e| Error::of_file(Exit::Usage, "write", folder, &e))?;
    Ok(Exit::Done)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn every_command_has_a_page() {
        let folder = tempfile::tempdir().unwrap();
        let pages = folder.path().join("share/man/man1");
        man(&pages).unwrap();
        let commands = Args::command();
        let commands = commands.get_subcommands().map(|command| format!("kup-{}.1", command.get_name()));
        for page in commands.chain(["kup.1".to_string(), "kup-runs-pack.1".to_string()]) {
            let text = fs::read_to_string(pages.join(&page)).unwrap_or_else(|e| panic!("{page}: {e}"));
            assert!(text.contains(".SH DESCRIPTION"), "{page}:\n{text}");
        }
    }
}
