//! The result of checking a file and the modules that it uses: the program, the diagnostics, and the meaning of
//! each name for the editor features.

use super::load::{FilesToLoad, Module, load, shipped_verbs};
use super::playbook_test::{absent_verbs, complete, tested_playbooks};
use super::references::{LocalVariable, NameMeaning, Reference};
use super::{Checker, VerbsInScope};
use crate::ast;
use crate::diagnostic::Diagnostic;
use crate::messages::{NO_PLAYBOOK, PlaybookProblem};
use crate::playbook_test::Test;
use crate::program::{Param, Program, Task};
use crate::source::{Loader, Sources};
use crate::span::Span;

/// The kind of file to check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileKind {
    Playbook,
    /// The playbook of a test in another file. Its own tests are not checked, so two playbooks can test each
    /// other.
    TestedPlaybook,
    Module,
    /// A playbook, or a module if it has no `playbook`.
    Any,
    /// The same as [`FileKind::Any`], but the names are recorded for the editor features.
    InEditor,
}

/// The information about a file and the modules that it uses.
#[derive(Debug, Default)]
pub(crate) struct SemanticModel {
    /// All texts. The file itself is file 0.
    pub(crate) sources: Sources,
    /// Errors and warnings in source order.
    pub(crate) diagnostics: Vec<Diagnostic>,
    /// The program, if the file is a playbook without errors.
    pub(crate) program: Option<Program>,
    /// The tests of the file, if there are no errors.
    pub(crate) tests: Vec<Test>,
    /// The syntax tree of the file itself.
    pub(crate) tree: ast::File,
    /// Whether the file was checked as a playbook.
    pub(crate) is_playbook: bool,
    /// Whether the file is an extension, and the program is a playbook with it.
    pub(crate) is_tried: bool,
    /// All tasks, unless they belong to the program.
    tasks: Vec<Task>,
    /// The syntax tree of each task. Only [`SemanticModel::for_editor`] keeps them.
    pub(crate) declarations: Vec<ast::Task>,
    /// The verbs that are in scope in each file, by name.
    pub(crate) scopes: Vec<VerbsInScope>,
    /// The parameters and settings, by their IDs.
    pub(crate) params: Vec<Param>,
    /// The names of the stages in source order.
    pub(crate) stages: Vec<Span>,
    /// The names that have a meaning, in source order. Only [`SemanticModel::for_editor`] records them and the local
    /// variables.
    pub(crate) references: Vec<Reference>,
    /// The local variables: task parameters, loop variables and results.
    pub(crate) locals: Vec<LocalVariable>,
    /// The modules that are shipped with kup.
    pub(crate) shipped: Vec<&'static str>,
    /// The verbs of these modules, each with its module. Only [`SemanticModel::for_editor`] reads them.
    pub(crate) shipped_verbs: Vec<(String, &'static str)>,
}

impl SemanticModel {
    /// Loads and checks a file for the editor features, which need the names in source order.
    pub(crate) fn for_editor(root: &str, loader: &dyn Loader, prelude: &[&str]) -> SemanticModel {
        let mut model = SemanticModel::of(root, loader, prelude, FileKind::InEditor);
        model.references.sort_by_key(|r| (r.span.file, r.span.start, r.span.end));
        model.references.dedup();
        model.shipped_verbs = shipped_verbs(loader);
        model
    }

    /// Loads and checks a file. The modules in `prelude` are always in scope.
    pub(crate) fn of(root: &str, loader: &dyn Loader, prelude: &[&str], kind: FileKind) -> SemanticModel {
        let extensions = if kind == FileKind::Module { &[] } else { loader.extensions() };
        SemanticModel::new(FilesToLoad { root, prelude, implied: &[], extensions }, loader, kind)
    }

