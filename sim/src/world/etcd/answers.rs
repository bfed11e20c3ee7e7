//! The answers of the etcd members to requests, as etcdctl prints them.

use runtime::port::Output;
use serde_json::{Value, json};

use super::{EtcdCluster, EtcdMember, IN_USE};
use crate::cli::{error, exit, json_line, success};
use crate::object::without_nulls;
use crate::world::layout::url;

/// The error of a client that gets no answer.
const DEADLINE: &str = "context deadline exceeded";

impl EtcdCluster {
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
    fn health_error(&self, member: &EtcdMember) -> Option<&'static str> {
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
        let (up, down): (Vec<&EtcdMember>, Vec<&EtcdMember>) =
            self.members.values().partition(|m| self.is_healthy(m));
        let status = |m: &&EtcdMember| self.status_of(m, &m.endpoint(), leader.id, revision);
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

    fn status_of(&self, member: &EtcdMember, endpoint: &str, leader: u64, revision: u64) -> Value {
        let EtcdMember { id, version, size, .. } = member;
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
        let member = |(name, m): (&String, &EtcdMember)| {
            let peer = url(&m.address, 2380);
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
