//! A stored run with its folder, its plan and its journal, for commands that show or continue it.

use std::collections::BTreeSet;
use std::fs::{File, TryLockError};
use std::path::Path;
use std::sync::Arc;

use engine::event::{Event, Outcome};
use engine::params::Origin;
use engine::scheduler::{Mode, Scheduler};
use runtime::journal::{Journal, JournalError, Records, RunDir, SecretsError, Store, StoredPlan};
use runtime::local_files;
use runtime::lock::LockError;
use serde::Serialize;

use crate::cli::args::Global;
use crate::cli::config::Cli;
use crate::cli::console::{RESET, YELLOW};
use crate::cli::error::Error;
use crate::cli::escape::{one_line, shell_word};
use crate::cli::exit::Exit;
use crate::record::in_secrets::{self, Elsewhere, Owner};
use crate::record::key;
use crate::report::RunSummary;

/// A run on disk.
pub(crate) struct SavedRun {
    /// The folder of the run.
    pub(crate) folder: RunDir,
    /// The plan and the inventory.
    pub(crate) stored: StoredPlan,
    /// The events of the journal.
    pub(crate) recorded: Records,
    /// Where the run is kept.
    pub(crate) place: Place,
    /// The options for proposed commands. The hints in the events have them already.
    pub(crate) options: Global,
}

/// Where a run is kept.
#[derive(Clone)]
pub(crate) enum Place {
    /// In its folder.
    Here,
    /// In Secrets, and this process works on it. The folder is a copy.
    Owned(Arc<Owner>),
    /// In Secrets, and another process works on it. The folder is a copy.
    Elsewhere(Arc<Elsewhere>),
}

impl SavedRun {
    /// Opens a run by its key, its ID or a prefix of the ID. Without one, opens the latest run. With `--journal`, opens the run
    /// with this key or ID of any machine.
    pub(crate) fn open(cli: &Cli, run: Option<&str>) -> Result<SavedRun, Error> {
        let store = cli.store()?;
        let Some(name) = run else {
            return match cli.global.journal {
                Some(_) => {
                    Err(Error::usage("with `--journal`, kup needs the name of the run").hint("give its key"))
                }
                None => SavedRun::open_last(cli, &store),
            };
        };
        if let Some(folder) = store.get(name) {
            let saved = SavedRun::load(cli, folder)?;
            return match key::kept_in(&saved.folder) {
                // Another machine may have continued the run since.
                Some((key, _)) if cli.global.journal.is_some() && !key::has_process(&saved.folder) => {
                    let newest = key::open(cli, &key)?.filter(|newest| newest.folder.run() == name);
                    Ok(newest.unwrap_or(saved))
                }
                Some(_) | None => Ok(saved),
            };
        }
        match (key::open(cli, name)?, &cli.global.journal) {
            (Some(saved), _) => Ok(saved),
            (None, Some(namespace)) => in_secrets::open_id(cli, namespace, name),
            (None, None) => SavedRun::load(cli, store.open(run)?),
        }
    }

    /// Opens the last run. A newer one with an empty or damaged journal is named, because the user may mean that one.
    fn open_last(cli: &Cli, store: &Store) -> Result<SavedRun, Error> {
        match (store.open(None), store.last_without_header()?) {
            (Err(JournalError::NoRuns), Some(damaged)) => SavedRun::load(cli, damaged),
            (Ok(last), Some(damaged)) => {
                let run = one_line(damaged.run());
                cli.console.alarm(&format!(
                    "{YELLOW}warning{RESET}: the newer run {run} has an empty or damaged journal, so kup uses the run before it"
                ));
                SavedRun::load(cli, last)
            }
            (last, _) => SavedRun::load(cli, last?),
        }
    }

    /// Reads a run from its folder.
    pub(crate) fn load(cli: &Cli, folder: RunDir) -> Result<SavedRun, Error> {
        let failed = |e: JournalError| Error::from(e).in_run(&folder);
        let stored = folder.load().map_err(failed)?;
        let recorded = folder.read(&stored).map_err(failed)?;
        let options = cli.global.of_run(&folder);
        let mut saved = SavedRun { folder, stored, recorded, place: Place::Here, options };
        saved.complete_hints();
        Ok(saved)
    }

