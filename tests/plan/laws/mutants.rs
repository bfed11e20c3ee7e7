//! Makes one mistake in a shipped playbook or in one of its tasks: leaves out a step, swaps two steps or stages, or runs
//! them at the same time. The laws must refuse each of these mutants, unless a table below says why it is safe.

use dsl::program::{Block, Each, Effect, If, Program, StageId, Step, Stmt, TaskBody};

use super::{inventory, judge};
use crate::support::simulation::{Given, shipped};
use crate::support::{playbooks, side_by_side, tier};

/// The playbooks that get other parameters than in their table.
const PARAMETERS: &[(&str, Given)] = &[
    ("certs-renew", &[]),
    ("cilium", CHART),
    ("kubeadm-and-os", WITH_EVERYTHING),
    ("kubeadm-hops", WITH_EVERYTHING),
    ("kubeadm-minor", WITH_EVERYTHING),
    // Without its check, this playbook also upgrades to another minor version.
    ("kubeadm-patch", WITH_EVERYTHING),
    ("os-patch", &[("patch_control_plane", "true")]),
    ("node-maintenance", &[("which", "cp1,cp2,cp3,w1,w2")]),
    ("workers-only", &[("container_runtime", "auto")]),
];

const WITH_EVERYTHING: Given =
    &[("target", "v1.34.2"), ("container_runtime", "auto"), ("etcd_patch", "3.5.32")];

/// The playbooks that get other clusters than in their table, mostly with more nodes.
const SHAPES: &[(&str, &str)] = &[
    ("aks", AKS),
    ("cgroups-v2", CGROUPS_V1),
    ("cilium", MIXED),
    ("containerd", MIXED),
    ("eks", EKS),
    ("gke", GKE),
    ("k3s", "3+3@v1.33.4+k3s1"),
    ("kubeadm-and-os", "3+3@v1.33.4"),
    ("kubeadm-config", MIXED),
    ("kubeadm-hops", "3+3@v1.32.4"),
    ("kubeadm-minor", MIXED),
    ("kubeadm-patch", MIXED),
    ("node-maintenance", "3+2@v1.33.4"),
    ("node-reboot", MIXED),
    ("node-replace", "3+1@v1.33.4"),
    ("os-patch", MIXED),
    ("preflight", MIXED),
    ("rke2", "3+3@v1.33.4+rke2r1"),
    ("rollback-control-plane", UPGRADED),
    ("rollback-worker", UPGRADED),
    ("windows-workers", BEHIND),
    ("workers-only", BEHIND),
];

/// Two workers of each kind, because many mistakes only matter for the second node.
const MIXED: &str = "version = \"v1.33.4\"\ncontrol_plane = 3\n[[pool]]\nname = \"w\"\ncount = 2\n\
    [[pool]]\nname = \"gpu\"\ncount = 2\ngpu = 1\n[[pool]]\nname = \"win\"\ncount = 2\nos = \"windows\"\n";
const CGROUPS_V1: &str =
    "version = \"v1.33.4\"\ncontrol_plane = 3\ncgroup = \"v1\"\n[[pool]]\nname = \"w\"\ncount = 2\n";
const BEHIND: &str = "version = \"v1.34.2\"\ncontrol_plane = 3\n[[pool]]\nname = \"w\"\ncount = 2\nversion = \"v1.33.4\"\n\
    [[pool]]\nname = \"gpu\"\ncount = 2\ngpu = 1\nversion = \"v1.33.4\"\n\
    [[pool]]\nname = \"win\"\ncount = 2\nos = \"windows\"\nversion = \"v1.33.4\"\n";
const UPGRADED: &str = "version = \"v1.34.2\"\nupgraded_from = \"v1.33.4\"\ncontrol_plane = 3\n\
    [[pool]]\nname = \"w\"\ncount = 2\n[[pool]]\nname = \"gpu\"\ncount = 2\ngpu = 1\n";
const EKS: &str = "version = \"v1.33.4\"\ncontrol_plane = 0\nmanaged = \"eks\"\n[[pool]]\nname = \"ai\"\ncount = 1\ngpu = 4\n\
    [[pool]]\nname = \"web\"\ncount = 2\n";
const GKE: &str = "version = \"v1.33.4\"\ncontrol_plane = 0\nmanaged = \"gke\"\n[[pool]]\nname = \"ai\"\ncount = 1\ngpu = 4\n\
    [[pool]]\nname = \"web\"\ncount = 2\n";
