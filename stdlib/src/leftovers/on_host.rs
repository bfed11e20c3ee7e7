//! Finds the leftovers on a host. One command lists kup's folders, and only their files lead to further questions.

use std::time::Duration;

use engine::inventory::Node;
use engine::problem::Failure;
use runtime::port::Command;
use runtime::session::Session;

use super::Leftover;
use crate::components::etcd::member::STOPPED;
use crate::etcd::static_pods;
use crate::host::{FOLDER, Host, background, failure};
use crate::node::service::{self, graceful_stop};
use crate::packages::holds;
use crate::scripts;
use crate::verb::Result;

/// How long a host has for its answers.
const TIMEOUT: Duration = Duration::from_secs(45);

/// The line that `list.sh` prints after the files of each folder. No file can have this name.
const END: &str = "/";

/// Returns the leftovers on a host, in the order in which kup returns them. There are none on a machine of a provider, or on Windows.
pub(super) async fn find(session: &Session, node: &Node) -> Result<Vec<Leftover>> {
    let host = Host::on(&session.ports, node);
    // If kup has logged in to other nodes, such a one was only down when the plan was made.
    let has_logins = || session.inventory.nodes.values().any(|other| !other.cgroup.is_empty());
    let is_own = host.has_systemd() || (!node.windows && !node.ready && has_logins());
    if !is_own {
        return Ok(Vec::new());
    }

    let silent = |_| Err(Failure::transient(format!("{} is unreachable", node.name)));
    tokio::time::timeout(TIMEOUT, ask(&host)).await.unwrap_or_else(silent)
}

async fn ask(host: &Host) -> Result<Vec<Leftover>> {
    let [lasting, since_boot, stopped] = list(host, [FOLDER, background::FOLDER, STOPPED]).await?;
    let has = |files: &[String], path: &str| {
        files.iter().any(|file| path.rsplit('/').next() == Some(file.as_str()))
    };
    let mut found = Vec::new();

    found.extend(background::running_units(host, &since_boot).await?.into_iter().map(Leftover::Command));
    let is_out_of_service = has(&lasting, service::MARK);
    let is_kubelet_stopped = has(&since_boot, graceful_stop::MARK);
    // kup 0.4.0 has no file for its stop of the kubelet.
    if (is_out_of_service || is_kubelet_stopped) && graceful_stop::is_running(host).await? {
        found.push(Leftover::Command(graceful_stop::UNIT.to_string()));
    } else if is_kubelet_stopped {
        found.push(Leftover::Kubelet);
    }

    found.extend(holds::read(host, &lasting).await?.into_iter().map(Leftover::Holds));
    found.extend(stopped.into_iter().filter(|file| static_pods::is_own(file)).map(Leftover::Stopped));
    if is_out_of_service {
        found.push(Leftover::OutOfService(service::taken_away(host).await));
    }
    Ok(found)
}

/// Lists the files of some folders. It uses `sh`, because each user of kup may run this as root.
pub(crate) async fn list<const N: usize>(host: &Host, folders: [&str; N]) -> Result<[Vec<String>; N]> {
    let output = host.run(Command::read(scripts::LIST.argv(&folders)).as_root()).await?;
    failure::expect_answer("listing kup's files", &output)?;
    let has_failed = |line: &str| line.contains("ls:") && !line.contains("No such file or directory");
    if !output.ok() || output.stderr.lines().any(has_failed) {
        return Err(failure::classify("ls", &output));
    }

    let mut lines = output.stdout.lines();
    Ok(folders.map(|_| lines.by_ref().take_while(|line| *line != END).map(str::to_string).collect()))
}
