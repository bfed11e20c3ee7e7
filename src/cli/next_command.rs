//! Proposes the next commands after a plan and for a run that has stopped. All proposals are made in this
//! module. Each run stores the command that started it, so that kup can propose the same command with other
//! values.

use std::collections::HashSet;
use std::fs;
use std::path::PathBuf;

use engine::event::{Event, Outcome};
use engine::plan::{Plan, StepId};
use engine::scheduler::{Mode, Scheduler};
use runtime::journal::RunDir;

use crate::cli::args::RunArgs;
use crate::cli::compile::{self, own_digest};
use crate::cli::config::{Cli, absolute, short};
use crate::cli::console::{CYAN, RESET, YELLOW};
use crate::cli::escape::{one_line, shell_word};
use crate::record::saved_run::{SavedRun, save_for_proposals};
use crate::report::why::words;
use crate::report::{RunSummary, left_out};
use crate::run::simulation::with_path;

/// The file in the folder of the run. It contains local paths, so `kup runs pack` leaves it out.
const FILE: &str = "command.json";

/// What the proposed commands do after a user has ended a run for good. The new run can also repeat work of the ended one: a reboot
/// with `always=true` and a command without `unless` have work in each run.
const AFTER_ABORT: &str = "a new run checks each step again and does the work that it finds; a rollback undoes the \
                           changes of this run";

/// Returns the next commands for a run: first the one for nodes that joined during the run, because a check may need it,
/// and then the one that continues the run. `alive` is true if a process works on the run, or waits for an answer.
pub(crate) fn of_run(cli: &Cli, saved: &SavedRun, scheduler: &Scheduler, alive: bool) -> Vec<String> {
    if alive && scheduler.state().mode != Mode::Finished(Outcome::Paused) {
        return Vec::new();
    }
    let (run, state) = (saved.folder.run(), scheduler.state());
    let back = (state.rollback_started || scheduler.point_of_no_return().is_none())
        .then(|| format!("kup rollback {run}"));
    let options = cli.global.of_run(&saved.folder);
    let (summary, mut commands) = (saved.summary(), Vec::new());
    let first = decisions(saved, scheduler, &summary);
    match state.mode {
        Mode::Finished(Outcome::Done) => {
            let inventory = &saved.stored.inventory;
            let mut nodes = left_out(inventory, scheduler);
            // A node that has left the cluster can have joined again. Then the command for joined nodes includes it.
            nodes.retain(|node| {
                inventory.is_chosen(node) && !summary.gone.contains(node) && !summary.joined.contains(node)
            });
            commands.extend(only_for(cli, saved, nodes));
        }
        Mode::Finished(Outcome::Compensated) => {}
        Mode::RollingBack => commands.push(format!("kup resume {run}")),
        Mode::Finished(Outcome::Failed) if state.can_go_forward() => {
            commands.push(format!("kup resume {run}"));
            commands.extend(back);
        }
        Mode::Finished(Outcome::Failed) => {
            // A user has ended the run for good.
            if !state.rollback_started {
                commands.extend(new_run(saved, scheduler));
            }
            // A new rollback retries a failed undo. If it always fails, the user has to undo the step by hand.
            commands.extend(back);
            if first.is_empty() {
                commands.extend(skip_of_failed_undo(saved, scheduler, &summary));
            }
        }
        Mode::Going | Mode::Paused | Mode::Stopping | Mode::Finished(Outcome::Paused) => {
            let verb = if state.open_approvals.is_empty() { "resume" } else { "approve" };
            commands.push(format!("kup {verb} {run}"));
            let broken = broken_workers(saved, scheduler, &summary);
            // Only a run that goes forward can leave a node out.
            if !broken.is_empty() && state.can_go_forward() {
                let without: String =
                    broken.iter().map(|node| format!(" --without {}", shell_word(node))).collect();
                commands.push(format!("kup resume {run}{without}"));
            }
            commands.extend(back);
        }
    }
    if state.mode == Mode::Finished(Outcome::Paused) {
        let hints = summary.failures().into_iter().map(|(_, failed)| failed.failure.hint.as_str());
        let args = load(&saved.folder);
        if let Some(args) = args.and_then(|args| with_suggested_values(args, &saved.stored.plan, hints)) {
            commands.insert(1, args.words("run"));
        }
    }
    commands.splice(0..0, first);
    if !state.rollback_started
        && !state.aborted
        && let Some(command) = only_for(cli, saved, summary.joined.clone())
    {
        commands.insert(0, command);
    }
    commands.iter().map(|command| options.complete(command)).collect()
}

