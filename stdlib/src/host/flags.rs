//! Parses the flags of the components on a node: those of static pods from their manifests, and
//! those of a kubelet from the files that its systemd unit reads.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use crate::host::facts::NamedCommand;

/// Flags by name, without dashes. If a flag is given twice, the last value counts, as in the components. Some lists grow instead.
pub(crate) type Flags = BTreeMap<String, String>;

/// The control plane components, each with the command that prints its manifest.
pub(crate) const MANIFESTS: [NamedCommand; 4] = [
    ("etcd", "cat /etc/kubernetes/manifests/etcd.yaml"),
    SERVER_MANIFEST,
    ("kube-controller-manager", "cat /etc/kubernetes/manifests/kube-controller-manager.yaml"),
    ("kube-scheduler", "cat /etc/kubernetes/manifests/kube-scheduler.yaml"),
];

/// The same for the API server alone.
pub(crate) const SERVER_MANIFEST: NamedCommand =
    ("kube-apiserver", "cat /etc/kubernetes/manifests/kube-apiserver.yaml");

/// The flags to whose list each use adds.
const GROWING: [&str; 4] =
    ["feature-gates", "enable-admission-plugins", "disable-admission-plugins", "runtime-config"];

/// Returns the flags of a container.
pub(crate) fn of_container(container: &Json) -> Flags {
    let words = ["command", "args"].into_iter().filter_map(|key| container[key].as_array()).flatten();
    of_words(words.filter_map(|word| Some(word.as_str()?.to_string())))
}

/// Returns the flags in a file with environment variables: `KUBELET_KUBEADM_ARGS="--a=b --c=d"`.
pub fn of_environment(text: &str) -> Flags {
    of_line(&variables(text).into_iter().map(|(_, value)| value).collect::<Vec<_>>().join(" "))
}

/// Returns the variables in such a file. A value can continue on the next lines.
pub(crate) fn variables(text: &str) -> Vec<(String, String)> {
    let is_name =
        |name: &str| !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    let mut all: Vec<(String, String)> = Vec::new();
    for line in text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';'])) {
        let start = line.split_once('=').filter(|(name, _)| is_name(name.trim_end()));
        match (start, all.last_mut()) {
            (Some((name, value)), _) => all.push((name.trim_end().to_string(), value.to_string())),
            (None, Some((_, value))) => value.extend([" ", line]),
            (None, None) => {}
        }
    }
    let plain = |value: String| value.replace(['"', '\'', '\\'], "").trim().to_string();
    all.into_iter().map(|(name, value)| (name, plain(value))).collect()
}

/// Returns the flags in a line of words.
pub(crate) fn of_line(line: &str) -> Flags {
    of_words(line.split_whitespace().map(str::to_string))
}

/// Returns the flags in a PowerShell script that starts a component.
pub fn of_script(text: &str) -> Flags {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    let words = lines.flat_map(|line| line.split(|c: char| c.is_whitespace() || "\"'`,()".contains(c)));
    of_words(words.map(str::to_string))
}

/// Returns the flags in a list of words.
pub(crate) fn of_words(words: impl Iterator<Item = String>) -> Flags {
    collect(pairs(words))
}

/// Returns the flags that result from names and values in their order.
pub(crate) fn collect(pairs: impl Iterator<Item = (String, String)>) -> Flags {
    let mut flags = Flags::new();
    for (name, value) in pairs {
        let known = flags.get(&name).filter(|_| GROWING.contains(&name.as_str()));
        let value = match known {
            Some(known) => format!("{known},{value}"),
            None => value,
        };
        flags.insert(name, value);
    }
    flags
}

/// Reads a boolean as Go does (`strconv.ParseBool`).
pub(crate) fn truth(value: &str) -> Option<bool> {
    match value.trim().to_lowercase().as_str() {
        "1" | "t" | "true" => Some(true),
        "0" | "f" | "false" => Some(false),
        _ => None,
    }
}

/// Returns the switches in a flag such as `--feature-gates=A=true,B=false`. A name without a value is on.
pub(crate) fn switches<'a>(flags: &'a Flags, name: &str) -> impl Iterator<Item = (&'a str, bool)> + use<'a> {
    let switch = |word: &'a str| match word.split_once('=') {
        Some((name, value)) => (name.trim(), truth(value) != Some(false)),
        None => (word, true),
    };
    flags.get(name).into_iter().flat_map(|list| listed(list)).map(switch)
}

/// Returns the flags in a list of words, in their order: `--v=2`, `--v 2`, or `--v` alone, which means `true`.
pub(crate) fn pairs(words: impl Iterator<Item = String>) -> impl Iterator<Item = (String, String)> {
    let mut words = words.peekable();
    std::iter::from_fn(move || {
        let word = words.find(|word| word.starts_with("--"))?;
        let flag = &word["--".len()..];
        if let Some((name, value)) = flag.split_once('=') {
            return Some((name.to_string(), value.to_string()));
        }
        let value = words.next_if(|next| !next.starts_with('-')).unwrap_or_else(|| "true".to_string());
        Some((flag.to_string(), value))
    })
}

/// Splits a comma-separated list.
pub(crate) fn listed(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').map(str::trim).filter(|word| !word.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_flags_from_commands_arguments_and_environments() {
        let command = ["kube-apiserver", "--v=2", "--feature-gates=A=true", "--profiling"];
        let container =
            serde_json::json!({ "command": command, "args": ["--v", "4", "--feature-gates=B=False"] });
        let mut flags = of_container(&container);
        assert_eq!(switches(&flags, "feature-gates").collect::<Vec<_>>(), [("A", true), ("B", false)]);
        flags.remove("feature-gates");
        assert_eq!(
            flags.into_iter().collect::<Vec<_>>(),
            [("profiling".into(), "true".into()), ("v".into(), "4".into())]
        );
        let flags = of_environment(
            "# --no=1\nKUBELET_KUBEADM_ARGS=\"--node-ip=10.0.0.1 --v=2\"\nKUBELET_EXTRA_ARGS=\n",
        );
        assert_eq!(flags.keys().collect::<Vec<_>>(), ["node-ip", "v"]);
        let script =
            "# --no=1\n$cmd = \"C:\\k\\kubelet.exe $global:KubeletArgs --config=/x --image=`\"y`\" --v=2\"\n";
        let flags = of_script(script);
        assert_eq!(flags.keys().collect::<Vec<_>>(), ["config", "image", "v"]);
    }
}