    /// Reads the journal again, because another process may have written to it.
    pub(crate) fn read_again(&mut self) -> Result<(), JournalError> {
        self.recorded = self.folder.read(&self.stored)?;
        self.complete_hints();
        Ok(())
    }

    fn complete_hints(&mut self) {
        self.recorded.events.iter_mut().for_each(|(_, event)| self.options.complete_event(event));
    }

    /// Opens a run to continue or change it. Without an ID, opens only the last one, as `kup status` does: an earlier one may wait
    /// for a person, or the user may have forgotten it. To name the command for it, this needs the words of the command before
    /// the ID, and its options.
    pub(crate) fn open_unfinished(
        cli: &Cli,
        run: Option<&str>,
        words: &str,
        options: &[(&str, &str)],
    ) -> Result<SavedRun, Error> {
        // With `--journal`, the user means a run in Secrets, and not the last one of this machine.
        if run.is_some() || cli.global.journal.is_some() {
            return SavedRun::open(cli, run);
        }
        let last = SavedRun::open(cli, None)?;
        if !last.has_ended() {
            return Ok(last);
        }
        let name = last.folder.run();
        for run in cli.store()?.begun()?.iter().rev().filter(|run| *run != name) {
            // An unreadable run is an error and is not skipped, because it may be the run that the user means.
            let earlier = SavedRun::open(cli, Some(run))?;
            if !earlier.has_ended() {
                let options = options.iter().filter(|(_, value)| !value.is_empty());
                let options: String =
                    options.map(|(option, value)| format!(" {option} {}", shell_word(value))).collect();
                let command = earlier.options.complete(&format!("kup {words} {run}{options}"));
                return Err(Error::usage(format!("the last run has already ended: {name}"))
                    .hint(format!("for an earlier one, give its ID: `{command}`")));
            }
        }
        // The command reports why it refuses this run.
        if last.is_aborted() {
            return Ok(last);
        }
        Err(Error::usage("no run can be continued")
            .hint(format!("the last one has ended: look at it with `kup status {name}`")))
    }

    /// Returns whether the run was done, rolled back or ended for good, so that nothing can continue it.
    fn has_ended(&self) -> bool {
        let mode = self.scheduler().state().mode;
        matches!(mode, Mode::Finished(Outcome::Done | Outcome::Compensated)) || self.is_aborted()
    }

    /// Opens a run to roll it back. Without an ID, opens the last one, as `kup status` does. An earlier one always needs its ID,
    /// because it may be an upgrade that works.
    pub(crate) fn open_for_rollback(cli: &Cli, run: Option<&str>) -> Result<SavedRun, Error> {
        let saved = SavedRun::open(cli, run)?;
        if run.is_some() {
            return Ok(saved);
        }
        let scheduler = saved.scheduler();
        let has_nothing = match scheduler.state().mode {
            Mode::Finished(Outcome::Compensated) => true,
            // If there is an earlier run, the user may mean that one.
            Mode::Finished(Outcome::Done) => {
                cli.store()?.begun()?.len() > 1
                    && scheduler.point_of_no_return().is_none()
                    && !scheduler.plan().ids().any(|id| scheduler.can_undo(id))
            }
            // `kup status` proposes to roll back such a run. The rollback ends it, even if no step has to be undone.
            Mode::Finished(Outcome::Failed | Outcome::Paused)
            | Mode::Going
            | Mode::Paused
            | Mode::Stopping
            | Mode::RollingBack => false,
        };
        if has_nothing {
            let (last, runs) = (saved.folder.run(), cli.global.complete("kup runs"));
            return Err(Error::usage(format!("the last run has nothing to undo: {last}"))
                .hint(format!("to undo an earlier one, give its ID: `{runs}` lists them")));
        }
        Ok(saved)
    }

    /// Opens the journal to append to it. Fails if another process is writing it.
    pub(crate) fn open_journal(&self) -> Result<(Journal, Records), JournalError> {
        let run = self.folder.run();
        match (&self.place, key::kept_in(&self.folder)) {
            (Place::Elsewhere(_), _) => return Err(JournalError::Busy(run.to_string())),
            (Place::Here, Some((_, namespace))) => {
                return Err(JournalError::Content(format!(
                    "run {run} is in Secrets, and this machine has only a copy; add `--journal {namespace}`"
                )));
            }
            (Place::Here | Place::Owned(_), _) => {}
        }
        // A simulated run can be lost when the power fails, so its journal is not synced to the disk.
        let (mut journal, recorded) = self.folder.resume(&self.stored, !self.is_simulated())?;
        if let Place::Owned(owner) = &self.place {
            owner.keep(&mut journal);
        }
        Ok((journal, recorded))
    }

