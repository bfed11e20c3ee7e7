//! Checks a playbook: resolves names to IDs, puts arguments into the order of the parameters, and checks
//! types. It reports all errors at once.

mod attachment;
mod block;
mod command_line;
mod cycle;
mod expr;
mod hidden_by_fact;
mod hook;
mod load;
mod playbook_test;
mod record;
mod recovery;
mod references;
mod semantic_model;
mod settings;
mod step;
mod step_result;
mod task;
mod template;
mod unknown_name;
mod unknown_verb;

use std::cell::{Cell, OnceCell};
use std::collections::{BTreeSet, HashMap, HashSet};

use rustc_hash::{FxHashMap, FxHashSet};

use crate::ast;
use crate::diagnostic::{Diagnostic, Severity};
use crate::lint::{Subject, deletion, lint};
use crate::messages::{Problem, name_list};
use crate::playbook_test::Test;
use crate::program::{Block, Hook, Param, Policy, Program, Stage, StageId, Step, Task};
use crate::source::{Loader, Sources};
use crate::span::{FileId, Span};
use crate::synonyms;
use crate::value::Type;
use crate::vocabulary::type_names;
use block::Around;
use cycle::{Progress, cycles};
use expr::Frame;
use load::{Loaded, Module};
use playbook_test::{Incomplete, Tested};
use references::References;
use settings::ParamIds;

pub(crate) use expr::batch_size;
pub(crate) use references::{Meaning, Reference};
pub(crate) use semantic_model::{FileKind, SemanticModel};

/// The result of a check.
#[derive(Debug)]
pub struct Checked {
    /// All texts that were read. The playbook is file 0.
    pub sources: Sources,
    /// The program, if there are no errors.
    pub program: Option<Program>,
    /// If the file is an extension without errors: a playbook with it. It is only for further checks.
    pub tried: Option<Program>,
    /// The tests of the file, if there are no errors.
    pub tests: Vec<Test>,
    /// Errors and warnings in source order.
    pub diagnostics: Vec<Diagnostic>,
}

impl From<SemanticModel> for Checked {
    fn from(model: SemanticModel) -> Checked {
        let SemanticModel { sources, program, is_tried, tests, diagnostics, .. } = model;
        let (program, tried) = if is_tried { (None, program) } else { (program, None) };
        Checked { sources, program, tried, tests, diagnostics }
    }
}

/// Checks the playbook `root`. The modules in `prelude` are always in scope.
pub fn check(root: &str, loader: &dyn Loader, prelude: &[&str]) -> Checked {
    SemanticModel::of(root, loader, prelude, FileKind::Playbook).into()
}

/// Checks a playbook. If the file has no `playbook`, it is checked as a module.
pub fn check_any(root: &str, loader: &dyn Loader, prelude: &[&str]) -> Checked {
    SemanticModel::of(root, loader, prelude, FileKind::Any).into()
}

/// Checks the module `root` and returns the tasks that it declares.
pub fn check_module(root: &str, loader: &dyn Loader, prelude: &[&str]) -> CheckedModule {
    let model = SemanticModel::of(root, loader, prelude, FileKind::Module);
    let tasks = model.tasks().iter().filter(|task| task.module == root).cloned().collect();
    CheckedModule { sources: model.sources, tasks, settings: model.params, diagnostics: model.diagnostics }
}

/// The result of [`check_module`].
pub struct CheckedModule {
    /// The module, and those that it uses.
    pub sources: Sources,
    /// Its own tasks.
    pub tasks: Vec<Task>,
    /// The settings of all these modules, by their IDs.
    pub settings: Vec<Param>,
    /// The errors and warnings.
    pub diagnostics: Vec<Diagnostic>,
}

/// The verbs that are in scope in a module: the tasks that have each name.
type Verbs = FxHashMap<String, Vec<u32>>;

/// The result of checking one construct.
type Fallible<T> = Result<T, Diagnostic>;

/// The word after `after` for the start of the run, unless a stage has this name.
const START: &str = "start";

/// The size of a set of names that is always compared with a mistyped one.
const SMALL_SET: usize = 500;

