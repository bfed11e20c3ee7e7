//! A cluster has one open upgrade, and the cluster is the truth: a person repeats the command, or changes nodes by hand.

use serde_json::Value as Json;

use crate::cli::{changes, nodes_of, run_id};
use crate::support::{Kup, Ran, by_hand};

const UPGRADE: &str = "upgrade v1.37.3 --yes";

/// A simulated upgrade that has paused.
struct Paused {
    kup: Kup,
    run: String,
    ran: Ran,
}

impl Paused {
    fn at(options: &str) -> Paused {
        let kup = Kup::new();
        let ran = kup.run(&format!("{UPGRADE} --sim {options}")).exits(3);
        Paused { run: run_id(&kup), kup, ran }
    }

    /// Enters a command in which `RUN` stands for the ID.
    fn enter(&self, line: &str) -> Ran {
        self.kup.run(&line.replace("RUN", &self.run))
    }

    fn by_hand(&self, node: &str, lines: &[String]) {
        assert!(by_hand::enter(&self.kup, &format!("run:{}", self.run), node, lines));
    }

    fn status(&self) -> Json {
        self.enter("status RUN --json").exits(0).json().remove(0)
    }

    fn runs(&self) -> usize {
        std::fs::read_dir(self.kup.state().join("runs")).unwrap().count()
    }
}

#[test]
fn the_same_command_continues_the_run_and_keeps_its_rollback_window() {
    let paused = Paused::at("1+3@v1.36.8 --fault F23@w2");
    paused.enter(&format!("{UPGRADE} --sim run:RUN")).exits(3).says("so kup will continue it");
    paused
        .enter(&format!("{UPGRADE} --sim run:RUN --set drain_timeout=1h"))
        .exits(3)
        .says("drain_timeout=1h");
    assert_eq!(paused.runs(), 1);

    paused.enter("rollback --node w2 --yes").exits(0);
    paused.enter("runs repair w2 RUN").exits(0);
    paused.enter(&format!("{UPGRADE} --sim run:RUN")).exits(0);
    assert_eq!((paused.runs(), &paused.status()["state"]), (1, &"done".into()));
}

#[test]
fn another_target_names_the_open_run_and_closes_it() {
    let paused = Paused::at("1+3@v1.36.8 --fault F23@w2");
    paused.enter("runs repair w2 RUN").exits(0);
    let other =
        paused.enter("upgrade v1.37.4 --yes --sim run:RUN").exits(0).says("it has a different target");
    other.says(&format!("`kup resume {}`", paused.run));

    let status = paused.status();
    assert!(status["closed_by"].is_string() && status["next"] == serde_json::json!([]), "{status}");
    paused.enter("rollback RUN --node w2 --yes").exits(4).says("is closed");
}

#[test]
fn the_status_of_a_later_run_names_the_open_run_and_the_leftovers() {
    let paused = Paused::at("3+1@v1.36.8 --fault F23@cp2");
    paused.enter("run std/etcd-backup --sim run:RUN --yes").exits(0);
    paused.enter("status").prints(&format!("open: run {}", paused.run));

    paused.enter("abort RUN --why enough --yes");
    let status = paused.enter("status").prints("left behind: cp2: cordoned").prints("kup run std/release");
    assert!(!status.stdout.contains("open: run"), "{}", status.stdout);
}

#[test]
fn a_resume_repeats_what_a_person_has_undone() {
    let paused = Paused::at("1+3@v1.36.8 --fault F23@w2");
    // The lane of w1 has ended, and that of w2 has not.
    for node in ["w1", "w2"] {
        paused.by_hand(node, &by_hand::change_worker("v1.36.8"));
    }
    paused.enter("runs repair w2 RUN").exits(0);

    let resumed = paused.enter("resume RUN --yes --json").exits(0);
    let events = resumed.json();
    assert_eq!(events[0]["type"], "work_undone");
    let changes = changes(&resumed);
    assert!(nodes_of(&changes, "drain").contains(&"w1"), "{changes:#?}");
    assert_eq!(nodes_of(&changes, "restart kubelet"), ["w2", "w1", "w3"]);
}

