//! Checks the settings for the workloads of a cluster, and reads the user's gates into the plan. So its hash covers them, and a
//! resumed run needs no file.

use std::path::Path;

use dsl::program::Program;
use dsl::value::Value;
use engine::params::ParamError;
use engine::plan::Plan;
use runtime::file;
use stdlib::args::DrainArgs;
use stdlib::validate::check_addresses::{HOW_TO_WRITE, mistake};
use stdlib::workloads::gates;

const GATES: &str = "see `kup doc gates` for the file format";

fn error(message: String, hint: &str) -> ParamError {
    ParamError { message, hint: hint.to_string(), missing: None }
}

/// Fails if the PDB names of a plan, its addresses or their budget are wrong.
pub(crate) fn check(plan: &Plan) -> Result<(), ParamError> {
    let is_name = |part: &str| !part.is_empty() && !part.contains(['/', '*', ' ']);
    for budget in DrainArgs::bypassed_in(plan).keys() {
        if !budget.split_once('/').is_some_and(|(namespace, name)| is_name(namespace) && is_name(name)) {
            let message = format!("`{budget}` in `bypass_pdbs` must have the form NAMESPACE/NAME");
            return Err(error(message, "list the PDBs with `kubectl get pdb -A`"));
        }
    }

    let settings = &plan.workloads;
    // A check of the playbook reports it with its step.
    let is_checked = plan.steps.iter().any(|step| step.action == "check addresses");
    if let Some(message) = settings.urls.iter().filter(|_| !is_checked).find_map(|url| mistake(url)) {
        return Err(error(message, HOW_TO_WRITE));
    }
    if settings.max_downtime.is_some() && settings.urls.is_empty() {
        let hint = "add `--set url=https://shop.example/healthz`; for the API server, use `max_api_downtime`";
        return Err(error(
            "`max_downtime` limits the downtime of each URL in `url`, but `url` is empty".to_string(),
            hint,
        ));
    }
    Ok(())
}

/// Checks and completes the settings of a plan. Relative paths start at `folder`.
pub(super) fn complete(plan: &mut Plan, program: &Program, folder: &Path) -> Result<(), ParamError> {
    check(plan)?;
    let settings = &mut plan.workloads;
    // A file of the user can have its own parameter with this name.
    let is_setting =
        program.params.iter().any(|param| param.name == "gates" && program.run_settings.contains(&param.id));
    let Some(Value::Path(written)) = plan.params.get("gates").filter(|_| is_setting) else { return Ok(()) };
    let path = engine::local_path(folder, written).map_err(|why| error(why, GATES))?;
    let text = file::read_text(&path);
    let text = text.map_err(|why| error(format!("cannot read the gates in `{written}`: {why}"), GATES))?;
    gates::check(&text).map_err(|why| error(format!("`{written}`: {why}"), GATES))?;
    // A checkout on Windows must not change the hash.
    settings.gates = text.replace("\r\n", "\n");
    Ok(())
}