/// The number of names of larger sets that one check compares with mistyped ones.
const MAX_COMPARISONS: usize = 100_000;

/// The state of a check. The methods are in the modules for the constructs that they check.
struct Checker<'a> {
    loaded: &'a Loaded,
    loader: &'a dyn Loader,
    /// The verbs of the shipped modules, with their modules. They are read when a step has an error.
    shipped_verbs: OnceCell<Vec<(String, &'static str)>>,
    /// The shipped modules that a step needs, but that are not in its scope.
    missing_modules: BTreeSet<&'static str>,
    /// The playbooks that tests refer to. If `None`, tests are not checked.
    tested: Option<&'a Tested>,
    found: Vec<Diagnostic>,
    /// The meaning of each name, if it is recorded.
    references: References,
    tasks: Vec<Task>,
    /// The module and the syntax tree of each task.
    declarations: Vec<(usize, &'a ast::Task)>,
    /// The verbs that are in scope in each module.
    scopes: Vec<Verbs>,
    /// The number of words in the longest verb.
    longest: usize,
    /// The names of all `let`s, with the first place in each file. Computed when it is first needed.
    lets: OnceCell<HashMap<(FileId, &'a str), u32>>,
    /// The number of names of large sets that can still be compared with mistyped ones.
    comparisons: Cell<usize>,
    /// Names whose declaration has an error. References to them are not reported as further errors.
    broken_names: HashSet<&'a str>,
    /// Tasks with parameters that could not be checked.
    broken_tasks: HashSet<u32>,
    /// The parameters and settings, by their IDs.
    params: Vec<Param>,
    /// Those that are in scope in each module.
    param_scopes: Vec<ParamIds<'a>>,
    used_params: FxHashSet<u32>,
    used_tasks: Vec<bool>,
    /// The progress of checking the body of each task.
    progress: Vec<Progress>,
    /// The tasks that each task calls, with the positions of the calls.
    calls: Vec<Vec<(u32, Span)>>,
    /// Parameters whose value must be known when the plan is built: task and slot.
    early: HashSet<(u32, u32)>,
    /// Parameters that are passed as an argument to another task: caller and slot, callee and slot.
    passed: Vec<((u32, u32), (u32, u32))>,
    /// Results that are passed as an argument: position, callee and slot.
    late: Vec<(Span, (u32, u32))>,
    /// The calls after `order by`.
    orders: Vec<Step>,
    /// The tests, still without their programs.
    tests: Vec<Incomplete>,
    /// Whether the current policy belongs to the playbook itself.
    outermost: bool,
}

impl<'a> Checker<'a> {
    fn new(loaded: &'a Loaded, loader: &'a dyn Loader, tested: Option<&'a Tested>, kind: FileKind) -> Self {
        let broken_names = loaded.modules.iter().flat_map(|m| &m.ast.broken_names);
        Checker {
            loaded,
            loader,
            shipped_verbs: OnceCell::new(),
            missing_modules: BTreeSet::new(),
            tested,
            found: loaded.found.clone(),
            references: References { is_active: kind == FileKind::InEditor, ..References::default() },
            tasks: Vec::new(),
            declarations: Vec::new(),
            scopes: Vec::new(),
            longest: 0,
            lets: OnceCell::new(),
            comparisons: Cell::new(MAX_COMPARISONS),
            broken_names: broken_names.map(|s| loaded.sources.slice(*s)).collect(),
            broken_tasks: HashSet::new(),
            params: Vec::new(),
            param_scopes: Vec::new(),
            used_params: FxHashSet::default(),
            used_tasks: Vec::new(),
            progress: Vec::new(),
            calls: Vec::new(),
            early: HashSet::new(),
            passed: Vec::new(),
            late: Vec::new(),
            orders: Vec::new(),
            tests: Vec::new(),
            outermost: false,
        }
    }

    /// Checks the root as a playbook. Returns the program if there are no errors.
    fn check_playbook(&mut self) -> Option<Program> {
        self.declare_settings();
        self.declare(false);
        let assigned = self.set_defaults();
        self.bodies();
        let mut program = self.playbook();
        if !self.finish(true) {
            return None;
        }
        self.unused();
        program.tasks = std::mem::take(&mut self.tasks);
        self.add_recovery(&mut program);
        let conflicts = self.add_params(&mut program);
        self.found.extend(conflicts);
        self.check_points(&program, &assigned);
        if self.has_errors() {
            self.tasks = program.tasks;
            return None;
        }
        self.lint(&program);
        Some(program)
    }

    /// Checks the root as a module.
    fn check_module(&mut self) {
        self.declare_settings();
        self.declare(true);
        self.bodies();
        if self.finish(false) {
            let program = Program { tasks: std::mem::take(&mut self.tasks), ..Program::default() };
            self.lint(&program);
            self.tasks = program.tasks;
        }
    }

    /// Runs the checks that need all tasks. Returns whether there are no errors.
    fn finish(&mut self, is_playbook: bool) -> bool {
        self.broken_items();
        self.playbook_tests(is_playbook);
        self.late_results();
        self.changes_in_orders();
        !self.has_errors()
    }

    fn has_errors(&self) -> bool {
        self.found.iter().any(|d| d.severity == Severity::Error)
    }

    fn report(&mut self, problem: Problem<'_>, span: Span) {
        self.found.push(problem.at(span));
    }

    /// Reports a name that occurs a second time.
    fn duplicate(&mut self, what: &'static str, name: Span) {
        self.report(Problem::Duplicate { what, name: self.text(name) }, name);
    }

    fn text(&self, span: Span) -> &'a str {
        self.loaded.sources.slice(span)
    }

    /// Records the meaning of a name and returns its text.
    fn name(&mut self, span: Span, meaning: Meaning) -> &'a str {
        self.references.add(span, meaning);
        self.text(span)
    }

    /// Returns whether a mistyped name is compared with this number of names. With many names and many mistakes,
    /// the comparisons would take longer than the rest of the check.
    fn may_compare(&self, names: usize) -> bool {
        let left = self.comparisons.get().checked_sub(if names <= SMALL_SET { 0 } else { names });
        self.comparisons.set(left.unwrap_or(0));
        left.is_some()
    }

    /// Returns the names to compare a mistyped name with: all or none.
    fn compared<'n, 't>(&self, names: &'n [&'t str]) -> &'n [&'t str] {
        if self.may_compare(names.len()) { names } else { &[] }
    }

    fn root(&self) -> &'a Module {
        &self.loaded.modules[0]
    }

    /// Records an error. Errors that are caused by another error have no code, and are left out.
    fn add_error(&mut self, error: Diagnostic) {
        if !error.code.is_empty() {
            self.found.push(error);
        }
    }

    /// Returns the value, or records the error.
    fn keep<T>(&mut self, result: Fallible<T>) -> Option<T> {
        result.map_err(|error| self.add_error(error)).ok()
    }

    /// Returns both values. If both are wrong, the second error is recorded.
    fn both<A, B>(&mut self, first: Fallible<A>, second: Fallible<B>) -> Fallible<(A, B)> {
        match first {
            Ok(first) => Ok((first, second?)),
            Err(why) => {
                self.keep(second);
                Err(why)
            }
        }
    }

    /// Returns all values. The first error is returned, and the others are recorded.
    fn all<T>(&mut self, results: Vec<Fallible<T>>) -> Fallible<Vec<T>> {
        let mut all = Vec::with_capacity(results.len());
        let mut first = None;
        for result in results {
            match result {
                Err(why) if first.is_none() => first = Some(why),
                result => all.extend(self.keep(result)),
            }
        }
        first.map_or(Ok(all), Err)
    }

    /// Checks the playbook with the hooks and attachments of all files. The tasks and parameters stay with the checker.
    fn playbook(&mut self) -> Program {
        let loaded = self.loaded;
        let mut title: Option<String> = None;
        let mut policy = Policy::default();
        let mut stages: Vec<Stage> = Vec::with_capacity(loaded.modules[loaded.playbook].ast.items.len());
        let mut earlier: Vec<Option<&'a [Span]>> = Vec::with_capacity(stages.capacity());
        let mut on_failure = None;
        let mut hooks = Vec::new();
        let mut attachments = Vec::new();
        let mut hosts = Vec::new();
        let mut around = Around::default();
        let mut outer_slots = 0;
        for (module, item) in loaded.items() {
            match item {
                ast::Item::At(written) => attachments.push(self.attachment(module, written)),
                ast::Item::Hosts(line) => {
                    self.outermost = true;
                    hosts.extend(self.policies(&mut Frame::of(module), &[line]).0.hosts);
                    self.outermost = false;
                }
                ast::Item::On { event, block } if self.text(*event) != "failure" => {
                    hooks.extend(self.hook(module, *event, block));
                }
                // `declare` has reported the other items that a module cannot have.
                _ if module != loaded.playbook => {}
                ast::Item::Playbook { title: text, block, span } => {
                    if title.is_some() {
                        self.found.push(Problem::TwoPlaybooks.at(Span { end: span.start + 8, ..*span }));
                        continue;
                    }
                    title = Some(self.plain(text, "the title").unwrap_or_default());
                    if let Some(block) = block {
                        self.outermost = true;
                        let mut frame = Frame::of(module);
                        (policy, around) = self.only_policy(&mut frame, block);
                        outer_slots = frame.slots;
                        self.outermost = false;
                    }
                }
                ast::Item::Stage { name, after, block } => {
                    stages.push(self.stage(module, self.text(*name), *name, block));
                    earlier.push(after.as_deref());
                }
                ast::Item::On { event, block } => {
                    let handler = self.handler(module, *event, block);
                    if on_failure.is_some() {
                        self.duplicate("handler of", *event);
                    }
                    on_failure = on_failure.or(handler);
                }
                ast::Item::Use(_)
                | ast::Item::Base(_)
                | ast::Item::Set(_)
                | ast::Item::Param(_)
                | ast::Item::Task(_)
                | ast::Item::Broken { .. }
                | ast::Item::Test(_) => {}
            }
        }
        self.require_title_and_stage(title.as_deref(), &stages);
        self.order(&mut stages, &earlier);
        let mut hooks = self.hooks_with_stages(hooks, &stages);
        let stages = stages_around(stages, &mut hooks, around, outer_slots);
        let title = title.unwrap_or_default();
        let on_failure = on_failure.unwrap_or_default();
        policy.hosts.extend(hosts);
        Program { title, hooks, stages, on_failure, policy, attachments, ..Program::default() }
    }

    /// Reports a playbook without a title or without a stage.
    fn require_title_and_stage(&mut self, title: Option<&str>, stages: &[Stage]) {
        let loaded = self.loaded;
        // If a part of the file could not be parsed, it may contain the title or a stage.
        let is_in_playbook = |span: Span| span.file.0 as usize == loaded.playbook;
        let is_broken =
            self.found.iter().any(|d| d.span.is_some_and(is_in_playbook) && d.code.starts_with("K01"));
        let lacks_base = loaded.modules[loaded.playbook].ast.bases().next().is_some();
        match title {
            _ if is_broken || lacks_base => {}
            None if loaded.playbook > 0 => self.not_a_playbook(),
            None => self.found.push(Problem::NoPlaybook.of_file()),
            Some(_) if stages.is_empty() => self.found.push(Problem::NoStages.of_file()),
            Some(_) => {}
        }
    }

    /// Resolves the name of the stage of each hook that has one.
    fn hooks_with_stages(&mut self, hooks: Vec<(Hook, Option<Span>)>, stages: &[Stage]) -> Vec<Hook> {
        let resolve = |(hook, name): (Hook, Option<Span>)| Hook {
            stage: name.and_then(|name| self.stage_of_hook(name, stages)),
            ..hook
        };
        hooks.into_iter().map(resolve).collect()
    }

    /// Reports that a file is based on a module.
    fn not_a_playbook(&mut self) {
        let loaded = self.loaded;
        let problem =
            Problem::UnknownPlaybook { path: &loaded.modules[loaded.playbook].path, why: "it is a module" };
        let span = loaded.chain.iter().rev().find_map(|module| loaded.modules[*module].ast.bases().next());
        self.found.push(Diagnostic { span, ..problem.of_file() });
    }

    /// Resolves the dependencies of the stages and reports cycles. `earlier` contains the names after the `after` of
    /// each stage.
    fn order(&mut self, stages: &mut [Stage], earlier: &[Option<&'a [Span]>]) {
        let mut ids: FxHashMap<&str, StageId> = FxHashMap::default();
        ids.reserve(stages.len());
        let mut known: Vec<&str> = Vec::with_capacity(stages.len());
        for (i, stage) in stages.iter().enumerate() {
            self.references.add(stage.span, Meaning::Stage(i as u32));
            let name = self.text(stage.span);
            if ids.contains_key(name) {
                self.duplicate("stage", stage.span);
            } else {
                ids.insert(name, StageId(i as u32));
                known.push(name);
            }
        }
        for (i, (stage, names)) in stages.iter_mut().zip(earlier).enumerate() {
            if names.is_none() && i > 0 {
                stage.after.push(StageId(i as u32 - 1));
            }
            for span in names.unwrap_or_default() {
                match ids.get(self.text(*span)) {
                    Some(id) => {
                        self.references.add(*span, Meaning::Stage(id.0));
                        if !stage.after.contains(id) {
                            stage.after.push(*id);
                        }
                    }
                    None if self.text(*span) == START => {}
                    None => self.unknown_stage(*span, &known),
                }
            }
        }
        self.stage_cycle(stages);
    }

    /// Reports an unknown stage, unless its declaration has an error.
    fn unknown_stage(&mut self, span: Span, known: &[&str]) {
        let name = self.text(span);
        if !self.broken_names.contains(name) {
            let problem = Problem::UnknownStage { name, known: &name_list(known.iter().copied()) };
            self.found.push(problem.at(span).suggest(name, self.compared(known).iter().copied()));
        }
    }

    fn stage_cycle(&mut self, stages: &[Stage]) {
        let earlier = |stage: usize| {
            let Stage { after, span, .. } = &stages[stage];
            after.iter().map(move |before| (before.0 as usize, *span))
        };
        if let Some((cycle, _)) = cycles(stages.len(), earlier).first() {
            let names: Vec<&str> = cycle.iter().rev().map(|stage| stages[*stage].name.as_str()).collect();
            self.found.push(Problem::StageCycle(&names.join(" -> ")).at(stages[cycle[0]].span));
        }
    }

    /// Warns about declarations that are never used. It runs only if there are no errors, because the use
    /// could be in a part that was not parsed.
    fn unused(&mut self) {
        for param in self.params.iter().filter(|param| param.span.file == Subject::ROOT) {
            if !self.used_params.contains(&param.id) {
                self.found.push(Problem::UnusedParam(&param.name).at(param.span));
            }
        }
        let mut next: Vec<usize> = (0..self.tasks.len()).filter(|t| self.used_tasks[*t]).collect();
        while let Some(task) = next.pop() {
            for (called, _) in &self.calls[task] {
                if !std::mem::replace(&mut self.used_tasks[*called as usize], true) {
                    next.push(*called as usize);
                }
            }
        }
        let mut used_modules: Vec<bool> =
            self.loaded.modules.iter().map(|m| m.ast.changes_its_user()).collect();
        for id in &self.used_params {
            used_modules[self.params[*id as usize].span.file.0 as usize] = true;
        }
        for (i, (module, declaration)) in self.declarations.iter().enumerate() {
            if self.used_tasks[i] {
                used_modules[*module] = true;
            } else if *module == 0 {
                self.found.push(Problem::UnusedTask(&self.tasks[i].name).at(declaration.name()));
            }
        }
        for (module, span) in self.root().used() {
            if !used_modules[module] && module != 0 {
                let deletion = deletion::module(&self.loaded.sources, &self.root().ast, span);
                self.found.push(Problem::UnusedModule(self.text(span)).at(span).delete(deletion));
            }
        }
    }

    /// Runs the lints, which warn about valid code that is probably a mistake.
    fn lint(&mut self, program: &Program) {
        let Loaded { sources, modules, prelude, .. } = self.loaded;
        let always: Vec<&str> = prelude.iter().map(|module| modules[*module].path.as_str()).collect();
        let subject = Subject { sources, tree: &self.root().ast, always: &always, program };
        self.found.extend(lint(&subject));
    }

    fn stage(&mut self, module: usize, name: &str, span: Span, block: &'a ast::Block) -> Stage {
        let mut frame = Frame::of(module);
        let (policy, body) = self.scope(&mut frame, block);
        Stage { name: name.to_string(), after: Vec::new(), policy, body, slots: frame.slots, span }
    }

    /// Returns the text of a string literal without interpolation.
    fn plain(&mut self, text: &ast::Expr, what: &'static str) -> Option<String> {
        self.keep(text.literal_text().ok_or_else(|| Problem::NotLiteral(what).at(text.span)))
    }

    /// Resolves a written type.
    fn ty(&mut self, written: &ast::Type) -> Option<Type> {
        let ty = match &written.kind {
            ast::TypeKind::List(of) => Type::List(Box::new(self.ty(of)?)),
            ast::TypeKind::Record(written) => {
                let mut fields: Vec<(String, Type)> = Vec::with_capacity(written.len());
                for (name, ty) in written {
                    let ty = self.ty(ty)?;
                    match fields.iter().any(|(known, _)| known == self.text(*name)) {
                        true => self.duplicate("field", *name),
                        false => fields.push((self.text(*name).to_string(), ty)),
                    }
                }
                Type::Record(fields)
            }
            ast::TypeKind::Words(words) if words.len() == 1 => {
                let name = self.name(words[0], Meaning::Type);
                self.keep(Type::named(name).ok_or_else(|| unknown_type(name, words[0])))?
            }
            ast::TypeKind::Words(words) => {
                let mut members: Vec<String> = Vec::with_capacity(words.len());
                for word in words {
                    match members.iter().any(|known| known == self.text(*word)) {
                        true => self.duplicate("word", *word),
                        false => members.push(self.text(*word).to_string()),
                    }
                }
                Type::Word(members)
            }
        };
        Some(if written.optional { Type::Optional(Box::new(ty)) } else { ty })
    }
}