const AKS: &str = "version = \"v1.33.4\"\ncontrol_plane = 0\nmanaged = \"aks\"\n[[pool]]\nname = \"ai\"\ncount = 1\ngpu = 4\n\
    [[pool]]\nname = \"web\"\ncount = 2\n";

const CHART: &[(&str, &str)] =
    &[("version", "1.18.2"), ("migration", "a.yaml"), ("takeover", "b.yaml"), ("values", "c.yaml")];

/// Steps that change something but cannot break a law at any place. They and all steps that only read are not mutated.
const HARMLESS: [(&str, &str); 31] = [
    ("apply manifest", "the laws are not about add-ons"),
    ("crio repository", "a repository changes nothing that runs"),
    ("delete node", "the node was drained and reset before"),
    ("download crictl", "a download changes nothing that runs"),
    ("download etcd patch", "a download changes nothing that runs"),
    ("download images", "a download changes nothing that runs"),
    ("download packages", "a download changes nothing that runs"),
    ("download runtime", "a download changes nothing that runs"),
    ("eks upgrade addon", "EKS chooses a release for the version of the cluster"),
    ("eks upgrade other addons", "EKS chooses a release for the version of the cluster"),
    ("k3s download", "a download changes nothing that runs"),
    ("etcd backup", "it changes nothing in the cluster"),
    ("etcd move leader", "each healthy member can lead"),
    ("etcd remove member", "it fails if the other members would lose their quorum"),
    ("helm upgrade", "the laws are not about add-ons"),
    ("install crictl", "crictl only runs when another step calls it"),
    ("install kubeadm", "kubeadm only runs when another step calls it"),
    ("join node", "a new node has no pods"),
    ("mark old workers", "the scheduler may ignore a soft taint"),
    ("record workloads", "it writes a file on this machine"),
    ("package repository", "a repository changes nothing that runs"),
    ("release leftovers", "it only starts programs, and uncordons healthy nodes"),
    ("replace kube-proxy pods", "it only finishes a rollout that a dead node has stopped"),
    ("restore kubelet configuration", "the kubelet reads it at its next restart"),
    ("save workloads", "it writes a file on this machine"),
    ("set cluster version", "only the next upgrade reads it"),
    ("try writes", "it deletes the object that it creates"),
    ("unmark workers", "the scheduler may ignore a soft taint"),
    ("upload cluster configuration", "the nodes only read it in later steps"),
    ("upload kubelet configuration", "the nodes only read it in later steps"),
    ("windows install kubeadm", "kubeadm only runs when another step calls it"),
];

