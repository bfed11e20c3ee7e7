//! The checked form of a playbook. Names are resolved to IDs, arguments are complete and in the order of the
//! parameters, and types are known. These types cannot represent an unresolved name.

mod attachment;
mod expr;
mod header;
mod hook;
mod traits;

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

pub use self::attachment::{Attachment, AttachmentPoint, RecordingSteps};
pub use self::expr::{BuiltInNodeSet, Expr, ExprKind, Func, VariableRead};
pub use self::header::{Claim, Effect, UndoClass, VerbHeader, VerbKind};
pub use self::hook::{Hook, HookEvent, HookSubject};
pub use self::traits::{ArgumentRole, VerbProperty, VerbTraits};
pub use crate::ast::Op;
use crate::law::Law;
use crate::span::Span;
use crate::value::Type;

/// A checked playbook with all tasks that it can reach.
#[derive(Clone, Debug, Default)]
pub struct Program {
    /// The title after `playbook`.
    pub title: String,
    /// The parameters of the playbook, and then the settings of its modules that accept a value.
    pub params: Vec<Param>,
    /// The other settings, which keep their defaults, and each top-level `let`.
    pub fixed: Vec<Param>,
    /// All tasks that a step can call, native or written in kup. [`TaskId`] is the index.
    pub tasks: Vec<Task>,
    /// The stages in source order.
    pub stages: Vec<Stage>,
    /// The reaction to a step that failed after all its retries.
    pub on_failure: OnFailure,
    /// The handlers of events: they can report, ask, measure and decide.
    pub hooks: Vec<Hook>,
    /// The policy of the playbook itself, which is the outermost scope.
    pub policy: Policy,
    /// The attachments of all files, in their order.
    pub attachments: Vec<Attachment>,
    /// The places of each `before` block and its `after` block, outside of attachments.
    pub brackets: Vec<(Span, Span)>,
    /// The step that waits for the workloads of a drained node, if the playbook drains. The planner adds it.
    pub recovery: Option<Step>,
    /// The step that tests a node before it returns to service, if the playbook returns one. The planner adds it.
    pub node_test: Option<Step>,
    /// The steps that record an unfinished `after` on the cluster, if an attachment needs them.
    pub records: Option<RecordingSteps>,
    /// The IDs of those of [`RUN_SETTINGS`] that the module of this step declares.
    pub run_settings: Vec<u32>,
    /// Whether the playbook accepts [`FIRST_WORKERS`] only because it has canaries.
    pub implies_first_workers: bool,
}

/// The stored name of `first_workers`, which orders each loop with canaries.
pub const FIRST_WORKERS: &str = "first_workers";

/// The settings that no step reads, because they apply to the whole run of a playbook that drains.
pub const RUN_SETTINGS: [&str; 7] =
    ["health", "recovery_timeout", "gates", "canary_pods", "url", "max_downtime", "max_api_downtime"];

/// The parameter with the version of an upgrade.
pub const TARGET: &str = "target";

/// The setting with the maintenance window of the whole run.
pub const WINDOW: &str = "window";

/// The setting that disables kup's own steps.
pub const TURN_OFF: &str = "turn_off";

/// The parameter of any task that names the host of a step, which can be `local`.
pub const HOST_PARAM: &str = "on";

/// Returns whether a parameter with this name is the node on which a step works. This rule holds for every task.
pub fn is_node_param(name: &str) -> bool {
    name == "node" || name == HOST_PARAM
}

/// The index of a task in [`Program::tasks`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TaskId(pub u32);

/// The index of a stage in [`Program::stages`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct StageId(pub u32);

/// A parameter of the playbook, a setting of a module, or a top-level `let`.
#[derive(Clone, Debug)]
pub struct Param {
    /// The number by which expressions refer to it.
    pub id: u32,
    /// The name, as in `--set NAME=VALUE`.
    pub name: String,
    /// The type of the value.
    pub ty: Type,
    /// The default value, or that of a `set`. It can refer to other parameters.
    pub default: Option<Expr>,
    /// The file and the line of the `set` that has replaced the default.
    pub set_at: Option<String>,
    /// Whether a module declares it, and not the playbook.
    pub is_setting: bool,
    /// Whether a file that kup ships declares it.
    pub is_shipped: bool,
    /// The doc comment: at the end of the line or above it.
    pub doc: String,
    /// The position in the source.
    pub span: Span,
    /// The meaning of the value for kup itself, if it has one.
    pub role: Option<ParamRole>,
    /// For a `let`: where its value comes from.
    pub definition: Option<Definition>,
}

