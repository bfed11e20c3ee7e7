//! The record of a run: its plan, its events, and the state and the summary that result from them. A command reads and
//! replays the journal once, and then asks the record.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use dsl::program::ArgumentRole;
use dsl::program::VerbKind;
use dsl::value::{Value, Version};
use engine::event::{Event, Outcome};
use engine::excluded_nodes::NodeExceptions;
use engine::plan::{Plan, StepId};
use engine::scheduler::{Input, RunMode, RunState, Scheduler};
use engine::stop::StopRequest;
use engine::version_skew::versioned;
use runtime::credentials;
use runtime::driver::millis;
use runtime::failed_read::OrLog;
use runtime::journal::{Journal, JournalError, JournalRecords, RunDir, StoredPlan};
use runtime::lock::owners::RunOwner;
use runtime::{file, local_files};
use serde::{Deserialize, Serialize};
use stdlib::finding;

use crate::digest::digest;
use crate::identity::who;
use crate::options::stored::load_run_options;
use crate::options::{GlobalOptions, RunOptions};
use crate::record::cluster_name::ClusterName;
use crate::record::run_location::RunLocation;
use crate::record::summary::{AttemptNumber, FailedAttempt, RunSummary};
use crate::record::superseded::ChangingRun;
use crate::record::time_spent::TimeSpent;
use crate::record::{key, node_progress, selection};
use crate::wording::said_by;
use crate::{Context, Error, Exit, Result, one_line};

/// The record of a run.
pub struct RunRecord {
    /// The folder of the run.
    pub folder: RunDir,
    /// The plan and the inventory.
    pub stored: StoredPlan,
    /// The events of the journal.
    pub recorded: JournalRecords,
    /// Where the run is kept.
    pub place: RunLocation,
    /// The options for proposed commands. The hints in the events have them already.
    pub options: GlobalOptions,
    /// The notes of the runs that have changed its cluster. Empty until kup has asked the cluster.
    pub(crate) notes_on_cluster: Vec<ChangingRun>,
    /// The owner of the run, if kup has learned that this copy is outdated.
    pub(crate) continued_by: Option<RunOwner>,
    scheduler: Scheduler,
    summary: RunSummary,
    spent: TimeSpent,
}

/// The file with what has closed a copy of a run, so that commands know it without the cluster.
const CLOSED_FILE: &str = "closed.json";

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Closed {
    pub(super) continued_by: Option<RunOwner>,
    pub(super) finished_by: Option<ChangingRun>,
}

impl Closed {
    pub(super) fn read(folder: &RunDir) -> Closed {
        folder.read_json(CLOSED_FILE).unwrap_or_default()
    }
}

impl RunRecord {
    /// Reads a run from its folder.
    pub(crate) fn load(cx: &Context, folder: RunDir) -> Result<RunRecord> {
        // Each error of the plan has its path, and so the name of the run.
        let stored = folder.load()?;
        let recorded = folder.read(&stored).map_err(|error| Error::of_journal(error, &folder))?;
        Ok(RunRecord::new(cx, folder, stored, recorded))
    }

    /// Replays the events of a run.
    pub(crate) fn new(
        cx: &Context,
        folder: RunDir,
        stored: StoredPlan,
        mut recorded: JournalRecords,
    ) -> RunRecord {
        let place = key::place_of(&folder);
        let mut options = cx.global.of_run(&folder);
        // Otherwise a proposed command would select the current context.
        if cx.global.kubeconfig.is_some() && selection::is_in_other_context(cx, &recorded.header) {
            options.context = Some(recorded.header.cluster_name.clone());
        }
        let (scheduler, summary, spent) = replay(&stored.plan, &mut recorded, &options);
        let Closed { continued_by, finished_by } = Closed::read(&folder);
        let notes_on_cluster = Vec::from_iter(finished_by);
        RunRecord {
            folder,
            stored,
            recorded,
            place,
            options,
            notes_on_cluster,
            continued_by,
            scheduler,
            summary,
            spent,
        }
    }

