//! `install`: installs Kubernetes packages of one version, and always restores their holds afterwards.
//!
//! apt removes the hold of a package when it is installed. kup therefore writes the names of the
//! held packages to a file on the node first, and deletes the file after it has restored the holds. A step also takes over its
//! packages from the files of earlier runs.

use crate::host::FOLDER;
use crate::host::background::Unit;
use crate::node::restart_kubelet;
use crate::packages::holds::{self, HoldNote};
use crate::packages::{InstallMode, Package, Packages, checked_name, kubernetes};
use crate::verb::*;

const WHAT: &str = "the installation";

pub(crate) struct Install;

#[async_trait]
impl Action for Install {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let version = args::version(cx, "version")?;
        let names = names(cx)?;
        let host = Host::of(cx)?;
        let packages = Packages::of(&host).await?;
        let installed = packages.installed(&names).await?;
        let notes = notes_of(cx, &host, &names).await?;
        let fits = |package: &Package| package.is_at(&version);
        if installed.len() == names.len() && installed.iter().all(fits) && notes.is_empty() {
            return Ok(done(format!("{} at {version}", names.join(", "))));
        }
        let mut held = packages.held(&names).await?;
        for name in notes.iter().flat_map(|note| &note.packages) {
            if names.contains(name) && !held.contains(name) {
                held.push(name.clone());
            }
        }
        let mut now: Vec<String> = installed
            .iter()
            .map(|p| kubernetes(&p.version).map_or_else(|| p.version.clone(), |v| v.to_string()))
            .collect();
        now.dedup();
        let lower = installed.iter().any(|p| kubernetes(&p.version).is_some_and(|now| now > version));
        if lower && !may_go_down(cx) {
            return Err(newer(&host, "packages", &version));
        }
        if !lower && args::is(cx, "down", "only") && !installed.iter().all(fits) {
            return Ok(done(format!("{} not newer than {version}", names.join(", "))));
        }
        let lower = Value::Bool(lower);
        let packages = to_value(&installed);
        let mut before = record([("lower", lower), ("packages", packages), ("held", texts(&held))]);
        if notes.iter().any(|note| note.path != held_file(cx)) {
            before = with_fields(&before, [("takes_over", Value::Bool(true))]);
        }
        Ok(needs_with(now.join(", "), version.to_string(), before))
    }

    async fn start(&self, cx: &Context, before: &Value) -> Result<Progress> {
        let version = args::version(cx, "version")?;
        let names = names(cx)?;
        let host = Host::of(cx)?;
        let packages = Packages::of(&host).await?;
        let held = read_texts(before.get("held"));
        let exact = resolve(&packages, &names, &version).await?;
        let started = |unit: Value| {
            let handle = with_fields(&unit, [("packages", to_value(&exact)), ("held", texts(&held))]);
            Ok(background::started(cx, &handle, &host, WHAT))
        };
        if let Some(unit) = background::find_if_long(cx, &host).await? {
            return started(unit);
        }
        if !held.is_empty() {
            holds::write(&host, &held_file(cx), &held).await?;
        }
        if before.get("takes_over").is_some() {
            take_over(cx, &host, &held).await?;
        }
        let command = packages.install(&exact, modes(before).0).await?;
        let command = if cx.long { host.with_proxies(command).await? } else { command };
        let begun = async {
            packages.unhold(&held).await?;
            if cx.long {
                background::begin(cx, &host, &command).await.map(Ok)
            } else {
                host.run(command).await.map(Err)
            }
        };
        match begun.await {
            Ok(Ok(unit)) => started(unit),
            Ok(Err(output)) => ended(cx, &host, &exact, &held, &output).await,
            Err(failure) => {
                // If this also fails, the file on the node still has the names of the packages to hold.
                hold_again(cx, &packages, &held).await.ok();
                Err(failure)
            }
        }
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let held = read_texts(handle.get("held"));
        match background::poll(cx, &host, handle, WHAT).await {
            Ok(Unit::Ended(output)) => {
                ended(cx, &host, &from_value(handle.get("packages")), &held, &output).await
            }
            Ok(unit) => Ok(background::pending(cx, handle, &host, WHAT, &unit)),
            Err(failure) => {
                let packages = Packages::of(&host).await?;
                hold_again(cx, &packages, &held).await.ok();
                Err(failure)
            }
        }
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        let host = Host::of(cx)?;
        let mut packages = Packages::of(&host).await?;
        let old = from_value(before.get("packages"));
        let held = read_texts(before.get("held"));
        let names: Vec<String> = old.iter().map(|package| package.name.clone()).collect();
        if old.is_empty() {
            // No package was installed before. An additional package does no harm, so it stays.
            return Ok(());
        }
        let is_old = packages.installed(&names).await? == old;
        if is_old {
            hold_again(cx, &packages, &held).await?;
        } else {
            let available = packages.available(&names).await?;
            // Each minor release has a separate repository. The node's file stays, because the next attempt needs it.
            if !old.iter().all(|package| available.contains(package))
                && let Some(version) = old.first().and_then(|package| kubernetes(&package.version))
                && !packages.use_other(version.minor(), packages.base_for(&version).await?.as_deref()).await?
            {
                packages.update().await?;
            }
            let command = packages.install(&old, modes(before).1).await?;
            packages.unhold(&held).await?;
            let installed = host.ask(command).await;
            hold_again(cx, &packages, &held).await?;
            installed?;
        }
        let Some(kubelet) = old.iter().find(|package| package.name == "kubelet") else { return Ok(()) };
        let back_to = kubernetes(&kubelet.version);
        let new = args::version(cx, "version")?;
        // After an interrupted undo, the packages are the old ones, but the new kubelet may still be running.
        if is_old
            && (back_to.as_ref() == Some(&new) || !restart_kubelet::reports_version(cx, &host, &new).await)
        {
            return Ok(());
        }
        restart_kubelet::go_back(cx, &host, back_to).await
    }
}

