//! Compares a repeated command with its run. Only the options that it gives count: the others keep their stored values.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use dsl::value::{Type, Value};
use engine::event::Event;
use engine::params::{GivenValue, RawValue, ValueOrigin};
use engine::plan::NewSettings;
use engine::scheduler::StepState;
use indexmap::IndexMap;
use runtime::journal::StoredPlaybook;
use stdlib::playbook_id::PlaybookId;

use crate::library::shipped;
use crate::options::run::is_extension_file;
use crate::options::stored::{has_other_hosts, load_run_options};
use crate::plan::request::RunRequest;
use crate::plan::{url_credentials, workload_settings};
use crate::playbook::compile::own_digest;
use crate::record::new_settings::{SettingsChange, SettingsRefusal, change};
use crate::record::run_record::RunRecord;
use crate::record::stored_playbook::{self, CheckedPlaybook};
use crate::run::checkout::{Checkout, EDITED, content};
use crate::run::decision::{ResumeChanges, must_be_excludable, must_keep_work};

/// The reason in the journal that distinguishes a repeated command from `kup resume --set`.
const REPEATED: &str = "repeated command";

/// Returns what a command changes in its run, or why it needs a new run.
pub fn compare(saved: &RunRecord, request: &RunRequest) -> Result<ResumeChanges, String> {
    let args = &request.args;
    let mut changes = ResumeChanges::default();
    let playbook = stored_playbook::read(saved).ok_or("its playbook has changed since it started")?;
    let texts = changed_values(saved, &playbook, request, &mut changes.notes)?;
    if texts.contains_key("target") {
        return Err("it has a different target".into());
    }
    compare_playbook(saved, request)?;
    changes.checkout = Checkout::of(saved, request)?;
    request.unused.check(saved.plan(), &saved.stored.inventory).map_err(|wrong| wrong[0].message.clone())?;

    // A resume gives a changed file only to the remaining steps.
    let copy = |path: &str| changes.checkout.check(saved, path);
    if let Some(path) = saved.changed_files().iter().find(|path| !matches!(copy(path), Some((_, true)))) {
        let is_applied =
            |id| saved.plan().step(id).can_change() && saved.state().step(id).state == StepState::Done;
        if saved.must_have_same_files().is_err()
            || saved.plan().ids().any(|id| is_applied(id) && saved.has_changed_file(id))
        {
            return Err(format!("`{path}` has changed since it started"));
        }
    }

    let inventory = &saved.stored.inventory;
    let only = inventory.select(&args.only);
    if !only.is_empty() && BTreeSet::from_iter(&only) != BTreeSet::from_iter(&inventory.only) {
        return Err("it covers different nodes".into());
    }
    if let Some(first) = load_run_options(&saved.folder) {
        if (args.ssh.is_some() && args.ssh != first.ssh) || has_other_hosts(&saved.folder, &first, args) {
            return Err("it uses different hosts".into());
        }
        if args.approval_codes && !first.approval_codes {
            return Err("it was started without approval codes".into());
        }
    }

    let excluded = saved.excluded();
    changes.without = inventory.select(&args.without);
    changes.without.retain(|node| !excluded.contains(node));
    for node in &changes.without {
        must_be_excludable(saved, node).map_err(|error| error.message)?;
    }
    must_keep_work(saved, &changes.without).map_err(|error| error.message)?;
    if let Some(all) = super::kept_options(saved, request) {
        changes.notes.push(format!("omitted options keep their values: `{}`", all.words("run")));
    }
    if texts.is_empty() {
        return Ok(changes);
    }

    let names = Vec::from_iter(texts.keys().map(String::as_str)).join("`, `");
    let are_settings =
        playbook.program.params.iter().all(|param| param.is_setting || !texts.contains_key(&param.name));
    let edited = saved.plan().files.hashes.keys().filter_map(|path| copy(path)).find(|(_, is_same)| !is_same);
    let edited = edited.map(|(file, _)| format!("`{}` {EDITED}", file.display()));
    match change(saved, &playbook, &texts) {
        Ok(None) => {}
        Ok(Some(SettingsChange { settings, plan })) => {
            workload_settings::check(&plan).map_err(|wrong| wrong.message)?;
            changes.settings = Some(Box::new(NewSettings { why: REPEATED.to_string(), ..settings }));
        }
        Err(SettingsRefusal::NoEffect) if are_settings => {
            changes.notes.push(format!("no remaining step uses `{names}`"))
        }
        Err(SettingsRefusal::NoEffect) => return Err(format!("it has a different value for `{names}`")),
        Err(SettingsRefusal::OtherPlan(why)) => {
            return Err(edited.unwrap_or(format!("`{names}` needs a new plan: {why}")));
        }
        Err(SettingsRefusal::Params(wrong)) => return Err(wrong[0].message.clone()),
    }
    Ok(changes)
}

