//! Parses the hosts file. It has what the Kubernetes API does not know about a node, above all how to reach it with ssh.

use std::collections::{BTreeMap, HashMap, HashSet};

use dsl::value::{LOCAL, Secret};
use runtime::address::Address;
use runtime::hinted_error::HintedError;
use runtime::syntax::toml_mistake;
use serde::Deserialize;

mod ansible;
pub mod ssh_list;

/// A node in a hosts file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostEntry {
    /// The name; in a cluster, the name of the Kubernetes node.
    pub name: String,
    /// The destination for ssh.
    pub ssh: String,
    /// The roles that the hosts file gives to the node.
    pub roles: Vec<HostRole>,
    /// Where to find the sudo password, if this host has a separate one.
    pub sudo_password: Option<Secret>,
    /// Labels for playbooks, in addition to those that the node has in a cluster.
    pub labels: BTreeMap<String, String>,
    /// The systemd units that do not have the name of their program, by this name.
    pub units: BTreeMap<String, String>,
}

/// The role of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HostRole {
    /// The host runs an apiserver.
    ControlPlane,
    /// The host runs an etcd member.
    Etcd,
    /// The host runs workloads.
    Worker,
}

#[derive(Deserialize)]
struct HostsFile {
    #[serde(default)]
    host: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    name: String,
    ssh: Option<String>,
    #[serde(default)]
    roles: Vec<HostRole>,
    /// The raw value. If it is not a valid reference to a secret, it may be the password itself, so messages never quote it.
    sudo_password: Option<toml::Value>,
    #[serde(default)]
    labels: BTreeMap<String, String>,
    #[serde(default)]
    units: BTreeMap<String, String>,
}

const FORMAT: &str = "start each host with `[[host]]` and `name = \"w1\"`; `ssh`, `roles`, `labels`, `units` and `sudo_password` are optional";

/// Parses a hosts file, which has a table `[[host]]` for each node.
pub fn parse(text: &str) -> Result<Vec<HostEntry>, HintedError> {
    if ansible::is_inventory(text) {
        let hint = "convert it with `kup hosts INVENTORY > hosts.toml`, and pass the new file";
        return Err(HintedError::new(
            "this is an Ansible inventory, but kup expects a TOML hosts file",
            hint,
        ));
    }
    let file: HostsFile = toml::from_str(text)
        .map_err(|e| HintedError::new(toml_mistake(text, e.span(), e.message()), FORMAT))?;
    // A values file has further keys. One that belongs to a host has lost its header, or is a typo.
    let is_misplaced = |(key, value): &(&String, &toml::Value)| {
        ["name", "roles", "labels", "units", "sudo_password"].contains(&key.as_str())
            || (*key != "host" && value.is_array() && dsl::nearest(key, ["host"]).is_some())
    };
    if let Some((key, _)) = text.parse::<toml::Table>().unwrap_or_default().iter().find(is_misplaced) {
        return Err(HintedError::new(format!("unknown field `{key}` outside of `[[host]]`"), FORMAT));
    }
    if file.host.is_empty() {
        return Err(HintedError::new("the hosts file lists no hosts", FORMAT));
    }
    let mut names = HashSet::new();
    let mut ways = HashMap::new();
    let mut hosts: Vec<HostEntry> = Vec::with_capacity(file.host.len());
    for Entry { name, ssh, roles, sudo_password, labels, units } in file.host {
        check_name(&name)?;
        if !names.insert(name.clone()) {
            return Err(format!("host `{name}` appears twice in the hosts file").into());
        }
        let ssh = ssh.unwrap_or_else(|| name.clone());
        check_ssh(&name, &ssh)?;
        if let Some(other) = ways.insert(ssh.clone(), name.clone()) {
            return Err(HintedError::new(
                format!("hosts `{other}` and `{name}` have the same SSH destination `{ssh}`"),
                "give each host a different `ssh`; list a machine with two roles once, with `roles = \
                 [\"control-plane\", \"etcd\"]`",
            ));
        }
        let sudo_password = sudo_password
            .map(|value| secret_reference(value).ok_or_else(|| not_a_reference(&name)))
            .transpose()?;
        check_labels(&name, &labels)?;
        check_units(&name, &units)?;
        hosts.push(HostEntry { name, ssh, roles, sudo_password, labels, units });
    }
    Ok(hosts)
}

/// Reads a reference to a secret, written as in a values file: `{ env = "NAME" }`.
pub fn secret_reference(value: toml::Value) -> Option<Secret> {
    let toml::Value::Table(table) = value else { return None };
    let mut places = table.into_iter();
    match (places.next(), places.next()) {
        (Some((source, toml::Value::String(of))), None) => Secret::of(&source, of),
        _ => None,
    }
}

fn not_a_reference(host: &str) -> HintedError {
    let hint = "use a reference: `sudo_password = { env = \"NAME\" }`, `{ file = \"PATH\" }` or `{ command \
        = \"LINE\" }`";
    HintedError::new(format!("a hosts file must not contain a plain-text password (host `{host}`)"), hint)
}

/// Rejects invalid node names, because names are used in commands, in file names and in terminal output.
pub(crate) fn check_name(name: &str) -> Result<(), String> {
    if name == LOCAL {
        return Err(format!("the node name `{LOCAL}` is reserved for the machine that runs kup"));
    }
    let inner = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '-' | '.');
    let edge = |c: Option<char>| c.is_some_and(|c| c.is_ascii_lowercase() || c.is_ascii_digit());
    let plain = name.len() <= 253 && name.chars().all(inner);
    if plain && edge(name.chars().next()) && edge(name.chars().next_back()) {
        return Ok(());
    }
    let name = name.escape_debug();
    Err(format!("`{name}` is not a valid node name: use lowercase letters, digits, `-` and `.`"))
}

