//! The main playbook on a real cluster with three kinds of failures: a disruption budget that blocks a drain
//! for a while, an ssh connection that breaks during a command, and ten times `kill -9` of kup. The points of
//! the kills depend on a seed: `KUP_SEED=2 cargo test --test lab upgrade:: -- --nocapture` selects other
//! points. A rehearsal on a copy of the cluster must have predicted the run.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::prediction::Prediction;
use crate::support::Lab;

pub(crate) const NODES: [&str; 5] = ["cp1", "cp2", "cp3", "w1", "w2"];

#[test]
fn an_upgrade_survives_a_blocked_drain_a_lost_connection_and_ten_kills() {
    let lab = Lab::up("cp1 cp2 cp3", "w1 w2");
    let prediction = Prediction::new(&lab, "playbooks/kubeadm-minor.kup", "v1.34.4");
    let holds_before = holds(&lab);
    let probe = lab.probe();
    let start = Instant::now();
    let mut troubles = Troubles::new(&lab, seed());
    let mut kup = run(&lab, &["run", "playbooks/kubeadm-minor.kup", "--set", "target=v1.34.4"]);
    while follow(&mut kup, |event| troubles.meet(event)) {
        drop(kup);
        // The test may not have read the last events before the kill, so it reads them from the journal.
        journal(&lab).iter().for_each(|event| troubles.budgets(event));
        kup = run(&lab, &["resume"]);
    }
    assert!(kup.ends_well(), "the last resumed run exits 0");
    assert!(troubles.dropped, "the connection to cp2 was dropped");
    assert!(reported_the_budget(&lab), "the drain of w1 must report the disruption budget");
    assert!(troubles.kills.is_empty(), "the run ended before these kills: {:?}", troubles.kills);

    let (requests, failed, report) = probe.end();
    eprintln!("upgraded in {} s; {requests} requests, {failed} failed", start.elapsed().as_secs());
    assert!(requests > 1000 && failed == 0, "no request of the Service failed: {report}");
    upgraded(&lab, &holds_before);

    // A second run finds nothing to do and changes nothing.
    let again = Instant::now();
    let mut third = run(&lab, &["run", "playbooks/kubeadm-minor.kup", "--set", "target=v1.34.4"]);
    let mut changed = Vec::new();
    follow(&mut third, |event| {
        if event["changed"] == true {
            changed.push(event["step"].to_string());
        }
        false
    });
    assert!(third.ends_well(), "a second run exits 0");
    assert!(changed.is_empty(), "a second run changes nothing: {changed:?}");
    eprintln!("a second run changed nothing in {} s", again.elapsed().as_secs());

    // The time of a run does not include the pauses after the kills.
    prediction.compare(&journal(&lab), troubles.now - BLOCKED * 1000);
}

/// How long the budget allows no eviction, in seconds.
const BLOCKED: u64 = 30;
/// How often kup is killed.
const KILLS: usize = 10;
/// The main playbook has at least this number of steps whose work takes some time.
const BEGIN: u64 = 28;

/// Returns the seed for the points of the kills, from `KUP_SEED`.
fn seed() -> u64 {
    std::env::var("KUP_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(1)
}

/// The failures that the test causes during the run.
struct Troubles<'a> {
    lab: &'a Lab,
    /// When to kill kup: the number of steps that have started their work, and the delay after that.
    kills: BTreeMap<u64, Duration>,
    /// The steps that have started their work.
    begun: BTreeSet<String>,
    dropped: bool,
    blocked: bool,
    freed: bool,
    /// The time of the last event, in milliseconds since the start of the run.
    now: u64,
}

