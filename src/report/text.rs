//! All events of a run as text, in two styles. With `--verbose` and in `kup show`, a person at a terminal gets a heading for each
//! stage and a row for each step that ended, waits or failed. Pipes and CI get one line for each event.

use dsl::program::{Effect, VerbKind};
use engine::downtime_totals::{MeasuredState, Measurement};
use engine::event::{Event, FiredHook, HookEnd, Outcome};
use engine::excluded_nodes::NodeExceptions;
use engine::plan::{Gate, Plan, StepId};
use engine::problem::{AcceptedFinding, Failure, Reason};
use engine::scheduler::{self, RunMode, StepState};
use engine::soak::SoakPhase;
use operations::plan::names::stage;
use operations::record::run_record::RunRecord;
use operations::record::summary::{RunSummary, change};
use operations::record::time_spent::canary_soaks;
use operations::wording::{clock, local_time, said_by, took, utc_time};
use operations::{one_line, printable};
use stdlib::host::log_cause::{continuation, decisive_line};

use super::rows::{RowFormatter, RowMark};
use super::{EventPrinter, for_people, mode_word};
use crate::style::{BOLD, CYAN, DIM, GREEN, RED, RESET, YELLOW};

/// A shorter wait without a cause needs no attention.
const ROUTINE_WAIT_MS: u64 = 30_000;

/// The reporter for each step, and for logs.
#[derive(Debug, Default)]
pub(super) struct TextReporter {
    is_log: bool,
    /// Whether a person reads the events later, and needs their times.
    is_replay: bool,
    /// Whether each command gets a line.
    has_commands: bool,
    /// The day of the last row with a time.
    day: String,
    summary: RunSummary,
    except: NodeExceptions,
    /// The columns of the rows around its own. Without them, its rows are indented below their stage.
    rows: Option<RowFormatter>,
}

impl EventPrinter for TextReporter {
    fn event(&mut self, plan: &Plan, at: u64, time: Option<u64>, event: &Event) -> String {
        let lines = self.lines(plan, at, &stamp(at, time), event);
        let Some(time) = time else { return lines };
        if !self.is_replay || lines.is_empty() {
            return lines;
        }

        // The day gets a row when it changes.
        let before = std::mem::replace(&mut self.day, local_time(time, "%a %F %Z"));
        let day = if before == self.day { String::new() } else { painted(DIM, &self.day) + "\n" };

        // The time comes after the empty row of a new part. Further rows are indented by its width.
        let (gap, rows) = lines.split_at(usize::from(lines.starts_with('\n')));
        let rows = rows.replace('\n', "\n         ");
        format!("{gap}{day}{} {rows}", painted(DIM, &local_time(time, "%T")))
    }
}

impl TextReporter {
    /// Creates the reporter for people.
    pub(super) fn terminal(is_replay: bool) -> TextReporter {
        TextReporter { is_replay, ..TextReporter::default() }
    }

    /// Creates the reporter for single events among the results of a run.
    pub(super) fn in_rows(rows: RowFormatter) -> TextReporter {
        TextReporter { rows: Some(rows), ..TextReporter::default() }
    }

    /// Creates the reporter for pipes and CI. `except` has the exceptions of the run so far.
    pub(super) fn log(except: NodeExceptions) -> TextReporter {
        TextReporter { is_log: true, except, ..TextReporter::default() }
    }

    /// Says whether each command gets a line.
    pub(super) fn with_commands(self, has_commands: bool) -> TextReporter {
        TextReporter { has_commands, ..self }
    }

