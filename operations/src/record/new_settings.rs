//! Decides whether a stored run can take new values for its settings, as `kup resume --set` gives them.

use std::collections::BTreeMap;

use dsl::program::Param;
use engine::params::{self, GivenValue, ParamError, RawValue, ValueOrigin};
use engine::plan::{self, NewSettings, Plan, PlanEdits, PlanPair};
use indexmap::IndexMap;
use runtime::credentials::{MASK, in_value};
use runtime::migration;
use stdlib::inventory;

use crate::identity::whoami;
use crate::library::shipped;
use crate::record::run_record::RunRecord;
use crate::record::stored_playbook::CheckedPlaybook;

/// The settings whose effect the steps of a plan do not show, each with the reason why it stays.
const FIXED: [(&str, &str); 2] = [
    ("gates", "it changes the gates file"),
    ("graceful_shutdown", "it changes flags that the first control plane node sets for all API servers"),
];

/// Why a run cannot take new values.
pub(crate) enum SettingsRefusal {
    /// A name or a value is wrong.
    Params(Vec<ParamError>),
    /// The values need another plan, for this reason.
    OtherPlan(String),
    /// No open step uses the values.
    NoEffect,
}

/// New values that a run can take.
pub(crate) struct SettingsChange {
    /// The decision for the journal.
    pub(crate) settings: NewSettings,
    /// The plan that a new run with these values would have.
    pub(crate) plan: Plan,
}

/// Returns the change for some values, which are texts by their names. Returns `None` if the run has them already.
pub(crate) fn change(
    saved: &RunRecord,
    playbook: &CheckedPlaybook,
    texts: &IndexMap<String, String>,
) -> Result<Option<SettingsChange>, SettingsRefusal> {
    let stored = saved.scheduler().plan();
    let mut given = known_values(stored, playbook);
    let old = build(saved, playbook, &given)?;
    given.extend(texts.iter().map(|(name, text)| (name.clone(), GivenValue::set(text))));
    let new = build(saved, playbook, &given)?;

    let is_changed = |param: &&Param| old.params.get(&param.name) != new.params.get(&param.name);
    let changed: Vec<&Param> = playbook.program.params.iter().filter(is_changed).collect();
    if changed.is_empty() {
        return Ok(None);
    }
    for (name, reason) in FIXED {
        if changed.iter().any(|param| param.is_setting && param.name == name) {
            return Err(SettingsRefusal::OtherPlan(reason.to_string()));
        }
    }

    let is_of_kup = |param: &Param| shipped::text(playbook.sources.path(param.span.file)).is_some();
    let only_own_settings = changed.iter().all(|param| param.is_setting && is_of_kup(param));
    let plans = PlanPair { old: &old, new: &new, only_own_settings };
    let edits = PlanEdits::find(&plans, &migration::with_current_keys(stored, &old))
        .map_err(SettingsRefusal::OtherPlan)?;
    if !edits.have_effect(|id| saved.state().goes_back() || saved.scheduler().may_still_start(id)) {
        return Err(SettingsRefusal::NoEffect);
    }

    let mut settings = BTreeMap::new();
    let mut was = BTreeMap::new();
    for Param { name, .. } in changed {
        if let Some(text) = texts.get(name) {
            settings.insert(name.clone(), text.clone());
            let before = &old.params[name];
            was.insert(
                name.clone(),
                if in_value(name, before).is_empty() { before.to_string() } else { MASK.into() },
            );
        }
    }
    let settings = NewSettings { by: whoami(), why: String::new(), settings, was, edits };
    Ok(Some(SettingsChange { settings, plan: new }))
}

/// Returns the values that were given to a run. A default is left out, because it can depend on a setting that changes.
fn known_values(stored: &Plan, playbook: &CheckedPlaybook) -> IndexMap<String, GivenValue> {
    let mut known = IndexMap::new();
    for (name, origin) in params::origins(&playbook.program, &IndexMap::new()) {
        let is_default = stored.origins.get(&name) == Some(&origin.to_string());
        if let Some(value) = stored.params.get(&name).filter(|_| !is_default) {
            let written = RawValue::Known(value.clone());
            known.insert(name, GivenValue { written, origin: ValueOrigin::Set, folder: Default::default() });
        }
    }
    known
}

/// Plans the playbook for the nodes as they were at the start of the run.
fn build(
    saved: &RunRecord,
    playbook: &CheckedPlaybook,
    given: &IndexMap<String, GivenValue>,
) -> Result<Plan, SettingsRefusal> {
    let inventory = &inventory::with_releases(&saved.stored.inventory);
    let values = params::resolve(&playbook.program, given, inventory).map_err(SettingsRefusal::Params)?;
    plan::build(&playbook.program, inventory, &values).map_err(|found| {
        SettingsRefusal::OtherPlan(found.first().map(|first| first.message.clone()).unwrap_or_default())
    })
}
