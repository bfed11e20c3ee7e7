//! Checks a playbook: resolves names to IDs, puts arguments into the order of the parameters, and checks
//! types. It reports all errors at once.

mod attachment;
mod attachment_records;
mod block;
mod command_line;
mod cycle;
mod during;
mod each;
mod expr;
mod hidden_by_fact;
mod hook;
mod load;
mod operators;
mod playbook;
mod playbook_test;
mod policy;
mod record;
mod recovery;
mod references;
mod semantic_model;
mod settings;
mod stage;
mod step;
mod step_result;
mod task;
mod template;
mod top_level_let;
mod types;
mod unknown_name;
mod unknown_verb;
mod unused;
mod whole_run;

use std::cell::{Cell, OnceCell};
use std::collections::{BTreeSet, HashMap, HashSet};

use rustc_hash::{FxHashMap, FxHashSet};

use crate::ast;
use crate::diagnostic::{Diagnostic, Severity};
use crate::lint::{LintSubject, lint};
use crate::messages::PlaybookProblem;
use crate::playbook_test::Test;
use crate::program::{Param, Program, Step, Task};
use crate::source::{Loader, Sources};
use crate::span::{FileId, Span};
use cycle::{VisitState, cycles};
use load::{LoadedFiles, Module};
use playbook_test::{IncompleteTest, TestedPlaybooks};
use references::References;
use settings::{FileAuthor, ParamIds};
use stage::StageResult;

pub(crate) use expr::batch_size;
pub(crate) use references::{NameMeaning, Reference};
pub(crate) use semantic_model::{FileKind, SemanticModel};

