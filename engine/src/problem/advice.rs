//! Advice: a sentence for people, and its remedies as values. kup proposes only the remedies, whatever the sentence says.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Remedy;
use crate::text::like_text;

/// The advice for one problem. It dereferences to its sentence, which can be empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Advice {
    text: Box<str>,
    remedies: Box<[Remedy]>,
    /// Whether it is from a journal that has only the sentence. kup then writes it again in the same form.
    is_old: bool,
}

impl Advice {
    /// Creates advice whose sentence has the line of a remedy between two texts.
    pub fn new(before: &str, remedy: Remedy, after: &str) -> Advice {
        let text = format!("{before}`{}`{after}", remedy.line(""));
        Advice::with_remedies(&text, vec![remedy])
    }

    /// Creates advice whose sentence names its remedies in its own words.
    pub fn with_remedies(text: &str, remedies: Vec<Remedy>) -> Advice {
        Advice { text: text.into(), remedies: remedies.into(), is_old: false }
    }

    /// Reads a hint that has only a sentence: one from the journal of an older kup, or from a table of a user.
    pub fn parse(text: &str) -> Advice {
        Advice::with_remedies(text, old::remedies(text))
    }

    /// Joins the advice for several problems. Equal advice appears once.
    pub fn join<'a>(all: impl IntoIterator<Item = &'a Advice>) -> Advice {
        let mut texts = indexmap::IndexSet::new();
        let mut remedies: Vec<Remedy> = Vec::new();
        for advice in all {
            if !advice.is_empty() {
                texts.insert(&*advice.text);
            }
            for remedy in &advice.remedies {
                if !remedies.contains(remedy) {
                    remedies.push(remedy.clone());
                }
            }
        }
        Advice::with_remedies(&Vec::from_iter(texts).join("; "), remedies)
    }

    /// Returns the remedies. The problem needs all of them.
    pub fn remedies(&self) -> &[Remedy] {
        &self.remedies
    }

    /// Returns the parameters that it sets, with their values.
    pub fn values(&self) -> impl Iterator<Item = (&str, &str)> {
        self.remedies.iter().filter_map(|remedy| match remedy {
            Remedy::Set { param, value, .. } => Some((param.as_str(), value.as_str())),
            _ => None,
        })
    }

    /// Returns its commands of other programs.
    pub fn commands(&self) -> impl Iterator<Item = &str> {
        self.remedies.iter().filter_map(|remedy| match remedy {
            Remedy::Shell { command } => Some(command.as_str()),
            _ => None,
        })
    }

    /// Returns the same remedies with another sentence.
    pub fn reworded(&self, text: impl Into<String>) -> Advice {
        Advice::with_remedies(&text.into(), self.remedies.to_vec())
    }

    /// Changes the sentence and the values of the remedies, for example to mask secrets.
    pub fn map(&self, change: impl Fn(&str) -> String) -> Advice {
        let remedies = self.remedies.iter().map(|remedy| remedy.clone().map(&change)).collect();
        Advice::with_remedies(&change(&self.text), remedies)
    }
}

impl From<String> for Advice {
    fn from(text: String) -> Advice {
        Advice { text: text.into(), ..Advice::default() }
    }
}

impl From<&String> for Advice {
    fn from(text: &String) -> Advice {
        text.clone().into()
    }
}

impl From<&Advice> for Advice {
    fn from(advice: &Advice) -> Advice {
        advice.clone()
    }
}

like_text!(Advice, text);

/// Stores advice in the fields `hint` and `remedies`, for `#[serde(flatten, with = "as_hint")]`.
pub(super) mod as_hint {
    use super::{Advice, Deserialize, Deserializer, Remedy, Serialize, Serializer};

    #[derive(Serialize, Deserialize)]
    struct Stored {
        #[serde(default, skip_serializing_if = "String::is_empty")]
        hint: String,
        /// `None` without a hint, and in the journals of older versions.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        remedies: Option<Vec<Remedy>>,
    }

    pub(in crate::problem) fn serialize<S: Serializer>(advice: &Advice, to: S) -> Result<S::Ok, S::Error> {
        let remedies = (!advice.is_old && *advice != Advice::default()).then(|| advice.remedies.to_vec());
        Stored { hint: advice.to_string(), remedies }.serialize(to)
    }

    pub(in crate::problem) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Advice, D::Error> {
        let Stored { hint, remedies } = Stored::deserialize(from)?;
        Ok(match remedies {
            Some(remedies) => Advice::with_remedies(&hint, remedies),
            None => Advice { is_old: !hint.is_empty(), ..Advice::parse(&hint) },
        })
    }
}

