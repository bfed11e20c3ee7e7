//! Reads the inventory. It combines the nodes of the Kubernetes API, the hosts file, and the facts that each node reports over ssh.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::inventory::{Inventory, Node};
use engine::law::is_combined;
use indexmap::IndexMap;
use k8s_openapi::api::core::v1 as core;
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::api::Api;
use runtime::action::IsEnsured;
use runtime::port::Ports;
use runtime::throttling;

use crate::components::component::SERVER;
use crate::components::etcd::member;
use crate::hosts::{self, HostEntry, HostRole};
use crate::inventory::presence::is_deleted;
use crate::release::RELEASES;
use crate::verb::Result;
use crate::{api, health};

mod destination;
pub(crate) mod devices;
mod error;
mod listing;
mod live_cluster;
mod login;
mod node_identity;
pub(crate) mod other_tools;
pub(crate) mod presence;
mod programs;
mod roles;
mod runtime_socket;
pub mod versions;

pub use crate::api::each as each_object;
pub use destination::{destinations, hosts_at};
pub use error::{InventoryError, UnreachableNode, api as api_error, expiry_hint};
pub use listing::{ClusterListing, ListedNode, guess, list};
pub use login::needs_login;
pub(crate) use node_identity::HostIdentity;
pub use node_identity::{ChangedNode, changed_nodes, local_node};
pub use other_tools::must_not_run_talos;
pub(crate) use roles::addresses as server_addresses;
pub use roles::etcd_servers;

/// How long the API may take to say which cluster it belongs to.
const ID_TIMEOUT: Duration = Duration::from_secs(10);

/// Reads the cluster, the hosts file and every node except those in `without`. It changes nothing.
pub async fn read(
    ports: &Ports,
    hosts: Option<&[HostEntry]>,
    without: &[String],
) -> Result<Inventory, InventoryError> {
    let (inventory, lost) = read_with_lost(ports, hosts, without).await?;
    check_lost(&inventory, lost, &|_| false)?;
    Ok(inventory)
}

/// Fails if a node does not answer, unless it is NotReady and a step of the plan deletes it. If another node has the same machine ID, the
/// machine may only have a new name, so this also fails.
pub fn check_lost(
    inventory: &Inventory,
    mut lost: Vec<UnreachableNode>,
    is_ensured: &IsEnsured<'_>,
) -> Result<(), InventoryError> {
    let has_twin = |name: &str| {
        let id = &inventory.nodes[name].machine_id;
        !id.is_empty() && inventory.nodes.values().any(|node| node.name != name && node.machine_id == *id)
    };
    check_silent(inventory, &lost)?;
    lost.retain(|lost| !is_deleted(is_ensured, &lost.node) || has_twin(&lost.node));
    if lost.is_empty() { Ok(()) } else { Err(error::no_answer(inventory, &lost)) }
}

/// Fails if one of these nodes does not answer although the API does not report it as NotReady.
pub fn check_silent(inventory: &Inventory, lost: &[UnreachableNode]) -> Result<(), InventoryError> {
    let is_up = |lost: &UnreachableNode| inventory.nodes[&lost.node].ready || inventory.cluster.is_empty();
    if lost.iter().any(is_up) { Err(error::no_answer(inventory, lost)) } else { Ok(()) }
}

/// Reads the inventory like [`read`], and also returns the nodes that do not answer. Pass them to [`check_lost`].
#[runtime::boxed]
pub async fn read_with_lost(
    ports: &Ports,
    hosts: Option<&[HostEntry]>,
    without: &[String],
) -> Result<(Inventory, Vec<UnreachableNode>), InventoryError> {
    read_for(ports, hosts, without, &|_| true).await
}

