//! Reads the values that are given on the command line or in a values file, according to their types.

use indexmap::IndexMap;

use crate::ast;
use crate::messages::name_list;
use crate::parse::parse_expr;
use crate::quantity::quantity;
use crate::span::Span;
use crate::value::{Batch, BatchSize, Secret, Type, Value};
use crate::written::{self, WantedVersion};

/// Parses the value of a parameter from text without quotes, as in `--set NAME=TEXT`. The error message
/// describes the expected type and shows an example.
pub fn parse_value(text: &str, ty: &Type) -> Result<Value, String> {
    let trimmed = text.trim();
    let wrong_type = || expected(text, ty, &plain(ty));
    let items = |list: &str| items(list).map_err(|why| format!("`{text}` {why}"));
    let invalid =
        |why: &str| format!("`{text}` {why}; expected {}, for example `{}`", ty.describe(), plain(ty));
    let literal = || match quantity(trimmed) {
        _ if !trimmed.starts_with(|c: char| c.is_ascii_digit()) => Err(wrong_type()),
        Ok(value) if ty.holds(&value) => Ok(value),
        Ok(_) => Err(wrong_type()),
        Err(why) => Err(invalid(&why)),
    };

    match ty {
        Type::Bool => trimmed.parse().map(Value::Bool).map_err(|_| wrong_type()),
        // Values files can contain negative numbers.
        Type::Number => match trimmed.strip_prefix('-').map(quantity) {
            Some(Ok(Value::Number(n))) => Ok(Value::Number(-n)),
            _ => literal(),
        },
        Type::Duration => written::duration(trimmed).map(Value::Duration).map_err(|why| {
            let is_near = trimmed.starts_with(|c: char| c.is_ascii_digit()) && quantity(trimmed).is_err();
            if is_near { invalid(why) } else { wrong_type() }
        }),
        Type::Share | Type::Size => literal(),
        Type::Text => Ok(Value::Text(text.to_string())),
        Type::Path if trimmed.is_empty() => Err(wrong_type()),
        Type::Path if unquoted(trimmed).is_some() => {
            Err(format!("the quotes in `{text}` would be part of the path; remove them"))
        }
        Type::Path => Ok(Value::Path(text.to_string())),
        Type::Version => written::version(text).map(Value::Version).map_err(|_| wrong_type()),
        Type::Minor => {
            WantedVersion::read(text).map(|release| Value::Minor(release.minor())).map_err(|_| wrong_type())
        }
        Type::Batch => parse_batch(text, &items(trimmed)?),
        Type::Word(words) if words.iter().any(|word| word == trimmed) => Ok(Value::Word(trimmed.to_string())),
        Type::Word(words) => {
            let near = crate::nearest(trimmed, words.iter().map(String::as_str));
            let hint = near.map_or_else(String::new, |n| format!("; did you mean `{n}`?"));
            Err(format!("expected {}, found `{text}`{hint}", ty.describe()))
        }
        Type::Node if trimmed.is_empty() => Err(wrong_type()),
        Type::Node => Ok(Value::Node(trimmed.to_string())),
        // This is probably an empty variable of a shell, and the playbook would do nothing.
        Type::Nodes if trimmed.is_empty() => {
            Err("the set is empty; list node names, or write `[]` for no nodes".to_string())
        }
        // A file can have each node on its own line.
        Type::Nodes => items(&trimmed.replace('\n', ",")).map(Value::Nodes),
        Type::List(of) if !is_nested(of, trimmed) => {
            items(trimmed)?.iter().map(|t| parse_value(t, of)).collect::<Result<_, _>>().map(Value::List)
        }
        Type::Optional(_) if matches!(trimmed, "" | "none") => Ok(Value::None),
        Type::Optional(of) => parse_value(text, of),
        Type::List(_) | Type::Record(_) => parse_nested(text, ty),
        Type::Secret => Secret::parse(trimmed).map(Value::Secret),
    }
}

/// Returns whether the items of a written list have parts of their own, so that commas do not separate them.
fn is_nested(item: &Type, list: &str) -> bool {
    match item {
        Type::Record(_) => true,
        Type::List(_) => list.starts_with("[["),
        _ => false,
    }
}

