//! The table of known configuration files. A file's content matters only for the thing that the file configures.

use std::collections::BTreeMap;

use super::HostChange::{self, *};
use super::{Certainty, names};
use crate::shell::{SimpleCommand, UNKNOWN_VALUE};

/// A change through a file.
#[derive(Clone, Debug)]
pub(super) struct FileEdit {
    pub(super) change: HostChange,
    /// The subjects of the change.
    pub(super) names: Vec<String>,
    pub(super) answer: Certainty,
}

/// The edits of a file that make a change.
#[derive(Clone, Copy)]
enum EditCondition {
    Always,
    /// The path or the edit has this word.
    About(&'static str),
    /// The edit removes the subject from the file.
    Removed,
}

const KUBELET_FILES: &str = "/var/lib/kubelet/config.y /var/lib/kubelet/config.d /var/lib/kubelet/kubeadm-flags \
    /var/lib/kubelet/instance-config /etc/default/kubelet /etc/sysconfig/kubelet /etc/kubernetes/kubelet \
    /etc/kubernetes/patches/kubelet /etc/systemd/system/kubelet /usr/lib/systemd/system/kubelet /lib/systemd/system/kubelet";
const NETWORK_FILES: &str =
    "/etc/netplan /etc/network/ /etc/NetworkManager /etc/systemd/network /etc/sysconfig/network";
const PACKAGE_FILES: &str = "/etc/apt /etc/dnf /etc/pki /etc/yum /etc/zypp /usr/share/keyrings";

/// The beginnings of paths, and the change that an edit makes.
const TABLE: &[(&str, EditCondition, HostChange)] = &[
    (KUBELET_FILES, EditCondition::Always, Kubelet),
    (KUBELET_FILES, EditCondition::About("swap"), Swap),
    (
        "/etc/containerd /etc/crio /etc/systemd/system/containerd /etc/systemd/system/crio",
        EditCondition::Always,
        Runtime,
    ),
    ("/etc/kubernetes/manifests", EditCondition::Always, StaticPods),
    ("/etc/kubernetes/pki", EditCondition::Always, Certificates),
    ("/etc/fstab /etc/systemd/zram /etc/default/zram", EditCondition::Always, Disks),
    ("/etc/fstab", EditCondition::Removed, Unmount),
    (
        "/etc/systemd /etc/dphys-swapfile /etc/cron /var/spool/cron /etc/rc.local",
        EditCondition::About("swap"),
        Disks,
    ),
    (NETWORK_FILES, EditCondition::About("mtu"), Mtu),
    (NETWORK_FILES, EditCondition::Removed, RemoveRoute),
    ("/etc/sysctl /etc/default/grub /proc/sys/vm /sys/", EditCondition::About("hugepages"), HugePages),
    (PACKAGE_FILES, EditCondition::Always, Repositories),
    (PACKAGE_FILES, EditCondition::About("exclude"), Holds),
    ("/", EditCondition::Removed, ClosePort),
];

/// Returns the changes of a verb that writes `content`, in place of the lines that match `replaced`.
pub(super) fn of_verb(path: &str, content: &str, replaced: Option<&str>) -> Vec<FileEdit> {
    let old = replaced.unwrap_or_default().replace('\\', " ");
    edits(path, &format!("{content} {old}"), &removed(&old, content), Certainty::Yes)
}

/// Returns the changes through a file whose path only the run knows. It can be any that the commands of the text name.
pub(super) fn of_unnamed(all: &[SimpleCommand]) -> Vec<FileEdit> {
    let found = all.iter().flat_map(|command| of_unknown(&command.words));
    // Each write gets a copy, so one edit for each change keeps a long script linear.
    BTreeMap::from_iter(found.map(|edit| (edit.change as u8, edit))).into_values().collect()
}

/// Returns the changes of a command that writes a file. `unnamed` is the result of [`of_unnamed`].
pub(super) fn of_command(path: &str, command: &SimpleCommand, unnamed: &[FileEdit]) -> Vec<FileEdit> {
    if path.starts_with(UNKNOWN_VALUE) {
        return unnamed.to_vec();
    }

    let mut gone = Vec::new();
    if command.words[0] == "sed" {
        gone.extend(command.words[1..].iter().flat_map(|script| removed_by_sed(script)));
    }
    edits(path, &format!("{} {}", command.words.join(" "), command.input), &gone, Certainty::Yes)
}

/// Returns what an unknown binary may change, to judge by the files in its words.
pub(super) fn of_unknown(words: &[String]) -> Vec<FileEdit> {
    let text = words.join(" ");
    let found = names(words).into_iter().flat_map(|path| edits(&path, &text, &[], Certainty::Unknown));
    // A subject would make this a guess on top of a guess.
    let mut found: Vec<FileEdit> = found.map(|edit| FileEdit { names: Vec::new(), ..edit }).collect();
    if text.split(|c: char| !c.is_alphabetic()).any(|word| word == "hugepages") {
        found.push(FileEdit { change: HugePages, names: Vec::new(), answer: Certainty::Unknown });
    }
    found
}

/// `text` describes the edit, and `gone` has the names that it removes from the file.
fn edits(path: &str, text: &str, gone: &[String], answer: Certainty) -> Vec<FileEdit> {
    let mut found = Vec::new();
    // Most words of a command are not paths.
    if !path.starts_with('/') {
        return found;
    }
    for (starts, when, change) in TABLE {
        if !starts.split(' ').any(|start| path.starts_with(start)) {
            continue;
        }
        let subjects = match when {
            EditCondition::Always => names(&[text]),
            EditCondition::About(word) if format!("{path} {text}").to_lowercase().contains(word) => {
                names(&[text])
            }
            EditCondition::Removed if !gone.is_empty() => gone.to_vec(),
            EditCondition::About(_) | EditCondition::Removed => continue,
        };
        found.push(FileEdit { change: *change, names: subjects, answer });
    }
    found
}

/// Returns the names in a pattern that its replacement drops or comments out.
fn removed(pattern: &str, replacement: &str) -> Vec<String> {
    let mut gone = names(&[pattern]);
    if !replacement.trim_start().starts_with('#') {
        let kept = names(&[replacement]);
        gone.retain(|name| !kept.contains(name));
    }
    gone
}

/// Does the same for the sed scripts `s/OLD/NEW/`, `/OLD/d` and `/OLD/s/^/#/`.
fn removed_by_sed(script: &str) -> Vec<String> {
    let is_address = script.starts_with('/');
    let Some(delimiter) = script.chars().nth(usize::from(!is_address)) else { return Vec::new() };
    let masked = script.replace("\\/", "\0");
    let parts: Vec<String> =
        masked.split(delimiter).map(|part| part.replace('\0', "/").replace('\\', " ")).collect();

    match &parts[..] {
        // A back reference can keep any part of the line.
        [first, old, new, _] if first == "s" && (new.starts_with('#') || !script.contains(['&', '('])) => {
            removed(old, new)
        }
        [first, old, rest @ ..] if first.trim().is_empty() => {
            let command = rest.concat();
            if command.trim() == "d" || command.contains('#') { names(&[old]) } else { Vec::new() }
        }
        _ => Vec::new(),
    }
}
