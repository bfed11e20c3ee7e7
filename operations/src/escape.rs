//! Escapes text from other sources, such as playbooks, node names and command output, so that it cannot
//! control the terminal. All such text must be escaped here before it is printed.

use std::borrow::Cow;

pub use engine::text::{is_unsafe, shell_word};
use runtime::credentials::mask;

/// Escapes every character that a terminal could interpret, e.g. as `\x1b`. Line breaks and tabs are kept. Also masks
/// credentials.
pub fn printable(text: &str) -> Cow<'_, str> {
    let text = mask(text);
    if !text.chars().any(is_unsafe) {
        return text;
    }
    let mut out = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        match c {
            c if !is_unsafe(c) => out.push(c),
            c if (c as u32) < 0x100 => out.push_str(&format!("\\x{:02x}", c as u32)),
            c => out.push_str(&format!("\\u{{{:x}}}", c as u32)),
        }
    }
    Cow::Owned(out)
}

/// Returns the text as one escaped line. Line breaks become ` / `.
pub fn one_line(text: &str) -> String {
    // Some credentials are recognized only by the lines around them.
    let text = if text.contains('\n') { mask(text) } else { Cow::Borrowed(text) };
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|l| !l.is_empty()).collect();
    printable(&lines.join(" / ")).into_owned()
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn an_escape_sequence_is_shown_and_not_obeyed() {
        assert_eq!(printable("a\x1b[31mb\u{9b}31m"), "a\\x1b[31mb\\x9b31m");
        assert_eq!(printable("abc\u{202e}def"), "abc\\u{202e}def");
        assert_eq!(printable("one\r\n\ttwo ü"), "one\\x0d\n\ttwo ü");
        assert_eq!(printable("a\0b\u{7f}c\u{ad}~"), "a\\x00b\\x7fc\\xad~");
    }

    #[test]
    fn a_shell_reads_a_quoted_word_as_it_was() {
        for (shell, word) in [
            ("sh", "note=one\n\n  two"),
            ("sh", "-a\tb\r\n100% it's \\n `\"$HOME\"` \u{1b}7\u{200b}ü!"),
            ("sh", "it's  $HOME"),
            ("bash", "end\n\n"),
        ] {
            let line = one_line(&format!("printf %s {}", shell_word(word)));
            let output = std::process::Command::new(shell).args(["-c", &line]).output().unwrap();
            assert_eq!(String::from_utf8(output.stdout).unwrap(), word, "{line}");
        }
    }

    #[test]
    fn one_line_has_no_line_end() {
        assert_eq!(one_line("a\n\n  b\n"), "a / b");
        assert_eq!(one_line("- name: DB_PASSWORD\n  value: plain"), "- name: DB_PASSWORD / value: ***");
    }
}
