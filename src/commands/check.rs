//! `kup check FILE...`: checks the text of playbooks and modules, judges the playbooks on example clusters, and
//! reports all errors of all files at once.

use std::path::Path;

use dsl::CheckedProgram;
use operations::files::atomic_write;
use operations::files::loader::{self, PLAYBOOK};
use operations::package::Project;
use operations::plan::{example_clusters, inputs};
use operations::playbook::compile;
use operations::playbook::fix::{AppliedFix, fix};
use operations::wording::count;
use operations::{Error, Exit, Result, one_line, printable};

use crate::cli::args::CheckArgs;
use crate::cli::stdin::{is_stdin, stdin};
use crate::report::diagnostics::{draw, errors, explanation, first_code};
use crate::report::{annotations, diagnostics_line};
use crate::style::{GREEN, OutputStyle, RESET};
use crate::terminal::Console;

/// Checks playbooks and modules.
pub(crate) fn check(console: Console, args: &CheckArgs) -> Result<Exit> {
    let mut is_wrong = false;
    let mut first = None;
    for file in &args.files {
        let name = if is_stdin(file) { "stdin".to_string() } else { file.display().to_string() };
        let name = printable(&name);
        let (CheckedProgram { sources, program, tried, mut diagnostics, .. }, changes) =
            match read(file, args) {
                Ok(read) => read,
                Err(error) if error.exit == Exit::Usage => {
                    console.error(&error);
                    is_wrong = true;
                    continue;
                }
                Err(error) => return Err(error),
            };

        if let Some(program) = program.or(tried) {
            diagnostics.extend(example_clusters::judge(&program));
            diagnostics.extend(inputs::broken_templates(&program, file.parent().unwrap_or(Path::new("."))));
            diagnostics.sort_by_key(|d| d.span.map(|span| (span.file, span.start)));
            // Do not drop the last program, because this takes time and the process ends anyway.
            if args.files.last() == Some(file) {
                std::mem::forget(program);
            }
        }

        // Print the lines for programs, and the changes of `--fix`.
        match console.style {
            OutputStyle::Json => console.result(&diagnostics_line(&name, &sources, &diagnostics, &changes)),
            OutputStyle::Human | OutputStyle::Plain => {
                for change in &changes {
                    console.result(&describe(change));
                }
            }
        }
        if args.output.is_some() {
            for line in annotations(&name, &sources, &diagnostics) {
                console.result(&line);
            }
        }

        let errors = errors(&diagnostics);
        let warnings = diagnostics.len() - errors;
        is_wrong |= errors > 0 || (args.deny.is_some() && warnings > 0);
        if console.style == OutputStyle::Json {
            continue;
        }

        // Print the verdict for people.
        if !diagnostics.is_empty() {
            if args.output.is_none() {
                console.alarm(&format!("{}\n", draw(&sources, &diagnostics)));
            }
            console.alarm(&format!("{name}: {}", tally(errors, warnings)));
            first = first.or(first_code(&diagnostics));
        } else if !console.quiet {
            console.result(&format!("{name}: {GREEN}ok{RESET}"));
        }
    }

    if let Some(code) = first {
        console.say(&explanation(code));
    }
    Ok(if is_wrong { Exit::Usage } else { Exit::Done })
}

/// Reads and checks a file. With `--fix`, fixes it first.
fn read(file: &Path, args: &CheckArgs) -> Result<(CheckedProgram, Vec<AppliedFix>)> {
    if is_stdin(file) || args.fix {
        compile::open_project(file)?;
    }
    let extensions = compile::extensions(&args.with)?;
    let check = |file: &Path, text: &str| {
        compile::check_in(Project::of(file).unwrap_or_default(), file, text, &args.path, &extensions)
    };

    match (is_stdin(file), args.fix) {
        (true, true) => {
            Err(Error::usage("`--fix` cannot write to stdin").hint("pass a file name instead of `-`"))
        }
        (true, false) => Ok((check(Path::new("stdin"), &stdin()?), Vec::new())),
        (false, false) => Ok((compile::read(file, &args.path, &args.with)?, Vec::new())),
        (false, true) => {
            let fixed = fix(loader::read(file, PLAYBOOK)?, |text: &str| check(file, text));
            if !fixed.changes.is_empty() {
                atomic_write::replace(file, &fixed.text)?;
            }
            Ok((fixed.checked, fixed.changes))
        }
    }
}

/// Describes an applied fix.
fn describe(change: &AppliedFix) -> String {
    let AppliedFix { code, place, was, is } = change;
    let what = match (was.trim(), is.trim()) {
        ("", "") => "corrected whitespace".to_string(),
        ("", is) => format!("added `{is}`"),
        (was, "") => format!("removed `{was}`"),
        (was, is) => format!("replaced `{was}` with `{is}`"),
    };
    one_line(&format!("{}:{}:{}: fixed {code}: {what}", place.file, place.line, place.column))
}

/// Formats the number of errors and warnings.
fn tally(errors: usize, warnings: usize) -> String {
    match (errors, warnings) {
        (0, w) => count(w, "warning"),
        (e, 0) => count(e, "error"),
        (e, w) => format!("{}, {}", count(e, "error"), count(w, "warning")),
    }
}
