//! Looks at the commands in settings, such as `api_leave`, before a run needs them. They run on this machine. A plan can be made
//! on another one, so these are only warnings.

use std::process::{Command, Stdio};

use dsl::node_command::{declares, for_node, shell_variables};
use dsl::value::Value;

use crate::plan::issue::{PlanIssue, Topic};
use crate::plan::review::PlanReview;
use crate::playbook::shell;

/// The settings of kup whose value is a command for each node.
pub(super) const COMMANDS: [&str; 5] = ["api_leave", "api_join", "lb_leave", "lb_join", "smoke_test"];

/// The variables that a shell or kup gives to each command.
const GIVEN: [&str; 7] = ["node", "PWD", "PPID", "IFS", "RANDOM", "HOSTNAME", "KUBECONFIG"];

/// Returns a warning for each command that would fail, or would get an empty text for a variable.
pub(super) fn warnings(review: &PlanReview) -> Vec<PlanIssue> {
    let session = &review.session;
    let is_real = session.ports.http.is_some();
    let mut found = Vec::new();
    for name in COMMANDS {
        let Some(Value::Text(line)) = review.plan.params.get(name) else { continue };
        // The step reports a command that fits no node.
        let mut nodes = session.inventory.nodes.keys();
        let Some(line) = nodes.find_map(|node| for_node(line, node, &*session.inventory).ok()) else {
            continue;
        };

        if let Err(why) = shell::check(&line) {
            found.push(warning(format!("the shell cannot parse `{name}`, which expands to `{line}`: {why}")));
            continue;
        }
        if let Some(variable) = missing_variable(&line) {
            let text = format!("`{name}` uses `${variable}`, which is not set in kup's environment");
            found
                .push(warning(text).with_fix("to refer to the node, use `${node}` or `${node.internal_ip}`"));
        }
        if is_real && let Some(program) = missing_program(&line) {
            let text = format!("`{name}` runs `{program}`, which was not found on this machine");
            found.push(
                warning(text).with_fix("check the path; relative paths start from the current directory"),
            );
        }
    }
    found
}

fn warning(text: String) -> PlanIssue {
    PlanIssue::new(Topic::Other, "commands", text)
}

/// Returns whether a command reads a file or changes its surroundings, so that kup cannot know its variables and programs.
fn prepares_itself(line: &str) -> bool {
    line.contains("()")
        || line
            .split_whitespace()
            .any(|word| [".", "source", "cd", "eval"].contains(&word) || word.starts_with("PATH="))
}

fn missing_variable(line: &str) -> Option<&str> {
    if prepares_itself(line) {
        return None;
    }
    for (at, name) in shell_variables(line) {
        // Between apostrophes, it is for another program. `${A:-b}` has a default.
        let is_quoted = !line[..at.start].matches('\'').count().is_multiple_of(2);
        let is_plain = line[at].trim_matches(['$', '{', '}']) == name;
        if is_plain
            && !is_quoted
            && !GIVEN.contains(&name)
            && !declares(line, name)
            && std::env::var_os(name).is_none()
        {
            return Some(name);
        }
    }
    None
}

/// Returns a program at the start of the line or after a pipe, if the shell does not find it.
fn missing_program(line: &str) -> Option<&str> {
    if prepares_itself(line) {
        return None;
    }

    // A pipe inside quotes starts no program.
    let mut starts = vec![0];
    for (at, _) in line.match_indices("| ") {
        if ['\'', '"'].iter().all(|quote| line[..at].matches(*quote).count().is_multiple_of(2)) {
            starts.push(at + 2);
        }
    }

    for start in starts {
        let program = line[start..].split_whitespace().next()?;
        // Only a plain name can be looked up, but no variable or assignment.
        if !program.chars().all(|c| c.is_ascii_alphanumeric() || "._-/".contains(c)) {
            continue;
        }
        let mut lookup = Command::new("/bin/sh");
        lookup.args(["-c", "command -v \"$1\"", "sh", program]);
        let status = lookup.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).status();
        if status.is_ok_and(|status| !status.success()) {
            return Some(program);
        }
    }
    None
}