impl Param {
    /// Returns whether the value is a reading, or is made from one.
    pub fn needs_reading(&self) -> bool {
        matches!(self.definition, Some(Definition::Reading(_)))
            || self.default.as_ref().is_some_and(Expr::has_reading)
    }
}

/// The source of a top-level `let`.
#[derive(Clone, Debug)]
pub enum Definition {
    /// The value is [`Param::default`].
    Constant,
    /// This read-only step runs once for the plan. It is `None` only until the checker knows the verbs.
    Reading(Option<Box<Step>>),
}

/// The meaning of a parameter that a policy or a handler uses. It limits the values more than the type does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParamRole {
    /// A `window` names the parameter.
    Window,
    /// `on failure { continue failures=NAME }` names the parameter.
    Failures,
    /// A `timeout` names the parameter.
    Timeout,
}

/// A task, which is a verb that steps can call.
#[derive(Clone, Debug)]
pub struct Task {
    /// The words of the name, joined by one space: `kubeadm upgrade apply`.
    pub name: String,
    /// The module that declares the task: `std/kubeadm`, or the path of a file.
    pub module: String,
    /// The doc comment.
    pub doc: String,
    /// The parameters, with the positional ones first.
    pub params: Vec<TaskParam>,
    /// The declared effects. A task written in kup has only claims and a result, because its steps define
    /// its effects.
    pub header: VerbHeader,
    /// The implementation.
    pub body: TaskBody,
    /// For a script: its file and first line, such as `gates.kup:4`.
    pub script_place: Option<String>,
    /// The position of the header in the source.
    pub span: Span,
}

/// A parameter of a task.
#[derive(Clone, Debug)]
pub struct TaskParam {
    /// The name of the parameter.
    pub name: String,
    /// The type of the value.
    pub ty: Type,
    /// Whether the argument can be passed without its name.
    pub positional: bool,
    /// The default value. If `None`, the argument is required.
    pub default: Option<Expr>,
}

impl TaskParam {
    /// Returns the setting that is the default of the parameter. An argument replaces it for all steps inside the task.
    pub fn setting(&self) -> Option<u32> {
        if let ExprKind::Param(id) = self.default.as_ref()?.kind { Some(id) } else { None }
    }
}

/// The implementation of a task.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "there are a few dozen tasks")]
pub enum TaskBody {
    /// An action in Rust, which is found by the name of the task.
    Native,
    /// Steps written in kup. The first slots of the frame are the parameters.
    Steps {
        /// The policy at the start of the body.
        policy: Policy,
        /// The steps.
        body: Block,
        /// The result of the task.
        gives: Option<Expr>,
        /// The number of slots that a call needs for parameters, loop variables and results.
        slots: u32,
    },
    /// A script, as written between its quotes. It can read, report and decide, but it cannot change
    /// anything.
    Script(String),
}

/// A stage of the playbook.
#[derive(Clone, Debug)]
pub struct Stage {
    /// The name of the stage.
    pub name: String,
    /// The stages that must be done before this one starts.
    pub after: Vec<StageId>,
    /// The policy at the start of the block.
    pub policy: Policy,
    /// The steps.
    pub body: Block,
    /// The number of slots for loop variables and results.
    pub slots: u32,
    /// The results of earlier stages that it uses: each slot, with the [`Binding::span`] of its `let`.
    pub inherited: Vec<(u32, Span)>,
    /// The stage's own failure handler, which replaces that of the playbook.
    pub on_failure: Option<OnFailure>,
    /// The position of the name in the source.
    pub span: Span,
}

