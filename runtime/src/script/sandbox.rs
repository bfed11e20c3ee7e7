//! The sandbox of scripts: it limits what a script can do and how much, and turns its result into a verdict.
//!
//! Even within rhai's documented limits, a script can crash the process by nesting a value deeper than the
//! stack. So the number of elements of arrays and maps is limited, which also limits their depth, closures
//! and `curry` are disabled, and scripts run on a separate thread. Each known attack has a test.

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use dsl::source::BadScript;
use dsl::value::Value;
use indexmap::IndexMap;
use rhai::packages::{Package, StandardPackage};
use rhai::{AST, Dynamic, Engine, EvalAltResult, Module, ParseError, Position, Scope, Shared};

use super::{
    MAX_REQUESTS, NAMES, ScriptAnswer, ScriptRequest, ScriptResult, ScriptSource, ScriptVerdict, compare,
    functions, rewrite, value,
};

/// The maximum length of a text, in bytes.
pub(super) const MAX_TEXT: usize = 64 << 10;
/// The maximum number of elements of an array or a map, including nested ones. It also limits how deeply
/// values can nest, and the stack of the script's thread is large enough for this depth.
pub(super) const MAX_ELEMENTS: usize = 20_000;
/// The maximum number of operations: about 60 ms in a debug build. Waiting for answers does not count.
const MAX_OPERATIONS: u64 = 100_000;
/// A time limit for the few slow operations. The limit that normally applies is the number of operations.
/// This one is so generous that a busy host does not change the result of a script.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of messages of a script.
const MAX_MESSAGES: usize = 100;

/// Creating this package again for each script would take most of the script's time.
static STANDARD: LazyLock<Shared<Module>> = LazyLock::new(|| StandardPackage::new().as_shared_module());

/// The requests and messages of a script so far.
#[derive(Clone)]
pub(super) struct Transcript(Arc<Mutex<TranscriptEntries>>);

struct TranscriptEntries {
    answers: std::vec::IntoIter<ScriptAnswer>,
    requests: usize,
    wants: Option<ScriptRequest>,
    verdict: Option<ScriptVerdict>,
    said: Vec<String>,
    /// The limit that a response has exceeded.
    exceeded: Option<String>,
}

impl Transcript {
    pub(super) fn new(answers: Vec<ScriptAnswer>) -> Transcript {
        let entries = TranscriptEntries {
            answers: answers.into_iter(),
            requests: 0,
            wants: None,
            verdict: None,
            said: Vec::new(),
            exceeded: None,
        };
        Transcript(Arc::new(Mutex::new(entries)))
    }

    /// Returns the answer to a request. If there is none yet, the script ends here with the request.
    pub(super) fn ask(&self, request: ScriptRequest) -> Result<ScriptAnswer, Box<EvalAltResult>> {
        let mut entries = self.entries();
        entries.requests += 1;
        if entries.requests > MAX_REQUESTS {
            return Err(ended());
        }
        entries.answers.next().ok_or_else(|| {
            entries.wants = Some(request);
            ended()
        })
    }

    /// Ends the script with a verdict.
    pub(super) fn decide(&self, verdict: ScriptVerdict) -> Result<(), Box<EvalAltResult>> {
        self.entries().verdict = Some(verdict);
        Err(ended())
    }

    /// Records a message of the script.
    pub(super) fn say(&self, text: &str) {
        let mut entries = self.entries();
        if entries.said.len() < MAX_MESSAGES {
            entries.said.push(text.to_string());
        }
    }

    /// Takes the messages of the script.
    pub(super) fn messages(&self) -> Vec<String> {
        std::mem::take(&mut self.entries().said)
    }

    /// Records that a response has no `json` because of a limit. The script may still succeed without it.
    pub(super) fn note_limit(&self, why: String) {
        self.entries().exceeded = Some(why);
    }

