//! The result of a command of the user: its whole output, or an error.

use engine::plan::ResultUse;
use engine::problem::Failure;
use runtime::action::Context;
use runtime::port::Output;
use runtime::step_warnings::warn_in_step;

use crate::args;
use crate::host::failure;
use crate::verb::Result;

/// The largest result. Each one is stored in the journal, which can be a Secret.
const LARGEST: usize = 256 * 1024;

/// Returns whether the output of a command must stay out of the journal and the logs.
pub(super) fn is_sensitive(cx: &Context) -> bool {
    args::is_true(cx, "sensitive")
}

/// Fails if a later step uses the output of a sensitive command.
pub(super) fn check(cx: &Context) -> Result<()> {
    if !cx.gives || !is_sensitive(cx) {
        return Ok(());
    }
    let text = "sensitive output cannot be used as a result, because results are stored in the journal";
    let hint = "use `let key = read secret \"cat FILE\"`, and pass it on with `secret=key` or `stdin=key`";
    Err(Failure::last(text).with_hint(hint).for_certain())
}

/// Returns the output of a command as kup may show and store it.
pub(super) fn shown(cx: &Context, output: Output) -> Output {
    if is_sensitive(cx) {
        return output.hidden();
    }
    cx.secrets.mask_output(output)
}

/// Returns the result of a command that has succeeded. If no step uses it, this is only the end of the output, for display.
pub(super) fn of(cx: &Context, output: Output) -> Result<String> {
    let printed = output.stdout.clone();
    let Output { stdout: masked, stderr, .. } = shown(cx, output);
    if !cx.gives {
        let tail = failure::tail(&cx.secrets.mask(masked));
        let lines: Vec<&str> = tail.lines().collect();
        return Ok(lines[lines.len().saturating_sub(3)..].join("\n"));
    }

    // A pipe has the exit code of its last command, so an earlier one can fail unnoticed.
    let is_error = |line: &str| !line.trim().is_empty() && !line.contains("warning: setlocale");
    if masked.trim().is_empty() && stderr.lines().any(is_error) {
        let text = "the command printed nothing to stdout, but wrote to stderr";
        let errors = failure::tail(&cx.secrets.mask(stderr));
        if cx.result_use == ResultUse::Content {
            let hint = "the empty result would count as an answer: fix the error, or add `2>/dev/null` to the command if this is valid";
            return Err(Failure::last(text).with_output(errors).with_hint(hint));
        }
        warn_in_step(format!("{text}: {}", errors.trim().lines().last().unwrap_or_default()));
    }
    if masked.len() > LARGEST {
        let text = format!("the output is {} bytes, but a result is limited to {LARGEST}", masked.len());
        let hint = "redirect the output to a file, or add `| tail -n 3` if you need only the last lines";
        return Err(Failure::last(text).with_hint(hint));
    }
    if masked.contains(['\0', char::REPLACEMENT_CHARACTER]) {
        let text = "the output is not valid UTF-8, so it cannot be used as a result";
        return Err(Failure::last(text).with_hint("redirect the output to a file, or add `| base64`"));
    }

    // A single line is a value, such as a version. Later commands need it without its colours and its newline.
    let lines: Vec<&str> =
        masked.lines().filter(|line| !failure::printable(line).trim().is_empty()).collect();
    let is_value = lines.len() <= 1;
    let mut result = masked.clone();
    if is_value {
        result = lines.concat().split('\t').map(failure::printable).collect::<Vec<_>>().join("\t");
    }

    // A color inside a secret has hidden it from the first masking.
    let stored = shown(cx, Output { stdout: result.clone(), ..Output::default() }).stdout;
    let has_secret = masked != printed || stored != result;
    if has_secret && (!is_value || cx.result_use != ResultUse::Condition) {
        let text = "the output contains a secret, which kup never stores in a result";
        let hint = "use `read secret`, and pass it on with `secret=` or `stdin=`; or filter out the secret";
        return Err(Failure::last(text).with_hint(hint));
    }
    Ok(stored)
}

#[cfg(test)]
mod tests {
    use engine::problem::FailureClass;

    use super::*;
    use crate::testing::fixture::Fixture;

    fn result(stdout: &str, gives: bool) -> Result<String> {
        let cx = Context { gives, ..Fixture::default().step(&[]) };
        of(&cx, Output { stdout: stdout.to_string(), ..Output::default() })
    }

    #[tokio::test]
    async fn several_lines_stay_as_they_are() {
        let file = "version = 3\r\n\n[runc]\n\tSystemdCgroup = true \n  a = 1\n\u{1b}[0m\n\n";
        assert_eq!(result(file, true).as_deref(), Ok(file));
        let longest = "a\n".repeat(LARGEST / 2);
        assert_eq!(result(&longest, true), Ok(longest));
    }

    #[tokio::test]
    async fn a_single_line_has_no_line_end_and_no_colours() {
        assert_eq!(result("\u{1b}[32mok\n\u{1b}[0m", true).as_deref(), Ok("ok"));
        assert_eq!(result("2.4.1\r\n", true).as_deref(), Ok("2.4.1"));
        assert_eq!(result("\n a\tb \n\n", true).as_deref(), Ok(" a\tb "));
        assert_eq!(result("\n", true).as_deref(), Ok(""));
    }

    #[tokio::test]
    async fn a_locale_warning_does_not_fail_an_empty_file() {
        let cx = Context { gives: true, result_use: ResultUse::Content, ..Fixture::default().step(&[]) };
        let result = |stderr: String| of(&cx, Output { stderr, ..Output::default() });
        let warning = "bash: warning: setlocale: LC_ALL: cannot change locale (de_DE.UTF-8)\n";
        assert_eq!(result(warning.into()).as_deref(), Ok(""));
        assert!(result(format!("{warning}cat: /a: No such file or directory\n")).is_err());
    }

    #[tokio::test]
    async fn an_output_that_cannot_be_whole_fails_only_if_a_step_uses_it() {
        for output in ["a".repeat(LARGEST + 1), "a\0b".to_string(), String::from_utf8_lossy(&[0xff]).into()] {
            assert_eq!(result(&output, true).unwrap_err().class, FailureClass::Final);
            assert!(result(&output, false).is_ok());
        }
        assert_eq!(result("1\n2\n3\n4\n", false).as_deref(), Ok("2\n3\n4"));
    }
}
