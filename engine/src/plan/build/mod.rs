//! Builds the plan from a program, an inventory and the values of the parameters. This code is pure: the same
//! inputs always give the same plan.

mod attach;
mod attachment_effects;
mod claims;
mod each;
mod edges;
mod effective_undo;
mod expand;
mod explicit_refusal;
mod handlers;
mod hooks;
mod jinja;
mod limits;
mod missing_values;
mod node_settings;
mod node_state;
mod node_tests;
mod policies;
mod pool_limits;
mod question;
mod recovery;
mod server_canary;
mod stale_facts;
mod templates;
mod triggers;
mod undo;
mod unmatched;

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::rc::Rc;
use std::sync::Arc;

use dsl::code;
use dsl::diagnostic::{Diagnostic, Severity};
use dsl::eval::{ClusterFacts, Env, FIRST_SETTING, eval, eval_ref};
use dsl::partial_eval::{needs_result, reading, simplify, uses_reading};
use dsl::program::{
    self, BuiltInNodeSet, Definition, Each, Effect, Expr, ExprKind, OnFailure, Param, ParamRole, Policy,
    Program, Step as Call, Task, TaskBody, TaskParam,
};
use dsl::span::Span;
use dsl::value::{Type, Value, Version};
use indexmap::IndexMap;
use petgraph::stable_graph::StableDiGraph;

use self::attach::OutageScopes;
use self::attachment_effects::{AttachmentEffects, PartialSet, SettingSource};
use self::expand::ExpansionPlace;
use self::missing_values::{MissingValue, acts_on_arguments};
use self::node_tests::UntestedChanges;
use self::policies::Policies;
use self::templates::Templates;
pub use self::templates::template_syntax_error;
use super::batches::{pool_sizes, takes_pods};
use super::{ExpectedWork, Gate, OrderQuestion, Plan, PlanAttachment, ScopeId, Step, UsualDuration, scope};
use crate::claim::ClaimName;
use crate::inventory::Inventory;
use crate::shell_template::{BadLine, LinePart, command_line, line_parts};
use crate::workloads::{NodeSettings, WorkloadSettings};

pub(crate) use self::missing_values::refuse_missing_facts;
pub use self::node_state::reads_selected_state;
pub use self::unmatched::unmatched_attachments;

/// The result of planning a part of a playbook.
type Result<T, E = Diagnostic> = std::result::Result<T, E>;

/// Expands a program over an inventory. `params` are the values of [`Program::params`]. On failure, it returns all errors at once.
pub fn build(program: &Program, inventory: &Inventory, params: &[Value]) -> Result<Plan, Vec<Diagnostic>> {
    let values = values_by_id(program, params, inventory, None).map_err(|error| vec![error])?;
    let (mut plan, partial_sets) = expand_all(program, inventory, &values)?;

    let mut old_args = HashMap::new();
    for set in partial_sets {
        let mut for_all = values.clone();
        for_all[set.setting as usize] = set.value.clone();
        if let Ok((whole, _)) = expand_all(program, inventory, &for_all) {
            node_settings::spread(&mut plan, &set, &program.param(set.setting).name, &whole, &mut old_args);
        }
    }
    if !inventory.only.is_empty() {
        exclude_snapshots_for_others(&mut plan, program, inventory, params);
    }
    Ok(plan)
}

/// Expands the step of a top-level `let`. The inventory must have the earlier readings. The plan has no steps, only what the
/// question's steps need to run, such as their scripts.
pub fn build_reading(
    program: &Program,
    inventory: &Inventory,
    params: &[Value],
    (value, call): (&Param, &Call),
) -> Result<(Plan, OrderQuestion), Vec<Diagnostic>> {
    let values = values_by_id(program, params, inventory, Some(value.id)).map_err(|error| vec![error])?;
    let mut draft = PlanDraft::new(program, inventory, &values);
    let question = draft.question(call, &Frame { has_no_points: true, ..Frame::default() });

    draft.plan.reads_host_facts = draft.cluster.has_read_host_facts.get();
    question.map(|question| (draft.plan, question)).ok_or(draft.findings)
}

