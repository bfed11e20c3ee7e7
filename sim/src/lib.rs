//! A simulated Kubernetes cluster on virtual time: an API server for a real `kube::Client`, nodes with their
//! shells, etcd members and faults. Start with [`runtime`], [`Shape`] and [`Cluster`].
//!
//! ```text
//!   kube::Client -> api (axum) ---.
//!                                  v
//!   Shell -> node (apt, kubeadm) -> World { store, nodes, etcd } <- controllers, kubelets (by the clock)
//! ```

mod availability;
mod baseline;
mod cli;
mod cluster;
mod controllers;
mod emulation;
mod fixed_objects;
mod helm;
mod initial_objects;
mod kubelet_sync;
mod pod;
mod scenario;
mod shape;
mod virtual_address;
mod workload;

pub mod api;
pub mod clock;
pub mod etcd;
pub mod faults;
pub mod managed;
pub mod node;
pub mod observer;
pub mod quantity;
pub mod random;
pub mod world;

pub use availability::{Availability, Shortage};
pub use baseline::Baseline;
pub use cluster::{Cluster, runtime, runtime_without_io};
pub use faults::Fault;
pub use observer::{Breach, Observer};
pub use scenario::{Answer, Join, Leave};
pub use shape::{
    Components, Distribution, EtcdHosts, EtcdPlace, Member, PackageManager, Pool, Provider, Release, Shape,
    ShapeError, System,
};
pub use virtual_address::VirtualAddress;
pub use workload::{Budget, PodCount, Workload, WorkloadKind};
