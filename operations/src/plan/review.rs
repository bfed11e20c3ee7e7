//! The finished review of a plan. `crate::review::review` makes it, and commands only present it.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use engine::law::{Violation, expected_rollback, expected_stage_rollbacks};
use engine::plan::rollback::RollbackStep;
use engine::plan::{Plan, ScopeId, StepId, WrittenPaths};
use engine::problem::Failure;
use engine::sent_commands::SentCommand;
use runtime::session::Session;
use stdlib::inventory::UnreachableNode;

use super::forecast::Forecast;
use super::hash;
use super::verdict::PlanIssues;
use crate::record::cluster_name::ClusterName;
use crate::{Error, Exit, Result};

/// A plan with its rehearsal, its forecast and its issues.
pub struct PlanReview {
    /// The plan.
    pub plan: Arc<Plan>,
    /// The session in which it can run.
    pub session: Session,
    /// The name of the cluster.
    pub cluster: ClusterName,
    /// The blockers, the warnings and the notes.
    pub issues: PlanIssues,
    /// The durations and the drains.
    pub forecast: Forecast,
    /// The results of the rehearsal.
    pub rehearsed: Rehearsed,
    /// The steps that the run adds to the documented Kubernetes procedure on this cluster.
    pub own_steps: Vec<String>,
    pub(crate) lost: Vec<UnreachableNode>,
    pub(crate) paths: WrittenPaths,
    pub(crate) hash: OnceLock<String>,
    pub(crate) rollback: OnceLock<Vec<RollbackStep>>,
    pub(crate) stage_rollbacks: OnceLock<Vec<(ScopeId, Vec<RollbackStep>)>>,
}

impl PlanReview {
    /// Returns the line that names the cluster.
    pub fn cluster_line(&self) -> String {
        format!("cluster: {}", self.cluster.with_size(&self.session.inventory))
    }

    /// Returns the hash of the plan. It is computed on demand, because only some commands need it.
    pub fn hash(&self) -> &str {
        self.hash.get_or_init(|| hash::of(&self.plan, &self.paths))
    }

    /// Returns the expected rollback of the whole run.
    pub fn rollback(&self) -> &[RollbackStep] {
        self.rollback.get_or_init(|| expected_rollback(&self.plan, &self.session.inventory))
    }

    /// Returns the expected rollback of each stage that has its own.
    pub fn stage_rollbacks(&self) -> &[(ScopeId, Vec<RollbackStep>)] {
        self.stage_rollbacks.get_or_init(|| expected_stage_rollbacks(&self.plan, &self.session.inventory))
    }

    /// Fails unless the hash of the plan begins with the digits of `--plan`.
    pub fn must_have_hash(&self, wanted: &str) -> Result<()> {
        // It is often copied from a ticket.
        let wanted = &wanted.trim().trim_end_matches('.').to_ascii_lowercase();
        let message = if self.hash().starts_with(wanted.as_str()) {
            if wanted.len() >= 8 {
                return Ok(());
            }
            format!("`--plan {wanted}` is too short to identify a plan; use at least 8 digits")
        } else if wanted.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            match hash::changes(wanted, &self.plan, &self.paths) {
                Some(changes) => format!("the plan has changed in {changes}"),
                None => format!("the plan has changed: its hash is {}, not `{wanted}`", self.hash()),
            }
        } else {
            format!("`--plan {wanted}` is not a plan hash (expected hexadecimal digits)")
        };
        Err(Error::new(Exit::Blocked, message).hint("review it again with `kup plan`"))
    }
}

/// The results of the rehearsal of a plan.
#[derive(Debug, Default)]
pub struct Rehearsed {
    /// Whether there was a rehearsal.
    pub has_run: bool,
    /// The laws that it has broken.
    pub(crate) violations: Vec<Violation>,
    /// The failures that have stopped it, in order. It has continued after each as if the step had succeeded.
    pub(crate) failures: Vec<(StepId, Failure)>,
    /// The parts of the plan that the rehearsal has left out or assumed.
    pub notes: Vec<String>,
    /// The dangers that break no law.
    pub(crate) warnings: Vec<String>,
    /// The steps that the rehearsal could not judge, each with the reason. There is one for each line of the playbook.
    pub unjudged: Vec<(StepId, String)>,
    /// The commands that it has sent, in their order.
    pub commands: Vec<SentCommand>,
    /// The same by step, also for the other sides of `when` blocks.
    pub by_step: CommandsByStep,
}

/// The commands of each step that a rehearsal has run.
#[derive(Debug, Default)]
pub struct CommandsByStep {
    /// By the step of the real plan.
    pub steps: BTreeMap<StepId, StepCommands>,
    /// The commands that belong to none of its steps, such as those of the workload watch.
    pub others: Vec<SentCommand>,
}

/// The commands and requests that one step has sent.
#[derive(Debug, Default)]
pub struct StepCommands {
    /// The commands, in their order.
    pub sent: Vec<SentCommand>,
    /// Whether the step has completed its change, so that no command is missing.
    pub has_changed: bool,
}
