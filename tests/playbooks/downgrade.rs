//! `std/rollback-worker` and `std/rollback-control-plane`: what is rolled back, in which order, and when they refuse.

use crate::cli::{changes, nodes_of, position, run_id, undone};
use crate::support::Kup;

/// Returns a cluster with v1.34.2. If `upgraded` is set, kubeadm has upgraded it from v1.33.4.
fn shape(planes: u32, manager: &str, workers: u32, upgraded: bool) -> String {
    let from = if upgraded { "upgraded_from = \"v1.33.4\"\n" } else { "" };
    format!(
        "version = \"v1.34.2\"\n{from}control_plane = {planes}\npackages = \"{manager}\"\n\
         [[pool]]\nname = \"w\"\ncount = {workers}\npackages = \"{manager}\"\n"
    )
}

fn kup() -> Kup {
    Kup::new()
        .with("one.toml", shape(1, "apt", 2, true))
        .with("three.toml", shape(3, "dnf", 2, true))
        .with("five.toml", shape(5, "apt", 1, true))
        .with("new.toml", shape(3, "apt", 1, false))
}

#[test]
fn workers_go_back_with_a_drain_and_their_previous_configuration() {
    for (file, workers) in [("one.toml", 2), ("three.toml", 2), ("five.toml", 1)] {
        let ran = kup()
            .run(&format!("run std/rollback-worker --sim {file} --yes --json --set to=v1.33.4"))
            .exits(0);
        let all = changes(&ran);
        assert!(all.iter().all(|one| one.contains(" on w")), "{file}: {all:?}");
        for verb in ["drain", "install", "restore kubelet configuration", "restart kubelet", "uncordon"] {
            assert_eq!(nodes_of(&all, verb).len(), workers, "{file}: {verb}");
        }
        assert!(
            position(&all, "restore kubelet configuration on w1") < position(&all, "restart kubelet on w1"),
            "{file}"
        );
    }
    let ran = kup().run("run std/rollback-worker --sim three.toml --yes --json --set to=v1.34.2").exits(0);
    assert_eq!(changes(&ran), [""; 0], "a kubelet with the same version is not changed");
}

#[test]
fn a_worker_whose_kubelet_does_not_run_stays_cordoned() {
    let kup = kup();
    kup.run("run std/rollback-worker --sim one.toml --fault F23@w2 --yes --set to=v1.33.4").exits(3);
    kup.run_args(&["skip", "workers/w2/restart-kubelet", "--why", "by hand"]).exits(0);
    let ran = kup.run("resume --yes").exits(3);
    ran.prints("kubelet on w2 is crash-looping: auto-restart, last exit code 1");
    kup.run("status").exits(0).prints("\ncordoned by this run: w2\n");
}

#[test]
fn a_run_names_the_holds_of_a_worker_that_is_excluded_during_its_installation() {
    let kup = kup();
    let ran = kup.run("run std/rollback-worker --sim one.toml --fault F60@w2 --yes --set to=v1.33.4");
    ran.exits(3).says("waiting for the installation");

    let ran = kup.run("resume --without w2 --yes").exits(0);
    ran.says("possibly unheld: kube").says(" on w2; std/release restores the package hold");
}

#[test]
fn workers_go_back_only_as_far_as_the_version_skew_policy_allows() {
    let kup = kup();
    kup.run("plan std/rollback-worker --sim one.toml --set to=v1.30.4")
        .exits(4)
        .says("too old for the API servers");
    kup.run("plan std/rollback-worker --sim one.toml --set to=v1.34.3")
        .exits(4)
        .says("newer than the oldest API server");
    // `install` only downgrades if the playbook allows it.
    let down = "use std/kubeadm\nplaybook \"p\"\nstage s { each node in workers { drain\n install kubelet version=v1.33.4 } }\n";
    let ran = kup.with("down.kup", down).run("run down.kup --sim one.toml --yes");
    assert_ne!(ran.code, 0);
    assert!(format!("{}{}", ran.stdout, ran.stderr).contains("down=allow"), "{}{}", ran.stdout, ran.stderr);
}

#[test]
fn a_downgrade_of_workers_can_be_rolled_back() {
    let ran = kup()
        .run("run std/rollback-worker --sim three.toml --fault F40@w2 --yes --json --set to=v1.33.4")
        .exits(0);
    assert_eq!(nodes_of(&changes(&ran), "restart kubelet").len(), 2);
    let text = kup().run("doc std/rollback-worker").stdout;
    let text = text.replace(
        "stage validate { wait healthy cluster }",
        "stage validate { read command \"false\" on=local { retry 0 } }",
    );
    let kup = kup().with("mine.kup", text);
    kup.run("run mine.kup --sim three.toml --yes --json --set to=v1.33.4").exits(3);
    let ran = kup.run("rollback --yes --json").exits(0);
    assert_eq!(["install", "restore kubelet configuration"].map(|action| undone(&ran, action)), [2, 2]);
}

