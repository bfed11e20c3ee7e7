//! The handle of a drain: the pods to evict and their progress. Another process can continue the
//! drain with it. An outdated handle does no harm, because each eviction contains the UID of the pod.

use std::time::Duration;

use dsl::value::Value;
use engine::problem::{Advice, Failure, Reason, Remedy};
use serde_json::json;

use super::evict_request::EvictionTarget;
use super::pods::DrainedPod;
use crate::verb::{Result, count, number, read_text, read_texts, record, texts};

/// How often the node is polled.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The field of the handle with [`DrainState::blocked_by`].
pub(super) const BLOCKED_BY: &str = "blocked_by";

/// The state of a drain.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DrainState {
    /// The number of pods at the start.
    pub(crate) total: usize,
    /// The pods that still exist.
    pub(crate) pods: Vec<PodToEvict>,
    /// The persistent volumes that must be detached after the evictions.
    pub(crate) volumes: Vec<String>,
    /// Since when it waits for the end of Jobs and bare pods, as the time since the Unix epoch. It has no `pods` until then.
    pub(crate) awaits_jobs: Option<Duration>,
    /// When the last pod was gone, as the time since the Unix epoch.
    pub(crate) gone: Option<Duration>,
    /// Since when the kubelet cannot stop pods, as the time since the Unix epoch.
    pub(crate) away: Option<Duration>,
    /// When the load balancers have stopped sending traffic to the node, as the time since the Unix epoch.
    pub(crate) leaves_balancers: Option<Duration>,
    /// The other cordoned nodes that may take the pod for which the drain waits.
    pub(crate) blocked_by: Vec<String>,
    /// The workloads for which the drain has started over, because a pod arrived on the cordoned node.
    pub(crate) arrived: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PodToEvict {
    /// The identity of the pod.
    pub(crate) target: EvictionTarget,
    /// Whether the API accepted the eviction.
    pub(crate) evicted: bool,
    /// The time of the next request, since the Unix epoch.
    pub(crate) retry: Duration,
    /// Why the last request was not accepted.
    pub(crate) why: Reason,
}

impl PodToEvict {
    /// Finds the pod in a list of the API.
    pub(super) fn find<'p>(&self, pods: &'p [DrainedPod]) -> Option<&'p DrainedPod> {
        pods.iter().find(|pod| pod.target == self.target)
    }

    /// Returns whether the pod is in a list of the API, and still needs its eviction.
    pub(super) fn is_kept(&self, pods: &[DrainedPod]) -> bool {
        !self.evicted && self.find(pods).is_some()
    }
}

impl DrainState {
    /// Creates the state for the eviction of these pods.
    pub(crate) fn new(pods: Vec<DrainedPod>, volumes: Vec<String>) -> DrainState {
        let victim = |DrainedPod { target, end, .. }| {
            // A pod that is already ending needs no eviction.
            PodToEvict { target, evicted: end.is_some(), retry: Duration::ZERO, why: Reason::default() }
        };
        let total = pods.len();
        DrainState { total, pods: pods.into_iter().map(victim).collect(), volumes, ..DrainState::default() }
    }

    /// Returns a summary of the finished drain.
    pub(crate) fn summary(&self) -> String {
        let pods = format!("{} evicted", count(self.total, "pod"));
        match self.volumes.as_slice() {
            [] => pods,
            volumes => format!("{pods}; still attached: {}", volumes.join(", ")),
        }
    }

    /// Converts the state to a handle for the journal.
    pub(crate) fn to_value(&self) -> Value {
        // A record for each pod would need several times the memory, and a large cluster has very many pods.
        let pod = |PodToEvict { target, evicted, retry, why }: &PodToEvict| {
            let EvictionTarget { uid, namespace, name } = target;
            let text = |why: &str| format!("{namespace}/{name}/{uid}/{evicted}/{}/{why}", retry.as_millis());
            let parts: Vec<String> = why.parts().into_iter().map(str::to_string).collect();
            if why.cause.is_none() && why.advice.is_none() && parts.len() < 2 {
                return Value::Text(text(why));
            }

            let mut items =
                vec![Value::Text(text("")), texts(&parts), Value::Text(json!(why.cause).to_string())];
            if let Some(advice) = &why.advice {
                items.push(Value::Text(json!((advice.to_string(), advice.remedies())).to_string()));
            }
            Value::List(items)
        };
        let time = |at: Option<Duration>| at.map_or(Value::None, |at| number(at.as_millis()));
        record([
            ("total", number(self.total)),
            ("pods", Value::List(self.pods.iter().map(pod).collect())),
            ("volumes", texts(&self.volumes)),
            ("gone", time(self.gone)),
            ("away", time(self.away)),
            ("jobs", time(self.awaits_jobs)),
            ("balancers", time(self.leaves_balancers)),
            (BLOCKED_BY, texts(&self.blocked_by)),
            ("arrived", texts(&self.arrived)),
        ])
    }

