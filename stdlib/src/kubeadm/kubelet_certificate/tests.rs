//! Tests of the check of a kubelet's certificate, and certificates that other tests use too.

use engine::problem::Failure;

use super::*;
use crate::components::settings::tests::{SHOW, unit};
use crate::testing::fixture::Fixture;

/// Certificates that openssl made. The clock of the tests shows 2026-11-21.
pub(crate) const EXPIRED: &str = include_str!("../tests/n1-until-2020.pem");
const VALID: &str = include_str!("../tests/n1-until-2060.pem");
const ADMIN: &str = include_str!("../tests/admin-until-2060.pem");

/// Returns a kubeconfig that contains a certificate.
pub(crate) fn kubeconfig(pem: &str) -> String {
    let data = STANDARD.encode(pem);
    format!("users:\n- user:\n    client-certificate-data: {data}\n    client-key-data: c2VjcmV0\n")
}

async fn judged(fixture: Fixture, left: Duration) -> Result<String, Failure> {
    let cx = fixture.step(&[]);
    let mut kubelet = KubeletSettings::read(&cx, &cx.inventory.nodes[0], vec![query()]).await?;
    let findings = check(&cx, &mut kubelet, left, true).await?;
    assert!(
        !kubelet.facts.of("/etc/kubernetes/kubelet.conf").contains("c2VjcmV0"),
        "the key stays on the node"
    );
    findings.conclude("well".into(), "").map(|note| note.to_string())
}

fn with(pem: &str) -> Fixture {
    Fixture::default().file("/etc/kubernetes/kubelet.conf", &kubeconfig(pem))
}

#[tokio::test]
async fn refuses_an_expired_certificate_and_warns_before() {
    let failure = judged(with(EXPIRED), SOON).await.unwrap_err();
    assert_eq!(
        failure.message,
        "n1: the certificate in /etc/kubernetes/kubelet.conf expired on 2020-03-04, so the kubelet cannot restart"
    );
    assert!(failure.hint.contains("client-key: /var/lib/kubelet/pki/kubelet-client-current.pem"));
    assert_eq!(judged(with(VALID), SOON).await.unwrap(), "well");
    let text = judged(with(VALID), SOON * 52 * 40).await.unwrap();
    assert!(
        text.contains("warning: n1: the certificate in /etc/kubernetes/kubelet.conf expires on 2060-03-04"),
        "{text}"
    );
}

#[tokio::test]
async fn refuses_the_certificate_of_another_user() {
    let failure = judged(with(ADMIN), SOON).await.unwrap_err();
    assert!(failure.message.contains("contains a certificate for `kubernetes-admin`"), "{failure:?}");
    assert!(failure.hint.contains("--client-name system:node:n1"), "{failure:?}");
}

#[tokio::test]
async fn follows_the_flag_and_the_kubeconfig_to_other_files() {
    let fixture = |file: &str| {
        with(EXPIRED)
            .says(SHOW, &unit("--kubeconfig=/k/conf"))
            .file("/k/conf", &format!("users: [{{ user: {{ client-certificate: {file} }} }}]\n"))
            .file("/k/first.crt", EXPIRED)
    };
    assert!(judged(fixture("/k/first.crt"), SOON).await.unwrap_err().message.contains("in /k/conf expired"));
    assert_eq!(judged(fixture("/k/kubelet-client-current.pem"), SOON).await.unwrap(), "well");
}

#[test]
fn a_damaged_certificate_is_not_read() {
    let lines: Vec<&str> = VALID.lines().collect();
    assert_eq!(read(&[&lines[..3], &lines[lines.len() - 1..]].concat().join("\n")), None);
    assert_eq!(read("kind: Config"), None);
}
