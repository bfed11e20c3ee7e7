//! The playbook of a run, its parameters and its cluster, and the command line that gives them.

use std::ffi::OsStr;
use std::fmt::Debug;
use std::path::{Path, PathBuf};

use dsl::value::Value;
use dsl::written::WantedVersion;
use engine::problem::ParamValues;
use runtime::credentials;
use serde::{Deserialize, Serialize};

use crate::options::global::GlobalOptions;
use crate::options::sim::{DEFAULT_SHAPE, is_shape_file, with_path};
use crate::options::upgrade_form::UpgradeForm;
use crate::shell_word;

/// A playbook with its parameters and its cluster. Each field has the name of its option.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RunOptions {
    /// The playbook: a file, or one that kup ships.
    pub file: Option<PathBuf>,
    /// The extensions of the playbook.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub with: Vec<PathBuf>,
    /// The parameters, as `NAME=VALUE`.
    pub set: Vec<String>,
    /// The parameters that get the text of a file, as `NAME=FILE`.
    pub set_file: Vec<String>,
    /// A TOML file with parameters.
    pub values: Option<PathBuf>,
    /// The folders with libraries.
    pub path: Vec<PathBuf>,
    /// The workers to leave out.
    pub without: Vec<String>,
    /// The only nodes for which an `each` has lanes, or none for all.
    pub only: Vec<String>,
    /// The simulated cluster.
    pub sim: Option<String>,
    /// The faults of the simulated cluster, such as `F26@w2`.
    pub fault: Vec<String>,
    /// The outputs of commands on simulated nodes, as `LINE=TEXT`.
    pub answer: Vec<String>,
    /// The seed of the simulation.
    pub seed: Option<u64>,
    /// The names of the accepted findings.
    pub accept: Vec<String>,
    /// The reasons for `accept`: one for all findings, or one for each.
    pub why: Vec<String>,
    /// How ssh reaches the nodes, such as `ubuntu@InternalIP`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ssh: Option<String>,
    /// The hosts file.
    pub hosts: Option<PathBuf>,
    /// Whether kup uses only the hosts file and no kubeconfig.
    pub no_cluster: bool,
    /// Whether each approval gets a code.
    pub approval_codes: bool,
    /// The original arguments, if kup has chosen the playbook for a version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<UpgradeForm>,
}

impl RunOptions {
    /// Corrects `--sim FILE.kup` and `--sim VERSION`: the command line has the playbook or the version as the shape of `--sim`.
    pub fn corrected(mut self) -> RunOptions {
        // A shape file such as `v1.36.8-prod.toml` also reads as a version.
        let is_misplaced = |shape: &str| {
            shape.ends_with(".kup") || (WantedVersion::read(shape).is_ok() && !is_shape_file(shape))
        };
        if self.file.is_none() && self.sim.as_deref().is_some_and(is_misplaced) {
            self.file = self.sim.replace(DEFAULT_SHAPE.to_string()).map(PathBuf::from);
        }
        self
    }

    /// Returns the value that `--set` gives to a parameter.
    pub fn value(&self, name: &str) -> Option<&str> {
        self.set
            .iter()
            .filter_map(|pair| split_setting(pair))
            .find(|(own, _)| *own == name)
            .map(|(_, value)| value)
    }

    /// Gives a parameter another value.
    pub(crate) fn set_value(&mut self, name: &str, value: &str) {
        self.set.retain(|pair| !sets(pair, name));
        self.set.push(format!("{name}={value}"));
    }

    /// Returns these options with other parameter values.
    pub fn with_values(mut self, set: &ParamValues) -> RunOptions {
        for (name, value) in set {
            self.set_value(name, value);
        }
        self
    }

    /// Accepts another finding. A reason that was given for all earlier ones stays with them.
    pub fn add_accepted(&mut self, finding: &str, why: &str) {
        if let [shared] = &self.why[..] {
            self.why = vec![shared.clone(); self.accept.len()];
        }
        self.accept.push(finding.to_string());
        self.why.push(why.to_string());
        if self.why.iter().all(|other| other == why) {
            self.why.truncate(1);
        }
    }

    /// Returns `--accept` and `--why`, each after a space, and the other options.
    pub fn split_accepted(&self) -> (String, RunOptions) {
        let RunOptions { accept, why, .. } = self.clone();
        let others = RunOptions { accept: Vec::new(), why: Vec::new(), ..self.clone() };
        (RunOptions { accept, why, ..RunOptions::default() }.arguments(), others)
    }

    /// Returns the command that does something with the same playbook, cluster and options.
    pub fn command(&self, verb: &str, global: &GlobalOptions) -> String {
        global.complete(&self.words(verb))
    }

    /// Returns the same command without the options by which it reaches its cluster.
    pub fn words(&self, verb: &str) -> String {
        let set = self.set.iter().map(|pair| shown_setting(pair)).collect();
        RunOptions { set, ..self.clone() }.unmasked_words(verb)
    }

    /// Returns the same with the credentials, for a command that kup executes or compares.
    pub(crate) fn unmasked_words(&self, verb: &str) -> String {
        match &self.upgrade {
            Some(form) => form.words(if verb == "run" { "upgrade" } else { verb }, self),
            None => format!("kup {verb}{}", self.arguments()),
        }
    }

    /// Returns the same options for a command that names the playbook, also if kup has chosen it for a version.
    pub fn as_playbook(&self) -> RunOptions {
        RunOptions { upgrade: None, ..self.clone() }
    }

