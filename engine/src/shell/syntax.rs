//! Splits a text for a shell into its commands. It knows quotes, variables, comments, lists, pipes, redirections,
//! here-documents and the words that begin and end blocks.

use std::iter::Peekable;
use std::str::Chars;

/// The character before and after the name of a variable in a word. The name of `$(hostname)` is `hostname`.
pub const VARIABLE: char = '\u{1}';

/// The words that begin, continue or end a block, if they are at the beginning of a command.
const KEYWORDS: [&str; 16] = [
    "if", "then", "elif", "else", "fi", "for", "while", "until", "do", "done", "case", "esac", "(", ")", "{",
    "}",
];

/// The keyword that replaces the name of a function and the `{` after it.
pub const FUNCTION: &str = "function";

/// How a command depends on the one before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CommandLink {
    /// `;`, `&` or a new line.
    #[default]
    Next,
    /// `&&`
    And,
    /// `||`
    Or,
    /// `|`
    Pipe,
}

impl CommandLink {
    /// Returns whether the shell skips a command with this link. The arguments describe the command before it.
    pub fn skips(self, has_succeeded: bool, was_skipped: bool) -> bool {
        match self {
            CommandLink::Next => false,
            CommandLink::And => !has_succeeded,
            CommandLink::Or => has_succeeded,
            CommandLink::Pipe => was_skipped,
        }
    }
}

/// A command, or a keyword.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ShellPart {
    /// How it depends on the previous command.
    pub link: CommandLink,
    /// The keyword, unless this is a command.
    pub keyword: Option<&'static str>,
    /// The binary and its arguments, without quotes.
    pub words: Vec<String>,
    /// The file that gets the standard output, and whether the output is appended.
    pub file: Option<(String, bool)>,
    /// The text of a here-document.
    pub input: Option<String>,
    /// The number of the line in which it begins, from 0.
    pub line: usize,
}

/// The meaning of the next word.
#[derive(Clone, Copy, Default)]
enum WordRole {
    #[default]
    Word,
    File {
        appends: bool,
    },
    /// The word that ends a here-document.
    End,
    /// The file of a redirection that does not matter.
    Ignored,
}

#[derive(Default)]
struct ShellParser {
    parts: Vec<ShellPart>,
    part: ShellPart,
    word: Option<String>,
    role: WordRole,
    line: usize,
    /// The here-document that begins after this line: the index of its command, and the word that ends it.
    document: Option<(usize, String)>,
    /// Whether the next `{` begins the body of a function.
    is_function: bool,
}

/// Returns the commands and keywords of a text, in order.
pub fn parse(text: &str) -> Vec<ShellPart> {
    let mut parser = ShellParser::default();
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        parser.read(c, &mut chars);
    }
    parser.end_part(CommandLink::Next);
    parser.parts
}

impl ShellParser {
    fn read(&mut self, c: char, chars: &mut Peekable<Chars<'_>>) {
        let mut follows = |wanted: char| chars.next_if_eq(&wanted).is_some();
        match c {
            ' ' | '\t' | '\r' => self.end_word(),
            ';' => self.end_part(CommandLink::Next),
            '&' if follows('&') => self.end_part(CommandLink::And),
            '&' if follows('>') => self.redirect(WordRole::Ignored),
            '&' => self.end_part(CommandLink::Next),
            '|' => self.end_part(if follows('|') { CommandLink::Or } else { CommandLink::Pipe }),
            '>' => {
                let appends = follows('>');
                let is_stream = follows('&');
                let is_error =
                    self.word.take_if(|word| word == "1" || word == "2").is_some_and(|fd| fd == "2");
                self.redirect(if is_error || is_stream {
                    WordRole::Ignored
                } else {
                    WordRole::File { appends }
                });
            }
            '<' => {
                self.redirect(if follows('<') && !follows('<') { WordRole::End } else { WordRole::Ignored })
            }
            '(' if follows(')') => {
                self.word = None;
                self.part.words = Vec::new();
                self.is_function = true;
            }
            '(' | ')' => {
                self.end_word();
                if !self.part.words.is_empty() {
                    self.end_part(CommandLink::Next);
                }
                self.word = Some(c.to_string());
                self.end_word();
            }
            '#' if self.word.is_none() => while chars.next_if(|c| *c != '\n').is_some() {},
            '\\' if follows('\n') => self.line += 1,
            '\\' => self.word.get_or_insert_default().extend(chars.next()),
            '\n' => self.end_line(chars),
            '\'' | '"' => self.quoted(c, chars),
            c => self.push(c, chars),
        }
    }

    fn quoted(&mut self, quote: char, chars: &mut Peekable<Chars<'_>>) {
        self.word.get_or_insert_default();
        while let Some(c) = chars.next().filter(|c| *c != quote) {
            self.line += usize::from(c == '\n');
            match (quote, c) {
                ('"', '\\') => {
                    let escaped = chars.next_if(|c| "\"$`\\".contains(*c));
                    self.word.get_or_insert_default().push(escaped.unwrap_or(c));
                }
                ('"', c) => self.push(c, chars),
                (_, c) => self.word.get_or_insert_default().push(c),
            }
        }
    }

