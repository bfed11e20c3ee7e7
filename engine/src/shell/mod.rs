//! Lists the commands of a line or a script without running it.

pub mod syntax;

use self::syntax::{VARIABLE, parse};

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

/// Returns the words of each command that a text for a shell can run, whatever its conditions are. This includes the commands in
/// `sh -c LINE` and in `$(...)`. Wrappers such as `sudo` are removed, and so is the folder of a program with an absolute path.
pub fn commands_in(text: &str) -> Vec<Vec<String>> {
    let mut commands = Vec::new();
    for part in parse(text) {
        let substitutions = part.words.iter().flat_map(|word| word.split(VARIABLE).skip(1).step_by(2));
        // A single word is the name of a variable.
        commands.extend(substitutions.filter(|inner| inner.contains(' ')).flat_map(commands_in));
        let words: Vec<String> =
            part.words.iter().skip_while(|word| *word == "!").map(|word| plain(word)).collect();
        let [program, rest @ ..] = unwrapped(&words) else { continue };
        let flags = rest.iter().take_while(|arg| arg.starts_with('-')).count();
        let has_line = rest[..flags].iter().any(|flag| !flag.starts_with("--") && flag.contains('c'));
        match rest.get(flags).filter(|_| is_shell(program) && has_line) {
            Some(line) => commands.extend(commands_in(line)),
            None => {
                let program = if program.starts_with('/') { name_of(program) } else { program };
                commands.push([&[program.to_string()], rest].concat());
            }
        }
    }
    commands
}

/// Returns a word in which `$_` stands for each variable and substitution.
fn plain(word: &str) -> String {
    word.split(VARIABLE).step_by(2).collect::<Vec<&str>>().join("$_")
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
        ] {
            let found: Vec<String> = commands_in(text).iter().map(|words| words.join(",")).collect();
            assert_eq!(found.join(" / "), commands, "{text}");
        }
    }
}
