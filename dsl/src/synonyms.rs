//! Words that users know from other languages and tools, and the words that kup has for them.

/// Words of kup, each with the other words that mean it.
pub(crate) struct Synonyms(&'static [(&'static str, &'static [&'static str])]);

/// The keywords that start an item of a file.
pub(crate) const ITEMS: Synonyms = Synonyms(&[
    ("use", &["import", "include", "require"]),
    ("param", &["var", "variable", "input", "const"]),
    ("task", &["def", "fn", "func", "function", "fun"]),
    ("stage", &["job", "phase"]),
]);

/// The names of types.
pub(crate) const TYPES: Synonyms = Synonyms(&[
    ("string", &["text", "str"]),
    ("number", &["int", "integer", "int64"]),
    ("bool", &["boolean"]),
    ("duration", &["time", "timeout"]),
    ("path", &["file"]),
    ("share", &["percent"]),
]);

/// The constants.
pub(crate) const CONSTANTS: Synonyms = Synonyms(&[
    ("true", &["yes", "on", "True", "TRUE"]),
    ("false", &["no", "off", "False", "FALSE"]),
    ("none", &["null", "nil", "None"]),
    ("local", &["localhost"]),
]);

/// The verbs of the standard library.
pub(crate) const VERBS: Synonyms = Synonyms(&[
    ("run command", &["command", "exec", "shell"]),
    ("reboot", &["restart node"]),
    ("wait healthy", &["wait ready"]),
]);

/// Units that are written as a separate word: `10 minutes`.
pub(crate) const UNITS: Synonyms = Synonyms(&[
    ("ms", &["ms", "millisecond", "milliseconds"]),
    ("s", &["s", "sec", "secs", "second", "seconds"]),
    ("m", &["m", "min", "mins", "minute", "minutes"]),
    ("h", &["h", "hr", "hrs", "hour", "hours"]),
    ("d", &["d", "day", "days"]),
    ("w", &["w", "week", "weeks"]),
    ("%", &["percent"]),
    ("GiB", &["GiB"]),
    ("MiB", &["MiB"]),
]);

impl Synonyms {
    /// Returns each other word with the word that kup has for it.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        self.0.iter().flat_map(|(own, others)| others.iter().map(move |other| (*other, *own)))
    }

    /// Returns the word that kup has for a word of another language.
    pub(crate) fn translate(&self, word: &str) -> Option<&'static str> {
        self.pairs().find(|(other, _)| *other == word).map(|(_, own)| own)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_synonym_belongs_to_one_kind() {
        assert_eq!(UNITS.translate("minutes"), Some("m"));
        assert_eq!(VERBS.translate("wait ready"), Some("wait healthy"));
        assert_eq!(TYPES.translate("import"), None);
    }
}
