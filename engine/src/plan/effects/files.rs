//! The table of known configuration files. A file's content matters only for the thing that the file configures.

use std::collections::BTreeMap;

use super::Change::{self, *};
use super::{Certainty, names};
use crate::shell::{SimpleCommand, UNKNOWN_VALUE};

/// A change through a file.
#[derive(Clone, Debug)]
pub(super) struct Edit {
    pub(super) change: Change,
    /// The subjects of the change.
    pub(super) names: Vec<String>,
    pub(super) answer: Certainty,
}

/// The edits of a file that make a change.
#[derive(Clone, Copy)]
enum When {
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
const TABLE: &[(&str, When, Change)] = &[
    (KUBELET_FILES, When::Always, Kubelet),
    (KUBELET_FILES, When::About("swap"), Swap),
    (
        "/etc/containerd /etc/crio /etc/systemd/system/containerd /etc/systemd/system/crio",
        When::Always,
        Runtime,
    ),
    ("/etc/kubernetes/manifests", When::Always, StaticPods),
    ("/etc/kubernetes/pki", When::Always, Certificates),
    ("/etc/fstab /etc/systemd/zram /etc/default/zram", When::Always, Disks),
    ("/etc/fstab", When::Removed, Unmount),
    ("/etc/systemd /etc/dphys-swapfile /etc/cron /var/spool/cron /etc/rc.local", When::About("swap"), Disks),
    (NETWORK_FILES, When::About("mtu"), Mtu),
    (NETWORK_FILES, When::Removed, RemoveRoute),
    ("/etc/sysctl /etc/default/grub /proc/sys/vm /sys/", When::About("hugepages"), HugePages),
    (PACKAGE_FILES, When::Always, Repositories),
    (PACKAGE_FILES, When::About("exclude"), Holds),
    ("/", When::Removed, ClosePort),
];

/// Returns the changes of a verb that writes `content`, in place of the lines that match `replaced`.
pub(super) fn of_verb(path: &str, content: &str, replaced: Option<&str>) -> Vec<Edit> {
    let old = replaced.unwrap_or_default().replace('\\', " ");
    edits(path, &format!("{content} {old}"), &removed(&old, content), Certainty::Yes)
}

/// Returns the changes through a file whose path only the run knows. It can be any that the commands of the text name.
pub(super) fn of_unnamed(all: &[SimpleCommand]) -> Vec<Edit> {
    let found = all.iter().flat_map(|command| of_unknown(&command.words));
    // Each write gets a copy, so one edit for each change keeps a long script linear.
    BTreeMap::from_iter(found.map(|edit| (edit.change as u8, edit))).into_values().collect()
}

/// Returns the changes of a command that writes a file. `unnamed` is the result of [`of_unnamed`].
pub(super) fn of_command(path: &str, command: &SimpleCommand, unnamed: &[Edit]) -> Vec<Edit> {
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
pub(super) fn of_unknown(words: &[String]) -> Vec<Edit> {
    let text = words.join(" ");
    let found = names(words).into_iter().flat_map(|path| edits(&path, &text, &[], Certainty::Unknown));
    // A subject would make this a guess on top of a guess.
    let mut found: Vec<Edit> = found.map(|edit| Edit { names: Vec::new(), ..edit }).collect();
    if text.split(|c: char| !c.is_alphabetic()).any(|word| word == "hugepages") {
        found.push(Edit { change: HugePages, names: Vec::new(), answer: Certainty::Unknown });
    }
    found
}

/// `text` describes the edit, and `gone` has the names that it removes from the file.
fn edits(path: &str, text: &str, gone: &[String], answer: Certainty) -> Vec<Edit> {
    let mut found = Vec::new();
    for (starts, when, change) in TABLE {
        if !starts.split(' ').any(|start| path.starts_with(start)) {
            continue;
        }
        let subjects = match when {
            When::Always => names(&[text]),
            When::About(word) if format!("{path} {text}").to_lowercase().contains(word) => names(&[text]),
            When::Removed if !gone.is_empty() => gone.to_vec(),
            When::About(_) | When::Removed => continue,
        };
        found.push(Edit { change: *change, names: subjects, answer });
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
