//! Checks that the kubeconfig points to the cluster that a provider's command would upgrade. All other checks use
//! the kubeconfig, but the upgrade uses the provider's command. Any of these proves that it is the same cluster:
//!
//! ```text
//! the host of the API is the provider's endpoint
//! kube-root-ca.crt has the CA certificate that the provider reports    (EKS, GKE; also behind a proxy or tunnel)
//! the labels of the nodes have the cluster's resource group            (AKS; also behind a proxy or tunnel)
//! ```

use std::collections::BTreeSet;

use base64::Engine;
use dsl::value::Minor;
use k8s_openapi::api::core::v1::ConfigMap;
use runtime::action::Context;
use runtime::address::Address;
use stdlib::api;
use stdlib::checks::Findings;
use stdlib::finding::{OTHER_CLUSTER, UNPROVEN_CLUSTER};
use stdlib::verb::Result;

/// The label with the resource group of a node on AKS. A label value has at most 63 characters.
const AKS_CLUSTER: &str = "kubernetes.azure.com/cluster";
const LABEL_LENGTH: usize = 63;

/// The data of a cluster that its provider reports.
#[derive(Default)]
pub(crate) struct ProviderCluster<'a> {
    /// The name of the cluster in messages: `EKS cluster prod`.
    pub(crate) name: String,
    /// The API endpoints, with or without `https://`. Empty texts are ignored.
    pub(crate) endpoints: Vec<&'a str>,
    /// The CA certificate: PEM, encoded in base64.
    pub(crate) authority: &'a str,
    /// The resource group of the nodes (AKS only).
    pub(crate) resource_group: &'a str,
    /// The minor release of the cluster.
    pub(crate) version: Option<Minor>,
    /// The command that creates a kubeconfig for the cluster.
    pub(crate) login: String,
}

/// Compares the two clusters. Adds a finding if they differ, or if it is unclear whether they are
/// the same. Returns the address in the kubeconfig, as an addition to the check's result.
pub(crate) async fn compare(
    cx: &Context,
    provided: &ProviderCluster<'_>,
    findings: &mut Findings,
) -> Result<String> {
    let Some(kube) = &cx.ports.kube else { return Ok(String::new()) };
    let ProviderCluster { name, login, .. } = provided;
    let known = host(&cx.ports.server);
    let at = if known.is_empty() { String::new() } else { format!(" at {known}") };
    match (evidence(cx, kube, provided).await?, provided.hosts().next()) {
        (ClusterComparison::Same, _) => {}
        (ClusterComparison::Other(why), _) => findings.refuse(OTHER_CLUSTER.here(format!(
            "the kubeconfig points to a different cluster{at} than {name}: {why}; switch with `{login}`"
        ))),
        (ClusterComparison::None, Some(endpoint)) if !known.is_empty() => findings.refuse(UNPROVEN_CLUSTER.here(format!(
            "cannot verify that the kubeconfig points to {name}: it points to {known}, but {name} is at {endpoint}; switch with `{login}`"
        ))),
        (ClusterComparison::None, _) if cx.inventory.version.is_none() => {}
        (ClusterComparison::None, _) => {
            let text = format!("only the version suggests that the kubeconfig points to {name}");
            findings.warn(UNPROVEN_CLUSTER.here(text).with_hint(format!("to be sure, run `{login}`")));
        }
    }
    Ok(if known.is_empty() { at } else { format!("; the kubeconfig points to it{at}") })
}

/// The result of a comparison of the two clusters.
enum ClusterComparison {
    Same,
    /// They differ in this way.
    Other(String),
    None,
}

/// Looks for evidence, the strongest first.
async fn evidence(
    cx: &Context,
    kube: &kube::Client,
    provided: &ProviderCluster<'_>,
) -> Result<ClusterComparison> {
    if provided.hosts().any(|endpoint| endpoint.eq_ignore_ascii_case(host(&cx.ports.server))) {
        return Ok(ClusterComparison::Same);
    }
    let same_or = |is_same: bool, why: String| {
        Ok(if is_same { ClusterComparison::Same } else { ClusterComparison::Other(why) })
    };
    if let Some(wanted) = certificates_of_base64(provided.authority) {
        let map = api::find_in::<ConfigMap>("read kube-root-ca.crt", kube, api::SYSTEM, "kube-root-ca.crt");
        let found = certificates(&map.await?.and_then(|map| map.data?.remove("ca.crt")).unwrap_or_default());
        if !found.is_empty() {
            return same_or(!found.is_disjoint(&wanted), "its CA certificate differs".to_string());
        }
    }
    let groups: BTreeSet<&String> =
        cx.inventory.nodes.values().filter_map(|node| node.labels.get(AKS_CLUSTER)).collect();
    let wanted: String = provided.resource_group.chars().take(LABEL_LENGTH).collect();
    if let Some(group) = groups.first().filter(|_| !wanted.is_empty()) {
        let is_same = groups.iter().any(|group| group.eq_ignore_ascii_case(&wanted));
        return same_or(is_same, format!("its nodes are in the resource group {group}, not {wanted}"));
    }
    Ok(match cx.inventory.version.as_ref().map(|version| version.minor()).zip(provided.version) {
        Some((found, wanted)) if found != wanted => {
            ClusterComparison::Other(format!("it runs {found}, not {wanted}"))
        }
        _ => ClusterComparison::None,
    })
}

