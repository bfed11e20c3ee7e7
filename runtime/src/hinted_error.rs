//! An error message with its hints. They stay apart until the output, because a message can contain any text from outside.

use std::fmt;

/// A message about a problem, with hints for the user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HintedError {
    /// A lowercase fragment with the user's words in backticks.
    pub message: String,
    /// Suggestions, each a sentence fragment.
    pub hints: Vec<String>,
}

impl HintedError {
    /// Creates a message with a hint, which can be empty.
    pub fn new(message: impl Into<String>, hint: &str) -> HintedError {
        HintedError::from(message.into()).hint(hint)
    }

    /// Adds a hint, unless it is empty.
    pub fn hint(mut self, hint: &str) -> HintedError {
        self.hints.extend((!hint.is_empty()).then(|| hint.to_string()));
        self
    }

    /// Begins the message with its subject, such as a file.
    pub fn about(self, subject: &str) -> HintedError {
        HintedError { message: format!("{subject}: {}", self.message), ..self }
    }
}

impl From<String> for HintedError {
    fn from(message: String) -> HintedError {
        HintedError { message, hints: Vec::new() }
    }
}

/// Writes the message, and a line for each hint. This text is only for people.
impl fmt::Display for HintedError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        self.hints.iter().try_for_each(|hint| write!(f, "\nhint: {hint}"))
    }
}
