//! `crictl ps`, `images`, `inspecti`, `pull`, `stop`, and `exec` for the tools in the etcd image.

use runtime::port::Output;
use serde_json::json;

use super::etcd;
use crate::cli::{ToolArgs, ToolResult, exit, failure, lines, success, unsupported};
use crate::node::process::Process;
use crate::node::static_pods;
use crate::node::symptoms::image_pull;
use crate::object::{self, pod};
use crate::shape::VirtualAddress;
use crate::world::World;
use crate::world::node::COMPONENTS;

pub(super) async fn crictl(process: &Process, args: &[&str]) -> ToolResult {
    process.busy(20, 60).await?;
    match args {
        ["ps", rest @ ..] => Ok(success(lines(listed(process, rest)))),
        ["images", "-o", "json"] => Ok(process.on(|n| {
            let image =
                |tag: &String| json!({"id": format!("sha256:{}", static_pods::hash(tag)), "repoTags": [tag]});
            success(json!({"images": n.images.iter().map(image).collect::<Vec<_>>()}).to_string())
        })),
        ["inspecti", "-q", image] => Ok(inspect_image(process, image)),
        ["pull", image] => pull(process, image).await,
        ["stop", "-t", _, id] => stop(process, id).await,
        ["exec", id, program @ ("etcdctl" | "etcdutl"), rest @ ..] => {
            if !running(process).iter().any(|(component, own)| *component == "etcd" && own.starts_with(id)) {
                return Err(no_container(id));
            }
            match etcd::tool_in_image(process, program, rest).await.unwrap_or_else(|output| output) {
                output if output.ok() => Ok(output),
                Output { code, stdout, stderr } => Err(exit(1, stdout, stderr + &exec_failed(code))),
            }
        }
        _ => Ok(unsupported("crictl", args)),
    }
}

/// Returns the IDs of the running containers of kube-system that match the options of `crictl ps`.
fn listed(process: &Process, args: &[&str]) -> Vec<String> {
    let args = ToolArgs::parse(args, &["--name", "--label"]);
    let name = args.value(&["--name"]).map(|name| name.trim_start_matches('^').trim_end_matches('$'));
    let of_pod = args.setting(&["--label"], "io.kubernetes.pod.name");
    if args.setting(&["--label"], "io.kubernetes.pod.namespace").is_some_and(|other| other != "kube-system") {
        return Vec::new();
    }

    let is_wanted = |pod: &str, container: &str| {
        of_pod.is_none_or(|wanted| wanted == pod) && name.is_none_or(|wanted| wanted == container)
    };

    // The newest containers are first. An ID is a hash, so only the wanted ones are calculated.
    let node = &process.node;
    let mut ids: Vec<String> = Vec::new();
    process.world(|w| {
        for one in w.store.pods_on_in(node, "kube-system") {
            let is_mirror = one["metadata"]["annotations"]["kubernetes.io/config.mirror"].is_string();
            if !is_mirror && pod::phase(one) == "Running" {
                let container = object::text(&one["spec"]["containers"][0], "name");
                ids.extend(
                    is_wanted(object::name(one), container).then(|| static_pods::hash(object::uid(one))),
                );
            }
        }
    });
    ids.extend(kube_vip(process).filter(|_| is_wanted(&format!("kube-vip-{node}"), "kube-vip")));
    process.world(|w| {
        for component in COMPONENTS {
            if has_container(w, node, component) && is_wanted(&format!("{component}-{node}"), component) {
                ids.extend(container(w, node, component));
            }
        }
    });
    ids
}

fn kube_vip(process: &Process) -> Option<String> {
    process.on(|n| {
        VirtualAddress::KubeVip
            .runs_on(n)
            .then(|| static_pods::hash(&format!("kube-vip {}", n.kube_vip_restarts)))
    })
}

