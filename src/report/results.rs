//! The rows of a run that stay on a terminal: one for each [part](super::row_steps) that has ended, and one for each kind of trouble.
//! The live view shows all the rest while it happens.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};

use dsl::program::VerbKind;
use engine::claim::ClaimName;
use engine::downtime_totals::{MeasuredState, Measurement, WORKLOADS};
use engine::event::{Event, HookEnd};
use engine::law;
use engine::plan::{Gate, Plan, ScopeId, Step, StepId};
use engine::scheduler::{Scheduler, StepState};
use engine::soak::SoakPhase;
use engine::stop::StopCause;
use engine::version_skew::versioned;
use indexmap::IndexSet;
use operations::one_line;
use operations::plan::names::stage;
use operations::plan::verdict::only_checks;
use operations::record::run_record::RunRecord;
use operations::record::summary::{RunSummary, StepResult};
use operations::wording::{count, snapshot_place, step_label, took, without_node};

use super::EventPrinter;
use super::downtime::without_kind;
use super::failures::{FailureRows, root_cause};
use super::row_steps::{ProgressParts, RowContent, RowPart, is_own_work};
use super::rows::{RowFormatter, RowMark};
use super::text::TextReporter;
use crate::layout::{Layout, width_of};
use crate::style::{DIM, GREEN, RESET, YELLOW};

/// How many different troubles of one kind get a row. The end of the run counts all.
const MOST_OF_A_KIND: usize = 3;

/// About how many rows a warning gets. `kup status` has the whole text.
const ROWS_OF_A_WARNING: usize = 3;

/// The only stage of a playbook gets a row for each step, if it has no more than these.
const MOST_STEPS: usize = 20;

/// How long a failure waits for the end of the run, which would show it a second time.
const FAILURE_DELAY_MS: u64 = 30_000;

const WENT_WELL: RowMark = (GREEN, "✓");
const TROUBLE: RowMark = (YELLOW, "!");

/// The reporter for a person who watches a run.
pub(super) struct ResultReporter {
    scheduler: Scheduler,
    summary: RunSummary,
    parts: ProgressParts,
    playbook_dir: PathBuf,
    /// Whether each step gets a row instead. A playbook that only checks has no other results, nor has one with a single small stage.
    shows_steps: bool,
    /// The steps that test a node.
    tests: Vec<StepId>,
    layout: Layout,
    /// The pools in which a lane has ended since their last row.
    open_pools: IndexSet<usize>,
    /// The troubles that have had their row, by their kind.
    troubles: HashMap<String, HashSet<String>>,
    /// The steps whose failure has no row yet, each with its time.
    failed: Vec<(StepId, u64)>,
}

impl EventPrinter for ResultReporter {
    fn fit(&mut self, layout: Layout) {
        self.layout = layout;
    }

    fn event(&mut self, plan: &Plan, at: u64, _time: Option<u64>, event: &Event) -> String {
        self.scheduler.apply(at, event);
        self.summary.add(plan, at, event);
        let mut rows = self.rows_for(plan, at, event);

        let is_end = matches!(event, Event::RunPaused { .. } | Event::RunFinished { .. });
        let is_late = self.failed.first().is_some_and(|(_, since)| at >= since + FAILURE_DELAY_MS);
        // A failure must come before the rows of later events.
        let is_overtaken = !self.failed.is_empty() && !rows.is_empty();
        if !is_end && (is_late || is_overtaken) {
            rows.splice(..0, self.failures());
        }
        rows.join("\n")
    }
}

impl ResultReporter {
    /// Creates the reporter for a run that starts or continues.
    pub(super) fn new(saved: &RunRecord) -> ResultReporter {
        let mut summary = RunSummary::default();
        for (at, event) in &saved.recorded.events {
            summary.add(saved.plan(), *at, event);
        }

        let parts = ProgressParts::of(saved.plan(), &saved.stored.inventory);
        // The tests of all nodes share one row.
        let plan = saved.plan();
        let is_test = |id: &StepId| plan.step(*id).kind == VerbKind::NodeTest;
        let rows_of = |part: &RowPart| part.steps.iter().filter(|id| !is_test(id)).count();
        let is_small =
            matches!(&parts.all[..], [one] if one.form == RowContent::Stage && rows_of(one) <= MOST_STEPS);
        ResultReporter {
            scheduler: saved.scheduler().clone(),
            summary,
            shows_steps: only_checks(saved.plan()) || is_small,
            parts,
            playbook_dir: saved.stored.playbook_dir.clone(),
            tests: plan.ids().filter(|id| is_test(id) && plan.step(*id).work.is_wanted()).collect(),
            layout: Layout::UNLIMITED,
            open_pools: IndexSet::new(),
            troubles: HashMap::new(),
            failed: Vec::new(),
        }
    }