impl Stage {
    /// Returns an empty stage that waits for nothing.
    pub fn new(name: &str, span: Span) -> Stage {
        Stage {
            name: name.to_string(),
            after: Vec::new(),
            policy: Policy::default(),
            body: Block::default(),
            slots: 0,
            inherited: Vec::new(),
            on_failure: None,
            span,
        }
    }
}

/// A sequence of statements.
#[derive(Clone, Debug, Default)]
pub struct Block(pub Vec<Stmt>);

/// One statement of a block.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all statements are steps")]
pub enum Stmt {
    /// A verb with its arguments.
    Step(Step),
    /// A loop with one lane for each element.
    Each(Box<Each>),
    /// A condition that is evaluated when the plan is built.
    If(Box<If>),
    /// A condition that is evaluated during the run. Its steps are then run or skipped.
    When(Box<If>),
    /// Statements that can run in any order.
    Parallel(Block),
    /// Statements that keep their order, even inside a `parallel` block. An example is a step with the steps
    /// of its `before` and `after` blocks.
    Sequence(Block),
}

/// A call of a task.
#[derive(Clone, Debug)]
pub struct Step {
    /// The variable that holds the result of the step.
    pub result: Option<Binding>,
    /// The task to call.
    pub task: TaskId,
    /// One value for each parameter, in the order of the parameters. Defaults are filled in.
    pub args: Vec<Expr>,
    /// If the step has a template: the variables and top-level values that are in scope.
    pub template_variables: Vec<(String, Expr)>,
    /// The policy in the block after the step.
    pub policy: Policy,
    /// The step as written, on one line and without its block.
    pub text: String,
    /// The position in the source.
    pub span: Span,
}

impl Step {
    /// Returns a call without a result and without a policy.
    pub fn new(task: TaskId, args: Vec<Expr>, text: String, span: Span) -> Step {
        Step {
            result: None,
            task,
            args,
            template_variables: Vec::new(),
            policy: Policy::default(),
            text,
            span,
        }
    }

    /// Returns the stage whose attachments the step gets, because it has the name `stage NAME` and no result.
    pub fn stage_name(&self) -> Option<&str> {
        let ExprKind::Literal(name) = &self.policy.name.as_ref()?.kind else { return None };
        name.as_text()?.strip_prefix("stage ").filter(|_| self.result.is_none())
    }
}

/// The variable that `let name =` declares.
#[derive(Clone, Debug)]
pub struct Binding {
    /// The name of the variable.
    pub name: String,
    /// The slot that holds the value.
    pub slot: u32,
    /// The type that the step's output is parsed as, unless it stays a string.
    pub parsed_as: Option<Type>,
    /// The position of the name in the source.
    pub span: Span,
}

/// `if cond { } else { }` or `when cond { } else { }`
#[derive(Clone, Debug)]
pub struct If {
    /// The condition.
    pub cond: Expr,
    /// The condition as written, on one line.
    pub text: String,
    /// The steps to run if the condition is true.
    pub then: Block,
    /// The steps to run if the condition is false.
    pub other: Block,
    /// The position of the condition in the source.
    pub span: Span,
}

/// `each x in set batch=... canary=... { }`
#[derive(Clone, Debug)]
pub struct Each {
    /// The name of the loop variable.
    pub name: String,
    /// The slot that holds the loop variable.
    pub slot: u32,
    /// The set or list to iterate over.
    pub over: Expr,
    /// The keys after `order by`.
    pub order: Vec<OrderKey>,
    /// The call in `order by TASK(node) last`. Lanes for which its result is true come last.
    pub asks: Option<Step>,
    /// How many lanes run at the same time. The default is one.
    pub batch: Option<Expr>,
    /// How many lanes run first. They must succeed before the other lanes start.
    pub canary: Option<Expr>,
    /// How long to wait after the canary lanes.
    pub soak: Option<Expr>,
    /// The policy at the start of the block.
    pub policy: Policy,
    /// The steps of one lane.
    pub body: Block,
    /// How many statements at the start of `body` come from its `before` block.
    pub before: usize,
    /// How many statements at the end of `body` come from its `after` block.
    pub after: usize,
    /// The position of the `each` line in the source.
    pub span: Span,
}

