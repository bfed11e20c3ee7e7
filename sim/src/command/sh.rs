//! Runs `sh -c LINE` and scripts, which contain the user's commands. A line can have an answer from the user. Otherwise, the
//! simulator runs the commands that it knows. It assumes that the others succeed after a second without output. A probe (a
//! read-only line) fails if one of its commands is unknown.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use engine::shell::is_assignment;
pub(super) use engine::shell::is_shell;
use engine::shell::syntax::{CommandLink, FUNCTION, ShellPart, VARIABLE, parse};
use futures::future::{BoxFuture, FutureExt};
use runtime::port::{Command, Output};

use super::{by_hand, coreutils, file_changes};
use crate::cli::{failure, success};
use crate::node::process::{CommandResult, Killed, KnownResult, Process};
use crate::shape::Answer;
use crate::shape::scenario::LOCAL;
use crate::world::files::lossy;
use crate::world::{GapCause, NodeFileSystem, SharedWorld, SimulationGap, World, lock};

/// How many parsed lines each thread keeps.
const PARSED_LINES: usize = 16;

/// How long an unknown loop or a trusted probe takes. Both usually wait until something works again.
const UNKNOWN_WAIT: Duration = Duration::from_secs(45);

/// A command has this variable once for each shell around it, and at most [`MAX_DEPTH`] times.
const LEVEL: &str = "SHLVL";
const MAX_DEPTH: usize = 4;

/// The variables and commands that give the name of a node.
const HOST_NAMES: [&str; 5] = ["HOSTNAME", "hostname", "hostname -s", "hostname -f", "uname -n"];

thread_local! {
    static PARSED: RefCell<Vec<(String, Arc<[ShellPart]>)>> = const { RefCell::new(Vec::new()) };
}

/// Where a shell runs.
#[derive(Clone, Copy)]
pub(super) enum Machine<'m> {
    /// On a node.
    Node(&'m Process),
    /// On the computer that runs kup.
    Local(&'m SharedWorld),
}

impl Machine<'_> {
    pub(super) fn name(&self) -> &str {
        match self {
            Machine::Node(process) => &process.node,
            Machine::Local(_) => LOCAL,
        }
    }

    pub(super) fn shared(&self) -> &SharedWorld {
        match self {
            Machine::Node(process) => &process.shared,
            Machine::Local(shared) => shared,
        }
    }

    pub(super) fn world<T>(&self, act: impl FnOnce(&mut World) -> T) -> T {
        act(&mut lock(self.shared()))
    }

    pub(super) fn files<T>(&self, act: impl FnOnce(&mut NodeFileSystem) -> T) -> T {
        match self {
            Machine::Node(process) => process.on(|node| act(&mut node.files)),
            Machine::Local(shared) => act(&mut lock(shared).local_files),
        }
    }

    /// Notes that the simulation leaves out a part of a command.
    fn note_gap(&self, command: &Command, cause: GapCause) {
        let gap = SimulationGap { machine: self.name().to_string(), argv: command.argv.clone(), cause };
        self.world(|w| w.gaps.push(gap));
    }

    pub(super) async fn sleep(&self, time: Duration) -> Result<(), Killed> {
        tokio::time::sleep(time).await;
        if let Machine::Node(process) = self { process.alive() } else { Ok(()) }
    }
}

/// Parses a text, unless it is one of the last ones. kup sends the same long lines to all nodes.
fn parse_cached(text: &str) -> Arc<[ShellPart]> {
    PARSED.with_borrow_mut(|last| {
        if let Some((_, parsed)) = last.iter().find(|(known, _)| known == text) {
            return parsed.clone();
        }
        if last.len() == PARSED_LINES {
            drop(last.remove(0));
        }
        let parsed: Arc<[ShellPart]> = parse(text).into();
        last.push((text.to_string(), parsed.clone()));
        parsed
    })
}

/// Returns the assumed result of an interpreter that is not a shell.
pub(super) async fn assumed_result(machine: Machine<'_>, argv: &[&str], command: &Command) -> Output {
    if !command.changes {
        return failure(1, "");
    }
    let interpreter = argv.iter().find(|word| !word.ends_with("/env")).unwrap_or(&"");
    machine.note_gap(command, GapCause::UnknownProgram(interpreter.to_string()));
    tokio::time::sleep(Duration::from_secs(1)).await;
    success("")
}

