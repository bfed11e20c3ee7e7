//! The test of a node. Ready only means that a kubelet answers, so kup tries each node before its first change, tries it again
//! before it gets pods, and compares. What failed before is not the fault of the run, so no cluster needs a list of exceptions.
//!
//! ```text
//! observation       one try of a node: `pod` with `network`, `on_host`, `ports`, `settings`, `registries` and `in_api`
//! baseline          the look before the first change
//! compare           the losses and the other differences between two looks; `host_paths` says which mounts matter
//! verdict           which of these losses count
//! survey            a look at all nodes, before one is blamed
//! step              the verb `try node`, which is declared in `node.kup`
//! outcome           how that verb ends
//! repeat            the same test after a canary soak
//! hints             where to look after each regression
//! new_node          the verb `try new node`, for nodes that a provider replaces
//! intended_changes  what the plan asks for on a node
//! relaxed           what a test accepts because kup does not know a binary
//! of_plan           the tests that a run will not be able to do
//! network_policy    network policies that block the test pod
//! cluster           the same idea for the whole cluster: one baseline, and checkpoints
//! ```
//!
//! Leave out facts that change on their own, or every run becomes noisy. A permanent gap is
//! `NodeObservation::cannot_test`. A failed command is `NodeObservation::cannot_read`, which fails the node if the baseline has
//! that fact. The test creates no Service, because kube-proxy would then sync on every node, and it connects
//! only to HTTP ports, because a database may block a host after empty connections.
//!
//! A list of known hazards would miss the next one. The test pod uses the node's own pause image, so it needs no registry and no
//! in-cluster controller. If a policy or a missing permission forbids the pod, the run continues and reports what it did not
//! test.
//!
//! A node that fails stays cordoned. If that causes an outage, kup uncordons it if it can still run pods, unless it has lost a
//! data mount, seccomp, AppArmor or SELinux.
//!
//! Known limit: the test misses regressions that only the user's pods notice, such as a NetworkPolicy that is no longer enforced.

pub(crate) mod baseline;
pub(crate) mod cluster;
mod cluster_cache;
mod compare;
mod facts;
mod hints;
mod host_paths;
mod host_ports;
mod in_api;
mod intended_changes;
mod network;
mod network_policy;
pub(crate) mod new_node;
mod observation;
pub(crate) mod of_plan;
mod on_host;
pub(crate) mod outcome;
pub(crate) mod pod;
mod ports;
mod reach;
mod registries;
pub(crate) mod relaxed;
pub(crate) mod repeat;
mod settings;
pub(crate) mod step;
mod survey;
mod verdict;

use std::any::Any;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use dsl::program::{ArgumentRole, VerbKind};
use engine::checkpoint_schedule::CheckpointSchedule;
use engine::claim::ClaimName;
use engine::event::Event;
use engine::inventory::Node;
use engine::node_test::{NodeTestNotes, NodeTestRecord};
use engine::plan::effects::HostChange::{Disks, Reboot, Start, Swap};
use engine::plan::effects::{Certainty, HostEffects};
use engine::plan::{Plan, Step, StepId};
use engine::problem::Finding;
use futures::future::BoxFuture;
use runtime::action::Context;
use runtime::failed_read::OrLog;
use runtime::local_files;
use runtime::node_tests::{CheckpointMoment, NodeTests, TestedRun};
use runtime::session::Session;
use runtime::workloads::OnWait;

use self::cluster::Checkpoints;
use self::cluster_cache::RecentAnswers;
use self::facts::{AT_BOOT, MOUNT};
use self::intended_changes::NodeChanges;
use crate::args::OverwriteEditsArgs;
use crate::host::Host;
use crate::verb::Result;

/// Fails if a node would not return from a kubelet restart, or from a boot. It belongs to a higher layer. The flags say whether
/// the node boots, and whether this boot may end its swap.
type RestartCheck = for<'c> fn(&'c Context, &'c Node, (bool, bool)) -> BoxFuture<'c, Result<()>>;

