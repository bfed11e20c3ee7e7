//! The situation of one seed: a cluster, a shipped playbook and one or two faults.

use fastrand::Rng;

const OLD: &str = "v1.36.8";
const NEW: &str = "v1.37.3";

/// A database that starts slowly, and a web service, both without a budget. Only kup keeps their last pod.
const APPLICATIONS: &str = r#"workload = [
  { name = "db", namespace = "shop", kind = "StatefulSet", replicas = 2, startup = "90s" },
  { name = "web", namespace = "shop", replicas = 3, startup = "10s" },
]
"#;

/// The faults that can stop a run which has begun. Each comes as often as three of the others.
const DURING_A_RUN: [u8; 22] =
    [6, 9, 11, 15, 16, 21, 23, 25, 29, 31, 34, 35, 36, 41, 42, 51, 52, 56, 57, 59, 67, 68];

/// The faults that need a control plane node.
const OF_SERVERS: [u8; 17] = [8, 11, 12, 13, 15, 16, 17, 18, 19, 20, 33, 36, 38, 46, 62, 67, 54];

/// The faults that the operator never meets. F07 needs another upgrade, which no repair can replace. F48 and F49 need a managed
/// cluster. F38 is a matter of time, and not of a step.
const LEFT_OUT: [u8; 4] = [7, 38, 48, 49];

/// The faults that are in the API or affect all nodes. kup names a workload or the cluster for them, or the node that meets them first.
const OF_THE_CLUSTER: [u8; 17] = [9, 17, 20, 26, 27, 28, 29, 30, 31, 32, 33, 34, 35, 45, 47, 51, 55];

/// A fault at its node.
pub(super) struct Fault {
    code: u8,
    pub(super) node: String,
}

pub(super) struct Case {
    /// The content of `shape.toml`.
    pub(super) shape: String,
    /// The playbook with its parameters.
    pub(super) playbook: String,
    pub(super) faults: Vec<Fault>,
    pub(super) servers: Vec<String>,
    pub(super) workers: Vec<String>,
    seed: u64,
}

impl Fault {
    /// Returns whether no single node is to blame for it.
    pub(super) fn is_of_the_cluster(&self) -> bool {
        OF_THE_CLUSTER.contains(&self.code)
    }

    /// Returns whether it breaks another control plane node than its own.
    pub(super) fn hits_another_server(&self) -> bool {
        self.code == 16
    }
}

impl Case {
    pub(super) fn new(seed: u64, dice: &mut Rng) -> Case {
        let servers = if dice.u8(..3) == 0 { 3 } else { 1 };
        let workers = dice.usize(2..=3);

        let upgraded = format!("version = \"{NEW}\"\nupgraded_from = \"{OLD}\"");
        let old = format!("version = \"{OLD}\"");
        let (playbook, version, of_pool) = match dice.u8(..12) {
            0..=4 => (format!("kubeadm-minor --set target={NEW}"), old, String::new()),
            5 => (format!("kubeadm-and-os --set target={NEW}"), old, String::new()),
            6 => (format!("kubeadm-patch --set target={OLD}"), "version = \"v1.36.2\"".into(), String::new()),
            7 => ("workers-only".to_string(), format!("version = \"{NEW}\""), format!(", {old}")),
            8 => (format!("rollback-worker --set to={OLD}"), upgraded, String::new()),
            9 => (format!("rollback-control-plane --set to={OLD}"), upgraded, String::new()),
            10 => ("node-reboot --set always=true".to_string(), old, String::new()),
            _ => ("os-patch".to_string(), old, String::new()),
        };
        let applications = if dice.bool() { APPLICATIONS } else { "" };
        let shape = format!(
            "{version}\ncontrol_plane = {servers}\npool = [{{ name = \"w\", count = {workers}{of_pool} }}]\n{applications}"
        );

        let servers: Vec<String> = (1..=servers).map(|n| format!("cp{n}")).collect();
        let workers: Vec<String> = (1..=workers).map(|n| format!("w{n}")).collect();
        let faults = (0..dice.usize(1..=2)).map(|_| choose_fault(&servers, &workers, dice)).collect();
        Case { shape, playbook, faults, servers, workers, seed }
    }

    /// Returns the command that starts the first run.
    pub(super) fn first_command(&self) -> String {
        let faults: String =
            self.faults.iter().map(|Fault { code, node }| format!(" --fault F{code:02}@{node}")).collect();
        format!("kup run std/{} --sim shape.toml --seed {}{faults}", self.playbook, self.seed % 8)
    }
}

fn choose_fault(servers: &[String], workers: &[String], dice: &mut Rng) -> Fault {
    let all = 1..=sim::faults::FaultKind::all().count() as u8;
    let mut codes: Vec<u8> = all.filter(|code| !LEFT_OUT.contains(code)).collect();
    codes.extend(DURING_A_RUN.repeat(2));
    let code = codes[dice.usize(..codes.len())];

    // An autoscaler removes only workers.
    let is_on_server = OF_SERVERS.contains(&code) || (code != 57 && dice.u8(..3) == 0);
    let nodes = if is_on_server { servers } else { workers };
    Fault { code, node: nodes[dice.usize(..nodes.len())].clone() }
}