    /// Returns the lines for an event. In a log, they begin with `stamp`.
    #[expect(clippy::too_many_lines, reason = "one arm for each event")]
    pub(super) fn lines(&mut self, plan: &Plan, at: u64, stamp: &str, event: &Event) -> String {
        self.summary.add(plan, at, event);
        self.except.add(plan, event);
        // Most calls of `out` get both styles: first the text for a person, and then the word and the text for a log.
        let out = EventWriter { plan, stamp, is_log: self.is_log, rows: self.rows };

        match event {
            Event::RunStarted => out.of_run(BOLD, &plan.title, "started", &plan.title),
            Event::RunResumed { by, why } => {
                let said = format!("by {}", said_by(by, why));
                out.of_run(BOLD, &format!("{} (resumed {said})", plan.title), "resumed", &said)
            }
            Event::ScopeOpened { scope } => match stage(plan, *scope) {
                Some(name) => out.new_part(BOLD, name, "stage", name),
                None => String::new(),
            },
            Event::WhenDecided { scope, reason, .. } => {
                let reason = one_line(reason);
                let row = painted(DIM, &format!("when: {reason}"));
                let node = plan.around(*scope).find_map(|lane| plan.node_of(lane));
                out.entry(node.unwrap_or("-"), (DIM, "?"), &row, "when", &reason)
            }

            // The first probe of a step without work only leads to the line that says why it is skipped.
            Event::AttemptStarted { step, attempt }
                if self.is_log && !(*attempt == 1 && plan.step(*step).was_done()) =>
            {
                let attempt = if *attempt > 1 { format!("attempt {attempt}") } else { String::new() };
                out.of_step(*step, (DIM, ""), "", "begins", &attempt)
            }
            Event::WorkFound { step, now, then, .. } if self.is_log => {
                let change = change(now, then);
                // A step that only reads waits for something, but changes nothing.
                if change.is_empty() || plan.step(*step).effect == Effect::Reads {
                    return String::new();
                }
                out.of_step(*step, (DIM, ""), "", "changes", &change)
            }
            Event::UnplannedWork { step, now, then, first, .. } => {
                let names: Vec<String> = first.iter().map(|id| format!("`{}`", plan.step(*id).key)).collect();
                let mut text = joined("found work that was not in the plan", ": ", &change(now, then));
                if !names.is_empty() {
                    text.push_str(&format!("; kup first runs {}", one_line(&names.join(", "))));
                }
                out.of_step(*step, (YELLOW, "!"), &painted(YELLOW, &text), "unplanned", &text)
            }
            // A person sees the step when it ends or waits.
            Event::PreparationNeeded { .. }
            | Event::ScopeClosed { .. }
            | Event::AttemptStarted { .. }
            | Event::WorkFound { .. }
            | Event::WorkBegan { .. }
            | Event::HookStarted { .. } => String::new(),

            // The step continues.
            Event::StepWaiting { reason, .. } if reason.is_empty() => String::new(),
            Event::StepSkipped { step, reason } => {
                let reason = one_line(reason);
                out.of_step(*step, (DIM, "-"), &painted(DIM, &reason), "skipped", &reason)
            }
            Event::StepWaiting { step, reason, .. } => self.waiting(&out, *step, reason),
            Event::StepSlow { step, until, .. } => {
                let text = format!("times out in {}", took(until.saturating_sub(at)));
                out.of_step(*step, (YELLOW, "…"), &painted(YELLOW, &format!("slow: {text}")), "slow", &text)
            }
            Event::AttemptFailed { step, attempt, failure, until } => {
                let message = one_line(&failure.message);
                let left = took(until.saturating_sub(at));
                let row = format!("attempt {attempt} failed: {message}; retrying in {left}");
                let text = format!("{} (attempt {attempt}, retrying in {left})", reason(failure));
                out.of_step(*step, (YELLOW, "!"), &painted(YELLOW, &row), "retries", &text)
            }
            Event::StepDone { step, changed, .. } => self.done(&out, *step, *changed),
            Event::StepFailed { step, failure, .. } => {
                out.of_step(*step, (RED, "✗"), &details(failure), "failed", &reason(failure))
            }
            Event::DrainGaveWay { step, to, .. } => {
                let other = one_line(plan.step(*to).node.as_deref().unwrap_or_default());
                let text = format!(
                    "deadlocked with the drain of {other}; uncordoning this node to drain it after {other}"
                );
                out.of_step(*step, (YELLOW, "…"), &painted(YELLOW, &text), "gives-way", &text)
            }

            Event::UndoStarted { step, .. }
                if plan.step(*step).is_wait() || plan.repeats_in_rollback(*step) =>
            {
                out.of_step(*step, (YELLOW, "↩"), "repeating", "undo", "")
            }
            Event::UndoDone { step } if plan.step(*step).is_wait() || plan.repeats_in_rollback(*step) => {
                out.of_step(*step, (GREEN, "↩"), "repeated", "undone", "repeated")
            }
            Event::UndoStarted { step, .. } => out.of_step(*step, (YELLOW, "↩"), "undoing", "undo", ""),
            Event::UndoRetried { step, failure, .. } => {
                let row = format!("undo: {}", one_line(&failure.message));
                out.of_step(*step, (YELLOW, "!"), &row, "undo-retries", &reason(failure))
            }
            Event::UndoDone { step } => out.of_step(*step, (GREEN, "↩"), "undone", "undone", ""),
            Event::UndoFailed { step, failure } => {
                let row = format!("cannot be undone: {}", details(failure));
                out.of_step(*step, (RED, "↩"), &row, "undo-failed", &reason(failure))
            }

            // The decisions of people.
            Event::StepWaived { step, by, why, .. } => {
                let is_person = by != scheduler::POSTPONER;
                let said = one_line(&format!("{by}: {why}"));
                let row = if is_person {
                    format!("skipped by {said}")
                } else {
                    format!("skipped: {}", one_line(why))
                };
                out.of_step(*step, (YELLOW, "-"), &row, "skipped", &format!("by {said}"))
            }
            Event::RetryAsked { step, by, why } => {
                let said = format!("requested by {}", one_line(&said_by(by, why)));
                out.of_step(*step, (YELLOW, "!"), &format!("retrying, {said}"), "retry", &said)
            }
            Event::NodeExcluded { node, by, why } if self.is_log => {
                out.line(&one_line(node), "left-out", &one_line(&format!("by {}", said_by(by, why))))
            }
            Event::NodeExcluded { node, by, why } => {
                painted(YELLOW, &printable(&format!("{node} is excluded: {}", said_by(by, why))))
            }
            Event::FindingAccepted(AcceptedFinding { finding, by, why, .. }) => {
                let title = format!("{finding} accepted by {by}: {why}");
                out.of_run(YELLOW, &title, "accepted", &format!("{finding} by {by}: {why}"))
            }
            Event::SettingsChanged(new) => {
                let said = format!("{} by {}", new.text(), said_by(&new.by, &new.why));
                out.of_run(YELLOW, &format!("set {said}"), "set", &said)
            }
            Event::RunAborted { by, why } => {
                let said = format!("by {by}: {why}");
                out.new_part(RED, &format!("aborted {said}"), "aborted", &said)
            }
            Event::LockTaken { by, from, why } => {
                let title = format!("the lock held by {from} was taken over by {by}: {why}");
                out.of_run(YELLOW, &title, "takeover", &format!("by {by} from {from}: {why}"))
            }

            // What happens to nodes outside of their steps.
            Event::NodesJoined { nodes } => {
                let names = one_line(&nodes.join(", "));
                let title = format!("{names} joined during the run; the plan has no steps for new nodes");
                out.of_run(YELLOW, &title, "joined", &names)
            }
            Event::WorkUndone { step, now } => {
                let text = joined("is no longer in effect, so kup repeats it", ": ", &one_line(now));
                out.of_step(*step, (YELLOW, "!"), &painted(YELLOW, &text), "again", &text)
            }
            Event::DoneByHand { scope } => {
                let node = plan.node_of(*scope).unwrap_or_default();
                let text = one_line(&format!("{node} is already upgraded, so kup skips its drain"));
                out.of_run(YELLOW, &text, "found", &text)
            }
            Event::NodePostponed { node } => {
                let text = one_line(&format!("{node} is unreachable, so it goes last"));
                out.of_run(YELLOW, &text, "postponed", &text)
            }
            Event::NodeCordoned { node, why } => {
                let text = one_line(&format!("cordoned {node} to keep new pods off it: {why}"));
                out.of_run(YELLOW, &text, "cordoned", &text)
            }
            Event::CommandSent(_) if !self.has_commands => String::new(),
            Event::CommandSent(sent) => {
                let text = one_line(&format!("{}  [{}]", sent.command, sent.outcome()));
                let prompt = if sent.root { "#" } else { "$" };
                out.entry(sent.place(), (DIM, prompt), &painted(DIM, &text), "sent", &text)
            }
            Event::NodeTested(tested) => {
                let mut lines = Vec::new();
                for difference in tested.differences.iter().map(|text| one_line(text)) {
                    lines.push(out.entry(
                        &tested.node,
                        (CYAN, "»"),
                        &format!("changed: {difference}"),
                        "differs",
                        &difference,
                    ));
                }
                // The end of the run names them for a person, once for all nodes.
                for gap in tested.untested.iter().filter(|_| self.is_log) {
                    lines.push(out.line(&tested.node, "untested", &one_line(gap)));
                }
                lines.join("\n")
            }
            // The pause that follows a failure has its text.
            Event::CanarySoak(report) if report.message.is_empty() || report.phase == SoakPhase::Failed => {
                String::new()
            }
            Event::CanarySoak(report) => {
                let text = one_line(&report.message);
                out.entry(if self.is_log { "-" } else { "canary" }, (CYAN, "»"), &text, "soak", &text)
            }
            Event::Warned { node, text } => {
                let text =
                    one_line(&node.as_ref().map_or_else(|| text.clone(), |node| format!("{node}: {text}")));
                out.of_run(YELLOW, &text, "warning", &text)
            }
            Event::ServersLost { nodes } => {
                let text = one_line(&format!("no response from {}", nodes.join(", ")));
                out.of_run(RED, &text, "lost", &text)
            }

            // Windows, approvals and hooks.
            Event::WindowAwaited { gate, window, opens } => {
                let text = one_line(&format!("for the maintenance window {window}, which opens {opens}"));
                out.of_gate(
                    *gate,
                    (YELLOW, "…"),
                    &painted(YELLOW, &format!("waiting {text}")),
                    "waits",
                    &text,
                )
            }
            Event::ApprovalAsked { gate, question } => {
                let question = one_line(question);
                let row = painted(YELLOW, &format!("needs approval: {question}"));
                out.of_gate(*gate, (YELLOW, "?"), &row, "asks", &question)
            }
            Event::ApprovalGiven { gate, by, when, why } => {
                let said = one_line(&format!("by {}", said_by(&format!("{by} at {when}"), why)));
                out.of_gate(
                    *gate,
                    (GREEN, "✓"),
                    &painted(DIM, &format!("approved {said}")),
                    "approved",
                    &said,
                )
            }
            Event::ApprovalRefused { gate, by, when } => {
                let said = one_line(&format!("by {by} at {when}"));
                out.of_gate(*gate, (RED, "✗"), &format!("refused {said}"), "refused", &said)
            }
            Event::HookWaiting { fired, reason } => {
                out.of_hook(fired, (YELLOW, "…"), "waiting: ", "hook-waits", reason)
            }
            Event::HookEnded { fired, end } => match end {
                HookEnd::Passed(text) => out.of_hook(fired, (DIM, "»"), "", "hook", text),
                HookEnd::Stopped(text) => {
                    out.of_hook(fired, (RED, "✗"), "stopped the run: ", "hook-stops", text)
                }
                HookEnd::Failed(text) => out.of_hook(fired, (YELLOW, "!"), "", "hook-failed", text),
            },

            // The summary has the workloads, and the time that was not measured.
            Event::Measured(Measurement { of, state: MeasuredState::Failed, .. }) => {
                let text = format!("{of} is not responding");
                out.entry("-", (YELLOW, "!"), &painted(YELLOW, &one_line(&text)), "outage", &one_line(&text))
            }
            Event::Measured(_) | Event::WorkloadsNoted(_) | Event::ClusterChecked(_) => String::new(),

            // The ways in which a run ends.
            Event::RunPaused { reason } => {
                out.new_part(YELLOW, &format!("paused: {reason}"), "paused", reason)
            }
            Event::RollbackStarted { by, why } => {
                let said = format!("requested by {}", said_by(by, why));
                let title = format!("rolling back, {}", one_line(&said));
                out.new_part(YELLOW, &title, "rollback", &said)
            }
            Event::NodeRollbackStarted { node, by, why, .. } => {
                let said = format!("requested by {}", said_by(by, why));
                let title = one_line(&format!("rolling back {node}, {said}"));
                out.new_part(YELLOW, &title, "rollback", &format!("of {node}, {said}"))
            }
            Event::StepRollbackStarted { step, by, why } => {
                let said = format!("`{}`, requested by {}", plan.step(*step).short_text(), said_by(by, why));
                out.new_part(
                    YELLOW,
                    &one_line(&format!("rolling back {said}")),
                    "rollback",
                    &format!("of {said}"),
                )
            }
            Event::StageRollbackStarted { scope, by } => {
                let said = one_line(&format!("stage {}, requested by {by}", plan.scope(*scope).key));
                out.new_part(YELLOW, &format!("rolling back {said}"), "rollback", &format!("of {said}"))
            }
            // The pause that follows has the result.
            Event::NodeRollbackEnded { .. } | Event::StageRolledBack { .. } => String::new(),
            Event::Stopping { by, why, .. } => {
                let said = format!("requested by {}", said_by(by, why));
                let title = format!("stopping once the running steps finish ({})", one_line(&said));
                out.of_run(YELLOW, &title, "stopping", &said)
            }
            // At a terminal, the command prints the outcome itself.
            Event::RunFinished { .. } if !self.is_log => String::new(),
            Event::RunFinished { outcome: Outcome::Done } => {
                out.line("-", "finished", &one_line(&self.except.done()))
            }
            Event::RunFinished { outcome } => {
                out.line("-", "finished", for_people(mode_word(RunMode::Finished(*outcome))))
            }
        }
    }

