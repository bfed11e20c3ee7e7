//! Claims: the facts that steps need, ensure, follow and end, such as `drained(w1)`. Files contain only their text.

use std::fmt;

use serde::de::value::{Error, StrDeserializer};
use serde::{Deserialize, Serialize, Serializer};

use crate::text::like_text;

/// The subject of a claim about any node.
pub const ANY: &str = "*";

/// A fact about a node, a group of nodes or the cluster. It dereferences to its text.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Deserialize)]
#[serde(from = "String")]
pub struct Claim {
    text: String,
    /// The meaning of the word before the bracket.
    pub name: ClaimName,
}

/// The names of claims that have a meaning for kup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClaimName {
    /// A step has changed the node. Each step that changes a node ensures this. It prepares nothing.
    Changed,
    /// The API server has another version.
    #[serde(rename = "apiserver")]
    ApiServer,
    /// The upgrade of the control plane has begun on its first node.
    Applied,
    /// The controller manager or the scheduler has another version.
    Controllers,
    /// The kubelet runs another version.
    Kubelet,
    /// Another version of the kubelet is installed. Until it is restarted, the old one can still run.
    KubeletInstalled,
    /// The installed kubelet runs.
    KubeletRestarted,
    /// The kubelet has another configuration. The version of the configuration is not that of the kubelet.
    KubeletConfigured,
    /// kube-proxy has another version.
    Proxy,
    /// The node has the package repository of another minor version.
    Repository,
    /// The node takes no new pods.
    Cordoned,
    /// The node is cordoned, and its pods are evicted.
    Drained,
    /// A step has changed the etcd member of the node.
    EtcdMember,
    /// A snapshot of etcd exists.
    Snapshot,
    /// The static pods of the node are stopped.
    Stopped,
    /// The API server of the node gets no new clients: it has left its load balancer and its virtual address.
    OutOfRotation,
    /// The workloads are noted.
    Workloads,
    /// The node has left etcd, or was reset.
    Left,
    /// The node is deleted.
    Deleted,
    /// The node has rebooted.
    Kernel,
    /// A step disrupts its own node, runs a command on it, or writes the manifest of a static pod. No claim has this name: the
    /// laws add it to their facts.
    #[serde(skip)]
    Interrupted,
    /// Any other name.
    #[serde(other)]
    Other,
}

/// A way in which a node stays out of service after a step, until another step ends it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum LastingOutage {
    /// Until `uncordon`.
    Cordoned,
    /// Until `start static pods`.
    Stopped,
    /// Until `return to service`.
    OutOfRotation,
}

impl Claim {
    /// Returns the word before the bracket, and the subject: `drained` and `w1`.
    pub fn parts(&self) -> (&str, &str) {
        self.strip_suffix(')').and_then(|text| text.split_once('(')).unwrap_or((&self.text, ""))
    }

    /// Returns what the claim is about, for example the name of a node.
    pub fn subject(&self) -> &str {
        self.parts().1
    }

    /// Returns whether the claim has this name and this subject.
    pub fn is(&self, name: ClaimName, subject: &str) -> bool {
        self.name == name && self.subject() == subject
    }
}

impl ClaimName {
    /// Returns the subject of the first claim with this name.
    pub fn subject_in(self, claims: &[Claim]) -> Option<&str> {
        self.subjects_in(claims).next()
    }

    /// Returns the subjects of all claims with this name.
    pub fn subjects_in(self, claims: &[Claim]) -> impl Iterator<Item = &str> {
        claims.iter().filter(move |claim| claim.name == self).map(Claim::subject)
    }

    /// Returns whether one of the claims has this name.
    pub fn is_in(self, claims: &[Claim]) -> bool {
        claims.iter().any(|claim| claim.name == self)
    }

    /// Returns whether the node is out of service until it is uncordoned or deleted.
    pub(crate) fn is_cordoned(self) -> bool {
        matches!(self, ClaimName::Cordoned | ClaimName::Drained)
    }

    /// Returns how the node is out of service while the claim holds.
    pub(crate) fn absence(self) -> Option<LastingOutage> {
        match self {
            ClaimName::Stopped => Some(LastingOutage::Stopped),
            ClaimName::OutOfRotation => Some(LastingOutage::OutOfRotation),
            other => other.is_cordoned().then_some(LastingOutage::Cordoned),
        }
    }

    /// Returns whether the node leaves etcd or the cluster.
    pub(crate) fn is_departure(self) -> bool {
        matches!(self, ClaimName::Left | ClaimName::Deleted)
    }
}

impl From<String> for Claim {
    fn from(text: String) -> Claim {
        let word = StrDeserializer::<Error>::new(text.split('(').next().unwrap_or_default());
        Claim { name: ClaimName::deserialize(word).unwrap_or(ClaimName::Other), text }
    }
}

like_text!(Claim, text);

/// The hash of a plan contains this form.
impl fmt::Debug for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(f)
    }
}

impl Serialize for Claim {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_has_a_name_and_a_subject() {
        assert!(Claim::from("apiserver(cp1)").is(ClaimName::ApiServer, "cp1"));
        assert!(Claim::from("kubelet_installed(w1)").is(ClaimName::KubeletInstalled, "w1"));
        assert!(Claim::from("kernel(w1)").is(ClaimName::Kernel, "w1"));
        assert!(Claim::from("interrupted(w1)").is(ClaimName::Other, "w1"), "only the laws use this name");
        assert_eq!(Claim::from("linked(w1, w2)").parts(), ("linked", "w1, w2"));
    }

    #[test]
    fn files_and_hashes_contain_only_the_text() {
        let claim = Claim::from("drained(w1)");
        let text = r#""drained(w1)""#;
        assert_eq!(serde_json::to_string(&claim).unwrap(), text);
        assert_eq!(serde_json::from_str::<Claim>(text).unwrap(), claim);
        assert_eq!(format!("{claim:?}"), text);
    }
}
