//! `kup upgrade`: the list of versions, the choice of the playbook, and the equal `kup run` command.

use super::new_templates::{api, with_cluster};
use crate::support::{Kup, Ran};

const SIM: &str = "--sim 1+1@v1.33.4";

/// Returns the equal command, without `kup`.
fn same_as(ran: &Ran) -> &str {
    ran.stderr.lines().find_map(|line| line.strip_prefix("same as: kup ")).expect(&ran.stderr)
}

/// Returns the proposed command, without `kup`.
fn next(ran: &Ran) -> &str {
    ran.stderr.lines().find_map(|line| line.strip_prefix("next: kup ")).expect(&ran.stderr)
}

fn shape(more: &str, workers: &str) -> String {
    format!(
        "version = \"v1.33.4\"\ncontrol_plane = 1\n{more}\n[[pool]]\nname = \"w\"\ncount = 1\nversion = \"{workers}\"\n"
    )
}

#[test]
fn the_playbook_fits_the_cluster_and_the_distance() {
    let kup = Kup::new()
        .with("units.toml", shape("components = \"systemd\"", "v1.33.4"))
        .with("half.toml", shape("", "v1.32.4"))
        .with("old.toml", shape("", "v1.30.4"));
    for (version, sim, expected) in [
        ("v1.33.5", "1+1@v1.33.4", "kubeadm-patch --set target=v1.33.5"),
        ("1.34.2", "1+1@v1.33.4", "kubeadm-minor --set target=v1.34.2"),
        ("v1.35.1", "1+1@v1.33.4", "kubeadm-hops --set target=v1.35.1"),
        ("v1.33.5", "half.toml", "kubeadm-minor --set target=v1.33.5"),
        ("v1.34.2", "old.toml", "kubeadm-hops --set target=v1.34.2"),
        ("v1.34.2", "units.toml", "binaries --set target=v1.34.2"),
        ("v1.34", "1+1@v1.33.7+k3s3", "k3s --set target=v1.34.13+k3s1"),
        ("v1.33.7", "1+1@v1.33.7+k3s3", "k3s --set target=v1.33.7+k3s3"),
        ("v1.34.2+rke2r2", "1+1@v1.33.7+rke2r3", "rke2 --set target=v1.34.2+rke2r2"),
        ("v1.34", "0+1@v1.33.4-eks", "eks --set target=v1.34"),
        ("v1.34.2-gke.1036000", "0+1@v1.33.4-gke", "gke --set target=v1.34.2-gke.1036000"),
        ("v1.34", "0+1@v1.33.4-aks", "aks --set target=v1.34.13"),
        ("v1.33", "1+1@v1.33.40", "kubeadm-patch --set target=v1.33.40"),
    ] {
        // Without a terminal and `--yes`, kup stops before the plan.
        let ran = kup
            .run(&format!("upgrade {version} --sim {sim}"))
            .exits(2)
            .says(&format!("review `kup plan {version} --sim {sim}` first"));
        assert_eq!(same_as(&ran), format!("run std/{expected} --sim {sim}"));
    }
}

#[test]
fn a_dry_run_has_the_plan_of_the_equal_command_and_changes_nothing() {
    let kup = Kup::new();
    let ran =
        kup.run(&format!("upgrade v1.34 {SIM} --rollback-window 7d --set batch=2 --dry-run --json")).exits(0);
    let ran = ran.says("v1.34.13 is the latest usable v1.34 patch");
    let plan = &ran.json()[0];
    assert_eq!(
        (&plan["params"]["target"], &plan["params"]["rollback_window"]),
        (&"v1.34.13".into(), &"7d".into())
    );
    assert_eq!(kup.run(&format!("{} --json", same_as(&ran))).exits(0).json()[0]["hash"], plan["hash"]);
    kup.run(&format!("upgrade v1.33.5 {SIM} --markdown")).exits(0).prints("# ");
    assert!(!kup.state().join("runs").exists());
}

#[test]
fn the_plan_of_a_version_is_that_of_its_upgrade() {
    let kup = Kup::new();
    let upgrade = kup.run(&format!("upgrade v1.34 {SIM} --set batch=2 --dry-run --json")).exits(0).json();
    let plan = kup.run(&format!("plan v1.34 {SIM} --set batch=2 --json")).exits(0).json();
    assert_eq!(plan[0]["hash"], upgrade[0]["hash"]);

    kup.run("plan --sim v1.34").exits(0).says("next: kup upgrade v1.34 ");
    assert!(!kup.state().join("runs").exists());
}

