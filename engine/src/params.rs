//! Determines the values of a playbook's parameters from the given values and the defaults. All errors are
//! reported at once.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::fmt;
use std::path::{Path, PathBuf};

use dsl::eval::{ClusterFacts, Env, ValuesFileData, eval, parse_value, read_data};
use dsl::maintenance_window::MaintenanceWindow;
use dsl::nearest;
use dsl::program::{BuiltInNodeSet, Expr, Param, ParamRole, Program};
use dsl::value::{LOCAL, Secret, Type, Value};
use indexmap::IndexMap;

use crate::local_path;
use crate::plan::refuse_missing_facts;

/// A value that was given for a parameter.
#[derive(Clone, Debug, PartialEq)]
pub struct GivenValue {
    /// The value as it was written.
    pub written: RawValue,
    /// The source of the value.
    pub origin: ValueOrigin,
    /// The directory that relative paths in the value refer to.
    pub folder: PathBuf,
}

/// A value as it was written outside the playbook.
#[derive(Clone, Debug, PartialEq)]
pub enum RawValue {
    /// Text without quotes.
    Text(String),
    /// A value from a file format with types.
    Data(ValuesFileData),
    /// The source of a secret.
    Secret(Secret),
    /// A value that a stored plan has.
    Known(Value),
}

/// The sources of parameter values, the one with the highest precedence first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueOrigin {
    /// The option `--set`.
    Set,
    /// The option `--set-file`, with the name of the file.
    SetFile(String),
    /// An environment variable, with its name.
    Environment(String),
    /// A values file, with its name.
    Values(String),
    /// A `set` in the playbook or in an extension, with its file and line.
    Playbook(String),
    /// The default in the playbook.
    Default,
    /// The answer to a prompt at the terminal.
    Asked,
}

impl GivenValue {
    /// Creates the value of a `--set` option. Relative paths in it stay relative.
    pub fn set(text: impl Into<String>) -> GivenValue {
        GivenValue { written: RawValue::Text(text.into()), origin: ValueOrigin::Set, folder: PathBuf::new() }
    }

    fn is_empty(&self) -> bool {
        matches!(&self.written, RawValue::Text(text) | RawValue::Data(ValuesFileData::Text(text)) if text.trim().is_empty())
    }

    /// Returns the typed value, or an error message.
    pub fn value(&self, ty: &Type) -> Result<Value, String> {
        self.read(ty, &mut Vec::new())
    }

    /// Returns each path in the value: in its absolute form, and as it was written.
    pub fn paths(&self, ty: &Type) -> Vec<(String, String)> {
        let mut paths = Vec::new();
        // The plan reports an invalid value.
        let _ = self.read(ty, &mut paths);
        paths
    }

    fn read(&self, ty: &Type, paths: &mut Vec<(String, String)>) -> Result<Value, String> {
        let mut value = match &self.written {
            RawValue::Text(text) => parse_value(text, ty)?,
            RawValue::Data(data) => read_data(data, ty)?,
            RawValue::Secret(secret) => Value::Secret(secret.clone()),
            RawValue::Known(value) => return Ok(value.clone()),
        };
        make_absolute(&mut value, &self.folder, paths)?;
        Ok(value)
    }
}

/// Makes the paths in a value absolute, and adds both forms to `paths`.
fn make_absolute(value: &mut Value, folder: &Path, paths: &mut Vec<(String, String)>) -> Result<(), String> {
    match value {
        Value::Path(path) | Value::Secret(Secret::File(path)) => {
            let absolute = local_path(folder, path)?.to_string_lossy().into_owned();
            let written = std::mem::replace(path, absolute.clone());
            paths.push((absolute, written));
            Ok(())
        }
        Value::List(items) => items.iter_mut().try_for_each(|item| make_absolute(item, folder, paths)),
        Value::Record(fields) => {
            fields.values_mut().try_for_each(|field| make_absolute(field, folder, paths))
        }
        _ => Ok(()),
    }
}

impl fmt::Display for ValueOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ValueOrigin::Set => f.write_str("--set"),
            ValueOrigin::SetFile(file) => write!(f, "--set-file {file}"),
            ValueOrigin::Environment(variable) => write!(f, "${variable}"),
            ValueOrigin::Values(file) | ValueOrigin::Playbook(file) => f.write_str(file),
            ValueOrigin::Default => f.write_str("default"),
            ValueOrigin::Asked => f.write_str("asked"),
        }
    }
}