    /// Returns the same options for a command that is entered days later. Then `v1.37` can mean a newer patch.
    pub fn with_exact_version(mut self) -> RunOptions {
        if let Some(form) = &mut self.upgrade {
            form.version = form.target.clone();
        }
        self
    }

    /// Returns the options that choose the cluster of a new run, such as ` --sim 3+5@v1.33.4`. They begin with a space.
    pub fn cluster(&self) -> String {
        let RunOptions { sim, ssh, hosts, no_cluster, .. } = self.clone();
        RunOptions { sim, ssh, hosts, no_cluster, ..RunOptions::default() }.arguments()
    }

    /// Returns the playbook and the options, each after a space.
    pub(super) fn arguments(&self) -> String {
        // Without `..`, the compiler reports a new field that is missing here.
        let RunOptions {
            file,
            with,
            set,
            set_file,
            values,
            path,
            without,
            only,
            sim,
            fault,
            answer,
            seed,
            accept,
            why,
            ssh,
            hosts,
            no_cluster,
            approval_codes,
            upgrade: _,
        } = self.clone();
        let flag = |name: &str, is_set: bool| if is_set { format!(" {name}") } else { String::new() };
        [
            file.map_or(String::new(), |file| format!(" {}", shell_word(&file.to_string_lossy()))),
            option("--with", with),
            option("--set", set),
            option("--set-file", set_file),
            option("--values", values),
            option("--path", path),
            option("--without", without),
            option("--only", (!only.is_empty()).then(|| only.join(","))),
            option("--sim", sim),
            option("--fault", fault),
            option("--answer", answer),
            option("--seed", seed.filter(|seed| *seed != 0).map(|seed| seed.to_string())),
            option("--accept", accept),
            // The quotes show that the user's reason may have several words.
            option("--why", why).replace(" --why ...", " --why \"...\""),
            option("--ssh", ssh),
            option("--hosts", hosts),
            flag("--no-cluster", no_cluster),
            flag("--approval-codes", approval_codes),
        ]
        .concat()
    }

    /// Changes the paths in all options.
    pub(crate) fn with_paths(self, change: impl Fn(PathBuf) -> PathBuf) -> RunOptions {
        let in_pair = |pair: String| match split_setting(&pair) {
            Some((name, path)) => format!("{name}={}", change(path.into()).display()),
            None => pair,
        };
        let of_file =
            |extension: PathBuf| if is_extension_file(&extension) { change(extension) } else { extension };
        RunOptions {
            file: self.file.map(&change),
            with: self.with.into_iter().map(of_file).collect(),
            values: self.values.map(&change),
            set_file: self.set_file.into_iter().map(in_pair).collect(),
            hosts: self.hosts.map(&change),
            path: self.path.into_iter().map(&change).collect(),
            sim: self.sim.map(|shape| with_path(&shape, &change)),
            ..self
        }
    }
}

/// Splits the `NAME=VALUE` of `--set` or `--set-file`.
pub fn split_setting(pair: &str) -> Option<(&str, &str)> {
    pair.split_once('=').map(|(name, value)| (name.trim(), value))
}

/// Returns the environment variable that sets a parameter. Its name cannot contain a dash.
pub(crate) fn variable(name: &str) -> String {
    format!("KUP_PARAM_{}", name.replace('-', "_"))
}

/// Returns a pair of `--set` for a printed command. If it contains a credential, its value is `$KUP_PARAM_name`.
pub(crate) fn shown_setting(pair: &str) -> String {
    let Some((name, value)) = split_setting(pair) else { return pair.to_string() };
    let is_masked = |text: &str| credentials::mask(text) != text;
    let is_named = !credentials::in_value(name, &Value::Text(value.to_string())).is_empty();
    if is_named || is_masked(value) || is_masked(&option("--set", [pair])) {
        return format!("{name}=${}", variable(name));
    }
    pair.to_string()
}

/// Reads a pair of `--set` from the command line. kup expands `$KUP_PARAM_name` itself, because a shell would turn an unset
/// variable into an empty password.
pub fn read_setting(pair: &str) -> Result<String, String> {
    let Some((name, value)) = split_setting(pair) else { return Ok(pair.to_string()) };
    let variable = variable(name);
    if value.strip_prefix('$') != Some(&variable) {
        credentials::learn_text(name, value);
        return Ok(pair.to_string());
    }

    let value = std::env::var(&variable).or_else(|_| std::env::var(variable.to_ascii_uppercase()));
    let value = value.map_err(|_| format!("${variable} is not set; export it with the value of `{name}`"))?;
    credentials::learn_text(name, &value);
    Ok(format!("{name}={value}"))
}

/// Returns whether such a pair is for a parameter.
pub fn sets(pair: &str, name: &str) -> bool {
    split_setting(pair).is_some_and(|(own, _)| own == name)
}

/// Returns whether `--with` names a file, and not a shipped extension or one of a library.
pub fn is_extension_file(extension: &Path) -> bool {
    extension.extension().is_some_and(|ending| ending == "kup")
}

/// Returns whether two values of `--with` name the same extension.
pub fn is_same_extension(one: &Path, other: &Path) -> bool {
    one == other || one.canonicalize().is_ok_and(|file| other.canonicalize().is_ok_and(|same| same == file))
}

/// Writes an option once for each of its values, each time after a space.
fn option(name: &str, values: impl IntoIterator<Item = impl AsRef<OsStr>>) -> String {
    values
        .into_iter()
        .map(|value| format!(" {name} {}", shell_word(&value.as_ref().to_string_lossy())))
        .collect()
}
