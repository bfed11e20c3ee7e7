//! A team writes one file for each cluster and one library for all of them, and nothing twice.

use serde_json::Value;

use crate::support::Kup;

const FLEET: &str = r#"name = "shop"
target = "v1.34.2"
set.emptydir = "delete"
set.soak = "7m"

[[wave]]
name = "all"
clusters = ["prod"]

[cluster.prod]
sim = "1+2@v1.33.4"
"#;

fn plan(kup: &Kup, options: &str) -> Value {
    let ran = kup.run(&format!("plan {options} --json")).exits(0);
    serde_json::from_str(ran.stdout.lines().last().unwrap()).unwrap()
}

/// Returns the keys of the steps that contain a text.
fn steps_with(plan: &Value, text: &str) -> Vec<String> {
    let steps =
        plan["steps"].as_array().unwrap().iter().filter(|step| step["text"].as_str().unwrap().contains(text));
    steps.map(|step| step["step"].as_str().unwrap().to_string()).collect()
}

/// Applies the fleet, and returns whether its drains delete emptyDir data.
fn deletes_data(kup: &Kup, options: &str) -> bool {
    kup.run(&format!("fleet plan {options}")).exits(0);
    kup.run(&format!("fleet apply {options}")).exits(0);
    kup.run("show").exits(0).prints("w1 begins drain").stdout.contains("emptydir=delete")
}

#[test]
fn the_value_of_a_cluster_beats_that_of_its_fleet_and_the_command_beats_both() {
    let fleet = |line: &str| {
        Kup::new()
            .with("fleet.toml", format!("{FLEET}{line}\n"))
            .with("clusters/prod.toml", "emptydir = 'refuse'\nwhich = 'w1'\n")
            .with("clusters/careful.toml", "with = ['../careful.kup']\n")
            .with("careful.kup", "set emptydir=refuse\n")
    };

    assert!(deletes_data(&fleet(""), ""));
    for line in
        ["values = 'clusters/prod.toml'", "values = 'clusters/careful.toml'", "with = ['careful.kup']"]
    {
        assert!(!deletes_data(&fleet(line), ""), "{line}");
    }
    assert!(deletes_data(&fleet("values = 'clusters/prod.toml'"), "--set emptydir=delete"));
}

#[test]
fn a_fleet_refuses_a_cluster_with_another_target() {
    let kup = Kup::new().with("fleet.toml", format!("{FLEET}values = 'prod.toml'\n"));
    let kup = kup.with("prod.toml", "target = 'v1.34'");
    kup.run("fleet plan").exits(0);
    kup.with("prod.toml", "target = 'v1.33'").run("fleet plan").exits(2).says("the fleet has another one");
}

#[test]
fn a_test_takes_the_settings_and_the_extensions_of_a_values_file() {
    let test = r#"test "prod" {
  playbook std/node-reboot
  on sim(1+2@v1.33.4)
  values "../clusters/prod.toml"
  set which=w2
  expect done
  expect run command "mute berlin" ran
  expect no reboot on w1
}
"#;
    let site = "param site: string\nat outage { before { run command \"mute ${site}\" on=local } }\n";
    let values = "context = 'prod'\nalways = true\nwhich = 'w1'\nsite = 'berlin'\ntarget = 'v1.34'\nwith = ['../site.kup']\n";
    let kup =
        Kup::new().with("tests/prod.kup", test).with("site.kup", site).with("clusters/prod.toml", values);
    kup.run("test tests").exits(0);

    kup.with("clusters/prod.toml", "alwais = true").run("test tests").exits(2);
}

#[test]
fn an_acceptance_ends_on_its_last_day() {
    let accept = |until: &str| {
        format!("[[accept]]\nfinding = 'swap@w1'\nby = 'ann'\nwhy = 'known'\nuntil = {until}\n")
    };
    let kup = Kup::new().with("valid.toml", accept("2999-12-31")).with("over.toml", accept("2020-01-01"));
    let accepted = |file: &str| plan(&kup, &format!("v1.34.2 --sim 1+1@v1.33.4 --values {file}")).to_string();

    assert!(accepted("valid.toml").contains("ann accepts it until 2999-12-31: known"));
    assert!(!accepted("over.toml").contains("ann accepts"));
    kup.run("plan v1.34.2 --sim 1+1@v1.33.4 --values over.toml").exits(0).says("expired on 2020-01-01");
}

