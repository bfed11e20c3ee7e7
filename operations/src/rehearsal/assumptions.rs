//! Lets a rehearsal continue where its model lacks something. A real run reaches the later steps only if a step succeeds. So if a
//! step fails in the model, the next rehearsal assumes that it succeeds.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use dsl::program::Effect;
use dsl::span::Span;
use dsl::value::{Secret, Type, Value};
use engine::law::Law;
use engine::plan::{Plan, ScopeKind, Step, StepId, Undo};
use engine::problem::{Failure, FailureClass};
use indexmap::IndexMap;
use runtime::action::{Action, Actions, Check, Context, Progress};
use sim::Cluster;
use sim::node::{needs_repair, repair};
use sim::world::{World, lock};

use crate::library;

/// How long a step that counts as done may try, and how much longer than usual the run waits for it.
const PATIENCE: Duration = Duration::from_secs(10 * 60);

/// How long the effect of an earlier step, or of a repair, takes to show.
const DELAY: Duration = Duration::from_secs(2 * 60);

/// The additional arguments with which a step gets its remedy, and its result after a failure.
const REMEDY: &str = "remedy of the rehearsal";
const RESULT: &str = "result of the rehearsal";

/// The name of an empty script, which replaces one that fails.
const EMPTY_SCRIPT: &str = "script of the rehearsal";

/// How a rehearsal gets past a step that fails. They are tried in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RehearsalRemedy {
    /// The node of the step is repaired first. An unknown command may have done this.
    RepairNode,
    /// All nodes are repaired first.
    RepairAll,
    /// The step runs, and counts as done whatever its result is.
    IgnoreFailure,
}

/// A step in all lanes. The steps of a standard task have the same position.
type PlaybookLine = (Span, String);

fn line(step: &Step) -> PlaybookLine {
    (step.span, step.action.clone())
}

/// The hosts that were broken when a step failed.
#[derive(Clone, Copy, Debug)]
pub(super) struct BrokenHosts {
    /// Whether the node of the step was.
    own: bool,
    any: bool,
}

impl BrokenHosts {
    /// Reads the cluster. `host` is the simulated host of the step.
    pub(super) fn of(world: &World, host: Option<&str>) -> BrokenHosts {
        let own = host.is_some_and(|host| needs_repair(world, host));
        BrokenHosts { own, any: world.nodes.values().any(|node| needs_repair(world, &node.name)) }
    }
}

/// What the rehearsals of a plan assume. Each method that adds something returns whether it is new.
#[derive(Default)]
pub(super) struct Assumptions {
    remedies: HashMap<PlaybookLine, RehearsalRemedy>,
    /// The steps whose undo counts as done.
    undos: HashSet<PlaybookLine>,
    /// The hooks that are left out, by their events.
    hooks: HashSet<String>,
    /// The laws that hold no step, or none of one line.
    laws: HashSet<(Law, Option<Span>)>,
    /// Whether the lanes run in the order of the plan, without a question.
    ignores_order: bool,
}

impl Assumptions {
    /// Chooses the next remedy for a step that has failed.
    pub(super) fn add_step(&mut self, step: &Step, failure: &Failure, damage: BrokenHosts) -> bool {
        let fits = |remedy: &RehearsalRemedy| match remedy {
            // A command without a known outcome has stopped its node itself.
            RehearsalRemedy::RepairNode => damage.own && failure.class != FailureClass::Unknown,
            RehearsalRemedy::RepairAll => damage.any && step.effect == Effect::Reads,
            RehearsalRemedy::IgnoreFailure => true,
        };
        let tried = self.remedies.get(&line(step)).copied();
        let mut remedies =
            [RehearsalRemedy::RepairNode, RehearsalRemedy::RepairAll, RehearsalRemedy::IgnoreFailure]
                .into_iter()
                .filter(fits);
        let Some(next) = remedies.find(|remedy| Some(*remedy) > tried) else { return false };
        self.remedies.insert(line(step), next);
        true
    }