/// One key of `order by`.
#[derive(Clone, Debug)]
pub struct OrderKey {
    /// A fact of the node.
    pub fact: String,
    /// Whether nodes that have the fact come after nodes that do not have it.
    pub last: bool,
}

/// The policy of a step or a scope. For each field, the innermost scope that sets it applies. Every step has
/// a policy, so fields that are rarely used are boxed.
#[derive(Clone, Debug, Default)]
pub struct Policy {
    /// The timeout of one attempt.
    pub timeout: Option<Timeout>,
    /// The number of retries and the delay between them.
    pub retry: Option<Retry>,
    /// Steps that undo the change. They replace the undo of the verb's header.
    pub undo: Option<Block>,
    /// The name of the step or scope in reports.
    pub name: Option<Box<Expr>>,
    /// Whether the step runs detached on its node and is polled (`long`).
    pub long: bool,
    /// The laws that do not apply here, each with a reason.
    pub allow: Vec<(String, String)>,
    /// The question that a person must approve before the step or scope starts. For an `each` with canary
    /// lanes, the approval is needed before the remaining lanes start. Without a value, kup does not ask.
    pub approve: Option<Box<Expr>>,
    /// The maintenance window in which nodes can start, and also stages and steps outside of nodes.
    pub window: Option<WindowPolicy>,
    /// The hosts that scripts can reach over HTTP (`hosts`). Only the policy of the playbook itself has any.
    pub hosts: Vec<String>,
}

impl Policy {
    /// Returns whether an `allow` of this policy lifts a law.
    pub fn allows(&self, law: Law) -> bool {
        self.allow.iter().any(|(name, _)| name == law.name())
    }
}

/// The value after `timeout`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timeout {
    /// A duration in the playbook, in milliseconds.
    Fixed(u64),
    /// The ID of a parameter or a setting. If it has no value, the policy has no effect.
    Param(u32),
}

/// The value after `window`. [`crate::window`] parses the text.
#[derive(Clone, Debug)]
pub enum WindowPolicy {
    /// A text in the playbook.
    Text(String),
    /// The ID of a parameter. If the parameter has no value, the policy has no effect.
    Param(u32),
    /// `window none`: the windows of the outer blocks do not apply.
    Lifted,
}

/// `retry N backoff A..B`
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retry {
    /// The number of attempts after the first one.
    pub times: u32,
    /// The upper bound of the first delay, in milliseconds.
    pub min: u64,
    /// The upper bound of the last delay, in milliseconds.
    pub max: u64,
}

/// The reaction to a step that failed after all its retries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnFailure {
    /// Pause the run and show this message.
    Pause(String),
    /// Undo the completed steps in reverse order.
    Rollback,
    /// Stop the run without undoing anything.
    Abort,
    /// Continue with the other lanes until more than this number of lanes have failed. A failed lane keeps its place in
    /// the batch.
    Continue(u32),
}

impl Default for OnFailure {
    fn default() -> OnFailure {
        OnFailure::Pause(String::new())
    }
}

impl Task {
    /// Returns whether the task is implemented in Rust.
    pub(crate) fn is_native(&self) -> bool {
        matches!(self.body, TaskBody::Native)
    }

    /// Returns whether the result has `.changed`, whatever its type. A preparation has none, because later steps decide whether it runs.
    pub(crate) fn reports_change(&self) -> bool {
        let changes = !matches!(self.header.effect, Effect::Reads | Effect::Decides);
        self.is_native() && changes && !self.header.prepares
    }

    /// Returns the type of the result that `let` names.
    pub fn result(&self) -> Option<Type> {
        match &self.header.gives {
            None if self.reports_change() => Some(Type::change_report()),
            gives => gives.clone(),
        }
    }

    /// Returns the position of the parameter with this name, which is also its slot.
    pub fn slot_of(&self, name: &str) -> Option<usize> {
        self.params.iter().position(|param| param.name == name)
    }

    /// Returns whether a plan has the steps of this task without a scope around them. These tasks only choose between
    /// steps, so a scope would lengthen each step's key and say nothing.
    pub fn is_inline(&self) -> bool {
        self.module.trim_end_matches(".kup") == "std/optional"
    }

