//! Runs the scripts of hooks and gates, written in rhai, in a sandbox: no files, modules, clock or random
//! numbers, and limits on everything else.
//!
//! The result of a script depends only on its variables and on the answers to its requests, so it never
//! waits. When a script makes a request, it ends. Once there is an answer, the script runs again from the
//! start with all answers so far.
//!
//! ```text
//! run(script, variables, [])          -> Wants(GET http://prometheus/..)
//! run(script, variables, [answer])    -> Decided(Wait "error rate is 3 %", 30s)
//! ```

mod calls;
mod compare;
mod compare_strings;
mod functions;
mod rewrite;
mod sandbox;
mod secret_placeholder;
mod value;

#[cfg(test)]
mod tests;

use std::thread;

use dsl::source::BadScript;
use dsl::value::Value;
use engine::plan::Plan;
use indexmap::IndexMap;

use self::calls::FunctionCalls;
pub(crate) use self::functions::url_encoded;
use self::sandbox::Transcript;
pub use self::secret_placeholder::{Placeholders, masked};

/// The maximum number of requests of a script.
const MAX_REQUESTS: usize = 32;

/// The stack size of a script's thread. Dropping a map with the maximum nesting depth needs about 16 KiB per
/// level. The system only provides the memory that is actually used.
const STACK: usize = 512 << 20;

/// The variables of every script, in addition to the parameters of its task.
pub const NAMES: [&str; 9] =
    ["run", "params", "stage", "node", "step", "attempt", "event", "reason", "output"];

/// The text of a script, and where it is written.
#[derive(Clone, Debug)]
pub struct ScriptSource {
    /// The text between the quotes.
    pub text: String,
    /// The file and the first line, such as `gates.kup:4`.
    pub place: Option<String>,
}

impl ScriptSource {
    /// Returns the script of an action, or `None` for a native verb.
    pub(crate) fn of(plan: &Plan, action: &str) -> Option<ScriptSource> {
        let text = plan.scripts.get(action)?.clone();
        Some(ScriptSource { text, place: plan.script_places.get(action).cloned() })
    }

    /// Names a line of the script by its place in the file.
    fn line(&self, line: usize) -> String {
        let in_file = self.place.as_ref().and_then(|place| {
            let (file, first) = place.rsplit_once(':')?;
            Some(format!("{file}:{}", first.parse::<usize>().ok()? + line - 1))
        });
        in_file.unwrap_or_else(|| format!("line {line}"))
    }
}

/// The result of running a script.
#[derive(Clone, Debug, PartialEq)]
pub enum ScriptResult {
    /// The script makes a request. Its answer is added to the earlier ones for the next call.
    Wants(ScriptRequest),
    /// The script has a verdict.
    Decided(ScriptVerdict),
    /// The script failed because of an error or a limit. The text contains the position.
    Broken(String),
}

/// The verdict of a script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScriptVerdict {
    /// The run may continue. The text is a message and may be empty.
    Go(String),
    /// The run must wait.
    Wait {
        /// The reason for waiting.
        reason: String,
        /// The time until the script should run again, in milliseconds.
        again: u64,
    },
    /// The run must stop, for this reason.
    Stop(String),
}

impl ScriptVerdict {
    /// Changes the text.
    pub(crate) fn map(self, change: impl FnOnce(String) -> String) -> ScriptVerdict {
        match self {
            ScriptVerdict::Go(text) => ScriptVerdict::Go(change(text)),
            ScriptVerdict::Wait { reason, again } => ScriptVerdict::Wait { reason: change(reason), again },
            ScriptVerdict::Stop(reason) => ScriptVerdict::Stop(change(reason)),
        }
    }
}

/// A request of a script. Requests never change the cluster.
#[derive(Clone, Debug, PartialEq)]
pub enum ScriptRequest {
    /// An HTTP request.
    Http {
        /// Whether the request is a POST instead of a GET.
        post: bool,
        /// The URL.
        url: String,
        /// The names and values of the headers.
        headers: Vec<(String, String)>,
        /// The body of the request.
        body: String,
    },
    /// Reads a path of the API server.
    Kube(String),
}

