//! Edits that an editor can apply: the fixes of `kup check --fix`, either one at a time or all at once, and
//! the formatting of `kup fmt`.

use dsl::diagnostic::{Diagnostic, SourcePatch};
use dsl::source::Loader;
use dsl::span::{FileId, Span};
use ls_types::{
    CodeAction, CodeActionKind, CodeActionParams, DocumentFormattingParams, TextEdit, WorkspaceEdit,
};
use operations::one_line;
use operations::playbook::compile::PlaybookFiles;
use operations::playbook::fix::fix;

use super::diagnostic::diagnostic;
use super::document::Document;
use super::workspace::Workspace;

/// The kind of the code action that applies all certain fixes.
pub(crate) const FIX_ALL: &str = "source.fixAll.kup";

impl Workspace {
    /// Returns the fixes for the diagnostics in a range, and one action that fixes the whole document.
    pub(crate) fn code_actions(&self, params: CodeActionParams) -> Option<Vec<CodeAction>> {
        let (analysis, document) = self.document(&params.text_document)?;
        let (from, to) = (document.byte(params.range.start), document.byte(params.range.end));
        let only = params.context.only.as_ref();
        let wanted = |kind: &CodeActionKind| only.is_none_or(|all| all.iter().any(|one| includes(one, kind)));
        let own = analysis.diagnostics().iter().filter_map(|d| Some((d, d.patch.as_deref()?)));
        let own: Vec<(&Diagnostic, &SourcePatch)> = own.filter(|(_, p)| p.span.file == FileId(0)).collect();
        let mut actions = Vec::new();
        if wanted(&CodeActionKind::QUICKFIX) {
            let touches = |s: Span| s.start as usize <= to && from <= s.end as usize && s.file == FileId(0);
            for (d, patch) in own.iter().filter(|(d, _)| d.span.is_some_and(touches)) {
                let edit = TextEdit::new(document.range_of(patch.span), patch.with.clone());
                actions.push(CodeAction {
                    title: title(analysis.sources().slice(patch.span), &patch.with),
                    kind: Some(CodeActionKind::QUICKFIX),
                    diagnostics: Some(vec![diagnostic(d, document, self.related)]),
                    edit: Some(edits(document, vec![edit])),
                    is_preferred: Some(true),
                    ..CodeAction::default()
                });
            }
        }
        let all = CodeActionKind::from(FIX_ALL.to_string());
        if wanted(&all)
            && !own.is_empty()
            && let Some(edit) = changed(document, &self.fixed(document))
        {
            actions.push(CodeAction {
                title: "apply all safe fixes".to_string(),
                kind: Some(all),
                edit: Some(edits(document, vec![edit])),
                ..CodeAction::default()
            });
        }
        Some(actions)
    }

    /// Returns the text after applying the same fixes as `kup check --fix`.
    fn fixed(&self, document: &Document) -> String {
        let path = self.path(&document.uri);
        let others = self.files(&path);
        let check = |text: &str| {
            let unsaved = |of: &str| if of == path { Some(text.to_string()) } else { others.load(of).ok() };
            let files =
                PlaybookFiles { unsaved, libraries: &[], extensions: &[], project: Default::default() };
            dsl::check_any(&path, &files, stdlib::PRELUDE)
        };
        fix(document.text().to_string(), check).text
    }

    /// Returns the edit that formats a document, or `None` if the document has syntax errors.
    pub(crate) fn formatting(&self, params: DocumentFormattingParams) -> Option<Vec<TextEdit>> {
        let (_, document) = self.document(&params.text_document)?;
        let new = dsl::format(&self.path(&document.uri), document.text()).ok()?;
        Some(changed(document, &new).into_iter().collect())
    }
}

/// Returns whether a kind includes another one, as `source` includes `source.fixAll`.
fn includes(general: &CodeActionKind, kind: &CodeActionKind) -> bool {
    kind.as_str().strip_prefix(general.as_str()).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// Describes a fix.
fn title(was: &str, is: &str) -> String {
    match (one_line(was), one_line(is)) {
        (was, is) if was.is_empty() && is.is_empty() => "fix whitespace".to_string(),
        (was, is) if was.is_empty() => format!("write `{is}`"),
        (was, is) if is.is_empty() => format!("remove `{was}`"),
        (was, is) => format!("write `{is}` instead of `{was}`"),
    }
}

/// Returns the edit of the workspace for the edits of one document.
pub(super) fn edits(document: &Document, edits: Vec<TextEdit>) -> WorkspaceEdit {
    WorkspaceEdit::new([(document.uri.clone(), edits)].into())
}

/// Returns the smallest edit of whole lines that changes the document to a new text, or `None` if the texts
/// are equal. Other lines are not touched, so the cursor keeps its position.
fn changed(document: &Document, new: &str) -> Option<TextEdit> {
    let old = document.text();
    if old == new {
        return None;
    }
    let a: Vec<&str> = old.split_inclusive('\n').collect();
    let b: Vec<&str> = new.split_inclusive('\n').collect();
    let above = a.iter().zip(&b).take_while(|(a, b)| a == b).count();
    let (a, b) = (&a[above..], &b[above..]);
    let below = a.iter().rev().zip(b.iter().rev()).take_while(|(x, y)| x == y).count();
    let length = |lines: &[&str]| lines.iter().map(|line| line.len()).sum::<usize>();
    let end = old.len() - length(&a[a.len() - below..]);
    let start = end - length(&a[..a.len() - below]);
    let new_text = b[..b.len() - below].concat();
    Some(TextEdit { range: document.range(start, end), new_text })
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn only_the_lines_that_change_are_changed() {
        let uri: ls_types::Uri = "file:///a.kup".parse().unwrap();
        let texts = ["", "a\n", "a\nb\nc\n", "a\nB\nc\n", "a\nc\n", "a\nb\nb\nc", "ü\r\nb\n"];
        for old in texts {
            for new in texts {
                let mut document = Document::new(uri.clone(), 1, old.to_string());
                let Some(edit) = changed(&document, new) else {
                    assert_eq!(old, new);
                    continue;
                };
                let change = ls_types::TextDocumentContentChangeEvent {
                    range: Some(edit.range),
                    range_length: None,
                    text: edit.new_text,
                };
                document.change(2, vec![change]);
                assert_eq!(document.text(), new, "from {old:?}");
            }
        }
        let document = Document::new(uri, 1, "a\nb\nc\n".to_string());
        let edit = changed(&document, "a\nB\nc\n").unwrap();
        assert_eq!((edit.range.start.line, edit.range.end.line, edit.new_text.as_str()), (1, 2, "B\n"));
    }

    #[test]
    fn a_fix_says_what_it_does() {
        assert_eq!(title("drian", "drain"), "write `drain` instead of `drian`");
        assert_eq!(title("use std/etcd\n", ""), "remove `use std/etcd`");
        assert_eq!(title("\t", "  "), "fix whitespace");
    }
}
