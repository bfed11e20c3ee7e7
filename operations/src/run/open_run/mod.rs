//! A repeated command continues the open run of its playbook if starting over would lose a decision or repeat a disruption.
//! A command that differs starts a new run, unless that would override such a decision.

mod compare;
mod new_run;
mod should_resume;

use std::collections::BTreeSet;
use std::time::Duration;

use engine::event::Event;
use engine::plan::Plan;
use engine::stop::{StopAction, StopCause};
use engine::version_skew;
use stdlib::playbook_id::PlaybookId;

use crate::Context;
use crate::environment::Environment;
use crate::options::RunOptions;
use crate::options::stored::{StoredOptions, has_playbook_of};
use crate::plan::request::RunRequest;
use crate::record::run_record::RunRecord;
use crate::record::superseded::{LaterRuns, RunDirection, changed_by, successor};
use crate::record::{cluster_identity, open_runs};
use crate::run::cluster_notes;
use crate::run::decision::is_idle;

pub use self::compare::compare;
pub use self::new_run::{check_new_plan, kept_options};
pub use self::should_resume::cost_of_starting_over;

/// Returns the open runs of a command's playbook on its cluster, the newest first.
pub fn find(cx: &Context, args: &RunOptions) -> Vec<RunRecord> {
    // `kup upgrade` chooses its playbook itself.
    let is_any_upgrade = args.file.is_none() || args.upgrade.is_some();
    find_where(cx, args, |saved| {
        has_playbook_of(&saved.folder, args) || (is_any_upgrade && is_upgrade(saved.plan()))
    })
}

/// Returns the newest open run with the playbook ID of a request. The request's playbook counts as a copy.
pub fn find_original(cx: &Context, request: &RunRequest) -> Option<RunRecord> {
    let id = PlaybookId::of(&request.program.title);
    find_where(cx, &request.args, |saved| PlaybookId::of(&saved.plan().title) == id).into_iter().next()
}

fn find_where(cx: &Context, args: &RunOptions, matches: impl Fn(&RunRecord) -> bool) -> Vec<RunRecord> {
    let mut runs = unfinished(cx, args);
    runs.retain(|saved| saved.state().can_go_forward() && matches(saved));

    let asks_cluster = args.sim.is_none() && !args.no_cluster && !runs.is_empty();
    let cluster = if asks_cluster { cluster_identity::from_api(cx, Duration::MAX) } else { None };
    runs.retain(|saved| is_on_cluster(cx, saved, args, cluster.as_deref()));
    for saved in &mut runs {
        cluster_notes::add_to(cx, saved);
    }
    runs.retain(|saved| !is_replaced(cx, saved));
    runs
}

/// Returns whether `kup rollback`, rather than `on failure`, has started the rollback of a whole run.
fn is_rolling_back_on_request(saved: &RunRecord) -> bool {
    saved.state().rollback_started
        && saved.recorded.events.iter().any(|(_, event)| {
            matches!(
                event,
                Event::Stopping { then: Some(StopAction::Rollback), cause: Some(StopCause::Person), .. }
            )
        })
}

/// Returns the command that aborts a run to make room for a new one.
pub fn abort_command(saved: &RunRecord) -> String {
    saved.options.complete(&format!("kup abort {} --why 'a new plan'", saved.id()))
}

/// Returns the runs that could continue, on all real clusters or on the simulated cluster of a command.
fn unfinished(cx: &Context, args: &RunOptions) -> Vec<RunRecord> {
    let mut runs = open_runs::for_command(cx, args);
    // The cluster lock protects a run that is executing.
    runs.retain(|saved| {
        is_idle(saved) && (saved.state().can_go_forward() || is_rolling_back_on_request(saved))
    });
    runs.retain(|saved| !changed_nodes(saved.plan()).is_empty());
    runs
}

/// Returns whether a run works on the machines of a command. `cluster` is the ID of their cluster, if it is known.
fn is_on_cluster(cx: &Context, saved: &RunRecord, args: &RunOptions, cluster: Option<&str>) -> bool {
    let inventory = &saved.stored.inventory;
    match cluster {
        _ if args.sim.is_some() => true,
        Some(cluster) => inventory.cluster == cluster,
        None if inventory.cluster.is_empty() => {
            let Ok(Environment::Real { hosts: Some(hosts), .. }) = Environment::new(cx, args) else {
                return false;
            };
            // Another ssh config can give the same names to other machines.
            let config = StoredOptions::new(&cx.global).global.ssh_config;
            StoredOptions::read(&saved.folder)
                .is_some_and(|stored| config.is_none() || stored.global.ssh_config == config)
                && hosts.iter().any(|host| inventory.nodes.values().any(|node| node.ssh == host.ssh))
        }
        // The run itself may have stopped the API server.
        None => !args.no_cluster && cluster_identity::from_runs(cx).is_some_and(|id| id == inventory.cluster),
    }
}

/// Returns whether a later run has superseded this one, or has taken over its nodes with the same playbook.
fn is_replaced(cx: &Context, saved: &RunRecord) -> bool {
    let later = LaterRuns::of(cx, saved);
    if later.must_allow(later.own_direction()).is_err() && later.must_allow(RunDirection::Back(None)).is_err()
    {
        return true;
    }
    successor(cx, saved).is_some()
}

/// Returns the nodes that a plan changes, and `None` if it changes anything else.
fn changed_nodes(plan: &Plan) -> BTreeSet<Option<&str>> {
    changed_by(plan, |id| plan.step(id).changes())
}

fn is_upgrade(plan: &Plan) -> bool {
    plan.params.contains_key("target")
        && plan.steps.iter().any(|step| version_skew::versioned(step).next().is_some())
}