/// Does the same, but logs in only if `needs_login` says so. It gets what the API and the hosts file show.
#[runtime::boxed]
pub async fn read_for(
    ports: &Ports,
    hosts: Option<&[HostEntry]>,
    without: &[String],
    needs_login: &(dyn Fn(&Inventory) -> bool + Sync),
) -> Result<(Inventory, Vec<UnreachableNode>), InventoryError> {
    let ApiInventory { mut inventory, serving, stacked, machines } = match (&ports.kube, hosts) {
        (Some(kube), _) => {
            let read = futures::try_join!(read_api(kube), health::cluster::stuck_pods(kube));
            let (mut shown, sick) = read.map_err(error::api)?;
            shown.inventory.unhealthy = sick;
            shown.inventory.context.clone_from(&ports.context);
            for (name, gpus) in devices::gpus_by_node(kube, &shown.inventory).await.map_err(error::api)? {
                if let Some(node) = shown.inventory.nodes.get_mut(&name) {
                    node.gpu += gpus;
                }
            }
            shown
        }
        (None, Some(hosts)) => ApiInventory { inventory: bare(hosts), ..ApiInventory::default() },
        (None, None) => return Err(error::nothing()),
    };

    let hosts = hosts.unwrap_or_default();
    for name in inventory.nodes.keys() {
        hosts::check_name(name).map_err(|why| error::with_hint(&why, ""))?;
    }
    join(&mut inventory, hosts)?;

    // Without a cluster, the roles of the hosts file are final.
    let mut claims = match &ports.kube {
        Some(_) => roles::weigh(&mut inventory, &serving, hosts)?,
        None => roles::RoleClaims::default(),
    };

    exclude(&mut inventory, without, &machines, ports.clock.wall())?;
    inventory.nodes.sort_by(|_, a, _, b| order(a, b));

    // If no node is a control plane, the provider manages the control plane and the nodes. kup then
    // only logs in to nodes if there is a hosts file.
    let managed = ports.kube.is_some() && inventory.nodes.values().all(|node| !node.control_plane);
    let mut lost = Vec::new();
    // Only the hosts themselves can confirm a role that the API does not show.
    let knows_roles = ports.kube.is_none() || hosts.iter().all(|host| host.roles.is_empty());
    if (!managed || !hosts.is_empty()) && (!knows_roles || needs_login(&inventory)) {
        must_not_run_talos(&inventory)?;
        lost = node_identity::ask_all(ports, &mut inventory, &machines).await?;
        claims.retain(|name, _| !lost.iter().any(|lost| lost.node == *name && inventory.nodes[name].etcd));
        let settled = roles::settle(ports, &inventory, &claims).await;
        // A lost machine cannot show its role.
        settled.map_err(|error| if lost.is_empty() { error } else { error::no_answer(&inventory, &lost) })?;
        if ports.kube.is_some() {
            programs::read(ports, &mut inventory, hosts).await?;
        }
        let searched = member::find_services(ports, &mut inventory, &stacked).await;
        searched.map_err(|failure| error::with_hint(&failure.message, &failure.hint))?;
    }

    for node in inventory.nodes.values_mut() {
        sanitize(node).map_err(|why| error::with_hint(&why, ""))?;
    }
    Ok((inventory, lost))
}

/// Returns the ID of the cluster that the client reaches, as in [`Inventory::cluster`], or `None` if the API does not
/// answer. A single lost connection does not mean that the API is down, so kup asks again.
pub async fn cluster_id(ports: &Ports) -> Option<String> {
    let namespaces = Api::<Namespace>::all(ports.kube.clone()?);
    let asked = async {
        for _ in 0..3 {
            if let Ok(found) = api::call("read namespace kube-system", namespaces.get(api::SYSTEM)).await {
                return found.metadata.uid;
            }
            ports.clock.sleep(Duration::from_millis(300)).await;
        }
        None
    };
    throttling::timeout(ID_TIMEOUT, asked).await?
}

/// Sanitizes the values that a node reports about itself, because a playbook may use them in a shell command. Labels
/// must match the pattern of the API. All other values are free text from the kubelet, so unusual characters become `?`.
fn sanitize(node: &mut Node) -> Result<(), String> {
    if let Some((key, value)) = node.labels.iter().find(|(key, value)| !hosts::is_label(key, value)) {
        let key = key.escape_debug();
        let value = value.escape_debug();
        return Err(format!("node {} has an invalid label `{key}={value}`", node.name));
    }
    let known = |c: char| c.is_ascii_alphanumeric() || " ._:/+~()=,@-".contains(c);
    let texts = [&mut node.os, &mut node.arch, &mut node.kernel, &mut node.runtime];
    for text in texts.into_iter().chain(&mut node.taints) {
        if !text.chars().all(known) {
            *text = text.chars().map(|c| if known(c) { c } else { '?' }).collect();
        }
    }
    Ok(())
}

/// Sorts control plane nodes first, then external etcd hosts, then the others by name. Numbers in
/// names are compared as numbers: `w2` comes before `w10`.
fn order(a: &Node, b: &Node) -> Ordering {
    let rank = |node: &Node| (!node.control_plane, !node.outside_cluster);
    rank(a).cmp(&rank(b)).then_with(|| natural(&a.name).cmp(&natural(&b.name)))
}

