//! Quotes the values in the lists of commands that kup joins, for example to save round trips. All other commands are lists
//! of arguments.

use engine::problem::Failure;
use runtime::port::Command;

use crate::verb::Result;

/// Quotes a word for a shell.
pub(crate) fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Does the same, but leaves a plain word such as `kubelet` as it is.
pub(crate) fn quoted_if_needed(word: &str) -> String {
    shlex::try_quote(word).map_or_else(|_| quoted(word), String::from)
}

/// Returns one command that runs several in a shell. `link` is `&&` or `;`.
pub(crate) fn in_one_shell(commands: &[Vec<String>], link: &str) -> Result<Command> {
    let quoted = |argv: &Vec<String>| shlex::try_join(argv.iter().map(String::as_str));
    let lines: Result<Vec<String>, _> = commands.iter().map(quoted).collect();
    let lines = lines.map_err(|_| Failure::last("a command contains a null byte"))?;
    Ok(Command::change(["sh", "-c", &lines.join(&format!(" {link} "))]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::systemd;

    const WORDS: [&str; 7] = ["kubelet", "", "a b", "it's", "$(echo x); `echo y`", "a\nb", "*\\\""];

    fn output(script: &str) -> String {
        let output = std::process::Command::new("sh").args(["-c", script]).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    }

    #[test]
    fn a_value_in_a_script_stays_one_argument() {
        for word in WORDS {
            let wanted = format!("[{word}][end]");
            for quoted in [quoted(word), quoted_if_needed(word)] {
                assert_eq!(output(&format!("printf '[%s]' {quoted} end")), wanted);
            }
            let print = ["printf", "[%s]", word, "end"].map(String::from).to_vec();
            assert_eq!(output(&in_one_shell(&[print], ";").unwrap().argv[2]), wanted);
        }
    }

    #[test]
    fn the_name_of_a_unit_stays_one_argument() {
        for unit in WORDS {
            let mut show = systemd::show_with_times(unit, "MainPID").argv;
            show[2].insert_str(0, "systemctl() { printf '[%s]' \"$@\"; }; ");
            let said = output(&in_one_shell(&[show], ";").unwrap().argv[2]);
            assert!(said.ends_with(&format!("[show][{unit}][-p][MainPID]")), "{said}");
        }
    }
}
