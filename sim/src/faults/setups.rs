//! The faults that exist from the start, and what each of them changes in the simulated world.

use std::time::Duration;

use serde_json::{Value, json};

use super::{objects, workloads};
use crate::node::keyring;
use crate::node::kubelet_sync::{mirror_pods, node_status};
use crate::node::static_pods::first_static_pods;
use crate::node::symptoms::{dpkg_lock, new_apiserver, operator_budget, swap};
use crate::object::{self, pod};
use crate::release::Release;
use crate::release::removed::{next_gate, next_locked_gate};
use crate::shape::Distribution;
use crate::world::manifests::{manifest, manifest_path};
use crate::world::node::{COPIED_KUBELET, CRICTL, OTHER_KUBEADM, UNKNOWN_PLUGIN};
use crate::world::{FaultKind, Node, World};

/// The disk that F72 loses.
const FSTAB: &str = "/dev/sdb1 /var/lib/containerd xfs defaults 0 2\n";

/// The flag of F62, and the patch that has added it.
pub(super) const PATCHED_FLAG: &str = "--encryption-provider-config=/etc/kubernetes/encryption.yaml";
pub(super) const PATCH_FILE: &str = "/etc/kubernetes/patches/kube-apiserver+json.yaml";

/// Changes a node of the simulated world.
type FaultSetup = fn(&mut World, &str);

/// Returns the change that a fault makes when it is set.
fn setup_of(kind: FaultKind) -> Option<FaultSetup> {
    let setup: FaultSetup = match kind {
        FaultKind::DpkgLock => start_unattended_upgrade,
        FaultKind::NewKubelet => install_newer_kubelet,
        FaultKind::OtherKubeadm => copy_kubeadm,
        FaultKind::OldNode => install_previous_minor,
        FaultKind::Corefile => add_unknown_plugin,
        FaultKind::StaticPodFile => copy_manifest,
        FaultKind::FullEtcd => fill_etcd,
        FaultKind::Learner => make_learner,
        FaultKind::CopiedKubelet => copy_kubelet,

        FaultKind::Budget => add_pod_with_budget,
        FaultKind::TwoBudgets => add_pod_with_two_budgets,
        FaultKind::LonePod => add_lone_pod,
        FaultKind::StuckPod => add_stuck_pod,
        FaultKind::AttachedVolume => add_pod_with_volume,
        FaultKind::FullCluster => fill_other_nodes,
        FaultKind::Webhook => |world, node| drop(world.store.create(objects::webhook(node))),

        FaultKind::ShortCertificates => {
            |world, node| world.nodes[node].certificates = Duration::from_hours(1)
        }
        FaultKind::CertificateRequest => {
            |world, node| drop(world.store.create(objects::certificate_request(node)))
        }
        FaultKind::PinnedEtcd => pin_etcd,
        FaultKind::ApiService => {
            |world, _| drop(world.store.create(objects::api_service(&world.clock.stamp())))
        }
        FaultKind::OtherMachine => change_machine_id,
        FaultKind::DeniedEviction => |world, node| create_pod(world, node, "kafka", &[]),

        FaultKind::Swap => |world, node| swap::turn_on(&mut world.nodes[node]),
        FaultKind::LostMount => |world, node| world.nodes[node].files.write("/etc/fstab", FSTAB, 0o644),
        FaultKind::RemovedGate => |world, node| add_gate(&mut world.nodes[node]),
        FaultKind::OldAddon => |world, _| drop(world.store.create(objects::old_addon())),
        FaultKind::OldKey => |world, node| keyring::trust(&mut world.nodes[node], &keyring::expired_key()),
        FaultKind::PatchedFlag => patch_apiserver,
        FaultKind::Cordoned => |world, node| world.cordon(node, true),
        FaultKind::OperatorBudget => add_pod_with_operator,
        FaultKind::NoCrictl => |world, node| world.nodes[node].files.remove_files(&[CRICTL]),
        FaultKind::Renamed => add_node_with_old_name,

        FaultKind::ExpiredWebhook => workloads::add_expired_webhook,
        FaultKind::DeletedImage => workloads::add_deleted_image,
        FaultKind::Injector => workloads::add_injector,
        FaultKind::LostApi => workloads::add_aggregated_api,
        FaultKind::OperatorCrash => workloads::add_operator,
        FaultKind::PodSecurity => workloads::add_probe_with_host,

        // These occur later, when a tool or a kubelet meets them.
        FaultKind::HeldPackage
        | FaultKind::OldMirror
        | FaultKind::MovedMirror
        | FaultKind::HealthJob
        | FaultKind::ImagePull
        | FaultKind::PodHash
        | FaultKind::ComponentFlag
        | FaultKind::DiskFull
        | FaultKind::SlowMember
        | FaultKind::SecondControlPlane
        | FaultKind::OldStore
        | FaultKind::SlowApi
        | FaultKind::OldConnection
        | FaultKind::OldApi
        | FaultKind::KubeletFlag
        | FaultKind::LostPlugin
        | FaultKind::RemovedApi
        | FaultKind::ProxyGate
        | FaultKind::DnsMemory
        | FaultKind::AdminRights
        | FaultKind::KubeletConfig
        | FaultKind::ClockSkew
        | FaultKind::LostConnection
        | FaultKind::Reboot
        | FaultKind::Crash
        | FaultKind::GpuDriver
        | FaultKind::MirrorPod
        | FaultKind::NewInstance
        | FaultKind::LostAnswer
        | FaultKind::PodImage
        | FaultKind::LostHost
        | FaultKind::RemovedNode
        | FaultKind::MissingImage
        | FaultKind::SlowMirror
        | FaultKind::BusyMirror
        | FaultKind::SilentMember
        | FaultKind::SilentNode
        | FaultKind::Firewall
        | FaultKind::BrokenRuntime
        | FaultKind::OpenFiles
        | FaultKind::FailedService
        | FaultKind::LostServices
        | FaultKind::WrongInterface
        | FaultKind::IdleScheduler => return None,
    };
    Some(setup)
}

