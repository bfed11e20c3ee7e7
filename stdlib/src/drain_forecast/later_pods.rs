//! Warns of the pods that a cluster can have later in the run: fewer after a scale-down, or those of an idle workload or a CronJob.

use std::collections::HashMap;

use engine::plan::Plan;
use engine::problem::Finding;
use kube::api::ListParams;

use super::AvailabilityChange;
use super::cluster::ForecastCluster;
use crate::api;
use crate::checks::MOST_NAMED;
use crate::finding::DATA_LOSS;
use crate::verb::{Result, first_of};
use crate::workloads::Controller;
use crate::workloads::controller::{has_emptydir, parts};

/// Names the PDBs that allow no eviction once an HPA has scaled their workload down.
pub(super) async fn of_autoscalers(
    kube: &kube::Client,
    cluster: &ForecastCluster,
    availability_changes: &[AvailabilityChange],
) -> Result<Vec<Finding>> {
    let mut warnings = Vec::new();
    let path = "/apis/autoscaling/v2/horizontalpodautoscalers";
    let all = if cluster.budgets.is_empty() {
        None
    } else {
        api::objects("list the HPAs", kube, path, ListParams::default()).await?
    };
    for hpa in all.unwrap_or_default() {
        let (metadata, target) = (&hpa["metadata"], &hpa["spec"]["scaleTargetRef"]);
        let [namespace, name, kind, own] =
            [&metadata["namespace"], &metadata["name"], &target["kind"], &target["name"]]
                .map(|text| text.as_str().unwrap_or_default());
        let Some(workload) = cluster
            .workloads
            .get(&format!("{namespace}/{kind}/{own}"))
            .filter(|workload| !workload.is_bypassed)
        else {
            continue;
        };
        let least = hpa["spec"]["minReplicas"].as_i64().unwrap_or(1).max(1) as i32;
        let surges = availability_changes
            .iter()
            .filter_map(|availability_change| availability_change.drain.as_ref())
            .any(|drain| workload.controller.surge.unwrap_or(drain.surge));

        for budget in
            workload.selected.iter().flat_map(|(_, budgets)| budgets).map(|id| &cluster.budgets[*id])
        {
            let never_with =
                |replicas: i32| budget.never_with(budget.expected - workload.size() as i32 + replicas);
            let Some(why) = never_with(least) else { continue };
            let enough =
                (least..least + 100).find(|replicas| never_with(*replicas).is_none()).unwrap_or(least + 1);
            if budget.never.is_none() && !budget.is_listed() && !(least == 1 && surges) {
                let text = format!(
                    "PDB {budget} {why} if HPA {namespace}/{name} scales down to its minimum, which would block a drain"
                );
                warnings.push(
                    Finding::plain(text).with_hint(format!("raise `minReplicas` to {enough} during the run")),
                );
            }
        }
    }
    Ok(warnings)
}

/// Names the workloads without pods, and the CronJobs, whose emptyDirs a drain would refuse to delete.
pub(super) async fn of_emptydirs(
    kube: &kube::Client,
    plan: &Plan,
    cluster: &ForecastCluster,
    availability_changes: &[AvailabilityChange],
    controllers: &HashMap<String, Controller>,
) -> Result<Vec<Finding>> {
    if availability_changes
        .iter()
        .filter_map(|availability_change| availability_change.drain.as_ref())
        .all(|drain| drain.emptydir)
    {
        return Ok(Vec::new());
    }

    let idle = controllers.iter().filter(|(_, one)| one.wanted == Some(0) && one.has_emptydir);
    let mut names = Vec::from_iter(idle.map(|(name, _)| format!("{}/{}", parts(name).0, parts(name).2)));
    let jobs = api::objects_where(
        "list the CronJobs",
        kube,
        "/apis/batch/v1/cronjobs",
        ListParams::default(),
        |text| text.contains("emptyDir"),
    );
    for job in jobs.await?.unwrap_or_default() {
        let [namespace, name] =
            ["namespace", "name"].map(|field| job["metadata"][field].as_str().unwrap_or_default());
        if job["spec"]["suspend"] != true && has_emptydir(&job["spec"]["jobTemplate"]["spec"]) {
            names.push(format!("{namespace}/{name}"));
        }
    }

    // The plan judges the pods that exist.
    let is_accepted = |name: &str| {
        [name, ""].iter().any(|place| plan.acceptance(&DATA_LOSS.at(place, "").name()).is_some())
    };
    names.retain(|name| {
        !is_accepted(name) && cluster.workloads.values().all(|workload| workload.name != *name)
    });
    names.sort();
    let Some(first) = names.first() else { return Ok(Vec::new()) };
    let text = format!(
        "the run may pause if these workloads start a pod with an emptyDir: {}",
        first_of(&names, MOST_NAMED)
    );
    let hint = format!(
        "allow the deletion for each with `--accept {} --why \"...\"`",
        DATA_LOSS.at(first, "").name()
    );
    Ok(vec![Finding::plain(text).with_hint(hint)])
}
