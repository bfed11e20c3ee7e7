//! The real implementation of the ports: a cluster from a kubeconfig, nodes through the user's own ssh, the
//! local host, and its clock.

mod clock;
mod cluster;
mod http_client;
mod local;
mod secret_sources;
mod ssh;

use std::error::Error;
use std::sync::Arc;

pub use clock::SystemClock;
pub use cluster::{
    ClusterClient, ClusterEndpoint, ConnectError, ConnectOptions, ToolAccess, connect, connect_inside,
    endpoint_of, for_run,
};
pub use local::LocalHost;
pub use secret_sources::LocalSecrets;
pub use ssh::{SshOptions, SshShells, SudoPasswords};

use crate::cluster_clock;
use crate::port::{HttpClient, Ports};

/// Creates the real ports.
pub fn ports(cluster: Option<ClusterClient>, ssh: SshOptions) -> Ports {
    let context = cluster.as_ref().and_then(ClusterClient::context).unwrap_or_default().to_string();
    let (kube, server) = cluster.map(|cluster| (cluster.client, cluster.server)).unzip();
    cluster_clock::follow(Ports {
        kube,
        server: server.unwrap_or_default(),
        context,
        shells: Arc::new(SshShells::new(ssh)),
        clock: Arc::new(SystemClock::default()),
        http: Some(http_client()),
        http_mock: None,
        recent_passes: Arc::default(),
    })
}

/// Returns a client for HTTP requests. A simulated run has none for its scripts, but its monitoring is real.
pub fn http_client() -> Arc<dyn HttpClient> {
    Arc::new(http_client::SystemHttpClient)
}

/// Returns an error and all its causes.
fn chain(error: &dyn Error) -> impl Iterator<Item = &dyn Error> {
    std::iter::successors(Some(error), |&error| error.source())
}

/// Returns the message of an error together with those of its causes.
fn with_causes(error: &dyn Error) -> String {
    let mut text = error.to_string();
    for more in chain(error).skip(1).map(ToString::to_string) {
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
    }
    text
}
