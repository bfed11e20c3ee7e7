//! Finds out whether a kubelet has registry credentials of its own, which `crictl` does not use.
//! website: concepts/containers/images.md, tasks/administer-cluster/kubelet-credential-provider.md

use runtime::action::Context;
use runtime::port::Command;

use crate::components::settings::KubeletSettings;
use crate::host::Host;
use crate::verb::Result;

/// Returns whether a Docker configuration or a credential provider of a host's kubelet names a registry.
#[runtime::boxed]
pub(super) async fn kubelet_has(cx: &Context, host: &Host, registry: &str) -> Result<bool> {
    let Some(node) = &host.node else { return Ok(false) };
    let kubelet = KubeletSettings::read(cx, node, Vec::new()).await?;
    let root = kubelet.flag("root-dir").unwrap_or("/var/lib/kubelet");

    // The search runs on the node, so the credentials stay there.
    let mut argv = ["grep", "-qRsE", "--", &pattern(registry)].map(String::from).to_vec();
    argv.extend([root, "", "/root/.docker", "/.docker"].map(|directory| format!("{directory}/config.json")));
    argv.extend([root, "", "/root"].map(|directory| format!("{directory}/.dockercfg")));
    argv.extend(kubelet.flag("image-credential-provider-config").map(str::to_string));
    Ok(host.run(Command::read(argv).as_root()).await?.ok())
}

/// Matches the host of a registry, in which `*` can stand for any label. Docker Hub is also called `index.docker.io`.
fn pattern(registry: &str) -> String {
    let host = registry.split(':').next().unwrap_or_default();
    let labels = Vec::from_iter(host.split('.').map(|label| format!(r"({label}|[a-z0-9-]*\*)")));
    format!(r#"["'/ ](index\.)?{}(["'/: ]|$)"#, labels.join(r"\."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_count_only_for_their_registry() {
        for (registry, line, matches) in [
            ("docker.io", r#"{"auths":{"https://index.docker.io/v1/":{}}}"#, true),
            ("hub.example:5000", r#""hub.example:5000": {"#, true),
            ("1.dkr.ecr.eu-west-1.amazonaws.com", "  - '*.dkr.ecr.*.amazonaws.com'", true),
            ("quay.io", "  - '*.azurecr.io'", false),
            ("hub.example", r#""my-hub.example": {"#, false),
        ] {
            assert_eq!(regex::Regex::new(&pattern(registry)).unwrap().is_match(line), matches, "{line}");
        }
    }
}