    /// Loads and checks a file, as [`Self::of`] does. If steps need shipped modules that no `use` names, it starts again with
    /// these modules in `implied`.
    pub(super) fn new(files: FilesToLoad<'_>, loader: &dyn Loader, kind: FileKind) -> Self {
        let FilesToLoad { prelude, implied, .. } = files;
        let may_be_module = matches!(kind, FileKind::Any | FileKind::InEditor);
        let mut loaded = load(files, loader, may_be_module);
        let is_module = kind == FileKind::Module;
        if !is_module && loaded.modules[0].ast.items.is_empty() && loaded.found.is_empty() {
            loaded.found.push(PlaybookProblem::Empty.of_file());
        }

        let mut model = SemanticModel::default();
        let has_error_of_whole_file = loaded.found.iter().any(|d| d.span.is_none());
        if !is_module && has_error_of_whole_file {
            model.diagnostics = loaded.found;
        } else {
            // A playbook that a test names is checked without its own tests, which could lead back to this file.
            let tested = if kind == FileKind::TestedPlaybook {
                None
            } else {
                Some(tested_playbooks(&loaded, loader, prelude))
            };
            let mut checker = Checker::new(&loaded, loader, tested.as_ref(), kind);
            if !is_module {
                model.program = checker.check_playbook();
                model.is_playbook = !checker.found.iter().any(|d| d.code == NO_PLAYBOOK);
            }

            // A file that turns out to be no playbook is checked again, as a module.
            if is_module || (may_be_module && !model.is_playbook) {
                checker = Checker::new(&loaded, loader, tested.as_ref(), kind);
                checker.check_module();
            }

            if checker.missing_modules.iter().any(|module| !implied.contains(module)) {
                let implied: Vec<&str> = implied.iter().copied().chain(checker.missing_modules).collect();
                return SemanticModel::new(FilesToLoad { implied: &implied, ..files }, loader, kind);
            }
            model.fill(checker);
        }

        model.diagnostics.sort_by_key(|d| d.span.map(|s| (s.file, s.start)));
        model.is_tried = loaded.is_tried;
        model.tree = loaded.modules.swap_remove(0).ast;
        model.sources = loaded.sources;
        model.shipped = loaded.shipped;
        model
    }

    /// Returns the declaration of a parameter of a task.
    pub(crate) fn task_param(&self, task: u32, at: u32) -> Option<&ast::Param> {
        let name = &self.tasks().get(task as usize)?.params.get(at as usize)?.name;
        let params = self.declarations.get(task as usize)?.params.iter();
        params.map(|(param, _)| param).find(|param| self.sources.slice(param.name) == name)
    }

    /// Returns all tasks of all modules that were read.
    pub(crate) fn tasks(&self) -> &[Task] {
        self.program.as_ref().map_or(&self.tasks, |program| &program.tasks)
    }

    /// Moves the results of a finished check into the model.
    fn fill(&mut self, mut checker: Checker<'_>) {
        // Record which module each `use` and each `playbook PATH` names.
        for (used, span) in checker.loaded.modules.iter().flat_map(Module::used) {
            checker.references.add(span, NameMeaning::Module(used as u32));
        }
        for module in &checker.loaded.modules {
            if let Some((base, span)) = module.base.zip(module.ast.bases().next()) {
                checker.references.add(span, NameMeaning::Module(base as u32));
            }
        }

        // The tests get their programs, which exist only if there are no errors.
        if !checker.has_errors() {
            let program = self.program.as_ref();
            let tests = std::mem::take(&mut checker.tests);
            let tasks = program.map_or(&checker.tasks, |program| &program.tasks);
            self.tests = complete(tests, program, &checker, tasks);
            checker.found.extend(self.tests.iter().flat_map(absent_verbs));
        }

        self.stages.clear();
        for item in &checker.loaded.modules[checker.loaded.playbook].ast.items {
            if let ast::Item::Stage { name, .. } = item {
                self.stages.push(*name);
            }
        }
        if checker.references.is_active {
            self.declarations = checker.declarations.iter().map(|(_, task)| (*task).clone()).collect();
        }

        self.references = checker.references.all;
        self.locals = checker.references.locals;
        self.diagnostics = checker.found;
        self.tasks = checker.tasks;
        self.scopes = checker.scopes;
        self.params = checker.params;
    }
}