    /// Adds a character to the word, or the variable that begins with it.
    fn push(&mut self, c: char, chars: &mut Peekable<Chars<'_>>) {
        let is_name = |c: &char| c.is_ascii_alphanumeric() || *c == '_';
        let name: String = match (c, chars.peek().copied()) {
            ('`', _) => chars.take_while(|c| *c != '`').collect(),
            ('$', Some('(' | '{')) => {
                let mut depth = 0;
                let is_inside = |c: &char| {
                    depth += i32::from(matches!(c, '(' | '{')) - i32::from(matches!(c, ')' | '}'));
                    depth > 0
                };
                chars.take_while(is_inside).skip(1).collect()
            }
            ('$', Some('?' | '@' | '*' | '#' | '$' | '!')) => chars.take(1).collect(),
            ('$', Some(first)) if is_name(&first) => std::iter::from_fn(|| chars.next_if(is_name)).collect(),
            _ => return self.word.get_or_insert_default().push(c),
        };
        self.line += name.matches('\n').count();
        self.word.get_or_insert_default().push_str(&format!("{VARIABLE}{name}{VARIABLE}"));
    }

    fn redirect(&mut self, role: WordRole) {
        self.end_word();
        self.role = role;
    }

    fn end_word(&mut self) {
        let Some(word) = self.word.take() else { return };
        let keyword = KEYWORDS.into_iter().find(|keyword| *keyword == word && self.part.words.is_empty());
        match (std::mem::take(&mut self.role), keyword) {
            (WordRole::Word, Some(keyword)) => {
                let is_body = keyword == "{" && std::mem::take(&mut self.is_function);
                self.part.keyword = Some(if is_body { FUNCTION } else { keyword });
                self.parts.push(std::mem::take(&mut self.part));
            }
            (WordRole::Word, None) if self.part.words.is_empty() => {
                self.part.words = vec![word];
                self.part.line = self.line;
            }
            (WordRole::Word, None) => self.part.words.push(word),
            (WordRole::File { appends }, _) => self.part.file = Some((word, appends)),
            (WordRole::End, _) => {
                self.document = Some((self.parts.len(), word.trim_start_matches('-').into()))
            }
            (WordRole::Ignored, _) => {}
        }
    }

    /// Ends a command. `link` belongs to the next one.
    fn end_part(&mut self, link: CommandLink) {
        self.end_word();
        if !self.part.words.is_empty() {
            self.parts.push(std::mem::take(&mut self.part));
        }
        // A line can end with `&&`.
        if link != CommandLink::Next {
            self.part.link = link;
        }
        self.part.file = None;
    }

    fn end_line(&mut self, chars: &mut Peekable<Chars<'_>>) {
        self.end_part(CommandLink::Next);
        self.line += 1;
        let Some((index, end)) = self.document.take() else { return };
        let mut input = String::new();
        while chars.peek().is_some() {
            let line: String = chars.take_while(|c| *c != '\n').collect();
            self.line += 1;
            if line.trim() == end {
                break;
            }
            input.push_str(&format!("{line}\n"));
        }
        if let Some(part) = self.parts.get_mut(index) {
            part.input = Some(input);
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    /// Returns the parts of a text, with a `,` between words and a `%` around variables.
    fn shown(text: &str) -> String {
        let show = |part: &ShellPart| {
            let file = part
                .file
                .iter()
                .map(|(path, appends)| format!(" {}{path}", [">", ">>"][usize::from(*appends)]));
            let input = part.input.iter().map(|input| format!(" <{input:?}"));
            let words = part.keyword.map_or_else(|| part.words.join(","), str::to_uppercase);
            format!("{:?} {words}{}", part.link, file.chain(input).collect::<String>())
        };
        parse(text).iter().map(show).collect::<Vec<_>>().join("; ").replace(VARIABLE, "%")
    }

    #[test]
    fn a_text_is_split_as_by_a_shell() {
        for (text, parts) in [
            ("a&&b ||\n c | d;e &", "Next a; And b; Or c; Pipe d; Next e"),
            (r#"a 'b; $c' "d && \"$e\"" f\ g '' # h; i"#, r#"Next a,b; $c,d && "%e%",f g,"#),
            ("a $(b $(c) | d)-${e} `f g` $1 $", "Next a,%b $(c) | d%-%e%,%f g%,%1%,$"),
            ("a >b 2>&1; c 2>/dev/null >> d; e <f &>g", "Next a >b; Next c >>d; Next e"),
            ("cat >a <<'END'\nreboot\nEND\nb \\\n c", r#"Next cat >a <"reboot\n"; Next b,c"#),
            ("a && (b; c) >d", "Next a; And (; Next b; Next c; Next )"),
            ("if a; then echo fi; fi", "Next IF; Next a; Next THEN; Next echo,fi; Next FI"),
            ("stop() {\n a\n}", "Next FUNCTION; Next a; Next }"),
        ] {
            assert_eq!(shown(text), parts, "{text}");
        }
    }
}
