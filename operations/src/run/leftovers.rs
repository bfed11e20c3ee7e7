//! The leftovers on the cluster of a run, for `kup status`.

use std::sync::Arc;

use engine::law::OutOfService;
use runtime::port::Ports;
use runtime::session::Session;
use stdlib::leftovers;

use crate::environment::{Environment, secrets};
use crate::options::sim::first_run;
use crate::record::open_runs;
use crate::record::run_record::RunRecord;
use crate::run::cluster_notes::with_cluster;
use crate::{Context, one_line};

/// Describes the leftovers that the API shows, without the nodes that the run itself keeps out of service. The list is empty while
/// a process works on the run. Returns `None` if the API of a real cluster does not answer in time.
pub fn of_cluster(cx: &Context, saved: &RunRecord) -> Option<Vec<String>> {
    if saved.is_alive() || saved.stored.inventory.cluster.is_empty() {
        return Some(Vec::new());
    }
    let found = if saved.is_simulated() {
        of_simulation(cx, saved).unwrap_or_default()
    } else {
        with_cluster(cx, saved, async |ports| Ok(look(ports, saved).await)).flatten()?
    };

    let own = OutOfService::of(saved.plan(), &saved.recorded.events);
    let mut lines = Vec::new();
    for (node, text) in found {
        if !own.contains(&node) && !saved.summary().cordoned.contains(&node) {
            lines.push(one_line(&if node.is_empty() { text } else { format!("{node}: {text}") }));
        }
    }
    Some(lines)
}

/// kup has to repeat all runs of a simulated cluster, so it looks only if another one can have left something.
fn of_simulation(cx: &Context, saved: &RunRecord) -> Option<Vec<(String, String)>> {
    if open_runs::not_over(cx, first_run(&saved.folder).as_deref(), Some(saved.id())).is_empty() {
        return None;
    }
    let environment = Environment::of(saved).ok()?;
    environment
        .block_on(async { Ok(look(environment.connect_to_look(cx, saved).await?, saved).await) })
        .ok()?
}

async fn look(ports: Ports, saved: &RunRecord) -> Option<Vec<(String, String)>> {
    let playbook_dir = saved.stored.playbook_dir.clone();
    let inventory = Arc::new(saved.stored.inventory.clone());
    let session = Session {
        run_id: saved.id().to_string(),
        secrets: secrets(&playbook_dir),
        playbook_dir,
        ports,
        inventory,
    };
    leftovers::seen_in_api(&session).await
}
