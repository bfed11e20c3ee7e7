//! The only place where a command becomes a shell command line. ssh joins its arguments with spaces and
//! passes one string to the login shell, so everything in this string is quoted here.

use super::connection::SshResult;
use super::frame::CommandFrame;
use super::persistent_shell::RawOutput;
use crate::port::{Command, OnceOutput, Output, ShellError};
use crate::shell_script::{ShellScript, code};

/// Extends the search path. Unlike `env`, `sh` is in each list of programs that `kup rbac` has printed for sudo.
/// The scripts of this directory are named `sh`, because their errors are shown as those of the user's command.
const SEARCH: ShellScript = ShellScript::sh("sh", include_str!("path.sh"));

const HAS_NUL: &str = "an argument contains a NUL byte";

/// Returns the words that run a command, with sudo and environment variables. The first word is the name of a
/// program.
pub(in crate::real) fn words(command: &Command, is_root: bool) -> Result<Vec<String>, ShellError> {
    let words = words_after_sudo(command, is_root)?;
    Ok(if command.root && !is_root { with_sudo(&["-n"], words) } else { words })
}

fn with_sudo(options: &[&str], words: Vec<String>) -> Vec<String> {
    [&["sudo"], options, &["--"]].concat().into_iter().map(String::from).chain(words).collect()
}

fn words_after_sudo(command: &Command, is_root: bool) -> Result<Vec<String>, ShellError> {
    let program = program_of(command)?;
    // `env` and `sudo` treat a first word with `=` as a variable, and one that starts with `-` as an option.
    if program.is_empty() || program.contains('=') || program.starts_with('-') {
        return refuse(format!("`{}` is not a valid command name", program.escape_debug()));
    }
    let mut words = Vec::with_capacity(command.argv.len() + 4);
    // A persistent shell answers a bare `cat` without a new process.
    if (command.root && !is_root) || (!command.tools.is_empty() && program != "cat") {
        words.extend(SEARCH.argv(&[&command.tools]));
    }
    if !command.env.is_empty() {
        words.push("env".to_string()); // after sudo, which clears the environment
    }
    for (name, value) in &command.env {
        check_variable(name)?;
        words.push(format!("{name}={value}"));
    }
    words.extend(command.argv.iter().cloned());
    if words.iter().any(|word| word.contains('\0')) { refuse(HAS_NUL) } else { Ok(words) }
}

/// Returns the first word of a command.
pub(super) fn program_of(command: &Command) -> Result<&String, ShellError> {
    command.argv.first().map_or_else(|| refuse("the command is empty"), Ok)
}

/// Fails if a text cannot be the name of an environment variable.
pub(super) fn check_variable(name: &str) -> Result<(), ShellError> {
    let is_plain = name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_');
    match is_plain && !name.is_empty() && !name.as_bytes()[0].is_ascii_digit() {
        true => Ok(()),
        false => refuse(format!("`{}` is not a valid variable name", name.escape_debug())),
    }
}

/// Refuses to run a command.
pub(super) fn refuse<T>(why: impl Into<String>) -> Result<T, ShellError> {
    Err(ShellError::Refused(why.into()))
}

/// A program with its arguments, to be run by a shell.
pub(super) struct Invocation {
    words: Vec<String>,
    kind: InvocationKind,
    /// The frame inside sudo, if the words start with sudo.
    pub(super) sudo_frame: Option<CommandFrame>,
}

enum InvocationKind {
    /// The output is text.
    Text,
    /// The output can contain any bytes.
    Bytes,
    /// Like `Text`, but the command runs at most once. The marker file with this path records it.
    Once(String),
}

impl Invocation {
    /// Runs a command, with sudo and environment variables.
    pub(super) fn new(command: &Command, is_root: bool) -> Result<Invocation, ShellError> {
        let words = words_after_sudo(command, is_root)?;
        if command.root && !is_root {
            return Ok(Invocation::sudo(&["-n"], CommandFrame::new(), words));
        }
        Ok(Invocation { words, kind: InvocationKind::Text, sudo_frame: None })
    }

    fn sudo(options: &[&str], frame: CommandFrame, words: Vec<String>) -> Invocation {
        Invocation {
            words: with_sudo(options, frame.around(words)),
            kind: InvocationKind::Text,
            sudo_frame: Some(frame),
        }
    }

    /// Like `new`, but keeps every byte of the output. A shell variable cannot contain NUL bytes, so this
    /// needs another process.
    pub(super) fn bytes(command: &Command, is_root: bool) -> Result<Invocation, ShellError> {
        Ok(Invocation { kind: InvocationKind::Bytes, ..Invocation::new(command, is_root)? })
    }

