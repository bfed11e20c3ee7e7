//! Emulated versions: with the flag `--emulated-version=kube=1.33`, the components of a newer control plane behave like an
//! older minor version. They then store nothing that the older version cannot read, so the cluster can go back.
//!
//! The flag is in the `extraArgs` of the ClusterConfiguration, because `kubeadm upgrade` writes the manifests from there. An
//! annotation next to it names the run that set it, because only this run knows what each node had before. The version skew
//! policy applies to the emulated version.

use dsl::value::{Minor, Version};
use engine::problem::{Advice, Remedy};
use k8s_openapi::api::core::v1::Pod;
use serde::Deserialize;
use serde_json::Value as Json;

use crate::components::configuration::{CLUSTER, set_flag};
use crate::components::yaml::yaml;
use crate::dated_table::{DatedTable, table};
use crate::finding::VERSION_SKEW;
use crate::host::flags;
use crate::kubeadm::expected_pod;
use crate::kubeadm::upgrade::{self, ControlPlanePod};
use crate::release::TableDates;
use crate::verb::Result;

/// The name of the flag.
pub(crate) const FLAG: &str = "emulated-version";

/// The name of Kubernetes itself in the value of the flag.
const KUBE: &str = "kube";

/// The components that have the flag, with their fields in a ClusterConfiguration.
const COMPONENTS: [(&str, &str); 3] = [
    ("kube-apiserver", "apiServer"),
    ("kube-controller-manager", "controllerManager"),
    ("kube-scheduler", "scheduler"),
];

/// The releases that can emulate the minor version before their own.
#[derive(Deserialize)]
pub(crate) struct EmulationTable {
    /// How current the table is.
    #[serde(flatten)]
    pub(crate) dated: TableDates,
    /// The first of these releases.
    pub(crate) since: Minor,
}

/// The releases that can emulate the minor version before their own.
pub(crate) static TABLE: DatedTable<EmulationTable> = table!("emulation.toml");

/// An apiserver with the version of its program, and the minor version that it emulates.
#[derive(Clone, Debug)]
pub(crate) struct ApiServerVersion {
    /// The node on which it runs.
    pub(crate) node: String,
    /// The version of its program.
    pub(crate) version: Version,
    /// The minor version in its flag, if it has one.
    pub(crate) emulates: Option<Minor>,
}

impl ApiServerVersion {
    /// Returns the minor version that the apiserver behaves like.
    pub(crate) fn behaves_like(&self) -> Minor {
        self.emulates.unwrap_or_else(|| self.version.minor())
    }
}

/// Lists the apiservers that run as static pods.
pub(crate) async fn servers(kube: &kube::Client) -> Result<Vec<ApiServerVersion>> {
    let pods = upgrade::static_pods(kube).await?.into_iter().filter(|pod| pod.name == "kube-apiserver");
    let server = |pod: ControlPlanePod| {
        Some(ApiServerVersion { node: pod.node?, version: pod.version?.release(), emulates: pod.emulates })
    };
    Ok(pods.filter_map(server).collect())
}

/// Returns the minor version that a component of a static pod emulates; `None` if it does not have the flag.
pub(crate) fn of_pod(pod: &Pod, component: &str) -> Option<Minor> {
    let containers = &pod.spec.as_ref()?.containers;
    let container = containers.iter().find(|container| container.name == component)?;
    let words = container.command.iter().chain(&container.args).flatten().cloned();
    let (_, value) = flags::pairs(words).filter(|(name, _)| name == FLAG).last()?;
    minor_of_kube(&value)
}

