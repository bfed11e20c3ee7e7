//! Replaces a node with a new host (`replace.kup`).

use runtime::action::{Verb, verb};

use crate::kubeadm::etcd_servers;

mod etcd_remove_member;
mod join_node;
mod remove_node;

/// Returns the actions of the native verbs.
pub(super) fn verbs() -> Vec<Verb> {
    vec![
        verb("etcd remove member", etcd_remove_member::EtcdRemoveMember),
        verb("update etcd servers", etcd_servers::UpdateEtcdServers),
        verb("reset node", remove_node::ResetNode),
        verb("delete node", remove_node::DeleteNode),
        verb("join node", join_node::JoinNode),
    ]
}
