//! The small simulated cluster on which kup rehearses a plan. It has the control plane, and a few workers of each kind. It
//! results from the inventory alone, so it needs no request to the real cluster.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use dsl::program::{ArgumentRole, Effect, Program};
use dsl::span::Span;
use dsl::value::{Secret, Value};
use engine::claim::ClaimName;
use engine::inventory::{Inventory, Node};
use engine::law::Law;
use engine::plan::{self, ExpectedWork, Lanes, Plan, ScopeKind, Step};
use runtime::action::{Actions, Check};
use runtime::driver;
use runtime::secret::{SecretSource, Secrets};
use runtime::session::Session;
use sim::world::lock;
use sim::{Cluster, HelmRelease, Shape, VirtualAddress, Workload};
use stdlib::args::{HelmUpgradeArgs, VerbArgs};
use stdlib::inventory;
use stdlib::workloads::annotations::HEALTH;

use super::witness::VERSION_LAWS;
use crate::environment::simulation::Simulation;
use crate::library;
use crate::rehearsal::capture;

/// A cluster with so few workers is rehearsed with all of them.
const FEW_WORKERS: usize = 8;

/// How many workers stand for all that have the same steps and the same version.
const WORKERS_PER_KIND: usize = 3;

/// The maximum number of workers.
const MAX_WORKERS: usize = 24;

/// The longest soak, in milliseconds. After it, all effects of earlier steps have shown.
const LONGEST_WAIT: u64 = 10 * 60 * 1000;

/// The Deployment whose pods represent the real ones.
const STAND_IN: &str = "app";

/// The model of the cluster of a plan.
pub(super) struct RehearsalModel<'p> {
    plan: &'p Plan,
    real: &'p Session,
    /// The real nodes that the model has.
    inventory: Inventory,
    shape: Shape,
}

/// Gives every secret the same text, because a plan must not run the commands that read them.
struct PlaceholderSecrets;

#[async_trait]
impl SecretSource for PlaceholderSecrets {
    async fn read(&self, _: &Secret) -> Result<String, String> {
        Ok(stdlib::verb::PLACEHOLDER.to_string())
    }
}

fn is_worker(node: &Node) -> bool {
    node.role() == "worker"
}

fn count_workers(inventory: &Inventory) -> usize {
    inventory.nodes.values().filter(|node| is_worker(node)).count()
}

/// Returns the nodes that stand for all others.
fn choose(plan: &Plan, inventory: &Inventory) -> Inventory {
    let mut lines: HashMap<&str, Vec<Span>> = HashMap::new();
    for step in &plan.steps {
        if let Some(node) = &step.node {
            lines.entry(node).or_default().push(step.span);
        }
    }
    let by_provider = plan.steps.iter().any(|step| step.upgraded_group().is_some());
    let of_each_kind = match count_workers(inventory) {
        ..=FEW_WORKERS => FEW_WORKERS,
        _ if by_provider => 1,
        _ => WORKERS_PER_KIND,
    };
    let mut kinds = HashMap::new();
    let mut workers = 0;
    let is_chosen = |node: &&Node| {
        if !is_worker(node) {
            return true;
        }
        let minor = node.kubelet.as_ref().map(|version| version.minor);
        // A provider upgrades a whole group in one step, so each group needs a node.
        let group = if by_provider { node.group() } else { "" }.to_string();
        let kind = (lines.remove(node.name.as_str()), minor, node.windows, node.unschedulable, group);
        let same: &mut usize = kinds.entry(kind).or_default();
        *same += 1;
        workers += usize::from(*same <= of_each_kind);
        *same <= of_each_kind && workers <= MAX_WORKERS
    };
    let nodes = inventory.nodes.values().filter(is_chosen).map(|node| (node.name.clone(), node.clone()));
    Inventory { nodes: nodes.collect(), version: inventory.version.clone(), ..Inventory::default() }
}

/// Returns the version to which a plan takes the API servers back. The model needs the backups of an upgrade from it, and
/// a check has looked for them on the real nodes.
fn older_version(plan: &Plan, inventory: &Inventory) -> Option<String> {
    let steps = plan.steps.iter().filter(|step| ClaimName::ApiServer.is_in(&step.ensures));
    steps.flat_map(|step| step.args.values()).find_map(|value| match value {
        Value::Version(to) if inventory.version.as_ref().is_some_and(|now| to < now) => Some(to.to_string()),
        _ => None,
    })
}

