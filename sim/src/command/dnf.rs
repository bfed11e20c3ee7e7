//! `dnf` and `rpm`.

use indoc::{formatdoc, indoc};
use runtime::port::Output;

use super::installation::{self, PackageChange, hold_lock, locks};
use super::{containerd, system_upgrade};
use crate::cli::{ToolArgs, ToolResult, exit, failure, lines, matches_pattern, success, unsupported};
use crate::node::keyring::{self, IMPORTED, OWNER};
use crate::node::process::{Killed, Process};
use crate::node::symptoms::mirror;
use crate::release::Release;
use crate::shape::PackageManager;
use crate::world::packages::NAMES;
use crate::world::{FaultKind, Node, Packages, Repository};

const EXCLUDED: &str = "All matches were filtered out by exclude filtering";

pub(super) const NOTHING_TO_DO: &str = "Dependencies resolved.\nNothing to do.\nComplete!\n";

const EXPIRED_KEY: &str = indoc! {"
      1. Certificate 234654DA9A296436 invalid: certificate is not alive
          because: The primary key is not live
    Error: GPG check FAILED
"};

const DOWNLOADED: &str = indoc! {"
    Dependencies resolved.
    Complete!
    The downloaded packages were saved in cache until the next successful transaction.
"};

/// Runs `rpm -q --qf FORMAT NAMES`, and `rpm -qf FILE`. rpm prints its errors on standard output.
pub(super) fn rpm(node: &mut Node, args: &[&str]) -> Output {
    if let Some(output) = keys(node, args) {
        return output;
    }
    // Simulated packages have only binaries.
    if let ["-V", ..] = args {
        return success("");
    }
    if let ["-qf", path] = args {
        let no_owner = exit(1, format!("file {path} is not owned by any package\n"), "");
        return node.owner(path).map_or(no_owner, |package| success(format!("{package}\n")));
    }
    let args = ToolArgs::parse(args, &["--qf", "--queryformat"]);
    let format = args.value(&["--qf", "--queryformat"]).unwrap_or("%{NAME}-%{VERSION}-%{RELEASE}.x86_64\n");
    let mut output = Output::default();
    let words = if args.has(&["-a"]) { node.packages.names() } else { args.words };
    for word in words {
        let known = node.packages.version(word).map(Release::rpm);
        let Some((name, version)) = known.as_deref().map(|rpm| (word, rpm)).or(node.packages.other(word))
        else {
            output.code += 1;
            output.stdout += &format!("package {word} is not installed\n");
            continue;
        };
        let (version, release) = version.split_once('-').unwrap_or((version, "1"));
        let line = format.replace("\\n", "\n").replace("%{NAME}", name);
        output.stdout += &line.replace("%{VERSION}", version).replace("%{RELEASE}", release);
    }
    output
}

/// Runs the commands of rpm for signing keys. Returns `None` for others.
fn keys(node: &mut Node, args: &[&str]) -> Option<Output> {
    const PACKAGE: &str = "gpg-pubkey-9a296436-6307a177";
    match (args, node.files.text(IMPORTED)) {
        // This version refuses an expired key.
        (["--version"], _) => return Some(success("RPM version 4.19.1.1\n")),
        (["-q", "gpg-pubkey", "--qf", _], Some(key)) => {
            return Some(success(format!("\n{PACKAGE} {OWNER} public key\n{key}")));
        }
        (["--erase", .., PACKAGE], Some(_)) => node.files.remove_files(&[IMPORTED]),
        // rpm keeps a key that it has, even if the new copy expires later.
        (["--import", _], Some(_)) => {}
        (["--import", path], None) => {
            let key = node.files.text(path)?;
            node.files.write(IMPORTED, key, 0o644);
        }
        _ => return None,
    }
    Some(success(""))
}

/// Runs `needs-restarting -r` from dnf-utils.
pub(super) fn needs_restarting(node: &Node, args: &[&str]) -> Output {
    match args {
        ["-r"] if node.needs_reboot => reboot_required(),
        ["-r"] => no_reboot(),
        _ => unsupported("needs-restarting", args),
    }
}

/// Runs `dnf`.
pub(super) async fn dnf(process: &Process, all: &[&str]) -> ToolResult {
    let args = ToolArgs::parse(all, &[]);
    let uses_mirror =
        matches!(args.words[..], ["makecache" | "list" | "install" | "reinstall" | "downgrade", ..]);
    let refusal = uses_mirror.then(|| process.world(|w| mirror::refusal(w, &process.node))).flatten();
    let dnf = Dnf { process, args: &args, refusal: refusal.map(|(status, _)| status) };
    match args.words.as_slice() {
        ["makecache"] => dnf.make_cache().await,
        ["list", names @ ..] => dnf.list(names).await,
        ["repoquery", ..] if args.has(&["--upgrades"]) => {
            process.busy(600, 1500).await?;
            Ok(process.on(|n| {
                success(system_upgrade::preview_dnf(n, all.iter().any(|arg| arg.contains("%{version}"))))
            }))
        }
        ["upgrade"] => {
            let text = dnf.wait_for_lock().await?;
            system_upgrade::wait_for_upgrade(process).await?;
            Ok(success(text + &process.on(|n| system_upgrade::upgrade_dnf(n, &args.list(&["--exclude"])))))
        }
        ["versionlock", verb, specs @ ..] => {
            process.busy(400, 1200).await?;
            process.on(|n| versionlock(n, verb, specs)).map(success).ok_or_else(|| unsupported("dnf", all))
        }
        [verb @ ("install" | "upgrade" | "downgrade" | "remove"), others @ ..]
            if process.is_user && Packages::are_others(others) =>
        {
            dnf.wait_for_lock().await?;
            hold_lock(process, process.random_time(3000, 6000)).await?;
            process.on(|n| match *verb {
                "remove" => n.packages.remove_others(others),
                _ => drop(n.packages.install_others(others)),
            });
            Ok(success("Complete!\n"))
        }
        ["install" | "reinstall" | "downgrade", wanted @ ..] => dnf.install(wanted).await,
        _ => Err(unsupported("dnf", all)),
    }
}

/// Runs `dnf versionlock list|add|delete` from dnf-plugins-core. Returns `None` for other verbs.
fn versionlock(node: &mut Node, verb: &str, specs: &[&str]) -> Option<String> {
    let before = node.packages.clone();
    Some(match verb {
        "list" => lines(before.locked.iter().map(lock_entry)),
        "add" => lines(specs.iter().map(|spec| add_lock(&before, &mut node.packages, spec))),
        "delete" => {
            let is_named = |name: &String, release: &mut Release| {
                specs.contains(&name.as_str()) || specs.contains(&lock_entry((name, release)).as_str())
            };
            let deleted = node.packages.locked.extract_if(.., is_named);
            let text = lines(
                deleted.map(|(name, at)| format!("Deleting versionlock for: {}", lock_entry((&name, &at)))),
            );
            if node.fault_occurs(FaultKind::HeldPackage) {
                node.packages = before;
            }
            text
        }
        _ => return None,
    })
}

/// Locks an installed package, and returns the message. dnf compares with the locks from `before` the command.
fn add_lock(before: &Packages, packages: &mut Packages, spec: &str) -> String {
    let is_named = |(name, at): &(&String, &Release)| spec == *name || spec == format!("{name}-{}", at.rpm());
    let Some((name, release)) = before.installed.iter().find(is_named) else {
        return format!("No package found for: {spec}");
    };
    // A name without a version counts as already locked, whatever the locked version is.
    if let Some(at) = before.locked.get(name).filter(|at| spec == name || *at == release) {
        return format!("Package already locked in equivalent form: {}", lock_entry((name, at)));
    }
    packages.locked.insert(name.clone(), *release);
    format!("Adding versionlock on: {}", lock_entry((name, release)))
}

fn lock_entry((name, release): (&String, &Release)) -> String {
    format!("{name}-0:{}.*", release.rpm())
}

/// A running `dnf` command.
struct Dnf<'a> {
    process: &'a Process,
    args: &'a ToolArgs<'a>,
    /// The status with which the mirror refuses all requests.
    refusal: Option<u16>,
}

impl Dnf<'_> {
    /// Returns the repository in the files of the node.
    fn configured(&self) -> Option<Repository> {
        self.process.on(|node| Repository::of(PackageManager::Dnf, &node.files))
    }

    /// Returns whether packages that the repository's file excludes can be installed.
    fn ignores_excludes(&self) -> bool {
        let ids =
            self.args.value(&["--disableexcludes"]).or(self.args.setting(&["--setopt"], "disable_excludes"));
        let own = self.configured().map(|repository| repository.id);
        ids.is_some_and(|ids| ids.split(',').any(|id| id == "all" || own.as_deref() == Some(id)))
    }

    /// Reads the index of the configured repository, or of another one for this call only.
    fn refresh(&self) -> Result<Vec<Release>, Output> {
        let moved = self.args.values(&["--setopt"]).filter_map(|value| value.split_once(".baseurl=")).last();
        let other = moved.map(|(_, url)| url);
        let repository = other.map_or_else(|| self.configured(), Repository::at);
        let Some(repository) = repository else { return Ok(Vec::new()) };
        let releases = repository.releases();
        let Repository { url, minor, .. } = repository;
        let is_missing = !self.process.on(|node| mirror::has(node, minor));
        if let Some(status) = self.refusal.or(is_missing.then_some(404)) {
            return Err(no_metadata("kubernetes", status, &url, self.args.has(&["-q"])));
        }
        if other.is_none() {
            self.process.on(|node| node.packages.index = Some(minor));
        }
        Ok(releases)
    }

    async fn make_cache(&self) -> ToolResult {
        self.process.busy(900, 2500).await?;
        let is_unknown = |id: &&str| self.configured().is_none_or(|own| own.id != *id);
        match self.args.value(&["--enablerepo"]).filter(is_unknown) {
            Some(id) => Err(failure(1, format!("Error: Unknown repo: '{id}'\n"))),
            None => self.refresh().map(|_| success("")),
        }
    }

    async fn list(&self, names: &[&str]) -> ToolResult {
        self.process.busy(600, 1500).await?;
        let offered = self.refresh()?;
        let mut installed = String::new();
        let mut available = String::new();
        for name in names {
            let package = format!("{name}.x86_64");
            let line = |release: Release, from: &str| format!("{package:<24} {:<24} {from}\n", release.rpm());
            installed.extend(self.process.on(|n| n.packages.version(name)).map(|r| line(r, "@kubernetes")));
            if self.ignores_excludes() && NAMES.contains(name) {
                available.extend(offered.iter().rev().map(|release| line(*release, "kubernetes")));
            }
            available.extend(
                containerd::offered(name, &offered)
                    .iter()
                    .map(|version| format!("{package} {version} docker\n")),
            );
        }
        let part =
            |title: &str, lines: String| if lines.is_empty() { lines } else { format!("{title}\n{lines}") };
        let text = part("Installed Packages", installed) + &part("Available Packages", available);
        if text.is_empty() {
            Err(failure(1, "Error: No matching Packages to list\n"))
        } else {
            Ok(success(text))
        }
    }

    /// Waits until no other process installs packages. Returns the messages about the wait.
    async fn wait_for_lock(&self) -> Result<String, Killed> {
        let mut text = String::new();
        while let Some(wait) = locks(self.process).map(|lock| lock.left).max() {
            text += "Waiting for process with pid 4242 to finish.\n";
            self.process.sleep(wait).await?;
        }
        Ok(text)
    }

    /// Finds a requested package, or returns the reason why it is not available.
    fn resolve(&self, offered: &[Release], word: &str) -> Result<PackageChange, Output> {
        let unable = |why: &str| {
            failure(1, format!("{why} for argument: {word}\nError: Unable to find a match: {word}\n"))
        };
        let (name, pattern) = word.split_once('-').unwrap_or((word, ""));
        let name = NAMES.into_iter().find(|known| *known == name).ok_or_else(|| unable("No match"))?;
        if !self.ignores_excludes() {
            return Err(unable(EXCLUDED));
        }
        let from = self.process.on(|n| n.packages.version(name));
        let lock = self.process.on(|n| n.packages.locked.get(name).copied());
        let lock = lock.filter(|_| !self.args.values(&["--disableplugin"]).any(|name| name == "versionlock"));
        // `1.34.4-*`, `1.34.4-150500.1.1` and `1.34.4` all match a version.
        let is_named = |r: &Release| {
            pattern.is_empty()
                || matches_pattern(pattern, &r.rpm())
                || matches_pattern(pattern, &r.to_string())
        };
        let to = offered.iter().copied().filter(|r| lock.is_none_or(|lock| lock == *r)).find(is_named);
        let to = to.ok_or_else(|| unable(if lock.is_some() { EXCLUDED } else { "No match" }))?;
        Ok(PackageChange { name, from, to })
    }

    async fn install(&self, wanted: &[&str]) -> ToolResult {
        let process = self.process;
        let text = self.wait_for_lock().await?;
        let all = self
            .refresh()
            .and_then(|offered| wanted.iter().map(|word| self.resolve(&offered, word)).collect());
        let mut changes: Vec<PackageChange> =
            all.map_err(|error| Output { stdout: text.clone(), ..error })?;
        changes.retain(|change| change.is_needed() || self.args.words.first() == Some(&"reinstall"));
        if changes.is_empty() {
            return Ok(success(text + NOTHING_TO_DO));
        }
        installation::download(process, &changes).await?;
        if process.on(|node| keyring::has_imported_expired_key(&node.files)) {
            return Err(failure(1, EXPIRED_KEY));
        }
        if self.args.has(&["--downloadonly"]) {
            return Ok(success(text + DOWNLOADED));
        }
        installation::install(process, &changes, process.random_time(3000, 6000)).await?;
        let mut packages = String::new();
        for change @ PackageChange { name, to, .. } in &changes {
            let verb = if change.is_downgrade() { "Downgraded" } else { "Upgraded" };
            packages += &format!("{verb}:\n  {name}-{}.x86_64\n", to.rpm());
            // dnf deletes the downloaded package after the installation.
            process.on(|node| node.files.remove(&node.packages.cached(name, *to)));
        }
        Ok(success(text + &transaction_report(&packages)))
    }
}

