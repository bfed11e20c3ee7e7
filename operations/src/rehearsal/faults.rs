//! Chooses the faults of a rehearsal by its seed.

use sim::faults::FaultKind;
use sim::random::Random;
use sim::{Fault, Shape};

/// One of so many seeds has a fault during which the API shows an old report. It needs the right node, so an even choice would
/// be too rare.
const SEEDS_PER_STALE_REPORT: u64 = 20;

/// Returns the faults of a seed. Seed 0 has none. Without a fixed number, odd seeds have one fault, and even seeds have two.
pub fn choose(shape: &Shape, seed: u64, count: Option<u64>) -> Vec<Fault> {
    let count = match (seed, count) {
        (0, _) => 0,
        (_, Some(count)) => count,
        (_, None) => 2 - seed % 2,
    };

    let others = [shape.worker_names(), shape.etcd_hosts(), shape.hosts.clone()].concat();
    // Most kinds of faults need a control plane node, also in a cluster with thousands of workers.
    let groups = [shape.control_plane_names(), others].into_iter().filter(|group| !group.is_empty());
    let groups: Vec<Vec<String>> = groups.collect();

    let mut random = Random::named(seed, "faults");
    let mut faults = Vec::new();
    while !groups.is_empty() && faults.len() < count as usize {
        let nodes = pick(&mut random, &groups);
        let node = pick(&mut random, nodes).clone();
        let kinds: Vec<FaultKind> = FaultKind::seeded().filter(|kind| !kind.leaves_stale_report()).collect();
        let fault = Fault { kind: *pick(&mut random, &kinds), node };
        if shape.has_cluster() || fault.check_host().is_ok() {
            faults.push(fault);
        }
    }

    // Some seeds replace their first fault with one that leaves a stale report.
    if seed % SEEDS_PER_STALE_REPORT == SEEDS_PER_STALE_REPORT - 1
        && let Some(first) = faults.first_mut()
        && let Some(fault) = stale_report(shape, seed / SEEDS_PER_STALE_REPORT, &mut random)
    {
        *first = fault;
    }
    faults
}

/// Returns a fault with an old report: in turn of a member of etcd, and of a node. Returns `None` without a cluster.
fn stale_report(shape: &Shape, turn: u64, random: &mut Random) -> Option<Fault> {
    let members =
        if shape.etcd_hosts().is_empty() { shape.control_plane_names() } else { shape.etcd_hosts() };
    // Fewer members lose their quorum, and then the API shows nothing.
    let (kind, nodes) = match turn.is_multiple_of(2) && members.len() > 2 {
        true => (FaultKind::SilentMember, members),
        false => (FaultKind::SilentNode, [shape.control_plane_names(), shape.worker_names()].concat()),
    };
    // A run usually begins with the first node, and the fault follows the return of another one.
    let later = nodes.get(1..).filter(|later| shape.has_cluster() && !later.is_empty())?;
    Some(Fault { kind, node: pick(random, later).clone() })
}

/// Returns one of some items.
fn pick<'i, T>(random: &mut Random, items: &'i [T]) -> &'i T {
    &items[random.below(items.len() as u64) as usize]
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_seed_always_has_the_same_faults() {
        let shape = Shape::parse("3+5@v1.33.4").unwrap();
        let numbers: Vec<usize> = (0..5).map(|seed| choose(&shape, seed, None).len()).collect();
        assert_eq!(numbers, [0, 1, 2, 1, 2]);
        assert_eq!(choose(&shape, 7, None), choose(&shape, 7, None));
        assert!(choose(&shape, 7, Some(0)).is_empty());
        assert_eq!(choose(&shape, 7, Some(2)).len(), 2);
    }

    #[test]
    fn a_thousand_seeds_reach_every_kind_of_fault_and_every_node() {
        let shape = Shape::parse("3+5@v1.33.4").unwrap();
        let faults: Vec<Fault> = (1..=1000).flat_map(|seed| choose(&shape, seed, None)).collect();
        let nodes: BTreeSet<&str> = faults.iter().map(|fault| fault.node.as_str()).collect();
        assert_eq!(nodes.len(), 8);
        assert!(FaultKind::seeded().all(|kind| faults.iter().any(|fault| fault.kind == kind)));
        assert!(faults.iter().all(|fault| shape.has_node(&fault.node)));
    }

    #[test]
    fn the_usual_hundred_seeds_have_both_kinds_of_old_reports() {
        let shape = Shape::parse("3+5@v1.33.4").unwrap();
        let faults: Vec<Fault> = (1..=100).flat_map(|seed| choose(&shape, seed, None)).collect();
        let count = |kind| faults.iter().filter(|fault| fault.kind == kind).count();
        assert_eq!((count(FaultKind::SilentMember), count(FaultKind::SilentNode)), (3, 2));
    }

    #[test]
    fn hosts_without_a_cluster_have_only_their_faults() {
        let shape = Shape::parse("hosts:db1,db2").unwrap();
        let faults: Vec<Fault> = (1..=50).flat_map(|seed| choose(&shape, seed, None)).collect();
        assert!(faults.len() == 75 && faults.iter().all(|fault| fault.check_host().is_ok()));
    }
}
