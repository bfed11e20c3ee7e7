//! Keeps logins, passwords and tokens out of plans. kup masks them in all output, but a run stores its parameters as plain text.

use dsl::program::{Param, Program};
use dsl::source::Sources;
use dsl::value::Value;
use runtime::address::{Address, contains_login};
use runtime::credentials::has_mask;

use super::params::GivenValues;
use crate::library::shipped;
use crate::{Error, Exit, Result};

const ON_NODES: &str = "remove them, and store them on each node: in /etc/apt/auth.conf.d for apt, as `username` and `password` in \
                        /etc/dnf/dnf.conf for dnf, or in .curlrc for root and your SSH user for direct downloads";

/// Fails if a value is a copy of masked output, or if a parameter that kup itself declares has a login. Those of the user's playbooks only get a warning, because
/// released versions accept them, and kup does not know another place for their login.
pub(crate) fn refuse(program: &Program, sources: &Sources, given: &GivenValues) -> Result<()> {
    for param in &program.params {
        let value = given.get(&param.name).and_then(|given| given.value(&param.ty).ok());
        if value.is_some_and(|value| any_text(&value, has_mask)) {
            let message = format!("`{}` contains `***`, which is how kup masks a password", param.name);
            return Err(Error::new(Exit::Blocked, message).hint("pass the original value"));
        }
    }

    let is_refused = |param: &&Param| {
        let path = sources.path(param.span.file);
        let is_of_kup = shipped::text(path).is_some();
        let value = given.get(&param.name).and_then(|given| given.value(&param.ty).ok());
        is_of_kup && value.is_some_and(|value| any_text(&value, has_login))
    };
    let Some(Param { name, .. }) = program.params.iter().find(is_refused) else { return Ok(()) };
    let hint = match name.as_str() {
        "mirror" | "from" => ON_NODES,
        _ => "use a URL without credentials; a command can read them from a file or an environment variable",
    };
    let message = format!("a URL in `{name}` contains credentials, which kup would store in plain text");
    Err(Error::new(Exit::Blocked, message).hint(hint))
}

pub(super) fn has_login(text: &str) -> bool {
    // If the text is only an address, its password can also have quotes.
    let is_address =
        || text.starts_with("http") && text.contains("://") && !text.contains(char::is_whitespace);
    text.contains('@') && (contains_login(text) || (is_address() && Address(text).has_login()))
}

pub(super) fn any_text(value: &Value, is_meant: fn(&str) -> bool) -> bool {
    match value {
        Value::Text(text) => is_meant(text),
        Value::List(items) => items.iter().any(|item| any_text(item, is_meant)),
        Value::Record(fields) => fields.values().any(|field| any_text(field, is_meant)),
        _ => false,
    }
}
