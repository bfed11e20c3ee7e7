//! The phase that replaces the static pods of a control plane one after the other, etcd first (kubeadm's
//! staticpods.go). It has its own rollback.

use std::time::Duration;

use runtime::port::Output;
use serde_json::Value;

use super::facts::{FACTS, RestartTiming};
use super::init::{cluster_configuration, new_manifest};
use super::{KubeadmRun, fail_in_phase, messages, only_server};
use crate::clock;
use crate::node::process::Killed;
use crate::node::{power, static_pods};
use crate::release::Release;
use crate::world::manifests::manifest_path;
use crate::world::{FaultKind, World, emulation};

const PHASE: &str = "control-plane";

/// How long kubeadm waits for a static pod (`upgradeManifests`), and how often it checks it.
const TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// How many seconds the etcd member of fault F15 does not answer.
const SLOW_MEMBER: u64 = 100;

/// The error if the members of etcd do not become healthy.
pub(super) const UNAVAILABLE: &str = "timeout waiting for etcd cluster to be available";

/// The state of the phase.
struct ControlPlanePhase<'p, 'r> {
    run: &'p mut KubeadmRun<'r>,
    /// The ClusterConfiguration at the start. kubeadm reads it once.
    configuration: Value,
    /// The time of the start, in the names of the backup folders.
    stamp: String,
    /// The components whose manifests were replaced.
    replaced: Vec<&'static str>,
}

/// Runs the phase.
pub(super) async fn upgrade(run: &mut KubeadmRun<'_>, to: Release) -> Result<(), Output> {
    let process = run.process;
    let stamp = clock::stamp(process.now()).replace(['T', ':'], "-").replace('Z', "");
    run.say(messages::writing_manifests(process.on(|n| n.random.below(1 << 31))));
    process.on(|n| n.files.make_folder(&format!("/etc/kubernetes/tmp/kubeadm-backup-manifests-{stamp}")));
    let configuration = process.world(|w| cluster_configuration(w));
    let mut phase = ControlPlanePhase { run, configuration, stamp, replaced: Vec::new() };
    let keeps_etcd = phase.keeps_etcd();
    // kubeadm does not upgrade an external etcd.
    for component in process.on(|n| n.components()).filter(|component| !keeps_etcd || *component != "etcd") {
        if let Some(endpoint) = phase.stopped_member().filter(|_| component == "etcd") {
            return Err(fail_in_phase(PHASE, messages::etcd_unreachable(&endpoint)));
        }
        if component == "etcd"
            && let Some((desired, installed)) = phase.newer_etcd(to)
        {
            phase.run.say(messages::etcd_is_newer(&desired, &installed));
            continue;
        }
        if phase.replace_manifest(component, to).await? {
            phase.wait_for_restart(component, to).await?;
            if component == "etcd" {
                phase.wait_for_etcd().await?;
            }
            power::maybe_reboot(process)?;
        }
    }
    phase.run.say(messages::INSTANCE_UPGRADED);
    Ok(())
}

impl ControlPlanePhase<'_, '_> {
    fn keeps_etcd(&self) -> bool {
        self.run.args.value(&["--etcd-upgrade"]) == Some("false")
    }

    /// Returns whether this command leaves an old etcd to the next one. An upgrade that emulates the old version keeps it.
    fn is_etcd_next(&self, to: Release) -> bool {
        let manifest = |component| self.run.process.on(|n| n.files.text(&manifest_path(component)));
        let is_old = manifest("etcd").is_some_and(|text| !text.contains(&format!(":{}", to.etcd())));
        let emulates = manifest("kube-apiserver").is_some_and(|text| emulation::of_manifest(&text).is_some());
        self.keeps_etcd() && is_old && !emulates && self.newer_etcd(to).is_none()
    }

    /// Returns the tags that kubeadm wants and that the member has, if the second one is newer. kubeadm never downgrades etcd.
    fn newer_etcd(&self, to: Release) -> Option<(String, String)> {
        let manifest = self.run.process.on(|n| n.files.text(&manifest_path("etcd")))?;
        let installed = static_pods::image_in(&manifest)?.rsplit(':').next()?;
        let desired = self.configuration["etcd"]["local"]["imageTag"].as_str().unwrap_or(to.etcd());

        let numbers = |tag: &str| -> Vec<u32> {
            tag.trim_start_matches('v').split(['.', '-']).map_while(|part| part.parse().ok()).collect()
        };
        (numbers(desired) < numbers(installed)).then(|| (desired.to_string(), installed.to_string()))
    }

    fn backup_path(&self, component: &str) -> String {
        format!("/etc/kubernetes/tmp/kubeadm-backup-manifests-{}/{component}.yaml", self.stamp)
    }

    /// Returns the URL of the first etcd member that does not respond.
    fn stopped_member(&self) -> Option<String> {
        self.run.process.world(|w| w.etcd.members.values().find(|m| !m.up).map(|m| m.endpoint()))
    }

    /// Writes the new manifest of a component. Returns whether it differs from the old one.
    async fn replace_manifest(&mut self, component: &'static str, to: Release) -> Result<bool, Output> {
        let process = self.run.process;
        let path = manifest_path(component);
        let backup = self.backup_path(component);
        self.run.say(format!("[upgrade/staticpods] Preparing for \"{component}\" upgrade"));
        process.busy(500, 1200).await?;
        let new = process.on(|node| new_manifest(&self.configuration, node, component, to));
        let new = self.run.patched(PHASE, component, new)?;
        let old = process.on(|n| n.files.text(&path)).unwrap_or_default();
        if old == new {
            self.run.say(messages::same_manifest(component));
            return Ok(false);
        }
        for certificate in &FACTS.components[component].certificates {
            self.run.say(format!("[upgrade/staticpods] Renewing {certificate} certificate"));
        }
        self.run.renew_certificates(component);
        // If the API server changes, kubeadm also renews the certificates of an etcd whose manifest stays the same.
        // <https://github.com/kubernetes/kubernetes/pull/124688>
        if component == "kube-apiserver" && !self.keeps_etcd() {
            self.run.renew_certificates("etcd");
        }
        process.on(|n| n.files.write(&backup, old, 0o600));
        process.on(|n| n.files.write(&path, new, 0o600));
        self.replaced.push(component);
        self.run.say(messages::moving_manifest(&path, &backup));
        Ok(true)
    }

