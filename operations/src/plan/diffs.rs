//! The unified diffs of `--diff`: what a plan would change in files and objects. Each step is compared with the current state.

use engine::plan::StepId;
use engine::problem::Failure;
use indexmap::{IndexMap, IndexSet};
use runtime::credentials::{is_credential_name, mask};
use runtime::driver;
use runtime::preview::Preview;
use runtime::secret::MASK;

use super::review::PlanReview;
use crate::diff::{DiffLine, unified};
use crate::library;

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
pub async fn diffs(review: &PlanReview) -> IndexMap<Diff, IndexSet<String>> {
    let mut groups: IndexMap<Diff, IndexSet<String>> = IndexMap::new();
    let mut add = |id: StepId, answer: Result<Preview, Failure>| {
        let step = review.plan.step(id);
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
    driver::previews(&review.plan, &library::actions(), &review.session, &mut add).await;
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

        let is_secret = is_credential_name(&subject);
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
fn masked_lines(text: &str, is_secret: bool) -> Vec<DiffLine<'_>> {
    let mut lines = Vec::new();
    for (compared, masked) in text.split_inclusive('\n').zip(mask(text).split('\n')) {
        let shown = if is_secret { MASK } else { masked };
        lines.push(DiffLine { compared, shown: shown.to_string() });
    }
    lines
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
            "@@ -1,2 +1,2 @@\n secretName: a\n-password = \"***\"\n+password = \"***\"\n"
        );
    }

    #[test]
    fn a_rotated_secret_and_a_private_key_stay_hidden() {
        assert_eq!(
            hunks("a\nlogin old\n", "a\nlogin ***\n", true),
            "@@ -1,2 +1,2 @@\n a\n-***\n+login ***\n"
        );
        let key = "-----BEGIN EC PRIVATE KEY-----\nabc\n-----END EC PRIVATE KEY-----\na\n";
        assert_eq!(
            hunks(key, "", false),
            "@@ -1,4 +0,0 @@\n------BEGIN EC PRIVATE KEY-----\n-***\n------END EC PRIVATE KEY-----\n-a\n"
        );
    }

    #[test]
    fn a_credential_can_follow_a_space_or_a_line_break() {
        assert_eq!(
            hunks("", "auth_pass x\n- name: DB_PASSWORD\n  value: b\n- name: C\n", false),
            "@@ -0,0 +1,4 @@\n+auth_pass ***\n+- name: DB_PASSWORD\n+  value: ***\n+- name: C\n"
        );
    }

    #[test]
    fn a_missing_final_newline_is_a_change() {
        assert_eq!(hunks("a", "a\n", false), "@@ -1 +1 @@\n-a\n\\ No newline at end of file\n+a\n");
    }
}
