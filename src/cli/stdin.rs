//! Reads a playbook from stdin, for the path `-`.

use std::path::Path;

use operations::Result;
use operations::files::loader;

/// The path that means stdin.
const STDIN: &str = "-";

/// Returns whether a path means stdin.
pub(crate) fn is_stdin(path: &Path) -> bool {
    path == Path::new(STDIN)
}

/// Reads a playbook from stdin.
pub(crate) fn stdin() -> Result<String> {
    loader::read_stream("stdin", std::io::stdin())
}
