//! Proposed commands and hints as data. Journals, playbooks and diagnostics have a hint only as text, so [`Hint::parse`]
//! reads it. No other code searches in this text.

use crate::options::run::RunOptions;

/// The commands about which kup decides something when they are proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `kup upgrade`
    Upgrade,
    /// `kup plan`
    Plan,
    /// `kup run`
    Run,
    /// `kup resume`
    Resume,
    /// `kup rollback`
    Rollback,
    /// `kup approve`
    Approve,
    /// `kup retry`
    Retry,
    /// `kup skip`
    Skip,
}

impl Kind {
    fn named(name: &str) -> Option<Kind> {
        match name {
            "upgrade" => Some(Kind::Upgrade),
            "plan" => Some(Kind::Plan),
            "run" => Some(Kind::Run),
            "resume" => Some(Kind::Resume),
            "rollback" => Some(Kind::Rollback),
            "approve" => Some(Kind::Approve),
            "retry" => Some(Kind::Retry),
            "skip" => Some(Kind::Skip),
            _ => None,
        }
    }
}

/// A command that kup proposes to the user.
#[derive(Debug, PartialEq)]
pub struct Proposal {
    /// `None` for any other command.
    pub kind: Option<Kind>,
    /// The command line, such as `kup resume RUN`.
    pub line: String,
    /// What the command is for, such as `continue without w2`. Empty in a hint, whose text says it.
    pub purpose: String,
}

impl Proposal {
    /// Creates a command from its line.
    pub fn of_line(kind: Option<Kind>, line: String) -> Proposal {
        Proposal { kind, line, purpose: String::new() }
    }

    /// Says what the command is for.
    pub fn to(self, purpose: impl Into<String>) -> Proposal {
        Proposal { purpose: purpose.into(), ..self }
    }

    /// Creates a command. `arguments` are the words after its name, quoted for a shell.
    pub(crate) fn new(kind: Kind, arguments: &str) -> Proposal {
        let name = format!("{kind:?}").to_lowercase();
        Proposal::of_line(Some(kind), format!("kup {name} {arguments}"))
    }

    /// Creates the command that starts a new run.
    pub(crate) fn new_run(args: &RunOptions) -> Proposal {
        Proposal::of_line(Some(Kind::Run), args.words("run"))
    }
}

/// A part of a hint.
#[derive(Debug, PartialEq)]
pub(crate) enum Part<'h> {
    Text(&'h str),
    /// A command of kup, without the backticks around it.
    Command(Proposal),
}

/// The data in the text of a hint.
pub struct Hint<'h> {
    /// The whole hint, in its order.
    pub(crate) parts: Vec<Part<'h>>,
    /// The names and values that it suggests, such as `emptydir=delete`. Placeholders such as `FILE` and `[GROUP]` are left
    /// out. Of several values for one name, only the first counts: a hint begins with the safest choice.
    pub values: Vec<(&'h str, &'h str)>,
    /// The name and the text, if it describes a broken law: `schedule: w1: drain`. All other hints are suggestions.
    pub about_law: Option<(&'h str, &'h str)>,
}

impl Hint<'_> {
    /// Reads the text of a hint.
    pub fn parse(text: &str) -> Hint<'_> {
        const KUP: &str = "`kup ";
        let mut pieces = text.split(KUP);
        let mut parts = Vec::from_iter(pieces.next().map(Part::Text));
        for piece in pieces {
            let Some((words, rest)) = piece.split_once('`') else {
                parts.extend([Part::Text(KUP), Part::Text(piece)]);
                continue;
            };
            let kind = words.split_whitespace().next().and_then(Kind::named);
            parts.extend([Part::Command(Proposal::of_line(kind, format!("kup {words}"))), Part::Text(rest)]);
        }
        let words = text.split(|c: char| c.is_whitespace() || "`,;()".contains(c));
        let pairs = words.filter_map(|word| word.trim_end_matches(['.', ':']).split_once('='));
        let is_placeholder =
            |value: &str| value.trim_matches(['[', ']']).chars().all(|c| c.is_ascii_uppercase());
        let mut values = Vec::new();
        for (name, value) in pairs {
            if !is_placeholder(value) && values.iter().all(|(earlier, _)| *earlier != name) {
                values.push((name, value));
            }
        }
        let about_law =
            text.split_once(": ").filter(|(name, _)| matches!(*name, "law" | "schedule" | "example"));
        Hint { parts, values, about_law }
    }

    /// Returns whether the hint has a command of this kind.
    pub(crate) fn proposes(&self, kind: Kind) -> bool {
        self.parts.iter().any(|part| matches!(part, Part::Command(command) if command.kind == Some(kind)))
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_hint_has_texts_and_commands() {
        let hint = Hint::parse("see `ls` and `kup doc`, then `kup retry a r1`; or `kup skip");
        let expected = [
            Part::Text("see `ls` and "),
            Part::Command(Proposal::of_line(None, "kup doc".to_string())),
            Part::Text(", then "),
            Part::Command(Proposal::new(Kind::Retry, "a r1")),
            Part::Text("; or "),
            Part::Text("`kup "),
            Part::Text("skip"),
        ];
        assert_eq!(hint.parts, expected);
        assert!(hint.proposes(Kind::Retry) && !hint.proposes(Kind::Skip));
    }

    #[test]
    fn a_placeholder_is_not_a_suggested_value() {
        let hint =
            Hint::parse("add `--set emptydir=delete` (or batch=2), from=FILE, groups=[GROUP] or wait=5m.");
        assert_eq!(hint.values, [("emptydir", "delete"), ("batch", "2"), ("wait", "5m")]);
    }

    #[test]
    fn the_first_of_several_values_is_the_suggested_one() {
        let hint = Hint::parse("keep them with `--set omitted=keep`, or use `--set omitted=remove`");
        assert_eq!(hint.values, [("omitted", "keep")]);
    }

    #[test]
    fn only_a_hint_about_a_law_has_a_name() {
        assert_eq!(Hint::parse("schedule: w1: drain").about_law, Some(("schedule", "w1: drain")));
        assert_eq!(Hint::parse("write this: drain").about_law, None);
    }
}