/// Returns where the value of each parameter comes from.
pub fn origins(program: &Program, given: &IndexMap<String, GivenValue>) -> IndexMap<String, ValueOrigin> {
    let of = |param: &Param| match given.get(&param.name) {
        Some(given) => given.origin.clone(),
        None => param.set_at.clone().map_or(ValueOrigin::Default, ValueOrigin::Playbook),
    };
    program.params.iter().map(|param| (param.name.clone(), of(param))).collect()
}

/// Returns the required parameters that have no value yet.
pub fn open<'p>(
    program: &'p Program,
    given: &IndexMap<String, GivenValue>,
) -> impl Iterator<Item = &'p Param> {
    let is_open = |param: &&Param| {
        let may_be_none = matches!(param.ty, Type::Optional(_));
        param.default.is_none() && !may_be_none && !given.contains_key(&param.name)
    };
    program.params.iter().filter(is_open)
}

/// An error in the values of the parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParamError {
    /// The error message.
    pub message: String,
    /// A hint for the user.
    pub hint: String,
    /// The name of the parameter, if the error is that it needs a value and has none.
    pub missing: Option<String>,
}

/// Returns the values of [`Program::params`].
pub fn resolve(
    program: &Program,
    given: &IndexMap<String, GivenValue>,
    facts: &dyn ClusterFacts,
) -> Result<Vec<Value>, Vec<ParamError>> {
    let is_unknown = |name: &str| !program.params.iter().any(|param| param.name == name);
    let unknown = given.iter().filter(|(name, _)| is_unknown(name));
    let mut errors: Vec<ParamError> =
        unknown.map(|(name, given)| unknown_param(program, name, given)).collect();

    let mut values = vec![Value::None; program.params.len() + program.fixed.len()];
    // A default can use earlier parameters. If one of those is invalid, later defaults cannot be evaluated.
    let mut is_known = true;
    for param in program.params_in_order() {
        let is_fixed = program.fixed.iter().any(|fixed| fixed.id == param.id);
        let own = if is_fixed { None } else { given.get(&param.name) };
        let value = match (own, &param.default) {
            (Some(given), _) => given_value(param, given, facts),
            // No parameter depends on a reading, so only the plan needs these.
            (None, _) if param.needs_reading() => Ok(Value::None),
            (None, Some(_)) if !is_known => Ok(Value::None),
            (None, Some(default)) => default_value(param, default, &values, facts),
            (None, None) if matches!(param.ty, Type::Optional(_)) => Ok(Value::None),
            (None, None) => {
                let doc = if param.doc.is_empty() { String::new() } else { format!(": {}", param.doc) };
                let message = format!("missing value for `{}` ({}){doc}", param.name, param.ty);
                Err(ParamError { message, hint: set(param), missing: Some(param.name.clone()) })
            }
        };

        let value = value.and_then(|value| misuse(program, param, &value).map_or(Ok(value), Err));
        match value {
            Ok(value) => values[param.id as usize] = value,
            Err(error) => {
                is_known = false;
                errors.push(error);
                values[param.id as usize] = Value::None;
            }
        }
    }

    let values = program.params.iter().map(|param| values[param.id as usize].clone());
    if errors.is_empty() { Ok(values.collect()) } else { Err(errors) }
}

/// Checks a value as far as this is possible without a cluster.
pub fn validate(program: &Program, param: &Param, given: &GivenValue) -> Result<Value, ParamError> {
    let value = typed_value(param, given)?;
    misuse(program, param, &value).map_or(Ok(value), Err)
}

/// Reads the value that a user has given for a parameter.
fn given_value(param: &Param, given: &GivenValue, facts: &dyn ClusterFacts) -> Result<Value, ParamError> {
    existing(typed_value(param, given)?, facts).map_err(|why| invalid(param, given, &why))
}

fn typed_value(param: &Param, given: &GivenValue) -> Result<Value, ParamError> {
    // An empty shell variable must not start an upgrade at noon.
    if param.role == Some(ParamRole::Window) && given.is_empty() {
        return Err(ParamError {
            message: format!("`{}` is empty", param.name),
            hint: format!("specify a window, or use `--set {}=none` to start immediately", param.name),
            missing: None,
        });
    }
    given.value(&param.ty).map_err(|why| invalid(param, given, &why))
}

