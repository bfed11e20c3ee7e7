//! A values file describes its cluster for every command.

use super::run_selection::{Api, CHANGES, journal, kubeconfig, start};
use crate::simulator::drill::id;
use crate::support::{Kup, binary};

const PLAYBOOK: &str = r#"playbook "Wait"
stage s { run command "test -f ready" on=local { allow no-undo "it changes nothing" } }
"#;

const PROD: &str = "kubeconfig = 'both'\ncontext = 'prod'\n";

/// The environment selects staging, and `etc/prod.toml` selects prod.
fn two_clusters() -> (Kup, [Api; 2]) {
    let apis = [Api::start("one"), Api::start("two")];
    let kup = Kup::new()
        .with("x.kup", PLAYBOOK)
        .with("etc/prod.toml", PROD)
        .with("etc/both", kubeconfig(&[("staging", &apis[1]), ("prod", &apis[0])]))
        .with("current", kubeconfig(&[("staging", &apis[1])]))
        .env("KUBECONFIG", "current");
    (kup, apis)
}

fn assert_on(kup: &Kup, command: &str, cluster: &str) {
    let ran = kup.run(command);
    let screen = ran.stdout + &ran.stderr;
    assert!(screen.contains(&format!("{cluster} (http")), "{command}: {screen}");
}

#[test]
fn each_command_acts_on_the_cluster_in_the_file() {
    let (kup, _apis) = two_clusters();
    assert_on(&kup, "--values etc/prod.toml plan x.kup", "prod");
    assert_on(&kup, "plan x.kup --values etc/prod.toml --context staging", "staging");
    let prod = start(&kup, "--values etc/prod.toml");
    let staging = start(&kup, "");
    let before = journal(&kup, &staging);

    for command in CHANGES {
        kup.run(&format!("{command} {staging} --values etc/prod.toml"))
            .exits(8)
            .says("it started on staging");
    }
    for command in ["status", "why", "logs", "report", "resume --yes", "pause", "abort --why x --yes"] {
        assert_on(&kup, &format!("{command} --values etc/prod.toml"), "prod");
    }
    assert!(journal(&kup, &prod).contains("run_aborted"));
    assert_eq!(journal(&kup, &staging), before);
}

#[test]
fn a_run_keeps_its_cluster_after_the_file_changes() {
    let (kup, _apis) = two_clusters();
    let ran = kup.run("run x.kup --yes --values etc/prod.toml").exits(3);
    assert!(!ran.says(" --values etc/prod.toml").stderr.contains("--context"));
    assert_on(&kup.with("etc/prod.toml", "context = 'staging'"), "resume --yes", "prod");
}

#[test]
fn a_file_without_a_context_selects_the_cluster_of_its_runs() {
    let (kup, _apis) = two_clusters();
    let kup = kup.with("v.toml", "# no values\n");
    let on_prod = "--kubeconfig etc/both --context prod";
    start(&kup, "");
    kup.run("pause --values v.toml").exits(2).says("no run was started with it");
    kup.run("abort --why x --yes");

    let prod = start(&kup, &format!("--values v.toml {on_prod}"));
    let staging = start(&kup, "");
    kup.run("pause --values ./v.toml").exits(0).says(&prod);
    kup.run(&format!("pause {staging} --values v.toml")).exits(8);

    kup.run(&format!("abort {staging} --why x --yes"));
    start(&kup, "--values v.toml");
    kup.run("pause --values v.toml").exits(2).says("several clusters");
}

#[test]
fn a_parameter_keeps_the_name_of_a_connection_key() {
    let (kup, _apis) = two_clusters();
    let own = PLAYBOOK.replace("stage", "param context: string\nparam ssh: number\nstage");
    let values = "context = 'blue'\nssh = 22\n";
    let kup = kup.with("x.kup", own.replace("ready", "${context}-${ssh}")).with("v.toml", values);
    kup.run("run x.kup --yes --values v.toml").exits(3).says("does not select the cluster");
    let kup = kup.with("blue-22", "");
    kup.run("resume --yes --values v.toml").exits(0);

    let kup = kup.with("more.kup", "param hosts: number\n").with("more.toml", "hosts = 3");
    kup.run("plan v1.34.2 --with more.kup --values more.toml --sim 1+1@v1.33.4").exits(0);

    let kup = kup.with("v.toml", format!("{values}kubeconfig = 'etc/both'"));
    kup.run("plan x.kup --values v.toml").exits(2).says("pass `--context`");
    assert_on(&kup, "plan x.kup --values v.toml --context prod", "prod");
}

