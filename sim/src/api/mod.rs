//! The API server: a function without a socket, called by a real `kube::Client`.
//!
//! ```text
//!   client -> is an apiserver up? -> objects -> answer -> Store
//!                              |                  |-> watch  (reads the log of changes)
//!                              |                  `-> evict  (checks the budgets)
//!                              `-> about_server (version, health, discovery)
//! ```

mod about_server;
pub(crate) mod admission;
mod body;
mod discovery;
mod error;
pub(crate) mod evict;
mod field_rules;
mod params;
mod patch;
mod selector;
pub(crate) mod server_side_apply;
mod target;
#[cfg(test)]
mod tests;
mod verbs;
mod watch;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use tower::{BoxError, service_fn};

use self::about_server::about_server;
use self::error::ApiError;
use crate::clock::{Clock, epoch};
use crate::world::{FaultKind, SharedWorld, World, emulation, lock};

/// How long a response takes. It is never zero, so that a loop of requests always advances the virtual time.
const LATENCY: Duration = Duration::from_millis(3);

/// The largest request body that an apiserver accepts.
const MAX_BODY: usize = 3 * 1024 * 1024;

/// How long an apiserver waits for an etcd without quorum before it returns an error.
const ETCD_TIMEOUT: Duration = Duration::from_secs(7);

const TIMED_OUT: &str =
    "Timeout: request did not complete within requested timeout - context deadline exceeded";

/// The answer to a request.
type ApiAnswer = Result<Response, ApiError>;

/// An apiserver: the world, and the control plane node on which it runs.
#[derive(Clone)]
struct ApiServer {
    world: SharedWorld,
    node: String,
}

impl ApiServer {
    /// Returns the minor version that this apiserver behaves like.
    fn minor(&self) -> u16 {
        let world = lock(&self.world);
        let pod = world.static_pod(&self.node, "kube-apiserver");
        pod.and_then(emulation::behaves_like).unwrap_or(u16::MAX)
    }
}

/// Creates a client of the simulated cluster. Requests go to the running apiservers in turn, as a load
/// balancer would send them.
pub fn client(world: &SharedWorld) -> kube::Client {
    let server = |node: &str| ApiServer { world: world.clone(), node: node.to_string() };
    let servers = lock(world).control_plane().map(server).collect();
    let balancer = Arc::new(LoadBalancer { world: world.clone(), servers, turn: AtomicUsize::new(0) });
    kube::Client::new(service_fn(move |request| balancer.clone().send(request)), "default")
}

/// The load balancer in front of the apiservers.
struct LoadBalancer {
    world: SharedWorld,
    servers: Vec<ApiServer>,
    turn: AtomicUsize,
}

impl LoadBalancer {
    async fn send(self: Arc<Self>, request: Request<kube::client::Body>) -> Result<Response, BoxError> {
        tokio::time::sleep(LATENCY).await;
        let (server, clock) = self.connect()?;
        let mut answer = match about_server(server, request.uri()) {
            Some(answer) => answer,
            None => objects(server, request).await.into_response(),
        };
        // Clients compare the times in leases with the server's time, not with their own.
        answer.headers_mut().insert(header::DATE, HeaderValue::try_from(clock.date())?);
        Ok(answer)
    }

    /// Returns the next running apiserver, and its clock.
    fn connect(&self) -> io::Result<(&ApiServer, Clock)> {
        let world = lock(&self.world);
        let is_live = |server: &&ApiServer| world.component_up(&server.node, "kube-apiserver");
        let live: Vec<&ApiServer> = self.servers.iter().filter(is_live).collect();
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let Some(server) = live.get(turn % live.len().max(1)).copied() else {
            let message = "tcp connect error: Connection refused (os error 111)";
            return Err(io::Error::new(io::ErrorKind::ConnectionRefused, message));
        };
        certificate_error(&world, &server.node).map_or(Ok((server, world.clock)), Err)
    }
}

/// Returns why a client refuses the certificate of an apiserver, in the words of rustls (rustls/src/error.rs).
fn certificate_error(world: &World, node: &str) -> Option<io::Error> {
    let now = world.now();
    let end = world.nodes.get(node)?.certificates;
    if now < end {
        return None;
    }
    let now = epoch(now);
    let end = epoch(end);
    let text = format!(
        "invalid peer certificate: certificate expired: verification time {now} (UNIX), but \
         certificate is not valid after {end} ({seconds} seconds ago)",
        seconds = now - end
    );
    Some(io::Error::new(io::ErrorKind::InvalidData, text))
}

/// Serves the API over HTTP for programs outside this process, until the listener fails.
pub async fn serve(world: SharedWorld, listener: tokio::net::TcpListener) {
    let client = client(&world);
    let router = Router::new().fallback(move |request: Request| {
        let client = client.clone();
        async move {
            let (parts, body) = request.into_parts();
            let body = to_bytes(body, usize::MAX).await.unwrap_or_default().to_vec();
            match client.send(Request::from_parts(parts, body.into())).await {
                Ok(answer) => answer.map(Body::new),
                Err(_) => StatusCode::BAD_GATEWAY.into_response(),
            }
        }
    });
    drop(axum::serve(listener, router).await);
}

/// Waits for the etcd member on the node of an apiserver if fault F20 is set. Returns whether the request times out.
async fn hangs(server: &ApiServer) -> bool {
    for _ in 0..60 {
        let waits = {
            let mut world = lock(&server.world);
            let is_down = world.etcd.members.get(&server.node).is_some_and(|member| !member.up);
            is_down && world.fault_occurs(&server.node, FaultKind::SlowApi)
        };
        if !waits {
            return false;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    true
}

async fn objects(server: &ApiServer, request: Request<kube::client::Body>) -> ApiAnswer {
    if hangs(server).await {
        return Err(ApiError::new(504, "Timeout", TIMED_OUT));
    }
    if !lock(&server.world).etcd.quorum() {
        tokio::time::sleep(ETCD_TIMEOUT).await;
        return Err(ApiError::new(500, "", "etcdserver: request timed out"));
    }
    let (request, body) = request.into_parts();
    match body.collect_bytes().await {
        Ok(body) if body.len() <= MAX_BODY => verbs::answer(server, &request, &body),
        _ => Err(ApiError::new(413, "RequestEntityTooLarge", "request body too large")),
    }
}

/// Answers with a JSON text.
fn respond(code: StatusCode, json: impl Into<Body>) -> ApiAnswer {
    let content_type = [(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))];
    Ok((code, content_type, json.into()).into_response())
}