/// Evaluates the default of a parameter. `params` has the values of the earlier parameters.
fn default_value(
    param: &Param,
    default: &Expr,
    params: &[Value],
    facts: &dyn ClusterFacts,
) -> Result<Value, ParamError> {
    let env = Env { params, locals: &[], later: &[], here: None, it: None, facts };
    let known = refuse_missing_facts(default, &param.ty, &env);
    known.and_then(|()| eval(default, &env)).map_err(|wrong| ParamError {
        message: format!("cannot evaluate the default for `{}`: {}", param.name, wrong.message),
        hint: format!("set it with `--set {}=VALUE`", param.name),
        missing: None,
    })
}

/// Returns the error for a value that has the right type, but does not fit the role of its parameter.
fn misuse(program: &Program, param: &Param, value: &Value) -> Option<ParamError> {
    let name = &param.name;
    let (why, hint) = match (param.role, value) {
        (Some(ParamRole::Window), Value::Text(text)) => {
            let wrong = MaintenanceWindow::parse(text).err()?;
            let example = format!("for example `--set '{name}=Sat 02:00-05:00 Europe/Berlin'`");
            (wrong.why, if wrong.at.len() == text.len() { example } else { wrong.hint })
        }
        (Some(ParamRole::Failures), Value::Number(..0)) => {
            ("the number must not be negative".to_string(), set(param))
        }
        (Some(ParamRole::Timeout), Value::Duration(0)) => {
            ("a timeout must be greater than 0".to_string(), set(param))
        }
        // The included playbooks have `window`, and `windows_from` for Microsoft Windows.
        (None, Value::Text(text)) if text.contains(' ') && text.contains(':') => {
            let singular = name.trim_end_matches("_from").strip_suffix('s');
            let is_meant = |other: &&Param| {
                other.role == Some(ParamRole::Window) && singular == Some(other.name.as_str())
            };
            let meant = &program.params.iter().find(is_meant)?.name;
            let why = format!("this parameter is not the maintenance window ({})", param.doc);
            (why, format!("use `--set '{meant}={text}'`"))
        }
        _ => return None,
    };
    Some(ParamError { message: format!("`{name}`: {why}"), hint, missing: None })
}

/// Returns the error for a parameter that the playbook does not have.
fn unknown_param(program: &Program, name: &str, given: &GivenValue) -> ParamError {
    let names: Vec<&str> = program.params.iter().map(|param| param.name.as_str()).collect();
    let hint = match name.split_once('.') {
        // The name is a field of a record, and fields are not parameters.
        Some((of, _)) if names.contains(&of) => {
            format!("set the whole record: `--set '{of}={{ ... }}'`, or `[{of}]` in a `--values` file")
        }
        _ if program.fixed.iter().any(|value| value.name == name && value.definition.is_some()) => {
            format!("`{name}` is a `let`; declare it with `param` to make it settable")
        }
        None if name == "failures" => {
            "it applies only with `on failure { continue failures=failures }`".to_string()
        }
        _ => match nearest(name, names.iter().copied()) {
            Some(near) => format!("did you mean `{near}`?"),
            None if names.is_empty() => "the playbook has no parameters".to_string(),
            None => related_params(program, name),
        },
    };
    let file =
        if let ValueOrigin::Values(file) = &given.origin { format!("{file}: ") } else { String::new() };
    ParamError { message: format!("{file}unknown parameter `{name}`"), hint, missing: None }
}

/// Returns a hint with the parameters whose name or description has the most words of an unknown name.
fn related_params(program: &Program, name: &str) -> String {
    const MOST: usize = 5;
    let name = name.to_lowercase();
    let words: Vec<&str> =
        name.split(['_', '-']).map(|word| word.trim_end_matches('s')).filter(|word| word.len() > 2).collect();
    let score = |param: &Param| {
        let doc = param.doc.to_lowercase();
        let in_name = words.iter().filter(|word| param.name.contains(**word)).count();
        (words.iter().filter(|word| param.name.contains(**word) || doc.contains(**word)).count(), in_name)
    };

    let mut related: Vec<&Param> = program.params.iter().collect();
    let best = related.iter().map(|param| score(param).0).max().unwrap_or(0);
    if best > 0 {
        related.retain(|param| score(param).0 == best);
        related.sort_by_key(|param| Reverse(score(param)));
    }
    let shown = Vec::from_iter(related.iter().take(MOST).map(|param| param.name.as_str())).join(", ");
    match best {
        0 if related.len() <= MOST => format!("available parameters: {shown}"),
        0 => format!("available parameters include {shown}; `kup doc settings` lists the shared ones"),
        _ => {
            format!("related parameters: {shown}; `kup doc {}` describes the first", related[0].name)
        }
    }
}

