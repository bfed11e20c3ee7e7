//! Converts the events of a run to spans: the run, its stages and nodes, and their steps with each attempt. A span ends
//! with its process. If another process continues the run, it adds its own spans to the same trace.
//!
//! The attributes follow <https://opentelemetry.io/docs/specs/semconv/cicd/cicd-spans/>.

use std::collections::{HashMap, HashSet};

use engine::event::{Event, Outcome};
use engine::plan::{Plan, ScopeId, ScopeKind, Step, StepId};
use engine::problem::Failure;
use serde_json::{Value as Json, json};

use super::settings::TraceParent;
use crate::digest::digest;

// The kinds of spans, and the status of one with an error.
const INTERNAL: u8 = 1;
const SERVER: u8 = 2;
const ERROR: u8 = 2;

/// A span. Its times are in milliseconds since the start of the run.
#[derive(Clone, Debug, Default)]
pub(super) struct Span {
    id: String,
    parent: String,
    kind: u8,
    name: String,
    start: u64,
    end: u64,
    attributes: Vec<Json>,
    /// The message, if it ended with an error.
    error: Option<String>,
}

impl Span {
    /// Returns the span as the protocol has it. `begin` is the start of the run in milliseconds since the Unix epoch.
    pub(super) fn json(&self, trace: &str, begin: u64) -> Json {
        let mut span = json!({
            "traceId": trace,
            "spanId": self.id,
            "parentSpanId": self.parent,
            "name": self.name,
            "kind": self.kind,
            "startTimeUnixNano": nanos(begin + self.start),
            "endTimeUnixNano": nanos(begin + self.end),
            "attributes": self.attributes,
        });
        if let Some(message) = &self.error {
            span["status"] = json!({"code": ERROR, "message": message});
        }
        span
    }

    fn with(mut self, key: &str, value: impl Into<Json>) -> Span {
        self.attributes.push(attribute(key, value));
        self
    }

    fn failed(mut self, failure: &Failure) -> Span {
        self.error = Some(failure.message.clone());
        self.with("error.type", json!(failure.class))
    }
}

/// Returns a time as the protocol has it. JSON has no numbers for 64 bits.
pub(super) fn nanos(ms: u64) -> String {
    (u128::from(ms) * 1_000_000).to_string()
}

/// Returns an attribute as the protocol has it. The value is a text or a number.
pub(super) fn attribute(key: &str, value: impl Into<Json>) -> Json {
    let value = match value.into() {
        Json::Number(number) => json!({"intValue": number.to_string()}),
        Json::Bool(bool) => json!({"boolValue": bool}),
        text => json!({"stringValue": text}),
    };
    json!({"key": key, "value": value})
}

/// The spans that have not ended.
#[derive(Default)]
pub(super) struct OpenSpans {
    /// The text from which the IDs are derived.
    seed: String,
    count: u64,
    /// Whether the nodes belong to a cluster.
    has_cluster: bool,
    /// When this process began to work on the run.
    begin: u64,
    run: Span,
    scopes: HashMap<ScopeId, Span>,
    /// The scopes that have ended. A check in them can be repeated, which belongs to the run.
    closed: HashSet<ScopeId>,
    steps: HashMap<StepId, Span>,
    /// The current attempt of each step, or the current attempt to undo it.
    attempts: HashMap<StepId, Span>,
    /// The last failure of a step.
    failure: Option<Failure>,
}

impl OpenSpans {
    /// Creates the spans of a process that works on a run from the time `begin` on. `earlier` has the events before it,
    /// and `seed` differs from that of all other processes.
    pub(super) fn new(
        plan: &Plan,
        run: &str,
        parent: Option<&TraceParent>,
        seed: String,
        has_cluster: bool,
        (begin, earlier): (u64, &[(u64, Event)]),
    ) -> OpenSpans {
        let mut spans = OpenSpans { seed, has_cluster, begin, ..OpenSpans::default() };
        let parent = parent.map_or(String::new(), |parent| parent.span.clone());
        let root = Span { kind: SERVER, ..spans.span(parent, &format!("RUN {}", plan.title), begin) };
        spans.run = root.with("cicd.pipeline.name", plan.title.as_str()).with("cicd.pipeline.run.id", run);
        for (_, event) in earlier {
            if let Event::ScopeClosed { scope } = event {
                spans.closed.insert(*scope);
            }
        }
        spans
    }

