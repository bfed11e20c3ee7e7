//! `check disruption budgets`: checks that no pod that a drain evicts is blocked, either by a budget that can never be met or by two
//! budgets. A budget that an operator lifts during a drain is only a note, and so is one that `surge` frees. If no other node can run the pods, this is a warning.

use std::collections::{BTreeMap, BTreeSet};

use futures::StreamExt;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{Api, ListParams};

use crate::checks::MOST_NAMED;
use crate::drain_forecast::{self, for_the_run};
use crate::finding::{DISRUPTION_BUDGET, NO_OTHER_NODE, SHARED_BUDGET};
use crate::health::is_left_out;
use crate::scheduling::budget_operators::{self, Operator};
use crate::scheduling::budgets::{expected, never, spare_one, sync_failure, uncounted, why_exhausted};
use crate::scheduling::{may_take, selects};
use crate::verb::*;
use crate::workload::Workload;

/// How many namespaces are read at the same time.
const AT_ONCE: usize = 4;

/// What the check has found, besides its findings.
#[derive(Default)]
struct Report {
    findings: Findings,
    /// The budgets that can be met, but allow no disruption now.
    short: Vec<String>,
    /// The budgets that release no pod unless a second one starts first.
    single: Vec<SinglePods>,
}

/// A budget that never releases the only pods of some Deployments.
struct SinglePods {
    name: String,
    /// The finding if no second pod helps.
    refusal: Finding,
    nodes: BTreeSet<String>,
}

/// Implements `check disruption budgets`.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let kube = api::client(&cx.ports)?;
    let mut spaces: BTreeMap<String, Vec<PodDisruptionBudget>> = BTreeMap::new();
    for budget in api::all::<PodDisruptionBudget>("list the disruption budgets", &kube).await? {
        spaces.entry(budget.metadata.namespace.clone().unwrap_or_default()).or_default().push(budget);
    }
    let total: usize = spaces.values().map(Vec::len).sum();
    if total == 0 {
        return Ok("no disruption budgets".into());
    }
    let nodes = api::nodes(&kube).await?;
    let reads = spaces
        .into_iter()
        .map(|(namespace, budgets)| check_namespace(cx, kube.clone(), &nodes, namespace, budgets));
    let mut results = futures::stream::iter(reads).buffered(AT_ONCE);
    let mut findings = Findings::default();
    let mut short = Vec::new();
    let mut single = Vec::new();
    while let Some(report) = results.next().await {
        let report = report?;
        findings.extend(report.findings);
        short.extend(report.short);
        single.extend(report.single);
    }
    try_surge(cx, &kube, single, &mut findings).await?;

    // A warning is about pods that fit on no other node, a note about a budget that its operator lifts.
    let doubted = findings.warnings.len() + findings.notes.len();
    let met = match (total, total.saturating_sub(doubted)) {
        (1, 1) => "1 budget can be met".to_string(),
        (total, met) if total == met => format!("{total} budgets can be met"),
        (total, met) => format!("{met} of {total} budgets can be met at any time"),
    };
    let met = if short.is_empty() { met } else { format!("{met}; now: {}", short.join(", ")) };
    findings.conclude(met, "loosen these budgets")
}

/// Asks the forecast whether a second pod frees some budgets, with the settings of the run or with `surge=true`.
async fn try_surge(
    cx: &Context,
    kube: &kube::Client,
    budgets: Vec<SinglePods>,
    findings: &mut Findings,
) -> Result<()> {
    if budgets.is_empty() || cx.args.get("surge") == Some(&Value::None) {
        for budget in budgets {
            findings.refuse(budget.refusal);
        }
        return Ok(());
    }

    let mut cluster = match drain_forecast::read(&cx.ports).await {
        Ok((cluster, _)) => cluster,
        // Without the rights for a forecast, no budget counts as freed.
        Err(failure) if failure.class == Class::Final => drain_forecast::Cluster::default(),
        Err(failure) => return Err(failure),
    };
    drain_forecast::expect_waits(kube, &mut cluster, true).await?;
    let nodes: BTreeSet<String> = budgets.iter().flat_map(|budget| budget.nodes.iter().cloned()).collect();
    let freed = cluster.freed_by_surge(&nodes, args::is_true(cx, "surge"));
    let freed_with_setting = cluster.freed_by_surge(&nodes, true);

    for SinglePods { name, refusal, .. } in budgets {
        if freed.contains_key(&name) {
            findings.note(format!("{}; a second pod starts first", refusal.text));
        } else if let Some(advice) = freed_with_setting.get(&name) {
            findings.refuse(refusal.with_hint(for_the_run(advice)));
        } else {
            findings.refuse(refusal);
        }
    }
    Ok(())
}