/// Returns whether a label has only the characters that the API allows. Such a label is safe in a shell command.
pub(crate) fn is_label(key: &str, value: &str) -> bool {
    let has_only =
        |text: &str, more: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || more.contains(c));
    has_only(key, "-_./") && has_only(value, "-_.")
}

fn check_labels(name: &str, labels: &BTreeMap<String, String>) -> Result<(), HintedError> {
    let Some((key, _)) = labels.iter().find(|(key, value)| !is_label(key, value)) else { return Ok(()) };
    let hint = "use letters, digits, `-`, `_` and `.`; a label key may also contain `/`";
    let message =
        format!("the label `{}` of host `{name}` contains an invalid character", key.escape_debug());
    Err(HintedError::new(message, hint))
}

fn check_units(name: &str, units: &BTreeMap<String, String>) -> Result<(), HintedError> {
    const PROGRAMS: [&str; 4] = ["kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-proxy"];
    let is_unit = |unit: &str| unit.starts_with(|c: char| c.is_ascii_alphanumeric()) && is_label("", unit);
    let wrong = units.iter().find(|(program, unit)| !PROGRAMS.contains(&program.as_str()) || !is_unit(unit));
    let Some((program, _)) = wrong else { return Ok(()) };
    let programs = PROGRAMS.join(", ");
    let hint = format!("use `units = {{ kube-apiserver = \"k8s-api\" }}`; valid components are {programs}");
    let message = format!("`units` of host `{name}` has an invalid entry `{}`", program.escape_debug());
    Err(HintedError::new(message, &hint))
}

/// Rejects a destination that ssh would read as an option, or that contains shell syntax.
pub(crate) fn check_ssh(name: &str, ssh: &str) -> Result<(), String> {
    // Without a scheme, a colon can belong to the user: some bastions expect `ann:w1@bastion`.
    if ssh.contains("://") && Address(ssh).has_login() {
        return Err(format!(
            "`ssh` of host `{name}` contains a password, which ssh does not use; remove it, and log in with a key"
        ));
    }
    let plain = |c: char| c.is_ascii_graphic() && !"'\"`$;&|<>\\(){}*?!#".contains(c);
    if ssh.is_empty() || ssh.starts_with('-') || !ssh.chars().all(plain) {
        return Err(format!(
            "`{}` is not a valid SSH destination (host `{name}`)",
            Address(ssh).to_string().escape_debug()
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_names_ssh_destinations_and_roles() {
        let hosts = parse(
            r#"
            [[host]]
            name = "cp1"
            ssh = "root@cp1.example"
            roles = ["control-plane", "etcd"]

            [[host]]
            name = "w1"
            sudo_password = { env = "W1_SUDO" }
            "#,
        );
        let cp1 = HostEntry {
            name: "cp1".into(),
            ssh: "root@cp1.example".into(),
            roles: vec![HostRole::ControlPlane, HostRole::Etcd],
            ..HostEntry::default()
        };
        let sudo_password = Some(Secret::Env("W1_SUDO".into()));
        let w1 = HostEntry { name: "w1".into(), ssh: "w1".into(), sudo_password, ..HostEntry::default() };
        assert_eq!(hosts, Ok(vec![cp1, w1]));
    }

    #[test]
    fn rejects_invalid_hosts() {
        for (text, why) in [
            ("", "lists no hosts"),
            ("[[host]]\nname = \"local\"", "the node name `local` is reserved"),
            ("[[host]]\nname = \"w1\"\n[[host]]\nname = \"w1\"", "appears twice"),
            (
                "[[host]]\nname = \"w1\"\nssh = \"a@b\"\n[[host]]\nname = \"w2\"\nssh = \"a@b\"",
                "hosts `w1` and `w2` have the same SSH destination",
            ),
            (
                "[[host]]\nname = \"w1\"\n[[host]]\nname = \"w2\"\nssh = \"w1\"",
                "`w1` and `w2` have the same SSH destination",
            ),
            ("[[host]]\nname = \"W1;id\"", "is not a valid node name"),
            ("[[host]]\nname = \"\"", "is not a valid node name"),
            ("[[host]]\nname = \"w1\"\nssh = \"-oProxyCommand=id\"", "not a valid SSH destination"),
            ("[[host]]\nname = \"w1\"\nrole = \"worker\"", "unknown field `role`"),
            ("[[host]]\nname = \"w1\"\nroles = [\"master\"]", "unknown variant `master`"),
            ("[[host]]\nname = \"w1\"\nlabels = { a = \"hunter2;id\" }", "the label `a` of host `w1`"),
            ("[[host]]\nname = \"w1\"\nunits = { kubelet = \"k\" }", "invalid entry `kubelet`"),
            ("[[host]]\nname = \"w1\"\nunits = { kube-proxy = \"-H x\" }", "invalid entry `kube-proxy`"),
            ("[[host]]\nname = \"w1\"\nlabels = { port = 80 }", "expected a string"),
            ("[[host]]\nname = \"w1\"\nsudo_password = hunter2", "line 3"),
            (
                "[[host]]\nname = \"w1\"\nsudo_password = \"hunter2\"",
                "a hosts file must not contain a plain-text password",
            ),
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.contains(why) && !error.contains("hunter2"), "{text}: {error}");
        }
    }
}
