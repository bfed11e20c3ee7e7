//! Runs a test: executes its playbook on a simulated cluster without writing to disk, and compares the result
//! with the expectations.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dsl::playbook_test::{
    Expectation, ExpectedCondition, ExpectedMessage, RunOutcome, SelectedArgument, StepOutcome, StepSelector,
    Test, TestAnswer, TestJoin, TestLeave, is_http_request,
};
use dsl::program::Effect;
use dsl::source::Sources;
use dsl::span::Span;
use dsl::value::Value;
use engine::event::{Event, HookEnd, Outcome};
use engine::inventory::Inventory;
use engine::params::ValueOrigin;
use engine::plan::{self, Plan, PlanHook, Step, StepId};
use engine::problem::Failure;
use runtime::credentials::mask;
use runtime::session::Session;
use sim::{Answer, Cluster, Join, Leave};

use crate::diff::diff;
use crate::environment::Environment;
use crate::environment::simulation::Simulation;
use crate::files::paths::path_from;
use crate::library::shipped;
use crate::options::RunOptions;
use crate::options::run::is_same_extension;
use crate::options::sim::with_path;
use crate::plan::estimate::StepDurations;
use crate::plan::failed_checks::FailedChecks;
use crate::plan::issue::PlanIssue;
use crate::plan::laws;
use crate::plan::planning::{PlanRefusal, ProbedPlan};
use crate::plan::request::RunRequest;
use crate::rehearsal::{RehearsedBuild, RunObservers, messages, shortened};
use crate::review::review;
use crate::wording::count;
use crate::{Context, Error, Result};

/// The result of a test.
#[derive(Default)]
pub struct TestRun {
    /// The outcome of the run, or `None` if there was none.
    outcome: Option<RunOutcome>,
    /// The messages and reasons from the run.
    messages: Vec<String>,
    /// The codes of the diagnostics from planning, and of the broken laws.
    codes: Vec<&'static str>,
    /// The laws that the run has broken. No expectation is met then.
    broken: Vec<String>,
    /// An invalid `accept` line, or the first unexpected failure of a hook. No expectation is met then.
    error: Option<String>,
    /// The failures of all attempts and hooks.
    failures: Vec<String>,
    /// The plan, if there is one, and the inventory that it was made for.
    plan: Option<(Arc<Plan>, Arc<Inventory>)>,
    events: Vec<Event>,
    /// Whether the test expects that the run does not start.
    expects_refusal: bool,
    /// The nodes that join the cluster during the run.
    joining: Vec<String>,
    /// The gaps in the test, such as a fault that has not occurred.
    pub warnings: Vec<String>,
}

/// Returns the simulation of a test of a file.
pub(crate) fn simulation(file: &Path, test: &Test) -> Result<Simulation> {
    let faults = test.faults.iter().map(|(fault, _)| fault);
    let simulation = Simulation::parse(&shape(file, test), test.seed, faults)?;
    simulation.with(answers(test), joins(test), leaves(test))
}

/// Runs a test of a file. `given` has the options `--path` and `--with`. An error means that its cluster, its faults or its
/// values are invalid.
pub fn run_test(
    cx: &Context,
    file: &Path,
    given: &RunOptions,
    sources: &Sources,
    test: &Test,
) -> Result<TestRun> {
    let simulation = simulation(file, test)?;
    let is_refusal =
        |e: &Expectation| matches!(e.condition, ExpectedCondition::RunOutcome(RunOutcome::Refused, _));
    let mut result = TestRun {
        expects_refusal: test.expected.iter().any(is_refusal),
        joining: test.joins.iter().map(|join| join.node.clone()).collect(),
        ..TestRun::default()
    };

    let environment = Environment::Simulated(Box::new(simulation.clone()));
    let request = RunRequest::of_test(test, sources, environment, playbook_dir(&test.path))
        .with_values(cx, options(file, given, test))?;

    // The review reads its own cluster, so that it takes none of the test's time. Single steps need no review.
    let review = sim::runtime_without_io().block_on(async {
        let cluster = test.is_playbook.then(|| simulation.start())?;
        let planned = request.plan_with(&cluster.ports(), &request.params).await.ok()?;
        Some(review(cx, &request, planned, StepDurations::default()).await)
    });
    sim::runtime_without_io().block_on(async {
        let cluster = simulation.start();
        match request.plan_with(&cluster.ports(), &request.params).await {
            Ok(mut planned) => {
                planned
                    .violations
                    .extend(review.iter().flat_map(|review| review.rehearsed.violations.clone()));
                let blockers = review.as_ref().map(|review| review.issues.blockers()).unwrap_or_default();
                result.execute(test, planned, &blockers, &cluster).await;
            }
            Err(refusal) => result.refuse(refusal),
        }
    });
    Ok(result)
}

