//! Reads an Ansible inventory from its files: INI, YAML or JSON, and the folders `group_vars` and `host_vars`. These files
//! can contain passwords, so a message never quotes a value.

use std::fs;
use std::path::{Path, PathBuf};

use runtime::hinted::Hinted;
use serde_json::Value as Json;

use super::inventory::{ALL, Inventory, Variables};
use crate::cli::{Error, Exit, Result, loader};

/// The endings of files with variables, in the order in which Ansible tries them.
const ENDINGS: [&str; 4] = ["", ".yml", ".yaml", ".json"];

/// The start of a file that `ansible-vault` has encrypted.
const VAULT: &str = "$ANSIBLE_VAULT";

/// The way forward for an inventory that only Ansible can read.
const ASK_ANSIBLE: &str =
    "let Ansible read it: ansible-inventory -i INVENTORY --list | kup hosts - > hosts.toml";

/// Reads a file, all files of a folder, or stdin.
pub(super) fn read(path: &Path) -> Result<Inventory> {
    let mut inventory = Inventory::default();
    inventory.group(ALL);
    if loader::is_stdin(path) {
        inventory.parse(&loader::stdin()?).map_err(|why| Error::in_file(Path::new("stdin"), why))?;
        return Ok(inventory);
    }
    let is_inventory = |file: &PathBuf| {
        let mut parts = file.strip_prefix(path).unwrap_or(file).iter();
        has_ending(file, &[".ini"]) && !parts.any(|part| part == "group_vars" || part == "host_vars")
    };
    let (files, folder) = match path.is_dir() {
        true => (files_in(path)?.into_iter().filter(is_inventory).collect(), path),
        false => (vec![path.to_path_buf()], path.parent().unwrap_or(path)),
    };
    for file in files {
        inventory.parse(&loader::read(&file, "inventory")?).map_err(|why| Error::in_file(&file, why))?;
    }
    // Kubespray creates this group during its run, and keeps most variables for it.
    if !inventory.groups.contains_key("k8s_cluster") {
        let children = ["kube_control_plane", "kube_node", "calico_rr"].map(String::from);
        inventory.group("k8s_cluster").children.extend(children);
    }
    for (name, group) in &mut inventory.groups {
        group.from_files = variable_files(&folder.join("group_vars"), name, &mut inventory.notes)?;
    }
    for (name, variables) in &mut inventory.hosts {
        variables.extend(variable_files(&folder.join("host_vars"), name, &mut inventory.notes)?);
    }
    // Ansible also reads these folders beside the playbook.
    for name in ["group_vars", "host_vars"] {
        let is_other = |here| fs::canonicalize(folder.join(name)).ok() != Some(here);
        let command = "ansible-inventory -i INVENTORY --playbook-dir . --list | kup hosts -";
        let note = format!("kup does not read ./{name}; if you need it: {command}");
        inventory.notes.extend(fs::canonicalize(name).is_ok_and(is_other).then_some(note));
    }
    for file in [folder.join("ansible.cfg"), PathBuf::from("ansible.cfg")] {
        let text = runtime::file::read_text(&file).unwrap_or_default();
        for setting in ["remote_user", "remote_port", "private_key_file", "ssh_args", "ssh_common_args"] {
            let has_it = text.lines().any(|line| line.starts_with(setting));
            let note = format!(
                "kup does not read `{setting}` in ansible.cfg; use `--set` or your ssh configuration"
            );
            inventory.notes.extend(has_it.then_some(note));
        }
    }
    Ok(inventory)
}

/// Returns whether a file has an ending of variable files, one of `more`, or none.
fn has_ending(file: &Path, more: &[&str]) -> bool {
    let ending = file.extension().map_or(String::new(), |ending| format!(".{}", ending.to_string_lossy()));
    ENDINGS.iter().chain(more).any(|known| *known == ending)
}

