//! The container runtime moves with Kubernetes in simulated clusters: in one drain, after its checks, and back if it fails.

use std::path::Path;

use engine::event::{Event, Outcome};
use engine::scheduler::Input;
use runtime::journal::RunStore;
use runtime::port::Command;
use sim::world::lock;
use sim::{Cluster, Shape};

use crate::support::simulation::{Given, Job, Point, SimulatedRun, ann, planned, shipped};
use crate::support::{Kup, side_by_side, tier};

macro_rules! shape {
    ($more:literal) => {
        concat!(
            "version = \"v1.35.12\"\ncontrol_plane = 1\nworkload = []\n",
            $more,
            "[[pool]]\nname = \"w\"\ncount = 2\n"
        )
    };
}

const APT: &str = shape!("");
const DNF: &str = shape!("packages = \"dnf\"\n");
const ZYPPER: &str = shape!("packages = \"zypper\"\n");
const FILES: &str = shape!("components = \"kubespray\"\n");

const AUTO: Given = &[("target", "v1.36.8"), ("container_runtime", "auto"), ("soak", "0s")];
const WITHOUT: Given = &[("target", "v1.36.8")];

const CONFIGURATION: &str = "/etc/containerd/config.toml";
const RUNC: &str = "version = 2\n[plugins.\"io.containerd.grpc.v1.cri\".containerd.runtimes.runc]\n";
const SYSTEMD: &str = "options = { SystemdCgroup = true }\n";

/// containerd 1 ignores this setting. containerd 2 reads it without an error, and then starts without its CRI plugin.
const UNKNOWN_IO: &str = "io_type = \"pipe\"\n";

/// Starts a cluster in which one node has these files.
fn cluster(shape: &str, node: &str, files: &[(&str, &str)]) -> Cluster {
    let cluster = Cluster::start(Shape::from_toml(shape).unwrap(), 7, Vec::new());
    for (path, text) in files {
        lock(&cluster.world).nodes[node].files.write(path, *text, 0o644);
    }
    cluster
}

async fn upgrade(cluster: Cluster, given: Given) -> SimulatedRun {
    let job = Job { playbook: "kubeadm-minor", given, shape: "" };
    SimulatedRun::on(cluster, &job, &shipped(job.playbook, "")).await
}

/// Returns the blockers and the warnings of an upgrade.
fn findings(shape: &str, files: &[(&str, &str)], given: Given) -> String {
    sim::runtime().block_on(async {
        let cluster = cluster(shape, "w1", files);
        let program = shipped("kubeadm-minor", "");
        let plan = planned(&cluster, &cluster.ports(), &program, given, &[], Path::new("/job")).await;

        let mut lines: Vec<String> = Vec::new();
        lines.extend(plan.failed.blockers.iter().map(|(_, failure)| format!("blocked: {}", failure.message)));
        for step in &plan.plan.steps {
            lines.extend(step.work.warnings().iter().map(|warning| format!("warning: {warning}")));
        }
        lines.join("\n")
    })
}

/// Returns the kubelet and the runtime that a node reports, and the release of its crictl.
async fn releases(run: &SimulatedRun, name: &str) -> String {
    let shell = run.ports.shells.on(name);
    let mut crictl = String::new();
    for path in ["/usr/bin/crictl", "/usr/local/bin/crictl"] {
        crictl += &shell.run(&Command::read([path, "--version"])).await.unwrap().stdout;
    }

    let inventory = stdlib::inventory::read(&run.ports, None, &[]).await.unwrap();
    let node = &inventory.nodes[name];
    let crictl = crictl.split_whitespace().last().unwrap_or_default();
    format!("{} {} {crictl}", node.kubelet.as_ref().unwrap(), node.runtime)
}

fn failures(run: &SimulatedRun, store: &RunStore) -> String {
    let is_failure = |event: &Event| matches!(event, Event::StepFailed { .. });
    format!("{:?}", run.events(store).into_iter().filter(is_failure).collect::<Vec<_>>())
}

fn roll_back(node: &str) -> Input {
    Input::RollbackNode { node: node.into(), by: "ann".into(), why: String::new() }
}

