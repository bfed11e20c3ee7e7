//! Adding and removing nodes: `kubeadm token create`, `kubeadm init phase upload-certs`, `kubeadm reset` and
//! `kubeadm join --config FILE`.

use runtime::port::Output;
use serde_json::Value;

use super::facts::FACTS;
use super::init::{cluster_configuration, document, new_manifest};
use super::{KubeadmRun, configuration, fail, fail_in_phase, messages, preflight, version_of};
use crate::cli::{failure, option};
use crate::node::{kubelet, registration, static_pods};
use crate::release::Release;
use crate::world::World;
use crate::world::layout::API_PORT;
use crate::world::manifests::manifest_path;
use crate::world::node::{COMPONENTS, KUBELET_CONFIG};

/// Runs `kubeadm token create --ttl TTL --print-join-command`.
pub(super) async fn token(run: &mut KubeadmRun<'_>) -> Result<(), Output> {
    run.process.busy(300, 900).await?;
    run.wait_for_api("failed to create a token").await?;
    let token = run.process.world(|w| format!("{}.{}", w.random.hex(6), w.random.hex(16)));
    run.say(messages::join_command(&token));
    run.process.world(|w| w.tokens.push(token));
    Ok(())
}

/// Runs `kubeadm init phase upload-certs --upload-certs`.
pub(super) async fn upload_certs(run: &mut KubeadmRun<'_>, args: &[&str]) -> Result<(), Output> {
    let file = option(args, "--config").and_then(|path| run.process.on(|n| n.files.text(path)));
    let given = document(&file.unwrap_or_default(), "ClusterConfiguration");
    run.process.busy(300, 900).await?;
    run.wait_for_api("error execution phase upload-certs").await?;
    let key = run.process.world(|w| w.random.hex(64));
    run.say(messages::certificate_key(&key));
    run.process.world(|w| {
        w.certificate_key = Some(key);
        // kubeadm knows about an external etcd only from its file, and not from the cluster.
        w.lacks_etcd_certificates = !w.shape.has_stacked_etcd() && given["etcd"]["external"].is_null();
    });
    Ok(())
}

/// Runs `kubeadm reset --force`.
pub(super) async fn reset(run: &mut KubeadmRun<'_>, args: &[&str]) -> Result<(), Output> {
    if !args.iter().any(|a| matches!(*a, "-f" | "--force")) {
        run.say("[reset] Are you sure you want to proceed? [y/N]: ");
        return Err(fail("aborted reset operation"));
    }
    run.say("[preflight] Running pre-flight checks");
    run.process.busy(2000, 5000).await?;
    run.say("[reset] Stopping the kubelet service");
    let name = run.process.node.clone();
    run.process.world(|w| {
        if w.nodes.get(&name).is_some_and(|n| n.etcd) && w.etcd.quorum() {
            w.etcd.leave(&name);
        }
        let Some(node) = w.nodes.get_mut(&name) else { return };
        node.kubelet_active = false;
        node.etcd = false;
        FACTS.created_paths.iter().for_each(|path| _ = node.files.remove(path));
        w.etcd.set_running(&name, false);
        w.static_pods.retain(|(node, _), _| *node != name);
        w.nodes_changed();
    });
    run.say(messages::RESET);
    Ok(())
}

/// Runs `kubeadm join --config FILE`.
pub(super) async fn join(run: &mut KubeadmRun<'_>, args: &[&str]) -> Result<(), Output> {
    let ["--config", path] = args else {
        return Err(failure(64, "kubeadm: the simulator supports joining only with a configuration file\n"));
    };
    let missing = || fail(format!("unable to read config from \"{path}\": no such file or directory"));
    let given = document(&run.process.on(|n| n.files.text(path)).ok_or_else(missing)?, "JoinConfiguration");
    let to = check_cluster(run, &given).await?;
    let is_control_plane = given["controlPlane"].is_object();
    if is_control_plane {
        prepare_control_plane(run, given["controlPlane"]["certificateKey"].as_str()).await?;
    }
    // kubeadm does not take the port from the other API servers.
    let port =
        given["controlPlane"]["localAPIEndpoint"]["bindPort"].as_u64().and_then(|port| port.try_into().ok());
    run.process.on(|n| n.layout.api_port = port.unwrap_or(API_PORT));
    run.patches = given["patches"]["directory"].as_str().map(str::to_string);
    // Fails before anything is written if the directory of patches does not exist.
    run.patched("control-plane-prepare/control-plane", "", String::new())?;
    run.process.world(|w| write_node_files(w, &run.process.node, to, is_control_plane));
    patch(run)?;
    run.say("[kubelet-start] Starting the kubelet");
    run.process.later(2, |w, name| {
        if kubelet::start(w, name) {
            registration::register_node(w, name);
            static_pods::run_static_pods(w, name);
        }
    });
    run.process.busy(6000, 12_000).await?;
    run.say("This node has joined the cluster:");
    Ok(())
}

/// Runs the preflight checks of `join`. Returns the version of the cluster.
async fn check_cluster(run: &mut KubeadmRun<'_>, given: &Value) -> Result<Release, Output> {
    const FAILED: &str = "error execution phase preflight: couldn't validate the identity of the API Server";
    run.say("[preflight] Running pre-flight checks");
    run.process.busy(1000, 3000).await?;
    if run.process.on(|n| n.files.exists("/etc/kubernetes/kubelet.conf")) {
        let why = "/etc/kubernetes/kubelet.conf already exists".to_string();
        return Err(preflight("FileAvailable--etc-kubernetes-kubelet.conf", why));
    }
    run.wait_for_api(FAILED).await?;
    if !run.process.world(|w| w.tokens.iter().any(|t| given["discovery"]["bootstrapToken"]["token"] == *t)) {
        return Err(fail(format!("{FAILED}: invalid token")));
    }
    match run.process.world(|w| version_of(configuration(w)?)) {
        Some(to) if to.minor == run.version.minor => Ok(to),
        Some(to) => Err(fail(messages::other_minor(run.version.minor, to))),
        None => Err(fail("configmaps \"kubeadm-config\" not found")),
    }
}

