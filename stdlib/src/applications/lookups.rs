//! Answers from the watch that a waiting step would otherwise ask of the API at each look.

use super::Watch;
use super::follow::Sight;
use super::pods::Ending;
use crate::api::LiveNode;
use crate::verb::*;

/// How long kup uses the state of a node while it waits for pods. Kubernetes needs 40 seconds to notice that a kubelet is gone.
const NODE_AGE: Duration = Duration::from_secs(5);

/// The state of a pod in the watch.
pub(crate) enum PodState {
    /// It is gone, has finished, or is newer than the watch.
    Unknown,
    Living,
    Ending(Ending),
}

impl Watch {
    /// Returns whether each change of a pod arrives at once.
    pub(crate) fn is_watching(&self) -> bool {
        self.state().sight == Sight::Watching
    }

    pub(crate) fn pod_state(&self, uid: &str) -> PodState {
        match self.state().pods.get(uid).map(|pod| pod.ending.clone()) {
            None => PodState::Unknown,
            Some(None) => PodState::Living,
            Some(Some(ending)) => PodState::Ending(*ending),
        }
    }

    /// Returns a node as it was a few seconds ago, or `None` if it did not exist.
    pub(crate) async fn recent_node(&self, node: &str) -> Result<Option<LiveNode>> {
        if let Some((live, read_at)) = self.state().recent_nodes.get(node)
            && self.now() < *read_at + NODE_AGE
        {
            return Ok(live.clone());
        }

        let live = api::find_live_node(&self.kube, node).await?;
        self.state().recent_nodes.insert(node.to_string(), (live.clone(), self.now()));
        Ok(live)
    }
}
