//! Keeps the score of the crash rules, on timelines whose true causes are known: kup must stop for a fault of a node that it has
//! changed, and for nothing else. Each timeline is a simulated run. The short ones only patch the workers.

mod kubelets;

use std::collections::BTreeMap;

use fastrand::Rng;
use runtime::cluster_clock;
use runtime::port::{Clock, Ports};

use self::kubelets::{Kubelets, Truth};
use super::*;
use crate::support::{side_by_side, tier};

const UPGRADE: &str = include_str!("../../../playbooks/kubeadm-minor.kup");

#[derive(Clone, Copy, Debug, PartialEq)]
enum Cause {
    /// One pod has restarted once, months ago.
    OldRestart,
    /// One pod crashes once during the run.
    OneCrash,
    /// Pods exited regularly before the run, and still do.
    Habit,
    /// Pods exit while the run moves their database.
    Outage,
    /// The same for a database outside the cluster, which is down for four minutes.
    ExternalOutage,
    HarmlessRollout,
    /// Another team ships a release that crashes on every node.
    BrokenRollout,
    /// Pods crash on nodes that the run has changed.
    Fault,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Exit {
    Error,
    /// A finished job, or a server that its liveness probe has killed.
    Zero,
    OutOfMemory,
    Reboot,
}

#[derive(Clone, Copy, Debug)]
struct Trouble {
    cause: Cause,
    app: &'static str,
    exit: Exit,
    /// How long a container survives the cause.
    seconds: u64,
    /// When another team or chance starts it, in seconds since the start of the run.
    after: u64,
    /// Whether all pods have the habit, or all nodes the fault.
    is_everywhere: bool,
}

/// What happens between the start and the end of a run.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Break {
    None,
    /// kup is killed at this second.
    Kill(u64),
    /// The run waits for an approval after its canary.
    Approval,
}

#[derive(Clone, Debug)]
struct Timeline {
    troubles: Vec<Trouble>,
    /// The kinds of the workloads `one` and `two`.
    kinds: [&'static str; 2],
    shape: String,
    is_upgrade: bool,
    reboots: bool,
    is_graceful: bool,
    /// How far the clock of kup's machine is ahead of the cluster, in seconds.
    clock_ahead: i64,
    interruption: Break,
    /// How long no kup process runs, in seconds.
    gap: u64,
}

impl Timeline {
    fn random(seed: u64, is_upgrade: bool) -> Timeline {
        use Cause::*;
        let random = &mut Rng::with_seed(seed);
        let causes = [OldRestart, OneCrash, Habit, Habit, Outage, Outage, HarmlessRollout, BrokenRollout];
        let causes = [&causes[..], &[ExternalOutage, Fault, Fault, Fault, Fault]].concat();

        let mut troubles: Vec<Trouble> = Vec::new();
        for _ in 0..random.choice([0, 1, 1, 1, 1, 2, 2, 2, 2, 2, 2, 2]).unwrap() {
            let cause = *random.choice(&causes).unwrap();
            let is_outage = |cause| matches!(cause, Outage | ExternalOutage);
            let kinds = if is_outage(cause) { 2 } else { 3 };
            let trouble = Trouble {
                cause,
                app: if troubles.is_empty() || random.bool() { "one" } else { "two" },
                exit: [Exit::Error, Exit::Zero, Exit::OutOfMemory][random.usize(..kinds)],
                seconds: (20.0 * 30f64.powf(random.f64())).round() as u64,
                after: random.u64(10..400),
                is_everywhere: random.usize(..3) > 0,
            };
            // After an API server upgrade, a crash on all nodes is the sign of a removed API.
            let is_possible = cause != ExternalOutage || !is_upgrade;
            if is_possible
                && !troubles.iter().any(|one| one.cause == cause || is_outage(one.cause) && is_outage(cause))
            {
                troubles.push(trouble);
            }
        }

        let external = troubles.iter().find(|trouble| trouble.cause == ExternalOutage);
        let mut kinds = [(); 2].map(|()| random.choice(["Deployment", "StatefulSet", "DaemonSet"]).unwrap());
        let is_external = external.is_some();
        if let Some(external) = external {
            kinds[usize::from(external.app == "two")] = "DaemonSet";
        }

        let workers = if is_external { 4 } else { random.usize(usize::from(!is_upgrade)..=4) };
        let mut workloads = Vec::new();
        for (name, kind) in ["one", "two"].into_iter().zip(kinds) {
            let replicas = if kind == "DaemonSet" {
                String::new()
            } else {
                format!(", replicas = {}", random.usize(1..=4))
            };
            let startup = random.choice([0, 0, 10, 40]).unwrap();
            workloads.push(format!("name = '{name}', kind = '{kind}', startup = '{startup}s'{replicas}"));
        }
        if troubles.iter().any(|trouble| trouble.cause == Outage) || (!is_external && random.usize(..3) == 0)
        {
            let volume = format!(", local_volumes = ['w{}']", random.usize(1..=workers.max(1)));
            let volume = if workers > 0 && random.bool() { volume } else { String::new() };
            let startup = random.u64(20..=360);
            workloads.push(format!(
                "name = 'db', kind = 'StatefulSet', replicas = 1, startup = '{startup}s'{volume}"
            ));
        }
        if workers > 1 && !is_external && random.usize(..4) == 0 {
            let volumes = Vec::from_iter((1..=workers).map(|number| format!("w{number}")));
            let keys = format!("replicas = {workers}, startup = '1m', local_volumes = {volumes:?}");
            workloads.push(format!("name = 'queue', kind = 'StatefulSet', {keys}"));
        }

        let mut shape = shape(workers, &Vec::from_iter(workloads.iter().map(String::as_str)));
        if is_upgrade && random.usize(..3) == 0 {
            shape = shape.replace("control_plane = 1", "control_plane = 3");
        }
        let kill = Break::Kill(random.u64(5..if is_upgrade { 900 } else { 400 }));
        let interruption = random.choice([Break::None, Break::None, kill, Break::Approval]).unwrap();
        let (reboots, is_graceful, gap) = (random.bool(), random.bool(), random.u64(10..900));
        let clock_ahead = random.choice([0, 0, 35, -35, 300, -300, 3600]).unwrap();
        Timeline { troubles, kinds, shape, is_upgrade, reboots, is_graceful, interruption, gap, clock_ahead }
    }

