//! `check evictions` and `check drains`: find what stops or blocks the drains of an upgrade, for a playbook that has no such
//! drains, or that decides about them only during the run.

use dsl::value::{Batch, Value};
use engine::inventory::Node;
use engine::plan;
use engine::problem::{Advice, Failure, Note};
use futures::{StreamExt, TryStreamExt};
use indexmap::{IndexMap, IndexSet};
use runtime::action::Context;

use crate::api::{self, ListSource};
use crate::args::{self, DrainArgs, VerbArgs};
use crate::checks::{Findings, MOST_NAMED, nameless};
use crate::drain_forecast::{self, AvailabilityChange, DrainForecast, DrainStep, DrainVerdict};
use crate::node::drain;
use crate::node::drain::allowed_deletions::DrainPermissions;
use crate::node::drain::emptydir_and_jobs::DrainLosses;
use crate::verb::{Result, count, first_of};

/// How many nodes are read at the same time.
const AT_ONCE: usize = 32;

/// About how long an upgraded node is out of service, in milliseconds.
const OUT_OF_SERVICE: u64 = 90_000;

/// The timeout of `drain`, and that on a worker with GPUs, in milliseconds.
const TIMEOUT: u64 = 15 * 60_000;
const GPU_TIMEOUT: u64 = 3 * 3_600_000;

/// Implements `check evictions`.
pub(crate) async fn evictions(cx: &Context) -> Result<Note> {
    let kube = api::client(&cx.ports)?;
    let nodes = drained(cx);
    let permissions = DrainPermissions::of(cx)?;
    let reads: Vec<_> =
        nodes.iter().map(|node| drain::sort_pods(&kube, &node.name, ListSource::Cache)).collect();
    let all: Vec<_> = futures::stream::iter(reads).buffered(AT_ONCE).try_collect().await?;

    let mut losses = DrainLosses::default();
    for (node, pods) in nodes.iter().zip(all) {
        pods.add_losses(&node.name, &permissions, &mut losses);
    }
    if let Some(Failure { message, hint, output, .. }) = losses.refusal() {
        return Err(Failure::of(vec![nameless(message).with_hint(hint)]).with_output(output));
    }
    Ok(format!("all pods on {} can be evicted", count(nodes.len(), "node")).into())
}

/// Implements `check drains`.
pub(crate) async fn drains(cx: &Context) -> Result<Note> {
    let (mut cluster, unknown) = drain_forecast::read(&cx.ports).await?;
    let waits = args::is(cx, "health", "wait");
    drain_forecast::expect_waits(&api::client(&cx.ports)?, &mut cluster, waits).await?;
    let turns = turns(cx, &DrainArgs::of(cx)?);
    cluster.expect_bypass(&turns);
    cluster.note_logins(&cx.inventory);
    let drains = cluster.forecast(&turns);
    let stopped = drain_forecast::stopped_by_batches(&cluster, &turns, &drains);
    let mut findings = Findings::default();
    stopped.into_iter().for_each(|(_, finding)| findings.refuse(finding));
    warn_of_blocked(&drains, &mut findings);
    for node in cordoned(cx, &drains) {
        let text =
            format!("{node} is already cordoned, and stays unschedulable during and after the upgrade");
        findings.warn(nameless(text).with_hint(format!("kubectl uncordon {node}")));
    }
    unknown.into_iter().for_each(|why| findings.warn(nameless(format!("the forecast is incomplete: {why}"))));
    let finished = drains.iter().filter(|drain| drain.verdict != DrainVerdict::Blocked).count();
    findings.conclude(format!("{finished} of {} can finish", count(drains.len(), "drain")), "")
}

/// Returns the nodes that the step is about. An upgrade does not drain a node whose kubelet has the version already.
fn drained(cx: &Context) -> Vec<&Node> {
    let to = args::version(cx, "to").ok();
    let only_workers = args::is(cx, "among", "linux_workers");
    let nodes = cx.inventory.nodes.values();
    nodes
        .filter(|node| !node.outside_cluster && cx.inventory.is_chosen(&node.name))
        .filter(|node| to.is_none() || node.kubelet != to)
        .filter(|node| !only_workers || (node.is_worker() && !node.windows))
        .collect()
}

/// Returns the drains of an upgrade: the control plane nodes and the first worker one at a time, then the batches.
fn turns(cx: &Context, drain: &DrainArgs) -> Vec<AvailabilityChange> {
    let (mut workers, control_plane): (Vec<&Node>, Vec<&Node>) =
        drained(cx).into_iter().partition(|node| node.is_worker());
    workers.sort_by_key(|node| (node.windows, node.gpu > 0));
    let sizes = match cx.args.get("batch") {
        Some(Value::Batch(Batch(sizes))) => sizes.as_slice(),
        _ => &[],
    };
    let groups =
        control_plane.into_iter().map(|node| vec![node]).chain(plan::batches(&cx.inventory, workers, sizes));
    let mut turns = Vec::new();
    for (number, nodes) in (0..).zip(groups) {
        let turn =
            |node: &Node, at, drain| AvailabilityChange { at, node: node.name.clone(), drain, is_new: false };
        let start = number * OUT_OF_SERVICE;
        turns.extend(nodes.iter().map(|node| turn(node, start, Some(drain_of(drain, node)))));
        turns.extend(nodes.iter().map(|node| turn(node, start + OUT_OF_SERVICE, None)));
    }
    turns
}

/// Returns the drain of a node. It may evict all pods, because `check evictions` reports the others.
fn drain_of(drain: &DrainArgs, node: &Node) -> DrainStep {
    let timeout = if node.gpu > 0 { GPU_TIMEOUT } else { TIMEOUT };
    DrainStep {
        emptydir: true,
        unmanaged: true,
        has_rounds: true,
        surge: drain.surge,
        bypass_pdbs: drain.bypass_pdbs.clone(),
        grace: drain.grace_seconds(),
        timeout,
        ..DrainStep::default()
    }
}

/// Adds a warning for each cause that blocks drains.
fn warn_of_blocked(drains: &[DrainForecast], findings: &mut Findings) {
    type NodesAndPods<'a> = (Vec<&'a str>, Vec<String>, Advice);
    let mut causes: IndexMap<(&str, &str), NodesAndPods> = IndexMap::new();
    for drain in drains.iter().filter(|drain| drain.verdict == DrainVerdict::Blocked) {
        for cause in &drain.causes {
            let (nodes, pods, fix) = causes.entry((&cause.text, &cause.fix)).or_default();
            *fix = drain_forecast::for_the_run(&cause.fix);
            nodes.push(&drain.node);
            pods.extend(cause.pods.iter().cloned());
        }
    }
    for ((text, _), (nodes, pods, fix)) in causes {
        let nodes = plan::names(&nodes);
        let pods = first_of(&pods, MOST_NAMED);
        findings.warn(nameless(format!("the drain of {nodes} is blocked: {text}: {pods}")).with_hint(fix));
    }
}

/// Returns the nodes that a person has cordoned, if they are empty or if pods need them.
fn cordoned<'d>(cx: &Context, drains: &'d [DrainForecast]) -> IndexSet<&'d str> {
    let is_cordoned = |node: &&str| cx.inventory.nodes.get(*node).is_some_and(|node| node.unschedulable);
    let empty = drains.iter().filter(|drain| drain.pods == 0).map(|drain| drain.node.as_str());
    let needed = drains.iter().flat_map(|drain| &drain.short).map(|short| short.cordoned.as_str());
    empty.chain(needed).filter(is_cordoned).collect()
}
