//! Each request to the API server names its sender, and waits if the server asks for this.
//!
//! kube's `RetryPolicy` would also repeat evictions, and a 503 or 504 without `Retry-After`. The scheduler must see those.

use std::time::Duration;

use http::header::{RETRY_AFTER, USER_AGENT};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use kube::client::Body;

use crate::port::AskOnce;

const AGENT: &str = concat!("kup/", env!("CARGO_PKG_VERSION"));

/// How often a throttled request is repeated. client-go has the same limit.
pub(super) const MOST_REPEATS: u32 = 10;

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

/// Returns how long to wait before a request is sent again, if the server asks for this.
pub(super) fn wait_before_repeat(request: &Request<Body>, answer: &Response<Body>) -> Option<Duration> {
    // A disruption budget refuses an eviction with the same status, and the drain reports this.
    let is_eviction = request.uri().path().ends_with("/eviction");
    // A throttled request had no effect. After a server error, only a read is safe to repeat.
    let is_repeatable = answer.status() == StatusCode::TOO_MANY_REQUESTS
        || (answer.status().is_server_error() && request.method() == Method::GET);
    if !is_repeatable || is_eviction || request.extensions().get::<AskOnce>().is_some() {
        return None;
    }

    let seconds: u16 = answer.headers().get(RETRY_AFTER)?.to_str().ok()?.parse().ok()?;
    Some(Duration::from_secs(seconds.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wait(method: Method, status: u16, retry_after: &str) -> Option<u64> {
        let request = Request::builder().method(method).body(Body::empty()).unwrap();
        let answer = Response::builder().status(status).header(RETRY_AFTER, retry_after);
        wait_before_repeat(&request, &answer.body(Body::empty()).unwrap()).map(|wait| wait.as_secs())
    }

    #[test]
    fn retry_after_is_honoured_unless_a_write_may_have_happened() {
        assert_eq!(wait(Method::PATCH, 429, "32"), Some(32));
        assert_eq!(wait(Method::GET, 503, "5"), Some(5));
        assert_eq!(wait(Method::PATCH, 503, "5"), None);
        assert_eq!(wait(Method::GET, 503, ""), None);
    }
}