    fn rows(&self) -> RowFormatter {
        RowFormatter::new(self.layout, self.parts.longest_name)
    }

    /// Returns a row for the finished nodes of each pool that the run has not completed.
    fn rows_of_open_pools(&mut self, plan: &Plan) -> Vec<String> {
        let open = std::mem::take(&mut self.open_pools);
        open.iter().filter_map(|index| self.result(plan, &self.parts.all[*index])).collect()
    }

    /// Returns the rows that an event adds. Most events add none.
    fn rows_for(&mut self, plan: &Plan, at: u64, event: &Event) -> Vec<String> {
        let row = match event {
            Event::ScopeClosed { scope } => self.closed(plan, *scope),
            Event::UndoDone { step } => self.undone(plan, *step),
            Event::NodeRollbackEnded { node, complete: true } => {
                Some(self.rows().short((GREEN, "↩"), &one_line(node), "rolled back", ""))
            }
            Event::RunFinished { .. } => return self.rows_of_open_pools(plan),

            Event::StepDone { step, .. } if self.shows_steps => {
                let is_test = plan.step(*step).kind == VerbKind::NodeTest;
                if is_test { self.row_of_tests(*step) } else { Some(self.step_row(plan, *step)) }
            }
            Event::StepDone { step, .. } => {
                let mut rows = self.warnings(plan, *step);
                rows.extend(self.own_work_ended(plan, *step));
                return rows;
            }
            Event::StepSkipped { step, .. } => self.own_work_ended(plan, *step),
            Event::StepFailed { step, .. } | Event::UndoFailed { step, .. } => {
                // The row is held back, because the end of the run may show the failure soon.
                self.failed.push((*step, at));
                None
            }
            Event::AttemptFailed { step, failure, .. } | Event::UndoRetried { step, failure, .. } => {
                self.trouble(plan, *step, " will be retried", &one_line(&root_cause(failure)))
            }
            Event::StepSlow { step, until, .. } => {
                let text = format!("it times out in {}", took(until.saturating_sub(at)));
                self.trouble(plan, *step, " is slow", &text)
            }
            Event::Measured(measured) => self.outage(measured),
            Event::NodeTested(tested) if tested.differences.is_empty() => None,
            Event::CanarySoak(report)
                if report.message.is_empty()
                    || matches!(report.phase, SoakPhase::Waiting | SoakPhase::Failed) =>
            {
                None
            }

            Event::ApprovalGiven { gate, by, .. } => {
                let text = one_line(&format!("approved by {by}"));
                Some(self.rows().short(WENT_WELL, &name_of_gate(plan, *gate), &text, ""))
            }
            Event::WindowAwaited { gate, window, opens } => {
                let text =
                    one_line(&format!("waiting for the maintenance window {window}, which opens {opens}"));
                let is_new = self.troubles.entry("window".to_string()).or_default().insert(text.clone());
                if is_new { Some(self.rows().long(TROUBLE, &name_of_gate(plan, *gate), &text)) } else { None }
            }

            // These are rare, and have the same words as with `--verbose`.
            Event::UnplannedWork { .. }
            | Event::WorkUndone { .. }
            | Event::NodeTested(_)
            | Event::CanarySoak(_)
            | Event::DrainGaveWay { .. }
            | Event::StepWaived { .. }
            | Event::RetryAsked { .. }
            | Event::HookEnded { end: HookEnd::Stopped(_) | HookEnd::Failed(_), .. } => {
                Some(TextReporter::in_rows(self.rows()).lines(plan, at, "", event))
            }
            Event::NodeExcluded { .. }
            | Event::FindingAccepted(_)
            | Event::SettingsChanged(_)
            | Event::RunAborted { .. }
            | Event::LockTaken { .. }
            | Event::NodesJoined { .. }
            | Event::NodeCordoned { .. }
            | Event::NodePostponed { .. }
            | Event::DoneByHand { .. }
            | Event::RollbackStarted { .. } => Some(self.sentence(plan, at, event)),
            Event::Stopping { cause: Some(StopCause::Person), .. } if self.scheduler.state().running > 0 => {
                Some(self.sentence(plan, at, event))
            }

            // The live view, a question or the end of the run shows these.
            Event::RunStarted
            | Event::RunResumed { .. }
            | Event::ScopeOpened { .. }
            | Event::WhenDecided { .. }
            | Event::AttemptStarted { .. }
            | Event::WorkFound { .. }
            | Event::PreparationNeeded { .. }
            | Event::WorkBegan { .. }
            | Event::StepWaiting { .. }
            | Event::UndoStarted { .. }
            | Event::ServersLost { .. }
            | Event::Warned { .. }
            | Event::WorkloadsNoted(_)
            | Event::ClusterChecked(_)
            | Event::CommandSent(_)
            | Event::ApprovalAsked { .. }
            | Event::ApprovalRefused { .. }
            | Event::HookStarted { .. }
            | Event::HookWaiting { .. }
            | Event::HookEnded { .. }
            | Event::RunPaused { .. }
            | Event::StepRollbackStarted { .. }
            | Event::StageRollbackStarted { .. }
            | Event::StageRolledBack { .. }
            | Event::NodeRollbackStarted { .. }
            | Event::NodeRollbackEnded { .. }
            | Event::Stopping { .. } => None,
        };
        Vec::from_iter(row)
    }

