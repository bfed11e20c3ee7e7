//! Describes the name at a position in a few lines of Markdown.

use super::completion_context::item_start;
use super::{Analysis, FILE};
use crate::ast;
use crate::check::{NameMeaning, SemanticModel};
use crate::lexer::tokens;
use crate::program::{BuiltInNodeSet, Func};
use crate::span::{FileId, Span};
use crate::value::Type;
use crate::vocabulary::{CONSTANTS, KEYWORDS, fact, fact_example, option_doc};

/// The description of a word.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hover {
    /// The span of the word.
    pub span: Span,
    /// The description, in Markdown.
    pub text: String,
}

impl Analysis {
    /// Describes the word at a byte offset of the file.
    pub fn hover(&self, byte: usize) -> Option<Hover> {
        let Some(reference) = self.reference(byte) else { return self.hover_keyword(byte) };
        let text = self.describe(reference.meaning, self.model.sources.slice(reference.span))?;
        Some(Hover { span: reference.span, text })
    }

    /// Describes a meaning in Markdown.
    pub(super) fn describe(&self, meaning: NameMeaning, word: &str) -> Option<String> {
        let model = &self.model;
        Some(match meaning {
            NameMeaning::Verb(id) => {
                let task = model.tasks().get(id as usize)?;
                let doc = if task.doc.is_empty() { String::new() } else { format!("\n{}\n", task.doc) };
                let header = header(model, model.declarations.get(id as usize)?);
                format!("{}{doc}\n*{}*", code(&header), task.module)
            }
            NameMeaning::Argument(id, at) => {
                let written = model.sources.slice(model.task_param(id, at)?.span);
                format!("{}\nof `{}`", code(written), model.tasks().get(id as usize)?.name)
            }

            NameMeaning::Param(id) => {
                let param = model.params.get(id as usize)?;
                let line = model.sources.text(param.span.file)[param.span.end as usize..]
                    .lines()
                    .next()
                    .unwrap_or_default();
                let rest = line.split('#').next().unwrap_or_default().trim_end();
                let doc = if param.doc.is_empty() { String::new() } else { format!("\n{}", param.doc) };
                let keyword = if param.definition.is_some() { "let" } else { "param" };
                format!("{}{doc}", code(&format!("{keyword} {}{rest}", param.name)))
            }
            NameMeaning::Local(id) => {
                let local = model.locals.get(id as usize)?;
                code(&format!("{}: {}", local.name, local.ty))
            }
            NameMeaning::Stage(_) => code(&format!("stage {word}")),
            NameMeaning::Module(file) => {
                let path = model.sources.path(FileId(file));
                let own = model.tasks().iter().filter(|task| task.module == path);
                let lines: Vec<String> =
                    own.map(|task| format!("- `{}`: {}\n", task.name, first_sentence(&task.doc))).collect();
                format!("verbs in `{path}`:\n\n{}", lines.concat())
            }

            NameMeaning::Fact => {
                let fact = code(&format!("{word}: {}", fact(word)?));
                format!("{fact}\na node fact, read at plan time{}", fact_example(word))
            }
            NameMeaning::Set => {
                format!("{}\n{}", code(&format!("{word}: nodes")), BuiltInNodeSet::named(word)?.doc())
            }
            NameMeaning::Constant => CONSTANTS.doc(word)?.to_string(),
            NameMeaning::Function => Func::named(word)?.entry().doc.to_string(),
            NameMeaning::Option => option_doc(word)?.to_string(),
            NameMeaning::Type => format!("a type, for example `{}`", Type::named(word)?.example()),
            NameMeaning::Law => "a law that is disabled here".to_string(),
            NameMeaning::Member | NameMeaning::Field => return None,
        })
    }

    fn hover_keyword(&self, byte: usize) -> Option<Hover> {
        let text = self.text();
        let byte = text.floor_char_boundary(byte.min(text.len()));
        let end = text[byte..].find('\n').map_or(text.len(), |at| byte + at);
        let tokens = tokens(text, item_start(text, byte)..end);
        let token = tokens.iter().find(|t| t.start <= byte && byte < t.end())?;
        let doc = KEYWORDS.doc(token.text)?;
        let span = Span { file: FILE, start: token.start as u32, end: token.end() as u32 };
        Some(Hover { span, text: format!("`{}`: {doc}", token.text) })
    }
}

/// Puts kup code into a fenced code block.
fn code(lines: &str) -> String {
    format!("```kup\n{lines}\n```\n")
}

/// Returns the header of a task as written, with its clauses. It ends before the body.
fn header(model: &SemanticModel, task: &ast::Task) -> String {
    let text = model.sources.text(task.name().file);
    let start = task.start as usize;
    if let ast::TaskBody::Block(block) = &task.body
        && !task.clauses.is_empty()
    {
        return text[start..block.span.start as usize].trim_end().to_string();
    }
    // The closing parenthesis can be on a separate line.
    let params = match task.params.last().map(|(last, _)| last.span.end as usize) {
        None => task.name().end as usize,
        Some(end) => text[end..].find(')').map_or(end, |at| end + at),
    };
    let end = text[params..].find('\n').map_or(text.len(), |at| params + at);
    let line = &text[start..end];
    let below = &text[end..];
    if !line.starts_with("native") {
        let body = text[params..end].find('{').map_or(end, |at| params + at);
        return text[start..body].trim_end().to_string();
    }
    let clauses = below.lines().skip(1).take_while(|l| l.starts_with([' ', '\t']));
    let lines: Vec<&str> = std::iter::once(line).chain(clauses).map(str::trim_end).collect();
    lines.join("\n")
}

/// Returns the first sentence of a doc comment.
fn first_sentence(doc: &str) -> String {
    let line = doc.split_whitespace().collect::<Vec<_>>().join(" ");
    let end = line.find(". ").unwrap_or(line.len());
    line[..end].trim_end_matches('.').to_string()
}
