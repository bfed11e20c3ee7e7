//! Finds and reads the files of an Ansible inventory, with the folders `group_vars` and `host_vars`. These files can contain
//! passwords, so a message never quotes a value.

use std::collections::HashSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::{fs, io};

use indexmap::IndexSet;
use operations::error::reason;
use operations::files::loader;
use operations::{Error, Exit, Result};
use runtime::file;
use runtime::hinted_error::HintedError;
use runtime::syntax::{is_odd_space, toml_mistake};

use super::inventory::{AnsibleInventory, InventoryEntry};
use super::variables::{VAULT, Variables, is_secret};
use super::{ini, tree};
use crate::cli::stdin::is_stdin;

/// The maximum size of a file. With the sample variables of Kubespray, `ansible-inventory --list` prints 7 KB for each host.
const MAX_BYTES: u64 = 256 << 20;

/// The endings of YAML files, in the order in which Ansible tries them.
const ENDINGS: [&str; 4] = ["", ".yml", ".yaml", ".json"];

/// The endings that Ansible skips in a folder (`INVENTORY_IGNORE_EXTS`). Unlike Ansible 2.14, kup reads `.ini`.
const IGNORED_ENDINGS: [&str; 11] =
    [".bak", ".cfg", ".md", ".orig", ".pyc", ".pyo", ".retry", ".rpm", ".rst", ".swp", ".txt"];

/// The folders in which Ansible does not look for hosts.
const IGNORED_FOLDERS: [&str; 3] = ["group_vars", "host_vars", "vars_plugins"];

/// The way forward for an inventory that only Ansible can read.
const ASK_ANSIBLE: &str =
    "let Ansible read it: ansible-inventory -i INVENTORY --list | kup hosts - > hosts.toml";

/// The format of a file.
#[derive(Clone, Copy, PartialEq)]
enum InventoryFormat {
    Ini,
    Yaml,
    Toml,
    /// A program, the settings of a plugin, or an encrypted file.
    NeedsAnsible,
}

/// Reads a file, all files of a folder, or stdin.
pub(super) fn read(path: &Path) -> Result<AnsibleInventory> {
    let mut inventory = AnsibleInventory::new();
    let is_stdin = is_stdin(path);
    let mistake = |why: HintedError| Error::in_file(if is_stdin { Path::new("stdin") } else { path }, why);

    let folder = if path.is_dir() && !is_stdin {
        add_folder(&mut inventory, path)?;
        path
    } else {
        let bytes = if is_stdin {
            file::read_all(io::stdin(), MAX_BYTES)
        } else {
            file::read_at_most(path, MAX_BYTES)
        };
        let text = decode(bytes.map_err(|e| loader::unreadable(path, &e))?).map_err(mistake)?;
        inventory.add(parse(&text, InventoryFormat::of(path, &text), &inventory).map_err(mistake)?);
        path.parent().unwrap_or(path)
    };

    if !is_stdin {
        inventory.add_kubespray_group();
        add_variables(&mut inventory, folder)?;
        note_other_settings(&mut inventory, folder);
    }
    inventory.order_groups().map_err(|why| mistake(why.into()))?;
    Ok(inventory)
}

/// Decodes a file. As in Ansible, a line with a comment can have any encoding.
fn decode(mut bytes: Vec<u8>) -> Result<String, HintedError> {
    let is_utf16 = bytes.contains(&0);
    if !is_utf16 && str::from_utf8(&bytes).is_err() {
        for line in bytes.split_mut(|byte| b"\r\n".contains(byte)) {
            if matches!(line.trim_ascii_start(), [b'#' | b';', ..]) {
                line.fill(b'#');
            }
        }
    }
    file::text(bytes).map_err(|why| HintedError::new(format!("it {why}"), why.hint()))
}

impl InventoryFormat {
    /// Recognizes a format, mostly by the first line.
    fn of(path: &Path, text: &str) -> InventoryFormat {
        let mut words = ini::lines(text).take(1).flat_map(|(_, line)| line.split_whitespace());
        let first = words.next().unwrap_or_default();
        let is_key = first.ends_with(':') || words.next() == Some(":");
        let is_yaml = is_key || ["---", "-"].contains(&first) || first.starts_with(['{', '%']);
        let is_plugin = text.starts_with("plugin:") || text.contains("\nplugin:");

        if text.starts_with("#!") || text.starts_with(VAULT) || is_plugin {
            InventoryFormat::NeedsAnsible
        } else if is_yaml {
            InventoryFormat::Yaml
        } else if has_ending(path, &[".toml"]) {
            InventoryFormat::Toml
        } else {
            InventoryFormat::Ini
        }
    }
}

