//! Finds the components that a person has downgraded during a pause, and the steps that upgrade them again.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use dsl::program::VerbKind;
use dsl::value::{Value, Version};
use engine::check::Check;
use engine::claim::{Claim, ClaimName};
use engine::inventory::Inventory;
use engine::plan::{Plan, Step, StepId};
use engine::problem::Failure;
use engine::scheduler::{Input, StepState};
use engine::version_skew::CLUSTER;
use runtime::driver;
use runtime::failed_read::{OrLog, if_available, retried};
use runtime::session::Session;
use stdlib::inventory;
use stdlib::inventory::versions::{self, RunningComponent};

use crate::environment::simulation::runs_on_cluster;
use crate::environment::{Environment, secrets};
use crate::record::run_location::RunLocation;
use crate::record::run_record::RunRecord;
use crate::run::access::RunAccess;
use crate::{Context, Error, Result, library};

/// A finished step whose version is no longer in place.
pub struct Downgrade {
    /// The step.
    pub step: StepId,
    /// Its older components, such as `kubelet v1.36.8`. Empty if it only has to run again for another step.
    pub components: BTreeSet<String>,
    /// Whether an older component runs, and is not only installed.
    pub is_running: bool,
}

/// The older components, by the steps that have upgraded them.
type OlderComponents = HashMap<StepId, BTreeSet<String>>;

/// Looks for downgrades without the lock, so that kup can show them before its question.
pub fn preview(cx: &Context, saved: &RunRecord) -> Result<Vec<Downgrade>> {
    // Only another run can change a simulated cluster.
    let is_untouched = saved.is_simulated() && runs_on_cluster(&saved.folder).len() < 2;
    // This machine may have no access to the nodes of a Job.
    let is_elsewhere = !matches!(saved.place, RunLocation::Here | RunLocation::Owned(_));
    let goals = goals(saved);
    if is_untouched || is_elsewhere || goals.is_empty() {
        return Ok(Vec::new());
    }

    let environment = Environment::of(saved)?;
    let mut cx = RunAccess::choose(cx, saved).cx;
    // The run asks for the password, and the API shows what runs without it.
    cx.global.ask_sudo_password = false;
    environment.block_on(async {
        let session = Session {
            run_id: saved.id().to_string(),
            playbook_dir: saved.stored.playbook_dir.clone(),
            ports: environment.connect_to_look(&cx, saved).await?,
            inventory: Arc::new(saved.stored.inventory.clone()),
            secrets: secrets(&saved.stored.playbook_dir),
        };
        let running = older_in_api(saved.plan(), &goals, &session).await.map_err(Error::of_failure)?;
        Ok(find(saved, &goals, running, &session).await)
    })
}

/// Returns the inputs that let a run repeat the undone steps.
pub(super) async fn inputs(saved: &RunRecord, session: &Session) -> Vec<Input> {
    let goals = goals(saved);
    // The run may be what brings the API back. Its laws and its last checks still see an old component.
    let running = older_in_api(saved.plan(), &goals, session).await.or_log().unwrap_or_default();

    let mut inputs = Vec::new();
    for Downgrade { step, components, .. } in find(saved, &goals, running, session).await {
        inputs.push(Input::WorkUndone { step, now: Vec::from_iter(components).join(", ") });
    }
    inputs
}

/// Adds the installed versions, which the probes show, to the running ones.
async fn find(
    saved: &RunRecord,
    goals: &[VersionGoal],
    mut running: OlderComponents,
    session: &Session,
) -> Vec<Downgrade> {
    let plan = saved.scheduler().plan();
    let is_asked = |id: &StepId| installs(plan.step(*id)) || running.contains_key(id);
    let asked = goals.iter().map(|goal| goal.step).filter(is_asked).collect();
    let probes = driver::probe_again(plan, asked, &library::actions(), session).await;
    let is_done = |id: StepId| matches!(probes.get(&id), Some(Ok(Check::Done(_))));

    let mut older = OlderComponents::new();
    let mut causes = BTreeSet::new();
    for goal in goals {
        let step = plan.step(goal.step);
        if let Some(Ok(Check::Needs { undo_state, .. })) = probes.get(&goal.step)
            && let Some(program) = program(step)
        {
            for (name, version) in versions::installed(undo_state, program) {
                if version < goal.version {
                    older.entry(goal.step).or_default().insert(format!("{name} {version}"));
                }
            }
        }

        // A restart has no work while the older version is also the installed one.
        let is_installed = step.kind != VerbKind::Restart || is_done(goal.source);
        let cause = if is_installed { goal.step } else { goal.source };
        // Only its probe knows whether a step leaves a component as it is on purpose.
        let is_optional = step.node.is_none() || ClaimName::Applied.is_in(&step.ensures);
        let Some(components) = running.remove(&goal.step) else { continue };
        let has_work = match probes.get(&cause) {
            Some(Ok(Check::Needs { current, .. })) => {
                older.contains_key(&cause) || confirms(current, &components)
            }
            _ => false,
        };
        if has_work || !(is_optional || is_done(cause)) {
            older.entry(cause).or_insert(components);
            causes.insert(cause);
        }
    }

    // An installation needs its repository before it, and its restart after it.
    let mut found = Vec::new();
    for goal in goals {
        let step = plan.step(goal.step);
        let needs_repository = |id: StepId| {
            let is_over = matches!(saved.state().step(id).state, StepState::Done | StepState::Skipped);
            plan.step(id).node == step.node
                && program(plan.step(id)).is_some()
                && (!is_over || older.contains_key(&id))
        };
        let is_needed = if ClaimName::Repository.is_in(&step.ensures) {
            matches!(probes.get(&goal.step), Some(Ok(Check::Needs { .. })))
                && plan.ids().any(needs_repository)
        } else {
            step.kind == VerbKind::Restart && older.contains_key(&goal.source)
        };
        if is_needed || older.contains_key(&goal.step) {
            found.push(Downgrade {
                step: goal.step,
                components: older.get(&goal.step).cloned().unwrap_or_default(),
                is_running: causes.contains(&goal.step),
            });
        }
    }
    found
}

