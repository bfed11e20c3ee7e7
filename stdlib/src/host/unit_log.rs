//! Finds the cause of a failed systemd unit in its journal.

use engine::problem::{Failure, FailureClass, Reason};
use runtime::failed_read::OrLog;
use runtime::logs::{self, NodeLog};
use runtime::port::{Command, Output};

use crate::host::{Host, failure, log_cause, runtimes};

/// systemd can have started the next process already, and a kubelet prints hundreds of lines at its start.
const LINES_TO_READ: &str = "1000";
/// Enough for one whole start of a kubelet.
const LINES_TO_LOG: &str = "300";
/// Earlier lines of a process often have errors that it has survived.
const LINES_TO_JUDGE: usize = 40;

/// The words of systemd for a failed process, and for a failed command before or after it (systemd: src/core/service.c).
const PROCESS_EXITED: &str = ".service: Main process exited";
const COMMAND_EXITED: &str = ".service: Control process exited";
/// The words with which systemd ends the life of a process.
const ENDS: [&str; 3] =
    [".service: Failed with result", ".service: Scheduled restart job", ".service: Deactivated successfully"];

/// Adds the last lines of the unit's failed process, its last error, and their meaning if it is known.
pub(crate) async fn with_journal(host: &Host, failure: Failure, unit: &str) -> Failure {
    let Some(journal) = read(host, unit).await else { return failure };
    let failure = failure.with_hint(format!("see `journalctl -u {unit}` on {}", host.name));
    let failure = explain(failure, unit, &journal);
    let cause = runtime_error(host, &failure.message).await;
    failure.because(cause)
}

/// Returns the error with which the last process of a unit has failed; empty if there is none.
pub(crate) async fn last_error(host: &Host, unit: &str) -> Reason {
    let error = read(host, unit).await.map(|journal| last_process(&journal).1).unwrap_or_default();
    let cause = runtime_error(host, &error.to_string()).await;
    error.because(cause)
}

/// Returns the error of the container runtime, if the error of a kubelet says that it cannot use it; otherwise it is empty.
async fn runtime_error(host: &Host, kubelet_error: &str) -> Reason {
    let Some(node) = host.node.as_ref().filter(|_| kubelet_error.contains("CRI v1")) else {
        return Reason::default();
    };
    match runtimes::units(node).first() {
        Some(unit) => start_error(host, unit).await,
        None => Reason::default(),
    }
}

/// Returns the error of the last start of a container runtime; empty if its journal has none.
pub(crate) async fn start_error(host: &Host, unit: &str) -> Reason {
    let journal = read(host, unit).await.unwrap_or_default();
    let error = error_of_runtime(&journal).map(failure::printable);
    error.map(|error| format!("{unit} logged: {error}")).into_iter().collect()
}

/// Returns the error of the last start of a runtime. containerd continues without a plugin that fails, and only warns.
fn error_of_runtime(journal: &str) -> Option<&str> {
    // With a higher log level, only systemd reports a start.
    let start = journal.rfind("msg=\"starting containerd\"").max(journal.rfind("\nStarting ")).unwrap_or(0);
    let is_cause = |line: &&str| {
        let lacks_plugin = line.contains("failed to load plugin") && line.contains("cri");
        lacks_plugin || line.starts_with("containerd: ") || line.contains("level=fatal")
    };
    let line = journal[start..].lines().rfind(is_cause)?;
    Some(line.find("msg=").map_or(line, |at| &line[at + "msg=".len()..]))
}

/// Adds the journal of a unit to the run's log if the current step fails.
pub(crate) fn log_on_failure(host: &Host, unit: &str) {
    if !host.is_local() {
        logs::on_failure(recent_journal(&host.name, unit.trim_end_matches(".service")));
    }
}

/// Does the same for each unit that a failed command could not start, also from a script or a package.
pub(crate) fn log_failed_jobs(host: &Host, output: &Output) {
    if output.ok() {
        return;
    }
    // systemd: src/shared/bus-wait-for-jobs.c
    for line in output.stdout.lines().chain(output.stderr.lines()) {
        if let Some((unit, _)) = line.strip_prefix("Job for ").and_then(|rest| rest.split_once(" failed")) {
            log_on_failure(host, unit);
        }
    }
}

/// Returns the end of a unit's journal, with times.
pub(crate) fn recent_journal(node: &str, unit: &str) -> NodeLog {
    // With `--since`, systemd 252 prints the first lines instead of the last.
    let argv = ["journalctl", "-u", unit, "-n", LINES_TO_LOG, "--no-pager", "-o", "short-iso"];
    NodeLog { node: node.to_string(), source: unit.to_string(), command: Command::read(argv).as_root() }
}

async fn read(host: &Host, unit: &str) -> Option<String> {
    log_on_failure(host, unit);
    let command = Command::read(["journalctl", "-u", unit, "-n", LINES_TO_READ, "--no-pager", "-o", "cat"]);
    host.shell.run(&command.as_root()).await.or_log().map(|output| output.stdout)
}

fn explain(mut failure: Failure, unit: &str, journal: &str) -> Failure {
    let (text, error) = last_process(journal);
    if let Some(known) = failure::known(&text).filter(|known| known.class == FailureClass::Final) {
        failure.class = FailureClass::Final;
        failure.message += &format!(": {}", known.message);
        failure.hint = known.hint_for(unit);
    }
    failure.because(error).with_output(failure::tail(&text))
}

