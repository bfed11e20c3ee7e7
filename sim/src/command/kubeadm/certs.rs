//! `kubeadm certs renew all` and `kubeadm certs check-expiration`, with `-o json` since 1.30. The messages
//! are those of 1.29 and later. The JSON document is `CertificateExpirationInfo` of
//! output.kubeadm.k8s.io/v1alpha3 (kubernetes/kubernetes, cmd/kubeadm/app/apis/output/v1alpha3/types.go).

use std::time::Duration;

use runtime::port::Output;
use serde_json::{Value, json};

use super::facts::{Certificate, FACTS};
use super::{KubeadmRun, fail, messages};
use crate::cli::{ToolResult, lines, pretty_json, success, unsupported};
use crate::clock::{stamp, timestamp};
use crate::shape::Expired;
use crate::world::layout::KubeadmLayout;

const AUTHORITIES: [&str; 3] = ["ca", "etcd-ca", "front-proxy-ca"];

/// How long a certificate authority is valid.
const TEN_YEARS: Duration = Duration::from_secs(3650 * 24 * 3600);

/// Runs `kubeadm certs`.
pub(super) async fn certs(run: &KubeadmRun<'_>, args: &[&str]) -> ToolResult {
    let process = run.process;
    if !process.on(|n| n.control_plane) {
        return Err(fail(messages::NO_CERTIFICATE));
    }

    // With an expired admin.conf, kubeadm cannot read its configuration, and uses the default directory.
    let given = args.last().and_then(|arg| arg.strip_prefix("--cert-dir="));
    let args = &args[..args.len() - usize::from(given.is_some())];
    let directory = given.map_or(KubeadmLayout::default().certificates, str::to_string);
    if process.on(|n| n.certificates.is_zero() && n.layout.certificates != directory) {
        return Err(fail(messages::NO_CERTIFICATE));
    }
    let expired = process.world(|w| w.shape.expired.clone()).unwrap_or_default();

    // With an external etcd, kubeadm has no certificates of etcd (kubernetes/kubernetes,
    // cmd/kubeadm/app/phases/certs/renewal/manager.go).
    let authorities: Vec<&str> =
        AUTHORITIES.into_iter().filter(|ca| *ca != "etcd-ca" || process.on(|n| n.etcd)).collect();
    let leaves: Vec<_> = FACTS.certificates.iter().filter(|c| authorities.contains(&&*c.authority)).collect();
    match args {
        ["renew", "all"] if expired.ca || expired.external_ca => Ok(messages::renewed("")),
        ["renew", "all"] => {
            process.busy(900, 2500).await?;
            run.renew_certificates("etcd");
            run.renew_certificates("kube-apiserver");
            let renewed = lines(leaves.iter().map(|leaf| format!("{} renewed", leaf.description)));
            Ok(messages::renewed(&renewed))
        }
        ["renew", name @ ("etcd-server" | "etcd-peer" | "etcd-healthcheck-client")] => {
            process.busy(300, 900).await?;
            run.renew_certificates("etcd");
            let leaf = leaves.iter().filter(|leaf| leaf.name == *name);
            Ok(success(lines(leaf.map(|leaf| format!("{} renewed", leaf.description)))))
        }
        // https://github.com/kubernetes/kubernetes/pull/123372
        ["check-expiration", "-o", _] if run.version.minor < 30 => Err(messages::no_output_flag()),
        ["check-expiration", format @ ..] if matches!(format, [] | ["-o", "json"]) => {
            let end =
                process.on(|n| if n.etcd { n.certificates.min(n.etcd_certificates) } else { n.certificates });
            let print = if format.is_empty() { table } else { document };
            Ok(print(&leaves, &authorities, process.now(), end, &expired))
        }
        _ => Err(unsupported("kubeadm", &[&["certs"], args].concat())),
    }
}

