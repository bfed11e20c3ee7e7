//! Classifies the failures of commands on a node. The exit code shows that a command failed, and
//! `failures.toml` maps its output to a kind of failure. Unknown output means a final failure, unless the command is
//! safe to repeat.

pub use dsl::printed::printable;
use engine::problem::{Advice, Failure, FailureClass, ParamValues, Remedy, RootCause};
use runtime::credentials::mask;
use runtime::port::{Output, ShellError, SshFault, advice};
use serde::Deserialize;

use crate::dated_table::{DatedTable, table};
use crate::host::log_cause;
use crate::verb::Result;

/// A known failure of a tool.
#[derive(Debug, Deserialize)]
pub(crate) struct KnownFailure {
    /// The name of this kind of failure.
    pub(crate) name: String,
    /// The description of the problem.
    pub(crate) message: String,
    /// A suggestion for the user.
    hint: String,
    /// The values of parameters that the suggestion names.
    set: Option<ParamValues>,
    /// The same for k3s and RKE2, if it is different.
    rancher: Option<String>,
    tokens: Vec<String>,
    #[serde(default)]
    any: Vec<String>,
    /// Whether a retry can help.
    pub(crate) class: FailureClass,
    #[serde(default)]
    busy: bool,
}

impl KnownFailure {
    /// Returns the suggestion with its remedies. The table of a user can have them only in its sentences.
    pub(crate) fn advice(&self) -> Advice {
        if self.set.is_none() && !TABLE.is_built_in() {
            return Advice::with_remedies(&self.hint, runtime::migration::remedies_in(&self.hint));
        }
        let remedies = self.set.iter().flatten().map(|(name, value)| Remedy::set(name, value));
        Advice::with_remedies(&self.hint, remedies.collect())
    }

    /// Returns the suggestion for a failed systemd unit.
    pub(crate) fn hint_for(&self, unit: &str) -> Advice {
        let name = ["k3s", "rke2"].into_iter().find(|name| unit.starts_with(name));
        match (name, &self.rancher) {
            (Some(name), Some(hint)) => hint.replace("NAME", name).into(),
            _ => self.advice(),
        }
    }
}

#[derive(Deserialize)]
pub(crate) struct KnownFailureTable {
    failure: Vec<KnownFailure>,
}

pub(crate) static TABLE: DatedTable<KnownFailureTable> = table!("failures.toml");

/// Returns the table entry that matches an output.
pub(crate) fn known(text: &str) -> Option<&'static KnownFailure> {
    // These lines report a lock that the command waited for. They are not the reason for the failure.
    let waited = |line: &&str| {
        line.contains("Waiting for cache lock") || line.contains("Waiting for process with pid")
    };
    let rest = text.contains("Waiting for ").then(|| {
        text.lines().filter(|line| !waited(line)).fold(String::new(), |rest, line| rest + line + "\n")
    });
    let text = rest.as_deref().unwrap_or(text);
    let says = |token: &String| text.contains(token);
    TABLE
        .failure
        .iter()
        .find(|known| known.tokens.iter().all(says) && (known.any.is_empty() || known.any.iter().any(says)))
}

/// Returns the failure of a command with an exit code other than 0. `command` is its short name, e.g. `apt-get install`.
pub(crate) fn classify(command: &str, output: &Output) -> Failure {
    classify_work(&format!("`{command}`"), output)
}

/// Does the same, but shows `what` as it is: words such as "the download", or a command in backticks.
pub(crate) fn classify_work(what: &str, output: &Output) -> Failure {
    let said = said(output);
    let tail = tail(&said);
    let Some(known) = known(&said) else {
        return Failure::last(format!("{what} failed with exit code {}", output.code)).with_output(tail);
    };
    let holder = if known.name == "package-lock" { holder(&said) } else { None };
    let holder = holder.map(|(pid, name)| match name {
        "" => format!(": process {pid}"),
        name => format!(": {name}, process {pid}"),
    });
    let message = format!("{what}: {}{}", known.message, holder.unwrap_or_default());
    let failure = Failure { class: known.class, busy: known.busy, ..Failure::last(message) };
    failure.with_output(tail).with_hint(known.advice())
}

/// Does the same for work that is safe to repeat. Tools reword their errors, so an unknown one gets the step's retries.
pub(crate) fn classify_repeatable(what: &str, output: &Output) -> Failure {
    let failure = classify_work(what, output);
    if is_unexplained(output) { Failure { class: FailureClass::Transient, ..failure } } else { failure }
}

/// Returns whether a program has run, and failed for a reason that the table lacks.
pub(crate) fn is_unexplained(output: &Output) -> bool {
    !is_missing(output) && known(&said(output)).is_none()
}

/// Returns the output of a command that succeeded, or else its failure.
pub fn expect(what: &str, output: Output) -> Result<Output> {
    if output.ok() { Ok(output) } else { Err(classify(what, &output)) }
}

