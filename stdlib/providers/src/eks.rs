//! Upgrades EKS clusters with `aws eks` on the local machine: the control plane, managed node groups and add-ons.
//! <https://docs.aws.amazon.com/eks/latest/userguide/update-cluster.html>, and the reference of the commands:
//! <https://docs.aws.amazon.com/cli/latest/reference/eks/>
//!
//! With `rollback_window`, the undo returns a control plane to the previous minor release, as long as its node groups have the old one:
//! <https://docs.aws.amazon.com/eks/latest/userguide/rollback-cluster.html>

use async_trait::async_trait;
use dsl::value::{Minor, Value, Version};
use engine::inventory::Node;
use engine::problem::{Failure, Note};
use engine::version_skew::max_skew;
use runtime::action::Context;
use runtime::failed_read::OrLog;
use serde_json::Value as Json;
use stdlib::api;
use stdlib::args::{self, EksNodeGroupArgs, Force, VerbArgs};
use stdlib::checks::{Findings, nameless};
use stdlib::host::background;
use stdlib::verb::{Result, first_of};

use crate::budgets::protected_pod;
use crate::managed::{
    ManagedPart, OperationState, PartVersions, ask, change, check_rollback_window, cluster_version, items,
    rollback_window, text, too_old, warn_of_unknown_offer,
};
use crate::node_groups::{NodeGroups, add_broken, check_leave, excluded};
use crate::other_nodes::{self, NodeOwner};
use crate::same_cluster::{self, ProviderCluster};
use crate::{eks_addons, owning_tool};

/// <https://docs.aws.amazon.com/eks/latest/userguide/eks-ami-deprecation-faqs.html>
const LAST_WITH_AMAZON_LINUX_2: Minor = Minor { major: 1, minor: 32 };

/// The part of the cluster that a step upgrades.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EksPart {
    /// The control plane.
    ControlPlane,
    /// The managed node group that the step names.
    NodeGroup,
    /// The add-on that the step names.
    Addon,
}

/// Returns the target. EKS only has minor releases, in the format `1.34`.
pub(crate) fn target(cx: &Context) -> Result<(Minor, String)> {
    let minor = args::minor(cx, "to")?;
    Ok((minor, format!("{}.{}", minor.major, minor.minor)))
}

fn minor(version: &str) -> Option<Minor> {
    format!("v{version}").parse().ok()
}

/// Returns a token for a request. If the same attempt repeats the request, EKS does not start a second update.
fn token(cx: &Context) -> String {
    format!("kup-{}-{}-{}", cx.run_id, background::step_hash(cx), cx.attempt)
}

async fn describe(cx: &Context) -> Result<Json> {
    ask(cx, "aws eks describe-cluster --name {cluster} --output json", &[]).await
}

/// Returns all node groups with their names. `aws` reads all pages itself.
async fn groups(cx: &Context) -> Result<Vec<(String, Json)>> {
    let answer = ask(cx, "aws eks list-nodegroups --cluster-name {cluster} --output json", &[]).await?;
    let mut groups = Vec::new();
    for name in items(&answer, "/nodegroups").filter_map(Json::as_str) {
        groups.push((name.to_string(), group(cx, name).await?));
    }
    Ok(groups)
}

async fn group(cx: &Context, name: &str) -> Result<Json> {
    const LINE: &str =
        "aws eks describe-nodegroup --cluster-name {cluster} --nodegroup-name {} --output json";
    Ok(ask(cx, LINE, &[name]).await?.get("nodegroup").cloned().unwrap_or_default())
}