fn reboot_required() -> Output {
    let stdout = indoc! {"
        Core libraries or services have been updated since boot-up:
          * kernel

        Reboot is required to fully utilize these updates.
        More information: https://access.redhat.com/solutions/27943
    "};
    exit(1, stdout, "")
}

fn no_reboot() -> Output {
    success(indoc! {"
        No core libraries or services have been updated since boot-up.
        Reboot should not be necessary.
    "})
}

fn no_metadata(id: &str, status: u16, url: &str, is_quiet: bool) -> Output {
    let cause = formatdoc! {"
        Errors during downloading metadata for repository '{id}':
          - Status code: {status} for {url}/repodata/repomd.xml (IP: 10.77.0.4)
    "};
    let error = formatdoc! {"
        Error: Failed to download metadata for repo '{id}': Cannot download repomd.xml: Cannot download repodata/repomd.xml: All mirrors were tried
    "};
    failure(1, if is_quiet { error } else { cause + &error })
}

pub(super) fn transaction_report(packages: &str) -> String {
    formatdoc! {"
        Dependencies resolved.
        Running transaction
        {packages}
        Complete!
    "}
}

pub(super) fn not_root() -> Output {
    let stderr = "Error: This command has to be run with superuser privileges (under the root user on \
        most systems).\n";
    failure(1, stderr)
}
