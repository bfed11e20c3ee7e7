//! Formats source text in one style: two spaces of indentation, one empty line between items, and
//! `name=value` without spaces. The formatter works on tokens instead of the syntax tree. It therefore never
//! loses text, and it can format new syntax without changes.

mod layout;
mod multiline_string;
mod output;
mod spacing;
mod token_tree;

use crate::diagnostic::{Diagnostic, Severity};
use crate::lexer::{TokenKind, tokens};
use crate::parse::syntax_errors;
use crate::source::Sources;
use crate::vocabulary::ITEMS;
use layout::LineLayout;
use spacing::LineRole;
use token_tree::{BlockEntry, Line, LinePiece, token_tree};

/// The error for a text that has syntax errors and was not formatted.
#[derive(Debug)]
pub struct SyntaxErrors {
    /// The source text.
    pub sources: Sources,
    /// The syntax errors.
    pub diagnostics: Vec<Diagnostic>,
}

/// Formats a text. Returns an error if the text has syntax errors.
pub fn format(path: &str, text: &str) -> Result<String, SyntaxErrors> {
    let mut sources = Sources::default();
    let file = sources.add(path, text);
    let diagnostics = syntax_errors(file, text);
    if diagnostics.iter().any(|d| d.severity == Severity::Error) {
        return Err(SyntaxErrors { sources, diagnostics });
    }
    Ok(format_valid(text))
}

/// Formats a text that has no syntax errors.
pub(crate) fn format_valid(text: &str) -> String {
    let tokens = tokens(text, 0..text.len());
    let mut layout = LineLayout::default();
    items(&mut layout, &token_tree(&tokens));
    let out = layout.output.finish();
    // The result replaces the user's file, so check that nothing is missing.
    let bare = text.strip_prefix('\u{feff}').unwrap_or(text);
    let is_complete = bare == out || kept(bare).eq(kept(&out));
    assert!(is_complete, "a formatted text contains all tokens of the original text");
    out
}

/// Returns the bytes that the formatter must keep. It may only add, remove and move commas and white space.
fn kept(text: &str) -> impl Iterator<Item = u8> {
    text.bytes().filter(|b| !b.is_ascii_whitespace() && !matches!(b, b',' | b';'))
}

/// Writes the items of a file. A comment directly above an item belongs to it.
fn items<'t>(layout: &mut LineLayout<'t>, entries: &[BlockEntry<'t>]) {
    // The item that was written last, unless a comment follows it: its first word, and whether it is on one line.
    let mut before: Option<(&str, bool)> = None;
    let mut rest = entries;
    while let [first, ..] = rest {
        let mut needs_blank = first.has_blank_above();
        let start = layout.output.lines();
        let comments = 1 + rest[1..].iter().take_while(|e| is_comment(e) && !e.has_blank_above()).count();
        let comments = if is_comment(first) { comments } else { 0 };
        layout.comments(&rest[..comments], 0);
        rest = &rest[comments..];
        before = match rest {
            [BlockEntry::Line(line), ..] if comments == 0 || !line.blank_above => {
                let word = word(line);
                let from = layout.output.lines();
                rest = &rest[item_lines(layout, line, rest)..];
                // A group of parameters spans several lines, but each parameter is on one line.
                let is_short = word == PARAM || layout.output.lines() == from + 1;
                // Only short items of the same kind can follow each other without an empty line.
                needs_blank |= before.is_some_and(|before| !is_short || before != (word, true));
                Some((word, is_short))
            }
            _ => None,
        };
        if needs_blank && start > 0 {
            layout.output.blank_before(start);
        }
    }
}

/// Writes `line`, which is the first entry, and returns the number of entries that belong to it. Consecutive parameters
/// are written together, and so are a task and the clauses of its header.
fn item_lines<'t>(layout: &mut LineLayout<'t>, line: &Line<'t>, entries: &[BlockEntry<'t>]) -> usize {
    let role = match word(line) {
        PARAM => return params(layout, line, entries),
        "use" => LineRole::Uses,
        "task" | "native" => LineRole::Task,
        _ => LineRole::Plain,
    };
    layout.line(line, 0, role);
    let mut taken = 1;
    if word(line) == "native" {
        for (at, entry) in entries.iter().enumerate().skip(1) {
            let BlockEntry::Line(clause) = entry else { continue };
            if !is_clause(clause) {
                break;
            }
            // A comment belongs to the clause below it.
            layout.comments(&entries[taken..at], 2);
            let is_list = LISTS.contains(&word(clause));
            layout.line(clause, 2, if is_list { LineRole::Claims } else { LineRole::Clause });
            taken = at + 1;
        }
    }
    if word(line) == "task" && !has_body(line) {
        for entry in &entries[1..] {
            taken += 1;
            match entry {
                BlockEntry::Comment { text, .. } => layout.output.comment_line(2, text),
                BlockEntry::Line(line) if matches!(line.pieces.first(), Some(LinePiece::Block(_))) => {
                    layout.line(line, 0, LineRole::Plain);
                    break;
                }
                BlockEntry::Line(claims) => layout.line(claims, 2, LineRole::Claims),
            }
        }
    }
    taken
}

