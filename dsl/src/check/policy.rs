//! Checks the policy lines of a block or a step, such as `timeout`, `retry`, `undo` and `allow`.

use super::settings::setting_of_slot;
use crate::ast::{self, PolicyKind};
use crate::law::Law;
use crate::maintenance_window::{MaintenanceWindow, WindowError};
use crate::messages::PlaybookProblem;
use crate::program::{Block, Expr, ExprKind, ParamRole, Policy, Retry, Timeout, WindowPolicy};
use crate::quantity::quantity;
use crate::span::Span;
use crate::value::{Type, Value};
use crate::vocabulary::LAWS;

use super::block::SurroundingSteps;
use super::expr::ExprFrame;
use super::{Checker, NameMeaning};

/// The default delays of `retry` without `backoff`, in milliseconds.
const BACKOFF: (u64, u64) = (1000, 30_000);

impl<'a> Checker<'a> {
    /// Checks the policy lines of one scope or step. Returns the policy, and the steps of `before` and `after`.
    pub(super) fn policies(
        &mut self,
        frame: &mut ExprFrame<'a>,
        lines: &[&'a ast::Policy],
    ) -> (Policy, SurroundingSteps) {
        let mut policy = Policy::default();
        let mut around = SurroundingSteps::default();
        let mut temporary = SurroundingSteps::default();
        let own_result = frame.own_result.take();

        for line in lines {
            // Store the value of the line, and find out whether an earlier line has set it.
            let is_repeated = match &line.kind {
                PolicyKind::Timeout(span) => policy.timeout.replace(self.timeout(frame, *span)).is_some(),
                PolicyKind::Retry(times, backoff) => {
                    policy.retry.replace(self.retry(*times, *backoff)).is_some()
                }

                PolicyKind::Undo(block) => {
                    policy.undo.replace(self.undo(frame, block, own_result.clone())).is_some()
                }
                PolicyKind::Before(block) => around.before.replace(self.inner(frame, block)).is_some(),
                PolicyKind::After(block) => around.after.replace(self.inner(frame, block)).is_some(),
                PolicyKind::During(block) => {
                    temporary.enclose(self.during(frame, block));
                    false
                }
                PolicyKind::Handler(_) => {
                    self.report(PlaybookProblem::MisplacedHandler, line.span);
                    false
                }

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
                        self.report(PlaybookProblem::WindowInLane, line.span);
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
                    let is_allowed_already = policy.allow.iter().any(|(law, _)| law == name);
                    policy.allow.push((name.to_string(), reason));
                    is_allowed_already
                }
            };

            if is_repeated {
                self.duplicate_line("policy", line.span);
            }
        }

        around.enclose(temporary);
        (policy, around)
    }

    /// Checks the question of an `approve`. A name can have no value, and then kup does not ask.
    fn approval_question(&mut self, frame: &ExprFrame<'a>, question: &ast::Expr) -> Option<Expr> {
        let is_name = matches!(question.kind, ast::ExprKind::Word);
        let ty = if is_name { Type::Optional(Box::new(Type::Text)) } else { Type::Text };
        let question = self.expr(frame, question, Some(&ty));
        let question = self.keep(question);
        self.must_be_in_time(frame, question.as_ref(), "an approval question");
        question
    }

    fn add_hosts(&mut self, policy: &mut Policy, hosts: &[ast::Expr], line: Span) {
        if !self.outermost {
            self.report(PlaybookProblem::MisplacedHosts, line);
        }
        for host in hosts {
            let Some(name) = self.plain(host, "a host") else { continue };
            match is_host(&name) {
                true => policy.hosts.push(name),
                false => self.report(PlaybookProblem::InvalidHost(&name), host.span),
            }
        }
    }

