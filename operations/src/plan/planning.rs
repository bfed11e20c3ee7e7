//! The definition of a plan: readings, inventory, parameters, steps, probes, expected work and laws, in this order. `kup plan`,
//! `kup run`, `kup test` and the integration tests all make their plans here. Planning changes nothing.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dsl::diagnostic::Diagnostic;
use dsl::program::{ArgumentRole, Effect, Expr, ExprKind, FIRST_WORKERS, Program, VerbKind};
use dsl::value::Minor;
use engine::claim::ClaimName;
use engine::inventory::{Inventory, PlaybookInputs};
use engine::law::{self, Violation};
use engine::params::{self, GivenValue, ParamError, ValueOrigin};
use engine::plan::effects::{Certainty, HostChange, HostEffects};
use engine::plan::{self, ExpectedWork, Plan, ProbeResult, Step, StepId, WrittenPaths};
use engine::problem::{AcceptedFinding, Failure};
use engine::version_skew::versioned;
use indexmap::IndexMap;
use runtime::credentials;
use runtime::driver;
use runtime::port::Ports;
use runtime::readonly::read_only;
use runtime::session::Session;
use stdlib::api::{self, CachedView};
use stdlib::args::{self, K3sArgs, VerbArgs};
use stdlib::hosts::HostEntry;
use stdlib::inventory::{self, InventoryError, UnreachableNode};
use stdlib::preflight::of_plan;
use stdlib::sudo::NodeWithoutRoot;
use stdlib::tables::Tables;

use crate::environment::{secrets, sudo};
use crate::library::rbac::needs_root;
use crate::plan::checks::{canary, expired_kubelet, in_place, node_replace, selected_nodes, urls};
use crate::plan::failed_checks::{Failed, FailedChecks};
use crate::plan::issue::PlanIssue;
use crate::plan::names::step_name;
use crate::plan::{accept, inputs, intermediate_versions, workload_settings};
use crate::{Result, library};

/// The request for a plan.
#[derive(Clone)]
pub struct PlanRequest<'a> {
    /// The playbook.
    pub program: &'a Program,
    /// The directory that relative paths in the playbook refer to.
    pub playbook_dir: PathBuf,
    /// The values of the parameters.
    pub given: &'a IndexMap<String, GivenValue>,
    /// The content of the hosts file.
    pub hosts: Option<&'a [HostEntry]>,
    /// The nodes to leave out.
    pub without: &'a [String],
    /// The only nodes for which an `each` has lanes, or none for all.
    pub only: &'a [String],
    /// The findings of checks that a person has accepted.
    pub accepted: &'a [AcceptedFinding],
    /// Whether to check that kup can become root on the nodes. On simulated nodes it always can.
    pub needs_sudo: bool,
}

/// A plan with the results of its probes and safety rules. Commands show its [`PlanReview`](super::review::PlanReview).
pub struct ProbedPlan {
    /// The plan. Each step is marked with whether it has work. Estimates share it, because it can be large.
    pub plan: Arc<Plan>,
    /// The session in which the plan can run. It has no run id yet.
    pub session: Session,
    /// The failed probes.
    pub failed: FailedChecks,
    /// The laws that a schedule of the plan breaks.
    pub violations: Vec<Violation>,
    /// The nodes that do not answer, although the plan can run without them.
    pub(crate) lost: Vec<UnreachableNode>,
    /// The warnings about the nodes of `--only`.
    pub(crate) selection_warnings: Vec<PlanIssue>,
    /// The cluster as the probes have seen it, which the forecast reuses.
    pub(crate) view: CachedView,
    /// The paths in the parameters, for the plan's hash.
    pub paths: WrittenPaths,
}

/// The reason why there is no plan.
#[derive(Debug)]
pub enum PlanRefusal {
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
    /// A node cannot read the repository of this intermediate version. The text has its name and the cause.
    Repository(Minor, String),
}

