//! Finds the etcd member of a node and builds the commands of its tools. An etcd that kubeadm set up is a container, whose
//! address and certificates are in its manifest. On dedicated etcd hosts, and on the control planes of Kubespray, etcd is usually
//! a systemd service. kup reads the settings of the service from its process.

use std::collections::{BTreeSet, HashMap};

use engine::inventory::{Inventory, Node};
use futures::future::join_all;
use runtime::address::Address;
use runtime::failed_read::if_available;
use runtime::port::{Output, Ports, Shell, ShellError};
use serde_json::Value as Json;

use crate::components::settings;
use crate::document;
use crate::host::binary::exec_words;
use crate::host::containers::{self, Container, ContainerSearch};
use crate::host::{FOLDER, Host, failure, flags, systemd};
use crate::verb::Result;

const SERVICE: &str = "etcd.service";

/// The state and the settings of the service.
const PROPERTIES: &str = "LoadState,ActiveState,ExecStart,Environment,EnvironmentFiles";

/// The folder from which the kubelet starts static pods.
pub(crate) const MANIFESTS: &str = "/etc/kubernetes/manifests";
/// The folder for manifests of stopped static pods. It is on the same file system, so that moving a manifest is atomic.
pub(crate) const STOPPED: &str = "/etc/kubernetes/kup-stopped";

/// The defaults of kubeadm, for a container whose manifest does not say where it listens.
const DEFAULT_OPTIONS: [&str; 4] = [
    "--endpoints=https://127.0.0.1:2379",
    "--cacert=/etc/kubernetes/pki/etcd/ca.crt",
    "--cert=/etc/kubernetes/pki/etcd/server.crt",
    "--key=/etc/kubernetes/pki/etcd/server.key",
];

/// A running etcd member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum EtcdMember {
    /// The member runs in this container, and `etcdctl` reaches it there with these options.
    Pod(Container, Vec<String>),
    /// The member runs as the systemd service `etcd`, and `etcdctl` reaches it with these options.
    Service(Vec<String>),
}

/// The result of a search for an etcd member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MemberSearch {
    /// A member is running.
    Member(EtcdMember),
    /// No member was found.
    Nothing,
    /// The node has the manifest of an etcd static pod, but neither `crictl` nor `ctr`.
    NoClient,
    /// The client of the container runtime failed, with this output.
    Failed(Output),
}

/// Finds the etcd member that runs on a node.
pub(crate) async fn find(shell: &dyn Shell, node: Option<&Node>) -> Result<MemberSearch, ShellError> {
    let is_external = node.is_some_and(|node| node.outside_cluster);
    if is_external && let Some(service) = service(shell).await? {
        return Ok(MemberSearch::Member(service));
    }
    let container = containers::find(shell, node, "etcd").await?;
    if let ContainerSearch::Running(container) = container {
        let options = pod_options(&manifest(shell).await?.unwrap_or_default());
        return Ok(MemberSearch::Member(EtcdMember::Pod(container, options)));
    }
    // While the container of a static pod restarts, no container is found. A service on the same node then belongs to something else.
    let is_static = !is_external && manifest(shell).await?.is_some();
    let may_be_service = !is_external && !is_static;
    if may_be_service && let Some(service) = service(shell).await? {
        return Ok(MemberSearch::Member(service));
    }
    Ok(match container {
        ContainerSearch::NoClient if is_static => MemberSearch::NoClient,
        ContainerSearch::Failed(output) => MemberSearch::Failed(output),
        // The host of an etcd service needs no container runtime.
        _ => MemberSearch::Nothing,
    })
}

/// Sets `etcd_service` on the control plane nodes that have the role etcd and run their member as a
/// service. `stacked` has the nodes whose member the API shows as a static pod.
pub(crate) async fn find_services(
    ports: &Ports,
    inventory: &mut Inventory,
    stacked: &BTreeSet<String>,
) -> Result<()> {
    let nodes = inventory.nodes.values_mut().filter(|node| {
        node.etcd && !node.etcd_service && node.apiserver.is_some() && !stacked.contains(&node.name)
    });
    let searches = nodes.map(|node| async move {
        // The plan reports a node that has never answered, and may replace it.
        if !node.cgroup.is_empty() {
            let found = find(&*Host::on(ports, node).shell, Some(&*node)).await;
            let found = if_available(found.map_err(|error| failure::shell(&error)))?;
            node.etcd_service = matches!(found, Some(MemberSearch::Member(EtcdMember::Service(_))));
        }
        Ok(())
    });
    join_all(searches).await.into_iter().collect()
}

