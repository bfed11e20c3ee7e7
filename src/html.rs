//! Escapes text for the HTML pages of runs and of the documentation.

/// The characters with a meaning in HTML, each with its entity. `&` is the first one, because each entity has it.
pub(crate) const ENTITIES: [(char, &str); 5] =
    [('&', "&amp;"), ('<', "&lt;"), ('>', "&gt;"), ('"', "&quot;"), ('\'', "&#39;")];

/// Escapes a text for the content of an element, or for an attribute in quotes.
pub(crate) fn escaped(text: &str) -> String {
    ENTITIES.iter().fold(text.to_string(), |text, (c, entity)| text.replace(*c, entity))
}
