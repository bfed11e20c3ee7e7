//! Fleets: one playbook for many clusters, which are upgraded in waves. A fleet runs on this machine, as one kup process for
//! each cluster, or on a management cluster, as one pod for each.
//!
//! ```text
//! fleet.toml -> file -> target -> goals           with a `target`: the version of each wave and each cluster
//!                       plan                      the plans of all clusters in one table
//!                       waves -> cluster_command  on this machine
//!                       manifests -> Jobs         on a management cluster
//!                       progress <- runs, jobs    what waits, and the next commands
//! ```

mod cluster_command;
mod file;
mod gate;
pub mod goals;
mod jobs;
mod manifests;
mod plan;
pub mod progress;
mod record;
mod target;
mod waves;

use std::sync::{Mutex, PoisonError};

pub use self::file::Fleet;
pub use self::gate::open;
pub use self::jobs::{apply_command, create};
pub use self::manifests::manifests;
pub use self::plan::{PlanLine, command_after_plan, plan};
pub use self::progress::{Rollout, command};
pub use self::waves::{Caller, WaveEvent, run};
use crate::{Context, Error, Result};

/// How many clusters kup reads at the same time. Most of that time it waits for their answers.
const AT_ONCE: usize = 16;

/// Gives the clusters of a fleet with a `target` their goals. This changes nothing.
pub fn with_goals(cx: &Context, mut fleet: Fleet) -> Result<Fleet> {
    if let Some(target) = &fleet.target {
        let today = target.today(cx, &fleet)?;
        goals::assign(cx, &mut fleet, &today)?;
    }
    Ok(fleet)
}

/// Returns a runtime for the current thread.
fn runtime() -> Result<tokio::runtime::Runtime> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| Error::cannot("start threads", &error))
}

/// Does something for each item with its position, for several at the same time. Returns the results in the order of the items.
fn side_by_side<T: Sync, R: Send>(items: &[T], work: impl Fn(usize, &T) -> R + Sync) -> Vec<R> {
    let mut results: Vec<Option<R>> = items.iter().map(|_| None).collect();
    let queue = Mutex::new(results.iter_mut().enumerate());
    let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();
    let worker = || std::iter::from_fn(next).for_each(|(i, result)| *result = Some(work(i, &items[i])));
    std::thread::scope(|scope| {
        for _ in 0..AT_ONCE.min(items.len()) {
            scope.spawn(worker);
        }
    });
    results.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn results_have_the_order_of_their_items() {
        let items: Vec<usize> = (0..100).collect();
        assert_eq!(side_by_side(&items, |_, item| item * 2), (0..200).step_by(2).collect::<Vec<usize>>());
        assert_eq!(side_by_side(&[], |_, item: &usize| *item), Vec::<usize>::new());
    }
}
