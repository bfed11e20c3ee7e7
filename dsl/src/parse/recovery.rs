//! Parses the blocks of broken statements and items, so that the errors in them are reported too.

use pest::Parser;
use pest::iterators::Pair;

use super::ast_builder::AstBuilder;
use super::foreign_syntax::outside;
use super::marks::{BracketScanner, parser_input};
use super::syntax_error::{begins_item, first_word};
use super::{Grammar, Rule};
use crate::ast::{Block, Item, Step, Stmt};
use crate::code;
use crate::lexer::{TokenKind, first, tokens};
use crate::span::Span;

/// Statements that are not allowed at the top level of a file.
const STATEMENTS: [&str; 4] = ["each", "if", "when", "parallel"];

impl<'t> AstBuilder<'t> {
    /// Parses the blocks of a broken statement, which begins at an offset of the parsed text.
    pub(super) fn recovered_stmts(&mut self, text: &'t str, at: usize) -> Vec<Stmt> {
        let blocks = self.blocks(text, at);
        let stmt = |(span, block)| Stmt::Step(Step { args: Vec::new(), block: Some(block), span });
        blocks.into_iter().map(stmt).collect()
    }

    /// Parses the blocks of a broken item.
    pub(super) fn recovered_items(&mut self, text: &'t str, at: usize) -> Vec<Item> {
        if !begins_item(text) && !STATEMENTS.contains(&first_word(text)) {
            return Vec::new();
        }
        self.blocks(text, at).into_iter().map(|(head, block)| Item::Broken { head, block }).collect()
    }

    /// Parses the blocks in a broken text, which begins at the offset `at` of the parsed text. Returns each block with the span of
    /// the text before it.
    fn blocks(&mut self, text: &'t str, at: usize) -> Vec<(Span, Block)> {
        let mut blocks = Vec::new();
        let mut marks = BracketScanner::new(text);
        let mut start = 0;
        let mut line_end = 0;
        loop {
            // A line can have many blocks, so its end is searched only once.
            if start >= line_end {
                line_end = text[start..].find('\n').map_or(text.len(), |length| start + length);
            }
            let Some(open) = opening(&text[start..], line_end - start).map(|open| start + open) else {
                break;
            };

            // Parse the block without the text after it, which the parser would search for the end of a string.
            let written = &text[open..closing(&mut marks, open).unwrap_or(text.len())];
            let input = parser_input(written);
            let parsed = Grammar::parse(Rule::block, &input);
            let Some(pair) = parsed.ok().and_then(|mut pairs| pairs.next()) else { break };

            let head = self.span(at + start, at + open);
            let end = open + pair.as_str().len();
            let is_closed = text[..end].ends_with('}');
            blocks.push((head, self.separate_block(pair, written, at + open, is_closed)));
            start = end;
        }
        blocks
    }

    /// Builds a block that was parsed separately from `written`, which begins at the offset `at` of the parsed text.
    fn separate_block(
        &mut self,
        pair: Pair<'_, Rule>,
        written: &'t str,
        at: usize,
        is_closed: bool,
    ) -> Block {
        let missing_before = self.missing;
        let errors_before = self.found.len();

        // The positions of the pairs count from the start of `written`.
        let outer_source = self.source;
        let outer_offset = self.offset;
        self.source = written;
        self.offset = outer_offset + at;
        let block = self.block(pair);
        self.source = outer_source;
        self.offset = outer_offset;

        // Forget the error for a missing `}`. The enclosing blocks miss the same one, and report it.
        if !is_closed {
            let others =
                self.found.split_off(errors_before).into_iter().filter(|found| found.code != code::K0102);
            self.found.extend(others);
            self.missing = missing_before;
        }
        block
    }
}

/// Returns the end of the block that starts at an offset, if it is closed.
fn closing(marks: &mut BracketScanner<'_>, open: usize) -> Option<usize> {
    marks.find(|(at, _)| *at >= open).filter(|(at, _)| *at == open)?;
    let mut depth = 1;
    let close = marks.find(|(_, mark)| {
        match *mark {
            b'{' => depth += 1,
            b'}' => depth -= 1,
            _ => {}
        }
        depth == 0
    });
    close.map(|(at, _)| at + 1)
}

/// Finds the `{` that begins a block: on the first line, which has this length, or alone on the next one. The `{` of a
/// record is part of a value.
fn opening(text: &str, length: usize) -> Option<usize> {
    let line = &text[..length];
    let begins = |open: &usize| {
        let before = line[..*open].trim_end();
        line[*open..].starts_with('{')
            && !line[open + 1..].starts_with('{')
            && !before.ends_with(['=', ':', ',', '(', '[', '{', '$'])
            && (!before.is_empty() || line[open + 1..].trim_start().is_empty())
    };
    outside(line).find(begins).or_else(|| {
        let next = text[line.len()..].trim_start();
        // The next line can be part of a string that begins on this line.
        let is_text = tokens(line, 0..line.len()).last().is_some_and(|last| {
            let (kind, length) = first(&text[last.start..], None);
            kind == TokenKind::Text && last.start + length > line.len()
        });
        (next.starts_with("{\n") && !is_text).then(|| text.len() - next.len())
    })
}
