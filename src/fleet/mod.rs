//! Fleets: one playbook for many clusters, which are upgraded in waves. A fleet runs on this machine, as one kup process for
//! each cluster, or on a management cluster, as one pod for each.
//!
//! ```text
//! fleet.toml -> file -> target -> goals           with a `target`: the version of each wave and each cluster
//!                       plan                      the plans of all clusters in one table
//!                       waves -> kup run --key    on this machine
//!                       manifests -> Jobs         on a management cluster
//!                       progress <- runs, jobs    what waits, and the next commands
//! ```

mod file;
mod gate;
mod goals;
mod jobs;
mod manifests;
mod metrics;
mod plan;
mod progress;
mod record;
mod target;
mod waves;

use std::sync::{Mutex, PoisonError};

pub(crate) use self::file::Fleet;
pub(crate) use self::gate::open;
pub(crate) use self::jobs::{apply, create};
pub(crate) use self::manifests::manifests;
pub(crate) use self::metrics::metrics;
pub(crate) use self::plan::plan;
pub(crate) use self::progress::{Progress, command};
pub(crate) use self::waves::{Caller, run};
use crate::cli::loader::reason;
use crate::cli::{Cli, Error, Result};

/// How many clusters kup reads at the same time. Most of that time it waits for their answers.
const AT_ONCE: usize = 16;

/// Gives the clusters of a fleet with a `target` their goals. This changes nothing.
pub(crate) fn with_goals(cli: &Cli, mut fleet: Fleet) -> Result<Fleet> {
    if let Some(target) = &fleet.target {
        let today = target.today(cli, &fleet)?;
        goals::assign(cli, &mut fleet, &today)?;
    }
    Ok(fleet)
}

/// Returns a runtime for the current thread.
fn runtime() -> Result<tokio::runtime::Runtime> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| Error::environment(format!("cannot start threads: {}", reason(&error))))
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

/// Aligns the columns of a table.
fn table<const N: usize>(rows: &[[String; N]]) -> String {
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..N).map(width).collect();
    let line = |row: &[String; N]| {
        let cells = row.iter().zip(&widths).map(|(cell, &width)| format!("{cell:width$}"));
        cells.collect::<Vec<String>>().join("  ").trim_end().to_string()
    };
    rows.iter().map(line).collect::<Vec<String>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::typed_line;

    #[test]
    fn results_have_the_order_of_their_items() {
        let items: Vec<usize> = (0..100).collect();
        assert_eq!(side_by_side(&items, |_, item| item * 2), (0..200).step_by(2).collect::<Vec<usize>>());
        assert_eq!(side_by_side(&[], |_, item: &usize| *item), Vec::<usize>::new());
    }

    #[test]
    fn the_documentation_shows_what_programs_get() {
        let mut seen = Vec::new();
        for example in include_str!("../../docs/json.md").lines().filter(|text| text.starts_with('{')) {
            let json: serde_json::Value = serde_json::from_str(example).unwrap();
            let kind = json["type"].as_str().unwrap().to_string();
            let written = match kind.as_str() {
                "fleet_plan" => typed_line(&kind, &serde_json::from_str::<plan::PlanLine>(example).unwrap()),
                "fleet_wave" => {
                    typed_line(&kind, &serde_json::from_str::<progress::WaveLine>(example).unwrap())
                }
                "fleet_cluster" => {
                    typed_line(&kind, &serde_json::from_str::<progress::ClusterLine>(example).unwrap())
                }
                _ => continue,
            };
            assert_eq!(written, example);
            seen.push(kind);
        }
        seen.dedup();
        assert_eq!(seen, ["fleet_plan", "fleet_wave", "fleet_cluster"]);
    }

    #[test]
    fn columns_are_aligned() {
        let rows = [["a", "bcd", "e"], ["abc", "b", ""]].map(|row| row.map(str::to_string));
        assert_eq!(table(&rows), "a    bcd  e\nabc  b");
    }
}
