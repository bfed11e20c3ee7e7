//! Every policy, on every kind of step, in every place. Each cell of this table shows its effect in a run (`ok`), or has the code
//! with which `kup check` reports it. A warning must be true: the run then shows no effect. `*` marks an error that only
//! `kup plan` reports.

mod hooks;
mod probe;
mod scripts;

use dsl::program::{Program, TaskBody};
use engine::event::Event;
use engine::plan::ScopeKind;
use expect_test::{Expect, expect};

use self::probe::{Mode, Ran, check, refusal, run};

/// The kinds of step, each with its verb and its arguments.
const KINDS: [(&str, &str, &str); 5] = [
    ("verb", "restart service", "\"probe\" node=first(nodes)"),
    ("command", "run command", "\"echo probe\" on=first(nodes)"),
    ("query", "read command", "\"echo probe\" on=first(nodes)"),
    ("GET", "ask", ""),
    ("POST", "tell", ""),
];

/// Where the policy is written: on the step, on the block around it, on a task that contains it, or on the call of this task.
#[derive(Clone, Copy, Debug, PartialEq)]
enum On {
    Step,
    Block,
    Task,
    Call,
}

/// A step that changes something.
const CHANGE: &str = "run command \"true\" on=first(nodes) { allow no-undo \"it is harmless\" }";

/// Returns the alternatives of a rule in the grammar.
fn alternatives(rule: &str) -> Vec<&'static str> {
    let grammar = include_str!("../../../dsl/src/kup.pest");
    let line = grammar.lines().find(|line| line.split_whitespace().next() == Some(rule)).unwrap();
    let list = line.split(['{', '}', '(', ')']).find(|part| part.contains('|')).unwrap();
    list.split('|').map(|name| name.trim().trim_end_matches("_policy").trim_end_matches("_stmt")).collect()
}

/// A policy, with the behavior of the probe that reveals it, and the test for its effect.
struct Column {
    line: &'static str,
    mode: Mode,
    works: fn(&Ran) -> bool,
}

fn column(policy: &str) -> Column {
    let (line, mode, works): (_, _, fn(&Ran) -> bool) = match policy {
        "timeout" => ("timeout 30s", Mode::Hangs, |ran| ran.says("timed out after 30s")),
        "retry" => ("retry 5 backoff 1s..1s", Mode::Fails(5), |ran| ran.probe.calls() >= 6),
        "undo" => ("undo { run command \"echo mark\" on=first(nodes) }", Mode::Works, |ran| {
            order(ran).contains('m')
        }),
        "name" => ("name \"shown\"", Mode::Works, |ran| {
            let is_named = |kind: &ScopeKind| matches!(kind, ScopeKind::Task(name) if name == "shown");
            ran.plan.steps.iter().any(|step| step.text == "shown")
                || ran.plan.scopes.iter().any(|scope| is_named(&scope.kind))
        }),
        "long" => {
            ("long", Mode::Works, |ran| ran.probe.log().iter().any(|line| line.contains("systemd-run")))
        }
        // The laws and the report read the reasons from the plan's steps.
        "allow" => ("allow budget \"my reason\"", Mode::Works, |ran| {
            format!("{:?} {:?}", ran.plan.steps, ran.plan.hooks).contains("my reason")
        }),
        "approve" => ("approve \"May I?\"", Mode::Works, |ran| {
            ran.events.iter().any(|event| matches!(event, Event::ApprovalAsked { .. }))
        }),
        "window" => ("window \"daily 03:00-04:00 UTC\"", Mode::Works, |ran| {
            ran.events.iter().any(|event| matches!(event, Event::WindowAwaited { .. }))
        }),
        "hosts" => ("hosts \"other.example\"", Mode::Works, |ran| ran.plan.hosts.len() > 1),
        "before" => {
            ("before { read command \"echo mark\" on=first(nodes) }", Mode::Works, |ran| order(ran) == "mp")
        }
        "after" => {
            ("after { read command \"echo mark\" on=first(nodes) }", Mode::Works, |ran| order(ran) == "pm")
        }
        "during" => (
            "during { run command \"echo mark\" on=first(nodes) { undo { run command \"echo mark\" on=first(nodes) } } }",
            Mode::Works,
            |ran| order(ran) == "mpm",
        ),
        "handler" => (" on failure { abort }", Mode::Works, |ran| !ran.plan.stage_handlers.is_empty()),
        _ => panic!("the policy `{policy}` needs a column"),
    };
    Column { line, mode, works }
}

