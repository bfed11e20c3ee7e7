//! Reads the connection and the extensions in a values file. If the playbook has a parameter with the name of a connection key, such as `hosts`,
//! the value belongs to that parameter.

use std::path::{Path, PathBuf};

use crate::files::loader;
use crate::files::paths::path_from;
use crate::library::shipped;
use crate::options::connection::{ACCEPT, ConnectionOptions, HOST, KEYS, WITH};
use crate::options::run::is_extension_file;
use crate::options::stored::has_values_file;
use crate::options::{GlobalOptions, RunOptions};
use crate::plan::params::values_table;
use crate::playbook::compile;
use crate::{Context, Error, Result, one_line};

/// The keys that select the cluster. Without them, kup uses the current context.
const SELECTING: [&str; 2] = ["kubeconfig", "context"];

/// The playbook that receives a file's other values.
pub enum ReceivingPlaybook {
    /// The playbook in these options, or the built-in upgrade if they have none.
    NewRun(Box<RunOptions>),
    /// The playbook of the latest run that was started with the file.
    StoredRun,
}

/// Returns the connection in a file, and a warning for each key that looks as if it selected the cluster, but does not.
pub fn read(
    cx: &Context,
    file: &Path,
    receiver: &ReceivingPlaybook,
) -> Result<(ConnectionOptions, Vec<String>)> {
    read_for(file, &cx.global, receiver.is_simulated(), || receiver.params(cx, file))
}

/// Does the same for a playbook whose parameters `params` names.
pub(crate) fn read_for(
    file: &Path,
    global: &GlobalOptions,
    is_simulated: bool,
    params: impl FnOnce() -> Option<Vec<String>>,
) -> Result<(ConnectionOptions, Vec<String>)> {
    let name = file.display();
    let mut table = values_table(file)?;
    table.retain(|key, _| KEYS.contains(&key) || dsl::nearest(key, SELECTING).is_some());
    if table.is_empty() {
        return Ok(Default::default());
    }

    let params = params().unwrap_or_default();
    let (taken, mut own): (toml::Table, toml::Table) =
        table.into_iter().partition(|(key, _)| params.contains(key));
    let with = if own.remove(WITH).is_some() { extensions(file)? } else { Vec::new() };
    own.remove(ACCEPT);
    let lists_hosts = own.remove(HOST).is_some();
    if lists_hosts && own.contains_key("hosts") {
        return Err(
            Error::usage(format!("`{name}` has both `hosts` and `[[host]]`")).hint("remove one of them")
        );
    }
    for (key, value) in &own {
        // A typo or an empty template variable must not lead to the current context.
        if !KEYS.contains(&key.as_str()) {
            let known = params.iter().map(String::as_str).chain(KEYS);
            let error = Error::usage(format!("{name}: unknown parameter `{}`", one_line(key)));
            return Err(error.did_you_mean(key, known, ""));
        }
        if value.as_str().is_none_or(|text| text.trim().is_empty()) {
            return Err(Error::usage(format!("`{name}`: `{key}` must be a non-empty string"))
                .hint(format!("use the same value as for `--{}`, in quotes", key.replace('_', "-"))));
        }
    }

    let mut warnings = Vec::new();
    let options = [("kubeconfig", global.kubeconfig.is_some()), ("context", global.context.is_some())];
    for (key, is_given) in options {
        if is_given || !taken.contains_key(key) {
            continue;
        }
        let text = format!("`{key}` in `{name}` sets a playbook parameter, and does not select the cluster");
        // Half a connection could combine one cluster's API with another one's nodes.
        if !own.is_empty() && !is_simulated {
            return Err(Error::usage(text).hint(format!("pass `--{key}`, or rename the parameter")));
        }
        warnings.push(text);
    }

    let connection: ConnectionOptions = loader::toml(file, &own.to_string())?;
    let connection = connection.resolved(directory(file));
    let hosts = if lists_hosts { Some(file.to_path_buf()) } else { connection.hosts };
    Ok((ConnectionOptions { with, hosts, ..connection }, warnings))
}

/// Returns the extensions in a file, as values of `--with`.
pub(crate) fn extensions(file: &Path) -> Result<Vec<PathBuf>> {
    let names = match values_table(file)?.remove(WITH) {
        None => Vec::new(),
        Some(toml::Value::Array(names)) => names,
        Some(name) => vec![name],
    };

    let mut with = Vec::new();
    for name in &names {
        let Some(path) = name.as_str().map(Path::new) else {
            return Err(Error::usage(format!("`{}`: `{WITH}` must be a list of strings", file.display()))
                .hint(r#"for example: `with = ["std/ceph", "site.kup"]`"#));
        };
        with.push(if is_extension_file(path) {
            path_from(directory(file), path)
        } else {
            path.to_path_buf()
        });
    }
    Ok(with)
}

/// Returns where the relative paths in a file start. A pipe has no directory.
fn directory(file: &Path) -> &Path {
    file.parent().filter(|_| file.is_file()).unwrap_or(Path::new(""))
}

impl ReceivingPlaybook {
    fn is_simulated(&self) -> bool {
        matches!(self, ReceivingPlaybook::NewRun(args) if args.sim.is_some())
    }

    /// Returns the names of the parameters. The command itself reports an unreadable playbook or run.
    fn params(&self, cx: &Context, file: &Path) -> Option<Vec<String>> {
        let ReceivingPlaybook::NewRun(args) = self else {
            let store = cx.store().ok()?;
            let mut folders = store.begun().ok()?.into_iter().filter_map(|run| store.get(&run));
            let stored = folders.rfind(|folder| has_values_file(folder, file))?.load().ok()?;
            return Some(stored.plan.params.keys().cloned().collect());
        };

        let program = |playbook: PathBuf| compile::read(&playbook, &args.path, &args.with).ok()?.program;
        let program = match &args.file {
            Some(playbook) => program(playbook.clone())?,
            None if args.with.is_empty() => return None,
            // The cluster decides the playbook. Only the extensions matter here, so any one that accepts them will do.
            None => {
                let names = ["kubeadm-minor"].into_iter().chain(shipped::all().map(|one| one.name));
                names.map(|name| Path::new("std").join(name)).find_map(program)?
            }
        };
        Some(program.params.iter().map(|param| param.name.clone()).collect())
    }
}
