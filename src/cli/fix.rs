//! Applies the certain fixes of diagnostics, for `kup check --fix` and for editors.

use dsl::Checked;
use dsl::span::FileId;

use crate::cli::diagnostics::{Place, place};

/// A text after all certain fixes were applied.
pub(crate) struct Fixed {
    pub(crate) text: String,
    /// The changes, in the order in which they were applied.
    pub(crate) changes: Vec<Change>,
    /// The result of checking the new text.
    pub(crate) checked: Checked,
}

/// An applied fix. Its position refers to the text before the fix.
pub(crate) struct Change {
    /// The code of the diagnostic.
    pub(crate) code: &'static str,
    pub(crate) place: Place,
    /// The replaced text.
    pub(crate) was: String,
    /// The new text.
    pub(crate) is: String,
}

/// The maximum number of passes. A fix can reveal the next error, so several passes are normal. The limit
/// prevents an endless loop if a bug makes two fixes undo each other.
const ROUNDS: usize = 64;

/// Fixes a text until there are no fixes left. `check` checks a text as the content of the file.
pub(crate) fn fix(mut text: String, check: impl Fn(&str) -> Checked) -> Fixed {
    let mut changes = Vec::new();
    let mut checked = check(&text);
    for _ in 0..ROUNDS {
        let Some((better, fixed)) = dsl::apply_fixes(FileId(0), &text, &checked.diagnostics) else { break };
        for d in fixed {
            if let Some(patch) = &d.patch {
                let was = checked.sources.slice(patch.span).to_string();
                let place = place(&checked.sources, patch.span);
                changes.push(Change { code: d.code, place, was, is: patch.with.clone() });
            }
        }
        text = better;
        checked = check(&text);
    }
    Fixed { text, changes, checked }
}