    /// Identifies this copy of the run.
    pub(crate) fn copy_id(&self) -> String {
        let path = self.folder.path().canonicalize().unwrap_or_else(|_| self.folder.path().into());
        digest(&format!("{} {}", who().host, path.display()))[..12].to_string()
    }

    /// Returns whether this copy has all changes of the run's last owner. Secrets always have them.
    pub(crate) fn is_current(&self, owner: &RunOwner) -> bool {
        !matches!(self.place, RunLocation::Here) || owner.allows(&self.copy_id(), &self.recorded.times)
    }

    /// Notes the run's last owner, and the later run that has finished its work.
    pub(crate) fn learn(&mut self, owner: Option<&RunOwner>, finished_by: Option<ChangingRun>) {
        if let Some(owner) = owner {
            self.continued_by = Some(owner.clone()).filter(|owner| !self.is_current(owner));
        }
        if self.continued_by.is_some() || finished_by.is_some() {
            let closed = Closed { continued_by: self.continued_by.clone(), finished_by };
            self.folder.write_json(CLOSED_FILE, &closed).or_log();
        }
    }

    /// Reads the journal again, because another process may have written to it.
    pub fn read_again(&mut self) -> Result<(), JournalError> {
        self.folder.read(&self.stored).map(|recorded| self.replace_events(recorded))
    }

    /// Opens the journal to append to it. Fails if another process is writing it. This reads the journal again under its
    /// lock, because another process may have written to it before.
    pub(crate) fn open_journal(&mut self) -> Result<Journal, JournalError> {
        let run = self.id();
        match &self.place {
            RunLocation::Elsewhere(_) => return Err(JournalError::Busy(run.to_string())),
            RunLocation::Copy { namespace, .. } => {
                return Err(JournalError::Content(format!(
                    "run {run} is stored in Secrets, and this machine has only a copy; add `--journal {namespace}`"
                )));
            }
            RunLocation::Here | RunLocation::Owned(_) => {}
        }

        // A simulated run can be lost when the power fails, so its journal is not synced to the disk.
        let (mut journal, recorded) = self.folder.resume(&self.stored, !self.is_simulated())?;
        if let RunLocation::Owned(owner) = &self.place {
            owner.keep(&mut journal);
        }

        match recorded.clock() {
            // A simulated run has its own clock, but its pauses take as long as they really do.
            Some(clock) if self.is_simulated() => {
                let clock = clock.saturating_add(self.journal_age());
                journal.set_time_source(move |at| clock.saturating_add(at));
            }
            _ => journal.set_time_source(|_| system_time()),
        }

        self.replace_events(recorded);
        Ok(journal)
    }

    fn replace_events(&mut self, mut recorded: JournalRecords) {
        (self.scheduler, self.summary, self.spent) = replay(self.plan(), &mut recorded, &self.options);
        self.recorded = recorded;
    }

    /// Adds an event that this process has written to the journal. Returns it with complete hints.
    pub fn add(&mut self, at: u64, time: Option<u64>, mut event: Event) -> &Event {
        credentials::learn_event(&event);
        self.recorded.times.extend(time);
        self.spent.advance(&self.scheduler, at);
        self.scheduler.apply(at, &event);
        self.options.complete_event(&mut event);
        self.summary.add(&self.stored.plan, at, &event);
        self.recorded.events.push((at, event));
        &self.recorded.events[self.recorded.events.len() - 1].1
    }

    /// Writes a decision to the journal of an inactive run, which does not continue. `otherwise` explains why a decision
    /// has no effect.
    pub fn append(&mut self, input: Input, otherwise: &str) -> Result<()> {
        let is_new = self.append_if_new(input)?;
        if is_new { Ok(()) } else { Err(self.refusal(&format!("was not changed: {otherwise}"))) }
    }

