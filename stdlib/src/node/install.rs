//! `install`: installs Kubernetes packages of one version, with their holds. Its undo also restarts the kubelet.

use async_trait::async_trait;
use dsl::value::{Value, Version};
use engine::problem::Failure;
use runtime::action::{Action, Check, Context, Progress};
use runtime::failed_read::if_available;

use crate::args;
use crate::components::configuration::CLUSTER;
use crate::host::Host;
use crate::node::restart_kubelet;
use crate::packages::installation::{self, PreviousPackages, UndoResult};
use crate::packages::{NodePackages, Package, checked_name, kubernetes, old_packages};
use crate::verb::{Result, done, needs_with};

pub(crate) struct Install;

#[async_trait]
impl Action for Install {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let version = args::version(cx, "version")?;
        let names = names(cx)?;
        let host = Host::of(cx)?;
        let packages = NodePackages::of(&host).await?;
        let fits = |package: &Package| package.is_at(&version);
        let Some(before) = PreviousPackages::read_unless(cx, &packages, &names, fits).await? else {
            return Ok(done(format!("{} at {version}", names.join(", "))));
        };

        let installed = &before.installed;
        let mut now: Vec<String> = installed
            .iter()
            .map(|p| kubernetes(&p.version).map_or_else(|| p.version.clone(), |v| v.to_string()))
            .collect();
        now.dedup();
        let ahead = newer_packages(installed, &version);
        let lower = !ahead.is_empty();
        if lower && !may_go_down(cx, &version).await? {
            return Err(newer(&host, &format!("packages ({})", ahead.join(", ")), &version));
        }
        if !lower && args::is(cx, "down", "only") && !installed.iter().all(fits) {
            return Ok(done(format!("{} not newer than {version}", names.join(", "))));
        }
        Ok(needs_with(now.join(", "), version.to_string(), before.state(lower)))
    }

    async fn start(&self, cx: &Context, before: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let packages = NodePackages::of(&host).await?;
        let exact = resolve(&packages, &names(cx)?, &args::version(cx, "version")?).await?;
        old_packages::keep(cx, &packages, &installation::replaced(&exact, before)?).await?;
        installation::start(cx, &packages, &exact, before).await
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        installation::poll(cx, handle).await
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        let host = Host::of(cx)?;
        let UndoResult { old, was_old } =
            installation::undo(cx, NodePackages::of(&host).await?, before).await?;

        let Some(kubelet) = old.iter().find(|package| package.name == "kubelet") else { return Ok(()) };
        let back_to = kubernetes(&kubelet.version);
        let new = args::version(cx, "version")?;
        // After an interrupted undo, the packages are the old ones, but the new kubelet may still be running.
        if was_old
            && (back_to.as_ref() == Some(&new) || !restart_kubelet::reports_version(cx, &host, &new).await)
        {
            return Ok(());
        }
        restart_kubelet::go_back(cx, &host, back_to).await
    }
}

/// Returns the names of the packages that are newer than a version.
fn newer_packages<'p>(installed: &'p [Package], version: &Version) -> Vec<&'p str> {
    let is_newer = |package: &&Package| kubernetes(&package.version).is_some_and(|now| now > *version);
    installed.iter().filter(is_newer).map(|package| package.name.as_str()).collect()
}

/// Returns whether a step may install an older version. kubeadm runs no service, so it may go down to any version that the
/// cluster has not passed.
pub(crate) async fn may_go_down(cx: &Context, version: &Version) -> Result<bool> {
    if args::is(cx, "down", "allow") || args::is(cx, "down", "only") {
        return Ok(true);
    }
    let Some(kube) = &cx.ports.kube else { return Ok(false) };
    if names(cx)? != ["kubeadm"] {
        return Ok(false);
    }

    let stored = if_available(CLUSTER.find(kube).await)?.flatten();
    Ok(stored.and_then(|stored| stored.version()).is_some_and(|configured| configured <= *version))
}

/// Returns the failure of a step that would go back without `down=allow`. `what` are the packages or the programs.
pub(crate) fn newer(host: &Host, what: &str, version: &Version) -> Failure {
    Failure::last(format!("{} has {what} newer than {version}", host.name))
        .with_hint(
            "reinstall the version that the node runs, or upgrade to a newer one; to downgrade the node, use \
         std/rollback-worker, or `install down=allow` in your own playbook",
        )
        .for_certain()
}

