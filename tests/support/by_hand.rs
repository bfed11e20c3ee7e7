//! The commands of a person on a simulated node. The simulator knows only runs, so these commands are a playbook that lifts all laws.

use super::Kup;

const LAWS: [&str; 7] = [
    "control-plane-first",
    "one-control-plane-at-a-time",
    "no-skew",
    "snapshot-first",
    "drain-first",
    "budget",
    "no-undo",
];

/// Enters commands on a node of a cluster such as `run:ID`. Returns whether all have succeeded. It leaves no run open.
pub(crate) fn enter(kup: &Kup, cluster: &str, node: &str, lines: &[String]) -> bool {
    run(kup, cluster, &format!("each node in nodes where name == \"{node}\" {{\n{}}}", steps(lines, "")))
}

/// Does the same on the machine that runs kup.
pub(crate) fn enter_locally(kup: &Kup, cluster: &str, lines: &[String]) -> bool {
    run(kup, cluster, &steps(lines, " on=local"))
}

fn steps(lines: &[String], options: &str) -> String {
    lines.iter().map(|line| format!("  run command \"{line}\"{options} {{ timeout 100h }}\n")).collect()
}

fn run(kup: &Kup, cluster: &str, stage: &str) -> bool {
    let allowed: String = LAWS.iter().map(|law| format!("  allow {law} \"by hand\"\n")).collect();
    let playbook =
        format!("playbook \"By hand\" {{\n{allowed}}}\nstage hand {{\n{stage}\n}}\non failure {{ abort }}\n");
    std::fs::write(kup.path("hand.kup"), playbook).unwrap();

    let command = format!("run hand.kup --sim {cluster} --yes");
    let mut ran = kup.run(&command);
    if ran.code == 4 {
        ran = kup.run(&format!("{command} --accept unjudged-steps --why known"));
    }
    ran.code == 0
}

/// Returns the commands that install a version such as `v1.37.3` of some packages.
pub(crate) fn install(version: &str, packages: &[&str]) -> Vec<String> {
    let minor = version.rsplit_once('.').unwrap().0;
    let names = packages.join(" ");
    let exact: String = packages.iter().map(|name| format!(" {name}={}-1.1", &version[1..])).collect();
    let others = ["v1.35", "v1.36", "v1.37"].into_iter().filter(|other| *other != minor);
    let mut lines = Vec::from_iter(
        others.map(|other| format!("sed -i s/{other}/{minor}/g /etc/apt/sources.list.d/kubernetes.list")),
    );
    lines.push(format!("apt-get update && apt-mark unhold {names} && apt-get install -y --allow-downgrades{exact} && apt-mark hold {names}"));
    lines
}

/// Returns the commands that give a worker another version.
pub(crate) fn change_worker(version: &str) -> Vec<String> {
    let mut lines = install(version, &["kubeadm", "kubelet", "kubectl"]);
    lines.extend(["systemctl restart kubelet".to_string(), "sleep 20".to_string()]);
    lines
}
