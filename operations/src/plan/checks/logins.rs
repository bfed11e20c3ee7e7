//! Warns of credentials in a plan. kup masks them in all output, but a run stores its parameters as plain text.

use dsl::value::Value;
use runtime::address::mask_logins;

use super::commands::COMMANDS;
use crate::plan::logins::{any_text, has_login};
use crate::plan::planning::Planned;
use crate::plan::reasons::{Reason, Topic};

const SECRET: &str = "use the type `secret` for it, which a command reads with `stdin=`";

/// Returns a warning for each parameter with a login, a password or a token, or one for the playbook.
pub(super) fn stored_as_plain_text(planned: &Planned) -> Vec<Reason> {
    let plan = &planned.plan;
    let is_open = |value: &Value| any_text(value, has_credential);
    let mut all = Vec::new();
    for (name, value) in &plan.params {
        if is_open(value) {
            let what = if any_text(value, has_login) { "a login" } else { "a password or a token" };
            let text = format!("`{name}` has {what}, which a run stores as plain text");
            all.push(Reason::new(Topic::Other, "login", text).with_fix(safe_way(name)));
        }
    }
    if all.is_empty() && plan.values().any(is_open) {
        let text = "the playbook has a login or a token, which a run stores as plain text";
        all.push(Reason::new(Topic::Other, "login", text).with_fix(SECRET));
    }
    all
}

fn safe_way(param: &str) -> &'static str {
    match param {
        "url" => "name an address that needs none",
        _ if COMMANDS.contains(&param) => {
            "put it into the environment of kup, and write `$TOKEN` in its place"
        }
        _ => SECRET,
    }
}

fn has_credential(text: &str) -> bool {
    has_login(text) || mask_logins(text) != text
}
