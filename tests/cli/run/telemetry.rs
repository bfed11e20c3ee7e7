//! The traces and metrics of a simulated run, sent to a server in the test.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::support::Kup;
use crate::support::sshd::CLOSED_PORT;
use crate::support::web::Web;

const PLAYBOOK: &str = r#"
playbook "Restart the app"

stage restart {
  each node in workers {
    drain
    run command "systemctl restart app" { allow undo-or-say-so "it is over when it is done" }
    uncordon
  }
}

stage look { look }

## Stops the run.
task look () script """ stop("it is Friday") """
"#;

/// The span of another program.
const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

/// Returns a text field.
fn text<'v>(value: &'v Value, field: &str) -> &'v str {
    value[field].as_str().unwrap_or_else(|| panic!("no text `{field}` in {value}"))
}

fn time(span: &Value, field: &str) -> u64 {
    text(span, field).parse().unwrap()
}

/// Returns the attributes of a span, a metric or a resource.
fn attributes(of: &Value) -> BTreeMap<String, String> {
    let value = |attribute: &Value| {
        let value = attribute["value"].as_object().unwrap().values().next().unwrap();
        value.as_str().map_or_else(|| value.to_string(), str::to_string)
    };
    let all = of["attributes"].as_array().unwrap().iter();
    all.map(|attribute| (text(attribute, "key").to_string(), value(attribute))).collect()
}

/// The traces and metrics that a server has received from one process.
struct Received {
    spans: Vec<Value>,
    /// The values of the last metrics, by name.
    metrics: BTreeMap<String, Vec<Value>>,
    resource: BTreeMap<String, String>,
}

impl Received {
    /// Takes the requests from the given one on.
    fn after(web: &Web, from: usize) -> Received {
        let mut received =
            Received { spans: Vec::new(), metrics: BTreeMap::new(), resource: BTreeMap::new() };
        for came in web.came().into_iter().skip(from) {
            assert!(came.headers.contains(&("content-type".into(), "application/json".into())), "{came:?}");
            assert!(came.headers.contains(&("x-team".into(), "a b".into())), "{came:?}");
            let body: Value = serde_json::from_str(&came.body).unwrap();
            match came.what.as_str() {
                "POST /v1/traces" => {
                    let of = &body["resourceSpans"][0];
                    received.resource = attributes(&of["resource"]);
                    received.spans.extend(of["scopeSpans"][0]["spans"].as_array().unwrap().clone());
                }
                "POST /v1/metrics" => {
                    let metrics = &body["resourceMetrics"][0]["scopeMetrics"][0]["metrics"];
                    let points = |metric: &Value| {
                        let kind =
                            ["sum", "gauge", "histogram"].into_iter().find(|kind| metric.get(kind).is_some());
                        metric[kind.unwrap()]["dataPoints"].as_array().unwrap().clone()
                    };
                    let all = metrics.as_array().unwrap().iter();
                    received.metrics = all.map(|m| (text(m, "name").to_string(), points(m))).collect();
                }
                other => panic!("{other}"),
            }
        }
        received
    }

    /// Returns the only value of a metric.
    fn number(&self, metric: &str) -> u64 {
        let [point] = &self.metrics[metric][..] else { panic!("{metric}: {:?}", self.metrics[metric]) };
        text(point, "asInt").parse().unwrap()
    }

    fn named(&self, name: &str) -> Vec<&Value> {
        self.spans.iter().filter(|span| span["name"] == name).collect()
    }

    fn parent(&self, span: &Value) -> Option<&Value> {
        self.spans.iter().find(|other| other["spanId"] == span["parentSpanId"])
    }

    /// Returns the names of a span and of those that contain it.
    fn path(&self, span: &Value) -> Vec<String> {
        let around = std::iter::successors(Some(span), |span| self.parent(span));
        around.map(|span| text(span, "name").to_string()).collect()
    }

    /// Checks that all spans belong to one tree, and that none is longer than its parent.
    #[track_caller]
    fn check_tree(&self) {
        let ids: BTreeSet<&str> = self.spans.iter().map(|span| text(span, "spanId")).collect();
        assert_eq!(ids.len(), self.spans.len(), "two spans have the same ID");
        for span in &self.spans {
            let Some(parent) = self.parent(span) else {
                assert_eq!(text(span, "name"), "RUN Restart the app", "{span}");
                continue;
            };
            assert!(time(parent, "startTimeUnixNano") <= time(span, "startTimeUnixNano"), "{span}");
            assert!(time(span, "startTimeUnixNano") <= time(span, "endTimeUnixNano"), "{span}");
            assert!(time(span, "endTimeUnixNano") <= time(parent, "endTimeUnixNano"), "{span}");
        }
    }
}

