//! The script that installs containerd from the archive of a release, with curl and tar.

use super::{script, shells};
use crate::support::tool;

#[test]
fn an_archive_with_the_right_hash_replaces_the_programs_and_the_old_ones_return() {
    if !tool::has(&["curl"]) {
        return;
    }
    let code = script("stdlib/src/container_runtime/archive.sh");
    for sh in shells() {
        for name in ["containerd", "ctr", "containerd-stress"] {
            sh.put_program(&format!("release/bin/{name}"), "new");
        }
        for name in ["containerd", "ctr", "runc"] {
            sh.put_program(&format!("bin/{name}"), "old");
        }
        sh.ask("tar -czf a.tar.gz -C release bin && sha256sum a.tar.gz > right && echo 00 > wrong", &[]);

        let address = |name: &str| format!("file://{}", sh.path(name).display());
        let fetch =
            |hash: &str| sh.run(&code, &["fetch", "bin/.kup/new", &address("a.tar.gz"), &address(hash)]);
        for (hash, cause) in [("wrong", "checksum mismatch"), ("missing", "curl: ")] {
            let refused = fetch(hash);
            assert!(refused.code != 0 && refused.stderr.contains(cause));
            assert_eq!(sh.ask("ls -A bin/.kup", &[]), "");
        }
        assert_eq!(fetch("right").code, 0);

        let contents = || ["containerd", "ctr", "runc"].map(|name| sh.text(&format!("bin/{name}")));
        // A second attempt must not keep the new programs as the old ones.
        for _ in 0..2 {
            sh.ask(&code, &["put", "bin/.kup/new", "bin", "containerd", "bin/.kup/old"]);
            assert_eq!(contents(), ["new", "new", "old"]);
        }
        sh.ask(&code, &["put", "bin/.kup/old", "bin", "containerd", ""]);
        assert_eq!(contents(), ["old", "old", "old"]);
    }
}

#[test]
fn a_mirror_offers_the_releases_that_have_a_hash() {
    if !tool::has(&["curl"]) {
        return;
    }
    let code = script("stdlib/src/container_runtime/archive.sh");
    for sh in shells() {
        for patch in [7, 9, 30] {
            sh.put(&format!("2.3.{patch}"), format!("{} containerd.tar.gz\n", "0a".repeat(32)));
        }
        sh.put("2.3.10", "<html>Please log in</html>");

        let all: Vec<String> =
            (0..40).map(|patch| format!("file://{}", sh.path(&format!("2.3.{patch}")).display())).collect();
        let args: Vec<&str> = ["offered", ""].into_iter().chain(all.iter().map(String::as_str)).collect();
        assert_eq!(sh.ask(&code, &args), format!("{}\n{}\n", all[7], all[9]));
        assert_ne!(sh.run(&code, &["offered", "", "unknown://mirror"]).code, 0);
    }
}
