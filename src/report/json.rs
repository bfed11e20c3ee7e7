//! The JSON output for plans, checked files and tests, with one object on each line. The types in this module
//! define the format. `docs/json.md` documents them, and a test compares the examples there with the types.

use dsl::diagnostic::{Diagnostic, SourcePatch};
use dsl::program::Effect;
use dsl::source::Sources;
use dsl::span::Span;
use dsl::value::Value;
use engine::law::{self, Violation};
use engine::plan::{ExpectedWork, OwnValue, Plan, PlanAttachment, Step, StepId, Undo};
use engine::problem::Remedy;
use indexmap::IndexMap;
use operations::escape;
use operations::package::tables::TableLine;
use operations::plan::issue::{Level, PlanIssue, Topic};
use operations::plan::laws;
use operations::plan::review::PlanReview;
use operations::plan::reviewed::ReviewedForecast;
use operations::plan::timetable::Timetable;
use operations::playbook::fix::AppliedFix;
use operations::playbook::position::{SourcePosition, place};
use operations::record::cluster_name::ClusterName;
use serde::{Deserialize, Serialize};
use stdlib::drain_forecast::{BetterOrder, DrainForecast, PredictedDanger, WorkloadImpact};
use stdlib::tables::Tables;

use super::annotation::level;
use super::finding::{AcceptedLine, FindingLine};
use super::plan::commands::{self, NodeCommands};
use crate::report::diagnostics::errors;

/// The version of the format, which is part of every line. It increases when a field is removed or changes
/// its meaning, but not for new fields and types.
pub(crate) const VERSION: u32 = 1;

/// Converts a value to JSON. Values without a JSON type become text in kup syntax.
pub(super) fn plain(value: &Value) -> serde_json::Value {
    match value {
        Value::None => serde_json::Value::Null,
        Value::Bool(b) => (*b).into(),
        Value::Number(n) => (*n).into(),
        Value::Nodes(names) => names.clone().into(),
        Value::List(items) => items.iter().map(plain).collect(),
        Value::Record(fields) => fields.iter().map(|(k, v)| (k.clone(), plain(v))).collect(),
        other => other.to_string().into(),
    }
}

/// A plan, as printed by `kup plan --json`.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct PlanLine {
    /// The open run that the command would continue instead of this plan.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    continues: Option<String>,
    title: String,
    cluster: ClusterName,
    hash: String,
    params: IndexMap<String, serde_json::Value>,
    /// The source of each parameter value.
    origins: IndexMap<String, String>,
    /// What each top-level `let` has read for the plan.
    #[serde(default, skip_serializing_if = "IndexMap::is_empty")]
    readings: IndexMap<String, serde_json::Value>,
    wanted: usize,
    /// How many steps depend on values that are known only during the run.
    maybe: usize,
    blockers: Vec<BlockerLine>,
    /// The checks that fail now, but run again after a change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    fails_now: Vec<BlockerLine>,
    /// The findings that a person has accepted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    accepted: Vec<AcceptedLine>,
    /// The laws that a schedule of the plan breaks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    violations: Vec<ViolationLine>,
    /// The laws that the playbook lifts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    allowed: Vec<AllowedLine>,
    /// The steps that kup cannot judge, one for each line of the playbook.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    unjudged: Vec<UnjudgedLine>,
    /// The dated tables that are not built in.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    tables: Vec<TableLine>,
    /// The nodes that the run leaves out.
    #[serde(rename = "left_out")]
    excluded: Vec<String>,
    /// The only nodes for which an `each` has lanes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    only: Vec<String>,
    /// The approvals that the run will request.
    questions: Vec<ApprovalLine>,
    /// The steps and scopes that wait for a maintenance window.
    windows: Vec<WindowWaitLine>,
    /// `ready`, `ready_with_warnings` or `not_ready`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    verdict: String,
    /// The warnings, the most urgent one first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<PlanIssue>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
    /// How long the run will take, if it changes something.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    estimate: Option<EstimateLine>,
    /// The second part of the value for `--plan`, if the plan drains nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    forecast: Option<String>,
    /// The workloads that lose pods, the worst one first.
    #[serde(rename = "applications", default, skip_serializing_if = "Vec::is_empty")]
    workloads: Vec<WorkloadImpact>,
    /// The pauses and the losses of data.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    dangers: Vec<PredictedDanger>,
    /// The forecast for each drain.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    drains: Vec<DrainForecast>,
    /// The same for the drains of a provider, which are no steps of the plan.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    provider_drains: Vec<DrainForecast>,
    /// An order that disrupts less.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    better_order: Option<BetterOrder>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    attachments: Vec<AttachmentLine>,
    /// The steps beyond the Kubernetes documentation.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    extras: Vec<String>,
    /// The commands of its rehearsal, for each kind of node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    commands: Vec<NodeCommands>,
    steps: Vec<StepLine>,
}

