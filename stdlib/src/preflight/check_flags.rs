//! `check flags`: checks that no component uses a flag, a feature gate, a plugin or a version of a configuration that
//! the target no longer accepts. The component would exit immediately after the upgrade. It also finds the settings and static
//! pods whose behavior changes.

use dsl::value::Minor;
use engine::inventory::Node;
use engine::problem::Note;
use indexmap::IndexMap;
use runtime::action::Context;
use serde_json::Value as Json;

use super::changed_behavior;
use crate::checks::Findings;
use crate::components::configuration::CLUSTER;
use crate::components::settings::{self, KubeletSettings, PathContent};
use crate::finding::{KUBEADM_CONFIGURATION, REMOVED_FLAG};
use crate::host::facts::{self, HostFacts};
use crate::host::flags::{self, Flags, MANIFESTS};
use crate::host::try_together;
use crate::kubeadm::expected_pod;
use crate::release::removed_flags::{
    GATES, KmsV1, TABLE, gate, gates_in, gone, of_component, of_flags, of_kubeadm,
};
use crate::verb::{Result, count};
use crate::{api, args, document};

/// Implements `check flags`.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let to = args::minor(cx, "to")?;
    let kube = api::client(&cx.ports)?;
    let nodes = cx.inventory.nodes.values().filter(|node| !node.outside_cluster && !node.windows);
    let reads = nodes.map(|node| read(cx, node, to)).collect();
    let (kept, proxy, all) =
        futures::try_join!(CLUSTER.find(&kube), settings::proxy(&kube), try_together(reads))?;
    let mut findings = Findings::default();
    let mut in_manifests = Vec::new();
    for kubelet in &all {
        let node = &kubelet.facts.node.name;
        let texts = of_static_pods(&kubelet.facts, to);
        for text in texts.iter().cloned().chain(of_kubelet(kubelet, to)) {
            findings.refuse(REMOVED_FLAG.on(node, text));
        }
        in_manifests.extend(texts);
        changed_behavior::of_node(kubelet, to, &mut findings);
        for (component, pod) in pods(&kubelet.facts) {
            changed_behavior::of_component(kubelet, component, &pod, to, &mut findings);
        }
        if kubelet.is_outdated() {
            let text = "the kubelet unit changed on disk, but systemd still shows the old flags";
            let hint = "run `systemctl daemon-reload` on the node, then check again";
            findings.warn(REMOVED_FLAG.on(node, text).with_hint(hint));
        }
    }
    let cluster = kept.map(|kept| kept.value).unwrap_or_default();
    findings.against.extend(of_configuration(&cluster, &in_manifests, to));
    findings.named.extend(of_kubeadm(&cluster, to).into_iter().map(|text| KUBEADM_CONFIGURATION.here(text)));
    let (place, proxy) = proxy.unwrap_or_default();
    let texts = gates_in(&proxy).filter_map(|(name, value)| gate("kube-proxy", name, value, to));
    findings.against.extend(texts.map(|text| format!("{text}: {place}")));
    changed_behavior::of_cluster(cx, &cluster, &proxy, to, &mut findings);

    findings.notes.extend(TABLE.dated.note("removed flags", to));
    findings.notes.extend(changed_behavior::TABLE.dated.note("changed behavior", to));
    let summary = format!("no flags known to be removed in {to} found on {}", count(all.len(), "node"));
    findings.conclude(summary, "remove them first. For the ClusterConfiguration, use `kup run std/kubeadm-config --set from=FILE --set omitted=keep` with `value: null` for a flag; edit other files on the node")
}

/// Reads the settings of the kubelet and of the static pods of a node.
async fn read(cx: &Context, node: &Node, to: Minor) -> Result<KubeletSettings> {
    let manifests = if node.control_plane { facts::queries(&MANIFESTS) } else { Vec::new() };
    let mut kubelet = KubeletSettings::read(cx, node, manifests).await?;
    let mut files: Vec<_> =
        pods(&kubelet.facts).flat_map(|(component, pod)| settings::queries_of_pod(component, &pod)).collect();
    files.extend(changed_behavior::query(&kubelet, to));
    kubelet.facts.add(cx, files).await?;
    Ok(kubelet)
}

