//! Counts the pods that a drain would evict. kup does this before a step that needs a drained node, if a task of the user claims
//! to drain it.

use async_trait::async_trait;
use engine::problem::Failure;
use runtime::action::DrainCheck;
use runtime::failed_read::retried;
use runtime::port::Ports;
use runtime::step_warnings::warn_in_step;

use super::filters::SortedPods;
use super::pods::{daemon_sets, pods_on};
use crate::api::ListSource;
use crate::verb::{Result, count, first_of};

/// Looks the pods of a node up in the Kubernetes API.
pub(crate) struct RemainingPods;

#[async_trait]
impl DrainCheck for RemainingPods {
    async fn expect_drained(&self, node: &str, ports: &Ports) -> Result<()> {
        let Some(kube) = &ports.kube else { return Ok(()) };
        let read = || async { futures::try_join!(pods_on(kube, node, ListSource::Etcd), daemon_sets(kube)) };
        let (pods, sets) = match retried(ports, read).await {
            Ok(found) => found,
            // The step may repair the API, so it cannot wait for it.
            Err(failure) => {
                warn_in_step(format!("kup could not verify that {node} is drained: {failure}"));
                return Ok(());
            }
        };
        let pods = pods.iter().filter(|pod| !pod.is_finished && !pod.tolerates_cordon).cloned();
        let mut left = Vec::new();
        for pod in SortedPods::new(pods.collect(), sets).evict {
            if !pod.has_fixed_node(kube).await? {
                left.push(pod);
            }
        }
        let names: Vec<String> = left.iter().map(|pod| pod.target.to_string()).collect();
        let number = count(left.len(), "pod");
        let names = first_of(&names, 3);
        if left.is_empty() {
            Ok(())
        } else if left.iter().all(|pod| pod.end.is_some()) {
            Err(Failure::busy(format!("{node} is not drained yet; {number} still Terminating: {names}")))
        } else {
            let text = format!(
                "a task claims `ensures drained({node})`, but {node} has {number} that a drain would evict: {names}"
            );
            let hint = format!(
                "use `drain` in this task; for this run: `kubectl drain {node} --ignore-daemonsets`, then `kup resume`"
            );
            Err(Failure::last(text).with_hint(hint).for_certain())
        }
    }
}

#[cfg(test)]
mod tests {
    use engine::problem::FailureClass;
    use serde_json::json;

    use super::*;
    use crate::testing::Cluster;
    use crate::testing::fixture::Fixture;

    #[tokio::test]
    async fn counts_only_the_pods_that_a_drain_would_remove() {
        let cluster = Cluster::new();
        let ports = Fixture::unreachable().ports(Some(&cluster));
        cluster.pod("shop", "elsewhere", "w2", |_| {});
        cluster.pod("shop", "done", "w1", |pod| pod["status"]["phase"] = json!("Succeeded"));
        cluster.pod("shop", "anywhere", "w1", |pod| {
            pod["spec"]["tolerations"] = json!([{ "operator": "Exists" }])
        });
        cluster.control_plane("w1", "v1.34.4");
        assert_eq!(RemainingPods.expect_drained("w1", &ports).await, Ok(()));
        cluster.pod("shop", "ends", "w1", |pod| {
            pod["metadata"]["deletionTimestamp"] = json!("2026-11-21T12:00:00Z")
        });
        assert!(RemainingPods.expect_drained("w1", &ports).await.unwrap_err().is_busy());
        cluster.pod("shop", "web", "w1", |_| {});
        let failure = RemainingPods.expect_drained("w1", &ports).await.unwrap_err();
        let text = "a task claims `ensures drained(w1)`, but w1 has 2 pods that a drain would evict: shop/ends, shop/web";
        assert_eq!((failure.class, failure.message.as_str()), (FailureClass::Final, text));
        cluster.down(true);
        assert_eq!(RemainingPods.expect_drained("w1", &ports).await, Ok(()));
    }
}
