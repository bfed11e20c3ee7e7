//! Identifies the cluster that `--kubeconfig` and `--context` select. Its identity is the UID of `kube-system`: contexts get
//! renamed, kubeadm gives them all the same name, and tunnels give several clusters the same address.

use std::time::Duration;

use runtime::address::Address;
use runtime::failed_read::OrLog;
use runtime::journal::{JournalHeader, RunDir};
use runtime::port::Ports;
use runtime::real::{self, ConnectOptions, SshOptions};
use stdlib::inventory;

use crate::Context;
use crate::options::stored::{StoredOptions, has_other_authority};
use crate::record::run_record::{RunRecord, SIMULATED};

/// How long the API may delay a command such as `kup pause`.
pub(super) const PATIENCE: Duration = Duration::from_secs(4);

/// Returns the cluster's UID, even if its API is down.
pub(super) fn identify(cx: &Context) -> Option<String> {
    from_api(cx, PATIENCE).or_else(|| from_runs(cx))
}

/// Returns the cluster's UID, if its API responds in time.
pub(crate) fn from_api(cx: &Context, patience: Duration) -> Option<String> {
    let read = async |ports| Ok(inventory::cluster_id(&ports).await);
    ask(&cx.global.connection(), patience, read).or_log()?
}

/// Sends requests to a cluster, and fails if it does not respond in time.
pub(crate) fn ask<T>(
    connection: &ConnectOptions,
    patience: Duration,
    requests: impl AsyncFnOnce(Ports) -> Result<T, String>,
) -> Result<T, String> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(|e| e.to_string())?;
    let asked = async {
        let cluster = real::connect(connection).await.map_err(|error| error.hinted().message)?;
        requests(real::ports(Some(cluster), SshOptions::default())).await
    };
    let answer = runtime.block_on(async { tokio::time::timeout(patience, asked).await });
    // A credential plugin can still be running.
    runtime.shutdown_background();
    answer.map_err(|_| "the API server is not responding".to_string())?
}

/// Returns the UID that earlier runs found at the same address and with the same CA, unless they disagree.
pub(crate) fn from_runs(cx: &Context) -> Option<String> {
    let mut runs = real_runs(cx);
    runs.retain(|(_, header)| !header.cluster.is_empty());

    let Ok(endpoint) = real::endpoint_of(&cx.global.connection()) else {
        // The kubeconfig is gone, or the context is in a file that only the run remembers.
        runs.retain(|(folder, header)| has_given_options(cx, folder, header));
        return only_cluster(&runs);
    };

    let server = Address(&endpoint.server).without_login();
    runs.retain(|(folder, header)| header.server == server && !has_other_authority(folder, &endpoint));
    if only_cluster(&runs).is_none() {
        runs.retain(|(folder, header)| {
            header.cluster_name == endpoint.context && has_given_options(cx, folder, header)
        });
    }
    only_cluster(&runs)
}

/// Returns whether a run has restored etcd at the selected address, with the same CA. The snapshot may have brought another UID.
pub(crate) fn is_restored_by(cx: &Context, saved: &RunRecord) -> bool {
    let connection = cx.global.connection();
    saved.has_restored()
        && saved.cluster().is_selected_by(&connection)
        && real::endpoint_of(&connection).is_ok_and(|endpoint| !has_other_authority(&saved.folder, &endpoint))
}

fn only_cluster(runs: &[(RunDir, JournalHeader)]) -> Option<String> {
    let (_, first) = runs.first()?;
    runs.iter().all(|(_, header)| header.cluster == first.cluster).then(|| first.cluster.clone())
}

/// Returns whether a run has used the command's `--kubeconfig` and `--context`, as far as the command has them.
pub(super) fn has_given_options(cx: &Context, folder: &RunDir, header: &JournalHeader) -> bool {
    let given = &cx.global;
    let stored = StoredOptions::read(folder).unwrap_or_default().global;
    let has_file =
        given.kubeconfig.is_none() || stored.kubeconfig == StoredOptions::new(given).global.kubeconfig;
    let context = stored.context.as_ref().unwrap_or(&header.cluster_name);
    has_file && given.context.as_ref().is_none_or(|name| name == context)
}

/// Returns the real runs with a readable header, oldest first.
pub(crate) fn real_runs(cx: &Context) -> Vec<(RunDir, JournalHeader)> {
    let Ok(store) = cx.store() else { return Vec::new() };
    let mut runs = Vec::new();
    for run in store.begun().unwrap_or_default() {
        if let Some(folder) = store.get(&run)
            && let Ok(header) = folder.header()
            && header.host != SIMULATED
        {
            runs.push((folder, header));
        }
    }
    runs
}