/// Writes advice as the JSON fields `fix` and `remedies`, for `#[serde(flatten, with = "as_fix")]`.
pub mod as_fix {
    use super::{Advice, Deserialize, Deserializer, Remedy, Serialize, Serializer};

    #[derive(Serialize, Deserialize)]
    struct Stored {
        fix: String,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        remedies: Vec<Remedy>,
    }

    /// Writes both fields.
    pub fn serialize<S: Serializer>(advice: &Advice, to: S) -> Result<S::Ok, S::Error> {
        Stored { fix: advice.to_string(), remedies: advice.remedies.to_vec() }.serialize(to)
    }

    /// Reads both fields.
    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Advice, D::Error> {
        Stored::deserialize(from).map(|Stored { fix, remedies }| Advice::with_remedies(&fix, remedies))
    }
}

/// Finds the remedies in a sentence.
mod old {
    use super::Remedy;
    use crate::problem::Values;

    /// The examples in the hints of kup 0.5.0 and older that look like values.
    const EXAMPLES: [&str; 2] = ["e.g. `--set from=cp2`", "`--set mirror=https://mirror.example/release`"];

    pub(super) fn remedies(hint: &str) -> Vec<Remedy> {
        let text = EXAMPLES.iter().fold(hint.to_string(), |text, example| text.replace(example, ""));
        let mut remedies: Vec<Remedy> =
            values(&text).iter().map(|(name, value)| Remedy::set(name, value)).collect();

        for command in text.split("`kup ").skip(1).filter_map(|rest| Some(rest.split_once('`')?.0)) {
            match command.split(' ').collect::<Vec<&str>>().as_slice() {
                ["retry", ..] => remedies.push(Remedy::RETRY),
                ["skip", ..] => remedies.push(Remedy::SKIP),
                ["run", playbook, options @ ..] => {
                    let excluded = options.windows(2).filter(|pair| pair[0] == "--without");
                    let without = excluded.map(|pair| pair[1].to_string()).collect();
                    remedies.push(Remedy::Run {
                        playbook: playbook.to_string(),
                        set: values(command),
                        without,
                    });
                }
                _ => {}
            }
        }
        remedies
    }

    /// Returns the pairs `name=value`, without placeholders such as `FILE`. A hint begins with its safest value for a name.
    fn values(text: &str) -> Values {
        let mut values = Values::new();
        for word in text.split(|c: char| c.is_whitespace() || "`,;()".contains(c)) {
            // The address of a mirror ends with a colon.
            let word = if word.contains("://") {
                word.trim_end_matches('.')
            } else {
                word.trim_end_matches(['.', ':'])
            };
            if let Some((name, value)) = word.split_once('=')
                && !value.trim_matches(['[', ']']).chars().all(|c| c.is_ascii_uppercase())
            {
                values.entry(name.to_string()).or_insert_with(|| value.to_string());
            }
        }
        values
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::problem::Failure;

    fn read(hint: &str) -> Advice {
        let failure = serde_json::json!({ "class": "final", "message": "no", "hint": hint });
        serde_json::from_value::<Failure>(failure).unwrap().hint
    }

    #[test]
    fn a_new_journal_has_only_the_remedies_that_were_given() {
        for hint in [
            Advice::from("for example `--set batch=2`"),
            Advice::new("add ", Remedy::set("key", "fetch"), ""),
        ] {
            let stored = serde_json::to_value(Failure::last("no").with_hint(&hint)).unwrap();
            assert_eq!(stored["hint"], *hint);
            assert_eq!(serde_json::from_value::<Failure>(stored).unwrap().hint, hint);
        }
    }

    #[test]
    fn an_old_hint_has_its_first_values_without_placeholders_and_examples() {
        let hint =
            read("add `--set emptydir=delete` (or emptydir=refuse), from=FILE, groups=[GROUP] or wait=5m.");
        assert_eq!(Vec::from_iter(hint.values()), [("emptydir", "delete"), ("wait", "5m")]);
        assert_eq!(read("choose a healthy member, e.g. `--set from=cp2` for std/etcd-backup").remedies(), []);
        let mirror = "https://pkgs.k8s.io/core:/stable:";
        assert_eq!(read(&format!("`--set mirror={mirror}`")).remedies(), [Remedy::set("mirror", mirror)]);
    }

    #[test]
    fn an_old_hint_has_its_commands() {
        assert_eq!(read("see `kup doc`, then `kup retry a r1`; or `kup skip").remedies(), [Remedy::RETRY]);
        let back = Remedy::run("std/rollback-worker", &[("which", "w2")]);
        assert!(
            read("take it back: `kup run std/rollback-worker --set which=w2`").remedies().contains(&back)
        );
    }
}
