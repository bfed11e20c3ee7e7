//! The etcd members of the cluster: their data, their quorum and their leader.

pub(crate) mod answers;

use engine::hash::Sha256;
use indexmap::IndexMap;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::files::NodeFileSystem;
use super::layout::url;
use crate::random::Random;

/// The etcd cluster.
#[derive(Clone, Debug, Default)]
pub struct EtcdCluster {
    /// The members by node name.
    pub members: IndexMap<String, EtcdMember>,
    /// The raft term. It increases with each election.
    term: u64,
    leader: Option<String>,
    /// The data that the last quorum had.
    current_data: MemberData,
}

/// The data on the disk of a member. Members with different data belong to different clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberData {
    /// The cluster ID. It depends on the token and on the list of members.
    pub cluster: u64,
    /// The revision of the snapshot that the data was restored from. `None` for a cluster that was never restored.
    pub revision: Option<u64>,
}

impl Default for MemberData {
    fn default() -> MemberData {
        MemberData::FIRST
    }
}

impl MemberData {
    /// The data of a new cluster.
    pub(crate) const FIRST: MemberData = MemberData { cluster: 0x1f2e_3d4c_5b6a_7988, revision: None };

    /// Returns the path of the database file in a data directory.
    pub(crate) fn path(folder: &str) -> String {
        format!("{folder}/member/snap/db")
    }

    /// Reads the data from a data directory.
    pub(crate) fn read(files: &NodeFileSystem, folder: &str) -> Option<MemberData> {
        serde_json::from_str(&files.text(&MemberData::path(folder))?).ok()
    }

    /// Writes the data to a data directory.
    pub(crate) fn write(self, files: &mut NodeFileSystem, folder: &str) {
        files.write(&MemberData::path(folder), json!(self).to_string(), 0o600);
    }

    /// Creates the data that a restore writes.
    pub(crate) fn restored(token: &str, members: &str, revision: Option<u64>) -> MemberData {
        let mut members: Vec<&str> = members.split(',').collect();
        members.sort_unstable();
        let digest = Sha256::digest(format!("{token} {}", members.join(",")));
        let cluster = digest[..8].iter().fold(0, |id, byte| (id << 8) | u64::from(*byte));
        MemberData { cluster, revision }
    }
}

/// An etcd member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdMember {
    /// Whether the member responds.
    pub up: bool,
    /// The version of its binary, such as `3.5.24`.
    pub version: String,
    /// The member ID.
    pub id: u64,
    /// The address for clients.
    pub address: String,
    /// The data of the member. `None` if its data directory is empty.
    pub data: Option<MemberData>,
    /// The size of the database on the disk, in bytes. [`IN_USE`] bytes of it are in use.
    pub size: u64,
    /// Whether the member receives the data, but does not vote yet.
    pub learner: bool,
    /// Whether the member has raised the alarm `NOSPACE`. etcd then refuses all writes.
    pub full: bool,
}

/// The part of each database that is in use, in bytes.
const IN_USE: u64 = 40_960;
/// The size of a database on the disk after weeks of changes, in bytes.
const GROWN_SIZE: u64 = 81_920;

impl EtcdCluster {
    /// Adds a running member.
    pub fn join(&mut self, name: &str, version: &str, address: String) {
        // Real IDs have 64 bits. These have 53 bits, because JSON readers that use doubles would round larger numbers.
        let id = Random::named(0, name).bits() >> 11;
        let member = EtcdMember {
            up: true,
            version: version.to_string(),
            id,
            address,
            data: Some(self.current_data),
            size: GROWN_SIZE,
            learner: false,
            full: false,
        };
        self.members.insert(name.to_string(), member);
        self.elect();
    }

    /// Removes a member from the cluster permanently.
    pub fn leave(&mut self, name: &str) {
        self.members.shift_remove(name);
        self.elect();
    }

    /// Returns the data that the cluster serves.
    pub(crate) fn data(&self) -> MemberData {
        self.current_data
    }

    /// Returns whether more than half of the members respond and have the same data.
    pub fn quorum(&self) -> bool {
        self.quorum_data().is_some()
    }

    /// Returns the data that more than half of the members have and serve.
    fn quorum_data(&self) -> Option<MemberData> {
        let voters = || self.members.values().filter(|m| !m.learner);
        let having = |data: MemberData| voters().filter(|m| m.up && m.data == Some(data)).count();
        let mut all = self.members.values().filter_map(|m| m.data);
        all.find(|data| 2 * having(*data) > voters().count())
    }

    /// Returns the data that now has a quorum, if it differs from the data that had the last quorum.
    pub(crate) fn new_data(&mut self) -> Option<MemberData> {
        let data = self.quorum_data().filter(|data| *data != self.current_data)?;
        self.current_data = data;
        Some(data)
    }

