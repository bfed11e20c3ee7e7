//! The checked form of a `test`: the playbook to test, the simulated cluster, and the expectations about the
//! plan and the run. Names are resolved here, but the test is run elsewhere.

use std::sync::Arc;

use serde::Deserialize;

use crate::program::Program;
use crate::source::Sources;
use crate::span::Span;
use crate::value::{Value, Version};

/// The simulated cluster of a test that does not specify one.
pub const SHAPE: &str = "3+5@v1.33.4";

/// A test.
#[derive(Clone, Debug)]
pub struct Test {
    /// The name of the test.
    pub name: String,
    /// The position of the name in the source.
    pub span: Span,
    /// The playbook or the steps to test.
    pub program: Arc<Program>,
    /// Whether a playbook is tested. Otherwise, the test has its steps in its block.
    pub is_playbook: bool,
    /// The path of the tested file. Relative paths in it start at its folder.
    pub path: String,
    /// The texts that the program's spans refer to, if it is another playbook than the test's own file.
    pub sources: Option<Arc<Sources>>,
    /// The simulated cluster or hosts, as in `--sim`.
    pub shape: (String, Span),
    /// The seed for the random numbers of the simulation.
    pub seed: u64,
    /// The faults to inject, as in `--fault`.
    pub faults: Vec<(String, Span)>,
    /// The output of commands on the simulated nodes.
    pub answers: Vec<TestAnswer>,
    /// The questions that are answered with yes.
    pub approved: Vec<String>,
    /// The accepted findings with their reasons, as in `--accept` and `--why`.
    pub accepted: Vec<(String, String)>,
    /// The nodes that join the cluster during the run.
    pub joins: Vec<TestJoin>,
    /// The nodes that leave the cluster during the run.
    pub leaves: Vec<TestLeave>,
    /// The values file, relative to the file with the test.
    pub values: Option<String>,
    /// The parameters and their values, as in `--set`.
    pub set: Vec<(String, String)>,
    /// The expectations in source order.
    pub expected: Vec<Expectation>,
}

/// The output of a command on the simulated nodes. All times are virtual, in milliseconds since the start of the
/// simulation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TestAnswer {
    /// The command line, or the HTTP request of a script.
    pub line: String,
    /// The node, or `local`. If `None`, the answer is the same everywhere.
    pub node: Option<String>,
    /// The output.
    pub output: String,
    /// The exit code, or the HTTP status.
    pub code: u16,
    /// When the command begins to give this answer.
    pub after: u64,
}

/// Returns whether the line of an answer is an HTTP request.
pub fn is_http_request(line: &str) -> bool {
    ["http://", "https://", "GET ", "POST "].iter().any(|prefix| line.starts_with(prefix))
}

/// A node that joins the cluster during the run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TestJoin {
    /// The name of the node.
    pub node: String,
    /// The position of the name in the source.
    pub span: Span,
    /// The pool of the node. By default, kup finds it by the name of the node.
    pub pool: Option<String>,
    /// The version of its kubelet. By default, that of the pool.
    pub version: Option<Version>,
    /// When it joins.
    pub after: u64,
}

/// A node that leaves the cluster during the run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TestLeave {
    /// The name of the node.
    pub node: String,
    /// The position of the name in the source.
    pub span: Span,
    /// When it leaves.
    pub after: u64,
}

/// An expectation with its position and text.
#[derive(Clone, Debug)]
pub struct Expectation {
    /// The condition to check.
    pub condition: ExpectedCondition,
    /// The position in the source.
    pub span: Span,
    /// The expectation as written, on one line.
    pub text: String,
}

/// The condition of an expectation.
#[derive(Clone, Debug, PartialEq)]
pub enum ExpectedCondition {
    /// The plan is equal to this text. The span covers the text with its quotes.
    Plan(String, Span),
    /// This number of steps made changes.
    Changes(u64),
    /// An attempt failed, and its message or output contains this text.
    Failure(String),
    /// The run ended in this way.
    RunOutcome(RunOutcome, ExpectedMessage),
    /// The plan contains a matching step.
    Planned(StepSelector),
    /// The plan has no matching step, or no matching step had this outcome.
    NoStep(StepSelector, Option<StepOutcome>),
    /// The plan has a matching step, and all matching steps had this outcome.
    StepOutcome(StepSelector, StepOutcome),
    /// All steps that match the first selector were done before any step that matches the second one started.
    Before(StepSelector, StepSelector),
}

/// The outcome of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunOutcome {
    /// All steps are done.
    Done,
    /// The run is paused and can be resumed.
    Paused,
    /// The run failed and was rolled back.
    Undone,
    /// The run failed, and some of its changes are still in place.
    Failed,
    /// The run did not start, because of a failed check, a law or an error in the playbook.
    Refused,
}

/// The message that is expected at the end of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExpectedMessage {
    /// Any message.
    Anything,
    /// A message that contains this text.
    Text(String),
    /// A diagnostic with this code.
    Code(String),
}

/// Selects steps of a plan: a verb, some of its arguments, and optionally a node.
#[derive(Clone, Debug, PartialEq)]
pub struct StepSelector {
    /// The verb.
    pub verb: String,
    /// The arguments.
    pub args: Vec<SelectedArgument>,
    /// The node.
    pub node: Option<String>,
    /// Why no step has these arguments or this node, if the verb already shows that.
    pub mistake: Option<String>,
}

/// An argument of a selected step.
#[derive(Clone, Debug, PartialEq)]
pub struct SelectedArgument {
    /// The name of the parameter.
    pub param: String,
    /// The value, or `None` if it may be a text that was copied from a plan.
    pub value: Option<Value>,
    /// The argument as in the text of a step.
    pub text: String,
}

/// The outcome of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepOutcome {
    /// The step ran.
    Ran,
    /// The step did not run, because its work was already done or not needed.
    Skipped,
    /// The step failed after all its retries.
    Failed,
    /// The change of the step was undone.
    Undone,
}
