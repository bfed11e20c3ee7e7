//! Reads YAML in the same way as the program for which a file was written. A file can contain a password, so a message
//! about a mistake has its position, and never quotes a line or a value.

use std::borrow::Cow;

use serde_json::Value as Json;
use serde_saphyr::budget::BudgetBreach;
use serde_saphyr::granit_parser::{ErrorKind, ScanError};
use serde_saphyr::{DuplicateKeyPolicy, Error, ExternalMessageSource, Options};

use crate::hinted_error::HintedError;
use crate::syntax;

/// The maximum number of documents in a file.
const DOCUMENTS: usize = 100_000;

/// The maximum number of maps, lists and plain values in a file.
const VALUES: usize = 5_000_000;

/// The maximum number of values that aliases may repeat. Without a limit, a few lines could expand to billions of values.
const REPEATED: usize = 2_000_000;

/// The maximum size of all texts in a file, in bytes.
const TEXTS: usize = 256 << 20;

/// The maximum nesting depth of maps and lists.
const DEPTH: usize = 100;

/// The maximum number of bytes that are read again. The parser starts again after each [`repair`].
const READ_AGAIN: usize = 256 << 20;

/// The stack for the parser, in bytes. Each level of a document can take more than 20 KB, depending on the build, and most
/// threads have only 2 MiB.
const STACK: usize = 6 << 20;

/// A character for private use. After a number, it makes the parser read a text.
const NO_NUMBER: char = '\u{10fffd}';

/// The rules of a kind of file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum YamlDialect {
    /// Objects and settings for kubectl, kubeadm and Helm. A key must not appear twice.
    Manifest,
    /// As in kubectl, the last of several equal keys counts.
    Kubeconfig,
    /// Inventories and variables. The last of several equal keys counts, and fewer words are numbers.
    Ansible,
}

/// Parses all documents in a text.
pub fn documents(text: &str, dialect: YamlDialect) -> Result<Vec<Json>, HintedError> {
    let can_mark = !text.contains(NO_NUMBER);
    let mut readable = Cow::Borrowed(text);
    let mut is_marked = false;
    if dialect == YamlDialect::Ansible {
        // Ansible also tries JSON first, which is much faster for the output of `ansible-inventory --list`.
        if let Ok(document) = serde_json::from_str(text) {
            return Ok(vec![document]);
        }
        if can_mark {
            readable = mark(text, is_text_for_ansible).into();
            is_marked = readable.len() > text.len();
        }
    }
    let mut repairs = 0;
    loop {
        let error = match parse(&readable, dialect) {
            Ok(documents) if is_marked => return Ok(documents.into_iter().map(without_marks).collect()),
            Ok(documents) => return Ok(documents),
            Err(error) => error,
        };
        if matches!(cause(&error), Error::NonFiniteFloat { .. }) && can_mark && !is_marked {
            readable = mark(&readable, is_huge_number).into();
            is_marked = true;
            continue;
        }
        readable = repair(&readable, &error).ok_or_else(|| mistake(text, &error))?.into();
        if repairs * readable.len() > READ_AGAIN {
            let message =
                format!("it has more than {repairs} deviations from standard YAML{}", place(&error));
            return Err(HintedError::new(
                message,
                "put a space before each comment, and indent continuation lines in quotes and brackets with spaces",
            ));
        }
        repairs += 1;
    }
}

fn parse(text: &str, dialect: YamlDialect) -> Result<Vec<Json>, Box<Error>> {
    let read = || serde_saphyr::from_multiple_with_options(text, options(dialect));
    stacker::maybe_grow(STACK, STACK, read).map_err(Box::new)
}

fn options(dialect: YamlDialect) -> Options {
    serde_saphyr::options! {
        // All these programs read `0644` as an octal number, as chmod does.
        legacy_octal_numbers: true,
        strict_booleans: dialect == YamlDialect::Ansible,
        duplicate_keys: match dialect {
            YamlDialect::Manifest => DuplicateKeyPolicy::Error,
            YamlDialect::Kubeconfig | YamlDialect::Ansible => DuplicateKeyPolicy::LastWins,
        },
        // The parser would refuse a long block of comments.
        emit_comments: false,
        with_snippet: false,
        budget: serde_saphyr::budget! {
            max_documents: DOCUMENTS,
            max_nodes: VALUES,
            max_events: 2 * VALUES,
            max_aliases: VALUES,
            max_anchors: VALUES,
            max_merge_keys: VALUES,
            max_recorded_anchor_events: REPEATED,
            max_recorded_anchor_bytes: TEXTS,
            max_total_scalar_bytes: TEXTS,
            max_depth: DEPTH,
            enforce_alias_anchor_ratio: false,
        },
        alias_limits: serde_saphyr::alias_limits! { max_total_replayed_events: REPEATED },
    }
}

