//! Warns of credentials in a plan. kup masks them in all output, but a run stores its parameters as plain text.

use dsl::value::Value;
use runtime::credentials::{contains_credential, in_value, is_distinctive};

use super::commands::COMMANDS;
use crate::plan::issue::{PlanIssue, Topic};
use crate::plan::review::PlanReview;
use crate::plan::url_credentials::{any_text, has_login};

const SECRET: &str = "declare it as a `secret`, and pass it to the command with `stdin=`";

/// Returns a warning for each parameter with a login, a password or a token, or one for the playbook.
pub(super) fn stored_as_plain_text(review: &PlanReview) -> Vec<PlanIssue> {
    let plan = &review.plan;
    let is_open = |value: &Value| any_text(value, has_credential);
    let mut all = Vec::new();
    for (name, value) in &plan.params {
        let found = in_value(name, value);
        if is_open(value) || !found.is_empty() {
            let what = if any_text(value, has_login) { "credentials" } else { "a password or token" };
            let mut text = format!("`{name}` contains {what}, which the run would store in plain text");
            if !found.iter().all(|credential| is_distinctive(credential)) {
                text += "; it is too short or common to be masked everywhere";
            }
            all.push(PlanIssue::new(Topic::Other, "login", text).with_fix(safe_way(name)));
        }
    }
    if all.is_empty() && plan.values().any(is_open) {
        let text = "the playbook contains credentials or a token, which the run would store in plain text";
        all.push(PlanIssue::new(Topic::Other, "login", text).with_fix(SECRET));
    }
    all
}

fn safe_way(param: &str) -> &'static str {
    match param {
        "url" => "use a URL that needs no credentials",
        _ if COMMANDS.contains(&param) => {
            "export it as an environment variable, and use `$TOKEN` in its place"
        }
        _ => SECRET,
    }
}

fn has_credential(text: &str) -> bool {
    has_login(text) || contains_credential(text)
}
