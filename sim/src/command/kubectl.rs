//! `kubectl --raw` on a control plane, sent to its own apiserver: the dry run of a pod, and `/metrics`. Only the metric about
//! deprecated APIs and the start time are simulated. The `kubectl` of k3s and RKE2 only asks for `/readyz`.

use runtime::port::{Command, Output};
use serde_json::{Value, json};

use crate::api::admission;
use crate::cli::{CONNECTION_REFUSED, ToolResult, failure, success, unsupported};
use crate::node::process::Process;
use crate::node::symptoms::removed_api;
use crate::world::World;

pub(super) fn kubectl(process: &Process, args: &[&str], stdin: &[u8]) -> Output {
    let raw = args.iter().find_map(|arg| arg.strip_prefix("--raw="));
    let dry_run_in =
        raw.and_then(|path| path.strip_prefix("/api/v1/namespaces/")?.strip_suffix("/pods?dryRun=All"));
    let reads_metrics = raw == Some("/metrics") && args.contains(&"get");
    if !reads_metrics && dry_run_in.is_none() {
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
        match dry_run_in {
            Some(namespace) => dry_run(w, &process.node, namespace, args, stdin),
            None => success(removed_api::metrics(w, &process.node)),
        }
    })
}

fn dry_run(world: &World, node: &str, namespace: &str, args: &[&str], stdin: &[u8]) -> Output {
    let mut new: Value = serde_json::from_slice(stdin).unwrap_or_default();
    if !new["metadata"].is_object() {
        return failure(1, "Error from server (BadRequest): the object provided is unrecognized\n");
    }
    new["metadata"]["namespace"] = json!(namespace);

    let impersonated = args.iter().find_map(|arg| arg.strip_prefix("--as="));
    match admission::dry_run_on(world, node, &mut new, impersonated) {
        Ok(()) => success(new.to_string()),
        Err(error) => failure(1, error),
    }
}

/// Runs `kup-rewrite`. An answer to `kubectl get RESOURCE` or `kubectl patch RESOURCE` can make it fail.
pub(super) async fn rewrite(process: &Process, resource: &str, command: &Command) -> ToolResult {
    const CONFIG: &str = "/etc/kubernetes/admin.conf";
    if !command.root || !process.on(|n| n.files.exists(CONFIG)) {
        return Err(failure(1, format!("error: cannot load {CONFIG}\n")));
    }
    process.busy(500, 3000).await?;

    let node = &process.node;
    process.world(|w| {
        if !w.component_up(node, "kube-apiserver") {
            return Err(failure(1, CONNECTION_REFUSED));
        }
        if !w.reaches_etcd(node) {
            return Err(etcd_failed());
        }
        for line in ["get", "patch"].map(|verb| format!("kubectl {verb} {resource}")) {
            if let Some(output) = super::sh::answer(w, node, &line).filter(|output| !output.ok()) {
                return Err(output);
            }
        }
        Ok(success(""))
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
