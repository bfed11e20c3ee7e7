//! Ports that cannot change anything, for planning. They refuse all changes themselves, so this does not
//! depend on the callers.

use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use http::{Method, Request, Response, StatusCode};
use kube::client::Body;

use crate::port::{Command, Encryption, OnceOutput, Output, Ports, Shell, ShellError, Shells};

/// Returns the same ports without the ability to change anything. Like every function that creates a client,
/// this must be called within a tokio runtime.
pub fn read_only(ports: Ports) -> Ports {
    let shells = Arc::new(ReadOnlyShells(ports.shells));
    Ports { kube: ports.kube.map(read_only_client), shells, http: None, ..ports }
}

/// Wraps a client in a guard. A refused request never leaves this process.
fn read_only_client(client: kube::Client) -> kube::Client {
    let namespace = client.default_namespace().to_string();
    let guard = tower::service_fn(move |request: Request<Body>| {
        let client = client.clone();
        async move {
            let is_allowed = only_reads(request.method(), request.uri());
            if is_allowed { client.send(request).await } else { Ok(refusal(&request)) }
        }
    });
    kube::Client::new(guard, namespace)
}

/// Returns whether a request cannot change anything.
pub(crate) fn only_reads(method: &Method, uri: &http::Uri) -> bool {
    let path = uri.path();
    let last = path.rsplit('/').next().unwrap_or_default();
    let dry = || uri.query().is_some_and(|q| q.split('&').any(|p| p == "dryRun=All"));
    match *method {
        // A websocket starts as a GET, and a GET through a proxy can have any effect.
        Method::GET => {
            let parts: Vec<&str> = path.split('/').collect();
            !parts.windows(3).any(|w| {
                matches!(w[0], "pods" | "services" | "nodes")
                    && matches!(w[2], "exec" | "attach" | "portforward" | "proxy")
            })
        }
        Method::HEAD => true,
        Method::POST => {
            let review = path.starts_with("/apis/authorization.k8s.io/") && last.ends_with("reviews");
            let who = path.starts_with("/apis/authentication.k8s.io/") && last == "selfsubjectreviews";
            review || who || (matches!(last, "eviction" | "pods") && dry())
        }
        Method::PATCH => dry(),
        _ => false,
    }
}

/// Returns the answer that the API gives to a forbidden request.
fn refusal(request: &Request<Body>) -> Response<Body> {
    let message =
        format!("kup is in read-only mode: {} {} was not sent", request.method(), request.uri().path());
    let status = serde_json::json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
        "reason": "Forbidden", "code": 403, "message": message,
    });
    let mut response = Response::new(Body::from(status.to_string().into_bytes()));
    *response.status_mut() = StatusCode::FORBIDDEN;
    response
}

struct ReadOnlyShells(Arc<dyn Shells>);

impl Shells for ReadOnlyShells {
    fn on(&self, ssh: &str) -> Arc<dyn Shell> {
        Arc::new(ReadOnlyShell(self.0.on(ssh)))
    }

    fn here(&self) -> Arc<dyn Shell> {
        Arc::new(ReadOnlyShell(self.0.here()))
    }
}

struct ReadOnlyShell(Arc<dyn Shell>);

#[async_trait]
impl Shell for ReadOnlyShell {
    async fn run(&self, command: &Command) -> Result<Output, ShellError> {
        match command.changes {
            false => self.0.run(command).await,
            true => Err(refused(&format!("`{}`", command.argv.join(" ").escape_debug()))),
        }
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        self.0.read(path).await
    }

    async fn write(&self, path: &str, _content: &[u8], _mode: u32) -> Result<(), ShellError> {
        Err(refused(&format!("writing `{path}`")))
    }

    async fn fetch(&self, path: &str, _: &Path, _: Option<&dyn Encryption>) -> Result<u64, ShellError> {
        Err(refused(&format!("fetching `{path}`")))
    }

    async fn once(&self, command: &Command, _marker: &str) -> Result<OnceOutput, ShellError> {
        Err(refused(&format!("`{}`", command.argv.join(" ").escape_debug())))
    }
}

