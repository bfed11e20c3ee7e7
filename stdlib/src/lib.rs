//! The standard library of kup, by subject. Each folder has the headers of its verbs (`*.kup`, embedded here), their Rust code,
//! their tables and their tests. A verb that is implemented in Rust has a `native task` header and an action with the same name.

use std::sync::Arc;

use runtime::action::Actions;

// Verbs.
mod addons;
mod binaries;
mod commands;
mod etcd;
mod kubeadm;
mod node;
mod os;
mod preflight;
mod providers;
mod validate;

// Shared code.
pub mod access;
mod api;
mod args;
mod checks;
mod document;
pub mod drain_forecast;
pub mod finding;
mod health;
mod host;
pub mod hosts;
pub mod inventory;
mod packages;
pub mod release;
pub mod sudo;
pub mod tables;
mod verb;

pub use preflight::{check_apis, is_addon, may_take, selects};

#[cfg(test)]
mod testing;

/// The modules whose verbs are available without `use`.
pub const PRELUDE: &[&str] = &["std/run", "std/node"];

/// Returns all verbs that are implemented in Rust, with the lookups for removed nodes and for drained nodes.
pub fn actions() -> Actions {
    let verbs = [
        preflight::verbs(),
        validate::verbs(),
        node::verbs(),
        commands::verbs(),
        addons::verbs(),
        etcd::verbs(),
        kubeadm::verbs(),
        os::verbs(),
        binaries::verbs(),
        providers::verbs(),
    ];
    Actions::new(verbs.into_iter().flatten())
        .with_node_presence(Arc::new(inventory::presence::ApiPresence))
        .with_drain_check(Arc::new(node::drain::remaining::RemainingPods))
}

/// Returns every kind of finding that the user can accept by name.
pub fn finding_kinds() -> Vec<finding::Kind> {
    finding::kinds(actions().names())
}

/// Returns the modules written in kup, as pairs of the path for `use` and the source text.
pub fn modules() -> &'static [(&'static str, &'static str)] {
    &[
        ("std/addon", include_str!("addons/addon.kup")),
        ("std/aks", include_str!("providers/aks.kup")),
        ("std/binaries", include_str!("binaries/binaries.kup")),
        ("std/eks", include_str!("providers/eks.kup")),
        ("std/etcd", include_str!("etcd/etcd.kup")),
        ("std/gate", include_str!("hooks/gate.kup")),
        ("std/gke", include_str!("providers/gke.kup")),
        ("std/k3s", include_str!("providers/rancher/k3s.kup")),
        ("std/kubeadm", include_str!("kubeadm/kubeadm.kup")),
        ("std/node", include_str!("node/node.kup")),
        ("std/notify", include_str!("hooks/notify.kup")),
        ("std/os", include_str!("os/os.kup")),
        ("std/preflight", include_str!("preflight/preflight.kup")),
        ("std/reconfigure", include_str!("kubeadm/reconfigure.kup")),
        ("std/replace", include_str!("kubeadm/replace.kup")),
        ("std/rke2", include_str!("providers/rancher/rke2.kup")),
        ("std/rollback", include_str!("kubeadm/rollback.kup")),
        ("std/run", include_str!("commands/run.kup")),
        ("std/validate", include_str!("validate/validate.kup")),
        ("std/windows", include_str!("providers/windows/windows.kup")),
    ]
}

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

    #[test]
    fn every_header_file_is_a_module() {
        let mut found: Vec<String> = files(source(), "kup")
            .iter()
            .map(|path| format!("std/{}", path.file_stem().unwrap().to_string_lossy()))
            .collect();
        found.sort();
        let table: Vec<&str> = modules().iter().map(|(path, _)| *path).collect();
        assert_eq!(table, found);
    }

    struct Shipped;

    impl dsl::source::Loader for Shipped {
        fn load(&self, path: &str) -> Result<String, dsl::source::LoadError> {
            let text = modules().iter().find(|(known, _)| *known == path).map(|(_, text)| text.to_string());
            text.ok_or(dsl::source::LoadError::NotFound)
        }

        fn script(&self, text: &str, names: &[&str]) -> Result<(), dsl::source::BadScript> {
            runtime::script::check(text, names)
        }
    }

    #[test]
    fn every_native_verb_has_a_header_and_an_action() {
        let mut headers: Vec<String> = Vec::new();
        for (path, _) in modules() {
            let (_, tasks, found) = dsl::check_module(path, &Shipped, PRELUDE);
            assert!(found.is_empty(), "{path}: {found:?}");
            // The scheduler implements the verbs that handlers use for decisions.
            let native = tasks.into_iter().filter(|task| {
                matches!(task.body, dsl::program::TaskBody::Native)
                    && task.header.effect != dsl::program::Effect::Decides
            });
            headers.extend(native.map(|task| task.name));
        }
        headers.sort();
        let all = actions();
        let mut names: Vec<&str> = all.names().collect();
        names.sort_unstable();
        assert_eq!(headers, names);
    }

    #[test]
    fn verbs_ensure_the_facts_that_presence_looks_for() {
        use inventory::presence::{DELETED, STOPPED};
        for (module, verb, fact) in
            [("std/replace", "delete node", DELETED), ("std/etcd", "stop static pods", STOPPED)]
        {
            let (_, tasks, _) = dsl::check_module(module, &Shipped, PRELUDE);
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

    #[test]
    fn the_prelude_names_modules() {
        assert!(PRELUDE.iter().all(|path| modules().iter().any(|(known, _)| known == path)));
    }
}
