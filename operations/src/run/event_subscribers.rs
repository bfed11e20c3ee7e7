//! The followers of a run besides the terminal: OpenTelemetry, silences in Alertmanager, and messages to the owners of
//! namespaces. All of them are off unless the user has set them up, and none of them fails a run.

use std::sync::Arc;

use engine::event::Event;
use engine::plan::Plan;
use runtime::action::Actions;
use runtime::port::Ports;

use crate::record::run_record::RunRecord;
use crate::run::notify::{NamespaceOwners, NotifyConfig, Silences};
use crate::run::telemetry::Telemetry;
use crate::{Context, Notice, library};

/// The subscribers to a run's events.
pub(crate) struct EventSubscribers {
    cx: Context,
    telemetry: Option<Telemetry>,
    silences: Option<Silences>,
    owners: Option<Arc<NamespaceOwners>>,
}

impl EventSubscribers {
    /// Starts the followers that the user has set up. This must be called inside a tokio runtime.
    pub(crate) fn start(
        cx: &Context,
        run: &RunRecord,
        notify: NotifyConfig,
        ports: &Ports,
    ) -> EventSubscribers {
        let telemetry = Telemetry::start(run).inspect_err(|why| cx.report(Notice::TelemetryFailed { why }));
        let telemetry = telemetry.unwrap_or_default();
        let NotifyConfig { alertmanager, owners } = notify;
        if run.is_simulated() && (alertmanager.is_some() || !owners.is_empty()) {
            cx.report(Notice::SimulationDoesNotNotify);
        }
        let silences = alertmanager.and_then(|server| Silences::start(server, run, ports, cx.clone()));
        let has_owners = !run.is_simulated() && !owners.is_empty();
        let owners = has_owners.then(|| Arc::new(NamespaceOwners::new(owners, &run.folder, cx.clone())));
        EventSubscribers { cx: cx.clone(), telemetry, silences, owners }
    }

    /// Returns the verbs of the run. Before a drain, the owners of the pods get a message.
    pub(crate) fn actions(&self) -> Actions {
        match &self.owners {
            Some(owners) => library::actions().with_announcer(owners.clone()),
            None => library::actions(),
        }
    }

    /// Passes on an event of the run.
    pub(crate) fn event(&mut self, plan: &Plan, at: u64, event: &Event) {
        if let Some(telemetry) = &mut self.telemetry {
            telemetry.event(plan, at, event);
        }
        if let Some(silences) = &mut self.silences {
            silences.event(plan, at, event);
        }
    }

    /// Ends the followers after the run. This takes a few seconds if a server does not answer.
    pub(crate) async fn finish(self) {
        if let Some(silences) = self.silences {
            silences.finish().await;
        }
        if let Some(lost) = self.telemetry.and_then(Telemetry::finish) {
            self.cx.report(Notice::TelemetryFailed { why: &lost });
        }
    }
}
