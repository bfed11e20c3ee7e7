//! The signing key that a node trusts for the packages of a project: finds it, and renews it before it expires. apt has it in a
//! file. dnf and zypper have it in the database of rpm, and dnf does not import a renewed copy (kubernetes/release#3840).

use std::time::Duration;

use dsl::value::{Minor, Version};
use engine::problem::Failure;
use runtime::action::Context;
use runtime::failed_read::OrLog;
use runtime::port::Command;
use runtime::step_warnings::warn_in_step;

use super::format::PackageFormat;
use super::repository::RepositoryFile;
use super::signing_key::{Keyring, signed_at};
use super::tool::ToolConventions;
use super::{NodePackages, PackageProject, apt, numbers};
use crate::host::{FOLDER, Host, failure};
use crate::verb::Result;

/// How long before its expiry a key is reported and replaced. This is enough time for every node of a large cluster.
pub(crate) const SOON: Duration = Duration::from_secs(30 * 24 * 3600);

/// The first rpm that verifies with Sequoia by default, which refuses an expired key. Older ones usually ignore the date.
const STRICT_RPM: [u64; 2] = [4, 19];

/// The keys of a repository on a node.
pub(crate) struct TrustedKey<'a> {
    host: &'a Host,
    repository: &'a RepositoryFile,
    store: KeyStore,
    /// `None` if the file is missing or cannot be parsed.
    keyring: Option<Keyring>,
    imports_keys: bool,
}

enum KeyStore {
    /// The path of apt's keyring.
    File(String),
    /// apt has the key inside the source, or in no file that kup can find.
    Source,
    /// rpm has a package `gpg-pubkey-ID` for each key. These are their names and keys.
    Rpm(Vec<(String, Keyring)>),
}

/// A key that a repository serves.
struct DownloadedKey {
    url: String,
    content: Vec<u8>,
    keyring: Keyring,
}

