//! `check health`: checks the health of the cluster once, with the same rules as `wait healthy
//! cluster`. It is meant for use before an upgrade, or for a cluster that is not being changed.

use engine::problem::Failure;
use runtime::action::Context;

use crate::health;
use crate::verb::{Result, failure_of};

/// Implements `check health`.
pub(crate) async fn check(cx: &Context) -> Result<String> {
    match health::cluster::check_once(cx).await? {
        None => Ok("the cluster is healthy".to_string()),
        // A pod may just be starting.
        Some(finding) => Err(failure_of(&finding, Failure::transient)
            .with_hint("fix this first, then check again; it may be the cause of other problems")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Cluster, context, servers};
    use engine::problem::FailureClass;

    #[tokio::test]
    async fn checks_the_cluster_once() {
        let cluster = Cluster::new();
        cluster.node("cp1", "v1.34.4", true);
        cluster.control_plane("cp1", "v1.34.4");
        let mut cx = context(&cluster, "", &[]).await;
        let failure = check(&cx).await.unwrap_err();
        assert_eq!(failure.message, "etcd on cp1 is not ready <- cannot reach cp1: connection refused");
        cx.ports = servers::healthy(&["cp1"]).ports(Some(&cluster));
        assert_eq!(check(&cx).await.unwrap(), "the cluster is healthy");
        cluster.remove("/api/v1/namespaces/kube-system/pods/kube-scheduler-cp1");
        let failure = check(&cx).await.unwrap_err();
        assert_eq!(
            (failure.class, failure.message.as_str()),
            (FailureClass::Transient, "kube-scheduler-cp1 is missing")
        );
    }
}
