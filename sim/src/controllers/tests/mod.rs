//! Tests the controllers in a running cluster.

mod large_clusters;

use std::time::Duration;

use crate::world::lock;
use crate::{Cluster, Shape, object, runtime};

#[test]
fn the_pods_of_a_deleted_workload_are_deleted() {
    runtime().block_on(async {
        let cluster = Cluster::start(Shape::parse("1+2@v1.33.4").unwrap(), 7, Vec::new());
        let count = |app: &str| {
            let world = lock(&cluster.world);
            let pods = world.store.list_in("pods", "shop");
            pods.filter(|pod| object::name(pod).starts_with(app)).count()
        };
        assert_eq!(["db-", "web-", "api-"].map(count), [3, 4, 2]);
        lock(&cluster.world).store.remove("statefulsets", "shop", "db");
        lock(&cluster.world).store.remove("deployments", "shop", "web");
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(["db-", "web-", "api-"].map(count), [0, 0, 2]);
    });
}
