//! A rollback has a goal: its nodes are Ready and have their old versions, and all versions work together. The journal only says
//! that no undo is left, so kup asks the cluster, before the rollback and at its end.

use std::collections::BTreeSet;
use std::time::Duration;

use dsl::value::{Value, Version};
use engine::claim::ClaimName;
use engine::inventory::{Inventory, Node};
use engine::plan::StepId;
use engine::problem::Remedy;
use engine::scheduler::StepState;
use engine::version_skew::versioned;
use runtime::failed_read::retried;
use runtime::port::Ports;
use stdlib::inventory;

use crate::environment::Environment;
use crate::record::proposal::Proposal;
use crate::record::run_record::RunRecord;
use crate::run::access::RunAccess;
use crate::wording::first_of;
use crate::{Context, Error, Exit, Notice, Result, one_line, shell_word};

/// How long the API may take to show the result of the last undo.
const PATIENCE: Duration = Duration::from_secs(60);

const INTERVAL: Duration = Duration::from_secs(5);

/// Fails if the rollback of a whole run would take an API server back under a newer kubelet that it does not undo.
pub(super) async fn must_fit_versions(cx: &Context, ports: &Ports, saved: &RunRecord) -> Result<()> {
    let before = &saved.stored.inventory;
    let Some(old) = before.version.as_ref().filter(|_| saved.target().is_some()) else { return Ok(()) };
    let now = match retried(ports, || inventory::current(ports, before)).await {
        Ok(now) => now,
        // The rollback may be what brings the API back.
        Err(failure) => {
            cx.report(Notice::SkewUnknown { why: &failure.message });
            return Ok(());
        }
    };
    let is_newer =
        |version: &Option<Version>| version.as_ref().is_some_and(|version| version.minor() > old.minor());

    let plan = saved.plan();
    let undos = || plan.ids().filter(|id| saved.scheduler().can_undo(*id)).map(|id| plan.step(id));
    let goes_back = |node: &Node| undos().any(|step| step.node.as_ref() == Some(&node.name));
    if !now.nodes.values().any(|node| is_newer(&node.apiserver) && goes_back(node)) {
        return Ok(());
    }
    let undone: BTreeSet<&str> = undos().flat_map(versioned).collect();
    let staying =
        now.nodes.values().filter(|node| is_newer(&node.kubelet) && !undone.contains(node.name.as_str()));
    let staying: Vec<&Node> = staying.collect();
    if staying.is_empty() {
        return Ok(());
    }

    let names: Vec<String> = staying.iter().map(|node| node.name.clone()).collect();
    let message = format!(
        "run {} cannot be rolled back: its API servers would return to {old}, but the kubelet on {} is newer",
        saved.id(),
        first_of(&names)
    );
    let error = Error::new(Exit::Blocked, one_line(&message)).hint("nothing was changed");
    Err(if staying.iter().all(|node| node.is_worker()) {
        error.hint(format!("downgrade the workers first: `{}`", workers_back(saved, old)))
    } else {
        error.hint(format!("this run did not install that kubelet; install kubelet {old} there first"))
    })
}

/// Fails if a rollback has not reached its goal. `node` is the one that has gone back alone.
pub(super) async fn must_be_reached(ports: &Ports, saved: &RunRecord, node: Option<&str>) -> Result<()> {
    let before = &saved.stored.inventory;
    let nodes = node.map_or_else(|| nodes_of_rollback(saved), |node| BTreeSet::from([node]));
    if nodes.is_empty() || ports.kube.is_none() || before.cluster.is_empty() {
        return Ok(());
    }

    let end = ports.clock.now() + PATIENCE;
    let missed = loop {
        let missed = match inventory::current(ports, before).await {
            Ok(now) => differences(saved, &now, &nodes, node.is_some()),
            Err(failure) => vec![format!("kup cannot read the cluster state: {}", failure.message)],
        };
        if missed.is_empty() {
            return Ok(());
        }
        if ports.clock.now() >= end {
            break missed;
        }
        ports.clock.sleep(INTERVAL).await;
    };

    let message = format!("the rollback undid everything it could, but {}", first_of(&missed));
    let mut error = Error::new(Exit::Failed, one_line(&message));
    let worker = node.and_then(|node| before.nodes.get(node)).filter(|node| node.is_worker());
    if let Some(old) = worker.and_then(|worker| worker.kubelet.as_ref())
        && saved.target().is_some_and(|target| old < target)
    {
        let command = format!("{} --only {}", workers_back(saved, old), shell_word(node.unwrap_or_default()));
        error = error.hint(format!(
            "if it was changed manually or by another run, install the old version: `{command}`"
        ));
    }
    Err(error
        .hint(format!("repair the nodes, then validate them: `{}`", new_run(saved, "std/validate", &[]))))
}

