//! Applies the certain fixes of diagnostics, for `kup check --fix` and for editors.

use dsl::CheckedProgram;
use dsl::span::FileId;

use crate::playbook::position::{SourcePosition, place};

/// A text after all certain fixes were applied.
pub struct FixedText {
    /// The new text.
    pub text: String,
    /// The changes, in the order in which they were applied.
    pub changes: Vec<AppliedFix>,
    /// The result of checking the new text.
    pub checked: CheckedProgram,
}

/// An applied fix. Its position refers to the text before the fix.
pub struct AppliedFix {
    /// The code of the diagnostic.
    pub code: &'static str,
    /// Where the replaced text began.
    pub place: SourcePosition,
    /// The replaced text.
    pub was: String,
    /// The new text.
    pub is: String,
}

/// The maximum number of passes. A fix can reveal the next error, so several passes are normal. The limit
/// prevents an endless loop if a bug makes two fixes undo each other.
const ROUNDS: usize = 64;

/// Fixes a text until there are no fixes left. `check` checks a text as the content of the file.
pub fn fix(mut text: String, check: impl Fn(&str) -> CheckedProgram) -> FixedText {
    let mut changes = Vec::new();
    let mut checked = check(&text);
    for _ in 0..ROUNDS {
        let Some((better, fixed)) = dsl::apply_fixes(FileId(0), &text, &checked.diagnostics) else { break };
        for d in fixed {
            if let Some(patch) = &d.patch {
                let was = checked.sources.slice(patch.span).to_string();
                let place = place(&checked.sources, patch.span);
                changes.push(AppliedFix { code: d.code, place, was, is: patch.with.clone() });
            }
        }
        text = better;
        checked = check(&text);
    }
    FixedText { text, changes, checked }
}
