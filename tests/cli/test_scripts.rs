//! `kup check` and `kup test` for Rhai scripts.

use crate::support::Kup;

const GATE: &str = r#"
  let answer = http_get("https://alerts.example/api?node=" + node.name);
  if !answer.ok { stop(answer.error); }
  if answer.json.filter(|alert| alert.firing).len() > 0 { wait("alerts are firing", "1m"); }
"#;

/// Returns a playbook that runs a script for each worker, and a test with these lines.
fn playbook(script: &str, lines: &str) -> String {
    format!(
        r#"playbook "Alerts" {{ hosts "alerts.example" }}
stage work {{ each node in workers {{ ask alerts }} }}
task ask alerts () script """{script}"""
test "alerts" {{
  on sim(1+2@v1.33.4)
  {lines}
}}
"#
    )
}

#[test]
fn a_script_runs_to_its_end_with_the_answers_of_its_test() {
    let firing = r#"answer "https://alerts.example/..." with """[{"firing": true}]""""#;
    let quiet = r#"answer "GET ..." with "[]""#;
    for lines in [
        format!("{firing}\nexpect failure \"alerts are firing\""),
        format!("{firing}\n{quiet} after=2m\nexpect done"),
        format!("{quiet} status=503\nexpect failure \"HTTP status 503\""),
        format!(
            "{quiet}\nanswer \"GET ...\" on w2 with \"refused\" exit=1\nexpect failure \"on w2: refused\""
        ),
    ] {
        let ran = Kup::new().with("p.kup", playbook(GATE, &lines)).run("test p.kup").exits(0);
        assert!(!ran.stderr.contains("warning"), "{}", ran.stderr);
    }
}

#[test]
fn a_test_warns_of_an_unanswered_request() {
    let kup = Kup::new().with("p.kup", playbook(GATE, "answer \"...\" with \"for commands\"\nexpect done"));
    kup.run("test p.kup").exits(0).says(r#"add `answer "GET https://alerts.example/api?node=w1" with"#);
}

#[test]
fn an_error_in_a_hook_fails_the_test() {
    let script = r#" http_post("https://alerts.example/", "done").ticket "#;
    let text = playbook(script, "answer \"POST ...\" with \"{}\"\nexpect done");
    let text = text.replace("{ ask alerts }", "{ soak 1s }") + "on run done { ask alerts }\n";
    Kup::new().with("p.kup", text).run("test p.kup").exits(2).prints("a hook failed").prints("ticket");
}

#[test]
fn check_finds_an_unknown_function() {
    let kup = Kup::new().with("p.kup", playbook(&GATE.replace("len()", "lenght()"), "expect done"));
    let ran = kup.run("check p.kup");
    assert!((ran.stdout + &ran.stderr).contains("unknown function `lenght`"));

    let own = "fn twice(x) { 2 * x } let m = #{ f: |x| x }; print(`${type_of(m.f(twice(1))).to_upper()}`)";
    let ran = Kup::new().with("p.kup", playbook(own, "expect done")).run("check p.kup").exits(0);
    assert!(!(ran.stdout + &ran.stderr).contains("K1026"));
}

#[test]
fn a_parameter_that_only_a_script_reads_is_used() {
    let text = playbook("params.team", "expect done") + "param team: string = \"db\"\n";
    let ran = Kup::new().with("p.kup", text).run("check p.kup").exits(0);
    assert!(!(ran.stdout + &ran.stderr).contains("K0215"));
}

#[test]
fn the_hook_of_a_local_step_gets_the_node_of_its_lane() {
    let text = playbook("stop(`after ${node.name}`)", "expect paused \"after w1\"");
    let text = text.replace("{ ask alerts }", "{ read command \"true\" on=local }")
        + "on step done { ask alerts }\n";
    Kup::new().with("p.kup", text).run("test p.kup").exits(0);
}
