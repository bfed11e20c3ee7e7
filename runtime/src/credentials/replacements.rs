//! Finds known texts, and lists the forms in which they appear in output.

use std::collections::BTreeMap;
use std::ops::Bound;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::MASK;

/// Returns the forms in which tools print a text. The first one is the text itself.
pub(crate) fn printed(text: &str) -> [String; 5] {
    let json = serde_json::Value::from(text).to_string();
    let json = json[1..json.len() - 1].to_string();
    // Tools written in Go, such as kubectl, also escape these characters in JSON.
    let go = json.replace('&', r"\u0026").replace('<', r"\u003c").replace('>', r"\u003e");
    // A shell with `set -x` quotes its words, and messages have no tabs.
    [text.to_string(), json, go, text.replace('\'', r"'\''"), text.replace('\t', " ")]
}

/// Returns what base64 makes of a secret, for each place at which it can begin in the encoded text. Up to two bytes at
/// both ends are left out, because their characters also depend on the text around the secret.
pub(crate) fn encoded(secret: &str) -> impl Iterator<Item = String> {
    let groups = (0..3).filter_map(move |skip| {
        let rest = secret.as_bytes().get(skip..)?;
        Some(STANDARD.encode(&rest[..rest.len() / 3 * 3]))
    });
    // Shorter ones also occur by chance.
    groups.filter(|text| text.len() >= 8)
}

/// Texts with their replacements. The time of a search grows only slowly with their number.
#[derive(Clone)]
pub(crate) struct Replacements {
    pub(crate) all: BTreeMap<String, String>,
    /// Whether a text begins with this byte.
    first: [bool; 256],
}

impl Replacements {
    pub(crate) const fn new() -> Replacements {
        Replacements { all: BTreeMap::new(), first: [false; 256] }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Adds a text, unless it has a replacement already.
    pub(crate) fn add(&mut self, text: &str, replacement: &str) {
        if let Some(first) = text.bytes().next() {
            self.first[usize::from(first)] = true;
            self.all.entry(text.to_string()).or_insert_with(|| replacement.to_string());
        }
    }

    /// Returns the length and the replacement of the longest known text with which `rest` begins.
    fn longest(&self, mut rest: &str) -> Option<(usize, &str)> {
        loop {
            let (text, replacement) =
                self.all.range::<str, _>((Bound::Unbounded, Bound::Included(rest))).next_back()?;
            if rest.starts_with(text.as_str()) {
                return Some((text.len(), replacement));
            }
            // All texts that fit are before this one in the order, so they are within the common beginning.
            let same = text.chars().zip(rest.chars()).take_while(|(one, other)| one == other);
            rest = &rest[..same.map(|(c, _)| c.len_utf8()).sum::<usize>()];
        }
    }

    /// Returns the start, the end and the replacement of all known texts in a text. They can overlap.
    pub(crate) fn find<'a>(&'a self, text: &'a str) -> impl Iterator<Item = (usize, usize, &'a str)> {
        let starts = text.bytes().enumerate().filter(|(_, byte)| self.first[usize::from(*byte)]);
        starts.filter_map(|(at, _)| self.longest(&text[at..]).map(|(length, new)| (at, at + length, new)))
    }

    /// Replaces the texts in one pass, so that no replacement is replaced itself.
    pub(crate) fn replace(&self, text: String) -> String {
        let mut out = String::new();
        let mut done = 0;
        for (start, end, replacement) in self.find(&text) {
            if start >= done {
                out.extend([&text[done..start], replacement]);
                done = end;
            }
        }
        if done == 0 { text } else { out + &text[done..] }
    }

    /// Masks the texts. Texts that overlap get one mask, so that no part of them stays.
    pub(crate) fn mask(&self, text: String) -> String {
        let mut out = String::new();
        let mut done = 0;
        for (start, end, _) in self.find(&text) {
            if start >= done {
                out.extend([&text[done..start], MASK]);
            }
            done = done.max(end);
        }
        if done == 0 { text } else { out + &text[done..] }
    }
}
