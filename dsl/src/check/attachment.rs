//! Checks `at POINT where CONDITION { }`: the point, the policies, and the steps before and after it.

use super::block::SurroundingSteps;
use super::expr::{ExprFrame, HereMeaning};
use super::settings::{ParamIdSet, ParamReadFinder};
use super::step::{one_line, word};
use super::{Checker, NameMeaning};
use crate::ast::{self, Arg, PolicyKind};
use crate::messages::{PlaybookProblem, name_list};
use crate::program::{
    Attachment, AttachmentPoint, Block, Expr, ExprKind, ParamRole, Program, Step, Stmt, TaskBody,
};
use crate::similar_names::nearest;
use crate::span::Span;
use crate::value::Type;

/// The word after `allow` for an attachment that may match nothing.
const NO_MATCH: &str = "no-match";

/// The points that are neither a verb nor a stage.
const ROLES: [(&str, AttachmentPoint); 4] = [
    ("control_plane", AttachmentPoint::ControlPlane),
    ("workers", AttachmentPoint::Workers),
    ("outage", AttachmentPoint::Outage),
    ("canary", AttachmentPoint::Canary),
];

/// The lines of an `at` block, sorted by their kind.
#[derive(Default)]
struct AttachmentLines<'a> {
    policies: Vec<&'a ast::Policy>,
    assignments: Vec<ast::Named>,
    before: Option<&'a ast::Block>,
    after: Option<&'a ast::Block>,
    during: Vec<&'a ast::Block>,
    may_miss: Option<String>,
}

impl<'a> Checker<'a> {
    /// Checks an attachment of a module: `at POINT where CONDITION { }`.
    pub(super) fn attachment(&mut self, module: usize, written: &'a ast::At) -> Attachment {
        let point = self.point(written.point);
        let mut lines = self.lines(&point, &written.block);
        let is_one_at_a_time =
            point == AttachmentPoint::Outage && self.take_batch_of_one(&mut lines.assignments);

        // Each variable is declared just before the first part that can read it: `node`, `stage`, and then `result`.
        let mut frame = ExprFrame { slots: Attachment::SLOTS, ..ExprFrame::of_extension(module) };
        let declare = |checker: &mut Self, frame: &mut ExprFrame<'a>, name, ty: Type, slot| {
            checker.references.declare(slot, name, &ty, written.point, written.block.span);
            frame.locals.push(name, (ty, slot));
        };
        if point.has_node() {
            declare(self, &mut frame, "node", Type::Node, Attachment::NODE);
            frame.here = HereMeaning::Task;
        }
        let filter = written.filter.as_ref().and_then(|filter| self.node_filter(&frame, &point, filter));
        let settings = lines.assignments.iter().filter_map(|named| self.assignment(&frame, named)).collect();
        declare(self, &mut frame, "stage", Type::Text, Attachment::STAGE);
        let (policy, _) = self.policies(&mut frame, &lines.policies);

        // The results of `before` stay in scope for `after`.
        let before = self.attached_steps(&mut frame, lines.before);
        let mut temporary = SurroundingSteps::default();
        for block in lines.during {
            temporary.enclose(self.during(&mut frame, block));
        }
        // A `let result` in `before` hides the result of the verb.
        if let Some(ty) = self.result_of(&point)
            && frame.locals.get("result").is_none()
        {
            declare(self, &mut frame, "result", ty, Attachment::RESULT);
            frame.results.insert(Attachment::RESULT);
        }
        let mut around = SurroundingSteps {
            before: Some(before),
            after: Some(self.attached_steps(&mut frame, lines.after)),
        };
        around.enclose(temporary);