    fn waiting(&self, out: &EventWriter<'_>, step: StepId, reason: &Reason) -> String {
        let waited = self.summary.time_of(step);
        // Almost each step waits for a moment. In yellow, these rows would hide the warnings.
        let is_routine = reason.causes().is_empty() && waited < ROUTINE_WAIT_MS;
        let color = if is_routine { DIM } else { YELLOW };

        let reason = one_line(reason);
        let row = painted(color, &format!("waiting {}: {reason}", took(waited)));
        out.of_step(step, (color, "…"), &row, "waits", &reason)
    }

    fn done(&self, out: &EventWriter<'_>, step: StepId, has_changed: bool) -> String {
        let outcome = self.summary.steps.get(&step).map(|step| step.outcome.clone()).unwrap_or_default();
        let result = outcome.text();
        let warnings = outcome.warnings();
        let time = took(self.summary.time_of(step));

        // A person gets the warnings below the row.
        let mut row = joined(result, "  ", &painted(DIM, &time));
        for warning in warnings {
            row.push_str(&format!("\n      {YELLOW}warning{RESET}: {warning}"));
        }
        let mark = if warnings.is_empty() { (GREEN, "✓") } else { (YELLOW, "!") };
        let word = if has_changed { "done" } else { "ok" };
        let text = if result.is_empty() { time } else { format!("{result} ({time})") };
        let mut lines = out.of_step(step, mark, &row, word, &text);

        // In a log, each warning has a line of its own.
        if self.is_log {
            for warning in warnings {
                lines.push_str(&format!("\n{}", out.of_step(step, mark, "", "warning", warning)));
            }
        }
        lines
    }
}

