//! Upgrades AKS clusters with `az aks` on the local machine: first the control plane, then the node pools. Without a
//! preview extension, the command prints no operation ID. kup therefore polls the state of the cluster or the pool,
//! which also works after kup was restarted. <https://learn.microsoft.com/en-us/azure/aks/upgrade-aks-cluster>, and
//! the reference of the commands: <https://learn.microsoft.com/en-us/cli/azure/aks#az-aks-upgrade>,
//! <https://learn.microsoft.com/en-us/cli/azure/aks/nodepool>

use std::cmp::Reverse;
use std::collections::BTreeSet;

use async_trait::async_trait;
use dsl::value::Version;
use engine::problem::{Failure, Finding, Note};
use engine::version_skew::max_skew;
use k8s_openapi::api::core::v1::Node;
use runtime::action::Context;
use serde_json::Value as Json;
use stdlib::checks::{Findings, nameless};
use stdlib::verb::Result;
use stdlib::{api, args};

use crate::budgets::protected_pod;
use crate::managed::{
    ManagedPart, OperationState, PartVersions, ask, change, cluster_version, items, target, text, too_old,
    version, warn_of_unknown_offer,
};
use crate::node_groups::{NodeGroups, add_broken, check_leave, excluded};
use crate::same_cluster::{self, ProviderCluster};
use crate::{other_nodes, owning_tool};

/// `aks upgrade control plane` and `aks upgrade node pool`: the part of the cluster that a step upgrades.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AksPart {
    /// The control plane.
    ControlPlane,
    /// The node pool that the step names.
    NodePool,
}

/// The field with the version of a node pool.
const POOL_VERSION: &str = "/currentOrchestratorVersion";

/// The handle of a running upgrade. It is a constant, because AKS prints no operation ID.
const BY_STATE: &str = "by its state";

/// The handle of any other operation, such as the weekly update of the node image.
const OTHER: &str = "another one";

async fn show(cx: &Context) -> Result<Json> {
    ask(cx, "az aks show --resource-group {group} --name {cluster} --output json", &[]).await
}

/// `check aks`: checks that the cluster is healthy and can be upgraded to a version.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let (to, _) = target(cx)?;
    let cluster = show(cx).await?;
    let name = text(&cluster, "/name");
    let state = text(&cluster, "/provisioningState");
    let now: Version = cluster_version(name, text(&cluster, "/currentKubernetesVersion"))?;
    let mut findings = Findings::default();
    let power = text(&cluster, "/powerState/code");
    if is_failed(state) && now == to {
        findings.warn(repeated("cluster", &cluster, &to));
    } else if is_failed(state) || matches!(state, "Creating" | "Deleting" | "Stopping") || power == "Stopped"
    {
        findings.refuse_text(format!("cluster {name} is {}, {power}", state_with_cause(&cluster)));
    }
    let options = format!("--resource-group {} --name {name}", args::text(cx, "group")?);
    if to != now {
        check_control_plane_alone(cx, &cluster, &options, (&now, &to), &mut findings).await;
        owning_tool::warn(&cluster["tags"], &mut findings);
    }
    let provided = ProviderCluster {
        name: format!("AKS cluster {name}"),
        endpoints: ["/fqdn", "/privateFqdn", "/azurePortalFQDN"].map(|field| text(&cluster, field)).to_vec(),
        resource_group: text(&cluster, "/nodeResourceGroup"),
        version: Some(now.minor()),
        login: format!("az aks get-credentials {options}"),
        ..ProviderCluster::default()
    };
    let address = same_cluster::compare(cx, &provided, &mut findings).await?;

    other_nodes::warn::<AksPart>(cx, &mut findings);
    let pools: Vec<&str> = items(&cluster, "/agentPoolProfiles").map(|pool| text(pool, "/name")).collect();
    check_leave::<AksPart>(cx, &pools, &mut findings)?;
    check_versions(&cluster, (&now, &to), &excluded::<AksPart>(cx).await?, &mut findings);
    let summary = format!("AKS cluster {name} is {state} with {now}{address}");
    findings.conclude(summary, "see `az aks show` and `az aks get-upgrades`")
}

