//! Expands stages, choices and tasks into scopes and steps, in the order of the text and of the lanes.

use std::borrow::Cow;
use std::rc::Rc;

use dsl::code;
use dsl::diagnostic::Diagnostic;
use dsl::partial_eval::display;
use dsl::program::{
    self, AttachmentPoint, Block, Expr, ExprKind, If, Policy, Stage, Stmt, Task, TaskBody, TaskParam,
    VerbKind, VerbProperty,
};
use dsl::span::Span;
use dsl::value::{LOCAL, Value};

use super::attach::{AttachmentMatches, OutageScopes};
use super::policies::Policies;
use super::{CallArgs, Frame, PlanDraft, plan_error};
use crate::claim::Claim;
use crate::plan::{
    Branch, ExpectedWork, Gate, Scope, ScopeId, ScopeKind, Step, StepId, Undo, Vertex, service,
};

/// The maximum depth of task calls. No hand-written playbook reaches it, and `check` already rejects recursion.
pub(super) const DEEPEST: usize = 64;

/// The maximum number of steps and scopes of a plan. An upgrade of 5,000 nodes has about 200,000. Without a
/// limit, a few tasks that each call the next one twice would fill the memory.
const LARGEST: usize = 500_000;

/// The place in the plan where a block is expanded. The default is the playbook itself.
#[derive(Clone, Default)]
pub(super) struct ExpansionPlace<'p> {
    pub(super) stage: ScopeId,
    pub(super) scope: ScopeId,
    /// The stage or lane whose key is the prefix of the keys inside the block.
    pub(super) prefix: ScopeId,
    /// Directly in an attached block, the name of its file. It follows the prefix.
    pub(super) file: Option<&'p str>,
    pub(super) policies: Policies<'p>,
    /// The laws that the playbook lifts, each with its reason. Those that a standard module lifts are not included.
    pub(super) allow: Rc<[(String, String)]>,
    /// Inside a task of a standard module, the line of the playbook that calls it.
    pub(super) line: Option<Span>,
    /// The number of task calls around the block.
    pub(super) depth: usize,
    /// Whether the innermost of these tasks, or its call, sets `retry`.
    pub(super) is_task_retried: bool,
}