    /// Returns the name of the law after an `allow`. Reports an unknown one.
    fn law_name(&mut self, law: Span) -> &'a str {
        let name = match self.name(law, NameMeaning::Law) {
            // Plans and journals keep the name of the law.
            "no-undo" => Law::UndoOrSaySo.name(),
            name => name,
        };
        if !LAWS.contains(&name) {
            let problem = PlaybookProblem::UnknownLaw(name).at(law);
            self.found.push(problem.suggest(name, LAWS.iter().copied()));
        }
        name
    }

    /// Reports a line that occurs a second time. Its name is its first word.
    pub(super) fn duplicate_line(&mut self, what: &'static str, line: Span) {
        let name = self.text(line).split_whitespace().next().unwrap_or_default();
        self.report(PlaybookProblem::Duplicate { what, name }, line);
    }

    /// Checks a maintenance window: a string literal, a parameter of the playbook, or `none`.
    fn window(&mut self, frame: &ExprFrame<'a>, text: &ast::Expr) -> Option<WindowPolicy> {
        self.has_own_window |= !frame.sees_playbook && self.text(text.span) != "none";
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
        let Err(WindowError { at, why, hint, replacement }) = MaintenanceWindow::parse(&window) else {
            return Some(WindowPolicy::Text(window));
        };
        // The offsets in the string match the source only if the source has no escapes.
        let is_exact = self.text(text.span).get(1..=window.len()) == Some(window.as_str());
        let part = if is_exact { text.span.range(at.start + 1..at.end + 1) } else { text.span };
        let problem = PlaybookProblem::InvalidWindow { why: &why, hint: &hint }.at(part);
        self.found.push(problem.replace(replacement.as_deref().filter(|_| is_exact)));
        None
    }

    fn undo(
        &mut self,
        frame: &mut ExprFrame<'a>,
        block: &'a ast::Block,
        own_result: Option<(&'a str, Type, u32)>,
    ) -> Block {
        if block.stmts.is_empty() {
            self.report(PlaybookProblem::EmptyUndo, block.span);
        }
        self.no_interruption(block);
        self.only_planned_steps(block);
        // `no_interruption` has already reported each window in this block, so do not report it again.
        let in_lane = std::mem::replace(&mut frame.in_lane, false);
        let outer_locals = frame.locals.len();
        if let Some((name, ty, slot)) = own_result {
            frame.locals.push(name, (ty, slot));
        }
        let block = self.inner(frame, block);
        frame.locals.truncate(outer_locals);
        frame.in_lane = in_lane;
        block
    }

    /// Reports `approve` and `window` in undo blocks, handlers and hooks, where they have no effect.
    pub(super) fn no_interruption(&mut self, block: &'a ast::Block) {
        for stmt in &block.stmts {
            match stmt.policy().map(|policy| &policy.kind) {
                Some(PolicyKind::Approve(_)) => self.report(PlaybookProblem::ApproveNotAllowed, stmt.span()),
                Some(PolicyKind::Window(_)) => self.report(PlaybookProblem::WindowNotAllowed, stmt.span()),
                _ => {}
            }
            let step_block = stmt.step().and_then(|step| step.block.as_ref());
            for block in stmt.blocks().into_iter().chain(step_block) {
                self.no_interruption(block);
            }
        }
    }

    /// Checks a timeout: a duration, or the name of a parameter or a setting.
    fn timeout(&mut self, frame: &ExprFrame<'a>, span: Span) -> Timeout {
        let name = self.text(span);
        let is_duration = |id: &u32| *self.params[*id as usize].ty.bare() == Type::Duration;
        let is_setting = |slot| setting_of_slot(&self.tasks, frame, slot).is_some();
        let is_hidden = frame.locals.get(name).is_some_and(|(_, slot)| !is_setting(*slot));
        match self.param_id(frame, name).filter(is_duration).filter(|_| !is_hidden) {
            Some(id) => {
                self.references.add(span, NameMeaning::Param(id));
                self.note_use(id, span);
                self.params[id as usize].role.get_or_insert(ParamRole::Timeout);
                Timeout::Param(id)
            }
            None if name.starts_with(char::is_alphabetic) => {
                self.report(
                    PlaybookProblem::invalid(
                        name,
                        "must be a duration such as `30m`, or a duration parameter",
                    ),
                    span,
                );
                Timeout::Fixed(1)
            }
            None => Timeout::Fixed(self.duration(span)),
        }
    }

    /// Parses a duration literal. After an error, it returns an arbitrary value.
    fn duration(&mut self, span: Span) -> u64 {
        let text = self.text(span);
        let problem = match quantity(text) {
            Ok(Value::Duration(0)) => PlaybookProblem::OutOfRange("the duration must be greater than 0"),
            Ok(Value::Duration(ms)) => return ms,
            Ok(Value::Number(n)) => {
                PlaybookProblem::invalid(text, format!("has no unit; write `{n}s` or `{n}m`"))
            }
            Ok(_) => PlaybookProblem::invalid(text, "is not a duration"),
            Err(why) => PlaybookProblem::invalid(text, why),
        };
        self.report(problem, span);
        1
    }

    fn retry(&mut self, times: Span, backoff: Option<(Span, Span)>) -> Retry {
        let text = self.text(times);
        let count = match quantity(text) {
            Ok(Value::Number(n)) if n <= 1000 => Ok(n as u32),
            Ok(Value::Number(_)) => {
                Err(PlaybookProblem::OutOfRange("a step can be retried at most 1000 times"))
            }
            _ => Err(PlaybookProblem::invalid(text, "is not a count; write `retry 3`")),
        };
        let times = self.keep(count.map_err(|problem| problem.at(times))).unwrap_or(0);
        let (min, max) = backoff.map_or(BACKOFF, |(first, last)| {
            let min = self.duration(first);
            (min, if first == last { min } else { self.duration(last) })
        });
        if let Some((first, last)) = backoff.filter(|_| min > max) {
            self.report(
                PlaybookProblem::OutOfRange("the initial delay is longer than the maximum delay"),
                first.to(last),
            );
        }
        Retry { times, min, max: max.max(min) }
    }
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
