//! Loads a playbook and all modules that it uses.

use std::collections::HashMap;

use crate::ast;
use crate::diagnostic::Diagnostic;
use crate::messages::PlaybookProblem;
use crate::parse::parse;
use crate::program::TARGET;
use crate::source::{BadScript, LoadError, Loader, Sources};
use crate::span::{FileId, Span};

use super::cycles;

/// A file with its syntax tree.
pub(super) struct Module {
    pub(super) path: String,
    pub(super) ast: ast::File,
    /// The span of each `use`, and the module if it could be loaded.
    pub(super) uses: Vec<(Span, Option<usize>)>,
    /// The playbook on which the file is based.
    pub(super) base: Option<usize>,
}

impl Module {
    /// Returns the used modules that could be loaded, each with the span of its `use`.
    pub(super) fn used(&self) -> impl Iterator<Item = (usize, Span)> {
        self.uses.iter().filter_map(|(span, module)| Some(((*module)?, *span)))
    }
}

/// All loaded files. Module 0 is the root.
#[derive(Default)]
pub(super) struct LoadedFiles {
    /// The index of each module, by each of its paths.
    indexes: HashMap<String, usize>,
    /// The same by the identity of its file.
    identities: HashMap<String, usize>,
    pub(super) sources: Sources,
    pub(super) modules: Vec<Module>,
    /// The module with the title and the stages. This is the root, unless the root is based on another playbook.
    pub(super) playbook: usize,
    /// The root, and each playbook on which the one before it is based.
    pub(super) chain: Vec<usize>,
    /// All modules, in the order in which they count: each after those that it uses, and the extensions last.
    pub(super) order: Vec<usize>,
    /// Whether the root is an extension, which is only tried with the playbook.
    pub(super) is_tried: bool,
    pub(super) prelude: Vec<usize>,
    /// The shipped modules whose verbs a file calls without a `use`.
    pub(super) implied: Vec<usize>,
    /// The modules that are shipped with kup.
    pub(super) shipped: Vec<&'static str>,
    pub(super) found: Vec<Diagnostic>,
}

/// The files to load, besides those that they use.
#[derive(Clone, Copy)]
pub(super) struct FilesToLoad<'a> {
    pub(super) root: &'a str,
    /// The modules that are always in scope.
    pub(super) prelude: &'a [&'a str],
    /// The shipped modules whose verbs a file calls without a `use`.
    pub(super) implied: &'a [&'a str],
    /// The extensions of the playbook.
    pub(super) extensions: &'a [String],
}

/// Loads some files and all modules that they use. If `may_try` is true, a root that is an extension is loaded with a
/// playbook, so that it can be checked.
pub(super) fn load(files: FilesToLoad<'_>, loader: &dyn Loader, may_try: bool) -> LoadedFiles {
    let FilesToLoad { root, prelude, implied, extensions } = files;
    let mut loaded = LoadedFiles { shipped: loader.shipped(), ..LoadedFiles::default() };
    if let Err(error) = loaded.open(root, loader) {
        let problem = match error {
            LoadError::NotUtf8 => PlaybookProblem::Binary,
            LoadError::TooLarge { bytes, limit } => PlaybookProblem::TooLarge { bytes, limit },
            LoadError::NotFound | LoadError::Io(_) => {
                PlaybookProblem::Unreadable { path: root, why: &error.to_string() }
            }
        };
        loaded.found.push(problem.of_file());
        // An empty module takes the place of the root, because the callers rely on module 0.
        loaded.add(root, String::new());
        loaded.chain = vec![0];
        loaded.order = vec![0];
        return loaded;
    }

    // Add the modules that no `use` names.
    loaded.prelude = loaded.add_unnamed(prelude, loader);
    loaded.implied = loaded.add_unnamed(implied, loader);
    loaded.add_bases(loader, may_try);
    let extensions: Vec<&str> = extensions.iter().map(String::as_str).collect();
    let extensions = loaded.add_unnamed(&extensions, loader);

    // Follow each `use`. Each one can add a module to the list.
    let mut next = 0;
    while next < loaded.modules.len() {
        let spans: Vec<Span> = loaded.modules[next].ast.uses().flatten().copied().collect();
        let mut uses = Vec::with_capacity(spans.len());
        for span in spans {
            let from = &loaded.modules[next].path;
            // A module of a library has a name such as `lib/announce` instead of a file path.
            let is_library = next > 0 && !from.ends_with(".kup");
            let path = target(from, loaded.sources.slice(span), is_library);
            let module = loaded.open(&path, loader);
            if let Err(error) = &module {
                loaded.cannot_use(span, error);
            }
            uses.push((span, module.ok()));
        }
        loaded.modules[next].uses = uses;
        next += 1;
    }

    loaded.cycles();

    // Order the modules: a playbook comes before the one that is based on it, and the extensions come last.
    let entry_modules =
        loaded.prelude.iter().chain(&loaded.implied).chain(loaded.chain.iter().rev()).chain(&extensions);
    loaded.order = loaded.after_their_uses(entry_modules.copied());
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
        for name in names.map(str::trim) {
            verbs.push((name.to_string(), module));
        }
    }
    verbs
}

