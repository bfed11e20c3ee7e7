//! Proposes another upgrade than the requested one. Each command is derived from the user's own, so that it keeps settings such
//! as the maintenance window.

use std::path::Path;

use dsl::program::TARGET;
use dsl::value::{Minor, Value};
use engine::claim::ClaimName;
use engine::inventory::Inventory;
use engine::law::Law;
use engine::plan::Plan;
use engine::problem::{Advice, Remedy};
use stdlib::etcd::releases;
use stdlib::finding;

use crate::library::shipped;
use crate::options::{RunOptions, split_setting};
use crate::plan::issue::{PlanIssue, Topic};
use crate::plan::review::PlanReview;
use crate::playbook::compile::has_param;
use crate::wording::first_of;

/// The playbooks that `kup upgrade` chooses from on a kubeadm cluster. They have the same settings.
const KUBEADM: [&str; 3] = ["std/kubeadm-patch", "std/kubeadm-minor", "std/kubeadm-hops"];

/// Rewrites the upgrades in some advice as the user's command with another target or playbook.
pub(crate) fn with_settings(
    advice: &Advice,
    args: &RunOptions,
    plan: &Plan,
    inventory: &Inventory,
) -> Advice {
    let mut text = advice.to_string();
    for remedy in advice.remedies() {
        let separate = separate_etcd_patch(remedy, plan, inventory);
        if let Some(other) = options_for(separate.as_ref().unwrap_or(remedy), args) {
            text = text.replace(&format!("`{}`", remedy.line("")), &format!("`{}`", other.words("run")));
        }
    }
    advice.reworded(text)
}

/// Returns the run that only patches etcd, for a playbook that lacks the setting.
fn separate_etcd_patch(remedy: &Remedy, plan: &Plan, inventory: &Inventory) -> Option<Remedy> {
    let Remedy::Set { param, value, .. } = remedy else { return None };
    if param != releases::SETTING || plan.params.contains_key(param) {
        return None;
    }
    let now = inventory.version.as_ref()?.to_string();
    Some(Remedy::run("std/kubeadm-patch", &[(TARGET, &now), (param, value)]))
}

fn options_for(remedy: &Remedy, args: &RunOptions) -> Option<RunOptions> {
    match remedy {
        Remedy::Set { param, value, .. } if param == TARGET => Some(with_target(args, value)),
        Remedy::Run { playbook, set, .. } if KUBEADM.contains(&playbook.as_str()) => {
            let shipped = shipped::all().find(|one| playbook.strip_prefix("std/") == Some(one.name))?;
            let mut other = RunOptions { file: Some(playbook.into()), ..args.clone() };
            if !is_kubeadm_upgrade(args) {
                for pairs in [&mut other.set, &mut other.set_file] {
                    pairs.retain(|pair| {
                        split_setting(pair).is_some_and(|(name, _)| has_param(&shipped, name))
                    });
                }
            }
            // Another version is a prerequisite, which the nodes outside `--only` need too.
            if !args.set.contains(&format!("{TARGET}={}", set.get(TARGET)?)) {
                other.only.clear();
            }
            Some(other.with_values(set))
        }
        _ => None,
    }
}

fn with_target(args: &RunOptions, version: &str) -> RunOptions {
    let mut other = args.clone();
    other.set_value(TARGET, version);
    other
}

fn is_kubeadm_upgrade(args: &RunOptions) -> bool {
    args.file
        .as_ref()
        .is_some_and(|file| KUBEADM.iter().any(|name| file.with_extension("") == Path::new(name)))
}

fn on_all_nodes(args: &RunOptions) -> RunOptions {
    RunOptions { only: Vec::new(), ..args.clone() }
}

/// Returns the upgrade to an intermediate version, if a warning advises one.
pub fn first_stop(review: &PlanReview, args: &RunOptions) -> Option<RunOptions> {
    let warnings = review.issues.warnings();
    let mut values = warnings.iter().flat_map(|warning| warning.fix.values());
    let (_, version) = values.find(|(name, _)| *name == TARGET)?;
    review.plan.params.contains_key(TARGET).then(|| with_target(args, version))
}

