//! Writes Markdown in which text from outside cannot become markup.

use operations::{one_line, printable};

/// A page of Markdown. Texts must be escaped before, but not code.
#[derive(Default)]
pub(super) struct MarkdownPage {
    pub(super) text: String,
}

impl MarkdownPage {
    pub(super) fn paragraph(&mut self, text: &str) {
        self.text.extend([text, "\n\n"]);
    }

    pub(super) fn heading(&mut self, title: &str) {
        self.paragraph(&format!("## {title}"));
    }

    pub(super) fn list(&mut self, items: &[String]) {
        self.paragraph(&format!("- {}", items.join("\n- ")));
    }

    /// Adds a block of code, in which no character has a meaning. It must not follow a list, because it would continue the list.
    pub(super) fn code(&mut self, text: &str) {
        for line in printable(text).lines() {
            self.text.extend([format!("    {line}").trim_end(), "\n"]);
        }
        self.text.push('\n');
    }

    /// Adds commands, each after its purpose.
    pub(super) fn commands(&mut self, all: &[(&str, String)]) {
        self.code(
            &all.iter().map(|(purpose, command)| format!("# {purpose}\n{command}\n")).collect::<String>(),
        );
    }

    pub(super) fn table<const N: usize>(&mut self, heads: [&str; N], rows: &[[String; N]]) {
        self.text.push_str(&format!("| {} |\n|{}\n", heads.join(" | "), " --- |".repeat(N)));
        for row in rows {
            // A bar ends a cell, even in code.
            let cells = row.each_ref().map(|cell| cell.replace('|', r"\|"));
            self.text.push_str(&format!("| {} |\n", cells.join(" | ")));
        }
        self.text.push('\n');
    }

    /// Adds a table of names and values, without the empty ones.
    pub(super) fn facts(&mut self, all: &[(&str, String)]) {
        let mut rows = Vec::new();
        for (name, value) in all {
            if !value.is_empty() {
                rows.push([name.to_string(), value.clone()]);
            }
        }
        self.table(["", ""], &rows);
    }
}

/// Escapes a message, and makes a sentence of it. The names of programs keep their small letter.
pub(super) fn sentence(text: &str) -> String {
    let mut text = prose(text.trim_end_matches('.')) + ".";
    let is_name = ["kup", "kube", "etcd", "k3s"].iter().any(|name| text.starts_with(name));
    if !is_name && let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}

/// Escapes a message. Pairs of backticks stay, because messages use them as Markdown does.
pub(super) fn prose(text: &str) -> String {
    let line = one_line(text);
    if line.contains("``") || !line.matches('`').count().is_multiple_of(2) {
        return escaped(&line);
    }

    let mut text = String::new();
    for (index, part) in line.split('`').enumerate() {
        let is_code = !index.is_multiple_of(2);
        text += &if is_code { format!("`{part}`") } else { escaped(part) };
    }
    text
}

/// Escapes the text of a user, so that Markdown shows each of its characters.
pub(super) fn literal(text: &str) -> String {
    let line = one_line(text);
    // An automatic link would keep the backslashes.
    let is_address = line.starts_with("https://") || line.starts_with("http://");
    if is_address && !line.contains(|c: char| c.is_whitespace() || "<>|\\".contains(c)) {
        return format!("<{line}>");
    }
    escaped(&line)
}

/// Escapes only what can be markup at its position, because people also read the source.
fn escaped(line: &str) -> String {
    let digits = line.bytes().take_while(u8::is_ascii_digit).count();
    let mut out = String::with_capacity(line.len() + 8);
    for (at, c) in line.char_indices() {
        let after = &line[at + c.len_utf8()..];
        let is_markup = match c {
            '\\' | '`' | '*' | '<' | '[' | '~' | '&' | '#' | '$' => true,
            '_' => !(line[..at].ends_with(char::is_alphanumeric) && after.starts_with(char::is_alphanumeric)),
            // These begin a quote or a list.
            '>' | '-' | '+' => at == 0 && !(c == '-' && after.is_empty()),
            '.' | ')' => at > 0 && at == digits && !after.starts_with(char::is_alphanumeric),
            _ => false,
        };
        if is_markup {
            out.push('\\');
        }
        out.push(c);
    }
    out
}

#[cfg(test)]
mod tests {
    use pulldown_cmark::{Event, Options, Parser};

    use super::*;

    /// Returns the text that a reader sees, with code in braces.
    fn rendered(markdown: &str) -> String {
        let options = Options::ENABLE_TABLES | Options::ENABLE_STRIKETHROUGH | Options::ENABLE_MATH;
        let text = |event: Event<'_>| match event {
            Event::Text(text) => text.to_string(),
            Event::Code(code) => format!("{{{code}}}"),
            _ => String::new(),
        };
        Parser::new_ext(markdown, options).map(text).collect()
    }

    fn in_each_place(escaped: &str) -> [String; 3] {
        let mut cell = MarkdownPage::default();
        cell.table([""], &[[escaped.to_string()]]);
        [format!("# {escaped}"), format!("- {escaped}"), cell.text].map(|markdown| rendered(&markdown))
    }

    #[test]
    fn text_cannot_become_markup() {
        for text in [
            "_all_ ~~old~~ &amp; app/__init__.py **a** $a$ #",
            r"<b> ![x](http://y) a|b a\|b `date` C:\",
            "1. first",
            "- a",
            "> a",
            "---",
        ] {
            assert_eq!(in_each_place(&literal(text)), [text; 3]);
        }
        assert_eq!(literal("https://a.example/?b=1&c=2#d"), "<https://a.example/?b=1&c=2#d>");
        assert_eq!(literal("rollback_window=1.5h"), "rollback_window=1.5h");
    }

    #[test]
    fn a_message_keeps_its_code() {
        assert_eq!(in_each_place(&prose("run `ls *_ | wc` _now_")), ["run {ls *_ | wc} _now_"; 3]);
        assert_eq!(in_each_place(&prose("a ` <b>")), ["a ` <b>"; 3]);
    }
}
