//! Finds what a node has now, and will not have after a boot: services that are not enabled, and mounts and settings that somebody
//! has changed only in the running system.

use engine::inventory::Node;
use runtime::action::Context;

use super::kubelet_start;
use crate::checks::Findings;
use crate::components::settings::{self, PathContent};
use crate::finding::{LOST_AT_BOOT, NOT_ENABLED};
use crate::host::facts::{self, FactQuery, HostFacts};
use crate::host::quote::{quoted, quoted_if_needed};
use crate::host::runtimes::{self, Runtime};
use crate::host::{Host, failure, rancher, systemd};
use crate::verb::Result;

pub(super) const FSTAB: &str = "/etc/fstab";
const MOUNTS: &str = "/proc/mounts";
const MODULES: &str = "/proc/modules";
const FORWARDING: &str = "/proc/sys/net/ipv4/ip_forward";
pub(crate) const SELINUX_NOW: &str = "/sys/fs/selinux/enforce";
const SELINUX_AT_BOOT: &str = "/etc/selinux/config";
const FIREWALL: &str = "firewalld";

/// Where a boot finds the modules to load, and the settings of the kernel: modules-load.d(5), sysctl.d(5).
const MODULE_FILES: [&str; 3] = ["/etc/modules", "/etc/modules-load.d", "/usr/lib/modules-load.d"];
const SYSCTL_FILES: [&str; 3] = ["/etc/sysctl.conf", "/etc/sysctl.d", "/usr/lib/sysctl.d"];

/// The services that often give a control plane its address.
const BALANCERS: [&str; 2] = ["keepalived", "haproxy"];

/// The properties that name the units which start another one.
const STARTED_BY: [&str; 4] = ["WantedBy", "RequiredBy", "BoundBy", "TriggeredBy"];

/// A line of /etc/fstab or /proc/mounts: fstab(5).
pub(super) struct MountEntry {
    pub(super) source: String,
    folder: String,
    pub(super) kind: String,
    options: String,
}

impl MountEntry {
    pub(super) fn has_option(&self, name: &str) -> bool {
        self.options.split(',').any(|option| option == name)
    }

    /// Returns the path of the device or the file: `/dev/disk/by-uuid/0a1b` for `UUID=0a1b`.
    pub(super) fn device(&self) -> String {
        match self.source.split_once('=') {
            Some((tag @ ("UUID" | "LABEL" | "PARTUUID" | "PARTLABEL"), name)) => {
                format!("/dev/disk/by-{}/{}", tag.to_lowercase(), name.trim_matches('"'))
            }
            _ => self.source.clone(),
        }
    }
}

/// Parses /etc/fstab or /proc/mounts.
pub(super) fn entries(text: &str) -> Vec<MountEntry> {
    let mut entries = Vec::new();
    for line in text.lines().filter(|line| !line.trim_start().starts_with('#')) {
        let mut fields = line.split_whitespace().map(|field| field.replace("\\040", " "));
        if let (Some(source), Some(folder), Some(kind)) = (fields.next(), fields.next(), fields.next()) {
            let folder = folder.trim_end_matches('/').to_string();
            entries.push(MountEntry { source, folder, kind, options: fields.next().unwrap_or_default() });
        }
    }
    entries
}

/// Returns the command that shows how a unit starts. Its name is that of the unit.
pub(super) fn unit(name: &str) -> FactQuery {
    let properties = format!(
        "LoadState,ActiveState,UnitFileState,FragmentPath,SourcePath,NeedDaemonReload,{}",
        STARTED_BY.join(",")
    );
    (name.to_string(), format!("systemctl show {} -p {properties}", quoted_if_needed(name)))
}

/// Returns the name of the unit for a path, as `systemd-escape --path` does.
pub(super) fn unit_name(path: &str, kind: &str) -> String {
    let mut name = String::new();
    for byte in path.trim_matches('/').bytes() {
        match byte {
            b'/' => name.push('-'),
            b'.' if !name.is_empty() => name.push('.'),
            b'_' | b':' | b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z' => name.push(char::from(byte)),
            _ => name += &format!("\\x{byte:02x}"),
        }
    }
    format!("{name}.{kind}")
}

/// Returns the command for [`is_there`].
pub(super) fn exists(path: &str) -> FactQuery {
    (format!("exists {path}"), format!("test -e {} && echo yes", quoted(path)))
}

pub(super) fn is_there(facts: &HostFacts, path: &str) -> bool {
    !facts.of(&exists(path).0).is_empty()
}

