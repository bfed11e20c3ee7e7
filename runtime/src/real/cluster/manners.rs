//! Each request to the API server names its sender, and waits if the server asks for this.
//!
//! kube's `RetryPolicy` would also repeat the answers 503 and 504, and evictions. The scheduler must see those.

use std::time::Duration;

use http::header::{RETRY_AFTER, USER_AGENT};
use http::{HeaderValue, Request, Response, StatusCode};
use kube::client::Body;

use crate::port::AskOnce;

const AGENT: &str = concat!("kup/", env!("CARGO_PKG_VERSION"));

/// How often a throttled request is repeated. client-go has the same limit.
pub(super) const MOST_REPEATS: u32 = 10;

/// The longest wait before a repeat. After a longer `Retry-After`, the step fails, and shows that it waits.
const LONGEST_WAIT: Duration = Duration::from_secs(10);

/// Returns a client whose requests name a run, for the audit log.
pub fn for_run(client: kube::Client, run: &str) -> kube::Client {
    let Ok(agent) = HeaderValue::from_str(&format!("{AGENT} run/{run}")) else { return client };
    let namespace = client.default_namespace().to_string();
    let service = tower::service_fn(move |mut request: Request<Body>| {
        request.headers_mut().insert(USER_AGENT, agent.clone());
        let client = client.clone();
        async move { client.send(request).await }
    });
    kube::Client::new(service, namespace)
}

/// Names kup in a request that names no run.
pub(super) fn add_agent(request: &mut Request<Body>) {
    request.headers_mut().entry(USER_AGENT).or_insert(HeaderValue::from_static(AGENT));
}

/// Returns how long to wait before a request is sent again, if the server has throttled it. Such a request had no effect.
pub(super) fn wait_before_repeat(request: &Request<Body>, answer: &Response<Body>) -> Option<Duration> {
    // A disruption budget refuses an eviction with the same status, and the drain reports this.
    let is_eviction = request.uri().path().ends_with("/eviction");
    if answer.status() != StatusCode::TOO_MANY_REQUESTS
        || is_eviction
        || request.extensions().get::<AskOnce>().is_some()
    {
        return None;
    }

    let seconds = answer.headers().get(RETRY_AFTER)?.to_str().ok()?.parse().ok()?;
    Some(Duration::from_secs(seconds)).filter(|wait| *wait <= LONGEST_WAIT)
}
