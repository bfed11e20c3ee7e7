//! Warns if a plan reboots the machine that kup is running on.

use std::collections::HashSet;

use engine::claim::ClaimName;
use engine::plan::Step;
use engine::plan::effects::{Certainty, HostChange};
use runtime::{local_files, pod};
use stdlib::inventory;

use crate::plan::issue::{PlanIssue, Topic};
use crate::plan::planning::ProbedPlan;

/// Warns if the plan can reboot the node that kup is running on.
pub(crate) async fn warning(planned: &ProbedPlan) -> Option<PlanIssue> {
    // The drain moves kup's pod to another node, where the run continues.
    if pod::uid().is_some() {
        return None;
    }

    let rebooted: HashSet<&str> = reboots(planned).filter_map(|step| step.node.as_deref()).collect();
    let nodes = planned.session.inventory.nodes.values().filter(|node| rebooted.contains(node.name.as_str()));
    let node = &inventory::local_node(&planned.session.ports, nodes.collect()).await?;
    let is_certain = reboots(planned).any(|step| step.node.as_ref() == Some(node) && !step.maybe);
    let (topic, will) = if is_certain { (Topic::Pause, "will") } else { (Topic::PossiblePause, "may") };

    let mut text = format!("kup is running on this node, and {will} reboot it. The reboot stops kup");
    if planned.plan.steps.iter().any(|step| step.drains() && step.node.as_ref() == Some(node)) {
        text += &format!(", and {node} stays cordoned");
    }
    let fix = format!("after the reboot, run `kup resume` on {node}; or start this run on another machine");
    Some(PlanIssue::new(topic, node, text).with_fix(fix))
}

/// Returns the steps that can reboot their node, including the user's commands.
fn reboots(planned: &ProbedPlan) -> impl Iterator<Item = &Step> {
    planned.plan.steps.iter().filter(|step| step.changes()).filter(|step| {
        ClaimName::Kernel.is_in(&step.ensures)
            || local_files::effects(step, &planned.session.playbook_dir).does(HostChange::Reboot)
                == Certainty::Yes
    })
}
