//! `restart kubelet`: reloads the unit files, restarts the kubelet, and waits until the new process works.
//!
//! The condition `Ready` proves nothing here, because a node still looks Ready for up to 50 seconds after its kubelet
//! has stopped. Reliable signs are the version that the node reports, and a lease that was renewed after the old
//! process ended. On a control plane node, a new minor release of the kubelet restarts all static pods. Use `wait
//! healthy` to wait for them before changing the next node.

use std::time::Duration;

use async_trait::async_trait;
use dsl::value::{Value, Version};
use engine::problem::{Failure, FailureClass};
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use runtime::action::{Action, Check, Context, Progress};
use runtime::api_time;
use runtime::failed_read::{OrLog, if_available, retried};
use runtime::port::Command;
use serde::{Deserialize, Serialize};

use crate::api::{self, LiveNode};
use crate::handle;
use crate::health::node::LEASES;
use crate::host::binary::{of_unit, version_of};
use crate::host::unit_log::with_journal;
use crate::host::{Host, failure, needs_restart, systemd};
use crate::node::service::graceful_stop;
use crate::verb::{HealthProblem, Result, needs, next_poll, pending, with_fields};

/// The systemd unit.
const KUBELET: &str = "kubelet";
/// The configuration that kubeadm writes.
const CONFIGURATION: &str = "/var/lib/kubelet/config.yaml";
/// How often the kubelet is polled.
pub const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long the kubelet must stay healthy. A kubelet that cannot start exits within a second, and systemd restarts it after ten seconds.
pub const SETTLE: Duration = Duration::from_secs(1);
/// The same for a control plane node. After this time, the API shows which static pods the new kubelet
/// restarts. Otherwise the last status from the old kubelet could be mistaken for their health.
const SETTLE_STATIC_PODS: Duration = Duration::from_secs(3);
/// How long a rollback waits for a kubelet.
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of restarts by systemd after which the step fails.
const MOST_RESTARTS: u64 = 5;

pub(crate) struct RestartKubelet;

/// The handle of a step that has restarted a kubelet.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Handle {
    /// The version that the kubelet will have.
    version: Option<Version>,
    /// When the old process has last renewed its lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<Timestamp>,
    /// Whether the static pods are stopping, and the new kubelet has not started yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    stopping: bool,
    /// How often systemd had restarted the unit before.
    #[serde(skip_serializing_if = "Option::is_none")]
    restarts: Option<u64>,
}

impl Handle {
    fn to_value(&self) -> Value {
        // The journal has the version with its own type, and not as a text.
        let version = self.version.clone().map_or(Value::None, Value::Version);
        with_fields(&handle::write(self), [("version", version)])
    }
}

#[async_trait]
impl Action for RestartKubelet {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of(cx)?;
        let installed = installed(&host).await?;
        // Without an API, the version of the running process is unknown.
        let running = match &cx.ports.kube {
            Some(kube) => running_version(&api::live_node(kube, &host.name).await?),
            None => None,
        };
        if running.as_ref() != Some(&installed) {
            return Ok(other_version(running, &installed));
        }
        needs_restart::check(cx, &host, KUBELET, &[CONFIGURATION], format!("kubelet is {installed}")).await
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let installed = installed(&host).await?;
        let stops_pods = graceful_stop::is_wanted(cx, &host, &installed).await?;
        let before = before_restart(cx, &host, installed).await?;

        host.change(&["systemctl", "daemon-reload"]).await?;
        if stops_pods && graceful_stop::begin(cx, &host).await? {
            return Ok(stopping(&Handle { stopping: true, ..before.handle() }.to_value()));
        }
        systemd::restart(&host, KUBELET, &[]).await?;
        before.after(cx, &host, KUBELET).await
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        if handle::read::<Handle>(handle)?.stopping {
            return after_stop(cx, &host, handle).await;
        }
        match follow(cx, &host, handle, KUBELET).await {
            Err(failure) => Err(graceful_stop::with_stopped_pods(cx, &host, failure).await),
            progress => progress,
        }
    }
}

fn stopping(handle: &Value) -> Progress {
    pending(handle, "waiting for the static pods to stop", POLL_INTERVAL)
}

/// Waits until the static pods have stopped and the kubelet has started, and then follows the new process.
async fn after_stop(cx: &Context, host: &Host, handle: &Value) -> Result<Progress> {
    if graceful_stop::is_running(host).await? {
        return Ok(stopping(handle));
    }
    let Handle { lease, .. } = handle::read(handle)?;
    KubeletState { installed: installed(host).await?, lease }.after(cx, host, KUBELET).await
}

