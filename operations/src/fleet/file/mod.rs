//! Reads `fleet.toml`: the playbook of a fleet, its clusters, and the waves in which they are upgraded.

mod parameters;
mod target_fields;
mod values;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use dsl::CheckedProgram;
use dsl::eval::ValuesFileData;
use dsl::value::Version;
use dsl::written::{WantedVersion, WrittenValue};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use toml::Spanned;

use self::values::ClusterValues;
use super::goals::{ClusterDrift, ClusterGoal};
use super::progress::ClusterLine;
use super::target::{ChosenVersion, FleetTarget, Open, WindowText};
use crate::escape::is_unsafe;
use crate::files::loader;
use crate::files::paths::{absolute, path_from, short};
use crate::library::shipped;
use crate::options::connection::ConnectionOptions;
use crate::options::run::{is_extension_file, is_same_extension};
use crate::options::sim::with_path;
use crate::options::{GlobalOptions, RunOptions, sets, split_setting};
use crate::plan::accept::{Acceptance, IF_IT_EXISTS};
use crate::playbook::compile;
use crate::{Error, Result};

const FORMAT_HINT: &str = "a fleet needs a `target` or a `playbook`, parameters as `set.NAME = \"VALUE\"`, and \
                           `[[wave]]` tables with `name` and `clusters`; `kup doc fleets` has an example";

/// The maximum length of the name of a cluster. Together with the name of the fleet, it is the key of a run, which has
/// at most 63 letters.
const MAX_CLUSTER_NAME: usize = 40;
/// The maximum length of the names of fleets and waves. Kubernetes adds the number of a pod to them.
const MAX_NAME: usize = 20;

/// The playbook of a fleet with a `target`, unless the file names one. It installs a patch or the next minor.
const UPGRADE: &str = "std/kubeadm-minor";

/// Many clusters with one playbook.
#[derive(Debug)]
pub struct Fleet {
    /// The file, as the user has named it.
    pub(crate) file: PathBuf,
    /// The name, which is part of the keys of all runs.
    pub name: String,
    /// The absolute path of the file, if the name of the file is also that of the fleet. Other files can have the same name.
    pub(super) named_after: Option<PathBuf>,
    /// The waves, in their order.
    pub waves: Vec<Wave>,
    /// How the fleet runs on a management cluster. `None` if it runs on this machine.
    pub jobs: Option<Jobs>,
    /// The version at which the clusters stay. Without it, the playbook runs once on each cluster.
    pub target: Option<FleetTarget>,
    playbook: PathBuf,
    /// The extensions of all clusters.
    with: Vec<PathBuf>,
    pub(super) set: Vec<String>,
    /// The `--set` options of the command, which win over the files.
    pub(super) overrides: Vec<String>,
    /// The same parameters with the types that they have in the file.
    given: Vec<(String, ValuesFileData)>,
    libraries: Vec<PathBuf>,
    /// The folder of the file. Its relative paths start here.
    pub(super) folder: PathBuf,
}

/// Clusters that are upgraded together.
#[derive(Debug, Default)]
pub struct Wave {
    pub(crate) name: String,
    /// The clusters, in the order in which they start.
    pub(crate) clusters: Vec<FleetCluster>,
    /// How many clusters can be in the middle of their run.
    pub(crate) at_once: usize,
    /// How many clusters can fail before no other one starts.
    pub(crate) may_fail: usize,
    /// How long the next wave waits after this one.
    pub(crate) soak: Duration,
    /// Whether the wave waits until a person opens it.
    pub(crate) gate: bool,
    /// The versions for which the file opens the gate.
    pub(super) open: Option<Open>,
    /// Its version, if the fleet has a `target`.
    pub chosen: Option<ChosenVersion>,
}

/// A cluster of a fleet.
#[derive(Clone, Debug, Default)]
pub struct FleetCluster {
    /// The name, which is unique in the fleet.
    pub(crate) name: String,
    /// The name of its wave.
    pub(crate) wave: String,
    /// How kup reaches it.
    pub(crate) access: ClusterAccess,
    /// The findings of checks that a person has accepted for this cluster.
    pub(crate) accepted: Vec<Acceptance>,
    /// When its upgrade can begin.
    pub(super) window: Option<WindowText>,
    /// Its own extensions. They come after those of the fleet.
    pub(super) with: Vec<PathBuf>,
    /// The values from its own files.
    pub(super) values: ClusterValues,
    /// Its next action, if the fleet has a `target`.
    pub(super) goal: Option<ClusterGoal>,
    /// How it differs from the `target`.
    pub(super) drift: Option<ClusterDrift>,
}