#[test]
fn the_runtime_and_crictl_move_in_the_one_drain_of_each_node() {
    for (shape, release) in [(APT, "2.3.9"), (DNF, "2.3.9"), (ZYPPER, "2.3.9"), (FILES, "2.3.9")] {
        sim::runtime().block_on(async {
            let root = tempfile::tempdir().unwrap();
            let store = RunStore::new(root.path());
            let run = upgrade(cluster(shape, "w1", &[]), AUTO).await;
            assert_eq!(
                run.begin(&store, None).await,
                Some(Outcome::Done),
                "{shape}: {}",
                failures(&run, &store)
            );

            let changed = run.changed(&store);
            assert_eq!(changed.iter().filter(|key| key.contains("/drain")).count(), 3, "{changed:?}");
            for node in ["cp1", "w1", "w2"] {
                assert_eq!(
                    releases(&run, node).await,
                    format!("v1.36.8 containerd://{release} v1.36.0"),
                    "{shape}"
                );
            }
        });
    }
}

#[test]
fn without_the_setting_the_plan_has_no_step_for_the_runtime_and_names_the_setting() {
    let kup = Kup::new().with("shape.toml", APT);
    let ran = kup.run("plan std/kubeadm-minor --set target=v1.36.8 --sim shape.toml --json").exits(0);
    let plan = ran.json().into_iter().find(|line| line["type"] == "plan").unwrap();

    let verbs: Vec<&str> =
        plan["steps"].as_array().unwrap().iter().filter_map(|step| step["action"].as_str()).collect();
    assert!(
        verbs.contains(&"drain")
            && !verbs.iter().any(|verb| verb.contains("runtime") || verb.contains("crictl"))
    );
    assert!(findings(APT, &[], WITHOUT).contains("add `--set container_runtime=auto`"));
    assert!(!findings(APT, &[], AUTO).contains("containerd"));
}

#[test]
fn a_step_that_containerd_does_not_support_blocks_the_upgrade() {
    let text = findings(APT, &[], &[("target", "v1.36.8"), ("container_runtime", "2.2")]);
    assert!(text == "blocked: containerd does not support upgrading from 1.7.27 to 2.2", "{text}");

    let text = findings(shape!("containerd = \"1.6.39\"\n"), &[], WITHOUT);
    assert!(text.contains("upgrade to 2.0.9 first") && !text.contains("container_runtime"), "{text}");
    let text = findings(APT, &[], &[("target", "v1.36.8"), ("container_runtime", "latest")]);
    assert!(text.contains("blocked: `latest` is not a valid containerd version"), "{text}");
}

#[test]
fn the_plan_names_the_settings_that_the_new_release_lacks_or_deprecates() {
    let with = |more: &str| findings(APT, &[(CONFIGURATION, &format!("{RUNC}{SYSTEMD}{more}"))], AUTO);

    let text = with("runtime_root = \"/run/runc\"\n");
    assert!(
        text.contains(
            "blocked: w1: containerd 2.3.9 no longer supports a feature in use: The `runtime_root`"
        ),
        "{text}"
    );
    let text = with("runtime_type = \"io.containerd.runc.v1\"\n");
    assert!(
        text.contains("blocked: w1: containerd 2.3.9 cannot start pods with a v1 `runtime_type`"),
        "{text}"
    );
    let text = with("[plugins.\"io.containerd.grpc.v1.cri\".registry.mirrors.a]\nendpoint = []\n");
    assert!(
        !text.contains("blocked") && text.contains("warning: w1: containerd warns: The `mirrors`"),
        "{text}"
    );
}

#[test]
fn a_configuration_that_the_downloaded_containerd_refuses_stops_the_run_before_any_change() {
    for shape in [APT, FILES] {
        sim::runtime().block_on(async {
            let root = tempfile::tempdir().unwrap();
            let store = RunStore::new(root.path());
            let run = upgrade(cluster(shape, "w2", &[(CONFIGURATION, "version = 9\n")]), AUTO).await;
            assert_eq!(run.begin(&store, None).await, Some(Outcome::Paused));

            let failures = failures(&run, &store);
            assert!(
                failures.contains("cannot read /etc/containerd/config.toml") && failures.contains("got `9`"),
                "{failures}"
            );
            let changed = run.changed(&store);
            assert!(changed.iter().all(|key| key.starts_with("downloads/")), "{changed:?}");
        });
    }
}