impl Troubles<'_> {
    fn new(lab: &Lab, seed: u64) -> Troubles<'_> {
        let mut dice = fastrand::Rng::with_seed(seed);
        let at = dice.choose_multiple(1..=BEGIN, KILLS);
        let kills = at.into_iter().map(|at| (at, Duration::from_millis(dice.u64(0..5000)))).collect();
        eprintln!("seed {seed}: killed at {kills:?}");
        Troubles { lab, kills, begun: BTreeSet::new(), dropped: false, blocked: false, freed: false, now: 0 }
    }

    /// Causes the failures that belong to an event. Returns whether to kill kup now.
    fn meet(&mut self, event: &Value) -> bool {
        self.now = event["at"].as_u64().unwrap_or(self.now);
        self.budgets(event);
        let step = event["step"].as_str().unwrap_or("");
        if event["type"] == "work_began" && self.begun.insert(step.to_string()) {
            if step.ends_with("cp2/kubeadm-upgrade-node") {
                refused(self.lab);
                // Closes every ssh connection to cp2 while kubeadm runs there.
                std::thread::sleep(Duration::from_secs(5));
                self.lab.inside("cp2", "pkill -KILL -f 'sshd: root'");
                self.dropped = true;
            }
            if let Some(later) = self.kills.remove(&(self.begun.len() as u64)) {
                std::thread::sleep(later);
                return true;
            }
        }
        false
    }

    /// At first, the drain of w1 finds a budget that allows no eviction, even if kup is killed in this time.
    fn budgets(&mut self, event: &Value) {
        let step = event["step"].as_str().unwrap_or("");
        let begins = event["type"] == "work_began";
        if begins && step.contains("/cp3/") && !std::mem::replace(&mut self.blocked, true) {
            budget(self.lab, "", 4);
        }
        if begins && step.ends_with("w1/drain") && !std::mem::replace(&mut self.freed, true) {
            budget(self.lab, &format!("sleep {BLOCKED};"), 3);
        }
    }
}

/// Sets the required number of healthy pods of the budget. Does not wait for the result.
fn budget(lab: &Lab, before: &str, healthy: u32) {
    let patch =
        format!("kubectl patch pdb web --type=merge -p '{{\"spec\":{{\"minAvailable\":{healthy}}}}}'");
    let behind = format!("({before} {patch}) > /dev/null 2>&1 &");
    assert!(lab.op("sh").args(["-c", &behind]).status().is_ok_and(|status| status.success()));
}

/// Returns the events of all runs so far.
pub(crate) fn journal(lab: &Lab) -> Vec<Value> {
    let runs = std::fs::read_dir(lab.folder.path().join("state/runs")).into_iter().flatten().flatten();
    let journals = runs.map(|run| run.path().join("journal.jsonl"));
    let text: String = journals.flat_map(std::fs::read_to_string).collect();
    let lines = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    lines.map(|line| line["event"].clone()).collect()
}

/// Returns whether the drain of w1 has reported the budget. Reads the journal, because kup may have been
/// killed before the test read its output.
fn reported_the_budget(lab: &Lab) -> bool {
    let is = |event: &Value, field: &str, word: &str| event[field].as_str().is_some_and(|s| s.contains(word));
    let waited = |event: &Value| event["type"] == "step_waiting" && is(event, "step", "w1/drain");
    journal(lab).iter().any(|event| waited(event) && is(event, "reason", "default/web"))
}

/// Returns the number of attempts to upgrade a node with kubeadm. A kill does not count as an attempt.
fn attempts(lab: &Lab, node: &str) -> usize {
    let is_its = |step: &str| {
        ["apply", "node"].iter().any(|verb| step.ends_with(&format!("/{node}/kubeadm-upgrade-{verb}")))
    };
    let all = journal(lab);
    let began = all.iter().filter(|event| event["type"] == "attempt_started");
    let of = began.filter(|event| event["step"].as_str().is_some_and(is_its));
    of.map(|event| event["attempt"].to_string()).collect::<BTreeSet<_>>().len()
}

/// Starts kup with JSON on its standard output.
fn run(lab: &Lab, args: &[&str]) -> Running {
    let snapshots = format!("snapshots={}", lab.folder.path().join("snapshots").display());
    let mut command = lab.kup(args);
    if args[0] == "run" {
        command.args(["--set", &snapshots]);
    }
    Running(command.args(["--yes", "--json"]).stdout(Stdio::piped()).spawn().expect("kup starts"))
}

/// A running kup process. Dropping the value kills it (`kill -9`), so that a failed test leaves no process.
struct Running(Child);