/// Fails if the command has a file that the run lacks. The same file can have another path on another machine.
fn compare_playbook(saved: &RunRecord, request: &RunRequest) -> Result<(), String> {
    let (Some(before), Some(now)) =
        (&saved.stored.playbook, stored_playbook::to_store(&request.sources, &request.args))
    else {
        // kup 0.4.0 stored only a digest.
        let has_extensions =
            load_run_options(&saved.folder).is_some_and(|first| first.with.len() == request.args.with.len());
        let is_same = PlaybookId::of(&request.program.title) == PlaybookId::of(&saved.plan().title)
            && own_digest(&request.sources) == saved.stored.playbook_digest;
        return if is_same && has_extensions { Ok(()) } else { Err("it uses a different playbook".into()) };
    };

    if root_text(&now) != root_text(before) {
        if shipped::text(&now.root) != shipped::text(&before.root) {
            return Err("it uses a different playbook".into());
        }
        return Err(format!("its playbook `{}` has changed since it started", now.root));
    }
    for name in &now.extensions {
        if !is_extension_file(name.as_ref()) && !before.extensions.contains(name) {
            return Err(format!("it was started without `--with {name}`"));
        }
    }
    for (path, text) in &now.texts {
        if *path != now.root && !before.texts.values().any(|known| known == text) {
            return Err(format!("`{path}` is new or has changed since it started"));
        }
    }
    Ok(())
}

fn root_text(playbook: &StoredPlaybook) -> Option<&str> {
    playbook.texts.get(&playbook.root).map(String::as_str).or_else(|| shipped::text(&playbook.root))
}

/// Returns the given values that the run does not have, as `kup resume --set` takes them.
fn changed_values(
    saved: &RunRecord,
    playbook: &CheckedPlaybook,
    request: &RunRequest,
    notes: &mut Vec<String>,
) -> Result<IndexMap<String, String>, String> {
    let all = request.given().map_err(|error| error.message)?;
    url_credentials::refuse(&playbook.program, &playbook.sources, &all).map_err(|error| error.message)?;

    let plan = saved.scheduler().plan();
    let mut texts = IndexMap::new();
    for (name, given) in all {
        let param = playbook.program.params.iter().find(|param| param.name == name);
        let value = param.and_then(|param| given.value(&param.ty).ok());
        if let (Some(param), Some(value), Some(current)) = (param, &value, plan.params.get(&name)) {
            let is_default = saved.plan().origins.get(&name) == Some(&ValueOrigin::Default.to_string());
            if value == current {
                continue;
            }

            if is_from_other_checkout(saved, &given, &param.ty, current) {
                notes.push(format!("`{name}` has other paths, because the run began in another checkout"));
                continue;
            }

            // A Job repeats its command unchanged, which must not undo a later `kup resume --set`.
            let last = match last_repeated(saved, &name) {
                Some(text) => GivenValue::set(text).value(&param.ty).ok(),
                None => saved.plan().params.get(&name).filter(|_| !is_default).cloned(),
            };
            if value != current && last.as_ref() == Some(value) {
                notes.push(format!("`{name}` stays {current}, because `kup resume --set` changed it"));
                continue;
            }
        }

        let text = match (given.written, value) {
            (RawValue::Text(text), _) => text,
            (_, Some(value)) => value.to_string(),
            (_, None) => return Err(format!("it has a different value for `{name}`")),
        };
        texts.insert(name, text);
    }
    Ok(texts)
}

/// Returns whether a value only differs because its directory has moved, along with the files that it names.
fn is_from_other_checkout(saved: &RunRecord, given: &GivenValue, ty: &Type, current: &Value) -> bool {
    let has_same_content = |(old, new): &(PathBuf, PathBuf)| {
        saved.plan().files.hashes.iter().all(|(file, hash)| {
            Path::new(file).strip_prefix(old).map_or(true, |rest| content(new, rest).as_ref() == Some(hash))
        })
    };
    Checkout::of_value(given, ty, current).is_some_and(|copies| copies.0.iter().all(has_same_content))
}

/// Returns the last value that a repeated command has given to a setting.
fn last_repeated(saved: &RunRecord, name: &str) -> Option<String> {
    saved.recorded.events.iter().rev().find_map(|(_, event)| match event {
        Event::SettingsChanged(new) if new.why == REPEATED => new.settings.get(name).cloned(),
        _ => None,
    })
}
