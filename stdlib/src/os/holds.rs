//! Finds the packages that an upgrade of the operating system must not change, and that nothing holds. An unplanned update of a
//! kubelet may violate the version skew policy and break the node, and so may a new minor version of its runtime.

use engine::inventory::Node;
use engine::problem::Finding;
use runtime::action::Context;

use crate::args::{OsUpgradeArgs, VerbArgs};
use crate::checks::Findings;
use crate::finding::UNHELD_PACKAGES;
use crate::host::Host;
use crate::os::available_updates::{self, AvailableUpdates};
use crate::packages::{KUBERNETES, NodePackages, is_rancher};
use crate::verb::Result;

/// Returns the packages that the command of the upgrade must leave out, or the finding that prevents it. kup cannot tell a script
/// to leave out a package.
pub(super) fn to_exclude(
    packages: &NodePackages<'_>,
    updates: &AvailableUpdates,
    has_script: bool,
) -> Result<Vec<String>, Box<Finding>> {
    let (mut except, loose): (Vec<String>, Vec<String>) =
        updates.kubernetes.iter().cloned().partition(|name| !has_script && is_rancher(name));
    if !loose.is_empty() {
        return Err(Box::new(would_change(packages, &loose)));
    }

    for runtime in &updates.runtimes {
        let name = runtime.installed.name.clone();
        if has_script {
            let text =
                format!("the script could upgrade {}, which changes the minor version", runtime.text());
            return Err(Box::new(
                UNHELD_PACKAGES.on(&packages.host.name, text).with_hint(packages.how_to_hold(&[name])),
            ));
        }
        except.push(name);
    }
    Ok(except)
}

/// Returns the finding for packages of Kubernetes that would change.
fn would_change(packages: &NodePackages<'_>, loose: &[String]) -> Finding {
    let text = format!(
        "the OS update would also change the version of {}, because they are not held",
        loose.join(", ")
    );
    UNHELD_PACKAGES.on(&packages.host.name, text).with_hint(packages.how_to_hold(loose))
}

/// Checks a node before the run. `cx` has the arguments of its `os upgrade`. With `changes_repository`, the node has the packages of
/// another minor version by then.
pub(crate) async fn check(cx: &Context, node: &Node, changes_repository: bool) -> Result<Findings> {
    let mut findings = Findings::default();
    if node.outside_cluster || node.packages.is_none() {
        return Ok(findings);
    }
    let host = Host::named(cx, node);
    if let Some(finding) = available_updates::missing_release(cx, &host)? {
        findings.refuse(finding);
        return Ok(findings);
    }

    let packages = available_updates::packages(cx, &host).await?;
    let installed = packages.installed(&KUBERNETES.map(String::from)).await?;
    let unheld = packages.unprotected(installed.into_iter().map(|package| package.name).collect()).await?;
    if changes_repository && !unheld.is_empty() {
        findings.refuse(would_change(&packages, &unheld));
        return Ok(findings);
    }

    let updates = AvailableUpdates::of(&packages).await?;
    let has_script = OsUpgradeArgs::of(cx)?.script.is_some();
    if let Err(finding) = to_exclude(&packages, &updates, has_script) {
        findings.refuse(*finding);
        return Ok(findings);
    }

    for runtime in &updates.runtimes {
        findings.warn(runtime.excluded(&node.name));
    }
    if !unheld.is_empty() {
        // The run reads the package index again.
        let text = format!(
            "no hold on {}: the OS update will stop after the drain if they have updates",
            unheld.join(", ")
        );
        findings.warn(UNHELD_PACKAGES.on(&node.name, text).with_hint(packages.how_to_hold(&unheld)));
    }
    Ok(findings)
}
