//! The behavior of the simulated hosts: their installation, power, processes and kubelets. Their state is in `world/`.
//! Code that changes a host calls `World::nodes_changed`, so that the kubelets and controllers notice.

pub(crate) mod binaries;
pub(crate) mod certificates;
pub(crate) mod cgroups;
pub(crate) mod container_runtime;
pub(crate) mod etcd_service;
pub(crate) mod install;
pub(crate) mod keyring;
pub(crate) mod kubelet;
pub(crate) mod kubelet_sync;
pub(crate) mod kubespray;
pub(crate) mod network;
pub(crate) mod power;
pub(crate) mod process;
pub(crate) mod rancher;
pub(crate) mod registration;
mod repair;
pub(crate) mod self_built;
pub(crate) mod static_pods;
pub(crate) mod symptoms;
pub(crate) mod windows;

pub use self::container_runtime::usual_release as usual_containerd;
pub use self::power::{power_off, reboot};
pub use self::repair::{needs_repair, repair};
pub use crate::world::{GapCause, SimulationGap};
