//! Detects an Ansible inventory, such as Kubespray's, and shows one of its hosts in the format of a hosts file.

use indexmap::{IndexMap, IndexSet};
use serde_json::Value;

/// The variables of hosts or of groups, by their name.
type Variables = IndexMap<String, IndexMap<String, String>>;

/// A parsed Ansible inventory.
#[derive(Debug, Default)]
struct Inventory {
    hosts: Variables,
    group_variables: Variables,
    /// The members of each group: hosts and other groups.
    groups: IndexMap<String, IndexSet<String>>,
}

/// Returns the error message for an Ansible inventory, or `None` if the text is something else.
pub(super) fn explain(text: &str) -> Option<String> {
    let inventory = ini(text).or_else(|| yaml(text))?;
    let mut entries = inventory.hosts.keys().take(10).map(|name| (name, inventory.entry(name)));
    let example =
        entries.find(|(_, entry)| super::parse(entry).is_ok()).map_or(String::new(), |(name, entry)| {
            format!("; its host `{}` looks like this in a hosts file:\n{entry}", first_of_range(name))
        });
    Some(format!(
        "this is an Ansible inventory, and kup reads hosts from TOML{example}\nhint: `kup doc hosts` has the format"
    ))
}

impl Inventory {
    /// Formats a host as an entry of a hosts file.
    fn entry(&self, name: &str) -> String {
        // The host itself decides first, then the inner groups, and `all` last.
        let mut groups: Vec<&String> =
            self.group_variables.keys().filter(|group| *group == "all" || self.has(group, name, 0)).collect();
        let depth = |group: &str| self.groups.keys().filter(|outer| self.has(outer, group, 0)).count();
        groups.sort_by_cached_key(|group| (*group != "all", depth(group), *group));
        let of_groups = groups.iter().rev().map(|group| &self.group_variables[*group]);
        let sources: Vec<_> = std::iter::once(&self.hosts[name]).chain(of_groups).collect();
        let var = |names: &[&str]| {
            let found = sources.iter().find_map(|vars| names.iter().find_map(|name| vars.get(*name)));
            found.filter(|text| !text.contains("{{"))
        };
        let host = first_of_range(name);
        let address = var(&["ansible_host", "ansible_ssh_host"]).unwrap_or(&host);
        let user =
            var(&["ansible_user", "ansible_ssh_user"]).map_or(String::new(), |user| format!("{user}@"));
        let ssh = match var(&["ansible_port", "ansible_ssh_port"]) {
            Some(port) => format!("ssh://{user}{address}:{port}"),
            None => format!("{user}{address}"),
        };
        let role = |role: &'static str, groups: &[&str]| {
            groups.iter().any(|group| self.has(group, name, 0)).then(|| format!("{role:?}"))
        };
        let roles = [
            role("control-plane", &["kube_control_plane", "kube-master", "control_plane", "masters"]),
            role("etcd", &["etcd"]),
            role("worker", &["kube_node", "kube-node", "workers"]),
        ];
        let roles = roles.into_iter().flatten().collect::<Vec<_>>().join(", ");
        let name = host.to_lowercase().replace('_', "-");
        let mut entry = format!("[[host]]\nname = {name:?}");
        if ssh != name {
            entry += &format!("\nssh = {ssh:?}");
        }
        if !roles.is_empty() {
            entry += &format!("\nroles = [{roles}]");
        }
        entry
    }

    /// Returns whether a group contains a host, directly or through another group.
    fn has(&self, group: &str, host: &str, depth: usize) -> bool {
        // Groups may contain each other in a cycle, although Ansible rejects that.
        const DEEPEST: usize = 16;
        let Some(members) = self.groups.get(group).filter(|_| depth < DEEPEST) else { return false };
        members.contains(host) || members.iter().any(|member| self.has(member, host, depth + 1))
    }
}

