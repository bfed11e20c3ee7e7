//! For disks and swap, the plan gives a user's step the benefit of the doubt, and the run asks the node.

use std::path::Path;

use engine::event::{Event, Outcome};
use engine::scheduler::Input;
use runtime::journal::RunStore;
use runtime::port::Command;
use sim::world::lock;
use sim::{Cluster, Fault, Shape};

use crate::plan::laws::program;
use crate::support::simulation::{Job, Point, SimulatedRun, ann, planned};
use crate::support::{Kup, side_by_side};

const JOB: Job = Job { playbook: "p", given: &[], shape: "1+2@v1.33.4" };
const REBOOT: &str = "reboot always=true";
const RESTART: &str = "restart kubelet";

/// The state of w1 before the run: a fault, and a command line.
type Setup = (&'static str, &'static str);
const SWAP_IS_ON: Setup = ("F53@w1", "true");
const SWAP_IN_FSTAB: Setup = ("", "echo 'UUID=2c3d none swap sw 0 0' > /etc/fstab");
const SWAP_SERVICE: Setup =
    ("", "install -D /etc/os-release /lib/systemd/system/zramswap.service && systemctl enable zramswap");
const MISSING_DISK: Setup = (
    "",
    "echo '/dev/sdc1 /old ext4 defaults 0 2' > /etc/fstab && echo '/dev/sda1 / ext4 rw 0 0' > /proc/mounts",
);
const LOST_DISK: Setup = ("F72@w1", "true");
const LOST_MANUAL_MOUNT: Setup = ("F72@w1", "rm /etc/fstab");

fn command(line: &str) -> String {
    format!("run command {line:?} {{ allow no-undo \"a test\" }}")
}

fn playbook(step: &str, restart: &str) -> String {
    let lane = format!("drain\n{step}\n{restart}\nwait healthy\nuncordon");
    format!("playbook \"P\"\nstage s {{ each node in workers where name == \"w1\" {{\n{lane}\n}} }}\n")
}

async fn cluster((fault, line): Setup) -> Cluster {
    let faults = fault.split_whitespace().map(|fault| Fault::parse(fault).unwrap()).collect();
    let cluster = Cluster::start(Shape::parse(JOB.shape).unwrap(), 7, faults);
    assert!(cluster.ports().shells.on("w1").run(&Command::change(["sh", "-c", line])).await.unwrap().ok());
    cluster
}

/// Returns the hints of the plan's blockers.
fn blockers(setup: Setup, step: &str) -> Vec<String> {
    sim::runtime().block_on(Box::pin(async {
        let cluster = cluster(setup).await;
        let program = program(&playbook(step, REBOOT));
        let plan = planned(&cluster, &cluster.ports(), &program, &[], &[], Path::new("/job")).await;
        assert_eq!(plan.failed.blockers.len() + plan.failed.risks.len(), 1, "{step}: it warns or refuses");
        plan.failed.blockers.iter().map(|(_, failure)| failure.hint.to_string()).collect()
    }))
}

#[test]
fn the_plan_accepts_each_repair_that_a_hint_advises() {
    let comment_out = command("sed -i '/2c3d/s/^/#/' /etc/fstab && systemctl daemon-reload");
    let nofail = r#"ensure line "/etc/fstab" "/dev/sdc1 /old ext4 nofail 0 2" replaces="/dev/sdc1""#;
    for (setup, hint, repair) in [
        (
            SWAP_IS_ON,
            "run `swapoff -a` on the node, and remove",
            command("swapoff -a; sed -i /swap/d /etc/fstab"),
        ),
        (SWAP_IN_FSTAB, "comment out this line, and run `systemctl daemon-reload`", comment_out),
        (SWAP_SERVICE, "run `systemctl disable zramswap`", command("systemctl disable zramswap")),
        (MISSING_DISK, "remove this line from /etc/fstab", command("sed -i /sdc1/d /etc/fstab")),
        (MISSING_DISK, "add the `nofail` option", nofail.to_string()),
    ] {
        let hints = blockers(setup, &command("true"));
        assert!(hints[0].contains(hint), "{hints:?}");
        assert_eq!(blockers(setup, &repair), [""; 0], "{repair}");
    }
}