impl<'a> TrustedKey<'a> {
    /// Finds the keys. Returns `None` if apt trusts the source without a key, or if the package manager will import the key itself.
    pub(crate) async fn find(
        packages: &NodePackages<'a>,
        repository: &'a RepositoryFile,
    ) -> Result<Option<TrustedKey<'a>>> {
        let host = packages.host;
        let ToolConventions { format, imports_keys, .. } = *packages.tool.conventions();
        let (store, keyring) = match format {
            PackageFormat::Deb => match repository.keyring() {
                Some(path) => (KeyStore::File(path.to_string()), read(host, path).await?),
                None if repository.setting("trusted") == Some("yes") => return Ok(None),
                None => without_path(host, repository).await?,
            },
            PackageFormat::Rpm => {
                let keys = imported(host, owner(repository)).await?;
                let last = keys.iter().map(|(_, key)| key.clone()).max_by_key(end_of);
                if last.is_none() && imports_keys {
                    return Ok(None);
                }
                (KeyStore::Rpm(keys), last)
            }
        };
        Ok(Some(TrustedKey { host, repository, store, keyring, imports_keys }))
    }

    /// Returns where the node has the keys, for messages.
    pub(crate) fn place(&self) -> &str {
        match &self.store {
            KeyStore::File(path) => path,
            KeyStore::Source => &self.repository.path,
            KeyStore::Rpm(_) => "the rpm database",
        }
    }

    /// Returns when the last key expires.
    pub(crate) fn ends(&self) -> Option<Duration> {
        self.keyring.as_ref()?.ends()
    }

    /// Returns whether the keyring is missing, or whether all its keys expire soon.
    pub(crate) fn is_old(&self, cx: &Context) -> bool {
        self.keyring.as_ref().is_none_or(|keyring| end_of(keyring) < cx.ports.clock.wall() + SOON)
    }

    /// Returns whether the package manager refuses packages after the key has expired.
    async fn is_enforced(&self) -> Result<bool> {
        match self.store {
            KeyStore::File(_) | KeyStore::Source => Ok(true),
            KeyStore::Rpm(_) => {
                Ok(numbers(&self.host.ask(Command::read(["rpm", "--version"])).await?)[..] >= STRICT_RPM[..])
            }
        }
    }

    /// Returns whether the package manager is certain to refuse the repository, given that the key has expired.
    pub(crate) async fn blocks_repository(&self) -> Result<bool> {
        let (KeyStore::File(_) | KeyStore::Source, Some((base, minor))) =
            (&self.store, self.repository.address())
        else {
            return self.is_enforced().await;
        };
        // A mirror can sign with any other key in the shared keyrings.
        if self.repository.setting("signed-by").is_none() && !base.contains("pkgs.k8s.io") {
            return Ok(false);
        }
        if !apt::uses_sqv(self.host).await? {
            return Ok(true);
        }

        // sqv accepts a signature from before the expiry.
        let url = format!("{base}/{minor}/deb/InRelease");
        let Ok(release) = apt::download(self.host, &url, &format!("kup-release-{minor}")).await? else {
            return Ok(true);
        };
        let signed = signed_at(&String::from_utf8_lossy(&release));
        Ok(signed.is_none() || signed >= self.ends())
    }

    /// Fails if `key=fetch` has no file to which it can add a key.
    pub(crate) fn expect_renewable(&self, cx: &Context) -> Result<()> {
        if !matches!(self.store, KeyStore::Source) || !self.is_old(cx) {
            return Ok(());
        }
        let path = &self.repository.path;
        let text =
            format!("cannot renew the signing key on {}: found no keyring file for {path}", self.host.name);
        let keyring = format!("/etc/apt/keyrings/{}-apt-keyring.gpg", self.repository.project.id());
        let hint = format!("set `signed-by` in {path} to a keyring file, such as {keyring}");
        Err(Failure::last(text).with_hint(hint).for_certain())
    }

    /// Downloads the key of the repository, and lets the node trust it.
    pub(crate) async fn fetch(&self, cx: &Context) -> Result<()> {
        if matches!(self.store, KeyStore::Source) {
            return self.expect_renewable(cx);
        }
        // dnf itself imports the other key of a new repository.
        if self.imports_keys && !self.is_old(cx) {
            return Ok(());
        }
        match self.better_key(cx).await {
            Ok(Some(new)) => self.trust(new).await,
            Ok(None) => Ok(()),
            Err(failure) if self.is_enforced().await? => Err(failure),
            Err(failure) => {
                warn_in_step(format!("rpm keeps its old signing key, which it still accepts: {failure}"));
                Ok(())
            }
        }
    }

    /// Returns the key of the repository, unless that of the node is as good. If the download does not use TLS, the node must
    /// already have the same key, for example with an earlier expiry date.
    async fn better_key(&self, cx: &Context) -> Result<Option<DownloadedKey>> {
        let Some((base, minor)) = self.repository.address() else { return Ok(None) };
        let base = self.repository.key_base().unwrap_or(base);
        let now = cx.ports.clock.wall();
        let mut new = self.download(base, minor).await?;
        // One key signs all repositories, but those of old minor releases can keep serving its expired copy.
        let newest =
            cx.inventory.releases.releases.last().map(Version::minor).filter(|newest| *newest > minor);
        if let Some(newest) = newest.filter(|_| end_of(&new.keyring) < now + SOON)
            && let Some(other) = self.download(base, newest).await.or_log()
            && end_of(&other.keyring) > end_of(&new.keyring)
        {
            // sqv needs the copy with which the old repository was signed.
            let is_copy = new.keyring.is_within(&other.keyring);
            new = if is_copy {
                DownloadedKey { keyring: other.keyring.over(new.keyring), ..other }
            } else {
                other
            };
        }
        let old = self.keyring.clone().unwrap_or_default();
        let is_known = new.keyring.is_within(&old);
        if is_known && end_of(&old) >= end_of(&new.keyring) && end_of(&old) > now {
            return Ok(None);
        }
        let url = &new.url;
        if end_of(&new.keyring) <= now {
            return Err(Failure::last(format!("the key at {url} has also expired"))
                .with_hint("a newer minor version or the mirror's upstream may have a valid key"));
        }
        if !url.starts_with("https://") && !is_known {
            let place = self.place();
            let origin = self.repository.project.origin();
            let text =
                format!("the key at {url} differs from the one in {place}, and was downloaded without TLS");
            return Err(Failure::last(text)
                .with_hint(format!("compare it with {origin}, and copy it to the node yourself")));
        }
        Ok(Some(new))
    }

    /// Downloads the key that the repository of a minor release serves.
    async fn download(&self, base: &str, minor: Minor) -> Result<DownloadedKey> {
        let (url, content) = match self.store {
            KeyStore::File(_) | KeyStore::Source => {
                let url = format!("{base}/{minor}/deb/Release.key");
                let content = apt::download(self.host, &url, &format!("kup-key-{minor}")).await?;
                (
                    url,
                    content.map_err(|output| {
                        failure::classify_repeatable("`apt-helper download-file`", &output)
                    }),
                )
            }
            KeyStore::Rpm(_) => {
                let url = format!("{base}/{minor}/rpm/repodata/repomd.xml.key");
                let output = self.host.run(curl(self.repository, &url)).await?;
                // A shell can drop the last line end, and rpm needs it.
                (url, failure::expect("curl", output).map(|output| (output.stdout + "\n").into_bytes()))
            }
        };
        let content = content.map_err(|said| Failure { message: format!("cannot read {url}"), ..said })?;
        let Some(keyring) = Keyring::read(&content) else {
            return Err(Failure::last(format!("there is no key at {url}"))
                .with_hint("check the URL, or copy the key to the node yourself"));
        };
        Ok(DownloadedKey { url, content, keyring })
    }

    /// Stores a key. apt also keeps its older copies, but rpm has room for only one.
    async fn trust(&self, new: DownloadedKey) -> Result<()> {
        let host = self.host;
        match &self.store {
            KeyStore::Source => Ok(()),
            KeyStore::File(path) => {
                let bytes = new.keyring.over(read(host, path).await?.unwrap_or_default()).for_file(path);
                host.shell.write(path, &bytes, 0o644).await.map_err(|error| failure::shell(&error))
            }
            KeyStore::Rpm(keys) => {
                let file = format!("{FOLDER}/signing-key.asc");
                host.write_private(&file, &String::from_utf8_lossy(&new.content)).await?;
                // rpm ignores a key whose ID it has. If kup stops between the two commands, dnf imports the key itself, and
                // for zypper the next attempt downloads it again.
                for (name, _) in keys.iter().filter(|(_, key)| key.is_within(&new.keyring)) {
                    host.change(&["rpm", "--erase", "--allmatches", name]).await?;
                }
                host.change(&["rpm", "--import", &file]).await?;
                host.change(&["rm", "-f", &file]).await
            }
        }
    }
}

