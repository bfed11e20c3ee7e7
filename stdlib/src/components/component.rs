//! The components of a cluster that was built without kubeadm. Each is a binary that runs as a systemd unit and has
//! a health endpoint. kup compares the process with the installed file to see whether the new binary is running.

use std::net::SocketAddr;

use dsl::value::Version;
use engine::problem::{Failure, Reason};
use runtime::action::Context;
use runtime::address::Address;
use runtime::failed_read::{OrLog, retried};
use runtime::port::{Command, Output, Ports, ShellError};

use crate::args;
use crate::host::binary::{self, Binary, exec_path, of_unit};
use crate::host::flags::Flags;
use crate::host::systemd::{self, flags_of};
use crate::host::{Host, failure, is_away};
use crate::verb::Result;

/// A component with a health endpoint. Its binary has the same name.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Component {
    pub(crate) name: &'static str,
    scheme: &'static str,
    /// The flag that sets the port, and the default port.
    port: (&'static str, u16),
    path: &'static str,
}

impl Component {
    /// Returns the port of a component with these flags.
    fn port(&self, flags: &Flags) -> u16 {
        let (flag, usual) = self.port;
        flags.get(flag).and_then(|port| port.parse().ok()).unwrap_or(usual)
    }

    /// Returns where a component with these flags answers on its own host.
    fn address(&self, flags: &Flags) -> String {
        let mut port = self.port(flags);
        let mut bound = flags.get("bind-address").cloned();
        // kube-proxy does not listen on its `--bind-address`.
        if self.name == PROXY {
            let given = flags.get("healthz-bind-address");
            bound = given.map(|given| Address(given).host().to_string());
            port =
                given.and_then(|given| given.parse::<SocketAddr>().ok()).map_or(port, |given| given.port());
        }

        let host = match bound.as_deref() {
            // A Go program that listens on all addresses does so in both families.
            None | Some("" | "0.0.0.0" | "::") => "127.0.0.1".to_string(),
            Some(v6) if v6.contains(':') => format!("[{v6}]"),
            Some(own) => own.to_string(),
        };
        format!("{}://{host}:{port}", self.scheme)
    }
}

/// The health endpoints: <https://kubernetes.io/docs/reference/using-api/health-checks/>,
/// <https://kubernetes.io/docs/reference/networking/ports-and-protocols/>
const COMPONENTS: [Component; 4] = [
    API_SERVER,
    Component {
        name: "kube-controller-manager",
        scheme: "https",
        port: ("secure-port", 10257),
        path: "/healthz",
    },
    Component { name: "kube-scheduler", scheme: "https", port: ("secure-port", 10259), path: "/healthz" },
    Component { name: PROXY, scheme: "http", port: ("healthz-port", 10256), path: "/healthz" },
];

const API_SERVER: Component =
    Component { name: SERVER, scheme: "https", port: ("secure-port", 6443), path: "/readyz" };

const PROXY: &str = "kube-proxy";

/// The API server.
pub(crate) const SERVER: &str = "kube-apiserver";

/// The components that only run on control plane hosts.
pub(crate) const CONTROL_PLANE: [&str; 3] = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"];

/// The components that run on every node.
pub(crate) const EVERYWHERE: [&str; 2] = ["kubelet", "kube-proxy"];

/// A tool without a systemd unit. It is in the same folder as the kubelet.
pub(crate) const TOOL: &str = "kubectl";

/// Returns the component with a name.
pub(crate) fn named(name: &str) -> Result<&'static Component> {
    let found = COMPONENTS.iter().find(|component| component.name == name);
    found.ok_or_else(|| Failure::last(format!("unknown component `{name}`")))
}

/// Returns the systemd units that a host must have.
pub(crate) fn units(host: &Host) -> Vec<&'static str> {
    let own: &[&str] = if host.is_control_plane() { &CONTROL_PLANE } else { &[] };
    let is_node = host.node.as_ref().is_none_or(|node| !node.outside_cluster);
    own.iter().chain(EVERYWHERE.iter().filter(|_| is_node)).copied().collect()
}

/// Returns the path of a binary on a host. The inventory lacks it in runs of older versions, and without a cluster.
pub(crate) async fn path_of(host: &Host, name: &str) -> Result<String> {
    if let Some(program) = host.program(name) {
        return Ok(program.path.clone());
    }
    if name != TOOL {
        return of_unit(host, name, name).await;
    }
    let kubelet = of_unit(host, "kubelet", "kubelet").await?;
    Ok(format!("{}{TOOL}", kubelet.trim_end_matches("kubelet")))
}

/// Returns the binary to install, according to the step's arguments.
pub(crate) fn release(cx: &Context, host: &Host, name: &str, path: String) -> Result<Binary> {
    let version = args::version(cx, "version")?;
    let from = args::text(cx, "from")?;
    let hash = args::text(cx, "hash")?;
    Ok(Binary::of_release(host, name, path, version, from, hash))
}

/// The state of a component on its host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ComponentState {
    /// The state of the unit: `active (running)`.
    pub(crate) unit: String,
    /// How often systemd has restarted the unit.
    pub(crate) restarts: u64,
    /// Whether the process runs the installed file.
    pub(crate) current: bool,
    /// The flags in the command of the unit.
    pub(crate) flags: Flags,
}

impl ComponentState {
    /// Returns whether the unit is active.
    pub(crate) fn is_active(&self) -> bool {
        self.unit.starts_with("active")
    }
}

