//! Upgrades etcd after an API server that also uses the other members. kubeadm would begin with etcd. The old API server would
//! then hang, and so would the kubelet, which asks it before it starts the new etcd.
//! <https://github.com/kubernetes/kubeadm/issues/2991>, <https://github.com/kubernetes/kubernetes/issues/139502>
//!
//! The API server gets the other members by a patch, and only for the turn of its node: see [`member_list`].
//!
//! Between the two commands, the node looks upgraded. So a file on the node says that etcd is still missing.

use dsl::value::Version;
use runtime::action::Context;
use runtime::port::Command;
use serde_json::{Value as Json, json};

use crate::args::{self, KubeadmUpgradeArgs, VerbArgs};
use crate::components::component::SERVER;
use crate::host::quote::in_one_shell;
use crate::host::{Host, background};
use crate::kubeadm::options::{KEEP_ETCD, KubeadmOptions};
use crate::kubeadm::patches::KubeadmPatches;
use crate::kubeadm::upgrade::graceful_shutdown::ServerChange;
use crate::kubeadm::{etcd_servers, expected_pod};
use crate::node::service::member_list::{self, PATCHES};
use crate::verb::Result;

/// A copy of the user's patches, because kubeadm takes only one folder. It also reads subfolders, in the order of the alphabet.
/// So kup's patch is first, and does not depend on containers that the user adds.
/// kubernetes/kubernetes: cmd/kubeadm/app/util/patches/patches.go, `getPatchSetsFromPath`.
const USERS_PATCHES: &str = "/run/kup/patches/user";

pub(super) const MARK: &str = "/var/lib/kup/etcd-is-last";

/// kubeadm renews these only if the same command changes the manifest of etcd or that of the API server. etcd reads them for
/// each new connection. <https://github.com/kubernetes/kubernetes/pull/124688>
const CERTIFICATES: [&str; 3] = ["etcd-server", "etcd-peer", "etcd-healthcheck-client"];

fn is_stacked(host: &Host) -> bool {
    host.node.as_ref().is_some_and(|node| node.stacked())
}

/// Returns whether the ClusterConfiguration says which members the API servers use.
fn is_configured(cluster: &Json) -> bool {
    expected_pod::given(SERVER, cluster).contains_key(etcd_servers::FLAG)
}

/// Returns whether an upgrade of a host has ended before its etcd.
pub(crate) async fn is_unfinished(host: &Host) -> Result<bool> {
    Ok(is_stacked(host) && host.read(MARK).await?.is_some())
}

/// Returns whether the list saves time on a host, and replaces no choice of the user.
async fn wants_list(cx: &Context, host: &Host, options: &KubeadmOptions, cluster: &Json) -> Result<bool> {
    let is_local = is_stacked(host) && !cluster["etcd"]["external"].is_object();
    if !KubeadmUpgradeArgs::of(cx)?.lists_members || !is_local || is_configured(cluster) {
        return Ok(false);
    }

    // Only a kubelet of another minor version restarts the API server anyway. Otherwise, the removal of the list would cost a restart.
    let configured = || cluster["kubernetesVersion"].as_str()?.parse::<Version>().ok();
    let target = args::version(cx, "to").ok().or_else(configured);
    let kubelet = host.node.as_ref().and_then(|node| node.kubelet.as_ref());
    if target.zip(kubelet).is_none_or(|(target, kubelet)| target.minor == kubelet.minor) {
        return Ok(false);
    }

    let Some(folder) = &options.patches else { return Ok(true) };
    let patches = KubeadmPatches::read(host, folder).await?;
    Ok(patches.is_some_and(|patches| !patches.sets_flag(SERVER, etcd_servers::FLAG)))
}

/// Returns the command that upgrades a node. `upgrade` is the usual command of kubeadm.
pub(crate) async fn command(
    cx: &Context,
    host: &Host,
    options: &KubeadmOptions,
    cluster: &Json,
    mut upgrade: Vec<String>,
) -> Result<Command> {
    if options.emulate {
        return Ok(Command::change(upgrade));
    }
    let mut list = None;
    if wants_list(cx, host, options, cluster).await? {
        list = member_list::begin(cx, host).await?;
    }
    let is_last = list.is_some()
        || is_unfinished(host).await?
        || (is_stacked(host)
            && is_configured(cluster)
            && ServerChange::of(host, options, cluster).await?.gains_members());
    if !is_last {
        return Ok(Command::change(upgrade));
    }

    let mut commands = Vec::new();
    let mut patches = options.patches_option();
    if let Some(flag) = list {
        commands = prepare_patches(host, options, &flag).await?;
        upgrade.retain(|word| Some(word) != patches.as_ref());
        patches = Some(format!("--patches={PATCHES}"));
        upgrade.extend(patches.clone());
    }

    host.write_private(MARK, "kubeadm has not upgraded etcd yet\n").await?;
    upgrade.push(KEEP_ETCD.to_string());
    commands.push(upgrade);
    commands.extend(CERTIFICATES.map(|name| words(&["kubeadm", "certs", "renew", name])));
    let mut etcd = words(&["kubeadm", "upgrade", "node", "phase", "control-plane"]);
    etcd.extend(patches);
    commands.push(etcd);
    // The command outlives a killed kup. A file that stayed would make the next run upgrade the node again.
    commands.push(words(&["rm", "-f", MARK]));
    in_one_shell(&commands, "&&")
}

/// Writes the patch that adds a flag to the API server. Returns the commands that put the user's patches next to it.
async fn prepare_patches(host: &Host, options: &KubeadmOptions, flag: &str) -> Result<Vec<Vec<String>>> {
    let patch = json!([{ "op": "add", "path": "/spec/containers/0/command/-", "value": flag }]);
    host.make_folder(background::FOLDER).await?;
    host.make_folder(PATCHES).await?;
    host.write(&format!("{PATCHES}/{SERVER}+json.json"), &format!("{patch}\n"), 0o600).await?;

    // The unit makes the copy, because that of an earlier attempt may still read it.
    let mut commands = vec![words(&["rm", "-rf", USERS_PATCHES])];
    if let Some(folder) = &options.patches {
        commands.push(words(&["cp", "-RL", folder.as_str(), USERS_PATCHES]));
    }
    Ok(commands)
}

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_string()).collect()
}

/// Records that kubeadm has upgraded all static pods of a host.
pub(crate) async fn finish(host: &Host) -> Result<()> {
    if host.read(MARK).await?.is_none() {
        return Ok(());
    }
    host.change(&["rm", "-f", MARK]).await
}
