//! `kubectl get --raw=/metrics` on a control plane, sent to its own apiserver. Only the metric about
//! deprecated APIs and the start time are simulated. The `kubectl` of k3s and RKE2 only asks for `/readyz`.

use runtime::port::Output;

use crate::cli::{CONNECTION_REFUSED, ToolResult, failure, success, unsupported};
use crate::node::process::Process;
use crate::node::symptoms::removed_api;

pub(super) fn kubectl(process: &Process, args: &[&str]) -> Output {
    let raw = args.iter().find_map(|arg| arg.strip_prefix("--raw="));
    if raw != Some("/metrics") || !args.contains(&"get") {
        return unsupported("kubectl", args);
    }
    let config =
        args.iter().find_map(|arg| arg.strip_prefix("--kubeconfig=")).unwrap_or("/root/.kube/config");
    if !process.on(|n| n.files.exists(config)) {
        return failure(1, format!("error: stat {config}: no such file or directory\n"));
    }
    process.world(|w| {
        if !w.component_up(&process.node, "kube-apiserver") {
            return failure(1, CONNECTION_REFUSED);
        }
        success(removed_api::metrics(w, &process.node))
    })
}

/// Runs `kubectl get --raw /readyz` of k3s and RKE2, against the server's own apiserver.
pub(super) async fn ready(process: &Process, args: &[&str]) -> ToolResult {
    let (["--kubeconfig", _, "get", "--raw", "/readyz"] | ["get", "--raw", "/readyz"]) = args else {
        return Err(unsupported("kubectl", args));
    };
    process.busy(80, 200).await?;
    let node = &process.node;
    process.world(|w| match w.component_up(node, "kube-apiserver") {
        true if w.etcd.answers(node) || !w.etcd.members.contains_key(node) => Ok(success("ok")),
        true => Err(etcd_failed()),
        false => Err(failure(1, CONNECTION_REFUSED)),
    })
}

fn etcd_failed() -> Output {
    let stderr = "Error from server (InternalError): an error on the server (\"[-]etcd failed: reason \
        withheld\") has prevented the request from succeeding\n";
    failure(1, stderr)
}