/// Runs all passes. `values` are those of all parameters and settings.
fn expand_all(
    program: &Program,
    inventory: &Inventory,
    values: &[Value],
) -> Result<(Plan, Vec<PartialSet>), Vec<Diagnostic>> {
    let mut draft = PlanDraft::new(program, inventory, values);
    if OutageScopes::are_needed(program) {
        let mut first = PlanDraft::new(program, inventory, values);
        expand::pass(&mut first);
        draft.outages = OutageScopes::of(&first.plan, inventory);
    }
    expand::pass(&mut draft); // stages, loops, choices and tasks become scopes and steps
    server_canary::pass(&mut draft); // without workers, a control plane node is the canary
    edges::pass(&mut draft); // the order of the text becomes edges
    stale_facts::pass(&mut draft); // rejects choices that depend on a fact which an earlier step changes
    hooks::pass(&mut draft); // the hooks
    if !draft.is_too_large() {
        effective_undo::pass(&mut draft.plan); // the restarts and drains of a rollback
        triggers::pass(&mut draft.plan); // the changes on which a restart depends
    }
    draft.sum_up_effects();

    let partial_sets = draft.effects.partial_sets(program);
    draft.plan.brackets.clone_from(&program.brackets);
    draft.plan.implies_first_workers = program.implies_first_workers;
    draft.plan.reads_host_facts = draft.cluster.has_read_host_facts.get();
    let of_nodes = std::mem::take(&mut draft.node_settings);
    let mut plan = draft.end()?;
    let setting = |name: &str| program.run_settings.iter().find(|id| program.param(**id).name == name);
    let settings = WorkloadSettings::new(|name| setting(name).map(|id| &values[*id as usize]));
    plan.workloads = WorkloadSettings { of_nodes, checkpoints: !plan.turns_off("checkpoints"), ..settings };
    Ok((plan, partial_sets))
}

/// Returns the values of all parameters and settings. Those that are not in `params` have their defaults. The readings from the ID
/// `first_unread` on, and the constants that may use them, are left out.
fn values_by_id(
    program: &Program,
    params: &[Value],
    facts: &Inventory,
    first_unread: Option<u32>,
) -> Result<Vec<Value>> {
    let mut values = vec![Value::None; program.params.len() + program.fixed.len()];
    let given: HashMap<u32, &Value> = program.params.iter().map(|param| param.id).zip(params).collect();
    for param in program.params_in_order() {
        values[param.id as usize] = match (given.get(&param.id), &param.default) {
            (Some(value), _) => Value::clone(value),
            _ if first_unread.is_some_and(|first| param.id >= first) && param.needs_reading() => Value::None,
            _ if matches!(param.definition, Some(Definition::Reading(_))) => {
                let text = format!("`{}` has not been read", param.name);
                let value = facts.inputs.readings.get(&param.name).cloned();
                value.ok_or_else(|| plan_error(code::K0610, Some(param.span), text, "has no value", &[]))?
            }
            (None, Some(default)) => {
                eval(default, &Env { params: &values, locals: &[], later: &[], here: None, it: None, facts })?
            }
            (None, None) => Value::None,
        };
    }
    Ok(values)
}

/// Leaves out a snapshot that only the nodes outside of `--only` need. It stays if the rest of the plan changes more than its
/// nodes, or has a step whose effect kup does not know.
fn exclude_snapshots_for_others(plan: &mut Plan, program: &Program, inventory: &Inventory, params: &[Value]) {
    let saves =
        |step: &Step| step.prepares && step.gives.is_none() && ClaimName::Snapshot.is_in(&step.ensures);
    let needs = |step: &Step| ClaimName::Snapshot.is_in(&step.needs);
    let may_need = |step: &Step| needs(step) || step.is_custom() || step.effect == Effect::ChangesCluster;
    if !plan.steps.iter().any(saves) || plan.steps.iter().any(may_need) {
        return;
    }
    let all_nodes = Inventory { only: Vec::new(), ..inventory.clone() };
    if build(program, &all_nodes, params).is_ok_and(|whole| whole.steps.iter().any(needs)) {
        for step in plan.steps.iter_mut().filter(|step| saves(step)) {
            step.work = ExpectedWork::NotNeeded("not needed for the nodes selected by `--only`".to_string());
        }
    }
}

/// Returns the usual durations of the verbs that a program can use, as far as their headers have one.
pub fn durations(program: &Program) -> BTreeMap<String, UsualDuration> {
    let of = |Task { name, header, .. }: &Task| {
        let usually = header.takes?;
        let on_control_plane = header.takes_on_control_plane.unwrap_or(usually);
        Some((name.clone(), UsualDuration { usually, on_control_plane }))
    };
    program.tasks.iter().filter_map(of).collect()
}

