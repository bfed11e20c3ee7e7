//! The runs that have changed the cluster of a run since its start. Most of them are repairs, after which the run can continue.
//! One that has changed the versions on which the run depends has superseded it: the journal no longer describes the cluster.
//! The same holds for the rollback of a change that a later run has adopted.

use std::collections::{BTreeMap, BTreeSet};
use std::time;

use dsl::program::{Effect, VerbKind};
use dsl::value::Version;
use engine::claim::ClaimName;
use engine::event::{Event, Outcome};
use engine::excluded_nodes::NodeException;
use engine::plan::{Plan, Step, StepId};
use engine::problem::{ParamValues, Remedy};
use engine::scheduler::StepState;
use engine::version_skew::{self, versioned};
use jiff::Timestamp;
use runtime::driver::millis;
use runtime::journal::RunDir;
use runtime::lock::owners::RunOwner;
use serde::{Deserialize, Serialize};
use stdlib::playbook_id::PlaybookId;

use crate::options::sim::first_run;
use crate::options::stored::has_playbook_of;
use crate::record::listing::RunListing;
use crate::record::proposal::Proposal;
use crate::record::root_causes::{downgraded_worker, replaced_node};
use crate::record::run_record::RunRecord;
use crate::wording::{first_of, utc_time};
use crate::{Context, Error, Exit, Result, one_line};

/// The most workers that a note names. All annotations of an object together have 256 KiB.
const MAX_WORKERS: usize = 100;

/// The most adopted steps that a note lists for one run. A full list stands for all of its steps.
const MAX_ADOPTED: usize = 200;

/// The longest title in a note, in characters.
const MAX_TITLE: usize = 200;

/// A run that has changed a cluster. This is also the format of its note on the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ChangingRun {
    /// Its ID.
    pub run: String,
    /// The title of its playbook, with its parameters.
    pub(crate) title: String,
    /// The user who started it.
    pub(crate) by: String,
    /// The time of its last change, in milliseconds since the Unix epoch.
    pub(crate) time: u64,
    /// Whether it has changed a version of the control plane.
    control_plane: bool,
    /// The first workers and node groups whose versions it has changed.
    workers: Vec<String>,
    /// Whether it has changed more workers than these.
    has_more_workers: bool,
    /// The control plane nodes that it has deleted, usually to replace their machines.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    deleted_servers: Vec<String>,
    /// The unfinished runs whose changes it has adopted, each with the positions of those steps.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    adopted: BTreeMap<String, BTreeSet<u32>>,
    /// The version to which it has brought the whole cluster, if it is an upgrade and is done.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reached: Option<Version>,
    /// Whether it can still be resumed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_open: bool,
}