    fn trouble(&self, cause: Cause) -> Option<&Trouble> {
        self.troubles.iter().find(|trouble| trouble.cause == cause)
    }

    fn kind_of(&self, app: &str) -> &'static str {
        self.kinds[usize::from(app == "two")]
    }

    async fn plan(&self) -> Trial {
        let asks = self.interruption == Break::Approval;
        if self.is_upgrade {
            const GIVEN: Given = &[("target", "v1.34.2"), ("canary_question", "Is the canary healthy?")];
            let untaint = |world: &mut World| {
                if !world.nodes.contains_key("w1") {
                    let names = Vec::from_iter(world.nodes.keys().cloned());
                    names.iter().for_each(|name| {
                        patch(world, "nodes", name, serde_json::json!({ "spec": { "taints": null } }))
                    });
                }
            };
            return Trial::of(UPGRADE, &self.shape, &GIVEN[..1 + usize::from(asks)], untaint).await;
        }

        let question = if asks { "approve \"Is the canary healthy?\"" } else { "" };
        let change = if self.reboots { "reboot always=true" } else { "run command \"touch /etc/patched\"" };
        // Only pods on unchanged nodes can show that an outage is external.
        let nodes = if self.trouble(Cause::ExternalOutage).is_some() {
            "workers where name != \"w4\""
        } else {
            "workers"
        };
        let playbook = format!(
            "use std/validate\nplaybook \"Patch\"\nstage backup {{ record workloads }}\n\
             stage workers {{ each node in {nodes} canary=1 {{\n{question}\ndrain\n\
             read command \"sleep 90\" {{ timeout 5m }}\n{change}\nwait healthy\nuncordon\n}} }}\n\
             stage validate {{ wait workloads }}\n"
        );
        Trial::of(
            &playbook,
            &self.shape,
            &[("turn_off", "node_test,checkpoints,admission_test,image_pull")],
            |_| (),
        )
        .await
    }

    async fn run(&self, trial: &mut Trial, truth: &Arc<Mutex<Truth>>) -> Outcome {
        trial.run.is_attended = self.interruption != Break::Approval;
        let limit = if let Break::Kill(second) = self.interruption { second } else { u64::from(u32::MAX) };
        let outcome = tokio::time::timeout(Duration::from_secs(limit), trial.begin()).await.ok();
        let has_failed = trial.journal().contains("\"step_failed\"");
        if let Some(outcome) = outcome.filter(|outcome| *outcome == Outcome::Done || has_failed) {
            return outcome;
        }

        lock(truth).is_in_gap = true;
        tokio::time::sleep(Duration::from_secs(self.gap)).await;
        lock(truth).is_in_gap = false;
        trial.run.is_attended = true;
        trial.resume().await
    }
}

