//! The definition of a plan: inventory, parameters, steps, probes, expected work and laws, in this order. `kup plan`,
//! `kup run`, `kup test` and the integration tests all make their plans here. Planning changes nothing.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use dsl::diagnostic::Diagnostic;
use dsl::program::{Effect, Expr, ExprKind, Kind, Program, Role};
use engine::claim::Name;
use engine::inventory::Inventory;
use engine::law::{self, Violation};
use engine::params::{self, GivenValue, Origin, ParamError};
use engine::plan::{self, Plan, ProbeResult, Step, StepId, Work, WrittenPaths};
use engine::problem::{Accepted, Failure};
use engine::sent::Sent;
use indexmap::IndexMap;
use runtime::driver;
use runtime::port::Ports;
use runtime::readonly::read_only;
use runtime::session::Session;
use stdlib::api::View;
use stdlib::args::{K3sArgs, VerbArgs};
use stdlib::drain_forecast::{Pace, PlanForecast};
use stdlib::hosts::Host;
use stdlib::inventory::{InventoryError, UnreachableNode};
use stdlib::node::own_steps::{self, Shortcuts, Surroundings};
use stdlib::sudo::NodeWithoutRoot;

use crate::environment::secrets;
use crate::library::access::needs_root;
use crate::plan::checks::{bypassed_steps, gone, in_place, needs, only, symptoms};
use crate::plan::estimate::{Durations, Estimate};
use crate::plan::names::step_name;
use crate::plan::reasons::Reason;
use crate::plan::timetable::Timetable;
use crate::plan::{accept, applications, hash};
use crate::record::cluster_name::ClusterName;
use crate::{Error, Exit, Result};

/// The request for a plan.
pub struct PlanRequest<'a> {
    /// The playbook.
    pub program: &'a Program,
    /// The directory that relative paths in the playbook refer to.
    pub playbook_dir: PathBuf,
    /// The values of the parameters.
    pub given: &'a IndexMap<String, GivenValue>,
    /// The content of the hosts file.
    pub hosts: Option<&'a [Host]>,
    /// The nodes to leave out.
    pub without: &'a [String],
    /// The only nodes for which an `each` has lanes, or none for all.
    pub only: &'a [String],
    /// The findings of checks that a person has accepted.
    pub accepted: &'a [Accepted],
    /// Whether to check that kup can become root on the nodes. On simulated nodes it always can.
    pub needs_sudo: bool,
}

/// A plan with everything that was found while it was made.
pub struct Planned {
    /// The plan. Each step is marked with whether it has work. Estimates share it, because it can be large.
    pub plan: Arc<Plan>,
    /// The failed checks that block the run.
    pub blockers: Vec<(StepId, Failure)>,
    /// The checks that fail now, but run again after a change. If they still fail then, the run pauses.
    pub fails_now: Vec<(StepId, Failure)>,
    /// Other steps whose check failed. They run anyway, and may fail.
    pub risks: Vec<(StepId, Failure)>,
    /// The laws that a schedule of the plan breaks.
    pub violations: Vec<Violation>,
    /// The nodes that do not answer, although the plan can run without them.
    pub lost: Vec<UnreachableNode>,
    /// The warnings about the nodes of `--only`.
    pub(super) selection_warnings: Vec<Reason>,
    /// The steps that cannot send their message, each with the reason.
    pub(super) unsendable: Vec<(String, String)>,
    /// The forecast for its drains; empty until a command asks for it.
    pub drains: PlanForecast,
    /// The durations of its steps, according to the forecast.
    pub(crate) durations: Durations,
    /// The times of its run, according to the forecast. `None` if it changes nothing.
    pub times: Option<Timetable>,
    /// The program whose virtual address the run moves; empty until a command prepares the rehearsal.
    pub address_holder: Option<String>,
    /// The NodePorts that the node tests connect to.
    pub node_ports: Option<String>,
    /// The node that kup is running on, if the plan can reboot it.
    pub(super) local_node: Option<String>,
    /// The waits that the run cuts short while kubeadm runs.
    pub(crate) shortcuts: Shortcuts,
    /// Whether kup has rehearsed it.
    pub is_rehearsed: bool,
    /// The notes and warnings of its rehearsal; empty until a command asks for it.
    pub rehearsed: Rehearsed,
    /// The session in which the plan can run. It has no run id yet.
    pub session: Session,
    /// The name of the cluster; empty until a command sets it.
    pub cluster: ClusterName,
    /// The cluster as the probes have seen it, until the forecast has used it.
    pub(super) view: Option<View>,
    paths: WrittenPaths,
    hash: OnceLock<String>,
}

