//! Records open regressions in an annotation of a Lease. Otherwise the run after an abort would take the broken cluster as its
//! baseline, and drain the workers.

use engine::claim::Name;
use engine::node_test::Facts;
use engine::plan::{Plan, Step};
use runtime::session::Session;
use serde::Serialize;

use super::{API_SERVICE, WORKLOAD};
use crate::applications::health::listed::{Before, without_template};
use crate::finding::ADMISSION;
use crate::node_test::facts::{self, OK, TEST};
use crate::verb::*;

const ANNOTATION: &str = "kup.dev/regressions";

/// The annotations of an object may have 256 KiB.
const MOST_SAVED: usize = 200;

#[derive(Serialize, Deserialize)]
struct Record {
    /// The title of the playbook.
    playbook: String,
    /// The regressed facts, as the baseline had them.
    facts: Facts,
}

/// Returns the record for the places of some findings, or `None` without any.
pub(super) fn record_of(plan: &Plan, baseline: &Facts, findings: &[Finding]) -> Option<String> {
    let mut lost = Facts::new();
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
    Some(json!(Record { playbook: plan.title.clone(), facts: lost }).to_string())
}

/// Removes the record after a checkpoint has passed with these facts. A run that has not inherited them proves nothing.
pub(super) async fn clear(cx: &Context, baseline: &Facts) -> Result<()> {
    match read(cx).await? {
        Some(record) if still_lost(&record, baseline).is_empty() => write(cx, None).await,
        _ => Ok(()),
    }
}

/// Adds the facts that an earlier run has lost to a new baseline, and returns whether there are any. A run that may be their
/// repair only gets a warning.
pub(super) async fn inherit(
    cx: &Context,
    plan: &Plan,
    baseline: &mut Facts,
    warnings: &mut Vec<String>,
) -> Result<bool> {
    let Some(record) = retried(&cx.ports, || read(cx)).await? else { return Ok(false) };
    let lost = still_lost(&record, baseline);
    if lost.is_empty() {
        return Ok(false);
    }

    if record.playbook != plan.title && !is_upgrade(plan) {
        let names = Vec::from_iter(lost.values().flat_map(|group| group.keys().cloned()));
        warnings
            .push(format!("regressions from an earlier run are still unresolved: {}", first_of(&names, 3)));
        return Ok(false);
    }
    facts::add(baseline, lost);
    Ok(true)
}

/// Returns the recorded facts that are worse in a baseline.
fn still_lost(record: &Record, baseline: &Facts) -> Facts {
    let mut lost = Facts::new();
    for (group, values) in &record.facts {
        for (name, before) in values {
            let Some(now) = facts::get(baseline, group, name) else { continue };
            let is_worse = if group == WORKLOAD {
                let now = Before::read(now).count;
                now.ready < Before::read(before).count.kept(now.wanted).min(now.wanted)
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
    let upgrades = |step: &Step| step.changes() && Name::KubeletInstalled.is_in(&step.ensures);
    plan.steps.iter().any(upgrades) && !plan.steps.iter().any(Step::may_downgrade)
}

async fn read(cx: &Context) -> Result<Option<Record>> {
    api::lease::read(&api::client(&cx.ports)?, ANNOTATION).await
}

/// Replaces or removes the record.
pub(super) async fn write(session: &Session, text: Option<String>) -> Result<()> {
    api::lease::write(&api::client(&session.ports)?, ANNOTATION, text).await
}