/// The action that a command is about to take on a run.
#[derive(Clone, Copy)]
pub enum RunDirection<'a> {
    /// It continues the run, and leaves out these further nodes.
    Forward(&'a [String]),
    /// It undoes the run, or only its steps on one node.
    Back(Option<&'a str>),
}

impl ChangingRun {
    /// Describes the changes that a run has begun and not undone. Returns `None` if there are none.
    pub(crate) fn so_far(saved: &RunRecord) -> Option<ChangingRun> {
        if saved.outcome() == Some(Outcome::Compensated) {
            return None;
        }
        let is_change = |(_, event): &(u64, Event)| matches!(event, Event::WorkFound { step, .. } | Event::UndoStarted { step, .. } if counts_in(saved, *step));
        let last = saved.recorded.events.iter().rposition(is_change)?;
        let time = saved.recorded.time(last).unwrap_or(start_time(saved) + saved.recorded.events[last].0);
        ChangingRun::with_steps(saved, time, |id| has_changed(saved, id))
    }

    /// Describes a run with the changes that it still plans. This note is on the cluster before them, in case kup is killed.
    pub(crate) fn as_planned(saved: &RunRecord, now: u64) -> Option<ChangingRun> {
        let is_planned = |id| saved.scheduler().plan().step(id).changes() && !saved.state().goes_back();
        ChangingRun::with_steps(saved, now, |id| has_changed(saved, id) || is_planned(id))
    }

    fn with_steps(saved: &RunRecord, time: u64, is_chosen: impl Fn(StepId) -> bool) -> Option<ChangingRun> {
        let steps: Vec<StepId> =
            saved.plan().ids().filter(|id| counts_in(saved, *id) && is_chosen(*id)).collect();
        if steps.is_empty() {
            return None;
        }

        let deleted =
            steps.iter().filter_map(|id| ClaimName::Deleted.subject_in(&saved.plan().step(*id).ensures));
        let deleted_servers =
            deleted.filter(|node| is_control_plane(saved, node)).map(str::to_string).collect();
        let (servers, mut workers): (Vec<&str>, Vec<&str>) =
            versioned_by(saved, steps).into_iter().partition(|name| is_control_plane(saved, name));
        let has_more_workers = workers.len() > MAX_WORKERS;
        workers.truncate(MAX_WORKERS);
        Some(ChangingRun {
            run: saved.id().to_string(),
            title: saved.description().chars().take(MAX_TITLE).collect(),
            by: saved.recorded.header.user.clone(),
            time,
            control_plane: !servers.is_empty(),
            workers: workers.into_iter().map(str::to_string).collect(),
            has_more_workers,
            deleted_servers,
            adopted: adoptions(saved),
            reached: saved.target().filter(|_| has_all_nodes(saved)).cloned(),
            is_open: !saved.has_ended(),
        })
    }

    /// Returns its playbook and its parameters.
    pub(crate) fn request(&self) -> (PlaybookId<'_>, &str) {
        let (title, params) = self.title.split_once(": ").unwrap_or((&self.title, ""));
        (PlaybookId::of(title), params)
    }

    /// Returns whether it has changed the version of any component.
    pub(crate) fn has_changed_versions(&self) -> bool {
        self.control_plane || !self.workers.is_empty()
    }

    /// Says which run has changed what.
    pub fn text(&self) -> String {
        let what = match (self.control_plane, self.workers.as_slice()) {
            (true, _) => "the control plane version".to_string(),
            (false, []) if !self.deleted_servers.is_empty() => {
                format!("the machine for {}", first_of(&self.deleted_servers))
            }
            (false, []) => "the cluster".to_string(),
            (false, _) if self.has_more_workers => format!("the version of more than {MAX_WORKERS} workers"),
            (false, workers) => format!("the version of {}", first_of(workers)),
        };
        let ChangingRun { run, title, by, time, .. } = self;
        one_line(&format!("run {run} ({title}) by {by} changed {what} at {}", utc_time(*time, 0)))
    }
}

/// Where and when a run has started.
#[derive(Serialize, Deserialize)]
pub(super) struct RunOrigin {
    id: String,
    /// The name by which an adoption refers to the run.
    name: String,
    /// The UID of its cluster. Empty for plain hosts.
    cluster: String,
    /// The first run on its simulated cluster.
    simulation: Option<String>,
    /// In milliseconds since the Unix epoch.
    start: u64,
}

impl RunOrigin {
    pub(super) fn of(saved: &RunRecord) -> RunOrigin {
        RunOrigin {
            id: saved.id().to_string(),
            name: saved.name_on_nodes(),
            cluster: saved.stored.inventory.cluster.clone(),
            simulation: first_run(&saved.folder),
            start: start_time(saved),
        }
    }

    /// Returns the runs that have changed the cluster since, the last one first. `notes` come from the cluster. Each
    /// simulated run has its own clock, so `others` must not have earlier ones.
    pub(super) fn later_changes<'a>(
        &self,
        notes: &[ChangingRun],
        others: impl IntoIterator<Item = &'a RunListing>,
    ) -> Vec<ChangingRun> {
        // Hosts without a cluster have no identity, so only an adoption shows that another run means the same ones.
        let is_on_same = |other: &&RunListing| {
            let RunOrigin { id, cluster, simulation, .. } = &other.origin;
            (*id != self.id && *simulation == self.simulation && *cluster == self.cluster)
                && (!cluster.is_empty() || other.adopted_from.contains(&self.name))
        };

        let mut noted = notes.to_vec();
        noted.retain(|note| note.run != self.id && note.time > self.start);
        let mut stored = Vec::new();
        for other in others.into_iter().filter(is_on_same) {
            // The note of a killed process also has its planned changes. But a copy of a journal can be older than the note.
            noted.retain(|note| note.run != other.origin.id || note.time > other.last_event);
            if let Some(changes) = &other.changes
                && (self.simulation.is_some() || changes.time > self.start)
                && noted.iter().all(|note| note.run != other.origin.id)
            {
                stored.push(changes.clone());
            }
        }

        let mut all = [noted, stored].concat();
        all.sort_by_key(|other| other.time);
        all.reverse();
        all
    }
}

