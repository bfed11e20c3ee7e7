//! Compares the laws with the enumeration of all schedules, for random plans of up to 12 steps. `KUP_SEEDS` sets the
//! number of plans, and `KUP_SEED` selects a single one.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::thread::{self, available_parallelism};

use dsl::program::{self, Binding, Block, BuiltInNodeSet, Claim, Effect, ExprKind, Program, Stmt, VerbKind};
use dsl::value::{Type, Value, Version};
use petgraph::Direction;
use petgraph::algo::toposort;

use super::*;
use crate::plan::tests::dice::Dice;
use crate::plan::tests::*;
use crate::plan::{Branch, ExpectedWork, ScopeId, ScopeKind, Vertex};

/// The tasks that [`random_program`] adds to the verbs for tests.
const REBOOT: u32 = 13;
const CONTROLLERS: u32 = 14;

/// The largest number of steps of a plan.
const MOST_STEPS: usize = 12;

/// Writes random blocks. Each step has its own line.
struct Writer<'d> {
    dice: &'d mut Dice,
    nodes: Vec<(String, bool)>,
    lines: u32,
}

impl Writer<'_> {
    fn step(&mut self, node: program::Expr, is_control_plane: bool) -> Stmt {
        let to = lit(version(["v1.34.2", "v1.34.2", "v1.35.1"][self.dice.roll(3) as usize]));
        let (task, args) = match (self.dice.roll(9), is_control_plane) {
            (0 | 1, _) => (DRAIN, vec![node]),
            (2, _) => (UNCORDON, vec![node]),
            (3, _) => (SNAPSHOT, vec![node]),
            (4, true) => (APPLY, vec![to, node]),
            (5, true) => (CONTROLLERS, vec![to, node]),
            (6, _) => (COMMAND, vec![text("date"), node]),
            (7, _) => (REBOOT, vec![node]),
            _ => (KUBELET, vec![target(), node]),
        };
        self.lines += 1;
        Stmt::Step(program::Step { span: span(self.lines), ..said(task, args) })
    }

    /// Returns a condition with up to two parts at each level.
    fn condition(&mut self, levels: usize) -> program::Expr {
        let count = |op| binary(op, of_todo("count", Type::Number), lit(Value::Number(3)));
        match self.dice.roll(if levels > 0 { 10 } else { 6 }) {
            0..3 => of_todo("wanted", Type::Bool),
            3..5 => count(program::Op::Gt),
            5 => count(program::Op::Le),
            6 => program::Expr {
                kind: ExprKind::Not(Box::new(self.condition(levels - 1))),
                ..of_todo("wanted", Type::Bool)
            },
            7 => binary(program::Op::And, self.condition(levels - 1), self.condition(levels - 1)),
            _ => binary(program::Op::Or, self.condition(levels - 1), self.condition(levels - 1)),
        }
    }

    fn block(&mut self, depth: usize) -> Vec<Stmt> {
        let number = 1 + self.dice.roll(3);
        (0..number).map(|_| self.statement(depth)).collect()
    }

    fn statement(&mut self, depth: usize) -> Stmt {
        let kind = if depth > 2 { 0 } else { self.dice.roll(10) };
        match kind {
            0..6 => {
                let (name, is_control_plane) =
                    self.nodes[self.dice.roll(self.nodes.len() as u64) as usize].clone();
                self.step(lit(Value::Node(name)), is_control_plane)
            }
            6 => {
                let branches = [self.block(depth + 1), self.block(depth + 1)];
                Stmt::Parallel(Block(branches.map(|branch| Stmt::Sequence(Block(branch))).into()))
            }
            7 => {
                let cond = self.condition(1);
                let other = if self.dice.chance(50) { self.block(depth + 1) } else { Vec::new() };
                when(cond, self.block(depth + 1), other)
            }
            _ => {
                let is_control_plane = self.dice.chance(30);
                let number = 1 + self.dice.roll(2);
                let body = (0..number).map(|_| self.step(here(), is_control_plane)).collect();
                let nodes =
                    if is_control_plane { BuiltInNodeSet::ControlPlane } else { BuiltInNodeSet::Workers };
                let mut lanes = crate::plan::tests::each(set(nodes), body);
                lanes.batch = Some(lit(Value::Number(if self.dice.chance(50) { 1 } else { 3 })));
                lanes.canary = self.dice.chance(20).then(|| lit(Value::Number(1)));
                Stmt::Each(Box::new(lanes))
            }
        }
    }
}

