//! All words of the language with their types and descriptions. The checker, the hints of diagnostics, the editor
//! features and the reference read them here. Add new words to `vocabulary.toml`.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde::de::value::{Error, StrDeserializer};

use crate::law::Law;
use crate::program::{Func, Op};
use crate::value::Type;

/// A word of the language, for the reference.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Word {
    /// The word.
    pub name: &'static str,
    /// The kind: `word`, `type`, `function`, `set`, `constant`, `fact`, `option` or `law`.
    pub kind: &'static str,
    /// The description, in Markdown. Laws are described elsewhere.
    pub doc: String,
}

/// The keywords that start an item of a file.
pub(crate) const ITEMS: [&str; 8] = ["use", "playbook", "param", "stage", "task", "native", "on", "test"];

/// The keywords that start an item only at the top level of a file. In a block, they start a step or a policy.
pub(crate) const OUTER_ITEMS: [&str; 3] = ["at", "set", "hosts"];

/// The keywords that start a clause of a native task.
pub(crate) static CLAUSES: LazyLock<Vec<&str>> =
    LazyLock::new(|| VOCABULARY.clauses.iter().map(String::as_str).collect());

/// The clauses that a task made of steps can have.
pub(crate) const CLAIMS: [&str; 3] = ["needs", "ensures", "ends"];

/// The names of the laws.
pub(crate) static LAWS: LazyLock<Vec<&str>> = LazyLock::new(|| Law::ALL.map(Law::name).to_vec());

/// The words of the language. They are read when they are first needed.
pub(crate) static VOCABULARY: LazyLock<Vocabulary> =
    LazyLock::new(|| toml::from_str(include_str!("vocabulary.toml")).expect("the tests read this table"));

/// The tables of `vocabulary.toml`.
#[derive(Deserialize)]
pub(crate) struct Vocabulary {
    clauses: Vec<String>,
    pub reserved: BTreeSet<String>,
    operators: Vec<(String, Op)>,
    pub keywords: Table,
    pub types: Vec<NamedType>,
    pub sets: Table,
    pub constants: Table,
    pub facts: Vec<Fact>,
    pub policies: Table,
    pub test_lines: Table,
    pub options: Vec<LineOption>,
    pub functions: Vec<Function>,
}

/// Words that have only a description.
#[derive(Deserialize)]
pub(crate) struct Table(pub Vec<Entry>);

/// A word with its description.
#[derive(Deserialize)]
pub(crate) struct Entry {
    pub name: String,
    pub doc: String,
}

/// A type that has a name, with its description and an example for messages.
#[derive(Deserialize)]
pub(crate) struct NamedType {
    pub name: String,
    pub ty: Type,
    pub description: String,
    pub example: String,
}

/// A fact of a node.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Fact {
    pub name: String,
    pub ty: Type,
    example: Option<String>,
}

/// An option of `each` or of a line of a test.
#[derive(Deserialize)]
pub(crate) struct LineOption {
    pub name: String,
    /// The first words of the lines that have the option.
    lines: Vec<String>,
    pub ty: Type,
    pub doc: String,
}

/// A built-in function.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Function {
    pub name: String,
    /// The description of the arguments.
    pub takes: String,
    /// The type of the argument, if there is only one type.
    pub argument: Option<Type>,
    pub result: Type,
    pub doc: String,
}

impl Table {
    /// Returns the words.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> + Clone {
        self.0.iter().map(|entry| entry.name.as_str())
    }

    /// Returns the description of a word, if the table has it.
    pub(crate) fn doc(&self, word: &str) -> Option<&str> {
        self.0.iter().find(|entry| entry.name == word).map(|entry| entry.doc.as_str())
    }
}

impl Op {
    /// Returns the operator with a sign.
    pub(crate) fn of(sign: &str) -> Option<Op> {
        VOCABULARY.operators.iter().find(|(known, _)| known == sign).map(|(_, op)| *op)
    }

    /// Returns the sign, as in a playbook.
    pub(crate) fn sign(self) -> &'static str {
        VOCABULARY.operators.iter().find(|(_, op)| *op == self).map_or("", |(sign, _)| sign)
    }
}

impl Func {
    /// Returns the signature and the description.
    pub(crate) fn entry(self) -> &'static Function {
        let mut functions = VOCABULARY.functions.iter();
        functions.find(|known| variant(&known.name) == Some(self)).expect("the table has every function")
    }
}

