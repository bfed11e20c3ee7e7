//! Rehearses shipped playbooks with many seeds, and judges each rehearsal.
//!
//! `KUP_SEEDS` sets the number of rehearsals, `KUP_FIRST_SEED` sets the first seed, and `KUP_SEED` selects a single one.

use std::collections::BTreeMap;
use std::time::Instant;

use super::judge::mistakes;
use super::{EKS, HOPS, Job, K3S, MINOR, REBOOT, tier};
use crate::rehearsal::{Rehearsal, RehearsalEnd, RehearsedBuild, choose, side_by_side};

/// The number of rehearsals in the full check, and in the quick tier.
const REHEARSALS: u64 = 200;
const FEW: u64 = 16;

/// The number of seeds after which the test prints its progress. Each of them has a rehearsal of every job.
const PART: usize = 500;

/// Each gets the same seeds.
static JOBS: [Job; 8] = [
    MINOR,
    Job { shape: "1+3@v1.33.4", ..MINOR },
    HOPS,
    K3S,
    REBOOT,
    Job { playbook: "os-patch", set: &[], ..REBOOT },
    Job { playbook: "certs-renew", set: &["left=320d"], ..REBOOT },
    EKS,
];

/// Describes a mistake, with the command that repeats the rehearsal, and its faults.
fn describe(job: &Job, one: &Rehearsal, mistake: &str) -> String {
    let set: String = job.set.iter().map(|pair| format!(" --set {pair}")).collect();
    let command = format!("kup rehearse std/{}{set} --sim {} --seed {}", job.playbook, job.shape, one.seed);
    let faults: Vec<String> = one.faults.iter().map(ToString::to_string).collect();
    let text = format!("{command} ({}): {mistake}", faults.join(", "));
    // A broken law does not say why the run stopped.
    match mistake.contains(&one.reason.text) {
        true => text,
        false => format!("{text}; the run ended as {:?}: {}", one.end, one.reason.text),
    }
}

/// Returns the kind of a mistake: its text without the names and numbers that differ between rehearsals.
fn kind(mistake: &str) -> String {
    let has_digit = |word: &str| word.contains(|c: char| c.is_ascii_digit());
    let words = mistake.split(' ').map(|word| if has_digit(word) { "#" } else { word });
    words.collect::<Vec<_>>().join(" ")
}

#[test]
fn every_run_ends_or_stops_because_of_its_faults() {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let (first, count) = match number("KUP_SEED") {
        Some(seed) => (seed, 1),
        None => {
            let rehearsals = number("KUP_SEEDS").unwrap_or(if tier::is_quick() { FEW } else { REHEARSALS });
            (number("KUP_FIRST_SEED").unwrap_or(1), rehearsals.div_ceil(JOBS.len() as u64))
        }
    };
    let start = Instant::now();
    let end = first + count;
    let mut ends = BTreeMap::<RehearsalEnd, usize>::new();
    // The mistakes of each kind.
    let mut wrong = BTreeMap::<String, Vec<String>>::new();
    for part in (first..end).step_by(PART) {
        let last = end.min(part + PART as u64) - 1;
        for job in &JOBS {
            let all = job.rehearse(job.text(), RehearsedBuild::default(), |rehearsals, shape| {
                side_by_side(&(part..=last), |seed| rehearsals.rehearse(seed, choose(shape, seed, None)))
            });
            for one in &all {
                *ends.entry(one.end).or_default() += 1;
                for mistake in mistakes(one) {
                    let text = describe(job, one, &mistake);
                    // A test that is stopped does not print the list at the end.
                    eprintln!("{text}");
                    wrong.entry(kind(&mistake)).or_default().push(text);
                }
            }
        }
        let runs = ends.values().sum::<usize>();
        let seconds = start.elapsed().as_secs();
        let found: usize = wrong.values().map(Vec::len).sum();
        eprintln!("seeds {first} to {last}: {runs} rehearsals in {seconds} s, {found} mistakes");
    }
    println!("{} rehearsals in {} s: {ends:?}", ends.values().sum::<usize>(), start.elapsed().as_secs());
    let kinds = wrong.iter().map(|(kind, all)| format!("\n{} x {kind}\n  {}\n", all.len(), all.join("\n  ")));
    let list: String = kinds.collect();
    assert!(wrong.is_empty(), "{} kinds of mistakes:\n{list}", wrong.len());
}

#[test]
fn mistakes_that_differ_in_nodes_and_numbers_have_the_same_kind() {
    let text = "the kubelet of w1 is v1.32.4, newer than the apiserver";
    assert_eq!(kind(text), "the kubelet of # is # newer than the apiserver");
    assert_eq!(kind(text), kind("the kubelet of w12 is v1.33.0, newer than the apiserver"));
}