#[test]
fn a_resume_does_not_repeat_kubeadm_for_a_kube_proxy_that_is_old_on_purpose() {
    let paused = Paused::at("3+1@v1.36.8 --seed 1 --set rollback_window=10m --fault F23@cp1");
    paused.enter("approve RUN --yes").exits(3);

    // The old kubelet has just returned, and has not reported the API server as Ready yet.
    let changes = changes(&paused.enter("resume RUN --yes --json").exits(3));
    assert_eq!(nodes_of(&changes, "kubeadm upgrade apply"), [""; 0]);
}

#[test]
fn a_resume_does_not_drain_a_worker_that_a_person_has_upgraded() {
    let paused = Paused::at("1+3@v1.36.8 --fault F23@w2");
    paused.by_hand("w3", &by_hand::change_worker("v1.37.3"));
    paused.enter("runs repair w2 RUN").exits(0);
    let changes = changes(&paused.enter("resume RUN --yes --json").exits(0));
    assert!(!changes.iter().any(|change| change.ends_with(" on w3")), "{changes:#?}");
}

#[test]
fn a_resume_takes_a_new_snapshot_only_if_the_first_one_is_old() {
    for (pause, snapshots) in [("1m", 0), ("25h", 1)] {
        let paused = Paused::at("1+1@v1.36.8 --fault F36@cp1 --accept kubeadm-preflight@cp1 --why test");
        paused.by_hand("w1", &[format!("sleep {pause}")]);
        paused.enter("runs repair cp1 RUN").exits(0);
        let changes = changes(&paused.enter("resume RUN --yes --json").exits(0));
        assert_eq!(nodes_of(&changes, "etcd snapshot").len(), snapshots, "after {pause}: {changes:#?}");
    }
}

#[test]
fn a_run_with_hops_takes_a_setting_and_goes_back_from_its_own_hop() {
    let paused = Paused::at("1+1@v1.34.5 --fault F23@w1");
    let refused = paused.enter("rollback RUN --yes").exits(4).says("std/rollback-worker --set to=v1.34.5");
    assert!(!refused.stderr.contains("to=v1.36"), "{}", refused.stderr);
    paused.enter("runs repair w1 RUN").exits(0);
    paused.enter("resume RUN --set drain_timeout=1h --yes").exits(0);
}

#[test]
fn a_rollback_takes_no_api_server_back_under_a_newer_kubelet() {
    let paused = Paused::at("1+2@v1.36.8 --rollback-window 10m");
    paused.by_hand("w1", &by_hand::change_worker("v1.37.3"));
    let refused = paused.enter("rollback RUN --yes").exits(4).says("the kubelet on w1 is newer");
    let command = refused.stderr.split('`').find(|part| part.starts_with("kup run ")).unwrap();
    paused.kup.enter(&format!("{} --yes", &command["kup ".len()..])).exits(0);
    paused.enter("rollback RUN --yes").exits(0);
}

#[test]
fn a_rollback_without_the_api_warns_that_it_cannot_check_the_skew() {
    let paused = Paused::at("1+1@v1.36.8 --rollback-window 10m");
    let stop = "mv /etc/kubernetes/manifests/kube-apiserver.yaml /root/ && sleep 60";
    paused.by_hand("cp1", &[stop.to_string()]);
    paused.enter("rollback RUN --yes").says("without a version skew check");
}

#[test]
fn a_rollback_fails_if_its_node_stays_broken() {
    let paused = Paused::at("1+3@v1.36.8 --fault F23@w2");
    paused.enter("abort RUN --why enough --yes");
    paused.enter(&format!("{UPGRADE} --sim run:RUN --accept node-not-ready@w2 --why night")).exits(3);

    // The second run has installed nothing, so it has nothing to undo.
    for _ in 0..2 {
        let failed = paused.enter("rollback --node w2 --yes").exits(6).says("w2 is NotReady");
        failed.says("std/rollback-worker --set to=v1.36.8");
    }
}

