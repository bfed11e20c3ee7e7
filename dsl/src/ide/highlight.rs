//! Syntax highlighting: the class of each word depends on its meaning, or on its form if the meaning is
//! unknown.

use super::{Analysis, FILE};
use crate::check::NameMeaning;
use crate::lexer::{TokenKind, is_version, tokens};
use crate::vocabulary::KEYWORDS;

/// A part of the text with its class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Highlight {
    /// The offset of the first byte.
    pub start: usize,
    /// The offset after the last byte.
    pub end: usize,
    /// The class, which determines the color.
    pub class: TokenClass,
    /// Whether this is the declaration of the name.
    pub declared: bool,
}

/// The class of a part of the text. The order is the same as in [`TokenClass::NAMES`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenClass {
    /// A keyword.
    Keyword,
    /// A verb or a function.
    Function,
    /// The name of an argument.
    Parameter,
    /// A parameter of the playbook or a local variable.
    Variable,
    /// A stage or a module.
    Namespace,
    /// A member of an enumeration, a set, a constant or a law.
    EnumMember,
    /// A fact or a field.
    Property,
    /// A type.
    Type,
    /// A number with or without a unit, a version.
    Number,
    /// A string.
    String,
    /// A comment.
    Comment,
}

impl TokenClass {
    /// The names of the classes in the Language Server Protocol.
    pub const NAMES: [&str; 11] = [
        "keyword",
        "function",
        "parameter",
        "variable",
        "namespace",
        "enumMember",
        "property",
        "type",
        "number",
        "string",
        "comment",
    ];
}

impl Analysis {
    /// Returns the highlighted parts of the file in source order. They do not overlap and do not span lines.
    pub fn highlights(&self) -> Vec<Highlight> {
        let text = self.text();
        let mut references = self.model.references.iter().filter(|r| r.span.file == FILE).peekable();
        let mut found: Vec<Highlight> = Vec::new();
        let mut done = 0;
        let mut paint = |from: usize, to: usize, class: TokenClass, declared: bool| {
            // Split the part at line breaks.
            let mut start = from;
            for line in text[from..to].split_inclusive('\n') {
                let end = start + line.trim_end_matches(['\n', '\r']).len();
                if end > start {
                    found.push(Highlight { start, end, class, declared });
                }
                start += line.len();
            }
        };
        for token in tokens(text, 0..text.len()) {
            let mut at = token.start.max(done);
            while let Some(reference) = references.next_if(|r| (r.span.start as usize) < token.end()) {
                let (start, end) = (reference.span.start as usize, reference.span.end as usize);
                // If a word has two meanings, use the first one.
                if start < at {
                    continue;
                }
                if matches!(token.kind, TokenKind::Text | TokenKind::OpenText) && at < start {
                    paint(at, start, TokenClass::String, false);
                }
                let is_declaration = self.declaration(reference.meaning) == Some(reference.span);
                paint(start, end, class(reference.meaning), is_declaration);
                at = end;
                done = end;
            }
            let class = match token.kind {
                TokenKind::Text | TokenKind::OpenText => TokenClass::String,
                TokenKind::Comment => TokenClass::Comment,
                TokenKind::Quantity => TokenClass::Number,
                TokenKind::Word if is_version(token.text) => TokenClass::Number,
                TokenKind::Word if KEYWORDS.doc(token.text).is_some() => TokenClass::Keyword,
                TokenKind::Word | TokenKind::Infix | TokenKind::Mark => continue,
            };
            if at < token.end() {
                paint(at, token.end(), class, false);
            }
        }
        found
    }
}

fn class(meaning: NameMeaning) -> TokenClass {
    match meaning {
        NameMeaning::Verb(_) | NameMeaning::Function => TokenClass::Function,
        NameMeaning::Argument(..) | NameMeaning::Option => TokenClass::Parameter,
        NameMeaning::Param(_) | NameMeaning::Local(_) => TokenClass::Variable,
        NameMeaning::Stage(_) | NameMeaning::Module(_) => TokenClass::Namespace,
        NameMeaning::Member | NameMeaning::Set | NameMeaning::Constant | NameMeaning::Law => {
            TokenClass::EnumMember
        }
        NameMeaning::Fact | NameMeaning::Field => TokenClass::Property,
        NameMeaning::Type => TokenClass::Type,
    }
}