    /// Does the same as [`RunRecord::append`], but only returns whether the decision has an effect.
    pub fn append_if_new(&mut self, input: Input) -> Result<bool> {
        let mut journal = self.open_journal()?;
        let at = journal.last_at();
        let mut scheduler = self.scheduler.clone();
        scheduler.handle(at, input);
        let events = std::iter::from_fn(|| scheduler.poll_event());
        // For a retry, the scheduler would also continue the run.
        let events =
            events.take_while(|event| !matches!(event, Event::RunStarted | Event::RunResumed { .. }));
        let events: Vec<_> = events.map(|event| (at, event)).collect();
        if events.is_empty() {
            return Ok(false);
        }
        journal.append(&events)?;
        for (at, event) in events {
            self.add(at, journal.times()(at), event);
        }
        Ok(true)
    }

    /// Returns the ID of the run.
    pub fn id(&self) -> &str {
        self.folder.run()
    }

    /// Returns the name of the cluster.
    pub fn cluster(&self) -> ClusterName {
        ClusterName { simulated: self.is_simulated(), ..ClusterName::of_run(&self.recorded.header) }
    }

    /// Returns the line that names the cluster.
    pub fn cluster_line(&self) -> String {
        format!("cluster: {}", self.cluster().with_size(&self.stored.inventory))
    }

    /// Names the run in a question to the user: its ID, its description and its cluster.
    pub fn in_question(&self) -> String {
        format!("run {} ({}) on {}", self.id(), self.description(), self.cluster())
    }

    /// Returns the plan of the run.
    pub fn plan(&self) -> &Plan {
        &self.stored.plan
    }

    /// Returns the version that the run brings to its cluster, if it is an upgrade.
    pub fn target(&self) -> Option<&Version> {
        let target = self.plan().target()?;
        self.plan().steps.iter().any(|step| versioned(step).next().is_some()).then_some(target)
    }

    /// Returns the scheduler in the state that the journal describes.
    pub fn scheduler(&self) -> &Scheduler {
        &self.scheduler
    }

    /// Returns the state that the journal describes.
    pub fn state(&self) -> &RunState {
        self.scheduler.state()
    }

    /// Returns the summary of the events.
    pub fn summary(&self) -> &RunSummary {
        &self.summary
    }

    /// Returns how the run has stopped, or `None` if it is active or was interrupted.
    pub fn outcome(&self) -> Option<Outcome> {
        match self.state().mode {
            RunMode::Finished(outcome) => Some(outcome),
            RunMode::Paused => Some(Outcome::Paused),
            RunMode::Going | RunMode::Stopping | RunMode::RollingBack => None,
        }
    }

    /// Returns why the run is paused, if it is.
    pub fn pause(&self) -> Option<&str> {
        self.summary.pause().filter(|_| self.is_paused())
    }

    /// Returns the nodes that a user has left out, before the start of the run or later.
    pub fn excluded(&self) -> Vec<String> {
        let before = &self.stored.inventory.excluded;
        let later = self.state().excluded_nodes.iter().filter(|node| !before.contains(node));
        before.iter().chain(later).cloned().collect()
    }

    /// Returns the nodes that the run has left out or lost.
    pub fn exceptions(&self) -> NodeExceptions {
        self.state().exceptions.with_start(&self.stored.inventory)
    }

    /// Returns whether the run has reached its end, but has left out or lost a node.
    pub fn is_done_with_exceptions(&self) -> bool {
        self.outcome() == Some(Outcome::Done) && !self.exceptions().is_empty()
    }

    /// Returns the failures that still matter. A person who skips a step has done its work by hand, but a node that is left out
    /// keeps its problem.
    pub fn unsolved_failures(&self) -> Vec<(StepId, &FailedAttempt)> {
        let mut failures = self.summary.failures();
        failures.retain(|(id, failed)| {
            failed.attempt == AttemptNumber::LastUndo || !self.summary.to_skip.contains(id)
        });
        failures
    }

    /// Returns how the run has spent its time until `now`, which is a result of [`RunRecord::now`].
    pub fn time_spent(&self, now: u64) -> TimeSpent {
        let mut spent = self.spent;
        spent.advance(&self.scheduler, now);
        // The time of a run stops between two of its processes, but the clock does not.
        if let [first, .., last] = self.recorded.times[..]
            && let Some((start, _)) = self.recorded.events.first()
            && self.summary.decisions_about_run().next().is_some()
        {
            spent.pause += last.saturating_sub(first).saturating_sub(self.summary.end.saturating_sub(*start));
        }
        spent
    }

