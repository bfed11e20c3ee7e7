//! Deletes a pod whose eviction a PDB in `bypass_pdbs` has refused. The eviction always comes first, so admission webhooks and
//! all other PDBs still protect the pod.

use super::eviction::{self, EvictionResult, Target};
use crate::applications::Watch;
use crate::verb::*;

/// Returns the result of the deletion if the drain bypasses the PDB in `answer`, and otherwise that of the eviction.
pub(super) async fn after_eviction(
    cx: &Context,
    kube: &kube::Client,
    target: &Target,
    version: Option<&str>,
    answer: EvictionResult,
) -> Result<EvictionResult> {
    let (EvictionResult::Held(name, why, wait), Some(watch)) = (&answer, Watch::of(cx)) else {
        return Ok(answer);
    };
    let drain = DrainArgs::of(cx)?;
    let Some(listed) = drain.bypass_pdbs.as_ref().filter(|names| !names.is_empty()) else {
        return Ok(answer);
    };

    // No plan has checked a name that comes from `kup resume --set`.
    let budget = format!("{}/{name}", target.namespace);
    if !listed.contains(&budget) {
        let why = format!("{why} (`bypass_pdbs` lists only {})", listed.join(", "));
        return Ok(EvictionResult::Held(name.clone(), why, *wait));
    }

    if let Some(obstacle) = watch.reserve_deletion(args::node_of(cx)?, &target.uid, &budget) {
        let why = format!("the pods of PDB {budget} are deleted one at a time, and {obstacle}");
        return Ok(EvictionResult::Later(why, *wait));
    }

    let result = Box::pin(eviction::delete(kube, target, drain.grace_seconds(), version)).await;
    match result {
        EvictionResult::Accepted => warn_in_step(format!("deleted pod {target}, bypassing PDB {budget}")),
        EvictionResult::Gone => {}
        EvictionResult::Later(..) | EvictionResult::Held(..) | EvictionResult::Refused(_) => {
            watch.keep(&target.uid)
        }
    }
    Ok(result)
}
