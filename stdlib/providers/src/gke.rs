//! Upgrades GKE clusters with `gcloud container` on the local machine: first the control plane, then the node pools.
//! <https://cloud.google.com/kubernetes-engine/docs/how-to/upgrading-a-cluster>, and the reference of the command:
//! <https://cloud.google.com/sdk/gcloud/reference/container/clusters/upgrade>
//!
//! With `emulate=true`, GKE upgrades the control plane in two steps. After the first one, it behaves like the old minor version, and
//! the undo can restore the old version. The next upgrade without `emulate` is the second step. After 7 days, GKE does it itself.

use async_trait::async_trait;
use dsl::value::{Minor, Version};
use engine::problem::{Failure, Note};
use k8s_openapi::jiff::Timestamp;
use runtime::action::Context;
use serde_json::Value as Json;
use stdlib::args;
use stdlib::checks::{Findings, nameless};
use stdlib::verb::{Result, first_of};

use crate::managed::{
    self, ManagedPart, OperationState, PartVersions, ask, change, check_rollback_window, cluster_version,
    items, rollback_window, text, too_old, version, warn_of_unknown_offer,
};
use crate::node_groups::{NodeGroups, add_broken, check_leave, excluded};
use crate::same_cluster::{self, ProviderCluster};
use crate::{other_nodes, owning_tool};

/// `gke upgrade control plane` and `gke upgrade node pool`: the part of the cluster that a step upgrades.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GkePart {
    /// The control plane.
    ControlPlane,
    /// The node pool that the step names.
    NodePool,
}

async fn describe(cx: &Context) -> Result<Json> {
    const LINE: &str = "gcloud container clusters describe {cluster} --location {location} --format=json";
    ask(cx, LINE, &[]).await
}

/// Returns the target. GKE would choose a suffix for a version without one, and kup could not tell when the upgrade is done.
fn target(cx: &Context) -> Result<(Version, String)> {
    let (version, text) = managed::target(cx)?;
    if version.vendor.starts_with("-gke.") {
        return Ok((version, text));
    }
    let release = version.release();
    let location = args::text(cx, "location")?;
    let hint = format!(
        "GKE versions look like {release}-gke.1036000; list them with `gcloud container get-server-config --location {location}`"
    );
    Err(Failure::last(format!("{version} is not a GKE version")).with_hint(hint).for_certain())
}

/// The fields of a cluster that can have the address of its API.
const ENDPOINTS: [&str; 6] = [
    "/endpoint",
    "/privateClusterConfig/publicEndpoint",
    "/privateClusterConfig/privateEndpoint",
    "/controlPlaneEndpointsConfig/dnsEndpointConfig/endpoint",
    "/controlPlaneEndpointsConfig/ipEndpointsConfig/publicEndpoint",
    "/controlPlaneEndpointsConfig/ipEndpointsConfig/privateEndpoint",
];

/// The first minor version that GKE can upgrade to in two steps.
const SINCE: Minor = Minor { major: 1, minor: 33 };

/// Returns the minor version that the control plane still behaves like, between the two steps of an upgrade.
fn emulated(cluster: &Json) -> Option<Minor> {
    let now = version(text(cluster, "/currentMasterVersion"))?.minor();
    text(cluster, "/currentEmulatedVersion").parse::<Minor>().ok().filter(|emulated| *emulated < now)
}

/// Returns whether a step upgrades the control plane so that it can go back.
fn emulates(cx: &Context) -> bool {
    args::is_true(cx, "emulate")
}

/// Returns whether GKE creates, scales and upgrades the nodes by itself. There is then no node pool
/// to upgrade. <https://cloud.google.com/kubernetes-engine/docs/how-to/upgrading-a-cluster>
fn is_autopilot(cluster: &Json) -> bool {
    cluster.pointer("/autopilot/enabled") == Some(&Json::Bool(true))
}

/// The result for the nodes of such a cluster.
const AUTOPILOT: &str = "GKE upgrades Autopilot nodes automatically";

