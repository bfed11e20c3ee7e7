//! Checks the systemd service of a kubelet. It shows a kubelet that does not stay up while its node still looks Ready.

use std::time::Duration;

use engine::problem::{Reason, RootCause};
use runtime::failed_read::OrLog;

use crate::api::LiveNode;
use crate::host::{Host, failure, rancher, systemd, unit_log};
use crate::verb::{HealthProblem, Result};

/// How many seconds a kubelet must run after systemd has restarted it. With some errors, it first reports that its node is Ready.
const STABLE: i64 = 10;

/// The service of a kubelet, as its node reports it.
pub(crate) struct KubeletService {
    /// Why the kubelet does not work, if the service shows it.
    pub(crate) problem: HealthProblem,
    /// When the process started, in seconds. The time comes from the node's clock.
    started: Option<i64>,
}

/// Returns why the kubelet of a node fails, if its journal has an error. This only explains a problem, so errors are ignored.
pub(crate) async fn crash(host: &Host) -> Reason {
    /// The machine of a node that is not Ready may be off.
    const TIMEOUT: Duration = Duration::from_secs(5);
    if !host.has_systemd() {
        return Reason::default();
    }
    let service = tokio::time::timeout(TIMEOUT, KubeletService::of(host, rancher::kubelet_unit(host))).await;
    let problem = service.or_log().and_then(|service| service.or_log()?.problem);
    problem.filter(|problem| !problem.causes().is_empty()).unwrap_or_default()
}

impl KubeletService {
    /// Reads the state of a unit that runs a kubelet.
    pub(crate) async fn of(host: &Host, unit: &str) -> Result<KubeletService> {
        const PROPERTIES: &str =
            "LoadState,ActiveState,SubState,NRestarts,ExecMainStatus,ActiveEnterTimestampMonotonic";
        let said = host.run(systemd::show_with_times(unit, PROPERTIES)).await?;
        let mut service = KubeletService::read(&said.stdout, &host.name, unit);
        if let Some(problem) = service.problem.take() {
            service.problem = Some(problem.because(unit_log::last_error(host, unit).await));
        }
        Ok(service)
    }

    fn read(said: &str, host: &str, unit: &str) -> KubeletService {
        let times = systemd::times(said);
        let of = |name: &str| systemd::property(said, name);
        let is_restarted = of("NRestarts").parse::<u64>().is_ok_and(|restarts| restarts > 0);
        let is_new = times.is_some_and(|(now, started)| now - started < STABLE);
        // This text stays the same while systemd restarts the unit again and again.
        let loops = || {
            let code = failure::printable(of("ExecMainStatus"));
            format!("{unit} on {host} is crash-looping: auto-restart, last exit code {code}")
        };
        let problem = match (of("ActiveState"), of("SubState")) {
            // Another unit can run the kubelet, for example that of k0s.
            _ if of("LoadState") != "loaded" => None,
            (_, state) if state.contains("auto-restart") => Some(loops()),
            ("active", _) => (is_restarted && is_new).then(loops),
            _ => Some(format!("{unit} on {host} is {}", systemd::state(said))),
        };
        // systemd has given up, or its restarts do not help, unless the unit is just on its way up or down.
        let waiting_helps = of("ActiveState").ends_with("ing") && !of("SubState").contains("auto-restart");
        let cause = RootCause { waiting_helps, ..RootCause::node(host) };
        KubeletService {
            problem: problem.map(|text| Reason::from(text).blaming(cause)),
            started: times.map(|(_, started)| started),
        }
    }

    /// Returns whether the state of a node in the API is older than the kubelet process, and therefore comes from the
    /// previous process. A kubelet reports its state as soon as it has started.
    pub(crate) fn is_newer_than(&self, node: &LiveNode) -> bool {
        let beat = node.ready.as_ref().and_then(|ready| ready.last_heartbeat_time.as_ref());
        beat.zip(self.started).is_some_and(|(beat, started)| beat.0.as_second() + 1 < started)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kubelet_must_run_for_some_time_after_systemd_has_restarted_it() {
        let problem = |load: &str, state: (&str, &str), restarts: u32, seconds: u32| {
            let (active, sub) = state;
            let start = (500 - seconds) * 1_000_000;
            let said = format!(
                "1800000000\n500.00 900.00\nNRestarts={restarts}\nExecMainStatus=1\nLoadState={load}\n\
                 ActiveState={active}\nSubState={sub}\nActiveEnterTimestampMonotonic={start}\n"
            );
            KubeletService::read(&said, "w1", "kubelet").problem
        };
        let loops = "kubelet on w1 is crash-looping: auto-restart, last exit code 1";
        let running = ("active", "running");
        assert_eq!(problem("loaded", running, 0, 1), None);
        assert_eq!(problem("loaded", running, 3, 9).as_deref(), Some(loops));
        assert_eq!(problem("loaded", running, 3, 10), None);
        assert_eq!(problem("loaded", ("activating", "auto-restart"), 0, 60).as_deref(), Some(loops));
        let stopped = problem("loaded", ("inactive", "dead"), 0, 60);
        assert_eq!(stopped.as_deref(), Some("kubelet on w1 is inactive (dead)"));
        assert_eq!(problem("not-found", ("inactive", "dead"), 0, 60), None, "another unit runs the kubelet");
    }
}
