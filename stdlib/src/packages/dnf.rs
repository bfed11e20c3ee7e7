//! dnf 4 and dnf5, on Fedora, RHEL and similar systems. A hold is an entry of versionlock. An `exclude` is not a hold: kup
//! disables it for single commands, so it is never lost.

use async_trait::async_trait;
use runtime::port::{Command, Output};

use super::dry_run::{self, InstallRefusal};
use super::format::PackageFormat;
use super::installable::VersionBan;
use super::repository::RepositoryFile;
use super::tool::{PackageTool, RepositorySearch, ToolConventions};
use super::{InstallMode, NodePackages, Package, kernels, query, read, words_of};
use crate::host::{Host, failure};
use crate::verb::Result;

/// Without `--refresh`, dnf skips metadata that has not expired (dnf(8), makecache).
const UPDATE: &str = "dnf -q makecache --refresh";

const LIST: &str = "dnf -q list --showduplicates";

/// Prevents dnf from reading any repository.
const NO_REPOSITORY: &str = "--disablerepo=*";

pub(super) struct Dnf;

#[async_trait]
impl PackageTool for Dnf {
    fn conventions(&self) -> &'static ToolConventions {
        &ToolConventions {
            format: PackageFormat::Rpm,
            folder: "/etc/yum.repos.d",
            endings: &[".repo"],
            main_file: None,
            caches: &["/var/cache/dnf", "/var/cache/libdnf5"],
            imports_keys: true,
        }
    }

    async fn options_for(&self, _: &Host, other: &RepositoryFile) -> Result<Vec<String>> {
        let id = id(other);
        let mut options = Vec::new();
        for (name, value) in other.used().lines().filter_map(|line| line.split_once('=')) {
            if matches!(name.trim(), "baseurl" | "gpgkey") {
                options.push(format!("--setopt={id}.{}={}", name.trim(), value.trim()));
            }
        }
        Ok(options)
    }

    async fn update(&self, packages: &NodePackages<'_>, repository: &RepositoryFile) -> Result<()> {
        let command =
            Command::change([words_of(UPDATE), only(repository), packages.options.clone()].concat());
        let output = with_status(packages.host, &command, packages.host.run(command.clone()).await?).await?;
        packages.answer(&command, &output).await
    }

    async fn update_all(&self, packages: &NodePackages<'_>) -> Result<()> {
        packages.change(UPDATE, &packages.options).await
    }

    async fn available(
        &self,
        packages: &NodePackages<'_>,
        names: &[String],
        is_fresh: bool,
    ) -> Result<Vec<Package>> {
        let mut rest = [names, &packages.options].concat();
        if is_fresh {
            rest.push("--refresh".to_string());
        }
        let repository = packages.repository().await?;
        rest.push(lifted(repository.as_ref()));
        list(packages.host, [words_of(LIST), rest].concat(), repository.as_ref()).await
    }

    async fn search(
        &self,
        packages: &NodePackages<'_>,
        search: &RepositorySearch<'_>,
    ) -> Result<Vec<Package>> {
        // The download fails in the same way: a mirror replaces the URL of an existing repository.
        if search.own.is_none() && search.base.is_some() {
            RepositoryFile::find(packages).await??;
        }

        let mut argv = list_command(packages.host, search, Some(lifted(search.own))).await?;
        let found = list(packages.host, argv.clone(), search.own).await?;
        if (search.is_enough)(&found) {
            return Ok(found);
        }
        // dnf keeps an index for 48 hours (dnf.conf(5), metadata_expire), so the release can be newer.
        argv.push("--refresh".to_string());
        list(packages.host, argv, search.own).await
    }

    async fn bans(
        &self,
        packages: &NodePackages<'_>,
        search: &RepositorySearch<'_>,
        found: &[Package],
    ) -> Result<Vec<VersionBan>> {
        let mut bans = exclusions(&versionlock_list(packages.host).await?);
        if found.is_empty() {
            return Ok(bans);
        }

        // The usual exclude in the repository file would hide a ban in dnf.conf, so dnf applies one file at a time.
        let files = match search.own {
            Some(own) => vec![(Some(id(own)), "dnf.conf"), (Some("main"), own.path.as_str())],
            None => vec![(None, "dnf's configuration")],
        };
        for (other, file) in files {
            let option = other.map(|id| format!("--setopt=disable_excludes={id}"));
            let argv = list_command(packages.host, search, option).await?;
            let said = list_output(packages.host, argv, search.own).await?;
            let allowed = listed(packages.host, &said);

            // An exclude of all versions is a hold. In dnf.conf, it also hides the installed package.
            let is_visible = |name: &str| match file {
                "dnf.conf" => said.lines().any(|line| line.starts_with(&format!("{name}."))),
                _ => allowed.iter().any(|package| package.name == name),
            };
            let banned =
                found.iter().filter(|package| !allowed.contains(package) && is_visible(&package.name));
            bans.extend(banned.map(|package| VersionBan::of(package, &format!("`exclude` in {file}"))));
        }
        Ok(bans)
    }

    async fn install(
        &self,
        packages: &NodePackages<'_>,
        exact: &[Package],
        mode: InstallMode,
    ) -> Result<Command> {
        let line = match mode {
            InstallMode::Upgrade => "dnf -y install",
            InstallMode::Downgrade => "dnf -y downgrade",
            // A lock would hide other versions. Without `keepcache`, dnf would delete the
            // downloaded packages after the next installation.
            InstallMode::DownloadOnly => {
                "dnf -y install --downloadonly --setopt=keepcache=True --disableplugin=versionlock"
            }
            InstallMode::DownloadInstalled => {
                "dnf -y reinstall --downloadonly --setopt=keepcache=True --disableplugin=versionlock"
            }
        };

        let mut lifted = lifted(packages.repository().await?.as_ref());
        // In dnf5, versionlock is not a plugin, and only `*` disables it. dnf 4 takes `*` for the ID of a repository.
        if matches!(mode, InstallMode::DownloadOnly | InstallMode::DownloadInstalled)
            && !lifted.ends_with('*')
        {
            lifted += ",*";
        }
        let exact = Package::join(exact, '-');
        Ok(Command::change([words_of(line), packages.options.clone(), exact, vec![lifted]].concat()))
    }

    fn install_named(&self, _: &NodePackages<'_>, names: &[String]) -> Command {
        Command::change([&words_of("dnf -y install --setopt=install_weak_deps=False"), names].concat())
    }

    async fn try_install(
        &self,
        packages: &NodePackages<'_>,
        names: &[String],
        is_fresh: bool,
    ) -> Result<Vec<InstallRefusal>> {
        // A skipped repository would look like a missing package.
        let fresh = if is_fresh { "--refresh --setopt=*.skip_if_unavailable=False" } else { "" };
        let line = format!("dnf install --assumeno {fresh} --setopt=install_weak_deps=False");
        let output = packages.host.run(Command::read([&words_of(&line), names].concat()).as_root()).await?;
        if output.ok()
            || [&output.stdout, &output.stderr].iter().any(|said| said.contains("Operation aborted"))
        {
            return Ok(Vec::new());
        }

        let mut refusals = dry_run::missing(&output, names, "No match for argument: ", "\n");
        refusals.extend(dry_run::solver_problems(&output.stderr));
        dry_run::explained(refusals, &output)
    }

    fn install_files(&self, _: &NodePackages<'_>, files: &[String]) -> Command {
        Command::change(
            [words_of(&format!("dnf -y install {NO_REPOSITORY} {}", lifted(None))), files.to_vec()].concat(),
        )
    }

    async fn updates(&self, packages: &NodePackages<'_>) -> Result<Vec<Package>> {
        // `check-update` wraps long lines and prints more than packages.
        let argv = ["dnf", "-q", "repoquery", "--upgrades", "--qf", "%{name} %{version}\\n"];
        let argv = argv.into_iter().chain(packages.options.iter().map(String::as_str));
        let said = read(packages.host, Command::read(argv).as_root()).await?;

        let mut updates = Vec::new();
        for line in said.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let (name, version) = line.split_once(' ').unwrap_or((line, ""));
            updates.push(Package { name: name.to_string(), version: version.to_string() });
        }
        if !updates.is_empty() {
            // Versionlock applies to upgrades, but not to queries (dnf-versionlock(8)).
            let locked = self.held(packages).await?;
            updates.retain(|update| !locked.contains(&update.name));
        }
        Ok(updates)
    }

    async fn upgrade(&self, packages: &NodePackages<'_>, except: &[String]) -> Result<Command> {
        let except = except.iter().map(|name| format!("--exclude={name}")).collect();
        Ok(Command::change([words_of("dnf -y upgrade"), except, packages.options.clone()].concat()))
    }

    async fn held(&self, packages: &NodePackages<'_>) -> Result<Vec<String>> {
        Ok(locks(packages.host).await?.into_iter().map(|lock| lock.name).collect())
    }

    async fn hold(&self, packages: &NodePackages<'_>, names: &[String]) -> Result<()> {
        // An existing lock is for the previous version, and dnf would not replace it. The lock needs the exact
        // version: if a single version of a package is excluded, dnf reports a lock by name alone as already excluded.
        self.unhold(packages, names).await?;
        let exact = Package::join(&packages.installed(names).await?, '-');
        versionlock(packages, "add", exact).await
    }

    async fn unhold(&self, packages: &NodePackages<'_>, names: &[String]) -> Result<()> {
        // dnf needs the exact entries. A name alone would also remove exclusions.
        let locks = locks(packages.host).await?.into_iter().filter(|lock| names.contains(&lock.name));
        let entries: Vec<String> = locks.map(|lock| lock.entry).collect();
        if entries.is_empty() { Ok(()) } else { versionlock(packages, "delete", entries).await }
    }

    async fn without_excluded(
        &self,
        packages: &NodePackages<'_>,
        mut names: Vec<String>,
    ) -> Result<Vec<String>> {
        // dnf offers no version of an excluded package, in whichever file the exclude is.
        let command = Command::read([words_of(LIST), names.clone()].concat()).as_root();
        let offered = listed(packages.host, &packages.host.run(command).await?.stdout);
        names.retain(|name| offered.iter().any(|package| package.name == *name));
        Ok(names)
    }

    fn how_to_hold(&self, names: &str) -> String {
        format!("exclude them in their .repo file on the node: exclude={names}")
    }

    async fn needs_reboot(&self, host: &Host) -> Result<bool> {
        let mut output = host.run(Command::read(["needs-restarting", "-r"]).as_root()).await?;
        if failure::is_missing(&output) {
            // dnf5 has only the command, and accepts `-r` too.
            output = host.run(Command::read(["dnf", "needs-restarting", "-r"]).as_root()).await?;
        }

        match output.code {
            // Its list of packages does not have all kernels, for example `kernel6.12` of Amazon Linux.
            0 => kernels::has_newer(host, kernels::is_same_series).await,
            // sudo and dnf also end with 1 after an error.
            1 if output.stdout.contains("Reboot is required") => Ok(true),
            _ => {
                let failure = failure::classify("needs-restarting -r", &output);
                let hint = "install dnf-utils on the node (dnf5-plugins for dnf5), or set `always=true`";
                Err(if failure.hint.is_empty() { failure.with_hint(hint) } else { failure })
            }
        }
    }
}

