//! What `retry` repeats in scripts, hooks and undos, and what it must not repeat.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use dsl::program::Program;
use engine::event::{Event, Outcome};
use engine::scheduler::Input;
use runtime::journal::RunStore;
use runtime::port::{Clock, HttpMock};
use runtime::script::ScriptAnswer;

use super::CHANGE;
use super::probe::{Mode, Ran, check, prepare, run};
use crate::support::simulation::{Point, ann};

const NOTIFY: &str = "notify webhook \"x\" url=\"http://web.example/probe\"";
const QUERY: &str = "read command \"echo probe\" on=first(nodes)";

/// The task `post` fails after a failed POST request, and `gate` stops the run.
fn program(policy: &str, items: &str) -> Program {
    let text = format!(
        r#"use std/notify
playbook "p" {{
  hosts "web.example"
  {policy}
}}
{items}
task post () script """ let r = http_post("http://web.example/probe", "x"); if !r.ok {{ throw r.error }} """
task gate () script """ if !http_get("http://web.example/probe").ok {{ stop("it is down") }} """
"#
    );
    let checked = check(&text);
    checked.program.unwrap_or_else(|| panic!("{text}\n{:?}", checked.diagnostics))
}

/// Returns a step in a stage, in a hook and in an `undo` block.
fn places(step: &str) -> [String; 3] {
    [
        format!("stage s {{ {step} }}"),
        format!("stage s {{ {CHANGE} }}\non run started {{ {step} }}"),
        format!("stage s {{ run command \"false\" on=first(nodes) {{ undo {{ {step} }} }} }}"),
    ]
}

fn failing(times: usize, policy: &str, items: &str) -> Ran {
    run(&program(policy, items), Mode::Fails(times))
}

#[test]
fn a_post_is_sent_once_without_its_own_retry() {
    for items in [places("post"), places(NOTIFY)].concat() {
        for policy in ["", "retry 3"] {
            assert_eq!(failing(9, policy, &items).probe.calls(), 1, "{policy}\n{items}");
        }
    }
    let nested = "stage s { outer { retry 3 } }\ntask outer () { inner }\ntask inner () { post }";
    assert_eq!(failing(9, "", nested).probe.calls(), 1);
}

#[test]
fn a_hook_ignores_the_default_retry_of_its_verb() {
    assert_eq!(failing(9, "retry 3", &places(QUERY)[1]).probe.calls(), 1);
    let same_as_default = format!("{QUERY} {{ retry 2 backoff 1s..10s }}");
    assert_eq!(failing(9, "", &places(&same_as_default)[1]).probe.calls(), 3);
}

#[test]
fn a_stop_is_never_retried() {
    for items in places("gate { retry 3 }") {
        let ran = failing(9, "", &items);
        assert_eq!((ran.probe.calls(), ran.outcome), (1, Outcome::Paused), "{items}");
    }
}

#[test]
fn a_notification_is_retried_and_never_stops_the_run() {
    for items in &places(&format!("{NOTIFY} {{ retry 2 }}"))[..2] {
        let ran = failing(1, "", items);
        assert_eq!((ran.probe.calls(), ran.outcome), (2, Outcome::Done), "{items}");
        let ran = failing(9, "", items);
        assert_eq!((ran.probe.calls(), ran.outcome), (3, Outcome::Done), "{items}");
        assert!(ran.says("the message was not sent: HTTP status 503 (http://web.example/probe)"), "{items}");
    }
}

#[test]
fn the_innermost_retry_limits_an_undo() {
    let undo = "undo { run command \"echo probe\" on=first(nodes) { retry 1 } }";
    let items = format!("stage s {{ run command \"false\" on=first(nodes) {{ {undo} }} }}");
    assert_eq!(failing(9, "retry 5", &items).probe.calls(), 2);
}

#[test]
fn each_step_of_a_hook_has_its_own_retry() {
    let quiet = "read command \"true\" on=first(nodes) { retry 7 }";
    let steps = format!(
        "{quiet}\nif count(nodes) > 1 {{ {quiet} }} else {{ each x in [\"a\"] {{\nretry 2\npost\n}} }}\n\
         each node in nodes {{ {quiet} }}"
    );
    assert_eq!(failing(9, "", &places(&format!("\n{steps}\n"))[1]).probe.calls(), 3);
}

