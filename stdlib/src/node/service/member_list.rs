//! The other members of etcd, which an API server uses during the turn of its node, so that it works while its own member
//! restarts. The list must not stay: a server sends its requests to all members in turn, so one that hangs would stall them all.
//!
//! The list is a second `--etcd-servers` in the manifest, whose values the server adds to the first one (kubernetes/apiserver:
//! pkg/server/options/etcd.go, `StringSliceVar`). Without this line, the manifest is the one that kubeadm would write.
//! The mark of the node has the flag before the manifest does, so each `return to service` finds it.

use runtime::action::Context;
use runtime::address::Address;
use runtime::failed_read::{OrLog, retried};
use runtime::port::Command;

use super::mark::OutOfServiceMark;
use crate::components::component::SERVER;
use crate::components::etcd::cluster::EtcdClient;
use crate::components::etcd::member::MANIFESTS;
use crate::health::servers;
use crate::host::{Host, containers};
use crate::verb::{HealthProblem, Result};

const FLAG: &str = "--etcd-servers=";

/// With fewer members, etcd has no quorum while one of them restarts, so the list does not help.
const FEWEST_MEMBERS: usize = 3;

/// The folder with the patch by which kubeadm adds the list.
pub(crate) const PATCHES: &str = "/run/kup/patches";

/// The manifest without the list. It is on the file system of the manifests, but the kubelet does not read it.
const NEXT: &str = "/etc/kubernetes/kup-apiserver.yaml";

fn manifest_path() -> String {
    format!("{MANIFESTS}/{SERVER}.yaml")
}

/// Returns the flag with the other members, and records it. Returns `None` if they cannot take over, or if the node has not left
/// service, because no step would remove the flag then.
pub(crate) async fn begin(cx: &Context, host: &Host) -> Result<Option<String>> {
    let Some(mut mark) = OutOfServiceMark::read(host).await? else { return Ok(None) };
    // With the flag of an earlier attempt, the API server need not restart again.
    if mark.members.is_none() {
        // kubeadm explains what is wrong with etcd, before it changes anything.
        let Some(urls) = retried(&cx.ports, || other_members(host)).await.or_log().flatten() else {
            return Ok(None);
        };
        mark.members = Some(format!("{FLAG}{}", urls.join(",")));
    }

    mark.server_with_members = None;
    mark.write(host).await?;
    Ok(mark.members)
}

/// Returns the addresses of the other members, if there are enough, and all of them answer this host.
async fn other_members(host: &Host) -> Result<Option<Vec<String>>> {
    let etcd = EtcdClient::on(host).await?;
    let members = etcd.members().await?;
    if members.len() < FEWEST_MEMBERS {
        return Ok(None);
    }

    let own = etcd.status().await?.id();
    let healthy = etcd.healthy_endpoints().await?;
    let mut urls = Vec::new();
    for member in &members {
        let mut answering = member.urls.iter().filter(|url| healthy.contains(url));
        let Some(url) = answering.find(|url| !Address(url).is_loopback()) else {
            return Ok(None);
        };
        if member.is_learner {
            return Ok(None);
        }
        if member.id != own {
            urls.push(url.clone());
        }
    }
    urls.sort();
    Ok(Some(urls))
}

/// Returns a manifest without a flag, or `None` if it does not have it.
fn without(manifest: &str, flag: &str) -> Option<String> {
    let is_flag = |line: &str| {
        line.trim().strip_prefix("- ").is_some_and(|word| word.trim_matches(['"', '\'']) == flag)
    };
    let rest: String = manifest.split_inclusive('\n').filter(|line| !is_flag(line)).collect();
    (rest.len() < manifest.len()).then_some(rest)
}

/// Returns the manifest of a host without the list, or `None` if it does not have the list.
async fn next_manifest(host: &Host, mark: &OutOfServiceMark) -> Result<Option<String>> {
    let Some(flag) = &mark.members else { return Ok(None) };
    Ok(host.read(&manifest_path()).await?.and_then(|text| without(&text, flag)))
}

/// Returns the manifest of an API server as it will be after the turn of its node.
pub(crate) async fn original(host: &Host, manifest: &str) -> Result<String> {
    let mut flag = None;
    if manifest.matches(FLAG).count() > 1 {
        flag = OutOfServiceMark::read(host).await?.and_then(|mark| mark.members);
    }
    Ok(flag.and_then(|flag| without(manifest, &flag)).unwrap_or_else(|| manifest.to_string()))
}

/// Returns whether the manifest of a host has the list.
pub(super) async fn is_in_place(host: &Host, mark: &OutOfServiceMark) -> Result<bool> {
    Ok(next_manifest(host, mark).await?.is_some())
}

/// Returns the command that removes the list, if the manifest has it. It costs no restart while the static pods are stopped.
pub(super) async fn prepare_removal(host: &Host) -> Result<Option<Vec<String>>> {
    let Some(mark) = OutOfServiceMark::read(host).await? else { return Ok(None) };
    let Some(text) = next_manifest(host, &mark).await? else { return Ok(None) };
    host.write(NEXT, &text, 0o600).await?;
    Ok(Some(["mv", "-f", "-T", NEXT, manifest_path().as_str()].map(String::from).to_vec()))
}

/// Removes the list from a running API server. Returns what kup waits for, until a server without the list works.
pub(super) async fn remove(cx: &Context, host: &Host, mark: &mut OutOfServiceMark) -> Result<HealthProblem> {
    if mark.members.is_some() && mark.server_with_members.is_none() {
        host.change(&["rm", "-rf", PATCHES]).await?;
    }
    if is_in_place(host, mark).await? {
        mark.server_with_members = containers::container(host, SERVER).await?.map(|server| server.id);
        mark.write(host).await?;
        if let Some(command) = prepare_removal(host).await? {
            host.ask(Command::change(command)).await?;
        }
    }

    let Some(old) = &mark.server_with_members else { return Ok(None) };
    let Some(node) = &host.node else { return Ok(None) };
    if containers::container(host, SERVER).await?.is_none_or(|server| server.id == *old) {
        let text =
            format!("waiting for the API server on {} to restart with only its local etcd member", host.name);
        return Ok(Some(text.into()));
    }
    Ok(servers::check_one(cx, node).await)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_line_of_the_list_is_removed() {
        let flag = "--etcd-servers=https://[2001:db8::2]:2379,https://[2001:db8::3]:2379";
        let manifest = |line: &str| {
            format!("  - command:\n    - --etcd-servers=https://[::1]:2379\n{line}    image: a\n")
        };
        for line in [format!("    - {flag}\n"), format!("    - '{flag}'\n")] {
            assert_eq!(without(&manifest(&line), flag), Some(manifest("")));
        }
        assert_eq!(without(&manifest(&format!("    - {flag},https://a:2379\n")), flag), None);
    }
}
