//! The values file of a fleet's cluster. A cluster's values override the fleet's defaults.

use std::path::{Path, PathBuf};

use dsl::program::{Program, TARGET, WINDOW};
use dsl::written::WantedVersion;

use super::{Fleet, FleetCluster, extensions};
use crate::files::paths::path_from;
use crate::fleet::target::WindowText;
use crate::options::connection::ConnectionOptions;
use crate::options::{GlobalOptions, RunOptions};
use crate::plan::accept::{self, Acceptance};
use crate::plan::{params, values_connection};
use crate::playbook::compile;
use crate::{Error, Result};

/// The part of a cluster's own files that the fleet needs. Its run reads them again.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterValues {
    /// The values file, as the fleet file names it.
    pub(crate) file: Option<PathBuf>,
    /// Its connection and its extensions.
    pub(super) connection: ConnectionOptions,
    /// Its accepted findings.
    pub(crate) accepted: Vec<Acceptance>,
    /// The settings to which it or one of the cluster's extensions gives a value.
    pub(super) names: Vec<String>,
}

impl Fleet {
    /// Reads the values file and the extensions of each cluster.
    pub(super) fn with_cluster_values(mut self) -> Result<Fleet> {
        let has_own_files =
            |cluster: &FleetCluster| cluster.values.file.is_some() || !cluster.with.is_empty();
        if !self.clusters().any(has_own_files) {
            return Ok(self);
        }

        // The plan reports a playbook with mistakes.
        let shared = self.compile().ok().and_then(|checked| checked.program).unwrap_or_default();
        let mut waves = std::mem::take(&mut self.waves);
        for cluster in waves.iter_mut().flat_map(|wave| &mut wave.clusters) {
            if let Some(file) = cluster.values.file.clone() {
                self.read_values(&path_from(&self.folder, &file), &shared, cluster)?;
            }
            let set_by_extensions = self.set_by_extensions(&shared, cluster);
            cluster.values.names.extend(set_by_extensions);
        }
        Ok(Fleet { waves, ..self })
    }

    fn read_values(&self, file: &Path, shared: &Program, cluster: &mut FleetCluster) -> Result<()> {
        let table = params::values_table(file)?;
        let text_of = |key: &str| table.get(key).and_then(toml::Value::as_str);
        let wrong = |why: String| Error::usage(format!("`{}`: {why}", file.display()));

        // The fleet chooses one version for all clusters, so it cannot obey another one.
        if let Some((fleet, own)) = self.target.as_ref().zip(text_of(TARGET)) {
            let agrees =
                |own: WantedVersion| own == fleet.wanted || own == WantedVersion::Minor(fleet.wanted.minor());
            if !WantedVersion::read(own).is_ok_and(agrees) {
                return Err(wrong(format!("`target` is {own}, but the fleet has another one"))
                    .hint("remove `target` from this file, or the cluster from its wave"));
            }
        }
        if let Some(window) = text_of(WINDOW).filter(|_| self.target.is_some()) {
            let window = Some(window.to_string()).filter(|window| window != "none");
            cluster.window = window.map(WindowText::try_from).transpose().map_err(wrong)?;
        }

        let params = || Some(shared.params.iter().map(|param| param.name.clone()).collect());
        let is_simulated = cluster.access.sim.is_some();
        let (connection, _) =
            values_connection::read_for(file, &GlobalOptions::default(), is_simulated, params)?;
        cluster.values.connection = if is_simulated {
            ConnectionOptions { with: connection.with, ..ConnectionOptions::default() }
        } else {
            connection
        };
        cluster.values.accepted = accept::tables(file)?;
        cluster.values.names = table.keys().cloned().collect();
        Ok(())
    }

    /// Returns the settings of the fleet that a cluster's own extensions set.
    fn set_by_extensions(&self, shared: &Program, cluster: &FleetCluster) -> Vec<String> {
        if self.set.is_empty() || (cluster.with.is_empty() && cluster.values.connection.with.is_empty()) {
            return Vec::new();
        }
        let RunOptions { file, path, mut with, .. } = self.shared_args(&self.folder);
        with.extend(
            cluster.values.connection.with.iter().cloned().chain(extensions(&cluster.with, &self.folder)),
        );
        let own =
            compile::read(&file.unwrap_or_default(), &path, &with).ok().and_then(|checked| checked.program);

        let mut params = own.unwrap_or_default().params;
        params.retain(|own| {
            own.set_at.is_some()
                && !shared.params.iter().any(|other| other.name == own.name && other.set_at == own.set_at)
        });
        params.into_iter().map(|param| param.name).collect()
    }
}
