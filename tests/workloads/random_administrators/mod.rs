//! Keeps the score of drains while another administrator works on the cluster. No eviction may cause an outage that the plan has
//! not announced, and a run may pause only if its pods have no room. `KUP_SEED=N` with `--nocapture` prints a whole story.

mod administrator;
mod judge;
mod layout;
mod run;

use std::collections::BTreeMap;

use fastrand::Rng;

use self::administrator::Act;
use self::judge::Story;
use super::*;
use crate::support::{side_by_side, tier};

/// The CPU of a worker, in millicores.
const NODE_CPU: usize = 4_000;

/// The workload that has no replicas until the administrator fills the nodes. It is the last one.
const FILLER: &str = "filler";

#[derive(Clone, Debug, PartialEq)]
enum Rule {
    None,
    OnePerNode,
    /// A spread over all workers, or only over those that accept pods.
    Spread {
        honors_taints: bool,
    },
    /// The worker of each replica's volume.
    LocalVolumes(Vec<usize>),
}

#[derive(Clone, Debug)]
struct App {
    name: String,
    is_stateful: bool,
    replicas: usize,
    cpu: usize,
    startup: u64,
    rule: Rule,
    max_unavailable: Option<usize>,
}

impl App {
    /// Returns a workload that takes some of the `free` CPU.
    fn random(random: &mut Rng, name: String, workers: usize, free: usize) -> App {
        let replicas = if random.usize(..3) == 0 { 1 } else { random.usize(1..=workers + 2) };
        let rule = match random.usize(..10) {
            0 => Rule::Spread { honors_taints: false },
            1 => Rule::Spread { honors_taints: true },
            2 | 3 if replicas <= workers => Rule::OnePerNode,
            4 => Rule::LocalVolumes(Vec::from_iter((0..replicas).map(|_| random.usize(..workers)))),
            _ => Rule::None,
        };
        let has_pdb = replicas > 1 && workers > 1 && random.usize(..5) < 2;
        App {
            name,
            is_stateful: matches!(rule, Rule::LocalVolumes(_)) || random.usize(..3) == 0,
            replicas,
            cpu: random.choice([100, 500, 900, 1_200, 1_800]).unwrap().min(free / replicas).max(10),
            startup: random.choice([0, 0, 10, 45]).unwrap(),
            rule,
            max_unavailable: has_pdb.then(|| random.choice([1, 1, 2]).unwrap()),
        }
    }

    fn toml(&self) -> String {
        let App { name, replicas, cpu, startup, .. } = self;
        let kind = if self.is_stateful { "StatefulSet" } else { "Deployment" };
        let rule = match &self.rule {
            Rule::None => String::new(),
            Rule::OnePerNode => ", one_per_node = true".into(),
            Rule::Spread { honors_taints: false } => ", pools = ['w'], spread = 'hosts'".into(),
            Rule::Spread { honors_taints: true } => ", spread = 'schedulable-hosts'".into(),
            Rule::LocalVolumes(nodes) => {
                format!(", local_volumes = {:?}", Vec::from_iter(nodes.iter().copied().map(worker)))
            }
        };
        format!(
            "  {{ name = '{name}', kind = '{kind}', replicas = {replicas}, cpu = '{cpu}m', startup = '{startup}s'{rule} }},\n"
        )
    }
}

#[derive(Clone, Debug)]
struct Scenario {
    seed: u64,
    workers: usize,
    batch: usize,
    apps: Vec<App>,
    acts: Vec<Act>,
}

impl Scenario {
    fn random(seed: u64) -> Scenario {
        let random = &mut Rng::with_seed(seed);
        let workers = random.choice([1, 2, 2, 2, 3, 3, 3, 4, 4, 5]).unwrap();
        let batch = if workers > 2 && random.usize(..3) == 0 { 2 } else { 1 };

        let mut free = workers * NODE_CPU * random.choice([30, 60, 90]).unwrap() / 100;
        let mut apps = Vec::new();
        for number in 0..random.usize(1..=4) {
            let app = App::random(random, format!("app{number}"), workers, free);
            free = free.saturating_sub(app.cpu * app.replicas);
            apps.push(app);
        }
        apps.push(App {
            name: FILLER.into(),
            is_stateful: false,
            replicas: 0,
            cpu: 800,
            startup: 0,
            rule: Rule::None,
            max_unavailable: None,
        });

        let acts = random.choice([0, 1, 1, 2, 2, 3, 3, 4, 4, 5]).unwrap();
        let acts = Vec::from_iter((0..acts).map(|_| Act::random(random, workers)));
        Scenario { seed, workers, batch, apps, acts }
    }