    /// Returns the words of `--verbose` for an event about the whole run.
    fn sentence(&self, plan: &Plan, at: u64, event: &Event) -> String {
        self.layout.line(TextReporter::default().lines(plan, at, "", event).trim_start_matches('\n'))
    }

    /// Returns the whole result of a step, with its warnings.
    fn step_row(&self, plan: &Plan, id: StepId) -> String {
        let mut text = one_line(&step_label(plan.step(id)));
        let outcome = self.outcome(id);
        if !outcome.is_empty() {
            text.push_str(&format!(": {DIM}{outcome}{RESET}"));
        }

        let warnings = self.summary.steps[&id].outcome.warnings();
        for warning in warnings {
            text.push_str(&format!("\n{YELLOW}{warning}{RESET}"));
        }
        let mark = if warnings.is_empty() { WENT_WELL } else { TROUBLE };
        self.rows().long(mark, &self.parts.name_for(plan, id), &text)
    }

    /// Returns the row for the tests of all nodes, if this one was the last.
    fn row_of_tests(&self, last: StepId) -> Option<String> {
        let state_of = |id: &StepId| self.scheduler.state().step(*id).state;
        if !self.tests.iter().rev().all(|id| matches!(state_of(id), StepState::Done | StepState::Skipped)) {
            return None;
        }
        let passed = self.tests.iter().filter(|id| state_of(id) == StepState::Done).count();
        let except = if self.summary.regressions.is_empty() { "" } else { ", with accepted regressions" };
        let text = format!("node test: {DIM}{} passed{except}{RESET}", count(passed, "node"));
        Some(self.rows().long(WENT_WELL, &self.parts.all[self.parts.of_step(last)].name, &text))
    }

    /// Returns the row of the part that ends with a scope.
    fn closed(&mut self, plan: &Plan, scope: ScopeId) -> Option<String> {
        let index = self.parts.of_scope(scope)?;
        let part = &self.parts.all[index];
        if part.encloses || self.shows_steps {
            return None;
        }

        let state = self.scheduler.state();
        if !part.scopes.iter().all(|scope| state.scope(*scope).closed) {
            self.open_pools.insert(index);
            return None;
        }
        self.open_pools.shift_remove(&index);
        self.result(plan, part)
    }

    /// Returns the row of a part around other parts, if this step was its last direct one. Its scope ends much later.
    fn own_work_ended(&self, plan: &Plan, step: StepId) -> Option<String> {
        let part = &self.parts.all[self.parts.of_step(step)];
        if !part.encloses || !is_own_work(plan.step(step)) || self.shows_steps {
            return None;
        }

        let state = self.scheduler.state();
        let mut work = part.steps.iter().filter(|id| is_own_work(plan.step(**id)));
        let has_ended = work.all(|id| matches!(state.step(*id).state, StepState::Done | StepState::Skipped));
        if has_ended { self.result(plan, part) } else { None }
    }

