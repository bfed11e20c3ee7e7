//! Shows the cost of `bypass_pdbs`.

use stdlib::drain_forecast::{BypassedPdb, WorkloadImpact};

use crate::plan::issue::{PlanIssue, Topic};
use crate::plan::review::PlanReview;
use crate::wording::first_of;

/// Returns a warning for each bypassed PDB.
pub(super) fn warnings(review: &PlanReview) -> Vec<PlanIssue> {
    let mut all = Vec::new();
    for BypassedPdb { budget, operator, workloads } in &review.forecast.drains.bypassed {
        let mut text = "bypassed, so kup deletes its pods one at a time".to_string();
        if let Some(operator) = operator {
            text += &format!(", without waiting for {operator} to move them");
        }
        if !workloads.is_empty() {
            text += &format!("; {}", first_of(&workloads.iter().map(cost).collect::<Vec<String>>()));
        }
        all.push(PlanIssue::new(Topic::Outage, format!("PDB {budget}"), text));
    }
    all
}

fn cost(WorkloadImpact { workload, before, lowest, node, until_back, .. }: &WorkloadImpact) -> String {
    let until = if *until_back { format!(" until {node} is back") } else { String::new() };
    match lowest {
        0 => format!("{workload} will be down{until}"),
        _ => format!("{workload} drops from {before} Ready pods to {lowest}{until}"),
    }
}
