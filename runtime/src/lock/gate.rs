//! Ports that start a change only while the process has the lock. The API and the local machine cannot check a fencing token, so
//! the sender must. Without the lock, a change waits forever instead of failing, so that no failure handler runs.

use std::future::pending;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use http::Request;
use kube::client::Body;
use tower::BoxError;

use super::keeper::LockKeeper;
use crate::port::{Command, Encryption, OnceOutput, Output, Ports, Shell, ShellError, Shells};
use crate::readonly::only_reads;

/// Puts a keeper's gate before some ports.
pub(super) fn around(ports: Ports, keeper: &Arc<LockKeeper>) -> Ports {
    let shells = Arc::new(GatedShells { inner: ports.shells, keeper: keeper.clone() });
    Ports { kube: ports.kube.map(|client| gated_client(client, keeper.clone())), shells, ..ports }
}

fn gated_client(client: kube::Client, keeper: Arc<LockKeeper>) -> kube::Client {
    let namespace = client.default_namespace().to_string();
    let service = tower::service_fn(move |request: Request<Body>| {
        let (client, keeper) = (client.clone(), keeper.clone());
        async move {
            if !only_reads(request.method(), request.uri()) && !keeper.admit().await {
                return Err(BoxError::from("it did not confirm the cluster lock"));
            }
            client.send(request).await.map_err(BoxError::from)
        }
    });
    kube::Client::new(service, namespace)
}

struct GatedShells {
    inner: Arc<dyn Shells>,
    keeper: Arc<LockKeeper>,
}

impl Shells for GatedShells {
    fn on(&self, ssh: &str) -> Arc<dyn Shell> {
        Arc::new(GatedShell {
            inner: self.inner.on(ssh),
            ssh: Some(ssh.to_string()),
            keeper: self.keeper.clone(),
        })
    }

    fn here(&self) -> Arc<dyn Shell> {
        Arc::new(GatedShell { inner: self.inner.here(), ssh: None, keeper: self.keeper.clone() })
    }

    fn refuse_earlier(&self, file: &str, mark: &str) {
        self.inner.refuse_earlier(file, mark);
    }
}

struct GatedShell {
    inner: Arc<dyn Shell>,
    /// `None` for the local machine.
    ssh: Option<String>,
    keeper: Arc<LockKeeper>,
}

impl GatedShell {
    async fn change<T>(
        &self,
        is_root: bool,
        work: impl Future<Output = Result<T, ShellError>>,
    ) -> Result<T, ShellError> {
        if is_root && self.ssh.is_some() {
            self.keeper.admit_to_node().await;
        } else {
            self.keeper.admit().await;
        }
        let result = work.await;
        if matches!(result, Err(ShellError::Refused(_)))
            && !self.keeper.check_nodes(self.ssh.as_slice()).await
        {
            return pending().await;
        }
        result
    }
}

#[async_trait]
impl Shell for GatedShell {
    async fn run(&self, command: &Command) -> Result<Output, ShellError> {
        if command.changes {
            self.change(command.root, self.inner.run(command)).await
        } else {
            self.inner.run(command).await
        }
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        self.inner.read(path).await
    }

    async fn write(&self, path: &str, content: &[u8], mode: u32) -> Result<(), ShellError> {
        self.change(true, self.inner.write(path, content, mode)).await
    }

    async fn upload(&self, from: &Path, path: &str, mode: u32) -> Result<(), ShellError> {
        self.change(true, self.inner.upload(from, path, mode)).await
    }

    async fn fetch(
        &self,
        path: &str,
        into: &Path,
        encryption: Option<&dyn Encryption>,
    ) -> Result<u64, ShellError> {
        self.inner.fetch(path, into, encryption).await
    }

    async fn once(&self, command: &Command, marker: &str) -> Result<OnceOutput, ShellError> {
        self.change(command.root, self.inner.once(command, marker)).await
    }
}
