//! `package repository`: changes a node's Kubernetes package repository to a minor release, and optionally to a
//! mirror. The community has a separate repository for each minor release, so this file must be changed on every node
//! for each minor upgrade. All repositories share one signing key, which expires from time to time. kup can download
//! the current key. `crio repository` does the same for CRI-O, whose repositories have the same layout.
//!
//! A repository with another layout, such as one in Nexus, stays as it is. The node must only offer the minor release.

use async_trait::async_trait;
use dsl::value::{Minor, Value};
use engine::problem::Failure;
use runtime::action::{Action, Check, Context, Progress};

use crate::args;
use crate::host::Host;
use crate::packages::repository::RepositoryFile;
use crate::packages::trusted_key::TrustedKey;
use crate::packages::{NodePackages, PackageProject, kubernetes, old_repository};
use crate::verb::{Result, done, needs, needs_with};

/// The verb for the repository of a project.
pub(crate) struct PackageRepository(pub(crate) PackageProject);

#[async_trait]
impl Action for PackageRepository {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let minor = args::minor(cx, "minor")?;
        let host = Host::of(cx)?;
        if self.0 == PackageProject::CriO && !has_crio(&host).await? {
            return Ok(done(format!("{} does not run CRI-O from the cri-o package", host.name)));
        }

        let packages = NodePackages::of(&host).await?.of_project(self.0);
        let base = base(cx)?;
        let file = match RepositoryFile::find(&packages).await? {
            Ok(file) => file,
            Err(failure) if base.is_some() => return Err(failure),
            Err(_) if has(&packages, self.0, minor).await? => {
                return Ok(done(format!("a repository on {} provides {minor}", host.name)));
            }
            Err(_) => return Ok(needs("", format!("an index with {minor}"))),
        };
        if args::is(cx, "down", "only") && file.minors().last().is_some_and(|newest| *newest < minor) {
            return Ok(done(format!("{} points to a release older than {minor}", file.path)));
        }

        let mut stale = false;
        if fetches(cx)
            && let Some(key) = TrustedKey::find(&packages, &file).await?
        {
            key.expect_renewable(cx)?;
            stale = key.is_old(cx);
        }
        if file.pointed_at(minor, base) == file && !stale && has(&packages, self.0, minor).await? {
            return Ok(done(format!("{} points to {minor}", file.path)));
        }
        Ok(needs_with(old_repository::minors(&file), minor.to_string(), old_repository::state(cx, file)))
    }

    async fn start(&self, cx: &Context, before: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let packages = NodePackages::of(&host).await?.of_project(self.0);
        let minor = args::minor(cx, "minor")?;
        let base = base(cx)?;
        if *before == Value::None {
            return update_index(&packages, self.0, minor).await;
        }

        let old =
            old_repository::keep(&host, self.0, before, |file| file.pointed_at(minor, base) == *file).await?;
        let Err(failure) = switch(cx, &packages, &old).await else {
            return Ok(Progress::Done(Value::Text(old.path)));
        };
        // Restore the old file, so that the node does not keep a repository that it cannot read.
        let Err(also) = old.write(&host).await else { return Err(failure) };
        Err(failure.with_hint(format!("restore {} on {}: {}", old.path, host.name, also.message)))
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        if *before == Value::None {
            return Ok(());
        }
        let host = Host::of(cx)?;
        old_repository::read(&host, self.0, before).await?.write(&host).await?;
        NodePackages::of(&host).await?.of_project(self.0).update().await
    }
}

/// Returns whether the runtime of a node is CRI-O from its package.
async fn has_crio(host: &Host) -> Result<bool> {
    // A node whose runtime is down reports `://Unknown`, so only another name is evidence.
    let runtime = host.node.as_ref().and_then(|node| node.runtime.split("://").next()).unwrap_or_default();
    if host.packages().is_none() || !matches!(runtime, "" | "cri-o") {
        return Ok(false);
    }
    Ok(!NodePackages::of(host).await?.installed(&PackageProject::CriO.packages()).await?.is_empty())
}