/// The runs that have changed the cluster of a run since its start.
pub struct LaterRuns<'r> {
    saved: &'r RunRecord,
    /// The name by which an adoption refers to the run.
    name: String,
    /// These runs, the last one first.
    pub all: Vec<ChangingRun>,
}

impl<'r> LaterRuns<'r> {
    /// Finds them in the journals on this machine, and in the notes that kup has read from the cluster.
    pub fn of(cx: &Context, saved: &'r RunRecord) -> LaterRuns<'r> {
        let origin = RunOrigin::of(saved);
        let all = origin.later_changes(&saved.notes_on_cluster, &stored_runs(cx, &origin));
        LaterRuns { saved, name: origin.name, all }
    }

    /// Returns the last run that has superseded this one, for a command that moves it in a direction.
    pub fn superseded_by(&self, direction: RunDirection<'_>) -> Option<&ChangingRun> {
        self.changed_versions(direction).or_else(|| self.adopter(direction))
    }

    /// Returns the last run that has adopted a change that a command would undo.
    fn adopter(&self, direction: RunDirection<'_>) -> Option<&ChangingRun> {
        let RunDirection::Back(node) = direction else { return None };
        let plan = self.saved.plan();
        let steps = plan.ids().filter(|id| node.is_none() || plan.subject(*id) == node);
        steps.filter(|id| has_changed(self.saved, *id)).find_map(|id| self.adopter_of(id))
    }

    fn adopter_of(&self, id: StepId) -> Option<&ChangingRun> {
        self.all.iter().find(|later| {
            let steps = later.adopted.get(&self.name);
            steps.is_some_and(|steps| steps.contains(&id.0) || steps.len() >= MAX_ADOPTED)
        })
    }

    /// Fails if a later run has adopted the change of a step.
    pub fn must_allow_undo(&self, id: StepId) -> Result<()> {
        self.must_be_current()?;
        self.adopter_of(id).map_or(Ok(()), |later| Err(self.adoption_error(later)))
    }

    fn adoption_error(&self, later: &ChangingRun) -> Error {
        let message = format!(
            "run {} is superseded, because a later run adopted its change: {}",
            self.saved.id(),
            later.text()
        );
        let command = self.saved.options.complete(&format!("kup rollback {}", one_line(&later.run)));
        Error::new(Exit::Blocked, message)
            .hint("nothing was changed")
            .hint(format!("roll back that run first, which also undoes the adopted change: `{command}`"))
    }

    /// Returns the last run that has changed the versions on which a command depends.
    fn changed_versions(&self, direction: RunDirection<'_>) -> Option<&ChangingRun> {
        let own = self.own_subjects(direction);
        if own.is_empty() {
            return None;
        }
        self.all.iter().find(|later| {
            later.control_plane
                || later.has_more_workers
                || later.workers.iter().any(|worker| own.contains(worker.as_str()))
        })
    }

    /// Returns the later run that has finished the upgrade of this one. This one is then closed.
    pub fn finished_by(&self) -> Option<&ChangingRun> {
        finisher(&self.all, self.saved.target())
    }

    /// Returns the successor that has done this run's remaining work. A resume would repeat that work, without the
    /// successor's extensions. Upgrades compare versions instead.
    pub(crate) fn redone_by(&self, cx: &Context) -> Option<&ChangingRun> {
        let saved = self.saved;
        if self.all.is_empty() || saved.target().is_some() || !saved.state().can_go_forward() {
            return None;
        }

        let other = successor(cx, saved)?;
        if other.outcome() != Some(Outcome::Done) {
            return None;
        }
        self.all.iter().find(|later| later.run == other.id())
    }

    /// Returns the direction in which `kup resume` moves the run.
    pub fn own_direction(&self) -> RunDirection<'r> {
        match self.saved.scheduler().node_in_rollback() {
            Some(node) => RunDirection::Back(Some(node)),
            None if self.saved.state().goes_back() => RunDirection::Back(None),
            None => RunDirection::Forward(&[]),
        }
    }

