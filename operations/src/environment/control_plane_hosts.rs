//! Finds the control plane nodes of a cluster whose API server is down, for the commands that repair it.

use std::path::Path;

use runtime::address::Address;
use runtime::failed_read::OrLog;
use runtime::port::WITHOUT_API;
use runtime::real::{self, SshOptions};
use stdlib::etcd::origin::SnapshotOrigin;
use stdlib::host::Host;
use stdlib::hosts::{HostEntry, HostRole, ssh_list};
use stdlib::inventory;

use super::read_hosts;
use crate::options::{GlobalOptions, RunOptions};
use crate::record::cluster_identity;
use crate::{Context, Error, Result, shell_word};

const LIST_ALL: &str =
    "`--ssh` must list every control plane node that is up, not a load balancer: `--ssh USER@HOST,USER@HOST`";

/// Returns the hosts of a run with `--no-cluster` and without a hosts file.
pub(super) fn from_option(cx: &Context, ssh: Option<&str>) -> Result<Vec<HostEntry>> {
    let missing = || "`--no-cluster` needs `--hosts FILE`, or the control plane nodes in `--ssh`".to_string();
    ssh.ok_or_else(missing).and_then(ssh_list::parse).map_err(|why| {
        let mut error = Error::usage(why).hint(LIST_ALL);
        error.hints.extend(
            guess(cx, &[]).map(|option| format!("for the cluster in your kubeconfig, try `{option}`")),
        );
        error
    })
}

/// Adds the control plane nodes to each run that a connection error proposes, because that run cannot ask the API for them.
pub(super) fn complete(cx: &Context, mut error: Error) -> Error {
    if error.hints.iter().any(|hint| hint == WITHOUT_API) {
        error.hints.extend(inventory::expiry_hint(&error.message).map(String::from));
    }

    let Some(option) = guess(cx, &[]) else { return error };
    let options = GlobalOptions { cluster: format!(" {option}"), ..GlobalOptions::default() };
    let completed: Vec<String> = error.hints.iter().map(|hint| options.complete_hint(hint)).collect();

    let has_list = completed != error.hints && option.starts_with("--ssh");
    error.hints = completed;
    if has_list { error.hint(LIST_ALL) } else { error }
}

/// Puts the same command with `--no-cluster` first in the hints of an error. One of the command's `files` may be a snapshot that
/// lists the members.
pub(crate) async fn without_api(
    cx: &Context,
    args: &RunOptions,
    files: &[String],
    mut error: Error,
) -> Error {
    let endpoint = real::endpoint_of(&cx.global.connection()).or_log();
    let server = endpoint.as_ref().map(|endpoint| Address(&endpoint.server).without_login());
    let mut recorded = Vec::new();
    for file in files {
        let origin =
            SnapshotOrigin::beside(&Host::local(&real::ports(None, SshOptions::default())), file).await;
        // The members of another cluster's snapshot would lead the command to that cluster.
        if let Some(origin) =
            origin.or_log().flatten().filter(|origin| server.is_some() && origin.server == server)
        {
            recorded.extend(origin.members.into_values());
        }
    }

    let option = guess(cx, &recorded).unwrap_or_else(|| "--ssh USER@HOST,USER@HOST".to_string());
    let words = RunOptions { no_cluster: true, ssh: None, hosts: None, ..args.clone() }.words("run");
    let command = cx.global.complete(&format!("{words} {option}"));
    error.hints.retain(|hint| hint != LIST_ALL);
    error.hints.splice(
        0..0,
        [format!("if the API is down or etcd is lost, use only SSH: `{command}`"), LIST_ALL.to_string()],
    );
    error
}

/// Returns the option that most likely leads to the control plane. It leaves out the workers, which may be down. `recorded` are the
/// destinations in a snapshot.
fn guess(cx: &Context, recorded: &[String]) -> Option<String> {
    let mut destinations = Vec::new();
    if let Some(file) = ssh_list::option(&cx.global.cluster, "--hosts") {
        let mut hosts = read_hosts(Path::new(&file)).unwrap_or_default();
        hosts.retain(|host| host.roles.contains(&HostRole::ControlPlane));
        if hosts.iter().any(|host| host.sudo_password.is_some()) {
            return Some(format!("--hosts {}", shell_word(&file)));
        }
        destinations.extend(hosts.into_iter().map(|host| host.ssh));
    }
    if destinations.is_empty() {
        destinations = from_last_run(cx).unwrap_or_default();
    }
    if destinations.is_empty() {
        destinations = recorded.to_vec();
    }
    if destinations.is_empty() {
        destinations.push(from_options(cx)?);
    }
    Some(format!("--ssh {}", shell_word(&destinations.join(","))))
}

fn from_last_run(cx: &Context) -> Option<Vec<String>> {
    let cluster = cluster_identity::from_runs(cx)?;
    let (folder, _) =
        cluster_identity::real_runs(cx).into_iter().rfind(|(_, header)| header.cluster == cluster)?;
    let stored = folder.load().or_log()?;
    // Only a login shows the cgroup version, so these destinations have worked.
    let nodes = stored.inventory.nodes.values().filter(|node| node.control_plane && !node.cgroup.is_empty());
    Some(nodes.map(|node| node.ssh.clone()).collect())
}

/// Returns the node in `--ssh`, or else the API server's host.
fn from_options(cx: &Context) -> Option<String> {
    let ssh = ssh_list::option(&cx.global.cluster, "--ssh").unwrap_or_default();
    if ssh_list::parse(&ssh).is_ok() {
        return Some(ssh);
    }
    ssh_list::at_url(&ssh, &real::endpoint_of(&cx.global.connection()).or_log()?.server)
}