/// Returns the options with which dnf reads one repository, and no other.
fn only(repository: &RepositoryFile) -> Vec<String> {
    let id = id(repository);
    // With `repo_gpgcheck`, dnf asks for each new URL before it imports the `gpgkey` into its cache. Fedora and Debian set
    // `skip_if_unavailable`, with which dnf succeeds even if the repository does not answer.
    words_of(&format!("{NO_REPOSITORY} --enablerepo={id} --setopt={id}.skip_if_unavailable=False -y"))
}

/// Returns the command that lists the packages of a search. `lifted` is the option that disables excludes.
async fn list_command(
    host: &Host,
    search: &RepositorySearch<'_>,
    lifted: Option<String>,
) -> Result<Vec<String>> {
    let mut argv = [&words_of(LIST), search.names, lifted.as_slice()].concat();
    let other = search.own.map(|own| own.pointed_at(search.minor, search.base));
    if let Some(other) = other.filter(|other| Some(other) != search.own) {
        argv.extend(only(&other));
        argv.extend(Dnf.options_for(host, &other).await?);
    }
    Ok(argv)
}

async fn list(host: &Host, argv: Vec<String>, own: Option<&RepositoryFile>) -> Result<Vec<Package>> {
    Ok(listed(host, &list_output(host, argv, own).await?))
}

