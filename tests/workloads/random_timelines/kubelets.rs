//! Plays the kubelets and the other teams of a timeline, and knows the true cause of each exit.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;

use super::super::*;
use super::{Cause, Exit, Timeline, Trouble};

const DAY: u64 = 86_400;

/// The seconds before each restart. The kubelet starts again with the first after ten minutes of uptime.
const BACKOFF: [u64; 7] = [1, 10, 20, 40, 80, 160, 300];

/// For how long after an outage its clients may still exit.
const ECHO: u64 = 300;

/// What has really happened.
#[derive(Default)]
pub(super) struct Truth {
    /// When the run has changed each node.
    pub(super) changed: BTreeMap<String, u64>,
    /// The exits of the fault, each with its time, its workload, and whether an innocent cause looks the same.
    pub(super) faults: Vec<(u64, &'static str, bool)>,
    /// How many exits of the old release a running kup could see, and whether the new release has hidden others.
    pub(super) before_rollout: (usize, bool),
    /// Whether no kup process runs.
    pub(super) is_in_gap: bool,
    pub(super) log: Vec<String>,
}

#[derive(Default)]
struct Container {
    /// Since when it is Ready.
    since: Option<u64>,
    /// When it starts again.
    due: Option<u64>,
    crashes_in_row: usize,
    boot: String,
}

pub(super) struct Kubelets {
    timeline: Timeline,
    truth: Arc<Mutex<Truth>>,
    began: u64,
    containers: BTreeMap<String, Container>,
    /// The boot ID and the kubelet of each node before the run.
    nodes: BTreeMap<String, (String, String)>,
    /// The one pod that has each habit, unless all have it.
    habitual: BTreeMap<&'static str, Value>,
    /// The troubles that happen only once, and have done so.
    past: BTreeSet<usize>,
    down_since: Option<u64>,
    last_down: Option<u64>,
    /// For how long a pod of each workload's new release has stayed up.
    release_uptime: BTreeMap<&'static str, u64>,
}

fn stamp(second: u64) -> String {
    jiff::Timestamp::from_second(second as i64).unwrap().to_string()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn is_ready(pod: &Value) -> bool {
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|one| one["type"] == "Ready" && one["status"] == "True")
}

fn is_new_release(pod: &Value) -> bool {
    pod["metadata"]["annotations"]["release"] == "2"
}

fn last_state(exit: Exit, started: u64, finished: u64) -> Value {
    let (code, reason) = match exit {
        Exit::Error => (1, "Error"),
        Exit::Zero => (0, "Completed"),
        Exit::OutOfMemory => (137, "OOMKilled"),
        Exit::Reboot => (255, "Unknown"),
    };
    let (started, finished) = (stamp(started), stamp(finished));
    json!({ "terminated": { "exitCode": code, "reason": reason, "startedAt": started, "finishedAt": finished } })
}

/// Reports that a container has exited, or else that it runs again.
fn report(world: &mut World, pod: &Value, now: u64, exit: Option<Value>) {
    world.store.update("pods", "shop", text(&pod["metadata"]["name"]), |pod| {
        let container = &mut pod["status"]["containerStatuses"][0];
        container["ready"] = json!(exit.is_none());
        if let Some(exit) = &exit {
            container["state"] = json!({ "waiting": { "reason": "CrashLoopBackOff" } });
            container["lastState"] = exit.clone();
        } else {
            container["state"] = json!({ "running": { "startedAt": stamp(now) } });
            container["restartCount"] = json!(container["restartCount"].as_u64().unwrap() + 1);
        }
        for condition in pod["status"]["conditions"].as_array_mut().unwrap() {
            if condition["type"] == "Ready" {
                let status = if exit.is_none() { "True" } else { "False" };
                *condition = json!({ "type": "Ready", "status": status, "lastTransitionTime": stamp(now) });
            }
        }
    });
}

impl Kubelets {
    /// Gives the pods their past.
    pub(super) fn new(world: &mut World, timeline: &Timeline, truth: Arc<Mutex<Truth>>) -> Kubelets {
        let now = world.clock.wall().as_secs();
        let of_node = |node: &sim::world::Node| (node.boot_id.clone(), node.kubelet_running.clone());
        let mut kubelets = Kubelets {
            nodes: world.nodes.values().map(|node| (node.name.clone(), of_node(node))).collect(),
            timeline: timeline.clone(),
            truth,
            began: now,
            containers: BTreeMap::new(),
            habitual: BTreeMap::new(),
            past: BTreeSet::new(),
            down_since: None,
            last_down: None,
            release_uptime: BTreeMap::new(),
        };

        for app in ["one", "two"] {
            for (place, pod) in pods(world, app).iter().enumerate() {
                let mut past = (0, None, now - 90 * DAY, now - 90 * DAY);
                for trouble in timeline.troubles.iter().filter(|trouble| trouble.app == app) {
                    let Trouble { exit, seconds, .. } = *trouble;
                    match trouble.cause {
                        Cause::OldRestart if place == 0 && past.0 == 0 => {
                            let at = now - 60 * DAY;
                            past = (1, Some(last_state(exit, past.2, at)), past.2, at);
                        }
                        Cause::Habit if place == 0 || trouble.is_everywhere => {
                            let at = now - seconds * (place as u64 + 1) / 6;
                            past =
                                (40, Some(last_state(exit, at - seconds, at)), at - 40 * (seconds + 300), at);
                            kubelets.habitual.entry(app).or_insert(pod["metadata"]["uid"].clone());
                        }
                        _ => {}
                    }
                }

                let (restarts, last, created, started) = past;
                let status = json!([{
                    "name": app, "ready": true, "started": true, "image": app, "imageID": app, "restartCount": restarts,
                    "state": { "running": { "startedAt": stamp(started) } }, "lastState": last.unwrap_or(json!({})),
                }]);
                let past = json!({ "metadata": { "creationTimestamp": stamp(created) }, "status": { "containerStatuses": status } });
                patch(world, "pods", &format!("shop/{}", text(&pod["metadata"]["name"])), past);
                let container = Container { since: Some(started), ..Container::default() };
                kubelets.containers.insert(text(&pod["metadata"]["uid"]).into(), container);
            }
        }
        kubelets
    }

