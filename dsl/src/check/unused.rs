//! Warns about parameters, tasks and modules that a playbook never uses.

use super::Checker;
use super::settings::file_of;
use crate::ast::TaskBody;
use crate::lint::deletion;
use crate::messages::PlaybookProblem;

impl Checker<'_> {
    /// Warns about declarations that are never used. It runs only if there are no errors, because the use
    /// could be in a part that was not parsed.
    pub(super) fn unused(&mut self) {
        for param in &self.params {
            // Module 0 is the root. A setting of another file is used if any file reads it.
            let used = if file_of(param) == 0 { &self.used_params } else { &self.read_params };
            if !used.contains(&param.id)
                && self.is_linted(file_of(param))
                && !self.is_read_by_name(&param.name)
            {
                let problem = if param.definition.is_some() {
                    PlaybookProblem::UnusedResult
                } else {
                    PlaybookProblem::UnusedParam
                };
                self.found.push(problem(&param.name).at(param.span));
            }
        }

        self.mark_called_tasks();

        // A module is used if it changes its user, or if one of its settings or tasks is used.
        let mut used_modules: Vec<bool> =
            self.loaded.modules.iter().map(|m| m.ast.changes_its_user()).collect();
        for id in &self.used_params {
            used_modules[self.params[*id as usize].span.file.0 as usize] = true;
        }
        for (i, (module, declaration)) in self.declarations.iter().enumerate() {
            if self.used_tasks[i] {
                used_modules[*module] = true;
            } else if *module == 0 {
                self.found.push(PlaybookProblem::UnusedTask(&self.tasks[i].name).at(declaration.name()));
            }
        }

        for (module, span) in self.root().used() {
            if !used_modules[module] && module != 0 {
                let deletion = deletion::module(&self.loaded.sources, &self.root().ast, span);
                self.found.push(PlaybookProblem::UnusedModule(self.text(span)).at(span).delete(deletion));
            }
        }
    }

    /// Returns whether a template or a script may read a parameter of the playbook, as `params.NAME` or `params["NAME"]`.
    pub(super) fn is_read_by_name(&self, name: &str) -> bool {
        if self.has_template {
            return true;
        }
        self.loaded.modules.iter().flat_map(|module| module.ast.tasks()).any(|task| {
            let TaskBody::Script(span) = &task.body else { return false };
            let script = self.text(*span);
            let field = format!("params.{name}");
            let mut rests = script.split(&field).skip(1);
            rests.any(|rest| !rest.starts_with(|c: char| c.is_alphanumeric() || c == '_'))
                || script.contains(&format!("params[\"{name}\"]"))
        })
    }

    /// Marks each task as used that a used task calls, directly or through other tasks.
    fn mark_called_tasks(&mut self) {
        let mut pending: Vec<usize> = (0..self.tasks.len()).filter(|task| self.used_tasks[*task]).collect();
        while let Some(task) = pending.pop() {
            for (called, _) in &self.calls[task] {
                let called = *called as usize;
                if !self.used_tasks[called] {
                    self.used_tasks[called] = true;
                    pending.push(called);
                }
            }
        }
    }
}
