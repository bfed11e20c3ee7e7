//! The situation of one seed: a cluster, a shipped playbook and one or two faults.

use fastrand::Rng;

pub(super) const OLD: &str = "v1.36.8";
pub(super) const NEW: &str = "v1.37.3";

/// A database that starts slowly, and a web service, both without a budget. Only kup keeps their last pod.
const WORKLOADS: &str = r#"workload = [
  { name = "db", namespace = "shop", kind = "StatefulSet", replicas = 2, startup = "90s" },
  { name = "web", namespace = "shop", replicas = 3, startup = "10s" },
]
"#;

/// The same, and a single pod for `surge`.
const WITH_A_SINGLE_POD: &str = r#"workload = [
  { name = "db", namespace = "shop", kind = "StatefulSet", replicas = 2, startup = "90s" },
  { name = "wiki", namespace = "shop", replicas = 1, startup = "30s" },
]
"#;

/// The options that a forgetful operator can have at the start, or add later.
pub(super) const OPTIONS: [&str; 2] =
    ["--with std/load-balancer --set 'lb_leave=lbctl disable' --set 'lb_join=lbctl enable'", "--without w3"];

/// The faults of a bad night. Each stops an upgrade after its point of no return.
const OF_A_BAD_NIGHT: [u8; 10] = [23, 23, 23, 25, 29, 52, 52, 52, 56, 68];

/// The faults of a tired night. Each can hit a cluster of one node.
const OF_A_TIRED_NIGHT: [u8; 8] = [6, 21, 23, 23, 23, 36, 52, 69];

/// The faults that can stop a run which has begun. Each comes as often as three of the others.
const DURING_A_RUN: [u8; 22] =
    [6, 9, 11, 15, 16, 21, 23, 25, 29, 31, 34, 35, 36, 41, 42, 51, 52, 56, 57, 59, 67, 68];

/// The faults that need a control plane node.
const OF_SERVERS: [u8; 17] = [8, 11, 12, 13, 15, 16, 17, 18, 19, 20, 33, 36, 38, 46, 62, 67, 54];

/// The faults that the operator never meets. F07 needs another upgrade, which no repair can replace. F48 and F49 need a managed
/// cluster. F38 is a matter of time, and not of a step.
const EXCLUDED: [u8; 4] = [7, 38, 48, 49];

/// The faults that are in the API or affect all nodes. kup names a workload or the cluster for them, or the node that meets them first.
const OF_THE_CLUSTER: [u8; 17] = [9, 17, 20, 26, 27, 28, 29, 30, 31, 32, 33, 34, 35, 45, 47, 51, 55];

/// A fault at its node.
pub(super) struct Fault {
    code: u8,
    pub(super) node: String,
}

/// The kinds of cases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Night {
    /// Any playbook meets any fault. Most runs stop only once.
    Usual,
    /// An upgrade breaks a node, kup is often killed, and the operator is impatient.
    Bad,
    /// An upgrade of any kind and size stops. The operator is tired: it repeats its command, works by hand, and does not always repair.
    Tired,
    /// A run has options that protect the cluster. The operator repeats its command, but never with the same options.
    Forgetful,
}

/// The version that the kubelets of some nodes have after a run.
pub(super) struct Goal {
    pub(super) version: String,
    pub(super) nodes: Vec<String>,
}

pub(super) struct Case {
    pub(super) night: Night,
    /// The content of `shape.toml`.
    pub(super) shape: String,
    /// The playbook with its parameters.
    pub(super) playbook: String,
    /// The options of the first command that the operator can forget.
    pub(super) options: Vec<String>,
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

    /// Returns whether only a kubelet of another version meets it.
    pub(super) fn spares_the_old_kubelet(&self) -> bool {
        self.code == 23
    }

    /// Returns whether it breaks another control plane node than its own.
    pub(super) fn hits_another_server(&self) -> bool {
        self.code == 16
    }
}