/// Returns the warning for an upgrade that has failed. AKS then already shows the target version. A second upgrade to the same
/// version repairs it.
fn repeated(what: &str, shown: &Json, to: &Version) -> Finding {
    let text =
        format!("the upgrade of {what} {} to {to} is {}", text(shown, "/name"), state_with_cause(shown));
    nameless(text).with_hint("kup will retry the upgrade, so fix the cause first")
}

/// Returns the state of a cluster or a pool. After a failure, it includes the cause that AKS reports.
fn state_with_cause(shown: &Json) -> String {
    let state = text(shown, "/provisioningState");
    let cause = text(shown, "/status/provisioningError/message");
    if cause.is_empty() || !is_failed(state) {
        return state.to_string();
    }
    format!("{state} ({}: {cause})", text(shown, "/status/provisioningError/code"))
}

/// Checks that AKS upgrades the control plane without the node pools. `options` name the cluster in a command.
async fn check_control_plane_alone(
    cx: &Context,
    cluster: &Json,
    options: &str,
    (now, to): (&Version, &Version),
    findings: &mut Findings,
) {
    let name = text(cluster, "/name");
    let wanted = to.bare();
    let whole = format!("az aks upgrade {options} --kubernetes-version");
    // `az aks upgrade` has this rule: azure-cli, acs/custom.py, aks_upgrade.
    if cluster["maxAgentPools"].as_u64().is_some_and(|most| most < 8)
        || items(cluster, "/agentPoolProfiles").any(|pool| text(pool, "/type") == "AvailabilitySet")
    {
        let text = format!(
            "cluster {name} uses availability sets or allows fewer than 8 node pools, so AKS would upgrade all pools together with the control plane"
        );
        let hint = format!("upgrade the whole cluster at once: `{whole} {wanted}`");
        findings.refuse(nameless(text).with_hint(hint));
    }
    if to > now {
        check_offer(cx, cluster, &wanted, &whole, findings).await;
    }
    let channel = text(cluster, "/autoUpgradeProfile/upgradeChannel");
    // Its channel cannot be changed. <https://learn.microsoft.com/en-us/azure/aks/auto-upgrade-cluster>
    if text(cluster, "/sku/name") == "Automatic" {
        let text = format!("cluster {name} is an AKS Automatic cluster, which AKS upgrades itself");
        let hint = "wait for AKS to upgrade it, then check it with `kup run std/validate`";
        findings.refuse(nameless(text).with_hint(hint));
    } else if !matches!(channel, "" | "none") {
        // If AKS refuses, it has changed nothing.
        let text = format!(
            "cluster {name} uses the auto-upgrade channel `{channel}`: AKS also upgrades it automatically, and may reject a control-plane-only upgrade"
        );
        findings.warn(nameless(text).with_hint(format!(
            "if it does, run `az aks update {options} --auto-upgrade-channel none` and `kup resume`; restore the channel afterwards"
        )));
    }
}

/// Checks the step from one version to the other, for the control plane and for each node pool. The run leaves out those in `left`.
fn check_versions(
    cluster: &Json,
    (now, to): (&Version, &Version),
    left: &BTreeSet<String>,
    findings: &mut Findings,
) {
    let step = format!("{now} to {to}");
    let skips = to.minor > now.minor + 1;
    if to < now {
        findings.refuse_for_certain(format!(
            "{step} is a downgrade, which AKS does not allow for a control plane"
        ));
    } else if skips && has_long_term_support(cluster) {
        // <https://learn.microsoft.com/en-us/azure/aks/long-term-support>
        findings.note(format!(
            "{step} skips a minor version, which AKS allows only between long-term support versions"
        ));
    } else if skips {
        findings.refuse_for_certain(format!("{step} skips a minor version, which AKS does not allow"));
    }
    for pool in items(cluster, "/agentPoolProfiles") {
        let name = text(pool, "/name");
        let state = text(pool, "/provisioningState");
        let version = version(text(pool, POOL_VERSION));
        if is_failed(state) && version.as_ref() == Some(to) && !left.contains(name) {
            findings.warn(repeated(AksPart::WHAT, pool, to));
        } else if is_failed(state) {
            add_broken::<AksPart>(name, &state_with_cause(pool), left.contains(name), findings);
        }
        if let Some(version) = version.filter(|version| version.minor + max_skew(version.minor) < to.minor) {
            findings.refuse_text(too_old(AksPart::WHAT, name, version, to));
        }
    }
}

