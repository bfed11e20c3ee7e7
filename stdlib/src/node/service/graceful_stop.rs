//! Restarts the kubelet of a control plane node after a graceful stop of its static pods. A kubelet of another minor version
//! computes new UIDs for them, and kills the old ones within two seconds, together with their open requests.
//! kubernetes/kubernetes: pkg/kubelet/kubelet_pods.go, `HandlePodCleanups`.
//!
//! The commands run as one transient unit on the node, and the last one starts the kubelet. So the kubelet also starts if a
//! stop fails, or if kup crashes.

use dsl::value::Version;
use engine::problem::Failure;
use runtime::action::Context;
use runtime::failed_read::{OrLog, retried};
use runtime::port::Command;

use super::vip_holders::ControlPlaneEndpoint;
use super::{has_other_server, member_list, peers};
use crate::api;
use crate::args::{KubeletRestartArgs, VerbArgs};
use crate::components::shutdown;
use crate::health::probe;
use crate::host::flags::Flags;
use crate::host::quote::in_one_shell;
use crate::host::{Host, background, containers, failure};
use crate::node::restart_kubelet::running_version;
use crate::verb::Result;
use crate::workloads::decide_alone;

pub(crate) const UNIT: &str = "kup-restart-kubelet.service";

/// The file which records that kup has stopped the kubelet. A reboot removes it, and starts the kubelet.
pub(crate) const MARK: &str = "/run/kup/kubelet-stopped";

/// The static pods in the order in which they stop: each one before those that it needs.
const ORDER: [&str; 4] = ["kube-scheduler", "kube-controller-manager", "kube-apiserver", "etcd"];

/// How many seconds a component has for its open requests. An API server also waits for its watches, which never end, and etcd
/// waits seven seconds for them.
const GRACE: u64 = 5;
const ETCD_GRACE: u64 = 30;

/// Returns whether a kubelet of this version would kill the static pods of a host, and the cluster has other servers.
pub(crate) async fn is_wanted(cx: &Context, host: &Host, next: &Version) -> Result<bool> {
    let has_static_pods = host.node.as_ref().is_some_and(|node| node.apiserver.is_some());
    if !has_static_pods || !has_other_server(cx, host) || !KubeletRestartArgs::of(cx)?.stops_gracefully {
        return Ok(false);
    }
    let running = running_version(&api::live_node(&api::client(&cx.ports)?, &host.name).await?);
    Ok(running.is_some_and(|running| running.minor() != next.minor()))
}

/// Returns whether the API works without the static pods of a host. They stay stopped if the new kubelet does not start, while
/// a plain restart would leave them alone.
async fn can_others_serve(cx: &Context, host: &Host, flags: &Flags) -> Result<bool> {
    let others = peers::in_service(cx, host).await;
    if others.is_empty() || !peers::keep_quorum(host, &others).await? {
        return Ok(false);
    }
    match ControlPlaneEndpoint::of(cx, host).await? {
        Some(endpoint) => Ok(!endpoint.is_server_of(host, flags).await?),
        None => Ok(true),
    }
}

/// Starts the unit, unless an earlier process has started it. Returns false if the cluster cannot spare the static pods.
pub(crate) async fn begin(cx: &Context, host: &Host) -> Result<bool> {
    if is_running(host).await? {
        return Ok(true);
    }
    let flags = probe::manifest_flags(host).await.map_err(|error| failure::shell(&error))?;
    let _lock = decide_alone(cx).await;
    if retried(&cx.ports, || can_others_serve(cx, host, &flags)).await.or_log() != Some(true) {
        return Ok(false);
    }

    let systemctl = |verb: &str| ["systemctl", verb, "kubelet"].map(String::from).to_vec();
    let mut commands = vec![systemctl("stop")];
    for pod in ORDER {
        let grace = match pod {
            "etcd" => ETCD_GRACE,
            "kube-apiserver" => GRACE + shutdown::shutdown_time(&flags).as_secs(),
            _ => GRACE,
        };
        if let Some(container) = containers::container(host, pod).await? {
            commands.extend(container.stop_and_wait(&grace.to_string()));
        }
    }
    commands.extend(member_list::prepare_removal(host).await?);
    commands.push(systemctl("start"));
    commands.push(["rm", "-f", MARK].map(String::from).to_vec());

    host.make_folder(background::FOLDER).await?;
    host.write(MARK, "kup has stopped the kubelet\n", 0o600).await?;
    let run = ["systemd-run", &format!("--unit={UNIT}"), "--collect", "-q", "--"].map(String::from);
    host.ask(Command::change(run.into_iter().chain(in_one_shell(&commands, ";")?.argv))).await.map(|_| true)
}

/// Starts a kubelet whose unit has ended too early.
pub(crate) async fn start_kubelet(host: &Host) -> Result<()> {
    host.change(&["systemctl", "start", "kubelet"]).await?;
    host.change(&["rm", "-f", MARK]).await
}

/// Returns whether the unit still stops the pods.
pub(crate) async fn is_running(host: &Host) -> Result<bool> {
    Ok(host.run(Command::read(["systemctl", "is-active", UNIT])).await?.ok())
}

/// Adds to the failure of a new kubelet that the control plane of its node is down too.
pub(crate) async fn with_stopped_pods(cx: &Context, host: &Host, mut failure: Failure) -> Failure {
    let has_static_pods = host.node.as_ref().is_some_and(|node| node.apiserver.is_some());
    if !has_static_pods || !has_other_server(cx, host) {
        return failure;
    }
    match containers::container(host, "kube-apiserver").await {
        Ok(None) => {
            failure.add_remark("its static pods cannot start without a kubelet");
            failure
        }
        Ok(Some(_)) | Err(_) => failure,
    }
}