    /// Lets the undo of a step count as done.
    pub(super) fn add_undo(&mut self, step: &Step) -> bool {
        self.undos.insert(line(step))
    }

    /// Leaves out the hooks of an event. They change nothing.
    pub(super) fn add_hook(&mut self, event: &str) -> bool {
        self.hooks.insert(event.to_string())
    }

    /// Lifts a law for the steps of one line, or for all steps.
    pub(super) fn add_law(&mut self, law: Law, line: Option<Span>) -> bool {
        self.laws.insert((law, line))
    }

    /// Leaves out the questions of `order by`, if the plan has some.
    pub(super) fn add_order(&mut self, plan: &Plan) -> bool {
        let asks = plan.scope_ids().filter_map(|id| plan.lanes(id)).any(|lanes| !lanes.questions.is_empty());
        self.ignores_order |= asks;
        asks
    }

    /// Returns the steps that count as done even if they fail.
    pub(super) fn ignored_steps(&self, plan: &Plan) -> HashSet<StepId> {
        let is_ignored =
            |id: &StepId| self.remedies.get(&line(plan.step(*id))) == Some(&RehearsalRemedy::IgnoreFailure);
        plan.ids().filter(|_| !self.remedies.is_empty()).filter(is_ignored).collect()
    }

    /// Changes the plan of a rehearsal, and returns the actions for it.
    pub(super) fn apply(&self, plan: &mut Plan, cluster: &Cluster) -> Actions {
        plan.has_sample_results = true;

        // Remove the hooks and the questions about the order of lanes that have stopped an earlier pass.
        plan.hooks.retain(|hook| !self.hooks.contains(&hook.text));
        if self.ignores_order {
            for scope in &mut plan.scopes {
                if let ScopeKind::Each(lanes) = &mut scope.kind {
                    lanes.questions.clear();
                }
            }
        }

        lock(&cluster.world).ignores_failed_lines =
            self.remedies.values().any(|remedy| *remedy == RehearsalRemedy::IgnoreFailure);

        // Mark the steps and undos that need a remedy, and remember their verbs.
        let mut helped: HashSet<String> = HashSet::new();
        for step in &mut plan.steps {
            // A law is lifted for one line, or for all.
            let lifted = self.laws.iter().filter(|(_, line)| line.is_none_or(|line| line == step.span));
            step.allow.extend(lifted.map(|(law, _)| (law.name().to_string(), String::new())));

            let line = line(step);
            if let Some(remedy) = self.remedies.get(&line) {
                let result = step.gives.as_ref().map_or(Value::None, example);
                mark(&mut step.args, &mut step.timeout, *remedy, result);
                helped.insert(step.action.clone());
                // To ignore the failure of a script, an empty one replaces it.
                if *remedy == RehearsalRemedy::IgnoreFailure && plan.scripts.contains_key(&step.action) {
                    step.action = EMPTY_SCRIPT.to_string();
                    plan.scripts.insert(step.action.clone(), String::new());
                }
            }

            if self.undos.contains(&line) {
                let Undo::Steps(undos) = &mut step.undo else {
                    step.undo = Undo::Nothing;
                    continue;
                };
                for undo in undos {
                    mark(&mut undo.args, &mut undo.timeout, RehearsalRemedy::IgnoreFailure, Value::None);
                    helped.insert(undo.action.clone());
                }
            }
        }

        // These verbs get a wrapper that reads the marks.
        let all = library::actions();
        let mut actions = all.clone();
        for name in all.names() {
            if helped.contains(name)
                && let Some(inner) = all.get(name)
            {
                actions = actions
                    .with((name, Arc::new(WithRemedy { inner: inner.clone(), cluster: cluster.clone() })));
            }
        }
        actions
    }
}

/// Gives a step a remedy, and the time for it. An action learns about its step only from the arguments.
fn mark(args: &mut Arc<IndexMap<String, Value>>, timeout: &mut u64, remedy: RehearsalRemedy, result: Value) {
    let marks = [(REMEDY, Value::Number(remedy as i64)), (RESULT, result)];
    Arc::make_mut(args).extend(marks.map(|(name, value)| (name.to_string(), value)));
    *timeout = timeout.saturating_add(PATIENCE.as_millis() as u64);
}

