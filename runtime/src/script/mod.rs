//! Runs the scripts of hooks and gates, written in rhai, in a sandbox: no files, modules, clock or random
//! numbers, and limits on everything else.
//!
//! The result of a script depends only on its variables and on the answers to its requests, so it never
//! waits. When a script makes a request, it ends. Once there is an answer, the script runs again from the
//! start with all answers so far.
//!
//! ```text
//! run(script, variables, [])          -> Wants(GET http://prometheus/..)
//! run(script, variables, [answer])    -> ScriptResult(Wait "error rate is 3 %", 30s)
//! ```

mod calls;
mod functions;
mod sandbox;
mod secret_placeholder;
mod value;

#[cfg(test)]
mod tests;

use std::thread;

use dsl::source::BadScript;
use dsl::value::Value;
use indexmap::IndexMap;

use self::calls::Calls;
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

/// The result of running a script.
#[derive(Clone, Debug, PartialEq)]
pub enum ScriptResult {
    /// The script makes a request. Its answer is added to the earlier ones for the next call.
    Wants(Demand),
    /// The script has a verdict.
    Decided {
        /// The verdict.
        verdict: Ruling,
        /// The messages that the script printed.
        said: Vec<String>,
    },
    /// The script failed because of an error or a limit. The text contains the position.
    Broken(String),
}

/// The verdict of a script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ruling {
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

impl Ruling {
    /// Changes the text.
    pub(crate) fn map(self, change: impl FnOnce(String) -> String) -> Ruling {
        match self {
            Ruling::Go(text) => Ruling::Go(change(text)),
            Ruling::Wait { reason, again } => Ruling::Wait { reason: change(reason), again },
            Ruling::Stop(reason) => Ruling::Stop(change(reason)),
        }
    }
}

/// A request of a script. Requests never change the cluster.
#[derive(Clone, Debug, PartialEq)]
pub enum Demand {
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
pub struct Reply {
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

impl Reply {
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
    on_large_stack(|| Some(Calls::of(text)?.unknown(text))).flatten().unwrap_or_default()
}

/// Returns whether a script is a gate: a script that can make the run wait or stop. If a gate fails, the run
/// does not continue.
pub fn is_gate(text: &str) -> bool {
    // In doubt it is one, because this is the safe side.
    on_large_stack(|| Calls::of(text)).flatten().is_none_or(|calls| calls.has("wait") || calls.has("stop"))
}

/// Returns whether a script sends POST requests.
pub(crate) fn posts(text: &str) -> bool {
    on_large_stack(|| Calls::of(text)).flatten().is_none_or(|calls| calls.has("http_post"))
}

/// Runs a script with its variables and the answers so far. This uses the CPU for a short time, which the
/// sandbox limits.
pub fn run(text: &str, variables: &IndexMap<String, Value>, answers: &[Reply]) -> ScriptResult {
    if answers.len() > MAX_REQUESTS {
        return ScriptResult::Broken(format!("it made more than {MAX_REQUESTS} requests"));
    }
    let transcript = Transcript::new(answers.to_vec());
    on_large_stack(|| sandbox::run(text, variables, transcript))
        .unwrap_or_else(|| ScriptResult::Broken("internal error".to_string()))
}

/// Runs a function on a thread with a large stack. Returns `None` if it panics.
fn on_large_stack<T: Send>(what: impl FnOnce() -> T + Send) -> Option<T> {
    thread::scope(|scope| {
        let thread = thread::Builder::new().name("script".to_string()).stack_size(STACK);
        thread.spawn_scoped(scope, what).ok()?.join().ok()
    })
}
