//! `systemctl`, for the kubelet, for the units that kup creates, and for the services of the user.

use std::time::Duration;

use indoc::{formatdoc, indoc};
use runtime::port::Output;

use super::{containerd, service};
use crate::cli::{ToolArgs, ToolResult, exit, failure, lines, success, unsupported};
use crate::clock;
use crate::node::kubelet::{self, RESTART_SECONDS};
use crate::node::process::{Killed, KnownResult, Process};
use crate::node::{etcd_service, power, rancher, self_built};
use crate::world::node::COPIED_KUBELET;
use crate::world::{Node, SystemdService, UnitState, World, unit};

/// The spellings of the option that selects properties.
const PROPERTY: [&str; 2] = ["-p", "--property"];

const KUBESPRAY_UNIT: &str = indoc! {"
    ExecStart={ path=/usr/local/bin/kubelet ; argv[]=/usr/local/bin/kubelet $KUBELET_ARGS ; }
    EnvironmentFiles=/etc/kubernetes/kubelet.env (ignore_errors=yes)
"};

/// Runs `systemctl`.
pub(super) async fn systemctl(process: &Process, args: &[&str]) -> ToolResult {
    // A rehearsal does not judge the configuration that a user writes, but such a restart can be a repair.
    if let ["restart", "containerd" | "containerd.service"] = args
        && (!process.is_user || process.on(|n| n.runtime_failure.is_some()))
    {
        return containerd::restart(process).await;
    }
    if let Some(output) = user_services(process, &ToolArgs::parse(args, &PROPERTY)).await? {
        return Ok(output);
    }
    let unit = args.last().map_or("", |unit| name(unit));
    let is_etcd = unit == "etcd" && process.on(|n| n.serves_etcd());
    match args {
        ["daemon-reload"] => process.after(200, 500, |_| {}).await,
        ["restart" | "start", _] if unit == "kubelet" => process.after(100, 300, kubelet::restart).await,
        ["stop", _] if unit == "kubelet" => process.after(100, 300, kubelet::stop).await,
        ["restart", "--no-block", _] if process.on(|n| rancher::unit(n)) == Some(unit) => {
            process.after(20, 60, rancher::restart).await
        }
        [verb @ ("start" | "stop" | "restart"), _] if is_etcd => control_etcd(process, verb).await,
        [verb @ ("start" | "stop"), "--no-block", "etcd"] if is_etcd => {
            let up = *verb == "start";
            process.after(20, 60, |p| p.later(2, move |w, name| etcd_service::set_running(w, name, up))).await
        }
        ["restart", "--no-block", _] | ["restart", _] if self_built::restart(process, unit) => {
            process.after(100, 300, |_| {}).await
        }
        ["reboot"] => {
            process.busy(50, 200).await?;
            power::reboot(&process.shared, &process.node);
            // The reboot closes the connection.
            Err(Killed.into())
        }
        ["is-active", flags @ .., _] => {
            let all = process.world(|w| properties(w, &process.node, unit));
            let state = all.lines().find_map(|line| line.strip_prefix("ActiveState="));
            let is_quiet = flags.contains(&"-q") || flags.contains(&"--quiet");
            Ok(exit(if state == Some("active") { 0 } else { 3 }, lines(state.filter(|_| !is_quiet)), ""))
        }
        ["show", rest @ ..] => Ok(show(process, rest)),
        ["stop", _] if process.on(|n| stop(n, unit)) => Ok(success("")),
        // Other units exist, but the simulation does not stop them.
        ["stop", _] if unit.starts_with("kup-") => Err(cannot_stop(unit)),
        ["reset-failed", _] if process.on(|n| reset(n, unit)) => Ok(success("")),
        ["reset-failed", _] => Err(cannot_reset(unit)),
        _ => Err(unsupported("systemctl", args)),
    }
}

/// Returns the name of a unit without `.service`.
pub(super) fn name(unit: &str) -> &str {
    unit.strip_suffix(".service").unwrap_or(unit)
}

/// Starts, stops or restarts the service `etcd`, and waits for it.
async fn control_etcd(process: &Process, verb: &str) -> ToolResult {
    process.busy(500, 1500).await?;
    if verb != "start" {
        process.world(|w| etcd_service::set_running(w, &process.node, false));
    }
    if verb != "stop" {
        process.busy(1000, 2500).await?;
        process.world(|w| etcd_service::set_running(w, &process.node, true));
    }
    Ok(success(""))
}

/// Runs a command for services of the user. Returns `None` if it names other units, or if `properties` has the answer.
async fn user_services(process: &Process, args: &ToolArgs<'_>) -> KnownResult {
    let Some((units, changes)) = service::named(args) else { return Ok(None) };
    // A command line of the user creates the services that it names.
    for unit in units.iter().filter(|_| process.is_user) {
        let is_new_runtime = *unit == "containerd" && process.on(|n| !n.services.contains_key(*unit));
        if is_new_runtime || process.world(|w| properties(w, &process.node, unit)).contains(unit::NOT_FOUND) {
            process
                .on(|n| n.services.insert(unit.to_string(), SystemdService { active: true, enabled: true }));
        }
    }
    let are_services = process.on(|n| units.iter().all(|unit| n.services.contains_key(*unit)));
    if !are_services || matches!(args.words[0], "is-active" | "show") {
        return Ok(None);
    }
    if changes {
        process.sleep(Duration::from_secs(1)).await?;
    }
    Ok(Some(process.on(|n| service::control(n, args, &units))))
}

/// Runs `systemctl show UNIT -p PROPERTIES`.
pub(super) fn show(process: &Process, args: &[&str]) -> Output {
    let args = ToolArgs::parse(args, &PROPERTY);
    let unit = args.words.last().map_or("", |unit| name(unit));
    // A service that exists only because a step names it must not stop a rehearsal as a source of swap.
    let is_installed = || process.on(|n| n.files.exists(&format!("/lib/systemd/system/{unit}.service")));
    if !process.is_user && (unit.contains("swap") || unit.contains("zram")) && !is_installed() {
        return success("");
    }
    let wanted = args.list(&PROPERTY);
    let is_wanted = |line: &&str| {
        args.options.is_empty() || line.split_once('=').is_some_and(|(key, _)| wanted.contains(&key))
    };
    let all = process.world(|w| properties(w, &process.node, unit));
    success(all.split_inclusive('\n').filter(is_wanted).collect::<String>())
}

/// Returns the properties of any unit, one `KEY=VALUE` in each line.
fn properties(world: &World, name: &str, unit: &str) -> String {
    let node = &world.nodes[name];
    if unit == "containerd"
        && let Some(properties) = containerd::properties(node)
    {
        return properties;
    }
    match node.services.get(unit) {
        Some(service) => service.properties(),
        None if unit == "etcd" => etcd_service::properties(world, name),
        None if unit == kubelet_unit(node) && !(node.control_plane && node.outside_cluster) => {
            kubelet_state(node, world.now()) + &kubelet_command(node)
        }
        None => self_built::properties(world, name, unit)
            .unwrap_or_else(|| unit::properties(node.units.get(unit))),
    }
}

/// Returns the name of the unit that runs the kubelet.
pub(super) fn kubelet_unit(node: &Node) -> &'static str {
    rancher::unit(node).unwrap_or("kubelet")
}