/// Returns the variant of an enum that serde writes as this word.
pub(crate) fn variant<T: DeserializeOwned>(word: &str) -> Option<T> {
    T::deserialize(StrDeserializer::<Error>::new(word)).ok()
}

/// Returns the names of the types that have one.
pub(crate) fn type_names() -> impl Iterator<Item = &'static str> + Clone {
    VOCABULARY.types.iter().map(|named| named.name.as_str())
}

/// Returns the names of the functions.
pub(crate) fn function_names() -> impl Iterator<Item = &'static str> + Clone {
    VOCABULARY.functions.iter().map(|function| function.name.as_str())
}

/// Returns the names of the facts.
pub fn fact_names() -> impl Iterator<Item = &'static str> + Clone {
    VOCABULARY.facts.iter().map(|fact| fact.name.as_str())
}

/// Returns the type of a fact.
pub(crate) fn fact(name: &str) -> Option<Type> {
    VOCABULARY.facts.iter().find(|fact| fact.name == name).map(|fact| fact.ty.clone())
}

/// Returns the end of the description of a fact: an example, if there is one.
pub(crate) fn fact_example(name: &str) -> String {
    let example =
        VOCABULARY.facts.iter().find(|fact| fact.name == name).and_then(|fact| fact.example.as_ref());
    example.map_or_else(String::new, |example| format!(", for example `{example}`"))
}

/// Returns the options of the lines that begin with a word.
pub(crate) fn options_of(line: &str) -> impl Iterator<Item = &'static LineOption> {
    VOCABULARY.options.iter().filter(move |option| option.lines.iter().any(|own| own == line))
}

/// Returns the description of an option.
pub(crate) fn option_doc(name: &str) -> Option<&'static str> {
    VOCABULARY.options.iter().find(|option| option.name == name).map(|option| option.doc.as_str())
}

/// Returns whether the language gives this name a meaning, so that no parameter or result can have it.
pub(crate) fn is_taken(name: &str) -> bool {
    VOCABULARY.sets.names().chain(VOCABULARY.constants.names()).any(|taken| taken == name)
}

/// Returns all words of the language, grouped by kind.
pub fn words() -> Vec<Word> {
    let Vocabulary { keywords, types, functions, sets, constants, facts, options, .. } = &*VOCABULARY;
    let word = |name: &'static str, kind: &'static str, doc: &str| Word { name, kind, doc: doc.to_string() };
    let fact = |fact: &Fact| format!("a fact of a node: {}{}", fact.ty, fact_example(&fact.name));
    let mut all: Vec<Word> = keywords.0.iter().map(|entry| word(&entry.name, "word", &entry.doc)).collect();
    all.extend(types.iter().map(|ty| word(&ty.name, "type", &format!("for example `{}`", ty.example))));
    all.extend(functions.iter().map(|entry| word(&entry.name, "function", &entry.doc)));
    all.extend(sets.0.iter().map(|entry| word(&entry.name, "set", &entry.doc)));
    all.extend(constants.0.iter().map(|entry| word(&entry.name, "constant", &entry.doc)));
    all.extend(facts.iter().map(|entry| word(&entry.name, "fact", &fact(entry))));
    all.extend(options.iter().map(|entry| word(&entry.name, "option", &entry.doc)));
    all.extend(LAWS.iter().map(|name| word(name, "law", "a law; `allow` lifts it, with a reason")));
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::program::Set;

    #[test]
    fn every_word_has_a_description_and_occurs_once() {
        let all = words();
        assert!(all.len() > 90);
        assert!(all.iter().all(|word| !word.doc.is_empty()), "{all:?}");
        for (i, word) in all.iter().enumerate() {
            assert!(all[..i].iter().all(|w| (w.name, w.kind) != (word.name, word.kind)), "{word:?} twice");
        }
        let runtime = all.iter().find(|word| word.name == "runtime").unwrap();
        assert_eq!(runtime.doc, "a fact of a node: string, for example `containerd://1.7.27`");
    }

    #[test]
    fn every_function_and_every_set_is_a_variant() {
        for known in &VOCABULARY.functions {
            assert_eq!(variant(&known.name).map(|func: Func| &func.entry().name), Some(&known.name));
        }
        assert!(VOCABULARY.sets.names().all(|name| variant::<Set>(name).is_some()));
    }
}