#[test]
fn a_run_and_its_continuation_are_one_trace() {
    let web = Web::answering(|_| (200, "{}".to_string()));
    let kup = Kup::new()
        .with("app.kup", PLAYBOOK)
        .env("OTEL_EXPORTER_OTLP_ENDPOINT", format!("http://{}", web.host()))
        .env("OTEL_EXPORTER_OTLP_HEADERS", "x-team=a%20b")
        .env("OTEL_SERVICE_NAME", "upgrades")
        .env("TRACEPARENT", PARENT);
    let ran = kup.run("run app.kup --sim 1+2@v1.33.4 --yes").exits(3);
    assert!(!ran.stderr.contains("OpenTelemetry"), "{}", ran.stderr);
    let first = Received::after(&web, 0);
    first.check_tree();
    assert_eq!(first.resource["service.name"], "upgrades");
    assert_eq!(first.resource["service.instance.id"], crate::cli::run_id(&kup));
    let root = first.named("RUN Restart the app")[0];
    assert_eq!(text(root, "parentSpanId"), "00f067aa0ba902b7");

    let drains = first.named("drain");
    let nodes: Vec<String> = drains.iter().map(|span| attributes(span)["k8s.node.name"].clone()).collect();
    assert_eq!(nodes, ["w1", "w2"]);
    assert_eq!(attributes(drains[0])["cicd.pipeline.task.name"], "drain");
    assert_eq!(attributes(drains[0])["cicd.pipeline.task.run.id"], "restart/w1/drain");
    let attempts = first.spans.iter().filter(|span| span["parentSpanId"] == drains[0]["spanId"]);
    let attempts: Vec<Vec<String>> = attempts.map(|span| first.path(span)).collect();
    assert_eq!(attempts, [["attempt", "drain", "w1", "restart", "RUN Restart the app"]]);
    // The times are those of the simulated cluster, where a drain takes longer than this test.
    let drain = time(drains[0], "endTimeUnixNano") - time(drains[0], "startTimeUnixNano");
    assert!(drain > 1_000_000_000, "{drain}");

    let look = first.named("look").into_iter().find(|span| span.get("status").is_some()).unwrap();
    assert_eq!((&look["status"]["code"], text(&look["status"], "message")), (&2.into(), "it is Friday"));
    assert_eq!(attributes(look)["error.type"], "final");

    for (metric, value) in [
        ("kup.steps.done", 10),
        ("kup.steps.failed", 1),
        ("kup.steps.retried", 0),
        ("kup.nodes.done", 2),
        ("kup.nodes.left", 0),
        ("kup.run.waits_for_person", 1),
    ] {
        assert_eq!(first.number(metric), value, "{metric}");
        assert_eq!(attributes(&first.metrics[metric][0])["kup.simulated"], "true");
    }
    let out = &first.metrics["kup.node.out_of_service"];
    assert_eq!(out.iter().map(|point| point["asDouble"].as_f64()).collect::<Vec<_>>(), [Some(0.0); 2]);
    let durations = &first.metrics["kup.step.duration"];
    let drains = durations.iter().find(|point| attributes(point)["kup.verb"] == "drain").unwrap();
    assert_eq!(text(drains, "count"), "2");

    let before = web.came().len();
    let kup = kup.env("TRACEPARENT", PARENT.replace("4bf9", "aaaa"));
    kup.run("resume --yes").exits(3);
    let second = Received::after(&web, before);
    second.check_tree();
    let traces: BTreeSet<&str> =
        first.spans.iter().chain(&second.spans).map(|span| text(span, "traceId")).collect();
    assert_eq!(traces, BTreeSet::from(["4bf92f3577b34da6a3ce929d0e0e4736"]));
    assert!(second.named("drain").is_empty(), "the first process has sent them");
    assert_eq!((second.number("kup.steps.done"), second.number("kup.steps.failed")), (10, 2));
}

#[test]
fn a_server_that_does_not_answer_costs_a_run_one_line() {
    let endpoint = format!("http://127.0.0.1:{CLOSED_PORT}");
    let kup = Kup::new().with("app.kup", PLAYBOOK).env("OTEL_EXPORTER_OTLP_ENDPOINT", &endpoint);
    let ran = kup.run("run app.kup --sim 1+1@v1.33.4 --yes").exits(3);
    let lines: Vec<&str> = ran.stderr.lines().filter(|line| line.contains("OpenTelemetry")).collect();
    let [line] = lines[..] else { panic!("{}", ran.stderr) };
    let server = endpoint.trim_start_matches("http://");
    let expected = format!("spans and the final metrics were not sent to {server}: Connection refused");
    assert!(line.contains(&expected), "{line}");
    let kup = kup.env("OTEL_SDK_DISABLED", "true");
    let ran = kup.run("run app.kup --sim 1+1@v1.33.4 --yes").exits(3);
    assert!(!ran.stderr.contains("OpenTelemetry"), "{}", ran.stderr);
}
