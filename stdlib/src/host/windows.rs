//! Hosts with Windows. kubeadm and the kubelet are files in a folder on the PATH, and the kubelet runs as a service.

use dsl::value::{Value, Version};
use engine::problem::Failure;
use runtime::action::Progress;
use runtime::port::Command;

use crate::host::{Host, binary, failure};
use crate::verb::Result;

/// The name of the kubelet's service.
pub const KUBELET: &str = "kubelet";

/// Returns the path of a program on the PATH. The prefix `$PATH:` is needed because `where` otherwise searches the current folder first.
pub async fn path_of(host: &Host, name: &str) -> Result<String> {
    let file = format!("{name}.exe");
    let output = host.run(Command::read(["where.exe", &format!("$PATH:{file}")])).await?;
    let path = output.stdout.lines().map(str::trim).find(|path| path.to_ascii_lowercase().ends_with(&file));
    match path.filter(|_| output.ok()) {
        Some(path) => Ok(path.to_string()),
        None => Err(Failure::last(format!("{} has no {file} on its PATH", host.name)).with_hint(
            "add its directory (often C:\\k) to the system PATH, and restart sshd to pick up the change",
        )),
    }
}

/// Returns the version that kubeadm or the kubelet prints.
pub async fn version_of(host: &Host, path: &str) -> Result<Version> {
    let file = path.rsplit(['\\', '/']).next().unwrap_or_default().to_ascii_lowercase();
    let is_kubeadm = file.starts_with("kubeadm");
    let argv: &[&str] = if is_kubeadm { &[path, "version", "-o", "short"] } else { &[path, "--version"] };
    binary::ask_version(host, argv, |said| said.split_whitespace().last()?.parse().ok()).await
}

/// Restarts the kubelet's service, or starts it if it is stopped.
pub async fn restart(host: &Host) -> Result<()> {
    host.change(&["Restart-Service", "-Name", KUBELET]).await
}

/// Runs `kubeadm upgrade node`. On a worker, this only writes the kubelet's configuration, so it can safely be repeated.
pub(crate) async fn kubeadm_upgrade_node(
    host: &Host,
    target: &Version,
    options: Vec<String>,
) -> Result<Progress> {
    let kubeadm = path_of(host, "kubeadm").await?;
    let found = version_of(host, &kubeadm).await?;
    if found.minor() != target.minor() || found.release() < target.release() {
        return Err(Failure::last(format!("kubeadm on {} is {found}, not {target}", host.name))
            .with_hint(format!("add `windows install kubeadm version={target}` before this step")));
    }
    let words = [kubeadm, "upgrade".to_string(), "node".to_string()];
    let output = host.run(Command::change(words.into_iter().chain(options))).await?;
    failure::expect("kubeadm upgrade node", output).map(|_| Progress::Done(Value::None))
}
