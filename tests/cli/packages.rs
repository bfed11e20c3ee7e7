//! Packages and dated tables: `kup add`, `kup update`, `kup remove`, `kup tables` and `kup.lock`, with real git on local
//! repositories.

use std::fs;
use std::process::Command;

use crate::support::{Kup, Ran, binary, tool};

const STORAGE: &str = "## Flushes a pool.\ntask flush (node: node = here; pool: string) {\n  \
                       run command \"flush ${pool}\" on=node { timeout 5m }\n}\n\n\
                       ## Reports.\ntask report () { run script \"./scripts/report.sh\" on=local }\n";
const TEST: &str = "use ../storage\n\ntest \"flushes\" {\n  on hosts(\"a\")\n  each node in nodes { flush pool=\"x\" }\n  \
                    expect done\n  expect run command on a ran\n}\n";
const PLAYBOOK: &str = "use lib/books/storage\n\nplaybook \"p\"\n\nparam pool: string\n\n\
                        stage s { each node in nodes { flush pool=pool } }\n";
const REPORT: &str = "use lib/books/storage\n\nplaybook \"r\"\n\nstage s { report }\n";
const MODULE: &str = "ops/lib/books/storage.kup";

/// Runs a shell line in the folder of the test. `kup` is the program, and `release TAG` commits and tags the package.
fn sh(kup: &Kup, line: &str) -> Ran {
    let functions = "kup() { \"$0\" \"$@\"; }\n\
                     release() { (cd books && git add -A && git -c user.name=a -c user.email=a@example.com commit -qm x \
                     && git tag -f \"$1\"); }";
    kup.output(Command::new("sh").args(["-c", &format!("{functions}\n{line}"), &binary()]))
}

/// Runs a shell line in the folder of the user.
fn ops(kup: &Kup, line: &str) -> Ran {
    sh(kup, &format!("cd ops && {line}"))
}

/// Returns a repository `books` with the tag `v1.0`, and a folder `ops` with two playbooks.
fn published() -> Kup {
    let kup = Kup::new()
        .with("books/storage.kup", STORAGE)
        .with("books/tests/storage.kup", TEST)
        .with("books/scripts/report.sh", "#!/bin/sh\ntouch \"$HOME.ran\"\n")
        .with("books/.gitignore", "*.log\n")
        .with("ops/flush.kup", PLAYBOOK)
        .with("ops/night/report.kup", REPORT);
    sh(&kup, "chmod +x books/scripts/* && git init -q -b main books && release v1.0").exits(0);
    kup
}

fn added() -> Kup {
    let kup = published();
    ops(&kup, "kup add ../books@v1.0").exits(0).says("use lib/books/storage");
    kup
}

fn read(kup: &Kup, path: &str) -> String {
    fs::read_to_string(kup.path(path)).unwrap()
}

/// Returns the names and the content of all files of the user.
fn state(kup: &Kup) -> String {
    ops(kup, "find . | sort; find . -type f | sort | xargs cat").stdout
}

#[test]
fn a_package_is_copied_and_locked_and_none_of_its_code_runs() {
    if !tool::has(&["sha256sum"]) {
        return;
    }
    let kup = added();
    let lock = read(&kup, "ops/kup.lock");
    let commit = sh(&kup, "git -C books rev-parse HEAD").stdout;
    let hash = sh(&kup, "sha256sum books/storage.kup").stdout;
    for piece in ["source = \"../books\"", "ref = \"v1.0\"", commit.trim(), &hash[..64]] {
        assert!(lock.contains(piece), "{piece}\n{lock}");
    }
    assert!(!kup.path("home.ran").exists() && !kup.path("ops/lib/books/.gitignore").exists());
    ops(&kup, "test -x lib/books/scripts/report.sh && kup add ../books@v1.0").exits(0).says("already");
    ops(&kup, "rm -rf ../books && kup check flush.kup && kup check flush.kup --path .").exits(0);
    ops(&kup, "kup test").exits(0).prints("lib/books/tests/storage.kup").says("1 passed");
}

#[test]
fn the_hidden_files_of_macos_are_not_part_of_a_package() {
    let kup = published().with("books/._storage.kup", "\0");
    sh(&kup, "release v1.0 && cd ops && kup add ../books@v1.0").exits(0);
    assert!(!read(&kup, "ops/kup.lock").contains("._"));
    let kup = kup.with("ops/lib/books/scripts/._report.sh", "\0");
    ops(&kup, "kup check flush.kup").exits(0);
}

