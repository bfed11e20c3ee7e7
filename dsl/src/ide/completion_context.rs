//! Determines what can be typed at a position of an unfinished text. It uses the tokens of the current item
//! before this position.

use crate::lexer::{Token, TokenKind, tokens};
use crate::parse;
use crate::value::Type;
use crate::vocabulary::{CLAIMS, CLAUSES, LAWS, options_of};

/// The first words of the top-level items.
const ITEMS: [&str; 12] = [
    "use",
    "playbook",
    "param",
    "let",
    "stage",
    "task",
    "native task",
    "on failure",
    "test",
    "at",
    "set",
    "hosts",
];

/// The first words of the lines of an `at`.
const ATTACHED: [&str; 9] =
    ["before", "after", "during", "timeout", "retry", "approve", "window", "set", "allow no-match"];

/// The words that can follow the set of an `each`.
const AFTER_SET: [&str; 5] = ["where", "order by", "batch=", "canary=", "soak="];

/// The first words of the lines of policy.
pub(super) const POLICY: [&str; 12] = [
    "timeout", "retry", "undo", "name", "long", "allow", "approve", "window", "hosts", "before", "after",
    "during",
];

/// The kind of text that is expected at a position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum CompletionContext<'t> {
    /// Nothing can be proposed: a comment, a string or a new name.
    Nothing,
    /// The path of a module.
    Module,
    /// The name of a type.
    Type,
    /// The name of a stage.
    Stage,
    /// The name of a stage, or `start`.
    EarlierStage,
    /// One of these keywords.
    Keywords(&'static [&'static str]),
    /// A fact in `order by`, or a fact or field after a dot. The value is the name before the dot.
    Fact(Option<&'t str>),
    /// A statement of a block.
    Statement(BlockKind),
    /// An expectation of a test.
    Expectation,
    /// The name of a parameter or a setting after `set`.
    Setting,
    /// The point of an attachment.
    Point,
    /// An option of a line of a test. The value is the first word of the line.
    TestOption(&'t str),
    /// Further words of a verb, or arguments. Contains the offset of the step, its words so far, and how many
    /// of them can belong to the verb.
    Step { begin: usize, words: Vec<&'t str>, verb: usize },
    /// A value, and whether it is in the condition of a `where`.
    Value { purpose: ValuePurpose<'t>, in_where: bool },
}

/// The kind of statements that a block can contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BlockKind {
    /// Policy and then steps.
    Scope,
    /// Only steps.
    Steps,
    /// One step that returns a result.
    Result,
    /// Only policy.
    Policy,
    /// One step that decides how the run continues.
    Handler,
    /// Test lines and steps.
    Test,
    /// `on EVENT { }`: verbs that only read.
    Hook,
}

/// The purpose of a value, which determines its type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ValuePurpose<'t> {
    /// Any type is accepted.
    Any,
    /// A value of this type.
    Type(Type),
    /// The same type as this variable.
    SameAs(&'t str),
    /// An argument of the verb at the start of `words`. Without a name, it is the next positional argument.
    Argument { words: Vec<&'t str>, verb: usize, name: Option<&'t str> },
}

/// Returns what can be typed at an offset, and the offset at which the current word starts.
pub(super) fn context(text: &str, byte: usize) -> (CompletionContext<'_>, usize) {
    let byte = text.floor_char_boundary(byte.min(text.len()));
    let begin = item_start(text, byte);
    let mut all = tokens(text, begin..byte);
    let mut start = byte;
    if let Some(last) = all.last().copied().filter(|last| !text[last.end()..byte].contains('\n')) {
        match last.kind {
            TokenKind::Comment => return (CompletionContext::Nothing, byte),
            // `${` starts an expression. Everything else in a string is text.
            TokenKind::OpenText => {
                let Some(at) = last.text.rfind("${").filter(|at| !last.text[*at..].contains('}')) else {
                    return (CompletionContext::Nothing, byte);
                };
                let mut inner = tokens(text, last.start + at + 2..byte);
                let typed = inner.pop_if(|t| t.kind == TokenKind::Word && t.end() == byte);
                return (expression(&inner, ValuePurpose::Any), typed.map_or(byte, |t| t.start));
            }
            TokenKind::Word | TokenKind::Quantity if last.end() == byte => {
                start = last.start;
                all.pop();
            }
            TokenKind::Word | TokenKind::Quantity | TokenKind::Text | TokenKind::Infix | TokenKind::Mark => {}
        }
    }
    let is_new_line = all.last().is_some_and(|last| text[last.end()..start].contains('\n'));
    all.retain(|t| t.kind != TokenKind::Comment);
    let context = context_after(text, begin, &all, start, is_new_line);
    // A path can contain characters that are separate tokens.
    if context == CompletionContext::Module {
        let path = |c: char| c.is_ascii_alphanumeric() || "_-./".contains(c);
        start = text[..byte].trim_end_matches(path).len();
    }
    (context, start)
}

/// Returns the offset at which the current item starts.
pub(super) fn item_start(text: &str, byte: usize) -> usize {
    let mut end = text[..byte].rfind('\n').map_or(0, |at| at + 1);
    loop {
        // A `let` is more often a statement. The brackets before it show which it is.
        let line = &text[end..];
        if parse::starts_item(line) || (parse::starts_outer_item(line) && !line.starts_with("let")) {
            return end;
        }
        match text[..end].strip_suffix('\n') {
            Some(above) => end = above.rfind('\n').map_or(0, |at| at + 1),
            None => return 0,
        }
    }
}

/// Returns what can be typed after the tokens of an item.
fn context_after<'t>(
    text: &'t str,
    begin: usize,
    all: &[Token<'t>],
    start: usize,
    is_new_line: bool,
) -> CompletionContext<'t> {
    // The first words of the open blocks, and the start of the current statement.
    let mut heads = Vec::new();
    let mut from = 0;
    let mut brackets = 0usize;
    // The start of each open record in the current statement.
    let mut records: Vec<usize> = Vec::new();

    for (i, token) in all.iter().enumerate() {
        // A line that starts with `name=` continues the statement.
        let is_argument = token.kind == TokenKind::Word && all.get(i + 1).is_some_and(|next| next.is("="));
        if token.breaks > 0 && brackets == 0 && !is_argument {
            from = i;
        }

        match token.text {
            "{" if begins_record(&all[..i]) || (!heads.is_empty() && i > from && all[i - 1].is("gives")) => {
                brackets += 1;
                records.push(i + 1);
            }
            "}" if !records.is_empty() => {
                brackets = brackets.saturating_sub(1);
                records.pop();
            }
            "{" => {
                heads.push(match &all[from..i] {
                    [on, event, ..] if on.is("on") && !event.is("failure") => "on event",
                    head => head.first().map_or("", |first| first.text),
                });
                from = i + 1;
                brackets = 0;
            }
            "}" => {
                heads.pop();
                from = i + 1;
                brackets = 0;
            }
            "(" | "[" => brackets += 1,
            ")" | "]" => brackets = brackets.saturating_sub(1),
            _ => {}
        }
    }

    if let Some(record) = records.last() {
        let is_type = all[from].is("let") && !all[from..].iter().any(|token| token.is("="));
        return if is_type { binding(&all[from..]) } else { field(&all[*record..]) };
    }

    let line: &[Token<'t>] = if is_new_line && brackets == 0 { &[] } else { &all[from..] };
    match heads.last() {
        None => item(text, begin, line, start),
        Some(&"at") if heads.len() == 1 && line.is_empty() => CompletionContext::Keywords(&ATTACHED),
        Some(&"at") if heads.len() == 1 && line.len() == 1 && line[0].is("set") => CompletionContext::Setting,
        // The record type that a native task returns.
        Some(&"gives") if line.last().is_some_and(|last| last.is(":")) => CompletionContext::Type,
        Some(&"gives") => CompletionContext::Nothing,
        Some(head) => statement(line, block_kind(head, heads.len())),
    }
}

/// Returns whether an opening brace starts a record, because a value or a type is expected.
fn begins_record(before: &[Token<'_>]) -> bool {
    before.last().is_some_and(|last| !last.is(".") && (last.is(":") || needs_operand(last.text)))
}

/// Returns what can be typed in a record: a new field name, or the value of a field.
fn field<'t>(record: &[Token<'t>]) -> CompletionContext<'t> {
    // Commas inside brackets do not separate fields.
    let mut depth = 0usize;
    let mut colon = None;
    for (i, token) in record.iter().enumerate() {
        match token.text {
            "(" | "[" | "{" => depth += 1,
            ")" | "]" | "}" => depth = depth.saturating_sub(1),
            ":" if depth == 0 => colon = Some(i),
            "," if depth == 0 => colon = None,
            _ => {}
        }
    }
    colon.map_or(CompletionContext::Nothing, |colon| expression(&record[colon + 1..], ValuePurpose::Any))
}