/// How kup reaches a cluster. Without any of this, it is the context with the name of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClusterAccess {
    kubeconfig: Option<PathBuf>,
    context: Option<String>,
    /// The value of `--ssh`.
    #[serde(skip_serializing_if = "Option::is_none")]
    ssh: Option<String>,
    /// The hosts file.
    pub(crate) hosts: Option<PathBuf>,
    ssh_config: Option<PathBuf>,
    /// The shape of a simulated cluster, or a file with one.
    pub(crate) sim: Option<String>,
    /// It is in the same table of the file, and moves to [`FleetCluster::window`].
    #[serde(skip_serializing)]
    window: Option<WindowText>,
    /// It moves to [`FleetCluster::with`] in the same way.
    #[serde(default, skip_serializing)]
    with: Vec<PathBuf>,
    /// It moves to [`FleetCluster::values`].
    #[serde(skip_serializing)]
    values: Option<PathBuf>,
}

/// How a fleet runs on a management cluster.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Jobs {
    /// The container image of kup.
    pub(crate) image: String,
    /// The namespace of the Jobs and of the Secrets with the credentials.
    #[serde(default = "kup", deserialize_with = "namespace")]
    pub(crate) namespace: String,
    /// The volume for the folder `snapshots`, which must outlive a pod. It is written as in the specification of a pod.
    pub(crate) snapshots: Option<toml::Table>,
    /// The variables of the pods. A table says where the value is, as `valueFrom` in the specification of a pod.
    #[serde(default)]
    pub(crate) env: toml::Table,
}

/// The file, as it is written.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FleetFile {
    name: Option<Spanned<String>>,
    playbook: Option<PathBuf>,
    #[serde(default)]
    with: Vec<PathBuf>,
    target: Option<Spanned<WantedVersion>>,
    age: Option<Spanned<WrittenValue<Duration>>>,
    bad: Option<Spanned<Vec<WrittenValue<Version>>>>,
    releases: Option<Spanned<String>>,
    window: Option<Spanned<WindowText>>,
    #[serde(default)]
    set: BTreeMap<Spanned<String>, toml::Value>,
    #[serde(default)]
    path: Vec<PathBuf>,
    #[serde(default)]
    wave: Vec<WaveTable>,
    #[serde(default)]
    cluster: BTreeMap<Spanned<String>, ClusterAccess>,
    #[serde(default)]
    accept: Vec<Spanned<Acceptance>>,
    jobs: Option<Jobs>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WaveTable {
    name: Spanned<String>,
    clusters: Vec<Spanned<String>>,
    at_once: Option<NonZeroUsize>,
    #[serde(default)]
    may_fail: usize,
    #[serde(default)]
    soak: WrittenValue<Duration>,
    #[serde(default)]
    gate: bool,
    open: Option<Spanned<Open>>,
    window: Option<Spanned<WindowText>>,
}

fn kup() -> String {
    "kup".to_string()
}

fn namespace<'d, D: Deserializer<'d>>(source: D) -> Result<String, D::Error> {
    let text = String::deserialize(source)?;
    let wrong =
        || D::Error::custom("a namespace must consist of lowercase letters, digits and `-`, such as `kup`");
    Some(text).filter(|text| is_name(text) && text.len() <= MAX_CLUSTER_NAME).ok_or_else(wrong)
}

/// An error in the file: its position, the message and the hint.
struct FleetFileError(usize, String, String);

fn mistake<T>(at: usize, message: String, hint: impl Into<String>) -> Result<T, FleetFileError> {
    Err(FleetFileError(at, message, hint.into()))
}

/// Returns whether a text can be the name of a file, and of an object in Kubernetes.
fn is_name(text: &str) -> bool {
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    !text.is_empty() && text.chars().all(plain) && !text.starts_with('-') && !text.ends_with('-')
}