/// Returns a program in which each stage begins with a result that a `when` can use.
fn random_program(dice: &mut Dice, nodes: Vec<(String, bool)>) -> Program {
    let mut writer = Writer { dice, nodes, lines: 0 };
    let stages = (0..1 + writer.dice.roll(3) as u32).map(|i| {
        let result = Some(Binding { name: "todo".into(), slot: 1, parsed_as: None, span: span(0) });
        let todo = program::Step { result, ..said(UPDATES, vec![lit(Value::Node("cp1".into()))]) };
        let body = [vec![Stmt::Step(todo)], writer.block(0)].concat();
        let after: Vec<u32> = (0..i).filter(|_| writer.dice.chance(60)).collect();
        stage(&format!("s{i}"), &after, body)
    });
    let mut program = program(stages.collect());
    let claim = |fact: &str| Claim { fact: fact.into(), of: vec![local(1)], when: None };
    let mut reboot = program.tasks[RESTART as usize].clone();
    reboot.name = "reboot".into();
    // As in the standard library. A rollback would repeat a service restart, and the enumeration has no rollbacks.
    reboot.header.kind = VerbKind::Ordinary;
    reboot.header.follows.clear();
    reboot.header.ensures = vec![Claim { of: vec![local(0)], ..claim("kubelet_restarted") }];
    let mut controllers = program.tasks[APPLY as usize].clone();
    controllers.name = "upgrade controllers".into();
    controllers.header.needs.clear();
    controllers.header.ensures = vec![claim("controllers")];
    program.tasks[APPLY as usize].header.ensures.push(claim("apiserver"));
    program.tasks.extend([reboot, controllers]);
    program
}

/// Returns a random program with its plan of at most 12 steps, and its cluster.
fn random_plan(dice: &mut Dice) -> (Program, Plan, Inventory) {
    loop {
        let mut inventory = inventory(1 + dice.roll(2) as usize, 1 + dice.roll(3) as usize);
        let kubelets = ["v1.33.4", "v1.33.4", "v1.30.4", "v1.34.2"][dice.roll(4) as usize];
        for node in inventory.nodes.values_mut() {
            node.kubelet = kubelets.parse().ok();
            node.apiserver = "v1.33.4".parse().ok().filter(|_| node.control_plane);
        }
        let nodes = inventory.nodes.values().map(|node| (node.name.clone(), node.control_plane)).collect();
        let program = random_program(dice, nodes);
        let mut plan = plan(&program, &inventory);
        if plan.steps.len() > MOST_STEPS {
            continue;
        }
        for step in &mut plan.steps {
            if dice.chance(5) {
                step.work = ExpectedWork::NotNeeded(String::new());
            }
        }
        let known = ["drained(w1)", "snapshot(cluster)"].into_iter().filter(|_| dice.chance(15));
        plan.holds = known.map(Into::into).collect();
        return (program, plan, inventory);
    }
}

/// A broken law. `drain-first`, `snapshot-first` and `one-minor-at-a-time` also have the line.
type Broken = (Law, Option<u32>);

fn broken_by(law: Law, plan: &Plan, step: usize) -> Broken {
    let has_line = matches!(law, Law::DrainFirst | Law::SnapshotFirst | Law::OneMinorAtATime);
    (law, has_line.then_some(plan.steps[step].span.start))
}

/// The largest number of nodes of a plan.
const MOST_NODES: usize = 5;

/// The minor version of a component, and the step that has brought it.
type Installed = (u8, Option<u8>);

/// The number of the kubelet that a node has before the run, in a set of kubelets.
const FIRST: usize = 15;

/// The components of one kind by node.
type Components = [Option<Installed>; MOST_NODES];

