//! Sends traces and metrics with the OpenTelemetry protocol, as JSON over HTTP. This happens on a separate thread with
//! its own clock: the run never waits for it, and in a simulation the time of the run jumps. If the server is too slow,
//! spans are dropped.

use std::cell::Cell;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, channel, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimeParser;
use runtime::credentials;
use runtime::port::HttpClient;
use runtime::real::http_client;
use serde_json::{Value as Json, json};
use tokio::runtime::{Builder, Runtime};

use super::metrics::Metrics;
use super::settings::{OtlpEndpoint, TelemetrySettings};
use super::spans::{Span, attribute};

/// The maximum number of spans that wait to be sent.
const MAX_QUEUE: usize = 16_384;
/// The maximum number of spans in a request, and how long a span waits for others.
const MAX_BATCH: usize = 512;
const BATCH_DELAY: Duration = Duration::from_secs(5);
/// The time between two requests with metrics.
const METRICS_INTERVAL: Duration = Duration::from_secs(60);
/// How long to wait before each attempt to send a request. The last requests of a process have only two attempts.
const PAUSES: [Duration; 3] = [Duration::ZERO, Duration::from_millis(500), Duration::from_secs(1)];
/// How long the process waits at its end for the last requests.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The source of the spans and metrics.
pub(super) struct TelemetrySource {
    /// The ID of the trace.
    pub(super) trace: String,
    /// The start of the run, in milliseconds since the Unix epoch.
    pub(super) begin: u64,
    /// The current values, which the run updates.
    pub(super) metrics: Arc<Mutex<Metrics>>,
}

/// The thread that sends spans and metrics.
pub(super) struct Exporter {
    spans: SyncSender<Span>,
    /// The names of the servers, for messages.
    servers: String,
    /// The number of spans so far.
    count: usize,
    has_metrics: bool,
    sent: Arc<Mutex<SentTelemetry>>,
    /// Is closed when the thread ends.
    end: Receiver<()>,
}

/// The part that the server has received.
#[derive(Debug, Default)]
struct SentTelemetry {
    spans: usize,
    /// Whether the last metrics were refused.
    lacks_metrics: bool,
    /// Why something was not sent.
    why: String,
}

impl Exporter {
    /// Starts the thread. Fails if there are no more threads.
    pub(super) fn start(settings: TelemetrySettings, source: TelemetrySource) -> std::io::Result<Exporter> {
        let (spans, receiver) = sync_channel(MAX_QUEUE);
        let (alive, end) = channel();
        let sent = Arc::new(Mutex::new(SentTelemetry::default()));
        let has_metrics = settings.metrics.is_some();
        let endpoints = [&settings.traces, &settings.metrics].into_iter().flatten();
        let mut servers: Vec<&str> = endpoints.map(OtlpEndpoint::server).collect();
        servers.dedup();
        let servers = servers.join(" and ");
        let exporter = Exporter { spans, servers, count: 0, has_metrics, sent: sent.clone(), end };
        let http = http_client();
        let not_before = Cell::new(Instant::now());
        thread::Builder::new().name("telemetry".to_string()).spawn(move || {
            match Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => {
                    ExportWorker { settings, source, sent, runtime, http, not_before }.work(&receiver)
                }
                Err(e) => lock(&sent).why = e.to_string(),
            }
            drop(alive);
        })?;
        Ok(exporter)
    }

    /// Adds a span to the queue. If the queue is full, the span is dropped.
    pub(super) fn add(&mut self, span: Span) {
        self.count += 1;
        let _ = self.spans.try_send(span);
    }

    /// Sends the rest, but does not wait long for it. Returns what was lost, if anything was.
    pub(super) fn finish(self) -> Option<String> {
        let Exporter { spans, servers, count, has_metrics, sent, end } = self;
        drop(spans);
        let is_late = end.recv_timeout(EXIT_TIMEOUT) == Err(RecvTimeoutError::Timeout);
        let sent = lock(&sent);
        let mut lost = Vec::new();
        if sent.spans < count {
            lost.push(format!("{} of {count} spans", count - sent.spans));
        }
        if sent.lacks_metrics || (has_metrics && is_late) {
            lost.push("the final metrics".to_string());
        }
        let why = if sent.why.is_empty() { "the server timed out" } else { &sent.why };
        (!lost.is_empty()).then(|| format!("{} were not sent to {servers}: {why}", lost.join(" and ")))
    }
}

struct ExportWorker {
    settings: TelemetrySettings,
    source: TelemetrySource,
    sent: Arc<Mutex<SentTelemetry>>,
    runtime: Runtime,
    http: Arc<dyn HttpClient>,
    /// The time before which the server wants no request.
    not_before: Cell<Instant>,
}

