//! apt, on Debian and Ubuntu.

use std::collections::BTreeSet;

use async_trait::async_trait;
use engine::problem::{Failure, FailureClass};
use runtime::port::{Command, Output};

use super::dry_run::{self, InstallRefusal};
use super::format::PackageFormat;
use super::installable::{VersionBan, is_missing};
use super::repository::{RepositoryFile, read_folder};
use super::tool::{PackageTool, RepositorySearch, ToolConventions};
use super::{
    CACHE, InstallMode, NodePackages, Package, PackageProject, kernels, numbers, other_repository, query,
    read, words_of,
};
use crate::host::{Host, failure};
use crate::scripts;
use crate::verb::Result;

const UPDATE: &str = "apt-get update -q -o APT::Update::Error-Mode=any -o APT::Color=0";

/// The options with which apt waits for its lock, and keeps the configuration files of the user.
const OPTIONS: &str = "-o DPkg::Lock::Timeout=300 -o Dpkg::Options::=--force-confdef \
    -o Dpkg::Options::=--force-confold -o APT::Color=0";

/// The file that Debian packages create when they need a reboot.
const REBOOT_REQUIRED: &str = "/var/run/reboot-required";

const PREFERENCES: &str = "/etc/apt/preferences";

pub(super) struct Apt;

