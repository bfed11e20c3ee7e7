use std::path::Path;

use dsl::program::{ArgumentRole, VerbKind};
use dsl::value::Value;
use engine::event::Event;
use engine::problem::{Awaited, Failure, Remedy};
use serde_json::json;

use super::*;
use crate::journal::{RunDir, RunStore, StoredPlan};

fn converted(mut event: Json, plan: &Plan) -> Event {
    convert_event(&mut event, plan, &[]);
    serde_json::from_value(event).unwrap()
}

fn failure(failure: Json) -> Failure {
    let event = json!({ "type": "step_failed", "step": 0, "attempt": 1, "failure": failure });
    let Event::StepFailed { failure, .. } = converted(event, &Plan::default()) else { panic!() };
    failure
}

fn remedies(hint: &str) -> Vec<Remedy> {
    failure(json!({ "class": "final", "message": "no", "hint": hint })).hint.remedies().to_vec()
}

fn plan_with(param: &str) -> Plan {
    Plan { params: [(param.to_string(), Value::None)].into(), ..Plan::default() }
}

/// Unpacks each run that a released version has packed.
fn each_released_run(test: impl Fn(&Path, &RunStore, &RunDir)) {
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/released");
    let versions = std::fs::read_dir(released).unwrap().map(|entry| entry.unwrap().path().join("runs"));
    let files = versions.filter_map(|runs| std::fs::read_dir(runs).ok()).flatten();
    let mut packs = Vec::from_iter(files.map(|file| file.unwrap().path()));
    packs.retain(|path| path.extension().is_some_and(|ending| ending == "kuprun"));
    assert!(packs.len() > 60, "{packs:?}");

    for path in packs {
        let root = tempfile::tempdir().unwrap();
        let store = RunStore::new(root.path());
        test(&path, &store, &store.unpack(&std::fs::read(&path).unwrap()).unwrap());
    }
}

#[test]
fn a_converted_run_has_only_current_names_and_survives_todays_format() {
    each_released_run(|path, store, run| {
        let stored = run.load().unwrap();
        let plan = &stored.plan;
        for step in &plan.steps {
            assert_eq!(former_names::current(&step.action), None, "{path:?}");
            assert_eq!(step.args.keys().find_map(|name| current_argument(name)), None, "{path:?}");
            if step.action == "drain" {
                assert_eq!(step.kind, VerbKind::Drain, "{path:?}");
                assert!(step.arg(ArgumentRole::Emptydir).is_some(), "{path:?}");
            }
        }
        assert_eq!(
            StoredPlan::from_json(&stored.to_json().unwrap()).unwrap().plan.steps,
            plan.steps,
            "{path:?}"
        );

        let recorded = run.read(&stored).unwrap();
        let copy = store.create("copy").unwrap();
        copy.begin(&recorded.header, plan, false).unwrap().append(&recorded.events).unwrap();
        assert!(copy.read(&stored).unwrap().events == recorded.events, "{path:?}");
    });
}

#[test]
fn a_plan_keeps_the_names_of_the_users_parameters() {
    let params = json!({ "early": 1, "harm": 2, "lost": 3, "smooth": 4, "turn_off": { "list": [{ "word": "overlap" }] } });
    let mut stored = json!({
        "playbook": { "texts": { "own.kup": "param lost: bool\nparam harm: duration? = harm  # kup's\n" } },
        "plan": {
            "params": params,
            "own_names": ["early"],
            "scripts": { "page": "params.harm + params.harmless + params.early" },
            "hooks": [{ "steps": [{ "action": "page", "text": "page lost=1", "args": { "lost": 1 } }] }],
        },
    });
    let hooks = stored["plan"]["hooks"].clone();
    convert_plan(&mut stored);

    let current = json!({ "early": 1, "max_downtime": 2, "lost": 3, "graceful_shutdown": 4, "turn_off": { "list": [] } });
    assert_eq!(stored["plan"]["params"], current);
    assert_eq!(stored["plan"]["scripts"]["page"], "params.max_downtime + params.harmless + params.early");
    assert_eq!(stored["plan"]["hooks"], hooks);
}

