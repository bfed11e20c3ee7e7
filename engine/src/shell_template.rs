//! Builds shell command lines that contain values from outside, such as the output of a command. Each of
//! these values becomes one word, quoted as its place in the line requires. So does each item of a list. Text from
//! the playbook itself stays unchanged.

use dsl::program::{Expr, ExprKind};
use dsl::value::Value;

/// A piece of a string that is a command line.
pub(crate) struct LinePart {
    pub(crate) value: Value,
    /// Whether it comes from the result of a step, in the run or for the plan.
    pub(crate) is_result: bool,
}

/// Why some parts make no command line.
#[derive(Debug)]
pub(crate) struct BadLine {
    pub(crate) text: String,
    pub(crate) hint: &'static str,
}

/// Splits a simplified expression into its parts. `value` evaluates each of them.
pub(crate) fn line_parts<E>(
    expr: &Expr,
    value: &dyn Fn(&Expr) -> Result<Value, E>,
) -> Result<Vec<LinePart>, E> {
    let ExprKind::Text(inner) = &expr.kind else {
        return Ok(vec![LinePart {
            value: value(expr)?,
            is_result: expr.has_result() || expr.has_reading(),
        }]);
    };
    let mut parts = Vec::new();
    for part in inner {
        parts.extend(line_parts(part, value)?);
    }
    Ok(parts)
}

/// Joins the parts of a command line. `has_real_results` is false in a simulation, where an unknown command prints nothing.
pub(crate) fn command_line(parts: &[LinePart], has_real_results: bool) -> Result<String, BadLine> {
    let unquotable = |what: &str, why: String| BadLine {
        text: format!("{what} must be quoted, but {why}"),
        hint: "put it in double quotes, or use it as a separate word",
    };

    let mut line = ShellTemplate::default();
    for (i, LinePart { value, is_result }) in parts.iter().enumerate() {
        // Without a value, `/srv/${tenant}/*` would mean all of /srv.
        let previous = line.text.chars().next_back();
        let next = || parts.get(i + 1).and_then(|part| part.value.to_string().chars().next());
        let neighbors = || [previous, next()].into_iter().flatten();

        let items = match value {
            Value::List(items) => items.iter().map(Value::to_string).collect(),
            Value::Nodes(names) => names.clone(),
            Value::None => {
                let hint = "test it with `when VALUE != none { ... }`";
                return Err(BadLine { text: "a value in it is `none`".to_string(), hint });
            }
            Value::Text(text)
                if *is_result && has_real_results && text.is_empty() && neighbors().any(|c| c == '/') =>
            {
                let hint = "test it with `when VALUE != \"\" { ... }`";
                return Err(BadLine {
                    text: "the result of an earlier step is empty, and part of a path".to_string(),
                    hint,
                });
            }
            _ if *is_result => {
                line.push_value(&value.to_string())
                    .map_err(|why| unquotable("the result of an earlier step", why))?;
                continue;
            }
            _ => {
                line.push_text(&value.to_string());
                continue;
            }
        };

        if items.is_empty() && neighbors().any(joins_words) {
            let hint = "test it with `if count(LIST) > 0 { ... }`, or write `join(LIST, \",\")`";
            return Err(BadLine { text: "a list in the middle of a word is empty".to_string(), hint });
        }
        line.push_words(&items).map_err(|why| unquotable("an item of a list", why))?;
    }
    Ok(line.into_text())
}

/// Returns whether a character beside a value belongs to the same word of a command.
fn joins_words(c: char) -> bool {
    !c.is_whitespace() && !"'\";&|()<>".contains(c)
}

/// A command line that is being built.
#[derive(Clone, Debug, Default)]
pub(crate) struct ShellTemplate {
    text: String,
    /// The quotes and brackets that are open at the end of the text, outermost first.
    open: Vec<Quote>,
    /// Whether the text ends with a `\` or `$` that gives the next character another meaning.
    is_unfinished: bool,
}

/// A pair of quotes or brackets around a place in the line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Quote {
    /// `'...'`
    Single,
    /// `"..."`
    Double,
    /// `$(...)` or `(...)`
    Parens,
    /// A place where a value cannot be quoted: a comment, `` `...` ``, `${...}` or a here-document. Contains its
    /// name, and the character that ends it.
    Other(&'static str, Option<char>),
}

impl ShellTemplate {
    /// Returns the whole line.
    pub(crate) fn into_text(self) -> String {
        self.text
    }