/// Does the same for a rollback that has ended earlier.
pub fn must_still_be_reached(cx: &Context, saved: &RunRecord, node: &str) -> Result<()> {
    let environment = Environment::of(saved)?;
    let cx = &RunAccess::of(cx, saved).cx;
    environment.block_on(async {
        let ports = environment.connect_to_look(cx, saved).await?;
        must_be_reached(&ports, saved, Some(node)).await
    })
}

/// Returns the nodes on which a rollback has undone something, without those that the run has left out.
fn nodes_of_rollback(saved: &RunRecord) -> BTreeSet<&str> {
    let plan = saved.plan();
    let is_undone = |id: &StepId| saved.state().step(*id).state == StepState::Undone;
    let nodes = plan.ids().filter(is_undone).filter_map(|id| plan.step(id).node.as_deref());
    nodes.filter(|node| !saved.state().excluded_nodes.iter().any(|other| other == node)).collect()
}

/// Describes how some nodes differ from the goal. A node that has left the cluster has none.
fn differences(saved: &RunRecord, now: &Inventory, nodes: &BTreeSet<&str>, is_alone: bool) -> Vec<String> {
    let mut found = Vec::new();
    for name in nodes {
        let (Some(was), Some(node)) = (saved.stored.inventory.nodes.get(*name), now.nodes.get(*name)) else {
            continue;
        };
        let is_upgrade = saved.target().is_some();
        if !node.ready && !node.outside_cluster && (was.ready || is_alone || is_upgrade) {
            found.push(format!("{name} is NotReady"));
        } else if is_upgrade && is_alone {
            // The earlier hops of a run stay.
            let undone = undone_kubelet(saved, name).filter(|version| was.kubelet.as_ref() != Some(version));
            if let Some(version) = undone.filter(|version| node.kubelet.as_ref() == Some(version)) {
                found.push(format!("{name} still runs kubelet {version}"));
            }
        } else if is_upgrade {
            let parts =
                [("kubelet", &was.kubelet, &node.kubelet), ("API server", &was.apiserver, &node.apiserver)];
            for (part, was, now) in parts {
                if let (Some(was), Some(now)) = (was, now)
                    && was != now
                {
                    found.push(format!("the {part} on {name} runs {now} instead of {was}"));
                }
            }
        }
    }
    found
}

/// Returns the version of the kubelet that the last lane of a node was to install.
fn undone_kubelet<'r>(saved: &'r RunRecord, node: &str) -> Option<&'r Version> {
    let plan = saved.plan();
    let installs = |id: &StepId| {
        ClaimName::KubeletInstalled.subject_in(&plan.step(*id).ensures) == Some(node)
            && saved.state().step(*id).attempt > 0
    };
    let step = plan.step(plan.ids().filter(installs).last()?);
    step.args
        .values()
        .find_map(|value| if let Value::Version(version) = value { Some(version) } else { None })
}

fn workers_back(saved: &RunRecord, to: &Version) -> String {
    new_run(saved, "std/rollback-worker", &[("to", &to.to_string())])
}

fn new_run(saved: &RunRecord, playbook: &str, set: &[(&str, &str)]) -> String {
    Proposal::new(Remedy::run(playbook, set), "").line(saved)
}
