//! Chooses the sides of the `when` blocks that the rehearsals of a plan take. A choice gives each result a value, so conditions about
//! the same result never contradict each other. A step has the same result in all lanes.

use std::collections::HashMap;

use dsl::partial_eval::{display, needed_results};
use dsl::program::{Expr, ExprKind, Op};
use dsl::span::Span;
use dsl::value::Value;
use engine::plan::{Branch, Plan, ScopeId, Step};
use indexmap::{IndexMap, IndexSet};
use sim::random::Random;

/// How many combinations of values are tried. If there are more, these are random ones.
const MAX_COMBINATIONS: usize = 4096;

/// Up to this number, all different ways through the `when` blocks are rehearsed. Beyond it, each pair of sides is.
const MAX_WAYS: usize = 16;

/// With more branches, the rehearsals take each side, but not each pair of sides. The pairs need ever more rehearsals.
const MAX_PAIRED: usize = 16;

/// Whether each branch runs, by its scope.
pub(super) type BranchChoice = HashMap<ScopeId, bool>;

/// The choices for a plan.
pub(super) struct BranchChoices {
    pub(super) all: Vec<BranchChoice>,
    /// The branches that may run, although no choice takes them.
    pub(super) missed: Vec<ScopeId>,
    /// Whether there are too many branches to try each pair.
    pub(super) omits_pairs: bool,
}

/// A value that a condition can tell from others.
#[derive(Clone, PartialEq, Eq, Hash)]
enum SampleValue {
    Amount(i128),
    Text(String),
    /// Any text that no condition names.
    Other,
}

/// A condition about the values of subjects. A subject is an expression with results, and is known by its number.
#[derive(Clone, PartialEq, Eq, Hash)]
enum BranchCondition {
    Not(Box<BranchCondition>),
    Any(Vec<BranchCondition>),
    Equal(usize, SampleValue),
    Less(usize, i128),
}

/// A step, whatever its lane is: its line, and how often its lane has this line before it.
type SourceStep = (Span, usize);

/// The subjects of the conditions in a plan, each with the values to try.
struct ConditionSubjects {
    sources: Vec<SourceStep>,
    samples: IndexMap<(String, Vec<SourceStep>), IndexSet<SampleValue>>,
}

/// Returns the choices for the branches that only a run decides.
pub(super) fn choices(plan: &Plan) -> BranchChoices {
    let mut subjects = ConditionSubjects::new(plan);
    // The branches of all lanes with the same conditions share one entry.
    let mut branches: IndexMap<BranchCondition, Vec<ScopeId>> = IndexMap::new();
    for scope in plan.scope_ids() {
        // Only a scope that is itself a branch counts, and only if the plan does not know its result.
        let is_open = |(id, branch): (ScopeId, &Branch)| id == scope && branch.known().is_none();
        if plan.whens(scope).next().is_some_and(is_open) {
            branches.entry(subjects.test_of_branch(plan, scope)).or_default().push(scope);
        }
    }
    if branches.is_empty() {
        return BranchChoices { all: Vec::new(), missed: Vec::new(), omits_pairs: false };
    }

    // A way says for each entry whether its branches run. Many combinations of values give the same way.
    let (combinations, is_complete) = subjects.combinations();
    let mut ways: IndexSet<Vec<bool>> = IndexSet::new();
    for values in &combinations {
        ways.insert(branches.keys().map(|test| test.holds(values)).collect());
    }
    let omits_pairs = ways.len() > MAX_WAYS && branches.len() > MAX_PAIRED;
    let ways: Vec<&Vec<bool>> =
        if ways.len() <= MAX_WAYS { ways.iter().collect() } else { covering(&ways, omits_pairs) };

    // Turn each way into a choice for the single branches.
    let mut all = Vec::new();
    for pass_kind in &ways {
        let mut choice = BranchChoice::new();
        for (scopes, runs) in branches.values().zip(pass_kind.iter()) {
            choice.extend(scopes.iter().map(|scope| (*scope, *runs)));
        }
        all.push(choice);
    }

    // Find the branches that no way takes. If all combinations were tried, they can never run, and so are not missed.
    let mut missed = Vec::new();
    for (index, scopes) in branches.values().enumerate() {
        if !is_complete && !ways.iter().any(|pass_kind| pass_kind[index]) {
            missed.extend_from_slice(scopes);
        }
    }
    BranchChoices { all, missed, omits_pairs }
}