#[async_trait]
impl PackageTool for Apt {
    fn conventions(&self) -> &'static ToolConventions {
        &ToolConventions {
            format: PackageFormat::Deb,
            folder: "/etc/apt/sources.list.d",
            endings: &[".list", ".sources"],
            main_file: Some("/etc/apt/sources.list"),
            caches: &["/var/cache/apt/archives"],
            imports_keys: false,
        }
    }

    async fn repair(&self, packages: &NodePackages<'_>, output: &Output) -> Result<()> {
        if failure::known(&failure::said(output)).is_some_and(|known| known.name == "dpkg-interrupted") {
            packages.change("dpkg --configure -a", &[]).await?;
        }
        Ok(())
    }

    async fn options_for(&self, host: &Host, other: &RepositoryFile) -> Result<Vec<String>> {
        host.change(&["mkdir", "-p", "-m", "0755", CACHE]).await?;
        let ending = other.path.rsplit('.').next().unwrap_or("list");
        let path = format!("{CACHE}/{}.{ending}", other.project.id());
        host.write(&path, other.used(), other.mode_of_new_file()).await?;

        // Keep the existing indexes. The package caches are disabled, because they only cover the node's own repositories.
        let sources = format!("-o Dir::Etc::SourceParts=/dev/null -o Dir::Etc::SourceList={path}");
        let caches = "-o APT::Get::List-Cleanup=0 -o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache=";
        Ok([words_of(&sources), words_of(caches)].concat())
    }

    /// apt takes one list and one folder of sources, and the other repository needs one of these places. So kup tries both.
    async fn fit_with_own_sources(&self, packages: &NodePackages<'_>, exact: &[Package]) -> Result<bool> {
        let with_own_folder = "-o Dir::Etc::SourceParts=sources.list.d".to_string();
        let with_own_list = format!("-o Dir::Etc::SourceList=sources.list -o Dir::Etc::SourceParts={CACHE}");
        for sources in [with_own_folder, with_own_list] {
            let mut command = self.install(packages, exact, InstallMode::DownloadOnly).await?;
            command.argv.extend(words_of(&format!("--simulate {sources}")));
            if packages.host.run(command).await?.ok() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn update(&self, packages: &NodePackages<'_>, _: &RepositoryFile) -> Result<()> {
        let command = Command::change([words_of(UPDATE), packages.options.clone()].concat());
        let output = packages.host.run(command.clone()).await?;

        // apt reads all repositories. A broken one of another vendor must not stop an upgrade halfway.
        if !output.ok() && other_repository::explains_all(packages.project, &failure::said(&output)) {
            return Ok(());
        }
        packages.answer(&command, &output).await
    }

    async fn update_all(&self, packages: &NodePackages<'_>) -> Result<()> {
        packages.change(UPDATE, &packages.options).await
    }

    async fn available(
        &self,
        packages: &NodePackages<'_>,
        names: &[String],
        _: bool,
    ) -> Result<Vec<Package>> {
        let command = Command::read([&words_of("apt-cache madison"), names, &packages.options].concat());
        let expected = &["Unable to locate package", "No matching"];

        // apt silently leaves out a source that only root can read.
        let output = query(packages.host, command.as_root(), expected).await?;
        Ok(madison(&output.stdout))
    }

    async fn search(
        &self,
        packages: &NodePackages<'_>,
        search: &RepositorySearch<'_>,
    ) -> Result<Vec<Package>> {
        let host = packages.host;
        if let Some(base) = search.base {
            return index(host, base, search).await;
        }

        let address = search.own.and_then(RepositoryFile::address);
        let mut known = Vec::new();
        if address.is_none_or(|(_, minor)| minor == search.minor) {
            let command = Command::read([&words_of("apt-cache madison"), search.names].concat());
            known = madison(&read(host, command).await?);
        }
        if (search.is_enough)(&known) || (address.is_none() && known.is_empty()) {
            return Ok(known);
        }

        // apt's package lists may be outdated or for another minor release, so the repository itself decides.
        let mut missing = None;
        if let Some((base, _)) = address {
            match index(host, base, search).await {
                Err(failure) if is_missing(&failure) && !known.is_empty() => missing = Some(failure),
                result => return result,
            }
        }

        // The mirror has another layout than pkgs.k8s.io, so only apt can find its index.
        let output = host.run(dry_run::command("apt-cache madison", search.names, true)).await?;
        let found = madison(&output.stdout);
        if found.is_empty() {
            return Err(missing.unwrap_or_else(|| not_fetched("the package repository", &output)));
        }
        Ok(found)
    }

    async fn bans(
        &self,
        packages: &NodePackages<'_>,
        search: &RepositorySearch<'_>,
        found: &[Package],
    ) -> Result<Vec<VersionBan>> {
        let is_read = |name: &str| name.ends_with(".pref") || !name.contains('.');
        let files =
            read_folder(packages.host, Some(PREFERENCES), &format!("{PREFERENCES}.d"), is_read).await?;

        // apt applies only the first pin that matches, so a hold would hide a ban. It therefore gets one pin at a time.
        let mut bans = Vec::new();
        for (path, content) in files {
            for pin in stanzas(&content).iter().filter(|pin| field(pin, "Pin-Priority").starts_with('-')) {
                let banned = banned_by(packages.host, &pin.join("\n"), search.names, found).await?;
                bans.extend(
                    banned.iter().map(|package| VersionBan::of(package, &format!("a pin in {path}"))),
                );
            }
        }
        Ok(bans)
    }

    async fn install(
        &self,
        packages: &NodePackages<'_>,
        exact: &[Package],
        mode: InstallMode,
    ) -> Result<Command> {
        let mode = match mode {
            InstallMode::Upgrade => "",
            InstallMode::Downgrade => "--allow-downgrades",
            InstallMode::DownloadOnly => "--download-only --allow-change-held-packages --allow-downgrades",
            InstallMode::DownloadInstalled => "--download-only --allow-change-held-packages --reinstall",
        };
        let rest = [words_of(mode), packages.options.clone(), Package::join(exact, '=')].concat();
        Ok(apt_get("install -y -q --no-install-recommends", rest))
    }

    fn install_named(&self, _: &NodePackages<'_>, names: &[String]) -> Command {
        apt_get("install -y -q --no-install-recommends --no-remove", [&words_of("--"), names].concat())
    }

    async fn try_install(
        &self,
        packages: &NodePackages<'_>,
        names: &[String],
        is_fresh: bool,
    ) -> Result<Vec<InstallRefusal>> {
        // Without a terminal, apt is too quiet to say that a name is virtual.
        let line = "apt-get install --simulate -q=0 --no-install-recommends -o APT::Color=0 --";
        let output = packages.host.run(dry_run::command(line, names, is_fresh)).await?;

        let mut refusals = dry_run::missing(&output, names, "Unable to locate package ", "\n");
        refusals.extend(dry_run::missing(&output, names, "Package '", "' has no installation candidate"));
        refusals.extend(dry_run::missing(&output, names, "' instead of '", "'"));
        // apt reads an unknown name with a `.` or `+` as a pattern.
        refusals.extend(dry_run::missing(&output, names, "' for regex '", "'"));
        for line in output.stdout.lines() {
            if let ["Remv" | "Purg", name, ..] = line.split(' ').collect::<Vec<_>>()[..] {
                refusals.push(dry_run::conflict(&format!("this would remove {name}")));
            }
        }
        if let Some((_, unmet)) = output.stdout.split_once("have unmet dependencies:") {
            refusals.push(dry_run::conflict(unmet));
        }
        if output.ok() { Ok(refusals) } else { dry_run::explained(refusals, &output) }
    }

    fn install_files(&self, _: &NodePackages<'_>, files: &[String]) -> Command {
        // With its sources, apt would download a package that has the same version as a file.
        let no_sources = "-o Dir::Etc::SourceParts=/dev/null -o Dir::Etc::SourceList=/dev/null";
        let caches = "-o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache=";
        let rest = [words_of(no_sources), words_of(caches), files.to_vec()].concat();
        apt_get("install -y -q --no-install-recommends --allow-downgrades", rest)
    }

    async fn updates(&self, packages: &NodePackages<'_>) -> Result<Vec<Package>> {
        let argv = ["apt-get", "-s", "-q", "--with-new-pkgs", "upgrade", "-o", "APT::Color=0"];
        let said = read(packages.host, Command::read(argv).as_root()).await?;
        Ok(said.lines().filter_map(to_install).collect())
    }

    async fn upgrade(&self, packages: &NodePackages<'_>, except: &[String]) -> Result<Command> {
        // A package that the command names with its installed version stays, and so does what needs a newer one.
        let kept = if except.is_empty() { Vec::new() } else { packages.installed(except).await? };
        Ok(apt_get("upgrade -y -q --with-new-pkgs", Package::join(&kept, '=')))
    }

    async fn held(&self, packages: &NodePackages<'_>) -> Result<Vec<String>> {
        Ok(words_of(&read(packages.host, Command::read(["apt-mark", "showhold"])).await?))
    }

    async fn hold(&self, packages: &NodePackages<'_>, names: &[String]) -> Result<()> {
        packages.change("apt-mark hold", names).await
    }

    async fn unhold(&self, packages: &NodePackages<'_>, names: &[String]) -> Result<()> {
        packages.change("apt-mark unhold", names).await
    }

    fn how_to_hold(&self, names: &str) -> String {
        format!("hold them on the node: apt-mark hold {names}")
    }

    async fn needs_reboot(&self, host: &Host) -> Result<bool> {
        let asks = host.run(Command::read(["test", "-e", REBOOT_REQUIRED])).await?.ok();
        // The package of a kernel does not create the file: only unattended-upgrades and Ubuntu's notifier do.
        Ok(asks || kernels::has_newer(host, |_, _| true).await?)
    }
}

/// Returns a command that asks no questions. needrestart only lists services, because by default it would restart the kubelet
/// and containerd.
fn apt_get(verb: &str, rest: Vec<String>) -> Command {
    let command = Command::change([words_of(&format!("apt-get {verb} {OPTIONS}")), rest].concat());
    command.with_env("DEBIAN_FRONTEND", "noninteractive").with_env("NEEDRESTART_MODE", "l")
}

/// Returns the packages in the output of `apt-cache madison`, from lines such as
/// ` kubeadm | 1.34.4-1.1 | https://pkgs.k8s.io/core:/stable:/v1.34/deb  Packages`.
fn madison(said: &str) -> Vec<Package> {
    let package = |line: &str| {
        let mut columns = line.split('|').map(str::trim);
        Package::new((columns.next()?, columns.next()?))
    };
    said.lines().filter_map(package).collect()
}

/// Parses a line such as `Inst openssl [3.0.15-1] (3.0.17-1 Debian-Security:12/stable-security [amd64])`. A package of another
/// architecture has a name such as `libc6:i386`.
fn to_install(line: &str) -> Option<Package> {
    let name = line.strip_prefix("Inst ")?.split([' ', ':']).next()?;
    let version = line.split_once('(').and_then(|(_, rest)| rest.split(' ').next());
    Some(Package { name: name.to_string(), version: version.unwrap_or_default().to_string() })
}

/// Reads the index of a repository without adding the repository to the node.
async fn index(host: &Host, base: &str, search: &RepositorySearch<'_>) -> Result<Vec<Package>> {
    let minor = search.minor;
    let from = format!("{base}/{minor}/deb/Packages");
    // Checks of one node run at the same time, so each project has its own file.
    let file = match search.own.map(|own| own.project) {
        Some(PackageProject::CriO) => format!("kup-cri-o-{minor}"),
        Some(PackageProject::Kubernetes | PackageProject::Other) | None => format!("kup-packages-{minor}"),
    };
    let mut content = download(host, &from, &file).await?.map_err(|output| not_fetched(&from, &output));
    // Some mirrors keep only a compressed index.
    if content.as_ref().is_err_and(is_missing) {
        let compressed =
            async |ending| download(host, &format!("{from}{ending}"), &format!("{file}{ending}")).await;
        let (gz, xz) = futures::join!(compressed(".gz"), compressed(".xz"));
        content = gz?.or(xz?).or(content);
    }

    // One index has the packages of all architectures.
    let mut found = Vec::new();
    for stanza in stanzas(&String::from_utf8_lossy(&content?)) {
        if PackageFormat::Deb.fits(host, field(&stanza, "Architecture")) {
            found.extend(Package::new((field(&stanza, "Package"), field(&stanza, "Version"))));
        }
    }
    found.retain(|package| search.names.contains(&package.name));
    Ok(found)
}

/// Asks apt which of the `found` packages a pin forbids. A pin for a whole minor release is a hold, which an installation of an
/// exact version overrides. kup recognizes it by patches that will never exist.
async fn banned_by(host: &Host, pin: &str, names: &[String], found: &[Package]) -> Result<Vec<Package>> {
    let imaginary = |package: &Package| {
        let release = numbers(package.release());
        let minor: String = release.iter().take(2).map(|number| format!("{number}.")).collect();
        // A pattern such as `1.34.9*` matches one of them.
        [888, 999].map(|patch| Package { version: format!("{minor}{patch}-1.1"), ..package.clone() })
    };
    let mut index = BTreeSet::new();
    for Package { name, version } in found.iter().flat_map(imaginary).chain(found.iter().cloned()) {
        index.insert(format!("Package: {name}\nVersion: {version}\nArchitecture: all\n\n"));
    }

    let argv = [scripts::PIN.argv(&[pin, &String::from_iter(index)]), names.to_vec()].concat();
    let output = host.run(Command::read(argv)).await?;
    if !output.ok() {
        return Err(failure::classify_repeatable("`apt-cache policy`", &output));
    }

    let forbidden = with_negative_priority(&output.stdout);
    let is_held = |package: &Package| imaginary(package).iter().all(|patch| forbidden.contains(patch));
    Ok(found.iter().filter(|package| forbidden.contains(package) && !is_held(package)).cloned().collect())
}

/// Parses the output of `apt-cache policy`: a line such as `kubelet:`, followed by lines such as `1.34.2-1.1 -1`.
fn with_negative_priority(said: &str) -> Vec<Package> {
    let mut found = Vec::new();
    let mut name = "";
    for line in said.lines() {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            [heading] if !line.starts_with(' ') => name = heading.trim_end_matches(':'),
            [version, priority] if priority.starts_with('-') => found.extend(Package::new((name, version))),
            _ => {}
        }
    }
    found
}

