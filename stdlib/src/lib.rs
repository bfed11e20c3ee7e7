//! The standard library of kup, by subject. Each folder has the headers of its verbs (`*.kup`, embedded here), their Rust code,
//! their tables and their tests. A verb that is implemented in Rust has a `native task` header and an action with the same name.

use std::sync::Arc;

use runtime::action::Actions;

use self::preflight::of_plan::check_restart;

pub use health::servers::unasked as unasked_servers;
pub use node_test::outcome::name_to_accept;

// The layers of the crate, from the top. A module uses nothing from a layer above its own.

// The list of all dated tables.
pub mod tables;

// Verbs, and the forecast of what `drain` will do.
mod addons;
mod binaries;
mod commands;
mod container_runtime;
pub mod drain_forecast;
pub mod etcd;
mod kubeadm;
pub mod leftovers;
pub mod node;
pub mod os;
pub mod preflight;
mod soak;
pub mod validate;

// The state of a cluster.
pub mod health;
pub mod inventory;
mod node_test;
pub mod sudo;
pub mod workloads;

// Knowledge that verbs share.
mod components;
pub mod packages;
pub mod playbook_id;
pub mod pod_owner;
pub mod release;
mod scheduling;

// Access to the API, to hosts and to the arguments of a step.
pub mod api;
pub mod args;
pub mod checks;
mod dated_table;
pub mod document;
pub mod finding;
pub mod handle;
pub mod host;
pub mod hosts;
pub mod scripts;
pub mod verb;

#[cfg(test)]
mod scenario_tests;
#[cfg(test)]
mod testing;

/// The modules whose verbs are available without `use`.
pub const PRELUDE: &[&str] = &["std/run", "std/node"];

/// Returns all verbs that are implemented in Rust, with the lookups for removed nodes, drained nodes and work in the background,
/// with the watch of workloads and the tests of nodes.
pub fn actions() -> Actions {
    let verbs = [
        preflight::verbs(),
        validate::verbs(),
        node::verbs(),
        leftovers::verbs(),
        commands::verbs(),
        addons::verbs(),
        etcd::verbs(),
        kubeadm::verbs(),
        container_runtime::verbs(),
        os::verbs(),
        binaries::verbs(),
    ];
    let new_tests = |run| node_test::new(run, |cx, node, start| Box::pin(check_restart(cx, node, start)));
    Actions::new(verbs.into_iter().flatten())
        .with_node_presence(Arc::new(inventory::presence::ApiPresence))
        .with_drain_check(Arc::new(node::drain::remaining::RemainingPods))
        .with_quarantine(Arc::new(node::drain::cordon_broken_node::CordonBrokenNode))
        .with_background_work(Arc::new(host::background::RunningUnits))
        .with_pending_changes(Arc::new(commands::pending_changes::PendingRecords))
        .with_workloads(|run| workloads::new(run, drain_forecast::foresee_preemptions))
        .with_node_tests(new_tests, Arc::new(soak::CanarySoakRunner))
        .with_usual_logs(health::usual_logs::find)
}

/// The modules written in kup, as pairs of the path for `use` and the source text.
pub const MODULES: &[(&str, &str)] = &[
    ("std/addon", include_str!("addons/addon.kup")),
    ("std/binaries", include_str!("binaries/binaries.kup")),
    ("std/encryption", include_str!("kubeadm/encryption/encryption.kup")),
    ("std/etcd", include_str!("etcd/etcd.kup")),
    ("std/gate", include_str!("hooks/gate.kup")),
    ("std/kubeadm", include_str!("kubeadm/upgrade/kubeadm.kup")),
    ("std/node", include_str!("node/node.kup")),
    ("std/notify", include_str!("hooks/notify.kup")),
    ("std/optional", include_str!("optional.kup")),
    ("std/os", include_str!("os/os.kup")),
    ("std/preflight", include_str!("preflight/preflight.kup")),
    ("std/reconfigure", include_str!("kubeadm/reconfigure/reconfigure.kup")),
    ("std/replace", include_str!("kubeadm/replace/replace.kup")),
    ("std/rollback", include_str!("kubeadm/rollback/rollback.kup")),
    ("std/run", include_str!("commands/run.kup")),
    ("std/runtime", include_str!("container_runtime/runtime.kup")),
    ("std/schedule", include_str!("schedule.kup")),
    ("std/validate", include_str!("validate/validate.kup")),
];

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::*;

    /// Returns the files with this ending in the folders of the verbs, without their tests.
    fn files(folder: &Path, ending: &str) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
        let files = entries.flat_map(|path| match path.is_dir() {
            true if path.ends_with("tests") => Vec::new(),
            true => files(&path, ending),
            false => vec![path],
        });
        files.filter(|path| path.extension().is_some_and(|found| found == ending)).collect()
    }

    fn source() -> &'static Path {
        Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/src"))
    }

    struct Shipped;

    impl dsl::source::Loader for Shipped {
        fn load(&self, path: &str) -> Result<String, dsl::source::LoadError> {
            let text = MODULES.iter().find(|(known, _)| *known == path).map(|(_, text)| text.to_string());
            text.ok_or(dsl::source::LoadError::NotFound)
        }
    }

    #[test]
    fn verbs_ensure_the_facts_that_presence_looks_for() {
        use inventory::presence::{DELETED, LEFT};
        for (module, verb, fact) in
            [("std/replace", "delete node", DELETED), ("std/replace", "etcd remove member", LEFT)]
        {
            let tasks = dsl::check_module(module, &Shipped, PRELUDE).tasks;
            let task = tasks.iter().find(|task| task.name == verb).unwrap();
            assert!(task.header.ensures.iter().any(|claim| claim.fact == fact), "{verb}");
        }
    }

    #[test]
    fn every_table_has_a_date_and_can_be_replaced() {
        let name = |path: &PathBuf| path.file_name().unwrap().to_string_lossy().into_owned();
        let mut found: Vec<String> = files(source(), "toml").iter().map(name).collect();
        let mut known: Vec<String> =
            tables::Tables::default().all().into_iter().map(|table| table.name).collect();
        found.sort();
        known.sort();
        assert_eq!(known, found, "add the table to `ALL` in tables.rs");
        assert!(known.windows(2).all(|pair| pair[0] != pair[1]), "two tables have the same name");
    }

    /// A simulated run has no HTTP client, and nothing else shows a verb that its cluster is simulated.
    #[test]
    fn only_requests_to_addresses_and_the_watch_notice_a_simulation() {
        let notices = |path: &PathBuf| {
            let code: String = std::fs::read_to_string(path).unwrap().split_whitespace().collect();
            code.contains("ports.http") || code.contains("is_simulated")
        };
        let mut found = [files(source(), "rs"), files(&source().join("../providers/src"), "rs")].concat();
        found.retain(|path| *path != source().join("lib.rs") && notices(path));
        found.sort();
        let allowed =
            ["validate/check_addresses.rs", "workloads/measured_downtime.rs", "workloads/watch/mod.rs"];
        assert_eq!(found, allowed.map(|path| source().join(path)));
    }

    #[test]
    fn the_prelude_names_modules() {
        assert!(PRELUDE.iter().all(|path| MODULES.iter().any(|(known, _)| known == path)));
    }
}