/// Checks that AKS offers the target for this cluster. A new version reaches the regions one after the other, and old patches
/// are removed. <https://learn.microsoft.com/en-us/azure/aks/supported-kubernetes-versions>
async fn check_offer(cx: &Context, cluster: &Json, wanted: &str, whole: &str, findings: &mut Findings) {
    const LINE: &str = "az aks get-upgrades --resource-group {group} --name {cluster} --output json";
    let answer = match ask(cx, LINE, &[]).await {
        Ok(answer) => answer,
        Err(failure) => return warn_of_unknown_offer("AKS", wanted, &failure.message, findings),
    };
    let upgrades = items(&answer, "/controlPlaneProfile/upgrades");
    let mut offered: Vec<&str> = upgrades.map(|one| text(one, "/kubernetesVersion")).collect();
    offered.sort_by_key(|one| Reverse(version(one)));
    let minor = |text: &str| version(text).map_or(0, |version| version.minor);
    // AKS skips a minor version for a cluster that is out of support, and then needs a full upgrade.
    // <https://learn.microsoft.com/en-us/azure/aks/upgrade-aks-control-plane>
    let next = minor(text(cluster, "/currentKubernetesVersion")) + 1;
    let is_unsupported =
        !has_long_term_support(cluster) && offered.last().is_some_and(|oldest| minor(oldest) > next);
    let hint = match offered.last() {
        Some(oldest) if is_unsupported => {
            format!("the cluster is out of support and needs a full upgrade: `{whole} {oldest}`")
        }
        Some(_) => {
            "choose one of these versions; a new version can take 10 business days to reach all regions"
                .to_string()
        }
        None => {
            "wait for a newer version; if the cluster is out of support, migrate to a new cluster".to_string()
        }
    };
    let list = if offered.is_empty() { "none".to_string() } else { offered.join(", ") };
    if !offered.contains(&wanted) {
        let text = format!("AKS does not offer {wanted} for this cluster; it offers {list}");
        findings.refuse(nameless(text).with_hint(hint));
    } else if is_unsupported {
        findings.refuse(
            nameless("AKS does not allow a control-plane-only upgrade of this cluster".to_string())
                .with_hint(hint),
        );
    }
}

fn has_long_term_support(cluster: &Json) -> bool {
    text(cluster, "/supportPlan") == "AKSLongTermSupport"
}

fn is_failed(state: &str) -> bool {
    matches!(state, "Failed" | "Canceled")
}

/// Converts the state of a cluster or a pool. An upgrade that has neither succeeded nor failed is still running.
fn judge(what: &str, shown: &Json, group: &str) -> OperationState {
    let reason = format!("{what} is {}", state_with_cause(shown));
    match text(shown, "/provisioningState") {
        "Succeeded" => OperationState::Done,
        state if is_failed(state) => OperationState::Failed(Failure::last(reason).with_hint(format!(
            "see `az monitor activity-log list --resource-group {group} --status Failed`; fix the cause, then run `kup resume` to retry the upgrade"
        ))),
        _ => OperationState::Runs(reason),
    }
}

impl AksPart {
    /// Describes an operation in the cluster during which AKS refuses an upgrade of this part.
    fn other_operation(self, cx: &Context, cluster: &Json) -> Option<String> {
        let is_affected =
            |pool: &&Json| self == AksPart::ControlPlane || args::is(cx, "pool", text(pool, "/name"));
        let pools = items(cluster, "/agentPoolProfiles").filter(is_affected).map(|pool| ("node pool", pool));
        [("cluster", cluster)].into_iter().chain(pools).find_map(|(what, shown)| {
            let state = text(shown, "/provisioningState");
            let is_busy = !matches!(state, "Succeeded" | "") && !is_failed(state);
            is_busy.then(|| format!("{what} {} is {state}", text(shown, "/name")))
        })
    }

