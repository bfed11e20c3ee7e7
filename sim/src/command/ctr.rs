//! `ctr -n k8s.io`, the client of containerd. It runs a tool from a local image and accesses the containers
//! of the kubelet.

use runtime::port::Output;

use super::crictl::{container, running, stop};
use super::{containerd, etcd};
use crate::cli::{ToolResult, failure, lines, success, unsupported};
use crate::node::process::Process;
use crate::node::static_pods;
use crate::world::Node;
use crate::world::manifests::manifest_path;
use crate::world::node::COMPONENTS;

/// Runs `ctr -n k8s.io images ls -q name==IMAGE` and `ctr -n k8s.io run ... IMAGE ID PROGRAM ...`. Also lists
/// containers, runs a program in one, and stops one.
pub(super) async fn ctr(process: &Process, args: &[&str]) -> ToolResult {
    process.busy(30, 90).await?;
    if let ["deprecations", "list", ..] = args {
        return Ok(process.on(|node| containerd::deprecations(node)));
    }
    let ["-n", "k8s.io", words @ ..] = args else { return Ok(unsupported("ctr", args)) };
    let no_container =
        |id: &str| failure(1, format!("ctr: container \"{id}\" in namespace \"k8s.io\": not found\n"));
    match words {
        ["images", "ls", "-q", filter] => {
            let image = filter.trim_start_matches("name==");
            let there = process.on(|n| etcd_image(n).as_deref() == Some(image));
            Ok(success(if there { format!("{image}\n") } else { String::new() }))
        }
        ["run", "--rm", "--mount", _, image, _, program @ ("etcdctl" | "etcdutl"), rest @ ..] => {
            if process.on(|n| etcd_image(n).as_deref() != Some(*image)) {
                return Ok(failure(1, format!("ctr: image \"{image}\": not found\n")));
            }
            process.busy(400, 1500).await?;
            etcd::tool_in_image(process, program, rest).await
        }
        ["containers", "ls", "-q", filter] => {
            let of_pod = |name: &str| format!(",labels.\"io.kubernetes.pod.name\"=={name}-{}", process.node);
            let is_wanted =
                |name: &&str| filter.strip_suffix(&of_pod(name)).unwrap_or(filter) == filter_for(name);
            let component = COMPONENTS.into_iter().find(is_wanted);
            let id =
                component.and_then(|component| process.world(|w| container(w, &process.node, component)));
            // The list also contains the container from before the last restart, with another ID.
            Ok(success(lines(id.map(|id| format!("{}\n{id}", id.chars().rev().collect::<String>())))))
        }
        ["tasks", "ls"] => {
            let rows =
                (901..).zip(running(process)).map(|(pid, (_, id))| format!("{id}    {pid}    RUNNING"));
            Ok(success(format!("TASK    PID    STATUS    \n{}", lines(rows))))
        }
        ["tasks", "exec", "--exec-id", _, id, program @ ("etcdctl" | "etcdutl"), rest @ ..] => {
            let is_running = running(process).contains(&("etcd", id.to_string()));
            if is_running { etcd::tool_in_image(process, program, rest).await } else { Ok(no_container(id)) }
        }
        ["tasks", "kill", "-s", "SIGTERM" | "SIGKILL", id] => {
            stop(process, id).await.map(|_| success("")).map_err(|_| no_container(id))
        }
        _ => Ok(unsupported("ctr", args)),
    }
}

/// Returns the etcd image that the node has pulled. It is read from the manifest, even if kup has moved the
/// manifest away.
fn etcd_image(node: &Node) -> Option<String> {
    let paths = [manifest_path("etcd"), "/etc/kubernetes/kup-stopped/etcd.yaml".to_string()];
    let text = paths.iter().find_map(|path| node.files.text(path))?;
    static_pods::image_in(&text).map(str::to_string)
}

fn filter_for(component: &str) -> String {
    format!(
        "labels.\"io.kubernetes.container.name\"=={component},\
         labels.\"io.kubernetes.pod.namespace\"==kube-system"
    )
}

pub(super) fn not_root() -> Output {
    let stderr = "ctr: failed to dial \"/run/containerd/containerd.sock\": connection error: permission \
        denied\n";
    failure(1, stderr)
}