/// Returns the answer of a check before a restart, if the installed version does not run.
pub fn other_version(running: Option<Version>, installed: &Version) -> Check {
    needs(running.map(|version| version.to_string()).unwrap_or_default(), installed.to_string())
}

/// Restarts the kubelet after an undo has restored its old version. The next steps of the rollback expect the old kubelet.
pub(crate) async fn go_back(cx: &Context, host: &Host, version: Option<Version>) -> Result<()> {
    host.change(&["systemctl", "daemon-reload"]).await?;
    // A rollback must also work while the API does not answer.
    let stops_pods = match &version {
        Some(version) => {
            retried(&cx.ports, || graceful_stop::is_wanted(cx, host, version)).await.or_log() == Some(true)
        }
        None => false,
    };
    if stops_pods && graceful_stop::begin(cx, host).await? {
        while graceful_stop::is_running(host).await? {
            cx.ports.clock.sleep(POLL_INTERVAL).await;
        }
    } else {
        host.change(&["systemctl", "restart", KUBELET]).await?;
    }
    wait_for_version(cx, host, version).await;
    Ok(())
}

/// Waits until a kubelet that is restarted by a rollback reports its old version. Then the next step can return the node to
/// service. After half a minute the rollback continues, because a later step may repair what stops the kubelet.
pub async fn wait_for_version(cx: &Context, host: &Host, version: Option<Version>) {
    let Some(version) = version.filter(|_| cx.ports.kube.is_some()) else { return };
    let since = cx.ports.clock.now();
    while !reports_version(cx, host, &version).await
        && cx.ports.clock.now().saturating_sub(since) < ROLLBACK_TIMEOUT
    {
        cx.ports.clock.sleep(POLL_INTERVAL).await;
    }
    // The kubelet can restart the static pods. The rollback must see this before it changes the next control plane node.
    if host.is_control_plane() {
        cx.ports.clock.sleep(2 * SETTLE_STATIC_PODS).await;
    }
}

/// Returns whether the API shows that the kubelet of a host has this version.
pub(crate) async fn reports_version(cx: &Context, host: &Host, version: &Version) -> bool {
    let Some(kube) = &cx.ports.kube else { return false };
    let node = retried(&cx.ports, || api::live_node(kube, &host.name)).await;
    node.or_log().is_some_and(|node| running_version(&node).as_ref() == Some(version))
}

/// The state before the restart of a unit that runs a kubelet.
pub struct KubeletState {
    installed: Version,
    lease: Option<Timestamp>,
}

/// Reads the state before a restart. `installed` is the version that the kubelet will have.
pub async fn before_restart(cx: &Context, host: &Host, installed: Version) -> Result<KubeletState> {
    Ok(KubeletState { installed, lease: renewed(cx, &host.name).await? })
}

impl KubeletState {
    /// Reads the state right after the restart, and starts to follow the new process.
    pub async fn after(self, cx: &Context, host: &Host, unit: &str) -> Result<Progress> {
        let restarts = UnitStatus::of(host, unit).await?.restarts;
        Ok(self.follows(cx, host, restarts).await)
    }

    /// Starts to follow the new process. `restarts` is how often systemd has restarted the unit so far.
    pub async fn follows(self, cx: &Context, host: &Host, restarts: u64) -> Progress {
        // The old process has ended by now, so any later renewal of the lease comes from the new one.
        let after = retried(&cx.ports, || renewed(cx, &host.name)).await.or_log().flatten();
        let state = KubeletState { lease: after.or(self.lease), ..self };
        let handle = Handle { restarts: Some(restarts), ..state.handle() }.to_value();
        pending(&handle, "waiting for the kubelet to start", next_poll(cx, POLL_INTERVAL))
    }

    fn handle(&self) -> Handle {
        Handle { version: Some(self.installed.clone()), lease: self.lease, ..Handle::default() }
    }
}

/// Checks twice, with a pause in between, whether the new kubelet of a unit works.
pub async fn follow(cx: &Context, host: &Host, handle: &Value, unit: &str) -> Result<Progress> {
    let pause = if host.is_control_plane() { SETTLE_STATIC_PODS } else { SETTLE };
    settle(cx, handle, pause, || waits_for(cx, host, handle, unit)).await
}

