//! `curl`: downloads of releases, health checks of components, and requests to an image registry. The registry is
//! the one of Kubernetes, or a mirror that keeps its paths.

use runtime::port::{Command, Output};

use super::system_info;
use crate::cli::{self, ToolResult, exit, failure, success, unsupported};
use crate::node::process::Process;
use crate::node::{binaries, keyring, self_built, windows};
use crate::release::Release;
use crate::world::{World, layout};

/// Runs `curl` on a Linux node. Requests to a registry and health checks print only the HTTP status code, as
/// `--write-out %{http_code}` requests.
pub(super) async fn curl(process: &Process, args: &[&str], command: &Command) -> ToolResult {
    let port = args.last().and_then(|url| url.strip_prefix("https://127.0.0.1:")?.strip_suffix("/readyz"));
    if let Some(port) = port.filter(|_| args.contains(&"%{http_code}") && !process.on(|n| n.self_built)) {
        process.busy(10, 40).await?;
        return Ok(process.world(|w| readiness(w, &process.node, port)));
    }
    if args.last().is_some_and(|url| url.ends_with(":2380/members")) {
        return Ok(process.world(|w| etcd_peers(w)));
    }
    if args.last().is_some_and(|url| url.ends_with("/rpm/repodata/repomd.xml.key")) {
        process.busy(100, 400).await?;
        return Ok(success(keyring::release_key()));
    }
    if process.on(|n| n.has_plain_binaries()) && !args.iter().any(|arg| arg.contains("/v2/")) {
        let urls: Vec<&str> = args.iter().copied().filter(|arg| arg.contains("://")).collect();
        if urls == ["https://127.0.0.1:6443/version"] {
            return Ok(process.world(|w| self_built::server_version(w, &process.node)));
        }
        let status = urls.first().and_then(|url| process.world(|w| self_built::probe(w, &process.node, url)));
        let Some(status) = status else { return download(process, args, &urls, (1000, 3000)).await };
        process.busy(10, 40).await?;
        return Ok(exit(if status == 0 { 7 } else { 0 }, format!("{status:03}"), ""));
    }
    let has_proxy = command.env.iter().any(|(name, _)| name == "https_proxy");
    if process.is_unit && !has_proxy && process.on(|n| system_info::environment(n)).contains("https_proxy=") {
        process.busy(100, 400).await?;
        return Err(no_proxy());
    }
    if let Some((_, path)) = args.last().and_then(|url| url.strip_prefix("https:/")?.split_once("/v2/")) {
        process.busy(50, 200).await?;
        return Ok(success(if registry_has(path) { "200" } else { "404" }));
    }
    let url = args.iter().find(|arg| arg.starts_with("https://")).ok_or_else(|| unsupported("curl", args))?;
    download(process, args, &[url], (2000, 6000)).await
}

/// Lists the etcd members, as their peer port does.
fn etcd_peers(world: &World) -> Output {
    let mut peers = Vec::new();
    for (name, member) in &world.etcd.members {
        let url = layout::url(&member.address, 2380);
        peers.push(serde_json::json!({"id": member.id, "name": name, "peerURLs": [url]}));
    }
    cli::json_line(peers.into())
}

/// Prints the status code with which the static pod of an API server answers.
fn readiness(world: &World, node: &str, port: &str) -> Output {
    match world.component_up(node, "kube-apiserver") && port.parse() == Ok(world.nodes[node].layout.api_port)
    {
        true => success(if world.reaches_etcd(node) { "200" } else { "500" }),
        false => exit(7, "000", ""),
    }
}

/// Writes each URL to the file of its `--output`, prints it, or only checks that it exists. `time` is the shortest and the
/// longest time for a file, in milliseconds.
pub(super) async fn download(
    process: &Process,
    args: &[&str],
    urls: &[&str],
    time: (u64, u64),
) -> ToolResult {
    process.busy(100, 400).await?;
    let is_windows = process.on(|n| n.windows);
    let head = if is_windows { "HTTP/1.1 200 OK\n\n" } else { "HTTP/2 200 \r\n\r\n" };
    let mode = if is_windows { 0o755 } else { 0o644 };
    let mut paths = args.windows(2).filter(|pair| pair[0] == "--output").map(|pair| pair[1]);
    let mut stdout = String::new();
    for url in urls {
        let content = process.on(|n| binaries::download(n, url)).ok_or_else(not_found)?;
        match paths.next() {
            _ if args.contains(&"--head") => stdout.push_str(head),
            Some(path) => {
                process.busy(time.0, time.1).await?;
                process.on(|n| n.files.write(&windows::unix_path(n, path), content, mode));
            }
            None => stdout.push_str(&String::from_utf8_lossy(&content)),
        }
    }
    Ok(success(stdout))
}

/// Returns whether the registry has an image, such as `kube-apiserver/manifests/v1.34.2`. A mirror can add a
/// path before it.
fn registry_has(path: &str) -> bool {
    let (name, tag) = path.split_once("/manifests/").unzip();
    let mut folders = name.unwrap_or(path.trim_end_matches("/tags/list")).rsplit('/');
    match folders.next().unwrap_or_default() {
        "coredns" => folders.next() == Some("coredns"),
        "etcd" | "pause" => true,
        image if image.starts_with("kube-") => {
            tag.is_none_or(|tag| Release::parse(tag).is_some_and(Release::exists))
        }
        _ => false,
    }
}

fn no_proxy() -> Output {
    let stderr = "curl: (7) Failed to connect to github.com port 443 after 130 ms: Couldn't connect to \
        server\n";
    failure(7, stderr)
}

fn not_found() -> Output {
    failure(22, "curl: (22) The requested URL returned error: 404\n")
}

#[cfg(test)]
mod tests {

    use super::registry_has;

    #[test]
    fn coredns_is_one_folder_deeper_than_the_others() {
        for (path, there) in [
            ("kube-apiserver/manifests/v1.34.2", true),
            ("kube-apiserver/manifests/v1.34.99", false),
            ("coredns/coredns/manifests/v1.12.1", true),
            ("k8s/coredns/manifests/v1.12.1", false),
            ("k8s/coredns/tags/list", false),
            ("k8s/etcd/tags/list", true),
        ] {
            assert_eq!(registry_has(path), there, "{path}");
        }
    }
}
