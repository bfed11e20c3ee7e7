//! Sets kup's clock by the API's `Date` header, because kup compares it with the timestamps of pods, nodes and Leases.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use http::{Request, Response};
use jiff::fmt::rfc2822::DateTimeParser;
use kube::client::Body;

use crate::port::{Clock, Ports};

/// A `Date` has whole seconds, and API servers differ a little. This is the difference that counts as none, in milliseconds.
const TOLERANCE: i64 = 2000;

/// Returns ports whose clock follows the API server's. This must be called within a tokio runtime.
pub fn follow(ports: Ports) -> Ports {
    let Some(client) = ports.kube.clone() else { return ports };
    let clock = Arc::new(ClusterClock { local: ports.clock.clone(), offset: AtomicI64::new(0) });

    let namespace = client.default_namespace().to_string();
    let follower = clock.clone();
    let service = tower::service_fn(move |request: Request<Body>| {
        let (client, clock) = (client.clone(), follower.clone());
        async move {
            let sent = clock.local_millis();
            client.send(request).await.inspect(|answer| clock.adjust(sent, answer))
        }
    });
    Ports { kube: Some(kube::Client::new(service, namespace)), clock, ..ports }
}

struct ClusterClock {
    local: Arc<dyn Clock>,
    /// How far the cluster is ahead, in milliseconds.
    offset: AtomicI64,
}

impl ClusterClock {
    fn local_millis(&self) -> i64 {
        self.local.wall().as_millis() as i64
    }

    /// Changes the offset only if an answer contradicts it, so that the clock does not jitter.
    fn adjust(&self, sent: i64, answer: &Response<Body>) {
        let date = answer.headers().get(http::header::DATE);
        let Some(date) = date.and_then(|date| DateTimeParser::new().parse_timestamp(date.as_bytes()).ok())
        else {
            return;
        };

        // The server read its clock between the request and the answer, and dropped the fraction of a second.
        let date = date.as_millisecond() + 500;
        let possible = date - self.local_millis() - TOLERANCE..=date - sent + TOLERANCE;
        if !possible.contains(&self.offset.load(Ordering::Relaxed)) {
            let offset = if possible.contains(&0) { 0 } else { date - self.local_millis() };
            self.offset.store(offset, Ordering::Relaxed);
        }
    }
}

#[async_trait]
impl Clock for ClusterClock {
    fn now(&self) -> Duration {
        self.local.now()
    }

    fn wall(&self) -> Duration {
        let offset = self.offset.load(Ordering::Relaxed);
        let distance = Duration::from_millis(offset.unsigned_abs());
        if offset < 0 { self.local.wall().saturating_sub(distance) } else { self.local.wall() + distance }
    }

    async fn sleep(&self, time: Duration) {
        self.local.sleep(time).await;
    }
}
