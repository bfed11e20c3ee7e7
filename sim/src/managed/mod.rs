//! A managed control plane. It belongs to the provider, and the API shows none of its nodes and pods. It is upgraded by
//! operations that take minutes and have an ID. [`eks`] answers over HTTP like the real service, and also prints the output
//! of `aws`. `gcloud` and `az` print the output of these commands.
//!
//! ```text
//! aws, gcloud, az (where kup runs) ---.
//!                                      >-- Managed: parts (control plane, pools, add-ons) and operations, by the clock
//! HTTP (the real aws) ---- eks -------'             `--> kubelets of the pools' nodes, version of the API
//! ```

mod az;
pub mod eks;
mod gcloud;

use std::time::Duration;

use base64::Engine;
use indexmap::IndexMap;
use runtime::port::Output;

use crate::node::kubelet_sync::node_status;
use crate::object;
use crate::object::label_selector::selects;
use crate::release::Release;
use crate::shape::Provider;
use crate::world::managed::{Managed, Operation, Part, PartKind, State};
use crate::world::manifests::image;
use crate::world::{FaultKind, World};

/// The name of every simulated managed cluster.
pub const CLUSTER: &str = "sim";

/// The certificate authority of the cluster's API.
pub(crate) const CA_CERTIFICATE: &str =
    "-----BEGIN CERTIFICATE-----\nc2ltdWxhdGVkIGF1dGhvcml0eQ==\n-----END CERTIFICATE-----\n";

/// How long operations take, in minutes of the provider: a control plane, a node of a pool, an add-on, and a
/// drain or a new instance until it fails.
const CONTROL_PLANE_MINUTES: u32 = 9;
const NODE_MINUTES: u32 = 4;
const ADDON_MINUTES: u32 = 2;
const FAILURE_MINUTES: u32 = 15;

impl Managed {
    /// Creates the provider's state of a new cluster.
    pub(crate) fn new(world: &World, provider: Provider) -> Managed {
        let release = Release::parse_or_default(&world.shape.version);
        let mut parts = IndexMap::new();
        parts.insert(String::new(), Part { kind: PartKind::ControlPlane, version: release.to_string() });
        for pool in world.shape.pools.iter().filter(|pool| pool.is_group()) {
            let of_pool = pool.version.as_deref().and_then(Release::parse).unwrap_or(release);
            parts.insert(pool.name.clone(), Part { kind: PartKind::Pool, version: of_pool.to_string() });
        }
        if provider == Provider::Eks {
            for name in eks::ADDONS {
                let version = eks::addon_version(name, u32::from(release.minor));
                parts.insert(name.to_string(), Part { kind: PartKind::Addon, version });
            }
        }
        Managed { provider, minute: Duration::from_secs(60), parts, operations: Vec::new(), emulated: None }
    }
}

/// Runs the command of the cluster's provider. Returns `None` for other commands.
pub(crate) fn run(world: &mut World, argv: &[&str]) -> Option<Output> {
    let tool = match (world.shape.managed?, *argv.first()?) {
        (Provider::Eks, "aws") => eks::aws,
        (Provider::Gke, "gcloud") => gcloud::gcloud,
        (Provider::Aks, "az") => az::az,
        (Provider::Eks | Provider::Gke | Provider::Aks, _) => return None,
    };
    update_operations(world);
    let before = world.managed.clone()?;
    let output = tool(world, &before, &argv[1..]).unwrap_or_else(|output| output);
    // With fault F49, the connection breaks before the answer. `gcloud` and `az` use the same library.
    let has_begun = world.managed.as_ref()?.operations.len() > before.operations.len();
    if has_begun && world.nodes.values_mut().any(|node| node.fault_occurs(FaultKind::LostAnswer)) {
        return Some(if argv[0] == "aws" { eks::lost_answer() } else { gcloud::lost_answer() });
    }
    Some(output)
}

/// Starts an operation. If one with the same token exists, returns that one.
fn start_operation<'w>(world: &'w mut World, part: &str, to: &str, token: &str) -> Option<&'w mut Operation> {
    let managed = world.managed.as_mut()?;
    if let Some(index) = managed.operations.iter().position(|op| !token.is_empty() && op.token == token) {
        return managed.operations.get_mut(index);
    }
    Some(managed.operations.push_mut(Operation {
        id: world.random.uuid(),
        part: part.to_string(),
        from: managed.parts.get(part).map(|part| part.version.clone()).unwrap_or_default(),
        to: to.to_string(),
        began: world.clock.now(),
        token: token.to_string(),
        ..Operation::default()
    }))
}

