//! Groups tokens into lines, bracketed groups and blocks. All brackets match, because only text without
//! syntax errors is formatted. This module knows very few keywords, so it also works for new syntax.

use crate::lexer::{Token, TokenKind};
use crate::vocabulary::CLAIMS;

/// An entry of a file or a block.
pub(super) enum BlockEntry<'t> {
    /// A comment on a separate line.
    Comment {
        /// The text with its `#`.
        text: &'t str,
        /// Whether there is an empty line above it.
        blank_above: bool,
    },
    /// An item, a clause or a statement.
    Line(Line<'t>),
}

impl BlockEntry<'_> {
    pub(super) fn has_blank_above(&self) -> bool {
        let (BlockEntry::Comment { blank_above, .. } | BlockEntry::Line(Line { blank_above, .. })) = self;
        *blank_above
    }
}

/// An item, a clause or a statement, with all lines of its blocks.
pub(super) struct Line<'t> {
    pub(super) pieces: Vec<LinePiece<'t>>,
    /// The comment at the end of the line.
    pub(super) comment_after: Option<&'t str>,
    /// Whether there is an empty line above it.
    pub(super) blank_above: bool,
    /// Whether the line is not indented.
    pub(super) flush: bool,
}

/// A part of a line. Most parts are tokens, so the others are boxed.
pub(super) enum LinePiece<'t> {
    /// A word, a value or a punctuation mark.
    Token(Token<'t>),
    /// A group in brackets.
    Group(Box<BracketGroup<'t>>),
    /// A block in braces.
    Block(Box<Block<'t>>),
    /// A comment that is not at the end of the statement.
    Comment(Token<'t>),
}

impl LinePiece<'_> {
    /// Returns whether the piece is this mark or word.
    pub(super) fn is(&self, text: &str) -> bool {
        matches!(self, LinePiece::Token(token) if token.is(text))
    }

    pub(super) fn is_comment(&self) -> bool {
        matches!(self, LinePiece::Comment(_))
    }
}

/// `( ... )`, `[ ... ]`, or the `{ ... }` of a record value or a record type
pub(super) struct BracketGroup<'t> {
    /// The opening bracket.
    pub(super) open: Token<'t>,
    /// The pieces between the brackets, without a trailing comma.
    pub(super) pieces: Vec<LinePiece<'t>>,
    /// The closing bracket.
    pub(super) close: Option<Token<'t>>,
    /// Whether the group contains a comment.
    pub(super) commented: bool,
}

/// `{ ... }`
pub(super) struct Block<'t> {
    /// The comment after the `{`.
    pub(super) comment_after: Option<&'t str>,
    pub(super) entries: Vec<BlockEntry<'t>>,
    /// Whether the whole block is on one line.
    pub(super) on_one_line: bool,
    /// The `}`.
    pub(super) close: Option<Token<'t>>,
}

/// Builds the tree of a file.
pub(super) fn token_tree<'t>(tokens: &[Token<'t>]) -> Vec<BlockEntry<'t>> {
    let mut reader = TokenReader { tokens, at: 0, depth: 0 };
    let mut entries = Vec::new();
    while reader.at < tokens.len() {
        let before = reader.at;
        reader.entries(&mut entries);
        if reader.at == before {
            // An unmatched `}`, which does not occur in valid text, becomes a separate line.
            let token = tokens[reader.at];
            reader.at += 1;
            let pieces = vec![LinePiece::Token(token)];
            entries.push(BlockEntry::Line(Line {
                pieces,
                comment_after: None,
                blank_above: false,
                flush: true,
            }));
        }
    }
    entries
}

/// Returns whether a value or a type must follow a piece of a line.
fn is_value(last: Option<&LinePiece<'_>>) -> bool {
    let before = ["=", ":", ",", "in", "if", "when", "and", "or", "not", "where", "gives"];
    matches!(last, Some(LinePiece::Token(t)) if t.kind == TokenKind::Infix || before.iter().any(|word| t.is(word)))
}

struct TokenReader<'r, 't> {
    tokens: &'r [Token<'t>],
    at: usize,
    /// The number of open blocks.
    depth: usize,
}