    /// Adds text from the playbook.
    pub(crate) fn push_text(&mut self, text: &str) {
        // The meaning of a `\` or `$` at the end of the previous text depends on this text, so it is read again.
        let unfinished = if std::mem::take(&mut self.is_unfinished) { self.text.pop() } else { None };
        let mut chars = unfinished.into_iter().chain(text.chars()).peekable();

        while let Some(c) = chars.next() {
            let next = chars.peek().copied();
            let inside = self.open.last().copied();
            // Whether the next character belongs to this one, and has no meaning of its own.
            let mut takes_next = false;
            match (inside, c) {
                (Some(Quote::Other(_, end)), c) if end == Some(c) => {
                    self.open.pop();
                }
                (Some(Quote::Other(..)), _) => {}
                // Only a shell parser could know which construct this parenthesis closes.
                (Some(Quote::Parens), ')') if self.text.contains("case ") => {
                    self.open.push(Quote::Other("a `case`", None));
                }
                (Some(Quote::Single), '\'') | (Some(Quote::Double), '"') | (Some(Quote::Parens), ')') => {
                    self.open.pop();
                }
                (Some(Quote::Single), _) => {}
                (_, '\\' | '$') if next.is_none() => self.is_unfinished = true,
                (_, '\\') => takes_next = true,
                (_, '`') => self.open.push(Quote::Other("backquotes", Some('`'))),
                (_, '$') if next == Some('(') => {
                    self.open.push(Quote::Parens);
                    takes_next = true;
                }
                (_, '$') if next == Some('{') => {
                    self.open.push(Quote::Other("a shell `${...}` expansion", Some('}')));
                }
                // The process ID.
                (_, '$') if next == Some('$') => takes_next = true,
                (Some(Quote::Double), _) => {}
                (_, '\'') => self.open.push(Quote::Single),
                (_, '"') => self.open.push(Quote::Double),
                (_, '(') => self.open.push(Quote::Parens),
                (_, '<') if next == Some('<') => self.open.push(Quote::Other("a here-document", None)),
                (_, '#') if !self.in_word() => self.open.push(Quote::Other("a comment", Some('\n'))),
                _ => {}
            }

            self.text.push(c);
            if takes_next {
                self.text.extend(chars.next());
            }
        }
    }

    /// Adds a value from outside. Returns an error that names the place if the value cannot be quoted there.
    pub(crate) fn push_value(&mut self, value: &str) -> Result<(), String> {
        if std::mem::take(&mut self.is_unfinished) {
            // Without this backslash, a shell would read `$` and the value `(date)` as a command.
            self.text.insert(self.text.len() - 1, '\\');
        }

        if value.chars().all(is_plain) {
            self.text.push_str(value);
            return Ok(());
        }
        if value.contains('\0') {
            return Err("it contains a NUL byte".to_string());
        }

        // Escape the value for the quotes that are open at this place.
        match self.open.last() {
            None | Some(Quote::Parens) => {
                self.text.push('\'');
                self.text.push_str(&value.replace('\'', r"'\''"));
                self.text.push('\'');
            }
            Some(Quote::Single) => self.text.push_str(&value.replace('\'', r"'\''")),
            Some(Quote::Double) => {
                for c in value.chars() {
                    if matches!(c, '\\' | '"' | '$' | '`') {
                        self.text.push('\\');
                    }
                    self.text.push(c);
                }
            }
            Some(Quote::Other(what, _)) => {
                return Err(format!("it is in {what}, where it cannot be quoted"));
            }
        }
        Ok(())
    }

    /// Adds values with spaces between them. Outside of quotes, each of them is one word.
    fn push_words(&mut self, words: &[String]) -> Result<(), String> {
        for (i, word) in words.iter().enumerate() {
            if i > 0 {
                self.push_text(" ");
            }
            match self.open.last() {
                None | Some(Quote::Parens) if word.is_empty() => self.push_text("''"),
                _ => self.push_value(word)?,
            }
        }
        Ok(())
    }

    /// Returns whether the next character continues the last word.
    fn in_word(&self) -> bool {
        self.text.chars().next_back().is_some_and(|c| !c.is_whitespace() && !";&|(".contains(c))
    }
}

