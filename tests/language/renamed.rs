//! Renamed settings and verbs: both names work, screens show the current one, and JSON keeps the stored one.

use crate::support::Kup;

const JOB: &str = "std/kubeadm-minor --sim 1+2@v1.36.8 --set target=v1.37.4";

fn plan(kup: &Kup, options: &str) -> serde_json::Value {
    kup.run(&format!("plan {JOB} --json {options}")).exits(0).json().remove(0)
}

#[test]
fn both_names_of_a_setting_give_the_same_plan_from_every_source() {
    let kup = Kup::new().with("new.toml", "rollback_window = '1h'").with("old.toml", "way_back = '1h'");
    let old = plan(&kup, "--set way_back=1h");
    assert_eq!(old["params"]["way_back"], "1h");
    assert!(old["hash"].is_string(), "{old}");

    let texts = plan(&kup, "--set graceful_shutdown=true")["steps"].to_string();
    assert!(texts.contains(" smooth=true") && texts.contains("note workloads into="), "{texts}");

    for options in [
        "--set rollback_window=1h",
        "--way-back 1h",
        "--rollback-window 1h",
        "--values new.toml",
        "--values old.toml",
    ] {
        assert_eq!(plan(&kup, options)["hash"], old["hash"], "{options}");
    }
    for variable in ["KUP_PARAM_ROLLBACK_WINDOW", "KUP_PARAM_way_back"] {
        assert_eq!(plan(&Kup::new().env(variable, "1h"), "")["hash"], old["hash"], "{variable}");
    }

    for options in ["--values new.toml --set way_back=0s", "--values old.toml --set rollback_window=0s"] {
        assert_eq!(plan(&kup, options)["params"]["way_back"], "0s", "{options}");
    }
    kup.run(&format!("plan {JOB} --set way_back=1h --set rollback_window=2h")).exits(2).says("is set twice");
}

#[test]
fn screens_show_only_the_current_names() {
    let kup = Kup::new();
    let old = "--set way_back=1h --set api_harm=5m --set smooth=true --set lost=allow --set early=w2";
    let plan = kup.run(&format!("plan {JOB} {old} --verbose")).exits(0).prints("max_api_downtime=5m");
    let manual = kup.run("doc std/kubeadm-minor").exits(0).prints("graceful_shutdown: bool");

    for (_, stored) in dsl::aliases::ALIASES {
        let names = if stored.contains(' ') {
            vec![stored.to_string()]
        } else {
            vec![format!(" {stored}="), format!(" {stored}: ")]
        };
        for screen in [&plan.stdout, &manual.stdout] {
            assert!(!names.iter().any(|name| screen.contains(name)), "`{stored}` is in {screen}");
        }
    }
    for topic in ["note workloads", "record workloads"] {
        kup.run(&format!("doc {topic}")).exits(0).prints("native task record workloads");
    }
}

#[test]
fn a_playbook_can_use_either_name_without_a_warning() {
    let text = r#"playbook std/kubeadm-minor

set max_api_downtime=5m
at record workloads { after { read command "echo ${rollback_window}" on=local } }

test "it runs" {
  on sim(1+1@v1.36.8)
  set target=v1.37.4 first_workers=w1

  expect done
  expect record workloads before read command
}
"#;
    let mut old = text.to_string();
    for (current, stored) in dsl::aliases::ALIASES {
        old = old.replace(current, stored);
    }
    let kup = Kup::new().with("new.kup", text).with("old.kup", old);
    let checked = kup.run("check new.kup old.kup").exits(0);
    assert!(!checked.stderr.contains("warning"), "{}", checked.stderr);
    kup.run("test new.kup old.kup").exits(0).prints("ok     new.kup").prints("ok     old.kup");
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
fn an_option_sets_its_setting_although_an_extension_has_the_current_name() {
    let notice = "param rollback_window: string = \"Sunday\"\n\
        at stage preflight { after { read command \"echo ${rollback_window}\" on=local } }\n";
    let kup = Kup::new().with("notice.kup", notice);
    for option in ["--way-back", "--rollback-window"] {
        let params = &plan(&kup, &format!("--with notice.kup {option} 2d"))["params"];
        assert_eq!([&params["way_back"], &params["rollback_window"]], ["2d", "Sunday"]);
    }

    // The printed command keeps both values.
    for job in [JOB, "v1.37.4 --sim 1+2@v1.36.8"] {
        let options = "--with notice.kup --way-back 2d --set rollback_window=Monday";
        let shown = kup.run(&format!("plan {job} {options}")).exits(0).says("is your own parameter");
        let next = shown.stderr.lines().find_map(|line| line.strip_prefix("next: kup ")).unwrap();
        let (job, _) = next.split_once(' ').unwrap().1.split_once(" --plan ").unwrap();
        let again = kup.enter(&format!("plan {job} --json")).exits(0).json();
        assert_eq!(
            [&again[0]["params"]["way_back"], &again[0]["params"]["rollback_window"]],
            ["2d", "Monday"]
        );
    }
}

#[test]
fn a_hook_gets_the_stored_name_of_its_step() {
    let text = "use std/validate\nplaybook \"Baseline\"\nstage work { record workloads\n wait workloads }\n\
        on step done { read command \"test '${step}' != 'record workloads'\" on=local }\n";
    Kup::new().with("own.kup", text).run("run own.kup --sim 1+1@v1.36.8 --yes").exits(0);
}