fn block_kind(head: &str, depth: usize) -> BlockKind {
    match head {
        "stage" | "task" | "each" => BlockKind::Scope,
        "on" => BlockKind::Handler,
        "test" if depth == 1 => BlockKind::Test,
        "on event" => BlockKind::Hook,
        "if" | "when" | "else" | "parallel" | "undo" | "before" | "after" | "during" => BlockKind::Steps,
        _ => BlockKind::Policy,
    }
}

fn words<'t>(line: &[Token<'t>]) -> Vec<&'t str> {
    line.iter().map(|token| token.text).collect()
}

fn item<'t>(text: &'t str, begin: usize, line: &[Token<'t>], start: usize) -> CompletionContext<'t> {
    let words = words(line);
    let Some((first, rest)) = words.split_first() else {
        let head = &text[begin..start];
        return match !text[..start].ends_with('\n') && start > 0 {
            true if head.starts_with("native") => CompletionContext::Keywords(CLAUSES),
            true if head.starts_with("task") && !head.contains('{') => CompletionContext::Keywords(&CLAIMS),
            _ => CompletionContext::Keywords(&ITEMS),
        };
    };
    match (*first, rest) {
        ("use", _) => CompletionContext::Module,
        ("let", _) => binding(line),
        ("set", []) => CompletionContext::Setting,
        ("at", []) => CompletionContext::Point,
        ("at", ["stage"]) => CompletionContext::Stage,
        ("at", rest) => match rest.iter().position(|word| *word == "where") {
            Some(at) => expression(&line[at + 1..], ValuePurpose::Any),
            None => CompletionContext::Keywords(&["where"]),
        },
        ("on", []) => CompletionContext::Keywords(&["failure", "run", "stage", "node", "step", "attempt"]),
        ("on", ["stage"]) => CompletionContext::Stage,
        ("on", ["run" | "node" | "step" | "attempt"] | ["stage", _]) => {
            CompletionContext::Keywords(&["started", "done", "failed", "waiting"])
        }
        ("stage", rest) if rest.contains(&"after") => CompletionContext::EarlierStage,
        ("stage", [_]) => CompletionContext::Keywords(&["after"]),
        ("native", []) => CompletionContext::Keywords(&["task"]),
        ("task", [.., ")"]) => CompletionContext::Keywords(&CLAIMS),
        ("param" | "task" | "native", _) => {
            match words.iter().rposition(|w| matches!(*w, ":" | "=" | "," | ";" | "(")) {
                Some(at) if words[at] == ":" => CompletionContext::Type,
                Some(at) if words[at] == "=" && at + 1 == words.len() => {
                    let colon = words[..at].iter().rposition(|w| *w == ":").map_or(at, |colon| colon + 1);
                    let purpose =
                        written_type(&words[colon..at]).map_or(ValuePurpose::Any, ValuePurpose::Type);
                    CompletionContext::Value { purpose, in_where: false }
                }
                _ => CompletionContext::Nothing,
            }
        }
        _ => CompletionContext::Nothing,
    }
}

/// Returns the type of the single values of a parameter. Several words are an enumeration.
fn written_type(words: &[&str]) -> Option<Type> {
    let names = words.iter().filter(|w| !matches!(**w, "|" | "?" | "[" | "]"));
    let names: Vec<String> = names.map(|name| name.to_string()).collect();
    if let [one] = names.as_slice() { Type::named(one) } else { Some(Type::Word(names)) }
}

fn statement<'t>(line: &[Token<'t>], block: BlockKind) -> CompletionContext<'t> {
    let words = words(line);
    match words.as_slice() {
        [] => CompletionContext::Statement(block),
        ["expect", ..] if block == BlockKind::Test => expectation(&line[1..]),
        ["set"] if block == BlockKind::Test => CompletionContext::Setting,
        ["on"] if block == BlockKind::Test => CompletionContext::Keywords(&["sim(", "hosts("]),
        ["playbook"] if block == BlockKind::Test => CompletionContext::Module,
        ["on" | "set" | "fault" | "playbook", ..] if block == BlockKind::Test => CompletionContext::Nothing,
        ["answer" | "join" | "leave", ..] if block == BlockKind::Test => test_line(&words),
        ["each", ..] => each(line, &words),
        ["let", ..] => binding(line),
        ["on"] => CompletionContext::Keywords(&["failure"]),
        ["else"] => CompletionContext::Keywords(&["if", "when"]),
        ["else", "if" | "when", ..] => expression(&line[2..], ValuePurpose::Any),
        ["if" | "when" | "gives", ..] => expression(&line[1..], ValuePurpose::Any),
        ["allow"] => CompletionContext::Keywords(&LAWS),
        ["retry", _] => CompletionContext::Keywords(&["backoff"]),
        [first, ..] if POLICY.contains(first) || *first == "parallel" => CompletionContext::Nothing,
        _ => step(line),
    }
}

