//! Proposes a first test for a playbook that has none.

use std::path::{Path, PathBuf};

use runtime::file;

use crate::Error;
use crate::files::loader;
use crate::library::shipped;

/// Returns the error for files or folders without a test. It has a first test, which passes for a copy of a shipped playbook.
pub fn no_test(paths: &[PathBuf]) -> Error {
    let files = loader::playbooks(paths.first().map_or(Path::new("."), PathBuf::as_path)).unwrap_or_default();
    let copy = files.iter().find_map(|file| {
        let text = file::read_text(file).ok()?;
        let setup = shipped::all().find(|playbook| playbook.is_copied_to(&text))?.test_setup()?;
        Some((format!("`{}`", file.display()), setup))
    });
    let any = "  on sim(3+2@v1.36.8)\n  # set NAME=VALUE, for each parameter without a default";
    let (file, setup) = copy.unwrap_or(("your playbook".to_string(), any.to_string()));
    Error::usage("no tests found")
        .hint("see `kup doc write-a-playbook`; `kup check` works without tests")
        .hint(format!(
            "add this to the end of {file}:\n\ntest \"the run succeeds\" {{\n{setup}\n  expect done\n}}"
        ))
}