    /// Returns what AKS shows of this part.
    async fn show(self, cx: &Context) -> Result<Json> {
        match self {
            AksPart::ControlPlane => show(cx).await,
            AksPart::NodePool => {
                const LINE: &str = "az aks nodepool show --resource-group {group} --cluster-name {cluster} --name {pool} --output json";
                ask(cx, LINE, &[]).await
            }
        }
    }
}

#[async_trait]
impl ManagedPart for AksPart {
    async fn versions(&self, cx: &Context) -> Result<PartVersions> {
        let field = match self {
            AksPart::ControlPlane => "/currentKubernetesVersion",
            AksPart::NodePool => POOL_VERSION,
        };
        Ok(seen(&self.show(cx).await?, field, target(cx)?.1))
    }

    async fn running(&self, cx: &Context) -> Result<Option<String>> {
        let shown = self.show(cx).await?;
        if text(&shown, "/provisioningState") == "Upgrading" {
            return Ok(Some(BY_STATE.to_string()));
        }
        let cluster = if *self == AksPart::ControlPlane { shown } else { show(cx).await? };
        Ok(self.other_operation(cx, &cluster).map(|_| OTHER.to_string()))
    }

    async fn begin(&self, cx: &Context) -> Result<String> {
        let line = match self {
            AksPart::ControlPlane => {
                "az aks upgrade --resource-group {group} --name {cluster} --kubernetes-version {} --control-plane-only --yes --no-wait --output json"
            }
            AksPart::NodePool => {
                "az aks nodepool upgrade --resource-group {group} --cluster-name {cluster} --name {pool} --kubernetes-version {} --yes --no-wait --output json"
            }
        };
        change(cx, line, &[&target(cx)?.1]).await?;
        Ok(BY_STATE.to_string())
    }

    async fn follow(&self, cx: &Context, id: &str) -> Result<OperationState> {
        if id == OTHER {
            return Ok(self
                .other_operation(cx, &show(cx).await?)
                .map_or(OperationState::Done, OperationState::Runs));
        }
        let what = match self {
            AksPart::ControlPlane => "the cluster".to_string(),
            AksPart::NodePool => format!("node pool {}", args::text(cx, "pool")?),
        };
        Ok(judge(&what, &self.show(cx).await?, args::text(cx, "group")?))
    }

    fn drained_group<'c>(&self, cx: &'c Context) -> Option<&'c str> {
        args::text(cx, "pool").ok().filter(|_| *self == AksPart::NodePool)
    }
}

/// Reads the version and the state. AKS shows the target version as soon as an upgrade starts, even
/// if it fails later: <https://github.com/Azure/AKS/issues/3558>
fn seen(shown: &Json, field: &str, wanted: String) -> PartVersions {
    let state = text(shown, "/provisioningState");
    let unfinished = if state == "Upgrading" || is_failed(state) { state } else { "" };
    PartVersions::new(text(shown, field), &wanted, unfinished)
}

#[async_trait]
impl NodeGroups for AksPart {
    const WHAT: &'static str = "node pool";
    const ARGUMENT: &'static str = "pool";
    const LABEL: &'static str = "kubernetes.azure.com/agentpool";

    /// With the setting `Cordon`, AKS puts a node that it cannot drain into quarantine, and reports success.
    async fn given_up(&self, cx: &Context, node: &Node) -> Option<Finding> {
        let status = api::label(&node.metadata, "kubernetes.azure.com/upgrade-status");
        let name = node.metadata.name.as_deref().filter(|_| status == Some("Quarantined"))?;
        let cause = protected_pod(cx, &[name]).await;
        let text = format!("AKS could not drain node {name} and quarantined it on the old version{cause}");
        Some(nameless(text).with_hint(
            "another run will not upgrade it: unblock the eviction of its pods, then follow the steps \
             for undrainable nodes in https://learn.microsoft.com/en-us/azure/aks/upgrade-options",
        ))
    }

