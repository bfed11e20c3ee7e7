//! All words of the language with their descriptions. The checker, the hints of diagnostics, the editor
//! features and the reference read these tables. Add new words here and to `words.txt`.

use std::sync::LazyLock;

use serde::de::DeserializeOwned;
use serde::de::value::{Error, StrDeserializer};

use crate::explanation::{Explanation, explanations};
use crate::program::Set;
use crate::value::{NAMED_TYPES, Type};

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

/// The keywords that start a clause of a native task.
pub(crate) const CLAUSES: [&str; 21] = [
    "reads",
    "changes",
    "disrupts",
    "decides",
    "needs",
    "ensures",
    "follows",
    "ends",
    "gives",
    "prepares",
    "preflight",
    "long",
    "undo",
    "timeout",
    "retry",
    "kind",
    "takes",
    "rights",
    "root",
    "note",
    "source",
];

/// The clauses that a task made of steps can have.
pub(crate) const CLAIMS: [&str; 3] = ["needs", "ensures", "ends"];

/// Keywords that cannot be the first word of a verb.
pub(crate) const KEYWORDS: [&str; 26] = [
    "use", "playbook", "param", "stage", "task", "native", "on", "test", "each", "if", "else", "parallel",
    "timeout", "retry", "undo", "name", "long", "allow", "hosts", "when", "let", "gives", "window",
    "approve", "before", "after",
];

/// The names of the laws, which are the titles of their pages.
pub(crate) static LAWS: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let pages = explanations().iter().filter(|page| page.code.starts_with("K08"));
    pages.map(Explanation::title).collect()
});

/// The facts of a node with their types, and with an example if the values are not obvious.
pub(crate) static FACTS: LazyLock<[(&str, Type, &str); 21]> = LazyLock::new(|| {
    let one_of = |words: &[&str]| Type::Word(words.iter().map(|word| (*word).to_string()).collect());
    [
        ("name", Type::Text, ""),
        ("role", one_of(&["control_plane", "etcd", "worker"]), ""),
        ("control_plane", Type::Bool, ""),
        ("etcd", Type::Bool, ""),
        ("stacked", Type::Bool, ""),
        ("worker", Type::Bool, ""),
        ("taints", Type::List(Box::new(Type::Text)), "nvidia.com/gpu=present:NoSchedule"),
        ("gpu", Type::Number, ""),
        ("zone", Type::Text, "eu-central-1a"),
        ("pool", Type::Text, "web"),
        ("os", Type::Text, "Ubuntu 24.04.2 LTS"),
        ("arch", Type::Text, "amd64"),
        ("kernel", Type::Text, "6.8.0-60-generic"),
        ("cgroup", one_of(&["v1", "v2"]), ""),
        ("runtime", Type::Text, "containerd://1.7.27"),
        ("runtime_version", Type::Version, "v1.7.27"),
        ("ready", Type::Bool, ""),
        ("kubelet", Type::Version, ""),
        ("apiserver", Type::Version, ""),
        ("package_manager", Type::Text, "apt"),
        ("windows", Type::Bool, ""),
    ]
});

/// The sets of nodes that every inventory has.
pub(crate) const SETS: [(&str, Set); 4] = [
    ("nodes", Set::Nodes),
    ("control_plane", Set::ControlPlane),
    ("workers", Set::Workers),
    ("etcd", Set::Etcd),
];

/// The options of `each`, with the names of their types.
pub(crate) const EACH_OPTIONS: [(&str, &str); 3] =
    [("batch", "batch"), ("canary", "number"), ("soak", "duration")];

/// The options of the lines of a test: the lines that have the option, its name and its type.
pub(crate) static TEST_OPTIONS: [(&[&str], &str, Type); 4] = [
    (&["answer", "join", "leave"], "after", Type::Duration),
    (&["answer"], "exit", Type::Number),
    (&["join"], "pool", Type::Text),
    (&["join"], "version", Type::Version),
];

/// The rows of `words.txt`: the kind, the word and its description.
static WORDS: LazyLock<Vec<(&str, &str, &str)>> = LazyLock::new(|| {
    let rows = include_str!("words.txt").lines().filter(|line| !line.starts_with('#'));
    let rows = rows.filter_map(|row| row.split_once(' '));
    rows.filter_map(|(kind, rest)| rest.split_once(' ').map(|(word, doc)| (kind, word, doc))).collect()
});

/// Returns the words of a kind with their descriptions.
pub(crate) fn described(kind: &'static str) -> impl Iterator<Item = (&'static str, &'static str)> + Clone {
    WORDS.iter().filter(move |(own, ..)| *own == kind).map(|(_, word, doc)| (*word, *doc))
}

/// Returns the words of a kind.
pub(crate) fn names(kind: &'static str) -> impl Iterator<Item = &'static str> + Clone {
    described(kind).map(|(word, _)| word)
}

/// Returns the description of a word, if there is one of this kind.
pub(crate) fn describe(kind: &'static str, word: &str) -> Option<&'static str> {
    described(kind).find(|(known, _)| *known == word).map(|(_, doc)| doc)
}

/// Returns the variant of an enum that serde writes as this word.
pub(crate) fn variant<T: DeserializeOwned>(word: &str) -> Option<T> {
    T::deserialize(StrDeserializer::<Error>::new(word)).ok()
}

/// Returns the names of the types that have one.
pub(crate) fn type_names() -> impl Iterator<Item = &'static str> + Clone {
    NAMED_TYPES.iter().map(|named| named.name)
}

/// Returns the names of the facts.
pub fn fact_names() -> impl Iterator<Item = &'static str> + Clone {
    FACTS.iter().map(|(name, ..)| *name)
}

/// Returns the type of a fact.
pub(crate) fn fact(name: &str) -> Option<Type> {
    FACTS.iter().find(|(fact, ..)| *fact == name).map(|(_, ty, _)| ty.clone())
}

/// Returns the end of the description of a fact: an example, if there is one.
pub(crate) fn fact_example(name: &str) -> String {
    match FACTS.iter().find(|(fact, ..)| *fact == name) {
        Some((_, _, "")) | None => String::new(),
        Some((.., example)) => format!(", for example `{example}`"),
    }
}

/// Returns whether the language gives this name a meaning, so that no parameter or result can have it.
pub(crate) fn is_taken(name: &str) -> bool {
    names("set").chain(names("constant")).any(|taken| taken == name)
}

/// Returns all words of the language, grouped by kind.
pub fn words() -> Vec<Word> {
    let word = |name: &'static str, kind: &'static str, doc: &str| Word { name, kind, doc: doc.to_string() };
    let listed = |kind| described(kind).map(move |(name, doc)| word(name, kind, doc));
    let mut all: Vec<Word> = listed("word").collect();
    all.extend(NAMED_TYPES.iter().map(|ty| word(ty.name, "type", &format!("for example `{}`", ty.example))));
    all.extend(["function", "set", "constant"].into_iter().flat_map(listed));
    let fact = |name: &str, ty: &Type| format!("a fact of a node: {ty}{}", fact_example(name));
    all.extend(FACTS.iter().map(|(name, ty, _)| word(name, "fact", &fact(name, ty))));
    all.extend(listed("option"));
    all.extend(LAWS.iter().map(|name| word(name, "law", "a law; `allow` lifts it, with a reason")));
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
        assert_eq!(runtime.doc, "a fact of a node: string, for example `containerd://1.7.27`");
    }
}
