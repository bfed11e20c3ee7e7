//! Runs with a fault of the fault catalogue. Each must end as the catalogue says, with a message that helps
//! to find the cause.

use serde_json::Value;

use crate::support::{Kup, Ran};

fn struck(fault: &str) -> Ran {
    run(&Kup::new().with_main_job(), fault)
}

fn run(kup: &Kup, fault: &str) -> Ran {
    kup.run(&format!("run up.kup --yes --json --sim --set target=v1.34.2 --fault {fault}"))
}

/// Checks that the run succeeds after it has retried the affected action.
#[track_caller]
fn gets_through(fault: &str, retried: &str) {
    let ran = struck(fault).exits(0);
    let events = ran.json();
    if !retried.is_empty() {
        let again = |e: &Value| e["type"] == "attempt_failed" && e["action"] == retried;
        assert!(events.iter().any(again), "{fault}: `{retried}` must be retried");
    }
    assert_eq!(events.last().unwrap()["outcome"], "done");
}

/// Checks that the run pauses at a step with this reason, and starts nothing afterwards.
#[track_caller]
fn pauses(ran: Ran, action: &str, reason: &str) {
    let ran = ran.exits(3);
    let events = ran.json();
    let failed = events.iter().position(|e| e["type"] == "step_failed").expect("a step fails");
    assert_eq!(events[failed]["action"], action);
    let message = events[failed]["failure"].to_string();
    assert!(message.contains(reason), "`{reason}` is not in {message}");
    assert!(!events[failed..].iter().any(|e| e["type"] == "attempt_started"), "no new step must start");
    assert_eq!(events.last().unwrap()["outcome"], "paused");
    assert!(events.iter().any(|e| e["type"] == "run_paused"));
}

#[test]
fn f02_every_package_command_waits_for_a_held_package_lock() {
    let ran = struck("F02@w1").exits(0);
    let failures: Vec<String> = ran
        .json()
        .iter()
        .filter(|e| e["type"] == "attempt_failed" && e["node"] == "w1")
        .map(|e| format!("{} {}", e["action"], e["failure"]["message"]))
        .collect();
    assert!(!failures.is_empty());
    assert!(failures.iter().all(|text| text.contains("unattended-upgr, process 4242")), "{failures:#?}");
}

/// Checks that the run pauses at a download, before it has changed anything.
#[track_caller]
fn holds_before_the_first_change(fault: &str, action: &str, reason: &str) {
    let ran = struck(fault);
    let changes = ["package repository", "install", "kubeadm upgrade apply", "drain"];
    assert!(!ran.json().iter().any(|e| changes.iter().any(|change| e["action"] == *change)), "{fault}");
    pauses(ran, action, reason);
}

#[test]
fn f61_kup_waits_for_a_mirror_that_is_down_for_some_time() {
    let ran = struck("F61@w1").exits(0).says("risk").says("is temporarily unavailable");
    let failed = |e: &Value| {
        e["type"] == "attempt_failed"
            && e["failure"]["message"].to_string().contains("temporarily unavailable")
    };
    let failures = ran.json().iter().filter(|e| failed(e)).count();
    assert!(failures > 4, "{failures}");
}

#[test]
fn f59_a_missing_image_pauses_the_run_before_the_first_change() {
    holds_before_the_first_change("F59@w2", "download images", "is missing an image");
}

#[test]
fn f60_a_slow_mirror_pauses_the_run_before_the_first_change() {
    holds_before_the_first_change("F60@w1", "download packages", "timed out after 30m");
}

#[test]
fn f03_a_mirror_without_the_version_is_refused_before_the_run() {
    struck("F03@w1").exits(4).says("check packages").says("w1").says("hint");
}

#[test]
fn f10_a_failed_image_pull_is_retried() {
    gets_through("F10@cp2", "download images");
}

#[test]
fn f11_an_upgrade_that_kubeadm_reverted_is_retried_once() {
    for (node, action) in [("cp1", "kubeadm upgrade apply"), ("cp2", "kubeadm upgrade node")] {
        let ran = struck(&format!("F11@{node}")).exits(0);
        let events = ran.json();
        let again = |e: &&Value| e["type"] == "attempt_failed" && e["action"] == action && e["node"] == node;
        let failed: Vec<&Value> = events.iter().filter(again).collect();
        assert_eq!(failed.len(), 1, "{node}");
        assert!(failed[0]["failure"].to_string().contains("restored the old manifests"), "{node}");
    }
}