/// Updates all operations to the current time.
fn update_operations(world: &mut World) {
    let Some(mut managed) = world.managed.take() else { return };
    let now = world.now();
    managed.emulated.take_if(|(_, until)| *until <= now);
    for operation in managed.operations.iter_mut().filter(|op| op.state == State::Running) {
        let Some(part) = managed.parts.get_mut(&operation.part) else { continue };
        let has_taken = |minutes: u32| now >= operation.began + managed.minute * minutes;
        operation.state = match part.kind {
            PartKind::ControlPlane if has_taken(CONTROL_PLANE_MINUTES) => {
                upgrade_control_plane(world, &operation.to);
                let soaks = !operation.soak.is_zero();
                managed.emulated = soaks.then(|| (operation.from.clone(), now + operation.soak));
                State::Done
            }
            PartKind::Addon if has_taken(ADDON_MINUTES) => State::Done,
            PartKind::ControlPlane | PartKind::Addon => State::Running,
            PartKind::Pool => upgrade_pool(world, managed.provider, operation, has_taken),
        };
        if operation.state == State::Done {
            part.version.clone_from(&operation.to);
        }
    }
    let emulates = managed.emulated.as_ref().and_then(|(old, _)| Release::minor_of(old));
    world.static_pods.values_mut().for_each(|pod| pod.emulates = emulates);
    world.managed = Some(managed);
}

/// Changes the version of the control plane in one step at the end of the operation. The provider's own steps
/// are not visible.
fn upgrade_control_plane(world: &mut World, to: &str) {
    let Some(release) = Release::parse(to) else { return };
    for ((_, component), pod) in &mut world.static_pods {
        pod.image = image(component, release);
    }
    world.nodes_changed();
}

/// Upgrades the nodes of a pool one by one. A real provider replaces them; here they keep their names. `has_taken` says
/// whether the operation has run for some minutes.
fn upgrade_pool(
    world: &mut World,
    provider: Provider,
    op: &Operation,
    has_taken: impl Fn(u32) -> bool,
) -> State {
    let Some(release) = Release::parse(&op.to) else { return State::Running };
    let pool = &op.part;
    let version = provider.version(&release.to_string());
    let is_own = |name: &&String| world.shape.pool_of(name).is_some_and(|(of, _)| of.name == *pool);
    let names: Vec<String> = world.nodes.keys().filter(is_own).cloned().collect();
    for (index, name) in (0..).zip(names) {
        let begins = NODE_MINUTES * index;
        let fail_later = |failure| if has_taken(begins + FAILURE_MINUTES) { failure } else { State::Running };
        if let Some(pod) = undrainable_pod(world, &name).filter(|_| !op.force) {
            let text =
                format!("Reached max retries while trying to evict pods from nodes in node group {pool}");
            return fail_later(State::Failed("PodEvictionFailure", text, vec![name, pod]));
        }
        let Some(node) = world.nodes.get_mut(&name) else { continue };
        if provider == Provider::Eks && node.fault_occurs(FaultKind::NewInstance) {
            let text = format!(
                "Couldn't proceed with upgrade process as new nodes are not joining node group {pool}"
            );
            return fail_later(State::Failed("NodeCreationFailure", text, vec![name]));
        }
        if !has_taken(begins + NODE_MINUTES) {
            return State::Running;
        }
        if node.kubelet_running != version {
            node.kubelet_since = world.clock.now();
            // The provider waits until the new instance has joined the cluster.
            node_status::set_version(world, &name, &version);
            world.nodes_changed();
        }
    }
    State::Done
}

/// Returns a pod on a node whose budget never allows its eviction.
fn undrainable_pod(world: &World, node: &str) -> Option<String> {
    let pod = world.store.pods_on(node).find(|pod| {
        let mut budgets = world.store.list_in("poddisruptionbudgets", object::namespace(pod));
        let labels = &pod["metadata"]["labels"];
        budgets.any(|b| b["spec"]["maxUnavailable"] == 0 && selects(&b["spec"]["selector"], labels))
    })?;
    Some(format!("{}/{}", object::namespace(pod), object::name(pod)))
}

/// Returns the minor version, such as `33` for `1.33` and `1.33.4`.
fn minor(version: &str) -> u32 {
    version.split('.').nth(1).and_then(|minor| minor.parse().ok()).unwrap_or(0)
}

/// Returns the certificate authority, as the providers show it.
fn encoded_authority() -> String {
    base64::engine::general_purpose::STANDARD.encode(CA_CERTIFICATE)
}

#[cfg(test)]
mod tests {
    use runtime::port::Command;
    use serde_json::json;

    use super::*;
    use crate::cluster::Cluster;
    use crate::shape::Shape;
    use crate::world::lock;

    #[test]
    fn an_operation_moves_its_part_when_its_time_is_over() {
        crate::runtime().block_on(async {
            let cluster = Cluster::start(Shape::parse("0+2@v1.33.4-eks").unwrap(), 7, Vec::new());
            start_operation(&mut lock(&cluster.world), "", "1.34.2", "t").unwrap();
            let again = start_operation(&mut lock(&cluster.world), "", "1.34.2", "t").unwrap().clone();
            tokio::time::sleep(Duration::from_secs(8 * 60)).await;
            update_operations(&mut lock(&cluster.world));
            assert_eq!(lock(&cluster.world).managed.as_ref().unwrap().running("").unwrap().id, again.id);
            tokio::time::sleep(Duration::from_secs(60)).await;
            update_operations(&mut lock(&cluster.world));
            assert_eq!(lock(&cluster.world).managed.as_ref().unwrap().version(), "1.34.2");
            let version = cluster.client().apiserver_version().await.unwrap();
            assert_eq!(version.git_version, "v1.34.2-eks-3025e55");
        });
    }