/// Adds the spaces that the standard requires at the place of an error, if kubectl and Ansible do not need them. They change
/// no value and no line number.
fn repair(text: &str, error: &Error) -> Option<String> {
    // If this is not deep enough, the next repair adds more.
    const INDENT: &str = "                ";
    let error = syntax_error(error)?;
    // The parser does not count a byte-order mark.
    let text = text.trim_start_matches('\u{feff}');
    let (at, _) = text.char_indices().nth(error.marker().index())?;
    let (before, after) = text.split_at(at);
    match error.kind() {
        ErrorKind::CommentNotSeparated => Some(format!("{before} {after}")),
        ErrorKind::InvalidQuotedScalarIndent | ErrorKind::TabInIndentation => {
            // The quoted text continues at least to the next quote, but never into the next document.
            let (quoted, rest) = after.split_at(after.find(['"', '\''])?);
            let ends_document = |line: &str| matches!(line.split([' ', '\t']).next(), Some("---" | "..."));
            let indented = quoted.replace('\n', &format!("\n{INDENT}"));
            (!quoted.lines().any(ends_document)).then(|| format!("{before}{INDENT}{indented}{rest}"))
        }
        ErrorKind::TabInBlockIndentation | ErrorKind::TabInPlainScalar => {
            // The error can point at a word in an earlier line.
            let mut starts = text
                .match_indices('\n')
                .map(|(end, _)| end + 1)
                .skip(error.marker().line().saturating_sub(2));
            let start = starts.find(|start| text[*start..].trim_start_matches(' ').starts_with('\t'))?;
            let (above, rest) = text.split_at(start);
            ends_within_brackets(above)
                .then(|| format!("{above}{INDENT}{}", rest.trim_start_matches([' ', '\t'])))
        }
        _ => None,
    }
}

/// Returns whether a text has an open `[` or `{`. Between brackets, the indentation has no meaning.
fn ends_within_brackets(text: &str) -> bool {
    let error = parse(text, YamlDialect::Kubeconfig).err();
    let kind = error.as_deref().and_then(syntax_error).map(ScanError::kind);
    matches!(kind, Some(ErrorKind::UnclosedFlowCollection { .. }))
}

/// Returns whether a word such as the commit `12e4567` is too large for a number. kubectl reads it as a text.
fn is_huge_number(word: &str) -> bool {
    word.ends_with(|c: char| c.is_ascii_digit()) && word.parse::<f64>().is_ok_and(f64::is_infinite)
}

/// Returns whether a word that looks like a number must stay as it is. Either it is not a number in YAML 1.1, like `0089`
/// and `1e3`, or JSON has no such number.
fn is_text_for_ansible(word: &str) -> bool {
    let word = word.trim_start_matches(['+', '-']);
    if !word.starts_with(|c: char| c.is_ascii_digit() || c == '.') {
        return false;
    }
    if word.chars().all(|c| c.is_ascii_digit()) {
        return u64::from_str_radix(word, if word.starts_with('0') { 8 } else { 10 }).is_err();
    }
    match word.split_once(['e', 'E']) {
        Some((digits, exponent)) if word.parse::<f64>().is_ok() => {
            !digits.contains('.') || !exponent.starts_with(['+', '-']) || is_huge_number(word)
        }
        _ => {
            ["0o", "0O", "0X", "0B"].iter().any(|prefix| word.starts_with(prefix))
                || [".inf", ".nan"].iter().any(|name| word.eq_ignore_ascii_case(name))
        }
    }
}

/// Adds [`NO_NUMBER`] to some words.
fn mark(text: &str, is_text: fn(&str) -> bool) -> String {
    let is_outside = |c: char| !c.is_alphanumeric() && !"._+-".contains(c);
    let mut marked = String::with_capacity(text.len());
    for piece in text.split_inclusive(is_outside) {
        let word = piece.trim_end_matches(is_outside);
        let has_tag = marked.ends_with("!!float ");
        marked.push_str(word);
        if is_text(word) && !has_tag {
            marked.push(NO_NUMBER);
        }
        marked.push_str(&piece[word.len()..]);
    }
    marked
}

