//! Fleets: one playbook for many clusters, which are upgraded in waves. A fleet runs on this machine, as one kup process for
//! each cluster, or on a management cluster, as one pod for each.
//!
//! ```text
//! fleet.toml -> file -> target -> goals           with a `target`: the version of each wave and each cluster
//!                       plan                      the plans of all clusters in one table
//!                       waves -> cluster_command  on this machine
//!                             -> evidence         whether a wave passes
//!                       manifests -> Jobs         on a management cluster
//!                       progress <- runs, jobs    what waits, and the next commands
//! ```

mod cluster_command;
mod evidence;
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
use std::time::Duration;

use engine::problem::Failure;

pub use self::file::Fleet;
use self::file::FleetCluster;
pub use self::gate::open;
pub use self::jobs::{apply_command, create};
pub use self::manifests::manifests;
pub use self::plan::{PlanLine, command_after_plan, plan};
pub use self::progress::{FleetProgress, command};
pub use self::waves::{FleetCaller, WaveEvent, run};
use crate::environment::Environment;
use crate::options::{GlobalOptions, RunOptions};
use crate::{Context, Error, Result};

/// How many clusters kup reads at the same time. Most of that time it waits for their answers.
const AT_ONCE: usize = 16;

/// How long a cluster can take to answer.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Gives the clusters of a fleet with a `target` their goals. This changes nothing.
pub fn with_goals(cx: &Context, mut fleet: Fleet) -> Result<Fleet> {
    if let Some(target) = &fleet.target {
        let resolved = target.today(cx, &fleet)?;
        goals::assign(cx, &mut fleet, &resolved)?;
    }
    Ok(fleet)
}

/// Reads from the API of a cluster. This needs no SSH.
async fn read_cluster<T>(
    cx: &Context,
    fleet: &Fleet,
    cluster: &FleetCluster,
    read: impl AsyncFnOnce(&kube::Client) -> Result<T, Failure>,
) -> Result<T> {
    // Without the password for sudo, which a command may have to fetch.
    let cx = cx.with_options(GlobalOptions { sudo_password: None, ..fleet.global(cluster, &cx.global) });
    let environment = Environment::new(&cx, &RunOptions { hosts: None, ..fleet.run_args(cluster) })?;
    let kube = environment.connect(&cx).await?.kube;
    let kube = kube.ok_or_else(|| Error::environment("it has no API server"))?;

    let answer = tokio::time::timeout(TIMEOUT, read(&kube)).await;
    let answer = answer.map_err(|_| Error::environment("timed out reading its API"))?;
    answer.map_err(|failure| Error::environment(failure.message))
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