    /// Adds an event, and passes the spans that end with it to `ended`.
    pub(super) fn add(&mut self, plan: &Plan, at: u64, event: &Event, ended: &mut dyn FnMut(Span)) {
        let mut end = |span: Option<Span>| span.into_iter().for_each(|span| ended(Span { end: at, ..span }));
        match event {
            Event::ScopeOpened { scope } if is_span(plan, *scope) => drop(self.scope(plan, at, *scope)),
            Event::ScopeClosed { scope } => {
                self.closed.insert(*scope);
                end(self.scopes.remove(scope));
            }

            Event::AttemptStarted { step, attempt } => {
                self.step(plan, at, *step);
                self.attempt(plan, at, *step, "attempt", *attempt);
            }
            Event::AttemptFailed { step, attempt, failure, .. } => {
                end(self.take_attempt(plan, *step, *attempt).map(|span| span.failed(failure)));
            }
            Event::StepDone { step, attempt, .. } => {
                end(self.take_attempt(plan, *step, *attempt));
                end(self.steps.remove(step).map(|span| span.with(RESULT, "success")));
            }
            Event::StepFailed { step, attempt, failure } => {
                end(self.take_attempt(plan, *step, *attempt).map(|span| span.failed(failure)));
                end(self.steps.remove(step).map(|span| span.failed(failure).with(RESULT, "failure")));
                self.failure = Some(failure.clone());
            }
            Event::StepSkipped { step, .. } => {
                end(self.attempts.remove(step));
                end(self.steps.remove(step).map(|span| span.with(RESULT, "skip")));
            }

            Event::UndoStarted { step, attempt } => {
                end(self.attempts.remove(step));
                end(self.steps.remove(step));
                self.attempt(plan, at, *step, "undo", *attempt);
            }
            Event::UndoRetried { step, failure, .. } | Event::UndoFailed { step, failure } => {
                end(self.attempts.remove(step).map(|span| span.failed(failure)));
            }
            Event::UndoDone { step } => end(self.attempts.remove(step)),

            Event::RunFinished { outcome } => {
                let result = match outcome {
                    Outcome::Done => Some("success"),
                    Outcome::Compensated | Outcome::Failed => Some("failure"),
                    // Another process will continue the run.
                    Outcome::Paused => None,
                };
                if let Some(result) = result {
                    self.run.attributes.push(attribute("cicd.pipeline.result", result));
                }
                if let Some(failure) = self.failure.take()
                    && result == Some("failure")
                {
                    self.run = self.run.clone().failed(&failure);
                }
            }
            Event::RunStarted
            | Event::RunResumed { .. }
            | Event::ScopeOpened { .. }
            | Event::WhenDecided { .. }
            | Event::WorkFound { .. }
            | Event::WorkBegan { .. }
            | Event::StepWaiting { .. }
            | Event::StepSlow { .. }
            | Event::DrainGaveWay { .. }
            | Event::StepWaived { .. }
            | Event::NodeExcluded { .. }
            | Event::RetryAsked { .. }
            | Event::FindingAccepted(_)
            | Event::RunAborted { .. }
            | Event::LockTaken { .. }
            | Event::NodesJoined { .. }
            | Event::SettingsChanged(_)
            | Event::NodeCordoned { .. }
            | Event::WorkUndone { .. }
            | Event::DoneByHand { .. }
            | Event::NodePostponed { .. }
            | Event::ServersLost { .. }
            | Event::Warned { .. }
            | Event::WorkloadsNoted(_)
            | Event::ClusterChecked(_)
            | Event::CanarySoak(_)
            | Event::NodeTested(_)
            | Event::CommandSent(_)
            | Event::Measured(_)
            | Event::UnplannedWork { .. }
            | Event::PreparationNeeded { .. }
            | Event::WindowAwaited { .. }
            | Event::ApprovalAsked { .. }
            | Event::ApprovalGiven { .. }
            | Event::ApprovalRefused { .. }
            | Event::HookStarted { .. }
            | Event::HookWaiting { .. }
            | Event::HookEnded { .. }
            | Event::RunPaused { .. }
            | Event::RollbackStarted { .. }
            | Event::StepRollbackStarted { .. }
            | Event::StageRollbackStarted { .. }
            | Event::StageRolledBack { .. }
            | Event::NodeRollbackStarted { .. }
            | Event::NodeRollbackEnded { .. }
            | Event::Stopping { .. } => {}
        }
    }

    /// Ends all spans, because the process ends.
    pub(super) fn finish(self, at: u64) -> impl Iterator<Item = Span> {
        let inner = self.attempts.into_values().chain(self.steps.into_values());
        let all = inner.chain(self.scopes.into_values()).chain([self.run]);
        all.map(move |span| Span { end: at, ..span })
    }

    /// Returns the ID of the span of a scope. It begins now, unless it has begun before.
    fn scope(&mut self, plan: &Plan, at: u64, id: ScopeId) -> String {
        if let Some(open) = self.scopes.get(&id) {
            return open.id.clone();
        }
        let parent = self.around(plan, at, plan.scope(id).parent);
        let (name, node) = match &plan.scope(id).kind {
            ScopeKind::Stage(name) => (name, None),
            ScopeKind::Lane { of, is_node } => (of, is_node.then_some(of.as_str())),
            _ => return parent,
        };
        let span = self.span(parent, name, at);
        let new = span.id.clone();
        self.scopes.insert(id, self.on_node(span, node));
        new
    }