#[test]
fn a_plan_takes_the_options_of_an_upgrade_and_proposes_them_again() {
    let kup = Kup::new();
    let options =
        format!("--window 'Thu 22:00-02:00 UTC' --failures 1 --rollback-window 7d --set batch=2 {SIM}");
    let plan = |line: &str| kup.enter(&format!("{line} --json")).exits(0);

    let of_version = plan(&format!("plan v1.34.2 {options}"));
    let of_playbook = plan(&format!("plan std/kubeadm-minor --set target=v1.34.2 {options}"));
    let hash = &of_version.json()[0]["hash"];
    assert_eq!(of_version.json()[0]["params"]["rollback_window"], "7d");
    assert_eq!(&of_playbook.json()[0]["hash"], hash);

    // `--plan` refuses a run that has lost an option. This one pauses before the end of its rollback window.
    let next = next(&of_version);
    assert!(next.starts_with(&format!("upgrade v1.34.2 {options}")) && next.contains("--plan "), "{next}");
    kup.enter(&format!("{next} --yes")).exits(3);
}

#[test]
fn a_rehearsal_takes_a_version_and_its_proposed_commands_work() {
    let kup = Kup::new();
    let ran = kup.run(&format!("rehearse v1.34 --failures 1 {SIM} --seeds 0")).exits(0);
    let ran = ran.says("rehearsing std/kubeadm-minor").prints("`kup plan v1.34.13 --failures 1`");
    assert_eq!(next(&ran), format!("rehearse v1.34.13 --failures 1 {SIM} --seed 0"));

    let one = kup.enter(next(&ran)).exits(0);
    assert_eq!(next(&one), format!("upgrade v1.34.13 --failures 1 {SIM} --yes"));
    kup.enter(next(&one)).exits(0);
}

#[test]
fn the_permissions_for_a_version_are_those_of_its_playbook() {
    let kup = Kup::new();
    let rbac = |words: &str| kup.run(&format!("rbac {words}")).exits(0);
    let minor = rbac("std/kubeadm-minor").stdout;

    assert_eq!(rbac(&format!("v1.34 --rollback-window 7d --set batch=2 {SIM}")).stdout, minor);
    assert_eq!(rbac("v1.34 --sim 1+1@v1.33.7+k3s3").stdout, rbac("std/k3s").stdout);
    assert_eq!(rbac("v1.37").says("no kubeconfig found, so assuming").stdout, minor);
    kup.run("rbac v1.37 --kubeconfig missing").exits(8);

    let api = api("v1.33.4-eks-3025e55");
    with_cluster(&api).run("rbac v1.34").exits(0).prints("for `kup run std/eks`");
}

#[test]
fn each_command_explains_the_same_mistakes() {
    let kup = Kup::new();
    for command in ["rehearse", "rbac"] {
        kup.run(&format!("{command} {SIM}")).exits(2).says("no version or playbook was given");
    }
    for command in ["plan", "run", "rehearse", "rbac"] {
        kup.run(command).exits(2).says(&format!("specify a version, as in `kup {command} v1."));
        kup.run(&format!("{command} v1.34 --rollback-window 7d --sim 1+0@v1.33.13+k3s1"))
            .exits(2)
            .says("`--rollback-window` is not supported");
        kup.run(&format!("{command} --sim v1.34 --set target=v1.34.2"))
            .exits(2)
            .says("remove `--set target=");
    }
}

#[test]
fn a_file_with_the_name_of_a_version_is_a_playbook() {
    let kup = Kup::new().with("v1.34", "playbook \"Mine\"\nstage s { each node in workers { cordon } }\n");
    kup.run(&format!("plan v1.34 {SIM}")).exits(0).prints("Mine");
}

#[test]
fn the_plan_of_a_version_can_distrust_an_extension() {
    let extension = "at canary { after { run command \"touch a\" unless=\"test -e a\" } }\n";
    let kup = Kup::new().with("own.kup", extension);
    let ran = kup.run(&format!("plan v1.34 {SIM} --with own.kup --untrusted")).exits(4);
    ran.says("a user who trusts the playbook");
}