fn check_name(what: &str, name: &Spanned<String>, longest: usize) -> Result<(), FleetFileError> {
    let text = name.get_ref();
    // `-` separates the name of a fleet from those of its clusters, so that two fleets never have the same keys.
    let fits = is_name(text) && !(what == "fleet" && text.contains('-'));
    if fits && text.len() <= longest {
        return Ok(());
    }
    if fits {
        let message = format!("`{text}` is too long for a {what} name");
        return mistake(name.span().start, message, format!("use at most {longest} characters"));
    }
    let hint = match what {
        "cluster" => "use lowercase letters, digits and `-`; `[cluster.NAME]` can set a different `context`",
        "fleet" => "use lowercase letters and digits, for example `name = \"spring27\"`",
        _ => "use lowercase letters, digits and `-`",
    };
    mistake(name.span().start, format!("`{}` is not a valid {what} name", text.escape_debug()), hint)
}

/// Returns the name of a fleet whose file does not have one.
fn name_of(file: &Path) -> Result<Spanned<String>, FleetFileError> {
    let stem = file.file_stem().unwrap_or_default().to_string_lossy();
    let name = Spanned::new(0..0, stem.to_string());
    if check_name("fleet", &name, MAX_NAME).is_ok() {
        return Ok(name);
    }
    let plain: String =
        stem.to_lowercase().chars().filter(char::is_ascii_alphanumeric).take(MAX_NAME).collect();
    let stem = stem.escape_debug();
    let example = if plain.is_empty() { "spring27" } else { &plain };
    let hint =
        format!("add a name with lowercase letters and digits as the first line: `name = \"{example}\"`");
    mistake(0, format!("the fleet needs a name, because its file name, `{stem}`, is not a valid one"), hint)
}

/// Checks that a text does not change when it becomes part of a command line. The message calls it `shown`.
fn check_text(at: usize, text: &str, shown: &str) -> Result<(), FleetFileError> {
    match text.chars().any(|c| c == '\n' || is_unsafe(c)) {
        true => mistake(at, format!("`{}` must be a single line of plain text", shown.escape_debug()), ""),
        false => Ok(()),
    }
}

impl Fleet {
    /// Reads and checks a file.
    pub fn read(file: &Path) -> Result<Fleet> {
        let text = loader::read(file, "fleet file").map_err(|error| error.hint(FORMAT_HINT))?;
        let path = absolute(file)?;
        let written: FleetFile = loader::toml(file, &text).map_err(|error| error.hint(FORMAT_HINT))?;
        let fleet = written.fleet(file, path).map_err(|FleetFileError(at, message, hint)| {
            let line = text[..at].matches('\n').count() + 1;
            Error::usage(format!("`{}`, line {line}: {message}", file.display())).hint(hint)
        })?;
        fleet.with_cluster_values()
    }

    /// Adds the `--set` options of the command.
    pub fn with_overrides(self, set: &[String]) -> Result<Fleet> {
        let names = crate::plan::params::pairs("--set", "VALUE", set)?;
        if self.target.is_some() && names.contains_key("target") {
            return Err(
                Error::usage("`--set` cannot change the `target` of a fleet").hint("edit the fleet file")
            );
        }
        Ok(Fleet { overrides: set.to_vec(), ..self })
    }

    /// Returns the `--set` options for a cluster: the fleet's defaults for which it has no value, and those of the command.
    pub(super) fn set_of(&self, cluster: &FleetCluster) -> Vec<String> {
        let overridden = self.overrides.iter().filter_map(|pair| Some(split_setting(pair)?.0));
        let taken = Vec::from_iter(overridden.chain(cluster.values.names.iter().map(String::as_str)));
        let defaults = self.set.iter().filter(|pair| !taken.iter().any(|name| sets(pair, name)));
        defaults.chain(&self.overrides).cloned().collect()
    }

    /// Reads and checks the playbook.
    pub(super) fn compile(&self) -> Result<CheckedProgram> {
        let RunOptions { file, path, with, .. } = self.shared_args(&self.folder);
        compile::read(&file.unwrap_or_default(), &path, &with)
    }

