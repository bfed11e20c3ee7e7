//! A plan warns of Cilium's L2 announcements only if it restarts the only API server.

use serde_json::json;

use super::*;
use crate::support::simulation::{planned, shipped};

async fn reboot_warns(servers: usize, node: &str) -> bool {
    let shape = shape(1, &[]).replace("control_plane = 1", &format!("control_plane = {servers}"));
    let cluster = Cluster::start(Shape::from_toml(&shape).unwrap(), 7, Vec::new());
    lock(&cluster.world).store.create(json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": { "namespace": "kube-system", "name": "cilium-config" },
        "data": { "enable-l2-announcements": "true" },
    }));
    lock(&cluster.world).store.create(json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": { "namespace": "default", "name": "web" },
        "spec": { "type": "LoadBalancer", "ports": [{ "port": 80 }] },
    }));

    let program = shipped("node-reboot", "");
    let given = [("always", "true"), ("which", node)];
    let plan = planned(&cluster, &cluster.ports(), &program, &given, &[], std::path::Path::new("/job")).await;
    format!("{:?}", plan.failed.risks).contains("L2 announcements stop")
}

#[tokio::test(start_paused = true)]
async fn only_a_restart_of_the_only_api_server_gets_the_warning() {
    assert!(reboot_warns(1, "cp1").await);
    assert!(!reboot_warns(1, "w1").await);
    assert!(!reboot_warns(3, "cp1").await);
}