/// Returns what can be typed in a `let`.
fn binding<'t>(line: &[Token<'t>]) -> CompletionContext<'t> {
    match line.iter().position(|token| token.is("=")).map(|equals| &line[equals + 1..]) {
        Some([]) => CompletionContext::Statement(BlockKind::Result),
        Some(value) => step(value),
        None if line.last().is_some_and(|last| last.is(":") || last.is("[")) => CompletionContext::Type,
        None => CompletionContext::Nothing,
    }
}

/// Returns what can be typed after the first word of `answer`, `join` or `leave`.
fn test_line<'t>(words: &[&'t str]) -> CompletionContext<'t> {
    match words {
        [_] | [.., "=" | "on" | "with"] => CompletionContext::Nothing,
        ["answer", ..] if !words.contains(&"with") => CompletionContext::Keywords(&["on", "with"]),
        _ => CompletionContext::TestOption(words[0]),
    }
}

/// Returns what can be typed after `expect`: the outcome of the run, or a verb, its node and the outcome of
/// the step.
fn expectation<'t>(line: &[Token<'t>]) -> CompletionContext<'t> {
    match words(line).as_slice() {
        [] => CompletionContext::Expectation,
        ["done" | "paused" | "undone" | "failed" | "refused" | "failure" | "plan"] | [.., "on"] => {
            CompletionContext::Nothing
        }
        [.., "on", _] => CompletionContext::Keywords(&["ran", "skipped", "failed", "undone", "before"]),
        [.., "before"] | ["no"] => CompletionContext::Statement(BlockKind::Steps),
        _ => step(line),
    }
}