/// The message of a pause after a failure, if a parameter allows no failures.
pub const USUAL_ADVICE: &str = "Look at the failed step, fix its cause, then: kup resume";

/// Returns the reaction to a failure, with the number of failures that a parameter allows.
fn on_failure(program: &Program, params: &[Value]) -> OnFailure {
    let budget =
        program.params.iter().chain(&program.fixed).find(|param| param.role == Some(ParamRole::Failures));
    match budget.map(|param| &params[param.id as usize]) {
        Some(Value::Number(n @ 1..)) => OnFailure::Continue(u32::try_from(*n).unwrap_or(u32::MAX)),
        Some(_) => OnFailure::Pause(USUAL_ADVICE.to_string()),
        None => program.on_failure.clone(),
    }
}

/// A plan that is being built.
struct PlanDraft<'p> {
    program: &'p Program,
    cluster: IndexedInventory<'p>,
    plan: Plan,
    /// The scope of each stage of the program.
    stages: Vec<ScopeId>,
    /// The facts about nodes that conditions and sets have read, in the order of the plan.
    facts_read: Vec<FactsRead>,
    /// The values of the parameters and settings, by their IDs.
    params: &'p [Value],
    outages: OutageScopes,
    effects: AttachmentEffects,
    untested: UntestedChanges,
    /// The settings for workloads that attachments give to nodes.
    node_settings: BTreeMap<String, NodeSettings>,
    /// The loops that have `canary=`, and no node.
    empty_canary_loops: Vec<ScopeId>,
    /// The loops over `hops()`.
    hop_loops: Vec<ScopeId>,
    /// The last stage with an `approve` between its steps.
    stage_with_approval: Option<ScopeId>,
    /// How many times each key was wanted. The hash of the key stands for it, so no key is copied.
    keys: HashMap<u64, u32>,
    /// The results of tasks that were made from a missing value.
    missing_results: Vec<(Expr, MissingValue)>,
    /// The results outside of tasks, by the name in their `let`. A later stage can use some of them.
    stage_results: HashMap<Span, (Expr, Option<MissingValue>)>,
    templates: Templates<'p>,
    findings: Vec<Diagnostic>,
}

/// The values that the expressions of a stage, a lane or a task can use.
#[derive(Clone, Debug, Default)]
struct Frame {
    locals: Vec<Value>,
    /// The slots that depend on earlier results and have no value yet, and those whose value contains a reading.
    later: Vec<(u32, Expr)>,
    /// The slots whose text was made from a missing value.
    missing: BTreeMap<u32, MissingValue>,
    here: Option<String>,
    /// The values of all parameters and settings, if an argument or an attachment has changed one of them.
    settings: Option<Rc<[Value]>>,
    /// The lines of attachments from which settings have their values. The last one for a setting counts.
    sources: Vec<SettingSource>,
    /// Whether attachments match nothing here, as in hooks and in attached steps.
    has_no_points: bool,
}

impl Frame {
    /// Creates a frame inside this one, with the given arguments and number of slots.
    fn inner(&self, args: CallArgs, slots: u32) -> Frame {
        let CallArgs { known: mut locals, later, missing } = args;
        locals.resize((slots as usize).max(locals.len()), Value::None);
        Frame {
            locals,
            later,
            missing,
            here: self.here.clone(),
            settings: self.settings.clone(),
            sources: self.sources.clone(),
            has_no_points: self.has_no_points,
        }
    }

    /// Returns the settings that wait for the result of a step, by their slots.
    fn waiting_settings(&self) -> impl Iterator<Item = (u32, Expr)> {
        self.later.iter().filter(|(slot, _)| *slot >= FIRST_SETTING).cloned()
    }

    /// Puts the result of a step or a task into a slot.
    fn bind(&mut self, slot: u32, given: Expr) {
        match self.later.binary_search_by_key(&slot, |(slot, _)| *slot) {
            Ok(at) => self.later[at].1 = given,
            Err(at) => self.later.insert(at, (slot, given)),
        }
    }

    /// Records whether the value in a slot was made from a missing one.
    fn set_missing(&mut self, slot: u32, missing: Option<MissingValue>) {
        self.missing.remove(&slot);
        self.missing.extend(missing.map(|missing| (slot, missing)));
    }

