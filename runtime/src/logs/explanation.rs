//! What the command log adds when a step fails, or still waits at a pause: the logs of nodes, and then the reason.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};

use super::commands::{CommandLog, LogOrigin};
use super::entry::{EntryKind, LogEntry};
use crate::command_line::describe;
use crate::port::Command;
use crate::session::Session;

/// How long kup waits for the API or a node, which may be down.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A log on a node, such as the journal of a systemd unit.
#[derive(Clone)]
pub struct NodeLog {
    /// The node.
    pub node: String,
    /// The unit or the pod. A failure fetches each one once.
    pub source: String,
    /// The read-only command that prints it.
    pub command: Command,
}

/// Finds the logs that explain most problems of a cluster, and of the given node.
pub type FindLogs = for<'a> fn(&'a Session, Option<&'a str>) -> BoxFuture<'a, Vec<NodeLog>>;

/// The reason why a step has stopped. It is also written if kup stops waiting for the logs.
pub(crate) struct StopExplanation {
    pub(super) log: Arc<CommandLog>,
    pub(super) origin: LogOrigin,
    pub(super) entry: LogEntry,
    /// The logs that the verb has named.
    pub(super) node_logs: Vec<NodeLog>,
    pub(super) search: LogSearch,
}

/// Where kup looks for further logs.
pub(super) enum LogSearch {
    Nowhere,
    Cluster,
    /// Also on the node that caused the problem.
    Node(String),
}

impl StopExplanation {
    /// Fetches the logs, and writes them.
    pub(crate) async fn write(mut self, find: Option<FindLogs>) {
        if let Some(find) = find {
            let found = self.search(find).await;
            self.node_logs.extend(found);
        }

        let fetches: Vec<_> = self.node_logs.iter().map(|log| self.fetch(log)).collect();
        for entry in join_all(fetches).await.into_iter().flatten() {
            self.log.write(self.log.dated(self.origin, entry));
        }
    }

    /// Returns the logs that the verb has not named, unless another step has just fetched them.
    async fn search(&self, find: FindLogs) -> Vec<NodeLog> {
        let node = match &self.search {
            LogSearch::Nowhere => return Vec::new(),
            LogSearch::Cluster => None,
            LogSearch::Node(node) => Some(node.as_str()),
        };

        let mut found = find(&self.log.session, node).await;
        let is_named = |log: &NodeLog| self.node_logs.iter().any(|named| named.source == log.source);
        found.retain(|log| !is_named(log) && self.log.is_new(log, TIMEOUT));
        found
    }

    /// Returns the entry for the log of a node, or for the reason why it is missing.
    async fn fetch(&self, NodeLog { node, command, .. }: &NodeLog) -> Option<LogEntry> {
        let session = &self.log.session;
        let shell = session.ports.shells.on(&session.inventory.nodes.get(node)?.ssh);
        let ended = tokio::select! {
            biased;
            ended = shell.run(command) => ended.map_err(|error| error.to_string()),
            () = session.ports.clock.sleep(TIMEOUT) => Err(format!("no response within {}s", TIMEOUT.as_secs())),
        };

        let entry = match ended {
            Ok(output) => LogEntry::of_output(&output, command.sensitive),
            Err(result) => LogEntry { result, failed: true, ..LogEntry::default() },
        };
        let (text, _) = describe(session, command);
        Some(LogEntry { kind: EntryKind::NodeLog, host: Some(node.clone()), text, ..entry })
    }
}

impl Drop for StopExplanation {
    fn drop(&mut self) {
        self.log.write(self.log.dated(self.origin, std::mem::take(&mut self.entry)));
    }
}