/// Creates the tests of a run.
pub(crate) fn new(run: TestedRun, check_restart: RestartCheck) -> Arc<dyn NodeTests> {
    let turns = intended_changes::of_plan(&run.plan);
    let is_test = |step: &Step| matches!(step.kind, VerbKind::NodeTest | VerbKind::Release);
    let checkpoints = CheckpointSchedule::of(&run.plan, &run.inventory).map(Checkpoints::new);
    let starts_pods = checkpoints.is_some() || !turns.is_empty() || run.plan.steps.iter().any(is_test);
    Arc::new(NodeTester {
        turns,
        check_restart,
        checkpoints,
        overwrites_edits: OverwriteEditsArgs::allowed_by(&run.plan),
        plan: run.plan,
        notes: Mutex::new(run.notes),
        may_have_pods: AtomicBool::new(run.is_resumed && starts_pods),
        has_warned_of_policy: AtomicBool::new(false),
        recent: RecentAnswers::default(),
        send: run.send,
    })
}

/// Returns whether a step is known to restart the kubelet.
pub(crate) fn restarts_kubelet(step: &Step, effects: &HostEffects) -> bool {
    let is_named = matches!(step.text_arg(ArgumentRole::Service), Some("kubelet" | "kubelet.service"));
    ClaimName::KubeletRestarted.is_in(&step.ensures)
        || (step.kind == VerbKind::Restart && is_named)
        || (step.kind == VerbKind::Command && effects.does_to(Start, Some("kubelet")) == Certainty::Yes)
}

/// Returns whether any step of the run allows it to lose manual edits.
pub(crate) fn may_overwrite_edits(cx: &Context) -> bool {
    NodeTester::of(cx).is_some_and(|tester| tester.overwrites_edits)
}

/// The tests of one run.
struct NodeTester {
    plan: Arc<Plan>,
    /// The nodes and the node groups that the plan tests.
    turns: HashMap<String, NodeChanges>,
    check_restart: RestartCheck,
    checkpoints: Option<Checkpoints>,
    overwrites_edits: bool,
    notes: Mutex<NodeTestNotes>,
    may_have_pods: AtomicBool,
    has_warned_of_policy: AtomicBool,
    recent: RecentAnswers,
    send: Box<dyn Fn(Event) + Send + Sync>,
}

impl NodeTester {
    /// Returns the tests of a step's run. A step outside of a run has none.
    fn of(cx: &Context) -> Option<&NodeTester> {
        let tests: &dyn Any = cx.node_tests.as_deref()?;
        tests.downcast_ref()
    }

    fn notes(&self) -> MutexGuard<'_, NodeTestNotes> {
        self.notes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a result to the journal, without the differences that another node has shown.
    fn report(&self, mut tested: NodeTestRecord) {
        let mut notes = self.notes();
        tested.differences.retain(|difference| !notes.shown.contains(difference));
        let event = Event::NodeTested(Box::new(tested));
        // Other steps must know it before the journal does.
        notes.add(&self.plan, &event);
        (self.send)(event);
    }
}

#[async_trait]
impl NodeTests for NodeTester {
    fn note(&self, event: &Event) {
        self.notes().add(&self.plan, event);
    }

    fn untested_node(&self, id: StepId) -> Option<&str> {
        let step = self.plan.step(id);
        let node = step.changed_node().or(step.upgraded_group())?;
        let is_tested_later = self.turns.get(node)?.last_test > Some(id);
        let is_due = self
            .notes()
            .before
            .get(node)
            .is_none_or(|before| baseline::lacks_pod(&before.facts) && !step.prepares);
        if is_tested_later && is_due { Some(node) } else { None }
    }

    async fn before_restart(&self, cx: &Context, id: StepId) -> Result<()> {
        let step = self.plan.step(id);
        let name = step.changed_node();
        let Some(node) = name.and_then(|name| cx.inventory.nodes.get(name)) else { return Ok(()) };
        let (host, effects) = (Host::named(cx, node), local_files::effects(step, &cx.playbook_dir));
        let boots = ClaimName::Kernel.is_in(&step.ensures) || effects.does(Reboot) == Certainty::Yes;
        let restarts = boots || restarts_kubelet(step, &effects);
        // A step that does more than restart may be the repair, and so may the restart of a node that is down.
        if !restarts || !effects.only_restart() || !node.ready || !host.has_systemd() {
            return Ok(());
        }

        let mut facts = self.notes().before.get(&node.name).cloned().unwrap_or_default().facts;
        let mut edits = HostEffects::default();
        for earlier in self.plan.steps[..=id.0 as usize].iter().filter(|own| own.changed_node() == name) {
            edits.append(local_files::effects(earlier, &cx.playbook_dir));
        }
        // Swap that is on may have a source that kup cannot see, so a boot only ends it if the run has removed one.
        let ends_swap = facts::get(&facts, AT_BOOT, "swap").is_some()
            || [Swap, Disks].iter().any(|change| edits.does_to(*change, None) == Certainty::Yes);
        (self.check_restart)(cx, node, (boots, boots && ends_swap)).await?;

        if boots && facts.contains_key(MOUNT) && !edits.commands().is_empty() {
            compare::note_reboot(&mut facts, &on_host::ask(&host).await?);
            self.report(NodeTestRecord {
                node: node.name.clone(),
                before: Some(facts),
                ..NodeTestRecord::default()
            });
        }
        Ok(())
    }