/// Fails if some work has ended with an error. `what` is the same as for [`classify_work`].
pub(crate) fn expect_work(what: &str, output: &Output) -> Result<()> {
    if output.ok() { Ok(()) } else { Err(classify_work(what, output)) }
}

/// Returns the ID of the process that holds the package lock, and its name if it is known: apt
/// writes `held by process 7 (apt-get)`, dpkg `process with pid 7`, and zypper `application with pid 7 (zypper)`.
pub(crate) fn holder(said: &str) -> Option<(&str, &str)> {
    let (_, rest) = ["held by process ", "process with pid ", "application with pid "]
        .into_iter()
        .find_map(|words| said.split_once(words))?;
    let end = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
    let name = rest[end..].strip_prefix(" (").and_then(|rest| rest.split_once(')'));
    (end > 0).then(|| (&rest[..end], name.map_or("", |(name, _)| name)))
}

/// Returns the failure of a command without an exit code.
pub fn shell(error: &ShellError) -> Failure {
    let text = error.to_string();
    match error {
        ShellError::Unreachable { host, by_hand, obstacle, .. } => {
            // The scheduler knows which node has this name for ssh.
            let failure = match obstacle {
                SshFault::NoAnswer | SshFault::UnknownName => {
                    Failure::transient(text).blaming(RootCause::node(host).down())
                }
                SshFault::Login { .. } => Failure::transient(text).blaming(RootCause::node(host)),
                SshFault::UnknownKey
                | SshFault::DiscardedKey
                | SshFault::CShell
                | SshFault::ChangedKey { .. } => Failure::last(text).blaming(RootCause::node(host).lasting()),
            };
            let hint = advice(&[(obstacle, by_hand.as_str())]).concat();
            Failure { unreachable: true, ..failure.with_hint(hint) }
        }
        ShellError::Lost { host, .. } => Failure::unknown(text).blaming(RootCause::node(host).down()),
        ShellError::Refused(_) => Failure::last(text),
    }
}

/// Returns the failure of a command of the user. Only the `retry` of the playbook decides whether it runs again.
pub(crate) fn exit_code(output: &Output) -> Failure {
    Failure::transient(format!("exit code {}", output.code)).with_output(tail(&said(output)))
}

/// Returns the failure of a command whose output kup does not understand.
pub(crate) fn unreadable(command: &str, why: impl std::fmt::Display, said: &str) -> Failure {
    Failure::last(format!("cannot parse the output of `{command}`: {why}")).with_output(tail(said))
}

/// Returns whether the program is missing, judging by the exit code of the shell or the error of sudo. A login script can
/// print the same words about another program.
pub(crate) fn is_missing(output: &Output) -> bool {
    let is_of_sudo = |line: &str| line.starts_with("sudo: ") && line.ends_with("command not found");
    output.code == 127 || (output.code == 1 && output.stderr.lines().any(is_of_sudo))
}

/// Fails if a read-only command broke down, so that its exit code and its missing output do not mean "no" or "empty".
pub(crate) fn expect_answer(what: &str, output: &Output) -> Result<()> {
    const KILLED: i32 = 128 + 9;
    let cause = match output.stderr.lines().find(|line| is_breakdown(line)) {
        Some(line) => tail(line),
        None if output.code == KILLED => "it was killed".to_string(),
        None => return Ok(()),
    };
    Err(Failure::transient(format!("{what} failed")).because(cause))
}

/// Returns whether a line of stderr reports an overloaded node, a failing disk or an unresponsive systemd.
fn is_breakdown(line: &str) -> bool {
    const OF_SYSTEMD: [&str; 3] =
        ["Connection timed out", "Connection reset by peer", "Transport endpoint is not connected"];
    const OF_FILES: [&str; 4] =
        ["Input/output error", "Stale file handle", "Cannot allocate memory", "Too many open files"];
    const OF_SHELL: [&str; 3] = [" Killed ", "Cannot fork", "fork: Cannot allocate memory"];

    let errors: &[&str] = match line.split(':').next().unwrap_or_default() {
        "Killed" => return true,
        "Failed to get properties" | "Failed to retrieve unit state" => &OF_SYSTEMD,
        // Newer versions also name the bus and the transport.
        start if start.starts_with("Failed to connect to ") && start.contains(" bus") => &OF_SYSTEMD,
        "cat" | "grep" | "ls" | "stat" => &OF_FILES,
        "sh" => &OF_SHELL,
        _ => return false,
    };
    errors.iter().any(|error| line.contains(error))
}

/// Returns the standard output of a command, followed by its standard error.
pub(crate) fn said(output: &Output) -> String {
    match (output.stdout.trim_end(), output.stderr.trim_end()) {
        ("", err) => err.to_string(),
        (out, "") => out.to_string(),
        (out, err) => format!("{out}\n{err}"),
    }
}