#[test]
fn the_plan_accepts_the_usual_ways_to_turn_swap_off() {
    // The first ones are the hints for the other sources of swap.
    let lines = [
        "systemctl disable dphys-swapfile",
        "systemctl disable zram-config",
        "systemctl mask 'dev-zram0.swap'",
        "systemctl mask 'swapfile.swap'",
        "echo 'failSwapOn: false' >> /var/lib/kubelet/config.yaml",
        "systemctl disable --now dphys-swapfile",
        "systemctl stop swap.target",
        "grep -v swap /etc/fstab > /tmp/fstab && mv /tmp/fstab /etc/fstab",
        "tail -n +2 /proc/swaps | cut -d ' ' -f 1 | xargs swapoff",
        "apt-get purge -y zram-tools",
        "rm /swap.img",
        "puppet agent -t",
        "/opt/site/prepare-node --version 2",
        "touch /etc/cron.d/a; truncate -s 0 /etc/systemd/zram-generator.conf",
    ];
    let service = r#"ensure service "zramswap" enabled=false"#.to_string();
    for step in lines.map(command).into_iter().chain([service]) {
        assert_eq!(blockers(SWAP_SERVICE, &step), [""; 0], "{step}");
    }
}

#[test]
fn a_command_that_only_reads_repairs_nothing() {
    let lines = [
        "systemctl status zramswap; systemctl is-enabled zramswap",
        "swapon --show; swapon; zramctl; command -v swapoff",
        "grep swap /etc/fstab > /tmp/swap; findmnt --verify",
        "echo swapoff -a; sysctl vm.swappiness=1",
        "apt-get -s purge zram-tools; swapoff --version; swaplabel /dev/sda2; lscpu",
    ];
    let query = r#"read command "own-report swap /etc/fstab""#.to_string();
    for step in lines.map(command).into_iter().chain([query]) {
        for setup in [SWAP_IS_ON, SWAP_IN_FSTAB, SWAP_SERVICE, MISSING_DISK] {
            assert_eq!(blockers(setup, &step).len(), 1, "{step}: {setup:?}");
        }
    }
}

/// How a run has ended.
#[derive(Debug, PartialEq)]
struct End {
    failure: Option<String>,
    has_restarted: bool,
    is_cordoned: bool,
}

/// Runs a playbook, and resumes it if it is killed after some records. Also returns the length of its journal.
fn run(setup: Setup, text: &str, kill: Option<usize>) -> (End, usize) {
    sim::runtime().block_on(Box::pin(async {
        let run = SimulatedRun::on(cluster(setup).await, &JOB, &program(text)).await;
        let folder = tempfile::tempdir().unwrap();
        let store = RunStore::new(folder.path());
        let point = kill.map(|written| Point::Record { written, before_the_effects: true });
        if run.begin(&store, point).await.is_none() {
            run.resume(&store, &ann(), Input::Continue { by: "ann".into() }).await;
        }

        let events = run.events(&store);
        let failure = events.iter().find_map(|event| match event {
            Event::StepFailed { failure, .. } => Some(failure.message.clone()),
            _ => None,
        });
        let has_restarted = run
            .changed(&store)
            .iter()
            .any(|key| key.contains("/re") || (key.contains("/run-command") && key.ends_with('2')));
        (End { failure, has_restarted, is_cordoned: is_cordoned(&run) }, events.len())
    }))
}

fn is_cordoned(run: &SimulatedRun) -> bool {
    lock(&run.cluster.world).store.get("nodes", "", "w1").unwrap()["spec"]["unschedulable"] == true
}

