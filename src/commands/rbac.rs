//! `kup rbac VERSION|FILE`: prints manifests with the minimal permissions that an upgrade or a playbook needs in the
//! cluster and on the nodes.

use std::collections::BTreeMap;

use dsl::program::TaskBody;
use operations::library::rbac::{ApiPermission, RequiredAccess, access};
use operations::options::RunOptions;
use operations::plan::default_cluster;
use operations::playbook::compile;
use operations::upgrade::cluster_kind::lacks_kubeconfig;
use operations::{Error, Exit, Result, one_line, shell_word};

use super::upgrade::version;
use crate::cli::Cli;
use crate::cli::args::RunArgs;

/// Prints the permissions that a playbook needs. They cover all values of its parameters.
pub(crate) fn rbac(cli: &Cli, args: &RunArgs, user: &str) -> Result<Exit> {
    let console = cli.console;
    let plain = |c: char| c.is_ascii_alphanumeric() || "._-@:".contains(c);
    if user.is_empty() || !user.chars().all(plain) {
        return Err(Error::usage(format!("`{}` is not a valid user name", one_line(user)))
            .hint("a name may contain letters, digits and any of `._-@:`"));
    }

    let RunOptions { file, path, with, .. } = choose_playbook(cli, args)?;
    let file = file.unwrap_or_default();
    let checked = compile::read(&file, &path, &with)?;
    console.diagnostics(&checked.sources, &checked.diagnostics);
    let Some(program) = checked.program.or(checked.tried) else { return Err(Error::reported(Exit::Usage)) };

    let access = access(program.verbs());
    console.result(&manifests(&one_line(&file.display().to_string()), &access, user));

    for note in &access.notes {
        console.say(&format!("note: {note}"));
    }
    if program.tasks.iter().any(|task| matches!(task.body, TaskBody::Script(_))) {
        console.say("note: the roles do not cover what the playbook's scripts read from the cluster");
    }
    Ok(Exit::Done)
}

/// Returns the options with their playbook. People ask for permissions before they have access, so a version also works without
/// a kubeconfig.
fn choose_playbook(cli: &Cli, args: &RunArgs) -> Result<RunOptions> {
    let options = args.options();
    let reads_cluster = args.names_a_version() && options.sim.is_none() && options.hosts.is_none();
    if !reads_cluster || !lacks_kubeconfig(&cli.context)? {
        return version::or_playbook(cli, args);
    }

    cli.console.warn_always(
        "no kubeconfig found, so assuming a kubeadm minor upgrade; for other cluster types, add `--kubeconfig FILE`",
    );
    let example = default_cluster::shape(&cli.context, &options, None);
    version::or_playbook(cli, &args.on_simulated(example))
}

/// Formats the roles and their bindings, with comments about the permissions on the nodes.
fn manifests(file: &str, access: &RequiredAccess, user: &str) -> String {
    let mut by_namespace: BTreeMap<Option<&str>, Vec<&ApiPermission>> = BTreeMap::new();
    for right in &access.api {
        by_namespace.entry(right.namespace.as_deref()).or_default().push(right);
    }

    let mut text = format!("# Minimal RBAC permissions for `kup run {}`.\n", shell_word(file));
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
fn rules(rights: &[&ApiPermission]) -> String {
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