impl Planned {
    /// Returns the line that names the cluster.
    pub fn cluster_line(&self) -> String {
        format!("cluster: {}", self.cluster.with_size(&self.session.inventory))
    }

    /// Describes what the run does on this cluster beyond the Kubernetes documentation. This needs the forecast.
    pub fn own_steps(&self) -> Vec<String> {
        let PlanForecast { has_balancers, has_autoscaler, .. } = self.drains;
        let around = Surroundings {
            address_holder: self.address_holder.clone(),
            node_ports: self.node_ports.clone(),
            shortcuts: self.shortcuts,
            has_balancers,
            has_autoscaler,
        };
        own_steps::describe(&self.plan, &self.session.inventory, &around)
    }

    /// Frees what the probes have read. This wakes a task in the runtime of the plan, so it must happen before the plan goes to
    /// another thread. Otherwise two rehearsals with the same seed could differ.
    pub fn forget_view(&mut self) {
        self.view = None;
    }

    /// Returns the hash of the plan. It is computed on demand, because a rehearsal does not need it.
    pub fn hash(&self) -> &str {
        self.hash.get_or_init(|| hash::of(&self.plan, &self.paths))
    }

    /// Estimates a run on this cluster. `plan` is this plan, or the same one with another batch.
    pub(super) fn estimate(
        &self,
        plan: &Arc<Plan>,
        pace: Pace,
        time_of_day: Option<Duration>,
    ) -> Option<Estimate> {
        self.durations.estimate(plan, &self.session.inventory, self.drains.timeline(pace), pace, time_of_day)
    }

    /// Fails unless the hash of the plan begins with the digits of `--plan`.
    pub fn must_have_hash(&self, wanted: &str) -> Result<()> {
        // It is often copied from a ticket.
        let wanted = &wanted.trim().trim_end_matches('.').to_ascii_lowercase();
        let is_wanted = |hash: &String| hash.starts_with(wanted.as_str());
        let own = Some(hash::of(&self.plan, &self.paths)).filter(is_wanted);
        let message =
            if let Some(hash) = own.or_else(|| hash::of_older_kup(&self.plan).into_iter().find(is_wanted)) {
                if wanted.len() >= 8 {
                    // The run stores this form, so that the same command continues it.
                    self.hash.get_or_init(|| hash);
                    return Ok(());
                }
                format!("`--plan {wanted}` is too short to identify a plan; use at least 8 digits")
            } else if wanted.bytes().all(|byte| byte.is_ascii_hexdigit()) {
                match hash::changes(wanted, &self.plan, &self.paths) {
                    Some(changes) => format!("the plan has changed in {changes}"),
                    None => format!("the plan has changed: its hash is {}, not `{wanted}`", self.hash()),
                }
            } else {
                format!("`--plan {wanted}` is not a plan hash (expected hexadecimal digits)")
            };
        Err(Error::new(Exit::Blocked, message).hint("review it again with `kup plan`"))
    }
}

/// The reason why there is no plan.
#[derive(Debug)]
pub enum Refusal {
    /// The cluster cannot be read.
    Inventory(InventoryError),
    /// The nodes of `--accept` or `--only` do not fit the cluster or the playbook.
    Usage {
        /// The error message.
        message: String,
        /// The suggestion. It can be empty.
        hint: String,
    },
    /// The parameters have wrong values.
    Params(Vec<ParamError>),
    /// The playbook does not fit the cluster.
    Playbook(Vec<Diagnostic>),
    /// kup cannot become root on these nodes.
    Sudo(Vec<NodeWithoutRoot>),
}