    /// Puts the element of a lane into its slot.
    fn set_element(&mut self, slot: u32, element: Value) {
        if let Value::Node(name) = &element {
            self.here = Some(name.clone());
        }
        let slot = slot as usize;
        self.locals.resize(self.locals.len().max(slot + 1), Value::None);
        self.locals[slot] = element;
    }
}

/// The arguments of a call.
#[derive(Clone, Default)]
struct CallArgs {
    /// The values, in the order of the parameters. Arguments that depend on earlier results are `none`.
    known: Vec<Value>,
    /// The arguments that depend on earlier results, each with the index of its parameter. For a task of steps, also those with a reading.
    later: Vec<(u32, Expr)>,
    /// The arguments that were made from a missing value, by the index of their parameter.
    missing: BTreeMap<u32, MissingValue>,
}

impl CallArgs {
    /// Returns the arguments by parameter: the known ones, and those that depend on earlier results.
    fn by_name(self, task: &Task) -> (Arc<IndexMap<String, Value>>, IndexMap<String, Expr>) {
        let known = task.params.iter().map(|param| param.name.clone()).zip(self.known).collect();
        let later = self.later.into_iter();
        let later = later.map(|(slot, expr)| (task.params[slot as usize].name.clone(), expr));
        (Arc::new(known), later.collect())
    }
}

/// The facts about nodes that one condition or set has read.
struct FactsRead {
    /// The number of steps before it, in the order of the plan.
    steps: usize,
    /// The stage that contains it.
    stage: ScopeId,
    /// Pairs of a node and one of its facts.
    facts: Vec<(String, String)>,
    /// Where it was written.
    span: Span,
}

impl<'p> PlanDraft<'p> {
    /// Creates a draft whose plan has the settings of the program, but no scopes and steps yet.
    fn new(program: &'p Program, inventory: &'p Inventory, params: &'p [Value]) -> PlanDraft<'p> {
        let named =
            program.params.iter().map(|param| (param.name.clone(), params[param.id as usize].clone()));
        let attachment = |written: &program::Attachment| PlanAttachment {
            place: written.place.clone(),
            text: written.text.clone(),
            points: 0,
            matches: 0,
            may_miss: written.may_miss.clone(),
            values: Vec::new(),
            replaced: Vec::new(),
        };
        // These capacities are a lower bound. They avoid copying large vectors again and again while they grow.
        let stages = program.stages.len();
        PlanDraft {
            program,
            params,
            outages: OutageScopes::default(),
            effects: AttachmentEffects::new(program),
            untested: UntestedChanges::default(),
            node_settings: BTreeMap::new(),
            empty_canary_loops: Vec::new(),
            hop_loops: Vec::new(),
            stage_with_approval: None,
            cluster: IndexedInventory::new(program, inventory),
            plan: Plan {
                title: program.title.clone(),
                params: named.collect(),
                readings: inventory.inputs.readings.clone(),
                steps: Vec::with_capacity(stages),
                scopes: Vec::with_capacity(stages + 1),
                graph: StableDiGraph::with_capacity(3 * stages + 2, 4 * stages),
                on_failure: on_failure(program, params),
                takes: durations(program),
                hosts: program.policy.hosts.clone(),
                attachments: program.attachments.iter().map(attachment).collect(),
                ..Plan::default()
            },
            stages: Vec::with_capacity(stages),
            facts_read: Vec::new(),
            keys: HashMap::with_capacity(2 * stages),
            missing_results: Vec::new(),
            stage_results: HashMap::new(),
            templates: Templates::default(),
            findings: Vec::new(),
        }
    }

    fn end(mut self) -> Result<Plan, Vec<Diagnostic>> {
        if self.plan.steps.is_empty() {
            for set in std::mem::take(&mut self.plan.unmatched) {
                let text = "no node matches, so the playbook has nothing to do";
                let hints =
                    ["compare the condition with the actual nodes: `kubectl get nodes --show-labels`"];
                self.find(plan_error(code::K0608, Some(set), text, "matches no node", &hints));
            }
        }
        if self.findings.is_empty() { Ok(self.plan) } else { Err(self.findings) }
    }

    /// Evaluates an expression, and records an error as a finding.
    fn eval(&mut self, expr: &Expr, frame: &Frame) -> Option<Value> {
        self.keep(self.eval_in(expr, frame))
    }

    /// Evaluates an expression.
    fn eval_in(&self, expr: &Expr, frame: &Frame) -> Result<Value> {
        self.effects.read(expr, frame);
        eval(expr, &self.env(frame))
    }

    /// Evaluates an expression whose value does not get into the plan, and records an error as a finding.
    fn eval_unused(&mut self, expr: &Expr, frame: &Frame) -> Option<Value> {
        self.keep(eval(expr, &self.env(frame)))
    }

    /// Evaluates the parts of an expression that are already known.
    fn simplify(&self, expr: &Expr, frame: &Frame) -> Result<Expr> {
        self.effects.read(expr, frame);
        simplify(expr, &self.env(frame))
    }

    /// Returns the task of a call.
    fn task(&self, call: &Call) -> &'p Task {
        &self.program.tasks[call.task.0 as usize]
    }