/// Ends the step if a check of the new kubelet finds no problem before a pause and after it.
pub async fn settle<F: Future<Output = Result<HealthProblem>>>(
    cx: &Context,
    handle: &Value,
    pause: Duration,
    check: impl Fn() -> F,
) -> Result<Progress> {
    let mut problem = check().await?;
    if problem.is_none() {
        cx.ports.clock.sleep(pause).await;
        problem = check().await?;
    }

    Ok(match problem {
        Some(reason) => pending(handle, reason, next_poll(cx, POLL_INTERVAL)),
        None => Progress::Done(handle::read::<Handle>(handle)?.version.map_or(Value::None, Value::Version)),
    })
}

/// Returns what the step still waits for, or `None` if the new kubelet works.
async fn waits_for(cx: &Context, host: &Host, handle: &Value, name: &str) -> Result<HealthProblem> {
    let base = handle::read::<Handle>(handle)?.restarts.unwrap_or(0);
    let is_active = Command::read(["systemctl", "is-active", name]);
    let active = match host.answered(host.shell.run(&is_active).await)? {
        Ok(output) => output.stdout.trim() == "active",
        Err(reason) => return Ok(Some(reason)),
    };

    let unit = UnitStatus::of(host, name).await?;
    if unit.state == "activating (start)" {
        return Ok(Some(format!("waiting for {name} on {} to start", host.name).into()));
    }

    // The counter of systemd starts at 0 again if a user restarts the unit.
    let loops = unit.restarts.saturating_sub(base);
    // After `systemctl restart --no-block`, the old process ends first. Its journal says nothing about the new one.
    if loops == 0 && unit.state.starts_with("deactivating") {
        return Ok(Some(format!("waiting for {name} on {} to stop", host.name).into()));
    }

    if !active || loops > 0 {
        let looping = format!("{name} on {} is crash-looping: {}", host.name, unit.state);
        let failure = with_journal(host, Failure::transient(looping.clone()), name).await;
        if (!active && failure.class == FailureClass::Final)
            || loops >= MOST_RESTARTS
            || unit.state.starts_with("failed")
        {
            return Err(failure);
        }
        if !active {
            return Ok(Some(looping.into()));
        }
    }

    Ok(reports(cx, host, handle).await)
}

/// Returns what the API does not show yet for the new kubelet: its version, a renewed lease, or the condition Ready.
pub async fn reports(cx: &Context, host: &Host, handle: &Value) -> HealthProblem {
    let report = unreported(cx, &host.name, handle).await;
    // While apiservers restart, they may return any error, including 401 and 403. None of them is a failure.
    report.unwrap_or_else(|failure| Some(failure.reason()))
}

async fn unreported(cx: &Context, name: &str, handle: &Value) -> Result<HealthProblem> {
    let Some(kube) = &cx.ports.kube else { return Ok(None) };
    let known: Handle = handle::read(handle)?;

    let node = api::live_node(kube, name).await?;
    let running = running_version(&node);
    if running.is_none() || running != known.version {
        let version = running.map_or("no version".to_string(), |version| version.to_string());
        return Ok(Some(format!("the kubelet still reports {version}").into()));
    }

    // A node that had no lease is judged by the other signs.
    let renewed = renewed(cx, name).await?;
    if known.lease.is_some() && renewed <= known.lease {
        return Ok(Some("the kubelet has not renewed its lease yet".into()));
    }
    Ok((!node.is_ready()).then(|| "the node is NotReady".into()))
}

/// The state of a unit, as systemd reports it.
struct UnitStatus {
    state: String,
    restarts: u64,
}

impl UnitStatus {
    async fn of(host: &Host, unit: &str) -> Result<UnitStatus> {
        let wanted = "ActiveState,SubState,NRestarts,ExecMainStatus,ActiveEnterTimestamp";
        let output = host.ask(systemd::show(unit, wanted)).await?;
        let mut state = systemd::state(&output);
        let restarts = systemd::property(&output, "NRestarts").parse().unwrap_or(0);
        if restarts > 0 {
            let code = failure::printable(systemd::property(&output, "ExecMainStatus"));
            state = format!("{state}, restarted {restarts} times, last exit code {code}");
        }
        Ok(UnitStatus { state, restarts })
    }
}