    /// Reads the state from a handle.
    pub(crate) fn from_value(value: &Value) -> Result<DrainState> {
        read(value).ok_or_else(|| Failure::unknown("cannot read this drain's state from the journal"))
    }
}

fn read(value: &Value) -> Option<DrainState> {
    let pod = |value: &Value| match value {
        Value::Text(text) => pod_of_text(text),
        // The pod has a reason with causes.
        Value::List(items) => {
            let mut why: Reason = read_texts(items.get(1)).into_iter().collect();
            why.cause = serde_json::from_str(read_text(items.get(2))).ok();
            if let Ok((text, remedies)) =
                serde_json::from_str::<(String, Vec<Remedy>)>(read_text(items.get(3)))
            {
                why = why.advising(Advice::with_remedies(&text, remedies));
            }
            Some(PodToEvict { why, ..pod_of_text(items.first()?.as_text()?)? })
        }
        _ => None,
    };
    let Value::List(pods) = value.get("pods")? else {
        return None;
    };
    let Value::Number(total) = value.get("total")? else {
        return None;
    };
    Some(DrainState {
        total: usize::try_from(*total).ok()?,
        pods: pods.iter().map(pod).collect::<Option<_>>()?,
        volumes: read_texts(Some(value.get("volumes")?)),
        gone: read_time(value.get("gone")?),
        away: value.get("away").and_then(read_time),
        awaits_jobs: value.get("jobs").and_then(read_time),
        leaves_balancers: value.get("balancers").and_then(read_time),
        blocked_by: read_texts(value.get(BLOCKED_BY)),
        arrived: read_texts(value.get("arrived")),
    })
}

fn read_time(value: &Value) -> Option<Duration> {
    let Value::Number(ms) = value else { return None };
    Some(Duration::from_millis(u64::try_from(*ms).ok()?))
}

fn pod_of_text(text: &str) -> Option<PodToEvict> {
    // The last part can contain slashes.
    let parts: Vec<&str> = text.splitn(6, '/').collect();
    let [namespace, name, uid, evicted, retry, why] = parts[..] else { return None };
    Some(PodToEvict {
        target: EvictionTarget { uid: uid.into(), namespace: namespace.into(), name: name.into() },
        evicted: evicted == "true",
        retry: Duration::from_millis(retry.parse().ok()?),
        why: why.into(),
    })
}

#[cfg(test)]
mod tests {
    use engine::problem::RootCause;

    use super::*;
    use crate::verb::with_fields;

    fn state() -> DrainState {
        let target =
            |name: &str| EvictionTarget { uid: "u-1".into(), namespace: "shop".into(), name: name.into() };
        let pod = |name: &str| DrainedPod { target: target(name), ..DrainedPod::default() };
        let mut state = DrainState::new(vec![pod("db-0"), pod("db-1")], vec!["pv-7".into()]);
        let retry = Duration::from_millis(1_795_262_585_123);
        let why = "PDB shop/db needs 2 healthy pods, has 1".into();
        state.pods[1] = PodToEvict { target: target("db-1"), evicted: true, retry, why };
        state
    }

    #[test]
    fn a_handle_has_the_whole_state() {
        let state =
            DrainState { gone: Some(Duration::from_secs(1)), arrived: vec!["shop/db".into()], ..state() };
        let handle = state.to_value();
        assert_eq!(DrainState::from_value(&handle), Ok(state));
        let damaged = with_fields(&handle, [("pods", texts(&["shop/db-0".into()]))]);
        assert!(DrainState::from_value(&damaged).is_err());
    }

    #[test]
    fn the_handle_keeps_the_causes_of_a_blocked_pod() {
        let mut state = DrainState::new(vec![DrainedPod::default()], Vec::new());
        state.pods[0].why = Reason::from("PDB shop/db")
            .because("a <- b")
            .because("c")
            .blaming(RootCause::node("w2"))
            .advising(Advice::new("add ", Remedy::set("surge", true), ""));
        let read = DrainState::from_value(&state.to_value()).unwrap();
        assert_eq!(read.pods[0].why.parts(), ["PDB shop/db", "a <- b", "c"]);
        assert_eq!(read, state);
    }
}
