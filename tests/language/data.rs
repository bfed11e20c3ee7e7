//! Typed results, results of earlier stages, and top-level values.

use super::logged_run::LoggedRun;
use crate::support::sshd::OPTIONS;
use crate::support::{Kup, Ran};

fn check(text: &str) -> Ran {
    Kup::new().with("p.kup", format!("playbook \"p\"\n{text}\n")).run("check p.kup")
}

const STATUS: &str = r#"
stage s {
  let app: { version: version, replicas: number, peers: [string] } = read command "cat HERE/status" on=local
  when app.version < v2.10.0 and app.replicas > 9 { run command "LOG ${app.peers}" on=local }
}
"#;

#[test]
fn typed_results_compare_by_value() {
    let Some(run) = LoggedRun::new(STATUS) else { return };
    run.write("status", r#"{"version": "2.9.1", "replicas": 10, "peers": ["x;", "$y"], "more": {}}"#);
    run.run().exits(0);
    assert_eq!(run.log(), "x; $y");
}

#[test]
fn output_that_does_not_fit_fails_its_step_and_is_shown() {
    let Some(run) = LoggedRun::new(STATUS) else { return };
    run.write("status", r#"{"version": "2.9.1", "error": "starting"}"#);
    run.run().exits(3).prints("missing field `replicas`").prints("starting");
    assert_eq!(run.log(), "");
}

#[test]
fn a_field_of_a_string_proposes_a_type() {
    let text =
        "stage s {\nlet result = read command \"x\" on=local\nrun command \"y ${result.id}\" on=local\n}";
    check(text).exits(2).says("K0426").says("let result: { id: ");
}

const TICKET: &str = r#"
stage open {
  let ticket = run command "LOG open && echo 'T 1;'" on=local { undo { run command "LOG cancel ${ticket}" on=local } }
}
stage work { CHANGE(work ${ticket}) }
"#;

#[test]
fn a_result_reaches_a_later_stage_and_its_own_undo_after_a_kill() {
    let Some(run) = LoggedRun::new(TICKET) else { return };
    run.run_until(2);
    run.kup.run("rollback --yes").exits(0);
    assert_eq!(run.log(), "open, work T 1;, undo work T 1;, cancel T 1;");
}

#[test]
fn an_undo_without_its_result_is_left_out_and_reported() {
    let Some(run) = LoggedRun::new(&format!("{TICKET}on failure {{ rollback }}")) else { return };
    run.write("broken", "open");
    run.run().prints("no result");
    assert_eq!(run.log(), "open");
}

#[test]
fn a_result_reaches_no_stage_that_runs_beside_it() {
    let text = "stage a { let x = read command \"x\" on=local }\nstage b after start { run command \"y ${x}\" on=local }";
    check(text).exits(2);
    check(&text.replace("after start", "after a")).exits(0);
}

const TENANTS: &str = r#"
let verb = "migrate"
let tenants: [string] = read command "LOG read; cat HERE/tenants" on=local
stage work { each tenant in tenants { CHANGE(${verb} ${tenant}) } }
"#;

#[test]
fn a_list_is_read_once_and_its_items_stay_text() {
    let Some(run) = LoggedRun::new(TENANTS) else { return };
    run.write("tenants", "shop\r\n$(false); 'x'\r\n");
    run.kup.run("check p.kup").exits(0);
    run.kup.run(&format!("plan p.kup --untrusted {OPTIONS}")).exits(4);
    assert_eq!(run.log(), "");

    run.run_until(2);
    run.write("tenants", "other\n");
    run.kup.run("resume --yes").exits(3).prints("outcome is unknown");
    run.kup.run("retry work/shop/run-command").exits(0);
    assert_eq!(run.log(), "read, migrate shop, undo migrate shop, migrate shop, migrate $(false); 'x'");
}

#[test]
fn the_hash_of_a_plan_covers_what_it_has_read() {
    let Some(run) = LoggedRun::new(TENANTS) else { return };
    run.write("tenants", "shop\n");
    let plan = run.kup.run(&format!("plan p.kup --json {OPTIONS}")).exits(0).json().remove(0);
    assert_eq!(plan["readings"]["tenants"][0], "shop");

    run.write("tenants", "shop\npay\n");
    run.kup
        .run(&format!("run p.kup --yes --plan {} {OPTIONS}", plan["hash"].as_str().unwrap()))
        .exits(4)
        .says("the value `tenants`");
    assert!(!run.log().contains("migrate"));
}

#[test]
fn a_failed_read_is_no_empty_list() {
    let Some(run) = LoggedRun::new(TENANTS) else { return };
    run.run().exits(4).says("K0612").says("No such file");
    assert_eq!(run.log(), "read, read, read");
}

#[test]
fn a_top_level_step_cannot_change_anything() {
    check("let x = run command \"x\" on=local\nstage s { run command \"y ${x}\" on=local }")
        .exits(2)
        .says("K0428");
}

#[test]
fn a_test_answers_what_the_plan_reads() {
    let playbook = r#"playbook "p"
let tenants: [string] = read command "tenantctl list" on=local
stage work { each tenant in tenants { run command "migrate ${tenant}" on=local } }
test "each tenant" {
  answer "tenantctl list" with "shop\npay"
  expect 2 changes
}"#;
    Kup::new().with("p.kup", playbook).run("test p.kup").exits(0);
}

#[test]
fn the_graph_has_one_lane_for_a_loop() {
    let graph = |workers: usize| {
        let line = format!("plan up.kup --graph --set target=v1.34.2 --sim 3+{workers}@v1.33.4");
        Kup::new().with_main_job().run(&line).exits(0).stdout
    };
    let (small, large) = (graph(4), graph(200));
    assert!(small.starts_with("flowchart TB\n") && small.contains("kubeadm upgrade apply"), "{small}");
    assert_eq!(small.lines().count(), large.lines().count());
}

#[test]
fn a_loop_over_a_missing_list_needs_a_guard_and_an_empty_one_is_named() {
    let guarded = r#"
let hosts: [{ disks: [string]? }] = read command "cat HERE/hosts.json" on=local
stage s { each host in hosts { if host.disks != none { each disk in host.disks { CHANGE(${disk}) } } } }
"#;
    let hosts = r#"[{}, {"disks": ["a;b"]}]"#;
    let Some(run) = LoggedRun::new(guarded) else { return };
    run.write("hosts.json", hosts);
    run.run().exits(0);
    assert_eq!(run.log(), "a;b");

    run.write("hosts.json", "[]");
    run.kup.run(&format!("plan p.kup {OPTIONS}")).prints("`hosts` was read and is empty");

    let Some(run) = LoggedRun::new(&guarded.replace("host.disks != none", "count(hosts) > 0")) else {
        return;
    };
    run.write("hosts.json", hosts);
    run.run().exits(4).says("has no value");
}

#[test]
fn only_a_retry_repeats_a_change_whose_output_did_not_fit() {
    let text = r#"stage s {
  let id: number = run command "LOG open; cat HERE/id" on=local
  CHANGE(${id})
}"#;
    let Some(run) = LoggedRun::new(text) else { return };
    run.write("id", "Created 42");
    run.run().exits(3).says("next: kup retry");

    run.write("id", "42");
    run.kup.run("resume --yes").exits(3);
    run.kup.run("retry s/run-command").exits(0);
    assert_eq!(run.log(), "open, open, 42");
}
