//! Decides where lines are broken and how they are indented. A line that fits is not broken. Other lines are
//! broken before each `name=value`, and then inside brackets.

use super::multiline_string::indented;
use super::output::{FormattedOutput, OutputPosition};
use super::spacing::{LineRole, needs_space};
use super::token_tree::{Block, BlockEntry, BracketGroup, Line, LinePiece};
use crate::lexer::{Token, TokenKind};

/// The maximum line width. A line can be longer only if it cannot be broken.
const WIDTH: usize = 120;
/// The indentation of a block.
const INDENT: usize = 2;
/// The indentation of a continuation line.
const CONTINUED: usize = 4;
/// The column of the values in the clauses of a native task.
const VALUES: usize = INDENT + "disrupts ".len();

/// Writes formatted lines.
#[derive(Default)]
pub(super) struct LineLayout<'t> {
    /// The output.
    pub(super) output: FormattedOutput<'t>,
    /// The previous token, if it is on the same line.
    before: Option<Token<'t>>,
    /// The number of open brackets.
    depth: usize,
    /// The indentation of the last line.
    indent: usize,
    /// Whether lines can exceed the maximum width, because they cannot be broken.
    wide: bool,
}

impl<'t> LineLayout<'t> {
    /// Writes an item, a clause or a statement.
    pub(super) fn line(&mut self, line: &Line<'t>, indent: usize, role: LineRole) {
        self.begin(indent);
        let mut pieces = line.pieces.as_slice();
        if matches!(role, LineRole::Clause | LineRole::Claims)
            && let [LinePiece::Token(word), values @ ..] = pieces
            && !values.is_empty()
        {
            self.put(*word, role);
            self.output.push(" ");
            self.output.pad(VALUES);
            self.before = None;
            pieces = values;
        }
        let start = self.output.position();
        let else_below =
            pieces.iter().any(|p| matches!(p, LinePiece::Token(t) if t.is("else") && t.breaks > 0));
        if else_below || !self.flat(pieces, role) {
            self.back(start);
            self.tall(pieces, indent, role);
        }
        if let Some(comment) = line.comment_after {
            self.output.comment(comment);
        }
    }

