//! Checks the parameters of a playbook, the settings of its modules, and the values that `set` gives them. It also finds the
//! settings that a playbook can read: only these accept a value.

use std::collections::BTreeSet;

use rustc_hash::FxHashMap;

use super::expr::{ExprFrame, none};
use super::{Checker, NameMeaning, cycles, task};
use crate::ast;
use crate::diagnostic::Diagnostic;
use crate::messages::{PlaybookProblem, name_list};
use crate::program::{
    Block, Definition, Expr, ExprKind, Param, ParamRole, Policy, Program, Step, Stmt, Task, TaskBody,
    Timeout, WindowPolicy,
};
use crate::span::Span;
use crate::value::Type;
use crate::vocabulary::is_taken;

/// Parameters and settings by their names.
pub(super) type ParamIds<'a> = FxHashMap<&'a str, u32>;

/// The IDs of some parameters and settings.
pub(super) type ParamIdSet = BTreeSet<u32>;

/// The author of a file. A name in an earlier kind of file hides the same name in a later one, so that a new setting of kup
/// breaks no file of a user.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FileAuthor {
    User,
    /// A playbook or an extension that kup ships.
    Shipped,
    /// A module of the standard library.
    Library,
}

impl<'a> Checker<'a> {
    pub(super) fn author(&self, module: usize) -> FileAuthor {
        if !self.loaded.modules[module].path.starts_with("std/") {
            FileAuthor::User
        } else if self.loaded.is_shipped(module) {
            FileAuthor::Library
        } else {
            FileAuthor::Shipped
        }
    }

    /// Returns whether a parameter takes the name of another one, which then keeps its default.
    fn hides(&self, param: &Param, other: &Param) -> bool {
        param.name == other.name
            && other.default.is_some()
            && self.author(file_of(param)) < self.author(file_of(other))
    }

    /// Declares the parameters and settings of all files. A file sees its own, and those of the modules that it uses.
    pub(super) fn declare_settings(&mut self) {
        let loaded = self.loaded;
        self.param_scopes = vec![ParamIds::default(); loaded.modules.len()];
        for module in loaded.order.iter().copied() {
            let used = loaded.modules[module].used().map(|(used, _)| used);
            let visible: Vec<usize> = loaded.prelude.iter().copied().chain(used).collect();
            for param in self.params.iter().filter(|param| visible.contains(&file_of(param))) {
                let name = loaded.sources.slice(param.span);
                let known = self.param_scopes[module].get(name).map(|id| &self.params[*id as usize]);
                if !known.is_some_and(|known| self.hides(known, param)) {
                    self.param_scopes[module].insert(name, param.id);
                }
            }
            for item in &loaded.modules[module].ast.items {
                match item {
                    ast::Item::Param(param) => self.declare_param(module, param),
                    ast::Item::Let(value) => self.declare_let(module, value),
                    _ => {}
                }
            }
        }
    }

    /// Checks a `param`, and adds it to the scope of its module. Outside the playbook, it is a setting.
    fn declare_param(&mut self, module: usize, param: &'a ast::Param) {
        let name = self.text(param.name);
        let Some(ty) = self.ty(&param.ty) else {
            self.broken_names.insert(name);
            return;
        };

        if self.is_declared_twice(module, "parameter", param.name) {
            return;
        }
        // `param soak: duration = soak` only shows a setting to the readers of a playbook.
        let names_itself = param.default.as_ref().is_some_and(|default| self.text(default.span) == name);
        if names_itself
            && let Some(id) = self.param_scopes[module].get(name).copied()
            && self.params[id as usize].ty == ty
        {
            return self.references.add(param.name, NameMeaning::Param(id));
        }
        if is_taken(name) && name != "none" {
            return self.report(PlaybookProblem::ReservedName(name), param.name);
        }

        let default = match &param.default {
            Some(default) => {
                let expr = self.default_value(&ExprFrame::of_extension(module), default, &ty);
                self.keep(expr).inspect(|default| self.refuse_reading(default, "the default of a parameter"))
            }
            None if matches!(ty, Type::Optional(_)) => Some(none(&ty, param.span)),
            None => None,
        };
        self.add_param(module, param.name, param.span, ty).default = default;
    }