    /// Returns the nodes on whose versions a command depends.
    fn own_subjects(&self, direction: RunDirection<'_>) -> BTreeSet<&'r str> {
        let saved = self.saved;
        let plan = saved.scheduler().plan();
        match direction {
            RunDirection::Forward(without) => {
                let mut names = versioned_by(saved, plan.ids().filter(|id| plan.step(*id).changes()));
                // A run that had nothing to change still reports these versions as reached.
                if names.is_empty() {
                    names = versioned_by(saved, plan.ids().filter(|id| plan.step(*id).was_done()));
                }
                let excluded = [&saved.state().excluded_nodes, without].concat();
                names.retain(|name| !excluded.iter().any(|node| node == name));
                names
            }
            RunDirection::Back(node) => {
                let mut names = versioned_by(saved, plan.ids().filter(|id| has_changed(saved, *id)));
                names.retain(|name| node.is_none_or(|node| node == *name));
                names
            }
        }
    }

    /// Returns whether this copy of the run has nothing left to do, although its journal has not ended.
    pub fn is_closed(&self) -> bool {
        self.saved.continued_by.is_some() || self.finished_by().is_some()
    }

    /// Says who has continued or closed the run, if this copy is outdated.
    fn continuation(&self) -> Option<String> {
        let RunOwner { by, state, time, .. } = self.saved.continued_by.as_ref()?;
        let time = utc_time(time.as_millisecond().unsigned_abs(), 0);
        Some(one_line(&format!("{by} has continued or closed it elsewhere; its state at {time}: {state}")))
    }

    /// Fails if another copy of the run is the current one.
    pub fn must_be_current(&self) -> Result<()> {
        let Some(text) = self.continuation() else { return Ok(()) };
        let error =
            Error::new(Exit::Blocked, format!("this copy of run {} is outdated: {text}", self.saved.id()));
        Err(error.hint("nothing was changed").hint("a new run starts from the cluster's current state"))
    }

    /// Fails if a later run has superseded this one.
    pub fn must_allow(&self, direction: RunDirection<'_>) -> Result<()> {
        self.must_be_current()?;
        // The journal still describes a worker that no later run has changed.
        let can_undo_node = matches!(direction, RunDirection::Back(Some(node)) if !is_control_plane(self.saved, node))
            && self.superseded_by(direction).is_none();
        if let Some(later) = self.finished_by().filter(|_| !can_undo_node) {
            let message = format!(
                "run {} is closed, because a later run completed its work: {}",
                self.saved.id(),
                later.text()
            );
            let hint = "to downgrade to a specific version, see `kup doc roll-back`";
            return Err(Error::new(Exit::Blocked, message).hint("nothing was changed").hint(hint));
        }
        let Some(later) = self.changed_versions(direction) else {
            return self.adopter(direction).map_or(Ok(()), |later| Err(self.adoption_error(later)));
        };
        let message = format!("run {} is superseded: {}", self.saved.id(), later.text());
        let mut error = Error::new(Exit::Blocked, message).hint("nothing was changed");

        if let RunDirection::Back(_) = direction {
            return Err(error.hint(
                "a rollback would overwrite the later run's changes; to downgrade to a specific version, see `kup doc roll-back`",
            ));
        }
        let complete = |command: Proposal| command.line(self.saved);
        if let Some(command) = self.without_their_workers() {
            error = error.hint(format!("continue with the other nodes: `{}`", complete(command)));
        }
        let abort = complete(self.abort(later));
        Err(error.hint(format!("abort it with `{abort}`; a new run starts from the cluster's current state")))
    }

    /// Removes the proposals that kup would refuse, and adds those that work.
    pub(crate) fn correct(&self, cx: &Context, commands: &mut Vec<Proposal>) {
        if self.is_closed() {
            return commands.clear();
        }
        commands.retain(|command| match command.remedy() {
            Some(Remedy::Rollback { node }) => {
                self.superseded_by(RunDirection::Back(node.as_deref())).is_none()
            }
            _ => true,
        });
        // A later run has taken this worker back already.
        for worker in self.all.iter().flat_map(|later| &later.workers) {
            commands.retain(|command| command.remedy().and_then(downgraded_worker) != Some(worker.as_str()));
        }
        // The node of this name is a new machine now.
        for node in self.all.iter().flat_map(|later| &later.deleted_servers) {
            commands.retain(|command| command.remedy().and_then(replaced_node) != Some(node.as_str()));
        }

        let state = self.saved.state();
        // kup does not continue a run on a control plane with other machines.
        let replacement = self.all.iter().find(|later| !later.deleted_servers.is_empty());
        if let Some(later) = replacement.filter(|_| state.can_go_forward()) {
            *commands = vec![self.abort(later)];
            return;
        }

        let Some(later) = self.superseded_by(self.own_direction()).or_else(|| self.redone_by(cx)) else {
            return;
        };
        commands.retain(|command| {
            let remedy = command.remedy();
            !matches!(
                remedy,
                Some(
                    Remedy::Resume { .. }
                        | Remedy::Approve
                        | Remedy::Retry { .. }
                        | Remedy::Skip { .. }
                        | Remedy::RollbackStep { .. }
                )
            )
        });
        if state.can_go_forward() {
            commands.extend(self.without_their_workers());
            commands.push(self.abort(later));
        }
    }

    /// Returns the command that continues the run without the workers that later runs have changed, if others remain.
    fn without_their_workers(&self) -> Option<Proposal> {
        let saved = self.saved;
        let own = self.own_subjects(RunDirection::Forward(&[]));
        let theirs: BTreeSet<&str> =
            self.all.iter().flat_map(|later| &later.workers).map(String::as_str).collect();
        let workers: Vec<&str> = theirs.into_iter().filter(|worker| own.contains(worker)).collect();
        let without: Vec<String> = workers.iter().map(|worker| worker.to_string()).collect();

        let are_nodes = without.iter().all(|worker| saved.stored.inventory.nodes.contains_key(worker));
        let helps = self.superseded_by(RunDirection::Forward(&without)).is_none();
        if without.is_empty() || !are_nodes || !helps || saved.scheduler().changes_only(&workers) {
            return None;
        }
        let resume = Remedy::Resume { set: ParamValues::new(), without, accept: Vec::new() };
        Some(Proposal::new(resume, "continue with the other nodes"))
    }

    fn abort(&self, later: &ChangingRun) -> Proposal {
        Proposal::new(
            Remedy::Abort { why: format!("superseded by run {}", one_line(&later.run)) },
            "abort the older run",
        )
    }

    /// Returns a line for each later run.
    pub fn lines(&self) -> Vec<String> {
        if let Some(text) = self.continuation() {
            return vec![format!("closed: this copy is outdated: {text}")];
        }
        if let Some(later) = self.finished_by() {
            return vec![format!("closed: a later run completed its work: {}", later.text())];
        }
        let by = self.superseded_by(self.own_direction());
        let word = |later| if Some(later) == by { "superseded" } else { "since it started" };
        self.all.iter().map(|later| format!("{}: {}", word(later), later.text())).collect()
    }
}

/// Returns the later run of the same playbook that has taken over all remaining nodes of a run. An approval or a
/// requested pause cannot be taken over.
pub(crate) fn successor(cx: &Context, saved: &RunRecord) -> Option<RunRecord> {
    if !saved.state().open_approvals.is_empty() || saved.state().stops.is_paused_on_request() {
        return None;
    }

    let store = cx.store().ok()?;
    let args = saved.run_options()?;
    for run in store.begun().unwrap_or_default().iter().rev().take_while(|run| *run != saved.id()) {
        if let Some(folder) = store.get(run)
            && first_run(&folder) == first_run(&saved.folder)
            && has_playbook_of(&folder, &args)
            && let Ok(other) = RunRecord::load(cx, folder)
            && other.stored.inventory.cluster == saved.stored.inventory.cluster
            && other.outcome() != Some(Outcome::Compensated)
        {
            let plan = other.plan();
            let mut covered: BTreeSet<&str> = plan.ids().filter_map(|id| plan.subject(id)).collect();
            covered.extend(other.stored.inventory.excluded.iter().map(String::as_str));
            let remaining = saved.plan().ids().filter(|id| saved.scheduler().may_still_start(*id));
            if remaining.filter_map(|id| saved.plan().subject(id)).all(|node| covered.contains(node)) {
                return Some(other);
            }
        }
    }
    None
}

/// Returns the other runs on this machine that may have worked since a run has started.
fn stored_runs(cx: &Context, origin: &RunOrigin) -> Vec<RunListing> {
    let Ok(store) = cx.store() else { return Vec::new() };
    let mut found = Vec::new();
    let mut has_begun_later = false;
    for run in store.begun().unwrap_or_default() {
        if run == origin.id {
            has_begun_later = true;
            continue;
        }
        let Some(folder) = store.get(&run) else { continue };
        // Without a cached listing, a run takes much longer to read than these comparisons.
        let may_be_later = match origin.simulation {
            Some(_) => has_begun_later,
            None => last_write(&folder).is_none_or(|time| time > origin.start),
        };
        if may_be_later && first_run(&folder) == origin.simulation {
            let other = RunListing::read(cx, &folder);
            found.extend(other.inspect_err(|error| tracing::warn!(run, ?error, "unreadable run")));
        }
    }
    found
}

/// Returns the last of some later runs that has brought the cluster to the target of a run.
pub(super) fn finisher<'a>(later: &'a [ChangingRun], target: Option<&Version>) -> Option<&'a ChangingRun> {
    let target = target?;
    later.iter().find(|later| later.reached.as_ref().is_some_and(|reached| reached >= target))
}