    /// Returns the row of a part: its changes, or else what it has found. Returns `None` if it has nothing to report.
    fn result(&self, plan: &Plan, part: &RowPart) -> Option<String> {
        let state = self.scheduler.state();
        let changed = self.steps_with(part, StepResult::Changed);
        let read_only = self.read_only_steps(plan, part);
        let reported = if changed.is_empty() { &read_only } else { &changed };

        // A pool has a scope for each node. A part that encloses others reports before its scope ends, so it counts as done.
        let all = part.scopes.len();
        let done = if part.encloses { all } else { part.done(plan, state) };
        if done == 0 || reported.is_empty() || state.rollback_started {
            return None;
        }

        let text = match part.form {
            RowContent::Pool if done < all => {
                format!("{done} of {all} nodes: {}", self.changes(plan, reported))
            }
            RowContent::Pool => format!("{}: {}", count(all, "node"), self.changes(plan, reported)),
            _ if changed.is_empty() => self.findings(plan, &read_only),
            RowContent::Stage if reported.iter().all(|id| plan.step(*id).only_downloads()) => {
                format!("downloaded to {}", count(nodes_of(plan, reported), "node"))
            }
            RowContent::Stage if nodes_of(plan, reported) > 1 => {
                format!("{} nodes: {}", nodes_of(plan, reported), self.changes(plan, reported))
            }
            RowContent::Stage | RowContent::Lane => self.changes(plan, reported),
        };

        // The time of a part that encloses others begins with its own work, and not with an earlier check or wait.
        let time = self.time_of(if part.encloses { reported } else { &part.steps });
        let mark = if done == all { WENT_WELL } else { TROUBLE };
        Some(self.rows().short(mark, &part.name, &text, &took(time)))
    }

    /// Returns the completed steps of a part that only read, and whose results are worth a row.
    fn read_only_steps(&self, plan: &Plan, part: &RowPart) -> Vec<StepId> {
        let mut steps = self.steps_with(part, StepResult::Unchanged);
        steps.retain(|id| !plan.step(*id).can_change());

        // In and around lanes, the checks of kup only guard the work.
        if part.encloses || part.form != RowContent::Stage {
            steps.retain(|id| plan.step(*id).kind == VerbKind::Query);
        }
        steps
    }

    fn steps_with(&self, part: &RowPart, result: StepResult) -> Vec<StepId> {
        let mut steps = part.steps.clone();
        steps.retain(|id| self.summary.steps.get(id).is_some_and(|step| step.result == result));
        steps
    }

    /// Returns the time from the start of the first step until now.
    fn time_of(&self, steps: &[StepId]) -> u64 {
        let starts = steps.iter().filter_map(|id| self.summary.steps.get(id)?.periods.first());
        starts.map(|period| period.from).min().map_or(0, |start| self.summary.end.saturating_sub(start))
    }

    fn outcome(&self, id: StepId) -> String {
        self.summary.steps.get(&id).map_or("", |step| step.outcome.text()).replace(" -> ", " → ")
    }

    /// Describes what some steps have done: the new version of the kubelet or of another component, or else the steps themselves.
    fn changes(&self, plan: &Plan, steps: &[StepId]) -> String {
        // A new kubelet says all.
        for id in steps {
            let ensures = &plan.step(*id).ensures;
            let is_new = self
                .summary
                .steps
                .get(id)
                .is_some_and(|step| step.has_both_states && step.outcome.warnings().is_empty());
            if (ClaimName::Kubelet.is_in(ensures) || ClaimName::KubeletInstalled.is_in(ensures)) && is_new {
                return self.outcome(*id);
            }
        }

        // Otherwise name the last change of a version, or else the steps that do more than take a node out of service and back.
        let mut main: Vec<StepId> = steps.iter().copied().filter(|id| !only_helps(plan.step(*id))).collect();
        if main.is_empty() {
            main = steps.to_vec();
        }
        if let Some(upgrade) = main.iter().copied().rfind(|id| versioned(plan.step(*id)).next().is_some()) {
            main = vec![upgrade];
        }
        let names = names_of(plan, &main);

        // Take the first text that fits: with the outcome, with the arguments, which say where a file is, or only the names.
        let first = main[0];
        let others: String = names.iter().skip(1).map(|name| format!(", {name}")).collect();
        let mut texts = Vec::new();
        if main.len() == 1 && !self.outcome(first).is_empty() {
            texts.push(format!("{}: {}", names[0], self.outcome(first)));
        }
        if nodes_of(plan, &main) <= 1 {
            texts.push(format!("{}{others}", in_words(plan.step(first), &self.playbook_dir)));
        }
        texts.retain(|text| width_of(text) <= self.rows().text_width());
        texts.into_iter().next().unwrap_or_else(|| format!("{}{others}", names[0]))
    }