/// Returns the version of the file that the unit runs. Packages install /usr/bin/kubelet. If the
/// unit runs another file, this fails, because the new package would have no effect.
async fn installed(host: &Host) -> Result<Version> {
    const PACKAGED: &str = "/usr/bin/kubelet";
    let Some(path) = if_available(of_unit(host, KUBELET, KUBELET).await)? else {
        return version_of(host, KUBELET).await;
    };
    let version = version_of(host, &path).await?;
    if path == PACKAGED {
        return Ok(version);
    }
    match if_available(version_of(host, PACKAGED).await)? {
        Some(packaged) if packaged != version => Err(Failure::last(format!(
            "the {KUBELET} unit on {} runs {path} ({version}), not {PACKAGED} ({packaged})",
            host.name
        ))
        .with_hint(format!(
            "check `systemctl cat {KUBELET}` on the node, and point it to the packaged binary"
        ))),
        Some(_) | None => Ok(version),
    }
}

/// Returns when the kubelet of a node has renewed its lease last. Returns `None` if there is no lease, or no API.
async fn renewed(cx: &Context, node: &str) -> Result<Option<Timestamp>> {
    let Some(kube) = &cx.ports.kube else { return Ok(None) };
    let lease = api::find_in::<Lease>(&format!("read the lease of {node}"), kube, LEASES, node).await?;
    Ok(lease.and_then(|lease| lease.spec?.renew_time).map(|time| api_time::convert(time.0)))
}

/// Returns the version that the kubelet of a node reports.
pub fn running_version(node: &LiveNode) -> Option<Version> {
    node.kubelet_version.parse().ok()
}

#[cfg(test)]
mod tests {
    #[tokio::test]
    async fn reports_a_unit_that_runs_another_file() {
        use crate::testing::fixture::Fixture;
        let show = "systemctl show kubelet -p ExecStart";
        let runs = |path: &str| {
            Fixture::default()
                .says(show, &format!("ExecStart={{ path={path} ; argv[]={path} ; ignore_errors=no }}\n"))
                .says("/usr/local/bin/kubelet --version", "Kubernetes v1.33.4\n")
                .says("/usr/bin/kubelet --version", "Kubernetes v1.34.2\n")
        };
        let installed = async |fixture: Fixture| {
            let found = super::installed(&super::Host::of(&fixture.step(&[])).unwrap()).await;
            found.map(|version| version.to_string()).map_err(|failure| failure.message)
        };
        assert_eq!(installed(runs("/usr/bin/kubelet")).await, Ok("v1.34.2".to_string()));
        let text =
            "the kubelet unit on n1 runs /usr/local/bin/kubelet (v1.33.4), not /usr/bin/kubelet (v1.34.2)";
        assert_eq!(installed(runs("/usr/local/bin/kubelet")).await, Err(text.to_string()));
    }

    #[test]
    fn computes_the_start_time_from_the_boot() {
        let said =
            |start: &str| format!("1800000000\n500.25 900.00\nActiveEnterTimestampMonotonic={start}\n");
        assert_eq!(systemd::times(&said("490250000")), Some((1_800_000_000, 1_799_999_990)));
        assert_eq!(systemd::times(&said("0")), None);
        assert_eq!(systemd::times("sh: 1: systemctl: not found"), None);
    }

    use super::*;
    use crate::testing::fixture::{self, Fixture, perform};

    const SHOW: &str =
        "systemctl show kubelet -p ActiveState,SubState,NRestarts,ExecMainStatus,ActiveEnterTimestamp";
    const RUNS: &str = "ActiveState=active\nSubState=running\nNRestarts=0\nExecMainStatus=0\n";
    const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/n1";

    #[tokio::test]
    async fn an_old_process_that_ends_is_no_crash() {
        let fixture = Fixture::default()
            .ends("systemctl is-active kubelet", 3, "deactivating\n", "")
            .says(SHOW, "ActiveState=deactivating\nSubState=stop-sigterm\nNRestarts=0\n");
        let cx = fixture.step(&[]);
        let problem = waits_for(&cx, &Host::of(&cx).unwrap(), &Value::None, KUBELET).await.unwrap();
        assert_eq!(problem.as_deref(), Some("waiting for kubelet on n1 to stop"));
    }

    fn node() -> Fixture {
        let fixture = Fixture::default()
            .says("kubelet --version", "Kubernetes v1.34.4\n")
            .says("systemctl is-active kubelet", "active\n")
            .says(SHOW, RUNS);
        fixture.cluster.node("n1", "v1.33.4", false);
        fixture
    }

