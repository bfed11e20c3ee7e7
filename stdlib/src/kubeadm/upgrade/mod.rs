//! Upgrades a cluster (`kubeadm.kup`). The verbs share this code, which reads the versions of a control plane node and runs
//! kubeadm as a detached command.

use std::time::Duration;

use dsl::value::{Minor, Value, Version};
use engine::problem::{Advice, Failure, FailureClass, Remedy, RootCause};
use k8s_openapi::api::core::v1::Pod;
use runtime::action::{Context, Progress, Verb, verb};
use runtime::failed_read::{OrLog, retried};
use runtime::port::{Command, Output};

use crate::args::{KubeadmApplyArgs, VerbArgs};
use crate::checks::check;
use crate::components::configuration::CLUSTER;
use crate::components::etcd::cluster::EtcdClient;
use crate::host::background::{self, UnitState};
use crate::host::log_cause::{decisive_line, quoted};
use crate::host::{Host, failure, pod_log, unit_log};
use crate::kubeadm::edits::{flags_file, kubelet_configuration};
use crate::kubeadm::options::{self, KubeadmOptions, UpgradeCommand};
use crate::kubeadm::warnings::{self, KeepWarnings};
use crate::kubeadm::{emulation, installer};
use crate::node::service::closed_port::{self, ClosedPort};
use crate::node::service::old_server::{self, OldServer};
use crate::packages::files::{self, BySource};
use crate::verb::Result;
use crate::{api, scripts};

pub(crate) mod addons;
mod ask_binaries;
mod ask_kubelet;
mod ask_preflight;
mod certs_renew;
mod check_rollback_window;
pub(super) mod download_images;
mod download_packages;
pub(crate) mod edited_addons;
mod etcd_last;
mod etcd_patch;
pub(crate) mod graceful_shutdown;
mod new_pods;
mod unchanged_node;
mod upgrade_apply;
mod upgrade_node;
mod upgrade_plan;
mod wait_renewal;

/// The components whose image tags are the version of Kubernetes. etcd has a different version.
const VERSIONED: [&str; 3] = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"];

/// The phase of kubeadm that writes the DaemonSet kube-proxy and its configuration.
const PROXY_PHASE: &str = "addon/kube-proxy";

/// Returns the actions of the native verbs.
pub(super) fn verbs() -> Vec<Verb> {
    vec![
        check("check rollback window", |cx| Box::pin(check_rollback_window::check(cx))),
        verb(
            "download packages",
            ask_binaries::ThenAskBinaries(BySource {
                packages: download_packages::DownloadPackages,
                files: files::DownloadFiles,
            }),
        ),
        verb("download images", download_images::DownloadImages),
        check("check etcd patch", |cx| Box::pin(etcd_patch::check(cx))),
        verb("download etcd patch", etcd_patch::DownloadPatch),
        verb("patch etcd member", etcd_patch::PatchMember),
        verb("kubeadm upgrade plan", upgrade_plan::KubeadmPlan),
        verb("kubeadm upgrade apply", upgrade_apply::KubeadmApply),
        verb("kubeadm upgrade node", upgrade_node::KubeadmNode),
        verb("certs renew", KeepWarnings(certs_renew::CertsRenew)),
        verb("wait renewal", wait_renewal::WaitRenewal),
    ]
}

/// More attempts than a step has, even if its run was resumed several times.
const MOST_ATTEMPTS: u32 = 16;

/// A static pod of a control plane node.
pub(crate) struct ControlPlanePod {
    /// The name of the component, e.g. `kube-apiserver`.
    pub(crate) name: String,
    /// The node on which it runs.
    pub(crate) node: Option<String>,
    /// The version in the image tag, if it is a version of Kubernetes.
    pub(crate) version: Option<Version>,
    /// The minor version that it emulates, if it has a flag for this.
    pub(crate) emulates: Option<Minor>,
    /// Whether the pod is Ready.
    pub(crate) ready: bool,
    /// The hash that the kubelet computes from the manifest.
    pub(crate) hash: String,
}