    /// Returns a complete command for the run, such as `kup resume RUN --context blue`.
    pub fn command(&self, verb: &str) -> String {
        self.options.complete(&format!("kup {verb} {}", self.id()))
    }

    /// Returns the options for a new run of the same playbook, with the settings that users have changed since the start.
    pub fn run_options(&self) -> Option<RunOptions> {
        let mut args = load_run_options(&self.folder)?;
        for (_, event) in &self.recorded.events {
            if let Event::SettingsChanged(new) = event {
                new.settings.iter().for_each(|(name, value)| args.set_value(name, value));
            }
        }

        // Once all nodes have the version, `kup upgrade` chooses the playbook for a patch, which cannot finish this run.
        if let Some(form) = &args.upgrade
            && node_progress::of_run(self).iter().all(|node| node.version.as_ref() == Some(&form.target))
        {
            args.upgrade = None;
        }
        Some(args)
    }

    /// Returns the error for a command that does not fit the state of the run. `why` follows the name of the run.
    pub fn refusal(&self, why: &str) -> Error {
        Error::usage(format!("run {} {why}", self.id())).see_status(self.id())
    }

    /// Describes the run in a few words: its playbook, with its target and its nodes.
    pub fn description(&self) -> String {
        let plan = self.scheduler.plan();
        let mut text = plan.title.clone();
        if let Some(target) = plan.target() {
            // The title of an upgrade is a whole sentence. An unpacked run has no file.
            let file = self.run_options().and_then(|options| options.file);
            let name =
                file.as_deref().and_then(Path::file_stem).map(|name| name.to_string_lossy().into_owned());
            text = name.map_or_else(|| format!("target {target}"), |name| format!("{name} to {target}"));
        }

        for (name, value) in plan.params.iter().filter(|(name, _)| plan.is_set(name)) {
            if matches!(value, Value::Node(_) | Value::Nodes(_)) {
                text += &format!(", {name}={}", value.brief());
            }
        }
        one_line(&text)
    }

    /// Returns the local files that the steps read, and that have changed since the plan was made.
    pub fn changed_files(&self) -> Vec<&str> {
        let files = &self.stored.plan.files;
        // A pipe has ended with the first process of the run.
        let paths = files.hashes.keys().map(String::as_str).filter(|path| !file::is_pipe(path));
        let paths = paths.filter(|path| self.other_checkout(path).is_none());
        paths.filter(|path| local_files::has_changed(files, &self.stored.playbook_dir, path)).collect()
    }

    /// Returns a file's checkout and the working directory, if only the latter has the file as the run knows it. An edit
    /// below the working directory is a repair, and a live process keeps its own files.
    pub(crate) fn other_checkout(&self, path: &str) -> Option<(PathBuf, PathBuf)> {
        let hash = self.stored.plan.files.hashes.get(path).filter(|_| !file::is_pipe(path))?;
        let is_same = |file: &Path| local_files::checksum(file).is_ok_and(|now| now == *hash);
        let (here, file) = (std::env::current_dir().ok()?, self.stored.playbook_dir.join(path));
        let stays = is_same(&file) || (file.exists() && (file.starts_with(&here) || self.is_alive()));
        let has_copy = |root: &&Path| file.strip_prefix(root).is_ok_and(|rest| is_same(&here.join(rest)));
        Some((file.ancestors().skip(1).filter(|root| !stays && has_copy(root)).last()?.into(), here))
    }

    /// Returns whether a step reads one of these files.
    pub(crate) fn has_changed_file(&self, id: StepId) -> bool {
        let plan = self.plan();
        let own = Vec::from_iter(local_files::of_step(&plan.files, plan.step(id)));
        self.changed_files().iter().any(|path| own.contains(path))
    }