/// The clauses whose values can continue on the next line.
const LISTS: [&str; 8] = ["needs", "ensures", "follows", "ends", "argument", "rights", "root", "source"];

/// The keyword of the items that are aligned in columns.
const PARAM: &str = "param";

/// Writes consecutive parameters as a table with the columns name, type and default.
fn params<'t>(layout: &mut LineLayout<'t>, first: &Line<'t>, entries: &[BlockEntry<'t>]) -> usize {
    let mut rows: Vec<(Vec<String>, Option<&'t str>)> = Vec::new();
    for entry in entries {
        let BlockEntry::Line(line) = entry else { break };
        if word(line) != PARAM || (line.blank_above && !rows.is_empty()) {
            break;
        }
        let Some(row) = row(layout, line) else { break };
        rows.push((row, line.comment_after));
    }
    if rows.is_empty() {
        layout.line(first, 0, LineRole::Param);
        return 1;
    }
    let width = |rows: &[(Vec<String>, _)], cell: usize| {
        rows.iter().filter_map(|(row, _)| Some(row.get(cell)?.chars().count())).max().unwrap_or(0)
    };
    let types = 1 + width(&rows, 0);
    // Align the defaults of consecutive parameters that have one.
    for run in rows.chunk_by(|(above, _), (below, _)| above.len() > 2 && below.len() > 2) {
        let defaults = types + width(run, 1) + 1;
        for (row, comment) in run {
            layout.output.line(0);
            for (cell, column) in row.iter().zip([0, types, defaults]) {
                layout.output.pad(column);
                layout.output.push(cell);
            }
            if let Some(comment) = comment {
                layout.output.comment(comment);
            }
        }
    }
    rows.len()
}

/// Splits a parameter into `param name:`, the type and `= default`. Returns `None` if it does not fit on one
/// line.
fn row<'t>(layout: &mut LineLayout<'t>, line: &Line<'t>) -> Option<Vec<String>> {
    let mark = |mark: &str| line.pieces.iter().position(|p| p.is(mark));
    let colon = mark(":")? + 1;
    let equals = mark("=").unwrap_or(line.pieces.len());
    layout.cell(&line.pieces, LineRole::Param).filter(|whole| !whole.contains('\n'))?;
    let cells = [&line.pieces[..colon], line.pieces.get(colon..equals)?, &line.pieces[equals..]];
    cells.into_iter().filter(|c| !c.is_empty()).map(|c| layout.cell(c, LineRole::Param)).collect()
}

fn word<'t>(line: &Line<'t>) -> &'t str {
    match line.pieces.first() {
        Some(LinePiece::Token(token)) if token.kind == TokenKind::Word => token.text,
        _ => "",
    }
}

/// Returns whether the first line of a task ends with its block or its script.
fn has_body(line: &Line<'_>) -> bool {
    match line.pieces.last() {
        Some(LinePiece::Block(_)) => true,
        Some(LinePiece::Token(token)) => token.kind == TokenKind::Text,
        Some(LinePiece::Group(_) | LinePiece::Comment(_)) | None => false,
    }
}

/// Returns whether a line below a native task is one of its clauses.
fn is_clause(line: &Line<'_>) -> bool {
    !line.flush && !ITEMS.contains(&word(line))
}

fn is_comment(entry: &BlockEntry<'_>) -> bool {
    matches!(entry, BlockEntry::Comment { .. })
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::{format, format_valid};

    #[test]
    fn the_block_of_a_task_without_claims_begins_on_its_line() {
        assert_eq!(format_valid("task a ()\n{\n  drain\n}\n"), "task a () {\n  drain\n}\n");
        let commented = "task a ()  # why\n{ drain }\n";
        assert_eq!(format_valid(commented), commented);
    }

    #[test]
    fn each_claim_of_a_task_has_its_own_line() {
        let text = "task new runtime(node:node=here) ensures runtime( node ),x(any) if node.ready=={a:1}.a{ drain }\n\
                    # after\n\
                    task b  (on: node=here)# why\n needs  drained(on)\n # more\n\n\tends a(on) { # first\n drain\n}\n\
                    task c () { needs care { timeout 1m } }\nstage s{ b }";
        let formatted = format("test.kup", text).unwrap();
        expect![[r#"
            task new runtime (node: node = here)
              ensures  runtime(node), x(any) if node.ready == { a: 1 }.a
            { drain }

            # after
            task b (on: node = here)  # why
              needs    drained(on)
              # more
              ends     a(on)
            {  # first
              drain
            }

            task c () { needs care { timeout 1m } }

            stage s { b }
        "#]]
        .assert_eq(&formatted);
        assert_eq!(format_valid(&formatted), formatted);
    }
}