/// The estimated duration of a run, without the steps whose duration is unknown.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct EstimateLine {
    ms: u64,
    /// The range, unless a step can take any time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    shortest_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    longest_ms: Option<u64>,
    /// `ms` without soak times.
    #[serde(default)]
    work_ms: u64,
    stages: Vec<StageTime>,
    /// The verbs with an unknown duration.
    unknown: Vec<String>,
}

/// The estimated duration of a stage.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct StageTime {
    stage: String,
    ms: u64,
}

/// An approval that the run will request.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct ApprovalLine {
    gate: String,
    question: String,
}

/// A step or a scope that can start only in a maintenance window.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct WindowWaitLine {
    gate: String,
    window: String,
}

/// A failed check that blocks the run, or that can do so later.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct BlockerLine {
    step: String,
    text: String,
    message: String,
    hint: String,
    /// The proposals of the hint.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    remedies: Vec<Remedy>,
    /// The individual findings of the check.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    findings: Vec<FindingLine>,
}

/// A law that a schedule of the plan breaks.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct ViolationLine {
    code: String,
    law: String,
    /// Whether the law forbids the run.
    forbids_run: bool,
    step: String,
    message: String,
    /// The schedule, with one step in each text.
    schedule: Vec<String>,
    hint: String,
    #[serde(flatten)]
    place: SourcePosition,
}

/// A law that the playbook lifts with `allow`.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct AllowedLine {
    law: String,
    why: String,
}

/// A step that kup cannot judge.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct UnjudgedLine {
    step: String,
    file: String,
    line: usize,
}

/// An attachment of a plan.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct AttachmentLine {
    place: String,
    text: String,
    matches: usize,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    values: Vec<OwnValue>,
}

fn attachment_line(PlanAttachment { place, text, matches, values, .. }: &PlanAttachment) -> AttachmentLine {
    AttachmentLine { place: place.clone(), text: text.clone(), matches: *matches, values: values.clone() }
}

/// A step of a plan.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct StepLine {
    step: String,
    action: String,
    text: String,
    node: Option<String>,
    effect: Effect,
    work: String,
    maybe: bool,
    now: String,
    then: String,
    /// The warnings of a successful check.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    undo: String,
    timeout_ms: u64,
    retries: u32,
    /// The file and the line of the attachment that has added the step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    attached: Option<String>,
}