fn pods(facts: &HostFacts) -> impl Iterator<Item = (&'static str, Json)> {
    let there = MANIFESTS.into_iter().filter(|(component, _)| !facts.of(component).is_empty());
    there.filter_map(|(component, _)| Some((component, document::object(facts.of(component))?)))
}

fn of_static_pods(facts: &HostFacts, to: Minor) -> Vec<String> {
    let mut found = Vec::new();
    for (component, pod) in pods(facts) {
        let flags = settings::flags_of(component, &pod);
        found.extend(of_component(component, &flags, true, to));
        let files = [PathContent::Configuration, PathContent::Keys]
            .map(|holds| settings::of_pod(component, &pod, holds));
        for file in files.iter().flatten() {
            let texts = of_file(component, facts.of(&file.on_node), &flags, to);
            found.extend(texts.into_iter().map(|text| format!("{text}: {}", file.on_node)));
        }
    }
    found
}

/// Returns what the target does not accept in a file that a flag of a component names.
fn of_file(component: &str, text: &str, flags: &Flags, to: Minor) -> Vec<String> {
    let versions: Vec<&str> = settings::values(text, "apiVersion").collect();
    let mut found =
        gone(&TABLE.version, &versions, &format!("{component} uses the configuration version"), to);
    if component == "kube-scheduler" {
        let file = document::object(text).unwrap_or_default();
        let profiles = file["profiles"].as_array().into_iter().flatten();
        let lists = profiles.flat_map(|profile| {
            let points = profile["plugins"].as_object().into_iter().flatten();
            points.map(|(_, point)| &point["enabled"]).chain([&profile["pluginConfig"]])
        });
        let plugins: Vec<&str> =
            lists.filter_map(Json::as_array).flatten().filter_map(|one| one["name"].as_str()).collect();
        found.extend(gone(&TABLE.scheduler_plugin, &plugins, "kube-scheduler has the plugin", to));
    }
    // A provider without `apiVersion` has the first version.
    let KmsV1 { since, gate } = &TABLE.kms_v1;
    let has_old_kms =
        settings::values(text, "kms").count() > versions.iter().filter(|version| **version == "v2").count();
    let has_gate = flags::switches(flags, GATES).any(|switch| switch == (gate.as_str(), true));
    if has_old_kms && to >= *since && !has_gate {
        let needs = format!("the feature gate {gate}=true since {since}");
        found.push(format!("{component} uses a KMS v1 provider, which needs {needs}"));
    }
    found
}

fn of_kubelet(kubelet: &KubeletSettings, to: Minor) -> Vec<String> {
    let mut found = Vec::new();
    // The last value of a feature gate counts.
    let mut gates: IndexMap<&str, (bool, &str)> = IndexMap::new();
    for (path, file) in &kubelet.files {
        gates.extend(gates_in(file).map(|(name, value)| (name, (value, path.as_str()))));
    }
    for source in &kubelet.sources {
        let texts = of_flags("kubelet", &source.flags, source.is_kubeadms, to);
        found.extend(texts.into_iter().map(|text| format!("{text}: {}", source.place)));
        let switches = flags::switches(&source.flags, GATES);
        gates.extend(switches.map(|(name, value)| (name, (value, source.place.as_str()))));
    }
    let text = |(name, (value, place))| Some(format!("{}: {place}", gate("kubelet", name, value, to)?));
    found.extend(gates.into_iter().filter_map(text));
    found
}

/// Returns what kubeadm would write from the ClusterConfiguration, unless it is `known` from a manifest already. kubeadm
/// only drops a removed flag from what it has written itself.
fn of_configuration(cluster: &Json, known: &[String], to: Minor) -> Vec<String> {
    let of = |(component, _)| of_component(component, &expected_pod::given(component, cluster), false, to);
    let new = MANIFESTS.into_iter().flat_map(of).filter(|text| !known.contains(text));
    new.map(|text| format!("the ClusterConfiguration: {text}")).collect()
}

