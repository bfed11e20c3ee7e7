//! Replaces binaries on a node. kup downloads the new binary next to the old one, verifies its
//! hash, runs it once, and renames it into place. The old binary is kept under another name.
//!
//! ```text
//! curl PATH.kup, sha256sum = hash of the release, PATH.kup --version, ln PATH PATH.previous, mv PATH.kup PATH
//! ```
//!
//! The file of a running binary cannot be overwritten, but another file can take its name.

use dsl::value::{Value, Version};
use engine::problem::Failure;
use runtime::action::{Context, Progress};
use runtime::download::Download;
use runtime::port::Command;

use crate::host::background::{self, UnitState};
use crate::host::{Host, failure, systemd};
use crate::verb::Result;

const WHAT: &str = "the download";

/// The address of the releases of Kubernetes. <https://kubernetes.io/releases/download/>
pub const RELEASES: &str = "https://dl.k8s.io/release";

/// Finds the version in the output of a program.
type FindVersion = fn(&str) -> Option<Version>;

/// A binary to install.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Binary {
    /// Its path on the node.
    pub path: String,
    /// The version to install.
    pub version: Version,
    /// The URL of the binary.
    pub address: String,
    /// The URL of its hash. The file has either this hash alone, or a list of files with their hashes.
    pub hashes: String,
    /// The name of the binary in such a list.
    pub asset: String,
    /// The program that computes the hash, such as `sha256sum`.
    pub hasher: &'static str,
}

impl Binary {
    /// Returns a program of a release of Kubernetes. Its URL is `FROM/v1.34.2/bin/linux/amd64/kubelet`, and the URL of its
    /// hash only has an additional ending. <https://kubernetes.io/releases/download/>
    pub(crate) fn of_release(
        host: &Host,
        name: &str,
        path: String,
        version: Version,
        from: &str,
        hash: &str,
    ) -> Binary {
        let address = format!("{}/{version}/bin/linux/{}/{name}", from.trim_end_matches('/'), arch(host));
        let hasher = if hash == "sha512" { "sha512sum" } else { "sha256sum" };
        let hashes = format!("{address}.{hash}");
        let asset = name.to_string();
        Binary { path, version, address, hashes, asset, hasher }
    }

    /// Lists the binary and its hash. `from` is the address of the mirror, and `public` that of the originals.
    pub fn downloads(&self, from: &str, public: &str) -> [Download; 2] {
        [&self.address, &self.hashes].map(|address| Download::file(address, from, public))
    }
}

/// Returns the path of the download until it is verified. It is on the same file system, so that the rename is atomic.
fn part(path: &str) -> String {
    format!("{path}.kup")
}

/// Returns the path of a verified download that a later step installs.
fn next(path: &str) -> String {
    format!("{path}.next")
}

/// Returns the path at which the previous binary is kept.
pub(crate) fn previous(path: &str) -> String {
    format!("{path}.previous")
}

/// Returns the version that a binary prints: `Kubernetes v1.34.2`, `k3s version v1.34.2+k3s1 (hash)`.
pub async fn version_of(host: &Host, path: &str) -> Result<Version> {
    let argv: &[&str] = match path.rsplit('/').next().and_then(|file| file.split('.').next()) {
        Some("kubectl") => &[path, "version", "--client"],
        Some("kubeadm") => &[path, "version", "-o", "short"],
        _ => &[path, "--version"],
    };
    let find: FindVersion = |said| {
        said.split_whitespace().filter(|word| word.starts_with('v')).find_map(|word| word.parse().ok())
    };
    ask_version(host, argv, find).await
}

/// Runs a command that prints a version. `find` finds it in the output.
pub(crate) async fn ask_version(host: &Host, argv: &[&str], find: FindVersion) -> Result<Version> {
    let said = host.ask(Command::read(argv.iter().copied())).await?;
    let text = format!("`{}` printed no version", argv.join(" "));
    find(&said).ok_or_else(|| Failure::last(text).with_output(failure::tail(&said)))
}

/// Returns the words of the command in the `ExecStart` property that systemd prints. Variables are not expanded.
pub(crate) fn exec_words(said: &str) -> impl Iterator<Item = &str> {
    said.split("argv[]=")
        .nth(1)
        .and_then(|rest| rest.split(" ;").next())
        .unwrap_or_default()
        .split_whitespace()
}

/// Returns the path of the program from the `ExecStart` property that systemd prints.
pub(crate) fn exec_path(said: &str) -> Option<&str> {
    said.split("path=").nth(1).and_then(|rest| rest.split([' ', ';']).next())
}

/// Returns the same, if the program has this file name.
pub(crate) fn program_in<'a>(said: &'a str, name: &str) -> Option<&'a str> {
    exec_path(said).filter(|path| path.starts_with('/') && path.ends_with(name))
}

