//! The etcd members of the cluster, their quorum, and the output of etcdctl.

use indexmap::IndexMap;
use runtime::port::Output;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::cli::{error, exit, json_line, success};
use crate::node::Files;
use crate::pod::without_nulls;
use crate::random::Random;

/// The etcd cluster.
#[derive(Clone, Debug, Default)]
pub struct Etcd {
    /// The members by node name.
    pub members: IndexMap<String, Member>,
    /// The raft term. It increases with each election.
    term: u64,
    leader: Option<String>,
    /// The data that the last quorum had.
    current_data: Data,
}

/// The data on the disk of a member. Members with different data belong to different clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Data {
    /// The cluster ID. It depends on the token and on the list of members.
    pub cluster: u64,
    /// The revision of the snapshot that the data was restored from. `None` for a cluster that was never restored.
    pub revision: Option<u64>,
}

impl Default for Data {
    fn default() -> Data {
        Data::FIRST
    }
}

impl Data {
    /// The data of a new cluster.
    pub(crate) const FIRST: Data = Data { cluster: 0x1f2e_3d4c_5b6a_7988, revision: None };

    /// Returns the path of the database file in a data directory.
    pub(crate) fn path(folder: &str) -> String {
        format!("{folder}/member/snap/db")
    }

    /// Reads the data from a data directory.
    pub(crate) fn read(files: &Files, folder: &str) -> Option<Data> {
        serde_json::from_str(&files.text(&Data::path(folder))?).ok()
    }

    /// Writes the data to a data directory.
    pub(crate) fn write(self, files: &mut Files, folder: &str) {
        files.write(&Data::path(folder), json!(self).to_string(), 0o600);
    }

    /// Creates the data that a restore writes.
    pub(crate) fn restored(token: &str, members: &str, revision: Option<u64>) -> Data {
        let mut members: Vec<&str> = members.split(',').collect();
        members.sort_unstable();
        let digest = Sha256::digest(format!("{token} {}", members.join(",")));
        let cluster = digest[..8].iter().fold(0, |id, byte| (id << 8) | u64::from(*byte));
        Data { cluster, revision }
    }
}

/// An etcd member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Whether the member responds.
    pub up: bool,
    /// The version of its binary, such as `3.5.24`.
    pub version: String,
    /// The member ID.
    pub id: u64,
    /// The address for clients.
    pub address: String,
    /// The data of the member. `None` if its data directory is empty.
    pub data: Option<Data>,
    /// The size of the database on the disk, in bytes. [`IN_USE`] bytes of it are in use.
    pub size: u64,
    /// Whether the member receives the data, but does not vote yet.
    pub learner: bool,
    /// Whether the member has raised the alarm `NOSPACE`. etcd then refuses all writes.
    pub full: bool,
}

/// The error of a client that gets no answer.
const DEADLINE: &str = "context deadline exceeded";

/// The part of each database that is in use, in bytes.
pub const IN_USE: u64 = 40_960;
/// The size of a database on the disk after weeks of changes, in bytes.
const GROWN_SIZE: u64 = 81_920;

