//! Keeps the logins of addresses out of plans. kup masks them in all output, but a run stores its parameters as plain text.

use dsl::program::{Param, Program};
use dsl::source::Sources;
use dsl::value::Value;
use engine::plan::Plan;
use runtime::address::{Address, contains_login};

use super::params::Given;
use crate::library::shipped;
use crate::{Error, Exit, Result};

const ON_NODES: &str = "remove it, and store it on each node: in /etc/apt/auth.conf.d for apt, as `username` and `password` in \
                        /etc/dnf/dnf.conf for dnf, or in .curlrc of root and of your ssh user for plain files";

/// Fails if a parameter that kup itself declares has a login. Those of the user's playbooks only get a [`warning`], because
/// released versions accept them, and kup does not know another place for their login.
pub(crate) fn refuse(program: &Program, sources: &Sources, given: &Given) -> Result<()> {
    let is_refused = |param: &&Param| {
        let path = sources.path(param.span.file);
        let is_of_kup = shipped::text(path).is_some();
        let value = given.get(&param.name).and_then(|given| given.value(&param.ty).ok());
        is_of_kup && value.is_some_and(|value| has_login(&value))
    };
    let Some(Param { name, .. }) = program.params.iter().find(is_refused) else { return Ok(()) };
    let hint = match name.as_str() {
        "mirror" | "from" => ON_NODES,
        _ => "name an address that needs no login; a command can read it from a file or a variable",
    };
    let message = format!("an address in `{name}` has a login, which kup would store as plain text");
    Err(Error::new(Exit::Blocked, message).hint(hint))
}

/// Returns a warning if a plan has a login.
pub fn warning(plan: &Plan) -> Option<String> {
    let place = match plan.params.iter().find(|(_, value)| has_login(value)) {
        Some((name, _)) => format!("`{name}`"),
        None if plan.values().any(has_login) => "the playbook".to_string(),
        None => return None,
    };
    Some(format!(
        "an address in {place} has a login, which a run stores as plain text; use the type `secret` for it"
    ))
}

fn has_login(value: &Value) -> bool {
    match value {
        Value::Text(text) if text.contains('@') => {
            // If the text is only an address, its password can also have quotes.
            let is_address =
                text.starts_with("http") && text.contains("://") && !text.contains(char::is_whitespace);
            contains_login(text) || (is_address && Address(text).has_login())
        }
        Value::List(items) => items.iter().any(has_login),
        Value::Record(fields) => fields.values().any(has_login),
        _ => false,
    }
}
