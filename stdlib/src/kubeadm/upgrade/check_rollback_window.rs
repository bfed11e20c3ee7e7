//! `check rollback window`: checks whether the control plane can first run the new version so that it still behaves like the old
//! one. The run repeats this check after each pause, so it also passes while the upgrade is on its way. But it refuses to
//! continue the upgrade of another run, because a rollback only undoes the changes of its own run.

use dsl::value::{Minor, Version};
use engine::problem::{Advice, Failure, Remedy};
use runtime::action::Context;

use crate::components::configuration::CLUSTER;
use crate::finding::VERSION_SKEW;
use crate::host::flags::{self, Flags};
use crate::kubeadm::emulation::{self, ApiServerVersion, TABLE};
use crate::kubeadm::expected_pod;
use crate::release::{RELEASES, numbers};
use crate::verb::Result;
use crate::{api, args};

const NO_ROLLBACK_WINDOW: &str = "remove `rollback_window` to upgrade without a rollback window";

/// The state of the control plane.
struct ControlPlane {
    servers: Vec<ApiServerVersion>,
    /// The emulated version of each component in the ClusterConfiguration.
    configured: [(&'static str, Option<Minor>); 3],
    /// The image tag of each etcd member that runs as a static pod, by node.
    etcd: Vec<(String, String)>,
    /// The run that keeps a way back open, if there is one.
    opened_by: Option<String>,
}

/// Implements `check rollback window`.
pub(crate) async fn check(cx: &Context) -> Result<String> {
    let to = args::version(cx, "to")?.release();
    let kube = api::client(&cx.ports)?;
    let servers = emulation::servers(&kube).await?;
    let kept = CLUSTER.read(&kube).await?;
    let configured = emulation::of_configuration(&kept.value);
    let mut etcd = Vec::new();
    let mut flags = vec![expected_pod::given("kube-apiserver", &kept.value)];
    for pod in api::static_pods(&kube).await?.iter() {
        if api::component(pod) == Some("kube-apiserver") {
            flags.push(flags::of_words(api::command_words(pod).cloned()));
        }
        if api::component(pod) == Some("etcd")
            && let Some(spec) = &pod.spec
            && let Some(image) = spec.containers.first().and_then(|container| container.image.as_deref())
        {
            let tag = api::tag(image).unwrap_or(image).to_string();
            etcd.push((spec.node_name.clone().unwrap_or_default(), tag));
        }
    }
    let now = ControlPlane { servers, configured, etcd, opened_by: kept.rollback_window };
    let mut text = judge(&to, &now, &cx.run_id)?;
    // An upgrade that has begun must be able to end.
    if now.servers.iter().all(|server| server.version.minor() < to.minor()) {
        text.push_str(&unstable_features(&to, &flags)?);
    }
    if let Some(note) = TABLE.dated.note("emulated versions", to.minor()) {
        text.push_str(&format!("; note: {note}"));
    }
    Ok(text)
}

/// Refuses API servers that serve a beta or alpha API. The controllers of the new version use its successor, which the old
/// version does not have. Returns a note about feature gates, or nothing.
/// Source: KEP 4330, "API availability in forward-compatible mode".
fn unstable_features(to: &Version, servers: &[Flags]) -> Result<String> {
    let enabled = |flag: &'static str| {
        servers.iter().flat_map(move |flags| flags::switches(flags, flag)).filter(|(_, on)| *on)
    };
    let is_early = |version: &str| version.contains("beta") || version.contains("alpha");
    let is_unstable = |api: &str| api == "api/all" || api.split('/').nth(1).is_some_and(is_early);
    if let Some((api, _)) = enabled("runtime-config").find(|(api, _)| is_unstable(api)) {
        let old = emulation::before(to);
        let text = format!(
            "kube-apiserver enables {api} in `--runtime-config`: the {to} scheduler and controllers may \
             need a newer version of that API, which is not served while emulating {old}"
        );
        return refuse(text, NO_ROLLBACK_WINDOW);
    }
    let note = "; note: kube-apiserver enables feature gates, and Kubernetes does not support alpha features during a rollback window";
    Ok(enabled("feature-gates").next().map_or("", |_| note).to_string())
}

fn judge(to: &Version, now: &ControlPlane, run: &str) -> Result<String> {
    let new = to.minor();
    if now.servers.is_empty() {
        return refuse("no kube-apiserver runs as a static pod".to_string(), NO_ROLLBACK_WINDOW);
    }
    if let Some(settled) = now.servers.iter().find(|server| server.behaves_like() >= new) {
        return judge_closed(to, &now.servers, settled);
    }
    // The flag leaves the ClusterConfiguration when the upgrade is finished. Until then, only one run can go back.
    let is_open = now.configured.iter().any(|(_, minor)| minor.is_some());
    let is_switched = |server: &&ApiServerVersion| server.version.minor() > server.behaves_like();
    if is_open
        && now.opened_by.as_deref() != Some(run)
        && let Some(server) = now.servers.iter().find(is_switched)
    {
        return Err(belongs_to_another(server, now.opened_by.as_deref()));
    }
    judge_emulation(to, now)
}

/// Checks that the new version can behave like the one that the control plane has now.
fn judge_emulation(to: &Version, now: &ControlPlane) -> Result<String> {
    let (old, new) = (emulation::before(to), to.minor());
    if new < TABLE.since {
        let text = format!("{new} cannot emulate {old}: version emulation requires {} or later", TABLE.since);
        return refuse(text, NO_ROLLBACK_WINDOW);
    }
    if let Some(server) = now.servers.iter().find(|server| server.behaves_like() != old) {
        let node = &server.node;
        let other = server.behaves_like();
        let text = format!("kube-apiserver on {node} acts as {other}, but {to} would emulate {old}");
        return refuse(text, &format!("upgrade the cluster to {old} first"));
    }
    for (component, minor) in now.configured {
        if let Some(other) = minor.filter(|minor| *minor != old) {
            let text = format!("the ClusterConfiguration makes {component} emulate {other}, not {old}");
            let hint =
                "remove `emulated-version` from it: `kubectl -n kube-system edit configmap kubeadm-config`";
            return refuse(text, hint);
        }
    }
    // etcd stays the same until the way back is closed, so it must be one that the new version works with.
    let needed = RELEASES.of(old).map_or("", |release| release.etcd.as_str());
    if let Some((node, tag)) = now.etcd.iter().find(|(_, tag)| numbers(tag) < numbers(needed)) {
        let text = format!(
            "etcd on {node} is {tag}, but {to} needs at least {needed}, and etcd is not upgraded during the rollback window"
        );
        return refuse(text, &format!("upgrade to the latest {old} patch first, without `rollback_window`"));
    }
    Ok(format!("{to} can emulate {old} until you finish the upgrade"))
}

/// Judges a control plane in which the apiserver `settled` already behaves like the new version.
fn judge_closed(to: &Version, servers: &[ApiServerVersion], settled: &ApiServerVersion) -> Result<String> {
    let (old, new) = (emulation::before(to), to.minor());
    // The programs are replaced first, so the upgrade is on its way if all of them are new.
    if let Some(ApiServerVersion { node, version, .. }) =
        servers.iter().find(|server| server.version.minor() != new)
    {
        let older = format!("kube-apiserver on {node} is {version}");
        let text = format!("{older}, but the one on {} already acts as {new}", settled.node);
        return refuse(text, NO_ROLLBACK_WINDOW);
    }
    if servers.iter().any(|server| server.behaves_like() < new) {
        return Ok(format!("the rollback window for {old} is closed, and the upgrade continues"));
    }
    if servers.iter().all(|server| server.version == *to) {
        return Ok(format!("already at {to}"));
    }
    let text = format!("{to} is a patch upgrade, so there is no older minor version to emulate");
    let hint = Advice::new(
        "a rollback window needs a minor upgrade; to patch without one: ",
        Remedy::set("rollback_window", "0s"),
        "",
    );
    Err(VERSION_SKEW.failure(text, hint))
}

/// Returns the failure for a control plane on which another run keeps a way back open, with the next commands.
fn belongs_to_another(server: &ApiServerVersion, run: Option<&str>) -> Failure {
    let node = &server.node;
    let version = &server.version;
    let old = server.behaves_like();
    let finish = format!(
        "to finish that upgrade instead, repeat your command for {version} without `rollback_window`"
    );
    let (whose, back) = match run {
        Some(run) => (
            format!("run {run} started this upgrade, and only that run can roll it back"),
            format!("`kup rollback {run}` restores {old}, on the machine that started that run"),
        ),
        None => (
            "no kup run started this upgrade, so `kup rollback` cannot roll it back".to_string(),
            format!("std/rollback-control-plane downgrades to {old}"),
        ),
    };
    let text = format!("kube-apiserver {version} on {node} emulates {old}: {whose}");
    VERSION_SKEW.failure(text, format!("{back}; {finish}"))
}

fn refuse(text: String, hint: &str) -> Result<String> {
    Err(VERSION_SKEW.failure(text, hint))
}

#[cfg(test)]
mod tests {
    use dsl::value::Value;

