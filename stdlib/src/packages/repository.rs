//! Finds and edits the file on a node that configures the package repository of a project. kup finds the repository by
//! its URL, regardless of the file name. It understands the one-line and the deb822 format of apt (sources.list(5)),
//! and the repository files of dnf (dnf.conf(5)) and zypper.

use std::collections::BTreeSet;
use std::ops::Range;

use dsl::value::Minor;
use engine::problem::Failure;
use runtime::port::Command;

use super::tool::ToolConventions;
use super::{NodePackages, PackageProject};
use crate::host::{Host, failure, try_together, words};
use crate::verb::Result;

/// The file that configures the repository of a project.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct RepositoryFile {
    pub(crate) project: PackageProject,
    /// The path of the file.
    pub(crate) path: String,
    /// The whole content of the file.
    pub(crate) content: String,
}

impl RepositoryFile {
    /// Finds the one repository whose address kup can point at another minor release. The inner error says why a node has none.
    pub(crate) async fn find(packages: &NodePackages<'_>) -> Result<Result<RepositoryFile>> {
        let name = &packages.host.name;
        let project = packages.project.name();
        let (example, page) = packages.project.setup();
        let files = files(packages).await?;
        let places = |wanted: fn(&RepositoryEntry) -> bool| -> Vec<String> {
            files.iter().flat_map(|file| file.places(wanted)).collect()
        };
        let used = places(|entry| entry.is_used && entry.is_binary);
        let off = places(|entry| !entry.is_used);

        let (problem, hint) = match files.into_iter().find(|file| !file.used().is_empty()) {
            Some(_) if used.len() > 1 => (
                format!("has {} {project} package repositories, in {}", used.len(), used.join(" and ")),
                "keep only one: kup points it to each minor version in turn".to_string(),
            ),
            Some(file) if file.address().is_some() => return Ok(Ok(file)),
            Some(file) => (
                format!("has no minor version in the repository URL in {}", file.path),
                format!("add a repository with this version, or use a URL such as {example}"),
            ),
            None if off.is_empty() => (
                format!("has no {project} package repository with a minor version in its URL"),
                format!("add a repository with this version, or use a URL such as {example}: {page}"),
            ),
            None => (
                format!("has its {project} package repository disabled, in {}", off.join(" and ")),
                "enable it; an OS upgrade may have disabled it".to_string(),
            ),
        };
        Ok(Err(Failure::last(format!("{name} {problem}")).with_hint(hint)))
    }

    /// Returns the path and the line of some entries, for messages.
    fn places(&self, wanted: fn(&RepositoryEntry) -> bool) -> Vec<String> {
        let place = |entry: RepositoryEntry| format!("{} line {}", self.path, entry.line);
        self.entries().into_iter().filter(wanted).map(place).collect()
    }

    /// Replaces the file on a node. It keeps its mode, which can protect a password.
    pub(crate) async fn write(&self, host: &Host) -> Result<()> {
        let said = host.run(Command::read(["stat", "-L", "-c", "%a", &self.path])).await?.stdout;
        let mode = u32::from_str_radix(said.trim(), 8).unwrap_or(self.mode_of_new_file());
        host.write(&self.path, &self.content, mode).await
    }

    /// Returns the mode for a new file with this content.
    pub(crate) fn mode_of_new_file(&self) -> u32 {
        if self.has_login() { 0o600 } else { 0o644 }
    }

    /// Returns whether the file may have a login: in an address, or in dnf's `password` or `proxy_password`.
    pub(crate) fn has_login(&self) -> bool {
        self.content.contains("password") || self.content.contains('@')
    }

    /// Returns the address of the key in dnf's `gpgkey` up to the minor release, if it has one.
    pub(crate) fn key_base(&self) -> Option<&str> {
        let lines = self.used().lines().filter(|line| line.contains("gpgkey"));
        lines.filter_map(|line| UrlInLine::of(self.project, line)).map(|address| address.base).next()
    }

    /// Returns the URL of the repository up to the minor release, and the minor release: `https://pkgs.k8s.io/core:/stable:` and `v1.33`.
    pub(crate) fn address(&self) -> Option<(&str, Minor)> {
        let mut lines = self.used().lines().filter(|line| !line.contains("gpgkey"));
        let address = lines.find_map(|line| UrlInLine::of(self.project, line))?;
        Some((address.base, address.minor))
    }