const BACK: &str = "run std/rollback-control-plane --yes --json --set to=v1.33.4";

#[test]
fn a_control_plane_goes_back_by_one_minor_version_after_its_kubelets() {
    for (file, planes, workers) in [("one.toml", 1, 2), ("three.toml", 3, 2), ("five.toml", 5, 1)] {
        let kup = kup();
        let first = kup.run(&format!("{BACK} --sim {file}")).exits(3);
        assert_eq!(changes(&first), [""; 0], "{file}: nothing changes before the approval");
        let ran = kup.run(&format!("approve {} --json", run_id(&kup))).exits(0);
        let all = changes(&ran);
        assert_eq!(nodes_of(&all, "restart kubelet").len(), planes + workers, "{file}");
        assert_eq!(nodes_of(&all, "restore static pods").len(), planes, "{file}");
        assert_eq!(nodes_of(&all, "etcd snapshot").len(), 1, "{file}");
        let last = all.iter().rposition(|one| one.starts_with("restart kubelet on ")).unwrap();
        assert!(last < position(&all, "set kube-proxy version"), "{file}: kubelets first");
        assert!(
            position(&all, "set kube-proxy version") < position(&all, "restore static pods on cp1"),
            "{file}"
        );
        assert!(
            position(&all, "set cluster version")
                > position(&all, &format!("restore static pods on cp{planes}")),
            "{file}"
        );
        // kubelet and kubectl, and then kubeadm, so that a newer patch of the older minor version can be installed.
        assert_eq!(nodes_of(&all, "install").len(), 2 * (planes + workers), "{file}");
        assert!(ran.stdout.contains("etcd on cp1 is unchanged"), "{file}");
    }
}

#[test]
fn the_api_servers_wait_for_a_running_worker_that_was_excluded() {
    let kup = kup();
    kup.run(&format!("{BACK} --sim one.toml --fault F51@w1")).exits(3);
    let run = run_id(&kup);
    let blocked = kup.run(&format!("approve {run}")).exits(3);
    assert!(!blocked.stderr.contains("--without w1"), "{}", blocked.stderr);

    kup.run(&format!("runs repair w1 {run}")).exits(0);
    let back = format!("run std/rollback-worker --set to=v1.33.4 --set which=w1 --sim run:{run}");
    kup.run(&format!("resume {run} --without w1 --yes"))
        .exits(3)
        .says("w1 is excluded, but its kubelet v1.34.2 would be newer than the API servers")
        .says(&format!("next: kup {back}\nnext: kup resume {run}\n"));

    kup.run(&format!("{back} --yes")).exits(0).says(&format!("is not finished\nnext: kup resume {run}\n"));
    let ran = kup.run(&format!("resume {run} --yes")).exits(0);
    assert!(!ran.stderr.contains("safety rule violated"), "{}", ran.stderr);
}

#[test]
fn an_impossible_downgrade_is_refused_before_any_change() {
    let kup = kup();
    let ran = kup.run("plan std/rollback-control-plane --sim new.toml --set to=v1.33.4").exits(4);
    let ran = ran
        .says("has no v1.33.4 manifests")
        .says("without them, this node cannot be downgraded")
        .says("[check-rollback, which cannot be accepted: a later step would fail]");
    assert!(!ran.stderr.contains("--accept check-rollback"), "{}", ran.stderr);
    kup.run("plan std/rollback-control-plane --sim three.toml --set to=v1.32.4")
        .exits(4)
        .says("more than one minor version ahead of");
    kup.run("plan std/rollback-control-plane --sim three.toml --set to=v1.35.0")
        .exits(4)
        .says("this is an upgrade, not a downgrade: `kup run std/kubeadm-minor --set target=v1.35.0 --sim three.toml`");
}

#[test]
fn a_downgrade_of_the_control_plane_can_be_rolled_back() {
    let kup = kup();
    kup.run(&format!("{BACK} --sim three.toml --fault F40@cp2")).exits(3);
    kup.run(&format!("approve {} --json", run_id(&kup))).exits(0);
    let text = kup.run("doc std/rollback-control-plane").stdout;
    let text = text.replace(
        "stage validate { validate cluster to=to }",
        "stage validate { read command \"false\" on=local { retry 0 } }",
    );
    let kup = self::kup().with("mine.kup", text);
    kup.run("run mine.kup --yes --json --set to=v1.33.4 --sim three.toml").exits(3);
    kup.run(&format!("approve {} --json", run_id(&kup))).exits(3);
    let ran = kup.run("rollback --yes --json").exits(0);
    let actions = ["restore static pods", "set cluster version", "set kube-proxy version"];
    assert_eq!(actions.map(|action| undone(&ran, action)), [3, 1, 1]);
}
