//! How to roll back from each phase of a run, and from its etcd snapshot, with complete commands.

use std::path::{Path, PathBuf};

use dsl::program::Program;
use dsl::value::{Value, Version};
use engine::claim::ClaimName;
use engine::excluded_nodes::NodeException;
use engine::inventory::Inventory;
use engine::law::Law;
use engine::params::ValueOrigin;
use engine::plan::{self, Plan, Step, StepId, Undo};
use engine::problem::AcceptedFinding;
use engine::scheduler::{Scheduler, StepState};
use engine::version_skew::versioned;
use indexmap::{IndexMap, IndexSet};
use stdlib::args::{EtcdSnapshotArgs, KubeadmUpgradeArgs, VerbArgs, snapshot_directory};
use stdlib::etcd::destination;
use stdlib::finding::{DATA_LOSS, REHEARSAL_FAILURE};

use crate::environment::Environment;
use crate::environment::simulation::Simulation;
use crate::files::paths::{normalized, short};
use crate::library::shipped;
use crate::options::sim::OF_RUN;
use crate::options::stored::load_run_options;
use crate::options::{GlobalOptions, RunOptions, sets};
use crate::package::Project;
use crate::plan::estimate::about;
use crate::plan::forecast::Forecast;
use crate::plan::params;
use crate::plan::review::PlanReview;
use crate::plan::{accept, values_connection};
use crate::playbook::compile;
use crate::record::root_causes::{StepRootCause, blames, is_caused_by_upgrade};
use crate::record::run_record::RunRecord;
use crate::wording::count;

/// Stands for the ID of the run, which does not exist yet.
pub const RUN: &str = "RUN";

const CLUSTER_BACK: &str = "std/rollback-control-plane";
const WORKERS_BACK: &str = "std/rollback-worker";

/// The beginning of each phase after the point of no return.
pub(crate) const LATER: &str = "later, ";

const VALIDATE: &str = "std/validate";

/// The settings that would delay a rollback, or that belong to the upgrade. Each has the value that overrides a values file.
const NOT_PASSED_ON: [(&str, Option<&str>); 7] = [
    ("window", Some("none")),
    ("first_workers", Some("[]")),
    ("soak", Some("0s")),
    ("canary_pods", Some("false")),
    ("canary_question", Some("none")),
    ("failures", Some("0")),
    ("target", None),
];

/// A phase of a run with its own way back.
pub struct RollbackPhase {
    /// When it applies, as the beginning of a sentence.
    pub when: String,
    /// The command that goes back, if there is one.
    pub command: Option<String>,
    /// The permissions of the run that the command repeats.
    pub permissions: Option<String>,
    /// Whether the command starts a new run.
    pub is_new_run: bool,
    /// How long the command takes.
    pub takes: String,
    /// The things that the command cannot restore, or why there is no command. Empty if it restores everything.
    pub loses: String,
}

impl RollbackPhase {
    /// Returns the command's label: when it applies, and what it permits.
    pub fn label(&self) -> String {
        match &self.permissions {
            Some(permissions) => format!("{}; as in the upgrade, {permissions}", self.when),
            None => self.when.clone(),
        }
    }
}

/// The snapshot that a run saves first.
pub struct FirstSnapshot {
    /// Its file. That of a real cluster has [`RUN`] in its name.
    pub file: String,
    /// The command that restores it, if kup can do so.
    pub restore: Option<String>,
}

/// Writes the commands that follow the run of a plan, for the same cluster and with the same settings.
pub struct FollowUpCommands<'a> {
    /// The plan.
    pub review: &'a PlanReview,
    /// The options of its run.
    pub args: &'a RunOptions,
    /// The cluster.
    pub environment: &'a Environment,
    /// The options that reach the cluster.
    pub global: &'a GlobalOptions,
}

