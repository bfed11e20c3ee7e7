//! Lets a host find the tools that no package has installed. On RHEL, sudo does not search /usr/local/bin, and no system
//! searches /opt/bin. <https://github.com/k3s-io/k3s/issues/10175>

use std::path::Path;
use std::sync::Arc;

use runtime::port::{Encryption, OnceOutput, Shell, ShellError};

use crate::basics::*;

/// The programs that get the search path. `systemd-run` looks for the program that it starts.
const TOOLS: [&str; 6] = ["kubeadm", "crictl", "ctr", "etcdctl", "etcdutl", "systemd-run"];

/// The folders that systemd searches (systemd.exec(5), `$PATH`).
const USUAL: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// A shell that searches a folder first.
pub(super) struct SearchPath {
    pub(super) shell: Arc<dyn Shell>,
    pub(super) folder: String,
}

#[async_trait]
impl Shell for SearchPath {
    async fn run(&self, command: &Command) -> Result<Output, ShellError> {
        if !command.argv.first().is_some_and(|program| TOOLS.contains(&program.as_str())) {
            return self.shell.run(command).await;
        }
        let path = format!("{}:{USUAL}", self.folder);
        let mut command = command.clone().with_env("PATH", &path);
        // A unit does not inherit the search path, and kubeadm looks for the kubelet and for crictl.
        if command.argv[0] == "systemd-run" && !USUAL.split(':').any(|usual| usual == self.folder) {
            command.argv.insert(1, format!("--setenv=PATH={path}"));
        }
        self.shell.run(&command).await
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        self.shell.read(path).await
    }

    async fn write(&self, path: &str, content: &[u8], mode: u32) -> Result<(), ShellError> {
        self.shell.write(path, content, mode).await
    }

    async fn fetch(&self, path: &str, into: &Path, with: Option<&dyn Encryption>) -> Result<u64, ShellError> {
        self.shell.fetch(path, into, with).await
    }

    async fn once(&self, command: &Command, marker: &str) -> Result<OnceOutput, ShellError> {
        self.shell.once(command, marker).await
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
            let shell =
                SearchPath { shell: Host::of(&fixture.step(&[])).unwrap().shell, folder: folder.into() };
            let _ = shell.run(&Command::change(["systemd-run", "--", "kubeadm"])).await;
            assert_eq!(fixture.sent().contains(&format!("--setenv=PATH={folder}:")), is_passed);
        }
    }
}
