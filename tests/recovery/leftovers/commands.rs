//! The commands with which a user finds and returns leftovers.

use crate::support::{Kup, Ran};

/// Returns the proposed command that contains a text, without `kup`.
#[track_caller]
fn next(ran: &Ran, text: &str) -> String {
    let mut lines = ran.stderr.lines().filter_map(|line| line.strip_prefix("next: kup "));
    lines.find(|line| line.contains(text)).unwrap_or_else(|| panic!("{}", ran.stderr)).to_string()
}

/// Returns the option for the simulated cluster of the last run.
pub(crate) fn same_cluster(kup: &Kup) -> String {
    let runs = kup.run("runs --json").json();
    format!("--sim run:{}", runs.last().unwrap()["run"].as_str().unwrap())
}

/// Returns the steps of a run that have changed something, as text.
fn changes(ran: &Ran) -> Vec<String> {
    let changed =
        ran.json().into_iter().filter(|event| event["type"] == "step_done" && event["changed"] == true);
    changed.map(|event| event["text"].as_str().unwrap().to_string()).collect()
}

#[test]
fn abort_proposes_the_command_that_returns_a_control_plane_node() {
    let shape = "version = \"v1.33.4\"\ncontrol_plane = 3\nvirtual_address = \"keepalived\"\n\
                 pool = [{ name = \"w\", count = 1 }]\n";
    let fails = "at restart kubelet where name == \"cp2\" { after { read command \"cat /nothing\" } }\n";
    let values = "api_leave = \"touch\"\napi_join = \"rm -f\"\n";
    let kup = Kup::new().with("shape.toml", shape).with("fails.kup", fails).with("values.toml", values);
    kup.run("upgrade v1.34.2 --with fails.kup --values values.toml --sim shape.toml --yes").exits(3);
    let cluster = same_cluster(&kup);
    let release = next(&kup.enter("abort --why 'no time' --yes").exits(0), "std/release");
    assert_eq!(release, format!("run std/release --set 'api_join=rm -f' {cluster}"));

    let named =
        "cp2: out of service (keepalived is stopped, removed from the API load balancer), cordoned by run";
    kup.run(&format!("run std/validate {cluster} --yes")).exits(4).says(named).says("kup run std/release");
    kup.run(&format!("plan std/node-reboot --values values.toml {cluster}")).exits(0).prints(named);

    kup.enter(&format!("{release} --yes")).exits(0);
    assert_eq!(changes(&kup.run(&format!("run std/release {cluster} --yes --json")).exits(0)), [""; 0]);
    let plan = kup.run(&format!("plan std/node-reboot {cluster}")).exits(0);
    assert!(!plan.stdout.contains("cp2: "), "{}", plan.stdout);
}

#[test]
fn a_run_names_at_its_end_the_leftovers_that_it_has_not_finished() {
    let kup = Kup::new();
    kup.run("upgrade v1.34.2 --sim 3+1@v1.33.4 --fault F23@cp2 --yes").exits(3);
    kup.enter("abort --why 'no time' --yes").exits(0);

    let other = kup.run(&format!("run std/rollback-worker --set to=v1.33.4 {} --yes", same_cluster(&kup)));
    let other = other.exits(0).says("left behind: cp2: ");

    let release = kup.enter(&format!("{} --yes", next(&other, "std/release"))).exits(0);
    assert!(release.stdout.contains("cp2 done release leftovers"), "{}", release.stdout);
}

#[test]
fn a_run_with_an_accepted_finding_names_the_cordon_of_an_earlier_run() {
    let kup = Kup::new();
    let run = "run std/kubeadm-and-os --set target=v1.34.2 --yes";
    kup.run(&format!("{run} --sim 1+2@v1.33.4 --fault F23@w1")).exits(3);
    // Otherwise the same command continues the first run.
    kup.enter("abort --why 'a new plan' --yes").exits(0);
    let left = "left behind: w1: cordoned by run";

    let second = kup.run(&format!("{run} {} --accept node-not-ready@w1 --why known", same_cluster(&kup)));
    let second = second.exits(3).says(left).says("to clean up leftovers after this run: kup run std/release");
    assert!(!second.stderr.contains("next: kup run std/release"), "{}", second.stderr);

    let mut commands = second.stderr.lines().filter_map(|line| line.strip_prefix("next: kup "));
    let rollback = commands.find(|line| line.starts_with("rollback ") && !line.contains("--node")).unwrap();
    // The rollback misses its goal, because the kubelet of w1 is still broken.
    kup.enter(&format!("{rollback} --yes")).exits(6).says(left).says("next: kup run std/release");
}