#[test]
fn a_values_file_can_list_its_hosts() {
    let values = "batch = 2\nssh_config = 'none'\n\n[[host]]\nname = 'e1'\nroles = ['etcd']\n";
    let kup = Kup::new().with("prod.toml", values).with("none", "Host e1\n HostName 127.0.0.1\n Port 1\n");
    kup.run("plan std/etcd-backup --no-cluster --values prod.toml").says("e1");

    let kup = kup.with("prod.toml", format!("hosts = 'hosts.toml'\n{values}"));
    kup.run("plan std/etcd-backup --no-cluster --values prod.toml").exits(2).says("has both");
}

#[test]
fn the_change_request_names_the_values_file_instead_of_its_content() {
    let values = "with = ['site.kup']\nemptydir = 'delete'\nwindow = 'Sat 02:00-05:00 UTC'\n";
    let site = "at outage { before { read command \"true\" on=local } }\n";
    let kup = Kup::new().with("prod.toml", values).with("site.kup", site);
    let request = kup.run("plan v1.34.2 --sim 1+1@v1.33.4 --values prod.toml --markdown").exits(0).stdout;

    let rollback = request.lines().find(|line| line.contains("kup run std/rollback-worker")).unwrap();
    assert!(rollback.contains("--values prod.toml") && rollback.contains("--set window=none"), "{rollback}");
    assert!(!request.contains("--set emptydir") && !request.contains("--with "), "{request}");
}

#[test]
fn an_edited_copy_of_the_main_playbook_keeps_its_step_with_each_setting() {
    let original = include_str!("../../playbooks/kubeadm-minor.kup");
    let own = "    run command \"echo mine\" { allow no-undo \"a test\" }\n";
    let after = original.replace("    restart kubelet\n", &format!("    restart kubelet\n{own}"));
    let before = original.replace("    leave service  #", &format!("{own}    leave service  #"));
    let kup = Kup::new().with("after.kup", after).with("before.kup", before);

    for (options, has_first_pass) in [
        ("v1.34.2 --sim 3+1@v1.33.4", false),
        ("v1.33.5 --sim 3+1@v1.33.4 --set in_place=true", false),
        ("v1.34.2 --sim 3+1@v1.33.4 --set rollback_window=1h", true),
        ("v1.31.4 --sim 3+1@v1.30.3", true),
    ] {
        for (file, warns) in [("after.kup", false), ("before.kup", has_first_pass)] {
            let plan = plan(&kup, &format!("{file} {options}"));
            assert_eq!(steps_with(&plan, "echo mine").len(), 3, "{file} {options}");
            assert_eq!(plan.to_string().contains("after a first pass"), warns, "{file} {options}");
        }
    }
}

#[test]
fn a_saved_copy_of_0_10_0_works_or_is_told_what_to_write() {
    let copy = include_str!("../released/surface/books/shipped/kubeadm-minor.kup");
    let kup = Kup::new().with("mine.kup", copy);
    let plan = "plan mine.kup v1.34.2 --sim 1+1@v1.33.4";

    kup.run(plan).exits(0);
    kup.run(&format!("{plan} --rollback-window 1h")).exits(4).says("upgrade api servers first to=target");
}

#[test]
fn the_stage_of_the_workers_is_a_point_for_any_distance() {
    let site = "at stage workers { before { read command \"echo announce\" on=local } }\n";
    let kup = Kup::new().with("site.kup", site);

    // The workers stop at v1.35, so the last upgrade takes them twice.
    for (from, times) in [("v1.36.4", 1), ("v1.35.12", 1), ("v1.34.13", 2)] {
        let plan = plan(&kup, &format!("v1.36.8 --with site.kup --sim 1+2@{from}"));
        assert_eq!(steps_with(&plan, "announce").len(), times, "{from}");
    }
}

