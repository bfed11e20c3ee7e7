//! The shared settings that a playbook does not use. A values file describes a cluster for all playbooks, so most of them are
//! ignored. A restriction is never dropped: a plan that would violate it is refused.

use dsl::maintenance_window::MaintenanceWindow;
use dsl::program::{Effect, Param, Program, VerbKind, VerbProperty, WINDOW};
use dsl::value::{Batch, Value};
use engine::inventory::Inventory;
use engine::params::{self, GivenValue, ParamError, RawValue, ValueOrigin};
use engine::plan::{Gate, Plan, Step, service};
use indexmap::{IndexMap, IndexSet};
use stdlib::playbook_id::PlaybookId;

use super::params::{GivenValues, explained};
use super::review::PlanReview;
use super::shared_extensions::SharedExtensions;
use crate::library::{settings, shipped};
use crate::options::connection;
use crate::{Context, Error, Exit, Notice, Result};

const ROLLBACK_WINDOW: &str = "rollback_window";

/// The unused settings by name, each with its value and its source.
#[derive(Clone, Default)]
pub struct UnusedSettings(IndexMap<String, (Value, ValueOrigin)>);

impl UnusedSettings {
    /// Removes them from the given values, and validates them. Other unknown names stay, and the plan reports them.
    pub(super) fn take(
        cx: &Context,
        program: &Program,
        extensions: &SharedExtensions,
        given: &mut GivenValues,
    ) -> Result<UnusedSettings> {
        let mut unused = UnusedSettings::default();
        let mut errors = Vec::new();
        for (name, value) in given.clone() {
            let is_lifted =
                matches!(&value.written, RawValue::Text(text) if text == "none" || text == off(&name));
            // On the command line, an unused setting was meant for this playbook, so it is an error.
            let may_be_unused = matches!(value.origin, ValueOrigin::Values(_)) || name == WINDOW || is_lifted;
            let is_connection = connection::KEYS.contains(&name.as_str());
            if !may_be_unused || is_connection || is_for_playbook(program, &name, &value) {
                continue;
            }
            let Some(setting) = find(settings::shared(), &name) else {
                if matches!(value.origin, ValueOrigin::Values(_))
                    && (extensions.declare(&name) || is_of_shipped(&name))
                {
                    given.shift_remove(&name);
                } else {
                    errors.extend(misplaced(&name, &value).or_else(|| typo(program, &name, &value.origin)));
                }
                continue;
            };

            given.shift_remove(&name);
            if is_lifted {
                continue;
            }
            match params::validate(settings::shared(), setting, &value) {
                Ok(Value::None) => {}
                Ok(valid) => _ = unused.0.insert(name, (valid, value.origin)),
                Err(error) => errors.push(error),
            }
        }

        for error in &errors {
            cx.report(Notice::Error(&explained(error)));
        }
        if errors.is_empty() { Ok(unused) } else { Err(Error::reported(Exit::Usage)) }
    }

    /// Returns the notes about settings that have no effect on a plan.
    pub fn notes(&self, review: &PlanReview) -> Vec<String> {
        let plan = &review.plan;
        let mut notes = Vec::new();
        for (name, _) in self.0.iter().filter(|(_, (_, origin))| !matches!(origin, ValueOrigin::Values(_))) {
            notes.push(format!("this playbook does not use `{name}`"));
        }

        let mut loops = plan.scope_ids().filter_map(|id| plan.lanes(id));
        let has_canary = loops.any(|each| (1..each.lanes.len()).contains(&each.canary));
        for name in ["soak", "canary_question", "canary_pods"].into_iter().filter(|name| plan.is_set(name)) {
            let is_idle = match plan.params.get(name) {
                None | Some(Value::None | Value::Duration(0) | Value::Bool(false)) => false,
                Some(Value::Text(question)) => !plan.approvals.values().any(|asked| asked.contains(question)),
                // A playbook can also wait with the verb `soak`.
                Some(_) => !has_canary && !plan.steps.iter().any(|step| step.kind == VerbKind::Soak),
            };
            if is_idle {
                notes.push(format!("`{name}` has no effect, because no node follows a canary"));
            }
        }

        // Only an extension from a values file gets this far without its point.
        let releases = plan.steps.iter().any(|step| step.kind == VerbKind::Release);
        for attachment in
            plan.attachments.iter().filter(|one| one.matches == 0 && one.may_miss.is_none() && !releases)
        {
            notes.push(format!(
                "`{}` ({}) matches nothing in this playbook",
                attachment.text, attachment.place
            ));
        }

        let monitors = !plan.workloads.urls.is_empty();
        if monitors && review.session.ports.kube.is_none() {
            notes.push("`url` is not monitored, because the run has no cluster".to_string());
        }
        notes
    }