fn pool<'a>(cluster: &'a Json, name: &str) -> Result<&'a Json> {
    let found = items(cluster, "/nodePools").find(|pool| text(pool, "/name") == name);
    found.ok_or_else(|| Failure::last(format!("the cluster has no node pool {name}")))
}

/// `check gke`: checks that the cluster is healthy and can be upgraded to a version.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let (to, wanted) = target(cx)?;
    let cluster = describe(cx).await?;
    let name = text(&cluster, "/name");
    let status = text(&cluster, "/status");
    let now: Version = cluster_version(name, text(&cluster, "/currentMasterVersion"))?;
    let mut findings = Findings::default();
    if !matches!(status, "RUNNING" | "RECONCILING") {
        findings.refuse_text(format!("cluster {name} is {status}: {}", text(&cluster, "/statusMessage")));
    }
    if to < now {
        findings.refuse_text(format!(
            "{now} to {to} is a downgrade: `kup rollback` can roll back a run that used `rollback_window`, and GKE allows a downgrade to an older patch"
        ));
    } else if to.minor > now.minor + 1 {
        findings.refuse_for_certain(format!("{now} to {to} skips a minor version, which GKE does not allow"));
    } else if to > now {
        check_offer(cx, &cluster, &wanted, &mut findings).await?;
        owning_tool::warn(&cluster["resourceLabels"], &mut findings);
    }
    warn_of_cluster(cx, &cluster, &mut findings);

    check_rollback_window(cx, "GKE", &mut findings);
    if !rollback_window(cx).is_zero() && (to.minor() < SINCE || (to.minor() == now.minor() && to != now)) {
        findings.refuse_text(format!(
            "GKE supports a rollback window only for minor upgrades to {SINCE} or later: remove `rollback_window`"
        ));
    }
    let location = args::text(cx, "location")?;
    let provided = ProviderCluster {
        name: format!("GKE cluster {name}"),
        endpoints: ENDPOINTS.map(|field| text(&cluster, field)).to_vec(),
        authority: text(&cluster, "/masterAuth/clusterCaCertificate"),
        version: Some(now.minor()),
        login: format!("gcloud container clusters get-credentials {name} --location {location}"),
        ..ProviderCluster::default()
    };
    let address = same_cluster::compare(cx, &provided, &mut findings).await?;
    check_pools(cx, &cluster, &to, &mut findings).await?;
    let summary = format!("GKE cluster {name} is {status} with {now}{address}");
    findings.conclude(summary, "see `gcloud container clusters describe`")
}

/// Returns the release channel of a cluster, if it has one.
fn channel(cluster: &Json) -> Option<&str> {
    Some(text(cluster, "/releaseChannel/channel")).filter(|channel| !matches!(*channel, "" | "UNSPECIFIED"))
}

/// Checks that GKE offers the target. A cluster in a release channel may take a patch of another channel, if its own one has
/// this minor version. <https://cloud.google.com/kubernetes-engine/docs/concepts/release-channels>
async fn check_offer(cx: &Context, cluster: &Json, wanted: &str, findings: &mut Findings) -> Result<()> {
    let answer =
        match ask(cx, "gcloud container get-server-config --location {location} --format=json", &[]).await {
            Ok(answer) => answer,
            Err(failure) => {
                warn_of_unknown_offer("GKE", wanted, &failure.message, findings);
                return Ok(());
            }
        };

    let mut all: Vec<&str> = items(&answer, "/validMasterVersions").filter_map(Json::as_str).collect();
    let mut own = all.clone();
    for one in items(&answer, "/channels") {
        let versions: Vec<&str> = items(one, "/validVersions").filter_map(Json::as_str).collect();
        all.extend(&versions);
        if channel(cluster) == Some(text(one, "/channel")) {
            own = versions;
        }
    }
    if all.is_empty() {
        findings.note("GKE listed no versions".to_string());
        return Ok(());
    }

    let minor = |text: &str| version(text).map(|version| version.minor());
    own.retain(|one| minor(one) == minor(wanted));
    if own.is_empty() || !all.contains(&wanted) {
        let others: Vec<String> = own.iter().map(|one| one.to_string()).collect();
        let others = if others.is_empty() { "none".to_string() } else { first_of(&others, 3) };
        let text = format!(
            "GKE does not offer {wanted} for this cluster; for this minor version, it offers {others}"
        );
        let hint =
            format!("see `gcloud container get-server-config --location {}`", args::text(cx, "location")?);
        findings.refuse(nameless(text).with_hint(hint));
    }
    Ok(())
}

