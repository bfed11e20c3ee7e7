//! Lets reads fail: an API request gets a 503, and a read-only node command loses its connection.

use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use http::{Method, Request, Response};
use kube::client::Body;
use runtime::port::{Command, Encryption, OnceOutput, Output, Ports, Shell, ShellError, Shells};
use serde_json::json;

/// Receives the description of each read, and returns whether it fails.
type Fails = Arc<dyn Fn(String) -> bool + Send + Sync>;

/// Returns ports whose reads can fail.
pub(crate) fn failing_reads(ports: &Ports, fails: impl Fn(String) -> bool + Send + Sync + 'static) -> Ports {
    let fails: Fails = Arc::new(fails);
    let kube = ports.kube.clone().map(|inner| client(inner, fails.clone()));
    Ports { kube, shells: Arc::new(FailingShells(ports.shells.clone(), fails)), ..ports.clone() }
}

fn client(inner: kube::Client, fails: Fails) -> kube::Client {
    let service = tower::service_fn(move |request: Request<Body>| {
        let inner = inner.clone();
        let is_failed = request.method() == Method::GET && fails(describe(request.uri()));
        async move {
            if !is_failed {
                return inner.send(request).await;
            }
            let status =
                json!({ "kind": "Status", "status": "Failure", "code": 503, "message": "shutting down" });
            Ok(Response::builder().status(503).body(Body::from(status.to_string().into_bytes())).unwrap())
        }
    });
    kube::Client::new(service, "default")
}

/// Describes a request without its resource version, which changes all the time.
fn describe(uri: &http::Uri) -> String {
    let query = uri.query().unwrap_or_default().split('&');
    let query: Vec<&str> = query
        .map(|part| if part.starts_with("resourceVersion=") { "resourceVersion" } else { part })
        .collect();
    format!("GET {}?{}", uri.path(), query.join("&"))
}

struct FailingShells(Arc<dyn Shells>, Fails);

impl Shells for FailingShells {
    fn on(&self, ssh: &str) -> Arc<dyn Shell> {
        Arc::new(FailingShell { inner: self.0.on(ssh), host: ssh.to_string(), fails: self.1.clone() })
    }

    fn here(&self) -> Arc<dyn Shell> {
        self.0.here()
    }
}

struct FailingShell {
    inner: Arc<dyn Shell>,
    host: String,
    fails: Fails,
}

impl FailingShell {
    fn before_read(&self, read: &str) -> Result<(), ShellError> {
        if (self.fails)(format!("{}: {read}", self.host)) {
            return Err(ShellError::Lost { host: self.host.clone(), reason: "connection reset".into() });
        }
        Ok(())
    }
}

#[async_trait]
impl Shell for FailingShell {
    async fn run(&self, command: &Command) -> Result<Output, ShellError> {
        if !command.changes {
            // The name of a script follows its text.
            let words: Vec<&str> = command.argv.iter().filter_map(|word| word.lines().next()).collect();
            self.before_read(&words.join(" "))?;
        }
        self.inner.run(command).await
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        self.before_read(path)?;
        self.inner.read(path).await
    }

    async fn write(&self, path: &str, content: &[u8], mode: u32) -> Result<(), ShellError> {
        self.inner.write(path, content, mode).await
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
        self.inner.once(command, marker).await
    }
}
