//! Tests of the checked program, with one test for each construct.

use std::fmt::Debug;

use expect_test::{Expect, expect};

use super::{check, run, steps};
use crate::eval::{ClusterFacts, Env, eval};
use crate::playbook_test::TestAnswer;
use crate::program::{BuiltInNodeSet, Expr, ExprKind, OnFailure, Program, Stmt, TaskBody};
use crate::value::{Type, Value, Version};

fn program(text: &str) -> Program {
    let checked = run(&[("test.kup", text)]);
    let errors = super::draw(&checked);
    checked.program.unwrap_or_else(|| panic!("{errors}"))
}

/// A cluster with two control plane nodes and three workers, one of which has GPUs.
struct Cluster;

impl ClusterFacts for Cluster {
    fn set(&self, set: BuiltInNodeSet) -> Vec<String> {
        let names: &[&str] = match set {
            BuiltInNodeSet::Nodes => &["cp1", "cp2", "w1", "w2", "w3"],
            BuiltInNodeSet::ControlPlane => &["cp1", "cp2"],
            BuiltInNodeSet::Workers => &["w1", "w2", "w3"],
            BuiltInNodeSet::Etcd => &["cp1"],
        };
        names.iter().map(|n| (*n).to_string()).collect()
    }

    fn fact(&self, node: &str, fact: &str) -> Option<Value> {
        Some(match fact {
            "name" => Value::Text(node.to_string()),
            "gpu" => Value::Number(if node == "w2" { 4 } else { 0 }),
            "ready" => Value::Bool(node != "w3"),
            "control_plane" => Value::Bool(node.starts_with("cp")),
            "etcd" => Value::Bool(node == "cp1"),
            "kubelet" => Value::Version("v1.33.4".parse::<Version>().ok()?),
            "zone" => Value::Text("a".to_string()),
            "pool" => Value::Text(if node == "w3" { "blue" } else { "" }.to_string()),
            _ => return None,
        })
    }

    fn label(&self, node: &str, key: &str) -> Option<String> {
        (node == "w1" && key == "pool").then(|| "blue".to_string())
    }

    fn hops(&self, to: &Version) -> Result<Vec<Value>, String> {
        let hop = |(version, last)| {
            let fields = [("version", version), ("kubelets", Value::Bool(last)), ("last", Value::Bool(last))];
            Value::Record(fields.map(|(name, value)| (name.to_string(), value)).into_iter().collect())
        };
        let between = Value::Version("v1.33.9".parse().map_err(|_| "no version")?);
        Ok([(between, false), (Value::Version(to.clone()), true)].map(hop).to_vec())
    }
}

/// Evaluates a condition in the iteration for `w1`.
fn value(expr: &str) -> String {
    let text = format!(
        "playbook \"p\"\nparam target: version = v1.34.2\nparam mode: refuse | delete = refuse\n\
         stage s {{ each lane in workers {{ if {expr} {{ run command \"${{target}} ${{mode}} ${{lane}}\" }}\n}}\n}}"
    );
    let program = program(&text);
    let Stmt::Each(each) = &program.stages[0].body.0[0] else { panic!("no loop") };
    let Stmt::If(branch) = &each.body.0[0] else { panic!("no condition") };
    show(&branch.cond, program.params[0].id)
}

/// Evaluates an expression. The parameters come after the settings, and `first` is the ID of the first one.
fn show(expr: &Expr, first: u32) -> String {
    let mut params = vec![Value::None; first as usize];
    params.extend([Value::Version("v1.34.2".parse().unwrap()), Value::Word("refuse".to_string())]);
    let locals = [Value::Node("w1".to_string())];
    let env =
        Env { params: &params, locals: &locals, later: &[], here: Some("w1"), it: None, facts: &Cluster };
    eval(expr, &env).map_or_else(|d| format!("{} {}", d.code, d.message), |v| v.to_string())
}

fn debug(value: impl Debug, expect: Expect) {
    expect.assert_eq(&format!("{value:?}"));
}

