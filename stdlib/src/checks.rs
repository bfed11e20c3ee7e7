//! The actions of read-only verbs that return a result immediately. Their check does all the work.

use async_trait::async_trait;
use dsl::value::Value;
use engine::inventory::Inventory;
use engine::problem::{Advice, Failure, Finding, Note};
use futures::future::BoxFuture;
use runtime::action::{Action, Arguments, Check, Context, Progress, Verb, verb};

use crate::finding;
use crate::verb::Result;

/// The maximum number of pods or workloads that a message names.
pub(crate) const MOST_NAMED: usize = 5;

/// Why the user cannot accept a problem that a later step also has.
const FAILS_LATER: &str = "a later step would fail";

/// The work of a read-only verb: returns a summary, or the failure.
type CheckFunction<T> = for<'a> fn(&'a Context) -> BoxFuture<'a, Result<T>>;

/// A read-only verb. It does all its work in its check, so that its result is known when the plan is made.
struct ReadOnlyAction<T> {
    name: &'static str,
    run: CheckFunction<T>,
    needs_ssh: bool,
}

/// Returns the action of a read-only verb. The summary is a text or a [`Note`].
pub fn check<T: Into<Note> + 'static>(name: &'static str, run: CheckFunction<T>) -> Verb {
    verb(name, ReadOnlyAction { name, run, needs_ssh: true })
}

/// Like [`check`], for a verb that needs no ssh, because it only reads the API and local files.
pub(crate) fn api_check<T: Into<Note> + 'static>(name: &'static str, run: CheckFunction<T>) -> Verb {
    verb(name, ReadOnlyAction { name, run, needs_ssh: false })
}

impl<T: Into<Note>> ReadOnlyAction<T> {
    async fn result(&self, cx: &Context) -> Result<Note> {
        (self.run)(cx).await.map(Into::into).map_err(|failure| named(self.name, failure))
    }
}

#[async_trait]
impl<T: Into<Note>> Action for ReadOnlyAction<T> {
    fn needs_ssh(&self, _: &Arguments, _: &Inventory) -> bool {
        self.needs_ssh
    }

    async fn check(&self, cx: &Context) -> Result<Check> {
        self.result(cx).await.map(Check::Done)
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        self.result(cx).await.map(Progress::Noted)
    }
}

/// Runs the check of a verb that changes something as a separate read-only verb. This shows problems before the first step of a run.
pub(crate) async fn dry_run(action: &impl Action, cx: &Context) -> Result<Note> {
    Ok(match action.check(cx).await? {
        Check::Done(note) => note,
        Check::Needs { current, desired, .. } if current.is_empty() => {
            format!("can be applied: {desired}").into()
        }
        Check::Needs { current, desired, .. } => format!("can be changed from {current} to {desired}").into(),
    })
}

/// The results of a check: findings that prevent the change, warnings, and notes.
#[derive(Default)]
pub struct Findings {
    /// Findings that prevent the change and have no kind. The user can only accept them together with the whole check.
    pub against: Vec<String>,
    /// Notes for the user.
    pub(crate) notes: Vec<String>,
    /// Findings that prevent the change and have a kind.
    pub named: Vec<Finding>,
    pub(crate) warnings: Vec<Finding>,
}

impl Findings {
    /// Adds a finding that prevents the change.
    pub fn refuse(&mut self, finding: Finding) {
        self.put(true, finding);
    }

    /// Adds a warning.
    pub fn warn(&mut self, finding: Finding) {
        self.put(false, finding);
    }

    /// Adds a finding that prevents the change and has no kind.
    pub fn refuse_text(&mut self, text: String) {
        self.against.push(text);
    }

    /// Adds a finding without a kind that the user cannot accept, because a later step is certain to fail.
    pub fn refuse_for_certain(&mut self, text: String) {
        self.named.push(unacceptable(text));
    }

    /// Adds a note.
    pub fn note(&mut self, text: String) {
        self.notes.push(text);
    }

    /// Adds a text without a kind, either as a finding that prevents the change or as a note.
    pub fn add(&mut self, forbids: bool, text: String) {
        if forbids { self.against.push(text) } else { self.notes.push(text) }
    }

    /// Adds a finding, either one that prevents the change or a warning. Equal findings for several places are merged.
    pub(crate) fn put(&mut self, forbids: bool, finding: Finding) {
        let known = if forbids { &mut self.named } else { &mut self.warnings };
        let same = |other: &&mut Finding| {
            finding.leads
                && other.leads
                && (&other.kind, &other.text, &other.hint) == (&finding.kind, &finding.text, &finding.hint)
        };
        match known.iter_mut().find(same) {
            Some(other) => other.places.extend(finding.places),
            None => known.push(finding),
        }
    }

    /// Adds all results of another check.
    pub(crate) fn extend(&mut self, other: Findings) {
        self.against.extend(other.against);
        self.notes.extend(other.notes);
        self.named.extend(other.named);
        self.warnings.extend(other.warnings);
    }

    /// Adds the results of another node. What several nodes have appears once.
    pub(crate) fn merge(&mut self, other: Findings) {
        for (forbids, all) in [(true, other.named), (false, other.warnings)] {
            for finding in all {
                if !self.named.contains(&finding) && !self.warnings.contains(&finding) {
                    self.put(forbids, finding);
                }
            }
        }
        for note in other.notes {
            if !self.notes.contains(&note) {
                self.note(note);
            }
        }
        self.against.extend(other.against);
    }