impl Case {
    pub(super) fn new(night: Night, seed: u64, dice: &mut Rng) -> Case {
        match night {
            Night::Usual => Case::usual(seed, dice),
            Night::Bad => Case::bad(seed, dice),
            Night::Tired => Case::tired(seed, dice),
            Night::Forgetful => Case::forgetful(seed, dice),
        }
    }

    fn usual(seed: u64, dice: &mut Rng) -> Case {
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
        let workloads = if dice.bool() { WORKLOADS } else { "" };
        let shape = format!(
            "{version}\ncontrol_plane = {servers}\npool = [{{ name = \"w\", count = {workers}{of_pool} }}]\n{workloads}"
        );

        let servers = names("cp", servers);
        let workers = names("w", workers);
        let faults = (0..dice.usize(1..=2)).map(|_| choose_fault(&servers, &workers, dice)).collect();
        Case { night: Night::Usual, shape, playbook, options: vec![], faults, servers, workers, seed }
    }

    fn bad(seed: u64, dice: &mut Rng) -> Case {
        let servers = names("cp", if dice.u8(..4) == 0 { 3 } else { 1 });
        let workers = names("w", dice.usize(2..=3));
        let playbook = format!("kubeadm-minor --set target={NEW} --set surge=true");
        let shape = format!(
            "version = \"{OLD}\"\ncontrol_plane = {}\npool = [{{ name = \"w\", count = {} }}]\n{WITH_A_SINGLE_POD}",
            servers.len(),
            workers.len()
        );

        let code = OF_A_BAD_NIGHT[dice.usize(..OF_A_BAD_NIGHT.len())];
        let nodes = if servers.len() > 1 && code != 29 && dice.bool() { &servers } else { &workers };
        let faults = vec![Fault { code, node: nodes[dice.usize(..nodes.len())].clone() }];
        Case { night: Night::Bad, shape, playbook, options: vec![], faults, servers, workers, seed }
    }

    fn tired(seed: u64, dice: &mut Rng) -> Case {
        let (servers, workers) =
            [(1, 0), (1, 0), (1, 1), (1, 1), (1, 2), (1, 2), (1, 2), (3, 1)][dice.usize(..8)];
        let (version, playbook, setting, of_shape) = match dice.u8(..8) {
            0 => ("v1.35.12", "kubeadm-hops", "", ""),
            1 => (OLD, "kubeadm-minor", " --set rollback_window=10m", ""),
            2 => (OLD, "kubeadm-minor", " --set container_runtime=auto", "containerd = \"2.1.4\"\n"),
            3 => (OLD, "kubeadm-minor", " --set etcd_patch=3.6.11", ""),
            _ => (OLD, "kubeadm-minor", "", ""),
        };
        let playbook = format!("{playbook} --set target={NEW}{setting}");
        let pool = if workers > 0 { format!("{{ name = \"w\", count = {workers} }}") } else { String::new() };
        let shape = format!(
            "version = \"{version}\"\ncontrol_plane = {servers}\n{of_shape}pool = [{pool}]\n\
             workload = [{{ name = \"web\", namespace = \"shop\", replicas = 1, startup = \"10s\" }}]\n"
        );

        let (servers, workers) = (names("cp", servers), names("w", workers));
        let code = OF_A_TIRED_NIGHT[dice.usize(..OF_A_TIRED_NIGHT.len())];
        let is_on_server = workers.is_empty() || OF_SERVERS.contains(&code) || dice.u8(..3) == 0;
        let nodes = if is_on_server { &servers } else { &workers };
        let faults = vec![Fault { code, node: nodes[dice.usize(..nodes.len())].clone() }];
        Case { night: Night::Tired, shape, playbook, options: vec![], faults, servers, workers, seed }
    }

