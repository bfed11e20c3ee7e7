//! Checks a restore before the control plane stops: the snapshot must belong to the cluster, and kup must know every member.

use std::collections::BTreeSet;

use dsl::program::VerbKind;
use engine::plan::{Plan, StepId};
use runtime::action::Context;
use runtime::failed_read::retried;

use crate::checks::{Findings, nameless, unacceptable};
use crate::components::etcd::member::EtcdFlags;
use crate::etcd::origin::{SnapshotOrigin, SnapshotOwnership};
use crate::etcd::{read_snapshot, static_pods};
use crate::finding::ETCD_MEMBERS;
use crate::host::{Host, flags};
use crate::verb::Result;

/// Returns a plan's first restore, and its findings.
pub(crate) async fn check(cx: &Context, plan: &Plan) -> Option<(StepId, Findings)> {
    let step = plan.ids().find(|id| plan.step(*id).kind == VerbKind::Restore)?;
    // The probe of the step reports a snapshot or a manifest that it cannot read.
    if !plan.step(step).changes() || !plan.step(step).later.is_empty() {
        return None;
    }

    let cx = Context { args: plan.step(step).args.clone(), ..cx.clone() };
    let findings = retried(&cx.ports, || judge(&cx)).await.unwrap_or_else(|failure| Findings {
        named: vec![nameless(format!("kup cannot check the restore: {}", failure.message))],
        ..Findings::default()
    });
    Some((step, findings))
}

async fn judge(cx: &Context) -> Result<Findings> {
    let mut findings = Findings::default();
    let Some(cluster) = read_snapshot::target(cx).await? else {
        let hint = "give the control plane nodes the role `etcd` in the hosts file";
        findings.refuse(unacceptable("kup knows no etcd member".to_string()).with_hint(hint));
        return Ok(findings);
    };

    let mut snapshot = read_snapshot::check(cx).await?;
    match snapshot.ownership(&cluster) {
        SnapshotOwnership::Own => {}
        SnapshotOwnership::Foreign => {
            findings.refuse(snapshot.foreign(cx));
            snapshot.members.clear();
        }
        SnapshotOwnership::Unknown => {
            findings.warn(nameless("kup cannot tell which cluster the snapshot is from".into()))
        }
    }
    if let (Some(then), Some(now)) = (&snapshot.kubernetes, &cluster.kubernetes)
        && then.minor() != now.minor()
    {
        let text = format!("the snapshot is from {then}, but the control plane runs {now}, and keeps it");
        findings.warn(nameless(text));
    }
    if !cx.inventory.cluster.is_empty() {
        return Ok(findings);
    }

    let missing = missing_members(cx, &snapshot).await?.join(", ");
    if !missing.is_empty() {
        let text =
            format!("the restore omits {missing}; a member that still runs would keep serving the old data");
        let hint = "list every control plane node in `--ssh`; accept this only if the others are gone or powered off";
        findings.refuse(ETCD_MEMBERS.here(text).with_hint(hint));
    }
    if !cx.inventory.nodes.values().any(|node| node.is_worker()) {
        let finding = nameless("kup cannot find the workers without the API".to_string());
        findings.warn(finding.with_hint("after the restore, run `systemctl restart kubelet` on each"));
    }
    Ok(findings)
}

/// Returns the members that the run lacks. A manifest lists those that existed when its own member joined.
async fn missing_members(cx: &Context, snapshot: &SnapshotOrigin) -> Result<Vec<String>> {
    let mut named = BTreeSet::from_iter(snapshot.members.keys().cloned());
    let mut present = BTreeSet::new();
    for node in cx.inventory.nodes.values().filter(|node| node.etcd) {
        let host = Host::named(cx, node);
        present.insert(node.name.clone());
        // The member of a systemd service can have any name, but its node is named after the host.
        let Some(manifest) = static_pods::manifest(&host, "etcd").await? else {
            present.extend(host.read("/proc/sys/kernel/hostname").await?.map(|name| name.trim().to_string()));
            continue;
        };

        let given = EtcdFlags::of_manifest(&manifest);
        present.extend(given.get("name").map(String::from));
        let peers = flags::listed(given.get("initial-cluster").unwrap_or_default());
        named.extend(peers.filter_map(|peer| Some(peer.split_once('=')?.0.to_string())));
    }
    Ok(named.difference(&present).cloned().collect())
}