/// Returns a few ways that together have each pair of sides that any way has, or only each side.
fn covering(ways: &IndexSet<Vec<bool>>, omits_pairs: bool) -> Vec<&Vec<bool>> {
    let sides = 2 * ways[0].len();
    let pairs = |pass_kind: &[bool]| {
        let own: Vec<usize> =
            pass_kind.iter().enumerate().map(|(index, runs)| 2 * index + usize::from(*runs)).collect();
        if omits_pairs {
            return own;
        }
        own.iter().flat_map(|a| own.iter().map(move |b| a * sides + b)).collect::<Vec<usize>>()
    };
    let mut is_covered = vec![false; if omits_pairs { sides } else { sides * sides }];
    let mut chosen = Vec::new();
    loop {
        let gains = ways
            .iter()
            .map(|pass_kind| (pairs(pass_kind).iter().filter(|pair| !is_covered[**pair]).count(), pass_kind));
        let Some((1.., best)) = gains.max_by_key(|(gain, _)| *gain) else { return chosen };
        pairs(best).into_iter().for_each(|pair| is_covered[pair] = true);
        chosen.push(best);
    }
}

impl SampleValue {
    fn of(expr: &Expr) -> Option<SampleValue> {
        if let ExprKind::Literal(value) = &expr.kind { SampleValue::of_value(value) } else { None }
    }

    fn of_value(value: &Value) -> Option<SampleValue> {
        match value {
            Value::Number(amount) => Some(SampleValue::Amount((*amount).into())),
            Value::Duration(amount) | Value::Size(amount) => Some(SampleValue::Amount((*amount).into())),
            Value::Share(amount) => Some(SampleValue::Amount((*amount).into())),
            other => other.as_text().map(|text| SampleValue::Text(text.to_string())),
        }
    }
}

impl BranchCondition {
    fn holds(&self, values: &[&SampleValue]) -> bool {
        match self {
            BranchCondition::Not(inner) => !inner.holds(values),
            BranchCondition::Any(parts) => parts.iter().any(|part| part.holds(values)),
            BranchCondition::Equal(subject, sample) => values[*subject] == sample,
            BranchCondition::Less(subject, limit) => {
                matches!(values[*subject], SampleValue::Amount(amount) if amount < limit)
            }
        }
    }

    /// Returns the test if `is` is true, and else its opposite.
    fn is(self, is: bool) -> BranchCondition {
        if is { self } else { BranchCondition::Not(Box::new(self)) }
    }

    fn all(parts: impl IntoIterator<Item = BranchCondition>) -> BranchCondition {
        BranchCondition::Any(parts.into_iter().map(|part| part.is(false)).collect()).is(false)
    }
}

impl ConditionSubjects {
    fn new(plan: &Plan) -> ConditionSubjects {
        let mut counts: HashMap<(Option<ScopeId>, Span), usize> = HashMap::new();
        let source = |step: &Step| {
            let count = counts.entry((plan.lane_of(step.scope), step.span)).or_default();
            *count += 1;
            (step.span, *count)
        };
        ConditionSubjects { sources: plan.steps.iter().map(source).collect(), samples: IndexMap::new() }
    }

    /// Returns the test with which a branch runs, and all branches around it.
    fn test_of_branch(&mut self, plan: &Plan, scope: ScopeId) -> BranchCondition {
        BranchCondition::all(plan.whens(scope).map(|(_, branch)| self.test(&branch.cond).is(branch.is)))
    }

