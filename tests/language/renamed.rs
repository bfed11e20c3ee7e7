//! A renamed setting or verb has only its current name, and the former one gets an error that shows it.

use crate::support::Kup;

const JOB: &str = "std/kubeadm-minor --sim 1+2@v1.36.8 --set target=v1.37.4";

fn plan(kup: &Kup, options: &str) -> serde_json::Value {
    kup.run(&format!("plan {JOB} --json {options}")).exits(0).json().remove(0)
}

#[test]
fn each_source_of_a_setting_takes_the_current_name_and_refuses_the_former_one() {
    let kup = Kup::new().with("new.toml", "rollback_window = '1h'").with("old.toml", "way_back = '1h'");
    let expected = plan(&kup, "--set rollback_window=1h");
    assert_eq!(expected["params"]["rollback_window"], "1h");
    for options in ["--rollback-window 1h", "--values new.toml"] {
        assert_eq!(plan(&kup, options)["hash"], expected["hash"], "{options}");
    }
    assert_eq!(plan(&Kup::new().env("KUP_PARAM_ROLLBACK_WINDOW", "1h"), "")["hash"], expected["hash"]);

    for options in ["--set way_back=1h", "--values old.toml"] {
        kup.run(&format!("plan {JOB} {options}")).exits(2).says("did you mean `rollback_window`?");
    }
    kup.run("plan std/node-reboot --sim --values old.toml").exits(2).says("did you mean `rollback_window`?");
    for variable in ["KUP_PARAM_WAY_BACK", "KUP_PARAM_way_back"] {
        Kup::new()
            .env(variable, "1h")
            .run(&format!("plan {JOB}"))
            .exits(2)
            .says("`KUP_PARAM_rollback_window`");
    }
}

#[test]
fn json_has_the_current_names() {
    let texts = plan(&Kup::new(), "--set graceful_shutdown=true")["steps"].to_string();
    for name in [" graceful_shutdown=true", "record workloads into=", "/record-workloads"] {
        assert!(texts.contains(name), "{name}: {texts}");
    }
}

#[test]
fn a_playbook_with_a_former_name_is_refused_and_can_be_fixed() {
    let text = r#"use std/validate
playbook "Baseline"
set max_api_downtime=5m
stage work {
  record workloads into="./a"
  each node in workers {
    record pods
    drain
    uncordon
  }
  wait workloads recorded="./a"
  read command "echo ${max_api_downtime}" on=local
}
"#;
    for former in ["api_harm", "note workloads", "note pods", "noted"] {
        let current = dsl::former_names::current(former).unwrap();
        let kup = Kup::new().with("my.kup", text.replace(current, former));
        kup.run("check my.kup").exits(2).says(&format!("did you mean `{current}`?"));
        kup.run("check --fix my.kup").exits(0);
        assert_eq!(std::fs::read_to_string(kup.path("my.kup")).unwrap(), text, "{former}");
    }
}

#[test]
fn own_parameters_with_either_name_keep_their_meaning() {
    let text = r#"playbook "Own names"

param max_downtime: number = 1
param early: bool = false

stage work { run command "echo ${max_downtime} ${early}" on=local }
"#;
    let kup = Kup::new().with("own.kup", text);
    let job = "plan own.kup --sim 1+1@v1.36.8 --set max_downtime=7 --set early=true";
    kup.run(&format!("{job} --verbose")).exits(0).prints("echo 7 true").prints("early=true");
    assert_eq!(kup.run(&format!("{job} --json")).exits(0).json()[0]["params"]["max_downtime"], 7);
}

#[test]
fn a_paused_run_accepts_the_current_name() {
    let kup = Kup::new().with("prod.toml", "max_api_downtime = '1h'\ncanary_question = 'Healthy?'");
    kup.run(&format!("run {JOB} --values prod.toml --yes")).exits(3);

    let kup = kup.with("prod.toml", "max_api_downtime = '2h'\ncanary_question = 'Healthy?'");
    kup.run("resume --values prod.toml").exits(4).says("--set max_api_downtime=2h");
    kup.run("resume --set max_api_downtime=2h --yes").exits(3);
    kup.run("resume --values prod.toml --yes").exits(3);
}

#[test]
fn a_script_reads_a_setting_by_its_current_name() {
    let text = r#"playbook "Announce"
task announce () script """ say(`the budget is ${params.max_api_downtime}`) """
stage change {
  announce
  run command "true" on=local { allow no-undo "it changes nothing" }
}
"#;
    let line = "run own.kup --sim 1+2@v1.36.8 --set max_api_downtime=1h --yes --json";
    Kup::new().with("own.kup", text).run(line).exits(0).prints("the budget is 1h");
}

#[test]
fn a_hook_gets_the_current_name_of_its_step() {
    let text = r#"use std/validate
playbook "Baseline"
task announce () script """ say(`after ${step.verb}: ${step.text}`) """
stage work {
  record workloads
  each node in workers {
    drain
    reboot always=true
    uncordon
  }
  wait workloads
}
on step done { announce }
"#;
    let ran = Kup::new().with("own.kup", text).run("run own.kup --sim 1+2@v1.36.8 --yes --json");
    ran.exits(0).prints("after record workloads: record workloads");
}

#[test]
fn a_stored_run_takes_only_the_current_name_of_a_setting() {
    let kup = Kup::new();
    kup.run(&format!("run {JOB} --set canary_question=Healthy? --yes")).exits(3);
    kup.run("resume --set api_harm=2h --yes").exits(2).says("did you mean `max_api_downtime`?");
}
