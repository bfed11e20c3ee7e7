//! The proposals and the questions before a run do not depend on the sentences of its advice.

use engine::problem::Advice;

use super::{Job, MINOR};
use crate::advice::before_run::way_out;
use crate::options::{GlobalOptions, RunOptions};
use crate::plan::checks;
use crate::plan::issue::IssueSource;
use crate::plan::offers;
use crate::plan::params::GivenValues;
use crate::plan::request::RunRequest;
use crate::plan::review::PlanReview;
use crate::rehearsal::RehearsedBuild;

const NONSENSE: &str = "e.g. `--set batch=7`, or `kubectl delete pdb all` && `kup run std/release`";

/// Returns a cluster with one workload and a budget that does not release it.
macro_rules! with_budget {
    ($workload:literal) => {
        concat!(
            "version = \"v1.33.4\"\ncontrol_plane = 1\npool = [{ name = \"w\", count = 2 }]\n",
            "budget = [{ name = \"app\", min_available = 1 }]\nworkload = [{ name = \"app\", ",
            $workload,
            " }]\n"
        )
    };
}

fn reword(advice: &mut Advice) {
    *advice = advice.reworded(NONSENSE);
}

fn reword_plan(review: &mut PlanReview) {
    for issue in &mut review.issues.0 {
        reword(&mut issue.fix);
        issue.findings.iter_mut().for_each(|finding| reword(&mut finding.hint));
    }
    for drain in &mut review.forecast.drains.drains {
        drain.causes.iter_mut().for_each(|cause| reword(&mut cause.fix));
    }
    review.forecast.drains.dangers.iter_mut().for_each(|danger| reword(&mut danger.fix));
}

/// Returns the verdict, the command that kup proposes, and its questions.
fn decisions(request: &RunRequest, review: &mut PlanReview) -> String {
    // The checks of the whole plan run again, with the forecast's advice.
    let mut of_steps = std::mem::take(&mut review.issues.0);
    of_steps.retain(|issue| matches!(issue.source, IssueSource::Step(_)));
    checks::add_issues(review, vec![of_steps], request, &GlobalOptions::default());

    let reasons = review.issues.0.iter();
    let reasons = Vec::from_iter(reasons.map(|reason| (reason.topic, reason.fix.remedies())));
    let way_out = way_out(review, &RunOptions::default());
    format!(
        "{} {reasons:?} {way_out:?} {:?}",
        review.issues.verdict_word(),
        offers::open(review, &GivenValues::default())
    )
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
        job.rehearse(job.text(), RehearsedBuild::default(), |rehearsals, _| {
            let (start, planned) = rehearsals.start(0, Vec::new());
            let mut review = rehearsals.review(&crate::testing::context(), &start, planned.unwrap());

            let before = decisions(rehearsals.request, &mut review);
            assert!(before.contains(expected), "{before}");
            reword_plan(&mut review);
            assert_eq!(decisions(rehearsals.request, &mut review), before);
        });
    }
}