/// Returns the options with which `kup run` would get the playbook and the values of a test.
fn options(file: &Path, given: &RunOptions, test: &Test) -> RunOptions {
    let folder = file.parent().unwrap_or(Path::new(""));
    let values = test.values.as_ref().map(|path| path_from(folder, Path::new(path)));

    // An extension is part of the playbooks that its tests name.
    let is_file = |sources: &Sources, id| is_same_extension(Path::new(sources.path(id)), file);
    let extends =
        test.sources.as_deref().is_some_and(|sources| sources.files().skip(1).any(|id| is_file(sources, id)));
    let with = extends.then(|| file.to_path_buf()).into_iter().chain(given.with.clone()).collect();
    let is_shipped = shipped::text(&test.path).is_some();
    let playbook = if is_shipped { test.path.trim_end_matches(".kup") } else { &test.path };
    RunOptions { file: test.is_playbook.then(|| playbook.into()), values, with, ..given.clone() }
}

/// Returns whether the plan is enough to judge a condition.
fn is_about_plan(condition: &ExpectedCondition) -> bool {
    matches!(
        condition,
        ExpectedCondition::Plan(..) | ExpectedCondition::Planned(_) | ExpectedCondition::NoStep(_, None)
    )
}

/// Returns the shape of the cluster of a test. The path of a shape file is relative to the file with the test.
pub fn shape(file: &Path, test: &Test) -> String {
    let folder = file.parent().unwrap_or(Path::new(""));
    with_path(&test.shape.0, |path| folder.join(path))
}

/// Returns the folder at which relative paths of a tested file start. It is the current folder for `up.kup`, whose path has
/// no folder, and for a shipped playbook, which is in none.
fn playbook_dir(path: &str) -> PathBuf {
    let folder = Path::new(path).parent().filter(|folder| folder.is_dir());
    folder.unwrap_or(Path::new(".")).to_path_buf()
}

fn answers(test: &Test) -> Vec<Answer> {
    let answer = |answer: &TestAnswer| Answer {
        line: answer.line.clone(),
        node: answer.node.clone(),
        output: answer.output.clone(),
        code: i32::from(answer.code),
        after: Duration::from_millis(answer.after),
    };
    test.answers.iter().map(answer).collect()
}

fn joins(test: &Test) -> Vec<Join> {
    let join = |join: &TestJoin| Join {
        node: join.node.clone(),
        pool: join.pool.clone(),
        version: join.version.as_ref().map(ToString::to_string),
        after: Duration::from_millis(join.after),
    };
    test.joins.iter().map(join).collect()
}

fn leaves(test: &Test) -> Vec<Leave> {
    let leave =
        |leave: &TestLeave| Leave { node: leave.node.clone(), after: Duration::from_millis(leave.after) };
    test.leaves.iter().map(leave).collect()
}

/// Returns whether a test answers everything that a step asks. Several questions are joined with `; `.
fn is_approved(asked: &str, approved: &[String]) -> bool {
    let mut rests = approved.iter().filter_map(|question| asked.strip_prefix(question.as_str()));
    rests.any(|rest| {
        rest.is_empty() || rest.strip_prefix("; ").is_some_and(|rest| is_approved(rest, approved))
    })
}

/// Returns whether a test expects a failure with this message.
fn is_expected(test: &Test, failure: &str) -> bool {
    test.expected.iter().any(|expected| match &expected.condition {
        ExpectedCondition::Failure(text) | ExpectedCondition::RunOutcome(_, ExpectedMessage::Text(text)) => {
            has_text(failure, text)
        }
        _ => false,
    })
}

