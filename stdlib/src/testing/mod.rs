//! Test doubles for the tests of verbs: `Cluster` is an API server that stores plain JSON, and `Fixture` adds
//! hosts and a clock. The crate `sim` has the complete simulated cluster.

use std::sync::Arc;
use std::time::Duration;

use dsl::value::Value;
use engine::inventory::Inventory;
use engine::problem::Failure;
use runtime::action::{Action, Context, Progress};
use runtime::port::Ports;
use runtime::session::Session;
use sha2::{Digest, Sha256};

mod cluster;
pub(crate) mod fixture;
pub(crate) mod servers;

pub(crate) use cluster::{Cluster, named};
use fixture::Fixture;

/// The Unix time at which every test starts: 2026-11-21 12:00 UTC.
pub(crate) const NOW: u64 = 1_795_262_400;

/// Returns a snapshot as `etcdctl snapshot save` writes it.
pub(crate) fn snapshot() -> Vec<u8> {
    let database = vec![7_u8; 4096];
    let hash = Sha256::digest(&database);
    [&database[..], &hash[..]].concat()
}

/// Creates the context of a step for a node of a cluster. No host is reachable.
pub(crate) async fn context(cluster: &Cluster, node: &str, args: &[(&str, Value)]) -> Context {
    let ports = Fixture::unreachable().ports(Some(cluster));
    let inventory = crate::inventory::cluster(ports.kube.as_ref().unwrap()).await.unwrap();
    with(ports, inventory, node, args)
}

/// Creates the context of a step from ports and an inventory.
pub(crate) fn with(ports: Ports, inventory: Inventory, node: &str, args: &[(&str, Value)]) -> Context {
    Context {
        node: inventory.nodes.get(node).cloned().map(Arc::new),
        session: Arc::new(Session {
            run_id: "run-1".into(),
            playbook_dir: ".".into(),
            ports,
            inventory: Arc::new(inventory),
            secrets: Arc::new(runtime::secret::Secrets::closed()),
        }),
        key: "key".to_string(),
        attempt: 1,
        args: Arc::new(args.iter().map(|(name, value)| (name.to_string(), value.clone())).collect()),
        timeout: Duration::MAX,
        long: false,
        gives: false,
        again: false,
        has_new_settings: false,
        repairs_node: false,
        accepted: Vec::new(),
        applications: None,
        node_tests: None,
    }
}

/// Starts an action as the driver does, and polls it until it ends. `before` is the state that its check has found. `waits`
/// gets each reason for waiting. If it returns false, the result is `None`.
pub(crate) async fn finish(
    action: &dyn Action,
    cx: &Context,
    before: &Value,
    mut waits: impl FnMut(&str) -> bool,
) -> Result<Option<Value>, Failure> {
    let mut progress = action.start(cx, before).await?;
    loop {
        match progress {
            Progress::Done(value) => return Ok(Some(value)),
            Progress::Noted(note) => return Ok(Some(Value::Text(note.to_string()))),
            Progress::Pending { ref reason, .. } if !waits(reason) => return Ok(None),
            Progress::Pending { handle, again, .. } => {
                cx.ports.clock.sleep(again).await;
                progress = action.poll(cx, &handle).await?;
            }
        }
    }
}