#[test]
fn two_clusters_run_one_package_with_different_parameters() {
    let kup = added();
    for (cluster, pool, other) in [("1+1@v1.33.4", "fast", "slow"), ("hosts:db1,db2", "slow", "fast")] {
        let ran = ops(&kup, &format!("kup run flush.kup --yes --sim {cluster} --set pool={pool}")).exits(0);
        assert!(!ran.stdout.contains(other));
        assert_eq!(
            ran.stdout.matches(&format!("done run command \"flush {pool}\"")).count(),
            2,
            "{}",
            ran.stdout
        );
    }
}

#[test]
fn a_subfolder_finds_the_packages_and_a_module_finds_its_script() {
    let kup = added().with("ops/night/scripts/report.sh", "exit 1\n");
    let plan = ops(&kup, "cd night && kup plan report.kup --sim hosts:a").exits(0);
    plan.prints("../lib/books/scripts/report.sh");
    ops(&kup, "cd night && kup add ../../books//scripts/..@v1.0").exits(2);
    ops(&kup, "cd night && kup add ../../books@v1.0 --name second && test -d ../lib/second").exits(0);
    assert_eq!(read(&kup, "ops/kup.lock").matches("source = \"../books\"").count(), 2);
}

#[test]
fn a_changed_missing_or_unknown_file_is_refused_until_it_is_restored() {
    let kup = added();
    let before = state(&kup);
    for (change, message) in [
        ("echo '# x' >> lib/books/storage.kup", "changed: lib/books/storage.kup"),
        ("rm lib/books/scripts/report.sh", "missing: lib/books/scripts/report.sh"),
        ("touch lib/books/.new.kup", "unknown: lib/books/.new.kup"),
        ("ln -sf ../../../books/storage.kup lib/books/storage.kup", "changed: lib/books/storage.kup"),
        ("rm -r lib", "missing: lib/books/storage.kup"),
    ] {
        ops(&kup, &format!("{change} && mv ../books ../away")).exits(0);
        for command in [
            "check flush.kup",
            "check --fix flush.kup",
            "plan flush.kup --sim",
            "run flush.kup --sim -y",
            "test",
        ] {
            if command != "test" || change != "rm -r lib" {
                ops(&kup, &format!("kup {command}"))
                    .exits(2)
                    .says(message)
                    .says("`kup update --restore books`");
            }
        }
        ops(&kup, "mv ../away ../books && kup update --restore books").exits(0);
        assert_eq!(state(&kup), before);
    }
}

#[test]
fn a_change_can_be_accepted_offline_and_an_update_warns_of_it() {
    let kup = added().with(MODULE, format!("{STORAGE}# ours\n"));
    sh(&kup, "kup check ops/flush.kup").exits(2).says("/ops && kup update --accept books`");
    ops(&kup, "kup update --yes").exits(2).says("changed: lib/books/storage.kup");
    ops(&kup, "mv ../books ../away && kup update --accept books && kup check flush.kup").exits(0);
    sh(&kup, "mv away books && echo x > books/README && release v1.1").exits(0);
    ops(&kup, "kup update --dry-run").exits(0).prints("-# ours").says("discards your accepted change");
    ops(&kup, "kup update --restore").exits(2).says("--yes");
}

#[test]
fn a_checkout_with_windows_line_ends_is_not_a_change() {
    let kup = added().with(MODULE, STORAGE.replace('\n', "\r\n"));
    let lock = format!("\u{feff}{}", read(&kup, "ops/kup.lock").replace('\n', "\r\n"));
    ops(&kup.with("ops/kup.lock", lock), "kup check flush.kup").exits(0);
}

#[test]
fn an_update_shows_files_and_plans_before_it_changes_them() {
    let kup = added().with("books/storage.kup", STORAGE.replace("\"flush ", "\"flush --all "));
    sh(&kup, "echo true >> books/scripts/report.sh && release v1.1").exits(0);
    let before = state(&kup);
    let shown = ops(&kup, "kup update --dry-run").exits(0).says("kup update books@v1.1 --yes");
    let shown = shown.prints("changed: lib/books/storage.kup").prints("flush.kup: the plan changes");
    let shown =
        shown.prints("run command \"flush --all example\"").prints("night/report.kup: the plan changes");
    shown.prints("the content of ../lib/books/scripts/report.sh");
    ops(&kup, "kup update").exits(2).prints("flush --all example").says("add `--yes`");
    assert_eq!(state(&kup), before);
    ops(&kup, "kup update --yes && kup check flush.kup && kup update").exits(0).says("up to date: v1.1");
    ops(&kup, "kup update books@v1.0 --yes").exits(0);
    assert_eq!(state(&kup), before);
}

