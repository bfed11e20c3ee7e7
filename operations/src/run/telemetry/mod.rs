//! OpenTelemetry: the traces and metrics of a run. They are off unless `$OTEL_EXPORTER_OTLP_ENDPOINT` or a similar
//! variable names a server.
//!
//! ```text
//!   events of the run -> Spans, Metrics (this thread) -> queue -> Exporter (its own thread) -> HTTP
//! ```
//!
//! A simulated run has the same spans. Their times are virtual: they begin at the real start of the run, and may end in the
//! future. The metrics have the real time, and the attribute `kup.simulated`, so that no alert is raised for them.

mod catalog;
mod exporter;
mod metrics;
mod settings;
mod spans;

use std::fs;
use std::sync::{Arc, Mutex};
use std::time::{SystemTime, UNIX_EPOCH};

use engine::event::Event;
use engine::plan::Plan;
use runtime::journal::{RunDir, start_of};

use self::exporter::{Exporter, TelemetrySource, lock};
use self::metrics::Metrics;
use self::settings::{TelemetrySettings, TraceParent};
use self::spans::{OpenSpans, Span};
use crate::digest::digest;
use crate::record::run_record::RunRecord;

/// The file in the folder of a run with the span of the program that has started it.
const PARENT: &str = "traceparent";

/// The traces and metrics of a run in this process.
pub(crate) struct Telemetry {
    /// `None` if traces are not wanted.
    spans: Option<OpenSpans>,
    metrics: Arc<Mutex<Metrics>>,
    exporter: Exporter,
    /// The time of the last event, in milliseconds since the start of the run.
    last: u64,
}

impl Telemetry {
    /// Starts to follow a run. Returns `None` if the user wants no telemetry, and the reason if it does not work.
    pub(crate) fn start(run: &RunRecord) -> Result<Option<Telemetry>, String> {
        let Some(mut settings) = TelemetrySettings::read(&variable)? else { return Ok(None) };
        let folder = &run.folder;
        let plan = run.plan();
        let earlier = &run.recorded.events;
        // `elapsed` is the time of the run at which this process takes over. `begin` is the Unix time of its time 0, counted back from now.
        let elapsed = run.summary().end;
        let cluster = run.stored.inventory.cluster.as_str();
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let begin = u64::try_from(now.as_millis()).unwrap_or_default().saturating_sub(elapsed);

        // A run with a parent belongs to its trace, and is sampled only if the parent is.
        let parent = parent(folder, earlier.is_empty());
        let trace = parent.as_ref().map_or_else(|| own_trace(cluster, folder.run()), |p| p.trace.clone());
        if parent.as_ref().is_some_and(|parent| !parent.is_sampled) {
            settings.traces = None;
        }

        // The attributes that the user has set stay.
        for (key, value) in [
            ("service.version", env!("CARGO_PKG_VERSION")),
            ("service.instance.id", folder.run()),
            ("k8s.cluster.uid", cluster),
            ("k8s.cluster.name", run.options.context.as_deref().unwrap_or_default()),
        ] {
            if !value.is_empty() {
                settings.resource.entry(key.to_string()).or_insert_with(|| value.to_string());
            }
        }

        // Each process has its own spans, so their IDs differ.
        let seed = format!("{trace} {}", now.as_nanos());
        let spans = settings.traces.is_some().then(|| {
            OpenSpans::new(plan, run.id(), parent.as_ref(), seed, !cluster.is_empty(), (elapsed, earlier))
        });

        let started = started(folder.run()).unwrap_or(begin);
        let metrics = Arc::new(Mutex::new(Metrics::new(plan, earlier, started, run.is_simulated())));
        let source = TelemetrySource { trace, begin, metrics: metrics.clone() };
        let exporter = Exporter::start(settings, source).map_err(|e| e.to_string())?;
        Ok(Some(Telemetry { spans, metrics, exporter, last: elapsed }))
    }

    /// Adds an event of the run.
    pub(crate) fn event(&mut self, plan: &Plan, at: u64, event: &Event) {
        self.last = at;
        lock(&self.metrics).add(plan, at, event);
        if let Some(spans) = &mut self.spans {
            spans.add(plan, at, event, &mut |span: Span| self.exporter.add(span));
        }
    }

    /// Sends the rest at the end of the process. Returns what was lost, if anything was.
    pub(crate) fn finish(mut self) -> Option<String> {
        for span in self.spans.into_iter().flat_map(|spans| spans.finish(self.last)) {
            self.exporter.add(span);
        }
        self.exporter.finish()
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// Returns the start of a run in milliseconds since the Unix epoch. All processes of the run find the same time in its ID.
/// Otherwise, a server would add the steps of the earlier ones again.
fn started(run: &str) -> Option<u64> {
    u64::try_from(start_of(run)?.as_millisecond()).ok()
}

/// Returns the ID of the trace of a run that no other program has started: 16 bytes in hex.
fn own_trace(cluster: &str, run: &str) -> String {
    digest(&format!("kup trace {cluster} {run}"))[..32].to_string()
}

/// Returns the span of the program that has started the run. A process that continues the run has another parent, but
/// adds its spans to the same trace.
fn parent(folder: &RunDir, is_new: bool) -> Option<TraceParent> {
    let path = folder.path().join(PARENT);
    if !is_new {
        return TraceParent::parse(&fs::read_to_string(path).ok()?);
    }
    let text = variable("TRACEPARENT")?;
    let parent = TraceParent::parse(&text)?;
    if let Err(error) = fs::write(&path, text) {
        tracing::warn!(path = %path.display(), %error, "a resumed run will use a different trace");
    }
    Some(parent)
}

#[cfg(test)]
mod tests {

    use crate::run::telemetry::started;

    #[test]
    fn the_id_of_a_run_has_its_start() {
        assert_eq!(started("20261121-120305-4f2a"), Some(1_795_262_585_000));
        assert_eq!(started("r1"), None);
    }
}