/// Splits a name into words and numbers. The name itself is the last part, so that different names are never equal.
fn natural(name: &str) -> (Vec<(&[u8], u128)>, &str) {
    let add = |number: u128, digit: &u8| number.saturating_mul(10).saturating_add(u128::from(digit - b'0'));
    let parts = name.as_bytes().chunk_by(|one, next| !one.is_ascii_digit() || next.is_ascii_digit());
    let parts = parts.map(|part| part.split_at(part.partition_point(|byte| !byte.is_ascii_digit())));
    (parts.map(|(word, digits)| (word, digits.iter().fold(0, add))).collect(), name)
}

/// The inventory that the Kubernetes API shows, with evidence about the roles and hosts of its nodes.
#[derive(Default)]
struct ApiInventory {
    inventory: Inventory,
    /// The nodes that run an apiserver.
    serving: BTreeSet<String>,
    /// The nodes that run an etcd member as a static pod.
    stacked: BTreeSet<String>,
    machines: node_identity::HostIdentities,
}

/// Reads the inventory from the Kubernetes API only, without connecting to the nodes.
#[runtime::boxed]
pub async fn cluster(kube: &kube::Client) -> Result<Inventory> {
    Ok(read_api(kube).await?.inventory)
}

/// Returns a stored inventory with the table of releases, which a plan needs and a run does not store.
pub fn with_releases(stored: &Inventory) -> Inventory {
    Inventory { releases: RELEASES.upgrade_releases(), ..stored.clone() }
}

/// Reads the current versions of a cluster: those that the API shows, and those of the API servers that are units.
#[runtime::boxed]
pub async fn current(ports: &Ports, known: &Inventory) -> Result<Inventory> {
    let mut now = cluster(&api::client(ports)?).await?;
    for server in known.nodes.values().filter(|node| node.programs.contains_key(SERVER)) {
        let node = now.nodes.entry(server.name.clone()).or_insert_with(|| server.clone());
        node.ssh = server.ssh.clone();
        node.programs = server.programs.clone();
    }
    programs::read_servers(ports, &mut now).await;
    Ok(now)
}

async fn read_api(kube: &kube::Client) -> Result<ApiInventory> {
    let namespaces = Api::<Namespace>::all(kube.clone());
    let (nodes, pods, system, addresses) = futures::try_join!(
        api::nodes(kube),
        api::static_pods(kube),
        api::call("read namespace kube-system", namespaces.get(api::SYSTEM)),
        roles::addresses(kube),
    )?;
    let mut serving = BTreeSet::new();
    let mut machines = BTreeMap::new();
    let cluster = system.metadata.uid.unwrap_or_default();
    let releases = RELEASES.upgrade_releases();
    let mut inventory = Inventory { cluster, releases, ..Inventory::default() };
    for node in nodes {
        let seen = HostIdentity::of(&node);
        let has_machine = other_tools::has_machine(&node);
        let node = from_api(node);
        inventory.of_cluster_api.extend(has_machine.then(|| node.name.clone()));
        serving.extend(seen.has_address(&addresses).then(|| node.name.clone()));
        machines.insert(node.name.clone(), seen);
        inventory.nodes.insert(node.name.clone(), node);
    }
    let stacked = find_servers(&mut inventory, &pods, &machines, &mut serving);
    inventory.version = inventory.nodes.values().filter_map(|node| node.apiserver.clone()).min();
    if inventory.version.is_none() {
        // The control plane is managed by a provider, or does not consist of static pods.
        let version = api::call("read the API server version", kube.apiserver_version()).await?;
        inventory.version = version.git_version.parse().ok();
    }
    Ok(ApiInventory { inventory, serving, stacked, machines })
}

