//! Finds the certificates that expire before `kubeadm upgrade` can renew them, for example while the run waits for its window.

use std::time::Duration;

use engine::inventory::Node;
use engine::plan::effects::{Certainty, HostChange};
use engine::plan::{Plan, StepId};
use engine::problem::{Advice, Remedy};
use indexmap::IndexMap;
use runtime::action::Context;
use runtime::failed_read::retried;
use runtime::local_files;
use runtime::session::Session;

use super::{StepFinding, context, doubt_about, merge};
use crate::args::{KubeadmUpgradeArgs, VerbArgs};
use crate::finding::{CERTIFICATE_EXPIRY, is_renewal};
use crate::host::{Host, together};
use crate::kubeadm::certificates::{Certificate, Certificates};
use crate::kubeadm::kubelet_certificate::SOON;
use crate::preflight::check_certificates::AUTHORITY;

/// The certificates without which kubeadm cannot reach the API server or etcd. An upgrade may survive the expiry of the others.
const ESSENTIAL: [&str; 5] = ["admin.conf", "apiserver", "ca", "etcd-ca", "etcd-server"];

/// Checks each control plane node that the plan upgrades. `starts` has the expected start of each change, in milliseconds from now.
#[runtime::boxed]
pub async fn check(plan: &Plan, session: Session, starts: &[(u64, StepId)]) -> Vec<StepFinding> {
    let cx = context(session);

    let mut upgrades: IndexMap<&str, (&Node, StepId, Duration)> = IndexMap::new();
    for (at, id) in starts {
        let step = plan.step(*id);
        if KubeadmUpgradeArgs::is_of(step)
            && let Some(node) = step.node.as_deref().and_then(|name| cx.inventory.nodes.get(name))
            && node.control_plane
        {
            upgrades.entry(node.name.as_str()).or_insert((node, *id, Duration::from_millis(*at)));
        }
    }

    let mut asks = Vec::new();
    for (node, step, wait) in upgrades.into_values() {
        asks.push(check_node(&cx, plan, node, step, wait));
    }
    let mut all = Vec::new();
    for found in together(asks).await.into_iter().flatten() {
        merge(&mut all, found);
    }
    all
}

/// Checks a node whose upgrade starts after `wait`.
async fn check_node(
    cx: &Context,
    plan: &Plan,
    node: &Node,
    step: StepId,
    wait: Duration,
) -> Vec<StepFinding> {
    let host = Host::named(cx, node);
    let found = match retried(&cx.ports, || Certificates::of(&host)).await {
        Ok(found) => found,
        Err(failure) => {
            let text = format!("kup cannot check when the certificates expire: {}", failure.message);
            return vec![StepFinding {
                step,
                refuses: false,
                finding: CERTIFICATE_EXPIRY.on(&node.name, text),
            }];
        }
    };

    let without = cx.inventory.excluded.clone();
    let run = Remedy::Run { playbook: "std/certs-renew".to_string(), set: Default::default(), without };
    let renew = Advice::new("renew the certificates first: ", run, "");
    let (external, renewable): (Vec<Certificate>, Vec<Certificate>) =
        found.certificates.into_iter().partition(|one| one.externally_managed);
    let groups = [
        (renewable, renew),
        (external, Advice::from("renew the certificates with your external CA first")),
        (found.certificate_authorities, Advice::from(AUTHORITY)),
    ];

    // Any unknown binary may renew them, also one that runs on another host. The finding then says so.
    let mut renewal = (Certainty::No, String::new());
    for earlier in plan.steps[..step.0 as usize].iter().filter(|earlier| earlier.changes()) {
        let answer = local_files::effects(earlier, &cx.playbook_dir).does(HostChange::Certificates);
        renewal =
            renewal.max((if is_renewal(earlier) { Certainty::Yes } else { answer }, earlier.short_text()));
    }

    let mut all = Vec::new();
    for (certificates, hint) in groups {
        let is_fatal = |one: &&Certificate| ESSENTIAL.contains(&one.name.as_str()) && !one.lasts(wait);
        let fatal = Certificates::first(certificates.iter().filter(is_fatal));
        let soon = Certificates::first(certificates.iter().filter(|one| !one.lasts(wait + SOON)));
        let Some(first) = fatal.or(soon) else { continue };

        let refuses = fatal.is_some() && renewal.0 == Certainty::No && !plan.step(step).maybe;
        let mut text = format!("the certificate {}", first.remaining());
        if refuses && first.lasts(Duration::ZERO) {
            text += ", before the upgrade reaches this node";
        }
        let mut finding = CERTIFICATE_EXPIRY.on(&node.name, text).with_hint(hint);
        if let (Some(_), (Certainty::Unknown, earlier)) = (fatal, &renewal) {
            finding.text += &doubt_about(earlier);
        }
        all.push(StepFinding { step, refuses, finding });
    }
    all
}