/// Expands a playbook for a cluster. Fails if a line of an extension has no effect.
fn expand(
    program: &Program,
    given: &IndexMap<String, GivenValue>,
    inventory: &mut Inventory,
    playbook_dir: &Path,
) -> Result<Plan, PlanRefusal> {
    let values = params::resolve(program, given, inventory).map_err(PlanRefusal::Params)?;
    // An error of the plan can quote a value.
    program.params.iter().zip(&values).for_each(|(param, value)| credentials::learn(&param.name, value));
    let origins = params::origins(program, given);
    let mut plan = inputs::build(program, inventory, &values, playbook_dir).map_err(PlanRefusal::Playbook)?;
    credentials::learn_plan(&plan);
    args::verify(&plan).map_err(|failure| {
        let hint = "this is a bug in kup, unless one of your modules declares this verb as a `native task`"
            .to_string();
        PlanRefusal::Params(vec![ParamError { message: failure.message, hint, missing: None }])
    })?;
    let unmatched = plan::unmatched_attachments(program, inventory, &values, &plan);
    if unmatched.is_empty() {
        plan.origins = origins.into_iter().map(|(name, origin)| (name, origin.to_string())).collect();
        return Ok(plan);
    }

    // By default, a single k3s node is patched in place. It keeps its drain if an extension needs it.
    let is_in_place = plan.steps.iter().any(|step| K3sArgs::of_step(step).is_some_and(|k3s| k3s.in_place));
    if is_in_place && origins.get("in_place") == Some(&ValueOrigin::Default) {
        let origin = ValueOrigin::Playbook("an extension needs the drain".to_string());
        let mut given = given.clone();
        given.insert("in_place".to_string(), GivenValue { origin, ..GivenValue::set("false") });
        return expand(program, &given, inventory, playbook_dir);
    }
    Err(PlanRefusal::Playbook(unmatched))
}

/// Makes a plan. The ports need write access only for the run.
pub async fn plan(ports: &Ports, request: PlanRequest<'_>) -> Result<ProbedPlan, PlanRefusal> {
    let readings = Box::pin(inputs::readings(ports, &request)).await?;
    let inputs = PlaybookInputs { readings, ..PlaybookInputs::default() };
    let planned = Box::pin(plan_as_given(ports, request.clone(), &inputs)).await?;
    let Some(first) = canary::first_workers(request.program, &planned.plan, &planned.session.inventory)
    else {
        return Ok(planned);
    };

    // Only the probes show the updates of each node. As a setting, the choice also holds when a resume expands the plan again.
    let mut given = request.given.clone();
    given.insert(FIRST_WORKERS.to_string(), first);
    Box::pin(plan_as_given(ports, PlanRequest { given: &given, ..request }, &inputs)).await
}

