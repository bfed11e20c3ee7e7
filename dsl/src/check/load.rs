//! Loads a playbook and all modules that it uses.

use std::collections::HashMap;

use crate::ast;
use crate::diagnostic::Diagnostic;
use crate::messages::Problem;
use crate::parse::parse;
use crate::source::{BadScript, LoadError, Loader, Sources};
use crate::span::Span;

use super::cycles;

/// A file with its syntax tree.
pub(super) struct Module {
    pub(super) path: String,
    pub(super) ast: ast::File,
    /// The span of each `use`, and the module if it could be loaded.
    pub(super) uses: Vec<(Span, Option<usize>)>,
}

impl Module {
    /// Returns the used modules that could be loaded, each with the span of its `use`.
    pub(super) fn used(&self) -> impl Iterator<Item = (usize, Span)> {
        self.uses.iter().filter_map(|(span, module)| Some(((*module)?, *span)))
    }
}

/// All loaded files. Module 0 is the root.
#[derive(Default)]
pub(super) struct Loaded {
    /// The index of each module, by its path.
    indexes: HashMap<String, usize>,
    pub(super) sources: Sources,
    pub(super) modules: Vec<Module>,
    pub(super) prelude: Vec<usize>,
    /// The shipped modules whose verbs a file calls without a `use`.
    pub(super) implied: Vec<usize>,
    /// The modules that are shipped with kup.
    pub(super) shipped: Vec<&'static str>,
    pub(super) found: Vec<Diagnostic>,
}

/// Loads `root`, the modules in `prelude` and `implied`, and all modules that they use.
pub(super) fn load(root: &str, loader: &dyn Loader, prelude: &[&str], implied: &[&str]) -> Loaded {
    let mut loaded = Loaded { shipped: loader.shipped(), ..Loaded::default() };
    match loader.load(root) {
        Ok(text) => loaded.add(root, text),
        Err(error) => {
            let problem = match error {
                LoadError::NotUtf8 => Problem::Binary,
                LoadError::TooLarge { bytes, limit } => Problem::TooLarge { bytes, limit },
                LoadError::NotFound | LoadError::Io(_) => {
                    Problem::Unreadable { path: root, why: &error.to_string() }
                }
            };
            loaded.found.push(problem.of_file());
            loaded.add(root, String::new());
            return loaded;
        }
    }
    loaded.prelude = loaded.add_shipped(prelude, loader);
    loaded.implied = loaded.add_shipped(implied, loader);
    let mut next = 0;
    while next < loaded.modules.len() {
        let spans: Vec<Span> = loaded.modules[next].ast.uses().flatten().copied().collect();
        let mut uses = Vec::with_capacity(spans.len());
        for span in spans {
            let from = &loaded.modules[next].path;
            // A module of a library has a name such as `lib/announce` instead of a file path.
            let library = next > 0 && !from.ends_with(".kup");
            let path = target(from, loaded.sources.slice(span), library);
            if !loaded.indexes.contains_key(&path) {
                match loader.load(&path) {
                    Ok(text) => loaded.add(&path, text),
                    Err(error) => loaded.cannot_use(span, &error),
                }
            }
            uses.push((span, loaded.indexes.get(&path).copied()));
        }
        loaded.modules[next].uses = uses;
        next += 1;
    }
    loaded.cycles();
    loaded.check_scripts(loader);
    loaded
}

/// Returns the verbs of all shipped modules, each with its module. Parsing these modules would take longer than the
/// rest of the check.
pub(super) fn shipped_verbs(loader: &dyn Loader) -> Vec<(String, &'static str)> {
    let mut verbs = Vec::new();
    for module in loader.shipped() {
        let text = loader.load(module).unwrap_or_default();
        let heads = text.lines().filter_map(|line| line.trim_start_matches("native ").strip_prefix("task "));
        let names = heads.filter_map(|head| head.split(['(', '{']).next());
        verbs.extend(names.map(|name| (name.trim().to_string(), module)));
    }
    verbs
}