impl ExportWorker {
    /// Sends batches of spans, and the metrics at regular times, until the queue is closed.
    fn work(&self, spans: &Receiver<Span>) {
        let mut batch = Vec::new();
        let mut next_batch = Instant::now() + BATCH_DELAY;
        let mut next_metrics = Instant::now() + METRICS_INTERVAL;
        loop {
            let rest = next_batch.min(next_metrics).saturating_duration_since(Instant::now());
            let received = spans.recv_timeout(rest);
            let is_closed = matches!(received, Err(RecvTimeoutError::Disconnected));
            batch.extend(received);
            let pauses = if is_closed { &PAUSES[..2] } else { &PAUSES[..] };
            if is_closed || batch.len() >= MAX_BATCH || Instant::now() >= next_batch {
                self.send_spans(pauses, &std::mem::take(&mut batch));
                next_batch = Instant::now() + BATCH_DELAY;
            }
            if is_closed || Instant::now() >= next_metrics {
                self.send_metrics(pauses);
                next_metrics = Instant::now() + METRICS_INTERVAL;
            }
            if is_closed {
                return;
            }
        }
    }

    fn send_spans(&self, pauses: &[Duration], spans: &[Span]) {
        let Some(endpoint) = self.settings.traces.as_ref().filter(|_| !spans.is_empty()) else { return };
        let TelemetrySource { trace, begin, .. } = &self.source;
        let list: Vec<Json> = spans.iter().map(|span| span.json(trace, *begin)).collect();
        let spans = json!([{"scope": scope(), "spans": list}]);
        let body = json!({"resourceSpans": [{"resource": self.resource(), "scopeSpans": spans}]});
        let refused = self.send(pauses, endpoint, &body, "rejectedSpans");
        lock(&self.sent).spans += refused.map_or(0, |refused| list.len().saturating_sub(refused));
    }

    fn send_metrics(&self, pauses: &[Duration]) {
        let Some(endpoint) = &self.settings.metrics else { return };
        let metrics = json!([{"scope": scope(), "metrics": lock(&self.source.metrics).json()}]);
        let body = json!({"resourceMetrics": [{"resource": self.resource(), "scopeMetrics": metrics}]});
        let refused = self.send(pauses, endpoint, &body, "rejectedDataPoints");
        lock(&self.sent).lacks_metrics = refused != Some(0);
    }

    /// Returns the attributes of the resource.
    fn resource(&self) -> Json {
        let attributes = self.settings.resource.iter().map(|(key, value)| attribute(key, value.as_str()));
        json!({"attributes": attributes.collect::<Vec<Json>>()})
    }

    /// Sends a request, and repeats it after a temporary error. Returns how many items the server has refused, which its answer
    /// has in the field `counter`, or `None` if the request has failed. Source: <https://opentelemetry.io/docs/specs/otlp/#failures>
    /// `pauses` has the wait before each attempt.
    fn send(
        &self,
        pauses: &[Duration],
        endpoint: &OtlpEndpoint,
        body: &Json,
        counter: &str,
    ) -> Option<usize> {
        let body = credentials::mask(&body.to_string()).into_owned();
        for pause in pauses {
            thread::sleep(self.not_before.get().saturating_duration_since(Instant::now()).max(*pause));
            let answer =
                self.runtime.block_on(self.http.send("POST", &endpoint.url, &endpoint.headers, &body));

            let why = &mut lock(&self.sent).why;
            match answer.status {
                200..=299 => {
                    let answer: Json = serde_json::from_str(&answer.body).unwrap_or_default();
                    let partial = &answer["partialSuccess"];
                    let refused = number(&partial[counter]);
                    if refused > 0 {
                        let message = partial["errorMessage"].as_str().filter(|message| !message.is_empty());
                        *why = message.unwrap_or("the server rejected some of them").to_string();
                    }
                    return Some(refused);
                }
                // The server has not answered.
                0 => *why = answer.error,
                status => {
                    *why = format!("HTTP status {status}");
                    // Only these statuses are temporary.
                    if !matches!(status, 429 | 502 | 503 | 504) {
                        return None;
                    }
                    self.not_before.set(Instant::now() + retry_after(&answer.retry_after, Timestamp::now()));
                }
            }
        }
        None
    }
}

/// Reads the header `Retry-After`, which has seconds or a date. Returns one hour at most.
fn retry_after(header: &str, now: Timestamp) -> Duration {
    let until_date =
        || DateTimeParser::new().parse_timestamp(header).ok()?.duration_since(now).try_into().ok();
    let pause = header.parse().map(Duration::from_secs).ok().or_else(until_date);
    pause.unwrap_or_default().min(Duration::from_secs(3600))
}

/// Returns the program that has made the data.
fn scope() -> Json {
    json!({"name": "kup", "version": env!("CARGO_PKG_VERSION")})
}

/// Reads a number, which JSON has as a text if it can be large.
fn number(value: &Json) -> usize {
    let text = value.as_str().and_then(|text| text.parse().ok());
    text.or_else(|| value.as_u64().and_then(|number| number.try_into().ok())).unwrap_or_default()
}

/// Locks a value, also after a panic of the other thread.
pub(super) fn lock<T>(value: &Mutex<T>) -> MutexGuard<'_, T> {
    value.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_server_can_ask_for_a_pause_in_seconds_or_with_a_date() {
        let seconds = |header| retry_after(header, "2026-12-25T10:00:00Z".parse().unwrap()).as_secs();
        assert_eq!([seconds("7"), seconds("Fri, 25 Dec 2026 10:00:30 GMT")], [7, 30]);
        assert_eq!([seconds(""), seconds("soon"), seconds("Fri, 25 Dec 2026 09:00:00 GMT")], [0; 3]);
        assert_eq!(seconds("18446744073709551615"), 3600);
    }
}
