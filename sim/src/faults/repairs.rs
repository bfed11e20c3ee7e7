//! Repairs the faults of a node, as a person does between two commands of kup.

use std::time::Duration;

use serde_json::{Value, json};

use super::setups::{PATCH_FILE, PATCHED_FLAG};
use super::workloads;
use crate::node::kubelet::{self, CERTIFICATE_LIFETIME};
use crate::node::symptoms::{dpkg_lock, new_apiserver, operator_budget, swap};
use crate::node::{self, keyring};
use crate::object;
use crate::world::deletion::{delete_pod, remove_if_free};
use crate::world::files::folder_of;
use crate::world::manifests::manifest_path;
use crate::world::node::{COPIED_KUBELET, CRICTL, OTHER_KUBEADM, UNKNOWN_PLUGIN};
use crate::world::{FaultKind, Node, SharedWorld, UnitState, World, lock};

/// The number of pods for which a kubelet has room by default.
const MAX_PODS: &str = "110";

/// Removes the faults of a node, and starts what is down on it.
pub(crate) fn repair(shared: &SharedWorld, name: &str) {
    {
        let mut world = lock(shared);
        let Some(host) = world.nodes.get_mut(name) else { return };
        let faults = std::mem::take(&mut host.faults);
        world.faults.retain(|fault| fault.node != name);

        for fault in faults {
            undo(&mut world, fault.kind, name);
        }
        node::certificates::repair(&mut world, name);
        world.nodes_changed();
    }
    node::repair(shared, name);
}

/// Undoes the changes of a fault.
#[expect(clippy::too_many_lines, reason = "one arm for each fault")]
fn undo(world: &mut World, kind: FaultKind, name: &str) {
    let now = world.now();
    let node = &mut world.nodes[name];

    match kind {
        FaultKind::DpkgLock => node.files.remove_files(&[&format!("/proc/{}/comm", dpkg_lock::PID)]),
        FaultKind::NewKubelet => install_old_kubelet(world, name),
        FaultKind::OtherKubeadm => node.files.remove_files(&[OTHER_KUBEADM]),
        FaultKind::Corefile => remove_from_map(world, "coredns", "Corefile", UNKNOWN_PLUGIN),
        FaultKind::StaticPodFile => {
            node.files.remove_files(&[&format!("{}.bak", manifest_path("kube-apiserver"))]);
        }
        FaultKind::FullEtcd => {
            if let Some(member) = world.etcd.members.get_mut(name) {
                member.full = false;
            }
        }
        FaultKind::Learner => promote_learner(world, name),
        FaultKind::CopiedKubelet => node.files.remove_files(&[COPIED_KUBELET]),

        FaultKind::Budget => remove_budget(world, &format!("stubborn-{name}")),
        FaultKind::TwoBudgets => {
            remove_budget(world, &format!("guarded-{name}"));
            remove_budget(world, &format!("guarded-{name}-again"));
        }
        FaultKind::OperatorBudget => remove_budget(world, &format!("{}-{name}", operator_budget::APP)),
        FaultKind::LonePod => delete_pod(world, "default", &format!("lone-{name}-0")),
        FaultKind::StuckPod => remove_finalizers(world, &format!("stuck-{name}-0")),
        FaultKind::AttachedVolume => remove(world, "volumeattachments", &format!("csi-attached-{name}-0")),
        FaultKind::FullCluster => make_room(world, name),
        FaultKind::Webhook => remove(world, "validatingwebhookconfigurations", &format!("policy-{name}")),

        FaultKind::ShortCertificates => node.certificates = now + CERTIFICATE_LIFETIME,
        FaultKind::CertificateRequest => remove(world, "certificatesigningrequests", &format!("csr-{name}")),
        FaultKind::GpuDriver => restart_kubelet(world, name),
        FaultKind::PinnedEtcd => {
            remove_from_map(world, "kubeadm-config", "ClusterConfiguration", "imageTag:")
        }
        FaultKind::ApiService => remove(world, "apiservices", "v1beta1.metrics.k8s.io"),
        FaultKind::OtherMachine => {
            node.files.write("/etc/machine-id", format!("{}\n", node.machine_id), 0o444)
        }

        FaultKind::Swap => swap::turn_off(node),
        FaultKind::RemovedGate => {
            remove_from_file(node, "/etc/default/kubelet", "--feature-gates=");
            remove_from_file(node, &manifest_path("kube-apiserver"), "--feature-gates=");
        }
        FaultKind::OldAddon => drop(world.store.remove("deployments", "default", "cert-manager")),
        FaultKind::OldKey => keyring::trust(node, &keyring::current_key()),
        FaultKind::SlowMirror => kill_download(node),
        FaultKind::PatchedFlag => {
            node.files.remove_files(&[PATCH_FILE]);
            // The folder stays, as on a real node. A run may pass it to kubeadm.
            node.files.make_folder(folder_of(PATCH_FILE));
            remove_from_file(node, &manifest_path("kube-apiserver"), PATCHED_FLAG);
        }
        FaultKind::Cordoned => world.cordon(name, false),
        FaultKind::NoCrictl => node.files.write(CRICTL, "", 0o755),
        FaultKind::Renamed => remove(world, "nodes", &format!("old-{name}")),

        FaultKind::ExpiredWebhook => workloads::renew_certificate(world, name),
        FaultKind::DeletedImage => {
            world.withheld_images.remove(&workloads::deleted_image(name));
        }
        FaultKind::Injector => remove(world, "mutatingwebhookconfigurations", &format!("injector-{name}")),
        FaultKind::OperatorCrash => new_apiserver::update_operator(world, name),

        // An old node needs an upgrade, and a removed one does not return.
        FaultKind::OldNode | FaultKind::RemovedNode => {}
        // These end with the fault, or leave only stopped programs.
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
        | FaultKind::MirrorPod
        | FaultKind::NewInstance
        | FaultKind::LostAnswer
        | FaultKind::DeniedEviction
        | FaultKind::PodImage
        | FaultKind::LostHost
        | FaultKind::MissingImage
        | FaultKind::BusyMirror
        | FaultKind::SilentMember
        | FaultKind::SilentNode
        | FaultKind::Firewall
        | FaultKind::BrokenRuntime
        | FaultKind::OpenFiles
        | FaultKind::LostMount
        | FaultKind::FailedService
        | FaultKind::LostApi
        | FaultKind::LostServices
        | FaultKind::WrongInterface
        | FaultKind::IdleScheduler
        | FaultKind::PodSecurity => {}
    }
}

