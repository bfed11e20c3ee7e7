//! Simulates that kup is killed after a certain number of changes. The last change is made, but kup does not get
//! the response.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use http::{Method, Request};
use kube::client::Body;
use runtime::port::{Command, Encryption, OnceOutput, Output, Ports, Shell, ShellError, Shells};
use tokio::sync::Notify;

/// The number of changes after which kup is killed. It is unlimited by default.
#[derive(Clone, Default)]
pub(crate) struct ChangeLimit(Arc<Inner>);

#[derive(Default)]
struct Inner {
    changes: AtomicUsize,
    /// The number of the last change. 0 means no limit.
    last: AtomicUsize,
    reached: Notify,
}

impl ChangeLimit {
    /// Sets the number of changes.
    pub(crate) fn stop_after(&self, last: usize) {
        assert!(last == 0 || last > self.changes(), "change {last} is over, so the run would hang");
        self.0.last.store(last, Ordering::Relaxed);
    }

    /// Removes the limit.
    pub(crate) fn clear(&self) {
        self.stop_after(0);
    }

    /// Returns ports with this limit. The lease does not count as a change, because it is renewed during
    /// the whole run.
    pub(crate) fn ports(&self, ports: &Ports) -> Ports {
        Ports {
            kube: ports.kube.clone().map(|client| self.client(client)),
            server: ports.server.clone(),
            context: ports.context.clone(),
            shells: Arc::new(LimitedShells(ports.shells.clone(), self.clone())),
            clock: ports.clock.clone(),
            http: ports.http.clone(),
            http_mock: ports.http_mock.clone(),
            recent_passes: Arc::default(),
        }
    }

    /// Returns the number of changes so far.
    pub(crate) fn changes(&self) -> usize {
        self.0.changes.load(Ordering::Relaxed)
    }

    /// Waits until the limit is reached.
    pub(crate) async fn reached(&self) {
        self.0.reached.notified().await;
    }

    /// Performs an operation, and counts it if it is a change. After the last change, this operation and all
    /// later ones never return.
    async fn perform<T>(&self, is_change: bool, operation: impl Future<Output = T>) -> T {
        self.wait_if_reached().await;
        let answer = operation.await;
        if is_change
            && self.0.changes.fetch_add(1, Ordering::Relaxed) + 1 == self.0.last.load(Ordering::Relaxed)
        {
            self.0.reached.notify_one();
        }
        self.wait_if_reached().await;
        answer
    }

    async fn wait_if_reached(&self) {
        let last = self.0.last.load(Ordering::Relaxed);
        if last > 0 && self.changes() >= last {
            std::future::pending::<()>().await;
        }
    }

    fn client(&self, client: kube::Client) -> kube::Client {
        let namespace = client.default_namespace().to_string();
        let limit = self.clone();
        let counted = tower::service_fn(move |request: Request<Body>| {
            let client = client.clone();
            let limit = limit.clone();
            async move {
                let looks = matches!(*request.method(), Method::GET | Method::HEAD);
                let is_dry = request.uri().query().is_some_and(|query| query.contains("dryRun=All"));
                let is_review = request.uri().path().ends_with("reviews");
                let is_change = !looks && !is_dry && !is_review && !request.uri().path().contains("/leases");
                limit.perform(is_change, client.send(request)).await
            }
        });
        kube::Client::new(counted, namespace)
    }
}

struct LimitedShells(Arc<dyn Shells>, ChangeLimit);

impl Shells for LimitedShells {
    fn on(&self, ssh: &str) -> Arc<dyn Shell> {
        Arc::new(LimitedShell(self.0.on(ssh), self.1.clone()))
    }

    fn here(&self) -> Arc<dyn Shell> {
        Arc::new(LimitedShell(self.0.here(), self.1.clone()))
    }
}

struct LimitedShell(Arc<dyn Shell>, ChangeLimit);

#[async_trait]
impl Shell for LimitedShell {
    async fn run(&self, command: &Command) -> Result<Output, ShellError> {
        self.1.perform(command.changes, self.0.run(command)).await
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        self.1.perform(false, self.0.read(path)).await
    }

    async fn write(&self, path: &str, content: &[u8], mode: u32) -> Result<(), ShellError> {
        self.1.perform(true, self.0.write(path, content, mode)).await
    }

    async fn fetch(
        &self,
        path: &str,
        into: &Path,
        encryption: Option<&dyn Encryption>,
    ) -> Result<u64, ShellError> {
        self.1.perform(true, self.0.fetch(path, into, encryption)).await
    }

    async fn once(&self, command: &Command, marker: &str) -> Result<OnceOutput, ShellError> {
        self.1.perform(true, self.0.once(command, marker)).await
    }
}
