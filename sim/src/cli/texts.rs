//! The long outputs and files of the simulated tools, from `texts.toml`, and their JSON objects, from `objects.yaml`.

use std::sync::LazyLock;

use runtime::port::Output;
use serde_json::Value;

static TEXTS: LazyLock<Value> = LazyLock::new(|| {
    // The file is compiled in, and a test parses it.
    toml::from_str(include_str!("texts.toml")).expect("texts.toml is well formed")
});

static OBJECTS: LazyLock<Value> = LazyLock::new(|| {
    // The file is compiled in, and a test parses it.
    serde_saphyr::from_str(include_str!("objects.yaml")).expect("objects.yaml is well formed")
});

/// Returns a text of the file. The arguments replace its placeholders: `text!("apt.updated", url, size = 3)`.
macro_rules! text {
    ($key:literal $(, $name:ident $(= $value:expr)?)*) => {
        $crate::cli::texts::fill_text($key, &[
            $((stringify!($name), { $(let $name = &$value;)? $name.to_string() })),*
        ])
    };
}

/// Returns an exit code with both streams from the file. The arguments are those of `text!`.
macro_rules! output {
    ($key:literal $(, $name:ident $(= $value:expr)?)*) => {
        $crate::cli::texts::fill_output($key, &[
            $((stringify!($name), { $(let $name = &$value;)? $name.to_string() })),*
        ])
    };
}

/// Returns a JSON object of the file. The arguments are those of `text!`, but can be any JSON value.
macro_rules! object {
    ($key:literal $(, $name:ident $(= $value:expr)?)*) => {
        $crate::cli::texts::fill_object($key, &[
            $((stringify!($name), { $(let $name = &$value;)? serde_json::json!($name) })),*
        ])
    };
}

pub(crate) use {object, output, text};

/// Implements `text!`.
pub(crate) fn fill_text(key: &str, values: &[(&str, String)]) -> String {
    fill(entry(key), values)
}

/// Implements `output!`.
pub(crate) fn fill_output(key: &str, values: &[(&str, String)]) -> Output {
    let entry = entry(key);
    let code = entry["code"].as_i64().unwrap_or_default() as i32;
    super::exit(code, fill(&entry["stdout"], values), fill(&entry["stderr"], values))
}

/// Implements `object!`.
pub(crate) fn fill_object(key: &str, values: &[(&str, Value)]) -> Value {
    fill_value(&OBJECTS[key], values)
}

/// Replaces each `$name` in a template by a value.
pub(crate) fn fill_value(template: &Value, values: &[(&str, Value)]) -> Value {
    match template {
        Value::Object(map) => map.iter().map(|(key, value)| (key, fill_value(value, values))).collect(),
        Value::Array(list) => list.iter().map(|value| fill_value(value, values)).collect(),
        Value::String(text) if text.contains('$') => fill_string(text, values),
        other => other.clone(),
    }
}

/// A string that is only `$name` becomes any value. Inside a longer string, the value must be a text.
fn fill_string(text: &str, values: &[(&str, Value)]) -> Value {
    if let Some((_, value)) = values.iter().find(|(name, _)| text.strip_prefix('$') == Some(name)) {
        return value.clone();
    }
    let words = values.iter().filter_map(|(name, value)| Some((format!("${name}"), value.as_str()?)));
    words.fold(text.to_string(), |text, (word, new)| text.replace(&word, new)).into()
}

fn entry(key: &str) -> &'static Value {
    key.split('.').fold(&TEXTS, |table, name| &table[name])
}

fn fill(template: &Value, values: &[(&str, String)]) -> String {
    let template = template.as_str().unwrap_or_default().to_string();
    values.iter().fold(template, |text, (name, value)| text.replace(&format!("{{{name}}}"), value))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::*;

    fn sources(path: &Path) -> String {
        match std::fs::read_dir(path) {
            Ok(folder) => folder.map(|entry| sources(&entry.unwrap().path())).collect(),
            Err(_) => {
                let text = std::fs::read_to_string(path).unwrap();
                if text.contains("\nuse crate::cli::") { text } else { String::new() }
            }
        }
    }

    /// Returns the key and the names of the arguments, from the code after `text!(`.
    fn call(code: &str) -> (&str, BTreeSet<&str>) {
        let is_name = |c: char| c.is_alphanumeric() || c == '_';
        let mut names = BTreeSet::new();
        let mut depth = 0;
        for (at, c) in code.char_indices() {
            depth += i32::from(c == '(') - i32::from(c == ')');
            if depth < 0 {
                break;
            } else if depth == 0 && c == ',' {
                names.extend(code[at + 1..].trim_start().split(|c| !is_name(c)).next());
            }
        }
        (code.split('"').nth(1).unwrap(), names)
    }

    #[test]
    fn the_code_uses_each_text_and_fills_all_its_placeholders() {
        let code = sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"));
        let mut used = BTreeSet::new();
        for (start, is_table) in [("text!(", false), ("output!(", true)] {
            for (key, names) in code.split(start).skip(1).map(call) {
                assert!(if is_table { entry(key)["code"].is_i64() } else { entry(key).is_string() }, "{key}");
                // PowerShell prints a list in braces.
                let text = entry(key).to_string().replace("{containerd}", "");
                let inside = text.split('{').skip(1).filter_map(|rest| Some(rest.split_once('}')?.0));
                let is_name = |name: &&str| name.chars().all(|c| c.is_ascii_lowercase() || c == '_');
                assert_eq!(names, inside.filter(|name| !name.is_empty()).filter(is_name).collect(), "{key}");
                used.insert(key);
            }
        }
        for (key, names) in code.split("object!(").skip(1).map(call) {
            let text = OBJECTS.get(key).expect(key).to_string();
            assert_eq!(
                names,
                text.split("\"$").skip(1).filter_map(|rest| rest.split('"').next()).collect(),
                "{key}"
            );
        }
        let tools = TEXTS.as_object().unwrap().values();
        assert_eq!(used.len(), tools.map(|texts| texts.as_object().unwrap().len()).sum::<usize>());
    }
}