/// Returns the static pods of all control plane nodes.
pub(crate) async fn static_pods(kube: &kube::Client) -> Result<Vec<ControlPlanePod>> {
    let component = |pod: &Pod| {
        let name = api::component(pod)?;
        Some(ControlPlanePod {
            name: name.to_string(),
            node: api::node_name(pod).map(str::to_string),
            version: api::image_version(pod, name),
            emulates: emulation::of_pod(pod, name),
            ready: api::is_ready(pod),
            hash: api::annotation(&pod.metadata, "kubernetes.io/config.hash").unwrap_or_default().to_string(),
        })
    };
    Ok(api::static_pods(kube).await?.iter().filter_map(component).collect())
}

/// Returns the static pods of a node.
pub(crate) async fn components(kube: &kube::Client, node: &str) -> Result<Vec<ControlPlanePod>> {
    Ok(static_pods(kube).await?.into_iter().filter(|pod| pod.node.as_deref() == Some(node)).collect())
}

/// Returns why the control plane of a node is not completely at the target version, or `None` if it
/// is. Add-ons that kubeadm skips are ignored. Only an upgrade with `emulate=true` may leave components that emulate
/// an older minor version.
pub(crate) async fn lacks(
    cx: &Context,
    host: &Host,
    target: &Version,
    options: &KubeadmOptions,
) -> Result<Option<String>> {
    match node_lacks(cx, host, target, options).await? {
        None => old_proxy(&api::client(&cx.ports)?, &host.name, target, options).await,
        lacks => Ok(lacks),
    }
}

/// Does the same as [`lacks`], without the objects of the cluster.
pub(super) async fn node_lacks(
    cx: &Context,
    host: &Host,
    target: &Version,
    options: &KubeadmOptions,
) -> Result<Option<String>> {
    let kube = api::client(&cx.ports)?;
    if let Some(lacks) = pods_lack(&kube, &host.name, target, options).await? {
        return Ok(Some(lacks));
    }
    let cluster = CLUSTER.read(&kube).await?.value;
    if !options.emulate && etcd_last::is_unfinished(host).await? {
        return Ok(Some("etcd is not upgraded yet".to_string()));
    }
    let lacks_flags =
        options.graceful_shutdown && graceful_shutdown::is_missing(cx, host, options, &cluster).await?;
    Ok(lacks_flags.then(|| NOT_GRACEFUL.to_string()))
}

/// The state of a node that has the version of the cluster, and only lacks flags.
pub(super) const NOT_GRACEFUL: &str = "without the `graceful_shutdown` flags";

/// Does the same for all that the API shows.
async fn pods_lack(
    kube: &kube::Client,
    node: &str,
    target: &Version,
    options: &KubeadmOptions,
) -> Result<Option<String>> {
    let components = components(kube, node).await?;
    for name in VERSIONED {
        let lacks = match components.iter().find(|component| component.name == name) {
            None => format!("no {name}"),
            Some(ControlPlanePod { version: None, .. }) => format!("{name} with a custom image"),
            Some(ControlPlanePod { version: Some(other), .. }) if other != target => {
                format!("{name} {other}")
            }
            Some(ControlPlanePod { emulates: Some(old), .. })
                if !options.emulate && *old < target.minor() =>
            {
                format!("{name} emulating {old}")
            }
            Some(ControlPlanePod { ready: false, .. }) => format!("{name} is not Ready"),
            Some(_) => continue,
        };
        return Ok(Some(lacks));
    }
    if components.iter().any(|component| !component.ready) {
        return Ok(Some("etcd is not Ready".to_string()));
    }
    Ok(None)
}

