//! Lets a downloaded kubeadm run the preflight of `kubeadm upgrade node`, before the control plane is upgraded.
//!
//! The phase writes nothing. It reads the cluster's configuration with the node's credentials, and from v1.33 on verifies the
//! kernel and the cgroups. kubernetes/kubernetes: cmd/kubeadm/app/cmd/phases/upgrade/node/preflight.go.

use dsl::value::Version;
use engine::inventory::Node;
use engine::problem::{Advice, Failure, FailureClass, Finding, Remedy};
use runtime::action::Context;

use crate::components::configuration::CLUSTER;
use crate::finding::KUBEADM_PREFLIGHT;
use crate::host::{Host, failure};
use crate::kubeadm::options::KubeadmOptions;
use crate::kubeadm::{ask_kubeadm, kubelet_files};
use crate::packages::downloaded::{BinaryAnswer, DownloadedBinary};
use crate::verb::Result;
use crate::{api, args};

/// On a control plane node, the phase would pull the old version's images with the new kubeadm's etcd, which no step needs.
const NO_PULLS: &str =
    "apiVersion: kubeadm.k8s.io/v1beta4\nkind: UpgradeConfiguration\nnode:\n  imagePullPolicy: Never\n";

/// The first minor version in which the phase accepts `--config`.
const CONFIG_FROM: u32 = 32;

/// Fails if the node fails the preflight. Returns warnings.
pub(super) async fn ask(cx: &Context) -> Result<Vec<String>> {
    let host = Host::of(cx)?;
    let version = args::version(cx, "version")?;
    let options = KubeadmOptions::of(cx)?;
    let Some(node) = host.node.as_deref().filter(|node| needs_preflight(node, &version)) else {
        return Ok(Vec::new());
    };
    if options.skips("preflight") {
        return Ok(Vec::new());
    }

    let Some(kubeadm) = DownloadedBinary::find(&host, "kubeadm", &version).await? else {
        return Ok(Vec::new());
    };
    // The kubeadm of a later hop rejects the cluster's current version.
    if !ask_kubeadm::is_next(&CLUSTER.read(&api::client(&cx.ports)?).await?, &version) {
        return Ok(Vec::new());
    }

    let mut words = ["upgrade", "node", "phase", "preflight"].map(String::from).to_vec();
    words.extend(options.ignored());
    let mut input = "";
    if node.control_plane {
        words.push("--config=/dev/stdin".to_string());
        input = NO_PULLS;
    }
    match kubeadm.ask(&host, &words, input).await? {
        BinaryAnswer::Accepted(_) => Ok(Vec::new()),
        BinaryAnswer::Unasked(warning) => Ok(vec![warning]),
        BinaryAnswer::Refused(said) => Err(refusal(node, &version, &options, &said)),
    }
}

fn needs_preflight(node: &Node, version: &Version) -> bool {
    let is_upgraded =
        node.kubelet.as_ref() == Some(version) && node.apiserver.as_ref().is_none_or(|own| own == version);
    !is_upgraded && (!node.control_plane || version.minor >= CONFIG_FROM)
}

/// Returns the failure for the errors that kubeadm has printed.
fn refusal(node: &Node, version: &Version, options: &KubeadmOptions, said: &str) -> Failure {
    let finding = |cause: &str, hint: Advice| -> Finding {
        let text = format!("the preflight of kubeadm {version} failed: {cause}");
        KUBEADM_PREFLIGHT.on(&node.name, text).with_hint(hint)
    };
    let errors: Vec<&str> = said.lines().map(str::trim).filter(|line| line.starts_with("[ERROR ")).collect();
    let cause = cause(said);

    let failure = if !errors.is_empty() {
        Failure::of(vec![finding(&errors.join("; "), ignore_hint(options, &errors))])
    } else if cause.contains(kubelet_files::ANNOTATION) {
        Failure::of(vec![finding(cause, kubelet_files::annotation_hint(node))])
    } else {
        // The API server or the container runtime may be restarting.
        let known = failure::known(said);
        let hint = known.map_or_else(
            || format!("fix this on {}; `kubeadm upgrade` would fail in the same way", node.name).into(),
            failure::KnownFailure::advice,
        );
        let class = known.map_or(FailureClass::Transient, |known| known.class);
        Failure { class, ..Failure::of(vec![finding(cause, hint)]) }
    };
    failure.with_output(failure::tail(said))
}

