//! Upgrades the programs on a Windows node. kubeadm and the kubelet are files in a folder on the PATH, and kup downloads them from
//! the release page. The kubelet runs as a service. Commands do not run detached here, so each of them can safely be repeated.
//!
//! ```text
//! where.exe $PATH:kubelet.exe -> C:\k\kubelet.exe
//! curl.exe C:\k\kubelet.kup.exe, Get-FileHash = hash of the release, kubelet.kup.exe --version,
//! [IO.File]::Replace: kubelet.kup.exe becomes kubelet.exe, and the old file becomes kubelet.previous.exe
//! ```
//!
//! <https://kubernetes.io/docs/tasks/administer-cluster/kubeadm/upgrading-windows-nodes/>

use dsl::value::Version;
use engine::problem::Failure;
use runtime::action::{Context, Verb, verb};
use runtime::download::Download;
use runtime::port::Command;
use stdlib::host::windows::{KUBELET, path_of, version_of};
use stdlib::host::{Host, binary, failure};
use stdlib::verb::Result;
use stdlib::{args, checks};

mod check;
mod install_kubeadm;
mod upgrade_kubelet;

/// Returns the actions of the native verbs.
pub(crate) fn verbs() -> Vec<Verb> {
    vec![
        checks::check("check windows nodes", |cx| Box::pin(check::check(cx))),
        verb("windows install kubeadm", install_kubeadm::InstallKubeadm),
        verb("windows upgrade kubelet", upgrade_kubelet::UpgradeKubelet),
    ]
}

/// A Kubernetes program on a node, and the release to install.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WindowsBinary {
    /// The path of the program.
    path: String,
    /// The version to install.
    pub(crate) version: Version,
    /// The URL of the new file.
    pub(crate) address: String,
}

impl WindowsBinary {
    /// Returns the program to install, according to the step's arguments. Its URL is `FROM/v1.34.2/bin/windows/amd64/kubelet.exe`,
    /// and the URL of its hash ends with `.sha256`. <https://kubernetes.io/releases/download/>
    pub(crate) async fn of(cx: &Context, host: &Host, name: &str) -> Result<WindowsBinary> {
        let version = args::version(cx, "version")?;
        let from = args::text(cx, "from")?.trim_end_matches('/');
        if !from.split_once("://").is_some_and(|(scheme, _)| ["https", "http", "file"].contains(&scheme)) {
            // curl could read this as an option or as a host name.
            return Err(Failure::last(format!("`{from}` is not a URL"))
                .with_hint("use a URL such as https://mirror.example/release or file:///C:/kubernetes"));
        }
        let address = format!("{from}/{version}/bin/windows/{}/{name}.exe", binary::arch(host));
        Ok(WindowsBinary { path: path_of(host, name).await?, version, address })
    }

    /// Lists the new file of a program and its hash.
    pub(crate) async fn downloads(cx: &Context, name: &str) -> Result<Vec<Download>> {
        let address = WindowsBinary::of(cx, &Host::of_any(cx)?, name).await?.address;
        let from = args::text(cx, "from")?;
        let files = [format!("{address}.sha256"), address];
        Ok(files.iter().map(|file| Download::file(file, from, binary::RELEASES)).collect())
    }

    /// Returns the path of another file in the same folder.
    pub(crate) fn beside(&self, file: &str) -> String {
        let folder = self.path.rfind(['\\', '/']).map_or("", |at| &self.path[..=at]);
        format!("{folder}{file}")
    }

    fn named(&self, word: &str) -> String {
        format!("{}.{word}.exe", &self.path[..self.path.len() - ".exe".len()])
    }

    /// Returns the installed version.
    pub(crate) async fn installed(&self, host: &Host) -> Result<Version> {
        version_of(host, &self.path).await
    }

    /// Downloads the new file to the same folder, and verifies its hash and version.
    pub(crate) async fn fetch(&self, host: &Host) -> Result<()> {
        let part = self.named("kup");
        host.change(&["curl.exe", "-fsSL", "--retry", "3", "--output", &part, &self.address]).await?;
        let hashes = format!("{}.sha256", self.address);
        let told = host.ask(Command::read(["curl.exe", "-fsSL", "--retry", "3", &hashes])).await?;
        let told = told.split_whitespace().next().unwrap_or("nothing").to_ascii_lowercase();
        let hash = Command::read(["Get-FileHash", "-Algorithm", "SHA256", "-LiteralPath", &part]);
        let hash = field(&host.ask(hash).await?, "Hash").to_ascii_lowercase();
        if told != hash {
            return Err(binary::wrong_hash(&self.address, &hash, &failure::printable(&told)));
        }
        binary::expect_version(&self.address, &version_of(host, &part).await?, &self.version)
    }

    /// Replaces the program with the downloaded file, and keeps the old one.
    pub(crate) async fn swap(&self, host: &Host) -> Result<()> {
        host.change(&["[IO.File]::Replace", &self.named("kup"), &self.path, &self.named("previous")]).await
    }

    /// Checks that the kept file has the old version.
    pub(crate) async fn kept(&self, host: &Host, old: &Version) -> Result<()> {
        let kept = self.named("previous");
        let is_kept = version_of(host, &kept).await? == *old;
        if is_kept { Ok(()) } else { Err(binary::not_kept(host, &self.path, &kept, old)) }
    }

    /// Restores the old file.
    pub(crate) async fn swap_back(&self, host: &Host) -> Result<()> {
        host.change(&["[IO.File]::Replace", &self.named("previous"), &self.path, &self.named("kup")]).await
    }
}

/// Returns a field in the output of a cmdlet.
fn field<'a>(said: &'a str, name: &str) -> &'a str {
    let mut fields = said.lines().filter_map(|line| line.split_once(" : "));
    fields.find(|(key, _)| key.trim() == name).map_or("", |(_, value)| value.trim())
}

/// Returns the command that reads the state of the service.
pub(crate) fn ask_status() -> Command {
    Command::read(["Get-Service", "-Name", KUBELET])
}

/// Returns the state in the output of this command: `Running`, `Stopped`, `StartPending`, ...
pub(crate) fn read_status(said: &str) -> String {
    failure::printable(field(said, "Status"))
}

/// Returns the state of the service.
pub(crate) async fn status(host: &Host) -> Result<String> {
    Ok(read_status(&host.ask(ask_status()).await?))
}

/// Stops the service, because the file of a running program cannot be overwritten.
pub(crate) async fn stop(host: &Host) -> Result<()> {
    host.change(&["Stop-Service", "-Name", KUBELET]).await
}
