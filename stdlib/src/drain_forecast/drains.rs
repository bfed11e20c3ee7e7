//! Goes through the drains of a plan in their order, and evicts the pods round by round. A new pod needs some time until it is
//! Ready, so it can be missing when the next drain starts.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use dsl::value;
use engine::reason::Reason;

use super::cluster::{Cluster, PodState, existing};
use super::waits::SETTLE_MS;
use super::{Cause, DrainForecast, DrainStep, DrainVerdict, Shortage, Turn, changes};
use crate::node::drain::filters::{ALLOW_EMPTYDIR, ALLOW_UNMANAGED};

/// After how many seconds a drain asks again for a pod that a budget has kept.
const RETRY: u64 = 5;

/// From how many seconds on a grace period is worth a warning. Most pods end long before theirs.
const LONG_GRACE: u64 = 600;

/// From how many milliseconds on a wait for applications is worth a line in the plan.
const LONG_WAIT: u64 = 60_000;

/// The state of the forecast.
#[derive(Default)]
pub(super) struct Progress {
    pub(super) cluster: Cluster,
    pub(super) drains: Vec<DrainForecast>,
    /// The pods that block drains.
    pub(super) blocked: Vec<BlockedPods>,
    /// Whether a budget that blocks a drain is changed, so that the drain continues. Otherwise the forecast gives up the drain.
    changes_budgets: bool,
    pub(super) active: Vec<ActiveDrain>,
    /// The pods that the current drains have evicted.
    evicted: BTreeSet<usize>,
    /// The pods for which no node has room.
    homeless: Vec<usize>,
    /// The new pods that a webhook refuses, because it does not answer.
    refused: Vec<usize>,
    /// The time since the start of the run, in milliseconds.
    pub(super) now: u64,
    /// How much later than planned the run is, in milliseconds, because drains had to wait.
    late: u64,
    /// The new pods that are not Ready yet, and the time at which each of them will be.
    starting: BTreeMap<usize, u64>,
    /// When each new pod is Ready.
    pub(super) ready_at: HashMap<usize, u64>,
    /// For each node that is out of service, the index of its drain, and its evicted pods with the times.
    pub(super) moved: HashMap<usize, (usize, Vec<(usize, u64)>)>,
}

/// Pods that the same budgets keep on a node.
pub(super) struct BlockedPods {
    /// The index of the drain.
    pub(super) drain: usize,
    pub(super) budgets: Vec<usize>,
    /// Why the budgets do not release them.
    pub(super) text: String,
    /// The webhook without which no new pod can replace them.
    pub(super) webhook: Option<String>,
    /// Whether the budgets wait for pods that find no node.
    pub(super) lacks_room: bool,
    /// The names of the pods.
    pub(super) pods: Vec<String>,
}

/// A drain that has not finished.
#[derive(Default)]
pub(super) struct ActiveDrain {
    /// The index of its forecast.
    forecast: usize,
    options: DrainStep,
    pub(super) node: usize,
    /// Since when it waits for its turn. `None` after its cordon.
    pub(super) waits_since: Option<u64>,
    /// The last application for which it has waited.
    pub(super) awaited: Option<usize>,
    /// Whether pods have waited for their round.
    has_rounds: bool,
    /// Whether its turn never comes, so that the run pauses.
    pauses: bool,
    /// The pods that are still on the node.
    pub(super) pods: Vec<usize>,
    /// The budgets that have kept pods on the node.
    kept_by: BTreeSet<usize>,
    /// The longest grace period of the evicted pods, in seconds.
    grace: u64,
    /// Whether the plan has already returned the node to service.
    is_late: bool,
    /// How long the plan keeps the node out of service after a wait for its turn, in milliseconds.
    still_out: u64,
}

impl Cluster {
    /// Forecasts the drains of a plan, in its order. After a blocked drain, the forecast continues as if a person had moved the
    /// blocked pods to a node that is not drained.
    pub fn forecast(mut self, turns: &[Turn]) -> Vec<DrainForecast> {
        self.connect();
        let Progress { mut drains, blocked, .. } = Progress::new(self.clone(), turns, false);
        if !blocked.is_empty() {
            changes::propose(self, turns, &mut drains, blocked);
        }
        drains
    }
}

