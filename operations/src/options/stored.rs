//! The options in the folder of a run. With them, `kup status` proposes complete commands, and later commands continue the
//! run. They contain local paths and names, so `kup runs pack` leaves them out.

use std::path::{Path, PathBuf};

use runtime::journal::RunDir;
use runtime::real::{self, ClusterEndpoint};
use serde::{Deserialize, Serialize};

use super::global::kubeconfig_from_environment;
use crate::digest::digest;
use crate::files::paths::{absolute, short};
use crate::identity::who;
use crate::library::shipped;
use crate::options::connection::HOST;
use crate::options::global::GlobalOptions;
use crate::options::run::RunOptions;
use crate::options::sim::on_same_cluster;

/// The file with the global options.
const OPTIONS_FILE: &str = "options.json";

/// The file with the options that started the run.
const COMMAND_FILE: &str = "command.json";

/// The file with the hash of the hosts file.
const HOSTS_FILE: &str = "hosts-hash.json";

/// The file with the hashes of the cluster's CA certificates.
const AUTHORITIES_FILE: &str = "ca-hashes.json";

/// The options of a run, as its folder has them.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StoredOptions {
    #[serde(flatten)]
    pub(crate) global: GlobalOptions,
    /// The machine on which the paths are valid.
    pub(crate) machine: String,
    /// Whether `$KUBECONFIG` has named the kubeconfig, and not an option.
    pub(crate) is_kubeconfig_of_environment: bool,
}

impl StoredOptions {
    /// Prepares options for the folder of a run.
    pub(crate) fn new(global: &GlobalOptions) -> StoredOptions {
        let whole = |path: &Option<PathBuf>| path.as_deref().and_then(|path| absolute(path).ok());
        let kubeconfig = whole(&global.kubeconfig).or_else(kubeconfig_from_environment);
        let ssh_config = whole(&global.ssh_config);
        let notify = whole(&global.notify_file());
        StoredOptions {
            global: GlobalOptions { kubeconfig, ssh_config, notify, ..global.clone() },
            machine: who().host,
            is_kubeconfig_of_environment: global.kubeconfig.is_none(),
        }
    }

    /// Reads the options of a run. Packed runs and those of older versions have none.
    pub(crate) fn read(folder: &RunDir) -> Option<StoredOptions> {
        folder.read_json(OPTIONS_FILE).ok()
    }

    /// Stores the options in the folder of a run.
    pub(crate) fn save(&self, folder: &RunDir) {
        save_for_proposals(folder, OPTIONS_FILE, self);
    }
}

/// Stores the CAs of a new run's cluster. During an API outage, they distinguish clusters that share an address.
pub(crate) fn save_authorities(folder: &RunDir, global: &GlobalOptions) {
    if let Ok(endpoint) = real::endpoint_of(&global.connection()) {
        save_for_proposals(folder, AUTHORITIES_FILE, &endpoint.authorities);
    }
}

/// Returns whether a run and an endpoint both have CAs, but none in common.
pub(crate) fn has_other_authority(folder: &RunDir, endpoint: &ClusterEndpoint) -> bool {
    let before: Vec<String> = folder.read_json(AUTHORITIES_FILE).unwrap_or_default();
    let now = &endpoint.authorities;
    !before.is_empty() && !now.is_empty() && !now.iter().any(|hash| before.contains(hash))
}

/// Stores the options that started a run.
pub(crate) fn save_run_options(folder: &RunDir, args: &RunOptions) {
    let mut saved = args.clone().with_paths(|path| absolute(&path).unwrap_or(path));
    // The name of a shipped playbook is not a path.
    if args.file.as_ref().is_some_and(|file| !file.exists()) {
        saved.file.clone_from(&args.file);
    }
    save_for_proposals(folder, COMMAND_FILE, &saved);
    if let Some(hash) = hosts_hash(args) {
        save_for_proposals(folder, HOSTS_FILE, &hash);
    }
}

/// Changes the paths in the options that started a run.
pub(crate) fn change_paths(folder: &RunDir, change: impl Fn(PathBuf) -> PathBuf) {
    if let Ok(args) = folder.read_json::<RunOptions>(COMMAND_FILE) {
        save_for_proposals(folder, COMMAND_FILE, &args.with_paths(change));
    }
}

/// Returns whether a command gives another hosts file than the `first` command of a run, or an edited one.
pub(crate) fn has_other_hosts(folder: &RunDir, first: &RunOptions, args: &RunOptions) -> bool {
    // kup 0.6.0 stored only the path.
    let before = folder.read_json::<String>(HOSTS_FILE).ok().or_else(|| hosts_hash(first));
    args.hosts.is_some() && (first.hosts.is_none() || hosts_hash(args) != before)
}

fn hosts_hash(args: &RunOptions) -> Option<String> {
    // A pipe cannot be read again.
    let path = args.hosts.as_ref().filter(|path| path.is_file())?;
    let text = std::fs::read_to_string(path).ok()?;

    // In a values file, the other keys may change.
    let values = text.parse::<toml::Table>().ok().filter(|table| table.len() > 1);
    Some(digest(&values.and_then(|table| table.get(HOST).map(toml::Value::to_string)).unwrap_or(text)))
}

/// Returns the options that started a run, with paths relative to the current folder. They do not include `--key`, because
/// the key belongs to that run: kup refuses it for another request.
pub fn load_run_options(folder: &RunDir) -> Option<RunOptions> {
    let args =
        folder.read_json::<RunOptions>(COMMAND_FILE).ok()?.corrected().with_paths(short).with_exact_version();
    Some(if args.sim.is_some() { on_same_cluster(args, folder) } else { args })
}

/// Returns whether a run was started with this values file.
pub(crate) fn has_values_file(folder: &RunDir, file: &Path) -> bool {
    let stored = load_run_options(folder).and_then(|args| args.values?.canonicalize().ok());
    stored.is_some() && stored == file.canonicalize().ok()
}

/// Returns whether a stored run is a real run of the same playbook.
pub(crate) fn is_run_of(folder: &RunDir, args: &RunOptions) -> bool {
    load_run_options(folder).is_some_and(|run| run.sim.is_none()) && has_playbook_of(folder, args)
}

/// Returns whether a stored run has the same playbook. `kup upgrade` can choose another one for the nodes that are left.
pub(crate) fn has_playbook_of(folder: &RunDir, args: &RunOptions) -> bool {
    let named = |file: PathBuf| if file.exists() { short(absolute(&file).unwrap_or(file)) } else { file };
    let file = args.file.clone().map(named);
    let Some(run) = load_run_options(folder) else { return false };
    match (&run.upgrade, &args.upgrade) {
        (Some(one), Some(other)) if one.target == other.target => true,
        _ if run.file == file => true,
        _ => {
            let built_in = file.as_deref().and_then(shipped::at);
            built_in.is_some() && built_in == run.file.as_deref().and_then(shipped::at)
        }
    }
}

/// Stores options in the folder of a run. A user can also give them again, so an error does not stop the run.
fn save_for_proposals(folder: &RunDir, file: &str, options: &impl Serialize) {
    if let Err(error) = folder.write_json(file, options) {
        tracing::warn!(file, %error, "the options of the run were not saved");
    }
}
