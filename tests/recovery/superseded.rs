//! An old run knows the runs that have changed its cluster since. If one has changed its versions, it changes nothing more.

use crate::cli::access::cluster_name::real_cluster;
use crate::cli::run_id;
use crate::simulator::drill::id;
use crate::support::{Kup, Ran};

const UPGRADED: &str = r#"version = "v1.37.3"
upgraded_from = "v1.36.8"
control_plane = 1
pool = [{ name = "w", count = 2 }]
"#;

/// Claims a new kubelet for each worker of a managed cluster, and asks after the first one.
const CLAIMS_KUBELETS: &str = r#"playbook "New kubelets"
## Stands for an upgrade.
task raise (node: node = here)
  ensures kubelet(node)
{
  cordon node
}
stage workers {
  each node in workers canary=1 {
    approve "is it well?"
    raise
    uncordon
  }
}
"#;

/// Returns an upgrade that waits for an approval after its first worker, and its ID.
fn upgrade_after_its_canary() -> (Kup, String) {
    let kup = Kup::new();
    let run = id(&kup.run("upgrade v1.37.3 --sim 1+3@v1.36.8 --set canary_question=Well? --yes").exits(3));
    (kup, run)
}

/// Takes the control plane back to the old version, and returns the ID of this run.
fn go_back(kup: &Kup, run: &str) -> String {
    let back = id(&kup
        .run(&format!("run std/rollback-control-plane --set to=v1.36.8 --sim run:{run} --yes"))
        .exits(3));
    kup.run(&format!("approve {back}")).exits(0);
    back
}

fn next(status: &Ran) -> Vec<&str> {
    status.stdout.lines().filter_map(|line| line.strip_prefix("next: kup ")).collect()
}

#[test]
fn an_upgrade_does_not_continue_after_the_control_plane_has_gone_back() {
    let (kup, run) = upgrade_after_its_canary();
    let back = go_back(&kup, &run);
    let events = kup.run(&format!("show {run} --json")).stdout;

    for command in ["approve", "resume", "takeover"] {
        let refused = kup.run(&format!("{command} {run} --yes")).exits(4);
        refused.says(&format!("run {run} is superseded: run {back} (")).says("the control plane version");
    }
    assert_eq!(kup.run(&format!("show {run} --json")).stdout, events);

    assert_eq!(kup.run(&format!("status {run} --json")).json()[0]["overtaken_by"], back.as_str());
    let status = kup.run(&format!("status {run}")).prints(&format!("superseded: run {back} ("));
    let [abort] = next(&status)[..] else { panic!("{}", status.stdout) };
    kup.enter(&format!("{abort} --yes"));
    kup.run(&format!("status {run}")).prints("aborted");
}

#[test]
fn an_old_rollback_installs_no_kubelet_that_is_newer_than_the_api_server() {
    let kup = Kup::new().with("upgraded.toml", UPGRADED);
    let workers = id(&kup.run("run std/rollback-worker --set to=v1.36.8 --sim upgraded.toml --yes").exits(0));
    let back = go_back(&kup, &workers);

    let refused = kup.run(&format!("rollback {workers} --yes")).exits(4);
    assert!(refused.stdout.is_empty(), "{}", refused.stdout);
    refused.says(&format!("is superseded: run {back}")).says("nothing was changed");
}

#[test]
fn a_run_continues_without_the_worker_that_a_later_run_has_taken_back() {
    let (kup, run) = upgrade_after_its_canary();
    kup.run(&format!("run std/rollback-worker --set to=v1.36.8 --set which=w1 --sim run:{run} --yes"))
        .exits(0);

    kup.run(&format!("approve {run}")).exits(4).says("changed the version of w1");
    let status = kup.run(&format!("status {run}"));
    assert_eq!(next(&status)[0], format!("resume {run} --without w1"));
    kup.run(&format!("resume {run} --without w1 --yes")).exits(3);
    kup.run(&format!("approve {run}")).exits(0).prints("w3 done restart kubelet");
}

#[test]
fn a_later_run_that_has_changed_only_a_package_repository_supersedes_too() {
    let kup = Kup::new();
    let run = id(&kup.run("upgrade v1.37.3 --sim 1+2@v1.36.8 --fault F29@w1 --yes").exits(3));
    kup.run(&format!("run std/rollback-worker --set to=v1.36.8 --sim run:{run} --yes")).exits(3);

    kup.run(&format!("resume {run} --yes")).exits(4).says("changed the version of w1");
}