impl Progress {
    /// Goes through the drains of a plan. The pods of the cluster must be connected.
    pub(super) fn new(cluster: Cluster, turns: &[Turn], changes_budgets: bool) -> Progress {
        let waits = |pod: &usize| cluster.pods[*pod].node.is_none() && cluster.pods[*pod].is_replaced;
        let homeless = (0..cluster.pods.len()).filter(waits).collect();
        let mut progress = Progress { cluster, changes_budgets, homeless, ..Progress::default() };
        let mut rest = turns;
        while let Some(first) = rest.first() {
            let is_together = |turn: &&Turn| turn.drain.is_some() && turn.at == first.at;
            let (now, later) = rest.split_at(rest.iter().take_while(is_together).count().max(1));
            progress.pass_until(first.at.saturating_add(progress.late));
            now.iter().for_each(|turn| progress.begin(turn));
            progress.proceed(later);
            rest = later;
        }
        progress.note_cordoned();
        progress
    }

    /// Begins a drain, or returns a node to service.
    fn begin(&mut self, turn: &Turn) {
        let Some(node) = self.cluster.placement.node(&turn.node) else { return };
        let Some(options) = &turn.drain else {
            self.cluster.placement.nodes[node].comes_back |= turn.is_new;
            return match self.active.iter_mut().find(|active| active.node == node) {
                Some(active) => {
                    active.is_late = true;
                    active.still_out =
                        active.waits_since.map_or(0, |_| turn.at - self.drains[active.forecast].at);
                }
                None => self.reopen(node),
            };
        };
        self.drains.push(DrainForecast {
            step: options.step.clone(),
            node: turn.node.clone(),
            at: turn.at,
            leaves: options.leaves,
            ..DrainForecast::default()
        });
        if self.active.is_empty() {
            self.evicted.clear();
        }
        let forecast = self.drains.len() - 1;
        let options = options.clone();
        self.active.push(ActiveDrain {
            forecast,
            options,
            node,
            waits_since: Some(self.now),
            ..ActiveDrain::default()
        });
    }

    /// Cordons the node of a drain whose turn has come.
    pub(super) fn cordon(&mut self, at: usize) {
        let active = &mut self.active[at];
        let state = &mut self.cluster.placement.nodes[active.node];
        let forecast = &mut self.drains[active.forecast];
        state.is_out = true;
        active.pods = state.pods.iter().copied().filter(|pod| !self.cluster.pods[*pod].stays).collect();
        forecast.waits_ms = self.now - active.waits_since.take().unwrap_or(self.now);
        forecast.waits_ms += if active.awaited.is_some() { SETTLE_MS } else { 0 };
        forecast.pods = active.pods.len();
        forecast.causes = refusals(&self.cluster.pods, &active.pods, &active.options);
        if !forecast.causes.is_empty() {
            forecast.verdict = DrainVerdict::Blocked;
        }
        self.moved.insert(active.node, (active.forecast, Vec::new()));
    }

    /// Continues all drains until they have finished, or until they can only continue after a later turn.
    fn proceed(&mut self, later: &[Turn]) {
        loop {
            self.evict();
            let returns = |turn: &Turn| {
                let node = self.cluster.placement.node(&turn.node).filter(|_| turn.drain.is_none());
                node.is_some_and(|node| {
                    let state = &self.cluster.placement.nodes[node];
                    let comes_back = state.comes_back || turn.is_new;
                    state.is_out && comes_back && self.active.iter().all(|active| active.node != node)
                })
            };
            if self.active.is_empty() || later.iter().any(returns) {
                return;
            }
            self.give_up();
        }
    }