    /// Returns the name of the run of a cluster. With a `target`, each version has its own run.
    pub(crate) fn key(&self, cluster: &FleetCluster) -> String {
        let version = cluster.goal.as_ref().map_or(String::new(), |goal| format!("-{}", goal.version));
        format!("{}-{}{}", self.name, cluster.name, version.to_lowercase().replace(['.', '+'], "-"))
    }

    /// Returns the action of `kup fleet` that continues this fleet.
    pub fn action(&self) -> &'static str {
        if self.target.is_some() { "apply" } else { "run" }
    }

    /// Returns whether all clusters are simulated. Such a fleet skips the soaks, as a simulated run does.
    pub fn is_simulated(&self) -> bool {
        self.clusters().all(|cluster| cluster.access.sim.is_some())
    }

    /// Returns the playbook and its parameters, as the file names them.
    pub(crate) fn request(&self) -> String {
        self.shared_args(Path::new("")).unmasked_words("run")
    }

    /// Returns the part of the command for a cluster that cannot change after its run has begun.
    pub(super) fn request_of(&self, cluster: &FleetCluster) -> String {
        self.args_of(cluster, Path::new("")).unmasked_words("run")
    }

    /// Returns the clusters of all waves.
    pub fn clusters(&self) -> impl Iterator<Item = &FleetCluster> {
        self.waves.iter().flat_map(|wave| &wave.clusters)
    }

    /// Describes the findings that are no longer accepted.
    pub fn ended_acceptances(&self) -> BTreeSet<String> {
        let all = self.clusters().flat_map(|cluster| cluster.accepted.iter().chain(&cluster.values.accepted));
        all.filter_map(Acceptance::expiry).collect()
    }

    /// Says how to start another upgrade with this file.
    pub(crate) fn other_upgrade(&self) -> String {
        let file = self.file.display();
        format!(
            "to start another upgrade, set a new name in the first line of `{file}`: `name = \"spring27\"`"
        )
    }

    /// Returns the cluster with this name.
    pub fn cluster(&self, name: &str) -> Result<&FleetCluster> {
        self.clusters().find(|cluster| cluster.name == name).ok_or_else(|| {
            let names = self.clusters().map(|cluster| cluster.name.as_str());
            let error = Error::usage(format!("`{}` has no cluster `{name}`", self.file.display()));
            error.did_you_mean(name, names, "`kup fleet plan` shows all clusters")
        })
    }

    /// Returns the position of the wave with this name.
    pub fn wave(&self, name: &str) -> Result<usize> {
        let known = self.waves.iter().position(|wave| wave.name == name);
        known.ok_or_else(|| {
            let names = self.waves.iter().map(|wave| wave.name.as_str());
            let all = format!("the waves are `{}`", names.clone().collect::<Vec<_>>().join("`, `"));
            Error::usage(format!("`{}` has no wave `{name}`", self.file.display()))
                .did_you_mean(name, names, &all)
        })
    }

    /// Returns the playbook and its parameters. Relative paths start at this folder.
    pub(crate) fn shared_args(&self, folder: &Path) -> RunOptions {
        let is_name = shipped::is_named(&self.playbook) || compile::is_of_package(&self.playbook);
        let file = if is_name { self.playbook.clone() } else { path_from(folder, &self.playbook) };
        let path = self.libraries.iter().map(|library| path_from(folder, library)).collect();
        let with = extensions(&self.with, folder).collect();
        RunOptions { file: Some(file), with, set: self.set.clone(), path, ..RunOptions::default() }
    }

    /// Returns the same as [`Fleet::shared_args`], with the files and the simulated shape of a cluster.
    pub(super) fn args_of(&self, cluster: &FleetCluster, folder: &Path) -> RunOptions {
        let mut args = self.shared_args(folder);
        args.with.extend(extensions(&cluster.with, folder));
        RunOptions {
            sim: cluster.access.sim(folder),
            ssh: cluster.access.ssh.clone(),
            set: self.set_of(cluster),
            values: cluster.values.file.as_ref().map(|file| path_from(folder, file)),
            ..args
        }
    }

    /// Returns the options of `kup run` for a cluster on this machine, without those of [`Fleet::global`].
    pub(crate) fn run_args(&self, cluster: &FleetCluster) -> RunOptions {
        let valid = cluster.accepted.iter().filter(|acceptance| acceptance.expiry().is_none());
        let (accept, why) = valid.map(|one| (one.option(), one.reason())).unzip();
        let ConnectionOptions { hosts, ssh, .. } = self.connection(cluster);
        let mut args = RunOptions { hosts, ssh, accept, why, ..self.args_of(cluster, &self.folder) };
        if let Some(goal) = &cluster.goal {
            args.set.clone_from(&goal.set);
        }

        // The extensions of the values file follow those of the fleet, so that their values win.
        let mut own = cluster.values.connection.with.clone();
        own.retain(|extension| !args.with.iter().any(|other| is_same_extension(extension, other)));
        args.with.splice(self.with.len()..self.with.len(), own);
        args
    }

    /// Returns how kup reaches a cluster. Its table in the fleet file overrides its values file.
    fn connection(&self, cluster: &FleetCluster) -> ConnectionOptions {
        let ClusterAccess { kubeconfig, context, ssh, hosts, ssh_config, .. } = cluster.access.clone();
        let table =
            ConnectionOptions { kubeconfig, context, ssh, ssh_config, hosts, ..ConnectionOptions::default() };
        let (table, file) = (table.resolved(&self.folder), cluster.values.connection.clone());
        ConnectionOptions {
            kubeconfig: table.kubeconfig.or(file.kubeconfig),
            context: table.context.or(file.context),
            ssh: table.ssh.or(file.ssh),
            ssh_config: table.ssh_config.or(file.ssh_config),
            hosts: table.hosts.or(file.hosts),
            ..ConnectionOptions::default()
        }
    }

    /// Returns the global options of `kup run` for a cluster on this machine.
    pub(crate) fn global(&self, cluster: &FleetCluster, global: &GlobalOptions) -> GlobalOptions {
        if cluster.access.sim.is_some() {
            return GlobalOptions { state_dir: global.state_dir.clone(), ..GlobalOptions::default() };
        }
        let ConnectionOptions { kubeconfig, context, ssh_config, .. } = self.connection(cluster);
        let file = cluster.values.file.as_ref().map(|file| path_from(&self.folder, file));
        let in_file = ConnectionOptions { with: Vec::new(), ..cluster.values.connection.clone() };
        let is_by_name = kubeconfig.is_none() && context.is_none();
        GlobalOptions {
            context: context.or_else(|| is_by_name.then(|| cluster.name.clone())),
            kubeconfig: kubeconfig.or_else(|| global.kubeconfig.clone()),
            ssh_config: ssh_config.or_else(|| global.ssh_config.clone()),
            named: file.and_then(|file| in_file.named(&file)),
            ..global.clone()
        }
    }

    /// Returns the command that shows the whole plan of a cluster, and why its run cannot begin.
    pub(crate) fn plan_command(&self, cluster: &FleetCluster, global: &GlobalOptions) -> String {
        self.global(cluster, global).complete(&self.run_args(cluster).words("plan"))
    }

    /// Returns the command that begins or continues the run of a cluster on this machine.
    pub fn command(&self, cluster: &FleetCluster, global: &GlobalOptions) -> String {
        let words = self.run_args(cluster).words("run");
        let words = format!("{words} --key {} --yes", self.key(cluster));
        self.global(cluster, global).complete(&words)
    }

    /// Returns the same command with its credentials, for a child process.
    pub(crate) fn unmasked_command(&self, cluster: &FleetCluster, global: &GlobalOptions) -> String {
        let rest =
            self.global(cluster, global).complete(&format!("kup run --key {} --yes", self.key(cluster)));
        self.run_args(cluster).unmasked_words("run") + rest.trim_start_matches("kup run")
    }
}