    /// Reports a name that the same file has declared before. That of another file is only hidden.
    pub(super) fn is_declared_twice(&mut self, module: usize, what: &'static str, name: Span) -> bool {
        let same_name = self.param_scopes[module].get(self.text(name));
        let is_twice = same_name.is_some_and(|id| file_of(&self.params[*id as usize]) == module);
        if is_twice {
            self.duplicate(what, name);
        }
        is_twice
    }

    /// Adds a name without a value to the scope of its module. `item` is its whole declaration.
    pub(super) fn add_param(&mut self, module: usize, name: Span, item: Span, ty: Type) -> &mut Param {
        let id = self.params.len() as u32;
        let text = self.name(name, NameMeaning::Param(id));
        self.param_scopes[module].insert(text, id);

        let param = Param {
            id,
            name: text.to_string(),
            ty,
            default: None,
            doc: task::param_doc(self.loaded.sources.text(name.file), item),
            span: name,
            role: None,
            definition: None,
            set_at: None,
            is_setting: module != self.loaded.playbook,
            is_shipped: self.author(module) != FileAuthor::User,
        };
        self.params.push_mut(param)
    }

    /// Returns the parameters and settings, without the top-level `let` items.
    pub(super) fn settable(&self) -> impl Iterator<Item = &Param> {
        self.params.iter().filter(|param| param.definition.is_none())
    }

    /// Returns the parameter or setting that a name means in a frame.
    pub(super) fn param_id(&self, frame: &ExprFrame<'a>, name: &str) -> Option<u32> {
        let own = self.param_scopes[frame.module].get(name).copied();
        if frame.module == self.loaded.playbook || !(frame.sees_playbook || frame.module == 0) {
            return own;
        }

        let of_playbook = self.param_scopes[self.loaded.playbook].get(name).copied();
        let (Some(own), Some(of_playbook)) = (own, of_playbook) else { return own.or(of_playbook) };
        let is_hidden = self.author(frame.module) == FileAuthor::User
            && self.hides(&self.params[of_playbook as usize], &self.params[own as usize]);
        Some(if is_hidden { of_playbook } else { own })
    }

    /// Records that an expression reads a parameter or a setting. It does not count as a use if one
    /// module reads a setting of another.
    pub(super) fn note_use(&mut self, id: u32, place: Span) {
        self.read_params.insert(id);
        if place.file.0 == 0 || file_of(&self.params[id as usize]) == 0 {
            self.used_params.insert(id);
        }
    }

    /// Returns the parameter or setting to which `set` gives a value. As in `--set`, it can belong to any file.
    pub(super) fn assigned_id(&self, name: &str) -> Option<u32> {
        let named = self.settable().filter(|param| param.name == name);
        named.min_by_key(|param| self.author(file_of(param))).map(|param| param.id)
    }

    /// Checks one `NAME=VALUE` of a `set`.
    pub(super) fn assignment(
        &mut self,
        frame: &ExprFrame<'a>,
        (name, values): &ast::Named,
    ) -> Option<(u32, Expr)> {
        let text = self.text(*name);
        let Some(id) = self.assigned_id(text) else {
            if !self.broken_names.contains(text) {
                let known: Vec<&str> = self.settable().map(|param| param.name.as_str()).collect();
                let problem =
                    PlaybookProblem::UnknownSetting { name: text, known: &name_list(known.iter().copied()) };
                let problem = problem.at(*name).suggest(text, known);
                self.found.push(problem);
            }
            return None;
        };
        self.references.add(*name, NameMeaning::Param(id));
        let ty = self.params[id as usize].ty.clone();
        let value = match values.as_slice() {
            [value] => self.default_value(frame, value, &ty),
            values => self.joined(frame, values, &ty),
        };
        let value = self.keep(value)?;
        self.refuse_reading(&value, "the value of a `set`");
        Some((id, value))
    }

    /// Replaces defaults by the values of each `set` at the top level of a file. The last one wins. Returns what they set.
    pub(super) fn set_defaults(&mut self) -> Vec<(u32, Span)> {
        let loaded = self.loaded;
        let mut assigned: Vec<(u32, Span)> = Vec::new();
        for (module, item) in loaded.items() {
            let ast::Item::Set(assignments) = item else { continue };
            for assignment @ (name, _) in assignments {
                let Some((id, value)) = self.assignment(&ExprFrame::of_extension(module), assignment) else {
                    continue;
                };
                if assigned.iter().any(|(other, span)| *other == id && span.file == name.file) {
                    self.duplicate("setting", *name);
                }
                assigned.push((id, *name));
                let param = &mut self.params[id as usize];
                param.default = Some(value);
                param.set_at = Some(loaded.sources.place(*name));
            }
        }
        if !assigned.is_empty() {
            self.report_circular_values();
        }
        assigned
    }