/// Explains the commands for a run that a user has ended for good, if the user can choose.
pub(crate) fn explanation(scheduler: &Scheduler) -> Option<&'static str> {
    let state = scheduler.state();
    let is_aborted =
        state.mode == Mode::Finished(Outcome::Failed) && state.aborted && !state.rollback_started;
    (is_aborted && scheduler.point_of_no_return().is_none()).then_some(AFTER_ABORT)
}

/// Returns the command that starts the playbook again after a user has ended its run for good.
fn new_run(saved: &SavedRun, scheduler: &Scheduler) -> Option<String> {
    let (args, plan) = (load(&saved.folder)?, &saved.stored.plan);
    // Only the ended run could go back, so the new one finishes the upgrade without a way back. But std/kubeadm-hops has another
    // soak if more minor versions follow, and these need their own way back.
    let mut soaks = plan.ids().filter(|id| plan.step(*id).action == "soak").peekable();
    let is_last = soaks.peek().is_some() && soaks.all(|id| scheduler.state().step(id).attempt > 0);
    let at_once = ["way_back=0s"].into_iter().filter(|_| is_last);
    let args = with_suggested_values(args.clone(), plan, at_once).unwrap_or(args);
    Some(args.words("run"))
}

/// Reports the local files of the steps that have changed since the run started.
pub(crate) fn report_changed_files(cli: &Cli, saved: &SavedRun) {
    for path in saved.changed_files() {
        cli.console
            .alarm(&format!("{YELLOW}note{RESET}: `{}` has changed since this run started", one_line(path)));
    }
}

/// Reports that the playbook of a run has changed since the run started, and proposes a new run with the new text.
pub(crate) fn report_changed_playbook(cli: &Cli, saved: &SavedRun) {
    report_changed_files(cli, saved);
    let Some(args) = load(&saved.folder).map(RunArgs::corrected) else { return };
    // A pipe cannot be read again.
    let Some(file) = args.file.as_deref().filter(|file| file.is_file()) else { return };
    let Ok(now) = compile::read(file, &args.path) else { return };
    let before = &saved.stored.playbook_digest;
    if before.is_empty() || own_digest(&now.sources) == *before {
        return;
    }
    let name = one_line(&file.to_string_lossy());
    cli.console.say(&format!(
        "{YELLOW}note{RESET}: `{name}` or one of its modules has changed since this run started, \
         and the run keeps its old plan"
    ));
    // A new run cannot continue a rollback, and does not know the commands that still run after a crash.
    if saved.is_stopped() && !saved.scheduler().state().rollback_started {
        let command = cli.global.of_run(&saved.folder).complete(&args.words("run"));
        cli.console
            .say(&format!("{CYAN}hint{RESET}: to use the new text, start a new run instead: `{command}`"));
    }
}

/// Returns the commands for the first step about which only a user can decide: the outcome of the step or of its undo is
/// unknown, or the undo needs a control plane node or an etcd member that has left the cluster.
fn decisions(saved: &SavedRun, scheduler: &Scheduler, summary: &RunSummary) -> Vec<String> {
    let run = saved.folder.run();
    let can_start =
        |id| scheduler.may_still_start(id) && !scheduler.state().aborted && !summary.waived.contains_key(&id);
    for (id, failed) in summary.failures() {
        let key = shell_word(&saved.stored.plan.step(id).key);
        let is_undo = scheduler.awaits_decision_on_undo(id);
        if failed.proposes("retry") && (is_undo || can_start(id)) {
            let skip = format!("kup skip {key} {run} --why 'done by hand'");
            return vec![format!("kup retry {key} {run}"), skip];
        }
        // While the run goes forward, a missing control plane node must stop it.
        if failed.proposes("skip") && is_undo {
            return vec![format!("kup skip {key} {run} --why 'the node is gone'")];
        }
    }
    Vec::new()
}