    /// Runs a persistent shell. Its own error messages are discarded, because each command has separate streams.
    pub(super) fn shell() -> Invocation {
        let words = ["sh", "-c", "exec sh 2> /dev/null"].map(String::from);
        Invocation { words: words.into(), kind: InvocationKind::Text, sudo_frame: None }
    }

    /// Runs a command at most once, as described for [`Shell::once`](crate::port::Shell::once).
    pub(super) fn once(command: &Command, marker: &str, is_root: bool) -> Result<Invocation, ShellError> {
        let marker = absolute(marker)?.to_string();
        let run = words(&Command { root: false, ..command.clone() }, true)?;
        if is_root || !command.root {
            return Ok(Invocation { words: run, kind: InvocationKind::Once(marker), sudo_frame: None });
        }
        // Only root may write the marker file.
        let argv = once_words(marker, run);
        Invocation::new(&Command { argv, env: Vec::new(), ..command.clone() }, is_root)
    }

    /// Returns a command line for the login shell of a node.
    pub(super) fn line(&self, frame: &CommandFrame) -> Result<String, ShellError> {
        join(frame.around(self.whole()).iter().map(String::as_str))
    }

    /// Adds a sudo that may ask for a password with this prompt.
    pub(super) fn with_password(&self, prompt: &str, frame: CommandFrame) -> Invocation {
        Invocation::sudo(&["-S", "-p", prompt], frame, [SEARCH.argv(&[""]), self.whole()].concat())
    }

    fn whole(&self) -> Vec<String> {
        match &self.kind {
            InvocationKind::Once(marker) => once_words(marker.clone(), self.words.clone()),
            InvocationKind::Text | InvocationKind::Bytes => self.words.clone(),
        }
    }

    /// Removes the output of sudo. If sudo has not started the command, only its errors remain.
    pub(super) fn without_sudo(&self, (code, stdout, stderr): RawOutput) -> SshResult {
        let Some(frame) = &self.sudo_frame else { return Ok((code, stdout, stderr)) };
        Ok(frame.content(&stdout, &stderr)?.unwrap_or((code.max(1), Vec::new(), stderr)))
    }

    /// Returns whether a persistent shell would trim the output, but cannot, because a marker follows it.
    pub(super) fn is_framed_text(&self) -> bool {
        self.sudo_frame.is_some() && !matches!(self.kind, InvocationKind::Bytes)
    }

    /// Returns a command line for a persistent shell. The answer consists of the command's output, a mark
    /// with its exit code, a mark, its errors, and a mark at the end. The command has separate streams, and
    /// the answer ends only when all processes have closed them.
    pub(super) fn persistent_line(&self, mark: &str) -> Result<String, ShellError> {
        let words = join(self.words.iter().map(String::as_str))?;
        let ended = format!("\\n{mark} %d\\n");
        let collected = |run: String| format!("{{ {run}; printf '%s{ended}' \"$said\" $? >&4; }} 2>&1");
        let run = match &self.kind {
            InvocationKind::Text => collected(format!("kup_run {words}")),
            InvocationKind::Once(marker) => {
                collected(format!("kup_once {} {words}", join([marker.as_str()].into_iter())?))
            }
            InvocationKind::Bytes => {
                let run = format!("{{ printf %s \"$said\"; (exec {words}); printf '{ended}' $?; }}");
                format!("{{ {run} 2>&3 3>&- 4>&- | cat >&4; }} 3>&1")
            }
        };
        let end = format!("\\n{mark} errors\\n%s\\n{mark} end\\n");
        // The command runs in a subshell, so the persistent shell continues even if the command ends its shell.
        let line = format!("errors=$({run} < /dev/null); printf '{end}' \"$errors\"");
        Ok(match self.is_cat() {
            // The persistent shell reads the files itself, without a new process.
            true => format!(
                "if kup_{words}; then printf '%s{ended}{end}' \"$said\" 0 ''; else {line}; fi; said=\n"
            ),
            false => line + "; said=\n",
        })
    }

    /// Returns whether the command only prints files.
    pub(super) fn is_cat(&self) -> bool {
        matches!(self.kind, InvocationKind::Text)
            && matches!(self.words.as_slice(), [cat, files @ ..] if cat == "cat" && files.iter().all(|file| file.starts_with('/')))
    }
}

/// Returns the words of a shell that runs a command at most once.
fn once_words(marker: String, words: Vec<String>) -> Vec<String> {
    let script = code(&format!("{PRINT}{ONCE}kup_once \"$@\""));
    ["sh".to_string(), "-c".into(), script, "sh".into(), marker].into_iter().chain(words).collect()
}

