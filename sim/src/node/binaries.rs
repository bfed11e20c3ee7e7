//! The programs that no package installs, and the pages from which they are downloaded. The content of such a file is the
//! name of the program and its version.

use super::symptoms::mirror;
use super::{rancher, self_built, windows};
use crate::cli::{sha256, sha512};
use crate::release::Release;
use crate::world::files::lossy;
use crate::world::{Node, Packages};

/// The directory of the binaries on a Linux node.
pub(super) const BIN: &str = "/usr/local/bin";

/// Returns the content of a binary.
pub(crate) fn content(name: &str, version: &str) -> String {
    format!("{name} {version}\n")
}

/// Replaces the Kubernetes packages of a Linux node, and their repository, with binaries in [`BIN`].
pub(super) fn replace_packages<'n>(node: &mut Node, names: impl Iterator<Item = &'n str>, version: &str) {
    node.packages = Packages::empty(node.packages.manager);
    node.files.remove_files(&["/etc/apt/sources.list.d", "/etc/yum.repos.d"]);
    for name in names {
        node.files.write(&format!("{BIN}/{name}"), content(name, version), 0o755);
    }
}

/// Returns the name and version of an executable binary, found by its path or by its name in a folder.
pub(super) fn read(node: &Node, folder: &str, program: &str) -> Option<(String, String)> {
    let path = if program.contains('/') { program.to_string() } else { format!("{folder}/{program}") };
    let file = node.files.get(&path).filter(|file| node.windows || file.mode & 0o111 != 0)?;
    let text = lossy(&file.content);
    let (name, version) = text.trim_end().split_once(' ')?;
    version.starts_with('v').then(|| (name.to_string(), version.to_string()))
}

/// Returns whether a version exists, and the mirror of the node has it.
pub(super) fn is_released(node: &mut Node, version: &str) -> bool {
    Release::parse(version).is_some_and(|release| release.exists() && mirror::has(node, release.minor))
}

/// Returns the file at a URL of a release page or at a `file://` URL of this node: a binary or its checksum. Every
/// mirror and every folder has the releases, so that a rehearsal works with the addresses of a real cluster.
pub(crate) fn download(node: &mut Node, url: &str) -> Option<Vec<u8>> {
    if !node.windows && !node.has_plain_binaries() {
        return rancher::download(node, url).map(String::into_bytes);
    }
    if let Some(path) = url.strip_prefix(if node.windows { "file:///" } else { "file://" })
        && let Some(content) = node.files.read(&windows::unix_path(node, path))
    {
        return Some(content.to_vec());
    }
    let folder = if node.windows { "/bin/windows/amd64/" } else { "/bin/linux/amd64/" };
    let (start, file) = url.split_once(folder)?;
    let version = start.rsplit('/').next()?;
    let (name, bits) = file.split_once(".sha").unzip();
    let name = name.unwrap_or(file);
    let is_known = if node.windows { windows::is_program(name) } else { self_built::is_program(name) };
    let binary = (is_released(node, version) && is_known).then(|| content(name, version))?;
    match bits {
        None => Some(binary.into_bytes()),
        Some("256") => Some(sha256(binary).into_bytes()),
        Some("512") if !node.windows => Some(sha512(binary).into_bytes()),
        Some(_) => None,
    }
}

impl Node {
    /// Returns the version of a kubelet that was not installed by a package: the binary of k3s or RKE2, or a
    /// self-built one.
    pub(crate) fn binary_version(&self) -> Option<String> {
        let rancher = || rancher::version_of(self, rancher::program(self)?);
        self_built::version_of(self, "kubelet").or_else(rancher).map(|(_, version)| version)
    }
}
