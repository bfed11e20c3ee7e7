//! Finds the manual edits in what an upgrade replaces. `replaced.toml` is the list, and one rule serves all of it: kup keeps an
//! edit if it can do so without a gap. Otherwise a finding blocks the run, and only `overwrite_edits` or `--accept` lifts it.
//!
//! A lab test fails if the list is incomplete, and the node test catches what it misses. kup lets kubeadm skip an edited add-on
//! and changes only the image, and it rewrites `kubeadm-flags.env` before kubeadm reads it. Restoring an edit afterward would
//! lose it to a kill. The kubeadm steps decide this again just before they start, because an edit can be newer than the plan.
//!
//! Known limit: a kept add-on no longer gets changes of kubeadm's template.

pub(crate) mod addon_objects;
pub(crate) mod advice;
pub(crate) mod flags_file;
pub(crate) mod kubelet_configuration;
pub(crate) mod package_files;
pub(crate) mod static_pods;

use engine::problem::{Failure, Finding};
use runtime::action::Context;
use serde::Deserialize;

use crate::args::{OverwriteEditsArgs, VerbArgs};
use crate::dated_table::{DatedTable, table};
use crate::node_test;
use crate::verb::Result;

#[derive(Deserialize)]
pub(crate) struct EditTable {
    pub(crate) packages: Vec<String>,
    upgraded_directories: Vec<String>,
    pub(crate) oldest_kept_coredns: String,
    default_corefile_words: Vec<String>,
    ignored_fields: Vec<String>,
    usual_values: Vec<String>,
    flags_file: Vec<flags_file::Reader>,
    object: Vec<addon_objects::AddonObject>,
}

pub(crate) static TABLE: DatedTable<EditTable> = table!("replaced.toml");

/// Fails a step that is about to lose edits without permission. They can be newer than the plan.
pub(crate) fn refuse_losses(cx: &Context, mut losses: Vec<Finding>) -> Result<()> {
    let is_allowed = OverwriteEditsArgs::of(cx)?.allows() || node_test::may_overwrite_edits(cx);
    losses.retain(|loss| !loss.never.is_empty() || !(is_allowed || cx.accepted.contains(&loss.name())));
    if losses.is_empty() { Ok(()) } else { Err(Failure::of(losses)) }
}