fn inspect_image(process: &Process, image: &str) -> Output {
    if !process.on(|n| n.images.contains(image)) {
        return failure(1, format!("FATA[0000] no such image \"{image}\" present\n"));
    }
    let id = format!("sha256:{}", static_pods::hash(image));
    success(json!({"status": {"id": id, "repoTags": [image]}}).to_string())
}

/// Pulls images as the script `kup-pull` does.
pub(super) async fn pull_all(process: &Process, images: &[&str]) -> ToolResult {
    let mut stdout = String::new();
    for image in images {
        process.print(&mut stdout, &format!("pulling {image}"));
        let output = pull(process, image).await.map_err(|error| exit(error.code, &stdout, error.stderr))?;
        process.print(&mut stdout, output.stdout.trim_end());
    }
    Ok(success(stdout))
}

async fn pull(process: &Process, image: &str) -> ToolResult {
    process.busy(600, 1500).await?;
    let withheld = process.world(|w| image_pull::anonymous_error(w, image));
    if let Some(why) = withheld.or_else(|| process.on(|n| image_pull::error(n, image))) {
        return Err(failure(1, format!("FATA[0001] pulling image: {why}\n")));
    }
    process.on(|n| n.images.insert(image.to_string()));
    Ok(success(format!("Image is up to date for sha256:{}\n", static_pods::hash(image))))
}

/// Returns the ID of a component's container. It changes with each restart.
pub(super) fn container(world: &World, node: &str, component: &str) -> Option<String> {
    let pod = world.static_pod(node, component)?;
    let id = static_pods::hash(&format!("{node} {component} {} {}", pod.hash, pod.restarts));
    Some(format!("{id}{}", static_pods::hash(&id)))
}

/// An old API server's container keeps running after it has closed its port.
fn has_container(world: &World, node: &str, component: &str) -> bool {
    world.component_up(node, component) || (component == "kube-apiserver" && world.nodes[node].has_old_server)
}

/// Returns the components whose containers run, with the IDs of these containers.
pub(super) fn running(process: &Process) -> Vec<(&'static str, String)> {
    process.world(|w| {
        let up = COMPONENTS.into_iter().filter(|component| has_container(w, &process.node, component));
        up.filter_map(|component| Some((component, container(w, &process.node, component)?))).collect()
    })
}

/// Stops a container. The kubelet starts a new one: etcd within seconds, an apiserver a little later.
pub(super) async fn stop(process: &Process, id: &str) -> ToolResult {
    if kube_vip(process).as_deref() == Some(id) {
        process.on(|n| n.kube_vip_restarts += 1);
        return Ok(success(format!("{id}\n")));
    }
    let found = running(process).into_iter().find(|(_, own)| own == id);
    let (component, _) = found.ok_or_else(|| stop_failed(id))?;
    process.busy(300, 900).await?;
    process.world(|w| static_pods::stop_static_pod(w, &process.node, component));
    process.on(|n| n.has_old_server &= component != "kube-apiserver");
    let seconds = if component == "kube-apiserver" { 8 } else { 4 };
    static_pods::replace_container(process, component, seconds);
    Ok(success(format!("{id}\n")))
}

fn no_container(id: &str) -> Output {
    let stderr = format!(
        "FATA[0000] execing command in container: rpc error: code = NotFound desc = an error \
         occurred when try to find container \"{id}\": not found\n"
    );
    failure(1, stderr)
}

fn exec_failed(code: i32) -> String {
    format!("FATA[0000] execing command in container: command terminated with exit code {code}\n")
}

fn stop_failed(id: &str) -> Output {
    let stderr = format!(
        "E0101 00:00:00.000000    4711 log.go:32] \"StopContainer from runtime service failed\" \
         err=\"rpc error: code = NotFound desc = an error occurred when try to find container \
         \\\"{id}\\\": not found\" containerID=\"{id}\"\n"
    );
    failure(1, stderr)
}

pub(super) fn not_root() -> Output {
    let stderr = "FATA[0000] validate service connection: validate CRI v1 runtime API for endpoint \
        \"unix:///run/containerd/containerd.sock\": permission denied\n";
    failure(1, stderr)
}