/// Returns the path of the binary with this file name, if a systemd unit runs it.
pub(crate) async fn find_in_unit(host: &Host, unit: &str, name: &str) -> Result<Option<String>> {
    let said = host.run(systemd::show(unit, "ExecStart")).await?.stdout;
    Ok(program_in(&said, name).map(str::to_string))
}

/// Returns the path of the binary that a systemd unit runs. `name` is the expected file name.
pub(crate) async fn of_unit(host: &Host, unit: &str, name: &str) -> Result<String> {
    let said = host.ask(systemd::show(unit, "ExecStart")).await?;
    if let Some(path) = program_in(&said, name) {
        return Ok(path.to_string());
    }
    let hint = format!(
        "check `systemctl cat {unit}` on that node; kup can only upgrade binaries that run as this unit"
    );
    Err(Failure::last(format!("{} has no unit {unit} that runs {name}", host.name)).with_hint(hint))
}

/// Returns the CPU architecture of a host, as releases name it.
pub fn arch(host: &Host) -> &str {
    match host.node.as_ref().map(|node| node.arch.as_str()) {
        None | Some("") => "amd64",
        Some(arch) => arch,
    }
}

/// Checks that a host can reach the URL of a download. `mirror` is the folder name that the hint suggests for a local mirror.
pub async fn reaches(host: &Host, address: &str, mirror: &str) -> Result<()> {
    reaches_with(host, "curl", address, &format!("/srv/{mirror}")).await
}

/// Checks the same with another name of curl. `folder` is the whole path that the hint suggests.
pub async fn reaches_with(host: &Host, curl: &str, address: &str, folder: &str) -> Result<()> {
    let output = host.run(Command::read([curl, "-fsSL", "--retry", "3", "--head", address])).await?;
    let Err(failure) = failure::expect(curl, output) else { return Ok(()) };
    let message = format!("{} cannot download {address}", host.name);
    let hint = format!("set `from` to a mirror, or to a directory on each node: file://{folder}");
    Err(Failure { message, ..failure }.with_hint(hint))
}

/// Starts the download of binaries. If the step does not run detached, this also installs them.
pub async fn fetch(cx: &Context, host: &Host, binaries: &[Binary]) -> Result<Progress> {
    match start_download(cx, host, binaries).await? {
        Some(running) => Ok(running),
        None => replace_all(host, binaries).await,
    }
}

/// Polls the download, and installs the binaries when it has finished.
pub async fn follow(cx: &Context, host: &Host, handle: &Value, binaries: &[Binary]) -> Result<Progress> {
    match poll_download(cx, host, handle).await? {
        Some(running) => Ok(running),
        None => replace_all(host, binaries).await,
    }
}

/// Starts the download of binaries. Returns its progress, unless it has finished.
pub async fn start_download(cx: &Context, host: &Host, binaries: &[Binary]) -> Result<Option<Progress>> {
    if binaries.is_empty() {
        return Ok(None);
    }
    let mut argv: Vec<String> = ["curl", "-fsSL", "--retry", "3"].map(String::from).to_vec();
    for binary in binaries {
        argv.extend(["--output".to_string(), part(&binary.path), binary.address.clone()]);
    }
    let command = Command::change(argv);
    if cx.long {
        return background::start(cx, host, &host.with_proxies(command).await?, WHAT).await.map(Some);
    }
    failure::expect("curl", host.run(command).await?).map(|_| None)
}

/// Returns the progress of a download, unless it has finished.
pub async fn poll_download(cx: &Context, host: &Host, handle: &Value) -> Result<Option<Progress>> {
    match background::poll(cx, host, handle, WHAT).await? {
        UnitState::Ended(output) => failure::expect("curl", output).map(|_| None),
        unit => Ok(Some(background::pending(cx, handle, host, WHAT, &unit))),
    }
}

/// Verifies a finished download, and keeps it for a later step.
pub async fn make_ready(host: &Host, binary: &Binary) -> Result<Progress> {
    let verified = verify(host, binary).await?;
    host.change(&["mv", "-f", &verified, &next(&binary.path)]).await?;
    Ok(Progress::Done(Value::None))
}

/// Returns whether an earlier step has kept the download of a binary.
pub async fn is_ready(host: &Host, binary: &Binary) -> Result<bool> {
    let next = next(&binary.path);
    let exists = host.run(Command::read(["test", "-e", &next])).await?.ok();
    Ok(exists && version_of(host, &next).await? == binary.version)
}

/// Installs such a download.
pub async fn install_ready(host: &Host, binary: &Binary) -> Result<Progress> {
    swap(host, &next(&binary.path), &binary.path).await?;
    Ok(Progress::Done(Value::Version(binary.version.clone())))
}