    /// Returns the minor releases in the URLs.
    pub(crate) fn minors(&self) -> Vec<Minor> {
        let minors = self.used().lines().filter_map(|line| Some(UrlInLine::of(self.project, line)?.minor));
        minors.collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Returns the ID of the repository for dnf and zypper.
    pub(crate) fn id(&self) -> Option<&str> {
        self.used().lines().find_map(|line| line.trim().strip_prefix('[')?.split(']').next())
    }

    /// Returns the path of the keyring of an apt source: `signed-by=` in the one-line format, or `Signed-By:` in the deb822 format.
    pub(crate) fn keyring(&self) -> Option<&str> {
        self.setting("signed-by")?.split([' ', '\t', ',']).find(|path| path.starts_with('/'))
    }

    /// Returns the value of a setting of the enabled entry.
    pub(super) fn setting(&self, name: &str) -> Option<&str> {
        let (separators, sign): (&[char], char) = match RepositoryFormat::at(&self.path) {
            RepositoryFormat::Lines => (&[' ', '\t', '[', ']'], '='),
            RepositoryFormat::Stanzas => (&['\n'], ':'),
            RepositoryFormat::Sections => (&['\n'], '='),
        };
        let mut settings = self.used().split(separators).filter_map(|part| part.split_once(sign));
        settings.find(|(key, _)| key.trim().eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
    }

    /// Returns the file with the URLs of the enabled entries changed to a minor release, and to a
    /// mirror if `base` is set. Everything else stays the same.
    pub(crate) fn pointed_at(&self, minor: Minor, base: Option<&str>) -> RepositoryFile {
        let used: Vec<Range<usize>> =
            self.entries().into_iter().filter(|entry| entry.is_used).map(|entry| entry.range).collect();
        let mut content = String::with_capacity(self.content.len() + 8);
        let mut at = 0;
        for line in self.content.split_inclusive('\n') {
            let address =
                UrlInLine::of(self.project, line).filter(|_| used.iter().any(|range| range.contains(&at)));
            content += &match address {
                Some(UrlInLine { base: old, begins, ends, .. }) => {
                    format!("{}{}/{minor}{}", &line[..begins], base.unwrap_or(old), &line[ends..])
                }
                None => line.to_string(),
            };
            at += line.len();
        }
        RepositoryFile { project: self.project, path: self.path.clone(), content }
    }

    /// Returns only the text of the enabled entry, for use in another file.
    pub(crate) fn used(&self) -> &str {
        let entry = self.entries().into_iter().find(|entry| entry.is_used && entry.is_binary);
        entry.map_or("", |entry| &self.content[entry.range])
    }

    /// Returns the entries of the file that configure the packages of the project.
    fn entries(&self) -> Vec<RepositoryEntry> {
        let form = RepositoryFormat::at(&self.path);
        let mut starts = vec![(0, 1)];
        let mut at = 0;
        let mut before = "";
        for (number, line) in self.content.split_inclusive('\n').enumerate() {
            if at > 0 && form.begins(line, before) {
                starts.push((at, number + 1));
            }
            at += line.len();
            before = line;
        }
        let ends = starts.iter().skip(1).map(|(at, _)| *at).chain([self.content.len()]);
        let entry = |((at, line), end): (&(usize, usize), usize)| {
            let text = &self.content[*at..end];
            let mut named = text
                .lines()
                .filter(|line| self.project.end_in(line).is_some() && !line.contains("gpgkey"))
                .peekable();
            named.peek()?;
            Some(RepositoryEntry {
                line: *line,
                range: *at..end,
                is_used: named.any(|line| !is_comment(line)) && !form.is_off(text),
                is_binary: form.is_binary(text),
            })
        };
        starts.iter().zip(ends).filter_map(entry).collect()
    }
}

/// An entry that configures the packages of the project: a line, a deb822 stanza or a section.
struct RepositoryEntry {
    /// The number of its first line, starting at 1.
    line: usize,
    range: Range<usize>,
    /// Whether the entry is neither commented out nor disabled.
    is_used: bool,
    /// Whether the entry has binary packages, and not source packages.
    is_binary: bool,
}

/// The format of a repository file.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RepositoryFormat {
    /// apt's one-line format.
    Lines,
    /// apt's deb822 format, with empty lines between the stanzas.
    Stanzas,
    /// The format of dnf and zypper, with a section for each repository.
    Sections,
}

impl RepositoryFormat {
    fn at(path: &str) -> RepositoryFormat {
        match path.rsplit('.').next() {
            Some("sources") => RepositoryFormat::Stanzas,
            Some("repo") => RepositoryFormat::Sections,
            _ => RepositoryFormat::Lines,
        }
    }

    /// Returns whether a line starts a new entry.
    fn begins(self, line: &str, before: &str) -> bool {
        match self {
            RepositoryFormat::Lines => true,
            RepositoryFormat::Stanzas => before.trim().is_empty(),
            RepositoryFormat::Sections => line.starts_with('['),
        }
    }

