//! The containerd of a node: its release, its configuration, and why it does not start. Sources: the real containerd 1.6.20, and
//! containerd/containerd v2.3.4: cmd/containerd/server/config/config.go, internal/cri/config/config.go.

use indoc::indoc;
use serde_json::{Value, json};

use super::binaries::{self, BIN};
use super::kubelet;
use super::kubelet_sync::node_status::report_runtime;
use super::process::Process;
use crate::release::Release;
use crate::world::Node;
use crate::world::node::RuntimeFailure;
use crate::world::packages::{CONTAINERD, CRI_TOOLS};

pub(crate) const CONFIGURATION: &str = "/etc/containerd/config.toml";
pub(crate) const SOCKET: &str = "/run/containerd/containerd.sock";
const DROP_INS: &str = "/etc/systemd/system/containerd.service.d";

/// The programs in the archive of a release.
pub(crate) const PROGRAMS: [&str; 3] = ["containerd", "containerd-shim-runc-v2", "ctr"];

/// The configuration that the documentation of Kubernetes recommends.
const USUAL: &str = indoc! {r#"
    version = 2
    [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
    runtime_type = "io.containerd.runc.v2"
    [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc.options]
    SystemdCgroup = true
"#};

/// The name of the CRI plugin in version 2 of the configuration.
const CRI: &str = "io.containerd.grpc.v1.cri";

/// Returns the release on a well-kept node with a minor version of Kubernetes.
pub fn usual_release(minor: u16) -> &'static str {
    if minor >= 36 { "2.3.4" } else { "1.7.27" }
}

/// Returns the numbers of a release.
pub(crate) fn numbers(release: &str) -> Vec<u32> {
    release.split(['.', '-', '~']).map_while(|number| number.parse().ok()).collect()
}

/// Installs containerd and crictl from packages.
pub(super) fn set_up(node: &mut Node, kubernetes: Release) {
    node.packages.others.insert(CRI_TOOLS.to_string(), format!("1.{}.0-1.1", kubernetes.minor));
    node.files.write(CONFIGURATION, USUAL, 0o644);
    node.packages.others.insert(CONTAINERD.to_string(), String::new());
    set_release(node, usual_release(kubernetes.minor));
}

/// Gives a new node another release.
pub(crate) fn set_release(node: &mut Node, release: &str) {
    if let Some(version) = node.packages.others.get_mut(CONTAINERD) {
        *version = format!("{release}-1");
    }
    node.runtime_running = release.to_string();

    // The administrator of a node with containerd 2 has set the limit that its unit lacks.
    let drop_in = format!("{DROP_INS}/limits.conf");
    if numbers(release) >= vec![2] {
        node.files.write(&drop_in, "[Service]\nLimitNOFILE=1048576\n", 0o644);
    } else {
        node.files.remove_files(&[&drop_in]);
    }
}

/// Installs containerd and crictl as plain files, as Kubespray does.
pub(super) fn set_up_files(node: &mut Node, kubernetes: &str) {
    let release = format!("v{}", node.runtime_running);
    for name in PROGRAMS {
        node.files.write(&format!("{BIN}/{name}"), binaries::content(name, &release), 0o755);
    }
    let crictl = format!("v1.{}.0", Release::parse_or_default(kubernetes).minor);
    node.files.write(&format!("{BIN}/crictl"), binaries::content("crictl", &crictl), 0o755);
}

/// Returns the path of the program that the unit starts, if the simulation knows it.
pub(crate) fn program(node: &Node) -> Option<&'static str> {
    if node.files.exists("/usr/local/bin/containerd") {
        return Some("/usr/local/bin/containerd");
    }
    node.packages.others.contains_key(CONTAINERD).then_some("/usr/bin/containerd")
}

/// Returns the name and the release of containerd or crictl in a file.
pub(crate) fn release_at(node: &Node, path: &str) -> Option<(String, String)> {
    let path = if path == "containerd" { program(node)? } else { path };
    let (name, version) = match path {
        "/usr/bin/containerd" => ("containerd".to_string(), node.packages.others.get(CONTAINERD)?.clone()),
        "/usr/bin/crictl" => ("crictl".to_string(), node.packages.others.get(CRI_TOOLS)?.clone()),
        _ if path.ends_with("/containerd") || path.ends_with("/crictl") => binaries::read(node, BIN, path)?,
        _ => return None,
    };
    Some((name, version.trim_start_matches('v').split('-').next()?.to_string()))
}

