//! Finds the decisive line of a log: the one that says why a program has failed. It is often not the last line, because
//! systemd, kubeadm and apt add their own lines after it.

use engine::problem::{Failure, Reason};

use crate::host::failure;

/// The beginnings of the lines with which a program reports the error that ends it.
const FATAL: [&str; 3] = ["Error: ", "panic: ", "FATA["];

/// The same for the middle of a line: Kubernetes, k3s and RKE2, etcd, and kubeadm.
const FATAL_WORDS: [&str; 5] =
    ["\"command failed\"", "level=fatal", "\"level\":\"fatal\"", "\"level\":\"panic\"", "] FATAL: "];

/// The beginnings of the lines with other errors.
const ERRORS: [&str; 6] = ["error:", "error execution phase", "E: ", "ERROR", "[ERROR]", "fatal:"];

/// The words of a program that ends because something else does not answer. That can be a pod that is just moving.
const NEEDS_ANOTHER: [&str; 11] = [
    "connect",
    "timeout",
    "timed out",
    "deadline exceeded",
    "no such host",
    "resolve",
    "no route to host",
    "unreachable",
    "unavailable",
    "not ready",
    "leader",
];

/// Returns the decisive line of a log, without its time and its source file. Returns `None` if no line reports an error.
pub fn decisive_line(log: &str) -> Option<&str> {
    let known = || {
        let entry = failure::known(log)?;
        // A component of Kubernetes logs many known errors that it survives.
        last(log, |line| {
            klog(line).is_none() && failure::known(line).is_some_and(|own| std::ptr::eq(own, entry))
        })
    };
    let is_error = |line: &str| matches!(klog(line), Some(('E', _))) || begins_with(line, &ERRORS);
    // The failed preflight checks of kubeadm say more than its last error.
    last(log, |line| line.starts_with("[ERROR "))
        .or_else(|| fatal_line(log))
        .or_else(known)
        .or_else(|| last(log, is_error))
}

/// Returns the line that continues the decisive one, if that ends with a colon and so only announces the cause.
pub fn continuation(log: &str) -> Option<&str> {
    let decisive = decisive_line(log).filter(|line| line.ends_with(':'))?;
    let lines: Vec<&str> = log.lines().map(|line| without_runtime(line).trim()).collect();
    let place = lines.iter().rposition(|line| line.contains(decisive))?;

    // Each entry in the log of a component begins with its own time.
    lines.get(place + 1).copied().filter(|next| !next.is_empty() && klog(next).is_none())
}

/// Returns only an error that has ended a program. Use it if the log can also be that of a program that works.
pub(crate) fn fatal_line(log: &str) -> Option<&str> {
    last(log, |line| {
        matches!(klog(line), Some(('F', _)))
            || begins_with(line, &FATAL)
            || FATAL_WORDS.iter().any(|words| line.contains(words))
    })
}

/// Returns whether an error says that another program does not answer. The next start can then succeed.
pub(crate) fn needs_another(error: &str) -> bool {
    let error = error.to_lowercase();
    NEEDS_ANOTHER.iter().any(|words| error.contains(words))
}

/// Returns a line of a log as a cause. It is not shortened, because kup would not recognize a part of a secret.
pub(crate) fn quoted(line: Option<&str>) -> Reason {
    line.map(|line| format!("last error: {}", failure::printable(line))).into_iter().collect()
}

/// Returns the whole chain of causes of a failure. It ends with the decisive line of the output, or else with its last line,
/// unless the message has this line already.
pub fn chain(failure: &Failure) -> Reason {
    let reason = failure.reason();
    // A verb that has found a cause knows more than the output.
    if !reason.causes().is_empty() {
        return reason;
    }
    let line = decisive_line(&failure.output).or_else(|| last(&failure.output, |line| !line.is_empty()));
    let mut lines: Vec<&str> = line.into_iter().chain(continuation(&failure.output)).collect();
    lines.retain(|line| !failure.message.contains(line));
    if lines.is_empty() { reason } else { reason.because(format!("output: {}", lines.join(" "))) }
}