fn last_write(folder: &RunDir) -> Option<u64> {
    let time = folder.journal().metadata().ok()?.modified().ok()?;
    time.duration_since(time::UNIX_EPOCH).ok().map(millis)
}

/// Returns when a run has started, in milliseconds since the Unix epoch.
fn start_time(saved: &RunRecord) -> u64 {
    let header = &saved.recorded.header;
    let written = || u64::try_from(header.started.parse::<Timestamp>().ok()?.as_millisecond()).ok();
    header.clock.or_else(written).unwrap_or_default()
}

/// Returns whether a run is done, and has had all nodes of its cluster.
fn has_all_nodes(saved: &RunRecord) -> bool {
    saved.outcome() == Some(Outcome::Done)
        && [NodeException::Excluded, NodeException::Lost]
            .iter()
            .all(|why| saved.exceptions().nodes(*why).is_empty())
        && saved.stored.inventory.only.is_empty()
}

/// Returns whether a step changes something on which another run can depend.
pub(crate) fn counts(step: &Step) -> bool {
    // A change of the cluster without a claim can be a mere test, such as that of `std/validate`.
    let has_claim = step.ensures.iter().any(|claim| claim.name != ClaimName::Changed);
    step.touches_cluster() && !step.only_downloads() && (step.effect != Effect::ChangesCluster || has_claim)
}

