//! The parameters in `set` of `fleet.toml`. They are written as in a values file, and become options `--set` of each run.

use std::path::PathBuf;

use dsl::eval::{ValuesFileData, read_data};
use dsl::program::{ExprKind, Program};
use dsl::value::{Secret, Type};
use engine::params::GivenValue;
use runtime::credentials;
use toml::Spanned;

use super::{Fleet, FleetFileError, check_text, mistake};
use crate::options::{RunOptions, split_setting};
use crate::plan::request::playbook_dir;
use crate::plan::{params, url_credentials};
use crate::playbook::compile;
use crate::upgrade::parameter;
use crate::{Error, Exit, Result};

/// Reads a parameter. A message does not quote the value, which can be a password.
pub(super) fn read(
    name: &Spanned<String>,
    value: &toml::Value,
) -> Result<(String, ValuesFileData), FleetFileError> {
    let at = name.span().start;
    let data = params::data(value.clone()).or_else(|why| mistake(at, format!("`set.{name}` {why}"), ""))?;
    credentials::learn(name.get_ref(), &params::untyped(&data));
    check_text(at, &pair(name.get_ref(), &data), &format!("set.{name}"))?;
    Ok((name.to_string(), data))
}

/// Returns a parameter for `--set`.
pub(super) fn pair(name: &str, data: &ValuesFileData) -> String {
    match data {
        ValuesFileData::Text(text) => format!("{name}={text}"),
        ValuesFileData::Bool(_)
        | ValuesFileData::Number(_)
        | ValuesFileData::List(_)
        | ValuesFileData::Record(_) => {
            format!("{name}={}", literal(data))
        }
    }
}

/// Writes a value as in a playbook.
fn literal(data: &ValuesFileData) -> String {
    match data {
        ValuesFileData::Bool(yes) => yes.to_string(),
        ValuesFileData::Number(number) => number.to_string(),
        ValuesFileData::Text(text) => {
            format!("\"{}\"", text.replace('\\', r"\\").replace('"', "\\\"").replace("${", r"\${"))
        }
        ValuesFileData::List(items) => {
            format!("[{}]", items.iter().map(literal).collect::<Vec<_>>().join(", "))
        }
        ValuesFileData::Record(fields) => match fields.first() {
            Some((source, ValuesFileData::Text(of)))
                if fields.len() == 1 && Secret::of(source, of.clone()).is_some() =>
            {
                format!("{source}(\"{of}\")")
            }
            Some(_) | None => {
                let fields = fields.iter().map(|(name, value)| format!("{name}: {}", literal(value)));
                format!("{{ {} }}", fields.collect::<Vec<_>>().join(", "))
            }
        },
    }
}

impl Fleet {
    /// Fails if `set` has a password, which the commands for the clusters would show. Also fails for a list or a table of the
    /// wrong type, which a run could take for a text. Other mistakes are reported with the plan.
    pub fn with_checked_parameters(self) -> Result<Fleet> {
        let extended = self.clusters().filter(|cluster| !cluster.with.is_empty());
        let others = extended.map(|cluster| {
            let RunOptions { file, path, with, .. } = self.args_of(cluster, &self.folder);
            compile::read(&file.unwrap_or_default(), &path, &with)
        });
        let values = self.set.iter().filter_map(|pair| split_setting(pair));
        let values: params::GivenValues =
            values.map(|(name, text)| (name.to_string(), GivenValue::set(text))).collect();
        let file = self.file.display();
        let mut known = Vec::new();
        for checked in std::iter::once(self.compile()).chain(others).flatten() {
            let Some(program) = checked.program else { continue };
            url_credentials::refuse(&program, &checked.sources, &values)
                .map_err(|error| Error { message: format!("`{file}`: {}", error.message), ..error })?;
            self.must_have_one_patch(&program)?;
            known.extend(program.params);
        }
        for (name, data) in &self.given {
            let wrong = |why: &str| Error::new(Exit::Blocked, format!("`{file}`: `set.{name}`: {why}"));
            for param in known.iter().filter(|param| param.name == *name) {
                if matches!(data, ValuesFileData::List(_) | ValuesFileData::Record(_)) {
                    read_data(data, &param.ty).map_err(|why| wrong(&why))?;
                } else if param.ty.is_secret() {
                    values[name].value(&param.ty).map_err(|why| wrong(&why))?;
                }
            }
            let secrets = known.iter().filter(|param| param.ty.is_secret()).map(|param| param.name.as_str());
            if known.iter().all(|param| param.name != *name)
                && let Some(near) = dsl::nearest(name, secrets)
            {
                return Err(wrong("unknown parameter").hint(format!("did you mean `{near}`?")));
            }
        }
        Ok(self)
    }

    /// Fails if each run would choose its own patch, because a later wave could then get one that no canary has tested.
    fn must_have_one_patch(&self, program: &Program) -> Result<()> {
        let mut given = params::read(&self.shared_args(&self.folder)).unwrap_or_default();
        params::add_environment(program, &mut given)?;
        let Some(minor) = parameter::given_minor(program, &given).filter(|_| self.target.is_none()) else {
            return Ok(());
        };

        let message = format!(
            "`{}`: the parameter `target` is {minor}, so waves could get different patches",
            self.file.display()
        );
        Err(Error::new(Exit::Blocked, message)
            .hint(format!("use a full version, or move `target = \"{minor}\"` to the top of the fleet file")))
    }

    /// Returns the folder in the parameter `snapshots`, if it is known without a plan.
    pub fn snapshots(&self) -> Option<PathBuf> {
        let args = self.shared_args(&self.folder);
        let program = self.compile().ok()?.program?;
        let param = program.params.iter().find(|param| param.name == "snapshots")?;
        let mut given = params::read(&args).ok()?;
        params::add_environment(&program, &mut given).ok()?;
        let value = match (given.get(&param.name), param.default.as_ref().map(|default| &default.kind)) {
            (Some(given), _) => given.value(&Type::Path).ok()?,
            (None, Some(ExprKind::Literal(default))) => default.clone(),
            (None, _) => return None,
        };
        let folder = playbook_dir(&args.file?).ok()?;
        engine::local_path(&folder, value.as_text()?).ok()
    }
}

#[cfg(test)]
mod tests {
    use dsl::eval::parse_value;

    use super::*;

    #[test]
    fn a_run_gets_the_same_value_as_from_a_values_file() {
        let list = |of| Type::List(Box::new(of));
        let record = Type::Record(vec![("host".into(), Type::Text), ("ports".into(), list(Type::Number))]);
        for (text, ty) in [
            (r#"[1, 5, "20%"]"#, Type::Batch),
            (r#"['a, "b"', '${c} \ $d', ""]"#, list(Type::Text)),
            (r#"["w1", "w2"]"#, Type::Nodes),
            ("[]", Type::Nodes),
            (r#"{ command = 'pass show "a"' }"#, Type::Secret),
            (r#"[{ host = "a b", ports = [1, 2] }]"#, list(record)),
        ] {
            let data = params::data(text.parse().unwrap()).unwrap();
            assert_eq!(parse_value(&literal(&data), &ty), Ok(read_data(&data, &ty).unwrap()), "{text}");
        }
    }
}