/// Writes an event in one of the two styles. Its functions get the text for a person first, and then the word and the text for a
/// log.
struct EventWriter<'a> {
    plan: &'a Plan,
    stamp: &'a str,
    is_log: bool,
    rows: Option<RowFormatter>,
}

impl EventWriter<'_> {
    /// Returns a line of a log.
    fn line(&self, node: &str, word: &str, text: &str) -> String {
        format!("{} {} {}", self.stamp, printable(node), joined(word, " ", text))
    }

    fn entry(&self, node: &str, mark: RowMark, row: &str, word: &str, text: &str) -> String {
        if self.is_log {
            return self.line(node, word, text);
        }
        match self.rows {
            Some(rows) => rows.long(mark, &one_line(node), row),
            None => format!("  {} {:<12} {row}", painted(mark.0, mark.1), one_line(node)),
        }
    }

    fn of_step(&self, id: StepId, mark: RowMark, row: &str, word: &str, text: &str) -> String {
        let step = self.plan.step(id);

        // A log has the whole command line where the step begins or fails.
        let repeats =
            matches!(word, "waits" | "slow" | "retries") || (self.is_log && matches!(word, "done" | "ok"));
        let is_long =
            matches!(step.kind, VerbKind::Command | VerbKind::Query) && step.text.chars().count() > 120;
        let shown = if repeats && is_long { &format!("{:.60}...", step.text) } else { &step.text };
        let name = one_line(shown);

        let row = joined(&name, "  ", row);
        let text = joined(&name, ": ", text);
        self.entry(step.node.as_deref().unwrap_or("-"), mark, &row, word, &text)
    }

    fn of_hook(&self, fired: &FiredHook, mark: RowMark, prefix: &str, word: &str, text: &str) -> String {
        let name = format!("on {}", one_line(&self.plan.hooks[fired.hook as usize].text));
        let node = node_of_hook(self.plan, fired).unwrap_or("-");
        let text = one_line(text);

        let row = if mark.0 == DIM { text.clone() } else { painted(mark.0, &format!("{prefix}{text}")) };
        let row = joined(&painted(DIM, &name), "  ", &row);
        self.entry(node, mark, &row, word, &joined(&name, ": ", &text))
    }

    fn of_gate(&self, gate: Gate, mark: RowMark, row: &str, word: &str, text: &str) -> String {
        let key = one_line(self.plan.gate_key(gate));
        if self.is_log {
            self.line("-", word, &format!("{key}: {text}"))
        } else {
            format!("  {} {key}  {row}", painted(mark.0, mark.1))
        }
    }

    fn of_run(&self, color: &str, title: &str, word: &str, text: &str) -> String {
        if self.is_log { self.line("-", word, &one_line(text)) } else { painted(color, &printable(title)) }
    }

    /// The same as [`EventWriter::of_run`], but a person gets an empty row before it.
    fn new_part(&self, color: &str, title: &str, word: &str, text: &str) -> String {
        let gap = if self.is_log { "" } else { "\n" };
        format!("{gap}{}", self.of_run(color, title, word, text))
    }
}