/// Returns whether a message contains the expected text, whose credentials the run has masked.
fn has_text(message: &str, text: &str) -> bool {
    message.contains(text) || message.contains(&*mask(text))
}

/// Formats a failure with its step on one line.
fn describe(plan: &Plan, id: StepId, failure: &Failure) -> String {
    let parts = [failure.message.as_str(), failure.output.trim(), &*failure.hint];
    let parts: Vec<&str> = parts.into_iter().filter(|p| !p.is_empty()).collect();
    format!("{}: {}", step_name(plan, id), parts.join("; "))
}

fn step_name(plan: &Plan, id: StepId) -> String {
    let step = plan.step(id);
    let node = step.node.as_deref().map_or(String::new(), |node| format!(" on {node}"));
    format!("{}{node}", step.text)
}

impl TestRun {
    /// Records why there is no plan.
    fn refuse(&mut self, refusal: PlanRefusal) {
        self.outcome = Some(RunOutcome::Refused);
        if let PlanRefusal::Playbook(found) = &refusal {
            self.codes = found.iter().map(|d| d.code).collect();
        }
        // A mistyped finding must not satisfy `expect refused`.
        if let PlanRefusal::Usage { message, hint } = &refusal {
            self.error = Some(format!("{message}\n{hint}"));
        }
        self.messages = messages(refusal);
    }

    /// Executes the plan, if an expectation needs that and `kup run` would start it. `of_review` are the review's blockers.
    async fn execute(
        &mut self,
        test: &Test,
        planned: ProbedPlan,
        of_review: &[PlanIssue],
        cluster: &Cluster,
    ) {
        let ProbedPlan {
            mut plan,
            failed: FailedChecks { blockers, risks, .. },
            mut violations,
            session,
            view,
            ..
        } = planned;
        drop(view);

        // All values come from the test, so an expected plan does not contain their origin. A setting with its default
        // keeps it, so that the plan does not show it.
        let is_setting =
            |name: &str| test.program.params.iter().any(|param| param.is_setting && param.name == name);
        let default = ValueOrigin::Default.to_string();
        Arc::make_mut(&mut plan).origins.retain(|name, origin| *origin == default && is_setting(name));
        self.plan = Some((plan.clone(), session.inventory.clone()));

        // Find the reasons to refuse the plan: failed checks, and broken laws.
        let is_check = |(id, failure): &(_, Failure)| plan.step(*id).preflight && !failure.is_busy();
        let is_finding = |(_, failure): &(_, Failure)| test.is_playbook && !failure.findings.is_empty();
        let mut failed: Vec<_> =
            blockers.into_iter().filter(|one| is_check(one) || is_finding(one)).collect();
        failed.extend(risks.into_iter().filter(is_check));
        failed.sort_by_key(|(id, _)| *id);
        // Single steps need not be safe on a cluster: a test of `install` does not drain the node.
        violations.retain(|violation| test.is_playbook && laws::forbids_run(violation.law));

        let needs_run = test.expected.iter().any(|expected| !is_about_plan(&expected.condition));
        if !violations.is_empty() || !failed.is_empty() || !of_review.is_empty() {
            self.outcome = Some(RunOutcome::Refused);
            self.codes = violations.iter().map(|violation| violation.law.code()).collect();
            self.messages = violations.into_iter().map(|violation| violation.text).collect();
            self.messages.extend(failed.iter().map(|(id, failure)| describe(&plan, *id, failure)));
            self.messages.extend(of_review.iter().map(PlanIssue::refusal));
        } else if needs_run {
            self.run(test, &plan, session, cluster).await;
        }
    }