impl Wave {
    /// Returns its version, if the fleet has a `target`.
    pub fn version(&self) -> Option<&Version> {
        self.chosen.as_ref().map(|chosen| &chosen.version)
    }

    /// Returns whether the line `open` lets it begin.
    pub fn is_opened_by_file(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.allows(self.version()))
    }
}

impl FleetCluster {
    /// Returns its state, if it needs no run or must not get one.
    pub(super) fn settled(&self) -> Option<&ClusterLine> {
        self.goal.as_ref()?.settled.as_ref()
    }

    /// Returns when its window opens, or `None` if it can begin now.
    pub(super) fn window_opens(&self) -> Option<String> {
        self.window.as_ref()?.opens()
    }
}

impl ClusterAccess {
    /// Returns the value of `--sim`. The path of a shape file starts at this folder.
    pub(crate) fn sim(&self, folder: &Path) -> Option<String> {
        self.sim.as_deref().map(|shape| with_path(shape, |path| path_from(folder, &path)))
    }
}

impl Acceptance {
    /// Returns the finding for `--accept`. If it is accepted for all clusters, some of them may not have its node.
    pub(crate) fn option(&self) -> String {
        let end = if self.clusters.is_empty() && self.finding.contains('@') { IF_IT_EXISTS } else { "" };
        format!("{}{end}", self.finding)
    }
}

