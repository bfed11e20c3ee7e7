//! The two rules about verbs that have exceptions. The lists are complete, so a new exception is a decision.

use std::collections::{BTreeMap, BTreeSet};

use super::code;

/// The files above the engine that need the names of verbs, because no header tells these from others.
const NAMED_VERBS: &[(&str, &[&str])] = &[
    // This check reports a wrong address with its step, so planning does not report it before.
    ("operations/src/plan/workload_settings.rs", &["check addresses"]),
    // Of all checks, only this one is certain to fail again after a downgrade.
    ("src/run/downgrades.rs", &["check versions"]),
    // The note on how to restore is for a backup, and not for `etcd snapshot`, which has the same claims.
    ("src/run/output.rs", &["etcd backup"]),
    // A renewal has no claim, but needs other advice for lost nodes and rollbacks.
    ("stdlib/src/finding.rs", &["certs renew"]),
    // Only this check shows that the user has asked for a new runtime.
    ("stdlib/src/preflight/of_plan/mod.rs", &["check runtime"]),
    // Each of these verbs has its own way to confirm a failure of the rehearsal on the real nodes.
    (
        "stdlib/src/preflight/of_plan/rehearsal.rs",
        &[
            "check versions",
            "kubeadm upgrade apply",
            "kubeadm upgrade node",
            "kubeadm upgrade plan",
            "wait healthy",
        ],
    ),
];

/// The actions without `poll` whose change can take minutes. `ARCHITECTURE.md` names their verbs.
const BLOCKING: &[&str] = &[
    "stdlib/providers/src/rancher/snapshot.rs",
    "stdlib/providers/src/windows/install_kubeadm.rs",
    "stdlib/src/addons/helm_upgrade.rs",
    "stdlib/src/etcd/defrag.rs",
    "stdlib/src/etcd/snapshot.rs",
    "stdlib/src/kubeadm/encryption/mod.rs",
    "stdlib/src/node/package_repository.rs",
];

/// The actions without `poll` that only read, or that send a few short requests.
const SHORT: &[&str] = &[
    "stdlib/src/addons/ensure_field.rs",
    "stdlib/src/checks.rs",
    "stdlib/src/commands/ensure_line.rs",
    "stdlib/src/commands/kept_files.rs",
    "stdlib/src/commands/read_command.rs",
    "stdlib/src/commands/read_secret.rs",
    "stdlib/src/commands/service.rs",
    "stdlib/src/commands/write_file.rs",
    "stdlib/src/etcd/read_member.rs",
    "stdlib/src/etcd/read_snapshot.rs",
    "stdlib/src/kubeadm/replace/etcd_remove_member.rs",
    "stdlib/src/kubeadm/rollback/restore_kubelet_configuration.rs",
    "stdlib/src/kubeadm/set_version.rs",
    "stdlib/src/kubeadm/upgrade/upgrade_plan.rs",
    "stdlib/src/kubeadm/reconfigure/upload_configuration.rs",
    "stdlib/src/leftovers/attachments.rs",
    "stdlib/src/node/begin_maintenance.rs",
    "stdlib/src/node/cordon.rs",
    "stdlib/src/node/old_workers.rs",
    "stdlib/src/node/service/vip_holders.rs",
    "stdlib/src/node/uncordon.rs",
    "stdlib/src/os/os_updates.rs",
    "stdlib/src/validate/check_addresses.rs",
    "stdlib/src/validate/try_writes.rs",
];

/// The ways to compare the verb of a step with a text.
const COMPARISONS: [&str; 3] = [".action == \"", ".action != \"", ".action.starts_with(\""];

/// Returns the code of each file in some folders, without comments and tests.
fn files(folders: &[&str]) -> BTreeMap<String, String> {
    let mut files: BTreeMap<String, String> = BTreeMap::new();
    for (file, _, line) in folders.iter().flat_map(|folder| code(folder)) {
        if !file.contains("/testing/") && !file.contains("/scenario_tests") {
            let text = files.entry(file).or_default();
            text.push_str(&line);
            text.push('\n');
        }
    }
    files
}

/// Returns whether some code reads the verb of a step.
fn reads_verb(text: &str) -> bool {
    text.split(".action").skip(1).any(|rest| !rest.starts_with(|c: char| c.is_alphanumeric() || c == '_'))
}

#[test]
fn only_the_listed_files_know_a_verb_by_name() {
    let actions = operations::library::actions();
    // Commands of kup and of the nodes also have the names of one word: `pause`, `reboot`. These count only in a comparison.
    let verbs: Vec<&str> = actions.names().filter(|verb| verb.contains(' ')).collect();
    let files = files(&["runtime/src/", "stdlib/src/", "stdlib/providers/src/", "operations/src/", "src/"]);

    let mut found: BTreeSet<(&str, &str)> = BTreeSet::new();
    // Old plans have only the names.
    for (file, text) in files.iter().filter(|(file, _)| !file.starts_with("runtime/src/migration/")) {
        for comparison in COMPARISONS {
            for rest in text.split(comparison).skip(1) {
                found.insert((file.as_str(), rest.split('"').next().unwrap_or_default()));
            }
        }

        // The standard library also needs the names to register its verbs.
        if !file.starts_with("stdlib/") || reads_verb(text) {
            for quoted in text.split('"').filter(|quoted| verbs.contains(quoted)) {
                found.insert((file.as_str(), quoted));
            }
        }
    }

    let mut listed: BTreeSet<(&str, &str)> = BTreeSet::new();
    for (file, names) in NAMED_VERBS {
        listed.extend(names.iter().map(|name| (*file, *name)));
    }
    let different: Vec<_> = found.symmetric_difference(&listed).collect();
    assert!(different.is_empty(), "use the header of the verb, or correct the list: {different:#?}");
}

#[test]
fn only_the_listed_actions_cannot_be_polled() {
    let files = files(&["stdlib/src/", "stdlib/providers/src/"]);
    let mut found: BTreeSet<&str> = BTreeSet::new();
    for (file, text) in &files {
        if text.contains("async fn start(") && !text.contains("async fn poll(") {
            found.insert(file.as_str());
        }
    }

    let listed: BTreeSet<&str> = BLOCKING.iter().chain(SHORT).copied().collect();
    let different: Vec<_> = found.symmetric_difference(&listed).collect();
    assert!(different.is_empty(), "let long work return a handle, or correct the lists: {different:#?}");
}