/// Warns of what GKE reports, and of what it does by itself.
fn warn_of_cluster(cx: &Context, cluster: &Json, findings: &mut Findings) {
    let mut warn = |text: String, hint: &str| findings.warn(nameless(text).with_hint(hint));
    for condition in items(cluster, "/conditions") {
        let text = format!("GKE reports: {}", text(condition, "/message"));
        warn(text, "fix this first, or the upgrade may fail");
    }
    if let Some(old) = emulated(cluster) {
        let text = format!("the control plane emulates {old} until its upgrade is finished");
        warn(text, "after that, it cannot be rolled back");
    }
    if is_autopilot(cluster) {
        let text = format!("{AUTOPILOT}, regardless of kup's maintenance window and approvals");
        warn(text, "set a maintenance window in GKE, and run `kup run std/validate` afterwards");
    } else if let Some(channel) = channel(cluster) {
        let text = format!(
            "the release channel {channel} also upgrades this cluster, regardless of kup's maintenance window and approvals"
        );
        warn(text, "to prevent this, add a maintenance exclusion in GKE");
    }

    // <https://cloud.google.com/kubernetes-engine/docs/concepts/maintenance-windows-and-exclusions>
    let now = i64::try_from(cx.ports.clock.wall().as_secs()).unwrap_or_default();
    let exclusions = cluster["maintenancePolicy"]["window"]["maintenanceExclusions"].as_object();
    for (name, exclusion) in exclusions.into_iter().flatten() {
        let second = |field: &str| text(exclusion, field).parse::<Timestamp>().ok().map(Timestamp::as_second);
        let has_begun = second("/startTime").is_none_or(|start| start <= now);
        if has_begun && second("/endTime").is_none_or(|end| now < end) {
            let text = format!(
                "the maintenance exclusion `{name}` is active, but GKE does not apply it to this upgrade"
            );
            warn(text, "ask its owner whether the cluster can be upgraded now");
        }
    }
}

/// Checks the node pools.
async fn check_pools(cx: &Context, cluster: &Json, to: &Version, findings: &mut Findings) -> Result<()> {
    if !is_autopilot(cluster) {
        other_nodes::warn::<GkePart>(cx, findings);
    }
    let names: Vec<&str> = items(cluster, "/nodePools").map(|pool| text(pool, "/name")).collect();
    check_leave::<GkePart>(cx, &names, findings)?;

    let left = excluded::<GkePart>(cx).await?;
    for pool in items(cluster, "/nodePools") {
        let name = text(pool, "/name");
        let status = text(pool, "/status");
        if matches!(status, "ERROR" | "RUNNING_WITH_ERROR" | "STOPPING") {
            add_broken::<GkePart>(name, status, left.contains(name), findings);
        }
        // <https://cloud.google.com/kubernetes-engine/docs/concepts/node-pool-upgrade-strategies>
        let waits = text(pool, "/upgradeSettings/strategy") == "BLUE_GREEN"
            && pool.pointer("/upgradeSettings/blueGreenSettings/autoscaledRolloutPolicy").is_some();
        if waits && !left.contains(name) && version(text(pool, "/version")).as_ref() != Some(to) {
            let text = format!(
                "node pool {name} uses autoscaled blue-green upgrades: GKE waits for days before it drains the nodes"
            );
            findings.warn(
                nameless(text)
                    .with_hint("kup waits too; you can stop it and continue later with `kup resume`"),
            );
        }
        // GKE supports nodes that are up to two minor releases older than their control plane.
        // https://cloud.google.com/kubernetes-engine/versioning
        if let Some(old) = version(text(pool, "/version")).filter(|version| version.minor + 2 < to.minor) {
            findings.refuse_text(too_old(GkePart::WHAT, name, old, to));
        }
    }
    Ok(())
}