/// Expands a playbook for a cluster. Fails if a line of an extension has no effect.
fn expand(
    program: &Program,
    given: &IndexMap<String, GivenValue>,
    inventory: &Inventory,
) -> Result<Plan, Refusal> {
    let values = params::resolve(program, given, inventory).map_err(Refusal::Params)?;
    let origins = params::origins(program, given);
    let mut plan = plan::build(program, inventory, &values).map_err(Refusal::Playbook)?;
    stdlib::args::verify(&plan).map_err(|failure| {
        let hint = "this is a bug in kup, unless one of your modules declares this verb as a `native task`"
            .to_string();
        Refusal::Params(vec![ParamError { message: failure.message, hint, missing: None }])
    })?;
    bypassed_steps::check(program, &plan).map_err(|error| Refusal::Params(vec![error]))?;
    let unmatched = plan::unmatched_attachments(program, inventory, &values, &plan);
    if unmatched.is_empty() {
        plan.origins = origins.into_iter().map(|(name, origin)| (name, origin.to_string())).collect();
        return Ok(plan);
    }

    // By default, a single k3s node is patched in place. It keeps its drain if an extension needs it.
    let is_in_place = plan.steps.iter().any(|step| K3sArgs::of_step(step).is_some_and(|k3s| k3s.in_place));
    if is_in_place && origins.get("in_place") == Some(&Origin::Default) {
        let origin = Origin::Playbook("an extension needs the drain".to_string());
        let mut given = given.clone();
        given.insert("in_place".to_string(), GivenValue { origin, ..GivenValue::set("false") });
        return expand(program, &given, inventory);
    }
    Err(Refusal::Playbook(unmatched))
}

/// Makes a plan. The ports need write access only for the run.
pub async fn plan(ports: &Ports, request: PlanRequest<'_>) -> Result<Planned, Refusal> {
    let PlanRequest { program, playbook_dir, given, hosts, without, only, accepted, needs_sudo } = request;

    // Read the nodes, and expand the playbook for them.
    let view = View::new(ports);
    let needs_login = |shown: &Inventory| needs_login(program, given, only, shown);
    let (mut inventory, lost) =
        stdlib::inventory::read_for(&read_only(view.ports().clone()), hosts, without, &needs_login)
            .await
            .map_err(Refusal::Inventory)?;
    stdlib::inventory::limit(&mut inventory, only).map_err(Refusal::Inventory)?;
    let accepted = accept::in_cluster(accepted, &inventory)
        .map_err(|e| Refusal::Usage { message: e.message, hint: e.hints.concat() })?;

    if let Some(error) = gone::unknown_node(&read_only(ports.clone()), program, given, &inventory).await {
        return Err(Refusal::Params(vec![error]));
    }
    let given = &only::with_implied(program, given, &inventory);
    let mut plan = expand(program, given, &inventory)?;
    let selection_warnings = only::check(program, &inventory, &plan, only)?;

    // A lost node must not keep the others from getting back what kup has taken. Its own step fails if it has work.
    let is_other_change = |step: &Step| step.touches_cluster() && step.kind != Kind::Release;
    let only_releases =
        program.releases() && !plan.ids().any(|id| is_other_change(plan.step(id)) && !plan.is_attached(id));
    let (lost, lost_but_needed): (Vec<UnreachableNode>, Vec<UnreachableNode>) =
        lost.into_iter().partition(|lost| only_releases || can_run_without(&plan, &inventory, &lost.node));
    stdlib::inventory::check_lost(&inventory, lost_but_needed, &|fact| plan.ensures(fact))
        .map_err(Refusal::Inventory)?;

    // Add what a later process needs to continue the run.
    plan.add_spare_places(inventory.nodes.values().filter(|node| node.is_worker()).count());
    plan.accepted = accepted;
    applications::complete(&mut plan, program, &playbook_dir)
        .map_err(|error| Refusal::Params(vec![error]))?;
    plan.files.tables = stdlib::tables::Tables::in_use().texts();

    if needs_sudo {
        let without_root = stdlib::sudo::nodes_without_root(ports, &plan, &inventory, needs_root).await;
        if !without_root.is_empty() {
            return Err(Refusal::Sudo(without_root));
        }
    }

    // Ask each step whether it has work, and judge the result.
    view.read(plan.steps.iter().any(|step| step.drains() || step.upgraded_group().is_some())).await;
    let session = Session {
        run_id: String::new(),
        secrets: secrets(&playbook_dir),
        playbook_dir,
        ports: view.ports().clone(),
        inventory: Arc::new(inventory),
    };
    let (mut plan, mut probes) = driver::expect_work(plan, &crate::library::actions(), &session).await;
    leave_out_budget_check(&mut plan, &mut probes);
    in_place::keep_runtimes(&mut plan, &probes);
    let (mut blockers, fails_now, mut risks) = failed(&plan, &probes);
    needs::check(&mut plan, &session, &mut blockers, &fails_now, &mut risks).await;
    let mut violations = law::violations(&plan, &session.inventory);
    blockers.extend(in_place::blocker(&plan, &mut violations));
    symptoms::refer_to_cause(&mut blockers, &session.inventory);
    let unsendable = driver::unsendable(&plan, &session.secrets).await;

    let paths = program.params.iter().filter_map(|param| Some(given.get(&param.name)?.paths(&param.ty)));
    Ok(Planned {
        plan: Arc::new(plan),
        blockers,
        fails_now,
        risks,
        violations,
        lost,
        selection_warnings,
        unsendable,
        drains: PlanForecast::default(),
        durations: Durations::default(),
        times: None,
        address_holder: None,
        shortcuts: Shortcuts::default(),
        node_ports: None,
        local_node: None,
        is_rehearsed: false,
        rehearsed: Rehearsed::default(),
        session: Session { ports: ports.clone(), ..session },
        cluster: ClusterName::default(),
        view: Some(view),
        paths: WrittenPaths::new(paths.flatten().collect()),
        hash: OnceLock::new(),
    })
}