async fn list_output(host: &Host, argv: Vec<String>, own: Option<&RepositoryFile>) -> Result<String> {
    // Each user has a separate cache, and `update` refreshes that of root.
    let mut command = Command::read(argv).as_root();
    let mut output = host.run(command.clone()).await?;
    // dnf may lack the key for a new URL. A plain `-y` would also accept the keys of other vendors.
    if let Some(own) = own
        && output.stderr.contains("GPG signature verification error")
    {
        command.argv.extend(only(own));
        output = host.run(command.clone()).await?;
    }

    if output.ok() {
        return Ok(output.stdout);
    }
    // dnf exits with 1 if nothing matches, but also if a repository does not answer. dnf5 prints nothing in the first case.
    if output.stderr.contains("No matching") || (output.code == 1 && failure::said(&output).is_empty()) {
        return Ok(String::new());
    }
    Err(failure::classify_repeatable("`dnf list`", &with_status(host, &command, output).await?))
}

/// Repeats a command that could not read its only repository, without `-q`. That option hides the HTTP status, which tells a
/// missing minor release from an outage.
async fn with_status(host: &Host, command: &Command, output: Output) -> Result<Output> {
    let has_one_repository = command.argv.iter().any(|word| word == NO_REPOSITORY);
    if output.ok() || !has_one_repository || !output.stderr.contains("Failed to download metadata") {
        return Ok(output);
    }

    let mut verbose = command.clone();
    verbose.argv.retain(|word| word != "-q");
    let repeated = host.run(verbose).await?;
    Ok(if repeated.stderr.contains("Status code") && !repeated.ok() { repeated } else { output })
}