impl FleetFile {
    /// Checks the content. `path` is the absolute path of the file.
    fn fleet(self, file: &Path, path: PathBuf) -> Result<Fleet, FleetFileError> {
        let name = self.name.clone().map_or_else(|| name_of(file), Ok)?;
        check_name("fleet", &name, MAX_NAME)?;
        if self.wave.is_empty() {
            return mistake(0, "the fleet has no waves".to_string(), FORMAT_HINT);
        }
        let given: Vec<(String, ValuesFileData)> =
            self.set.iter().map(|(name, value)| parameters::read(name, value)).collect::<Result<_, _>>()?;
        self.check_clusters(&waves_by_cluster(&self.wave)?)?;
        let target = self.target(name.get_ref())?;
        let Some(playbook) = self.playbook.clone().or(target.as_ref().map(|_| UPGRADE.into())) else {
            return mistake(0, "the fleet has neither a `target` nor a `playbook`".to_string(), FORMAT_HINT);
        };
        Ok(Fleet {
            file: file.to_path_buf(),
            name: name.into_inner(),
            folder: path.parent().map_or_else(PathBuf::new, |folder| short(folder.to_path_buf())),
            named_after: self.name.is_none().then_some(path),
            waves: self.wave.iter().map(|table| self.wave(table)).collect(),
            jobs: self.jobs,
            target,
            playbook,
            with: self.with,
            set: given.iter().map(|(name, data)| parameters::pair(name, data)).collect(),
            overrides: Vec::new(),
            given,
            libraries: self.path,
        })
    }

    /// Checks the tables `cluster` and `accept`.
    fn check_clusters(&self, wave_of: &HashMap<String, String>) -> Result<(), FleetFileError> {
        let must_exist = |cluster: &Spanned<String>| {
            if wave_of.contains_key(cluster.get_ref()) {
                return Ok(());
            }
            let near = dsl::nearest(cluster.get_ref(), wave_of.keys().map(String::as_str));
            let hint = near.map(|near| format!("did you mean `{near}`?"));
            let hint = hint.as_deref().unwrap_or("add it to a wave's `clusters`");
            mistake(cluster.span().start, format!("cluster `{cluster}` is not in any wave"), hint)
        };
        for (cluster, access) in &self.cluster {
            must_exist(cluster)?;
            let ClusterAccess { sim, window, with, values, .. } = access.clone();
            if sim.is_some()
                && *access != (ClusterAccess { sim, window, with, values, ..ClusterAccess::default() })
            {
                let why = "combines `sim` with connection settings; a simulated cluster needs only `sim`";
                return mistake(cluster.span().start, format!("`{cluster}` {why}"), "");
            }
        }
        for acceptance in &self.accept {
            let at = acceptance.span().start;
            let acceptance = acceptance.get_ref();
            acceptance.clusters.iter().try_for_each(must_exist)?;
            let finding = acceptance.finding.clone();
            let reason = acceptance.reason();
            check_text(at, &finding, &finding)?;
            check_text(at, &reason, &reason)?;
            acceptance.findings().or_else(|e| mistake(at, e.message, e.hints.concat()))?;
        }
        Ok(())
    }