#[test]
fn playbooks_that_need_no_ready_nodes_warn_of_leftovers() {
    let kup = Kup::new();
    kup.run("upgrade v1.34.2 --sim 3+2@v1.33.4 --fault F23@w1 --yes").exits(3);
    kup.enter("abort --why 'no time' --yes").exits(0);
    let cluster = same_cluster(&kup);

    for playbook in
        ["node-replace --set old=w2 --set gone=true", "etcd-defrag", "etcd-move-leader --set off=cp1"]
    {
        kup.run(&format!("plan std/{playbook} {cluster}")).exits(0).prints("w1: cordoned by run");
    }
}

#[test]
fn a_release_names_what_remains_on_a_node_that_it_excludes() {
    let kup = Kup::new();
    kup.run("upgrade v1.34.2 --sim 1+2@v1.33.4 --fault F23@w2 --yes").exits(3);
    kup.enter("abort --why 'no time' --yes").exits(0);

    let release = kup.run(&format!("run std/release --without w2 {} --yes", same_cluster(&kup)));
    let release = release.exits(0).says("left behind: w2: cordoned by run");
    assert_eq!(release.stderr.matches("next: ").count(), 1, "{}", release.stderr);
    assert!(next(&release, "std/release").contains("--only w2"), "{}", release.stderr);
}

#[test]
fn abort_names_the_pod_of_an_interrupted_surge() {
    let shape = "version = \"v1.33.4\"\ncontrol_plane = 1\npool = [{ name = \"w\", count = 2 }]\n\
                 workload = [{ name = \"wiki\", namespace = \"shop\", startup = \"720h\" }]\n";
    let kup = Kup::new().with("shape.toml", shape);
    kup.run("run std/node-reboot --set always=true --set surge=true --sim shape.toml --yes").exits(3);

    // kup is killed while the drain waits for the new pod.
    let run = std::fs::read_dir(kup.state().join("runs")).unwrap().next().unwrap().unwrap().path();
    let journal = std::fs::read_to_string(run.join("journal.jsonl")).unwrap();
    let kept: String =
        journal.split_inclusive('\n').take_while(|line| !line.contains("\"step_failed\"")).collect();
    std::fs::write(run.join("journal.jsonl"), kept).unwrap();

    let aborted = kup
        .enter("abort --why 'no time' --yes")
        .exits(0)
        .says("detached from its ReplicaSet: pod shop/wiki-");
    kup.enter(&format!("{} --yes", next(&aborted, "std/release"))).exits(0);
    kup.run(&format!("run std/release {} --yes", same_cluster(&kup))).exits(0).says("0 changes");
}

#[test]
fn release_keeps_the_cordon_that_a_rollback_has_kept() {
    let shape = "version = \"v1.34.2\"\ncontrol_plane = 1\npool = [{ name = \"w\", count = 3, version = \"v1.33.4\" }]\n";
    let kup = Kup::new().with("shape.toml", shape);
    kup.run("run std/workers-only --sim shape.toml --fault F25@w2 --set turn_off=node_test --yes").exits(3);
    kup.run("rollback --yes").exits(6);
    let release = kup.run(&format!("run std/release {} --yes", same_cluster(&kup))).exits(3);
    release.says("w2 stays cordoned by run simulated, because pods did not run there");
}

#[test]
fn a_run_without_work_on_a_broken_node_names_it_at_its_end() {
    let kup = Kup::new();
    kup.run("run std/os-patch --sim 1+2@v1.33.4 --fault F68@w1 --yes").exits(3);

    let release = kup.run(&format!("run std/release {} --yes", same_cluster(&kup)));

    release.exits(0).says("NotReady at the start, and unchanged: w1");
}