/// Describes a text that does not have the expected type.
fn expected(text: &str, ty: &Type, example: &str) -> String {
    format!("expected {}, found `{text}`; try a value such as `{example}`", ty.describe())
}

fn parse_batch(text: &str, items: &[String]) -> Result<Value, String> {
    let size = |text: &String| BatchSize::from_value(&quantity(text).ok()?);
    match items.iter().map(size).collect::<Option<Vec<_>>>() {
        Some(sizes) if !sizes.is_empty() => Ok(Value::Batch(Batch(sizes))),
        _ => {
            Err(format!("expected a batch, found `{text}`; try a value such as `3`, `10%` or `[1, 5, 20%]`"))
        }
    }
}

/// Parses a record or a nested list, which has the syntax of a playbook.
fn parse_nested(text: &str, ty: &Type) -> Result<Value, String> {
    let trimmed = text.trim();
    let is_meant = |written: &ast::Expr| match written.kind {
        ast::ExprKind::List(_) => matches!(ty, Type::List(_)),
        ast::ExprKind::Record(_) => matches!(ty, Type::Record(_)),
        _ => false,
    };
    match parse_expr(trimmed).filter(is_meant) {
        Some(written) => read_written(trimmed, &written, ty),
        // The example has quotes, because they are needed between brackets.
        None => Err(expected(text, ty, &ty.example())),
    }
}

/// Splits a list such as `a, b`, `[a, b]` or `["a, b", 'c']`. Items can be quoted as in a playbook, and a
/// quoted item can contain commas. The error message continues a sentence that starts with the text itself.
fn items(text: &str) -> Result<Vec<String>, &'static str> {
    let mut rest = match text.strip_prefix('[') {
        Some(inner) => inner.strip_suffix(']').ok_or("has an unclosed `[`")?,
        None => text,
    };

    let mut items = Vec::new();
    loop {
        // An item ends with its closing quote, or else at the next comma.
        rest = rest.trim_start();
        let quote = rest.chars().next().filter(|c| matches!(c, '"' | '\''));
        let end = match quote {
            Some(quote) => closing(rest, quote).ok_or("has an unclosed quote")?,
            None => rest.find(',').unwrap_or(rest.len()),
        };
        let (item, tail) = rest.split_at(end);
        let tail = tail.trim_start();

        match quote {
            Some(_) => items.push(unquoted(item).ok_or("has invalid quoting")?),
            None if item.trim().is_empty() => {}
            None => items.push(item.trim().to_string()),
        }

        match tail.strip_prefix(',') {
            Some(tail) => rest = tail,
            None if tail.is_empty() => return Ok(items),
            None => return Err("has text after a closing quote; separate items with commas"),
        }
    }
}

/// Returns the offset after the quote that closes the quote at the start of the text.
fn closing(text: &str, quote: char) -> Option<usize> {
    let mut is_escaped = false;
    text.char_indices().skip(1).find_map(|(at, c)| {
        let closes = c == quote && !is_escaped;
        is_escaped = c == '\\' && quote == '"' && !is_escaped;
        closes.then_some(at + 1)
    })
}

/// Returns the text between the quotes, or `None` if the text is not quoted.
fn unquoted(text: &str) -> Option<String> {
    if text.len() < 2 {
        return None;
    }
    if let Some(inner) = text.strip_prefix('\'') {
        return inner.strip_suffix('\'').map(str::to_string);
    }
    parse_expr(text)?.literal_text()
}

/// Reads a value that is written in playbook syntax. Strings without brackets do not need quotes.
fn read_written(text: &str, written: &ast::Expr, ty: &Type) -> Result<Value, String> {
    let slice = &text[written.span.start as usize..written.span.end as usize];
    match (&written.kind, ty) {
        (ast::ExprKind::Record(given), Type::Record(wanted)) => {
            let name = |span: Span| &text[span.start as usize..span.end as usize];
            let given = given.iter().map(|(span, value)| (name(*span), value));
            fields(given, wanted, |value, ty| read_written(text, value, ty))
        }
        (ast::ExprKind::List(items), Type::List(of)) => {
            items.iter().map(|item| read_written(text, item, of)).collect::<Result<_, _>>().map(Value::List)
        }
        (ast::ExprKind::Record(_), Type::Optional(of)) => read_written(text, written, of),
        (ast::ExprKind::Text(text), _) => parse_value(text, ty),
        _ => parse_value(slice, ty),
    }
}