/// Returns whether the work that a probe has found confirms a downgrade. kube-proxy can be old on purpose, and kubeadm's
/// probe also finds work while a static pod restarts, so it must name kube-proxy.
fn confirms(current: &str, components: &BTreeSet<String>) -> bool {
    let is_proxy = |component: &str| component.starts_with("kube-proxy ");
    is_proxy(current) || components.iter().any(|component| !is_proxy(component))
}

/// The version that a step has brought.
#[derive(Clone)]
struct VersionGoal {
    step: StepId,
    /// The step that names the version: this one, or the installation that it follows.
    source: StepId,
    version: Version,
}

fn goals(saved: &RunRecord) -> Vec<VersionGoal> {
    let plan = saved.plan();
    let mut goals: Vec<VersionGoal> = Vec::new();
    if !saved.scheduler().can_look_again() {
        return goals;
    }

    for id in saved.scheduler().lasting_steps() {
        let step = plan.step(id);
        let own = step.args.values().find_map(|value| match value {
            Value::Version(version) => Some(version.clone()),
            Value::Minor(minor) => Some(Version {
                major: minor.major,
                minor: minor.minor,
                patch: 0,
                pre: String::new(),
                vendor: String::new(),
            }),
            _ => None,
        });
        let is_followed = |goal: &&VersionGoal| {
            plan.step(goal.step).ensures.iter().any(|claim| step.follows.contains(claim))
        };
        if let Some(version) = own {
            goals.push(VersionGoal { step: id, source: id, version });
        } else if let Some(followed) = goals.iter().rfind(is_followed).cloned() {
            goals.push(VersionGoal { step: id, ..followed });
        }
    }
    goals
}

/// Returns the name of what a step installs.
fn program(step: &Step) -> Option<&str> {
    step.ensures.iter().map(Claim::parts).find_map(|(name, _)| match name {
        "binaries" => Some(name),
        // A restore of etcd brings back the old one.
        "applied" if ClaimName::ApiServer.is_in(&step.ensures) => Some("ClusterConfiguration"),
        _ => name.strip_suffix("_installed"),
    })
}

fn installs(step: &Step) -> bool {
    program(step).is_some() || ClaimName::Repository.is_in(&step.ensures)
}

/// Returns the running components that are older than their steps have left them.
async fn older_in_api(
    plan: &Plan,
    goals: &[VersionGoal],
    session: &Session,
) -> Result<OlderComponents, Failure> {
    let mut older = OlderComponents::new();
    let ports = &session.ports;
    let Some(kube) = ports.kube.as_ref().filter(|_| !goals.is_empty()) else { return Ok(older) };
    let now = retried(ports, || inventory::current(ports, &session.inventory)).await?;
    let pods = if_available(retried(ports, || versions::of_pods(kube)).await)?.unwrap_or_default();

    for goal in goals {
        for (name, version) in components(plan.step(goal.step), &now, &pods) {
            if version.release() < goal.version.release() {
                older.entry(goal.step).or_default().insert(format!("{name} {version}"));
            }
        }
    }
    Ok(older)
}

/// Returns the running components whose version a step brings. The API has no current state of a node that is not Ready.
fn components<'a>(
    step: &Step,
    now: &'a Inventory,
    pods: &'a [RunningComponent],
) -> Vec<(&'a str, &'a Version)> {
    let mut found = Vec::new();
    let kubelet = ClaimName::Kubelet.subject_in(&step.ensures);
    let Some(name) = &step.node else {
        // A provider manages the control plane, and names the group of a node in a label.
        if ClaimName::ApiServer.subject_in(&step.ensures) == Some(CLUSTER) {
            found.extend(now.version.as_ref().map(|version| ("kube-apiserver", version)));
        }
        for node in now
            .nodes
            .values()
            .filter(|node| node.labels.values().any(|value| Some(value.as_str()) == kubelet))
        {
            found.extend(node.kubelet.as_ref().map(|version| ("kubelet", version)));
        }
        return found;
    };
    let Some(node) = now.nodes.get(name).filter(|node| node.ready) else { return found };

    if kubelet.is_some() {
        found.extend(node.kubelet.as_ref().map(|version| ("kubelet", version)));
    }
    let is_first = ClaimName::Applied.is_in(&step.ensures);
    let is_server = ClaimName::ApiServer.is_in(&step.ensures);
    // kubeadm upgrades kube-proxy with the last API server.
    let has_proxy = is_first
        && is_server
        && now.nodes.values().all(|other| !other.control_plane || other.apiserver == node.apiserver);
    for pod in pods.iter().filter(|_| is_first || is_server) {
        if pod.node.as_ref().map_or(has_proxy, |other| other == name) {
            found.push((pod.name, &pod.version));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_kube_proxy_counts_only_if_the_probe_names_it() {
        let mut older = BTreeSet::from(["kube-proxy v1.36.8".to_string()]);
        assert!(confirms("kube-proxy v1.36.8", &older));
        assert!(!confirms("kube-apiserver is not Ready", &older));

        older.insert("kube-scheduler v1.36.8".to_string());
        assert!(confirms("kube-apiserver is not Ready", &older));
    }
}