impl LoadedFiles {
    /// Returns whether a module belongs to the standard library.
    pub(super) fn is_shipped(&self, module: usize) -> bool {
        let Module { path, ast, .. } = &self.modules[module];
        module != self.playbook && path.starts_with("std/") && !path.ends_with(".kup") && !ast.is_extension()
    }

    /// Returns whether the line `playbook PATH` of a module names the playbook that it extends now.
    pub(super) fn names_playbook(&self, module: usize, written: Span) -> bool {
        let path = playbook_path(&self.modules[module].path, self.sources.slice(written));
        self.indexes.get(&path).is_some_and(|base| *base != module && self.chain.contains(base))
    }

    /// Returns the items of all files in the order in which they count, each with its module.
    pub(super) fn items(&self) -> impl Iterator<Item = (usize, &ast::Item)> {
        let of = |module: usize| self.modules[module].ast.items.iter().map(move |item| (module, item));
        self.order.iter().copied().flat_map(of)
    }

    /// Loads the playbook on which the root is based, and so on.
    fn add_bases(&mut self, loader: &dyn Loader, may_try: bool) {
        self.chain = vec![0];
        while let Some((path, span)) = self.base_of_playbook(loader, may_try) {
            let base = match self.open(&path, loader) {
                Ok(base) => base,
                // The test reports its own playbook.
                Err(_) if self.modules[self.playbook].ast.bases().next().is_none() => return,
                Err(error) => return self.cannot_be_based(&path, span, &error),
            };
            if self.chain.contains(&base) {
                let names =
                    self.chain.iter().chain([&base]).map(|module| self.modules[*module].path.as_str());
                let problem = PlaybookProblem::ModuleCycle(&names.collect::<Vec<_>>().join(" -> ")).of_file();
                return self.found.push(Diagnostic { span, ..problem });
            }
            self.is_tried |= self.playbook == 0 && self.modules[0].ast.bases().next().is_none();
            self.modules[self.playbook].base = Some(base);
            self.playbook = base;
            self.chain.push(base);
        }
    }

    /// Returns the path of the playbook on which the last one is based, and where it is written.
    fn base_of_playbook(&self, loader: &dyn Loader, may_try: bool) -> Option<(String, Option<Span>)> {
        let Module { path, ast, .. } = &self.modules[self.playbook];
        let written = |span: Span| (playbook_path(path, self.sources.slice(span)), Some(span));
        if self.playbook > 0 || !may_try || !ast.is_extension() {
            return ast.bases().next().map(written);
        }
        let tested = ast.items.iter().find_map(|item| match item {
            ast::Item::Test(test) => test.lines.playbook,
            _ => None,
        });
        tested.map(written).or_else(|| Some((loader.usual_playbook()?.to_string(), None)))
    }

    fn cannot_be_based(&mut self, path: &str, span: Option<Span>, error: &LoadError) {
        let why = match error {
            LoadError::NotFound if path.starts_with("std/") => "no such built-in playbook".to_string(),
            error => error.to_string(),
        };
        let problem = PlaybookProblem::UnknownPlaybook {
            path: span.map_or(path, |span| self.sources.slice(span)),
            why: &why,
        };
        self.found.push(Diagnostic { span, ..problem.of_file() });
    }

    /// Returns some modules and all that they use, each once and after those that it uses.
    fn after_their_uses(&self, modules: impl Iterator<Item = usize>) -> Vec<usize> {
        let mut order = Vec::with_capacity(self.modules.len());
        let mut is_seen = vec![false; self.modules.len()];
        for first in modules {
            let mut path = Vec::new();
            let mut next = Some(first);
            loop {
                if let Some(module) = next.filter(|module| !std::mem::replace(&mut is_seen[*module], true)) {
                    path.push((module, self.modules[module].used()));
                }
                let Some((module, uses)) = path.last_mut() else { break };
                next = uses.next().map(|(used, _)| used);
                if next.is_none() {
                    order.push(*module);
                    path.pop();
                }
            }
        }
        order
    }