/// Reads the fields of a record. Optional fields that are missing become `none`.
fn fields<'g, T>(
    given: impl IntoIterator<Item = (&'g str, T)>,
    wanted: &[(String, Type)],
    read: impl Fn(T, &Type) -> Result<Value, String>,
) -> Result<Value, String> {
    let mut values = IndexMap::new();
    for (name, value) in given {
        let names = || wanted.iter().map(|(name, _)| name.as_str());
        let Some((_, ty)) = wanted.iter().find(|(known, _)| known == name) else {
            let hint = match crate::nearest(name, names()) {
                Some(near) => format!("did you mean `{near}`?"),
                None => format!("available fields are {}", name_list(names())),
            };
            return Err(format!("unknown field `{name}`; {hint}"));
        };
        let value = read(value, ty).map_err(|why| format!("`{name}`: {why}"))?;
        if values.insert(name.to_string(), value).is_some() {
            return Err(format!("duplicate field `{name}`"));
        }
    }

    // The record has its fields in the order of the type.
    let mut record = IndexMap::new();
    for (name, ty) in wanted {
        let value = match (values.swap_remove(name), ty) {
            (Some(value), _) => value,
            (None, Type::Optional(_)) => Value::None,
            (None, ty) => {
                let example = ty.example();
                let ty = ty.describe();
                return Err(format!("missing field `{name}` ({ty}), for example `{name}: {example}`"));
            }
        };
        record.insert(name.clone(), value);
    }
    Ok(Value::Record(record))
}

/// The rejected text could be the secret itself, so the message does not repeat it.
const NO_SECRET: &str = "a secret cannot be passed as a literal, because other users could read it; \
                         pass its source: `env(NAME)`, `file(PATH)` or `command(LINE)`";

impl Secret {
    /// Parses `env(NAME)`, `file(PATH)` or `command(LINE)`. The text in parentheses can be quoted.
    pub fn parse(text: &str) -> Result<Secret, String> {
        let read = || {
            let (source, rest) = text.trim().split_once('(')?;
            let of = rest.strip_suffix(')')?.trim();
            let of = of.strip_prefix('"').and_then(|of| of.strip_suffix('"')).unwrap_or(of).to_string();
            Secret::of(source.trim(), of)
        };
        read().ok_or_else(|| NO_SECRET.to_string())
    }

    /// Returns the location of a secret. The source is `env`, `file` or `command`.
    pub fn of(source: &str, what: String) -> Option<Secret> {
        match source {
            _ if what.is_empty() => None,
            "env" => Some(Secret::Env(what)),
            "file" => Some(Secret::File(what)),
            "command" => Some(Secret::Command(what)),
            _ => None,
        }
    }
}

/// A value from a values file, with the type that it has there.
#[derive(Clone, Debug, PartialEq)]
pub enum ValuesFileData {
    /// `true` or `false`.
    Bool(bool),
    /// An integer.
    Number(i64),
    /// A string. It can contain a version, a duration or another literal.
    Text(String),
    /// A list.
    List(Vec<ValuesFileData>),
    /// A table of named values.
    Record(IndexMap<String, ValuesFileData>),
}

impl ValuesFileData {
    /// Describes the value in an error message.
    fn describe(&self) -> String {
        match self {
            ValuesFileData::Bool(b) => format!("`{b}`"),
            ValuesFileData::Number(n) => format!("the number `{n}`"),
            ValuesFileData::Text(text) => format!("the string \"{text}\""),
            ValuesFileData::List(_) => "a list".to_string(),
            ValuesFileData::Record(_) => "a table".to_string(),
        }
    }
}