fn without_marks(value: Json) -> Json {
    let field = |(key, value): (String, Json)| (key.replace(NO_NUMBER, ""), without_marks(value));
    match value {
        Json::String(text) => Json::String(text.replace(NO_NUMBER, "")),
        Json::Array(items) => items.into_iter().map(without_marks).collect(),
        Json::Object(fields) => Json::Object(fields.into_iter().map(field).collect()),
        other => other,
    }
}

/// Returns the innermost error of the parser.
fn cause(error: &Error) -> &Error {
    match error {
        Error::AliasError { error, .. } => cause(error),
        error => error,
    }
}

fn syntax_error(error: &Error) -> Option<&ScanError> {
    let Error::ExternalMessage { source, .. } = cause(error) else { return None };
    let ExternalMessageSource::Parser(error) = source.as_ref() else { return None };
    Some(error)
}

/// Returns the position of an error, for the end of a message.
fn place(error: &Error) -> String {
    error.location().map(|at| position(at.line(), at.column())).unwrap_or_default()
}

/// Formats a position for the end of a message.
pub(crate) fn position(line: u64, column: u64) -> String {
    format!(" at line {line}, column {column}")
}

/// Returns the limit that has caused an error.
fn exceeded_limit(error: &Error) -> Option<String> {
    let repeated = format!("{REPEATED} values repeated by aliases");
    let depth = format!("{DEPTH} levels of nesting");
    match cause(error) {
        Error::AliasReplayLimitExceeded { .. } => Some(repeated),
        Error::Budget { breach, .. } => Some(match breach {
            BudgetBreach::Documents { .. } => format!("{DOCUMENTS} documents"),
            BudgetBreach::RecordedAnchorEvents { .. } => repeated,
            BudgetBreach::Depth { .. } => depth,
            BudgetBreach::ScalarBytes { .. } | BudgetBreach::RecordedAnchorBytes { .. } => {
                format!("{} MiB of text", TEXTS >> 20)
            }
            _ => format!("{VALUES} values"),
        }),
        _ => matches!(syntax_error(error)?.kind(), ErrorKind::RecursionLimitExceeded).then_some(depth),
    }
}

