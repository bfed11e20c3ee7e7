//! `read etcd member`: returns the status of a node's etcd member.

use async_trait::async_trait;
use dsl::value::Value;
use runtime::action::{Action, Check, Context, Progress};

use crate::components::etcd::cluster::EtcdClient;
use crate::host::Host;
use crate::verb::{Result, needs, record};

pub(crate) struct ReadEtcdMember;

#[async_trait]
impl Action for ReadEtcdMember {
    async fn check(&self, cx: &Context) -> Result<Check> {
        Host::of(cx)?;
        Ok(needs("", ""))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let status = EtcdClient::of(cx).await?.status().await?;
        Ok(Progress::Done(record([
            ("leads", Value::Bool(status.leads())),
            ("version", Value::Text(status.version.clone())),
            ("size", Value::Size(status.db_size)),
            ("free", Value::Share(status.free())),
        ])))
    }
}