#[test]
fn expressions_are_evaluated() {
    for (expr, expected) in [
        ("lane == here", "true"),
        ("here in workers", "true"),
        ("lane in control_plane", "false"),
        ("count(nodes where gpu > 0) == 1", "true"),
        ("count(nodes - control_plane) == 3", "true"),
        ("count(workers - lane) == 2", "true"),
        ("count(workers + etcd) == 4", "true"),
        ("count(nodes where control_plane and etcd) == 1", "true"),
        ("count(nodes where label(\"pool\") == \"blue\") == 1", "true"),
        ("count(nodes where name in etcd) == 1", "true"),
        ("count(nodes where kubelet < target) == 5", "true"),
        ("count(nodes where kubelet < v1.33) == 0", "true"),
        ("count(nodes where apiserver < target) == 0", "true"),
        ("count(rest(control_plane) where ready) == 1", "true"),
        ("first(workers).gpu == 0", "true"),
        ("first(nodes where zone == \"b\") == lane", "K0316 this set of nodes is empty"),
        ("mode == refuse", "true"),
        ("refuse != mode", "false"),
        ("minor(target) == v1.34", "true"),
        ("target == v1.34", "true"),
        ("not (1 + 2 - 3 == 0 or false)", "false"),
        ("10m + 30s > 10m and true", "true"),
        ("9223372036854775807 + 1 > 0", "K0311 the sum is too large"),
        ("lane.name == lane", "true"),
        ("1 in [1, 2]", "true"),
        ("count(hops(to=target)) == 2", "true"),
        ("first(hops(target)).version == v1.33", "true"),
        ("first(rest(hops(to=target))).kubelets", "true"),
        ("count(pools(nodes)) == 2", "true"),
        ("count(first(pools(workers)).nodes) == 2", "true"),
        ("count(zones(nodes)) == 1", "true"),
        ("count(groups(nodes, gpu > 0)) == 2", "true"),
        ("first(groups(workers, label(\"pool\"))).name == \"blue\"", "true"),
        ("first(rest(groups(workers, label(\"pool\")))).name == \"\"", "true"),
        ("count(first(groups(workers, apiserver)).nodes) == 3", "true"),
    ] {
        assert_eq!(value(expr), expected, "{expr}");
    }
}

#[test]
fn defaults_are_converted_to_the_type_of_their_parameter() {
    let text = "playbook \"p\"\nparam n: number = 2\nparam b: batch = [1, 5, 20%]\nparam p: path = \"./x\"\n\
                param v: version = v1.34.2\nparam m: minor = v\nparam k: batch = n\nparam s: string = p\n\
                stage s { run command \"${n} ${b} ${p} ${v} ${m} ${k} ${s}\" on=local }";
    let program = program(text);
    let first = program.params[0].id as usize;
    let mut params = vec![Value::None; first];
    for param in &program.params {
        let env = Env { params: &params, locals: &[], later: &[], here: None, it: None, facts: &Cluster };
        let value = eval(param.default.as_ref().unwrap(), &env).unwrap();
        params.push(value);
    }
    debug(
        &params[first..],
        expect![[
            r#"[Number(2), Batch(Batch([Count(1), Count(5), Share(2000)])), Path("./x"), Version(Version { major: 1, minor: 34, patch: 2, pre: "", vendor: "" }), Minor(Minor { major: 1, minor: 34 }), Batch(Batch([Count(2)])), Text("./x"), List([]), None, None, List([]), None]"#
        ]],
    );
}

#[test]
fn here_is_the_node_of_the_innermost_loop_or_of_the_task() {
    let program = program(
        "playbook \"p\"\nstage s { each a in workers { each x in [\"1\", \"2\"] { drain }\n both }\n wait healthy cluster }\n\
         task both (node: node = here) { cordon\n each b in etcd { uncordon }\n }",
    );
    let Stmt::Each(outer) = &program.stages[0].body.0[0] else { panic!("no loop") };
    let Stmt::Each(inner) = &outer.body.0[0] else { panic!("no loop") };
    let Stmt::Step(drain) = &inner.body.0[0] else { panic!("no step") };
    assert!(matches!(drain.args[0].kind, ExprKind::Local(0)));
    let Stmt::Step(wait) = &program.stages[0].body.0[1] else { panic!("no step") };
    assert!(matches!(wait.args[1].kind, ExprKind::Literal(Value::None)));
    let task = program.tasks.iter().find(|t| t.name == "both").unwrap();
    let TaskBody::Steps { body, slots, .. } = &task.body else { panic!("no steps") };
    assert_eq!(*slots, 2);
    let Stmt::Step(cordon) = &body.0[0] else { panic!("no step") };
    assert!(matches!(cordon.args[0].kind, ExprKind::Local(0)));
    let Stmt::Each(each) = &body.0[1] else { panic!("no loop") };
    let Stmt::Step(uncordon) = &each.body.0[0] else { panic!("no step") };
    assert!(matches!(uncordon.args[0].kind, ExprKind::Local(1)));
}

