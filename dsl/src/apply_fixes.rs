//! Applies the fixes that diagnostics suggest.

use crate::diagnostic::Diagnostic;
use crate::span::FileId;

/// Applies the fixes for one file. If fixes overlap, only the first one in the text is applied. Returns the
/// new text and the diagnostics that were fixed, in source order. Returns `None` if there was nothing to fix.
pub fn apply_fixes<'d>(
    file: FileId,
    text: &str,
    found: &'d [Diagnostic],
) -> Option<(String, Vec<&'d Diagnostic>)> {
    let mut patches = Vec::new();
    for diagnostic in found {
        if let Some(patch) = &diagnostic.patch
            && patch.span.file == file
        {
            patches.push((patch, diagnostic));
        }
    }
    patches.sort_by_key(|(patch, _)| (patch.span.start, patch.span.end));

    let mut out = String::with_capacity(text.len() + 64);
    let mut done = Vec::new();
    let mut at = 0;
    for (patch, diagnostic) in patches {
        let (start, end) = (patch.span.start as usize, patch.span.end as usize);
        // Two fixes at the same position can be alternatives for the same error. The next pass applies the
        // second one if it is still needed.
        if start < at || (start == at && !done.is_empty()) {
            continue;
        }
        out.push_str(&text[at..start]);
        out.push_str(&patch.with);
        at = end;
        done.push(diagnostic);
    }
    out.push_str(&text[at..]);

    if done.is_empty() || out == text {
        return None;
    }
    Some((out, done))
}
