//! Clusters that kubeadm set up. Each subdirectory has one `.kup` module with its verbs. The files here are shared by several
//! modules, or with the preflight checks.

use runtime::action::Verb;

mod ask_kubeadm;
pub(crate) mod certificates;
pub(crate) mod edits;
pub(crate) mod emulation;
mod encryption;
pub(crate) mod etcd_servers;
pub(crate) mod expected_pod;
pub(crate) mod installer;
pub(crate) mod kubelet_certificate;
pub(crate) mod kubelet_files;
pub(crate) mod manifest;
pub(crate) mod options;
pub(crate) mod overwrite_edits;
pub(crate) mod own_flags;
pub(crate) mod patches;
pub(crate) mod reconfigure;
pub(crate) mod registry;
mod replace;
mod restore_static_pods;
mod rollback;
mod set_version;
pub(crate) mod upgrade;
mod warnings;

/// Returns the actions of the native verbs.
pub(crate) fn verbs() -> Vec<Verb> {
    [upgrade::verbs(), reconfigure::verbs(), replace::verbs(), rollback::verbs(), encryption::verbs()]
        .into_iter()
        .flatten()
        .collect()
}