impl<'p> ExpansionPlace<'p> {
    /// Adds the policy of an inner block.
    pub(super) fn with(self, policy: &'p Policy) -> ExpansionPlace<'p> {
        let allow = match self.line {
            None if !policy.allow.is_empty() => self.allow.iter().chain(&policy.allow).cloned().collect(),
            _ => self.allow,
        };
        ExpansionPlace { policies: self.policies.with(policy), allow, ..self }
    }

    /// Adds the policies of the attachments of a point.
    pub(super) fn with_attached(self, matches: &AttachmentMatches<'p>) -> ExpansionPlace<'p> {
        matches.policies().fold(self, ExpansionPlace::with)
    }

    /// Returns the place for the steps that a file attaches here.
    pub(super) fn of_attachment(&self, file: &'p str) -> ExpansionPlace<'p> {
        ExpansionPlace { file: Some(file), line: None, is_task_retried: false, ..self.clone() }
    }
}

/// Expands the stages of the program into scopes and steps.
pub(super) fn pass(draft: &mut PlanDraft<'_>) {
    let program = draft.program;
    let root = draft.scope(ScopeKind::Playbook, String::new(), None);
    let playbook = ExpansionPlace::default().with(&program.policy);
    draft.ask(&program.policy, &Frame::default(), Gate::Scope(root));

    for (number, stage) in (1..).zip(&program.stages) {
        let key = draft.key_in(&playbook, &stage.name);
        let scope = draft.scope(ScopeKind::Stage(stage.name.clone()), key, Some(root));
        draft.stages.push(scope);
        draft.effects.stage.clone_from(&stage.name);
        draft.plan.stage_handlers.extend(stage.on_failure.clone().map(|handler| (scope, handler)));

        // Attachments can change the settings and the policies of the stage.
        let frame = draft.frame_of_stage(stage);
        let is_point = |_: &OutageScopes, point: &AttachmentPoint| matches!(point, AttachmentPoint::Stage(name) if name.iter().all(|name| *name == stage.name));
        let mut matches = draft.matches(&is_point, None, Some(scope), &frame);
        let mut frame = draft.frame_at(&matches, &frame);
        let place = ExpansionPlace { stage: scope, scope, prefix: scope, ..playbook.clone() };
        let place = place.with(&stage.policy).with_attached(&matches);

        // Add the approvals and the maintenance window of the stage.
        draft.ask(&stage.policy, &frame, Gate::Scope(scope));
        draft.hold(Gate::Scope(scope), &place.policies);
        draft.attach_gates(&matches, Gate::Scope(scope), &place, root);

        let first = draft.plan.steps.len();
        draft.attach_before(&mut matches, &place);
        draft.block(&stage.body, &place, &mut frame);
        draft.attach_after(matches, &place, None);
        // A playbook that returns what earlier runs have taken also runs the `after` blocks that they left unfinished.
        if number == 1 && program.releases() {
            draft.attach_unfinished(None, &place, &frame);
        }

        // Wait for the workloads of the nodes that the stage has returned. The last stage looks at the whole plan.
        let first = if number < program.stages.len() { Some(first) } else { None };
        draft.await_recoveries(first, &place, &frame, stage.span);
    }
}

impl<'p> PlanDraft<'p> {
    /// Returns the frame at the start of a stage, with the results of earlier stages.
    fn frame_of_stage(&self, stage: &Stage) -> Frame {
        let mut frame = Frame::default().inner(CallArgs::default(), stage.slots);
        for (slot, name) in &stage.inherited {
            if let Some((result, missing)) = self.stage_results.get(name).cloned() {
                frame.set_missing(*slot, missing);
                frame.bind(*slot, result);
            }
        }
        frame
    }

    pub(super) fn scope(&mut self, kind: ScopeKind, key: String, parent: Option<ScopeId>) -> ScopeId {
        let id = ScopeId(self.plan.scopes.len() as u32);
        let open = self.plan.graph.add_node(Vertex::Open(id));
        let close = self.plan.graph.add_node(Vertex::Close(id));
        self.plan.scopes.push(Scope { kind, key, parent, open, close });
        id
    }

    /// Creates a scope inside a place. Its key consists of the prefix of the place and a name.
    fn inner(&mut self, kind: ScopeKind, name: &str, place: &ExpansionPlace<'p>) -> ExpansionPlace<'p> {
        let key = self.key_in(place, name);
        ExpansionPlace { scope: self.scope(kind, key, Some(place.scope)), ..place.clone() }
    }

    /// Records the innermost maintenance window around a stage, a lane or a step.
    pub(super) fn hold(&mut self, gate: Gate, policies: &Policies<'p>) {
        if let Some(window) = self.window(policies) {
            self.plan.windows.insert(gate, window);
        } else if self.plan.window_at(gate).is_some() {
            self.plan.without_window.insert(gate);
        }
    }

    /// Applies the `window` of a step or block. Inside the lane of a node this is an error, because a started
    /// node is always completed.
    pub(super) fn hold_own(
        &mut self,
        gate: Gate,
        own: &Policy,
        policies: &Policies<'p>,
        around: ScopeId,
        span: Span,
    ) {
        match own.window {
            // An approval can come days after the start of its stage.
            None if own.approve.is_some() && !self.has_begun(around) => self.hold(gate, policies),
            None => {}
            Some(_) if self.has_begun(around) => {
                let text = "kup always finishes a node once it has started, so this window has no effect";
                let hints = [
                    "move the `window` to the top of the `each`, the stage or the playbook",
                    "in an extension, write `at outage where CONDITION { window ... }`",
                ];
                self.find(plan_error(code::K0607, Some(span), text, "inside a node's lane", &hints));
            }
            Some(_) => self.hold(gate, policies),
        }
    }

    /// Returns whether a scope is the lane of a node, or lies in one.
    pub(super) fn has_begun(&self, scope: ScopeId) -> bool {
        self.plan.lane_node(scope).is_some()
    }

    pub(super) fn block(&mut self, block: &'p Block, place: &ExpansionPlace<'p>, frame: &mut Frame) {
        self.statements(&block.0, place, frame);
    }

    pub(super) fn is_too_large(&self) -> bool {
        self.plan.steps.len() + self.plan.scopes.len() > LARGEST
    }

    pub(super) fn statements(&mut self, stmts: &'p [Stmt], place: &ExpansionPlace<'p>, frame: &mut Frame) {
        for stmt in stmts {
            if self.is_too_large() {
                let text = format!("the plan has more than {LARGEST} steps and blocks");
                let hints = [
                    "run the playbook on fewer nodes at a time, or look for tasks that call other tasks many times",
                ];
                self.find(plan_error(code::K0609, None, text, "", &hints));
                return;
            }
            self.stmt(stmt, place, frame);
        }
    }

    fn stmt(&mut self, stmt: &'p Stmt, place: &ExpansionPlace<'p>, frame: &mut Frame) {
        match stmt {
            Stmt::Step(step) => match step.stage_name() {
                Some(stage) => self.call_as_stage(stage, step, place, frame),
                None => self.call(step, place, frame),
            },
            Stmt::Each(each) => self.each(each, place, frame),
            Stmt::If(choice) => {
                let Some(holds) = self.decide(&choice.cond, frame, place.stage) else { return };
                let (block, excluded) = match holds == Value::Bool(true) {
                    true => (&choice.then, &choice.other),
                    false => (&choice.other, &choice.then),
                };
                if !excluded.0.is_empty() {
                    let lane = self.plan.lane_of(place.scope);
                    self.plan.shortened.insert(lane.unwrap_or(ScopeId(0)));
                }
                self.in_order(block, "if", place, frame);
            }
            Stmt::Sequence(block) => self.in_order(block, "in order", place, frame),
            Stmt::When(choice) => self.when(choice, place, frame),
            Stmt::Parallel(block) => {
                let inner = self.inner(ScopeKind::Parallel, "parallel", place);
                self.block(block, &inner, frame);
            }
        }
    }

    /// Expands a block that keeps its order even inside a `parallel` block.
    fn in_order(&mut self, block: &'p Block, what: &str, place: &ExpansionPlace<'p>, frame: &mut Frame) {
        if !self.is_parallel(place) || block.0.len() < 2 {
            return self.block(block, place, frame);
        }
        let inner = self.inner(ScopeKind::Task(what.to_string()), what, place);
        self.block(block, &inner, frame);
    }

    fn is_parallel(&self, place: &ExpansionPlace<'p>) -> bool {
        matches!(self.plan.scope(place.scope).kind, ScopeKind::Parallel)
    }

    /// Creates a scope for each branch of a `when`. The run decides which of them it executes.
    fn when(&mut self, choice: &'p If, place: &ExpansionPlace<'p>, frame: &mut Frame) {
        let Some(cond) = self.keep(self.simplify(&choice.cond, frame)) else { return };
        // In a `parallel` block, the `when` runs in parallel with its neighbors, but its branches run one after
        // the other.
        let place = match self.is_parallel(place) {
            true => self.inner(ScopeKind::Task("when".to_string()), "when", place),
            false => place.clone(),
        };
        for (block, is, name) in [(&choice.then, true, "when"), (&choice.other, false, "else")] {
            if !block.0.is_empty() {
                let branch = Branch { cond: cond.clone(), text: choice.text.clone(), is };
                let inner = self.inner(ScopeKind::When(Box::new(branch)), name, &place);
                self.block(block, &inner, frame);
            }
        }
    }

    /// Returns the place for a point and its attached blocks. They keep their order even inside a `parallel` block.
    pub(super) fn around_point(
        &mut self,
        matches: &AttachmentMatches<'p>,
        place: &ExpansionPlace<'p>,
    ) -> ExpansionPlace<'p> {
        if matches.is_empty() { place.clone() } else { self.kept_in_order("attached", place) }
    }

    /// Returns a place whose steps keep their order even inside a `parallel` block.
    fn kept_in_order(&mut self, name: &str, place: &ExpansionPlace<'p>) -> ExpansionPlace<'p> {
        if self.is_parallel(place) {
            self.inner(ScopeKind::Task("in order".to_string()), name, place)
        } else {
            place.clone()
        }
    }

    /// Expands a call that stands for a stage, with the attachments of that stage.
    fn call_as_stage(
        &mut self,
        stage: &str,
        step: &'p program::Step,
        place: &ExpansionPlace<'p>,
        frame: &mut Frame,
    ) {
        let is_point = |_: &OutageScopes, point: &AttachmentPoint| matches!(point, AttachmentPoint::Stage(Some(name)) if name == stage);
        let mut matches = self.matches(&is_point, None, Some(place.stage), frame);
        if matches.is_empty() {
            return self.call(step, place, frame);
        }

        let inner =
            self.inner(ScopeKind::Task("attached".to_string()), "attached", place).with_attached(&matches);
        self.attach_gates(&matches, Gate::Scope(inner.scope), &inner, place.scope);
        self.attach_before(&mut matches, &inner);
        self.call(step, &inner, &mut self.frame_at(&matches, frame));
        self.attach_after(matches, &inner, None);
    }

    /// Expands a call with its attachments.
    pub(super) fn call(&mut self, step: &'p program::Step, place: &ExpansionPlace<'p>, frame: &mut Frame) {
        let first = self.plan.steps.len();
        let mut matches = self.matches_of_call(step, Some(place.stage), frame);
        let result = if matches.is_empty() {
            match self.untested_node(step, frame) {
                Some(node) => {
                    let place = self.kept_in_order("tested", place);
                    self.test_node(node, step, &place, frame);
                    self.point(step, &place, frame, &matches)
                }
                None => self.point(step, place, frame, &matches),
            }
        } else {
            let place = self.around_point(&matches, place);
            self.attach_before(&mut matches, &place);
            // The test comes after the `before` blocks, because they can change or repair the node.
            if let Some(node) = self.untested_node(step, frame) {
                self.test_node(node, step, &place, frame);
                matches.first_step = self.plan.steps.len() as u32;
            }
            let inner = self.frame_at(&matches, frame);
            let result = self.point(step, &place, &inner, &matches);
            self.attach_after(matches, &place, result.as_ref());
            result
        };
        self.note_refusal(step, first);
        if let Some((binding, result)) = step.result.as_ref().zip(result) {
            let missing = self.missing_results.iter().rfind(|(given, _)| *given == result);
            let missing = missing.map(|(_, missing)| missing.clone());
            if place.depth == 0 {
                self.stage_results.insert(binding.span, (result.clone(), missing.clone()));
            }
            frame.set_missing(binding.slot, missing);
            frame.bind(binding.slot, result);
        }
        if self.task(step).header.kind == VerbKind::Release
            && let Some(node) = self.plan.steps.get(first).and_then(|release| release.node.clone())
        {
            self.attach_unfinished(Some(&node), place, frame);
        }
    }

    /// Expands a call without its attached steps. Returns its result, if something uses it.
    fn point(
        &mut self,
        step: &'p program::Step,
        place: &ExpansionPlace<'p>,
        frame: &Frame,
        matches: &AttachmentMatches<'p>,
    ) -> Option<Expr> {
        let task = self.task(step);
        let args = self.checked_args(step, frame)?;
        let place = place.clone().with(&step.policy);
        // A verb or a script is a single step.
        let TaskBody::Steps { policy, body, gives, slots } = &task.body else {
            return self.step(step, args, &place.with_attached(matches), frame, matches);
        };

        if place.depth >= DEEPEST {
            self.find(too_deep(task, step.span));
            return None;
        }
        if step.policy.undo.is_some() {
            let text = format!("`{}` consists of steps that each have their own undo", task.name);
            let hints = ["put the `undo` block after the step that it undoes"];
            self.find(plan_error(code::K0602, Some(step.span), text, "consists of steps", &hints));
        }

        // A task that is made of steps gets its own scope.
        let name = self.name(&step.policy, frame).unwrap_or_else(|| task.name.clone());
        let has_gate = step.policy.approve.is_some() || step.policy.window.is_some();
        let inner = if task.is_inline() && matches.is_empty() && !has_gate {
            place.clone()
        } else {
            self.inner(ScopeKind::Task(name), &task.name, &place)
        };
        let gate = Gate::Scope(inner.scope);
        let mut inner_frame = self.frame_of_task(step, args, *slots, frame);
        // The steps of a standard module point to the line that calls them. The own tasks of a shipped playbook keep their lines.
        let is_of_module = task.module.starts_with("std/") && task.span.file != step.span.file;
        let line = if is_of_module { place.line.or(Some(step.span)) } else { place.line };
        let is_task_retried = policy.retry.is_some() || sets_retry(step, matches);
        let inner = ExpansionPlace { line, depth: place.depth + 1, is_task_retried, ..inner };
        let inner = inner.with(policy).with_attached(matches);

        // Both the call and the task can ask for an approval or a window.
        self.ask(&step.policy, frame, gate);
        self.ask(policy, &inner_frame, gate);
        self.hold_own(gate, &step.policy, &place.policies, place.scope, step.span);
        self.hold_own(gate, policy, &inner.policies, place.scope, step.span);
        self.attach_gates(matches, gate, &inner, place.scope);

        let first = self.plan.steps.len();
        self.block(body, &inner, &mut inner_frame);
        self.add_task_claims(&task.header, &inner_frame, inner.scope, first);

        if step.result.is_none() && !matches.use_result() {
            return None;
        }
        let gives = gives.as_ref()?;
        let result = self.keep(self.simplify(gives, &inner_frame))?;
        let missing = self.missing_value(gives, &inner_frame);
        self.missing_results.extend(missing.map(|missing| (result.clone(), missing)));
        Some(result)
    }

    /// Evaluates the arguments of a call. Reports each one that fails, and notes empty sets of nodes.
    fn checked_args(&mut self, step: &'p program::Step, frame: &Frame) -> Option<CallArgs> {
        let task = self.task(step);
        self.read_arguments(step, frame);
        let mut args = CallArgs { known: Vec::with_capacity(step.args.len()), ..CallArgs::default() };
        for (arg, param) in step.args.iter().zip(&task.params) {
            let added = self.add_arg(&mut args, arg, task, param, frame);
            self.keep(added);
        }
        if args.known.len() < step.args.len() {
            return None;
        }
        for (written, arg) in step.args.iter().zip(&args.known) {
            if matches!(arg, Value::Nodes(nodes) if nodes.is_empty()) {
                self.note_unmatched(written, written.span, frame);
            }
        }
        Some(args)
    }

    /// Returns the `name` of a policy.
    fn name(&mut self, policy: &Policy, frame: &Frame) -> Option<String> {
        let name = self.simplify(policy.name.as_deref()?, frame);
        Some(display(&self.keep(name)?))
    }

    /// Adds a step. Returns its result, if something uses it.
    fn step(
        &mut self,
        call: &'p program::Step,
        args: CallArgs,
        place: &ExpansionPlace<'p>,
        frame: &Frame,
        matches: &AttachmentMatches<'p>,
    ) -> Option<Expr> {
        let task = self.task(call);
        let action = self.action(task);
        let node = self.node_of_call(call, &args, frame);
        let name = self.name(&call.policy, frame);
        let text = name.unwrap_or_else(|| self.text(task, &args, frame.here.as_deref()));
        let id = StepId(self.plan.steps.len() as u32);
        let gate = Gate::Step(id);
        self.ask(&call.policy, frame, gate);

        let header = &task.header;
        // A command on the local host changes the node of its lane.
        let subject = node.as_deref().or(frame.here.as_deref());
        let claims = self.claims(header, &args.known, subject, frame.here.as_deref());
        let result = self.used_result(call, id, matches);
        let undo = self.undo_with_limits(call, &args, result.as_ref(), frame);
        if matches!(task.body, TaskBody::Script(_)) && (place.is_task_retried || sets_retry(call, matches)) {
            self.plan.retried_scripts.insert(id);
        }
        let (timeout, retry) = place.policies.limits(&header.policy, self.settings(frame));

        let key = self.key_in(place, &task.name);
        let vertex = self.plan.graph.add_node(Vertex::Step(id));
        let (mut args, later) = args.by_name(task);
        let rendered = self.render_template(call, &mut args, node.as_deref(), frame);
        self.keep(rendered);
        // A drain on a host outside the cluster has no work, and neither has a step that follows it.
        let work = self.work_before_probes(if header.prepares { &claims.ensures } else { &claims.follows });
        self.plan.steps.push(Step {
            key,
            action,
            kind: header.kind,
            traits: header.traits.clone(),
            text,
            node,
            args,
            later,
            gives: result.as_ref().map(|result| result.ty.clone()),
            effect: header.effect,
            long: header.long || call.policy.long,
            timeout,
            retry,
            own_retry: place.policies.sets_retry(),
            script_gate: None,
            undo,
            undo_after: Vec::new(),
            needs: claims.needs,
            ensures: claims.ensures,
            follows: claims.follows,
            ends: claims.ends,
            prepares: header.prepares,
            preflight: header.preflight,
            work,
            maybe: false,
            scope: place.scope,
            vertex,
            allow: place.allow.to_vec(),
            span: place.line.unwrap_or(call.span),
        });

        // Record which attached values the step has taken, then add its window and the gates of its attachments.
        self.read_policies(self.plan.step(id), &place.policies, &header.policy, frame);
        self.read_node_settings(frame);
        self.hold_own(gate, &call.policy, &place.policies, place.scope, call.span);
        self.attach_gates(matches, gate, place, place.scope);

        // The answer can come days later, so each later change waits for the window again. Lanes do that anyway.
        if self.plan.step(id).has(VerbProperty::AwaitsApproval) {
            self.stage_with_approval = Some(place.stage);
        } else if self.stage_with_approval == Some(place.stage) && !self.has_begun(place.scope) {
            self.hold(gate, &place.policies);
        }
        result
    }

    /// Returns the undo of a step, which can use the step's own result.
    fn undo_with_limits(
        &mut self,
        call: &'p program::Step,
        args: &CallArgs,
        result: Option<&Expr>,
        frame: &Frame,
    ) -> Undo {
        let mut frame = Cow::Borrowed(frame);
        if let (Some(binding), Some(result), Some(_)) = (&call.result, result, &call.policy.undo) {
            frame.to_mut().bind(binding.slot, result.clone());
        }

        let undo = self.undo(call, args, &frame);
        let mut undo = self.keep(undo).unwrap_or(Undo::Nothing);
        if let (Some(block), Undo::Steps(steps)) = (&call.policy.undo, &mut undo) {
            self.add_limits(block, &frame, &Policies::default(), &mut steps.iter_mut());
        }
        undo
    }

    /// Returns the node on which a call works. Reports a node that is not in the inventory.
    fn node_of_call(&mut self, call: &program::Step, args: &CallArgs, frame: &Frame) -> Option<String> {
        let task = self.task(call);
        let mut node = node_of(task, &args.known);
        if matches!(task.body, TaskBody::Script(_)) {
            // A script can read the node around it even if its task has no parameter for a node.
            node = node.or_else(|| frame.here.clone());
        }
        if let Some(name) = &node
            && !self.cluster.inventory.nodes.contains_key(name)
        {
            let text = format!("unknown node `{name}`");
            let hints = ["`kup plan` lists the known nodes"];
            self.find(plan_error(code::K0603, Some(call.span), text, "not in the inventory", &hints));
        }
        node
    }

    /// Returns the result of a step, if a `let` or an attachment uses it.
    fn used_result(
        &mut self,
        call: &program::Step,
        id: StepId,
        matches: &AttachmentMatches<'p>,
    ) -> Option<Expr> {
        let name = match &call.result {
            Some(binding) => binding.name.as_str(),
            None if matches.use_result() => {
                self.plan.results_for_attachments.insert(id);
                "result"
            }
            None => return None,
        };
        let parsed_as = call.result.as_ref().and_then(|binding| binding.parsed_as.clone());
        self.plan.parsed_results.extend(parsed_as.is_some().then_some(id));
        let ty = parsed_as.or_else(|| self.task(call).result())?;
        Some(Expr { kind: ExprKind::Result(id.0, name.to_string()), ty, span: call.span })
    }

    /// Returns that a step runs, unless these claims cordon a host outside the cluster. The same steps then
    /// work for the members of a stacked and of an external etcd.
    fn work_before_probes(&self, claims: &[Claim]) -> ExpectedWork {
        let inventory = self.cluster.inventory;
        let is_outside = |node: &&str| inventory.nodes.get(*node).is_some_and(|node| node.outside_cluster);
        match service::cordoned(claims).filter(is_outside).filter(|_| !inventory.cluster.is_empty()) {
            Some(host) => {
                ExpectedWork::NotNeeded(format!("{host} is not a Kubernetes node, so it has no pods"))
            }
            None => ExpectedWork::Runs,
        }
    }

    /// Returns the name of a task's action. If the task is a script, its text is stored in the plan under this name.
    pub(super) fn action(&mut self, task: &Task) -> String {
        let TaskBody::Script(text) = &task.body else { return task.name.clone() };
        let native = |name: &str| {
            let mut tasks = self.program.tasks.iter();
            tasks.any(|t| t.name == name && matches!(t.body, TaskBody::Native))
        };
        // Two modules may define verbs with the same name.
        let mut name = task.name.clone();
        let mut n = 1;
        while native(&name) || self.plan.scripts.get(&name).is_some_and(|other| other != text) {
            n += 1;
            name = format!("{}#{n}", task.name);
        }
        self.plan.scripts.insert(name.clone(), text.clone());
        self.plan.script_places.extend(task.script_place.clone().map(|place| (name.clone(), place)));
        name
    }

    /// Returns a step as kup text. Arguments that have their default value or name the current node are left out.
    pub(super) fn text(&self, task: &Task, args: &CallArgs, here: Option<&str>) -> String {
        // Most texts fit into this space, and are not copied while they grow.
        let mut text = String::with_capacity(64);
        text.push_str(&task.name);
        for (slot, (param, value)) in (0..).zip(task.params.iter().zip(&args.known)) {
            let later = args.later.iter().find(|(at, _)| *at == slot);
            let is_here = matches!(value, Value::Node(name) if Some(name.as_str()) == here);
            if later.is_none()
                && (*value == Value::None || is_here || self.is_default_of(param, value, args, here))
            {
                continue;
            }

            text.push(' ');
            if !param.positional {
                text.push_str(&param.name);
                text.push('=');
            }
            match later {
                Some((_, expr)) => text.push_str(&shown_argument(expr)),
                None => text.push_str(&value.argument()),
            }
        }
        text
    }

    /// Returns whether a value is the default of a parameter, in a call with these arguments.
    fn is_default_of(&self, param: &TaskParam, value: &Value, args: &CallArgs, here: Option<&str>) -> bool {
        let Some(default) = &param.default else { return false };
        // Outside a lane there is no current node.
        if here.is_none() && default.kind == ExprKind::Here {
            return false;
        }

        let Some(default) = self.declared(default) else { return false };
        self.eval_header(default, &args.known, here).is_ok_and(|default| *default == *value)
    }

    /// Returns a default as it is declared. The value that a user gives to a setting is part of the text of a step.
    fn declared<'e>(&'e self, default: &'e Expr) -> Option<&'e Expr> {
        let ExprKind::Param(id) = default.kind else { return Some(default) };
        let setting = self.program.param(id);
        self.declared(setting.default.as_ref().filter(|_| setting.set_at.is_none())?)
    }
}

/// Returns whether a call or one of its attachments sets `retry`.
fn sets_retry(call: &program::Step, matches: &AttachmentMatches<'_>) -> bool {
    call.policy.retry.is_some() || matches.policies().any(|policy| policy.retry.is_some())
}

/// Returns the diagnostic for a task that calls itself.
pub(super) fn too_deep(task: &Task, span: Span) -> Diagnostic {
    let text = format!("`{}` calls itself, or is nested too deeply", task.name);
    plan_error(code::K0601, Some(span), text, "called again here", &[])
}

/// Returns the node of a step: its parameter `node` or `on`. The local host does not count as a node.
pub(super) fn node_of(task: &Task, args: &[Value]) -> Option<String> {
    task.params
        .iter()
        .zip(args)
        .filter(|(param, _)| program::is_node_param(&param.name))
        .find_map(|(_, value)| node_in(value))
}

/// Returns the name of a node, unless the value is the local host or no node.
pub(super) fn node_in(value: &Value) -> Option<String> {
    match value {
        Value::Node(name) if name != LOCAL => Some(name.clone()),
        _ => None,
    }
}

/// Formats an argument that depends on earlier results. A text with known parts is quoted.
fn shown_argument(expr: &Expr) -> String {
    match &expr.kind {
        ExprKind::Text(_) => format!("\"{}\"", display(expr).replace('"', "\\\"")),
        _ => display(expr),
    }
}
