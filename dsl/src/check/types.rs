//! Resolves the types that a file writes, such as `[version]` or `a | b`.

use super::{Checker, NameMeaning};
use crate::ast;
use crate::diagnostic::Diagnostic;
use crate::messages::PlaybookProblem;
use crate::span::Span;
use crate::synonyms;
use crate::value::Type;
use crate::vocabulary::type_names;

impl Checker<'_> {
    /// Resolves a written type.
    pub(super) fn ty(&mut self, written: &ast::Type) -> Option<Type> {
        let ty = match &written.kind {
            ast::TypeKind::List(of) => Type::List(Box::new(self.ty(of)?)),
            ast::TypeKind::Record(written) => {
                let mut fields: Vec<(String, Type)> = Vec::with_capacity(written.len());
                for (name, ty) in written {
                    let ty = self.ty(ty)?;
                    let text = self.text(*name);
                    if fields.iter().any(|(known, _)| known == text) {
                        self.duplicate("field", *name);
                    } else {
                        fields.push((text.to_string(), ty));
                    }
                }
                Type::Record(fields)
            }
            // One word is the name of a type. Several words are the members of a choice: `a | b`.
            ast::TypeKind::Words(words) if words.len() == 1 => {
                let name = self.name(words[0], NameMeaning::Type);
                self.keep(Type::named(name).ok_or_else(|| unknown_type(name, words[0])))?
            }
            ast::TypeKind::Words(words) => {
                let mut members: Vec<String> = Vec::with_capacity(words.len());
                for word in words {
                    let text = self.text(*word);
                    if members.iter().any(|known| known == text) {
                        self.duplicate("word", *word);
                    } else {
                        members.push(text.to_string());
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
    let problem = PlaybookProblem::UnknownType(name).at(span);
    match synonyms::TYPES.translate(name) {
        Some(equivalent) => problem.did_you_mean(equivalent).replace(Some(equivalent)),
        None => problem.suggest(name, type_names()),
    }
}
