//! A new run beside an open one keeps its options, and must not override the decisions of its users.

use dsl::value::Type;
use engine::plan::Plan;
use runtime::failed_read::OrLog;
use stdlib::playbook_id::PlaybookId;

use super::should_resume::has_saved_state;
use super::{abort_command, changed_nodes, is_on_cluster, is_replaced, is_upgrade, unfinished};
use crate::files::paths::absolute;
use crate::options::stored::has_playbook_of;
use crate::options::{RunOptions, split_setting};
use crate::plan::request::RunRequest;
use crate::plan::review::PlanReview;
use crate::playbook::compile;
use crate::record::remote_runs::{self, RemoteRun};
use crate::record::run_record::RunRecord;
use crate::record::superseded::ChangingRun;
use crate::run::cluster_notes;
use crate::wording::first_of;
use crate::{Context, Error, Exit, Result};

/// Returns the options of a command together with those of the open run that it omits. Returns `None` if it omits none, or if
/// it applies the playbook to other nodes, for which a value such as `gone=true` may be wrong.
pub fn kept_options(saved: &RunRecord, request: &RunRequest) -> Option<RunOptions> {
    // A pipe cannot be read again.
    let file = request.args.file.as_ref().filter(|file| file.is_file() || !file.exists())?;
    let first = saved.run_options()?;
    let given = request.given().ok()?;
    let mut args = request.args.clone();

    let inventory = &saved.stored.inventory;
    let mut has_other_nodes =
        !args.only.is_empty() && inventory.select(&args.only) != inventory.select(&first.only);
    for param in request.program.params.iter().filter(|param| matches!(param.ty, Type::Node | Type::Nodes)) {
        if let Some(value) = given.get(&param.name) {
            has_other_nodes |= value.value(&param.ty).ok().as_ref() != saved.plan().params.get(&param.name);
        }
    }
    if has_other_nodes && !is_upgrade(saved.plan()) {
        return None;
    }

    for extension in first.with {
        if !args.with.iter().any(|known| absolute(known) == absolute(&extension)) {
            args.with.push(extension);
        }
    }
    // A pool in `--only` ends the exclusion of that pool, but not of a single broken node in it.
    let kept: Vec<String> = first.without.into_iter().filter(|name| !args.only.contains(name)).collect();
    let excluded = inventory.select(&args.without);
    for node in inventory.select(&kept) {
        if !excluded.contains(&node) && !args.only.contains(&node) {
            args.without.push(node);
        }
    }
    if args.only.is_empty() {
        args.only = first.only;
    }
    if args.path.is_empty() {
        args.path = first.path;
    }
    args.values = args.values.or(first.values);
    args.ssh = args.ssh.or(first.ssh);
    args.hosts = args.hosts.or(first.hosts);
    args.approval_codes |= first.approval_codes;

    // An edited playbook may no longer have a parameter. The plan reports an extension that cannot be read.
    let mut program = None;
    if args.with != request.args.with {
        program = compile::read(file, &args.path, &args.with).ok().and_then(|checked| checked.program);
    }
    let params = &program.as_ref().unwrap_or(&request.program).params;
    let is_omitted = |pair: &String| {
        let param = split_setting(pair).and_then(|(name, _)| params.iter().find(|param| param.name == name));
        param.is_some_and(|param| !given.contains_key(&param.name))
    };
    args.set.extend(first.set.into_iter().filter(is_omitted));
    args.set_file.extend(first.set_file.into_iter().filter(is_omitted));
    (args.unmasked_words("run") != request.args.unmasked_words("run")).then_some(args)
}