/// Finds the packages of a version in the repository of a host.
async fn resolve(packages: &NodePackages<'_>, names: &[String], version: &Version) -> Result<Vec<Package>> {
    if let Some(exact) = packages.resolve(names, version).await? {
        return Ok(exact);
    }
    // The package index may be outdated if the new version is a patch release of the same minor release.
    let hint = format!("add `package repository minor={}` before this step", version.minor());
    packages.resolve_anew(names, version).await?.ok_or_else(|| packages.lacks(names, version).with_hint(hint))
}

fn names(cx: &Context) -> Result<Vec<String>> {
    args::words(cx, "packages")?.iter().map(|name| checked_name(name)).collect()
}

#[cfg(test)]
mod tests {
    use engine::problem::FailureClass;

    use super::*;
    use crate::testing::fixture::{Fixture, perform};
    use crate::verb::read_texts;

    const QUERY: &str = r"dpkg-query -W -f=${Package} ${Version} ${db:Status-Status}\n kubelet kubectl";
    const LIST: &str = "apt-cache madison kubelet kubectl";
    const OLD: &str = "kubelet 1.33.4-1.1 installed\nkubectl 1.33.4-1.1 installed\n";
    const NEW: &str = "kubelet 1.34.4-1.1 installed\nkubectl 1.34.4-1.1 installed\n";
    const HAS: &str =
        " kubelet | 1.34.4-1.1 | http://x  Packages\n kubectl | 1.34.4-1.1 | http://x  Packages\n";
    const APT: &str = "apt-get install -y -q --no-install-recommends -o DPkg::Lock::Timeout=300 -o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold -o APT::Color=0";