/// Returns the command for a user who has undone a step by hand, because its undo has failed.
fn skip_of_failed_undo(saved: &SavedRun, scheduler: &Scheduler, summary: &RunSummary) -> Option<String> {
    let (id, _) = summary.failures().into_iter().find(|(id, _)| scheduler.awaits_decision_on_undo(*id))?;
    let key = shell_word(&saved.stored.plan.step(id).key);
    Some(format!("kup skip {key} {} --why 'undone by hand'", saved.folder.run()))
}

/// Returns the command that runs the playbook only for nodes that joined during the run or were left out, if no later run has
/// included them. A simulated cluster ends with its run, so nothing can follow.
fn only_for(cli: &Cli, saved: &SavedRun, mut nodes: Vec<String>) -> Option<String> {
    if nodes.is_empty() || saved.is_simulated() {
        return None;
    }
    let mut args = load(&saved.folder)?;
    args.without.retain(|node| !nodes.contains(node));
    let runs = cli.store().ok()?.begun().ok()?;
    for run in runs.iter().rev().take_while(|run| run.as_str() != saved.folder.run()) {
        let Ok(later) = SavedRun::open(cli, Some(run)) else { continue };
        let (inventory, scheduler) = (&later.stored.inventory, later.scheduler());
        // The nodes of another cluster can have the same names.
        let is_same = inventory.cluster == saved.stored.inventory.cluster && is_run_of(&later.folder, &args);
        if is_same && scheduler.state().mode == Mode::Finished(Outcome::Done) {
            let left_out = left_out(inventory, &scheduler);
            let is_included = |node: &String| {
                inventory.nodes.contains_key(node) && inventory.is_chosen(node) && !left_out.contains(node)
            };
            nodes.retain(|node| !is_included(node));
        }
    }
    (!nodes.is_empty()).then(|| RunArgs { only: nodes, ..args }.words("run"))
}

/// Returns the workers with failed steps, if the run can continue without them.
fn broken_workers<'a>(saved: &'a SavedRun, scheduler: &Scheduler, summary: &RunSummary) -> Vec<&'a str> {
    let (plan, nodes) = (&saved.stored.plan, &saved.stored.inventory.nodes);
    let mut skipped: HashSet<StepId> = HashSet::new();
    for (_, event) in &saved.recorded.events {
        if let Event::StepWaived { step, .. } = event {
            skipped.insert(*step);
        } else if let Event::RetryAsked { step, .. } = event {
            skipped.remove(step);
        }
    }
    let mut failures = summary.failures();
    failures.retain(|(id, _)| !skipped.contains(id));
    failures.sort_by_key(|(id, _)| *id);
    let own: Vec<&str> = failures.iter().filter_map(|(id, _)| plan.step(*id).node.as_deref()).collect();
    // A check of the whole cluster can name a node, and ignores the nodes that are left out. A change of the whole
    // cluster, such as the upgrade of a node group, does not ignore them.
    let is_of_cluster = |id: StepId| plan.step(id).node.is_none() && !plan.step(id).touches_cluster();
    let of_cluster = failures.iter().filter(|(id, _)| is_of_cluster(*id));
    let named = of_cluster.flat_map(|(_, failed)| words(&failed.failure));
    let (mut seen, mut broken) = (HashSet::new(), Vec::new());
    for node in own.iter().copied().chain(named) {
        let Some((name, node)) = nodes.get_key_value(node) else { continue };
        let can_leave = node.role() == "worker" && !scheduler.state().excluded_nodes.contains(name);
        if can_leave && seen.insert(name) && nodes.len() > broken.len() + 1 {
            broken.push(name.as_str());
        }
    }
    let excluded = &scheduler.state().excluded_nodes;
    let remains = nodes.iter().any(|(name, node)| {
        let is_chosen = saved.stored.inventory.is_chosen(name);
        node.role() == "worker" && is_chosen && !excluded.contains(name) && !seen.contains(name)
    });
    if !remains {
        // A check of the cluster that fails for all workers needs a repair: without them, it checks nothing.
        broken.retain(|name| own.contains(name));
    }
    if scheduler.changes_only(&broken) {
        broken.clear();
    }
    broken
}

