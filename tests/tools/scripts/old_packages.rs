//! The scripts for packages, with the real dpkg and the real rpm. Their databases are in the folder of the test.

use super::{Shell, script, shells};
use crate::support::tool;
use crate::tools::dnf::build_rpms;

const SCRIPT: &str = "stdlib/src/packages/keep.sh";

/// Installs its argument. The paths of the package begin with the folder of the test.
const INSTALL: &str = "PATH=$PATH:/usr/sbin:/sbin DPKG_ADMINDIR=$PWD/db dpkg --force-not-root --force-confdef --force-confold --log=log -i \"$1\"";

fn build_deb(sh: &Shell, version: &str) {
    let root = format!("{version}{}/node", sh.folder.path().display());
    let control = format!(
        "Package: tool\nVersion: {version}\nArchitecture: all\nMaintainer: a\nDescription: b\n more\n"
    );
    let file = |name: &str| sh.path(&format!("node/{name}")).display().to_string();

    sh.put(&format!("{version}/DEBIAN/control"), control);
    sh.put(
        &format!("{version}/DEBIAN/conffiles"),
        ["edited", "usual", "deleted"].map(|name| file(name) + "\n").concat(),
    );
    sh.put_program(
        &format!("{version}/DEBIAN/postinst"),
        &format!("#!/bin/sh\necho {version} > {}\n", file("started")),
    );
    sh.put_program(&format!("{root}/a program"), version);
    sh.put(&format!("{root}/edited"), format!("default of {version}"));
    sh.put(&format!("{root}/usual"), version);
    sh.put(&format!("{root}/deleted"), version);
    sh.ask("ln -s 'a program' \"$2/link\" && dpkg-deb --build \"$1\" \"$1.deb\"", &[version, &root]);
}

#[test]
fn a_deb_that_is_packed_again_goes_back_and_an_edited_file_survives_the_next_upgrade() {
    if !tool::has(&["dpkg-deb"]) {
        return;
    }
    let code = format!("export DPKG_ADMINDIR=$PWD/db\n{}", script(SCRIPT));
    for sh in shells() {
        sh.ask("mkdir -p db/updates db/info cache && touch db/status", &[]);
        build_deb(&sh, "1.7-1");
        build_deb(&sh, "2.2-1");
        sh.ask(INSTALL, &["1.7-1.deb"]);
        sh.put("node/edited", "mine");
        sh.ask("rm node/deleted", &[]);

        let keep = |version: &str| {
            sh.ask(&code, &["deb", "kup/kept", "cache", "tool", version, &format!("tool_{version}.deb")])
        };
        assert_eq!([keep("1.7-1"), keep("2.2-1")], ["", ""]);
        assert_eq!(sh.ask("ls -A kup/kept", &[]), "tool_1.7-1.deb\n");

        for (package, version) in
            [("2.2-1.deb", "2.2-1"), ("kup/kept/tool_1.7-1.deb", "1.7-1"), ("2.2-1.deb", "2.2-1")]
        {
            sh.ask(INSTALL, &[package]);
            let texts = ["link", "usual", "started", "edited"]
                .map(|name| sh.text(&format!("node/{name}")).trim().to_string());
            assert_eq!(texts, [version, version, version, "mine"], "{package}");
            assert_eq!(sh.mode("node/a program"), 0o755);
            assert!(!sh.path("node/deleted").exists(), "{package}");
        }

        // The original is better, and an old copy goes.
        sh.ask("cp 2.2-1.deb cache/tool_2.2-1_all.deb && touch -d '40 days ago' kup/kept/*", &[]);
        keep("2.2-1");
        assert_eq!(
            sh.ask("cmp 2.2-1.deb kup/kept/tool_2.2-1.deb && ls -A kup/kept", &[]),
            "tool_2.2-1.deb\n"
        );
    }
}

#[test]
fn a_deb_is_packed_despite_a_diverted_directory_but_not_with_a_diverted_file() {
    if !tool::has(&["dpkg-deb"]) {
        return;
    }
    let code = format!("export DPKG_ADMINDIR=$PWD/db\n{}", script(SCRIPT));
    let args = ["deb", "kup/kept", "cache", "tool", "1.7-1", "tool.deb"];
    for sh in shells() {
        sh.ask("mkdir -p db/updates db/info cache && touch db/status", &[]);
        build_deb(&sh, "1.7-1");
        sh.ask(INSTALL, &["1.7-1.deb"]);

        for (diverted, missing) in [("node/a program", "tool\n"), ("node", "")] {
            let path = sh.path(diverted).display().to_string();
            sh.put("db/diversions", format!("{path}\n{path}.moved\nbase-files\n"));
            assert_eq!(sh.run(&code, &args).result(), (0, missing), "{diverted}");
        }
        assert!(sh.ask("dpkg-deb --contents kup/kept/tool.deb", &[]).contains("node/a program"));
    }
}

#[test]
fn an_unreadable_package_database_fails_the_script() {
    if !tool::has(&["dpkg-deb"]) {
        return;
    }
    let code = format!("export DPKG_ADMINDIR=$PWD/db\n{}", script(SCRIPT));
    for sh in shells() {
        for (status, exit) in [("", 0), ("damaged\n", 2)] {
            sh.put("db/status", status);
            assert_eq!(
                sh.run(&code, &["deb", "kup/kept", "cache", "tool", "1", "tool.deb"]).result(),
                (exit, "")
            );
        }
    }
}

#[test]
fn an_rpm_is_kept_only_if_a_cache_has_the_installed_one() {
    if !tool::has(&["rpmbuild", "createrepo_c"]) {
        return;
    }
    let rpm = "rpm() { command rpm --dbpath \"$PWD/db\" \"$@\"; }\n";
    let code = format!("{rpm}{}", script(SCRIPT));
    for sh in shells() {
        build_rpms(sh.folder.path(), "repository", &[("tool", "1.7.0"), ("tool", "2.2.0")]);
        let version = sh.ask(&format!("{rpm}rpm -i --justdb $(find repository -name 'tool-1.7*.rpm') && rpm -q --qf '%{{VERSION}}-%{{RELEASE}}' tool"), &[]);
        let keep = || sh.ask(&code, &["rpm", "kup/kept", "nothing cache", "tool", &version, "tool.rpm"]);

        sh.ask(
            "mkdir cache && cp $(find repository -name 'tool-2.2*.rpm') cache/tool-1.7.0-1.noarch.rpm",
            &[],
        );
        assert_eq!(keep(), "tool\n");
        sh.ask("cp $(find repository -name 'tool-1.7*.rpm') cache/", &[]);
        assert_eq!(keep(), "");
        assert!(sh.path("kup/kept/tool.rpm").exists());
    }
}

#[test]
fn a_fresh_index_is_temporary_and_a_failed_download_prevents_the_dry_run() {
    let zypper =
        "zypper() { echo \"$2\" > index; if [ \"$3\" = install ]; then return 104; fi; [ ! -e down ]; }";
    let code = format!("{zypper}\n{}", script("stdlib/src/packages/fresh_index.sh"));
    for sh in shells() {
        for exit in [104, 125] {
            assert_eq!(sh.run(&code, &["zypper", "install"]).code, exit);
            assert!(!sh.path(sh.text("index").trim()).exists());
            sh.put("down", "");
        }
    }
}
