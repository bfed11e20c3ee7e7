//! Converts diagnostics to the types of the protocol.

use dsl::diagnostic::{Diagnostic, Severity};
use ls_types::{DiagnosticRelatedInformation, DiagnosticSeverity, DiagnosticTag, Location, NumberOrString};
use operations::plan::laws;

use super::document::Document;

/// The codes for unused declarations. Editors show them in a faded color.
const UNUSED: [&str; 3] = ["K0215", "K0216", "K0217"];

/// Converts a diagnostic. If the editor does not support related information, the label and the hints are
/// added to the message.
pub(crate) fn diagnostic(d: &Diagnostic, document: &Document, related: bool) -> ls_types::Diagnostic {
    // A diagnostic about the whole text is shown on the first line.
    let first_line = || document.range(0, document.text().lines().next().map_or(0, str::len));
    let range = d.span.map_or_else(first_line, |span| document.range_of(span));
    let mut message = d.message.clone();
    let mut information = Vec::new();
    for detail in details(d) {
        let location = Location::new(document.uri.clone(), range);
        match related {
            true => information.push(DiagnosticRelatedInformation { location, message: detail }),
            false => message.push_str(&format!("\n{detail}")),
        }
    }
    ls_types::Diagnostic {
        severity: Some(match d.severity {
            Severity::Warning => DiagnosticSeverity::WARNING,
            Severity::Error => DiagnosticSeverity::ERROR,
        }),
        code: Some(NumberOrString::String(d.code.to_string())),
        source: Some("kup".to_string()),
        related_information: Some(information).filter(|all| !all.is_empty()),
        tags: UNUSED.contains(&d.code).then(|| vec![DiagnosticTag::UNNECESSARY]),
        ..ls_types::Diagnostic::new_simple(range, message)
    }
}

/// Returns the label and the hints.
fn details(d: &Diagnostic) -> impl Iterator<Item = String> {
    let label = Some(&d.label).filter(|label| !label.is_empty()).cloned();
    let hint = |hint: &String| match laws::labelled(hint) {
        Some(_) => hint.clone(),
        None => format!("hint: {hint}"),
    };
    label.into_iter().chain(d.hints.iter().map(hint))
}