/// Downloads the certificates with their key, and checks that etcd accepts a member.
async fn prepare_control_plane(run: &mut KubeadmRun<'_>, key: Option<&str>) -> Result<(), Output> {
    if key.is_none() || run.process.world(|w| w.certificate_key.as_deref() != key) {
        return Err(fail_in_phase("control-plane-prepare/download-certs", messages::BAD_KEY));
    }
    if run.process.world(|w| w.lacks_etcd_certificates) {
        let why = "the Secret does not include the required certificate or key - name: external-etcd-ca.crt";
        return Err(fail_in_phase("control-plane-prepare/download-certs", why));
    }
    run.say("[control-plane] Using manifest folder \"/etc/kubernetes/manifests\"");
    run.process.busy(4000, 9000).await?;
    if run.process.world(|w| w.shape.has_stacked_etcd() && !w.etcd.quorum()) {
        return Err(fail_in_phase("control-plane-join/etcd", messages::NO_QUORUM));
    }
    Ok(())
}

/// Applies the patches to the written files.
fn patch(run: &KubeadmRun<'_>) -> Result<(), Output> {
    let pods = COMPONENTS.into_iter().map(|component| (component, manifest_path(component)));
    let kubelet = ("kubeletconfiguration", KUBELET_CONFIG.to_string());
    for (target, path) in pods.chain([kubelet]) {
        let Some(text) = run.process.on(|n| n.files.text(&path)) else { continue };
        let text = run.patched("control-plane-prepare/control-plane", target, text)?;
        run.process.on(|n| n.files.write(&path, text, 0o600));
    }
    Ok(())
}

/// Writes the files of the new node, and adds its etcd member.
fn write_node_files(world: &mut World, name: &str, to: Release, is_control_plane: bool) {
    let configuration = cluster_configuration(world);
    let now = world.now();
    let data = world.etcd.data();
    let Some(node) = world.nodes.get_mut(name) else { return };
    node.etcd = is_control_plane && world.shape.has_stacked_etcd();
    node.kubelet_since = now;
    node.kubelet_failure = None;
    node.write_kubelet_files(to);
    if is_control_plane {
        node.certificates = now + kubelet::CERTIFICATE_LIFETIME;
        node.etcd_certificates = node.certificates;
        node.write_control_plane_files(data, |node, c| new_manifest(&configuration, node, c, to));
    }
    if node.etcd {
        world.etcd.join(name, to.etcd().trim_end_matches("-0"), node.address.clone());
        world.etcd.set_running(name, false);
    }
}

#[cfg(test)]
mod tests {

    use crate::command::tests::on_cluster;

    fn joining(token: &str, key: &str) -> String {
        format!(
            "kind: JoinConfiguration\ndiscovery:\n  bootstrapToken:\n    token: \"{token}\"\ncontrolPlane:\n  certificateKey: \"{key}\"\n"
        )
    }

    #[test]
    fn a_control_plane_that_is_reset_leaves_etcd_and_joins_again_by_a_fresh_token_and_key() {
        on_cluster(&[], |s| async move {
            s.configure();
            s.fails("cp2", "kubeadm reset", 1, "aborted reset").await;
            s.succeeds("cp2", "kubeadm reset --force").await;
            s.world(|w| {
                assert!(!w.etcd.members.contains_key("cp2") && w.etcd.quorum() && w.api_up());
                assert!(!w.component_up("cp2", "kube-apiserver"));
                w.store.remove("nodes", "", "cp2");
            });
            let line = s.succeeds("cp1", "kubeadm token create --ttl 30m --print-join-command").await;
            let token = line.split_whitespace().skip_while(|w| *w != "--token").nth(1).unwrap().to_string();
            let said = s.succeeds("cp1", "kubeadm init phase upload-certs --upload-certs").await;
            let key = said.lines().last().unwrap().to_string();
            for (text, why) in [
                (joining("abcdef.0123456789abcdef", &key), "invalid token"),
                (joining(&token, "00"), "error downloading certs"),
            ] {
                s.on("cp2").write("/etc/kubernetes/j.yaml", text.as_bytes(), 0o600).await.unwrap();
                s.fails("cp2", "kubeadm join --config /etc/kubernetes/j.yaml", 1, why).await;
            }
            s.on("cp2")
                .write("/etc/kubernetes/j.yaml", joining(&token, &key).as_bytes(), 0o600)
                .await
                .unwrap();
            s.succeeds("cp2", "kubeadm join --config /etc/kubernetes/j.yaml").await;
            tokio::time::sleep(std::time::Duration::from_secs(60)).await;
            s.world(|w| {
                assert!(w.etcd.is_up("cp2") && w.component_up("cp2", "kube-apiserver"));
                assert_eq!(w.etcd.members.len(), 3);
                let node = w.store.get("nodes", "", "cp2").unwrap();
                assert_eq!(node["metadata"]["labels"]["node-role.kubernetes.io/control-plane"], "");
            });
            s.fails("cp2", "kubeadm join --config /etc/kubernetes/j.yaml", 1, "already exists").await;
        });
    }
}