#[test]
fn a_lost_node_does_not_keep_the_others_and_comes_back_after_its_repair() {
    let playbook = r#"playbook "Cordon"
stage cordon {
  allow budget "a test"
  each node in workers { cordon }
  each node in workers where name == "w2" { package repository minor=v1.34 }
}
"#;
    let kup = Kup::new().with("cordon.kup", playbook);
    kup.run("run cordon.kup --sim 1+2@v1.33.4 --fault F56@w2 --yes").exits(3);

    let release = kup.run(&format!("run std/release {} --yes", same_cluster(&kup))).exits(3);
    assert!(
        release
            .says("w2 is not healthy, so kup did not clean up: cordoned")
            .stdout
            .contains("w1 done release leftovers")
    );
    kup.run("runs repair w2").exits(0);
    kup.run("resume --yes").exits(0);
}

#[test]
fn release_starts_a_service_of_etcd_that_kup_has_stopped() {
    let shape = "version = \"v1.33.4\"\ncontrol_plane = 1\netcd = { hosts = 3 }\n";
    let playbook = "use std/etcd\nplaybook \"Stop\"\nstage stop { stop static pods etcd node=first(etcd) }\n";
    let kup = Kup::new().with("shape.toml", shape).with("stop.kup", playbook);
    kup.run("run stop.kup --sim shape.toml --yes").exits(0);
    let release = kup.run(&format!("run std/release {} --yes", same_cluster(&kup))).exits(0);
    release
        .prints("e1 done release leftovers: etcd is stopped -> cleaned up")
        .prints("no leftovers from earlier runs");
}

const DNS: &str = r#"param zone: string
at outage where worker {
  before { run command "dns remove ${node}.${zone}" on=local { undo { run command "dns add ${node}" on=local } } }
  after {
    read command "probe ${node}" on=local
    run command "dns add ${node}.${zone}" on=local { undo { run command "dns remove ${node}" on=local } }
  }
}
at workers {
  before { run command "alerts off" on=local { undo { run command "alerts on" on=local } } }
  after { run command "alerts on" on=local { undo { run command "alerts off" on=local } } }
}
at drain { set grace=1m }
"#;

/// Upgrades w2, and pauses in its `after`.
fn paused_in_after() -> Kup {
    let kup = Kup::new().with("dns.kup", DNS);
    kup.enter(
        "upgrade v1.34.2 --with dns.kup --set zone=shop --sim 1+2@v1.33.4 --answer 'probe w1=ok' --yes",
    )
    .exits(3);
    kup
}

#[test]
fn the_command_that_finishes_the_job_runs_the_missing_after() {
    let kup = paused_in_after();
    let finish = next(&kup.run("resume --without w2 --yes"), "--only w2");
    let validate = format!("run std/validate {} --yes", same_cluster(&kup));
    kup.run(&validate)
        .exits(4)
        .says("w2: dns.kup at outage ran its `before` block but not its `after` block");

    let ran = kup.enter(&format!("{finish} --answer 'probe w2=ok' --yes --json")).exits(0);
    let mut commands = changes(&ran);
    commands.retain(|text| text.contains("dns "));
    assert_eq!(commands, ["run command \"dns add w2.shop\" on=local"]);
    kup.run(&validate).exits(0);
}

#[test]
fn release_runs_each_missing_after_with_the_extension_and_names_it_without() {
    let kup = paused_in_after();
    let cluster = same_cluster(&kup);
    let release = next(&kup.enter("abort --why 'no time' --yes").exits(0), "std/release");
    assert_eq!(release, format!("run std/release --with dns.kup --set zone=shop {cluster}"));
    let without = kup.run(&format!("run std/release {cluster} --yes")).exits(3);
    without.says("w2: dns.kup at outage ran its").says("cluster: dns.kup at workers ran its");

    let ran = kup.enter(&format!("{release} --answer 'probe w2=ok' --yes --json")).exits(0);
    let mut commands = changes(&ran);
    commands.retain(|text| text.starts_with("run command"));
    assert_eq!(commands, ["run command \"dns add w2.shop\" on=local", "run command \"alerts on\" on=local"]);
}

#[test]
fn a_rollback_removes_the_record_of_an_after() {
    let kup = Kup::new().with("dns.kup", DNS);
    kup.run("run std/node-reboot --set always=true --with dns.kup --set zone=shop --sim 1+2@v1.33.4 --yes")
        .exits(3);
    let validate = format!("run std/validate {} --yes", same_cluster(&kup));
    kup.run(&validate).exits(4).says("w1: dns.kup at outage");
    kup.run("rollback --yes").exits(0);
    kup.run(&validate).exits(0);
}