#[test]
fn the_window_and_the_failures_are_parameters_of_the_playbook() {
    let window = "Thu 22:00-02:00 Europe/Berlin";
    for version in ["v1.33.5", "v1.34.2", "v1.35.1"] {
        let args = ["upgrade", version, "--sim", "1+1@v1.33.4", "--window", window, "--failures", "2"];
        let ran = Kup::new().run_args(&[&args[..], &["--dry-run", "--json"]].concat()).exits(0);
        let ran = ran.says(&format!("--set 'window={window}' --set failures=2"));
        let plan = &ran.json()[0];
        assert_eq!((&plan["windows"][0]["window"], &plan["params"]["failures"]), (&window.into(), &2.into()));
    }
}

#[test]
fn the_same_command_with_a_key_continues_its_run() {
    let kup = Kup::new();
    let line = "upgrade v1.34 --sim 1+1@v1.33.4 --key night --yes";
    kup.run(line).exits(0).says("std/kubeadm-minor --set target=v1.34.13").says("--key night --yes");
    let again = kup.run(line).exits(0).says("has already finished");
    assert!(!again.stderr.contains("newest good patch"), "the key decides: {}", again.stderr);
    kup.run(&line.replace("v1.34", "v1.34.2")).exits(2).says("has the key `night`");
}

#[test]
fn the_list_has_the_newest_patch_of_each_minor_with_its_verdict() {
    let kup = Kup::new();
    let rows = kup.run("upgrade --sim 1+1@v1.35.1 --json").exits(0).json();
    let playbooks: Vec<&str> = rows.iter().filter_map(|row| row["playbook"].as_str()).take(3).collect();
    assert_eq!(playbooks, ["std/kubeadm-patch", "std/kubeadm-minor", "std/kubeadm-hops"]);
    assert!(rows.iter().all(|row| row["verdict"].as_str().unwrap().starts_with("ready")), "{rows:#?}");
    let ran = kup.run("upgrade --sim 1+2@v1.33.13+k3s1 --without w2").exits(0);
    let ran =
        ran.prints("(simulated), 3 nodes").prints("v1.33.13+k3s1 (k3s)").prints("v1.34.13+k3s1  1 minor");
    assert!(!ran.stdout.contains("patch") && !ran.stdout.contains("v1.35"), "{}", ran.stdout);
    kup.run(ran.stderr.lines().find_map(|line| line.strip_prefix("next: kup ")).unwrap()).exits(0);
}

#[test]
fn the_list_says_that_the_calendar_has_a_release_that_the_tables_lack() {
    let table =
        include_str!("../../stdlib/src/release/versions.toml").replace("\"2027-01-03", "\"2027-01-04");
    let kup = Kup::new().with("t/versions.toml", table.replace("released = \"2026-12-16", "# "));
    let ran = kup.env("KUP_TABLES", "t").run("upgrade --sim 1+1@v1.37.3");

    ran.exits(0).says("warning: v1.38 was planned for 2026-12-16, but kup's data tables do not list it");
}

#[test]
fn a_release_that_kup_knows_only_as_a_candidate_is_offered_with_a_warning() {
    let kup = Kup::new();
    kup.run("upgrade --sim 1+1@v1.37.4").exits(0).prints("v1.38.0    1 minor   ready");
    let ran = kup.run("upgrade v1.38 --sim 1+1@v1.37.4 --yes").exits(0);
    ran.says("released on 2026-12-16")
        .says("kup knows v1.38 only up to v1.38.0-rc.0, so its checks can miss problems");
}

#[test]
fn an_intermediate_version_is_chosen_like_the_target_and_survives_new_settings() {
    // A table that reaches into the future pins the patches.
    let table = include_str!("../../stdlib/src/release/patches.toml")
        .replace("known_until = \"20", "known_until = \"21");
    let pinned: Vec<&str> = table.lines().filter(|line| !line.contains("\"v1.36.8\"")).collect();
    let kup = Kup::new().with("t/patches.toml", pinned.join("\n")).env("KUP_TABLES", "t");
    let kup = kup.with("ask.kup", "at stage control_plane { approve \"go on?\" }\n");

    let paused = kup.run("upgrade v1.37 --sim 1+1@v1.35.12 --with ask.kup --yes").exits(3);
    assert!(paused.stdout.contains("v1.36.7") && !paused.stdout.contains("v1.36.8"), "{}", paused.stdout);
    kup.run("resume --yes --set drain_timeout=20m").exits(3);
    let done = kup.run(&format!("approve {} --yes", super::run_id(&kup))).exits(0);
    assert!(done.stdout.contains("v1.36.7") && !done.stdout.contains("v1.36.8"), "{}", done.stdout);
}

