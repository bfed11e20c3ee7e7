//! Checks blocks: loops, conditions, policy and the failure handler.

use std::collections::HashMap;

use super::settings::setting_of_slot;
use crate::ast::{self, PolicyKind, Stmt as Written};
use crate::law::Law;
use crate::literal::quantity;
use crate::messages::Problem;
use crate::program::{
    Block, Each, Effect, Expr, ExprKind, If, OnFailure, OrderKey, ParamRole, Policy, Retry, Step, Stmt,
    Timeout, WindowPolicy,
};
use crate::span::Span;
use crate::value::{Type, Value};
use crate::vocabulary::options::{BATCH, CANARY, SOAK};
use crate::vocabulary::{LAWS, fact, fact_names};
use crate::window::{Window, WindowError};

use super::expr::{Frame, Here};
use super::step::one_line;
use super::{Checker, Meaning};

/// The default delays of `retry` without `backoff`, in milliseconds.
const BACKOFF: (u64, u64) = (1000, 30_000);

/// The steps of the `before` and `after` blocks of a scope or a step.
#[derive(Default)]
pub(super) struct Around {
    pub(super) before: Option<Block>,
    pub(super) after: Option<Block>,
}

impl Around {
    fn is_empty(&self) -> bool {
        self.before.is_none() && self.after.is_none()
    }

    /// Puts these steps around a step, if there are any.
    pub(super) fn around_step(self, step: Step) -> Stmt {
        match self.is_empty() {
            true => Stmt::Step(step),
            false => Stmt::Sequence(self.with(vec![Stmt::Step(step)])),
        }
    }

    /// Puts these steps around the statements of a scope.
    fn with(self, stmts: Vec<Stmt>) -> Block {
        if self.is_empty() {
            return Block(stmts);
        }
        let (before, after) = (self.before.unwrap_or_default(), self.after.unwrap_or_default());
        Block(before.0.into_iter().chain(stmts).chain(after.0).collect())
    }
}

impl<'a> Checker<'a> {
    /// Checks the block of a scope, which contains policy and then steps. The steps of its `before` and
    /// `after` blocks become the first and the last steps.
    pub(super) fn scope(&mut self, frame: &mut Frame<'a>, block: &'a ast::Block) -> (Policy, Block) {
        self.scope_of(frame, block, frame.in_lane)
    }

    /// Does the same as [`Self::scope`]. `in_lane` is true if the block is inside the lane of a node.
    fn scope_of(&mut self, frame: &mut Frame<'a>, block: &'a ast::Block, in_lane: bool) -> (Policy, Block) {
        let mut policies = Vec::new();
        let mut after = Vec::new();
        let mut has_step = false;
        for stmt in &block.stmts {
            match stmt {
                Written::Policy(policy) if has_step => self.report(Problem::PolicyNotFirst, policy.span),
                Written::Policy(policy) if matches!(policy.kind, PolicyKind::After(_)) => after.push(policy),
                Written::Policy(policy) => policies.push(policy),
                _ => has_step = true,
            }
        }
        let (policy, mut around) = self.policies(frame, &policies);
        let outside = std::mem::replace(&mut frame.in_lane, in_lane);
        let known = frame.locals.len();
        let body = self.statements(frame, block, true);
        // The `after` block can use the results of the steps before it.
        (_, Around { after: around.after, .. }) = self.policies(frame, &after);
        frame.locals.truncate(known);
        frame.in_lane = outside;
        (policy, around.with(body.0))
    }

    /// Checks a block that can contain only policy.
    pub(super) fn only_policy(&mut self, frame: &mut Frame<'a>, block: &'a ast::Block) -> (Policy, Around) {
        let mut policies = Vec::new();
        for stmt in &block.stmts {
            match stmt {
                Written::Policy(policy) => policies.push(policy),
                stmt => self.report(Problem::StepInStepBlock, stmt.span()),
            }
        }
        if policies.len() < block.stmts.len() {
            // The statements can have other errors, too.
            let mut inner = lenient(frame, block);
            self.block(&mut inner, block, true);
            frame.slots = inner.slots;
        }
        self.policies(frame, &policies)
    }