    fn wave(&self, table: &WaveTable) -> Wave {
        Wave {
            name: table.name.to_string(),
            clusters: table.clusters.iter().map(|cluster| self.cluster(cluster, table)).collect(),
            at_once: table.at_once.map_or(1, NonZeroUsize::get),
            may_fail: table.may_fail,
            soak: table.soak.0,
            gate: table.gate || table.open.is_some(),
            open: table.open.clone().map(Spanned::into_inner),
            chosen: None,
        }
    }

    fn cluster(&self, name: &Spanned<String>, wave: &WaveTable) -> FleetCluster {
        let all = self.accept.iter().map(Spanned::get_ref);
        let accepted =
            all.filter(|one| one.clusters.is_empty() || one.clusters.contains(name)).cloned().collect();
        let mut access = self.cluster.get(name).cloned().unwrap_or_default();
        let shared = wave.window.as_ref().or(self.window.as_ref());
        let window = access.window.take().or(shared.map(|window| window.get_ref().clone()));
        let name = name.to_string();
        let wave = wave.name.to_string();
        let with = std::mem::take(&mut access.with);
        let values = ClusterValues { file: access.values.take(), ..ClusterValues::default() };
        FleetCluster { name, wave, access, accepted, window, with, values, ..FleetCluster::default() }
    }
}

/// Returns extensions for `--with`. The paths of files start at this folder.
fn extensions(with: &[PathBuf], folder: &Path) -> impl Iterator<Item = PathBuf> {
    with.iter().map(move |path| if is_extension_file(path) { path_from(folder, path) } else { path.clone() })
}

/// Checks the names of the waves and of their clusters. Returns the wave of each cluster.
fn waves_by_cluster(waves: &[WaveTable]) -> Result<HashMap<String, String>, FleetFileError> {
    let mut wave_of: HashMap<String, String> = HashMap::new();
    for (i, wave) in waves.iter().enumerate() {
        check_name("wave", &wave.name, MAX_NAME)?;
        let name = wave.name.get_ref();
        let at = wave.name.span().start;
        if waves[..i].iter().any(|earlier| earlier.name == wave.name) {
            return mistake(at, format!("two waves are named `{name}`"), "");
        }
        if wave.clusters.is_empty() {
            return mistake(at, format!("wave `{name}` has no clusters"), "");
        }
        for cluster in &wave.clusters {
            check_name("cluster", cluster, MAX_CLUSTER_NAME)?;
            if let Some(other) = wave_of.insert(cluster.get_ref().clone(), name.clone()) {
                let message = match other == *name {
                    true => format!("cluster `{cluster}` is listed twice in wave `{name}`"),
                    false => format!("cluster `{cluster}` is in two waves, `{other}` and `{name}`"),
                };
                return mistake(cluster.span().start, message, "");
            }
        }
    }
    Ok(wave_of)
}

#[cfg(test)]
mod tests {

    use super::*;

    const FLEET: &str = r#"
playbook = "up.kup"
set.target = "v1.34.2"
set.limit = 3

[[wave]]
name = "canary"
clusters = ["dev-1"]

[[wave]]
name = "stage"
clusters = ["stage-1", "stage-2"]
at_once = 2
may_fail = 1
soak = "1d"
gate = true

[cluster.dev-1]
kubeconfig = "dev-1/kubeconfig"

[cluster.stage-2]
context = "blue"
hosts = "hosts.toml"

[[accept]]
finding = "disk-space@w3"
by = "ann"
why = "the disk is replaced on Friday"
until = 9999-12-31
clusters = ["stage-2"]

[[accept]]
finding = "etcd-unknown"
by = "ann"
why = "it was so last year"
until = 2020-12-31
"#;

    fn read(text: &str) -> Result<Fleet, String> {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("fleet.toml");
        std::fs::write(&file, text).unwrap();
        Fleet::read(&file).map_err(|error| {
            let name = format!("`{}`", file.display());
            format!("{}; {}", error.message.replace(&name, "F"), error.hints.join("; "))
        })
    }

