//! `check packages`: checks that the package repository of every node that still needs the upgrade has the target
//! version. The configured repository may be for another minor release, or the packages may come from a mirror. In
//! these cases kup reads the package index of the target's minor release separately, without changing the node's
//! repository. The check also verifies that the signing key of the repository has not expired, which otherwise
//! only the package manager would report.

use dsl::value::Version;
use engine::inventory::{Inventory, Node, PackageManager};
use engine::problem::{Advice, Failure, FailureClass, Finding, Note, Remedy};
use runtime::action::Context;
use runtime::failed_read::if_available;

use crate::args;
use crate::checks::Findings;
use crate::components::installers::is_kubeadm;
use crate::finding::{EXPIRED_KEY, INTERRUPTED_DPKG, NO_PACKAGES, PACKAGES_UNKNOWN, UNPACKAGED_KUBELET};
use crate::host::{Host, binary, failure, rancher, together};
use crate::node::package_repository;
use crate::packages::installable::InstallablePackages;
use crate::packages::repository::RepositoryFile;
use crate::packages::trusted_key::{SOON, TrustedKey};
use crate::packages::{InstallState, NodePackages, files, other_channel, unowned};
use crate::release::FactWeight;
use crate::verb::{Result, timestamp};

/// The hint for a kubelet that is not from a package, in a cluster for which kup has no playbook.
const OTHER_TOOL: &str = "upgrade these nodes with the tool that installed them; kup only replaces a \
     standalone kubelet binary if kubeadm is in the same directory and no `kubelet` package is installed";

/// The hint for a kubelet from a distribution's own package, such as Fedora's `kubernetes1.36`.
const OTHER_PACKAGES: &str = "upgrade these nodes with your distribution's packages, or first switch them to the same version from pkgs.k8s.io";

/// Implements `check packages`.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let version = args::version(cx, "version")?;
    let has_files = cx.inventory.nodes.values().any(|node| node.programs.contains_key("kubeadm"));
    let base = if has_files { None } else { package_repository::base(cx)? };
    // Windows nodes have no Kubernetes packages. `check windows nodes` covers them.
    let packaged = |node: &&Node| !node.outside_cluster && !node.windows && !is_at(node, &version);
    let nodes: Vec<&Node> = cx.inventory.nodes.values().filter(packaged).collect();
    let answers = together(nodes.iter().map(|node| ask(cx, node, &version, base)).collect()).await;
    let mut findings = Findings::default();
    // The result is only transient if all that prevents the upgrade is a transient failure.
    let mut is_transient = true;
    let mut busy = true;
    let mut absence = None;
    for (node, answer) in nodes.iter().zip(answers) {
        match answer {
            Ok(None) => {}
            Ok(Some((weight, finding))) => {
                is_transient &= weight != FactWeight::Refuse;
                findings.put(weight == FactWeight::Refuse, finding);
            }
            Err(failure) => {
                is_transient &= failure.class == FailureClass::Transient || failure.is_absence();
                if failure.is_absence() {
                    absence.clone_from(&failure.cause);
                }
                busy &= failure.busy;
                findings.refuse(PACKAGES_UNKNOWN.on(&node.name, failure.message).with_hint(failure.hint));
            }
        }
    }
    let class = if is_transient { FailureClass::Transient } else { FailureClass::Final };
    let summary = match nodes.len() {
        0 => format!("all nodes already run {version}"),
        1 => format!("{version} packages are available on 1 node"),
        asked => format!("{version} packages are available on {asked} nodes"),
    };
    findings
        .conclude(summary, "fix the package repository on these nodes, or choose a different version")
        .map_err(|failure| Failure { class, busy: busy && is_transient, cause: absence, ..failure })
}

/// Returns the hint for a kubelet that is not from a package: the playbook that fits the cluster, if there is one.
fn other_tool(cluster: &Inventory, otherwise: &str) -> String {
    let playbook = match cluster.nodes.values().find_map(rancher::distribution) {
        Some(distribution) => distribution.name,
        // In a self-built cluster, the apiservers are not static pods.
        None if !is_kubeadm(cluster) && cluster.nodes.values().any(|node| node.control_plane) => "binaries",
        None => return otherwise.to_string(),
    };
    format!("kubeadm did not set up this cluster: upgrade it with std/{playbook}")
}

