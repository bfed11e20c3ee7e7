//! `check rollback`: checks whether the cluster can go back to an older version. Kubelets may be older than the
//! apiservers, within the limits of the version skew policy. A control plane can only go back by one minor release,
//! after all kubelets, and only with the manifests that kubeadm has backed up. etcd can never go back.

use dsl::value::Version;
use engine::inventory::Inventory;
use engine::problem::{Advice, Failure, Finding, Note, Remedy};
use engine::version_skew::max_skew;
use runtime::action::Context;

use crate::checks::nameless;
use crate::host::Host;
use crate::kubeadm::{installer, restore_static_pods};
use crate::release::component_versions::{apiservers, unknown_apiserver};
use crate::verb::Result;
use crate::{api, args, inventory};

/// Implements `check rollback`.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let to = args::version(cx, "to")?.release();
    let cluster = inventory::cluster(&api::client(&cx.ports)?).await?;
    if !args::is(cx, "of", "control_plane") {
        return kubelets(&cluster, &to).map(Note::from);
    }
    let distance = control_plane(&cluster, &to);
    let is_other = |version: &Version| version.release() != to;
    for node in cx.inventory.nodes.values().filter(|node| node.apiserver.as_ref().is_some_and(is_other)) {
        let host = Host::named(cx, node);
        if !restore_static_pods::can_go_back(&host, &to).await? {
            // The run would first change the kubelets, and then fail at this node.
            let failure = distance.err().unwrap_or_else(|| restore_static_pods::no_backup(&host, &to));
            return Err(failure.for_certain());
        }
    }
    distance?;
    let excluded = excluded_nodes(&cluster, &cx.inventory.excluded, &to)?;
    let text = format!("the control plane can be downgraded to {to}; etcd is not downgraded");
    Ok(Note::from(text).with_warnings(excluded.into_iter().chain(installer::warnings(&cx.inventory, &to))))
}

/// Checks that no left-out node runs a kubelet that would be newer than the apiservers. Returns a warning for each such node
/// that is down.
fn excluded_nodes(cluster: &Inventory, excluded: &[String], to: &Version) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    for node in excluded.iter().filter_map(|name| cluster.nodes.get(name)) {
        let Some(kubelet) = node.kubelet.as_ref().filter(|kubelet| kubelet.minor() > to.minor()) else {
            continue;
        };
        let name = &node.name;
        let set = [("to".to_string(), to.to_string()), ("which".to_string(), name.clone())];
        let back = |without| Remedy::Run {
            playbook: "std/rollback-worker".to_string(),
            set: set.clone().into(),
            without,
        };
        if node.ready {
            let text =
                format!("{name} is excluded, but its kubelet {kubelet} would be newer than the API servers");
            let others = excluded.iter().filter(|other| *other != name).map(|other| other.to_string());
            let hint = Advice::new("include it, or downgrade it first: ", back(others.collect()), "");
            let never = "Kubernetes does not support it".to_string();
            return Err(Failure::of(vec![Finding { never, ..nameless(text).with_hint(hint) }]));
        }
        warnings.push(format!(
            "{name} is down and keeps kubelet {kubelet}. If it comes back, downgrade it immediately: `{}`",
            back(Vec::new()).line("")
        ));
    }
    Ok(warnings)
}

/// Checks that kubelets of a version are compatible with all apiservers.
fn kubelets(cluster: &Inventory, to: &Version) -> Result<String> {
    let versions: Vec<Version> = apiservers(cluster).into_iter().map(|(_, version)| version).collect();
    let (oldest, newest) = versions.iter().min().zip(versions.iter().max()).ok_or_else(unknown_apiserver)?;
    if to > oldest {
        return Err(Failure::last(format!("{to} is newer than the oldest API server ({oldest})"))
            .with_hint("a kubelet must not be newer than any API server: choose an older version"));
    }
    let allowed = max_skew(to.minor);
    if to.major != newest.major || newest.minor - to.minor > allowed {
        return Err(Failure::last(format!("{to} is too old for the API servers ({newest})"))
            .with_hint(format!("kubelets can be at most {allowed} minor versions older")));
    }
    Ok(format!("kubelet {to} is compatible with API server {newest}"))
}

/// Checks that the apiservers go back by one minor release at most.
fn control_plane(cluster: &Inventory, to: &Version) -> Result<()> {
    for node in cluster.nodes.values() {
        let Some(version) = node.apiserver.as_ref().map(Version::release) else { continue };
        let runs = format!("kube-apiserver on {} is {version}", node.name);
        if to > &version {
            let playbook = if to.minor() == version.minor() { "kubeadm-patch" } else { "kubeadm-minor" };
            let upgrade = Remedy::run(&format!("std/{playbook}"), &[("target", &to.to_string())]);
            let hint = Advice::new("this is an upgrade, not a downgrade: ", upgrade, "");
            return Err(Failure::last(format!("{runs}, older than {to}")).with_hint(hint));
        }
        if to.major != version.major || version.minor - to.minor > 1 {
            let hint = "the older version may be unable to read the stored data: fix the current version, \
                or use std/etcd-restore";
            return Err(
                Failure::last(format!("{runs}, more than one minor version ahead of {to}")).with_hint(hint)
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use engine::inventory::Node;
    use indexmap::IndexMap;

    use super::*;

    fn version(text: &str) -> Version {
        text.parse().unwrap()
    }

    fn cluster(versions: &[&str]) -> Inventory {
        let node = |(i, text): (usize, &&str)| {
            let name = format!("cp{}", i + 1);
            (
                name.clone(),
                Node { name, apiserver: Some(version(text)), control_plane: true, ..Node::default() },
            )
        };
        Inventory {
            nodes: versions.iter().enumerate().map(node).collect::<IndexMap<_, _>>(),
            ..Inventory::default()
        }
    }

    #[test]
    fn kubelets_go_back_within_the_skew_policy() {
        let mixed = cluster(&["v1.34.2", "v1.33.4"]);
        for (to, why) in [
            ("v1.33.4", ""),
            ("v1.31.0", ""),
            ("v1.30.14", "too old"),
            ("v1.33.5", "newer than the oldest"),
            ("v1.34.2", "newer than the oldest"),
        ] {
            match kubelets(&mixed, &version(to)) {
                Ok(_) => assert_eq!(why, "", "{to}"),
                Err(failure) => {
                    assert!(!why.is_empty() && failure.message.contains(why), "{to}: {failure:?}")
                }
            }
        }
    }

    #[test]
    fn a_control_plane_goes_back_by_one_minor() {
        assert!(control_plane(&cluster(&["v1.34.2", "v1.33.4"]), &version("v1.33.4")).is_ok());
        for (to, why) in
            [("v1.32.9", "more than one minor version ahead of"), ("v1.34.1", "older than v1.34.1")]
        {
            let failure = control_plane(&cluster(&["v1.34.2", "v1.33.4"]), &version(to)).unwrap_err();
            assert!(failure.message.contains(why), "{failure:?}");
        }
        for (to, playbook) in [("v1.33.9", "kubeadm-patch"), ("v1.34.1", "kubeadm-minor")] {
            let failure = control_plane(&cluster(&["v1.33.4"]), &version(to)).unwrap_err();
            assert!(failure.hint.contains(&format!("std/{playbook} --set target={to}`")), "{failure:?}");
        }
    }
}
