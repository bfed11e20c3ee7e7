//! Saves SQLite, which k3s has instead of etcd, while it runs. k3s has no command for this, and nodes have no `sqlite3`.
//! <https://docs.k3s.io/datastore/backup-restore>, <https://www.sqlite.org/fileformat2.html#walformat>

use runtime::action::Context;
use runtime::port::Command;
use runtime::step_warnings::warn_in_step;

use crate::etcd::destination::{CopiedSnapshot, SnapshotDestination};
use crate::host::{Host, failure};
use crate::scripts;
use crate::verb::Result;

/// Copies a database and its write-ahead log to the local machine.
pub async fn save(
    cx: &Context,
    host: &Host,
    database: &str,
    into: &SnapshotDestination,
) -> Result<CopiedSnapshot> {
    let copy = format!("{database}.kup-{}", cx.run_id);
    let saved = save_through(cx, host, database, &copy, into).await;
    if let Err(failure) = host.change(&["rm", "-f", &copy, &log(&copy)]).await {
        warn_in_step(format!("the datastore copy {copy} may remain on {}: {failure}", host.name));
    }
    saved
}

async fn save_through(
    cx: &Context,
    host: &Host,
    database: &str,
    copy: &str,
    into: &SnapshotDestination,
) -> Result<CopiedSnapshot> {
    let output = host.run(Command::change(scripts::COPY_SQLITE.argv(&[database, copy]))).await?;
    failure::expect("the SQLite backup", output)?;

    // The database comes last, because its hash marks the backup as complete.
    into.fetch(cx, host, &log(copy), &log("db")).await?;
    into.copy(cx, host, copy, None).await
}

/// Returns the file in which SQLite looks for the write-ahead log of a database.
fn log(database: &str) -> String {
    format!("{database}-wal")
}
