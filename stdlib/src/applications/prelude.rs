//! The names that nearly all parts above `watch/` use.

pub(super) use std::collections::{BTreeMap, BTreeSet, HashMap};
pub(super) use std::sync::{Arc, Mutex};

pub(super) use engine::applications::{Count, NodeNote, Noted};
pub(super) use engine::plan::{Step, StepId};
pub(super) use runtime::applications::OnWait;

pub(super) use super::controller::{parts, title};
pub(super) use super::watch::pod_cache::{Role, WorkloadId};
pub(super) use super::watch::reads::Moment;
pub(super) use super::watch::state::{CacheStatus, State};
pub(super) use super::watch::{Watch, lock};
pub(super) use crate::verb::*;
