//! `kup mcp`: an agent that speaks the Model Context Protocol over stdin and stdout.

use std::io::{BufRead, BufReader, Write};
use std::process::Command;

use serde_json::{Value, json};

use super::run_id;
use crate::support::{Kup, binary, tool};

/// Sends requests to the server, and returns the answers in the order of the requests.
fn ask(kup: &Kup, requests: &[(&str, Value)]) -> Vec<Value> {
    let mut server = kup.speak(Command::new(binary()).arg("mcp"));
    let mut stdin = server.stdin.take().unwrap();
    for (id, (method, params)) in requests.iter().enumerate() {
        let mut params = params.clone();
        params["_meta"] = json!({
            "io.modelcontextprotocol/protocolVersion": "2026-07-28",
            "io.modelcontextprotocol/clientCapabilities": {},
        });
        let request = json!({"jsonrpc": "2.0", "id": id, "method": method, "params": params});
        writeln!(stdin, "{request}").unwrap();
    }
    let lines = BufReader::new(server.stdout.take().unwrap()).lines().take(requests.len());
    let mut answers: Vec<Value> = lines.map(|line| serde_json::from_str(&line.unwrap()).unwrap()).collect();
    drop(stdin);
    kup.ended(server).exits(0);
    answers.sort_by_key(|answer| answer["id"].as_u64());
    assert_eq!(answers.len(), requests.len(), "{answers:?}");
    answers
}

/// Calls a tool. Returns its texts, and whether it failed.
pub(crate) fn call(kup: &Kup, tool: &str, arguments: Value) -> (Vec<String>, bool) {
    let answers = ask(kup, &[("tools/call", json!({"name": tool, "arguments": arguments}))]);
    let result = &answers[0]["result"];
    let texts = result["content"].as_array().unwrap_or_else(|| panic!("{answers:?}"));
    let texts = texts.iter().map(|text| text["text"].as_str().unwrap().to_string()).collect();
    (texts, result["isError"].as_bool().unwrap())
}

/// Calls a tool whose first text is JSON.
#[track_caller]
fn read(kup: &Kup, tool: &str, arguments: Value) -> Value {
    let (texts, is_error) = call(kup, tool, arguments);
    assert!(!is_error, "{texts:?}");
    serde_json::from_str(&texts[0]).unwrap()
}

#[test]
fn an_agent_proposes_a_plan_that_a_person_can_run() {
    let kup = Kup::new();
    let answers = ask(&kup, &[("server/discover", json!({})), ("tools/list", json!({}))]);
    assert_eq!(answers[0]["result"]["supportedVersions"], json!(["2026-07-28"]));
    assert_eq!(answers[1]["result"]["tools"][1]["name"], "plan");
    let arguments = json!({
        "playbook": "std/kubeadm-minor", "set": {"target": "v1.34.2"}, "sim": "1+2@v1.33.4",
    });
    let (texts, is_error) = call(&kup, "plan", arguments);
    let plan: Value = serde_json::from_str(&texts[0]).unwrap();
    let hash = plan["hash"].as_str().unwrap();
    assert!(!is_error && texts[1].contains(&hash[..12]), "{texts:?}");
    let run = "run std/kubeadm-minor --set target=v1.34.2 --sim 1+2@v1.33.4 --yes --plan";
    kup.run(&format!("{run} {hash}")).exits(0);
    let status = read(&kup, "status", json!({}));
    assert_eq!((&status["state"], &status["run"]), (&json!("done"), &json!(run_id(&kup))));
    assert_eq!(read(&kup, "why", json!({"run": run_id(&kup)}))["type"], "why");
}

#[test]
fn mistakes_and_missing_runs_are_answers() {
    let kup = Kup::new().with("wrong.kup", "playbook \"p\"\nstage s { drian }\n");
    let checked = read(&kup, "check", json!({"playbook": "wrong.kup"}));
    assert_eq!(checked["diagnostics"][0]["code"], "K0201");
    for (tool, arguments, piece) in [
        (
            "plan",
            json!({"playbook": "std/kubeadm-minor", "sim": "1+2@v1.33.4"}),
            "missing value for `target`",
        ),
        ("plan", json!({"playbook": "wrong.kup", "sim": "1+2@v1.33.4"}), "unknown verb `drian`"),
        ("check", json!({"playbook": "missing.kup"}), "file not found"),
        ("status", json!({}), "no runs yet"),
        ("explain", json!({"code": "K9999"}), "unknown error code"),
        ("doc", json!({"topic": "nothing like this"}), "there is no page"),
    ] {
        let (texts, is_error) = call(&kup, tool, arguments);
        assert!(is_error && texts.join("\n").contains(piece), "{tool}: {texts:?}");
    }
    assert!(call(&kup, "explain", json!({"code": "K0201"})).0[0].contains("unknown verb"));
    assert!(call(&kup, "doc", json!({"topic": "drain"})).0[0].contains("Cordons the node"));
}

#[test]
fn an_agent_can_run_no_command_and_write_no_file() {
    let text = "playbook \"p\"\nstage s { run command \"true\" on=local unless=\"touch made\" }\n";
    let kup = Kup::new().with("p.kup", text);
    let (texts, is_error) = call(&kup, "plan", json!({"playbook": "p.kup", "sim": "1+2@v1.33.4"}));
    assert!(
        is_error && texts[0].contains("p.kup:2: planning would run the command in `unless`"),
        "{texts:?}"
    );
    call(&kup, "doc", json!({"topic": "--site=made"}));
    assert!(!kup.path("made").exists());
}

#[test]
fn a_person_at_a_terminal_learns_that_an_agent_starts_the_server() {
    if !tool::has(&["script"]) {
        return;
    }
    let kup = Kup::new();
    let line = format!("{} mcp", binary());
    let ran = kup.output(Command::new("script").args(["-qefc", &line, "/dev/null"]));
    ran.exits(2).prints("must be started by an agent");
}