impl FollowUpCommands<'_> {
    /// Returns the phases of the run, in their order.
    /// Each is a period with its own way back.
    pub fn phases(&self) -> Vec<RollbackPhase> {
        let PlanReview { plan, forecast: Forecast { times, .. }, .. } = self.review;
        let ends = plan.points_of_no_return();
        let no_return = times.as_ref().and_then(|times| times.no_return);
        let whole = times.as_ref().map_or("unknown".to_string(), |times| times.whole.text());
        let has_windows = times.as_ref().is_some_and(|times| times.in_windows.is_some());

        // Say when the point of no return comes. Only a window before it delays it, but not a later one for some workers.
        let mut before_end = plan.ids().take_while(|id| ends.first().is_none_or(|(end, _)| id <= end));
        let waits_for_window =
            has_windows && before_end.any(|id| plan.window_at(plan::Gate::Step(id)).is_some());
        let start = if waits_for_window { "after the window opens" } else { "into the run" };
        let at = no_return.map_or(String::new(), |at| format!(" ({} {start})", about(at)));

        // `kup rollback` works until the point of no return.
        let when = if ends.is_empty() {
            "at any time".to_string()
        } else {
            format!("until {}{at}", until(plan, &ends))
        };
        let without_undo = plan
            .steps
            .iter()
            .filter(|step| step.changes() && step.undo == Undo::Nothing && step.allows(Law::UndoOrSaySo));
        let loses = match without_undo.count() {
            0 => String::new(),
            steps => format!("it does not undo {} with `allow no-undo`", count(steps, "step")),
        };
        let mut phases = vec![RollbackPhase {
            when,
            command: Some(self.global.complete("kup rollback")),
            permissions: None,
            is_new_run: false,
            takes: "about as long as the changes it undoes".to_string(),
            loses,
        }];

        // After that point, only a new run can go back.
        let later = self.later_runs().rollback_options(&whole);
        let has_later = !later.is_empty();
        phases.extend(later);
        if !has_later && !ends.is_empty() {
            let loses = plan::one_way_reasons(&ends);
            phases.push(RollbackPhase {
                when: "later".to_string(),
                command: None,
                permissions: None,
                is_new_run: false,
                takes: String::new(),
                loses,
            });
        }
        phases
    }

    /// Returns the first snapshot of the run.
    pub fn backup(&self) -> Option<FirstSnapshot> {
        let PlanReview { plan, session, .. } = self.review;
        let step =
            plan.steps.iter().find(|step| step.changes() && ClaimName::Snapshot.is_in(&step.ensures))?;
        let folder = engine::local_path(&session.playbook_dir, &snapshot_directory(step)?).ok()?;
        let run = &self.environment.simulation().map_or(RUN.to_string(), Simulation::name_of_next_run);
        let is_plain = EtcdSnapshotArgs::of_step(step).is_some_and(|snapshot| snapshot.encrypt_to.is_empty());
        let is_encrypted = EtcdSnapshotArgs::is_of(step) && !is_plain;
        let name =
            destination::file_name(&session.inventory, run, step.node.as_deref()?, &step.key, is_encrypted);
        let file = short(normalized(&folder).join(name)).display().to_string();
        let mut members = session.inventory.nodes.values().filter(|node| node.etcd);
        // An encrypted snapshot needs a key, which only the user knows. k3s and RKE2 restore their own snapshots.
        let can_restore = is_plain && members.all(|node| node.stacked());
        Some(FirstSnapshot {
            restore: can_restore.then(|| self.command("std/etcd-restore", &[format!("from={file}")])),
            file,
        })
    }

    /// Returns the command that replaces the lost control plane node `NODE` during an upgrade. It needs two other ones.
    pub fn replacement(&self) -> Option<String> {
        let servers = self.review.session.inventory.nodes.values().filter(|node| node.control_plane).count();
        let set = ["old=NODE", "gone=true"].map(String::from);
        (servers > 2 && !self.later_runs().hops().is_empty()).then(|| self.command("std/node-replace", &set))
    }

    /// Returns the command that checks the cluster after the run, if there is a cluster.
    pub fn validation(&self) -> Option<String> {
        let PlanReview { plan, session, .. } = self.review;
        let set = Vec::from_iter(plan.target().map(|target| format!("target={target}")));
        let has_control_plane = session.inventory.nodes.values().any(|node| node.apiserver.is_some());
        has_control_plane.then(|| self.command(VALIDATE, &set))
    }

    fn command(&self, playbook: &str, set: &[String]) -> String {
        let later = self.later_runs();
        later.command(&later.options(playbook, set, Vec::new()))
    }

    fn later_runs(&self) -> LaterRuns<'_> {
        let sim = self.args.sim.as_ref().map(|_| format!("{OF_RUN}{RUN}"));
        LaterRuns {
            plan: &self.review.plan,
            inventory: &self.review.session.inventory,
            args: RunOptions { sim, ..self.args.clone() },
            global: self.global,
            scheduler: None,
        }
    }
}

