//! Compares a run with its values file before it continues. The run keeps its stored settings, but a user who has edited the
//! file may expect the new ones, such as a shorter maintenance window.

use std::path::Path;

use dsl::eval::ValuesFileData;
use engine::params::RawValue;
use engine::problem::AcceptedFinding;

use crate::files::paths::path_from;
use crate::options::connection::ACCEPT;
use crate::options::stored::{has_other_hosts, has_values_file, load_run_options};
use crate::options::{RunOptions, shown_setting};
use crate::plan::accept;
use crate::plan::params::{self, GivenValues};
use crate::plan::rollback_options::written;
use crate::plan::unused_settings::is_for_playbook;
use crate::record::run_record::RunRecord;
use crate::record::stored_playbook;
use crate::run::new_settings;
use crate::{Context, Error, Exit, Result, one_line, shell_word};

/// Fails if the command's `--values` contradicts the run. Otherwise returns warnings about the values that have no effect.
/// `set` has the pairs of `kup resume --set`.
pub fn check(cx: &Context, saved: &RunRecord, verb: &str, set: &[String]) -> Result<Vec<String>> {
    let first = load_run_options(&saved.folder).unwrap_or_default();
    let named = cx.global.values.as_ref();
    // The stored spelling of the same file resolves relative paths exactly as the run did.
    let other = named.filter(|file| !has_values_file(&saved.folder, file));
    let Some(file) = other.or(first.values.as_ref().filter(|file| file.is_file())) else {
        return Ok(Vec::new());
    };
    let given = match params::values_file(file) {
        Ok(given) => given,
        Err(error) if named.is_some() => return Err(error),
        Err(error) => return Ok(vec![format!("{}; the run keeps its settings", error.message)]),
    };

    let name = file.display();
    let mut warnings = Vec::new();
    if named.is_some() && has_other_destinations(saved, &first, file, &given) {
        warnings.push(format!("the run keeps its SSH destinations, which differ from those in `{name}`"));
    }

    if named.is_none() && new_acceptances(saved, file).is_ok_and(|new| !new.is_empty()) {
        let apply = saved.options.complete(&format!(
            "kup resume {} --values {}",
            saved.id(),
            shell_word(&name.to_string())
        ));
        warnings
            .push(format!("`{name}` accepts new findings, which the run ignores unless you use `{apply}`"));
    }

    let overridden = params::pairs("--set", "VALUE", set)?;
    let mut changed = differences(saved, &first, &given);
    changed.retain(|(key, _)| !overridden.contains_key(key));

    let mut keys = Vec::new();
    let mut pairs = set.to_vec();
    for (key, value) in changed {
        match value {
            Some(value) => {
                pairs.push(format!("{key}={value}"));
                keys.push(key);
            }
            None => {
                warnings.push(format!("`{key}` is missing or invalid in `{name}`; the run keeps its value"))
            }
        }
    }
    if keys.is_empty() {
        return Ok(warnings);
    }

    let text = one_line(&format!("`{name}` and run {} differ in `{}`", saved.id(), keys.join("`, `")));
    let or_keep = format!("or keep the run's values: `{}`", saved.command(verb));

    // Suggest `kup resume --set` only if it accepts these values. Its refusal has the alternatives.
    if let Err(refusal) = new_settings::read(saved, &pairs, "") {
        if named.is_none() {
            warnings.push(format!("{text}; the run keeps its values, and the file applies to the next run"));
            return Ok(warnings);
        }
        let mut error = Error::new(Exit::Blocked, format!("{text}; {}", refusal.message));
        error.hints = refusal.hints;
        return Err(error.hint(or_keep));
    }

    let options: String =
        pairs.iter().map(|pair| format!(" --set {}", shell_word(&shown_setting(pair)))).collect();
    let apply = saved.options.complete(&format!("kup resume {}{options}", saved.id()));
    if named.is_some() {
        return Err(Error::new(Exit::Blocked, text)
            .hint(format!("apply the file's values: `{apply}`"))
            .hint(or_keep));
    }
    warnings.push(format!("{text}; the run keeps its values unless you use `{apply}`"));
    Ok(warnings)
}

/// Returns the findings that a values file accepts, and a run does not.
pub fn new_acceptances(saved: &RunRecord, file: &Path) -> Result<Vec<AcceptedFinding>> {
    if saved.plan().params.contains_key(ACCEPT) {
        return Ok(Vec::new());
    }
    let mut accepted = accept::in_cluster(&accept::read_file(file)?, &saved.stored.inventory)?;
    let known = saved.plan().accepted.iter().chain(&saved.state().accepted);
    accepted.retain(|new| !known.clone().any(|known| known.finding == new.finding));
    Ok(accepted)
}

/// Returns the parameters that differ, each with the file's value if it has a valid one.
fn differences(saved: &RunRecord, first: &RunOptions, given: &GivenValues) -> Vec<(String, Option<String>)> {
    let Some(playbook) = stored_playbook::read(saved) else { return Vec::new() };
    let first_file = first.values.as_deref().and_then(Path::file_name);

    let mut found = Vec::new();
    for param in &playbook.program.params {
        let name = &param.name;
        let origin = saved.plan().origins.get(name).map_or("", String::as_str);
        // The command line and the environment have overridden the file from the start.
        if origin.starts_with("--set") || origin.starts_with('$') {
            continue;
        }

        if given.get(name).is_some_and(|value| !is_for_playbook(&playbook.program, name, value)) {
            continue;
        }

        // An unchanged file does not contradict a later `kup resume --set`.
        let known = [saved.plan().params.get(name), saved.scheduler().plan().params.get(name)];
        match given.get(name).map(|given| given.value(&param.ty)) {
            Some(Ok(value)) if known.contains(&Some(&value)) => {}
            Some(value) => found.push((name.clone(), value.ok().as_ref().map(written))),
            None if first_file.is_some() && Path::new(origin).file_name() == first_file => {
                found.push((name.clone(), None));
            }
            None => {}
        }
    }
    found
}

fn has_other_destinations(saved: &RunRecord, first: &RunOptions, file: &Path, given: &GivenValues) -> bool {
    // A run from another machine does not have its options.
    if saved.is_simulated() || first.file.is_none() || first.no_cluster {
        return false;
    }
    let text = |key: &str| match &given.get(key)?.written {
        RawValue::Data(ValuesFileData::Text(text)) if !saved.plan().params.contains_key(key) => {
            Some(text.clone())
        }
        _ => None,
    };
    let hosts = text("hosts").map(|path| path_from(file.parent().unwrap_or(file), Path::new(&path)));
    text("ssh").is_some_and(|ssh| Some(ssh) != first.ssh)
        || has_other_hosts(&saved.folder, first, &RunOptions { hosts, ..RunOptions::default() })
}
