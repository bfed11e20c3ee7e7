//! A Windows worker, as PrepareNode.ps1 of sig-windows-tools sets it up. kubeadm.exe and kubelet.exe are in
//! C:\k, which is on the PATH, and a service runs the kubelet. Files are stored under Unix paths:
//! C:\k\kubelet.exe is /k/kubelet.exe.

use indoc::formatdoc;

use super::binaries;
use crate::release::Release;
use crate::world::{Node, Packages};

/// The directory of the Kubernetes programs.
pub(crate) const FOLDER: &str = r"C:\k";

/// A flag in the start script that kubelets support only up to 1.34.
const PAUSE_FLAG: &str = "--pod-infra-container-image=`\"pause:3.6`\" ";

/// The script that the service runs. It has the flags of kubeadm and some additional ones. The real script of
/// sig-windows-tools has more.
const START_SCRIPT_PATH: &str = "/k/StartKubelet.ps1";

/// The Kubernetes programs, without `.exe`.
const PROGRAMS: [&str; 2] = ["kubeadm", "kubelet"];

/// The files and folders that only Linux has.
const LINUX_PATHS: [&str; 6] =
    ["/etc/apt", "/etc/yum.repos.d", "/etc/os-release", "/proc", "/boot", "/etc/machine-id"];

/// Replaces the packages of a Linux node with the files of a Windows node.
pub(crate) fn set_up(node: &mut Node, version: &str) {
    node.windows = true;
    // On Windows, the kubelet reports the host name as machine ID:
    // kubernetes:pkg/kubelet/winstats/perfcounter_nodestats_windows.go
    node.machine_id = node.name.clone();
    let installed = node.packages.installed.clone();
    node.packages = Packages::empty(node.packages.manager);
    node.files.remove_files(&LINUX_PATHS);
    node.files.write("/proc/sys/kernel/osrelease", "10.0.20348.2227\n", 0o444);
    for name in PROGRAMS.iter().filter(|name| installed.contains_key(**name)) {
        let file = format!("{name}.exe");
        node.files.write(&format!("/k/{file}"), binaries::content(&file, version), 0o755);
    }
    let mut script = start_script(&node.name);
    if Release::minor_of(version) >= Some(35) {
        // A kubelet of 1.35 or later does not start with this flag.
        script = script.replace(PAUSE_FLAG, "");
    }
    node.files.write(START_SCRIPT_PATH, script, 0o644);
    update_installed(node);
}

/// Returns whether the start script has a flag that the kubelet does not support since 1.35. kubeadm removes
/// the flag only from its own file.
pub(super) fn has_unknown_flag(node: &Node) -> bool {
    let knows = node.packages.version("kubelet").is_none_or(|release| release.minor < 35);
    let has = || node.files.text(START_SCRIPT_PATH).is_some_and(|text| text.contains(PAUSE_FLAG));
    node.windows && !knows && has()
}

/// Converts a Windows path to the path under which the file is stored. Returns other paths unchanged.
pub(crate) fn unix_path(node: &Node, path: &str) -> String {
    match path.get(1..2) {
        Some(":") if node.windows => path[2..].replace('\\', "/"),
        _ => path.to_string(),
    }
}

/// Updates the list of installed programs from the files.
pub(crate) fn update_installed(node: &mut Node) {
    for name in PROGRAMS {
        let there = version_of(node, &format!("{FOLDER}\\{name}.exe"));
        match there.and_then(|(_, version)| Release::parse(&version)) {
            Some(release) => node.packages.installed.insert(name.to_string(), release),
            None => node.packages.installed.shift_remove(name),
        };
    }
}

/// Returns whether a file name is that of a Kubernetes program.
pub(super) fn is_program(file: &str) -> bool {
    file.strip_suffix(".exe").is_some_and(|name| PROGRAMS.contains(&name))
}

/// Returns the file name and version of the program at a path.
pub(crate) fn version_of(node: &Node, path: &str) -> Option<(String, String)> {
    binaries::read(node, "", &unix_path(node, path)).filter(|(name, _)| is_program(name))
}

fn start_script(host: &str) -> String {
    formatdoc! {r#"
        # Starts the kubelet of {host}.
        $own = "--config=/var/lib/kubelet/config.yaml --hostname-override={host} --pod-infra-container-image=`"pause:3.6`" --cgroups-per-qos=false"
        $kubeadms = (Get-Content "/var/lib/kubelet/kubeadm-flags.env") -replace "KUBELET_KUBEADM_ARGS=" -replace '"'
        Invoke-Expression "C:\k\kubelet.exe $kubeadms $own"
    "#}
}