    /// Returns the index of the module with a path. Loads its file, unless another path has led to it.
    fn open(&mut self, path: &str, loader: &dyn Loader) -> Result<usize, LoadError> {
        if let Some(module) = self.indexes.get(path) {
            return Ok(*module);
        }
        let identity = loader.identity(path);
        if let Some(module) = self.identities.get(&identity).copied() {
            self.indexes.insert(path.to_string(), module);
            self.sources.add_path(path, FileId(module as u32));
            return Ok(module);
        }

        self.add(path, loader.load(path)?);
        self.identities.insert(identity, self.modules.len() - 1);
        Ok(self.modules.len() - 1)
    }

    fn add(&mut self, path: &str, text: String) {
        let file = self.sources.add(path, text);
        let (ast, found) = parse(file, self.sources.text(file));
        self.found.extend(found);
        self.indexes.insert(path.to_string(), self.modules.len());
        self.modules.push(Module { path: path.to_string(), ast, uses: Vec::new(), base: None });
    }

    /// Loads modules that no `use` names, and returns their indexes.
    fn add_unnamed(&mut self, paths: &[&str], loader: &dyn Loader) -> Vec<usize> {
        for path in paths {
            if let Err(why) = self.open(path, loader) {
                self.found.push(PlaybookProblem::UnknownModule { path, why: &why.to_string() }.of_file());
            }
        }
        paths.iter().filter_map(|path| self.indexes.get(*path).copied()).collect()
    }

    fn cannot_use(&mut self, span: Span, error: &LoadError) {
        let path = self.sources.slice(span);
        let why = match error {
            LoadError::NotFound if path.starts_with("std/") => "no such built-in module".to_string(),
            error => error.to_string(),
        };
        let problem = PlaybookProblem::UnknownModule { path, why: &why }.at(span);
        self.found.push(problem.suggest(path, self.shipped.iter().copied()));
    }

    /// Checks the scripts of all tasks with the loader.
    fn check_scripts(&mut self, loader: &dyn Loader) {
        for task in self.modules.iter().flat_map(|module| module.ast.tasks()) {
            let ast::TaskBody::Script(within) = &task.body else { continue };
            let text = self.sources.slice(*within);
            let names: Vec<&str> = task.params.iter().map(|(p, _)| self.sources.slice(p.name)).collect();
            if let Err(BadScript { at, message }) = loader.script(text, &names) {
                let span = underlined(*within, text, at);
                let mut problem = PlaybookProblem::InvalidScript(&message).at(span);
                let name = self.sources.slice(span);
                let is_param = |item: &ast::Item| matches!(item, ast::Item::Param(param) if self.sources.slice(param.name) == name);
                let mut files =
                    self.modules.iter().filter(|module| !module.path.starts_with("std/") || name == TARGET);
                if message.ends_with(name) && files.any(|module| module.ast.items.iter().any(is_param)) {
                    problem = problem.only_hint(format!("scripts read this parameter as `params.{name}`"));
                }
                self.found.push(problem);
            }
            if self.modules[within.file.0 as usize].path.starts_with("std/") {
                continue;
            }
            for BadScript { at, message } in loader.unknown_functions(text) {
                self.found
                    .push(PlaybookProblem::UnknownScriptFunction(&message).at(underlined(*within, text, at)));
            }
        }
    }

    /// Reports modules that use each other.
    fn cycles(&mut self) {
        let uses = |module: usize| self.modules[module].used();
        for (cycle, span) in cycles(self.modules.len(), uses) {
            let names: Vec<&str> = cycle.iter().map(|module| self.modules[*module].path.as_str()).collect();
            self.found.push(PlaybookProblem::ModuleCycle(&names.join(" -> ")).at(span));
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

/// Resolves the path of a playbook. That of a shipped one ends with `.kup`, because a module can have the same name.
pub(super) fn playbook_path(from: &str, written: &str) -> String {
    let is_of_library =
        !written.starts_with(['.', '/']) && !written.starts_with("std/") && written.contains('/');
    let path = target(from, written, !from.ends_with(".kup") && from.contains('/'));
    let has_no_file = is_of_library || (written.starts_with('.') && !path.ends_with(".kup"));
    if path.ends_with(".kup") || has_no_file { path } else { format!("{path}.kup") }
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
