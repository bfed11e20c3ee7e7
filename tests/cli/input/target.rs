//! The ways to give a playbook its target version.

use super::parameters::typed;
use crate::cli::run_id;
use crate::support::{Kup, Ran, tool};

const SIM: &str = "--sim 1+1@v1.33.4";

#[track_caller]
fn target(ran: Ran) -> String {
    ran.exits(0).json()[0]["params"]["target"].as_str().unwrap().to_string()
}

#[test]
fn each_natural_spelling_gives_the_target_of_kup_upgrade() {
    let kup = Kup::new().with_main_job().with("prod.toml", "target = \"v1.34\"\n").with("version", "1.34\n");
    let expected = target(kup.run(&format!("plan v1.34 {SIM} --json")));

    for words in [
        "up.kup v1.34",
        "up.kup 1.34",
        "up.kup 1.34.x",
        &format!("up.kup {expected}"),
        "up.kup --set target=v1.34",
        "up.kup --values prod.toml",
        "--values prod.toml",
        "up.kup --set-file target=version",
        "std/kubeadm-minor --failures 1 1.34",
    ] {
        assert_eq!(target(kup.run(&format!("plan {words} {SIM} --json"))), expected, "{words}");
    }
    for words in ["up.kup v1.34 --sim", "up.kup --sim v1.34", "--sim up.kup v1.34"] {
        // Without a terminal and `--yes`, kup stops before the plan.
        kup.run(&format!("run {words}")).exits(2).says(&format!("{expected} is the latest usable"));
    }
    kup.run(&format!("rehearse up.kup 1.34 {SIM} --seeds 0"))
        .exits(0)
        .says(&format!("--set target={expected}"));

    let kup = kup.env("KUP_PARAM_TARGET", "v1.34");
    assert_eq!(target(kup.run(&format!("plan up.kup {SIM} --json"))), expected);
}

#[test]
fn other_spellings_get_a_hint() {
    let kup = Kup::new().with_main_job();
    for (words, hint) in [
        ("up.kup", "available versions: v1.33.13, v1.34.13\n"),
        ("up.kup", "`kup run up.kup --set target=v1.34.13 --sim 1+1@v1.33.4"),
        ("std/kubeadm-patch", "available versions: v1.33.13\n"),
        ("std/kubeadm-hops", "v1.34.13, v1.35."),
        ("up.kup --set target=latest", "available versions"),
        ("up.kup latest", "available versions: v1.33.13, v1.34.13\n"),
        ("up.kup --set taget=v1.34", "did you mean `target`?"),
        ("up.kup target=v1.34", "--set target=v1.34"),
        ("up.kup --target v1.34", "--set target=v1.34"),
        ("v1.34 up.kup", "`kup run up.kup v1.34`"),
        ("up.kup v1.34 --set target=v1.34.2", "set twice"),
        ("v1.34 v1.35", "two versions"),
        ("std/os-patch v1.34", "unknown parameter `target`"),
    ] {
        kup.run(&format!("run {words} {SIM} --yes")).exits(2).says(hint);
    }
}

#[test]
fn the_prompt_lists_the_versions_and_accepts_a_minor_version() {
    if !tool::has(&["script"]) {
        return;
    }
    let ran = typed(&Kup::new().with_main_job(), &format!("plan up.kup {SIM}"), "newest\n1.34\n").exits(0);
    ran.prints("available versions: v1.33.13, v1.34.13").prints("kup run up.kup --set target=v1.34.13");
}

#[test]
fn an_open_run_keeps_its_patch() {
    let kup = Kup::new().with_main_job();
    kup.run(&format!("run up.kup v1.34.2 {SIM} --fault F23@w1 --yes")).exits(3);
    let line = format!("plan up.kup v1.34 --sim run:{} --json", run_id(&kup));
    kup.run(&line).says("this command would continue it");
}

#[test]
fn workers_follow_the_patch_of_their_control_plane() {
    assert_eq!(target(Kup::new().run(&format!("plan std/workers-only v1.33 {SIM} --json"))), "v1.33.4");
}

#[test]
fn other_software_gets_no_kubernetes_patch() {
    let text =
        "playbook \"Mesh\"\nparam target: version\nstage s { run command \"echo ${target}\" on=local }\n";
    Kup::new()
        .with("mesh.kup", text)
        .run(&format!("plan mesh.kup 1.34 {SIM}"))
        .exits(2)
        .says("expected a version");
}

#[test]
fn the_target_in_a_file_starts_an_upgrade_only_on_request() {
    let kup = Kup::new().with("v.toml", "target = 'v1.34.2'").with("bad.toml", "target = 'std/os-patch'");
    kup.run(&format!("upgrade --values v.toml {SIM}")).exits(0).prints("v1.33.13");
    kup.run(&format!("run --values v.toml {SIM} --yes")).exits(2).says("no playbook specified");
    kup.run(&format!("plan --values bad.toml {SIM}")).exits(2).says("expected a version");
    kup.run("plan --values bad.toml").exits(2).says("expected a version");
    kup.run(&format!("upgrade --values v.toml {SIM} --yes")).exits(0).says("target=v1.34.2");
}