/// Fails if a new plan would override a decision in an open run. Otherwise returns a note for each open run of another playbook
/// or machine. `key` has the options that give the new run its key.
#[runtime::boxed(?Send)]
pub async fn check_new_plan(
    cx: &Context,
    args: &RunOptions,
    key: &str,
    review: &PlanReview,
) -> Result<Vec<String>> {
    let mut notes = Vec::new();
    let mut on_cluster = Vec::new();
    if changed_nodes(&review.plan).is_empty() {
        return Ok(notes);
    }
    let cluster = Some(review.session.inventory.cluster.as_str()).filter(|id| !id.is_empty());
    if args.sim.is_none() && cluster.is_some() {
        on_cluster = remote_runs::read(&review.session.ports).await.or_log().unwrap_or_default();
    }

    for mut saved in unfinished(cx, args) {
        if cluster == Some(&saved.stored.inventory.cluster) && args.sim.is_none() {
            cluster_notes::refresh(cx, &mut saved, &review.session.ports).await.or_log();
        }
        if !is_on_cluster(cx, &saved, args, cluster) || is_replaced(cx, &saved) {
            continue;
        }
        // Any other playbook can be a repair.
        let is_same_playbook = has_playbook_of(&saved.folder, args);
        let is_copy = PlaybookId::of(&saved.plan().title) == PlaybookId::of(&review.plan.title);
        if is_same_playbook || is_copy || (is_upgrade(saved.plan()) && is_upgrade(&review.plan)) {
            must_not_override(cx, &saved, args, key, &review.plan)?;
        }
        if !is_same_playbook || !key.is_empty() {
            notes.push(format!("run {} ({}) is still open", saved.id(), saved.description()));
        }
    }

    if on_cluster.iter().any(|note| note.is_open) {
        let remote = remote_runs::open(cx, &review.session.ports).await.or_log();
        notes.extend(remote.iter().flatten().map(RemoteRun::line));
    }
    Ok(notes)
}

fn must_not_override(
    cx: &Context,
    saved: &RunRecord,
    args: &RunOptions,
    key: &str,
    plan: &Plan,
) -> Result<()> {
    let state = saved.state();
    let changed = changed_nodes(plan);
    let mut lost = Vec::new();
    if has_rollback_window(saved) {
        lost.push("its rollback window".to_string());
    }
    if has_saved_state(saved) {
        lost.push("the values with which it ends a temporary change".to_string());
    }
    if !changed.is_disjoint(&changed_nodes(saved.plan())) {
        if !state.open_approvals.is_empty() {
            lost.push("its pending approval".to_string());
        }
        if state.has_open_rollback() {
            lost.push("its pending rollback".to_string());
        }
        if saved.state().stops.is_paused_on_request() {
            lost.push("its pause".to_string());
        }
    }

    for id in saved.plan().ids().filter(|id| saved.summary().waived.contains_key(id)) {
        let skipped = saved.plan().step(id);
        if plan
            .steps
            .iter()
            .any(|step| step.changes() && step.key == skipped.key && step.text == skipped.text)
        {
            lost.push(format!("its skip of `{}`", skipped.key));
        }
    }

    // `--only` is how a user finishes an excluded node after its repair.
    let mut excluded = saved.excluded();
    excluded.retain(|node| changed.contains(&Some(node.as_str())) && !args.only.contains(node));
    if !excluded.is_empty() {
        lost.push(format!("its exclusion of {}", first_of(&excluded)));
    }
    if lost.is_empty() {
        return Ok(());
    }

    let message =
        format!("run {} is still open, and a new run would override {}", saved.id(), lost.join(" and "));
    let error = Error::new(Exit::Blocked, message);
    // A rollback cannot be aborted.
    if state.rollback_started {
        return Err(error.hint(format!("finish the rollback first: `{}`", saved.command("rollback"))));
    }

    let mut again = args.clone();
    again.without.extend(excluded);
    let mut cost = "";
    if has_rollback_window(saved) && plan.params.contains_key("rollback_window") {
        // Only the open run can restore the old version, so a new plan with a window would be blocked.
        again.set_value("rollback_window", "0s");
        cost = "; this gives up the rollback window";
    }
    Err(error
        .hint(format!("continue it: `{}`", saved.command("resume")))
        .hint(format!("or abort it: `{}`", abort_command(saved)))
        .hint(format!("then start again: `{}{key}`{cost}", again.command("run", &cx.global))))
}

/// Returns whether a run has upgraded a component with `rollback_window`, and can still restore it.
fn has_rollback_window(saved: &RunRecord) -> bool {
    saved.plan().has_rollback_window()
        && ChangingRun::so_far(saved).is_some_and(|run| run.has_changed_versions())
        && saved.scheduler().point_of_no_return().is_none()
}