/// Returns the first host of a name with ranges, such as `w01` for `w[01:20]`.
fn first_of_range(name: &str) -> String {
    let mut parts = name.split('[');
    let mut host = parts.next().unwrap_or_default().to_string();
    for part in parts {
        let (range, rest) = part.split_once(']').unwrap_or((part, ""));
        host.extend([range.split(':').next().filter(|first| !first.is_empty()).unwrap_or("0"), rest]);
    }
    host
}

/// Parses the INI format: `[group]`, followed by lines such as `node1 ansible_host=10.0.0.1`.
/// Source: Ansible's guide "How to build your inventory".
fn ini(text: &str) -> Option<Inventory> {
    let lines = text.lines().map(|line| line.split(['#', ';']).next().unwrap_or_default().trim());
    let mut inventory = Inventory::default();
    let (mut group, mut kind) = ("ungrouped".to_string(), "");
    let mut is_sure = false;
    for line in lines.filter(|line| !line.is_empty()) {
        if let Some(name) = line.strip_prefix('[').and_then(|line| line.strip_suffix(']')) {
            let plain = |c: char| c.is_ascii_alphanumeric() || "_-.:".contains(c);
            if name.is_empty() || !name.chars().all(plain) {
                return None;
            }
            let (name, what) = name.split_once(':').unwrap_or((name, ""));
            (group, kind) = (name.to_string(), what);
            is_sure |= !what.is_empty() || ["all", "etcd"].contains(&name) || name.starts_with("kube");
            inventory.groups.entry(group.clone()).or_default();
            continue;
        }
        let variable = |(key, value): (&str, &str)| {
            (key.trim().to_string(), value.trim().trim_matches(['"', '\'']).to_string())
        };
        if kind == "vars" {
            let known = inventory.group_variables.entry(group.clone()).or_default();
            known.extend(line.split_once('=').map(variable));
            continue;
        }
        let mut words = line.split_whitespace();
        let name = words.next()?;
        let with_port = name.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
        let name = with_port.map_or(name, |(name, _)| name).to_string();
        // This line is TOML or YAML.
        let has_syntax = first_of_range(&name).contains(['=', ':', '"', '{']);
        if has_syntax || name.starts_with('[') || line.contains(" = ") {
            return None;
        }
        inventory.groups.entry(group.clone()).or_default().insert(name.clone());
        if kind != "children" {
            is_sure |= name.contains(':');
            let port = with_port.map(|(_, port)| ("ansible_port", port));
            let known = inventory.hosts.entry(name).or_default();
            known.extend(port.into_iter().chain(words.filter_map(|word| word.split_once('='))).map(variable));
            is_sure |= known.keys().any(|key| key.starts_with("ansible_"));
        }
    }
    is_sure.then_some(inventory)
}