/// The mutants that the laws may accept: a playbook with its stage, or a task; the beginning of the change; and the
/// reason why it is safe.
const SAFE: &[(&str, &str, &str)] = &[
    // Kubelets that keep their version.
    ("downgrade kubelet", "without install kubelet", ONLY_KUBELETS),
    ("downgrade kubelet", "without restart kubelet", ONLY_KUBELETS),
    ("downgrade kubelet", "install kubelet | restart kubelet", ONLY_KUBELETS),
    ("", "without install kubelet", OLD_KUBELET),
    ("", "without restart kubelet", OLD_KUBELET),
    ("", "without replace kubelet", OLD_KUBELET),
    ("", "without upgrade worker", OLD_KUBELET),
    ("", "without upgrade windows worker", OLD_KUBELET),
    ("upgrade windows worker", "without windows upgrade kubelet", OLD_KUBELET),
    ("", "install kubelet | restart kubelet", "the node is drained during both steps"),
    ("rollback-worker", "without downgrade kubelet", "a kubelet can have the version of the control plane"),
    // On a worker, `kubeadm upgrade node` only writes the configuration of the kubelet.
    ("upgrade worker", "without kubeadm upgrade node", CONFIGURATION),
    ("upgrade worker", "kubeadm upgrade node | replace kubelet", CONFIGURATION),
    ("upgrade windows worker", "without kubeadm upgrade node", CONFIGURATION),
    ("upgrade windows worker", "drain | kubeadm upgrade node", CONFIGURATION),
    ("upgrade windows worker", "kubeadm upgrade node | windows upgrade kubelet", CONFIGURATION),
    (
        "",
        "kubeadm upgrade apply | drain",
        "the control plane of a node can be upgraded before or after its drain",
    ),
    (
        "",
        "kubeadm upgrade apply | cordon",
        "the control plane of a node can be upgraded before or after its cordon",
    ),
    ("", "without switch kubelet", OLD_KUBELET),
    // Loops that have no steps on these clusters.
    ("", "without upgrade api servers first", NO_FIRST_PASS),
    ("", "upgrade api servers first | ", NO_FIRST_PASS),
    ("", "install listed etcd patches | upgrade api servers first", NO_FIRST_PASS),
    (
        "kubeadm-hops",
        "upgrade control plane | upgrade workers",
        "the workers of this cluster skip the first hop",
    ),
    // The patch of etcd.
    ("", "install listed etcd patches | upgrade control planes: swapped", UNPATCHED),
    ("", "without patch etcd", UNPATCHED),
    ("", "patch etcd | upgrade control planes: swapped", UNPATCHED),
    ("", "patch etcd | upgrade static pods: swapped", UNPATCHED),
    ("", "patch etcd | upgrade with rollback window: swapped", UNPATCHED),
    ("", "without install listed etcd patches", UNPATCHED),
    // Configuration and certificates.
    ("certs-renew", "without certs renew", "the laws are not about certificates"),
    ("kubeadm-config", "without write static pods", "the old configuration still works"),
    ("kubeadm-config", "without reconfigure kubelet", "the old configuration still works"),
    ("kubeadm-config", "control_plane | kubelets: swapped", "each stage has its own configuration"),
    ("kubeadm-config", "reconfigure kubelet | reconfigure kubelet", CONTROL_PLANE_AND_WORKER),
    ("reconfigure kubelet", "without write kubelet configuration", "the old configuration still works"),
    ("", "without update api servers", STALE_LIST),
    ("update api servers", "without update etcd servers", STALE_LIST),
    ("node-replace", "leave | validate: swapped", STALE_LIST),
    // Self-built clusters.
    ("binaries", "without upgrade controllers", OLD_CONTROLLERS),
    ("upgrade controllers", "restart component | restart component", "both belong to the same node"),
    ("upgrade controllers", "", OLD_CONTROLLERS),
    ("binaries", "without upgrade kubelet", OLD_KUBELET),
    ("binaries", "controllers | control_plane_kubelets: swapped", "both come after the API servers"),
    ("binaries", "control_plane_kubelets | workers", CONTROL_PLANE_AND_WORKER),
    ("upgrade kubelet", "without install binaries", OLD_KUBELET),
    ("upgrade kubelet", "without restart component", "kube-proxy can be older than the API servers"),
    ("upgrade kubelet", "install binaries | restart kubelet", "the node is drained during both steps"),
    ("upgrade kubelet", "restart kubelet | restart component", "the node is drained during both steps"),
    ("upgrade kubelet", "restart component | uncordon", "a restart of kube-proxy ends no pod"),
    // k3s and RKE2.
    ("k3s agents", "without upgrade k3s node", OLD_KUBELET),
    ("k3s servers", "upgrade k3s node | upgrade k3s node", "no worker of this cluster has etcd"),
    ("upgrade k3s node", "without k3s", "all nodes keep their version"),
    ("upgrade k3s node", "k3s install | k3s restart: swapped", "all nodes keep their version"),
    ("rke2 agents", "without upgrade rke2 node", OLD_KUBELET),
    ("rke2 servers", "upgrade rke2 node | upgrade rke2 node", "no worker of this cluster has etcd"),
    ("upgrade rke2 node", "without rke2", "all nodes keep their version"),
    ("upgrade rke2 node", "rke2 install | rke2 restart: swapped", "all nodes keep their version"),
    // Reboots and patches.
    ("", "without reboot", "a node can run without a reboot"),
    ("node-reboot", "control_plane | workers", CONTROL_PLANE_AND_WORKER),
    ("node-maintenance", "without maintain drained", "a node can run without maintenance"),
    ("maintain drained", "without begin maintenance", "the node is still drained, and only misses its test"),
    ("node-maintenance", "control_plane | workers", CONTROL_PLANE_AND_WORKER),
    ("cgroups-v2", "without move to cgroups", OLD_CGROUPS),
    ("cgroups-v2", "workers | control_plane", CONTROL_PLANE_AND_WORKER),
    ("move to cgroups", "without write file", OLD_CGROUPS),
    ("move to cgroups", "without run command", OLD_CGROUPS),
    ("move to cgroups", "write file |", OLD_CGROUPS),
    ("node-replace", "without reset node", "`join node` refuses a host that was not reset"),
    ("os-patch", "without patch os", "the old packages still work"),
    ("os-patch", "control_plane | workers", CONTROL_PLANE_AND_WORKER),
    ("os-patch", "workers | gpu", "each loop has its own workers and its own batch"),
    ("os-patch", "patch os | patch os", "each loop has its own workers and its own batch"),
    ("patch os", "drain | os upgrade", "`os upgrade` can run on a node in service"),
    ("renew node", "drain patiently | os upgrade", "`os upgrade` can run on a node in service"),
    ("renew node", "drain patiently | drain patiently", "only the first one has work"),
    ("kubeadm-and-os", "without renew node", OLD_KUBELET),
    ("kubeadm-and-os workers", "", CONFIGURATION),
    // The way back: first the kubelets, then kube-proxy and the control plane.
    (
        "rollback-control-plane",
        "without restore static pods",
        "the control plane can be newer than the kubelets",
    ),
    (
        "rollback-control-plane backup",
        "without return to service",
        "it only returns what an earlier run has left",
    ),
    ("rollback-control-plane", "backup | kubelets", "only the control plane needs a snapshot"),
    ("rollback-control-plane", "kubelets | kube_proxy", "both come before the control plane"),
    ("rollback-control-plane", "downgrade kubelet | downgrade kubelet", CONTROL_PLANE_AND_WORKER),
    ("etcd-restore", "", "the whole control plane is down on purpose, and each verb checks that it can run"),
    ("etcd-defrag", "without etcd defrag", "a member can keep its free space"),
    ("etcd-defrag", "followers | leader: swapped", "both stages defragment one member after the other"),
    // Containerd, the network, and the key of the Secrets.
    ("containerd", "without upgrade containerd", OLD_CONTAINERD),
    ("containerd", "control_plane | workers", CONTROL_PLANE_AND_WORKER),
    ("upgrade containerd", "without replace containerd", OLD_CONTAINERD),
    ("replace containerd", "without", OLD_CONTAINERD),
    ("replace containerd", "restart runtime | restart kubelet", "the node is drained during both steps"),
    ("", "without upgrade runtime", OLD_CONTAINERD),
    ("upgrade runtime", "without", OLD_CONTAINERD),
    ("", "install runtime | restart runtime", "the node is drained during both steps"),
    ("", "upgrade runtime | install kubelet", "the node is drained during both steps"),
    ("cilium", "", TWO_NETWORKS),
    ("migrate node", "without kubectl", TWO_NETWORKS),
    ("migrate node", "drain | kubectl", TWO_NETWORKS),
    ("migrate node", "kubectl |", TWO_NETWORKS),
    ("kubectl", "without run command", TWO_NETWORKS),
    ("encryption-key", "without rewrite secrets", "only the second round changes the key of the Secrets"),
    ("rewrite secrets", "run command | rewrite encrypted objects", "both write with the same key"),
    ("configure apiservers", "without replace configuration", OLD_KEY),
    ("configure apiservers", "without start static pods", "the next node waits for a healthy control plane"),
    ("replace configuration", "without write file", OLD_KEY),
    // Node groups of providers.
    ("", "without upgrade eks node groups", OLD_KUBELET),
    ("", "without upgrade gke node pools", OLD_KUBELET),
    ("", "without upgrade aks node pools", OLD_KUBELET),
    ("upgrade eks node groups", "without", OLD_KUBELET),
    ("upgrade gke node pools", "without", OLD_KUBELET),
    ("upgrade aks node pools", "without", OLD_KUBELET),
    ("upgrade eks node groups", "eks upgrade node group |", NODE_GROUPS),
    ("upgrade gke node pools", "gke upgrade node pool |", NODE_GROUPS),
    ("upgrade aks node pools", "aks upgrade node pool |", NODE_GROUPS),
];