#[test]
fn a_single_node_gets_its_pods_back_before_the_pause() {
    let paused = Paused::at("1+0@v1.36.8 --fault F23@cp1");
    assert!(paused.status()["cordoned"].as_array().is_none_or(Vec::is_empty), "{}", paused.ran.stderr);
    paused.enter("runs repair cp1 RUN").exits(0);
    let changes = changes(&paused.enter("resume RUN --yes --json").exits(0));
    assert_eq!(nodes_of(&changes, "drain"), ["cp1"]);
}

#[test]
fn the_first_proposal_ends_an_outage() {
    let paused = Paused::at("1+1@v1.36.8 --fault F23@w1");
    assert_eq!(paused.status()["next"][0], format!("kup rollback {} --node w1", paused.run));
}

#[test]
fn a_run_does_not_deny_an_outage_that_it_has_not_caused() {
    let shape = "version = \"v1.36.8\"\ncontrol_plane = 1\npool = [{ name = \"w\", count = 2 }]\n\
                 workload = [{ name = \"huge\", cpu = \"100\" }]\n";
    let ran =
        Kup::new().with("c.toml", shape).run(&format!("{UPGRADE} --sim c.toml --fault F23@w1")).exits(3);
    let ran = ran.says("/huge ").says("not a regression: already degraded before the run\n");
    assert!(!ran.stderr.contains("All workloads are fully available"), "{}", ran.stderr);
}

#[test]
fn no_node_is_drained_if_only_kube_proxy_is_old() {
    let kup = Kup::new();
    let mut lines = by_hand::install("v1.37.3", &["kubeadm"]);
    lines.push("kubeadm upgrade apply v1.37.3 --yes --skip-phases=addon/kube-proxy".to_string());
    lines.extend(by_hand::change_worker("v1.37.3"));
    assert!(by_hand::enter(&kup, "1+1@v1.36.8", "cp1", &lines));
    let cluster = format!("run:{}", run_id(&kup));
    assert!(by_hand::enter(&kup, &cluster, "w1", &by_hand::change_worker("v1.37.3")));

    let changes = changes(&kup.run(&format!("{UPGRADE} --sim {cluster} --json")).exits(0));
    assert_eq!(nodes_of(&changes, "kubeadm upgrade apply"), ["cp1"]);
    assert_eq!(nodes_of(&changes, "drain"), Vec::<&str>::new());
}

#[test]
fn a_worker_that_dies_before_the_window_does_not_cost_it() {
    let shape =
        "version = \"v1.36.8\"\ncontrol_plane = 1\npool = [{ name = \"w\", count = 4 }]\nworkload = []\n";
    let options =
        ["--sim", "c.toml", "--fault", "F56@w2", "--failures", "2", "--window", "Thu 22:00-02:00 UTC"];
    let ran = Kup::new()
        .with("c.toml", shape)
        .run_args(&[&["upgrade", "v1.37.3", "--yes", "--json"], &options[..]].concat())
        .exits(3);
    assert_eq!(nodes_of(&changes(&ran), "restart kubelet"), ["cp1", "w1", "w3", "w4"]);
}

#[test]
fn a_drain_task_that_fails_halfway_does_not_hold_the_next_node() {
    let playbook = r#"playbook "Own drain"
task empty (node: node = here)
  ensures drained(node)
{
  run command "kubectl cordon ${node}" on=local
  run command "own-check ${node}" on=local
  run command "kubectl drain ${node} --ignore-daemonsets" on=local
}
stage workers {
  each node in workers batch=2 {
    empty
    reboot always=true
    run command "kubectl uncordon ${node}" on=local
    uncordon
  }
}
on failure { continue failures=1 }
"#;
    // Each worker has one pod of the workload, and only one of them can be missing.
    let shape = "version = \"v1.36.8\"\ncontrol_plane = 1\npool = [{ name = \"w\", count = 3 }]\n\
                 workload = [{ name = \"web\", replicas = 2 }]\n\
                 answer = [{ line = \"own-check w1\", output = \"no\", code = 1 }]\n";
    let kup = Kup::new().with("own.kup", playbook).with("c.toml", shape);
    let ran = kup.run("run own.kup --sim c.toml --yes --json --accept unjudged-steps --why known").exits(3);
    assert_eq!(nodes_of(&changes(&ran), "reboot"), ["w2", "w3"]);
}
