//! Stores the records of pending changes: in a file on the changed host, or else in an annotation of the Lease. Without a cluster,
//! a local change has no record.
//!
//! The file is `/var/lib/kup/pending-*`, and the Lease is `kube-system/kup-unfinished`. API objects and local steps get a record
//! only if a step uses their `.changed`. A later run matches file changes by path, including `keeps`, and its rollback repeats
//! their restarts. It does not run a replaced command's `undo` block, and refuses to uncordon a failed node before its checks are
//! repeated.

use async_trait::async_trait;
use dsl::value::Value;
use engine::check::UnfinishedChange;
use engine::inventory::Node;
use runtime::action::{Context, PendingChange, PendingChanges};
use runtime::session::Session;

use crate::api::lease;
use crate::commands::backup::FileBackup;
use crate::commands::{file, kept_files, replace_file};
use crate::host::{FOLDER, Host};
use crate::leftovers::on_host;
use crate::verb::Result;

/// The prefix of a record's file name.
pub(crate) const PREFIX: &str = "pending-";

/// The driver parses the record.
type OnLease<'k> = lease::LeaseRecord<'k, str>;

pub(crate) struct PendingRecords;

#[async_trait]
impl PendingChanges for PendingRecords {
    async fn read(&self, change: PendingChange<'_>) -> Result<Option<String>> {
        let ports = &change.session.ports;
        match (change.host, &ports.kube) {
            (Some(node), _) => Host::on(ports, node).read(&path(change.name)).await,
            (None, Some(kube)) => OnLease::at(&key(change.name)).read_text(kube).await,
            (None, None) => Ok(None),
        }
    }

    async fn write(&self, change: PendingChange<'_>, record: &str) -> Result<()> {
        let ports = &change.session.ports;
        match (change.host, &ports.kube) {
            (Some(node), _) => Host::on(ports, node).write_private(&path(change.name), record).await,
            (None, Some(kube)) => OnLease::at(&key(change.name)).write_text(kube, record).await,
            (None, None) => Ok(()),
        }
    }

    async fn remove(&self, change: PendingChange<'_>) -> Result<()> {
        let ports = &change.session.ports;
        match (change.host, &ports.kube) {
            (Some(node), _) => Host::on(ports, node).change(&["rm", "-f", &path(change.name)]).await,
            (None, Some(kube)) => OnLease::at(&key(change.name)).remove(kube).await,
            (None, None) => Ok(()),
        }
    }

    async fn list(&self, session: &Session, host: &Node) -> Result<Vec<String>> {
        let [files] = on_host::list(&Host::on(&session.ports, host), [FOLDER]).await?;
        let names = files.iter().filter_map(|file| file.strip_prefix(PREFIX));
        Ok(names.filter(|name| name.chars().all(|c| c.is_ascii_hexdigit())).map(str::to_string).collect())
    }

    async fn restore(&self, cx: &Context, undo_state: &Value) -> Result<()> {
        let host = Host::of(cx)?;
        if let Some(backup) = backup(cx, &host).await? {
            backup.restore(cx, &host).await?;
        }
        replace_file::remove_new_folders(&host, undo_state).await
    }
}

/// Returns whether a pending change is still on its host. Only the repair of a file can be detected.
pub(crate) async fn is_in_place(cx: &Context, host: &Host, change: &UnfinishedChange) -> Result<bool> {
    if change.paths.is_empty() {
        return Ok(true);
    }

    let mut cx = Context { key: change.key.clone(), ..cx.clone() };
    cx.run_id = change.run.clone();
    let Some(backup) = backup(&cx, host).await? else { return Ok(false) };
    backup.is_in_place(&cx, host).await
}

/// Reads the backup of a file verb or a command. There is none if the step stopped before its change.
async fn backup(cx: &Context, host: &Host) -> Result<Option<FileBackup>> {
    if let Some(backup) = FileBackup::read(host, &file::backup_id(cx)).await? {
        return Ok(Some(backup));
    }
    FileBackup::read(host, &kept_files::id_of_step(cx)).await
}

/// Returns the path of a record on its host.
pub(crate) fn path(name: &str) -> String {
    format!("{FOLDER}/{PREFIX}{name}")
}

fn key(name: &str) -> String {
    format!("{}{name}", lease::PENDING)
}
