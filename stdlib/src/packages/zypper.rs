//! zypper, on SLES and openSUSE Leap. A hold is a lock with the plain name of a package. zypper ignores `exclude` in the file of
//! a repository. All answers and exit codes are those of zypper 1.14.42; see `tests/tools/zypper.rs`.

use async_trait::async_trait;
use engine::problem::Failure;
use runtime::port::{Command, Output};

use super::dry_run::{self, InstallRefusal};
use super::format::PackageFormat;
use super::installable::VersionBan;
use super::repository::RepositoryFile;
use super::tool::{PackageTool, RepositorySearch, ToolConventions};
use super::{CACHE, InstallMode, NodePackages, Package, kernels, words_of};
use crate::host::{Host, failure};
use crate::verb::Result;

/// Exit codes above 100 only inform (zypper(8), 'Exit codes').
const REBOOT_NEEDED: i32 = 102;
const ZYPPER_WAS_UPDATED: i32 = 103;
const NOT_FOUND: i32 = 104;
const REPOSITORY_SKIPPED: i32 = 106;

const SEARCH: &str = "search --details --match-exact --type package";

pub(super) struct Zypper;

#[async_trait]
impl PackageTool for Zypper {
    fn conventions(&self) -> &'static ToolConventions {
        &ToolConventions {
            format: PackageFormat::Rpm,
            folder: "/etc/zypp/repos.d",
            endings: &[".repo"],
            main_file: None,
            caches: &["/var/cache/zypp/packages"],
            imports_keys: false,
        }
    }

    fn is_success(&self, output: &Output) -> bool {
        // `zypper download` exits with 0 after these errors. The history of a skipped repository has the same words, indented.
        let said = failure::said(output);
        let is_aborted = said.lines().any(|line| line.starts_with("ABORT request"));
        let has_failed = is_aborted || said.contains("resolves to no package");
        matches!(output.code, 0 | REBOOT_NEEDED | ZYPPER_WAS_UPDATED | REPOSITORY_SKIPPED) && !has_failed
    }

    async fn options_for(&self, host: &Host, other: &RepositoryFile) -> Result<Vec<String>> {
        let folder = format!("{CACHE}/{}", other.project.id());
        let repositories = format!("{folder}/repos.d");
        host.change(&["mkdir", "-p", "-m", "0755", &repositories]).await?;
        host.write(&format!("{repositories}/other.repo"), other.used(), other.mode_of_new_file()).await?;

        // The repository keeps its ID, so that the installation finds the downloads. Its index needs another place.
        let caches = format!("--raw-cache-dir {folder}/raw --solv-cache-dir {folder}/solv");
        Ok(words_of(&format!("--reposd-dir {repositories} {caches}")))
    }

    async fn update(&self, packages: &NodePackages<'_>, repository: &RepositoryFile) -> Result<()> {
        let id = repository.id().map(str::to_string);
        packages.ask(change(packages, "refresh", id.as_slice())).await
    }

    async fn update_all(&self, packages: &NodePackages<'_>) -> Result<()> {
        packages.ask(change(packages, "refresh", &[])).await
    }

    async fn available(
        &self,
        packages: &NodePackages<'_>,
        names: &[String],
        is_fresh: bool,
    ) -> Result<Vec<Package>> {
        let line = if is_fresh { SEARCH.to_string() } else { format!("--no-refresh {SEARCH}") };
        // A broken repository of another vendor must not stop an upgrade halfway.
        Ok(found(&read(packages, &line, names, &[NOT_FOUND, REPOSITORY_SKIPPED]).await?))
    }

    async fn search(
        &self,
        packages: &NodePackages<'_>,
        search: &RepositorySearch<'_>,
    ) -> Result<Vec<Package>> {
        expect_plain_locks(packages, search.names).await?;
        let own = search.own.and_then(RepositoryFile::address).map(|(base, _)| base);
        let Some(base) = search.base.or(own) else {
            return self.available(packages, search.names, true).await;
        };

        // zypper forgets this repository at its end. It installs nothing from it, and the keys have their own check.
        let address = format!("{base}/{}/rpm/", search.minor);
        let only = format!("--no-gpg-checks --reposd-dir /nonexistent --plus-repo {address}");
        // In the real root, it would replace a trusted key with a renewed copy, and a plan must change nothing.
        let root = format!("--installroot {CACHE}/{}-search", packages.project.id());
        let said = read(packages, &format!("{root} {only} {SEARCH}"), search.names, &[NOT_FOUND]).await?;

        // The exit code is the same for a repository without these packages, and for one that does not answer.
        let found = found(&said);
        if found.is_empty() && said.contains("<message type=\"error\">") {
            return Err(failure::classify_repeatable(
                "`zypper`",
                &Output { code: NOT_FOUND, stdout: said, ..Output::default() },
            ));
        }
        Ok(found)
    }

    async fn bans(
        &self,
        packages: &NodePackages<'_>,
        _: &RepositorySearch<'_>,
        _: &[Package],
    ) -> Result<Vec<VersionBan>> {
        let ban = |lock: ZypperLock| {
            Some(VersionBan { name: lock.pattern, version: lock.version?, place: "a zypper lock".into() })
        };
        Ok(locks(packages).await?.into_iter().filter_map(ban).collect())
    }

    async fn install(
        &self,
        packages: &NodePackages<'_>,
        exact: &[Package],
        mode: InstallMode,
    ) -> Result<Command> {
        let line = match mode {
            InstallMode::Upgrade => "--no-refresh install --no-recommends --name",
            InstallMode::Downgrade => "--no-refresh install --no-recommends --name --oldpackage",
            // `install --download-only` refuses a locked package. This command leaves out the dependencies.
            InstallMode::DownloadOnly | InstallMode::DownloadInstalled => "--no-refresh download",
        };
        let names: Vec<String> = exact.iter().map(|package| package.name.clone()).collect();
        expect_plain_locks(packages, &names).await?;
        Ok(change(packages, line, &Package::join(exact, '=')))
    }

    fn install_named(&self, packages: &NodePackages<'_>, names: &[String]) -> Command {
        change(packages, "--no-refresh install --no-recommends --name --", names)
    }

    async fn try_install(
        &self,
        packages: &NodePackages<'_>,
        names: &[String],
        is_fresh: bool,
    ) -> Result<Vec<InstallRefusal>> {
        let line = "zypper -n --no-refresh install --dry-run --no-recommends --name --";
        let output = packages.host.run(dry_run::command(line, names, is_fresh)).await?;
        if self.is_success(&output) {
            return Ok(Vec::new());
        }

        let mut refusals = dry_run::missing(&output, names, "'", "' not found");
        refusals.extend(dry_run::solver_problems(&output.stdout));
        dry_run::explained(refusals, &output)
    }

    fn install_files(&self, packages: &NodePackages<'_>, files: &[String]) -> Command {
        // Some repositories only sign their index. kup has compared each file with the package that was installed.
        change(packages, "--no-refresh install --no-recommends --oldpackage --allow-unsigned-rpm", files)
    }

    async fn updates(&self, packages: &NodePackages<'_>) -> Result<Vec<Package>> {
        let said = read(packages, "--no-refresh list-updates", &[], &[]).await?;
        Ok(elements(&said, "update").filter_map(package).collect())
    }

    async fn upgrade(&self, packages: &NodePackages<'_>, except: &[String]) -> Result<Command> {
        if except.is_empty() {
            return Ok(change(packages, "--no-refresh update", &[]));
        }

        // zypper cannot leave out a package for one command, so the command names all others.
        let mut names: Vec<String> = self.updates(packages).await?.into_iter().map(|one| one.name).collect();
        names.retain(|name| !except.contains(name));
        if names.is_empty() {
            // Without a name, `update` would take all packages.
            return Ok(Command::change(["sh", "-c", ":"]));
        }

        let said = read(packages, "--no-refresh update --dry-run", &names, &[]).await?;
        let needed = elements(&said, "solvable").filter_map(package).find(|one| except.contains(&one.name));
        if let Some(Package { name, version }) = needed {
            let text = format!("another update on {} needs {name} {version}", packages.host.name);
            let hint = format!("upgrade {name} first, or lock it on the node: zypper addlock {name}");
            return Err(Failure::last(text).with_hint(hint));
        }
        Ok(change(packages, "--no-refresh update", &names))
    }

    async fn held(&self, packages: &NodePackages<'_>) -> Result<Vec<String>> {
        Ok(locks(packages).await?.into_iter().filter(ZypperLock::is_plain).map(|lock| lock.pattern).collect())
    }

    async fn hold(&self, packages: &NodePackages<'_>, names: &[String]) -> Result<()> {
        packages.ask(change(packages, "addlock", names)).await
    }

    async fn unhold(&self, packages: &NodePackages<'_>, names: &[String]) -> Result<()> {
        packages.ask(change(packages, "removelock", names)).await
    }

    async fn without_excluded(
        &self,
        packages: &NodePackages<'_>,
        mut names: Vec<String>,
    ) -> Result<Vec<String>> {
        let locks = locks(packages).await?;
        names.retain(|name| !locks.iter().any(|lock| lock.is_fixed_for(name)));
        Ok(names)
    }

    fn how_to_hold(&self, names: &str) -> String {
        format!("lock them on the node: zypper addlock {names}")
    }

    async fn needs_reboot(&self, host: &Host) -> Result<bool> {
        let output = host.run(Command::read(words_of("zypper -n -q needs-rebooting")).as_root()).await?;
        match output.code {
            0 => kernels::has_newer(host, kernels::is_same_series).await,
            REBOOT_NEEDED => Ok(true),
            _ => Err(failure::classify_repeatable("`zypper needs-rebooting`", &output)),
        }
    }
}