/// The state of the cluster during a schedule. Nodes and steps are bits. There are many states, so they are small.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct State {
    /// The completed steps.
    done: u16,
    has_snapshot: bool,
    drained: u8,
    /// For each node, the steps that have cordoned it.
    cordoned: [u16; MOST_NODES],
    servers: Components,
    controllers: Components,
    /// For each node, the step that has installed its kubelet.
    installed: [u16; MOST_NODES],
    /// For each node, the steps whose kubelets can run. After a crash, this is the installed one.
    running: [u16; MOST_NODES],
}

/// Returns the installed components, each with the number of its node.
fn installed(components: &Components) -> impl Iterator<Item = (usize, Installed)> + '_ {
    components.iter().enumerate().filter_map(|(node, component)| Some((node, (*component)?)))
}

/// Returns the steps that must be completed before each step, as bits.
fn predecessors(plan: &Plan) -> Vec<u16> {
    let mut graph = plan.graph.clone();
    for scope in &plan.scopes {
        let ScopeKind::Each(lanes) = &scope.kind else { continue };
        for (i, lane) in lanes.lanes.iter().enumerate() {
            // One lane runs after the other, or all canaries run before the other lanes.
            let later = match lanes.batches == [1] {
                true => i + 1,
                false if i < lanes.canary => lanes.canary,
                false => lanes.lanes.len(),
            };
            for later in &lanes.lanes[later..] {
                graph.add_edge(plan.scope(*lane).close, plan.scope(*later).open, ());
            }
        }
    }
    let mut before = vec![0; plan.steps.len()];
    let mut reached: BTreeMap<usize, u16> = BTreeMap::new();
    for vertex in toposort(&graph, None).expect("a plan has no cycle") {
        let earlier = graph.neighbors_directed(vertex, Direction::Incoming);
        let mut steps = earlier.map(|earlier| reached[&earlier.index()]).fold(0, |all, steps| all | steps);
        if let Vertex::Step(id) = graph[vertex] {
            before[id.0 as usize] = steps;
            steps |= 1 << id.0;
        }
        reached.insert(vertex.index(), steps);
    }
    before
}

/// Returns the state before the run.
fn start(plan: &Plan, inventory: &Inventory) -> State {
    let holds = |fact: &str| plan.holds.iter().any(|held| *held == fact);
    let first = |version: &Option<Version>| Some((version.as_ref().map_or(0, |v| v.minor as u8), None));
    let mut state = State { has_snapshot: holds("snapshot(cluster)"), ..State::default() };
    for (i, node) in inventory.nodes.values().enumerate() {
        state.installed[i] = 1 << FIRST;
        state.running[i] = 1 << FIRST;
        if node.control_plane {
            state.servers[i] = first(&node.apiserver);
        }
        if holds(&format!("drained({})", node.name)) {
            state.drained |= 1 << i;
        }
        let mut steps = plan.steps.iter().filter(|step| step.node.as_ref() == Some(&node.name));
        if steps.any(|step| step.action == "upgrade controllers" && step.work.is_wanted()) {
            state.controllers[i] = first(&node.apiserver);
        }
    }
    state
}

/// A step with the number of its node.
struct Action<'p> {
    verb: &'p str,
    node: usize,
    is_control_plane: bool,
    /// The minor version in its arguments.
    minor: u8,
}

