//! Checks the client certificate in the kubeconfig of a kubelet, which `kubeadm certs` does not read. Before v1.17, kubeadm
//! copied the first certificate into this file. The kubelet renews its certificate elsewhere, and works until its next start.
//! <https://kubernetes.io/docs/setup/production-environment/tools/kubeadm/troubleshooting-kubeadm/#kubelet-client-cert>

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use runtime::certificate::read;

use crate::components::settings::{self, Holds, Kubelet};
use crate::finding::KUBELET_CERTIFICATE;
use crate::host::facts::{self, Query};
use crate::verb::*;

/// The file in which a kubelet keeps the certificate that it renews itself.
const CURRENT: &str = "kubelet-client-current.pem";

/// How long before its end a check warns about the certificate, unless the user names a time.
pub(crate) const SOON: Duration = Duration::from_secs(7 * 24 * 3600);

/// Returns the command that reads the usual kubeconfig.
pub(crate) fn query() -> Query {
    query_for(settings::usual("kubelet", Holds::Kubeconfig))
}

/// Leaves the key on the node.
fn query_for(kubeconfig: &str) -> Query {
    facts::lines(kubeconfig, &["client-certificate"])
}

/// Reports a certificate that has expired or belongs to another user; with `refuse`, this prevents the change. Warns about
/// one that expires within `left`.
pub(crate) async fn check(
    cx: &Context,
    kubelet: &mut Kubelet,
    left: Duration,
    refuse: bool,
) -> Result<Findings> {
    let path = kubelet.path(Holds::Kubeconfig);
    let texts = fixed_certificates(cx, kubelet, &path).await?;
    let node = &kubelet.facts.node.name;
    let own = format!("system:node:{node}");
    let mut findings = Findings::default();
    // A file with several users is only wrong if its best certificate is.
    let best = texts.iter().filter_map(|pem| read(pem)).max_by_key(|(user, end)| (*user == own, *end));
    let Some((user, end)) = best else { return Ok(findings) };
    let now = cx.ports.clock.wall();
    let day = end.strftime("%Y-%m-%d");
    let current = format!("{}/{CURRENT}", kubelet.flag("cert-dir").unwrap_or("/var/lib/kubelet/pki"));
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
        findings.put(refuse && has_expired, KUBELET_CERTIFICATE.on(node, text).with_hint(hint));
    }
    Ok(findings)
}

/// Returns the certificates that a kubeconfig contains or names, without the one that the kubelet renews itself.
async fn fixed_certificates(cx: &Context, kubelet: &mut Kubelet, path: &str) -> Result<Vec<String>> {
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
