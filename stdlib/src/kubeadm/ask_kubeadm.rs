//! Lets kubeadm validate a configuration.
//!
//! Before an upgrade, the downloaded kubeadm does this with `kubeadm config images list`, because an upgrade only warns of an
//! unknown field. A changed configuration must pass `kubeadm config validate`, which refuses such a field.

use dsl::value::Version;
use engine::inventory::Node;
use engine::problem::Failure;
use runtime::action::Context;
use serde_json::{Value as Json, json};

use crate::api;
use crate::components::configuration::{CLUSTER, ConfigurationKind, StoredConfiguration};
use crate::components::yaml::yaml;
use crate::finding::KUBEADM_CONFIGURATION;
use crate::host::{Host, facts, failure};
use crate::packages::downloaded::{BinaryAnswer, DownloadedBinary};
use crate::verb::Result;

/// Returns the images of a control plane, or `None` if the node has no kubeadm of this version that can list them.
pub(crate) async fn images(
    host: &Host,
    kept: &StoredConfiguration,
    to: &Version,
) -> Result<Option<Vec<String>>> {
    let Some(kubeadm) = DownloadedBinary::find(host, "kubeadm", to).await? else { return Ok(None) };
    let mut configuration = kept.value.clone();
    configuration["kubernetesVersion"] = json!(to.to_string());
    let args = ["config", "images", "list", "--config", "/dev/stdin"].map(String::from);
    match kubeadm.ask(host, &args, &yaml(&configuration)).await? {
        BinaryAnswer::Accepted(said) => {
            // A login script can print other lines.
            let is_image = |line: &&str| line.contains('/') && line.contains(':') && !line.contains(' ');
            let images: Vec<String> = said.stdout.lines().filter(is_image).map(String::from).collect();
            Ok(Some(images).filter(|images| !images.is_empty()))
        }
        // Each upgrade converts the configuration, so the kubeadm of a later hop will get another one.
        BinaryAnswer::Refused(said) if is_next(kept, to) => {
            let text = format!("kubeadm {to} rejects the ClusterConfiguration: {}", cause(&said));
            let hint = "fix it: `kubectl -n kube-system edit configmap kubeadm-config`";
            Err(KUBEADM_CONFIGURATION.failure(text, hint).with_output(failure::tail(&said)))
        }
        // `download packages` has warned if the node cannot run a downloaded program.
        BinaryAnswer::Refused(_) | BinaryAnswer::Unasked(_) => Ok(None),
    }
}

/// Returns whether the kubeadm of a version is the next one to read this configuration.
pub(super) fn is_next(kept: &StoredConfiguration, to: &Version) -> bool {
    kept.version().is_none_or(|now| (now.minor..=now.minor + 1).contains(&to.minor))
}

/// Lets the installed kubeadm of a control plane node validate a configuration with the changes of the file in `path`.
pub(super) async fn validate(
    cx: &Context,
    kind: &ConfigurationKind,
    wanted: &Json,
    path: &str,
) -> Result<()> {
    let cluster = CLUSTER.read(&api::client(&cx.ports)?).await?.value;
    let mut documents = vec![yaml(wanted)];
    if kind.name != CLUSTER.name {
        // kubeadm accepts any KubeletConfiguration that comes without a document of its own.
        documents.push(yaml(&json!({
            "apiVersion": cluster["apiVersion"], "kind": CLUSTER.name, "kubernetesVersion": cluster["kubernetesVersion"],
        })));
    }

    // Without these values, kubeadm would take them from the host, and could fail there.
    documents.push(yaml(&json!({
        "apiVersion": cluster["apiVersion"], "kind": "InitConfiguration",
        "nodeRegistration": { "name": "node", "criSocket": "unix:///run/unused.sock" },
    })));
    let input = documents.join("---\n");
    let args = ["config", "validate", "--config", "/dev/stdin"].map(String::from);

    let hint = "kup validates the change with kubeadm, so it needs SSH access to a control plane node";
    let mut unasked = Failure::last("no control plane node found").with_hint(hint);
    let nodes: Vec<&Node> = facts::control_planes(cx).collect();
    for node in nodes {
        let host = Host::named(cx, node);
        match DownloadedBinary::installed(&host, "kubeadm").ask(&host, &args, &input).await {
            Ok(BinaryAnswer::Accepted(_)) => return Ok(()),
            Ok(BinaryAnswer::Refused(said)) => {
                let text =
                    format!("kubeadm on {} rejects the new {}: {}", node.name, kind.name, cause(&said));
                let hint = format!(
                    "fix {path}, or if the error is not in that file: `kubectl -n kube-system edit configmap {}`",
                    kind.map
                );
                return Err(Failure::last(text)
                    .with_hint(hint)
                    .with_output(failure::tail(&said))
                    .for_certain());
            }
            Ok(BinaryAnswer::Unasked(_)) => {
                let text = format!("{} cannot run kubeadm to validate the new {}", node.name, kind.name);
                unasked =
                    Failure::last(text).with_hint("check that `sudo kubeadm version` works on that node");
            }
            Err(failure) => unasked = failure,
        }
    }
    Err(unasked)
}

/// Returns the line with the error, which follows kubeadm's warnings.
pub(super) fn cause(said: &str) -> &str {
    said.lines().rfind(|line| !line.starts_with("To see the stack trace")).unwrap_or_default()
}
