//! What a plan can tell about kubeadm on each node. kubeadm's own preflight runs only after the download, and only for the next
//! hop. It also cannot know which kubeadm is on the PATH, or that its socket belongs to the wrong runtime.

use dsl::value::Version;
use engine::inventory::Node;
use engine::problem::{Advice, Finding, Remedy};
use runtime::action::Context;
use runtime::failed_read::OrLog;

use crate::api::{self, LiveNode};
use crate::args;
use crate::checks::{Findings, nameless};
use crate::finding::{CGROUPS, KUBEADM_PATH, KUBEADM_PREFLIGHT};
use crate::host::facts::{self, FactQuery, HostFacts};
use crate::host::runtimes::{self, Runtime};
use crate::host::{Host, binary, rancher, try_together};
use crate::kubeadm::kubelet_files::{self, ANNOTATION, INSTANCE};
use crate::kubeadm::options::KubeadmOptions;
use crate::kubeadm::upgrade;
use crate::preflight::check_machines::has_old_cgroups;
use crate::verb::Result;

/// The preflight check of kubeadm that refuses cgroups v1.
const SYSTEM: &str = "SystemVerification";

/// The last minor version whose kubeadm does not detect a missing socket by itself, and the only one that reads it on a worker.
/// kubernetes/kubernetes: cmd/kubeadm/app/util/config/cluster.go, `GetNodeRegistration`.
const NEEDS_SOCKET_UNTIL: u32 = 34;

/// The path of the kubeadm that packages install, with and without the merged /usr.
const PACKAGED: [&str; 2] = ["/usr/bin/kubeadm", "/bin/kubeadm"];
const ON_PATH: &str = "kubeadm on the PATH";

/// Returns the findings about the sockets and the cgroups of the nodes, for `check kubeadm options`.
pub(super) async fn check(cx: &Context, to: &Version, options: &KubeadmOptions) -> Result<Findings> {
    let nodes = api::live_nodes(&api::client(&cx.ports)?).await?;
    let mut findings = Findings::default();
    findings.named.extend(nodes.iter().filter_map(wrong_socket));
    findings.named.extend(old_cgroups(cx, to).filter(|_| !options.ignores(SYSTEM)));

    let unannotated = nodes.iter().filter(|node| node.cri_socket.is_none());
    let unannotated = unannotated.filter_map(|node| cx.inventory.nodes.get(&node.name));
    let missing = try_together(unannotated.map(|node| missing_socket(cx, node, to)).collect()).await?;
    findings.warnings.extend(missing.into_iter().flatten());
    Ok(findings)
}

/// Returns a warning if kubeadm will find no socket for a Node without the annotation. The run stops at its preflight.
/// <https://github.com/kubernetes/kubeadm/issues/1924>
async fn missing_socket(cx: &Context, node: &Node, to: &Version) -> Result<Option<Finding>> {
    let is_read = to.minor == NEEDS_SOCKET_UNTIL || (node.control_plane && to.minor < NEEDS_SOCKET_UNTIL);
    let is_upgraded = node.kubelet.as_ref() == Some(to);
    if !is_read || is_upgraded || node.windows || Host::named(cx, node).exists(INSTANCE).await? {
        return Ok(None);
    }

    let text = format!("kubeadm {to} will fail without the {ANNOTATION} annotation or {INSTANCE}");
    Ok(Some(KUBEADM_PREFLIGHT.on(&node.name, text).with_hint(kubelet_files::annotation_hint(node))))
}

/// Returns a finding for the nodes on which kubeadm stops because of cgroups v1. The configuration of the kubelet does not matter.
fn old_cgroups(cx: &Context, to: &Version) -> Option<Finding> {
    let nodes =
        cx.inventory.nodes.values().filter(|node| !node.outside_cluster && node.kubelet.as_ref() != Some(to));
    let places: Vec<String> =
        nodes.filter(|node| has_old_cgroups(node, to.minor())).map(|node| node.name.clone()).collect();
    let text = format!("cgroups v1 is in use, which fails the {SYSTEM} preflight check of kubeadm {to}");
    let other = format!(", or add `--set ignore_preflight_errors={SYSTEM}`");
    let hint =
        Advice::new("move these nodes to cgroups v2 with ", Remedy::run("std/cgroups-v2", &[]), &other);
    let never = "kubeadm would fail partway through the upgrade".to_string();
    (!places.is_empty()).then(|| Finding { places, never, ..CGROUPS.on("", text).with_hint(hint) })
}