    /// Returns whether the first argument is a command line of the user.
    pub(crate) fn has_command_line(&self) -> bool {
        self.params
            .first()
            .is_some_and(|first| self.header.traits.param(ArgumentRole::Command) == Some(&first.name))
    }
}

impl Stmt {
    /// Returns the blocks inside the statement.
    pub fn blocks(&self) -> impl Iterator<Item = &Block> {
        let (first, second) = match self {
            Stmt::Step(_) => (None, None),
            Stmt::Each(each) => (Some(&each.body), None),
            Stmt::If(choice) | Stmt::When(choice) => (Some(&choice.then), Some(&choice.other)),
            Stmt::Parallel(block) | Stmt::Sequence(block) => (Some(block), None),
        };
        first.into_iter().chain(second)
    }
}

impl Block {
    /// Returns all statements, including those in inner blocks. Outer statements come first.
    pub fn all(&self) -> Vec<&Stmt> {
        let mut all = Vec::with_capacity(self.0.len());
        for stmt in &self.0 {
            all.push(stmt);
            all.extend(stmt.blocks().flat_map(Block::all));
        }
        all
    }

    /// Collects the expressions in the block, and in the policy of its scope.
    pub(crate) fn add_expressions<'p>(&'p self, policy: Option<&'p Policy>, into: &mut Vec<&'p Expr>) {
        let mut policies: Vec<&Policy> = policy.into_iter().collect();
        for stmt in self.all() {
            match stmt {
                Stmt::Step(step) => {
                    into.extend(&step.args);
                    into.extend(step.template_variables.iter().map(|(_, value)| value));
                    policies.push(&step.policy);
                }
                Stmt::Each(each) => {
                    into.extend(
                        [&each.batch, &each.canary, &each.soak].into_iter().flatten().chain([&each.over]),
                    );
                    into.extend(each.asks.iter().flat_map(|asked| &asked.args));
                    policies.push(&each.policy);
                }
                Stmt::If(choice) | Stmt::When(choice) => into.push(&choice.cond),
                Stmt::Parallel(_) | Stmt::Sequence(_) => {}
            }
        }
        for policy in policies {
            into.extend([&policy.name, &policy.approve].into_iter().filter_map(Option::as_deref));
            policy.undo.iter().for_each(|undo| undo.add_expressions(None, into));
        }
    }

    /// Returns the slots that the block reads.
    pub(crate) fn used_slots(&self) -> BTreeSet<u32> {
        let mut parts = Vec::new();
        self.add_expressions(None, &mut parts);
        parts.into_iter().flat_map(Expr::slots).map(|(slot, _)| slot).collect()
    }

    /// Returns all steps, including those in inner blocks.
    pub fn steps(&self) -> impl Iterator<Item = &Step> {
        self.all().into_iter().filter_map(|stmt| if let Stmt::Step(step) = stmt { Some(step) } else { None })
    }
}

impl Program {
    /// Returns the parameter or the setting with an ID.
    pub fn param(&self, id: u32) -> &Param {
        let mut all = self.params.iter().chain(&self.fixed);
        all.find(|param| param.id == id).expect("the checker makes IDs only for its parameters")
    }

    /// Returns all parameters and settings. Each comes after those that its default reads.
    pub fn params_in_order(&self) -> Vec<&Param> {
        let mut all: Vec<&Param> = self.params.iter().chain(&self.fixed).collect();
        all.sort_by_key(|param| param.id);
        let mut is_placed = vec![false; all.len()];
        let mut ordered = Vec::with_capacity(all.len());
        // Only `set` can make a default read a later parameter, so one or two rounds are enough. The checker refuses circles.
        while !all.is_empty() {
            all.retain(|param| {
                let mut read = param.default.iter().flat_map(Expr::params);
                let is_ready = read.all(|(id, _)| is_placed[id as usize]);
                if is_ready {
                    is_placed[param.id as usize] = true;
                    ordered.push(*param);
                }
                !is_ready
            });
        }
        ordered
    }