    /// Evaluates the arguments of a call. Returns the first error.
    fn args(&mut self, call: &Call, frame: &Frame) -> Result<CallArgs> {
        self.read_arguments(call, frame);
        let mut args = CallArgs { known: Vec::with_capacity(call.args.len()), ..CallArgs::default() };
        for (arg, param) in call.args.iter().zip(&self.task(call).params) {
            self.add_arg(&mut args, arg, self.task(call), param, frame)?;
        }
        Ok(args)
    }

    /// Evaluates the next argument of a call, which is for `param` of `task`.
    fn add_arg(
        &self,
        args: &mut CallArgs,
        arg: &Expr,
        task: &Task,
        param: &TaskParam,
        frame: &Frame,
    ) -> Result<()> {
        let env = self.env(frame);
        let slot = args.known.len() as u32;
        refuse_missing_facts(arg, &param.ty, &env)?;
        if let Some(missing) = self.missing_value(arg, frame) {
            if acts_on_arguments(task) {
                return Err(missing.error());
            }
            args.missing.insert(slot, missing);
        }

        let is_line = task.header.traits.is_command_line(&param.name);
        let line = |parts: Vec<LinePart>| {
            let refuse = |why: BadLine| {
                plan_error(code::K0610, Some(arg.span), why.text, "in this command", &[why.hint])
            };
            command_line(&parts, true).map(Value::Text).map_err(refuse)
        };

        let value = if needs_result(arg, &env) || uses_reading(arg, &env) {
            match simplify(arg, &env)? {
                Expr { kind: ExprKind::Literal(value), .. } => value,
                later if later.has_result() || !later.has_reading() => {
                    args.later.push((slot, later));
                    Value::None
                }
                read if is_line => line(line_parts(&read, &|part| eval(part, &env))?)?,
                read => {
                    let value = eval(&read, &env)?;
                    // The commands inside the task must still know which parts to quote.
                    if matches!(task.body, TaskBody::Steps { .. }) {
                        args.later.push((slot, read));
                    }
                    value
                }
            }
        } else if is_line && let ExprKind::Text(parts) = &arg.kind {
            let parts = parts.iter().map(|part| Ok(LinePart { value: eval(part, &env)?, is_result: false }));
            line(parts.collect::<Result<_>>()?)?
        } else {
            eval(arg, &env)?
        };
        args.known.push(value);
        Ok(())
    }

    /// Puts the element of a lane into the frame of that lane. The items of a reading stay readings.
    fn enter_lane(&self, each: &Each, element: Value, frame: &mut Frame) {
        if uses_reading(&each.over, &self.env(frame))
            && let Type::List(of) = each.over.ty.bare()
        {
            let item = reading(element.clone(), of, each.span);
            frame.later.retain(|(slot, _)| *slot != each.slot);
            if item.has_reading() {
                frame.bind(each.slot, item);
            }
        }
        frame.set_element(each.slot, element);
    }

    fn env<'e>(&'e self, frame: &'e Frame) -> Env<'e> {
        Env {
            params: self.settings(frame),
            locals: &frame.locals,
            later: &frame.later,
            here: frame.here.as_deref(),
            it: None,
            facts: &self.cluster,
        }
    }

    /// Returns the values of the parameters and settings in a frame.
    fn settings<'e>(&'e self, frame: &'e Frame) -> &'e [Value] {
        frame.settings.as_deref().unwrap_or(self.params)
    }

    /// Returns the settings of a frame, with other values for some of them.
    fn changed_settings(&self, frame: &Frame, changed: Vec<(u32, Value)>) -> Option<Rc<[Value]>> {
        if changed.is_empty() {
            return frame.settings.clone();
        }
        let mut values = self.settings(frame).to_vec();
        changed.into_iter().for_each(|(id, value)| values[id as usize] = value);
        Some(values.into())
    }

