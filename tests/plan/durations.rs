//! Every built-in step has a duration, so only a user's commands leave a plan without an upper limit.

use std::path::Path;
use std::sync::Arc;

use dsl::program::{Effect, TaskBody, VerbKind};
use operations::plan::estimate::StepDurations;
use serde_json::{Value, json};
use stdlib::drain_forecast::Pace;

use crate::support::Kup;
use crate::support::playbooks::jobs;
use crate::support::simulation::{SimulatedRun, shipped};

fn estimate(kup: &Kup, job: &str) -> Value {
    kup.run(&format!("plan {job} --json")).json()[0]["estimate"].clone()
}

#[test]
fn every_built_in_verb_has_a_duration() {
    let uses: String =
        operations::library::modules().iter().map(|(name, _)| format!("use {name}\n")).collect();
    let text = uses + "playbook \"all\"\nstage all { soak 1s }\n";
    let program = operations::playbook::compile::check(Path::new("all.kup"), &text, &[]).program.unwrap();

    for task in program.tasks.iter().filter(|task| matches!(task.body, TaskBody::Native)) {
        let header = &task.header;
        let depends_on_arguments =
            matches!(header.kind, VerbKind::Command | VerbKind::Query | VerbKind::Soak);
        let is_instant = header.preflight || header.effect == Effect::Decides;
        assert!(
            header.takes.is_some() || depends_on_arguments || is_instant,
            "`{}` needs `takes`",
            task.name
        );
    }
}

#[tokio::test(start_paused = true)]
async fn every_step_of_a_built_in_playbook_has_a_duration() {
    for job in jobs() {
        let run = SimulatedRun::new(&job, &shipped(job.playbook, "")).await;
        let plan = Arc::new(run.stored.plan.clone());
        let durations = StepDurations::of_playbook(&Path::new("std").join(job.playbook));
        let estimate = durations.estimate(&plan, &run.stored.inventory, None, Pace::Usual, None);
        let unknown =
            Vec::from_iter(estimate.expect(job.playbook).unknown.iter().map(|id| &plan.step(*id).text));
        assert!(unknown.is_empty(), "{}: {unknown:?}", job.playbook);
    }
}

#[test]
fn the_recommended_settings_keep_the_upper_limit() {
    let job = "v1.37.4 --sim 1+1@v1.35.8 --set container_runtime=auto --set etcd_patch=3.6.11";
    let estimate = estimate(&Kup::new(), job);
    assert_eq!(estimate["unknown"], json!([]));
    assert!(estimate["longest_ms"].as_u64() > estimate["ms"].as_u64(), "{estimate}");
}

#[test]
fn a_command_in_an_extension_has_no_duration() {
    let job =
        "std/node-reboot --set always=true --sim 1+2@v1.36.8 --with std/smoke-test --set smoke_test=true";
    assert_eq!(estimate(&Kup::new(), job)["unknown"], json!(["read command"]));
}

#[test]
fn a_larger_node_group_takes_longer() {
    let [small, large] = [2, 4].map(|nodes| {
        let job = format!("std/eks --set cluster=sim --set target=v1.34 --sim 0+{nodes}@v1.33.4-eks");
        estimate(&Kup::new(), &job)["ms"].as_u64().unwrap()
    });
    assert!(large >= small + 10 * 60_000, "{small} and {large}");
}