    /// Lets time pass, and counts the pods that are Ready then.
    fn pass_until(&mut self, time: u64) {
        self.now = self.now.max(time);
        self.starting.retain(|pod, ready| {
            let is_starting = *ready > self.now;
            if !is_starting {
                self.cluster.end_start(*pod);
            }
            is_starting
        });
    }

    /// Lets the current drains wait.
    pub(super) fn wait_until(&mut self, time: u64) {
        let wait = time.saturating_sub(self.now);
        self.active
            .iter()
            .filter(|active| active.waits_since.is_none())
            .for_each(|active| self.drains[active.forecast].ms += wait);
        self.late += wait;
        self.pass_until(time);
    }

    /// Returns when the first of the starting pods is Ready that can help the current drains.
    fn next_start(&self) -> Option<u64> {
        let pods = &self.cluster.pods;
        let kept = self.active.iter().flat_map(|active| &active.pods);
        let budgets: BTreeSet<usize> = kept.flat_map(|pod| &pods[*pod].budgets).copied().collect();
        // It may answer the webhook that refuses new pods.
        let helps = |pod: usize| {
            !self.refused.is_empty()
                || self.awaits(pods[pod].app)
                || pods[pod].budgets.iter().any(|budget| budgets.contains(budget))
        };
        self.starting.iter().filter(|(pod, _)| helps(**pod)).map(|(_, ready)| *ready).min()
    }

    /// Evicts pods in rounds until nothing changes any more. All new pods of a round are Ready before the next one.
    fn evict(&mut self) {
        // The operators of budgets react to a drain that cannot continue.
        let mut asks_operators = false;
        while !self.active.is_empty() {
            self.create_refused();
            asks_operators &= !self.give_turns();
            let answering = self.cluster.answering();
            let evicted = self.evict_round(asks_operators);
            let seconds = self.replace(&evicted, &answering);
            let has_finished = self.finish();
            if self.active.iter().any(|active| active.waits_since.is_none()) && !evicted.is_empty() {
                self.wait_until(self.now + seconds * 1000);
            } else if !has_finished && let Some(time) = self.next_start() {
                self.wait_until(time);
                continue;
            }
            if evicted.is_empty() && !has_finished && asks_operators {
                return;
            }
            asks_operators = evicted.is_empty() && !has_finished;
        }
    }

    /// Evicts the pods that can leave now. Returns the index of the forecast and of the pod for each of them.
    fn evict_round(&mut self, asks_operators: bool) -> Vec<(usize, usize)> {
        let mut evicted = Vec::new();
        for active in self.active.iter_mut().filter(|active| active.waits_since.is_none()) {
            let all = std::mem::take(&mut active.pods).into_iter();
            let (gone, kept): (Vec<usize>, Vec<usize>) =
                all.partition(|pod| self.cluster.evict(*pod, asks_operators));
            let forecast = &mut self.drains[active.forecast];
            forecast.rounds += usize::from(!gone.is_empty() || forecast.rounds == 0);
            for pod in kept.iter().map(|pod| &self.cluster.pods[*pod]) {
                match self.cluster.allows(pod, false) {
                    true => {
                        active.awaited = Some(pod.app);
                        active.has_rounds = true;
                    }
                    false => active.kept_by.extend(&pod.budgets),
                }
            }
            let moved = &mut self.moved.entry(active.node).or_default().1;
            moved.extend(gone.iter().map(|pod| (*pod, self.now)));
            let graces = gone.iter().map(|pod| self.cluster.pods[*pod].grace);
            active.grace = graces.map(|own| active.options.grace.unwrap_or(own)).fold(active.grace, u64::max);
            active.pods = kept;
            evicted.extend(gone.into_iter().map(|pod| (active.forecast, pod)));
        }
        for (_, pod) in &evicted {
            self.starting.remove(pod);
            self.evicted.insert(*pod);
        }
        evicted
    }

