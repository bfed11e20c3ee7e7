//! Finds the values of the playbook's parameters. The sources in order of precedence are `--set`,
//! `--set-file`, the environment, the values file, the default, and an answer on the terminal.

use std::path::Path;

use dsl::eval::ValuesFileData;
use dsl::former_names::FORMER_NAMES;
use dsl::program::Program;
use dsl::value::{Secret, Value};
use engine::params::{self, GivenValue, RawValue, ValueOrigin};
use indexmap::IndexMap;
use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use runtime::credentials;

use crate::files::loader;
use crate::files::paths::{absolute, folder_of};
use crate::options::{RunOptions, connection, split_setting, variable};
use crate::{Error, Result};

/// The given values of parameters, by their names.
pub type GivenValues = IndexMap<String, GivenValue>;

/// Reads the values from the command line and the values file. They are not yet matched with the parameters of
/// a playbook.
pub(crate) fn read(args: &RunOptions) -> Result<GivenValues> {
    let here = absolute(Path::new("."))?;
    let mut given = args.values.as_deref().map(values_file).transpose()?.unwrap_or_default();
    for (name, file) in pairs("--set-file", "FILE", &args.set_file)? {
        let text = loader::read(Path::new(&file), "file")?;
        let text = text.strip_suffix('\n').unwrap_or(&text);
        let text = text.strip_suffix('\r').unwrap_or(text).to_string();
        credentials::learn_text(&name, &text);
        let origin = ValueOrigin::SetFile(file);
        given.insert(name, GivenValue { written: RawValue::Text(text), origin, folder: here.clone() });
    }
    for (name, text) in pairs("--set", "VALUE", &args.set)? {
        given.insert(name, GivenValue { folder: here.clone(), ..GivenValue::set(text) });
    }
    Ok(given)
}

/// Fails if the environment has a setting under its former name. Other unknown variables are ignored, so the value would be lost.
fn refuse_former_variables(program: &Program) -> Result<()> {
    let is_declared = |name: &str| program.params.iter().any(|param| param.name == name);
    for (former, current) in FORMER_NAMES {
        let name = variable_of(program, former);
        if std::env::var_os(&name).is_some() && is_declared(current) && !is_declared(former) {
            let error = Error::usage(format!("${name}: unknown parameter `{former}`"));
            return Err(error.hint(format!("did you mean `{}`?", variable(current))));
        }
    }
    Ok(())
}

/// Adds the values from the environment for the parameters of a playbook, and removes the values file's connection.
pub(crate) fn add_environment(program: &Program, given: &mut GivenValues) -> Result<()> {
    refuse_former_variables(program)?;
    remove_connection(program, given);

    for param in &program.params {
        // The file contains the secret itself. Store its path instead of its content.
        if param.ty.is_secret()
            && let Some(given) = given.get_mut(&param.name)
            && let ValueOrigin::SetFile(file) = &given.origin
        {
            given.written = RawValue::Secret(Secret::File(file.clone()));
        }

        // `--set` and `--set-file` override the environment.
        if given
            .get(&param.name)
            .is_some_and(|value| matches!(value.origin, ValueOrigin::Set | ValueOrigin::SetFile(_)))
        {
            continue;
        }

        let variable = variable_of(program, &param.name);
        let text = match std::env::var(&variable) {
            Ok(text) => text,
            Err(std::env::VarError::NotPresent) => continue,
            Err(std::env::VarError::NotUnicode(_)) => {
                return Err(Error::usage(format!("${variable} is not text")).hint("it must be UTF-8"));
            }
        };

        let written = if param.ty.is_secret() {
            RawValue::Secret(Secret::Env(variable.clone()))
        } else {
            credentials::learn_text(&param.name, &text);
            RawValue::Text(text)
        };
        let origin = ValueOrigin::Environment(variable);
        given.insert(param.name.clone(), GivenValue { written, origin, folder: absolute(Path::new("."))? });
    }
    Ok(())
}

/// Removes the keys of a values file that are not parameters.
pub(super) fn remove_connection(program: &Program, given: &mut GivenValues) {
    given.retain(|name, value| {
        let is_key =
            matches!(value.origin, ValueOrigin::Values(_)) && connection::KEYS.contains(&name.as_str());
        !is_key || program.params.iter().any(|param| param.name == *name)
    });
}

/// Returns the environment variable for a parameter: its exact name if that is set, or else the uppercase form.
fn variable_of(program: &Program, name: &str) -> String {
    let exact = variable(name);
    let uppercase = exact.to_ascii_uppercase();
    if std::env::var_os(&exact).is_some() || std::env::var_os(&uppercase).is_none() {
        return exact;
    }

    let is_taken = program.params.iter().any(|other| variable(&other.name) == uppercase);
    if is_taken { exact } else { uppercase }
}

