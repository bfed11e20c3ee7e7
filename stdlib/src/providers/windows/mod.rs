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
use runtime::port::Output;

use crate::checks;
use crate::host::{binary, failure};
use crate::verb::*;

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

/// The name of the kubelet's service.
const KUBELET: &str = "kubelet";

/// A Kubernetes program on a node, and the release to install.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Program {
    /// The path of the program.
    path: String,
    /// The version to install.
    pub(crate) version: Version,
    /// The URL of the new file.
    pub(crate) address: String,
}

impl Program {
    /// Returns the program to install, according to the step's arguments. Its URL is `FROM/v1.34.2/bin/windows/amd64/kubelet.exe`,
    /// and the URL of its hash ends with `.sha256`. <https://kubernetes.io/releases/download/>
    pub(crate) async fn of(cx: &Context, host: &Host, name: &str) -> Result<Program, Failure> {
        let version = args::version(cx, "version")?;
        let from = args::text(cx, "from")?.trim_end_matches('/');
        if !from.split_once("://").is_some_and(|(scheme, _)| ["https", "http", "file"].contains(&scheme)) {
            // curl could read this as an option or as a host name.
            return Err(Failure::last(format!("`{from}` is no address"))
                .with_hint("write it like https://mirror.example/release or file:///C:/kubernetes"));
        }
        let address = format!("{from}/{version}/bin/windows/{}/{name}.exe", binary::arch(host));
        Ok(Program { path: path_of(host, name).await?, version, address })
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
    pub(crate) async fn installed(&self, host: &Host) -> Result<Version, Failure> {
        version_of(host, &self.path).await
    }

    /// Downloads the new file to the same folder, and verifies its hash and version.
    pub(crate) async fn fetch(&self, host: &Host) -> Result<(), Failure> {
        let part = self.named("kup");
        let get = |rest: &[&str]| {
            let words = ["curl.exe", "-fsSL", "--retry", "3"].into_iter().chain(rest.iter().copied());
            words.map(String::from).collect::<Vec<String>>()
        };
        host.ask(Command::change(get(&["--output", &part, &self.address]))).await?;
        let told = host.ask(Command::read(get(&[&format!("{}.sha256", self.address)]))).await?;
        let told = told.split_whitespace().next().unwrap_or("nothing").to_ascii_lowercase();
        let hash = Command::read(["Get-FileHash", "-Algorithm", "SHA256", "-LiteralPath", &part]);
        let hash = field(&host.ask(hash).await?, "Hash").to_ascii_lowercase();
        if told != hash {
            return Err(Failure::transient(format!(
                "{} is not the file of its release: its hash is {hash}, but the release lists {}",
                self.address,
                failure::printable(&told)
            )));
        }
        let says = version_of(host, &part).await?;
        match says == self.version {
            true => Ok(()),
            false => Err(Failure::last(format!("{} reports {says}", self.address))),
        }
    }

    /// Replaces the program with the downloaded file, and keeps the old one.
    pub(crate) async fn swap(&self, host: &Host) -> Result<(), Failure> {
        let words = ["[IO.File]::Replace", &self.named("kup"), &self.path, &self.named("previous")];
        host.ask(Command::change(words)).await.map(drop)
    }

    /// Checks that the kept file has the old version.
    pub(crate) async fn kept(&self, host: &Host, old: &Version) -> Result<(), Failure> {
        let kept = self.named("previous");
        match version_of(host, &kept).await? == *old {
            true => Ok(()),
            false => Err(Failure::last(format!("{kept} is not {old}"))
                .with_hint(format!("put {old} into {} on {} by hand", self.path, host.name))),
        }
    }

    /// Restores the old file.
    pub(crate) async fn swap_back(&self, host: &Host) -> Result<(), Failure> {
        let words = ["[IO.File]::Replace", &self.named("previous"), &self.path, &self.named("kup")];
        host.ask(Command::change(words)).await.map(drop)
    }
}

/// Returns the path of a program on the PATH. The prefix `$PATH:` is needed because `where` otherwise searches the current folder first.
async fn path_of(host: &Host, name: &str) -> Result<String, Failure> {
    let file = format!("{name}.exe");
    let output = host.run(Command::read(["where.exe", &format!("$PATH:{file}")])).await?;
    let path = output.stdout.lines().map(str::trim).find(|path| path.to_ascii_lowercase().ends_with(&file));
    match path.filter(|_| output.ok()) {
        Some(path) => Ok(path.to_string()),
        None => Err(Failure::last(format!("{} has no {file} on its PATH", host.name)).with_hint(
            "add its folder, often C:\\k, to the PATH of the machine, and restart sshd there, which hands on its own",
        )),
    }
}

async fn version_of(host: &Host, path: &str) -> Result<Version, Failure> {
    let file = path.rsplit(['\\', '/']).next().unwrap_or_default().to_ascii_lowercase();
    let argv: &[&str] = match file.starts_with("kubeadm") {
        true => &[path, "version", "-o", "short"],
        false => &[path, "--version"],
    };
    let said = host.ask(Command::read(argv.iter().copied())).await?;
    let version = said.split_whitespace().last().and_then(|word| word.parse().ok());
    version.ok_or_else(|| {
        Failure::last(format!("`{}` names no version", argv.join(" "))).with_output(failure::tail(&said))
    })
}

/// Returns a field in the output of a cmdlet.
fn field(said: &str, name: &str) -> String {
    let fields = said.lines().filter_map(|line| line.split_once(" : "));
    fields
        .filter(|(key, _)| key.trim() == name)
        .map(|(_, value)| value.trim().to_string())
        .next()
        .unwrap_or_default()
}

/// Returns the command that reads the state of the service.
pub(crate) fn ask_status() -> Command {
    Command::read(["Get-Service", "-Name", KUBELET])
}

/// Returns the state in the output of this command: `Running`, `Stopped`, `StartPending`, ...
pub(crate) fn said_status(output: &Output) -> String {
    failure::printable(&field(&output.stdout, "Status"))
}

/// Returns the state of the service.
pub(crate) async fn status(host: &Host) -> Result<String, Failure> {
    let stdout = host.ask(ask_status()).await?;
    Ok(said_status(&Output { stdout, ..Output::default() }))
}

/// Stops the service, because the file of a running program cannot be overwritten.
pub(crate) async fn stop(host: &Host) -> Result<(), Failure> {
    host.ask(Command::change(["Stop-Service", "-Name", KUBELET])).await.map(drop)
}

/// Restarts the service, or starts it if it is stopped.
pub(crate) async fn restart(host: &Host) -> Result<(), Failure> {
    host.ask(Command::change(["Restart-Service", "-Name", KUBELET])).await.map(drop)
}

/// Runs `kubeadm upgrade node`. On a worker, this only writes the kubelet's configuration, so it can safely be repeated.
pub(crate) async fn kubeadm_upgrade_node(
    host: &Host,
    target: &Version,
    options: Vec<String>,
) -> Result<Progress, Failure> {
    let kubeadm = path_of(host, "kubeadm").await?;
    let found = version_of(host, &kubeadm).await?;
    if found.minor() != target.minor() || found.release() < target.release() {
        return Err(Failure::last(format!("kubeadm on {} is {found}, not {target}", host.name))
            .with_hint(format!("put `windows install kubeadm version={target}` before this step")));
    }
    let words = [kubeadm, "upgrade".to_string(), "node".to_string()];
    let output = host.run(Command::change(words.into_iter().chain(options))).await?;
    failure::expect("kubeadm upgrade node", output).map(|_| Progress::Done(Value::None))
}

/// Checks that a node can reach the URL of a download.
pub(crate) async fn reaches(host: &Host, program: &Program) -> Result<(), Failure> {
    let look = ["curl.exe", "-fsSL", "--retry", "3", "--head", &program.address];
    let output = host.run(Command::read(look)).await?;
    if output.ok() {
        return Ok(());
    }
    let failure = failure::classify("curl.exe", &output);
    let message = format!("{} does not find {}", host.name, program.address);
    Err(Failure { message, ..failure }
        .with_hint("name a mirror with `from`; it may be a folder on each node: file:///C:/kubernetes"))
}
