//! The way back from each phase of a run, and from its snapshot of etcd, with complete commands.

use std::path::{Path, PathBuf};

use dsl::value::{Value, Version};
use engine::claim::Name;
use engine::law::Law;
use engine::params::Origin;
use engine::plan::{self, Plan, Step, StepId, Undo};
use indexmap::{IndexMap, IndexSet};

use crate::environment::Environment;
use crate::environment::simulation::Simulation;
use crate::files::paths::{normalized, short};
use crate::library::shipped;
use crate::options::sim::OF_RUN;
use crate::options::{GlobalOptions, RunOptions};
use crate::plan::estimate::about;
use crate::plan::planning::Planned;
use crate::playbook::compile;
use crate::wording::count;

/// Stands for the ID of the run, which does not exist yet.
pub const RUN: &str = "RUN";

const CLUSTER_BACK: &str = "std/rollback-control-plane";
const WORKERS_BACK: &str = "std/rollback-worker";

/// The settings that would delay a way back, or that belong to the upgrade.
const NOT_PASSED_ON: [&str; 5] = ["window", "soak", "canary_question", "failures", "target"];

/// A phase of a run with its own way back.
pub struct Phase {
    /// When it applies, as the beginning of a sentence.
    pub when: String,
    /// The command that goes back, if there is one.
    pub command: Option<String>,
    /// Whether the command starts a new run.
    pub is_new_run: bool,
    /// How long the command takes.
    pub takes: String,
    /// The things that the command cannot restore, or why there is no command. Empty if it restores everything.
    pub loses: String,
}

/// The snapshot that a run saves first.
pub struct Backup {
    /// Its file. That of a real cluster has [`RUN`] in its name.
    pub file: String,
    /// The command that restores it, if kup can do so.
    pub restore: Option<String>,
}

/// Writes the commands that follow the run of a plan, for the same cluster and with the same settings.
pub struct Afterwards<'a> {
    /// The plan.
    pub planned: &'a Planned,
    /// The options of its run.
    pub args: &'a RunOptions,
    /// The cluster.
    pub environment: &'a Environment,
    /// The options that reach the cluster.
    pub global: &'a GlobalOptions,
}

