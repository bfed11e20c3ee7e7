//! Every kind of step that fails in every kind of hook. It `holds` if the run pauses before its next stage, and `reports` if the
//! run is done and the journal has the failure.

use engine::event::{Event, HookEnd, Outcome};
use expect_test::expect;

use super::CHANGE;
use super::probe::{Mode, check, run};

const STEPS: [(&str, &str); 8] = [
    ("query", "read command \"echo probe\" on=first(nodes)"),
    ("stop", r#"if !http_get(URL).ok { stop("down") }"#),
    ("throw", r#"if !http_get(URL).ok { throw "down" }"#),
    ("false", "http_get(URL).ok"),
    ("POST", r#"if !http_post(URL, "x").ok { throw "down" }"#),
    ("JSON", r#"http_post(URL, "x").json.passed"#),
    ("ignored", r#"http_post(URL, "x"); "sent""#),
    ("notify", "notify webhook \"x\" url=URL"),
];

fn cell(event: &str, step: &str) -> &'static str {
    let step = step.replace("URL", "\"http://web.example/probe\"");
    let hook = if step.contains("http_") {
        format!("on {event} {{ own }}\ntask own () script \"\"\" {step} \"\"\"")
    } else {
        format!("on {event} {{ {step} }}")
    };
    let checked = check(&format!(
        "use std/notify\nplaybook \"p\" {{ hosts \"web.example\" }}\nstage a {{ each node in nodes {{ {CHANGE} }} }}\n\
         stage b {{ read command \"echo mark\" on=first(nodes) }}\n{hook}\n"
    ));
    let ran = run(&checked.program.unwrap_or_else(|| panic!("{:?}", checked.diagnostics)), Mode::Fails(99));

    let has_gone_on = ran.probe.log().iter().any(|line| line.contains("mark"));
    let has_changed = ran.events.iter().any(|event| matches!(event, Event::StepDone { changed: true, .. }));
    let is_reported =
        ran.events.iter().any(|event| matches!(event, Event::HookEnded { end: HookEnd::Failed(_), .. }));
    match ran.outcome {
        Outcome::Paused if !has_gone_on && has_changed == event.ends_with("done") => "holds",
        Outcome::Done if is_reported => "reports",
        _ => "WRONG",
    }
}

#[test]
fn a_failure_in_a_hook_holds_the_run_or_is_reported() {
    let row = |name: &str, cells: [&str; 8]| {
        let cells = String::from_iter(cells.map(|cell| format!(" {cell:7}")));
        format!("{name:15}{}\n", cells.trim_end())
    };
    let mut table = row("hook", STEPS.map(|(name, _)| name));
    for event in ["run started", "stage started", "node started", "step started", "attempt started"]
        .into_iter()
        .chain(["attempt done", "step done", "node done", "stage done"])
    {
        table += &row(event, STEPS.map(|(_, step)| cell(event, step)));
    }

    expect![[r#"
        hook            query   stop    throw   false   POST    JSON    ignored notify
        run started     holds   holds   holds   holds   holds   holds   holds   reports
        stage started   holds   holds   holds   holds   holds   holds   holds   reports
        node started    holds   holds   holds   holds   holds   holds   holds   reports
        step started    holds   holds   holds   holds   reports holds   reports reports
        attempt started holds   holds   holds   holds   reports holds   reports reports
        attempt done    holds   holds   holds   holds   reports holds   reports reports
        step done       holds   holds   holds   holds   reports holds   reports reports
        node done       holds   holds   holds   holds   reports holds   reports reports
        stage done      holds   holds   holds   holds   reports holds   reports reports
    "#]]
    .assert_eq(&table);
}
