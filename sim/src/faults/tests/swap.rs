//! F53: swap, with which a kubelet does not start unless it is allowed.

use std::time::Duration;

use crate::cluster::Cluster;
use crate::command::tests::{TestCluster, on_cluster};
use crate::node::symptoms::swap;
use crate::object::pod;
use crate::shape::Shape;
use crate::world::{Fault, lock};

const CONFIGURATION: &str = "/var/lib/kubelet/config.yaml";

async fn seconds(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

/// Returns the state of the kubelet's unit, and whether the node is Ready.
async fn state(s: &TestCluster, node: &str) -> (String, bool) {
    let state = s.run(node, "systemctl is-active kubelet").await.unwrap().stdout;
    (state.trim().to_string(), s.world(|w| pod::ready(w.store.get("nodes", "", node).unwrap())))
}

#[test]
fn f53_the_kernel_reports_swap() {
    on_cluster(&["F53@w1"], |s| async move {
        assert_eq!(s.succeeds("w1", "cat /proc/swaps").await.lines().count(), 2);
        assert_eq!(s.succeeds("cp1", "cat /proc/swaps").await.lines().count(), 1);
    });
}

#[test]
fn f53_the_kubelet_does_not_start_again_until_swap_is_off() {
    on_cluster(&["F53@w1"], |s| async move {
        seconds(100).await;
        assert_eq!(state(&s, "w1").await, ("active".to_string(), true));
        s.succeeds("w1", "systemctl restart kubelet").await;
        seconds(60).await;
        assert_eq!(state(&s, "w1").await, ("activating".to_string(), false));
        let journal = s.succeeds("w1", "journalctl -u kubelet -n 40 --no-pager -o cat").await;
        assert!(journal.contains("running with swap on is not supported, please disable swap"), "{journal}");
        s.succeeds("w1", "swapoff -a").await;
        seconds(20).await;
        assert_eq!(state(&s, "w1").await, ("active".to_string(), true));
    });
}

#[test]
fn f53_the_static_pods_wait_for_the_kubelet_after_a_reboot() {
    on_cluster(&["F53@cp1"], |s| async move {
        let is_up = |node: &str| s.world(|w| w.component_up(node, "kube-apiserver"));
        for node in ["cp1", "cp2"] {
            s.run(node, "systemctl reboot").await.unwrap_err();
            seconds(60).await;
        }
        assert!(!is_up("cp1") && is_up("cp2"));
        s.succeeds("cp1", "swapoff -a").await;
        seconds(30).await;
        assert!(is_up("cp1"));
    });
}

#[test]
fn f53_a_kubelet_whose_configuration_allows_swap_starts() {
    on_cluster(&["F53@w1"], |s| async move {
        let text = s.succeeds("w1", &format!("cat {CONFIGURATION}")).await;
        let text = format!("{text}failSwapOn: false\n");
        s.on("w1").write(CONFIGURATION, text.as_bytes(), 0o644).await.unwrap();
        s.succeeds("w1", "systemctl restart kubelet").await;
        seconds(60).await;
        assert_eq!(state(&s, "w1").await, ("active".to_string(), true));
    });
}

#[test]
fn f53_only_k3s_and_rke2_allow_swap_by_default() {
    crate::runtime().block_on(async {
        for (version, is_allowed) in [("v1.33.4+k3s1", true), ("v1.33.4+rke2r1", true), ("v1.33.4", false)] {
            let shape = Shape::parse(&format!("1+1@{version}")).unwrap();
            let cluster = Cluster::start(shape, 7, vec![Fault::parse("F53@w1").unwrap()]);
            let world = lock(&cluster.world);
            assert_eq!(swap::error(&world.nodes["w1"]).is_none(), is_allowed, "{version}");
        }
    });
}
