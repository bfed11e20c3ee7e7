//! `check certificates`: checks that the certificates of every control plane node, and their CAs,
//! are valid for long enough. An upgrade renews the certificates, but never the CAs and kubelet.conf.

use std::time::Duration;

use engine::inventory::Node;
use engine::problem::{Advice, Note, Remedy};
use runtime::action::Context;

use crate::args;
use crate::checks::{Findings, nameless};
use crate::components::settings::KubeletSettings;
use crate::host::{Host, facts, try_together};
use crate::kubeadm::certificates::{Certificate, Certificates};
use crate::kubeadm::kubelet_certificate;
use crate::verb::Result;

pub(super) const AUTHORITY: &str = "kubeadm does not renew CA certificates: https://kubernetes.io/docs/tasks/tls/manual-rotation-of-ca-certificates/";

/// Implements `check certificates`.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let left = args::duration(cx, "left")?;
    let renewing = args::is_true(cx, "renewing");
    let mut findings = Findings::default();
    let kubelets = facts::control_planes(cx).map(|node| of_kubelet(cx, node, left, !renewing));
    try_together(kubelets.collect()).await?.into_iter().for_each(|found| findings.extend(found));
    if renewing {
        return findings.conclude("checked kubelet.conf, which kubeadm does not renew".to_string(), "");
    }
    let nodes = cx.inventory.nodes.values().filter(|node| node.control_plane);
    let hosts: Vec<Host> = nodes.map(|node| Host::named(cx, node)).collect();
    let answers = try_together(hosts.iter().map(Certificates::of).collect()).await?;
    if answers.is_empty() {
        return Ok("no control plane node has kubeadm certificates".into());
    }
    judge(&hosts, answers, left, findings)
}

/// Refuses the certificates of kubeadm that do not last for the time `left`, or else names the one that ends first.
fn judge(hosts: &[Host], answers: Vec<Certificates>, left: Duration, mut findings: Findings) -> Result<Note> {
    let mut short = Vec::new();
    let mut first: Option<(String, Certificate)> = None;
    let mut authority_ends = false;
    let mut other_ends = false;
    for (Host { name: node, .. }, found) in hosts.iter().zip(answers) {
        let all = found.certificates.iter().chain(&found.certificate_authorities);
        if let Some(next) = Certificates::first(all.clone())
            && first.as_ref().is_none_or(|(_, known)| next.ends_before(known))
        {
            first = Some((node.clone(), next.clone()));
        }
        let ends = |c: &Certificate| !c.missing && !c.lasts(left);
        authority_ends |= found.certificate_authorities.iter().any(ends);
        other_ends |= found.certificates.iter().any(ends);
        let names: Vec<String> = all.filter(|c| ends(c)).map(|c| c.remaining()).collect();
        if !names.is_empty() {
            short.push(format!("{node}: {}", names.join(", ")));
        }
    }
    if short.is_empty() {
        let first = first
            .map_or_else(String::new, |(node, first)| format!("; next on {node}: {}", first.remaining()));
        let whose = if findings.warnings.is_empty() { "" } else { " kubeadm" };
        return findings.conclude(format!("no{whose} certificate expires soon{first}"), "");
    }
    let renew = Advice::new("renew the certificates: ", Remedy::run("std/certs-renew", &[]), "");
    let hints = [(authority_ends, AUTHORITY.into()), (other_ends, renew)];
    let hint = Advice::join(hints.iter().filter(|(ends, _)| *ends).map(|(_, hint)| hint));
    let text = format!("certificates expire soon: {}", short.join("; "));
    findings.refuse(nameless(text).with_hint(hint));
    findings.conclude(String::new(), "")
}

async fn of_kubelet(cx: &Context, node: &Node, left: Duration, refuse: bool) -> Result<Findings> {
    let mut kubelet = KubeletSettings::read(cx, node, vec![kubelet_certificate::query()]).await?;
    kubelet_certificate::check(cx, &mut kubelet, left, refuse).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kubeadm::kubelet_certificate::tests::{EXPIRED, kubeconfig};
    use crate::testing::fixture::Fixture;
    use dsl::value::Value;

    const ASK: &str = "kubeadm certs check-expiration -o json";

    fn said(leaf: i64, authority: i64) -> String {
        let one = |name: &str, left: i64| {
            format!(
                r#"{{"name":"{name}","expirationDate":"2027-11-21T12:00:00Z","residualTime":{left},"externallyManaged":false,"missing":false}}"#
            )
        };
        let missing = r#"{"name":"super-admin.conf","expirationDate":null,"residualTime":0,"externallyManaged":false,"missing":true}"#;
        format!(
            "[check-expiration] Reading configuration\n{{\"kind\":\"CertificateExpirationInfo\",\"certificates\":[{},{},{missing}],\"certificateAuthorities\":[{}]}}\n",
            one("admin.conf", 300 * 86400),
            one("apiserver", leaf),
            one("ca", authority)
        )
    }

    async fn judge(leaf: i64, authority: i64) -> Result<String> {
        on(Fixture::default().says(ASK, &said(leaf, authority)), false).await
    }

    async fn on(fixture: Fixture, renewing: bool) -> Result<String> {
        let mut cx =
            fixture.step(&[("left", Value::Duration(7 * 86_400_000)), ("renewing", Value::Bool(renewing))]);
        let mut inventory = (*cx.inventory).clone();
        inventory.nodes[0].control_plane = true;
        cx.inventory = inventory.into();
        check(&cx).await.map(|note| note.to_string())
    }

    #[tokio::test]
    async fn reports_the_certificate_that_expires_first() {
        let text = judge(30 * 86400, 3000 * 86400).await.unwrap();
        assert_eq!(text, "no certificate expires soon; next on n1: apiserver expires in 30 days");
    }

    #[tokio::test]
    async fn reports_expiring_certificates_with_a_hint() {
        let failure = judge(36 * 3600, 3000 * 86400).await.unwrap_err();
        assert_eq!(failure.message, "certificates expire soon: n1: apiserver expires in 36 hours");
        assert!(failure.hint.contains("std/certs-renew"));
        let failure = judge(-5, 86400).await.unwrap_err();
        assert_eq!(
            failure.message,
            "certificates expire soon: n1: apiserver has expired, ca expires in 24 hours"
        );
        assert!(
            failure.hint.contains("does not renew CA certificates")
                && failure.hint.contains("std/certs-renew")
        );
        let failure = judge(300 * 86400, 86400).await.unwrap_err();
        assert!(!failure.hint.contains("std/certs-renew"), "that leaves the authority: {}", failure.hint);
    }

    #[tokio::test]
    async fn an_expired_kubelet_conf_is_named_and_does_not_prevent_a_renewal() {
        let fixture = Fixture::default().says(ASK, &said(300 * 86400, 3000 * 86400));
        let fixture = fixture.file("/etc/kubernetes/kubelet.conf", &kubeconfig(EXPIRED));
        assert!(on(fixture.clone(), false).await.unwrap_err().message.contains("kubelet.conf expired"));
        let text = on(fixture, true).await.unwrap();
        assert!(
            text.contains("warning: n1: the certificate in /etc/kubernetes/kubelet.conf expired"),
            "{text}"
        );
    }
}