#[test]
fn f16_a_lost_etcd_quorum_pauses_the_run_before_the_next_control_plane_node() {
    let ran = struck("F16@cp2");
    let events = ran.json();
    let is_download = |e: &Value| e["action"].as_str().is_some_and(|action| action.starts_with("download"));
    let begun = |e: &Value| e["node"] == "cp3" && e["type"] == "attempt_started" && !is_download(e);
    assert!(!events.iter().any(begun));
    assert!(!events.iter().any(|e| e["type"] == "attempt_failed"), "there must be no retry");
    let failed = events.iter().find(|e| e["type"] == "step_failed").expect("a step fails");
    let message = failed["failure"]["message"].as_str().unwrap();
    assert!(!message.contains("exit code"), "{message}");
    assert!(message.contains("the etcd member on cp3 is unreachable"), "the message must name the lost node");
    let hint = failed["failure"]["hint"].as_str().unwrap();
    let replace = "`kup run std/node-replace --set old=cp3 --set gone=true --sim run:";
    assert!(hint.contains(replace), "{hint}");
    pauses(ran, "kubeadm upgrade node", "etcd");
}

#[test]
fn f19_old_data_with_which_the_new_etcd_does_not_start_is_reported() {
    let ran = struck("F19@cp2").prints("https://etcd.io/docs/v3.6/upgrades/upgrade_3_6/");
    pauses(ran, "kubeadm upgrade node", "be available <- etcd still has v2 API data");
}

#[test]
fn f41_a_control_plane_node_that_reboots_is_upgraded_as_soon_as_its_etcd_is_back() {
    for node in ["cp1", "cp2"] {
        struck(&format!("F41@{node}")).exits(0);
    }
}

#[test]
fn f23_a_kubelet_that_does_not_start_is_reported_with_the_unknown_flag() {
    pauses(struck("F23@w1"), "restart kubelet", "unknown flag");
}

#[test]
fn f26_a_disruption_budget_that_blocks_every_drain_is_refused_before_the_run() {
    struck("F26@w1").exits(4).says("stubborn-w1").says("hint");
}

#[test]
fn f26_a_blocked_drain_reports_the_budget_and_uncordons_the_node() {
    let text =
        std::fs::read_to_string(crate::support::repository().join("playbooks/kubeadm-minor.kup")).unwrap();
    let kup =
        Kup::new().with("up.kup", text.replace("check before upgrade to=target", "check listed addons"));
    let ran = run(&kup, "F26@w1 --accept disruption-budget@default/stubborn-w1 --why test");
    let events = ran.json();
    let of_drain: Vec<(&str, u64)> = events
        .iter()
        .filter(|e| e["action"] == "drain" && e["node"] == "w1" && e["type"] != "step_waiting")
        .map(|e| (e["type"].as_str().unwrap(), e["at"].as_u64().unwrap()))
        .collect();
    let (types, times): (Vec<&str>, Vec<u64>) = of_drain.into_iter().unzip();
    let wanted = [
        "attempt_started",
        "work_found",
        "work_began",
        "step_slow",
        "step_failed",
        "undo_started",
        "undo_done",
    ];
    assert_eq!(types, wanted);
    assert_eq!(times[4] - times[0], 15 * 60 * 1000, "the timeout of 15 minutes counts once");
    let waits = |e: &Value| e["type"] == "step_waiting" && e["reason"].to_string().contains("stubborn-w1");
    assert!(events.iter().any(waits), "the drain must report the pod");
    kup.run("status").exits(0).prints("w1 drain failed, undone: timed out after 15m, waiting for");
    pauses(ran, "drain", "stubborn-w1");
}

#[test]
fn f37_kup_waits_for_a_right_that_is_granted_late() {
    gets_through("F37@cp2", "kubeadm upgrade node");
}

#[test]
fn f40_after_a_lost_connection_kup_checks_the_state_of_the_command() {
    gets_through("F40@w1", "download packages");
}

#[test]
fn f41_a_node_that_reboots_during_its_upgrade_is_upgraded() {
    gets_through("F41@w1", "kubeadm upgrade node");
}

