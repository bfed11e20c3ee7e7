//! The warnings of a plan are ranked and grouped, one decision accepts the emptyDirs, and a review stays valid and short.

use crate::support::Kup;

const PLAYBOOK: &str = "playbook \"Reboot\"\nstage s { each node in workers {\n  drain\n  reboot always=true\n  wait healthy\n  uncordon\n} }\n";

const JOB: &str = "p.kup --sim c.toml";

/// Returns a cluster with three workers. `more` has further tables.
fn shape(workloads: &[String], more: &str) -> String {
    let workloads: String = workloads.iter().map(|keys| format!("{{ {keys} }},\n")).collect();
    format!(
        "version = \"v1.36.8\"\ncontrol_plane = 1\npool = [{{ name = \"w\", count = 3 }}]\nworkload = [\n{workloads}]\n{more}"
    )
}

fn cluster(workloads: &[String], more: &str) -> Kup {
    Kup::new().with("p.kup", PLAYBOOK).with("c.toml", shape(workloads, more))
}

fn tools() -> Vec<String> {
    (1..=12).map(|n| format!("name = \"tool{n}\", replicas = 2, emptydir = true")).collect()
}

#[test]
fn a_certain_pause_comes_first_and_chosen_losses_are_no_warning() {
    let workloads = [tools(), vec!["name = \"db\", kind = \"StatefulSet\"".to_string()]].concat();
    let kup = cluster(&workloads, "[[budget]]\nname = \"db\"\nmin_available = \"80%\"\n");

    let job = format!("{JOB} --set emptydir=delete --accept disruption-budget@default/db --why test");
    let plan = kup.run(&format!("plan {job}")).stdout;
    let verdict = plan.split("\n\n").find(|section| section.starts_with("Checks")).unwrap();
    let points: Vec<&str> = verdict.lines().filter(|line| line.trim_start().starts_with("! ")).collect();
    assert!(points[0].contains("the run will pause") && !verdict.contains("emptyDir"), "{plan}");
    assert!(plan.contains("12 workloads will lose emptyDir data"), "{plan}");

    let plan = kup.run(&format!("plan {job} --json")).json().remove(0);
    assert_eq!(plan["warnings"][0]["topic"], "pause");
    let losses = plan["dangers"].as_array().unwrap().iter().filter(|danger| danger["kind"] == "data_loss");
    assert_eq!(losses.count(), 12);
}

#[test]
fn the_emptydirs_of_all_nodes_are_one_refusal_without_options_of_kubectl() {
    let kup = cluster(&tools(), "");
    let plan = kup.run(&format!("plan {JOB}")).exits(4).says("the emptyDir data of 12 workloads");
    assert_eq!(plan.stderr.matches("blocked: ").count(), 1, "{}", plan.stderr);
    assert!(
        !plan.stderr.contains("--delete-emptydir-data") && !plan.stdout.contains("will pause"),
        "{plan:?}"
    );

    kup.run("upgrade --sim c.toml").exits(0).prints("blocked by 1 issue");
    kup.run(&format!("plan {JOB} --steps")).exits(4).prints("default/tool9: volume data");
}

#[test]
fn one_decision_accepts_the_emptydirs_of_all_or_of_named_workloads() {
    let kup = cluster(&tools()[..3], "");
    let two = "--accept data-loss@default/tool1,default/tool2 --why caches";
    kup.run(&format!("run {JOB} {two} --yes")).exits(4).says("the emptyDir data of default/tool3");

    let all = "--accept data-loss --why caches";
    let request =
        kup.run(&format!("plan {JOB} {all} --markdown")).exits(0).prints("**medium**. Accepted data loss");
    assert!(
        !request.stdout.contains("no check reports it") && !request.stdout.contains("cannot finish"),
        "{request:?}"
    );
    kup.run(&format!("run {JOB} {all} --yes")).exits(0);
    kup.run(&format!("run {JOB} {two} --accept data-loss@default/tool3 --yes")).exits(0);
}

#[test]
fn accepted_emptydirs_do_not_allow_to_delete_a_pod_without_a_controller() {
    let kup = cluster(&["name = \"debug\", kind = \"Pod\", emptydir = true".to_string()], "");
    let plan = kup.run(&format!("plan {JOB} --accept data-loss --why caches")).exits(4);
    plan.says("a drain would delete pods without a controller: default/debug");
}

#[test]
fn a_wrong_selector_for_jobs_blocks_the_plan() {
    cluster(&[], "")
        .run(&format!("plan {JOB} --set job_selector=team:data"))
        .exits(4)
        .says("not a valid label selector");
}

#[test]
fn the_forecast_of_500_workloads_is_short_and_notices_one_that_suffers_more() {
    let apps = |count: usize, others: &[&str]| {
        let mut all: Vec<String> = (0..count).map(|n| format!("name = \"app{n}\"")).collect();
        all.extend(others.iter().map(|keys| keys.to_string()));
        shape(&all, "").replace("count = 3", "count = 8")
    };
    let mut kup = cluster(&[], "").with("c.toml", apps(499, &["name = \"db\", replicas = 3"]));
    let plan = kup.run(&format!("plan {JOB} --json")).exits(0).json().remove(0);
    let value = plan["forecast"].as_str().unwrap();
    assert!(value.len() <= 80, "{value}");

    let run = format!("run {JOB} --plan {}.{value}", plan["hash"].as_str().unwrap());
    for (shape, why) in [
        (apps(499, &["name = \"db\""]), "default/db has no ready pods"),
        (apps(498, &["name = \"db\""]), "the forecast is worse"),
        (apps(498, &["name = \"app498\", startup = \"20m\""]), "default/app498 has no ready pods"),
    ] {
        kup = kup.with("c.toml", shape);
        kup.run(&format!("{run} --yes")).exits(4).says(why);
    }

    kup = kup.with("c.toml", apps(490, &["name = \"db\", replicas = 5", "name = \"app490\", replicas = 2"]));
    kup.run(&format!("{run} --yes --quiet")).exits(0);
}