#[test]
fn a_word_is_first_a_member_of_the_enumeration_and_then_a_name() {
    let program = program(
        "playbook \"p\"\nparam emptydir: refuse | delete = delete\nparam delete: number = 3\n\
         stage s { each n in workers { drain emptydir=emptydir unmanaged=delete\n wait healthy node node=n }\n if delete == 3 { rest }\n }\n\
         task rest () { run command \"x\" on=local }",
    );
    let Stmt::Each(each) = &program.stages[0].body.0[0] else { panic!("no loop") };
    let Stmt::Step(drain) = &each.body.0[0] else { panic!("no step") };
    assert_eq!(drain.args[2].kind, ExprKind::Param(program.params[0].id));
    assert!(matches!(&drain.args[3].kind, ExprKind::Literal(Value::Word(w)) if w == "delete"));
}

#[test]
fn a_line_that_starts_with_an_argument_continues_the_step() {
    let program = program(
        "playbook \"p\"\nstage s {\n  run command \"x\"   # why\n    unless=\"y\"\n\n    on=local {\n    name \"n\"\n  }\n}",
    );
    let Stmt::Step(step) = &program.stages[0].body.0[0] else { panic!("no step") };
    assert_eq!(step.text, "run command \"x\" unless=\"y\" on=local");
    assert!(step.policy.name.is_some());
}

#[test]
fn a_stage_without_after_follows_all_stages_above_it() {
    let stage = |head: &str| format!("stage {head} {{ run command \"x\" on=local }}\n");
    let heads = ["a", "b", "c after a", "d", "e after b, d", "f after start", "g after a ,\tb,d"];
    let text = heads.map(stage).concat();
    let program = program(&format!("playbook \"p\"\n{text}"));
    let after: Vec<Vec<u32>> =
        program.stages.iter().map(|s| s.after.iter().map(|id| id.0).collect()).collect();
    debug(after, expect!["[[], [0], [0], [2, 1], [1, 3], [], [0, 1, 3]]"]);
}

#[test]
fn an_order_can_call_a_task() {
    let program = program(
        "playbook \"p\"\nstage s { each n in workers order by leads(n) last { drain } }\n\
         task leads (node: node) { let role = read command \"x\" on=node\n gives role == \"leader\" }",
    );
    let Stmt::Each(each) = &program.stages[0].body.0[0] else { panic!("no `each`") };
    let call = each.asks.as_ref().unwrap();
    assert_eq!(
        (program.tasks[call.task.0 as usize].name.as_str(), call.text.as_str()),
        ("leads", "leads(n)")
    );
    assert_eq!(call.args[0].kind, ExprKind::Local(each.slot));
    assert!(each.order.is_empty());
}

#[test]
fn a_task_made_of_steps_can_have_claims() {
    let program = program(
        "playbook \"p\"\nstage s { each n in workers { new runtime } }\n\
         task new runtime (node: node = here) needs drained(node)\n  ensures runtime(node)\n  ends ready(any)\n\
         {\n  let text = read command \"x\" on=node\n  gives text\n}",
    );
    let task = program.tasks.iter().find(|task| task.name == "new runtime").unwrap();
    let [needs, ensures, ends] =
        [&task.header.needs, &task.header.ensures, &task.header.ends].map(|claims| {
            let [claim] = claims.as_slice() else { panic!("not one claim: {claims:?}") };
            (claim.fact.as_str(), &claim.of[0].kind)
        });
    assert_eq!((needs, ensures), (("drained", &ExprKind::Local(0)), ("runtime", &ExprKind::Local(0))));
    assert_eq!(ends, ("ready", &ExprKind::Literal(Value::Word("any".to_string()))));
    assert_eq!(task.header.gives, Some(Type::Text));
}

#[test]
fn a_test_describes_what_happens_on_its_nodes() {
    let checked = run(&[(
        "test.kup",
        "playbook \"p\"\nstage s { run command \"x\" on=local }\ntest \"t\" {\n  on hosts(\"a\", \"b\")\n\
         answer \"x\" on a with \"1\" exit=2 after=1m\n  approve \"go on?\"\n  join w6 after=2m pool=\"web\"\n\
         leave w2 after=3m\n  expect done\n}",
    )]);
    let test = &checked.tests[0];
    assert_eq!((test.shape.0.as_str(), test.is_playbook), ("hosts:a,b", true));
    let line = "x".to_string();
    let node = Some("a".to_string());
    let output = "1".to_string();
    assert_eq!(test.answers, [TestAnswer { line, node, output, code: 2, after: 60_000 }]);
    assert_eq!(test.approved, ["go on?"]);
    let join = &test.joins[0];
    assert_eq!((join.node.as_str(), join.pool.as_deref(), join.after), ("w6", Some("web"), 120_000));
    assert_eq!((test.leaves[0].node.as_str(), test.leaves[0].after), ("w2", 180_000));
}