    /// Returns whether a field of the entry disables it.
    fn is_off(self, text: &str) -> bool {
        let sign = match self {
            RepositoryFormat::Lines => return false,
            RepositoryFormat::Stanzas => ':',
            RepositoryFormat::Sections => '=',
        };
        let mut fields = text.lines().filter_map(|line| line.split_once(sign));
        let field = fields.find(|(name, _)| name.trim().eq_ignore_ascii_case("enabled"));
        let value = field.map(|(_, value)| value.trim().to_ascii_lowercase());
        matches!(value.as_deref(), Some("0" | "no" | "false" | "off" | "without" | "disable"))
    }

    fn is_binary(self, text: &str) -> bool {
        match self {
            RepositoryFormat::Lines => !text.trim_start().starts_with("deb-src"),
            RepositoryFormat::Stanzas => {
                let types = text.lines().find_map(|line| line.strip_prefix("Types:"));
                types.is_none_or(|types| types.split_whitespace().any(|one| one == "deb"))
            }
            RepositoryFormat::Sections => true,
        }
    }
}

/// Reads all repository files of a package manager, in the order in which it reads them.
async fn files(packages: &NodePackages<'_>) -> Result<Vec<RepositoryFile>> {
    let ToolConventions { folder, endings, main_file, .. } = *packages.tool.conventions();
    let is_read = |name: &str| endings.iter().any(|ending| name.ends_with(ending));
    let files = read_folder(packages.host, main_file, folder, is_read).await?;
    Ok(files
        .into_iter()
        .map(|(path, content)| RepositoryFile { project: packages.project, path, content })
        .collect())
}

/// Returns the path and the content of a main file, and of some files in a directory.
pub(super) async fn read_folder(
    host: &Host,
    main_file: Option<&str>,
    folder: &str,
    is_read: impl Fn(&str) -> bool,
) -> Result<Vec<(String, String)>> {
    let command = Command::read(["ls", "-A", folder]);
    let listed = host.run(command.clone()).await?;
    if !listed.ok() && !listed.stderr.contains("No such file") {
        return Err(failure::classify(&words(&command), &listed));
    }

    let names = listed.stdout.lines().filter(|name| is_read(name) && !name.starts_with('.'));
    let paths = main_file.map(str::to_string).into_iter().chain(names.map(|name| format!("{folder}/{name}")));
    let reads = paths.map(|path| async move { Ok(host.read(&path).await?.map(|content| (path, content))) });
    Ok(try_together(reads.collect()).await?.into_iter().flatten().collect())
}

/// The URL of a repository in a line. `https://pkgs.k8s.io/core:/stable:/v1.33/deb/` has
/// the base `https://pkgs.k8s.io/core:/stable:` and the minor release `v1.33`.
struct UrlInLine<'a> {
    /// The part before the minor release, without a slash at its end.
    base: &'a str,
    minor: Minor,
    /// The position in the line where the URL starts.
    begins: usize,
    /// The position after the minor release.
    ends: usize,
}

impl<'a> UrlInLine<'a> {
    fn of(project: PackageProject, line: &'a str) -> Option<UrlInLine<'a>> {
        if is_comment(line) {
            return None;
        }
        let start = project.end_in(line)?;
        let length = line[start..].strip_prefix('/')?.find('/')? + 1;
        let minor = line[start + 1..start + length].strip_prefix('v')?.parse().ok()?;
        // A password can contain `=`, so the search begins at the scheme.
        let scheme = line[..start].rfind("://").unwrap_or(start);
        let begins = line[..scheme].rfind(|c: char| c.is_whitespace() || c == '=').map_or(0, |at| at + 1);
        Some(UrlInLine { base: &line[begins..start], minor, begins, ends: start + length })
    }
}

fn is_comment(line: &str) -> bool {
    line.trim_start().starts_with(['#', ';'])
}

#[cfg(test)]
mod tests {
    use engine::inventory::PackageManager;

    use super::*;
    use crate::testing::fixture::{self, Fixture};

    const LINE: &str = "deb [signed-by=/k.gpg] https://pkgs.k8s.io/core:/stable:/v1.33/deb/ /\n";
    const STANZA: &str =
        "Types: deb\nURIs: https://pkgs.k8s.io/core:/stable:/v1.33/deb/\nSuites: /\nSigned-By: /k.asc\n";
    const DEBIAN: &str = "deb http://mirror.example/debian bookworm main\n";
    const CRIO: &str = "deb http://x/isv:/cri-o:/stable:/v1.33/deb/ /\n";

    async fn found(files: &[(&str, &str)], manager: PackageManager) -> Result<RepositoryFile> {
        let fixture =
            files.iter().fold(Fixture::default(), |fixture, (path, content)| fixture.file(path, content));
        let mut cx = fixture.step(&[]);
        fixture::node(&mut cx).packages = Some(manager);
        let host = Host::of(&cx).unwrap();
        RepositoryFile::find(&NodePackages::of(&host).await?).await?
    }

