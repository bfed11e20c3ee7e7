//! The next command finds a simulated cluster as the last one has left it, until a person repairs it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use engine::event::{Event, Outcome};
use engine::inventory::Inventory;
use engine::plan::Plan;
use engine::scheduler::Input;
use operations::options::{GlobalOptions, RunOptions};
use operations::plan::request::RunRequest;
use operations::record::run_record::RunRecord;
use operations::run::caller::{RunAttendance, RunCaller};
use operations::run::launch;
use operations::{Context, Error, Exit, Notice, NoticeListener, PasswordSource};
use sim::faults::FaultKind;
use sim::world::lock;
use tokio::sync::mpsc::Sender;

use crate::support::{Kup, Ran, side_by_side, tier};

const UPGRADE: &str = "run std/kubeadm-minor --set target=v1.34.2 --yes";

/// The time between two runs on a simulated cluster.
const BETWEEN_RUNS: Duration = Duration::from_secs(300);

/// A caller without a person.
struct Unattended;

impl NoticeListener for Unattended {
    fn notice(&self, _: Notice<'_>) {}
}

impl PasswordSource for Unattended {
    fn is_available(&self) -> bool {
        false
    }

    fn sudo_password(&self) -> operations::Result<String> {
        Err(Error::usage("a test has no password"))
    }
}

impl RunCaller for Unattended {
    fn attend(&self, _: &RunRecord, _: &Arc<Inventory>, _: Sender<Input>) -> Box<dyn RunAttendance> {
        Box::new(Unattended)
    }
}

impl RunAttendance for Unattended {
    fn gives_approvals(&self) -> bool {
        false
    }

    fn event(&mut self, _: &Plan, _: u64, _: Option<u64>, _: &Event) {}

    fn stopped(&mut self, _: Exit) {}

