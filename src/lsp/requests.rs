//! Answers the requests of the editor. Each method converts the position to a byte offset, asks the analysis, and
//! converts the byte offsets in the result to positions.

use std::collections::{BTreeMap, BTreeSet};

use dsl::ide::{Analysis, Completion, CompletionKind, OutlineItem, OutlineKind, RenameError};
use dsl::span::{FileId, Span};
use ls_types::{
    CompletionItem, CompletionItemKind, DocumentSymbol, DocumentSymbolParams, Documentation, Hover,
    HoverContents, Location, MarkupContent, MarkupKind, Range, ReferenceParams, RenameParams, SemanticToken,
    SemanticTokens, SemanticTokensParams, SymbolKind, TextDocumentPositionParams, TextEdit, WorkspaceEdit,
};

use super::code_actions::edits;
use super::document::Document;
use super::workspace::Workspace;

/// The answer to a request about renaming. It is `None` if the document is not open.
type RenameResult<T> = Result<Option<T>, RenameError>;

impl Workspace {
    /// Returns an open document with its analysis, and the byte offset of a position in it.
    fn position(&self, at: &TextDocumentPositionParams) -> Option<(&Analysis, &Document, usize)> {
        let (analysis, document) = self.document(&at.text_document)?;
        Some((analysis, document, document.byte(at.position)))
    }

    /// Describes the word at a position.
    pub(crate) fn hover(&self, at: TextDocumentPositionParams) -> Option<Hover> {
        let (analysis, document, byte) = self.position(&at)?;
        let hover = analysis.hover(byte)?;
        let contents = HoverContents::Markup(markdown(hover.text));
        Some(Hover { contents, range: Some(document.range_of(hover.span)) })
    }

    /// Returns the completions for a position.
    pub(crate) fn completion(&self, at: TextDocumentPositionParams) -> Option<Vec<CompletionItem>> {
        let (analysis, document, byte) = self.position(&at)?;
        let item = |(rank, Completion { label, kind, detail, doc, start, .. })| CompletionItem {
            kind: Some(item_kind(kind)),
            detail: (!detail.is_empty()).then_some(detail),
            documentation: (!doc.is_empty()).then(|| Documentation::MarkupContent(markdown(doc))),
            sort_text: Some(format!("{rank:04}")),
            filter_text: Some(label.clone()),
            text_edit: Some(TextEdit::new(document.range(start, byte), label.clone()).into()),
            label,
            ..CompletionItem::default()
        };
        Some(analysis.complete(byte).into_iter().enumerate().map(item).collect())
    }

    /// Returns the declaration of the name at a position.
    pub(crate) fn definition(&self, at: TextDocumentPositionParams) -> Option<Location> {
        let (analysis, _, byte) = self.position(&at)?;
        let (_, declared) = analysis.definition(byte)?;
        Some(self.source(analysis, declared.file)?.location(declared))
    }

    /// Returns all references to the name at a position, in all open documents and the modules that they use.
    pub(crate) fn references(&self, params: ReferenceParams) -> Option<Vec<Location>> {
        let (analysis, _, byte) = self.position(&params.text_document_position)?;
        let (_, Span { file, start, end }) = analysis.definition(byte)?;
        let path = analysis.sources().path(file);
        // A module that is used by two open documents is read twice, so remove duplicates.
        let mut skipped =
            BTreeSet::from_iter((!params.context.include_declaration).then_some((path, start, end)));
        let mut all = Vec::new();
        for analysis in self.analyses.values() {
            let mut documents = BTreeMap::new();
            for span in analysis.references_to(path, start, end) {
                if skipped.insert((analysis.sources().path(span.file), span.start, span.end)) {
                    let document =
                        documents.entry(span.file).or_insert_with(|| self.source(analysis, span.file));
                    all.extend(document.as_ref().map(|document| document.location(span)));
                }
            }
        }
        Some(all)
    }

    /// Returns the range of the name at a position, if it can be renamed.
    pub(crate) fn prepare_rename(&self, at: TextDocumentPositionParams) -> RenameResult<Range> {
        let Some((analysis, document, byte)) = self.position(&at) else { return Ok(None) };
        Ok(Some(document.range_of(analysis.renamable(byte)?)))
    }

