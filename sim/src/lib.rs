//! A simulated Kubernetes cluster on virtual time: an API server for a real `kube::Client`, nodes with their
//! shells, etcd members and faults. Start with [`runtime`], [`Shape`] and [`Cluster`].
//!
//! ```text
//!   kube::Client -> api (axum) ---.
//!                                  v
//!   Shell -> node (apt, kubeadm) -> World { store, nodes, etcd } <- controllers, kubelets (by the clock)
//! ```
//!
//! Each folder uses only the folders below it:
//!
//! | folder | job |
//! | --- | --- |
//! | `observer` | finds the mistakes of a run |
//! | `cluster` | builds a world from a shape, and starts its tasks |
//! | `faults` | sets faults in a world |
//! | `command` | the shells and their programs, such as apt and kubeadm |
//! | `managed` | the providers EKS, GKE and AKS |
//! | `controllers` | the controller manager and the scheduler |
//! | `api` | the API server |
//! | `node` | what hosts and their kubelets do |
//! | `world` | the state that all of these share |
//! | `store` | the stored objects of the API, and the log of their changes |
//! | `shape` | the description of a cluster to simulate |
//! | `object` | reads and writes the JSON of objects |
//! | `release` | the dated facts about the releases of Kubernetes |
//! | `cli` | the arguments and results of command line tools |

mod cli;
mod clock;
mod cluster;
mod command;
mod controllers;
mod object;
mod release;
mod shape;
mod store;

pub mod api;
pub mod faults;
pub mod managed;
pub mod node;
pub mod observer;
pub mod quantity;
pub mod random;
pub mod world;

pub use cluster::{Cluster, runtime, runtime_without_io};
pub use observer::{AvailabilityObserver, LawBreach, LawObserver, ObserverBaseline, Shortage};
pub use shape::{
    Answer, Budget, ComponentLayout, Distribution, EtcdHosts, EtcdLayout, EtcdPlace, HelmRelease, Join,
    Leave, OperatingSystem, PackageManager, PodCount, Pool, Provider, Shape, ShapeError, Spread,
    VirtualAddress, Workload, WorkloadKind,
};
pub use world::Fault;
pub use world::layout::is_simulated_address;
