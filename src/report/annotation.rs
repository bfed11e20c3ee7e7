//! Prints diagnostics as workflow commands of GitHub Actions, which shows them next to the source lines.
//! Forgejo and Gitea support the same commands.

use dsl::diagnostic::{Diagnostic, Severity};
use dsl::source::Sources;
use dsl::span::Span;
use operations::playbook::position::place;
use operations::printable;

/// Returns one line for each diagnostic. Diagnostics without a position are assigned to `file`.
pub(crate) fn annotations(file: &str, sources: &Sources, found: &[Diagnostic]) -> Vec<String> {
    found.iter().map(|d| annotation(file, sources, d)).collect()
}

/// Returns the word for a severity.
pub(super) fn level(severity: Severity) -> &'static str {
    match severity {
        Severity::Error => "error",
        Severity::Warning => "warning",
    }
}

fn annotation(file: &str, sources: &Sources, d: &Diagnostic) -> String {
    let mut message = d.message.clone();
    for hint in &d.hints {
        message.push_str(&format!("\n{hint}"));
    }

    let title = format!("title={}", property(d.code));
    let at = match d.span {
        None => format!("file={},{title}", property(file)),
        Some(span) => {
            let (from, to) = (place(sources, span), place(sources, Span { start: span.end, ..span }));
            let file = property(&from.file);
            format!(
                "file={file},line={},endLine={},col={},endColumn={},{title}",
                from.line, to.line, from.column, to.column
            )
        }
    };
    format!("::{} {at}::{}", level(d.severity), data(&message))
}

/// Escapes a message. A line break must be escaped, because the next line could be interpreted as another
/// command.
fn data(text: &str) -> String {
    let text = text.replace('%', "%25").replace('\r', "%0D").replace('\n', "%0A");
    printable(&text).into_owned()
}

/// Escapes a property, which would otherwise end at a colon or a comma.
fn property(text: &str) -> String {
    data(text).replace(':', "%3A").replace(',', "%2C")
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn hostile_text_makes_no_command() {
        assert_eq!(data("a%0A\r\n::stop-commands::x\x1b[2J"), "a%250A%0D%0A::stop-commands::x\\x1b[2J");
        assert_eq!(property("a,b::c\n"), "a%2Cb%3A%3Ac%0A");
    }
}
