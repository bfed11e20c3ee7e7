//! Checks tasks. Names and parameters are declared first, so that every task can call every other task.
//! Headers and bodies follow.

use std::sync::Arc;

use crate::ast;
use crate::lexer::plain_line_ends;
use crate::messages::PlaybookProblem;
use crate::program::{
    ArgumentRole, Claim, Effect, Expr, ExprKind, Task, TaskBody, TaskParam, UndoClass, VerbHeader,
};
use crate::quantity::quantity;
use crate::scope::NameScope;
use crate::span::Span;
use crate::value::{Type, Value};
use crate::vocabulary::{KEYWORDS, RESERVED, variant};

use super::expr::{ExprFrame, HEADER, HereMeaning, literal, none};
use super::{Checker, NameMeaning, VerbsInScope, VisitState, cycles};

/// The clause that gives roles to parameters.
const ARGUMENT: &str = "argument";

impl<'a> Checker<'a> {
    /// Declares the tasks of all modules with their parameters, and builds the scopes.
    pub(super) fn declare(&mut self, root_is_module: bool) {
        let modules = 0..self.loaded.modules.len();
        let own: Vec<Vec<u32>> = modules.map(|m| self.declare_module(m, root_is_module)).collect();
        self.used_tasks = vec![false; self.tasks.len()];
        self.progress = vec![VisitState::New; self.tasks.len()];
        self.calls = vec![Vec::new(); self.tasks.len()];
        for m in 0..self.loaded.modules.len() {
            let scope = self.visible_verbs(m, &own);
            self.scopes.push(scope);
        }
    }

    /// Declares the tasks of the module `m`, and returns their IDs. Reports the items that it cannot have. With `root_is_module`,
    /// the root is not checked as a playbook.
    fn declare_module(&mut self, m: usize, root_is_module: bool) -> Vec<u32> {
        let module = &self.loaded.modules[m];
        let mut ids = Vec::new();
        // A file with `playbook PATH` is based on that playbook, unless it is only loaded as a module.
        let is_based = self.loaded.chain.contains(&m) && module.ast.bases().next().is_some();
        let is_playbook = m == self.loaded.playbook && !root_is_module && !is_based;

        for item in &module.ast.items {
            // An item that is allowed here continues the loop. The others are reported below.
            let (what, span) = match item {
                ast::Item::Task(task) => {
                    ids.push(self.declare_task(m, task));
                    continue;
                }
                ast::Item::Use(_)
                | ast::Item::Param(_)
                | ast::Item::Let(_)
                | ast::Item::At(_)
                | ast::Item::Set(_)
                | ast::Item::Hosts(_)
                | ast::Item::Broken { .. }
                | ast::Item::Test(_) => continue,
                ast::Item::On { event, .. } if is_based || self.text(*event) != "failure" => continue,
                // Only the first `playbook PATH` counts.
                ast::Item::Base(path) if is_based && module.ast.bases().next() == Some(*path) => continue,
                _ if is_playbook => continue,
                // An extension can name the playbook that it extends, but no other one.
                ast::Item::Base(path) if !is_based => {
                    if !self.loaded.names_playbook(m, *path) {
                        let mut problem = PlaybookProblem::NotInAModule("playbook").at(*path);
                        problem.hints =
                            vec!["remove this line to use the file with any playbook".to_string()];
                        self.found.push(problem);
                    }
                    continue;
                }
                ast::Item::Playbook { span, .. } => {
                    ("playbook", Span { end: span.start + "playbook".len() as u32, ..*span })
                }
                ast::Item::Base(path) => ("playbook", *path),
                ast::Item::Stage { name, .. } => ("stage", *name),
                ast::Item::On { event, .. } => ("on failure", *event),
            };

            match (is_based, what) {
                (true, "playbook") => self.report(PlaybookProblem::TwoPlaybooks, span),
                (true, _) => self.report(PlaybookProblem::NotInABasedPlaybook(what), span),
                (false, _) => self.report(PlaybookProblem::NotInAModule(what), span),
            }
        }
        ids
    }