    async fn list(&self, cx: &Context) -> Result<Vec<(String, PartVersions)>> {
        let cluster = show(cx).await?;
        let (_, wanted) = target(cx)?;
        let seen = |pool| (text(pool, "/name").to_string(), seen(pool, POOL_VERSION, wanted.clone()));
        Ok(items(&cluster, "/agentPoolProfiles").map(seen).collect())
    }

    async fn tags(&self, cx: &Context) -> Result<Json> {
        Ok(show(cx).await?["tags"].clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::managed::UpgradePart;
    use dsl::value::Value;
    use fixtures::fixture::{Fixture, perform};
    use serde_json::json;

    const SHOW: &str = "az aks show --resource-group rg --name prod --output json";
    const BEGIN: &str = "az aks upgrade --resource-group rg --name prod --kubernetes-version 1.34.2 --control-plane-only --yes --no-wait --output json";

    fn step(fixture: &Fixture) -> Context {
        let text = |text: &str| Value::Text(text.into());
        let to = Value::Version("v1.34.2".parse().unwrap());
        fixture.step(&[("group", text("rg")), ("cluster", text("prod")), ("pool", text("web")), ("to", to)])
    }

    fn cluster(version: &str, state: &str, nodes: &str) -> String {
        format!(
            r#"{{"name":"prod","currentKubernetesVersion":"{version}","provisioningState":"{state}","powerState":{{"code":"Running"}},"agentPoolProfiles":[{{"name":"web","currentOrchestratorVersion":"{nodes}","provisioningState":"Succeeded"}}]}}"#
        )
    }

    #[tokio::test]
    async fn follows_an_upgrade_by_the_state_of_the_cluster() {
        let fixture = Fixture::default()
            .says(SHOW, &cluster("1.33.4", "Succeeded", "1.33.4"))
            .says(SHOW, &cluster("1.33.4", "Succeeded", "1.33.4"))
            .says(BEGIN, "")
            .says(SHOW, &cluster("1.33.4", "Upgrading", "1.33.4"))
            .says(SHOW, &cluster("1.34.2", "Succeeded", "1.33.4"));
        assert_eq!(perform(&UpgradePart(AksPart::ControlPlane), &step(&fixture)).await, Ok(Value::None));
    }

    #[tokio::test]
    async fn follows_a_running_upgrade_and_reports_a_failed_one() {
        let fixture = Fixture::default()
            .says(SHOW, &cluster("1.33.4", "Upgrading", "1.33.4"))
            .says(SHOW, &cluster("1.33.4", "Upgrading", "1.33.4"))
            .says(SHOW, &cluster("1.33.4", "Failed", "1.33.4"));
        let failure = perform(&UpgradePart(AksPart::ControlPlane), &step(&fixture)).await.unwrap_err();
        assert_eq!(failure.message, "the cluster is Failed");
        assert!(!fixture.sent().contains("az aks upgrade"));
    }

    #[tokio::test]
    async fn starts_a_failed_upgrade_again() {
        let show = "az aks nodepool show --resource-group rg --cluster-name prod --name web --output json";
        let begin = "az aks nodepool upgrade --resource-group rg --cluster-name prod --name web --kubernetes-version 1.34.2 --yes --no-wait --output json";
        let pool = |state: &str| {
            format!(r#"{{"name":"web","currentOrchestratorVersion":"1.34.2","provisioningState":"{state}"}}"#)
        };
        for state in ["Failed", "Canceled"] {
            let fixture = Fixture::default()
                .says(show, &pool(state))
                .says(show, &pool(state))
                .says(SHOW, &cluster("1.34.2", "Succeeded", "1.34.2"))
                .says(begin, "")
                .says(show, &pool("Upgrading"))
                .says(show, &pool("Succeeded"));
            assert_eq!(
                perform(&UpgradePart(AksPart::NodePool), &step(&fixture)).await,
                Ok(Value::None),
                "{state}"
            );
            assert!(fixture.sent().contains(begin), "{state}: no second upgrade was sent");
        }
        // kup follows a running upgrade, although AKS already shows the target version.
        let fixture = Fixture::default()
            .says(show, &pool("Upgrading"))
            .says(show, &pool("Upgrading"))
            .says(show, &pool("Succeeded"));
        assert_eq!(perform(&UpgradePart(AksPart::NodePool), &step(&fixture)).await, Ok(Value::None));
        assert!(!fixture.sent().contains(begin));
    }

    #[tokio::test]
    async fn warns_of_an_auto_upgrade_channel() {
        let shown = cluster("1.33.4", "Succeeded", "1.33.4").replacen(
            '{',
            r#"{"autoUpgradeProfile":{"upgradeChannel":"patch"},"#,
            1,
        );
        let said = check(&step(&Fixture::default().says(SHOW, &shown))).await.unwrap();
        assert!(said.contains("cluster prod uses the auto-upgrade channel `patch`"), "{said}");
    }

    #[test]
    fn a_failure_has_the_cause_that_aks_reports() {
        let error = json!({ "code": "UpgradeFailed", "message": "Drain node aks-web-1 failed" });
        let shown = json!({ "provisioningState": "Failed", "status": { "provisioningError": error } });
        let OperationState::Failed(failure) = judge("node pool web", &shown, "rg") else { panic!() };
        assert_eq!(failure.message, "node pool web is Failed (UpgradeFailed: Drain node aks-web-1 failed)");
    }

    #[tokio::test]
    async fn checks_the_cluster_and_its_pools() {
        let check = |version: &str, state: &str, nodes: &str| {
            let fixture = Fixture::default().says(SHOW, &cluster(version, state, nodes));
            let cx = step(&fixture);
            async move { check(&cx).await.map_err(|failure| failure.message) }
        };
        let well = check("1.33.4", "Succeeded", "1.33.4").await.unwrap();
        assert!(well.starts_with("AKS cluster prod is Succeeded with v1.33.4"), "{well}");
        assert!(check("1.32.4", "Succeeded", "1.32.4").await.unwrap_err().contains("skips a minor"));
        assert!(check("1.33.4", "Failed", "1.33.4").await.unwrap_err().starts_with("cluster prod is Failed"));
        assert!(check("1.33.4", "Succeeded", "1.30.1").await.unwrap_err().contains("too old for"));
    }

    #[tokio::test]
    async fn waits_for_an_update_of_the_node_image_and_then_upgrades_in_the_same_attempt() {
        let idle = cluster("1.33.4", "Succeeded", "1.33.4");
        let busy = idle.replace(r#""Succeeded"}]"#, r#""UpgradingNodeImageVersion"}]"#);
        let shown =
            [&busy, &busy, &busy, &idle, &idle, &idle, &idle, &cluster("1.34.2", "Succeeded", "1.33.4")];
        let fixture =
            shown.iter().fold(Fixture::default().says(BEGIN, ""), |fixture, shown| fixture.says(SHOW, shown));
        assert_eq!(perform(&UpgradePart(AksPart::ControlPlane), &step(&fixture)).await, Ok(Value::None));
        assert_eq!(fixture.sent().lines().position(|line| line.ends_with(BEGIN)), Some(7));
        let cx = step(&Fixture::default());
        let busy: Json = serde_json::from_str(&busy).unwrap();
        assert_eq!(
            AksPart::NodePool.other_operation(&cx, &busy).unwrap(),
            "node pool web is UpgradingNodeImageVersion"
        );
        assert!(seen(&busy["agentPoolProfiles"][0], POOL_VERSION, "1.33.4".into()).done().is_some());
    }

    /// Checks a cluster with more fields, for which AKS offers these versions. Returns the reason for a refusal, and its hint.
    async fn refusal(now: &str, fields: &str, offered: &[&str]) -> String {
        let upgrades: Vec<Json> = offered.iter().map(|one| json!({ "kubernetesVersion": one })).collect();
        let fixture = Fixture::default()
            .says(SHOW, &cluster(now, "Succeeded", now).replacen('{', &format!("{{{fields}"), 1))
            .says(
                "az aks get-upgrades --resource-group rg --name prod --output json",
                &json!({ "controlPlaneProfile": { "upgrades": upgrades } }).to_string(),
            );
        check(&step(&fixture)).await.err().map(|f| format!("{}; {}", f.message, f.hint)).unwrap_or_default()
    }

    #[tokio::test]
    async fn refuses_a_version_that_aks_does_not_offer() {
        assert_eq!(refusal("1.33.4", "", &["1.33.5", "1.34.2"]).await, "");
        assert_eq!(refusal("1.34.2", "", &[]).await, "", "only node pools are left");
        let text = refusal("1.33.4", "", &["1.33.5", "1.34.1"]).await;
        assert!(
            text.starts_with("AKS does not offer 1.34.2 for this cluster; it offers 1.34.1, 1.33.5;"),
            "{text}"
        );
        let text = refusal("1.31.4", "", &["1.34.2"]).await;
        let full =
            "full upgrade: `az aks upgrade --resource-group rg --name prod --kubernetes-version 1.34.2`";
        assert!(text.contains(full), "{text}");
        assert_eq!(refusal("1.32.4", r#""supportPlan":"AKSLongTermSupport","#, &["1.34.2"]).await, "");
    }

    #[tokio::test]
    async fn refuses_clusters_whose_control_plane_cannot_be_upgraded_alone() {
        let text = refusal("1.33.4", r#""maxAgentPools":1,"#, &["1.34.2"]).await;
        assert!(text.contains("AKS would upgrade all pools together with the control plane"), "{text}");
        assert_eq!(refusal("1.33.4", r#""maxAgentPools":100,"#, &["1.34.2"]).await, "");
        let sets = cluster("1.33.4", "Succeeded", "1.33.4").replace("[{", r#"[{"type":"AvailabilitySet","#);
        let failure = check(&step(&Fixture::default().says(SHOW, &sets))).await.unwrap_err();
        assert!(failure.message.contains("uses availability sets"), "{failure:?}");
        let automatic = r#""sku":{"name":"Automatic"},"autoUpgradeProfile":{"upgradeChannel":"stable"},"#;
        let text = refusal("1.33.4", automatic, &["1.34.2"]).await;
        assert!(text.contains("which AKS upgrades itself") && !text.contains("channel"), "{text}");
    }

    #[tokio::test]
    async fn names_the_pod_that_keeps_a_node_in_quarantine() {
        let fixture = Fixture::default().says(SHOW, &cluster("1.34.2", "Succeeded", "1.34.2"));
        fixture.cluster.node("n1", "v1.33.4", true);
        let mut node = fixture.cluster.get("/api/v1/nodes/n1");
        node["metadata"]["labels"] =
            json!({ AksPart::LABEL: "web", "kubernetes.azure.com/upgrade-status": "Quarantined" });
        fixture.cluster.put("/api/v1/nodes/n1", node);
        let meta = |name: &str| json!({ "name": name, "namespace": "shop", "labels": { "app": "db" } });
        let pod = json!({ "metadata": meta("db-0"), "spec": { "nodeName": "n1", "containers": [] } });
        fixture.cluster.put("/api/v1/namespaces/shop/pods/db-0", pod);
        let budget = json!({ "metadata": meta("db"), "spec": { "selector": { "matchLabels": { "app": "db" } } },
            "status": { "disruptionsAllowed": 0, "currentHealthy": 1, "desiredHealthy": 1, "expectedPods": 1 } });
        fixture.cluster.put("/apis/policy/v1/namespaces/shop/poddisruptionbudgets/db", budget);
        let failure = crate::node_groups::check(AksPart::NodePool, &step(&fixture)).await.unwrap_err();
        assert!(failure.message.ends_with("PDB shop/db blocks the eviction of pod shop/db-0"), "{failure:?}");
        assert!(failure.hint.starts_with("another run will not upgrade it"), "{failure:?}");
    }
}