/// Returns the files in a folder and its subfolders, sorted by name, without hidden files and backups.
fn files_in(folder: &Path) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(folder).and_then(|all| all.map(|one| Ok(one?.path())).collect());
    let mut paths: Vec<PathBuf> = entries.map_err(|e| Error::of_file(Exit::Usage, "read", folder, &e))?;
    paths.sort();
    let mut files = Vec::new();
    for path in paths {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if !name.starts_with('.') && !name.ends_with('~') {
            files.extend(if path.is_dir() { files_in(&path)? } else { vec![path] });
        }
    }
    Ok(files)
}

/// Reads the variables of a group or a host from its file, or from the files in its folder.
fn variable_files(folder: &Path, name: &str, notes: &mut impl Extend<String>) -> Result<Variables> {
    let found =
        ENDINGS.iter().map(|ending| folder.join(format!("{name}{ending}"))).find(|path| path.exists());
    let files = match found {
        Some(path) if path.is_dir() => {
            files_in(&path)?.into_iter().filter(|file| has_ending(file, &[])).collect()
        }
        found => Vec::from_iter(found),
    };
    let mut variables = Variables::new();
    for file in files {
        let text =
            runtime::file::read_text(&file).map_err(|e| Error::of_file(Exit::Usage, "read", &file, &e))?;
        match text.starts_with(VAULT) {
            true => notes
                .extend([format!("`{}` is encrypted, so kup does not use its variables", file.display())]),
            false => variables.extend(yaml(&text).map_err(|why| Error::in_file(&file, why))?),
        }
    }
    Ok(variables)
}

/// Parses a mapping in YAML or JSON.
fn yaml(text: &str) -> Result<Variables, String> {
    let options = serde_saphyr::options! {
        duplicate_keys: serde_saphyr::DuplicateKeyPolicy::LastWins,
        strict_booleans: true,
    };
    let documents = runtime::syntax::yaml(text, options).map_err(|error| {
        let at = error.location().map(|at| format!("line {}, column {}: ", at.line(), at.column()));
        format!("{}this is not valid YAML", at.unwrap_or_default())
    })?;
    match Vec::from_iter(documents.iter().filter(|document| !document.is_null()))[..] {
        [] => Ok(Variables::new()),
        [document] => mapping(document, "the file"),
        _ => Err("it has several YAML documents; remove the `---` between them".to_string()),
    }
}

/// Returns the entries of a mapping. Messages quote their names, so a name must not contain a value.
fn mapping(value: &Json, what: &str) -> Result<Variables, String> {
    let has_value =
        |name: &String| name.contains('=') || (name.starts_with("ansible_") && name.contains(':'));
    match value {
        Json::Null => Ok(Variables::new()),
        Json::Object(entries) if !entries.keys().any(has_value) => Ok(entries.clone()),
        _ => Err(format!("{what} must have entries such as `name: value`")),
    }
}

/// Returns the hosts or the inner groups of a group. They can also be a list of names, or one name.
fn members(value: &Json, what: &str) -> Result<Variables, String> {
    let names = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    let entries = names.iter().map(|name| Some((name.as_str()?.to_string(), Json::Null)));
    mapping(&entries.collect::<Option<Variables>>().map_or_else(|| value.clone(), Json::Object), what)
}