    /// Creates a new pod for each evicted one. `answering` are the webhooks that answered before the evictions. Returns how many
    /// seconds the new pods need until the budgets count them.
    fn replace(&mut self, evicted: &[(usize, usize)], answering: &[bool]) -> u64 {
        for (forecast, pod) in evicted {
            let state = &self.cluster.pods[*pod];
            let app = &self.cluster.apps[state.app];
            let [_, refused_as_unmanaged] = &state.refusals;
            if !state.is_replaced && refused_as_unmanaged.is_some() {
                let drain = &mut self.drains[*forecast];
                // A blocked drain refuses the pod, so it stays.
                if drain.verdict != DrainVerdict::Blocked {
                    drain.deleted.push(state.name.clone());
                }
            } else if app.surges && !state.is_followed {
                self.drains[*forecast].waits_ms += app.start.unwrap_or_default() * 1000 + SETTLE_MS;
            } else if state.is_ready && app.ready == 0 && !app.is_job {
                self.note_shortage(*forecast, *pod, String::new());
            }
        }
        let answering_now = self.cluster.answering();
        let mut seconds = RETRY;
        let mut waiting = Vec::new();
        // If there is too little room, it is uncertain who gets it. So the pods of budgets come last.
        let mut evicted = evicted.to_vec();
        evicted.sort_by_key(|(_, pod)| !self.cluster.pods[*pod].budgets.is_empty());
        for (forecast, pod) in &evicted {
            let state = &self.cluster.pods[*pod];
            if !state.is_replaced {
                continue;
            }
            if !state.budgets.is_empty() {
                let end = if state.is_followed { state.grace } else { 0 };
                seconds = seconds.max(end + self.cluster.apps[state.app].start.unwrap_or_default());
            }
            // A ReplicaSet creates the new pod while the old one still answers.
            let answering = if state.is_followed { answering_now.as_slice() } else { answering };
            if !self.create(*pod, answering) {
                waiting.push((*forecast, *pod));
            }
        }
        for (forecast, pod) in waiting {
            let why = self.why_waiting(pod);
            self.note_shortage(forecast, pod, why);
        }
        seconds
    }

    /// Creates a new pod and puts it on a node. Returns false if a webhook does not answer, or if no node has room.
    fn create(&mut self, pod: usize, answering: &[bool]) -> bool {
        if self.cluster.silent_webhook(pod, answering).is_some() {
            self.refused.push(pod);
            return false;
        }
        let node = self.cluster.placement.find(&self.cluster.pods[pod].demand);
        match node {
            Some(node) => self.start(pod, node),
            None => self.homeless.push(pod),
        }
        node.is_some()
    }

    /// Starts a new pod on a node.
    fn start(&mut self, pod: usize, node: usize) {
        let seconds = self.cluster.apps[self.cluster.pods[pod].app].start.unwrap_or_default();
        self.ready_at.insert(pod, self.now + seconds * 1000);
        match seconds {
            0 => self.cluster.join(pod, node),
            seconds => {
                self.cluster.start(pod, node);
                self.starting.insert(pod, self.now + seconds * 1000);
            }
        }
    }

    /// Creates the pods whose webhooks answer again.
    fn create_refused(&mut self) {
        let answering = self.cluster.answering();
        for pod in std::mem::take(&mut self.refused) {
            self.create(pod, &answering);
        }
    }

    /// Returns why a new pod cannot start.
    fn why_waiting(&self, pod: usize) -> String {
        match self.cluster.silent_webhook(pod, &self.cluster.answering()) {
            Some(webhook) => no_answer(webhook),
            None => self.cluster.placement.why_none(&self.cluster.pods[pod].demand),
        }
    }

    fn note_shortage(&mut self, forecast: usize, pod: usize, why: String) {
        let app = &self.cluster.apps[self.cluster.pods[pod].app];
        let short = &mut self.drains[forecast].short;
        let Some(known) = short.iter_mut().find(|shortage| shortage.application == app.name) else {
            let application = app.name.clone();
            let ms = app.start.unwrap_or_default() * 1000;
            let ready = app.ready;
            let wanted = app.pods;
            let cordoned = String::new();
            return short.push(Shortage { application, ready, wanted, why, ms, lasts_ms: ms, cordoned });
        };
        known.ready = known.ready.min(app.ready);
        if !why.is_empty() {
            known.why = why;
        }
    }