    fn report_circular_values(&mut self) {
        let reads = |id: usize| {
            let read = self.params[id].default.iter().flat_map(Expr::params);
            read.map(|(other, span)| (other as usize, span))
        };
        for (cycle, span) in cycles(self.params.len(), reads) {
            let names: Vec<&str> = cycle.iter().map(|id| self.params[*id].name.as_str()).collect();
            self.found.push(PlaybookProblem::CircularValue(&names.join(" -> ")).at(span));
        }
    }

    /// Sorts the parameters and settings into those that accept a value (`params`) and those that keep their default (`fixed`).
    /// A setting is fixed if another parameter hides it, or if it is shipped and no step can read it. The program must have its
    /// tasks. Returns the diagnostics about names that are declared twice.
    pub(super) fn add_params(&self, program: &mut Program) -> Vec<Diagnostic> {
        let is_shipped = |param: &Param| self.loaded.is_shipped(file_of(param));
        let is_of_playbook = |param: &Param| file_of(param) == self.loaded.playbook;
        let mut read = if self.params.iter().any(is_shipped) {
            self.read_by(program, ParamIdSet::new())
        } else {
            ParamIdSet::new()
        };
        program.implies_first_workers = self.canary_setting(program).is_some_and(|id| read.insert(id));

        let mut found = Vec::new();
        for param in &self.params {
            let is_needed = param.definition.is_none() && (!is_shipped(param) || read.contains(&param.id));
            let may_be_hidden = is_needed && self.author(file_of(param)) != FileAuthor::User;
            let hider =
                if may_be_hidden { self.settable().find(|other| self.hides(other, param)) } else { None };
            if is_needed && hider.is_none() {
                program.params.push(param.clone());
                continue;
            }

            program.fixed.push(param.clone());
            if let Some(hider) = hider
                && self.author(file_of(hider)) == FileAuthor::User
            {
                let file = self.loaded.sources.path(param.span.file).trim_end_matches(".kup");
                found.push(PlaybookProblem::HiddenSetting { name: &param.name, file }.at(hider.span));
            }
        }

        // The parameters of the playbook come first, and the shipped settings last.
        program.params.sort_by_key(|param| (!is_of_playbook(param), is_shipped(param)));
        found.extend(self.name_conflicts(program.params.iter()));
        found.extend(self.name_conflicts(program.readings().map(|(param, _)| param)));
        found
    }

    /// Returns the parameters and settings that the steps of a program can read, also through a default. `read` has
    /// further ones to start from.
    pub(super) fn read_by(&self, program: &Program, mut read: ParamIdSet) -> ParamIdSet {
        let mut reader = ParamReadFinder::new(&program.tasks);
        reader.policy(&program.policy, &mut read);
        for stage in &program.stages {
            reader.scope(&stage.policy, &stage.body, &mut read);
        }
        program.hooks.iter().for_each(|hook| reader.block(&hook.body, &mut read));
        for param in &self.params {
            if let Some(Definition::Reading(Some(step))) = &param.definition {
                reader.step(step, &mut read);
            }
        }
        for attachment in &program.attachments {
            reader.scope(&attachment.policy, &attachment.before, &mut read);
            reader.block(&attachment.after, &mut read);
            let values = attachment.settings.iter().map(|(_, value)| value);
            add_reads(values.chain(&attachment.filter), &mut read);
        }
        read.extend(&program.run_settings);
        read.extend(self.checkpoint_setting(program));
        add_reads(program.node_test.iter().flat_map(|step| &step.args), &mut read);
        let is_budget = |param: &&Param| param.role == Some(ParamRole::Failures);
        read.extend(self.params.iter().filter(is_budget).map(|param| param.id));
        self.with_defaults(read)
    }

    /// Adds the parameters and settings that the defaults of these read.
    pub(super) fn with_defaults(&self, mut read: ParamIdSet) -> ParamIdSet {
        let mut next: Vec<u32> = read.iter().copied().collect();
        while let Some(id) = next.pop() {
            let others = self.params[id as usize].default.iter().flat_map(Expr::params);
            next.extend(others.map(|(other, _)| other).filter(|other| read.insert(*other)));
        }
        read
    }

