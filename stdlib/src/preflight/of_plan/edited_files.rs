//! Finds the edits on nodes that the plan's packages or its `kubeadm upgrade` would overwrite.

use dsl::program::ArgumentRole;
use dsl::value::{Value, Version};
use engine::inventory::Node;
use engine::plan::{Plan, StepId};
use engine::problem::{Failure, Finding};
use indexmap::{IndexMap, IndexSet};
use runtime::action::Context;
use runtime::failed_read::retried;

use super::StepFinding;
use crate::args::{InstallRuntimeArgs, KubeadmUpgradeArgs, OverwriteEditsArgs, VerbArgs};
use crate::checks::nameless;
use crate::host::{Host, together};
use crate::kubeadm::edits::flags_file::{self, FlagsRewrite};
use crate::kubeadm::edits::{TABLE, package_files};
use crate::sudo::node_of;
use crate::verb::read_texts;

/// The parts of one node that a plan replaces.
#[derive(Default)]
struct ReplacedParts {
    /// The first step that replaces something.
    step: Option<StepId>,
    packages: IndexSet<&'static str>,
    runs_kubeadm: bool,
    /// The versions of Kubernetes that the node's steps name.
    versions: Vec<Version>,
}

/// Returns the issues of all nodes.
pub(super) async fn check(cx: &Context, plan: &Plan) -> Vec<StepFinding> {
    let refuses = !OverwriteEditsArgs::allowed_by(plan);
    let mut asks = Vec::new();
    for (name, replaced) in replaced(plan) {
        let node = cx.inventory.nodes.get(name).filter(|node| Host::named(cx, node).has_systemd());
        let (Some(node), Some(step)) = (node, replaced.step) else { continue };
        asks.push(check_node(cx, node, replaced, step, refuses));
    }
    together(asks).await.into_iter().flatten().collect()
}

fn replaced(plan: &Plan) -> IndexMap<&str, ReplacedParts> {
    let mut nodes: IndexMap<&str, ReplacedParts> = IndexMap::new();
    for (id, step) in plan.ids().zip(&plan.steps) {
        let Some(node) = node_of(step) else { continue };
        let replaced = nodes.entry(node).or_default();
        for value in step.args.values() {
            if let Value::Version(version) = value
                && !replaced.versions.contains(version)
            {
                replaced.versions.push(version.clone());
            }
        }
        if !step.work.is_wanted() {
            continue;
        }

        let named = read_texts(step.arg(ArgumentRole::Packages));
        let is_installed = |package: &&String| {
            named.contains(package) || (InstallRuntimeArgs::is_of(step) && !package.starts_with("kube"))
        };
        replaced.packages.extend(TABLE.packages.iter().filter(is_installed).map(String::as_str));
        replaced.runs_kubeadm |= KubeadmUpgradeArgs::is_of(step);
        if replaced.runs_kubeadm || !replaced.packages.is_empty() {
            replaced.step.get_or_insert(id);
        }
    }
    nodes
}

async fn check_node(
    cx: &Context,
    node: &Node,
    replaced: ReplacedParts,
    step: StepId,
    refuses: bool,
) -> Vec<StepFinding> {
    let issue = |refuses, finding| StepFinding { step, refuses, finding };
    let unchecked = |subject: &str, failure: Failure| {
        let finding = nameless(format!("kup cannot check {subject} for edits: {}", failure.message));
        issue(
            false,
            Finding { places: vec![node.name.clone()], leads: true, ..finding.with_hint(failure.hint) },
        )
    };

    let mut issues = Vec::new();
    for version in replaced.versions.iter().filter(|_| replaced.runs_kubeadm) {
        issues.push(match retried(&cx.ports, || flags_file::needed_rewrite(cx, node, version)).await {
            Ok(None) => continue,
            Ok(Some(rewrite)) => match rewrite.loss(&node.name, version) {
                Some(loss) => issue(refuses, loss),
                None => issue(false, FlagsRewrite::announcement(&node.name, version)),
            },
            Err(failure) => unchecked("kubeadm-flags.env", failure),
        });
        break;
    }

    if !replaced.packages.is_empty() {
        let (host, packages) = (Host::named(cx, node), Vec::from_iter(replaced.packages));
        match retried(&cx.ports, || package_files::losses(&host, &packages)).await {
            Ok(losses) => issues.extend(losses.into_iter().map(|loss| issue(refuses, loss))),
            Err(failure) => issues.push(unchecked("the packages' files", failure)),
        }
    }
    issues
}
