//! Applies the claims in task headers to actual nodes: `drained(node)` in a header becomes `drained(w1)` in the plan.
//! The claims of a task that is written in kup become claims of its steps.

use std::fmt::Write;

use dsl::program::{self, VerbHeader, VerbKind};
use dsl::value::Value;

use super::{Frame, PlanDraft, Result};
use crate::claim::{ANY, Claim, ClaimName};
use crate::inventory::Inventory;
use crate::plan::step::changes_node;
use crate::plan::{ScopeId, ScopeKind, Step, UndoClaims};
use crate::version_skew::components;

impl PlanDraft<'_> {
    /// Returns the claims of a header for these arguments. A verb that changes its `node` also ensures `changed(node)`.
    pub(super) fn claims(
        &mut self,
        header: &VerbHeader,
        args: &[Value],
        node: Option<&str>,
        here: Option<&str>,
    ) -> UndoClaims {
        let mut needs = self.claims_for(&header.needs, args, here);
        let mut follows = self.claims_for(&header.follows, args, here);
        let ends = self.claims_for(&header.ends, args, here);
        let mut ensures = self.claims_for(&header.ensures, args, here);
        needs.retain(|need| !is_needless_drain(need, &ensures, self.cluster.inventory));

        if let Some(node) = node
            && changes_node(header.effect)
        {
            let changed = Claim::from(format!("changed({node})"));
            // A restart follows any change of its node, because kup cannot know every file that a service reads.
            if header.kind == VerbKind::Restart {
                add(&mut follows, changed.clone());
            }
            add(&mut ensures, changed);
        }

        UndoClaims {
            kind: header.kind,
            effect: header.effect,
            needs,
            ensures,
            follows,
            ends,
            allow: Vec::new(),
            limits: None,
        }
    }

    /// Returns those of the written claims that apply to these arguments, with their subjects.
    fn claims_for(&mut self, written: &[program::Claim], args: &[Value], here: Option<&str>) -> Vec<Claim> {
        let mut claims = Vec::with_capacity(written.len());
        for claim in written {
            claims.extend(self.keep(self.fact(claim, args, here)).flatten());
        }
        claims
    }

    /// Adds the claims of a task that is written in kup to its steps. `first` is the index of its first step.
    pub(super) fn add_task_claims(
        &mut self,
        header: &VerbHeader,
        frame: &Frame,
        scope: ScopeId,
        first: usize,
    ) {
        let has_claims = !(header.needs.is_empty() && header.ensures.is_empty() && header.ends.is_empty());
        if !has_claims || first == self.plan.steps.len() {
            return;
        }

        let claims = self.claims(header, &frame.locals, None, frame.here.as_deref());
        for need in claims.needs {
            // Some steps may have no work, so each step that changes something has the need until one of them ends it.
            for step in &mut self.plan.steps[first..] {
                if step.changes() {
                    add(&mut step.needs, need.clone());
                }
                if step.ends.contains(&need) {
                    break;
                }
            }
        }

        // The task's `ensures` and `ends` belong to its last step that is certain to run.
        let at = self.last_certain_step(scope, first);
        for (facts, is_end) in [(claims.ensures, false), (claims.ends, true)] {
            for fact in facts {
                let task = self.plan.scope(scope).key.clone();
                self.plan.task_claims.entry(task).or_default().push(fact.clone());
                // The claim is about the end of the task, so it must not help a later step of the task.
                let is_needed = self.plan.steps[at + 1..].iter().any(|step| step.needs.contains(&fact));
                let at = if is_needed { self.plan.steps.len() - 1 } else { at };
                let step = &mut self.plan.steps[at];
                add(if is_end { &mut step.ends } else { &mut step.ensures }, fact);
            }
        }
    }

    /// Returns the index of the last step of a task that changes something, whatever a `when` in the task decides. If
    /// there is none, returns another step of the task.
    fn last_certain_step(&self, scope: ScopeId, first: usize) -> usize {
        let plan = &self.plan;
        let is_certain = |step: &Step| {
            let mut inside = plan.around(step.scope).take_while(|id| *id != scope);
            !inside.any(|id| matches!(plan.scope(id).kind, ScopeKind::When(_)))
        };
        let steps = &plan.steps[first..];
        let last = steps.iter().rposition(|step| step.changes() && is_certain(step));
        first + last.or_else(|| steps.iter().rposition(is_certain)).unwrap_or(steps.len() - 1)
    }

    /// Returns the fact if the claim applies to these arguments.
    fn fact(&self, claim: &program::Claim, args: &[Value], here: Option<&str>) -> Result<Option<Claim>> {
        if !self.applies(&claim.when, args, here)? {
            return Ok(None);
        }
        // A guess with room for the name of a node.
        let mut fact = String::with_capacity(claim.fact.len() + 16);
        fact.push_str(&claim.fact);
        fact.push('(');
        for (i, of) in claim.of.iter().enumerate() {
            if i > 0 {
                fact.push_str(", ");
            }
            match &*self.eval_header(of, args, here)? {
                Value::None => fact.push_str(ANY),
                Value::Word(word) if word == "any" => fact.push_str(ANY),
                value => {
                    // Writing to a string never fails.
                    let _ = write!(fact, "{value}");
                }
            }
        }
        fact.push(')');
        Ok(Some(fact.into()))
    }
}

fn add(claims: &mut Vec<Claim>, claim: Claim) {
    if !claims.contains(&claim) {
        claims.push(claim);
    }
}

/// Returns whether a step needs the drain of a host that is not a Kubernetes node. `ensures` are the claims of the step.
fn is_needless_drain(need: &Claim, ensures: &[Claim], inventory: &Inventory) -> bool {
    let drained = Some(need).filter(|need| need.name == ClaimName::Drained);
    let Some(node) = drained.and_then(|need| inventory.nodes.get(need.subject())) else { return false };
    // With `--no-cluster`, kup does not know the nodes. But a host with a control plane or a kubelet is one.
    let is_plain = inventory.cluster.is_empty() && node.kubelet.is_none() && !node.control_plane;
    node.outside_cluster || (is_plain && components(ensures).next().is_none())
}