/// Returns the commands that go back after the point of no return of a stored run.
pub fn for_run(saved: &RunRecord) -> Vec<RollbackPhase> {
    // A run from another machine does not have its options.
    let mut args = load_run_options(&saved.folder).unwrap_or_default();
    args.sim = saved.is_simulated().then(|| format!("{OF_RUN}{}", saved.id()));
    args.without = saved.exceptions().nodes(NodeException::Excluded);
    args.without.retain(|node| !needs_downgrade(saved, node));

    let later = LaterRuns {
        plan: saved.plan(),
        inventory: &saved.stored.inventory,
        args,
        global: &saved.options,
        scheduler: Some(saved.scheduler()),
    };
    later.rollback_options("")
}

/// Returns the command that downgrades the control plane, if its new version has caused a regression and `kup rollback` no longer works.
pub fn after_regression(saved: &RunRecord) -> Option<RollbackPhase> {
    if !is_caused_by_upgrade(saved) {
        return None;
    }
    // The last command takes the whole cluster back from the latest hop.
    for_run(saved).pop()
}

/// Returns whether a node that is left out has a new version, and still answered when its step failed. Going back may repair it.
fn needs_downgrade(saved: &RunRecord, node: &str) -> bool {
    let plan = saved.plan();
    let is_upgrade = |id: StepId| {
        saved.state().step(id).state == StepState::Done && versioned(plan.step(id)).any(|name| name == node)
    };
    let has_answered =
        |blame: &StepRootCause| plan.step(blame.step).node.as_deref() == Some(node) && !blame.cause.is_down;
    plan.ids().any(is_upgrade) && blames(saved).iter().any(has_answered)
}

/// The runs of shipped playbooks that can follow a run.
struct LaterRuns<'a> {
    plan: &'a Plan,
    inventory: &'a Inventory,
    /// The options of the run, with its cluster as later runs name it.
    args: RunOptions,
    global: &'a GlobalOptions,
    /// The state of the run, if it has started.
    scheduler: Option<&'a Scheduler>,
}