/// Makes the changes for a fault at a node.
pub(super) fn set_up(world: &mut World, kind: FaultKind, node: &str) {
    if let Some(set_up) = setup_of(kind) {
        set_up(world, node);
    }
}

/// Returns whether a fault exists from the start, and not only when a tool meets it.
pub(super) fn exists_from_start(kind: FaultKind) -> bool {
    // The unattended upgrade of F02 has a file from the start, but takes its locks later.
    kind != FaultKind::DpkgLock && !new_apiserver::KINDS.contains(&kind) && setup_of(kind).is_some()
}

fn start_unattended_upgrade(world: &mut World, node: &str) {
    let path = format!("/proc/{}/comm", dpkg_lock::PID);
    world.nodes[node].files.write(&path, "unattended-upgr\n", 0o444);
}

fn copy_kubeadm(world: &mut World, node: &str) {
    let node = &mut world.nodes[node];
    if let Some(release) = node.packages.version("kubeadm") {
        node.files.write(OTHER_KUBEADM, format!("v{release}\n"), 0o755);
    }
}

fn add_unknown_plugin(world: &mut World, _node: &str) {
    let plugin = format!("    ready\n    {UNKNOWN_PLUGIN} cluster.local\n");
    replace_in_map(world, "coredns", "Corefile", "    ready\n", &plugin);
}

fn copy_manifest(world: &mut World, node: &str) {
    let files = &mut world.nodes[node].files;
    let path = manifest_path("kube-apiserver");
    if let Some(text) = files.text(&path) {
        files.write(&format!("{path}.bak"), text, 0o600);
    }
}

fn fill_etcd(world: &mut World, node: &str) {
    if let Some(member) = world.etcd.members.get_mut(node) {
        member.full = true;
    }
}

fn make_learner(world: &mut World, node: &str) {
    // The only member always votes.
    let has_others = world.etcd.members.len() > 1;
    if let Some(member) = world.etcd.members.get_mut(node).filter(|_| has_others) {
        member.learner = true;
        show_learner(world, node);
    }
    // A learner cannot lead, so this elects another leader.
    world.etcd.set_running(node, true);
}