const KUBELET_FLAGS: &str = "/var/lib/kubelet/kubeadm-flags.env";

/// The annotation of a Node in which kubeadm records the socket.
pub(crate) const SOCKET_ANNOTATION: &str = "kubeadm.alpha.kubernetes.io/cri-socket";

/// Returns the socket of a runtime such as `docker://24.0.7`.
pub(crate) fn usual_socket(runtime: &str) -> &'static str {
    match runtime.split(':').next() {
        Some("containerd") => "unix:///var/run/containerd/containerd.sock",
        Some("cri-o") => "unix:///var/run/crio/crio.sock",
        _ => "unix:///var/run/cri-dockerd.sock",
    }
}

/// Gives a node a runtime such as `docker://24.0.7`.
pub(crate) fn set_runtime(node: &mut Node, runtime: &str) {
    if let Some(release) = runtime.strip_prefix("containerd://") {
        return set_release(node, release);
    }

    record_socket(node, usual_socket(runtime), node.kubelet_minor().unwrap_or_default());
    node.other_runtime = Some(runtime.to_string());
}

/// Gives the kubelet the socket of its runtime. kubeadm keeps it in a separate file from v1.34 on.
pub(crate) fn record_socket(node: &mut Node, socket: &str, minor: u16) {
    let flags = format!("--container-runtime-endpoint={socket}");
    if minor >= 34 {
        let instance = format!("containerRuntimeEndpoint: {socket}\n");
        node.files.write("/var/lib/kubelet/instance-config.yaml", instance, 0o644);
    }
    node.files.write(KUBELET_FLAGS, format!("KUBELET_KUBEADM_ARGS=\"{flags}\"\n"), 0o644);
}

/// Returns what the kubelet reports. The packages restart the service, so an installed package runs.
pub(crate) fn reported(node: &Node) -> String {
    // A move to containerd ends with this flag of the kubelet.
    let flags = node.files.text(KUBELET_FLAGS).unwrap_or_default();
    if let Some(other) = node.other_runtime.as_ref().filter(|_| !flags.contains("containerd.sock")) {
        return other.clone();
    }

    let release = match release_at(node, "/usr/bin/containerd") {
        _ if node.runtime_failure.is_some() => "Unknown".to_string(),
        Some((_, release)) => release,
        None if node.runtime_running.is_empty() => "1.7.27".to_string(),
        None => node.runtime_running.clone(),
    };
    format!("containerd://{release}")
}

/// Starts the installed containerd. Returns whether its process stays up.
pub(crate) fn restart(process: &Process) -> bool {
    let stays_up = process.on(|node| {
        let Some((_, release)) = release_at(node, "containerd") else { return true };
        node.runtime_failure = match load(node, CONFIGURATION, &release) {
            Ok(configuration) => plugin_error(&configuration, &release).map(RuntimeFailure::Plugin),
            Err(error) => Some(RuntimeFailure::Exit(error)),
        };
        node.runtime_running = release;
        !matches!(node.runtime_failure, Some(RuntimeFailure::Exit(_)))
    });

    process.world(|world| world.nodes_changed());
    report_runtime(process);
    if process.on(|node| node.kubelet_failure.is_some()) {
        kubelet::retry(process);
    }
    stays_up
}

/// Reads a configuration as a release does, with its defaults. Returns the error with which it exits.
pub(crate) fn load(node: &Node, path: &str, release: &str) -> Result<Value, String> {
    let text = node.files.text(path).unwrap_or_default();
    let is_second = numbers(release) >= vec![2];
    let mut configuration: Value = toml::from_str(&text).map_err(|error| match is_second {
        true => format!("failed to unmarshal TOML at row 1 column 1: toml: {}", error.message()),
        false => format!("failed to load TOML: {path}: (1, 1): {}", error.message()),
    })?;

    // containerd 1.6 accepts each version.
    let newest = if numbers(release) >= vec![2, 3] { 4 } else { 3 };
    let version = configuration["version"].as_u64().unwrap_or(1);
    if is_second && version > newest {
        return Err(format!(
            "failed to load TOML from {path}: expected containerd config version equal to or less than `{newest}`, got `{version}`"
        ));
    }
    let disabled = configuration["disabled_plugins"].as_array().into_iter().flatten();
    if let Some(name) = disabled.filter_map(Value::as_str).find(|name| version > 1 && !name.contains('.')) {
        return Err(format!(
            "failed to load TOML from {path}: invalid disabled plugin URI \"{name}\" expect io.containerd.x.vx"
        ));
    }

    set_default(&mut configuration, &["containerd", "default_runtime_name"], json!("runc"));
    set_default(
        &mut configuration,
        &["containerd", "runtimes", "runc", "options", "SystemdCgroup"],
        json!(false),
    );
    let pause = match numbers(release)[..] {
        [1, ..] => "3.8",
        [2, 0 | 1, ..] => "3.10",
        [2, 2, ..] => "3.10.1",
        _ => "3.10.2",
    };
    set_default(&mut configuration, &["sandbox_image"], json!(format!("registry.k8s.io/pause:{pause}")));
    if release == "2.2.0" || release == "2.2.1" {
        set_default(
            &mut configuration,
            &["registry", "config_path"],
            json!("/etc/containerd/certs.d:/etc/docker/certs.d"),
        );
    }
    Ok(configuration)
}