/// Returns whether the service runs, and its settings, from its systemd unit. This also works for a stopped service.
pub(crate) async fn unit(shell: &dyn Shell) -> Result<Option<(bool, EtcdFlags)>, ShellError> {
    if manifest(shell).await?.is_some() {
        return Ok(None);
    }
    let shown = shell.run(&systemd::show(SERVICE, PROPERTIES)).await?.stdout;
    let of =
        |name: &'static str| shown.lines().filter_map(move |line| line.strip_prefix(name)?.strip_prefix('='));
    if !of("LoadState").any(|state| state == "loaded") {
        return Ok(None);
    }
    let runs = of("ActiveState").any(|state| matches!(state, "active" | "activating"));
    let start: String = of("ExecStart").collect();
    let mut environment: Vec<String> =
        of("Environment").flat_map(str::split_whitespace).map(String::from).collect();
    for file in Vec::from_iter(of("EnvironmentFiles")) {
        // Example: `/etc/etcd.env (ignore_errors=yes)`
        let text = shell.read(file.split(" (").next().unwrap_or_default()).await?.unwrap_or_default();
        for (name, value) in
            String::from_utf8_lossy(&text).lines().filter_map(|line| line.trim().split_once('='))
        {
            environment.push(format!("{name}={}", value.trim().trim_matches(['"', '\''])));
        }
    }
    let command = exec_words(&start).map(String::from).collect();
    Ok(Some((runs, EtcdFlags::read(shell, command, environment).await?)))
}

/// Returns the etcd manifest of a node, in use or stopped.
async fn manifest(shell: &dyn Shell) -> Result<Option<String>, ShellError> {
    for folder in [MANIFESTS, STOPPED] {
        if let Some(text) = shell.read(&format!("{folder}/etcd.yaml")).await? {
            return Ok(Some(String::from_utf8_lossy(&text).into_owned()));
        }
    }
    Ok(None)
}

/// Returns the options with which `etcdctl` reaches the member of a manifest from inside its container.
fn pod_options(manifest: &str) -> Vec<String> {
    let given = EtcdFlags::of_manifest(manifest);
    // The loopback address does not depend on the network. With IPv6, kubeadm lets etcd listen on `[::1]`, and not on 127.0.0.1.
    let mut listened = flags::listed(given.get("listen-client-urls").unwrap_or_default());
    match listened.find(|url| Address(url).is_loopback()).or(given.advertised()) {
        Some(endpoint) => given.client_options(endpoint),
        None => DEFAULT_OPTIONS.map(String::from).into(),
    }
}

/// Finds the service and reads the settings of its process. Flags override the environment. A
/// configuration file replaces both. https://etcd.io/docs/v3.6/op-guide/configuration/
async fn service(shell: &dyn Shell) -> Result<Option<EtcdMember>, ShellError> {
    let shown = shell.run(&systemd::show(SERVICE, "MainPID")).await?;
    let pid = shown.stdout.trim().strip_prefix("MainPID=").and_then(|pid| pid.parse::<u32>().ok());
    let Some(pid) = pid.filter(|pid| shown.ok() && *pid > 0) else { return Ok(None) };
    let Some(command) = shell.read(&format!("/proc/{pid}/cmdline")).await? else { return Ok(None) };
    let environment = shell.read(&format!("/proc/{pid}/environ")).await?.unwrap_or_default();
    let words = |bytes: &[u8]| {
        let text = String::from_utf8_lossy(bytes);
        text.split('\0').filter(|word| !word.is_empty()).map(String::from).collect()
    };
    let given = EtcdFlags::read(shell, words(&command), words(&environment)).await?;
    let endpoint = given.advertised().unwrap_or("http://localhost:2379");
    Ok(Some(EtcdMember::Service(given.client_options(endpoint))))
}

/// The settings of an etcd process by the names of their flags.
pub(crate) struct EtcdFlags(HashMap<String, String>);

impl EtcdFlags {
    /// Reads the settings from the configuration file of a process, or else from its flags and its environment.
    async fn read(
        shell: &dyn Shell,
        command: Vec<String>,
        environment: Vec<String>,
    ) -> Result<EtcdFlags, ShellError> {
        let given = EtcdFlags::of_process(command, environment);
        let Some(path) = given.get("config-file") else { return Ok(given) };
        let file = shell.read(path).await?;
        Ok(file.map_or(given, |text| EtcdFlags::of_file(&String::from_utf8_lossy(&text))))
    }

