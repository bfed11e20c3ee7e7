//! What a run tells the other machines about itself, and which nodes check its fencing token.

use dsl::program::VerbKind;
use engine::event::{Event, Outcome};
use engine::inventory::Node;
use engine::plan::Step;
use engine::scheduler::StepState;
use runtime::lock::owners::{JournalTip, RunOwner};
use runtime::lock::{Fence, Lock};
use runtime::port::Ports;
use stdlib::host::background::unit_of_other_run;

use crate::identity::whoami;
use crate::library::rbac::needs_root;
use crate::library::shipped;
use crate::options::RunOptions;
use crate::options::run::is_extension_file;
use crate::plan::names::step_name;
use crate::record::key::key_of;
use crate::record::run_location::RunLocation;
use crate::record::run_record::RunRecord;
use crate::{Error, Exit, Result, shell_word};

/// The most cordoned nodes that the Lease names for one run.
const MOST_CORDONED: usize = 50;

/// Shuts out the former owners of a real cluster. Plain hosts have no fence, because unrelated runs can share them.
pub(super) async fn fence(saved: &RunRecord, lock: &Lock, ports: &Ports) -> Result<()> {
    let (plan, inventory) = (saved.plan(), &saved.stored.inventory);
    if saved.is_simulated() || !is_on_cluster(saved) {
        return Ok(());
    }

    // The former owner may still work on any node. Otherwise kup does not try sudo where the plan does not need it.
    let mut nodes = stdlib::sudo::nodes_for_root(plan, inventory, needs_root);
    if lock.taken_from().is_some() && !nodes.is_empty() {
        nodes = inventory.nodes.values().collect();
    }
    nodes.retain(|node| !node.windows && !node.cgroup.is_empty());

    let only_reads = !plan.steps.iter().any(Step::touches_cluster);
    let fence = Fence {
        nodes: nodes.iter().map(|node| node.ssh.clone()).collect(),
        only_reads,
        copy: saved.copy_id(),
        times: matches!(saved.place, RunLocation::Here).then_some(&saved.recorded.times),
    };
    Box::pin(lock.fence(fence)).await?;

    // A release waits for such commands itself.
    if only_reads || plan.steps.iter().any(|step| step.kind == VerbKind::Release) {
        return Ok(());
    }
    nodes.retain(|node| !inventory.excluded.contains(&node.name));
    must_be_idle(ports, &nodes, saved.id()).await
}

/// Fails while a node still executes a long command of another run, which no fence can stop.
async fn must_be_idle(ports: &Ports, nodes: &[&Node], run: &str) -> Result<()> {
    let ask = async |node: &&Node| Some((node.name.clone(), unit_of_other_run(ports, node, run).await?));
    let answers = futures::future::join_all(nodes.iter().map(ask)).await;
    let Some((node, unit)) = answers.into_iter().flatten().next() else { return Ok(()) };

    Err(Error::new(Exit::Locked, format!("a command of another run is still running on {node}"))
        .hint("nothing was changed; try again when it has ended")
        .hint(format!("`systemctl status {unit}` on {node} shows it; stop it only if it hangs")))
}

/// Returns whether a run works on a cluster, with or without its API.
pub(super) fn is_on_cluster(saved: &RunRecord) -> bool {
    let inventory = &saved.stored.inventory;
    !inventory.cluster.is_empty() || inventory.nodes.values().any(|node| node.control_plane)
}

/// Describes a run before this process has added an event.
pub(super) fn of(saved: &RunRecord) -> RunOwner {
    // Repeating a restore would lose all writes since.
    let restores = saved.plan().steps.iter().any(|step| step.kind == VerbKind::Restore);
    let args = saved.run_options().filter(|args| is_portable(args) && !restores);
    let journal_options = match (key_of(&saved.folder), &saved.options.journal) {
        (Some(key), Some(namespace)) => {
            format!(" --key {} --journal {}", shell_word(&key), shell_word(namespace))
        }
        _ => String::new(),
    };
    RunOwner {
        by: whoami(),
        copy: saved.copy_id(),
        title: saved.description(),
        command: args.map(|args| args.with_exact_version().words("run") + &journal_options),
        journal_options,
        ..RunOwner::default()
    }
}

/// Adds the run's last event to its description. Returns whether that has changed.
pub(super) fn update(owner: &mut RunOwner, saved: &RunRecord) -> bool {
    let Some((_, event)) = saved.recorded.events.last() else { return false };
    let (is_tip, step) = match event {
        Event::WorkFound { step, .. } | Event::UndoStarted { step, .. } => (true, Some(*step)),
        Event::RunStarted | Event::RunResumed { .. } | Event::RunFinished { .. } => (true, None),
        Event::StepDone { step, .. } if saved.plan().step(*step).changes() => (false, Some(*step)),
        _ if owner.tip.is_none() => (true, None),
        _ => return false,
    };
    if is_tip {
        let index = saved.recorded.events.len() - 1;
        owner.tip = saved.recorded.time(index).map(|time| JournalTip { index, time });
    }

    let plan = saved.plan();
    if let Some(step) = step {
        let changes = || plan.ids().filter(|id| plan.step(*id).changes());
        let done = changes().filter(|id| saved.state().step(*id).state == StepState::Done).count();
        owner.progress =
            format!("{done} of {} changes made; last step: {}", changes().count(), step_name(plan, step));
    }
    owner.cordoned = saved.summary().cordoned.iter().take(MOST_CORDONED).cloned().collect();
    owner.is_open = !saved.has_ended();
    owner.state = state(saved).to_string();
    true
}

fn state(saved: &RunRecord) -> &'static str {
    match saved.outcome() {
        _ if saved.is_aborted() => "aborted",
        None => "running",
        Some(Outcome::Done) => "done",
        Some(Outcome::Paused) => "paused",
        Some(Outcome::Failed) => "failed",
        Some(Outcome::Compensated) => "rolled back",
    }
}

/// Returns whether a command needs no file of its machine.
fn is_portable(args: &RunOptions) -> bool {
    args.file.as_deref().is_none_or(shipped::is_named)
        && !args.with.iter().any(|extension| is_extension_file(extension))
        && args.values.is_none()
        && args.hosts.is_none()
        && args.set_file.is_empty()
        && args.path.is_empty()
}
