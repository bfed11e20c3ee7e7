//! The test of a node. Ready only means that a kubelet answers, so kup tries each node before its first change, tries it again
//! before it gets pods, and compares. What failed before is not the fault of the run, so no cluster needs a list of exceptions.
//!
//! ```text
//! look       one try of a node: `pod` with `network`, `on_host`, `settings`, `registries` and `in_api`
//! compare    the losses and the other differences between two looks
//! step       the verb `try node`, which is declared in `node.kup`
//! outcome    how that verb ends
//! hints      where to look after each regression
//! new_node   the verb `try new node`, for nodes that a provider replaces
//! turn       what the plan asks for on a node
//! of_plan    the tests that a run will not be able to do
//! ```

mod compare;
mod facts;
mod hints;
mod in_api;
mod look;
mod network;
pub(crate) mod new_node;
pub(crate) mod of_plan;
mod on_host;
mod outcome;
pub(crate) mod pod;
mod registries;
mod settings;
pub(crate) mod step;
mod turn;

use std::any::Any;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use dsl::program::Kind;
use engine::event::Event;
use engine::node_test::{Facts, Notes, Tested};
use engine::plan::{Plan, Step, StepId};
use runtime::node_tests::{NodeTests, TestedRun};
use runtime::session::Session;

use self::facts::{FAILED, TEST};
use self::turn::Turn;
use crate::verb::*;

/// How long the test before a change may take. The change may be the repair of the node, so it must not wait for long.
const FIRST_TEST_LIMIT: Duration = Duration::from_secs(45);

/// Creates the tests of a run.
pub(crate) fn new(run: TestedRun) -> Arc<dyn NodeTests> {
    let turns = turn::of_plan(&run.plan);
    let is_test = |step: &Step| matches!(step.kind, Kind::NodeTest | Kind::Release);
    let starts_pods = !turns.is_empty() || run.plan.steps.iter().any(is_test);
    Arc::new(Tester {
        turns,
        plan: run.plan,
        notes: Mutex::new(run.notes),
        may_have_pods: AtomicBool::new(run.is_resumed && starts_pods),
        send: run.send,
    })
}

/// The tests of one run.
struct Tester {
    plan: Arc<Plan>,
    /// The nodes and the node groups that the plan tests.
    turns: HashMap<String, Turn>,
    notes: Mutex<Notes>,
    may_have_pods: AtomicBool,
    send: Box<dyn Fn(Tested) + Send + Sync>,
}

impl Tester {
    /// Returns the tests of a step's run. A step outside of a run has none.
    fn of(cx: &Context) -> Option<&Tester> {
        let tests: &dyn Any = cx.node_tests.as_deref()?;
        tests.downcast_ref()
    }

    fn notes(&self) -> MutexGuard<'_, Notes> {
        self.notes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a result to the journal, without the differences that another node has shown.
    fn report(&self, mut tested: Tested) {
        let mut notes = self.notes();
        tested.differences.retain(|difference| !notes.shown.contains(difference));
        // Other steps must know it before the journal does.
        notes.add(&self.plan, &Event::NodeTested(Box::new(tested.clone())));
        (self.send)(tested);
    }
}

#[async_trait]
impl NodeTests for Tester {
    fn note(&self, event: &Event) {
        self.notes().add(&self.plan, event);
    }

    fn untested_node(&self, step: StepId) -> Option<&str> {
        let node = self.plan.step(step).changed_node().or(self.plan.step(step).upgraded_group())?;
        let is_tested_later = self.turns.get(node)?.last_test > Some(step);
        if is_tested_later && !self.notes().before.contains_key(node) { Some(node) } else { None }
    }

    async fn test_before(&self, cx: &Context, name: &str) {
        let Some(turn) = self.turns.get(name) else { return };
        let _only_one = turn.first_test.lock().await;
        if self.notes().before.contains_key(name) {
            return;
        }

        let node = match cx.inventory.nodes.get(name) {
            Some(node) => Some(node.clone()),
            None => new_node::old_node(cx, name).await,
        };
        let mut facts = Facts::new();
        if let Some(node) = &node {
            if let Ok(Ok(found)) = tokio::time::timeout(FIRST_TEST_LIMIT, facts_before(cx, node, turn)).await
            {
                facts = found;
            }
            pod::remove(cx, &node.name).await;
        }
        self.report(Tested { node: name.to_string(), before: Some(facts), ..Tested::default() });
    }

    fn may_have_pods(&self) -> bool {
        self.may_have_pods.load(Ordering::Relaxed)
    }

    async fn remove_pods(&self, session: &Session) {
        pod::remove_all(session).await;
    }
}

/// Returns the facts of a node before its first change. A node that is not Ready has none.
async fn facts_before(cx: &Context, node: &Node, turn: &Turn) -> Result<Facts> {
    let live = api::live_node(&api::client(&cx.ports)?, &node.name).await?;
    if !live.is_ready() {
        return Ok(Facts::new());
    }

    let repositories =
        if turn.may_restart_runtime { registries::of_pods(cx, node).await? } else { Vec::new() };
    let mut look = look::at(cx, node, &Facts::new(), &repositories).await?;
    // A test that has failed by chance would be missing from the comparison.
    if look.failed_tests().next().is_some() {
        look = look::at(cx, node, &Facts::new(), &repositories).await?;
    }

    // An earlier run may have broken the node, so another node shows later whether these tests should pass.
    let is_of_earlier_run = live.is_unschedulable && live.cordoned_by.is_some_and(|run| run != cx.run_id);
    if is_of_earlier_run && let Some(tests) = look.facts.get_mut(TEST) {
        tests.retain(|_, result| result != FAILED);
    }
    Ok(look.facts)
}

/// Returns up to `most` other nodes for a test of this node. Nodes with its role come first, because a firewall can separate the roles.
fn other_nodes<'c>(cx: &'c Context, node: &Node, most: usize) -> Vec<&'c Node> {
    let nodes = &cx.inventory.nodes;
    let notes = Tester::of(cx).map(Tester::notes);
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
