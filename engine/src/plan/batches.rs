//! How many workers a `batch` takes out of service at once. The plan gets its limits from here, and so does a check that
//! forecasts an upgrade without its plan.

use std::collections::HashMap;

use dsl::value::BatchSize;

use crate::inventory::{Inventory, Node};

/// Counts the workers among some nodes by pool.
pub(super) fn pool_sizes<'n>(nodes: impl Iterator<Item = &'n Node>) -> HashMap<String, usize> {
    let mut sizes = HashMap::new();
    for node in nodes.filter(|node| node.is_worker()) {
        *sizes.entry(node.batch_pool()).or_default() += 1;
    }
    sizes
}

pub(super) fn takes_pods(node: &Node) -> bool {
    node.is_worker() && node.ready && !node.unschedulable
}

/// Returns how many nodes of a pool may be out of service whatever its batch is. One stays for its pods.
pub(super) fn most_of_pool(nodes: usize) -> usize {
    (nodes - 1).max(1)
}

/// Returns the batch inside a pool with so many nodes.
pub(super) fn batch_of_pool(size: BatchSize, nodes: usize) -> usize {
    size.of(nodes).min(most_of_pool(nodes))
}

/// Returns the index of the size that applies after some lanes have succeeded. The last size stays.
pub(super) fn size_after(sizes: &[usize], mut succeeded: usize) -> usize {
    for (index, size) in sizes.iter().enumerate() {
        match succeeded.checked_sub(*size) {
            Some(rest) => succeeded = rest,
            None => return index,
        }
    }
    sizes.len().saturating_sub(1)
}

/// Returns the workers that an `each` with one canary has open together, if all its lanes take the same time.
pub fn batches<'n>(
    inventory: &Inventory,
    mut workers: Vec<&'n Node>,
    batch: &[BatchSize],
) -> Vec<Vec<&'n Node>> {
    let batch = if batch.is_empty() { &[BatchSize::Count(1)] } else { batch };
    let total = workers.len();
    let sizes: Vec<usize> = batch.iter().map(|size| size.of(total)).collect();
    let pools = pool_sizes(inventory.nodes.values());

    let mut all = Vec::new();
    while !workers.is_empty() {
        let index = size_after(&sizes, total - workers.len());
        let most = if all.is_empty() { 1 } else { sizes[index] };
        let mut open = Vec::new();
        let mut open_in: HashMap<String, usize> = HashMap::new();
        workers.retain(|node| {
            if open.len() == most {
                return true;
            }
            let pool = node.batch_pool();
            let limit = batch_of_pool(batch[index], pools.get(&pool).copied().unwrap_or(1));
            let in_pool = open_in.entry(pool).or_default();
            if *in_pool == limit {
                return true;
            }
            *in_pool += 1;
            open.push(*node);
            false
        });
        all.push(open);
    }
    all
}