#[test]
fn options_get_the_names_that_their_plan_has() {
    let mut command = json!({
        "set": ["way_back=2h", "early=true", "turn_off=overlap,handover"],
        "upgrade": { "options": ["way_back"] },
    });
    convert_options("command.json", &mut command, || Some(plan_with("early")));
    assert_eq!(command["set"], json!(["rollback_window=2h", "early=true", "turn_off=[handover]"]));
    assert_eq!(command["upgrade"]["options"], json!(["rollback_window"]));

    convert_options("command.json", &mut json!({ "set": ["batch=2"] }), || panic!("the plan is not needed"));
}

#[test]
fn sentences_are_split() {
    let waiting =
        json!({ "type": "step_waiting", "step": 0, "attempt": 1, "reason": "another drain, so <- pod a" });
    let Event::StepWaiting { reason, .. } = converted(waiting, &Plan::default()) else { panic!() };
    assert_eq!(
        (reason.parts(), reason.awaited),
        (vec!["another drain, so", "pod a"], Some(Awaited::AnotherDrain))
    );

    let timeout = failure(json!({ "class": "final", "message": "timed out after 5m, waiting for a <- b" }));
    assert_eq!((timeout.reason().parts(), timeout.timed_out), (vec!["timed out after 5m", "a", "b"], true));

    let value = json!({ "text": "fine; warning: old" });
    let done = json!({ "type": "step_done", "step": 0, "attempt": 1, "changed": false, "value": value });
    let Event::StepDone { warnings, .. } = converted(done, &Plan::default()) else { panic!() };
    assert_eq!(warnings, ["old"]);
}

#[test]
fn a_hint_has_its_first_values_without_placeholders_and_examples() {
    let hint = "add `--set lost=allow` (or lost=refuse), from=FILE, groups=[GROUP] or wait=5m.";
    assert_eq!(remedies(hint), [Remedy::set("overwrite_edits", "allow"), Remedy::set("wait", "5m")]);
    assert_eq!(remedies("choose a healthy member, e.g. `--set from=cp2` for std/etcd-backup"), []);
    let mirror = "https://pkgs.k8s.io/core:/stable:";
    assert_eq!(remedies(&format!("`--set mirror={mirror}`")), [Remedy::set("mirror", mirror)]);
}

#[test]
fn a_hint_has_its_commands() {
    assert_eq!(remedies("see `kup doc`, then `kup retry a r1`; or `kup skip"), [Remedy::RETRY]);
    let back = Remedy::run("std/rollback-worker", &[("which", "w2")]);
    assert!(remedies("take it back: `kup run std/rollback-worker --set which=w2`").contains(&back));
}

#[test]
fn an_aborted_run_that_was_interrupted_has_failed() {
    let aborted = json!({ "type": "run_aborted", "by": "ann", "why": "" });
    let earlier = [(0, converted(aborted, &Plan::default()))];

    for (earlier, outcome) in [(&earlier[..], "failed"), (&[], "paused")] {
        let mut event = json!({ "type": "run_finished", "outcome": "paused" });
        convert_event(&mut event, &Plan::default(), earlier);
        assert_eq!(event["outcome"], outcome);
    }
}

#[test]
fn a_signal_gets_its_cause_and_a_user_gets_none() {
    for (by, cause) in [("SIGTERM", json!("signal")), ("ann@laptop", Json::Null)] {
        let mut event = json!({ "type": "stopping", "by": by });
        convert_event(&mut event, &Plan::default(), &[]);
        assert_eq!(event["cause"], cause);
    }
}

#[test]
fn an_added_argument_replaces_neither_a_stored_value_nor_a_result() {
    let mut call = json!({
        "action": "drain",
        "args": { "surge": { "bool": true } },
        "later": { "pulls_images": {} },
    });
    arguments::add_missing(&mut call);

    let value = |name: &str| call["args"][name]["bool"].as_bool();
    let values = ["surge", "pulls_images", "marks_for_balancers", "tests_admission"].map(value);
    assert_eq!(values, [Some(true), None, Some(true), Some(false)]);
}
