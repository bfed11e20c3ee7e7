//! Lists the packages or files of Kubernetes that a step needs, without asking a repository.

use runtime::action::Context;
use runtime::download::Download;

use super::{KUBERNETES, NodePackages, files};
use crate::args;
use crate::host::Host;
use crate::verb::Result;

/// <https://kubernetes.io/blog/2023/08/15/pkgs-k8s-io-introduction/>
const REPOSITORIES: &str = "https://pkgs.k8s.io/core:";

/// Returns the downloads of a step with the argument `version`, and none for other steps.
pub(super) async fn of_step(cx: &Context) -> Result<Vec<Download>> {
    let Ok(version) = args::version(cx, "version") else { return Ok(Vec::new()) };
    let host = Host::of(cx)?;
    let names = args::words(cx, "packages").unwrap_or_else(|_| KUBERNETES.map(String::from).to_vec());
    if host.has_kubeadm_files() {
        return files::list(cx, &host, &names, &version).await;
    }

    let Some(node) = &host.node else { return Ok(Vec::new()) };
    let channel = if version.is_prerelease() { "prerelease" } else { "stable" };
    let format = NodePackages::of(&host).await?.format();
    let source = format!("{REPOSITORIES}/{channel}:/{}/{format}/", version.minor());
    let release = version.bare().replace('-', "~");
    Ok(names.iter().map(|name| Download::package(node, name, &release, &source)).collect())
}