#[test]
fn an_update_names_hidden_changes_and_playbooks_that_break() {
    for (from, to, message) in [
        ("timeout 5m", "timeout 9m", "timeout: 5m -> 9m"),
        ("task flush", "task empty", "flush.kup: `kup check` will reject it"),
        ("## Reports.", "## Tells.", "flush.kup: the plan stays the same"),
    ] {
        let kup = added().with("books/storage.kup", STORAGE.replace(from, to));
        sh(&kup, "release v1.1 && cd ops && kup update --dry-run").exits(0).prints(message);
    }
}

#[test]
fn a_branch_is_followed_and_a_tag_that_has_moved_is_refused() {
    let kup = added();
    ops(&kup, "kup add ../books@main --name edge").exits(0);
    sh(&kup, "echo x > books/README && release v1.0").exits(0);
    let before = state(&kup);
    ops(&kup, "kup update --yes").exits(2).says("the tag for `books` has moved");
    ops(&kup, "rm lib/books/storage.kup && kup update --restore").exits(0);
    assert_eq!(state(&kup), before);
    ops(&kup, "kup update edge --yes && kup update books@v1.0 --yes && cat lib/*/README")
        .exits(0)
        .prints("x\nx\n");
}

#[test]
fn a_failed_download_changes_nothing() {
    let kup = added();
    sh(&kup, "git clone -q books other && cd ops && kup add ../other@v1.0").exits(0);
    sh(&kup, "echo x > books/README && release v1.1 && rm -rf other/.git && git -C books branch v1.0")
        .exits(0);
    let before = state(&kup);
    ops(&kup, "kup update books@v1.1 other --yes").exits(8).says("cannot fetch `../other`");
    ops(&kup, "kup update books@v9 --yes").exits(2).says("no tag, branch or commit `v9`");
    ops(&kup, "kup add ../books@v1.0 --name new").exits(2).says("both a tag and a branch");
    ops(&kup, "kup add ../books//none@v1.1").exits(2).says("has no directory `none`");
    ops(&kup, "kup add ../books//scripts@v1.1").exits(2).says("no `.kup` files");
    assert_eq!(state(&kup), before);
}

#[test]
fn a_package_can_be_a_folder_but_cannot_reach_out_of_it() {
    let kup = published().with("books/ceph/osd.kup", STORAGE);
    sh(&kup, "ln -s storage.kup books/link.kup && release v2").exits(0);
    ops(&kup, "kup add ../books@v2").exits(2).says("`link.kup` is not a regular file");
    ops(&kup, "kup add ../books//tests@v2").exits(2).says("uses `../storage`, which is outside");
    assert!(!kup.path("ops/lib").exists() && !kup.path("ops/kup.lock").exists());
    ops(&kup, "kup add \"file://$PWD/../books//ceph@v2\" && ls lib/ceph").exits(0).prints("osd.kup");
}

#[test]
fn a_name_belongs_to_one_package_until_it_is_removed() {
    let kup = added().with("ops/lib/own/x.kup", STORAGE);
    sh(&kup, "git clone -q books team/books").exits(0);
    ops(&kup, "kup add ../team/books@v1.0")
        .exits(2)
        .says("package `books` already exists")
        .says("--name NAME");
    ops(&kup, "kup add ../books@v1.0 --name own").exits(2).says("`lib/own` exists");
    ops(&kup, "kup add ../books@v1.0 --name ../x").exits(2).says("is not a valid package name");
    ops(&kup, "kup remove books --yes").exits(0).prints("flush.kup: `kup check` will reject it");
    assert!(!kup.path("ops/lib/books").exists() && kup.path("ops/lib/own/x.kup").exists());
    ops(&kup, "cp -r ../books lib && kup check flush.kup").exits(2).says("`kup add URL@TAG`");
    ops(&kup, "rm -rf lib/books && kup add ../team/books@v1.0 && kup check flush.kup").exits(0);
}

#[test]
fn the_formatter_leaves_packages_alone() {
    let kup = published().with("books/storage.kup", STORAGE.replace("task report", "task   report"));
    sh(&kup, "release v2 && cd ops && kup add ../books@v2 && kup fmt . && kup check flush.kup").exits(0);
}