/// `check eks`: checks that the cluster and its node groups are healthy and can be upgraded to a minor release.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let name = args::text(cx, "cluster")?;
    let (to, wanted) = target(cx)?;
    let answer = describe(cx).await?;
    let mut findings = Findings::default();
    let status = text(&answer, "/cluster/status");
    let now: Minor = cluster_version(name, text(&answer, "/cluster/version"))?;
    if !matches!(status, "ACTIVE" | "UPDATING") {
        findings.refuse_text(format!("cluster {name} is {status}"));
    }
    if to < now {
        findings.refuse_text(format!(
            "{now} to {to} is a downgrade: `kup rollback` can roll back a run that used `rollback_window`, and EKS allows a rollback within 7 days"
        ));
    } else if to.minor > now.minor + 1 {
        findings.refuse_for_certain(format!("{now} to {to} skips a minor version, which EKS does not allow"));
    } else if to > now {
        check_offer(cx, &wanted, &mut findings).await;
        owning_tool::warn(&answer["cluster"]["tags"], &mut findings);
    }
    let can_reach = findings.against.is_empty() && findings.named.is_empty();
    for issue in items(&answer, "/cluster/health/issues") {
        let text =
            format!("EKS reports {} for cluster {name}: {}", text(issue, "/code"), text(issue, "/message"));
        findings.warn(nameless(text).with_hint("fix this first, or the upgrade may fail"));
    }

    check_rollback_window(cx, "EKS", &mut findings);
    if !rollback_window(cx).is_zero() && to > now {
        judge_rollback_window(cx, name, &answer, &mut findings);
    }
    let provided = ProviderCluster {
        name: format!("EKS cluster {name}"),
        endpoints: vec![text(&answer, "/cluster/endpoint")],
        authority: text(&answer, "/cluster/certificateAuthority/data"),
        version: Some(now),
        login: format!("aws eks update-kubeconfig --name {name}"),
        ..ProviderCluster::default()
    };
    let address = same_cluster::compare(cx, &provided, &mut findings).await?;

    let left = excluded::<EksPart>(cx).await?;
    let groups = groups(cx).await?;
    for (name, group) in &groups {
        judge_group(name, group, to, left.contains(name), &mut findings);
    }
    other_nodes::warn::<EksPart>(cx, &mut findings);

    let addons = eks_addons::names(cx).await?;
    if can_reach {
        eks_addons::check(cx, &addons, &answer, &mut findings).await?;
    }
    let known: Vec<&str> = groups.iter().map(|(name, _)| name).chain(&addons).map(String::as_str).collect();
    check_leave::<EksPart>(cx, &known, &mut findings)?;

    let filter = format!("categories=UPGRADE_READINESS,kubernetesVersions={wanted}");
    for (is_error, text) in insights(cx, &filter).await? {
        if is_error && !args::is(cx, "insights", "allow") {
            findings.refuse_text(text);
        } else {
            findings
                .warn(nameless(text).with_hint(format!("see `aws eks list-insights --cluster-name {name}`")));
        }
    }
    let hint = format!(
        "check `aws eks list-insights --cluster-name {name}` and the node groups; insights can be 24 \
         hours old, and `aws eks start-insights-refresh` refreshes them; `insights=allow` ignores \
         insights, and `leave=[GROUP]` excludes a node group"
    );
    findings.conclude(format!("EKS cluster {name} is {status} with {now}{address}"), &hint)
}

/// Checks that EKS offers a minor release. A new one comes some weeks after that of Kubernetes.
async fn check_offer(cx: &Context, wanted: &str, findings: &mut Findings) {
    let answer = match ask(cx, "aws eks describe-cluster-versions --output json", &[]).await {
        Ok(answer) => answer,
        Err(failure) => return warn_of_unknown_offer("EKS", wanted, &failure.message, findings),
    };

    let supported =
        items(&answer, "/clusterVersions").filter(|one| text(one, "/versionStatus") != "UNSUPPORTED");
    let offered: Vec<&str> = supported.map(|one| text(one, "/clusterVersion")).collect();
    // EKS still upgrades a cluster whose next version has left its list.
    let is_older_than_all = offered.iter().all(|one| minor(one) > minor(wanted));
    if !offered.contains(&wanted) && !is_older_than_all {
        let text = format!("EKS does not offer {wanted}; it offers {}", offered.join(", "));
        findings.refuse(nameless(text).with_hint("wait until `aws eks describe-cluster-versions` lists it"));
    }
}

/// Returns the errors and the warnings among the insights of EKS. Each one says whether it is an error.
async fn insights(cx: &Context, filter: &str) -> Result<Vec<(bool, String)>> {
    const LINE: &str = "aws eks list-insights --cluster-name {cluster} --filter {} --output json";
    let found = |insight: &Json| {
        let status = text(insight, "/insightStatus/status");
        let text =
            format!("insight `{}`: {}", text(insight, "/name"), text(insight, "/insightStatus/reason"));
        matches!(status, "ERROR" | "WARNING").then_some((status == "ERROR", text))
    };
    Ok(items(&ask(cx, LINE, &[filter]).await?, "/insights").filter_map(found).collect())
}

/// Warns about what can close the way back before its 7 days are over.
fn judge_rollback_window(cx: &Context, name: &str, cluster: &Json, findings: &mut Findings) {
    // EKS takes the nodes of Auto Mode back itself.
    let is_replaced = |node: &&Node| matches!(NodeOwner::of(node), NodeOwner::Karpenter | NodeOwner::Fargate);
    let nodes: Vec<String> =
        cx.inventory.nodes.values().filter(is_replaced).map(|node| node.name.clone()).collect();
    if !nodes.is_empty() {
        let text = format!(
            "Karpenter or Fargate may replace {} with nodes on the new version, and EKS then rejects a rollback",
            first_of(&nodes, 3)
        );
        findings.warn(nameless(text).with_hint(
            "pin the image in each Karpenter EC2NodeClass until the upgrade is finished; delete new Fargate pods before a rollback",
        ));
    }
    if text(cluster, "/cluster/upgradePolicy/supportType") == "STANDARD" {
        let text = format!(
            "cluster {name} has the upgrade policy STANDARD, so EKS rejects a rollback once standard support for the old version expires"
        );
        findings.warn(nameless(text).with_hint(format!(
            "if it expires during the rollback window, run this before you roll back: `aws eks \
             update-cluster-config --name {name} --upgrade-policy supportType=EXTENDED`"
        )));
    }
}

