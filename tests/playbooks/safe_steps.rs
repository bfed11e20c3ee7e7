//! Tests of steps that must not harm a cluster: drains, gates, reboots and members of etcd.

use crate::support::{Kup, Ran};

/// Returns a playbook with these steps for each node of a set.
fn each(set: &str, steps: &str) -> String {
    format!("playbook \"Test\"\nstage s {{\neach node in {set} {{\n{steps}\n}}\n}}\n")
}

/// Returns the steps of the events of a type.
fn steps(ran: &Ran, kind: &str) -> Vec<String> {
    let events = ran.json().into_iter().filter(|event| event["type"] == kind);
    events.map(|event| event["step"].as_str().unwrap().to_string()).collect()
}

/// Returns a cluster whose three data nodes each run a pod of three services. These start at different speeds.
fn data_nodes(has_budgets: bool) -> String {
    let mut shape = "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"data\"\ncount = 3\n\
        [[pool]]\nname = \"web\"\ncount = 1\n"
        .to_string();
    for (name, startup) in [("search", 90), ("queue", 110), ("db", 135)] {
        shape += &format!(
            "[[workload]]\nname = \"{name}\"\nkind = \"StatefulSet\"\nreplicas = 3\none_per_node = true\n\
             pools = [\"data\"]\nstartup = \"{startup}s\"\n"
        );
        if has_budgets {
            shape += &format!("[[budget]]\nname = \"{name}\"\nmax_unavailable = 1\n");
        }
    }
    shape
}

#[test]
fn one_of_two_drains_that_wait_for_each_other_gives_way() {
    let kup = Kup::new().with("c.toml", data_nodes(true));
    let run = "run std/kubeadm-minor --set target=v1.34.2 --set batch=2 --set health=warn --sim c.toml --yes --json";

    // Only with some timings, each drain gets a place in a budget that the other one needs.
    let mut gave_way = Vec::new();
    for seed in 0..40 {
        let ran = kup.run(&format!("{run} --seed {seed}")).exits(0);
        assert_eq!(steps(&ran, "step_failed"), [""; 0]);
        gave_way.extend(steps(&ran, "drain_gave_way"));
        if !gave_way.is_empty() {
            break;
        }
    }
    gave_way.dedup();
    assert_eq!(gave_way, ["workers/data3/drain"]);
}

#[test]
fn with_health_warn_a_batch_that_stops_a_workload_must_be_accepted() {
    let kup = |batch: u32, has_budgets| {
        let playbook = each(&format!("workers batch={batch}"), "reboot drained always=true");
        Kup::new().with("c.toml", data_nodes(has_budgets)).with("p.kup", playbook)
    };
    kup(3, false)
        .run("plan p.kup --set health=warn --sim c.toml")
        .exits(4)
        .says("default/db would have 0 of 3 pods, because");
    kup(2, false)
        .run("run p.kup --set health=warn --sim c.toml --yes")
        .exits(4)
        .says("[batch-too-large@default/db]");
    let accept = "--accept batch-too-large@default/db,default/queue,default/search --why test";
    let accepted = kup(2, false).run(&format!("plan p.kup --set health=warn --sim c.toml {accept}")).exits(0);
    assert!(!accepted.all().contains("no check reports it"), "{}", accepted.stderr);
    kup(3, false).run("plan p.kup --sim c.toml").exits(0);
    kup(1, false).run("plan p.kup --set health=warn --sim c.toml").exits(0);
    kup(3, true).run("plan p.kup --set health=warn --sim c.toml").exits(0);
}

#[test]
fn a_gate_stops_the_run_at_the_first_broken_control_plane_node() {
    let manifest = "/etc/kubernetes/manifests/kube-apiserver.yaml";
    let lost = "cp1 has no valid kube-apiserver manifest in /etc/kubernetes/manifests";
    for (change, gate, cause) in [
        (format!("run command \"mv {manifest} /root/\""), "control_plane", lost),
        (format!("write file \"{manifest}\" text=\"kind: Pod\""), "node", lost),
        ("run command \"systemctl stop kubelet\"".to_string(), "control_plane", "kubelet on cp1 is inactive"),
    ] {
        let playbook = each("control_plane", &format!("{change}\nwait healthy {gate} {{ timeout 2m }}"));
        let kup = Kup::new().with("p.kup", playbook);
        let mut line = "run p.kup --sim 3+1@v1.33.4 --yes".to_string();
        // The rehearsal understands this command, so it sees the failure first.
        if change.contains("systemctl") {
            kup.run(&line).exits(4).says(cause);
            line += " --accept rehearsal-failure@wait-healthy --why test";
        }
        let ran = kup.run(&line).exits(3).prints(cause);
        assert!(!ran.stdout.contains(" cp2 begins"), "{}", ran.stdout);
    }
}