#[test]
fn a_repository_that_does_not_answer_is_an_error_when_kup_chooses() {
    let kup = Kup::new();
    for fault in ["F61@w1", "F04@w1"] {
        let sim = format!("--sim 1+1@v1.36.3 --fault {fault}");
        kup.run(&format!("plan v1.36 {sim}")).exits(4).says("cannot choose a v1.36 patch: w1: cannot read ");
        kup.run(&format!("upgrade {sim}")).exits(8).prints("not checked").prints("w1: cannot read ");
    }
    kup.run("plan v1.37.4 --sim 1+1@v1.35.3 --fault F61@w1")
        .exits(4)
        .says("cannot choose a v1.36 patch: w1: ");

    // This mirror answers, and has no newer minor version.
    kup.run("upgrade --sim 1+1@v1.36.3 --fault F03@w1").exits(0);
    kup.run("plan v1.36 --sim 1+1@v1.36.3 --fault F03@w1").exits(0);
    kup.run("plan v1.37 --sim 1+1@v1.36.3 --fault F03@w1")
        .exits(4)
        .says("blocked: check packages")
        .says("kup's table; w1: ");
}

#[test]
fn the_list_names_what_is_in_the_way() {
    let budget =
        "[[workload]]\nname = \"db\"\nreplicas = 1\n[[budget]]\nname = \"db\"\nmax_unavailable = 0\n";
    let kup = Kup::new().with("s.toml", shape("components = \"systemd\"", "v1.33.4") + budget);
    kup.run("upgrade --sim s.toml").exits(0).prints(" issue; support ended").prints("default/db");
    kup.run("upgrade --sim 0+1@v1.33.4-eks").exits(0).prints("not checked").prints("--set cluster=");
    kup.run("upgrade --sim 0+1@v1.33.4-gke").exits(0).prints("gcloud container get-server-config");
    // The versions are also listed if there is no plan.
    kup.run(&format!("upgrade {SIM} --without w9")).exits(8).prints("v1.34.13   1 minor   not checked");
}

#[test]
fn the_end_of_support_is_named_for_the_cluster_and_for_each_target() {
    let kup = Kup::new();
    let list = "upgrade --sim 0+1@v1.33.4-eks";
    let ran = kup.run(list).exits(0).prints("(eks); support ended on 2026-06-28\n");
    ran.prints("not checked; support ended on 2026-10-27\n").says("your provider may support");
    assert_eq!(kup.run(&format!("{list} --json")).exits(0).json()[0]["support_ended"], "2026-10-27");
    for (version, warnings) in [("v1.34", 1), ("v1.34.2", 1), ("v1.99.0", 0)] {
        let said = kup.run(&format!("upgrade {version} {SIM}")).exits(2).stderr;
        assert_eq!(said.matches("its support ended on").count(), warnings, "{said}");
    }
}

#[test]
fn mistakes_are_explained() {
    let kup = Kup::new();
    for (line, piece) in [
        ("newest", "`kup upgrade --sim 1+1@v1.33.4"),
        ("std/kubeadm-minor", "`kup run std/kubeadm-minor --sim"),
        ("--set target=v1.34.2", "`kup upgrade v1.34.2 --sim"),
        ("--yes", "no version was given"),
        ("v1.99", "lists no v1.99 release"),
        ("v1.34 --failures -1", "expected a non-negative integer"),
    ] {
        kup.run(&format!("upgrade {line} {SIM}")).exits(2).says(piece);
    }
    kup.run(&format!("upgrade v1.32.9 {SIM} --yes")).exits(4).says("newer than v1.32.9");
    kup.run("upgrade --sim v1.34.2").exits(2).says("--set target=v1.34.2 --sim 3+5@v1.33.");
    kup.run("upgrade v1.34 --sim hosts:a,b").exits(2).says("without a cluster");
    kup.run("upgrade").exits(8).says("add `--sim`");
    let api = api("v1.33.4+k0s");
    with_cluster(&api).run("upgrade v1.34 --yes").exits(8).says("distribution in version v1.33.4+k0s");
}
