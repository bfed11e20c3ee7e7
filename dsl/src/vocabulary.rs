//! All words of the language with their types and descriptions. The checker, the hints of diagnostics, the editor
//! features and the reference read them here.
//!
//! To add a word (playbooks that already use it as a name must keep working: no verb can start with a keyword
//! in `RESERVED`, and no parameter or result can have the name of a set):
//!
//! 1. A keyword goes in `kup.pest` and `KEYWORDS`. If it starts a line, also add it to a list such as
//!    `CLAUSES`, and to the hints of `UnknownItem` or `UnknownClause`. Implement it in `parse/ast_builder.rs`
//!    and `check/`.
//! 2. A function or set needs a variant in `program/expr.rs` and an entry in its `ALL`. Add a function to
//!    `call` in `check/expr.rs` unless it takes exactly one argument, and to `depends` in
//!    `lint/conditions.rs` if it reads the cluster.
//! 3. A node fact goes in `FACTS`, `LATER_FACTS`, and `fact` in `engine/src/inventory.rs`.
//! 4. Update the grammars in `editors/` and `dsl/reference.md`. Add one case with the new meaning, and one
//!    that uses the word as a name.

mod facts;
mod functions;
mod keywords;
pub(crate) mod options;
mod sets;

use std::sync::LazyLock;

use serde::de::DeserializeOwned;
use serde::de::value::{Error, StrDeserializer};

pub use self::facts::fact_names;
pub(crate) use self::facts::{FACTS, LATER_FACTS, NodeFact, fact, fact_example};
pub(crate) use self::functions::{Function, function_names};
pub(crate) use self::keywords::{
    CLAIMS, CLAUSES, CONSTANTS, ITEMS, KEYWORDS, OUTER_ITEMS, POLICIES, RESERVED, TEST_LINES,
};
use self::options::OPTIONS;
pub(crate) use self::options::{LineOption, option_doc, options_of};
use crate::law::Law;
use crate::program::{BuiltInNodeSet, Func};
use crate::value::Type;

/// A word of the language, for the reference.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LanguageWord {
    /// The word.
    pub name: &'static str,
    /// The kind: `word`, `type`, `function`, `set`, `constant`, `fact`, `option` or `law`.
    pub kind: &'static str,
    /// The description, in Markdown. Laws are described elsewhere.
    pub doc: String,
}

/// The names of the laws.
pub(crate) static LAWS: LazyLock<Vec<&str>> = LazyLock::new(|| Law::ALL.map(Law::name).to_vec());

/// Returns the variant of an enum that serde writes as this word.
pub(crate) fn variant<T: DeserializeOwned>(word: &str) -> Option<T> {
    T::deserialize(StrDeserializer::<Error>::new(word)).ok()
}

/// Returns the names of the types that have one.
pub(crate) fn type_names() -> impl Iterator<Item = &'static str> + Clone {
    Type::NAMED.into_iter().map(|(name, _)| name)
}

/// Returns whether the language gives this name a meaning, so that no parameter or result can have it.
pub(crate) fn is_taken(name: &str) -> bool {
    BuiltInNodeSet::named(name).is_some() || CONSTANTS.doc(name).is_some()
}

/// Returns all words of the language, grouped by kind.
pub fn words() -> Vec<LanguageWord> {
    let word =
        |name: &'static str, kind: &'static str, doc: &str| LanguageWord { name, kind, doc: doc.to_string() };
    let fact = |fact: &NodeFact| format!("a node fact: {}{}", fact.ty, fact_example(fact.name));
    let mut all: Vec<LanguageWord> = KEYWORDS.0.iter().map(|(name, doc)| word(name, "word", doc)).collect();
    all.extend(Type::NAMED.map(|(name, ty)| word(name, "type", &format!("for example `{}`", ty.example()))));
    all.extend(Func::ALL.map(Func::entry).map(|entry| word(entry.name, "function", entry.doc)));
    all.extend(BuiltInNodeSet::ALL.map(|set| word(set.name(), "set", set.doc())));
    all.extend(CONSTANTS.0.iter().map(|(name, doc)| word(name, "constant", doc)));
    all.extend(FACTS.iter().map(|entry| word(entry.name, "fact", &fact(entry))));
    all.extend(OPTIONS.iter().map(|entry| word(entry.name, "option", entry.doc)));
    all.extend(
        LAWS.iter().map(|name| word(name, "law", "a safety rule; `allow LAW \"reason\"` disables it")),
    );
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_word_has_a_description_and_occurs_once() {
        let all = words();
        assert!(all.len() > 90);
        assert!(all.iter().all(|word| !word.doc.is_empty()), "{all:?}");
        for (i, word) in all.iter().enumerate() {
            assert!(all[..i].iter().all(|w| (w.name, w.kind) != (word.name, word.kind)), "{word:?} twice");
        }
        let runtime = all.iter().find(|word| word.name == "runtime").unwrap();
        assert_eq!(runtime.doc, "a node fact: string, for example `containerd://1.7.27`");
    }
}
