//! Finds the declaration of a name, and the references to it.

use super::Analysis;
use crate::check::{NameMeaning, Reference};
use crate::span::{FileId, Span};

impl Analysis {
    /// Returns the span of the name at an offset, and the span of its declaration.
    pub fn definition(&self, byte: usize) -> Option<(Span, Span)> {
        let reference = self.reference(byte)?;
        Some((reference.span, self.declaration(reference.meaning)?))
    }

    /// Returns all references to the name at an offset, including its declaration, in all files that were
    /// read.
    pub fn references(&self, byte: usize) -> Vec<Span> {
        self.definition(byte).map_or_else(Vec::new, |(_, declaration)| self.references_of(declaration))
    }

    /// Returns all references to the declaration at a position in any file.
    pub fn references_to(&self, path: &str, start: u32, end: u32) -> Vec<Span> {
        let sources = &self.model.sources;
        let file = sources.files().find(|file| sources.path(*file) == path);
        file.map_or_else(Vec::new, |file| self.references_of(Span { file, start, end }))
    }

    fn references_of(&self, declaration: Span) -> Vec<Span> {
        let is_one = |r: &&Reference| self.declaration(r.meaning) == Some(declaration);
        self.model.references.iter().filter(is_one).map(|r| r.span).collect()
    }

    /// Returns the position of a declaration.
    pub(super) fn declaration(&self, of: NameMeaning) -> Option<Span> {
        let model = &self.model;
        match of {
            NameMeaning::Verb(id) => Some(model.declarations.get(id as usize)?.name()),
            NameMeaning::Argument(id, param) => Some(model.task_param(id, param)?.name),
            NameMeaning::Param(id) => Some(model.params.get(id as usize)?.span),
            NameMeaning::Local(id) => Some(model.locals.get(id as usize)?.span),
            NameMeaning::Stage(id) => model.stages.get(id as usize).copied(),
            NameMeaning::Module(file) => Some(Span { file: FileId(file), start: 0, end: 0 }),
            NameMeaning::Member
            | NameMeaning::Fact
            | NameMeaning::Field
            | NameMeaning::Set
            | NameMeaning::Constant
            | NameMeaning::Function
            | NameMeaning::Option
            | NameMeaning::Law
            | NameMeaning::Type => None,
        }
    }
}
