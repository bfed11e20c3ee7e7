//! Renames a declaration if this is safe. The text with the new name is checked again, and every word must
//! have the same meaning as before.

use super::{Analysis, FILE};
use crate::check::{NameMeaning, SemanticModel};
use crate::diagnostic::Severity;
use crate::parse::is_name;
use crate::source::{LoadError, Loader};
use crate::span::Span;

/// The reason why a name cannot be changed, as a lowercase fragment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RenameError(pub String);

impl Analysis {
    /// Returns the span of the name at an offset, if it can be renamed.
    pub fn renamable(&self, byte: usize) -> Result<Span, RenameError> {
        let refuse = |why: String| Err(RenameError(why));
        let Some(reference) = self.reference(byte) else {
            return refuse("nothing to rename here".to_string());
        };
        let word = self.model.sources.slice(reference.span);
        let Some(declared) = self.declaration(reference.meaning) else {
            return refuse(format!("`{word}` is a reserved name"));
        };
        let path = self.model.sources.path(declared.file);
        if declared.file != FILE {
            return refuse(format!("`{word}` is declared in `{path}`, and other playbooks may use it"));
        }
        let is_of_task = match reference.meaning {
            NameMeaning::Verb(_) | NameMeaning::Argument(..) => true,
            NameMeaning::Local(_) => {
                self.model.tree.tasks().flat_map(|task| &task.params).any(|(param, _)| param.name == declared)
            }
            _ => false,
        };
        match reference.meaning {
            NameMeaning::Module(_) => refuse(format!("`{word}` is a file")),
            _ if is_of_task && !self.model.is_playbook => {
                refuse(format!("this file is a module, and other playbooks may use `{word}`"))
            }
            _ => Ok(reference.span),
        }
    }

    /// Returns the spans to replace with the new name.
    pub fn rename(&self, byte: usize, name: &str, loader: &dyn Loader) -> Result<Vec<Span>, RenameError> {
        let refuse = |why: String| Err(RenameError(why));
        let span = self.renamable(byte)?;
        let verb = self.reference(byte).is_some_and(|r| matches!(r.meaning, NameMeaning::Verb(_)));
        let good = if verb { name.split(' ').all(is_name) } else { is_name(name) };
        if !good {
            return refuse(format!("`{name}` is not a valid name; use letters, digits, `_` and `-`"));
        }
        let mut places = self.references(span.start as usize);
        places.sort_by_key(|place| place.start);
        places.dedup();
        if places.iter().any(|place| place.file != FILE) {
            return refuse("this name is also used in another file".to_string());
        }
        let old = self.text();
        let mut text = String::with_capacity(old.len());
        let mut done = 0;
        for place in &places {
            text.push_str(&old[done..place.start as usize]);
            text.push_str(name);
            done = place.end as usize;
        }
        text.push_str(&old[done..]);
        let renamed = RenamedRootLoader { root: &self.root, text: &text, loader };
        let new = SemanticModel::for_editor(&self.root, &renamed, self.prelude);
        let meanings = |model: &SemanticModel| -> Vec<NameMeaning> {
            model.references.iter().filter(|r| r.span.file == FILE).map(|r| r.meaning).collect()
        };
        let errors = |model: &SemanticModel| {
            model.diagnostics.iter().filter(|d| d.severity == Severity::Error).count()
        };
        if errors(&new) > errors(&self.model) || meanings(&new) != meanings(&self.model) {
            return refuse(format!("`{name}` is already defined here"));
        }
        Ok(places)
    }
}

/// A loader that returns a different text for the root.
struct RenamedRootLoader<'t> {
    root: &'t str,
    text: &'t str,
    loader: &'t dyn Loader,
}

impl Loader for RenamedRootLoader<'_> {
    fn load(&self, path: &str) -> Result<String, LoadError> {
        if path == self.root { Ok(self.text.to_string()) } else { self.loader.load(path) }
    }

    fn shipped(&self) -> Vec<&'static str> {
        self.loader.shipped()
    }
}