const STALE_LIST: &str = "an API server with a stale list of members uses those that answer";
const NO_FIRST_PASS: &str = "the first pass has steps only with a rollback window, and for v1.31";
const UNPATCHED: &str = "the laws are not about the releases of etcd";
const OLD_KUBELET: &str = "a kubelet can be older than the API servers";
const OLD_CONTROLLERS: &str = "controllers can be one minor version older than the API servers";
const CONFIGURATION: &str = "on a worker, kubeadm only writes the configuration of the kubelet";
const CONTROL_PLANE_AND_WORKER: &str =
    "a control plane node and a worker can be out of service at the same time";
const ONLY_KUBELETS: &str = "`rollback-worker` keeps the control plane; `rollback-control-plane` is refused";
const OLD_CONTAINERD: &str = "the old release of containerd still works";
const TWO_NETWORKS: &str = "both networks work until a person approves the removal of the old one";
const OLD_CGROUPS: &str = "the node keeps cgroups v1, which still work";
const OLD_KEY: &str = "the old configuration can read all Secrets";
const NODE_GROUPS: &str = "the provider limits how many nodes of each group are out of service";

/// The description of a mistake, and a part of a program with this mistake.
type Mutant<T> = (String, T);

/// Makes mistakes in the blocks of a program.
struct Mutator<'p>(&'p Program);

