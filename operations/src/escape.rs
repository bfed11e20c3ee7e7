//! Escapes text from other sources, such as playbooks, node names and command output, so that it cannot
//! control the terminal. All such text must be escaped here before it is printed.

use std::borrow::Cow;

use runtime::address::mask_logins;

/// Escapes every character that a terminal could interpret, e.g. as `\x1b`. Line breaks and tabs are kept. Also masks the
/// logins of addresses, and the passwords in commands.
pub fn printable(text: &str) -> Cow<'_, str> {
    let text = mask_logins(text);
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
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|l| !l.is_empty()).collect();
    printable(&lines.join(" / ")).into_owned()
}

/// Quotes a word for a shell, if necessary. The result is one printable line, and the shell turns it into the same word.
pub fn shell_word(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "._-/@+=%:,".contains(c);
    if !word.is_empty() && word.chars().all(plain) {
        return word.to_string();
    }
    let is_hidden = |c: char| matches!(c, '\n' | '\t') || is_unsafe(c);
    if !word.chars().any(is_hidden) {
        return format!("'{}'", word.replace('\'', "'\\''"));
    }
    // All shells have `printf`, but they remove the line breaks at the end of its output. Only these need `$'...'`, which dash
    // does not know.
    let start = word.trim_end_matches('\n');
    let mut text = String::new();
    for c in start.chars() {
        match c {
            '\n' => text.push_str("\\n"),
            c if is_hidden(c) || "\\%'\"`!".contains(c) || (c == '-' && text.is_empty()) => {
                text.extend(c.to_string().bytes().map(|byte| format!("\\{byte:03o}")));
            }
            c => text.push(c),
        }
    }
    match word.len() - start.len() {
        0 => format!("\"$(printf '{text}')\""),
        breaks => format!("\"$(printf '{text}')\"$'{}'", "\\n".repeat(breaks)),
    }
}

/// Returns whether a terminal could interpret a character instead of showing it. This applies to control
/// characters, and to invisible characters that reorder or hide the text around them.
pub fn is_unsafe(c: char) -> bool {
    // Most characters are ASCII, and the text of a plan can have a million of them.
    if c.is_ascii() {
        return c.is_ascii_control() && c != '\n' && c != '\t';
    }
    c.is_control()
        || matches!(c, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}')
        || matches!(c, '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e0fff}')
        // Invisible filler characters, and code points that are not characters.
        || matches!(c, '\u{115f}' | '\u{1160}' | '\u{3164}' | '\u{ffa0}' | '\u{fdd0}'..='\u{fdef}')
        || u32::from(c) & 0xfffe == 0xfffe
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
    }
}