    fn test(&mut self, cond: &Expr) -> BranchCondition {
        match &cond.kind {
            ExprKind::Literal(value) => BranchCondition::all([]).is(*value == Value::Bool(true)),
            ExprKind::Not(inner) => self.test(inner).is(false),
            ExprKind::Binary(op, left, right) => match op {
                Op::And => BranchCondition::all([self.test(left), self.test(right)]),
                Op::Or => BranchCondition::Any(vec![self.test(left), self.test(right)]),
                Op::Eq | Op::Ne => self.equal(left, right, cond).is(*op == Op::Eq),
                Op::Lt | Op::Ge => self.less(left, right, cond).is(*op == Op::Lt),
                Op::Gt | Op::Le => self.less(right, left, cond).is(*op == Op::Gt),
                Op::In => self.among(left, right).unwrap_or_else(|| self.flag(cond)),
                Op::Add | Op::Sub => self.flag(cond),
            },
            _ => self.flag(cond),
        }
    }

    /// Returns the test for `left == right`, which is a part of `cond`.
    fn equal(&mut self, left: &Expr, right: &Expr, cond: &Expr) -> BranchCondition {
        for (subject, other) in [(left, right), (right, left)] {
            if let ExprKind::Literal(Value::Bool(is)) = other.kind {
                return self.test(subject).is(is);
            }
            if let Some(sample) = SampleValue::of(other) {
                return self.has(subject, sample);
            }
        }
        self.comparison(Op::Eq, left, right, cond)
    }

    /// Returns the test for `left < right`, which is a part of `cond`.
    fn less(&mut self, left: &Expr, right: &Expr, cond: &Expr) -> BranchCondition {
        let (subject, limit, is) = match (SampleValue::of(left), SampleValue::of(right)) {
            (_, Some(SampleValue::Amount(limit))) => (left, limit, true),
            (Some(SampleValue::Amount(limit)), _) => (right, limit + 1, false),
            _ => return self.comparison(Op::Lt, left, right, cond),
        };
        BranchCondition::Less(self.add(subject, [limit - 1, limit].map(SampleValue::Amount)), limit).is(is)
    }

    /// Returns the test for `subject in list`, if the elements of the list are known.
    fn among(&mut self, subject: &Expr, list: &Expr) -> Option<BranchCondition> {
        let ExprKind::Literal(Value::List(values)) = &list.kind else { return None };
        let samples: Vec<SampleValue> = values.iter().map(SampleValue::of_value).collect::<Option<_>>()?;
        Some(BranchCondition::Any(samples.into_iter().map(|sample| self.has(subject, sample)).collect()))
    }

    /// Returns the test whether a subject has a value.
    fn has(&mut self, subject: &Expr, sample: SampleValue) -> BranchCondition {
        let tried = match sample {
            SampleValue::Amount(amount) => [amount - 1, amount, amount + 1].map(SampleValue::Amount).to_vec(),
            SampleValue::Text(_) | SampleValue::Other => vec![sample.clone(), SampleValue::Other],
        };
        BranchCondition::Equal(self.add(subject, tried), sample)
    }

    /// Returns the test for a comparison without a known value. It can be true or false.
    fn comparison(&mut self, op: Op, left: &Expr, right: &Expr, cond: &Expr) -> BranchCondition {
        let kind = ExprKind::Binary(op, Box::new(left.clone()), Box::new(right.clone()));
        self.flag(&Expr { kind, ..cond.clone() })
    }

    /// Returns the test for an expression that can be true or false.
    fn flag(&mut self, cond: &Expr) -> BranchCondition {
        BranchCondition::Equal(self.add(cond, [0, 1].map(SampleValue::Amount)), SampleValue::Amount(1))
    }

    /// Adds values to try for a subject, and returns its number.
    fn add(&mut self, subject: &Expr, samples: impl IntoIterator<Item = SampleValue>) -> usize {
        let mut steps = Vec::new();
        needed_results(subject, &mut steps);
        let sources = steps.into_iter().map(|step| self.sources[step as usize]).collect();
        let entry = self.samples.entry((display(subject), sources));
        let number = entry.index();
        entry.or_default().extend(samples);
        number
    }