impl<'p> Action<'p> {
    fn new(step: &'p Step, inventory: &Inventory) -> Action<'p> {
        let name = step.node.as_deref().expect("each step has a node");
        let (number, _, node) = inventory.nodes.get_full(name).expect("the cluster has the node");
        let minor = step.args.values().find_map(|value| match value {
            Value::Version(version) => Some(version.minor as u8),
            _ => None,
        });
        let is_control_plane = node.control_plane;
        Action { verb: &step.action, node: number, is_control_plane, minor: minor.unwrap_or(0) }
    }
}

/// Returns the result that a condition without parts compares, for example the `count` of the first step.
fn result_of(cond: &program::Expr) -> String {
    match &cond.kind {
        ExprKind::Binary(_, a, _) => result_of(a),
        kind => format!("{kind:?}"),
    }
}

/// Collects the results that a condition depends on.
fn collect_results(cond: &program::Expr, into: &mut Vec<String>) {
    match &cond.kind {
        ExprKind::Not(inner) => collect_results(inner, into),
        ExprKind::Binary(program::Op::And | program::Op::Or, a, b) => {
            collect_results(a, into);
            collect_results(b, into);
        }
        _ => {
            let result = result_of(cond);
            if !into.contains(&result) {
                into.push(result);
            }
        }
    }
}

/// Returns the value of a condition. `is_true` returns whether a step wants something, or finds more than three updates.
fn holds(cond: &program::Expr, is_true: &dyn Fn(&str) -> bool) -> bool {
    match &cond.kind {
        ExprKind::Not(inner) => !holds(inner, is_true),
        ExprKind::Binary(program::Op::And, a, b) => holds(a, is_true) && holds(b, is_true),
        ExprKind::Binary(program::Op::Or, a, b) => holds(a, is_true) || holds(b, is_true),
        ExprKind::Binary(program::Op::Le, ..) => !is_true(&result_of(cond)),
        _ => is_true(&result_of(cond)),
    }
}

/// An `each`. Its steps are bits.
struct Loop {
    steps: u16,
    /// The steps of other loops that can run at the same time.
    beside: u16,
    batch: usize,
}

/// Tries all schedules of a plan.
struct Enumeration<'p> {
    plan: &'p Plan,
    actions: Vec<Action<'p>>,
    /// The steps that must be completed before each step, as bits.
    before: Vec<u16>,
    /// The steps that take their node out of service, as bits.
    outages: u16,
    loops: Vec<Loop>,
    /// The minor versions of the kubelets before the run, by node.
    first_kubelets: Vec<u8>,
    /// The steps outside of all loops, as bits.
    outside: u16,
    /// The state before the run.
    start: State,
    broken: BTreeSet<Broken>,
    /// The lines that make an API server too new for another one.
    gaps: BTreeSet<u32>,
}