/// The hint for pods that fit on no other node.
const ADD_NODE: &str = "add a node that can run them";

/// The pods that a budget selects.
#[derive(Clone, Default)]
struct Pods {
    count: i32,
    /// Whether one of them is on a node that the user has not left out. The others stay where they are.
    can_be_evicted: bool,
    /// The controllers of the pods.
    owners: BTreeSet<String>,
    /// Whether one of the pods belongs to no Deployment.
    has_other_kinds: bool,
    /// The nodes from which a drain can evict them.
    nodes: BTreeSet<String>,
    /// How many of the pods no other node can run, by their current node.
    homeless: BTreeMap<String, i32>,
}

impl Pods {
    /// Returns why their budget never releases them, or `None` if it can.
    fn kept_by(&self, budget: &PodDisruptionBudget) -> Option<String> {
        let spec = budget.spec.as_ref()?;
        let expected = Some(expected(budget)).filter(|expected| *expected > 0).unwrap_or(self.count);
        uncounted(spec, !self.owners.is_empty(), sync_failure(budget)).or_else(|| never(spec, expected))
    }

    /// Says how their budget comes to release them.
    fn advice(&self, budget: &PodDisruptionBudget) -> Advice {
        let is_counted = |spec| uncounted(spec, !self.owners.is_empty(), sync_failure(budget)).is_none();
        spare_one(budget, expected(budget).max(self.count), budget.spec.as_ref().is_some_and(is_counted))
    }
}

/// Compares the pods of a namespace with its budgets.
async fn check_namespace(
    cx: &Context,
    kube: kube::Client,
    nodes: &[Node],
    namespace: String,
    budgets: Vec<PodDisruptionBudget>,
) -> Result<Report> {
    let mut report = Report::default();
    let Selection { pods, shared, siblings } = select_pods(cx, kube, nodes, &namespace, &budgets).await?;
    if !shared.is_empty() {
        let pods = first_of(&shared, MOST_NAMED);
        let text = format!("more than one disruption budget selects {pods}: no eviction can succeed");
        let hint = "let one budget select a pod, not two";
        report.findings.refuse(SHARED_BUDGET.at(&namespace, text).with_hint(hint));
    }
    // A budget without pods on these nodes blocks nothing.
    for (budget, pods) in budgets.iter().zip(&pods).filter(|(_, pods)| pods.can_be_evicted) {
        let is_alone = pods.owners.iter().all(|owner| siblings.get(owner).is_none_or(|count| *count < 2));
        judge_budget(budget, pods, is_alone, &mut report);
    }
    Ok(report)
}

/// What the budgets of a namespace select.
struct Selection {
    /// The pods of each budget.
    pods: Vec<Pods>,
    /// The pods with more than one budget, for a message.
    shared: Vec<String>,
    /// The number of pods of each controller.
    siblings: BTreeMap<String, usize>,
}

