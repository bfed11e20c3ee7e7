//! Checks the decision of a person about a run: its reason, its step or its nodes, and whether it comes in time.

use engine::inventory::Node;
use engine::plan::{NewSettings, StepId};
use engine::scheduler::{Input, StepState};
use stdlib::finding::renews_certificates;
use stdlib::health::lost_node::renewal_without;

use crate::identity::whoami;
use crate::plan::accept::check_reason;
use crate::record::run_record::RunRecord;
use crate::record::state::step_state;
use crate::run::checkout::Checkout;
use crate::{Context, Error, Exit, Result, shell_word};

/// The changes that `kup resume` or a repeated command makes to a run.
#[derive(Default)]
pub struct ResumeChanges {
    /// The new settings.
    pub settings: Option<Box<NewSettings>>,
    /// Further nodes to exclude.
    pub without: Vec<String>,
    /// Whether the command accepts a new finding.
    pub accepts_finding: bool,
    /// Notes to show before the run continues.
    pub notes: Vec<String>,
    /// Where the command has the run's files.
    pub checkout: Checkout,
}

impl ResumeChanges {
    /// Returns whether the run stays as it is.
    pub fn is_empty(&self) -> bool {
        self.settings.is_none() && self.without.is_empty()
    }

    /// Writes the changes to the journal of an inactive run.
    pub fn record(self, saved: &mut RunRecord, why: &str) -> Result<()> {
        for node in self.without {
            saved.append(
                Input::ExcludeNode { node, by: whoami(), why: why.to_string() },
                "it is being rolled back",
            )?;
        }
        self.settings
            .map_or(Ok(()), |settings| saved.append(Input::ChangeSettings(settings), "it has finished"))
    }
}

/// Reads the reason for a decision. It can be omitted, but it must have a letter.
pub fn reason(why: Option<&str>) -> Result<String> {
    let Some(why) = why else { return Ok(String::new()) };
    check_reason(why)?;
    Ok(why.trim().to_string())
}

/// Opens the run of a decision about a step, and finds the step.
pub fn open_step(
    cx: &Context,
    verb: &str,
    step: &str,
    run: Option<&str>,
    why: &str,
) -> Result<(RunRecord, StepId)> {
    let words = format!("{verb} {}", shell_word(step));
    let saved = RunRecord::open_unfinished(cx, run, &words, &[("--why", why)])?;
    saved.must_not_be_aborted()?;
    saved.must_not_await_rollback()?;
    find_step(&saved, step).map(|id| (saved, id))
}

/// Finds a step by its key, or by the end of its key if only one step matches.
pub(crate) fn find_step(saved: &RunRecord, wanted: &str) -> Result<StepId> {
    let plan = saved.plan();
    if let Some(id) = plan.ids().find(|id| plan.step(*id).key == wanted) {
        return Ok(id);
    }
    let end = format!("/{wanted}");
    let fits: Vec<StepId> = plan.ids().filter(|id| plan.step(*id).key.ends_with(&end)).collect();
    match fits.as_slice() {
        [one] => Ok(*one),
        [] => {
            let keys = plan.steps.iter().map(|step| step.key.as_str());
            let otherwise = format!("`kup show {} --json` lists its step keys", saved.id());
            let error = Error::usage(format!("the run has no step `{wanted}`"));
            Err(error.did_you_mean(wanted, keys, &otherwise))
        }
        many => {
            let names = many.iter().take(3).map(|id| format!("`{}`", plan.step(*id).key));
            let names = names.collect::<Vec<_>>().join(", ");
            Err(Error::usage(format!("`{wanted}` matches {} steps: {names}", many.len()))
                .hint("use the full step key"))
        }
    }
}

/// Returns whether no process executes steps of a run.
pub fn is_idle(saved: &RunRecord) -> bool {
    saved.is_stopped() || !saved.is_alive()
}

/// Fails if it is too late to skip or retry a step or its undo.
pub fn must_be_open(saved: &RunRecord, id: StepId) -> Result<()> {
    let scheduler = saved.scheduler();
    let holds_rollback = scheduler.awaits_decision_on_undo(id) || scheduler.keeps_cordon(id);
    if scheduler.may_still_start(id) || (is_idle(saved) && holds_rollback) {
        return Ok(());
    }
    let name = saved.id();
    let key = &saved.plan().step(id).key;
    if let StepState::Running { .. } = step_state(scheduler, id, false) {
        let message = format!("`{key}` was running when the run stopped, and its outcome is unknown");
        return Err(Error::usage(message).hint(format!("`kup resume {name}` checks its node first")));
    }
    let message = format!("it is too late for `{key}`: it has finished, or the run is being rolled back");
    Err(Error::usage(message).see_status(name))
}

/// Fails if another process is executing the run.
pub fn must_be_idle(saved: &RunRecord) -> Result<()> {
    if saved.is_alive() {
        let message = format!("run {} is in use by another kup process", saved.id());
        return Err(Error::new(Exit::Locked, message).hint("wait for it, or check it with `kup status`"));
    }
    Ok(())
}

/// Finds a node that a user has named. Returns `None` if it was left out before the run started.
pub fn find_node<'r>(saved: &'r RunRecord, name: &str) -> Result<Option<&'r Node>> {
    let inventory = &saved.stored.inventory;
    let node = inventory.nodes.get(name);
    if node.is_none() && !inventory.excluded.iter().any(|excluded| excluded == name) {
        let names = inventory.nodes.keys().map(String::as_str);
        return Err(Error::usage(format!("the run has no node `{name}`")).did_you_mean(name, names, ""));
    }
    Ok(node)
}

/// Fails if the run cannot continue without a node.
pub fn must_be_excludable(saved: &RunRecord, node: &str) -> Result<()> {
    if find_node(saved, node)?.is_none_or(|known| known.role() == "worker") {
        return Ok(());
    }
    let mut hint = format!(
        "if its machine is gone for good, make sure that it is powered off, then replace it, which rules out a control plane downgrade: `kup run std/node-replace --set old={node} --set gone=true`"
    );
    // A replacement needs the API.
    let inventory = &saved.stored.inventory;
    if inventory.cluster.is_empty() {
        let renewal = renewal_without(inventory, &[node]).filter(|_| renews_certificates(saved.plan()));
        hint = renewal.unwrap_or_else(|| format!("bring it back up, then run `kup resume {}`", saved.id()));
    }
    let error = Error::usage(format!("`{node}` cannot be excluded: the other nodes depend on it"));
    Err(error.hint(saved.options.complete_hint(&hint)))
}

/// Fails if the run has nothing to do without these nodes.
pub fn must_keep_work(saved: &RunRecord, without: &[String]) -> Result<()> {
    let names: Vec<&str> = without.iter().map(String::as_str).collect();
    if names.is_empty() || !saved.scheduler().changes_only(&names) {
        return Ok(());
    }
    let run = saved.id();
    let names = names.join("`, `");
    let hint =
        format!("fix the cause and run `kup resume {run}`, or abort with `kup abort {run} --why TEXT`");
    let error =
        Error::usage(format!("`{names}` cannot be excluded: the run would have nothing left to change"));
    Err(error.hint(saved.options.complete_hint(&hint)))
}