/// Returns the version of kube-proxy if it is old. kubeadm upgrades it last, together with the last control plane node.
async fn old_proxy(
    kube: &kube::Client,
    node: &str,
    target: &Version,
    options: &KubeadmOptions,
) -> Result<Option<String>> {
    if !options.skips(PROXY_PHASE)
        && is_last(kube, node, target).await?
        && let Some(image) = api::proxy_image(kube).await?
        && let Some(proxy) = api::tag(&image).and_then(|tag| tag.parse::<Version>().ok())
        && proxy != *target
    {
        return Ok(Some(format!("kube-proxy {proxy}")));
    }
    Ok(None)
}

/// Returns whether the apiservers of all other nodes run the target version.
async fn is_last(kube: &kube::Client, node: &str, target: &Version) -> Result<bool> {
    let is_other_server =
        |pod: &&ControlPlanePod| pod.name == "kube-apiserver" && pod.node.as_deref() != Some(node);
    let is_upgraded = |pod: &ControlPlanePod| {
        pod.version.as_ref() == Some(target) && pod.emulates.is_none_or(|old| old >= target.minor())
    };
    Ok(static_pods(kube).await?.iter().filter(is_other_server).all(is_upgraded))
}

/// Puts the minor version that the new components emulate into the ClusterConfiguration. Without `emulate=true`, it removes
/// this version, so that no later upgrade keeps it. Also adds the flags of `graceful_shutdown=true`, and the phases that kubeadm must
/// skip on this node.
pub(crate) async fn prepare(
    cx: &Context,
    host: &Host,
    target: &Version,
    options: &mut KubeadmOptions,
) -> Result<()> {
    let kube = api::client(&cx.ports)?;
    emulation::configure(&kube, options.emulate.then(|| emulation::before(target)), &cx.run_id).await?;
    if options.graceful_shutdown {
        graceful_shutdown::configure(cx, options).await?;
    }
    // kube-proxy must not be newer than the version that an apiserver emulates, but kubeadm only looks at the images.
    let is_older = |minor: Minor| minor < target.minor();
    let servers = emulation::servers(&kube).await?;
    if servers.iter().any(|server| server.node != host.name && server.emulates.is_some_and(is_older)) {
        options.skip("addon");
    }
    addons::spare(&kube, target, options).await?;
    edited_addons::keep(cx, host, target, options).await
}

/// Ends the upgrade of a control plane node with what kubeadm has left out.
async fn finish(cx: &Context, host: &Host) -> Result<()> {
    let options = KubeadmOptions::of(cx)?;
    if !host.is_control_plane() || options.emulate {
        return Ok(());
    }
    etcd_last::finish(host).await?;

    // A failed attempt would run kubeadm again.
    let rest = || async {
        let kube = api::client(&cx.ports)?;
        let target = configured(&kube).await?;
        installer::record_version(cx, host, &target).await?;
        if is_last(&kube, &host.name, &target).await? {
            edited_addons::upgrade_images(cx, host, &target, &options).await?;
        }
        Ok(())
    };
    retried(&cx.ports, rest).await
}

/// Returns the version in the ClusterConfiguration.
pub(crate) async fn configured(kube: &kube::Client) -> Result<Version> {
    let missing = || Failure::last("ConfigMap kube-system/kubeadm-config has no Kubernetes version");
    CLUSTER.read(kube).await?.version().ok_or_else(missing)
}

/// Returns the version of the kubeadm on a host's PATH.
pub(crate) async fn installed(host: &Host) -> Result<Version> {
    let said = host.ask(Command::read(["kubeadm", "version", "-o", "short"])).await?;
    said.trim().parse().map_err(|error| failure::unreadable("kubeadm version", error, &said))
}

/// Returns whether a kubeadm version can upgrade to the target.
pub(crate) fn can_upgrade(kubeadm: &Version, target: &Version) -> bool {
    kubeadm.minor() == target.minor() && kubeadm.release() >= target.release()
}