/// Returns a value of a type that verbs can give.
fn example(ty: &Type) -> Value {
    match ty {
        Type::Bool => Value::Bool(false),
        Type::Number => Value::Number(0),
        Type::Text => Value::Text(String::new()),
        Type::Duration => Value::Duration(0),
        Type::Share => Value::Share(0),
        Type::Size => Value::Size(0),
        Type::Secret => Value::Secret(Secret::Env("EXAMPLE".to_string())),
        Type::Nodes => Value::Nodes(Vec::new()),
        Type::List(_) => Value::List(Vec::new()),
        Type::Record(fields) => {
            Value::Record(fields.iter().map(|(name, ty)| (name.clone(), example(ty))).collect())
        }
        Type::Path
        | Type::Version
        | Type::Minor
        | Type::Batch
        | Type::Word(_)
        | Type::Node
        | Type::Optional(_) => Value::None,
    }
}

/// A verb that applies the remedy of its step, if the step has one.
struct WithRemedy {
    inner: Arc<dyn Action>,
    cluster: Cluster,
}

fn has(cx: &Context, remedy: RehearsalRemedy) -> bool {
    cx.args.get(REMEDY) == Some(&Value::Number(remedy as i64))
}

impl WithRemedy {
    /// Repairs the hosts that the remedy of a step names.
    async fn repair(&self, cx: &Context) {
        let hosts: Vec<String> = match &cx.node {
            _ if has(cx, RehearsalRemedy::RepairAll) => {
                lock(&self.cluster.world).nodes.values().map(|node| node.name.clone()).collect()
            }
            Some(node) if has(cx, RehearsalRemedy::RepairNode) => vec![node.ssh.clone()],
            Some(_) | None => return,
        };
        cx.ports.clock.sleep(DELAY).await;
        hosts.iter().for_each(|host| repair(&self.cluster.world, host));
        cx.ports.clock.sleep(DELAY).await;
    }

    /// Runs the verb from its check to its end.
    async fn run(&self, cx: &Context) -> Result<Progress, Failure> {
        let Check::Needs { undo_state, .. } = self.inner.check(cx).await? else {
            return Err(Failure::last("the step has no result"));
        };
        let mut progress = self.inner.start(cx, &undo_state).await?;
        while let Progress::Pending { handle, again, .. } = &progress {
            cx.ports.clock.sleep(*again).await;
            progress = self.inner.poll(cx, handle).await?;
        }
        Ok(progress)
    }
}

#[async_trait]
impl Action for WithRemedy {
    fn lines(&self) -> &'static [&'static str] {
        self.inner.lines()
    }

    fn local_sources(&self) -> &'static [&'static str] {
        self.inner.local_sources()
    }

    async fn check(&self, cx: &Context) -> Result<Check, Failure> {
        self.repair(cx).await;
        match self.inner.check(cx).await {
            Err(_) if has(cx, RehearsalRemedy::IgnoreFailure) => {
                Ok(Check::Needs { current: String::new(), desired: String::new(), undo_state: Value::None })
            }
            check => check,
        }
    }

    async fn start(&self, cx: &Context, before: &Value) -> Result<Progress, Failure> {
        if !has(cx, RehearsalRemedy::IgnoreFailure) {
            return self.inner.start(cx, before).await;
        }
        match tokio::time::timeout(PATIENCE, self.run(cx)).await {
            Ok(Ok(done)) => Ok(done),
            Ok(Err(_)) | Err(_) => Ok(Progress::Done(cx.args.get(RESULT).cloned().unwrap_or(Value::None))),
        }
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress, Failure> {
        self.inner.poll(cx, handle).await
    }

    fn blocked_by(&self, handle: &Value) -> Vec<String> {
        self.inner.blocked_by(handle)
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<(), Failure> {
        self.inner.undo(cx, before).await
    }

    async fn clean(&self, cx: &Context) {
        self.inner.clean(cx).await;
    }
}