#[test]
fn only_a_gate_after_a_command_of_the_user_waits_for_half_a_minute() {
    let playbook = each("nodes", "run command \"touch /srv/a\"\nwait healthy\nwait healthy control_plane");
    let ran = Kup::new().with("p.kup", playbook).run("run p.kup --sim 1+1@v1.33.4 --yes --json").exits(0);
    let events = ran.json();
    let times = |kind: &'static str| {
        let gates =
            events.iter().filter(move |event| event["type"] == kind && event["action"] == "wait healthy");
        gates.map(|event| event["at"].as_u64().unwrap())
    };
    let is_long = times("attempt_started").zip(times("step_done")).map(|(start, end)| end - start >= 30_000);
    assert_eq!(is_long.collect::<Vec<bool>>(), [true, true, false, false]);
}

#[test]
fn a_broken_coredns_stops_the_upgrade_before_the_first_worker() {
    for playbook in ["kubeadm-minor --set target=v1.34.2", "kubeadm-hops --set target=v1.34.2"] {
        let ran = Kup::new().run(&format!("run std/{playbook} --sim 1+2@v1.33.4 --fault F35@w1 --yes"));
        let ran = ran.exits(3).prints("Deployment kube-system/coredns").prints("CrashLoopBackOff");
        assert!(!ran.stdout.contains(" w1 begins drain"), "{}", ran.stdout);
    }
}

#[test]
fn a_run_forgets_the_members_of_etcd_that_it_has_removed() {
    let leave = "wait healthy etcd\ndrain\netcd move leader\netcd remove member\nreset node\ndelete node";
    let playbook = format!(
        "use std/replace, std/etcd\n{}stage look {{ wait healthy control_plane }}\n",
        each("control_plane where name in [\"cp4\", \"cp5\"]", leave)
    );
    let ran = Kup::new().with("p.kup", playbook).run("run p.kup --sim 5+1@v1.33.4 --yes --json").exits(0);
    assert_eq!(crate::cli::nodes_of(&crate::cli::changes(&ran), "etcd remove member"), ["cp4", "cp5"]);
}

#[test]
fn the_forecast_does_not_lower_a_budget_for_nodes_that_do_not_come_back() {
    let kup = |before: &str| {
        let playbook = each("workers where pool == \"data\"", &format!("{before}drain\ndelete node"));
        Kup::new().with("c.toml", data_nodes(true)).with("p.kup", format!("use std/replace\n{playbook}"))
    };
    let replaced = kup("run command \"./add-node.sh\" on=local\n").run("plan p.kup --sim c.toml").exits(0);
    let replaced = replaced.prints("kup assumes that your commands add");
    assert!(!replaced.stdout.contains("blocked"), "{}", replaced.stdout);
    let removed = kup("").run("plan p.kup --sim c.toml").exits(4).says("add nodes that can run these pods");
    for plan in [replaced.stdout, removed.stdout, removed.stderr] {
        assert!(!plan.contains("kubectl patch") && !plan.contains("node is back"), "{plan}");
    }
}

#[test]
fn a_copy_of_a_cluster_keeps_the_operator_of_a_budget() {
    let shape = "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 2\n\
        [[workload]]\nname = \"storage\"\n\
        [[budget]]\nname = \"storage\"\nmin_available = 1\noperator = \"longhorn.io\"\n";
    let kup = Kup::new().with("first.toml", shape);
    let copy = kup.run("capture --sim first.toml").exits(0).prints("operator = \"longhorn.io\"");
    let kup = kup.with("c.toml", copy.stdout);
    let job = "std/node-reboot --set always=true --sim c.toml";
    let plan = kup.run(&format!("plan --steps {job}")).exits(0).prints("Longhorn removes it");
    assert!(!plan.stdout.contains("kubectl patch"), "{}", plan.stdout);
    kup.run(&format!("run {job} --yes")).exits(0);
}