    /// Lets a second pass.
    pub(super) fn tick(&mut self, world: &mut World) {
        let now = world.clock.wall().as_secs();
        for node in world.nodes.values().filter(|node| node.up && node.kubelet_active) {
            let (boot, kubelet) = &self.nodes[&node.name];
            let is_changed = node.boot_id != *boot
                || node.kubelet_running != *kubelet
                || node.files.exists("/etc/patched");
            if is_changed && !lock(&self.truth).changed.contains_key(&node.name) {
                lock(&self.truth).changed.insert(node.name.clone(), now);
                self.log(now, format!("{} is changed", node.name));
            }
        }
        if !world.api_up() {
            return;
        }

        let is_down = if let Some(external) = self.timeline.trouble(Cause::ExternalOutage) {
            (external.after..external.after + 240).contains(&(now - self.began))
        } else {
            self.timeline.trouble(Cause::Outage).is_some() && ready(world, "db") == 0
        };
        if is_down != self.down_since.is_some() {
            self.log(now, format!("the database is {}", if is_down { "down" } else { "up" }));
            self.down_since = is_down.then_some(now);
        }
        self.last_down = self.down_since.map(|_| now).or(self.last_down);

        self.roll_out(world, now);
        for app in ["one", "two"] {
            for pod in pods(world, app).iter().filter(|pod| pod["status"]["phase"] == "Running") {
                self.tick_pod(world, app, pod, now);
            }
        }
    }

    fn log(&self, now: u64, line: String) {
        lock(&self.truth).log.push(format!("{:5}s {line}", now - self.began));
    }

    fn roll_out(&mut self, world: &mut World, now: u64) {
        for (place, trouble) in self.timeline.troubles.iter().enumerate() {
            let is_rollout = matches!(trouble.cause, Cause::BrokenRollout | Cause::HarmlessRollout);
            // A release from before the run's first change is no part of its timeline.
            let has_begun = !lock(&self.truth).changed.is_empty();
            if is_rollout && has_begun && now >= self.began + trouble.after && self.past.insert(place) {
                let resource = format!("{}s", self.timeline.kind_of(trouble.app).to_lowercase());
                let template = json!({ "metadata": { "annotations": { "release": "2" } } });
                patch(
                    world,
                    &resource,
                    &format!("shop/{}", trouble.app),
                    json!({ "spec": { "template": template } }),
                );
                self.log(now, format!("{} rolls out", trouble.app));
            }
        }
    }

