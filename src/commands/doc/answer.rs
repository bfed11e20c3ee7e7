//! Collects what `kup doc` prints, so that a pager can show it as one text.

use serde::Serialize;

use crate::layout::Layout;
use crate::report::line;
use crate::style::OutputStyle;
use crate::terminal::{Console, pager};

/// The output of `kup doc`.
pub(super) struct DocAnswer {
    console: Console,
    parts: Vec<String>,
    /// The messages for stderr. They come after the text, because a pager would hide them.
    notes: Vec<String>,
}

impl DocAnswer {
    pub(super) fn new(console: Console) -> DocAnswer {
        DocAnswer { console, parts: Vec::new(), notes: Vec::new() }
    }

    pub(super) fn is_json(&self) -> bool {
        self.console.style == OutputStyle::Json
    }

    pub(super) fn layout(&self) -> Layout {
        self.console.layout()
    }

    /// Adds lines that have their layout already, such as source code.
    pub(super) fn text(&mut self, text: &str) {
        self.parts.push(text.trim_end().to_string());
    }

    /// Adds sentences. On a terminal, they wrap.
    pub(super) fn prose(&mut self, text: &str) {
        self.parts.push(self.layout().line(text));
    }

    /// Adds an object as JSON, or its text for people.
    pub(super) fn object(&mut self, object: &impl Serialize, text: impl FnOnce(Layout) -> String) {
        let part = if self.is_json() { line(object) } else { text(self.layout()) };
        self.parts.push(part);
    }

    pub(super) fn note(&mut self, text: String) {
        self.notes.push(text);
    }

    pub(super) fn show(self) {
        pager::page(self.console, &self.parts.join("\n"));
        for note in &self.notes {
            self.console.say(note);
        }
    }
}
