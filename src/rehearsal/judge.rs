//! Rehearses a plan once, without faults, before kup calls it ready. This finds what the laws cannot see in the plan, mostly the
//! effects of the user's own commands. A broken law refuses the plan. A rehearsal that stops is only a note, because the
//! simulator does not know everything.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use dsl::program::Program;
use dsl::value::Value;
use engine::law::Violation;
use engine::plan::{self, Gate, Plan, Step, Undo};
use sim::world::lock;
use sim::{Cluster, Shape};

use super::model::Model;
use super::witness::{Witness, is_own};
use super::{Build, End, Reason, obstacle, shortened};
use crate::plan::planning::Planned;

/// kup does not rehearse more steps, so that a plan stays fast.
const MAX_STEPS: usize = 2000;

/// How many unknown commands and leftovers a plan names.
const SHOWN: usize = 6;

/// The results of the rehearsal of a plan, besides broken laws.
#[derive(Debug, Default)]
pub struct Rehearsed {
    /// The parts of the plan that the rehearsal has left out.
    pub notes: Vec<String>,
    /// The dangers that break no law.
    pub warnings: Vec<String>,
}

/// Rehearses a plan that nothing else refuses, and adds the laws that it breaks. `given` is the shape of a simulated cluster.
pub(crate) fn judge(planned: &mut Planned, program: &Program, given: Option<&Shape>) {
    let Planned { plan, session, .. } = &*planned;
    let changes_cluster = plan.steps.iter().any(|step| step.changes() && step.touches_cluster());
    if !changes_cluster || obstacle(planned).is_some() {
        return;
    }
    let start = Instant::now();
    let has_cluster = !session.inventory.cluster.is_empty();
    planned.rehearsed.warnings = restarts_at_once(plan);
    // The laws are about clusters.
    if !has_cluster {
        return;
    }
    // The simulation needs its own runtime, and a bug in it must not end the plan.
    let judged = thread::scope(|scope| scope.spawn(|| rehearse(planned, program, given)).join());
    tracing::debug!("the rehearsal of the plan took {:?}", start.elapsed());
    match judged.unwrap_or_else(|_| Err("the simulator crashed; its message is above".to_string())) {
        Ok((violations, Rehearsed { notes, warnings })) => {
            planned.violations.extend(violations);
            planned.rehearsed.notes = notes;
            planned.rehearsed.warnings.extend(warnings);
        }
        Err(why) => planned.rehearsed.notes.push(format!("kup has not rehearsed this plan: {why}")),
    }
}

/// Returns a warning for each command of the user that restarts or stops something on several nodes at once, without a drain.
/// The simulator does not know whether these nodes are the replicas of one service.
fn restarts_at_once(plan: &Plan) -> Vec<String> {
    let restarts = |step: &&Step| {
        let Some(Value::Text(line)) = step.args.get("line") else { return false };
        step.changes()
            && step.touches_cluster()
            && line.split_whitespace().any(|word| ["restart", "stop"].contains(&word))
    };
    let mut lines = HashSet::new();
    let warning = |step: &Step| {
        let lane = plan.lane_of(step.scope)?;
        let each = plan.lanes(plan.each_of(lane)?)?;
        let (most, all) = (each.batches.iter().copied().max()?.min(each.lanes.len()), each.lanes.len());
        let is_drained = || plan.ensures(&format!("drained({})", step.node.as_deref().unwrap_or_default()));
        (most > 1 && !is_drained()).then(|| {
            format!(
                "`{}` runs on {most} of {all} nodes at the same time. If they have the replicas of one service, it can be \
                 down: use `batch=1`, and `wait until` it works again",
                step.text
            )
        })
    };
    let steps = plan.steps.iter().filter(restarts).filter(|step| lines.insert(step.span));
    shortened(steps.filter_map(warning), SHOWN)
}

