//! The details of a plan, and the one forecast that all views show.

use expect_test::expect;

use crate::support::Kup;

const JOB: &str = "std/kubeadm-minor --set target=v1.36.8 --sim prod.toml";

fn prod() -> Kup {
    Kup::new().with("prod.toml", include_str!("prod.toml"))
}

#[test]
fn the_details_for_43_nodes_fit_on_one_page() {
    let plan = prod().run(&format!("plan {JOB} --set soak=10m")).exits(0);
    assert!(plan.stdout.lines().count() + plan.stderr.lines().count() <= 72, "{plan:?}");
    expect![[r#"
        Upgrade a kubeadm cluster by one minor version, control plane first
        prod.toml (simulated): control plane v1.35.12, 40 workers v1.35.12 → v1.36.8

          backup         etcd snapshot into ./snapshots
          control plane  cp1, cp2, cp3: one at a time                                 about 8m
          workers        40 nodes: app1 first, a soak of 10m, then up to 4 at a time  about 48m
          the canary will be nearly empty (move pods back: `--set canary_pods=true`)

        Settings  target=v1.36.8 (--set)  soak=10m (--set)

        Checks    18 passed, 1 warning, 1 note
                  ! all machines: containerd 1.7.27: v1.35 is the last Kubernetes version that guarantees support for containerd 1.x
                    fix: add `--set container_runtime=auto`, which upgrades it during the same drain
                  - the plan was rehearsed with 6 of 40 workers; the rest have the same steps and versions

        Impact    1 workload will be down for up to 2m: shop/billing
                  5 others will be temporarily degraded
                  workload             min ready pods             total time    first at
                  shop/billing         0 of 1: down               about 2m      app11, after 22m
                  kube-system/coredns  1 of 2                     less than 1m  app1, after 9m
                  db/postgres          2 of 3                     about 11m     data4, after 20m
                  db/kafka             2 of 3                     about 5m      data1, after 22m
                  ml/train             3 of 4                     about 26m     gpu1, after 31m
                  shop/web             18 to 23 of 24, likely 18  less than 1m  app18, after 21m
                  pods on 40 nodes are evicted and rescheduled on other nodes
                  the API server on 3 nodes may restart

        Extras    kup moves the etcd leader, patches `--etcd-servers`, stops static pods before kubelet upgrades, stops old API servers, starts test pods
                  these steps are not part of the upstream procedure; see `kup doc how-it-works`

        Duration  about 57m (45m to 3h25m)
                  47m of work (27m of it waiting for pods), 10m of soak time

        Rollback  `kup rollback` works until `kubeadm upgrade apply` starts on cp1
                  until `kubeadm upgrade apply` starts on cp1 (less than 1m into the run): `kup rollback`
                  later, workers only: `kup run std/rollback-worker --set to=v1.35.12 --sim run:RUN`
                  later, whole cluster: `kup run std/rollback-control-plane --set to=v1.35.12 --sim run:RUN`
                  RUN is the run ID
                  with `--set rollback_window=7d`, `kup rollback` can undo a minor upgrade for 7 days; see `kup doc roll-back`

        Steps     control plane: cp1, cp2, cp3, from v1.35.12 to v1.36.8
                  workers: app1 .. app30 (30), data1 .. data6 (6), from v1.35.12 to v1.36.8
                  GPU workers: gpu1 .. gpu4 (4), from v1.35.12 to v1.36.8
                  1. downloads
                    - cp1, cp2, cp3: download packages; download images
                    - app1 .. app30 (30), data1 .. data6 (6), gpu1 .. gpu4 (4): download packages; download images
                  2. backup
                    - etcd snapshot (on cp1); workload baseline
                  3. control plane
                    - order: one at a time
                      - cp1: check manifests; package repository; install kubeadm; wait healthy control_plane; kubeadm upgrade plan; leave service; kubeadm upgrade apply to=v1.36.8; drain; install kubelet, kubectl version=v1.36.8; restart kubelet; wait healthy; node test; uncordon; return to service; wait applications
                      - cp2, cp3: check manifests; package repository; install kubeadm; wait healthy control_plane; leave service; kubeadm upgrade node; drain; install kubelet, kubectl version=v1.36.8; restart kubelet; wait healthy; node test; uncordon; return to service; wait applications
                    - wait healthy control_plane
                  4. workers
                    - order: 1 node first as a canary, then a soak of 10m, then at most 4 at a time (3 at a time in app; one at a time in data)
                      - app1 .. app30 (30), data1 .. data6 (6): package repository; install kubeadm; kubeadm upgrade node; drain; install kubelet, kubectl version=v1.36.8; restart kubelet; wait healthy; node test; uncordon; wait applications
                    - order: after the others, one at a time
                      - gpu1 .. gpu4 (4): package repository; install kubeadm; kubeadm upgrade node; record pods; drain; install kubelet, kubectl version=v1.36.8; restart kubelet; wait healthy; wait gpus; node test; uncordon; wait pods; wait applications
                  5. validate
                    - wait healthy cluster; check versions; wait workloads

        395 changes, 18 checks passed; use `--steps` to list every step and command
        verdict: ready with warnings
        way back: `kup rollback` works until `kubeadm upgrade apply` starts on cp1
    "#]].assert_eq(&plan.stdout);
}

#[test]
fn a_larger_cluster_does_not_make_the_plan_longer() {
    let lines = |workers: usize| {
        let line = format!("plan std/kubeadm-minor --set target=v1.37.3 --sim 3+{workers}@v1.36.8");
        Kup::new().run(&line).exits(0).stdout.lines().count()
    };
    assert!(lines(300) <= lines(10) + 2);
}

#[test]
fn each_step_is_shown_on_request() {
    for line in [format!("plan {JOB} --steps"), "upgrade v1.36.8 --sim prod.toml --steps".to_string()] {
        let plan = prod()
            .run(&line)
            .exits(0)
            .prints("+ install kubeadm")
            .prints("wait pods <was.owners, known during the run>");
        assert!(!plan.stdout.contains('‹') && !plan.stdout.contains(" to check, "), "{}", plan.stdout);
    }
}

#[test]
fn the_plan_the_request_the_rehearsal_and_the_run_have_the_same_forecast() {
    let kup = prod();
    let plan = kup.run(&format!("plan {JOB} --json")).exits(0).json().remove(0);
    let rehearsal = kup.run(&format!("rehearse {JOB} --seeds 0 --json")).exits(0).json().remove(0);
    assert_eq!(
        (&plan["estimate"], &plan["applications"]),
        (&rehearsal["estimate"], &rehearsal["applications"])
    );
    assert_eq!(rehearsal["worst_moment"]["workload"], "shop/billing");
    assert_eq!(plan["applications"][0]["application"], "shop/billing");
    let text = kup.run(&format!("plan {JOB}")).stdout;
    let duration = text.lines().find_map(|line| line.strip_prefix("Duration  ")).unwrap();
    kup.run(&format!("plan {JOB} --markdown")).prints(&format!("| duration | {duration} |"));
    kup.run(&format!("rehearse {JOB} --seeds 0")).prints(&format!("without faults: {duration}\n"));
    // The time left still has the waits for the databases and the GPUs.
    let events = kup.run(&format!("run {JOB} --set canary_question=Well? --yes --json")).exits(3).json();
    let left = kup.run("status --json").json()[0]["left"].as_f64().unwrap();
    let share =
        (events.last().unwrap()["at"].as_f64().unwrap() + left) / plan["estimate"]["ms"].as_f64().unwrap();
    assert!((0.9..1.1).contains(&share), "{share}");
}

#[test]
fn a_batch_that_is_too_small_for_the_failures_gets_a_warning() {
    let kup = Kup::new();
    let up = "upgrade v1.37.3 --sim 1+5@v1.36.8 --failures 2 --set batch=1";
    let warning = "allows 2 failed workers, but the run pauses after 1";
    kup.run(&format!("{up} --dry-run")).exits(0).prints(warning).prints("use a `batch` of 3 or more");
    kup.run(&format!("{up} --yes")).exits(0).says(warning);
}

#[test]
fn the_default_batch_has_room_for_the_failures() {
    let kup = Kup::new();
    let plan = |more: &str| {
        kup.run(&format!("upgrade v1.37.3 --dry-run --json --sim {more}")).exits(0).json().remove(0)
    };

    assert_eq!(plan("1+5@v1.36.8")["params"]["batch"], "10%");
    assert_eq!(plan("1+20@v1.36.8 --failures 1")["params"]["batch"], "10%");
    assert_eq!(plan("1+5@v1.36.8 --set failures=2")["params"]["batch"], "10%");
    assert_eq!(plan("1+5@v1.36.8 --failures 3")["params"]["batch"], "10%", "more than half of the workers");

    let ran = kup.run("upgrade v1.37.3 --sim 1+5@v1.36.8 --failures 1 --fault F23@w2 --yes").exits(3);
    assert!(!ran.all().contains("use a `batch`"), "{}", ran.stderr);
    ran.prints("w5 done uncordon");
}
