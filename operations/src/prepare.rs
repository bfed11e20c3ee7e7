//! The way from a request to a rehearsed plan: connects, plans and rehearses.

use crate::environment::simulation::Simulation;
use crate::environment::{Environment, sudo};
use crate::plan::params::Given;
use crate::plan::planning::{Planned, Refusal};
use crate::plan::request::RunRequest;
use crate::plan::{accept, laws};
use crate::record::cluster_name::ClusterName;
use crate::rehearsal::judge;
use crate::{Context, Result};

/// Makes the plan, and rehearses it. This must be called inside the runtime of the environment.
///
/// The verdict also needs [`crate::plan::forecast::forecast`]. That can take long, so a caller can name the cluster first.
pub async fn prepare(cx: &Context, request: &RunRequest, given: &Given) -> Result<Planned> {
    let (planned, cluster) = loop {
        let (ports, cluster) = request.environment.connect_named(cx).await?;
        match request.plan_with(&ports, given).await {
            Err(Refusal::Sudo(_)) if sudo::asks_again(cx) => {}
            planned => break (planned, cluster),
        }
    };
    let mut planned = planned.map_err(|refusal| request.error(cx, refusal))?;
    planned.cluster = cluster.unwrap_or_else(|| ClusterName::without_kubeconfig(&request.args));
    if let Some(simulation) = request.environment.simulation() {
        simulation.warn_of_unused_answers(cx, &planned.plan);
    }
    rehearse(request, &request.environment, &mut planned);
    Ok(planned)
}

/// Rehearses a plan, and adds the broken laws to it.
pub(crate) fn rehearse(request: &RunRequest, environment: &Environment, planned: &mut Planned) {
    let before = planned.violations.len();
    judge(planned, &request.program, environment.simulation().map(Simulation::shape));
    let is_shipped = laws::is_shipped(&request.sources);
    // A user cannot add an `allow` to a shipped playbook, so there a broken law is only a warning.
    if is_shipped {
        let broken = planned.violations.drain(before..);
        let warnings = broken.map(|broken| format!("{}: {}", broken.law.name(), broken.text));
        planned.rehearsed.warnings.extend(warnings);
    }
    accept::require_for_unjudged(planned, is_shipped);
}