/// Parses the `NAME=VALUE` pairs of an option.
pub fn pairs(option: &str, what: &str, given: &[String]) -> Result<IndexMap<String, String>> {
    let mut pairs = IndexMap::new();
    for pair in given {
        let Some((name, value)) = split_setting(pair) else {
            let (name, value) = match pair.split_once(':') {
                Some((_, rest)) if rest.starts_with("//") => ("NAME", pair.as_str()),
                parts => parts.unwrap_or((pair, what)),
            };
            let hint = format!("use `{option} {}={}`", name.trim(), value.trim());
            return Err(Error::usage(format!("`{option} {pair}` has no `=`")).hint(hint));
        };
        if pairs.insert(name.to_string(), value.to_string()).is_some() {
            return Err(Error::usage(format!("`{name}` is set twice")).hint("remove one of them"));
        }
    }
    Ok(pairs)
}

/// Parses a values file.
pub(crate) fn values_table(path: &Path) -> Result<toml::Table> {
    let text = loader::read(path, "values file")?;
    loader::toml(path, &text).map_err(|error| {
        error.hint("a values file is TOML: `target = \"v1.37.4\"`, `batch = \"10%\"`, `limit = 3`")
    })
}

/// Reads a values file. Relative paths in it start at its folder.
pub(crate) fn values_file(path: &Path) -> Result<GivenValues> {
    let name = path.display().to_string();
    let table = values_table(path)?;
    let folder = folder_of(path)?;
    let given = |(key, mut value): (String, toml::Value)| {
        // `accept.rs` reads the dates.
        if let (connection::ACCEPT, Some(tables)) = (key.as_str(), value.as_array_mut()) {
            for table in tables.iter_mut().filter_map(toml::Value::as_table_mut) {
                table.retain(|_, value| !value.is_datetime());
            }
        }
        let data = data(value).map_err(|why| Error::usage(format!("`{name}`: `{key}` {why}")))?;
        credentials::learn(&key, &untyped(&data));
        let origin = ValueOrigin::Values(name.clone());
        Ok((key, GivenValue { written: RawValue::Data(data), origin, folder: folder.clone() }))
    };
    table.into_iter().map(given).collect()
}

/// Converts a TOML value.
pub(crate) fn data(value: toml::Value) -> Result<ValuesFileData, &'static str> {
    Ok(match value {
        toml::Value::String(text) => ValuesFileData::Text(text),
        toml::Value::Integer(n) => ValuesFileData::Number(n),
        toml::Value::Boolean(b) => ValuesFileData::Bool(b),
        toml::Value::Array(items) => {
            ValuesFileData::List(items.into_iter().map(data).collect::<Result<_, _>>()?)
        }
        toml::Value::Table(fields) => {
            let read = fields.into_iter().map(|(name, value)| data(value).map(|data| (name, data)));
            ValuesFileData::Record(read.collect::<Result<_, _>>()?)
        }
        toml::Value::Float(_) => {
            return Err("is a float; put versions and percentages in quotes: `\"v1.37\"`, `\"2.5%\"`");
        }
        toml::Value::Datetime(_) => return Err("is a date, which no parameter accepts"),
    })
}

/// Returns the texts of a value, so that its credentials are known before an error can quote them.
pub(crate) fn untyped(data: &ValuesFileData) -> Value {
    match data {
        ValuesFileData::Text(text) => Value::Text(text.clone()),
        ValuesFileData::List(items) => Value::List(items.iter().map(untyped).collect()),
        ValuesFileData::Record(fields) => {
            Value::Record(fields.iter().map(|(name, field)| (name.clone(), untyped(field))).collect())
        }
        ValuesFileData::Number(_) | ValuesFileData::Bool(_) => Value::None,
    }
}

/// Converts an error in the values of the parameters, with its hint.
pub(crate) fn explained(wrong: &params::ParamError) -> Error {
    let error = Error::usage(wrong.message.clone()).hint(wrong.hint.clone());
    let is_target = wrong.missing.as_deref() == Some("target");
    if is_target { error.hint("`kup upgrade` lists the versions available for this cluster") } else { error }
}

/// Returns the day on which kup chooses patches. A simulated cluster gets the same ones as a real cluster.
pub fn today() -> Date {
    Timestamp::now().to_zoned_datetime(TimeZone::UTC).date()
}
