//! `kup test [FILE...]`: runs the tests of playbooks and modules, each on a separate simulated cluster. With
//! `--update`, replaces the expected plans with the actual ones.

use std::cmp::Reverse;
use std::path::{Path, PathBuf};

use dsl::playbook_test::Test;
use dsl::source::Sources;
use dsl::span::Span;
use operations::files::atomic_write;
use operations::files::loader::playbooks;
use operations::options::{GlobalOptions, RunOptions};
use operations::playbook::compile;
use operations::playbook::first_test::no_test;
use operations::playbook::position::place;
use operations::rehearsal::playbook_test::{cause_of_error, new_plan, run_test, shape};
use operations::wording::count;
use operations::{Exit, Result, one_line, printable};

use crate::cli::Cli;
use crate::report::diagnostics::{draw, errors};
use crate::report::{UnmetExpectation, diagnostics_line, tested_line};
use crate::style::{GREEN, OutputStyle, RED, RESET, YELLOW};
use crate::terminal::Console;

/// Runs the tests of files, and of all `.kup` files in folders. `path` has the folders of libraries.
pub(crate) fn test(
    cli: &Cli,
    paths: &[PathBuf],
    path: &[PathBuf],
    with: &[PathBuf],
    update: bool,
) -> Result<Exit> {
    let here = [PathBuf::from(".")];
    let mut tally = TestTally::default();
    for given in if paths.is_empty() { &here[..] } else { paths } {
        for file in playbooks(given)? {
            tally.file(cli, &file, path, with, update)?;
        }
    }

    let TestTally { passed, failed, broken, updated } = tally;
    if passed + failed + broken == 0 {
        return Err(no_test(paths));
    }

    let mut parts = vec![format!("{passed} passed")];
    if failed > 0 {
        parts.push(format!("{failed} failed"));
    }
    if broken > 0 {
        parts.push(format!("{} cannot be read", count(broken, "file")));
    }
    if updated > 0 {
        parts.push(format!("{} updated", count(updated, "plan")));
    }
    cli.console.say(&parts.join(", "));
    Ok(if failed + broken > 0 { Exit::Usage } else { Exit::Done })
}

#[derive(Default)]
struct TestTally {
    passed: usize,
    failed: usize,
    /// The number of files with errors.
    broken: usize,
    /// The number of plans that were replaced.
    updated: usize,
}

impl TestTally {
    /// Runs the tests of a file.
    fn file(
        &mut self,
        cli: &Cli,
        file: &Path,
        path: &[PathBuf],
        with: &[PathBuf],
        update: bool,
    ) -> Result<()> {
        let console = cli.console;
        let checked = match compile::read(file, path, with) {
            Ok(checked) => checked,
            Err(error) => {
                console.error(&error);
                self.broken += 1;
                return Ok(());
            }
        };

        let name = file.display().to_string();
        let sources = &checked.sources;
        if errors(&checked.diagnostics) > 0 {
            match console.style {
                OutputStyle::Json => {
                    console.result(&diagnostics_line(&name, sources, &checked.diagnostics, &[]))
                }
                OutputStyle::Human | OutputStyle::Plain => {
                    console.alarm(&draw(sources, &checked.diagnostics))
                }
            }
            self.broken += 1;
            return Ok(());
        }

        let given = RunOptions { path: path.to_vec(), with: with.to_vec(), ..RunOptions::default() };
        let mut plans: Vec<(Span, String)> = Vec::new();
        for test in &checked.tests {
            let TestResult { misses, warnings, new_plans } =
                run_one(cli, file, &given, sources, test, update);
            plans.extend(new_plans);

            let line = place(sources, test.span).line;
            match console.style {
                OutputStyle::Json => console.result(&tested_line(&name, line, &test.name, &misses)),
                OutputStyle::Human | OutputStyle::Plain => print(console, &name, line, &test.name, &misses),
            }
            for warning in warnings {
                console.warn(&format!("{name}:{line}: {warning}"));
            }
            if misses.is_empty() { self.passed += 1 } else { self.failed += 1 }
        }

        self.updated += plans.len();
        if !plans.is_empty() {
            replace_plans(file, sources, plans)?;
            if console.style != OutputStyle::Json {
                console.say(&format!("{}: {YELLOW}updated{RESET}: review the diff", printable(&name)));
            }
        }
        Ok(())
    }
}

/// The result of a test.
struct TestResult {
    misses: Vec<UnmetExpectation>,
    warnings: Vec<String>,
    /// With `--update`, the replacements for the expected plans that differ.
    new_plans: Vec<(Span, String)>,
}

/// Runs a test, and compares its run with what it expects.
fn run_one(
    cli: &Cli,
    file: &Path,
    given: &RunOptions,
    sources: &Sources,
    test: &Test,
    update: bool,
) -> TestResult {
    let args = RunOptions { sim: Some(shape(file, test)), ..RunOptions::default() };
    let options = GlobalOptions { cluster: args.cluster(), ..GlobalOptions::default() };
    let miss = |span: Span, expected: &str, came: String| {
        let at = place(sources, span);
        let came = options.complete_hint(&came);
        UnmetExpectation { line: at.line, column: at.column, expected: expected.to_string(), came }
    };

    let mut misses = Vec::new();
    let mut warnings = Vec::new();
    let mut new_plans = Vec::new();
    match run_test(&cli.context, file, given, sources, test) {
        Err(error) => {
            let message = error.message.lines().next().unwrap_or_default().to_string();
            let came = [&[message], error.hints.as_slice()].concat().join("; ");
            misses.push(miss(cause_of_error(file, test, &error), "a cluster to run on", came));
        }
        Ok(run) => {
            for expected in &test.expected {
                let Some(came) = run.mismatch(expected) else { continue };
                if update && let Some(plan) = new_plan(&run, expected) {
                    new_plans.push(plan);
                    continue;
                }

                // A plan is long, and its difference is shown separately.
                let text = expected.text.split("\"\"\"").next().unwrap_or_default();
                misses.push(miss(expected.span, text.trim_end(), came));
            }
            warnings = run.warnings;
        }
    }
    TestResult { misses, warnings, new_plans }
}

/// Writes the new expected plans into their file. There must be at least one.
fn replace_plans(file: &Path, sources: &Sources, mut plans: Vec<(Span, String)>) -> Result<()> {
    let mut text = sources.text(plans[0].0.file).to_string();
    plans.sort_by_key(|(span, _)| Reverse(span.start));
    for (span, plan) in plans {
        text.replace_range(span.start as usize..span.end as usize, &plan);
    }
    atomic_write::replace(file, &text)
}

fn print(console: Console, file: &str, line: usize, test: &str, misses: &[UnmetExpectation]) {
    let name = one_line(&format!("{file}:{line}: {test}"));
    if misses.is_empty() {
        if !console.quiet {
            console.result(&format!("{GREEN}ok{RESET}     {name}"));
        }
        return;
    }
    console.result(&format!("{RED}FAILED{RESET} {name}"));
    for UnmetExpectation { line, expected, came, .. } in misses {
        console.result(&format!("  line {line}: {}", printable(expected)));
        for (i, came) in came.lines().enumerate() {
            let mark = if i == 0 { "got: " } else { "     " };
            console.result(&format!("    {mark}{}", printable(came)));
        }
    }
}