async fn read(host: &Host, path: &str) -> Result<Option<Keyring>> {
    let bytes = host.shell.read(path).await.map_err(|error| failure::shell(&error))?;
    Ok(bytes.as_deref().and_then(Keyring::read))
}

/// Finds the keys of an apt source that names no keyring file.
async fn without_path(host: &Host, repository: &RepositoryFile) -> Result<(KeyStore, Option<Keyring>)> {
    // The deb822 format can embed the key, with a dot for its empty line.
    let lines = repository.used().lines().map(|line| if line.trim() == "." { "" } else { line });
    if let Some(embedded) = Keyring::read(lines.collect::<Vec<_>>().join("\n").as_bytes()) {
        return Ok((KeyStore::Source, Some(embedded)));
    }

    for path in apt::shared_keyrings(host).await? {
        if let Some(keys) = read(host, &path).await?.and_then(|all| all.of_owner(owner(repository))) {
            return Ok((KeyStore::File(path), Some(keys)));
        }
    }
    Ok((KeyStore::Source, None))
}

/// Returns the command that downloads a file with the credentials, the proxy and the CA of a `.repo` file. They go through
/// stdin, because all users can see the arguments of a process.
fn curl(repository: &RepositoryFile, url: &str) -> Command {
    let mut command = Command::read(["curl", "-fsSL", "--max-time", "60", url]);
    let setting =
        |name: &str| repository.setting(name).filter(|value| *value != "_none_").map(str::to_string);
    let login = |user: &str, password: &str| Some(format!("{}:{}", setting(user)?, setting(password)?));
    for (option, value) in [
        ("user", login("username", "password")),
        ("proxy", setting("proxy")),
        ("proxy-user", login("proxy_username", "proxy_password")),
        ("cacert", setting("sslcacert")),
    ] {
        if let Some(value) = value {
            let quoted = value.replace('\\', "\\\\").replace('"', "\\\"");
            command.stdin.extend(format!("{option} = \"{quoted}\"\n").bytes());
        }
    }

    if !command.stdin.is_empty() {
        command.argv.extend(["--config", "-"].map(String::from));
    }
    command
}

/// Returns the name in the key of a repository, because a shared store does not record which repository a key is from. The packages
/// of CRI-O had the key of Kubernetes while they were on pkgs.k8s.io.
fn owner(repository: &RepositoryFile) -> &'static str {
    let is_of_crio = repository.project == PackageProject::CriO && !repository.used().contains("/addons");
    if is_of_crio { "isv:cri-o " } else { "isv:kubernetes " }
}

/// Returns the keys of an owner in the database of rpm, with the names of their packages.
async fn imported(host: &Host, owner: &str) -> Result<Vec<(String, Keyring)>> {
    let format = r"\n%{NAME}-%{VERSION}-%{RELEASE} %{SUMMARY}\n%{DESCRIPTION}";
    // Without any key, rpm exits with 1.
    let said = host.run(Command::read(["rpm", "-q", "gpg-pubkey", "--qf", format])).await?.stdout;
    let key = |text: &str| {
        let (id, rest) = text.split_once(' ').filter(|(_, rest)| rest.contains(owner))?;
        Some((format!("gpg-pubkey-{id}"), Keyring::read(rest.as_bytes())?))
    };
    Ok(said.split("gpg-pubkey-").filter_map(key).collect())
}

/// Returns when the last key of a keyring expires.
fn end_of(keyring: &Keyring) -> Duration {
    keyring.ends().unwrap_or(Duration::MAX)
}