async fn plan_as_given(
    ports: &Ports,
    request: PlanRequest<'_>,
    inputs: &PlaybookInputs,
) -> Result<ProbedPlan, PlanRefusal> {
    let PlanRequest { program, playbook_dir, given, hosts, without, only, accepted, needs_sudo } = request;

    // Read the nodes, and expand the playbook for them.
    let view = CachedView::new(ports);
    let needs_login = |shown: &Inventory| {
        let shown = Inventory { only: shown.select(only), inputs: inputs.clone(), ..shown.clone() };
        needs_login(program, given, shown, &playbook_dir)
    };
    let (mut inventory, lost) =
        inventory::read_for(&read_only(view.ports().clone()), hosts, without, &needs_login)
            .await
            .map_err(PlanRefusal::Inventory)?;
    inventory.inputs = inputs.clone();
    inventory::limit(&mut inventory, only).map_err(PlanRefusal::Inventory)?;
    let accepted = accept::in_cluster(accepted, &inventory)
        .map_err(|e| PlanRefusal::Usage { message: e.message, hint: e.hints.concat() })?;

    if let Some(error) =
        node_replace::unknown_node(&read_only(ports.clone()), program, given, &inventory).await
    {
        return Err(PlanRefusal::Params(vec![error]));
    }
    let given = &selected_nodes::with_implied(program, given, &inventory);
    // A node that does not answer lacks some facts, which is then the likely cause of an error in the playbook.
    let mut plan =
        expand(program, given, &mut inventory, &playbook_dir).map_err(
            |refusal| match inventory::check_silent(&inventory, &lost) {
                Err(error) if matches!(refusal, PlanRefusal::Playbook(_)) => PlanRefusal::Inventory(error),
                _ => refusal,
            },
        )?;
    let selection_warnings = selected_nodes::check(program, &inventory, &plan, only)?;

    // A lost node must not keep the others from getting back what kup has taken. Its own step fails if it has work.
    let is_other_change = |step: &Step| step.touches_cluster() && step.kind != VerbKind::Release;
    let only_releases =
        program.releases() && !plan.ids().any(|id| is_other_change(plan.step(id)) && !plan.is_attached(id));
    let (lost, lost_but_needed): (Vec<UnreachableNode>, Vec<UnreachableNode>) =
        lost.into_iter().partition(|lost| only_releases || can_run_without(&plan, &inventory, &lost.node));
    inventory::check_lost(&inventory, lost_but_needed, &|fact| plan.ensures(fact))
        .map_err(PlanRefusal::Inventory)?;

    if needs_sudo {
        let nodes = stdlib::sudo::nodes_for_root(&plan, &inventory, needs_root);
        let without_root = sudo::nodes_without_root(ports, nodes).await;
        if !without_root.is_empty() {
            return Err(PlanRefusal::Sudo(without_root));
        }
    }
    inventory.stops = intermediate_versions::choose(&read_only(ports.clone()), &plan, &inventory).await?;
    if !inventory.stops.is_empty() {
        plan = expand(program, given, &mut inventory, &playbook_dir)?;
    }

    // Add what a later process needs to continue the run.
    plan.add_spare_places(inventory.nodes.values().filter(|node| node.is_worker()).count());
    plan.accepted = accepted;
    workload_settings::complete(&mut plan, program, &playbook_dir)
        .map_err(|error| PlanRefusal::Params(vec![error]))?;
    plan.files.tables = Tables::in_use().texts();

    // Ask each step whether it has work, and judge the result.
    view.read(plan.steps.iter().any(|step| step.drains() || step.upgraded_group().is_some())).await;
    let session = Session {
        run_id: String::new(),
        secrets: secrets(&playbook_dir),
        playbook_dir,
        ports: view.ports().clone(),
        inventory: Arc::new(inventory),
    };
    let (mut plan, mut probes) = driver::expect_work(plan, &library::actions(), &session).await;
    if !only_releases && probes.values().any(|probe| probe.as_ref().is_err_and(|failure| failure.unreachable))
    {
        inventory::check_silent(&session.inventory, &lost).map_err(PlanRefusal::Inventory)?;
    }
    exclude_budget_check(&mut plan, &mut probes, &session).await;
    in_place::keep_runtimes(&mut plan, &probes);
    let mut failed = failed(&plan, &probes);
    let found = of_plan::check(&plan, session.for_probes()).await;
    failed.add(&mut plan, found, Vec::new());
    let mut violations = law::violations(&plan, &session.inventory);
    failed.blockers.extend(in_place::blocker(&plan, &mut violations));
    failed.blockers.extend(urls::blocker(&plan));
    expired_kubelet::refer_to_cause(&mut failed.blockers, &session.inventory);

    let paths = program.params.iter().filter_map(|param| Some(given.get(&param.name)?.paths(&param.ty)));
    let paths = WrittenPaths::new(paths.flatten().collect());
    let session = Session { ports: ports.clone(), ..session };
    Ok(ProbedPlan {
        plan: Arc::new(plan),
        session,
        failed,
        violations,
        lost,
        selection_warnings,
        view,
        paths,
    })
}

/// Returns whether a playbook needs ssh, judged by its plan for what the API shows. Without such a plan, a fact may be missing.
fn needs_login(
    program: &Program,
    given: &IndexMap<String, GivenValue>,
    mut shown: Inventory,
    playbook_dir: &Path,
) -> bool {
    let mut is_host_fact = |part: &Expr| matches!(&part.kind, ExprKind::Fact(_, fact) if shown.host_facts().contains(&fact.as_str()));
    let constants = program.fixed.iter().filter(|param| param.definition.is_some());
    let mut defaults = program.params.iter().chain(constants).filter_map(|param| param.default.as_ref());
    if defaults.any(|default| default.any(&mut is_host_fact)) {
        return true;
    }

    let given = &selected_nodes::with_implied(program, given, &shown);
    let Ok(values) = params::resolve(program, given, &shown) else { return true };
    let Ok(plan) = inputs::build(program, &mut shown, &values, playbook_dir) else { return true };
    plan.steps.is_empty() || inventory::needs_login(&plan, &shown, &library::actions())
}

