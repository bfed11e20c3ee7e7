//! Finds out which tests a run will not be able to do, so that the plan says it. None of this blocks the run.

use engine::node_test::Facts;
use engine::plan::{Plan, StepId};
use indexmap::IndexMap;

use super::facts::{POD, subject_of};
use super::look::untested;
use super::on_host::Tools;
use super::{in_api, pod};
use crate::host::together;
use crate::verb::*;

/// Returns the warnings of a plan, each with the first step that it concerns.
pub(crate) async fn warnings(cx: &Context, plan: &Plan) -> Vec<(StepId, Finding)> {
    let mut tested: IndexMap<&str, (StepId, &Node)> = IndexMap::new();
    for (id, step) in
        plan.ids().zip(&plan.steps).filter(|(_, step)| step.work.is_wanted() && !step.is_turned_off())
    {
        // A node that is down gets its repair first.
        if let Some(node) =
            step.tested_node().and_then(|name| cx.inventory.nodes.get(name)).filter(|node| node.ready)
        {
            tested.entry(&node.name).or_insert((id, node));
        }
    }
    let hosts: Vec<Host> = tested.values().map(|(_, node)| Host::named(cx, node)).collect();
    let all_tools = together(hosts.iter().map(Tools::of).collect()).await;

    let mut gaps: IndexMap<String, (StepId, Vec<String>)> = IndexMap::new();
    let mut of_cluster = None;
    for ((step, node), tools) in tested.into_values().zip(all_tools) {
        // The run names what the plan cannot find out.
        let Ok(tools) = tools else { continue };
        if of_cluster.is_none() && !node.windows {
            of_cluster = Some(refused(cx, node, &tools).await.unwrap_or_default());
        }
        for gap in tools.untested().into_iter().chain(of_cluster.iter().flatten().cloned()) {
            gaps.entry(gap).or_insert((step, Vec::new())).1.push(node.name.clone());
        }
    }

    let mut warnings = Vec::new();
    for (gap, (step, nodes)) in gaps {
        let hint =
            if gap.contains("kup may not") { "`kup rbac` prints the rights that the test needs" } else { "" };
        let text = format!("on {}, kup cannot test {}", first_of(&nodes, 3), failure::printable(&gap));
        warnings.push((step, nameless(text).with_hint(hint)));
    }
    warnings
}

/// Returns what the rights and the policies of the cluster leave untested. They are the same for all nodes.
async fn refused(cx: &Context, node: &Node, tools: &Tools) -> Result<Vec<String>> {
    let kube = api::client(&cx.ports)?;
    let object = in_api::node(&kube, &node.name).await?;
    let mut gaps = in_api::read(cx, &kube, &object).await?.untested;

    let refusal = match tools.image(&object, &Facts::new()) {
        Some(image) => pod::create(cx, &object, &image).await?,
        None => Some(pod::NO_IMAGE.to_string()),
    };
    if let Some(why) = refusal {
        gaps.insert(0, untested(subject_of(POD), &why));
    }
    Ok(gaps)
}
