//! Tests the traces and metrics of a run with a real OpenTelemetry Collector.

use std::fs;
use std::process::Command;

use serde_json::Value;

use super::{Server, wait_for};
use crate::support::sshd::free_port;
use crate::support::{Kup, tool};

#[test]
fn a_real_collector_accepts_the_traces_and_metrics_of_a_run() {
    let Some(collector) = tool::compiled("otelcol-0.165.0/otelcol") else { return };
    let kup = Kup::new().with_main_job();
    let port = free_port();
    let received = kup.path("received.jsonl");
    let config = format!(
        "receivers: {{ otlp: {{ protocols: {{ http: {{ endpoint: '127.0.0.1:{port}' }} }} }} }}\n\
         exporters: {{ file: {{ path: '{}' }} }}\n\
         service:\n  pipelines:\n    traces: {{ receivers: [otlp], exporters: [file] }}\n    \
         metrics: {{ receivers: [otlp], exporters: [file] }}\n",
        received.display()
    );
    let kup = kup.with("collector.yaml", config);
    let mut command = Command::new(collector);
    command.arg("--config").arg(kup.path("collector.yaml"));
    let _collector = Server::start(&mut command, port);
    let kup = kup.env("OTEL_EXPORTER_OTLP_ENDPOINT", format!("http://127.0.0.1:{port}"));
    let ran = kup.run("run up.kup --sim 1+2@v1.33.4 --set target=v1.34.2 --yes --json").exits(0);
    assert!(!ran.stderr.contains("OpenTelemetry"), "{}", ran.stderr);

    // kup sends the metrics last, and the collector writes once a second.
    let lines: Vec<Value> = wait_for("a file with the metrics", || {
        let text = fs::read_to_string(&received).unwrap_or_default();
        let lines =
            text.lines().map(|line| serde_json::from_str(line).ok()).collect::<Option<Vec<Value>>>()?;
        lines.iter().any(|line| line.get("resourceMetrics").is_some()).then_some(lines)
    });
    let spans = lines.iter().filter_map(|line| line["resourceSpans"][0]["scopeSpans"][0]["spans"].as_array());
    let spans: Vec<&Value> = spans.flatten().collect();
    let done = ran.json().iter().filter(|event| event["type"] == "step_done").count();
    let attributes = spans.iter().filter_map(|span| span["attributes"].as_array()).flatten();
    let results = attributes.filter(|one| one["key"] == "cicd.pipeline.task.run.result");
    // A step that is skipped after its probe has a span too.
    let results = results.map(|one| &one["value"]["stringValue"]).filter(|result| *result != "skip");
    assert_eq!(results.collect::<Vec<_>>(), vec!["success"; done], "one span for each step that is done");
    assert!(spans.iter().all(|span| span["traceId"] == spans[0]["traceId"]));
    let metrics =
        lines.iter().find_map(|line| line["resourceMetrics"][0]["scopeMetrics"][0]["metrics"].as_array());
    let steps = metrics.unwrap().iter().find(|metric| metric["name"] == "kup.steps.done").unwrap();
    assert_eq!(steps["sum"]["dataPoints"][0]["asInt"], done.to_string());
}
