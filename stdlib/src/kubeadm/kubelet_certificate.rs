//! Checks the client certificate in the kubeconfig of a kubelet, which `kubeadm certs` does not read. Before v1.17, kubeadm
//! copied the first certificate into this file. The kubelet renews its certificate elsewhere, and works until its next start.
//! <https://kubernetes.io/docs/setup/production-environment/tools/kubeadm/troubleshooting-kubeadm/#kubelet-client-cert>

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use engine::inventory::Node;
use jiff::Timestamp;
use runtime::action::Context;
use runtime::certificate::read;
use runtime::port::Command;

use crate::checks::Findings;
use crate::components::settings::{self, KubeletSettings, PathContent};
use crate::finding::KUBELET_CERTIFICATE;
use crate::health::lost_node;
use crate::host::Host;
use crate::host::facts::{self, FactQuery};
use crate::scripts;
use crate::verb::{Result, timestamp};

/// The file in which a kubelet keeps the certificate that it renews itself.
const CURRENT: &str = "kubelet-client-current.pem";

/// How long before its end a check warns about the certificate, unless the user names a time.
pub(crate) const SOON: Duration = Duration::from_secs(7 * 24 * 3600);

/// Returns the command that reads the usual kubeconfig.
pub(crate) fn query() -> FactQuery {
    query_for(settings::usual("kubelet", PathContent::Kubeconfig))
}

/// Leaves the key on the node.
fn query_for(kubeconfig: &str) -> FactQuery {
    facts::lines(kubeconfig, &["client-certificate"])
}

/// Reports a certificate that has expired or belongs to another user; with `refuse`, this prevents the change. Warns about
/// one that expires within `left`.
pub(crate) async fn check(
    cx: &Context,
    kubelet: &mut KubeletSettings,
    left: Duration,
    refuse: bool,
) -> Result<Findings> {
    let path = kubelet.path(PathContent::Kubeconfig);
    let texts = fixed_certificates(cx, kubelet, &path).await?;
    let node = &kubelet.facts.node.name;
    let own = format!("system:node:{node}");
    let mut findings = Findings::default();
    // A file with several users is only wrong if its best certificate is.
    let best = texts.iter().filter_map(|pem| read(pem)).max_by_key(|(user, end)| (*user == own, *end));
    let Some((user, end)) = best else { return check_rotated(cx, kubelet).await };
    let now = cx.ports.clock.wall();
    let day = end.strftime("%Y-%m-%d");
    let current = rotated_path(kubelet);
    if user != own {
        let text =
            format!("{path} contains a certificate for `{user}`, from which kubeadm derives the node name");
        let hint = format!(
            "run `kubeadm kubeconfig user --org system:nodes --client-name {own}` on a control plane node, save its output as \
             {path} on {node}, delete {current} there, and restart the kubelet"
        );
        findings.put(refuse, KUBELET_CERTIFICATE.on(node, text).with_hint(hint));
    } else if end <= timestamp(now + left) {
        let has_expired = end <= timestamp(now);
        let text = match has_expired {
            true => format!("the certificate in {path} expired on {day}, so the kubelet cannot restart"),
            false => {
                format!("the certificate in {path} expires on {day}, after which the kubelet cannot restart")
            }
        };
        let hint = format!(
            "in {path}, replace the embedded certificate and key with `client-certificate: {current}` \
             and `client-key: {current}`; the kubelet rotates that file automatically"
        );
        let finding = KUBELET_CERTIFICATE.on(node, text);
        match renewal(&kubelet.facts.node).filter(|_| has_expired) {
            Some(renewal) => findings.refuse(finding.with_hint(renewal)),
            None => findings.put(refuse && has_expired, finding.with_hint(hint)),
        }
    }
    Ok(findings)
}

/// Reports a kubelet that was cut off from the API server for so long that it could not rotate its certificate.
async fn check_rotated(cx: &Context, kubelet: &mut KubeletSettings) -> Result<Findings> {
    let mut findings = Findings::default();
    if kubelet.facts.node.ready {
        return Ok(findings);
    }
    let Some((_, end)) = expired(cx, kubelet).await? else { return Ok(findings) };

    let node = &kubelet.facts.node.name;
    let text = format!("the kubelet's client certificate expired on {}", end.strftime("%Y-%m-%d"));
    let bootstrap = kubelet.flag("bootstrap-kubeconfig").unwrap_or("/etc/kubernetes/bootstrap-kubelet.conf");
    let hint = format!(
        "run `kubeadm kubeconfig user --org system:nodes --client-name system:node:{node}` on a control plane node, save its \
         output as {bootstrap} on {node} with the `server:` line from that node's kubelet.conf, and run \
         `systemctl restart kubelet` there; delete that file once the node is Ready"
    );
    findings
        .refuse(KUBELET_CERTIFICATE.on(node, text).with_hint(renewal(&kubelet.facts.node).unwrap_or(hint)));
    Ok(findings)
}

/// Returns the fix for a control plane node that is down. It lists no other node, because a restart there could cost the quorum.
fn renewal(node: &Node) -> Option<String> {
    let is_silent = node.taints.iter().any(|taint| taint.starts_with("node.kubernetes.io/unreachable="));
    (node.control_plane && is_silent)
        .then(|| format!("renew it over SSH: `{}`", lost_node::renewal(&node.ssh)))
}

/// Returns the file that the kubelet rotates.
pub(crate) fn rotated_path(kubelet: &KubeletSettings) -> String {
    format!("{}/{CURRENT}", kubelet.flag("cert-dir").unwrap_or("/var/lib/kubelet/pki"))
}

/// Returns the user and the expiry date of the certificate that the kubelet starts with, if it has expired.
pub(crate) async fn expired(
    cx: &Context,
    kubelet: &mut KubeletSettings,
) -> Result<Option<(String, Timestamp)>> {
    let path = kubelet.path(PathContent::Kubeconfig);
    let mut texts = fixed_certificates(cx, kubelet, &path).await?;
    let rotated = rotated_path(kubelet);
    if kubelet.facts.of(&path).contains(&rotated) {
        let command = Command::read(scripts::READ_CERTIFICATE.argv(&[&rotated])).as_root();
        texts.push(Host::named(cx, &kubelet.facts.node).ask(command).await?);
    }

    let best = texts.iter().filter_map(|pem| read(pem)).max_by_key(|(_, end)| *end);
    Ok(best.filter(|(_, end)| *end <= timestamp(cx.ports.clock.wall())))
}

/// Returns the certificates that a kubeconfig contains or names, without the one that the kubelet renews itself.
async fn fixed_certificates(cx: &Context, kubelet: &mut KubeletSettings, path: &str) -> Result<Vec<String>> {
    kubelet.facts.add(cx, vec![query_for(path)]).await?;
    let is_fixed = |file: &&str| file.starts_with('/') && !file.ends_with(CURRENT);
    let named = settings::values(kubelet.facts.of(path), "client-certificate").filter(is_fixed);
    let named: Vec<String> = named.map(str::to_string).collect();
    kubelet.facts.add(cx, named.iter().map(|file| facts::file(file)).collect()).await?;
    let copied = settings::values(kubelet.facts.of(path), "client-certificate-data");
    let copied = copied.filter_map(|data| String::from_utf8(STANDARD.decode(data).ok()?).ok());
    let texts = copied.chain(named.iter().map(|file| kubelet.facts.of(file).to_string()));
    Ok(texts.collect())
}

#[cfg(test)]
pub(crate) mod tests;