/// Runs `sh -c LINE` or `sh FILE`.
pub(super) async fn shell(machine: Machine<'_>, args: &[&str], command: &Command) -> CommandResult {
    let args = args.strip_prefix(&["-o", "pipefail"]).unwrap_or(args);
    let (flags, words) = args.split_at(args.iter().take_while(|arg| arg.starts_with('-')).count());
    let Some((first, rest)) = words.split_first() else { return Ok(success("")) };
    let has_flag = |letter: char| flags.iter().any(|flag| !flag.starts_with("--") && flag.contains(letter));
    if has_flag('c') {
        let ends_on_error = has_flag('e') && !machine.world(|w| w.ignores_failed_lines);
        return run_with(machine, first, rest.get(1..).unwrap_or_default(), command, ends_on_error).await;
    }
    match machine.files(|files| files.text(first)) {
        Some(text) => run_with(machine, &text, rest, command, has_flag('e')).await,
        None => Ok(failure(127, format!("sh: 0: cannot open {first}: No such file\n"))),
    }
}

/// Runs a program by its path: an executable script, or an interpreter with a script as argument.
pub(super) async fn script(process: &Process, path: &str, args: &[&str], command: &Command) -> CommandResult {
    let file = process.on(|n| n.files.get(path).cloned());
    let has_script = process.on(|n| args.iter().any(|arg| n.files.get(arg).is_some()));
    match file {
        Some(file) if file.mode & 0o111 == 0 => {
            Ok(failure(126, format!("sh: 1: {path}: Permission denied\n")))
        }
        Some(file) => run(Machine::Node(process), &lossy(&file.content), args, command).await,
        None if has_script && path.ends_with("/env") && args.iter().any(|arg| is_shell(arg)) => {
            let after = args.iter().take_while(|arg| !is_shell(arg)).count() + 1;
            shell(Machine::Node(process), &args[after..], command).await
        }
        None if has_script => {
            let output = assumed_result(Machine::Node(process), &[&[path], args].concat(), command).await;
            process.alive().map(|()| output)
        }
        None => Ok(super::not_found(&[path])),
    }
}

/// Runs a line or a script, with the values of `$1`, `$2`, ...
pub(super) fn run<'a>(
    machine: Machine<'a>,
    text: &'a str,
    args: &'a [&'a str],
    command: &'a Command,
) -> BoxFuture<'a, CommandResult> {
    run_with(machine, text, args, command, false)
}

/// Does the same. `ends_on_error` is the flag `-e` of the shell.
fn run_with<'a>(
    machine: Machine<'a>,
    text: &'a str,
    args: &'a [&'a str],
    command: &'a Command,
    ends_on_error: bool,
) -> BoxFuture<'a, CommandResult> {
    async move {
        // A script that calls itself would never end, because the simulator does not know its conditions.
        let depth = command.env.iter().filter(|(name, _)| name == LEVEL).count();
        let command = &command.clone().with_env(LEVEL, "");
        let parts = parse_cached(if depth < MAX_DEPTH { text } else { "" });
        let variables = (1..).zip(args).map(|(number, arg): (u32, _)| (number.to_string(), arg.to_string()));
        let is_single = matches!(&*parts, [only] if only.file.is_none());
        let mut shell = Shell {
            machine,
            command,
            variables: variables.collect(),
            is_single,
            folder: None,
            ends_on_error,
        };
        if let Some(answer) = shell.answer(text).await? {
            return Ok(answer);
        }
        if let Some(output) = shell.run_parts(&parts, text).await? {
            return Ok(output);
        }
        if !machine.world(|w| w.trusted_probes.contains(text)) {
            return Ok(no_answer(text));
        }
        machine.sleep(UNKNOWN_WAIT).await.map(|()| success(""))
    }
    .boxed()
}

/// Returns the failure of a read-only line or script that the simulator does not know.
fn no_answer(text: &str) -> Output {
    let line = if text.contains(['\n', '\'']) { "LINE" } else { text };
    failure(
        1,
        format!("the simulator does not know this command; set its output with --answer '{line}=TEXT'\n"),
    )
}

/// A shell that runs one line or script.
struct Shell<'s> {
    machine: Machine<'s>,
    command: &'s Command,
    variables: HashMap<String, String>,
    /// Whether the text is one command without a redirection.
    is_single: bool,
    /// The working directory, after a `cd`.
    folder: Option<String>,
    /// Whether `set -e` is in effect.
    ends_on_error: bool,
}