struct WrongClock(Arc<dyn Clock>, i64);

#[async_trait::async_trait]
impl Clock for WrongClock {
    fn now(&self) -> Duration {
        self.0.now()
    }

    fn wall(&self) -> Duration {
        self.0.wall() + Duration::from_secs((86_400 + self.1).cast_unsigned()) - Duration::from_secs(86_400)
    }

    async fn sleep(&self, time: Duration) {
        self.0.sleep(time).await;
    }
}

/// Plays a timeline, and adds it to the score. Returns a description if kup was wrong.
async fn play(timeline: &Timeline, score: &Mutex<BTreeMap<&'static str, u64>>) -> Option<String> {
    let mut trial = timeline.plan().await;
    trial.run.measures = true;
    let clock = Arc::new(WrongClock(trial.run.ports.clock.clone(), timeline.clock_ahead));
    trial.run.ports = cluster_clock::follow(Ports { clock, ..trial.run.ports.clone() });
    let truth = Arc::new(Mutex::new(Truth::default()));
    let mut kubelets = trial.world(|world| Kubelets::new(world, timeline, truth.clone()));
    let (world, began) = (trial.run.cluster.world.clone(), tokio::time::Instant::now());
    tokio::spawn(async move {
        loop {
            kubelets.tick(&mut lock(&world));
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    });
    let outcome = timeline.run(&mut trial, &truth).await;

    let (truth, journal) = (lock(&truth), trial.journal());
    let failure = journal.lines().rfind(|line| line.contains("\"step_failed\"")).unwrap_or_default();
    let evidence = truth.faults.iter().find(|(_, _, is_hidden)| !is_hidden).map(|(at, ..)| *at);
    let is_blamed = truth.faults.first().is_some_and(|(_, app, _)| failure.contains(&format!("/{app}")));
    let status = trial.kup.run("status").stdout;
    let is_named = truth.faults.first().is_some_and(|(_, app, _)| status.contains(&format!("/{app} ")));
    let result = match outcome {
        Outcome::Done if timeline.trouble(Cause::Fault).is_none() => "finished without a fault",
        Outcome::Done if truth.faults.is_empty() => "excluded: the fault caused no exit",
        Outcome::Done if !is_named => "WRONG: missed faults, without naming the workload",
        Outcome::Done if evidence.is_none() => "excluded: its exits looked like those of the other cause",
        Outcome::Done if matches!(truth.before_rollout, (0 | 1, true)) => {
            "excluded: it looked like one crash and a broken rollout"
        }
        Outcome::Done => "WRONG: missed faults",
        _ if is_blamed => "stopped for the fault",
        _ => "WRONG: false stops",
    };

    // A command that is already on its way needs a moment.
    let is_late = |changed: &&u64| evidence.is_some_and(|seen| **changed > seen + 60);
    let mut score = score.lock().unwrap();
    *score.entry(result).or_default() += 1;
    *score.entry("nodes changed after the evidence").or_default() +=
        truth.changed.values().filter(is_late).count() as u64;
    if timeline
        .troubles
        .iter()
        .all(|one| matches!(one.cause, Cause::OldRestart | Cause::HarmlessRollout | Cause::Outage))
    {
        *score.entry("seconds of all healthy runs").or_default() += began.elapsed().as_secs();
    }

    let log = truth.log.join("\n");
    let history = Vec::from_iter(journal.lines().filter(|line| line.contains("\"history\""))).join("\n");
    result.starts_with("WRONG").then(|| format!("{result}\n{timeline:?}\n{log}\n{status}\n{history}"))
}

fn keep_score(seeds: &[u64], is_upgrade: bool) {
    let score = Mutex::new(BTreeMap::new());
    let wrong = side_by_side(seeds, |seed| {
        let wrong = sim::runtime().block_on(play(&Timeline::random(*seed, is_upgrade), &score));
        Vec::from_iter(wrong.map(|why| format!("KUP_SEED={seed}: {why}")))
    });
    println!("{:#?}", score.lock().unwrap());
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_patch_run_stops_for_what_it_broke_and_for_nothing_else() {
    keep_score(&tier::seeds(200), false);
}

#[test]
fn an_upgrade_stops_for_what_it_broke_and_for_nothing_else() {
    keep_score(&tier::seeds(40), true);
}

#[test]
fn timelines_that_kup_has_misjudged_are_judged_rightly() {
    keep_score(&[10033, 10331, 10645, 10808, 10879, 11335, 11450, 11504, 11890], false);
    keep_score(&[20016, 20513, 20644, 20900, 20947, 20958, 21221, 21981], false);
}
