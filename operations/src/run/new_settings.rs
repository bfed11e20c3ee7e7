//! Reads the values of `kup resume --set`, and explains why a run cannot take them.

use engine::params::GivenValue;
use engine::plan::NewSettings;

use crate::options::{shown_setting, split_setting};
use crate::plan::{params, url_credentials, workload_settings};
use crate::record::new_settings::{SettingsChange, SettingsRefusal, change};
use crate::record::run_record::RunRecord;
use crate::record::stored_playbook;
use crate::{Error, Exit, Result, shell_word};

/// Returns the decision to give a run the values of some `NAME=VALUE` pairs. Returns `None` if it has them already.
pub fn read(saved: &RunRecord, pairs: &[String], why: &str) -> Result<Option<NewSettings>> {
    let texts = params::pairs("--set", "VALUE", pairs)?;
    if texts.is_empty() {
        return Ok(None);
    }
    let options: Vec<String> =
        pairs.iter().map(|pair| format!("--set {}", shell_word(&shown_setting(pair)))).collect();
    let refuse = |reason: &str| {
        let message = format!("run {} cannot be resumed with `{}`: {reason}", saved.id(), options.join(" "));
        Error::new(Exit::Blocked, message)
    };

    // kup needs the playbook to see what the new values change in the plan.
    let Some(playbook) = stored_playbook::read(saved) else {
        let reason = "it was planned by an older kup, and its playbook has changed or is not on this machine";
        return Err(with_new_run(refuse(reason), saved, pairs));
    };
    let given = texts.iter().map(|(name, text)| (name.clone(), GivenValue::set(text))).collect();
    url_credentials::refuse(&playbook.program, &playbook.sources, &given)?;

    match change(saved, &playbook, &texts) {
        Ok(None) => Ok(None),
        Ok(Some(SettingsChange { settings, plan })) => {
            workload_settings::check(&plan).map_err(|wrong| params::explained(&wrong))?;
            Ok(Some(NewSettings { why: why.to_string(), ..settings }))
        }
        Err(SettingsRefusal::Params(wrong)) => Err(params::explained(&wrong[0])),
        Err(SettingsRefusal::NoEffect) => Err(refuse("no remaining step uses it")
            .hint(format!("continue without it: `{}`", saved.command("resume")))),
        Err(SettingsRefusal::OtherPlan(reason)) => {
            Err(with_new_run(refuse(&format!("{reason}, which requires a new plan")), saved, pairs))
        }
    }
}

/// Adds the commands that replace a run by one with other values.
fn with_new_run(error: Error, saved: &RunRecord, pairs: &[String]) -> Error {
    let abort = saved.options.complete(&format!("kup abort {} --why 'new settings'", saved.id()));
    let error = error.hint(format!("abort this run: `{abort}`"));
    let Some(mut args) = saved.run_options() else {
        return error.hint("then rerun the playbook with the new values; it does only the remaining work");
    };
    for (name, value) in pairs.iter().filter_map(|pair| split_setting(pair)) {
        args.set_value(name, value);
    }
    error.hint(format!(
        "then start a new run for the remaining work: `{}`",
        args.command("run", &saved.options)
    ))
}