impl Running {
    fn ends_well(&mut self) -> bool {
        self.0.wait().expect("an exit code").success()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Reads events until `done` returns true or the output ends. Returns whether `done` returned true.
fn follow(kup: &mut Running, mut done: impl FnMut(&Value) -> bool) -> bool {
    let out = kup.0.stdout.take().expect("a pipe");
    for line in BufReader::new(out).lines() {
        let Ok(line) = line else { return false };
        let Ok(event) = serde_json::from_str::<Value>(&line) else { continue };
        let kind = event["type"].as_str().unwrap_or("");
        if matches!(kind, "work_began" | "step_done" | "step_failed" | "attempt_failed" | "run_paused") {
            eprintln!("{:>8} {kind} {}", event["at"], event["step"].as_str().unwrap_or(""));
        }
        if done(&event) {
            return true;
        }
    }
    false
}

/// Starts a second kup with another state directory, as on another computer. It must report who holds the lock.
fn refused(lab: &Lab) {
    let playbook = lab.folder.path().join("look.kup");
    let text = "playbook \"look\"\nstage look { run command \"true\" on=local }\n";
    std::fs::write(&playbook, text).expect("a playbook");
    let other = lab.folder.path().join("other");
    let since = Instant::now();
    loop {
        let mut second = lab.op(&Lab::binary());
        second.args(["run", "--yes"]).arg(&playbook).arg("--ssh-config").arg(lab.ssh_config());
        let ran = second.arg("--state-dir").arg(&other).output().expect("kup starts");
        let said = String::from_utf8_lossy(&ran.stderr).into_owned();
        // An apiserver may be restarting at this moment. In that case kup suggests trying again.
        if ran.status.code() == Some(8) && since.elapsed() < Duration::from_secs(60) {
            std::thread::sleep(Duration::from_secs(1));
            continue;
        }
        assert_eq!(ran.status.code(), Some(7), "{said}");
        return assert!(said.contains("locked by `"), "it says who holds the lock: {said}");
    }
}

fn holds(lab: &Lab) -> Vec<String> {
    NODES.iter().map(|n| lab.on(n, "apt-mark showhold")).collect()
}

/// Checks that all nodes have the target version, none is cordoned, and all package holds are unchanged.
fn upgraded(lab: &Lab, holds_before: &[String]) {
    let versions =
        lab.kubectl(&["get", "nodes", "-o", "jsonpath={.items[*].status.nodeInfo.kubeletVersion}"]);
    assert_eq!(versions, ["v1.34.4"; 5].join(" "));
    let cordoned = lab.kubectl(&["get", "nodes", "-o", "jsonpath={.items[*].spec.unschedulable}"]);
    assert_eq!(cordoned, "");
    let images = lab.kubectl(&[
        "get",
        "pods",
        "-n",
        "kube-system",
        "-l",
        "tier=control-plane",
        "-o",
        "jsonpath={.items[*].spec.containers[*].image}",
    ]);
    let mut tags: Vec<&str> = images.split(' ').map(|i| i.rsplit(':').next().unwrap_or("")).collect();
    tags.sort_unstable();
    tags.dedup();
    assert_eq!(tags, ["3.6.5-0", "v1.34.4"]);
    let proxy = lab.kubectl(&[
        "get",
        "ds",
        "-n",
        "kube-system",
        "kube-proxy",
        "-o",
        "jsonpath={.spec.template.spec.containers[0].image}",
    ]);
    assert!(proxy.ends_with(":v1.34.4"), "{proxy}");
    assert_eq!(holds(lab), holds_before);
    for node in NODES {
        let started = lab.on(node, "journalctl -q -o cat | grep -c '^Started .*kubeadm upgrade ' || true");
        let started = started.trim().parse::<usize>().unwrap_or(0);
        let attempts = attempts(lab, node);
        assert!((1..=attempts).contains(&started), "{started} kubeadm in {attempts} attempts on {node}");
        assert_eq!(
            lab.on(node, "ls /run/kup 2>/dev/null; systemctl list-units --all --plain --no-legend 'kup-*'"),
            "",
            "kup must leave nothing on {node}"
        );
    }
    let leases = lab.kubectl(&[
        "get",
        "lease",
        "-n",
        "kube-system",
        "kup",
        "--ignore-not-found",
        "-o",
        "jsonpath={.spec.holderIdentity}",
    ]);
    assert_eq!(leases, "", "the lock is free");
}