    /// Waits until the kubelet has restarted a component.
    async fn wait_for_restart(&mut self, component: &'static str, to: Release) -> Result<(), Output> {
        let process = self.run.process;
        if component == "kube-apiserver" && process.fault_occurs(FaultKind::PodHash) {
            process.sleep(TIMEOUT).await?;
            return self.give_up(component).await;
        }
        let RestartTiming { exited, serving, reported } = FACTS.components[component].seconds;
        // The kubelet reports a new etcd late only if its own API server waits for this member.
        let reported = match component {
            "etcd" if !process.on(|n| n.uses_only_own_member()) => serving + 1,
            "etcd" if only_server::closes_port(process) => serving + only_server::RECONNECT,
            _ => reported,
        };
        if process.world(|w| w.control_plane().count() == 1) {
            let old = process.on(|n| n.files.text(&self.backup_path(component))).unwrap_or_default();
            only_server::restart(process, component, &old, exited, serving);
        } else {
            static_pods::restart_static_pod(process, component, exited, serving);
        }
        process.sleep(Duration::from_secs(exited)).await?;
        // The loss of another node does the most harm while the member of this one restarts.
        if !self.is_etcd_next(to) {
            process.world(|w| lose_control_plane(w, &process.node));
        }
        process.sleep(Duration::from_secs(reported - exited)).await?;
        process.busy(0, 4000).await?;
        let mut waited = Duration::from_secs(reported);
        // kubeadm checks later whether etcd works.
        while !process
            .world(|w| w.api_up() && (component == "etcd" || w.component_up(&process.node, component)))
        {
            if waited > TIMEOUT {
                return self.give_up(component).await;
            }
            process.sleep(POLL_INTERVAL).await?;
            waited += POLL_INTERVAL;
        }
        self.run.say(messages::component_upgraded(component));
        Ok(())
    }

    /// Restores the manifests and fails. The manifest of etcd is restored only if etcd itself failed.
    async fn give_up(&self, component: &str) -> Result<(), Output> {
        for replaced in self.replaced.iter().filter(|replaced| **replaced != "etcd" || component == "etcd") {
            self.restore(replaced);
        }
        self.run.process.busy(1000, 2000).await?;
        Err(fail_in_phase(PHASE, messages::hash_unchanged(component, &self.run.process.node)))
    }

    /// Restores one manifest. A pod that already ran the new manifest restarts.
    fn restore(&self, component: &'static str) {
        let process = self.run.process;
        let Some(old) = process.on(|n| n.files.text(&self.backup_path(component))) else { return };
        let hash = static_pods::hash(&old);
        process.on(|n| n.files.write(&manifest_path(component), old, 0o600));
        if process.world(|w| w.static_pod(&process.node, component).is_none_or(|pod| pod.hash != hash)) {
            let RestartTiming { exited, serving, .. } = FACTS.components[component].seconds;
            static_pods::restart_static_pod(process, component, exited, serving);
        }
    }

    /// Waits until all etcd members are healthy. If they do not become healthy, restores the data and the manifest.
    async fn wait_for_etcd(&mut self) -> Result<(), Output> {
        let process = self.run.process;
        if process.fault_occurs(FaultKind::SlowMember) {
            process.world(|w| set_member_up(w, &process.node, false));
            process.later(SLOW_MEMBER, |w, name| set_member_up(w, name, true));
        }
        self.run.say("[upgrade/etcd] Waiting for etcd to become available");
        if self.becomes_available().await? {
            return Ok(());
        }
        self.run.say(messages::restoring_etcd_data());
        process.busy(1000, 3000).await?;
        self.run.say(messages::RESTORING_ETCD_MANIFEST);
        self.restore("etcd");
        process.busy(12_000, 15_000).await?;
        self.run.say("[upgrade/etcd] Waiting for previous etcd to become available");
        if self.becomes_available().await? {
            self.run.say("[upgrade/etcd] Etcd was rolled back and is now available");
            return Err(fail_in_phase(PHASE, messages::etcd_rolled_back()));
        }
        self.run.say(format!("[upgrade/etcd] Failed to healthcheck previous etcd: {UNAVAILABLE}"));
        Err(fail_in_phase(PHASE, messages::etcd_lost(&self.stamp)))
    }

    /// Returns whether all members respond within ten attempts.
    async fn becomes_available(&mut self) -> Result<bool, Killed> {
        for _ in 0..10 {
            if self.stopped_member().is_none() {
                return Ok(true);
            }
            self.run.say("[util/etcd] Waiting 15s until next retry");
            self.run.process.sleep(Duration::from_secs(15)).await?;
        }
        Ok(false)
    }
}

fn set_member_up(world: &mut World, name: &str, up: bool) {
    world.etcd.set_running(name, up);
    world.nodes_changed();
}

/// Powers off the last other control plane if fault F16 is set at this one.
fn lose_control_plane(world: &mut World, name: &str) {
    if world.fault_occurs(name, FaultKind::SecondControlPlane) {
        let other = world.nodes.values().rfind(|n| n.control_plane && n.up && n.name != name);
        if let Some(other) = other.map(|n| n.name.clone()) {
            power::power_off(world, &other);
        }
    }
}
