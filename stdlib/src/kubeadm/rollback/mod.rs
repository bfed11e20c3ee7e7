//! Downgrades a cluster to an older version (`rollback.kup`).

use runtime::action::{Verb, verb};

use crate::checks::check;
use crate::kubeadm::{restore_static_pods, set_version};

mod check_rollback;
mod replace_proxy_pods;
mod restore_kubelet_configuration;

/// Returns the actions of the native verbs.
pub(super) fn verbs() -> Vec<Verb> {
    vec![
        check("check rollback", |cx| Box::pin(check_rollback::check(cx))),
        verb("restore kubelet configuration", restore_kubelet_configuration::RestoreKubeletConfiguration),
        verb("restore static pods", restore_static_pods::RestoreStaticPods),
        verb("set kube-proxy version", set_version::SetProxyVersion),
        verb("replace kube-proxy pods", replace_proxy_pods::ReplaceProxyPods),
        verb("set cluster version", set_version::SetClusterVersion),
    ]
}
