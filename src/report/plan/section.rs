//! The sections of a plan, with their labels in a column.

use operations::one_line;

use crate::layout::{Layout, width_of};
use crate::style::{BOLD, RESET};

/// The width of the column with the labels.
pub(super) const LABEL_WIDTH: usize = 10;

/// One section.
#[derive(Default)]
pub(super) struct Section {
    pub(super) label: &'static str,
    /// The text after the label. It can be empty.
    pub(super) head: String,
    pub(super) lines: Vec<SectionLine>,
}

/// A line of a section. Its texts are escaped.
pub(super) enum SectionLine {
    /// A mark or an indent, and a text that wraps after it.
    Text(String, String),
    /// A table whose third column wraps.
    Table(Vec<[String; 4]>),
}

impl SectionLine {
    /// Returns a line without a mark, and escapes its text.
    pub(super) fn of(text: &str) -> SectionLine {
        SectionLine::Text(String::new(), one_line(text))
    }

    /// Returns a line that belongs to the one before it, and escapes its text.
    pub(super) fn below(text: &str) -> SectionLine {
        SectionLine::Text("  ".to_string(), one_line(text))
    }

    fn rows(&self, layout: Layout, start: &str) -> String {
        match self {
            SectionLine::Text(mark, text) => layout.wrap(&format!("{start}{mark}"), text),
            SectionLine::Table(rows) => {
                // Beside the labels, a narrow terminal has no room for all columns.
                let widest =
                    |column: usize| rows.iter().map(|row| width_of(&row[column]) + 2).max().unwrap_or(0);
                let fits = width_of(start) + (0..4).map(widest).sum::<usize>() <= layout.width();
                layout.table(if fits { start } else { "  " }, rows, 2)
            }
        }
    }
}

impl Section {
    /// Creates a section without lines.
    pub(super) fn new(label: &'static str, head: impl Into<String>) -> Section {
        Section { label, head: head.into(), lines: Vec::new() }
    }

    /// Returns its text. It is empty if the section has nothing to say.
    pub(super) fn text(&self, layout: Layout) -> String {
        if self.head.is_empty() && self.lines.is_empty() {
            return String::new();
        }

        let mut lines = self.lines.iter();
        let label = format!("{BOLD}{:LABEL_WIDTH$}{RESET}", self.label);
        let mut rows = vec![match self.head.as_str() {
            "" => lines.next().map(|first| first.rows(layout, &label)).unwrap_or_default(),
            head => layout.wrap(&label, head),
        }];
        rows.extend(lines.map(|line| line.rows(layout, &" ".repeat(LABEL_WIDTH))));
        rows.join("\n")
    }
}
