//! Distinguishes a missing right from an API server that has just started. Such a server accepts requests before it has read the
//! roles, and answers them with 403 (kubernetes/kubernetes#121635, #92644). The client returns 503 instead, so
//! each caller waits as it does for any restart, and can believe a 403.

use http::{Request, Response, StatusCode};
use kube::client::Body;
use serde_json::json;
use tower::BoxError;

use super::renewal::AuthenticatedClient;

/// A part of each refusal by the roles. Admission policies and proxies use other words.
const BY_ROLES: &str = "forbidden: User ";

/// The line of `/readyz` while a server fills its caches.
const NOT_SYNCED: &str = "[-]informer-sync";

const STARTING: &str =
    "the API server has just started, and denies requests until it has loaded the RBAC roles";

/// Returns whether the body of a 403 says that no role allows the request.
pub(super) fn is_refusal_by_roles(body: &[u8]) -> bool {
    String::from_utf8_lossy(body).contains(BY_ROLES)
}

/// Returns the answer to a refused request from a server that has read the roles, or 503. `login` must have a new client: it has
/// only one connection, so a load balancer sends the questions and the request to the same server.
pub(super) async fn ask_again(
    login: &AuthenticatedClient,
    request: Request<Body>,
) -> Result<Response<Body>, BoxError> {
    if !is_starting(login).await? {
        // A refused request had no effect.
        return login.send(request).await;
    }

    let status = json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
        "reason": "ServiceUnavailable", "code": 503, "message": STARTING,
    });
    let mut answer = Response::new(Body::from(status.to_string().into_bytes()));
    *answer.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    Ok(answer)
}

async fn is_starting(login: &AuthenticatedClient) -> Result<bool, BoxError> {
    let (status, checks) = get(login, "/readyz").await?;
    if status != StatusCode::FORBIDDEN {
        return Ok(checks.contains(NOT_SYNCED));
    }

    // A user may lack the right for `/readyz`. But without that for `/version`, kup would not have come this far.
    let (status, _) = get(login, "/version").await?;
    Ok(status == StatusCode::FORBIDDEN)
}

async fn get(login: &AuthenticatedClient, path: &str) -> Result<(StatusCode, String), BoxError> {
    let request = Request::get(path).body(Body::empty())?;
    let (head, body) = login.send(request).await?.into_parts();
    let body = body.collect_bytes().await?;
    Ok((head.status, String::from_utf8_lossy(&body).into_owned()))
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::super::tests::{unsteady, with};
    use super::*;

    const NODES: &str = "/api/v1/nodes";

    /// The status of an API server for a path.
    type Server = fn(&str) -> u16;

    const READY: Server = |_| 200;
    const WITHOUT_ROLES: Server = |_| 403;

    /// Returns the status that the client gets for the nodes. `first` has the first connection, and has allowed a request on it
    /// before. `later` has the other connections.
    async fn status_of(first: Server, later: Server) -> u16 {
        let (listener, kubeconfig) = unsteady().await;
        let current = Arc::new(Mutex::new(READY));
        let shared = current.clone();
        tokio::spawn(async move {
            tokio::spawn(serve(listener.accept().await.unwrap().0, shared));
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(serve(socket, Arc::new(Mutex::new(later))));
            }
        });

        let client = with(&kubeconfig, None).await.unwrap().client;
        let request = || Request::get(NODES).body(Body::empty()).unwrap();
        assert_eq!(client.send(request()).await.unwrap().status(), 200);

        *current.lock().unwrap() = first;
        client.send(request()).await.unwrap().status().as_u16()
    }

    async fn serve(mut socket: TcpStream, server: Arc<Mutex<Server>>) {
        loop {
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                if socket.read_buf(&mut request).await.unwrap_or(0) == 0 {
                    return;
                }
            }

            let request = String::from_utf8(request).unwrap();
            let status_for = *server.lock().unwrap();
            let status = status_for(request.split(' ').nth(1).unwrap());
            let body = match status {
                403 => r#"{"message":"nodes is forbidden: User \"ann\" cannot list resource \"nodes\""}"#,
                500 => "[+]etcd ok\n[-]informer-sync failed: reason withheld\nreadyz check failed\n",
                _ => "ok",
            };
            let answer = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            socket.write_all(answer.as_bytes()).await.unwrap();
        }
    }

    #[tokio::test]
    async fn a_server_that_has_not_read_the_roles_is_unavailable() {
        assert_eq!(status_of(WITHOUT_ROLES, WITHOUT_ROLES).await, 503);

        let with_some_roles: Server = |path| if path == "/readyz" { 500 } else { 403 };
        assert_eq!(status_of(with_some_roles, with_some_roles).await, 503);
    }

    #[tokio::test]
    async fn another_server_behind_the_load_balancer_answers_instead() {
        assert_eq!(status_of(WITHOUT_ROLES, READY).await, 200);
    }

    #[tokio::test]
    async fn a_missing_right_is_still_refused() {
        let without_nodes: Server = |path| if path == NODES { 403 } else { 200 };
        assert_eq!(status_of(without_nodes, without_nodes).await, 403);

        let only_version: Server = |path| if path == "/version" { 200 } else { 403 };
        assert_eq!(status_of(only_version, only_version).await, 403);
    }
}