    /// Returns the scheduler in the state that the journal describes.
    pub(crate) fn scheduler(&self) -> Scheduler {
        let plan = Arc::new(self.stored.plan.clone());
        Scheduler::replay(plan, self.recorded.header.seed, self.recorded.events.iter().cloned())
    }

    /// Summarizes the events of the run.
    pub(crate) fn summary(&self) -> RunSummary {
        RunSummary::of(&self.stored.plan, &self.recorded.events)
    }

    /// Describes the run in a question to the user: the title of its playbook, and the parameters that were given.
    pub(crate) fn description(&self) -> String {
        let (plan, default) = (&self.stored.plan, Origin::Default.to_string());
        let is_given = |name: &String| plan.origins.get(name).is_some_and(|origin| *origin != default);
        let given = plan.params.iter().filter(|(name, _)| is_given(name));
        let given: Vec<String> = given.map(|(name, value)| format!("{name}={}", value.brief())).collect();
        let given = if given.is_empty() { String::new() } else { format!(": {}", given.join(", ")) };
        one_line(&format!("{}{given}", plan.title))
    }

    /// Returns the local files that the steps read, and that have changed since the plan was made.
    pub(crate) fn changed_files(&self) -> Vec<&str> {
        let files = &self.stored.plan.files;
        // A pipe has ended with the first process of the run.
        let paths = files.hashes.keys().map(String::as_str).filter(|path| !runtime::file::is_pipe(path));
        paths.filter(|path| local_files::has_changed(files, &self.stored.playbook_dir, path)).collect()
    }

    /// Returns the local files of the steps that have failed. A person may repair them, also in a run with `--plan`.
    fn files_of_failed_steps(&self) -> BTreeSet<&str> {
        let (plan, mut files) = (&self.stored.plan, BTreeSet::new());
        for (_, event) in &self.recorded.events {
            if let Event::StepFailed { step, .. } | Event::UndoFailed { step, .. } = event {
                files.extend(local_files::of_step(&plan.files, plan.step(*step)));
            }
        }
        files
    }

    /// Lets this process use the files of failed steps as they are now, because a person continues the run.
    pub(crate) fn with_repaired_files(mut self) -> SavedRun {
        let repaired: Vec<String> = self.files_of_failed_steps().into_iter().map(str::to_string).collect();
        self.stored.plan.files.hashes.retain(|path, _| !repaired.contains(path));
        self
    }

    /// Fails if the run was started with `--plan`, and a step that has not started would read a changed file.
    pub(crate) fn must_have_same_files(&self, scheduler: &Scheduler) -> Result<(), Error> {
        let (plan, run) = (&self.stored.plan, self.folder.run());
        if !plan.files.are_fixed {
            return Ok(());
        }
        let (changed, repaired) = (self.changed_files(), self.files_of_failed_steps());
        let open = plan.ids().filter(|id| scheduler.may_still_start(*id));
        let mut needed = open.flat_map(|id| local_files::of_step(&plan.files, plan.step(id)));
        let Some(path) = needed.find(|path| changed.contains(path) && !repaired.contains(path)) else {
            return Ok(());
        };
        let message = format!(
            "the plan has changed: run {run} was started with `--plan`, and `{path}` is different now"
        );
        Err(Error::new(Exit::Blocked, message)
            .hint("restore the file, or look at `kup plan` and start a new run"))
    }

    /// Returns whether the run is paused.
    pub(crate) fn is_paused(&self) -> bool {
        matches!(self.scheduler().state().mode, Mode::Paused | Mode::Finished(Outcome::Paused))
    }

    /// Returns whether the run is paused or has ended.
    pub(crate) fn is_stopped(&self) -> bool {
        matches!(self.scheduler().state().mode, Mode::Paused | Mode::Finished(_))
    }

    /// Returns whether a user has ended the run for good. It can only be rolled back.
    fn is_aborted(&self) -> bool {
        let scheduler = self.scheduler();
        let state = scheduler.state();
        state.mode == Mode::Finished(Outcome::Failed) && state.aborted && !state.rollback_started
    }