/// Returns a command that asks no questions, and waits for the lock of zypper.
fn change(packages: &NodePackages<'_>, line: &str, names: &[String]) -> Command {
    let argv = [words_of("zypper -n"), packages.options.clone(), words_of(line), names.to_vec()].concat();
    Command::change(argv).with_env("ZYPP_LOCK_TIMEOUT", "300")
}

/// Runs a query, and returns its XML. It may exit with one of the `expected` codes. Only root can read the logins of repositories.
async fn read(packages: &NodePackages<'_>, line: &str, names: &[String], expected: &[i32]) -> Result<String> {
    let argv =
        [words_of("zypper -n -q -x"), packages.options.clone(), words_of(line), names.to_vec()].concat();
    let output = packages.host.run(Command::read(argv).as_root()).await?;
    if output.ok() || expected.contains(&output.code) {
        return Ok(output.stdout);
    }
    Err(failure::classify_repeatable("`zypper`", &output))
}

/// Returns the packages in the result of a search, except for installed ones that no repository has.
fn found(xml: &str) -> Vec<Package> {
    let is_offered = |element: &&str| attribute(element, "repository") != Some("(System Packages)");
    elements(xml, "solvable").filter(is_offered).filter_map(package).collect()
}

/// Returns the text from each start tag with attributes to the next one. zypper escapes `<` and `"` in all values.
fn elements<'x>(xml: &'x str, tag: &str) -> impl Iterator<Item = &'x str> + use<'x> {
    let start = format!("<{tag} ");
    xml.split(start.as_str()).skip(1).collect::<Vec<&str>>().into_iter()
}