    /// Returns a summary with all warnings and notes, or a final failure if a finding prevents the
    /// change. `hint` explains how to resolve the findings.
    pub fn conclude(self, summary: String, hint: impl Into<Advice>) -> Result<Note> {
        let hint = hint.into();
        let hinted =
            |finding: Finding| if finding.hint.is_empty() { finding.with_hint(&hint) } else { finding };
        let notes = self.notes.iter().map(|note| format!("note: {note}"));
        let against = self.named.into_iter().chain(self.against.into_iter().map(nameless));
        let against: Vec<Finding> = against.map(hinted).collect();

        // Warnings with the same advice follow each other, so that it is printed once.
        let mut warnings: Vec<Finding> = self.warnings.into_iter().map(hinted).collect();
        let hints: Vec<Advice> = warnings.iter().map(|warning| warning.hint.clone()).collect();
        warnings.sort_by_key(|warning| hints.iter().position(|hint| *hint == warning.hint));
        if against.is_empty() {
            let text = std::iter::once(summary).chain(notes).collect::<Vec<_>>().join("; ");
            return Ok(Note::from(text).with_findings(warnings));
        }

        for warning in &mut warnings {
            if against.iter().any(|finding| finding.hint == warning.hint) {
                warning.hint = Advice::default();
            }
        }
        let lines = Finding::sentences(&warnings).into_iter().map(|warning| format!("warning: {warning}"));
        let output = lines.chain(notes).collect::<Vec<_>>().join("\n");
        Err(Failure { warnings: warnings.into(), output, ..Failure::of(against) })
    }
}

/// Makes a finding that can only be accepted with the whole check.
pub fn nameless(text: String) -> Finding {
    finding::UNNAMED.here(text)
}

/// Makes a finding that cannot be accepted at all.
pub(crate) fn unacceptable(text: String) -> Finding {
    Finding { never: FAILS_LATER.to_string(), ..nameless(text) }
}

/// Sets the kind of findings that have none to the name of the check. If the failure is certain, the user cannot accept it.
fn named(verb: &str, mut failure: Failure) -> Failure {
    if failure.findings.is_empty() {
        let text = failure.message.clone();
        let finding = if failure.certain { unacceptable(text) } else { nameless(text) };
        failure.findings.push(finding.with_hint(&failure.hint));
    }
    for finding in failure.findings.iter_mut().filter(|finding| finding.kind.is_empty()) {
        finding.kind = finding::whole(verb);
    }
    failure
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merges_equal_warnings_and_shows_their_hint_once() {
        let mut findings = Findings::default();
        for node in ["w1", "w2"] {
            findings.warn(finding::RUNTIME.on(node, "containerd 1.7 is old"));
        }
        findings.note("one CoreDNS".into());
        assert_eq!(
            findings.conclude("all well".into(), "upgrade it").unwrap(),
            "all well; note: one CoreDNS; warning: w1, w2: containerd 1.7 is old. Fix: upgrade it"
        );
    }

    #[test]
    fn keeps_the_hint_of_each_finding() {
        let found = |forbids: bool| {
            let mut findings = Findings::default();
            findings.warn(finding::RUNTIME.on("w1", "containerd 1.7 is old"));
            findings.warn(finding::CGROUPS.on("w1", "kernel 4.19").with_hint("upgrade the kernel"));
            findings.put(forbids, finding::RUNTIME.on("w2", "containerd 1.6 is old"));
            findings
        };
        assert_eq!(
            found(false).conclude("all well".into(), "upgrade it").unwrap(),
            "all well; warning: w1: containerd 1.7 is old; warning: w2: containerd 1.6 is old. Fix: upgrade it; \
             warning: w1: kernel 4.19. Fix: upgrade the kernel"
        );
        let failure = found(true).conclude("all well".into(), "upgrade it").unwrap_err();
        assert_eq!(failure.hint, "upgrade it", "a warning has no part in the hint about what forbids it");
        assert_eq!(
            failure.output,
            "warning: w1: containerd 1.7 is old\nwarning: w1: kernel 4.19. Fix: upgrade the kernel"
        );
    }

    #[test]
    fn a_finding_without_a_kind_has_the_name_of_its_check() {
        let mut findings = Findings::default();
        findings.refuse(finding::SWAP.on("w1", "swap is on"));
        findings.refuse_text("no GPU".into());
        let failure = named("check gpus", findings.conclude(String::new(), "").unwrap_err());
        let names: Vec<String> = failure.findings.iter().map(Finding::name).collect();
        assert_eq!(names, ["swap@w1", "check-gpus"]);
        let failure = named("check dns", Failure::transient("no route to n1"));
        assert_eq!(
            (failure.findings[0].name().as_str(), failure.findings[0].never.as_str()),
            ("check-dns", "")
        );
    }

    #[test]
    fn a_certain_failure_cannot_be_accepted() {
        let mut findings = Findings::default();
        findings.refuse_for_certain("it skips a minor".into());
        let skips = findings.conclude(String::new(), "").unwrap_err();
        for failure in [skips, Failure::last("there is no file a.yaml").for_certain()] {
            let failure = named("check manifest", failure);
            let [finding] = &failure.findings[..] else { panic!("{failure:?}") };
            assert_eq!((finding.name().as_str(), finding.never.as_str()), ("check-manifest", FAILS_LATER));
        }
    }

    #[test]
    fn notes_do_not_prevent_an_upgrade() {
        let mut findings = Findings::default();
        findings.note("one CoreDNS".into());
        assert_eq!(findings.conclude("all well".into(), "").unwrap(), "all well; note: one CoreDNS");
        let mut findings = Findings::default();
        findings.note("one CoreDNS".into());
        findings.refuse_text("swap is on".into());
        findings.refuse_text("the disk is full".into());
        let failure = findings.conclude("all well".into(), "mend it").unwrap_err();
        assert_eq!(
            (failure.message.as_str(), failure.output.as_str()),
            ("swap is on; the disk is full", "note: one CoreDNS")
        );
        assert_eq!(failure.class, engine::problem::FailureClass::Final);
    }
}