/// Returns `p` for each call of the probe, and `m` for each mark.
fn order(ran: &Ran) -> String {
    ran.probe.log().iter().map(|line| if line.contains("probe") { 'p' } else { 'm' }).collect()
}

/// Returns the playbook of a cell. In `place`, `STEP` stands for the step, and `POLICY` for the policy of its block.
fn playbook(place: &str, verb: &str, args: &str, on: On, policy: &str) -> String {
    let mut step = format!("{verb} {args}");
    let mut items = String::new();
    // A window holds back only a block with a change.
    let is_held = policy.starts_with("window") && matches!(on, On::Block | On::Task);
    if is_held && !place.contains("on run") && !place.contains("at VERB") {
        step += &format!("\n{CHANGE}");
    }
    if matches!(on, On::Task | On::Call) {
        items += &format!("task wrap () {{\n{}\n{step}\n}}\n", if on == On::Task { policy } else { "" });
        step = "wrap".to_string();
    }
    if matches!(on, On::Step | On::Call) && !policy.is_empty() {
        step += &format!(" {{ {policy} }}");
    }

    for (name, request) in [("ask", "http_get(url)"), ("tell", "http_post(url, \"x\")")] {
        if verb == name {
            let script = format!(
                "let url = \"http://web.example/probe\"; let r = {request}; \
                 if r.status == 202 {{ wait(\"an answer\") }} if !r.ok {{ throw r.error }}"
            );
            items += &format!("task {name} () script \"\"\" {script} \"\"\"\n");
        }
    }
    if policy.starts_with("undo") && !place.contains("on failure") {
        items += "stage last { run command \"false\" on=first(nodes) { allow no-undo \"it fails\" } }\n";
        items += "on failure { rollback }\n";
    }

    let body = place.replace("POLICY", if on == On::Block { policy } else { "" });
    let body = body.replace("STEP", &step).replace("VERB", verb).replace("CHANGE", CHANGE);
    // Handlers come after the stages.
    let (stages, handlers) =
        body.split_once("\non ").map_or((&*body, String::new()), |(a, b)| (a, format!("on {b}")));
    format!("playbook \"p\" {{ hosts \"web.example\" }}\n{stages}\n{items}{handlers}\n")
}

/// Returns `ok`, or the code of the diagnostic. `usual` are the warnings of the same playbook without the policy.
fn cell(text: &str, column: &Column, usual: &[&str]) -> String {
    let checked = check(text);
    let mut codes = checked.diagnostics.iter().map(|found| found.code);
    let Some(program) = &checked.program else {
        return codes.find(|code| *code < "K1").unwrap().to_string();
    };
    let warning = codes.find(|code| !usual.contains(code));
    // A second plan takes time, and no other policy can be refused.
    let may_be_refused = column.line.starts_with("window") || column.line.starts_with("undo");
    if may_be_refused && let Some(code) = refusal(program) {
        return warning.map_or(format!("{code}*"), String::from);
    }
    match (warning, (column.works)(&run(program, column.mode))) {
        (None, true) => "ok".to_string(),
        (Some(code), false) => code.to_string(),
        (None, false) => "SILENT".to_string(),
        (Some(code), true) => format!("FALSE:{code}"),
    }
}