/// Returns the first commands that [`judge`] needs.
pub(super) fn queries(host: &Host, node: &Node) -> Vec<FactQuery> {
    let mut queries: Vec<FactQuery> = services(host, node).iter().map(|name| unit(name)).collect();
    queries.push(unit(FIREWALL));
    queries.extend([FSTAB, FORWARDING, SELINUX_NOW, SELINUX_AT_BOOT].map(facts::file));
    // The mounts of pods are many, and do not matter.
    queries.push(facts::lines(MOUNTS, &["^/dev/"]));
    queries.push(facts::lines(MODULES, &["^br_netfilter "]));
    queries
}

/// Returns the services that a node needs, if it has them.
fn services(host: &Host, node: &Node) -> Vec<String> {
    let mut units = Vec::new();
    if kubelet_start::has_own_kubelet(node) {
        units.push(host.unit("kubelet"));
        units.extend(runtimes::units(node));
    } else if rancher::distribution(node).is_some() {
        units.push(rancher::kubelet_unit(host));
    }
    if node.etcd && !node.stacked() {
        units.push(host.unit("etcd"));
    }
    if node.control_plane {
        units.extend(BALANCERS);
    }
    units.extend(node.programs.values().filter_map(|program| program.unit.as_deref()));

    let mut units: Vec<String> =
        units.iter().map(|unit| unit.trim_end_matches(".service").to_string()).collect();
    units.sort();
    units.dedup();
    units
}

/// Reports what the next boot takes away from a node.
pub(super) async fn judge(
    cx: &Context,
    host: &Host,
    facts: &mut HostFacts,
    findings: &mut Findings,
) -> Result<()> {
    for service in services(host, &facts.node) {
        if stays_off(facts.of(&service)) {
            let text = format!("service {service} is not enabled, so it will not start after a reboot");
            let hint = format!("run `systemctl enable {service}` on the node");
            findings.refuse(NOT_ENABLED.on(&host.name, text).with_hint(hint));
        }
    }
    mounts(cx, facts, findings).await?;
    if kubelet_start::has_own_kubelet(&facts.node) {
        kernel(cx, facts, findings).await?;
    }
    guards(facts, findings);
    Ok(())
}

/// Returns whether a unit runs now, and nothing starts it at a boot.
fn stays_off(shown: &str) -> bool {
    let of = |name: &str| systemd::property(shown, name);
    if ["inactive", "failed"].contains(&of("ActiveState")) {
        return false;
    }
    match of("UnitFileState") {
        // For example, docker starts containerd.
        "disabled" | "linked" => STARTED_BY.iter().all(|name| of(name).is_empty()),
        "enabled-runtime" | "linked-runtime" | "masked" => true,
        _ => false,
    }
}

/// Reports a disk that the boot waits for in vain, and data on a disk that the boot does not mount.
pub(super) async fn mounts(cx: &Context, facts: &mut HostFacts, findings: &mut Findings) -> Result<()> {
    let mounted = entries(facts.of(MOUNTS));
    // Without this list, kup cannot tell what is in use.
    if mounted.is_empty() {
        return Ok(());
    }
    let listed = entries(facts.of(FSTAB));
    let has = |all: &[MountEntry], folder: &str| all.iter().any(|entry| entry.folder == folder);

    let is_required = |entry: &&MountEntry| {
        let is_optional =
            ["noauto", "nofail", "x-systemd.automount"].iter().any(|name| entry.has_option(name));
        entry.folder.starts_with('/') && entry.device().starts_with("/dev/") && !is_optional
    };
    let unused: Vec<&MountEntry> =
        listed.iter().filter(is_required).filter(|entry| !has(&mounted, &entry.folder)).collect();

    let mut data =
        vec![settings::usual("kubelet", PathContent::Data).to_string(), "/etc/kubernetes".to_string()];
    data.extend(Runtime::of(&facts.node).map(|runtime| runtime.images(facts)));
    if facts.node.etcd {
        data.push(settings::usual("etcd", PathContent::Data).to_string());
    }
    let has_data = |entry: &&MountEntry| {
        !entry.folder.is_empty()
            && data.iter().any(|path| format!("{path}/").starts_with(&format!("{}/", entry.folder)))
    };
    let unlisted: Vec<&MountEntry> =
        mounted.iter().filter(has_data).filter(|entry| !has(&listed, &entry.folder)).collect();

    let mut queries: Vec<FactQuery> = unused.iter().map(|entry| exists(&entry.device())).collect();
    queries.extend(unlisted.iter().map(|entry| unit(&unit_name(&entry.folder, "mount"))));
    facts.add(cx, queries).await?;

    let node = &facts.node.name;
    for entry in unused.iter().filter(|entry| !is_there(facts, &entry.device())) {
        let source = failure::printable(&entry.source);
        let text = format!(
            "device `{source}` in {FSTAB} does not exist, so the node would boot into emergency mode"
        );
        let hint = format!("remove this line from {FSTAB}, or add the `nofail` option");
        findings.refuse(LOST_AT_BOOT.on(node, text).with_hint(hint));
    }
    for entry in unlisted {
        if systemd::property(facts.of(&unit_name(&entry.folder, "mount")), "FragmentPath").is_empty() {
            let folder = failure::printable(&entry.folder);
            let text = format!(
                "{folder} is mounted, but is not in {FSTAB} or a mount unit, so its data may be missing after a reboot"
            );
            findings.warn(LOST_AT_BOOT.on(node, text).with_hint(format!("add it to {FSTAB}")));
        }
    }
    Ok(())
}

