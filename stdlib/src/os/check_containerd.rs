//! `check containerd`: checks that the package manager can install the release on every node with another one. Without this check,
//! a node would be drained before the upgrade fails. k3s and RKE2 contain their own containerd.

use indexmap::IndexMap;

use crate::components::settings::{Runtime, TABLE};
use crate::finding::{BROKEN_CONFIGURATION, RUNTIME};
use crate::host::facts::{self, Facts};
use crate::host::{rancher, try_together};
use crate::packages::{Package, Packages};
use crate::release::numbers;
use crate::verb::*;

/// The command that lists the settings and images in use which newer releases do not support.
const DEPRECATIONS: &str = "ctr deprecations list";

/// Why a node cannot get the release.
#[derive(PartialEq, Eq, Hash)]
enum Obstacle {
    NoPackage,
    /// The package is held. Contains the command that removes the hold.
    Held(&'static str),
    /// apt has installed this newer release.
    Newer(String),
    /// The package index does not have the release. Contains some that it has.
    NoRelease(Vec<String>),
}

/// Implements `check containerd`.
pub(super) async fn check(cx: &Context) -> Result<Note> {
    let release = args::text(cx, "release")?;
    let package = args::text(cx, "package")?;
    let wanted = format!("containerd://{release}");
    let mut old: Vec<&Node> = cx.inventory.nodes.values().filter(|node| node.runtime != wanted).collect();
    old.retain(|node| !node.windows && !node.outside_cluster && cx.inventory.is_chosen(&node.name));
    if let Some((node, other)) =
        old.iter().find_map(|node| Some((&node.name, rancher::distribution(node)?.name)))
    {
        let text = format!("{node} belongs to {other}, which contains its own containerd");
        let hint = format!("upgrade {other}: `kup run std/{other}`");
        return Err(Failure::last(text).with_hint(hint).for_certain());
    }
    let asks: Vec<_> = old.iter().map(|node| obstacle(Host::named(cx, node), package, release)).collect();
    let mut obstacles: IndexMap<Obstacle, Vec<String>> = IndexMap::new();
    for (node, obstacle) in old.iter().zip(try_together(asks).await?) {
        let Some(obstacle) = obstacle else { continue };
        obstacles.entry(obstacle).or_default().push(node.name.clone());
    }
    let mut findings = Findings::default();
    for (obstacle, nodes) in obstacles {
        let nodes = first_of(&nodes, 3);
        findings.refuse(finding_for(obstacle, &nodes, package, release)?);
    }
    let settings: Vec<_> = old.iter().map(|node| old_settings(cx, node, release)).collect();
    for (refuses, finding) in try_together(settings).await?.into_iter().flatten() {
        findings.put(refuses, finding);
    }
    findings.conclude(format!("{} can be upgraded", count(old.len(), "node")), "")
}

/// Returns the findings about settings that a release does not support, each with whether it prevents the upgrade.
async fn old_settings(cx: &Context, node: &Node, release: &str) -> Result<Vec<(bool, Finding)>> {
    let Some(Runtime { file, .. }) = Runtime::named("containerd") else { return Ok(Vec::new()) };
    // An older ctr lacks this command, and then prints no list.
    let list = (DEPRECATIONS.to_string(), format!("{DEPRECATIONS} --format json"));
    let facts = Facts::read(cx, node, vec![facts::file(file), list]).await?;
    let mut found = Vec::new();

    let configuration: Json = toml::from_str(facts.of(file)).unwrap_or_default();
    for rule in TABLE
        .broken_setting
        .iter()
        .filter(|rule| rule.releases.iter().any(|one| numbers(one) == numbers(release)))
    {
        let value = rule.key.iter().fold(&configuration, |value, key| &value[key]);
        if value.as_object().is_some_and(|entries| !entries.is_empty()) {
            let text = format!("containerd {release} {} in {file}", rule.what);
            found.push((true, BROKEN_CONFIGURATION.on(&node.name, text).with_hint(&rule.hint)));
        }
    }

    let deprecations: Vec<Json> = serde_json::from_str(facts.of(DEPRECATIONS)).unwrap_or_default();
    for message in deprecations.iter().filter_map(|one| one["message"].as_str()) {
        let text = format!("containerd warns: {}", failure::printable(message));
        let hint = format!("replace what `{DEPRECATIONS}` names, unless the new release still supports it");
        found.push((false, RUNTIME.on(&node.name, text).with_hint(hint)));
    }
    Ok(found)
}

/// Returns the finding for an obstacle on some nodes. A missing package fails the check, because the user cannot accept it.
fn finding_for(obstacle: Obstacle, nodes: &str, package: &str, release: &str) -> Result<Finding> {
    let (text, hint) = match obstacle {
        Obstacle::NoPackage => {
            let text = format!("the package {package} is not installed on {nodes}");
            let hint = "name the package that contains containerd: package=NAME; if there is none, upgrade containerd with the tool that has installed it";
            return Err(Failure::last(text).with_hint(hint).for_certain());
        }
        Obstacle::Held(command) => {
            (format!("the package {package} is held on {nodes}"), format!("run `{command} {package}` there"))
        }
        Obstacle::Newer(now) => (
            format!("{package} {now} on {nodes} is newer than {release}"),
            "name a newer release; apt installs an older one only with `--allow-downgrades`".to_string(),
        ),
        Obstacle::NoRelease(known) => {
            let known = if known.is_empty() { "none".to_string() } else { known.join(", ") };
            (
                    format!("the package index on {nodes} has no release {release} of {package}; it has {known}"),
                    "name a release exactly as the index has it; if the release is new, run `apt-get update` on nodes with apt"
                        .to_string(),
                )
        }
    };
    Ok(nameless(text).with_hint(hint))
}

/// Returns the release of a package: `1.6.20~ds1` for `1.6.20~ds1-1+b1`.
fn release_of(package: &Package) -> &str {
    package.version.rsplit_once('-').map_or(&package.version, |(release, _revision)| release)
}

async fn obstacle(host: Host, package: &str, release: &str) -> Result<Option<Obstacle>> {
    let packages = Packages::of(&host).await?;
    let names = [package.to_string()];
    let Some(installed) = packages.installed(&names).await?.pop() else {
        return Ok(Some(Obstacle::NoPackage));
    };
    let now = release_of(&installed);
    if now == release {
        return Ok(None);
    }
    if !packages.held(&names).await?.is_empty() {
        return Ok(Some(Obstacle::Held("apt-mark unhold")));
    }
    let has_it = |all: &[Package]| all.iter().any(|one| release_of(one) == release);
    let mut available = packages.available(&names).await?;
    if !has_it(&available) {
        available = packages.available_fresh(&names).await?;
    }
    if has_it(&available) {
        let is_older = packages.format() == "deb" && numbers(release) < numbers(now);
        return Ok(is_older.then(|| Obstacle::Newer(now.to_string())));
    }
    let mut known: Vec<String> = available.iter().map(|one| release_of(one).to_string()).collect();
    known.dedup();
    // Debian adds a suffix to the release, so these come before the newest ones.
    known.sort_by_key(|known| numbers(known) != numbers(release));
    known.truncate(3);
    Ok(Some(Obstacle::NoRelease(known)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::Fixture;

    #[tokio::test]
    async fn finds_what_would_stop_apt_after_the_drain() {
        let judge = async |release: &str, held: &str| {
            let index = ["1.7.24~ds1-6", "1.6.20~ds1-1+b1", "1.4.13~ds1-1"];
            let fixture = Fixture::default()
                .says(
                    r"dpkg-query -W -f=${Package} ${Version} ${db:Status-Status}\n containerd",
                    "containerd 1.6.18~ds1-1 installed\n",
                )
                .says("apt-mark showhold", held)
                .says(
                    "apt-cache madison containerd",
                    &index.map(|v| format!("containerd | {v} | x\n")).concat(),
                );
            let args =
                [("release", Value::Text(release.into())), ("package", Value::Text("containerd".into()))];
            check(&fixture.step(&args))
                .await
                .map(|note| note.to_string())
                .unwrap_or_else(|f| format!("{}; {}", f.message, f.hint))
        };
        assert_eq!(judge("1.7.24~ds1", "kubelet\n").await, "1 node can be upgraded");
        assert_eq!(
            judge("1.7.24~ds1", "containerd\n").await,
            "the package containerd is held on n1; run `apt-mark unhold containerd` there"
        );
        let text = judge("1.6.20", "").await;
        assert!(
            text.contains("has no release 1.6.20 of containerd; it has 1.6.20~ds1, 1.7.24~ds1"),
            "{text}"
        );
        let text = judge("1.4.13~ds1", "").await;
        assert!(text.starts_with("containerd 1.6.18~ds1 on n1 is newer than 1.4.13~ds1"), "{text}");
    }
}