/// Reads the value of a parameter from a values file. Types are not converted: a number is not accepted as
/// text, and text is not accepted as a number.
pub fn read_data(data: &ValuesFileData, ty: &Type) -> Result<Value, String> {
    let wrong_type = || format!("expected {}, found {}", ty.describe(), data.describe());
    match (ty, data) {
        (Type::Secret, ValuesFileData::Record(fields)) => match fields.first() {
            Some((source, ValuesFileData::Text(of))) if fields.len() == 1 => {
                Secret::of(source, of.clone()).map(Value::Secret).ok_or_else(|| NO_SECRET.to_string())
            }
            _ => Err(NO_SECRET.to_string()),
        },
        // The value could be the secret itself, so the message does not repeat it.
        (Type::Secret, ValuesFileData::Bool(_) | ValuesFileData::Number(_) | ValuesFileData::List(_)) => {
            Err(NO_SECRET.to_string())
        }

        (Type::Bool, ValuesFileData::Bool(b)) => Ok(Value::Bool(*b)),
        (Type::Number, ValuesFileData::Number(n)) => Ok(Value::Number(*n)),
        (Type::Bool | Type::Number, _) => Err(wrong_type()),
        (Type::Batch, ValuesFileData::Number(n)) => parse_value(&n.to_string(), ty),
        (Type::Batch, ValuesFileData::List(items)) => {
            let size = |item: &ValuesFileData| match item {
                ValuesFileData::Number(n) => Ok(n.to_string()),
                ValuesFileData::Text(text) => Ok(text.clone()),
                ValuesFileData::Bool(_) | ValuesFileData::List(_) | ValuesFileData::Record(_) => {
                    Err(wrong_type())
                }
            };
            parse_value(&items.iter().map(size).collect::<Result<Vec<_>, _>>()?.join(","), ty)
        }

        (Type::Nodes, ValuesFileData::List(items)) => {
            let name = |item: &ValuesFileData| match read_data(item, &Type::Node)? {
                Value::Node(name) => Ok(name),
                _ => Err(wrong_type()),
            };
            items.iter().map(name).collect::<Result<_, _>>().map(Value::Nodes)
        }
        (Type::List(of), ValuesFileData::List(items)) => {
            items.iter().map(|item| read_data(item, of)).collect::<Result<_, _>>().map(Value::List)
        }
        // As in a playbook, a single value is a list with one item.
        (Type::List(of), item) => {
            let item = read_data(item, of).map(|item| Value::List(vec![item]));
            item.map_err(|why| if of.is_secret() { why } else { wrong_type() })
        }

        (Type::Record(wanted), ValuesFileData::Record(given)) => {
            fields(given.iter().map(|(name, data)| (name.as_str(), data)), wanted, read_data)
        }
        (Type::Record(_), _) => Err(wrong_type()),
        (Type::Optional(_), ValuesFileData::Text(text)) if text == "none" => Ok(Value::None),
        (Type::Optional(of), data) => read_data(data, of),
        (_, ValuesFileData::Text(text)) => parse_value(text, ty),
        (
            _,
            ValuesFileData::Bool(_)
            | ValuesFileData::Number(_)
            | ValuesFileData::List(_)
            | ValuesFileData::Record(_),
        ) => Err(wrong_type()),
    }
}