#[test]
fn f42_a_run_continues_after_a_crash_of_the_computer_that_runs_kup() {
    let kup = Kup::new().with_main_job();
    run(&kup, "F42@cp1").exits(3).says("the simulated machine running kup crashed (F42)");
    kup.run("resume --yes").exits(0);
}

/// Changes the first worker with a command, and no other node.
const TOUCH: &str = "playbook \"Touch\"\n\nstage touch { run command \"touch /srv/a\" on=first(workers) }\n";

#[test]
fn f42_kup_crashes_at_the_first_change_of_the_node() {
    let kup = Kup::new().with("touch.kup", TOUCH);
    let crashes = |node: &str| {
        let ran = kup.run(&format!("run touch.kup --yes --sim 1+2@v1.33.4 --fault F42@{node}"));
        (ran.code, ran.stderr.contains("crashed (F42)"))
    };
    assert_eq!((crashes("w1"), crashes("w2")), ((3, true), (0, false)));
}

#[test]
fn a_fault_that_does_not_occur_is_reported_with_the_reason() {
    let kup = Kup::new().with("touch.kup", TOUCH);
    let run = "run touch.kup --yes --sim 1+2@v1.33.4 --fault";
    kup.run(&format!("{run} F42@w2 --fault F17@w1 --fault F10@w1 --fault F63@w2"))
        .exits(0)
        .says("warning: fault F42@w2 did not occur: kup ran no command that changes w2\n")
        .says("warning: fault F17@w1 did not occur: w1 is not a control plane node\n")
        .says("warning: fault F10@w1 did not occur (the registry denies kubeadm's image pull twice)\n");
    // F63 exists from the start, and F57 occurs at the first change.
    let ran = kup.run(&format!("{run} F63@w2 --fault F57@w1"));
    assert!(!ran.stderr.contains("did not occur"), "{}", ran.stderr);
}

#[test]
fn f49_an_upgrade_whose_answer_was_lost_is_found_again() {
    for (playbook, shape) in [
        ("eks --set cluster=sim --set target=v1.34", "0+2@v1.33.4-eks"),
        ("aks --set group=rg --set cluster=sim --set target=v1.34.2", "0+2@v1.33.4-aks"),
    ] {
        let ran = Kup::new().run(&format!("run std/{playbook} --sim {shape} --fault F49@w1 --yes --json"));
        let events = ran.exits(0).json();
        let is_lost = |e: &&Value| e.to_string().contains("the provider did not respond");
        assert_eq!(events.iter().filter(is_lost).count(), 1, "{playbook}");
    }
}

/// RKE2 with members of etcd on workers.
const ETCD_WORKERS: &str = "version = \"v1.33.4+rke2r1\"\ncontrol_plane = 3\n[[pool]]\nname = \"etcd\"\ncount = 2\n\
    labels = { \"node-role.kubernetes.io/etcd\" = \"true\" }\n";

#[test]
fn f18_no_host_of_etcd_is_restarted_while_a_member_does_not_vote() {
    const KUBEADM: &str = "3+2@v1.33.4";
    let map = "apiVersion: v1\nkind: ConfigMap\nmetadata: { name: map }\n";
    let kup = Kup::new().with("etcd.toml", ETCD_WORKERS).with("map.yaml", map);
    let cilium =
        "cilium --set version=1.18.2 --set migration=map.yaml --set takeover=map.yaml --set values=map.yaml";
    for (playbook, shape) in [
        ("certs-renew --set left=400d", KUBEADM),
        ("containerd --set release=2.1.4", KUBEADM),
        (cilium, KUBEADM),
        ("node-reboot --set always=true", KUBEADM),
        ("node-reboot --set always=true", "3+1@v1.33.4+k3s1"),
        ("k3s --set target=v1.33.5+k3s1", "3+1@v1.33.4+k3s1"),
        ("os-patch", "etcd.toml"),
    ] {
        let reason = match shape {
            KUBEADM => "etcd member cp2 is still a learner",
            _ => "the etcd member on cp2 is not a voting member",
        };
        let ran = kup.run(&format!("run std/{playbook} --sim {shape} --fault F18@cp2 --yes"));
        ran.exits(4).says(reason).says("nothing was changed");
    }
    assert!(!kup.state().join("runs").exists(), "a refused run must not be stored");
    // A reboot of a worker cannot stop etcd. Only the last check of the whole cluster waits for the member.
    let line = "run std/node-reboot --set always=true --set which=w1 --fault F18@cp2 --yes --sim";
    let ran = kup.run(&format!("{line} {KUBEADM}")).exits(3).prints("w1 done uncordon");
    ran.prints("failed wait healthy cluster")
        .prints("etcd on cp2 is not ready <- etcdserver: rpc not supported for learner");
}

