//! Shows what a change of packages does to the plans of the playbooks in a project. The plans are made for the example
//! clusters of `kup check`, so this needs no cluster and runs nothing.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use dsl::CheckedProgram;
use dsl::diagnostic::{Diagnostic, Severity};
use dsl::value::{Value, duration};
use engine::plan::{self, Plan, Step};
use indexmap::IndexSet;
use operations::diff::diff;
use operations::digest::digest;
use operations::files::loader::{self, PLAYBOOK};
use operations::files::paths::short;
use operations::package::change::ProjectChange;
use operations::package::{Project, root_of};
use operations::plan::example_clusters::{self, ExamplePlan};
use operations::playbook::compile::{self, own_digest};
use operations::{Result, one_line, printable};
use runtime::local_files;

use crate::report::diagnostics::draw;

/// A file with the old or the new packages.
struct ComparedFile<'p> {
    project: &'p Project,
    file: &'p Path,
    checked: CheckedProgram,
    /// Its mistakes, and the laws that it breaks.
    errors: Vec<Diagnostic>,
}

/// Returns a text for each file that the change affects. `libraries` are the folders of `--path`.
pub(crate) fn compare(change: &ProjectChange, libraries: &[PathBuf]) -> Result<Vec<String>> {
    let mut texts = Vec::new();
    for file in loader::playbooks(&change.old.root)?.into_iter().map(short) {
        let is_removed = change.new.package_of(&file).is_some() && !change.new.locate(&file).exists();
        if is_removed || root_of(&file) != change.old.root {
            continue;
        }

        let old = ComparedFile::read(&change.old, &file, libraries);
        let new = ComparedFile::read(&change.new, &file, libraries);
        let text = match (old, new) {
            (Ok(old), Ok(new)) => describe(&old, &new),
            (Err(error), _) | (_, Err(error)) => {
                Some(format!("cannot be compared: {}", one_line(&error.message)))
            }
        };
        if let Some(text) = text {
            texts.push(format!("{}: {}", one_line(&file.to_string_lossy()), text.trim_end()));
        }
    }
    Ok(texts)
}

fn describe(old: &ComparedFile, new: &ComparedFile) -> Option<String> {
    let mut text = String::new();
    let mut broken = new.errors.clone();
    broken.retain(|error| old.errors.iter().all(|known| known.message != error.message));
    if !broken.is_empty() {
        text += &format!("`kup check` will reject it\n{}\n", draw(&new.checked.sources, &broken));
    }

    let had_errors = old.checked.program.is_none() && !old.errors.is_empty();
    if let (Some(before), Some(after)) = (&old.checked.program, &new.checked.program) {
        let examples = example_clusters::plans(before).into_iter().zip(example_clusters::plans(after));
        text += &printable(&describe_plans(old, new, examples.collect()));
    } else if had_errors && new.errors.is_empty() {
        text += "has errors that this change fixes";
    } else if had_errors {
        text += "cannot be compared, because it already has errors; does it need `--path`?";
    }

    if text.is_empty() { None } else { Some(text) }
}

/// Describes the first example cluster on which the plans differ. `examples` has the old and the new plan of each cluster.
/// The text is empty if neither a plan nor the source has changed.
fn describe_plans(
    old: &ComparedFile,
    new: &ComparedFile,
    examples: Vec<(ExamplePlan, ExamplePlan)>,
) -> String {
    for (before, after) in &examples {
        let lines = match (&before.plan, &after.plan) {
            (Ok(first), Ok(second)) => {
                let shown =
                    diff(&plan::show(first, &before.inventory), &plan::show(second, &after.inventory));
                let lines = shown + &details((old, first), (new, second));
                if lines.is_empty() && plan::digest(first) != plan::digest(second) {
                    "the steps look the same, but a condition, a claim or their order changes\n".to_string()
                } else {
                    lines
                }
            }
            (Ok(_), Err(why)) => format!("planning will fail: {why}\n"),
            (Err(why), Ok(_)) => format!("planning failed before: {why}\n"),
            (Err(_), Err(_)) => String::new(),
        };
        if !lines.is_empty() {
            return format!("the plan changes ({})\n{lines}", after.description);
        }
    }

    // No plan differs. A file whose sources have changed still gets a line.
    if own_digest(&old.checked.sources) == own_digest(&new.checked.sources) {
        return String::new();
    }
    if examples.iter().any(|(_, after)| after.plan.is_ok()) {
        "the plan stays the same on the example clusters, with default and example parameters".to_string()
    } else {
        "cannot be planned on any example cluster; compare `kup plan` before and after the change".to_string()
    }
}

/// Returns the changes that the text of a plan does not show, for the steps that look the same in both plans.
fn details((old, before): (&ComparedFile, &Plan), (new, after): (&ComparedFile, &Plan)) -> String {
    let steps: HashMap<&str, &Step> = before.steps.iter().map(|step| (step.key.as_str(), step)).collect();
    let mut lines = IndexSet::new();
    for step in &after.steps {
        let Some(was) = steps.get(step.key.as_str()).filter(|was| was.text == step.text) else { continue };
        let known: HashMap<String, String> = old.facts(before, was).into_iter().collect();
        for (name, is) in new.facts(after, step) {
            if let Some(was) = known.get(&name).filter(|was| **was != is) {
                lines.insert(one_line(&format!("~{}: {name}: {was} -> {is}", step.text)) + "\n");
            }
        }
    }
    lines.into_iter().collect()
}

impl<'p> ComparedFile<'p> {
    fn read(project: &'p Project, file: &'p Path, libraries: &[PathBuf]) -> Result<ComparedFile<'p>> {
        let text = loader::read(&project.locate(file), PLAYBOOK)?;
        let checked = compile::check_in(project.clone(), file, &text, libraries, &[]);
        let mut errors = checked.diagnostics.clone();
        errors.extend(checked.program.iter().flat_map(example_clusters::judge));
        errors.retain(|found| found.severity == Severity::Error);
        Ok(ComparedFile { project, file, checked, errors })
    }

    /// Returns what a step does, as pairs of a name and a value.
    fn facts(&self, plan: &Plan, step: &Step) -> Vec<(String, String)> {
        let undo: Vec<&str> = step.undo.steps().iter().map(|undo| undo.text.as_str()).collect();
        let script = plan.scripts.get(&step.action).map_or(String::new(), |script| digest(script));
        let mut facts = vec![
            ("timeout".to_string(), duration(step.timeout)),
            ("retries".to_string(), step.retry.times.to_string()),
            ("undo".to_string(), format!("{{ {} }}", undo.join("; "))),
            ("its script".to_string(), format!("{script:.12}")),
        ];
        facts.extend(step.args.iter().map(|(name, value)| (name.clone(), value.to_string())));

        // The files of a package that the step or its undo reads.
        let values = step.args.values().chain(step.undo.steps().iter().flat_map(|undo| undo.args.values()));
        for path in values.flat_map(local_files::items).filter_map(Value::as_text) {
            let file = self.file.parent().unwrap_or(self.file).join(path);
            let Some((name, inner)) = self.project.package_of(&file) else { continue };
            let files = self.project.packages.get(name).into_iter().flat_map(|package| &package.files);
            // A chart is a folder.
            let inside = files.filter(|(file, _)| Path::new(file).starts_with(&inner));
            let hashes: String = inside.map(|(_, hash)| hash.as_str()).collect();
            facts.push((format!("the content of {path}"), format!("{:.12}", digest(&hashes))));
        }
        facts
    }
}