impl Etcd {
    /// Adds a running member.
    pub fn join(&mut self, name: &str, version: &str, address: String) {
        // Real IDs have 64 bits. These have 53 bits, because JSON readers that use doubles would round larger numbers.
        let id = Random::named(0, name).bits() >> 11;
        let member = Member {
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

    /// Answers `member remove ID`.
    pub(crate) fn remove_member(&mut self, id: &str) -> Output {
        if !self.quorum() {
            return no_quorum();
        }
        let id = u64::from_str_radix(id, 16).unwrap_or_default();
        let Some(name) = self.find(|member| member.id == id) else {
            return error(format!("etcdserver: member not found ({id:x})"));
        };
        // The remaining members must have a quorum (`strict-reconfig-check`).
        let started = self.members.iter().filter(|(other, member)| **other != name && member.up).count();
        if 2 * started < self.members.len() {
            return error("etcdserver: re-configuration failed due to not enough started members");
        }
        self.leave(&name);
        success(format!("Member {id:x} removed from cluster {:x}\n", self.current_data.cluster))
    }

    /// Returns the data that the cluster serves.
    pub(crate) fn data(&self) -> Data {
        self.current_data
    }

    /// Returns whether more than half of the members respond and have the same data.
    pub fn quorum(&self) -> bool {
        self.quorum_data().is_some()
    }

    /// Returns the data that more than half of the members have and serve.
    fn quorum_data(&self) -> Option<Data> {
        let voters = || self.members.values().filter(|m| !m.learner);
        let having = |data: Data| voters().filter(|m| m.up && m.data == Some(data)).count();
        let mut all = self.members.values().filter_map(|m| m.data);
        all.find(|data| 2 * having(*data) > voters().count())
    }

    /// Returns the data that now has a quorum, if it differs from the data that had the last quorum.
    pub(crate) fn new_data(&mut self) -> Option<Data> {
        let data = self.quorum_data().filter(|data| *data != self.current_data)?;
        self.current_data = data;
        Some(data)
    }

    /// Updates the data of a member at its start. Restored data gives the member a new ID.
    pub(crate) fn set_data(&mut self, name: &str, data: Option<Data>) {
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
    fn is_healthy(&self, member: &Member) -> bool {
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
    fn find(&self, has: impl Fn(&Member) -> bool) -> Option<String> {
        self.members.iter().find(|(_, member)| has(member)).map(|(name, _)| name.clone())
    }

    fn elect(&mut self) {
        // Without a quorum, no member is healthy.
        let can_lead = |member: &Member| !member.learner && self.is_healthy(member);
        if !self.leader.as_ref().and_then(|name| self.members.get(name)).is_some_and(can_lead) {
            self.leader = self.find(can_lead);
            self.term += u64::from(self.leader.is_some());
        }
    }

    /// Answers `endpoint health -w json` on a node, which checks only the node's own member.
    pub(crate) fn own_health(&self, node: &str, endpoint: &str) -> Output {
        let error = match self.members.get(node) {
            Some(member) => self.health_error(member),
            None => (!self.quorum()).then_some(DEADLINE),
        };
        health([(endpoint.to_string(), error)], "8.917412ms")
    }

    /// Answers `endpoint health --cluster -w json`.
    pub(crate) fn health(&self) -> Output {
        health(
            self.members.values().map(|member| (member.endpoint(), self.health_error(member))),
            "9.482731ms",
        )
    }

    /// Returns why etcdctl calls a member unhealthy. It reads a key, which a learner refuses, and since 3.5 it then lists the
    /// alarms (etcd: etcdctl/ctlv3/command/ep_command.go).
    fn health_error(&self, member: &Member) -> Option<&'static str> {
        if !self.is_healthy(member) {
            Some(DEADLINE)
        } else if member.learner {
            Some("etcdserver: rpc not supported for learner")
        } else {
            (self.is_full() && !member.version.starts_with("3.4.")).then_some("Active Alarm(s): NOSPACE ")
        }
    }

    /// Answers `endpoint status --cluster -w json`. Members that do not respond appear only on stderr.
    pub(crate) fn status(&self, revision: u64) -> Output {
        let Some(leader) = self.leader().and_then(|l| self.members.get(l)) else { return no_quorum() };
        let (up, down): (Vec<&Member>, Vec<&Member>) =
            self.members.values().partition(|m| self.is_healthy(m));
        let status = |m: &&Member| self.status_of(m, &m.endpoint(), leader.id, revision);
        let all: Value = up.iter().map(status).collect();
        let stderr = down.iter().map(|m| no_status(&m.endpoint())).collect();
        Output { code: i32::from(!down.is_empty()), stdout: format!("{all}\n"), stderr }
    }

    /// Answers `endpoint status -w json` on a node, for the node's own member. The member responds even
    /// without a leader.
    pub(crate) fn own_status(&self, node: &str, endpoint: &str, revision: u64) -> Output {
        let Some(member) = self.members.get(node).filter(|m| m.up) else {
            return exit(1, "null\n", no_status(endpoint));
        };
        let leader = self.leader().and_then(|l| self.members.get(l)).map_or(0, |l| l.id);
        json_line(json!([self.status_of(member, endpoint, leader, revision)]))
    }

    /// Answers `move-leader ID`, sent to the member on a node.
    pub(crate) fn move_leader(&mut self, node: &str, id: &str) -> Output {
        let own = self.members.get(node).map_or(0, |m| m.id);
        if self.leader() != Some(node) {
            return error("no leader endpoint given at [https://127.0.0.1:2379]");
        }
        let wanted = u64::from_str_radix(id, 16).ok();
        let Some(next) = self.find(|member| Some(member.id) == wanted && member.up) else {
            return error("etcdserver: bad leader transferee");
        };
        self.leader = Some(next);
        self.term += 1;
        success(format!("Leadership transferred from {own:x} to {id}\n"))
    }

    /// Answers `defrag`, sent to the member on a node.
    pub(crate) fn defrag(&mut self, node: &str, endpoint: &str) -> Output {
        let Some(member) = self.members.get_mut(node).filter(|m| m.up) else { return no_quorum() };
        member.size = member.size.min(IN_USE);
        success(format!("Finished defragmenting etcd member[{endpoint}]\n"))
    }

    fn status_of(&self, member: &Member, endpoint: &str, leader: u64, revision: u64) -> Value {
        let Member { id, version, size, .. } = member;
        let header = self.header(*id, revision);
        let index = revision + 200;
        let term = self.term + 1;
        let in_use = IN_USE.min(*size);
        json!({
            "Endpoint": endpoint,
            "Status": {
                "header": header,
                "version": version,
                "dbSize": size,
                "leader": leader,
                "raftIndex": index,
                "raftTerm": term,
                "raftAppliedIndex": index,
                "dbSizeInUse": in_use,
            },
        })
    }

    /// Answers `member list -w json`.
    pub(crate) fn member_list(&self) -> Output {
        if !self.quorum() {
            return no_quorum();
        }
        let member = |(name, m): (&String, &Member)| {
            let peer = format!("https://{}:2380", m.address);
            let client = m.endpoint();
            let learner = m.learner.then_some(true);
            without_nulls(json!({
                "ID": m.id,
                "name": name,
                "peerURLs": [peer],
                "clientURLs": [client],
                "isLearner": learner,
            }))
        };
        let members: Vec<Value> = self.members.iter().map(member).collect();
        let first = self.members.values().next().map_or(0, |m| m.id);
        let header =
            json!({"cluster_id": self.current_data.cluster, "member_id": first, "raft_term": self.term + 1});
        json_line(json!({"header": header, "members": members}))
    }

    /// Returns whether etcd refuses writes, because a member has no space left.
    pub(crate) fn is_full(&self) -> bool {
        self.members.values().any(|m| m.full)
    }

    /// Answers `alarm list -w json`.
    pub(crate) fn alarm_list(&self, revision: u64) -> Output {
        if !self.quorum() {
            return no_quorum();
        }
        let first = self.members.values().next().map_or(0, |m| m.id);
        let mut answer = json!({"header": self.header(first, revision)});
        if self.is_full() {
            // 1 is NOSPACE (etcd: api/etcdserverpb/rpc.proto, AlarmType).
            let full = self.members.values().filter(|m| m.full);
            answer["alarms"] = full.map(|m| json!({"memberID": m.id, "alarm": 1})).collect();
        }
        json_line(answer)
    }

    fn header(&self, member: u64, revision: u64) -> Value {
        json!({"cluster_id": self.current_data.cluster, "member_id": member, "revision": revision, "raft_term": self.term + 1})
    }
}

impl Member {
    /// Returns the URL for clients.
    pub(crate) fn endpoint(&self) -> String {
        format!("https://{}:2379", self.address)
    }
}

/// Formats the health of endpoints, each with its error if it has one. `took` is the time of a response.
fn health(endpoints: impl IntoIterator<Item = (String, Option<&'static str>)>, took: &str) -> Output {
    let show = |(endpoint, error)| match error {
        None => json!({"endpoint": endpoint, "health": true, "took": took}),
        Some(DEADLINE) => json!({
            "endpoint": endpoint,
            "health": false,
            "took": "5.001292715s",
            "error": "context deadline exceeded",
        }),
        Some(error) => json!({"endpoint": endpoint, "health": false, "took": took, "error": error}),
    };
    let all: Vec<Value> = endpoints.into_iter().map(show).collect();
    let output =
        if all.iter().all(|e| e["health"] == true) { success("") } else { error("unhealthy cluster") };
    Output { stdout: format!("{}\n", Value::Array(all)), ..output }
}

fn no_status(endpoint: &str) -> String {
    format!("Failed to get the status of endpoint {endpoint} (context deadline exceeded)\n")
}

/// Returns the error of etcdctl without a leader.
pub(crate) fn no_quorum() -> Output {
    error(DEADLINE)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn three() -> Etcd {
        let mut etcd = Etcd::default();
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