    /// Describes what steps that only read have found.
    fn findings(&self, plan: &Plan, steps: &[StepId]) -> String {
        // Several preflight checks are only counted.
        if steps.len() > 1 && steps.iter().all(|id| plan.step(*id).preflight) {
            let warnings: usize =
                steps.iter().map(|id| self.summary.steps[id].outcome.warnings().len()).sum();
            let passed = format!("{} passed", count(steps.len(), "check"));
            return if warnings == 0 { passed } else { format!("{passed}, {}", count(warnings, "warning")) };
        }

        let mut outcomes = IndexSet::new();
        for id in steps {
            let name = one_line(&step_label(plan.step(*id)));
            outcomes.insert(match self.outcome(*id) {
                outcome if outcome.is_empty() => name,
                outcome if plan.step(*id).kind == VerbKind::Query => format!("{name}: {outcome}"),
                outcome => outcome,
            });
        }

        // Show the first outcome, and as many others as fit into the row.
        let mut text = outcomes[0].clone();
        for outcome in outcomes.iter().skip(1) {
            let longer = format!("{text}; {outcome}");
            if width_of(&longer) > self.rows().text_width() {
                break;
            }
            text = longer;
        }
        text
    }

    /// Returns the row of a part whose last change a rollback has undone.
    fn undone(&self, plan: &Plan, step: StepId) -> Option<String> {
        let part = &self.parts.all[self.parts.of_step(step)];
        if !self.scheduler.state().rollback_started
            || part.steps.iter().any(|id| self.scheduler.can_undo(*id) || self.scheduler.is_wait_due(*id))
        {
            return None;
        }

        let undone = self.steps_with(part, StepResult::Undone);
        let text = match part.form {
            RowContent::Lane => "rolled back".to_string(),
            RowContent::Pool => format!("{} rolled back", count(nodes_of(plan, &undone), "node")),
            RowContent::Stage => format!("undone: {}", Vec::from_iter(names_of(plan, &undone)).join(", ")),
        };
        let time = undone.iter().map(|id| self.summary.time_of(*id)).max().unwrap_or(0);
        Some(self.rows().short((GREEN, "↩"), &part.name, &text, &took(time)))
    }

    /// Returns the rows for the warnings of a step. The plan has already shown those of its checks.
    fn warnings(&mut self, plan: &Plan, id: StepId) -> Vec<String> {
        let step = plan.step(id);
        let mut warnings = self.summary.steps[&id].outcome.warnings().to_vec();
        if step.preflight {
            warnings.retain(|warning| step.work.warnings().iter().all(|known| one_line(known) != *warning));
        }

        let room = self.rows().text_width().saturating_mul(ROWS_OF_A_WARNING);
        let mut rows = Vec::new();
        for warning in &warnings {
            rows.extend(self.trouble(plan, id, "", &first_sentences(warning, room)));
        }
        rows
    }

    /// Returns the row for the trouble of a step, unless other nodes have had the same one. `what` follows the name of the step.
    fn trouble(&mut self, plan: &Plan, id: StepId, what: &str, text: &str) -> Option<String> {
        let step = plan.step(id);
        let pattern = without_node(text, plan.subject(id).unwrap_or_default());
        if !self.is_new(&format!("{}{what}", step.action), pattern) {
            return None;
        }

        let rows = self.rows();
        let name = rows.layout.shorten(&one_line(&step_label(step)), rows.text_width());
        Some(rows.long(
            TROUBLE,
            &self.parts.name_for(plan, id),
            &format!("{name}{what}: {YELLOW}{text}{RESET}"),
        ))
    }

    /// Returns the row for the first outage of an address, and for the first one of all workloads. The end of the run counts them.
    fn outage(&mut self, Measurement { of, .. }: &Measurement) -> Option<String> {
        let [.., before, _] = self.summary.downtime.periods.get(of)?.as_slice() else { return None };
        let time = took(self.summary.downtime.length(before));
        let (subject, text) = match before.state {
            MeasuredState::Failed if of != WORKLOADS => (of.as_str(), format!("{of} was down for {time}")),
            MeasuredState::Low { ready: 0, .. } => {
                (WORKLOADS, format!("{} had no ready pods for {time}", without_kind(of)))
            }
            _ => return None,
        };

        if !self.is_new("outage", subject.to_string()) {
            return None;
        }
        let text = format!("{} {DIM}(totals at the end){RESET}", one_line(&text));
        Some(self.rows().long(TROUBLE, "outage", &text))
    }

