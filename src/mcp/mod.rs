//! `kup mcp`: a server for agents. It speaks the Model Context Protocol over stdin and stdout: each line is a JSON-RPC
//! message. Its tools only read.
//!
//! Since revision 2026-07-28, each request contains its version. Older clients begin with `initialize` instead, and this
//! server accepts both. Source: <https://modelcontextprotocol.io/specification/2026-07-28/basic/versioning>

pub(crate) mod tools;

use std::io::{BufRead, stdin};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use self::tools::Tools;
use crate::terminal::Console;

const VERSION: &str = "2026-07-28";
/// The versions that begin with `initialize`, the newest first.
const OLDER: [&str; 4] = ["2025-11-25", "2025-06-18", "2025-03-26", "2024-11-05"];

/// The server describes itself to the model with this text.
const INSTRUCTIONS: &str = "kup upgrades Kubernetes clusters from playbooks. These tools are read-only: \
     only the user can start, resume or approve a run. To propose a run, create a plan and give the user \
     the command with its hash.";

// The codes of JSON-RPC and of the protocol.
const NOT_JSON: i32 = -32700;
const NO_REQUEST: i32 = -32600;
const NO_METHOD: i32 = -32601;
const WRONG_PARAMS: i32 = -32602;
const OTHER_VERSION: i32 = -32022;

/// How long requests may continue after an agent has closed stdin.
const GRACE_PERIOD: Duration = Duration::from_secs(2);

/// A script sends its requests, closes stdin within this time, and then reads the answers. Its requests have no time limit.
const SCRIPT_TIME: Duration = Duration::from_millis(300);

/// Answers the messages on stdin until it is closed. Requests are answered side by side, because a plan can take minutes.
/// A cancelled request is ended, and gets no answer.
pub(crate) fn serve(console: Console, tools: &Tools) -> std::io::Result<()> {
    let closed = &OnceLock::<Instant>::new();
    let mut running: Vec<(Value, Arc<AtomicBool>)> = Vec::new();
    thread::scope(|scope| {
        let read = stdin().lock().split(b'\n').try_for_each(|line| {
            let line = line?;
            let message: Value = serde_json::from_slice(&line).unwrap_or_default();
            running.retain(|(_, cancelled)| Arc::strong_count(cancelled) > 1);
            if message["method"] == "notifications/cancelled" {
                let wanted = &message["params"]["requestId"];
                let named = running.iter().filter(|(id, _)| !id.is_null() && id == wanted);
                named.for_each(|(_, cancelled)| cancelled.store(true, Relaxed));
            }
            let cancelled = Arc::new(AtomicBool::new(false));
            running.push((message["id"].clone(), cancelled.clone()));
            let read_at = Instant::now();
            scope.spawn(move || {
                let has_left = |at: &Instant| *at > read_at + SCRIPT_TIME && at.elapsed() > GRACE_PERIOD;
                let stops = || cancelled.load(Relaxed) || closed.get().is_some_and(has_left);
                if let Some(answer) = answer(tools, &line, &stops).filter(|_| !cancelled.load(Relaxed)) {
                    console.text(&format!("{answer}\n"));
                }
            });
            Ok(())
        });
        closed.get_or_init(Instant::now);
        read
    })
}

/// Answers a message. A notification has no answer. A tool is ended as soon as `stops` returns true.
fn answer(tools: &Tools, line: &[u8], stops: &dyn Fn() -> bool) -> Option<Value> {
    if line.trim_ascii().is_empty() {
        return None;
    }
    let Ok(message) = serde_json::from_slice::<Value>(line) else {
        return Some(json!({"jsonrpc": "2.0", "error": error(NOT_JSON, "invalid JSON")}));
    };
    let id = &message["id"];
    let answered = match message["method"].as_str() {
        None => Err(error(NO_REQUEST, "missing method")),
        Some(_) if id.is_null() => return None,
        Some(method) => perform(tools, method, &message["params"], stops),
    };
    let mut answer = json!({"jsonrpc": "2.0"});
    if !id.is_null() {
        answer["id"] = id.clone();
    }
    match answered {
        Ok(result) => answer["result"] = result,
        Err(error) => answer["error"] = error,
    }
    Some(answer)
}

fn error(code: i32, message: &str) -> Value {
    json!({"code": code, "message": message})
}

/// Fails if a request has another version, or lacks what the newest revision requires.
fn check_version(method: &str, meta: &Value) -> Result<(), Value> {
    let has_capabilities = meta["io.modelcontextprotocol/clientCapabilities"].is_object();
    match meta["io.modelcontextprotocol/protocolVersion"].as_str() {
        Some(version) if version != VERSION => {
            let data = json!({"supported": [VERSION], "requested": version});
            Err(json!({"code": OTHER_VERSION, "message": "unsupported protocol version", "data": data}))
        }
        Some(_) if !has_capabilities => Err(error(WRONG_PARAMS, "`_meta` has no client capabilities")),
        None if method == "server/discover" => Err(error(WRONG_PARAMS, "`_meta` has no protocol version")),
        Some(_) | None => Ok(()),
    }
}