/// Returns the line for a plan with its failed preflight checks, its broken laws and its estimated times.
pub(crate) fn plan_line(review: &PlanReview, sources: &Sources, continues: Option<&str>) -> String {
    let PlanReview { plan, session, issues, .. } = review;
    let fails_now = issues.failures(Level::Warning).filter(|(_, issue)| issue.topic == Topic::FailsNow);

    let mut allowed = Vec::new();
    for (law, why) in laws::allowed(plan) {
        allowed.push(AllowedLine { law: law.to_string(), why: why.to_string() });
    }
    let mut questions = Vec::new();
    for (gate, question) in plan.needed_approvals() {
        questions.push(ApprovalLine { gate: plan.gate_key(gate).to_string(), question });
    }
    let mut windows = Vec::new();
    for (gate, window) in plan.needed_windows() {
        windows.push(WindowWaitLine { gate: plan.gate_key(gate).to_string(), window });
    }

    let fields = PlanLine {
        continues: continues.map(str::to_string),
        title: plan.title.clone(),
        cluster: review.cluster.clone(),
        hash: review.hash().to_string(),
        params: plan.params.iter().map(|(k, v)| (k.clone(), plain(v))).collect(),
        origins: plan.origins.clone(),
        readings: plan.readings.iter().map(|(name, value)| (name.clone(), plain(value))).collect(),
        wanted: plan.steps.iter().filter(|s| s.work.is_wanted()).count(),
        maybe: plan.steps.iter().filter(|s| s.maybe).count(),
        blockers: issues.failures(Level::Blocker).map(|(id, issue)| blocker(plan.step(id), issue)).collect(),
        fails_now: fails_now.map(|(id, issue)| blocker(plan.step(id), issue)).collect(),
        accepted: plan.accepted.iter().map(AcceptedLine::from).collect(),
        violations: issues.violations().map(|broken| violation_line(plan, sources, broken)).collect(),
        allowed,
        unjudged: law::unjudged(plan).iter().map(|id| unjudged_line(sources, plan.step(*id))).collect(),
        tables: Tables::in_use().newer.values().map(Into::into).collect(),
        excluded: session.inventory.excluded.clone(),
        only: session.inventory.only.clone(),
        questions,
        windows,
        verdict: issues.verdict_word().to_string(),
        warnings: issues.with_chosen_losses(review),
        notes: issues.notes(|_| true),
        estimate: review.forecast.times.as_ref().map(EstimateLine::from),
        forecast: ReviewedForecast::of(review).map(|forecast| forecast.to_string()),
        workloads: review.forecast.drains.workloads.clone(),
        dangers: review.forecast.drains.dangers.clone(),
        drains: review
            .forecast
            .drains
            .drains
            .iter()
            .filter(|_| review.forecast.drains.replacement.is_none())
            .cloned()
            .collect(),
        provider_drains: review
            .forecast
            .drains
            .drains
            .iter()
            .filter(|_| review.forecast.drains.replacement.is_some())
            .cloned()
            .collect(),
        better_order: review.forecast.drains.order.clone(),
        attachments: plan.attachments.iter().map(attachment_line).collect(),
        extras: review.own_steps.clone(),
        commands: commands::all(review),
        steps: plan.ids().map(|id| step_line(plan, id)).collect(),
    };
    typed_line("plan", &fields)
}

impl From<&Timetable> for EstimateLine {
    fn from(times: &Timetable) -> EstimateLine {
        let stages = times.stages.iter();
        EstimateLine {
            ms: times.whole.time,
            shortest_ms: times.range.map(|(shortest, _)| shortest),
            longest_ms: times.range.map(|(_, longest)| longest),
            work_ms: times.work,
            stages: stages.map(|of| StageTime { stage: of.name.clone(), ms: of.takes.time }).collect(),
            unknown: times.unknown.clone(),
        }
    }
}

fn blocker(step: &Step, issue: &PlanIssue) -> BlockerLine {
    BlockerLine {
        step: step.key.clone(),
        text: step.text.clone(),
        message: issue.text.clone(),
        hint: issue.fix.to_string(),
        remedies: issue.fix.remedies().to_vec(),
        findings: issue.findings.iter().map(FindingLine::from).collect(),
    }
}

fn violation_line(plan: &Plan, sources: &Sources, violation: &Violation) -> ViolationLine {
    let Violation { law, step, text, schedule, fix } = violation;
    ViolationLine {
        code: law.code().to_string(),
        law: law.name().to_string(),
        forbids_run: laws::forbids_run(*law),
        step: plan.step(*step).key.clone(),
        message: text.clone(),
        schedule: schedule.clone(),
        hint: fix.clone(),
        place: place(sources, plan.step(*step).span),
    }
}

fn unjudged_line(sources: &Sources, step: &Step) -> UnjudgedLine {
    let SourcePosition { file, line, .. } = place(sources, step.span);
    UnjudgedLine { step: step.key.clone(), file, line }
}

