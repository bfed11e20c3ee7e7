//! Timeouts for API requests that exclude the waits that the server asks for with `Retry-After`. kube's typed calls cannot
//! pass a deadline to the client, so the client reports its waits through the task that awaits it.

use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

tokio::task_local! {
    /// The end of the latest wait. Nested timeouts share it.
    static WAIT_END: Arc<Mutex<Option<Instant>>>;
}

/// Awaits requests, or returns `None` after `limit`. The limit restarts after each wait for `Retry-After`.
pub async fn timeout<T>(limit: Duration, requests: impl Future<Output = T>) -> Option<T> {
    let wait_end = WAIT_END.try_with(Arc::clone).unwrap_or_default();
    let mut requests = pin!(WAIT_END.scope(wait_end.clone(), requests));

    let mut start = Instant::now();
    loop {
        if let Ok(answer) = tokio::time::timeout_at(start + limit, &mut requests).await {
            return Some(answer);
        }
        start = wait_end.lock().unwrap_or_else(PoisonError::into_inner).filter(|end| *end > start)?;
    }
}

/// Waits before a request is repeated, and extends the timeouts around it.
pub(crate) async fn wait(time: Duration) {
    let end = Instant::now() + time;
    if let Ok(shared) = WAIT_END.try_with(Arc::clone) {
        let mut latest = shared.lock().unwrap_or_else(PoisonError::into_inner);
        *latest = Some(end).max(*latest);
    }
    tokio::time::sleep_until(end).await;
}

#[cfg(test)]
mod tests {
    use http::{Request, Response};
    use kube::client::Body;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(20);
    const RETRY_AFTER: Duration = Duration::from_secs(32);

    #[tokio::test(start_paused = true)]
    async fn a_wait_inside_the_client_extends_all_timeouts_around_it() {
        let service = tower::service_fn(|_: Request<Body>| async {
            wait(RETRY_AFTER).await;
            Ok::<_, kube::Error>(Response::new(Body::empty()))
        });
        let client = kube::Client::new(service, "default");

        let answer = timeout(LIMIT / 2, timeout(LIMIT, client.send(Request::new(Body::empty())))).await;
        assert!(matches!(answer, Some(Some(Ok(_)))));
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_hangs_after_a_wait_times_out() {
        let start = Instant::now();
        let hangs = async {
            wait(RETRY_AFTER).await;
            std::future::pending::<()>().await;
        };
        assert_eq!(timeout(LIMIT, hangs).await, None);
        assert_eq!(start.elapsed(), RETRY_AFTER + LIMIT);
    }
}
