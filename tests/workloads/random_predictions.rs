//! Compares the verdict of a plan with its simulated run, on random clusters and for upgrades with one step dropped or moved. A
//! ready plan finishes, and a plan that a prediction blocks stops there if a user accepts the prediction.

use std::collections::BTreeMap;

use fastrand::Rng;

use super::*;
use crate::support::{side_by_side, tier};

const JOB: &str = "p.kup --sim c.toml --set target=v1.37.3";

const WORKER_STEPS: [&str; 8] = [
    "package repository minor=target",
    "install kubeadm version=target",
    "kubeadm upgrade node",
    "drain",
    "install kubelet, kubectl version=target",
    "restart kubelet",
    "wait healthy",
    "uncordon",
];

/// The findings that predict a stop.
const PREDICTIONS: [&str; 3] = ["disruption-budget@", "predicted-pause@", "rehearsal-failure@"];

/// Seeds in which the race for room ends differently in the forecast and in the run.
const RACES_FOR_ROOM: [u64; 5] = [224, 928, 2047, 2452, 2752];

/// Returns a cluster whose workers have 4 CPUs each, and are between empty and full.
fn random_cluster(random: &mut Rng) -> String {
    let workers = random.usize(2..=4);
    let mut shape =
        format!("version = 'v1.36.8'\ncontrol_plane = 1\npool = [{{ name = 'w', count = {workers} }}]\n");
    let mut free = workers * 3_600;
    for number in 0..random.usize(1..=3) {
        let replicas = random.usize(1..=workers + 2);
        let cpu = random.choice([100, 500, 900, 1_200, 1_800]).unwrap().min(free / replicas).max(10);
        free = free.saturating_sub(cpu * replicas);

        let volumes: Vec<String> = (0..replicas).map(|_| format!("w{}", random.usize(1..=workers))).collect();
        let placement = match random.usize(..8) {
            0 | 1 => "pools = ['w']\nspread = 'hosts'".to_string(),
            2 => "spread = 'schedulable-hosts'".to_string(),
            3 if replicas <= workers => "one_per_node = true".to_string(),
            4 => format!("kind = 'StatefulSet'\nlocal_volumes = {volumes:?}"),
            5 => "kind = 'StatefulSet'".to_string(),
            _ => String::new(),
        };
        shape += &format!(
            "[[workload]]\nname = 'app{number}'\nreplicas = {replicas}\ncpu = '{cpu}m'\n{placement}\n"
        );
        if random.usize(..3) > 0 {
            let most =
                if replicas == 1 { random.usize(..4).min(1) } else { random.choice([1, 1, 2]).unwrap() };
            shape += &format!("[[budget]]\nname = 'app{number}'\nmax_unavailable = {most}\n");
        }
    }
    shape
}

fn random_playbook(random: &mut Rng, shape: &str) -> String {
    let mut steps = WORKER_STEPS.to_vec();
    if random.usize(..5) < 2 {
        let step = steps.remove(random.usize(..steps.len()));
        if random.bool() {
            steps.insert(random.usize(..=steps.len()), step);
        }
    }

    let check = if random.bool() { "check disruption budgets" } else { "" };
    let is_stateful = shape.split("[[workload]]").nth(1).unwrap().contains("StatefulSet");
    let rollout =
        format!("wait rollout {} name=\"app0\"", if is_stateful { "statefulset" } else { "deployment" });
    let mut record = "";
    if random.usize(..6) == 0 {
        let place = random.usize(..=steps.len());
        steps.insert(place, if random.bool() { "wait workloads" } else { &rollout });
        record = "record workloads";
    }
    format!(
        "playbook \"Upgrade\"\nparam target: version\n\
         stage preflight {{\ncheck kubeadm upgrade to=target\n{check}\n}}\n\
         stage backup {{ etcd snapshot into=\"./snapshots\"\n{record} }}\n\
         stage control_plane {{ upgrade control planes to=target }}\n\
         stage workers {{ each node in workers {{\n{}\n}} }}\n",
        steps.join("\n")
    )
}

/// Moves the wait for workloads to the end of its lane.
fn with_last_wait(playbook: &str) -> String {
    let is_wait = |line: &&str| line.starts_with("wait workloads") || line.starts_with("wait rollout");
    let (wait, mut lines): (Vec<&str>, Vec<&str>) = playbook.lines().partition(is_wait);
    lines.insert(lines.len() - 1, wait[0]);
    lines.join("\n")
}

fn list<'v>(value: &'v Value, field: &str) -> impl Iterator<Item = &'v Value> + use<'v> {
    value[field].as_array().into_iter().flatten()
}

/// Runs a plan, and returns the step at which it stops.
fn stop(kup: &Kup, options: &str) -> Option<Value> {
    let ran = kup.run(&format!("run {options} --yes --json"));
    let failed = || ran.json().into_iter().find(|event| event["type"] == "step_failed");
    (ran.code != 0)
        .then(|| failed().unwrap_or_else(|| format!("exit code {}: {}", ran.code, ran.stderr).into()))
}