/// Returns whether a playbook needs ssh, judged by its plan for what the API shows. Without such a plan, a fact may be missing.
fn needs_login(
    program: &Program,
    given: &IndexMap<String, GivenValue>,
    only: &[String],
    shown: &Inventory,
) -> bool {
    let mut is_host_fact = |part: &Expr| matches!(&part.kind, ExprKind::Fact(_, fact) if shown.host_facts().contains(&fact.as_str()));
    let mut defaults = program.params.iter().filter_map(|param| param.default.as_ref());
    if defaults.any(|default| default.any(&mut is_host_fact)) {
        return true;
    }

    let shown = Inventory { only: shown.select(only), ..shown.clone() };
    let given = &only::with_implied(program, given, &shown);
    let Ok(values) = params::resolve(program, given, &shown) else { return true };
    let Ok(plan) = plan::build(program, &shown, &values) else { return true };
    plan.steps.is_empty() || stdlib::inventory::needs_login(&plan, &shown, &crate::library::actions())
}

/// Returns whether a plan can run without a node that does not answer: it changes nothing in the cluster, and each step works on
/// another node. A step without a node may read all of them, and all steps for etcd but a snapshot need all its members.
fn can_run_without(plan: &Plan, inventory: &Inventory, lost: &str) -> bool {
    let is_elsewhere =
        |step: &Step| !step.touches_cluster() && step.node.as_deref().is_some_and(|node| node != lost);
    let saves = |step: &Step| Name::Snapshot.is_in(&step.ensures);
    let needs_member = inventory.nodes[lost].etcd && !plan.steps.iter().all(saves);
    // A plan can be empty only because kup does not know enough about the node.
    !plan.steps.is_empty() && plan.steps.iter().all(is_elsewhere) && !needs_member
}

/// Leaves out a failed check of disruption budgets if the plan has drains, but none of them has work. In a plan without drains,
/// the result itself is wanted, or another tool evicts the pods.
fn leave_out_budget_check(plan: &mut Plan, probes: &mut HashMap<StepId, ProbeResult>) {
    let mut drains = plan.steps.iter().filter(|step| step.drains()).peekable();
    let is_in_place = in_place::is_set(plan);
    if (drains.peek().is_none() && !is_in_place) || drains.any(|drain| drain.work.is_wanted()) {
        return;
    }

    for (id, step) in plan.ids().zip(&mut plan.steps) {
        if step.kind == Kind::DrainCheck && (is_in_place || probes.get(&id).is_some_and(Result::is_err)) {
            step.work = Work::NotNeeded("no node is drained".to_string());
            probes.remove(&id);
        }
    }
}