/// Returns the result of a request, or its error.
fn perform(tools: &Tools, method: &str, params: &Value, stops: &dyn Fn() -> bool) -> Result<Value, Value> {
    check_version(method, &params["_meta"])?;
    let server = json!({"name": "kup", "version": env!("CARGO_PKG_VERSION")});
    let mut result = match method {
        "server/discover" => json!({"supportedVersions": [VERSION]}),
        "initialize" => {
            let wanted = params["protocolVersion"].as_str();
            let version = OLDER.into_iter().find(|version| Some(*version) == wanted).unwrap_or(OLDER[0]);
            json!({"protocolVersion": version, "serverInfo": server})
        }
        "ping" => json!({}),
        "tools/list" => json!({"tools": tools::definitions()}),
        "tools/call" => {
            let name = params["name"].as_str().unwrap_or_default();
            let called = tools.call(name, &params["arguments"], stops);
            called.ok_or_else(|| error(WRONG_PARAMS, &format!("unknown tool `{name}`")))?
        }
        _ => return Err(error(NO_METHOD, &format!("unknown method `{method}`"))),
    };
    if ["server/discover", "initialize"].contains(&method) {
        result["capabilities"] = json!({"tools": {}});
        result["instructions"] = INSTRUCTIONS.into();
    }
    if ["server/discover", "tools/list"].contains(&method) {
        // The answer is always the same, so clients can keep it for an hour.
        result["ttlMs"] = 3_600_000.into();
        result["cacheScope"] = "public".into();
    }
    result["resultType"] = "complete".into();
    result["_meta"] = json!({"io.modelcontextprotocol/serverInfo": server});
    Ok(result)
}

#[cfg(test)]
mod tests {

    use super::*;

    fn ask(message: &str) -> Option<Value> {
        let tools = Tools { kup: "kup".into(), global: Vec::new(), libraries: Vec::new(), plan: Vec::new() };
        answer(&tools, message.as_bytes(), &|| false)
    }

    /// Sends a request of the newest revision.
    fn request(method: &str, version: &str) -> Value {
        let meta = json!({
            "io.modelcontextprotocol/protocolVersion": version,
            "io.modelcontextprotocol/clientCapabilities": {},
        });
        let request = json!({"jsonrpc": "2.0", "id": 7, "method": method, "params": {"_meta": meta}});
        ask(&request.to_string()).unwrap()
    }

    #[test]
    fn new_and_old_clients_learn_the_version() {
        let discovered = request("server/discover", VERSION);
        assert_eq!(
            (&discovered["id"], &discovered["result"]["supportedVersions"]),
            (&json!(7), &json!([VERSION]))
        );
        assert_eq!(discovered["result"]["resultType"], "complete");
        assert_eq!(discovered["result"]["capabilities"], json!({"tools": {}}));
        let initialized = |version: &str| {
            let params = json!({"protocolVersion": version, "capabilities": {}});
            let request = json!({"jsonrpc": "2.0", "id": "a", "method": "initialize", "params": params});
            ask(&request.to_string()).unwrap()["result"]["protocolVersion"].clone()
        };
        assert_eq!(initialized("2025-03-26"), "2025-03-26");
        assert_eq!(initialized("2099-01-01"), "2025-11-25");
        let other = request("tools/list", "2099-01-01");
        assert_eq!(other["error"]["code"], OTHER_VERSION);
        assert_eq!(other["error"]["data"], json!({"supported": [VERSION], "requested": "2099-01-01"}));
    }

    #[test]
    fn wrong_messages_get_an_error_and_notifications_no_answer() {
        let code = |message: &str| ask(message).map(|answer| answer["error"]["code"].clone());
        assert_eq!(code("{"), Some(json!(NOT_JSON)));
        assert_eq!(code("[1, 2]"), Some(json!(NO_REQUEST)));
        assert_eq!(code(r#"{"id": 1, "method": "resources/list"}"#), Some(json!(NO_METHOD)));
        assert_eq!(code(r#"{"id": 1, "method": "server/discover"}"#), Some(json!(WRONG_PARAMS)));
        let approve = r#"{"id": 1, "method": "tools/call", "params": {"name": "approve"}}"#;
        assert_eq!(code(approve), Some(json!(WRONG_PARAMS)));
        assert_eq!(code(r#"{"method": "notifications/initialized"}"#), None);
        assert_eq!(code("  "), None);
    }

    #[test]
    fn every_tool_is_listed() {
        let listed = request("tools/list", VERSION);
        assert_eq!(listed["result"]["tools"].as_array().map(Vec::len), Some(6));
        assert_eq!(ask(r#"{"id": 1, "method": "ping"}"#).unwrap()["result"]["resultType"], "complete");
    }
}