/// Returns the available packages in the output of `dnf list`, from lines such as `kubeadm.x86_64  1.34.4-150500.1.1  kubernetes`.
/// Installed packages come first, even if no repository has them: dnf marks them with `@kubernetes`, dnf5 only with a heading.
fn listed(host: &Host, said: &str) -> Vec<Package> {
    let mut found = Vec::new();
    let mut is_installed = false;
    for line in said.lines() {
        let mut columns = line.split_whitespace();
        let (Some(name), Some(version), Some(from)) = (columns.next(), columns.next(), columns.next()) else {
            is_installed = line.starts_with("Installed");
            continue;
        };

        let (name, architecture) = name.rsplit_once('.').unwrap_or((name, ""));
        if !is_installed && !from.starts_with('@') && PackageFormat::Rpm.fits(host, architecture) {
            found.extend(Package::new((name, version)));
        }
    }
    found
}

/// Returns the ID of the repository of a project.
fn id(repository: &RepositoryFile) -> &str {
    repository.id().unwrap_or(repository.project.id())
}

/// Returns the option that disables the excludes of dnf.conf and of the repository file for one command. dnf 4 also has
/// `--disableexcludes=kubernetes`, but dnf5 does not (kubernetes.io: setup/production-environment/tools/kubeadm/install-kubeadm).
fn lifted(repository: Option<&RepositoryFile>) -> String {
    match repository {
        Some(repository) => format!("--setopt=disable_excludes=main,{}", id(repository)),
        // The package can be in any repository. The first word is for dnf 4, the second for dnf5.
        None => "--setopt=disable_excludes=all,*".to_string(),
    }
}

async fn versionlock(packages: &NodePackages<'_>, verb: &str, mut entries: Vec<String>) -> Result<()> {
    entries.push(NO_REPOSITORY.to_string());
    packages.change(&format!("dnf -q versionlock {verb}"), &entries).await
}

/// Returns the entries of versionlock; empty if the plugin is not installed.
async fn versionlock_list(host: &Host) -> Result<String> {
    let command = Command::read(["dnf", "-q", "versionlock", "list", NO_REPOSITORY]).as_root();
    // The first message is from dnf, the second from dnf5.
    let output = query(host, command, &["No such command", "Unknown argument"]).await?;
    Ok(if output.ok() { output.stdout } else { String::new() })
}

async fn locks(host: &Host) -> Result<Vec<VersionLock>> {
    Ok(own_locks(&versionlock_list(host).await?))
}

/// Returns the locks that kup can lift and restore. dnf5 deletes only all entries of a package together, so kup leaves a package
/// with an exclusion alone. Its lock has no effect anyway, because dnf5 allows each version that one of the entries allows.
fn own_locks(entries: &str) -> Vec<VersionLock> {
    let excluded = exclusions(entries);
    let shares_entry = |lock: &VersionLock| excluded.iter().any(|ban| ban.name == lock.entry);
    entries.lines().filter_map(VersionLock::read).filter(|lock| !shares_entry(lock)).collect()
}

/// Returns what `dnf versionlock exclude` has added: `!kubelet-0:1.34.4-1.1.*`, or with dnf5 `evr != 1.34.4-1.1` below the name.
fn exclusions(entries: &str) -> Vec<VersionBan> {
    let mut bans = Vec::new();
    let mut name = String::new();
    for line in entries.lines().map(str::trim) {
        name = VersionLock::read(line.trim_start_matches('!')).map_or(name, |lock| lock.name);
        if let Some(version) = line.strip_prefix(&format!("!{name}-")).or(line.strip_prefix("evr != ")) {
            bans.push(VersionBan {
                name: name.clone(),
                version: version.into(),
                place: "`dnf versionlock`".into(),
            });
        }
    }
    bans
}

