//! The findings of a check. Each has a name, so that a user can accept one finding while the rest of the
//! check still applies.

use serde::{Deserialize, Serialize};

use super::advice::as_hint;
use super::{Advice, Failure, Note};

/// A problem that a check has found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The kind of the problem, for example `disk-space`.
    pub kind: String,
    /// The affected nodes or cluster objects. An empty name means the whole cluster.
    pub places: Vec<String>,
    /// The description for people.
    pub text: String,
    /// Whether a message must name the places before the text. Other texts already contain them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub leads: bool,
    /// The reason why the finding cannot be accepted; empty if it can.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub never: String,
    /// A suggestion for the user.
    #[serde(flatten, with = "as_hint")]
    pub hint: Advice,
}

/// A finding that a person has accepted for one run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcceptedFinding {
    /// The name of the finding, with at most one place: `disk-space@w3`.
    pub finding: String,
    /// The user who accepted it.
    pub by: String,
    /// The reason.
    pub why: String,
    /// Whether a check reported it when the plan was made.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub found: bool,
}

impl Finding {
    /// Creates a warning that has only a sentence.
    pub fn plain(text: impl Into<String>) -> Finding {
        Finding { text: text.into(), ..Finding::default() }
    }

    /// Returns the name of the finding, for example `disk-space@w1,w3`.
    pub fn name(&self) -> String {
        named(&self.kind, &self.places.join(","))
    }

    /// Adds what a person can do about it.
    pub fn with_hint(self, hint: impl Into<Advice>) -> Finding {
        Finding { hint: hint.into(), ..self }
    }

    /// Returns the sentences of some warnings. Of neighbours with the same advice, only the last one has it.
    pub fn sentences(warnings: &[Finding]) -> Vec<String> {
        let mut sentences = Vec::new();
        for (at, warning) in warnings.iter().enumerate() {
            let is_last = warnings.get(at + 1).is_none_or(|next| next.hint != warning.hint);
            if is_last && !warning.hint.is_empty() {
                sentences.push(format!("{}. Fix: {}", warning.message(), warning.hint));
            } else {
                sentences.push(warning.message());
            }
        }
        sentences
    }

    /// Returns the sentence with the places.
    pub fn message(&self) -> String {
        if self.leads { format!("{}: {}", self.places.join(", "), self.text) } else { self.text.clone() }
    }
}

/// Returns the name of a finding at a place.
pub fn named(kind: &str, place: &str) -> String {
    if place.is_empty() { kind.to_string() } else { format!("{kind}@{place}") }
}

impl Failure {
    /// Creates the failure of a check from its findings. A retry does not help.
    pub fn of(findings: Vec<Finding>) -> Failure {
        let messages: Vec<String> = findings.iter().map(Finding::message).collect();
        let hint = Advice::join(findings.iter().map(|finding| &finding.hint));
        Failure { findings, ..Failure::last(messages.join("; ")).with_hint(hint) }
    }