/// Adds the insights that block a rollback to the failure of its start. They can be a day old, so only EKS decides whether it starts.
async fn explain_refusal(cx: &Context, failure: Failure) -> Failure {
    let insights = insights(cx, "categories=ROLLBACK_READINESS").await.or_log().unwrap_or_default();
    let errors: String =
        insights.iter().filter(|(is_error, _)| *is_error).map(|(_, text)| format!("; {text}")).collect();
    if errors.is_empty() {
        return failure;
    }
    let name = args::text(cx, "cluster").unwrap_or_default();
    Failure { message: failure.message.clone() + &errors, ..failure }.with_hint(format!(
        "fix these issues, run `aws eks start-insights-refresh --cluster-name {name}`, then run `kup rollback` again"
    ))
}

/// Checks a node group. A left-out group must still be compatible with the new control plane.
fn judge_group(name: &str, group: &Json, to: Minor, is_left: bool, findings: &mut Findings) {
    let status = text(group, "/status");
    let version = text(group, "/version");
    if !matches!(status, "ACTIVE" | "UPDATING") {
        let issues: Vec<&str> = items(group, "/health/issues").map(|issue| text(issue, "/code")).collect();
        add_broken::<EksPart>(name, &format!("{status} ({})", issues.join(", ")), is_left, findings);
    }
    if is_left {
        findings.note(format!("node group {name} is excluded"));
    } else if has_custom_image(group) && minor(version) != Some(to) {
        findings.refuse_text(custom_image(name, to));
    } else if text(group, "/amiType").starts_with("AL2_") && to > LAST_WITH_AMAZON_LINUX_2 {
        let text = format!("node group {name} runs Amazon Linux 2, which has no EKS image for {to}");
        let hint = "move its pods to a new AL2023 or Bottlerocket node group, or add it to `leave`";
        findings.refuse(nameless(text).with_hint(hint));
    }
    if let Some(version) = minor(version).filter(|version| version.minor + max_skew(version.minor) < to.minor)
    {
        findings.refuse_text(too_old(EksPart::WHAT, name, version, to));
    }
}

/// Returns whether the nodes of a group use a custom image. EKS cannot choose such an image by its version.
fn has_custom_image(group: &Json) -> bool {
    text(group, "/amiType") == "CUSTOM"
}

fn custom_image(name: &str, to: Minor) -> String {
    format!(
        "node group {name} uses a custom image, which EKS cannot upgrade: after the control plane upgrade, set a {to} image in its launch template"
    )
}

fn failed(id: &str, state: &str, answer: &Json) -> Failure {
    let line = |error: &Json| {
        let about: Vec<&str> = items(error, "/resourceIds").filter_map(Json::as_str).collect();
        format!("{}: {} ({})", text(error, "/errorCode"), text(error, "/errorMessage"), about.join(", "))
    };
    let said: Vec<String> = items(answer, "/update/errors").map(line).collect();
    let hint = match text(answer, "/update/errors/0/errorCode") {
        "PodEvictionFailure" => {
            "fix the workload or change its PDB, then run `kup resume`; a new run with `force=allow` deletes the blocked pods"
        }
        "NodeCreationFailure" => {
            "the new nodes did not join: check the node group's health, subnets and IAM role; a new run with `leave=[GROUP]` excludes the group"
        }
        _ => "fix the cause, then run `kup resume` to retry the update",
    };
    Failure::last(format!("update {id} is {state}: {}", said.join("; "))).with_hint(hint)
}