/// Marks the nodes that run an API server or a member of etcd. Adds those with a static pod of an API server to `serving`, and
/// returns those with one of etcd.
fn find_servers(
    inventory: &mut Inventory,
    pods: &[core::Pod],
    machines: &node_identity::HostIdentities,
    serving: &mut BTreeSet<String>,
) -> BTreeSet<String> {
    let mut stacked = BTreeSet::new();
    let mut servers = BTreeSet::new();
    for pod in pods.iter().filter(|pod| api::is_static(pod)) {
        let Some(node) = api::node_name(pod).and_then(|node| inventory.nodes.get_mut(node)) else { continue };
        match api::component(pod) {
            Some("etcd") => {
                node.etcd = true;
                stacked.insert(node.name.clone());
            }
            Some("kube-apiserver") => {
                node.apiserver = api::image_version(pod, "kube-apiserver");
                serving.insert(node.name.clone());
                servers.extend(roles::etcd_servers(pod));
            }
            _ => {}
        }
    }
    for node in inventory.nodes.values_mut() {
        node.control_plane = serving.contains(&node.name) || roles::label(node).is_some();
        // In kubeadm's setup, apiservers reach the local etcd member at 127.0.0.1. Any other
        // address belongs to an etcd that kubeadm did not set up.
        let is_named = machines.get(&node.name).is_some_and(|seen| seen.has_address(&servers));
        if is_named && !node.etcd {
            node.etcd = true;
            node.etcd_service = node.apiserver.is_some();
        }
    }
    stacked
}

fn from_api(node: core::Node) -> Node {
    let ready = api::is_node_ready(&node);
    let cri_socket =
        api::annotation(&node.metadata, "kubeadm.alpha.kubernetes.io/cri-socket").map(str::to_string);
    let name = node.metadata.name.unwrap_or_default();
    let labels: IndexMap<String, String> = node.metadata.labels.unwrap_or_default().into_iter().collect();
    let spec = node.spec.unwrap_or_default();
    let status = node.status.unwrap_or_default();
    let gpu = gpus(&status);
    let info = status.node_info.unwrap_or_default();
    let taints = spec.taints.into_iter().flatten();
    let taints =
        taints.map(|taint| format!("{}={}:{}", taint.key, taint.value.unwrap_or_default(), taint.effect));
    let conditions = status.conditions.unwrap_or_default();
    let addresses = status.addresses.unwrap_or_default();
    let address = |kind: &str| addresses.iter().find(|one| one.type_ == kind).map(|one| one.address.clone());
    // The caller sets the role and the facts from ssh, because the Node object alone does not show them reliably.
    Node {
        ssh: name.clone(),
        name,
        // k3s and RKE2 mark servers with embedded etcd by a label and a condition. For other
        // clusters, the caller finds etcd by its static pods.
        etcd: labels.get("node-role.kubernetes.io/etcd").is_some_and(|has| has == "true")
            || conditions.iter().any(|condition| condition.type_ == "EtcdIsVoter"),
        kubelet: info.kubelet_version.parse().ok(),
        ready,
        unschedulable: spec.unschedulable.unwrap_or_default(),
        labels,
        taints: taints.collect(),
        gpu,
        windows: info.operating_system == "windows",
        os: info.os_image,
        arch: info.architecture,
        kernel: info.kernel_version,
        runtime: info.container_runtime_version,
        cri_socket,
        machine_id: info.machine_id,
        internal_ip: address("InternalIP"),
        external_ip: address("ExternalIP"),
        ..Node::default()
    }
}

/// Returns the number of allocatable GPUs of all vendors.
pub(crate) fn gpus(status: &core::NodeStatus) -> u64 {
    gpus_of(status.allocatable.as_ref())
}

/// Returns the number of GPUs among some resources of a node.
pub(crate) fn gpus_of(resources: Option<&BTreeMap<String, Quantity>>) -> u64 {
    let gpus = resources.into_iter().flatten().filter(|(resource, _)| is_gpu(resource));
    gpus.filter_map(|(_, count)| count.0.parse::<u64>().ok()).sum()
}

/// Returns whether an extended resource counts GPUs: `nvidia.com/gpu`, `amd.com/gpu`,
/// `gpu.intel.com/i915`, or NVIDIA's MIG slices such as `nvidia.com/mig-1g.5gb`.
pub(crate) fn is_gpu(resource: &str) -> bool {
    resource.ends_with(".com/gpu")
        || resource.starts_with("nvidia.com/mig-")
        || matches!(resource, "gpu.intel.com/i915" | "gpu.intel.com/xe")
}

/// Creates an inventory from a hosts file, without a cluster.
fn bare(hosts: &[HostEntry]) -> Inventory {
    let nodes = hosts.iter().map(|host| {
        let control_plane = host.roles.contains(&HostRole::ControlPlane);
        let node = Node { name: host.name.clone(), ssh: host.name.clone(), control_plane, ..Node::default() };
        (host.name.clone(), node)
    });
    Inventory { nodes: nodes.collect(), ..Inventory::default() }
}

