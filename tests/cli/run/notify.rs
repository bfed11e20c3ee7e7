//! The file of `--notify`: silences in an Alertmanager in the test, for runs on a local host over ssh.

use serde_json::{Value, json};

use crate::support::sshd::{CLOSED_PORT, Hosts, OPTIONS, OUT_OF_SERVICE};
use crate::support::web::Web;
use crate::support::{Kup, Ran};

const PLAYBOOK: &str = r#"
playbook "Patch"

stage patch {
  each node in nodes {
    take out
    run command "sleep 1" { allow undo-or-say-so "it changes nothing" }
    bring back
  }
}
"#;

/// Returns an environment with the playbook and the settings for an Alertmanager.
fn kup(alertmanager: &str, host: &str) -> Kup {
    Kup::new()
        .with("patch.kup", format!("{PLAYBOOK}{OUT_OF_SERVICE}"))
        .with("notify.toml", format!("[alertmanager]\nurl = \"http://{host}/alerts\"\n{alertmanager}\n"))
        .env("KUP_NOTIFY", "notify.toml")
        .env("LOGIN", "Bearer abc")
}

/// Runs the playbook on a local host.
fn run(kup: &Kup) -> Option<Ran> {
    let _hosts = Hosts::start(kup, &["a"])?;
    Some(kup.run(&format!("run patch.kup --yes --plain {OPTIONS}")))
}

#[test]
fn alerts_are_silent_while_a_node_is_out_of_service() {
    // The first request asks for the silences of the node, and the second one creates a silence.
    let silence = std::sync::Mutex::new(None);
    let web = Web::answering(move |came| {
        let mut silence = silence.lock().unwrap();
        if came.what.starts_with("POST") {
            let mut new: Value = serde_json::from_str(&came.body).unwrap();
            new["id"] = json!("1b4e28ba");
            new["status"] = json!({"state": "active"});
            *silence = Some(new);
        }
        (200, json!(silence.iter().collect::<Vec<&Value>>()).to_string())
    });
    let kup = kup("label = \"host\"\nauthorization = { env = \"LOGIN\" }", &web.host());
    let Some(ran) = run(&kup) else { return };
    let ran = ran.exits(0);
    assert!(!ran.stderr.contains("silenced"), "{}", ran.stderr);
    let came = web.came();
    let requests: Vec<&str> = came.iter().map(|came| came.what.as_str()).collect();
    let find = "GET /alerts/api/v2/silences?filter=host%3D%22a%22";
    assert_eq!(
        requests,
        [find, "POST /alerts/api/v2/silences", find, "DELETE /alerts/api/v2/silence/1b4e28ba"]
    );
    assert!(came.iter().all(|came| came.headers.contains(&("authorization".into(), "Bearer abc".into()))));
    let silence: Value = serde_json::from_str(&came[1].body).unwrap();
    let matcher = json!({"name": "host", "value": "a", "isRegex": false, "isEqual": true});
    assert_eq!((&silence["matchers"], &silence["createdBy"]), (&json!([matcher]), &json!("kup")));
    let run = crate::cli::run_id(&kup);
    assert_eq!(silence["comment"], format!("kup has taken a out of service in run {run}"));
}

#[test]
fn a_missing_silence_is_a_warning() {
    const PROBLEM: &str = "could not silence alerts for a: Connection refused";
    let host = format!("127.0.0.1:{CLOSED_PORT}");
    let Some(ran) = run(&kup("", &host)) else { return };
    assert_eq!(ran.exits(0).stderr.matches(PROBLEM).count(), 1);
}

#[test]
fn a_simulated_run_checks_the_file_but_sends_nothing() {
    let web = Web::start(|_| (200, "[]"));
    let kup = kup("authorization = { env = \"NO_SUCH_LOGIN\" }", &web.host());
    kup.run("run patch.kup --sim hosts:a --yes")
        .exits(0)
        .says("the cluster is simulated, so no alerts are silenced");
    assert!(web.came().is_empty());
    let kup = kup.with("wrong.toml", "[alertmanagers]\nurl = \"http://a\"\n");
    let ran = kup.run("run patch.kup --sim hosts:a --yes --notify wrong.toml").exits(2);
    assert!(
        ran.stderr.contains("`wrong.toml`: line 1, column 2: unknown field `alertmanagers`"),
        "{}",
        ran.stderr
    );
    kup.run("run patch.kup --sim hosts:a --yes --notify none.toml")
        .exits(2)
        .says("file not found: `none.toml`")
        .says("add `--notify /dev/null`");
    let ran = kup.run("run patch.kup --sim hosts:a --yes --notify /dev/null").exits(0);
    assert!(!ran.stderr.contains("silences"), "{}", ran.stderr);
}
