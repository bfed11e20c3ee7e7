//! A client that replaces its credential when it expires, or when the API rejects it. This is necessary
//! because an upgrade takes hours, and a token may be valid for minutes. The kubeconfig is read again each
//! time. So a user who logs in again helps a run that is in progress.
//!
//! ```text
//! request -> credential -> API
//!               ^           | 401, or the credential has expired
//!               `-- plugin, file, provider
//! ```

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use http::header::AUTHORIZATION;
use http::{Request, Response, StatusCode};
use kube::client::Body;
use tokio::sync::Mutex;
use tower::BoxError;

use super::credential::Credential;
use super::{ClusterTarget, ConnectError, CredentialSource, starting_server, throttle};
use crate::{login_state, throttling};

/// The timeout for one answer of the API.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A client that replaces its credential.
pub(super) struct RenewingClient {
    source: CredentialSource,
    target: ClusterTarget,
    login: Mutex<AuthenticatedClient>,
    /// Whether the API has allowed a request. Until then, the user may really have no right at all.
    was_allowed: AtomicBool,
}

/// A client with one credential.
#[derive(Clone)]
pub(super) struct AuthenticatedClient {
    client: kube::Client,
    credential: Credential,
    number: u64,
    /// The last attempt to replace it that has failed.
    failure: Option<(Instant, String)>,
}

impl RenewingClient {
    /// Creates a client for a cluster. Only here, before a run starts, a plugin may ask the user to log in.
    pub(super) async fn start(
        source: CredentialSource,
        target: ClusterTarget,
    ) -> Result<kube::Client, ConnectError> {
        let credential = target.credential(true).await?;
        let client = target.client(credential.identity.as_ref())?;
        let login = Mutex::new(AuthenticatedClient { client, credential, number: 0, failure: None });
        let namespace = target.selected.namespace.clone();
        let renewing =
            Arc::new(RenewingClient { source, target, login, was_allowed: AtomicBool::new(false) });
        let service = tower::service_fn(move |request| renewing.clone().send_patiently(request));
        Ok(kube::Client::new(service, namespace))
    }

    /// Sends a request, and repeats it while the API server throttles it.
    async fn send_patiently(self: Arc<Self>, mut request: Request<Body>) -> Result<Response<Body>, BoxError> {
        for _ in 0..throttle::MOST_REPEATS {
            let (first, again) = with_copy(request);
            let answer = self.clone().send(first).await?;
            let Some(again) = again else { return Ok(answer) };
            let Some(wait) = throttle::wait_before_repeat(&again, &answer) else {
                return Ok(answer);
            };

            throttling::wait(wait).await;
            request = again;
        }
        self.send(request).await
    }

    /// Sends a request. If the roles refuse it, makes sure that the API server has read them.
    async fn send(self: Arc<Self>, request: Request<Body>) -> Result<Response<Body>, BoxError> {
        let (request, again) = with_copy(request);
        let answer = self.clone().send_with_login(request).await?;
        if answer.status().is_success() {
            self.was_allowed.store(true, Ordering::Relaxed);
        }

        let Some(again) = again else { return Ok(answer) };
        if answer.status() != StatusCode::FORBIDDEN || !self.was_allowed.load(Ordering::Relaxed) {
            return Ok(answer);
        }
        let (head, body) = answer.into_parts();
        let refusal = body.collect_bytes().await?;
        if !starting_server::is_refusal_by_roles(&refusal) {
            return Ok(Response::from_parts(head, Body::from(refusal)));
        }

        let mut login = self.clone().current(None).await?;
        login.client = self.target.client(login.credential.identity.as_ref()).map_err(in_one_line)?;
        starting_server::ask_again(&login, again).await
    }

    /// Sends a request. If the API rejects the credential, the request had no effect, so it is sent again
    /// with the next credential.
    async fn send_with_login(self: Arc<Self>, request: Request<Body>) -> Result<Response<Body>, BoxError> {
        let login = self.clone().current(None).await?;
        let (request, again) = with_copy(request);
        let answer = login.send(request).await?;
        let Some(again) = again.filter(|_| answer.status() == StatusCode::UNAUTHORIZED) else {
            return Ok(answer);
        };
        let next = self.current(Some(login.number)).await?;
        if next.number == login.number { Ok(answer) } else { next.send(again).await }
    }

