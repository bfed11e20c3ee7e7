//! `etcd backup`: saves a snapshot like `etcd snapshot`, even if no later step of the run needs it, and even if another member is
//! down. A backup is then more important than usual.

use crate::etcd::cluster::Etcd;
use crate::etcd::snapshot::{EtcdSnapshot, save_and_clean_up};
use crate::verb::*;

pub(crate) struct EtcdBackup;

#[async_trait]
impl Action for EtcdBackup {
    async fn check(&self, cx: &Context) -> Result<Check, Failure> {
        EtcdSnapshot.check(cx).await
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress, Failure> {
        let host = Host::of(cx)?;
        let etcd = Etcd::on(&host).await?;
        let own = etcd.healthy_member().await?;
        save_and_clean_up(cx, &etcd, (own.revision(), &own.version)).await
    }
}