/// An entry of versionlock that keeps a package at a version.
#[derive(Clone, Debug, PartialEq, Eq)]
struct VersionLock {
    /// The name of the package.
    name: String,
    /// The exact text of the entry.
    entry: String,
}

impl VersionLock {
    /// Parses an entry: `kubelet-0:1.34.4-150500.1.1.*` from dnf, or `Package name: kubelet` from
    /// dnf5. `!kubelet-0:1.34.4-1.1.*` is not a lock, but excludes this version.
    fn read(line: &str) -> Option<VersionLock> {
        let line = line.trim();
        if let Some(name) = line.strip_prefix("Package name: ") {
            return Some(VersionLock { name: name.to_string(), entry: name.to_string() });
        }
        let digits = |at: usize| line[at + 1..].trim_start_matches(|c: char| c.is_ascii_digit());
        let begins = |at: &usize| line[at + 1..].starts_with(|c: char| c.is_ascii_digit());
        let places = || line.match_indices('-').map(|(at, _)| at).filter(begins);
        // The version starts at the epoch. An entry that a user wrote manually may have no epoch.
        let at = places().find(|at| digits(*at).starts_with(':')).or_else(|| places().next())?;
        let name = line[..at].to_string();
        let plain =
            name.starts_with(|c: char| c.is_ascii_alphanumeric()) && !name.contains(char::is_whitespace);
        plain.then(|| VersionLock { name, entry: line.to_string() })
    }
}

#[cfg(test)]
mod tests {
    use engine::inventory::PackageManager;

    use super::*;
    use crate::testing::fixture::{self, Fixture};

    #[tokio::test]
    async fn installed_packages_and_other_architectures_are_not_available() {
        let mut cx = Fixture::default().step(&[]);
        fixture::node(&mut cx).arch = "amd64".into();
        let host = Host::of(&cx).unwrap();
        let dnf = "Installed Packages\nkubeadm.x86_64 1.33.4-1.1 @kubernetes\nAvailable Packages\nkubeadm.x86_64 1.34.4-1.1 kubernetes\n\
            kubeadm.aarch64 1.34.5-1.1 kubernetes\nkubeadm.src 1.34.5-1.1 kubernetes\n";
        assert_eq!(Package::join(&listed(&host, dnf), ' '), ["kubeadm 1.34.4-1.1"]);
        let dnf5 = "Installed packages\nkubeadm.x86_64 1.33.4-1.1 kubernetes\n\nAvailable packages\nkubeadm.x86_64 1.34.4-1.1 kubernetes\n";
        assert_eq!(Package::join(&listed(&host, dnf5), ' '), ["kubeadm 1.34.4-1.1"]);
    }

    #[test]
    fn reads_exclusions_but_no_locks() {
        let banned = |entries: &str| -> Vec<String> {
            exclusions(entries).iter().map(|ban| format!("{} {}", ban.name, ban.version)).collect()
        };
        assert_eq!(banned("kubeadm-0:1.33.4-1.1.*\n!kubelet-0:1.34.4-1.1.*\n"), ["kubelet 0:1.34.4-1.1.*"]);
        let dnf5 = "Package name: kubeadm\nevr = 1.33.4-1.1\n\nPackage name: kubelet\nevr != 1.34.4-1.1\n";
        assert_eq!(banned(dnf5), ["kubelet 1.34.4-1.1"]);
    }

    #[test]
    fn never_lifts_a_lock_together_with_an_exclusion() {
        let names = |entries: &str| Vec::from_iter(own_locks(entries).into_iter().map(|lock| lock.name));
        let dnf5 = "Package name: kubeadm\nevr != 1.34.2-1\n\nPackage name: kubectl\nevr = 1.33.4-1\n\n\
            Package name: kubelet\nevr = 1.33.4-1\n\nPackage name: kubelet\nevr != 1.34.2-1\n";
        assert_eq!(names(dnf5), ["kubectl"]);
        assert_eq!(names("kubelet-0:1.33.4-1.*\n!kubelet-0:1.34.2-1.*\n"), ["kubelet"]);
    }