        // Messages name the attachment by its head and its file.
        let span = written.filter.as_ref().map_or(written.point, |filter| written.point.to(filter.span));
        let path = self.loaded.sources.path(span.file).trim_end_matches(".kup");
        Attachment {
            point,
            filter,
            policy,
            settings,
            is_one_at_a_time,
            before: around.before.unwrap_or_default(),
            after: around.after.unwrap_or_default(),
            record: None,
            slots: frame.slots,
            may_miss: lines.may_miss,
            is_optional: false,
            name: path.rsplit('/').next().unwrap_or(path).to_string(),
            place: self.loaded.sources.place(span),
            text: format!("at {}", one_line(self.text(span))),
            span,
        }
    }

    /// Returns whether the lines have `set batch=1`, and removes it if the playbook has no such setting.
    fn take_batch_of_one(&self, assignments: &mut Vec<ast::Named>) -> bool {
        let is_batch_of_one = |(name, values): &ast::Named| {
            self.text(*name) == Attachment::BATCH && self.text(ast::span_of(values)) == "1"
        };
        let Some(index) = assignments.iter().position(is_batch_of_one) else { return false };
        if self.assigned_id(Attachment::BATCH).is_none_or(|id| self.params[id as usize].ty != Type::Batch) {
            assignments.remove(index);
        }
        true
    }

    fn point(&mut self, span: Span) -> AttachmentPoint {
        let words: Vec<&str> = self.text(span).split_whitespace().collect();
        let text = words.join(" ");
        match words[..] {
            ["stage"] => AttachmentPoint::Stage(None),
            ["stage", name] => AttachmentPoint::Stage(Some(name.to_string())),
            _ => match ROLES.into_iter().find(|(name, _)| *name == text) {
                Some((_, point)) => point,
                None => {
                    let Some(id) = self.tasks.iter().position(|task| task.name == text) else {
                        return AttachmentPoint::Verb(text);
                    };
                    self.references.add(span, NameMeaning::Verb(id as u32));
                    AttachmentPoint::Verb(self.tasks[id].name.clone())
                }
            },
        }
    }

    /// Sorts the lines of an `at` block by their kind, and reports those that it cannot have.
    fn lines(&mut self, point: &AttachmentPoint, block: &'a ast::Block) -> AttachmentLines<'a> {
        let mut lines = AttachmentLines::default();
        for stmt in &block.stmts {
            let first_word = self.text(stmt.span()).split_whitespace().next().unwrap_or_default();
            // The only allowed line that is not a policy is `set NAME=VALUE`.
            let Some(policy) = stmt.policy() else {
                match self.assignments(stmt) {
                    Some(assignments) => {
                        lines.assignments.extend(assignments);
                        self.refuse_at_canary(point, first_word, stmt.span());
                    }
                    // A line with a syntax error was reported already.
                    None if stmt.step().is_some_and(|step| step.args.is_empty()) => {}
                    None => self.report(PlaybookProblem::StepInAttachment, stmt.span()),
                }
                continue;
            };

            let is_repeated = match &policy.kind {
                PolicyKind::Before(block) => lines.before.replace(block).is_some(),
                PolicyKind::After(block) => lines.after.replace(block).is_some(),
                PolicyKind::During(block) => {
                    lines.during.push(block);
                    false
                }
                PolicyKind::Allow(what, why) if self.text(*what) == NO_MATCH => {
                    self.references.add(*what, NameMeaning::Law);
                    let reason = self.plain(why, "the reason").unwrap_or_default();
                    lines.may_miss.replace(reason).is_some()
                }
                PolicyKind::Timeout(_)
                | PolicyKind::Retry(..)
                | PolicyKind::Approve(_)
                | PolicyKind::Window(_) => {
                    lines.policies.push(policy);
                    self.refuse_at_canary(point, first_word, stmt.span());
                    false
                }
                PolicyKind::Allow(..)
                | PolicyKind::Undo(_)
                | PolicyKind::Name(_)
                | PolicyKind::Long
                | PolicyKind::Handler(_)
                | PolicyKind::Hosts(_) => {
                    self.report(PlaybookProblem::NotInAnAttachment(first_word), stmt.span());
                    false
                }
            };
            if is_repeated {
                self.duplicate_line("policy", stmt.span());
            }
        }
        lines
    }

    /// Only the run knows which nodes are canaries, but the plan has the policies and the values of each step.
    fn refuse_at_canary(&mut self, point: &AttachmentPoint, word: &str, line: Span) {
        if *point == AttachmentPoint::Canary {
            self.report(PlaybookProblem::PolicyAtCanary(word), line);
        }
    }

    /// Returns the values of a line such as `set grace=5m`. It has the form of a step.
    fn assignments(&self, stmt: &ast::Stmt) -> Option<Vec<ast::Named>> {
        let ast::Stmt::Step(ast::Step { args, block: None, .. }) = stmt else { return None };
        let (first, rest) = args.split_first().filter(|(_, rest)| !rest.is_empty())?;
        word(first).filter(|first| self.text(*first) == "set")?;
        let named = |arg: &Arg| match arg {
            Arg::Named(name, values) => Some((*name, values.clone())),
            Arg::Plain(_) => None,
        };
        rest.iter().map(named).collect()
    }

    /// Checks the condition after `where`. Returns the set with the node of the point, if the condition holds for it.
    fn node_filter(
        &mut self,
        frame: &ExprFrame<'a>,
        point: &AttachmentPoint,
        written: &ast::Expr,
    ) -> Option<Expr> {
        let span = written.span;
        if !point.has_node() {
            self.report(PlaybookProblem::PointWithoutNode, span);
            return None;
        }
        let condition = self.condition(&ExprFrame { it: true, ..frame.clone() }, written)?;
        let node = Expr { kind: ExprKind::Local(Attachment::NODE), ty: Type::Node, span };
        let set = Expr { kind: ExprKind::List(vec![node]), ty: Type::Nodes, span };
        Some(Expr { kind: ExprKind::Where(Box::new(set), Box::new(condition)), ty: Type::Nodes, span })
    }

    fn attached_steps(&mut self, frame: &mut ExprFrame<'a>, block: Option<&'a ast::Block>) -> Block {
        let Some(block) = block else { return Block::default() };
        self.no_policy(block, true);
        self.statements(frame, block, 0, true)
    }

    /// Returns the type of the result of a point, if it is a verb that has one.
    fn result_of(&self, point: &AttachmentPoint) -> Option<Type> {
        let AttachmentPoint::Verb(name) = point else { return None };
        let mut results = self.tasks.iter().filter(|task| task.name == *name).map(|task| &task.header.gives);
        let first = results.next()?;
        first.clone().filter(|_| results.all(|other| other == first))
    }

    /// Reports the attachments whose point is not in a program, and each `set` that no step reads. `assigned` has the ID and the
    /// name of each setting that a `set` at the top level of a file assigns.
    pub(super) fn check_points(&mut self, program: &Program, assigned: &[(u32, Span)]) {
        // A playbook that only releases what earlier runs have taken accepts the extensions of any playbook.
        if (program.attachments.is_empty() && assigned.is_empty()) || program.releases() {
            return;
        }

        // A script sees the values of the whole run, so it does not count for a `set` in an attachment.
        let of_scripts = program.params.iter().filter(|param| self.is_read_by_name(&param.name));
        let mut read_anywhere = self.read_by(program, of_scripts.map(|param| param.id).collect());
        read_anywhere.extend(self.canary_setting(program));
        for (_, name) in assigned.iter().filter(|(id, _)| !read_anywhere.contains(id)) {
            self.report(PlaybookProblem::UnreadSetting { of: "the playbook", name: self.text(*name) }, *name);
        }

        // Find the steps at the point of each attachment, and collect the settings that they read.
        let steps = own_steps(program);
        let is_node_setting =
            |id: &u32| Attachment::NODE_SETTINGS.contains(&program.param(*id).name.as_str());
        let mut reader = ParamReadFinder::new(&program.tasks);
        for attachment in &program.attachments {
            // Only a plan shows whether a point drains its node, so the settings for nodes always count as read.
            let mut read: ParamIdSet = program.run_settings.iter().copied().filter(is_node_setting).collect();
            let mut is_found = false;
            match &attachment.point {
                AttachmentPoint::Verb(name) => {
                    for step in &steps {
                        if program.tasks[step.task.0 as usize].name == *name {
                            reader.step(step, &mut read);
                            is_found = true;
                        }
                    }
                }
                AttachmentPoint::Stage(name) => {
                    for stage in &program.stages {
                        // `at stage` without a name matches each stage.
                        if name.iter().all(|name| stage.name == *name) {
                            reader.scope(&stage.policy, &stage.body, &mut read);
                            is_found = true;
                        }
                    }
                }
                // Only a plan shows which lanes match, so all loops count.
                AttachmentPoint::ControlPlane
                | AttachmentPoint::Workers
                | AttachmentPoint::Outage
                | AttachmentPoint::Canary => {
                    let loops = own_blocks(program).into_iter().flat_map(|block| &block.0);
                    reader.block(&Block(loops.filter(|stmt| is_loop(stmt)).cloned().collect()), &mut read);
                    is_found = true;
                }
            }

            if !is_found {
                self.missing_point(program, attachment, &steps);
                continue;
            }
            if attachment.is_one_at_a_time {
                read.extend(self.assigned_id(Attachment::BATCH));
            }
            for (id, value) in attachment.settings.iter().filter(|(id, _)| !read.contains(id)) {
                self.unread_setting(attachment, *id, value.span);
            }
        }
    }

    fn unread_setting(&mut self, attachment: &Attachment, id: u32, span: Span) {
        let param = &self.params[id as usize];
        let of = format!("`{}`", attachment.text);
        let mut problem = PlaybookProblem::UnreadSetting { of: &of, name: &param.name }.at(span);
        if param.role == Some(ParamRole::Window) {
            problem.hints = vec!["write `window \"DAYS FROM-TO ZONE\"` instead of `set`".to_string()];
        } else if param.ty == Type::Batch && matches!(attachment.point, AttachmentPoint::Verb(_)) {
            problem.hints = vec!["`batch` applies to whole nodes, so set it in `at outage`".to_string()];
        }
        self.found.push(problem);
    }

    /// Reports an attachment that matches nothing, unless this is allowed.
    fn missing_point(&mut self, program: &Program, attachment: &Attachment, calls: &[&Step]) {
        let hint = match &attachment.point {
            AttachmentPoint::Stage(Some(name)) if attachment.may_miss.is_none() => {
                missing_stage_hint(program, name)
            }
            AttachmentPoint::Verb(name) => {
                let is_verb =
                    program.tasks.iter().any(|task| task.name == *name) || self.is_shipped_verb(name);
                // `allow no-match` does not excuse a mistyped verb.
                if is_verb && attachment.may_miss.is_some() {
                    return;
                }
                missing_verb_hint(program, name, is_verb, calls)
            }
            AttachmentPoint::Stage(_)
            | AttachmentPoint::ControlPlane
            | AttachmentPoint::Workers
            | AttachmentPoint::Outage
            | AttachmentPoint::Canary => return,
        };

        // A shipped playbook is named as users write it, without `.kup`.
        let playbook = self.loaded.modules[self.loaded.playbook].path.as_str();
        let playbook =
            playbook.strip_suffix(".kup").filter(|name| name.starts_with("std/")).unwrap_or(playbook);
        self.report(
            PlaybookProblem::NoMatch { text: &attachment.text, playbook, hint: &hint },
            attachment.span,
        );
    }
}