    #[tokio::test]
    async fn finds_the_repository_by_its_address_in_each_format() {
        let debian = ("/etc/apt/sources.list", DEBIAN);
        let crio = ("/etc/apt/sources.list.d/cri-o.list", CRIO);
        for (path, content, keyring) in [
            ("/etc/apt/sources.list.d/pkgs_k8s_io.list", LINE, "/k.gpg"),
            ("/etc/apt/sources.list.d/company.sources", STANZA, "/k.asc"),
        ] {
            let found = found(&[debian, crio, (path, content)], PackageManager::Apt).await.unwrap();
            assert_eq!((found.path.as_str(), found.keyring()), (path, Some(keyring)));
            let address = found.address().map(|(base, minor)| format!("{base} {minor}"));
            assert_eq!(address.as_deref(), Some("https://pkgs.k8s.io/core:/stable: v1.33"));
            let moved = found.pointed_at("v1.34".parse().unwrap(), None);
            assert_eq!(moved.content, content.replace("v1.33", "v1.34"));
        }
        assert!(found(&[debian, crio], PackageManager::Apt).await.is_err());
        let main =
            found(&[("/etc/apt/sources.list", &(DEBIAN.to_string() + LINE))], PackageManager::Apt).await;
        assert_eq!(main.unwrap().used(), LINE);
    }

    #[tokio::test]
    async fn ignores_disabled_entries() {
        let off = "# deb https://pkgs.k8s.io/core:/stable:/v1.30/deb/ /\n";
        let source = LINE.replace("deb [", "deb-src [");
        let all = format!("{off}{LINE}{source}");
        let stanza = STANZA.replace("Types", "Enabled: no\nTypes") + "\n" + &STANZA.replace("v1.33", "v1.32");
        let list = ("/etc/apt/sources.list.d/a.list", all.as_str());
        let file = found(&[list], PackageManager::Apt).await.unwrap();
        let moved = file.pointed_at("v1.34".parse().unwrap(), None).content;
        assert_eq!(moved, format!("{off}{}", (LINE.to_string() + &source).replace("v1.33", "v1.34")));
        let file = found(&[("/etc/apt/sources.list.d/a.sources", &stanza)], PackageManager::Apt).await;
        let file = file.unwrap();
        assert_eq!(file.minors(), ["v1.32".parse().unwrap()]);
        assert_eq!(file.pointed_at("v1.34".parse().unwrap(), None).content, stanza.replace("v1.32", "v1.34"));
        let failure =
            found(&[("/etc/apt/sources.list.d/a.list", off)], PackageManager::Apt).await.unwrap_err();
        assert_eq!(
            failure.message,
            "n1 has its Kubernetes package repository disabled, in /etc/apt/sources.list.d/a.list line 1"
        );
    }

    #[tokio::test]
    async fn reports_two_repositories() {
        let two = [
            ("/etc/apt/sources.list.d/k8s.list", LINE),
            ("/etc/apt/sources.list.d/kubernetes.sources", STANZA),
        ];
        let failure = found(&two, PackageManager::Apt).await.unwrap_err();
        assert_eq!(
            failure.message,
            "n1 has 2 Kubernetes package repositories, in /etc/apt/sources.list.d/k8s.list line 1 and \
             /etc/apt/sources.list.d/kubernetes.sources line 1"
        );
        let twice = LINE.to_string() + "\n" + LINE;
        let failure =
            found(&[("/etc/apt/sources.list.d/k8s.list", &twice)], PackageManager::Apt).await.unwrap_err();
        assert!(
            failure.message.ends_with("k8s.list line 1 and /etc/apt/sources.list.d/k8s.list line 3"),
            "{failure:?}"
        );
    }

    #[tokio::test]
    async fn reads_the_ids_of_dnf_sections() {
        let crio = "[cri-o]\nbaseurl=https://x/isv:/cri-o:/stable:/v1.33/rpm/\n";
        let off = "[k8s-old]\nbaseurl=https://pkgs.k8s.io/core:/stable:/v1.30/rpm/\nenabled = 0\n";
        let on = "[k8s]\nbaseurl=https://pkgs.k8s.io/core:/stable:/v1.33/rpm/\ngpgkey=https://pkgs.k8s.io/core:/stable:/v1.33/rpm/repodata/repomd.xml.key\nexclude=kubelet\n";
        let text = format!("{crio}{off}{on}");
        let file = found(&[("/etc/yum.repos.d/company.repo", &text)], PackageManager::Dnf).await;
        let file = file.unwrap();
        assert_eq!((file.id(), file.used()), (Some("k8s"), on));
        let moved = file.pointed_at("v1.34".parse().unwrap(), Some("http://mirror/core/stable"));
        let new = on.replace("https://pkgs.k8s.io/core:/stable:/v1.33", "http://mirror/core/stable/v1.34");
        assert_eq!(moved.content, format!("{crio}{off}{new}"));
    }
}