    use super::*;

    /// Each apiserver is `VERSION` or `VERSION as EMULATED`.
    fn control_plane(servers: &[&str], configured: &str, etcd: &str) -> ControlPlane {
        let server = |(i, text): (usize, &&str)| {
            let (version, emulates) = text.split_once(" as ").unwrap_or((*text, ""));
            ApiServerVersion {
                node: format!("cp{}", i + 1),
                version: version.parse().unwrap(),
                emulates: emulates.parse().ok(),
            }
        };
        let configured = configured.parse().ok();
        ControlPlane {
            servers: servers.iter().enumerate().map(server).collect(),
            configured: [
                ("kube-apiserver", configured),
                ("kube-controller-manager", configured),
                ("kube-scheduler", configured),
            ],
            etcd: vec![("cp1".to_string(), etcd.to_string())],
            opened_by: Some("r1".to_string()),
        }
    }

    fn judged(to: &str, now: &ControlPlane) -> String {
        match judge(&to.parse().unwrap(), now, "r1") {
            Ok(text) => text,
            Err(failure) => format!("refused: {}", failure.message),
        }
    }

    #[test]
    fn passes_at_every_point_of_the_upgrade() {
        for (servers, configured, text) in [
            (["v1.33.4", "v1.33.4"], "", "v1.34.4 can emulate v1.33 until you finish the upgrade"),
            (["v1.33.4", "v1.33.4"], "v1.33", "v1.34.4 can emulate v1.33 until you finish the upgrade"),
            (
                ["v1.34.4 as v1.33", "v1.33.4"],
                "v1.33",
                "v1.34.4 can emulate v1.33 until you finish the upgrade",
            ),
            (
                ["v1.34.4 as v1.33", "v1.34.4 as v1.33"],
                "",
                "v1.34.4 can emulate v1.33 until you finish the upgrade",
            ),
            (
                ["v1.34.4", "v1.34.4 as v1.33"],
                "",
                "the rollback window for v1.33 is closed, and the upgrade continues",
            ),
            (["v1.34.4", "v1.34.4"], "", "already at v1.34.4"),
        ] {
            assert_eq!(
                judged("v1.34.4", &control_plane(&servers, configured, "3.5.21-0")),
                text,
                "{servers:?}"
            );
        }
    }

