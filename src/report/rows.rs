//! The columns in which a terminal shows a run: a mark, a name, a text and a time.

use crate::layout::{Layout, padded, width_of};
use crate::style::{DIM, RESET};

/// In a wider row, the eye loses its way from the text to the time.
const WIDEST: usize = 120;

/// The smallest width of the names.
const NARROWEST_NAME: usize = 9;

/// The color and the character before a row.
pub(crate) type RowMark = (&'static str, &'static str);

/// Formats rows with the same columns.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RowFormatter {
    /// The room for a row.
    pub(crate) layout: Layout,
    name_width: usize,
}

impl RowFormatter {
    /// Chooses the columns. A name that needs more than a quarter of the terminal moves only its own text.
    pub(crate) fn new(layout: Layout, longest_name: usize) -> RowFormatter {
        let width = layout.width().min(WIDEST);
        let name_width = longest_name.min(width / 4).max(NARROWEST_NAME);
        RowFormatter { layout: Layout::new(width, layout.is_ascii()), name_width }
    }

    /// Returns exactly one row, and shortens its text for this.
    pub(crate) fn short(self, mark: RowMark, name: &str, text: &str, time: &str) -> String {
        let time = if time.is_empty() { String::new() } else { format!("{DIM}{time}{RESET}") };
        self.layout.spread(&format!("{}{text}", self.head(mark, name)), &time)
    }

    /// Returns as many rows as the text needs.
    pub(crate) fn long(self, mark: RowMark, name: &str, text: &str) -> String {
        if width_of(name) > self.name_width {
            return format!("{}\n{}", self.head(mark, name).trim_end(), self.below("", text));
        }
        self.layout.wrap(&self.head(mark, name), text)
    }

    /// Returns rows that continue the text of the row above. `label` comes before the first one.
    pub(crate) fn below(self, label: &str, text: &str) -> String {
        self.layout.wrap(&format!("{}{label}", " ".repeat(self.name_width + 4)), text)
    }

    /// Returns the room for a text that has a time after it.
    pub(crate) fn text_width(self) -> usize {
        self.layout.width().saturating_sub(self.name_width + 4 + "  59m59s".len())
    }

    fn head(self, (color, mark): RowMark, name: &str) -> String {
        format!("{color}{mark}{RESET} {}  ", padded(name, self.name_width))
    }
}