/// Describes a step of a plan. For a change, `now` and `then` are the states before and after it. For a step without work, `now`
/// is the reason.
fn step_line(plan: &Plan, id: StepId) -> StepLine {
    let step = plan.step(id);
    let (work, now, then) = match &step.work {
        ExpectedWork::Runs => ("runs", "", ""),
        ExpectedWork::Change { current: now, desired: then } => ("change", now.as_str(), then.as_str()),
        ExpectedWork::Done(why) => ("done", &**why, ""),
        ExpectedWork::Unused(why) | ExpectedWork::NotNeeded(why) => ("not_needed", why.as_str(), ""),
    };
    let undo = match &step.undo {
        Undo::Nothing => "nothing",
        Undo::Itself | Undo::Steps(_) => "reversible",
        Undo::OneWay(_) => "one_way",
    };

    StepLine {
        step: step.key.clone(),
        action: step.action.clone(),
        text: step.text.clone(),
        node: step.node.clone(),
        effect: step.effect,
        work: work.to_string(),
        maybe: step.maybe,
        now: now.to_string(),
        then: then.to_string(),
        // For compatibility, `now` still contains the whole text.
        warnings: step.work.warnings().to_vec(),
        undo: undo.to_string(),
        timeout_ms: step.timeout,
        retries: step.retry.times,
        attached: plan.attachment_of(id).map(|attachment| attachment.place.clone()),
    }
}

/// The result of `kup check --json`.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct CheckedLine {
    file: String,
    ok: bool,
    diagnostics: Vec<DiagnosticLine>,
    /// The changes of `--fix`.
    fixed: Vec<FixedPlace>,
}

/// An applied fix. Its position refers to the text before the fix.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct FixedPlace {
    code: String,
    line: usize,
    column: usize,
    was: String,
    is: String,
}

/// An edit. The end position is exclusive.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct PatchPlace {
    line: usize,
    column: usize,
    end_line: usize,
    end_column: usize,
    with: String,
}

/// A diagnostic. Lines and columns start at 1, and columns count characters.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct DiagnosticLine {
    code: String,
    severity: String,
    message: String,
    label: String,
    hints: Vec<String>,
    file: Option<String>,
    line: Option<usize>,
    column: Option<usize>,
    patch: Option<PatchPlace>,
}

/// Returns the line for a checked file.
pub(crate) fn diagnostics_line(
    file: &str,
    sources: &Sources,
    found: &[Diagnostic],
    fixed: &[AppliedFix],
) -> String {
    let diagnostics = found.iter().map(|diagnostic| finding(sources, diagnostic)).collect();
    let fixed = fixed.iter().map(fixed_place).collect();
    typed_line("checked", &CheckedLine { file: file.to_string(), ok: errors(found) == 0, diagnostics, fixed })
}

fn finding(sources: &Sources, diagnostic: &Diagnostic) -> DiagnosticLine {
    let at = diagnostic.span.map(|span| place(sources, span));
    DiagnosticLine {
        code: diagnostic.code.to_string(),
        severity: level(diagnostic.severity).to_string(),
        message: diagnostic.message.clone(),
        label: diagnostic.label.clone(),
        hints: diagnostic.hints.clone(),
        file: at.as_ref().map(|at| at.file.clone()),
        line: at.as_ref().map(|at| at.line),
        column: at.as_ref().map(|at| at.column),
        patch: diagnostic.patch.as_deref().map(|patch| patch_place(sources, patch)),
    }
}

fn patch_place(sources: &Sources, patch: &SourcePatch) -> PatchPlace {
    let span = patch.span;
    let (from, to) = (place(sources, span), place(sources, Span { start: span.end, ..span }));
    PatchPlace {
        line: from.line,
        column: from.column,
        end_line: to.line,
        end_column: to.column,
        with: patch.with.clone(),
    }
}

fn fixed_place(change: &AppliedFix) -> FixedPlace {
    FixedPlace {
        code: change.code.to_string(),
        line: change.place.line,
        column: change.place.column,
        was: change.was.clone(),
        is: change.is.clone(),
    }
}

/// The result of `kup fmt` for a file.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct FormattedLine {
    file: String,
    changes: bool,
}

/// Returns the line for a formatted file.
pub(crate) fn formatted_line(file: &str, changes: bool) -> String {
    typed_line("formatted", &FormattedLine { file: file.to_string(), changes })
}