/// Adds the data of the hosts file to the nodes. A host of etcd does not have to be a node of the cluster. Neither does a
/// control plane host, unless the cluster has API servers that need a kubelet.
fn join(inventory: &mut Inventory, hosts: &[HostEntry]) -> Result<(), InventoryError> {
    let has_pods = |node: &Node| node.apiserver.is_some() || node.kubelet.as_ref().is_some_and(is_combined);
    let needs_nodes = inventory.nodes.values().any(has_pods);
    let is_for_nodes =
        |role: &HostRole| *role == HostRole::Worker || (*role == HostRole::ControlPlane && needs_nodes);
    let is_stray = |host: &&HostEntry| {
        !inventory.nodes.contains_key(&host.name)
            && (host.roles.is_empty() || host.roles.iter().any(is_for_nodes))
    };
    let strays: Vec<&String> = hosts.iter().filter(is_stray).map(|host| &host.name).collect();
    error::expect_nodes("host", &strays, inventory)?;
    for host in hosts {
        let name = &host.name;
        let control_plane = host.roles.contains(&HostRole::ControlPlane);
        let outside = || Node { name: name.clone(), control_plane, outside_cluster: true, ..Node::default() };
        let node = inventory.nodes.entry(name.clone()).or_insert_with(outside);
        node.ssh.clone_from(&host.ssh);
        node.sudo_password.clone_from(&host.sudo_password);
        node.etcd |= host.roles.contains(&HostRole::Etcd);
        for (key, value) in &host.labels {
            if let Some(own) = node.labels.insert(key.clone(), value.clone()).filter(|own| own != value) {
                inventory.warnings.push(format!(
                    "{name} has the label `{key}={}` in the cluster, and `{key}={value}` in the hosts file. kup uses the \
                     hosts file; to use the node's label, remove or rename it in the file",
                    own.escape_debug()
                ));
            }
        }
    }
    Ok(())
}

/// Removes the nodes that the user leaves out. Only workers can be left out, because the cluster
/// needs the others, and checks query each of them.
fn exclude(
    inventory: &mut Inventory,
    without: &[String],
    machines: &node_identity::HostIdentities,
    now: Duration,
) -> Result<(), InventoryError> {
    for name in &select(inventory, "excluded node", without)? {
        if inventory.nodes.get(name).is_some_and(|node| node.role() != "worker") {
            if !without.contains(name) {
                let text = format!("`--without` includes {name}, but the other nodes depend on it");
                return Err(error::with_hint(&text, "select the other nodes instead, e.g. `--only workers`"));
            }
            return Err(error::needed(
                inventory,
                name,
                machines.get(name).and_then(|seen| seen.absence(now)),
            ));
        }
        let Some(node) = inventory.nodes.shift_remove(name) else { continue };
        inventory.excluded_selectors.insert(node.name.clone(), node.selectors());
        inventory.excluded.push(node.name);
    }
    Ok(())
}

/// Limits a run to some nodes of the inventory. The others stay in it, because checks and laws must see the whole cluster.
pub fn limit(inventory: &mut Inventory, only: &[String]) -> Result<(), InventoryError> {
    inventory.only = select(inventory, "selected node", only)?;
    Ok(())
}

/// Returns the nodes that the names of `--only` or `--without` stand for.
fn select(inventory: &Inventory, what: &str, names: &[String]) -> Result<Vec<String>, InventoryError> {
    let nodes = inventory.select(names);
    let strays: Vec<&String> = nodes.iter().filter(|name| !inventory.has_node(name)).collect();
    error::expect_nodes(what, &strays, inventory).map_err(|error| error.with_pools(inventory))?;
    Ok(nodes)
}

#[cfg(test)]
mod tests {
    use engine::inventory::PackageManager;
    use presence::ApiPresence;
    use runtime::action::NodePresence;

    use super::*;
    use crate::testing::Cluster;
    use crate::testing::fixture::Fixture;

    const ASK: &str = "cat /etc/machine-id /proc/sys/kernel/osrelease /proc/self/cgroup /etc/os-release";

    fn machine_of(name: &str) -> String {
        let system = "NAME=Debian\nID=debian\nPRETTY_NAME=\"Debian 13\"\n";
        format!("id-{name}\n6.12.38\n0::/user.slice\n{system}")
    }

