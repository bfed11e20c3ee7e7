//! Diagnostics: a stable code, a position and a suggestion. This module holds only the data; the binary
//! prints it.

use crate::similar_names::{certain, nearest};
use crate::span::Span;

/// One problem that was found in a text.
#[derive(Clone, Debug, PartialEq)]
pub struct Diagnostic {
    /// A stable code such as `K0203`.
    pub code: &'static str,
    /// The severity.
    pub severity: Severity,
    /// A lowercase fragment without a final period. Text of the user is in backticks.
    pub message: String,
    /// The text to underline. `None` if the diagnostic is about the whole text.
    pub span: Option<Span>,
    /// A few words that are printed next to the underlined text. Empty if there is no span.
    pub label: String,
    /// Suggestions, each a sentence fragment such as ``did you mean `drain`?``.
    pub hints: Vec<String>,
    /// The edit that fixes the problem, if there is exactly one.
    pub patch: Option<Box<SourcePatch>>,
}

/// A patch: replaces a part of the text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourcePatch {
    /// The text to replace.
    pub span: Span,
    /// The replacement.
    pub with: String,
}

impl Diagnostic {
    /// Sets the words next to the underlined text.
    pub(crate) fn label(self, label: impl Into<String>) -> Diagnostic {
        Diagnostic { label: label.into(), ..self }
    }

    /// Adds a suggestion.
    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Diagnostic {
        self.hints.push(hint.into());
        self
    }

    /// Adds the edit that fixes the problem.
    pub(crate) fn fix(self, span: Span, with: impl Into<String>) -> Diagnostic {
        Diagnostic { patch: Some(Box::new(SourcePatch { span, with: with.into() })), ..self }
    }

    /// Adds an edit that deletes a text, if it is known.
    pub(crate) fn delete(self, text: Option<Span>) -> Diagnostic {
        Diagnostic { patch: text.map(|span| Box::new(SourcePatch { span, with: String::new() })), ..self }
    }

    /// Adds an edit that replaces the underlined text, if a replacement is known.
    pub(crate) fn replace(self, with: Option<&str>) -> Diagnostic {
        match (self.span, with) {
            (Some(span), Some(with)) => self.fix(span, with),
            (Some(_) | None, _) => self,
        }
    }

    /// Replaces all suggestions by this one.
    pub(crate) fn only_hint(self, hint: impl Into<String>) -> Diagnostic {
        Diagnostic { hints: vec![hint.into()], ..self }
    }

    /// Suggests a name instead of the underlined one. It replaces all other hints.
    pub(crate) fn did_you_mean(self, name: &str) -> Diagnostic {
        self.only_hint(format!("did you mean `{name}`?"))
    }

    /// Does the same as [`Self::did_you_mean`] if there is a name.
    pub(crate) fn or_did_you_mean(self, name: Option<&str>) -> Diagnostic {
        name.into_iter().fold(self, Diagnostic::did_you_mean)
    }

    /// Suggests the known name that is most similar to the underlined one, if there is one. A name that is
    /// certainly meant also becomes the fix.
    pub(crate) fn suggest<'n>(
        self,
        name: &str,
        known: impl IntoIterator<Item = &'n str, IntoIter: Clone>,
    ) -> Diagnostic {
        let known = known.into_iter();
        self.replace(certain(name, known.clone())).or_did_you_mean(nearest(name, known))
    }
}

/// The severity of a diagnostic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The playbook can run, but probably does not do what the author intended.
    Warning,
    /// The playbook cannot run.
    Error,
}