/// Lets a node whose repositories stay as they are read their indexes again.
async fn update_index(
    packages: &NodePackages<'_>,
    project: PackageProject,
    minor: Minor,
) -> Result<Progress> {
    // A broken repository of another vendor only matters if the packages are missing.
    let updated = packages.update().await;
    if has(packages, project, minor).await? {
        return Ok(Progress::Done(Value::None));
    }
    updated?;

    let failure = Failure::last(format!("no repository on {} provides {minor}", packages.host.name));
    Err(match RepositoryFile::find(packages).await? {
        Ok(_) => failure,
        Err(why) => failure.because(why.message).with_hint(why.hint),
    })
}

/// Writes the repository that the step wants instead of the old one, and checks that it has packages.
async fn switch(cx: &Context, packages: &NodePackages<'_>, old: &RepositoryFile) -> Result<()> {
    let host = packages.host;
    let minor = args::minor(cx, "minor")?;
    let new = old.pointed_at(minor, base(cx)?);
    if fetches(cx)
        && let Some(key) = TrustedKey::find(packages, &new).await?
    {
        key.fetch(cx).await?;
    }
    new.write(host).await?;
    // `download packages` may have already read the index.
    if !fetches(cx) && has(packages, new.project, minor).await? {
        return Ok(());
    }
    packages.update().await?;
    if has(packages, new.project, minor).await? {
        return Ok(());
    }
    Err(Failure::last(format!("the repository has no {minor} packages"))
        .with_hint("check that this minor version has been released, and that your mirror has it"))
}

/// Returns the part of the mirror's URL before `/v1.34/`, or `None` if no mirror is set.
pub(crate) fn base(cx: &Context) -> Result<Option<&str>> {
    let Some(base) = args::optional_text(cx, "base") else { return Ok(None) };
    let plain = base.split_once("://").is_some_and(|(scheme, rest)| {
        matches!(scheme, "http" | "https" | "file") && !rest.is_empty() && !base.contains(char::is_whitespace)
    });
    let short = base.trim_end_matches('/');
    if plain && PackageProject::Kubernetes.end_in(short) == Some(short.len()) {
        return Ok(Some(short));
    }
    Err(Failure::last(format!("`{base}` is not a valid Kubernetes package mirror URL")).with_hint(
        "use the part of the URL before the minor version, such as https://mirror.example/core:/stable:",
    ))
}

/// Returns whether the step downloads the signing key.
pub(crate) fn fetches(cx: &Context) -> bool {
    args::is(cx, "key", "fetch")
}

/// Returns whether the index has packages of a minor release.
async fn has(packages: &NodePackages<'_>, project: PackageProject, minor: Minor) -> Result<bool> {
    let available = packages.available(&project.packages()).await?;
    Ok(available.iter().any(|package| kubernetes(&package.version).is_some_and(|v| v.minor() == minor)))
}

#[cfg(test)]
mod tests {
    use engine::problem::FailureClass;

    use super::*;
    use crate::packages::signing_key::tests::{OTHER, OVER, RENEWED};
    use crate::testing::fixture::{Fixture, perform};

    const VERB: PackageRepository = PackageRepository(PackageProject::Kubernetes);
    const PATH: &str = "/etc/apt/sources.list.d/kubernetes.list";
    const OLD: &str = "# deb http://x/core:/stable:/v1.32/deb/ /\ndeb [signed-by=/etc/apt/keyrings/kubernetes-apt-keyring.gpg] https://pkgs.k8s.io/core:/stable:/v1.33/deb/ /\ndeb http://x/isv:/cri-o:/stable:/v1.33/deb/ /\n";
    const UPDATE: &str = "apt-get update -q -o APT::Update::Error-Mode=any -o APT::Color=0";
    const LIST: &str = "apt-cache madison kubeadm kubelet kubectl";
    const NEW: &str = " kubeadm | 1.34.4-1.1 | http://x  Packages\n";

    fn minor() -> (&'static str, Value) {
        ("minor", Value::Minor("v1.34".parse().unwrap()))
    }

