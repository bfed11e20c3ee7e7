//! Selects the run that a command acts on. Without an ID, this is the latest run on the cluster that `--context` or
//! `--kubeconfig` names. If the command names no cluster, it is the latest run of all, but a change must be unambiguous. The
//! same holds among the contexts of a kubeconfig, if the command names none of them.
//! A values file without a context stands for the cluster of the runs that were started with it.
//! A check or a backup can hide the run that the user means. Commands name that run, but change it only by its ID.

use std::path::{Path, PathBuf};

use engine::event::Outcome;
use runtime::journal::{JournalError, JournalHeader, RunDir, RunStore};
use runtime::real::{self, ConnectOptions};

use crate::options::GlobalOptions;
use crate::options::sim::{first_run, has_simulation};
use crate::options::stored::{StoredOptions, has_values_file, load_run_options};
use crate::record::cluster_identity::{has_given_options, identify, is_restored_by, real_runs};
use crate::record::cluster_name::ClusterName;
use crate::record::run_record::{RunRecord, SIMULATED};
use crate::record::superseded::{changed_by, successor};
use crate::record::{open_runs, remote_runs};
use crate::{Context, Error, Exit, Notice, Result, one_line, shell_word};

/// The machines that a run works on.
#[derive(PartialEq)]
enum RunMachines {
    Simulated,
    /// A cluster with this UID.
    Cluster(String),
    /// The hosts in this file, without a cluster.
    Hosts(Option<PathBuf>),
}

impl RunMachines {
    fn of(folder: &RunDir, header: &JournalHeader) -> RunMachines {
        if header.host == SIMULATED {
            RunMachines::Simulated
        } else if header.cluster.is_empty() {
            RunMachines::Hosts(load_run_options(folder).and_then(|args| args.hosts))
        } else {
            RunMachines::Cluster(header.cluster.clone())
        }
    }
}

impl RunRecord {
    /// Opens a run for a read-only command. An ID wins over the named cluster, which may have been rebuilt since.
    pub fn open_to_show(cx: &Context, run: Option<&str>) -> Result<RunRecord> {
        let saved = RunRecord::open(cx, run)?;
        if run.is_none() {
            saved.mention_hidden_run(cx, None);
        } else if let Err(error) = saved.must_be_on_named_cluster(cx) {
            cx.report(Notice::RunOnOtherCluster(&error));
        }
        Ok(saved)
    }

    /// Does the same as [`RunRecord::hidden_run`], and names that run to the user.
    pub fn mention_hidden_run(&self, cx: &Context, node: Option<&str>) -> Option<RunRecord> {
        let earlier = self.hidden_run(cx, node)?;
        let [run, subject] = [earlier.id(), node.unwrap_or("the cluster")].map(one_line);
        cx.report(Notice::EarlierRun { run: &run, title: &earlier.description(), subject: &subject });
        Some(earlier)
    }

    /// Returns the last earlier run that changes the cluster, or this node of it, unless this run does so itself.
    pub fn hidden_run(&self, cx: &Context, node: Option<&str>) -> Option<RunRecord> {
        let store = cx.store().ok().filter(|_| !self.changes(node))?;
        let earlier = store.begun().ok()?.into_iter().rev().skip_while(|run| run != self.id()).skip(1);
        let own = (self.machines(), first_run(&self.folder));
        let is_beside =
            |dir: &RunDir| dir.header().is_ok_and(|of| (RunMachines::of(dir, &of), first_run(dir)) == own);
        let folders = earlier.filter_map(|run| store.get(&run)).filter(is_beside);
        let report = |error: &Error| cx.report(Notice::UnreadableRunIgnored(error));
        folders.flat_map(|dir| RunRecord::load(cx, dir).inspect_err(report)).find(|run| run.changes(node))
    }

    /// Returns whether the run has changed the cluster or this node of it, or has stopped short of a planned change.
    pub(crate) fn changes(&self, node: Option<&str>) -> bool {
        let is_done = self.outcome() == Some(Outcome::Done);
        let has_begun = |id| self.state().step(id).changed || self.state().step(id).undo_state.is_some();
        let changed =
            changed_by(self.plan(), |id| has_begun(id) || (!is_done && self.plan().step(id).changes()));
        changed.iter().any(|subject| node.is_none() || *subject == node)
    }

