//! Parses an Ansible inventory in the INI format. It can contain passwords, so a message never quotes a value.

use std::collections::HashSet;

use serde_json::Value as Json;

use super::inventory::{AnsibleInventory, InventoryEntry, UNGROUPED};
use super::pattern;

/// Parses sections such as `[group]`, `[group:children]` and `[group:vars]`. They can name the groups of `earlier` files.
pub(super) fn parse(text: &str, earlier: &AnsibleInventory) -> Result<Vec<InventoryEntry>, String> {
    const SECTIONS: &str = "expected `[NAME]`, `[NAME:children]` or `[NAME:vars]`";
    let mut group = UNGROUPED;
    let mut kind = "hosts";
    let mut defined = HashSet::new();
    let mut used = Vec::new();
    let mut entries = Vec::new();

    for (number, line) in lines(text) {
        let in_line = |why: &str| format!("line {number}: {why}");
        if let Some(name) = section(line) {
            (group, kind) = name.split_once(':').unwrap_or((name, "hosts"));
            match kind {
                _ if name.contains(char::is_whitespace) => return Err(in_line(SECTIONS)),
                "hosts" | "children" => drop(defined.insert(group)),
                "vars" => used.push((number, group)),
                _ => return Err(in_line(SECTIONS)),
            }
            entries.push(InventoryEntry::Group(group.into()));
        } else if kind == "children" {
            let child = without_separate_comment(line);
            used.push((number, child));
            entries.push(InventoryEntry::Child { group: group.into(), child: child.into() });
        } else if kind == "vars" {
            let Some(entry) = variable(group, line) else {
                return Err(in_line("expected a variable such as `ansible_user=ops`"));
            };
            entries.push(entry);
        } else {
            entries.push(hosts(group, line).map_err(|why| in_line(&why))?);
        }
    }

    // The section of a group may come after its use, or in an earlier file.
    for (number, name) in used {
        if !defined.contains(name) && !earlier.groups.contains_key(name) {
            return Err(format!("line {number} refers to an undefined group"));
        }
    }
    Ok(entries)
}

/// Returns the lines with their numbers, without empty lines and comments.
pub(super) fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    (1..)
        .zip(text.lines().map(str::trim))
        .filter(|(_, line)| !line.is_empty() && !line.starts_with(['#', ';']))
}

/// Returns the text between the brackets, if a line begins a section.
pub(super) fn section(line: &str) -> Option<&str> {
    let (name, rest) = line.strip_prefix('[')?.split_once(']')?;
    without_comment(rest).is_empty().then_some(name)
}

/// Removes a comment. Unlike in a shell, it can begin within a word.
fn without_comment(line: &str) -> &str {
    let mut open = None;
    let mut characters = line.char_indices();
    while let Some((at, c)) = characters.next() {
        match (open, c) {
            (None, '#') => return line[..at].trim_end(),
            (None, '"' | '\'') => open = Some(c),
            (None | Some('"'), '\\') => drop(characters.next()),
            _ if open == Some(c) => open = None,
            _ => {}
        }
    }
    line
}

/// Removes a comment that follows a space or a tab.
fn without_separate_comment(line: &str) -> &str {
    let end = [" #", "\t#"].iter().filter_map(|start| line.find(start)).min();
    line[..end.unwrap_or(line.len())].trim_end()
}

/// Parses a line such as `w1 ansible_host=10.0.0.1`.
fn hosts(group: &str, line: &str) -> Result<InventoryEntry, String> {
    const FORMAT: &str = "expected a host such as `w1 ansible_host=10.0.0.1`, with balanced quotes";
    let words = shlex::split(without_comment(line)).unwrap_or_default();
    let (first, pairs) = words.split_first().filter(|(first, _)| !first.contains('=')).ok_or(FORMAT)?;
    let variable = |pair: &String| {
        let (name, value) = pair.split_once('=')?;
        Some((name.to_string(), literal(value).unwrap_or_else(|| value.into())))
    };
    let variables = pairs.iter().map(variable).collect::<Option<_>>().ok_or(FORMAT)?;
    Ok(InventoryEntry::Hosts { group: group.into(), hosts: pattern::parse(first)?, variables })
}

/// Parses a line such as `ansible_user = ops`.
fn variable(group: &str, line: &str) -> Option<InventoryEntry> {
    let (name, text) = line.split_once('=')?;
    let text = text.trim();
    // After a plain word, Ansible keeps a comment as a part of the value. No login works with that.
    let value = literal(text).unwrap_or_else(|| without_separate_comment(text).into());
    Some(InventoryEntry::Variable { group: group.into(), name: name.trim().into(), value })
}

/// Reads a value that is a literal of Python, as Ansible does: `None`, an integer, or a text in quotes.
fn literal(text: &str) -> Option<Json> {
    let mut characters = text.chars();
    let Some(quote @ ('"' | '\'')) = characters.next() else {
        return match without_comment(text) {
            "None" => Some(Json::Null),
            word if word.starts_with('0') && word != "0" => None,
            word => word.parse::<i64>().ok().map(Json::from),
        };
    };

    // Read up to the closing quote. Only a comment may follow it.
    let mut value = String::new();
    loop {
        match characters.next()? {
            '\\' => match characters.next()? {
                escaped @ ('"' | '\'' | '\\') => value.push(escaped),
                other => value.extend(['\\', other]),
            },
            c if c == quote => {
                let is_last = without_comment(characters.as_str()).is_empty();
                return if is_last { Some(value.into()) } else { None };
            }
            c => value.push(c),
        }
    }
}
