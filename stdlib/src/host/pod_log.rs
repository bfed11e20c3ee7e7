//! Reads the logs of pods from the files on their node. This also works while the API does not answer.
//! <https://kubernetes.io/docs/concepts/cluster-administration/logging/#log-location-node>

use engine::problem::Reason;
use jiff::Timestamp;
use runtime::failed_read::OrLog;
use runtime::logs::{self, NodeLog};
use runtime::port::Command;

use crate::host::{Host, log_cause};
use crate::scripts;

/// Returns the end of the logs of a pod. The log only explains a problem, so errors are ignored.
pub(crate) async fn read(host: &Host, namespace: &str, pod: &str) -> String {
    if !host.has_systemd() {
        return String::new();
    }
    let command = Command { sensitive: true, ..command(namespace, pod) };
    host.run(command).await.or_log().map(|output| output.stdout).unwrap_or_default()
}

/// Adds the log of a system pod to the run's log if the current step fails. That of a workload can contain user data.
pub(crate) fn log_on_failure(host: &Host, namespace: &str, pod: &str) {
    if host.has_systemd() {
        logs::on_failure(node_log(host, namespace, pod));
    }
}

/// Returns the log of a pod, for the run's log.
pub(crate) fn node_log(host: &Host, namespace: &str, pod: &str) -> NodeLog {
    NodeLog {
        node: host.name.clone(),
        source: format!("{namespace}/{pod}"),
        command: command(namespace, pod),
    }
}

fn command(namespace: &str, pod: &str) -> Command {
    Command::read(scripts::POD_LOG.argv(&[&format!("{namespace}_{pod}")])).as_root()
}

/// Returns the lines of a log from a time on. The runtime begins each line with its time.
pub(crate) fn since(log: &str, start: Timestamp) -> String {
    let is_older = |line: &str| {
        line.split(' ').next().and_then(|time| time.parse().ok()).is_some_and(|time: Timestamp| time < start)
    };
    Vec::from_iter(log.lines().filter(|line| !is_older(line))).join("\n")
}

/// Returns the last messages up to a second since the Unix epoch, without the runtime's `TIME STREAM TAG` prefix.
pub(crate) fn last_before(log: &str, end: i64, most: usize) -> String {
    let mut lines = Vec::new();
    for line in log.lines() {
        if let [time, _, _, message] = Vec::from_iter(line.splitn(4, ' '))[..]
            && let Ok(time) = time.parse::<Timestamp>()
            && time.as_second() <= end
        {
            lines.push((time, message));
        }
    }

    lines.sort_by_key(|(time, _)| *time);
    let last = lines.iter().skip(lines.len().saturating_sub(most));
    Vec::from_iter(last.map(|(_, message)| *message)).join("\n")
}

/// Returns the error with which a component of the control plane has ended; empty if its log has none.
pub(crate) async fn of_component(host: &Host, component: &str) -> Reason {
    let pod = format!("{component}-{}", host.name);
    log_on_failure(host, "kube-system", &pod);
    let log = read(host, "kube-system", &pod).await;
    log_cause::quoted(log_cause::fatal_line(&log))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_of_an_earlier_container_is_not_the_cause() {
        let log = "2026-12-28T18:10:00.5+01:00 stderr F Error: no route to host\n\
                   2026-12-28T18:16:08.7+01:00 stderr F error: no such file\n";
        let last = since(log, "2026-12-28T17:16:08Z".parse().unwrap());
        assert_eq!(log_cause::decisive_line(&last), Some("no such file"));

        let crash: Timestamp = "2026-12-28T17:10:00Z".parse().unwrap();
        assert_eq!(last_before(log, crash.as_second(), 5), "Error: no route to host");
    }
}
