//! The verbs for k3s and RKE2.

use runtime::action::{Verb, verb};
use stdlib::checks;
use stdlib::host::rancher::{K3S, RKE2};

mod check;
mod download;
mod ingress;
mod install;
mod restart;
mod snapshot;

/// Returns the actions of the native verbs.
pub(crate) fn verbs() -> Vec<Verb> {
    vec![
        checks::check("check k3s", |cx| Box::pin(check::check(&K3S, cx))),
        verb("k3s snapshot", snapshot::RancherSnapshot(&K3S)),
        verb("k3s download", download::RancherDownload(&K3S)),
        verb("k3s install", install::RancherInstall(&K3S)),
        verb("k3s restart", restart::RancherRestart(&K3S)),
        checks::check("check rke2", |cx| Box::pin(check::check(&RKE2, cx))),
        verb("rke2 snapshot", snapshot::RancherSnapshot(&RKE2)),
        verb("rke2 install", install::RancherInstall(&RKE2)),
        verb("rke2 restart", restart::RancherRestart(&RKE2)),
    ]
}