    /// Returns each top-level `let` that is read for the plan, with its step. Each comes after those that it uses.
    pub fn readings(&self) -> impl Iterator<Item = (&Param, &Step)> {
        self.fixed.iter().filter_map(|param| match &param.definition {
            Some(Definition::Reading(step)) => Some((param, step.as_deref()?)),
            Some(Definition::Constant) | None => None,
        })
    }

    /// Returns the failure handlers of the playbook and of its stages.
    pub fn handlers(&self) -> impl Iterator<Item = &OnFailure> {
        self.stages.iter().filter_map(|stage| stage.on_failure.as_ref()).chain([&self.on_failure])
    }

    /// Returns the blocks with the steps of the stages and of the attachments.
    pub fn bodies(&self) -> impl Iterator<Item = &Block> {
        let attached = self.attachments.iter().flat_map(|attachment| [&attachment.before, &attachment.after]);
        self.stages.iter().map(|stage| &stage.body).chain(attached)
    }

    /// Returns the native verbs that a run can call: in stages, to order lanes, to undo steps, and in handlers and hooks.
    pub fn verbs(&self) -> BTreeSet<&str> {
        self.called().filter(|task| task.is_native()).map(|task| task.name.as_str()).collect()
    }

    /// Returns all tasks that a run can call.
    pub fn called(&self) -> impl Iterator<Item = &Task> {
        let bodies = self.bodies().chain(self.hooks.iter().map(|h| &h.body));
        let policies = self.stages.iter().map(|s| &s.policy).chain([&self.policy]);
        let undos = policies.filter_map(|policy| policy.undo.as_ref());
        let mut next: Vec<TaskId> = bodies.chain(undos).flat_map(called_by).collect();
        next.extend(self.readings().map(|(_, step)| step.task));
        next.extend(self.recovery.iter().chain(&self.node_test).map(|step| step.task));
        next.extend(self.records.iter().flat_map(|records| [records.begin.task, records.end.task]));
        self.called_from(next)
    }

    /// Returns whether a statement has a step that can change something.
    pub fn can_change(&self, stmt: &Stmt) -> bool {
        let inner = stmt.blocks().flat_map(Block::steps);
        let own = if let Stmt::Step(step) = stmt { Some(step) } else { None };
        let mut called = self.called_from(inner.chain(own).map(|step| step.task).collect());
        called.any(|task| task.is_native() && task.header.effect != Effect::Reads)
    }

    /// Returns whether the playbook returns what earlier runs have taken. It then accepts the extensions of any playbook.
    pub fn releases(&self) -> bool {
        self.called().any(|task| task.header.kind == VerbKind::Release)
    }

    /// Returns some tasks, and all tasks that they call.
    fn called_from(&self, mut next: Vec<TaskId>) -> impl Iterator<Item = &Task> + use<'_> {
        let mut seen = BTreeSet::new();
        while let Some(id) = next.pop() {
            if !seen.insert(id.0) {
                continue;
            }
            let task = &self.tasks[id.0 as usize];
            match &task.body {
                TaskBody::Native => {
                    next.extend(task.header.undo.iter().filter_map(|(undo, _)| match undo {
                        UndoClass::By(step) => Some(step.task),
                        UndoClass::Repeatable | UndoClass::Itself | UndoClass::OneWay(_) => None,
                    }));
                }
                TaskBody::Steps { body, policy, .. } => {
                    next.extend(policy.undo.iter().chain([body]).flat_map(called_by))
                }
                TaskBody::Script(_) => {}
            }
        }
        seen.into_iter().map(move |id| &self.tasks[id as usize])
    }
}

/// Returns the tasks that a block calls: in its steps, in `order by TASK(node) last`, and in all `undo` blocks.
fn called_by(block: &Block) -> Vec<TaskId> {
    let mut tasks = Vec::new();
    for stmt in block.all() {
        let (step, policy) = match stmt {
            Stmt::Step(step) => (Some(step), &step.policy),
            Stmt::Each(each) => (each.asks.as_ref(), &each.policy),
            Stmt::If(_) | Stmt::When(_) | Stmt::Parallel(_) | Stmt::Sequence(_) => continue,
        };
        tasks.extend(step.map(|step| step.task));
        tasks.extend(policy.undo.iter().flat_map(called_by));
    }
    tasks
}