    /// Updates the data of a member at its start. Restored data gives the member a new ID.
    pub(crate) fn set_data(&mut self, name: &str, data: Option<MemberData>) {
        let Some(member) = self.members.get_mut(name).filter(|m| m.data != data) else { return };
        member.data = data;
        member.size = IN_USE;
        if let Some(data) = data {
            member.id = Random::named(data.cluster, name).bits() >> 11;
        }
    }

    /// Returns whether a member responds.
    pub fn is_up(&self, name: &str) -> bool {
        self.members.get(name).is_some_and(|m| m.up)
    }

    /// Returns whether a member responds and has the data of the quorum.
    fn is_healthy(&self, member: &EtcdMember) -> bool {
        member.up && member.data.is_some() && member.data == self.quorum_data()
    }

    /// Returns whether etcd responds to a client on this node. The client asks the member on its node, or any
    /// member if there is none.
    pub(crate) fn answers(&self, node: &str) -> bool {
        self.quorum() && self.members.get(node).is_none_or(|member| self.is_healthy(member))
    }

    /// Returns the leader, if there is a quorum.
    pub fn leader(&self) -> Option<&str> {
        self.leader.as_deref()
    }

    /// Stops or starts a member. If there is no leader afterwards, the first member that responds is elected.
    pub fn set_running(&mut self, name: &str, up: bool) {
        if let Some(member) = self.members.get_mut(name) {
            member.up = up;
            self.elect();
        }
    }

    /// Changes the version of a member.
    pub fn set_version(&mut self, name: &str, version: &str) {
        if let Some(member) = self.members.get_mut(name) {
            member.version = version.to_string();
        }
    }

    /// Returns the name of the first member with a property.
    fn find(&self, has: impl Fn(&EtcdMember) -> bool) -> Option<String> {
        self.members.iter().find(|(_, member)| has(member)).map(|(name, _)| name.clone())
    }

    fn elect(&mut self) {
        // Without a quorum, no member is healthy.
        let can_lead = |member: &EtcdMember| !member.learner && self.is_healthy(member);
        if !self.leader.as_ref().and_then(|name| self.members.get(name)).is_some_and(can_lead) {
            self.leader = self.find(can_lead);
            self.term += u64::from(self.leader.is_some());
        }
    }

    /// Returns whether etcd refuses writes, because a member has no space left.
    pub(crate) fn is_full(&self) -> bool {
        self.members.values().any(|m| m.full)
    }
}

impl EtcdMember {
    /// Returns the URL for clients.
    pub(crate) fn endpoint(&self) -> String {
        url(&self.address, 2379)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::answers::no_quorum;
    use super::*;

    fn three() -> EtcdCluster {
        let mut etcd = EtcdCluster::default();
        for name in ["cp1", "cp2", "cp3"] {
            etcd.join(name, "3.5.24", format!("10.77.0.{}", 11 + etcd.members.len()));
        }
        etcd
    }

    #[test]
    fn three_members_survive_the_loss_of_one_and_not_of_two() {
        let mut etcd = three();
        assert_eq!(etcd.leader(), Some("cp1"));
        etcd.set_running("cp1", false);
        assert!(etcd.quorum());
        assert_eq!(etcd.leader(), Some("cp2"));
        etcd.set_running("cp2", false);
        assert!(!etcd.quorum());
        assert_eq!(etcd.member_list(), no_quorum());
        etcd.set_running("cp1", true);
        assert!(etcd.quorum());
    }

    #[test]
    fn one_sick_member_makes_the_health_of_all_fail() {
        let mut etcd = three();
        assert_eq!(etcd.health().code, 0);
        etcd.set_running("cp3", false);
        let answer = etcd.health();
        assert_eq!((answer.code, answer.stderr.as_str()), (1, "Error: unhealthy cluster\n"));
        let all: Value = serde_json::from_str(&answer.stdout).unwrap();
        assert_eq!(all[0]["health"], true);
        assert_eq!(all[2]["error"], "context deadline exceeded");
    }

    #[test]
    fn a_learner_and_an_alarm_are_not_healthy() {
        let mut etcd = three();
        etcd.members["cp3"].learner = true;
        assert!(etcd.own_health("cp1", "a").ok() && etcd.own_health("cp3", "a").stdout.contains("learner"));
        etcd.members["cp2"].full = true;
        assert!(etcd.own_health("cp1", "a").stdout.contains("Active Alarm(s): NOSPACE"));
    }

    #[test]
    fn the_status_names_leader_and_versions() {
        let mut etcd = three();
        etcd.set_version("cp2", "3.6.5");
        let all: Value = serde_json::from_str(&etcd.status(100).stdout).unwrap();
        assert_eq!(all[1]["Status"]["version"], "3.6.5");
        assert_eq!(all[1]["Status"]["leader"], all[0]["Status"]["header"]["member_id"]);
    }
}
