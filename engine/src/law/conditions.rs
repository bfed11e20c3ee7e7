//! The conditions that a run decides, and what one of them says about others: without `a or b`, there is neither `a` nor `b`.

use dsl::partial_eval::{display, needed_results};
use dsl::program::{Expr, ExprKind, Op};
use indexmap::IndexSet;

use crate::plan::Branch;

/// The number of a condition that is decided during the run, and its value.
pub(super) type ConditionDecision = (usize, bool);

/// The number of decisions up to which [`Conditions::add`] searches for hidden contradictions.
const MOST_DECISIONS: usize = 24;

/// The conditions of the `when` blocks in a plan, and their parts. The number of a condition is its index.
#[derive(Default)]
pub(super) struct Conditions(IndexSet<Condition>);

#[derive(PartialEq, Eq, Hash)]
enum Condition {
    /// A comparison or another expression, and the steps whose results it uses. Several steps can have the same name.
    Single(String, Vec<u32>),
    /// It is true if at least one of these decisions is made.
    Any([ConditionDecision; 2]),
}

impl Conditions {
    /// Returns the decision with which a branch runs.
    pub(super) fn of(&mut self, branch: &Branch) -> ConditionDecision {
        let (when, is) = self.read(&branch.cond);
        (when, is == branch.is)
    }

    /// Returns the decision with which an expression is true. Expressions that say the same in other words get the same one.
    fn read(&mut self, cond: &Expr) -> ConditionDecision {
        let not = |(when, is): ConditionDecision| (when, !is);
        let ExprKind::Binary(op, a, b) = &cond.kind else {
            let ExprKind::Not(inner) = &cond.kind else { return (self.single(cond), true) };
            return not(self.read(inner));
        };
        let opposite = match op {
            Op::Or => {
                let parts = [self.read(a), self.read(b)];
                return (self.any(parts), true);
            }
            Op::And => {
                let parts = [self.read(a), self.read(b)];
                return (self.any(parts.map(not)), false);
            }
            Op::Ne => Op::Eq,
            Op::Ge => Op::Lt,
            Op::Gt => Op::Le,
            Op::Eq | Op::Lt | Op::Le | Op::In | Op::Add | Op::Sub => return (self.single(cond), true),
        };
        let opposite = Expr { kind: ExprKind::Binary(opposite, a.clone(), b.clone()), ..cond.clone() };
        (self.single(&opposite), false)
    }

    fn single(&mut self, cond: &Expr) -> usize {
        let mut steps = Vec::new();
        needed_results(cond, &mut steps);
        self.0.insert_full(Condition::Single(display(cond), steps)).0
    }

    fn any(&mut self, mut parts: [ConditionDecision; 2]) -> usize {
        parts.sort_unstable();
        self.0.insert_full(Condition::Any(parts)).0
    }

    /// Returns the two decisions of which a condition needs at least one, if it has such parts.
    fn parts(&self, when: usize) -> Option<[ConditionDecision; 2]> {
        if let Condition::Any(parts) = self.0[when] { Some(parts) } else { None }
    }

    /// Returns the value of a condition after some decisions, or `None` if they leave it open.
    pub(super) fn value(&self, when: usize, made: &[ConditionDecision]) -> Option<bool> {
        if let Some((_, is)) = made.iter().find(|(known, _)| *known == when) {
            return Some(*is);
        }
        let parts = self.parts(when)?;
        match parts.map(|(part, is)| self.value(part, made).map(|value| value == is)) {
            [Some(true), _] | [_, Some(true)] => Some(true),
            [Some(false), Some(false)] => Some(false),
            _ => None,
        }
    }

    /// Adds a decision and what follows from it. Returns `None` if no schedule has all these decisions.
    pub(super) fn add(
        &self,
        made: Vec<ConditionDecision>,
        decision: ConditionDecision,
    ) -> Option<Vec<ConditionDecision>> {
        self.follow(made, decision).filter(|made| self.is_possible(made))
    }

    /// Adds a decision and what directly follows from it, unless it contradicts another one.
    fn follow(
        &self,
        mut made: Vec<ConditionDecision>,
        decision: ConditionDecision,
    ) -> Option<Vec<ConditionDecision>> {
        let (when, is) = decision;
        if let Some(known) = self.value(when, &made) {
            return (known == is).then_some(made);
        }
        made.push(decision);
        for (part, value) in self.parts(when).filter(|_| !is).into_iter().flatten() {
            made = self.follow(made, (part, !value))?;
        }
        Some(made)
    }

    /// Returns whether each condition that is true can have a part that is true. Tries the open parts with both values.
    fn is_possible(&self, made: &[ConditionDecision]) -> bool {
        let mut open = None;
        for (when, _) in made.iter().filter(|(_, is)| *is) {
            let Some(parts) = self.parts(*when) else { continue };
            match parts.map(|(part, is)| self.value(part, made).map(|value| value == is)) {
                [Some(true), _] | [_, Some(true)] => {}
                [Some(false), Some(false)] => return false,
                [first, _] => open = Some(parts[usize::from(first.is_some())]),
            }
        }
        let Some((part, value)) = open.filter(|_| made.len() < MOST_DECISIONS) else { return true };
        [value, !value].into_iter().any(|value| {
            self.follow(made.to_vec(), (part, value)).is_some_and(|more| self.is_possible(&more))
        })
    }
}
