//! Warns about mistakes in a command line: characters that web pages and word processors insert, a name of kup that is written as a
//! variable of the shell, and whatever the shell itself cannot parse.

use crate::messages::PlaybookProblem;
use crate::node_command::{declares, shell_variables};
use crate::program::{Expr, ExprKind, VerbKind};
use crate::span::Span;
use crate::value::{Type, Value};

use super::Checker;
use super::expr::ExprFrame;

impl<'a> Checker<'a> {
    /// Checks the command lines that are written in a step.
    pub(super) fn command_lines(&mut self, frame: &ExprFrame<'a>, verb: u32, args: &[Expr]) {
        let task = &self.tasks[verb as usize];
        if !matches!(task.header.kind, VerbKind::Command | VerbKind::Query) {
            return;
        }

        for slot in [task.slot_of("line"), task.slot_of("unless")].into_iter().flatten() {
            let Some(line) = args.get(slot) else { continue };
            let Some(text) = for_the_shell(line) else { continue };
            self.odd_character(line.span);
            self.names_for_the_shell(frame, line.span);
            if let Err(why) = self.loader.command_line(&text) {
                self.report(PlaybookProblem::InvalidCommandLine(&why), line.span);
            }
        }
    }

    /// Reports `$node` and `{node}`. The shell would replace the first by nothing, and keep the second.
    fn names_for_the_shell(&mut self, frame: &ExprFrame<'a>, line: Span) {
        let text = self.text(line);
        // kup replaces no `${ }` in a string with three quotes.
        let is_raw = text.starts_with("\"\"\"");

        // Find each variable of the shell that has the name of a variable of kup.
        for (at, name) in shell_variables(text) {
            let written = &text[at.clone()];
            let is_replaced = written.starts_with("${") && !is_raw;
            let Some(variable) = self.variable(frame, name, line) else { continue };
            if is_replaced {
                continue;
            }

            // A string cannot contain a secret, and a line that sets the variable itself means that of the shell.
            if self.is_variable_of_playbook(frame, name, line)
                && !variable.ty.is_secret()
                && !declares(text, name)
            {
                // In single quotes it can be meant for another program, and `${name:-x}` expects to have no value.
                let is_plain = written.trim_matches(['$', '{', '}']).split('.').next() == Some(name);
                let is_empty = is_plain && text[..at.start].matches('\'').count().is_multiple_of(2);
                self.report(PlaybookProblem::NotReplaced { written, name, is_raw, is_empty }, line.range(at));
            }
        }

        // Find each `{name}` of a node. `${name}`, `{{name}}` and `%{name}` mean something else.
        for (at, _) in text.match_indices('{') {
            let rest = &text[at + 1..];
            let length = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(rest.len());
            let name = &rest[..length];
            let is_alone = rest[length..].starts_with('}') && !text[..at].ends_with(['$', '{', '%']);
            if is_alone && frame.locals.get(name).is_some_and(|(ty, _)| *ty == Type::Node) {
                let at = at..at + length + 2;
                self.report(
                    PlaybookProblem::NotReplaced {
                        written: &text[at.clone()],
                        name,
                        is_raw,
                        is_empty: false,
                    },
                    line.range(at),
                );
            }
        }
    }

    /// Reports the first character that looks like a space, a quote or a `-`. For a shell, it is a part of a word.
    fn odd_character(&mut self, line: Span) {
        let text = self.text(line);
        let body = text.trim_start_matches('"');
        // Quoted text and comments can contain typographic characters.
        let plain = body.find(['\'', '"', '#']).unwrap_or(body.len());
        let found = body.char_indices().find_map(|(at, c)| {
            let begins_word = || at < plain && (at == 0 || body[..at].ends_with([' ', '\t', '=', '\n']));
            let begins_option =
                || begins_word() && body[at + c.len_utf8()..].starts_with(char::is_alphanumeric);
            let problem = match c {
                c if is_odd_space(c) => PlaybookProblem::OddSpace,
                '\u{2018}'..='\u{201e}' if begins_word() => PlaybookProblem::OddQuotes,
                '\u{2013}' | '\u{2014}' if begins_option() => PlaybookProblem::OddDash,
                _ => return None,
            };
            let start = text.len() - body.len() + at;
            Some(problem.at(line.range(start..start + c.len_utf8())))
        });
        self.found.extend(found);
    }
}

/// Returns the text of a string, with a plain word for each `${ }`.
fn for_the_shell(line: &Expr) -> Option<String> {
    let parts = match &line.kind {
        ExprKind::Literal(Value::Text(_)) => std::slice::from_ref(line),
        ExprKind::Text(parts) => parts.as_slice(),
        _ => return None,
    };

    let mut text = String::new();
    for part in parts {
        match &part.kind {
            ExprKind::Literal(Value::Text(written)) => text.push_str(written),
            _ => text.push('x'),
        }
    }
    Some(text)
}

/// Returns whether a character looks like a space or is invisible, but does not separate words for a shell.
fn is_odd_space(c: char) -> bool {
    matches!(c, '\u{2000}'..='\u{200b}' | '\u{2028}'..='\u{202f}')
        || ['\u{a0}', '\u{ad}', '\u{205f}', '\u{2060}', '\u{3000}', '\u{feff}'].contains(&c)
}

#[cfg(test)]
mod tests {
    use crate::tests::{draw, run};

    #[test]
    fn only_characters_that_change_the_words_of_a_command_are_reported() {
        for (command, expected) in [
            (
                "ls\u{a0}-l",
                "3:16 `\u{a0}` warning K0112 this character is not an ASCII space\n    replace it with \
                 an ASCII space, or remove it\nok\n",
            ),
            (
                "ls \u{2013}l",
                "3:17 `\u{2013}` warning K0112 this dash is not an ASCII hyphen\n    write `-` or `--`\nok\n",
            ),
            (
                "ls \u{201c}a\u{201d}",
                "3:17 `\u{201c}` warning K0112 these are typographic quotes\n    use straight quotes: \
                 `'`\nok\n",
            ),
            ("echo a\u{2013}b \u{2013} c 'd \u{2013}l \u{201c}e\u{201d}'", "ok\n"),
        ] {
            let text = format!("playbook \"p\"\nstage s {{\nrun command \"{command}\" on=local\n}}\n");
            assert_eq!(draw(&run(&[("test.kup", &text)])), expected);
        }
    }
}