/// Finds the running upgrade of the control plane or of a node pool.
async fn running(cx: &Context, pool: Option<&str>) -> Result<Option<String>> {
    const LINE: &str =
        "gcloud container operations list --location {location} --filter=status!=DONE --format=json";
    let name = args::text(cx, "cluster")?;
    let operations = ask(cx, LINE, &[]).await?;
    let (kind, end) = match pool {
        None => ("UPGRADE_MASTER", format!("/clusters/{name}")),
        Some(pool) => ("UPGRADE_NODES", format!("/clusters/{name}/nodePools/{pool}")),
    };
    let ours = |operation: &&Json| {
        text(operation, "/operationType") == kind
            && text(operation, "/status") != "DONE"
            && text(operation, "/targetLink").ends_with(&end)
    };
    let found = items(&operations, "").find(ours);
    Ok(found.map(|operation| text(operation, "/name").to_string()))
}

/// Starts an upgrade and returns its operation. With `--async`, the command does not print the operation, so kup finds it in the list.
async fn begin(cx: &Context, pool: Option<&str>, to: &str, emulate: bool) -> Result<String> {
    let part = match pool {
        Some(_) => "--node-pool {pool}",
        // kup itself waits for a shorter time.
        None if emulate => "--master --control-plane-soak-duration 7d",
        None => "--master",
    };
    let line = format!(
        "gcloud container clusters upgrade {{cluster}} --location {{location}} --cluster-version {{}} {part} --async --quiet --format=json"
    );
    change(cx, &line, &[to]).await?;
    operation(cx, pool, "started").await
}

/// Returns the operation of an upgrade that was just `started` or `finished`.
async fn operation(cx: &Context, pool: Option<&str>, what: &str) -> Result<String> {
    let text = format!("the upgrade was {what}, but GKE does not list its operation");
    let hint = "see `gcloud container operations list`; a retry checks the version first";
    running(cx, pool).await?.ok_or_else(|| Failure::unknown(text).with_hint(hint))
}

/// Starts the second step of an upgrade and returns its operation.
async fn finish(cx: &Context) -> Result<String> {
    const LINE: &str = "gcloud container clusters complete-control-plane-upgrade {cluster} --location {location} --quiet --format=json";
    let answer = change(cx, LINE, &[]).await?;
    match text(&answer, "/operationType") {
        "" => operation(cx, None, "finished").await,
        _ => Ok(text(&answer, "/name").to_string()),
    }
}

impl GkePart {
    /// Returns the name of the node pool, or `None` for the control plane.
    fn pool(self, cx: &Context) -> Result<Option<&str>> {
        match self {
            GkePart::ControlPlane => Ok(None),
            GkePart::NodePool => args::text(cx, "pool").map(Some),
        }
    }
}

#[async_trait]
impl ManagedPart for GkePart {
    async fn versions(&self, cx: &Context) -> Result<PartVersions> {
        let cluster = describe(cx).await?;
        let part = self.pool(cx)?;
        if part.is_some() && is_autopilot(&cluster) {
            return Ok(PartVersions { settled: AUTOPILOT.to_string(), ..PartVersions::default() });
        }
        let (shown, field) = match part {
            None => (&cluster, "/currentMasterVersion"),
            Some(name) => (pool(&cluster, name)?, "/version"),
        };
        let now = text(shown, field);
        let status = text(shown, "/status");
        let (_, wanted) = target(cx)?;
        if let Some(old) = emulated(&cluster).filter(|_| part.is_none() && !emulates(cx)) {
            return Ok(PartVersions::new(now, &wanted, &format!("emulating {old}")));
        }
        // GKE may show the new version before the upgrade has ended.
        let is_running = now == wanted && status == "RECONCILING" && running(cx, part).await?.is_some();
        Ok(PartVersions::new(now, &wanted, if is_running { status } else { unfinished(status) }))
    }

