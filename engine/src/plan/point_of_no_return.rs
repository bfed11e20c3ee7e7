//! Finds the point of no return: the first change without an undo. Often only the run decides which step this is: it
//! decides about each `when` and about the order of some lanes, and lanes can run at the same time.
//! `operations/src/run/rollback_refusals.rs` refuses a rollback after it.

use super::{Plan, ScopeKind, StepId, Undo, Vertex};

impl Plan {
    /// Returns the changes without an undo that can be the first one of a run, each with the reason why it has no undo. A
    /// rollback is possible until one of them starts.
    pub fn points_of_no_return(&self) -> Vec<(StepId, &str)> {
        let children = self.children();
        // By scope: the changes that can be the first one there, and whether one of them starts in any case.
        let mut first: Vec<Vec<(StepId, &str)>> = vec![Vec::new(); self.scopes.len()];
        let mut is_certain = vec![false; self.scopes.len()];

        // Go from the inside out: a parent comes before its children. Skip the first scope, which is the playbook.
        for (i, scope) in self.scopes.iter().enumerate().skip(1).rev() {
            let within = children[i].as_slice();
            // The members of a group can start in any order. The next group starts after all of them.
            let (canaries, others) = within.split_at(scope.kind.canaries().len());
            let groups =
                if scope.kind.keeps_order() { within.chunks(1).collect() } else { vec![canaries, others] };

            // Collect the changes up to the first group in which one is certain to start.
            let mut found = Vec::new();
            let mut is_over = false;
            for group in groups {
                for vertex in group {
                    match *vertex {
                        Vertex::Step(id) => {
                            if let Some(why) = self.why_one_way(id) {
                                found.push((id, why));
                                is_over = true;
                            }
                        }
                        Vertex::Open(inner) | Vertex::Close(inner) => {
                            found.append(&mut first[inner.0 as usize]);
                            is_over |= is_certain[inner.0 as usize];
                        }
                    }
                }
                if is_over {
                    break;
                }
            }

            let can_be_skipped =
                matches!(&scope.kind, ScopeKind::When(branch) if branch.known() != Some(true));
            first[i] = found;
            is_certain[i] = is_over && !can_be_skipped;
        }

        // A stage counts unless the way back has certainly ended in a stage before it.
        let mut ends = Vec::new();
        for stage in self.stages() {
            if self.waits_for(stage).any(|earlier| is_certain[earlier.0 as usize]) {
                // The stages after this one come later, too.
                is_certain[stage.0 as usize] = true;
            } else {
                ends.append(&mut first[stage.0 as usize]);
            }
        }
        ends
    }

    /// Returns why a step has no undo, if it is a change without one.
    fn why_one_way(&self, id: StepId) -> Option<&str> {
        let step = self.step(id);
        if let Undo::OneWay(why) = &step.undo
            && step.changes()
        {
            return Some(why.as_str());
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use dsl::program::{Block, BuiltInNodeSet, Each, Expr, Stmt};
    use dsl::value::{Type, Value};

    use crate::plan::tests::*;

    /// Returns the keys of the steps that can end the way back of a plan for three workers.
    fn ends(stages: Vec<dsl::program::Stage>) -> Vec<String> {
        let plan = plan(&program(stages), &inventory(0, 3));
        plan.points_of_no_return().iter().map(|(id, _)| plan.step(*id).key.clone()).collect()
    }

    /// A command, which has no undo.
    fn command() -> Stmt {
        call(COMMAND, vec![text("patch"), here()])
    }

    fn lanes(body: Vec<Stmt>) -> Each {
        each(set(BuiltInNodeSet::Workers), body)
    }

    fn of(lanes: Each) -> Vec<String> {
        ends(vec![stage("s", &[], vec![Stmt::Each(Box::new(lanes))])])
    }

    #[test]
    fn only_the_first_lane_can_be_the_point_of_no_return_if_the_lanes_keep_their_order() {
        assert_eq!(of(lanes(vec![command(), command()])), ["s/w1/run-command"]);
        let batch = Some(lit(Value::Number(2)));
        let canary = Some(Expr { ty: Type::Number, ..lit(Value::Number(1)) });
        let all = ["s/w1/run-command", "s/w2/run-command", "s/w3/run-command"];
        assert_eq!(of(Each { batch: batch.clone(), ..lanes(vec![command()]) }), all);
        assert_eq!(of(Each { batch, canary, ..lanes(vec![command()]) }), ["s/w1/run-command"]);
        // The run asks about each lane.
        let asks = Some(said(COMMAND, vec![text("leads"), local(0)]));
        assert_eq!(of(Each { asks, ..lanes(vec![command()]) }), all);
    }

    #[test]
    fn a_step_that_can_be_skipped_leaves_the_point_of_no_return_to_later_steps() {
        let wanted = || of_todo("wanted", Type::Bool);
        let found = of(lanes(vec![todo(), when(wanted(), vec![command()], vec![])]));
        assert_eq!(found, ["s/w1/run-command", "s/w2/run-command", "s/w3/run-command"]);
        let found = of(lanes(vec![todo(), when(wanted(), vec![command()], vec![]), command(), command()]));
        assert_eq!(found, ["s/w1/run-command", "s/w1/run-command#2"]);
    }

    #[test]
    fn each_of_the_stages_and_steps_that_run_at_the_same_time_can_be_the_point_of_no_return() {
        let on_w1 = || call(COMMAND, vec![text("patch"), lit(Value::Node("w1".into()))]);
        let both = Stmt::Parallel(Block(vec![on_w1(), on_w1()]));
        let found = ends(vec![
            stage("a", &[], vec![both]),
            stage("b", &[0], vec![call(HEALTHY, vec![word("cluster"), lit(Value::None)])]),
            stage("c", &[1], vec![on_w1()]),
            stage("d", &[], vec![on_w1()]),
        ]);
        assert_eq!(found, ["a/run-command", "a/run-command#2", "d/run-command"]);
    }
}