/// Removes the waits of hours and days, because each simulated hour takes real time.
fn shorten_waits(plan: &mut Plan) {
    plan.windows.clear();
    for step in &mut plan.steps {
        step.timeout = step.timeout.min(2 * LONGEST_WAIT);
        for value in Arc::make_mut(&mut step.args).values_mut().filter(|_| step.effect == Effect::Reads) {
            if let Value::Duration(time) = value {
                *time = LONGEST_WAIT.min(*time);
            }
        }
    }
    for scope in &mut plan.scopes {
        if let ScopeKind::Each(lanes) = &mut scope.kind {
            lanes.soak = lanes.soak.min(LONGEST_WAIT);
        }
    }
}

/// Adds the Helm releases that must exist. The inventory lacks them, and the plan checks them in the real cluster.
fn add_expected_releases(plan: &Plan, releases: &mut Vec<HelmRelease>) {
    for HelmUpgradeArgs { release, namespace, must_exist } in
        plan.steps.iter().filter_map(HelmUpgradeArgs::of_step)
    {
        if must_exist && !releases.iter().any(|known| known.name == release && known.namespace == namespace) {
            releases.push(HelmRelease { chart: format!("{release}-0.0.0"), name: release, namespace });
        }
    }
}

impl<'p> RehearsalModel<'p> {
    /// Returns the model for a plan, or why there is none. A `given` shape adds its answers, releases and new nodes.
    pub(super) fn of(
        plan: &'p Plan,
        real: &'p Session,
        given: Option<&Shape>,
    ) -> Result<RehearsalModel<'p>, String> {
        let inventory = choose(plan, &real.inventory);

        // Copy the nodes of Kubernetes. Of the other hosts, only the number counts.
        let mut inside = inventory.clone();
        inside.nodes.retain(|_, node| node.has_kubernetes());
        let etcd_hosts = inventory.nodes.len() - inside.nodes.len();
        let copy = |nodes: &_| capture::shape(nodes, &BTreeMap::new(), etcd_hosts, &mut Default::default());
        let copied = copy(&inside).or_else(|_| {
            // The control plane is hidden, and kup does not know its provider.
            let name = "control-plane".to_string();
            let apiserver = inside.version.clone();
            let node = Node { name: name.clone(), control_plane: true, apiserver, ..Node::default() };
            inside.nodes.insert(name, node);
            copy(&inside)
        });
        let mut shape = copied.map_err(|failure| failure.message)?;

        // Each worker gets a pod, so that a drain has an effect. The forecast of drains judges the real pods.
        let pools = shape.pools.iter().map(|pool| pool.name.clone()).collect();
        let pods =
            Workload { name: STAND_IN.to_string(), replicas: shape.workers(), pools, ..Workload::default() };
        shape.workloads = Some(vec![pods]);