impl Afterwards<'_> {
    /// Returns the phases of the run, in their order.
    pub fn phases(&self) -> Vec<Phase> {
        let Planned { plan, times, .. } = self.planned;
        let ends = plan.ends_of_way_back();
        let no_return = times.as_ref().and_then(|times| times.no_return);
        let whole = times.as_ref().map_or("unknown".to_string(), |times| times.whole.text());
        let has_windows = times.as_ref().is_some_and(|times| times.in_windows.is_some());
        let start = if has_windows { "after the window opens" } else { "after the start" };
        let at = no_return.map_or(String::new(), |at| format!(" ({} {start})", about(at)));
        let mut phases = vec![Phase {
            when: if ends.is_empty() {
                "at any time".to_string()
            } else {
                format!("until {}{at}", until(plan, &ends))
            },
            command: Some(self.global.complete("kup rollback")),
            is_new_run: false,
            takes: "about as long as the changes that it undoes".to_string(),
            loses: match plan
                .steps
                .iter()
                .filter(|step| step.changes() && step.allows(Law::UndoOrSaySo))
                .count()
            {
                0 => String::new(),
                steps => format!("it does not undo {} with `allow undo-or-say-so`", count(steps, "step")),
            },
        }];
        let hops = self.hops();
        if let Some((old, _)) = hops.last().filter(|_| self.upgrades_workers()) {
            phases.push(Phase {
                when: "later, for the workers only".to_string(),
                command: Some(self.command(WORKERS_BACK, &[format!("to={old}")])),
                is_new_run: true,
                takes: "about as long as the upgrade of these workers".to_string(),
                loses: "the control plane keeps the new version, and the pods move again".to_string(),
            });
        }
        for (old, new) in &hops {
            let from = if hops.len() > 1 { format!(" while it has {new}") } else { String::new() };
            phases.push(Phase {
                when: format!("later, for the whole cluster{from}"),
                command: Some(self.command(CLUSTER_BACK, &[format!("to={old}")])),
                is_new_run: true,
                takes: format!("up to the time of the upgrade, which is {whole}"),
                loses: format!(
                    "etcd, CoreDNS and the CNI keep their new versions, and {old} cannot read objects of APIs that only {new} has"
                ),
            });
        }
        if hops.is_empty() && !ends.is_empty() {
            let loses = plan::one_way_reasons(&ends);
            phases.push(Phase {
                when: "later".to_string(),
                command: None,
                is_new_run: false,
                takes: String::new(),
                loses,
            });
        }
        phases
    }

    /// Returns the first snapshot of the run.
    pub fn backup(&self) -> Option<Backup> {
        let Planned { plan, session, .. } = self.planned;
        let step = plan.steps.iter().find(|step| step.changes() && Name::Snapshot.is_in(&step.ensures))?;
        let folder = engine::local_path(&session.playbook_dir, step.args.get("into")?.as_text()?).ok()?;
        let run = &self.environment.simulation().map_or(RUN.to_string(), Simulation::name_of_next_run);
        let name =
            stdlib::etcd::snapshot::file_name(&session.inventory, run, step.node.as_deref()?, &step.key);
        let file = short(normalized(&folder).join(name)).display().to_string();
        let mut members = session.inventory.nodes.values().filter(|node| node.etcd);
        // An encrypted snapshot needs a key, which only the user knows.
        let is_plain = !matches!(step.args.get("encrypt_to"), Some(Value::List(keys)) if !keys.is_empty());
        let can_restore = is_plain && step.action.starts_with("etcd ") && members.all(|node| node.stacked());
        Some(Backup {
            restore: can_restore.then(|| self.command("std/etcd-restore", &[format!("from={file}")])),
            file,
        })
    }

    /// Returns the command that replaces the lost control plane node `NODE` during an upgrade. It needs two other ones.
    pub fn replacement(&self) -> Option<String> {
        let servers = self.planned.session.inventory.nodes.values().filter(|node| node.control_plane).count();
        let set = ["old=NODE", "gone=true"].map(String::from);
        (servers > 2 && !self.hops().is_empty()).then(|| self.command("std/node-replace", &set))
    }

    /// Returns the command that checks the cluster after the run, if there is a cluster.
    pub fn validation(&self) -> Option<String> {
        let Planned { plan, session, .. } = self.planned;
        let target = plan.params.get("target").filter(|target| matches!(target, Value::Version(_)));
        let set = Vec::from_iter(target.map(|target| format!("target={target}")));
        let has_control_plane = session.inventory.nodes.values().any(|node| node.apiserver.is_some());
        has_control_plane.then(|| self.command("std/validate", &set))
    }

    /// Returns the old and the new version of each upgrade of the control plane that [`CLUSTER_BACK`] can take back.
    fn hops(&self) -> Vec<(&Version, &Version)> {
        let Planned { plan, session, .. } = self.planned;
        let is_hop = |step: &&Step| {
            step.changes() && matches!(&step.undo, Undo::OneWay(why) if why.contains(CLUSTER_BACK))
        };
        let targets = plan.steps.iter().filter(is_hop).filter_map(|step| match step.args.get("to") {
            Some(Value::Version(version)) => Some(version),
            _ => None,
        });
        let first = session.inventory.nodes.values().filter_map(|node| node.apiserver.as_ref()).min();
        let mut versions: Vec<&Version> = first.into_iter().chain(targets).collect();
        versions.dedup();
        versions.windows(2).map(|pair| (pair[0], pair[1])).collect()
    }

    fn upgrades_workers(&self) -> bool {
        let Planned { plan, session, .. } = self.planned;
        let changes = plan.steps.iter().filter(|step| step.changes() && step.drains());
        let mut nodes = changes.filter_map(|step| session.inventory.nodes.get(step.node.as_deref()?));
        nodes.any(|node| node.is_worker() && !node.windows)
    }

    /// Returns the command for a shipped playbook, with those settings of the run that it has too, such as `mirror`.
    fn command(&self, playbook: &str, set: &[String]) -> String {
        let plan = &self.planned.plan;
        let default = Origin::Default.to_string();
        let shipped = shipped::find(Path::new(playbook)).and_then(Result::ok);
        let is_passed_on = |(name, _): &(&String, &Value)| {
            plan.origins.get(*name) != Some(&default)
                && !NOT_PASSED_ON.contains(&name.as_str())
                && !set.iter().any(|pair| pair.split('=').next() == Some(name))
                && shipped.as_ref().is_some_and(|shipped| compile::has_param(shipped, name))
        };
        let settings =
            plan.params.iter().filter(is_passed_on).map(|(name, value)| format!("{name}={}", written(value)));
        let options = RunOptions {
            file: Some(PathBuf::from(playbook)),
            set: set.iter().cloned().chain(settings).collect(),
            without: self.args.without.clone(),
            hosts: self.args.hosts.clone(),
            sim: self.args.sim.as_ref().map(|_| format!("{OF_RUN}{RUN}")),
            ..RunOptions::default()
        };
        options.command("run", self.global)
    }
}

/// Returns a value as `--set` reads it.
fn written(value: &Value) -> String {
    match value {
        Value::List(items) if items.len() > 1 => {
            let items: Vec<String> = items.iter().map(|item| format!("{:?}", item.to_string())).collect();
            format!("[{}]", items.join(", "))
        }
        Value::List(items) => items.first().map_or("[]".to_string(), written),
        value => value.to_string(),
    }
}

/// Describes the moment from which on `kup rollback` refuses.
fn until(plan: &Plan, ends: &[(StepId, &str)]) -> String {
    let mut actions: IndexMap<&str, IndexSet<Option<&str>>> = IndexMap::new();
    for (id, _) in ends {
        let step = plan.step(*id);
        actions.entry(&step.action).or_default().insert(step.node.as_deref());
    }
    // With `way_back`, the same verb has run before, and that step has an undo.
    let is_repeated = ends.first().is_some_and(|(id, _)| {
        let end = plan.step(*id);
        let is_same = |step: &Step| step.changes() && step.action == end.action && step.node == end.node;
        !end.is_custom() && plan.steps[..id.0 as usize].iter().any(is_same)
    });
    let again = if is_repeated { " again" } else { "" };
    let starts = |(action, nodes): (&str, IndexSet<Option<&str>>)| {
        // A step without a node can start before those on nodes.
        let nodes: Option<Vec<&str>> = nodes.into_iter().collect();
        match nodes.unwrap_or_default().as_slice() {
            [] => format!("`{action}` starts{again}"),
            [node] => format!("`{action}` starts{again} on {node}"),
            nodes => format!("`{action}` starts on the first of {}", plan::names(nodes)),
        }
    };
    actions.into_iter().map(starts).collect::<Vec<String>>().join(" or ")
}