/// Proposes to ignore the checks in lines such as `[ERROR SystemVerification]: TEXT`, besides those that are ignored already.
fn ignore_hint(options: &KubeadmOptions, errors: &[&str]) -> Advice {
    let mut names: Vec<&str> = options.ignored_checks().collect();
    for (name, _) in errors.iter().filter_map(|line| line.strip_prefix("[ERROR ")?.split_once(']')) {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    let remedy = Remedy::set("ignore_preflight_errors", names.join(","));
    Advice::new("fix the node, or if the error is harmless there, add ", remedy, "")
}

/// Returns the cause of a failure that belongs to no check. An unreachable runtime is reported before the last error.
fn cause(said: &str) -> &str {
    let listed = said.split_once("Some fatal errors occurred:");
    let listed = listed.and_then(|(_, rest)| rest.split("[preflight]").next()?.trim().lines().next());
    let cause = listed.unwrap_or_else(|| ask_kubeadm::cause(said));
    cause.strip_prefix("error: ").unwrap_or(cause)
}

#[cfg(test)]
mod tests {
    use dsl::value::Value;
    use serde_json::json;

    use super::*;
    use crate::scripts;
    use crate::testing::fixture::{self, Fixture};

    const PHASE: &str = "upgrade node phase preflight";
    const FAILED: &str = "[preflight] Some fatal errors occurred:\n\
        \t[ERROR SystemVerification]: failed to parse kernel config: unable to load kernel module: \"configs\"\n\
        \t[ERROR SystemVerification]: missing required cgroups: cpuset\n\
        [preflight] If you know what you are doing, you can make a check non-fatal with `--ignore-preflight-errors=...`\n\
        error: error execution phase preflight: preflight checks failed\n";

    /// A node that has downloaded kubeadm `to`, in a cluster at `from`.
    struct Case {
        from: &'static str,
        to: &'static str,
        control_plane: bool,
        /// The options that kubeadm expects, with its exit code and its errors.
        answer: (&'static str, i32, &'static str),
    }

    const WORKER: Case =
        Case { from: "v1.33.4", to: "v1.34.3", control_plane: false, answer: ("", 1, FAILED) };

    fn list(words: &[&str]) -> Value {
        Value::List(words.iter().map(|word| Value::Text((*word).into())).collect())
    }

    async fn ask_with(case: Case, args: &[(&str, Value)]) -> Result<Vec<String>> {
        let (options, code, stderr) = case.answer;
        let script = scripts::ASK.argv(&["/opt/bin/kubeadm.next", "kubeadm"]).join(" ");
        let fixture = Fixture::default().says("/opt/bin/kubeadm.next version -o short", case.to).ends(
            &format!("{script} {PHASE}{options}"),
            code,
            "",
            stderr,
        );
        let text = format!("kind: ClusterConfiguration\nkubernetesVersion: {}\n", case.from);
        let map =
            json!({ "metadata": { "name": "kubeadm-config" }, "data": { "ClusterConfiguration": text } });
        fixture.cluster.put("/api/v1/namespaces/kube-system/configmaps/kubeadm-config", map);

        let mut cx = fixture.step(&[&[("version", Value::Version(case.to.parse().unwrap()))], args].concat());
        let node = fixture::node(&mut cx);
        node.control_plane = case.control_plane;
        node.kubelet = "v1.30.1".parse().ok();
        node.runtime = "containerd://2.1.4".into();
        let program =
            engine::inventory::InstalledBinary { path: "/opt/bin/kubeadm".into(), ..Default::default() };
        node.programs.insert("kubeadm".into(), program);
        ask(&cx).await
    }

    async fn ask_plainly(case: Case) -> Result<Vec<String>> {
        ask_with(case, &[("ignore_preflight_errors", list(&[]))]).await
    }

    #[tokio::test]
    async fn a_failed_check_is_quoted_and_added_to_the_ignored_ones() {
        let case = Case { answer: (" --ignore-preflight-errors=Swap", 1, FAILED), ..WORKER };
        let failure = ask_with(case, &[("ignore_preflight_errors", list(&["Swap"]))]).await.unwrap_err();

        let start =
            "n1: the preflight of kubeadm v1.34.3 failed: [ERROR SystemVerification]: failed to parse";
        assert!(failure.message.starts_with(start) && failure.message.ends_with("cpuset"), "{failure:?}");
        assert_eq!(
            failure.hint.remedies(),
            [Remedy::set("ignore_preflight_errors", "Swap,SystemVerification")]
        );
        assert_eq!(
            (failure.class, failure.findings[0].name()),
            (FailureClass::Final, "kubeadm-preflight@n1".into())
        );
    }

    #[tokio::test]
    async fn an_error_outside_the_checks_cannot_be_ignored_and_is_retried() {
        const RUNTIME: &str = "[preflight] Some fatal errors occurred:\nfailed to create new CRI runtime service: no such \
            socket[preflight] If you know what you are doing\nerror: error execution phase preflight: preflight checks failed\n";
        const API: &str = "error: unable to fetch the kubeadm-config ConfigMap: EOF\nTo see the stack trace of this error\n";
        for (said, end) in [(RUNTIME, "runtime service: no such socket"), (API, "ConfigMap: EOF")] {
            let failure = ask_plainly(Case { answer: ("", 1, said), ..WORKER }).await.unwrap_err();
            assert!(failure.message.ends_with(end) && failure.hint.remedies().is_empty(), "{failure:?}");
            assert_eq!(failure.class, FailureClass::Transient);
        }
    }

    #[tokio::test]
    async fn a_control_plane_node_is_asked_only_if_it_pulls_no_images() {
        let server =
            |from, to| Case { from, to, control_plane: true, answer: (" --config=/dev/stdin", 1, FAILED) };
        assert!(ask_plainly(server("v1.31.9", "v1.32.0")).await.is_err());
        assert_eq!(ask_plainly(server("v1.30.9", "v1.31.9")).await, Ok(Vec::new()));
        assert!(ask_plainly(Case { from: "v1.30.9", to: "v1.31.9", ..WORKER }).await.is_err());
    }

    #[tokio::test]
    async fn only_the_kubeadm_of_the_next_upgrade_is_asked() {
        // In a rollback window and before the workers' turn, the configuration has the new version already.
        for (from, is_asked) in [("v1.32.9", false), ("v1.33.4", true), ("v1.34.3", true), ("v1.35.0", false)]
        {
            assert_eq!(ask_plainly(Case { from, ..WORKER }).await.is_err(), is_asked, "{from}");
        }
    }

    #[tokio::test]
    async fn a_skipped_phase_runs_no_preflight() {
        let skipped = [("ignore_preflight_errors", list(&[])), ("skip_phases", list(&["preflight"]))];
        assert_eq!(ask_with(WORKER, &skipped).await, Ok(Vec::new()));
    }

    #[tokio::test]
    async fn a_node_that_cannot_run_the_download_gets_a_warning() {
        let warnings = ask_plainly(Case { answer: ("", 126, "Permission denied"), ..WORKER }).await.unwrap();
        assert!(warnings[0].contains("n1 cannot run the new kubeadm"), "{warnings:?}");
    }
}