    async fn running(&self, cx: &Context) -> Result<Option<String>> {
        running(cx, self.pool(cx)?).await
    }

    async fn begin(&self, cx: &Context) -> Result<String> {
        let pool = self.pool(cx)?;
        let emulate = emulates(cx);
        if pool.is_none() && !emulate && emulated(&describe(cx).await?).is_some() {
            return finish(cx).await;
        }
        begin(cx, pool, &target(cx)?.1, emulate).await
    }

    fn drained_group<'c>(&self, cx: &'c Context) -> Option<&'c str> {
        self.pool(cx).ok().flatten()
    }

    async fn go_back(&self, cx: &Context, old: &str) -> Result<String> {
        if emulated(&describe(cx).await?).is_none() {
            return Err(Failure::last("GKE has finished the upgrade, so the control plane cannot be rolled back")
                .with_hint("GKE does this automatically after 7 days; stay on the new version and fix the problems there"));
        }
        begin(cx, None, old, false).await
    }

    async fn follow(&self, cx: &Context, id: &str) -> Result<OperationState> {
        let line = "gcloud container operations describe {} --location {location} --format=json";
        let answer = ask(cx, line, &[id]).await?;
        let error = text(&answer, "/error/message");
        Ok(match text(&answer, "/status") {
            "DONE" if error.is_empty() => OperationState::Done,
            "DONE" => {
                OperationState::Failed(Failure::last(format!("operation {id} failed: {error}")).with_hint(
                    "fix the cause, then run `kup resume` to retry the upgrade; upgraded nodes are kept",
                ))
            }
            state => OperationState::Runs(format!("operation {id} is {state}")),
        })
    }
}

/// Returns the status if an upgrade has failed; otherwise an empty text.
fn unfinished(status: &str) -> &str {
    if matches!(status, "ERROR" | "RUNNING_WITH_ERROR") { status } else { "" }
}

#[async_trait]
impl NodeGroups for GkePart {
    const WHAT: &'static str = "node pool";
    const ARGUMENT: &'static str = "pool";
    const LABEL: &'static str = "cloud.google.com/gke-nodepool";

    async fn list(&self, cx: &Context) -> Result<Vec<(String, PartVersions)>> {
        let cluster = describe(cx).await?;
        let (_, wanted) = target(cx)?;
        if is_autopilot(&cluster) {
            return Ok(Vec::new());
        }
        let seen =
            |pool| PartVersions::new(text(pool, "/version"), &wanted, unfinished(text(pool, "/status")));
        Ok(items(&cluster, "/nodePools").map(|pool| (text(pool, "/name").to_string(), seen(pool))).collect())
    }

