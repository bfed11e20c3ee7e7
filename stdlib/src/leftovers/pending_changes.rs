//! Stores the records of pending changes: in a file on the changed host, or else in an annotation of the Lease. Without a cluster,
//! a local change has no record.

use runtime::action::{PendingChange, PendingChanges};

use super::lease;
use crate::host::{FOLDER, hash};
use crate::verb::*;

/// The prefix of a record's file name.
pub(crate) const PREFIX: &str = "pending-";

pub(crate) struct Records;

#[async_trait]
impl PendingChanges for Records {
    async fn read(&self, change: PendingChange<'_>) -> Result<Option<String>> {
        let ports = &change.session.ports;
        match (change.host, &ports.kube) {
            (Some(node), _) => Host::on(ports, node).read(&path(change.name)).await,
            (None, Some(kube)) => Ok(lease::annotations(kube).await?.remove(&key(change.name))),
            (None, None) => Ok(None),
        }
    }

    async fn write(&self, change: PendingChange<'_>, record: &str) -> Result<()> {
        let ports = &change.session.ports;
        match (change.host, &ports.kube) {
            (Some(node), _) => Host::on(ports, node).write_private(&path(change.name), record).await,
            (None, Some(kube)) => lease::annotate(kube, &key(change.name), Some(record)).await,
            (None, None) => Ok(()),
        }
    }

    async fn remove(&self, change: PendingChange<'_>) -> Result<()> {
        let ports = &change.session.ports;
        match (change.host, &ports.kube) {
            (Some(node), _) => Host::on(ports, node).change(&["rm", "-f", &path(change.name)]).await,
            (None, Some(kube)) => lease::annotate(kube, &key(change.name), None).await,
            (None, None) => Ok(()),
        }
    }
}

fn path(name: &str) -> String {
    format!("{FOLDER}/{PREFIX}{:.12}", hash::of(name))
}

fn key(name: &str) -> String {
    format!("kup.dev/pending-{:.12}", hash::of(name))
}