#[test]
fn a_stored_plan_of_an_older_version_sends_a_post_once() {
    for items in places("post { retry 3 }") {
        sim::runtime().block_on(async {
            let folder = tempfile::tempdir().unwrap();
            let (mut run, probe) = prepare(&program("", &items), Mode::Fails(9)).await;
            let hash = engine::plan::digest(&run.stored.plan);
            let json = serde_json::to_string(&run.stored.plan).unwrap();
            let json =
                json.replace("\"retried_scripts\"", "\"unknown\"").replace("\"limits\"", "\"unknown\"");
            run.stored.plan = serde_json::from_str(&json).unwrap();
            assert_eq!(engine::plan::digest(&run.stored.plan), hash);

            run.begin(&RunStore::new(folder.path()), None).await.unwrap();
            assert_eq!(probe.calls(), 1, "{items}");
        });
    }
}

#[test]
fn retries_continue_after_a_kill() {
    for items in &places("post { retry 2 }")[..2] {
        let program = program("", items);
        let mut resumed = 0;
        for written in 1.. {
            let was_killed = sim::runtime().block_on(async {
                let folder = tempfile::tempdir().unwrap();
                let store = RunStore::new(folder.path());
                let (run, probe) = prepare(&program, Mode::Fails(2)).await;
                if run
                    .begin(&store, Some(Point::Record { written, before_the_effects: true }))
                    .await
                    .is_some()
                {
                    return false;
                }
                if matches!(run.events(&store).last(), Some(Event::RunFinished { .. })) {
                    return false;
                }
                // Only a kill after the first attempt interrupts the retries.
                if probe.calls() == 0 {
                    return true;
                }
                resumed += 1;
                let start = Input::StartRun { by: "ann".into(), why: String::new() };
                assert_eq!(run.resume(&store, &ann(), start).await, Outcome::Done, "{written}: {items}");
                // The kill can lose the result of the last request.
                assert!((3..=4).contains(&probe.calls()), "{written}: {items}: {:?}", probe.log());
                true
            });
            if !was_killed {
                assert!(resumed >= 3, "{items}");
                break;
            }
        }
    }
}

/// Answers with a status and `Retry-After: 8`, and records the time of each request.
struct Limited(u16, Arc<dyn Clock>, Mutex<Vec<Duration>>);

impl HttpMock for Limited {
    fn answer(&self, _: &str, _: &str, _: Option<&str>) -> Option<ScriptAnswer> {
        self.2.lock().unwrap().push(self.1.now());
        Some(ScriptAnswer { status: self.0, retry_after: "8".into(), ..ScriptAnswer::default() })
    }
}

#[test]
fn a_retry_waits_as_long_as_a_rate_limit_asks() {
    for step in ["post", NOTIFY] {
        for items in &places(&format!("{step} {{ retry 1 backoff 1s }}"))[..2] {
            for (status, seconds) in [(429, 9), (500, 1)] {
                sim::runtime().block_on(async {
                    let folder = tempfile::tempdir().unwrap();
                    let (mut run, _) = prepare(&program("", items), Mode::Works).await;
                    let server = Arc::new(Limited(status, run.ports.clock.clone(), Mutex::default()));
                    run.ports.http_mock = Some(server.clone());
                    run.begin(&RunStore::new(folder.path()), None).await.unwrap();

                    let times = server.2.lock().unwrap();
                    assert_eq!((times.len(), (times[1] - times[0]).as_secs()), (2, seconds), "{items}");
                });
            }
        }
    }
}

#[test]
fn a_string_is_not_ordered_against_a_number() {
    let result = |script: &str| {
        let variables = [("limit".to_string(), dsl::value::Value::Share(500))].into();
        let source = runtime::script::ScriptSource { text: script.to_string(), place: None };
        format!("{:?}", runtime::script::run(&source, &variables, &[]).0)
    };
    for operator in ["<", "<=", ">", ">="] {
        for (a, b) in [("\"42.5\"", "5"), ("value", "5.0"), ("limit", "3"), ("value", "limit")] {
            for (left, right) in [(a, b), (b, a)] {
                let found = result(&format!("let value = \"42.5\"; {left} {operator} {right}"));
                assert!(
                    found.starts_with("Broken") && found.contains("parse_float("),
                    "{left} {operator} {right}: {found}"
                );
            }
        }
    }
    for holds in [
        "parse_float(\"42.5\") > parse_float(limit - \"%\")",
        "node == () && \"10\" > \"9\"",
        "\"a\" < \"b\" && \"20260101\" <= \"20270101\" && 1 < 1.5 && 2 >= 2",
        "let a = \"b\"; a > \"a\" && a == \"b\"",
        // This was close to the limit before operators counted as operations.
        "let n = 0; for i in 0..4000 { if i % 2 == 0 && i >= 0 { n += 1 } } n == 2000",
    ] {
        assert!(result(holds).contains("Go(\"true\")"), "{holds}: {}", result(holds));
    }
}