fn parse(
    text: &str,
    format: InventoryFormat,
    earlier: &AnsibleInventory,
) -> Result<Vec<InventoryEntry>, HintedError> {
    let entries = match format {
        InventoryFormat::Ini => ini::parse(text, earlier),
        InventoryFormat::Yaml => tree::parse(tree::document(text).map_err(|why| with_odd_space(why, text))?),
        InventoryFormat::Toml => {
            tree::parse(toml::from_str(text).map_err(|e| toml_mistake(text, e.span(), e.message()))?)
        }
        InventoryFormat::NeedsAnsible => {
            return Err(HintedError::new("this inventory is dynamic or encrypted", ASK_ANSIBLE));
        }
    };
    entries.map_err(|why| with_odd_space(why.into(), text))
}

/// Adds a likely cause that a reader cannot see, if a mistake has no hint yet.
fn with_odd_space(why: HintedError, text: &str) -> HintedError {
    let has_one = |line: &str| line.split('#').next().unwrap_or_default().contains(is_odd_space);
    match text.lines().position(has_one).filter(|_| why.hints.is_empty()) {
        Some(index) => why.hint(&format!(
            "line {} contains a non-breaking space or another invisible character; replace it with a regular space",
            index + 1
        )),
        None => why,
    }
}

/// Adds the files of a folder. As in Ansible, a file that is not an inventory only causes a warning.
fn add_folder(inventory: &mut AnsibleInventory, folder: &Path) -> Result<()> {
    let is_wanted = |path: &Path| {
        !has_ending(path, &IGNORED_ENDINGS) && !IGNORED_FOLDERS.iter().any(|name| path.ends_with(name))
    };
    for path in files_in(folder, is_wanted, &mut HashSet::new())? {
        match parse_in_folder(folder, &path, inventory) {
            Ok(entries) => inventory.add(entries),
            Err(HintedError { message, hints }) => {
                let why = [vec![message], hints].concat().join("; ");
                inventory.skipped.push(format!("skipping `{}`: {why}", path.display()));
            }
        }
    }
    Ok(())
}

/// Parses a file that the user has not named, so it can have any content.
fn parse_in_folder(
    folder: &Path,
    path: &Path,
    earlier: &AnsibleInventory,
) -> Result<Vec<InventoryEntry>, HintedError> {
    if !path.is_file() {
        return Err("it is not a regular file".to_string().into());
    }
    let text = decode(file::read_at_most(path, MAX_BYTES).map_err(|e| reason(&e))?)?;
    let format = InventoryFormat::of(path, &text);
    if format == InventoryFormat::Yaml && !has_ending(path, &ENDINGS) && !has_ending(path, &[".ini"]) {
        return Err("Ansible does not read YAML from files with this extension".to_string().into());
    }
    let entries = parse(&text, format, earlier);

    // Almost any text is a valid INI file, so other files of the folder would become hosts.
    if format == InventoryFormat::Ini && !has_sign_of_inventory(&text) {
        let name = path.strip_prefix(folder).unwrap_or(path).to_string_lossy().to_lowercase();
        return match entries {
            Ok(entries) if is_list_of_hosts(&name, &entries) => Ok(entries),
            _ => Err(HintedError::new(
                "it has no groups and could contain a password",
                "if it lists hosts, start it with `[all]`",
            )),
        };
    }

    let entries = entries?;
    let is_empty =
        entries.iter().all(|entry| matches!(entry, InventoryEntry::Group(_) | InventoryEntry::Skipped(_)));
    if is_empty && entries.iter().any(|entry| matches!(entry, InventoryEntry::Skipped(_))) {
        return Err("it has no group with `hosts`, `children` or `vars`".to_string().into());
    }
    Ok(entries)
}

/// Returns whether an INI file has a section, or a host with a variable of Ansible.
fn has_sign_of_inventory(text: &str) -> bool {
    for (_, line) in ini::lines(text) {
        let has_variable = line.split_whitespace().skip(1).any(|word| word.starts_with("ansible_"));
        if has_variable || ini::section(line).is_some() {
            return true;
        }
    }
    false
}

/// Returns whether the lines of a file without groups are hosts. Ansible also takes a password for a host, and prints it.
fn is_list_of_hosts(file: &str, entries: &[InventoryEntry]) -> bool {
    let mut names = Vec::new();
    for entry in entries {
        if let InventoryEntry::Hosts { hosts, .. } = entry {
            names.extend(hosts.names.iter().map(String::as_str));
        }
    }
    let is_address = |name: &str| name.parse::<IpAddr>().is_ok();
    let is_name = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.@".contains(c));
    let suggests = |words: &[&str]| words.iter().any(|word| file.contains(word));
    let suggests_secret = is_secret(file) || suggests(&["cred", "key", "pw", "vault"]);
    let suggests_hosts = names.len() > 1 || suggests(&["host", "inventory", "node", ".ini"]);
    names.iter().all(|name| is_address(name) || (is_name(name) && suggests_hosts && !suggests_secret))
}