/// Prints the expiry dates as JSON. The certificates expire at `end`.
fn document(
    leaves: &[&Certificate],
    authorities: &[&str],
    now: Duration,
    end: Duration,
    expired: &Expired,
) -> Output {
    let entry =
        |name: &str, end: Duration| certificate_entry(name, &stamp(end), end.saturating_sub(now).as_secs());
    let leaf = |certificate: &&Certificate| {
        let mut leaf = entry(&certificate.name, end);
        leaf["caName"] = json!(certificate.authority);
        leaf["externallyManaged"] = json!(expired.external_ca);
        leaf
    };
    let certificates: Value = leaves.iter().map(leaf).collect();
    let authorities: Value = authorities.iter().map(|name| entry(name, authority_end(expired))).collect();
    pretty_json(json!({
        "kind": "CertificateExpirationInfo",
        "apiVersion": "output.kubeadm.k8s.io/v1alpha3",
        "certificates": certificates,
        "certificateAuthorities": authorities,
    }))
}

/// Prints the same data as a table (kubernetes: cmd/kubeadm/app/cmd/certs.go, `certTextPrinter`).
fn table(
    leaves: &[&Certificate],
    authorities: &[&str],
    now: Duration,
    end: Duration,
    expired: &Expired,
) -> Output {
    let cells = |end: Duration| {
        let seconds = end.saturating_sub(now).as_secs();
        let left = match seconds / 86400 {
            0 if seconds == 0 => "<invalid>".to_string(),
            0 if seconds < 3600 => format!("{}m", seconds / 60),
            0 => format!("{}h", seconds / 3600),
            days @ 1..730 => format!("{days}d"),
            days => format!("{}y", days / 365),
        };
        format!("{:<22}   {left:<13}", timestamp(end).strftime("%b %d, %Y %H:%M UTC").to_string())
    };
    let external = if expired.external_ca { "yes" } else { "no" };
    let leaf =
        |c: &&Certificate| format!("{:<24}   {}   {:<21}   {external:<8}", c.name, cells(end), c.authority);
    let authorities = lines(
        authorities.iter().map(|name| format!("{name:<21}   {}   no      ", cells(authority_end(expired)))),
    );
    messages::expiration(&lines(leaves.iter().map(leaf)), &authorities)
}

fn authority_end(expired: &Expired) -> Duration {
    if expired.ca { Duration::ZERO } else { TEN_YEARS }
}

fn certificate_entry(name: &str, date: &str, seconds: u64) -> Value {
    json!({
        "name": name,
        "expirationDate": date,
        "residualTime": seconds,
        "externallyManaged": false,
        "missing": false,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use crate::command::tests::on_cluster;

    #[test]
    fn certificates_last_a_year_from_their_renewal_and_are_those_of_the_node_alone() {
        on_cluster(&[], |s| async move {
            let days = |text: &str| {
                let document: Value = serde_json::from_str(text).unwrap();
                let leaves = document["certificates"].as_array().unwrap();
                assert_eq!((leaves.len(), leaves[1]["name"].as_str()), (11, Some("apiserver")));
                leaves[1]["residualTime"].as_u64().unwrap() / 86400
            };
            let ask = "kubeadm certs check-expiration -o json";
            assert_eq!(days(&s.succeeds("cp1", ask).await), 300);
            let said = s.succeeds("cp1", "kubeadm certs renew all").await;
            assert!(said.contains("\ncertificate for serving etcd renewed\n"), "{said}");
            assert!(said.contains("You must restart the kube-apiserver"), "{said}");
            assert_eq!(days(&s.succeeds("cp1", ask).await), 365);
            assert_eq!(days(&s.succeeds("cp2", ask).await), 299);
            s.fails("w1", ask, 1, "apiserver.crt: no such file").await;
        });
    }

    #[test]
    fn a_container_that_is_stopped_comes_back_as_another_one() {
        on_cluster(&[], |s| async move {
            let ps = "crictl ps --name ^etcd$ -q";
            let old = s.succeeds("cp1", ps).await;
            s.succeeds("cp1", &format!("crictl stop -t 30 {}", old.trim())).await;
            assert_eq!(s.succeeds("cp1", ps).await, "");
            tokio::time::sleep(std::time::Duration::from_secs(10)).await;
            let new = s.succeeds("cp1", ps).await;
            assert!(!new.is_empty() && new != old);
            s.fails("cp1", &format!("crictl stop -t 30 {}", old.trim()), 1, "NotFound").await;
        });
    }
}
