//! Finds the program that reads and restores snapshots. This is etcdutl since 3.5, and etcdctl can do it until 3.5. But the images
//! of registry.k8s.io have no etcdutl up to 3.5.21 and in 3.6.4, so kup asks. <https://github.com/etcd-io/etcd/issues/13764>

use runtime::port::Command;
use serde::de::DeserializeOwned;

use crate::components::etcd::cluster::EtcdClient;
use crate::host::{Host, failure};
use crate::release::numbers;
use crate::verb::Result;

/// Where the program is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SnapshotTool {
    /// The member has this program.
    OfMember(&'static str),
    /// The host has etcdutl, and the container of the member has not.
    OfHost,
}

/// Returns whether etcdctl of a version can read and restore snapshots.
pub(crate) fn is_in_etcdctl(version: &str) -> bool {
    matches!(numbers(version).as_slice(), [3, 4 | 5, ..])
}

/// Returns whether a host has its own etcdutl.
pub(crate) async fn is_on(host: &Host) -> Result<bool> {
    Ok(host.run(Command::read(["etcdutl", "version"]).as_root()).await?.ok())
}

impl SnapshotTool {
    /// Returns `None` if neither the member nor its host has such a program.
    pub(crate) async fn find(etcd: &EtcdClient) -> Result<Option<SnapshotTool>> {
        if etcd.run("etcdutl", &["version"]).await?.ok() {
            return Ok(Some(SnapshotTool::OfMember("etcdutl")));
        }
        if is_in_etcdctl(&etcd.status().await?.version) {
            return Ok(Some(SnapshotTool::OfMember("etcdctl")));
        }
        Ok(is_on(&etcd.host).await?.then_some(SnapshotTool::OfHost))
    }

    /// Runs a command that only reads, and parses its output.
    pub(crate) async fn json<T: DeserializeOwned>(self, etcd: &EtcdClient, args: &[&str]) -> Result<T> {
        match self {
            SnapshotTool::OfMember(tool) => etcd.json(tool, args).await,
            SnapshotTool::OfHost => {
                let said = etcd.host.ask(Command::read([&["etcdutl"], args].concat()).as_root()).await?;
                serde_json::from_str(&said).map_err(|error| failure::unreadable("etcdutl", error, &said))
            }
        }
    }

    /// Runs a command that changes something.
    pub(crate) async fn change(self, etcd: &EtcdClient, args: &[&str]) -> Result<()> {
        match self {
            SnapshotTool::OfMember(tool) => etcd.change(tool, args).await.map(drop),
            SnapshotTool::OfHost => etcd.host.change(&[&["etcdutl"], args].concat()).await,
        }
    }
}