impl<'p> Enumeration<'p> {
    fn new(plan: &'p Plan, inventory: &Inventory) -> Enumeration<'p> {
        let before = predecessors(plan);
        let start = start(plan, inventory);
        let actions: Vec<Action<'p>> = plan.steps.iter().map(|step| Action::new(step, inventory)).collect();
        let mut outages = 0;
        for (i, (step, action)) in plan.steps.iter().zip(&actions).enumerate() {
            let is_command = action.is_control_plane && action.verb == "run command";
            outages |= u16::from(step.effect == Effect::DisruptsNode || is_command) << i;
        }
        let steps_in = |outer: ScopeId| {
            let is_inside = |id: &StepId| plan.around(plan.step(*id).scope).any(|scope| scope == outer);
            plan.ids().filter(is_inside).fold(0_u16, |steps, id| steps | 1 << id.0)
        };
        let mut loops: Vec<Loop> = Vec::new();
        for id in plan.scope_ids() {
            if let ScopeKind::Each(lanes) = &plan.scope(id).kind {
                loops.push(Loop { steps: steps_in(id), beside: 0, batch: lanes.batches[0] });
            }
        }
        let all: Vec<u16> = loops.iter().map(|one| one.steps).collect();
        for one in &mut loops {
            let others = all.iter().filter(|steps| **steps != one.steps).fold(0, |all, steps| all | steps);
            let is_free = |step: &usize| {
                before[*step] & one.steps == 0 && bits(one.steps).all(|inner| !has(before[inner], *step))
            };
            one.beside = bits(others).filter(is_free).fold(0, |steps, step| steps | 1 << step);
        }
        let outside = !all.iter().fold(0, |all, steps| all | steps);
        let minor = |node: &Node| node.kubelet.as_ref().map_or(0, |version| version.minor as u8);
        let first_kubelets = inventory.nodes.values().map(minor).collect();
        let broken = BTreeSet::new();
        let gaps = BTreeSet::new();
        Enumeration { plan, actions, before, outages, loops, first_kubelets, outside, start, broken, gaps }
    }

    /// Returns the laws that at least one schedule breaks, whatever the conditions of the `when` blocks are.
    fn broken(mut self) -> BTreeSet<Broken> {
        let plan = self.plan;
        let mut results = Vec::new();
        let mut all = Vec::new();
        for step in &plan.steps {
            let branches: Vec<&Branch> = plan.whens(step.scope).map(|(_, branch)| branch).collect();
            branches.iter().for_each(|branch| collect_results(&branch.cond, &mut results));
            all.push(branches);
        }
        for values in 0..1_u32 << results.len() {
            let is_true = |result: &str| {
                let at = results.iter().position(|known| known == result).expect("a known result");
                values >> at & 1 == 1
            };
            let runs = |branch: &&Branch| holds(&branch.cond, &is_true) == branch.is;
            let mut works = 0;
            for (i, (step, branches)) in plan.steps.iter().zip(&all).enumerate() {
                works |= u16::from(step.work.is_wanted() && branches.iter().all(runs)) << i;
            }
            self.try_all(works);
        }
        // An API server that skips a minor version breaks only that law.
        let skips = |line: &u32| self.broken.contains(&(Law::OneMinorAtATime, Some(*line)));
        if !self.gaps.iter().all(skips) {
            self.broken.insert((Law::NoSkew, None));
        }
        self.broken
    }

    /// Tries all schedules. `works` has the steps with work, as bits.
    fn try_all(&mut self, works: u16) {
        let mut seen = HashSet::from([self.start]);
        let mut open = vec![self.start];
        while let Some(state) = open.pop() {
            let is_ready = |step: &usize| !has(state.done, *step) && self.before[*step] & !state.done == 0;
            let ready = (0..self.actions.len()).filter(is_ready).fold(0, |steps, step| steps | 1 << step);
            self.check_outages(&state, ready, works);
            for step in bits(ready) {
                let mut next = state;
                next.done |= 1 << step;
                if has(works, step) {
                    self.perform(step, &mut next);
                    self.check_versions(&next);
                }
                if seen.insert(next) {
                    open.push(next);
                }
            }
        }
    }

    fn perform(&mut self, step: usize, state: &mut State) {
        let Action { verb, node, minor, .. } = self.actions[step];
        let is_drained = state.drained >> node & 1 == 1;
        let installed = Some((minor, Some(step as u8)));
        let mut broken = None;
        match verb {
            "drain" => {
                state.drained |= 1 << node;
                state.cordoned[node] |= 1 << step;
            }
            "uncordon" => {
                state.drained &= !(1 << node);
                state.cordoned[node] = 0;
            }
            "etcd snapshot" => state.has_snapshot = true,
            "reboot" => {
                broken = (!is_drained).then_some(Law::DrainFirst);
                state.running[node] = state.installed[node];
            }
            "run command" => state.running[node] = state.installed[node],
            "install kubelet" => {
                broken = (self.first_kubelets[node] != minor && !is_drained).then_some(Law::DrainFirst);
                state.installed[node] = 1 << step;
                state.running[node] |= 1 << step;
            }
            "kubeadm upgrade apply" => {
                if state.servers[node].is_some_and(|(before, _)| before.abs_diff(minor) > 1) {
                    self.broken.insert(broken_by(Law::OneMinorAtATime, self.plan, step));
                }
                broken = (!state.has_snapshot).then_some(Law::SnapshotFirst);
                state.servers[node] = installed;
            }
            "upgrade controllers" => state.controllers[node] = installed,
            _ => {}
        }
        self.broken.extend(broken.map(|law| broken_by(law, self.plan, step)));
    }

    /// Returns the minor versions of the kubelets that can run on a node, and whether the run has installed them.
    fn kubelets(&self, state: &State, node: usize) -> Vec<(u8, bool)> {
        let first = has(state.running[node], FIRST).then(|| (self.first_kubelets[node], false));
        let new = bits(state.running[node]).map(|step| (self.actions[step].minor, true));
        first.into_iter().chain(new).collect()
    }

    fn check_versions(&mut self, state: &State) {
        let kubelet_skew = |own: u8, server: u8| match own > server {
            true => own - server,
            false => (server - own).saturating_sub(3),
        };
        for (server, (version, by)) in installed(&state.servers) {
            let first = self.start.servers[server].map_or(0, |(minor, _)| minor);
            for (node, first_kubelet) in self.first_kubelets.iter().enumerate() {
                let is_control_plane = state.servers[node].is_some();
                let accepted = kubelet_skew(*first_kubelet, first);
                for (own, is_new) in self.kubelets(state, node) {
                    if (is_control_plane && node != server) || kubelet_skew(own, version) <= accepted {
                        continue;
                    }
                    let is_upgrade = own > version && !is_control_plane && is_new;
                    let law = if is_upgrade { Law::ControlPlaneFirst } else { Law::NoSkew };
                    self.broken.insert((law, None));
                }
            }
            if installed(&state.controllers).any(|(_, (own, _))| own > version || own + 1 < version) {
                self.broken.insert((Law::NoSkew, None));
            }
            let older = installed(&state.servers).filter(|(_, (older, _))| older + 1 < version);
            for (_, (_, older_by)) in older {
                let step = by.or(older_by).expect("a step has changed one of them");
                self.gaps.insert(self.plan.steps[usize::from(step)].span.start);
            }
        }
    }

    /// Checks the nodes that are out of service if all ready steps run at the same time.
    fn check_outages(&mut self, state: &State, ready: u16, works: u16) {
        let takes_out = works & self.outages;
        // For each node, the steps that keep it out of service.
        let mut out = state.cordoned;
        for step in bits(ready & takes_out) {
            out[self.actions[step].node] |= 1 << step;
        }
        if installed(&state.servers).filter(|(node, _)| out[*node] != 0).count() > 1 {
            self.broken.insert((Law::OneControlPlaneAtATime, None));
        }
        for Loop { steps, beside, batch } in &self.loops {
            let mut workers = [false; MOST_NODES];
            for step in bits(steps & takes_out) {
                let Action { node, is_control_plane, .. } = self.actions[step];
                workers[node] = !is_control_plane;
            }
            // The steps of this loop count, and those of other loops that can run at the same time.
            let counts = |node: &usize| workers[*node] && out[*node] & (steps | beside) != 0;
            if (0..MOST_NODES).filter(counts).count() > *batch {
                self.broken.insert((Law::Budget, None));
            }
        }
        // Outside of a loop, steps can take one worker out of service at a time.
        let counts = |node: &usize| state.servers[*node].is_none() && out[*node] & self.outside != 0;
        if (0..MOST_NODES).filter(counts).count() > 1 {
            self.broken.insert((Law::Budget, None));
        }
    }
}

/// Returns whether a set of steps contains a step.
fn has(steps: u16, step: usize) -> bool {
    steps >> step & 1 == 1
}

/// Returns the steps of a set.
fn bits(steps: u16) -> impl Iterator<Item = usize> {
    (0..MOST_STEPS).filter(move |step| has(steps, *step))
}

/// Checks that the laws find in a random plan what one of its schedules breaks, and that `kup check` does not skip its program.
fn test(seed: u64) {
    let (program, plan, inventory) = random_plan(&mut Dice(seed));
    let found = violations(&plan, &inventory);
    assert!(found.is_empty() || applies_to(&program), "KUP_SEED={seed}: `applies_to` is wrong: {found:#?}");
    let found: BTreeSet<Broken> =
        found.iter().map(|found| broken_by(found.law, &plan, found.step.0 as usize)).collect();
    let expected = Enumeration::new(&plan, &inventory).broken();
    assert_eq!(found, expected, "KUP_SEED={seed}\n{}", crate::plan::show(&plan, &inventory));
}

#[test]
fn random_plans_break_the_laws_that_one_of_their_schedules_breaks() {
    let number = |name: &str| std::env::var(name).ok().map(|n| n.parse::<u64>().expect("a number"));
    if let Some(seed) = number("KUP_SEED") {
        return test(seed);
    }
    let seeds = number("KUP_SEEDS").unwrap_or(if testing::tier::is_quick() { 200 } else { 2_000 });
    let threads = available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        for first in 0..threads as u64 {
            scope.spawn(move || (first..seeds).step_by(threads).for_each(test));
        }
    });
}