    /// Opens the latest run. If it is a simulation, opens the last real run instead, unless that one has ended.
    pub(super) fn open_default(cx: &Context) -> Result<RunRecord> {
        let last = RunRecord::open_last(cx)?;
        if selecting_file(cx).is_some() {
            return Ok(last);
        }
        let Some(real) = last.real_run_before(cx, &cx.store()?)? else { return Ok(last) };

        if real.has_ended() {
            let real_id = one_line(real.id());
            cx.report(Notice::LastRunIsSimulated {
                real_run: &real_id,
                cluster: &real.cluster().to_string(),
            });
            return Ok(last);
        }
        cx.report(Notice::SimulatedRunIgnored { run: &one_line(last.id()) });
        Ok(real)
    }

    /// Opens the last run. A newer one with an empty or damaged journal is named, because the user may mean that one.
    fn open_last(cx: &Context) -> Result<RunRecord> {
        // A values file sets the namespace for all commands.
        if cx.global.journal.is_some() && cx.global.values.is_none() {
            return Err(Error::usage("`--journal` requires a run name").hint("pass the run's key"));
        }

        let store = cx.store()?;
        let last = match (store.begun()?.is_empty(), store.last_without_header()?) {
            (true, Some(damaged)) => damaged,
            (true, None) => return Err(remote_runs::no_local_runs(cx)),
            (false, damaged) => {
                if let Some(damaged) = damaged {
                    cx.report(Notice::DamagedRunIgnored { run: &one_line(damaged.run()) });
                }
                if !names_cluster(cx) {
                    remote_runs::mention(cx);
                }
                match selecting_file(cx) {
                    Some(file) => last_of_file(cx, &store, file)?,
                    None if names_cluster(cx) => last_on_named_cluster(cx, &store, true)?,
                    None => store.open(None)?,
                }
            }
        };
        RunRecord::load(cx, last)
    }

    /// Returns whether a proposed command can omit the ID. With runs on several clusters it cannot, because the latest run
    /// or the current context may change before the user enters it.
    pub(crate) fn is_last(&self, cx: &Context) -> bool {
        let Ok(store) = cx.store() else { return false };
        if cx.global.journal.is_some() || !store.open(None).is_ok_and(|last| last.run() == self.id()) {
            return false;
        }
        if self.hidden_run(cx, None).is_some() {
            return false;
        }
        if self.is_simulated() {
            return !names_cluster(cx) && self.open_elsewhere(cx).is_empty();
        }
        let own = self.machines();
        real_runs(cx).iter().all(|(folder, header)| RunMachines::of(folder, header) == own)
    }

    fn machines(&self) -> RunMachines {
        RunMachines::of(&self.folder, &self.recorded.header)
    }

    /// Returns the latest open run of each other real cluster.
    fn open_elsewhere(&self, cx: &Context) -> Vec<RunRecord> {
        let mut seen = vec![self.machines()];
        let mut found = Vec::new();
        for other in open_runs::not_over(cx, None, Some(self.id())) {
            if other.is_simulated() || seen.contains(&other.machines()) {
                continue;
            }
            // A failed nightly job stops counting once the next one has started.
            if other.is_alive() || (open_runs::is_open(cx, &other) && successor(cx, &other).is_none()) {
                seen.push(other.machines());
                found.push(other);
            }
        }
        found
    }

    /// Returns the last real run, if this one is simulated.
    fn real_run_before(&self, cx: &Context, store: &RunStore) -> Result<Option<RunRecord>> {
        if !self.is_simulated() {
            return Ok(None);
        }
        let folders = store.begun()?.into_iter().rev().filter_map(|run| store.get(&run));
        for folder in folders.filter(|folder| !has_simulation(folder)) {
            match RunRecord::load(cx, folder) {
                Ok(saved) if saved.is_simulated() => {}
                Ok(saved) => return Ok(Some(saved)),
                Err(error) => cx.report(Notice::UnreadableRunIgnored(&error)),
            }
        }
        Ok(None)
    }