#[cfg(test)]
mod tests {
    use dsl::value::Value;
    use serde_json::json;

    use super::*;
    use crate::components::settings::tests::{SHOW, unit};
    use crate::testing::fixture::Fixture;

    const APISERVER: &str = "spec:\n  containers:\n  - command:\n    - kube-apiserver\n    - --cloud-provider=external\n    - \
        --feature-gates=KMSv2=true,InPlacePodVerticalScaling=true\n    - --enable-admission-plugins=NodeRestriction,SecurityContextDeny\n";

    async fn check(apiserver: &str, env: &str, config: &str, to: &str) -> Result<String, String> {
        let fixture = Fixture::default()
            .file("/etc/kubernetes/manifests/kube-apiserver.yaml", apiserver)
            .file("/var/lib/kubelet/kubeadm-flags.env", env)
            .file("/var/lib/kubelet/config.yaml", config);
        on(fixture, to).await
    }

    async fn on(fixture: Fixture, to: &str) -> Result<String, String> {
        let mut cx = fixture.step(&[("to", Value::Minor(to.parse().unwrap()))]);
        let mut inventory = (*cx.inventory).clone();
        inventory.nodes[0].control_plane = true;
        cx.inventory = inventory.into();
        super::check(&cx).await.map(|note| note.to_string()).map_err(|failure| failure.message)
    }

    #[tokio::test]
    async fn reports_removed_flags() {
        let all = "n1: kube-apiserver uses --cloud-provider, which was removed in v1.33; n1: kube-apiserver sets the feature gate KMSv2, which was removed in v1.32; n1: kube-apiserver uses the admission plugin SecurityContextDeny, which was removed in v1.30";
        assert_eq!(check(APISERVER, "", "", "v1.34").await.unwrap_err(), all);
        assert!(!check(APISERVER, "", "", "v1.31").await.unwrap_err().contains("KMSv2"));
        assert!(check(APISERVER, "", "", "v1.29").await.is_ok());
    }

    #[tokio::test]
    async fn ignores_flags_that_kubeadm_removes() {
        let env = "KUBELET_KUBEADM_ARGS=\"--pod-infra-container-image=registry.k8s.io/pause:3.10 --keep-terminated-pod-volumes\"\n";
        let text = check("", env, "", "v1.35").await.unwrap_err();
        assert_eq!(
            text,
            "n1: kubelet uses --keep-terminated-pod-volumes, which was removed in v1.31: /var/lib/kubelet/kubeadm-flags.env"
        );
    }

    #[test]
    fn reports_etcd_flags_only_in_the_cluster_configuration() {
        let of =
            |names: &[&str]| names.iter().map(|name| (name.to_string(), "x".to_string())).collect::<Flags>();
        let pod =
            of(&["experimental-initial-corrupt-check", "experimental-compaction-batch-limit", "enable-v2"]);
        let gone = |to: &str| of_component("etcd", &pod, true, to.parse().unwrap());
        assert_eq!(gone("v1.33"), [""; 0]);
        assert_eq!(gone("v1.36"), ["etcd uses --enable-v2, which was removed in v1.34"]);
        assert_eq!(gone("v1.37").len(), 2);
        let args = serde_json::json!([{ "name": "experimental-initial-corrupt-check", "value": "true" }]);
        let cluster = serde_json::json!({ "etcd": { "local": { "extraArgs": args } } });
        assert_eq!(
            of_configuration(&cluster, &[], "v1.37".parse().unwrap()),
            [
                "the ClusterConfiguration: etcd uses --experimental-initial-corrupt-check, which was removed in v1.37"
            ]
        );
        assert_eq!(of_configuration(&cluster, &[], "v1.36".parse().unwrap()), [""; 0]);
    }