/// Parses the YAML format: `all: {hosts: {node1: {ansible_host: 10.0.0.1}}, children: {kube_node: {hosts: {node1: }}}}`.
fn yaml(text: &str) -> Option<Inventory> {
    let groups: IndexMap<String, Value> = serde_saphyr::from_str(text).ok()?;
    let is_part = |key: &String| ["hosts", "children", "vars"].contains(&key.as_str());
    let is_group =
        |group: &Value| group.as_object().is_some_and(|parts| !parts.is_empty() && parts.keys().all(is_part));
    if groups.is_empty() || !groups.values().all(is_group) {
        return None;
    }
    let mut inventory = Inventory::default();
    let mut open: Vec<(String, Value)> = groups.into_iter().collect();
    while let Some((name, group)) = open.pop() {
        let part = |what: &str| group.get(what).and_then(Value::as_object).cloned().unwrap_or_default();
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_string);
        let variable = |(key, value): (String, Value)| (key, text(&value));
        if group.get("vars").is_some() {
            let known = inventory.group_variables.entry(name.clone()).or_default();
            known.extend(part("vars").into_iter().map(variable));
        }
        let members = inventory.groups.entry(name).or_default();
        for (host, vars) in part("hosts") {
            members.insert(host.clone());
            let vars = vars.as_object().cloned().unwrap_or_default();
            inventory.hosts.entry(host).or_default().extend(vars.into_iter().map(variable));
        }
        for (child, group) in part("children") {
            members.insert(child.clone());
            open.push((child, group));
        }
    }
    Some(inventory)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hosts;

    /// Returns the suggested entry for the first host, and checks that it is valid in a hosts file.
    fn converted(text: &str) -> String {
        let told = hosts::parse(text).unwrap_err();
        assert!(told.starts_with("this is an Ansible inventory"), "{told}");
        let (_, rest) = told.split_once(":\n").unwrap();
        let entry = rest.split("\nhint: ").next().unwrap();
        assert_eq!(hosts::parse(entry).map(|hosts| hosts.len()), Ok(1), "{entry}");
        entry.to_string()
    }

    #[test]
    fn shows_a_host_in_the_format_of_a_hosts_file() {
        let control_plane =
            "[[host]]\nname = \"node1\"\nssh = \"ops@10.0.0.11\"\nroles = [\"control-plane\", \"etcd\"]";
        let ini = "# HA\n[kube_control_plane]\nnode1 ansible_host=10.0.0.11 ansible_user=ops ip=10.3.0.1 # first\n\
                   node2 ansible_host=10.0.0.12\n\n[etcd:children]\nkube_control_plane\n\n[kube_node]\nnode3\n";
        assert_eq!(converted(ini), control_plane);
        let yaml = "all:\n  hosts:\n    node1:\n      ansible_host: 10.0.0.11\n      ansible_user: ops\n  children:\n\
                    \x20   kube_control_plane:\n      hosts:\n        node1:\n    etcd:\n      hosts:\n        node1:\n";
        assert_eq!(converted(yaml), control_plane);
        let port = "[all]\nw1 ansible_host=10.0.0.21 ansible_port=2222\n[kube-node]\nw1\n";
        assert_eq!(
            converted(port),
            "[[host]]\nname = \"w1\"\nssh = \"ssh://10.0.0.21:2222\"\nroles = [\"worker\"]"
        );
    }

    #[test]
    fn a_host_has_the_variables_of_its_groups() {
        for (text, ssh) in [
            (
                "c:\n  children:\n    a:\n      hosts:\n        w1:\n  vars: { ansible_port: 22, ansible_user: ops }\n",
                "ssh://ops@w1:22",
            ),
            ("[a]\nw1\n[all:vars]\nansible_user = ops\n", "ops@w1"),
            (
                "[a]\nw1\n[a:vars]\nansible_user=ops\n[z:children]\na\n[z:vars]\nansible_user=z\n[all:vars]\nansible_user=x\n",
                "ops@w1",
            ),
            (
                "[a]\nw1:2222 ansible_user=ann\n[a:vars]\nansible_user=ops\n[b:vars]\nansible_host=b\n",
                "ssh://ann@w1:2222",
            ),
        ] {
            assert_eq!(converted(text), format!("[[host]]\nname = \"w1\"\nssh = \"{ssh}\""), "{text}");
        }
    }

    #[test]
    fn shows_only_valid_names() {
        assert_eq!(converted("a:\n  hosts:\n    w[1:2].example:\n"), "[[host]]\nname = \"w1.example\"");
        assert_eq!(converted("[a]\nDB_[01:20:2]-[a:c]\n"), "[[host]]\nname = \"db-01-a\"\nssh = \"DB_01-a\"");
        assert!(!explain("a:\n  hosts:\n    local:\n").unwrap().contains("[[host]]"));
    }

    #[test]
    fn ignores_a_hosts_file() {
        for text in [
            "",
            "[[host]]\nname = \"a\"\n",
            "[host]\nname = \"a\"\n",
            "host = [{ name = \"a\" }]",
            "a b c",
            "x: 1\n",
        ] {
            assert_eq!(explain(text), None, "{text}");
        }
    }
}