/// Returns the nodes that the chosen steps change, and `None` for anything else. Tests and backups are not changes.
pub(crate) fn changed_by(plan: &Plan, is_chosen: impl Fn(StepId) -> bool) -> BTreeSet<Option<&str>> {
    let takes_snapshot = plan.steps.iter().any(|step| ClaimName::Snapshot.is_in(&step.ensures));
    let is_change = |id: &StepId| {
        let step = plan.step(*id);
        // In a backup, a local command uploads the snapshot.
        step.can_change()
            && (counts(step) || step.kind == VerbKind::Object || (step.is_custom() && !takes_snapshot))
    };
    plan.ids().filter(|id| is_chosen(*id)).filter(is_change).map(|id| plan.subject(id)).collect()
}

/// Does the same as [`counts`] for a step of a run. An adoption always counts.
fn counts_in(saved: &RunRecord, id: StepId) -> bool {
    counts(saved.plan().step(id)) || !saved.state().step(id).adopted.is_empty()
}

/// Returns the changes of other runs that a run has adopted. Its rollback gives them up, because it may need those runs' undos.
pub(super) fn adoptions(saved: &RunRecord) -> BTreeMap<String, BTreeSet<u32>> {
    let mut all: BTreeMap<String, BTreeSet<u32>> = BTreeMap::new();
    let state = saved.state();
    for id in saved.plan().ids().filter(|id| !state.rollback_started && has_changed(saved, *id)) {
        for change in &state.step(id).adopted {
            let steps = all.entry(change.run.clone()).or_default();
            if steps.len() < MAX_ADOPTED {
                steps.insert(change.position);
            }
        }
    }
    all
}

/// Returns whether a step has begun its work, and was not undone.
pub(crate) fn has_changed(saved: &RunRecord, id: StepId) -> bool {
    let record = saved.state().step(id);
    record.undo_state.is_some() && record.state != StepState::Undone
}

/// Returns the nodes and the node groups whose versions some steps change. A package repository counts too, because it has the
/// packages of only one minor version.
fn versioned_by(saved: &RunRecord, steps: impl IntoIterator<Item = StepId>) -> BTreeSet<&str> {
    let mut names = BTreeSet::new();
    for id in steps {
        let step = saved.plan().step(id);
        names.extend(versioned(step));
        names.extend(ClaimName::Repository.subjects_in(&step.ensures));
    }
    names
}

fn is_control_plane(saved: &RunRecord, name: &str) -> bool {
    match saved.stored.inventory.nodes.get(name) {
        Some(node) => node.control_plane,
        None => name == version_skew::CLUSTER,
    }
}