    /// Returns an error for each name that two files declare, because `--set` and the plan could not tell them apart.
    fn name_conflicts<'p>(&self, params: impl Iterator<Item = &'p Param>) -> Vec<Diagnostic> {
        let mut first: FxHashMap<&str, &Param> = FxHashMap::default();
        let mut found = Vec::new();
        for param in params {
            let other = *first.entry(&param.name).or_insert(param);
            if other.id != param.id {
                let is_theirs = self.loaded.is_shipped(file_of(param));
                let (yours, theirs) = if is_theirs { (other, param) } else { (param, other) };
                let file = self.loaded.sources.path(theirs.span.file);
                found.push(PlaybookProblem::TwoDeclarations { name: &param.name, file }.at(yours.span));
            }
        }
        found
    }
}

/// Returns the index of the module that declares a parameter or a setting.
pub(super) fn file_of(param: &Param) -> usize {
    param.span.file.0 as usize
}

fn add_reads<'e>(exprs: impl IntoIterator<Item = &'e Expr>, read: &mut ParamIdSet) {
    read.extend(exprs.into_iter().flat_map(Expr::params).map(|(id, _)| id));
}

/// Finds the parameters and settings that steps read, also inside the tasks that they call.
pub(super) struct ParamReadFinder<'p> {
    tasks: &'p [Task],
    /// The values that the body of each task reads from its caller.
    of_tasks: FxHashMap<u32, ParamIdSet>,
}

impl<'p> ParamReadFinder<'p> {
    pub(super) fn new(tasks: &'p [Task]) -> ParamReadFinder<'p> {
        ParamReadFinder { tasks, of_tasks: FxHashMap::default() }
    }

    pub(super) fn scope(&mut self, policy: &Policy, body: &Block, read: &mut ParamIdSet) {
        self.policy(policy, read);
        self.block(body, read);
    }

    fn policy(&mut self, policy: &Policy, read: &mut ParamIdSet) {
        add_reads([&policy.name, &policy.approve].into_iter().filter_map(Option::as_deref), read);
        if let Some(WindowPolicy::Param(id)) = policy.window {
            read.insert(id);
        }
        if let Some(Timeout::Param(id)) = policy.timeout {
            read.insert(id);
        }
        policy.undo.iter().for_each(|undo| self.block(undo, read));
    }

    pub(super) fn block(&mut self, block: &Block, read: &mut ParamIdSet) {
        for stmt in &block.0 {
            match stmt {
                Stmt::Step(step) => self.step(step, read),
                Stmt::Each(each) => {
                    let options = [&each.batch, &each.canary, &each.soak].into_iter().flatten();
                    add_reads(options.chain([&each.over]), read);
                    each.asks.iter().for_each(|asked| self.step(asked, read));
                    self.policy(&each.policy, read);
                }
                Stmt::If(choice) | Stmt::When(choice) => add_reads([&choice.cond], read),
                Stmt::Parallel(_) | Stmt::Sequence(_) => {}
            }
            stmt.blocks().for_each(|inner| self.block(inner, read));
        }
    }

    pub(super) fn step(&mut self, step: &Step, read: &mut ParamIdSet) {
        add_reads(step.args.iter().chain(step.template_variables.iter().map(|(_, value)| value)), read);
        self.policy(&step.policy, read);
        let task = &self.tasks[step.task.0 as usize];
        let TaskBody::Steps { policy, body, gives, .. } = &task.body else {
            if step.policy.timeout.is_none() {
                self.policy(&task.header.policy, read);
            }
            return;
        };
        if !self.of_tasks.contains_key(&step.task.0) {
            let mut inside = ParamIdSet::new();
            self.scope(policy, body, &mut inside);
            add_reads(gives, &mut inside);
            // For these, the body reads the arguments of the call.
            task.params.iter().filter_map(|param| param.setting()).for_each(|id| _ = inside.remove(&id));
            self.of_tasks.insert(step.task.0, inside);
        }
        read.extend(&self.of_tasks[&step.task.0]);
    }
}

/// Returns the setting that a local variable stands for: it is a parameter of its task, with this setting as its default.
pub(super) fn setting_of_slot(tasks: &[Task], frame: &ExprFrame<'_>, slot: u32) -> Option<ExprKind> {
    let task = tasks.get(frame.task? as usize)?;
    task.params.get(slot as usize)?.setting().map(ExprKind::Param)
}