    /// Checks the statements of a block. Its policy is already checked.
    fn block(&mut self, frame: &mut Frame<'a>, block: &'a ast::Block, in_order: bool) -> Block {
        let known = frame.locals.len();
        let block = self.statements(frame, block, in_order);
        frame.locals.truncate(known);
        block
    }

    /// Checks statements and keeps their results in scope. If the statements can run in any order, none of
    /// them can use the result of another.
    pub(super) fn statements(
        &mut self,
        frame: &mut Frame<'a>,
        block: &'a ast::Block,
        in_order: bool,
    ) -> Block {
        let mut stmts = Vec::with_capacity(block.stmts.len());
        let known = frame.locals.len();
        for (at, stmt) in block.stmts.iter().enumerate() {
            if !in_order {
                frame.locals.truncate(known);
            }
            match stmt {
                Written::Policy(_) => {}
                Written::Step(step) => {
                    stmts.extend(self.whole_step(frame, step).map(|(step, around)| around.around_step(step)));
                }
                Written::Let(name, step) => stmts.extend(self.binding(frame, *name, step, block.span)),
                Written::Each(each) => {
                    stmts.extend(self.each(frame, each).map(|e| Stmt::Each(Box::new(e))));
                }
                Written::If(choice) => stmts.extend(self.choice(frame, choice, false)),
                Written::When(choice) => stmts.extend(self.choice(frame, choice, true)),
                Written::Parallel(block) => {
                    self.no_policy(block);
                    stmts.push(Stmt::Parallel(self.block(frame, block, false)));
                }
                Written::Gives(value) => self.gives_back(frame, value, block, at + 1 == block.stmts.len()),
            }
        }
        Block(stmts)
    }

    /// Checks a block that is not a scope and therefore cannot have policy.
    pub(super) fn inner(&mut self, frame: &mut Frame<'a>, block: &'a ast::Block) -> Block {
        self.no_policy(block);
        self.block(frame, block, true)
    }

    pub(super) fn no_policy(&mut self, block: &ast::Block) {
        for policy in block.stmts.iter().filter_map(Written::policy) {
            self.report(Problem::PolicyNotAllowed, policy.span);
        }
    }

    pub(super) fn whole_step(
        &mut self,
        frame: &mut Frame<'a>,
        written: &'a ast::Step,
    ) -> Option<(Step, Around)> {
        let step = self.step(frame, written);
        let step = self.keep(step);
        let (policy, around) = match &written.block {
            Some(block) if step.is_some() || has_only_policy(block) => self.only_policy(frame, block),
            Some(block) => {
                self.broken_block(frame, written.span, block);
                (Policy::default(), Around::default())
            }
            None => (Policy::default(), Around::default()),
        };
        step.map(|step| (Step { policy, ..step }, around))
    }

    /// Checks the blocks of items that could not be parsed.
    pub(super) fn broken_items(&mut self) {
        for item in &self.root().ast.items {
            if let ast::Item::Broken { head, block } = item {
                // The lines of an `at` are not steps.
                if !self.text(*head).starts_with("at ") {
                    self.broken_block(&mut Frame::default(), *head, block);
                }
            }
        }
    }

    /// Checks a block whose own step could not be parsed or has an unknown verb. The words before the block can be
    /// names that it declares.
    fn broken_block(&mut self, frame: &mut Frame<'a>, head: Span, block: &'a ast::Block) {
        let is_part = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-');
        let mut names: Vec<&str> = self.text(head).split(|c| !is_part(c)).collect();
        names.retain(|name| self.broken_names.insert(*name));
        let mut inner = lenient(frame, block);
        self.scope(&mut inner, block);
        frame.slots = inner.slots;
        for name in names {
            self.broken_names.remove(name);
        }
    }

