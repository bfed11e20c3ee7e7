//! The way from a request to a reviewed plan: connects, plans and reviews.

use std::time::Duration;

use runtime::download::Download;
use runtime::driver;
use runtime::failed_read::OrLog;
use runtime::lock::LockView;
use runtime::port::Ports;
use runtime::waits;
use stdlib::sudo::NodeWithoutRoot;

use crate::environment::{Environment, sudo};
use crate::options::RunOptions;
use crate::plan::estimate::StepDurations;
use crate::plan::params::GivenValues;
use crate::plan::planning::{PlanRefusal, ProbedPlan};
use crate::plan::request::RunRequest;
use crate::plan::review::PlanReview;
use crate::record::cluster_name::ClusterName;
use crate::review::review;
use crate::{Context, Error, Notice, Result, library, one_line};

/// After this time, a plan names the checks and the hosts for which it waits.
const PATIENCE: Duration = Duration::from_secs(1);

/// Opens the connection of a command. The choice of a version and the plan share it, so that kup logs in and prompts only once.
pub struct Connector {
    may_ask: bool,
    kept: Option<Connection>,
}

impl Connector {
    /// With `may_ask`, kup prompts for the sudo password if it needs one that no option gives.
    pub fn new(may_ask: bool) -> Connector {
        Connector { may_ask, kept: None }
    }

    /// Connects, unless a connection was kept. This must be called inside the runtime of the environment.
    #[runtime::boxed(?Send)]
    pub async fn connect(
        &mut self,
        cx: &Context,
        environment: &Environment,
        args: &RunOptions,
    ) -> Result<Connection> {
        if let Some(kept) = self.kept.take() {
            return Ok(kept);
        }
        let (ports, cluster) = environment.connect_named(cx).await?;
        let cluster = cluster.unwrap_or_else(|| ClusterName::without_kubeconfig(args));
        Ok(Connection { context: cx.clone(), ports, cluster, may_ask: self.may_ask })
    }

    /// Connects for a playbook.
    pub async fn connect_for(&mut self, cx: &Context, request: &RunRequest) -> Result<Connection> {
        match self.connect(cx, &request.environment, &request.args).await {
            Ok(connection) => {
                let view = if request.environment.is_real() {
                    LockView::read(&connection.ports).await.or_log()
                } else {
                    None
                };
                if let Some(holder) = view.and_then(|view| view.holder).filter(|holder| holder.is_alive) {
                    let text = format!(
                        "`{}` holds the cluster lock; see `{}`",
                        holder.name,
                        cx.global.complete("kup status")
                    );
                    cx.report(Notice::RemoteRun(&one_line(&text)));
                }
                Ok(connection)
            }
            Err(error) => Err(request.with_way_around_api(cx, error).await),
        }
    }

    /// Keeps a connection to real machines. A simulated cluster ends with its runtime.
    pub(crate) fn keep(&mut self, connection: Connection, environment: &Environment) {
        self.kept = environment.is_real().then_some(connection);
    }
}

/// A connection to a cluster and its nodes. Several plans can share it.
pub struct Connection {
    /// The context for all that follows. Its options have `--ask-sudo-password` as soon as kup has had to ask.
    pub context: Context,
    pub(crate) ports: Ports,
    cluster: ClusterName,
    may_ask: bool,
}

impl Connection {
    /// Prompts for the sudo password if that may open these nodes. Returns whether it has done so.
    pub(crate) async fn prompt(
        &mut self,
        environment: &Environment,
        closed: &[NodeWithoutRoot],
    ) -> Result<bool> {
        let asks = sudo::asks_again(&self.context, closed)
            || (self.may_ask && sudo::begins_to_ask(&mut self.context, closed));
        if asks {
            self.ports = environment.connect(&self.context).await?;
        }
        Ok(asks)
    }

    /// Makes a plan, without its review.
    #[runtime::boxed(?Send)]
    async fn plan(&mut self, request: &RunRequest, given: &GivenValues) -> Result<ProbedPlan> {
        loop {
            let planning = request.plan_with(&self.ports, given);
            let report = |text: &str| self.context.report(Notice::SlowChecks(text));
            let is_real = request.environment.is_real();
            let planned =
                if is_real { waits::reporting(PATIENCE, report, planning).await } else { planning.await };
            let refusal = match planned {
                Ok(planned) => return Ok(planned),
                Err(refusal) => refusal,
            };

            let PlanRefusal::Sudo(closed) = &refusal else {
                // Without its data, etcd starts empty. The API then denies access, or shows no nodes.
                let may_be_empty = matches!(refusal, PlanRefusal::Inventory(_) | PlanRefusal::Playbook(_));
                let error = request.error(&self.context, refusal);
                return Err(if may_be_empty {
                    request.with_way_around_api(&self.context, error).await
                } else {
                    error
                });
            };
            if !self.prompt(&request.environment, closed).await? {
                return Err(request.error(&self.context, refusal));
            }
        }
    }

    /// Makes a plan, and reviews it.
    #[runtime::boxed(?Send)]
    pub async fn review(&mut self, request: &RunRequest, given: &GivenValues) -> Result<PlanReview> {
        let planned = self.plan(request, given).await?;
        if let Some(simulation) = request.environment.simulation() {
            simulation.warn_of_unused_answers(&self.context, &planned.plan);
        }
        let durations = StepDurations::of_last_run(&self.context, &request.args, "");
        Ok(PlanReview {
            cluster: self.cluster.clone(),
            ..review(&self.context, request, planned, durations).await
        })
    }

    /// Returns what a run would download. Its checks may fail, because the mirrors get their content from this list.
    #[runtime::boxed(?Send)]
    pub async fn downloads(&mut self, request: &RunRequest, given: &GivenValues) -> Result<Vec<Download>> {
        let planned = self.plan(request, given).await?;
        let actions = library::actions();
        driver::downloads(&planned.plan, &actions, &planned.session).await.map_err(Error::of_failure)
    }
}