    #[test]
    fn an_eks_control_plane_can_go_back_for_seven_days() {
        crate::runtime().block_on(async {
            let cluster = Cluster::start(Shape::parse("0+1@v1.33.4-eks").unwrap(), 7, Vec::new());
            let update = async |version: &str, minutes: u64| {
                let body = json!({ "version": version });
                let begun = eks::ask(&cluster.world, "POST", "/clusters/sim/updates", "", &body);
                tokio::time::sleep(Duration::from_secs(minutes * 60)).await;
                begun.map(|begun| begun["update"]["type"].clone())
            };
            assert!(update("1.32", 0).await.is_err(), "it was not upgraded");
            assert_eq!(update("1.34", 10).await.unwrap(), "VersionUpdate");
            assert_eq!(update("1.33", 10).await.unwrap(), "VersionRollback");
            assert_eq!(update("1.34", 8 * 24 * 60).await.unwrap(), "VersionUpdate");
            assert!(update("1.33", 0).await.is_err(), "it is too late");
        });
    }

    #[test]
    fn the_nodes_have_the_new_version_when_the_upgrade_of_their_pool_ends() {
        crate::runtime().block_on(async {
            let cluster = Cluster::start(Shape::parse("0+2@v1.33.4-eks").unwrap(), 7, Vec::new());
            start_operation(&mut lock(&cluster.world), "w", "1.34.2", "t").unwrap();
            tokio::time::sleep(Duration::from_secs(8 * 60)).await;
            let mut world = lock(&cluster.world);
            update_operations(&mut world);
            assert_eq!(world.managed.as_ref().unwrap().operations[0].state, State::Done);
            for node in world.store.list("nodes") {
                assert_eq!(node["status"]["nodeInfo"]["kubeletVersion"], "v1.34.2-eks-3025e55");
            }
        });
    }

    #[test]
    fn f48_an_instance_that_does_not_join_ends_the_operation() {
        crate::runtime().block_on(async {
            let fault = crate::Fault::parse("F48@w1").unwrap();
            let cluster = Cluster::start(Shape::parse("0+2@v1.33.4-eks").unwrap(), 7, vec![fault]);
            start_operation(&mut lock(&cluster.world), "w", "1.34.2", "t").unwrap();
            for (minutes, is_running) in [(14, true), (2, false)] {
                tokio::time::sleep(Duration::from_secs(minutes * 60)).await;
                let mut world = lock(&cluster.world);
                update_operations(&mut world);
                let managed = world.managed.as_ref().unwrap();
                assert_eq!(managed.running("w").is_some(), is_running);
                let state = &managed.operations[0].state;
                assert_eq!(
                    matches!(state, State::Failed("NodeCreationFailure", ..)),
                    !is_running,
                    "{state:?}"
                );
            }
        });
    }

    #[test]
    fn f49_the_upgrade_begins_although_its_answer_is_lost() {
        crate::runtime().block_on(async {
            let fault = crate::Fault::parse("F49@w1").unwrap();
            let cluster = Cluster::start(Shape::parse("0+2@v1.33.4-eks").unwrap(), 7, vec![fault]);
            let shell = cluster.ports().shells.here();
            let aws = async |line: &str| {
                let words = format!("aws eks {line}");
                shell.run(&Command::change(words.split(' '))).await.unwrap()
            };
            let begin = "update-cluster-version --name sim --kubernetes-version 1.34";
            let lost = aws(begin).await;
            assert!(lost.code == 255 && lost.stderr.contains("Connection was closed before"), "{lost:?}");
            let id = lock(&cluster.world).managed.as_ref().unwrap().operations[0].id.clone();
            assert!(aws("list-updates --name sim").await.stdout.contains(&id));
            assert!(aws(begin).await.stderr.contains("an update is already in progress"));
        });
    }

    #[test]
    fn the_api_shows_the_workers_only() {
        crate::runtime().block_on(async {
            let cluster = Cluster::start(Shape::parse("0+2@v1.33.4-gke").unwrap(), 7, Vec::new());
            let world = lock(&cluster.world);
            let nodes: Vec<&str> =
                world.store.list("nodes").filter_map(|n| n["metadata"]["name"].as_str()).collect();
            assert_eq!(nodes, ["w1", "w2"]);
            assert!(
                !world.store.list("pods").any(|pod| pod["metadata"]["labels"]["tier"] == "control-plane")
            );
        });
    }
}
