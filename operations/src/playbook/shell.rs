//! Asks the shell of this machine whether it can parse a command line. With `-n`, a shell runs nothing.

use std::collections::BTreeMap;
use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

/// How many lines one process asks about. Each takes about a millisecond, and a generated playbook can have 200,000.
const MAX_LINES: usize = 2000;

/// The words of a shell that begin, continue or end a compound command.
const KEYWORDS: [&str; 13] =
    ["if", "then", "elif", "else", "fi", "for", "while", "until", "do", "done", "case", "esac", "in"];

/// The answers so far. An editor checks the same lines after each key.
static ANSWERS: Mutex<BTreeMap<String, Result<(), String>>> = Mutex::new(BTreeMap::new());

/// Fails with the message of the shell. Accepts each line if this machine has no shell.
pub(crate) fn check(line: &str) -> Result<(), String> {
    let is_plain = !line.contains(['\'', '"', '`', '(', ')', '{', '}', ';', '&', '|', '<', '>', '\n'])
        && !line.split_whitespace().next().is_some_and(|first| KEYWORDS.contains(&first));
    if is_plain || is_simple(line) {
        return Ok(());
    }

    let mut answers = ANSWERS.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(answer) = answers.get(line) {
        return answer.clone();
    }
    if answers.len() >= MAX_LINES {
        return Ok(());
    }

    // On some nodes, `sh` is bash.
    let answer = match ask("sh", line) {
        Some(Err(why)) if ask("bash", line) != Some(Ok(())) => Err(why),
        _ => Ok(()),
    };
    answers.insert(line.to_string(), answer.clone());
    answer
}

/// Returns whether a line has only simple commands, with pipes, conditions and files between them. Each shell can parse it.
fn is_simple(line: &str) -> bool {
    let Some(line) = without_quotes(line) else { return false };
    let is_usual = |c: char| c.is_ascii_alphanumeric() || "-_./=:,+%@*~$".contains(c);

    let mut needs_word = true;
    for token in line.split(' ').filter(|token| !token.is_empty()) {
        let is_operator = matches!(token, "&&" | "||" | "|" | ">" | ">>" | "<");
        let is_word = token.chars().all(is_usual);
        if needs_word && (is_operator || KEYWORDS.contains(&token)) {
            return false;
        }
        if !is_operator && !is_word {
            return false;
        }
        needs_word = is_operator;
    }
    !needs_word
}

/// Replaces each quoted text by a letter. Returns `None` if only a shell can tell where one of them ends.
fn without_quotes(line: &str) -> Option<String> {
    let mut bare = String::new();
    let mut rest = line;
    while let Some(start) = rest.find(['\'', '"']) {
        let before = &rest[..start];
        let quote = &rest[start..start + 1];
        let (quoted, after) = rest[start + 1..].split_once(quote)?;

        // bash has escapes in `$'...'`.
        let can_nest = quote == "\"" && quoted.contains(['\\', '`', '(', '{', '[']);
        if can_nest || before.ends_with('$') {
            return None;
        }

        bare.push_str(before);
        bare.push('x');
        rest = after;
    }
    Some(bare + rest)
}

/// Returns the answer of a shell, or `None` if it gives none.
fn ask(shell: &str, line: &str) -> Option<Result<(), String>> {
    // The line can have a password, so it is not an argument. Without variables, the shell reads no further file.
    let mut command = Command::new(format!("/bin/{shell}"));
    command.arg("-n").env_clear().stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().ok()?;
    let mut input = child.stdin.take()?;

    let output = std::thread::scope(|scope| {
        // A shell stops reading at the first mistake.
        scope.spawn(move || input.write_all(line.as_bytes()).is_ok());
        child.wait_with_output()
    });
    let output = output.ok()?;
    if output.status.code()? == 0 {
        return Some(Ok(()));
    }

    // The message begins with the shell and the line, such as `/bin/sh: 1: `. bash then quotes the whole line.
    let said = String::from_utf8_lossy(&output.stderr);
    let why = said.lines().next()?.splitn(3, ": ").last()?;
    Some(Err(why.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usual_commands_need_no_shell() {
        assert!(is_simple("printf '%s\\n' x > n0"));
        assert!(is_simple(r#"test -f "$HOME/version" && cat "$HOME/version" | grep -q 'a (b'"#));
    }

    #[test]
    fn the_shell_can_parse_each_simple_line() {
        let pieces = ["a", " && ", " > ", "'", "\"", "fi", "\\", " #", "$(", "`", "${"];
        let mut lines = vec![String::new()];
        let mut simple = Vec::new();
        for _ in 0..4 {
            lines = lines.iter().flat_map(|line| pieces.map(|piece| format!("{line}{piece}"))).collect();
            simple.extend(lines.iter().filter(|line| is_simple(line)).cloned());
        }

        assert!(simple.len() > 100, "{simple:?}");
        for line in simple {
            assert_eq!(ask("sh", &line), Some(Ok(())), "{line}");
        }
    }
}