    /// Fails with each restriction that a plan would violate.
    pub(crate) fn check(&self, plan: &Plan, inventory: &Inventory) -> Result<(), Vec<ParamError>> {
        let mut errors = Vec::new();
        for (name, (value, origin)) in &self.0 {
            if let Some((why, fix)) = violation(name, value, plan, inventory) {
                let lift = format!("`--set {name}={}`", off(name));
                let hint = match (PlaybookId::of(&plan.title), name.as_str()) {
                    (PlaybookId::BuiltIn(_), "api_leave") => format!(
                        "remove the node from the load balancer by hand, run with {lift}, then add the node back"
                    ),
                    _ => format!("use {lift} to run without it, or {fix}"),
                };
                errors.push(ParamError {
                    message: format!("this playbook cannot obey `{name}` ({origin}): {why}"),
                    hint,
                    missing: None,
                });
            }
        }
        if errors.is_empty() { Ok(()) } else { Err(errors) }
    }
}

/// Returns whether a maintenance window went to a parameter that only has the same name.
pub(super) fn shadows_window(program: &Program, plan: &Plan) -> bool {
    find(program, WINDOW).is_some_and(|param| param.role.is_none())
        && plan.is_set(WINDOW)
        && matches!(plan.params.get(WINDOW), Some(Value::Text(text)) if MaintenanceWindow::parse(text).is_ok())
        && plan.steps.iter().any(is_change)
}

fn find<'p>(program: &'p Program, name: &str) -> Option<&'p Param> {
    program.params.iter().find(|param| param.name == name)
}

/// Returns the value that disables a restriction.
fn off(name: &str) -> &'static str {
    if name == ROLLBACK_WINDOW { "0s" } else { "none" }
}

/// Returns whether a playbook receives a given value.
pub(crate) fn is_for_playbook(program: &Program, name: &str, value: &GivenValue) -> bool {
    let Some(own) = find(program, name) else { return false };
    // A patch can be downgraded at any time, so a file's rollback window only applies to minor upgrades.
    let is_patch = PlaybookId::of(&program.title) == PlaybookId::BuiltIn("kubeadm-patch");
    if is_patch && name == ROLLBACK_WINDOW && matches!(value.origin, ValueOrigin::Values(_)) {
        return false;
    }

    // In std/etcd-restore, `key` is a private key, but `key = "fetch"` means the package repository's key.
    let is_namesake = own.ty.is_secret()
        && value.value(&own.ty).is_err()
        && find(settings::shared(), name).is_some_and(|setting| value.value(&setting.ty).is_ok());
    !is_namesake
}

/// Returns whether another built-in playbook has this parameter.
fn is_of_shipped(name: &str) -> bool {
    let declaration = format!("\nparam {name}:");
    shipped::all().any(|playbook| playbook.text.contains(&declaration))
}

/// Returns the error for a key in a values file that belongs in a fleet file.
fn misplaced(name: &str, value: &GivenValue) -> Option<ParamError> {
    let ValueOrigin::Values(file) = &value.origin else { return None };
    (name == "set" || name.starts_with("set.")).then(|| ParamError {
        message: format!("{file}: unknown parameter `{name}`"),
        hint: "remove the `set.` prefix or the `[set]` header, which only fleet files use".to_string(),
        missing: None,
    })
}

/// Returns the error for a name that is closest to an unused setting or a connection key, which the plan cannot suggest.
fn typo(program: &Program, name: &str, origin: &ValueOrigin) -> Option<ParamError> {
    let known = program.params.iter().chain(&settings::shared().params);
    let near = dsl::nearest(name, known.map(|param| param.name.as_str()).chain(connection::KEYS))?;
    find(program, near).is_none().then(|| ParamError {
        message: format!("{origin}: unknown parameter `{name}`"),
        hint: format!("did you mean `{near}`?"),
        missing: None,
    })
}

fn is_change(step: &Step) -> bool {
    step.changes() && (step.touches_cluster() || step.is_custom()) && !step.only_downloads()
}