    fn tick_pod(&mut self, world: &mut World, app: &'static str, pod: &Value, now: u64) {
        let (uid, name) = (text(&pod["metadata"]["uid"]), text(&pod["metadata"]["name"]));
        let node = &world.nodes[text(&pod["spec"]["nodeName"])];
        if !node.up || !node.kubelet_active {
            return;
        }

        // A reboot restarts the container. After a graceful one, the runtime knows its exit code.
        let (boot, node) = (node.boot_id.clone(), node.name.clone());
        let container = self.containers.entry(uid.into()).or_default();
        let old_boot = std::mem::replace(&mut container.boot, boot);
        if !old_boot.is_empty() && old_boot != container.boot {
            let exit = if self.timeline.is_graceful { Exit::Zero } else { Exit::Reboot };
            if let Some(since) = container.since.take() {
                report(world, pod, now, Some(last_state(exit, since, since.max(now - 20))));
            }
            (container.due, container.crashes_in_row) = (Some(now + 1), 0);
            return;
        }

        if container.due.take_if(|due| now >= *due).is_some() {
            container.since = Some(now);
            return report(world, pod, now, None);
        }
        if container.due.is_some() || !is_ready(pod) {
            return;
        }
        let since = *container.since.get_or_insert(now);
        if is_new_release(pod) {
            let longest = self.release_uptime.entry(app).or_default();
            *longest = (now - since).max(*longest);
        }

        let troubles = self.timeline.troubles.clone();
        let mut own = troubles.iter().enumerate().filter(|(_, trouble)| trouble.app == app);
        let Some((place, trouble)) = own.find(|(place, one)| self.is_due(*place, one, pod, since, now))
        else {
            return;
        };
        self.past.extend((trouble.cause == Cause::OneCrash).then_some(place));
        if trouble.cause == Cause::Fault {
            // A change of a node can restart its old containers.
            let is_in_change = is_cordoned(world, &node) && since < lock(&self.truth).changed[&node];
            let is_hidden = is_in_change || self.is_hidden(trouble, pod, now);
            let mut truth = lock(&self.truth);
            truth.faults.push((now, app, is_hidden));
            truth.before_rollout.0 += usize::from(!is_hidden && !truth.is_in_gap);
            truth.before_rollout.1 |= is_hidden && is_new_release(pod);
        }
        if trouble.cause == Cause::BrokenRollout && self.outruns_fault(trouble, &node) {
            lock(&self.truth).before_rollout.1 = true;
        }
        self.log(
            now,
            format!("{name} on {node}: {:?}, {:?} after {}s", trouble.cause, trouble.exit, now - since),
        );

        let container = self.containers.get_mut(uid).unwrap();
        let in_row = if now - since > 600 { 0 } else { container.crashes_in_row };
        (container.since, container.due) = (None, Some(now + BACKOFF[in_row.min(6)]));
        container.crashes_in_row = in_row + 1;
        report(world, pod, now, Some(last_state(trouble.exit, since, now)));
    }

    fn has_habit(&self, habit: &Trouble, pod: &Value) -> bool {
        habit.is_everywhere || self.habitual[habit.app] == pod["metadata"]["uid"]
    }

    fn is_due(&self, place: usize, trouble: &Trouble, pod: &Value, since: u64, now: u64) -> bool {
        let node = text(&pod["spec"]["nodeName"]);
        let from = match trouble.cause {
            Cause::OldRestart | Cause::HarmlessRollout => None,
            Cause::OneCrash => (!self.past.contains(&place)).then_some(self.began + trouble.after),
            Cause::Habit => self.has_habit(trouble, pod).then_some(0),
            Cause::Outage | Cause::ExternalOutage => self.down_since,
            Cause::BrokenRollout => is_new_release(pod).then_some(0),
            Cause::Fault if trouble.is_everywhere || node == "w1" => {
                lock(&self.truth).changed.get(node).copied()
            }
            Cause::Fault => None,
        };
        from.is_some_and(|from| now >= from.max(since) + trouble.seconds)
    }

    /// Returns whether a broken release ends its pod on a faulty node before the fault can.
    fn outruns_fault(&self, release: &Trouble, node: &str) -> bool {
        let fault = self.timeline.trouble(Cause::Fault).filter(|fault| fault.app == release.app);
        fault.is_some_and(|fault| fault.is_everywhere || node == "w1")
            && lock(&self.truth).changed.contains_key(node)
    }

    /// Returns whether the same exit could be seen without the fault.
    fn is_hidden(&self, fault: &Trouble, pod: &Value, now: u64) -> bool {
        let mut others = self.timeline.troubles.iter().filter(|other| other.app == fault.app);
        others.any(|other| match other.cause {
            Cause::Habit => {
                let is_as_fast = fault.exit == Exit::Zero || 10 * (fault.seconds + 2) >= other.seconds;
                let may_inherit = self.timeline.kind_of(fault.app) != "DaemonSet";
                other.exit == fault.exit && is_as_fast && (may_inherit || self.has_habit(other, pod))
            }
            Cause::Outage | Cause::ExternalOutage => {
                fault.exit != Exit::OutOfMemory && self.last_down.is_some_and(|down| now <= down + ECHO)
            }
            Cause::BrokenRollout | Cause::HarmlessRollout => {
                is_new_release(pod) && self.release_uptime[fault.app] < 2 * fault.seconds + 120
            }
            Cause::OldRestart | Cause::OneCrash | Cause::Fault => false,
        })
    }
}