fn each<'t>(line: &[Token<'t>], words: &[&'t str]) -> CompletionContext<'t> {
    let last = words[words.len() - 1];
    let Some(at) = words.iter().position(|w| *w == "in") else {
        return if words.len() == 2 {
            CompletionContext::Keywords(&["in"])
        } else {
            CompletionContext::Nothing
        };
    };
    if last == "order" {
        return CompletionContext::Keywords(&["by"]);
    }
    if let Some(by) = words.iter().rposition(|w| *w == "by")
        && !words[by..].contains(&"=")
    {
        return match last {
            "by" | "," => CompletionContext::Fact(None),
            "(" => expression(&line[by + 1..], ValuePurpose::Any),
            _ => CompletionContext::Keywords(&["last", "batch=", "canary=", "soak="]),
        };
    }
    if let Some(equals) = words.iter().rposition(|w| *w == "=") {
        let option = options_of("each").find(|option| option.name == words[equals - 1]);
        let ty = option.map_or(Type::Duration, |option| option.ty.clone());
        return match equals + 1 == words.len() || needs_operand(last) {
            true => expression(&line[equals + 1..], ValuePurpose::Type(ty)),
            false => CompletionContext::Keywords(&AFTER_SET),
        };
    }
    if at + 1 == words.len() || needs_operand(last) {
        return expression(&line[at + 1..], ValuePurpose::Type(Type::Nodes));
    }
    match words.contains(&"where") {
        true => CompletionContext::Keywords(&["and", "or", "order", "batch=", "canary=", "soak="]),
        false => CompletionContext::Keywords(&AFTER_SET),
    }
}

fn step<'t>(line: &[Token<'t>]) -> CompletionContext<'t> {
    let words = words(line);
    let last = words[words.len() - 1];
    let plain = line.iter().take_while(|t| t.kind == TokenKind::Word).count();
    // The name of the first argument is not part of the verb.
    let first = words.iter().position(|w| *w == "=");
    let verb = first.map_or(plain, |equals| plain.min(equals.saturating_sub(1)));
    match words.iter().rposition(|w| *w == "=") {
        Some(equals) if equals + 1 == words.len() || needs_operand(last) => {
            let name = equals.checked_sub(1).map(|at| words[at]);
            expression(&line[equals + 1..], ValuePurpose::Argument { words, verb, name })
        }
        None if needs_operand(last) => {
            expression(&line[verb..], ValuePurpose::Argument { words, verb, name: None })
        }
        _ => CompletionContext::Step { begin: line[0].start, words, verb },
    }
}