impl Mutator<'_> {
    /// Returns the name of a step: its verb, and for `install` also the first package.
    fn name(&self, step: &Step) -> String {
        let verb = &self.0.tasks[step.task.0 as usize].name;
        match step.text.strip_prefix("install ") {
            Some(packages) if verb == "install" => {
                format!("install {}", packages.split([',', ' ']).next().unwrap_or_default())
            }
            _ => verb.clone(),
        }
    }

    /// Returns whether a step can break a law.
    fn matters(&self, step: &Step) -> bool {
        let task = &self.0.tasks[step.task.0 as usize];
        match &task.body {
            TaskBody::Steps { body, .. } => self.first(body).is_some(),
            TaskBody::Script(_) => false,
            TaskBody::Native => {
                let name = self.name(step);
                task.header.effect != Effect::Reads && !HARMLESS.iter().any(|(harmless, _)| *harmless == name)
            }
        }
    }

    /// Returns the name of the first step in a block that can break a law.
    fn first(&self, block: &Block) -> Option<String> {
        block.steps().find(|step| self.matters(step)).map(|step| self.name(step))
    }

    /// Returns the mutants of a block and of the blocks in it.
    fn block(&self, block: &Block) -> Vec<Mutant<Block>> {
        let name = |stmt: &Stmt| self.first(&Block(vec![stmt.clone()]));
        let statements = block.0.iter().enumerate();
        let important: Vec<(usize, String)> =
            statements.filter_map(|(i, stmt)| Some((i, name(stmt)?))).collect();
        let mut mutants = Vec::new();
        for (i, name) in &important {
            // A later step would not find the result of this one, so `kup check` refuses this mutant.
            if matches!(&block.0[*i], Stmt::Step(step) if step.result.is_none()) {
                let mut without = block.clone();
                without.0.remove(*i);
                mutants.push((format!("without {name}"), without));
            }
            for (change, stmt) in self.inside(&block.0[*i]) {
                let mut changed = block.clone();
                changed.0[*i] = stmt;
                mutants.push((change, changed));
            }
        }
        for pair in important.windows(2) {
            let [(i, first), (j, second)] = pair else { continue };
            if matches!(&block.0[*i], Stmt::Step(step) if step.result.is_some()) {
                continue;
            }
            let mut swapped = block.clone();
            swapped.0.swap(*i, *j);
            mutants.push((format!("{first} | {second}: swapped"), swapped));
            let mut parallel = block.clone();
            let later = parallel.0.remove(*j);
            let earlier = parallel.0.remove(*i);
            parallel.0.insert(*i, Stmt::Parallel(Block(vec![earlier, later])));
            mutants.push((format!("{first} | {second}: at the same time"), parallel));
        }
        mutants
    }

    /// Returns the mutants of the blocks in a statement.
    fn inside(&self, stmt: &Stmt) -> Vec<Mutant<Stmt>> {
        let of = |block: &Block, put: &dyn Fn(Block) -> Stmt| -> Vec<Mutant<Stmt>> {
            self.block(block).into_iter().map(|(change, block)| (change, put(block))).collect()
        };
        let branches = |choice: &If, put: fn(Box<If>) -> Stmt| {
            let then = of(&choice.then, &|then| put(Box::new(If { then, ..choice.clone() })));
            let other = of(&choice.other, &|other| put(Box::new(If { other, ..choice.clone() })));
            [then, other].concat()
        };
        match stmt {
            Stmt::Step(_) => Vec::new(),
            Stmt::Each(each) => {
                of(&each.body, &|body| Stmt::Each(Box::new(Each { body, ..Each::clone(each) })))
            }
            Stmt::If(choice) => branches(choice, Stmt::If),
            Stmt::When(choice) => branches(choice, Stmt::When),
            Stmt::Parallel(block) => of(block, &Stmt::Parallel),
            Stmt::Sequence(block) => of(block, &Stmt::Sequence),
        }
    }

    /// Passes programs with one mistake to `test`, each with its place and its change. The place is a playbook with its
    /// stage, or a task.
    fn programs(&self, playbook: &str, mut test: impl FnMut(&str, &str, &Program)) {
        for (i, stage) in self.0.stages.iter().enumerate() {
            for (change, body) in self.block(&stage.body) {
                let mut program = self.0.clone();
                program.stages[i].body = body;
                test(&format!("{playbook} {}", stage.name), &change, &program);
            }
        }
        for (i, task) in self.0.tasks.iter().enumerate() {
            let TaskBody::Steps { policy, body, gives, slots } = &task.body else { continue };
            for (change, body) in self.block(body) {
                let policy = policy.clone();
                let gives = gives.clone();
                let slots = *slots;
                let mut program = self.0.clone();
                program.tasks[i].body = TaskBody::Steps { policy, body, gives, slots };
                test(&task.name, &change, &program);
            }
        }
        let stages = self.0.stages.iter().enumerate();
        let important: Vec<usize> =
            stages.filter(|(_, stage)| self.first(&stage.body).is_some()).map(|(i, _)| i).collect();
        for pair in important.windows(2) {
            let (i, j) = (pair[0], pair[1]);
            let names = format!("{} | {}", self.0.stages[i].name, self.0.stages[j].name);
            test(playbook, &format!("{names}: swapped"), &self.swapped(i, j));
            test(playbook, &format!("{names}: at the same time"), &self.parallel(i, j));
        }
    }

    /// Swaps two stages. The order of the stages stays the same.
    fn swapped(&self, i: usize, j: usize) -> Program {
        let mut program = self.0.clone();
        program.stages.swap(i, j);
        program.stages[i].after = self.0.stages[i].after.clone();
        program.stages[j].after = self.0.stages[j].after.clone();
        program
    }

    /// Lets a stage start together with an earlier one. All later stages wait for both.
    fn parallel(&self, i: usize, j: usize) -> Program {
        let mut program = self.0.clone();
        let [earlier, later] = [i, j].map(|stage| StageId(stage as u32));
        for stage in &mut program.stages {
            if stage.after.contains(&later) && !stage.after.contains(&earlier) {
                stage.after.push(earlier);
            }
        }
        program.stages[j].after = self.0.stages[i].after.clone();
        program
    }
}

