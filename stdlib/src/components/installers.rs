//! The tools that set up clusters with kubeadm (`installers.toml`), and how kup recognizes them.

use std::collections::BTreeMap;

use dsl::value::Version;
use engine::inventory::{Inventory, Node};
use jiff::civil::Date;
use serde::Deserialize;

use crate::dated_table::{DatedTable, table};

#[derive(Deserialize)]
pub(crate) struct InstallerTable {
    known_until: Date,
    installer: Vec<Installer>,
}

/// A tool that sets up clusters with kubeadm.
#[derive(Deserialize)]
pub(crate) struct Installer {
    pub(crate) name: String,
    kubelet_settings: String,
    certificates: String,
    pub(crate) configuration: String,
    /// The phases of kubeadm whose work the tool does itself.
    pub(crate) own_phases: Vec<String>,
    pub(crate) variable: String,
    pub(crate) place: String,
    pub(crate) risk: String,
    pub(crate) followers: Vec<String>,
    releases: BTreeMap<String, Vec<Version>>,
}

pub(crate) static TABLE: DatedTable<InstallerTable> = table!("installers.toml");

impl Installer {
    /// Returns the tool that has written the unit of a kubelet, from the output of `systemctl show`.
    pub(crate) fn of_unit(shown: &str) -> Option<&'static Installer> {
        TABLE.installer.iter().find(|installer| shown.contains(&installer.kubelet_settings))
    }

    /// Returns the tool that keeps certificates in this folder.
    pub(crate) fn of_certificates(folder: &str) -> Option<&'static Installer> {
        TABLE.installer.iter().find(|installer| installer.certificates == folder)
    }

    /// Returns the tool that has set up a cluster.
    pub(crate) fn of(cluster: &Inventory) -> Option<&'static Installer> {
        let name = cluster.nodes.values().find_map(|node| node.installer.as_ref())?;
        TABLE.installer.iter().find(|installer| installer.name == *name)
    }

    /// Returns which releases of the tool know a version.
    pub(crate) fn support(&self, to: &Version) -> String {
        let knows = |newest: &Version| newest.minor() == to.minor() && newest >= to;
        let releases = self.releases.iter().filter(|(_, newest)| newest.iter().any(knows));
        let known = match releases.map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ") {
            none if none.is_empty() => format!("No release as of {} supports it", TABLE.known_until),
            some => format!("These releases support it: {some}"),
        };
        let other = "A newer release also changes containerd and the CNI plugin";
        format!("{} only runs if its release supports {to}. {known}. {other}", self.name)
    }
}

/// Returns whether the playbooks for kubeadm can change the cluster.
pub(crate) fn is_kubeadm(cluster: &Inventory) -> bool {
    cluster.nodes.values().any(Node::has_server_of_kubeadm)
}
