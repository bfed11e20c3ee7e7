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
    let patches = found.iter().filter_map(|d| Some((d.patch.as_ref()?, d)));
    let mut patches: Vec<_> = patches.filter(|(patch, _)| patch.span.file == file).collect();
    patches.sort_by_key(|(patch, _)| (patch.span.start, patch.span.end));
    let mut out = String::with_capacity(text.len() + 64);
    let mut done = Vec::new();
    let mut at = 0;
    for (patch, d) in patches {
        let (start, end) = (patch.span.start as usize, patch.span.end as usize);
        // Two fixes at the same position can be alternatives for the same error. The next pass applies the
        // second one if it is still needed.
        if start < at || (start == at && !done.is_empty()) {
            continue;
        }
        out.push_str(&text[at..start]);
        out.push_str(&patch.with);
        at = end;
        done.push(d);
    }
    out.push_str(&text[at..]);
    (!done.is_empty() && out != text).then_some((out, done))
}