impl EksPart {
    /// Returns the option that names this part in commands about updates.
    fn option(self) -> &'static str {
        match self {
            EksPart::ControlPlane => "",
            EksPart::NodeGroup => " --nodegroup-name {group}",
            EksPart::Addon => " --addon-name {addon}",
        }
    }

    async fn update(self, cx: &Context, id: &str) -> Result<Json> {
        let option = self.option();
        let line =
            format!("aws eks describe-update --name {{cluster}} --update-id {{}}{option} --output json");
        ask(cx, &line, &[id]).await
    }

    /// Starts an update to an older or newer version, and returns its ID.
    async fn start_update(self, cx: &Context, version: &str, token: &str) -> Result<String> {
        let line = match self {
            EksPart::ControlPlane => {
                "aws eks update-cluster-version --name {cluster} --kubernetes-version {} --client-request-token {} --output json"
            }
            EksPart::NodeGroup => {
                "aws eks update-nodegroup-version --cluster-name {cluster} --nodegroup-name {group} --kubernetes-version {} --client-request-token {} --output json"
            }
            // `PRESERVE` keeps manual changes.
            EksPart::Addon => {
                "aws eks update-addon --cluster-name {cluster} --addon-name {addon} --addon-version {} --resolve-conflicts PRESERVE --client-request-token {} --output json"
            }
        };
        let forces = match self {
            // EKS itself may reject an upgrade or a way back if an insight has the status ERROR.
            EksPart::ControlPlane => args::is(cx, "insights", "allow"),
            EksPart::NodeGroup => EksNodeGroupArgs::of(cx)?.force == Force::Allow,
            EksPart::Addon => false,
        };
        let line = format!("{line}{}", if forces { " --force" } else { "" });
        let answer = change(cx, &line, &[version, token]).await?;
        Ok(text(&answer, "/update/id").to_string())
    }
}

#[async_trait]
impl ManagedPart for EksPart {
    async fn versions(&self, cx: &Context) -> Result<PartVersions> {
        let now = match self {
            EksPart::ControlPlane => text(&describe(cx).await?, "/cluster/version").to_string(),
            EksPart::NodeGroup => text(&group(cx, args::text(cx, "group")?).await?, "/version").to_string(),
            EksPart::Addon => return eks_addons::versions(cx).await,
        };
        Ok(PartVersions::new(&now, &target(cx)?.1, ""))
    }

    async fn running(&self, cx: &Context) -> Result<Option<String>> {
        let line = format!("aws eks list-updates --name {{cluster}}{} --output json", self.option());
        let updates = ask(cx, &line, &[]).await?;
        // The order of the list is not documented, so kup checks every update. The list is short.
        for id in items(&updates, "/updateIds").filter_map(Json::as_str) {
            if text(&self.update(cx, id).await?, "/update/status") == "InProgress" {
                return Ok(Some(id.to_string()));
            }
        }
        Ok(None)
    }

    async fn begin(&self, cx: &Context) -> Result<String> {
        let (minor, to) = target(cx)?;
        let version = match self {
            EksPart::ControlPlane => to,
            EksPart::NodeGroup => {
                let cluster = args::text(cx, "cluster")?;
                let name = args::text(cx, "group")?;
                if has_custom_image(&group(cx, name).await?) {
                    return Err(Failure::last(custom_image(name, minor))
                        .with_hint(format!("then run: aws eks update-nodegroup-version --cluster-name {cluster} --nodegroup-name {name} --launch-template name=TEMPLATE,version=NUMBER")));
                }
                to
            }
            EksPart::Addon => eks_addons::versions(cx).await?.wanted,
        };
        self.start_update(cx, &version, &token(cx)).await
    }

    fn drained_group<'c>(&self, cx: &'c Context) -> Option<&'c str> {
        args::text(cx, "group").ok().filter(|_| *self == EksPart::NodeGroup)
    }

    /// EKS chooses the patch, so only the new nodes show the version of a group.
    async fn result(&self, cx: &Context) -> Result<Value> {
        let (Some(group), Ok(kube), Ok((to, _))) =
            (self.drained_group(cx), api::client(&cx.ports), target(cx))
        else {
            return Ok(Value::None);
        };
        let nodes = api::nodes(&kube).await?;
        let own = nodes.iter().filter(|node| api::label(&node.metadata, EksPart::LABEL) == Some(group));
        let newest = own.filter_map(|node| api::kubelet_version(node).parse::<Version>().ok()).max();
        Ok(newest.filter(|version| version.minor() == to).map_or(Value::None, Value::Version))
    }

    async fn go_back(&self, cx: &Context, old: &str) -> Result<String> {
        match self.start_update(cx, old, &format!("{}-back", token(cx))).await {
            Err(failure) if *self == EksPart::ControlPlane => Err(explain_refusal(cx, failure).await),
            other => other,
        }
    }

    async fn follow(&self, cx: &Context, id: &str) -> Result<OperationState> {
        let answer = self.update(cx, id).await?;
        // An unknown state counts as running.
        Ok(match text(&answer, "/update/status") {
            "Successful" => OperationState::Done,
            state @ ("Failed" | "Cancelled") => {
                let mut failure = failed(id, state, &answer);
                let is_blocked = text(&answer, "/update/errors/0/errorCode") == "PodEvictionFailure";
                if let Some(group) = self.drained_group(cx).filter(|_| is_blocked) {
                    let nodes = cx.inventory.nodes.values().filter(|node| node.group() == group);
                    let names: Vec<&str> = nodes.map(|node| node.name.as_str()).collect();
                    failure.message += &protected_pod(cx, &names).await;
                }
                OperationState::Failed(failure)
            }
            state => OperationState::Runs(format!("update {id} is {state}")),
        })
    }
}