/// The result of a check.
#[derive(Debug)]
pub struct CheckedProgram {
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

impl From<SemanticModel> for CheckedProgram {
    fn from(model: SemanticModel) -> CheckedProgram {
        let SemanticModel { sources, program, is_tried, tests, diagnostics, .. } = model;
        let (program, tried) = if is_tried { (None, program) } else { (program, None) };
        CheckedProgram { sources, program, tried, tests, diagnostics }
    }
}

/// Checks the playbook `root`. The modules in `prelude` are always in scope.
pub fn check(root: &str, loader: &dyn Loader, prelude: &[&str]) -> CheckedProgram {
    SemanticModel::of(root, loader, prelude, FileKind::Playbook).into()
}

/// Checks a playbook. If the file has no `playbook`, it is checked as a module.
pub fn check_any(root: &str, loader: &dyn Loader, prelude: &[&str]) -> CheckedProgram {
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
type VerbsInScope = FxHashMap<String, Vec<u32>>;

/// The result of checking one construct.
type CheckResult<T> = Result<T, Diagnostic>;

/// The size of a set of names that is always compared with a mistyped one.
const SMALL_SET: usize = 500;

/// The number of names of larger sets that one check compares with mistyped ones.
const MAX_COMPARISONS: usize = 100_000;

/// The state of a check. The methods are in the modules for the constructs that they check.
struct Checker<'a> {
    loaded: &'a LoadedFiles,
    loader: &'a dyn Loader,
    /// The verbs of the shipped modules, with their modules. They are read when a step has an error.
    shipped_verbs: OnceCell<Vec<(String, &'static str)>>,
    /// The shipped modules that a step needs, but that are not in its scope.
    missing_modules: BTreeSet<&'static str>,
    /// The playbooks that tests refer to. If `None`, tests are not checked.
    tested: Option<&'a TestedPlaybooks>,
    found: Vec<Diagnostic>,
    /// See [`Program::brackets`].
    brackets: Vec<(Span, Span)>,
    /// The meaning of each name, if it is recorded.
    references: References,
    tasks: Vec<Task>,
    /// The module and the syntax tree of each task.
    declarations: Vec<(usize, &'a ast::Task)>,
    /// The verbs that are in scope in each module.
    scopes: Vec<VerbsInScope>,
    /// The number of words in the longest verb.
    longest: usize,
    /// The names of all `let`s, with their first place in each file: the step's block, if it has one. Computed on demand.
    lets: OnceCell<HashMap<(FileId, &'a str), Span>>,
    /// The results in the stages so far that later stages can use, by name.
    stage_results: FxHashMap<&'a str, Vec<StageResult>>,
    /// Whether a step has a template, which can read any parameter.
    has_template: bool,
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
    /// Those that the root reads or declares, if they are read.
    used_params: FxHashSet<u32>,
    /// Those that any file reads.
    read_params: FxHashSet<u32>,
    used_tasks: Vec<bool>,
    /// The progress of checking the body of each task.
    progress: Vec<VisitState>,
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
    tests: Vec<IncompleteTest>,
    /// Whether the current policy belongs to the playbook itself.
    outermost: bool,
    /// Whether a policy outside the attachments sets a maintenance window.
    has_own_window: bool,
}

impl<'a> Checker<'a> {
    fn new(
        loaded: &'a LoadedFiles,
        loader: &'a dyn Loader,
        tested: Option<&'a TestedPlaybooks>,
        kind: FileKind,
    ) -> Self {
        let broken_names = loaded.modules.iter().flat_map(|m| &m.ast.broken_names);
        Checker {
            loaded,
            loader,
            shipped_verbs: OnceCell::new(),
            missing_modules: BTreeSet::new(),
            tested,
            found: loaded.found.clone(),
            brackets: Vec::new(),
            references: References { is_active: kind == FileKind::InEditor, ..References::default() },
            tasks: Vec::new(),
            declarations: Vec::new(),
            scopes: Vec::new(),
            longest: 0,
            lets: OnceCell::new(),
            stage_results: FxHashMap::default(),
            has_template: false,
            comparisons: Cell::new(MAX_COMPARISONS),
            broken_names: broken_names.map(|s| loaded.sources.slice(*s)).collect(),
            broken_tasks: HashSet::new(),
            params: Vec::new(),
            param_scopes: Vec::new(),
            used_params: FxHashSet::default(),
            read_params: FxHashSet::default(),
            used_tasks: Vec::new(),
            progress: Vec::new(),
            calls: Vec::new(),
            early: HashSet::new(),
            passed: Vec::new(),
            late: Vec::new(),
            orders: Vec::new(),
            tests: Vec::new(),
            outermost: false,
            has_own_window: false,
        }
    }

    /// Checks the root as a playbook. Returns the program if there are no errors.
    fn check_playbook(&mut self) -> Option<Program> {
        self.declare_settings();
        self.declare(false);
        let assigned = self.set_defaults();
        self.bodies();
        self.readings();
        let mut program = self.playbook();
        if !self.finish(true) {
            return None;
        }
        self.unused();
        program.tasks = std::mem::take(&mut self.tasks);
        self.add_recovery(&mut program);
        self.add_records(&mut program);
        self.add_limits(&mut program);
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
        self.readings();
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

    fn report(&mut self, problem: PlaybookProblem<'_>, span: Span) {
        self.found.push(problem.at(span));
    }

    /// Reports a name that occurs a second time.
    fn duplicate(&mut self, what: &'static str, name: Span) {
        self.report(PlaybookProblem::Duplicate { what, name: self.text(name) }, name);
    }

    fn text(&self, span: Span) -> &'a str {
        self.loaded.sources.slice(span)
    }

    /// Records the meaning of a name and returns its text.
    fn name(&mut self, span: Span, meaning: NameMeaning) -> &'a str {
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
    fn keep<T>(&mut self, result: CheckResult<T>) -> Option<T> {
        result.map_err(|error| self.add_error(error)).ok()
    }

    /// Returns both values. If both are wrong, the second error is recorded.
    fn both<A, B>(&mut self, first: CheckResult<A>, second: CheckResult<B>) -> CheckResult<(A, B)> {
        match first {
            Ok(first) => Ok((first, second?)),
            Err(why) => {
                self.keep(second);
                Err(why)
            }
        }
    }

    /// Returns all values. The first error is returned, and the others are recorded.
    fn all<T>(&mut self, results: Vec<CheckResult<T>>) -> CheckResult<Vec<T>> {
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

    /// Runs the lints, which warn about valid code that is probably a mistake.
    fn lint(&mut self, program: &Program) {
        let LoadedFiles { sources, modules, prelude, .. } = self.loaded;
        let always: Vec<&str> = prelude.iter().map(|module| modules[*module].path.as_str()).collect();
        for (index, module) in modules.iter().enumerate() {
            if self.is_linted(index) {
                let file = FileId(index as u32);
                self.found.extend(lint(&LintSubject {
                    sources,
                    file,
                    tree: &module.ast,
                    always: &always,
                    program,
                }));
            }
        }
    }

    /// Returns whether a file gets all its warnings: the root, and the playbooks and extensions of the user. A module that only has
    /// tasks can serve many playbooks, and has its own check.
    fn is_linted(&self, module: usize) -> bool {
        let is_part =
            self.loaded.chain.contains(&module) || self.loaded.modules[module].ast.changes_its_user();
        module == 0 || (is_part && self.author(module) == FileAuthor::User)
    }

    /// Returns the text of a string literal without interpolation.
    fn plain(&mut self, text: &ast::Expr, what: &'static str) -> Option<String> {
        self.keep(text.literal_text().ok_or_else(|| PlaybookProblem::NotLiteral(what).at(text.span)))
    }
}