/// An `if`, a group, a loop or a function.
struct ShellBlock {
    /// The keyword that ends it.
    end: &'static str,
    /// Whether its commands run now.
    runs: bool,
    /// Whether a later branch of an `if` can run.
    is_open: bool,
    /// Whether the commands are the condition of an `if`.
    is_condition: bool,
}

impl Shell<'_> {
    /// Returns the answer of the user to a line. It takes as long as an unknown command.
    async fn answer(&self, line: &str) -> KnownResult {
        let answer = self.machine.world(|w| answer(w, self.machine.name(), line));
        if answer.is_some() && self.note_unknown(line.split_whitespace().next().unwrap_or_default()) {
            self.machine.sleep(Duration::from_secs(1)).await?;
        }
        Ok(answer)
    }

    /// Runs all parts of a text. Returns `None` for a probe with an unknown command.
    async fn run_parts(&mut self, parts: &[ShellPart], text: &str) -> KnownResult {
        let mut all = success("");
        let mut blocks = Vec::<ShellBlock>::new();
        let mut is_skipped = false;
        let mut answered = None;
        // The output of the last command for a pipe. `None` if that command is unknown.
        let mut piped = Some(String::new());
        // The parts after the last command that has run.
        let mut rest = parts;

        for (index, part) in parts.iter().enumerate() {
            is_skipped = part.link.skips(all.ok(), is_skipped);
            let runs = !is_skipped && blocks.last().is_none_or(|block| block.runs);
            if let Some(keyword) = part.keyword {
                if follow(keyword, runs, &mut blocks, &mut all.code) {
                    if !self.note_unknown(keyword) {
                        return Ok(None);
                    }
                    self.machine.sleep(UNKNOWN_WAIT).await?;
                }
                continue;
            }

            if !runs || answered == Some(part.line) {
                continue;
            }

            rest = &parts[index + 1..];
            let answer = self.answer_in_script(text, part.line).await?;
            answered = answer.as_ref().map(|_| part.line);
            let output = match answer {
                Some(answer) => Some(answer),
                None if part.words[0] == "exit" => {
                    all.code = part.words.get(1).and_then(|code| code.parse().ok()).unwrap_or(all.code);
                    break;
                }
                None => self.run_part(part, piped.take()).await?,
            };

            let next = parts.get(index + 1).map(|next| next.link).unwrap_or_default();
            piped = output.as_ref().filter(|_| next == CommandLink::Pipe).map(|output| output.stdout.clone());
            let Some(output) = self.known_or_assumed(output, part).await? else { return Ok(None) };
            all.stdout.push_str(if next == CommandLink::Pipe { "" } else { &output.stdout });
            all.stderr.push_str(&output.stderr);
            all.code = output.code;

            let is_tested = || next != CommandLink::Next || blocks.iter().any(|block| block.is_condition);
            if self.ends_on_error && !all.ok() && !is_tested() {
                break;
            }
        }

        if self.command.changes && !all.ok() && rest.iter().any(|part| part.keyword.is_none()) {
            self.machine.note_gap(self.command, GapCause::EarlierFailure);
        }
        Ok(Some(all))
    }

    /// Returns the answer of the user to the line with this number, if the text has several lines.
    async fn answer_in_script(&self, text: &str, number: usize) -> KnownResult {
        match text.contains('\n').then(|| text.lines().nth(number)).flatten() {
            Some(line) => self.answer(line).await,
            None => Ok(None),
        }
    }

    /// Runs a part with its input. `piped` is the output of the command before it, if the simulator knows it.
    async fn run_part(&mut self, part: &ShellPart, piped: Option<String>) -> KnownResult {
        if part.words[0] == "set" {
            if let Some(flags) = part.words.get(1).filter(|flags| flags.contains('e')) {
                self.ends_on_error = flags.starts_with('-');
            }
            return Ok(Some(success("")));
        }
        let input = match part.link {
            CommandLink::Pipe if piped.is_none() => return Ok(None),
            CommandLink::Pipe => piped,
            CommandLink::Next | CommandLink::And | CommandLink::Or => part.input.clone(),
        };
        self.run_command(part, input).await
    }

    /// Assumes that an unknown command succeeds after a second, unless it is a part of a probe.
    async fn known_or_assumed(&self, output: Option<Output>, part: &ShellPart) -> KnownResult {
        if output.is_none() && self.note_unknown(by_hand::program(&part.words)) {
            self.machine.sleep(Duration::from_secs(1)).await?;
            return Ok(Some(success("")));
        }
        Ok(output)
    }

    /// Notes a command that the simulator does not know. Returns whether the shell continues after it.
    fn note_unknown(&self, program: &str) -> bool {
        if self.command.changes {
            let program = program.replace(VARIABLE, "$");
            self.machine.note_gap(self.command, GapCause::UnknownProgram(program));
        }
        self.command.changes
    }

    /// Replaces the variables in a word. Returns `None` if one of them is unknown.
    fn expand(&self, word: &str) -> Option<String> {
        if !word.contains(VARIABLE) {
            return Some(word.to_string());
        }
        let value = |(index, text): (usize, &str)| match index % 2 {
            0 => Some(text.to_string()),
            _ if HOST_NAMES.contains(&text) => Some(self.machine.name().to_string()),
            _ if text == "HOME" => Some(by_hand::HOME.to_string()),
            _ => self.variables.get(text).cloned(),
        };
        word.split(VARIABLE).enumerate().map(value).collect()
    }

    /// Sets variables. A variable with an unknown value becomes unknown.
    fn assign(&mut self, assignments: &[String]) {
        for (name, value) in assignments.iter().filter_map(|word| word.split_once('=')) {
            match self.expand(value) {
                Some(value) => self.variables.insert(name.to_string(), value),
                None => self.variables.remove(name),
            };
        }
    }

    /// Runs one command. Returns `None` if the simulator does not know its result.
    async fn run_command(&mut self, part: &ShellPart, input: Option<String>) -> KnownResult {
        let assignments = &part.words[usize::from(part.words[0] == "export")..];
        if assignments.iter().all(|word| is_assignment(word)) {
            self.assign(assignments);
            return Ok(Some(success("")));
        }
        let words: Option<Vec<String>> = part.words.iter().map(|word| self.expand(word)).collect();
        let Some(words) = words else { return Ok(None) };
        let is_negated = words[0] == "!";
        let words =
            by_hand::usual_form(self.machine, &words[usize::from(is_negated)..], self.folder.as_deref());
        let argv: Vec<&str> = words.iter().map(String::as_str).collect();
        let with_input = input.map(|input| Command { stdin: input.into_bytes(), ..self.command.clone() });
        let command = with_input.as_ref().unwrap_or(self.command);
        let mut output = match argv.as_slice() {
            [] | [":"] => success(""),
            ["cd", folder] if self.command.changes => {
                self.folder = Some(folder.to_string());
                success("")
            }
            argv => {
                let Some(output) = self.run_program(argv, command).await? else { return Ok(None) };
                output
            }
        };
        if let Some((path, appends)) = &part.file {
            let stdout = std::mem::take(&mut output.stdout).into_bytes();
            let Some(path) = self.expand(path) else { return Ok(None) };
            let tee = ["tee", if *appends { "-a" } else { "--" }, &path];
            let command = Command { stdin: stdout, ..command.clone() };
            if path != "/dev/null" && (!command.changes || self.run_program(&tee, &command).await?.is_none())
            {
                return Ok(None);
            }
        }
        output.code = if is_negated { i32::from(output.ok()) } else { output.code };
        Ok(Some(output))
    }

    /// Runs a program. Returns `None` if the simulation has no real result: it has neither all programs, nor the files and the
    /// servers of the user.
    async fn run_program(&self, argv: &[&str], command: &Command) -> KnownResult {
        // The probes of kup's verbs ask about services that can be missing, so the simulation must not invent them.
        let is_user = command.changes || self.is_single;
        let output = match (by_hand::run(self.machine, argv, command).await?, self.machine) {
            (Some(output), _) => output,
            (None, Machine::Node(process)) if is_user => {
                by_hand::on_node(&process.of_user(), argv, command).await?
            }
            (None, Machine::Node(process)) => super::execute(process, argv, command).await?,
            (None, Machine::Local(_)) if is_shell(argv[0]) => {
                shell(self.machine, &argv[1..], command).await?
            }
            (None, Machine::Local(_)) => {
                let output = self.machine.files(|files| coreutils::run(files, argv, &command.stdin));
                output.unwrap_or_else(|| super::not_found(argv))
            }
        };
        let reads = ["cat", "curl", "grep", "ls", "sha256sum", "stat", "test"].contains(&argv[0]);
        let may_lack_files = file_changes::is_known(argv[0]) || (reads && command.changes && !self.is_single);
        let is_unknown = matches!(output.code, 127 | 64) || (!output.ok() && may_lack_files);
        if is_unknown && let Machine::Node(process) = self.machine {
            by_hand::replace_manifest(process, argv, command).await?;
        }
        Ok((!is_unknown).then_some(output))
    }
}