    /// Concludes the drains that have no pods left. Returns whether there were any.
    fn finish(&mut self) -> bool {
        let all = std::mem::take(&mut self.active).into_iter();
        let (done, active): (Vec<ActiveDrain>, _) =
            all.partition(|active| active.pods.is_empty() && active.waits_since.is_none());
        self.active = active;
        for drain in &done {
            self.conclude(drain);
            if drain.is_late {
                self.wait_until(self.now + drain.still_out);
                self.reopen(drain.node);
            }
        }
        !done.is_empty()
    }

    /// Completes the forecast of a drain that has no pods left: its duration, and what slows it down.
    fn conclude(&mut self, drain: &ActiveDrain) {
        let ActiveDrain { forecast, options, node, kept_by, grace, .. } = drain;
        let forecast = &mut self.drains[*forecast];
        if forecast.verdict == DrainVerdict::Blocked {
            forecast.ms = 0;
            return;
        }
        let mut texts: Vec<String> =
            kept_by.iter().map(|budget| self.cluster.budgets[*budget].delay()).collect();
        if drain.has_rounds && kept_by.is_empty() {
            forecast.waits_ms += std::mem::take(&mut forecast.ms) + SETTLE_MS;
        }
        if let Some(app) = drain.awaited.map(|app| &self.cluster.apps[app].name) {
            let pauses = drain.pauses.then(|| format!("the run pauses, because pods of {app} find no node"));
            texts.extend(pauses.or_else(|| {
                (forecast.waits_ms >= LONG_WAIT).then(|| format!("it waits for new pods of {app}"))
            }));
        }
        let whys: BTreeSet<&str> = forecast.short.iter().map(|shortage| shortage.why.as_str()).collect();
        let whys = whys.into_iter().filter(|why| !why.is_empty());
        let waiting = match self.cluster.placement.nodes[*node].comes_back && !options.leaves {
            true => "some pods wait until the node is back",
            false => "some pods find no other node",
        };
        texts.extend(whys.map(|why| Reason::from(waiting).because(why).to_string()));
        forecast.ms += grace * 1000;
        if *grace >= LONG_GRACE {
            texts.push(format!("pods may take {} to end", value::duration(grace * 1000)));
        }
        if forecast.ms > options.timeout {
            let minutes = options.timeout / 60_000;
            texts.push(format!("it can take longer than its timeout of {minutes}m"));
        }
        forecast.verdict = if texts.is_empty() { DrainVerdict::Ok } else { DrainVerdict::Slow };
        forecast.causes = texts.into_iter().map(|text| Cause { text, ..Cause::default() }).collect();
    }

    /// Returns a node to service, with some of the pods that found no node.
    fn reopen(&mut self, node: usize) {
        let state = &mut self.cluster.placement.nodes[node];
        state.is_out = !state.comes_back;
        for pod in std::mem::take(&mut self.homeless) {
            match self.cluster.placement.fits(&self.cluster.pods[pod].demand, node) {
                true => self.start(pod, node),
                false => self.homeless.push(pod),
            }
        }
        self.note_recovery(node);
    }

    /// Finds the applications that are still short of pods after the run, because a drained node stays cordoned.
    fn note_cordoned(&mut self) {
        let placement = &self.cluster.placement;
        let cordoned = |drain: &DrainForecast| {
            let node = placement.node(&drain.node)?;
            (!placement.nodes[node].comes_back).then(|| (node, drain.node.clone()))
        };
        let cordoned: BTreeMap<usize, String> = self.drains.iter().filter_map(cordoned).collect();
        for (node, name) in cordoned {
            // Only the pods count that could start if a person uncordoned the node.
            self.cluster.placement.nodes[node].is_out = false;
            let Cluster { placement, pods, apps, .. } = &self.cluster;
            let waiting = self.homeless.iter().map(|pod| &pods[*pod]);
            let waiting = waiting.filter(|pod| placement.fits(&pod.demand, node));
            let waiting: BTreeSet<&str> = waiting.map(|pod| apps[pod.app].name.as_str()).collect();
            for app in waiting {
                let mut shortages = self.drains.iter_mut().rev().flat_map(|drain| drain.short.iter_mut());
                let last = shortages.find(|short| short.application == app && !short.why.is_empty());
                if let Some(shortage) = last {
                    shortage.cordoned.clone_from(&name);
                }
            }
        }
    }

