//! Tests with a real Prometheus: a gate queries it, it accepts the metrics of a run, and it understands the alerts.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use super::{Server, wait_for};
use crate::support::sshd::{Hosts, OPTIONS, free_port};
use crate::support::tool;
use crate::support::{Kup, Ran, repository};

/// Runs a playbook without simulation, on a local host over ssh.
fn run(text: &str) -> Option<Ran> {
    let kup = Kup::new().with("p.kup", text);
    let _hosts = Hosts::start(&kup, &["a"])?;
    Some(kup.run(&format!("run p.kup --yes --plain {OPTIONS}")))
}

/// Starts a Prometheus that only monitors itself. It also accepts metrics, if its version can do this.
fn start(kup: &Kup) -> Option<Server> {
    let port = free_port();
    let mut command = Command::new(tool::compiled("prometheus-3.9.1/prometheus")?);
    command
        .arg(format!("--config.file={}", kup.path("prometheus.yml").display()))
        .arg(format!("--storage.tsdb.path={}", kup.path("data").display()))
        .arg(format!("--web.listen-address=127.0.0.1:{port}"))
        .arg("--web.enable-otlp-receiver");
    Some(Server::start(&mut command, port))
}

#[test]
fn a_gate_works_with_a_real_prometheus() {
    let kup = Kup::new().with("prometheus.yml", "global: {}\n");
    let Some(prometheus) = start(&kup) else { return };
    let host = format!("127.0.0.1:{}", prometheus.port);
    let book =
        |gate: &str| format!("use std/gate\nplaybook \"p\" {{ hosts \"{host}\" }}\nstage s {{ {gate} }}\n");
    let url = format!("url=\"http://{host}\"");
    let Some(ran) = run(&book(&format!("gate prometheus \"vector(1) > 3\" {url}"))) else { return };
    assert!(ran.exits(0).stdout.contains("nothing found"));
    let found = format!("gate prometheus \"vector(4) > 3\" {url} found=stop");
    let ran = run(&book(&found)).unwrap().exits(3);
    assert!(ran.stdout.contains("1 found by vector(4) > 3, the first is {} with 4"), "{}", ran.stdout);
    let waits = format!("gate prometheus \"vector(4) > 3\" {url} every=1s {{ timeout 3s }}");
    let ran = run(&book(&waits)).unwrap().exits(3);
    assert!(ran.stdout.contains("timed out after 3s, waiting for 1 found"), "{}", ran.stdout);
    let wrong = format!("gate prometheus \"sum(\" {url}");
    let ran = run(&book(&wrong)).unwrap().exits(3);
    assert!(ran.stdout.contains("Prometheus cannot evaluate this query"), "{}", ran.stdout);
    let scalar = format!("gate prometheus \"1\" {url}");
    let ran = run(&book(&scalar)).unwrap().exits(3);
    assert!(ran.stdout.contains("the query returns a scalar"), "{}", ran.stdout);
}

#[test]
fn a_real_prometheus_stores_the_metrics_of_a_run() {
    let kup = Kup::new().with("prometheus.yml", "global: {}\n").with_main_job();
    let Some(prometheus) = start(&kup) else { return };
    let url = format!("http://127.0.0.1:{}/api/v1/otlp/v1/metrics", prometheus.port);
    let kup = kup.env("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT", url);
    let ran = kup.run("run up.kup --sim 1+2@v1.33.4 --set target=v1.34.2 --yes").exits(0);
    assert!(!ran.stderr.contains("OpenTelemetry"), "{}", ran.stderr);
    let query = "/api/v1/query?query=%7Bjob%3D%22kup%22%7D";
    let series = wait_for("metrics", || {
        let answer = prometheus.get(query);
        let series = answer["data"]["result"].as_array().unwrap().clone();
        (!series.is_empty()).then_some(series)
    });
    let value = |name: &str| {
        let found = series.iter().find(|one| one["metric"]["__name__"] == name);
        found.unwrap_or_else(|| panic!("no {name} in {series:?}"))["value"][1].as_str().unwrap()
    };
    assert_eq!((value("kup_nodes_done"), value("kup_nodes_left")), ("3", "0"));
    // The alerts and the dashboard have the names that Prometheus gives to the metrics.
    let stored: BTreeSet<&str> = series.iter().filter_map(|one| one["metric"]["__name__"].as_str()).collect();
    for file in ["alerts.yml", "grafana-dashboard.json"] {
        let text = fs::read_to_string(repository().join("packaging/monitoring").join(file)).unwrap();
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let is_metric =
            |word: &&str| word.starts_with("kup_") && !["kup_simulated", "kup_verb"].contains(word);
        for name in words.filter(is_metric) {
            assert!(stored.contains(name), "{file} uses `{name}`, but Prometheus has {stored:?}");
        }
    }
}

#[test]
fn the_alerts_are_raised_when_a_run_needs_a_person() {
    if !tool::has(&["promtool"]) {
        return;
    }
    let folder = repository().join("packaging/monitoring");
    for arguments in [["check", "rules", "alerts.yml"], ["test", "rules", "alerts_test.yml"]] {
        let ran = Command::new("promtool").args(arguments).current_dir(&folder).output().unwrap();
        let text = [ran.stdout, ran.stderr].map(|text| String::from_utf8_lossy(&text).into_owned()).concat();
        assert!(ran.status.success(), "{arguments:?}: {text}");
    }
}