#[test]
fn a_failure_handler_has_one_decision() {
    let handler = |what: &str| {
        program(&format!("playbook \"p\"\nstage s {{ run command \"x\" on=local }}\non failure {{ {what} }}"))
            .on_failure
    };
    assert_eq!(handler("pause \"look\""), OnFailure::Pause("look".to_string()));
    assert_eq!(handler("continue failures=3"), OnFailure::Continue(3));
    assert_eq!(handler("rollback"), OnFailure::Rollback);
    assert_eq!(handler("abort"), OnFailure::Abort);
}

#[test]
fn the_comment_of_a_param_is_its_documentation() {
    let program = program(
        "playbook \"p\"\n# Above it,\n# in two lines.\nparam a: number = 1\nparam b: string = \"#\"   # on the line\n\
         stage s { run command \"${a}${b}\" on=local }",
    );
    assert_eq!(program.params[0].doc, "Above it,\nin two lines.");
    assert_eq!(program.params[1].doc, "on the line");
}

#[test]
fn a_multiline_string_loses_its_indentation() {
    let program = program(
        "playbook \"p\"\nstage s {\n  run command \"\"\"\n    a ${b}\n      c\n    \"\"\" on=local\n}",
    );
    let Stmt::Step(step) = &program.stages[0].body.0[0] else { panic!("no step") };
    assert_eq!(show(&step.args[0], 0), "a ${b}\n  c\n");
}

#[test]
fn a_line_break_in_a_string_does_not_depend_on_the_line_ends_of_the_file() {
    let text = "playbook \"p\"\nstage s {\n  run command \"\"\"\n    set -e\n\n    make\n  \"\"\" on=local\n  \
                run command \"\"\"a\n  b\"\"\" on=local\n  look\n}\ntask look () script \"\"\"\n  say(1)\n\"\"\"\n";
    for text in [text.to_string(), text.replace('\n', "\r\n"), text.replace('\n', "\r\r\n")] {
        let program = program(&text);
        let steps: Vec<_> = program.stages[0].body.steps().collect();
        assert_eq!([show(&steps[0].args[0], 0), show(&steps[1].args[0], 0)], ["set -e\n\nmake\n", "a\n  b"]);
        assert_eq!(steps[1].text, "run command \"\"\"a\\n  b\"\"\" on=local");
        let TaskBody::Script(script) = &program.tasks[steps[2].task.0 as usize].body else {
            panic!("no script")
        };
        assert_eq!(script, "\n  say(1)\n");
    }
}

#[test]
fn a_mistake_after_a_string_with_windows_line_ends_has_its_position() {
    check(
        "playbook \"p\"\r\nstage s {\r\n  run command \"\"\"\r\n  a\r\n  \"\"\" on=locl\r\n}\r\n",
        expect![[r#"
            5:10 `locl` K0202 unknown name `locl`
                did you mean `local`?
        "#]],
    );
}

#[test]
fn tabs_windows_line_ends_and_byte_order_marks_are_allowed() {
    check(
        "playbook \"p\"\r\n\r\nstage s {\r\n\trun\tcommand \"x\"\ton=local\t# why\r\n}\r\n",
        expect![[r#"
        ok
    "#]],
    );
    check(
        "\u{feff}playbook \"p\"\nstage s { run command \"x\" on=local }",
        expect![[r#"
        ok
    "#]],
    );
}

#[test]
fn else_can_be_on_the_next_line() {
    steps(
        "if count(workers) > 3 { run command \"x\" on=local }\nelse if count(etcd) > 3 { run command \"z\" on=local }\nelse { run command \"y\" on=local }",
        expect![[r#"
            ok
        "#]],
    );
}

#[test]
fn growing_batches_and_canaries_are_accepted() {
    steps(
        "each n in workers order by gpu last, zone batch=[1, 5, 20%] canary=2\n  soak=10m {\n  timeout 1h\n  drain\n}",
        expect![[r#"
            ok
        "#]],
    );
}