/// Returns a finding if kubeadm would use another container runtime than the kubelet: it reads the socket from an annotation as old as the
/// node. <https://github.com/kubernetes/kubeadm/issues/2870>
fn wrong_socket(node: &LiveNode) -> Option<Finding> {
    let socket = node.cri_socket.as_deref()?;
    let (name, _) = runtimes::reported(&node.runtime);
    let asked = runtimes::TABLE.runtime.iter().find(|runtime| socket.contains(&runtime.socket_word))?;
    let usual = &Runtime::named(name).filter(|_| asked.name != name)?.socket;

    let node = &node.name;
    let text = format!("{node}: its kubelet uses {name}, but kubeadm would connect to {socket}");
    let hint = format!(
        "point kubeadm to the {name} socket: `kubectl annotate node {node} --overwrite kubeadm.alpha.kubernetes.io/cri-socket={usual}`"
    );
    Some(nameless(text).with_hint(hint))
}

/// Returns the command that lists the candidates for `kubeadm`. The PATH of sudo can lack /usr/local/bin, unlike the user's.
pub(super) fn path_query(node: &Node) -> Option<FactQuery> {
    let is_packaged =
        node.packages.is_some() && node.folder().is_none() && rancher::distribution(node).is_none();
    let line = "command -v kubeadm; test -x /usr/local/bin/kubeadm && echo /usr/local/bin/kubeadm";
    is_packaged.then(|| (ON_PATH.to_string(), line.to_string()))
}

/// Returns a finding if another kubeadm hides the one that the upgrade installs, for `check machines`.
pub(super) async fn other_kubeadm(cx: &Context, facts: &mut HostFacts) -> Result<Option<Finding>> {
    let other = facts.of(ON_PATH).lines().find(|path| path.starts_with('/') && !PACKAGED.contains(path));
    let Some(path) = other.map(str::to_string) else { return Ok(None) };
    let to = args::version(cx, "to")?;
    if facts.node.kubelet.as_ref() == Some(&to) {
        return Ok(None);
    }

    let link = format!("target of {path}");
    facts.add(cx, vec![facts::with_path(link.clone(), "readlink -f", &path)]).await?;
    if PACKAGED.contains(&facts.of(&link).trim()) {
        return Ok(None);
    }
    let version = binary::version_of(&Host::named(cx, &facts.node), &path).await.or_log();
    if version.is_some_and(|version| upgrade::can_upgrade(&version, &to)) {
        return Ok(None);
    }

    let text =
        format!("{path} comes first on the PATH, and hides the kubeadm {to} that the upgrade installs");
    let hint = Advice::new("remove it on the node: ", Remedy::shell(&["sudo", "rm", &path]), "");
    Ok(Some(KUBEADM_PATH.on(&facts.node.name, text).with_hint(hint)))
}

#[cfg(test)]
mod tests {
    use dsl::value::Value;
    use serde_json::json;

    use super::*;
    use crate::testing::fixture::Fixture;

    /// Returns a step for the node n1, which has no annotation.
    fn step(fixture: &Fixture, args: &[(&str, Value)], change: impl FnOnce(&mut Node)) -> Context {
        fixture.cluster.node("n1", "v1.31.4", false);
        let mut cx = fixture.step(args);
        let mut inventory = (*cx.inventory).clone();
        inventory.nodes[0].kubelet = "v1.31.4".parse().ok();
        change(&mut inventory.nodes[0]);
        cx.inventory = inventory.into();
        cx
    }

    async fn findings(cx: &Context, to: &str) -> Findings {
        check(cx, &to.parse().unwrap(), &KubeadmOptions::of(cx).unwrap()).await.unwrap()
    }

