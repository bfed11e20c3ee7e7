//! A cluster has one open upgrade. The same command again continues it, because only this run has the way back, the decisions of
//! people, and the state of the applications before the upgrade.

use runtime::failed_read::OrLog;
use runtime::real::{self, SshOptions};

use crate::Context;
use crate::options::RunOptions;
use crate::options::sim::{OF_RUN, first_run};
use crate::options::stored::load_run_options;
use crate::plan::request::RunRequest;
use crate::playbook::compile::own_digest;
use crate::record::later_runs::LaterRuns;
use crate::record::run_record::RunRecord;
use crate::record::{key, open_runs};
use crate::run::cluster_notes;

/// The options that a repeated command adds to its run.
pub struct Additions {
    /// New values, as `NAME=VALUE`.
    pub set: Vec<String>,
    /// Further nodes to leave out.
    pub without: Vec<String>,
}

/// Returns the upgrade that can continue on the cluster of a command.
pub fn find(cx: &Context, args: &RunOptions) -> Option<RunRecord> {
    if args.no_cluster {
        return None;
    }
    let mut simulation = None;
    if let Some(sim) = &args.sim {
        simulation = Some(first_run(&RunRecord::open(cx, Some(sim.strip_prefix(OF_RUN)?)).ok()?.folder)?);
    }
    let mut runs = open_runs::not_over(cx, simulation.as_deref(), None);
    runs.retain(|saved| {
        saved.target().is_some() && saved.state().can_go_forward() && !saved.has_other_process()
    });

    if args.sim.is_none() && !runs.is_empty() {
        let cluster = cluster_id(cx);
        // The run itself may have stopped the API.
        runs.retain(|saved| match &cluster {
            Some(cluster) => saved.stored.inventory.cluster == *cluster,
            None => saved.cluster().is_selected_by(&cx.global.connection()),
        });
    }

    let mut saved = runs.into_iter().next()?;
    cluster_notes::add_to(cx, &mut saved);
    let later = LaterRuns::of(cx, &saved);
    let can_continue = later.must_allow(later.own_direction()).is_ok();
    can_continue.then_some(saved)
}

/// Returns the ID of the cluster that the options select, if its API answers.
fn cluster_id(cx: &Context) -> Option<String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    let id = runtime.block_on(async {
        let cluster = real::connect(&cx.global.connection()).await.or_log()?;
        stdlib::inventory::cluster_id(&real::ports(Some(cluster), SshOptions::default())).await
    });
    // A credential plugin can still be running.
    runtime.shutdown_background();
    id
}

/// Compares a command with the one that has started a run. Returns what it adds, or why it needs a new run.
pub fn compare(saved: &RunRecord, request: &RunRequest) -> Result<Additions, &'static str> {
    let args = &request.args;
    let Some(first) = load_run_options(&saved.folder) else {
        return Err("it was started on another machine");
    };
    if key::key_of(&saved.folder).is_some() {
        return Err("it has a key");
    }
    if saved.state().goes_back()
        || saved.state().node_rollback.is_some()
        || saved.state().step_rollback.is_some()
    {
        return Err("its rollback has not ended");
    }

    let inventory = stdlib::inventory::with_releases(&saved.stored.inventory);
    let given = request.given().map_err(|_| "it has other parameters")?;
    let values = engine::params::resolve(&request.program, &given, &inventory)
        .map_err(|_| "it has other parameters")?;
    let mut set = Vec::new();
    for (param, value) in request.program.params.iter().zip(&values) {
        if saved.plan().params.get(&param.name).is_some_and(|known| known != value) {
            if param.name == "target" {
                return Err("it has another target");
            }
            set.push(format!("{}={value}", param.name));
        }
    }

    let is_same_playbook = request.program.title == saved.plan().title
        && own_digest(&request.sources) == saved.stored.playbook_digest;
    if !is_same_playbook {
        return Err("it has another playbook");
    }
    let has_same_nodes =
        args.only == first.only && first.without.iter().all(|node| args.without.contains(node));
    if !has_same_nodes || args.ssh != first.ssh || args.hosts.is_some() != first.hosts.is_some() {
        return Err("it has other nodes");
    }
    if !args.fault.is_empty() || !args.answer.is_empty() {
        return Err("only a new run gets new faults and answers");
    }

    let left_out = saved.left_out();
    let without = args.without.iter().filter(|node| !left_out.contains(node)).cloned().collect();
    Ok(Additions { set, without })
}
