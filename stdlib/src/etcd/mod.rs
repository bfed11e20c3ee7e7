//! etcd: snapshots, restores and its members. The verbs are declared in `etcd.kup`.

use runtime::action::{Verb, verb};

mod defrag;
pub mod destination;
mod encrypt;
pub(crate) mod move_leader;
pub mod origin;
mod read_member;
mod read_snapshot;
pub mod releases;
mod restore;
pub(crate) mod restore_checks;
mod retention;
mod snapshot;
pub(crate) mod snapshot_tool;
pub mod sqlite;
pub(crate) mod static_pods;

/// Returns the actions of the native verbs.
pub(crate) fn verbs() -> Vec<Verb> {
    vec![
        verb("etcd snapshot", snapshot::SaveEtcd::Snapshot),
        verb("etcd backup", snapshot::SaveEtcd::Backup),
        verb("etcd defrag", defrag::EtcdDefrag),
        verb("read etcd member", read_member::ReadEtcdMember),
        verb("read etcd snapshot", read_snapshot::ReadEtcdSnapshot),
        verb("etcd move leader", move_leader::EtcdMoveLeader),
        verb("etcd restore", restore::EtcdRestore),
        verb("start static pods", static_pods::ToggleStaticPods::Start),
        verb("stop static pods", static_pods::ToggleStaticPods::Stop),
    ]
}
