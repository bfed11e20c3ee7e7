//! Runs the script that installs containerd from the archive of a release, with a real shell, curl and tar.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output};

use super::program;
use crate::support::tool;

const SCRIPT: &str = include_str!("../../stdlib/src/container_runtime/archive.sh");

fn sh(folder: &Path, script: &str, args: &[&str]) -> Output {
    Command::new("sh").args(["-c", script, "kup-archive"]).args(args).current_dir(folder).output().unwrap()
}

fn put_programs(folder: &Path, names: &[&str], content: &str) {
    fs::create_dir_all(folder).unwrap();
    for name in names {
        fs::write(folder.join(name), content).unwrap();
        fs::set_permissions(folder.join(name), fs::Permissions::from_mode(0o755)).unwrap();
    }
}

#[test]
fn an_archive_with_the_right_hash_replaces_the_programs_and_the_old_ones_return() {
    if program("curl").is_none() {
        return tool::missing("curl");
    }
    let root = tempfile::tempdir().unwrap();
    let root = root.path();
    put_programs(&root.join("release/bin"), &["containerd", "ctr", "containerd-stress"], "new");
    put_programs(&root.join("bin"), &["containerd", "ctr", "runc"], "old");
    let pack = "tar -czf a.tar.gz -C release bin && sha256sum a.tar.gz > right && echo 00 > wrong";
    assert!(sh(root, pack, &[]).status.success());

    let address = |name: &str| format!("file://{}/{name}", root.display());
    let fetch =
        |hash: &str| sh(root, SCRIPT, &["fetch", "bin/.kup/new", &address("a.tar.gz"), &address(hash)]);
    let refused = fetch("wrong");
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains("is not the file of its release"),
        "{refused:?}"
    );
    assert_eq!(fs::read_dir(root.join("bin/.kup")).unwrap().count(), 0);
    assert!(fetch("right").status.success());

    let contents =
        || ["containerd", "ctr", "runc"].map(|name| fs::read_to_string(root.join("bin").join(name)).unwrap());
    // A second attempt must not keep the new programs as the old ones.
    for _ in 0..2 {
        assert!(
            sh(root, SCRIPT, &["put", "bin/.kup/new", "bin", "containerd", "bin/.kup/old"]).status.success()
        );
        assert_eq!(contents(), ["new", "new", "old"]);
    }
    assert!(sh(root, SCRIPT, &["put", "bin/.kup/old", "bin", "containerd", ""]).status.success());
    assert_eq!(contents(), ["old", "old", "old"]);
}
