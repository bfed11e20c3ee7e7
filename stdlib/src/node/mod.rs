//! What is done to one node: drain, packages, kubelet, reboot. The verbs are declared in `node.kup`.

use runtime::action::{Verb, verb};

use crate::node::package_repository::PackageRepository;
use crate::node_test::new_node::TryNewNode;
use crate::node_test::step::TryNode;
use crate::packages::PackageProject;
use crate::packages::files::{self, BySource};

mod begin_maintenance;
pub(crate) mod cordon;
pub(crate) mod drain;
pub mod extras;
pub(crate) mod install;
mod install_files;
pub(crate) mod old_workers;
pub(crate) mod package_repository;
pub(crate) mod reboot;
pub mod restart_kubelet;
pub(crate) mod service;
mod uncordon;
mod wait_applications;
pub(crate) mod wait_gpus;
pub(crate) mod wait_healthy;
mod wait_pods;

pub use self::drain::by_provider::refuse_losses_in_group;

/// Returns the actions of the native verbs.
pub(crate) fn verbs() -> Vec<Verb> {
    vec![
        verb("begin maintenance", begin_maintenance::BeginMaintenance),
        verb("cordon", cordon::Cordon),
        verb("uncordon", uncordon::Uncordon),
        verb("drain", drain::Drain),
        verb("mark old workers", old_workers::MarkOldWorkers),
        verb("unmark workers", old_workers::UnmarkWorkers),
        verb(
            "package repository",
            BySource { packages: PackageRepository(PackageProject::Kubernetes), files: files::SetSource },
        ),
        verb("crio repository", PackageRepository(PackageProject::CriO)),
        verb("install", BySource { packages: install::Install, files: install_files::InstallFiles }),
        verb("restart kubelet", restart_kubelet::RestartKubelet),
        verb("wait healthy", wait_healthy::WaitHealthy),
        verb("wait applications", wait_applications::WaitApplications),
        verb("try node", TryNode),
        verb("try new node", TryNewNode),
        verb("wait gpus", wait_gpus::WaitGpus),
        verb("record pods", wait_pods::RecordPods),
        verb("wait pods", wait_pods::WaitPods),
        verb("leave service", service::LeaveService),
        verb("return to service", service::ReturnToService),
        verb("reboot", reboot::Reboot),
    ]
}
