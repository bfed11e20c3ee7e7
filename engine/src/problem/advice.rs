//! Advice: a sentence for people, and its remedies as values. kup proposes only the remedies, whatever the sentence says.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Remedy;
use crate::text::like_text;

/// The advice for one problem. It dereferences to its sentence, which can be empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Advice {
    text: Box<str>,
    remedies: Box<[Remedy]>,
}

impl Advice {
    /// Creates advice whose sentence has the line of a remedy between two texts.
    pub fn new(before: &str, remedy: Remedy, after: &str) -> Advice {
        let text = format!("{before}`{}`{after}", remedy.line(""));
        Advice::with_remedies(&text, vec![remedy])
    }

    /// Creates advice whose sentence names its remedies in its own words.
    pub fn with_remedies(text: &str, remedies: Vec<Remedy>) -> Advice {
        Advice { text: text.into(), remedies: remedies.into() }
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
        /// `None` without a hint.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        remedies: Option<Vec<Remedy>>,
    }

    pub(in crate::problem) fn serialize<S: Serializer>(advice: &Advice, to: S) -> Result<S::Ok, S::Error> {
        let remedies = (*advice != Advice::default()).then(|| advice.remedies.to_vec());
        Stored { hint: advice.to_string(), remedies }.serialize(to)
    }

    pub(in crate::problem) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Advice, D::Error> {
        let Stored { hint, remedies } = Stored::deserialize(from)?;
        Ok(Advice::with_remedies(&hint, remedies.unwrap_or_default()))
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::problem::Failure;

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
}
