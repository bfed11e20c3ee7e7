//! An Ansible inventory: its groups, and the variables of each host.
//! Source: <https://docs.ansible.com/ansible/latest/inventory_guide/intro_inventory.html>

use indexmap::{IndexMap, IndexSet};
use runtime::hinted::Hinted;
use serde_json::Value as Json;

/// Variables by their names.
pub(super) type Variables = serde_json::Map<String, Json>;

/// The group that has all hosts.
pub(super) const ALL: &str = "all";

/// A parsed inventory.
#[derive(Default)]
pub(super) struct Inventory {
    /// The hosts with their own variables.
    pub(super) hosts: IndexMap<String, Variables>,
    pub(super) groups: IndexMap<String, Group>,
    /// Warnings about settings that kup has not used.
    pub(super) notes: IndexSet<String>,
}

/// A group of hosts.
#[derive(Default)]
pub(super) struct Group {
    pub(super) hosts: IndexSet<String>,
    pub(super) children: IndexSet<String>,
    /// The variables in the inventory itself.
    pub(super) variables: Variables,
    /// The variables in the folder `group_vars`. They override those of all groups in the inventory.
    pub(super) from_files: Variables,
}

impl Inventory {
    /// Returns a group, which is created if necessary.
    pub(super) fn group(&mut self, name: &str) -> &mut Group {
        self.groups.entry(name.to_string()).or_default()
    }

    /// Adds the hosts of a pattern such as `w[1:3]:2222` to a group.
    pub(super) fn add_hosts(&mut self, group: &str, pattern: &str, mut own: Variables) -> Result<(), String> {
        let (pattern, port) = split_port(pattern);
        if let Some(port) = port {
            own.entry("ansible_port").or_insert(port.into());
        }
        for name in expand(pattern)? {
            let known = self.hosts.entry(name.clone()).or_default();
            for (key, value) in &own {
                let before = known.insert(key.clone(), value.clone());
                if key.starts_with("ansible_") && before.is_some_and(|before| before != *value) {
                    self.notes.insert(format!(
                        "{name} has two values of `{key}`; as in Ansible, the last one counts"
                    ));
                }
            }
            self.group(group).hosts.insert(name);
        }
        Ok(())
    }

    /// Returns the groups of a host, in the order in which their variables override each other: `all`, then the outer ones.
    pub(super) fn groups_of(&self, host: &str) -> Result<Vec<&str>, String> {
        let own = self.groups.iter().filter(|(_, group)| group.hosts.contains(host));
        let mut names: IndexSet<&str> = own.map(|(name, _)| name.as_str()).chain([ALL]).collect();
        let mut sorted = Vec::new();
        while let Some(&name) = names.get_index(sorted.len()) {
            names.extend(self.parents(name));
            let priority =
                self.groups.get(name).and_then(|group| group.variables.get("ansible_group_priority"));
            let priority = priority.and_then(text).and_then(|text| text.parse::<i64>().ok()).unwrap_or(1);
            sorted.push((self.depth(name, &[])?, priority, name));
        }
        sorted.sort();
        Ok(sorted.into_iter().map(|(.., name)| name).collect())
    }

    /// Returns all variables of a host with these groups.
    pub(super) fn variables(&self, host: &str, groups: &[&str]) -> Variables {
        let groups = || groups.iter().filter_map(|name| self.groups.get(*name));
        let sources = groups().map(|group| &group.variables).chain(groups().map(|group| &group.from_files));
        let mut all: Variables = sources.chain([&self.hosts[host]]).flat_map(Variables::clone).collect();
        all.insert("inventory_hostname".into(), host.into());
        all.insert("inventory_hostname_short".into(), host.split('.').next().into());
        all
    }

    fn parents(&self, name: &str) -> Vec<&str> {
        let parents = self.groups.iter().filter(|(_, group)| group.children.contains(name));
        parents.map(|(parent, _)| parent.as_str()).collect()
    }

    /// Returns the length of the longest way from `all` to a group. `inner` are the groups on the way so far.
    fn depth(&self, name: &str, inner: &[&str]) -> Result<usize, String> {
        if inner.contains(&name) {
            return Err(format!("the group `{name}` contains itself"));
        }
        let inner = [inner, &[name]].concat();
        let deeper = |depth: usize, parent| Ok(depth.max(self.depth(parent, &inner)? + 1));
        self.parents(name).into_iter().try_fold(usize::from(name != ALL), deeper)
    }
}

/// Returns the first of some variables that a host has, with its `{{ variables }}` replaced. An error has no values, because
/// they can be secret.
pub(super) fn lookup(variables: &Variables, names: &[&str]) -> Result<Option<String>, Hinted> {
    let found =
        names.iter().find_map(|name| Some((name, variables.get(*name).filter(|value| !value.is_null())?)));
    let Some((name, value)) = found else { return Ok(None) };
    match resolve(variables, value, 0) {
        Some(text) => Ok(Some(text).filter(|text| !text.is_empty())),
        None => Err(Hinted::new(
            format!(
                "kup cannot compute `{name}`: it is encrypted, or needs more than plain variables without secrets"
            ),
            &format!(
                "`--set {name}=VALUE` sets it for all hosts and the bastion, and VALUE can name a variable, as in \
                 '{{{{ ip }}}}'; for one host, write it into host_vars/HOST.yml"
            ),
        )),
    }
}