/// Returns how a plan violates a setting that it does not use, and the fix. Settings that are not listed here only permit or
/// tune something, or are read by every verb that they affect.
fn violation(
    name: &str,
    value: &Value,
    plan: &Plan,
    inventory: &Inventory,
) -> Option<(String, &'static str)> {
    let changes = || plan.steps.iter().filter(|step| is_change(step));
    let is_by_provider =
        changes().filter_map(Step::upgraded_group).any(|group| !inventory.nodes.contains_key(group));

    match (name, value) {
        (WINDOW, Value::Text(window)) => {
            let is_outside = |id| is_change(plan.step(id)) && plan.window_at(Gate::Step(id)) != Some(window);
            let why = "it sets a different window".to_string();
            plan.ids().any(is_outside).then_some((why, "remove the playbook's `window` lines"))
        }
        ("batch" | "canary_question" | "gates" | "job_wait", _) if is_by_provider => {
            Some(("the provider drains the nodes".to_string(), "remove it from the file"))
        }
        ("batch", Value::Batch(Batch(sizes))) => {
            let workers = inventory.nodes.values().filter(|node| node.is_worker()).count();
            let allowed = sizes.iter().map(|size| size.of(workers)).max()?;
            let disruptions = changes().filter(|step| disrupted_worker(step, inventory).is_some());
            let most = disruptions.map(|step| lanes_at_once(plan, step)).max()?;
            let why = format!("it takes {most} workers out of service at once");
            (most > allowed).then_some((why, "use std/schedule and `batch=batch` in the playbook"))
        }
        ("canary_question", _) => {
            let workers: IndexSet<&str> =
                changes().filter_map(|step| disrupted_worker(step, inventory)).collect();
            let why = format!("it disrupts {} workers without asking this question", workers.len());
            let fix = "use std/schedule, `canary=canary` and `approve canary_question` in the playbook";
            (workers.len() > 1).then_some((why, fix))
        }
        ("api_leave", _) => {
            let node = server_under_traffic(plan, inventory)?;
            let why =
                format!("it disrupts the API server on {node} without removing it from the load balancer");
            Some((why, "add `leave service` and `return to service` to the playbook"))
        }
        (ROLLBACK_WINDOW, Value::Duration(1..)) if !stays_in_minor(plan, inventory) => {
            let upgrades = changes().any(|step| service::upgraded_server(step).is_some())
                && !plan.steps.iter().any(Step::may_downgrade);
            let why = "it upgrades the control plane without a rollback window".to_string();
            upgrades.then_some((why, "see `kup doc roll-back`"))
        }
        _ => None,
    }
}

fn stays_in_minor(plan: &Plan, inventory: &Inventory) -> bool {
    let Some(target) = plan.target() else { return false };
    let oldest = inventory.nodes.values().filter_map(|node| node.apiserver.as_ref()).min();
    oldest.is_some_and(|version| version.minor() == target.minor())
}

fn disrupted_worker<'s>(step: &'s Step, inventory: &Inventory) -> Option<&'s str> {
    service::taken_out(step).filter(|name| inventory.nodes.get(*name).is_some_and(|node| node.is_worker()))
}

/// Returns on how many nodes the loops around a step can run it at the same time.
fn lanes_at_once(plan: &Plan, step: &Step) -> usize {
    let loops = plan.around(step.scope).filter_map(|scope| plan.lanes(scope));
    loops.map(|each| each.batches.iter().copied().fold(1, usize::max).min(each.lanes.len())).product()
}

/// Returns a node whose API server the plan interrupts without a failover, although another server could take over.
fn server_under_traffic<'p>(plan: &'p Plan, inventory: &Inventory) -> Option<&'p str> {
    let servers = inventory.nodes.values().filter(|node| node.control_plane);
    let mut servers: IndexSet<&str> = servers.map(|node| node.name.as_str()).collect();
    // A restore stops all servers.
    if servers.len() < 2 || plan.steps.iter().any(|step| step.kind == VerbKind::Restore) {
        return None;
    }
    for node in plan.steps.iter().filter_map(service::rotated_out) {
        servers.shift_remove(node);
    }

    // A joining machine has no traffic yet, and the other servers restart afterwards only if they list etcd members.
    let is_replacement = PlaybookId::of(&plan.title) == PlaybookId::BuiltIn("node-replace");
    if is_replacement && plan.params.get("gone") == Some(&Value::Bool(true)) {
        return None;
    }

    // Static pods survive a drain, and a restart of the kubelet or the runtime.
    let interrupts = |step: &&Step| {
        let spares_pods =
            step.drains() || step.kind == VerbKind::Restart || step.has(VerbProperty::ConfiguresKubelet);
        step.changes()
            && step.effect == Effect::DisruptsNode
            && (!spares_pods || service::upgraded_server(step).is_some())
    };
    plan.steps
        .iter()
        .filter(interrupts)
        .filter_map(|step| step.node.as_deref())
        .find(|node| servers.contains(node))
}