#[test]
fn a_wrong_key_never_leads_to_the_current_context() {
    let (mut kup, _apis) = two_clusters();
    for (text, error) in [
        ("contxt = 'prod'", "did you mean `context`?"),
        ("context = ''", "non-empty"),
        ("ssh = 1", "`--ssh`"),
    ] {
        kup = kup.with("v.toml", text);
        for command in ["plan x.kup", "plan x.kup --sim", "upgrade", "pause"] {
            kup.run(&format!("{command} --values v.toml")).exits(2).says(error);
        }
    }
    for command in ["test", "fleet plan", "runs prune"] {
        kup.run(&format!("{command} --values etc/prod.toml")).exits(2).says("`--values`");
    }
}

#[test]
fn the_file_can_be_a_pipe() {
    let (kup, _apis) = two_clusters();
    let kup = kup.with("v.toml", PROD.replace("both", "etc/both"));
    let line = format!("'{}' run x.kup --yes --values <(cat v.toml)", binary());
    kup.output(std::process::Command::new("bash").args(["-c", &line])).exits(3).says("--context prod");
}

#[test]
fn a_changed_setting_is_never_ignored_silently() {
    let values = |timeout: &str| {
        format!("{PROD}hosts = 'none.toml'\nbatch = 2\ndrain_timeout = '{timeout}'\ncanary_question = 'Go?'")
    };
    let kup = Kup::new().with("v.toml", values("10m"));
    let run = id(&kup.run("upgrade v1.34.2 --sim 1+2@v1.33.4 --values v.toml --set batch=1 --yes").exits(3));
    let resume = format!("resume {run} --yes --values v.toml");
    kup.run(&resume).exits(3);

    let kup = kup.with("v.toml", values("20m"));
    kup.run(&resume).exits(4).says("differ in `drain_timeout`").says("--set drain_timeout=20m");
    kup.run(&format!("approve {run} --values v.toml")).exits(4);
    kup.run("resume --yes --quiet").exits(3).says("the run keeps its values");

    kup.run(&format!("{resume} --set drain_timeout=20m")).exits(3);
    let kup = kup.with("v.toml", values("20m").replace("canary_question", "#"));
    kup.run(&resume).exits(3).says("`canary_question` is missing");
}

#[test]
fn a_setting_that_needs_a_new_plan_leads_to_a_new_run() {
    let values = "canary_question = 'Go?'\n";
    let kup = Kup::new().with("v.toml", values);
    let run = id(&kup.run("upgrade v1.34.2 --sim 1+2@v1.33.4 --values v.toml --yes").exits(3));
    let kup = kup.with("v.toml", format!("{values}window = 'Thu 00:00-12:00 UTC'"));
    kup.run("resume --yes").exits(3).says("the file applies to the next run");

    let screen = kup.run(&format!("resume {run} --yes --values v.toml")).exits(4).stderr;
    let commands: Vec<&str> = screen.split('`').filter_map(|part| part.strip_prefix("kup ")).collect();
    let [abort, start, keep] = commands[..] else { panic!("{screen}") };
    kup.enter(&format!("{keep} --yes")).exits(3);
    kup.enter(&format!("{abort} --yes"));
    assert!(journal(&kup, &run).contains("run_aborted"));
    kup.enter(&format!("{start} --yes")).exits(0).says("Thu 00:00-12:00");
}

#[test]
fn the_commands_of_a_change_request_select_its_cluster() {
    let (kup, _apis) = two_clusters();
    let requests = [("--values etc/prod.toml", "prod"), ("", "staging")]
        .map(|(options, name)| (kup.run(&format!("plan x.kup --markdown {options}")).exits(0).stdout, name));
    start(&kup, "--values etc/prod.toml");
    start(&kup, "");

    for (request, name) in requests {
        assert!(request.contains("    kup pause"), "{request}");
        for command in request.lines().filter_map(|line| line.strip_prefix("    kup ")) {
            let option = if name == "prod" { "--values etc/prod.toml" } else { "--context staging" };
            assert!(command.contains(option), "{command}");
            if ["status", "pause", "report"].iter().any(|verb| command.starts_with(verb)) {
                assert_on(&kup, command.trim_end_matches(" > report.html"), name);
            }
        }
    }
}

#[test]
fn the_file_filters_the_list_of_runs() {
    let (kup, _apis) = two_clusters();
    let kup = kup.with("v.toml", "# no values\n");
    let staging = start(&kup, "--values v.toml");
    assert_eq!(kup.run("runs --values etc/prod.toml").exits(0).stdout, "");
    let prod = start(&kup, "--kubeconfig etc/both --context prod");

    for (file, run) in [("etc/prod.toml", &prod), ("v.toml", &staging)] {
        let list = kup.run(&format!("runs --values {file}")).exits(0).prints(run).says("hides 1 run");
        assert_eq!(list.stdout.lines().count(), 1);
    }
    let list = kup.run("runs --context staging").exits(0).prints(&staging).says("`--context` hides 1 run");
    assert!(!list.stdout.contains(&prod));
}
