//! Upgrades etcd after the API server, on a node whose API server gets the list of all members in the same upgrade. kubeadm
//! would begin with etcd. The old API server would then hang, and so would the kubelet, which asks it before it starts the new etcd.
//! <https://github.com/kubernetes/kubeadm/issues/2991>, <https://github.com/kubernetes/kubernetes/issues/139502>
//!
//! Between the two commands, the node looks upgraded. So a file on the node says that etcd is still missing.

use crate::components::component::SERVER;
use crate::host::quote::in_one_shell;
use crate::kubeadm::options::{KEEP_ETCD, Options};
use crate::kubeadm::smooth::ServerChange;
use crate::kubeadm::{etcd_servers, expected_pod};
use crate::verb::*;

const MARK: &str = "/var/lib/kup/etcd-is-last";

/// kubeadm renews these only if the same command changes the manifest of etcd or that of the API server. etcd reads them for
/// each new connection. <https://github.com/kubernetes/kubernetes/pull/124688>
const CERTIFICATES: [&str; 3] = ["etcd-server", "etcd-peer", "etcd-healthcheck-client"];

/// Returns whether the API server of a host can have other members than its own.
fn applies(host: &Host, cluster: &Json) -> bool {
    let is_stacked = host.node.as_ref().is_some_and(|node| node.stacked());
    is_stacked && expected_pod::given(SERVER, cluster).contains_key(etcd_servers::FLAG)
}

/// Returns whether an upgrade of a host has ended before its etcd.
pub(crate) async fn is_unfinished(host: &Host, cluster: &Json) -> Result<bool> {
    Ok(applies(host, cluster) && host.read(MARK).await?.is_some())
}

/// Returns the command that upgrades a node. `upgrade` is the usual command of kubeadm.
pub(crate) async fn command(
    host: &Host,
    options: &Options,
    cluster: &Json,
    mut upgrade: Vec<String>,
) -> Result<Command> {
    let is_last = !options.emulate
        && applies(host, cluster)
        && (is_unfinished(host, cluster).await?
            || ServerChange::of(host, options, cluster).await?.gains_members());
    if !is_last {
        return Ok(Command::change(upgrade));
    }
    host.write_private(MARK, "kubeadm has not upgraded etcd yet\n").await?;
    let kubeadm = |words: &[&str]| ["kubeadm"].iter().chain(words).map(|word| (*word).to_string()).collect();
    let mut etcd: Vec<String> = kubeadm(&["upgrade", "node", "phase", "control-plane"]);
    etcd.extend(options.patches_option());
    upgrade.push(KEEP_ETCD.to_string());
    let mut commands = vec![upgrade];
    commands.extend(CERTIFICATES.map(|name| kubeadm(&["certs", "renew", name])));
    commands.push(etcd);
    in_one_shell(&commands, "&&")
}

/// Records that kubeadm has upgraded all static pods of a host.
pub(crate) async fn finish(host: &Host) -> Result<()> {
    if host.read(MARK).await?.is_none() {
        return Ok(());
    }
    host.change(&["rm", "-f", MARK]).await
}
