//! Emulated versions: with the flag `--emulated-version=kube=1.33`, a component of the control plane behaves like an older
//! minor version.

use super::StaticPod;
use crate::release::Release;

/// Returns the minor version in the flag of a manifest; `None` if it does not have the flag.
pub(crate) fn of_manifest(manifest: &str) -> Option<u16> {
    let value = manifest.lines().find_map(|line| line.trim().strip_prefix("- --emulated-version=kube=1."))?;
    value.parse().ok()
}

/// Returns whether a program of a minor version starts with this flag.
pub(crate) fn is_accepted(own: u16, emulated: u16) -> bool {
    (oldest(own)..=own).contains(&emulated)
}

/// Returns the oldest minor version that a program can behave like. v1.31 is the first one that has the flag.
/// Sources: kubernetes/component-base, version/version.go; kubernetes/apiserver, pkg/util/compatibility/version.go
fn oldest(own: u16) -> u16 {
    let oldest = if own < 33 { own.saturating_sub(1) } else { own - 3 };
    oldest.max(31)
}

/// Returns the `minCompatibilityMinor` of an apiserver: the oldest minor version that must be able to read its objects.
/// Source: kubernetes/component-base, compatibility/version.go, `SetEmulationVersion`
pub(crate) fn min_compatibility(own: u16, behaves_like: u16) -> u16 {
    behaves_like.saturating_sub(1).max(oldest(own))
}

/// Returns the minor version that a component behaves like.
pub(crate) fn behaves_like(pod: &StaticPod) -> Option<u16> {
    pod.emulates.or_else(|| own(pod))
}

/// Returns the minor version of the program.
pub(crate) fn own(pod: &StaticPod) -> Option<u16> {
    Release::of_image(&pod.image).map(|release| release.minor)
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::PersistentVolumeClaim;
    use kube::api::{Api, Patch, PatchParams, PostParams};
    use serde_json::{Value, json};

    use super::*;
    use crate::command::tests::on_cluster;
    use crate::world::lock;
    use crate::{Cluster, Shape, runtime};

    #[test]
    fn each_release_accepts_other_versions() {
        let accepted = |own: u16| (29..=own).filter(|old| is_accepted(own, *old)).collect::<Vec<u16>>();
        assert_eq!(accepted(30), [0; 0]);
        assert_eq!(accepted(31), [31]);
        assert_eq!(accepted(32), [31, 32]);
        assert_eq!(accepted(33), [31, 32, 33]);
        assert_eq!(accepted(35), [32, 33, 34, 35]);
    }

    #[test]
    fn an_emulating_apiserver_serves_the_old_api() {
        runtime().block_on(async {
            let cluster = Cluster::start(Shape::parse("1+1@v1.34.2").unwrap(), 7, Vec::new());
            let client = cluster.client();
            let request = |path: &str| http::Request::get(path).body(Vec::new()).unwrap();
            for (emulates, minor, compatible) in [(None, "34", "33"), (Some(33), "33", "32")] {
                let key = ("cp1".to_string(), "kube-apiserver".to_string());
                lock(&cluster.world).static_pods.get_mut(&key).unwrap().emulates = emulates;
                let version: Value = client.request(request("/version")).await.unwrap();
                let minors = ["minor", "emulationMinor", "minCompatibilityMinor"].map(|name| &version[name]);
                assert_eq!(minors, ["34", minor, compatible]);
                let classes = request("/apis/resource.k8s.io/v1/deviceclasses");
                let is_served = client.request::<Value>(classes).await.is_ok();
                assert_eq!(is_served, emulates.is_none());
                let groups: Value = client.request(request("/apis")).await.unwrap();
                assert_eq!(groups.to_string().contains("resource.k8s.io"), is_served);
            }
            // The first group has no other kind. The second one is still there.
            for (path, message) in [
                ("/apis/resource.k8s.io/v1/deviceclasses", "404 page not found"),
                (
                    "/apis/storage.k8s.io/v1/volumeattributesclasses",
                    "the server could not find the requested resource",
                ),
            ] {
                match client.request::<Value>(request(path)).await {
                    Err(kube::Error::Api(status)) => {
                        assert_eq!((status.code, status.message.as_str()), (404, message));
                    }
                    other => panic!("{path}: {other:?}"),
                }
            }
        });
    }

    #[test]
    fn an_emulating_apiserver_drops_new_fields_but_keeps_those_that_are_stored() {
        runtime().block_on(async {
            let cluster = Cluster::start(Shape::parse("1+1@v1.34.2").unwrap(), 7, Vec::new());
            let client = cluster.client();
            let claims = Api::<PersistentVolumeClaim>::namespaced(client, "default");
            let class = |claim: PersistentVolumeClaim| claim.spec.unwrap().volume_attributes_class_name;
            for (name, emulates, stored) in [("old", None, Some("gold")), ("new", Some(33), None)] {
                let key = ("cp1".to_string(), "kube-apiserver".to_string());
                lock(&cluster.world).static_pods.get_mut(&key).unwrap().emulates = emulates;
                let claim =
                    json!({"metadata": {"name": name}, "spec": {"volumeAttributesClassName": "gold"}});
                let claim = serde_json::from_value(claim).unwrap();
                let created = claims.create(&PostParams::default(), &claim).await.unwrap();
                assert_eq!(class(created).as_deref(), stored);
            }
            for (name, stored) in [("old", Some("silver")), ("new", None)] {
                let patch = Patch::Merge(json!({"spec": {"volumeAttributesClassName": "silver"}}));
                let patched = claims.patch(name, &PatchParams::default(), &patch).await.unwrap();
                assert_eq!(class(patched).as_deref(), stored);
            }
        });
    }

    #[test]
    fn kubeadm_writes_the_flag_and_can_leave_etcd_alone() {
        on_cluster(&[], |s| async move {
            s.configure();
            let flag = "apiServer:\n  extraArgs:\n  - name: emulated-version\n    value: kube=1.33\n";
            let text = format!("kind: ClusterConfiguration\nkubernetesVersion: v1.33.13\n{flag}");
            s.world(|w| {
                w.store.update("configmaps", "kube-system", "kubeadm-config", |map| {
                    map["data"]["ClusterConfiguration"] = json!(text);
                });
            });
            s.new_kubeadm("cp1").await;
            let options = "--skip-phases=addon --etcd-upgrade=false";
            s.succeeds("cp1", &format!("kubeadm upgrade apply v1.34.4 --yes {options}")).await;
            tokio::time::sleep(std::time::Duration::from_secs(60)).await;
            s.world(|w| {
                assert_eq!(w.etcd.members["cp1"].version, "3.5.24");
                let pod = &w.static_pods[&("cp1".to_string(), "kube-apiserver".to_string())];
                assert_eq!((own(pod), behaves_like(pod), pod.up), (Some(34), Some(33), true));
                let pod = w.store.get("pods", "kube-system", "kube-apiserver-cp1").unwrap();
                let command = pod["spec"]["containers"][0]["command"].to_string();
                assert!(command.contains("--emulated-version=kube=1.33"), "{command}");
            });
        });
    }
}