/// Compares the rows of a place with a table. `for_block` replaces the place if the policy is on the block.
fn assert_table(place: &str, for_block: &str, expected: Expect) {
    let policies = alternatives("policy");
    let mut table =
        format!("{:13}{}\n", "", String::from_iter(policies.iter().map(|name| format!(" {name:7}"))));
    for (kind, verb, args) in KINDS {
        for on in [On::Step, On::Block, On::Task, On::Call] {
            let place = if on == On::Block { for_block } else { place };
            let plain = check(&playbook(place, verb, args, on, ""));
            let usual = Vec::from_iter(
                plain.diagnostics.iter().map(|found| found.code).filter(|code| *code == "K1005"),
            );
            if let Some(program) = plain.program.filter(|_| on == On::Step) {
                assert_no_effect(&program, kind);
            }

            table += &format!("{kind:7} {:5}", format!("{on:?}").to_lowercase());
            for column in policies.iter().map(|name| column(name)) {
                table +=
                    &format!(" {:7}", cell(&playbook(place, verb, args, on, column.line), &column, &usual));
            }
            table += "\n";
        }
    }

    let table = String::from_iter(table.lines().map(|line| format!("{}\n", line.trim_end())));
    assert!(!["SILENT", "FALSE"].iter().any(|wrong| table.contains(wrong)), "\n{table}");
    expected.assert_eq(&table);
}

/// Asserts that a playbook without a policy shows none of the effects, and sends a request only once.
fn assert_no_effect(program: &Program, kind: &str) {
    let runs = [Mode::Works, Mode::Fails(5), Mode::Hangs].map(|mode| (mode, run(program, mode)));
    for name in alternatives("policy") {
        let Column { mode, works, .. } = column(name);
        let (_, ran) = runs.iter().find(|(own, _)| *own == mode).unwrap();
        assert!(ran.probe.calls() > 0 && !works(ran), "{kind} without `{name}`: {:?}", ran.events);
        assert!(ran.probe.calls() == 1 || mode == Mode::Hangs || ["verb", "query"].contains(&kind), "{kind}");
    }
}

#[test]
fn the_table_has_every_kind_of_step() {
    // `each` and `when` have their own tables. `if` and `parallel` take no policies, and `let` only names a step's result.
    assert_eq!(alternatives("stmt"), ["step", "each", "if", "when", "let", "parallel", "gives", "policy"]);

    let mut bodies = [false; 3];
    for (_, verb, args) in KINDS {
        let program = check(&playbook("stage s { STEP }", verb, args, On::Task, "")).program.unwrap();
        for task in program.called() {
            bodies[match task.body {
                TaskBody::Native => 0,
                TaskBody::Script(_) => 1,
                TaskBody::Steps { .. } => 2,
            }] = true;
        }
    }
    assert_eq!(bodies, [true; 3]);
}

