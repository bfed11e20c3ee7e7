//! Recognizes the commands that only manage kup's own files and transient units on a node.

use engine::sent_commands::{Port, SentCommand};

use super::{FOLDER, background};

/// Returns whether a command touches nothing but kup's own files and units. In doubt, it does not count as bookkeeping.
pub fn is_bookkeeping(sent: &SentCommand) -> bool {
    sent.port == Port::Ssh && only_touches_own(&sent.command)
}

fn only_touches_own(command: &str) -> bool {
    let words: Vec<&str> = command.split(' ').collect();
    match words[..] {
        ["mkdir", "-p", "-m", _, path] | ["write", path, "(mode", _] => is_own_path(path),
        ["mkdir", "-p", "-m", _, FOLDER, ref paths @ ..] => {
            paths.iter().all(|path| path.starts_with(&format!("{FOLDER}/backups")) && !path.contains("/.."))
        }
        ["rm", "-f" | "-rf", ref paths @ ..]
        | ["mkdir", "-p", ref paths @ ..]
        | ["touch", ref paths @ ..] => paths.iter().all(|path| is_own_path(path)),
        ["systemctl", "stop" | "reset-failed", unit] => unit.starts_with("kup-RUN-"),
        _ => false,
    }
}

/// Files in subdirectories do not count, because they include kubeadm's patches.
fn is_own_path(path: &str) -> bool {
    let (parent, name) = path.rsplit_once('/').unwrap_or_default();
    let folders = [FOLDER, background::FOLDER];
    folders.contains(&path) || (folders.contains(&parent) && name != "..")
}

#[cfg(test)]
mod tests {
    use super::only_touches_own;

    #[test]
    fn a_command_that_touches_anything_else_is_no_bookkeeping() {
        for command in [
            "mkdir -p -m 0700 /run/kup",
            "write /var/lib/kup/out-of-service (mode 600)",
            "rm -f /run/kup/kup-RUN-1.out /run/kup/kup-RUN-1.err",
            "systemctl reset-failed kup-RUN-1.service",
        ] {
            assert!(only_touches_own(command), "{command}");
        }
        for command in [
            "rm -f /run/kup/kup-RUN-1.out /etc/kubernetes/manifests/etcd.yaml",
            "rm -rf /var/lib/kup/../etcd",
            "rm -rf /var/lib/kupboard",
            "mv /run/kup/etcd.yaml /etc/kubernetes/manifests/etcd.yaml",
            "write /run/kup/patches/kube-apiserver+json.json (mode 600)",
            "systemctl stop kubelet",
            "systemctl stop kup-return-address.service",
            "sh -c 'rm -f /run/kup/x'",
        ] {
            assert!(!only_touches_own(command), "{command}");
        }
    }
}