    #[test]
    fn each_cluster_has_its_own_command() {
        let mut fleet = read(FLEET).unwrap();
        fleet.folder = PathBuf::from("prod");
        let global = GlobalOptions { kubeconfig: Some("all.conf".into()), ..GlobalOptions::default() };
        let clusters = fleet.waves.iter().flat_map(|wave| &wave.clusters);
        let commands: Vec<String> = clusters.map(|cluster| fleet.command(cluster, &global)).collect();
        let run = "kup run prod/up.kup --set limit=3 --set target=v1.34.2";
        let accepted =
            "--accept disk-space@w3 --why 'ann accepts it until 9999-12-31: the disk is replaced on Friday'";
        assert_eq!(
            commands,
            [
                format!("{run} --key fleet-dev-1 --yes --kubeconfig prod/dev-1/kubeconfig"),
                format!("{run} --key fleet-stage-1 --yes --kubeconfig all.conf --context stage-1"),
                format!(
                    "{run} {accepted} --hosts prod/hosts.toml --key fleet-stage-2 --yes --kubeconfig all.conf \
                     --context blue"
                ),
            ]
        );
        let stage = &fleet.waves[1];
        assert_eq!((stage.at_once, stage.may_fail, stage.gate), (2, 1, true));
        assert_eq!((stage.soak, fleet.waves[0].at_once), (Duration::from_secs(86_400), 1));
    }

    #[test]
    fn a_mistake_has_its_line_and_what_to_write() {
        for (old, new, expected) in [
            ("at_once", "atonce", "line 13, column 1"),
            ("at_once", "atonce", "unknown field `atonce`, expected one of `name`, `clusters`, `at_once`"),
            ("at_once = 2", "at_once = 0", "line 13"),
            ("at_once = 2", "at_once = 0", "expected a number of at least 1"),
            ("may_fail = 1", "may_fail = \"1\"", "expected a number of at least 0, such as `2`"),
            ("gate = true", "gate = \"yes\"", "expected `true` or `false`"),
            ("\"1d\"", "60", "write a duration in quotes, for example `\"10m\"`"),
            ("[\"dev-1\"]", "\"dev-1\"", "expected a list such as `[\"a\", \"b\"]`"),
            ("[cluster.dev-1]", "[cluster]\ndev-1 = \"blue\"\n[cluster.stage-1]", "{ context = \"blue\" }"),
            ("\"1d\"", "\"1 month\"", "line 15"),
            ("\"1d\"", "\"1 month\"", "for example `10m`"),
            ("set.limit = 3", "set.limit = 1.5", "F, line 4: `set.limit` is a float"),
            ("set.limit = 3", "set.limit = \"a\\nb\"", "F, line 4: `set.limit` must be a single line"),
            ("\"stage\"", "\"canary\"", "F, line 11: two waves are named `canary`"),
            ("\"stage-1\"", "\"dev-1\"", "F, line 12: cluster `dev-1` is in two waves, `canary` and `stage`"),
            ("\"stage-1\"", "\"stage-2\"", "F, line 12: cluster `stage-2` is listed twice in wave `stage`"),
            ("\"stage-1\"", "\"Stage_1\"", "`[cluster.NAME]` can set a different `context`"),
            (
                "[cluster.dev-1]",
                "[cluster.dev-2]",
                "F, line 18: cluster `dev-2` is not in any wave; did you mean `dev-1`?",
            ),
            (
                "context = \"blue\"",
                "sim = \"1+1@v1.33.4\"",
                "F, line 21: `stage-2` combines `sim` with connection settings",
            ),
            ("disk-space", "disk-spce", "did you mean `disk-space`?"),
            ("9999-12-31", "\"Friday\"", "line 29"),
            ("9999-12-31", "\"Friday\"", "`Friday` is not a date such as 2026-12-31"),
            ("[\"dev-1\"]", "[]", "F, line 7: wave `canary` has no clusters"),
            ("playbook", "playbok", "unknown field `playbok`"),
            ("playbook", "name = \"a-b\"\nplaybook", "F, line 2: `a-b` is not a valid fleet name"),
        ] {
            assert!(FLEET.contains(old), "{old}");
            let error = read(&FLEET.replacen(old, new, 1)).map(|fleet| fleet.name).unwrap_err();
            assert!(error.contains(expected), "{new}: `{expected}` is not in:\n{error}");
        }
        assert!(read("playbook = \"a.kup\"\n").unwrap_err().starts_with("F, line 1: the fleet has no waves"));
    }
}