    /// Removes the accepted findings. Returns a note about them if no others remain, and a failure with the
    /// others otherwise.
    pub fn without<'a>(
        self,
        mut accepted: impl FnMut(&str) -> Option<&'a AcceptedFinding>,
    ) -> Result<Note, Failure> {
        let mut notes = Vec::new();
        let mut rest = Vec::new();
        for finding in &self.findings {
            let mut open = Vec::new();
            for place in &finding.places {
                let known =
                    if finding.never.is_empty() { accepted(&named(&finding.kind, place)) } else { None };
                let Some(AcceptedFinding { finding: name, by, why, .. }) = known else {
                    open.push(place.clone());
                    continue;
                };
                let here = Finding { places: vec![place.clone()], ..finding.clone() };
                notes.push(format!("{} ({name} accepted by {by}: {why})", here.message()));
            }
            if !open.is_empty() {
                rest.push(Finding { places: open, ..finding.clone() });
            }
        }

        if notes.is_empty() {
            return Err(self);
        }
        if rest.is_empty() {
            // The warnings of the check are not accepted, so they stay.
            return Ok(Note::from("accepted").with_warnings(notes).with_findings(self.warnings.into()));
        }

        // The failure now describes only the open findings.
        let Failure { message, findings, hint, .. } = Failure::of(rest);
        let hint = if hint.is_empty() { self.hint } else { hint };
        let is_open = |name: &String| findings.iter().any(|finding| finding.places.contains(name));
        let cause = self.cause.filter(|cause| is_open(&cause.name));
        Err(Failure { message, findings, hint, cause, ..self })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(kind: &str, places: &[&str], text: &str) -> Finding {
        let places: Vec<String> = places.iter().map(ToString::to_string).collect();
        let hint = format!("look at {kind}");
        Finding {
            kind: kind.into(),
            leads: places != [""],
            places,
            text: text.into(),
            never: String::new(),
            hint: hint.into(),
        }
    }

    fn judged(findings: Vec<Finding>, accepted: &[&str]) -> Result<Note, String> {
        let accepted = accepted.iter().map(|name| AcceptedFinding {
            finding: name.to_string(),
            by: "ana".into(),
            why: "cleaned tonight".into(),
            found: false,
        });
        let accepted: Vec<AcceptedFinding> = accepted.collect();
        let failure = Failure::of(findings).without(|name| accepted.iter().find(|one| one.finding == name));
        failure.map_err(|failure| {
            let names: Vec<String> = failure.findings.iter().map(Finding::name).collect();
            format!("{} [{}]", failure.message, names.join(" "))
        })
    }

    #[test]
    fn one_finding_is_accepted_and_the_others_still_count() {
        let found = || {
            vec![finding("disk-space", &["w1", "w3"], "no room"), finding("etcd-members", &[""], "2 of 3")]
        };
        assert_eq!(
            judged(found(), &[]),
            Err("w1, w3: no room; 2 of 3 [disk-space@w1,w3 etcd-members]".into())
        );
        assert_eq!(
            judged(found(), &["disk-space@w3"]),
            Err("w1: no room; 2 of 3 [disk-space@w1 etcd-members]".into())
        );
        assert_eq!(judged(found(), &["disk-space"]), judged(found(), &[]), "it has a place");
        assert_eq!(
            judged(found(), &["disk-space@w3", "disk-space@w1", "etcd-members"]).unwrap(),
            "accepted; warning: w1: no room (disk-space@w1 accepted by ana: cleaned tonight); warning: w3: no room \
             (disk-space@w3 accepted by ana: cleaned tonight); warning: 2 of 3 (etcd-members accepted by ana: cleaned \
             tonight)"
        );
    }

    #[test]
    fn each_finding_has_its_hint_and_an_accepted_one_takes_its_hint_away() {
        let found = [("swap", "w1"), ("swap", "w2"), ("clock", "w1")];
        let failure = Failure::of(found.map(|(kind, place)| finding(kind, &[place], place)).into());
        assert_eq!(failure.hint, "look at swap; look at clock");
        let accepted = AcceptedFinding {
            finding: "clock@w1".into(),
            by: "ana".into(),
            why: "a test".into(),
            found: false,
        };
        let rest = failure.without(|name| Some(&accepted).filter(|one| one.finding == name)).unwrap_err();
        assert_eq!((rest.message.as_str(), &*rest.hint), ("w1: w1; w2: w2", "look at swap"));
    }

    #[test]
    fn an_accepted_check_keeps_its_warnings() {
        let failure = Failure::of(vec![finding("swap", &["w1"], "swap is on")]);
        let failure = Failure { warnings: [Finding::plain("w2: old kernel")].into(), ..failure };
        let accepted = AcceptedFinding {
            finding: "swap@w1".into(),
            by: "ana".into(),
            why: "a test".into(),
            found: false,
        };

        let note = failure.without(|_| Some(&accepted)).unwrap();

        assert_eq!(note.warnings(), ["w1: swap is on (swap@w1 accepted by ana: a test)", "w2: old kernel"]);
    }

    #[test]
    fn what_cannot_work_is_never_accepted() {
        let skips =
            Finding { never: "kubeadm refuses it".into(), ..finding("version-skew", &[""], "skips v1.34") };
        assert_eq!(judged(vec![skips], &["version-skew"]), Err("skips v1.34 [version-skew]".into()));
    }
}
