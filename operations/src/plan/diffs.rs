//! The unified diffs of `--diff`: what a plan would change in files and objects. Each step is compared with the current state.

use engine::plan::StepId;
use engine::problem::Failure;
use indexmap::{IndexMap, IndexSet};
use runtime::preview::Preview;

use super::planning::Planned;
use crate::diff::{Line, unified};

const MASK: &str = "***";

/// The endings of the names of settings and files that contain credentials, in lowercase and without `-` and `_`.
const CREDENTIALS: [&str; 14] = [
    "accesskey",
    "apikey",
    "auth",
    "authorization",
    "authpass",
    "keydata",
    "passphrase",
    "passwd",
    "password",
    "privatekey",
    "secret",
    "secretkey",
    "shadow",
    "token",
];

/// The change of a file or an object.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct Diff {
    /// The file, the object, or a step whose change is unknown.
    pub subject: String,
    /// A change that the diff does not show.
    pub note: Option<String>,
    /// The unified diff. It is empty if the note says everything.
    pub text: String,
}

/// Returns each distinct diff once, with its nodes.
#[runtime::boxed(?Send)]
pub async fn diffs(planned: &Planned) -> IndexMap<Diff, IndexSet<String>> {
    let mut groups: IndexMap<Diff, IndexSet<String>> = IndexMap::new();
    let mut add = |id: StepId, answer: Result<Preview, Failure>| {
        let step = planned.plan.step(id);
        let diff = match answer {
            Ok(preview) => Diff::of(preview),
            Err(failure) => Diff {
                subject: step.short_text(),
                note: Some(format!("no diff: {failure}")),
                text: String::new(),
            },
        };
        if diff.note.is_some() || !diff.text.is_empty() {
            groups.entry(diff).or_default().extend(step.node.clone());
        }
    };
    runtime::driver::previews(&planned.plan, &crate::library::actions(), &planned.session, &mut add).await;
    groups
}

impl Diff {
    fn of(Preview { subject, old, new, mut note, has_secret }: Preview) -> Diff {
        if old == new {
            if has_secret && note.is_none() {
                note = Some("only a secret may change".to_string());
            }
            return Diff { subject, note, text: String::new() };
        }

        let is_secret = is_credential(&subject);
        let mut old_lines = masked_lines(old.as_deref().unwrap_or_default(), is_secret);
        let new_lines = masked_lines(new.as_deref().unwrap_or_default(), is_secret);
        if has_secret {
            for line in &mut old_lines {
                line.shown = MASK.to_string();
            }
        }

        let [from, to] =
            [&old, &new].map(|content| if content.is_some() { subject.as_str() } else { "/dev/null" });
        let text = format!("--- {from}\n+++ {to}\n{}", unified(&old_lines, &new_lines));
        Diff { subject, note, text }
    }
}

/// Splits a text into lines, and masks the credentials that no playbook has declared as secrets.
fn masked_lines(text: &str, is_secret: bool) -> Vec<Line<'_>> {
    let mut lines = Vec::new();
    let mut is_in_key = false;
    // The indentation of a YAML line whose credential follows on deeper lines.
    let mut block = None;
    for compared in text.split_inclusive('\n') {
        let line = compared.trim_end_matches('\n');
        let indent = line.len() - line.trim_start().len();
        let is_in_block = block.is_some_and(|start| indent > start || indent == line.len());
        if !is_in_block {
            block = if opens_credential(line.trim()) { Some(indent) } else { None };
        }

        is_in_key |= line.contains("-----BEGIN") && line.contains("PRIVATE KEY");
        let shown =
            if is_secret || is_in_key || is_in_block { MASK.to_string() } else { masked_setting(line) };
        is_in_key &= !line.contains("-----END");
        lines.push(Line { compared, shown });
    }
    lines
}

/// Returns whether a line is like `password: |` or `- name: DB_PASSWORD`.
fn opens_credential(line: &str) -> bool {
    let Some((key, value)) = line.split_once(": ") else { return false };
    if key == "- name" { is_credential(value) } else { is_credential(key) && value.starts_with(['|', '>']) }
}

/// Masks the rest of a line such as `password = "..."` or `token: ...`.
fn masked_setting(line: &str) -> String {
    let mut start = 0;
    for (at, _) in line.match_indices([':', '=']) {
        let value = line[at + 1..].trim_start();
        if is_credential(&line[start..at]) && !["", "true", "false", "{"].contains(&value) {
            return format!("{}{MASK}", &line[..line.len() - value.len()]);
        }
        start = at + 1;
    }

    // netrc and keepalived separate the value with a space.
    if let Some((name, _)) = line.trim_end().rsplit_once([' ', '\t'])
        && is_credential(name)
    {
        return format!("{name} {MASK}");
    }
    line.to_string()
}

fn is_credential(name: &str) -> bool {
    // A container's variable appears as `env[DB_PASSWORD].value`.
    let name = name.trim_end_matches(".value").replace(['-', '_', '"', '\'', ']'], "").to_ascii_lowercase();
    CREDENTIALS.iter().any(|ending| name.trim_end().ends_with(ending))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hunks(old: &str, new: &str, has_secret: bool) -> String {
        let preview = Preview {
            subject: "/a".into(),
            old: Some(old.into()),
            new: Some(new.into()),
            note: None,
            has_secret,
        };
        Diff::of(preview).text.replace("--- /a\n+++ /a\n", "")
    }

    #[test]
    fn a_changed_password_shows_as_a_change_without_its_values() {
        assert_eq!(
            hunks("secretName: a\npassword = \"old\"\n", "secretName: a\npassword = \"new\"\n", false),
            "@@ -1,2 +1,2 @@\n secretName: a\n-password = ***\n+password = ***\n"
        );
    }

    #[test]
    fn a_rotated_secret_and_a_private_key_stay_hidden() {
        assert_eq!(
            hunks("a\nlogin old\n", "a\nlogin ***\n", true),
            "@@ -1,2 +1,2 @@\n a\n-***\n+login ***\n"
        );
        let key = "-----BEGIN EC PRIVATE KEY-----\nabc\n-----END EC PRIVATE KEY-----\na\n";
        assert_eq!(hunks(key, "", false), "@@ -1,4 +0,0 @@\n-***\n-***\n-***\n-a\n");
    }

    #[test]
    fn a_credential_can_follow_a_space_or_a_line_break() {
        assert_eq!(
            hunks("", "auth_pass a\n- name: DB_PASSWORD\n  value: b\n- name: C\n", false),
            "@@ -0,0 +1,4 @@\n+auth_pass ***\n+- name: DB_PASSWORD\n+***\n+- name: C\n"
        );
    }

    #[test]
    fn a_missing_final_newline_is_a_change() {
        assert_eq!(hunks("a", "a\n", false), "@@ -1 +1 @@\n-a\n\\ No newline at end of file\n+a\n");
    }
}