/// Removes an object that has no namespace.
fn remove(world: &mut World, resource: &str, name: &str) {
    world.store.remove(resource, "", name);
}

fn remove_budget(world: &mut World, name: &str) {
    world.store.remove("poddisruptionbudgets", "default", name);
}

fn remove_finalizers(world: &mut World, pod: &str) {
    let changed = world.store.update("pods", "default", pod, |pod| {
        pod["metadata"].as_object_mut().map(|meta| meta.shift_remove("finalizers"));
    });
    if let Some(pod) = changed {
        remove_if_free(world, "pods", &pod);
    }
}

/// Returns a text without the lines that contain `part`.
fn without(text: &str, part: &str) -> String {
    text.split_inclusive('\n').filter(|line| !line.contains(part)).collect()
}

/// Removes lines from a ConfigMap of kube-system.
fn remove_from_map(world: &mut World, name: &str, key: &str, part: &str) {
    world.store.update("configmaps", "kube-system", name, |map| {
        if let Some(text) = map["data"][key].as_str() {
            map["data"][key] = json!(without(text, part));
        }
    });
}

fn remove_from_file(node: &mut Node, path: &str, part: &str) {
    if let Some(text) = node.files.text(path).filter(|text| text.contains(part)) {
        node.files.write(path, without(&text, part), 0o600);
    }
}

/// Takes the kubelet back to the version of kubeadm, which the automatic update has not changed.
fn install_old_kubelet(world: &mut World, name: &str) {
    let node = &mut world.nodes[name];
    let Some(old) = node.packages.version("kubeadm") else { return };
    if node.packages.version("kubelet") <= Some(old) {
        return;
    }

    node.use_repository(old.minor);
    node.packages.installed.insert("kubelet".to_string(), old);
    if node.packages.held.contains("kubeadm") {
        node.packages.held.insert("kubelet".to_string());
    }
    restart_kubelet(world, name);
}

fn restart_kubelet(world: &mut World, name: &str) {
    if world.nodes[name].kubelet_active {
        kubelet::start(world, name);
    }
}

fn promote_learner(world: &mut World, name: &str) {
    let Some(member) = world.etcd.members.get_mut(name) else { return };
    member.learner = false;

    let now = world.clock.stamp();
    let message = "Node is a voting member of the etcd cluster";
    world.store.update("nodes", "", name, |node| {
        let is_shown = |condition: &Value| condition["type"] == "EtcdIsVoter";
        if node["status"]["conditions"].as_array().is_some_and(|all| all.iter().any(is_shown)) {
            object::set_condition(node, ("EtcdIsVoter", "True", "MemberNotLearner", message), &now);
        }
    });
}

/// Gives all other nodes room for more pods.
fn make_room(world: &mut World, except: &str) {
    let others: Vec<String> = world.nodes.keys().filter(|name| *name != except).cloned().collect();
    for name in others {
        world.store.update("nodes", "", &name, |node| {
            for part in ["capacity", "allocatable"] {
                node["status"][part]["pods"] = json!(MAX_PODS);
            }
        });
    }
}

/// Kills the units that still run, so that the lock of the package manager is free.
fn kill_download(node: &mut Node) {
    for unit in node.units.values_mut().filter(|unit| unit.state == UnitState::Running) {
        unit.task.abort();
        unit.state = UnitState::Failed(143);
    }
    node.packages.locked_until = Duration::ZERO;
}