impl LaterRuns<'_> {
    /// Returns the phases after the point of no return. `whole` is the time of the upgrade.
    fn rollback_options(&self, whole: &str) -> Vec<RollbackPhase> {
        let mut phases = Vec::new();
        // Each hop is a pair of an old and a new version. The workers alone can go back from the last one.
        let hops = self.hops();
        if let Some((old, _)) = hops.last().filter(|_| self.upgrades_workers()) {
            let (options, remark) = self.downgrade_command(WORKERS_BACK, old);
            phases.push(RollbackPhase {
                when: format!("{LATER}workers only{remark}"),
                command: Some(self.command(&options)),
                permissions: options.permissions(),
                is_new_run: true,
                takes: "about as long as upgrading these workers".to_string(),
                loses: "the control plane stays on the new version, and pods are evicted again".to_string(),
            });
        }

        // The whole cluster goes back one hop at a time.
        for (old, new) in &hops {
            let from = if hops.len() > 1 { format!(" from {new}") } else { String::new() };
            let (options, remark) = self.downgrade_command(CLUSTER_BACK, old);
            phases.push(RollbackPhase {
                when: format!("{LATER}whole cluster{from}{remark}"),
                command: Some(self.command(&options)),
                permissions: options.permissions(),
                is_new_run: true,
                takes: format!("at most as long as the upgrade ({whole})"),
                loses: format!(
                    "etcd, CoreDNS and the CNI stay on their new versions, and {old} cannot read objects from APIs introduced in {new}"
                ),
            });
        }
        phases
    }

    /// Returns the old and the new version of each upgrade of the control plane that [`CLUSTER_BACK`] can take back.
    fn hops(&self) -> Vec<(&Version, &Version)> {
        let LaterRuns { plan, inventory, .. } = self;
        let is_hop = |step: &&Step| {
            step.changes() && matches!(step.undo, Undo::OneWay(_)) && KubeadmUpgradeArgs::is_of(step)
        };
        // A run goes back only from the hops that it has begun.
        let has_begun =
            |id: &StepId| self.scheduler.is_none_or(|run| run.state().step(*id).undo_state.is_some());
        let steps = plan.ids().filter(has_begun).map(|id| plan.step(id));
        let targets =
            steps.filter(is_hop).flat_map(|step| step.args.values()).filter_map(|value| match value {
                Value::Version(version) => Some(version),
                _ => None,
            });
        let first = inventory.nodes.values().filter_map(|node| node.apiserver.as_ref()).min();
        let mut versions: Vec<&Version> = first.into_iter().chain(targets).collect();
        versions.dedup();
        versions.windows(2).map(|pair| (pair[0], pair[1])).collect()
    }

    fn upgrades_workers(&self) -> bool {
        let LaterRuns { plan, inventory, .. } = self;
        let changes = plan.steps.iter().filter(|step| step.changes() && step.drains());
        let mut nodes = changes.filter_map(|step| inventory.nodes.get(step.node.as_deref()?));
        nodes.any(|node| node.is_worker() && !node.windows)
    }

    /// Returns the options that go back to a version, with each extension of the run that fits the playbook. Also returns
    /// a remark about the attachments of the run that it lacks.
    fn downgrade_command(&self, playbook: &str, to: &Version) -> (RunOptions, String) {
        let set = [format!("to={to}")];
        let files_of_run = files_with_attachments(self.plan);
        // A playbook can also load an extension with `use`.
        let candidates: IndexSet<PathBuf> =
            self.args.with.iter().cloned().chain(files_of_run.iter().map(PathBuf::from)).collect();

        // Add each extension with which the playbook still has a plan, unless an earlier one has loaded it.
        let mut with = Vec::new();
        let mut attached: IndexSet<String> = IndexSet::new();
        for extension in candidates {
            if attached.contains(extension.to_string_lossy().trim_start_matches("./")) {
                continue;
            }
            let with_this = [with.clone(), vec![extension]].concat();
            if let Some(plan) =
                self.program(playbook, &with_this).and_then(|program| self.plan_of(&program, &set))
            {
                attached = files_with_attachments(&plan);
                with = with_this;
            }
        }

        let lacks: Vec<&str> = files_of_run.difference(&attached).map(String::as_str).collect();
        let remark = match lacks.as_slice() {
            [] => String::new(),
            files => format!(" (without {}, whose attachments do not apply to it)", files.join(", ")),
        };

        // The same workloads and nodes would block the downgrade. A finding about the whole cluster needs a new decision.
        let mut options = self.options(playbook, &set, with);
        let later = self.scheduler.into_iter().flat_map(|run| &run.state().accepted);
        for AcceptedFinding { finding, why, .. } in self.plan.accepted.iter().chain(later) {
            let (kind, subject) = finding.split_once('@').unwrap_or((finding, ""));
            let is_about_playbook = kind == REHEARSAL_FAILURE.here("").kind;
            if kind == DATA_LOSS.here("").kind || !(subject.is_empty() || is_about_playbook) {
                options.add_accepted(finding, why);
            }
        }
        (options, remark)
    }

    /// Returns the plan of a shipped playbook with extensions, or `None` if kup would refuse them.
    fn plan_of(&self, program: &Program, set: &[String]) -> Option<Plan> {
        let options = RunOptions { set: self.settings(program, set), ..RunOptions::default() };
        let values = engine::params::resolve(program, &params::read(&options).ok()?, self.inventory).ok()?;
        let inventory = Inventory { only: Vec::new(), ..self.inventory.clone() };
        let plan = plan::build(program, &inventory, &values).ok()?;
        plan::unmatched_attachments(program, &inventory, &values, &plan).is_empty().then_some(plan)
    }

    fn program(&self, playbook: &str, with: &[PathBuf]) -> Option<Program> {
        let shipped = shipped::find(Path::new(playbook))?.ok()?;
        let path = PathBuf::from(shipped.path());
        let project = Project::of(&path).unwrap_or_default();
        compile::check_in(project, &path, shipped.text, &self.args.path, &compile::extensions(with).ok()?)
            .program
    }

    /// Returns `set`, and those settings of the run that a program has too, such as `mirror`.
    fn settings(&self, program: &Program, set: &[String]) -> Vec<String> {
        let default = ValueOrigin::Default.to_string();
        let is_passed_on = |(name, _): &(&String, &Value)| {
            self.plan.origins.get(*name) != Some(&default)
                && !NOT_PASSED_ON.iter().any(|(other, _)| other == name)
                && !set.iter().any(|pair| sets(pair, name))
                && program.params.iter().any(|param| param.name == **name)
        };
        let passed_on = self.plan.params.iter().filter(is_passed_on);
        set.iter()
            .cloned()
            .chain(passed_on.map(|(name, value)| format!("{name}={}", written(value))))
            .collect()
    }

    /// Returns the options for a shipped playbook.
    fn options(&self, playbook: &str, set: &[String], with: Vec<PathBuf>) -> RunOptions {
        RunOptions {
            file: Some(PathBuf::from(playbook)),
            set: self.program(playbook, &with).map_or(set.to_vec(), |program| self.settings(&program, set)),
            path: if with.is_empty() { Vec::new() } else { self.args.path.clone() },
            with,
            without: self.args.without.clone(),
            ssh: self.args.ssh.clone(),
            hosts: self.args.hosts.clone(),
            sim: self.args.sim.clone(),
            ..RunOptions::default()
        }
    }

    /// Returns the command with these options, which names the run's values file if that is possible.
    fn command(&self, options: &RunOptions) -> String {
        self.with_values_file(options).as_ref().unwrap_or(options).command("run", self.global)
    }

    /// Replaces the content of the values file with its name. Returns `None` if it is gone, or its extensions do not fit.
    fn with_values_file(&self, spelled_out: &RunOptions) -> Option<RunOptions> {
        let file = self.args.values.clone().filter(|file| file.is_file())?;
        let playbook = spelled_out.file.as_ref()?.to_str()?;
        let with = values_connection::extensions(&file).ok()?;
        let mut program = self.program(playbook, &with);
        for attachment in program.iter_mut().flat_map(|program| &mut program.attachments) {
            attachment.is_optional = true;
        }
        // A playbook that only reads runs without the extensions that do not fit.
        if !with.is_empty() && playbook != VALIDATE {
            self.plan_of(program.as_ref()?, &spelled_out.set)?;
        }

        let is_file = |origin: &String| Path::new(origin).file_name() == file.file_name();
        let mut options = RunOptions {
            accept: Vec::new(),
            why: Vec::new(),
            path: self.args.path.clone(),
            ..spelled_out.clone()
        };
        for (name, value) in self.plan.params.iter().filter(|(name, _)| *name != "target") {
            if self.plan.origins.get(name).is_some_and(is_file) {
                options.set.retain(|pair| *pair != format!("{name}={}", written(value)));
            }
        }
        for AcceptedFinding { finding, why, .. } in
            accept::read(&spelled_out.accept, &spelled_out.why).ok()?
        {
            if !self.plan.accepted.iter().any(|own| own.finding == finding && is_file(&own.by)) {
                options.add_accepted(&finding, &why);
            }
        }

        let in_file = params::values_table(&file).ok()?;
        let params = program.or_else(|| self.program(playbook, &[]))?.params;
        for (name, lifted) in NOT_PASSED_ON {
            let applies = in_file.contains_key(name) && params.iter().any(|param| param.name == name);
            if let Some(lifted) = lifted.filter(|_| applies) {
                options.set_value(name, lifted);
            }
        }
        Some(RunOptions { values: Some(file), ..options })
    }
}