    /// Returns the frame for the steps of a task. An argument replaces the setting that is the default of its parameter.
    fn frame_of_task(&self, call: &Call, args: CallArgs, slots: u32, outer: &Frame) -> Frame {
        let task = self.task(call);
        let values = self.settings(outer);
        let settings =
            task.params.iter().zip(&args.known).filter_map(|(param, value)| Some((param.setting()?, value)));
        let changed = settings.filter(|(id, value)| values[*id as usize] != **value);
        let settings = self.changed_settings(outer, changed.map(|(id, value)| (id, value.clone())).collect());
        let waiting = args
            .later
            .iter()
            .filter_map(|(slot, expr)| Some((task.params[*slot as usize].setting()?, expr.clone())));
        let mut waiting: Vec<(u32, Expr)> = waiting.map(|(id, expr)| (FIRST_SETTING + id, expr)).collect();
        let is_replaced =
            |slot: u32| task.params.iter().any(|param| param.setting() == Some(slot - FIRST_SETTING));
        waiting.extend(outer.waiting_settings().filter(|(slot, _)| !is_replaced(*slot)));
        let sources = self.sources_in_task(call, outer);
        let mut frame = Frame { settings, sources, ..outer.inner(args, slots) };
        waiting.into_iter().for_each(|(slot, expr)| frame.bind(slot, expr));
        frame
    }

    /// Returns the maintenance window of some policies.
    fn window(&self, policies: &Policies<'_>) -> Option<String> {
        policies.window(self.params)
    }

    /// Returns whether a policy replaces the window of the outer blocks.
    fn sets_window(&self, policy: &Policy) -> bool {
        policies::sets_window(policy, self.params)
    }

    /// Evaluates an expression of a verb's header, with the arguments of a call.
    fn eval_header<'e>(
        &'e self,
        expr: &'e Expr,
        args: &'e [Value],
        here: Option<&'e str>,
    ) -> Result<Cow<'e, Value>> {
        let facts = &self.cluster;
        eval_ref(expr, &Env { params: self.params, locals: args, later: &[], here, it: None, facts })
    }

    /// Returns whether a line of a verb's header applies to the arguments of a call. `when` is its condition.
    fn applies(&self, when: &Option<Expr>, args: &[Value], here: Option<&str>) -> Result<bool> {
        let Some(when) = when else { return Ok(true) };
        Ok(*self.eval_header(when, args, here)? == Value::Bool(true))
    }

    /// Evaluates an expression that decides the shape of the plan, and records the facts about nodes that it reads.
    fn decide(&mut self, expr: &Expr, frame: &Frame, stage: ScopeId) -> Option<Value> {
        self.cluster.read.borrow_mut().clear();
        let value = self.eval(expr, frame);
        let facts: Vec<(String, String)> = self.cluster.read.take().into_iter().collect();
        if !facts.is_empty() {
            self.facts_read.push(FactsRead { steps: self.plan.steps.len(), stage, facts, span: expr.span });
        }
        value
    }

    /// Returns the value, or records the error as a finding.
    fn keep<T>(&mut self, result: Result<T>) -> Option<T> {
        result.map_err(|finding| self.find(finding)).ok()
    }

    /// Adds the approval that a policy requires before a step or a scope.
    fn ask(&mut self, policy: &Policy, frame: &Frame, gate: Gate) {
        let question = policy.approve.as_deref().and_then(|question| self.eval(question, frame));
        if let Some(question) = question.filter(|question| *question != Value::None) {
            let asked = self.plan.approvals.entry(gate).or_default();
            // A task, its caller and each attachment can require an approval.
            if !asked.is_empty() {
                asked.push_str("; ");
            }
            asked.push_str(&question.to_string());
        }
    }

    /// Adds a finding. Several lanes with the same finding report it only once.
    fn find(&mut self, finding: Diagnostic) {
        // A missing upgrade path is one problem, however many lines ask for it. So is a value that many nodes lack.
        let is_same = |known: &Diagnostic| {
            *known == finding
                || (known.code == code::K0318 && known.message == finding.message)
                || (known.code == code::K0610 && finding.code == code::K0610 && known.span == finding.span)
        };
        if !self.findings.iter().any(is_same) {
            self.findings.push(finding);
        }
    }

    /// Returns a unique key for a step or a scope with this name. It begins with the key of the stage or lane of a place.
    fn key_in(&mut self, place: &ExpansionPlace<'_>, name: &str) -> String {
        let prefix = &self.plan.scope(place.prefix).key;
        let mut key = String::with_capacity(prefix.len() + 1 + name.len());
        key.push_str(prefix);
        for part in place.file.into_iter().chain([name]) {
            if !key.is_empty() {
                key.push('/');
            }
            key.extend(scope::key_part(part));
        }
        self.unique(key)
    }

    /// Makes a key unique by adding a number if necessary.
    fn unique(&mut self, wanted: String) -> String {
        // If two keys ever have the same hash, one of them gets a number without need.
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(&wanted);
        let seen = self.keys.entry(hash).or_default();
        *seen += 1;
        if *seen == 1 {
            return wanted;
        }
        let numbered = format!("{wanted}#{seen}");
        self.unique(numbered)
    }
}