    /// Runs the plan with the approvals of the test, and records its events, its messages and its outcome.
    async fn run(&mut self, test: &Test, plan: &Arc<Plan>, session: Session, cluster: &Cluster) {
        let asked: Vec<&str> = plan.approvals.values().map(String::as_str).collect();
        let is_unasked = |question: &&String| !asked.iter().any(|asked| asked.contains(question.as_str()));
        // The question is probably mistyped. Without a run, no expected outcome is met, not even `paused`.
        if let Some(question) = test.approved.iter().find(is_unasked) {
            let others = if asked.is_empty() { "nothing".to_string() } else { asked.join("; ") };
            return self.messages.push(format!("no step asks `{question}`; the plan asks: {others}"));
        }

        let approvals = plan.approvals.iter().filter(|(_, asked)| is_approved(asked, &test.approved));
        let approvals = approvals.map(|(gate, _)| *gate).collect();
        let mut observers = RunObservers::start(cluster, plan, &[]);
        let mut read = |_: u64, event: &Event| self.events.push(event.clone());
        let ended =
            RehearsedBuild::default().drive(&mut observers, &session, test.seed, approvals, &mut read).await;
        self.warnings = cluster.missed_faults();
        // A cluster spec can serve many tests, so its own answers do not count.
        let own = answers(test);
        for answer in cluster.unused_answers().iter().filter(|answer| own.contains(answer)) {
            let place = answer.node.as_ref().map_or(String::new(), |node| format!(" on {node}"));
            self.warnings.push(format!(
                "the answer for `{}`{place} was never used; correct or remove it",
                answer.line
            ));
        }
        if let Some(url) = cluster.unanswered_get() {
            self.warnings.push(format!(
                "a script stopped at an unanswered request; to test the rest, add `answer \"GET {url}\" with \"BODY\"`"
            ));
        }
        if test.is_playbook {
            self.broken = observers.verdict(!matches!(ended, Ok(Outcome::Paused))).await;
        }

        // Collect the texts that an expectation can look for.
        for event in &self.events {
            match event {
                Event::AttemptFailed { step, failure, .. }
                | Event::StepFailed { step, failure, .. }
                | Event::UndoRetried { step, failure, .. }
                | Event::UndoFailed { step, failure } => self.failures.push(describe(plan, *step, failure)),
                Event::RunPaused { reason } => self.messages.push(reason.clone()),
                Event::NodesJoined { nodes } => {
                    self.messages.push(format!("{} joined during the run", nodes.join(", ")));
                }
                _ => {}
            }
        }
        self.record_failed_hooks(test);
        self.messages.extend(self.failures.iter().cloned());

        self.outcome = Some(match ended {
            Ok(Outcome::Done) => RunOutcome::Done,
            Ok(Outcome::Paused) => RunOutcome::Paused,
            Ok(Outcome::Compensated) => RunOutcome::Undone,
            Ok(Outcome::Failed) => RunOutcome::Failed,
            Err(e) => {
                self.messages.push(e.to_string());
                RunOutcome::Failed
            }
        });
    }

    /// Records the hooks that have failed, which does not stop a run.
    fn record_failed_hooks(&mut self, test: &Test) {
        let mut failed = Vec::new();
        for event in &self.events {
            if let Event::HookEnded { end: HookEnd::Failed(why), .. } = event {
                failed.push(format!("a hook failed: {why}"));
            }
        }

        let unexpected = failed
            .iter()
            .find(|failure| !is_expected(test, failure) && !failure.contains(runtime::driver::NOT_SENT))
            .cloned();
        // As the manual says, a failed hook fails only a test with HTTP answers.
        if test.answers.iter().any(|answer| is_http_request(&answer.line)) {
            self.error = unexpected;
        } else {
            self.warnings.extend(unexpected);
        }
        self.failures.extend(failed);
    }

    /// Returns the plan as text.
    fn plan_text(&self) -> Option<String> {
        self.plan.as_ref().map(|(plan, inventory)| plan::show(plan, inventory))
    }

