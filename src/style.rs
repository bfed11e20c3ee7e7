//! The formats and the colors of the output.

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OutputStyle {
    /// For a person at a terminal.
    Human,
    /// One line for each event, for pipes and CI.
    Plain,
    /// One JSON object on each line, for programs.
    Json,
}

/// For errors.
pub(crate) const RED: &str = "\x1b[1;31m";

/// For success.
pub(crate) const GREEN: &str = "\x1b[32m";

/// For waiting and for warnings.
pub(crate) const YELLOW: &str = "\x1b[33m";

/// For hints and next steps.
pub(crate) const CYAN: &str = "\x1b[36m";

/// For headings.
pub(crate) const BOLD: &str = "\x1b[1m";

/// For details.
pub(crate) const DIM: &str = "\x1b[2m";

/// Resets the color.
pub(crate) const RESET: &str = "\x1b[0m";
