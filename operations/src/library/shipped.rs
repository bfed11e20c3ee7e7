//! The playbooks that are included in the binary. `std/NAME` selects one wherever a playbook is expected.

use std::path::Path;

use stdlib::playbook_id::PlaybookId;

use crate::{Error, Result, library};

/// The prefix of shipped playbooks. Modules have the same prefix.
const STD: &str = "std/";

/// The playbooks with their names. `operations/playbooks` is a link, so that `cargo package` copies them into this crate.
const PLAYBOOKS: &[(&str, &str)] = &[
    ("aks", include_str!("../../playbooks/aks.kup")),
    ("binaries", include_str!("../../playbooks/binaries.kup")),
    ("certs-renew", include_str!("../../playbooks/certs-renew.kup")),
    ("cgroups-v2", include_str!("../../playbooks/cgroups-v2.kup")),
    ("cilium", include_str!("../../playbooks/cilium.kup")),
    ("containerd", include_str!("../../playbooks/containerd.kup")),
    ("eks", include_str!("../../playbooks/eks.kup")),
    ("encryption-key", include_str!("../../playbooks/encryption-key.kup")),
    ("etcd-backup", include_str!("../../playbooks/etcd-backup.kup")),
    ("etcd-defrag", include_str!("../../playbooks/etcd-defrag.kup")),
    ("etcd-move-leader", include_str!("../../playbooks/etcd-move-leader.kup")),
    ("etcd-restore", include_str!("../../playbooks/etcd-restore.kup")),
    ("etcd-servers", include_str!("../../playbooks/etcd-servers.kup")),
    ("gke", include_str!("../../playbooks/gke.kup")),
    ("k3s", include_str!("../../playbooks/k3s.kup")),
    ("kubeadm-and-os", include_str!("../../playbooks/kubeadm-and-os.kup")),
    ("kubeadm-config", include_str!("../../playbooks/kubeadm-config.kup")),
    ("kubeadm-hops", include_str!("../../playbooks/kubeadm-hops.kup")),
    ("kubeadm-minor", include_str!("../../playbooks/kubeadm-minor.kup")),
    ("kubeadm-patch", include_str!("../../playbooks/kubeadm-patch.kup")),
    ("node-maintenance", include_str!("../../playbooks/node-maintenance.kup")),
    ("node-reboot", include_str!("../../playbooks/node-reboot.kup")),
    ("node-replace", include_str!("../../playbooks/node-replace.kup")),
    ("os-patch", include_str!("../../playbooks/os-patch.kup")),
    ("preflight", include_str!("../../playbooks/preflight.kup")),
    ("release", include_str!("../../playbooks/release.kup")),
    ("rke2", include_str!("../../playbooks/rke2.kup")),
    ("rollback-control-plane", include_str!("../../playbooks/rollback-control-plane.kup")),
    ("rollback-worker", include_str!("../../playbooks/rollback-worker.kup")),
    ("validate", include_str!("../../playbooks/validate.kup")),
    ("windows-workers", include_str!("../../playbooks/windows-workers.kup")),
    ("workers-only", include_str!("../../playbooks/workers-only.kup")),
];

/// The extensions with their names.
const EXTENSIONS: &[(&str, &str)] = &[
    ("ceph", include_str!("../../playbooks/extensions/ceph.kup")),
    ("chat", include_str!("../../playbooks/extensions/chat.kup")),
    ("load-balancer", include_str!("../../playbooks/extensions/load-balancer.kup")),
    ("smoke-test", include_str!("../../playbooks/extensions/smoke-test.kup")),
];

/// The tests of the playbooks. They show on which cluster and with which values a copy of a playbook can run.
/// Those of `cilium` need other files, and `rollback-window` has no further playbook.
const TESTS: &str = concat!(
    include_str!("../../playbooks/tests/containerd.kup"),
    include_str!("../../playbooks/tests/encryption-key.kup"),
    include_str!("../../playbooks/tests/k3s-and-rke2.kup"),
    include_str!("../../playbooks/tests/kubeadm-and-os.kup"),
    include_str!("../../playbooks/tests/kubeadm-hops.kup"),
    include_str!("../../playbooks/tests/kubeadm-minor.kup"),
    include_str!("../../playbooks/tests/maintenance.kup"),
    include_str!("../../playbooks/tests/managed.kup"),
    include_str!("../../playbooks/tests/preflight.kup"),
    include_str!("../../playbooks/tests/windows-workers.kup"),
);

/// A shipped playbook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShippedPlaybook {
    /// The name without `std/`.
    pub name: &'static str,
    /// The source text.
    pub text: &'static str,
}

impl ShippedPlaybook {
    /// Returns the path. It ends with `.kup`, because a module can have the same name.
    pub fn path(&self) -> String {
        format!("{STD}{}.kup", self.name)
    }

    /// Returns whether a text is a copy of the playbook: it still has its first line or its ID.
    pub(crate) fn is_copied_to(&self, text: &str) -> bool {
        id_in(text) == Some(PlaybookId::BuiltIn(self.name))
            || self.text.lines().next().is_some_and(|line| text.contains(line))
    }