/// Returns the minor version that a ClusterConfiguration sets for each component.
pub(crate) fn of_configuration(cluster: &Json) -> [(&'static str, Option<Minor>); 3] {
    COMPONENTS.map(|(component, _)| {
        let given = expected_pod::given(component, cluster);
        (component, given.get(FLAG).and_then(|value| minor_of_kube(value)))
    })
}

/// Returns the version of Kubernetes in the value of the flag: 1.33 in `kube=1.33`, `1.33` and `other=1.2,kube=1.33`.
fn minor_of_kube(value: &str) -> Option<Minor> {
    let version = |word: &str| match word.split_once('=') {
        Some((component, version)) => (component == KUBE).then(|| version.to_string()),
        None => Some(word.to_string()),
    };
    flags::listed(value).find_map(version)?.parse().ok()
}

/// Returns the minor version before the one of a release.
pub(crate) fn before(version: &Version) -> Minor {
    Minor { major: version.major, minor: version.minor.saturating_sub(1) }
}

/// Sets the emulated version in the ClusterConfiguration for a run, or removes it. The next `kubeadm upgrade` of each node
/// puts this into effect.
pub(crate) async fn configure(kube: &kube::Client, wanted: Option<Minor>, run: &str) -> Result<()> {
    let kept = CLUSTER.read(kube).await?;
    // While the configuration has an emulated version, it must be known whose it is.
    if wanted.is_some() && kept.rollback_window.as_deref() != Some(run) {
        CLUSTER.set_rollback_window(kube, Some(run)).await?;
    }
    if of_configuration(&kept.value).iter().any(|(_, now)| *now != wanted) {
        CLUSTER.write(kube, &yaml(&with(&kept.value, wanted)), kept.annotation.as_deref()).await?;
    }
    if wanted.is_none() && kept.rollback_window.is_some() {
        CLUSTER.set_rollback_window(kube, None).await?;
    }
    Ok(())
}

/// Returns a ClusterConfiguration with another emulated version.
fn with(cluster: &Json, wanted: Option<Minor>) -> Json {
    let value = wanted.map(|Minor { major, minor }| format!("{KUBE}={major}.{minor}"));
    let mut new = cluster.clone();
    for (_, part) in COMPONENTS {
        set_flag(&mut new, part, FLAG, value.as_deref());
    }
    new
}

/// Checks that no apiserver emulates a version that is older than `oldest`, which is the oldest one that works with the target.
pub(crate) async fn check_servers(kube: &kube::Client, target: &Version, oldest: Minor) -> Result<()> {
    let servers = servers(kube).await?;
    let old = servers.iter().find_map(|server| Some((server, server.emulates.filter(|old| *old < oldest)?)));
    let Some((ApiServerVersion { node, version, .. }, old)) = old else { return Ok(()) };
    let new = target.minor();
    let text = format!("kube-apiserver {version} on {node} emulates {old}, which is too old for {new}");
    let upgrade = Remedy::run("std/kubeadm-minor", &[("target", &version.to_string())]);
    let hint = Advice::new("finish that upgrade first: continue its run with `kup resume`, or ", upgrade, "");
    Err(VERSION_SKEW.failure(text, hint))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::document::documents;
    use crate::testing::fixture::Fixture;

    const MAP: &str = "/api/v1/namespaces/kube-system/configmaps/kubeadm-config";
    const NOW: &str = "apiServer:\n  extraArgs:\n  - name: v\n    value: \"2\"\napiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\n\
        kubernetesVersion: v1.33.4\n";

    fn old() -> Option<Minor> {
        Some("v1.33".parse().unwrap())
    }

    #[test]
    fn reads_the_value_of_the_flag() {
        for (value, minor) in [
            ("kube=1.33", "v1.33"),
            ("1.33", "v1.33"),
            ("other=1.2,kube=1.33", "v1.33"),
            ("other=1.2", ""),
            ("kube=new", ""),
        ] {
            assert_eq!(minor_of_kube(value), minor.parse().ok(), "{value}");
        }
    }

    #[test]
    fn both_formats_of_the_configuration_take_the_flag_and_lose_it_again() {
        let map =
            NOW.replace("  - name: v\n    value: \"2\"\n", "    v: \"2\"\n").replace("v1beta4", "v1beta3");
        for text in [NOW, &map] {
            let now = documents(text).unwrap().remove(0);
            assert!(of_configuration(&now).iter().all(|(_, minor)| minor.is_none()));
            let new = with(&now, old());
            assert!(of_configuration(&new).iter().all(|(_, minor)| *minor == old()), "{new}");
            let given = expected_pod::given("kube-apiserver", &new);
            assert_eq!((given["v"].as_str(), given[FLAG].as_str()), ("2", "kube=1.33"));
            let again = with(&new, None);
            assert_eq!(crate::components::configuration::differences(&now, &again), [""; 0], "{again}");
        }
    }

    #[tokio::test]
    async fn writes_the_configuration_only_if_it_changes() {
        let fixture = Fixture::default();
        fixture.cluster.put(
            MAP,
            json!({ "metadata": { "name": "kubeadm-config" }, "data": { "ClusterConfiguration": NOW } }),
        );
        let text = || fixture.cluster.get(MAP)["data"]["ClusterConfiguration"].as_str().unwrap().to_string();
        let kube = fixture.cluster.client();
        let patch = format!("PATCH {MAP}");
        configure(&kube, None, "r1").await.unwrap();
        assert_eq!((text().as_str(), fixture.cluster.sent(&patch).len()), (NOW, 0));
        for run in ["r1", "r2", "r2"] {
            configure(&kube, old(), run).await.unwrap();
            assert_eq!(text().matches("value: kube=1.33\n").count(), 3, "{}", text());
            assert_eq!(CLUSTER.read(&kube).await.unwrap().rollback_window.as_deref(), Some(run));
        }
        assert_eq!(fixture.cluster.sent(&patch).len(), 3);
        configure(&kube, None, "r2").await.unwrap();
        assert!(!text().contains(FLAG), "{}", text());
        assert_eq!(CLUSTER.read(&kube).await.unwrap().rollback_window, None);
    }

    #[tokio::test]
    async fn an_emulated_version_counts_for_the_version_skew() {
        let fixture = Fixture::default();
        fixture.cluster.control_plane("n1", "v1.34.4");
        let kube = fixture.cluster.client();
        let path = "/api/v1/namespaces/kube-system/pods/kube-apiserver-n1";
        let version = |text: &str| text.parse::<Version>().unwrap();
        let next = version("v1.35.1");
        let same = version("v1.34.4");
        check_servers(&kube, &next, before(&next)).await.unwrap();
        let mut pod = fixture.cluster.get(path);
        pod["spec"]["containers"][0]["command"] = json!(["kube-apiserver", "--emulated-version=kube=1.33"]);
        fixture.cluster.put(path, pod);
        check_servers(&kube, &same, before(&same)).await.unwrap();
        for (target, oldest) in [(&next, before(&next)), (&same, same.minor())] {
            let failure = check_servers(&kube, target, oldest).await.unwrap_err();
            assert!(failure.message.contains("v1.34.4 on n1 emulates v1.33"), "{failure:?}");
            assert!(failure.hint.contains("--set target=v1.34.4"), "{failure:?}");
        }
    }
}