/// Returns a blocker that remains after the `--accept` that its own hint proposes.
fn false_hint<'p>(kup: &Kup, plan: &'p Value) -> Option<&'p Value> {
    list(plan, "blockers").find(|blocker| {
        let hint = blocker["hint"].as_str().unwrap_or_default();
        let Some(name) = hint.split("--accept ").nth(1).and_then(|rest| rest.split([' ', '`']).next()) else {
            return false;
        };
        let lines = kup.run(&format!("plan {JOB} --accept {name} --why test --json")).json();
        let again = lines.iter().find(|line| line["type"] == "plan");
        again.is_none_or(|plan| list(plan, "blockers").any(|other| other["message"] == blocker["message"]))
    })
}

/// Returns what has become of a plan, or how its run contradicts it.
fn outcome(shape: &str, playbook: &str) -> Result<&'static str, String> {
    let new_kup = || Kup::new().with("c.toml", shape).with("p.kup", playbook);
    let kup = new_kup();
    let planned = kup.run(&format!("plan {JOB} --json"));
    let Some(plan) = planned.json().into_iter().find(|line| line["type"] == "plan") else {
        return Err(format!("there is no plan: {}", planned.stderr));
    };
    let doubts =
        |said: &str| ["the run may pause", "the run may stop"].iter().any(|text| said.contains(text));
    let has_doubt = doubts(&plan["warnings"].to_string());

    if planned.code == 0 {
        return match stop(&kup, JOB) {
            None => Ok("ready, and finished"),
            Some(_) if has_doubt => Ok("warned, and stopped"),
            Some(step) => Err(format!("the plan is ready, but the run stops: {step}")),
        };
    }

    if let Some(blocker) = false_hint(&kup, &plan) {
        return Err(format!("the hint does not lift its blocker: {blocker}"));
    }

    let findings = list(&plan, "blockers").flat_map(|blocker| list(blocker, "findings"));
    let names: Vec<&str> = findings.filter_map(|finding| finding["finding"].as_str()).collect();
    let is_prediction = |name: &&str| PREDICTIONS.iter().any(|kind| name.starts_with(kind));
    let breaks_rule = list(&plan, "violations").any(|violation| violation["forbids_run"] == true);
    if breaks_rule || names.is_empty() || !names.iter().all(is_prediction) {
        return Ok("refused by a rule");
    }

    let accept: String = names.iter().map(|name| format!(" --accept {name}")).collect();
    let Some(failed) = stop(&kup, &format!("{JOB}{accept} --why test")) else {
        return Err(format!("the plan is blocked, but the run finishes: {}", planned.stderr));
    };

    // A check names no drain, and a pause belongs to the drain that leads to it.
    let blocked = list(&plan, "drains").filter(|drain| drain["verdict"] == "blocked");
    let is_predicted = |predicted: &Value| {
        let is_pause = predicted["findings"].to_string().contains("predicted-pause@");
        let lane =
            |step: &Value| step["step"].as_str().and_then(|key| Some(key.rsplit_once('/')?.0.to_string()));
        predicted["step"] == failed["step"] || (is_pause && lane(predicted) == lane(&failed))
    };
    if !list(&plan, "blockers").chain(blocked).any(is_predicted) && !has_doubt {
        return Err(format!("the run stops at another step: {failed}\n{}", planned.stderr));
    }

    // The printed command must finish, unless it only accepts a finding, or its own plan warns.
    let printed =
        printed_command(&kup.run(&format!("plan {JOB}")).stderr).filter(|line| !line.contains("--accept"));
    if let Some(options) = printed.as_deref().and_then(|line| line.strip_prefix("plan "))
        && let Some(step) = stop(&new_kup(), options)
    {
        let again = new_kup().run(&format!("plan {options}"));
        if again.code == 0 && doubts(&again.stdout) {
            return Ok("blocked by a prediction, and stopped there; its printed command warned, and stopped");
        }
        // The forecast sees this mistake only after the blocked pods can move.
        if again.code == 4 && again.stderr.contains("hint: move the wait after `uncordon`") {
            outcome(shape, &with_last_wait(playbook))?;
            return Ok("blocked by a prediction, and stopped there; its printed command found an early wait");
        }
        return Err(format!("`kup run {options}` stops: {step}"));
    }
    Ok("blocked by a prediction, and stopped there")
}

#[test]
fn a_run_stops_only_where_its_plan_predicts_it() {
    // The quick tier takes a twentieth.
    let mut seeds = tier::seeds(if tier::is_quick() { 240 } else { 40 });
    if !tier::is_quick() && seeds.len() == 40 {
        seeds.extend(RACES_FOR_ROOM);
    }
    let counts = Mutex::new(BTreeMap::new());
    let wrong = side_by_side(&seeds, |seed| {
        let mut random = Rng::with_seed(*seed);
        let shape = random_cluster(&mut random);
        let playbook = random_playbook(&mut random, &shape);
        let outcome = outcome(&shape, &playbook);
        *counts.lock().unwrap().entry(*outcome.as_ref().unwrap_or(&"wrong")).or_insert(0) += 1;
        Vec::from_iter(outcome.err().map(|why| format!("KUP_SEED={seed}: {why}\n{shape}{playbook}")))
    });

    let counts = counts.into_inner().unwrap();
    println!("{counts:#?}");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    let has_both =
        counts.contains_key("ready, and finished") && counts.keys().any(|key| key.starts_with("blocked"));
    assert!(seeds.len() < 40 || has_both, "{counts:?}");
}
