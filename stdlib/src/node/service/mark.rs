//! The file on a node that says what kup has taken away from it. kup writes it before the first change, and deletes it after
//! the last one. So any later process, also that of another run, can bring the node back.

use engine::problem::Failure;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::vip_holders::VipHolder;
use crate::host::Host;
use crate::verb::Result;

pub(crate) const MARK: &str = "/var/lib/kup/out-of-service";

/// What kup has taken away from a node.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct OutOfServiceMark {
    /// Whether the command in `api_leave` has run.
    pub(super) balancer: bool,
    /// The programs for a virtual address that kup has stopped.
    pub(super) holders: Vec<VipHolder>,
    /// The addresses that only this node had before that.
    pub(super) addresses: Vec<String>,
    /// The flag with the other members of etcd, which the API server may have during this turn.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) members: Option<String>,
    /// The container of the API server when kup removed this flag from its manifest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) server_with_members: Option<String>,
}

impl OutOfServiceMark {
    pub(super) async fn read(host: &Host) -> Result<Option<OutOfServiceMark>> {
        let Some(text) = host.read(MARK).await? else { return Ok(None) };
        let unreadable = |error| {
            Failure::last(format!("cannot read {MARK} on {}: {error}", host.name))
                .with_hint("add the node back to its load balancer manually, then delete this file")
        };
        serde_json::from_str(&text).map(Some).map_err(unreadable)
    }

    pub(super) async fn write(&self, host: &Host) -> Result<()> {
        host.write_private(MARK, &format!("{}\n", json!(self))).await
    }

    pub(super) async fn delete(host: &Host) -> Result<()> {
        host.change(&["rm", "-f", MARK]).await
    }
}
