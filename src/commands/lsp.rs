//! `kup lsp`: the language server, which an editor starts.

use std::io::IsTerminal;

use lsp_server::Connection;
use operations::{Error, Exit, Result};

use crate::lsp;

/// Communicates with the editor over stdin and stdout until the editor ends the session.
pub(crate) fn lsp() -> Result<Exit> {
    if std::io::stdin().is_terminal() {
        return Err(Error::usage("`kup lsp` must be started by an editor, not from a terminal")
            .hint("`editors/README.md` shows how to set up your editor"));
    }
    let (connection, threads) = Connection::stdio();
    let served = lsp::serve(&connection);
    drop(connection);
    let wrong = |why: String| Error::usage(format!("invalid message from the editor: {why}"));
    served.map_err(|why| wrong(why.to_string()))?;
    threads.join().map_err(|why| wrong(why.to_string()))?;
    Ok(Exit::Done)
}