/// Verifies the hashes of all binaries before it replaces the first one.
async fn replace_all(host: &Host, binaries: &[Binary]) -> Result<Progress> {
    let mut ready = Vec::new();
    for binary in binaries {
        // An earlier attempt may have installed this binary already, without a record of it.
        if version_of(host, &binary.path).await? != binary.version {
            verify(host, binary).await?;
            ready.push(binary);
        }
    }
    for binary in ready {
        swap(host, &part(&binary.path), &binary.path).await?;
    }
    let version = binaries.first().map(|binary| Value::Version(binary.version.clone()));
    Ok(Progress::Done(version.unwrap_or(Value::None)))
}

/// Replaces the binary at `path` with one rename, and keeps the old one.
pub(crate) async fn swap(host: &Host, new: &str, path: &str) -> Result<()> {
    host.change(&["ln", "-f", path, &previous(path)]).await?;
    host.change(&["mv", "-f", new, path]).await?;
    host.relabel(&["-F", path]).await
}

/// Checks that a download has the hash and the version of its release, and makes it executable. Returns its path.
pub(crate) async fn verify(host: &Host, binary: &Binary) -> Result<String> {
    let part = part(&binary.path);
    let hashes = host.ask(Command::read(["curl", "-fsSL", "--retry", "3", &binary.hashes])).await?;
    // A file with a single hash has no file name.
    let is_single =
        |line: &&str| hashes.lines().count() == 1 && !line.is_empty() && !line.contains(char::is_whitespace);
    let told = listed_hash(&hashes, &binary.asset).or(hashes.lines().find(is_single));
    let found = host.ask(Command::read([binary.hasher, &part]).as_root()).await?;
    let found = found.split_whitespace().next().unwrap_or_default();
    if told != Some(found) {
        return Err(wrong_hash(&binary.address, found, told.unwrap_or("nothing")));
    }
    host.change(&["chmod", "0755", &part]).await?;
    expect_version(&binary.address, &version_of(host, &part).await?, &binary.version)?;
    expect_flags(host, binary, &part).await.map(|()| part)
}

/// Checks that a download knows the flags in the unit of its program. With `--help`, it parses them and does not start. The
/// text of the help is no proof, because it hides deprecated flags.
async fn expect_flags(host: &Host, binary: &Binary, file: &str) -> Result<()> {
    let Some(unit) = host.program(&binary.asset).and_then(|program| program.unit.as_deref()) else {
        return Ok(());
    };
    let shown = host.ask(systemd::show(unit, "ExecStart")).await?;
    let flags = exec_words(&shown).skip(1).filter(|word| !word.contains('$'));
    let output = host.run(Command::read([file, "--help"].into_iter().chain(flags))).await?;
    let Some((_, rest)) = output.stderr.split_once("unknown flag: ") else { return Ok(()) };
    let flag = failure::printable(rest.split(['"', '\n', ' ']).next().unwrap_or_default());
    let text =
        format!("{} {} does not support the flag {flag} in the unit {unit}", binary.asset, binary.version);
    let hint = format!(
        "remove it on {} (`systemctl cat {unit}` shows the file), then run `systemctl daemon-reload`",
        host.name
    );
    Err(Failure::last(text).with_hint(hint))
}

/// Returns the hash of a file in a list as `sha256sum` writes it.
pub fn listed_hash<'l>(list: &'l str, name: &str) -> Option<&'l str> {
    let mut lines = list.lines().filter_map(|line| line.split_once(char::is_whitespace));
    lines.find(|(_, file)| file.trim().trim_start_matches('*') == name).map(|(hash, _)| hash)
}

/// Returns the failure of a download whose hash is not the one that its release lists.
pub fn wrong_hash(address: &str, found: &str, listed: &str) -> Failure {
    Failure::transient(format!("checksum mismatch for {address}: got {found}, expected {listed}"))
}

/// Checks that a download reports the version of its release.
pub fn expect_version(address: &str, found: &Version, wanted: &Version) -> Result<()> {
    if found == wanted { Ok(()) } else { Err(Failure::last(format!("{address} reports version {found}"))) }
}

/// Returns the failure of an undo that does not find the old version of `path` in the file that was kept.
pub fn not_kept(host: &Host, path: &str, kept: &str, old: &Version) -> Failure {
    let hint = format!("manually install {old} as {path} on {}", host.name);
    Failure::last(format!("{kept} is not version {old}")).with_hint(hint)
}

/// Restores the binary that was kept, unless it is already in place.
pub async fn swap_back(host: &Host, path: &str, old: &Version) -> Result<()> {
    if version_of(host, path).await? == *old {
        return Ok(());
    }
    let kept = previous(path);
    if version_of(host, &kept).await? != *old {
        return Err(not_kept(host, path, &kept, old));
    }
    host.change(&["ln", "-f", &kept, &part(path)]).await?;
    host.change(&["mv", "-f", &part(path), path]).await
}
