//! Plans random extensions with the shipped upgrades. Each is refused, or each of its lines changes the plan. In a run of an
//! accepted one, each attached step runs once for each point that has work, also after a failure and the next commands.
//!
//! `KUP_SEEDS` sets the number of extensions, `KUP_FIRST_SEED` the first one, and `KUP_SEED` selects a single one and prints its
//! events.

mod cluster;
mod generator;
mod story;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;

use dsl::program::{Program, VerbKind};
use dsl::value::Value;
use engine::event::{Event, Outcome};
use engine::inventory::Inventory;
use engine::params::{self, GivenValue};
use engine::plan::{self, Gate, Plan, StepId};
use engine::scheduler::Input;
use sim::random::Random;

use self::cluster::Cluster;
use self::generator::{Block, UPGRADES, Upgrade, name_of, pick};
use self::story::{Story, points};
use crate::support::{side_by_side, tier};

/// The number of extensions in the full check.
const SEEDS: u64 = 2000;

const WORKERS: [&str; 7] = ["api1", "cache1", "cache2", "cache3", "gpu1", "web1", "web2"];

/// An extension with its playbook and its settings.
struct Trial<'u> {
    upgrade: &'u Upgrade,
    blocks: Vec<Block>,
    given: Vec<(&'static str, &'static str)>,
    program: Program,
    values: Vec<Value>,
    mistakes: Vec<String>,
    /// The cases that the trial has covered.
    seen: Vec<String>,
    is_loud: bool,
}

