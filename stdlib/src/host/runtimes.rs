//! The table of container runtimes. Other code knows their units, sockets, folders and releases only from here.

use dsl::value::Minor;
use engine::inventory::Node;
use jiff::civil::Date;
use serde::Deserialize;
use serde_json::Value as Json;

use crate::dated_table::{DatedTable, table};
use crate::host::facts::{self, FactQuery, HostFacts};

#[derive(Deserialize)]
pub(crate) struct RuntimeTable {
    pub(crate) known_until: Date,
    pub(crate) newest: Minor,
    pub(crate) runtime: Vec<Runtime>,
    pub(crate) archive: Vec<Archive>,
    pub(crate) step: Vec<RuntimeHop>,
    pub(crate) need: Vec<Need>,
    pub(crate) broken_setting: Vec<BrokenSetting>,
    pub(crate) removed: Vec<RemovedFeatures>,
}

pub(crate) static TABLE: DatedTable<RuntimeTable> = table!("runtimes.toml");

/// The name of the runtime whose configuration kup can judge.
pub(crate) const CONTAINERD: &str = "containerd";

/// A container runtime.
#[derive(Deserialize)]
pub(crate) struct Runtime {
    /// The name that a node reports.
    pub(crate) name: String,
    pub(crate) units: Vec<String>,
    /// The packages that can contain it.
    pub(crate) packages: Vec<String>,
    /// Its usual socket.
    pub(crate) socket: String,
    /// A word in the path of each of its sockets.
    pub(crate) socket_word: String,
    /// Its configuration file, or the folder with such files; empty if kup reads none.
    #[serde(default)]
    pub(crate) configuration: String,
    images: Images,
    /// Whether `ctr` sees its containers and images.
    #[serde(default)]
    pub(crate) has_ctr: bool,
    /// `None` if kup cannot upgrade it.
    pub(crate) upgrade: Option<UpgradeRule>,
}

/// Where a runtime stores its images: a key in a TOML file, or else the default.
#[derive(Deserialize)]
struct Images {
    file: Option<String>,
    #[serde(default)]
    key: Vec<String>,
    default: String,
}

/// How the releases of a runtime follow each other.
#[derive(Clone, Copy, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum UpgradeRule {
    /// The table has the supported steps.
    BySteps,
    /// It has the minor version of Kubernetes, and a package repository for each one.
    WithKubernetes,
}

/// The archive with the release of a program.
#[derive(Deserialize)]
pub(crate) struct Archive {
    pub(crate) program: String,
    pub(crate) address: String,
    pub(crate) hash_ending: String,
}

/// A minor version of a runtime, and those from which a node may come.
#[derive(Deserialize)]
pub(crate) struct RuntimeHop {
    pub(crate) runtime: String,
    pub(crate) to: String,
    pub(crate) from: Vec<String>,
    pub(crate) sandbox: String,
}

/// What Kubernetes needs from a minor version on.
#[derive(Deserialize)]
pub(crate) struct Need {
    pub(crate) runtime: String,
    /// The row only applies to older releases. Without it, the row applies to all.
    pub(crate) below: Option<String>,
    /// The row only applies to nodes with an older kubelet.
    pub(crate) kubelet_below: Option<Minor>,
    pub(crate) from: Minor,
    pub(crate) weight: AgeSeverity,
    pub(crate) what: String,
}

/// How much it matters that a runtime is too old. The most serious one comes first.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "lowercase")]
pub(crate) enum AgeSeverity {
    Refuse,
    Warning,
    Note,
}

/// A setting with which some releases of containerd run no pods.
#[derive(Deserialize)]
pub(crate) struct BrokenSetting {
    pub(crate) from: String,
    pub(crate) below: Option<String>,
    pub(crate) key: Vec<String>,
    #[serde(default)]
    pub(crate) values: Vec<String>,
    pub(crate) beside: Option<Vec<String>>,
    pub(crate) what: String,
    pub(crate) hint: String,
}

/// The deprecated features that containerd lacks from a release on.
#[derive(Deserialize)]
pub(crate) struct RemovedFeatures {
    pub(crate) from: String,
    pub(crate) ids: Vec<String>,
}

/// Returns the name and the release in what a node reports: `containerd://1.7.27`.
pub(crate) fn reported(text: &str) -> (&str, &str) {
    text.split_once("://").unwrap_or((text, ""))
}

/// Returns whether a package contains a runtime.
pub(crate) fn is_package(name: &str) -> bool {
    TABLE.runtime.iter().any(|runtime| runtime.packages.iter().any(|package| package == name))
}

/// Returns the units of the runtime of a node.
pub(crate) fn units(node: &Node) -> Vec<&'static str> {
    let Some(runtime) = Runtime::of(node) else { return Vec::new() };
    runtime.units.iter().map(String::as_str).collect()
}

impl Runtime {
    /// Returns the runtime of a node, if the table has it.
    pub(crate) fn of(node: &Node) -> Option<&'static Runtime> {
        Runtime::named(reported(&node.runtime).0)
    }

    pub(crate) fn named(name: &str) -> Option<&'static Runtime> {
        TABLE.runtime.iter().find(|runtime| runtime.name == name)
    }

    /// Returns its main unit. Its program has the same name.
    pub(crate) fn unit(&self) -> &str {
        self.units.first().unwrap_or(&self.name)
    }

    /// Returns the command that [`Runtime::images`] needs.
    pub(crate) fn images_query(&self) -> Option<FactQuery> {
        self.images.file.as_deref().map(facts::file)
    }

    /// Returns the folder of the images on a node.
    pub(crate) fn images(&self, facts: &HostFacts) -> String {
        let text = self.images.file.as_deref().map_or("", |file| facts.of(file));
        let file: Json = toml::from_str(text).unwrap_or_default();

        let path = self.images.key.iter().fold(&file, |value, key| &value[key]).as_str();
        path.filter(|path| !path.is_empty()).unwrap_or(self.usual_images()).to_string()
    }

    /// Returns the folder of the images, unless a setting names another one.
    pub(crate) fn usual_images(&self) -> &str {
        &self.images.default
    }
}

/// Returns the usual path of containerd's configuration.
pub(crate) fn containerd_file() -> &'static str {
    Runtime::named(CONTAINERD).map_or("", |runtime| &runtime.configuration)
}
