//! What the shipped upgrades do to the nodes of simulated clusters.

mod certain_failures;
mod container_runtime;
mod edits;
mod far_behind;
mod in_place;
mod joined_nodes;
mod kubeadm_preflight;
mod only_some_nodes;
mod proposals;
mod runtime_socket;
mod spelled_out;
mod unusual_hops;
mod user_settings;