    fn args() -> [(&'static str, Value); 2] {
        let packages = ["kubelet", "kubectl"].map(|word| Value::Word(word.into()));
        [("packages", Value::List(packages.into())), ("version", Value::Version("v1.34.4".parse().unwrap()))]
    }

    fn install(way: &str, version: &str) -> String {
        format!("{APT}{way} kubelet={version} kubectl={version}")
    }

    fn node() -> Fixture {
        Fixture::default().says("apt-mark showhold", "kubelet\ncontainerd\n").says(LIST, HAS).says(QUERY, OLD)
    }

    #[tokio::test]
    async fn restores_exactly_the_previous_holds() {
        let fixture = node()
            .says(QUERY, NEW)
            .says("apt-mark unhold kubelet", "")
            .says("apt-mark hold kubelet", "")
            .says(&install("", "1.34.4-1.1"), "");
        let value = perform(&Install, &fixture.step(&args())).await.unwrap();
        assert_eq!(value.to_string(), "{kubelet: 1.34.4-1.1, kubectl: 1.34.4-1.1}");
        expect_test::expect![[r#"
            dpkg-query -W -f=${Package} ${Version} ${db:Status-Status}\n kubelet kubectl
            ls -A /var/lib/kup
            apt-mark showhold
            apt-cache madison kubelet kubectl
            kup-keep kubelet 1.33.4-1.1 kubelet_1.33.4-1.1.deb kubectl 1.33.4-1.1 kubectl_1.33.4-1.1.deb
            mkdir -p -m 0700 /var/lib/kup
            write /var/lib/kup/r1-a2906e1d50.held 600
            apt-mark unhold kubelet
            apt-get install -y -q --no-install-recommends -o DPkg::Lock::Timeout=300 -o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold -o APT::Color=0 kubelet=1.34.4-1.1 kubectl=1.34.4-1.1
            apt-mark hold kubelet
            rm -f /var/lib/kup/r1-a2906e1d50.held
            dpkg-query -W -f=${Package} ${Version} ${db:Status-Status}\n kubelet kubectl
        "#]]
        .assert_eq(&fixture.sent());
    }

    #[tokio::test]
    async fn a_failed_installation_keeps_the_holds() {
        let locked =
            "E: Could not get lock /var/lib/dpkg/lock-frontend. It is held by process 7 (unattended-upgr)";
        let fixture = node().says("apt-mark unhold kubelet", "").says("apt-mark hold kubelet", "").ends(
            &install("", "1.34.4-1.1"),
            100,
            "",
            locked,
        );
        let failure = perform(&Install, &fixture.step(&args())).await.unwrap_err();
        assert_eq!(failure.class, FailureClass::Transient);
        assert!(fixture.sent().contains("apt-mark hold kubelet"));
    }

    #[tokio::test]
    async fn the_node_remembers_holds_after_a_crash() {
        let fixture = Fixture::default()
            .says("apt-mark showhold", "")
            .says(QUERY, NEW)
            .file("/var/lib/kup/r1-a2906e1d50.held", "kubelet\n");
        let Check::Needs { undo_state: before, .. } = Install.check(&fixture.step(&args())).await.unwrap()
        else {
            panic!()
        };
        assert_eq!(read_texts(before.get("held")), ["kubelet"]);
    }

    #[tokio::test]
    async fn completes_an_interrupted_dpkg_and_retries() {
        let fixture = node()
            .says("apt-mark unhold kubelet", "")
            .says("apt-mark hold kubelet", "")
            .says("dpkg --configure -a", "")
            .ends(
                &install("", "1.34.4-1.1"),
                100,
                "",
                "E: dpkg was interrupted, you must manually run 'dpkg --configure -a'",
            );
        let failure = perform(&Install, &fixture.step(&args())).await.unwrap_err();
        assert_eq!(failure.class, FailureClass::Transient);
        assert!(fixture.sent().contains("dpkg --configure -a"));
    }

    #[tokio::test]
    async fn a_missing_version_is_final_after_an_index_update() {
        let fixture = Fixture::default()
            .says("apt-mark showhold", "")
            .says(QUERY, OLD)
            .says(LIST, "")
            .says("apt-get update -q -o APT::Update::Error-Mode=any -o APT::Color=0", "");
        let failure = perform(&Install, &fixture.step(&args())).await.unwrap_err();
        assert_eq!(failure.class, FailureClass::Final);
        assert_eq!(failure.hint, "add `package repository minor=v1.34` before this step");
    }

    #[tokio::test]
    async fn undo_uses_the_old_repository_and_restarts_the_kubelet() {
        let path = "/etc/apt/sources.list.d/kubernetes.list";
        let copy = "/var/cache/kup/kubernetes.list";
        let other = format!(
            " -o Dir::Etc::SourceParts=/dev/null -o Dir::Etc::SourceList={copy} \
             -o APT::Get::List-Cleanup=0 -o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache="
        );
        let fixture = node()
            .says(QUERY, NEW)
            .says(&format!("apt-get update -q -o APT::Update::Error-Mode=any -o APT::Color=0{other}"), "")
            .file(path, "deb http://x/core:/stable:/v1.34/deb/ /\n")
            .says("apt-mark unhold kubelet", "")
            .says("apt-mark hold kubelet", "")
            .says(&install(&format!(" --allow-downgrades{other}"), "1.33.4-1.1"), "");
        let cx = fixture.step(&args());
        let Check::Needs { undo_state: before, .. } = Install.check(&cx).await.unwrap() else { panic!() };
        Install.undo(&cx, &before).await.unwrap();
        assert_eq!(fixture.content(copy).unwrap(), "deb http://x/core:/stable:/v1.33/deb/ /\n");
        assert_eq!(fixture.content(path).unwrap(), "deb http://x/core:/stable:/v1.34/deb/ /\n");
        assert!(fixture.sent().ends_with("systemctl daemon-reload\nsystemctl restart kubelet\n"));
    }

    #[tokio::test]
    async fn an_undo_after_an_interruption_restarts_a_new_kubelet() {
        let fixture = node().says("apt-mark hold kubelet", "");
        let cx = fixture.step(&args());
        let Check::Needs { undo_state: before, .. } = Install.check(&cx).await.unwrap() else { panic!() };
        for (running, restarts) in [("v1.33.4", false), ("v1.34.4", true)] {
            fixture.cluster.node("n1", running, false);
            fixture.sent();
            Install.undo(&cx, &before).await.unwrap();
            assert_eq!(fixture.sent().contains("systemctl restart kubelet\n"), restarts, "{running}");
        }
    }
}
