//! Tests of the limits of other systems: Jobs that cannot change, long rollbacks of EKS, and the protocols for agents and metrics.

use std::fs::{self, File};
use std::io::Write;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use serde_json::json;

use crate::support::web::Web;
use crate::support::{Kup, binary};

const APP: &str = "playbook \"p\"\nstage s { soak 1s }\n";

/// The fleet for which kup 0.2.0 has printed `jobs-0.2.0.yaml`.
const FLEET: &str = r#"
name = "autumn"
playbook = "app.kup"
path = ["lib"]
wave = [
  { name = "canary", clusters = ["dev-1"] },
  { name = "prod", clusters = ["prod-1", "prod-2"], at_once = 2, may_fail = 1, gate = true },
]
cluster.dev-1.sim = "1+1@v1.33.4"

[jobs]
image = "registry.example/kup:0.2.0"
snapshots = { persistentVolumeClaim = { claimName = "kup" } }
env.OTEL_EXPORTER_OTLP_ENDPOINT = "http://collector.example:4318"
env.SUDO = { secretKeyRef = { name = "sudo", key = "password" } }
"#;

/// Returns the printed Jobs of the fleet, if the Jobs of its first waves exist already.
fn jobs(existing: usize) -> String {
    let job = |(wave, clusters, suspend): &(&str, &str, bool)| {
        let annotations =
            json!({"kup.dev/request": "kup run app.kup --path lib", "kup.dev/clusters": clusters});
        json!({
            "metadata": {"name": format!("autumn-{wave}"), "annotations": annotations},
            "spec": {"suspend": suspend, "backoffLimitPerIndex": 6},
        })
    };
    let items: Vec<_> =
        [("canary", "dev-1", false), ("prod", "prod-1,prod-2", true)][..existing].iter().map(job).collect();
    let version = json!({
        "major": "1", "minor": "33", "gitVersion": "v1.33.4", "gitCommit": "", "gitTreeState": "", "buildDate": "",
        "goVersion": "", "compiler": "", "platform": "",
    });
    let api = Web::answering(move |came| match came.what.split('?').next().unwrap() {
        "GET /version" => (200, version.to_string()),
        "GET /apis/batch/v1/namespaces/kup/jobs" => {
            (200, json!({"metadata": {}, "items": items}).to_string())
        }
        _ => (404, String::new()),
    });
    let kubeconfig = format!(
        "current-context: c\nclusters: [{{name: c, cluster: {{server: 'http://{}'}}}}]\ncontexts: [{{name: c, context: {{cluster: c}}}}]\n",
        api.host()
    );
    let kup = Kup::new().with("app.kup", APP).with("lib/README", "").with("fleet.toml", FLEET);
    let printed = kup.with("config", kubeconfig).run("fleet manifests --kubeconfig config").exits(0).stdout;
    printed[printed.find("apiVersion: batch/v1").unwrap()..].to_string()
}

/// Kubernetes refuses to change most fields of a Job. If this test fails, keep the old text for Jobs that exist.
#[test]
fn a_fleet_keeps_the_jobs_that_an_older_kup_has_created() {
    let old = include_str!("jobs-0.2.0.yaml").trim_end();
    assert_eq!(jobs(2).trim_end(), old);
    let half = jobs(1);
    let limits: Vec<&str> =
        half.lines().filter_map(|line| line.strip_prefix("  backoffLimitPerIndex: ")).collect();
    assert_eq!(limits, ["6", "20"]);
}

#[test]
fn an_agent_can_cancel_a_request_or_leave() {
    for cancels in [true, false] {
        // The command waits for the content of this pipe until it is ended.
        let kup = Kup::new();
        kup.output(Command::new("mkfifo").arg("slow.kup")).exits(0);
        let mut server = kup.speak(Command::new(binary()).arg("mcp"));
        let mut stdin = server.stdin.take().unwrap();
        let params = json!({"name": "check", "arguments": {"playbook": "slow.kup"}});
        writeln!(stdin, "{}", json!({"jsonrpc": "2.0", "id": "a", "method": "tools/call", "params": params}))
            .unwrap();
        let mut pipe = File::options().write(true).open(kup.path("slow.kup")).unwrap();
        let mut wait_for_its_end = || {
            let since = Instant::now();
            while pipe.write_all(b"\n").is_ok() {
                assert!(since.elapsed() < Duration::from_secs(60), "the command still runs");
                std::thread::sleep(Duration::from_millis(20));
            }
        };
        if cancels {
            let cancel =
                json!({"jsonrpc": "2.0", "method": "notifications/cancelled", "params": {"requestId": "a"}});
            writeln!(stdin, "{cancel}").unwrap();
            wait_for_its_end();
        }
        // Only a script closes stdin at once, and kup lets its requests finish.
        std::thread::sleep(Duration::from_millis(500));
        writeln!(stdin, "{}", json!({"jsonrpc": "2.0", "id": "b", "method": "ping"})).unwrap();
        drop(stdin);
        let answers = kup.ended(server).exits(0).json();
        wait_for_its_end();
        let ids: Vec<&str> = answers.iter().filter_map(|answer| answer["id"].as_str()).collect();
        assert_eq!(ids, if cancels { &["b"][..] } else { &["b", "a"] }, "{answers:?}");
    }
}

fn run_with_metrics(server: &Web) -> String {
    let kup = Kup::new().env("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT", format!("http://{}", server.host()));
    fs::write(kup.path("app.kup"), APP).unwrap();
    kup.run("run app.kup --sim 1+1@v1.33.4 --yes").exits(0).stderr
}

#[test]
fn refused_metrics_are_reported() {
    let answer = r#"{"partialSuccess": {"rejectedDataPoints": "2", "errorMessage": "too many series"}}"#;
    let server = Web::start(move |_| (200, answer));
    let said = run_with_metrics(&server);
    assert!(
        said.contains(&format!("the final metrics were not sent to {}: too many series", server.host())),
        "{said}"
    );
    let said = run_with_metrics(&Web::start(|_| (200, r#"{"partialSuccess": {}}"#)));
    assert!(!said.contains("were not sent"), "{said}");
}

#[test]
fn metrics_are_sent_again_after_the_pause_that_the_server_asks_for() {
    let times = Arc::new(Mutex::new(Vec::new()));
    let noted = times.clone();
    // The answers of this server ask for one second.
    run_with_metrics(&Web::start(move |before| {
        noted.lock().unwrap().push(Instant::now());
        (if before == 0 { 429 } else { 200 }, "{}")
    }));
    let times = times.lock().unwrap();
    assert!(times[1] - times[0] >= Duration::from_secs(1), "{times:?}");
}

#[test]
fn a_rollback_of_eks_may_take_longer_than_the_12_hours_of_auto_mode() {
    let line = "plan std/eks --sim 0+1@v1.33.4-eks --set cluster=sim --set target=v1.34 --set rollback_window=5d --json";
    let ran = Kup::new().run(line).exits(0).prints("has the upgrade policy STANDARD");
    let plan = &ran.json()[0];
    let step =
        plan["steps"].as_array().unwrap().iter().find(|step| step["action"] == "eks upgrade control plane");
    assert!(step.unwrap()["timeout_ms"].as_u64().unwrap() > 12 * 3_600_000);
}