/// Returns the log lines, without a time, for the waits that a resume continues without a new event. The run announces approvals,
/// windows and hooks again by itself.
pub(crate) fn open_waits(saved: &RunRecord) -> Vec<(Gate, String)> {
    let plan = saved.plan();
    let now = saved.summary().end;
    let out = EventWriter { plan, stamp: "", is_log: true, rows: None };

    let mut waits = Vec::new();
    for id in plan.ids() {
        let step = saved.state().step(id);
        let text = match step.state {
            StepState::BackingOff { until } if now < until => {
                format!("the next attempt, in {}", took(until - now))
            }
            StepState::Running { .. } | StepState::Undoing if !step.reason.is_empty() => {
                format!("{} (last known reason)", one_line(&step.reason))
            }
            _ => continue,
        };
        waits.push((Gate::Step(id), out.of_step(id, (DIM, ""), "", "waits", &text)));
    }
    for (each, end) in canary_soaks(saved.scheduler(), now) {
        let gate = Gate::Scope(each);
        let text = format!("the canary soak ends in {}", took(end - now));
        waits.push((gate, out.of_gate(gate, (DIM, ""), "", "waits", &text)));
    }
    waits
}

/// Returns the time with which a line of a log begins.
pub(crate) fn stamp(at: u64, time: Option<u64>) -> String {
    time.map_or_else(|| clock(at), |time| utc_time(time, 0))
}