/// The result of a test.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct TestedLine {
    file: String,
    line: usize,
    test: String,
    ok: bool,
    failed: Vec<UnmetExpectation>,
}

/// An expectation that was not met.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct UnmetExpectation {
    /// The line of the expectation.
    pub(crate) line: usize,
    /// The column of the expectation.
    pub(crate) column: usize,
    /// The expectation as written.
    pub(crate) expected: String,
    /// The actual result.
    pub(crate) came: String,
}

/// Returns the line for a test.
pub(crate) fn tested_line(file: &str, at: usize, test: &str, failed: &[UnmetExpectation]) -> String {
    let file = file.to_string();
    let test = test.to_string();
    typed_line("tested", &TestedLine { file, line: at, test, ok: failed.is_empty(), failed: failed.to_vec() })
}

/// The fields of an object after those that all objects have.
#[derive(Serialize, Deserialize)]
struct TypedLine<T> {
    v: u32,
    #[serde(rename = "type")]
    kind: String,
    #[serde(flatten)]
    fields: T,
}

/// Returns the line for an object of a type.
pub(crate) fn typed_line(kind: &str, fields: &impl Serialize) -> String {
    line(&TypedLine { v: VERSION, kind: kind.to_string(), fields })
}

/// Serializes an object to one line. JSON escapes control characters. Invisible characters that change the
/// direction of text are escaped here.
pub(crate) fn line<T: Serialize>(object: &T) -> String {
    let text = serde_json::to_string(object).expect("mirrors hold nothing that JSON cannot say");

    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        if escape::is_unsafe(c) {
            out.push_str(&format!("\\u{:04x}", c as u32));
        } else {
            out.push(c);
        }
    }
    out
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::doc::{PageLine, PlaybookDoc, VerbDoc, WordDoc};
    use crate::report::rehearsal::RehearsalSummary;
    use crate::report::status::{StatusLine, WhyLine};

    /// The types must be able to read every example in the documentation and write it again without changes.
    #[test]
    fn the_page_shows_what_the_types_write() {
        let page = include_str!("../../docs/json.md");
        let mut seen = Vec::new();
        for example in page.lines().filter(|l| l.starts_with('{')) {
            let json: serde_json::Value = serde_json::from_str(example).unwrap();
            let kind = json["type"].as_str().unwrap().to_string();
            let written = match kind.as_str() {
                "plan" => line(&serde_json::from_str::<TypedLine<PlanLine>>(example).unwrap()),
                "checked" => line(&serde_json::from_str::<TypedLine<CheckedLine>>(example).unwrap()),
                "tested" => line(&serde_json::from_str::<TypedLine<TestedLine>>(example).unwrap()),
                "verb" => line(&serde_json::from_str::<VerbDoc>(example).unwrap()),
                "playbook" => line(&serde_json::from_str::<PlaybookDoc>(example).unwrap()),
                "word" => line(&serde_json::from_str::<WordDoc>(example).unwrap()),
                "page" => line(&serde_json::from_str::<PageLine>(example).unwrap()),
                "log" => line(&serde_json::from_str::<TypedLine<runtime::logs::LogEntry>>(example).unwrap()),
                "why" => line(&serde_json::from_str::<TypedLine<WhyLine>>(example).unwrap()),
                "status" => line(&serde_json::from_str::<TypedLine<StatusLine>>(example).unwrap()),
                "rehearsal" => line(&serde_json::from_str::<TypedLine<RehearsalSummary>>(example).unwrap()),
                "formatted" => line(&serde_json::from_str::<TypedLine<FormattedLine>>(example).unwrap()),
                // `json_events` compares the others.
                _ => continue,
            };
            assert_eq!(written, example);
            seen.push(kind);
        }
        for kind in KINDS {
            assert!(seen.iter().any(|k| k == kind), "docs/json.md has no example of `{kind}`");
        }
    }

    /// All values of `type` that are not events. Add new ones here and to the documentation.
    const KINDS: &[&str] = &[
        "verb",
        "playbook",
        "word",
        "page",
        "tested",
        "rehearsal",
        "plan",
        "checked",
        "formatted",
        "log",
        "why",
        "status",
    ];
}