fn rehearse(
    planned: &Planned,
    program: &Program,
    given: Option<&Shape>,
) -> Result<(Vec<Violation>, Rehearsed), String> {
    let model = Model::of(&planned.plan, &planned.session, given)?;
    let steps = || planned.plan.steps.iter().filter(|step| model.has(step));
    if steps().count() > MAX_STEPS {
        return Err(format!(
            "it has more than {MAX_STEPS} different steps; `kup rehearse` has no such limit"
        ));
    }
    let actions = crate::library::actions();
    let has_commands = steps().any(|step| step.changes() && is_own(&actions, &step.action));
    let has_undo_commands =
        steps().flat_map(|step| step.undo.steps()).any(|undo| is_own(&actions, &undo.action));
    let (mut violations, mut rehearsed) =
        (Vec::new(), Rehearsed { notes: model.notes(), warnings: Vec::new() });
    // The laws judge the undo of kup's own verbs in the plan already.
    for rolls_back in [false, true].into_iter().take(1 + usize::from(has_undo_commands)) {
        sim::runtime_without_io().block_on(async {
            let (cluster, session, mut plan) = model.start(program).await?;
            let approvals = plan.approvals.keys().copied().collect();
            if rolls_back {
                pause_at_end_of_way_back(&mut plan);
            }
            let plan = Arc::new(plan);
            let mut witness = Witness::start(&cluster, &plan, &[]);
            witness.unknown_laws.extend(model.unknown_laws());
            let build = Build { actions: actions.clone(), rolls_back, ..Build::default() };
            let (end, Reason { text, node, .. }, _) = build.run(&mut witness, session, 0, approvals).await;
            violations = in_real_plan(witness.violations(), &plan, &planned.plan);
            if rolls_back {
                return Ok(());
            }
            let unknown = lock(&cluster.world).unknown_commands.clone();
            if has_commands && !unknown.is_empty() {
                let names = shortened(unknown, SHOWN).join(", ");
                let note = format!("the rehearsal does not know what these commands change: {names}");
                rehearsed.notes.push(note);
            }
            match end {
                _ if !violations.is_empty() => {}
                End::Finished => {
                    let leftovers = stopped_nodes(&cluster).into_iter().chain(witness.leftovers());
                    let warnings = leftovers.map(|text| format!("at the end of the rehearsal: {text}"));
                    rehearsed.warnings = shortened(warnings, SHOWN);
                }
                _ if has_commands => {
                    let place = if node.is_empty() { String::new() } else { format!(" on {node}") };
                    let note = format!("the rehearsal stopped{place}, so it has not judged the rest: {text}");
                    rehearsed.notes.push(note);
                }
                _ => {}
            }
            Ok::<(), String>(())
        })?;
        if !violations.is_empty() {
            break;
        }
    }
    Ok((violations, rehearsed))
}

/// Returns a sentence for each node of a cluster whose kubelet does not run.
fn stopped_nodes(cluster: &Cluster) -> Vec<String> {
    let world = lock(&cluster.world);
    let nodes = world.nodes.values().filter(|node| world.store.get("nodes", "", &node.name).is_some());
    let stopped = nodes.filter(|node| !node.kubelet_active);
    stopped.map(|node| format!("the kubelet of {} does not run", node.name)).collect()
}

/// Lets the run wait before each step without an undo, because no rollback is possible after it.
fn pause_at_end_of_way_back(plan: &mut Plan) {
    let is_excused = |step: &Step| step.allow.iter().any(|(law, _)| law == "undo-or-say-so");
    for (id, step) in plan.ids().zip(&plan.steps) {
        if step.changes() && matches!(step.undo, Undo::OneWay(_)) && !is_excused(step) {
            plan.approvals.insert(Gate::Step(id), String::new());
        }
    }
}

/// Lets the broken laws of a rehearsal name the steps of the real plan.
fn in_real_plan(mut violations: Vec<Violation>, rehearsed: &Plan, real: &Plan) -> Vec<Violation> {
    if violations.is_empty() {
        return violations;
    }
    let ids: HashMap<&str, _> = real.ids().map(|id| (real.step(id).key.as_str(), id)).collect();
    for violation in &mut violations {
        let Step { key, span, .. } = rehearsed.step(violation.step);
        let same_line = || real.ids().find(|id| real.step(*id).span == *span);
        violation.step = ids.get(key.as_str()).copied().or_else(same_line).unwrap_or(plan::StepId(0));
    }
    violations
}