    /// Writes the comments among some entries, each on a separate line.
    pub(super) fn comments(&mut self, entries: &[BlockEntry<'t>], indent: usize) {
        for entry in entries {
            if let BlockEntry::Comment { text, .. } = entry {
                self.output.comment_line(indent, text);
            }
        }
    }

    /// Writes the contents of a block.
    fn body(&mut self, entries: &[BlockEntry<'t>], indent: usize) {
        for (i, entry) in entries.iter().enumerate() {
            if entry.has_blank_above() && i > 0 {
                self.output.line(0);
            }
            match entry {
                BlockEntry::Comment { text, .. } => self.output.comment_line(indent, text),
                BlockEntry::Line(line) => self.line(line, indent, LineRole::Plain),
            }
        }
    }

    /// Writes pieces on one line. Returns false if they do not fit. The output then ends with an incomplete
    /// line.
    fn flat(&mut self, pieces: &[LinePiece<'t>], role: LineRole) -> bool {
        for piece in pieces {
            match piece {
                LinePiece::Token(token) => self.put(*token, role),
                LinePiece::Group(group) => {
                    if group.commented {
                        return false;
                    }
                    self.put(group.open, role);
                    self.depth += 1;
                    let fits = self.flat(&group.pieces, role);
                    self.depth -= 1;
                    if !fits {
                        return false;
                    }
                    if let Some(close) = group.close {
                        self.put(close, role);
                    }
                }
                LinePiece::Block(block) => {
                    if !self.flat_block(block) {
                        return false;
                    }
                }
                LinePiece::Comment(_) => return false,
            }
            if self.output.column() > WIDTH && !self.wide {
                return false;
            }
        }
        true
    }

    /// Writes a piece that cannot be broken.
    fn whole(&mut self, piece: &LinePiece<'t>, role: LineRole) {
        let wide = std::mem::replace(&mut self.wide, true);
        self.flat(std::slice::from_ref(piece), role);
        self.wide = wide;
    }

    fn flat_block(&mut self, block: &Block<'t>) -> bool {
        match block.entries.as_slice() {
            [] if block.comment_after.is_none() => self.output.push_apart("{}"),
            [BlockEntry::Line(line)] if block.on_one_line => {
                self.output.push_apart("{ ");
                self.before = None;
                if !self.flat(&line.pieces, LineRole::Plain) {
                    return false;
                }
                self.output.push(" }");
            }
            _ => return false,
        }
        self.before = block.close;
        true
    }

    /// Writes pieces on several lines, with each block below its head.
    fn tall(&mut self, pieces: &[LinePiece<'t>], indent: usize, role: LineRole) {
        let mut rest = pieces;
        while !rest.is_empty() {
            let end = rest.iter().position(|p| matches!(p, LinePiece::Block(_))).unwrap_or(rest.len());
            let (head, blocks) = rest.split_at(end);
            let brace = if blocks.is_empty() { 0 } else { " {".len() };
            let position = self.output.position();
            let before = self.before;
            if !self.flat(head, role) || self.output.column() + brace > WIDTH {
                self.back(position);
                self.before = before;
                self.broken(head, indent, role, brace);
            }
            match blocks {
                [LinePiece::Block(block), more @ ..] => {
                    self.tall_block(block, indent);
                    rest = more;
                }
                _ => return,
            }
        }
    }

    fn tall_block(&mut self, block: &Block<'t>, indent: usize) {
        if block.entries.is_empty() && block.comment_after.is_none() {
            self.output.push_apart("{}");
        } else {
            self.output.push_apart("{");
            if let Some(comment) = block.comment_after {
                self.output.comment(comment);
            }
            self.body(&block.entries, indent + INDENT);
            self.begin(indent);
            self.output.push("}");
        }
        self.before = block.close;
    }

    /// Writes a head that does not fit on one line. Each `name=value` starts a new line. In lists of names,
    /// each line gets as many names as fit.
    fn broken(&mut self, head: &[LinePiece<'t>], indent: usize, role: LineRole, brace: usize) {
        let deeper = match (role, self.before) {
            // Only `else` can follow a block.
            (_, Some(_)) => indent,
            (LineRole::Claims, None) => VALUES,
            (_, None) => indent + CONTINUED,
        };

        let mut line_ends = false;
        let mut after_bracket = false;
        for (i, piece) in head.iter().enumerate() {
            let after_comma = i > 0 && head[i - 1].is(",");
            if let LinePiece::Comment(comment) = piece {
                self.comment(*comment, deeper, line_ends);
                line_ends = true;
                continue;
            }

            let breaks = match role {
                LineRole::Plain => {
                    let stays = after_bracket && self.fits(until_argument(&head[i..]), role, brace);
                    i > 0 && is_argument(&head[i..]) && !stays
                }
                LineRole::Uses | LineRole::Claims => {
                    after_comma && !self.fits(until_comma(&head[i..]), role, 0)
                }
                LineRole::Param | LineRole::Task | LineRole::Clause => false,
            };
            if line_ends || breaks {
                self.begin(deeper);
                line_ends = false;
            }

            after_bracket = false;
            match piece {
                LinePiece::Group(group) if is_breakable(group, role) => {
                    let stop = |n: &usize| {
                        is_argument(&head[*n..])
                            || matches!(&head[*n], LinePiece::Group(g) if is_breakable(g, role))
                    };
                    let end = (i + 1..head.len()).find(stop).unwrap_or(head.len());
                    let left = if end == head.len() { brace } else { 0 };
                    if self.fits(&head[i..end], role, left) {
                        self.whole(piece, role);
                    } else {
                        self.tall_group(group, role);
                        after_bracket = true;
                    }
                }
                LinePiece::Group(_) | LinePiece::Token(_) => self.whole(piece, role),
                LinePiece::Block(_) | LinePiece::Comment(_) => unreachable!("a head has no blocks"),
            }
        }
    }

    /// Writes a group with brackets, with one line for each value.
    fn tall_group(&mut self, group: &BracketGroup<'t>, role: LineRole) {
        let indent = self.indent;
        self.put(group.open, role);
        self.depth += 1;
        let comma = |p: &LinePiece<'_>| p.is(",") || p.is(";");
        let last = group.pieces.iter().rposition(|p| !p.is_comment());
        let is_list = (group.open.is("[") || group.open.is("{")) && group.pieces.iter().any(comma);
        let mut line_ends = true;
        for (i, piece) in group.pieces.iter().enumerate() {
            match piece {
                LinePiece::Comment(comment) => {
                    // The first line ends with the opening bracket, and a comment can follow it.
                    let has_ended = line_ends && i > 0 && group.pieces[i - 1].is_comment();
                    self.comment(*comment, indent + INDENT, has_ended);
                    line_ends = true;
                    continue;
                }
                LinePiece::Token(token) if comma(piece) => self.put(*token, role),
                LinePiece::Token(_) | LinePiece::Group(_) | LinePiece::Block(_) => {
                    if line_ends {
                        self.begin(indent + INDENT);
                    }
                    match piece {
                        LinePiece::Block(block) => self.tall_block(block, indent + INDENT),
                        LinePiece::Group(inner)
                            if is_breakable(inner, role) && !self.fits(&group.pieces[i..=i], role, 1) =>
                        {
                            self.tall_group(inner, role);
                        }
                        LinePiece::Group(_) | LinePiece::Token(_) | LinePiece::Comment(_) => {
                            self.whole(piece, role)
                        }
                    }
                }
            }
            line_ends = comma(piece);
            if is_list && Some(i) == last {
                self.output.push(",");
            }
        }
        self.depth -= 1;
        self.begin(indent);
        if let Some(close) = group.close {
            self.put(close, role);
        }
    }

    /// Writes a comment at the end of the line. If the comment was on a separate line in the source, it stays
    /// on a separate line.
    fn comment(&mut self, comment: Token<'t>, indent: usize, line_has_ended: bool) {
        if comment.breaks == 0 && !line_has_ended {
            self.output.comment(comment.text);
        } else {
            self.output.comment_line(indent, comment.text);
        }
    }

    /// Returns whether pieces fit on the current line with `left` columns to spare.
    fn fits(&mut self, pieces: &[LinePiece<'t>], role: LineRole, left: usize) -> bool {
        let position = self.output.position();
        let before = self.before;
        let depth = self.depth;
        let fits = self.flat(pieces, role) && self.output.column() + left <= WIDTH;
        self.output.back(position);
        self.before = before;
        self.depth = depth;
        fits
    }

    /// Returns the pieces formatted on one line, or `None` if they do not fit.
    pub(super) fn cell(&mut self, pieces: &[LinePiece<'t>], role: LineRole) -> Option<String> {
        let start = self.output.position();
        self.begin(0);
        let from = self.output.position();
        let text = self.flat(pieces, role).then(|| self.output.since(from).to_string());
        self.back(start);
        text
    }

    fn begin(&mut self, indent: usize) {
        self.output.line(indent);
        self.before = None;
        self.indent = indent;
    }

    fn back(&mut self, position: OutputPosition) {
        self.output.back(position);
        self.before = None;
    }

    fn put(&mut self, token: Token<'t>, role: LineRole) {
        if self.before.is_some_and(|before| needs_space(before, token, role, self.depth)) {
            self.output.push(" ");
        }
        match token.kind == TokenKind::Text && token.text.contains('\n') {
            true => self.output.push(&indented(token.text, self.indent)),
            false => self.output.push(token.text),
        }
        self.before = Some(token);
    }
}

/// Returns whether the pieces start with `name=`.
fn is_argument(pieces: &[LinePiece<'_>]) -> bool {
    matches!(pieces, [LinePiece::Token(name), LinePiece::Token(mark), ..]
        if name.kind == TokenKind::Word && mark.kind == TokenKind::Mark && mark.is("=") && !mark.space)
}

/// Returns whether a group can contain line breaks. This is the case if it has several values or a comment.
/// The brackets of types and claims are never broken.
fn is_breakable(group: &BracketGroup<'_>, role: LineRole) -> bool {
    let breaks = |p: &LinePiece<'_>| match p {
        LinePiece::Token(t) => t.is(",") || t.is(";"),
        LinePiece::Group(inner) => is_breakable(inner, role),
        LinePiece::Block(_) | LinePiece::Comment(_) => true,
    };
    let is_claim = matches!(role, LineRole::Claims | LineRole::Clause);
    group.commented || (!is_claim && group.pieces.iter().any(breaks))
}

/// Returns the first piece and the pieces after it, up to the next comment or `name=value`.
fn until_argument<'p, 't>(pieces: &'p [LinePiece<'t>]) -> &'p [LinePiece<'t>] {
    let stop = |n: &usize| is_argument(&pieces[*n..]) || pieces[*n].is_comment();
    let end = (1..pieces.len()).find(stop);
    &pieces[..end.unwrap_or(pieces.len())]
}

/// Returns the pieces up to and including the next comma.
fn until_comma<'p, 't>(pieces: &'p [LinePiece<'t>]) -> &'p [LinePiece<'t>] {
    let end = pieces.iter().position(|p| p.is(","));
    &pieces[..end.map_or(pieces.len(), |i| i + 1)]
}
