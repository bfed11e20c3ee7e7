//! `kup status` counts nodes, names the drains that have caused harm, and shows work apart from waiting.

use std::fs;

use expect_test::expect;
use serde_json::{Value, json};

use super::run_dir;
use crate::support::Kup;

const POOLS: &str = "version = \"v1.36.8\"\ncontrol_plane = 1\n\
    [[pool]]\nname = \"app\"\ncount = 3\nlabels = { pool = \"app\" }\n\
    [[pool]]\nname = \"db\"\ncount = 2\nlabels = { pool = \"db\" }\n";

/// Returns the part of the status about nodes.
fn nodes(kup: &Kup) -> String {
    let status = kup.run("status").exits(0).stdout;
    status[status.find("nodes: ").unwrap()..status.find("\navailability:").unwrap()].to_string()
}

fn status(kup: &Kup) -> Value {
    kup.run("status --json").exits(0).json().remove(0)
}

/// Removes the end of the journal, from the first line with a text on.
fn cut_journal(kup: &Kup, text: &str) {
    let path = run_dir(kup).join("journal.jsonl");
    let journal = fs::read_to_string(&path).unwrap();
    let end = journal[..journal.find(text).unwrap()].rfind('\n').unwrap();
    fs::write(&path, &journal[..=end]).unwrap();
}

#[test]
fn each_pool_has_its_progress_and_a_broken_node_has_its_versions() {
    let kup = Kup::new().with("pools.toml", POOLS);
    kup.run("upgrade v1.37.3 --sim pools.toml --fault F23@app2 --yes").exits(3);
    expect![[r#"
        nodes: 2 of 6 done, 3 pending, 1 failed
          pool           done    in progress  pending  kubelets
          control plane  1 of 1  0            0        v1.37.3
          app            1 of 3  0            1        v1.37.3 (1), v1.36.8 (2)  failed: app2
          db             0 of 2  0            2        v1.36.8

        nodes that need attention:
          node  pool  state   kubelet                      problem
          app2  app   failed  v1.36.8 (v1.37.3 installed)  `restart kubelet` failed
    "#]]
    .assert_eq(&nodes(&kup));
    let broken = json!({"node": "app2", "pool": "app", "state": "failed", "version": "v1.36.8", "installed": "v1.37.3",
        "problem": "`restart kubelet` failed"});
    assert_eq!(status(&kup)["nodes"][2], broken);
    kup.run("status").prints(", first caused by draining app1\n");
    kup.run("report").prints("<tr><td>app</td><td>1 of 3</td>").prints("v1.36.8 (v1.37.3 installed)");

    cut_journal(&kup, "workers/app1/restart-kubelet");
    expect![[r#"
        nodes: 1 of 6 done, 1 in progress, 4 pending
          pool           done    in progress  pending  kubelets
          control plane  1 of 1  0            0        v1.37.3
          app            0 of 3  1 (app1)     2        v1.36.8
          db             0 of 2  0            2        v1.36.8
    "#]]
    .assert_eq(&nodes(&kup));
    // All nodes have their downloads by now.
    cut_journal(&kup, "control_plane/cp1/");
    kup.run("status").prints("nodes: 0 of 6 done, 6 pending\n");
}

#[test]
fn nodes_that_are_rolled_back_have_their_old_version() {
    let shape = "version = \"v1.37.3\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 3\nversion = \"v1.36.8\"\n";
    let kup = Kup::new().with("c.toml", shape);
    kup.run("run std/workers-only --sim c.toml --fault F23@w2 --yes").exits(3);
    kup.run("rollback --yes").exits(0);
    expect![[r#"
        nodes: 0 of 3 done, 1 pending, 2 rolled back
          pool  done    in progress  pending  kubelets
          w     0 of 3  0            1        v1.36.8   rolled back: w1, w2
    "#]]
    .assert_eq(&nodes(&kup));
}

#[test]
fn work_is_shown_apart_from_the_window_and_the_soak() {
    let kup = Kup::new();
    let run = "upgrade v1.37.3 --sim 1+2@v1.36.8 --yes --set soak=30m --set".split(' ');
    let ran = kup.run_args(&run.chain(["window=Thu 10:00-20:00 UTC"]).collect::<Vec<&str>>()).exits(0);
    let waits = " waiting for the window, 30m00s of soak time";
    ran.says(waits);
    kup.run("status").prints(waits);
    kup.run("report").prints(waits);
    let status = status(&kup);
    let spent = |part: &str| status["spent"][part].as_u64().unwrap();
    assert_eq!(status["at"], spent("work") + spent("window") + spent("soak"));
    // A simulation starts on a Thursday at midnight.
    assert!((590..600).contains(&(spent("window") / 60_000)), "{status}");
    assert!((1..20).contains(&(spent("work") / 60_000)), "{status}");
}
