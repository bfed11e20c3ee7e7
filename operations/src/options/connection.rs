//! The connection to a cluster and its nodes, as a values file or a fleet file describes it.

use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::files::paths::path_from;

/// The keys of a values file that are not parameters.
pub(crate) const KEYS: [&str; 8] =
    ["kubeconfig", "context", "ssh", "ssh_config", "hosts", "journal", WITH, ACCEPT];

/// The key with the extensions.
pub(crate) const WITH: &str = "with";

/// The key with the accepted findings.
pub(crate) const ACCEPT: &str = "accept";

/// How kup reaches a cluster. Each field has the name of its option.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct AccessFlags {
    /// The kubeconfig.
    pub kubeconfig: Option<PathBuf>,
    /// The kubeconfig context.
    pub context: Option<String>,
    /// The SSH destination, such as `ubuntu@InternalIP`.
    pub ssh: Option<String>,
    /// The SSH config file.
    pub ssh_config: Option<PathBuf>,
    /// The hosts file.
    pub hosts: Option<PathBuf>,
    /// The namespace for the journals of runs with a key.
    pub journal: Option<String>,
    /// The extensions in a values file. A fleet file has its own key for them.
    #[serde(skip)]
    pub with: Vec<PathBuf>,
}

impl AccessFlags {
    /// Resolves the paths against the directory of the file that contains them.
    pub(crate) fn resolved(self, folder: &Path) -> AccessFlags {
        let resolve = |path: Option<PathBuf>| path.map(|path| path_from(folder, &path));
        AccessFlags {
            kubeconfig: resolve(self.kubeconfig),
            ssh_config: resolve(self.ssh_config),
            hosts: resolve(self.hosts),
            ..self
        }
    }
}