    fn each(&mut self, frame: &mut Frame<'a>, each: &'a ast::Each) -> Option<Each> {
        let over = self.expr(frame, &each.over, None);
        let over = self.keep(over);
        self.must_be_in_time(frame, over.as_ref(), "the set of an `each`");
        let element = over.as_ref().and_then(|over| self.element_type(each, &over.ty));
        let variable = self.text(each.name);
        let order = self.order_keys(frame, each, element.as_ref());
        let mut options = self.each_options(frame, each);
        let [batch, canary, soak] = [&BATCH, &CANARY, &SOAK].map(|option| options.remove(option.name));
        let slot = frame.slots;
        let outside = frame.locals.len();
        frame.slots += 1;
        let is_node = element.as_ref().is_none_or(|e| *e == Type::Node);
        if let Some(element) = &element {
            frame.locals.push(variable, (element.clone(), slot));
            self.references.declare(slot, variable, element, each.name, each.block.span);
        }
        let unknown = element.is_none() && self.broken_names.insert(variable);
        let outer = frame.here;
        if is_node {
            frame.here = Here::Local(slot);
        }
        let asks = each.asks.as_ref().and_then(|asked| self.asked(frame, asked));
        let in_lane = frame.in_lane || element == Some(Type::Node);
        let (policy, body) = self.scope_of(frame, &each.block, in_lane);
        frame.here = outer;
        if unknown {
            self.broken_names.remove(variable);
        }
        element.as_ref()?;
        frame.locals.truncate(outside);
        let name = variable.to_string();
        let over = over?;
        Some(Each { name, slot, over, order, asks, batch, canary, soak, policy, body, span: each.span })
    }

    /// Returns the type of the loop variable. `over` is the type of the set or list.
    fn element_type(&mut self, each: &ast::Each, over: &Type) -> Option<Type> {
        match over {
            Type::Nodes => Some(Type::Node),
            Type::List(of) => Some((**of).clone()),
            other => {
                let mut problem = Problem::NotIterable(&other.describe()).at(each.over.span);
                if matches!(other, Type::Record(fields) if fields.iter().any(|(name, _)| name == "nodes")) {
                    problem.hints = vec![format!("write `{}.nodes`", self.text(each.over.span))];
                }
                self.found.push(problem);
                None
            }
        }
    }

    /// Checks the facts after `order by`.
    fn order_keys(&mut self, frame: &Frame<'a>, each: &ast::Each, element: Option<&Type>) -> Vec<OrderKey> {
        let variable = self.text(each.name);
        let mut order = Vec::with_capacity(each.order.len());
        for (span, last) in &each.order {
            let name = self.text(*span);
            if fact(name).is_some() {
                self.references.add(*span, Meaning::Fact);
                if element.is_some_and(|e| *e != Type::Node) {
                    self.report(Problem::NotASet("a list"), each.over.span);
                }
            } else {
                let problem = Problem::UnknownFact(name).at(*span);
                let problem = match self.scopes[frame.module].contains_key(name) {
                    true => problem.did_you_mean(&format!("order by {name}({variable}) last")),
                    false => problem.suggest(name, fact_names()),
                };
                self.found.push(problem);
            }
            order.push(OrderKey { fact: name.to_string(), last: *last });
        }
        order
    }