type Failed = Vec<(StepId, Failure)>;

/// Returns the failed checks: those that block the run, those that run again after a change, and the others.
fn failed(plan: &Plan, probes: &HashMap<StepId, ProbeResult>) -> (Failed, Failed, Failed) {
    // Ignore steps that will not run, and checks that run only after a change.
    let counts = |step: &Step| step.preflight || (step.work.is_wanted() && step.effect != Effect::Reads);
    let asked = plan.ids().filter(|id| counts(plan.step(*id)));
    let failed = asked.filter_map(|id| Some((id, without_warning_lines(probes.get(&id)?.as_ref().err()?))));
    let (fails_now, failed): (Failed, Failed) = failed.partition(|(id, _)| plan.fails_now.contains(id));

    // A check that can be skipped does not block the run. If a check failed because a mirror or an API is
    // down, the run waits for it when the step starts.
    let (mut blockers, risks): (Failed, Failed) = failed.into_iter().partition(|(id, failure)| {
        let step = plan.step(*id);
        // A run on plain hosts never connects to a cluster, even if an earlier command starts one.
        let lacks_cluster = *failure == stdlib::api::no_cluster();
        let counts = step.preflight || lacks_cluster || (failure.certain && !may_be_repaired(plan, *id));
        counts && !step.maybe && !failure.is_busy()
    });

    // The first hop of an upgrade repeats checks of the preflight.
    let mut seen = HashSet::new();
    blockers.retain(|(id, failure)| seen.insert((step_name(plan, *id), failure.message.clone())));
    (blockers, fails_now, risks)
}

/// Removes the warnings of a failed check from its output, because the verdict lists them with all others.
fn without_warning_lines(failure: &Failure) -> Failure {
    let lines: Vec<&str> = failure.output.lines().skip(failure.warnings.len()).collect();
    Failure { output: lines.join("\n"), ..failure.clone() }
}

/// Returns whether a command of the user or a downgrade runs before a step. Either could fix the problem. An attached command has
/// another purpose.
fn may_be_repaired(plan: &Plan, id: StepId) -> bool {
    let installs = plan.step(id).arg(Role::Downgrade).is_some();
    let may_repair = |step: &Step| {
        (step.kind == Kind::Command || (installs && step.may_downgrade())) && step.work.is_wanted()
    };
    let counts = |other: StepId| plan.is_attached(id) || !plan.is_attached(other);
    plan.ids().take(id.0 as usize).any(|other| may_repair(plan.step(other)) && counts(other))
}

/// The results of the rehearsal of a plan, besides broken laws.
#[derive(Debug, Default)]
pub struct Rehearsed {
    /// The parts of the plan that the rehearsal has left out or assumed.
    pub notes: Vec<String>,
    /// The dangers that break no law.
    pub warnings: Vec<String>,
    /// The steps that the rehearsal could not judge, each with the reason. There is one for each line of the playbook.
    pub unjudged: Vec<(StepId, String)>,
    /// The commands that it has sent, in their order.
    pub commands: Vec<Sent>,
    /// The same by step, also for the other sides of `when` blocks.
    pub by_step: CommandsByStep,
}

/// The commands of each step that a rehearsal has run.
#[derive(Debug, Default)]
pub struct CommandsByStep {
    /// By the step of the real plan.
    pub steps: BTreeMap<StepId, StepCommands>,
    /// The commands that belong to none of its steps, such as those of the application watch.
    pub others: Vec<Sent>,
}

/// What one step has sent.
#[derive(Debug, Default)]
pub struct StepCommands {
    /// The commands, in their order.
    pub sent: Vec<Sent>,
    /// Whether the step has completed its change, so that no command is missing.
    pub has_changed: bool,
}