/// Reads the unit of a component, and checks which file its process runs.
pub(crate) async fn state(host: &Host, name: &str) -> Result<ComponentState, ShellError> {
    let wanted = "ActiveState,SubState,NRestarts,MainPID,ExecStart";
    let shown = host.shell.run(&systemd::show(host.unit(name), wanted)).await?;
    let of = |name: &str| systemd::property(&shown.stdout, name);
    let argv = of("ExecStart");
    let pid = of("MainPID");
    let path = exec_path(argv).unwrap_or_default();
    let mut current = false;
    if pid.parse::<u32>().is_ok_and(|pid| pid > 0) && !path.is_empty() {
        let process = format!("/proc/{pid}/exe");
        let files = Command::read(["stat", "-L", "-c", "%d:%i", &process, path]).as_root();
        let said = host.shell.run(&files).await?.stdout;
        let mut lines = said.lines();
        current = matches!((lines.next(), lines.next()), (Some(one), Some(other)) if one == other);
    }
    let restarts = of("NRestarts").parse().unwrap_or(0);
    let flags = flags_of(host, &shown.stdout).await?;
    Ok(ComponentState { unit: systemd::state(&shown.stdout), restarts, current, flags })
}

/// Returns the version of the API server of a host. If its process does not run the installed file, only the process knows it.
pub(crate) async fn server_version(ports: &Ports, host: &Host) -> Option<Version> {
    let read_state = || async { state(host, SERVER).await.map_err(|error| failure::shell(&error)) };
    let state = retried(ports, read_state).await.or_log()?;
    if state.current {
        let path = &host.program(SERVER)?.path;
        return retried(ports, || binary::version_of(host, path)).await.or_log();
    }

    let url = format!("{}/version", server_address(&state.flags));
    let curl = || host.run(Command::read(["curl", "-sk", "--max-time", "5", &url]));
    let said = retried(ports, curl).await.or_log()?.stdout;
    serde_json::from_str::<serde_json::Value>(&said).ok()?["gitVersion"].as_str()?.parse().ok()
}

/// Returns the flags of the API server of a host. This needs no root.
pub(crate) async fn server_flags(host: &Host) -> Result<Flags, ShellError> {
    let shown = host.shell.run(&systemd::show(host.unit(SERVER), "MainPID,ExecStart")).await?;
    flags_of(host, &shown.stdout).await
}

/// Returns where an API server with these flags answers on its own host.
pub(crate) fn server_address(flags: &Flags) -> String {
    API_SERVER.address(flags)
}

/// Returns the port of an API server with these flags.
pub(crate) fn server_port(flags: &Flags) -> u16 {
    API_SERVER.port(flags)
}

/// Requests a URL on a host. The output is the status code, or `000` without an answer. The certificate may not be valid for
/// this address. It is not verified, because the connection stays on the host.
pub(crate) async fn http_status(host: &Host, url: &str) -> Result<Output, ShellError> {
    let ask = ["curl", "-sk", "-o", "/dev/null", "-w", "%{http_code}", "--max-time", "5", url];
    host.shell.run(&Command::read(ask).with_env("no_proxy", "*")).await
}

/// Queries the health endpoint of a component on its host. Returns `None` if the component is healthy.
pub(crate) async fn health_problem(host: &Host, component: &Component, flags: &Flags) -> Option<Reason> {
    let name = component.name;
    let url = format!("{}{}", component.address(flags), component.path);
    let problem = match http_status(host, &url).await {
        Ok(output) => match output.stdout.trim() {
            // A component that refuses the request with 401 or 403 is up.
            "200" | "401" | "403" => return None,
            "000" => "is not responding".to_string(),
            code => format!("returns HTTP {}", failure::printable(code)),
        },
        Err(error) if is_away(&error) => return Some(host.no_answer()),
        Err(error) => return Some(error.to_string().into()),
    };
    Some(format!("{name} on {} {problem} at {url}", host.name).into())
}

/// Returns the components of a host that do not have the wanted version, or still run an older file.
pub(crate) async fn others(host: Host, wanted: Version) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for name in units(&host) {
        let version = binary::version_of(&host, &path_of(&host, name).await?).await?;
        let state = state(&host, name).await.map_err(|error| failure::shell(&error))?;
        if version != wanted {
            found.push(format!("{name} on {} ({version})", host.name));
        } else if !state.current {
            found.push(format!("{name} on {} (an older binary is still running)", host.name));
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::Fixture;

    #[test]
    fn each_component_is_asked_where_it_listens() {
        for (name, line, address) in [
            (SERVER, "--bind-address=fd00::1 --secure-port=8443", "https://[fd00::1]:8443"),
            (PROXY, "--bind-address=10.0.0.1", "http://127.0.0.1:10256"),
            (PROXY, "--healthz-bind-address=[::1]:10356", "http://[::1]:10356"),
            (PROXY, "--healthz-bind-address=10.0.0.1 --healthz-port=10356", "http://10.0.0.1:10356"),
        ] {
            assert_eq!(named(name).unwrap().address(&crate::host::flags::of_line(line)), address);
        }
    }

    #[tokio::test]
    async fn a_server_whose_file_is_newer_is_asked_at_the_port_of_its_process() {
        let unit =
            "MainPID=7\nExecStart={ path=/bin/kube-apiserver ; argv[]=/bin/kube-apiserver $FLAGS ; }\n";
        let fixture = Fixture::default()
            .says("systemctl show kube-apiserver -p ActiveState,SubState,NRestarts,MainPID,ExecStart", unit)
            .says("stat -L -c %d:%i /proc/7/exe /bin/kube-apiserver", "1:2\n1:3\n")
            .says("cat /proc/7/cmdline", "/bin/kube-apiserver\0--secure-port=8443\0")
            .says("curl -sk --max-time 5 https://127.0.0.1:8443/version", r#"{"gitVersion": "v1.33.4"}"#);
        let cx = fixture.step(&[]);
        let version = server_version(&cx.ports, &Host::of(&cx).unwrap()).await;
        assert_eq!(version, "v1.33.4".parse().ok());
    }
}