    fn ended(&mut self, _: &RunRecord, _: Outcome, _: bool) {}
}

/// Describes a cluster in lines, without times and random names.
fn state(request: &RunRequest) -> BTreeSet<String> {
    let cluster = request.environment.simulation().unwrap().started().unwrap();
    let world = lock(&cluster.world);
    let mut lines = BTreeSet::new();
    for (name, node) in world.nodes.values().map(|node| (&node.name, node)) {
        let mut add = |line: String| lines.insert(format!("{name}: {line}"));
        add(format!("up {}, boots {}, etcd {}", node.up, node.boots, world.etcd.is_up(name)));
        add(format!("kubelet {} {} {:?}", node.kubelet_running, node.kubelet_active, node.kubelet_failure));
        add(format!("packages {:?}, held {:?}", node.packages.installed, node.packages.held));
        // F20 changes nothing, and counts each slow request.
        for fault in node.faults.iter().filter(|fault| fault.kind != FaultKind::SlowApi) {
            add(format!("{:?} has occurred: {}", fault.kind, fault.occurrences > 0));
        }
        for path in ["/etc", "/var/lib"].into_iter().flat_map(|folder| node.files.under(folder)) {
            add(path.replace(char::is_numeric, ""));
        }

        let Some(object) = world.store.get("nodes", "", name) else { continue };
        add(format!("spec {}", object["spec"]));
        for part in ["labels", "annotations"] {
            for key in object["metadata"][part].as_object().into_iter().flat_map(|all| all.keys()) {
                add(key.clone());
            }
        }
        if object["spec"]["unschedulable"] == true {
            add(format!("is drained: {}", world.pods_to_evict(name).is_empty()));
        }
    }
    for ((node, _), pod) in &world.static_pods {
        lines.insert(format!("{node}: {} runs: {}", pod.image, pod.up));
    }
    lines
}

/// Upgrades a cluster with a fault, and returns how the cluster of the next command differs.
fn differences(shape: &str, fault: &str) -> Vec<String> {
    let folder = tempfile::tempdir().unwrap();
    let global = GlobalOptions { state_dir: Some(folder.path().into()), ..GlobalOptions::default() };
    let cx = Context { global, listener: Arc::new(Unattended), passwords: Arc::new(Unattended) };
    let args = RunOptions {
        file: Some("std/kubeadm-minor".into()),
        set: vec!["target=v1.34.2".into(), format!("snapshots={}", folder.path().display())],
        sim: Some(format!("{shape}@v1.33.4")),
        fault: vec![fault.into()],
        ..RunOptions::default()
    };

    let first = RunRequest::read(&cx, &args).unwrap();
    let left = first.environment.block_on(async {
        let ports = first.environment.connect(&cx).await?;
        let Ok(planned) = first.plan_with(&ports, &first.given()?).await else { return Ok(None) };
        let review = operations::review::review(&cx, &first, planned, Default::default()).await;
        if launch::start(&cx, &Unattended, &first, review, None).await.is_err() {
            return Ok(None);
        }
        tokio::time::sleep(BETWEEN_RUNS).await;
        Ok(Some(state(&first)))
    });
    // With some faults, no run starts.
    let Some(left) = left.unwrap() else { return Vec::new() };

    let sim = Some(format!("run:{}", RunRecord::open(&cx, None).unwrap().id()));
    let next = RunRequest::read(&cx, &RunOptions { sim, fault: Vec::new(), ..args }).unwrap();
    next.environment.block_on(next.environment.connect(&cx)).unwrap();
    let found = state(&next);

    let side = |line: &String| if left.contains(line) { "was" } else { "is now" };
    left.symmetric_difference(&found).map(|line| format!("{shape} {fault} {} {line}", side(line))).collect()
}

#[test]
fn the_next_command_finds_the_cluster_that_each_fault_has_left() {
    let places =
        [("1+2", "w2"), ("3+3", "cp2"), ("1+3", "cp1"), ("3+1", "cp2"), ("3+2", "w1"), ("1+3", "w2")];
    let mut cases = Vec::new();
    // F42 would end this process.
    for (index, kind) in FaultKind::all().filter(|kind| *kind != FaultKind::Crash).enumerate() {
        // Each seed tries each fault at another place.
        for seed in tier::seeds(1).into_iter().take(if tier::is_quick() { 1 } else { places.len() }) {
            let (shape, node) = places[(index + seed as usize) % places.len()];
            cases.push((shape, sim::Fault { kind, node: node.to_string() }.to_string()));
        }
    }

    let wrong = side_by_side(&tier::sample(cases, 10), |(shape, fault)| differences(shape, fault));
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Returns the ID of the run that a command has worked on. Fails if kup could not rebuild the cluster.
#[track_caller]
fn id(ran: &Ran) -> String {
    assert!(!ran.stderr.contains("failed on replay"), "{}", ran.stderr);
    let path = ran.stderr.lines().find_map(|line| line.strip_prefix("journal: ")).expect(&ran.stderr);
    path.rsplit('/').next().unwrap().to_string()
}

#[test]
fn a_broken_kubelet_stays_broken_until_it_is_repaired() {
    for shape in ["1+2", "1+3"] {
        let kup = Kup::new();
        let run = id(&kup.run(&format!("{UPGRADE} --sim {shape}@v1.33.4 --fault F23@w2")).exits(3));
        let validate = format!("plan std/preflight --set target=v1.34.2 --sim run:{run}");
        kup.run(&validate).exits(4).says("w2 is NotReady");
        id(&kup.run(&format!("resume {run} --yes")).exits(3));

        kup.run("runs repair w9").exits(2).says("the cluster has no node `w9`");
        kup.run(&format!("runs repair w2 {run}")).exits(0);
        id(&kup.run(&format!("resume {run} --yes")).exits(0));
        kup.run(&format!("run std/validate --set target=v1.34.2 --sim run:{run} --yes")).exits(0);
    }
}

#[test]
fn a_repair_ends_each_fault_that_pauses_an_upgrade() {
    let cases = [("F16@cp2", "cp3"), ("F25@w1", "w1"), ("F29@w2", "w2"), ("F34@w2", "w2"), ("F56@w2", "w2")];
    let wrong = side_by_side(&cases, |(fault, cause)| {
        let kup = Kup::new();
        kup.run(&format!("{UPGRADE} --sim 3+2@v1.33.4 --fault {fault}")).exits(3);
        kup.run(&format!("runs repair {cause}")).exits(0);
        let resumed = kup.run("resume --yes");
        Vec::from_iter((resumed.code != 0).then(|| format!("{fault}: {}", resumed.stderr)))
    });
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_drain_that_a_resumed_run_has_repeated_stays() {
    let drain = "playbook \"Drain\"\nstage one {\n  drain first(workers)\n  \
        reboot first(workers) always=true { approve \"well?\" }\n  uncordon first(workers) { approve \"again?\" }\n}\n";
    let uncordon = "playbook \"Uncordon\"\nstage one {\n  \
        run command \"kubectl uncordon w1\" on=first(workers) { allow undo-or-say-so \"a test\" }\n}\n";
    let kup = Kup::new().with("drain.kup", drain).with("uncordon.kup", uncordon);
    let run = id(&kup.run("run drain.kup --sim 1+2@v1.33.4 --yes").exits(3));
    kup.run(&format!("run uncordon.kup --sim run:{run} --yes")).exits(0);
    id(&kup.run(&format!("approve {run}")).exits(3).prints("w1 is no longer drained"));

    kup.run(&format!("plan std/preflight --set target=v1.34.2 --steps --sim run:{run}"))
        .prints("already cordoned: w1");
}

#[test]
fn a_race_ends_as_in_the_run() {
    // The drain of cp1 evicts a new pod of CoreDNS just before it is Ready. Otherwise the rollout would stop an old pod.
    for seed in [4, 5, 7] {
        let kup = Kup::new();
        let upgrade = "run std/kubeadm-and-os --set target=v1.37.3 --yes --sim 1+2@v1.36.8";
        let run = id(&kup.run(&format!("{upgrade} --seed {seed} --fault F35@w1 --fault F29@w2")).exits(3));

        kup.run(&format!("runs repair w1 {run}")).exits(0);
        kup.run(&format!("runs repair w2 {run}")).exits(0);
        id(&kup.run(&format!("resume {run} --yes")).exits(0));
    }
}

#[test]
fn an_abort_after_a_kill_keeps_the_work_that_had_started() {
    let kup = Kup::new();
    let patch = "run std/kubeadm-patch --set target=v1.36.8 --sim 1+3@v1.36.2 --seed 1 --yes";
    let run = id(&kup.run(patch).exits(0));

    // kup is killed just after it has restarted the kubelet of w1.
    let path = kup.state().join(format!("runs/{run}/journal.jsonl"));
    let journal = std::fs::read_to_string(&path).unwrap();
    let records: Vec<&str> = journal.split_inclusive('\n').collect();
    let is_restart = |record: &&str| record.contains("work_began") && record.contains("w1/restart-kubelet");
    let last = records.iter().position(is_restart).unwrap();
    std::fs::write(&path, records[..=last].concat()).unwrap();

    kup.run(&format!("abort {run} --why enough --yes")).exits(0);
    let ran = kup.run(&format!("rollback {run} --node w1 --yes")).exits(0).says("Some steps were undone.");
    assert!(!ran.stderr.contains("timed out"), "{}", ran.stderr);
}

#[test]
fn the_folder_of_the_patches_stays_after_a_repair() {
    let kup = Kup::new();
    let patched = "--set patches=/etc/kubernetes/patches --fault F62@cp1";
    kup.run(&format!("{UPGRADE} --sim 1+1@v1.33.4 {patched} --fault F09@w1")).exits(3);

    kup.run("runs repair cp1").exits(0);
    kup.run("runs repair w1").exits(0);
    kup.run("resume --yes").exits(0);
}
