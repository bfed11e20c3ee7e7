//! Parses a text to its syntax tree. Parsing always returns a tree: each part that cannot be parsed becomes a
//! diagnostic, and the rest of the file is still parsed.

mod ast_builder;
mod expected;
mod foreign_syntax;
mod marks;
mod playbook_test;
mod recovery;
mod syntax_error;

use std::ops::Range;
use std::panic::resume_unwind;
use std::thread;

pub(crate) use ast_builder::parse_expr;
pub(crate) use foreign_syntax::{EQUALS, SEPARATE_UNIT, is_name, program};
pub(crate) use syntax_error::{starts_item, starts_outer_item};

use crate::ast;
use crate::diagnostic::Diagnostic;
use crate::messages::PlaybookProblem;
use crate::source::LIMIT;
use crate::span::{FileId, Span};
use ast_builder::part;
use marks::{BracketScanner, hide};

/// The parser that pest generates from the grammar.
#[derive(pest_derive::Parser)]
#[grammar = "kup.pest"]
pub(crate) struct Grammar;

/// The maximum nesting depth of brackets. It is far more than a readable file needs, and far less than what
/// would overflow the stack.
const MAX_DEPTH: usize = 64;

/// The length from which a part of a file is parsed separately. The parts of a long file are parsed at the same time, and the tokens
/// of a short part stay in the cache of the processor.
const PART_SIZE: usize = 16 * 1024;

/// Parses a file.
pub(crate) fn parse(file: FileId, text: &str) -> (ast::File, Vec<Diagnostic>) {
    let parts = parse_parts(file, text, |part| part);
    let mut tree = ast::File::default();
    let mut found = Vec::new();
    tree.items.reserve(parts.iter().map(|(part, _)| part.items.len()).sum());
    for (part, problems) in parts {
        tree.items.extend(part.items);
        tree.broken_names.extend(part.broken_names);
        found.extend(problems);
    }
    (tree, found)
}

/// Returns only the syntax errors of a file. The tree of each part is dropped at once, which is much faster.
pub(crate) fn syntax_errors(file: FileId, text: &str) -> Vec<Diagnostic> {
    parse_parts(file, text, |(_, problems)| problems).into_iter().flatten().collect()
}

/// Parses the parts of a file at the same time. `keep` returns the necessary results of a part.
fn parse_parts<T: Send>(file: FileId, text: &str, keep: fn((ast::File, Vec<Diagnostic>)) -> T) -> Vec<T> {
    // Split the text between its items.
    let (starts, quotes_to_hide) = match part_starts(file, text) {
        Ok(found) => found,
        Err(problem) => return vec![keep((ast::File::default(), vec![problem]))],
    };
    let input = hide(text, &quotes_to_hide);
    let ends = starts.iter().skip(1).copied().chain([text.len()]);
    let parts: Vec<Range<usize>> = starts.iter().copied().zip(ends).map(|(start, end)| start..end).collect();

    let parse = |parts: &[Range<usize>]| {
        let parse_part = |at: &Range<usize>| part(file, &text[at.clone()], &input[at.clone()], at.start);
        parts.iter().map(|at| keep(parse_part(at))).collect::<Vec<T>>()
    };
    if parts.len() == 1 {
        return parse(&parts);
    }

    // Each thread gets a share of consecutive parts, so the results keep their order.
    let threads = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        let mut shares = parts.chunks(parts.len().div_ceil(threads));
        // This thread parses too, and the check then reuses the memory that the parser has freed here.
        let own = shares.next().unwrap_or_default();
        let others: Vec<_> = shares.map(|share| scope.spawn(move || parse(share))).collect();
        let mut results = parse(own);
        for other in others {
            results.extend(other.join().unwrap_or_else(|panic| resume_unwind(panic)));
        }
        results
    })
}

/// Returns the places where the parts of a text start, and the quotes to hide from the parser. Fails if the text is too large,
/// binary or nested too deeply. pest does not limit its recursion, so each text that it parses must pass this check first,
/// alone or as a part of a longer text.
fn part_starts(file: FileId, text: &str) -> Result<(Vec<usize>, Vec<usize>), Diagnostic> {
    if text.len() > LIMIT {
        return Err(PlaybookProblem::TooLarge { bytes: text.len() as u64, limit: LIMIT as u64 }.of_file());
    }
    if text.contains('\0') {
        return Err(PlaybookProblem::Binary.of_file());
    }

    // A `)` does not close a block, so braces are counted separately.
    let mut braces = 0usize;
    let mut other_brackets = 0usize;
    let mut starts = vec![0];
    let mut quotes = Vec::new();
    for (at, mark) in BracketScanner::new(text) {
        match mark {
            b'(' | b'[' | b'{' if braces + other_brackets == MAX_DEPTH => {
                return Err(PlaybookProblem::TooDeep.at(Span { file, start: at as u32, end: at as u32 + 1 }));
            }
            b'{' => braces += 1,
            b'(' | b'[' => other_brackets += 1,
            b'"' => quotes.push(at),
            // A closing bracket.
            _ => {
                let open = if mark == b'}' { &mut braces } else { &mut other_brackets };
                *open = open.saturating_sub(1);

                // A part can end only between two items.
                let part_size = at - starts[starts.len() - 1];
                if braces + other_brackets == 0 && part_size > PART_SIZE {
                    starts.extend(next_item(text, at + 1));
                }
            }
        }
    }
    Ok((starts, quotes))
}

/// Returns the start of the item that follows a block. Comments between them belong to the item, so there is no part between them.
fn next_item(text: &str, end: usize) -> Option<usize> {
    // Other white space is invalid, and makes the line of the item invalid too.
    let next = text[end..].trim_start_matches([' ', '\t', '\r', '\n']);
    let start = text.len() - next.len();
    (text[end..start].contains('\n') && starts_item(next)).then_some(start)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A part of a long file, with comments, errors, and brackets in texts.
    const STAGES: &str = "## The first one.\nstage a1 {\n  drain # }\n}\n\nstage a2 { run command \"} {\" }\n# A comment.\n\n\
                          task t(x: text) {\n  say \"\"\"\n}\nstage no { }\n\"\"\"\n}\nstage broken {{ }\nstge b { drain }\n} \nstage c { }\n";

    #[test]
    fn a_long_file_is_parsed_in_parts_with_the_same_result() {
        let texts = [
            STAGES.to_string(),
            STAGES.replace("{{", "{"),
            STAGES.replace("stage broken {{ }\n", ""),
            "stage a { drain }\n\u{a0}".to_string(),
        ];
        for text in texts {
            let text = text.repeat(4 * PART_SIZE / text.len());
            let whole = part(FileId(0), &text, &text, 0);
            assert_eq!(format!("{:?}", parse(FileId(0), &text)), format!("{whole:?}"));
        }
        let text = "stage a { drain }\n".repeat(PART_SIZE);
        let (starts, _) = part_starts(FileId(0), &text).unwrap();
        assert!(starts.len() > 10 && starts.iter().all(|start| text[*start..].starts_with("stage")));
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 2000, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn hidden_quotes_change_no_result(text in r#"(\\"|[{}]|[#"\n]|x |each x in y \{\n){0,60}"#) {
            let whole = part(FileId(0), &text, &text, 0);
            prop_assert_eq!(format!("{:?}", parse(FileId(0), &text)), format!("{whole:?}"));
        }
    }
}