    #[tokio::test]
    async fn changes_only_the_kubernetes_address_and_undo_restores_the_file() {
        let fixture = Fixture::default().file(PATH, OLD).says(LIST, NEW).says(UPDATE, "");
        let cx = fixture.step(&[minor()]);
        let Check::Needs { current: now, desired: then, undo_state: before } = VERB.check(&cx).await.unwrap()
        else {
            panic!()
        };
        assert_eq!((now.as_str(), then.as_str()), ("v1.33", "v1.34"));
        VERB.start(&cx, &before).await.unwrap();
        assert_eq!(fixture.content(PATH).unwrap(), OLD.replacen("/v1.33/", "/v1.34/", 1));
        assert!(matches!(VERB.check(&cx).await, Ok(Check::Done(_))));
        VERB.undo(&cx, &before).await.unwrap();
        assert_eq!(fixture.content(PATH).unwrap(), OLD);
    }

    #[tokio::test]
    async fn restores_the_file_if_the_new_repository_cannot_be_read() {
        let busy = "E: Failed to fetch https://pkgs.k8s.io/InRelease  503  Service Unavailable";
        let fixture = Fixture::default().file(PATH, OLD).says(LIST, "").ends(UPDATE, 100, "", busy);
        let failure = perform(&VERB, &fixture.step(&[minor()])).await.unwrap_err();
        assert_eq!(failure.class, FailureClass::Transient);
        assert_eq!(fixture.content(PATH).unwrap(), OLD);
    }

    #[tokio::test]
    async fn uses_a_mirror_until_the_undo() {
        let fixture = Fixture::default().file(PATH, OLD).says(LIST, NEW).says(UPDATE, "");
        let base = ("base", Value::Text("http://10.0.0.5/core:/stable:/".into()));
        let cx = fixture.step(&[minor(), base]);
        let Check::Needs { undo_state: before, .. } = VERB.check(&cx).await.unwrap() else { panic!() };
        VERB.start(&cx, &before).await.unwrap();
        let new = OLD.replacen(
            "https://pkgs.k8s.io/core:/stable:/v1.33/",
            "http://10.0.0.5/core:/stable:/v1.34/",
            1,
        );
        assert_eq!(fixture.content(PATH).unwrap(), new);
        assert!(matches!(VERB.check(&cx).await, Ok(Check::Done(_))));
        VERB.undo(&cx, &before).await.unwrap();
        assert_eq!(fixture.content(PATH).unwrap(), OLD);
        let wrong = ("base", Value::Text("https://mirror.example/debian".into()));
        let failure = VERB.check(&fixture.step(&[minor(), wrong])).await.unwrap_err();
        assert!(failure.hint.contains("such as https://mirror.example/core:/stable:"), "{failure:?}");
    }

    const KEYRING: &str = "/etc/apt/keyrings/kubernetes-apt-keyring.gpg";
    const FETCH: &str = "/usr/lib/apt/apt-helper download-file https://pkgs.k8s.io/core:/stable:/v1.34/deb/Release.key /var/lib/apt/lists/partial/kup-key-v1.34";

    fn with_key(old: &str, new: &str) -> Fixture {
        let fixture = Fixture::default().file(PATH, OLD).says(LIST, NEW).says(UPDATE, "").says(FETCH, "");
        fixture.file(KEYRING, old).file("/var/lib/apt/lists/partial/kup-key-v1.34", new)
    }

    fn fetch() -> (&'static str, Value) {
        ("key", Value::Word("fetch".into()))
    }

    #[tokio::test]
    async fn downloads_an_expired_key_before_it_reads_the_index() {
        let fixture = with_key(OVER, RENEWED);
        // The test clock is set to 2026.
        perform(&VERB, &fixture.step(&[minor(), fetch()])).await.unwrap();
        let sent = fixture.sent();
        assert!(
            sent.find(FETCH) < sent.find(UPDATE) && sent.contains(&format!("write {KEYRING} 644")),
            "{sent}"
        );
        let again = VERB.check(&fixture.step(&[minor(), fetch()])).await;
        assert!(matches!(again, Ok(Check::Done(_))), "{again:?}");
    }

    #[tokio::test]
    async fn rejects_an_expired_or_invalid_key() {
        for (new, said) in [(OVER, "has also expired"), ("<html>", "there is no key at https://")] {
            let fixture = with_key(OVER, new);
            let failure = perform(&VERB, &fixture.step(&[minor(), fetch()])).await.unwrap_err();
            assert!(failure.message.contains(said), "{failure:?}");
            assert_eq!(fixture.content(KEYRING).unwrap(), OVER);
        }
    }