    fn cluster() -> (Cluster, Fixture) {
        let cluster = Cluster::new();
        let mut fixture = Fixture::default();
        for name in ["w10", "w2", "cp1"] {
            cluster.node(name, "v1.33.4", name == "cp1");
            fixture = fixture.on(name).says(ASK, &machine_of(name));
        }
        cluster.control_plane("cp1", "v1.34.2");
        (cluster, fixture)
    }

    async fn look(
        cluster: &Cluster,
        fixture: &Fixture,
        hosts: Option<&str>,
    ) -> Result<Inventory, InventoryError> {
        let hosts = hosts.map(|text| hosts::parse(text).unwrap());
        read(&fixture.ports(Some(cluster)), hosts.as_deref(), &[]).await
    }

    #[tokio::test]
    async fn finds_nodes_that_joined_later() {
        let (cluster, fixture) = cluster();
        let inventory = look(&cluster, &fixture, None).await.unwrap();
        let ports = fixture.ports(Some(&cluster));
        assert!(ApiPresence.joined_nodes(&inventory, &ports, &|_| false).await.is_empty());
        cluster.node("w11", "v1.33.4", false);
        assert_eq!(ApiPresence.joined_nodes(&inventory, &ports, &|_| false).await, ["w11"]);
        let mut replaced = cluster.get("/api/v1/nodes/w2");
        replaced["status"]["nodeInfo"]["machineID"] = serde_json::json!("id-fresh");
        cluster.put("/api/v1/nodes/w2", replaced);
        assert_eq!(ApiPresence.joined_nodes(&inventory, &ports, &|_| false).await, ["w11", "w2"]);
        assert_eq!(
            ApiPresence.joined_nodes(&inventory, &ports, &|fact| fact == "deleted(w2)").await,
            ["w11"]
        );
        // Hosts without a cluster have no Kubernetes nodes.
        let hosts = Inventory { cluster: String::new(), ..inventory };
        assert!(ApiPresence.joined_nodes(&hosts, &ports, &|_| false).await.is_empty());
    }

    #[tokio::test]
    async fn sorts_control_planes_first_and_numbers_as_numbers() {
        let (cluster, fixture) = cluster();
        let inventory = look(&cluster, &fixture, None).await.unwrap();
        assert_eq!(inventory.nodes.keys().collect::<Vec<_>>(), ["cp1", "w2", "w10"]);
        assert_eq!(inventory.cluster, "cluster-1");
        assert_eq!(inventory.version, Some("v1.34.2".parse().unwrap()));
        let cp1 = &inventory.nodes["cp1"];
        assert!(cp1.control_plane && cp1.etcd && cp1.ready);
        assert_eq!(cp1.apiserver, Some("v1.34.2".parse().unwrap()));
        assert_eq!(cp1.kubelet, Some("v1.33.4".parse().unwrap()));
        assert_eq!((cp1.packages, cp1.cgroup.as_str()), (Some(PackageManager::Apt), "v2"));
        assert_eq!(inventory.nodes["w2"].ssh, "w2");
    }

    #[tokio::test]
    async fn reports_all_unreachable_nodes() {
        let (cluster, _) = cluster();
        let fixture = Fixture::default().on("cp1").says(ASK, &machine_of("cp1"));
        let error = look(&cluster, &fixture, None).await.unwrap_err();
        assert_eq!(
            error.to_string(),
            "cannot reach w2, w10: connection refused\n\
             hint: try `ssh w2 true` from this machine\n\
             hint: `--without w2` excludes a worker"
        );
    }

    #[tokio::test]
    async fn does_not_suggest_to_leave_out_a_control_plane_node() {
        let (cluster, _) = cluster();
        let fixture = Fixture::default().on("w2").says(ASK, &machine_of("w2"));
        let error = look(&cluster, &fixture, None).await.unwrap_err().to_string();
        assert!(error.contains("cannot reach cp1, w10: "), "{error}");
        assert!(!error.contains("--without"), "{error}");
    }

    #[tokio::test]
    async fn reports_ssh_that_reaches_another_host() {
        let (cluster, fixture) = cluster();
        let fixture = fixture.on("other").says(ASK, &machine_of("w10"));
        let hosts = "[[host]]\nname = \"w2\"\nssh = \"other\"";
        let error = look(&cluster, &fixture, Some(hosts)).await.unwrap_err();
        let text = error.to_string();
        assert!(text.starts_with("ssh other connects to a machine that is not node w2\n"), "{text}");
    }