/// Returns the ways around a version skew that blocks a plan, each with its explanation.
pub fn around_skew(review: &PlanReview, args: &RunOptions) -> Vec<(String, RunOptions)> {
    let has_skew =
        review.issues.violations().any(|broken| matches!(broken.law, Law::NoSkew | Law::ControlPlaneFirst));
    if has_skew && !args.only.is_empty() && is_kubeadm_upgrade(args) {
        let why = "`--only` leaves the other nodes too far behind, so upgrade them in the same run";
        return vec![(why.to_string(), on_all_nodes(args))];
    }
    around_newer_workers(review, args).unwrap_or_default()
}

/// A successful upgrade promises that every included node runs the target, so only the user can exclude a newer one.
fn around_newer_workers(review: &PlanReview, args: &RunOptions) -> Option<Vec<(String, RunOptions)>> {
    review.issues.blocking_findings().find(|finding| finding::VERSION_SKEW.is(finding))?;
    let Value::Version(target) = review.plan.params.get(TARGET)? else { return None };
    let inventory = &review.session.inventory;
    inventory
        .version
        .as_ref()
        .filter(|now| now.minor() == target.minor() && now.release() <= target.release())?;

    let mut newer = Vec::new();
    for node in inventory.nodes.values() {
        if let Some(kubelet) = node.kubelet.as_ref().filter(|kubelet| kubelet.release() > target.release()) {
            if node.control_plane || kubelet.minor() != target.minor() {
                return None;
            }
            newer.push(node.name.clone());
        }
    }
    if newer.is_empty() {
        return None;
    }

    let mut ways = Vec::new();
    let is_requested = args.only.iter().any(|node| newer.contains(node));
    if !is_requested {
        let why =
            format!("Kubernetes supports a newer patch on a worker, so you can exclude {}", first_of(&newer));
        ways.push((why, RunOptions { without: [args.without.clone(), newer].concat(), ..args.clone() }));
    }
    if is_kubeadm_upgrade(args) {
        let newest = inventory.newest_patch(target).to_string();
        let why = format!("to run the same patch everywhere, upgrade all nodes to {newest}");
        ways.push((why, with_target(&on_all_nodes(args), &newest)));
    }
    Some(ways)
}

/// Warns if `--only` lets a kubelet reach v1.31 before all API servers. This works if each kubelet uses its local API server.
/// <https://github.com/kubernetes/kubernetes/issues/127316>
pub(crate) fn early_kubelets(review: &PlanReview, args: &RunOptions) -> Option<PlanIssue> {
    const AFFECTED: Minor = Minor { major: 1, minor: 31 };

    let inventory = &review.session.inventory;
    let mut old = Vec::new();
    for node in inventory.nodes.values().filter(|node| !inventory.is_chosen(&node.name)) {
        if node.apiserver.as_ref().is_some_and(|version| version.minor() < AFFECTED) {
            old.push(node.name.clone());
        }
    }

    let mut early = Vec::new();
    for step in review.plan.steps.iter().filter(|step| step.changes()) {
        if step.args.values().any(|value| matches!(value, Value::Version(to) if to.minor() == AFFECTED)) {
            early.extend(ClaimName::KubeletInstalled.subject_in(&step.ensures).map(String::from));
        }
    }
    if old.is_empty() || early.is_empty() {
        return None;
    }

    let text = format!(
        "pods will not start on {} if a load balancer connects the {AFFECTED} kubelet to an older API server ({})",
        first_of(&early),
        first_of(&old)
    );
    let mut together = args.clone();
    together.only.extend(old);
    let fix = format!("upgrade all control plane nodes in one run: `{}`", together.words("run"));
    Some(PlanIssue::new(Topic::Outage, "--only", text).with_fix(fix))
}