    /// Returns the verbs that the module `m` can call. `tasks_of` has the tasks of each module.
    fn visible_verbs(&mut self, m: usize, tasks_of: &[Vec<u32>]) -> VerbsInScope {
        // A module sees itself, the prelude, the modules that it uses, and the playbook on which it is based.
        let uses = self.loaded.modules[m].used().map(|(used, _)| used).chain(self.loaded.modules[m].base);
        let mut visible: Vec<usize> =
            std::iter::once(m).chain(self.loaded.prelude.iter().copied()).chain(uses).collect();
        visible.sort_unstable();
        visible.dedup();

        // Group their tasks by name. Only two tasks of this module with one name are an error here.
        let is_own = |id: &u32| self.declarations[*id as usize].0 == m;
        let mut scope = VerbsInScope::default();
        for id in visible.into_iter().flat_map(|v| tasks_of[v].iter()) {
            let same_name = scope.entry(self.tasks[*id as usize].name.clone()).or_default();
            if is_own(id) && same_name.iter().any(is_own) {
                let Task { name, span, .. } = &self.tasks[*id as usize];
                self.found.push(PlaybookProblem::Duplicate { what: "task", name }.at(*span));
            } else {
                same_name.push(*id);
            }
        }

        // A task of the file hides verbs of other modules with the same name, so that new verbs of kup break no playbook.
        for same_name in scope.values_mut().filter(|same_name| same_name.iter().any(is_own)) {
            same_name.retain(is_own);
        }

        // A module that no `use` names only adds the verbs that are still missing.
        for id in self.loaded.implied.iter().flat_map(|implied| &tasks_of[*implied]) {
            scope.entry(self.tasks[*id as usize].name.clone()).or_insert_with(|| vec![*id]);
        }
        scope
    }

    fn declare_task(&mut self, module: usize, task: &'a ast::Task) -> u32 {
        let name = task.words.iter().map(|w| self.text(*w)).collect::<Vec<_>>().join(" ");
        let first = self.text(task.words[0]);
        if RESERVED.contains(&first) {
            self.report(PlaybookProblem::KeywordAsVerb(first), task.words[0]);
        }

        let id = self.tasks.len() as u32;
        let params = self.task_params(module, id, task);

        self.longest = self.longest.max(task.words.len());
        self.references.add(task.name(), NameMeaning::Verb(id));
        self.declarations.push((module, task));
        self.tasks.push(Task {
            name,
            module: self.loaded.modules[module].path.clone(),
            doc: comments_above(self.loaded.sources.text(task.name().file), task.start as usize, "##"),
            params,
            header: VerbHeader::default(),
            body: TaskBody::Native,
            script_place: None,
            span: task.name(),
        });
        id
    }

    /// Checks the parameters of the task that will get `id`. If a type or a default is wrong, the task is marked as broken.
    fn task_params(&mut self, module: usize, id: u32, task: &'a ast::Task) -> Vec<TaskParam> {
        let mut params: Vec<TaskParam> = Vec::new();
        for (param, positional) in &task.params {
            let name = self.text(param.name).to_string();
            if params.iter().any(|p| p.name == name) {
                self.duplicate("parameter", param.name);
                continue;
            }
            let Some(ty) = self.ty(&param.ty) else {
                self.broken_names.insert(self.text(param.name));
                self.broken_tasks.insert(id);
                continue;
            };

            let default = match &param.default {
                Some(default) => {
                    // `here` is resolved at the call only if it is the whole default value.
                    let is_here =
                        matches!(default.kind, ast::ExprKind::Word) && self.text(default.span) == "here";
                    let here = if is_here { HereMeaning::Task } else { HereMeaning::Nowhere };
                    let frame = ExprFrame { module, here, task: Some(HEADER), ..ExprFrame::default() };
                    let expr = self.expr(&frame, default, Some(&ty));
                    if expr.is_err() {
                        self.broken_tasks.insert(id);
                    }
                    self.keep(expr)
                }
                None if matches!(ty, Type::Optional(_)) => Some(none(&ty, param.span)),
                None => None,
            };
            params.push(TaskParam { name, ty, positional: *positional, default });
        }
        params
    }