/// Returns the error for a value that does not match the type of its parameter.
fn invalid(param: &Param, given: &GivenValue, why: &str) -> ParamError {
    let (name, ty) = (&param.name, &param.ty);
    let (origin, hint) = match &given.origin {
        ValueOrigin::Set | ValueOrigin::Default | ValueOrigin::Playbook(_) | ValueOrigin::Asked => {
            (String::new(), set(param))
        }
        origin @ ValueOrigin::SetFile(_) => (format!(" ({origin})"), set(param)),
        origin @ ValueOrigin::Environment(variable) => {
            (format!(" ({origin})"), format!("for example `{variable}={}`", example(ty)))
        }
        // No example here: text must be quoted in a values file, and its parser already explains this.
        origin @ ValueOrigin::Values(file) => (format!(" ({origin})"), format!("check `{name}` in {file}")),
    };
    ParamError { message: format!("`{name}`{origin}: {why}"), hint, missing: None }
}

/// Returns a hint with a `--set` option. An example with braces is quoted for the shell.
fn set(param: &Param) -> String {
    let name = &param.name;
    let example = example(&param.ty);
    let quote = if example.contains('{') { "'" } else { "" };
    format!("for example `--set {quote}{name}={example}{quote}`")
}

/// Rejects the names of nodes that do not exist in the cluster. A set has each node only once.
pub fn existing(mut value: Value, facts: &dyn ClusterFacts) -> Result<Value, String> {
    if let Value::Nodes(names) = &mut value {
        let mut seen = HashSet::new();
        names.retain(|name| seen.insert(name.clone()));
    }
    let names: &[String] = match &value {
        Value::Node(name) if name != LOCAL => std::slice::from_ref(name),
        Value::Nodes(names) => names,
        _ => return Ok(value),
    };
    let nodes = facts.set(BuiltInNodeSet::Nodes);
    match names.iter().find(|name| !nodes.contains(name)) {
        None => Ok(value),
        Some(name) => {
            let near = nearest(name, nodes.iter().map(String::as_str));
            let hint = near.map_or_else(String::new, |near| format!("; did you mean `{near}`?"));
            Err(format!("unknown node `{name}`{hint}"))
        }
    }
}

/// Returns an example of a valid value for a type.
fn example(ty: &Type) -> String {
    match ty {
        Type::Bool => "true".to_string(),
        Type::Number => "3".to_string(),
        Type::Text => "\"some text\"".to_string(),
        Type::Path => "./path".to_string(),
        Type::Duration => "10m".to_string(),
        Type::Share | Type::Batch => "10%".to_string(),
        Type::Size => "2GiB".to_string(),
        Type::Version => "v1.34.2".to_string(),
        Type::Minor => "v1.34".to_string(),
        Type::Word(words) => words.first().cloned().unwrap_or_default(),
        Type::Node => "worker-1".to_string(),
        Type::Nodes => "worker-1,worker-2".to_string(),
        Type::Secret => "env(TOKEN)".to_string(),
        Type::List(of) if matches!(**of, Type::Record(_)) => format!("[{}]", example(of)),
        Type::List(of) | Type::Optional(of) => example(of),
        Type::Record(fields) => {
            let needed = fields.iter().filter(|(_, ty)| !matches!(ty, Type::Optional(_)));
            let value = |ty: &Type| match ty {
                // Inside braces a path must be quoted, as in a playbook.
                Type::Path => format!("{:?}", example(ty)),
                ty => example(ty),
            };
            let needed: Vec<String> = needed.map(|(name, ty)| format!("{name}: {}", value(ty))).collect();
            format!("{{ {} }}", needed.join(", "))
        }
    }
}