fn is_loop(stmt: &Stmt) -> bool {
    matches!(stmt, Stmt::Each(_))
}

/// Returns all blocks of the stages of a program, and of the tasks that they call.
fn own_blocks(program: &Program) -> Vec<&Block> {
    let mut blocks: Vec<&Block> = program.stages.iter().map(|stage| &stage.body).collect();
    let mut is_seen = vec![false; program.tasks.len()];
    let mut next = 0;
    while let Some(block) = blocks.get(next).copied() {
        next += 1;
        for stmt in &block.0 {
            blocks.extend(stmt.blocks());
            if let Stmt::Step(step) = stmt
                && let TaskBody::Steps { body, .. } = &program.tasks[step.task.0 as usize].body
                && !std::mem::replace(&mut is_seen[step.task.0 as usize], true)
            {
                blocks.push(body);
            }
        }
    }
    blocks
}

/// Returns the steps that an attachment can match. Those of hooks and of attachments are not among them.
fn own_steps(program: &Program) -> Vec<&Step> {
    let stmts = own_blocks(program).into_iter().flat_map(|block| &block.0);
    let steps = stmts.filter_map(|stmt| if let Stmt::Step(step) = stmt { Some(step) } else { None });
    steps.chain(&program.recovery).chain(&program.node_test).collect()
}

