//! `check disruption budgets`: checks that no pod that a drain evicts is blocked, either by a budget that can never be met or by two
//! budgets. A budget that an operator lifts during a drain is only a note, and so is one that `surge` frees. If no other node can run the pods, this is a warning.

use std::collections::{BTreeMap, BTreeSet};

use dsl::value::Value;
use engine::problem::{FailureClass, Finding, Note};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use runtime::action::Context;

use crate::checks::{Findings, MOST_NAMED};
use crate::drain_forecast::{self, BudgetOutlook, ForecastCluster, for_the_run, read_budgets};
use crate::finding::{DISRUPTION_BUDGET, NO_OTHER_NODE, SHARED_BUDGET};
use crate::scheduling::pdb_operators;
use crate::scheduling::pdbs::{expected, spare_one, why_exhausted};
use crate::verb::{Result, first_of, read_texts};
use crate::{api, args};

/// The hint for pods that fit on no other node.
const ADD_NODE: &str = "add a node that can run them";

/// What the check has found.
#[derive(Default)]
struct PdbReport {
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
    let mut budgets = api::all::<PodDisruptionBudget>("list PDBs", &kube).await?;
    if budgets.is_empty() {
        return Ok("no PDBs".into());
    }
    budgets.sort_by(|a, b| a.metadata.namespace.cmp(&b.metadata.namespace));
    let is_drained =
        |node: &str| cx.inventory.is_chosen(node) && cx.inventory.excluded.iter().all(|name| name != node);
    let outlooks = read_budgets(&cx.ports, &cx.inventory, &budgets, is_drained).await?;

    let mut report = PdbReport::default();
    refuse_shared(&outlooks, &mut report.findings);
    let bypassed = read_texts(cx.args.get("bypass_pdbs"));
    for outlook in outlooks {
        let name = api::full_name(&outlook.budget.metadata);
        if bypassed.contains(&name) {
            report.findings.note(format!("PDB {name} is in `bypass_pdbs`"));
        } else {
            judge_budget(outlook, &mut report);
        }
    }
    let PdbReport { mut findings, short, single } = report;
    try_surge(cx, &kube, single, &mut findings).await?;

    // A warning is about pods that fit on no other node, a note about a budget that its operator lifts.
    let total = budgets.len();
    let doubted = findings.warnings.len() + findings.notes.len();
    let met = match (total, total.saturating_sub(doubted)) {
        (1, 1) => "1 PDB can be satisfied".to_string(),
        (total, met) if total == met => format!("{total} PDBs can be satisfied"),
        (total, met) => format!("{met} of {total} PDBs can always be satisfied"),
    };
    let met = if short.is_empty() { met } else { format!("{met}; now: {}", short.join(", ")) };
    findings.conclude(met, "relax these PDBs")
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
        Err(failure) if failure.class == FailureClass::Final => ForecastCluster::default(),
        Err(failure) => return Err(failure),
    };
    drain_forecast::expect_waits(kube, &mut cluster, true).await?;
    let nodes: BTreeSet<String> = budgets.iter().flat_map(|budget| budget.nodes.iter().cloned()).collect();
    let freed = cluster.freed_by_surge(&nodes, args::is_true(cx, "surge"));
    let freed_with_setting = cluster.freed_by_surge(&nodes, true);

    for SinglePods { name, refusal, .. } in budgets {
        if freed.contains_key(&name) {
            findings.note(format!("{}; a surge pod starts first", refusal.text));
        } else if let Some(advice) = freed_with_setting.get(&name) {
            findings.refuse(refusal.with_hint(for_the_run(advice)));
        } else {
            findings.refuse(refusal);
        }
    }
    Ok(())
}

