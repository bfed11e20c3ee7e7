//! `kubeadm init phase control-plane COMPONENT --config FILE` and `kubeadm init phase etcd local`. They write
//! new manifests from a configuration file. The kubelet then restarts the pods.

use runtime::port::Output;
use serde_json::Value;

use super::facts::FACTS;
use super::{KubeadmRun, fail, version_of};
use crate::cli::unsupported;
use crate::node::static_pods;
use crate::release::Release;
use crate::world::manifests::{image, manifest, manifest_path};
use crate::world::{Node, World};

/// Runs one of the phases.
pub(super) async fn phase(run: &mut KubeadmRun<'_>, args: &[&str]) -> Result<(), Output> {
    let unknown = || unsupported("kubeadm", &[&["init", "phase"], args].concat());
    let [phase @ .., "--config", path] = args else { return Err(unknown()) };
    let (component, facts) =
        FACTS.components.iter().find(|(_, c)| c.phase == phase.join(" ")).ok_or_else(unknown)?;
    run.process.busy(300, 900).await?;
    let missing =
        || fail(format!("unable to read config from \"{path}\": open {path}: no such file or directory"));
    let text = run.process.on(|n| n.files.text(path)).ok_or_else(missing)?;
    let configuration = document(&text, "ClusterConfiguration");
    let Some(to) = version_of(&text) else {
        return Err(fail("no ClusterConfiguration, and the internet is not asked here for a version"));
    };
    // Without an address, the real kubeadm uses the one of the default route. On many hosts that is the wrong address.
    let own = document(&text, "InitConfiguration");
    if own["localAPIEndpoint"]["advertiseAddress"].as_str().is_none() {
        return Err(fail("the simulator needs an explicit advertise address"));
    }
    if component != "etcd" {
        run.say("[control-plane] Using manifest folder \"/etc/kubernetes/manifests\"");
    }
    run.say(format!("[control-plane] Creating static Pod manifest for \"{component}\""));
    run.patches = own["patches"]["directory"].as_str().map(str::to_string);
    let new = run.process.on(|node| new_manifest(&configuration, node, component, to));
    let new = run.patched("control-plane", component, new)?;
    let path = manifest_path(component);
    if run.process.on(|n| n.files.text(&path)).as_ref() != Some(&new) {
        static_pods::restart_static_pod(run.process, component, 2, facts.seconds.serving);
    }
    run.process.on(|n| n.files.write(&path, new, 0o600));
    Ok(())
}

/// Returns the ClusterConfiguration of the cluster.
pub(super) fn cluster_configuration(world: &World) -> Value {
    document(super::configuration(world).unwrap_or_default(), "ClusterConfiguration")
}

/// Returns the manifest that kubeadm of a release writes for a component of a node. The ClusterConfiguration can add flags,
/// and keep etcd at a version.
pub(super) fn new_manifest(configuration: &Value, node: &Node, component: &str, to: Release) -> String {
    let image = match configuration["etcd"]["local"]["imageTag"].as_str() {
        Some(tag) if component == "etcd" => format!("registry.k8s.io/etcd:{tag}"),
        Some(_) | None => image(component, to),
    };
    manifest(node, component, &image, &extra_flags(configuration, component))
}

/// Returns the first document of a kind in a file.
pub(super) fn document(text: &str, kind: &str) -> Value {
    let documents: Vec<Value> = serde_saphyr::from_multiple(text).unwrap_or_default();
    documents.into_iter().find(|document| document["kind"] == kind).unwrap_or_default()
}

/// Returns the lines of a manifest for the `extraArgs` of a component.
fn extra_flags(configuration: &Value, component: &str) -> String {
    let section = configuration.pointer(&FACTS.components[component].section).unwrap_or(&Value::Null);
    // `extraArgs` is a list of names and values since v1beta4, and was a map before.
    let mut flags: Vec<(String, String)> = match &section["extraArgs"] {
        Value::Array(list) => list.iter().map(|one| (word(&one["name"]), word(&one["value"]))).collect(),
        Value::Object(map) => map.iter().map(|(name, value)| (name.clone(), word(value))).collect(),
        _ => Vec::new(),
    };
    flags.sort();
    flags.iter().map(|(name, value)| format!("    - --{name}={value}\n")).collect()
}

fn word(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_string)
}

#[cfg(test)]
mod tests {

    use crate::command::tests::on_cluster;

    const FILE: &str = "kind: InitConfiguration\nlocalAPIEndpoint:\n  advertiseAddress: 10.77.0.12\n---\nkind: ClusterConfiguration\n\
        kubernetesVersion: v1.33.13\nscheduler:\n  extraArgs:\n  - name: v\n    value: \"4\"\n";

    #[test]
    fn a_phase_writes_one_manifest_and_the_kubelet_follows_where_it_differs() {
        on_cluster(&[], |s| async move {
            s.on("cp2").write("/etc/kubernetes/c.yaml", FILE.as_bytes(), 0o600).await.unwrap();
            let of = |component: &str| ("cp2".to_string(), component.to_string());
            let before = s.world(|w| w.static_pods.clone());
            let key = of("kube-scheduler");
            s.succeeds("cp2", "kubeadm init phase control-plane apiserver --config /etc/kubernetes/c.yaml")
                .await;
            s.succeeds("cp2", "kubeadm init phase control-plane scheduler --config /etc/kubernetes/c.yaml")
                .await;
            tokio::time::sleep(std::time::Duration::from_secs(30)).await;
            let text = s.succeeds("cp2", "cat /etc/kubernetes/manifests/kube-scheduler.yaml").await;
            assert!(text.contains("    - kube-scheduler\n    - --v=4\n"), "{text}");
            s.world(|w| {
                assert_eq!(w.static_pods[&of("kube-apiserver")], before[&of("kube-apiserver")]);
                assert_ne!(w.static_pods[&key].hash, before[&key].hash);
            });
            s.fails("cp2", "kubeadm init phase etcd local --config /no", 1, "no such file").await;
        });
    }
}