    #[test]
    fn reads_locks_but_no_exclusions() {
        let name = |line: &str| VersionLock::read(line).map(|lock| lock.name);
        assert_eq!(name("kubelet-0:1.33.4-150500.1.1.*").as_deref(), Some("kubelet"));
        assert_eq!(name("kernel-core-0:5.14.0-503.el9.*").as_deref(), Some("kernel-core"));
        assert_eq!(name("kubelet-1.33*").as_deref(), Some("kubelet"));
        assert_eq!(name("java-21-openjdk-1:21.0.5.0.11-2.el9.*").as_deref(), Some("java-21-openjdk"));
        assert_eq!(name("Package name: kubelet").as_deref(), Some("kubelet"));
        assert_eq!(name("!kubelet-0:1.34.4-150500.1.1.*"), None);
        assert_eq!(name("evr = 1.33.4-150500.1.1"), None);
        assert_eq!(name("# Added by 'versionlock add' command on 2026-11-29 10:00:00"), None);
    }

    #[tokio::test]
    async fn replaces_locks_by_their_exact_entries() {
        let list = "dnf -q versionlock list --disablerepo=*";
        let delete = "dnf -q versionlock delete kubelet-0:1.33.4-150500.1.1.* --disablerepo=*";
        let query = r"rpm -q --qf %{NAME} %{VERSION}-%{RELEASE}\n kubelet";
        let add = "dnf -q versionlock add kubelet-1.34.4-150500.1.1 --disablerepo=*";
        let old = "kubelet-0:1.33.4-150500.1.1.*\n!kubelet-0:1.34.3-150500.1.1.*\ncri-tools-0:1.33.0-1.1.*\n";
        let fixture = Fixture::default().says(list, old).says(delete, "").says(add, "");
        let fixture = fixture.says(query, "kubelet 1.34.4-150500.1.1\n");
        let mut cx = fixture.step(&[]);
        fixture::node(&mut cx).packages = Some(PackageManager::Dnf);
        let host = Host::of(&cx).unwrap();
        let packages = NodePackages::of(&host).await.unwrap();
        let names = ["kubelet", "kubectl"].map(str::to_string);
        assert_eq!(packages.held(&names).await.unwrap(), ["kubelet"]);
        packages.hold(&names[..1]).await.unwrap();
        assert_eq!(fixture.sent(), format!("{list}\n{list}\n{delete}\n{query}\n{add}\n"));
    }

    #[tokio::test]
    async fn a_missing_versionlock_plugin_has_no_locks() {
        for (code, said) in [
            (1, "No such command: versionlock. Please use /usr/bin/dnf --help"),
            (2, "Unknown argument \"versionlock\" for command \"dnf5\"."),
        ] {
            let fixture = Fixture::default().ends("dnf -q versionlock list --disablerepo=*", code, "", said);
            let mut cx = fixture.step(&[]);
            fixture::node(&mut cx).packages = Some(PackageManager::Dnf);
            let host = Host::of(&cx).unwrap();
            let packages = NodePackages::of(&host).await.unwrap();
            assert_eq!(packages.held(&["kubelet".to_string()]).await, Ok(Vec::new()));
        }
    }

    #[tokio::test]
    async fn detects_dnf_from_os_release() {
        let fixture = Fixture::default()
            .says("cat /etc/machine-id /etc/os-release", "abc\nID=\"rocky\"\nID_LIKE=\"rhel centos fedora\"\n")
            .says(
                "dnf -q list --showduplicates kubeadm --setopt=disable_excludes=all,*",
                "Installed Packages\nkubeadm.x86_64  1.33.4-150500.1.1  @kubernetes\nAvailable Packages\nkubeadm.x86_64 1.34.4-150500.1.1 kubernetes\n",
            );
        let mut cx = fixture.step(&[]);
        fixture::node(&mut cx).packages = None;
        let host = Host::of(&cx).unwrap();
        let packages = NodePackages::of(&host).await.unwrap();
        let found =
            packages.resolve(&["kubeadm".into()], &"v1.34.4".parse().unwrap()).await.unwrap().unwrap();
        assert_eq!(
            packages.install(&found, InstallMode::Upgrade).await.unwrap().argv.join(" "),
            "dnf -y install kubeadm-1.34.4-150500.1.1 --setopt=disable_excludes=all,*"
        );
        assert_eq!(
            packages.install(&found, InstallMode::DownloadOnly).await.unwrap().argv.join(" "),
            "dnf -y install --downloadonly --setopt=keepcache=True --disableplugin=versionlock \
             kubeadm-1.34.4-150500.1.1 --setopt=disable_excludes=all,*"
        );
    }
}