    /// Checks the headers and bodies of all tasks.
    pub(super) fn bodies(&mut self) {
        // Check the headers first, because calls depend on the effect and the result of a verb.
        for id in 0..self.tasks.len() {
            let ast::Task { body, clauses, .. } = self.declarations[id].1;
            match body {
                ast::TaskBody::Native => self.tasks[id].header = self.plain_header(id, clauses),
                // A script returns the value of its last line as text.
                ast::TaskBody::Script(_) => self.tasks[id].header.gives = Some(Type::Text),
                ast::TaskBody::Block(_) => {}
            }
        }
        for id in 0..self.tasks.len() {
            self.body(id);
        }
        self.recursion();
    }

    /// Checks the body of a task if this is not done yet, because callers need the type of its result.
    /// Returns false if the body is currently being checked, which means that the task calls itself.
    pub(super) fn body(&mut self, id: usize) -> bool {
        match self.progress[id] {
            VisitState::New => self.progress[id] = VisitState::Started,
            VisitState::Started => return false,
            VisitState::Done => return true,
        }

        // The body of a caller may be only half checked. Keep its slots, and restore them at the end.
        let slots = std::mem::take(&mut self.references.slots);
        self.declare_params(id);

        let ast::Task { body, clauses, .. } = self.declarations[id].1;
        if !clauses.is_empty() || matches!(body, ast::TaskBody::Native) {
            self.tasks[id].header = self.header(id, clauses);
            self.early_params(id);
        }
        match body {
            ast::TaskBody::Native => {}
            ast::TaskBody::Script(span) => {
                self.tasks[id].body = TaskBody::Script(plain_line_ends(self.text(*span)).into_owned());
                self.tasks[id].script_place = Some(self.loaded.sources.place(*span));
            }
            ast::TaskBody::Block(block) => {
                let mut frame = ExprFrame { body: Some(block.span), ..self.frame(id) };
                let (policy, body) = self.scope(&mut frame, block);
                let gives = frame.given;
                self.tasks[id].header.gives = gives.as_ref().map(|gives| gives.ty.clone());
                self.tasks[id].body = TaskBody::Steps { policy, body, gives, slots: frame.slots };
            }
        }

        self.references.slots = slots;
        self.progress[id] = VisitState::Done;
        true
    }

    /// Records the parameters of a task, which are in scope in its body.
    fn declare_params(&mut self, id: usize) {
        let declaration = self.declarations[id].1;
        let within = match &declaration.body {
            ast::TaskBody::Block(block) => block.span,
            ast::TaskBody::Native | ast::TaskBody::Script(_) => self.tasks[id].span,
        };
        for (slot, param) in self.tasks[id].params.iter().enumerate() {
            let mut names = declaration.params.iter().map(|(p, _)| p.name);
            if let Some(name) =
                names.find(|name| self.tasks[id].slot_of(self.loaded.sources.slice(*name)) == Some(slot))
            {
                self.references.declare(slot as u32, &param.name, &param.ty, name, within);
            }
        }
    }

