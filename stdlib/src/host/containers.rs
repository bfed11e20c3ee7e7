//! Finds the containers of control plane components on a node. `crictl` works with every runtime, but the kubeadm package no longer
//! installs it (<https://github.com/kubernetes/release/pull/4387>). Without `crictl`, kup uses `ctr`, which is part of containerd.

use std::sync::atomic::{AtomicU32, Ordering};

use engine::inventory::Node;
use engine::problem::Failure;
use runtime::port::{Command, Output, Shell, ShellError};

use crate::host::Host;
use crate::host::failure::{self, is_missing};
use crate::verb::Result;

/// The namespace of the components. A workload may also have a container named `etcd`.
const NAMESPACE: &str = "kube-system";

/// The command-line client that reached a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ContainerClient {
    Crictl,
    Ctr,
}

/// A running container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Container {
    pub(crate) id: String,
    client: ContainerClient,
    /// The ID of its process, if `ctr` has found it.
    pid: String,
}

/// The result of a search for a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ContainerSearch {
    /// The container is running.
    Running(Container),
    /// No such container is running.
    Nothing,
    /// The node has neither `crictl` nor `ctr`.
    NoClient,
    /// The client failed, with this output.
    Failed(Output),
}

/// Finds the running container of a component's static pod.
pub(crate) async fn find(
    shell: &dyn Shell,
    node: Option<&Node>,
    component: &str,
) -> Result<ContainerSearch, ShellError> {
    search(shell, mirror_name(node, component), component).await
}

/// Returns the name that the kubelet gives to a static pod. Only the API knows the name under which a kubelet runs.
fn mirror_name(node: Option<&Node>, pod: &str) -> Option<String> {
    let node = node.filter(|node| node.kubelet.is_some() && !node.outside_cluster)?;
    Some(format!("{pod}-{}", node.name))
}

/// Finds a running container. Other pods of kube-system use the same names, such as `etcd` in Cilium's Cluster Mesh.
async fn search(
    shell: &dyn Shell,
    pod: Option<String>,
    container: &str,
) -> Result<ContainerSearch, ShellError> {
    let name = format!("^{container}$");
    let namespace = format!("io.kubernetes.pod.namespace={NAMESPACE}");
    let mut list = ["crictl", "ps", "--name", &name, "--label", &namespace, "-q"].map(String::from).to_vec();
    if let Some(pod) = &pod {
        list.extend(["--label".to_string(), format!("io.kubernetes.pod.name={pod}")]);
    }
    let found = shell.run(&Command::read(list).as_root()).await?;
    if !is_missing(&found) {
        return Ok(read(found, ContainerClient::Crictl, |_| Some(String::new())));
    }

    // https://github.com/containerd/containerd/blob/main/filters/filter.go
    let mut filter = format!(
        "labels.\"io.kubernetes.container.name\"=={container},labels.\"io.kubernetes.pod.namespace\"=={NAMESPACE}"
    );
    if let Some(pod) = &pod {
        filter.push_str(&format!(",labels.\"io.kubernetes.pod.name\"=={pod}"));
    }
    let list = ["ctr", "-n", "k8s.io", "containers", "ls", "-q", &filter];
    let found = shell.run(&Command::read(list).as_root()).await?;
    if is_missing(&found) {
        return Ok(ContainerSearch::NoClient);
    }
    if !found.ok() || found.stdout.trim().is_empty() {
        return Ok(read(found, ContainerClient::Ctr, |_| None));
    }

    // `ctr containers ls` also lists containers that have ended. A running container has a task.
    let tasks = shell.run(&Command::read(["ctr", "-n", "k8s.io", "tasks", "ls"]).as_root()).await?;
    if !tasks.ok() {
        return Ok(ContainerSearch::Failed(tasks));
    }
    let pid_of = |id: &str| {
        let mut rows = tasks.stdout.lines().map(|row| row.split_whitespace().collect::<Vec<_>>());
        rows.find_map(|row| match row.as_slice() {
            [task, pid, "RUNNING"] if *task == id => Some((*pid).to_string()),
            _ => None,
        })
    };
    Ok(read(found, ContainerClient::Ctr, pid_of))
}

/// Reads a list of containers. `pid_of` returns `None` for one that does not run.
fn read(output: Output, client: ContainerClient, pid_of: impl Fn(&str) -> Option<String>) -> ContainerSearch {
    if !output.ok() {
        return ContainerSearch::Failed(output);
    }
    let is_id = |line: &&str| !line.is_empty() && line.bytes().all(|b| b.is_ascii_alphanumeric());
    let running = |id: &str| Some(Container { id: id.to_string(), client, pid: pid_of(id)? });
    let found = output.stdout.lines().map(str::trim).filter(is_id).find_map(running);
    found.map_or(ContainerSearch::Nothing, ContainerSearch::Running)
}

impl Container {
    /// Returns the command that runs a program in the container.
    pub(crate) fn exec(&self, program: &[&str]) -> Vec<String> {
        /// Numbers the `ctr` exec processes: those that run at the same time need different IDs.
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let id = self.id.as_str();
        let own = format!("kup-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let exec: &[&str] = match self.client {
            ContainerClient::Crictl => &["crictl", "exec", id],
            ContainerClient::Ctr => &["ctr", "-n", "k8s.io", "tasks", "exec", "--exec-id", &own, id],
        };
        exec.iter().chain(program).map(|word| (*word).to_string()).collect()
    }