fn refused(what: &str) -> ShellError {
    ShellError::Refused(format!("kup is in read-only mode: {what} was not started"))
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use k8s_openapi::api::core::v1::{Node, Pod};
    use kube::api::{Api, DeleteParams, EvictParams, ListParams, Patch, PatchParams, PostParams};

    use super::*;
    use crate::real::{LocalHost, SystemClock};

    struct Here;
    impl Shells for Here {
        fn on(&self, _: &str) -> Arc<dyn Shell> {
            Arc::new(LocalHost)
        }
        fn here(&self) -> Arc<dyn Shell> {
            Arc::new(LocalHost)
        }
    }

    /// Returns read-only ports, and the list of requests that reach the API.
    fn ports() -> (Ports, Arc<Mutex<Vec<String>>>) {
        let sent = Arc::new(Mutex::new(Vec::new()));
        let seen = sent.clone();
        let api = tower::service_fn(move |request: Request<Body>| {
            seen.lock().unwrap().push(format!("{} {}", request.method(), request.uri()));
            let body = Body::from(br#"{"metadata":{},"items":[]}"#.to_vec());
            async move { Ok::<_, std::convert::Infallible>(Response::new(body)) }
        });
        let kube = Some(kube::Client::new(api, "default"));
        (
            read_only(Ports {
                kube,
                server: String::new(),
                shells: Arc::new(Here),
                clock: Arc::new(SystemClock::default()),
                http: None,
                context: String::new(),
                http_mock: None,
                recent_passes: Arc::default(),
            }),
            sent,
        )
    }

    #[tokio::test]
    async fn the_api_only_hears_questions() {
        let (ports, sent) = ports();
        let client = ports.kube.unwrap();
        let nodes: Api<Node> = Api::all(client.clone());
        let pods: Api<Pod> = Api::namespaced(client, "shop");
        nodes.list(&ListParams::default()).await.unwrap();
        let patch = Patch::Merge(serde_json::json!({"spec": {"unschedulable": true}}));
        nodes.patch("w1", &PatchParams { dry_run: true, ..PatchParams::default() }, &patch).await.unwrap();
        let dry = PostParams { dry_run: true, ..PostParams::default() };
        let _ = pods.evict("db-1", &EvictParams { post_options: dry, ..EvictParams::default() }).await;
        let asked = sent.lock().unwrap().clone();
        assert_eq!(asked.len(), 3, "{asked:?}");

        let error = nodes.patch("w1", &PatchParams::default(), &patch).await.unwrap_err();
        assert!(
            matches!(&error, kube::Error::Api(s) if s.code == 403 && s.message.contains("read-only mode"))
        );
        assert!(pods.evict("db-1", &EvictParams::default()).await.is_err());
        assert!(pods.delete("db-1", &DeleteParams::default()).await.is_err());
        assert!(pods.create(&PostParams::default(), &Pod::default()).await.is_err());
        assert_eq!(*sent.lock().unwrap(), asked);
    }

    #[test]
    fn a_question_that_opens_a_door_is_refused() {
        let check = |method: Method, uri: &str| only_reads(&method, &uri.parse().unwrap());
        assert!(!check(Method::GET, "/api/v1/namespaces/kube-system/pods/etcd-a/exec?command=rm"));
        assert!(!check(Method::GET, "/api/v1/nodes/w1/proxy/run/x"));
        assert!(check(Method::GET, "/api/v1/namespaces/shop/pods?watch=true"));
        assert!(check(Method::GET, "/api/v1/namespaces/proxy/pods/exec"));
        assert!(check(Method::POST, "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"));
        assert!(!check(Method::POST, "/apis/authorization.k8s.io/v1/roles"));
        assert!(!check(Method::PATCH, "/api/v1/nodes/w1?x=dryRun=All"));
        assert!(!check(Method::PUT, "/api/v1/nodes/w1?dryRun=All"));
    }

    #[tokio::test]
    async fn a_shell_only_looks() {
        let (ports, _) = ports();
        let shell = ports.shells.on("w1");
        assert!(shell.run(&Command::read(["true"])).await.unwrap().ok());
        let refused = |r: Result<(), ShellError>| matches!(r, Err(ShellError::Refused(_)));
        assert!(refused(shell.run(&Command::change(["touch", "/tmp/kup-x"])).await.map(drop)));
        assert!(refused(shell.write("/tmp/kup-x", b"", 0o600).await));
        assert!(refused(
            ports.shells.here().fetch("/etc/hosts", Path::new("/tmp/kup-x"), None).await.map(drop)
        ));
        assert!(!Path::new("/tmp/kup-x").exists());
    }
}