/// Returns the files whose attachments are in a plan.
fn files_with_attachments(plan: &Plan) -> IndexSet<String> {
    let used = plan.attachments.iter().filter(|attachment| attachment.matches > 0);
    used.filter_map(|attachment| Some(attachment.place.rsplit_once(':')?.0.to_string())).collect()
}

/// Returns a value as `--set` reads it.
pub(crate) fn written(value: &Value) -> String {
    match value {
        Value::List(items) if items.len() > 1 => {
            let items: Vec<String> = items.iter().map(|item| format!("{:?}", item.to_string())).collect();
            format!("[{}]", items.join(", "))
        }
        Value::List(items) => items.first().map_or("[]".to_string(), written),
        value => value.to_string(),
    }
}

/// Returns the event after which `kup rollback` no longer works, if a plan has one.
pub fn end_of_rollback(plan: &Plan) -> Option<String> {
    let ends = plan.points_of_no_return();
    (!ends.is_empty()).then(|| until(plan, &ends))
}

/// Describes the moment from which on `kup rollback` refuses.
fn until(plan: &Plan, ends: &[(StepId, &str)]) -> String {
    let mut actions: IndexMap<&str, IndexSet<Option<&str>>> = IndexMap::new();
    for (id, _) in ends {
        let step = plan.step(*id);
        actions.entry(&step.action).or_default().insert(step.node.as_deref());
    }
    // With `rollback_window`, the same verb has run before, and that step has an undo.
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
