//! Changes the configuration of a cluster without an upgrade (`reconfigure.kup`).

use runtime::action::{Verb, verb};

use crate::components::configuration;
use crate::kubeadm::warnings::KeepWarnings;

mod change_file;
pub(crate) mod upload_configuration;
pub(super) mod write_kubelet_configuration;
pub(super) mod write_static_pods;

/// Returns the actions of the native verbs.
pub(super) fn verbs() -> Vec<Verb> {
    vec![
        verb(
            "upload cluster configuration",
            upload_configuration::UploadConfiguration(&configuration::CLUSTER),
        ),
        verb(
            "upload kubelet configuration",
            upload_configuration::UploadConfiguration(&configuration::KUBELET),
        ),
        verb("write static pods", KeepWarnings(write_static_pods::WriteStaticPods)),
        verb(
            "write kubelet configuration",
            KeepWarnings(write_kubelet_configuration::WriteKubeletConfiguration),
        ),
    ]
}