    #[test]
    fn reports_the_socket_of_another_runtime() {
        let node = |socket: &str, runtime: &str| {
            let info = json!({ "containerRuntimeVersion": runtime, "architecture": "", "bootID": "", "kernelVersion": "", "kubeProxyVersion": "",
                "kubeletVersion": "", "machineID": "", "operatingSystem": "", "osImage": "", "systemUUID": "" });
            let node = json!({ "metadata": { "name": "w1", "annotations": { ANNOTATION: socket } }, "status": { "nodeInfo": info } });
            wrong_socket(&serde_json::from_value(node).unwrap())
        };
        let found = node("/var/run/dockershim.sock", "containerd://1.7.27").unwrap();
        assert_eq!(
            found.text,
            "w1: its kubelet uses containerd, but kubeadm would connect to /var/run/dockershim.sock"
        );
        let command = "`kubectl annotate node w1 --overwrite \
            kubeadm.alpha.kubernetes.io/cri-socket=unix:///var/run/containerd/containerd.sock`";
        assert!(found.hint.ends_with(command), "{}", found.hint);
        assert_eq!(node("unix:///run/containerd/containerd.sock", "containerd://1.7.27"), None);
        assert_eq!(node("unix:///run/own.sock", "cri-o://1.33"), None);
    }

    #[tokio::test]
    async fn warns_of_a_missing_socket_if_this_kubeadm_needs_it() {
        for (to, control_plane, has_file, warns) in [
            ("v1.34.3", false, false, true),
            ("v1.34.3", false, true, false),
            ("v1.33.4", false, false, false),
            ("v1.33.4", true, false, true),
            ("v1.35.0", true, false, false),
        ] {
            let fixture =
                Fixture::default().ends(&format!("test -e {INSTANCE}"), i32::from(!has_file), "", "");
            let cx = step(&fixture, &[], |node| {
                node.control_plane = control_plane;
                node.runtime_socket = Some("unix:///run/own.sock".into());
            });
            let found = findings(&cx, to).await;
            assert_eq!((found.named.len(), found.warnings.len()), (0, usize::from(warns)), "{to}");
            assert!(
                found.warnings.iter().all(|warning| warning.hint.contains("cri-socket=unix:///run/own.sock"))
            );
        }
    }

    #[tokio::test]
    async fn cgroups_v1_need_an_ignored_preflight_check() {
        let refused = async |cgroup: &str, to: &str, ignored: &str| {
            let ignored = [("ignore_preflight_errors", Value::List(vec![Value::Text(ignored.into())]))];
            let cx = step(&Fixture::default(), &ignored, |node| node.cgroup = cgroup.into());
            findings(&cx, to).await.named.pop()
        };
        let finding = refused("v1", "v1.35.4", "Swap").await.unwrap();
        assert_eq!(
            finding.message(),
            "n1: cgroups v1 is in use, which fails the SystemVerification preflight check of kubeadm v1.35.4"
        );
        assert!(finding.hint.contains("--set ignore_preflight_errors=SystemVerification"));
        for word in ["SystemVerification", "systemverification", "all"] {
            assert_eq!(refused("v1", "v1.35.4", word).await, None, "{word}");
        }
        assert_eq!(refused("v1", "v1.34.4", "Swap").await, None);
        assert_eq!(refused("v2", "v1.35.4", "Swap").await, None);
    }

    #[tokio::test]
    async fn only_an_old_copy_of_kubeadm_on_the_path_is_refused() {
        const COPY: &str = "/usr/local/bin/kubeadm";
        for (listed, target, version, is_refused) in [
            ("/usr/bin/kubeadm", "", "", false),
            (COPY, COPY, "v1.33.4", true),
            ("/usr/bin/kubeadm\n/usr/local/bin/kubeadm", COPY, "v1.33.4", true),
            (COPY, COPY, "", true),
            (COPY, COPY, "v1.34.3", false),
            (COPY, "/usr/bin/kubeadm", "v1.33.4", false),
        ] {
            let fixture = Fixture::default().says(&format!("{COPY} version -o short"), version);
            let cx = step(&fixture, &[("to", Value::Version("v1.34.3".parse().unwrap()))], |_| ());
            let mut facts = HostFacts::read(&cx, &cx.inventory.nodes[0], Vec::new()).await.unwrap();
            facts.set(ON_PATH, listed.into());
            facts.set(&format!("target of {COPY}"), target.into());
            let found = other_kubeadm(&cx, &mut facts).await.unwrap();
            assert_eq!(found.is_some(), is_refused, "{listed} {target} {version}");
        }
    }
}
