//! Parses an Ansible inventory that is a tree of groups: YAML, JSON or TOML. It can contain passwords, so a message never
//! quotes a value.

use runtime::hinted_error::HintedError;
use runtime::syntax::is_odd_space;
use runtime::yaml::{self, YamlDialect};
use serde_json::Value as Json;

use super::inventory::{ALL, InventoryEntry};
use super::pattern;
use super::variables::{Variables, text};

/// Parses a mapping in YAML or JSON.
pub(super) fn document(text: &str) -> Result<Variables, HintedError> {
    let mut documents = yaml::documents(text, YamlDialect::Ansible)?;
    documents.retain(|document| !document.is_null());
    if documents.len() > 1 {
        return Err(HintedError::new("it contains several YAML documents", "remove the `---` between them"));
    }
    Ok(mapping(documents.pop().unwrap_or_default(), "the file")?)
}

/// Returns the entries of the groups in a file.
pub(super) fn parse(mut groups: Variables) -> Result<Vec<InventoryEntry>, String> {
    let mut meta = mapping(groups.shift_remove("_meta").unwrap_or_default(), "`_meta`")?;
    let mut entries = Vec::new();
    for (name, group) in groups {
        add_group(&name, group, &mut entries)?;
    }
    for (host, variables) in mapping(meta.shift_remove("hostvars").unwrap_or_default(), "`hostvars`")? {
        entries.push(hosts(ALL, &host, variables)?);
    }
    Ok(entries)
}

/// Adds a group with its inner groups. As in Ansible, other keys are skipped: they often only hold an anchor.
fn add_group(name: &str, group: Json, entries: &mut Vec<InventoryEntry>) -> Result<(), String> {
    if !group.is_object() && !group.is_null() {
        entries.push(InventoryEntry::Skipped(format!(
            "the group `{name}` must have entries such as `hosts:`, so it was skipped"
        )));
        return Ok(());
    }

    entries.push(InventoryEntry::Group(name.into()));
    let mut unknown = Vec::new();
    for (part, value) in mapping(group, &format!("the group `{name}`"))? {
        let what = format!("`{part}` of the group `{name}`");
        match part.as_str() {
            "hosts" => {
                for (host, variables) in members(value, &what)? {
                    entries.push(hosts(name, &host, variables)?);
                }
            }
            "children" => {
                for (child, content) in members(value, &what)? {
                    add_group(&child, content, entries)?;
                    entries.push(InventoryEntry::Child { group: name.into(), child });
                }
            }
            "vars" => {
                for (key, value) in mapping(value, &what)? {
                    entries.push(InventoryEntry::Variable { group: name.into(), name: key, value });
                }
            }
            _ => unknown.push(part),
        }
    }

    if !unknown.is_empty() {
        let unknown = unknown.join("`, `");
        entries.push(InventoryEntry::Skipped(format!(
            "the group `{name}` contains `{unknown}`; as in Ansible, only `hosts`, `children` and `vars` are read"
        )));
    }
    Ok(())
}

fn hosts(group: &str, host: &str, variables: Json) -> Result<InventoryEntry, String> {
    let hosts = pattern::parse(host)?;
    let variables = mapping(variables, &format!("the host `{host}`"))?;
    Ok(InventoryEntry::Hosts { group: group.into(), hosts, variables })
}

/// Returns the entries of a mapping. Messages quote their names, so a name must not contain a value.
fn mapping(value: Json, what: &str) -> Result<Variables, String> {
    let is_wrong = |name: &String| {
        name.contains('=')
            || name.starts_with(is_odd_space)
            || (name.starts_with("ansible_") && name.contains(':'))
    };
    match value {
        Json::Null => Ok(Variables::new()),
        Json::String(text) if text.is_empty() => Ok(Variables::new()),
        Json::Array(items) if items.is_empty() => Ok(Variables::new()),
        Json::Object(entries) if !entries.keys().any(is_wrong) => Ok(entries),
        _ => Err(format!("{what} must have entries such as `name: value`")),
    }
}

/// Returns the hosts or the inner groups of a group. They can also be a list of names, or one name.
fn members(value: Json, what: &str) -> Result<Variables, String> {
    let names = value.as_array().map_or(std::slice::from_ref(&value), Vec::as_slice);
    let entries: Option<Variables> = names.iter().map(|name| Some((text(name)?, Json::Null))).collect();
    mapping(entries.map_or(value, Json::Object), what)
}
