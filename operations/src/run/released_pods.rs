//! Asks the cluster for the pods that an interrupted drain has taken out of their ReplicaSets. No journal has them.

use std::time::Duration;

use dsl::program::VerbKind;
use engine::plan::StepId;
use engine::scheduler::StepState;
use runtime::failed_read::OrLog;
use runtime::port::Ports;
use runtime::real::{self, SshOptions};
use stdlib::inventory;
use stdlib::leftovers::{ReleasedPod, released_pods};

use crate::Context;
use crate::environment::Environment;
use crate::record::run_record::RunRecord;
use crate::run::access::RunAccess;

/// The user waits for this answer, and the run may have ended because its cluster is gone.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the pods, or `None` if the cluster of the run does not answer.
pub fn of_run(cx: &Context, saved: &RunRecord) -> Option<Vec<ReleasedPod>> {
    let is_interrupted = |id: StepId| {
        let record = saved.state().step(id);
        let has_ended = matches!(record.state, StepState::Done | StepState::Undone);
        saved.plan().step(id).kind == VerbKind::Drain && record.undo_state.is_some() && !has_ended
    };
    if !saved.plan().ids().any(is_interrupted) {
        return Some(Vec::new());
    }

    let environment = Environment::of(saved).ok()?;
    let ask = async {
        let Some(simulation) = environment.simulation() else {
            return Ok(tokio::time::timeout(TIMEOUT, of_real_cluster(cx, saved)).await.or_log().flatten());
        };
        Ok(list(&simulation.connect(cx, Some(saved)).await?).await)
    };
    environment.block_on(ask).ok()?
}

async fn of_real_cluster(cx: &Context, saved: &RunRecord) -> Option<Vec<ReleasedPod>> {
    let access = RunAccess::of(cx, saved);
    let cluster = real::connect(&access.cx.global.connection()).await.or_log()?;
    let ports = real::ports(Some(cluster), SshOptions::default());
    // The current context of the kubeconfig may have changed.
    if inventory::cluster_id(&ports).await? != saved.stored.inventory.cluster {
        return None;
    }
    list(&ports).await
}

async fn list(ports: &Ports) -> Option<Vec<ReleasedPod>> {
    released_pods(ports.kube.as_ref()?).await.or_log()
}