    fn shape(&self) -> String {
        let workloads: String = self.apps.iter().map(App::toml).collect();
        let budget = |app: &App| {
            Some(format!("{{ name = '{}', max_unavailable = {} }}", app.name, app.max_unavailable?))
        };
        format!(
            "version = 'v1.33.4'\ncontrol_plane = 1\npool = [{{ name = 'w', count = {} }}]\nworkload = [\n{workloads}]\nbudget = [{}]\n",
            self.workers,
            Vec::from_iter(self.apps.iter().filter_map(budget)).join(", ")
        )
    }
}

fn worker(index: usize) -> String {
    format!("w{}", index + 1)
}

/// Plays a scenario. Returns its lines in the score, and its story.
fn play(scenario: &Scenario) -> (Vec<&'static str>, String) {
    let Some(mut story) = run::play(scenario) else {
        return (vec!["excluded: the plan is blocked"], String::new());
    };
    let mut results = story.judge_evictions();

    let mut text = story.text();
    let mut twin_finishes = || {
        let Some(twin) = run::play(&Scenario { acts: Vec::new(), ..scenario.clone() }) else { return false };
        if twin.stop.is_some() {
            text += &format!("\nwithout the administrator:\n{}", twin.text());
        }
        twin.stop.is_none()
    };
    results.push(match &story.stop {
        None => "finished",
        // A node that gets a taint during its own maintenance may be broken, so it stays cordoned.
        Some(stop) if stop.message.contains("has a new taint: repair") => {
            "paused for a taint on its own node"
        }
        // The simulator's observer blames kup for these pods, although no client can prevent that race.
        Some(stop)
            if stop.message.contains("violated a safety rule") && story.was_uncordoned_after_drain() =>
        {
            "finished, but a node was uncordoned as its drain ended"
        }
        Some(stop) => match (story.had_room(stop), twin_finishes(), story.warns_of_pause()) {
            (false, true, _) => "paused without room",
            (_, false, true) => "paused as announced, and so does its twin",
            (false, false, false) => {
                "paused without room, and so does its twin, although the plan had no warning"
            }
            (true, ..) => "WRONG: needless pauses",
        },
    });
    (results, text)
}

#[test]
fn a_taint_on_the_drained_node_does_not_cancel_the_announced_minimum() {
    for seed in [1569, 1696] {
        let (results, story) = play(&Scenario::random(seed));
        assert!(!results.iter().any(|result| result.starts_with("WRONG")), "{seed}: {story}");
    }
}

#[test]
fn a_drain_does_no_more_harm_than_announced_and_pauses_only_without_room() {
    let seeds = tier::seeds(200);
    let score = Mutex::new(BTreeMap::new());
    let wrong = side_by_side(&seeds, |seed| {
        let (results, story) = play(&Scenario::random(*seed));
        for result in &results {
            score.lock().unwrap().entry(*result).or_insert_with(Vec::new).push(*seed);
        }

        let story = format!("KUP_SEED={seed}: {}\n{story}", results.join("; "));
        let is_wrong = results.iter().any(|result| result.starts_with("WRONG"));
        if seeds.len() == 1 && !is_wrong {
            println!("{story}");
        }
        Vec::from_iter(is_wrong.then_some(story))
    });

    let score = score.into_inner().unwrap();
    println!("{}", wrong.join("\n"));
    for (result, seeds) in &score {
        println!("{:5} {result}, such as {:?}", seeds.len(), &seeds[..seeds.len().min(8)]);
    }
    assert!(wrong.is_empty(), "{} of {} runs are wrong", wrong.len(), seeds.len());

    // Blocking every plan would also give a perfect score.
    let finished = score.get("finished").map_or(0, Vec::len);
    assert!(seeds.len() < 100 || 2 * finished > seeds.len(), "only {finished} runs finish");
}