    /// Returns the login to use. `refused` is the number of a login whose credential the API has rejected.
    async fn current(self: Arc<Self>, refused: Option<u64>) -> Result<AuthenticatedClient, BoxError> {
        let asked = Instant::now();
        let login = self.login.lock().await.clone();
        if login.is_valid(refused) {
            return Ok(login);
        }
        // The caller may be cancelled, but the new credential must be kept.
        tokio::spawn(self.renewed(refused, asked)).await?
    }

    async fn renewed(
        self: Arc<Self>,
        refused: Option<u64>,
        asked: Instant,
    ) -> Result<AuthenticatedClient, BoxError> {
        let mut login = self.login.lock().await;
        if login.is_valid(refused) {
            return Ok(login.clone());
        }
        // The requests that have waited for a failed attempt share its error.
        if let Some((at, error)) = &login.failure
            && *at > asked
        {
            return Err(error.as_str().into());
        }

        login_state::set_expired(true);
        let target = self.source.read_again(&self.target).map_err(in_one_line)?;
        let credential = target.credential(false).await.map_err(in_one_line);
        let credential =
            credential.inspect_err(|error| login.failure = Some((Instant::now(), error.to_string())))?;
        login_state::set_expired(false);
        if credential.header == login.credential.header && credential.identity == login.credential.identity {
            // The credential has not changed. If the API has rejected it, another attempt would not help.
            login.credential.until = credential.until;
            return Ok(login.clone());
        }
        if credential.identity != login.credential.identity {
            login.client = target.client(credential.identity.as_ref()).map_err(in_one_line)?;
        }
        login.credential = credential;
        login.number += 1;
        Ok(login.clone())
    }
}

impl AuthenticatedClient {
    fn is_valid(&self, refused: Option<u64>) -> bool {
        refused != Some(self.number) && !self.credential.has_ended()
    }

    pub(super) async fn send(&self, mut request: Request<Body>) -> Result<Response<Body>, BoxError> {
        throttle::add_agent(&mut request);
        if let Some(header) = &self.credential.header {
            request.headers_mut().insert(AUTHORIZATION, header.clone());
        }
        send_within(TIMEOUT, &self.client, request).await
    }
}

/// Returns a request, and a copy of it unless its body is a stream.
fn with_copy(request: Request<Body>) -> (Request<Body>, Option<Request<Body>>) {
    let (head, body) = request.into_parts();
    let copy = body.try_clone().map(|body| Request::from_parts(head.clone(), body));
    (Request::from_parts(head, body), copy)
}

/// Sends a request and reads the whole answer within a time limit. kube has no timeout for answers, and a control
/// plane that is being upgraded leaves connections open on which it never sends anything again. Watches and
/// followed logs have no limit.
pub(super) async fn send_within(
    limit: Duration,
    client: &kube::Client,
    request: Request<Body>,
) -> Result<Response<Body>, BoxError> {
    let query = request.uri().query().unwrap_or_default();
    if query.split('&').any(|part| matches!(part, "watch=true" | "watch=1" | "follow=true")) {
        return client.send(request).await.map_err(BoxError::from);
    }
    let what = format!("{} {}", request.method(), request.uri().path());
    let answer = async {
        let (head, body) = client.send(request).await?.into_parts();
        Ok(Response::from_parts(head, Body::from(body.collect_bytes().await?)))
    };
    let late = |_| format!("no response to {what} within {} s", limit.as_secs());
    tokio::time::timeout(limit, answer).await.map_err(late)?
}

/// Formats an error for the message of a step, which has only one line.
fn in_one_line(error: ConnectError) -> BoxError {
    let problem = error.hinted();
    [vec![problem.message], problem.hints].concat().join("; ").into()
}