    #[tokio::test]
    async fn knows_feature_gates_of_gpu_nodes_and_new_releases() {
        for (gate, to) in [
            ("CPUManager", "v1.33"),
            ("SizeMemoryBackedVolumes", "v1.35"),
            ("MemoryManager", "v1.36"),
            ("SidecarContainers", "v1.37"),
        ] {
            let config = format!("featureGates:\n  {gate}: true\n");
            let text = check("", "", &config, to).await.unwrap_err();
            assert!(text.contains(&format!("the feature gate {gate}, which was removed in {to}")), "{text}");
        }
    }

    #[tokio::test]
    async fn reports_feature_gates_of_the_kubelet_configuration() {
        let text = check("", "", "featureGates:\n  AppArmor: true\n", "v1.33").await.unwrap_err();
        assert_eq!(
            text,
            "n1: kubelet sets the feature gate AppArmor, which was removed in v1.33: /var/lib/kubelet/config.yaml"
        );
        let text = check("", "", "featureGates:\n  AppArmor: true\n", "v1.32").await.unwrap();
        assert!(text.starts_with("no flags known to be removed in"), "{text}");
        assert!(
            check("", "", "", "v1.39")
                .await
                .unwrap()
                .contains("note: kup's data table of removed flags does not cover v1.39")
        );
    }

    #[tokio::test]
    async fn a_locked_feature_gate_takes_only_one_value() {
        let config = |value: bool| format!("featureGates: {{ ExecProbeTimeout: {value} }}\n");
        assert_eq!(
            check("", "", &config(false), "v1.35").await.unwrap_err(),
            "n1: kubelet sets the feature gate ExecProbeTimeout=false, which is locked to true since v1.35: /var/lib/kubelet/config.yaml"
        );
        assert!(check("", "", &config(false), "v1.34").await.is_ok());
        assert!(check("", "", &config(true), "v1.35").await.is_ok());
        assert!(check("", "A=--feature-gates=ExecProbeTimeout=true", &config(false), "v1.35").await.is_ok());
        let server = |value: bool| {
            format!(
                "spec: {{ containers: [{{ args: [--feature-gates=DeclarativeValidationTakeover={value}, --feature-gates=A=true] }}] }}"
            )
        };
        assert!(check(&server(false), "", "", "v1.37").await.is_ok());
        assert!(
            check(&server(true), "", "", "v1.37").await.unwrap_err().contains("locked to false since v1.37")
        );
    }

    #[tokio::test]
    async fn names_the_place_of_a_setting_of_the_kubelet() {
        let fixture = Fixture::default()
            .says(SHOW, &unit("--pod-infra-container-image=pause --config-dir=/d"))
            .file("/d/gates.conf", "featureGates: { AppArmor: true }\n");
        assert_eq!(
            on(fixture, "v1.35").await.unwrap_err(),
            "n1: kubelet uses --pod-infra-container-image, which was removed in v1.35: the unit kubelet or its drop-ins /etc/20-own.conf; \
             n1: kubelet sets the feature gate AppArmor, which was removed in v1.33: /d/gates.conf"
        );
        let changed = Fixture::default().says(SHOW, &(unit("") + "NeedDaemonReload=yes\n"));
        assert!(on(changed, "v1.35").await.unwrap().contains("systemctl daemon-reload"));
    }