/// Applies a keyword to the open blocks, and to the last exit code. `runs` says whether the shell reaches the keyword. Returns
/// whether it begins a block that the simulator does not interpret.
fn follow(keyword: &str, runs: bool, blocks: &mut Vec<ShellBlock>, code: &mut i32) -> bool {
    let block = |end, runs| ShellBlock { end, runs, is_open: runs, is_condition: end == "fi" };
    match (keyword, blocks.last_mut()) {
        ("if", _) => blocks.push(block("fi", runs)),
        ("(", _) => blocks.push(block(")", runs)),
        ("{", _) => blocks.push(block("}", runs)),
        (FUNCTION, _) => blocks.push(block("}", false)),
        ("for" | "while" | "until" | "case", _) => {
            blocks.push(block(if keyword == "case" { "esac" } else { "done" }, false));
            *code = if runs { 0 } else { *code };
            return runs;
        }
        ("then", Some(last)) => {
            let was_asked = last.runs;
            last.runs = was_asked && *code == 0;
            last.is_condition = false;
            last.is_open &= !last.runs;
            *code = if was_asked { 0 } else { *code };
        }
        ("elif" | "else", Some(last)) => {
            last.runs = last.is_open;
            last.is_condition = keyword == "elif";
        }
        (end, Some(last)) if end == last.end => drop(blocks.pop()),
        _ => {}
    }
    false
}