    /// Notes a trouble, and returns whether it gets a row.
    fn is_new(&mut self, kind: &str, trouble: String) -> bool {
        // `kubeadm upgrade apply` and `kubeadm upgrade node`, for example, have the same warnings.
        if self.troubles.values().any(|known| known.contains(&trouble)) {
            return false;
        }
        let known = self.troubles.entry(kind.to_string()).or_default();
        known.len() < MOST_OF_A_KIND && known.insert(trouble)
    }

    /// Returns the rows of the failures that have had none. The end of the run has all their causes.
    fn failures(&mut self) -> Vec<String> {
        let steps = std::mem::take(&mut self.failed);
        let writer = FailureRows {
            rows: self.rows(),
            parts: &self.parts,
            scheduler: &self.scheduler,
            summary: &self.summary,
            has_output: false,
        };

        let mut rows = Vec::new();
        for (step, failed) in self.summary.failures() {
            if steps.iter().all(|(id, _)| *id != step) {
                continue;
            }
            let known = self.troubles.entry("failure".to_string()).or_default();
            if known.insert(writer.pattern(step, failed)) {
                rows.extend([writer.title(step, failed, ""), writer.last_cause(failed)]);
            } else {
                rows.push(writer.title(step, failed, &format!("{DIM}, as above{RESET}")));
            }
        }
        rows
    }
}

/// Returns whether a step only takes its node out of service, or brings it back.
fn only_helps(step: &Step) -> bool {
    [law::kept_out, law::returned, law::rotated_out, law::rotated_in].iter().any(|node| node(step).is_some())
}

/// Returns a step with its named arguments as words: `etcd snapshot into ./snapshots`.
fn in_words(step: &Step, playbook_dir: &Path) -> String {
    let name = step_label(step);
    if let Some(place) = snapshot_place(step, playbook_dir) {
        return one_line(&format!("{name} into {place}"));
    }
    let arguments = step.text.strip_prefix(&step.short_text()).unwrap_or_default();
    let words: Vec<String> = arguments.split(' ').map(|word| word.replacen('=', " ", 1)).collect();

    // A text in quotes can be a command, which must stay as it is.
    if arguments.contains('"') {
        one_line(&step.text)
    } else {
        one_line(&format!("{name}{}", words.join(" ")))
    }
}

/// Returns the names of some steps, each once. For several nodes, the names have no node.
fn names_of(plan: &Plan, steps: &[StepId]) -> IndexSet<String> {
    let is_shared = nodes_of(plan, steps) > 1;
    let mut names = IndexSet::new();
    for id in steps {
        let node = if is_shared { plan.subject(*id).unwrap_or_default() } else { "" };
        names.insert(one_line(&without_node(&step_label(plan.step(*id)), node)));
    }
    names
}

/// Returns the number of nodes that some steps are about.
fn nodes_of(plan: &Plan, steps: &[StepId]) -> usize {
    steps.iter().filter_map(|id| plan.subject(*id)).collect::<HashSet<&str>>().len()
}

/// Returns the name for a row about an approval or a window: its stage.
pub(crate) fn name_of_gate(plan: &Plan, gate: Gate) -> String {
    let scope = match gate {
        Gate::Step(step) => plan.step(step).scope,
        Gate::Scope(scope) => scope,
    };
    one_line(plan.stage_of(scope).and_then(|id| stage(plan, id)).unwrap_or_default())
}

/// Returns as many sentences of a text as fit into some columns, and at least one.
fn first_sentences(text: &str, columns: usize) -> String {
    let mut kept = String::new();
    for sentence in text.split_inclusive(". ") {
        if !kept.is_empty() && width_of(&kept) + width_of(sentence.trim_end()) > columns {
            return kept + "…";
        }
        kept += sentence;
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::first_sentences;

    #[test]
    fn a_long_warning_ends_after_a_sentence() {
        let warning = "cgroups v1 is deprecated in v1.35. Please migrate. For more, see the manual";
        assert_eq!(first_sentences(warning, 80), warning);
        assert_eq!(first_sentences(warning, 50), "cgroups v1 is deprecated in v1.35. Please migrate. …");
        assert_eq!(first_sentences(warning, 10), "cgroups v1 is deprecated in v1.35. …");
    }
}