fn resolve(variables: &Variables, value: &Json, depth: usize) -> Option<String> {
    const MAX_DEPTH: usize = 8;
    let text = text(value)
        .filter(|text| depth < MAX_DEPTH && !text.contains("$ANSIBLE_VAULT") && !text.contains("{%"))?;
    let mut parts = text.split("{{");
    let mut resolved = parts.next()?.to_string();
    for part in parts {
        let (name, rest) = part.split_once("}}").filter(|(name, _)| !is_secret(name))?;
        resolved += &(resolve(variables, variables.get(name.trim())?, depth + 1)? + rest);
    }
    Some(resolved.trim().to_string())
}

/// Returns whether a word suggests a password or a token.
pub(super) fn is_secret(word: &str) -> bool {
    ["pass", "token", "secret"].iter().any(|sign| word.to_lowercase().contains(sign))
}

fn text(value: &Json) -> Option<String> {
    match value {
        Json::String(text) => Some(text.clone()),
        Json::Number(number) => Some(number.to_string()),
        // `ansible-inventory` marks texts from other programs in this way.
        _ => value.get("__ansible_unsafe").and_then(text),
    }
}

/// Splits `w1:2222` and `[fd00::1]:2222`. An IPv6 address without brackets has no port.
fn split_port(pattern: &str) -> (&str, Option<&str>) {
    let split = pattern.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    let Some((host, port)) = split else { return (pattern, None) };
    let address = host.trim_matches(['[', ']']);
    match host.split(['[', ']']).step_by(2).any(|outside| outside.contains(':')) {
        true => (pattern, None),
        false if address.parse::<std::net::Ipv6Addr>().is_ok() => (address, Some(port)),
        false => (host, Some(port)),
    }
}

/// Returns the hosts of a pattern with ranges: `w[01:10:3]`, `db-[a:f]`.
fn expand(pattern: &str) -> Result<Vec<String>, String> {
    const MAX_HOSTS: usize = 10_000;
    let Some((head, rest)) = pattern.split_once('[') else { return Ok(vec![pattern.to_string()]) };
    let wrong = || {
        format!(
            "`{pattern}` has no range such as `[1:3]`, `[01:10:2]` or `[a:f]` with at most {MAX_HOSTS} hosts"
        )
    };
    let (range, tail) = rest.split_once(']').ok_or_else(wrong)?;
    let (items, tails) = (items(range, MAX_HOSTS + 1).ok_or_else(wrong)?, expand(tail)?);
    if !(1..=MAX_HOSTS).contains(&(items.len() * tails.len())) {
        return Err(wrong());
    }
    Ok(items.iter().flat_map(|item| tails.iter().map(move |tail| format!("{head}{item}{tail}"))).collect())
}

/// Returns the first items of a range without its brackets.
fn items(range: &str, most: usize) -> Option<Vec<String>> {
    let (first, rest) = range.split_once(':')?;
    let (last, step) = rest.split_once(':').unwrap_or((rest, "1"));
    let step = step.parse::<std::num::NonZeroUsize>().ok()?.get();
    let letter = |text: &str| text.parse::<char>().ok().filter(char::is_ascii_alphabetic);
    if let (Some(first), Some(last)) = (letter(first), letter(last)) {
        return Some((first..=last).step_by(step).map(String::from).collect());
    }
    let width = if first.starts_with('0') { first.len() } else { 0 };
    let numbers = (if first.is_empty() { 0 } else { first.parse::<u32>().ok()? })..=last.parse().ok()?;
    Some(numbers.step_by(step).take(most).map(|number| format!("{number:0width$}")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_have_zeros_letters_and_steps() {
        assert_eq!(expand("db[01:10:4]").unwrap(), ["db01", "db05", "db09"]);
        assert_eq!(expand("r[:1]-[a:b].lan").unwrap(), ["r0-a.lan", "r0-b.lan", "r1-a.lan", "r1-b.lan"]);
        for wrong in ["w[3:1]", "w[1-3]", "w[1:3", "w[1:3:0]", "w[1:a]", "w[1:4000000000]", "[1:999].[1:999]"]
        {
            assert!(expand(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn only_the_last_colon_of_a_name_begins_a_port() {
        assert_eq!(split_port("w[1:3]:2222"), ("w[1:3]", Some("2222")));
        assert_eq!(split_port("[fd00::1]:22"), ("fd00::1", Some("22")));
        assert_eq!(split_port("fd00::1"), ("fd00::1", None));
        assert_eq!(split_port("w[1:3]"), ("w[1:3]", None));
    }
}