    /// Describes the certificates that the run has renewed, which no rollback restores.
    pub fn kept_certificates(&self) -> Option<String> {
        let plan = self.plan();
        let renewed = plan
            .ids()
            .filter(|id| finding::is_renewal(plan.step(*id)) && self.state().step(*id).undo_state.is_some());
        let nodes: BTreeSet<&str> = renewed.filter_map(|id| plan.step(id).node.as_deref()).collect();
        let nodes = Vec::from_iter(nodes).join(", ");
        (!nodes.is_empty()).then(|| {
            format!("any certificates renewed on {nodes}; the old ones are in /etc/kubernetes/kup-certs-*")
        })
    }

    /// Returns the local files of the steps that have failed. A person may repair them, also in a run with `--plan`.
    fn files_of_failed_steps(&self) -> BTreeSet<&str> {
        let plan = self.plan();
        let mut failed = self.summary.failed_attempts();
        failed.retain(|(_, failed)| failed.attempt.is_last());
        let steps = failed.iter().map(|(id, _)| *id).chain(self.scheduler.rolled_back_steps());
        let files = steps.flat_map(|id| local_files::of_step(&plan.files, plan.step(id)));
        files.filter(|path| self.other_checkout(path).is_none()).collect()
    }

    /// Lets this process use the files of failed steps as they are now, because a person continues the run.
    pub fn with_repaired_files(mut self) -> RunRecord {
        let repaired: Vec<String> = self.files_of_failed_steps().into_iter().map(str::to_string).collect();
        self.stored.plan.files.hashes.retain(|path, _| !repaired.contains(path));
        self
    }

    /// Fails if a step that has not started has a changed template. In a run with `--plan`, this goes for any local file.
    pub fn must_have_same_files(&self) -> Result<()> {
        let plan = &self.stored.plan;
        let run = self.id();
        if !plan.files.are_fixed && self.stored.inventory.inputs.templates.is_empty() {
            return Ok(());
        }
        let changed = self.changed_files();
        let open = || plan.ids().filter(|id| self.scheduler.may_still_start(*id)).map(|id| plan.step(id));

        let mut templates = open().filter_map(|step| step.text_arg(ArgumentRole::Template));
        if let Some(path) = templates.find(|path| changed.contains(path)) {
            let message =
                format!("`{path}` has changed, but run {run} would write what its plan has rendered");
            return Err(Error::new(Exit::Blocked, message).hint(
                "restore the template, or use the new one in a new run: repeat your `kup run` command",
            ));
        }
        if !plan.files.are_fixed {
            return Ok(());
        }

        let repaired = self.files_of_failed_steps();
        let mut needed = open().flat_map(|step| local_files::of_step(&plan.files, step));
        let Some(path) = needed.find(|path| changed.contains(path) && !repaired.contains(path)) else {
            return Ok(());
        };
        let message = format!(
            "the plan has changed: run {run} was started with `--plan`, and `{path}` has been modified"
        );
        Err(Error::new(Exit::Blocked, message)
            .hint("restore the file, or review `kup plan` and start a new run"))
    }

    /// Returns whether the run is paused.
    pub fn is_paused(&self) -> bool {
        self.outcome() == Some(Outcome::Paused)
    }

    /// Returns whether the run is paused or has ended.
    pub fn is_stopped(&self) -> bool {
        self.outcome().is_some()
    }

    /// Returns whether the run is done or was rolled back.
    pub fn is_over(&self) -> bool {
        matches!(self.outcome(), Some(Outcome::Done | Outcome::Compensated))
    }

    /// Returns whether the run is over or was ended for good, so that nothing can continue it.
    pub(crate) fn has_ended(&self) -> bool {
        self.is_over() || self.is_aborted()
    }

    /// Returns whether a user has ended the run for good. It can only be rolled back.
    pub(crate) fn is_aborted(&self) -> bool {
        self.outcome() == Some(Outcome::Failed) && self.state().aborted && !self.state().rollback_started
    }

