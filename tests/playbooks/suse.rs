//! Simulated clusters with zypper. `tests/tools/zypper.rs` has the real program.

use crate::cli::{changes, nodes_of, run_id};
use crate::support::Kup;

const SHAPE: &str = "version = \"v1.33.4\"\ncontrol_plane = 1\npackages = \"zypper\"\n[[pool]]\nname = \"w\"\ncount = 2\npackages = \"zypper\"\n";

#[test]
fn kubernetes_and_the_system_are_upgraded_also_with_a_busy_zypper_or_mirror() {
    for fault in ["", "--fault F02@w1", "--fault F61@w1"] {
        let kup = Kup::new().with("s.toml", SHAPE);
        let line = format!("run std/kubeadm-and-os --sim s.toml --set target=v1.34.2 --yes --json {fault}");
        let changed = changes(&kup.run(&line).exits(0));
        assert_eq!(nodes_of(&changed, "os upgrade"), ["cp1", "w2", "w1"], "{fault}");
        assert_eq!(nodes_of(&changed, "restart kubelet"), ["cp1", "w2", "w1"], "{fault}");
    }
}

#[test]
fn a_worker_goes_back_to_the_repository_of_its_old_minor_version() {
    let shape = SHAPE.replace("v1.33.4", "v1.34.2") + "version = \"v1.33.4\"\n";
    let kup = Kup::new().with("s.toml", shape);
    let ran = kup.run("run std/workers-only --sim s.toml --yes --json").exits(0);
    assert_eq!(nodes_of(&changes(&ran), "restart kubelet"), ["w1", "w2"]);
    kup.run(&format!("rollback {} --yes", run_id(&kup))).exits(0);
}
