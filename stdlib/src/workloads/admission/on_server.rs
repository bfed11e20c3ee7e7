//! Sends a dry run to the API server of one kubeadm node. While this node is drained, kup's own requests reach the servers with
//! the old version, but the controller manager may already use the new one.

use engine::problem::Failure;
use runtime::port::Command;

use super::replacement::{ReplacementPod, SamplePod};
use super::{AdmissionResult, dry_run_error, dry_run_path};
use crate::components::component;
use crate::health::probe;
use crate::host::{Host, failure};
use crate::verb::Result;

/// Returns the refusal of a host's API server, if it has one.
pub(crate) async fn refusal(kube: &kube::Client, host: &Host, sample: &SamplePod) -> Result<Option<String>> {
    let Some(new) = ReplacementPod::read(kube, sample).await? else { return Ok(None) };
    let flags = probe::manifest_flags(host).await.map_err(|error| failure::shell(&error))?;

    let mut argv = vec![
        "kubectl".to_string(),
        "--kubeconfig=/etc/kubernetes/admin.conf".to_string(),
        format!("--server={}", component::server_address(&flags)),
        "--tls-server-name=kubernetes".to_string(),
        "--request-timeout=20s".to_string(),
    ];
    argv.extend(new.creator.map(|user| format!("--as={user}")));
    argv.extend(["create".to_string(), format!("--raw={}", dry_run_path(sample)), "-f".into(), "-".into()]);
    let output = host
        .run(Command { stdin: new.pod.to_string().into_bytes(), ..Command::read(argv).as_root() })
        .await?;

    // The quota and the name are checked last, and all servers agree on them.
    let error = Vec::from_iter(output.stderr.lines().filter(|line| !line.starts_with("Warning:"))).join(" ");
    if output.ok() || error.contains("(AlreadyExists)") || error.contains("exceeded quota") {
        return Ok(None);
    }
    let code = if error.contains(" is invalid") { 422 } else { 0 };
    let words = error.split_once(": ").map_or("", |(_, words)| words);
    match dry_run_error::read(code, words, new.creator.is_none()) {
        Some(AdmissionResult::Refused(words)) => Ok(Some(words)),
        Some(_) | None => {
            Err(Failure::last(format!("`kubectl` failed on {}: {}", host.name, failure::tail(&error))))
        }
    }
}
