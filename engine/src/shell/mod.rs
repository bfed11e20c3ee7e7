//! Lists the commands of a line or a script without running it.

pub mod syntax;

use std::collections::HashMap;

use self::syntax::{CommandLink, ShellPart, VARIABLE, parse};

/// The commands whose arguments set variables.
const DECLARATIONS: [&str; 3] = ["export", "local", "readonly"];

/// The programs that run another one, each with its options that have a value.
const WRAPPERS: [(&str, &[&str]); 9] = [
    ("sudo", &["-u", "-g"]),
    ("env", &["-u"]),
    ("timeout", &["-k", "-s"]),
    ("nice", &["-n"]),
    ("systemd-run", &["-u", "-p"]),
    ("nohup", &[]),
    ("setsid", &[]),
    ("time", &[]),
    ("exec", &[]),
];

/// Returns the arguments that run a command of the user. One of several lines ends at its first failed line.
pub fn invocation(command: &str) -> [&str; 3] {
    ["sh", if command.trim().contains('\n') { "-ec" } else { "-c" }, command]
}

/// Returns whether a word sets a variable.
pub fn is_assignment(word: &str) -> bool {
    let is_name =
        |name: &str| !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    word.split_once('=').is_some_and(|(name, _)| is_name(name))
}

/// Returns a command without variables and wrappers such as `sudo`.
pub fn unwrapped(mut words: &[String]) -> &[String] {
    loop {
        words = &words[words.iter().take_while(|word| is_assignment(word)).count()..];
        let [program, rest @ ..] = words else { return words };
        let name = name_of(program);
        let Some((_, with_value)) = WRAPPERS.iter().find(|(known, _)| *known == name && !rest.is_empty())
        else {
            return words;
        };
        words = rest;
        // A number is the time of `timeout`.
        while let [flag, rest @ ..] = words
            && flag.starts_with(|c: char| c == '-' || c.is_ascii_digit())
        {
            words = rest.get(usize::from(with_value.contains(&flag.as_str()))..).unwrap_or_default();
        }
    }
}

/// Returns whether a program is a shell.
pub fn is_shell(program: &str) -> bool {
    matches!(program.rsplit('/').next(), Some("sh" | "bash" | "dash"))
}