    /// Returns combinations with a value for each subject, and whether these are all.
    fn combinations(&self) -> (Vec<Vec<&SampleValue>>, bool) {
        let subjects = || self.samples.values();
        let all = subjects().map(IndexSet::len).fold(1, usize::saturating_mul);
        let is_complete = all <= MAX_COMBINATIONS;
        let mut random = Random::new(0);
        let combination = |mut number: usize| {
            let values = subjects().map(|samples| {
                let index = if is_complete { number } else { random.bits() as usize };
                number /= samples.len();
                &samples[index % samples.len()]
            });
            values.collect()
        };
        let mut combinations: Vec<Vec<&SampleValue>> =
            (0..all.min(MAX_COMBINATIONS)).map(combination).collect();

        // Random values would never make many flags all false, or all true.
        if !is_complete {
            for index in [0, 1] {
                combinations.push(subjects().map(|samples| &samples[index % samples.len()]).collect());
            }
        }
        (combinations, is_complete)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::path::Path;

    use super::*;
    use crate::playbook::compile;

    /// Returns for each choice the numbers of the branches that run.
    fn ways(conditions: &[&str]) -> Vec<Vec<usize>> {
        let reads = (0..8).map(|index| format!("let r{index} = read command \"x\" on=local\n"));
        let whens = conditions.iter().map(|cond| format!("when {cond} {{ run command \"y\" on=local }}\n"));
        let steps: String = reads.chain(whens).collect();
        let text =
            format!("use std/validate\nplaybook \"p\"\nstage s {{\nlet all = save workloads\n{steps}}}\n");
        let checked = compile::check(Path::new("p.kup"), &text, &[]);
        let program = checked.program.unwrap_or_else(|| panic!("{:?}", checked.diagnostics));
        let plan = engine::plan::build(&program, &engine::inventory::Inventory::default(), &[]).unwrap();
        let running = |choice: &BranchChoice| {
            let sides = plan.scope_ids().filter_map(|scope| choice.get(&scope));
            sides.enumerate().filter(|(_, runs)| **runs).map(|(index, _)| index).collect()
        };
        let mut ways: Vec<Vec<usize>> = choices(&plan).all.iter().map(running).collect();
        ways.sort();
        ways
    }

    #[test]
    fn conditions_about_one_result_do_not_contradict_each_other() {
        assert_eq!(ways(&[r#"r0 == "a""#, r#""a" != r0"#]), [vec![0], vec![1]]);
        assert_eq!(ways(&[r#"r0 == "a""#, r#"r0 in ["a", "b"]"#]), [vec![], vec![0, 1], vec![1]]);
        assert_eq!(ways(&["all.unready > 0", "all.unready >= 5"]), [vec![], vec![0], vec![0, 1]]);
        assert_eq!(ways(&["r0 == r1", "not (r0 != r1)"]), [vec![], vec![0, 1]]);
        assert_eq!(ways(&[r#"r0 == "a""#, r#"r1 == "a""#]).len(), 4);
    }

    #[test]
    fn very_many_conditions_get_each_side_once() {
        let conditions: Vec<String> =
            (0..8).flat_map(|a| (0..a).map(move |b| format!("r{a} == r{b}"))).collect();
        let ways = ways(&conditions.iter().map(String::as_str).collect::<Vec<&str>>());
        assert_eq!(ways, [Vec::new(), Vec::from_iter(0..conditions.len())]);
    }

    #[test]
    fn many_conditions_get_each_pair_of_sides() {
        let conditions: Vec<String> = (0..8).map(|index| format!("r{index} == \"a\"")).collect();
        let ways = ways(&conditions.iter().map(String::as_str).collect::<Vec<&str>>());
        assert!(ways.len() <= MAX_WAYS, "{ways:?}");
        for (a, b) in (0..8).flat_map(|a| (0..a).map(move |b| (a, b))) {
            let sides: HashSet<[bool; 2]> =
                ways.iter().map(|pass_kind| [a, b].map(|one| pass_kind.contains(&one))).collect();
            assert_eq!(sides.len(), 4, "{a} and {b}");
        }
    }
}