#[async_trait]
impl NodeGroups for EksPart {
    const WHAT: &'static str = "node group";
    const ARGUMENT: &'static str = "group";
    const LABEL: &'static str = "eks.amazonaws.com/nodegroup";

    async fn list(&self, cx: &Context) -> Result<Vec<(String, PartVersions)>> {
        let (_, wanted) = target(cx)?;
        let seen = |group: &Json| PartVersions::new(text(group, "/version"), &wanted, "");
        Ok(groups(cx).await?.into_iter().map(|(name, group)| (name, seen(&group))).collect())
    }

    async fn tags(&self, cx: &Context) -> Result<Json> {
        Ok(describe(cx).await?["cluster"]["tags"].clone())
    }
}

#[cfg(test)]
mod tests {
    use engine::problem::FailureClass;
    use fixtures::fixture::{Fixture, perform};
    use runtime::action::{Action, Progress};
    use stdlib::verb::record;

    use super::*;
    use crate::managed::UpgradePart;

    const DESCRIBE: &str = "aws eks describe-cluster --name prod --output json";
    const LIST: &str = "aws eks list-updates --name prod --output json";
    const GROUP: &str = "aws eks describe-nodegroup --cluster-name prod --nodegroup-name web --output json";
    const UPDATE: &str = "aws eks describe-update --name prod --update-id u1 --output json";

    fn step(fixture: &Fixture, more: &[(&str, Value)]) -> Context {
        let mut args =
            vec![("cluster", Value::Text("prod".into())), ("to", Value::Minor("v1.34".parse().unwrap()))];
        args.extend(more.iter().cloned());
        fixture.step(&args)
    }