/// Returns the last component of a path.
pub(crate) fn name_of(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// Stands for a variable or a substitution whose value only the run knows.
pub(crate) const UNKNOWN_VALUE: &str = "$_";

/// Stands for the rest of a text that has more than [`MOST_LEVELS`] nested substitutions or shells.
pub(crate) const TOO_DEEP: &str = "$(...)";

/// Each level needs a stack frame, and a line in a variable can run itself forever.
const MOST_LEVELS: usize = 400;

/// How many words the variables in one word may yield. Nested loops multiply them.
const MOST_VALUES: usize = 64;

/// A command that a text for a shell can run.
#[derive(Clone, Debug, Default)]
pub(crate) struct SimpleCommand {
    /// The binary and its arguments, without wrappers such as `sudo`, and without the directory of an absolute path.
    pub(crate) words: Vec<String>,
    /// The file that gets its output.
    pub(crate) file: Option<String>,
    /// Its here-document, or the words of the command before it in a pipe.
    pub(crate) input: String,
    /// How many commands before it are substitutions in its words.
    pub(crate) substitutions: usize,
}

/// Returns each command that a text can run, whatever its conditions are. This includes the commands in `sh -c LINE` and in
/// `$(...)`. `args` are the values of `$1` and so on.
pub(crate) fn simple_commands(text: &str, args: &[String]) -> Vec<SimpleCommand> {
    let mut walk = CommandWalker::default();
    for (index, arg) in args.iter().enumerate() {
        walk.variables.insert((index + 1).to_string(), vec![arg.clone()]);
        walk.variables.entry("@".to_string()).or_default().push(arg.clone());
    }
    if walk.text(text, 0).is_none() {
        walk.commands.push(SimpleCommand { words: vec![TOO_DEEP.to_string()], ..SimpleCommand::default() });
    }
    walk.commands
}

/// Returns the words of each command that a text can run.
pub fn commands_in(text: &str) -> Vec<Vec<String>> {
    simple_commands(text, &[]).into_iter().map(|command| command.words).collect()
}

#[derive(Default)]
struct CommandWalker {
    commands: Vec<SimpleCommand>,
    /// The values that each variable can have.
    variables: HashMap<String, Vec<String>>,
}

impl CommandWalker {
    /// Adds the commands of a text. Returns `None` if they are nested too deeply.
    fn text(&mut self, text: &str, level: usize) -> Option<()> {
        (level <= MOST_LEVELS).then_some(())?;
        let mut keyword = None;
        for part in parse(text) {
            let starts_loop = std::mem::replace(&mut keyword, part.keyword) == Some("for");
            let first = self.commands.len();
            let variables = part.words.iter().flat_map(|word| word.split(VARIABLE).skip(1).step_by(2));
            // A single word is the name of a variable.
            for substitution in variables.filter(|inner| inner.contains(' ')) {
                self.text(substitution, level + 1)?;
            }

            let written = part.words.iter().skip_while(|word| *word == "!");
            let words: Vec<String> = written.flat_map(|word| self.expand(word)).collect();
            if let (true, [name, _, values @ ..]) = (starts_loop, &words[..]) {
                self.variables.insert(name.clone(), values.to_vec());
                continue;
            }
            for (name, value) in
                words.iter().filter(|word| is_assignment(word)).filter_map(|word| word.split_once('='))
            {
                if unwrapped(&words).first().is_none_or(|program| DECLARATIONS.contains(&program.as_str())) {
                    self.variables.insert(name.to_string(), vec![value.to_string()]);
                }
            }
            self.command(&part, unwrapped(&words), first, level)?;
        }
        Some(())
    }

    /// Adds a command. Its substitutions begin at the index `first`.
    fn command(&mut self, part: &ShellPart, words: &[String], first: usize, level: usize) -> Option<()> {
        let [program, rest @ ..] = words else { return Some(()) };
        let file = part.file.as_ref().and_then(|(path, _)| self.expand(path).pop());
        let file = file.filter(|path| path != "/dev/null");

        let flags = rest.iter().take_while(|arg| arg.starts_with('-')).count();
        let has_line = rest[..flags].iter().any(|flag| !flag.starts_with("--") && flag.contains('c'));
        if let Some(line) = rest.get(flags).filter(|_| is_shell(program) && has_line) {
            self.text(line, level + 1)?;
            if let Some(last) = self.commands.last_mut().filter(|last| last.file.is_none()) {
                last.file = file;
            }
            return Some(());
        }

        let piped = self.commands[..first].last().filter(|_| part.link == CommandLink::Pipe);
        let input =
            part.input.clone().or(piped.map(|last| format!("{} {}", last.words.join(" "), last.input)));
        let program = if program.starts_with('/') { name_of(program) } else { program };
        self.commands.push(SimpleCommand {
            words: [&[program.to_string()], rest].concat(),
            file,
            input: input.unwrap_or_default(),
            substitutions: self.commands.len() - first,
        });
        Some(())
    }

    /// Returns a word with each value of its variables.
    fn expand(&self, word: &str) -> Vec<String> {
        let mut words = vec![String::new()];
        for (index, piece) in word.split(VARIABLE).enumerate() {
            let values = match self.variables.get(piece) {
                _ if index % 2 == 0 => vec![piece.to_string()],
                Some(values) if !values.is_empty() => values.clone(),
                Some(_) | None => vec![UNKNOWN_VALUE.to_string()],
            };
            let joined = words.iter().flat_map(|start| values.iter().map(move |end| format!("{start}{end}")));
            words = joined.take(MOST_VALUES).collect();
            // Repeated assignments could double the length again and again.
            if words[0].len() > word.len() + 4096 {
                return vec![UNKNOWN_VALUE.to_string()];
            }
        }
        words
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_commands_of_all_branches_are_listed() {
        for (text, commands) in [
            ("echo 'a; reboot' # b", "echo,a; reboot"),
            ("A=1; if ! sudo /usr/bin/a $B; then ./b; else c; fi", "a,$_ / ./b / c"),
            ("timeout 5m bash -ec 'a && b c'", "a / b,c"),
            ("echo x$(a b)", "a,b / echo,x$_"),
            ("sh file", "sh,file"),
            ("d=/etc; for f in a b; do rm $d/$f; done", "rm,/etc/a,/etc/b"),
        ] {
            let found: Vec<String> = commands_in(text).iter().map(|words| words.join(",")).collect();
            assert_eq!(found.join(" / "), commands, "{text}");
        }
    }
}