    #[tokio::test]
    async fn reads_the_files_that_flags_name() {
        let kms = |version: &str| format!("resources:\n- providers:\n  - kms:\n      name: kms\n{version}");
        let plugins = |list: &str| {
            format!("profiles: [{{ plugins: {{ filter: {{ {list}: [{{ name: EBSLimits }}] }} }} }}]")
        };
        let old = "apiVersion: kubescheduler.config.k8s.io/v1beta3\n".to_string();
        let keys = "--encryption-provider-config=/in/a";
        for (component, flags, file, to, text) in [
            (
                "kube-scheduler",
                "--config=/in/a",
                old.clone(),
                "v1.29",
                "config.k8s.io/v1beta3, which was removed in v1.29: /out/a",
            ),
            ("kube-scheduler", "--config=/in/a", old, "v1.28", ""),
            ("kube-scheduler", "--config=/in/a", plugins("enabled"), "v1.31", "the plugin EBSLimits"),
            ("kube-scheduler", "--config=/in/a", plugins("disabled"), "v1.31", ""),
            (
                "kube-apiserver",
                "--audit-policy-file=/in/a",
                "apiVersion: audit.k8s.io/v1beta1".into(),
                "v1.24",
                "audit.k8s.io",
            ),
            (
                "kube-apiserver",
                "--authentication-config=/in/a",
                "apiVersion: apiserver.config.k8s.io/v1alpha1".into(),
                "v1.37",
                "",
            ),
            ("kube-apiserver", keys, kms(""), "v1.29", "KMSv1=true since v1.29: /out/a"),
            ("kube-apiserver", keys, kms("      apiVersion: v2\n"), "v1.29", ""),
            ("kube-apiserver", &format!("{keys}, --feature-gates=KMSv1=true"), kms(""), "v1.29", ""),
        ] {
            let pod = format!(
                "spec: {{ containers: [{{ args: [{flags}], volumeMounts: [{{ name: a, mountPath: /in }}] }}], \
                 volumes: [{{ name: a, hostPath: {{ path: /out }} }}] }}"
            );
            let fixture = Fixture::default()
                .file(&format!("/etc/kubernetes/manifests/{component}.yaml"), &pod)
                .file("/out/a", &file);
            let said = on(fixture, to).await.err().unwrap_or_default();
            assert!(said.contains(text) && said.is_empty() == text.is_empty(), "{file}: {said}");
        }
    }

    #[tokio::test]
    async fn reads_the_configurations_in_the_cluster() {
        let fixture = Fixture::default();
        let cluster = "kind: ClusterConfiguration\nscheduler: { extraArgs: { feature-gates: SidecarContainers=false } }\n";
        for (name, key, text) in [
            ("kube-proxy", "config.conf", "featureGates: { NFTablesProxyMode: false }"),
            ("kubeadm-config", "ClusterConfiguration", cluster),
        ] {
            let map = serde_json::json!({ "metadata": { "name": name }, "data": { key: text } });
            fixture.cluster.put(&format!("/api/v1/namespaces/kube-system/configmaps/{name}"), map);
        }
        assert_eq!(
            on(fixture, "v1.33").await.unwrap_err(),
            "the ClusterConfiguration: kube-scheduler sets the feature gate SidecarContainers=false, which is locked to true since v1.33; \
             kube-proxy sets the feature gate NFTablesProxyMode=false, which is locked to true since v1.33: the ConfigMap kube-system/kube-proxy"
        );
    }

    #[tokio::test]
    async fn reports_the_removed_feature_gates_of_kubeadm_itself() {
        for (gate, last, removed) in [
            ("EtcdLearnerMode", "v1.32", "v1.33"),
            ("ControlPlaneKubeletLocalMode", "v1.35", "v1.36"),
            ("NodeLocalCRISocket", "v1.36", "v1.37"),
            ("PublicKeysECDSA", "v1.36", "v1.37"),
        ] {
            let fixture = Fixture::default();
            let text = format!("kind: ClusterConfiguration\nfeatureGates: {{ {gate}: true }}\n");
            let map =
                json!({ "metadata": { "name": "kubeadm-config" }, "data": { "ClusterConfiguration": text } });
            fixture.cluster.put("/api/v1/namespaces/kube-system/configmaps/kubeadm-config", map);
            assert!(on(fixture.clone(), last).await.is_ok(), "{gate}");
            let said = on(fixture, removed).await.unwrap_err();
            assert!(
                said.ends_with(&format!("feature gate {gate}, which was removed in {removed}")),
                "{said}"
            );
        }
    }
}