/// The maximum length of the end of an output.
const CHARS: usize = 4000;

/// Returns the last lines of a text, limited to about one screen and to printable characters. If the decisive line is an
/// earlier one, for example before a usage text or a stack trace, it comes first.
pub fn tail(text: &str) -> String {
    let clean = mask(&printable(text)).into_owned();
    let end = last_lines(&clean);
    let earlier = log_cause::decisive_line(&clean).filter(|decisive| !end.contains(decisive));
    match earlier.and_then(|decisive| clean.lines().rfind(|line| line.contains(decisive))) {
        Some(line) if line.len() <= CHARS => format!("{line}\n...\n{end}"),
        Some(_) | None => end,
    }
}

fn last_lines(clean: &str) -> String {
    const LINES: usize = 20;
    let lines: Vec<&str> = clean.lines().filter(|line| !line.trim().is_empty()).collect();
    let end = lines[lines.len().saturating_sub(LINES)..].join("\n");
    match end.char_indices().rev().nth(CHARS) {
        // A part of a line could begin with a part of a secret, which kup would not recognize.
        Some((cut, _)) => end[cut..].split_once('\n').map_or(&end[cut..], |(_, rest)| rest).to_string(),
        None => end,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn class_of(stderr: &str) -> FailureClass {
        classify("x", &Output { code: 100, stderr: stderr.to_string(), ..Output::default() }).class
    }

    /// The fields of a known failure that only tests read.
    #[derive(Deserialize)]
    struct Evidence {
        /// The original output of a tool.
        example: String,
        source: String,
    }

    /// Returns each known failure with its evidence.
    fn entries() -> impl Iterator<Item = (&'static KnownFailure, Evidence)> {
        let table: toml::Table = toml::from_str(include_str!("failures.toml")).unwrap();
        let evidence: Vec<Evidence> = table["failure"].clone().try_into().unwrap();
        assert_eq!(evidence.len(), TABLE.failure.len());
        TABLE.failure.iter().zip(evidence)
    }

    #[test]
    fn every_known_failure_has_a_hint_and_a_source() {
        for (known, Evidence { source, .. }) in entries() {
            assert!(known.tokens.len() + known.any.len() > 0 && !known.hint.is_empty(), "{}", known.name);
            assert!(!source.is_empty(), "{}", known.name);
        }
    }

    #[test]
    fn every_known_failure_matches_only_its_example() {
        for (entry, Evidence { example, .. }) in entries() {
            let found = known(&example).unwrap_or_else(|| panic!("nothing knows: {example}"));
            assert!(std::ptr::eq(found, entry), "`{example}` is taken for {}", found.name);
            assert_eq!(class_of(&example), entry.class, "{}", entry.name);
        }
    }

    #[test]
    fn classifies_the_output_of_tools() {
        let transient = [
            "E: Could not get lock /var/lib/dpkg/lock-frontend. It is held by process 1 (apt)",
            "E: dpkg was interrupted, you must manually run 'dpkg --configure -a' to correct the problem.",
            "E: Failed to fetch http://x/Packages  503  Service Unavailable",
            "configmaps \"kubelet-config\" is forbidden: User \"system:node:n1\" cannot get resource",
            "\t[ERROR ImagePull]: failed to pull image registry.k8s.io/etcd:3.6.4-0",
            "couldn't upgrade control plane. kubeadm has tried to recover everything into the earlier state. Errors faced: static Pod hash for component etcd on Node n1 did not change after 5m0s",
        ];
        let last = [
            "E: Version '1.34.3-1.1' for 'kubeadm' was not found",
            "W: GPG error: http://x InRelease: The following signatures were invalid: EXPKEYSIG 234654DA9A296436",
            "cp: error writing 'x': No space left on device",
            "couldn't upgrade control plane. kubeadm has tried to recover everything into the earlier state. Errors faced: broken",
            "\"command failed\" err=\"failed to parse kubelet flag: unknown flag: --x\"",
            "an unknown message",
        ];
        for text in transient {
            assert_eq!(class_of(text), FailureClass::Transient, "{text}");
        }
        for text in last {
            assert_eq!(class_of(text), FailureClass::Final, "{text}");
        }
    }

    #[test]
    fn repeatable_work_is_retried_unless_the_cause_is_known_to_last() {
        for (code, stderr, class) in [
            (100, "E: a message of a future apt", FailureClass::Transient),
            (100, "E: Version '1.34.3-1.1' for 'kubeadm' was not found", FailureClass::Final),
            (
                1,
                "Failed to download metadata: repomd.xml GPG signature verification error",
                FailureClass::Final,
            ),
            (1, "sudo: a password is required", FailureClass::Final),
            (127, "sh: 1: dnf: not found", FailureClass::Final),
        ] {
            let failure =
                classify_repeatable("x", &Output { code, stderr: stderr.into(), ..Output::default() });
            assert_eq!((failure.class, failure.busy), (class, false), "{stderr}");
        }
    }

    #[test]
    fn an_unresponsive_systemd_is_no_answer() {
        for bus in ["bus", "system scope bus via local transport"] {
            assert!(is_breakdown(&format!("Failed to connect to {bus}: Connection timed out")));
            assert!(!is_breakdown(&format!("Failed to connect to {bus}: No such file or directory")));
        }
    }

    #[test]
    fn names_the_file_of_the_distribution() {
        let known = known("failed to parse kubelet flag: unknown flag: --x").unwrap();
        for (unit, file) in [
            ("kubelet", "/var/lib/kubelet/kubeadm-flags.env"),
            ("k3s", "`kubelet-arg` in /etc/rancher/k3s/config.yaml"),
            ("rke2-agent", "`kubelet-arg` in /etc/rancher/rke2/config.yaml"),
        ] {
            assert!(known.hint_for(unit).contains(file), "{unit}: {}", known.hint_for(unit));
        }
    }

    #[test]
    fn names_the_process_that_holds_the_package_lock() {
        let message = |stderr: &str| {
            classify("x", &Output { code: 100, stderr: stderr.to_string(), ..Output::default() }).message
        };
        let apt = "E: Could not get lock /var/lib/apt/lists/lock. It is held by process 77 (apt-get)";
        assert_eq!(message(apt), "`x`: another process holds the package lock: apt-get, process 77");
        let dpkg = "dpkg: error: dpkg database lock was locked by another process with pid 78\nNote: ...\nE: Executing dpkg failed. Are you root?";
        assert_eq!(message(dpkg), "`x`: another process holds the package lock: process 78");
        assert_eq!(
            message("E: Could not get lock /var/lib/dpkg/lock"),
            "`x`: another process holds the package lock"
        );
    }

    #[test]
    fn ignores_a_lock_that_the_command_waited_for() {
        let said = "Waiting for cache lock: Could not get lock /var/lib/dpkg/lock-frontend. It is held by process 7 (apt)...\n\
                    E: Held packages were changed and -y was used without --allow-change-held-packages.";
        assert_eq!(known(said).unwrap().name, "package-held");
        let refused = "E: Could not open lock file /var/lib/dpkg/lock-frontend - open (13: Permission denied)\n\
                       E: Unable to acquire the dpkg frontend lock (/var/lib/dpkg/lock-frontend), are you root?";
        assert!(known(refused).is_none());
    }

    #[test]
    fn locks_are_transient_and_missing_files_are_final() {
        let busy = |stderr: &str| {
            classify("x", &Output { code: 1, stderr: stderr.to_string(), ..Output::default() }).busy
        };
        assert!(busy("E: Failed to fetch http://x/InRelease  503  Service Unavailable [IP: 10.0.0.1 80]"));
        assert!(busy("curl: (22) The requested URL returned error: 502"));
        assert!(busy("failed to pull image x: unexpected status from HEAD request: 503 Service Unavailable"));
        assert!(!busy("curl: (22) The requested URL returned error: 404"));
        assert!(!busy("E: Failed to fetch http://x/kubeadm_1.34.4-1.1_amd64.deb  404  Not Found"));
        assert!(!busy("failed to pull image \"x:v1\": rpc error: code = NotFound desc = x:v1: not found"));
    }

    #[test]
    fn removes_escape_sequences() {
        assert_eq!(printable("a\u{1b}[31mred\u{1b}[0m\u{7}\u{202e}\rb\tc\n"), "aredb c\n");
    }

    #[test]
    fn keeps_the_end_of_a_long_output() {
        let long: String = (0..100).map(|n| format!("line {n}\n")).collect();
        assert!(tail(&long).starts_with("line 80\n") && tail(&long).ends_with("line 99"));
        assert!(tail(&"x".repeat(10_000)).len() <= 4001);
    }

    #[test]
    fn a_login_script_does_not_make_a_program_missing() {
        let missing =
            |code, stderr: &str| is_missing(&Output { code, stderr: stderr.into(), ..Output::default() });
        let script = "/etc/profile.d/motd.sh: line 3: figlet: command not found\n";
        assert!(!missing(0, script) && !missing(1, script));
        assert!(missing(127, "") && missing(1, &format!("{script}sudo: crictl: command not found\n")));
    }

    #[test]
    fn the_api_can_be_away_on_any_port() {
        let said = "Get \"https://api.example:443/api/v1/nodes\": dial tcp 192.0.2.1:443: connect: connection refused";
        assert_eq!(known(said).map(|known| known.name.as_str()), Some("api-away"));
    }
}
