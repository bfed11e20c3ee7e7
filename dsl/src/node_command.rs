//! Completes a command that a setting has for any node, such as `api_leave`. The command names its node as a playbook does, with
//! `${node}` or `${node.internal_ip}`. Otherwise it gets the name of the node as its last word.

use std::ops::Range;

use crate::eval::ClusterFacts;
use crate::similar_names::nearest;
use crate::vocabulary::{fact, fact_names};

/// The words of a command after which `NAME=` is still an assignment.
const BEFORE_ASSIGNMENT: [&str; 11] =
    ["do", "then", "else", "export", "local", "readonly", "env", "sh", "bash", "-c", "'"];

/// Returns the command line for a node. An error continues a sentence that begins with the name of the command.
pub fn for_node(line: &str, node: &str, facts: &dyn ClusterFacts) -> Result<String, String> {
    let line = line.trim_end();
    if declares(line, "node") {
        return with_last_word(line, node);
    }
    refuse_other_spellings(line)?;

    let mut filled = String::new();
    let mut done = 0;
    for (at, name) in shell_variables(line) {
        if name == "node" {
            filled.push_str(&line[done..at.start]);
            filled.push_str(&value(&line[at.clone()], node, facts)?);
            done = at.end;
        }
    }
    if done == 0 { with_last_word(line, node) } else { Ok(filled + &line[done..]) }
}

fn refuse_other_spellings(line: &str) -> Result<(), String> {
    let rest = line.replace("${node", "").replace(' ', "");
    let others = ["{{node}}", "{node}", "{node.", "$node.internal_ip", "$node.external_ip"];
    match others.into_iter().find(|other| rest.contains(other)) {
        Some(other) => Err(format!(
            "contains `{other}`, which kup does not interpolate; write `${{node}}` or `${{node.internal_ip}}`"
        )),
        None => Ok(()),
    }
}

/// Returns the value of `$node`, `${node}` or `${node.FACT}`.
fn value(written: &str, node: &str, facts: &dyn ClusterFacts) -> Result<String, String> {
    let value = match written.trim_matches(['$', '{', '}']).split_once('.') {
        None if matches!(written, "$node" | "${node}") => node.to_string(),
        Some(("node", name)) if fact(name).is_some() => match facts.fact(node, name) {
            Some(value) => value.to_string(),
            None => return Err(format!("uses `{written}`, but `{name}` is unknown for {node}")),
        },
        Some(("node", name)) => {
            let near = nearest(name, fact_names()).unwrap_or("internal_ip");
            return Err(format!(
                "uses `{written}`, which is not a node fact; did you mean `${{node.{near}}}`?"
            ));
        }
        _ => {
            return Err(format!("uses `{written}`, but `node` is not a shell variable; write `${{node}}`"));
        }
    };

    // kup does not know the quotes around this place.
    if !is_plain(&value) {
        return Err(format!("uses `{written}`, but its value for {node} is not shell-safe"));
    }
    Ok(value)
}

fn with_last_word(line: &str, node: &str) -> Result<String, String> {
    let last = line.lines().last().unwrap_or_default().trim_start();
    let comment = if last.starts_with('#') { Some(last) } else { last.split_once(" #").map(|(_, end)| end) };
    let end = if line.is_empty() {
        return Err("is empty".to_string());
    } else if comment.is_some_and(|comment| !comment.is_empty() && !comment.contains(['"', '\''])) {
        "a comment".to_string()
    } else if line.ends_with([';', '&', '|', '\\']) && !line[..line.len() - 1].ends_with('\\') {
        format!("`{}`", &line[line.len() - 1..])
    } else if is_plain(node) {
        return Ok(format!("{line} {node}"));
    } else {
        return Ok(format!("{line} '{}'", node.replace('\'', r"'\''")));
    };
    Err(format!("ends with {end}, so the node name cannot be appended; remove that, or write `${{node}}`"))
}

/// Returns whether a text is one word for a shell, inside and outside of quotes.
fn is_plain(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-/@%+=:,".contains(c))
}

/// Returns the place and the name of each `$NAME` and `${NAME...}` in a command line, unless a backslash escapes it.
pub fn shell_variables(line: &str) -> Vec<(Range<usize>, &str)> {
    let mut found = Vec::new();
    let mut done = 0;
    for (at, _) in line.match_indices('$') {
        if at < done || line[..at].ends_with(['\\', '$']) {
            continue;
        }

        let has_braces = line[at..].starts_with("${");
        let start = at + 1 + usize::from(has_braces);
        let rest = &line[start..];
        let length = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(rest.len());
        if !rest.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_') {
            continue;
        }

        // The braces of `${LB:-${node}}` contain a further variable.
        let close = rest.find(['}', '$']).filter(|close| has_braces && rest[*close..].starts_with('}'));
        done = start + close.map_or(length, |close| close + 1);
        found.push((at..done, &rest[..length]));
    }
    found
}

/// Returns whether a command line seems to give a value to a variable: for the shell, for jq, or for a template of Go.
pub fn declares(line: &str, name: &str) -> bool {
    for (at, _) in line.match_indices(name) {
        let before = &line[..at];
        let after = &line[at + name.len()..];
        let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_';
        if before.ends_with(is_part) || after.starts_with(is_part) {
            continue;
        }

        let command = before.rsplit([';', '|', '&', '(', '{', '\n']).next().unwrap_or_default();
        let words: Vec<&str> = command.trim_start_matches('"').split_whitespace().collect();
        let is_declared = if before.ends_with('$') {
            after.starts_with(" :=") || before.ends_with(" as $")
        } else if after.starts_with('=') {
            // In a query such as `?a=1&node=${node}`, the name only gets its own value.
            let value = after.trim_start_matches(['=', '\\', '"', '\'', '$', '{']);
            words.iter().all(|word| BEFORE_ASSIGNMENT.contains(word)) && !value.starts_with(name)
        } else {
            words.contains(&"read") || matches!(words.last(), Some(&("for" | "'for" | "--arg" | "--argjson")))
        };
        if is_declared {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_variable_is_declared_only_if_the_command_gives_it_a_value() {
        for line in [
            "node=$1; x $node",
            "f() { local node=$1; x $node; }; f",
            "for node in a b; do x $node; done",
            "ls | while read -r node; do x $node; done",
            "sh -c 'node=$0; x $node'",
            "jq --arg node a '$node'",
        ] {
            assert!(declares(line, "node"), "{line}");
        }
        for line in
            ["kubectl get node $node", "curl -d node=${node} a", "x --node=$node", "curl 'a?b&node=$node'"]
        {
            assert!(!declares(line, "node"), "{line}");
        }
    }
}