#[test]
fn a_worker_whose_runtime_does_not_come_back_has_its_error_and_goes_back() {
    for shape in [APT, FILES] {
        sim::runtime().block_on(async {
            let root = tempfile::tempdir().unwrap();
            let store = RunStore::new(root.path());
            let file = format!("{RUNC}{SYSTEMD}{UNKNOWN_IO}");
            let run = upgrade(cluster(shape, "w1", &[(CONFIGURATION, &file)]), AUTO).await;
            assert_eq!(run.begin(&store, None).await, Some(Outcome::Paused));

            let failures = failures(&run, &store);
            assert!(
                failures.contains("containerd logged") && failures.contains("`io_type` can only be"),
                "{failures}"
            );

            run.resume(&store, &ann(), roll_back("w1")).await;
            assert_eq!(releases(&run, "w1").await, "v1.35.12 containerd://1.7.27 v1.35.0", "{shape}");
            let inventory = stdlib::inventory::read(&run.ports, None, &[]).await.unwrap();
            assert!(inventory.nodes["w1"].ready && !inventory.nodes["w1"].unschedulable, "{shape}");
        });
    }
}

/// Starts a cluster in which w1 has a package of containerd that no repository has, and a configuration with which the new one fails.
fn with_old_package(shape: &str) -> Cluster {
    let cluster = cluster(shape, "w1", &[(CONFIGURATION, &format!("{RUNC}{SYSTEMD}{UNKNOWN_IO}"))]);
    lock(&cluster.world).nodes["w1"].packages.others.insert("containerd.io".into(), "1.7.27-0ubuntu1".into());
    cluster
}

fn drop_ins(run: &SimulatedRun, node: &str) -> String {
    let world = lock(&run.cluster.world);
    let files = &world.nodes[node].files;
    files.under("/etc/systemd/system/containerd.service.d").filter_map(|path| files.text(path)).collect()
}

#[test]
fn a_worker_goes_back_to_a_package_that_no_repository_has() {
    sim::runtime().block_on(async {
        let root = tempfile::tempdir().unwrap();
        let store = RunStore::new(root.path());
        let run = upgrade(with_old_package(APT), AUTO).await;
        assert_eq!(run.begin(&store, None).await, Some(Outcome::Paused));
        assert!(drop_ins(&run, "w1").ends_with("[Service]\nLimitNOFILE=infinity\n"));

        run.resume(&store, &ann(), roll_back("w1")).await;
        assert_eq!(releases(&run, "w1").await, "v1.35.12 containerd://1.7.27 v1.35.0");
        assert_eq!(drop_ins(&run, "w1"), "");
    });
}

#[test]
fn a_package_that_kup_cannot_keep_needs_a_decision_before_any_change() {
    sim::runtime().block_on(async {
        let root = tempfile::tempdir().unwrap();
        let store = RunStore::new(root.path());
        let run = upgrade(with_old_package(&format!("{DNF}packages = \"dnf\"\n")), AUTO).await;
        assert_eq!(run.begin(&store, None).await, Some(Outcome::Paused));

        let failures = failures(&run, &store);
        assert!(
            failures.contains("no-old-package") && failures.contains("containerd.io 1.7.27-0ubuntu1"),
            "{failures}"
        );
        assert!(run.changed(&store).iter().all(|key| key.starts_with("downloads/")));
    });
}

#[test]
fn the_plan_names_the_release_and_the_limit_and_a_setting_takes_the_new_default() {
    const PLAN: &str = "std/kubeadm-minor --set target=v1.36.8 --set container_runtime=auto --sim shape.toml";
    let kup = Kup::new().with("shape.toml", APT);
    kup.run(&format!("plan {PLAN}"))
        .exits(0)
        .prints("containerd 1.7.27 to 2.3.9, keeping the old open-file limit");

    let ran = kup.run(&format!("run {PLAN} --set turn_off=old_limits --yes")).exits(0);
    ran.prints("containers can open only 1,024 files")
        .prints("the open-files limit in pods changed from 1048576 to 1024");
}