#[test]
fn the_run_stops_before_a_restart_unless_the_repair_has_worked() {
    let user_reboot = command("reboot");
    let user_restart = command("systemctl daemon-reload && systemctl restart kubelet");
    let service = r#"restart service "kubelet""#;
    for (setup, line, restart, failure) in [
        (SWAP_IN_FSTAB, "swapoff -a", REBOOT, Some("enables swap at the next boot")),
        (SWAP_IN_FSTAB, "swapoff -a", &user_reboot, Some("enables swap at the next boot")),
        (SWAP_IN_FSTAB, "sed -i /swap/d /etc/fstab", REBOOT, None),
        (SWAP_SERVICE, "systemctl stop zramswap", REBOOT, Some("the service zramswap enables swap")),
        (SWAP_SERVICE, "systemctl disable zramswap", REBOOT, None),
        (SWAP_IS_ON, "systemctl disable zramswap", RESTART, Some("swap is on")),
        (SWAP_IS_ON, "swapoff -a", RESTART, None),
        (SWAP_IS_ON, "echo 'failSwapOn: false' >> /var/lib/kubelet/config.yaml", RESTART, None),
        (SWAP_IS_ON, "disable-swap.sh || true", REBOOT, Some("swap is on")),
        (SWAP_IS_ON, "true", service, Some("swap is on")),
        (SWAP_IS_ON, "swapoff -a", service, None),
        (SWAP_IS_ON, "true", &user_restart, Some("swap is on")),
        (SWAP_IS_ON, "swapoff -a", &user_restart, None),
        (SWAP_IS_ON, "true", &command("swapoff -a && systemctl restart kubelet"), None),
        (MISSING_DISK, "sed -i /sdd1/d /etc/fstab", REBOOT, Some("`/dev/sdc1` in /etc/fstab does not exist")),
        (MISSING_DISK, "sed -i /sdc1/d /etc/fstab", REBOOT, None),
    ] {
        let (end, _) = run(setup, &playbook(&command(line), restart), None);
        assert_eq!(end.failure.is_some(), failure.is_some(), "{line}: {end:?}");
        assert!(failure.is_none_or(|text| end.failure.as_ref().unwrap().contains(text)), "{line}: {end:?}");
        assert_eq!(end.has_restarted, failure.is_none(), "{line}: {end:?}");
    }
}

#[test]
fn the_run_asks_a_node_that_no_step_of_the_user_changes() {
    let service = r#"restart service "kubelet""#;
    for (setup, restart) in [(SWAP_IN_FSTAB, REBOOT), (SWAP_IS_ON, REBOOT), (SWAP_IS_ON, service)] {
        let (end, _) = run(setup, &playbook("", restart), None);
        assert!(
            end.failure.as_ref().is_some_and(|text| text.contains("will not start")),
            "{restart}: {end:?}"
        );
    }
    assert_eq!(run(SWAP_IN_FSTAB, &playbook("", service), None).0.failure, None);
}

#[test]
fn a_boot_may_end_the_swap_that_a_step_has_removed_from_fstab() {
    let setup = (SWAP_IS_ON.0, SWAP_IN_FSTAB.1);
    let (end, _) = run(setup, &playbook(&command("sed -i /swap/d /etc/fstab"), REBOOT), None);
    // The simulator's swap outlasts any boot, so the kubelet only fails after it.
    assert!(
        end.failure.as_ref().is_some_and(|text| text.contains("kubelet") && !text.contains("will not start")),
        "{end:?}"
    );
}

#[test]
fn an_unknown_binary_lifts_the_refusal_only_if_the_run_checks_after_it() {
    let puppet = command("puppet agent -t");
    let service = r#"restart service "kubelet""#;
    for (first, second, exit) in [
        (puppet.as_str(), REBOOT, 0),
        (&puppet, service, 0),
        ("", service, 4),
        (RESTART, &puppet, 4),
        ("", &command("puppet agent -t && systemctl restart kubelet"), 4),
    ] {
        let kup = Kup::new().with("p.kup", playbook(first, second));
        let plan = kup.run("plan p.kup --sim 1+2@v1.33.4 --fault F53@w1").exits(exit);
        assert!(plan.all().contains("swap is on"), "{plan:?}");
    }
}

/// In the simulator, the disk vanishes with the next kubelet restart.
const UNMOUNT_UNSEEN: &str = "sed -i /sdb1/d /etc/fstab && systemctl restart kubelet && sleep 2";
const UNMOUNT_AND_CHECK: &str = "umount /var/lib/containerd && e2fsck -fy /dev/sdb1";
const RETIRE: &str = r"umount /var/lib/containerd && sed -i '/\/var\/lib\/containerd/d' /etc/fstab";