impl Inventory {
    /// Adds the content of a file. Its first line shows the format.
    fn parse(&mut self, text: &str) -> Result<(), Hinted> {
        let mut lines = text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';']));
        let first = lines.find_map(|line| line.split_whitespace().next()).unwrap_or_default();
        let has_plugin = text.lines().any(|line| line.starts_with("plugin:"));
        if text.starts_with("#!") || text.starts_with(VAULT) || has_plugin {
            return Err(Hinted::new("this inventory is dynamic or encrypted", ASK_ANSIBLE));
        }
        if !(first == "---" || first.starts_with(['{', '%']) || first.ends_with(':')) {
            return Ok(self.parse_ini(text)?);
        }
        let mut groups = yaml(text)?;
        let meta = groups.shift_remove("_meta").unwrap_or_default();
        groups.iter().try_for_each(|(name, group)| self.add_group(name, group))?;
        for (host, variables) in mapping(&meta["hostvars"], "`hostvars`")? {
            self.add_hosts(ALL, &host, mapping(&variables, &format!("the host `{host}`"))?)?;
        }
        Ok(())
    }

    /// Adds a group in YAML or JSON, with its inner groups.
    fn add_group(&mut self, name: &str, group: &Json) -> Result<(), String> {
        self.group(name);
        for (part, value) in mapping(group, &format!("the group `{name}`"))? {
            if !["hosts", "children", "vars"].contains(&part.as_str()) {
                return Err(format!(
                    "the group `{name}` has `{part}`, but only `hosts`, `children` and `vars` are possible"
                ));
            }
            let entries = if part == "vars" { mapping } else { members };
            for (key, value) in entries(&value, &format!("`{part}` of the group `{name}`"))? {
                match part.as_str() {
                    "hosts" => self.add_hosts(name, &key, mapping(&value, &format!("the host `{key}`"))?)?,
                    "children" => {
                        self.add_group(&key, &value)?;
                        self.group(name).children.insert(key);
                    }
                    _ => drop(self.group(name).variables.insert(key, value)),
                }
            }
        }
        Ok(())
    }

    /// Adds sections such as `[group]`, `[group:children]` and `[group:vars]`.
    fn parse_ini(&mut self, text: &str) -> Result<(), String> {
        const SECTIONS: &str = "a section is `[NAME]`, `[NAME:children]` or `[NAME:vars]`";
        let (mut group, mut kind) = ("ungrouped", "hosts");
        let (mut defined, mut used) = (Vec::from_iter(self.groups.keys().cloned()), Vec::new());
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            let code = line.split(" #").next().unwrap_or_default().trim_end();
            if line.is_empty() || line.starts_with(['#', ';']) {
                continue;
            } else if let Some(name) = code.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
                (group, kind) = name.split_once(':').unwrap_or((name, "hosts"));
                match kind {
                    "hosts" | "children" => defined.push(group.to_string()),
                    "vars" => used.push((number, group)),
                    _ => return Err(format!("line {number}: {SECTIONS}")),
                }
                self.group(group);
            } else if kind == "children" {
                used.push((number, code));
                self.group(group).children.insert(code.to_string());
            } else {
                let added =
                    if kind == "vars" { self.add_variable(group, line) } else { self.add_line(group, line) };
                added.map_err(|why| format!("line {number}: {why}"))?;
            }
        }
        match used.iter().find(|(_, name)| *name != "ungrouped" && !defined.iter().any(|known| known == name))
        {
            Some((number, _)) => Err(format!("line {number} names a group that has no section of its own")),
            None => Ok(()),
        }
    }

    /// Adds a line such as `w1 ansible_host=10.0.0.1`.
    fn add_line(&mut self, group: &str, line: &str) -> Result<(), String> {
        const FORMAT: &str = "a host looks like `w1 ansible_host=10.0.0.1`, with closed quotes";
        let words = shlex::split(line).unwrap_or_default();
        let (pattern, pairs) =
            words.split_first().filter(|(pattern, _)| !pattern.contains('=')).ok_or(FORMAT)?;
        let variable =
            |pair: &String| pair.split_once('=').map(|(name, value)| (name.to_string(), value.into()));
        self.add_hosts(group, pattern, pairs.iter().map(variable).collect::<Option<_>>().ok_or(FORMAT)?)
    }

    /// Adds a line such as `ansible_user = ops`. Only quotes around the whole value are removed.
    fn add_variable(&mut self, group: &str, line: &str) -> Result<(), String> {
        let (name, value) = line.split_once('=').ok_or("a variable looks like `ansible_user=ops`")?;
        let value = value.trim();
        let value = match shlex::split(value).as_deref() {
            Some([word]) if value.starts_with(['"', '\'']) => word.clone(),
            _ => value.split(" #").next().unwrap_or_default().to_string(),
        };
        self.group(group).variables.insert(name.trim().to_string(), value.into());
        Ok(())
    }
}