fn is_at(node: &Node, version: &Version) -> bool {
    node.kubelet.as_ref().is_some_and(|kubelet| kubelet.release() == version.release())
}

/// The finding about one node, if there is one, and whether it prevents the upgrade.
type PackageFinding = Option<(FactWeight, Finding)>;

/// Checks one node.
async fn ask(cx: &Context, node: &Node, version: &Version, base: Option<&str>) -> Result<PackageFinding> {
    let host = Host::named(cx, node);
    if host.has_kubeadm_files() {
        return files::check(cx, &host).await.map(|()| None);
    }
    let (verdict, installed) =
        futures::join!(of_repository(cx, &host, version, base), of_installed(cx, &host));
    let Some(finding) = if_available(installed)?.flatten() else { return verdict };
    Ok(Some((FactWeight::Refuse, finding)))
}

/// Returns a finding if the kubelet of a node is not from the package that kup installs, or if a package is unfinished.
async fn of_installed(cx: &Context, host: &Host) -> Result<Option<Finding>> {
    const USUAL: &str = "/usr/bin/kubelet";
    let finding = |text: String| {
        UNPACKAGED_KUBELET.on(&host.name, text).with_hint(other_tool(&cx.inventory, OTHER_TOOL))
    };

    let path = if_available(binary::of_unit(host, "kubelet", "kubelet").await)?.unwrap_or(USUAL.to_string());
    if path != USUAL && if_available(unowned(host, &path).await)?.is_some() {
        return Ok(Some(finding(format!("the kubelet is {path}, which was not installed from a package"))));
    }

    let packages = NodePackages::of(host).await?;
    let states = packages.states().await?;
    let named = |wanted| {
        Vec::from_iter(states.iter().filter(|(_, state)| *state == wanted).map(|(name, _)| name.as_str()))
    };
    let unfinished = named(InstallState::Unfinished).join(", ");
    if !unfinished.is_empty() {
        let text = format!("the installation of {unfinished} was interrupted, or is still running");
        let hint = "run `dpkg --configure -a` on the node; if that fails, run `apt-get install --fix-broken`";
        return Ok(Some(INTERRUPTED_DPKG.on(&host.name, text).with_hint(hint)));
    }
    if named(InstallState::Installed).contains(&"kubelet") {
        return Ok(None);
    }

    let Some(owner) = packages.owner(&path).await? else {
        return Ok(Some(finding("the kubelet was not installed from a package".to_string())));
    };

    let owner = failure::printable(&owner);
    let text = format!("the kubelet is from the package {owner}, but kup installs the package kubelet");
    Ok(Some(UNPACKAGED_KUBELET.on(&host.name, text).with_hint(other_tool(&cx.inventory, OTHER_PACKAGES))))
}

/// Checks that the repository of a node has the version, and that its key is valid.
async fn of_repository(
    cx: &Context,
    host: &Host,
    version: &Version,
    base: Option<&str>,
) -> Result<PackageFinding> {
    let missing = |why: String| Some((FactWeight::Refuse, NO_PACKAGES.on(&host.name, why)));
    if host.packages().is_none() {
        let os = host.node.as_ref().map_or("", |node| &node.os);
        return Ok(missing(format!("no supported package manager for {os:?}")));
    }

    let packages = NodePackages::of(host).await?;
    let found = RepositoryFile::find(&packages).await?;
    let repository = found.as_ref().ok();
    let used = base.or(repository.and_then(RepositoryFile::address).map(|(own, _)| own));
    let lacking = lacking(cx, &packages, repository, version, base).await;

    let channel_hint = used.and_then(|used| other_channel(used, version)).map(|_| {
        let channel = if version.is_prerelease() { "prerelease" } else { "stable" };
        let mirror = Remedy::set("mirror", format!("https://pkgs.k8s.io/core:/{channel}:"));
        Advice::new("use the repository for this version, or your mirror of it: ", mirror, "")
    });
    let lacking = lacking.map_err(|failure| match &channel_hint {
        Some(hint) => failure.with_hint(hint),
        None => failure,
    })?;
    match (lacking, &found) {
        (Some(why), Err(other)) if base.is_none() => {
            let text = format!("{why}; it {}", other.message.trim_start_matches(&format!("{} ", host.name)));
            // A plan cannot update the index of apt, but a run does.
            let finding = if host.packages() == Some(PackageManager::Apt) {
                let hint = format!(
                    "if a repository has this version, run `apt-get update` on the node; otherwise {}",
                    other.hint
                );
                PACKAGES_UNKNOWN.on(&host.name, text).with_hint(hint)
            } else {
                NO_PACKAGES.on(&host.name, text).with_hint(&other.hint)
            };
            Ok(Some((FactWeight::Refuse, finding)))
        }
        (Some(why), _) => Ok(Some((
            FactWeight::Refuse,
            NO_PACKAGES.on(&host.name, why).with_hint(channel_hint.unwrap_or_default()),
        ))),
        (None, Ok(repository)) => key(cx, &packages, &repository.pointed_at(version.minor(), base)).await,
        (None, Err(_)) => Ok(None),
    }
}

