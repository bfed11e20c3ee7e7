//! The table of known configuration files. A file's content matters only for the thing that the file configures.

use super::Change::{self, *};
use super::{Answer, names};
use crate::shell::{SimpleCommand, UNKNOWN_VALUE};

/// A change through a file.
#[derive(Clone, Debug)]
pub(super) struct Edit {
    pub(super) change: Change,
    /// The subjects of the change.
    pub(super) names: Vec<String>,
    pub(super) answer: Answer,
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
    ("/etc/fstab", When::Always, Disks),
    ("/etc/fstab", When::Removed, Unmount),
    ("/etc/fstab /etc/systemd /etc/dphys-swapfile /etc/cron /etc/rc.local", When::About("swap"), SwapAtBoot),
    (NETWORK_FILES, When::About("mtu"), Mtu),
    (NETWORK_FILES, When::Removed, RemoveRoute),
    ("/etc/sysctl /etc/default/grub /proc/sys/vm /sys/", When::About("hugepages"), HugePages),
    (PACKAGE_FILES, When::Always, Repositories),
    (PACKAGE_FILES, When::About("exclude"), Holds),
    ("/", When::Removed, ClosePort),
];

/// The words that show what an unknown binary is about.
const TOPICS: &[(&str, Change)] = &[("swap", Swap), ("swapfile", Swap), ("hugepages", HugePages)];

/// Returns the changes of a verb that writes `content`, in place of the lines that match `replaced`.
pub(super) fn of_verb(path: &str, content: &str, replaced: Option<&str>) -> Vec<Edit> {
    let old = replaced.unwrap_or_default().replace('\\', " ");
    let mut found = edits(path, &format!("{content} {old}"), &removed(&old, content), Answer::Yes);
    // A new fstab drops the old swap lines.
    if path == "/etc/fstab" && content.trim().contains('\n') {
        found.push(Edit { change: SwapAtBoot, names: Vec::new(), answer: Answer::Yes });
    }
    found
}

/// Returns the changes of a command that writes a file. `all` are the commands of the same text.
pub(super) fn of_command(path: &str, command: &SimpleCommand, all: &[SimpleCommand]) -> Vec<Edit> {
    // The file can be any that the other commands name.
    if path.starts_with(UNKNOWN_VALUE) {
        return all.iter().flat_map(|other| of_unknown(&other.words)).collect();
    }

    let mut gone = Vec::new();
    if command.words[0] == "sed" {
        gone.extend(command.words[1..].iter().flat_map(|script| removed_by_sed(script)));
    }
    edits(path, &format!("{} {}", command.words.join(" "), command.input), &gone, Answer::Yes)
}

/// Returns what an unknown binary may change, to judge by the files and topics in its words.
pub(super) fn of_unknown(words: &[String]) -> Vec<Edit> {
    let text = words.join(" ");
    let mut found: Vec<Edit> =
        names(words).iter().flat_map(|path| edits(path, &text, &[], Answer::Unknown)).collect();
    for (topic, change) in TOPICS {
        if text.split(|c: char| !c.is_alphabetic()).any(|word| word == *topic) {
            found.push(Edit { change: *change, names: Vec::new(), answer: Answer::Unknown });
        }
    }
    // A subject would make this a guess on top of a guess.
    for edit in &mut found {
        edit.names.clear();
    }
    found
}

/// `text` describes the edit, and `gone` has the names that it removes from the file.
fn edits(path: &str, text: &str, gone: &[String], answer: Answer) -> Vec<Edit> {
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