/// Returns the options with the parameter values that hints suggest, such as `emptydir=delete`. Returns `None` if
/// the hints suggest no other value of a parameter. A value such as `FILE` or `[GROUP]` is a placeholder.
pub(crate) fn with_suggested_values<'h>(
    mut args: RunArgs,
    plan: &Plan,
    hints: impl Iterator<Item = &'h str>,
) -> Option<RunArgs> {
    let words = hints.flat_map(|hint| hint.split(|c: char| c.is_whitespace() || "`,;()".contains(c)));
    let mut is_changed = false;
    for pair in words.map(|word| word.trim_end_matches(['.', ':'])) {
        let Some((name, value)) = pair.split_once('=') else { continue };
        let is_other = plan.params.get(name).is_some_and(|known| known.to_string() != value);
        if is_other && !value.trim_matches(['[', ']']).chars().all(|c| c.is_ascii_uppercase()) {
            args.set.retain(|pair| pair.split('=').next() != Some(name));
            args.set.push(pair.to_string());
            is_changed = true;
        }
    }
    is_changed.then_some(args)
}

/// Stores the options that started a run.
pub(crate) fn save(folder: &RunDir, args: &RunArgs) {
    let whole = |path: &PathBuf| absolute(path).unwrap_or_else(|_| path.clone());
    let saved = RunArgs {
        // The name of a shipped playbook is not a path.
        file: args.file.as_ref().map(|file| if file.exists() { whole(file) } else { file.clone() }),
        values: args.values.as_ref().map(whole),
        set_file: with_paths(&args.set_file, |path| whole(&path)),
        hosts: args.hosts.as_ref().map(whole),
        path: args.path.iter().map(whole).collect(),
        sim: args.sim.as_deref().map(|shape| with_path(shape, |path| whole(&path))),
        ..args.clone()
    };
    save_for_proposals(folder, FILE, &saved);
}

/// Changes the paths in the values of `--set-file`.
fn with_paths(pairs: &[String], change: impl Fn(PathBuf) -> PathBuf) -> Vec<String> {
    let pairs = pairs.iter().filter_map(|pair| pair.split_once('='));
    pairs.map(|(name, path)| format!("{name}={}", change(path.into()).display())).collect()
}

/// Returns whether a stored run is a real run of the same playbook.
pub(crate) fn is_run_of(folder: &RunDir, args: &RunArgs) -> bool {
    let named = |file: PathBuf| match file.exists() {
        true => short(absolute(&file).unwrap_or(file)),
        false => file,
    };
    let file = args.clone().corrected().file.map(named);
    load(folder).is_some_and(|run| run.sim.is_none() && run.file == file)
}

/// Returns the options that started a run, with paths relative to the current folder. They do not include `--key`, because
/// the key belongs to that run: kup refuses it for another request. Runs of kup 0.1.0 have no such file.
pub(crate) fn load(folder: &RunDir) -> Option<RunArgs> {
    let args: RunArgs = serde_json::from_slice(&fs::read(folder.path().join(FILE)).ok()?).ok()?;
    Some(RunArgs {
        file: args.file.map(short),
        values: args.values.map(short),
        set_file: with_paths(&args.set_file, short),
        hosts: args.hosts.map(short),
        path: args.path.into_iter().map(short).collect(),
        sim: args.sim.map(|shape| with_path(&shape, short)),
        ..args
    })
}
