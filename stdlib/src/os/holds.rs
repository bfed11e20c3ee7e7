//! Finds the packages of Kubernetes that an upgrade of the operating system would change, because nothing holds them. An unplanned
//! update of a kubelet may violate the version skew policy and break the node.

use crate::finding::UNHELD_PACKAGES;
use crate::host::rancher;
use crate::os::available_updates::{self, Updates};
use crate::packages::{KUBERNETES, Packages, is_rancher, offered, words_of};
use crate::verb::*;

/// Returns the packages of Kubernetes with updates: those that the command can leave out, and the others.
pub(super) async fn with_updates(
    cx: &Context,
    packages: &Packages<'_>,
) -> Result<(Vec<String>, Vec<String>)> {
    // dnf can exclude packages for a single command. apt has no such option, and neither has a script.
    let can_except = packages.manager == PackageManager::Dnf && args::optional_text(cx, "script").is_none();
    let kubernetes = Updates::of(packages).await?.kubernetes;
    Ok(kubernetes.into_iter().partition(|name| can_except && is_rancher(name)))
}

/// Returns the finding for packages that would change.
pub(super) fn would_change(node: &str, manager: PackageManager, loose: &[String]) -> Finding {
    let text =
        format!("it would bring {} to another version, too, because nothing holds them", loose.join(", "));
    UNHELD_PACKAGES.on(node, text).with_hint(hint(manager, loose))
}

fn hint(manager: PackageManager, loose: &[String]) -> String {
    let names = loose.join(" ");
    match manager {
        PackageManager::Apt => format!("hold them there: apt-mark hold {names}"),
        PackageManager::Dnf => format!("exclude them in the file of their repository there: exclude={names}"),
    }
}

/// Checks a node before the run. `cx` has the arguments of its `os upgrade`. With `changes_repository`, the node has the packages of
/// another minor version by then.
pub(crate) async fn check(cx: &Context, node: &Node, changes_repository: bool) -> Result<Findings> {
    let mut findings = Findings::default();
    if node.outside_cluster || node.packages.is_none() {
        return Ok(findings);
    }
    let host = Host::named(cx, node);
    let packages = available_updates::packages(cx, &host).await?;
    let unheld = unheld(&packages).await?;
    if unheld.is_empty() && rancher::distribution(node).is_none() {
        return Ok(findings);
    }

    let loose = if changes_repository { unheld.clone() } else { with_updates(cx, &packages).await?.1 };
    if !loose.is_empty() {
        findings.refuse(would_change(&node.name, packages.manager, &loose));
    } else if !unheld.is_empty() {
        // The run reads the package index again.
        let text = format!(
            "nothing holds {}, so it stops after the drain if they have an update",
            unheld.join(", ")
        );
        findings.warn(UNHELD_PACKAGES.on(&node.name, text).with_hint(hint(packages.manager, &unheld)));
    }
    Ok(findings)
}

/// Returns the installed packages of Kubernetes that are neither held nor excluded.
async fn unheld(packages: &Packages<'_>) -> Result<Vec<String>> {
    let installed = packages.installed(&KUBERNETES.map(String::from)).await?;
    let mut names: Vec<String> = installed.into_iter().map(|package| package.name).collect();
    if names.is_empty() {
        return Ok(names);
    }
    let held = packages.held(&names).await?;
    names.retain(|name| !held.contains(name));

    if packages.manager == PackageManager::Dnf && !names.is_empty() {
        // dnf offers no version of an excluded package, in whichever file the exclude is.
        let list = Command::read([words_of("dnf -q list --showduplicates"), names.clone()].concat());
        let said = packages.host.run(list.as_root()).await?.stdout;
        names.retain(|name| offered(&said).any(|(other, _)| other == name));
    }
    Ok(names)
}