#[test]
fn a_disk_must_return_unless_it_is_gone_for_good() {
    let readd = format!("{RETIRE} && echo '/dev/sdb1 /var/lib/containerd xfs noatime 0 2' >> /etc/fstab");
    for (setup, line, restart, is_lost) in [
        (LOST_DISK, UNMOUNT_AND_CHECK, REBOOT, true),
        (LOST_DISK, "umount /var/lib/containerd && mount /dev/sdb1", RESTART, true),
        (LOST_DISK, &readd, REBOOT, true),
        (LOST_DISK, "echo '/dev/sda1 / ext4 defaults 0 1' > /etc/fstab", REBOOT, true),
        (LOST_MANUAL_MOUNT, "xfs_fsr /var/lib/containerd", REBOOT, true),
        (LOST_MANUAL_MOUNT, "true", &format!("{REBOOT}\n{}\n{REBOOT}", command("date")), true),
        (LOST_DISK, RETIRE, REBOOT, false),
        (LOST_DISK, RETIRE, RESTART, false),
        (LOST_DISK, UNMOUNT_UNSEEN, REBOOT, false),
    ] {
        let (end, _) = run(setup, &playbook(&command(line), restart), None);
        let is_named = end.failure.as_ref().map(|text| text.contains("/var/lib/containerd is not mounted"));
        assert_eq!((is_named, end.is_cordoned), (is_lost.then_some(true), is_lost), "{line}: {end:?}");
    }
}

#[test]
fn a_kill_changes_no_verdict() {
    let cases = [
        (SWAP_IN_FSTAB, "swapoff -a"),
        (SWAP_IN_FSTAB, "sed -i /swap/d /etc/fstab"),
        (LOST_DISK, UNMOUNT_AND_CHECK),
        (LOST_MANUAL_MOUNT, "xfs_fsr /var/lib/containerd"),
        (LOST_DISK, UNMOUNT_UNSEEN),
    ];
    let wrong = side_by_side(&cases, |(setup, line)| {
        // Without the guard, a resume cannot tell whether it may repeat the command.
        let step = format!("run command {line:?} unless=\"false\" {{ allow no-undo \"a test\" }}");
        let text = playbook(&step, REBOOT);
        let (expected, records) = run(*setup, &text, None);
        let ends = (records / 3..records - 4).step_by(2).map(|kill| (kill, run(*setup, &text, Some(kill)).0));
        ends.filter(|(_, end)| *end != expected).map(|end| format!("{line}: {end:?}")).collect()
    });
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_rollback_needs_the_disk_that_it_restores_to_fstab() {
    let keeping = |line: &str| format!("run command {line:?} keeps=\"/etc/fstab\"");
    let fails = format!("{REBOOT}\nread command \"false\" {{ retry 0 }}");
    for (setup, step, restart, returns) in [
        (SWAP_IN_FSTAB, keeping("swapoff -a"), REBOOT, true),
        (("", "touch /etc/fstab"), keeping("echo 'UUID=2c3d none swap sw 0 0' >> /etc/fstab"), REBOOT, true),
        (("", "echo '/dev/sdb1 /var/lib/containerd xfs rw 0 2' > /etc/fstab"), keeping(RETIRE), &fails, true),
        (LOST_DISK, keeping(RETIRE), &fails, false),
    ] {
        sim::runtime().block_on(Box::pin(async {
            let run = SimulatedRun::on(cluster(setup).await, &JOB, &program(&playbook(&step, restart))).await;
            let folder = tempfile::tempdir().unwrap();
            let store = RunStore::new(folder.path());
            assert_eq!(run.begin(&store, None).await, Some(Outcome::Paused), "{step}");

            let rollback = Input::Rollback { by: "ann".into(), why: String::new() };
            let outcome = run.resume(&store, &ann(), rollback).await;
            assert_eq!((outcome == Outcome::Compensated, is_cordoned(&run)), (returns, !returns), "{step}");
        }));
    }
}

#[test]
fn an_accepted_finding_lets_the_restart_happen() {
    let kup = Kup::new().with("p.kup", playbook(&command("systemctl disable zramswap"), RESTART));
    let paused = kup.run("run p.kup --sim 1+2@v1.33.4 --fault F53@w1 --yes").exits(3).says("swap@w1");
    assert!(!paused.stdout.contains("changes restart kubelet"), "{}", paused.stdout);
    kup.run("resume --accept swap@w1 --why test --yes").exits(3).prints("w1 changes restart kubelet");
}

#[test]
fn the_rehearsal_invents_no_swap() {
    for step in
        [command("systemctl stop dphys-swapfile"), r#"ensure service "zramswap" running=false"#.into()]
    {
        Kup::new().with("p.kup", playbook(&step, REBOOT)).run("plan p.kup --sim 1+2@v1.33.4").exits(0);
    }
}