    async fn tags(&self, cx: &Context) -> Result<Json> {
        Ok(describe(cx).await?["resourceLabels"].clone())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use dsl::value::Value;
    use fixtures::fixture::{Fixture, perform};
    use runtime::action::Action;
    use serde_json::json;

    use super::*;
    use crate::managed::UpgradePart;

    const DESCRIBE: &str = "gcloud container clusters describe prod --location eu --format=json";
    const LIST: &str = "gcloud container operations list --location eu --filter=status!=DONE --format=json";
    const TARGET: &str = "1.34.2-gke.1036000";

    fn step(fixture: &Fixture) -> Context {
        let text = |text: &str| Value::Text(text.into());
        let to = Value::Version(format!("v{TARGET}").parse().unwrap());
        fixture.step(&[
            ("cluster", text("prod")),
            ("location", text("eu")),
            ("pool", text("web")),
            ("to", to),
        ])
    }

    fn cluster(master: &str, nodes: &str, status: &str) -> String {
        format!(
            r#"{{"name":"prod","status":"{status}","currentMasterVersion":"{master}","nodePools":[{{"name":"web","version":"{nodes}","status":"RUNNING"}}]}}"#
        )
    }

    #[tokio::test]
    async fn follows_the_operation_of_a_node_pool() {
        let end = "https://x/clusters/prod/nodePools/web";
        let operation = |status: &str| {
            format!(
                r#"{{"name":"op1","operationType":"UPGRADE_NODES","status":"{status}","targetLink":"{end}"}}"#
            )
        };
        let begin = format!(
            "gcloud container clusters upgrade prod --location eu --cluster-version {TARGET} --node-pool web --async --quiet --format=json"
        );
        let look = "gcloud container operations describe op1 --location eu --format=json";
        let fixture = Fixture::default()
            .says(DESCRIBE, &cluster(TARGET, "1.33.4-gke.1", "RUNNING"))
            .says(DESCRIBE, &cluster(TARGET, TARGET, "RUNNING"))
            .says(LIST, "[]")
            .says(&begin, "")
            .says(LIST, &format!("[{}]", operation("RUNNING")))
            .says(look, &operation("RUNNING"))
            .says(look, &operation("DONE"));
        assert_eq!(perform(&UpgradePart(GkePart::NodePool), &step(&fixture)).await, Ok(Value::None));
        assert_eq!(fixture.sent().lines().filter(|line| line.contains("clusters upgrade")).count(), 1);
    }

    #[tokio::test]
    async fn an_upgrade_in_two_steps_can_go_back_until_the_second_one() {
        const OLD: &str = "1.33.4-gke.1";
        const DONE: &str = r#"{"status":"DONE"}"#;
        let look = "gcloud container operations describe op1 --location eu --format=json";
        let operation = r#"{"name":"op1","operationType":"UPGRADE_MASTER","status":"RUNNING","targetLink":"https://x/clusters/prod"}"#;
        let running = format!("[{operation}]");
        let upgrade = |to: &str, more: &str| {
            format!(
                "gcloud container clusters upgrade prod --location eu --cluster-version {to} --master{more} --async --quiet --format=json"
            )
        };
        let emulating = |old: &str| {
            let field = format!(r#"{{"currentEmulatedVersion":"{old}","#);
            cluster(TARGET, OLD, "RUNNING").replacen('{', &field, 1)
        };
        let emulate = |fixture: &Fixture| {
            let mut cx = step(fixture);
            Arc::make_mut(&mut cx.args).insert("emulate".into(), Value::Bool(true));
            cx
        };
        let control_plane = UpgradePart(GkePart::ControlPlane);
        let first = Fixture::default()
            .says(DESCRIBE, &cluster(OLD, OLD, "RUNNING"))
            .says(DESCRIBE, &emulating("1.33"))
            .says(LIST, "[]")
            .says(LIST, &running)
            .says(&upgrade(TARGET, " --control-plane-soak-duration 7d"), "")
            .says(look, DONE);
        assert_eq!(perform(&control_plane, &emulate(&first)).await, Ok(Value::None));

        let back = Fixture::default()
            .says(DESCRIBE, &emulating("1.33"))
            .says(LIST, "[]")
            .says(LIST, &running)
            .says(&upgrade(OLD, ""), "")
            .says(look, DONE);
        control_plane.undo(&emulate(&back), &Value::Text(OLD.into())).await.unwrap();
        assert!(back.sent().contains(&upgrade(OLD, "")));

        let complete = "gcloud container clusters complete-control-plane-upgrade prod --location eu --quiet --format=json";
        let second = Fixture::default()
            .says(DESCRIBE, &emulating("1.33"))
            .says(DESCRIBE, &emulating("1.33"))
            .says(DESCRIBE, &emulating(""))
            .says(LIST, "[]")
            .says(complete, operation)
            .says(look, DONE);
        assert_eq!(perform(&control_plane, &step(&second)).await, Ok(Value::None));
        let late = control_plane.undo(&emulate(&second), &Value::Text(OLD.into())).await.unwrap_err();
        assert!(late.message.starts_with("GKE has finished the upgrade"), "{late:?}");
    }

    #[tokio::test]
    async fn reports_a_failed_operation() {
        let operation = r#"{"name":"op1","operationType":"UPGRADE_MASTER","status":"DONE","error":{"code":13,"message":"internal"}}"#;
        let fixture = Fixture::default()
            .says("gcloud container operations describe op1 --location eu --format=json", operation);
        let Ok(OperationState::Failed(failure)) = GkePart::ControlPlane.follow(&step(&fixture), "op1").await
        else {
            panic!()
        };
        assert_eq!(failure.message, "operation op1 failed: internal");
    }

    #[tokio::test]
    async fn skips_the_nodes_of_an_autopilot_cluster() {
        let pools = cluster(TARGET, "1.33.4-gke.1", "RUNNING");
        let fixture =
            Fixture::default().says(DESCRIBE, &pools.replacen('{', r#"{"autopilot":{"enabled":true},"#, 1));
        let done = perform(&UpgradePart(GkePart::NodePool), &step(&fixture)).await;
        assert_eq!(done, Ok(Value::Text(AUTOPILOT.into())));
        assert!(!fixture.sent().contains("clusters upgrade"));
        assert_eq!(GkePart::NodePool.list(&step(&fixture)).await, Ok(Vec::new()));
        assert!(check(&step(&fixture)).await.unwrap().contains(AUTOPILOT));
    }

    #[tokio::test]
    async fn refuses_a_version_that_the_channel_of_the_cluster_does_not_offer() {
        let is_offered = async |own: &str, rapid: &str| {
            let channel = |name: &str, version: &str| json!({ "channel": name, "validVersions": [version] });
            let config = json!({ "channels": [channel("STABLE", own), channel("RAPID", rapid)] });
            let fixture = Fixture::default()
                .says("gcloud container get-server-config --location eu --format=json", &config.to_string());
            let cluster = json!({ "releaseChannel": { "channel": "STABLE" } });
            let mut findings = Findings::default();
            check_offer(&step(&fixture), &cluster, TARGET, &mut findings).await.unwrap();
            findings.conclude(String::new(), "").is_ok()
        };
        assert!(is_offered(TARGET, "1.35.0-gke.1").await);
        assert!(is_offered("1.34.1-gke.1", TARGET).await, "a newer patch of its minor version");
        assert!(!is_offered("1.33.9-gke.1", TARGET).await);
        assert!(!is_offered("1.34.1-gke.1", "1.34.3-gke.1").await);
    }

    #[tokio::test]
    async fn warns_of_a_channel_and_of_an_exclusion_that_is_in_force() {
        let until = |end: &str| json!({ "startTime": "1970-01-01T00:00:00Z", "endTime": end });
        let exclusions =
            json!({ "sale": until("2999-01-01T00:00:00Z"), "past": until("1970-01-01T00:00:00Z") });
        let cluster = json!({
            "releaseChannel": { "channel": "REGULAR" },
            "maintenancePolicy": { "window": { "maintenanceExclusions": exclusions } },
        });
        let mut findings = Findings::default();
        warn_of_cluster(&step(&Fixture::default()), &cluster, &mut findings);
        let said = findings.conclude(String::new(), "").unwrap().to_string();
        assert!(
            said.contains("warning: the release channel REGULAR") && said.contains("`sale` is active"),
            "{said}"
        );
        assert!(!said.contains("`past`"), "{said}");
    }

    #[tokio::test]
    async fn checks_the_cluster_and_its_pools() {
        let check = |master: &str, nodes: &str, status: &str| {
            let fixture = Fixture::default().says(DESCRIBE, &cluster(master, nodes, status));
            let cx = step(&fixture);
            async move { check(&cx).await.map_err(|failure| failure.message) }
        };
        let well = check("1.33.4-gke.1", "1.33.4-gke.1", "RUNNING").await.unwrap();
        assert!(well.starts_with("GKE cluster prod is RUNNING with v1.33.4-gke.1"), "{well}");
        assert!(
            check("1.32.4-gke.1", "1.32.4-gke.1", "RUNNING").await.unwrap_err().contains("skips a minor")
        );
        assert!(check("1.33.4-gke.1", "1.31.4-gke.1", "RUNNING").await.unwrap_err().contains("too old for"));
        assert!(
            check("1.33.4-gke.1", "1.33.4-gke.1", "ERROR")
                .await
                .unwrap_err()
                .starts_with("cluster prod is ERROR")
        );
    }
}