/// Returns whether a plan can run without a node that does not answer.
fn can_run_without(plan: &Plan, inventory: &Inventory, lost: &str) -> bool {
    // A backup uses any member that answers.
    if plan.only_saves_snapshots() && plan.steps.iter().all(|step| !step.prepares && step.can_change()) {
        return true;
    }

    let is_lost = |node: &Option<String>| node.as_deref() == Some(lost);
    let hooks = plan.hooks.iter().flat_map(|hook| &hook.steps);
    let mut others = hooks.chain(plan.steps.iter().flat_map(|step| step.undo.steps()));
    // A plan can be empty only because kup does not know enough about the node.
    if plan.steps.is_empty()
        || plan.steps.iter().any(|step| is_lost(&step.node))
        || others.any(|step| is_lost(&step.node))
    {
        return false;
    }

    let node = &inventory.nodes[lost];
    if node.is_worker() && !node.etcd && plan.steps.iter().any(Step::can_change) {
        // Without a cluster, a fact of this host is empty, so a condition may have left it out.
        let lacks_facts = inventory.cluster.is_empty() && plan.reads_host_facts;
        // The checks of an upgrade ask every node.
        return !lacks_facts && plan.steps.iter().all(|step| versioned(step).next().is_none());
    }
    // A check without a node may ask all of them, and all steps for etcd but a snapshot need every member.
    let is_read_elsewhere = |step: &Step| !step.touches_cluster() && step.node.is_some();
    plan.steps.iter().all(is_read_elsewhere) && (!node.etcd || plan.only_saves_snapshots())
}

/// Leaves out a failed check of disruption budgets if it passes for the nodes whose drains have work. In a plan without drains,
/// the result itself is wanted, or another tool evicts the pods.
async fn exclude_budget_check(plan: &mut Plan, probes: &mut HashMap<StepId, ProbeResult>, session: &Session) {
    let is_in_place = in_place::is_set(plan);
    let wanted = || plan.steps.iter().filter(|step| step.work.is_wanted());
    let only: Vec<String> = wanted()
        .filter_map(|step| ClaimName::Drained.subject_in(&step.ensures))
        .map(str::to_string)
        .collect();
    let is_by_provider = !only.is_empty() && wanted().any(|step| step.upgraded_group().is_some());
    if is_by_provider || (!plan.steps.iter().any(Step::drains) && !is_in_place) {
        return;
    }

    let has_failed = |id| (is_in_place && only.is_empty()) || probes.get(&id).is_some_and(Result::is_err);
    let mut checks: Vec<StepId> =
        plan.ids().filter(|id| plan.step(*id).kind == VerbKind::DrainCheck && has_failed(*id)).collect();
    let mut why = "no node is drained";
    if !only.is_empty() && !checks.is_empty() {
        let inventory = Arc::new(Inventory { only, ..Inventory::clone(&session.inventory) });
        let session = Session { inventory, ..session.clone() };
        let again =
            driver::probe_again(&Arc::new(plan.clone()), checks.clone(), &library::actions(), &session).await;
        checks.retain(|id| again.get(id).is_some_and(Result::is_ok));
        why = "no PDB blocks a node that is drained";
    }

    for id in checks {
        plan.steps[id.0 as usize].work = ExpectedWork::NotNeeded(why.to_string());
        probes.remove(&id);
    }
}

/// Sorts the failed probes by what they mean for the run.
fn failed(plan: &Plan, probes: &HashMap<StepId, ProbeResult>) -> FailedChecks {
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
        let lacks_cluster = *failure == api::no_cluster();
        let counts = step.preflight || lacks_cluster || (failure.certain && !may_be_repaired(plan, *id));
        counts && !step.maybe && !failure.is_busy()
    });

    // The first hop of an upgrade repeats checks of the preflight.
    let mut seen = HashSet::new();
    blockers.retain(|(id, failure)| seen.insert((step_name(plan, *id), failure.message.clone())));
    FailedChecks { blockers, fails_now, risks }
}

/// Removes the warnings of a failed check from its output, because the verdict lists them with all others.
fn without_warning_lines(failure: &Failure) -> Failure {
    let lines: Vec<&str> = failure.output.lines().skip(failure.warnings.len()).collect();
    Failure { output: lines.join("\n"), ..failure.clone() }
}

/// Returns whether a command of the user or a downgrade runs before a step. Either could fix the problem. An attached command has
/// another purpose.
fn may_be_repaired(plan: &Plan, id: StepId) -> bool {
    let installs = plan.step(id).arg(ArgumentRole::Downgrade).is_some();
    // A drain that refuses pods needs the user's permission, unless a command may remove them.
    let may_help = |step: &Step| {
        plan.step(id).kind != VerbKind::Drain
            || HostEffects::of(step, None).does(HostChange::Other) != Certainty::No
    };
    let may_repair = |step: &Step| {
        ((step.kind == VerbKind::Command && may_help(step)) || (installs && step.may_downgrade()))
            && step.work.is_wanted()
    };
    let counts = |other: StepId| plan.is_attached(id) || !plan.is_attached(other);
    plan.ids().take(id.0 as usize).any(|other| may_repair(plan.step(other)) && counts(other))
}