fn join<'w>(words: impl Iterator<Item = &'w str>) -> Result<String, ShellError> {
    shlex::try_join(words).or_else(|_| refuse(HAS_NUL))
}

/// Finds the id of the user on Linux. Other systems provide it through `id`.
const USER: &str = include_str!("user.sh");

/// Shell functions that print a line, and that run a command.
const PRINT: &str = include_str!("print.sh");

/// Shell functions that collect the output in a variable.
const COLLECT: &str = include_str!("collect.sh");

/// Returns the first lines for a persistent shell. From then on, its output is file descriptor 4. The shell
/// prints its user's id and login shell after [`began`], and the answer to `first`, all in one write. This answer
/// ends like that of every command.
pub(super) fn greeting(mark: &str, first: Option<&Invocation>) -> Result<String, ShellError> {
    let nothing = || Ok(format!("printf '%s\\n{mark} end\\n' \"$said\"; said=\n"));
    let first = first.map_or_else(nothing, |first| first.persistent_line(mark))?;
    let definitions = code(&[COLLECT, ONCE, USER].concat());
    let hello = format!("said='{}'${{user:-$(id -u)}}\" ${{SHELL-}}\"'\n'", began(mark));
    Ok(format!("exec 4>&1; export LC_ALL=C; unset LANGUAGE\n{definitions}\n{hello}\n{first}"))
}

/// Returns the text before the first answer of a persistent shell. Everything before this text was printed by
/// the login.
pub(super) fn began(mark: &str) -> String {
    format!("\n{mark} begin\n")
}

/// The exit code of `read.sh` if the file does not exist.
pub(super) const MISSING: i32 = 66;

/// Returns a command that prints a file.
pub(super) fn cat(path: &str) -> Result<Command, ShellError> {
    const READ: ShellScript = ShellScript::sh("sh", include_str!("read.sh"));
    Ok(Command::read(READ.argv(&[absolute(path)?])).as_root())
}

/// Returns a command that replaces a file by its standard input.
pub(super) fn replace(path: &str, content: &[u8], mode: u32) -> Result<Command, ShellError> {
    const REPLACE: ShellScript = ShellScript::sh("sh", include_str!("replace.sh"));
    let mode = format!("{mode:04o}");
    let command = Command::change(REPLACE.argv(&[absolute(path)?, &mode]));
    Ok(Command { stdin: content.to_vec(), ..command })
}

/// Lets `systemd-run` pass the umask on to its unit. Only a shell inside sudo knows it.
pub(super) fn with_umask(command: &Command) -> Command {
    const UMASK: ShellScript = ShellScript::sh("sh", include_str!("umask.sh"));
    Command { argv: [UMASK.argv(&[]), command.argv.clone()].concat(), ..command.clone() }
}

/// Runs a command unless its marker file exists. The first line of the output says whether it ran.
const ONCE: &str = include_str!("once.sh");

/// Parses the output of such a command. Returns `None` if the command has not run, neither now nor before.
pub(super) fn once_output(output: Output) -> Option<OnceOutput> {
    match output.stdout.split_once('\n')? {
        ("new", said) => Some(OnceOutput::Ran(Output { stdout: said.to_string(), ..output })),
        ("was", said) if output.ok() => Some(OnceOutput::StartedBefore(said.to_string())),
        _ => None,
    }
}