    #[test]
    fn refuses_what_would_not_be_a_rollback_window() {
        for (to, servers, configured, etcd, text) in [
            (
                "v1.34.4",
                ["v1.34.2", "v1.34.2"],
                "",
                "3.6.5-0",
                "is a patch upgrade, so there is no older minor version to emulate",
            ),
            (
                "v1.34.4",
                ["v1.34.4", "v1.33.4"],
                "",
                "3.6.5-0",
                "on cp2 is v1.33.4, but the one on cp1 already acts as v1.34",
            ),
            ("v1.31.9", ["v1.30.9", "v1.30.9"], "", "3.5.15-0", "v1.31 cannot emulate v1.30"),
            ("v1.35.1", ["v1.34.4 as v1.33", "v1.34.4"], "", "3.6.5-0", "on cp1 acts as v1.33"),
            (
                "v1.34.4",
                ["v1.33.4", "v1.33.4"],
                "v1.32",
                "3.5.21-0",
                "kube-apiserver emulate v1.32, not v1.33",
            ),
            ("v1.34.4", ["v1.33.4", "v1.33.4"], "", "3.5.15-0", "etcd on cp1 is 3.5.15-0"),
            ("v1.34.4", ["v1.33.4", "v1.33.4"], "", "latest", "etcd on cp1 is latest"),
        ] {
            let said = judged(to, &control_plane(&servers, configured, etcd));
            assert!(said.starts_with("refused: ") && said.contains(text), "{servers:?}: {said}");
        }
    }