/// Returns an example without quotes, as on a command line.
fn plain(ty: &Type) -> String {
    ty.example().replace('"', "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_from_a_file_are_not_converted_to_another_type() {
        let text = |t: &str| ValuesFileData::Text(t.to_string());
        assert_eq!(read_data(&ValuesFileData::Number(3), &Type::Number), Ok(Value::Number(3)));
        assert_eq!(
            read_data(&ValuesFileData::Number(3), &Type::Batch),
            Ok(Value::Batch(Batch(vec![BatchSize::Count(3)])))
        );
        let ramp = ValuesFileData::List(vec![ValuesFileData::Number(1), text("20%")]);
        let ramp = read_data(&ramp, &Type::Batch).unwrap();
        assert_eq!(ramp, Value::Batch(Batch(vec![BatchSize::Count(1), BatchSize::Share(2000)])));
        let list = Type::List(Box::new(Type::Duration));
        let times = read_data(&ValuesFileData::List(vec![text("1m"), text("2m")]), &list).unwrap();
        assert_eq!(times.to_string(), "1m, 2m");
        assert_eq!(read_data(&text("1m"), &list), Ok(Value::List(vec![Value::Duration(60_000)])));
        for (data, ty, message) in [
            (text("true"), Type::Bool, "expected true or false, found the string \"true\""),
            (text("3"), Type::Number, "expected a number, found the string \"3\""),
            (ValuesFileData::Number(3), Type::Text, "expected a string, found the number `3`"),
            (ValuesFileData::Bool(true), Type::Version, "expected a version, found `true`"),
            (text("1"), list, "expected a list of `duration`, found the string \"1\""),
            (text("soon"), Type::Duration, "expected a duration, found `soon`; try a value such as `10m`"),
        ] {
            assert_eq!(read_data(&data, &ty), Err(message.to_string()));
        }
    }

    #[test]
    fn a_secret_is_a_location_and_an_invalid_value_is_not_printed() {
        let read = |text: &str| parse_value(text, &Type::Secret);
        assert_eq!(read("env(TOKEN)"), Ok(Value::Secret(Secret::Env("TOKEN".into()))));
        assert_eq!(read("file(\"./a b\")"), Ok(Value::Secret(Secret::File("./a b".into()))));
        assert_eq!(read("command(pass show x)"), Ok(Value::Secret(Secret::Command("pass show x".into()))));
        let table = ValuesFileData::Record(
            [("env".to_string(), ValuesFileData::Text("T".into()))].into_iter().collect(),
        );
        assert_eq!(read_data(&table, &Type::Secret), Ok(Value::Secret(Secret::Env("T".into()))));
        for text in ["hunter2", "env()", "hunter2(x)", "env(hunter2"] {
            assert!(!read(text).unwrap_err().contains("hunter2"));
        }
        assert!(!read_data(&ValuesFileData::Number(472), &Type::Secret).unwrap_err().contains("472"));
    }

    #[test]
    fn a_record_is_given_in_playbook_syntax_or_as_a_table() {
        let fields = [
            ("host", Type::Text),
            ("port", Type::Number),
            ("pause", Type::Optional(Box::new(Type::Duration))),
        ];
        let ty = Type::Record(fields.map(|(name, ty)| (name.to_string(), ty)).to_vec());
        let list = Type::List(Box::new(ty.clone()));
        let read = |text: &str| parse_value(text, &ty).map(|value| value.to_string());
        let both = Ok("{host: a.example, port: 5, pause: none}".to_string());
        assert_eq!(read("{ host: \"a.example\", port: 5 }"), both);
        assert_eq!(read("{port: 5, host: a.example}"), both);
        assert_eq!(read("{ host: a, port: 5, pause: 1m30s }"), Ok("{host: a, port: 5, pause: 1m30s}".into()));
        let text = |text: &str| ValuesFileData::Text(text.to_string());
        let table = |all: &[(&str, ValuesFileData)]| {
            ValuesFileData::Record(all.iter().map(|(k, v)| (k.to_string(), v.clone())).collect())
        };
        let good = table(&[("host", text("a.example")), ("port", ValuesFileData::Number(5))]);
        assert_eq!(read_data(&good, &ty).map(|value| value.to_string()), both);
        let two = read_data(&ValuesFileData::List(vec![good.clone(), good]), &list).unwrap();
        assert!(list.holds(&two));
        let error = |text: &str| parse_value(text, &ty).unwrap_err();
        let wrong_type = "expected a record `{ host: string, port: number, pause: duration? }`, found `a.example`; \
                    try a value such as `{ host: \"text\", port: 3 }`";
        assert_eq!(error("a.example"), wrong_type);
        assert_eq!(error("{ host: a }"), "missing field `port` (a number), for example `port: 3`");
        assert_eq!(error("{ hots: a }"), "unknown field `hots`; did you mean `host`?");
        assert_eq!(error("{ host: a, host: b }"), "duplicate field `host`");
        assert!(error("{ host: a, port: many }").starts_with("`port`: expected a number, found `many`"));
        let one = parse_value("[{ host: a, port: 5 }]", &list).unwrap();
        assert!(list.holds(&one), "{one}");
        assert!(
            parse_value("{ host: a, port: 5 }, x", &list)
                .unwrap_err()
                .contains("try a value such as `[{ host")
        );
        let wrong = table(&[("host", text("a")), ("port", text("5"))]);
        assert_eq!(read_data(&wrong, &ty).unwrap_err(), "`port`: expected a number, found the string \"5\"");
    }

    #[test]
    fn items_of_a_list_can_be_quoted() {
        let list = |of: Type| Type::List(Box::new(of));
        let texts = |text: &str| match parse_value(text, &list(Type::Text)) {
            Ok(Value::List(items)) => {
                Ok(items.iter().map(|item| item.as_text().unwrap().to_string()).collect())
            }
            Ok(other) => panic!("{other}"),
            Err(why) => Err(why),
        };
        for (written, meant) in [
            ("a,b", vec!["a", "b"]),
            ("[a, b]", vec!["a", "b"]),
            (r#"["a, b", "c"]"#, vec!["a, b", "c"]),
            (r#""a, b", c"#, vec!["a, b", "c"]),
            ("['a', 'b,c']", vec!["a", "b,c"]),
            (r#"["say \"no\", then", ""]"#, vec![r#"say "no", then"#, ""]),
            ("it's, 5\" disk", vec!["it's", "5\" disk"]),
            ("a,,b,", vec!["a", "b"]),
            ("[]", vec![]),
        ] {
            assert_eq!(
                texts(written),
                Ok(meant.into_iter().map(str::to_string).collect::<Vec<_>>()),
                "{written}"
            );
        }
        for (written, why) in [
            (r#"["a, b]"#, "an unclosed quote"),
            (r#"["a" "b"]"#, "text after a closing quote"),
            ("[a, b", "an unclosed `[`"),
        ] {
            assert!(texts(written).unwrap_err().contains(why), "{written}");
        }
        let paths = parse_value(r#"["x.yaml"]"#, &list(Type::Path));
        assert_eq!(paths, Ok(Value::List(vec![Value::Path("x.yaml".into())])));
        assert_eq!(parse_value(r#"["w1"]"#, &Type::Nodes), Ok(Value::Nodes(vec!["w1".into()])));
        assert_eq!(parse_value("w1\nw2\n", &Type::Nodes), Ok(Value::Nodes(vec!["w1".into(), "w2".into()])));
        assert_eq!(parse_value("[]", &Type::Nodes), Ok(Value::Nodes(Vec::new())));
        assert!(parse_value(" ", &Type::Nodes).unwrap_err().contains("the set is empty"));
        let row = |text: &str| parse_value(text, &list(Type::Number)).unwrap();
        let nested = parse_value("[[1, 2], [3]]", &list(list(Type::Number)));
        assert_eq!(nested, Ok(Value::List(vec![row("1, 2"), row("3")])));
        assert!(parse_value(r#""x.yaml""#, &Type::Path).unwrap_err().contains("would be part of the path"));
    }

    #[test]
    fn a_value_from_the_command_line_is_read_by_its_type() {
        let batch = |w: &[BatchSize]| Ok(Value::Batch(Batch(w.to_vec())));
        assert_eq!(parse_value("3", &Type::Batch), batch(&[BatchSize::Count(3)]));
        assert_eq!(
            parse_value("[1, 5, 20%]", &Type::Batch),
            batch(&[BatchSize::Count(1), BatchSize::Count(5), BatchSize::Share(2000)])
        );
        assert!(parse_value("0", &Type::Batch).is_err());
        assert_eq!(parse_value("-3", &Type::Number), Ok(Value::Number(-3)));
        assert_eq!(parse_value("1.34.2", &Type::Version).unwrap().to_string(), "v1.34.2");
        assert_eq!(parse_value("v1.34.2", &Type::Minor).unwrap().to_string(), "v1.34");
        assert_eq!(parse_value("none", &Type::Optional(Box::new(Type::Duration))), Ok(Value::None));
        let words = Type::Word(vec!["refuse".to_string(), "delete".to_string()]);
        assert!(parse_value("delet", &words).unwrap_err().contains("did you mean `delete`?"));
        let error = parse_value("soon", &Type::Duration).unwrap_err();
        assert_eq!(error, "expected a duration, found `soon`; try a value such as `10m`");
    }
}