/// Removes the tables `tls` of registries, which containerd 2 ignores. Returns its warnings.
pub(crate) fn drop_unknown(configuration: &mut Value, release: &str) -> String {
    let mut warnings = String::new();
    let registries =
        configuration.pointer_mut(&format!("/plugins/{CRI}/registry/configs")).and_then(Value::as_object_mut);
    for (host, tables) in registries.filter(|_| numbers(release) >= vec![2]).into_iter().flatten() {
        if tables.as_object_mut().and_then(|tables| tables.remove("tls")).is_some() {
            warnings += &format!(
                "level=warning msg=\"Ignoring unknown key in TOML for plugin\" key=\"registry configs {host} tls\"\n"
            );
        }
    }
    warnings
}

/// Returns the unit of a package with its drop-ins, as `systemctl cat` does. Since 2.0, it has no limit of open files.
pub(crate) fn unit_files(node: &Node) -> String {
    let is_first =
        release_at(node, "/usr/bin/containerd").is_none_or(|(_, release)| numbers(&release) < vec![2]);
    let open_files = if is_first { "LimitNOFILE=infinity\n" } else { "" };
    let mut text = format!(
        "# /lib/systemd/system/containerd.service\n[Service]\nLimitNPROC=infinity\nLimitCORE=infinity\n{open_files}"
    );
    for path in node.files.under(DROP_INS) {
        text += &format!("\n# {path}\n{}", node.files.text(path).unwrap_or_default());
    }
    text
}

/// Sets a value of the CRI plugin, unless the file has one.
fn set_default(configuration: &mut Value, path: &[&str], default: Value) {
    let mut value = configuration;
    for key in ["plugins", CRI].iter().chain(path) {
        if !value.is_object() && !value.is_null() {
            return;
        }
        value = &mut value[*key];
    }
    if value.is_null() {
        *value = default;
    }
}

/// Returns the settings of the CRI plugin.
pub(crate) fn cri(configuration: &Value) -> &Value {
    &configuration["plugins"][CRI]
}

/// Returns why the CRI plugin does not load. `config dump` does not find these mistakes.
fn plugin_error(configuration: &Value, release: &str) -> Option<String> {
    let cri = cri(configuration);
    let has_path = cri["registry"]["config_path"].as_str().is_some_and(|path| !path.is_empty());
    if has_path && cri["registry"]["mirrors"].as_object().is_some_and(|mirrors| !mirrors.is_empty()) {
        let error = "invalid cri image config: `mirrors` cannot be set when `config_path` is provided";
        return Some(format!("unable to load CRI image service plugin dependency: {error}"));
    }

    // containerd 1 ignores this key.
    let io_type = cri["containerd"]["runtimes"]["runc"]["io_type"].as_str();
    if numbers(release) >= vec![2] && io_type.is_some_and(|name| name != "fifo" && name != "streaming") {
        let error = "invalid plugin config: `io_type` can only be `streaming` or `named_pipe`";
        return Some(format!("unable to load CRI runtime service plugin dependency: {error}"));
    }
    None
}

/// Returns the socket on which containerd listens.
pub(crate) fn socket(node: &Node) -> String {
    let text = node.files.text(CONFIGURATION).filter(|text| text.contains("address")).unwrap_or_default();
    let configuration: Value = toml::from_str(&text).unwrap_or_default();
    configuration["grpc"]["address"].as_str().unwrap_or(SOCKET).to_string()
}