/// Checks that the installed kubeadm can upgrade to the target.
pub(crate) async fn fits(host: &Host, target: &Version) -> Result<()> {
    let found = installed(host).await?;
    if can_upgrade(&found, target) {
        return Ok(());
    }
    let text = format!("kubeadm on {} is {found}, not {target}", host.name);
    let hint = format!(
        "add `install kubeadm version={target}` before this step, or check which kubeadm comes first on the PATH"
    );
    Err(Failure::last(text).with_hint(hint))
}

impl UpgradeCommand {
    /// Starts kubeadm as a detached command.
    pub(crate) async fn begin(
        self,
        cx: &Context,
        host: &Host,
        target: &Version,
        options: &KubeadmOptions,
        words: Vec<String>,
    ) -> Result<Progress> {
        if !options.skips("kubelet-config") {
            kubelet_configuration::protect(cx, host, options.patches.as_deref()).await?;
        }
        if !options.skips("kubelet-config") || !options.skips("post-upgrade") {
            flags_file::keep(cx, host, target).await?;
        }

        let what = format!("`{}`", self.words());
        let argv: Vec<String> = self.words().split(' ').map(str::to_string).chain(words).collect();
        if !host.is_control_plane() {
            return background::start(cx, host, &Command::change(argv), &what).await;
        }
        let cluster = CLUSTER.read(&api::client(&cx.ports)?).await?.value;
        let command = etcd_last::command(cx, host, options, &cluster, argv).await?;
        let old = OldServer::find(cx, host).await;
        let port = match self {
            UpgradeCommand::Apply => ClosedPort::find(cx, host, &KubeadmApplyArgs::of(cx)?).await,
            UpgradeCommand::Node => None,
        };

        let mut handle = background::begin(cx, host, &command).await?;
        if let Some(port) = port {
            handle = port.begin(host, &background::unit_name(cx, &handle)?, &handle).await;
        }
        let handle = old.map_or_else(|| handle.clone(), |old| old.add_to(&handle));
        Ok(background::started(cx, &handle, host, &what))
    }

    /// Polls kubeadm. Only the exit code decides whether it failed; its output determines the kind of failure. `result` is the
    /// result of the step.
    pub(crate) async fn follow(self, cx: &Context, handle: &Value, result: Value) -> Result<Progress> {
        let host = &Host::of(cx)?;
        let what = &format!("`{}`", self.words());
        unit_log::log_on_failure(host, "kubelet");
        if new_pods::are_awaited(handle)? {
            return Ok(warnings::add(
                new_pods::poll(cx, host, handle, result).await?,
                warnings::kept(handle),
            ));
        }

        let unit = background::poll(cx, host, handle, what).await;
        let handle = &closed_port::verify_open(host, handle, matches!(unit, Ok(UnitState::Ended(_)))).await?;
        match unit {
            Ok(UnitState::Ended(output)) if output.ok() => {
                finish(cx, host).await?;
                Ok(warnings::add(new_pods::poll(cx, host, handle, result).await?, warnings::of(cx, output)))
            }
            Ok(UnitState::Ended(output)) => {
                // The cause is truncated, so it is masked before.
                let masked = cx.secrets.mask_output(output.clone());
                let failure = with_cause(failure::classify_work(what, &output), what, &masked);
                let said = failure::said(&output);
                let failure = with_lost_member(cx, host, failure, &said).await;
                let failure = with_etcd_log(host, failure, &said).await;
                let mut failure = with_component_log(host, failure, &said).await;
                // With another exit code, kubeadm was killed or has crashed.
                if output.code == 1 {
                    failure = unchanged_node::judge(cx, host, handle, failure).await;
                }
                let again = is_preflight(&said) || is_repeatable(&said);
                Err(if again { failure } else { at_most_one_rerun(cx, host, self, failure) })
            }
            Ok(UnitState::Away) => Ok(background::pending(cx, handle, host, what, &UnitState::Away)),
            Ok(unit @ UnitState::Runs(_)) => {
                let handle = old_server::end_if_closed(cx, host, handle).await;
                Ok(background::pending(cx, &handle, host, what, &unit))
            }
            Err(failure) => Err(at_most_one_rerun(cx, host, self, failure)),
        }
    }
}