/// The answer to a request.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ScriptAnswer {
    /// The HTTP status, or 0 if there was no answer.
    pub status: u16,
    /// The body. It is truncated if it is too long.
    pub body: String,
    /// The target of a redirect.
    pub location: String,
    /// The header `Retry-After`.
    pub retry_after: String,
    /// The reason why there was no answer.
    pub error: String,
}

impl ScriptAnswer {
    /// Returns why the request has failed.
    pub(crate) fn problem(&self) -> String {
        if self.error.is_empty() { format!("HTTP status {}", self.status) } else { self.error.clone() }
    }
}

/// Checks a script without running it. It may use the variables `names` and [`NAMES`].
pub fn check(text: &str, names: &[&str]) -> Result<(), BadScript> {
    // The parser recurses as deeply as the text nests.
    let whole = || sandbox::parse(text, names).map(drop);
    on_large_stack(whole)
        .unwrap_or_else(|| Err(BadScript { at: 0, message: "it cannot be parsed".to_string() }))
}

/// Returns the calls of functions that do not exist. [`check`] reports a script that cannot be parsed.
pub fn unknown_functions(text: &str) -> Vec<BadScript> {
    on_large_stack(|| Some(FunctionCalls::of(text)?.unknown(text))).flatten().unwrap_or_default()
}

/// Returns whether a script is a gate: a script that can make the run wait or stop, by a call or by the result `false`.
pub fn is_gate(text: &str) -> bool {
    waits_or_stops(text) || on_large_stack(|| calls::returns_condition(text)).unwrap_or(true)
}

/// Returns whether a script calls `wait` or `stop`.
pub(crate) fn waits_or_stops(text: &str) -> bool {
    // In doubt it does, because this is the safe side.
    on_large_stack(|| FunctionCalls::of(text))
        .flatten()
        .is_none_or(|calls| calls.has("wait") || calls.has("stop"))
}

/// Returns whether a script sends POST requests.
pub(crate) fn posts(text: &str) -> bool {
    on_large_stack(|| FunctionCalls::of(text)).flatten().is_none_or(|calls| calls.has("http_post"))
}

/// Returns whether a script sends POST requests, makes no other request, and reads no JSON from a response.
pub(crate) fn only_posts(text: &str) -> bool {
    let calls = on_large_stack(|| FunctionCalls::of(text)).flatten();
    let reads = |calls: &FunctionCalls| {
        text.contains(".json") || ["http_get", "kube_get", "from_json"].iter().any(|name| calls.has(name))
    };
    calls.is_some_and(|calls| calls.has("http_post") && !reads(&calls))
}

/// Runs a script with its variables and the answers so far. Also returns the messages that it printed. This uses the CPU for a
/// short time, which the sandbox limits.
pub fn run(
    source: &ScriptSource,
    variables: &IndexMap<String, Value>,
    answers: &[ScriptAnswer],
) -> (ScriptResult, Vec<String>) {
    let transcript = Transcript::new(answers.to_vec());
    let result = on_large_stack(|| sandbox::run(source, variables, &[], &transcript));
    (result.unwrap_or_else(|| ScriptResult::Broken("internal error".to_string())), transcript.messages())
}

/// Returns the error with which a script fails before it makes a request or reads one of the `unknown` variables.
pub(crate) fn certain_error(
    source: &ScriptSource,
    variables: &IndexMap<String, Value>,
    unknown: &[&str],
) -> Option<String> {
    let transcript = Transcript::new(Vec::new());
    match on_large_stack(|| sandbox::run(source, variables, unknown, &transcript))? {
        ScriptResult::Broken(why) => Some(with_messages(why, &transcript.messages())),
        ScriptResult::Wants(_) | ScriptResult::Decided(_) => None,
    }
}

/// Adds the messages of a failed script to its error. Hooks report only this text.
pub(crate) fn with_messages(error: String, said: &[String]) -> String {
    if said.is_empty() { error } else { format!("{error}; it printed: {}", said.join("; ")) }
}

/// Runs a function on a thread with a large stack. Returns `None` if it panics.
fn on_large_stack<T: Send>(what: impl FnOnce() -> T + Send) -> Option<T> {
    thread::scope(|scope| {
        let thread = thread::Builder::new().name("script".to_string()).stack_size(STACK);
        thread.spawn_scoped(scope, what).ok()?.join().ok()
    })
}
