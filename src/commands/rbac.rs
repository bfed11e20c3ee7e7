//! `kup rbac FILE`: prints manifests with the minimal permissions that a playbook needs in the cluster and on
//! the nodes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use operations::library::access::{Access, Right, access};
use operations::playbook::compile;
use operations::{Error, Exit, Result, one_line, shell_word};

use crate::terminal::Console;

/// Prints the permissions that a playbook needs.
pub(crate) fn rbac(
    console: Console,
    file: &Path,
    libraries: &[PathBuf],
    with: &[PathBuf],
    user: &str,
) -> Result<Exit> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "._-@:".contains(c);
    if user.is_empty() || !user.chars().all(plain) {
        return Err(Error::usage(format!("`{}` is not the name of a user", one_line(user)))
            .hint("a name has letters, digits and any of `._-@:`"));
    }

    let checked = compile::read(file, libraries, with)?;
    console.diagnostics(&checked.sources, &checked.diagnostics);
    let Some(program) = checked.program.or(checked.tried) else { return Err(Error::reported(Exit::Usage)) };

    let access = access(program.verbs());
    console.result(&manifests(&one_line(&file.display().to_string()), &access, user));

    for note in &access.notes {
        console.say(&format!("note: {note}"));
    }
    if program.tasks.iter().any(|task| matches!(task.body, dsl::program::TaskBody::Script(_))) {
        console.say("note: the roles do not include what scripts of the playbook read from the cluster");
    }
    Ok(Exit::Done)
}

/// Formats the roles and their bindings, with comments about the permissions on the nodes.
fn manifests(file: &str, access: &Access, user: &str) -> String {
    let mut by_namespace: BTreeMap<Option<&str>, Vec<&Right>> = BTreeMap::new();
    for right in &access.api {
        by_namespace.entry(right.namespace.as_deref()).or_default().push(right);
    }

    let mut text = format!("# The minimal permissions for `kup run {}` in the cluster.\n", shell_word(file));
    for (namespace, rights) in by_namespace {
        let (kind, scope) = match namespace {
            Some(namespace) => ("Role", format!("\n  namespace: {namespace}")),
            None => ("ClusterRole", String::new()),
        };
        let rules = rules(&rights);
        text +=
            &format!(include_str!("rbac/role.txt"), kind = kind, scope = scope, rules = rules, user = user);
    }

    if access.evicts {
        text += &format!(include_str!("rbac/admission.txt"), user = user);
    }

    let programs: Vec<&str> = access.root.iter().map(String::as_str).collect();
    text + format!(include_str!("rbac/sudo.txt"), user = user, programs = programs.join(", ")).trim_end()
}

/// Formats the rules of a role. Each of them begins with a line break.
fn rules(rights: &[&Right]) -> String {
    let mut verbs_of: BTreeMap<(&str, &str), Vec<&str>> = BTreeMap::new();
    for right in rights {
        verbs_of.entry((&right.group, &right.resource)).or_default().push(&right.verb);
    }
    let mut text = String::new();
    for ((group, resource), verbs) in verbs_of {
        let verbs = verbs.join(", ");
        text += &format!("\n- apiGroups: [\"{group}\"]\n  resources: [\"{resource}\"]\n  verbs: [{verbs}]");
    }
    text
}