/// Waits until kubeadm has ended on a node. If kup was killed when it started kubeadm, an undo can begin before that.
pub(crate) async fn wait_for_end(cx: &Context, host: &Host) -> Result<()> {
    // An undo does not know the number of the attempt.
    let all = Context { attempt: MOST_ATTEMPTS, ..cx.clone() };
    let Some(handle) = background::find(&all, host).await? else { return Ok(()) };
    while !matches!(background::poll(cx, host, &handle, "`kubeadm upgrade`").await?, UnitState::Ended(_)) {
        cx.ports.clock.sleep(Duration::from_secs(2)).await;
    }
    Ok(())
}

/// Adds the name of the lost control plane node to a failure. kubeadm only knows the address of its etcd member.
async fn with_lost_member(cx: &Context, host: &Host, failure: Failure, said: &str) -> Failure {
    if !said.contains("etcd") || host.node.as_ref().is_none_or(|node| !node.etcd) {
        return failure;
    }
    let look = async {
        let etcd = EtcdClient::on(host).await?;
        let members = etcd.members().await?;
        etcd.unhealthy_members(&members).await
    };
    // If this etcd member does not answer either, nothing is known about the others.
    let Some(sick) = look.await.or_log() else { return failure };
    let is_other_node = |name: &&String| cx.inventory.nodes.contains_key(*name) && **name != host.name;
    let Some(name) = sick.iter().map(|sick| &sick.name).find(is_other_node) else { return failure };
    let message = format!("{}; the etcd member on {name} is unreachable", failure.message);
    let patches = options::patches(cx).ok().flatten();
    let mut set = vec![("old", name.as_str()), ("gone", "true")];
    set.extend(patches.map(|folder| ("patches", folder)));
    let text = format!(
        "bring {name} back, then resume the run; if its machine is lost, make sure that it is powered off, and replace it: "
    );
    let hint = Advice::new(&text, Remedy::run("std/node-replace", &set), "");
    // The member of a lost node does not come back by itself.
    Failure { message, hint, busy: false, ..failure }.blaming(RootCause::node(name))
}

/// kubeadm prints this if the only member of etcd does not start. Without etcd, the API cannot show the new pod.
const ONLY_ETCD: &str = "hash for component etcd ";

/// Adds the cause from the log of the new etcd, if kubeadm has restored the old one. The kubelet deletes this log about a minute
/// later.
async fn with_etcd_log(host: &Host, failure: Failure, said: &str) -> Failure {
    let is_unexplained = said.contains("local etcd cluster") && failure.hint.is_empty();
    if !is_unexplained && !said.contains(ONLY_ETCD) {
        return failure;
    }
    let found = host.run(Command::read(scripts::ETCD_LOG.argv(&[])).as_root()).await;
    let found = found.or_log().map(|output| output.stdout).unwrap_or_default();
    if let Some(known) = failure::known(&found) {
        // kubeadm would stop etcd for some minutes again, and fail in the same way.
        let class = if known.class == FailureClass::Final { FailureClass::Final } else { failure.class };
        return Failure { class, ..failure }
            .because(known.message.as_str())
            .because(quoted(decisive_line(&found)))
            .with_hint(known.advice());
    }
    failure.because(pod_log::of_component(host, "etcd").await).with_hint(format!(
        "check all etcd members; the new etcd's log stays in /var/log/pods on {} for about a minute",
        host.name
    ))
}

/// Adds the cause from the log of a new component that has not started. kubeadm only reports that it has waited in vain.
async fn with_component_log(host: &Host, failure: Failure, said: &str) -> Failure {
    // kubeadm upgrades one component at a time, so the last one that it names has failed.
    let components = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"].into_iter();
    let last = components.filter_map(|name| Some((said.rfind(name)?, name))).max();
    let Some((_, name)) =
        last.filter(|_| said.contains("couldn't upgrade control plane") && !said.contains(ONLY_ETCD))
    else {
        return failure;
    };
    match pod_log::of_component(host, name).await {
        error if error.is_empty() => failure,
        error => failure.because(format!("{name} exited")).because(error),
    }
}