impl Loaded {
    fn add(&mut self, path: &str, text: String) {
        let file = self.sources.add(path, text);
        let (ast, found) = parse(file, self.sources.text(file));
        self.found.extend(found);
        self.indexes.insert(path.to_string(), self.modules.len());
        self.modules.push(Module { path: path.to_string(), ast, uses: Vec::new() });
    }

    /// Loads modules that no `use` names, and returns their indexes.
    fn add_shipped(&mut self, paths: &[&str], loader: &dyn Loader) -> Vec<usize> {
        for path in paths {
            match loader.load(path) {
                _ if self.indexes.contains_key(*path) => {}
                Ok(text) => self.add(path, text),
                Err(why) => self.found.push(Problem::UnknownModule { path, why: &why.to_string() }.of_file()),
            }
        }
        paths.iter().filter_map(|path| self.indexes.get(*path).copied()).collect()
    }

    fn cannot_use(&mut self, span: Span, error: &LoadError) {
        let path = self.sources.slice(span);
        let why = match error {
            LoadError::NotFound if path.starts_with("std/") => "kup ships no such module".to_string(),
            error => error.to_string(),
        };
        let problem = Problem::UnknownModule { path, why: &why }.at(span);
        self.found.push(problem.suggest(path, self.shipped.iter().copied()));
    }

    /// Checks the scripts of all tasks with the loader.
    fn check_scripts(&mut self, loader: &dyn Loader) {
        for task in self.modules.iter().flat_map(|module| module.ast.tasks()) {
            let ast::TaskBody::Script(within) = &task.body else { continue };
            let text = self.sources.slice(*within);
            let names: Vec<&str> = task.params.iter().map(|(p, _)| self.sources.slice(p.name)).collect();
            if let Err(BadScript { at, message }) = loader.script(text, &names) {
                self.found.push(Problem::InvalidScript(&message).at(underlined(*within, text, at)));
            }
        }
    }

    /// Reports modules that use each other.
    fn cycles(&mut self) {
        let uses = |module: usize| self.modules[module].used();
        for (cycle, span) in cycles(self.modules.len(), uses) {
            let names: Vec<&str> = cycle.iter().map(|module| self.modules[*module].path.as_str()).collect();
            self.found.push(Problem::ModuleCycle(&names.join(" -> ")).at(span));
        }
    }
}

/// Resolves the path of a `use`. `std/etcd` and `lib/announce` are returned unchanged. `./announce` is
/// relative to the file or the library module that uses it.
pub(super) fn target(from: &str, used: &str, library: bool) -> String {
    if !used.starts_with('.') {
        return used.to_string();
    }
    let mut parts: Vec<&str> = from.split('/').collect();
    parts.pop();
    for part in used.split('/') {
        match part {
            "." => {}
            ".." if parts.last().is_some_and(|p| !matches!(*p, ".." | "")) => {
                parts.pop();
            }
            part => parts.push(part),
        }
    }
    let path = parts.join("/");
    if path.ends_with(".kup") || library { path } else { format!("{path}.kup") }
}

/// Returns the span of the token at a byte offset of a script. At the end of the script, returns the last
/// token.
fn underlined(within: Span, text: &str, at: usize) -> Span {
    let last = text.trim_end().char_indices().next_back().map_or(0, |(i, _)| i);
    let start = text.floor_char_boundary(at.min(last));
    let rest = &text[start..];
    let word = rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len());
    let end = start + if word > 0 { word } else { rest.chars().next().map_or(0, char::len_utf8) };
    within.range(start..end)
}

#[cfg(test)]
mod tests {
    use super::target;

    #[test]
    fn a_relative_path_starts_at_the_file_that_uses_it() {
        assert_eq!(target("playbooks/a.kup", "./b", false), "playbooks/b.kup");
        assert_eq!(target("a.kup", "./b.kup", false), "b.kup");
        assert_eq!(target("/x/y/a.kup", "../b", false), "/x/b.kup");
        assert_eq!(target("../a.kup", "../b", false), "../../b.kup");
        assert_eq!(target("a.kup", "std/etcd", false), "std/etcd");
        assert_eq!(target("lib/a", "./b", true), "lib/b");
    }
}
