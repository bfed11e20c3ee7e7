//! The fencing token on the nodes. Each node keeps the highest one that it has seen, and the SSH port makes it refuse a change with
//! a lower one. The Lease alone would not do: a process can be cut off from the API, and a restore of etcd turns its number back.

use std::fmt;
use std::time::Duration;

use futures::future::join_all;

use crate::port::{Command, Ports, ShellError};

/// The file with a node's mark. It must outlive a reboot, because a former owner may still be asleep.
pub(super) const FILE: &str = "/var/lib/kup/fence";

/// A node that does not answer in this time gets the mark with its first change.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

/// A fencing token and its owner. Two owners can choose the same number without the API; the first one on a node then wins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct FencingMark {
    pub(super) number: i32,
    /// The run's copy.
    pub(super) copy: String,
    /// The holder of the lock, for messages.
    pub(super) holder: String,
}

impl FencingMark {
    fn parse(text: &str) -> Option<FencingMark> {
        let mut parts = text.trim_end().splitn(3, ' ');
        Some(FencingMark {
            number: parts.next()?.parse().ok()?,
            copy: parts.next()?.into(),
            holder: parts.next()?.into(),
        })
    }

    /// Returns whether a node with this mark refuses the owner of another one.
    pub(super) fn outranks(&self, other: &FencingMark) -> bool {
        self.number >= other.number && self != other
    }
}

impl fmt::Display for FencingMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.number, self.copy, self.holder.replace(char::is_control, "?"))
    }
}

/// Returns the marks of the nodes that answer, the highest one last.
pub(super) async fn read(ports: &Ports, nodes: &[String], timeout: Duration) -> Vec<FencingMark> {
    let read = async |ssh: &String| {
        let content = tokio::time::timeout(timeout, ports.shells.on(ssh).read(FILE)).await.ok()?.ok()??;
        FencingMark::parse(&String::from_utf8_lossy(&content))
    };
    let mut marks: Vec<FencingMark> = join_all(nodes.iter().map(read)).await.into_iter().flatten().collect();
    marks.sort_by_key(|mark| mark.number);
    marks
}

/// Gives the shells' mark to the nodes. Returns those that refuse it.
pub(super) async fn raise(ports: &Ports, nodes: &[String]) -> Vec<String> {
    let raise = async |ssh: &String| {
        let answer =
            tokio::time::timeout(TIMEOUT, ports.shells.on(ssh).run(&Command::change(["true"]))).await;
        matches!(answer, Ok(Err(ShellError::Refused(_)))).then(|| ssh.clone())
    };
    join_all(nodes.iter().map(raise)).await.into_iter().flatten().collect()
}