/// Returns the lines of each paragraph in an index or a preferences file.
fn stanzas(text: &str) -> Vec<Vec<&str>> {
    let lines: Vec<&str> = text.lines().collect();
    lines.split(|line| line.trim().is_empty()).map(<[&str]>::to_vec).collect()
}

/// Returns the value of a field, or an empty string.
fn field<'t>(stanza: &[&'t str], name: &str) -> &'t str {
    let mut fields = stanza.iter().filter_map(|line| line.split_once(':'));
    fields.find(|(key, _)| key.eq_ignore_ascii_case(name)).map_or("", |(_, value)| value.trim())
}

/// Returns the failure of a download. With status 404 or 403, the repository does not have this
/// minor release. Other errors may be temporary.
fn not_fetched(url: &str, output: &Output) -> Failure {
    let said = failure::classify("apt-helper download-file", output);
    let absent = [404, 403].into_iter().find(|status| output.stderr.contains(&format!(" {status} ")));
    let class = if absent.is_some() { FailureClass::Final } else { FailureClass::Transient };

    // The table's most general message only repeats ours.
    let known = failure::known(&failure::said(output))
        .filter(|known| said.is_busy() && !known.message.starts_with("cannot read"));
    // apt writes `E: Failed to fetch URL  CAUSE`.
    let first = output.stderr.lines().find_map(|line| line.strip_prefix("E: "));
    let cause = first.map(|line| failure::printable(line.split_once("  ").map_or(line, |(_, cause)| cause)));
    let why = absent
        .map(|status| format!("HTTP status {status}"))
        .or(known.map(|known| known.message.clone()))
        .or(cause);
    let why = why.map(|why| format!(": {why}")).unwrap_or_default();
    Failure { class, message: format!("cannot read {url}{why}"), ..said }
}