/// Returns whether kubeadm failed in its preflight, before it changed anything. Only the output shows this, because the exit code is
/// 1 for every failed phase. kubernetes/kubernetes: cmd/kubeadm/app/cmd/phases/workflow/runner.go, cmd/kubeadm/app/util/error.go.
fn is_preflight(said: &str) -> bool {
    const WORDS: [&str; 2] = ["error execution phase preflight", "[preflight] Some fatal errors occurred"];
    WORDS.iter().any(|words| said.contains(words))
}

/// Returns whether kubeadm can run again as often as necessary: etcd was not ready for its upgrade, or only the kubelet
/// configuration is missing, after the static pods were upgraded.
fn is_repeatable(said: &str) -> bool {
    let known = failure::known(said);
    known.is_some_and(|known| ["etcd-unhealthy", "kubelet-config-forbidden"].contains(&known.name.as_str()))
}

/// Limits the automatic retries of kubeadm on a control plane node to one, not counting failures in
/// its preflight. After that, the user decides whether to continue.
fn at_most_one_rerun(cx: &Context, host: &Host, upgrade: UpgradeCommand, failure: Failure) -> Failure {
    let is_control_plane = upgrade == UpgradeCommand::Apply || host.is_control_plane();
    if !is_control_plane || cx.attempt == 1 || failure.class == FailureClass::Final {
        return failure;
    }
    let hint = Advice::join([&failure.hint, &"kup retries kubeadm only once".into()]);
    Failure { class: FailureClass::Final, hint, ..failure }
}

/// Adds the cause to the message if the table of failures has no entry for the output.
fn with_cause(failure: Failure, what: &str, output: &Output) -> Failure {
    let said = failure::said(output);
    match cause(&said).filter(|_| failure::known(&said).is_none()) {
        Some(cause) => Failure { message: format!("{what}: {cause}"), ..failure },
        None => failure,
    }
}

/// Returns the line with the cause of a failure: a failed preflight check, or else the last error, or else the last problem with etcd.
fn cause(said: &str) -> Option<String> {
    const CHARS: usize = 400;
    let clean = failure::printable(said);
    let is_of_etcd =
        |line: &&str| line.contains("healthcheck etcd") || line.contains("etcd cluster is not healthy");
    let line = decisive_line(&clean).or_else(|| clean.lines().map(str::trim).rfind(is_of_etcd))?;
    Some(line.chars().take(CHARS).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_line_with_the_cause() {
        let preflight = "error: error execution phase preflight: [preflight] Some fatal errors occurred:\n\t[ERROR ControlPlaneNodesReady]: there are NotReady control-planes in the cluster: [cp3]\n[preflight] If you know what you are doing\n";
        let etcd = "[upgrade/etcd] Failed to healthcheck etcd: timeout\nerror: error execution phase control-plane: fatal error rolling back local etcd cluster manifest: timeout\nTo see the stack trace of this error execute with --v=5 or higher\n";
        for (said, wanted) in [
            (
                preflight,
                Some(
                    "[ERROR ControlPlaneNodesReady]: there are NotReady control-planes in the cluster: [cp3]",
                ),
            ),
            (etcd, Some("control-plane: fatal error rolling back local etcd cluster manifest: timeout")),
            ("[upgrade/apply] FATAL: no such thing\n", Some("[upgrade/apply] FATAL: no such thing")),
            ("killed\n", None),
        ] {
            assert_eq!(cause(said).as_deref(), wanted);
        }
        let health = "[upgrade/etcd] Failed to \u{1b}[31mhealthcheck etcd: timeout\nkilled\n";
        assert_eq!(cause(health).as_deref(), Some("[upgrade/etcd] Failed to healthcheck etcd: timeout"));
    }
}
