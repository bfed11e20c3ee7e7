//! Decides whether a step that fails in the rehearsal must also fail in the run. The rehearsal's model copies only the inventory,
//! so the plan and the real nodes must confirm the cause. Any other failure may be a gap in the simulator.

use std::path::Path;

use dsl::value::{Value, Version};
use engine::claim::ClaimName;
use engine::plan::effects::{Certainty, HostChange};
use engine::plan::{Plan, Step, StepId};
use engine::problem::Failure;
use runtime::action::{Action, Context, Progress};
use runtime::failed_read::OrLog;
use runtime::local_files::effects;
use runtime::session::Session;

use crate::addons::wait_rollout::WaitRollout;
use crate::drain_forecast::StopObstacle;
use crate::host::Host;
use crate::kubeadm::upgrade;
use crate::node_test;
use crate::packages::NodePackages;
use crate::verb::Result;

/// How many nodes with the same step are asked. The first ones may have been prepared by hand.
const MOST_NODES: usize = 8;

/// Returns the first step of the same playbook line that is certain to fail as well. The session must be that for probes.
#[runtime::boxed]
pub async fn confirm(plan: &Plan, session: Session, failed: StepId) -> Option<StepId> {
    let cx = super::context(session);
    let failed = plan.step(failed);
    let is_same =
        |step: &Step| step.span == failed.span && step.action == failed.action && step.work.is_wanted();
    for id in plan.ids().filter(|id| is_same(plan.step(*id))).take(MOST_NODES) {
        if must_fail(&cx, plan, id).await.or_log() == Some(true) {
            return Some(id);
        }
    }
    None
}

/// Returns why a `wait rollout` would not pass now. The model lacks its workload, so only the cluster can tell.
#[runtime::boxed]
pub async fn unfinished_rollout(step: &Step, session: Session) -> Option<Failure> {
    let cx = Context { args: step.args.clone(), ..super::context(session) };
    match WaitRollout::One.poll(&cx, &Value::None).await {
        Ok(Progress::Pending { reason, .. }) => Some(Failure::transient(reason.to_string())),
        progress => progress.err(),
    }
}

/// Returns the changes that come before a step, and that can affect its node.
fn earlier(plan: &Plan, id: StepId) -> impl Iterator<Item = &Step> {
    let node = &plan.step(id).node;
    let is_here = move |other: &Step| other.node.is_none() || node.is_none() || other.node == *node;
    plan.steps[..id.0 as usize].iter().filter(move |other| other.changes() && is_here(other))
}

/// Names an earlier part of the run whose effect the rehearsal can have missed.
pub fn doubt(plan: &Plan, playbook_dir: &Path, id: StepId) -> Option<String> {
    let unclear = StopObstacle::Software.first_doubt(plan, playbook_dir, plan.step(id).node.as_deref());
    let conditional = || earlier(plan, id).find(|step| step.maybe).map(|step| format!("`{}`", step.text));
    unclear.filter(|doubt| doubt.from <= id.0 as usize).map(|doubt| doubt.text).or_else(conditional)
}

/// Returns whether a step starts the installed kubelet of its node.
pub fn restarts_kubelet(step: &Step, playbook_dir: &Path) -> bool {
    let effects = effects(step, playbook_dir);
    [ClaimName::Kubelet, ClaimName::Kernel].iter().any(|name| name.is_in(&step.ensures))
        || node_test::restarts_kubelet(step, &effects)
        || effects.does(HostChange::Reboot) == Certainty::Yes
        || effects.does_to(HostChange::Start, Some("kubelet")) != Certainty::No
}

async fn must_fail(cx: &Context, plan: &Plan, id: StepId) -> Result<bool> {
    let step = plan.step(id);
    if step.maybe || doubt(plan, &cx.playbook_dir, id).is_some() {
        return Ok(false);
    }
    let earlier: Vec<&Step> = earlier(plan, id).collect();

    // `kubeadm upgrade node` takes its version from the last `kubeadm upgrade apply`.
    let applied = plan.steps[..id.0 as usize]
        .iter()
        .rfind(|other| other.changes() && ClaimName::Applied.is_in(&other.ensures));
    let version = version_of(step).or(applied.and_then(version_of)).or(cx.inventory.version.as_ref());
    let Some(version) = version else { return Ok(false) };

    let node = step.node.as_ref().and_then(|name| cx.inventory.nodes.get(name));
    match (step.action.as_str(), node) {
        ("kubeadm upgrade plan" | "kubeadm upgrade apply" | "kubeadm upgrade node", Some(node)) => {
            let installs = earlier
                .iter()
                .filter(|earlier| earlier.ensures.iter().any(|claim| claim.parts().0 == "kubeadm_installed"));
            Ok(match installs.filter_map(|install| version_of(install)).next_back() {
                Some(installed) => !upgrade::can_upgrade(installed, version),
                None => !upgrade::can_upgrade(&upgrade::installed(&Host::named(cx, node)).await?, version),
            })
        }
        ("install", Some(node))
            if !earlier.iter().any(|earlier| ClaimName::Repository.is_in(&earlier.ensures)) =>
        {
            lacks_packages(&Host::named(cx, node), version).await
        }
        ("check versions", _) => keeps_old_kubelet(cx, &earlier, version).await,
        ("wait healthy", _) => {
            let stops = |earlier: &&Step| {
                effects(earlier, &cx.playbook_dir).does_to(HostChange::Stop, Some("kubelet"))
                    == Certainty::Yes
            };
            let restart = earlier.iter().rposition(|earlier| restarts_kubelet(earlier, &cx.playbook_dir));
            Ok(earlier.iter().rposition(stops) > restart)
        }
        _ => Ok(false),
    }
}

/// Returns whether some steps leave a node's kubelet older than a version.
async fn keeps_old_kubelet(cx: &Context, steps: &[&Step], version: &Version) -> Result<bool> {
    for node in cx.inventory.nodes.values().filter(|node| cx.inventory.is_chosen(&node.name) && !node.windows)
    {
        if node.kubelet.as_ref().is_none_or(|now| now.release() >= version.release()) {
            continue;
        }
        let own = Vec::from_iter(steps.iter().filter(|step| step.node.as_ref() == Some(&node.name)));
        let Some(restart) = own.iter().rposition(|step| restarts_kubelet(step, &cx.playbook_dir)) else {
            return Ok(true);
        };
        if own[..=restart].iter().any(|step| ClaimName::KubeletInstalled.is_in(&step.ensures)) {
            continue;
        }

        // The restart can also start a kubelet that was installed before the run.
        let installed =
            NodePackages::of(&Host::named(cx, node)).await?.installed(&["kubelet".to_string()]).await?;
        if installed.iter().any(|package| !package.is_at(version)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns whether a node's repository belongs to another minor version, and does not have this one.
async fn lacks_packages(host: &Host, version: &Version) -> Result<bool> {
    let packages = NodePackages::of(host).await?;
    let minors = packages.repository().await?.map(|own| own.minors()).unwrap_or_default();
    let [minor] = minors[..] else { return Ok(false) };

    let names = ["kubeadm".to_string()];
    let known = [packages.available(&names).await?, packages.offered(&names, minor, None).await?].concat();
    Ok(minor != version.minor() && !known.iter().any(|package| package.is_at(version)))
}

fn version_of(step: &Step) -> Option<&Version> {
    step.args
        .values()
        .find_map(|value| if let Value::Version(version) = value { Some(version) } else { None })
}