    async fn test_before(&self, cx: &Context, name: &str) -> Result<()> {
        let Some(turn) = self.turns.get(name) else { return Ok(()) };
        let _only_one = turn.first_test.lock().await;
        let known = self.notes().before.get(name).map(|before| before.facts.clone());
        if known.as_ref().is_some_and(|facts| !baseline::lacks_pod(facts)) {
            return Ok(());
        }

        let node = match cx.inventory.nodes.get(name) {
            Some(node) => Some(node.clone()),
            None => new_node::old_node(cx, name).await?,
        };
        let tested = match &node {
            Some(node) => baseline::take(cx, node, turn, known.as_ref()).await?,
            None => Some(baseline::none("the group had no Ready node")),
        };
        if let Some(tested) = tested {
            if let Some(facts) = &tested.before {
                network_policy::warn_if_blocked(cx, self, facts).await;
            }
            let untested = tested.untested.iter().map(|gap| outcome::shown(cx, gap)).collect();
            self.report(NodeTestRecord { node: name.to_string(), untested, ..tested });
        }
        Ok(())
    }

    fn has_checkpoint(&self, step: StepId, moment: CheckpointMoment) -> bool {
        (moment == CheckpointMoment::Before && (self.needs_baseline(step) || self.lacks_scheduler(step)))
            || self.is_checkpoint_due(step, moment)
    }

    async fn checkpoint(
        &self,
        cx: &Context,
        step: StepId,
        moment: CheckpointMoment,
        waiting: OnWait<'_>,
    ) -> Result<()> {
        self.pass_checkpoint(cx, step, moment, waiting).await
    }

    async fn restore_regressions(&self, session: &Session, findings: &[Finding]) {
        self.save_regressions(session, findings).await.or_log();
    }

    fn has_soaked(&self, step: StepId) -> bool {
        self.notes().cluster.has_soaked(step)
    }

    fn was_available(&self, api_service: &str) -> Option<bool> {
        self.had_api_service(api_service)
    }

    fn may_have_pods(&self) -> bool {
        self.may_have_pods.load(Ordering::Relaxed)
    }

    async fn remove_pods(&self, session: &Session) {
        pod::remove_all(session).await;
    }
}

/// Returns up to `most` other nodes for a test of this node. Nodes with its role come first, because a firewall can separate the roles.
fn other_nodes<'c>(cx: &'c Context, node: &Node, most: usize) -> Vec<&'c Node> {
    let nodes = &cx.inventory.nodes;
    let notes = NodeTester::of(cx).map(NodeTester::notes);
    let is_changing = |name: &str| notes.as_ref().is_some_and(|notes| notes.is_changing(name));
    let is_usable = |other: &&Node| {
        let works = other.ready && !other.unschedulable && !other.windows && !other.outside_cluster;
        works && other.name != node.name && !is_changing(&other.name)
    };

    // The neighbours of a node change at the same time. And in a large cluster, not all nodes should ask the same two.
    let opposite = nodes.get_index_of(&node.name).unwrap_or(0) + nodes.len() / 2;
    let all = (0..nodes.len()).map(|step| &nodes[(opposite + step) % nodes.len()]).filter(is_usable);
    let same_role = all.clone().filter(|other| other.control_plane == node.control_plane);
    let other_role = all.filter(|other| other.control_plane != node.control_plane);
    same_role.chain(other_role).take(most).collect()
}