    fn cluster_of(version: &str) -> String {
        format!(r#"{{"cluster":{{"version":"{version}","status":"ACTIVE"}}}}"#)
    }

    fn state_of(status: &str, errors: &str) -> String {
        format!(
            r#"{{"update":{{"id":"u1","status":"{status}","type":"VersionUpdate","errors":[{errors}]}}}}"#
        )
    }

    #[tokio::test]
    async fn starts_an_update_with_a_token_and_follows_it() {
        let fixture =
            Fixture::default().says(DESCRIBE, &cluster_of("1.33")).says(DESCRIBE, &cluster_of("1.34"));
        let begin = "aws eks update-cluster-version --name prod --kubernetes-version 1.34 --client-request-token kup-r1-a2906e1d50-1 --output json";
        let fixture = fixture.says(LIST, r#"{"updateIds":[]}"#).says(begin, &state_of("InProgress", ""));
        let fixture =
            fixture.says(UPDATE, &state_of("InProgress", "")).says(UPDATE, &state_of("Successful", ""));
        let cx = step(&fixture, &[]);
        assert_eq!(perform(&UpgradePart(EksPart::ControlPlane), &cx).await, Ok(Value::None));
        assert_eq!(fixture.sent().lines().filter(|line| line.contains("update-cluster-version")).count(), 1);
    }

    #[tokio::test]
    async fn follows_a_running_update() {
        let fixture = Fixture::default().says(DESCRIBE, &cluster_of("1.33"));
        let fixture = fixture.says(LIST, r#"{"updateIds":["u1"]}"#).says(UPDATE, &state_of("InProgress", ""));
        let cx = step(&fixture, &[]);
        let Ok(Progress::Pending { handle, .. }) =
            UpgradePart(EksPart::ControlPlane).start(&cx, &Value::None).await
        else {
            panic!()
        };
        assert_eq!(handle.to_string(), "{operation: u1, found: true}");
        assert!(!fixture.sent().contains("update-cluster-version"));
    }

    #[tokio::test]
    async fn reports_why_an_update_failed() {
        let error = r#"{"errorCode":"PodEvictionFailure","errorMessage":"Reached max retries","resourceIds":["i-1"]}"#;
        let fixture =
            Fixture::default().says(DESCRIBE, &cluster_of("1.33")).says(LIST, r#"{"updateIds":["u1"]}"#);
        let fixture =
            fixture.says(UPDATE, &state_of("InProgress", "")).says(UPDATE, &state_of("Failed", error));
        let failure = perform(&UpgradePart(EksPart::ControlPlane), &step(&fixture, &[])).await.unwrap_err();
        assert_eq!(failure.message, "update u1 is Failed: PodEvictionFailure: Reached max retries (i-1)");
        assert!(failure.class == FailureClass::Final && failure.hint.contains("force=allow"));
    }

    #[tokio::test]
    async fn says_what_it_could_not_read_from_the_api() {
        const UPDATES: &str = "aws eks list-updates --name prod --nodegroup-name web --output json";
        const STATE: &str =
            "aws eks describe-update --name prod --update-id u1 --nodegroup-name web --output json";
        let poll = async |state: &str| {
            let group = r#"{"nodegroup":{"version":"1.34","status":"ACTIVE"}}"#;
            let fixture = Fixture::default().says(GROUP, group).says(UPDATES, "{}").says(STATE, state);
            fixture.cluster.down(true);
            let cx = step(&fixture, &[("group", Value::Text("web".into()))]);
            UpgradePart(EksPart::NodeGroup)
                .poll(&cx, &record([("operation", Value::Text("u1".into()))]))
                .await
        };

        let Ok(Progress::Noted(note)) = poll(&state_of("Successful", "")).await else { panic!() };
        assert!(note.to_string().contains("cannot read the version of the new nodes: cannot list the nodes"));

        let failure = poll(&state_of("Failed", r#"{"errorCode":"PodEvictionFailure"}"#)).await.unwrap_err();
        assert!(failure.message.contains("whether a PDB is the cause: cannot list"), "{failure:?}");
    }

    #[tokio::test]
    async fn a_control_plane_goes_back_after_its_update_has_ended() {
        let back = "aws eks update-cluster-version --name prod --kubernetes-version 1.33 --client-request-token kup-r1-a2906e1d50-1-back --output json";
        let old = Value::Text("1.33".into());
        let fixture = Fixture::default()
            .says(LIST, r#"{"updateIds":["u1"]}"#)
            .says(UPDATE, &state_of("InProgress", ""))
            .says(UPDATE, &state_of("InProgress", ""))
            .says(UPDATE, &state_of("Successful", ""))
            .says(DESCRIBE, &cluster_of("1.34"))
            .says(back, r#"{"update":{"id":"u2"}}"#)
            .says(&UPDATE.replace("u1", "u2"), &state_of("Successful", ""));
        UpgradePart(EksPart::ControlPlane).undo(&step(&fixture, &[]), &old).await.unwrap();
        assert!(fixture.sent().contains(back));
        let fixture = Fixture::default().says(LIST, "{}").says(DESCRIBE, &cluster_of("1.33"));
        UpgradePart(EksPart::ControlPlane).undo(&step(&fixture, &[]), &old).await.unwrap();
        assert!(!fixture.sent().contains("update-cluster-version"), "the update has never started");
    }

    #[tokio::test]
    async fn does_nothing_at_the_target_version() {
        let fixture = Fixture::default().says(DESCRIBE, &cluster_of("1.34"));
        assert_eq!(
            perform(&UpgradePart(EksPart::ControlPlane), &step(&fixture, &[])).await,
            Ok(Value::Text("already at 1.34".into()))
        );
    }

    #[tokio::test]
    async fn leaves_unmanaged_and_newer_addons() {
        let addon = [("addon", Value::Text("vpc-cni".into()))];
        let list = "aws eks list-addons --cluster-name prod --output json";
        let fixture = Fixture::default().says(list, r#"{"addons":["coredns"]}"#);
        let text = perform(&UpgradePart(EksPart::Addon), &step(&fixture, &addon)).await.unwrap();
        assert_eq!(text, Value::Text("vpc-cni is not an EKS-managed add-on: upgrade it yourself".into()));
        let fixture = Fixture::default()
            .says(list, r#"{"addons":["vpc-cni"]}"#)
            .says(
                "aws eks describe-addon --cluster-name prod --addon-name vpc-cni --output json",
                r#"{"addon":{"addonVersion":"v1.21.0-eksbuild.1"}}"#,
            )
            .says(
                "aws eks describe-addon-versions --addon-name vpc-cni --kubernetes-version 1.34 --output json",
                r#"{"addons":[{"addonVersions":[{"addonVersion":"v1.20.2-eksbuild.3","compatibilities":[{"clusterVersion":"1.34","defaultVersion":true}]}]}]}"#,
            );
        let text = perform(&UpgradePart(EksPart::Addon), &step(&fixture, &addon)).await.unwrap();
        assert_eq!(
            text,
            Value::Text("already at v1.21.0-eksbuild.1, newer than the default v1.20.2-eksbuild.3".into())
        );
    }

    #[tokio::test]
    async fn reports_a_missing_command() {
        let fixture = Fixture::default();
        let failure = perform(&UpgradePart(EksPart::ControlPlane), &step(&fixture, &[])).await.unwrap_err();
        assert_eq!(failure.message, "`aws` is not installed on this machine");
    }

    async fn check(version: &str, group: &str, insight: &str, allow: &str) -> Result<String, String> {
        let filter = "categories=UPGRADE_READINESS,kubernetesVersions=1.34";
        let fixture = Fixture::default()
            .says(DESCRIBE, &cluster_of(version))
            .says("aws eks list-nodegroups --cluster-name prod --output json", r#"{"nodegroups":["web"]}"#)
            .says(GROUP, group)
            .says(
                "aws eks describe-cluster-versions --output json",
                r#"{"clusterVersions":[{"clusterVersion":"1.34"},{"clusterVersion":"1.33"}]}"#,
            )
            .says("aws eks list-addons --cluster-name prod --output json", "{}")
            .says(
                &format!("aws eks list-insights --cluster-name prod --filter {filter} --output json"),
                insight,
            );
        let cx = step(&fixture, &[("insights", Value::Text(allow.into()))]);
        super::check(&cx).await.map(|note| note.to_string()).map_err(|failure| failure.message)
    }

    const WELL: &str = r#"{"nodegroup":{"version":"1.32","status":"ACTIVE"}}"#;
    const CUSTOM_IMAGE: &str = r#"{"nodegroup":{"version":"1.33","status":"ACTIVE","amiType":"CUSTOM"}}"#;

    #[tokio::test]
    async fn refuses_a_group_with_a_custom_image_unless_it_is_excluded() {
        let text = check("1.33", CUSTOM_IMAGE, "{}", "refuse").await.unwrap_err();
        assert!(text.starts_with("node group web uses a custom image"), "{text}");
        let fixture = Fixture::default()
            .says(GROUP, CUSTOM_IMAGE)
            .says("aws eks list-updates --name prod --nodegroup-name web --output json", "{}");
        let group = [("group", Value::Text("web".into()))];
        let failure = perform(&UpgradePart(EksPart::NodeGroup), &step(&fixture, &group)).await.unwrap_err();
        assert!(failure.hint.contains("--launch-template"), "{failure:?}");
        assert!(!fixture.sent().contains("update-nodegroup-version"));
    }

    #[tokio::test]
    async fn an_allowed_insight_adds_force() {
        let begin = "aws eks update-cluster-version --name prod --kubernetes-version 1.34 --client-request-token kup-r1-a2906e1d50-1 --output json --force";
        let fixture = Fixture::default()
            .says(DESCRIBE, &cluster_of("1.33"))
            .says(LIST, "{}")
            .says(begin, &state_of("InProgress", ""));
        let cx = step(&fixture, &[("insights", Value::Text("allow".into()))]);
        assert!(UpgradePart(EksPart::ControlPlane).start(&cx, &Value::None).await.is_ok());
    }

    #[tokio::test]
    async fn tolerates_short_network_errors() {
        let timeout = "Read timeout on endpoint URL: \"https://eks.eu-central-1.amazonaws.com/\"";
        let fixture = Fixture::default()
            .says(DESCRIBE, &cluster_of("1.33"))
            .says(DESCRIBE, &cluster_of("1.34"))
            .says(LIST, r#"{"updateIds":["u1"]}"#)
            .says(UPDATE, &state_of("InProgress", ""))
            .ends(UPDATE, 255, "", timeout)
            .ends(UPDATE, 255, "", timeout)
            .says(UPDATE, &state_of("Successful", ""));
        assert_eq!(perform(&UpgradePart(EksPart::ControlPlane), &step(&fixture, &[])).await, Ok(Value::None));
        let fixture = Fixture::default()
            .says(DESCRIBE, &cluster_of("1.33"))
            .says(LIST, r#"{"updateIds":["u1"]}"#)
            .says(UPDATE, &state_of("InProgress", ""))
            .ends(UPDATE, 255, "", timeout);
        let failure = perform(&UpgradePart(EksPart::ControlPlane), &step(&fixture, &[])).await.unwrap_err();
        assert_eq!(failure.class, FailureClass::Transient, "{failure:?}");
        assert!(fixture.sent().matches(UPDATE).count() > 40);
    }

    #[tokio::test]
    async fn checks_the_cluster_its_groups_and_insights() {
        let well = check("1.33", WELL, "{}", "refuse").await.unwrap();
        assert!(
            well.starts_with("EKS cluster prod is ACTIVE with v1.33")
                && well.contains("belong to no node group: n1"),
            "{well}"
        );
        assert!(
            check("1.32", WELL, "{}", "refuse").await.unwrap_err().contains("v1.32 to v1.34 skips a minor")
        );
        assert!(check("1.35", WELL, "{}", "refuse").await.unwrap_err().contains("is a downgrade"));
        let old = r#"{"nodegroup":{"version":"1.30","status":"DEGRADED","health":{"issues":[{"code":"Ec2SubnetNotFound"}]}}}"#;
        let text = check("1.33", old, "{}", "refuse").await.unwrap_err();
        assert_eq!(
            text,
            "node group web is DEGRADED (Ec2SubnetNotFound); node group web runs v1.30, which is too old for v1.34: upgrade it first"
        );
        let insight =
            r#"{"insights":[{"name":"Deprecated APIs","insightStatus":{"status":"ERROR","reason":"used"}}]}"#;
        assert_eq!(
            check("1.33", WELL, insight, "refuse").await.unwrap_err(),
            "insight `Deprecated APIs`: used"
        );
        assert!(
            check("1.33", WELL, insight, "allow")
                .await
                .unwrap()
                .contains("warning: insight `Deprecated APIs`: used")
        );
    }

    #[tokio::test]
    async fn refuses_a_version_or_an_image_that_eks_does_not_offer() {
        let judge = async |answer: &str| {
            let fixture = Fixture::default().says("aws eks describe-cluster-versions --output json", answer);
            let mut findings = Findings::default();
            check_offer(&step(&fixture, &[]), "1.34", &mut findings).await;
            findings
                .conclude(String::new(), "")
                .map_or_else(|failure| failure.message, |note| note.to_string())
        };
        let old = r#"{"clusterVersions":[{"clusterVersion":"1.33"},{"clusterVersion":"1.32"}]}"#;
        assert_eq!(judge(old).await, "EKS does not offer 1.34; it offers 1.33, 1.32");
        assert_eq!(judge(r#"{"clusterVersions":[{"clusterVersion":"1.35"}]}"#).await, "");
        assert!(
            judge("did not print valid JSON").await.contains("warning: cannot check whether EKS offers 1.34")
        );

        let group = r#"{"nodegroup":{"version":"1.32","status":"ACTIVE","amiType":"AL2_x86_64"}}"#;
        assert!(check("1.33", group, "{}", "refuse").await.unwrap_err().contains("runs Amazon Linux 2"));
    }

    #[test]
    fn a_broken_group_stops_no_run_that_leaves_it_out() {
        let group = serde_json::json!({ "version": "1.33", "status": "DEGRADED" });
        for is_left in [true, false] {
            let mut findings = Findings::default();
            judge_group("web", &group, "v1.34".parse().unwrap(), is_left, &mut findings);
            assert_eq!(findings.conclude(String::new(), "").is_ok(), is_left);
        }
    }

    #[tokio::test]
    async fn warns_about_what_can_close_the_rollback_window() {
        let warning = |labels: &[(&str, &str)], policy: &str| {
            let mut cx = step(&Fixture::default(), &[]);
            let labels = labels.iter().map(|(name, value)| (name.to_string(), value.to_string()));
            std::sync::Arc::make_mut(&mut cx.inventory).nodes[0].labels.extend(labels);
            let cluster = serde_json::json!({ "cluster": { "upgradePolicy": { "supportType": policy } } });
            let mut findings = Findings::default();
            judge_rollback_window(&cx, "prod", &cluster, &mut findings);
            findings.conclude(String::new(), "").unwrap()
        };
        let karpenter = ("karpenter.sh/nodepool", "default");
        let kind = "eks.amazonaws.com/compute-type";
        for label in [karpenter, (kind, "fargate")] {
            assert!(warning(&[label], "EXTENDED").contains("warning: Karpenter or Fargate may replace n1"));
        }
        assert_eq!(warning(&[karpenter, (kind, "auto")], "EXTENDED"), "");
        assert_eq!(warning(&[(EksPart::LABEL, "web")], "EXTENDED"), "");
        assert!(warning(&[], "STANDARD").contains("--name prod --upgrade-policy supportType=EXTENDED"));
    }

    #[tokio::test]
    async fn a_refused_rollback_names_its_insights() {
        let back = "aws eks update-cluster-version --name prod --kubernetes-version 1.33 --client-request-token kup-r1-a2906e1d50-1-back --output json";
        let fixture = Fixture::default()
            .says(LIST, "{}")
            .says(DESCRIBE, &cluster_of("1.34"))
            .ends(back, 254, "", "An error occurred (InvalidRequestException)")
            .says(
                "aws eks list-insights --cluster-name prod --filter categories=ROLLBACK_READINESS --output json",
                r#"{"insights":[{"name":"Kubelet version skew","insightStatus":{"status":"ERROR","reason":"2 newer nodes"}}]}"#,
            );
        let failure = UpgradePart(EksPart::ControlPlane)
            .undo(&step(&fixture, &[]), &Value::Text("1.33".into()))
            .await
            .unwrap_err();
        assert!(failure.message.ends_with("; insight `Kubelet version skew`: 2 newer nodes"), "{failure:?}");
    }
}
