//! Warns about characters in a command line that look like a space, a quote or a `-`. For a shell, they are a part of a
//! word. Web pages and word processors insert them.

use crate::messages::Problem;
use crate::program::Expr;

use super::Checker;

impl Checker<'_> {
    /// Reports the first such character in the command line of a step.
    pub(super) fn command_line(&mut self, verb: u32, args: &[Expr]) {
        let is_command = self.tasks[verb as usize].has_command_line();
        let Some(line) = args.first().map(|line| line.span).filter(|_| is_command) else { return };
        let text = self.text(line);
        let body = text.trim_start_matches('"');
        // Quoted text and comments can contain typographic characters.
        let plain = body.find(['\'', '"', '#']).unwrap_or(body.len());
        let found = body.char_indices().find_map(|(at, c)| {
            let begins_word = || at < plain && (at == 0 || body[..at].ends_with([' ', '\t', '=', '\n']));
            let begins_option =
                || begins_word() && body[at + c.len_utf8()..].starts_with(char::is_alphanumeric);
            let problem = match c {
                c if is_odd_space(c) => Problem::OddSpace,
                '\u{2018}'..='\u{201e}' if begins_word() => Problem::OddQuotes,
                '\u{2013}' | '\u{2014}' if begins_option() => Problem::OddDash,
                _ => return None,
            };
            let start = text.len() - body.len() + at;
            Some(problem.at(line.range(start..start + c.len_utf8())))
        });
        self.found.extend(found);
    }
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
                "3:16 `\u{a0}` warning K0112 this character is not a plain space\n    write a plain space, or remove it\nok\n",
            ),
            (
                "ls \u{2013}l",
                "3:17 `\u{2013}` warning K0112 this dash does not begin an option\n    write `-` or `--`\nok\n",
            ),
            (
                "ls \u{201c}a\u{201d}",
                "3:17 `\u{201c}` warning K0112 these are typographic quotes\n    write plain quotes: `'`\nok\n",
            ),
            ("echo a\u{2013}b \u{2013} c 'd \u{2013}l \u{201c}e\u{201d}'", "ok\n"),
        ] {
            let text = format!("playbook \"p\"\nstage s {{\nrun command \"{command}\" on=local\n}}\n");
            assert_eq!(draw(&run(&[("test.kup", &text)])), expected);
        }
    }
}
