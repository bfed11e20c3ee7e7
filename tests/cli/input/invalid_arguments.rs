//! Invalid targets and parameters on a simulated cluster with v1.33.4. kup rejects each of them before it
//! starts, with the reason and a hint.

use crate::support::Kup;

fn refused(target: &str, code: i32, piece: &str) {
    let kup = Kup::new().with_main_job();
    for verb in ["plan", "run --yes"] {
        let ran = kup.run(&format!("{verb} up.kup --sim 3+5@v1.33.4 --set target={target}"));
        ran.exits(code).says(piece);
        assert!(!kup.state().join("runs").exists(), "a refused run must not create a directory");
    }
}

#[test]
fn an_upgrade_by_two_minor_versions_is_refused() {
    refused("v1.35.0", 4, "v1.33.4 to v1.35.0 skips v1.34");
    refused("v1.35.0", 4, "for a kubeadm cluster, std/kubeadm-hops does all of this");
}

#[test]
fn a_downgrade_is_refused() {
    refused("v1.32.9", 4, "v1.32.9");
}

#[test]
fn a_patch_that_does_not_exist_is_refused() {
    refused("v1.34.99", 4, "v1.34.99");
}

#[test]
fn an_invalid_version_is_refused() {
    refused("newest", 2, "expected a version, found `newest`");
    refused("1", 2, "`1`");
}

#[test]
fn a_release_candidate_is_refused_unless_it_is_allowed() {
    refused("v1.34.0-rc.1", 4, "candidate");
    // Release candidates have repositories of their own.
    let candidate = "--set target=v1.34.0-rc.1 --set candidates=allow";
    let ran = Kup::new().with_main_job().run(&format!("run up.kup --sim --yes {candidate}")).exits(4);
    assert!(
        !ran.says("no packages for v1.34.0-rc.1").says("core:/prerelease:").stderr.contains("pre-release")
    );
}

#[test]
fn unknown_and_missing_parameters_are_refused() {
    let kup = Kup::new().with_main_job();
    kup.run("plan up.kup --sim").exits(2).says("`target`");
    kup.run("plan up.kup --sim --set target=v1.34.2 --set tarket=v1.34.2").exits(2).says("did you mean");
    kup.run("plan up.kup --sim --set target=v1.34.2 --set batch=lots").exits(2).says("`lots`");
    kup.run("plan up.kup --sim --set target").exits(2).says("use `--set target=VALUE`");
    kup.run("plan up.kup --sim --set target=v1.34.2 --set target=v1.34.3").exits(2).says("set twice");
}

#[test]
fn invalid_shapes_and_faults_are_refused() {
    let kup = Kup::new().with_main_job().with("bad.toml", "control_plane = -3\n");
    kup.run("plan up.kup --sim many --set target=v1.34.2").exits(2).says("3+5@v1.33.4");
    let ran = kup.run("plan up.kup --sim bad.toml --set target=v1.34.2").exits(2);
    ran.says("`bad.toml`").says("expected a number of at least 0, such as `2`");
    let kup = kup.with("bad.toml", "version = \"v1.33.4\"\n[pool]\nname = \"w\"\n");
    kup.run("plan up.kup --sim bad.toml --set target=v1.34.2").exits(2).says("start with `[[NAME]]`");
    kup.run("plan up.kup --sim 3+5@v1.33.4 --fault F99@w1 --set target=v1.34.2").exits(2).says("F99");
    let ran = kup.run("plan up.kup --sim --fault F26@w9 --set target=v1.34.2").exits(2);
    ran.says("the cluster has no node `w9`").says("`cp1` to `cp3`, `w1` to `w5`");
    kup.run("plan up.kup --sim 3+99999@v1.33.4 --set target=v1.34.2").exits(2).says("at most 5000");
    kup.run("plan up.kup --sim --seed dice --set target=v1.34.2").exits(2).says("--seed");
}

#[test]
fn an_invalid_hosts_file_is_refused() {
    for (text, piece) in [
        ("", "is empty"),
        ("name = ", "line 1"),
        ("[host]\nname = \"a\"\n", "line 1"),
        ("[[host]]\nname = \"a\"\n[[host]]\nname = \"a\"\n", "host `a` appears twice"),
        ("[[host]]\nname = \"a\"\nroles = [\"master\"]\n", "`control-plane`, `etcd`, `worker`"),
        ("[[host]]\nname = \"a\\u001b[31m\"\n", "is not a valid node name"),
    ] {
        let kup = Kup::new().with_main_job().with("hosts.toml", text);
        let ran = kup.run("run up.kup --yes --set target=v1.34.2 --hosts hosts.toml").exits(2);
        assert!(!ran.stderr.contains('\x1b'));
        ran.says("`hosts.toml`").says(piece);
        assert!(!kup.state().exists(), "the run must not start");
    }
    let kup = Kup::new().with_main_job();
    kup.run("plan up.kup --set target=v1.34.2 --hosts none.toml")
        .exits(2)
        .says("file not found: `none.toml`");
}

#[test]
fn a_playbook_can_be_in_any_folder() {
    let text = std::fs::read(crate::support::repository().join("playbooks/kubeadm-minor.kup")).unwrap();
    let kup = Kup::new().with("a folder/my up.kup", text);
    let ran = kup.run_args(&["plan", "a folder/my up.kup", "--sim", "--set", "target=v1.34.2"]).exits(0);
    ran.says("kup run 'a folder/my up.kup' --set target=v1.34.2 --sim");
    let absolute = kup.path("a folder/my up.kup").display().to_string();
    let set = ["--set", "target=v1.34.2", "--set", "snapshots=./mine"];
    let plan = kup.run_args(&[&["plan", &absolute, "--steps", "--sim"], &set[..]].concat()).exits(0);
    let mine = kup.path("mine").display().to_string();
    plan.prints(&format!("into={mine}"));
}

#[test]
fn a_plan_hash_with_four_characters_is_too_short() {
    let kup = Kup::new().with_main_job();
    let plan = kup.run("plan up.kup --sim --json --set target=v1.34.2").exits(0).json();
    let piece = &plan[0]["hash"].as_str().unwrap()[..4];
    let ran = kup.run(&format!("run up.kup --yes --sim --set target=v1.34.2 --plan {piece}")).exits(4);
    ran.says("is too short to identify a plan");
}

#[test]
fn a_parameter_that_is_written_as_an_option_leads_to_set() {
    let kup = Kup::new();
    for line in ["plan std/kubeadm-minor --target v1.34.2", "rehearse std/kubeadm-minor --target=v1.34.2"] {
        let ran = kup.run(line).exits(2).says("--set target=v1.34.2");
        assert!(!ran.stderr.contains("tip:"), "{}", ran.stderr);
    }
    kup.run("run std/kubeadm-minor --drain-timeout 1h").exits(2).says("--set drain_timeout=1h");
    kup.run("upgrade v1.34 --batch 3").exits(2).says("--set batch=3");
    kup.run("run std/kubeadm-minor --dry-run").exits(2).says("`kup plan`");
    assert!(!kup.run("run up.kup --password hunter2").exits(2).stderr.contains("hunter2"));
}

#[test]
fn a_missing_or_old_target_leads_to_the_newest_versions() {
    let kup = Kup::new();
    kup.run("plan std/kubeadm-minor --sim 1+1@v1.33.4")
        .exits(2)
        .says("available versions: v1.33.13, v1.34.13");
    let ran = kup.run("plan std/kubeadm-patch --sim 1+1@v1.33.4 --set target=v1.33.5").exits(0);
    ran.prints("v1.33 has a newer patch than v1.33.5: v1.33.13");
}
