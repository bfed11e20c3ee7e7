//! The functions that scripts can call.

use dsl::eval::parse_value;
use dsl::value::{Type, Value};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rhai::{Array, Dynamic, Engine, EvalAltResult, ImmutableString, Map};

use super::sandbox::{MAX_TEXT, Transcript};
use super::secret_placeholder::{Encoding, with_encoding};
use super::{ScriptAnswer, ScriptRequest, ScriptVerdict, value};

/// The default time until a waiting script is run again, in milliseconds.
const POLL_INTERVAL: u64 = 15_000;

type Result<T> = std::result::Result<T, Box<EvalAltResult>>;

/// Registers the functions in an engine. They communicate through `transcript`.
pub(super) fn register(engine: &mut Engine, transcript: &Transcript) {
    let t = transcript.clone();
    engine.register_fn("say", move |text: Dynamic| t.say(&value::text(&text)));
    let t = transcript.clone();
    engine.register_fn("stop", move |reason: &str| t.decide(ScriptVerdict::Stop(reason.to_string())));
    let t = transcript.clone();
    engine.register_fn("wait", move |reason: String| {
        t.decide(ScriptVerdict::Wait { reason, again: POLL_INTERVAL })
    });
    let t = transcript.clone();
    engine.register_fn("wait", move |reason: String, again: &str| {
        t.decide(ScriptVerdict::Wait { reason, again: again_after(again)? })
    });
    let t = transcript.clone();
    engine.register_fn("http_get", move |url: &str| http(&t, false, url, &Map::new(), String::new()));
    let t = transcript.clone();
    engine.register_fn("http_get", move |url: &str, headers: Map| {
        http(&t, false, url, &headers, String::new())
    });
    let t = transcript.clone();
    engine.register_fn("http_post", move |url: &str, body: Dynamic| post(&t, url, &Map::new(), &body));
    let t = transcript.clone();
    engine.register_fn("http_post", move |url: &str, body: Dynamic, headers: Map| {
        post(&t, url, &headers, &body)
    });
    let t = transcript.clone();
    engine.register_fn("kube_get", move |path: &str| -> Result<Map> {
        let map = answer(&t.ask(ScriptRequest::Kube(path.to_string()))?);
        // Without this a script would stumble over the missing `json`, and not say why it is missing.
        match exceeded_limit(&map) {
            Some(why) => Err(why.into()),
            None => Ok(map),
        }
    });
    engine.register_fn("ask", |_: Dynamic| -> Result<()> {
        // The plan must list all approvals before the run starts, and it cannot look into a script.
        Err("scripts cannot prompt for input; add `approve \"question\"` to the step or block that needs approval".into())
    });
    engine.register_fn("from_json", |text: &str| -> Result<Dynamic> { Ok(from_json(text, MAX_TEXT)?) });
    engine.register_fn("to_json", |of: Map| to_json(&of.into()));
    engine.register_fn("to_json", |of: Array| to_json(&of.into()));
    engine.register_fn("url_encode", |text: &str| -> ImmutableString {
        with_encoding(&url_encoded(text), Encoding::Url).into()
    });
}

fn again_after(text: &str) -> Result<u64> {
    match parse_value(text, &Type::Duration) {
        Ok(Value::Duration(ms)) => Ok(ms.clamp(1000, 3_600_000)),
        Ok(_) | Err(_) => {
            Err(format!("`{text}` is not a duration; for example, use `wait(\"reason\", \"30s\")`").into())
        }
    }
}

fn post(transcript: &Transcript, url: &str, headers: &Map, body: &Dynamic) -> Result<Map> {
    if let Ok(text) = body.clone().into_string() {
        return http(transcript, true, url, headers, text);
    }
    let mut headers = headers.clone();
    headers.entry("content-type".into()).or_insert_with(|| "application/json".into());
    http(transcript, true, url, &headers, to_json(body)?.to_string())
}

fn http(transcript: &Transcript, post: bool, url: &str, headers: &Map, body: String) -> Result<Map> {
    let headers = headers.iter().map(|(name, value)| (name.to_string(), value::text(value))).collect();
    let map = answer(&transcript.ask(ScriptRequest::Http { post, url: url.to_string(), headers, body })?);
    if let Some(why) = exceeded_limit(&map) {
        transcript.note_limit(why);
    }
    Ok(map)
}

fn exceeded_limit(answer: &Map) -> Option<String> {
    answer.get("error").map(value::text).filter(|error| error.starts_with(TOO_LARGE))
}

/// Converts an answer to a map with the fields `ok`, `status`, `body`, `json` and `error`.
fn answer(answer: &ScriptAnswer) -> Map {
    let ok = (200..300).contains(&answer.status);
    let body = &answer.body[..answer.body.floor_char_boundary(MAX_TEXT / 2)];
    // The body has the other half of the room.
    let json = from_json(&answer.body, MAX_TEXT / 2);
    let error = match &json {
        _ if !ok => answer.problem(),
        // A body that is not JSON is valid. JSON that is too large for a script is an error.
        Err(why) if !why.starts_with(NO_JSON) => why.clone(),
        Ok(_) | Err(_) => String::new(),
    };
    Map::from([
        ("ok".into(), ok.into()),
        ("status".into(), i64::from(answer.status).into()),
        ("json".into(), json.unwrap_or(Dynamic::UNIT)),
        ("body".into(), body.into()),
        ("error".into(), error.into()),
    ])
}

/// The beginning of the error message for text that is not JSON.
const NO_JSON: &str = "this is not JSON";

/// The beginning of the error message for JSON that a script cannot hold.
const TOO_LARGE: &str = "the JSON";

fn from_json(text: &str, longest: usize) -> std::result::Result<Dynamic, String> {
    let json = serde_json::from_str(text).map_err(|e| format!("{NO_JSON}: {e}"))?;
    value::json(&json, longest).map_err(|why| format!("{TOO_LARGE} {why}"))
}

fn to_json(of: &Dynamic) -> Result<ImmutableString> {
    let json = serde_json::to_string(of).map_err(|e| e.to_string())?;
    Ok(with_encoding(&json, Encoding::Json).into())
}

/// Encodes a text for the query of a URL.
pub(crate) fn url_encoded(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}
