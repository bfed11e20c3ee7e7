//! Clusters that were built without kubeadm or packages. The verbs are declared in `binaries.kup`.

use runtime::action::{Verb, verb};

use crate::checks::check;

mod check_components;
mod install_binaries;
mod load_balancer;
mod restart_component;

/// Returns the actions of the native verbs.
pub(crate) fn verbs() -> Vec<Verb> {
    vec![
        check("check binaries", |cx| Box::pin(check_components::check_binaries(cx))),
        check("check components", |cx| Box::pin(check_components::check_components(cx))),
        verb("install binaries", install_binaries::InstallBinaries),
        verb("restart component", restart_component::RestartComponent),
    ]
}