/// Returns the last lines of the start that has failed, and its error. If none has failed, returns the end of the last start.
fn last_process(journal: &str) -> (String, Reason) {
    let lines: Vec<&str> = journal.lines().collect();
    let exit = last_exit(&lines);
    let end = exit.map_or(lines.len(), |exit| exit + 1);
    let own = &lines[beginning(&lines[..end]).max(end.saturating_sub(LINES_TO_JUDGE))..end];
    let text = own.join("\n");

    let error = match own {
        _ if exit.is_none() => None,
        // A command such as `ExecStartPre` prints little, and not in the form of Kubernetes.
        [.., last, exit] if exit.contains(COMMAND_EXITED) && !is_of_systemd(last) => {
            log_cause::decisive_line(&text).or(Some(*last))
        }
        [.., exit] if exit.contains(COMMAND_EXITED) => Some(*exit),
        _ => log_cause::decisive_line(&text),
    };
    let error = log_cause::quoted(error);
    (text, error)
}

/// Returns the line at which the last start has failed. A process that was asked to stop has not failed, and a failure before such
/// a stop is too old to be the cause.
fn last_exit(lines: &[&str]) -> Option<usize> {
    let exit =
        lines.iter().rposition(|line| line.contains(PROCESS_EXITED) || line.contains(COMMAND_EXITED))?;
    let is_stopped = lines[beginning(&lines[..exit])..].iter().any(|line| line.starts_with("Stopping "));
    (!is_stopped).then_some(exit)
}

/// Returns the first line after the end of the previous process.
fn beginning(lines: &[&str]) -> usize {
    let ends = |line: &&str| line.starts_with("Stopped ") || ENDS.iter().any(|words| line.contains(words));
    lines.iter().rposition(ends).map_or(0, |end| end + 1)
}

fn is_of_systemd(line: &str) -> bool {
    line.starts_with("Starting ") || line.contains(".service: ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXIT: &str = "kubelet.service: Main process exited, code=exited, status=1/FAILURE\n";

    /// Explains a journal in which a process has printed `error` and failed, and a later one has printed much.
    fn explained(error: &str, between: &str) -> Failure {
        let next =
            "E1228 17:17:26.105048    1845 kubelet.go:3596] \"Unable to register mirror pod\"\n".repeat(300);
        explain(Failure::transient("no kubelet"), "kubelet", &format!("{error}\n{EXIT}{between}\n{next}"))
    }

    #[test]
    fn the_cause_comes_from_the_failed_process_and_not_from_the_next_one() {
        for error in [
            "E1228 17:17:15.1    1217 kubelet.go:1850] \"Failed to start ContainerManager\"",
            "time=\"2026-12-28T17:17:15Z\" level=fatal msg=\"Failed to start ContainerManager\"",
            "Error: \"Failed to start ContainerManager\"\nUsage:",
        ] {
            let failure =
                explained(error, "kubelet.service: Scheduled restart job, restart counter is at 5.");
            assert_eq!(failure.message, "no kubelet <- last error: \"Failed to start ContainerManager\"");
            assert!(!failure.output.contains("mirror pod"), "{}", failure.output);
        }
    }

    #[tokio::test]
    async fn a_kubelet_without_its_runtime_has_the_error_of_the_runtime() {
        use crate::testing::fixture::{self, Fixture};
        let journal = |unit: &str| format!("journalctl -u {unit} -n 1000 --no-pager -o cat");
        let kubelet = "E1229 10:00:01.0 1 run.go:72] \"command failed\" err=\"validate CRI v1 runtime API: Unimplemented\"";
        let containerd = "level=warning msg=\"failed to load plugin\" error=\"old\" id=io.containerd.grpc.v1.cri\n\
                          level=info msg=\"starting containerd\"\n\
                          level=warning msg=\"failed to load plugin\" error=\"`mirrors` cannot be set\" id=io.containerd.grpc.v1.cri\n\
                          level=info msg=\"containerd successfully booted in 0.04s\"\n";
        let fixture = Fixture::default()
            .says(&journal("kubelet"), &format!("{kubelet}\n{EXIT}"))
            .says(&journal("containerd"), containerd);
        let mut cx = fixture.step(&[]);
        fixture::node(&mut cx).runtime = "containerd://2.2.0".into();
        let error = last_error(&Host::of(&cx).unwrap(), "kubelet").await.to_string();
        assert!(
            error.contains("<- containerd logged: \"failed to load plugin\" error=\"`mirrors`"),
            "{error}"
        );
    }

    #[test]
    fn a_failure_before_an_orderly_stop_is_not_the_cause() {
        let failure = explained("Error: unknown flag: --old", "Stopping kubelet.service...");
        assert_eq!((failure.class, failure.message.as_str()), (FailureClass::Transient, "no kubelet"));
    }

    #[test]
    fn the_cause_of_a_failed_command_before_the_start_is_not_an_error_of_the_previous_process() {
        let old = "E1228 17:17:15.1 1217 log.go:32] \"ContainerStatus from runtime service failed\"\n\
                   Stopping kubelet.service...\nkubelet.service: Deactivated successfully.\nStopped kubelet.service.\n";
        let start = "Starting kubelet.service...\nthis kubelet is not approved\n\
                     kubelet.service: Control process exited, code=exited, status=1/FAILURE\n\
                     kubelet.service: Failed with result 'exit-code'.\nFailed to start kubelet.service.\n";
        let failure = explain(Failure::transient("no kubelet"), "kubelet", &format!("{old}{start}"));
        assert_eq!(log_cause::chain(&failure), "no kubelet <- last error: this kubelet is not approved");

        let failure = explain(
            Failure::transient("no kubelet"),
            "kubelet",
            &format!("{old}Starting kubelet.service..."),
        );
        assert!(!log_cause::chain(&failure).contains("ContainerStatus"), "{failure:?}");
    }
}