/// Returns whether a step may install an older version.
pub(crate) fn may_go_down(cx: &Context) -> bool {
    args::is(cx, "down", "allow") || args::is(cx, "down", "only")
}

/// Returns the failure of a step that would go back without `down=allow`. `what` are the packages or the programs.
pub(crate) fn newer(host: &Host, what: &str, version: &Version) -> Failure {
    Failure::last(format!("{} has newer {what} than {version}", host.name))
        .with_hint("name a version that is not older; to go back on purpose, write `down=allow`, or use std/rollback-worker")
}

/// Finds the packages of a version in the repository of a host.
async fn resolve(packages: &Packages<'_>, names: &[String], version: &Version) -> Result<Vec<Package>> {
    if let Some(exact) = packages.resolve(names, version).await? {
        return Ok(exact);
    }
    // The package index may be outdated if the new version is a patch release of the same minor release.
    packages.update().await?;
    let hint = format!("put `package repository minor={}` before this step", version.minor());
    packages.resolve(names, version).await?.ok_or_else(|| packages.lacks(names, version).with_hint(hint))
}

/// Returns the direction of the installation, and that of its undo.
fn modes(before: &Value) -> (InstallMode, InstallMode) {
    match before.get("lower") {
        Some(Value::Bool(true)) => (InstallMode::Downgrade, InstallMode::Upgrade),
        _ => (InstallMode::Upgrade, InstallMode::Downgrade),
    }
}

/// Evaluates an installation that has ended, and restores the holds.
async fn ended(
    cx: &Context,
    host: &Host,
    exact: &[Package],
    held: &[String],
    output: &Output,
) -> Result<Progress> {
    let packages = Packages::of(host).await?;
    if !output.ok() {
        let failure = packages.failed(WHAT, output).await?;
        hold_again(cx, &packages, held).await.ok();
        return Err(failure);
    }
    hold_again(cx, &packages, held).await?;
    let names: Vec<String> = exact.iter().map(|package| package.name.clone()).collect();
    let installed = packages.installed(&names).await?;
    if installed != exact {
        return Err(Failure::last(format!("the packages were installed, but {} has others", host.name))
            .with_hint("something else installs packages on this node"));
    }
    Ok(Progress::Done(to_value(exact)))
}

/// Returns the files of all runs that name one of these packages.
async fn notes_of(cx: &Context, host: &Host, names: &[String]) -> Result<Vec<HoldNote>> {
    // The sudo rules of an older kup may not allow `ls`.
    let own = || vec![background::step_file(cx, holds::ENDING)];
    let files = host.files("-A", FOLDER).await.unwrap_or_else(|_| own());
    let mut notes = holds::read(host, &files).await?;
    notes.retain(|note| note.packages.iter().any(|name| names.contains(name)));
    Ok(notes)
}

/// Removes packages from the files of other steps. The file of this step must have them already.
async fn take_over(cx: &Context, host: &Host, held: &[String]) -> Result<()> {
    for mut note in notes_of(cx, host, held).await? {
        if note.path != held_file(cx) {
            note.packages.retain(|name| !held.contains(name));
            holds::write(host, &note.path, &note.packages).await?;
        }
    }
    Ok(())
}

/// Restores the holds, and deletes the file on the node.
async fn hold_again(cx: &Context, packages: &Packages<'_>, held: &[String]) -> Result<()> {
    if held.is_empty() {
        return Ok(());
    }
    packages.hold(held).await?;
    packages.host.change(&["rm", "-f", &held_file(cx)]).await
}

/// Returns the path of the file on the node with the packages to hold. It is not in /run, so that it survives a reboot.
fn held_file(cx: &Context) -> String {
    format!("{FOLDER}/{}", background::step_file(cx, holds::ENDING))
}

fn names(cx: &Context) -> Result<Vec<String>> {
    args::words(cx, "packages")?.iter().map(|name| checked_name(name)).collect()
}

fn to_value(packages: &[Package]) -> Value {
    text_fields(packages.iter().map(|package| (&package.name, &package.version)))
}

fn from_value(value: Option<&Value>) -> Vec<Package> {
    read_fields(value).map(|(name, version)| Package { name, version }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::{Fixture, perform};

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
        assert_eq!(failure.class, Class::Transient);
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
        assert_eq!(failure.class, Class::Transient);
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
        assert_eq!(failure.class, Class::Final);
        assert_eq!(failure.hint, "put `package repository minor=v1.34` before this step");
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