    async fn restarted(fixture: &Fixture, cx: &Context) -> Value {
        let Ok(Progress::Pending { handle, .. }) = RestartKubelet.start(cx, &Value::None).await else {
            panic!()
        };
        fixture.sent();
        handle
    }

    async fn reason(cx: &Context, handle: &Value) -> String {
        match RestartKubelet.poll(cx, handle).await.unwrap() {
            Progress::Noted(note) => panic!("{note}"),
            Progress::Pending { reason, .. } => reason.to_string(),
            Progress::Done(value) => format!("done: {value}"),
        }
    }

    #[tokio::test]
    async fn the_version_alone_does_not_prove_that_a_kubelet_is_current() {
        let fixture = node();
        fixture.cluster.node("n1", "v1.34.4", false);
        let Ok(Check::Needs { current, .. }) = RestartKubelet.check(&fixture.step(&[])).await else {
            panic!()
        };
        assert_eq!(current, "systemd reports no start time for kubelet");
    }

    #[tokio::test]
    async fn restarts_a_current_kubelet_whose_settings_have_changed() {
        let fixture = node();
        fixture.cluster.node("n1", "v1.34.4", false);
        let cx = Context { has_new_settings: true, ..fixture.step(&[]) };
        assert_eq!(RestartKubelet.check(&cx).await, Ok(needs("", "new settings")));
    }

    #[tokio::test]
    async fn waits_for_the_version_and_a_new_lease() {
        let fixture = node();
        let cx = fixture.step(&[]);
        let handle = restarted(&fixture, &cx).await;
        assert_eq!(reason(&cx, &handle).await, "the kubelet still reports v1.33.4");
        fixture.cluster.node("n1", "v1.34.4", false);
        assert_eq!(reason(&cx, &handle).await, "the kubelet has not renewed its lease yet");
        fixture.cluster.lease("kube-node-lease", "n1", "2026-11-21T12:00:05.000000Z");
        fixture.cluster.down(true);
        assert!(reason(&cx, &handle).await.contains("the API server is unreachable"));
        fixture.cluster.down(false);
        assert_eq!(reason(&cx, &handle).await, "done: v1.34.4");
        assert!(fixture.cluster.get(LEASE).is_object());
    }

    #[tokio::test]
    async fn waits_longer_on_a_control_plane_node() {
        for (control_plane, settles) in [(false, SETTLE), (true, SETTLE_STATIC_PODS)] {
            let fixture = node();
            let mut cx = fixture.step(&[]);
            fixture::node(&mut cx).control_plane = control_plane;
            let handle = restarted(&fixture, &cx).await;
            fixture.cluster.node("n1", "v1.34.4", control_plane);
            fixture.cluster.lease("kube-node-lease", "n1", "2026-11-21T12:00:05.000000Z");
            let before = cx.ports.clock.now();
            assert_eq!(reason(&cx, &handle).await, "done: v1.34.4");
            assert_eq!(cx.ports.clock.now() - before, settles);
        }
    }

    #[tokio::test]
    async fn a_rollback_waits_for_the_old_version_but_not_forever() {
        let fixture = node();
        let cx = fixture.step(&[]);
        let host = Host::of(&cx).unwrap();
        for (version, lasts) in [("v1.33.4", Duration::ZERO), ("v1.32.8", ROLLBACK_TIMEOUT)] {
            let before = cx.ports.clock.now();
            wait_for_version(&cx, &host, version.parse().ok()).await;
            assert_eq!(cx.ports.clock.now() - before, lasts);
        }
    }

    #[tokio::test]
    async fn an_unknown_flag_is_final_and_shows_the_journal() {
        let loops = "ActiveState=activating\nSubState=auto-restart\nNRestarts=1\nExecMainStatus=1\n";
        let fixture = Fixture::default()
            .says("kubelet --version", "Kubernetes v1.34.4\n")
            .ends("systemctl is-active kubelet", 3, "activating\n", "")
            .says(SHOW, loops)
            .says(
                "journalctl -u kubelet -n 1000 --no-pager -o cat",
                "E1121 \"command failed\" err=\"failed to parse kubelet flag: unknown flag: --container-runtime\"\n",
            );
        fixture.cluster.node("n1", "v1.33.4", false);
        let failure = perform(&RestartKubelet, &fixture.step(&[])).await.unwrap_err();
        assert_eq!(failure.class, FailureClass::Final);
        assert!(failure.output.contains("--container-runtime"), "{failure:?}");
    }
}