/// Downloads a file with the proxy and the login of apt. Returns its uncompressed content, or the output of the failed download.
/// `name` is that of a temporary file.
pub(super) async fn download(host: &Host, url: &str, name: &str) -> Result<Result<Vec<u8>, Output>> {
    // Often only root can read these settings. In /tmp, another user could put a link in the place of root's file.
    match download_to(host, url, &format!("/var/lib/apt/lists/partial/{name}"), true).await {
        Ok(Ok(content)) => return Ok(Ok(content)),
        Ok(Err(output)) if is_from_network(&output) => return Ok(Err(output)),
        Err(failure) if failure.class != FailureClass::Final => return Err(failure),
        Ok(Err(_)) | Err(_) => {}
    }
    // A plan also works without sudo, and on an image whose package lists were deleted.
    download_to(host, url, &format!("/tmp/{name}"), false).await
}

fn is_from_network(output: &Output) -> bool {
    output.stderr.contains("Failed to fetch") && !output.stderr.contains("Could not open file")
}

/// Returns whether apt verifies signatures with sqv, as on Debian 13, instead of gpgv.
pub(super) async fn uses_sqv(host: &Host) -> Result<bool> {
    Ok(host.run(Command::read(["test", "-e", "/usr/lib/apt/methods/sqv"])).await?.ok())
}

