//! Reports names that are not defined, with a hint about what was probably meant.

use crate::diagnostic::Diagnostic;
use crate::messages::{PlaybookProblem, alternatives};
use crate::similar_names::starts_with_words;
use crate::span::Span;
use crate::synonyms;
use crate::value::Type;
use crate::vocabulary::{POLICIES, RESERVED, fact, fact_names};

use super::Checker;
use super::expr::ExprFrame;

impl<'a> Checker<'a> {
    /// Reports a name that is not defined at its position.
    pub(super) fn unknown_name(&self, frame: &ExprFrame<'a>, span: Span, want: Option<&Type>) -> Diagnostic {
        let name = self.text(span);
        // If one of some words is wanted, list them.
        if let Some(Type::Word(members)) = want.map(Type::element) {
            let choices = alternatives(&members.iter().map(|word| format!("`{word}`")).collect::<Vec<_>>());
            let problem =
                PlaybookProblem::NotAMember { word: name, members: &members.join(" | "), choices: &choices };
            return problem.at(span).suggest(name, members.iter().map(String::as_str));
        }

        // The name can have a meaning, but not at this place.
        if self.broken_names.contains(name) {
            return PlaybookProblem::Consequence.at(span);
        }
        if let Some(problem) = self.result_elsewhere(name, span) {
            return problem.at(span);
        }
        if let Some(hint) = self.meaning_elsewhere(frame, name) {
            return PlaybookProblem::UnknownName { name, hint: &hint }.at(span);
        }

        // Otherwise it can be a mistyped form of a name in scope.
        let mut known: Vec<&str> = frame.locals.iter().map(|(name, _)| *name).collect();
        let params = self.params.iter().map(|param| param.name.as_str());
        known.extend(params.filter(|name| self.param_id(frame, name).is_some()));
        known.extend(["nodes", "control_plane", "workers", "etcd", "local", "here", "true", "false"]);
        if frame.it {
            known.extend(fact_names().map(|fact| -> &str { fact }));
        }

        // The hint shows how to write a value of the wanted type. In a `where`, the word is probably a string.
        let hint = match want {
            Some(Type::Text | Type::Path) => format!("strings must be quoted: `\"{name}\"`"),
            _ if frame.it => format!("strings must be quoted: `\"{name}\"`"),
            Some(Type::Node) => format!("to select a node by name, write `first(nodes(\"{name}\"))`"),
            Some(Type::Nodes) => {
                format!("the sets are `nodes`, `control_plane`, `workers`, `etcd` and `nodes(\"{name}\")`")
            }
            Some(_) | None if name.starts_with(|c: char| c.is_ascii_uppercase()) => keep_in_text(name),
            Some(_) | None => format!("declare it: `param {name}: TYPE`"),
        };
        PlaybookProblem::UnknownName { name, hint: &hint }.at(span).suggest(name, known)
    }

    /// Returns a hint if the name has a meaning in another place or in another language.
    fn meaning_elsewhere(&self, frame: &ExprFrame<'a>, name: &str) -> Option<String> {
        let node = frame.locals.iter().rev().find(|(_, (ty, _))| *ty == Type::Node);
        if fact(name).is_some()
            && let Some((node, ..)) = node
        {
            return Some(format!("qualify the fact with its node: `{node}.{name}`"));
        }
        if name == "node" {
            return Some(match node {
                _ if frame.it => {
                    "in a `where`, write facts without `node.`: `where zone == \"a\"`".to_string()
                }
                Some((node, ..)) => format!("the node is named `{node}` here"),
                None if frame.body.is_some() => {
                    "add the parameter `node: node = here` to the task, to receive the caller's node"
                        .to_string()
                }
                None => {
                    "`node` is only defined in `each node in SET { }`, and in node and step hooks".to_string()
                }
            });
        }
        if let Some(constant) = synonyms::CONSTANTS.translate(name) {
            return Some(format!("write `{constant}`"));
        }
        if let Some(line) = POLICIES.doc(name).filter(|_| name != "name") {
            return Some(format!("set it in the step's block: `{{ {line} }}`"));
        }
        if RESERVED.contains(&name) {
            return Some(format!("`{name}` is a keyword and has no value"));
        }
        if let Some(hint) = self.next_step(frame, name) {
            return Some(hint);
        }
        let is_shell_variable =
            name.len() > 1 && name.bytes().all(|b| b.is_ascii_uppercase() || b.is_ascii_digit() || b == b'_');
        is_shell_variable.then(|| keep_in_text(name))
    }

    /// Returns a hint if a word in a step is not a value but the beginning of another step.
    pub(super) fn next_step(&self, frame: &ExprFrame<'a>, word: &str) -> Option<String> {
        let is_value = frame.locals.get(word).is_some() || self.params.iter().any(|param| param.name == word);
        let is_verb = |verb: &String| starts_with_words(verb, word);
        // The defaults of tasks are checked before the scopes are built.
        let is_step =
            !is_value && self.scopes.get(frame.module).is_some_and(|scope| scope.keys().any(is_verb));
        is_step.then(|| format!("`{word}` starts a new step; move it to a separate line"))
    }
}

/// Returns the hint for a name that probably belongs to the shell, to `dpkg-query` or to the `values` of `write file`.
fn keep_in_text(name: &str) -> String {
    format!("escape it as `\\${{{name}}}`, or declare a parameter: `param {name}: TYPE`")
}
