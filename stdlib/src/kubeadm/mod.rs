//! Clusters that kubeadm set up: upgrades (`kubeadm.kup`), configuration changes (`reconfigure.kup`), replaced nodes
//! (`replace.kup`), and the way back to an older version (`rollback.kup`).

use runtime::action::{Verb, verb};

use self::warnings::KeepWarnings;
use crate::checks::check;
use crate::components::configuration;
use crate::packages::files::{self, BySource};

pub(crate) mod addons;
mod ask_kubeadm;
mod ask_kubelet;
pub(crate) mod certificates;
mod certs_renew;
mod change_file;
mod check_rollback;
mod check_way_back;
mod download_images;
mod download_packages;
pub(crate) mod emulation;
mod etcd_last;
mod etcd_patch;
mod etcd_remove_member;
pub(crate) mod etcd_servers;
pub(crate) mod expected_pod;
pub(crate) mod installer;
mod join_node;
pub(crate) mod kubelet_certificate;
pub(crate) mod kubelet_files;
pub(crate) mod losses;
pub(crate) mod manifest;
pub(crate) mod options;
pub(crate) mod own_flags;
pub(crate) mod patches;
pub(crate) mod registry;
mod remove_node;
mod replace_proxy_pods;
mod restore_kubelet_configuration;
mod restore_static_pods;
mod set_version;
pub(crate) mod smooth;
pub(crate) mod upgrade;
mod upgrade_apply;
mod upgrade_node;
mod upgrade_plan;
pub(crate) mod upload_configuration;
mod warnings;
mod write_kubelet_configuration;
mod write_static_pods;

/// Returns the actions of the native verbs.
pub(crate) fn verbs() -> Vec<Verb> {
    vec![
        check("check rollback", |cx| Box::pin(check_rollback::check(cx))),
        check("check way back", |cx| Box::pin(check_way_back::check(cx))),
        verb(
            "download packages",
            ask_kubelet::ThenAskKubelet(BySource {
                packages: download_packages::DownloadPackages,
                files: files::DownloadFiles,
            }),
        ),
        verb("download images", download_images::DownloadImages),
        check("check etcd patch", |cx| Box::pin(etcd_patch::check(cx))),
        verb("download etcd patch", etcd_patch::DownloadPatch),
        verb("patch etcd member", etcd_patch::PatchMember),
        verb("kubeadm upgrade plan", upgrade_plan::KubeadmPlan),
        verb("kubeadm upgrade apply", upgrade_apply::KubeadmApply),
        verb("kubeadm upgrade node", upgrade_node::KubeadmNode),
        verb("certs renew", KeepWarnings(certs_renew::CertsRenew)),
        verb("upload cluster configuration", upload_configuration::Upload(&configuration::CLUSTER)),
        verb("upload kubelet configuration", upload_configuration::Upload(&configuration::KUBELET)),
        verb("write static pods", KeepWarnings(write_static_pods::WriteStaticPods)),
        verb(
            "write kubelet configuration",
            KeepWarnings(write_kubelet_configuration::WriteKubeletConfiguration),
        ),
        verb("etcd remove member", etcd_remove_member::EtcdRemoveMember),
        verb("update etcd servers", etcd_servers::UpdateEtcdServers),
        verb("reset node", remove_node::ResetNode),
        verb("delete node", remove_node::DeleteNode),
        verb("join node", join_node::JoinNode),
        verb("restore kubelet configuration", restore_kubelet_configuration::RestoreKubeletConfiguration),
        verb("restore static pods", restore_static_pods::RestoreStaticPods),
        verb("set kube-proxy version", set_version::SetProxyVersion),
        verb("replace kube-proxy pods", replace_proxy_pods::ReplaceProxyPods),
        verb("set cluster version", set_version::SetClusterVersion),
    ]
}