        // Of the given shape, keep what fits the nodes of the model.
        let Shape { mut answers, mut joins, mut releases, .. } = given.cloned().unwrap_or_default();
        answers
            .retain(|answer| answer.node.as_ref().is_none_or(|node| node == "local" || shape.has_node(node)));
        joins.retain(|join| !real.inventory.nodes.contains_key(&join.node));
        add_expected_releases(plan, &mut releases);
        let upgraded_from = older_version(plan, &inventory);
        let shape = Shape { releases, upgraded_from, ..shape }
            .with(answers, joins, Vec::new())
            .map_err(|e| e.to_string())?;
        Ok(RehearsalModel { plan, real, inventory, shape })
    }

    /// Gives the control plane of the model the program that holds a virtual address in the real one.
    pub(super) fn with_holder(mut self, holder: Option<&str>) -> RehearsalModel<'p> {
        self.shape.virtual_address = holder.map(|name| match name {
            "kube-vip" => VirtualAddress::KubeVip,
            _ => VirtualAddress::Keepalived,
        });
        self
    }

    /// Returns whether the model has the node of a step.
    pub(super) fn has(&self, step: &Step) -> bool {
        let is_excluded =
            |node| self.real.inventory.nodes.contains_key(node) && !self.inventory.nodes.contains_key(node);
        !step.node.as_ref().is_some_and(is_excluded)
    }

    /// Returns whether the API servers have different minor versions. Those of the model all have the oldest one.
    fn has_mixed_servers(&self) -> bool {
        let servers = self.inventory.nodes.values().filter(|node| node.control_plane);
        let minors = servers.filter_map(|node| Some(node.server_version().or(node.kubelet.as_ref())?.minor));
        minors.collect::<HashSet<_>>().len() > 1
    }

    /// Returns the laws that a rehearsal on the model cannot judge.
    pub(super) fn unknown_laws(&self) -> impl Iterator<Item = Law> {
        let is_mixed = self.has_mixed_servers();
        let has_etcd = self.inventory.nodes.values().any(|node| node.etcd);
        let snapshot = (is_mixed || !has_etcd).then_some(Law::SnapshotFirst);
        VERSION_LAWS.into_iter().filter(move |_| is_mixed).chain(snapshot)
    }

    /// Returns sentences about the parts that the model leaves out.
    pub(super) fn notes(&self) -> Vec<String> {
        let some = count_workers(&self.inventory);
        let all = count_workers(&self.real.inventory);
        let excluded = match some {
            MAX_WORKERS => "the rest have different steps or versions",
            _ => "the rest have the same steps and versions",
        };
        let fewer = format!("the plan was rehearsed with {some} of {all} workers; {excluded}");
        let mixed =
            "the rehearsal did not check version skew, because the API servers run different versions";
        let notes = [(some < all).then_some(fewer), self.has_mixed_servers().then(|| mixed.to_string())];
        notes.into_iter().flatten().collect()
    }

    /// Starts the cluster, and makes the plan for it. This must be called inside the runtime of a simulation.
    pub(super) async fn start(&self, program: &Program) -> Result<(Cluster, Session, Plan), String> {
        let mut plan = self.build(program)?;
        let cluster = Cluster::start(self.shape.clone(), 0, Vec::new());
        self.prepare(&cluster, &plan);

        // The hosts of an external etcd keep their real names in the plan.
        let names =
            self.inventory.nodes.values().filter(|node| !node.has_kubernetes()).map(|node| &node.name);
        let mut hosts = Simulation::hosts_of(&self.shape);
        let external = self.shape.etcd_hosts();
        for (host, name) in hosts.iter_mut().filter(|host| external.contains(&host.ssh)).zip(names) {
            host.name.clone_from(name);
        }

        // Read the inventory from the simulated cluster, as a plan does.
        let ports = cluster.ports();
        let is_talos = inventory::must_not_run_talos(&self.inventory).is_err();
        let read = inventory::read_for(&ports, Some(&hosts), &[], &|_| !is_talos).await;
        let mut inventory = read.map_err(|e| e.to_string())?.0;
        // A command can name this address, which simulated nodes do not have.
        for node in inventory.nodes.values_mut() {
            node.external_ip = self.inventory.nodes.get(&node.name).and_then(|real| real.external_ip.clone());
        }
        let session = Session {
            ports,
            inventory: Arc::new(inventory),
            secrets: Arc::new(Secrets::new(Arc::new(PlaceholderSecrets))),
            ..self.real.clone()
        };

        // Ask the steps for their work. Then skip those outside of the model, and the checks, which have asked the real cluster.
        let is_skipped = |step: &mut Step| std::mem::take(&mut step.preflight) || !self.has(step);
        let skipped: Vec<bool> = plan.steps.iter_mut().map(is_skipped).collect();
        let actions = library::actions();
        self.follow_real_probes(&mut plan, &actions, &session).await;
        let (mut plan, _) = driver::expect_work(plan, &actions, &session).await;
        for (step, _) in plan.steps.iter_mut().zip(skipped).filter(|(_, is_skipped)| *is_skipped) {
            step.work = ExpectedWork::NotNeeded(String::new());
        }
        Ok((cluster, session, plan))
    }

    /// Removes each `unless` that would hide a command: it finds work on the real node, and none in the model.
    async fn follow_real_probes(&self, plan: &mut Plan, actions: &Actions, session: &Session) {
        let guarded = self.plan.steps.iter().filter(|step| step.has_guard() && step.changes());
        let with_work: HashSet<&str> = guarded.map(|step| step.key.as_str()).collect();
        if with_work.is_empty() {
            return;
        }
        for (id, probe) in driver::probe(&Arc::new(plan.clone()), actions, session).await {
            let step = &mut plan.steps[id.0 as usize];
            if matches!(probe, Ok(Check::Done(_))) && with_work.contains(step.key.as_str()) {
                step.set_arg(ArgumentRole::Guard, Value::None);
            }
        }
    }

    /// Expands the playbook for the nodes of the model. Its conditions read the real inventory, so they have the real results.
    fn build(&self, program: &Program) -> Result<Plan, String> {
        let real = &*self.real.inventory;
        let only = self.inventory.nodes.keys().filter(|node| real.is_chosen(node)).cloned().collect();
        let values: Vec<Value> = self.plan.params.values().cloned().collect();
        let built = plan::build(program, &Inventory { only, ..real.clone() }, &values);
        let mut plan =
            built.map_err(|found| found.into_iter().map(|d| d.message).collect::<Vec<_>>().join("; "))?;

        // Adapt the steps to the simulation.
        shorten_waits(&mut plan);
        for step in &mut plan.steps {
            fit_to_simulated_nodes(step);
        }

        // Scale the batches and the canary of each `each` down to the lanes of the model.
        let lanes_by_key = |id| Some((self.plan.scope(id).key.as_str(), self.plan.lanes(id)?));
        let real_eaches: HashMap<&str, &Lanes> = self.plan.scope_ids().filter_map(lanes_by_key).collect();
        for scope in &mut plan.scopes {
            if let ScopeKind::Each(in_model) = &mut scope.kind
                && let Some(in_real) = real_eaches.get(scope.key.as_str())
            {
                // A batch leaves a lane closed here if it does so in the real plan.
                let most = |size: usize| {
                    in_model.lanes.len().saturating_sub(usize::from(size < in_real.lanes.len()))
                };
                in_model.batches =
                    in_real.batches.iter().map(|size| (*size).min(most(*size)).max(1)).collect();
                in_model.canary = in_real.canary.min(most(in_real.canary).max(1)).min(in_model.lanes.len());
            }
        }
        Ok(plan)
    }

    /// Gives the cluster what the real one has, as far as kup can tell.
    fn prepare(&self, cluster: &Cluster, plan: &Plan) {
        let mut world = lock(&cluster.world);
        let cordoned = self.inventory.nodes.values().filter(|node| node.unschedulable);
        cordoned.for_each(|node| world.drain(&node.name));
        // The forecast judges the room for the real pods, so drains do not wait for these stand-ins.
        world.store.update("deployments", "default", STAND_IN, |deployment| {
            deployment["metadata"]["annotations"][HEALTH] = "ignore".into();
        });
        // The steps of a provider must end within their shortened timeouts.
        if let Some(managed) = &mut world.managed {
            managed.minute = Duration::from_secs(10);
        }
        // The rehearsal continues after a question to a program of the user.
        let questions = plan.steps.iter().filter(|step| step.effect == Effect::Reads);
        world.trusted_probes =
            questions.filter_map(|step| step.text_arg(ArgumentRole::Command)).map(str::to_string).collect();
        let paths = plan.steps.iter().filter_map(Step::written_file);
        let folders: BTreeSet<String> =
            paths.filter_map(|path| Some(path.rsplit_once('/')?.0.to_string())).collect();
        for node in world.nodes.values_mut() {
            folders.iter().for_each(|folder| node.files.make_folder(folder));
        }
    }
}

/// Replaces the arguments of a step that name something which only the real nodes have.
fn fit_to_simulated_nodes(step: &mut Step) {
    // The preflight checks the folder of kubeadm's patches on the real nodes.
    step.set_arg(ArgumentRole::Patches, Value::None);

    if let Some(package) = step.text_arg(ArgumentRole::RuntimePackage) {
        step.set_arg(ArgumentRole::RuntimePackage, Value::Text(simulated_package(package).to_string()));
    }
}

/// Simulated nodes have containerd from Docker, and not from their distribution.
fn simulated_package(package: &str) -> &str {
    if package == "containerd" { "containerd.io" } else { package }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_for_containerd_gets_the_package_of_the_simulated_nodes() {
        sim::runtime().block_on(async {
            let cluster = Cluster::start(Shape::parse("1+1@v1.33.4").unwrap(), 0, Vec::new());
            for (given, is_installed) in [("containerd", true), ("containerd.io", true), ("other", false)] {
                let name = simulated_package(given);
                assert_eq!(lock(&cluster.world).nodes["w1"].packages.others.contains_key(name), is_installed);
            }
        });
    }
}
