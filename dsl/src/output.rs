//! Parses the output of a step as the type that its `let` declares.

use serde_json::Value as Json;

use crate::given_value::parse_value;
use crate::printed::printable;
use crate::value::{Type, Value};

/// How many characters of a wrong value an error quotes. The failure shows the output itself.
const QUOTED: usize = 60;

/// Parses output. A record or a list is JSON, and a list of plain values can also have one item per line.
pub fn parse_output(output: &str, ty: &Type) -> Result<Value, String> {
    let printed = output.split('\t').map(printable).collect::<Vec<_>>().join("\t");
    let text = printed.trim_start_matches('\u{feff}').trim();
    let json = || serde_json::from_str::<Json>(text).map_err(|error| format!("invalid JSON: {error}"));

    match ty {
        Type::Optional(_) if matches!(text, "" | "null") => Ok(Value::None),
        Type::Optional(of) => parse_output(output, of),
        Type::Record(_) => from_json(&json()?, ty),
        Type::List(of) if matches!(of.bare(), Type::List(_) | Type::Record(_)) => from_json(&json()?, ty),
        Type::List(_) | Type::Nodes if looks_like_json(text) => from_json(&json()?, ty),
        Type::List(_) | Type::Nodes => {
            let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
            from_json(&lines.collect(), ty)
        }
        _ => plain(text, ty),
    }
}

/// Returns some value of a type, for a rehearsal that has no real output.
pub fn sample(ty: &Type) -> Value {
    parse_value(&ty.example(), ty).unwrap_or(Value::None)
}

/// A line such as `[::1]:80` is no JSON, but JSON that was cut off must not pass as lines.
fn looks_like_json(text: &str) -> bool {
    let first_item = text.strip_prefix('[').map(str::trim_start);
    text.starts_with('{')
        || first_item
            .is_some_and(|rest| rest.starts_with(['"', '{']) || serde_json::from_str::<Json>(text).is_ok())
}

fn from_json(json: &Json, ty: &Type) -> Result<Value, String> {
    match (ty, json) {
        (Type::Optional(_), Json::Null) => Ok(Value::None),
        (Type::Optional(of), json) => from_json(json, of),
        (Type::Record(fields), Json::Object(object)) => {
            let field = |(name, ty): &(String, Type)| match (object.get(name), ty) {
                (None, Type::Optional(_)) => Ok((name.clone(), Value::None)),
                (None, _) => Err(format!("missing field `{name}`")),
                (Some(json), _) => {
                    Ok((name.clone(), from_json(json, ty).map_err(|why| format!("`{name}`: {why}"))?))
                }
            };
            fields.iter().map(field).collect::<Result<_, _>>().map(Value::Record)
        }
        (Type::List(of), Json::Array(items)) => list(items, of).map(Value::List),
        (Type::Nodes, Json::Array(items)) => {
            Ok(Value::Nodes(list(items, &Type::Node)?.iter().map(Value::to_string).collect()))
        }
        (Type::Record(_) | Type::List(_) | Type::Nodes, _)
        | (_, Json::Null | Json::Array(_) | Json::Object(_)) => Err(mismatch(&json.to_string(), ty)),
        (_, Json::String(text)) => plain(text, ty),
        (_, Json::Bool(_) | Json::Number(_)) => plain(&json.to_string(), ty),
    }
}

fn list(items: &[Json], of: &Type) -> Result<Vec<Value>, String> {
    let item =
        |(number, item): (usize, &Json)| from_json(item, of).map_err(|why| format!("item {number}: {why}"));
    (1..).zip(items).map(item).collect()
}

fn plain(text: &str, ty: &Type) -> Result<Value, String> {
    // Kubernetes writes `True` and `16Gi`.
    let spelled = match ty {
        Type::Bool => text.to_lowercase(),
        Type::Size if text.ends_with('i') => format!("{text}B"),
        _ => text.to_string(),
    };
    parse_value(&spelled, ty).map_err(|_| mismatch(text, ty))
}

fn mismatch(text: &str, ty: &Type) -> String {
    let start: String = text.chars().take(QUOTED).collect();
    let rest = if start.len() < text.len() { "..." } else { "" };
    let found = if text.is_empty() {
        "nothing".to_string()
    } else {
        format!("`{}{rest}`", start.replace('\n', "\\n"))
    };
    format!("expected {}, found {found}", ty.describe())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_is_parsed_or_its_first_mismatch_is_named() {
        let list = |of| Type::List(Box::new(of));
        let note = Type::Optional(Box::new(Type::Text));
        let app = Type::Record(vec![("version".to_string(), Type::Version), ("note".to_string(), note)]);
        for (ty, output, expected) in [
            (Type::Number, " 09\r\n", Ok("9")),
            (Type::Bool, "False", Ok("false")),
            (Type::Size, "16Gi", Ok("16GiB")),
            (Type::Number, "", Err("expected a number, found nothing")),
            (Type::Number, "1\n2\n", Err("expected a number, found `1\\n2`")),
            (Type::Bool, "\u{1b}[32mtrue\u{1b}[0m", Ok("true")),
            (Type::Optional(Box::new(Type::Number)), "\n", Ok("none")),
            (list(Type::Text), "a b\r\n\n c, d \n", Ok("a b, c, d")),
            (list(Type::Text), "[::1]:80\n", Ok("[::1]:80")),
            (list(Type::Text), "", Ok("")),
            (
                list(Type::Text),
                "[\n\t\"a\",",
                Err("invalid JSON: EOF while parsing a value at line 2 column 5"),
            ),
            (list(Type::Text), "{\"items\": []}", Err("expected a list of `string`, found `{\"items\":[]}`")),
            (list(Type::Number), "[1, \"2\"]", Ok("1, 2")),
            (list(Type::Number), "1\nx", Err("item 2: expected a number, found `x`")),
            (Type::Nodes, "w1\nw2\n", Ok("w1, w2")),
            (app.clone(), r#"{"more": 1, "version": "1.9.3"}"#, Ok("{version: v1.9.3, note: none}")),
            (app.clone(), r#"{"version": null}"#, Err("`version`: expected a version, found `null`")),
            (list(app), "[{}]", Err("item 1: missing field `version`")),
        ] {
            let parsed = parse_output(output, &ty);
            assert!(parsed.iter().all(|value| ty.holds(value)) && ty.holds(&sample(&ty)), "{ty}");
            let shown = parsed.map(|value| value.to_string());
            assert_eq!(shown.as_deref().map_err(String::as_str), expected, "{output:?}");
        }
    }
}