    /// Returns the command that stops the container. The kubelet then starts a new one.
    pub(crate) fn stop(&self, grace: &str) -> Vec<String> {
        let stop: &[&str] = match self.client {
            ContainerClient::Crictl => &["crictl", "stop", "-t", grace, &self.id],
            ContainerClient::Ctr => &["ctr", "-n", "k8s.io", "tasks", "kill", "-s", "SIGTERM", &self.id],
        };
        stop.iter().map(|word| (*word).to_string()).collect()
    }

    /// Returns the command that ends the container at once.
    pub(crate) fn kill(&self) -> Vec<String> {
        match self.client {
            ContainerClient::Crictl => self.stop("0"),
            ContainerClient::Ctr => {
                ["ctr", "-n", "k8s.io", "tasks", "kill", "-s", "SIGKILL", &self.id].map(String::from).into()
            }
        }
    }

    /// Returns the commands that stop the container, wait until it has ended, and kill it after `grace` seconds. Only the first
    /// one is expected to succeed.
    pub(crate) fn stop_and_wait(&self, grace: &str) -> Vec<Vec<String>> {
        let pid = format!("--pid={}", self.pid);
        let wait = ["timeout", grace, "tail", &pid, "-s", "0.2", "-f", "/dev/null"].map(String::from);
        match self.client {
            ContainerClient::Crictl => vec![self.stop(grace)],
            ContainerClient::Ctr => vec![self.stop(grace), wait.into(), self.kill()],
        }
    }
}

/// Returns the running container of a static pod, if there is one.
pub(crate) async fn container(host: &Host, pod: &str) -> Result<Option<Container>> {
    of_pod(host, pod, pod).await
}

/// Does the same for a static pod whose container has another name. `pod` is the name in the manifest.
pub(crate) async fn of_pod(host: &Host, pod: &str, container: &str) -> Result<Option<Container>> {
    let pod = mirror_name(host.node.as_deref(), pod);
    match search(&*host.shell, pod, container).await.map_err(|error| failure::shell(&error))? {
        ContainerSearch::Running(container) => Ok(Some(container)),
        ContainerSearch::Nothing => Ok(None),
        ContainerSearch::NoClient => Err(no_client(host)),
        ContainerSearch::Failed(output) => Err(failure::classify("crictl ps", &output)),
    }
}

/// Returns the failure for a missing container client, with the package to install.
pub(crate) fn no_client(host: &Host) -> Failure {
    Failure::last(format!("{} has neither `crictl` nor `ctr`, so kup cannot inspect its containers", host.name))
        .with_hint("install the cri-tools package from the Kubernetes repository; dnf needs `--disableexcludes=kubernetes`")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::Fixture;

    const PS: &str = "crictl ps --name ^etcd$ --label io.kubernetes.pod.namespace=kube-system -q";
    const LS: &str = "ctr -n k8s.io containers ls -q labels.\"io.kubernetes.container.name\"==etcd,labels.\"io.kubernetes.pod.namespace\"==kube-system";
    const TASKS: &str = "ctr -n k8s.io tasks ls";

    async fn look(machine: Fixture) -> ContainerSearch {
        find(&*machine.ports(None).shells.on("cp1"), None, "etcd").await.unwrap()
    }

    /// Returns the errors of a shell and of sudo about a missing program.
    fn without(program: &str) -> [(i32, String); 2] {
        [
            (127, format!("sh: 1: {program}: not found\n")),
            (1, format!("sudo: {program}: command not found\n")),
        ]
    }

    #[tokio::test]
    async fn asks_only_for_the_container_of_the_static_pod() {
        let node = Node { name: "cp1".into(), kubelet: "v1.33.4".parse().ok(), ..Node::default() };
        let fixture = Fixture::default().on("cp1");
        find(&*fixture.ports(None).shells.on("cp1"), Some(&node), "etcd").await.unwrap();
        let of_pod = "--label io.kubernetes.pod.name=etcd-cp1";
        let filter = "labels.\"io.kubernetes.pod.name\"==etcd-cp1";
        assert_eq!(fixture.sent(), format!("cp1: {PS} {of_pod}\ncp1: {LS},{filter}\n"));
    }

    #[tokio::test]
    async fn uses_ctr_without_crictl() {
        assert_eq!(look(Fixture::default().on("cp1").says(PS, "")).await, ContainerSearch::Nothing);
        for (code, said) in without("crictl") {
            let machine = || Fixture::default().on("cp1").ends(PS, code, "", &said);
            let tasks = "TASK    PID    STATUS    \nold1    0      STOPPED\nnew1    731    RUNNING\n";
            let runs = machine().says(LS, "old1\nnew1\n").says(TASKS, tasks);
            let ContainerSearch::Running(container) = look(runs).await else { panic!("a container") };
            let exec = container.exec(&["etcdctl", "version"]).join(" ");
            assert!(exec.starts_with("ctr -n k8s.io tasks exec --exec-id kup-"), "{exec}");
            assert!(exec.ends_with(" new1 etcdctl version"), "{exec}");
            assert_eq!(container.stop("30").join(" "), "ctr -n k8s.io tasks kill -s SIGTERM new1");
            assert_eq!(look(machine().says(LS, "")).await, ContainerSearch::Nothing);
            for (code, said) in without("ctr") {
                assert_eq!(look(machine().ends(LS, code, "", &said)).await, ContainerSearch::NoClient);
            }
        }
    }
}