    #[tokio::test]
    async fn suggests_the_nearest_node_name() {
        let (cluster, fixture) = cluster();
        let error = look(&cluster, &fixture, Some("[[host]]\nname = \"cp2\"")).await.unwrap_err();
        let text = "host `cp2` is not a node in the cluster\nhint: did you mean node `cp1`? If `cp2` was deleted, just omit it";
        assert_eq!(error.to_string(), text);
        let error = look(&cluster, &fixture, Some("[[host]]\nname = \"w2.example.com\"")).await.unwrap_err();
        assert!(error.to_string().contains("did you mean node `w2`?"));
    }

    #[tokio::test]
    async fn an_etcd_host_need_not_be_a_node() {
        let (cluster, fixture) = cluster();
        let fixture = fixture.on("root@e1").says(ASK, &machine_of("e1"));
        let hosts = "[[host]]\nname = \"e1\"\nssh = \"root@e1\"\nroles = [\"etcd\"]";
        let inventory = look(&cluster, &fixture, Some(hosts)).await.unwrap();
        assert_eq!(inventory.nodes.keys().collect::<Vec<_>>(), ["cp1", "e1", "w2", "w10"]);
        let e1 = &inventory.nodes["e1"];
        assert!(e1.etcd && e1.outside_cluster && !e1.control_plane && e1.kubelet.is_none());
        assert_eq!((e1.ssh.as_str(), e1.packages), ("root@e1", Some(PackageManager::Apt)));
        let both = hosts.replace("\"etcd\"", "\"etcd\", \"worker\"");
        let error = look(&cluster, &fixture, Some(&both)).await.unwrap_err();
        assert!(error.to_string().contains("host `e1` is not a node in the cluster"), "{error}");
    }

    #[tokio::test]
    async fn a_control_plane_host_need_not_be_a_node_if_it_has_a_unit() {
        let cluster = Cluster::new();
        cluster.node("w1", "v1.33.4", false);
        cluster.version("v1.33.4");
        let start = "ExecStart={ path=/opt/kube/kube-apiserver ; argv[]=/opt/kube/kube-apiserver ; }";
        let fixture =
            Fixture::default().on("w1").says(ASK, &machine_of("w1")).on("m1").says(ASK, &machine_of("m1"));
        let fixture =
            fixture.on("m1").says("systemctl show api -p ExecStart", start).says("uname -m", "aarch64\n");
        let host = |units: &str| {
            format!("[[host]]\nname = \"m1\"\nroles = [\"control-plane\"]\nunits = {{ {units} }}")
        };
        let inventory = look(&cluster, &fixture, Some(&host("kube-apiserver = \"api\""))).await.unwrap();
        let m1 = &inventory.nodes["m1"];
        assert!(m1.control_plane && m1.outside_cluster && !m1.etcd);
        assert_eq!((m1.folder(), m1.arch.as_str()), (Some("/opt/kube"), "arm64"));
        assert_eq!(m1.server_version(), inventory.version.as_ref());
        let wrong = [
            ("", "host `m1` is not a node in the cluster, and has no unit kube-apiserver"),
            ("kube-apiserver = \"other\"", "m1: there is no unit other that runs kube-apiserver"),
        ];
        for (units, text) in wrong {
            let error = look(&cluster, &fixture, Some(&host(units))).await.unwrap_err().to_string();
            assert!(error.starts_with(text), "{error}");
        }
        // Static pods need a kubelet, so the name is a mistake.
        let (kubeadm, fixture) = self::cluster();
        let error = look(&kubeadm, &fixture, Some(&host(""))).await.unwrap_err().to_string();
        assert!(error.lines().next() == Some("host `m1` is not a node in the cluster"), "{error}");
    }