    fn entries(&self) -> MutexGuard<'_, TranscriptEntries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the error that ends a script. Scripts cannot catch it.
fn ended() -> Box<EvalAltResult> {
    Box::new(EvalAltResult::ErrorTerminated(Dynamic::UNIT, Position::NONE))
}

/// Creates an engine that can only compute and use the functions of `transcript`.
pub(super) fn engine(transcript: &Transcript) -> Engine {
    let mut engine = Engine::new_raw();
    engine.register_global_module(STANDARD.clone());
    // `eval` would hide code from the check. The other two can create values that nest without a limit.
    for word in ["eval", "Fn", "curry"] {
        engine.disable_symbol(word);
    }
    engine
        .set_max_operations(MAX_OPERATIONS)
        .set_max_call_levels(24)
        .set_max_expr_depths(48, 24)
        .set_max_string_size(MAX_TEXT)
        .set_max_array_size(MAX_ELEMENTS)
        .set_max_map_size(MAX_ELEMENTS)
        .set_max_variables(256)
        .set_max_functions(64)
        .set_fail_on_invalid_map_property(true)
        .set_strict_variables(true);
    // rhai's `sleep` blocks the thread but counts as only one operation.
    engine.register_fn("sleep", |_: i64| -> Result<(), Box<EvalAltResult>> { Err(no_sleep()) });
    engine.register_fn("sleep", |_: f64| -> Result<(), Box<EvalAltResult>> { Err(no_sleep()) });
    functions::register(&mut engine, transcript);
    compare::register(&mut engine);
    engine
}

fn no_sleep() -> Box<EvalAltResult> {
    "scripts cannot sleep; use `wait(\"reason\", \"30s\")`".into()
}

/// Parses a script that may use the variables `names`.
pub(super) fn parse(text: &str, names: &[&str]) -> Result<AST, BadScript> {
    let all: BTreeSet<&str> = names.iter().copied().chain(NAMES).collect();
    let scope: Scope = all.into_iter().map(|name| (name, Dynamic::UNIT)).collect();
    let transcript = Transcript::new(Vec::new());
    engine(&transcript).compile_with_scope(&scope, text).map_err(|error| bad_script(text, &error))
}

fn bad_script(text: &str, error: &ParseError) -> BadScript {
    let message = error.err_type().to_string();
    let mut chars = message.chars();
    let message = chars.next().map_or(String::new(), |c| c.to_lowercase().chain(chars).collect());
    BadScript { at: byte(text, error.position()), message }
}

/// Returns the byte offset of a position. Positions count lines and characters from 1.
pub(super) fn byte(text: &str, position: Position) -> usize {
    let Some(line) = position.line() else { return text.len() };
    let start: usize = text.split_inclusive('\n').take(line - 1).map(str::len).sum();
    let column = position.position().unwrap_or(1).max(1);
    let within = text[start.min(text.len())..].char_indices().nth(column - 1);
    within.map_or(text.len(), |(i, _)| start + i)
}

/// Runs a script in the sandbox. It ends without a result if it reads an `unknown` variable.
pub(super) fn run(
    source: &ScriptSource,
    variables: &IndexMap<String, Value>,
    unknown: &[&str],
    transcript: &Transcript,
) -> ScriptResult {
    let mut engine = engine(transcript);
    let text = rewrite::rewritten(&source.text, &mut engine);
    let began = Instant::now();
    engine.on_progress(move |_| (began.elapsed() > TIMEOUT).then_some(Dynamic::UNIT));
    let print = transcript.clone();
    engine.on_print(move |text| print.say(text));
    let debug = transcript.clone();
    engine.on_debug(move |text, _, _| debug.say(text));
    if !unknown.is_empty() {
        let unknown = Vec::from_iter(unknown.iter().map(|name| name.to_string()));
        let transcript = transcript.clone();
        engine.on_var(move |name, _, _| {
            if unknown.iter().any(|known| known == name) {
                transcript.decide(ScriptVerdict::Go(String::new()))?;
            }
            Ok(None)
        });
    }

    let mut scope: Scope = NAMES.into_iter().map(|name| (name, Dynamic::UNIT)).collect();
    for (name, seen) in variables {
        match value::dynamic(seen) {
            Ok(seen) => scope.set_or_push(name.as_str(), seen),
            Err(why) => return ScriptResult::Broken(format!("`{name}` {why}")),
        };
    }
    let result = match engine.compile_with_scope(&scope, &text) {
        Ok(ast) => engine.eval_ast_with_scope::<Dynamic>(&mut scope, &ast),
        Err(error) => return ScriptResult::Broken(format!("it cannot be parsed: {error}")),
    };
    let result = result.map(|last| value::text(&last));
    let mut entries = transcript.entries();
    if let Some(request) = entries.wants.take() {
        return ScriptResult::Wants(request);
    }
    match (entries.verdict.take(), result) {
        (Some(verdict), _) => ScriptResult::Decided(verdict),
        (None, Ok(last)) => ScriptResult::Decided(ScriptVerdict::Go(last)),
        (None, Err(error)) => {
            let why = broken(&error, source, began.elapsed(), entries.requests);
            ScriptResult::Broken(match &entries.exceeded {
                Some(limit) => format!("{limit} (then: {why})"),
                None => why,
            })
        }
    }
}

/// Returns the reason why a script failed.
fn broken(error: &EvalAltResult, source: &ScriptSource, took: Duration, requests: usize) -> String {
    // An error inside a function has its own line, and that of each call around it.
    let inner = error.unwrap_inner();
    let line = inner.position().line().or(error.position().line());
    let why = match inner {
        EvalAltResult::ErrorTerminated(..) if requests > MAX_REQUESTS => {
            format!("it made more than {MAX_REQUESTS} requests")
        }
        EvalAltResult::ErrorTerminated(..) => {
            format!("it took longer than {}", Value::Duration(took.as_millis() as u64))
        }
        EvalAltResult::ErrorTooManyOperations(_) => format!("it took more than {MAX_OPERATIONS} operations"),
        EvalAltResult::ErrorStackOverflow(_) => "its function calls are nested too deeply".to_string(),
        EvalAltResult::ErrorDataTooLarge(..) => {
            format!(
                "a value is too large: the limit is {} KiB of text and {MAX_ELEMENTS} elements",
                MAX_TEXT >> 10
            )
        }
        EvalAltResult::ErrorRuntime(thrown, _) => value::text(thrown),
        other => {
            let text = other.to_string();
            text.strip_suffix(&format!(" ({})", other.position())).unwrap_or(&text).to_string()
        }
    };
    format!("{why:.1000} at {}", source.line(line.unwrap_or(1)))
}