/// Creates a diagnostic about the plan.
fn plan_error(
    code: &'static str,
    span: Option<Span>,
    message: impl Into<String>,
    label: &str,
    hints: &[&str],
) -> Diagnostic {
    Diagnostic {
        code,
        severity: Severity::Error,
        message: message.into(),
        span,
        label: label.to_string(),
        hints: hints.iter().map(|h| h.to_string()).collect(),
        patch: None,
    }
}

/// The inventory with its node sets computed once, because every lane needs them.
struct IndexedInventory<'p> {
    inventory: &'p Inventory,
    /// The number of workers in each pool.
    pool_sizes: HashMap<String, usize>,
    /// The same without the workers that are cordoned or NotReady.
    in_service: HashMap<String, usize>,
    sets: [(BuiltInNodeSet, Value); 4],
    /// The facts that a verb of the program can change.
    changing: HashSet<&'p str>,
    /// The facts among these that were read since this set was last cleared.
    read: RefCell<BTreeSet<(String, String)>>,
    has_read_host_facts: Cell<bool>,
    has_read_selected_state: Cell<bool>,
}

impl<'p> IndexedInventory<'p> {
    fn new(program: &'p Program, inventory: &'p Inventory) -> IndexedInventory<'p> {
        let ensured = program.tasks.iter().flat_map(|task| &task.header.ensures);
        IndexedInventory {
            changing: ensured.map(|claim| claim.fact.as_str()).collect(),
            read: RefCell::default(),
            has_read_host_facts: Cell::default(),
            has_read_selected_state: Cell::default(),
            inventory,
            pool_sizes: pool_sizes(inventory.nodes.values()),
            in_service: pool_sizes(inventory.nodes.values().filter(|node| takes_pods(node))),
            sets: [
                BuiltInNodeSet::Nodes,
                BuiltInNodeSet::ControlPlane,
                BuiltInNodeSet::Workers,
                BuiltInNodeSet::Etcd,
            ]
            .map(|set| (set, Value::Nodes(inventory.set(set)))),
        }
    }
}

impl ClusterFacts for IndexedInventory<'_> {
    fn set(&self, set: BuiltInNodeSet) -> Vec<String> {
        self.inventory.set(set)
    }

    fn nodes(&self, set: BuiltInNodeSet) -> Cow<'_, Value> {
        if set == BuiltInNodeSet::Etcd {
            self.has_read_host_facts.set(true);
        }
        let known = self.sets.iter().find(|(known, _)| *known == set);
        known.map_or_else(|| Cow::Owned(Value::Nodes(self.set(set))), |(_, nodes)| Cow::Borrowed(nodes))
    }

    fn fact(&self, node: &str, fact: &str) -> Option<Value> {
        let source = if fact == "kernel_version" { "kernel" } else { fact };
        if self.changing.contains(source) {
            self.read.borrow_mut().insert((node.to_string(), source.to_string()));
        }
        if self.inventory.host_facts().contains(&fact) {
            self.has_read_host_facts.set(true);
        }
        self.note_read(node, fact);
        self.inventory.fact(node, fact)
    }

    fn label(&self, node: &str, key: &str) -> Option<String> {
        self.note_read(node, "label");
        self.inventory.label(node, key)
    }

    fn hops(&self, to: &Version) -> Result<Vec<Value>, String> {
        self.inventory.hops(to)
    }
}