    /// Returns the actual result if it differs from the expectation, and `None` if the expectation is met.
    pub fn mismatch(&self, expected: &Expectation) -> Option<String> {
        if !self.broken.is_empty() {
            return Some(format!("safety rule violated: {}", self.broken.join("; ")));
        }
        if self.error.is_some() {
            return self.error.clone();
        }

        match &expected.condition {
            ExpectedCondition::Plan(text, _) => match self.plan_text() {
                Some(shown) if shown.trim_end() == text.trim_end() => None,
                Some(shown) => {
                    Some(format!("the plan differs:\n{}", diff(text.trim_end(), shown.trim_end())))
                }
                None => Some(self.summary()),
            },
            ExpectedCondition::Changes(wanted) => {
                let changed = |e: &&Event| matches!(e, Event::StepDone { changed: true, .. });
                let changes = self.events.iter().filter(changed).count();
                (changes as u64 != *wanted)
                    .then(|| format!("{}; {}", count(changes, "change"), self.summary()))
            }
            ExpectedCondition::Failure(text)
                if self.failures.iter().any(|failure| has_text(failure, text)) =>
            {
                None
            }
            ExpectedCondition::Failure(_) if self.failures.is_empty() => {
                Some(format!("nothing failed; {}", self.summary()))
            }
            ExpectedCondition::Failure(_) => Some(self.failures.join("\n")),
            ExpectedCondition::RunOutcome(end, message) => {
                let has_message = match message {
                    ExpectedMessage::Anything => true,
                    ExpectedMessage::Text(text) => self.messages.iter().any(|s| has_text(s, text)),
                    ExpectedMessage::Code(_) if *end != RunOutcome::Refused => {
                        return Some(format!("only `refused` can have a code; {}", self.summary()));
                    }
                    ExpectedMessage::Code(code) => self.codes.contains(&code.as_str()),
                };
                (self.outcome != Some(*end) || !has_message).then(|| self.summary())
            }
            ExpectedCondition::Planned(steps) => self.require(steps).err(),
            ExpectedCondition::NoStep(steps, outcome) => self.unwanted_steps(steps, *outcome),
            ExpectedCondition::StepOutcome(steps, outcome) => match self.require(steps) {
                Err(no_such_step) => Some(no_such_step),
                Ok((plan, found)) => {
                    let other = found.iter().find(|id| !self.has_outcome(**id, *outcome))?;
                    let name = step_name(plan, *other);
                    let outcome = self.outcome_of(*other);
                    Some(format!("{name} {outcome}; {}", self.summary()))
                }
            },
            ExpectedCondition::Before(first, second) => self.order_violation(first, second),
        }
    }

    /// Returns the actual result if the plan has such steps, or if one of them has had this outcome.
    fn unwanted_steps(&self, steps: &StepSelector, outcome: Option<StepOutcome>) -> Option<String> {
        // If there is unexpectedly no run, the expectation would always be met.
        let has_run = !matches!(self.outcome, None | Some(RunOutcome::Refused));
        let is_known = has_run || self.expects_refusal;
        let Some((plan, _)) = &self.plan else {
            return if is_known { None } else { Some(self.summary()) };
        };

        let mut found = self.matching(steps);
        if found.is_empty() {
            return self.mistake(steps);
        }
        if let Some(outcome) = outcome {
            if !is_known {
                return Some(self.summary());
            }
            found.retain(|id| self.has_outcome(*id, outcome));
        }
        if found.is_empty() { None } else { Some(list(plan, &found)) }
    }

    /// Describes the outcome of the run.
    fn summary(&self) -> String {
        let word = match self.outcome {
            None => return self.messages.first().cloned().unwrap_or_else(|| "planned only".to_string()),
            Some(RunOutcome::Done) => "done",
            Some(RunOutcome::Paused) => "paused",
            Some(RunOutcome::Undone) => "undone",
            Some(RunOutcome::Failed) => "failed",
            Some(RunOutcome::Refused) => "refused",
        };
        let coded = self.codes.first().map_or(String::new(), |code| format!(" {code}"));
        let said = self.messages.iter().find(|said| !said.is_empty());
        format!("{word}{coded}{}", said.map_or(String::new(), |said| format!(": {said}")))
    }

    fn matching(&self, steps: &StepSelector) -> Vec<StepId> {
        let Some((plan, _)) = &self.plan else { return Vec::new() };
        plan.ids().filter(|id| is_selected(plan, *id, steps)).collect()
    }

    /// Returns the plan and its matching steps, or an error if there are none.
    fn require(&self, steps: &StepSelector) -> Result<(&Plan, Vec<StepId>), String> {
        let Some((plan, _)) = &self.plan else { return Err(self.summary()) };
        let found = self.matching(steps);
        if !found.is_empty() {
            return Ok((plan, found));
        }
        Err(self.mistake(steps).unwrap_or_else(|| match self.with_verb(&steps.verb).as_slice() {
            [] => format!("the plan has no step `{}`", steps.verb),
            alike => format!("the plan only has these similar steps: {}", list(plan, alike)),
        }))
    }