#[cfg(test)]
mod tests {
    use dsl::program::{BuiltInNodeSet, ExprKind, Func, OnFailure, Policy};
    use dsl::span::{FileId, Span};

    use super::*;
    use crate::inventory::{Inventory, Node};

    const SPAN: Span = Span { file: FileId(0), start: 0, end: 1 };

    fn program(params: &[(&str, Type, Option<ExprKind>)]) -> Program {
        let param = |(id, (name, ty, default)): (u32, &(&str, Type, Option<ExprKind>))| Param {
            id,
            set_at: None,
            is_setting: false,
            is_shipped: false,
            name: name.to_string(),
            ty: ty.clone(),
            default: default.clone().map(|kind| Expr { kind, ty: ty.clone(), span: SPAN }),
            doc: format!("what {name} is for"),
            span: SPAN,
            role: None,
            definition: None,
        };
        Program {
            brackets: Vec::new(),
            recovery: None,
            node_test: None,
            records: None,
            run_settings: Vec::new(),
            implies_first_workers: false,
            title: String::new(),
            params: (0..).zip(params).map(param).collect(),
            fixed: Vec::new(),
            attachments: Vec::new(),
            tasks: vec![],
            stages: vec![],
            on_failure: OnFailure::Abort,
            hooks: Vec::new(),
            policy: Policy::default(),
        }
    }

    fn resolve(program: &Program, given: &[(&str, &str)]) -> Result<Vec<Value>, Vec<String>> {
        let given = given.iter().map(|(k, v)| (k.to_string(), GivenValue::set(*v))).collect();
        super::resolve(program, &given, &Inventory::default())
            .map_err(|errors| errors.iter().map(|e| format!("{}; {}", e.message, e.hint)).collect())
    }

    #[test]
    fn what_is_given_counts_and_defaults_fill_the_rest() {
        let program = program(&[
            ("target", Type::Version, None),
            ("again", Type::Minor, Some(ExprKind::Param(0))),
            ("limit", Type::Number, Some(ExprKind::Literal(Value::Number(3)))),
        ]);
        let values = resolve(&program, &[("limit", "5"), ("target", "v1.34.2")]).expect("values");
        let said: Vec<String> = values.iter().map(Value::to_string).collect();
        assert_eq!(said, ["v1.34.2", "v1.34", "5"]);
    }

    #[test]
    fn all_mistakes_come_out_at_once() {
        let program = program(&[("target", Type::Version, None), ("limit", Type::Number, None)]);
        let errors = resolve(&program, &[("tarjet", "v1.34.2"), ("limit", "many")]).expect_err("mistakes");
        assert_eq!(errors.len(), 3);
        assert_eq!(errors[0], "unknown parameter `tarjet`; did you mean `target`?");
        assert_eq!(
            errors[1],
            "missing value for `target` (version): what target is for; for example `--set target=v1.34.2`"
        );
        assert!(errors[2].starts_with("`limit`: "), "{}", errors[2]);
        assert!(errors[2].ends_with("for example `--set limit=3`"), "{}", errors[2]);
    }

    #[test]
    fn a_record_is_given_whole() {
        let fields = vec![("host".to_string(), Type::Text), ("keys".to_string(), Type::Path)];
        let ty = Type::Record(fields);
        let program = program(&[("registry", ty.clone(), None)]);
        let values = resolve(&program, &[("registry", "{ host: a, keys: \"./k\" }")]).expect("values");
        assert_eq!(values[0].to_string(), "{host: a, keys: ./k}");
        let errors = resolve(&program, &[("registry.host", "a")]).expect_err("mistakes");
        assert_eq!(
            errors[0],
            "unknown parameter `registry.host`; set the whole record: `--set 'registry={ ... }'`, or `[registry]` in a `--values` file"
        );
        assert!(
            errors[1].ends_with("for example `--set 'registry={ host: \"some text\", keys: \"./path\" }'`"),
            "{}",
            errors[1]
        );
        let given =
            GivenValue { folder: PathBuf::from("/etc"), ..GivenValue::set("{ host: a, keys: \"./k\" }") };
        assert_eq!(
            given.value(&ty).map(|value| value.to_string()),
            Ok("{host: a, keys: /etc/k}".to_string())
        );
    }