    /// Reads the settings from the manifest of a static pod.
    pub(crate) fn of_manifest(text: &str) -> EtcdFlags {
        let pod = document::shared_object(text).unwrap_or_default();
        let container = settings::container("etcd", &pod);
        let mut environment = Vec::new();
        for variable in container["env"].as_array().into_iter().flatten() {
            if let (Some(name), Some(value)) = (variable["name"].as_str(), variable["value"].as_str()) {
                environment.push(format!("{name}={value}"));
            }
        }

        let mut given = EtcdFlags::of_process(Vec::new(), environment);
        given.0.extend(flags::of_container(container));
        given
    }

    fn of_process(command: Vec<String>, environment: Vec<String>) -> EtcdFlags {
        let mut given = HashMap::new();
        for (name, value) in environment.iter().filter_map(|one| one.strip_prefix("ETCD_")?.split_once('=')) {
            given.insert(name.to_ascii_lowercase().replace('_', "-"), value.to_string());
        }
        let mut words = command.iter().skip(1).peekable();
        while let Some(word) = words.find(|word| word.starts_with('-')) {
            let flag = word.trim_start_matches('-');
            let mut next = || words.next_if(|next| !next.starts_with('-')).map_or("", String::as_str);
            let (name, value) = flag.split_once('=').unwrap_or_else(|| (flag, next()));
            given.insert(name.to_string(), value.to_string());
        }
        EtcdFlags(given)
    }

    /// Reads the settings at the top of a configuration file, and those for the connections of clients.
    fn of_file(text: &str) -> EtcdFlags {
        let file = document::object(text).unwrap_or_default();
        let parts = [&file, &file["client-transport-security"]];
        let fields = parts.into_iter().filter_map(Json::as_object).flatten();
        let texts = fields.filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_string())));
        EtcdFlags(texts.collect())
    }

    /// Returns a setting by the name of its flag, unless it is empty.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Returns the first URL that the member advertises. Its certificate is valid for this URL.
    fn advertised(&self) -> Option<&str> {
        flags::listed(self.get("advertise-client-urls")?).next()
    }

    /// Returns the options with which `etcdctl` reaches this process at one of its URLs.
    fn client_options(&self, endpoint: &str) -> Vec<String> {
        let mut options = vec![format!("--endpoints={endpoint}")];
        if let (Some(cert), Some(key)) = (self.get("cert-file"), self.get("key-file")) {
            options.extend(self.get("trusted-ca-file").map(|file| format!("--cacert={file}")));
            options.extend([format!("--cert={cert}"), format!("--key={key}")]);
        }
        options
    }
}

impl EtcdMember {
    /// Returns the command that runs `etcdctl` or another etcd tool for this member.
    pub(crate) fn tool(&self, tool: &str, args: &[&str]) -> Vec<String> {
        let client = match self {
            _ if tool != "etcdctl" => Vec::new(),
            EtcdMember::Pod(_, options) | EtcdMember::Service(options) => options.clone(),
        };
        let client: Vec<&str> = client.iter().map(String::as_str).collect();
        let words = [&[tool], &client[..], args].concat();
        match self {
            EtcdMember::Pod(container, _) => container.exec(&words),
            EtcdMember::Service(_) => words.into_iter().map(String::from).collect(),
        }
    }

