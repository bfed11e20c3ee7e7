//! Records open regressions in an annotation of a Lease. Otherwise the run after an abort would take the broken cluster as its
//! baseline, and drain the workers.

use engine::claim::ClaimName;
use engine::node_test::NodeTestFacts;
use engine::plan::{Plan, Step};
use engine::problem::Finding;
use runtime::action::Context;
use runtime::failed_read::{if_available, retried};
use runtime::session::Session;
use serde::{Deserialize, Serialize};

use super::{API_SERVICE, WORKLOAD};
use crate::api;
use crate::api::lease::{LeaseRecord, REGRESSIONS, RecordContent};
use crate::finding::ADMISSION;
use crate::node_test::facts::{self, OK, TEST};
use crate::playbook_id::PlaybookId;
use crate::verb::{Result, first_of};
use crate::workloads::health::controller_status::{RecordedWorkload, without_template};

static RECORD: LeaseRecord<'static, Regressions> = LeaseRecord::at(REGRESSIONS);

/// The annotations of an object may have 256 KiB.
const MOST_SAVED: usize = 200;

#[derive(Serialize, Deserialize)]
pub(super) struct Regressions {
    /// The title of the playbook.
    playbook: String,
    /// The regressed facts, as the baseline had them.
    facts: NodeTestFacts,
}

/// Returns the record for the places of some findings, or `None` without any.
pub(super) fn record_of(plan: &Plan, baseline: &NodeTestFacts, findings: &[Finding]) -> Option<Regressions> {
    let mut lost = NodeTestFacts::new();
    // Each plan tests admission without a baseline.
    let kept = findings.iter().filter(|finding| !ADMISSION.is(finding)).take(MOST_SAVED);
    for name in kept.flat_map(|finding| &finding.places) {
        if let Some(fact) = facts::get(baseline, WORKLOAD, name) {
            facts::set(&mut lost, WORKLOAD, name, without_template(fact));
        }
        for group in [API_SERVICE, TEST] {
            if facts::get(baseline, group, name) == Some(OK) {
                facts::set(&mut lost, group, name, OK);
            }
        }
    }
    if lost.is_empty() {
        return None;
    }
    Some(Regressions { playbook: plan.title.clone(), facts: lost })
}

/// Removes the record after a checkpoint has passed with these facts. A run that has not inherited them proves nothing.
pub(super) async fn clear(cx: &Context, baseline: &NodeTestFacts) -> Result<()> {
    match read(cx).await? {
        RecordContent::Valid(record) if still_lost(&record, baseline).is_empty() => write(cx, None).await,
        RecordContent::Valid(_) | RecordContent::Absent | RecordContent::Unparsable(_) => Ok(()),
    }
}

/// Adds the facts that an earlier run has lost to a new baseline, and returns whether there are any. A run that may be their
/// repair only gets a warning.
pub(super) async fn inherit(
    cx: &Context,
    plan: &Plan,
    baseline: &mut NodeTestFacts,
    warnings: &mut Vec<String>,
) -> Result<bool> {
    let record = match retried(&cx.ports, || read(cx)).await? {
        RecordContent::Valid(record) => record,
        RecordContent::Absent => return Ok(false),
        RecordContent::Unparsable(record) if is_upgrade(plan) => return Err(record.failure()),
        RecordContent::Unparsable(record) => {
            warnings.push(record.warning());
            return Ok(false);
        }
    };
    let lost = still_lost(&record, baseline);
    if lost.is_empty() {
        return Ok(false);
    }

    if PlaybookId::of(&record.playbook) != PlaybookId::of(&plan.title) && !is_upgrade(plan) {
        let names = Vec::from_iter(lost.values().flat_map(|group| group.keys().cloned()));
        warnings
            .push(format!("regressions from an earlier run are still unresolved: {}", first_of(&names, 3)));
        return Ok(false);
    }
    facts::add(baseline, lost);
    Ok(true)
}

/// Returns the recorded facts that are worse in a baseline.
fn still_lost(record: &Regressions, baseline: &NodeTestFacts) -> NodeTestFacts {
    let mut lost = NodeTestFacts::new();
    for (group, values) in &record.facts {
        for (name, before) in values {
            let Some(now) = facts::get(baseline, group, name) else { continue };
            let is_worse = if group == WORKLOAD {
                let now = RecordedWorkload::read(now).count;
                now.ready < RecordedWorkload::read(before).count.kept(now.wanted).min(now.wanted)
            } else {
                now != OK
            };
            if is_worse {
                facts::set(&mut lost, group, name, before);
            }
        }
    }
    lost
}

fn is_upgrade(plan: &Plan) -> bool {
    let upgrades = |step: &Step| step.changes() && ClaimName::KubeletInstalled.is_in(&step.ensures);
    plan.steps.iter().any(upgrades) && !plan.steps.iter().any(Step::may_downgrade)
}

async fn read(cx: &Context) -> Result<RecordContent<Regressions>> {
    let content = RECORD.read(&api::client(&cx.ports)?).await;
    Ok(if_available(content)?.unwrap_or(RecordContent::Absent))
}

/// Replaces or removes the record.
pub(super) async fn write(session: &Session, regressions: Option<&Regressions>) -> Result<()> {
    let kube = api::client(&session.ports)?;
    match regressions {
        Some(regressions) => RECORD.write(&kube, regressions).await,
        None => RECORD.remove(&kube).await,
    }
}