/// Returns why a mutant is safe, or `None` if the laws must refuse it.
fn reason(place: &str, change: &str) -> Option<&'static str> {
    let moves_clients = ["leave service", "return to service"].iter().any(|step| change.contains(step));
    if moves_clients && change != "without return to service" {
        return Some("the other API servers keep the cluster available, and only some clients notice");
    }
    let fits = |(at, begins, _): &&(&str, &str, &str)| place.starts_with(at) && change.starts_with(begins);
    SAFE.iter().find(fits).map(|(_, _, reason)| *reason)
}

#[test]
fn a_shipped_playbook_with_a_mistake_is_refused() {
    let wrong = side_by_side(&playbooks::jobs_with(PARAMETERS, SHAPES), |job| {
        let program = shipped(job.playbook, "");
        let inventory = inventory(job.shape);
        let original = judge(&program, job.given, &inventory);
        if !original.broken.is_empty() {
            return vec![format!("{} must be accepted: {:?}", job.playbook, original.broken)];
        }
        let mut accepted = Vec::new();
        let mut count = 0_usize;
        Mutator(&program).programs(job.playbook, |place, change, mutant| {
            count += 1;
            if tier::is_quick() && !count.is_multiple_of(7) {
                return;
            }
            let judged = judge(mutant, job.given, &inventory);
            // The plan is the same if this cluster does not need the changed steps.
            let is_accepted = judged.broken.is_empty() && judged.digest != original.digest;
            if is_accepted && reason(place, change).is_none() {
                accepted.push(format!("{}: {place}: {change}", job.playbook));
            }
        });
        accepted
    });
    assert!(wrong.is_empty(), "{} mutants are accepted:\n{}", wrong.len(), wrong.join("\n"));
}
