//! Compares the forecast of an upgrade with its simulated run, on random clusters. The observer of the simulator counts the ready
//! pods, and shares no code with the forecast.

use fastrand::Rng;

use super::*;
use crate::support::{side_by_side, tier};

/// Returns a cluster, and the settings of its upgrade.
fn random_cluster(seed: u64) -> (String, String) {
    let mut random = Rng::with_seed(seed);
    let pools = [("a", random.usize(2..=6)), ("b", random.usize(0..=3))];
    let pools: Vec<(&str, usize)> = pools.into_iter().filter(|(_, nodes)| *nodes > 0).collect();
    let mut shape = format!("version = \"v1.36.8\"\ncontrol_plane = {}\n", random.choice([1, 1, 3]).unwrap());
    for (name, nodes) in &pools {
        shape += &format!("[[pool]]\nname = \"{name}\"\ncount = {nodes}\n");
    }
    for number in 0..random.usize(1..=5) {
        let (pool, nodes) = *random.choice(&pools).unwrap();
        let is_apart = random.usize(..3) == 0;
        let replicas =
            random.choice([1, 2, 2, 3, 3, 5, 8, 12]).unwrap().min(if is_apart { nodes } else { 12 });
        let kind = random.choice(["Deployment", "StatefulSet"]).unwrap();
        let startup = random.choice(["0s", "10s", "10s", "45s", "45s", "2m", "2m", "5m"]).unwrap();
        shape += &format!(
            "[[workload]]\nname = \"app{number}\"\nkind = \"{kind}\"\nreplicas = {replicas}\nstartup = \"{startup}\"\none_per_node = {is_apart}\n"
        );
        let has_pool = random.bool();
        shape.extend(has_pool.then(|| format!("pools = [\"{pool}\"]\n")));
        // The budget of a workload with a single node would block the run.
        if replicas > 1 && (nodes > 1 || !has_pool) && random.usize(..5) < 2 {
            let most = random.choice([1, 1, 2]).unwrap();
            shape += &format!("[[budget]]\nname = \"app{number}\"\nmax_unavailable = {most}\n");
        }
    }
    let batch = random.choice(["", "--set batch=1 ", "--set batch=2 ", "--set batch=3 "]).unwrap();
    let other =
        random.choice(["canary=1", "canary=1", "canary=1", "canary=0", "soak=5m", "surge=true"]).unwrap();
    (shape, format!("{batch}--set {other}"))
}

/// The results for the forecast benchmark in `benches/README.md`.
#[derive(Debug, Default)]
struct Totals {
    /// The workloads for which the forecast has one number.
    exact: usize,
    ranges: usize,
    /// The ranges whose expected number the run has had.
    ranges_as_expected: usize,
    pauses: usize,
    warnings_of_pauses: usize,
    /// The runs that ended before their shortest time.
    early: usize,
    /// The errors of the durations, in percent.
    errors: Vec<u64>,
}

/// Returns how a rehearsal without faults differs from its forecast.
fn differences(result: &Value, totals: &mut Totals) -> Vec<String> {
    let number = |value: &Value| value.as_u64().unwrap();
    let has_finished = result["finished"] == 1;
    let warns = |text: &str| result["prepare"].to_string().contains(text);
    let will_pause = warns("the run will pause") || warns("cannot finish");
    let may_pause = will_pause || warns("the run may pause");
    let mut wrong = Vec::new();
    totals.pauses += usize::from(!has_finished);
    totals.warnings_of_pauses += usize::from(may_pause);
    if (!has_finished && !may_pause) || (has_finished && will_pause) {
        wrong.push(format!("the forecast is wrong about a pause: {}", result["prepare"]));
    }
    let mut seen = result["lowest_without_faults"].as_object().cloned().unwrap_or_default();
    for app in result["applications"].as_array().into_iter().flatten() {
        let [worst, best, before] = ["at_worst", "at_best", "before"].map(|field| number(&app[field]));
        let lowest = seen.remove(app["application"].as_str().unwrap()).map_or(before, |ready| number(&ready));
        if lowest < worst || (has_finished && lowest > best) {
            wrong.push(format!("the run had {lowest} ready pods: {app}"));
        }
        totals.exact += usize::from(has_finished && worst == best);
        totals.ranges += usize::from(has_finished && worst < best);
        totals.ranges_as_expected += usize::from(has_finished && worst < best && app["lowest"] == lowest);
    }
    wrong.extend(seen.keys().map(|name| format!("{name} has lost pods, and is not in the forecast")));
    if has_finished {
        let took = number(&result["median_ms"]);
        let [shortest, usual, longest] =
            ["shortest_ms", "ms", "longest_ms"].map(|field| number(&result["estimate"][field]));
        totals.errors.push(took.abs_diff(usual) * 100 / took);
        // With luck, a slow pod lands on a node that is done, and saves a wait that the forecast has at each pace.
        totals.early += usize::from(took < shortest);
        if !(shortest * 9 / 10..=longest).contains(&took) {
            wrong.push(format!("the run took {took} ms, not {shortest} to {longest}"));
        }
    }
    wrong
}

#[test]
fn a_run_keeps_to_its_forecast() {
    let seeds = tier::seeds(40);
    let totals = Mutex::new(Totals::default());
    let wrong = side_by_side(&seeds, |seed| {
        let (shape, settings) = random_cluster(*seed);
        let line = format!(
            "rehearse std/kubeadm-minor --set target=v1.37.3 {settings} --sim c.toml --seeds 0 --json"
        );
        let ran = Kup::new().with("c.toml", &shape).run(&line);
        let wrong = ran
            .json()
            .pop()
            .map_or(vec![ran.stderr.clone()], |result| differences(&result, &mut totals.lock().unwrap()));
        Vec::from_iter(
            (!wrong.is_empty())
                .then(|| format!("KUP_SEED={seed}: {}\n{settings}\n{shape}", wrong.join("\n"))),
        )
    });
    let mut totals = totals.into_inner().unwrap();
    let mut errors = std::mem::take(&mut totals.errors);
    errors.sort_unstable();
    println!(
        "{totals:?}; error of the duration in percent: median {:?}, largest {:?}",
        errors.get(errors.len() / 2),
        errors.last()
    );
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(totals.early <= seeds.len().div_ceil(100), "{} runs were faster than their range", totals.early);
    // A forecast with only wide ranges would always be right.
    assert!(seeds.len() < 100 || (totals.exact > 4 * totals.ranges && errors[errors.len() / 2] < 15));
}