    /// Fails if a user has ended the run for good.
    pub(crate) fn must_not_be_aborted(&self) -> Result<(), Error> {
        if !self.is_aborted() {
            return Ok(());
        }
        let name = self.folder.run();
        let error = Error::usage(format!("run {name} was ended for good"))
            .hint("start a new run: it checks each step again");
        Err(match self.scheduler().point_of_no_return() {
            None => error.hint(format!("or undo its changes: `kup rollback {name}`")),
            Some(_) => error,
        })
    }

    /// Returns whether only another process can continue the run or change it, so that this one has to ask it.
    pub(crate) fn has_other_process(&self) -> bool {
        matches!(self.place, Place::Elsewhere(_)) || self.is_alive()
    }

    /// Fails if the run belongs to another machine, for commands that only work on its own one.
    pub(crate) fn must_be_here(&self, verb: &str) -> Result<(), Error> {
        match &self.place {
            Place::Elsewhere(_) => Err(Error::usage(format!("`kup {verb}` does not work with `--journal`"))
                .hint("look at the run with `kup status`; `kup run --key` continues it on this machine")),
            Place::Here | Place::Owned(_) => Ok(()),
        }
    }

    /// Returns whether a process is executing the run, or keeps it while it is paused. An executing process holds the lock of
    /// the journal. One that stays holds the lock of the key.
    pub(crate) fn is_alive(&self) -> bool {
        if let Place::Elsewhere(elsewhere) = &self.place {
            return elsewhere.is_alive;
        }
        let journal = File::open(self.folder.path().join("journal.jsonl"));
        journal.is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
            || key::has_process(&self.folder)
    }

    /// Returns the time since the start of the run in milliseconds. For an active run this is the current
    /// time.
    pub(crate) fn now(&self, alive: bool) -> u64 {
        let last = self.recorded.events.last().map_or(0, |(at, _)| *at);
        // A simulated run has its own time.
        if !alive || self.is_simulated() {
            return last;
        }
        let journal = self.folder.path().join("journal.jsonl");
        let age =
            std::fs::metadata(journal).and_then(|meta| meta.modified()).ok().and_then(|at| at.elapsed().ok());
        last.saturating_add(age.map_or(0, |age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX)))
    }

    /// Returns whether the cluster of the run is simulated.
    pub(crate) fn is_simulated(&self) -> bool {
        self.recorded.header.host == SIMULATED
    }
}

/// The host name in the journal of a simulated run.
pub(crate) const SIMULATED: &str = "simulated";

/// Returns the folder that contains all runs and the cluster locks.
pub(crate) fn store_of(folder: &RunDir) -> Option<&Path> {
    folder.path().parent()?.parent()
}

/// Stores options in the folder of a run. They are only used to propose commands, so an error does not stop the
/// run.
pub(crate) fn save_for_proposals(folder: &RunDir, file: &str, options: &impl Serialize) {
    let path = folder.path().join(file);
    let text = serde_json::to_vec(options).map_err(std::io::Error::from);
    if let Err(error) = text.and_then(|text| std::fs::write(&path, text)) {
        tracing::warn!(path = %path.display(), %error, "the options of the run were not saved");
    }
}

impl From<JournalError> for Error {
    fn from(e: JournalError) -> Error {
        let exit = match &e {
            JournalError::NoRun(_)
            | JournalError::NoRuns
            | JournalError::Ambiguous { .. }
            | JournalError::NoOrder { .. } => Exit::Usage,
            JournalError::Busy(_)
            | JournalError::Secrets(SecretsError::Busy { .. } | SecretsError::TakenOver { .. }) => {
                Exit::Locked
            }
            JournalError::Write { .. }
            | JournalError::NotStarted { .. }
            | JournalError::Closed
            | JournalError::Secrets(_)
            | JournalError::Read { .. }
            | JournalError::Damaged { .. }
            | JournalError::Version(_)
            | JournalError::OtherRun { .. }
            | JournalError::Content(_) => Exit::Environment,
        };
        Error::from_text(exit, &e.to_string())
    }
}

impl From<LockError> for Error {
    fn from(e: LockError) -> Error {
        let exit = match &e {
            LockError::Held { .. } => Exit::Locked,
            LockError::File { .. } | LockError::Forbidden(_) | LockError::Api(_) => Exit::Environment,
        };
        Error::from_text(exit, &e.to_string())
    }
}