    /// Opens a run for a command that changes it. Fails if the user could mean another cluster. `command` returns the command
    /// for an ID.
    pub(crate) fn open_to_change(
        cx: &Context,
        run: Option<&str>,
        command: impl Fn(&str) -> String,
    ) -> Result<RunRecord> {
        if run.is_some() {
            let saved = RunRecord::open(cx, run)?;
            saved.must_be_on_named_cluster(cx)?;
            return Ok(saved);
        }

        let last = RunRecord::open_last(cx)?;
        if !names_cluster(cx) && last.contradicts_environment(cx) {
            let command = last.options.complete(&command(last.id()));
            let message = format!(
                "the latest run is on {}, but $KUBECONFIG now selects a different cluster",
                last.cluster()
            );
            return Err(Error::usage(message)
                .hint(format!("for that run, pass its ID: `{command}`"))
                .hint("for the selected cluster, add `--kubeconfig \"$KUBECONFIG\"`"));
        }

        let mut others = if selecting_file(cx).is_some() { Vec::new() } else { last.open_elsewhere(cx) };
        if names_cluster(cx) {
            others.retain(|other| is_of_other_context(cx, &other.folder, &other.recorded.header));
            if is_of_other_context(cx, &last.folder, &last.recorded.header) {
                let current = RunRecord::load(cx, last_on_named_cluster(cx, &cx.store()?, false)?)?;
                if current.machines() != last.machines() {
                    others.push(current);
                }
            }
        }
        if others.is_empty() {
            return Ok(last);
        }

        let mut error =
            Error::usage("this command could apply to several clusters; pass `--context` or a run ID");
        for saved in others.iter().chain([&last]) {
            let command = saved.options.complete(&command(saved.id()));
            let state = if saved.has_ended() { ", whose run has finished" } else { "" };
            error = error.hint(format!("for {}{state}: `{command}`", saved.cluster()));
        }
        Err(error)
    }

    /// Returns whether the environment chose the run's cluster, and `$KUBECONFIG` has been switched to another one since.
    fn contradicts_environment(&self, cx: &Context) -> bool {
        let RunMachines::Cluster(own) = self.machines() else { return false };
        let Some(stored) = StoredOptions::read(&self.folder) else { return false };
        let current = StoredOptions::new(&cx.global).global.kubeconfig;
        let is_switched =
            stored.is_kubeconfig_of_environment && current.is_some() && current != stored.global.kubeconfig;
        is_switched && !is_in_other_context(cx, &self.recorded.header) && identify(cx) != Some(own)
    }

    /// Fails if the command names a cluster, and the run belongs to another one.
    fn must_be_on_named_cluster(&self, cx: &Context) -> Result<()> {
        if let Some(file) = selecting_file(cx).filter(|_| !self.is_simulated()) {
            let known = machines_of_file(cx, file);
            if !known.is_empty() && !known.contains(&self.machines()) {
                let (run, cluster, file) = (self.id(), self.cluster(), file.display());
                let message =
                    format!("run {run} is on {cluster}, but `{file}` was used for a different cluster");
                return Err(Error::environment(message).hint("if you mean this run, omit `--values`"));
            }
        }

        let RunMachines::Cluster(own) = self.machines() else { return Ok(()) };
        if !names_cluster(cx) || is_in_other_context(cx, &self.recorded.header) {
            return Ok(());
        }
        match identify(cx) {
            Some(named) if named != own && !is_restored_by(cx, self) => return Err(self.on_other_cluster()),
            Some(_) => {}
            // This can be another address of the same cluster, and the run may be what restores its API.
            None => cx.report(Notice::ClusterUnverified { cluster: &self.cluster().to_string() }),
        }
        Ok(())
    }

    /// Returns the error for a command whose options select another cluster than that of the run.
    pub(crate) fn on_other_cluster(&self) -> Error {
        let message = format!(
            "run {} belongs to a different cluster than the selected kubeconfig context: it started on {}",
            self.id(),
            self.cluster()
        );
        Error::environment(message).hint(format!(
            "select its cluster with `--kubeconfig` or `--context`; `{}` shows the original options",
            self.command("status")
        ))
    }

    /// Opens a run to continue or change it. Without an ID, opens only the last one, as `kup status` does: an earlier one may wait
    /// for a person, or the user may have forgotten it. To name the command for it, this needs the words of the command before
    /// the ID, and its options.
    pub fn open_unfinished(
        cx: &Context,
        run: Option<&str>,
        words: &str,
        options: &[(&str, &str)],
    ) -> Result<RunRecord> {
        let options = options.iter().filter(|(_, value)| !value.is_empty());
        let options: String =
            options.map(|(option, value)| format!(" {option} {}", shell_word(value))).collect();
        let command = |run: &str| format!("kup {words} {run}{options}");
        let last = RunRecord::open_to_change(cx, run, command)?;

        let hidden = if run.is_none() { last.mention_hidden_run(cx, None) } else { None };
        if run.is_some() || !last.has_ended() {
            return Ok(last);
        }

        // The last run has ended. Name an earlier one that has not, and prefer an upgrade to a failed check.
        let name = last.id();
        let mut runs = cx.store()?.begun()?;
        runs.extend(hidden.map(|earlier| earlier.id().to_string()));
        for run in runs.iter().rev().filter(|run| *run != name) {
            // An unreadable run is an error and is not skipped, because it may be the run that the user means.
            let earlier = RunRecord::open(cx, Some(run))?;
            let is_meant = !is_narrowed(cx) || earlier.machines() == last.machines();
            if is_meant && open_runs::is_open(cx, &earlier) {
                let command = earlier.options.complete(&command(run));
                return Err(Error::usage(format!("the latest run has already finished: {name}"))
                    .hint(format!("for an earlier run, pass its ID: `{command}`")));
            }
        }

        // The command reports why it refuses this run.
        if last.is_aborted() {
            return Ok(last);
        }
        Err(Error::usage("there is no run to continue")
            .hint(format!("the latest run has finished; see `kup status {name}`")))
    }