    /// Returns the edits that rename a declaration.
    pub(crate) fn rename(&self, params: RenameParams) -> RenameResult<WorkspaceEdit> {
        let RenameParams { text_document_position: at, new_name, .. } = params;
        let Some((analysis, document, byte)) = self.position(&at) else { return Ok(None) };
        let spans = analysis.rename(byte, &new_name, &self.files(analysis.sources().path(FileId(0))))?;
        let edit = |span| TextEdit::new(document.range_of(span), new_name.clone());
        Ok(Some(edits(document, spans.into_iter().map(edit).collect())))
    }

    /// Returns the outline of a document.
    pub(crate) fn symbols(&self, params: DocumentSymbolParams) -> Option<Vec<DocumentSymbol>> {
        let (analysis, document) = self.document(&params.text_document)?;
        Some(analysis.outline().into_iter().map(|symbol| document_symbol(document, symbol)).collect())
    }

    /// Returns the syntax highlighting of a document.
    pub(crate) fn semantic_tokens(&self, params: SemanticTokensParams) -> Option<SemanticTokens> {
        let (analysis, document) = self.document(&params.text_document)?;
        let (mut line, mut column) = (0, 0);
        let mut data = Vec::new();
        for piece in analysis.highlights() {
            let Range { start, end } = document.range(piece.start, piece.end);
            data.push(SemanticToken {
                delta_line: start.line - line,
                delta_start: if start.line == line { start.character - column } else { start.character },
                length: end.character - start.character,
                token_type: piece.class as u32,
                token_modifiers_bitset: u32::from(piece.declared),
            });
            (line, column) = (start.line, start.character);
        }
        Some(SemanticTokens { result_id: None, data })
    }
}

fn markdown(value: String) -> MarkupContent {
    MarkupContent { kind: MarkupKind::Markdown, value }
}

#[expect(deprecated, reason = "a field of the protocol that must be there and is not used")]
fn document_symbol(document: &Document, symbol: OutlineItem) -> DocumentSymbol {
    let inside: Vec<_> = symbol.children.into_iter().map(|child| document_symbol(document, child)).collect();
    DocumentSymbol {
        // The protocol does not allow an empty name, but a title can be empty while the user types.
        name: if symbol.name.is_empty() { "(no name)".to_string() } else { symbol.name },
        detail: None,
        kind: match symbol.kind {
            OutlineKind::Playbook => SymbolKind::FILE,
            OutlineKind::Param => SymbolKind::VARIABLE,
            OutlineKind::Stage => SymbolKind::NAMESPACE,
            OutlineKind::Task => SymbolKind::FUNCTION,
            OutlineKind::Each => SymbolKind::ARRAY,
            OutlineKind::Handler => SymbolKind::EVENT,
            OutlineKind::Test => SymbolKind::METHOD,
        },
        tags: None,
        deprecated: None,
        range: document.range_of(symbol.span),
        selection_range: document.range_of(symbol.name_span),
        children: Some(inside).filter(|inside| !inside.is_empty()),
    }
}

fn item_kind(sort: CompletionKind) -> CompletionItemKind {
    match sort {
        CompletionKind::Verb | CompletionKind::Function => CompletionItemKind::FUNCTION,
        CompletionKind::Argument => CompletionItemKind::FIELD,
        CompletionKind::Variable => CompletionItemKind::VARIABLE,
        CompletionKind::Member => CompletionItemKind::ENUM_MEMBER,
        CompletionKind::Fact => CompletionItemKind::PROPERTY,
        CompletionKind::Constant => CompletionItemKind::CONSTANT,
        CompletionKind::Module | CompletionKind::Stage => CompletionItemKind::MODULE,
        CompletionKind::Type => CompletionItemKind::CLASS,
        CompletionKind::Keyword => CompletionItemKind::KEYWORD,
        CompletionKind::Example => CompletionItemKind::VALUE,
    }
}
