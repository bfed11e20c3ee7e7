//! Configures Jinja as Ansible does: the line break after a block tag is dropped, the last one is kept, nothing is escaped, and an
//! unknown name is an error.

use dsl::value::Version;
use minijinja::syntax::SyntaxConfig;
use minijinja::value::{Kwargs, StringInput};
use minijinja::{AutoEscape, Environment, Error, ErrorKind, State, UndefinedBehavior, Value as Jinja};

/// The work for one file. A unit is an instruction, or about 64 bytes of data.
const FUEL: u64 = 1_000_000;

pub(super) fn environment<'p>() -> Environment<'p> {
    let mut environment = Environment::new();
    let syntax = SyntaxConfig::builder().trim_blocks(true).keep_trailing_newline(true).build();
    environment.set_syntax(syntax.expect("the default delimiters are valid"));
    environment.set_auto_escape_callback(|_| AutoEscape::None);
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    environment.set_unknown_method_callback(minijinja_contrib::pycompat::unknown_method_callback);
    environment.set_fuel(Some(FUEL));
    // Only then does an error name the undefined value.
    environment.set_debug(true);

    // An unset parameter must not become the word `None`.
    environment.set_formatter(|output, state, value| {
        if value.is_none() {
            return Err(Error::new(ErrorKind::UndefinedError, "this value is not set"));
        }
        minijinja::escape_formatter(output, state, value)
    });
    for name in ["default", "d"] {
        environment.add_filter(name, default);
    }
    environment.add_filter("bool", boolean);
    environment.add_filter("join", join);
    environment.add_filter("to_json", minijinja::filters::tojson);
    environment.add_test("defined", |value: &Jinja| !is_missing(value));
    environment.add_test("undefined", is_missing);
    environment.add_test("version", compare_versions);
    environment
}

/// Returns whether a name is unknown, or is an unset parameter or field. Ansible has only the first case.
fn is_missing(value: &Jinja) -> bool {
    value.is_undefined() || value.is_none()
}

/// Jinja's filter, which here also replaces an unset parameter.
fn default(value: &Jinja, fallback: Option<Jinja>, replaces_false: Option<bool>) -> Jinja {
    let is_replaced = is_missing(value) || (replaces_false == Some(true) && !value.is_true());
    if is_replaced { fallback.unwrap_or_else(|| "".into()) } else { value.clone() }
}

/// Jinja's filter, which here refuses a missing item instead of leaving a gap.
fn join(
    state: &mut State<'_, '_>,
    items: &Jinja,
    separator: Option<StringInput<'_>>,
    attribute: Option<&str>,
    options: Kwargs,
) -> Result<Jinja, Error> {
    if items.is_undefined() {
        return Err(ErrorKind::UndefinedError.into());
    }

    // The result of a filter such as `map` can be read only once.
    let items: Jinja = items.try_iter()?.collect();
    let field = attribute.or(options.peek::<Option<&str>>("attribute")?);
    for item in items.try_iter()? {
        let shown = field
            .into_iter()
            .flat_map(|path| path.split('.'))
            .try_fold(item, |of, name| of.get_attr(name))?;
        if is_missing(&shown) {
            return Err(Error::new(ErrorKind::UndefinedError, "an item of this `join` has no value"));
        }
    }
    minijinja::filters::join(state, &items, separator, attribute, options)
}

/// Ansible's filter. MiniJinja's own would turn the string `false` into true.
fn boolean(value: &Jinja) -> Result<bool, Error> {
    match value.to_string().to_lowercase().as_str() {
        _ if value.is_undefined() => Err(ErrorKind::UndefinedError.into()),
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" | "none" | "" => Ok(false),
        other => Err(invalid(format!("`{other}` is not a bool"))),
    }
}

/// Ansible's test: `node.kubelet is version("1.34", ">=")`.
fn compare_versions(left: String, right: String, operator: &str) -> Result<bool, Error> {
    let parse = |text: &str| {
        let version = text.parse::<Version>().or_else(|_| format!("{text}.0").parse());
        version.map_err(|_| invalid(format!("`{text}` is not a version")))
    };
    let order = parse(&left)?.cmp(&parse(&right)?);

    match operator {
        "<" | "lt" => Ok(order.is_lt()),
        "<=" | "le" => Ok(order.is_le()),
        ">" | "gt" => Ok(order.is_gt()),
        ">=" | "ge" => Ok(order.is_ge()),
        "==" | "eq" => Ok(order.is_eq()),
        "!=" | "ne" => Ok(order.is_ne()),
        _ => Err(invalid(format!("`{operator}` is not a comparison"))),
    }
}

fn invalid(why: String) -> Error {
    Error::new(ErrorKind::InvalidOperation, why)
}