    /// Opens a run to roll it back. Without an ID, opens the last one, as `kup status` does. An earlier one always needs its ID,
    /// because it may be an upgrade that works.
    pub fn open_for_rollback(cx: &Context, run: Option<&str>) -> Result<RunRecord> {
        let saved = RunRecord::open_to_undo(cx, run, None, "")?;
        let scheduler = saved.scheduler();
        let has_nothing = match saved.outcome() {
            _ if run.is_some() => false,
            Some(Outcome::Compensated) => true,
            // If there is an earlier run, the user may mean that one.
            Some(Outcome::Done) => {
                cx.store()?.begun()?.len() > 1
                    && scheduler.point_of_no_return().is_none()
                    && !saved.plan().ids().any(|id| scheduler.can_undo(id))
            }
            // `kup status` proposes to roll back such a run. The rollback ends it, even if no step has to be undone.
            Some(Outcome::Failed | Outcome::Paused) | None => false,
        };
        if has_nothing {
            let last = saved.id();
            let runs = cx.global.complete("kup runs");
            return Err(Error::usage(format!("the latest run has nothing to roll back: {last}"))
                .hint(format!("to roll back an earlier run, pass its ID; list runs with `{runs}`")));
        }
        Ok(saved)
    }

    /// Opens the run for `kup rollback` with these options. Fails if the latest run hides the one that has changed the cluster
    /// or the node: the rollback of a check would report success, and leave that change in place.
    pub(crate) fn open_to_undo(
        cx: &Context,
        run: Option<&str>,
        node: Option<&str>,
        options: &str,
    ) -> Result<RunRecord> {
        let command = |run: &str| format!("kup rollback {run}{options}");
        let last = RunRecord::open_to_change(cx, run, command)?;
        let is_meant = run.is_some() || node.is_some_and(|node| last.scheduler().can_roll_back_node(node));
        let hidden = if is_meant { None } else { last.hidden_run(cx, node) };
        let Some(earlier) = hidden else { return Ok(last) };

        let (exit, place) =
            node.map_or((Exit::Usage, String::new()), |n| (Exit::Blocked, format!(" on {n}")));
        let message = format!("the latest run has nothing to roll back{place}: {}", last.id());
        let (title, command) = (earlier.description(), earlier.options.complete(&command(earlier.id())));
        Err(Error::new(exit, message)
            .hint(format!("for the earlier run ({title}), pass its ID: `{command}`")))
    }
}

/// Returns whether the options name the run's cluster. With `--journal`, they can name the cluster with the Secrets instead.
fn names_cluster(cx: &Context) -> bool {
    let GlobalOptions { kubeconfig, context, journal, .. } = &cx.global;
    // A shell alias can add `--kubeconfig` to the commands of a user who only simulates.
    journal.is_none() && (context.is_some() || (kubeconfig.is_some() && !real_runs(cx).is_empty()))
}

/// Returns whether the command names no context, and its kubeconfig has that of a run besides the current one.
pub(super) fn is_in_other_context(cx: &Context, header: &JournalHeader) -> bool {
    let cluster = ClusterName::of_run(header);
    let current = cx.global.connection();
    let own = ConnectOptions { context: Some(cluster.name.clone()), ..current.clone() };
    current.context.is_none() && cluster.is_selected_by(&own) && !cluster.is_selected_by(&current)
}

/// Returns whether the user may mean a run in another context. A values file does not mean the runs of another one.
fn is_of_other_context(cx: &Context, folder: &RunDir, header: &JournalHeader) -> bool {
    let has_other_file = |file: &Path| {
        load_run_options(folder).is_some_and(|args| args.values.is_some()) && !has_values_file(folder, file)
    };
    !cx.global.values.as_deref().is_some_and(has_other_file) && is_in_other_context(cx, header)
}

/// Returns the values file, if nothing else selects the cluster.
fn selecting_file(cx: &Context) -> Option<&Path> {
    cx.global.values.as_deref().filter(|_| cx.global.journal.is_none() && !names_cluster(cx))
}

/// Returns whether the command considers only the runs of one cluster.
fn is_narrowed(cx: &Context) -> bool {
    names_cluster(cx) || selecting_file(cx).is_some()
}