#[test]
fn the_plan_of_a_patch_release_announces_no_drop_in() {
    let kup = Kup::new().with("shape.toml", APT);
    let plan = kup
        .run("plan std/containerd --set release=1.7.28 --sim shape.toml --verbose")
        .exits(0)
        .prints("1.7.27 to 1.7.28");
    assert!(!plan.stdout.contains("in a drop-in"), "{}", plan.stdout);
}

#[test]
fn one_decision_takes_an_unsupported_step_and_nothing_else() {
    const PLAN: &str =
        "plan std/kubeadm-minor --set target=v1.36.8 --set container_runtime=2.2 --sim shape.toml";
    let kup = Kup::new().with("shape.toml", APT);
    kup.run(PLAN).exits(4).says("runtime@1.7-to-2.2").says("use 2.3.9 instead");
    kup.run(&format!("{PLAN} --accept runtime@1.7-to-2.2 --why tested")).exits(0);
}

#[test]
fn a_setting_that_the_new_containerd_ignores_stops_the_run_before_any_change() {
    sim::runtime().block_on(async {
        let root = tempfile::tempdir().unwrap();
        let store = RunStore::new(root.path());
        let table = "[plugins.\"io.containerd.grpc.v1.cri\".registry.configs.\"harbor.example\".tls]\nca_file = \"/ca.crt\"\n";
        let run = upgrade(cluster(APT, "w2", &[(CONFIGURATION, &format!("{RUNC}{SYSTEMD}{table}"))]), AUTO).await;
        assert_eq!(run.begin(&store, None).await, Some(Outcome::Paused));

        let failures = failures(&run, &store);
        assert!(failures.contains("ignored-setting") && failures.contains("harbor.example.tls.ca_file"), "{failures}");
        assert!(run.changed(&store).iter().all(|key| key.starts_with("downloads/")));
    });
}

#[test]
fn a_control_plane_node_has_its_old_runtime_again_at_the_pause() {
    sim::runtime().block_on(async {
        let root = tempfile::tempdir().unwrap();
        let store = RunStore::new(root.path());
        let file = format!("{RUNC}{SYSTEMD}{UNKNOWN_IO}");
        let run = upgrade(cluster(APT, "cp1", &[(CONFIGURATION, &file)]), AUTO).await;
        assert_eq!(run.begin(&store, None).await, Some(Outcome::Paused));
        assert_eq!(releases(&run, "cp1").await, "v1.35.12 containerd://1.7.27 v1.35.0");

        lock(&run.cluster.world).nodes["cp1"].files.write(CONFIGURATION, format!("{RUNC}{SYSTEMD}"), 0o644);
        let resume = Input::StartRun { by: "ann".into(), why: String::new() };
        assert_eq!(run.resume(&store, &ann(), resume).await, Outcome::Done);
        assert_eq!(releases(&run, "cp1").await, "v1.36.8 containerd://2.3.9 v1.36.0");
    });
}