    fn forgetful(seed: u64, dice: &mut Rng) -> Case {
        let upgrade = format!("kubeadm-minor --set target={NEW}");
        let (playbook, approval, code) = match dice.u8(..4) {
            0 => ("node-reboot --set always=true".to_string(), None, 69),
            1 => (upgrade, Some("--set rollback_window=10m"), 23),
            2 => (upgrade, Some("--set canary_question=Healthy"), 23),
            _ => (upgrade, None, 23),
        };
        let chosen = OPTIONS.into_iter().chain(["--set job_wait=2h"]).filter(|_| dice.bool());
        let options = chosen.chain(approval).map(str::to_string).collect();
        let shape = format!(
            "version = \"{OLD}\"\ncontrol_plane = 1\npool = [{{ name = \"w\", count = 3 }}]\n\
             workload = [{{ name = \"web\", namespace = \"shop\", replicas = 3, startup = \"10s\" }}]\n"
        );

        let (servers, workers) = (names("cp", 1), names("w", 3));
        let faults = vec![Fault { code, node: workers[dice.usize(..2)].clone() }];
        Case { night: Night::Forgetful, shape, playbook, options, faults, servers, workers, seed }
    }

    /// Returns all nodes.
    pub(super) fn nodes(&self) -> impl Iterator<Item = &String> {
        self.servers.iter().chain(&self.workers)
    }

    /// Returns whether more than one node may run a pod, which is `NAMESPACE/NAME`. Only CoreDNS runs beside workers on a server.
    pub(super) fn has_second_node_for(&self, pod: &str) -> bool {
        let uses_servers = pod.starts_with("kube-system/") || self.workers.is_empty();
        if uses_servers { self.nodes().count() > 1 } else { self.workers.len() > 1 }
    }

    /// Returns what the command of a new run asks for, if it changes versions.
    pub(super) fn goal(&self, command: &str) -> Option<Goal> {
        let words: Vec<&str> = command.split(' ').collect();
        let is_for_workers = matches!(words[2], "std/workers-only" | "std/rollback-worker");
        let named = words.iter().find_map(|word| word.strip_prefix("target=").or(word.strip_prefix("to=")));
        let version = named.or(is_for_workers.then_some(NEW))?.to_string();

        let mut nodes = if is_for_workers { self.workers.clone() } else { self.nodes().cloned().collect() };
        let chosen = words.windows(2).filter(|pair| pair[0] == "--only");
        let mut chosen: Vec<&str> = chosen.flat_map(|pair| pair[1].split(',')).collect();
        chosen.extend(words.iter().filter_map(|word| word.strip_prefix("which=")));
        nodes.retain(|node| chosen.is_empty() || chosen.contains(&node.as_str()));
        Some(Goal { version, nodes })
    }

    /// Returns the command that starts the first run.
    pub(super) fn first_command(&self) -> String {
        let faults: String =
            self.faults.iter().map(|Fault { code, node }| format!(" --fault F{code:02}@{node}")).collect();
        let options: String = self.options.iter().map(|option| format!(" {option}")).collect();
        format!("kup run std/{}{options} --sim shape.toml --seed {}{faults}", self.playbook, self.seed % 8)
    }
}

fn names(prefix: &str, count: usize) -> Vec<String> {
    (1..=count).map(|number| format!("{prefix}{number}")).collect()
}

fn choose_fault(servers: &[String], workers: &[String], dice: &mut Rng) -> Fault {
    let all = 1..=sim::faults::FaultKind::seeded().count() as u8;
    let mut codes: Vec<u8> = all.filter(|code| !EXCLUDED.contains(code)).collect();
    codes.extend(DURING_A_RUN.repeat(2));
    let code = codes[dice.usize(..codes.len())];

    // An autoscaler removes only workers.
    let is_on_server = OF_SERVERS.contains(&code) || (code != 57 && dice.u8(..3) == 0);
    let nodes = if is_on_server { servers } else { workers };
    Fault { code, node: nodes[dice.usize(..nodes.len())].clone() }
}