    /// Returns the folder in which the tools can write a file: its path for the tools, and its path on the node.
    pub(crate) async fn folder(&self, shell: &dyn Shell) -> Result<(String, String), ShellError> {
        match self {
            // The container only sees its data folder.
            EtcdMember::Pod(..) => {
                let data = settings::etcd_data(&manifest(shell).await?.unwrap_or_default());
                Ok((data.inside, data.on_node))
            }
            EtcdMember::Service(_) => Ok((FOLDER.to_string(), FOLDER.to_string())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::Fixture;

    const PS: &str = "crictl ps --name ^etcd$ --label io.kubernetes.pod.namespace=kube-system -q";
    const PID: &str = "systemctl show etcd.service -p MainPID";

    fn beside() -> Node {
        Node { etcd: true, outside_cluster: true, ..Node::default() }
    }

    /// Returns a host whose etcd service was started with this command and environment.
    fn host(command: &str, environment: &str) -> Fixture {
        Fixture::default()
            .on("e1")
            .says(PID, "MainPID=731\n")
            .file("/proc/731/cmdline", &command.replace(' ', "\0"))
            .file("/proc/731/environ", &environment.replace(' ', "\0"))
    }

    async fn command(host: &Fixture, node: &Node) -> String {
        match find(&*host.ports(None).shells.on("e1"), Some(node)).await.unwrap() {
            MemberSearch::Member(member) => member.tool("etcdctl", &["member", "list"]).join(" "),
            other => format!("{other:?}"),
        }
    }

    #[tokio::test]
    async fn uses_the_settings_of_the_service() {
        let plain = host("/usr/bin/etcd", "");
        let said = command(&plain, &beside()).await;
        assert_eq!(said, "etcdctl --endpoints=http://localhost:2379 member list");
        let env = "PATH=/bin ETCD_NAME=e1 ETCD_ADVERTISE_CLIENT_URLS=https://10.0.0.5:2379,https://e1:2379 \
                   ETCD_CERT_FILE=/pki/e1.crt ETCD_KEY_FILE=/pki/e1.key ETCD_TRUSTED_CA_FILE=/pki/ca.crt";
        let wanted = "etcdctl --endpoints=https://10.0.0.5:2379 --cacert=/pki/ca.crt --cert=/pki/e1.crt --key=/pki/e1.key member list";
        assert_eq!(command(&host("/usr/bin/etcd", env), &beside()).await, wanted);
        let flags = "/usr/local/bin/etcd --cert-file /pki/e1.crt --key-file=/pki/e1.key -trusted-ca-file=/pki/ca.crt \
                     --client-cert-auth --advertise-client-urls https://10.0.0.5:2379";
        let flags = host(&flags.replace("  ", " "), "ETCD_ADVERTISE_CLIENT_URLS=https://other:2379");
        assert_eq!(command(&flags, &beside()).await, wanted);
        let file = "name: e1\nadvertise-client-urls: https://10.0.0.5:2379\nclient-transport-security:\n  \
                    cert-file: /pki/e1.crt\n  key-file: /pki/e1.key\n  trusted-ca-file: /pki/ca.crt\n  client-cert-auth: true\n";
        let by_file = host("etcd --config-file=/etc/etcd.yml", "").file("/etc/etcd.yml", file);
        assert_eq!(command(&by_file, &beside()).await, wanted);
    }

    #[test]
    fn uses_the_settings_of_the_manifest() {
        let options =
            |container: &str| pod_options(&format!("spec: {{ containers: [{container}] }}")).join(" ");
        let ipv6 = r#"{ command: [etcd, "--listen-client-urls=https://[fd00::1]:2479,https://[::1]:2479",
            "--cert-file=/ssl/s.crt", "--key-file=/ssl/s.key", "--trusted-ca-file=/ssl/ca.crt"] }"#;
        let wanted = "--endpoints=https://[::1]:2479 --cacert=/ssl/ca.crt --cert=/ssl/s.crt --key=/ssl/s.key";
        assert_eq!(options(&ipv6.replace('\n', "")), wanted);
        let probe = "spec:\n  containers:\n  - command:\n    - --listen-client-urls=http://[::1]:2379\n    livenessProbe:\n      httpGet:\n        host: ::1\n";
        assert_eq!(pod_options(probe), ["--endpoints=http://[::1]:2379"]);
        let all = r#"{ args: ["--listen-client-urls=http://0.0.0.0:2379"], env: [{ name: ETCD_ADVERTISE_CLIENT_URLS, value: "http://e1:2379" }] }"#;
        assert_eq!(options(all), "--endpoints=http://e1:2379");
    }

    #[tokio::test]
    async fn an_external_member_may_be_a_container() {
        let pod = Fixture::default().on("e1").says(PID, "MainPID=0\n").says(PS, "abc123\n");
        let said = command(&pod, &beside()).await;
        assert!(said.starts_with("crictl exec abc123 etcdctl --endpoints=https://127.0.0.1:2379 "), "{said}");
        // A host from a plain hosts file, without a cluster or a container runtime.
        let bare = Node { etcd: true, ..Node::default() };
        assert!(command(&host("etcd", ""), &bare).await.starts_with("etcdctl --endpoints=http"));
    }

    #[tokio::test]
    async fn a_manifest_distinguishes_a_static_pod_from_a_service() {
        let apiserver = "v1.34.2".parse().ok();
        let plane = Node { control_plane: true, etcd: true, apiserver, ..Node::default() };
        // As with Kubespray: the apiserver is a static pod, and etcd is a service.
        let service =
            || host("/usr/local/bin/etcd", "ETCD_ADVERTISE_CLIENT_URLS=https://10.0.0.1:2379").says(PS, "");
        assert!(command(&service(), &plane).await.starts_with("etcdctl --endpoints=https://10.0.0.1:2379"));
        for path in ["/etc/kubernetes/manifests/etcd.yaml", "/etc/kubernetes/kup-stopped/etcd.yaml"] {
            assert_eq!(command(&service().file(path, ""), &plane).await, "Nothing", "{path}");
        }
        // Without a client of the container runtime, kup cannot find out whether etcd runs.
        let blind = host("etcd", "").file("/etc/kubernetes/manifests/etcd.yaml", "");
        assert_eq!(command(&blind, &plane).await, "NoClient");
    }
}
