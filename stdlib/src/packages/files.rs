//! The second source of kubeadm, kubelet and kubectl: the files of a release, for nodes without their packages. The verbs
//! are the same as for packages.
//!
//! ```text
//! package repository   /var/lib/kup/releases   the address of a mirror or a folder, if the playbook names one
//! download packages    PATH.next               a download with the right hash and version
//! install              PATH, PATH.previous     one rename replaces the program, and the old one stays for the way back
//! ```

use async_trait::async_trait;
use dsl::value::{Value, Version};
use engine::problem::Failure;
use runtime::action::{Action, Check, Context, Progress};
use runtime::address::Address;
use runtime::download::Download;
use runtime::failed_read::if_available;

use super::{KUBERNETES, PackageProject, unowned};
use crate::args;
use crate::host::binary::{self, Binary, RELEASES, version_of};
use crate::host::{Host, background};
use crate::verb::{Result, done, needs, needs_with};

/// The file on a node with the address of its releases.
const SOURCE: &str = "/var/lib/kup/releases";

/// A verb with an action for each source of programs.
pub(crate) struct BySource<P, F> {
    pub(crate) packages: P,
    pub(crate) files: F,
}

impl<P: Action, F: Action> BySource<P, F> {
    fn of(&self, cx: &Context) -> &dyn Action {
        let has_files = Host::of(cx).is_ok_and(|host| host.has_kubeadm_files());
        if has_files { &self.files } else { &self.packages }
    }
}

#[async_trait]
impl<P: Action, F: Action> Action for BySource<P, F> {
    async fn check(&self, cx: &Context) -> Result<Check> {
        self.of(cx).check(cx).await
    }

    async fn start(&self, cx: &Context, before: &Value) -> Result<Progress> {
        self.of(cx).start(cx, before).await
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        self.of(cx).poll(cx, handle).await
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        self.of(cx).undo(cx, before).await
    }

    async fn clean(&self, cx: &Context) {
        background::clean(cx).await;
    }

    async fn downloads(&self, cx: &Context) -> Result<Vec<Download>> {
        super::list::of_step(cx).await
    }
}

/// Returns the address that the step names. A path is a folder on each node.
fn given(cx: &Context) -> Result<Option<String>> {
    let Some(base) = args::optional_text(cx, "base") else { return Ok(None) };
    let address = if base.starts_with('/') { format!("file://{base}") } else { base.to_string() };
    // The node keeps the address, and later runs print it.
    if Address(&address).has_login() {
        let hint = "put the credentials in the .curlrc of root and of your SSH user on each node, or use a directory on the nodes";
        return Err(Failure::last("the mirror URL contains credentials").with_hint(hint));
    }
    let is_url = ["https://", "http://", "file:///"].iter().any(|scheme| address.starts_with(scheme));
    if is_url && PackageProject::Kubernetes.end_in(base).is_none() && !base.contains(char::is_whitespace) {
        return Ok(Some(address.trim_end_matches('/').to_string()));
    }
    let hint = "this cluster was not installed from packages: use the part before /v1.34.2/bin/linux, such \
        as https://mirror.example/release, or a directory on each node";
    Err(Failure::last(format!("`{base}` is not a valid mirror URL for Kubernetes binaries")).with_hint(hint))
}

/// Returns the address that a host has stored.
async fn stored(host: &Host) -> Result<Option<String>> {
    Ok(host.read(SOURCE).await?.map(|text| text.trim().to_string()))
}

/// Returns the address from which a host gets the files of the step.
async fn address(cx: &Context, host: &Host) -> Result<String> {
    Ok(given(cx)?.or(stored(host).await?).unwrap_or_else(|| RELEASES.to_string()))
}

/// Lists the files of the programs that a host has.
pub(super) async fn list(
    cx: &Context,
    host: &Host,
    names: &[String],
    version: &Version,
) -> Result<Vec<Download>> {
    let from = address(cx, host).await?;
    let mut all = Vec::new();
    for name in names {
        let Some(program) = host.program(name) else { continue };
        let binary = Binary::of_release(host, name, program.path.clone(), version.clone(), &from, "sha256");
        all.extend(binary.downloads(&from, RELEASES));
    }
    Ok(all)
}