/// Reads the pods of a namespace page by page, and counts them for their budgets.
async fn select_pods(
    cx: &Context,
    kube: kube::Client,
    nodes: &[Node],
    namespace: &str,
    budgets: &[PodDisruptionBudget],
) -> Result<Selection> {
    let mut pods = vec![Pods::default(); budgets.len()];
    let mut shared = Vec::new();
    let mut siblings: BTreeMap<String, usize> = BTreeMap::new();
    let api = Api::<Pod>::namespaced(kube, namespace);
    api::pages(&format!("list the pods of {namespace}"), &api, ListParams::default(), |pod: Pod| {
        if !evictable(&pod) {
            return;
        }
        let owner = api::controller(&pod.metadata).map(|owner| owner.uid.clone());
        if let Some(owner) = &owner {
            *siblings.entry(owner.clone()).or_default() += 1;
        }
        let is_selected = |selector| selects(selector, pod.metadata.labels.as_ref());
        let has_pod = |budget: &usize| api::budget_selector(&budgets[*budget]).is_some_and(is_selected);
        let claims: Vec<usize> = (0..budgets.len()).filter(has_pod).collect();
        let here = api::node_name(&pod);
        let stays = here.is_some_and(|node| !cx.inventory.is_chosen(node)) || is_left_out(cx, &pod);
        let elsewhere = |node: &&Node| node.metadata.name.as_deref() != here;
        let is_homeless =
            !claims.is_empty() && !nodes.iter().filter(elsewhere).any(|node| may_take(node, &pod));
        for claim in &claims {
            let pods = &mut pods[*claim];
            pods.count += 1;
            pods.can_be_evicted |= !stays;
            pods.owners.extend(owner.clone());
            pods.has_other_kinds |= Workload::of(&pod.metadata).kind != "Deployment";
            if !stays {
                pods.nodes.extend(here.map(str::to_string));
            }
            if let Some(here) = here.filter(|_| is_homeless && !stays) {
                *pods.homeless.entry(here.to_string()).or_default() += 1;
            }
        }
        if claims.len() > 1 && !stays {
            let names: Vec<&str> =
                claims.iter().filter_map(|i| budgets[*i].metadata.name.as_deref()).collect();
            shared.push(format!("pod {} ({})", api::full_name(&pod.metadata), names.join(", ")));
        }
    })
    .await?;
    Ok(Selection { pods, shared, siblings })
}

/// Adds the findings about one budget. `is_alone` means that no controller of its pods has a second one.
fn judge_budget(budget: &PodDisruptionBudget, pods: &Pods, is_alone: bool, report: &mut Report) {
    let Report { findings, short, single } = report;
    let name = api::full_name(&budget.metadata);
    match (pods.kept_by(budget), budget_operators::of(budget)) {
        (Some(why), Some(operator)) if !operator.lifts(is_alone) => {
            let text = format!("budget {name} of {} {why}, and there is no other instance", operator.name);
            findings.refuse(DISRUPTION_BUDGET.at(&name, text).with_hint(&operator.alone));
        }
        (Some(why), Some(operator)) => {
            findings.note(format!("budget {name} {why}; {} {}", operator.name, operator.does));
        }
        (Some(why), None) => {
            let hint = match budget_operators::owner_of(budget) {
                Some(owner) => format!("{owner} owns this budget; find out what it waits for").into(),
                None => pods.advice(budget),
            };
            let refusal = DISRUPTION_BUDGET.at(&name, format!("budget {name} {why}")).with_hint(hint);
            if is_alone && !pods.has_other_kinds {
                single.push(SinglePods { name, refusal, nodes: pods.nodes.clone() });
            } else {
                findings.refuse(refusal);
            }
        }
        (None, operator) => {
            short.extend(exhausted(budget));
            report_stuck(budget, pods, operator, findings);
        }
    }
}

/// Reports a budget that blocks a drain only because its pods fit on no other node.
fn report_stuck(
    budget: &PodDisruptionBudget,
    pods: &Pods,
    operator: Option<&Operator>,
    findings: &mut Findings,
) {
    let name = api::full_name(&budget.metadata);
    let Some(text) = stuck(budget, pods) else { return };
    match (operator, budget_operators::owner_of(budget)) {
        (Some(operator), _) => findings.note(format!("budget {name}: {} {}", operator.name, operator.does)),
        (None, Some(_)) => findings.warn(NO_OTHER_NODE.at(&name, text).with_hint(ADD_NODE)),
        (None, None) => {
            let hint = format!("{ADD_NODE}, or lower the budget while the node is drained");
            findings.warn(NO_OTHER_NODE.at(&name, text).with_hint(hint));
        }
    }
}