fn attribute<'x>(element: &'x str, name: &str) -> Option<&'x str> {
    let tag = element.split('>').next()?;
    let mut parts = tag.split('"');
    while let Some(before) = parts.next() {
        let value = parts.next()?;
        if before.trim().strip_suffix('=') == Some(name) {
            return Some(value);
        }
    }
    None
}

fn package(element: &str) -> Option<Package> {
    Package::new((attribute(element, "name")?, attribute(element, "edition")?))
}

/// An entry of /etc/zypp/locks.
struct ZypperLock {
    /// A name, which can have `*`.
    pattern: String,
    /// Whether it is only for some versions or repositories.
    is_partial: bool,
    /// The version, if it is only for one.
    version: Option<String>,
}

impl ZypperLock {
    fn is_plain(&self) -> bool {
        !self.is_partial && !self.pattern.contains('*')
    }

    /// Returns whether it keeps a package, and `removelock` with its name would not remove it. A lock for one version usually
    /// avoids a bad release.
    fn is_fixed_for(&self, name: &str) -> bool {
        let is_named = match self.pattern.split_once('*') {
            Some((start, end)) => name.starts_with(start) && name.contains(end.trim_matches('*')),
            None => self.pattern == name,
        };
        is_named && !self.is_plain() && self.version.is_none()
    }
}

async fn locks(packages: &NodePackages<'_>) -> Result<Vec<ZypperLock>> {
    let said = read(packages, "locks", &[], &[]).await?;
    let mut locks = Vec::new();
    for element in elements(&said, "lock") {
        let name = element.split_once("<name>").and_then(|(_, rest)| rest.split('<').next());
        let is_of_package = element.contains("<type>package<") || !element.contains("<type>");
        if let Some(name) = name
            && is_of_package
        {
            locks.push(ZypperLock {
                pattern: name.to_string(),
                is_partial: element.contains("<range ") || element.contains("<repo>"),
                version: elements(element, "range").find_map(single_version),
            });
        }
    }
    Ok(locks)
}

/// Returns the version of a range that has only one. zypper 1.14.42 prints `==`, and 1.14.89 prints `=`.
fn single_version(range: &str) -> Option<String> {
    let version =
        attribute(range, "version").filter(|_| matches!(attribute(range, "flag"), Some("=" | "==")))?;
    Some(
        format!("{version}-{}", attribute(range, "release").unwrap_or_default())
            .trim_end_matches('-')
            .to_string(),
    )
}

/// Fails if a lock that kup cannot restore keeps one of these packages.
async fn expect_plain_locks(packages: &NodePackages<'_>, names: &[String]) -> Result<()> {
    let locks = locks(packages).await?;
    for name in names {
        if let Some(lock) = locks.iter().find(|lock| lock.is_fixed_for(name)) {
            let pattern = failure::printable(&lock.pattern);
            let text = format!(
                "the lock `{pattern}` covers {name}, but kup can only lift locks on a plain package name"
            );
            let hint = format!(
                "find the lock with `zypper locks`, remove it with `zypper removelock NUMBER`, and run `zypper addlock {}`",
                names.join(" ")
            );
            return Err(Failure::last(text).with_hint(hint));
        }
    }
    Ok(())
}
