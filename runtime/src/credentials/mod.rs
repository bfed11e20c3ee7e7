//! The masker: finds credentials by their usual forms, for screens, diffs, logs, reports and packed runs. `known.rs` adds
//! the values that it has recognized before, and `secret.rs` the secrets that a playbook declares.
//!
//! It guesses, so it must never touch data that a run uses. It sees all output, so it scans by hand, in linear time: release
//! builds do not optimize the regex crates.

mod blocks;
mod json;
mod known;
mod names;
pub(crate) mod replacements;
mod tokens;
mod values;

use std::borrow::Cow;
use std::ops::Range;

use crate::address::logins;

pub use known::{OLD_CREDENTIAL, in_value, is_distinctive, learn, learn_event, learn_plan, learn_text};
pub use names::is_credential_name;

/// The text that replaces a secret.
pub const MASK: &str = "***";

/// Positions in a text.
type Spans = Vec<Range<usize>>;

/// Masks all credentials. The text keeps its number of lines, and JSON stays valid.
pub fn mask(text: &str) -> Cow<'_, str> {
    let mut spans = positions(text);
    spans.extend(known::find(text));
    if spans.is_empty() {
        return Cow::Borrowed(text);
    }
    spans.sort_by_key(|span| span.start);

    let mut masked = String::new();
    let mut done = 0;
    for span in spans {
        if span.start >= done {
            masked.extend([&text[done..span.start], MASK]);
        }
        done = done.max(span.end);
    }
    Cow::Owned(masked + &text[done..])
}

/// Masks the stdout of a command, including credentials that only the command line identifies.
pub fn mask_stdout(command: &str, stdout: &str) -> String {
    // A chart's notes can quote its values in any form.
    let is_helm = command.split(' ').find(|word| !word.contains('=')) == Some("helm");
    if is_helm && let Some((status, _)) = stdout.split_once("\nNOTES:\n") {
        return format!("{}\nNOTES:\n(omitted: see `helm get notes`)", mask(status));
    }

    let has = |part: &str| command.contains(part);
    let is_word = stdout.split_whitespace().count() == 1;
    let is_key = (has("certificate-key") || has("upload-certs")) && tokens::is_hex_key(stdout.trim());
    // In a longer command line, the output can come from another command.
    let is_whole = !stdout.trim().is_empty() && !["&&", ";", ">", "$("].into_iter().any(has);
    let is_secret = (is_word || is_whole) && prints_secret(command, stdout.trim());
    if is_secret || (is_word && (is_key || has("get-login-password"))) {
        return MASK.to_string();
    }
    mask(stdout).into_owned()
}

/// Returns whether a command has printed the data of a Secret without the object around it.
fn prints_secret(command: &str, stdout: &str) -> bool {
    let Some((_, filter)) = command.split_once(".data") else { return false };
    let (mut expects_type, mut gets_secret) = (false, false);
    for pair in words(command).windows(2) {
        match pair {
            ["-n" | "--namespace" | "--context", _] => {}
            [_, "get"] => expects_type = true,
            [_, "cm" | "configmap" | "configmaps"] => expects_type &= command.contains(" secret/"),
            [_, "secret" | "secrets"] => gets_secret |= expects_type,
            _ => {}
        }
    }

    let is_summary = |word: &&str| {
        matches!(*word, "wc" | "cksum" | "md5sum" | "x509" | "keys" | "keys_unsorted")
            || (word.starts_with("sha") && word.ends_with("sum"))
    };
    // A filter can also use a length to select data, so the output must be a number.
    let counts =
        words(command).iter().any(|word| matches!(*word, "length" | "len")) || filter.contains("grep -c");
    let is_answer = matches!(stdout, "true" | "false" | "null") || (counts && stdout.parse::<u32>().is_ok());
    gets_secret && !is_answer && !words(filter).iter().any(is_summary)
}

fn words(command: &str) -> Vec<&str> {
    command
        .split(|c: char| c.is_whitespace() || "\"'/|{}[=".contains(c))
        .filter(|word| !word.is_empty())
        .collect()
}

/// Returns whether a text contains a credential.
pub fn contains_credential(text: &str) -> bool {
    !positions(text).is_empty()
}

/// Returns whether a text is a copy of kup's output, with a mask in place of a credential.
pub fn has_mask(text: &str) -> bool {
    text.contains(MASK) && mask(&text.replace(MASK, "0123456789abcdef")) == text
}

/// Returns the positions of the credentials that have a usual form. They can overlap.
fn positions(text: &str) -> Spans {
    let lines = lines(text);
    let mut spans = blocks::find(&lines);
    spans.extend(blocks::vault_keys(text));
    for line in &lines {
        let found = if json::is_json(line.text) { json::find(line.text) } else { in_line(line.text) };
        spans.extend(found.into_iter().map(|span| line.start + span.start..line.start + span.end));
    }

    spans.retain(|span| !span.is_empty() && text[span.clone()] != *MASK);
    spans
}

fn in_line(line: &str) -> Spans {
    let mut spans = values::find(line);
    spans.extend(tokens::find(line));
    if line.contains('@') {
        spans.extend(logins(line));
    }
    spans
}

/// A line without the whitespace around it.
struct Line<'t> {
    text: &'t str,
    start: usize,
    indent: usize,
}

/// Returns the lines that are not blank. An escaped `\n` also ends a line, because steps and logs quote whole files.
fn lines<'t>(text: &'t str) -> Vec<Line<'t>> {
    let mut lines = Vec::new();
    let mut add = |part: &'t str| {
        let trimmed = part.trim_ascii();
        if !trimmed.is_empty() {
            lines.push(Line {
                text: trimmed,
                start: span(text, trimmed).start,
                indent: span(part, trimmed).start,
            });
        }
    };
    for line in text.split('\n') {
        if line.contains('\\') && !json::is_json(line.trim_ascii()) {
            line.split("\\n").for_each(&mut add);
        } else {
            add(line);
        }
    }
    lines
}

/// Returns the position of `part`, which must be a slice of `text`.
fn span(text: &str, part: &str) -> Range<usize> {
    let start = part.as_ptr().addr() - text.as_ptr().addr();
    start..start + part.len()
}