    #[tokio::test]
    async fn keeps_a_valid_key_if_the_repository_serves_its_expired_copy() {
        let fixture = with_key(RENEWED, OVER);
        perform(&VERB, &fixture.step(&[minor(), fetch()])).await.unwrap();
        assert_eq!(fixture.content(KEYRING).unwrap(), RENEWED);
    }

    #[tokio::test]
    async fn takes_the_key_of_the_newest_release_if_an_old_one_serves_an_expired_copy() {
        let fixture = with_key(OVER, OVER)
            .says(&FETCH.replace("v1.34", "v1.37"), "")
            .file("/var/lib/apt/lists/partial/kup-key-v1.37", RENEWED);
        let mut cx = fixture.step(&[minor(), fetch()]);
        std::sync::Arc::make_mut(&mut cx.inventory).releases.releases = vec!["v1.37.3".parse().unwrap()];
        perform(&VERB, &cx).await.unwrap();
        let again = VERB.check(&cx).await;
        assert!(matches!(again, Ok(Check::Done(_))), "{again:?}");
    }

    #[tokio::test]
    async fn accepts_an_unknown_key_only_over_tls() {
        let plain = FETCH.replace("https://pkgs.k8s.io/", "http://mirror/");
        for (new, taken) in [(RENEWED, true), (OTHER, false)] {
            let fixture = with_key(OVER, new).says(&plain, "");
            let base = ("base", Value::Text("http://mirror/core:/stable:".into()));
            let done = perform(&VERB, &fixture.step(&[minor(), base, fetch()])).await;
            assert_eq!(done.is_ok(), taken, "{done:?}");
            assert_eq!(fixture.sent().contains(&format!("write {KEYRING}")), taken);
        }
    }

    #[tokio::test]
    async fn leaves_a_repository_of_another_layout_alone() {
        let own = "# deb https://pkgs.k8s.io/core:/stable:/v1.33/deb/ /\ndeb https://nexus.example/k8s/ stable main\n";
        let node = || Fixture::default().file(PATH, own).says(UPDATE, "");

        let offers = node().says(LIST, NEW);
        assert!(matches!(VERB.check(&offers.step(&[minor()])).await, Ok(Check::Done(_))));

        let has_old_index = node().says(LIST, "").says(LIST, NEW);
        perform(&VERB, &has_old_index.step(&[minor()])).await.unwrap();
        assert_eq!(has_old_index.content(PATH).unwrap(), own);

        let failure = perform(&VERB, &node().says(LIST, "").step(&[minor()])).await.unwrap_err();
        assert!(failure.message.starts_with("no repository on n1 provides v1.34"), "{failure:?}");
    }

    #[tokio::test]
    async fn a_file_with_a_login_stays_on_the_node_and_keeps_its_mode() {
        let old = OLD.replace("https://", "https://ann:hunter2=@");
        let fixture = Fixture::default().file(PATH, &old).says(LIST, NEW).says(UPDATE, "");
        let fixture = fixture.says(&format!("stat -L -c %a {PATH}"), "640\n");
        let cx = fixture.step(&[minor(), ("base", Value::Text("http://mirror/core:/stable:".into()))]);
        let Check::Needs { undo_state, .. } = VERB.check(&cx).await.unwrap() else { panic!() };
        assert!(!undo_state.to_string().contains("hunter2"), "{undo_state}");
        // An undo can come before the first change, and a step can start twice.
        VERB.undo(&cx, &undo_state).await.unwrap();
        for _ in 0..2 {
            VERB.start(&cx, &undo_state).await.unwrap();
            assert!(fixture.content(PATH).unwrap().contains("] http://mirror/core:/stable:/v1.34/"));
        }
        VERB.undo(&cx, &undo_state).await.unwrap();
        assert_eq!(fixture.content(PATH).unwrap(), old);
        let sent = fixture.sent();
        assert!(sent.contains(&format!("write {PATH} 640")) && !sent.contains(" 644"), "{sent}");
    }
}