    /// Changes the budgets that block a drain, or gives it up.
    fn give_up(&mut self) {
        let begun = || (0..self.active.len()).filter(|at| self.active[*at].waits_since.is_none());
        let Some(first) = begun().next() else {
            // The forecast continues as if a person had accepted the application.
            self.active[0].pauses = true;
            return self.cordon(0);
        };
        // A drain that only lacks room may continue when another node is back.
        let lacks_room = |active: &ActiveDrain| {
            let mut budgets = active.pods.iter().map(|pod| &self.cluster.pods[*pod].budgets);
            budgets.all(|budgets| self.homeless.iter().any(|pod| self.cluster.pods[*pod].budgets == *budgets))
        };
        let next = begun().find(|at| !lacks_room(&self.active[*at])).unwrap_or(first);
        let blocked = self.blocked_pods(&self.active[next]);
        self.blocked.extend(blocked);
        if self.changes_budgets && self.loosen_budgets(next) {
            return;
        }
        let ActiveDrain { node, pods, is_late, .. } = self.active.remove(next);
        pods.iter().for_each(|pod| self.cluster.move_away(*pod));
        if is_late {
            self.reopen(node);
        }
    }

    /// Returns which budgets keep the pods of a drain on their node.
    fn blocked_pods(&self, drain: &ActiveDrain) -> Vec<BlockedPods> {
        let Cluster { pods: all, budgets: all_budgets, .. } = &self.cluster;
        let mut by_budgets: BTreeMap<&[usize], Vec<usize>> = BTreeMap::new();
        for pod in &drain.pods {
            by_budgets.entry(all[*pod].budgets.as_slice()).or_default().push(*pod);
        }
        let answering = self.cluster.answering();
        let answered = self.cluster.answered();
        let blocked = by_budgets.into_iter().map(|(budgets, pods)| {
            let is_own = |pod: &&usize| all[**pod].budgets.iter().any(|budget| budgets.contains(budget));
            let mut refused = self.refused.iter().filter(is_own);
            let webhook = refused.find_map(|pod| self.cluster.silent_webhook(*pod, &answering));
            // A webhook that did not answer before the run refuses all new pods, and has perhaps refused some already.
            let never_answered = |pod: &usize| self.cluster.silent_webhook(*pod, &answered);
            let webhook = webhook.or_else(|| pods.iter().find_map(never_answered));
            let text = if let [budget] = budgets {
                let missing = webhook.filter(|_| all_budgets[*budget].lacks_pods()).map(no_answer);
                let waiting = self.homeless.iter().chain(&self.refused).find(is_own);
                all_budgets[*budget].block(waiting.map(|pod| self.why_waiting(*pod)).or(missing))
            } else {
                let names: Vec<String> =
                    budgets.iter().map(|budget| all_budgets[*budget].to_string()).collect();
                format!("more than one disruption budget selects them: {}", names.join(", "))
            };
            BlockedPods {
                drain: drain.forecast,
                budgets: budgets.to_vec(),
                text,
                webhook: webhook.map(str::to_string),
                lacks_room: budgets.len() == 1 && self.homeless.iter().any(|pod| is_own(&pod)),
                pods: pods.iter().map(|pod| all[*pod].name.clone()).collect(),
            }
        });
        blocked.collect()
    }