    #[test]
    fn only_one_run_can_have_a_rollback_window() {
        let switched = ["v1.34.4 as v1.33", "v1.33.4"];
        let judged = |servers: &[&str], configured: &str, opened_by: Option<&str>| {
            let opened_by = opened_by.map(str::to_string);
            let now = ControlPlane { opened_by, ..control_plane(servers, configured, "3.5.21-0") };
            judge(&"v1.34.4".parse().unwrap(), &now, "r2")
        };
        let failure = judged(&switched, "v1.33", Some("r1")).unwrap_err();
        assert_eq!(
            failure.message,
            "kube-apiserver v1.34.4 on cp1 emulates v1.33: run r1 started this upgrade, and only that run can roll it back"
        );
        assert!(failure.hint.starts_with("`kup rollback r1` restores v1.33"), "{failure:?}");
        let failure = judged(&switched, "v1.33", None).unwrap_err();
        assert!(failure.message.contains("no kup run started this upgrade"), "{failure:?}");
        // The other run has changed no node yet, or this run or the other one finishes the upgrade.
        assert!(judged(&["v1.33.4", "v1.33.4"], "v1.33", Some("r1")).is_ok());
        assert!(judged(&["v1.34.4 as v1.33", "v1.34.4 as v1.33"], "", Some("r1")).is_ok());
        assert!(judged(&["v1.34.4", "v1.34.4 as v1.33"], "v1.33", Some("r1")).is_ok());
        assert!(judged(&switched, "v1.33", Some("r2")).is_ok());
    }

    #[test]
    fn a_refusal_cannot_be_accepted() {
        let now = control_plane(&[], "", "3.5.21-0");
        let failure = judge(&"v1.34.4".parse().unwrap(), &now, "r1").unwrap_err();
        assert!(!failure.findings[0].never.is_empty());
    }

    #[tokio::test]
    async fn a_beta_api_prevents_a_rollback_window() {
        let check = async |version: &str, flag: &str| {
            let fixture = crate::testing::fixture::Fixture::default();
            fixture.cluster.control_plane("n1", version);
            fixture.cluster.remove("/api/v1/namespaces/kube-system/pods/etcd-n1");
            let map = serde_json::json!({ "metadata": { "name": "kubeadm-config" }, "data": { "ClusterConfiguration": "kind: ClusterConfiguration" } });
            fixture.cluster.put("/api/v1/namespaces/kube-system/configmaps/kubeadm-config", map);
            let path = "/api/v1/namespaces/kube-system/pods/kube-apiserver-n1";
            let mut pod = fixture.cluster.get(path);
            pod["spec"]["containers"][0]["command"] = serde_json::json!(["kube-apiserver", flag]);
            fixture.cluster.put(path, pod);
            super::check(&fixture.step(&[("to", Value::Version("v1.34.4".parse().unwrap()))])).await
        };
        for api in ["resource.k8s.io/v1beta1=true", "batch/v1=true,api/beta", "api/all=true"] {
            let flag = format!("--runtime-config={api}");
            assert!(
                check("v1.33.4", &flag).await.unwrap_err().message.contains("`--runtime-config`"),
                "{api}"
            );
            assert!(check("v1.34.4", &flag).await.is_ok(), "{api}");
        }
        assert!(!check("v1.33.4", "--runtime-config=api/beta=false").await.unwrap().contains("note"));
        assert!(check("v1.33.4", "--feature-gates=A=true").await.unwrap().contains("alpha features"));
    }
}