/// Adds a finding for each namespace in which several budgets select the same pod.
fn refuse_shared(outlooks: &[BudgetOutlook<'_>], findings: &mut Findings) {
    let mut shared: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for outlook in outlooks.iter().filter(|outlook| !outlook.shared.is_empty()) {
        shared.entry(api::namespace(&outlook.budget.metadata)).or_default().extend(outlook.shared.clone());
    }
    for (namespace, pods) in shared {
        let pods = first_of(&pods, MOST_NAMED);
        let text = format!("more than one PDB selects {pods}, so every eviction fails");
        findings.refuse(
            SHARED_BUDGET.at(namespace, text).with_hint("make sure that only one PDB selects each pod"),
        );
    }
}

/// Adds the findings about one budget.
fn judge_budget(outlook: BudgetOutlook<'_>, report: &mut PdbReport) {
    let PdbReport { findings, short, single } = report;
    let budget = outlook.budget;
    let name = api::full_name(&budget.metadata);
    let Some(why) = outlook.never else {
        short.extend(exhausted(budget));
        if let Some(text) = outlook.stuck {
            match outlook.stranded {
                Some(advice) if pdb_operators::of(budget).is_none() => {
                    findings.warn(NO_OTHER_NODE.at(&name, text).with_hint(advice))
                }
                Some(_) | None => report_stuck(budget, text, findings),
            }
        }
        return;
    };

    match pdb_operators::of(budget) {
        Some(operator) if outlook.is_lifted => {
            findings.note(format!("PDB {name} {why}; {} {}", operator.name, operator.does));
        }
        Some(operator) => {
            let text =
                format!("PDB {name} of {} {why}, and there is no instance on another node", operator.name);
            findings.refuse(DISRUPTION_BUDGET.at(&name, text).with_hint(&operator.alone));
        }
        None => {
            let hint = match pdb_operators::owner_of(budget) {
                Some(owner) => format!("{owner} manages this PDB; check what it is waiting for").into(),
                None => spare_one(budget, outlook.expected, outlook.is_counted),
            };
            let hint = outlook.stranded.unwrap_or(hint);
            let refusal = DISRUPTION_BUDGET.at(&name, format!("PDB {name} {why}")).with_hint(hint);
            if outlook.has_single_pods {
                single.push(SinglePods { name, refusal, nodes: outlook.nodes });
            } else {
                findings.refuse(refusal);
            }
        }
    }
}

/// Reports a budget that blocks a drain only because its pods fit on no other node.
fn report_stuck(budget: &PodDisruptionBudget, text: String, findings: &mut Findings) {
    let name = api::full_name(&budget.metadata);
    match (pdb_operators::of(budget), pdb_operators::owner_of(budget)) {
        (Some(operator), _) => findings.note(format!("PDB {name}: {} {}", operator.name, operator.does)),
        (None, Some(_)) => findings.warn(NO_OTHER_NODE.at(&name, text).with_hint(ADD_NODE)),
        (None, None) => {
            let hint = format!("{ADD_NODE}, or relax the PDB while the node is drained");
            findings.warn(NO_OTHER_NODE.at(&name, text).with_hint(hint));
        }
    }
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
    use crate::scheduling::selects;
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
        assert_eq!(judge(|_| {}).await, "no PDBs");
        let text = judge(|c| budget(c, "web", json!({ "minAvailable": 2 }), 3, 1)).await;
        assert_eq!(text, "1 PDB can be satisfied");
        let text = judge(|c| budget(c, "web", json!({ "maxUnavailable": "10%" }), 3, 0)).await;
        assert_eq!(text, "1 PDB can be satisfied; now: shop/web needs 2 healthy pods, has 1");
    }

    #[tokio::test]
    async fn reports_budgets_that_can_never_be_met() {
        for (spec, why) in [
            (json!({ "maxUnavailable": 0 }), "allows 0 pods to be unavailable"),
            (json!({ "maxUnavailable": "0%" }), "allows 0% pods to be unavailable"),
            (json!({ "minAvailable": "100%" }), "requires 100% of 3 pods"),
            (json!({ "minAvailable": "90%" }), "requires 90% of 3 pods"),
            (json!({ "minAvailable": 3 }), "requires 3 of 3 pods"),
        ] {
            let text = judge(|c| budget(c, "web", spec, 3, 0)).await;
            assert_eq!(text, format!("no: PDB shop/web {why}"));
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
            let why = "no: PDB shop/web only counts pods with a controller, and its pods have none";
            assert_eq!(judge(without_controllers(spec)).await, why);
        }
        let text = judge(without_controllers(json!({ "minAvailable": 1 }))).await;
        assert!(text.starts_with("1 PDB can be satisfied"), "{text}");
        let failed = |c: &Cluster| {
            budget(c, "web", json!({ "maxUnavailable": 1 }), 0, 0);
            change(c, WEB, |budget| {
                budget["status"]["conditions"] = json!([{ "type": "DisruptionAllowed", "status": "False", "reason": "SyncFailed",
                    "message": "found no controllers for pod", "lastTransitionTime": "2026-11-21T09:12:00Z" }]);
            });
        };
        let why = "no: PDB shop/web cannot be counted: found no controllers for pod";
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
            assert_eq!(judge(changed(3, expected)).await, "no: PDB shop/web requires 3 of 3 pods");
            let text = "1 PDB can be satisfied; now: shop/web allows no eviction until its pods are counted";
            assert_eq!(judge(changed(2, expected)).await, text);
        }
    }

    #[tokio::test]
    async fn ignores_budgets_whose_pods_are_on_nodes_that_are_excluded() {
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
        assert_eq!(check(&cx).await.unwrap(), "1 PDB can be satisfied");
        cx.inventory = all;
        Arc::make_mut(&mut cx.inventory).excluded = vec!["w1".into()];
        assert_eq!(check(&cx).await.unwrap(), "1 PDB can be satisfied");
    }

    #[tokio::test]
    async fn reports_two_budgets_for_a_pod() {
        let text = judge(|c| {
            budget(c, "all", json!({ "minAvailable": 1, "selector": {} }), 4, 1);
            budget(c, "web", json!({ "minAvailable": 1 }), 3, 1);
        })
        .await;
        let pods = "pod shop/web-1 (all, web), pod shop/web-2 (all, web), pod shop/web-3 (all, web)";
        assert_eq!(text, format!("no: more than one PDB selects {pods}, so every eviction fails"));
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
            "0 of 1 PDBs can always be satisfied; note: PDB shop/db-primary requires 1 of 1 pods; KubeVirt migrates \
             the virtual machine when its pod is evicted"
        );
        let text = judge(|c| of_operator(c, "example.com/v1", "primary")).await;
        assert_eq!(text, "no: PDB shop/db-primary requires 1 of 1 pods");
    }

    #[tokio::test]
    async fn an_operator_cannot_replace_the_only_instance() {
        let text = judge(|c| of_operator(c, "postgresql.cnpg.io/v1", "primary")).await;
        assert_eq!(
            text,
            "no: PDB shop/db-primary of CloudNativePG requires 1 of 1 pods, and there is no instance on another node"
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
        assert!(text.contains("CloudNativePG promotes another instance to primary"), "{text}");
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
            "0 of 1 PDBs can always be satisfied; warning: the drain of w1 cannot finish: no other node can run 3 pods of PDB shop/web, which needs 2 of 3 healthy. Fix: add a node that can run them, or relax the PDB while the node is drained"
        );
    }

    #[tokio::test]
    async fn ignores_pods_that_a_drain_leaves() {
        let log = json!({ "maxUnavailable": 0, "selector": { "matchLabels": { "app": "log" } } });
        assert_eq!(judge(|c| budget(c, "log", log, 1, 0)).await, "1 PDB can be satisfied");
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