/// Returns the programs of the step that a host has in another version, each with this version.
pub(crate) async fn outdated(cx: &Context, host: &Host) -> Result<Vec<(Binary, Version)>> {
    let version = args::version(cx, "version")?;
    let from = address(cx, host).await?;
    let names = args::words(cx, "packages").unwrap_or_else(|_| KUBERNETES.map(String::from).to_vec());
    let mut found = Vec::new();
    // Workers often have no kubectl.
    for (name, program) in names.iter().filter_map(|name| Some((name, host.program(name)?))) {
        let now = version_of(host, &program.path).await?;
        if now != version {
            let path = program.path.clone();
            found.push((Binary::of_release(host, name, path, version.clone(), &from, "sha256"), now));
        }
    }
    Ok(found)
}

/// Returns the path of the download that will replace a program.
pub(crate) fn next(path: &str) -> String {
    format!("{path}.next")
}

/// Returns the file in which a host already has a binary, from a download or from before an upgrade.
pub(crate) async fn kept(host: &Host, binary: &Binary) -> Result<Option<String>> {
    for path in [next(&binary.path), binary::previous(&binary.path)] {
        if if_available(version_of(host, &path).await)?.is_some_and(|version| version == binary.version) {
            return Ok(Some(path));
        }
    }
    Ok(None)
}

/// Returns the programs of the step that a host must download.
async fn missing(cx: &Context, host: &Host) -> Result<Vec<Binary>> {
    let mut found = Vec::new();
    for (binary, _) in outdated(cx, host).await? {
        if kept(host, &binary).await?.is_none() {
            found.push(binary);
        }
    }
    Ok(found)
}

/// Checks that a host can download what it lacks, for `check packages`.
pub(crate) async fn check(cx: &Context, host: &Host) -> Result<()> {
    let hint = "choose another version, or use a mirror or a directory on each node: `--set mirror=ADDRESS`";
    for binary in missing(cx, host).await? {
        unowned(host, &binary.path).await?;
        for address in [&binary.address, &binary.hashes] {
            binary::reaches(host, address, "kubernetes").await.map_err(|failure| failure.with_hint(hint))?;
        }
    }
    Ok(())
}

/// Implements `package repository`.
pub(crate) struct SetSource;

#[async_trait]
impl Action for SetSource {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of(cx)?;
        let stored = stored(&host).await?;
        let now = stored.clone().unwrap_or_else(|| RELEASES.to_string());
        Ok(match given(cx)?.filter(|given| *given != now) {
            Some(given) => needs_with(now, given, stored.map_or(Value::None, Value::Text)),
            None => done(format!("{} downloads its binaries from {now}", host.name)),
        })
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        store(&Host::of(cx)?, given(cx)?.as_deref()).await.map(|()| Progress::Done(Value::None))
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        store(&Host::of(cx)?, before.as_text()).await
    }
}

async fn store(host: &Host, address: Option<&str>) -> Result<()> {
    let Some(address) = address else { return host.change(&["rm", "-f", SOURCE]).await };
    host.write_private(SOURCE, &format!("{address}\n")).await
}

/// Implements `download packages`.
pub(crate) struct DownloadFiles;

#[async_trait]
impl Action for DownloadFiles {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of(cx)?;
        let version = args::version(cx, "version")?;
        Ok(match missing(cx, &host).await?.is_empty() {
            true => done(format!("{} already has the {version} binaries", host.name)),
            false => needs("", version.to_string()),
        })
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        download(cx, &Host::of(cx)?, None).await
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        download(cx, &Host::of(cx)?, Some(handle)).await
    }
}

/// Starts the download of the missing programs, or follows the one with this handle. At its end, verifies them.
pub(crate) async fn download(cx: &Context, host: &Host, handle: Option<&Value>) -> Result<Progress> {
    let running = match handle {
        Some(handle) => binary::poll_download(cx, host, handle).await?,
        None => binary::start_download(cx, host, &missing(cx, host).await?).await?,
    };
    if let Some(progress) = running {
        return Ok(progress);
    }
    for binary in missing(cx, host).await? {
        let verified = binary::verify(host, &binary).await?;
        host.change(&["mv", "-f", &verified, &next(&binary.path)]).await?;
    }
    Ok(Progress::Done(Value::None))
}