/// Warns of the settings for the network of pods that no file has. Some network plugins make them themselves, and flannel does not.
/// <https://kubernetes.io/docs/setup/production-environment/container-runtimes/#prerequisite-ipv4-forwarding-optional>
async fn kernel(cx: &Context, facts: &mut HostFacts, findings: &mut Findings) -> Result<()> {
    if !facts.of(MODULES).is_empty() && !is_in_files(cx, facts, &MODULE_FILES, "br_netfilter").await? {
        let text =
            "the br_netfilter module is not loaded at boot, and CNI plugins such as flannel fail without it";
        let hint = "add `br_netfilter` to /etc/modules-load.d/k8s.conf";
        findings.warn(LOST_AT_BOOT.on(&facts.node.name, text).with_hint(hint));
    }
    if facts.of(FORWARDING).trim() == "1" && !is_in_files(cx, facts, &SYSCTL_FILES, "forward").await? {
        let text = "net.ipv4.ip_forward is not set at boot, so pods may lose connectivity";
        let hint = "add `net.ipv4.ip_forward = 1` to /etc/sysctl.d/k8s.conf";
        findings.warn(LOST_AT_BOOT.on(&facts.node.name, text).with_hint(hint));
    }
    Ok(())
}

/// Returns whether a line of these files or folders has a word, and neither is a comment nor sets something to 0.
async fn is_in_files(cx: &Context, facts: &mut HostFacts, paths: &[&str], word: &str) -> Result<bool> {
    facts.add(cx, paths.iter().map(|path| facts::folder(path)).collect()).await?;
    for path in paths {
        for line in facts.of(path).lines() {
            let text = without_file(line, path).1.trim();
            if text.contains(word) && !text.starts_with(['#', ';']) && !text.ends_with('0') {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Splits a line that grep has found at a path into its file and its text. grep names the file only in a folder.
pub(super) fn without_file<'t>(line: &'t str, path: &'t str) -> (&'t str, &'t str) {
    line.split_once(':').filter(|_| line.starts_with(path)).unwrap_or((path, line))
}

/// Warns of a firewall and of SELinux that somebody has turned off only until the next boot.
fn guards(facts: &HostFacts, findings: &mut Findings) {
    let node = &facts.node.name;
    let firewall = |name: &str| systemd::property(facts.of(FIREWALL), name);
    if firewall("ActiveState") == "inactive" && firewall("UnitFileState") == "enabled" {
        let text = "firewalld is stopped but enabled, so it may block Kubernetes ports after a reboot";
        let hint = "open the ports in firewalld, or run `systemctl disable firewalld` on the node";
        findings.warn(LOST_AT_BOOT.on(node, text).with_hint(hint));
    }

    let enforces = facts.of(SELINUX_AT_BOOT).lines().any(|line| line.trim() == "SELINUX=enforcing");
    if enforces && facts.of(SELINUX_NOW).trim() == "0" {
        let text = "SELinux is permissive now, but will be enforcing after a reboot, which can break pods";
        let hint =
            format!("set `SELINUX=permissive` in {SELINUX_AT_BOOT}, or try `setenforce 1` on one node first");
        findings.warn(LOST_AT_BOOT.on(node, text).with_hint(hint));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_of_fstab_has_the_unit_that_systemd_gives_it() {
        let all = entries("# /old none swap sw\nUUID=0a-1b none swap sw 0 0\n/swap.img\tnone\tswap\n");
        let units: Vec<String> = all.iter().map(|entry| unit_name(&entry.device(), "swap")).collect();
        assert_eq!(units, ["dev-disk-by\\x2duuid-0a\\x2d1b.swap", "swap.img.swap"]);
    }

    #[test]
    fn a_disabled_service_starts_if_another_one_wants_it() {
        assert!(stays_off("ActiveState=active\nUnitFileState=disabled\nWantedBy=\n"));
        assert!(!stays_off("ActiveState=active\nUnitFileState=disabled\nWantedBy=docker.service\n"));
        assert!(!stays_off("ActiveState=inactive\nUnitFileState=disabled\n"), "the node does not use it");
        assert!(stays_off("ActiveState=active\nUnitFileState=enabled-runtime\nWantedBy=multi-user.target\n"));
    }
}
