//! Command output as it looks on a terminal.

/// Removes control characters and escape sequences, which could change the terminal.
pub fn printable(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '\u{1b}' if chars.peek() == Some(&'[') => {
                chars.next();
                // The first byte between `@` and `~` ends the sequence.
                while chars.next().is_some_and(|c| !('@'..='~').contains(&c)) {}
            }
            '\n' => out.push('\n'),
            '\t' => out.push(' '),
            c if c.is_control() || is_bidi(c) => {}
            c => out.push(c),
        }
    }
    out
}

/// Returns whether a character changes the text direction.
fn is_bidi(c: char) -> bool {
    matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Compares two strings, and ignores colours, blank lines and the final newline. A result keeps these, because it can be the
/// content of a file.
pub(crate) fn look_equal(left: &str, right: &str) -> bool {
    let is_plain = !left.contains(char::is_control) && !right.contains(char::is_control);
    if is_plain || left.trim().is_empty() || right.trim().is_empty() {
        return left == right;
    }

    let (left, right) = (printable(left), printable(right));
    lines_with_text(&left) == lines_with_text(&right)
}

fn lines_with_text(text: &str) -> Vec<&str> {
    text.lines().filter(|line| !line.trim().is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comparison_ignores_only_what_a_terminal_hides() {
        for output in ["a b\nok", "a b\nok\n", "a\tb\r\n\n\u{1b}[32mok\u{1b}[0m\n"] {
            assert!(look_equal(output, "a b\nok") && look_equal("a b\nok\n", output), "{output:?}");
        }
        for (left, right) in [("a\nb\n", "ab"), ("a\nb\n", "b"), (" a\n", "a"), ("\t", " "), ("\n", "")] {
            assert!(!look_equal(left, right), "{left:?}");
        }
    }
}