#[test]
fn in_a_stage() {
    let place = "stage s {\nPOLICY\nSTEP\n}";
    assert_table(
        place,
        place,
        expect![[r#"
                          timeout retry   undo    name    long    allow   approve window  hosts   before  after   during  handler
            verb    step  ok      ok      ok      ok      K1029   ok      ok      ok      K0703   ok      ok      ok      K0416
            verb    block ok      ok      K1029   K1029   K1029   ok      ok      ok      K0703   ok      ok      ok      ok
            verb    task  ok      ok      K1029   K1029   K1029   ok      ok      ok      K0703   ok      ok      ok      K0416
            verb    call  ok      ok      K1012   ok      K1029   ok      ok      ok      K0703   ok      ok      ok      K0416
            command step  ok      ok      ok      ok      ok      ok      ok      ok      K0703   ok      ok      ok      K0416
            command block ok      ok      K1029   K1029   K1029   ok      ok      ok      K0703   ok      ok      ok      ok
            command task  ok      ok      K1029   K1029   K1029   ok      ok      ok      K0703   ok      ok      ok      K0416
            command call  ok      ok      K1012   ok      K1029   ok      ok      ok      K0703   ok      ok      ok      K0416
            query   step  ok      ok      K1012   ok      K1029   ok      ok      K1029   K0703   ok      ok      ok      K0416
            query   block ok      ok      K1029   K1029   K1029   ok      ok      ok      K0703   ok      ok      ok      ok
            query   task  ok      ok      K1029   K1029   K1029   ok      ok      ok      K0703   ok      ok      ok      K0416
            query   call  ok      ok      K1012   ok      K1029   ok      ok      K1029   K0703   ok      ok      ok      K0416
            GET     step  ok      ok      K1012   ok      K1029   ok      ok      K1029   K0703   ok      ok      ok      K0416
            GET     block ok      ok      K1029   K1029   K1029   ok      ok      ok      K0703   ok      ok      ok      ok
            GET     task  ok      ok      K1029   K1029   K1029   ok      ok      ok      K0703   ok      ok      ok      K0416
            GET     call  ok      ok      K1012   ok      K1029   ok      ok      K1029   K0703   ok      ok      ok      K0416
            POST    step  ok      ok      K1012   ok      K1029   ok      ok      K1029   K0703   ok      ok      ok      K0416
            POST    block ok      K1029   K1029   K1029   K1029   ok      ok      ok      K0703   ok      ok      ok      ok
            POST    task  ok      ok      K1029   K1029   K1029   ok      ok      ok      K0703   ok      ok      ok      K0416
            POST    call  ok      ok      K1012   ok      K1029   ok      ok      K1029   K0703   ok      ok      ok      K0416
        "#]],
    );
}

#[test]
fn in_a_loop() {
    let place = "stage s { each node in nodes {\nPOLICY\nSTEP\n} }";
    assert_table(
        place,
        place,
        expect![[r#"
                          timeout retry   undo    name    long    allow   approve window  hosts   before  after   during  handler
            verb    step  ok      ok      ok      ok      K1029   ok      ok      K0423   K0703   ok      ok      ok      K0416
            verb    block ok      ok      K1029   K1029   K1029   ok      ok      ok      K0703   ok      ok      ok      K0416
            verb    task  ok      ok      K1029   K1029   K1029   ok      ok      K0607*  K0703   ok      ok      ok      K0416
            verb    call  ok      ok      K1012   ok      K1029   ok      ok      K0423   K0703   ok      ok      ok      K0416
            command step  ok      ok      ok      ok      ok      ok      ok      K0423   K0703   ok      ok      ok      K0416
            command block ok      ok      K1029   K1029   K1029   ok      ok      ok      K0703   ok      ok      ok      K0416
            command task  ok      ok      K1029   K1029   K1029   ok      ok      K0607*  K0703   ok      ok      ok      K0416
            command call  ok      ok      K1012   ok      K1029   ok      ok      K0423   K0703   ok      ok      ok      K0416
            query   step  ok      ok      K1012   ok      K1029   ok      ok      K0423   K0703   ok      ok      ok      K0416
            query   block ok      ok      K1029   K1029   K1029   ok      ok      ok      K0703   ok      ok      ok      K0416
            query   task  ok      ok      K1029   K1029   K1029   ok      ok      K0607*  K0703   ok      ok      ok      K0416
            query   call  ok      ok      K1012   ok      K1029   ok      ok      K0423   K0703   ok      ok      ok      K0416
            GET     step  ok      ok      K1012   ok      K1029   ok      ok      K0423   K0703   ok      ok      ok      K0416
            GET     block ok      ok      K1029   K1029   K1029   ok      ok      ok      K0703   ok      ok      ok      K0416
            GET     task  ok      ok      K1029   K1029   K1029   ok      ok      K0607*  K0703   ok      ok      ok      K0416
            GET     call  ok      ok      K1012   ok      K1029   ok      ok      K0423   K0703   ok      ok      ok      K0416
            POST    step  ok      ok      K1012   ok      K1029   ok      ok      K0423   K0703   ok      ok      ok      K0416
            POST    block ok      K1029   K1029   K1029   K1029   ok      ok      ok      K0703   ok      ok      ok      K0416
            POST    task  ok      ok      K1029   K1029   K1029   ok      ok      K0607*  K0703   ok      ok      ok      K0416
            POST    call  ok      ok      K1012   ok      K1029   ok      ok      K0423   K0703   ok      ok      ok      K0416
        "#]],
    );
}

#[test]
fn in_a_when() {
    let place =
        "stage s {\nlet x = read command \"echo go\" on=first(nodes)\nwhen x == \"go\" {\nPOLICY\nSTEP\n}\n}";
    assert_table(
        place,
        place,
        expect![[r#"
                          timeout retry   undo    name    long    allow   approve window  hosts   before  after   during  handler
            verb    step  ok      ok      ok      ok      K1029   ok      ok      ok      K0703   ok      ok      ok      K0416
            verb    block K0416   K0416   K0416   K0416   K0416   K0416   ok      K0416   K0416   K0416   K0416   K0416   K0416
            verb    task  ok      ok      K1029   K1029   K1029   ok      ok      ok      K0703   ok      ok      ok      K0416
            verb    call  ok      ok      K1012   ok      K1029   ok      ok      ok      K0703   ok      ok      ok      K0416
            command step  ok      ok      ok      ok      ok      ok      ok      ok      K0703   ok      ok      ok      K0416
            command block K0416   K0416   K0416   K0416   K0416   K0416   ok      K0416   K0416   K0416   K0416   K0416   K0416
            command task  ok      ok      K1029   K1029   K1029   ok      ok      ok      K0703   ok      ok      ok      K0416
            command call  ok      ok      K1012   ok      K1029   ok      ok      ok      K0703   ok      ok      ok      K0416
            query   step  ok      ok      K1012   ok      K1029   ok      ok      K1029   K0703   ok      ok      ok      K0416
            query   block K0416   K0416   K0416   K0416   K0416   K0416   ok      K0416   K0416   K0416   K0416   K0416   K0416
            query   task  ok      ok      K1029   K1029   K1029   ok      ok      ok      K0703   ok      ok      ok      K0416
            query   call  ok      ok      K1012   ok      K1029   ok      ok      K1029   K0703   ok      ok      ok      K0416
            GET     step  ok      ok      K1012   ok      K1029   ok      ok      K1029   K0703   ok      ok      ok      K0416
            GET     block K0416   K0416   K0416   K0416   K0416   K0416   ok      K0416   K0416   K0416   K0416   K0416   K0416
            GET     task  ok      ok      K1029   K1029   K1029   ok      ok      ok      K0703   ok      ok      ok      K0416
            GET     call  ok      ok      K1012   ok      K1029   ok      ok      K1029   K0703   ok      ok      ok      K0416
            POST    step  ok      ok      K1012   ok      K1029   ok      ok      K1029   K0703   ok      ok      ok      K0416
            POST    block K0416   K0416   K0416   K0416   K0416   K0416   ok      K0416   K0416   K0416   K0416   K0416   K0416
            POST    task  ok      ok      K1029   K1029   K1029   ok      ok      ok      K0703   ok      ok      ok      K0416
            POST    call  ok      ok      K1012   ok      K1029   ok      ok      K1029   K0703   ok      ok      ok      K0416
        "#]],
    );
}

#[test]
fn in_a_hook() {
    let place = "stage s { CHANGE }\non run started {\nPOLICY\nSTEP\n}";
    assert_table(
        place,
        place,
        expect![[r#"
                          timeout retry   undo    name    long    allow   approve window  hosts   before  after   during  handler
            verb    step  K0704   K0704   K0704   K0704   K0704   K0704   K0704   K0704   K0704   K0704   K0704   K0704   K0704
            verb    block K0416   K0416   K0416   K0416   K0416   K0416   K0421   K0424   K0416   K0416   K0416   K0416   K0416
            verb    task  K0704   K0704   K0704   K0704   K0704   K0704   K0704   K0704   K0703   K0704   K0704   K0704   K0416
            verb    call  K0704   K0704   K0704   K0704   K0704   K0704   K0704   K0704   K0704   K0704   K0704   K0704   K0704
            command step  K0704   K0704   K0704   K0704   K0704   K0704   K0704   K0704   K0704   K0704   K0704   K0704   K0704
            command block K0416   K0416   K0416   K0416   K0416   K0416   K0421   K0424   K0416   K0416   K0416   K0416   K0416
            command task  K0704   K0704   K0704   K0704   K0704   K0704   K0704   K0704   K0703   K0704   K0704   K0704   K0416
            command call  K0704   K0704   K0704   K0704   K0704   K0704   K0704   K0704   K0704   K0704   K0704   K0704   K0704
            query   step  ok      ok      K1029   K1029   K1029   ok      K0421   K0424   K0703   ok      ok      K0704   K0416
            query   block K0416   K0416   K0416   K0416   K0416   K0416   K0421   K0424   K0416   K0416   K0416   K0416   K0416
            query   task  ok      ok      K1029   K1029   K1029   ok      K1029   K1029   K0703   ok      ok      K0704   K0416
            query   call  ok      ok      K1029   K1029   K1029   ok      K0421   K0424   K0703   ok      ok      K0704   K0416
            GET     step  ok      ok      K1029   K1029   K1029   ok      K0421   K0424   K0703   ok      ok      K0704   K0416
            GET     block K0416   K0416   K0416   K0416   K0416   K0416   K0421   K0424   K0416   K0416   K0416   K0416   K0416
            GET     task  ok      ok      K1029   K1029   K1029   ok      K1029   K1029   K0703   ok      ok      K0704   K0416
            GET     call  ok      ok      K1029   K1029   K1029   ok      K0421   K0424   K0703   ok      ok      K0704   K0416
            POST    step  ok      ok      K1029   K1029   K1029   ok      K0421   K0424   K0703   ok      ok      K0704   K0416
            POST    block K0416   K0416   K0416   K0416   K0416   K0416   K0421   K0424   K0416   K0416   K0416   K0416   K0416
            POST    task  ok      ok      K1029   K1029   K1029   ok      K1029   K1029   K0703   ok      ok      K0704   K0416
            POST    call  ok      ok      K1029   K1029   K1029   ok      K0421   K0424   K0703   ok      ok      K0704   K0416
        "#]],
    );
}

#[test]
fn in_an_undo() {
    let place = "stage s { run command \"false\" on=first(nodes) { undo {\nPOLICY\nSTEP\n} } }";
    assert_table(
        place,
        place,
        expect![[r#"
                          timeout retry   undo    name    long    allow   approve window  hosts   before  after   during  handler
            verb    step  ok      ok      K1029   K1029   K1029   ok      K0421   K0424   K0703   ok      ok      ok      K0416
            verb    block K0416   K0416   K0416   K0416   K0416   K0416   K0421   K0424   K0416   K0416   K0416   K0416   K0416
            verb    task  ok      ok      K1029   K1029   K1029   ok      K1029   K1029   K0703   ok      ok      ok      K0416
            verb    call  ok      ok      K1012   K1029   K1029   ok      K0421   K0424   K0703   ok      ok      ok      K0416
            command step  ok      ok      K1029   K1029   ok      ok      K0421   K0424   K0703   ok      ok      ok      K0416
            command block K0416   K0416   K0416   K0416   K0416   K0416   K0421   K0424   K0416   K0416   K0416   K0416   K0416
            command task  ok      ok      K1029   K1029   K1029   ok      K1029   K1029   K0703   ok      ok      ok      K0416
            command call  ok      ok      K1012   K1029   K1029   ok      K0421   K0424   K0703   ok      ok      ok      K0416
            query   step  ok      ok      K1012   K1029   K1029   ok      K0421   K0424   K0703   ok      ok      ok      K0416
            query   block K0416   K0416   K0416   K0416   K0416   K0416   K0421   K0424   K0416   K0416   K0416   K0416   K0416
            query   task  ok      ok      K1029   K1029   K1029   ok      K1029   K1029   K0703   ok      ok      ok      K0416
            query   call  ok      ok      K1012   K1029   K1029   ok      K0421   K0424   K0703   ok      ok      ok      K0416
            GET     step  ok      ok      K1012   K1029   K1029   ok      K0421   K0424   K0703   ok      ok      ok      K0416
            GET     block K0416   K0416   K0416   K0416   K0416   K0416   K0421   K0424   K0416   K0416   K0416   K0416   K0416
            GET     task  ok      ok      K1029   K1029   K1029   ok      K1029   K1029   K0703   ok      ok      ok      K0416
            GET     call  ok      ok      K1012   K1029   K1029   ok      K0421   K0424   K0703   ok      ok      ok      K0416
            POST    step  ok      ok      K1012   K1029   K1029   ok      K0421   K0424   K0703   ok      ok      ok      K0416
            POST    block K0416   K0416   K0416   K0416   K0416   K0416   K0421   K0424   K0416   K0416   K0416   K0416   K0416
            POST    task  ok      ok      K1029   K1029   K1029   ok      K1029   K1029   K0703   ok      ok      ok      K0416
            POST    call  ok      ok      K1012   K1029   K1029   ok      K0421   K0424   K0703   ok      ok      ok      K0416
        "#]],
    );
}

#[test]
fn in_an_extension() {
    let attached = "stage s { CHANGE }\nat stage s { before {\nSTEP\n} }";
    assert_table(
        attached,
        "stage s {\nSTEP\n}\nat VERB {\nPOLICY\n}",
        expect![[r#"
                          timeout retry   undo    name    long    allow   approve window  hosts   before  after   during  handler
            verb    step  ok      ok      ok      ok      K1029   ok      ok      ok      K0703   ok      ok      ok      K0416
            verb    block ok      ok      K0904   K0904   K0904   K0904   ok      ok      K0904   ok      ok      ok      K0904
            verb    task  ok      ok      K1029   K1029   K1029   ok      ok      ok      K0703   ok      ok      ok      K0416
            verb    call  ok      ok      K1012   ok      K1029   ok      ok      ok      K0703   ok      ok      ok      K0416
            command step  ok      ok      ok      ok      ok      ok      ok      ok      K0703   ok      ok      ok      K0416
            command block ok      ok      K0904   K0904   K0904   K0904   ok      ok      K0904   ok      ok      ok      K0904
            command task  ok      ok      K1029   K1029   K1029   ok      ok      ok      K0703   ok      ok      ok      K0416
            command call  ok      ok      K1012   ok      K1029   ok      ok      ok      K0703   ok      ok      ok      K0416
            query   step  ok      ok      K1012   ok      K1029   ok      ok      K1029   K0703   ok      ok      ok      K0416
            query   block ok      ok      K0904   K0904   K0904   K0904   ok      K0905*  K0904   ok      ok      ok      K0904
            query   task  ok      ok      K1029   K1029   K1029   ok      ok      ok      K0703   ok      ok      ok      K0416
            query   call  ok      ok      K1012   ok      K1029   ok      ok      K1029   K0703   ok      ok      ok      K0416
            GET     step  ok      ok      K1012   ok      K1029   ok      ok      K1029   K0703   ok      ok      ok      K0416
            GET     block ok      ok      K0904   K0904   K0904   K0904   ok      K0905*  K0904   ok      ok      ok      K0904
            GET     task  ok      ok      K1029   K1029   K1029   ok      ok      ok      K0703   ok      ok      ok      K0416
            GET     call  ok      ok      K1012   ok      K1029   ok      ok      K1029   K0703   ok      ok      ok      K0416
            POST    step  ok      ok      K1012   ok      K1029   ok      ok      K1029   K0703   ok      ok      ok      K0416
            POST    block ok      ok      K0904   K0904   K0904   K0904   ok      K0905*  K0904   ok      ok      ok      K0904
            POST    task  ok      ok      K1029   K1029   K1029   ok      ok      ok      K0703   ok      ok      ok      K0416
            POST    call  ok      ok      K1012   ok      K1029   ok      ok      K1029   K0703   ok      ok      ok      K0416
        "#]],
    );
}

#[test]
fn in_a_handler() {
    let place = "stage s { run command \"false\" on=first(nodes) }\non failure {\nPOLICY\nSTEP\n}";
    let mut codes = Vec::new();
    for column in alternatives("policy").into_iter().map(column) {
        for (_, verb, args) in KINDS {
            for on in [On::Step, On::Block, On::Task, On::Call] {
                let checked = check(&playbook(place, verb, args, on, column.line));
                assert!(
                    checked.diagnostics.iter().any(|found| found.code == "K0410"),
                    "{verb} {on:?} {}",
                    column.line
                );
            }
        }
        // Only a decision is left.
        codes.push(cell(&playbook(place, "pause", "", On::Step, column.line), &column, &[]));
    }
    expect!["K1029 K1029 K1029 K1029 K1029 K1029 K0421 K0424 K0703 K1029 K1029 K1029 K0416"]
        .assert_eq(&codes.join(" "));
}
