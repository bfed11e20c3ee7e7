//! Lists the commands of a line or a script without running it.

use super::by_hand::unwrapped;
use super::sh::is_shell;
use super::shell_syntax::{VARIABLE, parse};
use crate::world::files::name_of;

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
        let [program, args @ ..] = unwrapped(&words) else { continue };
        let flags = args.iter().take_while(|arg| arg.starts_with('-')).count();
        let has_line = args[..flags].iter().any(|flag| !flag.starts_with("--") && flag.contains('c'));
        match args.get(flags).filter(|_| is_shell(program) && has_line) {
            Some(line) => commands.extend(commands_in(line)),
            None => {
                let program = if program.starts_with('/') { name_of(program) } else { program };
                commands.push([&[program.to_string()], args].concat());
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