    /// Returns why a selector without a match cannot have one, if the plan or a hook has steps with its verb.
    fn mistake(&self, steps: &StepSelector) -> Option<String> {
        let (plan, inventory) = self.plan.as_ref()?;
        if self.with_verb(&steps.verb).is_empty() {
            let mut started = self.events.iter().filter_map(|event| match event {
                Event::HookStarted { fired, .. } => plan.hooks.get(fired.hook as usize),
                _ => None,
            });
            let has_verb =
                |hook: &&PlanHook| hook.steps.iter().any(|step| unnumbered(&step.action) == steps.verb);
            let hook = started.find(has_verb).filter(|_| steps.args.is_empty() && steps.node.is_none())?;
            return Some(format!("`on {}` ran it, but tests cannot see steps in hooks", hook.text));
        }
        match &steps.node {
            Some(node) if !inventory.nodes.contains_key(node) && !self.joining.contains(node) => {
                Some(format!("unknown node `{node}`"))
            }
            _ => steps.mistake.clone(),
        }
    }

    /// Returns all steps with a verb.
    fn with_verb(&self, verb: &str) -> Vec<StepId> {
        let verb = verb.to_string();
        self.matching(&StepSelector { verb, args: Vec::new(), node: None, mistake: None })
    }

    fn has_outcome(&self, id: StepId, outcome: StepOutcome) -> bool {
        self.events.iter().any(|event| match (event, outcome) {
            (Event::WorkFound { step, .. }, StepOutcome::Ran) => *step == id,
            // A step that only reads never reports a change, so it counts as run when it is done.
            (Event::StepDone { step, changed, .. }, StepOutcome::Ran) => {
                *step == id && (*changed || self.only_reads(id))
            }
            (Event::StepDone { step, changed, .. }, StepOutcome::Skipped) => {
                *step == id && !changed && !self.only_reads(id)
            }
            (Event::StepSkipped { step, .. }, StepOutcome::Skipped) => *step == id,
            (Event::StepFailed { step, .. }, StepOutcome::Failed) => *step == id,
            (Event::UndoDone { step }, StepOutcome::Undone) => *step == id,
            _ => false,
        })
    }

    fn only_reads(&self, id: StepId) -> bool {
        self.plan.as_ref().is_some_and(|(plan, _)| plan.step(id).effect == Effect::Reads)
    }

    /// Describes the outcome of a step.
    fn outcome_of(&self, id: StepId) -> &'static str {
        [
            (StepOutcome::Undone, "undone"),
            (StepOutcome::Failed, "failed"),
            (StepOutcome::Ran, "ran"),
            (StepOutcome::Skipped, "skipped"),
        ]
        .into_iter()
        .find(|(outcome, _)| self.has_outcome(id, *outcome))
        .map_or("did not start", |(_, word)| word)
    }

    /// Describes the first violation of the expected order, or why the order cannot be checked. Returns
    /// `None` if the order is correct.
    fn order_violation(&self, first: &StepSelector, second: &StepSelector) -> Option<String> {
        let (plan, first, second) = match (self.require(first), self.require(second)) {
            (Ok((plan, first)), Ok((_, second))) => (plan, first, second),
            (Err(none), _) | (_, Err(none)) => return Some(none),
        };
        let position = |is: &dyn Fn(&Event) -> bool| self.events.iter().position(is);
        let begin = |id| position(&|event| *event == Event::AttemptStarted { step: id, attempt: 1 });
        let done = |id| position(&|event| matches!(event, Event::StepDone { step, .. } if *step == id));
        // Steps that did not run are ignored.
        let has_run = |id: &StepId| {
            let is_skipped = |event: &Event| matches!(event, Event::StepSkipped { step, .. } if step == id);
            begin(*id).is_some() && (done(*id).is_some() || position(&is_skipped).is_none())
        };
        let performed = |ids: Vec<StepId>| ids.into_iter().filter(has_run).collect::<Vec<_>>();
        let (first, second) = (performed(first), performed(second));
        if first.is_empty() || second.is_empty() {
            return Some(format!("they did not run; {}", self.summary()));
        }
        let pairs = first.iter().flat_map(|a| second.iter().map(move |b| (*a, *b)));
        let mut early = pairs.filter(|(a, b)| done(*a).is_none_or(|done| Some(done) > begin(*b)));
        let (a, b) = early.next()?;
        Some(format!("{} started before {} finished", step_name(plan, b), step_name(plan, a)))
    }
}