/// Returns what can be typed at the end of an expression.
fn expression<'t>(line: &[Token<'t>], purpose: ValuePurpose<'t>) -> CompletionContext<'t> {
    let words = words(line);
    let last = words.last().copied();
    if last == Some(".") {
        return CompletionContext::Fact(words.len().checked_sub(2).map(|of| words[of]));
    }
    // An open parenthesis after a word is a function call.
    let mut open = Vec::new();
    for (i, word) in words.iter().enumerate() {
        match *word {
            "(" | "[" => open.push(i),
            ")" | "]" => {
                open.pop();
            }
            _ => {}
        }
    }
    let call = open.last().filter(|at| words[**at] == "(").and_then(|at| at.checked_sub(1));
    let purpose = match (call.map(|at| words[at]), words.as_slice()) {
        (_, [.., left, "==" | "!="]) => ValuePurpose::SameAs(left),
        (Some("groups"), [.., ","]) => return CompletionContext::Fact(None),
        (Some("first" | "rest" | "count" | "pools" | "zones" | "groups"), _) => {
            ValuePurpose::Type(Type::Nodes)
        }
        (Some("minor"), _) => ValuePurpose::Type(Type::Version),
        (Some("label"), _) => return CompletionContext::Nothing,
        (_, [.., "where" | "and" | "or" | "not" | "<" | ">" | "<=" | ">="]) => ValuePurpose::Any,
        _ => purpose,
    };
    if purpose == ValuePurpose::Any && last.is_some_and(|last| !needs_operand(last)) {
        return CompletionContext::Keywords(&["and", "or", "in", "where"]);
    }
    CompletionContext::Value { purpose, in_where: words.contains(&"where") }
}

/// Returns whether an operand must follow this word.
fn needs_operand(word: &str) -> bool {
    const BEFORE_OPERAND: [&str; 18] = [
        ",", ".", "(", "[", "+", "-", "=", "==", "!=", "<", "<=", ">", ">=", "and", "or", "not", "in",
        "where",
    ];
    BEFORE_OPERAND.contains(&word)
}