/// A shape with two workers with GPUs and two without.
const GPUS: &str = "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"gpu\"\ncount = 2\ngpu = 4\n[[pool]]\nname = \"w\"\ncount = 2\n";

#[test]
fn f44_a_node_must_offer_its_gpus_again_before_the_next_one_is_drained() {
    let kup = Kup::new().with("gpu.toml", GPUS);
    for run in
        ["workers-only --set target=v1.33.4", "node-reboot --set always=true --set which=gpu1,gpu2,w1,w2"]
    {
        let kup = Kup::new().with("gpu.toml", GPUS.replace("gpu = 4\n", "gpu = 4\nversion = \"v1.32.4\"\n"));
        let ran = kup.run(&format!("run std/{run} --sim gpu.toml --yes --json")).exits(0);
        let events = ran.json();
        let at = |action: &str, node: &str, kind: &str| {
            let is = |e: &Value| e["action"] == action && e["node"] == node && e["type"] == kind;
            events.iter().position(is).unwrap_or_else(|| panic!("{run}: {action} on {node}"))
        };
        assert!(at("wait gpus", "gpu1", "step_done") < at("uncordon", "gpu1", "step_done"), "{run}");
        assert!(at("uncordon", "gpu1", "step_done") < at("drain", "gpu2", "attempt_started"), "{run}");
        assert!(!events.iter().any(|e| e["action"] == "wait gpus" && e["node"] == "w1"), "{run}");
    }
    // F44: without a driver there is no GPU. The run pauses, and does not start with the other GPU node.
    let ran = kup.run("run std/node-reboot --set always=true --sim gpu.toml --fault F44@gpu1 --yes --json");
    assert!(!ran.json().iter().any(|e| e["node"] == "gpu2" && e["type"] == "attempt_started"));
    pauses(ran, "wait gpus", "gpu1 advertises 0 of 4 GPUs");
}

#[test]
fn f53_a_kubelet_that_does_not_start_with_swap_is_reported_with_the_cause() {
    let accepted = struck("F53@w1 --accept swap@w1 --why later");
    pauses(accepted, "restart kubelet", "the kubelet does not start with swap enabled");
}

#[test]
fn f56_a_lost_node_fails_and_the_playbook_decides_about_the_others() {
    // By default, kup starts no further steps.
    let ran = struck("F56@w1").exits(3);
    let failed = ran.json().into_iter().find(|e| e["type"] == "step_failed").expect("a step fails");
    assert!(failed["node"] == "w1" && failed["failure"].to_string().contains("timed out"), "{failed}");
    // A playbook that allows one failure completes all other nodes.
    let book = "playbook \"Touch\"\nstage workers {\n  each node in workers batch=2 {\n    run command \"mkdir /srv/app\" {\n\
                \x20     undo { run command \"rmdir /srv/app\" }\n      retry 2 backoff 1s..5s\n    }\n  }\n}\n\
                on failure { continue failures=1 }\n";
    let kup = Kup::new().with("touch.kup", book);
    let ran = kup.run("run touch.kup --yes --json --sim 1+4@v1.33.4 --fault F56@w2").exits(3);
    let events = ran.json();
    for node in ["w1", "w3", "w4"] {
        assert!(events.iter().any(|e| e["type"] == "step_done" && e["node"] == node), "{node}");
    }
    assert!(!events.iter().any(|e| e["type"] == "step_done" && e["node"] == "w2"));
    kup.run("status").exits(0).prints("`workers/w2` failed, and no other step can start");
    kup.run("why w2").exits(0).prints("w2");
}