#[test]
fn a_later_run_that_was_rolled_back_supersedes_nothing() {
    let (kup, run) = upgrade_after_its_canary();
    let back =
        id(&kup.run(&format!("run std/rollback-worker --set to=v1.36.8 --sim run:{run} --yes")).exits(0));
    kup.run(&format!("rollback {back} --yes")).exits(0);
    kup.run(&format!("approve {run}")).exits(0);
}

#[test]
fn a_repair_is_named_and_the_run_continues() {
    let (kup, run) = upgrade_after_its_canary();
    let reboot = id(&kup
        .run(&format!("run std/node-reboot --set always=true --only w2 --sim run:{run} --yes"))
        .exits(0));
    kup.run(&format!("run std/validate --sim run:{run} --yes"));

    let status = kup.run(&format!("status {run} --json")).json().remove(0);
    assert_eq!(status["later_runs"], serde_json::json!([reboot]), "a run that only reads does not count");
    assert!(status.get("overtaken_by").is_none());
    kup.run(&format!("approve {run}")).exits(0).says(&format!("since this run started, run {reboot} ("));
}

#[test]
fn a_repair_leads_back_to_the_run_that_waits_for_it() {
    let (kup, run) = upgrade_after_its_canary();
    let reboot =
        kup.run(&format!("run std/node-reboot --set always=true --only w2 --sim run:{run} --yes")).exits(0);
    reboot
        .says(&format!("run {run} (kubeadm-minor to v"))
        .says(&format!("is not finished\nnext: kup approve {run}\n"));
}

#[test]
fn after_the_replacement_of_a_control_plane_node_a_new_run_finishes_the_upgrade() {
    let kup = Kup::new();
    let run = id(&kup.run("upgrade v1.37.3 --sim 3+1@v1.36.8 --fault F16@cp2 --yes").exits(3));
    let replace = format!("run std/node-replace --set old=cp3 --set gone=true --sim run:{run} --yes");
    let replacement = id(&kup.run(&replace).exits(3));
    let replaced = kup.run(&format!("approve {replacement}")).exits(0);

    let printed =
        |ran: &Ran| ran.stderr.lines().find_map(|line| line.strip_prefix("next: kup ")).unwrap().to_string();
    assert!(printed(&replaced).starts_with(&format!("abort {run} ")), "{}", replaced.stderr);
    let aborted = kup.enter(&format!("{} --yes", printed(&replaced))).exits(0);
    assert!(!aborted.stderr.contains("next: kup run std/node-replace"), "{}", aborted.stderr);
    kup.enter(&format!("{} --yes", printed(&aborted))).exits(0);
}

#[test]
fn an_aborted_replacement_names_the_node_that_it_has_deleted() {
    let kup = Kup::new();
    kup.run("run std/node-replace --set old=w2 --sim 1+3@v1.36.8 --yes").exits(3);
    let aborted = kup.run("abort --why enough --yes").exits(0).says("deleted by this run: w2; to rejoin it");
    assert!(
        !aborted.stderr.contains("kup run std/node-replace"),
        "it would refuse the node: {}",
        aborted.stderr
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_cluster_names_a_later_run_of_another_machine() {
    let kup = real_cluster().await.0.with("raise.kup", CLAIMS_KUBELETS);
    let run = id(&kup.run("run raise.kup --yes").exits(3));
    kup.run("status").prints("next: kup approve");

    // kup learns this cluster's time in whole seconds.
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    let later = id(&kup.run("run raise.kup --yes --state-dir elsewhere").exits(3));
    kup.run("status")
        .prints(&format!("superseded: run {later} (New kubelets) by tester changed the version of "));
    kup.run(&format!("approve {run}")).exits(4).says(&format!("is superseded: run {later}"));

    // The refusal has released the lock, and the note goes with the changes of its run.
    kup.run("rollback --yes --state-dir elsewhere").exits(0);
    kup.run(&format!("approve {run}")).exits(0);
}

#[test]
fn a_closed_run_rolls_back_a_worker_that_no_later_run_has_changed() {
    let kup = Kup::new();
    kup.run("upgrade v1.37.3 --yes --sim 1+2@v1.36.8 --fault F23@w2").exits(3);
    let run = run_id(&kup);
    kup.run(&format!("runs repair w2 {run}")).exits(0);
    kup.run(&format!("run std/workers-only --set target=v1.37.3 --yes --sim run:{run}")).exits(0);

    kup.run(&format!("resume {run} --yes")).exits(4).says("is closed");
    kup.run(&format!("rollback {run} --node w1 --yes")).exits(0);
}