/// Returns the keyrings for sources without `signed-by`, in the order in which apt reads them.
pub(super) async fn shared_keyrings(host: &Host) -> Result<Vec<String>> {
    const FOLDER: &str = "/etc/apt/trusted.gpg.d";
    let mut paths = Vec::new();
    if !uses_sqv(host).await? {
        paths.push("/etc/apt/trusted.gpg".to_string());
    }
    let listed =
        query(host, Command::read(["ls", "-A", FOLDER]), &["No such file", "Permission denied"]).await?;
    for name in listed.stdout.lines().filter(|name| name.ends_with(".gpg") || name.ends_with(".asc")) {
        paths.push(format!("{FOLDER}/{name}"));
    }
    Ok(paths)
}

async fn download_to(host: &Host, url: &str, file: &str, root: bool) -> Result<Result<Vec<u8>, Output>> {
    let helper =
        |args: &[&str]| Command { root, ..Command::read([&["/usr/lib/apt/apt-helper"], args].concat()) };
    let mut output = host.run(helper(&["download-file", url, file])).await?;
    let content = if !output.ok() {
        Ok(None)
    } else if file.ends_with(".gz") || file.ends_with(".xz") {
        output = host.run(helper(&["cat-file", file])).await?;
        Ok(output.ok().then(|| output.stdout.clone().into_bytes()))
    } else {
        host.shell.read(file).await
    };
    host.run(Command { root, ..Command::read(["rm", "-f", file]) }).await?;
    match content.map_err(|error| failure::shell(&error))? {
        Some(content) => Ok(Ok(content)),
        None if output.ok() => Err(Failure::transient(format!("apt-helper left no {file}"))),
        None => Ok(Err(output)),
    }
}
