//! `kup test [FILE...]`: runs the tests of playbooks and modules, each on a separate simulated cluster. With
//! `--update`, replaces the expected plans with the actual ones.

use std::path::{Path, PathBuf};

use dsl::playbook_test::{Condition, Expectation, Test};
use dsl::span::Span;

use crate::cli::console::{GREEN, RED, RESET, Style, YELLOW};
use crate::cli::diagnostics::{draw, errors, place};
use crate::cli::loader::playbooks;
use crate::cli::{
    Console, Error, Exit, Global, Result, RunArgs, atomic_write, compile, one_line, printable, shipped,
};
use crate::rehearsal::playbook_test::{TestRun, run_test, shape, simulation};
use crate::report::{Miss, count, diagnostics_line, tested_line};

/// Runs the tests of files, and of all `.kup` files in folders. `path` has the folders of libraries.
pub(crate) fn test(
    console: Console,
    paths: &[PathBuf],
    path: &[PathBuf],
    with: &[PathBuf],
    update: bool,
) -> Result<Exit> {
    let here = [PathBuf::from(".")];
    let mut tally = Tally::default();
    for given in if paths.is_empty() { &here[..] } else { paths } {
        playbooks(given)?.iter().try_for_each(|file| tally.file(console, file, path, with, update))?;
    }
    let Tally { passed, failed, broken, updated } = tally;
    if passed + failed + broken == 0 {
        return Err(shipped::no_test(paths));
    }
    let mut parts = vec![format!("{passed} passed")];
    parts.extend((failed > 0).then(|| format!("{failed} failed")));
    parts.extend((broken > 0).then(|| format!("{} cannot be read", count(broken, "file"))));
    parts.extend((updated > 0).then(|| format!("{} updated", count(updated, "plan"))));
    console.say(&parts.join(", "));
    Ok(if failed + broken > 0 { Exit::Usage } else { Exit::Done })
}

#[derive(Default)]
struct Tally {
    passed: usize,
    failed: usize,
    /// The number of files with errors.
    broken: usize,
    /// The number of plans that were replaced.
    updated: usize,
}

impl Tally {
    /// Runs the tests of a file.
    fn file(
        &mut self,
        console: Console,
        file: &Path,
        path: &[PathBuf],
        with: &[PathBuf],
        update: bool,
    ) -> Result<()> {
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
                Style::Json => console.result(&diagnostics_line(&name, sources, &checked.diagnostics, &[])),
                Style::Human | Style::Plain => console.alarm(&draw(sources, &checked.diagnostics)),
            }
            self.broken += 1;
            return Ok(());
        }
        let mut plans: Vec<(Span, String)> = Vec::new();
        for test in &checked.tests {
            let args = RunArgs { sim: Some(shape(file, test)), ..RunArgs::default() };
            let options = Global { cluster: args.cluster(), ..Global::default() };
            let miss = |span: Span, expected: &str, came: String| {
                let at = place(sources, span);
                let came = options.complete_hint(&came);
                Miss { line: at.line, column: at.column, expected: expected.to_string(), came }
            };
            let mut misses = Vec::new();
            let mut missed_faults = Vec::new();
            match run_test(file, test) {
                Err(error) => {
                    let message = error.message.lines().next().unwrap_or_default().to_string();
                    let came = [&[message], error.hints.as_slice()].concat().join("; ");
                    misses.push(miss(cause(file, test, &error), "a cluster to run on", came));
                }
                Ok(run) => {
                    for expected in &test.expected {
                        let Some(came) = run.mismatch(expected) else { continue };
                        match update.then(|| new_plan(&run, expected)).flatten() {
                            Some(plan) => plans.push(plan),
                            // A plan is long, and its difference is shown separately.
                            None => {
                                let text = expected.text.split("\"\"\"").next().unwrap_or_default();
                                misses.push(miss(expected.span, text.trim_end(), came));
                            }
                        }
                    }
                    missed_faults = run.missed_faults;
                }
            }
            let line = place(sources, test.span).line;
            match console.style {
                Style::Json => console.result(&tested_line(&name, line, &test.name, &misses)),
                Style::Human | Style::Plain => print(console, &name, line, &test.name, &misses),
            }
            for missed in missed_faults {
                console.warn(&format!("{name}:{line}: {missed}"));
            }
            if misses.is_empty() { self.passed += 1 } else { self.failed += 1 }
        }
        self.updated += plans.len();
        if !plans.is_empty() {
            let mut text = sources.text(plans[0].0.file).to_string();
            plans.sort_by_key(|(span, _)| std::cmp::Reverse(span.start));
            for (span, plan) in plans {
                text.replace_range(span.start as usize..span.end as usize, &plan);
            }
            atomic_write::replace(file, &text)?;
            if console.style != Style::Json {
                console.say(&format!("{}: {YELLOW}updated{RESET}: read the diff", printable(&name)));
            }
        }
        Ok(())
    }
}

/// Returns the part of the test that caused an error of the simulated cluster: the first fault or node without which
/// the test does not have this error.
fn cause(file: &Path, test: &Test, error: &Error) -> Span {
    let is_cause = |name: &String| {
        let mut rest = test.clone();
        rest.faults.retain(|(fault, _)| fault != name);
        rest.joins.retain(|join| join.node != *name);
        rest.leaves.retain(|leave| leave.node != *name);
        rest.answers.retain(|answer| answer.node.as_ref() != Some(name));
        simulation(file, &rest).err().as_ref() != Some(error)
    };
    let faults = test.faults.iter().map(|(fault, span)| (fault, *span));
    let joins = test.joins.iter().map(|join| (&join.node, join.span));
    let leaves = test.leaves.iter().map(|leave| (&leave.node, leave.span));
    let mut parts = faults.chain(joins).chain(leaves);
    parts.find(|(name, _)| is_cause(name)).map_or(test.shape.1, |(_, span)| span)
}

/// Returns the replacement for an expected plan, with its quotes and indentation.
fn new_plan(run: &TestRun, expected: &Expectation) -> Option<(Span, String)> {
    let Condition::Plan(_, span) = &expected.condition else { return None };
    // A `"""` in the plan would end the string, because such strings have no escapes.
    let plan = run.plan_text().filter(|plan| !plan.contains("\"\"\""))?;
    let line = |l: &str| if l.is_empty() { "\n".to_string() } else { format!("    {l}\n") };
    let lines: String = plan.trim_end().lines().map(line).collect();
    Some((*span, format!("\"\"\"\n{lines}  \"\"\"")))
}

fn print(console: Console, file: &str, line: usize, test: &str, misses: &[Miss]) {
    let name = one_line(&format!("{file}:{line}: {test}"));
    if misses.is_empty() {
        if !console.quiet {
            console.result(&format!("{GREEN}ok{RESET}     {name}"));
        }
        return;
    }
    console.result(&format!("{RED}FAILED{RESET} {name}"));
    for Miss { line, expected, came, .. } in misses {
        console.result(&format!("  line {line}: {}", printable(expected)));
        for (i, came) in came.lines().enumerate() {
            let mark = if i == 0 { "came: " } else { "      " };
            console.result(&format!("    {mark}{}", printable(came)));
        }
    }
}
