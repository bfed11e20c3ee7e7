//! Where the pods are, and where the missing ones would fit. This shares no code with kup's model of the scheduler.

use std::collections::HashMap;

use super::*;

/// The cluster at one moment. Pods that are Terminating count as gone.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Layout {
    pub(super) is_cordoned: Vec<bool>,
    is_tainted: Vec<bool>,
    /// Whether kup has cordoned each worker, and so will uncordon it.
    has_mark: Vec<bool>,
    /// The number of pods by workload and worker.
    pub(super) pods: Vec<Vec<usize>>,
    pub(super) ready: Vec<usize>,
    pub(super) wanted: Vec<usize>,
}

/// Returns the workload and the worker of a pod, if it has both.
pub(super) fn locate(pod: &Value, scenario: &Scenario) -> Option<(usize, usize)> {
    let app = scenario.apps.iter().position(|app| pod["metadata"]["labels"]["app"] == app.name.as_str())?;
    let number: usize = pod["spec"]["nodeName"].as_str()?.strip_prefix('w')?.parse().ok()?;
    Some((app, number - 1))
}

/// Returns whether a pod's condition is true.
pub(super) fn has_condition(pod: &Value, name: &str) -> bool {
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == name && condition["status"] == "True")
}

impl Layout {
    pub(super) fn of(world: &World, scenario: &Scenario) -> Layout {
        let nodes = Vec::from_iter((0..scenario.workers).map(|index| node(world, &worker(index))));
        let filler = &world.store.get("deployments", "default", FILLER).unwrap()["spec"]["replicas"];
        let wanted =
            |app: &App| if app.name == FILLER { filler.as_u64().unwrap() as usize } else { app.replicas };
        let mut layout = Layout {
            is_cordoned: nodes.iter().map(|node| node["spec"]["unschedulable"] == true).collect(),
            is_tainted: nodes.iter().map(|node| node["spec"]["taints"][0].is_object()).collect(),
            has_mark: nodes
                .iter()
                .map(|node| node["metadata"]["annotations"]["kup.dev/cordoned"].is_string())
                .collect(),
            pods: vec![vec![0; scenario.workers]; scenario.apps.len()],
            ready: vec![0; scenario.apps.len()],
            wanted: scenario.apps.iter().map(wanted).collect(),
        };
        for pod in world.store.list_in("pods", "default") {
            if pod["metadata"]["deletionTimestamp"].is_null()
                && let Some((app, node)) = locate(pod, scenario)
            {
                layout.pods[app][node] += 1;
                layout.ready[app] += usize::from(has_condition(pod, "Ready"));
            }
        }
        layout
    }

    /// Returns whether a worker takes pods after kup is done with it.
    pub(super) fn returns(&self, node: usize) -> bool {
        !self.is_tainted[node] && (!self.is_cordoned[node] || self.has_mark[node])
    }

    /// Returns how many replicas of a workload have no node.
    pub(super) fn missing(&self, app: usize) -> usize {
        self.wanted[app].saturating_sub(self.pods[app].iter().sum())
    }

    fn nodes(&self) -> std::ops::Range<usize> {
        0..self.is_cordoned.len()
    }

    fn is_open(&self, node: usize) -> bool {
        !self.is_cordoned[node] && !self.is_tainted[node]
    }

    fn free_cpu(&self, apps: &[App], node: usize) -> usize {
        NODE_CPU.saturating_sub(apps.iter().zip(&self.pods).map(|(app, pods)| app.cpu * pods[node]).sum())
    }

    /// Returns the number of replicas with which the filler takes all room.
    pub(super) fn most_fillers(&self, apps: &[App]) -> usize {
        let filler = apps.len() - 1;
        let more = |node| if self.is_open(node) { self.free_cpu(apps, node) / apps[filler].cpu } else { 0 };
        self.nodes().map(|node| self.pods[filler][node] + more(node)).sum()
    }

    /// Returns the workers on which a missing pod of a workload fits.
    pub(super) fn places(&self, apps: &[App], app: usize) -> Vec<usize> {
        let pods = &self.pods[app];
        let keeps_rule = |node: usize| match &apps[app].rule {
            Rule::None => true,
            Rule::OnePerNode => pods[node] == 0,
            Rule::Spread { honors_taints } => {
                let mut domains = self.nodes().filter(|other| !honors_taints || self.is_open(*other));
                domains.all(|other| pods[node] <= pods[other])
            }
            Rule::LocalVolumes(nodes) => pods[node] < nodes.iter().filter(|own| **own == node).count(),
        };
        let open = self.nodes().filter(|node| self.missing(app) > 0 && self.is_open(*node));
        open.filter(|node| self.free_cpu(apps, *node) >= apps[app].cpu && keeps_rule(*node)).collect()
    }

    /// Returns how many of the missing pods stay Pending if the scheduler makes the best choices.
    pub(super) fn without_place(&self, apps: &[App]) -> usize {
        self.search(apps, 0, &mut HashMap::new())
    }

    fn search(&self, apps: &[App], app: usize, known: &mut HashMap<(Layout, usize), usize>) -> usize {
        if app == apps.len() {
            return 0;
        }
        if let Some(fewest) = known.get(&(self.clone(), app)) {
            return *fewest;
        }

        let mut fewest = usize::MAX;
        for node in self.places(apps, app) {
            let mut placed = self.clone();
            placed.pods[app][node] += 1;
            fewest = fewest.min(placed.search(apps, app, known));
            // Nothing follows the last workload, so its choice does not matter.
            if fewest == 0 || app + 1 == apps.len() {
                break;
            }
        }
        if fewest > self.missing(app) {
            fewest = fewest.min(self.missing(app) + self.search(apps, app + 1, known));
        }
        known.insert((self.clone(), app), fewest);
        fewest
    }

    /// Describes the layout, such as `w2 cordoned; app0 [1, 0] of 2`.
    pub(super) fn text(&self, apps: &[App]) -> String {
        let closed = self.nodes().filter(|node| !self.is_open(*node));
        let closed = closed.map(|node| {
            format!("{} {}", worker(node), if self.is_cordoned[node] { "cordoned" } else { "tainted" })
        });
        let pods = (0..apps.len()).filter(|app| self.wanted[*app] > 0);
        let pods = pods.map(|app| format!("{} {:?} of {}", apps[app].name, self.pods[app], self.wanted[app]));
        Vec::from_iter(closed.chain(pods)).join("; ")
    }
}