/// Returns why a node cannot install a version. It does not download the index again if the plan has just found the version there.
async fn lacking(
    cx: &Context,
    packages: &NodePackages<'_>,
    repository: Option<&RepositoryFile>,
    version: &Version,
    base: Option<&str>,
) -> Result<Option<String>> {
    let address = repository.and_then(RepositoryFile::address);
    let question = format!("{} can install {version} from {base:?} {address:?}", packages.host.name);
    if cx.recent_pass(&question).is_some() {
        return Ok(None);
    }

    let offered =
        InstallablePackages::read(packages, repository, version.minor(), base, Some(version)).await?;
    let lacking = offered.lacks(version);
    if lacking.is_none() {
        cx.remember_pass(question, String::new());
    }
    Ok(lacking)
}

/// Checks when the signing keys of the repository expire. Ignores a keyring that cannot be read.
async fn key(
    cx: &Context,
    packages: &NodePackages<'_>,
    repository: &RepositoryFile,
) -> Result<PackageFinding> {
    let Some(key) = TrustedKey::find(packages, repository).await? else { return Ok(None) };
    if package_repository::fetches(cx) {
        return key.expect_renewable(cx).map(|()| None);
    }

    let now = cx.ports.clock.wall();
    let Some(ends) = key.ends().filter(|ends| *ends <= now + SOON) else {
        return Ok(None);
    };
    let weight =
        if ends <= now && key.blocks_repository().await? { FactWeight::Refuse } else { FactWeight::Note };
    let verb = if ends <= now { "expired" } else { "expires" };
    let text =
        format!("the signing key in {} {verb} on {}", key.place(), timestamp(ends).strftime("%Y-%m-%d"));
    Ok(Some((
        weight,
        EXPIRED_KEY.on(&packages.host.name, text).with_hint(Advice::new(
            "download the new key: ",
            Remedy::set("key", "fetch"),
            "",
        )),
    )))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::packages::installable::{CommonPatches, common_patches};
    use crate::packages::signing_key::tests::{OTHER, OVER};
    use crate::packages::{KUBERNETES, kubernetes};
    use crate::testing::fixture::Fixture;
    use crate::testing::with;
    use dsl::value::Value;

    const LIST: &str = "deb [signed-by=/etc/apt/keyrings/kubernetes-apt-keyring.gpg] http://pkgs.example/core:/stable:/v1.33/deb/ /\n";
    const LOCKS: &str = "dnf -q versionlock list --disablerepo=*";
    const MADISON: &str = "apt-cache madison kubeadm kubelet kubectl";
    const HELPER: &str = "/usr/lib/apt/apt-helper download-file http://pkgs.example/core:/stable:/v1.34/deb/Packages /var/lib/apt/lists/partial/kup-packages-v1.34";

    fn index() -> String {
        let stanza =
            |(package, version)| format!("Package: {package}\nVersion: {version}\nArchitecture: amd64\n\n");
        let versions = ["1.34.4-1.1", "1.34.3-1.1"];
        KUBERNETES.iter().flat_map(|p| versions.map(|v| (*p, v))).map(stanza).collect()
    }

    async fn check(fixture: &Fixture, packages: PackageManager, version: &str) -> String {
        check_with(fixture, packages, version, &[]).await
    }

    async fn check_with(
        fixture: &Fixture,
        packages: PackageManager,
        version: &str,
        more: &[(&str, Value)],
    ) -> String {
        let node = |name: &str, kubelet: &str| Node {
            name: name.into(),
            ssh: name.into(),
            kubelet: kubelet.parse().ok(),
            packages: Some(packages),
            ..Node::default()
        };
        let mut inventory = Inventory::default();
        inventory.nodes.insert("n1".into(), node("n1", "v1.33.4"));
        inventory.nodes.insert("n2".into(), node("n2", "v1.34.4"));
        let version = Value::Version(version.parse().unwrap());
        let args = [&[("version", version)][..], more].concat();
        let cx = with(fixture.ports(None), inventory, "", &args);
        match super::check(&cx).await.map(|note| note.to_string()) {
            Ok(text) => text,
            Err(failure) => format!("no: {}; hint: {}", failure.message, failure.hint),
        }
    }

    fn apt(madison: &str) -> Fixture {
        Fixture::default()
            .on("n1")
            .file("/etc/apt/sources.list.d/kubernetes.list", LIST)
            .file("/var/lib/apt/lists/partial/kup-packages-v1.34", &index())
            .says(MADISON, madison)
            .says(HELPER, "")
            .says("rm -f /var/lib/apt/lists/partial/kup-packages-v1.34", "")
    }

    /// Returns a node whose dnf has no excludes or locks. `line` is the command that lists its packages.
    fn dnf(repository: &str, line: &str, listed: &str) -> Fixture {
        let fixture = Fixture::default().on("n1").file("/etc/yum.repos.d/company.repo", repository);
        let lifting = |id| line.replace("=main,kubernetes", id);
        fixture.says(&lifting("=main"), listed).says(&lifting("=kubernetes"), listed).says(LOCKS, "")
    }

    #[tokio::test]
    async fn reads_the_index_of_the_next_minor_without_changing_the_repository() {
        let fixture = apt("");
        assert_eq!(
            check(&fixture, PackageManager::Apt, "v1.34.4").await,
            "v1.34.4 packages are available on 1 node"
        );
        let sent =
            ["ls -A /etc/apt/sources.list.d", HELPER, "rm -f /var/lib/apt/lists/partial/kup-packages-v1.34"];
        assert_eq!(
            fixture.sent().lines().take(3).collect::<Vec<_>>(),
            sent.map(|line| format!("n1: {line}"))
        );
    }

    #[tokio::test]
    async fn finds_the_patches_that_all_nodes_can_install() {
        let file = "/var/lib/apt/lists/partial/kup-packages-v1.34";
        let lagging = |index: &str| {
            let fixture = apt("").on("n2").file("/etc/apt/sources.list.d/kubernetes.list", LIST);
            fixture.file(file, index).says(HELPER, "").says(&format!("rm -f {file}"), "")
        };
        let mut inventory = Inventory::default();
        for name in ["n1", "n2"] {
            let node = Node {
                name: name.into(),
                ssh: name.into(),
                packages: Some(PackageManager::Apt),
                ..Node::default()
            };
            inventory.nodes.insert(name.into(), node);
        }
        let minor = "v1.34".parse().unwrap();
        let common = async |index: String| {
            common_patches(&lagging(&index).ports(None), &inventory, &[minor], None).await[&minor].clone()
        };

        let only_old = CommonPatches::Found(BTreeSet::from(["v1.34.3".parse().unwrap()]));
        assert_eq!(common(index().replace("1.34.4", "1.34.2")).await, only_old);
        assert_eq!(common(index().replacen("1.34.4", "1.34.2", 1)).await, only_old);
        let none = CommonPatches::Unknown("no v1.34 patch is in the repositories of all nodes".into());
        assert_eq!(common(String::new()).await, none);
        assert_eq!(common(index().replace("kubelet", "other")).await, none);
    }

    #[tokio::test]
    async fn reads_deb822_sources() {
        let stanza = "Types: deb\nURIs: http://pkgs.example/core:/stable:/v1.33/deb/\nSuites: /\n";
        let fixture = Fixture::default().on("n1").file("/etc/apt/sources.list.d/company.sources", stanza);
        let fixture =
            fixture.file("/var/lib/apt/lists/partial/kup-packages-v1.34", &index()).says(HELPER, "");
        let fixture = fixture.says("rm -f /var/lib/apt/lists/partial/kup-packages-v1.34", "");
        let text = check(&fixture, PackageManager::Apt, "v1.34.4").await;
        assert_eq!(text, "v1.34.4 packages are available on 1 node");
    }

    #[tokio::test]
    async fn reports_a_missing_version_with_the_newest_one() {
        let listed =
            " kubeadm | 1.34.4-1.1 | http://pkgs.example\n kubelet | 1.34.4-1.1 | http://pkgs.example\n";
        let fresh = format!("{} {MADISON}", crate::scripts::FRESH_INDEX.argv(&[]).join(" "));
        let fixture = apt("").on("n2").says(MADISON, listed).says(&fresh, listed);
        let text = check(&fixture, PackageManager::Apt, "v1.34.9").await;
        let lacks = "no packages for v1.34.9; the newest is v1.34.4";
        assert!(
            text.starts_with(&format!(
                "no: n1: {lacks}; n2: {lacks}; it has no Kubernetes package repository"
            )),
            "{text}"
        );
        assert!(
            text.contains("hint: fix the package repository on these nodes, or choose a different version"),
            "{text}"
        );
    }

    #[tokio::test]
    async fn asks_apt_within_the_same_minor() {
        let line = |(p, v): (&str, &str)| {
            format!("   {p} | {v}-1.1 | http://pkgs.example/core:/stable:/v1.33/deb  Packages\n")
        };
        let madison: String =
            KUBERNETES.iter().flat_map(|p| [(*p, "1.33.9"), (*p, "1.33.4")]).map(line).collect();
        let fixture = apt(&madison).on("n2").says(MADISON, &madison);
        let text = check(&fixture, PackageManager::Apt, "v1.33.9").await;
        assert_eq!(text, "v1.33.9 packages are available on 2 nodes");
    }

    #[tokio::test]
    async fn reads_the_index_of_a_mirror() {
        let base = ("base", Value::Text("http://10.0.0.5/core:/stable:/".into()));
        let helper = HELPER.replace("http://pkgs.example/", "http://10.0.0.5/");
        let fixture = apt("").says(&helper, "");
        let text = check_with(&fixture, PackageManager::Apt, "v1.34.4", std::slice::from_ref(&base)).await;
        assert_eq!(text, "v1.34.4 packages are available on 1 node");
        assert_eq!(fixture.sent().lines().nth(1).unwrap(), format!("n1: {helper}"));
        let line = "dnf -q list --showduplicates kubeadm kubelet kubectl --setopt=disable_excludes=main,kubernetes --disablerepo=* --enablerepo=kubernetes --setopt=kubernetes.skip_if_unavailable=False -y --setopt=kubernetes.baseurl=http://10.0.0.5/core:/stable:/v1.34/rpm/";
        let listed = "Available Packages\nkubeadm.x86_64  1.34.4-150500.1.1  kup\nkubelet.x86_64  1.34.4-150500.1.1  kup\n";
        let repository = "[kubernetes]\nbaseurl=https://pkgs.example/core:/stable:/v1.33/rpm/\n";
        let fixture = dnf(repository, line, listed).says(line, listed);
        let text = check_with(&fixture, PackageManager::Dnf, "v1.34.4", &[base]).await;
        assert_eq!(text, "v1.34.4 packages are available on 1 node");
    }

    #[tokio::test]
    async fn refuses_an_expired_key_unless_it_is_downloaded() {
        let keyring = "/etc/apt/keyrings/kubernetes-apt-keyring.gpg";
        let fixture = apt("").file(keyring, OVER);
        let text = check(&fixture, PackageManager::Apt, "v1.34.4").await;
        let ended = format!("no: n1: the signing key in {keyring} expired on 2024-11-02");
        assert_eq!(text, format!("{ended}; hint: download the new key: `--set key=fetch`"));
        let fetch = ("key", Value::Word("fetch".into()));
        let text = check_with(&fixture, PackageManager::Apt, "v1.34.4", &[fetch]).await;
        assert_eq!(text, "v1.34.4 packages are available on 1 node");
        let fixture = apt("").file(keyring, OTHER);
        let text = check(&fixture, PackageManager::Apt, "v1.34.4").await;
        assert_eq!(text, "v1.34.4 packages are available on 1 node");
    }

    #[tokio::test]
    async fn lists_the_repository_of_the_next_minor_with_dnf() {
        let repository = "[kubernetes]\nbaseurl=https://pkgs.example/core:/stable:/v1.33/rpm/\n";
        let line = "dnf -q list --showduplicates kubeadm kubelet kubectl --setopt=disable_excludes=main,kubernetes --disablerepo=* --enablerepo=kubernetes --setopt=kubernetes.skip_if_unavailable=False -y --setopt=kubernetes.baseurl=https://pkgs.example/core:/stable:/v1.34/rpm/";
        let listed = "Installed Packages\nkubeadm.x86_64  1.34.9-150500.1.1  @kubernetes\nAvailable Packages\nkubeadm.x86_64  1.34.3-150500.1.1  kup\nkubelet.x86_64  1.34.3-150500.1.1  kup\nkubeadm.x86_64  1.34.4-150500.1.1  kup\nkubelet.x86_64  1.34.4-150500.1.1  kup\n";
        let fixture = dnf(repository, line, listed).says(line, listed);
        assert_eq!(
            check(&fixture, PackageManager::Dnf, "v1.34.4").await,
            "v1.34.4 packages are available on 1 node"
        );
        // dnf sees this release only after it has read the index again.
        let fresh = format!(
            "{listed}kubeadm.x86_64  1.34.5-150500.1.1  kup\nkubelet.x86_64  1.34.5-150500.1.1  kup\n"
        );
        let fixture =
            dnf(repository, line, &fresh).says(line, listed).says(&format!("{line} --refresh"), &fresh);
        let text = check(&fixture, PackageManager::Dnf, "v1.34.5").await;
        assert!(!text.contains("n1"), "{text}");
        let text = check(&fixture, PackageManager::Dnf, "v1.34.6").await;
        assert!(text.contains("n1: no packages for v1.34.6; the newest is v1.34.5"), "{text}");
    }

    const UNIT: &str = "systemctl show kubelet -p ExecStart";

    fn exec(path: &str) -> String {
        format!("ExecStart={{ path={path} ; argv[]={path} $KUBELET_KUBECONFIG_ARGS ; ignore_errors=no }}\n")
    }

    #[tokio::test]
    async fn refuses_a_kubelet_without_a_package() {
        // As Kubespray sets nodes up. An old package beside the binary proves nothing.
        let query = r"dpkg-query -W -f=${Package} ${Version} ${db:Status-Status}\n kubeadm kubelet kubectl";
        let there = "kubelet 1.33.4-1.1 installed\n";
        let fixture = apt("").says(UNIT, &exec("/usr/local/bin/kubelet")).says(query, there);
        let fixture = fixture.ends("dpkg -S /usr/local/bin/kubelet", 1, "", "no path found matching pattern");
        let text = check(&fixture, PackageManager::Apt, "v1.34.4").await;
        let refused = "no: n1: the kubelet is /usr/local/bin/kubelet, which was not installed from a package; hint: upgrade these \
                       nodes with the tool that installed them";
        assert!(text.starts_with(refused), "{text}");
        // A binary in the place of the package's, without the package.
        let none = "dpkg-query: no packages found matching kubelet";
        let fixture = apt("").says(UNIT, &exec("/usr/bin/kubelet")).ends(query, 1, "", none);
        let text = check(&fixture, PackageManager::Apt, "v1.34.4").await;
        assert!(
            text.starts_with("no: n1: the kubelet was not installed from a package; hint: upgrade these"),
            "{text}"
        );
        let fixture = apt("").says(UNIT, &exec("/usr/bin/kubelet")).says(query, there);
        let text = check(&fixture, PackageManager::Apt, "v1.34.4").await;
        assert_eq!(text, "v1.34.4 packages are available on 1 node");
    }

    #[tokio::test]
    async fn names_an_interrupted_installation() {
        let query = r"dpkg-query -W -f=${Package} ${Version} ${db:Status-Status}\n";
        let check_state = async |name: &str, state: &str| {
            let all = KUBERNETES
                .map(|one| format!("{one} 1.33.4-1.1 {}\n", if one == name { state } else { "installed" }));
            let fixture = apt("").says(&format!("{query} kubeadm kubelet kubectl"), &all.concat());
            check(&fixture, PackageManager::Apt, "v1.34.4").await
        };

        for (name, state) in
            [("kubelet", "unpacked"), ("kubeadm", "half-configured"), ("kubectl", "half-installed")]
        {
            let text = check_state(name, state).await;
            assert!(text.contains(&format!("the installation of {name} was interrupted")), "{text}");
            assert!(text.contains("hint: run `dpkg --configure -a`"), "{text}");
        }
        for (name, state) in [("kubelet", "triggers-pending"), ("kubectl", "config-files")] {
            assert_eq!(check_state(name, state).await, "v1.34.4 packages are available on 1 node");
        }
    }

    #[tokio::test]
    async fn names_the_package_of_a_distribution() {
        let query = r"dpkg-query -W -f=${Package} ${Version} ${db:Status-Status}\n kubeadm kubelet kubectl";
        let with_owner = async |code, stdout| {
            let fixture = apt("").ends(query, 1, "", "dpkg-query: no packages found matching kubelet");
            check(&fixture.ends("dpkg -S /usr/bin/kubelet", code, stdout, ""), PackageManager::Apt, "v1.34.4")
                .await
        };

        let text = with_owner(0, "kubernetes1.33: /usr/bin/kubelet\n").await;
        assert!(text.contains("from the package kubernetes1.33") && text.contains(OTHER_PACKAGES), "{text}");
        let text = with_owner(2, "").await;
        assert!(text.contains("failed with exit code 2"), "{text}");
    }

    #[test]
    fn names_the_playbook_for_a_cluster_without_kubeadm() {
        let hint = |kubelet: &str, apiserver: &str| {
            let kubelet = kubelet.parse().ok();
            let apiserver = apiserver.parse().ok();
            let node = Node { control_plane: true, kubelet, apiserver, ..Node::default() };
            let mut cluster = Inventory::default();
            cluster.nodes.insert("cp1".into(), node);
            other_tool(&cluster, OTHER_TOOL)
        };
        assert!(hint("v1.33.4+k3s1", "").ends_with("std/k3s"));
        // The apiservers of RKE2 are static pods, as those of kubeadm.
        assert!(hint("v1.33.4+rke2r1", "v1.33.4+rke2r1").ends_with("std/rke2"));
        assert!(hint("v1.33.4", "").ends_with("std/binaries"));
        assert_eq!(hint("v1.33.4", "v1.33.4"), OTHER_TOOL);
    }

    #[tokio::test]
    async fn accepts_a_kubelet_from_another_package() {
        let query = r"dpkg-query -W -f=${Package} ${Version} ${db:Status-Status}\n kubeadm kubelet kubectl";
        let fixture = apt("")
            .says(UNIT, &exec("/opt/bin/kubelet"))
            .says("dpkg -S /opt/bin/kubelet", "kubelet: /opt/bin/kubelet\n")
            .says(query, "kubelet 1.33.4-1.1 installed\n");
        let text = check(&fixture, PackageManager::Apt, "v1.34.4").await;
        assert_eq!(text, "v1.34.4 packages are available on 1 node");
    }

    #[tokio::test]
    async fn reports_a_node_that_does_not_answer() {
        let text = check(&Fixture::unreachable(), PackageManager::Apt, "v1.34.4").await;
        assert!(text.starts_with("no: n1: "), "{text}");
    }

    #[test]
    fn parses_package_versions() {
        let read = |text: &str| kubernetes(text).unwrap().to_string();
        assert_eq!(read("1.34.4-1.1"), "v1.34.4");
        assert_eq!(read("1.34.4-150500.1.1"), "v1.34.4");
        assert_eq!(read("1.35.0~rc.1-1.1"), "v1.35.0-rc.1");
    }

    #[tokio::test]
    async fn the_index_is_downloaded_again_only_if_it_lacked_the_version() {
        for (version, downloads_again) in [("v1.34.4", false), ("v1.34.9", true)] {
            let fixture = apt("");
            let node = Node {
                name: "n1".into(),
                ssh: "n1".into(),
                packages: Some(PackageManager::Apt),
                ..Node::default()
            };
            let inventory = Inventory { nodes: [("n1".to_string(), node)].into(), ..Inventory::default() };
            let cx = with(
                fixture.ports(None),
                inventory,
                "",
                &[("version", Value::Version(version.parse().unwrap()))],
            );

            let plan = Context { session: cx.for_probes().into(), ..cx.clone() };
            let first = super::check(&plan).await;
            assert!(fixture.sent().contains(HELPER));
            assert_eq!(super::check(&cx).await, first);

            let sent = fixture.sent();
            assert_eq!(sent.contains(HELPER), downloads_again, "{version}");
            assert!(sent.contains("dpkg-query"), "the node itself is checked again: {sent}");
        }
    }
}