/// Returns the real clusters on which runs were started with a values file.
fn machines_of_file(cx: &Context, file: &Path) -> Vec<RunMachines> {
    let mut found = Vec::new();
    for (folder, header) in real_runs(cx) {
        let machines = RunMachines::of(&folder, &header);
        if has_values_file(&folder, file) && !found.contains(&machines) {
            found.push(machines);
        }
    }
    found
}

/// Keeps only the runs on the cluster that `--context` or `--values` describes.
pub fn narrow_to_cluster(cx: &Context, runs: &mut Vec<String>) -> Result<()> {
    if runs.is_empty() || (cx.global.values.is_none() && cx.global.context.is_none()) {
        return Ok(());
    }
    let store = cx.store()?;
    if !names_cluster(cx) {
        if let Some(file) = &cx.global.values {
            let known = machines_of_file(cx, file);
            runs.retain(|run| store.get(run).is_some_and(|folder| is_of_file(file, &known, &folder)));
        }
        return Ok(());
    }

    let named = identify(cx);
    runs.retain(|run| {
        store.get(run).is_some_and(|folder| is_on_named_cluster(cx, named.as_deref(), &folder))
    });
    if runs.is_empty() && named.is_none() {
        return Err(no_run(cx, false));
    }
    Ok(())
}

/// `known` is the result of [`machines_of_file`].
fn is_of_file(file: &Path, known: &[RunMachines], folder: &RunDir) -> bool {
    match folder.header() {
        Ok(header) if !known.is_empty() => known.contains(&RunMachines::of(folder, &header)),
        _ => has_values_file(folder, file),
    }
}

fn is_on_named_cluster(cx: &Context, uid: Option<&str>, folder: &RunDir) -> bool {
    // An unreadable run may be the one that the user means, so its error must be shown.
    let Ok(header) = folder.header() else { return !has_simulation(folder) };
    match RunMachines::of(folder, &header) {
        RunMachines::Simulated => false,
        RunMachines::Cluster(id) => Some(id.as_str()) == uid,
        RunMachines::Hosts(_) => has_given_options(cx, folder, &header),
    }
}

fn last_of_file(cx: &Context, store: &RunStore, file: &Path) -> Result<RunDir> {
    let unclear = |why: &str| {
        let runs = cx.global.complete("kup runs");
        Error::usage(format!("`{}` sets no `context`, and {why}", file.display()))
            .hint(format!("add `context` to the file, or pass a run ID from `{runs}`"))
    };
    let known = machines_of_file(cx, file);
    if known.len() > 1 {
        return Err(unclear("was used for several clusters"));
    }

    let is_candidate = |folder: &RunDir| is_of_file(file, &known, folder);
    let last = store.begun()?.iter().filter_map(|run| store.get(run)).rfind(is_candidate);
    last.ok_or_else(|| unclear("no run was started with it"))
}

fn last_on_named_cluster(cx: &Context, store: &RunStore, in_any_context: bool) -> Result<RunDir> {
    let named = identify(cx);
    let is_candidate = |folder: &RunDir| {
        is_on_named_cluster(cx, named.as_deref(), folder)
            || (in_any_context
                && folder.header().is_ok_and(|header| is_of_other_context(cx, folder, &header)))
    };

    let Some(last) = store.begun()?.iter().filter_map(|run| store.get(run)).rfind(is_candidate) else {
        return Err(no_run(cx, named.is_some()));
    };
    match store.must_have_order(last.run()) {
        // A fleet starts runs on several clusters in the same second.
        Err(JournalError::NoOrder { runs })
            if runs.iter().filter_map(|run| store.get(run)).filter(is_candidate).count() == 1 => {}
        order => order?,
    }
    Ok(last)
}

/// Explains why no run matches the named cluster.
fn no_run(cx: &Context, is_identified: bool) -> Error {
    let message = match real::endpoint_of(&cx.global.connection()) {
        Err(error) => error.hinted().message,
        Ok(found) if is_identified => format!(
            "no runs for context `{}`: each run on this machine belongs to a different cluster",
            one_line(&found.context)
        ),
        Ok(found) => format!(
            "cannot tell which run belongs to context `{}`, because its API server is unreachable",
            one_line(&found.context)
        ),
    };
    let hints = if is_identified { remote_runs::hints(cx) } else { Vec::new() };
    Error { hints, ..Error::environment(message) }.hint(format!(
        "find the run with `{}`, then pass its ID, or select its cluster with `--kubeconfig` or `--context`",
        cx.global.complete("kup runs")
    ))
}
