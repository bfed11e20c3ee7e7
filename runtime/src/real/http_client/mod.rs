//! The HTTP client for scripts and monitoring: one request and one answer, with a timeout and without redirects.
//! Certificates are verified with the root certificates of the local host, and the proxy is the one that curl
//! would use.

pub(super) mod connector;
pub(super) mod proxy;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use http::Request;
use http::header::{HeaderName, HeaderValue, LOCATION, PROXY_AUTHORIZATION, RETRY_AFTER, USER_AGENT};
use http_body_util::{BodyExt, Limited};
use hyper_rustls::ConfigBuilderExt;
use rustls::ClientConfig;

use self::connector::TlsConnector;
use crate::address::Address;
use crate::port::HttpClient;
use crate::script::ScriptAnswer;

/// The timeout of a request. A webhook or a metrics server that needs longer is of no use to a gate.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The maximum size of an answer. Scripts cannot hold more.
const MAX_ANSWER: usize = 1 << 20;

/// Sends requests to the hosts that a playbook lists, and to the monitoring that the user has set up.
pub(super) struct SystemHttpClient;

#[async_trait]
impl HttpClient for SystemHttpClient {
    async fn send(&self, method: &str, url: &str, headers: &[(String, String)], body: &str) -> ScriptAnswer {
        let request = Request::builder().method(method).uri(url).body(body.to_string());
        let sent = tokio::time::timeout(TIMEOUT, ask(request, headers)).await;
        let late = || Err(format!("no response within {} s", TIMEOUT.as_secs()));
        let answer = sent
            .unwrap_or_else(|_| late())
            .unwrap_or_else(|error| ScriptAnswer { error, ..ScriptAnswer::default() });

        // The path of a webhook is often its secret.
        let ScriptAnswer { status, error, .. } = &answer;
        tracing::debug!(target: "kup::http", status, %error, "{method} {}", Address(url).server());
        answer
    }
}

async fn ask(
    request: http::Result<Request<String>>,
    headers: &[(String, String)],
) -> Result<ScriptAnswer, String> {
    let mut request = request.map_err(|e| e.to_string())?;
    for (name, value) in headers {
        let wrong = || format!("invalid name or value for the header `{name}`");
        let name = HeaderName::try_from(name.as_str()).map_err(|_| wrong())?;
        request.headers_mut().insert(name, HeaderValue::try_from(value.as_str()).map_err(|_| wrong())?);
    }
    let tls = ClientConfig::builder_with_provider(Arc::new(crate::tls::provider()))
        .with_safe_default_protocol_versions()
        .map_err(|e| e.to_string())?
        .with_native_roots()
        .map_err(|e| format!("cannot load the system CA certificates: {e}"))?
        .with_no_client_auth();
    let proxy = proxy::by_curl(request.uri(), proxy::variable);
    send(TlsConnector { tls: Arc::new(tls), name: None, proxy }, request).await
}

/// Sends a request and reads the answer. The connection is not kept, because requests are minutes apart.
pub(super) async fn send(
    connector: TlsConnector,
    mut request: Request<String>,
) -> Result<ScriptAnswer, String> {
    let agent = HeaderValue::from_static(concat!("kup/", env!("CARGO_PKG_VERSION")));
    request.headers_mut().insert(USER_AGENT, agent);
    if let Some(login) = connector.proxy_authorization(request.uri()) {
        request.headers_mut().insert(PROXY_AUTHORIZATION, login);
    }
    let answer = connector.client(0).request(request).await.map_err(|e| innermost(&e))?;
    let status = answer.status().as_u16();
    let header = |name| answer.headers().get(name).and_then(|value| value.to_str().ok());
    let [location, retry_after] =
        [LOCATION, RETRY_AFTER].map(|name| header(name).unwrap_or_default().to_string());
    let body = Limited::new(answer.into_body(), MAX_ANSWER).collect().await.map_err(|e| e.to_string())?;
    let body = String::from_utf8_lossy(&body.to_bytes()).into_owned();
    Ok(ScriptAnswer { status, body, location, retry_after, error: String::new() })
}

/// Returns the innermost cause of an error, because a message such as `client error (Connect)` does not help.
fn innermost(error: &dyn std::error::Error) -> String {
    super::chain(error).last().unwrap_or(error).to_string()
}