#[test]
fn the_approval_of_the_workers_precedes_their_attached_steps_between_two_hops() {
    let site =
        "at stage workers {\n  approve \"Workers?\"\n  before { run command \"announce\" on=local }\n}\n";
    let kup = Kup::new().with("site.kup", site);
    let paused =
        kup.run("upgrade v1.36.8 --with site.kup --sim 1+1@v1.34.13 --yes").exits(3).says("Workers?");
    assert!(!paused.stdout.contains("begins run command"), "{}", paused.stdout);
}

#[test]
fn a_shared_extension_may_miss_the_nodes_of_a_playbook_but_not_all_nodes() {
    let plan = "plan std/certs-renew --values prod.toml --sim 1+2@v1.33.4";
    let site =
        |condition: &str| format!("at outage where {condition} {{ before {{ read command \"true\" }} }}\n");
    let kup = Kup::new().with("prod.toml", "with = ['site.kup']").with("site.kup", site("worker"));
    kup.run(plan).exits(0).prints("matches nothing in this playbook");
    kup.with("site.kup", site("pool == \"wbe\"")).run(plan).exits(4).says("matches no node");
}

#[test]
fn a_batch_that_a_loop_cannot_exceed_is_no_error() {
    let own = "use std/schedule\nplaybook \"Own\"\nstage s { each node in nodes - control_plane batch=2 { reboot drained } }\n\
        stage t { each node in workers batch=batch { read command \"true\" } }\n";
    let kup = Kup::new()
        .with("own.kup", own)
        .with("gpu.toml", include_str!("../../stdlib/src/kubeadm/tests/gpus.toml"));

    let kup = kup.with("site.kup", "at outage where gpu > 0 { set batch=1 }\n");
    kup.run("plan std/os-patch --with site.kup --sim gpu.toml").exits(0);
    let kup = kup.with("site.kup", "at outage { set batch=2 }\n");
    kup.run("plan own.kup --with site.kup --sim 1+5@v1.33.4").exits(0);

    let kup = kup.with("own.kup", own.replace("batch=2", "batch=3"));
    kup.run("plan own.kup --with site.kup --sim 1+5@v1.33.4").exits(4).says("K0905");
}

#[test]
fn a_first_worker_can_be_excluded_but_must_exist() {
    let options = "std/node-reboot --set always=true --values prod.toml --sim 1+3@v1.33.4 --without w2";
    let kup = Kup::new().with("prod.toml", "first_workers = ['w2', 'w3']");
    assert_eq!(steps_with(&plan(&kup, options), "drain")[1..], ["workers/w3/drain", "workers/w1/drain"]);

    kup.with("prod.toml", "first_workers = ['w9']").run(&format!("plan {options}")).exits(2);
}

#[test]
fn the_playbook_of_a_library_runs_by_its_name() {
    let upgrade = "playbook \"Shared\"\nparam word: string = \"a\"\nstage s {\n  soak 0s\n  approve \"Go on?\"\n  read command \"echo ${word}\" on=local\n}\n";
    let kup = Kup::new().with("shared/lib/platform/upgrade.kup", upgrade);
    let run = "run lib/platform/upgrade --path shared --sim 1+1@v1.33.4 --yes";

    kup.run(run).exits(3);
    let id = super::run_id(&kup);
    kup.run(run).exits(3);
    kup.run(&format!("approve {id}")).exits(0);
}

#[test]
fn an_approval_between_steps_holds_only_what_follows_it() {
    let playbook = r#"playbook "Ask"
param which: node = w1

stage work {
  each node in which {
    run command "first" { allow no-undo "a test" }
    if node.worker { approve "Is ${node} fine?" }
    run command "second" { allow no-undo "a test" }
  }
}

test "without an answer" {
  expect paused
  expect run command "first" on w1 ran
  expect no run command "second" ran
}

test "with an answer" {
  approve "Is w1 fine?"
  expect done
  expect 2 changes
}
"#;
    let kup = Kup::new().with("ask.kup", playbook);
    kup.run("test ask.kup").exits(0);

    let parallel = "playbook \"P\"\nstage s {\n  parallel {\n    soak 1s\n    approve \"Now?\"\n  }\n}\n";
    kup.with("parallel.kup", parallel).run("check parallel.kup").exits(2).says("K0416");
}