/// Reports an unknown type. The type of another language has one equivalent, which is the fix.
fn unknown_type(name: &str, span: Span) -> Diagnostic {
    let problem = Problem::UnknownType(name).at(span);
    match synonyms::TYPES.translate(name) {
        Some(equivalent) => problem.did_you_mean(equivalent).replace(Some(equivalent)),
        None => problem.suggest(name, type_names()),
    }
}

/// Turns the `before` and `after` blocks of the playbook into separate stages.
fn stages_around(mut stages: Vec<Stage>, hooks: &mut [Hook], around: Around, slots: u32) -> Vec<Stage> {
    let Some(span) = stages.first().map(|stage| stage.span) else { return stages };
    let stage = |name: &str, body: Block, after: Vec<StageId>| Stage {
        name: name.to_string(),
        after,
        policy: Policy::default(),
        body,
        slots,
        span,
    };
    if let Some(before) = around.before {
        for one in &mut stages {
            one.after.iter_mut().for_each(|id| id.0 += 1);
            if one.after.is_empty() {
                one.after.push(StageId(0));
            }
        }
        hooks.iter_mut().filter_map(|hook| hook.stage.as_mut()).for_each(|id| id.0 += 1);
        stages.insert(0, stage("before", before, Vec::new()));
    }
    if let Some(after) = around.after {
        let is_last = |id: &StageId| stages.iter().all(|stage| !stage.after.contains(id));
        let last: Vec<StageId> = (0..stages.len() as u32).map(StageId).filter(is_last).collect();
        stages.push(stage("after", after, last));
    }
    stages
}