    /// Returns the frame of a task, which contains its parameters.
    fn frame(&self, id: usize) -> ExprFrame<'a> {
        let (module, declaration) = self.declarations[id];
        let task = &self.tasks[id];
        let mut locals = NameScope::default();
        for name in declaration.params.iter().map(|(p, _)| self.text(p.name)) {
            if let Some(slot) = task.slot_of(name)
                && locals.get(name).is_none()
            {
                locals.push(name, (task.params[slot].ty.clone(), slot as u32));
            }
        }
        let is_here = |d: &Option<Expr>| d.as_ref().is_some_and(|d| matches!(d.kind, ExprKind::Here));
        let slot = task.params.iter().position(|p| p.ty == Type::Node && is_here(&p.default));
        let here = slot.map_or(HereMeaning::Task, |slot| HereMeaning::Local(slot as u32));
        ExprFrame {
            module,
            task: Some(id as u32),
            locals,
            slots: task.params.len() as u32,
            here,
            ..ExprFrame::default()
        }
    }

    /// Returns the header of a native task with the clauses that contain no expressions.
    fn plain_header(&mut self, id: usize, clauses: &[ast::Clause]) -> VerbHeader {
        let mut header = VerbHeader { effect: self.effect(id, clauses), ..VerbHeader::default() };
        for clause in clauses {
            if let ast::Clause::Gives(word, ty) = clause {
                if header.gives.is_some() {
                    self.duplicate("clause", *word);
                }
                header.gives = self.ty(ty).or(header.gives);
            } else if let ast::Clause::Detail(word, values) = clause
                && self.detail(&mut header, self.text(*word), values).is_none()
            {
                self.invalid_clause(*word, ast::span_of(values));
            } else if let ast::Clause::Claims(word, roles) = clause
                && self.text(*word) == ARGUMENT
            {
                for role in roles {
                    match self.roles(id, role) {
                        Ok(roles) => Arc::make_mut(&mut header.traits).roles.extend(roles),
                        Err(span) => self.invalid_clause(*word, span),
                    }
                }
            }
        }
        header
    }

    fn invalid_clause(&mut self, word: Span, values: Span) {
        let word = self.text(word);
        let doc = KEYWORDS.doc(word).unwrap_or_default();
        self.report(PlaybookProblem::InvalidClause { word, doc }, values);
    }

    /// Returns the parameters in `role(a, b)`, each with this role, or the position of the error.
    fn roles(&self, id: usize, written: &ast::Claim) -> Result<Vec<(ArgumentRole, String)>, Span> {
        let role: ArgumentRole = variant(self.text(written.fact)).ok_or(written.fact)?;
        if written.of.is_empty() || written.when.is_some() {
            return Err(written.fact);
        }

        let task = &self.tasks[id];
        let mut roles = Vec::new();
        for name in &written.of {
            let slot = task.slot_of(self.text(*name)).ok_or(*name)?;
            let param = &task.params[slot];
            if !role.accepts(&param.ty) {
                return Err(*name);
            }
            roles.push((role, param.name.clone()));
        }
        Ok(roles)
    }

    /// Returns the effect that a task declares, such as `changes node`. Reports it if it is missing, unknown or repeated.
    fn effect(&mut self, id: usize, clauses: &[ast::Clause]) -> Effect {
        let mut effect = None;
        for clause in clauses {
            let ast::Clause::Effect(word, of) = clause else { continue };
            let parsed = match (self.text(*word), of.map(|of| self.text(of))) {
                ("reads", None) => Some(Effect::Reads),
                ("decides", None) => Some(Effect::Decides),
                ("changes", Some("node")) => Some(Effect::ChangesNode),
                ("changes", Some("cluster")) => Some(Effect::ChangesCluster),
                ("changes", Some("here")) => Some(Effect::ChangesHere),
                ("disrupts", Some("node")) => Some(Effect::DisruptsNode),
                _ => None,
            };

            let span = of.map_or(*word, |of| word.to(of));
            if parsed.is_none() {
                self.report(PlaybookProblem::UnknownEffect, span);
            } else if effect.is_some() {
                self.duplicate("effect", span);
            }
            // An invalid effect was already reported, so do not report a missing one.
            effect.get_or_insert(parsed.unwrap_or(Effect::Reads));
        }

        if effect.is_none() {
            self.found.push(PlaybookProblem::NoEffect(&self.tasks[id].name).at(self.tasks[id].span));
        }
        effect.unwrap_or(Effect::Reads)
    }

    /// Adds a clause to a header. Returns `None` if it has the wrong values.
    fn detail(&self, header: &mut VerbHeader, word: &str, values: &[ast::Expr]) -> Option<()> {
        let first = self.text(values[0].span);
        let texts = || values.iter().map(ast::Expr::literal_text).collect::<Option<Vec<_>>>();
        match word {
            "kind" => header.kind = variant(first)?,
            "property" => Arc::make_mut(&mut header.traits).properties.push(variant(first)?),
            "takes" => {
                let Ok(Value::Duration(time)) = quantity(first) else { return None };
                match values.get(1).map(|nodes| self.text(nodes.span)) {
                    None => header.takes = Some(time),
                    Some("control_plane") => header.takes_on_control_plane = Some(time),
                    Some(_) => return None,
                }
            }
            "rights" if first == "none" => header.rights = Some(Vec::new()),
            "rights" => header.rights.get_or_insert_default().extend(texts()?),
            "root" => header.root.extend(texts()?),
            "note" => header.notes.extend(texts()?),
            _ => header.sources.extend(texts()?),
        }
        Some(())
    }

    /// Completes the header of a task with the clauses that can refer to its parameters and to other verbs.
    fn header(&mut self, id: usize, clauses: &'a [ast::Clause]) -> VerbHeader {
        let mut header = self.tasks[id].header.clone();
        let mut frame = ExprFrame { task: Some(HEADER), ..self.frame(id) };
        let mut policies = Vec::new();

        for clause in clauses {
            match clause {
                // These were checked when the task was declared.
                ast::Clause::Effect(..) | ast::Clause::Gives(..) | ast::Clause::Detail(..) => {}
                ast::Clause::Claims(word, _) if self.text(*word) == ARGUMENT => {}
                ast::Clause::Flag(span) => match self.text(*span) {
                    "prepares" => header.prepares = true,
                    "preflight" => header.preflight = true,
                    "long" => header.long = true,
                    other => unreachable!("the grammar has no flag `{other}`"),
                },
                ast::Clause::Claims(word, claims) => {
                    let claims: Vec<Claim> = claims.iter().map(|c| self.claim(&frame, c)).collect();
                    match self.text(*word) {
                        "needs" => header.needs.extend(claims),
                        "ensures" => header.ensures.extend(claims),
                        "ends" => header.ends.extend(claims),
                        _ => header.follows.extend(claims),
                    }
                }
                ast::Clause::Undo(undo, when) => {
                    let class = match undo {
                        ast::Undo::Itself => Some(UndoClass::Itself),
                        ast::Undo::None(why) => self.plain(why, "the reason").map(UndoClass::OneWay),
                        ast::Undo::Step(step) => {
                            let step = self.step(&frame, step);
                            self.keep(step).map(|s| UndoClass::By(Box::new(s)))
                        }
                    };
                    let when = when.as_ref().and_then(|w| self.condition(&frame, w));
                    if let Some(class) = class {
                        header.undo.push((class, when));
                    }
                }
                ast::Clause::Policy(policy) => policies.push(policy),
            }
        }

        (header.policy, _) = self.policies(&mut frame, &policies);
        header
    }

    fn claim(&mut self, frame: &ExprFrame<'a>, claim: &ast::Claim) -> Claim {
        let mut of = Vec::with_capacity(claim.of.len());
        for span in &claim.of {
            let name = self.text(*span);
            of.push(match frame.locals.get(name) {
                Some((ty, slot)) => {
                    self.references.add_local(*span, *slot);
                    Expr { kind: ExprKind::Local(*slot), ty: ty.clone(), span: *span }
                }
                // A word that is not a parameter represents itself: `snapshot(cluster)`.
                None => literal(Value::Word(name.to_string()), Type::Word(vec![name.to_string()]), *span),
            });
        }
        let when = claim.when.as_ref().and_then(|w| self.condition(frame, w));
        Claim { fact: self.text(claim.fact).to_string(), of, when }
    }

    /// Reports tasks that call themselves.
    fn recursion(&mut self) {
        let calls = |task: usize| self.calls[task].iter().map(|(called, span)| (*called as usize, *span));
        for (cycle, span) in cycles(self.tasks.len(), calls) {
            let names: Vec<String> = cycle.iter().map(|t| format!("`{}`", self.tasks[*t].name)).collect();
            self.report(PlaybookProblem::Recursion(&names.join(" -> ")), span);
        }
    }
}

/// Returns the comment at the end of the line of a parameter, or the comment lines above it.
pub(super) fn param_doc(text: &str, span: Span) -> String {
    let line = text[span.end as usize..].lines().next().unwrap_or_default();
    match line.split_once('#') {
        Some((_, comment)) => comment.trim_start_matches('#').trim().to_string(),
        None => comments_above(text, span.start as usize, "#"),
    }
}

/// Returns the comment lines directly above a position. Each of them starts with `mark`.
fn comments_above(text: &str, start: usize, mark: &str) -> String {
    let line = text[..start].rfind('\n').map_or(0, |i| i + 1);
    let above = text[..line].lines().rev().map_while(|line| line.trim().strip_prefix(mark));
    let mut lines: Vec<&str> = above.map(|comment| comment.trim_start_matches('#').trim()).collect();
    lines.reverse();
    lines.join("\n")
}