/// The check comes after a change, so it runs only during the run.
const CHECKS: &str = "playbook \"c\"\nstage a { run command \"true\" on=local }\n\
                      stage b { approve \"go?\"\n run command \"true\" on=local\n check bad releases to=v1.34.4 }\n";
const PLAN: &str = "kup plan first.kup --sim 1+1@v1.33.4";

fn table(day: &str) -> String {
    format!(
        "known_until = \"{day}\"\nnewest = \"v1.40\"\n[[release]]\nfrom = \"v1.34.4\"\nfixed = \"v1.34.5\"\n\
         weight = \"note\"\nwhat = \"eats pods\"\nsource = \"us\"\n"
    )
}

fn with_table(day: &str) -> Kup {
    let first = "playbook \"f\"\nstage a { check bad releases to=v1.34.4\n run command \"true\" on=local }\n";
    Kup::new()
        .with("new/bad_releases.toml", table(day))
        .with("ops/first.kup", first)
        .with("ops/c.kup", CHECKS)
}

#[test]
fn a_newer_table_comes_from_a_folder_or_a_package_and_the_plan_names_it() {
    let kup = with_table("2090-01-02").with("books/tables/bad_releases.toml", table("2091-01-02"));
    assert!(!ops(&kup, PLAN).exits(0).stdout.contains("eats pods"));
    let plan = ops(&kup, &format!("export KUP_TABLES=../new; {PLAN}")).exits(0);
    plan.prints("eats pods").prints("`bad_releases.toml` (2090-01-02) from `../new`");
    let plan = ops(&kup, &format!("kup tables ../new && {PLAN} --json")).exits(0);
    plan.prints("\"known_until\":\"2090-01-02\",\"origin\":\"lib/tables\"");
    sh(&kup, "git init -q books && release v1 && cd ops && kup add ../books@v1").exits(0);
    let plan = ops(&kup, &format!("{PLAN} --markdown")).exits(0);
    plan.prints("2091-01-02").says("from `lib/tables` is not used");
    ops(&kup, "kup tables").exits(0).prints("2091-01-02  from `lib/books/tables`").prints("from kup itself");
}

#[test]
fn a_broken_table_is_refused_and_an_older_one_is_named() {
    let kup = with_table("2001-01-02").with("bad/bad_releases.toml", table("soon"));
    let plan = ops(&kup, &format!("export KUP_TABLES=../new; {PLAN}"))
        .exits(0)
        .says("(2001-01-02) from `../new` is not used");
    assert!(!plan.stdout.contains("eats pods"));
    ops(&kup, &format!("export KUP_TABLES=../bad; {PLAN}")).exits(2).says("from `../bad`: line 1");
    ops(&kup, "kup tables ../bad").exits(2).says("cannot use the table `bad_releases.toml`");
    assert!(!kup.path("ops/kup.lock").exists());
    ops(&kup, "kup tables --write ../all && kup tables ../all").exits(0);
}

#[test]
fn a_reviewed_plan_and_a_resumed_run_keep_their_tables() {
    let kup = with_table("2090-01-02");
    let hash = ops(&kup, &format!("{PLAN} --json")).json()[0]["hash"].as_str().unwrap().to_string();
    let run = format!("kup run first.kup --sim 1+1@v1.33.4 --yes --plan {hash}");
    ops(&kup, &format!("export KUP_TABLES=../new; {run}"))
        .exits(4)
        .says("the plan has changed")
        .says("2090-01-02");
    ops(&kup, "export KUP_TABLES=../new; kup run c.kup --sim 1+1@v1.33.4 --yes").says("kup approve");
    let resumed = ops(&kup, &format!("rm -r ../new && kup approve {}", super::run_id(&kup))).exits(0);
    resumed.prints("eats pods").says("the run keeps the ones it started with");
}

#[test]
fn an_extension_and_a_base_playbook_can_come_from_a_package() {
    let extension = "at drain { before { read command \"announce ${node}\" on=local } }\n";
    let kup = published()
        .with("books/announce.kup", extension)
        .with("books/upgrade.kup", "playbook std/kubeadm-minor\nuse ./announce\n")
        .with("ops/my.kup", "playbook lib/books/upgrade\nset batch=2\n");
    sh(&kup, "release v1.1").exits(0);
    ops(&kup, "kup add ../books@v1.1").exits(0);
    for playbook in ["std/kubeadm-patch --with lib/books/announce", "my.kup"] {
        let line = format!("kup plan --steps {playbook} --set target=v1.33.5 --sim 1+1@v1.33.4");
        ops(&kup, &line).exits(0).prints("announce w1");
    }
}