fn last(log: &str, is_wanted: impl Fn(&str) -> bool) -> Option<&str> {
    log.lines().map(|line| without_runtime(line).trim()).rfind(|line| is_wanted(line)).map(message)
}

fn begins_with(line: &str, beginnings: &[&str]) -> bool {
    beginnings.iter().any(|beginning| line.starts_with(beginning))
}

/// Removes what a container runtime writes before each line: `2026-12-28T17:16:08.7Z stderr F TEXT`.
fn without_runtime(line: &str) -> &str {
    let rest = line.split_once(' ').map_or("", |(_, rest)| rest);
    rest.strip_prefix("stderr F ").or_else(|| rest.strip_prefix("stdout F ")).unwrap_or(line)
}

/// Returns the severity and the text of a line of Kubernetes: `E1228 17:16:08.702603 1217 kubelet.go:1850] TEXT`.
fn klog(line: &str) -> Option<(char, &str)> {
    let date = line.strip_prefix(['I', 'W', 'E', 'F'])?.get(..4)?;
    let (_, text) = line.split_once("] ").filter(|_| date.bytes().all(|byte| byte.is_ascii_digit()))?;
    Some((line.chars().next()?, text))
}

/// Removes the parts of a line that only say that it is an error.
fn message(line: &str) -> &str {
    let text = klog(line).map_or(line, |(_, text)| text);
    if let Some(error) = text.strip_prefix("\"command failed\" err=\"") {
        return error.strip_suffix('"').unwrap_or(error);
    }
    let text = text.split_once("level=fatal msg=").map_or(text, |(_, text)| text);
    let beginnings = ["Error: ", "panic: ", "error: ", "error execution phase "];
    beginnings.iter().fold(text, |text, beginning| text.strip_prefix(beginning).unwrap_or(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_decisive_line_is_found_among_other_lines() {
        for (log, wanted) in [
            (
                "E1228 17:16:08.7 12 run.go:72] \"command failed\" err=\"unknown flag: --old\"\n\
                 E1228 17:16:08.8 12 event.go:3] \"Unable to write event\"\nkubelet.service: Failed",
                Some("unknown flag: --old"),
            ),
            ("2026-12-28T17:16:08.7Z stderr F Error: unknown flag: --old\n", Some("unknown flag: --old")),
            (
                "E1228 17:16:08.7 12 a.go:1] dial tcp 10.0.0.10:6443: connect: connection refused\n\
                 E1228 17:16:09.7 12 b.go:2] no cgroup",
                Some("no cgroup"),
            ),
            (
                "cp: error writing 'db': No space left on device\nE: Sub-process returned an error code (1)",
                Some("cp: error writing 'db': No space left on device"),
            ),
            ("I1228 17:16:08.7 12 server.go:530] \"Kubelet version\"\nEäöü\n", None),
        ] {
            assert_eq!(decisive_line(log), wanted, "{log}");
        }
    }

    #[test]
    fn the_end_of_a_long_output_keeps_the_decisive_line() {
        let output = format!("Error: unknown flag: --old\n{}", "  --flag string\n".repeat(200));
        assert_eq!(decisive_line(&failure::tail(&output)), Some("unknown flag: --old"));
    }

    #[test]
    fn a_chain_has_the_line_once() {
        let of = |message: &str, output: &str| chain(&Failure::last(message).with_output(output)).to_string();
        assert_eq!(of("exit code 1", "Error: no pool\nUsage:"), "exit code 1 <- output: no pool");
        assert_eq!(of("exit code 1", "one\ntwo\n\n"), "exit code 1 <- output: two");
        assert_eq!(of("`lb`: no pool", "Error: no pool\nUsage:"), "`lb`: no pool");
        assert_eq!(of("exit code 1", ""), "exit code 1");
        assert_eq!(of("exit code 1", "Error: no pool:\n  web\nbye"), "exit code 1 <- output: no pool: web");
    }
}
