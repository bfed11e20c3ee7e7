//! The evidence on which a wave passes. Each upgraded cluster must still answer. After a soak, its workloads must also be as
//! healthy as before its run.
//!
//! The fleet's record keeps the baseline and the verdict. Workloads are compared until they have passed once, because a
//! development cluster would otherwise hold production at random.
//!
//! Known limits: the comparison sees one moment, so it can miss a slow crash loop. A fleet with `jobs` is not checked, because
//! only its pods have the clusters' credentials.

use serde::{Deserialize, Serialize};
use stdlib::workloads::snapshot::{RecordedWorkloads, WorkloadSnapshot};

use super::file::{Fleet, FleetCluster};
use super::goals::{ReportedState, no_answer};
use super::read_cluster;
use crate::plan::accept::IF_IT_EXISTS;
use crate::record::key;
use crate::wording::first_of;
use crate::{Context, Result};

/// The fleet's record of a cluster's health after one run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct HealthEvidence {
    pub(super) cluster: String,
    /// The key of the run.
    pub(super) key: String,
    /// The workloads before the run, until the cluster has passed.
    baseline: Option<RecordedWorkloads>,
    /// Whether it has passed the end of its soak. A workload that breaks later holds no wave.
    has_soaked: bool,
    /// Why it failed the last check.
    pub(super) failure: Option<String>,
}

impl HealthEvidence {
    /// Returns the evidence of a cluster that kup has not looked at.
    pub(super) fn new(fleet: &Fleet, cluster: &FleetCluster) -> HealthEvidence {
        HealthEvidence { cluster: cluster.name.clone(), key: fleet.key(cluster), ..HealthEvidence::default() }
    }

    /// Reads the baseline of a cluster. `last` is its latest evidence, which can be that of an older version.
    pub(super) async fn begin(
        cx: &Context,
        fleet: &Fleet,
        cluster: &FleetCluster,
        last: Option<HealthEvidence>,
    ) -> HealthEvidence {
        let new = HealthEvidence::new(fleet, cluster);
        let last = last.unwrap_or_default();
        if last.key == new.key && last.baseline.is_some() && last.failure.is_none() {
            return last;
        }

        // A failed read only makes the later check stricter.
        let now = read_cluster(cx, fleet, cluster, WorkloadSnapshot::read).await.ok();
        HealthEvidence { baseline: now.map(|now| now.baseline(last.baseline.as_ref())), ..new }
    }

    /// Returns whether the cluster has yet to pass.
    pub(super) fn is_open(&self) -> bool {
        self.baseline.is_some() || self.failure.is_some()
    }

    /// Checks the cluster, and returns the evidence with the result. `soaks` says whether its wave has a soak.
    pub(super) async fn check(
        self,
        cx: &Context,
        fleet: &Fleet,
        cluster: &FleetCluster,
        soaks: bool,
    ) -> HealthEvidence {
        match self.problem(cx, fleet, cluster, soaks).await {
            Ok(None) => HealthEvidence { baseline: None, has_soaked: soaks, failure: None, ..self },
            Ok(failure) => HealthEvidence { failure, ..self },
            Err(error) => HealthEvidence { failure: Some(no_answer(&error.message)), ..self },
        }
    }

    async fn problem(
        &self,
        cx: &Context,
        fleet: &Fleet,
        cluster: &FleetCluster,
        soaks: bool,
    ) -> Result<Option<String>> {
        let seen = ReportedState::read(cx, fleet, cluster).await?;
        if !soaks || self.has_soaked {
            return Ok(None);
        }
        if let Some(goal) = &cluster.goal
            && let Some(why) = seen.downgrade(&goal.version).or_else(|| seen.not_ready())
        {
            return Ok(Some(why));
        }

        let now = read_cluster(cx, fleet, cluster, WorkloadSnapshot::read).await?;
        let mut accepted = fleet.run_args(cluster).accept;
        let in_file = cluster.values.accepted.iter().filter(|one| one.expiry().is_none());
        accepted.extend(in_file.flat_map(|one| one.findings().unwrap_or_default()));
        let run = key::open(cx, &self.key).ok().flatten();
        let mut regressions = Vec::new();
        for finding in now.regressions(self.baseline.as_ref()) {
            let name = finding.name();
            let is_accepted = accepted.iter().any(|own| own.trim_end_matches(IF_IT_EXISTS) == name)
                || run.as_ref().is_some_and(|run| run.scheduler().acceptance(&name).is_some());
            if !is_accepted {
                regressions.push(format!("{} [{name}]", finding.text));
            }
        }
        Ok((!regressions.is_empty()).then(|| format!("after its soak, {}", first_of(&regressions))))
    }
}