    #[test]
    fn a_path_starts_from_where_it_was_written() {
        let given = GivenValue { folder: PathBuf::from("/etc/kup"), ..GivenValue::set("./snapshots") };
        assert_eq!(given.value(&Type::Path), Ok(Value::Path("/etc/kup/snapshots".to_string())));
        let list = Type::List(Box::new(Type::Path));
        let given = GivenValue { folder: PathBuf::from("/etc/kup"), ..GivenValue::set("a, /b") };
        assert_eq!(given.value(&list).map(|v| v.to_string()), Ok("/etc/kup/a, /b".to_string()));
    }

    #[test]
    fn a_set_has_each_node_once() {
        let program = program(&[("first_workers", Type::Nodes, None)]);
        let node = |name: &str| (name.to_string(), Node { name: name.to_string(), ..Node::default() });
        let nodes = ["w1", "w2", "w3"].map(node).into();
        let inventory = Inventory { nodes, ..Inventory::default() };
        let given = IndexMap::from([("first_workers".to_string(), GivenValue::set("w3,w1,w3"))]);
        let expected = Value::Nodes(vec!["w3".to_string(), "w1".to_string()]);
        assert_eq!(super::resolve(&program, &given, &inventory), Ok(vec![expected]));
    }

    #[test]
    fn a_mistake_is_told_with_who_gave_it() {
        let program = program(&[("limit", Type::Number, None)]);
        let bad = |origin| {
            let given = GivenValue { origin, ..GivenValue::set("many") };
            let given = IndexMap::from([("limit".to_string(), given)]);
            let errors = super::resolve(&program, &given, &Inventory::default()).expect_err("a mistake");
            format!("{}; {}", errors[0].message, errors[0].hint)
        };
        assert_eq!(
            bad(ValueOrigin::Environment("KUP_PARAM_limit".into())),
            "`limit` ($KUP_PARAM_limit): expected a number, found `many`; try a value such as `3`; for example `KUP_PARAM_limit=3`"
        );
        assert!(bad(ValueOrigin::Values("values.toml".into())).ends_with("check `limit` in values.toml"));
    }

    #[test]
    fn a_name_that_is_near_nothing_is_shown_all_there_is() {
        let program = program(&[("target", Type::Optional(Box::new(Type::Version)), None)]);
        let errors = resolve(&program, &[("frobnicate", "1")]).expect_err("a mistake");
        assert_eq!(errors, ["unknown parameter `frobnicate`; available parameters: target"]);
        assert_eq!(resolve(&program, &[]), Ok(vec![Value::None]));
    }

    #[test]
    fn a_default_that_has_no_value_over_this_inventory_is_told() {
        let set = Expr { kind: ExprKind::Set(BuiltInNodeSet::Etcd), ty: Type::Nodes, span: SPAN };
        let program = program(&[("node", Type::Node, Some(ExprKind::Call(Func::First, vec![set])))]);
        let errors = resolve(&program, &[]).expect_err("no etcd");
        assert!(errors[0].starts_with("cannot evaluate the default for `node`: "), "{}", errors[0]);
    }

    #[test]
    fn a_default_with_a_missing_fact_is_refused_unless_its_type_is_optional() {
        let expr = |kind: ExprKind, ty: Type| Expr { kind, ty, span: SPAN };
        let fact = || {
            let node = expr(ExprKind::Literal(Value::Node("w1".to_string())), Type::Node);
            ExprKind::Fact(Box::new(node), "apiserver".to_string())
        };
        let resolved = |ty: Type, default: ExprKind| resolve(&program(&[("v", ty, Some(default))]), &[]);
        let parts = || vec![expr(fact(), Type::Version)];
        let optional = |ty: Type| Type::Optional(Box::new(ty));
        for (ty, default) in [
            (Type::Version, fact()),
            (Type::Minor, ExprKind::Call(Func::Minor, parts())),
            (Type::Text, ExprKind::Text(parts())),
            (optional(Type::Text), ExprKind::Text(parts())),
        ] {
            let errors = resolved(ty, default).expect_err("no fact");
            assert_eq!(
                errors,
                [
                    "cannot evaluate the default for `v`: `apiserver` is unknown for w1; set it with `--set v=VALUE`"
                ]
            );
        }
        assert_eq!(resolved(optional(Type::Version), fact()), Ok(vec![Value::None]));
    }
}