/// Describes why a text is not valid or exceeds a limit.
fn mistake(text: &str, error: &Error) -> HintedError {
    if let Some(limit) = exceeded_limit(error) {
        return HintedError::new(format!("it has more than {limit},{}", place(error)), "split the file");
    }
    // The parser often notices a mistake only in the next line.
    let number = error.location().map_or(0, |at| at.line() as usize);
    let near = || text.lines().take(number).skip(number.saturating_sub(2));
    let hint = match cause(error) {
        Error::DuplicateMappingKey { .. } => "this key appears twice; keep one of them",
        Error::UnknownAnchor { .. } | Error::UnsupportedTag { .. } | Error::NonFiniteFloat { .. } => {
            "if this value is a string, put it in quotes"
        }
        _ if near().any(|line| line.trim_start_matches([' ', '-']).starts_with('\t')) => {
            "indent with spaces, not with tabs"
        }
        _ if near().any(|line| line.contains('\u{a0}')) => {
            "this line or the one before it has a no-break space; replace it with a plain space"
        }
        _ if near().any(|line| line.contains(syntax::is_odd_space)) => {
            "this line or the one before it has an invisible character; replace it with a plain space, or remove it"
        }
        _ if near().any(|line| line.contains(syntax::is_typographic_quote)) => {
            "this line or the one before it has typographic quotes; use plain quotes: `\"`"
        }
        _ => "check the quotes, brackets and indentation on and before this line",
    };
    HintedError::new(format!("invalid YAML{}", place(error)), hint)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const DIALECTS: [YamlDialect; 3] = [YamlDialect::Manifest, YamlDialect::Kubeconfig, YamlDialect::Ansible];

    #[test]
    fn a_number_that_is_too_large_is_a_text() {
        let text = "a: 12e4567 # 12e4567\n9e999: [-1e400, 1e3, \"12e4567\"]\nb: |\n  x 12e4567\nc: &c 5E888\nd: *c\n";
        let expected = json!({
            "a": "12e4567", "9e999": ["-1e400", 1000.0, "12e4567"], "b": "x 12e4567\n", "c": "5E888", "d": "5E888",
        });
        assert_eq!(documents(text, YamlDialect::Manifest).unwrap(), [expected]);
        assert!(documents("a: .inf", YamlDialect::Manifest).is_err());
    }

    #[test]
    fn ansible_has_fewer_numbers() {
        let text = "[0049123, 010, 0, 1e3, 1.5e+3, 0o17, 0x1e3, -.inf, .NaN, 123456789012345678901, '08']";
        let expected = json!([
            "0049123",
            8,
            0,
            "1e3",
            1500.0,
            "0o17",
            483,
            "-.inf",
            ".NaN",
            "123456789012345678901",
            "08"
        ]);
        assert_eq!(documents(text, YamlDialect::Ansible).unwrap(), [expected]);
    }

    #[test]
    fn comments_quoted_lines_and_brackets_need_no_spaces() {
        for (text, value) in [
            ("# ü\na: \"ü\"# c\n", json!("ü")),
            ("\u{feff}a: ['b'# c\r\n]# d\r\n", json!(["b"])),
            ("a:\n- b\"#c\n- {}#d\n", json!(["b\"#c", {}])),
            ("a: {\n\t\"b\": [\n\t\tc,\n\t\td\n\t]\n}\n", json!({"b": ["c", "d"]})),
            ("a: |# c\n  \"b\"#c\n", json!("\"b\"#c\n")),
            ("a: \"b\nc 'd'\n\n# e\n\tf\n\"\n", json!("b c 'd'\n# e f ")),
            ("a:\n                    b: 'c\r\n-----END'\n", json!({"b": "c -----END"})),
        ] {
            for dialect in DIALECTS {
                assert_eq!(documents(text, dialect), Ok(vec![json!({"a": value})]), "{text}");
            }
        }
    }

    #[test]
    fn many_merges_comments_and_documents_are_read() {
        let text = format!("a: &a {{b: 1}}\nc:\n{}{}", "# c\n".repeat(500), "- <<: *a\n".repeat(10_001));
        for dialect in DIALECTS {
            assert_eq!(documents(&text, dialect).unwrap()[0]["c"][10_000]["b"], 1);
            assert_eq!(documents(&"---\na: 1\n".repeat(2000), dialect).unwrap().len(), 2000);
        }
    }

    #[test]
    fn a_refusal_names_its_limit() {
        // Each line repeats the previous one ten times.
        let repeats: String =
            (1..12).map(|n| format!("a{n}: &a{n} [{}]\n", format!("*a{}, ", n - 1).repeat(10))).collect();
        for (text, limit) in [
            ("---\na\n".repeat(DOCUMENTS + 1), "100000 documents, at line "),
            ("[".repeat(200) + &"]".repeat(200), "100 levels of nesting"),
            ("[".repeat(2000) + &"]".repeat(2000), "100 levels of nesting"),
            (format!("a0: &a0 x\n{repeats}"), "2000000 values repeated by aliases"),
            ("- ''#\n".repeat(1 << 20), "43 deviations from standard YAML"),
        ] {
            let message = documents(&text, YamlDialect::Manifest).unwrap_err().message;
            assert!(message.starts_with(&format!("it has more than {limit}")), "{message}");
        }
    }

    #[test]
    fn a_mistake_has_its_position_and_its_cause() {
        for (text, piece) in [
            ("a: 1\nb: [\n", "invalid YAML at line 2, column 4"),
            ("a: \"b\nc: 1\nd: 2\n", "at line 1, column 4"),
            ("a: \"b\nc: 1\n---\nd\"\n", "at line 1, column 4"),
            ("a:\n\tb: 1\n", "not with tabs"),
            ("a:\u{a0}1\nb: 2\n", "no-break space"),
            ("a:\u{200b} 1\nb: 2\n", "invisible character"),
            ("a: “b: c”\n", "typographic quotes"),
        ] {
            for dialect in DIALECTS {
                let mistake = documents(text, dialect).unwrap_err().to_string();
                assert!(mistake.contains(piece), "{text}: {mistake}");
            }
        }
    }
}