impl ProviderCluster<'_> {
    /// Returns the hosts of its endpoints.
    fn hosts(&self) -> impl Iterator<Item = &str> {
        self.endpoints.iter().map(|endpoint| host(endpoint)).filter(|host| !host.is_empty())
    }
}

/// Returns the host of a URL.
fn host(address: &str) -> &str {
    Address(address).host()
}

/// Returns the certificates in a PEM text, each on one line.
fn certificates(pem: &str) -> BTreeSet<String> {
    let bodies = pem.split("-----BEGIN CERTIFICATE-----").skip(1);
    let bodies = bodies.filter_map(|rest| rest.split_once("-----END CERTIFICATE-----"));
    bodies.map(|(body, _)| body.split_whitespace().collect()).collect()
}

fn certificates_of_base64(text: &str) -> Option<BTreeSet<String>> {
    let bytes = base64::engine::general_purpose::STANDARD.decode(text.trim()).ok()?;
    Some(certificates(&String::from_utf8_lossy(&bytes))).filter(|all| !all.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use fixtures::fixture::Fixture;
    use serde_json::json;
    use std::sync::Arc;

    const ENDPOINT: &str = "https://0123ABCD.gr7.eu-central-1.eks.amazonaws.com";

    fn pem(body: &str) -> String {
        format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n")
    }

    /// Compares a cluster with the provider's data. The cluster is at `server`, has the CA
    /// certificate `found` and a node in the resource group `group`.
    async fn compared(server: &str, found: &str, group: &str, provided: ProviderCluster<'_>) -> String {
        let fixture = Fixture::default();
        if !found.is_empty() {
            let map = json!({ "metadata": { "name": "kube-root-ca.crt" }, "data": { "ca.crt": pem(found) } });
            fixture.cluster.put("/api/v1/namespaces/kube-system/configmaps/kube-root-ca.crt", map);
        }
        let mut cx = fixture.step(&[]);
        cx.ports.server = server.to_string();
        let inventory = Arc::make_mut(&mut cx.inventory);
        inventory.version = "v1.33.4".parse().ok();
        if !group.is_empty() {
            inventory.nodes[0].labels.insert(AKS_CLUSTER.to_string(), group.to_string());
        }
        let mut findings = Findings::default();
        let provided =
            ProviderCluster { name: "EKS cluster prod".into(), login: "aws login".into(), ..provided };
        compare(&cx, &provided, &mut findings).await.unwrap();
        findings
            .conclude("same".to_string(), "")
            .map_or_else(|failure| failure.message, |note| note.to_string())
    }

    #[tokio::test]
    async fn the_endpoint_or_the_certificate_authority_identifies_a_cluster() {
        let authority = base64::engine::general_purpose::STANDARD.encode(pem("AAAA"));
        let provided = || ProviderCluster {
            endpoints: vec![ENDPOINT],
            authority: &authority,
            ..ProviderCluster::default()
        };
        assert_eq!(compared(&format!("{ENDPOINT}:443"), "", "", provided()).await, "same");
        assert_eq!(compared("https://127.0.0.1:8443", "AAAA", "", provided()).await, "same");
        assert_eq!(
            compared("https://127.0.0.1:8443", "BBBB", "", provided()).await,
            "the kubeconfig points to a different cluster at 127.0.0.1 than EKS cluster prod: its CA certificate differs; switch with `aws login`"
        );
        let nothing = compared("https://127.0.0.1:8443", "", "", provided()).await;
        assert!(
            nothing.contains("it points to 127.0.0.1, but EKS cluster prod is at 0123ABCD.gr7"),
            "{nothing}"
        );
    }

    #[tokio::test]
    async fn the_resource_group_identifies_an_aks_cluster() {
        let provided = || ProviderCluster {
            endpoints: vec!["prod-1.hcp.eu.azmk8s.io"],
            resource_group: "MC_rg_prod_eu",
            ..ProviderCluster::default()
        };
        assert_eq!(compared("https://proxy/k8s/c-1", "", "mc_rg_prod_eu", provided()).await, "same");
        let other = compared("https://proxy/k8s/c-1", "", "MC_rg_staging_eu", provided()).await;
        assert!(
            other.contains("its nodes are in the resource group MC_rg_staging_eu, not MC_rg_prod_eu"),
            "{other}"
        );
    }

    #[tokio::test]
    async fn compares_the_versions_without_an_address() {
        let of = |minor: &str| ProviderCluster { version: minor.parse().ok(), ..ProviderCluster::default() };
        assert!(compared("", "", "", of("v1.32")).await.contains("it runs v1.33, not v1.32"));
        assert!(compared("", "", "", of("v1.33")).await.contains("warning: only the version suggests"));
    }

    #[test]
    fn finds_the_host_in_an_address() {
        assert_eq!(
            ["https://a.b:443/x", "a.b", "https://[::1]:6443", ""].map(host),
            ["a.b", "a.b", "::1", ""]
        );
    }
}
