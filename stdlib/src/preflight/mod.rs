//! Checks before an upgrade. The verbs are declared in `preflight.kup`.

use runtime::action::Verb;

use crate::checks::{api_check, check};

pub(crate) mod changed_behavior;
pub(crate) mod check_addons;
pub mod check_apis;
mod check_bad_releases;
mod check_certificate_requests;
mod check_certificates;
mod check_drains;
mod check_etcd;
mod check_flags;
mod check_helm_releases;
pub(crate) mod check_images;
mod check_kubeadm_options;
mod check_kubelet_configuration;
pub(crate) mod check_machines;
mod check_manifests;
mod check_nodes_ready;
mod check_packages;
mod check_pdbs;
mod check_removed_apis;
mod check_requests;
mod check_single_points;
mod check_version_skew;
mod check_webhooks;
mod kubeadm_nodes;
mod listing;
pub mod of_plan;
pub(crate) mod removed_apis;
mod tools;

pub use self::check_addons::is_addon;
pub use crate::scheduling::{may_take, selects};

/// Returns the actions of the native verbs.
pub(crate) fn verbs() -> Vec<Verb> {
    vec![
        api_check("check nodes ready", |cx| Box::pin(check_nodes_ready::check(cx))),
        check("check certificates", |cx| Box::pin(check_certificates::check(cx))),
        check("check version skew", |cx| Box::pin(check_version_skew::check(cx))),
        api_check("check disruption budgets", |cx| Box::pin(check_pdbs::check(cx))),
        api_check("check evictions", |cx| Box::pin(check_drains::evictions(cx))),
        api_check("check drains", |cx| Box::pin(check_drains::drains(cx))),
        api_check("check requests", |cx| Box::pin(check_requests::check(cx))),
        check("check etcd", |cx| Box::pin(check_etcd::check(cx))),
        check("check packages", |cx| Box::pin(check_packages::check(cx))),
        check("check bad releases", |cx| Box::pin(check_bad_releases::check(cx))),
        check("check machines", |cx| Box::pin(check_machines::check(cx))),
        check("check images", |cx| Box::pin(check_images::check(cx))),
        check("check flags", |cx| Box::pin(check_flags::check(cx))),
        check("check manifests", |cx| Box::pin(check_manifests::check(cx))),
        check("check kubelet configuration", |cx| Box::pin(check_kubelet_configuration::check(cx))),
        check("check kubeadm options", |cx| Box::pin(check_kubeadm_options::check(cx))),
        check("check removed apis", |cx| Box::pin(check_removed_apis::check(cx))),
        api_check("check apis", |cx| Box::pin(check_apis::check(cx))),
        api_check("check helm releases", |cx| Box::pin(check_helm_releases::check(cx))),
        api_check("note helm releases", |cx| Box::pin(check_helm_releases::note(cx))),
        api_check("check addons", |cx| Box::pin(check_addons::check(cx))),
        api_check("check webhooks", |cx| Box::pin(check_webhooks::check(cx))),
        api_check("check certificate requests", |cx| Box::pin(check_certificate_requests::check(cx))),
        check("check single points", |cx| Box::pin(check_single_points::check(cx))),
    ]
}