/// Returns whether a character has no special meaning for a shell in any place.
fn is_plain(c: char) -> bool {
    c.is_ascii_alphanumeric() || "._-/@%+=:,".contains(c)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn put(parts: &[&str], value: &str) -> Result<String, String> {
        let mut line = ShellTemplate::default();
        for (i, part) in parts.iter().enumerate() {
            if i > 0 {
                line.push_value(value)?;
            }
            line.push_text(part);
        }
        Ok(line.into_text())
    }

    #[test]
    fn what_came_from_outside_is_one_word_wherever_it_stands() {
        let hostile = [
            "a b",
            "'; echo oops; '",
            "\"; echo oops; \"",
            "$(echo oops)",
            "`echo oops`",
            "\\",
            "a\nb",
            "*",
            "~",
            "#x",
            "!x",
            "it's",
        ];
        let places: [&[&str]; 8] = [
            &["printf %s ", ""],
            &["printf %s '", "'"],
            &["printf %s \"", "\""],
            &["printf %s \"$(printf %s ", ")\""],
            &["printf %s \"$(printf %s '", "')\""],
            &["printf %s \"$(printf %s \"", "\")\""],
            &["(printf %s ", ")"],
            &["printf %s a\\'b'\"' \"'\" > /dev/null; printf %s ", ""],
        ];
        for value in hostile {
            for place in places {
                let line = put(place, value).unwrap();
                let ran = Command::new("sh").args(["-c", &line]).output().unwrap();
                assert_eq!(String::from_utf8_lossy(&ran.stdout), value, "{line}");
            }
        }
    }

    #[test]
    fn a_list_is_one_word_for_each_item() {
        let line = |before: &str, items: &[&str], after: &str| {
            let text = |text: &str| Value::Text(text.to_string());
            let values = [text(before), Value::List(items.iter().copied().map(text).collect()), text(after)];
            command_line(&values.map(|value| LinePart { value, is_result: false }), true)
                .map_err(|why| why.text)
        };
        for (before, items, after, printed) in [
            ("printf '<%s>' ", &["shop", "a b", "", "$(id)", "*"][..], "", "<shop><a b><><$(id)><*>"),
            ("printf '<%s>' \"", &["shop", "$HOME"], "\"", "<shop $HOME>"),
            ("printf '<%s>' x ", &[], "; true", "<x>"),
        ] {
            let ran = Command::new("sh").args(["-c", &line(before, items, after).unwrap()]).output().unwrap();
            assert_eq!(String::from_utf8_lossy(&ran.stdout), printed);
        }
        for (before, after) in [("rm -rf /srv/", ""), ("rm -rf ", "/*")] {
            assert_eq!(line(before, &[], after).unwrap_err(), "a list in the middle of a word is empty");
        }
    }

    #[test]
    fn a_backslash_or_a_dollar_before_a_value_does_not_change_its_meaning() {
        for value in ["a b", "(echo oops)", "{HOME}", "$HOME", "`echo oops`", "\"", "\\", "HOME", "5", ""] {
            for (start, end, before) in [
                ("printf %s \"C:\\", "\"", "C:\\"),
                ("printf %s \"$", "\"", "$"),
                ("printf %s \\", "", "\\"),
                ("printf %s $", "", "$"),
                ("printf %s '$", "'", "$"),
            ] {
                let line = put(&[start, end], value).unwrap();
                let ran = Command::new("sh").args(["-c", &line]).output().unwrap();
                assert_eq!(String::from_utf8_lossy(&ran.stdout), format!("{before}{value}"), "{line}");
            }
        }
        assert_eq!(put(&["x $$", ""], "a b").unwrap(), "x $$'a b'");
        let mut line = ShellTemplate::default();
        for text in ["x \"\\", "\" $", "(y "] {
            line.push_text(text);
        }
        line.push_value("a b").unwrap();
        assert_eq!(line.into_text(), "x \"\\\" $(y 'a b'");
    }

    #[test]
    fn two_thousand_hostile_strings_are_one_word_each() {
        let all = testing::hostile::strings(2000, 5);
        for place in
            [&["printf '%s\\0' ", "\n"][..], &["printf '%s\\0' '", "'\n"], &["printf '%s\\0' \"", "\"\n"]]
        {
            for some in all.chunks(100) {
                let line: String = some.iter().map(|value| put(place, value).unwrap()).collect();
                let ran = Command::new("sh").args(["-c", &line]).output().unwrap();
                let said = String::from_utf8(ran.stdout).unwrap();
                assert_eq!(said.split_terminator('\0').collect::<Vec<_>>(), some, "{place:?}");
            }
        }
        assert!(!std::path::Path::new(testing::hostile::CANARY).exists(), "something was executed");
    }

    #[test]
    fn what_is_plain_is_left_as_it_is_and_what_cannot_be_quoted_is_refused() {
        assert_eq!(put(&["install `x ", "`"], "v1.34.2").unwrap(), "install `x v1.34.2`");
        let odd: [&[&str]; 5] = [
            &["x `echo ", "`"],
            &["x ${y:-", "}"],
            &["cat <<E\n", "\nE"],
            &["x # ", ""],
            &["x \"$(case a in a) echo ", ";; esac)\""],
        ];
        for place in odd {
            assert!(put(place, "a b").unwrap_err().contains("cannot be quoted"), "{place:?}");
        }
        for well in ["x a#b ", "`date` ", "${HOME} ", "x # y\n"] {
            assert!(put(&[well, ""], "a b").unwrap().ends_with(" 'a b'") || well.ends_with('\n'), "{well}");
        }
        assert!(put(&["x ", ""], "a\0b").is_err());
    }
}
