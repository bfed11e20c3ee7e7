//! Reads the socket through which the kubelet of a node reaches its container runtime. crictl and ctr must use the same one.

use runtime::failed_read::if_available;
use runtime::port::{Command, Output};

use crate::host::runtimes::{CONTAINERD, Runtime};
use crate::host::{Host, binary, systemd};
use crate::scripts;
use crate::verb::Result;

const FLAG: &str = "--container-runtime-endpoint";
const FIELD: &str = "containerRuntimeEndpoint";

/// The files with the settings of a kubelet: of kubeadm, of its packages, of Kubespray, and of self-built clusters. A later
/// one overrides an earlier one.
const USUAL_FILES: [&str; 8] = [
    "/var/lib/kubelet/config.yaml",
    "/var/lib/kubelet/instance-config.yaml",
    "/var/lib/kubelet/kubelet-config.yaml",
    "/var/lib/kubelet/kubeadm-flags.env",
    "/etc/default/kubelet",
    "/etc/sysconfig/kubelet",
    "/etc/kubernetes/kubelet-config.yaml",
    "/etc/kubernetes/kubelet.env",
];

/// Returns the command that prints the properties of the kubelet's unit, and the lines with the socket in the usual files.
pub(super) fn query() -> Command {
    Command::read(scripts::KUBELET.argv(&USUAL_FILES))
}

/// Returns the socket, unless it is the one that crictl and ctr use by themselves. `answer` is the output of [`query`].
pub(super) async fn read(host: &Host, answer: &Output) -> Result<Option<String>> {
    let shown = &answer.stdout;
    let mut files: Vec<&str> = systemd::environment_files(shown).collect();
    files.extend(binary::exec_words(shown).filter_map(|word| word.strip_prefix("--config=")));
    files.retain(|file| file.starts_with('/') && !USUAL_FILES.contains(file));
    if answer.stderr.contains("Permission denied") {
        files.splice(0..0, USUAL_FILES);
    }

    let mut text = shown.clone();
    if !files.is_empty() {
        let cat = Command::read(["cat"].into_iter().chain(files)).as_root();
        // Without sudo, kup cannot run crictl either. The plan says so if it needs it.
        text += &if_available(host.run(cat).await)?.unwrap_or_default().stdout;
    }
    Ok(socket_in(&text).filter(|socket| !is_default(socket)))
}

/// Finds the socket in settings of a kubelet. A flag overrides the field of the configuration.
fn socket_in(text: &str) -> Option<String> {
    let mut of_flag = None;
    let mut of_field = None;
    for line in text.lines().filter(|line| !line.trim_start().starts_with('#')) {
        if let Some((_, rest)) = line.rsplit_once(FLAG) {
            of_flag = socket_at(rest).or(of_flag);
        } else if let Some((_, rest)) = line.split_once(FIELD) {
            of_field = socket_at(rest).or(of_field);
        }
    }
    of_flag.or(of_field)
}

/// Returns the socket at the beginning of the text after the name of a setting.
fn socket_at(text: &str) -> Option<String> {
    let value = text.trim_start_matches(['=', ':', ' ', '"', '\'']);
    let value = value.split([' ', '"', '\'', ',', '\\']).next()?;
    let path = value.strip_prefix("unix://").unwrap_or(value);

    let is_plain = path.chars().all(|c| c.is_ascii_alphanumeric() || "/._-@+".contains(c));
    (path.starts_with('/') && is_plain).then(|| format!("unix://{path}"))
}

fn is_default(socket: &str) -> bool {
    let in_run = |socket: &str| socket.replace("///var/run/", "///run/");
    Runtime::named(CONTAINERD).is_some_and(|runtime| in_run(&runtime.socket) == in_run(socket))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_overrides_the_field_and_a_comment_does_not_count() {
        let field = "containerRuntimeEndpoint: \"unix:///run/a.sock\"\n";
        let flag = "KUBELET_ARGS=\"--v=2 --container-runtime-endpoint /run/b.sock\"\n";

        assert_eq!(socket_in(field).as_deref(), Some("unix:///run/a.sock"));
        assert_eq!(socket_in(&format!("{flag}{field}")).as_deref(), Some("unix:///run/b.sock"));
        assert_eq!(socket_in(&format!("{field}# {flag}")).as_deref(), Some("unix:///run/a.sock"));
        assert_eq!(socket_in("containerRuntimeEndpoint: \"\"\n"), None);
        assert!(is_default("unix:///run/containerd/containerd.sock"));
    }
}