/// Returns the answer to a command line on a node, if there is one now.
pub(super) fn answer(world: &mut World, node: &str, line: &str) -> Option<Output> {
    let now = world.now();
    let fits = |answer: &Answer| {
        let is_here = answer.node.as_deref().is_none_or(|wanted| wanted == node);
        is_here && answer.after <= now && answer.fits(line)
    };
    let index = world.shape.answers.iter().rposition(fits)?;
    world.used_answers.insert(index);
    let answer = &world.shape.answers[index];
    let mut text = answer.output.clone();
    if !text.is_empty() && !text.ends_with('\n') {
        text.push('\n');
    }
    Some(if answer.code == 0 { success(text) } else { failure(answer.code, text) })
}

#[cfg(test)]
mod tests {
    use runtime::port::Command;

    use crate::command::tests::on_cluster;

    #[test]
    fn lines_run_as_in_a_shell() {
        on_cluster(&[], |s| async move {
            for (line, result) in [
                ("echo a && false && echo b || echo c", "0 a\nc\n"),
                ("sudo -E env A=1 echo a; exit 3; echo b", "3 a\n"),
                ("own-tool && timeout 5m bash -ec 'echo a'", "0 a\n"),
                (
                    "V=1.2; echo $V-$(hostname) | tee /tmp/a >/dev/null; echo b >> /tmp/a; cat /tmp/a",
                    "0 1.2-w1\nb\n",
                ),
                ("own-tool | tee /tmp/a; echo $OTHER > /tmp/a; cat /tmp/a", "0 1.2-w1\nb\n"),
                ("sed -i 's/1.2/1.3/' /tmp/a && cat /tmp/a | grep '^1'", "0 1.3-w1\n"),
                ("cd /tmp && mv a ~/ && mv /root/a* b && cat /tmp/b", "0 1.3-w1\nb\n"),
                ("if false; then echo a; elif ! false; then echo b; else echo c; fi", "0 b\n"),
                ("false && { echo a; echo b; }; (echo c)", "0 c\n"),
                ("f() { echo a; }\nfor x in 1; do echo b; done\ncase a in a) echo c;; esac\necho d", "0 d\n"),
                ("set -eu\nfalse || true\nif false; then :; fi\necho a\nfalse\necho b", "1 a\n"),
                ("echo 'sh /tmp/me' > /tmp/me; sh /tmp/me; echo a", "0 a\n"),
                // The simulation does not have the files of the user.
                ("[ -f /etc/app.conf ] && echo a", "0 a\n"),
            ] {
                let output = s.on("w1").run(&Command::change(["sh", "-c", line])).await.unwrap();
                assert_eq!(format!("{} {}", output.code, output.stdout), result, "{line}");
            }
            for (line, code) in
                [("echo a | grep -q a", 0), ("echo a | grep -q b", 1), ("own-tool || true", 1)]
            {
                assert_eq!(
                    s.on("w1").run(&Command::read(["sh", "-c", line])).await.unwrap().code,
                    code,
                    "{line}"
                );
            }
        });
    }
}