    /// Fails if a user has ended the run for good.
    pub fn must_not_be_aborted(&self) -> Result<()> {
        if !self.is_aborted() {
            return Ok(());
        }
        let name = self.id();
        let error = Error::usage(format!("run {name} was aborted"))
            .hint("start a new run, which checks every step again");
        Err(match self.scheduler().point_of_no_return() {
            None => error.hint(format!("or roll it back: `kup rollback {name}`")),
            Some(_) => error,
        })
    }

    /// Describes a rollback that was requested and has not started. Every command that continues the run starts it.
    pub fn awaited_rollback(&self) -> Option<String> {
        let StopRequest { by, why, .. } = self.state().stops.rollback.as_ref()?;
        Some(one_line(&format!("has a pending rollback, requested by {}", said_by(by, why))))
    }

    /// Fails if the run is to be rolled back, for commands that would let it go forward.
    pub fn must_not_await_rollback(&self) -> Result<()> {
        let Some(state) = self.awaited_rollback().filter(|_| !self.is_alive()) else { return Ok(()) };
        let error = Error::usage(format!("run {} {state}", self.id()));
        Err(error.hint(format!("start the rollback: `{}`", self.command("resume"))))
    }

    /// Returns the time since the start of the run in milliseconds. For an active run this is the current
    /// time.
    pub fn now(&self, alive: bool) -> u64 {
        let last = self.summary.end;
        // A simulated run has its own time.
        if !alive || self.is_simulated() {
            return last;
        }
        last.saturating_add(self.journal_age())
    }

    /// Returns the clock time at which a process last worked on the run, in milliseconds since the Unix epoch. Later decisions,
    /// such as an abort, do not advance the time of the run.
    pub fn last_worked(&self) -> Option<u64> {
        let last = self.recorded.events.iter().position(|(at, _)| *at == self.summary.end)?;
        self.recorded.times.get(last).copied()
    }

    /// Returns the time since the last write to the journal, in milliseconds.
    fn journal_age(&self) -> u64 {
        let written = self.folder.journal().metadata().and_then(|meta| meta.modified());
        written.ok().and_then(|at| at.elapsed().ok()).map_or(0, millis)
    }

    /// Returns the last snapshot and its file. The journal has its path even if the run has continued in another checkout.
    pub fn last_snapshot(&self) -> Option<(StepId, &str)> {
        self.recorded.events.iter().rev().find_map(|(_, event)| {
            let Event::StepDone { step, value, .. } = event else { return None };
            stdlib::args::snapshot_directory(self.plan().step(*step))?;
            Some((*step, value.get("path")?.as_text()?))
        })
    }

    /// Returns whether the run has replaced etcd's data. The API may then show another cluster, with other machines.
    pub(crate) fn has_restored(&self) -> bool {
        let plan = self.plan();
        plan.ids()
            .any(|id| plan.step(id).kind == VerbKind::Restore && self.state().step(id).undo_state.is_some())
    }

    /// Returns whether the cluster of the run is simulated.
    pub fn is_simulated(&self) -> bool {
        self.recorded.header.host == SIMULATED
    }
}

/// Returns the time of this machine, in milliseconds since the Unix epoch.
pub(crate) fn system_time() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, millis)
}

/// Returns the state, the summary and the times after the events of a run, and completes the hints in them.
fn replay(
    plan: &Plan,
    recorded: &mut JournalRecords,
    options: &GlobalOptions,
) -> (Scheduler, RunSummary, TimeSpent) {
    let mut spent = TimeSpent::default();
    let mut scheduler = Scheduler::new(Arc::new(plan.clone()), recorded.header.seed);
    scheduler.set_reporting_hooks(runtime::driver::reporting_hooks(plan));
    for (at, event) in &mut recorded.events {
        spent.advance(&scheduler, *at);
        scheduler.apply(*at, event);
        options.complete_event(event);
    }
    (scheduler, RunSummary::of(plan, &recorded.events), spent)
}

/// The host name in the journal of a simulated run.
pub(crate) const SIMULATED: &str = "simulated";