    #[tokio::test]
    async fn only_workers_can_be_excluded() {
        let cluster = Cluster::new();
        for name in ["cp1", "w1", "w2"] {
            cluster.node(name, "v1.33.4", name == "cp1");
        }
        cluster.control_plane("cp1", "v1.33.4");
        let fixture = ["cp1", "w1"]
            .into_iter()
            .fold(Fixture::default(), |fixture, name| fixture.on(name).says(ASK, &machine_of(name)));
        let ports = fixture.ports(Some(&cluster));
        let without = async |names: &[&str]| {
            let names: Vec<String> = names.iter().map(|name| name.to_string()).collect();
            let read = read(&ports, None, &names).await;
            read.map(|found| (found.nodes.into_keys().collect::<Vec<_>>(), found.excluded))
                .map_err(|e| e.to_string())
        };
        let names = |names: &[&str]| names.iter().map(|name| name.to_string()).collect::<Vec<_>>();
        assert_eq!(without(&["w2"]).await, Ok((names(&["cp1", "w1"]), names(&["w2"]))));
        assert_eq!(without(&["w2", "w2"]).await, Ok((names(&["cp1", "w1"]), names(&["w2"]))));
        assert!(without(&[]).await.unwrap_err().contains("`--without w2` excludes a worker"));
        let error = without(&["cp1"]).await.unwrap_err();
        assert!(error.starts_with(
            "node `cp1` cannot be excluded: the other nodes depend on it\nhint: `--without` only applies to workers"
        ));
        assert!(!error.contains("node-replace"), "{error}");
        let error = without(&["w22"]).await.unwrap_err();
        assert_eq!(
            error,
            "excluded node `w22` is not a node in the cluster\nhint: did you mean node `w2`? If `w22` was deleted, just omit it\n\
             hint: these pools are also accepted: control-plane, workers"
        );
    }

    #[tokio::test]
    async fn hosts_without_a_cluster_become_nodes() {
        let says = "id-a\n4.18.0-553\n2:cpu,cpuacct:/\n1:name=systemd:/\n0::/\nID=\"rocky\"\nID_LIKE=\"rhel centos fedora\"";
        let fixture = Fixture::default().on("root@a").says(ASK, says);
        let hosts = hosts::parse("[[host]]\nname = \"a\"\nssh = \"root@a\"\nroles = [\"etcd\"]").unwrap();
        let inventory = read(&fixture.ports(None), Some(&hosts), &[]).await.unwrap();
        let a = &inventory.nodes["a"];
        assert_eq!((a.packages, a.etcd, a.control_plane), (Some(PackageManager::Dnf), true, false));
        assert_eq!((a.kernel.as_str(), a.cgroup.as_str()), ("4.18.0-553", "v1"));
        assert_eq!((inventory.cluster.as_str(), inventory.version), ("", None));
        let nothing = read(&fixture.ports(None), None, &[]).await;
        assert_eq!(nothing, Err(error::nothing()));
    }

    #[tokio::test]
    async fn the_hosts_file_adds_labels() {
        let (cluster, fixture) = cluster();
        let file = "[[host]]\nname = \"cp1\"\nlabels = { group = \"web\", port = \"8080\" }";
        let labels = |inventory: Inventory| {
            let labels = inventory.nodes["cp1"].labels.iter();
            labels.map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(" ")
        };
        let nodes = look(&cluster, &fixture, Some(file)).await.unwrap();
        assert_eq!(labels(nodes), "node-role.kubernetes.io/control-plane= group=web port=8080");
        let ports = fixture.ports(None);
        let hosts = hosts::parse(file).unwrap();
        assert_eq!(labels(read(&ports, Some(&hosts), &[]).await.unwrap()), "group=web port=8080");
    }

    #[tokio::test]
    async fn does_not_log_in_to_managed_nodes_without_a_hosts_file() {
        let cluster = Cluster::new();
        cluster.node("w1", "v1.33.4", false);
        let fixture = Fixture::unreachable();
        let inventory = look(&cluster, &fixture, None).await.unwrap();
        assert_eq!(inventory.nodes.keys().collect::<Vec<_>>(), ["w1"]);
        assert!(fixture.sent().is_empty());
        let error = look(&cluster, &fixture, Some("[[host]]\nname = \"w1\"")).await.unwrap_err();
        assert!(error.to_string().starts_with("cannot reach w1"), "{error}");
    }

    #[tokio::test]
    async fn a_managed_control_plane_only_has_a_version() {
        let cluster = Cluster::new();
        cluster.node("w1", "v1.33.4-gke.1", false);
        cluster.version("v1.33.5-gke.100");
        let inventory = super::cluster(&cluster.client()).await.unwrap();
        assert_eq!(inventory.version, Some("v1.33.5-gke.100".parse().unwrap()));
    }

    #[test]
    fn counts_gpus_of_all_vendors() {
        for resource in ["nvidia.com/gpu", "amd.com/gpu", "gpu.intel.com/i915", "nvidia.com/mig-1g.5gb"] {
            assert!(is_gpu(resource), "{resource}");
        }
        assert!(!is_gpu("cpu") && !is_gpu("nvidia.com/gpu.shared-note"));
    }
}