#[test]
fn f57_a_node_that_an_autoscaler_removes_is_skipped() {
    let kup = Kup::new().with_main_job();
    let ran = run(&kup, "F57@w1").exits(0);
    kup.run("status").exits(0).prints("\nleft the cluster: w1\n");
    kup.run("why w1").exits(0).prints("w1 has left the cluster\n");
    let events = ran.json();
    assert_eq!(events.last().unwrap()["outcome"], "done");
    let left: Vec<&Value> = events.iter().filter(|e| e["type"] == "step_waived").collect();
    assert!(!left.is_empty() && left.iter().all(|e| e["node"] == "w1" && e["by"] == "kup"), "{left:?}");
    assert!(left.iter().all(|e| e["why"] == "w1 is no longer in the cluster"), "{left:?}");
    let done = |node: &str| {
        events.iter().any(|e| e["action"] == "uncordon" && e["type"] == "step_done" && e["node"] == node)
    };
    assert!(!done("w1") && done("w2") && done("w5"));
}

/// Returns a cluster whose workers are one minor version older than its control plane.
fn old_workers(count: u32) -> String {
    format!(
        "version = \"v1.34.2\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = {count}\nversion = \"v1.33.4\"\n"
    )
}

/// Returns the workers for which an action has succeeded, by name.
fn done_on(ran: &Ran, action: &str) -> Vec<String> {
    let events = ran.json().into_iter().filter(|e| e["type"] == "step_done" && e["action"] == action);
    let mut nodes: Vec<String> = events.map(|e| e["node"].as_str().unwrap().to_string()).collect();
    nodes.retain(|node| node.starts_with('w'));
    nodes.sort();
    nodes
}

#[test]
fn the_neighbors_of_a_failed_worker_are_finished_and_failures_lets_the_others_follow() {
    let kup = || Kup::new().with("c.toml", old_workers(5));
    let line = "run std/workers-only --sim c.toml --set batch=3 --set canary=0 --fault F23@w1 --yes --json";
    let ran = kup().run(line).exits(3);
    assert_eq!(done_on(&ran, "uncordon"), done_on(&ran, "restart kubelet"));
    let opened =
        ran.json().into_iter().filter(|e| e["type"] == "step_done" && e["action"] == "drain").count();
    assert_eq!(done_on(&ran, "uncordon").len(), opened - 1, "only w1 stays cordoned");
    let ran = kup().run(&format!("{line} --set failures=1")).exits(3);
    assert_eq!(done_on(&ran, "uncordon"), ["w2", "w3", "w4", "w5"]);
}

#[test]
fn a_worker_that_is_lost_during_the_downloads_comes_last_if_failures_are_allowed() {
    let line = "run std/kubeadm-minor --set target=v1.34.2 --sim c.toml --set failures=1 --yes --json";
    let kup = || Kup::new().with("c.toml", crate::support::stateless(1, 3));
    let ran = kup().run(&format!("{line} --fault F56@w1")).exits(3);
    assert_eq!(done_on(&ran, "uncordon"), ["w2", "w3"]);
    // Too many workers, a control plane node, and an image that kube-proxy would lack.
    for faults in ["F56@w1 --fault F56@w2", "F56@cp1", "F59@w2"] {
        let ran = kup().run(&format!("{line} --fault {faults}")).exits(3);
        assert!(!ran.json().iter().any(|e| e["action"] == "etcd snapshot"), "{faults}");
    }
}

#[test]
fn a_run_that_stops_does_not_wait_for_drains_that_cannot_succeed() {
    let app = "[[workload]]\nname = \"db\"\nkind = \"StatefulSet\"\nreplicas = 4\none_per_node = true\n\
        [[budget]]\nname = \"db\"\nmax_unavailable = 1\n";
    let kup = Kup::new().with("c.toml", old_workers(4) + app);
    let line = "run std/workers-only --sim c.toml --set batch=3 --set canary=0 --yes --json \
        --fault F23@w1 --fault F23@w2 --fault F23@w3 --fault F23@w4";

    // By default, the other drains wait for room before they cordon their nodes.
    assert_eq!(done_on(&kup.run(line).exits(3), "drain").len(), 1);

    let kup = Kup::new().with("c.toml", old_workers(4) + app);
    let events = kup.run(&format!("{line} --set health=warn")).exits(3).json();
    let failed: Vec<&Value> = events.iter().filter(|e| e["type"] == "step_failed").collect();
    assert_eq!(failed[0]["action"], "restart kubelet");
    assert!(failed[1]["failure"]["message"].to_string().contains("the drain cannot finish"), "{failed:?}");
    let waited = events.last().unwrap()["at"].as_u64().unwrap() - failed[0]["at"].as_u64().unwrap();
    assert!(waited < 3 * 60_000, "{waited}");
}
