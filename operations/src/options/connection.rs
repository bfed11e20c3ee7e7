//! The connection to a cluster and its nodes, as a values file or a fleet file describes it.

use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::files::paths::path_from;
use crate::shell_word;

/// The keys of a values file that are not parameters.
pub(crate) const KEYS: [&str; 9] =
    ["kubeconfig", "context", "ssh", "ssh_config", "hosts", "journal", HOST, WITH, ACCEPT];

/// The key with the tables of a hosts file.
pub(crate) const HOST: &str = "host";

/// The key with the extensions.
pub(crate) const WITH: &str = "with";

/// The key with the accepted findings.
pub(crate) const ACCEPT: &str = "accept";

/// How kup reaches a cluster. Each field has the name of its option.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct ConnectionOptions {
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

/// A values file with the options for which it stands, so that a printed command need not repeat them.
#[derive(Clone, Debug)]
pub struct NamedOptions {
    file: String,
    /// Each option with its value, after a space.
    options: Vec<String>,
}

impl NamedOptions {
    /// Returns a command with the file instead of its options. With `may_add`, also one that does not name the file yet.
    pub(super) fn shorten(&self, command: &str, may_add: bool) -> String {
        let named = format!(" --values {} ", self.file);
        let mut text = format!("{command} ");
        let has_file = text.contains(&named);
        if !has_file && (!may_add || text.contains(" --values ")) {
            return command.to_string();
        }

        for option in &self.options {
            text = text.replace(&format!("{option} "), " ");
        }
        text.pop();
        if has_file || text == command { text } else { text + named.trim_end() }
    }
}

impl ConnectionOptions {
    /// Returns the options for which the file with these keys stands. A pipe cannot be named again.
    pub fn named(&self, file: &Path) -> Option<NamedOptions> {
        let text = |path: &PathBuf| path.to_string_lossy().into_owned();
        let connection = [
            ("--kubeconfig", self.kubeconfig.as_ref().map(text)),
            ("--context", self.context.clone()),
            ("--ssh", self.ssh.clone()),
            ("--ssh-config", self.ssh_config.as_ref().map(text)),
            ("--hosts", self.hosts.as_ref().map(text)),
        ];
        let all = connection.into_iter().chain(self.with.iter().map(|path| ("--with", Some(text(path)))));
        let options =
            all.filter_map(|(name, value)| Some(format!(" {name} {}", shell_word(&value?)))).collect();
        file.is_file().then(|| NamedOptions { file: shell_word(&file.to_string_lossy()), options })
    }

    /// Resolves the paths against the directory of the file that contains them.
    pub(crate) fn resolved(self, folder: &Path) -> ConnectionOptions {
        let resolve = |path: Option<PathBuf>| path.map(|path| path_from(folder, &path));
        ConnectionOptions {
            kubeconfig: resolve(self.kubeconfig),
            ssh_config: resolve(self.ssh_config),
            hosts: resolve(self.hosts),
            ..self
        }
    }
}
