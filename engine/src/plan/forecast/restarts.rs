//! Finds the restarts of services that are necessary because an earlier step may change their settings. A probe of `restart
//! kubelet` only sees the version that runs, so it finds no work after a change of the kubelet's flags.

use std::collections::{HashMap, HashSet};

use dsl::program::Kind;

use super::order::{Order, Sweep, number};
use crate::claim::{Claim, Name};
use crate::plan::{Plan, Step, StepId, Work};

/// The effect of a step on the services of its node.
#[derive(Clone, Copy)]
enum Role {
    /// It restarts a service. Its probe only compares the running version with the installed one.
    Restart,
    /// It installs the version that a restart starts.
    Installation,
    /// It changes settings according to its claims.
    Settings,
    /// It is a command, a script or a file of the user, and may change settings.
    Custom,
}

impl Role {
    /// `installed` contains the facts that an installation ensures.
    fn of(step: &Step, installed: &HashSet<&Claim>) -> Option<Role> {
        if step.kind == Kind::Restart {
            Some(Role::Restart)
        } else if step.is_custom() {
            Some(Role::Custom)
        } else if may_change_settings(step) {
            Some(Role::Settings)
        } else {
            step.ensures.iter().any(|claim| installed.contains(claim)).then_some(Role::Installation)
        }
    }
}

/// Returns whether a step may change the settings of the services on its node. Verbs claim this, but only the user knows
/// the purpose of a command, a script or a file.
pub(crate) fn may_change_settings(step: &Step) -> bool {
    step.is_custom() || Name::KubeletConfigured.is_in(&step.ensures)
}

/// Returns the restarts that come after a step with work that may change settings.
pub(crate) fn restarts_after_changes(plan: &Plan) -> HashSet<StepId> {
    let Some(restarts) = Restarts::of(plan) else { return HashSet::new() };
    let wanted: Vec<bool> = plan.steps.iter().map(|step| step.work.is_wanted()).collect();
    let counts: Vec<bool> = plan.steps.iter().map(|step| !matches!(step.work, Work::NotNeeded(_))).collect();
    restarts.after_changes(&Order::of(plan), &wanted, &counts).into_iter().collect()
}

/// The restarts of a plan, and the steps on which they depend.
pub(super) struct Restarts<'p> {
    plan: &'p Plan,
    /// For each step with a role, the role and the number of its node.
    roles: Vec<Option<(Role, usize)>>,
    nodes: usize,
}

impl<'p> Restarts<'p> {
    /// Returns `None` if the plan has no restart, or no step that may change settings.
    pub(super) fn of(plan: &'p Plan) -> Option<Restarts<'p>> {
        if !plan.steps.iter().any(may_change_settings) {
            return None;
        }
        let restarts = plan.steps.iter().filter(|step| step.kind == Kind::Restart);
        let followed = restarts.flat_map(|step| &step.follows);
        let installed: HashSet<&Claim> =
            followed.filter(|claim| claim.name != Name::KubeletConfigured).collect();
        if installed.is_empty() {
            return None;
        }
        let mut numbers = HashMap::new();
        let mut role_of = |step: &'p Step| {
            let node = step.node.as_deref()?;
            Some((Role::of(step, &installed)?, number(&mut numbers, node)))
        };
        let roles: Vec<Option<(Role, usize)>> = plan.steps.iter().map(&mut role_of).collect();
        Some(Restarts { plan, roles, nodes: numbers.len() })
    }

    /// Returns the restarts that come after a step with work that may change settings. `wanted` says which steps have work.
    /// Only the steps in `counts` are considered.
    pub(super) fn after_changes(&self, order: &Order, wanted: &[bool], counts: &[bool]) -> Vec<StepId> {
        // Each node has two facts since its last restart: a step has changed settings, and a step of the user had work.
        let mut sweep = Sweep::new(self.plan, order, false, 2 * self.nodes);
        let mut restarts = Vec::new();
        for id in order.steps.iter().copied() {
            let i = id.0 as usize;
            let Some((role, node)) = self.roles[i].filter(|_| counts[i]) else { continue };
            let (settings, custom) = (2 * node, 2 * node + 1);
            match role {
                Role::Restart => {
                    if sweep.holds(id, settings) || sweep.holds(id, custom) {
                        restarts.push(id);
                    }
                    sweep.end(id, settings);
                    sweep.end(id, custom);
                }
                // Many commands have work in every run. The second run of an upgrade must not drain all nodes for them.
                Role::Installation => sweep.end(id, custom),
                Role::Settings if wanted[i] => sweep.note(id, settings),
                Role::Custom if wanted[i] => sweep.note(id, custom),
                Role::Settings | Role::Custom => {}
            }
        }
        restarts
    }
}
