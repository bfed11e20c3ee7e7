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
mod pools;

use std::time::Duration;

use base64::Engine;
use indexmap::IndexMap;
use runtime::port::Output;

use crate::release::Release;
use crate::shape::Provider;
use crate::world::managed::{ManagedCluster, ManagedPart, OperationStatus, PartKind, ProviderOperation};
use crate::world::manifests::image;
use crate::world::{FaultKind, SharedWorld, World, lock};

/// The name of a simulated managed cluster. The copy of a real one has every name.
pub const CLUSTER: &str = "sim";

/// The certificate authority of the cluster's API.
pub(crate) const CA_CERTIFICATE: &str =
    "-----BEGIN CERTIFICATE-----\nc2ltdWxhdGVkIGF1dGhvcml0eQ==\n-----END CERTIFICATE-----\n";

/// How long operations take, in minutes of the provider.
const CONTROL_PLANE_MINUTES: u32 = 9;
const ADDON_MINUTES: u32 = 2;

impl ManagedCluster {
    /// Creates the provider's state of a new cluster.
    pub(crate) fn new(world: &World, provider: Provider) -> ManagedCluster {
        let release = Release::parse_or_default(&world.shape.version);
        let mut parts = IndexMap::new();
        parts.insert(
            String::new(),
            ManagedPart { kind: PartKind::ControlPlane, version: release.to_string() },
        );
        for pool in &world.shape.pools {
            let Some(group) = pool.node_group() else { continue };
            // A group has the version of its oldest nodes.
            let own = pool.version.as_deref().and_then(Release::parse).unwrap_or(release);
            let known = parts.get(group).and_then(|part: &ManagedPart| Release::parse(&part.version));
            let oldest = known.map_or(own, |known| known.min(own));
            parts
                .insert(group.to_string(), ManagedPart { kind: PartKind::Pool, version: oldest.to_string() });
        }
        if provider == Provider::Eks {
            for name in eks::ADDONS {
                let version = eks::addon_version(name, u32::from(release.minor));
                parts.insert(name.to_string(), ManagedPart { kind: PartKind::Addon, version });
            }
        }
        let minute = Duration::from_secs(60);
        ManagedCluster {
            provider,
            minute,
            parts,
            operations: Vec::new(),
            emulated: None,
            begun: Default::default(),
        }
    }
}

/// Lets the provider work on its operations, also while nobody asks for them.
pub(crate) fn start(world: &SharedWorld) {
    let Some(begun) = lock(world).managed.as_ref().map(|managed| managed.begun.clone()) else { return };
    let world = world.clone();
    let next_look = |world: &SharedWorld| {
        let world = lock(world);
        world.managed.as_ref().filter(|managed| managed.is_busy()).map(|managed| managed.minute / 6)
    };
    tokio::spawn(async move {
        loop {
            begun.notified().await;
            while let Some(pause) = next_look(&world) {
                tokio::time::sleep(pause).await;
                update_operations(&mut lock(&world));
            }
        }
    });
}

/// Returns whether the provider has a cluster with this name.
fn knows(world: &World, cluster: &str) -> bool {
    cluster == CLUSTER || world.shape.copied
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
fn start_operation<'w>(
    world: &'w mut World,
    part: &str,
    to: &str,
    token: &str,
) -> Option<&'w mut ProviderOperation> {
    let managed = world.managed.as_mut()?;
    if let Some(index) = managed.operations.iter().position(|op| !token.is_empty() && op.token == token) {
        return managed.operations.get_mut(index);
    }
    managed.begun.notify_one();
    Some(managed.operations.push_mut(ProviderOperation {
        id: world.random.uuid(),
        part: part.to_string(),
        from: managed.parts.get(part).map(|part| part.version.clone()).unwrap_or_default(),
        to: to.to_string(),
        began: world.clock.now(),
        token: token.to_string(),
        ..ProviderOperation::default()
    }))
}

/// Updates all operations to the current time.
fn update_operations(world: &mut World) {
    let Some(mut managed) = world.managed.take() else { return };
    let now = world.now();
    managed.emulated.take_if(|(_, until)| *until <= now);
    for operation in managed.operations.iter_mut().filter(|op| op.state == OperationStatus::Running) {
        let Some(part) = managed.parts.get_mut(&operation.part) else { continue };
        let has_taken = |minutes: u32| now >= operation.began + managed.minute * minutes;
        operation.state = match part.kind {
            PartKind::ControlPlane if has_taken(CONTROL_PLANE_MINUTES) => {
                upgrade_control_plane(world, &operation.to);
                let soaks = !operation.soak.is_zero();
                managed.emulated = soaks.then(|| (operation.from.clone(), now + operation.soak));
                OperationStatus::Done
            }
            PartKind::Addon if has_taken(ADDON_MINUTES) => OperationStatus::Done,
            PartKind::ControlPlane | PartKind::Addon => OperationStatus::Running,
            PartKind::Pool => pools::upgrade(world, managed.provider, managed.minute, operation),
        };
        if operation.state == OperationStatus::Done {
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
            assert_eq!(world.managed.as_ref().unwrap().operations[0].state, OperationStatus::Done);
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
                    matches!(state, OperationStatus::Failed("NodeCreationFailure", ..)),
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