fn role_names<'n>() -> impl Iterator<Item = &'n str> {
    ROLES.into_iter().map(|(name, _)| -> &'n str { name })
}

/// Returns the hint for `at stage NAME` if no stage has this name.
fn missing_stage_hint(program: &Program, name: &str) -> String {
    if role_names().any(|role| role == name) {
        return format!("did you mean `at {name}`?");
    }

    let stages = program.stages.iter().map(|stage| stage.name.as_str());
    match nearest(name, stages.clone()) {
        Some(near) => format!("did you mean `at stage {near}`?"),
        None => format!("the stages are {}", name_list(stages)),
    }
}

/// Returns the hint for `at NAME` if no step calls such a verb. `is_verb` is true if the verb exists.
fn missing_verb_hint(program: &Program, name: &str, is_verb: bool, calls: &[&Step]) -> String {
    if program.stages.iter().any(|stage| stage.name == name) {
        return format!("did you mean `at stage {name}`?");
    }
    if is_verb {
        return "no step calls this verb; if that is intended, add `allow no-match \"reason\"`".into();
    }

    // The words after a verb can be its arguments, as in `install kubelet`.
    let called = calls.iter().map(|step| program.tasks[step.task.0 as usize].name.as_str());
    let with_arguments = called.clone().filter(|verb| name.starts_with(&format!("{verb} ")));
    let verb = with_arguments.max_by_key(|verb| verb.len());
    match verb.or_else(|| nearest(name, called.chain(role_names()))) {
        Some(near) => format!("did you mean `at {near}`?"),
        None => format!("a point is a verb, `stage`, `stage NAME`, or one of {}", name_list(role_names())),
    }
}