impl<'t> TokenReader<'_, 't> {
    fn peek(&self) -> Option<Token<'t>> {
        self.tokens.get(self.at).copied()
    }

    /// Reads the next token if it meets a condition.
    fn next_if(&mut self, is_wanted: impl Fn(&Token<'t>) -> bool) -> Option<Token<'t>> {
        let token = self.peek().filter(is_wanted)?;
        self.at += 1;
        Some(token)
    }

    /// Reads the comment at the end of the current line, if there is one.
    fn comment_after(&mut self) -> Option<&'t str> {
        self.next_if(|token| token.kind == TokenKind::Comment && token.breaks == 0).map(|token| token.text)
    }

    /// Reads lines up to a `}` or the end of the text.
    fn entries(&mut self, entries: &mut Vec<BlockEntry<'t>>) {
        while let Some(token) = self.peek().filter(|token| !token.is("}")) {
            if token.kind == TokenKind::Comment {
                self.at += 1;
                entries.push(BlockEntry::Comment { text: token.text, blank_above: token.breaks > 1 });
            } else {
                entries.push(BlockEntry::Line(self.line(token)));
            }
        }
    }

    fn line(&mut self, first: Token<'t>) -> Line<'t> {
        let mut line = Line {
            // Most lines have at most eight pieces.
            pieces: Vec::with_capacity(8),
            comment_after: None,
            blank_above: first.breaks > 1,
            flush: first.flush,
        };
        while let Some(token) = self.peek().filter(|token| !token.is("}")) {
            if token.kind == TokenKind::Comment {
                let end = self.tokens[self.at..].iter().position(|t| t.kind != TokenKind::Comment);
                let next = end.map(|n| self.at + n);
                if next.is_some_and(|next| self.continues(next, &line.pieces)) {
                    while let Some(comment) = self.next_if(|t| t.kind == TokenKind::Comment) {
                        line.pieces.push(LinePiece::Comment(comment));
                    }
                    continue;
                }
                line.comment_after = self.comment_after();
                break;
            }
            let opens_task = token.is("{") && first.is("task");
            let is_new = token.breaks > 0 && !opens_task && !self.continues(self.at, &line.pieces);
            if !line.pieces.is_empty() && (is_new || self.ends_header(&line.pieces, token)) {
                break;
            }
            let mut piece = self.piece(token, token.text == "{" && is_value(line.pieces.last()));
            if first.is("let")
                && let LinePiece::Token(mark) = &mut piece
                && mark.is("=")
                && !line.pieces.iter().any(|piece| piece.is("="))
            {
                // This `=` assigns a result and does not name an argument.
                mark.kind = TokenKind::Infix;
            }
            line.pieces.push(piece);
        }
        line
    }

    /// Returns whether the token at `next`, which is the first of its line, continues the previous line.
    fn continues(&self, next: usize, pieces: &[LinePiece<'t>]) -> bool {
        let token = self.tokens[next];
        let argument =
            token.kind == TokenKind::Word && self.tokens.get(next + 1).is_some_and(|t| t.is("=") && !t.space);
        match pieces.iter().rev().find(|p| !p.is_comment()) {
            Some(LinePiece::Token(last)) => last.is(",") || argument,
            Some(LinePiece::Block(_)) => token.is("else"),
            Some(LinePiece::Group(_)) => argument,
            Some(LinePiece::Comment(_)) | None => false,
        }
    }

    /// Returns whether a claim of a task begins, or the block after its claims. Each of them gets its own line.
    fn ends_header(&self, pieces: &[LinePiece<'t>], token: Token<'t>) -> bool {
        if self.depth != 0 {
            return false;
        }
        let [LinePiece::Token(first), .., last] = pieces else { return false };
        let is_claim = CLAIMS.contains(&token.text) && matches!(last, LinePiece::Group(_));
        let is_block = token.is("{") && !(is_value(Some(last)) && self.begins_record(self.at + 1));
        first.is("task") && is_claim || CLAIMS.contains(&first.text) && is_block
    }

    /// Returns whether the opening brace before a position starts a record: a field or a closing brace follows.
    fn begins_record(&self, at: usize) -> bool {
        let mut next = self.tokens[at..].iter().filter(|t| t.kind != TokenKind::Comment);
        match (next.next(), next.next()) {
            (Some(close), _) if close.is("}") => true,
            (Some(name), Some(mark)) => name.kind == TokenKind::Word && mark.is(":"),
            _ => false,
        }
    }

    /// Reads a piece. If a value is expected, braces belong to a record.
    fn piece(&mut self, token: Token<'t>, is_value: bool) -> LinePiece<'t> {
        self.at += 1;
        match token.text {
            "(" | "[" => LinePiece::Group(Box::new(self.group(token))),
            "{" if is_value && self.begins_record(self.at) => LinePiece::Group(Box::new(self.group(token))),
            "{" => LinePiece::Block(Box::new(self.block())),
            _ => LinePiece::Token(token),
        }
    }

    fn group(&mut self, open: Token<'t>) -> BracketGroup<'t> {
        let mut group = BracketGroup { open, pieces: Vec::new(), close: None, commented: false };
        while let Some(token) = self.peek() {
            match token.text {
                "}" if !group.open.is("{") => return group,
                ")" | "]" | "}" => {
                    self.at += 1;
                    group.close = Some(token);
                    break;
                }
                "," | ";" => {
                    self.at += 1;
                    // Put the comma directly after its value, and the comment after the comma.
                    let end = group.pieces.iter().rposition(|p| !p.is_comment());
                    group.pieces.insert(end.map_or(0, |i| i + 1), LinePiece::Token(token));
                }
                _ if token.kind == TokenKind::Comment => {
                    self.at += 1;
                    group.commented = true;
                    group.pieces.push(LinePiece::Comment(token));
                }
                _ => {
                    let piece = self.piece(token, true);
                    group.commented |= matches!(&piece, LinePiece::Group(inner) if inner.commented);
                    group.pieces.push(piece);
                }
            }
        }
        let last = group.pieces.iter().rposition(|p| !p.is_comment());
        if let Some(last) = last
            && (group.open.is("[") || group.open.is("{"))
            && group.pieces[last].is(",")
        {
            group.pieces.remove(last);
        }
        group
    }

    fn block(&mut self) -> Block<'t> {
        let start = self.at;
        let comment_after = self.comment_after();
        let mut entries = Vec::new();
        self.depth += 1;
        self.entries(&mut entries);
        self.depth -= 1;
        let close = self.next_if(|token| token.is("}"));
        let on_one_line = self.tokens[start..self.at].iter().all(|t| t.breaks == 0 && !t.text.contains('\n'));
        Block { comment_after, entries, on_one_line, close }
    }
}