fn copy_kubelet(world: &mut World, node: &str) {
    let node = &mut world.nodes[node];
    node.files.write(COPIED_KUBELET, format!("{}\n", node.kubelet_running), 0o755);
}

fn add_pod_with_budget(world: &mut World, node: &str) {
    create_pod(world, node, "stubborn", &[]);
    let name = format!("stubborn-{node}");
    world.store.create(objects::budget(&name, &name));
}

fn add_pod_with_two_budgets(world: &mut World, node: &str) {
    create_pod(world, node, "guarded", &[]);
    let name = format!("guarded-{node}");
    world.store.create(objects::budget(&name, &name));
    world.store.create(objects::budget(&format!("{name}-again"), &name));
}

fn add_lone_pod(world: &mut World, node: &str) {
    create_pod(world, node, "lone", &[json!({"name": "data", "emptyDir": {}})]);
    world.store.remove("statefulsets", "default", &format!("lone-{node}"));
    world.store.update("pods", "default", &format!("lone-{node}-0"), |pod| {
        pod["metadata"].as_object_mut().map(|meta| meta.shift_remove("ownerReferences"));
    });
}

fn add_stuck_pod(world: &mut World, node: &str) {
    create_pod(world, node, "stuck", &[]);
    world.store.update("pods", "default", &format!("stuck-{node}-0"), |pod| {
        pod["metadata"]["finalizers"] = json!(["example.com/backup"]);
    });
}

fn add_pod_with_volume(world: &mut World, node: &str) {
    let volume = json!({"name": "data", "persistentVolumeClaim": {"claimName": format!("attached-{node}")}});
    create_pod(world, node, "attached", &[volume]);
    world.store.create(objects::volume_claim(node));
    world.store.create(objects::volume(node));
    world.store.create(objects::volume_attachment(node));
}

fn pin_etcd(world: &mut World, _node: &str) {
    let tag = Release::parse_or_default(&world.shape.version).etcd();
    let pinned = format!("  local:\n    imageTag: {tag}\n");
    replace_in_map(world, "kubeadm-config", "ClusterConfiguration", "  local:\n", &pinned);
}

fn change_machine_id(world: &mut World, node: &str) {
    let node = &mut world.nodes[node];
    let other: String = node.machine_id.chars().rev().collect();
    node.files.write("/etc/machine-id", format!("{other}\n"), 0o444);
}

fn patch_apiserver(world: &mut World, node: &str) {
    let patch = format!("- op: add\n  path: /spec/containers/0/command/-\n  value: {PATCHED_FLAG}\n");
    let node = &mut world.nodes[node];
    node.files.write(PATCH_FILE, patch, 0o600);
    add_flag(node, PATCHED_FLAG);
}

fn add_pod_with_operator(world: &mut World, node: &str) {
    create_pod(world, node, operator_budget::APP, &[]);
    world.store.create(objects::operator_budget(&format!("{}-{node}", operator_budget::APP)));
}

fn add_node_with_old_name(world: &mut World, node: &str) {
    let Some(mut old) = world.store.get("nodes", "", node).map(|node| (**node).clone()) else { return };
    old["metadata"]["name"] = json!(format!("old-{node}"));
    old["metadata"]["uid"] = Value::Null;
    let message = "Kubelet stopped posting node status.";
    let now = world.clock.stamp();
    object::set_condition(&mut old, ("Ready", "Unknown", "NodeStatusUnknown", message), &now);
    node_status::set_unreachable(&mut old, true);
    world.store.insert("nodes", old);
}

/// Shows a learner in the condition that k3s and RKE2 set on its node (k3s: pkg/etcd/etcd.go).
fn show_learner(world: &mut World, name: &str) {
    let message = "Node has not been promoted to voting member of the etcd cluster";
    let now = world.clock.stamp();
    world.store.update("nodes", "", name, |node| {
        if object::condition(node, "EtcdIsVoter") {
            object::set_condition(node, ("EtcdIsVoter", "False", "MemberIsLearner", message), &now);
        }
    });
}