    /// Returns the lines with the cluster, the answers and the parameters of a test that succeeds and needs no other file.
    pub(crate) fn test_setup(&self) -> Option<String> {
        let name = self.name;
        let headers = [format!("  playbook {STD}{name}\n"), format!("  playbook ../{name}.kup\n")];
        let fits = |test: &&str| {
            headers.iter().any(|header| test.contains(header))
                && test.contains("expect done")
                && !test.contains("sim(\"")
        };
        let lines = TESTS.split("\n}\n").find(fits)?.lines();
        let setup = lines.filter(|line| {
            // A long setting continues on the next line.
            ["  on ", "  answer ", "  approve ", "  set", "      "]
                .iter()
                .any(|start| line.starts_with(start))
        });
        Some(setup.collect::<Vec<_>>().join("\n"))
    }
}

/// Returns all playbooks, sorted by name.
pub fn all() -> impl Iterator<Item = ShippedPlaybook> {
    PLAYBOOKS.iter().map(|(name, text)| ShippedPlaybook { name, text })
}

/// Returns all extensions, sorted by name.
pub fn extensions() -> impl Iterator<Item = ShippedPlaybook> {
    EXTENSIONS.iter().map(|(name, text)| ShippedPlaybook { name, text })
}

/// Returns the extension with a path such as `std/ceph`.
pub(crate) fn extension(path: &str) -> Option<ShippedPlaybook> {
    extensions().find(|extension| path.strip_prefix(STD) == Some(extension.name))
}

/// Returns the text of a shipped module or extension, such as `std/node`, or of a playbook with the path `std/NAME.kup`.
pub fn text(path: &str) -> Option<&'static str> {
    let module = library::module(path).or_else(|| Some(extension(path)?.text));
    module.or_else(|| all().find(|playbook| playbook.path() == path).map(|playbook| playbook.text))
}

/// Returns whether a path has the form `std/NAME`, which refers to a shipped playbook. A file would end with
/// `.kup`.
pub(crate) fn is_named(path: &Path) -> bool {
    path.to_str().is_some_and(|path| path.starts_with(STD) && !path.ends_with(".kup"))
}

/// Returns the shipped playbook for a path of the form `std/NAME`. For any other path, returns `None`.
pub fn find(path: &Path) -> Option<Result<ShippedPlaybook>> {
    let wanted = path.to_str().filter(|_| is_named(path))?.strip_prefix(STD)?;
    let known = all().find(|playbook| playbook.name == wanted);
    Some(known.ok_or_else(|| {
        if extensions().any(|extension| extension.name == wanted) {
            let hint = format!("add it to a playbook: `--with {STD}{wanted}`");
            return Error::usage(format!("`{STD}{wanted}` is an extension, not a playbook")).hint(hint);
        }
        let hint = match dsl::nearest(wanted, all().map(|playbook| playbook.name)) {
            Some(name) => format!("did you mean `{STD}{name}`?"),
            None => {
                "list them with `kup doc playbooks`; your own playbook files must end in `.kup`".to_string()
            }
        };
        Error::usage(format!("unknown built-in playbook `{STD}{wanted}`")).hint(hint)
    }))
}

/// Returns the built-in playbook that a path selects: `std/NAME`, or an unedited copy.
pub(crate) fn at(path: &Path) -> Option<ShippedPlaybook> {
    if let Some(named) = find(path) {
        return named.ok();
    }
    // A pipe cannot be read twice.
    if !path.is_file() {
        return None;
    }
    let text = std::fs::read_to_string(path).ok()?;
    all().find(|playbook| playbook.text == text)
}

fn id_in(text: &str) -> Option<PlaybookId<'_>> {
    let rest = text.lines().find_map(|line| line.strip_prefix("playbook \""))?;
    Some(PlaybookId::of(rest.split_once('"')?.0))
}

/// Returns the status from the header of a playbook, which is a line such as
/// `# Status: experimental. Tried on ...`.
pub fn status(text: &str) -> Option<&str> {
    let mut head = text.lines().take_while(|line| line.starts_with('#'));
    head.find_map(|line| line.strip_prefix("# Status: "))
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn playbooks_without_proof_on_a_real_cluster_are_experimental() {
        let experimental =
            all().filter(|playbook| status(playbook.text).is_some_and(|s| s.starts_with("experimental. ")));
        let names: Vec<&str> = experimental.map(|playbook| playbook.name).collect();
        let expected = ["aks", "cilium", "eks", "gke", "k3s", "rke2", "windows-workers"];
        assert_eq!(names, expected);
    }

    #[test]
    fn the_table_of_playbooks_is_the_folder() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/playbooks");
        let mut files: Vec<String> = std::fs::read_dir(folder)
            .unwrap()
            .map(|file| file.unwrap().file_name().into_string().unwrap())
            .filter_map(|name| Some(name.strip_suffix(".kup")?.to_string()))
            .collect();
        files.sort();
        assert_eq!(all().map(|playbook| playbook.name).collect::<Vec<_>>(), files);
    }

    #[test]
    fn every_playbook_says_in_its_head_what_it_does_needs_and_changes_how_it_is_taken_back_and_how_to_run_it()
    {
        for playbook in all() {
            let head: Vec<&str> = playbook.text.lines().take_while(|line| line.starts_with('#')).collect();
            assert!(head[0].ends_with('.'), "{}", playbook.name);
            assert!(head.iter().any(|line| line.starts_with("#   kup run ")), "{}", playbook.name);
            let words: Vec<&str> =
                head.iter().flat_map(|line| line.split([' ', '`', ';', ':', ',', '.'])).collect();
            for part in
                [&["Needs"][..], &["Changes", "changes"], &["back", "rollback", "undo", "undone", "undoes"]]
            {
                assert!(words.iter().any(|word| part.contains(word)), "{}: {part:?}", playbook.name);
            }
        }
    }
}
