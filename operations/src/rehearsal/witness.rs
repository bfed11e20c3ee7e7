//! Follows a run on a simulated cluster with the observers, and keeps its changes and the laws that it breaks.

mod violations;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use dsl::program::VerbKind;
use engine::event::Event;
use engine::law::Law;
use engine::plan::{Plan, StepId};
use runtime::action::Actions;
use sim::world::lock;
use sim::{Cluster, LawBreach, LawObserver, ObserverBaseline};
use stdlib::args::DrainArgs;

use super::claims::ObservedClaims;
use crate::library;

/// How long the observers watch after the run, because static pods restart some time after their kubelet.
const SETTLE_TIME: Duration = Duration::from_secs(300);

/// The laws that compare versions.
pub(super) const VERSION_LAWS: [Law; 3] = [Law::ControlPlaneFirst, Law::NoSkew, Law::OneMinorAtATime];

/// The observers of one run.
pub(crate) struct RunObservers {
    pub(super) cluster: Cluster,
    observer: LawObserver,
    baseline: ObserverBaseline,
    pub(super) plan: Arc<Plan>,
    actions: Actions,
    pub(super) claims: ObservedClaims,
    /// The changes of the run, in order.
    changes: Vec<StartedChange>,
    /// The laws that the observers cannot judge in this run.
    pub(super) unknown_laws: HashSet<Law>,
}

/// The start of a step that changes something, or of its undo.
#[derive(Clone, Copy)]
struct StartedChange {
    at: Duration,
    step: StepId,
    is_undo: bool,
}

/// Returns whether a verb runs a command line or a script of the user.
pub(super) fn is_own(actions: &Actions, verb: &str) -> bool {
    actions.get(verb).is_some_and(|action| !action.lines().is_empty())
}

impl RunObservers {
    /// Starts to watch. `earlier` has the events of other processes of the run. This must be called inside the runtime of the
    /// cluster.
    pub(crate) fn start(cluster: &Cluster, plan: &Arc<Plan>, earlier: &[(u64, Event)]) -> RunObservers {
        // A restore needs all members of etcd to be down, and it may come only after a pause.
        let restores = plan.steps.iter().any(|step| step.kind == VerbKind::Restore);
        let mut observers = RunObservers {
            cluster: cluster.clone(),
            observer: LawObserver::default(),
            baseline: ObserverBaseline::of(cluster),
            plan: plan.clone(),
            actions: library::actions(),
            claims: ObservedClaims::new(plan),
            changes: Vec::new(),
            unknown_laws: restores.then_some(Law::OneControlPlaneAtATime).into_iter().collect(),
        };
        earlier.iter().for_each(|(_, event)| observers.read(event));
        observers.claims.wrong.clear();

        let observer = LawObserver::start(cluster);
        observer.ignore_budgets(DrainArgs::bypassed_in(plan).into_keys());
        RunObservers { observer, ..observers }
    }

    /// Reads an event of the run, before its effect starts.
    pub(crate) fn event(&mut self, event: &Event) {
        if let Event::WorkFound { step, .. } = *event {
            self.claims.step_started(&self.plan, step, &lock(&self.cluster.world));
        }
        self.read(event);
    }

    /// Reads an event of this process or of an earlier one.
    fn read(&mut self, event: &Event) {
        if let Event::StepDone { step, .. } = *event {
            self.claims.step_done(&self.plan, step, &mut lock(&self.cluster.world));
        } else if let Event::WorkFound { step, .. } | Event::UndoStarted { step, .. } = *event
            && self.plan.step(step).changes()
        {
            let is_undo = matches!(event, Event::UndoStarted { .. });
            self.changes.push(StartedChange { at: lock(&self.cluster.world).now(), step, is_undo });
        }
    }

    /// Returns whether the simulated cluster shows if the run keeps a law.
    pub(super) fn can_judge(&self, law: Law) -> bool {
        let is_hidden = self.claims.hides_versions && VERSION_LAWS.contains(&law);
        !is_hidden && !self.unknown_laws.contains(&law)
    }

    /// Waits until the changes of the run have had their effects.
    pub(super) async fn settle(&self) {
        let delay = {
            let world = lock(&self.cluster.world);
            let last_shutdown = world.nodes.values().filter_map(|node| node.shutdown_at).max();
            last_shutdown.unwrap_or_default().saturating_sub(world.now())
        };
        tokio::time::sleep(delay + SETTLE_TIME).await;
    }

    /// Returns the broken laws, also those that the playbook allows.
    pub(super) fn breaches(&self) -> Vec<LawBreach> {
        let mut all = [self.claims.wrong.clone(), self.observer.breaches()].concat();
        all.retain(|breach| self.can_judge(breach.law));
        all.sort_by_key(|breach| breach.at);
        all
    }

    /// Returns what a run that is over has not cleaned up, has lost or has done twice.
    pub(super) fn leftovers(&self) -> Vec<String> {
        self.baseline.mistakes(&self.cluster)
    }
}