/// Creates the pod `APP-NODE-0` on a node, with its controller.
fn create_pod(world: &mut World, node: &str, app: &str, volumes: &[Value]) {
    let name = format!("{app}-{node}");
    let controller = world.store.create(objects::stateful_set(app, &name, volumes));
    let owner = controller.as_deref().map_or("", object::uid);
    world.store.create(objects::running_pod(app, &name, volumes, node, owner, &world.clock.stamp()));
}

/// Replaces a text in a ConfigMap of kube-system, but only once.
fn replace_in_map(world: &mut World, name: &str, key: &str, from: &str, to: &str) {
    world.store.update("configmaps", "kube-system", name, |map| {
        if let Some(text) = map["data"][key].as_str().filter(|text| !text.contains(to)) {
            map["data"][key] = json!(text.replacen(from, to, 1));
        }
    });
}

/// Adds a flag to the manifest of the apiserver. The running apiserver already has it.
fn add_flag(node: &mut Node, flag: &str) {
    let path = manifest_path("kube-apiserver");
    if let Some(text) = node.files.text(&path) {
        node.files.write(&path, text.replacen("    image:", &format!("    - {flag}\n    image:"), 1), 0o600);
    }
}

/// Installs and starts the kubelet of the next minor version.
fn install_newer_kubelet(world: &mut World, name: &str) {
    let node = &mut world.nodes[name];
    let Some(old) = node.packages.version("kubelet") else { return };
    let Some(new) = Release::all_of(old.minor + 1).into_iter().next() else { return };
    node.use_repository(new.minor);
    node.packages.held.remove("kubelet");
    node.packages.installed.insert("kubelet".to_string(), new);
    node_status::set_version(world, name, &format!("v{new}"));
    node_status::begin(world);
}

/// Returns a node to the previous minor version, except for its member of etcd.
fn install_previous_minor(world: &mut World, name: &str) {
    let node = &mut world.nodes[name];
    let is_kubeadm = node.distribution() == Distribution::Kubeadm && world.managed.is_none();
    let Some(new) = node.packages.version("kubelet").filter(|_| is_kubeadm) else { return };
    let Some(old) = Release::all_of(new.minor.saturating_sub(1)).into_iter().next() else { return };
    node.use_repository(old.minor);
    node.packages.installed.values_mut().for_each(|release| *release = old);
    let pods = if node.control_plane { first_static_pods(node, old) } else { Vec::new() };
    let now = world.clock.stamp();
    for (key, process) in pods.into_iter().filter(|((_, component), _)| component != "etcd") {
        let text = manifest(&world.nodes[name], &key.1, &process.image, "");
        world.nodes[name].files.write(&manifest_path(&key.1), text, 0o600);
        let mut mirror = mirror_pods::mirror_pod(world, name, &key.1, &process);
        pod::set_ready(&mut mirror, &now, 0);
        world.store.remove("pods", "kube-system", object::name(&mirror));
        world.store.insert("pods", mirror);
        world.static_pods.insert(key, process);
    }
    node_status::set_version(world, name, &format!("v{old}"));
    node_status::begin(world);
}

/// Leaves no room for another pod on all nodes except one.
fn fill_other_nodes(world: &mut World, except: &str) {
    let others: Vec<String> = world.nodes.keys().filter(|name| *name != except).cloned().collect();
    for name in others {
        let pods = json!(world.store.count_on(&name).to_string());
        world.store.update("nodes", "", &name, |node| {
            for part in ["capacity", "allocatable"] {
                node["status"][part]["pods"] = pods.clone();
            }
        });
    }
}

/// Adds a removed feature gate to the manifest of the apiserver. The kubelet of a worker gets the other value of a locked one.
fn add_gate(node: &mut Node) {
    let minor = node.kubelet_minor().map_or(0, u32::from);
    if !node.control_plane {
        if let Some((gate, locked)) = next_locked_gate(minor) {
            let value = !locked;
            let flags = format!("KUBELET_EXTRA_ARGS=--feature-gates={gate}={value}\n");
            node.files.write("/etc/default/kubelet", flags, 0o644);
        }
    } else if let Some(gate) = next_gate(minor) {
        add_flag(node, &format!("--feature-gates={gate}=true"));
    }
}
