//! A person downgrades a component during a pause. A resume says so before its question, and reaches its end.

use crate::cli::{changes, nodes_of, run_id};
use crate::support::{Kup, Ran, by_hand};

const UPGRADE: &str = "upgrade v1.37.3 --yes";

/// An extension that asks for an approval after its last node.
const LATE: &str = "at stage validate { before { run command \"true\" on=local { approve \"Go on?\" } } }\n";

/// A simulated run that has paused.
struct Paused {
    kup: Kup,
    run: String,
}

impl Paused {
    fn after(line: &str) -> Paused {
        let kup = Kup::new().with("late.kup", LATE);
        kup.run(line).exits(3);
        Paused { run: run_id(&kup), kup }
    }

    /// Returns an upgrade that has finished w1, and failed on w2, which is repaired.
    fn at_w2(options: &str) -> Paused {
        let paused = Paused::after(&format!("{UPGRADE} --sim 1+2@v1.36.8 {options}"));
        paused.enter("runs repair w2 RUN").exits(0);
        paused
    }

    /// Enters a command in which `RUN` stands for the ID.
    fn enter(&self, line: &str) -> Ran {
        self.kup.run(&line.replace("RUN", &self.run))
    }

    fn by_hand(&self, node: &str, line: &str) {
        assert!(by_hand::enter(&self.kup, &format!("run:{}", self.run), node, &[line.to_string()]));
    }

    fn downgrade_package(&self, node: &str, package: &str) {
        let install = by_hand::install("v1.36.8", &[package]).join(" && ");
        self.by_hand(node, &format!("{install} && systemctl restart kubelet && sleep 90"));
    }

    fn downgrade_pod(&self, name: &str) {
        self.by_hand(
            "cp1",
            &format!("sed -i s/v1.37.3/v1.36.8/g /etc/kubernetes/manifests/{name}.yaml && sleep 90"),
        );
    }
}

#[test]
fn an_old_kubelet_is_upgraded_again_behind_a_load_balancer() {
    let paused =
        Paused::at_w2("--fault F23@w2 --with std/load-balancer --set lb_leave=true --set lb_join=true");
    paused.downgrade_package("w1", "kubelet");
    paused.enter(&format!("{UPGRADE} --sim run:RUN --dry-run")).says("w1 was downgraded to kubelet v1.36.8");

    let changes = changes(&paused.enter("resume RUN --yes --json").exits(0));
    assert_eq!(nodes_of(&changes, "drain"), ["w1"]);
    assert_eq!(changes.iter().filter(|change| *change == "run command").count(), 3, "{changes:#?}");
}

#[test]
fn a_deliberate_downgrade_can_stay() {
    let paused = Paused::at_w2("--fault F23@w2");
    paused.downgrade_package("w1", "kubelet");
    let offer = format!("`kup resume {} --without w1`", paused.run);
    paused.enter(&format!("{UPGRADE} --sim run:RUN --dry-run")).says(&offer).prints("install kubelet");

    let resumed = paused.enter("resume RUN --without w1 --yes --json").exits(0);
    assert!(!changes(&resumed).iter().any(|change| change.ends_with(" on w1")));
    assert!(!resumed.stderr.contains("downgraded"), "{}", resumed.stderr);
}

#[test]
fn an_old_api_server_comes_before_the_kubelet_of_an_open_lane() {
    let paused = Paused::at_w2("--fault F26@w2 --accept disruption-budget@default/stubborn-w2 --why known");
    paused.downgrade_pod("kube-apiserver");
    let resumed =
        paused.enter("resume RUN --yes").exits(0).says("cp1 was downgraded to kube-apiserver v1.36.8");
    assert!(!resumed.stderr.contains("--without cp1"), "{}", resumed.stderr);
}

#[test]
fn a_single_node_gets_each_component_again() {
    let paused = Paused::after(&format!("{UPGRADE} --sim 1+0@v1.36.8 --with late.kup"));
    paused.downgrade_pod("kube-scheduler");
    paused.downgrade_package("cp1", "kubeadm");
    paused.downgrade_package("cp1", "kubelet");
    paused.enter("approve RUN").exits(0).says("kube-scheduler v1.36.8, kubeadm v1.36.8, kubelet v1.36.8");
}

#[test]
fn a_server_and_an_agent_of_k3s_are_upgraded_again() {
    let paused =
        Paused::after("run std/k3s --sim 1+1@v1.34.1+k3s1 --set target=v1.34.2+k3s1 --with late.kup --yes");
    for node in ["w1", "cp1"] {
        let unit = if node == "w1" { "k3s-agent" } else { "k3s" };
        let swap = "mv -f /usr/local/bin/k3s.previous /usr/local/bin/k3s";
        paused.by_hand(node, &format!("{swap} && systemctl restart {unit} && sleep 60"));
    }
    let changes = changes(&paused.enter("approve RUN --json").exits(0));
    assert_eq!(nodes_of(&changes, "k3s restart"), ["cp1", "w1"]);
}

#[test]
fn a_run_without_an_upgrade_for_the_node_names_the_ways_out() {
    let paused = Paused::at_w2("--fault F23@w2");
    paused.enter("abort RUN --why enough --yes");
    paused.enter(&format!("{UPGRADE} --sim run:RUN --with late.kup")).exits(3);
    let run = paused.enter("status --json").json()[0]["run"].as_str().unwrap().to_string();
    let second = Paused { run, kup: paused.kup };

    second.downgrade_package("w1", "kubelet");
    second.enter("approve RUN").exits(3).says("does not upgrade it");
    second.enter("resume RUN --yes").exits(4).says("kup abort");
}

#[test]
fn the_release_of_a_cordon_does_not_leave_its_node_out() {
    let paused = Paused::at_w2("--fault F23@w2");
    paused.enter("abort RUN --why enough --yes");
    let ran = paused
        .enter("run std/node-reboot --set always=true --sim run:RUN --without w2 --yes")
        .says("kup run std/release");
    let is_useless = |line: &str| line.contains("std/release") && line.contains("--without w2");
    assert!(!ran.stderr.lines().any(is_useless), "{}", ran.stderr);
}
