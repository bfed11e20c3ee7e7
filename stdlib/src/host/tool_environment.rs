//! Gives the tools on a host what they cannot find by themselves: the folder of programs that no package has installed, and the
//! socket of the container runtime. No system searches /opt/bin, for example.

use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use engine::inventory::Node;
use runtime::port::{Command, Encryption, OnceOutput, Output, Shell, ShellError};

use crate::host::runtimes::Runtime;
use crate::verb::Result;

/// The folders that systemd searches (systemd.exec(5), `$PATH`).
const USUAL: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// A shell that sets variables for the tools.
struct ToolEnvironment {
    shell: Arc<dyn Shell>,
    /// The folder to search first.
    folder: Option<String>,
    /// The variables with the socket of the runtime.
    sockets: Vec<(&'static str, String)>,
}

/// Returns the shell for a node. A usual node needs no variables.
pub(super) fn around(shell: Arc<dyn Shell>, node: &Node) -> Arc<dyn Shell> {
    let folder = node.folder().map(str::to_string);

    // The variables override /etc/crictl.yaml.
    let mut sockets = Vec::new();
    if let Some(socket) = &node.runtime_socket {
        sockets.push(("CONTAINER_RUNTIME_ENDPOINT", socket.clone()));
        sockets.push(("IMAGE_SERVICE_ENDPOINT", socket.clone()));
        if Runtime::of(node).is_some_and(|runtime| runtime.has_ctr) {
            sockets.push(("CONTAINERD_ADDRESS", socket.trim_start_matches("unix://").to_string()));
        }
    }

    if folder.is_none() && sockets.is_empty() {
        return shell;
    }
    Arc::new(ToolEnvironment { shell, folder, sockets })
}

/// Returns whether a command runs crictl or ctr, also in a script or a unit.
fn asks_runtime(command: &Command) -> bool {
    let mut words = command.argv.iter().flat_map(|text| text.split([' ', ';', '\n']));
    words.any(|word| word == "crictl" || word == "ctr")
}

#[async_trait]
impl Shell for ToolEnvironment {
    async fn run(&self, command: &Command) -> Result<Output, ShellError> {
        // A unit inherits no variables.
        let is_unit = command.argv.first().is_some_and(|program| program == "systemd-run");
        let mut command = command.clone();

        if let Some(folder) = &self.folder {
            command.tools.clone_from(folder);
            // kubeadm looks for the kubelet and for crictl.
            if is_unit && !USUAL.split(':').any(|usual| usual == folder) {
                command.argv.insert(1, format!("--setenv=PATH={folder}:{USUAL}"));
            }
        }

        if asks_runtime(&command) {
            for (name, socket) in &self.sockets {
                if is_unit {
                    command.argv.insert(1, format!("--setenv={name}={socket}"));
                } else {
                    command = command.with_env(name, socket);
                }
            }
        }
        self.shell.run(&command).await
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        self.shell.read(path).await
    }

    async fn write(&self, path: &str, content: &[u8], mode: u32) -> Result<(), ShellError> {
        self.shell.write(path, content, mode).await
    }

    async fn upload(&self, from: &Path, path: &str, mode: u32) -> Result<(), ShellError> {
        self.shell.upload(from, path, mode).await
    }

    async fn fetch(&self, path: &str, into: &Path, with: Option<&dyn Encryption>) -> Result<u64, ShellError> {
        self.shell.fetch(path, into, with).await
    }

    async fn once(&self, command: &Command, marker: &str) -> Result<OnceOutput, ShellError> {
        let tools = self.folder.clone().unwrap_or_default();
        self.shell.once(&Command { tools, ..command.clone() }, marker).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::Host;
    use crate::testing::fixture::Fixture;

    #[tokio::test]
    async fn a_unit_gets_a_folder_that_systemd_does_not_search() {
        for (folder, is_passed) in [("/opt/bin", true), ("/usr/local/bin", false)] {
            let fixture = Fixture::default();
            let shell = Host::of(&fixture.step(&[])).unwrap().shell;
            let shell = ToolEnvironment { shell, folder: Some(folder.into()), sockets: Vec::new() };
            let _ = shell.run(&Command::change(["systemd-run", "--", "kubeadm"])).await;
            assert_eq!(fixture.sent().contains(&format!("--setenv=PATH={folder}:")), is_passed);
        }
    }
}