fn absolute(path: &str) -> Result<&str, ShellError> {
    match path.starts_with('/') {
        true => Ok(path),
        false => refuse(format!("`{}` is not an absolute path", path.escape_debug())),
    }
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;
    use crate::port::{NOT_STARTED, STARTED, SUCCEEDED};

    fn check(command: Command, is_root: bool, expected: Expect) {
        expected.assert_eq(
            &words(&command, is_root)
                .and_then(|words| join(words.iter().map(String::as_str)))
                .unwrap_or_else(|e| e.to_string()),
        );
    }

    #[test]
    fn the_environment_stands_behind_sudo() {
        let install =
            Command::change(["apt-get", "install", "kubeadm=1.34.*"]).with_env("DEBIAN_FRONTEND", "a b");
        check(
            install.clone(),
            false,
            expect![[
                r#"sudo -n -- sh -c 'export PATH="${1:+$1:}$PATH:/usr/local/sbin:/usr/local/bin"; shift; exec "$@"' sh '' env 'DEBIAN_FRONTEND=a b' apt-get install 'kubeadm=1.34.*'"#
            ]],
        );
        check(install, true, expect![[r#"env 'DEBIAN_FRONTEND=a b' apt-get install 'kubeadm=1.34.*'"#]]);
    }

    #[test]
    fn a_shell_that_stays_gives_a_command_streams_of_its_own_and_tells_how_it_ended() {
        let echo = Command::read(["echo", "a b"]);
        let cat = Command::read(["cat", "/a b", "/c"]);
        let fed = |run: Invocation| run.persistent_line("MARK").unwrap();
        expect![[r#"
            errors=$({ kup_run echo 'a b'; printf '%s\nMARK %d\n' "$said" $? >&4; } 2>&1 < /dev/null); printf '\nMARK errors\n%s\nMARK end\n' "$errors"; said=
            errors=$({ kup_once '/m n' echo 'a b'; printf '%s\nMARK %d\n' "$said" $? >&4; } 2>&1 < /dev/null); printf '\nMARK errors\n%s\nMARK end\n' "$errors"; said=
            if kup_cat '/a b' /c; then printf '%s\nMARK %d\n\nMARK errors\n%s\nMARK end\n' "$said" 0 ''; else errors=$({ kup_run cat '/a b' /c; printf '%s\nMARK %d\n' "$said" $? >&4; } 2>&1 < /dev/null); printf '\nMARK errors\n%s\nMARK end\n' "$errors"; fi; said=
            errors=$({ { printf %s "$said"; (exec cat '/a b' /c); printf '\nMARK %d\n' $?; } 2>&3 3>&- 4>&- | cat >&4; } 3>&1 < /dev/null); printf '\nMARK errors\n%s\nMARK end\n' "$errors"; said=
        "#]]
        .assert_eq(
            &[Invocation::new(&echo, true), Invocation::once(&echo, "/m n", true), Invocation::new(&cat, true), Invocation::bytes(&cat, true)]
                .map(|run| fed(run.unwrap()))
                .concat(),
        );
    }

    #[test]
    fn the_script_on_a_node_and_the_shells_of_others_write_the_same_words() {
        for (word, what) in [(STARTED, "echo W > "), (SUCCEEDED, "echo W > "), (NOT_STARTED, "!= W ]")] {
            assert!(ONCE.contains(&what.replace('W', word)), "{word}");
        }
    }

    #[test]
    fn two_thousand_hostile_words_reach_a_program_as_they_are() {
        let all = testing::hostile::strings(2000, 5);
        let folder = tempfile::tempdir().unwrap();
        let marker = folder.path().join("a 'b' $(c)").display().to_string();
        for some in all.chunks(100) {
            let argv = ["printf", "%s|\\n"].into_iter().chain(some.iter().map(String::as_str));
            let command = Command::read(argv);
            let all: String = some.iter().map(|word| format!("{word}|\n")).collect();
            let plain = || Invocation::new(&command, true).unwrap();
            let once = || Invocation::once(&command, &marker, true).unwrap();
            // In a login shell, and in a persistent shell.
            let fed = |run: Invocation| greeting("M", Some(&run)).unwrap();
            let frame = CommandFrame::new();
            let scripts = [
                plain().line(&frame).unwrap(),
                fed(plain()),
                fed(Invocation::bytes(&command, true).unwrap()),
                once().line(&frame).unwrap(),
                fed(once()),
            ];
            for script in scripts {
                let _ = std::fs::remove_file(&marker);
                let ran = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
                let framed = frame.content(&ran.stdout, &ran.stderr).ok().unwrap();
                let said = String::from_utf8(framed.map_or(ran.stdout, |(_, stdout, _)| stdout)).unwrap();
                // A persistent shell prints its user before the output, and the exit code after it.
                let said = match said.split_once(&began("M")) {
                    Some((_, answers)) => {
                        let (user, said) = answers.split_once('\n').unwrap();
                        assert!(
                            user.split_once(' ').is_some_and(|(id, _)| id.parse::<u32>().is_ok()),
                            "{user}"
                        );
                        said.strip_suffix("\nM 0\n\nM errors\n\nM end\n").unwrap()
                    }
                    None => &said,
                };
                assert_eq!(said.strip_prefix("new\n").unwrap_or(said), all);
            }
        }
        assert!(!std::path::Path::new(testing::hostile::CANARY).exists(), "something was executed");
    }

    #[test]
    fn no_word_becomes_an_option_a_variable_or_a_second_command() {
        check(Command::read(["-x"]), true, expect!["`-x` is not a valid command name"]);
        check(Command::read(["A=b", "id"]), true, expect!["`A=b` is not a valid command name"]);
        check(Command::read([""; 0]), true, expect!["the command is empty"]);
        check(Command::read(["a\0b"]), true, expect!["an argument contains a NUL byte"]);
        check(Command::read(["id"]).with_env("a;b", ""), true, expect!["`a;b` is not a valid variable name"]);
        assert!(cat("etc/passwd").is_err());
    }
}
