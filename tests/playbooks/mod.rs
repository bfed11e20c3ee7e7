//! The shipped playbooks, on several kinds of clusters and with faults.

mod addon;
mod backups;
mod binaries;
mod control_plane;
mod downgrade;
mod encryption_key;
mod etcd;
mod expired_certificates;
mod k3s_rke2;
mod kubeadm_config;
mod layouts;
mod managed_clusters;
mod node_replace;
mod os_patch;
mod other_playbooks;
mod provider_limits;
mod rehearsals;
mod safe_steps;
mod signing_key;
mod suse;
mod take_over;
mod upgrades;
mod windows_workers;