/// Returns a finding if a node cannot be drained: no other node can run some of its pods, and the
/// budget does not allow that many to be missing.
fn stuck(budget: &PodDisruptionBudget, pods: &Pods) -> Option<String> {
    let status = budget.status.as_ref()?;
    let needed = status.desired_healthy?;
    let (node, homeless) = pods.homeless.iter().find(|(_, homeless)| pods.count - **homeless < needed)?;
    let name = api::full_name(&budget.metadata);
    let count = count(*homeless, "pod");
    Some(format!(
        "the drain of {node} cannot end: no other node can take {count} of budget {name}, which needs {needed} healthy of {}",
        pods.count
    ))
}

/// Returns whether a budget can block the eviction of a pod. A drain leaves DaemonSet pods and
/// static pods on the node, and can always evict pods that have finished or are ending.
pub(super) fn evictable(pod: &Pod) -> bool {
    let is_ending = pod.metadata.deletion_timestamp.is_some();
    !api::is_owned_by(pod, "DaemonSet") && !is_ending && !api::is_static(pod) && !api::is_finished(pod)
}

/// Returns a text about a budget with pods that currently allows no disruption.
fn exhausted(budget: &PodDisruptionBudget) -> Option<String> {
    let name = api::full_name(&budget.metadata);
    // Until then, the API refuses evictions: `checkAndDecrement` in `pkg/registry/core/pod/storage/eviction.go`.
    if expected(budget) == 0 {
        return Some(format!("{name} allows no eviction until its pods are counted"));
    }
    let status = budget.status.as_ref()?;
    let needs = status.desired_healthy.unwrap_or(0);
    let has = status.current_healthy.unwrap_or(0);
    let is_exhausted = status.disruptions_allowed.unwrap_or(0) <= 0;
    is_exhausted.then(|| format!("{name} {}", why_exhausted(needs, has)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::testing::{Cluster, context, named};
    use serde_json::{Value as Json, json};

    fn budget(cluster: &Cluster, name: &str, spec: Json, expected: i32, allowed: i32) {
        let mut spec = spec;
        if spec["selector"].is_null() {
            spec["selector"] = json!({ "matchLabels": { "app": "web" } });
        }
        let status = json!({ "expectedPods": expected, "disruptionsAllowed": allowed, "desiredHealthy": 2, "currentHealthy": 1 });
        let object = json!({ "metadata": named("shop", name), "spec": spec, "status": status });
        cluster.put(&format!("/apis/policy/v1/namespaces/shop/poddisruptionbudgets/{name}"), object);
    }

    async fn judge(budgets: impl FnOnce(&Cluster)) -> String {
        let cluster = Cluster::new();
        for name in ["w1", "w2"] {
            cluster.node(name, "v1.33.4", false);
        }
        for name in ["web-1", "web-2", "web-3"] {
            cluster.pod("shop", name, "w1", |_| {});
        }
        cluster.pod("shop", "log-1", "w1", |pod| {
            pod["metadata"]["ownerReferences"][0]["kind"] = json!("DaemonSet");
            pod["metadata"]["labels"] = json!({ "app": "log" });
        });
        budgets(&cluster);
        let cx = context(&cluster, "", &[]).await;
        match check(&cx).await.map(|note| note.to_string()) {
            Ok(text) => text,
            Err(failure) => format!("no: {}", failure.message),
        }
    }

    #[tokio::test]
    async fn accepts_budgets_that_can_be_met() {
        assert_eq!(judge(|_| {}).await, "no disruption budgets");
        let text = judge(|c| budget(c, "web", json!({ "minAvailable": 2 }), 3, 1)).await;
        assert_eq!(text, "1 budget can be met");
        let text = judge(|c| budget(c, "web", json!({ "maxUnavailable": "10%" }), 3, 0)).await;
        assert_eq!(text, "1 budget can be met; now: shop/web needs 2 healthy, has 1");
    }

    #[tokio::test]
    async fn reports_budgets_that_can_never_be_met() {
        for (spec, why) in [
            (json!({ "maxUnavailable": 0 }), "allows 0 pods to be unavailable"),
            (json!({ "maxUnavailable": "0%" }), "allows 0% pods to be unavailable"),
            (json!({ "minAvailable": "100%" }), "wants 100% of 3 pods"),
            (json!({ "minAvailable": "90%" }), "wants 90% of 3 pods"),
            (json!({ "minAvailable": 3 }), "wants 3 of 3 pods"),
        ] {
            let text = judge(|c| budget(c, "web", spec, 3, 0)).await;
            assert_eq!(text, format!("no: budget shop/web {why}"));
        }
    }

    fn change(cluster: &Cluster, path: &str, with: impl FnOnce(&mut Json)) {
        let mut object = cluster.get(path);
        with(&mut object);
        cluster.put(path, object);
    }

    const WEB: &str = "/apis/policy/v1/namespaces/shop/poddisruptionbudgets/web";

    #[tokio::test]
    async fn reports_budgets_whose_pods_cannot_be_counted() {
        let without_controllers = |spec: Json| {
            move |c: &Cluster| {
                budget(c, "web", spec, 0, 0);
                for name in ["web-1", "web-2", "web-3"] {
                    c.pod("shop", name, "w1", |pod| pod["metadata"]["ownerReferences"] = json!([]));
                }
            }
        };
        for spec in [json!({ "maxUnavailable": 1 }), json!({ "minAvailable": "50%" })] {
            let why = "no: budget shop/web only counts pods with a controller, and its pods have none";
            assert_eq!(judge(without_controllers(spec)).await, why);
        }
        let text = judge(without_controllers(json!({ "minAvailable": 1 }))).await;
        assert!(text.starts_with("1 budget can be met"), "{text}");
        let failed = |c: &Cluster| {
            budget(c, "web", json!({ "maxUnavailable": 1 }), 0, 0);
            change(c, WEB, |budget| {
                budget["status"]["conditions"] = json!([{ "type": "DisruptionAllowed", "status": "False", "reason": "SyncFailed",
                    "message": "found no controllers for pod", "lastTransitionTime": "2026-11-21T09:12:00Z" }]);
            });
        };
        let why = "no: budget shop/web cannot be counted: found no controllers for pod";
        assert_eq!(judge(failed).await, why);
    }

    #[tokio::test]
    async fn counts_the_pods_itself_if_the_status_is_older_than_the_budget() {
        let changed = |least: i32, expected: i32| {
            move |c: &Cluster| {
                budget(c, "web", json!({ "minAvailable": least }), expected, 1);
                change(c, WEB, |budget| {
                    budget["metadata"]["generation"] = json!(2);
                    budget["status"]["observedGeneration"] = json!(1);
                });
            }
        };
        for expected in [0, 5] {
            assert_eq!(judge(changed(3, expected)).await, "no: budget shop/web wants 3 of 3 pods");
            let text = "1 budget can be met; now: shop/web allows no eviction until its pods are counted";
            assert_eq!(judge(changed(2, expected)).await, text);
        }
    }

    #[tokio::test]
    async fn ignores_budgets_whose_pods_are_on_nodes_that_are_left_out() {
        let cluster = Cluster::new();
        for name in ["w1", "w2"] {
            cluster.node(name, "v1.33.4", false);
        }
        cluster.pod("shop", "web-1", "w1", |_| {});
        budget(&cluster, "web", json!({ "maxUnavailable": 0 }), 1, 0);
        let mut cx = context(&cluster, "", &[]).await;
        assert!(check(&cx).await.is_err());
        let all = cx.inventory.clone();
        Arc::make_mut(&mut cx.inventory).only = vec!["w2".into()];
        assert_eq!(check(&cx).await.unwrap(), "1 budget can be met");
        cx.inventory = all;
        Arc::make_mut(&mut cx.inventory).excluded = vec!["w1".into()];
        assert_eq!(check(&cx).await.unwrap(), "1 budget can be met");
    }

    #[tokio::test]
    async fn reports_two_budgets_for_a_pod() {
        let text = judge(|c| {
            budget(c, "all", json!({ "minAvailable": 1, "selector": {} }), 4, 1);
            budget(c, "web", json!({ "minAvailable": 1 }), 3, 1);
        })
        .await;
        let pods = "pod shop/web-1 (all, web), pod shop/web-2 (all, web), pod shop/web-3 (all, web)";
        assert_eq!(
            text,
            format!("no: more than one disruption budget selects {pods}: no eviction can succeed")
        );
    }

    fn of_operator(cluster: &Cluster, api: &str, selected: &str) {
        let owner =
            json!([{ "apiVersion": api, "kind": "Cluster", "name": "db", "uid": "o", "controller": true }]);
        cluster.pod("shop", "db-1", "w1", |pod| {
            pod["metadata"]["ownerReferences"] = owner.clone();
            pod["metadata"]["labels"] = json!({ "app": "db", "role": selected });
        });
        let object = json!({
            "metadata": { "namespace": "shop", "name": "db-primary", "ownerReferences": owner },
            "spec": { "minAvailable": 1, "selector": { "matchLabels": { "role": "primary" } } },
            "status": { "expectedPods": 1, "disruptionsAllowed": 0, "desiredHealthy": 1, "currentHealthy": 1 },
        });
        cluster.put("/apis/policy/v1/namespaces/shop/poddisruptionbudgets/db-primary", object);
    }

    #[tokio::test]
    async fn a_budget_that_its_operator_lifts_is_a_note() {
        let text = judge(|c| of_operator(c, "kubevirt.io/v1", "primary")).await;
        assert_eq!(
            text,
            "0 of 1 budgets can be met at any time; note: budget shop/db-primary wants 1 of 1 pods; KubeVirt migrates \
             the virtual machine when its pod is to be evicted"
        );
        let text = judge(|c| of_operator(c, "example.com/v1", "primary")).await;
        assert_eq!(text, "no: budget shop/db-primary wants 1 of 1 pods");
    }

    #[tokio::test]
    async fn an_operator_cannot_replace_the_only_instance() {
        let text = judge(|c| of_operator(c, "postgresql.cnpg.io/v1", "primary")).await;
        assert_eq!(
            text,
            "no: budget shop/db-primary of CloudNativePG wants 1 of 1 pods, and there is no other instance"
        );
        let text = judge(|c| {
            of_operator(c, "postgresql.cnpg.io/v1", "primary");
            let first = c.get("/api/v1/namespaces/shop/pods/db-1");
            c.pod("shop", "db-2", "w2", |pod| {
                pod["metadata"]["ownerReferences"] = first["metadata"]["ownerReferences"].clone();
                pod["metadata"]["labels"] = json!({ "app": "db", "role": "replica" });
            });
        })
        .await;
        assert!(text.contains("CloudNativePG makes another instance the primary"), "{text}");
    }

    #[tokio::test]
    async fn warns_about_pods_that_fit_on_no_other_node() {
        let needs = |least: i32| {
            move |c: &Cluster| {
                budget(c, "web", json!({ "minAvailable": least }), 3, 1);
                change(c, "/api/v1/nodes/w2", |node| {
                    node["spec"]["taints"] = json!([{ "key": "gpu", "effect": "NoSchedule" }]);
                });
            }
        };
        assert_eq!(
            judge(needs(2)).await,
            "0 of 1 budgets can be met at any time; warning: the drain of w1 cannot end: no other node can take 3 pods of \
             budget shop/web, which needs 2 healthy of 3. To do: add a node that can run them, or lower the budget while the node is drained"
        );
    }

    #[tokio::test]
    async fn ignores_pods_that_a_drain_leaves() {
        let log = json!({ "maxUnavailable": 0, "selector": { "matchLabels": { "app": "log" } } });
        assert_eq!(judge(|c| budget(c, "log", log, 1, 0)).await, "1 budget can be met");
    }

    #[test]
    fn selectors_match_like_the_api() {
        let labels: BTreeMap<String, String> = [("app".to_string(), "web".to_string())].into();
        let selects = |selector: Json| selects(&serde_json::from_value(selector).unwrap(), Some(&labels));
        let expression = |key: &str, operator: &str, values: Json| json!({ "matchExpressions": [{ "key": key, "operator": operator, "values": values }] });
        assert!(selects(json!({})));
        assert!(selects(expression("app", "In", json!(["web", "api"]))));
        assert!(!selects(expression("app", "NotIn", json!(["web"]))));
        assert!(selects(expression("tier", "NotIn", json!(["web"]))));
        assert!(selects(expression("app", "Exists", json!([]))));
        assert!(!selects(expression("app", "DoesNotExist", json!([]))));
    }
}
