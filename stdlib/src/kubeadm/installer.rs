//! What the tool that has set up a cluster expects after an upgrade: its copy of the configuration has the new version,
//! its add-ons are unchanged, and the user changes its variable. `components/installers.toml` has the facts.

use dsl::value::Version;
use engine::inventory::Inventory;
use runtime::action::Context;

use crate::components::installers::Installer;
use crate::host::Host;
use crate::kubeadm::options;
use crate::verb::Result;

/// Returns what the user must change in the installer when the cluster has a version.
pub(crate) fn reminder(cluster: &Inventory, to: &Version) -> Option<String> {
    let Installer { name, variable, place, risk, .. } = Installer::of(cluster)?;
    let value = to.bare();
    Some(format!(
        "{name} installed this cluster: set `{variable}: {value}` in its inventory ({place}). {risk}"
    ))
}

/// Returns what the user must know before the cluster gets a version.
pub(crate) fn warnings(cluster: &Inventory, to: &Version) -> Vec<String> {
    let Some(installer) = Installer::of(cluster) else { return Vec::new() };
    let Installer { name, variable, .. } = installer;
    let mut warnings: Vec<String> =
        reminder(cluster, to).into_iter().chain([installer.support(to)]).collect();
    if cluster.version.as_ref().is_some_and(|now| now.minor() != to.minor()) {
        warnings.push(format!(
            "with the new `{variable}`, the next {name} run also changes {}, unless the inventory pins \
             them. etcd may move to a new minor version, which cannot be rolled back",
            installer.followers.join(", ")
        ));
    }
    if cluster.version.as_ref().is_some_and(|now| now < to) && !options::can_skip_addons(to.minor()) {
        warnings.push(format!(
            "kubeadm {to} cannot skip add-ons: it overwrites CoreDNS and points kube-proxy to the first \
             control plane node. Run {name} after the upgrade to restore them"
        ));
    }
    warnings
}

/// Sets the version in the installer's copy of the ClusterConfiguration, if a control plane node has one.
pub(crate) async fn record_version(cx: &Context, host: &Host, version: &Version) -> Result<()> {
    let Some(Installer { configuration: path, .. }) = Installer::of(&cx.inventory) else { return Ok(()) };
    let Some(old) = host.read(path).await? else { return Ok(()) };
    let new = with_version(&old, version);
    // The file can contain a token.
    if new == old { Ok(()) } else { host.write(path, &new, 0o600).await }
}

/// Returns a configuration of kubeadm with another version.
pub(crate) fn with_version(text: &str, version: &Version) -> String {
    let line = |line: &str| match line.split_once("kubernetesVersion:") {
        Some((indent, _)) if indent.trim().is_empty() => format!("{indent}kubernetesVersion: {version}\n"),
        _ => format!("{line}\n"),
    };
    text.lines().map(line).collect()
}

#[cfg(test)]
mod tests {
    use engine::inventory::Node;

    use super::*;

    fn told(now: &str, to: &str) -> String {
        let node = Node { installer: Some("Kubespray".into()), ..Node::default() };
        let nodes = [("cp1".to_string(), node)].into_iter().collect();
        warnings(
            &Inventory { nodes, version: now.parse().ok(), ..Inventory::default() },
            &to.parse().unwrap(),
        )
        .join("\n")
    }

    #[test]
    fn names_the_variables_and_the_releases_that_know_a_version() {
        let minor = told("v1.33.4", "v1.34.4");
        assert!(minor.contains("`kube_version: 1.34.4`") && minor.contains("etcd_version"), "{minor}");
        assert!(minor.contains("support it: v2.31.0.") && !minor.contains("cannot skip"), "{minor}");
        let patch = told("v1.33.4", "v1.33.12");
        assert!(patch.contains("No release as of") && !patch.contains("etcd_version"), "{patch}");
        assert!(told("v1.30.4", "v1.31.2").contains("points kube-proxy to the first control plane node"));
        assert!(warnings(&Inventory::default(), &"v1.34.4".parse().unwrap()).is_empty());
    }

    #[test]
    fn changes_the_version_in_all_documents() {
        let old =
            "kubernetesVersion: v1.33.4\n# kubernetesVersion: x\n---\napply:\n  kubernetesVersion: v1.33.4\n";
        assert_eq!(with_version(old, &"v1.34.4".parse().unwrap()), old.replace("v1.33.4", "v1.34.4"));
    }
}
