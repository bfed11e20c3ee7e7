//! `write file template=`.

use std::fs;

use super::logged_run::LoggedRun;
use crate::support::{Kup, Ran};

const PLAYBOOK: &str = r#"playbook "p"
param port: number = 7000
param note: string?
param token: secret = env("TOKEN")
let zone = "shop"
stage s { each node in workers { write file "/etc/app.conf" template="./app.j2" } }
"#;

fn plan(template: &str) -> Ran {
    let kup = Kup::new().env("TOKEN", "hunter22").with("p.kup", PLAYBOOK).with("app.j2", template);
    kup.run("plan p.kup --diff --sim 1+2@v1.34.2")
}

#[test]
fn a_template_sees_parameters_values_and_nodes() {
    let template = "\u{feff}{% for peer in workers if peer != node %}\r\n\
        {{ zone }} {{ peer.name }}:{{ params.port }} {{ params.note | default('none') }} <{{ peer.kubelet }}>\r\n{% endfor %}\r\n";
    plan(template).exits(0).prints("+shop w2:7000 none <v1.34.2>\n").prints("+shop w1:7000 none");
}

#[test]
fn what_is_unknown_or_secret_refuses_the_plan_with_its_line() {
    for line in [
        "{{ prot }}",
        "{{ node.labels.nic }}",
        "{{ params.note }}",
        "{{ params.token }}",
        "{% if %}",
        "{{ workers | map(attribute='nic') | join }}",
        "{{ workers | join(attribute='nic') }}",
        "{{ prot | join }}",
        "{% include 'p.kup' %}",
    ] {
        let ran = plan(&format!("first\n{line}\n")).exits(4).says("K0611").says("app.j2:2");
        assert!(!ran.all().contains("hunter22"));
    }
}

#[test]
fn the_work_and_the_output_are_limited() {
    let endless = "{% for a in range(9999) %}{% for b in range(9999) %}{% endfor %}{% endfor %}";
    for template in [endless, "{{ 'x' * 2000000 }}"] {
        plan(template).exits(4).says("K0611");
    }
}

#[test]
fn a_result_is_filled_in_during_the_run_and_a_rollback_restores_the_file() {
    let text = r#"
stage s {
  let id = read command "echo 7" on=local
  write file "HERE/out" template="./out.j2" values="ID=${id}" on=local
  CHANGE(last)
}"#;
    let Some(run) = LoggedRun::new(text) else { return };
    let written = || fs::read_to_string(run.kup.path("out")).unwrap();
    run.write("out", "old");
    run.write("out.j2", "{{ nodes | map(attribute='name') | join(',') }} ${ID}\n");
    run.write("broken", "last");

    run.run().exits(3);
    assert_eq!(written(), "a,b 7\n");
    run.kup.run("rollback --yes").exits(0);
    assert_eq!(written(), "old");
}

#[test]
fn bools_and_versions_mean_what_they_do_in_ansible() {
    let template = "{{ 'no' | bool }} {{ 'Yes' | bool }} {{ node.kubelet is version('1.9', '>') }} {{ [zone] | to_json }}\n";
    plan(template).exits(0).prints("+False True True [\"shop\"]\n");
    plan("{{ prot | bool }}").exits(4);
    plan("{{ params.note is defined }} {{ params.port is defined }}\n").exits(0).prints("+False True\n");
}

#[test]
fn check_finds_a_syntax_error() {
    let check = |template| {
        Kup::new().with("books/p.kup", PLAYBOOK).with("books/app.j2", template).run("check books/p.kup")
    };
    check("{{ node.labels.nic }}").exits(0);
    check("\n{% for x in %}").exits(2).says("app.j2:2");
}