    /// Checks the options of an `each`, and returns their values by name.
    fn each_options(&mut self, frame: &Frame<'a>, each: &'a ast::Each) -> HashMap<&'static str, Expr> {
        let mut options = HashMap::new();
        for (name, values) in &each.options {
            let Some(option) = self.option("each", *name) else { continue };
            if options.remove(option.name).is_some() {
                self.duplicate("argument", *name);
            }
            let value = self.joined(frame, values, &option.ty);
            let value = self.keep(value);
            self.must_be_in_time(frame, value.as_ref(), &format!("`{}`", option.name));
            options.extend(value.map(|value| (option.name, value)));
        }
        options
    }

    /// Checks an `if`, or a `when`, which is evaluated during the run.
    fn choice(&mut self, frame: &mut Frame<'a>, choice: &'a ast::If, is_when: bool) -> Option<Stmt> {
        if choice.arms.len() > 64 {
            self.report(Problem::TooLong, choice.arms[64].0.span);
            return None;
        }
        let mut arms = Vec::with_capacity(choice.arms.len());
        for (cond, block) in &choice.arms {
            let cond = self.condition(frame, cond);
            if !is_when {
                self.must_be_in_time(frame, cond.as_ref(), "the condition of an `if`");
            }
            arms.push((cond, self.inner(frame, block)));
        }
        let mut other = choice.other.as_ref().map_or_else(Block::default, |b| self.inner(frame, b));
        // Convert `else if` to an `if` inside `else`.
        for (cond, then) in arms.into_iter().rev() {
            let cond = cond?;
            let span = cond.span;
            let choice = Box::new(If { cond, text: one_line(self.text(span)), then, other, span });
            other = Block(vec![if is_when { Stmt::When(choice) } else { Stmt::If(choice) }]);
        }
        other.0.pop()
    }

    /// Checks the policy lines of one scope or step.
    pub(super) fn policies(&mut self, frame: &mut Frame<'a>, lines: &[&'a ast::Policy]) -> (Policy, Around) {
        let mut policy = Policy::default();
        let mut around = Around::default();
        for line in lines {
            let twice = match &line.kind {
                PolicyKind::Timeout(span) => policy.timeout.replace(self.timeout(frame, *span)).is_some(),
                PolicyKind::Retry(times, backoff) => {
                    policy.retry.replace(self.retry(*times, *backoff)).is_some()
                }
                PolicyKind::Undo(block) => policy.undo.replace(self.undo(frame, block)).is_some(),
                PolicyKind::Before(block) => around.before.replace(self.inner(frame, block)).is_some(),
                PolicyKind::After(block) => around.after.replace(self.inner(frame, block)).is_some(),
                PolicyKind::Name(text) => {
                    let text = self.expr(frame, text, Some(&Type::Text));
                    let text = self.keep(text);
                    std::mem::replace(&mut policy.name, text.map(Box::new)).is_some()
                }
                PolicyKind::Approve(question) => {
                    let question = self.approval_question(frame, question);
                    std::mem::replace(&mut policy.approve, question.map(Box::new)).is_some()
                }
                PolicyKind::Window(text) => {
                    if frame.in_lane {
                        self.report(Problem::WindowInLane, line.span);
                    }
                    let window = self.window(frame, text);
                    std::mem::replace(&mut policy.window, window).is_some()
                }
                PolicyKind::Long => std::mem::replace(&mut policy.long, true),
                PolicyKind::Hosts(hosts) => {
                    self.add_hosts(&mut policy, hosts, line.span);
                    false
                }
                PolicyKind::Allow(law, reason) => {
                    let name = self.law_name(*law);
                    let reason = self.plain(reason, "the reason").unwrap_or_default();
                    let twice = policy.allow.iter().any(|(law, _)| law == name);
                    policy.allow.push((name.to_string(), reason));
                    twice
                }
            };
            if twice {
                self.duplicate_line("policy", line.span);
            }
        }
        (policy, around)
    }

    /// Checks the question of an `approve`. A name can have no value, and then kup does not ask.
    fn approval_question(&mut self, frame: &Frame<'a>, question: &ast::Expr) -> Option<Expr> {
        let is_name = matches!(question.kind, ast::ExprKind::Word);
        let ty = if is_name { Type::Optional(Box::new(Type::Text)) } else { Type::Text };
        let question = self.expr(frame, question, Some(&ty));
        let question = self.keep(question);
        self.must_be_in_time(frame, question.as_ref(), "the question of an `approve`");
        question
    }

    fn add_hosts(&mut self, policy: &mut Policy, hosts: &[ast::Expr], line: Span) {
        if !self.outermost {
            self.report(Problem::MisplacedHosts, line);
        }
        for host in hosts {
            let Some(name) = self.plain(host, "a host") else { continue };
            match is_host(&name) {
                true => policy.hosts.push(name),
                false => self.report(Problem::InvalidHost(&name), host.span),
            }
        }
    }

    /// Returns the name of the law after an `allow`. Reports an unknown one.
    fn law_name(&mut self, law: Span) -> &'a str {
        let name = match self.name(law, Meaning::Law) {
            // Plans and journals keep the name of the law.
            "no-undo" => Law::UndoOrSaySo.name(),
            name => name,
        };
        if !LAWS.contains(&name) {
            let problem = Problem::UnknownLaw(name).at(law);
            self.found.push(problem.suggest(name, LAWS.iter().copied()));
        }
        name
    }

    /// Reports a line that occurs a second time. Its name is its first word.
    pub(super) fn duplicate_line(&mut self, what: &'static str, line: Span) {
        let name = self.text(line).split_whitespace().next().unwrap_or_default();
        self.report(Problem::Duplicate { what, name }, line);
    }

    /// Checks a maintenance window: a string literal, a parameter of the playbook, or `none`.
    fn window(&mut self, frame: &Frame<'a>, text: &ast::Expr) -> Option<WindowPolicy> {
        if matches!(text.kind, ast::ExprKind::Word) {
            let named = self.expr(frame, text, Some(&Type::Optional(Box::new(Type::Text))));
            match self.keep(named)?.kind {
                ExprKind::Literal(Value::None) => return Some(WindowPolicy::Lifted),
                ExprKind::Param(id) => {
                    self.params[id as usize].role = Some(ParamRole::Window);
                    return Some(WindowPolicy::Param(id));
                }
                _ => {}
            }
        }
        let window = self.plain(text, "a window that is not a parameter of the playbook")?;
        let Err(WindowError { at, why, hint, replacement }) = Window::parse(&window) else {
            return Some(WindowPolicy::Text(window));
        };
        // The offsets in the string match the source only if the source has no escapes.
        let is_exact = self.text(text.span).get(1..=window.len()) == Some(window.as_str());
        let part = if is_exact { text.span.range(at.start + 1..at.end + 1) } else { text.span };
        let problem = Problem::InvalidWindow { why: &why, hint: &hint }.at(part);
        self.found.push(problem.replace(replacement.as_deref().filter(|_| is_exact)));
        None
    }

    fn undo(&mut self, frame: &mut Frame<'a>, block: &'a ast::Block) -> Block {
        if block.stmts.is_empty() {
            self.report(Problem::EmptyUndo, block.span);
        }
        self.no_interruption(block);
        self.only_planned_steps(block);
        // `no_interruption` has already reported each window in this block, so do not report it again.
        let in_lane = std::mem::replace(&mut frame.in_lane, false);
        let block = self.inner(frame, block);
        frame.in_lane = in_lane;
        block
    }

    /// Reports `approve` and `window` in undo blocks, handlers and hooks, where they have no effect.
    pub(super) fn no_interruption(&mut self, block: &'a ast::Block) {
        for stmt in &block.stmts {
            match stmt.policy().map(|policy| &policy.kind) {
                Some(PolicyKind::Approve(_)) => self.report(Problem::ApproveNotAllowed, stmt.span()),
                Some(PolicyKind::Window(_)) => self.report(Problem::WindowNotAllowed, stmt.span()),
                _ => {}
            }
            let step_block = stmt.step().and_then(|step| step.block.as_ref());
            for block in stmt.blocks().into_iter().chain(step_block) {
                self.no_interruption(block);
            }
        }
    }

    /// Parses a duration literal. After an error, it returns an arbitrary value.
    /// Checks a timeout: a duration, or the name of a parameter or a setting.
    fn timeout(&mut self, frame: &Frame<'a>, span: Span) -> Timeout {
        let name = self.text(span);
        let is_duration = |id: &u32| *self.params[*id as usize].ty.bare() == Type::Duration;
        let is_setting = |slot| setting_of_slot(&self.tasks, frame, slot).is_some();
        let is_hidden = frame.locals.get(name).is_some_and(|(_, slot)| !is_setting(*slot));
        match self.param_id(frame, name).filter(is_duration).filter(|_| !is_hidden) {
            Some(id) => {
                self.references.add(span, Meaning::Param(id));
                self.note_use(id, span);
                self.params[id as usize].role.get_or_insert(ParamRole::Timeout);
                Timeout::Param(id)
            }
            None if name.starts_with(char::is_alphabetic) => {
                self.report(
                    Problem::invalid(name, "must be a duration such as `30m`, or a parameter of this type"),
                    span,
                );
                Timeout::Fixed(1)
            }
            None => Timeout::Fixed(self.duration(span)),
        }
    }

    fn duration(&mut self, span: Span) -> u64 {
        let text = self.text(span);
        let problem = match quantity(text) {
            Ok(Value::Duration(0)) => Problem::OutOfRange("the duration must be longer than 0"),
            Ok(Value::Duration(ms)) => return ms,
            Ok(Value::Number(n)) => Problem::invalid(text, format!("has no unit; write `{n}s` or `{n}m`")),
            Ok(_) => Problem::invalid(text, "is not a duration"),
            Err(why) => Problem::invalid(text, why),
        };
        self.report(problem, span);
        1
    }

    fn retry(&mut self, times: Span, backoff: Option<(Span, Span)>) -> Retry {
        let text = self.text(times);
        let count = match quantity(text) {
            Ok(Value::Number(n)) if n <= 1000 => Ok(n as u32),
            Ok(Value::Number(_)) => Err(Problem::OutOfRange("a step can be retried at most 1000 times")),
            _ => Err(Problem::invalid(text, "is not a count; write `retry 3`")),
        };
        let times = self.keep(count.map_err(|problem| problem.at(times))).unwrap_or(0);
        let (min, max) = backoff.map_or(BACKOFF, |(min, max)| (self.duration(min), self.duration(max)));
        if let Some((first, last)) = backoff.filter(|_| min > max) {
            self.report(Problem::OutOfRange("the first delay is longer than the last one"), first.to(last));
        }
        Retry { times, min, max: max.max(min) }
    }

    /// Checks `on failure { }`, which must contain exactly one step that decides how the run continues.
    pub(super) fn handler(&mut self, module: usize, event: Span, block: &'a ast::Block) -> Option<OnFailure> {
        let mut frame = Frame { handler: true, ..Frame::of(module) };
        let [Written::Step(written)] = block.stmts.as_slice() else {
            self.report(Problem::HandlerNeedsDecision, event);
            self.block(&mut lenient(&frame, block), block, true);
            return None;
        };
        self.no_interruption(block);
        let (step, _) = self.whole_step(&mut frame, written)?;
        let task = &self.tasks[step.task.0 as usize];
        if task.header.effect != Effect::Decides {
            self.report(Problem::HandlerNeedsDecision, written.span);
            return None;
        }
        let argument = step.args.first().map(|a| (&a.kind, a.span));
        match (task.name.as_str(), argument) {
            ("pause", Some((ExprKind::Literal(value), _))) => Some(OnFailure::Pause(value.to_string())),
            ("continue", Some((ExprKind::Literal(Value::Number(n)), _))) => {
                Some(OnFailure::Continue(u32::try_from(*n).unwrap_or(u32::MAX)))
            }
            // The plan gets the number from the parameter.
            ("continue", Some((ExprKind::Param(id), _))) => {
                self.params[*id as usize].role = Some(ParamRole::Failures);
                Some(OnFailure::Continue(0))
            }
            ("rollback", _) => Some(OnFailure::Rollback),
            ("abort", _) => Some(OnFailure::Abort),
            (_, argument) => {
                let span = argument.map_or(written.span, |(_, span)| span);
                self.report(Problem::NotLiteral("the argument of a handler"), span);
                None
            }
        }
    }
}

/// Returns a frame for a block in a wrong place or after text that could not be parsed. It allows `here`, because
/// the block may belong into a loop.
fn lenient<'a>(frame: &Frame<'a>, block: &ast::Block) -> Frame<'a> {
    let here = if frame.here == Here::Nowhere { Here::Task } else { frame.here };
    Frame { here, body: Some(block.span), ..frame.clone() }
}

fn has_only_policy(block: &ast::Block) -> bool {
    block.stmts.iter().all(|stmt| matches!(stmt, Written::Policy(_)))
}

/// Returns whether a text is a host name or an IP address, with or without a port.
fn is_host(text: &str) -> bool {
    let (name, port) = match text.rsplit_once(':') {
        Some((name, port)) if !name.contains(':') || name.ends_with(']') => (name, Some(port)),
        _ => (text, None),
    };
    let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | ':' | '[' | ']');
    let port = port.is_none_or(|p| p.parse::<u16>().is_ok_and(|p| p > 0));
    !name.is_empty() && name.chars().all(fits) && port
}
