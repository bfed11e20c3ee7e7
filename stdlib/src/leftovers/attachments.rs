//! `begin attachment` and `end attachment`: record on the cluster that the `before` of an attachment has begun to change
//! something, and that its `after` has not ended. The planner adds both steps.
//!
//! Each record is an annotation of one Lease. It contains no command, because the cluster must not decide what runs on this machine.

use async_trait::async_trait;
use dsl::value::Value;
use engine::inventory::Inventory;
use engine::problem::{FailureClass, Note};
use runtime::action::{Action, Arguments, Check, Context, Progress};
use runtime::step_warnings::warn_in_step;
use serde::{Deserialize, Serialize};

use crate::api;
use crate::api::lease::{self, AFTER, RecordContent};
use crate::args;
use crate::host::hash;
use crate::verb::{Result, done, needs};

/// After so many attempts, a step continues without its record. The work of the user may be what brings the API back.
const ATTEMPTS: u32 = 4;

/// An attachment whose `after` is missing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct UnfinishedAttachment {
    /// Its file and its point, such as `ceph.kup at outage`.
    pub(super) attachment: String,
    /// The node of the point; empty if it has none.
    pub(super) node: String,
}

impl UnfinishedAttachment {
    fn of(cx: &Context) -> Result<UnfinishedAttachment> {
        let node = args::optional_text(cx, "subject").unwrap_or_default().to_string();
        Ok(UnfinishedAttachment { attachment: args::text(cx, "attachment")?.to_string(), node })
    }

    fn key(&self) -> String {
        format!("{AFTER}{:.12}", hash::of(format!("{}\n{}", self.attachment, self.node)))
    }

    /// Returns the ways to finish it.
    pub(super) fn hint(&self) -> String {
        format!(
            "to run the `after` block, run std/release or the same playbook with the same extension and \
             settings; if you did it manually, run `{}`",
            lease::remove_command(&self.key())
        )
    }
}

/// Reads all records.
pub(super) async fn unfinished(kube: &kube::Client) -> Result<Vec<UnfinishedAttachment>> {
    let mut records = Vec::new();
    for content in lease::list(kube, AFTER).await? {
        match content {
            RecordContent::Valid(record) => records.push(record),
            RecordContent::Unparsable(record) => warn_in_step(record.warning()),
            RecordContent::Absent => {}
        }
    }
    Ok(records)
}

/// Adds or removes the record of a step.
async fn write(cx: &Context, is_unfinished: bool) -> Result<()> {
    let kube = api::client(&cx.ports)?;
    let unfinished = UnfinishedAttachment::of(cx)?;
    let key = unfinished.key();
    let record = lease::LeaseRecord::<UnfinishedAttachment>::at(&key);
    if is_unfinished { record.write(&kube, &unfinished).await } else { record.remove(&kube).await }
}

/// Implements both verbs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RecordAttachment {
    Begin,
    End,
}

#[async_trait]
impl Action for RecordAttachment {
    fn needs_ssh(&self, _: &Arguments, _: &Inventory) -> bool {
        false
    }

    async fn check(&self, cx: &Context) -> Result<Check> {
        let record = UnfinishedAttachment::of(cx)?;
        let is_recorded = match unfinished(&api::client(&cx.ports)?).await {
            Ok(all) => all.contains(&record),
            // In a plan, work of `end attachment` means that an earlier run has left the record.
            Err(failure) if cx.is_plan() => return Err(failure),
            Err(_) => return Ok(needs("", "")),
        };
        Ok(match (self, is_recorded) {
            (RecordAttachment::Begin, true) => done("already started by an earlier run"),
            (RecordAttachment::End, true) if cx.is_plan() => {
                needs("left unfinished by an earlier run", "finished")
            }
            (RecordAttachment::Begin, false) | (RecordAttachment::End, true) => needs("", ""),
            (RecordAttachment::End, false) => done("nothing is unfinished"),
        })
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let Err(failure) = write(cx, *self == RecordAttachment::Begin).await else {
            return Ok(Progress::Done(Value::None));
        };
        if failure.class == FailureClass::Transient && cx.attempt < ATTEMPTS {
            return Err(failure);
        }
        let effect = match self {
            RecordAttachment::Begin => "later runs will not know that the `after` block is still due",
            RecordAttachment::End => "a later run may repeat the `after` block",
        };
        let warning = format!("{}, so {effect}", failure.message);
        Ok(Progress::Noted(Note::from("not recorded").with_warnings([warning])))
    }

    async fn undo(&self, cx: &Context, _: &Value) -> Result<()> {
        // A rollback must not wait for the API, because a later undo may bring it back. If the record stays, each check names it.
        if let Err(failure) = write(cx, *self == RecordAttachment::End).await {
            warn_in_step(format!("the cluster has a stale record of an attached step: {}", failure.message));
        }
        Ok(())
    }
}