impl<'u> Trial<'u> {
    fn new(upgrades: &'u [Upgrade], random: &mut Random, is_loud: bool) -> Trial<'u> {
        let upgrade = &upgrades[random.below(upgrades.len() as u64) as usize];
        let mut given = vec![("target", upgrade.target), ("batch", pick(random, &["4", "[1, 5]", "[1, 1]"]))];
        for setting in [("window", "Fri 01:00-05:00 UTC"), ("canary_question", "Is the shop well?")] {
            if random.below(3) == 0 {
                given.push(setting);
            }
        }

        let program = upgrade.program.clone();
        let texts = given.iter().map(|(name, value)| (name.to_string(), GivenValue::set(*value))).collect();
        let values = params::resolve(&program, &texts, &*upgrade.inventory).unwrap();
        let blocks = generator::extension(random);
        Trial { upgrade, blocks, given, program, values, mistakes: Vec::new(), seen: Vec::new(), is_loud }
    }

    fn text(&self) -> String {
        let given: Vec<String> =
            self.given.iter().map(|(name, value)| format!(" --set {name}={value:?}")).collect();
        let blocks: Vec<String> = self.blocks.iter().map(Block::text).collect();
        format!("std/{}{}\n{}", self.upgrade.name, given.concat(), blocks.concat())
    }

    /// Expands the playbook with some blocks. Returns `None` if one of them is an error.
    fn build(&mut self, blocks: &[Block], inventory: &Inventory) -> Option<Plan> {
        self.program.attachments = self.upgrade.attachments(blocks)?;
        plan::build(&self.program, inventory, &self.values).ok()
    }

    /// Returns the plan of the extension, or `None` if kup refuses it.
    fn accepted(&mut self, inventory: &Inventory) -> Option<Plan> {
        let plan = self.build(&self.blocks.clone(), inventory)?;
        let errors = plan::unmatched_attachments(&self.program, inventory, &self.values, &plan);
        for error in errors.iter().filter(|error| error.span.is_none() || error.hints.is_empty()) {
            self.mistakes.push(format!("`{}` has no place or no hint", error.message));
        }
        errors.is_empty().then_some(plan)
    }

    fn judge(&mut self, random: &mut Random) {
        let upgrade = self.upgrade;
        let Some(plan) = self.accepted(&upgrade.inventory) else { return self.seen.push("refused".into()) };
        self.seen.push("accepted".into());
        self.remove_each_line(&plan);
        self.run(plan, random);
    }

    /// Checks that the plan changes without a line, and does so for each node of its block.
    fn remove_each_line(&mut self, plan: &Plan) {
        let upgrade = self.upgrade;
        let all = self.blocks.clone();
        for (index, block) in all.iter().enumerate() {
            for (is_after, is_there) in [(false, block.has_before), (true, block.has_after)] {
                let has_steps =
                    plan.attached.iter().any(|side| (side.attachment, side.is_after) == (index, is_after));
                if is_there && !has_steps {
                    self.mistakes.push(format!("block {} has added no steps", index + 1));
                }
            }

            for line in &block.lines {
                self.seen.push(name_of(line).to_string());
                let others =
                    || all.iter().flat_map(|other| &other.lines).filter(|other| !std::ptr::eq(*other, line));
                // Such a line can repeat the value that its steps have anyway.
                if line == "window none" || others().any(|other| other == line) {
                    continue;
                }
                // The plan reports a line that a later one overrides everywhere.
                let says = format!("{} is overridden by", line.trim_start_matches("set "));
                if plan.attachments[index].replaced.iter().any(|sentence| sentence.starts_with(&says)) {
                    continue;
                }

                let mut blocks = all.clone();
                blocks[index].lines.retain(|other| other != line);
                let Some(without) = self.build(&blocks, &upgrade.inventory) else { continue };
                let changed = changed_nodes(plan, &without);
                let is_rival = |other: &String| name_of(other) == name_of(line) && name_of(line) != "approve";
                let mut nodes =
                    BTreeSet::from_iter(points(plan, block).into_iter().filter_map(|point| point.node));
                // Control plane nodes go one at a time, so they meet every limit already.
                if name_of(line) == "batch" && !nodes.is_empty() {
                    nodes.retain(|node| !upgrade.inventory.nodes[node].control_plane);
                    if nodes.is_empty() {
                        continue;
                    }
                }
                // For a single node, one batch size is as good as another.
                let is_equivalent = name_of(line) == "batch" && nodes.len() == 1 && others().any(is_rival);
                if changed.is_empty() && plan::digest(plan) == plan::digest(&without) && !is_equivalent {
                    self.mistakes.push(format!("`{line}` does not change the plan"));
                }

                // A later line can replace this one for some nodes. A fixed `timeout` replaces a setting.
                for node in nodes {
                    if !changed.contains(&node) && !others().any(is_rival) {
                        self.mistakes.push(format!("`{line}` changes nothing for {node}"));
                    }
                }
            }
        }
    }

    /// Runs the plan. After a failure, the user resumes the run, or leaves the node out and finishes it with a second run.
    fn run(&mut self, plan: Plan, random: &mut Random) {
        let mut cluster = Cluster::default();
        if random.below(3) == 0 {
            cluster.upgraded.insert(pick(random, &WORKERS).to_string());
        }
        let has_updates = |node: &&str| !cluster.upgraded.contains(*node) && random.below(2) == 0;
        cluster.with_updates = WORKERS.into_iter().filter(has_updates).map(String::from).collect();
        let plan = cluster.expect_work(plan);
        for violation in engine::law::violations(&plan, &self.upgrade.inventory) {
            self.mistakes.push(format!("the plan breaks a law: {}", violation.text));
        }

        let failing = failing_step(&plan, random);
        cluster.fails = failing.map(|id| plan.step(id).key.clone());
        let worker =
            failing.and_then(|id| plan.lane_node(plan.step(id).scope)).filter(|node| WORKERS.contains(node));
        let mut excluded = None;
        let mut events = Vec::new();
        let mut outcome = cluster.run(&plan, &mut events, None, random);
        if outcome == Some(Outcome::Paused) && failing.is_some() && cluster.fails.is_none() {
            excluded = worker.filter(|_| random.below(2) == 0);
            let decision = excluded.map(|node| Input::ExcludeNode {
                node: node.into(),
                by: "ann".into(),
                why: String::new(),
            });
            self.seen.push(if excluded.is_some() { "left out" } else { "resumed" }.into());
            outcome = cluster.run(&plan, &mut events, decision, random);
        }
        self.read(&plan, &events, outcome, None);

        if let Some(node) = excluded {
            self.finish(node, &Story::new(&plan, &events), &mut cluster, random);
        }
        self.mistakes.extend(cluster.records.iter().map(|record| format!("the record of {record} is left")));
        self.mistakes.extend(
            cluster.held_back.iter().map(|node| format!("{node} waited for the window of another node")),
        );
    }

    /// Runs the playbook with `--only` for a node that the first run has left out.
    fn finish(&mut self, node: &str, first: &Story<'_>, cluster: &mut Cluster, random: &mut Random) {
        let inventory =
            Inventory { only: vec![node.to_string()], ..Inventory::clone(&self.upgrade.inventory) };
        let Some(plan) = self.accepted(&inventory) else {
            return self.mistakes.push(format!("kup refuses to finish the job with `--only {node}`"));
        };
        let plan = cluster.expect_work(plan);
        let mut events = Vec::new();
        let outcome = cluster.run(&plan, &mut events, None, random);
        self.read(&plan, &events, outcome, Some(node));

        let second = Story::new(&plan, &events);
        for (index, _) in self.blocks.iter().enumerate().filter(|(_, block)| block.is_pair()) {
            if first.runs(index, false, Some(node)).len() > first.runs(index, true, Some(node)).len() {
                self.seen.push("unfinished".into());
                if second.runs(index, true, Some(node)).is_empty() {
                    self.mistakes.push(format!("the after of block {} never ran for {node}", index + 1));
                }
            }
        }
    }

    /// Checks the journal of a run.
    fn read(&mut self, plan: &Plan, events: &[Event], outcome: Option<Outcome>, owed: Option<&str>) {
        if self.is_loud {
            for (id, step) in plan.ids().zip(&plan.steps) {
                println!("{id:?} {} {:?} maybe={}", step.key, step.work, step.maybe);
            }
            events.iter().for_each(|event| println!("{event:?}"));
        }
        if outcome != Some(Outcome::Done) {
            return self
                .mistakes
                .push(format!("the run ends with {:?}", &events[events.len().saturating_sub(2)..]));
        }

        let story = Story::new(plan, events);
        for (index, block) in self.blocks.iter().enumerate() {
            self.mistakes.extend(story.mistakes_of_steps(index, block, owed));

            let is_replaced = self.blocks[index + 1..]
                .iter()
                .flat_map(|later| &later.lines)
                .any(|line| name_of(line) == "batch");
            let batch =
                block.lines.iter().find_map(|line| line.strip_prefix("set batch=")?.parse::<usize>().ok());
            if block.point == "outage"
                && !is_replaced
                && batch.is_some_and(|batch| story.most_at_once(block) > batch)
            {
                self.mistakes.push(format!("the nodes of block {} exceed its batch", index + 1));
            }
        }
    }
}

/// Chooses a step that fails: an attached one, a change of a worker, or none.
fn failing_step(plan: &Plan, random: &mut Random) -> Option<StepId> {
    let kind = random.below(3);
    let can_fail = |id: &StepId| {
        let step = plan.step(*id);
        let is_on_worker = plan.lane_node(step.scope).is_some_and(|node| WORKERS.contains(&node));
        match kind {
            0 => step.work.is_wanted() && matches!(step.kind, VerbKind::Command | VerbKind::Query),
            1 => step.changes() && is_on_worker && !step.only_downloads() && !plan.is_attached(*id),
            _ => false,
        }
    };
    let steps: Vec<StepId> = plan.ids().filter(can_fail).collect();
    (!steps.is_empty()).then(|| pick(random, &steps))
}

/// Returns the nodes for which two plans differ in a step, a gate, a batch or a setting for workloads.
fn changed_nodes(a: &Plan, b: &Plan) -> BTreeSet<String> {
    fn gates(plan: &Plan, id: StepId) -> (Vec<&String>, Option<&String>) {
        let around = plan.around(plan.step(id).scope).map(Gate::Scope);
        let questions = around.chain([Gate::Step(id)]).filter_map(|gate| plan.approvals.get(&gate));
        (questions.collect(), plan.window_at(Gate::Step(id)))
    }
    fn batches(plan: &Plan, id: StepId) -> Vec<&Vec<usize>> {
        let Some(lane) = plan.lane_of(plan.step(id).scope) else { return Vec::new() };
        let groups = &plan.lanes(plan.each_of(lane).unwrap()).unwrap().pools.groups;
        groups.iter().filter(|group| group.lanes.contains(&lane)).map(|group| &group.batches).collect()
    }

    let mut changed = BTreeSet::new();
    for id in a.ids() {
        let Some(node) = a.subject(id) else { continue };
        let settings = [a, b].map(|plan| plan.workloads.of_nodes.get(node));
        if a.steps.len() != b.steps.len()
            || a.step(id) != b.step(id)
            || gates(a, id) != gates(b, id)
            || batches(a, id) != batches(b, id)
            || settings[0] != settings[1]
        {
            changed.insert(node.to_string());
        }
    }
    changed
}

#[test]
fn each_line_of_a_random_extension_has_its_effect() {
    let seeds = tier::seeds(SEEDS);
    let upgrades = UPGRADES.map(Upgrade::new);
    let seen = Mutex::new(BTreeMap::<String, usize>::new());
    let wrong = side_by_side(&seeds, |seed| {
        let mut random = Random::new(*seed);
        let mut trial = Trial::new(&upgrades, &mut random, seeds.len() == 1);
        if catch_unwind(AssertUnwindSafe(|| trial.judge(&mut random))).is_err() {
            trial.mistakes.push("a panic".to_string());
        }

        for kind in std::mem::take(&mut trial.seen) {
            *seen.lock().unwrap().entry(kind).or_default() += 1;
        }
        if trial.mistakes.is_empty() {
            return Vec::new();
        }
        println!("KUP_SEED={seed}: {}", trial.mistakes[0]);
        vec![format!("KUP_SEED={seed}: {:#?}\n{}", trial.mistakes, trial.text())]
    });

    let seen = seen.into_inner().unwrap();
    println!("{} seeds: {seen:?}", seeds.len());
    let first = wrong[..wrong.len().min(20)].join("\n");
    assert!(wrong.is_empty(), "{} of {} seeds:\n{first}", wrong.len(), seeds.len());
    if seeds.len() as u64 >= SEEDS {
        assert!(seen["accepted"] > seeds.len() / 4, "{seen:?}");
        for kind in ["refused", "resumed", "left out", "unfinished", "batch", "window", "approve", "health"] {
            assert!(seen.contains_key(kind), "no extension has covered `{kind}`: {seen:?}");
        }
    }
}