    /// Returns the ID of the innermost span that contains a scope, which can be the scope itself.
    fn around(&mut self, plan: &Plan, at: u64, scope: Option<ScopeId>) -> String {
        let is_open = |id: &ScopeId| is_span(plan, *id) && !self.closed.contains(id);
        let around = scope.and_then(|scope| plan.around(scope).find(is_open));
        match around {
            Some(id) => self.scope(plan, at, id),
            None => self.run.id.clone(),
        }
    }

    /// Begins the span of a step, unless it has begun before.
    fn step(&mut self, plan: &Plan, at: u64, id: StepId) {
        if !self.steps.contains_key(&id) {
            let step = plan.step(id);
            let parent = self.around(plan, at, Some(step.scope));
            let span = self.of_step(step, parent, &step.action, at).with("kup.step", step.text.as_str());
            self.steps.insert(id, span);
        }
    }

    /// Begins the span of an attempt.
    fn attempt(&mut self, plan: &Plan, at: u64, id: StepId, name: &str, number: u32) {
        let parent = self.steps.get(&id).map_or_else(|| self.run.id.clone(), |step| step.id.clone());
        let span = self.of_step(plan.step(id), parent, name, at).with("kup.attempt", number);
        self.attempts.insert(id, span);
    }

    /// Removes and returns the span of an attempt. If an earlier process has started it, it begins with this process.
    fn take_attempt(&mut self, plan: &Plan, id: StepId, number: u32) -> Option<Span> {
        if !self.attempts.contains_key(&id) {
            self.step(plan, self.begin, id);
            self.attempt(plan, self.begin, id, "attempt", number);
        }
        self.attempts.remove(&id)
    }

    fn span(&mut self, parent: String, name: &str, at: u64) -> Span {
        self.count += 1;
        // The ID of a span has 8 bytes, in hex.
        let id = digest(&format!("{} {}", self.seed, self.count))[..16].to_string();
        Span { id, parent, kind: INTERNAL, name: name.to_string(), start: at, end: at, ..Span::default() }
    }

    /// Begins a span with the attributes of a step.
    fn of_step(&mut self, step: &Step, parent: String, name: &str, at: u64) -> Span {
        let span = self
            .span(parent, name, at)
            .with("cicd.pipeline.task.name", step.action.as_str())
            .with("cicd.pipeline.task.run.id", step.key.as_str());
        self.on_node(span, step.node.as_deref())
    }

    fn on_node(&self, span: Span, node: Option<&str>) -> Span {
        let key = if self.has_cluster { "k8s.node.name" } else { "host.name" };
        match node {
            Some(node) => span.with(key, node),
            None => span,
        }
    }
}

/// The attribute with the result of a step.
const RESULT: &str = "cicd.pipeline.task.run.result";

/// Returns whether a scope has a span: stages and nodes have one.
fn is_span(plan: &Plan, scope: ScopeId) -> bool {
    matches!(plan.scope(scope).kind, ScopeKind::Stage(_) | ScopeKind::Lane { .. })
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::plan::estimate::tests::planned;

    #[test]
    fn a_resumed_rollback_has_spans_with_its_errors() {
        let (plan, ..) = planned("playbook \"p\"\nstage s { run command \"true\" on=local }\n", 1);
        let step = StepId(0);
        let at = 100;
        let earlier = [(50, Event::ScopeClosed { scope: ScopeId(1) })];
        let mut spans = OpenSpans::new(&plan, "r1", None, "seed".to_string(), false, (at, &earlier));
        let mut ended: Vec<Json> = Vec::new();
        let failure = Failure::transient("no ssh");
        for (at, event) in [
            (101, Event::UndoStarted { step, attempt: 1 }),
            (102, Event::UndoRetried { step, attempt: 1, failure: failure.clone(), until: 103 }),
            (103, Event::UndoStarted { step, attempt: 2 }),
            (104, Event::UndoDone { step }),
            // An earlier process has started this attempt.
            (105, Event::StepFailed { step, attempt: 3, failure }),
            (105, Event::RunFinished { outcome: Outcome::Failed }),
        ] {
            spans.add(&plan, at, &event, &mut |span| ended.push(span.json("t", 1_000)));
        }
        ended.extend(spans.finish(106).map(|span| span.json("t", 1_000)));
        let line = |span: &Json| {
            let ms = |field: &str| span[field].as_str().unwrap().trim_end_matches("000000").to_string();
            let (start, end) = (ms("startTimeUnixNano"), ms("endTimeUnixNano"));
            format!("{} {start} {end} {}", span["name"], span["status"]["message"])
        };
        let lines: Vec<String> = ended.iter().map(line).collect();
        let expected = [
            r#""undo" 1101 1102 "no ssh""#,
            r#""undo" 1103 1104 null"#,
            r#""attempt" 1100 1105 "no ssh""#,
            r#""run command" 1100 1105 "no ssh""#,
            r#""RUN p" 1100 1106 "no ssh""#,
        ];
        assert_eq!(lines, expected);
        let root = &ended[4]["spanId"];
        assert_eq!(ended.iter().filter(|span| span["parentSpanId"] == *root).count(), 3);
    }
}