/// Returns whether a step matches a selector: the verb, the given arguments and the node must be the same.
fn is_selected(plan: &Plan, id: StepId, steps: &StepSelector) -> bool {
    let step = plan.step(id);
    if steps.node.as_ref().is_some_and(|node| step.node.as_ref() != Some(node)) {
        return false;
    }
    if unnumbered(&step.action) == steps.verb {
        return steps.args.iter().all(|arg| has_argument(step, arg));
    }
    // The name of a task matches all steps of this task.
    let task = steps.verb.replace(' ', "-");
    let is_task = |scope: &plan::Scope| {
        // The key ends with the verb, even if the call has another `name`.
        let last = scope.key.rsplit('/').next().unwrap_or_default();
        matches!(scope.kind, plan::ScopeKind::Task(_)) && unnumbered(last) == task
    };
    steps.args.is_empty() && plan.around(step.scope).any(|id| is_task(plan.scope(id)))
}

/// Removes the number that distinguishes equal names in a plan: `wait gpus#2`.
fn unnumbered(name: &str) -> &str {
    name.split('#').next().unwrap_or(name)
}

/// Returns whether a step has an argument. Its text leaves out defaults, and a `name` replaces it.
fn has_argument(step: &Step, wanted: &SelectedArgument) -> bool {
    let is_shown = |shown: &str| {
        step.text.match_indices(shown).any(|(at, text)| {
            let rest = &step.text[at + text.len()..];
            step.text[..at].ends_with([' ', ',']) && (rest.is_empty() || rest.starts_with([' ', ',']))
        })
    };
    let is_given = match (step.args.get(&wanted.param), &wanted.value) {
        (Some(Value::List(all)), Some(Value::List(some))) if !some.is_empty() => {
            some.iter().all(|value| all.contains(value))
        }
        (given, wanted) => wanted.is_some() && given == wanted.as_ref(),
    };
    is_given || is_shown(&wanted.text)
}

fn list(plan: &Plan, ids: &[StepId]) -> String {
    const SHOWN: usize = 5;
    shortened(ids.iter().map(|id| step_name(plan, *id)), SHOWN).join(", ")
}

/// Returns the part of the test that caused an error of the simulated cluster: the first fault or node without which
/// the test does not have this error.
pub fn cause_of_error(file: &Path, test: &Test, error: &Error) -> Span {
    let is_cause = |name: &String| {
        let mut rest = test.clone();
        rest.faults.retain(|(fault, _)| fault != name);
        rest.joins.retain(|join| join.node != *name);
        rest.leaves.retain(|leave| leave.node != *name);
        rest.answers.retain(|answer| answer.node.as_ref() != Some(name));
        simulation(file, &rest).err().as_ref() != Some(error)
    };
    let faults = test.faults.iter().map(|(fault, span)| (fault, *span));
    let joins = test.joins.iter().map(|join| (&join.node, join.span));
    let leaves = test.leaves.iter().map(|leave| (&leave.node, leave.span));
    let mut parts = faults.chain(joins).chain(leaves);
    parts.find(|(name, _)| is_cause(name)).map_or(test.shape.1, |(_, span)| span)
}

/// Returns the replacement for an expected plan, with its quotes and indentation.
pub fn new_plan(run: &TestRun, expected: &Expectation) -> Option<(Span, String)> {
    let ExpectedCondition::Plan(_, span) = &expected.condition else { return None };
    // A `"""` in the plan would end the string, because such strings have no escapes.
    let plan = run.plan_text().filter(|plan| !plan.contains("\"\"\""))?;
    let line = |l: &str| if l.is_empty() { "\n".to_string() } else { format!("    {l}\n") };
    let lines: String = plan.trim_end().lines().map(line).collect();
    Some((*span, format!("\"\"\"\n{lines}  \"\"\"")))
}