#[test]
fn a_killed_upgrade_of_the_runtime_continues_or_goes_back_with_its_hold() {
    const JOB: Job = Job { playbook: "containerd", given: &[("release", "2.3.4")], shape: "" };
    const PACKAGES: &str = "version = \"v1.35.12\"\ncontrol_plane = 1\nworkload = []\n";
    const PLAIN: &str =
        "version = \"v1.35.12\"\ncontrol_plane = 1\nworkload = []\ncomponents = \"kubespray\"\n";

    let program = shipped(JOB.playbook, "");
    let mut cases = Vec::new();
    for change in tier::sample(1..=30, 3) {
        for goes_back in [false, true] {
            cases.extend([PACKAGES, PLAIN].map(|shape| (shape, change, goes_back)));
        }
    }

    let wrong = side_by_side(&cases, |(shape, change, goes_back)| {
        sim::runtime().block_on(async {
            let root = tempfile::tempdir().unwrap();
            let store = RunStore::new(root.path());
            let cluster = cluster(shape, "cp1", &[]);
            lock(&cluster.world).nodes["cp1"].packages.held.insert("containerd.io".to_string());
            let run = SimulatedRun::on(cluster, &JOB, &program).await;
            if run.begin(&store, Some(Point::Change(*change))).await.is_some() {
                return Vec::new();
            }

            let (input, release) = match goes_back {
                true => (Input::Rollback { by: "ann".into(), why: String::new() }, "1.7.27"),
                false => (Input::StartRun { by: "ann".into(), why: String::new() }, "2.3.4"),
            };
            let outcome = run.resume(&store, &ann(), input).await;
            run.end(&store).await;

            let found = releases(&run, "cp1").await;
            let is_held = lock(&run.cluster.world).nodes["cp1"].packages.held.contains("containerd.io");
            let is_right = outcome != Outcome::Paused && found.contains(release) && is_held;
            Vec::from_iter(
                (!is_right).then(|| format!("{shape} {change} {goes_back}: {outcome:?}, {found}, {is_held}")),
            )
        })
    });
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_copy_of_an_older_playbook_does_not_ignore_the_setting() {
    let playbook = "use std/preflight\nplaybook \"p\"\nstage s {\n  check node risks to=v1.35.12\n  \
                    each node in workers {\n    drain\n    install kubelet version=v1.35.12\n    restart kubelet\n    \
                    wait healthy\n    uncordon\n  }\n}\n";
    let kup = Kup::new().with("p.kup", playbook).with("shape.toml", APT);

    kup.run("plan p.kup --sim shape.toml").exits(0);
    kup.run("plan p.kup --sim shape.toml --set container_runtime=2.3")
        .exits(4)
        .says("does not upgrade the runtime");
}

#[test]
fn the_plan_finds_different_cgroup_drivers_in_both_directions() {
    const KUBELET: &str = "/var/lib/kubelet/config.yaml";
    let cgroupfs =
        "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\ncgroupDriver: cgroupfs\n";
    assert!(!findings(APT, &[], WITHOUT).contains("cgroup driver"));

    // Without a file, containerd has cgroupfs.
    let text = findings(APT, &[(CONFIGURATION, "")], WITHOUT);
    assert!(
        text.contains("w1: the kubelet uses the cgroup driver systemd, but containerd uses cgroupfs; pods"),
        "{text}"
    );
    let text = findings(shape!("containerd = \"2.3.4\"\n"), &[(CONFIGURATION, "")], WITHOUT);
    assert!(text.contains("containerd uses cgroupfs; the kubelet follows the runtime"), "{text}");

    let ran = sim::runtime().block_on(async {
        let cluster = cluster(APT, "w1", &[(KUBELET, cgroupfs)]);
        let program = shipped("node-reboot", "");
        let plan =
            planned(&cluster, &cluster.ports(), &program, &[("always", "true")], &[], Path::new("/job"))
                .await;
        format!("{:?}", plan.failed.risks)
    });
    assert!(
        ran.contains("the kubelet uses the cgroup driver cgroupfs, but containerd uses systemd"),
        "{ran}"
    );
}

#[test]
fn crictl_and_ctr_use_the_socket_of_the_kubelet() {
    let listens = format!("{RUNC}{SYSTEMD}[grpc]\naddress = \"/run/own/containerd.sock\"\n");
    let flags = "KUBELET_EXTRA_ARGS=--container-runtime-endpoint=unix:///run/own/containerd.sock\n";

    for shape in [APT, shape!("crictl = false\n")] {
        sim::runtime().block_on(async {
            let root = tempfile::tempdir().unwrap();
            let store = RunStore::new(root.path());
            let cluster =
                cluster(shape, "cp1", &[(CONFIGURATION, &listens), ("/etc/default/kubelet", flags)]);
            let ask = Command::read(["ctr", "-n", "k8s.io", "tasks", "ls"]).as_root();
            assert!(!cluster.ports().shells.on("cp1").run(&ask).await.unwrap().ok());

            let run = upgrade(cluster, &[("target", "v1.36.8"), ("soak", "0s")]).await;
            assert_eq!(run.begin(&store, None).await, Some(Outcome::Done), "{}", failures(&run, &store));
        });
    }
}
