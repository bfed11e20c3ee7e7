//! The proposals and the questions before a run do not depend on the sentences of its advice.

use engine::problem::{Advice, Failure};

use super::{Job, MINOR};
use crate::advice::before_run::way_out;
use crate::options::RunOptions;
use crate::plan::forecast::forecast;
use crate::plan::offers;
use crate::plan::params::Given;
use crate::plan::planning::Planned;
use crate::plan::verdict::Verdict;
use crate::rehearsal::Build;

const NONSENSE: &str = "e.g. `--set batch=7`, or `kubectl delete pdb all` && `kup run std/release`";

/// Returns a cluster with one application and a budget that does not release it.
macro_rules! with_budget {
    ($application:literal) => {
        concat!(
            "version = \"v1.33.4\"\ncontrol_plane = 1\npool = [{ name = \"w\", count = 2 }]\n",
            "budget = [{ name = \"app\", min_available = 1 }]\nworkload = [{ name = \"app\", ",
            $application,
            " }]\n"
        )
    };
}

fn reword(advice: &mut Advice) {
    *advice = advice.reworded(NONSENSE);
}

fn reword_failure(failure: &mut Failure) {
    reword(&mut failure.hint);
    for finding in failure.findings.iter_mut().chain(&mut failure.warnings) {
        reword(&mut finding.hint);
    }
}

fn reword_plan(planned: &mut Planned) {
    for (_, failure) in planned.blockers.iter_mut().chain(&mut planned.fails_now).chain(&mut planned.risks) {
        reword_failure(failure);
    }
    for drain in &mut planned.drains.drains {
        drain.causes.iter_mut().for_each(|cause| reword(&mut cause.fix));
    }
    planned.drains.dangers.iter_mut().for_each(|danger| reword(&mut danger.fix));
}

/// Returns the verdict, the command that kup proposes, and its questions.
fn decisions(planned: &Planned) -> String {
    let verdict = Verdict::of_plan(planned);
    let reasons = verdict.blockers.iter().chain(&verdict.warnings);
    let reasons = Vec::from_iter(reasons.map(|reason| (reason.topic, reason.fix.remedies())));
    let way_out = way_out(planned, &RunOptions::default());
    format!("{} {reasons:?} {way_out:?} {:?}", verdict.word(), offers::open(planned, &Given::default()))
}

#[test]
fn nonsense_in_the_advice_of_a_plan_changes_no_proposal() {
    let cases = [
        (with_budget!("kind = \"StatefulSet\""), "kubectl patch pdb app"),
        (with_budget!("kind = \"Deployment\""), "\"surge\": \"true\""),
        (with_budget!("replicas = 2, emptydir = true"), "data-loss@default/app"),
    ];
    for (shape, expected) in cases {
        let job = Job { shape, ..MINOR };
        job.rehearse(job.text(), Build::default(), |rehearsals, _| {
            let (start, planned) = rehearsals.start(0, Vec::new());
            let mut planned = planned.unwrap();
            start.runtime.block_on(forecast(
                &crate::testing::context(),
                &RunOptions::default(),
                &mut planned,
            ));

            let before = decisions(&planned);
            assert!(before.contains(expected), "{before}");
            reword_plan(&mut planned);
            assert_eq!(decisions(&planned), before);
        });
    }
}
