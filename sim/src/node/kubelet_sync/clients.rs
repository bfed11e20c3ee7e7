//! The containers of a workload with `needs` exit while the other workload has no ready pod. Their kubelets restart them with a
//! growing delay.

use std::time::Duration;

use serde_json::{Value, json};

use crate::clock;
use crate::node::symptoms::pod_start::crash_loop;
use crate::object::{self, pod};
use crate::shape::Workload;
use crate::world::{SharedWorld, World, backend, lock};

/// How long a container tries to connect.
const UPTIME: u64 = 10;

/// The seconds before each restart. Source: kubernetes/kubernetes, pkg/kubelet/kubelet.go
const BACKOFF: [u64; 7] = [1, 10, 20, 40, 80, 160, 300];

/// Follows the clients for as long as the runtime lives.
pub(crate) async fn watch_clients(shared: SharedWorld) {
    let mut changes = lock(&shared).store.watch();
    let mut clients = lock(&shared).shape.workloads.clone().unwrap_or_default();
    clients.retain(|client| client.needs.is_some());

    while !clients.is_empty() {
        changes.mark_unchanged();
        let unsettled = clients.iter().filter(|client| update(&mut lock(&shared), client)).count();
        if unsettled > 0 {
            tokio::time::sleep(Duration::from_secs(1)).await;
        } else if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Stops and restarts the containers of a client that are due. Returns whether others will be.
fn update(world: &mut World, client: &Workload) -> bool {
    let pods_of =
        |app: &str| Vec::from_iter(world.store.read_pods_with(&client.namespace, &format!("app={app}")));
    let is_served =
        pods_of(client.needs.as_deref().unwrap_or_default()).iter().any(|one| backend::is_ready(one));
    let mut pods = pods_of(&client.name);
    pods.retain(|one| {
        pod::phase(one) == "Running" && !object::terminating(one) && (!is_served || is_waiting(one))
    });

    let now = world.clock.stamp();
    for one in &pods {
        let status = &one["status"]["containerStatuses"][0];
        let restarts = status["restartCount"].as_u64().unwrap_or(0) as u32;
        let ready =
            object::items(&one["status"]["conditions"]).find(|condition| condition["type"] == "Ready");
        let since = ready.map_or("", |ready| object::text(ready, "lastTransitionTime"));
        let wait = if is_waiting(one) { BACKOFF[(restarts as usize).min(BACKOFF.len() - 1)] } else { UPTIME };
        if !world.api_up() || *clock::stamp(world.now().saturating_sub(Duration::from_secs(wait))) < *since {
            continue;
        }

        world.store.update("pods", &client.namespace, object::name(one), |stored| {
            let mut last = status["lastState"].clone();
            if is_waiting(one) {
                pod::set_ready(stored, &now, restarts + 1);
            } else {
                pod::set_waiting(stored, &now, &crash_loop(one, (1, "Error")));
                stored["status"]["containerStatuses"][0]["restartCount"] = json!(restarts);
                last = json!({"terminated": {"exitCode": 1, "reason": "Error", "startedAt": since, "finishedAt": now}});
            }
            stored["status"]["containerStatuses"][0]["lastState"] = last;
        });
    }
    !pods.is_empty()
}

fn is_waiting(one: &Value) -> bool {
    one["status"]["containerStatuses"][0]["state"]["waiting"].is_object()
}