fn painted(color: &str, text: &str) -> String {
    format!("{color}{text}{RESET}")
}

fn joined(first: &str, between: &str, second: &str) -> String {
    let between = if first.is_empty() || second.is_empty() { "" } else { between };
    format!("{first}{between}{second}")
}

/// Formats a failure with the end of its output and its hint, each on separate lines.
fn details(failure: &Failure) -> String {
    let mut text = painted(RED, &printable(&failure.message));
    for line in failure.output.lines() {
        text.push_str(&format!("\n      {DIM}{}{RESET}", printable(line)));
    }
    if !failure.hint.is_empty() {
        text.push_str(&format!("\n      {CYAN}hint{RESET}: {}", printable(&failure.hint)));
    }
    text
}

/// Formats a failure on one line: the message, the decisive line or the end of the output, and the hint. `kup status` and
/// `--json` show the full output.
fn reason(failure: &Failure) -> String {
    let lines: Vec<&str> = failure.output.lines().filter(|l| !l.trim().is_empty()).collect();
    let said = match decisive_line(&failure.output) {
        Some(line) if failure.message.contains(line) => String::new(),
        Some(line) => joined(line, " ", continuation(&failure.output).unwrap_or_default()),
        None => lines[lines.len().saturating_sub(2)..].join("\n"),
    };
    let parts = [failure.message.as_str(), said.as_str(), &*failure.hint];
    parts.iter().filter(|p| !p.is_empty()).map(|p| one_line(p)).collect::<Vec<_>>().join("; ")
}

/// Returns the node that a hook is about.
pub(super) fn node_of_hook<'p>(plan: &'p Plan, fired: &FiredHook) -> Option<&'p str> {
    match fired.step {
        Some(step) => plan.step(step).node.as_deref(),
        None => plan.node_of(fired.scope),
    }
}
