//! Ranks the nodes that a run could drain next. A workload that moves only a few pods at a time needs its nodes to start early.
//! Otherwise they are left for the end, where they wait for each other while the batch has room.

use std::cmp::Reverse;
use std::hash::Hash;
use std::time::Duration;

use rustc_hash::FxHashMap;

use super::rules::WorkloadCounts;

/// A shorter wait, in seconds, is no reason to depart from the order of the playbook.
const SHORTEST_WAIT: u64 = 60;

/// Returns the places of some nodes, the most urgent first. Equal ones keep their order. Each node has the workloads of its
/// pods. `describe` returns the numbers of a workload, and how long a new pod needs until it counts.
pub(crate) fn most_urgent_first<W: Copy + Eq + Hash>(
    nodes: &[Vec<W>],
    describe: impl Fn(W) -> (WorkloadCounts, Duration),
) -> Vec<usize> {
    let mut pods: FxHashMap<W, u32> = FxHashMap::default();
    for workload in nodes.iter().flatten() {
        *pods.entry(*workload).or_default() += 1;
    }

    // How long the last of these pods would wait for the others, in seconds.
    let wait = |(workload, pods): (W, u32)| {
        let (counts, start) = describe(workload);
        let wait = u64::from((pods - 1) / counts.pods_at_once()?) * start.as_secs();
        (wait >= SHORTEST_WAIT).then_some((workload, wait))
    };
    let waits: FxHashMap<W, u64> = pods.into_iter().filter(|(_, pods)| *pods > 1).filter_map(wait).collect();

    // With squares, one long wait counts more than many short ones, which overlap.
    let urgency = |node: &[W]| {
        node.iter().filter_map(|workload| waits.get(workload)).map(|wait| wait * wait).sum::<u64>()
    };
    let mut places = Vec::from_iter(0..nodes.len());
    places.sort_by_cached_key(|place| Reverse(urgency(&nodes[*place])));
    places
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nodes_of_the_longest_queue_come_first() {
        // Each letter is a pod. The PDB of `c` lets four pods go, and kup does not wait for `d`.
        let describe = |workload: char| {
            let spare = Some(if workload == 'c' { 4 } else { 1 });
            let need = if workload == 'd' { 0 } else { 4 };
            let counts = WorkloadCounts { need, has_budget: true, spare, ..WorkloadCounts::default() };
            (counts, Duration::from_secs(if workload == 'b' { 90 } else { 40 }))
        };
        for (nodes, expected) in [
            ("a b c d", [0, 1, 2, 3]),
            ("c d a a", [0, 1, 2, 3]),
            ("c a a a", [1, 2, 3, 0]),
            ("a a ab b", [2, 3, 0, 1]),
            ("a c c c", [0, 1, 2, 3]),
            ("a d d d", [0, 1, 2, 3]),
        ] {
            let pods: Vec<Vec<char>> = nodes.split(' ').map(|node| node.chars().collect()).collect();
            assert_eq!(most_urgent_first(&pods, describe), expected, "{nodes}");
        }
    }
}