/// Adds the variables in `group_vars` and `host_vars`.
fn add_variables(inventory: &mut AnsibleInventory, folder: &Path) -> Result<()> {
    for (name, group) in &mut inventory.groups {
        group.from_files = variable_files(&folder.join("group_vars"), name, &mut inventory.notes)?;
    }
    for (name, host) in &mut inventory.hosts {
        host.variables.extend(variable_files(&folder.join("host_vars"), name, &mut inventory.notes)?);
    }
    Ok(())
}

/// Reads the variables of a group or a host from its file, or from the files in its folder.
fn variable_files(folder: &Path, name: &str, notes: &mut IndexSet<String>) -> Result<Variables> {
    let mut variables = Variables::new();
    if !folder.is_dir() {
        return Ok(variables);
    }

    let find = |stem: &str| {
        ENDINGS.iter().map(|ending| folder.join(format!("{stem}{ending}"))).find(|path| path.exists())
    };
    let encrypted = |path: &Path| format!("`{}` is encrypted, so its variables are ignored", path.display());
    // Ansible reads such a file with a plugin for SOPS.
    if let Some(path) = find(&format!("{name}.sops")) {
        notes.insert(encrypted(&path));
    }

    // The name is that of one file, or of a folder with several.
    let is_wanted = |path: &Path| {
        if path.is_dir() { path.extension().is_none() } else { path.is_file() && has_ending(path, &ENDINGS) }
    };
    let paths = match find(name) {
        Some(path) if path.is_dir() => files_in(&path, is_wanted, &mut HashSet::new())?,
        found => Vec::from_iter(found),
    };

    for path in paths {
        let mistake = |why: HintedError| Error::in_file(&path, why);
        let bytes = file::read_at_most(&path, MAX_BYTES).map_err(|e| loader::unreadable(&path, &e))?;
        let text = decode(bytes).map_err(mistake)?;
        if text.starts_with(VAULT) {
            notes.insert(encrypted(&path));
        } else {
            variables.extend(tree::document(&text).map_err(|why| mistake(with_odd_space(why, &text)))?);
        }
    }
    Ok(variables)
}

/// Warns of the settings that Ansible takes from other places than the inventory.
fn note_other_settings(inventory: &mut AnsibleInventory, folder: &Path) {
    // Ansible also reads these folders beside the playbook.
    for name in ["group_vars", "host_vars"] {
        let Ok(here) = fs::canonicalize(name) else { continue };
        if fs::canonicalize(folder.join(name)).ok() != Some(here) {
            let command = "ansible-inventory -i INVENTORY --playbook-dir . --list | kup hosts -";
            inventory.notes.insert(format!("kup does not read ./{name}; if you need it: {command}"));
        }
    }

    for file in [folder.join("ansible.cfg"), PathBuf::from("ansible.cfg")] {
        let text = file::read_text(&file).unwrap_or_default();
        for setting in ["remote_user", "remote_port", "private_key_file", "ssh_args", "ssh_common_args"] {
            if text.lines().any(|line| line.starts_with(setting)) {
                let advice = "use `--set` or your SSH config";
                inventory.notes.insert(format!("kup does not read `{setting}` in ansible.cfg; {advice}"));
            }
        }
    }
}

/// Returns whether a path has one of some endings. The empty text means no ending.
fn has_ending(path: &Path, endings: &[&str]) -> bool {
    let ending = path.extension().map_or(String::new(), |ending| format!(".{}", ending.to_string_lossy()));
    endings.contains(&ending.as_str())
}

/// Returns the wanted files in a folder and its wanted subfolders, sorted by name, without hidden files and backups. `seen`
/// has the folders so far, because links can form a cycle.
fn files_in(
    folder: &Path,
    is_wanted: fn(&Path) -> bool,
    seen: &mut HashSet<PathBuf>,
) -> Result<Vec<PathBuf>> {
    let failed = |e: io::Error| Error::of_file(Exit::Usage, "read", folder, &e);
    let mut files = Vec::new();
    // Symbolic links can form a circle.
    if !seen.insert(folder.canonicalize().map_err(failed)?) {
        return Ok(files);
    }

    let entries = fs::read_dir(folder).and_then(|all| all.map(|one| Ok(one?.path())).collect());
    let mut paths: Vec<PathBuf> = entries.map_err(failed)?;
    paths.sort();

    for path in paths {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_hidden_or_backup = name.starts_with('.') || name.ends_with('~');
        if is_hidden_or_backup || !is_wanted(&path) {
            continue;
        }
        if path.is_dir() {
            files.extend(files_in(&path, is_wanted, seen)?);
        } else {
            files.push(path);
        }
    }
    Ok(files)
}