    /// Changes the budgets that block a drain as little as possible. Returns false if there are only pods with several budgets.
    fn loosen_budgets(&mut self, drain: usize) -> bool {
        // By budget, whether it keeps Ready pods, and whether it keeps others.
        let mut keeps: BTreeMap<usize, (bool, bool)> = BTreeMap::new();
        for pod in self.active[drain].pods.iter().map(|pod| &self.cluster.pods[*pod]) {
            if let [budget] = existing(&self.cluster.budgets, &pod.budgets)[..] {
                let (ready, others) = keeps.entry(budget).or_default();
                *ready |= pod.is_ready;
                *others |= !pod.is_ready;
            }
        }
        let is_any = !keeps.is_empty();
        for (budget, (ready, others)) in keeps {
            let worst = ready.then(|| self.worst_case(budget, drain));
            // The pods that find a node move one after another, so one of them is always missing.
            let needed = worst.map(|(healthy, can_move)| healthy - i32::from(can_move));
            // If no pod is healthy, the API evicts the others only with this policy.
            let frees_unready = others && worst.is_none_or(|(healthy, _)| healthy == 0);
            self.cluster.budgets[budget].loosen(needed, frees_unready);
        }
        is_any
    }

    /// Returns how many pods of a budget are healthy after the current drains, before a node is back, and whether one of the
    /// drained pods finds another node. If there is too little room, other pods get it.
    fn worst_case(&mut self, budget: usize, drain: usize) -> (i32, bool) {
        let answering = self.cluster.answering();
        let all = &self.cluster.pods;
        let is_open = |node: usize| !self.cluster.placement.nodes[node].is_out;
        let kept = self.active.iter().flat_map(|active| &active.pods).copied();
        let mut own: Vec<usize> = kept.filter(|pod| all[*pod].counts_for(budget)).collect();
        // Pods that never share a node can leave one after the other: the next drain waits until this node is back.
        let this = &self.active[drain];
        let comes_back = self.cluster.placement.nodes[this.node].comes_back && !this.options.leaves;
        if comes_back && own.iter().all(|pod| self.cluster.apps[all[*pod].app].is_apart) {
            own.retain(|pod| this.pods.contains(pod));
        }
        let moved = self.evicted.iter().copied();
        let moved = moved.filter(|pod| all[*pod].counts_for(budget) && all[*pod].node.is_some_and(is_open));
        let moved: Vec<usize> = moved.collect();
        // A waiting pod could have got the node of a moved one.
        let mut order: Vec<usize> = Vec::new();
        if !moved.is_empty() {
            order.extend(self.homeless.iter().copied().filter(|pod| !all[*pod].counts_for(budget)));
        }
        own.extend(moved);
        order.extend(&own);
        order.retain(|pod| self.cluster.silent_webhook(*pod, &answering).is_none());
        let Cluster { placement, pods: all, budgets, .. } = &mut self.cluster;
        let order = order.into_iter().map(|pod| (pod, &all[pod].demand, all[pod].node));
        let found = placement.movable(&order.collect::<Vec<_>>()).into_iter();
        let found = found.filter(|pod| all[*pod].counts_for(budget)).count();
        (budgets[budget].healthy - own.len() as i32 + found as i32, found > 0)
    }
}

fn no_answer(webhook: &str) -> String {
    format!("the webhook {webhook} does not answer, and no pod can be created without it")
}

/// Returns why a drain refuses pods before the first eviction.
fn refusals(all: &[PodState], pods: &[usize], options: &DrainStep) -> Vec<Cause> {
    let mut refused: BTreeMap<(&str, &str), Cause> = BTreeMap::new();
    let rules = [(options.emptydir, ALLOW_EMPTYDIR), (options.unmanaged, ALLOW_UNMANAGED)];
    for pod in pods.iter().map(|pod| &all[*pod]) {
        for ((is_allowed, fix), why) in rules.iter().zip(&pod.refusals) {
            if let Some(why) = why.as_deref().filter(|_| !is_allowed) {
                let cause = || Cause { text: why.to_string(), fix: fix.to_string(), ..Cause::default() };
                refused.entry((why, *fix)).or_insert_with(cause).pods.push(pod.name.clone());
            }
        }
    }
    refused.into_values().collect()
}