/// Returns the properties that describe the process of the kubelet.
fn kubelet_state(node: &Node, now: Duration) -> String {
    let fails = node.kubelet_failure.is_some();
    let (state, pid) = match (node.kubelet_active, fails) {
        (true, _) => (unit::RUNNING, 804),
        (false, true) => (unit::RESTARTING, 0),
        (false, false) => (unit::INACTIVE, 0),
    };
    // systemd restarts a failing unit every ten seconds, without a limit.
    let restarts = if fails { now.saturating_sub(node.kubelet_since).as_secs() / RESTART_SECONDS } else { 0 };
    // systemd keeps the time of the last start of a process that has exited.
    let last_start = node.kubelet_since + Duration::from_secs(restarts * RESTART_SECONDS);
    let started = (node.kubelet_active || fails).then_some(last_start);
    let (time, micros) =
        started.map(|at| (systemd_time(at), clock::since_boot(at).as_micros())).unwrap_or_default();
    let (result, status) = if fails { ("exit-code", 1) } else { ("success", 0) };
    let file_state = if node.kubelet_disabled { "disabled" } else { "enabled" };
    formatdoc! {"
        UnitFileState={file_state}
        Restart=always
        NRestarts={restarts}
        Result={result}
        ExecMainCode={status}
        ExecMainStatus={status}
        {state}
        ActiveEnterTimestamp={time}
        ActiveEnterTimestampMonotonic={micros}
        MainPID={pid}
    "}
}

/// Returns the properties that describe how the kubelet is started.
fn kubelet_command(node: &Node) -> String {
    let role = if node.control_plane { "server" } else { "agent" };
    match rancher::program(node) {
        Some(program) => rancher_command(&format!("{}/{program}", node.rancher_folder()), role),
        None if node.kubespray => KUBESPRAY_UNIT.to_string(),
        None if node.self_built => format!("ExecStart={}\n", self_built::exec_start("kubelet")),
        None if node.files.exists(COPIED_KUBELET) => kubeadm_drop_in(COPIED_KUBELET),
        None => kubeadm_drop_in("/usr/bin/kubelet"),
    }
}

/// Formats a time as systemd does: `Thu 2026-01-01 00:00:01 UTC`.
fn systemd_time(since: Duration) -> String {
    clock::timestamp(since).strftime("%a %Y-%m-%d %H:%M:%S UTC").to_string()
}

/// Stops and unloads a transient unit, unless it has failed. Returns whether the unit existed.
fn stop(node: &mut Node, name: &str) -> bool {
    let Some(unit) = node.units.get(name) else { return false };
    if !matches!(unit.state, UnitState::Failed(_)) {
        unit.task.abort();
        node.units.shift_remove(name);
    }
    true
}

/// Unloads a transient unit that has failed. Returns whether the unit existed.
fn reset(node: &mut Node, unit: &str) -> bool {
    match node.units.get(unit).map(|u| u.state) {
        None => unit == "kubelet",
        Some(UnitState::Failed(_)) => node.units.shift_remove(unit).is_some(),
        Some(UnitState::Running | UnitState::Exited) => true,
    }
}

pub(super) fn not_root() -> Output {
    failure(1, "Failed to connect to bus: Interactive authentication required.\n")
}

fn cannot_stop(unit: &str) -> Output {
    failure(5, format!("Failed to stop {unit}.service: Unit {unit}.service not loaded.\n"))
}

fn cannot_reset(unit: &str) -> Output {
    failure(
        1,
        format!("Failed to reset failed state of unit {unit}.service: Unit {unit}.service not loaded.\n"),
    )
}

fn rancher_command(path: &str, role: &str) -> String {
    format!(
        "ExecStart={{ path={path} ; argv[]={path} {role} ; ignore_errors=no ; pid=0 ; \
         code=(null) ; status=0/0 }}\n"
    )
}

fn kubeadm_drop_in(path: &str) -> String {
    formatdoc! {r#"
        ExecStart={{ path={path} ; argv[]={path} $KUBELET_KUBECONFIG_ARGS $KUBELET_CONFIG_ARGS $KUBELET_KUBEADM_ARGS $KUBELET_EXTRA_ARGS ; ignore_errors=no ; pid=0 ; code=(null) ; status=0/0 }}
        Environment="KUBELET_KUBECONFIG_ARGS=--bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf --kubeconfig=/etc/kubernetes/kubelet.conf" KUBELET_CONFIG_ARGS=--config=/var/lib/kubelet/config.yaml
        EnvironmentFiles=/var/lib/kubelet/kubeadm-flags.env (ignore_errors=yes)
        EnvironmentFiles=/etc/default/kubelet (ignore_errors=yes)
        DropInPaths=/usr/lib/systemd/system/kubelet.service.d/10-kubeadm.conf
    "#}
}
